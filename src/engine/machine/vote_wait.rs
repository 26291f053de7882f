//! Whether a leader's next batch waits for the votes on its last one.
//!
//! The event loop does nothing else during a sync. If votes arrive just after the sync of the next batch has begun, their
//! clients wait for all of it. So a leader whose own sync was first gives its peers as long again, and the next batch
//! grows meanwhile. It does so only while votes do arrive in that time: with distant peers, many batches are under way.
//!
//! Not here: the limit of open slots, and the writes themselves (`clients`).

use std::time::Duration;
use synod_paxos::Slot;
use synod_paxos::time::Time;

/// Nothing waits for a batch of fewer writes. A few clients gain more from two batches at once.
pub(super) const WRITES_MIN: usize = 8;
/// Longest wait, also after a very slow sync.
const WAIT_MAX: Duration = Duration::from_millis(10);

/// The last batch of a leader, and how fast votes arrive.
#[derive(Debug, Default)]
pub(super) struct VoteWait {
    /// `None`: it is small or chosen, or its votes are late.
    last: Option<OpenBatch>,
    were_votes_in_time: bool,
}

#[derive(Clone, Copy, Debug)]
struct OpenBatch {
    slot: Slot,
    proposed_at: Time,
    /// When its votes are late; `None`: this node has not synced it.
    late_at: Option<Time>,
}

impl VoteWait {
    pub(super) fn on_proposed(&mut self, now: Time, slot: Slot, writes: usize) {
        self.last = (writes >= WRITES_MIN).then_some(OpenBatch {
            slot,
            proposed_at: now,
            late_at: None,
        });
    }

    pub(super) fn on_synced(&mut self, now: Time) {
        if let Some(batch) = &mut self.last {
            let took = now.since(batch.proposed_at);
            batch.late_at.get_or_insert(now + took.min(WAIT_MAX));
        }
    }

    /// Ends the wait if the batch is chosen, or its votes are late.
    pub(super) fn update(&mut self, now: Time, chosen_upto: Slot) {
        let Some(batch) = self.last else { return };
        let is_late = batch.late_at.is_some_and(|late_at| now >= late_at);
        if is_late || batch.slot <= chosen_upto {
            (self.last, self.were_votes_in_time) = (None, !is_late);
        }
    }

    /// Until when the next batch waits; `None`: it does not.
    pub(super) fn until(&self) -> Option<Time> {
        self.last?.late_at.filter(|_| self.were_votes_in_time)
    }
}
