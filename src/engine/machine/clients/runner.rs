//! Calls the executor, for writes and for reads, and counts its work.
//!
//! `programs-cannot-stop-nodes`: A panic of the executor undoes the unit and fails the request. No start or replay runs
//! a program.

use super::attempt::Attempt;
use super::slow_queue::{FAST_STEPS, Job, Kind, LENT_STEPS_MAX, SlowQueue};
use super::time_limits::TimeLimits;
use crate::kv::effect::PROGRAM_REPLY_BYTES_MAX;
use crate::kv::{Access, Author, Ended, EntryRoom, Overlay, Run, State, Terms, UnitLimits, UnitTimes};
use crate::machine::io::Settings;
use crate::machine::pauses::Pauses;
use crate::machine::refusals::{not_supported, refuse};
use crate::program::{Executor, Origin};
use bytes::Bytes;
use std::panic::{AssertUnwindSafe, catch_unwind};
use synod_paxos::LogTime;
use synod_paxos::time::Time;
use synod_proto::cluster_config::ClusterSettings;
use synod_proto::wire::{Code, Outcome};

/// Bytes of a program that are decoded in one step.
const PROGRAM_BYTES_PER_STEP: usize = 8;

/// The executor, and what all its programs have in common.
#[derive(Debug)]
pub(in crate::machine) struct Runner {
    executor: Option<Box<dyn Executor>>,
    /// An empty overlay, for reads. It is also the placeholder for the leader's overlay while a running program owns
    /// that.
    empty: Option<Box<Overlay>>,
    unit_steps: u64,
    pub(super) limits: UnitLimits,
    time_limits: TimeLimits,
    pub(in crate::machine) pauses: Pauses,
    /// When this turn began.
    now: Time,
    /// This node's wall clock in this turn.
    unix_ms: u64,
    random: fastrand::Rng,
    pub(super) slow: SlowQueue,
    /// Steps of the first and full attempts in this turn, by kind.
    turn_steps: [u64; 2],
    /// The steps by which first attempts have exceeded their shares in this turn, by kind.
    lent_steps: [u64; 2],
    /// Steps of all programs since the start.
    total_steps: u64,
}

/// One attempt to run a program.
#[derive(Clone, Copy)]
pub(super) struct Call<'a> {
    pub(super) program: &'a Bytes,
    pub(super) attempt: Attempt,
    /// The steps that it gets if it is a first attempt.
    pub(super) share: u64,
    /// `None`: it only reads, and sees this node's wall clock.
    pub(super) times: Option<&'a UnitTimes>,
    /// `None`: nothing of it goes into the log.
    pub(super) room: Option<EntryRoom<'a>>,
}

/// How a call of the executor ended.
pub(super) enum End {
    /// At least one unit has finished, with this reply.
    Reply(Bytes),
    /// No unit could run yet.
    Later,
    /// The first unit needs this larger attempt.
    Slow(Attempt),
    /// There is no reply, for this reason.
    Failed(Outcome),
}

impl Runner {
    pub(super) fn new(settings: &Settings) -> Runner {
        let time_limits = TimeLimits::new(settings.founding.redis_steps);
        Runner {
            executor: None,
            empty: None,
            unit_steps: settings.founding.redis_steps,
            limits: UnitLimits::DEFAULT,
            unix_ms: 0,
            random: fastrand::Rng::with_seed(settings.seed),
            slow: SlowQueue::new(settings, time_limits.pause_max()),
            time_limits,
            pauses: Pauses::default(),
            now: Time::ZERO,
            turn_steps: [0; 2],
            lent_steps: [0; 2],
            total_steps: 0,
        }
    }

    pub(in crate::machine) fn set_executor(&mut self, executor: Box<dyn Executor>) {
        self.executor = Some(executor);
    }

    /// Takes the cluster's limits for units, and tells the executor which commands to refuse.
    pub(in crate::machine) fn apply_settings(&mut self, settings: &ClusterSettings) {
        self.limits.bytes = settings.redis_bytes;
        if self.unit_steps != settings.redis_steps {
            self.unit_steps = settings.redis_steps;
            self.time_limits = TimeLimits::new(settings.redis_steps);
            self.slow.set_pause_max(self.time_limits.pause_max());
        }
        if let Some(executor) = &mut self.executor {
            executor.apply_settings(settings);
        }
    }

    pub(super) fn on_turn(&mut self, now: Time, unix_ms: u64) {
        self.now = now;
        self.unix_ms = unix_ms;
        self.turn_steps = [0; 2];
        self.lent_steps = [0; 2];
        self.slow.on_turn(now, self.service_time(now));
    }

    /// The reading of the service clock at `now`.
    pub(super) fn service_time(&self, now: Time) -> Time {
        self.pauses.clock().read(now)
    }

    /// Whether a full attempt may run now. See [`Pauses::ask`].
    pub(super) fn may_pause(&mut self) -> bool {
        self.pauses.ask(self.time_limits.pause_max())
    }

    /// Whether this turn has time for another first attempt of this kind.
    pub(super) fn has_time(&self, kind: Kind) -> bool {
        self.turn_steps[kind as usize] < FAST_STEPS
    }

    /// Whether programs are left to the next turn, which should follow at once.
    pub(super) fn is_pausing(&self) -> bool {
        !self.has_time(Kind::Write) || !self.has_time(Kind::Read) || self.slow.is_pausing() || self.pauses.is_pending()
    }

    pub(in crate::machine) fn total_steps(&self) -> u64 {
        self.total_steps
    }

    /// See [`SlowQueue::push`].
    pub(super) fn postpone(&mut self, job: Job, attempt: Attempt) -> Result<(), Outcome> {
        let origin = match &job {
            Job::Write(write) => {
                write.program().map_or_else(|| native_origin(&write.author), |program| self.origin(program))
            }
            Job::Read(ready) => self.origin(&ready.program),
        };
        self.slow.push(job, attempt, origin)
    }

