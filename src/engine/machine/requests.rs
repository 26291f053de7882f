//! The path of a client's request through the machine: which part takes it, and when a leader begins a read round or
//! proposes a batch for the requests that wait.
//!
//! Not here: the queues and the replies (`clients`), and whether this node serves at all (`availability`).

use super::admission::availability::{Availability, not_yet};
use super::admission::quota::QuotaCheck;
use super::admission::{Admission, Disks, delays};
use super::agreement::Agreement;
use super::batch_wait::Disk;
use super::clients::{Clients, NextEntry, Requester, reply};
use super::io::{Directive, RequestId};
use super::log_time::Stamps;
use super::machine::Machine;
use super::refusals::not_done;
use synod_paxos::EntryKind;
use synod_paxos::message::{Confirmation, HeartbeatId, ReadPositionId};
use synod_paxos::time::Time;
use synod_paxos::{NodeId, Slot};
use synod_proto::kv::{Author, Moment, Query};
use synod_proto::versions::Capability;
use synod_proto::wire::{Code, Outcome, Reply, Request, RequestOp, Served};

impl Machine {
    /// `forward-is-recent`: a write in parts is as old as its last part.
    pub(super) fn on_forward(
        &mut self,
        now: Time,
        (node, relay): (NodeId, u64),
        (request, author): (Request, Author),
        heartbeat: Option<HeartbeatId>,
        directives: &mut Vec<Directive>,
    ) {
        let (requester, agreement) = (Requester::Peer { node, relay }, Agreement::of(&self.replica, &self.identity));
        let request = match self.clients.assemble(now, node, request, &self.state) {
            Ok(request) => request,
            Err(outcome) => return reply(requester, outcome, &agreement, directives),
        };
        if request.op.write().is_some()
            && self.replica.role().keeps_clients()
            && let Err(refusal) = delays::check_forward(heartbeat.is_none_or(|named| self.time.is_recent(named)))
        {
            return reply(requester, refusal, &agreement, directives);
        }
        self.on_request(now, requester, request, author, directives);
    }

    pub(super) fn on_request(
        &mut self,
        now: Time,
        requester: Requester,
        mut request: Request,
        author: Author,
        directives: &mut Vec<Directive>,
    ) {
        let mut agreement = Agreement::of(&self.replica, &self.identity);
        if let RequestOp::Nodes = request.op {
            let list = Outcome::Done(Served::Nodes(self.node_list(now)));
            return reply(requester, list, &agreement, directives);
        }
        if let RequestOp::ReplyPart { offset } = request.op {
            return reply(requester, self.clients.reply_part(now, requester, offset), &agreement, directives);
        }
        if let RequestOp::Watch { .. } | RequestOp::Unwatch { .. } = request.op {
            return self.on_watch(now, requester, request, directives);
        }
        if let RequestOp::Init(_) = request.op {
            return self.on_init(now, requester, request, directives);
        }
        if let Err(refusal) = self.check_request(&request) {
            return reply(requester, refusal, &agreement, directives);
        }
        if matches!(request.op, RequestOp::FinishUpgrade) && agreement.role.keeps_clients() {
            let deadline = self.clients.deadline_of(now, &request);
            return self.finish_upgrade(now, requester, deadline, directives);
        }
        if let RequestOp::Members(asked) = &request.op
            && self.answers_members(asked, &agreement)
        {
            let deadline = self.clients.deadline_of(now, &request);
            self.on_members(now, requester, asked, deadline, directives);
            let earlier = directives.len();
            self.after_step(now, directives);
            return self.clients.split_long_replies(now, &mut directives[earlier..]);
        }
        // `dates-by-majority`: a time ago counts back from the date of the log, which only a leader knows.
        if let RequestOp::Query(Query::RevisionAt(moment)) = &mut request.op
            && let Moment::Ago(ms) = *moment
            && agreement.role.keeps_clients()
            && self.state.has(Capability::Details)
        {
            let Some(unix_ms) = self.time.date_of_next_change(&self.state) else {
                return reply(requester, not_yet("the leader does not know the date yet"), &agreement, directives);
            };
            *moment = Moment::Date(unix_ms.saturating_sub(ms));
        }
        agreement.heartbeat = self.time.last_heartbeat();
        let is_stale = request.op.is_stale_read();
        self.clients.on_request(now, requester, request, author, (&agreement, &self.state), directives);
        if is_stale {
            self.answer_stale_reads(now, directives);
        }
    }

