//! Which component gets each input, and in which order the components act after it.
//!
//! [`Machine::step`] hands each input to the components that it concerns. [`Machine::apply`] applies what is chosen; the loop
//! calls it before the turn ends. The order of the calls in this file is the order of the directives.

use super::admission::availability::Availability;
use super::admission::memory::Memory;
use super::applying::{Step, is_backed_up};
use super::batcher::BatchTerms;
use super::clients::{Caller, Requester, reply};
use super::consensus::Consensus;
use super::identity::{Origin, Weakness};
use super::io::{Directive, Input};
use super::leadership::Cause;
use super::log_time::{Demand, Stamps};
use super::machine::Machine;
use super::refusals::not_done;
use super::resignation::Resignation;
use super::shutdown::Shutdown;
use super::{members, requests, upgrade};
use crate::kv::State;
use crate::log_marks::LogMarks;
use std::time::Duration;
use synod_paxos::message::HeartbeatId;
use synod_paxos::time::{Boottime, Time};
use synod_paxos::{EntryKind, Incarnation, Message, NodeId, Note, Role};
use synod_proto::kv::Author;
use synod_proto::wire::{Code, MembersOp, MembersRequest, Outcome, Record, Request, RequestOp, Served, version_8};

/// A request that a peer has forwarded under its relay number. The fields are those of [`Input::Forward`].
struct Forwarded {
    from: NodeId,
    relay: u64,
    request: Request,
    heartbeat: Option<HeartbeatId>,
}

impl Machine {
    // The start.

    /// Starts from the state of a snapshot, before any record is recovered.
    pub fn restore(&mut self, mut state: State) {
        state.set_cache(self.state.cache().prefixes.clone());
        self.consensus.restore(&state);
        self.state = state;
        self.fit_memory();
    }

    /// Recovers one record from the disk. Call it for all of them, in log order, before [`Machine::start`].
    ///
    /// # Errors
    /// An entry that is chosen and cannot be applied: which, and why. The node must not start.
    pub fn recover(&mut self, record: Record) -> Result<(), String> {
        self.consensus.recover(record);
        self.applier.replay(&mut self.state, &mut self.consensus, &mut self.clients.writes)
    }

    /// Takes a measurement of the memory between two recovered records.
    pub(crate) fn fit_recovery(&mut self, memory: Memory) {
        let cache_bytes = self.capacity.fit_start(memory, self.settings.cache_bytes, &mut self.state);
        self.consensus.replica.set_cache_bytes(cache_bytes);
    }

    /// Sets the origin of the snapshot that the log continues. Called once, after the log is recovered.
    ///
    /// # Errors
    /// The state is no part of the cluster whose roster is in the log. The node must not start.
    pub fn begin_from(&mut self, origin: Origin) -> Result<(), String> {
        let is_checked = self.settings.rules.match_data_to_cluster;
        self.consensus.identity.begin_from(origin, is_checked)
    }

    /// Gives a directory without a roster another incarnation, before [`Machine::start`].
    pub(crate) fn renew_incarnation(&mut self, incarnation: Incarnation) {
        self.consensus.renew_incarnation(incarnation);
    }

    /// Takes the marks from the disk, and the `end` of the recovered log, before [`Machine::start`].
    pub(crate) fn recover_log_marks(&mut self, marks: LogMarks, end: u64) {
        self.consensus.identity.recover_log_marks(marks, end);
    }

    /// Begins to take part; call once, after the last record.
    pub fn start(&mut self, now: Time, directives: &mut Vec<Directive>) {
        self.standing.started = now;
        self.consensus.end_recovery(now, &self.state, directives);
        self.follow_configuration(now, directives);
        self.consensus.start(now, &self.state, directives);
        self.after_step(now, directives);
    }

    // Inputs.

