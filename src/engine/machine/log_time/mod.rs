//! Log time: the clock that stamps entries, a new leader's barrier, and the no-ops that advance time in an idle cluster.
//!
//! Keys, sessions and client records expire by the stamps of entries, so that all nodes agree on when they do. This module
//! decides what a leader may stamp, and when. Invariants:
//! * `barrier-before-service`: A new leader proposes a no-op without a stamp after the slots that it has recovered. Until
//!   it has applied this barrier it serves no read and stamps no entry, because an older entry could still take that slot.
//! * `count-downtime`: After its barrier, a leader adds to its clock the time that has certainly passed since the last
//!   stamped entry.
//! * `expire-without-writes`: While keys are due, the leader keeps some entries open to remove them (`expiry_window`). If
//!   writers outrun that, it opens more, and these take the writers' slots. The same holds for leases and client records.
//!   Flushed keys count as due.
//! * `forward-is-recent`: A leader takes a forwarded write only if the forwarder had a recent heartbeat of this ballot.
//! * `reads-wait-for-old-writes`: A read waits for the writes that have been open for an election timeout.
//! * `unit-times-increase`: Each unit that may write sees a later Unix time than those before it. None is beyond the latest
//!   date of its entry or of a later one, and a new leader begins after that date.
//!
//! Together with `void-older-ballots` and `log-time-never-gains`, these give the two promises to users, `no-early-expiry` and
//! `uncertain-write-is-decided`. The argument is in `docs/internals/safety.md`.
//!
//! The branches for a state without a timeline serve stored data: a leader of a log from before version 3 passes its barrier in
//! that log's format, and only then raises the version. The playground also runs version 2.
//!
//! Not here: what stamps and ballots do to the state (`kv::data::timeline`), reads that wait for an expiry
//! (`clients::reads`), and what counts as an outage (`outage`).

mod clock;
mod expiry_window;
mod outage;
mod rounds;
mod wall_clocks;

use super::io::{Note, RESERVE_FOR_VOTES, Settings};
use crate::backlog::BacklogGrowth;
use crate::kv::state::EXPIRED_KEYS_MAX;
use crate::kv::{Stamp, State, UnitTimes};
use clock::LogClock;
use expiry_window::ExpiryWindow;
use outage::Outage;
use rounds::RecentRounds;
use std::collections::VecDeque;
use std::time::Duration;
use synod_paxos::configuration::ALPHA;
use synod_paxos::message::HeartbeatId;
use synod_paxos::time::{Boottime, SUSPEND_ERROR, Time};
use synod_paxos::{Ballot, LogTime, Message, NodeId, Outbox, Replica, Role, Slot};
use synod_proto::kv::Grace;
use synod_proto::versions::Capability;
use synod_proto::wire::body;
use synod_proto::wire::bytes::COUNT_MAX;
use wall_clocks::{Dates, Reading, WallClocks};

/// While anything can expire, an idle leader stamps a no-op at this interval.
const IDLE_ENTRY_EVERY: Duration = Duration::from_secs(10);
/// Limit for the due keys for which entries are open, unless their backlog grows.
const DUE_KEYS_MAX: usize = expiry_window::ENTRIES_MAX * EXPIRED_KEYS_MAX as usize;
/// If no entry has been stamped for this long, a due field gets a no-op.
const SWEEP_WAIT: Duration = Duration::from_millis(20);
/// Free disk space that a no-op needs if requests wait for it, bytes. Other no-ops leave the reserve for votes alone.
const AWAITED_NOOP_BYTES: u64 = 1024;

/// The stamp of a new entry, and the Unix time that its commands see.
pub(super) type Stamps = (Stamp, Option<u64>);

