//! The machine of one node: a router over its parts.
//!
//! [`Machine::step`] hands each input to the part that it concerns: the replica agrees on entries, the state gives them
//! meaning, the identity knows this node and its peers, the clients wait for replies. [`Machine::apply`] applies what
//! is chosen; the loop calls it before the turn ends. Invariants:
//! * `sync-before-promise`: Every record has a number in the one log, and nothing that claims a record leaves before
//!   the record is synced.
//!
//! Not here: the path of a client's request (`requests`), and applying entries (`applying`).

use super::admission::memory::RealMemory;
use super::agreement::Agreement;
use super::batch_wait::BatchWait;
use super::clients::{Clients, Requester};
use super::identity::{Identity, Origin, Records, Weakness};
use super::io::{Directive, Input, Note, Settings};
use super::lag::Lag;
use super::leadership::Leadership;
use super::log_time::{Demand, Timekeeper};
use super::notices::Notices;
use super::pauses::ServiceClock;
use super::refusals::{not_done, not_member};
use super::reports::Reports;
use super::shutdown::Shutdown;
use super::sync_times::SyncTimes;
use super::translate;
use super::watches::Watches;
use super::work::WorkMeter;
use crate::kv::{HISTORY_BYTES, State};
use crate::program::Executor;
use std::time::Duration;
use synod_paxos::rules::Basics;
use synod_paxos::time::{Boottime, Time, earliest};
use synod_paxos::{Health, Membership, Message, NodeId, Outbox, Output, Replica, Role, Slot};
use synod_proto::kv::Author;
use synod_proto::wire::body::BODY_BYTES_MAX;
use synod_proto::wire::hello::{FEATURE_PAUSE, HelloKind};
use synod_proto::wire::message::ErrorCode;
use synod_proto::wire::{Code, Hello, InitRequest, Record};

/// One node without its sockets, files and clock.
#[derive(Debug)]
pub struct Machine {
    pub(super) settings: Settings,
    pub(super) replica: Replica,
    pub(super) state: State,
    pub(super) identity: Identity,
    pub(super) clients: Clients,
    pub(super) time: Timekeeper,
    pub(super) reports: Reports,
    pub(super) memory: RealMemory,
    /// The room for kept replies, with the bytes carried over from a larger one, when a quota was last reported or measured.
    pub(super) reply_bytes_max: u64,
    /// See [`Machine::limit_reply_room`].
    pub(super) reply_room_limit: u64,
    pub(super) leadership: Leadership,
    pub(super) batch_wait: BatchWait,
    /// A longer batch is cut into a chain.
    pub(super) entry_bytes: usize,
    pub(super) sync_times: SyncTimes,
    pub(super) watches: Watches,
    /// `--history-bytes`.
    pub(super) history_limit: usize,
    pub(super) shutdown: Option<Shutdown>,
    /// The request to found a cluster that waits for a survey.
    pub(super) waiting_init: Option<(Requester, Box<InitRequest>)>,
    notices: Notices,
    pub(super) out: Outbox,
    pub(super) started: Time,
    /// When this process took its present configuration.
    pub(super) switched_at: Time,
    /// It has applied all that a leader reported as chosen, at some time since it started.
    pub(super) has_caught_up: bool,
    pub(super) lag: Lag,
    /// An entry could not be applied: nothing is done any more.
    pub(super) is_halted: bool,
    /// Why this node can store nothing any more.
    pub(super) stranded: Option<String>,
    /// Chosen entries are left to the next turn.
    pub(super) is_pausing: bool,
    pub(super) work: WorkMeter,
    /// Keys that had expired since the start when a snapshot replaced the state.
    pub(super) expired_before: u64,
    /// The slot of the snapshot that this process started from; 0: none.
    pub(super) restored: Slot,
    /// Up to this slot, the recovered log proves that each entry is either in it or no longer needed.
    pub(super) log_proves: Slot,
}

