//! Space for one large entry beyond the bound of a list of recent events.
//!
//! `large-entry-ends-no-watch`: The list keeps all that the largest recent entry has added, beside its usual content. So
//! one entry, however large, does not overrun a reader that had kept up, unless it rebuilds values of over twice the bound.

use std::time::Duration;
use synod_paxos::time::Time;

/// How long readers have for a large entry. Then its memory is freed, even if nothing is written.
const LASTS: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Headroom {
    /// Bytes that the current entry has added.
    entry_bytes: usize,
    /// The most that a recent entry has added, and when an entry last came close to that.
    largest: (usize, Time),
    now: Time,
}

impl Headroom {
    pub(in crate::kv) fn begin_entry(&mut self) {
        self.entry_bytes = 0;
    }

    /// The current entry adds these bytes to the list.
    #[inline]
    pub(in crate::kv) fn add(&mut self, bytes: usize) {
        self.entry_bytes += bytes;
        if self.entry_bytes > self.largest.0 / 2 {
            self.largest = (self.largest.0.max(self.entry_bytes), self.now);
        }
    }

    /// A turn begins. Returns whether the headroom has lapsed.
    pub(in crate::kv) fn on_turn(&mut self, now: Time) -> bool {
        self.now = now;
        now.since(self.largest.1) > LASTS && std::mem::take(&mut self.largest.0) > 0
    }

    /// By how many bytes the list may exceed its bound.
    pub(in crate::kv) fn bytes(&self) -> usize {
        self.largest.0
    }
}