/// A node's view of log time.
#[derive(Debug)]
pub(super) struct Timekeeper {
    clock: LogClock,
    /// The machine's clocks when the inputs of this turn had arrived; `None` before the first turn.
    turn: Option<TurnClocks>,
    /// The newest heartbeat that this node has received.
    heartbeat: HeartbeatId,
    /// The leader's clock in that heartbeat, and when it arrived.
    leader_clock: Option<(LogTime, Time)>,
    /// `Some` while this node leads.
    term: Option<Term>,
    outage: Outage,
    slack: Duration,
    election_timeout: Duration,
    counts_downtime: bool,
    reserve_for_votes: u64,
    /// False only in the playground. The last recovered slot then takes the place of the barrier.
    has_barriers: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct TurnClocks {
    now: Time,
    boottime: Boottime,
    unix_ms: u64,
}

/// The state of one ballot that this node leads.
#[derive(Debug)]
struct Term {
    ballot: Ballot,
    quorum: usize,
    /// The slot of the first barrier. All later entries are this leader's own.
    first: Slot,
    /// The slot of the last barrier. A second one follows if version 3 of the protocol begins, and each grace is one.
    barrier: Slot,
    /// Whether that barrier has the format of version 3.
    has_timeline: bool,
    /// The barrier is applied, and the downtime is counted.
    is_past_barrier: bool,
    is_serving: bool,
    /// `Some` while this leader gives leases their grace. Leases that come near their end meanwhile get none.
    grace: Option<Grace>,
    /// The state after the barrier was still that of a backup. Only backups from version 3 on show this.
    found_restored: bool,
    /// This leader has proposed a write or a version.
    has_written: bool,
    /// The slot of the last stamped entry, and when it was proposed. At first the barrier.
    last_stamped: (Slot, Time),
    /// Whether that entry ends due keys or fields, and the followers have not been told yet that it is chosen.
    is_expiry_unannounced: bool,
    /// The slots with writes that are not applied, and when they were proposed. Bound: the window.
    open_writes: VecDeque<(Slot, Boottime)>,
    /// The growth of the keys, leases and client records while expired ones are left over.
    growth: BacklogGrowth,
    /// That growth plus the client records that are left over. The open entries must remove this many beside the due keys.
    arrears: usize,
    expiry_window: ExpiryWindow,
    rounds: RecentRounds,
    wall_clocks: WallClocks,
    /// The earliest Unix time that the next unit may see, in microseconds.
    next_unix_us: u64,
}

/// What waits at the leader, as far as it decides about no-ops.
#[derive(Clone, Copy, Debug)]
pub(super) struct Demand {
    /// Writes are queued, so a batch will follow.
    pub(super) has_writes: bool,
    /// Requests wait for entries to be applied.
    pub(super) is_awaited: bool,
}

impl Term {
    /// Notes what the last applied entry has left, because one entry removes only a bounded number of things.
    fn measure_arrears(&mut self, state: &State) {
        let records = state.clients().count_expired(state.log_time(), DUE_KEYS_MAX);
        let items = state.expiring_keys() + state.leases() + state.clients().len();
        self.arrears = records + self.growth.measure(items, records > 0 || state.has_expiry_backlog());
    }
}

impl Timekeeper {
    pub(super) fn new(settings: &Settings) -> Timekeeper {
        Timekeeper {
            clock: LogClock::default(),
            turn: None,
            heartbeat: HeartbeatId::default(),
            leader_clock: None,
            term: None,
            outage: Outage::new(settings.time_slack()),
            slack: settings.time_slack(),
            election_timeout: settings.election_timeout,
            counts_downtime: settings.founding.count_downtime,
            reserve_for_votes: settings.disk_reserve / RESERVE_FOR_VOTES,
            has_barriers: true,
        }
    }

    /// From now on, a new leader proposes no barrier. For the playground.
    pub(super) fn omit_barriers(&mut self) {
        self.has_barriers = false;
    }

    pub(super) fn set_counts_downtime(&mut self, counts_downtime: bool) {
        self.counts_downtime = counts_downtime;
    }

    // The clock.

