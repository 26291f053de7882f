//! Clients' requests, from their arrival to their reply.
//!
//! A leader queues writes for the turn's batch and reads for the turn's round of confirmation. Any other node forwards
//! writes to the leader, and answers reads from its own state with a read index of the leader's. Invariants:
//! * `done-after-apply`: A write is answered "done" only when its entry was chosen and has been applied here.
//! * `queues-are-bounded`: The writes, reads and relays that wait are each bounded by `queue_requests` and
//!   `queue_bytes`.
//! * A request ends at its deadline: as "not done" if it was never proposed or sent, otherwise as "unknown". Deadlines are
//!   times of the service clock (`pause-is-no-overload`).
//! * `progress-is-no-timeout`: A request does not time out while the parts of its reply advance, and a proposed or forwarded
//!   write while any chain does. Queued writes keep their deadlines, and no part of a write is sent after its own.
//! * A request that a peer forwarded is never forwarded again.
//!
//! Not here: rounds of confirmation and leases (`paxos`), whether this node serves clients at all (`admission`).

mod attempt;
mod elements;
mod endings;
mod forming;
mod forward_window;
mod forwarding;
mod large_replies;
mod old_reads;
mod programs;
mod proposed_batch;
mod queries;
mod read_index;
mod read_queue;
mod reads;
mod relays;
mod reply;
mod rotation;
mod runner;
mod slow_queue;
#[cfg(test)]
mod tests;
mod time_limits;
mod uploads;
mod write_queue;
mod writes;

pub(super) use programs::NextEntry;
pub(super) use proposed_batch::ProposedBatch;
pub use read_index::ReadIndexCounts;
pub(super) use reads::Reads;
pub(super) use reply::{Caller, Requester, reply};

pub(super) use writes::{Results, Writes};

use super::admission::QueueLimits;
use super::admission::capacity::UnitMemories;
use super::agreement::Agreement;
use super::io::{Directive, Settings};
use crate::kv::{Command, UnitMemory};
use crate::limits::SWEEP;
use attempt::Attempt;
use forward_window::ForwardWindow;
use read_queue::{Lookup, Read};
use relays::Relays;
use runner::Runner;
use slow_queue::{Job, Kind};
use std::time::Duration;
use synod_paxos::time::Time;
use synod_paxos::{EntryKind, NodeId, Role, Slot};
use synod_proto::wire::body::BODY_BYTES_MAX;
use synod_proto::wire::{Outcome, Request, RequestOp};
use uploads::Uploads;
use write_queue::{QueuedWrite, request_bytes};

/// Longest time that a client may ask a node to wait; longer deadlines are cut to it.
const DEADLINE_MAX: Duration = Duration::from_secs(600);
/// After a part of its transfer, a request has at least this time left.
const PART_TIME: Duration = Duration::from_millis(1_500);

/// All client requests that wait at this node.
#[derive(Debug)]
pub struct Clients {
    pub(super) writes: Writes,
    pub(super) reads: Reads,
    pub(super) runner: Runner,
    /// A longer write needs a chain, and waits for its turn in the slow queue.
    chain_bytes: usize,
    /// The memory that one write may use. It is the lowest limit among the members that measure their memory.
    pub(super) spare_memory: UnitMemory,
    relays: Relays,
    pub(super) forward_window: ForwardWindow,
    uploads: Uploads,
    /// When deadlines are checked next; `None` while nothing waits.
    sweep_at: Option<Time>,
    /// Role and leader when [`Clients::on_agreement`] last saw them.
    role: Role,
    leader: Option<NodeId>,
    /// See [`Settings`].
    request_timeout: Duration,
    queue_limits: QueueLimits,
}

/// Numbers of requests that wait, for the status and the checks of bounds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Waiting {
    pub(super) writes: usize,
    /// Writes in the slow queue. They count towards `write_bytes`, but not towards `writes`.
    pub(super) slow_writes: usize,
    pub(super) write_bytes: usize,
    pub(super) proposed_batches: usize,
    pub(super) reads: usize,
    pub(super) read_index_requests: usize,
    pub(super) relays: usize,
    pub(super) relay_bytes: usize,
}

impl Clients {
    pub(super) fn new(settings: &Settings) -> Clients {
        Clients {
            writes: Writes::new(settings),
            reads: Reads::new(settings),
            runner: Runner::new(settings),
            chain_bytes: BODY_BYTES_MAX,
            spare_memory: UnitMemory::UNLIMITED,
            relays: Relays::new(settings.start, settings.part_bytes),
            forward_window: ForwardWindow::new(settings.time_slack()),
            uploads: Uploads::new(QueueLimits::new(settings)),
            sweep_at: None,
            role: Role::Follower,
            leader: None,
            request_timeout: settings.request_timeout,
            queue_limits: QueueLimits::new(settings),
        }
    }

