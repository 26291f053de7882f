//! How much a node writes to its log while the next slot waits to be applied.
//!
//! A snapshot covers only applied slots, and the log can be truncated only up to the first record of a slot above the
//! older snapshot. A node that keeps up applies slots soon after it writes them. A node that is behind writes votes for
//! slots that it applies much later. Everything that it writes until a snapshot covers those slots must stay in the
//! log.

use std::collections::{BTreeMap, VecDeque};
use synod_paxos::Slot;
use synod_proto::wire::Record;

/// The log growth of one node. Moments are measured in bytes written by then, over all starts.
#[derive(Debug, Default)]
pub(super) struct LogGrowth {
    /// The highest applied slot.
    applied: Slot,
    /// Since when the next slot waits.
    since: u64,
    /// Slots above `applied` with a record, and when it was written. Both increase.
    ahead: VecDeque<(Slot, u64)>,
    /// How much was written while slots waited, by the last slot of each group that was applied together.
    waited: BTreeMap<Slot, u64>,
}

impl LogGrowth {
    /// The log of a new or replaced directory.
    pub(super) fn new(now: u64) -> LogGrowth {
        LogGrowth { since: now, ..LogGrowth::default() }
    }

    /// The node writes records.
    pub(super) fn on_write(&mut self, records: &[Record], now: u64) {
        for record in records {
            if let Record::Accepted { slot, .. } | Record::Learned { slot, .. } | Record::Copied { slot, .. } = record
                && *slot > self.ahead.back().map_or(self.applied, |(last, _)| *last)
            {
                self.ahead.push_back((*slot, now));
            }
        }
    }

    /// The node has applied everything up to `slot`. Slots that a restart applies again did not wait again.
    pub(super) fn on_apply(&mut self, slot: Slot, now: u64) {
        if slot <= self.applied {
            return;
        }
        self.waited.insert(slot, now - self.since);
        self.applied = slot;
        while self.ahead.front().is_some_and(|(ahead, _)| *ahead <= slot) {
            self.ahead.pop_front();
        }
        self.since = self.ahead.front().map_or(now, |(_, written)| *written);
    }

    /// The largest growth while any slot above `slot` waited, including the one that still waits.
    pub(super) fn longest_above(&self, slot: Slot, now: u64) -> u64 {
        let waited = self.waited.range(slot.next()..).map(|(_, bytes)| *bytes);
        waited.fold(now - self.since, u64::max)
    }
}
