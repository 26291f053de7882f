//! Which component gets each input, and in which order the components act after it.
//!
//! [`Machine::step`] hands each input to the components that it concerns. The order of the calls is the order of the directives.
//!
//! Not here: the start (`start`), the way of a request (`dispatch`), batches (`serving`), applying (`chosen`), and
//! the users and settings (`config`).

mod chosen;
mod config;
mod dispatch;
mod serving;
mod start;

use self::dispatch::Forwarded;
use super::admission::memory::Memory;
use super::applying::is_backed_up;
use super::clients::Requester;
use super::consensus::Consensus;
use super::identity::Weakness;
use super::io::{Directive, Input};
use super::leadership::Cause;
use super::log_time::Demand;
use super::machine::Machine;
use super::refusals::not_done;
use super::resignation::Resignation;
use super::shutdown::Shutdown;
use super::{members, requests};
use crate::log_marks::LogMarks;
use std::time::Duration;
use synod_paxos::time::{Boottime, Time};
use synod_paxos::{Message, NodeId, Note};
use synod_proto::kv::Author;
use synod_proto::wire::{Code, Outcome, version_8};

impl Machine {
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
                let users_slot = self.config.gateway_users_slot();
                return self.on_request(now, Requester::Client(id), request, author, users_slot, directives);
            }
            Input::Forward { from, relay, request, heartbeat, author, users_slot } => {
                self.on_forward(now, Forwarded { from, relay, request, heartbeat, users_slot }, author, directives);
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
                    consensus.founding_values.on_report(from, None);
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
                consensus.founding_values.on_report(from, progress.founding);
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
            Input::WritableKeys(keys) => return clients.writes.set_writable_keys(keys),
            Input::UsersInForce { users_slot } => return self.config.on_gateway_users(users_slot),
            Input::FoundingUsers(users) => return consensus.founding_values.set_users(*users),
            Input::Resign => self.resign(now, directives),
            Input::Shutdown => {
                self.shutdown.get_or_insert(Shutdown::begin(now));
                watches.shut_down(directives);
            }
        }

        self.after_step(now, directives);
        self.clients.split_long_replies(now, &mut directives[earlier..]);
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
        if self.state.cluster_config().is_none() {
            progress.founding = self.consensus.founding_values.hashes();
        }
        progress.announces_trial = self.leadership.announces_trial(now);

        self.reports.send(now, &progress, &self.consensus.identity, directives);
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
