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
//! Not here: rounds of confirmation and leases (`paxos`), whether this node serves clients at all (`machine`).

mod attempt;
mod elements;
mod large_replies;
mod old_reads;
mod programs;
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
pub use read_index::ReadIndexCounts;
pub(super) use reads::Reads;
pub(super) use reply::{Requester, reply};

pub(super) use writes::ProposedBatch;

use super::admission::queues::check_forwarded_read;
use super::admission::{QueueLimits, check, memory, places};
use super::agreement::Agreement;
use super::io::{Directive, Input, RequestId, Settings};
use super::refusals::{needs_upgrade, not_done};
use crate::kv::{Author, Command, Moment, Op, Query, State, UnitMemory};
use crate::limits::SWEEP;
use attempt::Attempt;
use read_queue::{Lookup, Read};
use relays::{Relay, Relays};
use runner::Runner;
use slow_queue::{Job, Kind};
use std::time::Duration;
use synod_paxos::message::{Confirmation, HeartbeatId};
use synod_paxos::time::{Time, earliest};
use synod_paxos::{Entry, EntryKind, NodeId, Outbox, Role, Slot};
use synod_proto::versions::Capability;
use synod_proto::wire::body::BODY_BYTES_MAX;
use synod_proto::wire::hello::{FEATURE_CLOCKS, FEATURE_READ_POSITIONS};
use synod_proto::wire::{Code, Outcome, Reply, Request, RequestOp, Served};
use uploads::Uploads;
use write_queue::{QueuedWrite, request_bytes};
use writes::Writes;

/// Longest time that a client may ask a node to wait; longer deadlines are cut to it.
const DEADLINE_MAX: Duration = Duration::from_secs(600);
/// After a part of its transfer, a request has at least this time left.
const PART_TIME: Duration = Duration::from_millis(1_500);
/// With at most this number of reads that wait for peers, and nothing else, a node has no other work meanwhile.
const FEW_READS: usize = 4;

