//! A running program's view: the applied state, seen through an overlay that takes the program's effects. Invariants:
//! * `programs-wait-for-native-writes`: A program reads no key that an open native write may change, and scans past none.
//! * `units-are-bounded`: A unit that exceeds its steps, its bytes of effects, the free memory or the quota has no effect. Once it has met
//!   such a bound, every later call fails too, so no script can catch the error and go on.
//!
//! This file begins and ends a program. `terms` has its inputs, `view` the calls that it makes, and `meter` its budget.
//! `splits` limits the copies that its first edits of large strings make.

mod meter;
mod splits;
mod terms;
mod view;

pub use terms::{Access, SpaceCheck, Terms};

use super::overlay::Overlay;
use super::room::{EntryRoom, UnitLimits};
use super::unit_keys::UnitKeys;
use crate::kv::cost::footprint::Footprint;
use crate::kv::programs::interface::{Allowance, View};
use crate::kv::state::State;
use crate::timer::{Clocks, TimeLimit, Timer, steps_in};
use bytes::Bytes;
use meter::Meter;
use splits::Splits;
use std::cell::Cell;
use synod_paxos::Slot;
use synod_proto::kv::effect::Effects;

/// The Unix times, in microseconds, that the units of one entry may see. Each unit that asks gets the next one.
#[derive(Debug, Default)]
pub(crate) struct UnitTimes {
    pub(crate) next: Cell<u64>,
    pub(crate) end: u64,
}

/// The [`View`] of one program.
pub struct Run<'a> {
    keys: UnitKeys<'a>,
    terms: Terms<'a>,
    meter: Meter,
    random: fastrand::Rng,
    /// `None`: all units see [`Terms::unix_ms`].
    times: Option<&'a UnitTimes>,
    /// The time that this unit has taken from them.
    unit_us: Option<u64>,
    /// Bytes of the effects before this unit.
    unit_start: usize,
    is_conditional: bool,
    /// The number of keys that its finished units have changed: the sum, and the most in one unit.
    changed_keys: usize,
    unit_keys_max: usize,
    /// Whether a unit has emitted a flush. The overlay does not show one, so no further unit runs.
    has_flushed: bool,
    growth: u64,
    /// The sum of the footprints of its finished units, bytes.
    memory_bytes: u64,
    /// `None`: no leader runs the program, so only its terms limit it.
    room: Option<EntryRoom<'a>>,
    limits: UnitLimits,
    /// Whether a unit has reserved its reply.
    has_reply: bool,
    /// These are of the current unit.
    allowance: Allowance,
    removes_data: bool,
    yields_to_deletes: bool,
    footprint: Footprint,
    splits: Splits,
}

/// The result of running a program.
#[derive(Debug)]
pub struct Ran {
    /// The overlay with its effects.
    pub overlay: Overlay,
    /// The encoded effects of its finished units.
    pub encoded: Bytes,
    /// See [`View::mark_conditional`].
    pub is_conditional: bool,
    /// See [`Effects::may_touch_strings`].
    pub may_touch_strings: bool,
    /// The most that they add to the usage, bytes.
    pub growth: u64,
    /// The steps that it took.
    pub steps: u64,
    /// If it stopped with `Stop::Later`: it need not run again before this slot is applied.
    pub waits_for: Slot,
}

/// [`Ran`] without the overlay.
pub(crate) struct Ended {
    pub(crate) encoded: Bytes,
    pub(crate) is_conditional: bool,
    pub(crate) is_divisible: bool,
    pub(crate) may_touch_strings: bool,
    pub(crate) has_flushed: bool,
    pub(crate) steps: u64,
    /// See [`WriteCost::memory_bytes`](crate::kv::WriteCost::memory_bytes).
    pub(crate) memory_bytes: u64,
    pub(crate) waits_for: Slot,
}

impl Ran {
    /// What the log holds of the program, which ran after slot `base`.
    pub fn effects(&self, base: Slot, reply: Option<Bytes>) -> Effects {
        Effects {
            base,
            is_conditional: self.is_conditional,
            is_divisible: false,
            may_touch_strings: self.may_touch_strings,
            encoded: self.encoded.clone(),
            reply,
        }
    }
}