impl Machine {
    /// A machine with an empty log. Hand it the records of its disk, then start it.
    pub fn new(settings: Settings) -> Machine {
        // With `--join`, the node knows only itself until it has a roster.
        let alone = settings.nodes.is_empty().then_some(settings.node);
        let membership = Membership::founding(settings.nodes.iter().copied().chain(alone)).under(settings.rules);
        assert!(membership.contains(settings.node), "{} is not among its own cluster's nodes", settings.node);
        let mut state = State::under(settings.rules, settings.seed);
        state.set_history_budget(HISTORY_BYTES);
        Machine {
            identity: Identity::new(&settings),
            clients: Clients::new(&settings),
            time: Timekeeper::new(&settings),
            reports: Reports::default(),
            memory: RealMemory::default(),
            reply_bytes_max: 0,
            reply_room_limit: u64::MAX,
            leadership: Leadership::new(settings.prefer_after),
            batch_wait: BatchWait::default(),
            entry_bytes: BODY_BYTES_MAX,
            sync_times: SyncTimes::default(),
            lag: Lag::new(settings.election_timeout),
            watches: Watches::new(settings.page_bytes, settings.election_timeout),
            state,
            history_limit: HISTORY_BYTES,
            replica: Replica::new(settings.replica_config(membership)),
            settings,
            shutdown: None,
            waiting_init: None,
            notices: Notices::default(),
            out: Outbox::default(),
            started: Time::ZERO,
            switched_at: Time::ZERO,
            has_caught_up: false,
            is_halted: false,
            stranded: None,
            is_pausing: false,
            work: WorkMeter::new(),
            expired_before: 0,
            restored: Slot::ZERO,
            log_proves: Slot::ZERO,
        }
    }

    /// Sets what runs programs. Without it, this node refuses them, but still applies their effects.
    pub fn set_executor(&mut self, executor: Box<dyn Executor>) {
        self.clients.runner.set_executor(executor);
    }

    /// Sets the size limit of a unit, `--redis-bytes`.
    pub fn set_unit_bytes(&mut self, bytes: usize) {
        self.clients.runner.limits.bytes = bytes;
    }

    /// The size limit of a unit.
    pub fn unit_bytes(&self) -> usize {
        self.clients.runner.limits.bytes
    }

    /// Makes this node cut every batch above `bytes` into a chain, once the version in force allows that. For tests.
    pub fn set_entry_bytes(&mut self, bytes: usize) {
        self.entry_bytes = bytes.min(BODY_BYTES_MAX);
        self.clients.chain_bytes = self.entry_bytes.max(self.settings.batch_bytes);
    }

    /// Makes copying one byte count as much work as copying `scale` bytes. For tests.
    pub(crate) fn set_byte_scale(&mut self, scale: u64) {
        self.work.byte_scale = scale.max(1);
    }

    /// Leaves the log to the clients: the version in the settings is in force without an entry, and a new leader proposes
    /// no barrier. Agreement does not depend on either, but the guarantees of log time do. For the playground.
    pub fn omit_housekeeping(&mut self) {
        self.state.raise_version(self.settings.version);
        self.time.has_barriers = false;
    }

    /// See [`Replica::set_basics`].
    pub fn set_basics(&mut self, basics: Basics) {
        self.replica.set_basics(basics);
    }

    /// Recovers one record from the disk. Call it for all of them, in log order, before [`Machine::start`].
    ///
    /// # Errors
    /// An entry that is chosen and cannot be applied: which, and why. The node must not start.
    pub fn recover(&mut self, record: Record) -> Result<(), String> {
        self.note_marks(&record);
        for part in translate::parts(record) {
            if let Record::Life(incarnation) = &part {
                self.replica.begin_incarnation(*incarnation);
            }
            match translate::write(part) {
                Ok(write) => self.replica.recover(write),
                Err(record) => self.identity.recover(record),
            }
        }
        while let Some((slot, entry)) = self.replica.next_to_apply() {
            let batch = translate::completed_batch(slot, &entry, &mut self.state)?;
            let whole = batch.as_ref().unwrap_or(&entry);
            let (stamp, content) = translate::content(slot, whole, self.settings.version)?;
            self.apply_entry(slot, whole, stamp, &content)?;
        }
        Ok(())
    }