    /// Applies one input and adds what must follow. Never blocks, never fails; same seed and inputs, same directives.
    pub fn step(&mut self, now: Time, input: Input, directives: &mut Vec<Directive>) {
        if self.applier.is_halted() {
            return;
        }

        let earlier = directives.len();
        let Machine { consensus, state, clients, reports, watches, .. } = self;
        match input {
            // The request is only queued, so `after_step` can wait for the turn's `Gathered`.
            Input::Client { id, request, mut author } => {
                if let Author::Name(name) = &author {
                    author = state.author(name); // the user's number, if it has one
                }
                return self.on_request(now, Requester::Client(id), request, author, directives);
            }
            Input::Forward { from, relay, request, heartbeat, author } => {
                self.on_forward(now, Forwarded { from, relay, request, heartbeat }, author, directives);
            }
            Input::ForwardReply { from, relay, mut reply } => {
                if matches!(reply.outcome, Outcome::NotDone { .. }) && consensus.identity.speaks_version_8_with(from) {
                    version_8::read_outcome(&mut reply.outcome);
                }
                consensus.on_frame(from, true, state, directives);
                clients.on_forward_reply(now, consensus.time.last_heartbeat(), from, relay, reply, directives);
            }
            Input::Paxos { from, message } => self.on_message(now, from, true, message, directives),
            Input::Answer { from, message } => self.on_message(now, from, false, message, directives),
            Input::Hello { from, hello, dialled } => {
                consensus.on_hello(from, &hello, dialled, state, directives);
                // A peer sends its answers on the connection that it has dialled. If it has dialled a new one, the
                // answers on the previous one may be lost.
                if dialled {
                    if consensus.agreement().leader == Some(from) {
                        self.delays.on_connection_lost(from);
                    }
                    clients.on_link_down(from, &consensus.agreement(), directives);
                }
            }
            Input::Excluded { hello } => {
                consensus.on_excluded(&hello, state, directives);
                if let Some((peer, weakness)) = consensus.identity.weakness_of(&hello) {
                    reports.on_weakness(now, peer, weakness, consensus.replica.membership());
                }
            }
            Input::NoTls { peer } => reports.on_weakness(now, peer, Weakness::NoTls, consensus.replica.membership()),
            Input::Survey(survey) => self.init.on_survey(now, &survey, state, consensus, directives),
            Input::Roster { from, founded, roster } => {
                consensus.on_frame(from, true, state, directives);
                consensus.on_roster(from, founded, &roster, state, directives);
            }
            Input::Progress { from, mut progress } => {
                if consensus.identity.speaks_version_8_with(from) {
                    version_8::read_progress(&mut progress, from);
                }
                consensus.on_frame(from, true, state, directives);
                if let Some(config) = &progress.config {
                    consensus.on_announcement(now, from, config);
                }
                if let Some(mark) = progress.log_mark {
                    consensus.identity.on_log_mark(from, mark);
                }
                self.leadership.on_report(now, from, progress.announces_trial);
                reports.on_progress(now, from, progress, consensus);
            }
            Input::Pong { from, nonce } => return self.delays.on_pong(now, clients.service_clock(), from, nonce),
            Input::Reached { peer, address } => consensus.identity.members.on_reached(peer, &address),
            Input::LinkUp { peer } => {
                consensus.on_link_up(peer, directives);
                self.send_progress(now, directives);
                self.consensus.resume_with(now, peer);
                self.clients.on_link_up(now, peer, &self.consensus.agreement());
            }
            Input::LinkDown { peer } => {
                consensus.identity.links.on_link_down(peer);
                reports.on_link_down(peer);
                self.delays.on_link_down(peer);
                // A pause of length zero ends any pause that the peer has announced.
                clients.runner.pauses.on_pause(now, peer, Duration::ZERO, consensus);
                clients.on_link_down(peer, &consensus.agreement(), directives);
            }
            Input::Died { peer } => {
                consensus.replica.on_died(now, peer, &mut consensus.out);
                // A pause of length zero ends any pause that the peer has announced.
                clients.runner.pauses.on_pause(now, peer, Duration::ZERO, consensus);
            }
            Input::Gathered => self.on_gathered(now, directives),
            Input::Synced { up_to } => consensus.on_synced(now, up_to, directives),
            Input::Deadline => self.on_deadline(now, directives),
            // Here too, `after_step` can wait for the turn's `Gathered`.
            Input::Clock { clock, unix_ms } => return self.on_turn(now, clock, unix_ms, directives),
            Input::FreeSpace { bytes } => {
                consensus.replica.set_free_bytes(bytes);
                if bytes < self.disk.leading_bytes {
                    self.hand_over(now, Cause::FullDisk);
                }
            }
            Input::FreeMemory { from, bytes, usage } if consensus.replica.membership().is_member(from) => {
                return reports.note_free_memory(from, bytes, usage);
            }
            Input::FreeMemory { .. } => return,
            Input::Memory(memory) => return self.on_memory(memory, directives),
            Input::ChosenRead { to, first, entries } => {
                consensus.replica.send_chosen(to, first, entries, &mut consensus.out);
            }
            Input::Reread { records, more } => consensus.on_reread(records, more),
            Input::AcceptorDown => consensus.replica.fail_acceptor(&mut consensus.out),
            Input::AcceptorUp => consensus.replica.restart_acceptor(&mut consensus.out),
            Input::Duel { is_on } => consensus.replica.set_duel(now, is_on, &mut consensus.out),
            Input::Corrupt => state.corrupt(),
            Input::ClientGone { connection } => return watches.end_connection(connection),
            Input::PinWatch { id } => return watches.pin(id),
            Input::ForbidWatches { watches: forbidden } if self.settings.rules.permit_by_present_file => {
                return watches.refuse(forbidden, &not_done(Code::Forbidden), directives);
            }
            // The rule is turned off, as in a lesson, so the watches wrongly continue.
            Input::ForbidWatches { .. } => return,
            Input::WritableKeys(keys) => return clients.writes.set_writable_keys(keys),
            Input::Resign => self.resign(now, directives),
            Input::Shutdown => {
                self.shutdown.get_or_insert(Shutdown::begin(now));
                watches.shut_down(directives);
            }
        }

        self.after_step(now, directives);
        self.clients.split_long_replies(now, &mut directives[earlier..]);
    }