impl<'a> Run<'a> {
    /// Begins a program on `state` and `overlay`.
    pub fn new(state: &'a State, overlay: Overlay, terms: Terms<'a>) -> Run<'a> {
        Run::over(state, Box::new(overlay), terms)
    }

    /// Begins a run of a program on `state`, seen through `overlay`. The overlay is boxed for callers that run many
    /// programs: moving one costs as much as a small command.
    #[inline]
    pub(crate) fn over(state: &'a State, overlay: Box<Overlay>, terms: Terms<'a>) -> Run<'a> {
        let (absent_by, clock) = match terms.access {
            Access::Write(_) => (terms.now, None),
            Access::Read { clock } => (state.log_time(), clock),
        };

        Run {
            keys: UnitKeys::new(state, overlay, terms.slot, absent_by),
            terms,
            meter: Meter {
                unit_steps: terms.unit_steps,
                attempt_steps: terms.unit_steps,
                is_cut_short: false,
                time_limit: None,
                reached: None,
                timer: None,
                check_at: 0,
                spent: 0,
                spent_before: 0,
                waits_by: clock.map(|clock| (clock, state.applied().next())),
                stopped: None,
                waits_for: Slot::ZERO,
            },
            random: fastrand::Rng::with_seed(terms.seed),
            times: None,
            unit_us: None,
            unit_start: 0,
            is_conditional: false,
            changed_keys: 0,
            unit_keys_max: 0,
            has_flushed: false,
            growth: 0,
            memory_bytes: 0,
            room: None,
            limits: UnitLimits::DEFAULT,
            footprint: Footprint::default(),
            splits: Splits::default(),
            has_reply: false,
            allowance: Allowance::Quota,
            removes_data: false,
            yields_to_deletes: false,
        }
    }

    /// Gives each unit its own time. A unit for which none is left waits for the next entry.
    pub(crate) fn set_times(&mut self, times: Option<&'a UnitTimes>) {
        self.times = times;
    }

    /// Makes a unit that needs more than `steps` stop with `Stop::Later`, unless that is its whole budget.
    pub fn limit_attempt(&mut self, steps: u64) {
        self.meter.attempt_steps = steps.min(self.meter.unit_steps);
    }

    /// Whether a unit has stopped at that limit.
    pub(crate) fn is_cut_short(&self) -> bool {
        self.meter.is_cut_short
    }

    /// Limits the program by time instead of steps.
    pub(crate) fn limit_time(&mut self, limit: TimeLimit, clocks: Option<Clocks>) {
        let meter = &mut self.meter;
        meter.unit_steps = limit.steps();
        meter.attempt_steps = limit.steps();
        meter.time_limit = Some(limit);
        meter.timer = clocks.map(|clocks| Timer::start(limit, clocks));
    }

    /// The time limit at which a unit has stopped.
    pub(crate) fn reached_limit(&self) -> Option<TimeLimit> {
        self.meter.reached
    }

    /// Limits the program to the space that its leader has.
    pub(crate) fn set_room(&mut self, room: Option<EntryRoom<'a>>) {
        self.room = room;
    }

    /// Sets how large each unit may be.
    pub(crate) fn set_limits(&mut self, limits: UnitLimits) {
        self.limits = limits;
    }

    /// Ends the program. A unit that has not ended is undone.
    pub fn finish(mut self) -> Ran {
        let Ended { encoded, is_conditional, may_touch_strings, steps, waits_for, .. } = self.end();
        Ran {
            overlay: *self.keys.overlay,
            encoded,
            is_conditional,
            may_touch_strings,
            growth: self.growth,
            steps,
            waits_for,
        }
    }

    /// The same, if [`Run::into_overlay`] follows.
    pub(crate) fn end(&mut self) -> Ended {
        self.undo_unit();
        self.keys.finish();
        let may_touch_strings = self.keys.overlay.effects.may_touch_strings();
        Ended {
            may_touch_strings,
            encoded: self.keys.overlay.effects.take(),
            is_conditional: self.is_conditional,
            is_divisible: self.changed_keys > 1 && self.unit_keys_max == 1,
            has_flushed: self.has_flushed,
            steps: self.meter.timer.map_or(0, |timer| steps_in(timer.elapsed())).max(self.meter.spent),
            memory_bytes: self.memory_bytes,
            waits_for: self.meter.waits_for,
        }
    }

    #[inline]
    pub(crate) fn into_overlay(self) -> Box<Overlay> {
        self.keys.overlay
    }
}