    /// Sets the origin of the snapshot that the log continues. Called once, after the log is recovered.
    ///
    /// # Errors
    /// The state is no part of the cluster whose roster is in the log. The node must not start.
    pub fn begin_from(&mut self, origin: Origin) -> Result<(), String> {
        let is_checked = self.settings.rules.match_data_to_cluster;
        self.identity.begin_from(origin, is_checked)
    }

    /// `one-id-one-store`: gives a directory without a roster another incarnation, before [`Machine::start`].
    pub(crate) fn renew_incarnation(&mut self, incarnation: synod_paxos::Incarnation) {
        self.identity.renew_incarnation(incarnation);
        self.replica.replace_first_incarnation(incarnation);
    }

    /// Begins to take part; call once, after the last record.
    pub fn start(&mut self, now: Time, directives: &mut Vec<Directive>) {
        self.started = now;
        // Clients that have waited for the start get their HELLO before the first turn reads the clock.
        self.identity.note_log(self.state.version(), self.state.log_time());
        self.identity.synced(0);
        for (node, peer) in self.identity.peers.known_peers() {
            self.replica.know(node, peer.incarnation);
        }
        self.update_peers(now, directives);
        self.follow_configuration(now, directives);
        self.replica.start(now);
        self.replica.note_digest(self.state.applied(), self.state.digest());
        self.recover_if_needed(now);
        let records = self.identity.start(self.out.written());
        self.append(records, directives);
        self.note_start(directives);
        self.after_step(now, directives);
    }

    /// Applies one input and adds what must follow. Never blocks, never fails; same seed and inputs, same directives.
    pub fn step(&mut self, now: Time, input: Input, directives: &mut Vec<Directive>) {
        if self.is_halted {
            return;
        }
        let earlier = directives.len();
        match input {
            // The request is only queued, so `after_step` can wait for the turn's `Gathered`.
            Input::Client { id, request } => {
                let author = self.clients.take_author(id);
                return self.on_request(now, Requester::Client(id), request, author, directives);
            }
            Input::AuthorOfWrite { id, author } => {
                return self.clients.expect_author(id, self.state.users().shortened(&author));
            }
            Input::UserOfWrite { id, user } => {
                return self.clients.expect_author(id, self.state.author(&format!("{user:x}")));
            }
            Input::Forward { from, relay, request, heartbeat } => {
                self.on_frame(from, true, directives);
                self.on_forward(now, (from, relay), (request, Author::NOBODY), heartbeat, directives);
            }
            Input::AuthoredForward { from, relay, request, heartbeat, author } => {
                self.on_frame(from, true, directives);
                self.on_forward(now, (from, relay), (*request, author), heartbeat, directives);
            }
            Input::ForwardReply { from, relay, reply } => {
                self.on_frame(from, true, directives);
                self.clients.on_forward_reply((now, self.time.last_heartbeat()), (from, relay), reply, directives);
            }
            Input::Paxos { from, message } => self.on_message(now, from, true, message, directives),
            Input::Answer { from, message } => self.on_message(now, from, false, message, directives),
            Input::Hello { from, hello, dialled } => self.on_hello(from, &hello, dialled, directives),
            Input::Excluded { hello } => self.on_excluded(now, &hello),
            Input::NoTls { peer } => self.note_weakness(now, peer, Weakness::NoTls),
            Input::Survey(survey) => self.on_survey(now, &survey, directives),
            Input::Roster { from, founded, roster } => {
                self.on_frame(from, true, directives);
                let records = self.identity.on_roster(from, founded, &roster, self.out.written());
                self.append(records, directives);
            }
            Input::Progress { from, progress } => {
                self.on_frame(from, true, directives);
                self.on_progress(now, from, progress);
            }
            Input::Reached { peer, address } => self.identity.members.on_reached(peer, &address),
            Input::LinkUp { peer } => self.on_link_up(now, peer, directives),
            Input::LinkDown { peer } => {
                self.identity.links.on_link_down(peer);
                self.reports.on_link_down(peer);
                self.on_pause(now, peer, Duration::ZERO);
                let agreement = Agreement::of(&self.replica, &self.identity);
                self.clients.on_link_down(peer, &agreement, directives);
            }
            Input::Died { peer } => {
                self.replica.on_died(now, peer, &mut self.out);
                self.on_pause(now, peer, Duration::ZERO);
            }
            Input::Gathered => self.on_gathered(now, directives),
            Input::Synced { up_to } => self.on_synced(now, up_to, directives),
            Input::Deadline => self.on_deadline(now, directives),
            // Here too, `after_step` can wait for the turn's `Gathered`.
            Input::Clock { clock, unix_ms } => return self.on_turn(now, clock, unix_ms, directives),
            Input::FreeSpace { bytes } => self.on_free_space(now, bytes),
            Input::FreeMemory { from, bytes, usage } => return self.on_free_memory(from, bytes, usage),
            Input::Memory(memory) => return self.on_memory(memory, directives),
            Input::ChosenRead { to, first, entries } => self.replica.send_chosen(to, first, entries, &mut self.out),
            Input::Reread { records, more } => {
                let parts = records.into_iter().flat_map(translate::parts);
                let writes = parts.filter_map(|record| translate::write(record).ok());
                self.replica.on_reread(writes, more, &mut self.out);
            }
            Input::AcceptorDown => self.replica.fail_acceptor(&mut self.out),
            Input::AcceptorUp => self.replica.restart_acceptor(&mut self.out),
            Input::Duel { is_on } => self.replica.set_duel(now, is_on, &mut self.out),
            Input::Corrupt => self.state.corrupt(),
            Input::ClientGone { connection } => return self.watches.end_connection(connection),
            Input::PinWatch { id } => return self.watches.pin(id),
            Input::ForbidWatches { watches } if self.settings.rules.permit_by_present_file => {
                return self.watches.refuse(watches, &not_done(Code::Forbidden), directives);
            }
            Input::ForbidWatches { .. } => return,
            Input::Shutdown => {
                self.shutdown.get_or_insert_with(|| Shutdown::begin(now));
                self.watches.shut_down(directives);
            }
        }
        self.after_step(now, directives);
        self.clients.split_long_replies(now, &mut directives[earlier..]);
    }