    /// Handles a request that a peer forwards.
    fn on_forward(&mut self, now: Time, forwarded: Forwarded, author: Author, directives: &mut Vec<Directive>) {
        let Forwarded { from: node, relay, request, heartbeat } = forwarded;
        self.leadership.complaints.on_forward(node, &request.op);
        let requester = Requester::Peer { node, relay };
        let Machine { consensus, state, clients, .. } = self;

        consensus.on_frame(node, true, state, directives);
        match requests::take_forwarded(now, node, request, heartbeat, state, consensus, clients) {
            Ok(request) => self.on_request(now, requester, request, author, directives),
            Err(outcome) => reply(requester, outcome, &consensus.agreement(), directives),
        }
    }

    /// Hands a request, from a client or forwarded by a peer, to the component that serves it.
    fn on_request(
        &mut self,
        now: Time,
        requester: Requester,
        mut request: Request,
        author: Author,
        directives: &mut Vec<Directive>,
    ) {
        let mut agreement = self.consensus.agreement();
        let is_ending = self.is_ending();
        let availability = Availability::of(&self.consensus, &self.state, is_ending);

        // These requests skip the general check below: they need none, or have their own.
        match request.op {
            RequestOp::Nodes => {
                return reply(requester, Outcome::Done(Served::Nodes(self.node_list(now))), &agreement, directives);
            }
            RequestOp::ReplyPart { offset } => {
                return reply(requester, self.clients.reply_part(now, requester, offset), &agreement, directives);
            }
            RequestOp::Watch { .. } | RequestOp::Unwatch { .. } => {
                let is_gapless = self.settings.rules.watch_without_gaps;
                return requests::on_watch(
                    now,
                    requester,
                    request,
                    is_gapless,
                    &availability,
                    &mut self.watches,
                    directives,
                );
            }
            RequestOp::Init(_) => {
                let Machine { init, state, consensus, .. } = self;
                if let Some(outcome) = init.on_request(now, requester, request, is_ending, state, consensus) {
                    reply(requester, outcome, &consensus.agreement(), directives);
                }
                return;
            }
            _ => {}
        }

        if let Err(refusal) = self.prepare_request(&mut request, &availability) {
            return reply(requester, refusal, &agreement, directives);
        }

        match &request.op {
            RequestOp::FinishUpgrade if agreement.role.keeps_clients() => {
                self.finish_upgrade(now, requester, self.clients.deadline_of(now, &request), directives);
            }
            RequestOp::Members(asked) if members::is_answered_here(asked, &agreement) => {
                self.on_members(now, requester, asked, self.clients.deadline_of(now, &request), directives);
            }
            op => {
                let is_stale = op.is_stale_read();
                agreement.heartbeat = self.consensus.time.last_heartbeat();
                self.clients.on_request(now, Caller { requester, author }, request, &agreement, directives);
                if is_stale {
                    self.read_path().answer_stale(now, directives);
                }
            }
        }
    }

