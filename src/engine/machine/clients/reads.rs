//! Reads at this node: answered after a round of confirmation at the leader, or with a read index of the leader's
//! elsewhere.
//!
//! `reads-wait-for-expiry`: From version 3 of the protocol on, a linearizable read returns no key that is due by the
//! leader's clock. It cannot just leave the key out, because the next leader's clock may be behind, and the key would be
//! back. So it waits until an applied entry has reached that time. Reads of other keys do not wait.
//!
//! At a node that does not lead, the read index carries the leader's clock.

use super::attempt::Attempt;
use super::elements::Exports;
use super::old_reads::OldReads;
use super::read_index::{PENDING_MAX, PendingReadIndex, ReadIndexCounts, ReadIndexRequest};
use super::read_queue::{Lookup, Read, ReadIndex, ReadQueue, ReadyProgram};
use super::reply::{Requester, reply, wrong_type};
use super::runner::{Call, End, Runner};
use super::slow_queue::{Job, Kind};
use crate::kv::elements::elements_bytes;
use crate::kv::query::{PAGE_BYTES, PAGE_KEYS_MAX};
use crate::kv::{Access, Answer, Done, Filled, Page, Query, State, Terms};
use crate::machine::admission::queues::check_reply_to_forwarded_read;
use crate::machine::agreement::Agreement;
use crate::machine::cluster_config;
use crate::machine::io::{Directive, Settings};
use crate::machine::refusals::{WRONG_TYPE, not_done, refuse};
use bytes::Bytes;
use std::cell::LazyCell;
use std::time::Duration;
use synod_paxos::message::{Confirmation, ReadPositionId};
use synod_paxos::rules::Rules;
use synod_paxos::time::Time;
use synod_paxos::{LogTime, Message, NodeId, Outbox, Role, Slot};
use synod_proto::wire::{Code, Outcome, Served};

/// Work for queries in one turn: that of four full pages. Each takes up to two milliseconds, in which the node does
/// nothing else.
const WORK_MAX: usize = 4 * PAGE_KEYS_MAX;
/// Bytes of values that take as long as a key.
const BYTES_PER_KEY: usize = PAGE_BYTES / PAGE_KEYS_MAX;

/// All reads that wait at this node, and at a leader the read index requests of other nodes.
#[derive(Debug)]
pub(in crate::machine) struct Reads {
    queue: ReadQueue,
    /// The last read index request, while this node does not lead.
    request: ReadIndexRequest,
    /// The read index requests of other nodes, while this node leads.
    pending: PendingReadIndex,
    index_counts: ReadIndexCounts,
    by_lease: u64,
    exports: Exports,
    old: OldReads,
    /// Work that queries may still take in this turn, in keys.
    work_left: usize,
    /// Pause before a read index request is sent again.
    resend_after: Duration,
    /// Size at which a page of a query ends.
    page_bytes: usize,
    rules: Rules,
}

impl Reads {
    pub(super) fn new(settings: &Settings) -> Reads {
        Reads {
            queue: ReadQueue::default(),
            request: ReadIndexRequest::new(settings.start),
            pending: PendingReadIndex::default(),
            index_counts: ReadIndexCounts::default(),
            by_lease: 0,
            exports: Exports::default(),
            old: OldReads::new(settings.page_bytes),
            work_left: WORK_MAX,
            // The same interval as for resending an ACCEPT. TCP rarely loses a message without closing the connection.
            resend_after: settings.heartbeat * 2,
            page_bytes: settings.page_bytes,
            rules: settings.rules,
        }
    }

    pub(super) fn queue(&self) -> &ReadQueue {
        &self.queue
    }

    pub(super) fn len(&self) -> usize {
        self.queue.len() + self.old.len()
    }

    pub(super) fn push(&mut self, read: Read) {
        self.queue.push(read);
    }

    pub(super) fn push_stale(&mut self, read: Read, at_least: Slot) {
        self.queue.push_stale(read, at_least);
    }

    /// A turn begins. `unix_ms`: the date that reads of the past count from.
    pub(super) fn on_turn(&mut self, now: Time, unix_ms: u64) {
        self.exports.on_turn(now, unix_ms);
        self.old.on_turn(unix_ms);
        self.work_left = WORK_MAX;
    }

    /// Whether reads are left to the next turn, because queries have taken enough of this one.
    pub(in crate::machine) fn is_pausing(&self) -> bool {
        (self.work_left == 0 && self.queue.len() > 0) || self.old.len() > 0
    }