    /// A turn begins. `unix_ms`: this node's wall clock. `majority_ms`: the date by a majority, which only a leader knows.
    pub(super) fn on_turn(&mut self, now: Time, unix_ms: u64, majority_ms: Option<u64>) {
        self.reads.on_turn(now, majority_ms.unwrap_or(unix_ms));
        self.runner.on_turn(now, unix_ms);
        self.runner.slow.is_full_taken = self.writes.queue().first_attempt().is_some_and(Attempt::is_full);
    }

    /// Adapts to a new size of entries: a write waits in the slow queue if it exceeds both an entry and a batch.
    pub(super) fn fit_entries(&mut self, entry_bytes: usize, batch_bytes: usize) {
        self.chain_bytes = entry_bytes.max(batch_bytes);
    }

    /// Sets the memory that a unit may take.
    pub(super) fn limit_units(&mut self, memories: UnitMemories) {
        self.spare_memory = memories.least_measured;
        let limits = &mut self.runner.limits;
        limits.memory = memories.least;
        limits.own_memory = memories.own;
    }

    /// The last batch was split into a chain, which ends in `last`.
    pub(super) fn on_chain_proposed(&mut self, last: Slot) {
        self.writes.programs.on_chain(last);
        self.runner.slow.on_chain(last);
    }

    /// Takes the batch that this node proposed in `slot`, once the slot is applied.
    pub(super) fn take_proposed(&mut self, slot: Slot) -> Option<ProposedBatch> {
        self.runner.slow.on_applied(slot);
        self.writes.take_proposed(slot)
    }

    /// Number of attempts with the whole budget since the start.
    #[cfg(test)]
    pub(super) fn slow_units(&self) -> u64 {
        self.runner.slow.full_attempts()
    }

    /// Whether reads or programs are left to the next turn, because others have taken enough of this one.
    pub(super) fn is_pausing(&self) -> bool {
        self.reads.is_pausing() || self.runner.is_pausing()
    }

    /// See [`crate::kv::State::free_garbage`].
    pub(super) fn free_garbage(&mut self) -> bool {
        self.reads.free_garbage() | self.writes.programs.free_garbage()
    }

    /// Queues, forwards or refuses a client's request, which has arrived at this node or was forwarded by a peer.
    pub(super) fn on_request(
        &mut self,
        now: Time,
        caller: Caller,
        request: Request,
        agreement: &Agreement<'_>,
        directives: &mut Vec<Directive>,
    ) {
        let requester = caller.requester;
        let deadline = self.deadline_of(now, &request);
        let is_stale = request.op.is_stale_read();
        let result = if is_stale || agreement.role.keeps_clients() {
            self.queue(now, caller, request, deadline, agreement)
        } else {
            self.forward(now, caller, request, deadline, agreement, directives)
        };

        match result {
            Ok(()) => self.sweep_soon(now),
            Err(refusal) => reply(requester, refusal, agreement, directives),
        }
    }

    /// Makes `requester` wait for the proposed change of version, members or the table.
    pub(super) fn await_change(
        &mut self,
        now: Time,
        kind: EntryKind,
        requester: Requester,
        deadline: Time,
    ) -> Result<(), Outcome> {
        self.writes.push_for_change(kind, requester, deadline)?;
        self.sweep_soon(now);
        Ok(())
    }

    /// Until when the client waits, by the service clock.
    pub(super) fn deadline_of(&self, now: Time, request: &Request) -> Time {
        let time = match request.deadline_ms {
            0 => self.request_timeout,
            ms => Duration::from_millis(ms.into()).min(DEADLINE_MAX),
        };
        self.runner.service_time(now) + time
    }

    /// Checks that one more request of this size keeps the queues within their limits.
    pub(super) fn check_queues(&self, request_bytes: usize) -> Result<(), Outcome> {
        let waiting = self.waiting();
        let requests = (waiting.writes + waiting.slow_writes).max(waiting.reads).max(waiting.relays);
        let bytes = waiting.write_bytes.max(waiting.relay_bytes);
        self.queue_limits.check(request_bytes, requests, bytes)
    }