    /// Checks that this node serves `request`, and turns a relative time in it into a date.
    #[inline]
    fn prepare_request(&self, request: &mut Request, availability: &Availability<'_>) -> Result<(), Outcome> {
        requests::check(request, availability, self.upgrade_view())?;
        requests::resolve_date(request, &self.state, &self.consensus)
    }

    /// Handles `synod finish-upgrade`. The requester gets its reply once the version of this build is in force.
    fn finish_upgrade(&mut self, now: Time, requester: Requester, deadline: Time, directives: &mut Vec<Directive>) {
        let begun = self.upgrade_view().requested_version().and_then(|version| {
            if let Some(version) = version {
                upgrade::propose(now, version, &self.state, &mut self.consensus, &mut self.clients.writes);
            }
            self.clients.await_change(now, EntryKind::Version, requester, deadline)
        });
        if let Err(outcome) = begun {
            reply(requester, outcome, &self.consensus.agreement(), directives);
        }
    }

    /// Handles a request about the members. The requester gets its reply at once, or when its entry is applied, or when
    /// leadership is handed over.
    fn on_members(
        &mut self,
        now: Time,
        requester: Requester,
        request: &MembersRequest,
        deadline: Time,
        directives: &mut Vec<Directive>,
    ) {
        if let Err(outcome) = self.begin_members(now, requester, request, deadline) {
            reply(requester, outcome, &self.consensus.agreement(), directives);
        }

        let earlier = directives.len();
        self.after_step(now, directives);
        self.clients.split_long_replies(now, &mut directives[earlier..]);
    }

    /// Begins the transfer of leadership or the change of members. The error is the reply, if it is known at once.
    fn begin_members(
        &mut self,
        now: Time,
        requester: Requester,
        request: &MembersRequest,
        deadline: Time,
    ) -> Result<(), Outcome> {
        let planner = self.member_planner(now);
        if let MembersOp::Leader(to) = request.op {
            let cause = Cause::Request(requester, planner.outcome());
            planner.check_transfer(to)?;
            self.leadership.hand_over_to(now, to, cause);
            return Ok(());
        }

        let entry = planner.decide_change(request)?;
        members::propose(now, entry, &mut self.consensus, &mut self.clients.writes);
        self.clients.await_change(now, EntryKind::Config, requester, deadline)
    }

    /// Handles a Paxos message. Messages about read indexes and pauses go to `Clients` or the read path first.
    fn on_message(
        &mut self,
        now: Time,
        from: NodeId,
        dialled: bool,
        message: Message,
        directives: &mut Vec<Directive>,
    ) {
        let Machine { consensus, state, clients, .. } = self;
        consensus.on_frame(from, dialled, state, directives);
        let Some(is_of_configuration) = consensus.screen(now, from, &message) else { return };

        match message {
            Message::ReadPosition { ask, confirmation } => {
                return self.read_path().on_index_request(from, ask, confirmation);
            }
            Message::ReadPositionAnswer { ask, chosen_upto, log_time, .. } => {
                clients.reads.on_read_index(ask, chosen_upto, log_time);
            }
            Message::Pause { ms } => {
                clients.runner.pauses.on_pause(now, from, Duration::from_millis(ms.into()), consensus);
            }
            // `waiting-entries-are-bounded`: the message counts as lost.
            Message::Accept { .. } | Message::Chosen { .. }
                if is_backed_up(state, &consensus.replica, self.settings.backlog_bytes) =>
            {
                return;
            }
            _ => {}
        }

        consensus.on_message(now, from, message, is_of_configuration, state, directives);
    }

    fn on_memory(&mut self, memory: Memory, directives: &mut Vec<Directive>) {
        directives.extend(self.capacity.measure(memory, &self.state).map(Directive::Note));
        self.reports.note_free_memory(self.settings.node, memory.free_bytes(), self.state.usage());
        self.consensus.replica.set_cache_bytes(self.capacity.log_cache_bytes(self.settings.cache_bytes, &self.state));
        self.fit_memory();
        self.limit_units();
    }

    #[inline]
    fn limit_units(&mut self) {
        self.clients.limit_units(self.limits().unit_memories());
    }

    /// Gives each component its share of the memory.
    pub(super) fn fit_memory(&mut self) {
        let limit = self.capacity.fit_state(&mut self.state);
        self.clients.writes.fit_memory(limit);
        self.watches.fit_memory(limit);
    }

