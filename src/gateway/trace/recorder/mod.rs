//! What a node remembers of its last requests and slots, with the time of each step.
//!
//! The event loop reports each step when it happens. Invariants:
//! * Each step takes constant time, and allocates nothing once the buffers have their size.
//! * Memory is bounded: [`REQUESTS_MAX`], [`SLOWEST_MAX`], `SLOTS_MAX` and [`OPEN_MAX`] records. Each has at most one
//!   key, one excerpt of a Redis program, and at most one vote of each peer.
//!
//! * `requests`: requests of clients. `slots`: slots of the log.
//!
//! Not here: protocol events, which have a ring of their own (`monitor::event_log`), and counters (`monitor::metrics`).

mod requests;
mod slots;

pub use requests::{OPEN_MAX, REQUESTS_MAX, SLOWEST_MAX};

use super::report::{self, SlotTimes, Times};
use requests::Requests;
use slots::Slots;
use std::collections::VecDeque;
use std::time::Duration;
use synod_engine::machine::RequestId;
use synod_paxos::time::Time;
use synod_paxos::{Ballot, NodeId, Slot};
use synod_proto::wire::{Record, Reply, RequestOp};

/// Syncs whose duration is remembered.
const SYNCS_MAX: usize = 1000;

/// The memory of one node.
#[derive(Debug, Default)]
pub struct Recorder {
    requests: Requests,
    slots: Slots,
    syncs: VecDeque<Duration>,
}

impl Recorder {
    /// A request of a client has arrived.
    pub fn request(&mut self, at: Time, id: RequestId, op: &RequestOp) {
        self.requests.begin(at, id, op);
    }

    /// Leaves an open request out of the record.
    pub(crate) fn omit(&mut self, id: RequestId) {
        self.requests.omit(id);
    }

    /// A request was forwarded to the leader, under this number.
    pub fn forwarded(&mut self, id: RequestId, to: NodeId, relay: u64) {
        self.requests.forwarded(id, to, relay);
    }

    /// A request gets its reply. `outcome`: `done`, or the code.
    pub fn reply(&mut self, at: Time, id: RequestId, reply: &Reply, outcome: &'static str) {
        self.requests.end(at, id, reply, outcome, &self.slots);
    }

    /// ACCEPT was sent or received.
    pub fn accept(&mut self, at: Time, slot: Slot, ballot: Ballot) {
        self.slots.accept(at, slot, ballot);
    }

    /// ACCEPTED for the slots `first..=last` has arrived.
    pub fn vote(&mut self, at: Time, from: NodeId, ballot: Ballot, (first, last): (Slot, Slot)) {
        self.slots.vote(at, from, ballot, first, last);
    }

    /// These records are about to be synced.
    pub fn append(&mut self, records: &[Record]) {
        for record in records {
            self.slots.append(record);
        }
    }

    /// All records that were appended are on the disk.
    pub fn synced(&mut self, at: Time, took: Duration) {
        self.slots.synced(at);
        if self.syncs.len() == SYNCS_MAX {
            self.syncs.pop_front();
        }
        self.syncs.push_back(took);
    }

    /// The node knows all slots up to `chosen` as chosen, and has applied those up to `applied`.
    pub fn progress(&mut self, at: Time, chosen: Slot, applied: Slot) {
        self.slots.progress(at, chosen, applied);
    }

    /// The last requests, in the order of their replies.
    pub fn requests(&self) -> Vec<report::Request> {
        self.requests.last()
    }

    /// The slowest requests of the last hour, the slowest first.
    pub(crate) fn slowest(&self, now: Time, node: NodeId) -> Vec<report::Request> {
        self.requests.slowest(now, node)
    }

    /// The newest slots, in their order. `node`: this one.
    pub fn slots(&self, node: NodeId) -> Vec<SlotTimes> {
        self.slots.report(node)
    }

    /// How long a sync takes.
    pub fn syncs(&self) -> Times {
        Times::of(self.syncs.iter().copied().map(report::micros).collect())
    }
}

#[cfg(test)]
mod tests;