    /// When [`Input::Deadline`] is due, if nothing comes before.
    pub fn deadline(&self) -> Option<Time> {
        earliest([
            self.replica.deadline(),
            self.clients.deadline(),
            self.next_batch_at(),
            self.watches.deadline(),
            self.reports.deadline(),
            self.identity.members.deadline(),
            self.leadership.deadline(),
            self.shutdown.as_ref().and_then(Shutdown::deadline),
        ])
    }

    // Peers.

    /// A frame of a peer, on the connection that the peer dialled or on the other one (`dialled`). With the first frame
    /// after a HELLO there, the identity in that HELLO is remembered.
    fn on_frame(&mut self, from: NodeId, dialled: bool, directives: &mut Vec<Directive>) {
        if let Some((record, peer)) = self.identity.peers.hear(from, dialled, self.out.written()) {
            self.replica.expect(from, peer.incarnation.generation);
            self.append(vec![record], directives);
        }
    }

    /// A Paxos message. Some concern clients, or the identity of a node, before or instead of the replica.
    fn on_message(
        &mut self,
        now: Time,
        from: NodeId,
        dialled: bool,
        message: Message,
        directives: &mut Vec<Directive>,
    ) {
        self.on_frame(from, dialled, directives);
        if self.replica.drops_for_backlog(&message) {
            return;
        }
        let is_of_configuration = self.replica.accepts_message(from, &message);
        if is_of_configuration {
            self.time.on_message(now, from, &message);
        }
        if let Message::Pause { ms } = message {
            self.on_pause(now, from, Duration::from_millis(ms.into()));
        }
        match message {
            Message::ReadPosition { ask, confirmation } => self.on_read_index_request(from, ask, confirmation),
            Message::Recover { incarnation, nonce, attempt, from_slot, .. } => {
                // Another incarnation than that of the last HELLO: the message is from an earlier connection.
                if is_of_configuration && self.identity.peers.goes_by(from, incarnation) {
                    let peers = self.identity.known_members();
                    self.replica.on_recover(from, (nonce, attempt), from_slot, &peers, &mut self.out);
                }
            }
            Message::Forgotten { incarnation, ballot, slot } => {
                let written = self.out.written();
                let records = self.identity.on_forgotten(from, incarnation, (ballot, slot), written);
                self.append(records, directives);
            }
            message => {
                if let Message::ReadPositionAnswer { ask, chosen_upto, log_time, .. } = &message {
                    self.clients.reads.on_read_index(*ask, *chosen_upto, *log_time);
                }
                if let Message::RecoverAnswer(answer) = &message
                    && is_of_configuration
                    && self.replica.recovery().is_some()
                {
                    // Recorded first: the identities in the answer are true, whether or not its votes count in the end.
                    let (own, written) = (self.settings.node, self.out.written());
                    for (record, peer, node) in self.identity.peers.learn_identities(own, &answer.lives, written) {
                        self.replica.expect(node, peer.incarnation.generation);
                        self.append(vec![record], directives);
                    }
                }
                self.replica.on_message(now, from, message, &mut self.out);
            }
        }
    }