    /// Continues from the state of a snapshot whose file is complete, durable and proven. Returns the replaced state,
    /// to be freed.
    pub fn install(&mut self, now: Time, state: State, directives: &mut Vec<Directive>) -> State {
        let old = match self.snapshot_access().replace_state(now, state, directives) {
            Ok(old) => old,
            Err(unused) => return *unused,
        };

        self.fit_memory();
        self.applier.on_replaced(&old);
        self.follow_configuration(now, directives);

        let earlier = directives.len();
        self.after_step(now, directives);
        self.clients.split_long_replies(now, &mut directives[earlier..]);
        self.apply(now, directives); // entries after the snapshot that were chosen already
        old
    }

    /// Tells the machine that no record will become durable again, and why.
    pub(crate) fn strand(&mut self, now: Time, reason: String, directives: &mut Vec<Directive>) {
        self.consensus.strand(now, reason);
        self.after_step(now, directives);
    }

    /// A sync of the log has taken this time.
    pub(crate) fn note_sync_time(&mut self, took: Duration) {
        self.batcher.sync_times.push(took);
    }

    /// The log is synced up to this position.
    pub(crate) fn note_log_synced(&mut self, position: u64) {
        self.consensus.identity.note_log_synced(position);
    }

    /// The log marks, if they have changed since the last call.
    pub(crate) fn take_new_log_marks(&mut self) -> Option<&LogMarks> {
        self.consensus.identity.take_new_log_marks()
    }

    // The turn.

    /// Begins a turn: the components get the clock readings, and drop what is outdated.
    fn on_turn(&mut self, now: Time, clock: Boottime, unix_ms: u64, directives: &mut Vec<Directive>) {
        let Machine { consensus, state, clients, reports, .. } = self;
        consensus.on_clock(now, clock, unix_ms, state);
        self.applier.on_clock();
        if clients.runner.pauses.on_turn() {
            clients.runner.pauses.announce(now, Duration::ZERO, consensus);
            consensus.drain(state, directives);
        }

        reports.forget_lowered_quotas(now);
        clients.on_turn(now, unix_ms, consensus.time.majority_date());
        state.on_turn(now);
        clients.writes.large_replies.drop_released(state);
        self.standing.on_turn(now, consensus, state);
        consensus.note_log(now, state, directives);
        self.limit_units();
    }

    /// The end of a turn's inputs: writes that arrived together are proposed together, and reads are confirmed
    /// together.
    fn on_gathered(&mut self, now: Time, directives: &mut Vec<Directive>) {
        let role = self.consensus.replica.role();
        if let Role::Leader(_) = role {
            self.serve(now, directives);
        } else if !role.keeps_clients() {
            self.read_path().request_index(now, directives);
        }

        self.clients.runner.pauses.announce_wanted(now, &mut self.consensus);
        self.consensus.replica.on_gathered(&mut self.consensus.out);
        self.applier.work.on_gathered();
    }

    /// A leader confirms waiting reads and proposes waiting writes, once it has applied what earlier leaders left.
    fn serve(&mut self, now: Time, directives: &mut Vec<Directive>) {
        // The round begins first, so that votes for the batches count as answers to it.
        self.read_path().begin_round(now);
        if let Some(version) = self.upgrade_view().automatic_version() {
            upgrade::propose(now, version, &self.state, &mut self.consensus, &mut self.clients.writes);
        }

        self.batcher.update_wait(now, &self.consensus.replica, &self.clients);

        // One batch for each slot, as long as writes wait and the window has space.
        loop {
            if self.evictor().is_on() {
                self.evict(now);
            }
            let Some(stamps) = self.batcher.next_stamps(&self.state, &self.consensus, &self.clients, &self.leadership)
            else {
                return;
            };

            let terms = self.batch_terms(stamps);
            let Machine { consensus, state, clients, batcher, .. } = self;
            let is_proposed = batcher.propose(now, terms, state, consensus, clients, directives);
            if !is_proposed && !self.evictor().holds_writes() {
                return;
            }
        }
    }

    /// Proposes the evictions that the quota or the disk calls for. They go before the writes, which could otherwise fill the window.
    #[inline(never)]
    fn evict(&mut self, now: Time) {
        let Role::Leader(ballot) = self.consensus.replica.role() else { return };
        let disk_level = self.disk.cache_level(&self.state, &self.consensus.replica);
        self.clients.writes.evictor.refresh(ballot, &self.state, disk_level);

        // A node that shuts down still serves the writes in its queue.
        let is_ending = self.is_ending() && !self.evictor().holds_writes();
        if Availability::of(&self.consensus, &self.state, is_ending).refusal().is_some() {
            return;
        }

        while self.clients.writes.has_window(&self.consensus.agreement())
            && let Some(stamps) = self.batcher.stamps(&self.state, &self.consensus, &self.clients, &self.leadership)
        {
            let terms = self.batch_terms(stamps);
            if !self.batcher.evict(now, terms, &self.state, &mut self.consensus, &mut self.clients) {
                return;
            }
        }
    }