/// Everything that waits for clients at this node.
#[derive(Debug)]
pub(super) struct Clients {
    pub(super) writes: Writes,
    pub(super) reads: Reads,
    pub(super) runner: Runner,
    /// The user of the write that arrives next.
    next_author: Option<(RequestId, Author)>,
    /// A longer write needs a chain, and waits for its turn in the slow queue.
    pub(super) chain_bytes: usize,
    /// What one write may take at the member that has least, among those that measure their memory.
    pub(super) spare_memory: UnitMemory,
    relays: Relays,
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
            next_author: None,
            chain_bytes: BODY_BYTES_MAX,
            spare_memory: UnitMemory::UNLIMITED,
            relays: Relays::new(settings.start, settings.part_bytes),
            uploads: Uploads::new(QueueLimits::new(settings)),
            sweep_at: None,
            role: Role::Follower,
            leader: None,
            request_timeout: settings.request_timeout,
            queue_limits: QueueLimits::new(settings),
        }
    }

    /// A turn begins. `unix_ms`: this node's wall clock.
    pub(super) fn on_turn(&mut self, now: Time, unix_ms: u64) {
        self.reads.on_turn(now, unix_ms);
        self.runner.on_turn(now, unix_ms);
        self.runner.slow.is_full_taken = self.writes.queue().first_attempt().is_some_and(Attempt::is_full);
    }

    /// The last batch was cut into a chain, which ends in `last`.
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

    /// See [`State::free_garbage`].
    pub(super) fn free_garbage(&mut self) -> bool {
        self.reads.free_garbage() | self.writes.programs.free_garbage()
    }

    pub(super) fn expect_author(&mut self, id: RequestId, author: Author) {
        self.next_author = Some((id, author));
    }

    /// The author of a request of this node's own client.
    #[inline]
    pub(super) fn take_author(&mut self, id: RequestId) -> Author {
        self.next_author.take_if(|(named, _)| *named == id).map_or(Author::NOBODY, |(_, author)| author)
    }

    /// A request of a client, at this node or forwarded by a peer. It is queued, forwarded or refused.
    pub(super) fn on_request(
        &mut self,
        now: Time,
        requester: Requester,
        request: Request,
        author: Author,
        (agreement, state): (&Agreement<'_>, &State),
        directives: &mut Vec<Directive>,
    ) {
        let deadline = self.deadline_of(now, &request);
        let is_stale = request.op.is_stale_read();
        let result = if is_stale || agreement.role.keeps_clients() {
            self.queue(now, requester, request, author, deadline, (agreement, state))
        } else {
            self.forward(now, requester, (request, author), deadline, agreement, directives)
        };
        match result {
            Ok(()) => self.sweep_soon(now),
            Err(refusal) => reply(requester, refusal, agreement, directives),
        }
    }

    /// The requester waits for the proposed change of version or members.
    pub(super) fn await_change(
        &mut self,
        now: Time,
        kind: EntryKind,
        requester: Requester,
        deadline: Time,
    ) -> Result<(), Outcome> {
        self.writes.push_for_change(kind, requester, deadline).map(|()| self.sweep_soon(now))
    }

    /// Until when the client waits, by the service clock.
    pub(super) fn deadline_of(&self, now: Time, request: &Request) -> Time {
        let time = match request.deadline_ms {
            0 => self.request_timeout,
            ms => Duration::from_millis(ms.into()).min(DEADLINE_MAX),
        };
        self.runner.service_time(now) + time
    }

    /// Whether a further request of this size stays within the bounds of what waits.
    pub(super) fn check_queues(&self, request_bytes: usize) -> Result<(), Outcome> {
        let waiting = self.waiting();
        let requests = (waiting.writes + waiting.slow_writes).max(waiting.reads).max(waiting.relays);
        self.queue_limits.check(request_bytes, (requests, waiting.write_bytes.max(waiting.relay_bytes)))
    }

    /// At the leader a write waits for the turn's batch, and a read for the turn's round. A stale read waits for its
    /// slot, at any node.
    fn queue(
        &mut self,
        now: Time,
        requester: Requester,
        request: Request,
        author: Author,
        deadline: Time,
        (agreement, state): (&Agreement<'_>, &State),
    ) -> Result<(), Outcome> {
        let bytes = request_bytes(&request);
        match request.op.is_stale_read() {
            true => self.queue_limits.check_stale_read(self.waiting().reads)?,
            false => self.check_queues(bytes)?,
        }
        if let RequestOp::Write(Op::Open) = request.op {
            places::check_session(state, request.session.id)?;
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
            RequestOp::Get { .. } | RequestOp::Query(_) | RequestOp::Elements { .. } | RequestOp::ReadProgram(_) => {
                self.push_read(requester, request, deadline);
            }
            _ if request.op.read_only_txn().is_some() => {
                self.push_read(requester, request, deadline);
            }
            RequestOp::Write(_) | RequestOp::WriteOnce { .. } => {
                let command = command(request);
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
                    Some(place) => place.fill(write),
                    // A program shows only when it runs whether it needs a chain.
                    None if write.program().is_none() && write.payload_bytes() > self.chain_bytes => {
                        self.runner.postpone(Job::Write(write), Attempt::Chain)?;
                    }
                    None => self.writes.push(write, agreement)?,
                }
            }
            // Replied to before.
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
        let pushed = Lookup::try_from(request).map(|what| self.reads.push(read(requester, what, deadline)));
        pushed.err()
    }

    /// At a node that does not lead, a read waits for a read index, if the leader sends any. All else is forwarded,
    /// with the client's own session and number.
    fn forward(
        &mut self,
        now: Time,
        requester: Requester,
        (mut request, author): (Request, Author),
        deadline: Time,
        agreement: &Agreement<'_>,
        directives: &mut Vec<Directive>,
    ) -> Result<(), Outcome> {
        self.check_queues(request_bytes(&request))?;
        let Requester::Client(id) = requester else {
            return Err(not_done(Code::NotLeader)); // forwarded once already: its client is sent to the leader instead
        };
        let Some(to) = agreement.reachable_leader() else {
            return Err(not_done(agreement.why_no_leader()));
        };
        // Whoever sends an empty program goes on to look at this node's state.
        let is_local = matches!(&request.op, RequestOp::ReadProgram(program) if program.is_empty());
        let needs_date = matches!(request.op, RequestOp::Query(Query::RevisionAt(Moment::Ago(_))));
        if (has_read_index(to, agreement) && !needs_date) || (is_local && agreement.is_backlogged) {
            match self.push_read(requester, request, deadline) {
                None => return Ok(()),
                Some(other) => request = other,
            }
        }
        // The leader would close the connection, and all requests on it would be lost.
        let version = agreement.identity.links.version_of(to).unwrap_or(1);
        if !request.needs().is_in(version) {
            let words = format!(
                "the leader, {to}, runs an older build, which does not know this request: upgrade all nodes, and run \
                 `synod finish-upgrade`"
            );
            return Err(needs_upgrade(&request, words));
        }
        check_forwarded_read(&request.op)?;
        let times = (self.runner.service_time(now), deadline);
        let (relay, request) = self.relays.add((id, to), times, request, Capability::LongForwards.is_in(version));
        let heartbeat = Some(agreement.heartbeat).filter(|_| agreement.identity.both_know(to, FEATURE_CLOCKS));
        if !author.is_nobody() && Capability::Authors.is_in(version) {
            self.relays.set_author(relay, &author);
            directives.push(Directive::AuthorOfForward(author));
        }
        directives.push(Directive::Forward { id, to, relay, request, heartbeat });
        Ok(())
    }

    /// Returns the write that a peer forwards, once all its parts are here.
    ///
    /// # Errors
    /// The answer to a part that does not end its write.
    pub(super) fn assemble(
        &mut self,
        now: Time,
        peer: NodeId,
        request: Request,
        state: &State,
    ) -> Result<Request, Outcome> {
        let RequestOp::WritePart(part) = &request.op else { return Ok(request) };
        check(&request)?;
        if !self.role.keeps_clients() {
            return Err(not_done(Code::NotLeader));
        }
        // Each attempt begins with an empty part.
        if part.bytes.is_empty() {
            let is_keyed_repeat = request.low == 0 && state.clients().keeps(request.session.id, request.number);
            memory::check_write(self.spare_memory, part.body.length.into(), 0)
                .map_err(|refusal| memory::refusal_unless(is_keyed_repeat, refusal))?;
        }
        self.sweep_soon(now);
        let times = (self.runner.service_time(now), self.deadline_of(now, &request));
        let op = self.uploads.add(times, (peer, &request), part)?;
        Ok(Request { op, ..request })
    }

    /// A part of a chain was applied. A follower cannot tell whose it is, so all writes that may run wait for the next one.
    pub(super) fn on_chain_part(&mut self, now: Time) {
        let until = self.runner.service_time(now) + PART_TIME;
        self.writes.extend_proposed(until);
        self.relays.extend_writes(until);
    }

    /// The next part of a large reply that a peer fetches.
    pub(super) fn reply_part(&mut self, now: Time, requester: Requester, offset: u32) -> Outcome {
        self.writes.large_replies.extend(requester, self.runner.service_time(now) + PART_TIME);
        self.writes.large_replies.part(requester, offset)
    }

    /// Replaces each reply to a peer that is too long for a frame by its first part.
    pub(super) fn split_long_replies(&mut self, now: Time, directives: &mut [Directive]) {
        for directive in directives {
            if let Directive::ForwardReply { to, relay, reply } = directive
                && let Some(encoded) = reply.encode_if_long()
            {
                reply.outcome =
                    self.writes.large_replies.begin_encoded(self.runner.service_time(now), (*to, *relay), encoded);
                self.sweep_soon(now);
            }
        }
    }

    /// The leader's reply to a forwarded request. `heartbeat`: the last one that this node has received.
    pub(super) fn on_forward_reply(
        &mut self,
        (now, heartbeat): (Time, HeartbeatId),
        (from, relay): (NodeId, u64),
        reply: Reply,
        directives: &mut Vec<Directive>,
    ) {
        if let Outcome::Done(Served::NextPart { offset }) = reply.outcome {
            if let Some(relay) = self.relays.take_dropped((from, relay), offset) {
                let reply = Reply { outcome: relay.lost(Code::LeaderLost), leader: reply.leader };
                return directives.push(Directive::Reply { id: relay.id, reply });
            }
            let (next, heartbeat) =
                (self.relays.next_part(self.runner.service_time(now), (from, relay), offset), Some(heartbeat));
            directives.extend(next.as_ref().and_then(|_| self.relays.author(relay)).map(Directive::AuthorOfForward));
            directives.extend(next.map(|(id, request)| Directive::Forward { id, to: from, relay, request, heartbeat }));
        } else if let Outcome::Done(Served::ReplyPart { offset, part }) = &reply.outcome
            && !part.is_empty()
        {
            let next = self.relays.add_part((from, relay), (*offset, part), self.runner.service_time(now) + PART_TIME);
            directives.extend(next.map(|(id, offset)| Directive::Forward {
                id,
                to: from,
                relay,
                request: Request::without_session(RequestOp::ReplyPart { offset }),
                heartbeat: None,
            }));
        } else if let Some(relay) = self.relays.take(from, relay) {
            let (id, reply) = (relay.id, relay.complete(reply));
            directives.push(Directive::Reply { id, reply });
        }
    }

    /// The end of a turn at a node that does not lead: one read index request for all reads that arrived, or that have
    /// waited for too long. Reads are forwarded if the leader's build sends no read index.
    pub(super) fn request_read_index(
        &mut self,
        now: Time,
        agreement: &Agreement<'_>,
        confirmation: impl FnOnce() -> Option<Confirmation>,
        out: &mut Outbox,
        directives: &mut Vec<Directive>,
    ) {
        if self.reads.queue().linearizable() == 0 {
            return;
        }
        match agreement.reachable_leader() {
            // Like new reads. Otherwise they would fill the queue of a node that is cut off, and its clients would see
            // `busy` and stay.
            None => self.reads.refuse_all(agreement.why_no_leader(), agreement, directives),
            Some(_) if !self.reads.need_index(now) => {}
            Some(leader) if has_read_index(leader, agreement) => {
                self.reads.request_index(now, leader, confirmation(), out)
            }
            Some(_) => self.forward_reads(now, agreement, directives),
        }
    }

    fn forward_reads(&mut self, now: Time, agreement: &Agreement<'_>, directives: &mut Vec<Directive>) {
        for Read { requester, what, deadline } in self.reads.take_without_index() {
            let request = Request::from(what);
            if let Err(refusal) =
                self.forward(now, requester, (request, Author::NOBODY), deadline, agreement, directives)
            {
                reply(requester, refusal, agreement, directives);
            }
        }
    }

    /// There is a new connection to `peer`: what was sent on the last one may be lost.
    pub(super) fn on_link_up(&mut self, now: Time, peer: NodeId, agreement: &Agreement<'_>) {
        if agreement.reachable_leader() == Some(peer) {
            self.reads.resend_now(now);
        }
    }

    /// The connection to `peer` is closed: it will not answer what was forwarded to it.
    pub(super) fn on_link_down(&mut self, peer: NodeId, agreement: &Agreement<'_>, directives: &mut Vec<Directive>) {
        self.lose_relays(|relay| relay.to == peer, agreement, directives);
    }

    /// The role when [`Clients::on_agreement`] was last called.
    pub(super) fn role(&self) -> Role {
        self.role
    }

    /// Called after each step. If this node lost its ballot, its clients get their outcomes. They are kept if it goes
    /// for a higher ballot at once. `is_kept`: whether the new ballot has this entry in this slot, or the slot is
    /// chosen.
    pub(super) fn on_agreement(
        &mut self,
        now: Time,
        agreement: &Agreement<'_>,
        is_kept: impl Fn(Slot, &Entry) -> bool,
        directives: &mut Vec<Directive>,
    ) {
        let leader = agreement.leader;
        if std::mem::replace(&mut self.leader, leader) != leader && leader.is_some() {
            // The last leader will not answer what it was sent, or has lost it.
            self.lose_relays(|relay| Some(relay.to) != leader, agreement, directives);
            self.reads.resend_now(now);
        }
        let before = std::mem::replace(&mut self.role, agreement.role);
        if before == self.role {
            return;
        }
        self.writes.programs.reset();
        self.runner.slow.forget_chain();
        match self.role {
            Role::Leader(_) => {
                self.reads.restart();
                self.writes.give_up_lost(is_kept, agreement, directives);
            }
            Role::Candidate { keeps_clients: true } => self.reads.restart(),
            // Reads that wait for a read index end with the turn, unless there is a leader by then.
            Role::Follower | Role::Candidate { keeps_clients: false } if !before.keeps_clients() => {}
            Role::Follower | Role::Candidate { keeps_clients: false } => {
                self.refuse_all(Code::NotLeader, agreement, directives);
            }
        }
    }

    /// This node serves no client any more: writes that were proposed are unknown, all that only waited is refused with
    /// `code`.
    pub(super) fn refuse_all(&mut self, code: Code, agreement: &Agreement<'_>, directives: &mut Vec<Directive>) {
        for requester in self.writes.end_all(agreement, directives) {
            reply(requester, not_done(code), agreement, directives);
        }
        for requester in self.runner.slow.take_all() {
            reply(requester, not_done(code), agreement, directives);
        }
        self.reads.refuse_all(code, agreement, directives);
    }

    /// The process ends.
    pub(super) fn shut_down(&mut self, agreement: &Agreement<'_>, directives: &mut Vec<Directive>) {
        self.refuse_all(Code::NotLeader, agreement, directives);
        self.lose_relays(|_| true, agreement, directives);
    }

    fn lose_relays(
        &mut self,
        is_lost: impl Fn(&Relay) -> bool,
        agreement: &Agreement<'_>,
        directives: &mut Vec<Directive>,
    ) {
        for relay in self.relays.take_if(is_lost) {
            let outcome = relay.lost(Code::LeaderLost);
            reply(Requester::Client(relay.id), outcome, agreement, directives);
        }
    }

    /// When [`Clients::on_deadline`] is due; `None` while nothing waits.
    pub(super) fn deadline(&self) -> Option<Time> {
        earliest([self.sweep_at, self.runner.slow.deadline()])
    }

    fn sweep_soon(&mut self, now: Time) {
        self.sweep_at.get_or_insert(now + SWEEP);
    }

    /// Ends all requests whose deadline has passed.
    pub(super) fn on_deadline(&mut self, now: Time, agreement: &Agreement<'_>, directives: &mut Vec<Directive>) {
        if self.sweep_at.is_none_or(|due| now < due) {
            return;
        }
        let service_time = self.runner.service_time(now);
        for requester in self.writes.take_expired(service_time) {
            reply(requester, not_done(Code::Expired), agreement, directives);
        }
        for (requester, outcome) in self.runner.slow.take_overdue(now, service_time) {
            reply(requester, outcome, agreement, directives);
        }
        for (requester, outcome) in self.reads.take_expired(service_time) {
            reply(requester, outcome, agreement, directives);
        }
        let code = Code::DeadlinePassed;
        for relay in self.relays.take_if(|relay| service_time >= relay.deadline) {
            reply(Requester::Client(relay.id), relay.lost(code), agreement, directives);
        }
        for requester in self.writes.take_expired_proposed(service_time) {
            reply(requester, Outcome::Unknown { code }, agreement, directives);
        }
        self.uploads.drop_expired(service_time);
        self.sweep_at = (!self.is_idle() || !self.uploads.is_empty()).then(|| now + SWEEP);
    }

    /// Whether no request waits.
    pub(super) fn is_idle(&self) -> bool {
        self.writes.is_empty() && self.reads.queue().len() + self.relays.len() + self.runner.slow.len() == 0
    }

    /// Whether requests wait for a slot to be applied.
    pub(super) fn await_apply(&self) -> bool {
        let waiting = self.waiting();
        waiting.proposed_batches + waiting.reads + waiting.read_index_requests > 0
    }

    /// Whether nothing waits except a few reads, which take one round trip to peers and no sync.
    pub(super) fn await_few_reads_only(&self) -> bool {
        let reads = self.reads.queue().linearizable() + self.reads.pending_requests();
        (1..=FEW_READS).contains(&reads) && self.writes.is_empty() && self.relays.len() == 0
    }

    /// Bytes of writes that this node may propose once it has taken `inputs`, about.
    pub(super) fn proposable_bytes<'a>(&self, inputs: impl Iterator<Item = &'a Input>) -> usize {
        let requested = inputs.filter_map(|input| match input {
            Input::Client { request, .. } | Input::Forward { request, .. } => Some(request_bytes(request)),
            Input::AuthoredForward { request, .. } => Some(request_bytes(request)),
            _ => None,
        });
        self.waiting().write_bytes + requested.sum::<usize>()
    }

    #[inline]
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
}

fn read(requester: Requester, what: Lookup, deadline: Time) -> Read {
    Read { requester, what, deadline }
}

/// The command of a write.
///
/// # Panics
/// If the request is no write.
#[inline]
fn command(request: Request) -> Command {
    let writer = request.writer();
    let (RequestOp::Write(op) | RequestOp::WriteOnce { op, .. }) = request.op else {
        unreachable!("{} is no write", request.op.name());
    };
    Command { writer: writer.expect("every write has a writer"), number: request.number, low: request.low, op }
}

/// Whether `leader` answers read index requests, and this node may use them. A backlogged node takes no entries, and
/// would never reach the index.
fn has_read_index(leader: NodeId, agreement: &Agreement<'_>) -> bool {
    agreement.identity.both_know(leader, FEATURE_READ_POSITIONS) && !agreement.is_backlogged
}
