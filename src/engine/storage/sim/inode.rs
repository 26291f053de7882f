//! One simulated file: its content on disk, and the page cache above it.
//!
//! Not here: names, faults, power ([`super`]).

use crate::storage::buffer::resize;
use crate::storage::files::BLOCK_BYTES;
use fastrand::Rng;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// What the disk writes whole or not at all.
pub(crate) const SECTOR_BYTES: usize = 512;

/// One file: its content on disk, and the page cache above it.
#[derive(Clone, Debug, Default)]
pub(super) struct Inode {
    durable: Vec<u8>,
    /// The content as processes read it.
    cache: Vec<u8>,
    /// Sectors that were written and not synced. Sectors that a failed sync marked as clean are not among them: they
    /// are in the cache alone, readable and never written again.
    unsynced: BTreeSet<usize>,
    /// Blocks that cannot be read, each with the number of reads that still fail.
    unreadable: BTreeMap<u64, u64>,
}

/// The blocks that contain any of these bytes.
fn blocks(bytes: Range<u64>) -> Range<u64> {
    if bytes.is_empty() {
        0..0
    } else {
        bytes.start / BLOCK_BYTES..bytes.end.div_ceil(BLOCK_BYTES)
    }
}

impl Inode {
    pub(super) fn length(&self) -> usize {
        self.cache.len()
    }

    /// Whether a crash may lose anything of the file.
    pub(super) fn is_synced(&self) -> bool {
        self.unsynced.is_empty() && self.cache.len() == self.durable.len()
    }

    pub(super) fn make_unreadable(&mut self, offset: u64, reads: u64) {
        self.unreadable.insert(offset / BLOCK_BYTES, reads);
    }

    pub(super) fn is_unreadable(&self, offset: u64) -> bool {
        self.unreadable.contains_key(&(offset / BLOCK_BYTES))
    }

    /// Counts a read of these bytes, and returns whether it fails.
    pub(super) fn fails_read(&mut self, bytes: Range<u64>) -> bool {
        let Some((&block, reads)) = self.unreadable.range_mut(blocks(bytes)).next() else {
            return false;
        };
        *reads -= 1;
        if *reads == 0 {
            self.unreadable.remove(&block);
        }
        true
    }

    /// Whether a write of these bytes fails, because it covers only a part of an unreadable block.
    pub(super) fn fails_write(&self, bytes: Range<u64>) -> bool {
        let mut touched = self.unreadable.range(blocks(bytes.clone()));
        touched.any(|(&block, _)| !self.covers(&bytes, block))
    }

    fn covers(&self, bytes: &Range<u64>, block: u64) -> bool {
        bytes.start <= block * BLOCK_BYTES && bytes.end >= ((block + 1) * BLOCK_BYTES).min(self.cache.len() as u64)
    }

    /// How many of these bytes would be overwritten in sectors that have no unsynced copy yet.
    pub(super) fn bytes_to_copy(&self, bytes: Range<usize>) -> usize {
        let sectors = bytes.start / SECTOR_BYTES..bytes.end.min(self.cache.len()).div_ceil(SECTOR_BYTES);
        sectors.filter(|sector| !self.unsynced.contains(sector)).count() * SECTOR_BYTES
    }

    /// Bytes of the sectors that were written and not synced.
    pub(super) fn unsynced_bytes(&self) -> usize {
        self.unsynced.len() * SECTOR_BYTES
    }

    pub(super) fn write(&mut self, bytes: &[u8], offset: usize) {
        let end = offset + bytes.len();
        if bytes.is_empty() {
            return;
        }

        if self.cache.len() < end {
            resize(&mut self.cache, end);
        }
        self.cache[offset..end].copy_from_slice(bytes);

        let mut unreadable = std::mem::take(&mut self.unreadable);
        unreadable.retain(|&block, _| !self.covers(&(offset as u64..end as u64), block));
        self.unreadable = unreadable;
        self.unsynced.extend(offset / SECTOR_BYTES..end.div_ceil(SECTOR_BYTES));
    }

    pub(super) fn byte(&self, offset: usize) -> Option<u8> {
        self.cache.get(offset).copied()
    }

    /// Fills `buffer` from `offset` on, with zeros beyond the end of the file.
    pub(super) fn read(&self, buffer: &mut [u8], offset: usize) {
        let begin = offset.min(self.cache.len());
        let end = (offset + buffer.len()).min(self.cache.len());
        let (there, behind) = buffer.split_at_mut(end - begin);
        there.copy_from_slice(&self.cache[begin..end]);
        behind.fill(0);
    }

    pub(super) fn truncate(&mut self, length: usize) {
        let before = self.cache.len();
        // A later extension must show zeros, never old bytes.
        self.unsynced.extend(length / SECTOR_BYTES..before.div_ceil(SECTOR_BYTES));
        resize(&mut self.cache, length);
        self.unreadable.retain(|block, _| block * BLOCK_BYTES < length as u64);
    }

    /// A successful sync.
    pub(super) fn flush(&mut self) {
        resize(&mut self.durable, self.cache.len());
        for index in std::mem::take(&mut self.unsynced) {
            self.make_durable(index);
        }
    }

    /// A failed sync: some sectors were written, and all count as clean from now on.
    pub(super) fn fail_sync(&mut self, rng: &mut Rng) {
        if self.durable.len() < self.cache.len() {
            resize(&mut self.durable, self.cache.len());
        }
        for index in std::mem::take(&mut self.unsynced) {
            if rng.bool() {
                self.make_durable(index);
            }
        }
    }

    /// The cache is lost. Of the unsynced sectors, all, none or any subset reached the disk.
    pub(super) fn crash(&mut self, rng: &mut Rng) {
        let fate = rng.u8(0..4);
        let keeps = |rng: &mut Rng| fate == 0 || fate > 1 && rng.bool();
        if self.cache.len() != self.durable.len() && keeps(rng) {
            resize(&mut self.durable, self.cache.len());
        }
        for index in std::mem::take(&mut self.unsynced) {
            if keeps(rng) {
                self.make_durable(index);
            }
        }
        self.cache.clone_from(&self.durable);
    }

    /// Bytes beyond the end of the file are not written.
    fn make_durable(&mut self, index: usize) {
        let end = ((index + 1) * SECTOR_BYTES).min(self.durable.len());
        let begin = (index * SECTOR_BYTES).min(end);
        let cached = end.min(self.cache.len()).max(begin);
        if cached > begin {
            self.durable[begin..cached].copy_from_slice(&self.cache[begin..cached]);
        }
        // The cache ends before this sector does, so it contains zeros there.
        self.durable[cached..end].fill(0);
    }
}