    #[inline]
    fn batch_terms(&mut self, stamps: Stamps) -> BatchTerms {
        self.limit_units();
        let limits = self.limits();
        BatchTerms {
            stamps,
            quota: limits.quota_limit(),
            reply_room: limits.reply_room(),
            data_reserve: self.data_reserve(),
            rebuilt_bytes_max: self.applier.work.batch_bytes(),
            entry_bytes: self.capacity.entry_bytes(),
        }
    }

    fn on_deadline(&mut self, now: Time, directives: &mut Vec<Directive>) {
        if self.consensus.replica.deadline().is_some_and(|due| now >= due) {
            self.consensus.replica.on_deadline(now, &mut self.consensus.out);
            if let Some(slow) = self.replica().slow_leader(now)
                && self.hand_over(now, Cause::SlowDisk { hangs: slow.hangs }).is_some()
            {
                self.consensus.out.note(Note::DiskTrails { by: slow.lag });
            }
            // A leader that waits for its snapshot may propose nothing, so that no late vote shows its hanging disk.
            if self.state.is_snapshot_behind()
                && self.replica().leads_since().is_some()
                && self.replica().is_stalled(now)
            {
                self.hand_over(now, Cause::SlowDisk { hangs: true });
            }
        }
        self.clients.on_deadline(now, &self.consensus.agreement(), directives);

        if self.reports.deadline().is_some_and(|due| now >= due) {
            self.delays.sample(now, &self.consensus, &self.clients, &self.applier, directives);
            self.review_leadership(now);
            self.send_progress(now, directives);
        }
    }

    fn review_leadership(&mut self, now: Time) {
        if self.replica().leads_since().is_none() {
            return self.leadership.complaints.excuse();
        }

        if let Some(entry) = self.member_planner(now).pursue_targets() {
            members::propose(now, entry, &mut self.consensus, &mut self.clients.writes);
        }

        let service_now = self.clients.service_clock().read(now);
        let applied_bytes = self.applier.applied_bytes * self.applier.work.byte_scale;
        self.with_planner(now, |leadership, planner| leadership.review(planner, service_now, applied_bytes));
    }

    fn hand_over(&mut self, now: Time, cause: Cause) -> Option<NodeId> {
        self.with_planner(now, |leadership, planner| leadership.hand_over(planner, cause))
    }

    fn resign(&mut self, now: Time, directives: &mut Vec<Directive>) {
        // A transfer that is under way may be given up, and this one must not be.
        self.leadership.end(Some(not_done(Code::NotLeader)), &self.consensus, directives);
        self.resignation = Some(match self.hand_over(now, Cause::Resignation) {
            Some(_) => Resignation::begin(now, &self.consensus),
            None => Resignation::Done,
        });

        // The report keeps other leaders from handing over to this node.
        self.send_progress(now, directives);
    }

    fn send_progress(&mut self, now: Time, directives: &mut Vec<Directive>) {
        let mut progress = self.own_progress(now);
        let leader = self.consensus.agreement().leader;
        let is_late = |peer: &NodeId| self.delays.complains_about(now, *peer, leader);
        progress.late = progress.connected.iter().copied().filter(is_late).collect();
        progress.announces_trial = self.leadership.announces_trial(now);

        self.reports.send(now, &progress, &self.consensus.identity, directives);
    }

    /// Applies what is chosen, and replies to the clients that wait for it. This is not part of [`Machine::step`], so
    /// that messages to other nodes can leave first.
    pub fn apply(&mut self, now: Time, directives: &mut Vec<Directive>) {
        let earlier = directives.len();
        if self.has_to_apply() && self.apply_or_halt(now, directives) {
            self.after_step(now, directives);
        }
        self.clients.split_long_replies(now, &mut directives[earlier..]);
    }

