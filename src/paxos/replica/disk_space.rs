//! The disk space that a replica may use for entries. An entry that does not fit is neither accepted nor learned.
//!
//! Entries that promises or votes show to be chosen must also fit. A candidate without space for them does not become
//! leader, because it would treat those slots as free. A leader without space for them steps down.

use super::{Proposer, Replica};
use crate::{Entry, EntryKind};

/// The last measurement of free space, and what is left of it. Both exclude the reserve for promises and used ballots,
/// and are `u64::MAX` until a disk is measured.
#[derive(Clone, Copy, Debug)]
pub(super) struct DiskSpace {
    measured_bytes: u64,
    /// The measurement, less the entries written since.
    left_bytes: u64,
}

/// The bytes that the record of `entry` takes on disk.
pub(super) fn record_bytes(entry: &Entry) -> u64 {
    entry.body.len() as u64 + crate::outbox::RECORD_BYTES as u64
}

impl DiskSpace {
    pub(super) const UNMEASURED: DiskSpace = DiskSpace::measured(u64::MAX);

    pub(super) const fn measured(bytes: u64) -> DiskSpace {
        DiskSpace { measured_bytes: bytes, left_bytes: bytes }
    }

    pub(super) fn measured_bytes(&self) -> u64 {
        self.measured_bytes
    }

    pub(super) fn left_bytes(&self) -> u64 {
        self.left_bytes
    }

    /// Whether these entries fit together.
    pub(super) fn fits<'e>(&self, entries: impl Iterator<Item = &'e Entry>) -> bool {
        entries.map(record_bytes).sum::<u64>() <= self.left_bytes
    }

    /// Reserves disk space for an entry, and returns false if it does not fit. Unstamped no-ops, configurations and
    /// version changes are always allowed, and may use the reserve for promises. A new leader serves no reads without
    /// its no-op barrier, and replacing a node with a full disk may need a change of version and of members.
    pub(super) fn take(&mut self, entry: &Entry) -> bool {
        if self.left_bytes == u64::MAX {
            return true; // no disk was measured
        }
        if let Some(left_bytes) = self.left_bytes.checked_sub(record_bytes(entry)) {
            self.left_bytes = left_bytes;
            return true;
        }

        entry.is_unstamped() || entry.kind == EntryKind::Version
    }

    /// Counts an entry that is written whether or not it fits.
    pub(super) fn take_unchecked(&mut self, entry: &Entry) {
        self.left_bytes = self.left_bytes.saturating_sub(record_bytes(entry));
    }

    /// Counts space that is needed beside the records.
    pub(super) fn take_bytes(&mut self, bytes: u64) {
        if self.left_bytes != u64::MAX {
            self.left_bytes = self.left_bytes.saturating_sub(bytes);
        }
    }
}

impl Replica {
    /// Sets how many bytes of records fit on the disk, without the reserve for promises and used ballots. Entries that
    /// do not fit are neither accepted nor learned.
    pub fn set_free_bytes(&mut self, free_bytes: u64) {
        self.space = DiskSpace::measured(free_bytes);
    }

    /// An entry that was just applied takes `bytes` more on each node's disk than its record. They count as used until that
    /// node has measured its disk again.
    pub fn use_disk_space(&mut self, bytes: u64) {
        self.space.take_bytes(bytes);
        if let Proposer::Leader(leader) = &mut self.proposer {
            leader.followers.on_applied(bytes);
        }
    }

    /// Free bytes on the disk, as [`Replica::set_free_bytes`] was last given them.
    #[inline]
    pub fn free_bytes(&self) -> u64 {
        self.space.measured_bytes()
    }

    /// [`Replica::free_bytes`], less the entries that were written since.
    #[inline]
    pub fn left_bytes(&self) -> u64 {
        self.space.left_bytes()
    }
}
