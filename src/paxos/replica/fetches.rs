//! Which slots to request next, when several FETCH requests are open at once. Invariant:
//! * `fetch-window-is-bounded`: At most 16 requests are open. Answers that overtake a missing one wait in memory, so a
//!   node that holds too many of them sends one request at a time.
//!
//! A FETCH names slots, but its answer is limited in bytes. So the size of the last answer's entries decides how many
//! slots a request names. If an answer is cut short all the same, the rest is missing like any other slot.
//!
//! Not here: how many requests are open ([`Window`]); which peer to ask, and for how long to wait (`catch_up`).

use super::Replica;
use crate::outbox::{Outbox, RECORD_BYTES};
use crate::time::Time;
use crate::window::Window;
use crate::{Entry, Message, NodeId, Slot};
use std::ops::RangeInclusive;
use std::time::Duration;

/// The most requests that are open at once.
const FETCHES_MAX: u32 = 16;

/// The open FETCH requests to one peer.
#[derive(Clone, Debug)]
pub(super) struct Fetches {
    pub(super) peer: NodeId,
    pub(super) window: Window<RangeInclusive<Slot>>,
    /// How many slots are expected to fit one answer.
    slots_per_answer: u64,
    /// All slots up to here are known or requested. This saves searching them again for each message of the leader.
    covered_upto: Slot,
}

impl Fetches {
    pub(super) fn new(peer: NodeId) -> Fetches {
        Fetches { peer, window: Window::new(1, FETCHES_MAX), slots_per_answer: 1, covered_upto: Slot::ZERO }
    }

    /// Whether an open request begins at `first`. Any other answer belongs to an older request and does not cause a
    /// new one. Otherwise each duplicated answer would double the requests.
    pub(super) fn awaits(&self, first: Slot) -> bool {
        self.window.open().any(|slots| *slots.start() == first)
    }

    /// Closes the request that `entries` answer, and returns how long it took. `None`: no such request is open.
    pub(super) fn on_answer(
        &mut self,
        now: Time,
        first: Slot,
        entries: &[Entry],
        part_bytes: usize,
    ) -> Option<Duration> {
        let took = self.window.on_answer(now, |slots| *slots.start() == first)?;
        self.covered_upto = Slot::ZERO;

        // A quarter of an answer is left free, because the next entries may be larger.
        let bytes: usize = entries.iter().map(|entry| entry.body.len() + RECORD_BYTES).sum();
        self.slots_per_answer = (entries.len() * (part_bytes * 3 / 4)).checked_div(bytes)?.max(1) as u64;
        Some(took)
    }
}

impl Replica {
    /// Requests the lowest slots up to `wanted_upto` that are neither known nor requested, while the window has room.
    pub(super) fn send_fetches(&mut self, now: Time, wanted_upto: Slot, out: &mut Outbox) {
        let reach_end = self.reach_end();
        let learner = &self.learner;
        let Some(fetches) = &mut self.catch_up.fetches else { return };

        while fetches.window.has_room(now) {
            let is_requested = |slot| fetches.window.open().any(|slots| slots.contains(&slot));
            let is_missing = |slot| slot <= wanted_upto && !learner.knows(slot) && !is_requested(slot);

            let mut first = fetches.covered_upto.max(learner.chosen_upto()).next();
            while first <= wanted_upto && !is_missing(first) {
                first = first.next();
            }
            fetches.covered_upto = first.prev();
            if first > wanted_upto {
                return;
            }

            // The request ends before the next slot that is known or requested.
            let known = learner.chosen_after_gap(first).next().map(|(slot, _)| slot);
            let requested = fetches.window.open().map(|slots| *slots.start()).filter(|start| *start > first);
            let mut last = requested.chain(known).map(Slot::prev).fold(wanted_upto, Slot::min);
            if fetches.window.has_grown() {
                last = last.min(Slot(first.0 + fetches.slots_per_answer - 1));
            }

            // The entries after a gap have space for the leader's new ones, and as much again for answers.
            let can_wait = last <= reach_end && learner.after_gap_bytes() < 2 * self.thresholds.ahead_bytes;
            if first > learner.chosen_upto().next() && !can_wait {
                return;
            }

            fetches.covered_upto = last;
            fetches.window.on_request(now, first..=last);
            out.send(fetches.peer, Message::Fetch { from: first, to: last });
        }
    }
}