    /// Takes the machine's clocks at the beginning of a turn. The log clock runs from the first one.
    pub(super) fn on_turn(&mut self, now: Time, boottime: Boottime, unix_ms: u64, state: &State) {
        if self.turn.replace(TurnClocks { now, boottime, unix_ms }).is_none() {
            self.follow(state);
        }
        if let Some(term) = &mut self.term {
            term.expiry_window.on_turn(now);

            // A leader that was paused resumes service like a new one.
            if state.leases() > 0 && self.outage.has_happened(boottime) {
                term.is_serving = false;
            }
            if term.is_serving {
                self.outage.on_service(boottime);
            }
        }
    }

    /// The machine was suspended, and has measured that only roughly.
    pub(super) fn on_suspend(&mut self) {
        self.clock.discount(SUSPEND_ERROR);
    }

    /// Sets the clock to the log time of `state`, even if that is lower (`log-time-never-gains`).
    pub(super) fn follow(&mut self, state: &State) {
        self.clock = LogClock::new(state.log_time(), self.turn().boottime);
    }

    /// `state` has applied an entry. `is_stamped`: it has a stamp, and is not void.
    pub(super) fn on_applied(&mut self, is_stamped: bool, state: &State) {
        let slot = state.applied();
        if let Some(term) = self.term.as_mut().filter(|term| slot > term.first) {
            let applied = term.open_writes.partition_point(|(open, _)| *open <= slot);
            term.open_writes.drain(..applied);
            term.measure_arrears(state);
            term.expiry_window.on_applied();
        } else if is_stamped {
            self.follow(state);
        }
    }

    fn turn(&self) -> TurnClocks {
        self.turn.unwrap_or_default()
    }

    /// The log clock in this turn.
    fn reading(&self, state: &State) -> LogTime {
        match self.turn {
            Some(turn) => self.clock.read(turn.boottime, self.run_limit(state)),
            None => state.log_time(),
        }
    }

    /// How long the log clock may run after it was last set. It runs without a limit only while there are TTLs, or
    /// while a stamped entry of this leader is open. Otherwise it stops, so that a restart sets it back only a little,
    /// and clients can still settle their writes after an outage. Before version 3 it always stops: a stamp that was
    /// not chosen can reappear later, so it must not be far ahead.
    fn run_limit(&self, state: &State) -> Duration {
        let is_open = |term: &Term| term.is_past_barrier && term.last_stamped.0 > state.applied();
        if state.has(Capability::Timeline) && (state.has_ttls() || self.term.as_ref().is_some_and(is_open)) {
            Duration::MAX
        } else {
            IDLE_ENTRY_EVERY + self.election_timeout
        }
    }

    /// This node's best estimate of the leader's clock, for the time limits of writes and for displayed TTLs. No stamp
    /// depends on it.
    pub(super) fn estimate(&self, now: Time, state: &State) -> LogTime {
        let is_recent = |(_, at): &(LogTime, Time)| self.term.is_none() && now.since(*at) < self.slack;
        let own = || (self.reading(state), self.turn.map_or(now, |turn| turn.now));
        let (time, at) = self.leader_clock.filter(is_recent).unwrap_or_else(own);
        let passed = now.since(at).min(self.slack).as_millis() as u64;
        LogTime(time.0.saturating_add(passed)).max(state.log_time())
    }

    // Messages.

    /// Takes the clock readings of a voter's message.
    pub(super) fn on_message(&mut self, now: Time, from: NodeId, message: &Message) {
        let boottime = self.turn().boottime;
        match message {
            Message::Heartbeat(heartbeat) if heartbeat.ballot.node == from => {
                let id = HeartbeatId { ballot: heartbeat.ballot, round: heartbeat.round };
                if id >= self.heartbeat {
                    self.heartbeat = id;
                    self.leader_clock = heartbeat.log_time.map(|time| (time, now));
                    if self.leader_clock.is_some() {
                        self.outage.on_heartbeat(boottime);
                    }
                }
            }
            Message::HeartbeatAck(ack) => {
                if let Some(term) = self.term.as_mut().filter(|term| term.ballot == ack.ballot)
                    && let Some((unix_ms, asked)) = ack.unix_ms.zip(term.rounds.begun(ack.round, boottime))
                {
                    term.wall_clocks.insert(from, Reading { unix_ms, asked, received: boottime });
                }
            }
            _ => {}
        }
    }