    /// The date that reads of the past count from.
    pub(in crate::machine) fn unix_ms(&self) -> u64 {
        self.exports.unix_ms
    }

    /// See [`State::free_garbage`].
    pub(super) fn free_garbage(&mut self) -> bool {
        self.exports.free_garbage()
    }

    // At the leader.

    /// Whether reads, or read index requests of other nodes, wait for a round of confirmation to begin.
    pub(in crate::machine) fn needs_round(&self) -> bool {
        self.queue.new_count() > 0 || self.pending.needs_round()
    }

    /// Assigns the new reads and read index requests to `round`. They are answered once it is confirmed and `index` is
    /// applied. `by_lease`: the leader's lease confirms the round at once.
    pub(in crate::machine) fn begin_round(&mut self, round: u64, index: Slot, by_lease: bool) {
        if by_lease {
            self.by_lease += self.queue.new_count() as u64;
        }
        self.queue.begin_round(round, index);
        self.pending.begin_round(round, index);
    }

    /// Number of read index requests that wait at this leader.
    pub(super) fn pending_requests(&self) -> usize {
        self.pending.len()
    }

    /// Rounds of the last ballot do not count at the next one.
    pub(super) fn restart(&mut self) {
        self.queue.restart();
        self.pending.restart();
    }

    // At another node.

    /// Whether a read index request should leave at the end of this turn: for new reads, or again after a pause.
    pub(super) fn need_index(&self, now: Time) -> bool {
        let is_overdue = self.queue.await_index() && self.request.is_overdue(now);
        self.queue.new_count() > 0 || is_overdue
    }

    /// Sends one read index request for all reads that wait.
    pub(super) fn request_index(
        &mut self,
        now: Time,
        leader: NodeId,
        confirmation: Option<Confirmation>,
        out: &mut Outbox,
    ) {
        let has_new_reads = self.queue.new_count() > 0;
        let ask = self.request.next(now, has_new_reads, self.resend_after);
        self.queue.request_index(ask.number);

        if !self.rules.ask_for_position {
            self.queue.on_index(ask.number, ReadIndex { slot: Slot::ZERO, clock: None });
        }

        self.index_counts.requested += 1;
        out.send(leader, Message::ReadPosition { ask, confirmation });
    }

    /// There is a new leader or a new connection to it: a request that is not answered is sent again with this turn.
    pub(super) fn resend_now(&mut self, now: Time) {
        self.request.resend_now(now);
    }

    /// Takes the linearizable reads that have no read index yet.
    pub(super) fn take_without_index(&mut self) -> Vec<Read> {
        self.queue.take_without_index()
    }

    /// A peer requests a read index from this leader. If `index` is given, the request is confirmed already, and is
    /// answered once that slot is applied.
    pub(in crate::machine) fn on_read_index_request(
        &mut self,
        from: NodeId,
        request: ReadPositionId,
        index: Option<Slot>,
    ) {
        match index {
            Some(index) => self.pending.push_confirmed(from, request, index),
            None => self.pending.push(from, request),
        }
    }

    /// The leader sent a read index.
    pub(in crate::machine) fn on_read_index(&mut self, request: ReadPositionId, slot: Slot, clock: Option<LogTime>) {
        if self.request.is_own(request) {
            let reads = self.queue.on_index(request.number, ReadIndex { slot, clock });
            self.index_counts.reads += reads as u64;
            self.request.on_answer(self.queue.await_index());
        }
    }

    // Replies.