    /// Puts a request into the queue for its kind. At the leader, a write waits for the turn's batch, and a read for
    /// the turn's round of confirmation. A stale read waits for its slot, at any node.
    fn queue(
        &mut self,
        now: Time,
        caller: Caller,
        request: Request,
        deadline: Time,
        agreement: &Agreement<'_>,
    ) -> Result<(), Outcome> {
        let Caller { requester, author } = caller;
        let bytes = request_bytes(&request);
        if request.op.is_stale_read() {
            self.queue_limits.check_stale_read(self.waiting().reads)?;
        } else {
            self.check_queues(bytes)?;
        }

        match request.op {
            RequestOp::GetStale { key, at_least } => {
                let what = Lookup::Key(key);
                self.reads.push_stale(read(requester, what, deadline), at_least);
            }
            RequestOp::QueryStale { query, at_least } => {
                let what = Lookup::Query(Box::new(query));
                self.reads.push_stale(read(requester, what, deadline), at_least);
            }
            RequestOp::Get { .. }
            | RequestOp::Query(_)
            | RequestOp::Elements { .. }
            | RequestOp::ReadProgram(_)
            | RequestOp::ClusterConfig(_) => {
                self.push_read(requester, request, deadline);
            }
            _ if request.op.read_only_txn().is_some() => {
                self.push_read(requester, request, deadline);
            }
            RequestOp::Write(op) => {
                let command = Command { writer: request.writer, number: request.number, low: request.low, op };
                let write = QueuedWrite {
                    requester,
                    command,
                    author,
                    since: now,
                    service_since: self.runner.service_time(now),
                    deadline,
                    bytes,
                    attempt: Attempt::First,
                    has_waited: false,
                };

                match self.runner.slow.place_of(&write) {
                    // This write repeats one that was refused in the slow queue, which has kept its place
                    // (`slow-write-keeps-its-place`).
                    Some(place) => place.fill(write),
                    // A write that is too large for one entry needs a chain, which is slow work. Whether a program
                    // needs one shows only when it runs.
                    None if write.program().is_none() && write.payload_bytes() > self.chain_bytes => {
                        self.runner.postpone(Job::Write(write), Attempt::Chain)?;
                    }
                    None => self.writes.push(write, agreement)?,
                }
            }
            // These requests are answered before they reach this function.
            RequestOp::Status
            | RequestOp::FinishUpgrade
            | RequestOp::Members(_)
            | RequestOp::Nodes
            | RequestOp::Init(_)
            | RequestOp::ReplyPart { .. }
            | RequestOp::WritePart(_)
            | RequestOp::Watch { .. }
            | RequestOp::Unwatch { .. } => {}
        }
        Ok(())
    }

    /// Queues a linearizable read, and returns any other request.
    #[inline]
    fn push_read(&mut self, requester: Requester, request: Request, deadline: Time) -> Option<Request> {
        match Lookup::try_from(request) {
            Ok(what) => {
                self.reads.push(read(requester, what, deadline));
                None
            }
            Err(other) => Some(other),
        }
    }

    /// A part of a chain was applied. A follower cannot tell which write it belongs to, so this extends the deadline of
    /// every proposed or forwarded write until the next part is due.
    pub(super) fn on_chain_part(&mut self, now: Time) {
        let until = self.runner.service_time(now) + PART_TIME;
        self.writes.extend_proposed(until);
        self.relays.extend_writes(until);
    }

    /// The role when [`Clients::on_agreement`] was last called.
    pub(super) fn role(&self) -> Role {
        self.role
    }

    fn sweep_soon(&mut self, now: Time) {
        self.sweep_at.get_or_insert(now + SWEEP);
    }

    /// Whether no request waits.
    pub(super) fn is_idle(&self) -> bool {
        self.writes.is_empty() && self.reads.queue().len() + self.relays.len() + self.runner.slow.len() == 0
    }

    /// Inlined so that the compiler skips the fields that a caller does not use.
    #[inline(always)]
    pub(super) fn waiting(&self) -> Waiting {
        Waiting {
            writes: self.writes.queue().len(),
            slow_writes: self.runner.slow.len_of(Kind::Write),
            write_bytes: self.writes.queue().bytes() + self.runner.slow.write_bytes(),
            proposed_batches: self.writes.proposed_batches(),
            reads: self.reads.len() + self.runner.slow.len_of(Kind::Read),
            read_index_requests: self.reads.pending_requests(),
            relays: self.relays.len(),
            relay_bytes: self.relays.bytes(),
        }
    }

    /// The bytes of all forwarded requests that a leader has answered.
    pub(super) fn relayed_bytes(&self) -> u64 {
        self.relays.answered_bytes
    }
}

fn read(requester: Requester, what: Lookup, deadline: Time) -> Read {
    Read { requester, what, deadline }
}
