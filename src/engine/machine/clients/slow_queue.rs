//! Slow work: programs whose first unit was undone because it needs more, and writes that need a chain.
//!
//! | attempt | work | when |
//! |---|---|---|
//! | first | 10 ms; less if many programs wait | in order of arrival |
//! | second, if the first got less | 10 ms | in its turn; only one that is undone causes a rest |
//! | full | one second, in an announced pause; or a chain, until it is applied | in its turn; a rest follows |
//!
//! Invariants:
//! * `first-attempts-are-short`: The first attempts of all waiting programs take about 100 ms. Nothing tells an endless
//!   script from a short one but running it, so this is what a new connection waits for. They share 50 ms equally. The
//!   other half of each turn is lent to those that need more, so that a crowd of cheap programs sends none into the queue.
//! * `quick-work-goes-first`: Second and full attempts each have a lane, which runs one at a time. The lane then rests for as
//!   long as the attempt took, up to [`REST_MAX`], or three times as long if it was undone. It rests even if nothing else
//!   waits: clients that were refused during the attempt are in their backoff. The longer rest holds back a chain only if
//!   the undone attempt was a chain's. Chains alternate with other full attempts.
//! * `slow-write-keeps-its-place`: A write may be queued for only a second (`uncertain-write-is-decided`). It is then refused,
//!   but its place for a full attempt is kept for its repeat. A place without a repeat never runs.
//!
//! Both lanes alternate between users, and between a user's scripts. A connection has one request at a time, so its later
//! units wait behind it, and connections alternate by arrival.
//!
//! Together with `time_limits` and `pauses`, these rules let a flood of endless scripts delay a small command by only
//! one pause. The leader keeps its role, and locks with the default TTL are not lost. This assumes that the node has a
//! CPU core to itself, because compiling a script cannot be interrupted.
//!
//! Slow work does not weaken `uncertain-write-is-decided`, whose bounds are in real time:
//!
//! * Only a repeat, whose age is checked again, can run in the place of a write that was refused here.
//! * The leader takes no read while a slow unit runs, and its entry counts as open since the turn began. So a read
//!   after a long pause waits for that entry (`reads-wait-for-old-writes`).
//! * A chain that advances extends only the wait for an answer (`progress-is-no-timeout`). A queued write keeps its
//!   deadline, and so do the parts of a forwarded one, so no write begins later because of it.
//!
//! Not here: the queues of first attempts (`writes`, `reads`), and running a program (`runner`).

use super::attempt::{Attempt, Connection};
use super::read_queue::ReadyProgram;
use super::reply::Requester;
use super::rotation::Rotation;
use super::write_queue::QueuedWrite;
use crate::limits::SWEEP;
use crate::machine::admission::QueueLimits;
use crate::machine::admission::delays::{SlowWait, leaves_slow_queue_at};
use crate::machine::io::Settings;
use crate::program::{Origin, STEP_NANOS_MAX};
use std::collections::BTreeMap;
use std::time::Duration;
use synod_paxos::Slot;
use synod_paxos::time::{Time, earliest};
use synod_proto::wire::Outcome;

/// A unit that needs at most this many steps, about 10 ms, is fast. This is also the budget of a turn: once the
/// attempts of one kind have used it up, the turn begins no further attempt of that kind.
pub(super) const FAST_STEPS: u64 = 1_000_000;
/// The steps that the first attempts of all waiting programs share.
const SHARED_STEPS: u64 = 5 * FAST_STEPS;
/// The least share, which is enough for a script with about twenty commands.
const SHARE_STEPS_MIN: u64 = 5_000;
/// The steps by which the first attempts of one kind may together exceed their shares in a turn.
pub(super) const LENT_STEPS_MAX: u64 = FAST_STEPS / 2;
/// The longest rest after an attempt that has succeeded: half of the default timeout of Redis commands.
const REST_MAX: Duration = Duration::from_millis(750);
/// The rest after an attempt that was undone lasts this many times as long.
const UNDONE_REST_FACTOR: u32 = 3;
/// How long a place is kept for a repeat. A client's backoff is shorter.
const PLACE_KEPT_FOR: Duration = Duration::from_millis(600);