    /// Answers linearizable reads and read index requests, as far as they are confirmed and applied. `clocks` returns
    /// the log clock if this node leads, and its estimate of log time for the remaining TTLs.
    pub(in crate::machine) fn answer(
        &mut self,
        agreement: &Agreement<'_>,
        state: &State,
        runner: &mut Runner,
        clocks: impl Fn() -> (Option<LogTime>, LogTime),
        out: &mut Outbox,
        directives: &mut Vec<Directive>,
    ) {
        // With the rule turned off, as in a lesson, every round counts as confirmed.
        let confirmed = if self.rules.confirm_reads { agreement.confirmed_round } else { u64::MAX };
        let clocks = LazyCell::new(clocks);

        if let Role::Leader(ballot) = agreement.role {
            for (to, ask) in self.pending.take_ready(confirmed, state.applied()) {
                self.index_counts.answered += 1;
                let chosen_upto = agreement.chosen_upto;
                out.send(to, Message::ReadPositionAnswer { ask, ballot, chosen_upto, log_time: clocks.0 });
            }
        }

        self.answer_old(agreement, state, directives);

        let keys = || self.queue.ready_keys(confirmed, state.applied());
        // If two or more reads are ready, their keys are loaded into the processor's cache together.
        if self.work_left > 0 && keys().nth(1).is_some() {
            state.prefetch_keys(keys());
        }
        while self.work_left > 0
            && let Some((read, clock)) = self.queue.next_ready(confirmed, state.applied(), || clocks.0)
        {
            // Programs are set aside, and run in the loop below.
            if let Lookup::Program(program) = &read.what
                && !program.is_empty()
            {
                self.queue.programs.push_back(ReadyProgram {
                    requester: read.requester,
                    program: (**program).clone(),
                    deadline: read.deadline,
                    clock,
                    attempt: Attempt::First,
                });
                continue;
            }
            if self.begin_old(&read, None, agreement, state, directives) {
                continue;
            }
            if let Lookup::ClusterConfig(asked) = &read.what {
                let refusal = cluster_config::check_voter(asked.voter, state).err();
                reply(read.requester, refusal.unwrap_or_else(|| cluster_config::read(state)), agreement, directives);
                continue;
            }
            match self.look_up(&read.what, state, clock, || clocks.1) {
                Some(Ok(done)) => reply(read.requester, Outcome::Done(Served::Done(done)), agreement, directives),
                Some(Err(refusal)) => reply(read.requester, refusal, agreement, directives),
                // The read has met a key that is due but not yet removed. It is tried again after the next slot.
                None => self.defer(read, clock, state),
            }
        }

        while let Some(ready) = self.next_program(runner) {
            let requester = ready.requester;
            if let Some(outcome) = self.run(ready, state, runner, clocks.1) {
                reply(requester, outcome, agreement, directives);
            }
        }
    }

    /// Takes over `read` if it is at an old revision, and returns whether it is. `age_ms` is `Some` for a stale read.
    #[inline]
    fn begin_old(
        &mut self,
        read: &Read,
        age_ms: Option<u32>,
        agreement: &Agreement<'_>,
        state: &State,
        directives: &mut Vec<Directive>,
    ) -> bool {
        let Some((point, query)) = read.what.old() else { return false };
        match self.old.push(read.requester, read.deadline, point, query, age_ms, state) {
            Ok(()) => self.answer_old(agreement, state, directives),
            Err(refusal) => reply(read.requester, refusal, agreement, directives),
        }
        true
    }

    fn answer_old(&mut self, agreement: &Agreement<'_>, state: &State, directives: &mut Vec<Directive>) {
        while self.work_left > 0
            && let Some((old, filled)) = self.old.advance(state)
        {
            self.work_left = self.work_left.saturating_sub(work_of(old.read.query(), &filled.page));
            reply(old.requester, old.outcome(filled, state), agreement, directives);
        }
    }

    /// Tries a read that has met a due key again after the next slot.
    fn defer(&mut self, read: Read, clock: Option<LogTime>, state: &State) {
        let slot = state.applied().next();
        self.queue.defer(read, ReadIndex { slot, clock });
    }

    /// The next read-only program to run in this turn. One that is due in the slow queue goes before first attempts.
    fn next_program(&mut self, runner: &mut Runner) -> Option<ReadyProgram> {
        let needs_pause = runner.slow.due(Kind::Read) == Some(Attempt::Full);
        let slow = if needs_pause && !runner.may_pause() {
            None
        } else {
            runner.slow.pop(Kind::Read)
        };

        match slow {
            Some(Job::Read(ready)) => Some(ready),
            _ if runner.has_time(Kind::Read) => self.queue.programs.pop_front(),
            _ => None,
        }
    }

    /// Makes the next attempt of a program. `None`: it waits again.
    fn run(&mut self, ready: ReadyProgram, state: &State, runner: &mut Runner, now: LogTime) -> Option<Outcome> {
        let requester = ready.requester;
        let clock = ready.clock;
        let terms = Terms { seed: runner.seed(), access: Access::Read { clock }, ..runner.terms(state, now) };
        let call = Call {
            program: &ready.program,
            attempt: ready.attempt,
            share: runner.slow.share(self.queue.programs.len()),
            times: None,
            room: None,
        };

        match runner.read(call, state, terms) {
            End::Reply(reply) => {
                if let Requester::Peer { .. } = requester
                    && let Err(refusal) = check_reply_to_forwarded_read(reply.len())
                {
                    return Some(refusal);
                }
                Some(Outcome::Done(Served::Done(state.done(Answer::Program(reply)))))
            }
            End::Later => {
                self.defer(ready.into(), clock, state);
                None
            }
            End::Slow(attempt) => runner.postpone(Job::Read(ready), attempt).err(),
            End::Failed(refusal) => Some(refusal),
        }
    }