    /// Adds this node's clock readings to a message that is about to be sent.
    pub(super) fn on_send(&mut self, message: &mut Message, state: &State) {
        let turn = self.turn;
        let reading = self.reading(state);
        match (message, &mut self.term, turn) {
            (Message::Heartbeat(heartbeat), Some(term), Some(turn)) if heartbeat.ballot == term.ballot => {
                term.rounds.on_heartbeat(heartbeat.round, turn.boottime);
                heartbeat.log_time = term.is_past_barrier.then_some(reading);
            }
            (Message::HeartbeatAck(ack), _, Some(turn)) => ack.unix_ms = Some(turn.unix_ms),
            _ => {}
        }
    }

    /// The heartbeat that a forwarded request names.
    pub(super) fn last_heartbeat(&self) -> HeartbeatId {
        self.heartbeat
    }

    /// `forward-is-recent`: whether this leader sent `heartbeat` a short time ago. The time limit of a write cannot show
    /// this, because log time may stand still.
    pub(super) fn is_recent(&self, heartbeat: HeartbeatId) -> bool {
        let term = self.term.as_ref().filter(|term| term.ballot == heartbeat.ballot);
        term.is_some_and(|term| term.rounds.begun(heartbeat.round, self.turn().boottime).is_some())
    }

    // The leader.

    /// Whether this node leads, and may serve reads and stamp writes (`barrier-before-service`).
    pub(super) fn is_serving(&self, state: &State) -> bool {
        let term = self.term.as_ref();
        term.is_some_and(|term| term.is_serving && term.has_timeline == state.has(Capability::Timeline))
    }

    /// Whether this leader is the first to serve a restored backup, and has proposed no write. `base`: the backup's last slot.
    pub(super) fn is_first_after_restore(&self, base: Slot) -> bool {
        let Some(term) = &self.term else { return false };
        let follows_backup = base > Slot::ZERO && term.first == base.next();
        !term.has_written && (term.found_restored || follows_backup)
    }

    /// The stamps for the next write; `None` if this node may not stamp one now.
    pub(super) fn next_stamps(&self, state: &State) -> Option<Stamps> {
        let stamps = self.stamps(state)?;
        self.is_serving(state).then_some(stamps)
    }

    /// The times for the units of an entry with these stamps. There is at least one.
    pub(super) fn unit_times(&self, (stamp, unix_ms): Stamps) -> UnitTimes {
        UnitTimes {
            next: self.first_unix_us(unix_ms.unwrap_or(0)).into(),
            end: (stamp.latest_unix_ms + 1).saturating_mul(1_000),
        }
    }

    /// The units of an entry have taken their times.
    pub(super) fn on_times_used(&mut self, times: &UnitTimes) {
        if let Some(term) = &mut self.term {
            term.next_unix_us = times.next.get();
        }
    }

    /// The Unix time, in microseconds, for the first unit of an entry dated `unix_ms`. It normally continues after the
    /// last unit. But if the wall clocks were set far back, it jumps back with them, because it would otherwise stand
    /// still until they catch up.
    fn first_unix_us(&self, unix_ms: u64) -> u64 {
        // Cap an absurd date, so that later units can still get higher times without an overflow.
        let date_us = unix_ms.min(COUNT_MAX / 1_000) * 1_000;
        let next_us = self.term.as_ref().map(|term| term.next_unix_us);
        let near = date_us..date_us + 2 * self.slack.as_micros() as u64;
        next_us.filter(|next_us| near.contains(next_us)).unwrap_or(date_us)
    }