    /// Applies chosen entries, as many as this turn allows. Returns `false` if one cannot be applied: the node stops
    /// there.
    fn apply_or_halt(&mut self, now: Time, directives: &mut Vec<Directive>) -> bool {
        if !self.settings.rules.expire_by_log_time {
            self.state.look_at_clock(now);
        }

        loop {
            let Machine { applier, state, consensus, clients, capacity, .. } = self;
            match applier.apply_next(now, capacity.entry_bytes(), state, consensus, clients, directives) {
                Step::Applied => {}
                Step::ChangedMembers(batch) => {
                    batch.answer_all(&self.member_planner(now).outcome(), &self.consensus.agreement(), directives);
                }
                Step::Done => return !applier.is_halted(),
            }
            self.follow_configuration(now, directives);
        }
    }

    fn follow_configuration(&mut self, now: Time, directives: &mut Vec<Directive>) {
        if let Some(current) = self.consensus.follow_configuration(now, &self.state, directives) {
            self.reports.keep_only(|node| current.member(node).is_some());
            self.send_progress(now, directives);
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
        let age = self.consensus.replica.age(now);
        self.watches.prepare(&mut self.state);
        self.watches.report(now, &self.state, age, has_room, directives);

        // A leader's age does not cover the chosen slots that it has yet to apply, but a follower may have shown them.
        if let Some(age) = age
            && self.state.applied() >= self.consensus.replica.learner().chosen_upto()
        {
            self.watches.end_those_ahead(now, &self.state, age, directives);
        }
    }

    /// See [`State::free_garbage`].
    pub(crate) fn free_garbage(&mut self) -> bool {
        self.state.free_garbage() | self.clients.free_garbage()
    }

    // After each step.

    /// Does the work that follows any input: sends the messages whose records are durable, replies to clients, and
    /// advances a hand-over or a shutdown.
    fn after_step(&mut self, now: Time, directives: &mut Vec<Directive>) {
        self.consensus.after_input(now, &self.state, directives);
        self.keep_time(now, directives);
        self.leadership.advance(now, self.state.applied(), &mut self.consensus, directives);
        self.standing.note_caught_up(&self.consensus, &self.state);
        self.batcher.update_wait(now, &self.consensus.replica, &self.clients);
        self.consensus.drain(&self.state, directives);

        // A leader that steps down first replies to the writes that are chosen: otherwise their outcome would be
        // unknown.
        let has_new_role = self.consensus.replica.role() != self.clients.role();
        if has_new_role && !self.apply_or_halt(now, directives) {
            return;
        }

        self.consensus.replica.check_digests(now, &mut self.consensus.out);
        requests::follow_agreement(now, &self.consensus, &mut self.clients, &mut self.watches, directives);
        self.read_path().answer(now, directives);
        self.notices.update(now, &self.consensus.replica, &self.consensus.identity, directives);
        self.notices.report_floor(now, self.upgrade_view().rollout_obstacle(), directives);

        if let Some(resignation) = &mut self.resignation {
            resignation.advance(now, &self.consensus, &self.reports);
        }
        if self.shutdown.is_some_and(|shutdown| shutdown.is_drained(now, &self.clients)) {
            // A transfer that is under way would make the stop wait.
            self.leadership.end(Some(not_done(Code::NotLeader)), &self.consensus, directives);
            self.shutdown = Some(Shutdown::leave(now, self.hand_over(now, Cause::Shutdown)));
            self.leadership.advance(now, self.state.applied(), &mut self.consensus, directives);
        }
        if let Some(shutdown) = &mut self.shutdown {
            shutdown.advance(now, &self.state, &mut self.consensus, &mut self.clients, directives);
        }

        self.consensus.drain(&self.state, directives);
        self.consensus.replica.check();
    }

    /// A leader passes its barrier, serves the requests that have waited for that, and advances log time.
    fn keep_time(&mut self, now: Time, directives: &mut Vec<Directive>) {
        let was_serving = self.consensus.time.is_serving(&self.state);
        let Consensus { time, replica, out, .. } = &mut self.consensus;
        let note = time.pass_barrier(now, replica, &self.state, out);
        directives.extend(note.map(Directive::Note));
        if !self.consensus.time.is_serving(&self.state) {
            return;
        }

        if !was_serving {
            self.serve(now, directives);
        }

        let demand = Demand { has_writes: self.clients.waiting().writes > 0, is_awaited: self.clients.await_apply() };
        let Consensus { time, replica, out, .. } = &mut self.consensus;
        time.propose_noops(now, demand, replica, &self.state, out);
    }
}