/// Whether a program may write. The two kinds run at different points of a turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Write,
    Read,
}

/// A program or a long write, with its request.
#[derive(Debug)]
pub(super) enum Job {
    Write(QueuedWrite),
    Read(ReadyProgram),
}

/// All jobs that wait for a second or a full attempt.
#[derive(Debug)]
pub(super) struct SlowQueue {
    second: Lane,
    full: Lane,
    write_bytes: usize,
    /// Steps of the second attempts in this turn, by kind.
    second_steps: [u64; 2],
    /// The places that wait for a repeat.
    vacant: BTreeMap<Connection, Place>,
    /// Number of places so far.
    places: u64,
    /// A job has been taken from the queue for its full attempt. A write may first have to wait for open entries, and
    /// no other full attempt starts meanwhile.
    pub(super) is_full_taken: bool,
    /// The last slot of the open chain, if it belongs to a full attempt.
    chain_end: Option<Slot>,
    /// When this turn began, in real time and by the service clock.
    now: Time,
    service_time: Time,
    /// Number of full attempts since the start.
    full_attempts: u64,
    limits: QueueLimits,
    /// `uncertain-write-is-decided`: how long a write may be queued, less the delay of the sweep that removes it.
    queued_max: Duration,
}

/// The programs that wait for one kind of attempt.
#[derive(Debug, Default)]
struct Lane {
    /// By kind.
    waiting: [Rotation<Waiting>; 2],
    /// The writes that need a chain. Only the lane of full attempts has any.
    chains: Rotation<Waiting>,
    /// The end of the rest, and of that for chains.
    not_before: Time,
    chains_not_before: Time,
    /// The job that was taken last was among `chains`.
    was_chain: bool,
    /// The time limit of an attempt. If its turn took longer, something else was the cause.
    attempt_max: Duration,
    /// The start of the turn in which the last attempt began, until its rest is computed. The first turn after the
    /// attempt shows how long it took.
    unmeasured: Option<Time>,
    /// That attempt was undone.
    was_undone: bool,
    /// The kind of the last such attempt that was not a chain's. The other kind goes next.
    last: Option<Kind>,
}

/// Where a program is in its [`Rotation`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Place {
    path: [u64; 2],
    number: u64,
}

/// A program in its place.
#[derive(Debug)]
pub(super) struct Waiting {
    job: Job,
    place: Place,
    /// By the service clock.
    leaves_at: Time,
    /// The job has been refused, and only keeps the place.
    is_vacant: bool,
}

impl Connection {
    /// `writer`: the client id of a write.
    pub(super) fn of(requester: Requester, writer: Option<u128>) -> Connection {
        match requester {
            Requester::Client(id) => Connection::Local(id.connection),
            Requester::Peer { node, .. } => writer.map_or(Connection::Peer(node), Connection::Writer),
        }
    }
}

impl Job {
    fn requester(&self) -> Requester {
        match self {
            Job::Write(write) => write.requester,
            Job::Read(ready) => ready.requester,
        }
    }

    fn connection(&self) -> Connection {
        match self {
            Job::Write(write) => write.connection(),
            Job::Read(ready) => Connection::of(ready.requester, None),
        }
    }

    fn write_bytes(&self) -> usize {
        match self {
            Job::Write(write) => write.bytes,
            Job::Read(_) => 0,
        }
    }
}

impl SlowQueue {
    /// `pause_max`: the longest time of a full attempt.
    pub(super) fn new(settings: &Settings, pause_max: Duration) -> SlowQueue {
        SlowQueue {
            second: Lane::new(Duration::from_nanos(FAST_STEPS * STEP_NANOS_MAX)),
            full: Lane::new(pause_max),
            write_bytes: 0,
            second_steps: [0; 2],
            vacant: BTreeMap::new(),
            places: 0,
            is_full_taken: false,
            chain_end: None,
            now: Time::ZERO,
            service_time: Time::ZERO,
            full_attempts: 0,
            limits: QueueLimits::new(settings),
            queued_max: settings.time_slack() - SWEEP,
        }
    }