    /// `pause-is-no-overload`: the service clock stops for as long as this node's clients must wait.
    fn on_pause(&mut self, now: Time, node: NodeId, length: Duration) {
        let (agreement, pauses) = (Agreement::of(&self.replica, &self.identity), &mut self.clients.runner.pauses);
        pauses.note(now, node, length);
        let needed = agreement.reachable_leader().into_iter().chain([self.settings.node]);
        pauses.stop_clock(now, needed, self.identity.reachable_voters(), agreement.quorum);
    }

    fn on_hello(&mut self, from: NodeId, hello: &Hello, dialled: bool, directives: &mut Vec<Directive>) {
        if let HelloKind::Node(_) = &hello.kind {
            let records = self.identity.on_hello(from, hello, dialled, self.out.written());
            self.append(records, directives);
            self.refuse_older_builds(directives);
        }
    }

    fn on_link_up(&mut self, now: Time, peer: NodeId, directives: &mut Vec<Directive>) {
        self.identity.links.on_link_up(peer);
        // The roster in the HELLO may be older than the one on disk by now.
        if !self.identity.is_silent() {
            self.send_roster([peer], directives);
        }
        self.send_progress(now, directives);
        self.replica.on_link_up(now, peer, &mut self.out);
        self.fetch_from(now, peer, false);
        let agreement = Agreement::of(&self.replica, &self.identity);
        self.clients.on_link_up(now, peer, &agreement);
    }

    fn send_roster(&self, peers: impl IntoIterator<Item = NodeId>, directives: &mut Vec<Directive>) {
        if let Some((founded, roster)) = self.identity.durable_roster() {
            directives.extend(peers.into_iter().map(|to| Directive::SendRoster {
                to,
                founded,
                roster: roster.clone(),
            }));
        }
    }

    /// A turn begins.
    fn on_turn(&mut self, now: Time, clock: Boottime, unix_ms: u64, directives: &mut Vec<Directive>) {
        self.time.on_turn(now, clock, unix_ms, &self.state);
        if self.replica.tick_clock(now, clock) {
            self.time.on_suspend();
        }
        self.is_pausing = false;
        self.work.on_clock();
        if self.clients.runner.pauses.on_turn() {
            self.announce_pause(now, Duration::ZERO);
            self.drain(directives);
        }
        self.reports.forget_lowered_quotas(now);
        self.clients.on_turn(now, unix_ms);
        self.state.on_turn(now);
        self.clients.writes.large_replies.drop_released(&self.state);
        self.update_unit_limits();
        let chosen = self.replica.learner().observed_upto();
        self.lag.on_turn(now, self.state.applied(), chosen, self.has_quorum(now));
        if self.identity.note_log(self.state.version(), self.log_time(now)) {
            self.refuse_older_builds(directives);
        }
    }

    // The turn.