    /// The answer to a linearizable read; `None` if it would show a key that is due by `clock`.
    fn look_up(
        &mut self,
        what: &Lookup,
        state: &State,
        clock: Option<LogTime>,
        log_time: impl FnOnce() -> LogTime,
    ) -> Option<Result<Done, Outcome>> {
        let is_due = |key| clock.is_some_and(|clock| state.is_due_by(key, clock));
        match what {
            Lookup::Key(key) if is_due(key) => None,
            Lookup::Key(key) => {
                let found = state.read(key).map_err(wrong_type);
                Some(found.map(|found| state.done(found.map_or(Answer::NotFound, Answer::Found))))
            }
            // The changes must include the removal of every key that other pages no longer show.
            Lookup::Query(query) if lacks_removals(query, state) => None,
            Lookup::Query(query) => {
                let filled = state.query_page(query, log_time(), self.page_bytes);
                self.work_left = self.work_left.saturating_sub(work_of(query, &filled.page));
                let is_due = filled.first_expiry.zip(clock).is_some_and(|(expiry, clock)| expiry <= clock);
                // The page had space for nothing but due keys. Clients would take an empty page for the end of the
                // range.
                let is_hollow = filled.page.count == 0 && filled.page.next.is_some();
                (!is_due && !is_hollow).then(|| page_done(state, filled))
            }
            Lookup::Elements(asked) if is_due(&asked.0) => None,
            Lookup::Elements(asked) if clock.is_some_and(|clock| state.has_field_due_by(&asked.0, clock)) => None,
            Lookup::Elements(asked) => {
                let (key, version, rank) = &**asked;
                let answer = self.exports.page(key, *version, *rank, state, log_time(), self.page_bytes);
                let count = match &answer {
                    Some(Answer::Elements(page)) => work_in(page.elements.len(), elements_bytes(&page.elements)),
                    _ => 1,
                };
                self.work_left = self.work_left.saturating_sub(count);
                let no_collection = || refuse(Code::WrongType, "the key holds a string".into());
                Some(answer.map(|answer| state.done(answer)).ok_or_else(no_collection))
            }
            Lookup::Txn(request) => {
                let txn = request.op.read_only_txn().expect("no other request becomes this lookup");
                if clock.is_some_and(|clock| state.names_due_by(txn, clock)) {
                    return None;
                }
                let mut answer = state.read_txn(txn, log_time()).map(Answer::Txn);
                if let (Some(op), Ok(answer)) = (request.op.write(), &mut answer) {
                    state.restore_large_values(op, answer);
                }

                let bytes = txn.memory_bytes() + answer.as_ref().map_or(0, Answer::payload_bytes);
                let work = work_in(txn.conditions.len() + txn.actions().count(), bytes);
                self.work_left = self.work_left.saturating_sub(work);
                let done = answer.map(|answer| state.done(answer));
                Some(done.map_err(|_| refuse(Code::WrongType, WRONG_TYPE.into())))
            }
            Lookup::ClusterConfig(_) => unreachable!("the table is no answer of the store"),
            // Only the empty program comes here.
            Lookup::Program(_) => Some(Ok(state.done(Answer::Program(Bytes::new())))),
        }
    }

    pub(in crate::machine) fn has_stale(&self) -> bool {
        self.queue.has_stale()
    }

    /// Answers the stale reads whose slot is applied. `age`: how old the applied state may be, if that is known.
    pub(in crate::machine) fn answer_stale(
        &mut self,
        age: impl FnOnce() -> Option<Duration>,
        log_time: LogTime,
        agreement: &Agreement<'_>,
        state: &State,
        directives: &mut Vec<Directive>,
    ) {
        let pages_max = self.work_left.div_ceil(PAGE_KEYS_MAX);
        let mut pages_left = pages_max;
        let ready = self.queue.take_stale(state.applied(), &mut pages_left, |what| waits_for_backlog(what, state));
        let work = (pages_max - pages_left) * PAGE_KEYS_MAX;
        self.work_left = self.work_left.saturating_sub(work);
        if ready.is_empty() {
            return;
        }

        // The age is rounded up. `u32::MAX` means that it is unknown.
        let age_ms = age().map_or(u32::MAX, |age| u32::try_from(age.as_millis() + 1).unwrap_or(u32::MAX));
        for read in ready {
            if self.begin_old(&read, Some(age_ms), agreement, state, directives) {
                continue;
            }
            let served = match &read.what {
                Lookup::Key(key) => state.read(key).map_err(wrong_type).map(|found| Served::Stale {
                    slot: state.applied(),
                    revision: state.revision(),
                    age_ms,
                    found,
                }),
                Lookup::Query(query) => page_done(state, state.query_page(query, log_time, self.page_bytes))
                    .map(|done| Served::StaleDone { done, age_ms }),
                Lookup::Elements(_) | Lookup::Program(_) | Lookup::Txn(_) | Lookup::ClusterConfig(_) => {
                    unreachable!("no stale read asks for this")
                }
            };
            reply(read.requester, served.map_or_else(|refusal| refusal, Outcome::Done), agreement, directives);
        }
    }