    /// An entry with the stamps of [`Timekeeper::next_stamps`] was proposed in `slot`.
    pub(super) fn on_write_proposed(&mut self, now: Time, slot: Slot, state: &State) {
        let expires_fields = state.next_field_expiry().is_some_and(|deadline| deadline <= self.reading(state));
        self.on_stamped(now, slot, expires_fields, state);
        let boottime = self.turn().boottime;
        if let Some(term) = &mut self.term {
            term.open_writes.push_back((slot, boottime));
            term.has_written = true;
        }
    }

    /// `reads-wait-for-old-writes`: the slot that a read must wait for. Heartbeats can succeed while votes do not, as on
    /// full disks, and the client of such a write may already be reading to learn its fate.
    pub(super) fn last_old_write(&self) -> Slot {
        let now = self.turn().boottime;
        let open = self.term.iter().flat_map(|term| &term.open_writes);
        let old = open.take_while(|(_, at)| now.since(*at) >= self.election_timeout);
        old.last().map_or(Slot::ZERO, |(slot, _)| *slot)
    }

    /// The time by which a read at this leader treats keys as due; `None` before version 3 of the protocol.
    pub(super) fn read_clock(&self, state: &State) -> Option<LogTime> {
        (self.term.is_some() && state.has(Capability::Timeline)).then(|| self.reading(state))
    }

    /// When an idle leader stamps its next no-op. Its heartbeats wake it up for that.
    pub(super) fn idle_entry_at(&self, state: &State) -> Option<Time> {
        let (slot, at) = self.term.as_ref()?.last_stamped;
        (state.needs_time() && slot <= state.applied()).then(|| at + IDLE_ENTRY_EVERY)
    }

    /// When a leader that waits for votes opens further entries for due keys.
    pub(super) fn next_expiry_entries_at(&self) -> Option<Time> {
        self.term.as_ref()?.expiry_window.deadline()
    }

    /// Follows the replica's role, and takes a new leader through its barrier. Returns a note if downtime was counted.
    pub(super) fn pass_barrier(
        &mut self,
        now: Time,
        replica: &mut Replica,
        state: &State,
        out: &mut Outbox,
    ) -> Option<Note> {
        let Role::Leader(ballot) = replica.role() else {
            self.term = None;
            return None;
        };
        self.term.take_if(|term| term.ballot != ballot);
        if self.is_serving(state) {
            return None;
        }

        // A new term needs a barrier, and so does a term during which an upgrade has introduced the timeline.
        let needs_barrier = self.term.as_ref().is_none_or(|term| term.has_timeline != state.has(Capability::Timeline));
        if needs_barrier {
            self.propose_barrier(now, ballot, replica, state, out);
        }
        let term = self.term.as_ref().filter(|term| term.barrier <= state.applied())?;

        let mut note = None;
        if !term.is_past_barrier {
            if state.has(Capability::Timeline) {
                let dates = self.dates()?;
                note = self.count_downtime(dates, state);
                // Unit times continue after the state's date. A single wrong clock may have set that date, so it counts
                // only up to the slack beyond the current date.
                let first_ms = (state.timeline().unix_ms + 1).min(dates.earliest + self.slack.as_millis() as u64);
                self.term.as_mut()?.next_unix_us = first_ms.saturating_mul(1_000);
            }
            let term = self.term.as_mut()?;
            term.is_past_barrier = true;
            term.found_restored = state.timeline().is_restored;

            // Two cases need a stamped entry at once. After a restore, it raises the revision, because clients must not
            // see that of the backup. And if the state has TTLs but no date, it stores one, so that a later outage can
            // be counted.
            let lacks_date = state.has(Capability::Timeline) && state.timeline().unix_ms == 0 && state.has_ttls();
            if state.timeline().is_restored || lacks_date {
                self.propose_noop(now, false, replica, state, out);
            }
        }

        // The owners of a backup's leases belong to another cluster, so a restore brings no grace.
        let is_restored = state.timeline().is_restored;
        if !is_restored && self.propose_grace(now, replica, state, out) {
            return note;
        }

        self.outage.on_service(self.turn().boottime);
        self.term.as_mut()?.is_serving = !is_restored;
        note
    }