    /// The end of a turn's inputs: writes that arrived together are proposed together, and reads are confirmed
    /// together.
    fn on_gathered(&mut self, now: Time, directives: &mut Vec<Directive>) {
        let role = self.replica.role();
        if let Role::Leader(_) = role {
            self.serve(now, directives);
        } else if !role.keeps_clients() {
            let agreement = Agreement::of(&self.replica, &self.identity);
            let confirmation = || self.replica.confirmation();
            self.clients.request_read_index(now, &agreement, confirmation, &mut self.out, directives);
        }
        let (identity, members) = (&self.identity, self.replica.membership());
        let understands = |peer: &NodeId| !members.contains(*peer) || identity.both_know(*peer, FEATURE_PAUSE);
        let is_understood = || identity.links.connected().iter().all(understands);
        if let Some(length) = self.clients.runner.pauses.on_gathered(is_understood) {
            // For an older build, the heartbeat at least begins a whole election timeout.
            self.replica.begin_round(now, &mut self.out);
            self.announce_pause(now, length);
        }
        self.replica.on_gathered(&mut self.out);
        self.work.on_gathered();
    }

    fn announce_pause(&mut self, now: Time, length: Duration) {
        self.replica.announce_pause(now, length, &mut self.out);
        self.on_pause(now, self.settings.node, length);
    }

    /// The clock by which requests time out.
    pub fn service_clock(&self) -> ServiceClock {
        self.clients.runner.pauses.clock()
    }

    fn on_synced(&mut self, now: Time, up_to: u64, directives: &mut Vec<Directive>) {
        self.out.note_synced(up_to);
        let has_news = self.identity.synced(up_to);
        self.begin_incarnation(now, directives);
        for (node, incarnation) in self.identity.peers.newly_durable(up_to) {
            self.replica.know(node, incarnation);
        }
        if has_news {
            self.send_roster(self.identity.links.connected().iter().copied(), directives);
        }
    }

    fn on_deadline(&mut self, now: Time, directives: &mut Vec<Directive>) {
        if self.replica.deadline().is_some_and(|due| now >= due) {
            self.replica.on_deadline(now, &mut self.out);
            self.hand_over_if_slow(now);
        }
        let agreement = Agreement::of(&self.replica, &self.identity);
        self.clients.on_deadline(now, &agreement, directives);
        if self.reports.deadline().is_some_and(|due| now >= due) {
            self.send_progress(now, directives);
            self.pursue_targets(now);
        }
    }

    /// A leader that is short of disk space hands over to a node that is not.
    fn on_free_space(&mut self, now: Time, bytes: u64) {
        self.replica.set_free_bytes(bytes);
        if bytes < self.settings.disk_reserve {
            self.replica.hand_over_for_space(now, self.settings.disk_reserve, &mut self.out);
        }
    }

    /// Whether work is left to the next turn, which should follow at once: entries to apply, pages to answer, programs to
    /// run, or changes to report.
    pub(crate) fn is_pausing(&self) -> bool {
        self.is_pausing || self.clients.is_pausing() || self.watches.has_more()
    }

    /// See [`State::free_garbage`].
    pub(crate) fn free_garbage(&mut self) -> bool {
        self.state.free_garbage() | self.clients.free_garbage()
    }

    // After each step.

    /// What follows from any step: messages whose records are durable leave, clients get their replies.
    pub(super) fn after_step(&mut self, now: Time, directives: &mut Vec<Directive>) {
        self.update_peers(now, directives);
        self.check_own_state(now, directives);
        self.replica.release(now, &mut self.out);
        self.keep_time(now, directives);
        self.continue_transfer(now, directives);
        self.note_caught_up();
        self.update_batch_wait(now);
        self.drain(directives);
        // A leader that steps down first replies to the writes that are chosen: otherwise their outcome would be
        // unknown.
        if self.replica.role() != self.clients.role() && !self.apply_or_halt(now, directives) {
            return;
        }
        self.replica.check_digests(now, &mut self.out);
        self.update_clients(now, directives);
        self.answer_reads(now, directives);
        self.notices.update(now, &self.replica, &self.identity, directives);
        self.continue_shutdown(now, directives);
        self.drain(directives);
        self.replica.check();
    }