    /// Refuses all stale reads, because this node's state is not, or not yet, that of its cluster.
    pub(in crate::machine) fn refuse_stale(
        &mut self,
        refusal: &Outcome,
        agreement: &Agreement<'_>,
        directives: &mut Vec<Directive>,
    ) {
        for read in self.queue.take_stale(Slot(u64::MAX), &mut { usize::MAX }, |_| false) {
            reply(read.requester, refusal.clone(), agreement, directives);
        }
    }

    /// Refuses all linearizable reads, and drops the read index requests of other nodes.
    pub(super) fn refuse_all(&mut self, code: Code, agreement: &Agreement<'_>, directives: &mut Vec<Directive>) {
        self.pending.clear();
        for read in self.queue.take_all() {
            reply(read.requester, not_done(code), agreement, directives);
        }
    }

    /// Takes the requesters of all reads.
    pub(super) fn take_all(&mut self) -> Vec<Requester> {
        let mut reads = self.queue.take_all();
        reads.extend(self.queue.take_expired_stale(Time(u64::MAX)));
        reads.into_iter().map(|read| read.requester).chain(self.old.take_expired(Time(u64::MAX))).collect()
    }

    /// Takes the reads whose deadline has passed, with their outcomes.
    pub(super) fn take_expired(&mut self, now: Time) -> impl Iterator<Item = (Requester, Outcome)> + use<> {
        let linearizable = self.queue.take_expired(now).into_iter();
        let stale = self.queue.take_expired_stale(now).into_iter();
        linearizable
            .map(|read| (read.requester, not_done(Code::Expired)))
            .chain(self.old.take_expired(now).map(|requester| (requester, not_done(Code::Expired))))
            .chain(stale.map(|read| (read.requester, not_done(Code::NotCaughtUp))))
    }

    // For the status.

    /// Maximum number of read index requests that wait at a leader of a cluster of `nodes`: new ones are kept beside
    /// those of a round.
    pub(in crate::machine) fn pending_requests_max(nodes: usize) -> usize {
        PENDING_MAX + nodes
    }

    pub(in crate::machine) fn index_counts(&self) -> ReadIndexCounts {
        self.index_counts
    }

    /// Reads that a lease confirmed since the start.
    pub(in crate::machine) fn by_lease(&self) -> u64 {
        self.by_lease
    }
}

/// The work that a query has taken, in keys. A range or a list of changes may have gone through more keys than it shows.
fn work_of(query: &Query, page: &Page) -> usize {
    let keys = match query {
        Query::Keys(keys) => keys.len(),
        Query::Range(range) if range.is_one_key() => 1,
        _ => return PAGE_KEYS_MAX,
    };
    work_in(keys, page.entries.iter().map(|entry| entry.value.value.len()).sum())
}

fn work_in(keys: usize, bytes: usize) -> usize {
    keys.max(bytes / BYTES_PER_KEY)
}

/// Whether `query` asks for changes of which some are not made yet.
fn lacks_removals(query: &Query, state: &State) -> bool {
    matches!(query, Query::Changes { range, after } if state.lacks_removals(range, *after))
}

/// Whether a stale read waits until keys are removed. A range or a list of changes could be misleading until then.
fn waits_for_backlog(what: &Lookup, state: &State) -> bool {
    let Lookup::Query(query) = what else { return false };
    if !state.has_expiry_backlog() {
        return lacks_removals(query, state);
    }
    match &**query {
        Query::Keys(_) | Query::At { .. } | Query::RevisionAt(_) => false,
        Query::Range(range) => !range.is_one_key(),
        Query::Changes { .. } | Query::Leases(_) => true,
    }
}

fn page_done(state: &State, filled: Filled) -> Result<Done, Outcome> {
    Ok(state.done(filled.into_answer().map_err(wrong_type)?))
}