    pub(super) fn set_pause_max(&mut self, pause_max: Duration) {
        self.full.attempt_max = pause_max;
    }

    pub(super) fn len(&self) -> usize {
        self.second.len() + self.full.len()
    }

    pub(super) fn len_of(&self, kind: Kind) -> usize {
        let chains = if kind == Kind::Write { self.full.chains.len() } else { 0 };
        self.second.waiting[kind as usize].len() + self.full.waiting[kind as usize].len() + chains
    }

    pub(super) fn write_bytes(&self) -> usize {
        self.write_bytes
    }

    #[cfg(test)]
    pub(super) fn full_attempts(&self) -> u64 {
        self.full_attempts
    }

    /// `first-attempts-are-short`: the steps for a first attempt while `others` wait for theirs.
    pub(super) fn share(&self, others: usize) -> u64 {
        let programs = (others as u64).saturating_add(1 + self.len() as u64);
        (SHARED_STEPS / programs).clamp(SHARE_STEPS_MIN, FAST_STEPS)
    }

    /// A turn begins.
    pub(super) fn on_turn(&mut self, now: Time, service_time: Time) {
        self.now = now;
        self.service_time = service_time;
        self.second_steps = [0; 2];
        self.second.begin_rest(now);
        if self.chain_end.is_none() {
            self.full.begin_rest(now);
        }
    }

    /// A chain was proposed in this turn. If it is a full attempt's, that lasts until slot `last` is applied.
    pub(super) fn on_chain(&mut self, last: Slot) {
        if self.is_full_taken {
            self.chain_end = Some(last);
            self.full.on_attempt(Kind::Write, self.now, false);
        }
    }

    pub(super) fn on_applied(&mut self, slot: Slot) {
        self.chain_end.take_if(|last| *last <= slot);
    }

    /// This node has lost its ballot, so no client waits for its chain any more.
    pub(super) fn forget_chain(&mut self) {
        self.chain_end = None;
    }

    /// Adds a job. `attempt` is its next one.
    ///
    /// # Errors
    /// The queue is full.
    pub(super) fn push(&mut self, mut job: Job, attempt: Attempt, origin: Origin) -> Result<(), Outcome> {
        self.limits.check_slow_job(self.len())?;

        let (kind, deadline) = match &mut job {
            Job::Write(write) => {
                write.attempt = attempt;
                (Kind::Write, write.deadline)
            }
            Job::Read(ready) => {
                ready.attempt = attempt;
                (Kind::Read, ready.deadline)
            }
        };

        self.write_bytes += job.write_bytes();
        self.places += 1;
        let place = Place { path: [origin.user, origin.script], number: self.places };
        let waiting = Waiting::new(job, place, deadline, self.service_time);
        self.rotation(kind, attempt).push(&place.path, waiting);
        Ok(())
    }

    fn rotation(&mut self, kind: Kind, attempt: Attempt) -> &mut Rotation<Waiting> {
        match attempt {
            Attempt::First | Attempt::Second => &mut self.second.waiting[kind as usize],
            Attempt::Full => &mut self.full.waiting[kind as usize],
            Attempt::Chain => &mut self.full.chains,
        }
    }

    /// `slow-write-keeps-its-place`: the place that was kept for `write`, if that is a repeat.
    #[inline]
    pub(super) fn place_of(&mut self, write: &QueuedWrite) -> Option<&mut Waiting> {
        let place = self.vacant.remove(&write.connection())?;
        let found = self
            .full
            .writes()
            .find_map(|writes| writes.find(&place.path, place.number, |waiting| waiting.place.number));
        found.filter(|old| matches!(&old.job, Job::Write(old) if old.command.op == write.command.op))
    }