    /// A leader passes its barrier, serves the requests that have waited for that, and advances log time.
    fn keep_time(&mut self, now: Time, directives: &mut Vec<Directive>) {
        let was_serving = self.time.is_serving(&self.state);
        let note = self.time.pass_barrier(now, &mut self.replica, &self.state, &mut self.out);
        directives.extend(note.map(Directive::Note));
        if !self.time.is_serving(&self.state) {
            return;
        }
        if !was_serving {
            self.serve(now, directives);
        }
        let demand = Demand { has_writes: self.clients.waiting().writes > 0, is_awaited: self.clients.await_apply() };
        self.time.propose_noops(now, demand, &mut self.replica, &self.state, &mut self.out);
    }

    /// Clients learn of a change of leader, and of a state that differs from a quorum's.
    fn update_clients(&mut self, now: Time, directives: &mut Vec<Directive>) {
        let (agreement, replica) = (Agreement::of(&self.replica, &self.identity), &self.replica);
        let is_kept = |slot, entry: &_| replica.open_entry(slot) == Some(entry) || replica.learner().knows(slot);
        self.clients.on_agreement(now, &agreement, is_kept, directives);
        if replica.digests().health() != Health::Sound {
            self.clients.refuse_all(Code::Diverged, &agreement, directives);
            self.watches.refuse_all(&not_done(Code::Diverged), directives);
        } else if !self.identity.is_member() {
            self.watches.refuse_all(&not_member(), directives);
        }
    }

    fn continue_shutdown(&mut self, now: Time, directives: &mut Vec<Directive>) {
        let Some(shutdown) = &mut self.shutdown else { return };
        shutdown.go_on(now, self.clients.is_idle(), &mut self.replica, &mut self.out);
        if shutdown.ends_now(now, &self.replica) {
            let agreement = Agreement::of(&self.replica, &self.identity);
            self.clients.shut_down(&agreement, directives);
            self.replica.record_chosen_upto(&mut self.out);
            self.drain(directives);
            directives.push(Directive::Finished);
        }
    }

    // Lost durable state.

    /// A node whose data directory is not the one that voted before does not vote, from the step on that shows it.
    fn check_own_state(&mut self, now: Time, directives: &mut Vec<Directive>) {
        let generation = self.replica.own_generation_seen();
        let records = self.identity.on_own_generation(generation, self.out.written());
        self.append(records, directives);
        if self.replica.recovery().is_some() {
            self.identity.state_loss.confirm(); // it votes only once peers have answered this incarnation
        }
        if let Some(reason) = self.identity.state_loss.take_new_loss() {
            self.drain(directives);
            directives.push(Directive::Note(Note::LostMemory { reason }));
            self.replica.on_state_lost(now, &mut self.out);
        }
        let may_vote = self.identity.is_founded() && self.identity.lost_state().is_none() && self.stranded.is_none();
        self.replica.set_may_vote(may_vote);
    }

    /// A new incarnation is durable: this node goes by it from now on, on new connections, and recovers what it may
    /// have promised before.
    fn begin_incarnation(&mut self, now: Time, directives: &mut Vec<Directive>) {
        let Some(incarnation) = self.identity.begin_incarnation() else {
            return;
        };
        self.replica.begin_incarnation(incarnation);
        self.identity.state_loss.confirm();
        self.recover_if_needed(now);
        directives.extend(self.identity.dial_list().keys().map(|peer| Directive::Refuse {
            peer: *peer,
            code: ErrorCode::Replaced,
            detail: format!("this node begins a new life, incarnation {incarnation}"),
        }));
    }

    // Records and messages.

    /// `sync-before-promise`: records that are not the replica's take their numbers in the same log.
    pub(super) fn append(&mut self, records: Records, directives: &mut Vec<Directive>) {
        if records.is_empty() {
            return;
        }
        self.drain(directives);
        for record in records {
            self.out.count_record(record.body().map_or(0, |body| body.len()));
            directives.push(Directive::Append(record));
        }
    }

    /// Moves what the replica wants done to the directives.
    #[inline]
    pub(super) fn drain(&mut self, directives: &mut Vec<Directive>) {
        if !self.out.is_empty() {
            let (identity, bytes_max) = (&self.identity, self.settings.part_bytes);
            for mut output in self.out.drain() {
                if let Output::Send { message, .. } = &mut output {
                    self.time.on_send(message, &self.state);
                }
                directives.extend(translate::directive(output, identity, bytes_max));
            }
        }
    }
}