    /// `grace-before-service`: proposes the next entry for the leases that an outage would end. Returns whether there are any.
    fn propose_grace(&mut self, now: Time, replica: &mut Replica, state: &State, out: &mut Outbox) -> bool {
        let has_happened = self.outage.has_happened(self.turn().boottime);
        let due = has_happened.then(|| self.outage.grace(self.reading(state)));
        let Some(term) = &mut self.term else { return false };
        term.grace = term.grace.or(due).filter(|grace| state.awaits_grace(*grace));

        let Some(grace) = term.grace else { return false };
        term.barrier = replica.propose(now, body::grace(term.ballot, grace), out).expect("this node leads");
        true
    }

    /// Proposes the barrier, a no-op that must be applied before this leader serves, and records it in the term.
    fn propose_barrier(&mut self, now: Time, ballot: Ballot, replica: &mut Replica, state: &State, out: &mut Outbox) {
        let has_timeline = state.has(Capability::Timeline);
        let stamp = Stamp { ballot: if has_timeline { ballot } else { Ballot::ZERO }, ..Stamp::default() };
        let slot = if self.has_barriers {
            replica.propose(now, body::stamped_noop(stamp, 0), out).expect("this node leads")
        } else {
            replica.first_open().prev()
        };

        let term = self.term.get_or_insert_with(|| Term {
            ballot,
            quorum: replica.membership().quorum(),
            first: slot,
            barrier: slot,
            has_timeline,
            is_past_barrier: false,
            is_serving: false,
            grace: None,
            found_restored: false,
            has_written: false,
            last_stamped: (slot, now),
            is_expiry_unannounced: false,
            open_writes: VecDeque::new(),
            growth: BacklogGrowth::default(),
            arrears: 0,
            expiry_window: ExpiryWindow::default(),
            rounds: RecentRounds::new(self.slack),
            wall_clocks: WallClocks::new(self.slack),
            next_unix_us: 0,
        });
        term.barrier = slot;
        term.has_timeline = has_timeline;
        term.is_past_barrier = false;
        term.is_serving = false;
        term.expiry_window.rest();
    }

    /// `count-downtime`. The last stamped entry was created before the date that the state has stored, and the current
    /// date is at least the earliest. The slack covers the error of the wall clocks at both ends.
    fn count_downtime(&mut self, dates: Dates, state: &State) -> Option<Note> {
        let timeline = state.timeline();
        let before = self.reading(state);
        if !self.counts_downtime || !state.has_ttls() || timeline.unix_ms == 0 {
            return None;
        }

        let passed = dates.earliest.checked_sub(timeline.unix_ms + self.slack.as_millis() as u64)?;
        let time = LogTime(state.log_time().0.saturating_add(passed));
        if time <= before {
            return None;
        }

        self.clock = LogClock::new(time, self.turn().boottime);
        Some(Note::CountedDowntime { span: Duration::from_millis(time.0 - before.0) })
    }

