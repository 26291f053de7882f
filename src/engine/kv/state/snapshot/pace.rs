//! How much memory changes may take while a snapshot is written, and how fast the snapshot must advance for that.
//!
//! A snapshot keeps the old version of whatever changes before it was written. Such *copies* can double the data. That is
//! fine up to `unpaced_bytes` of data, which is half of the memory for it.
//!
//! `snapshot-outruns-copies`: The copies of a larger store stay within a quarter of its data, beside a head start. The
//! snapshot *earns* that quarter in proportion to its progress. It hurries if the copies exceed what it has earned, and
//! entries wait if they exceed it by `copied_ahead_bytes`. So a wait lasts only until the snapshot has made up for the last
//! few entries, and never for the whole snapshot, unless one entry changes a quarter of all data.
//!
//! The count is of the memory that changes allocate, and not of the old versions. So deletes, expiry and a flush never wait.
//!
//! Not here: the count itself (`store::capture`), writing faster (`snapshots`), and the wait (`machine::applying`).

use crate::kv::cost::overheads::KEY_OVERHEAD_BYTES;
use crate::kv::data::item::Summary;
use crate::kv::state::State;
use crate::thresholds::Thresholds;

/// A whole snapshot earns copies of this fraction of its data.
const DATA_PER_COPIES: u64 = 4;
/// The head start is gone when the data exceeds `unpaced_bytes` by this fraction.
const HEAD_START_FRACTION: u64 = 8;

/// The pace of one snapshot.
#[derive(Clone, Debug)]
pub(super) struct Pace {
    unpaced_bytes: u64,
    copied_ahead_bytes: u64,
    /// [`State::data_usage`] when the snapshot began.
    first_usage: u64,
    /// The size of the snapshot, and the part of it that is written.
    expected_bytes: u64,
    written_bytes: u64,
    /// Whether the copies have been too far ahead at any time.
    has_been_behind: bool,
}

impl Pace {
    /// The copies that the snapshot has not earned yet, bytes.
    fn unearned_bytes(&self, state: &State) -> u64 {
        // Deleted data stays in memory for the snapshot, so a store that has shrunk counts with its first size.
        let usage = state.data_usage().max(self.first_usage);
        if usage <= self.unpaced_bytes {
            return 0;
        }

        // The quota has space for the growth of the data, so that is no copy.
        let copies = state.store.allocated_during_capture().saturating_sub(usage - self.first_usage);
        let earned = scaled(self.written_bytes, self.first_usage, DATA_PER_COPIES * self.expected_bytes);
        copies.saturating_sub(head_start_bytes(usage, self.unpaced_bytes) + earned)
    }

    fn is_behind(&self, state: &State) -> bool {
        self.unearned_bytes(state) > self.copied_ahead_bytes
    }
}

/// The copies that need not be earned, for a `usage` above `unpaced_bytes`. They fall from three quarters of the data to
/// nothing, so that a store which crosses that threshold during a snapshot does not suddenly owe much of it. A cache does so
/// all the time.
fn head_start_bytes(usage: u64, unpaced_bytes: u64) -> u64 {
    let at_threshold = unpaced_bytes - unpaced_bytes / DATA_PER_COPIES;
    let lost = scaled(at_threshold, (usage - unpaced_bytes).saturating_mul(HEAD_START_FRACTION), unpaced_bytes);
    at_threshold.saturating_sub(lost)
}

/// `bytes` times a fraction. A denominator of 0 counts as 1.
fn scaled(bytes: u64, numerator: u64, denominator: u64) -> u64 {
    let exact = u128::from(bytes) * u128::from(numerator) / u128::from(denominator.max(1));
    u64::try_from(exact).unwrap_or(u64::MAX)
}

impl State {
    /// Whether the state of a snapshot, whose file has `file_bytes`, may be loaded beside this one. This one then counts like
    /// the copies for a snapshot of that state, because it leaves the same gaps in the heap.
    pub(crate) fn fits_beside(&self, fetched: &Summary, file_bytes: u64, unpaced_bytes: u64) -> bool {
        // A summary does not count the elements of collections. Their overhead in memory is about twice that in the file.
        let of_elements = file_bytes.saturating_sub(fetched.bytes).saturating_mul(2);
        let overhead = of_elements.max(fetched.keys.saturating_mul(KEY_OVERHEAD_BYTES));
        let usage = fetched.bytes.saturating_add(overhead);

        let spare_bytes = if usage <= unpaced_bytes {
            unpaced_bytes.saturating_add(unpaced_bytes - usage)
        } else {
            head_start_bytes(usage, unpaced_bytes) + usage / DATA_PER_COPIES
        };
        self.data_usage() <= spare_bytes
    }

    /// Paces the snapshot that was just begun.
    pub(crate) fn pace_snapshot(&mut self, thresholds: &Thresholds) {
        let pace = Pace {
            unpaced_bytes: thresholds.unpaced_bytes,
            copied_ahead_bytes: thresholds.copied_ahead_bytes,
            first_usage: self.data_usage(),
            expected_bytes: self.snapshot_bytes(),
            written_bytes: 0,
            has_been_behind: false,
        };
        self.snapshot.as_mut().expect("a snapshot was begun").pace = Some(pace);
    }

    #[inline]
    fn pace(&self) -> Option<&Pace> {
        self.snapshot.as_ref()?.pace.as_ref()
    }

    /// The snapshot has reached this size.
    pub(crate) fn note_snapshot_written(&mut self, bytes: u64) {
        let was_behind = self.is_snapshot_behind();
        if let Some(pace) = self.snapshot.as_mut().and_then(|cursor| cursor.pace.as_mut()) {
            pace.has_been_behind |= was_behind;
            pace.written_bytes = bytes;
        }
    }

    /// The bytes by which the snapshot must advance to earn the copies so far.
    pub(crate) fn snapshot_overdue_bytes(&self) -> u64 {
        let Some(pace) = self.pace() else { return 0 };
        scaled(pace.unearned_bytes(self), DATA_PER_COPIES * pace.expected_bytes, pace.first_usage)
    }

    /// Whether further entries must wait for the snapshot.
    #[inline]
    pub fn is_snapshot_behind(&self) -> bool {
        self.pace().is_some_and(|pace| pace.is_behind(self))
    }

    /// Whether the current snapshot is behind, or has been.
    #[inline]
    pub fn has_snapshot_been_behind(&self) -> bool {
        self.pace().is_some_and(|pace| pace.has_been_behind || pace.is_behind(self))
    }
}

#[cfg(test)]
mod tests;