    /// The attempt that a program of this kind may make now.
    pub(super) fn due(&self, kind: Kind) -> Option<Attempt> {
        if kind == Kind::Write && self.full.is_chain_due(self.now) && !self.is_full_taken {
            Some(Attempt::Chain)
        } else if self.full.is_due(kind, self.now) && !self.is_full_taken {
            Some(Attempt::Full)
        } else if self.second.is_due(kind, self.now) && self.second_steps[kind as usize] < FAST_STEPS {
            Some(Attempt::Second)
        } else {
            None
        }
    }

    /// Takes the program whose attempt is [due](SlowQueue::due).
    pub(super) fn pop(&mut self, kind: Kind) -> Option<Job> {
        let attempt = self.due(kind)?;
        let waiting = self.rotation(kind, attempt).pop()?;
        let job = self.release(waiting)?;
        if attempt.is_full() {
            self.is_full_taken = true;
            self.full.was_chain = attempt == Attempt::Chain;
        }
        Some(job)
    }

    /// An attempt has taken `steps`. `is_undone`: whether one of its units was undone.
    pub(super) fn on_run(&mut self, kind: Kind, attempt: Attempt, steps: u64, is_undone: bool) {
        match attempt {
            Attempt::First => {}
            Attempt::Second => {
                self.second_steps[kind as usize] += steps;
                if is_undone {
                    self.second.on_attempt(kind, self.now, true);
                }
            }
            Attempt::Full | Attempt::Chain => {
                self.full.on_attempt(kind, self.now, is_undone);
                self.full_attempts += 1;
            }
        }
    }

    /// Whether the next turn should follow at once. Writes that are due ask for it when they can be proposed.
    pub(super) fn is_pausing(&self) -> bool {
        self.second.unmeasured.is_some()
            || (self.full.unmeasured.is_some() && self.chain_end.is_none())
            || self.second_steps.iter().any(|steps| *steps >= FAST_STEPS)
            || self.due(Kind::Read).is_some()
    }

    /// When a rest ends for which programs wait.
    pub(super) fn deadline(&self) -> Option<Time> {
        let awaited = |end: Time, jobs: usize| (end > self.now && jobs > 0).then_some(end);
        earliest([
            awaited(self.second.not_before, self.second.units()),
            awaited(self.full.not_before, self.full.units()),
            awaited(self.full.chains_not_before, self.full.chains.len()),
        ])
    }

    /// Refuses the programs that have not got their turn in time, and the writes that have been queued for too long.
    pub(super) fn take_overdue(&mut self, now: Time, service_time: Time) -> Vec<(Requester, Outcome)> {
        let mut refusals = Vec::new();
        // Refuses a job that is overdue. If it `keeps_place` and still has time, its place stays vacant for a while, so
        // that the client's repeat can take it (`slow-write-keeps-its-place`).
        let mut vacate = |waiting: &mut Waiting, keeps_place: bool| {
            let queued = match &waiting.job {
                Job::Write(write) => Some((now.since(write.since), service_time.since(write.service_since))),
                Job::Read(_) => None,
            };
            let has_time = service_time < waiting.leaves_at;
            if !waiting.is_vacant
                && let Err(refusal) = (SlowWait { has_time, queued, keeps_place }).check(self.queued_max)
            {
                refusals.push((waiting.job.requester(), refusal));
                waiting.is_vacant = true;
                waiting.leaves_at = service_time;
                if has_time && keeps_place {
                    waiting.leaves_at = service_time + PLACE_KEPT_FOR;
                    self.vacant.insert(waiting.job.connection(), waiting.place);
                }
            }
        };

        // Only writes that wait for a full attempt keep their places.
        for writes in self.full.writes() {
            writes.for_each(&mut |waiting| vacate(waiting, true));
        }
        for others in self.second.waiting.iter_mut().chain([&mut self.full.waiting[Kind::Read as usize]]) {
            others.for_each(&mut |waiting| vacate(waiting, false));
        }
        self.take_if(|waiting| service_time >= waiting.leaves_at);
        refusals
    }