    fn origin(&self, program: &Bytes) -> Origin {
        self.executor.as_ref().map_or(Origin::default(), |executor| executor.origin(program))
    }

    /// The terms of a program that runs at `now` on `state`, by this node's wall clock.
    pub(in crate::machine) fn terms(&self, state: &State, now: LogTime) -> Terms<'static> {
        Terms { unit_steps: self.unit_steps, ..Terms::after(state, now, self.unix_ms) }
    }

    /// A seed for a program whose result is not logged.
    pub(super) fn seed(&mut self) -> u64 {
        self.random.u64(..)
    }

    /// Runs a program that only reads.
    pub(super) fn read(&mut self, call: Call<'_>, state: &State, terms: Terms<'_>) -> End {
        let empty = self.empty.take().unwrap_or_default();
        let (end, _, empty) = self.run(call, state, empty, terms);
        self.empty = Some(empty);
        end
    }

    /// Runs a program whose effects go into `overlay`.
    pub(super) fn write(
        &mut self,
        call: Call<'_>,
        state: &State,
        overlay: &mut Box<Overlay>,
        terms: Terms<'_>,
    ) -> (End, Ended) {
        let lent = std::mem::replace(overlay, self.empty.take().unwrap_or_default());
        let (end, ran, lent) = self.run(call, state, lent, terms);
        self.empty = Some(std::mem::replace(overlay, lent));
        (end, ran)
    }

    /// Makes one attempt of a program, within the steps and the time that such an attempt may take, and charges its
    /// steps to the turn.
    fn run(
        &mut self,
        call: Call<'_>,
        state: &State,
        overlay: Box<Overlay>,
        terms: Terms<'_>,
    ) -> (End, Ended, Box<Overlay>) {
        let kind = match terms.access {
            Access::Write(_) => Kind::Write,
            Access::Read { .. } => Kind::Read,
        };
        let turn_left = FAST_STEPS.saturating_sub(self.turn_steps[kind as usize]);
        let loan = LENT_STEPS_MAX.saturating_sub(self.lent_steps[kind as usize]);
        // `attempt_steps` limits this attempt. `turn_steps` is the budget for beginning further units of the program.
        let (attempt_steps, turn_steps) = match call.attempt {
            Attempt::First => (FAST_STEPS.min(call.share + loan), call.share.min(turn_left)),
            Attempt::Second => (FAST_STEPS, FAST_STEPS),
            Attempt::Full | Attempt::Chain => (self.unit_steps, 1), // only the first unit
        };

        let mut run = Run::over(state, overlay, Terms { turn_steps, ..terms });
        run.limit_attempt(attempt_steps);
        let is_timed = call.attempt.is_full();
        let timed_call = is_timed.then(|| self.origin(call.program).call);
        if let Some(timed_call) = timed_call {
            let clocks = self.executor.as_ref().and_then(|executor| executor.clocks());
            run.limit_time(self.time_limits.of(timed_call, self.now), clocks);
        }
        run.set_times(call.times);
        run.set_room(call.room);
        run.set_limits(self.limits);

        let end = match self.execute(call.program, &mut run) {
            // A program that has run out of steps moves on to the next larger attempt.
            End::Later if run.is_cut_short() && attempt_steps < FAST_STEPS => End::Slow(Attempt::Second),
            End::Later if run.is_cut_short() => End::Slow(Attempt::Full),
            end => end,
        };
        if let Some((timed_call, limit)) = timed_call.zip(run.reached_limit()) {
            self.time_limits.on_reached(timed_call, limit, self.now);
        }

        let is_stopped = !matches!(end, End::Reply(_)) || run.is_cut_short() || run.reached_limit().is_some();
        let ran = run.end();
        // Without a time limit, an attempt ends at its steps.
        let is_undone = is_stopped || (!is_timed && ran.steps >= self.unit_steps);
        let steps = ran.steps + (call.program.len() / PROGRAM_BYTES_PER_STEP) as u64;

        self.total_steps += steps;
        if call.attempt == Attempt::First {
            self.lent_steps[kind as usize] += ran.steps.saturating_sub(call.share);
        }
        // Second attempts have their own part of the turn, so that neither they nor first ones can take all of it.
        if call.attempt != Attempt::Second {
            self.turn_steps[kind as usize] += steps;
        }
        self.slow.on_run(kind, call.attempt, steps, is_undone);
        (end, ran, run.into_overlay())
    }

    fn execute(&mut self, program: &Bytes, run: &mut Run<'_>) -> End {
        let executor = self.executor.as_mut();
        match executor.map(|executor| catch_unwind(AssertUnwindSafe(|| executor.run(program, run)))) {
            None => End::Failed(not_supported("this node runs no programs".into())),
            Some(Ok(None)) => End::Later,
            Some(Ok(Some(reply))) if reply.len() <= PROGRAM_REPLY_BYTES_MAX => End::Reply(reply.into()),
            Some(Ok(Some(reply))) => {
                let words = format!("a reply of {} bytes, at most {PROGRAM_REPLY_BYTES_MAX}", reply.len());
                End::Failed(refuse(Code::TooLarge, words))
            }
            Some(Err(_)) => End::Failed(refuse(Code::BadRequest, "the program panicked: this is a bug".into())),
        }
    }
}

/// The origin of a native write. The slow queue treats all native writes of one user as one script.
fn native_origin(author: &Author) -> Origin {
    let user = match author {
        Author::Number(number) => number.0.into(),
        Author::Name(name) => crc32fast::hash(name.as_bytes()).into(),
    };
    Origin { user, ..Origin::default() }
}