    /// `expire-without-writes`: a leader that serves proposes the no-ops that remove due keys, and those that keep log time on disk.
    pub(super) fn propose_noops(
        &mut self,
        now: Time,
        demand: Demand,
        replica: &mut Replica,
        state: &State,
        out: &mut Outbox,
    ) {
        self.announce_expiry(now, replica, state, out);
        if !state.needs_time() {
            return self.rest_expiry_window();
        }

        let keys_per_entry = EXPIRED_KEYS_MAX as usize;
        let clock = self.reading(state);
        // A read of a hash field that is due needs only a stamped entry. The sweep of such fields normally brings one,
        // but it can be refused. If no entry was stamped for a while, a no-op takes its place.
        let lacks_sweep = state.next_field_expiry().is_some()
            && self.term.as_ref().is_some_and(|term| now >= term.last_stamped.1 + SWEEP_WAIT)
            && state.has_fields_due_by(clock);
        // Open entries and the coming batch carry stamps too, so they count towards the wanted entries.
        let open = (replica.first_open().0 - 1 - state.applied().0) as usize + usize::from(demand.has_writes);

        let Some(term) = &mut self.term else { return };
        let due_keys = state.count_due(clock, DUE_KEYS_MAX);
        let window = term.expiry_window.size(now, due_keys.div_ceil(keys_per_entry), open);
        let due = due_keys.min(window * keys_per_entry) + term.arrears + usize::from(lacks_sweep);

        let is_idle = self.idle_entry_at(state).is_some_and(|at| now >= at);
        // A leader confirms no reads while it has more than α open slots.
        let wanted = due.div_ceil(keys_per_entry).clamp(is_idle.into(), ALPHA as usize);
        // A no-op that requests wait for may use the disk's reserve for votes. Other no-ops leave it alone.
        let free_bytes = if demand.is_awaited && due > 0 {
            AWAITED_NOOP_BYTES
        } else {
            self.reserve_for_votes
        };

        for _ in open..wanted {
            if !replica.hears_quorum(now) || !replica.has_room_at_quorum(free_bytes) {
                return self.rest_expiry_window();
            }
            self.propose_noop(now, due > 0, replica, state, out);
        }
    }

    fn rest_expiry_window(&mut self) {
        if let Some(term) = &mut self.term {
            term.expiry_window.rest();
        }
    }

    /// Reads and watches at the followers wait for an expiry, and no further ACCEPT brings them the watermark.
    fn announce_expiry(&mut self, now: Time, replica: &mut Replica, state: &State, out: &mut Outbox) {
        if let Some(term) = self.term.as_mut().filter(|term| term.last_stamped.0 <= state.applied())
            && std::mem::take(&mut term.is_expiry_unannounced)
        {
            replica.begin_round(now, out);
        }
    }

    fn propose_noop(&mut self, now: Time, is_for_keys: bool, replica: &mut Replica, state: &State, out: &mut Outbox) {
        if let Some((stamp, unix_ms)) = self.stamps(state)
            && let Some(slot) = replica.propose(now, body::stamped_noop(stamp, unix_ms.unwrap_or(0)), out)
        {
            self.on_stamped(now, slot, is_for_keys, state);
        }
    }

    /// The Unix time in milliseconds that this leader would give a change now.
    pub(super) fn date_of_next_change(&self, state: &State) -> Option<u64> {
        Some(self.majority_date()?.max(state.last_change_ms()))
    }

    /// The Unix time in milliseconds that a majority of the wall clocks has reached. Only a leader knows it.
    pub(super) fn majority_date(&self) -> Option<u64> {
        Some(self.dates()?.earliest)
    }

    fn dates(&self) -> Option<Dates> {
        let term = self.term.as_ref()?;
        let turn = self.turn?;
        term.wall_clocks.dates(term.quorum, turn.boottime, turn.unix_ms)
    }

    /// The stamps in the format of the version in force. `None`: no majority has reported its wall clocks recently.
    fn stamps(&self, state: &State) -> Option<Stamps> {
        let time = self.reading(state).max(state.log_time());
        if !state.has(Capability::Timeline) {
            return Some((time.into(), state.has(Capability::DatedEntries).then_some(self.turn().unix_ms)));
        }
        let dates = self.dates()?;
        let stamp = Stamp {
            time,
            ballot: self.term.as_ref()?.ballot,
            latest_unix_ms: dates.latest.max(self.first_unix_us(dates.earliest) / 1_000),
        };
        Some((stamp, Some(dates.earliest)))
    }

    fn on_stamped(&mut self, now: Time, slot: Slot, is_expiry: bool, state: &State) {
        self.clock.rebase(self.turn().boottime, self.run_limit(state));
        if let Some(term) = &mut self.term {
            let barrier = term.barrier;
            let applied = state.applied();
            assert!(
                barrier <= applied,
                "barrier-before-service: slot {slot} is stamped, barrier {barrier}, applied {applied}"
            );
            term.last_stamped = (slot, now);
            term.is_expiry_unannounced = is_expiry;
        }
    }
}