    pub(super) fn take_all(&mut self) -> Vec<Requester> {
        self.take_if(|_| true).iter().map(Job::requester).collect()
    }

    fn take_if(&mut self, is_taken: impl Fn(&Waiting) -> bool) -> Vec<Job> {
        let mut taken = Vec::new();
        for rotation in self.second.waiting.iter_mut().chain(&mut self.full.waiting).chain([&mut self.full.chains]) {
            rotation.take_if(&is_taken, &mut taken);
        }
        taken.into_iter().filter_map(|waiting| self.release(waiting)).collect()
    }

    /// The job of a place that has left its lane, unless it was refused already.
    fn release(&mut self, Waiting { job, place, is_vacant, .. }: Waiting) -> Option<Job> {
        self.write_bytes -= job.write_bytes();
        if self.vacant.get(&job.connection()) == Some(&place) {
            self.vacant.remove(&job.connection());
        }
        (!is_vacant).then_some(job)
    }
}

impl Waiting {
    fn new(job: Job, place: Place, deadline: Time, service_time: Time) -> Waiting {
        Waiting { job, place, leaves_at: leaves_slow_queue_at(service_time, deadline), is_vacant: false }
    }

    /// Puts the repeat of a write in its vacant place.
    pub(super) fn fill(&mut self, write: QueuedWrite) {
        let deadline = write.deadline;
        let service_time = write.service_since;
        let Job::Write(old) = &self.job else { unreachable!("only writes keep their places") };
        let job = Job::Write(QueuedWrite { attempt: old.attempt, ..write });
        *self = Waiting::new(job, self.place, deadline, service_time);
    }
}

impl Lane {
    fn new(attempt_max: Duration) -> Lane {
        Lane { attempt_max, ..Lane::default() }
    }

    /// The last attempt has ended by `now`.
    fn begin_rest(&mut self, now: Time) {
        if let Some(began) = self.unmeasured.take() {
            let usual = now + now.since(began).min(REST_MAX);
            let end = if self.was_undone {
                now + now.since(began).min(self.attempt_max) * UNDONE_REST_FACTOR
            } else {
                usual
            };
            self.not_before = self.not_before.max(end);
            self.chains_not_before = self.chains_not_before.max(if self.was_chain { end } else { usual });
        }
    }

    fn len(&self) -> usize {
        self.units() + self.chains.len()
    }

    /// Number of the jobs that are not among `chains`.
    fn units(&self) -> usize {
        self.waiting.iter().map(Rotation::len).sum()
    }

    fn writes(&mut self) -> impl Iterator<Item = &mut Rotation<Waiting>> {
        [&mut self.waiting[Kind::Write as usize], &mut self.chains].into_iter()
    }

    /// Whether the rest for chains is over, one waits, and it is not another job's turn.
    fn is_chain_due(&self, now: Time) -> bool {
        let must_yield = self.was_chain && self.units() > 0 && now >= self.not_before;
        self.chains.len() > 0 && self.unmeasured.is_none() && now >= self.chains_not_before && !must_yield
    }

    /// Whether the rest is over, a job of this kind waits, and it is neither the other kind's turn nor a chain's.
    fn is_due(&self, kind: Kind, now: Time) -> bool {
        let own = self.waiting[kind as usize].len();
        let is_rested = self.unmeasured.is_none() && now >= self.not_before;
        is_rested && own > 0 && (self.last != Some(kind) || own == self.units()) && !self.is_chain_due(now)
    }

    /// An attempt that causes a rest has begun in the turn of `began`.
    fn on_attempt(&mut self, kind: Kind, began: Time, is_undone: bool) {
        self.unmeasured = Some(began);
        self.was_undone = is_undone;
        if !self.was_chain {
            self.last = Some(kind);
        }
    }
}