    fn availability(&self) -> Availability<'_> {
        let Machine { identity, replica, state, .. } = self;
        Availability { identity, replica, state, is_ending: self.shutdown.is_some() }
    }

    /// Whether a request is valid, this node serves it, and the cluster's protocol version has it.
    fn check_request(&self, request: &Request) -> Result<(), Outcome> {
        self.availability().check_request(request)?;
        match self.state.has(request.needs()) {
            true => Ok(()),
            false => self.version_refusal(request).map_or(Ok(()), Err),
        }
    }

    /// As [`Availability::refusal`], or because too many requests wait.
    pub(super) fn write_refusal(&self) -> Option<Code> {
        self.availability().write_refusal(self.clients.check_queues(0).is_ok())
    }

    pub(super) fn answer_reads(&mut self, now: Time, directives: &mut Vec<Directive>) {
        let waiting = self.clients.waiting();
        if waiting.reads + waiting.read_index_requests == 0 {
            return;
        }
        let agreement = Agreement::of(&self.replica, &self.identity);
        let (time, state) = (&self.time, &self.state);
        let clocks = || (time.read_clock(state), time.estimate(now, state));
        let Clients { reads, runner, .. } = &mut self.clients;
        reads.answer(&agreement, (state, runner), clocks, &mut self.out, directives);
        self.answer_stale_reads(now, directives);
    }

    fn answer_stale_reads(&mut self, now: Time, directives: &mut Vec<Directive>) {
        if !self.clients.reads.has_stale() {
            return;
        }
        let agreement = Agreement::of(&self.replica, &self.identity);
        match self.availability().check_own_data() {
            Ok(()) => {
                let log_time = self.log_time(now);
                let age = || self.replica.age(now);
                self.clients.reads.answer_stale(age, log_time, &agreement, &self.state, directives);
            }
            Err(refusal) => self.clients.reads.refuse_stale(&refusal, &agreement, directives),
        }
    }

    // Watches.

    fn on_watch(&mut self, now: Time, requester: Requester, request: Request, directives: &mut Vec<Directive>) {
        let checked = self.availability().check_watch(&request);
        let agreement = Agreement::of(&self.replica, &self.identity);
        match (requester, request.op) {
            (Requester::Client(id), RequestOp::Watch { range, after }) => {
                // The lesson that turns this rule off breaks only resumed watches.
                let begins_there = self.settings.rules.watch_without_gaps || after == 0;
                let after = if begins_there { after } else { self.state.revision() };
                let begun = checked.and_then(|()| self.watches.begin(now, id, (range, after), &self.state));
                // A watch that has begun gets its first reply from `report_changes`, in this turn.
                if let Err(outcome) = begun {
                    let leader = agreement.leader_hint();
                    let reply = Reply { outcome, leader };
                    directives.push(Directive::WatchReply { id, reply });
                }
            }
            (Requester::Client(RequestId { connection, .. }), RequestOp::Unwatch { request_id: request }) => {
                self.watches.end(RequestId { connection, request });
                reply(requester, Outcome::Done(Served::Unwatched), &agreement, directives);
            }
            _ => reply(requester, not_done(Code::BadRequest), &agreement, directives), // nodes forward no watch
        }
    }

    /// Reports what was applied in this turn to the clients that watch it. `has_room`: whether a connection takes further
    /// output.
    pub fn report_changes(
        &mut self,
        now: Time,
        has_room: &mut dyn FnMut(u64) -> bool,
        directives: &mut Vec<Directive>,
    ) {
        let age = self.replica.age(now);
        self.watches.prepare(&mut self.state);
        self.watches.report(now, &self.state, age, has_room, directives);
    }

    // Rounds and batches.

    /// A leader confirms waiting reads and proposes waiting writes, once it has applied what earlier leaders left.
    pub(super) fn serve(&mut self, now: Time, directives: &mut Vec<Directive>) {
        // The round begins first, so that votes for the batches count as answers to it.
        self.begin_round(now);
        self.upgrade_empty(now);
        self.propose_writes(now, directives);
    }

    /// A peer asks for a read index. Only a leader that serves clients answers.
    /// It needs no round if the sender's confirmation completes a quorum.
    pub(super) fn on_read_index_request(
        &mut self,
        from: NodeId,
        ask: ReadPositionId,
        confirmation: Option<Confirmation>,
    ) {
        let is_served = self.replica.role().keeps_clients() && self.write_refusal().is_none();
        if !is_served || !self.replica.membership().is_member(from) {
            return;
        }
        let is_confirmed = self.may_serve_reads()
            && confirmation.is_some_and(|confirmation| self.replica.is_confirmed_by(from, &confirmation));
        let index = is_confirmed.then(|| self.read_index());
        self.clients.reads.on_read_index_request(from, ask, index);
    }

    /// Reads that arrived in this turn are confirmed by the lease if it holds now, after their arrival; otherwise by a
    /// round that begins now.
    fn begin_round(&mut self, now: Time) {
        if !self.may_serve_reads() || !self.clients.reads.needs_round() {
            return;
        }
        let by_lease = self.replica.lease_left().is_some();
        let round = if by_lease {
            Some(self.replica.confirmed_round())
        } else {
            self.replica.begin_read_round(now, &mut self.out)
        };
        let Some(round) = round else { return };
        self.clients.reads.begin_round(round, self.read_index(), by_lease);
    }

    /// `recover-before-reads`: at a new leader, reads wait for its barrier. In a new cluster, they also wait for its version.
    fn may_serve_reads(&self) -> bool {
        (self.time.is_serving(&self.state) || !self.settings.rules.recover_before_reads) && !self.awaits_first_version()
    }

    /// The read index for reads that arrive now: the slot that must be applied before they are answered.
    fn read_index(&self) -> Slot {
        let (index, applied) =
            (self.replica.learner().chosen_upto().max(self.time.last_old_write()), self.state.applied());
        assert!(
            index >= applied || !self.settings.rules.apply_without_holes,
            "reads-see-done-writes: read index {index}, and slot {applied} is applied"
        );
        index
    }

    /// Until when queued writes wait for their batch to grow. A full batch cannot grow, and does not wait.
    pub(super) fn next_batch_at(&self) -> Option<Time> {
        self.batch_wait.until().filter(|_| self.clients.writes.has_partial_batch())
    }

    pub(super) fn update_batch_wait(&mut self, now: Time) {
        let chosen_upto = self.replica.learner().chosen_upto();
        self.batch_wait.update(now, chosen_upto, self.clients.waiting().writes);
    }

    /// The stamps for the next batch, if writes wait and one can be proposed now.
    pub(super) fn stamps_for_batch(&self) -> Option<Stamps> {
        let waiting = self.clients.waiting();
        if waiting.writes + waiting.slow_writes == 0 {
            return None;
        }
        let agreement = Agreement::of(&self.replica, &self.identity);
        // `changes-name-their-author`: a batch behind the upgrade must have the format of the new version.
        let is_upgrading =
            self.clients.writes.awaits(EntryKind::Version) && Capability::Details.is_in(self.settings.version);
        let is_held = is_upgrading
            || self.next_batch_at().is_some()
            || self.leadership.holds_writes()
            || !self.replica.has_window();
        if !self.clients.writes.can_propose(&self.clients.runner, &agreement) || is_held {
            return None;
        }
        self.time.next_stamps(&self.state)
    }

    /// One batch for each slot, as long as writes wait and the window has room.
    fn propose_writes(&mut self, now: Time, directives: &mut Vec<Directive>) {
        self.update_batch_wait(now);
        while let Some(stamps) = self.stamps_for_batch() {
            self.update_unit_limits();
            let agreement = Agreement::of(&self.replica, &self.identity);
            let (state, limit) = (&self.state, self.quota_limit());
            let times = self.time.unit_times(stamps);
            let admission = Admission {
                disks: Disks::of(&self.replica, self.settings.disk_reserve),
                quota: QuotaCheck { state, limit },
                reply_room: self.reply_room(),
                spare_memory: self.clients.spare_memory,
                holder: Default::default(),
            };
            let next = NextEntry {
                slot: self.replica.first_open(),
                stamps,
                times: &times,
                state,
                admission,
                rebuilt_bytes_max: self.work.batch_bytes(),
            };
            let Clients { writes, runner, .. } = &mut self.clients;
            let Some(mut batch) = writes.next_batch(now, &next, runner, &agreement, directives) else {
                return;
            };
            self.time.on_times_used(&times);
            let disk = Disk {
                sync_median: self.sync_times.median(),
                is_fast: self.is_disk_fast(),
                is_syncing: !self.is_synced(self.last_record()),
            };
            let slot = self.propose_batch(now, stamps.0.ballot, &mut batch);
            self.time.on_write_proposed(now, slot, &self.state);
            self.batch_wait.on_proposed(now, slot, batch.writes(), disk);
            self.clients.writes.on_proposed(slot, batch);
        }
    }
}
