//! One simulated file: its content on disk, and the page cache above it.
//!
//! Not here: names, faults, power ([`super`]).

use crate::storage::resize;
use fastrand::Rng;
use std::collections::BTreeSet;

/// What the disk writes whole or not at all.
pub const SECTOR_BYTES: usize = 512;

/// One file: its content on disk, and the page cache above it.
#[derive(Clone, Debug, Default)]
pub(super) struct Inode {
    durable: Vec<u8>,
    /// The content as processes read it.
    cache: Vec<u8>,
    /// Sectors that were written and not synced. Sectors that a failed sync marked as clean are not among them: they
    /// are in the cache alone, readable and never written again.
    unsynced: BTreeSet<usize>,
}

impl Inode {
    pub(super) fn length(&self) -> usize {
        self.cache.len()
    }

    /// Whether a crash may lose anything of the file.
    pub(super) fn is_synced(&self) -> bool {
        self.unsynced.is_empty() && self.cache.len() == self.durable.len()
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
        self.unsynced
            .extend(length / SECTOR_BYTES..before.div_ceil(SECTOR_BYTES));
        resize(&mut self.cache, length);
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
