//! A running program's view: the applied state, seen through an overlay that takes the program's effects. Invariants:
//! * `programs-wait-for-native-writes`: A program reads no key that an open native write may change, and scans past none.
//! * `units-are-bounded`: A unit that exceeds its steps, its bytes of effects, the free memory or the quota has no effect. Once it has met
//!   such a bound, every later call fails too, so no script can catch the error and go on.

use super::overlay::Overlay;
use super::room::{EntryRoom, Progress, UnitLimits};
use super::unit_keys::{Relief, UnitKeys};
use crate::kv::cost::footprint::Footprint;
use crate::kv::data::found::{Found, Value};
use crate::kv::state::State;
use crate::kv::store::databases;
use crate::kv::store::draft::{self, Draft, Drafts, Located};
use crate::kv::tables::key::Key;
use crate::program::{Allowance, BYTES_PER_STEP, Stop, UNIT_STEPS, View, Visitor};
use crate::timer::{Clocks, TimeLimit, Timer, steps_in};
use bytes::Bytes;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Bound;
use synod_paxos::{LogTime, Slot};
use synod_proto::kv::EffectError;
use synod_proto::kv::command::Command;
use synod_proto::kv::effect::{EFFECTS_BYTES_MAX, Effect, Effects};
use synod_proto::versions::Capability;

// Costs in steps. Those of effects include the work of every node that applies them.
const UNIT_COST: u64 = 50;
const LOOKUP_COST: u64 = 15;
const SCANNED_KEY_COST: u64 = 10;
/// The cost of sorting one key of the overlay before a scan. [`CHANGED_KEY_COST`] has already charged for it, but
/// perhaps in an earlier turn, so a scan checks that the sorting fits this attempt.
const SORTED_KEY_COST: u64 = 20;
const EFFECT_COST: u64 = 50;
const CHANGED_KEY_COST: u64 = 100;
const CUT_ELEMENT_COST: u64 = 4;
const FLATTENED_CHANGE_COST: u64 = 50;

/// Decides whether a program may add this many bytes to the usage.
pub type SpaceCheck<'a> = dyn Fn(u64) -> Result<(), Stop> + 'a;

/// The circumstances in which a program runs.
#[derive(Clone, Copy)]
pub struct Terms<'a> {
    /// The slot of the entry that will hold its effects.
    pub slot: Slot,
    /// The log time: for a program that may write, the stamp of that entry.
    pub now: LogTime,
    /// The Unix time in milliseconds.
    pub unix_ms: u64,
    /// The seed of its random numbers.
    pub seed: u64,
    /// The budget of each unit.
    pub unit_steps: u64,
    /// No further unit begins after this many steps.
    pub turn_steps: u64,
    /// Whether it may write.
    pub access: Access<'a>,
}

/// Whether a program may write, and which keys are due for it.
#[derive(Clone, Copy)]
pub enum Access<'a> {
    /// Keys that are due at [`Terms::now`] are absent, as they will be when the entry is applied.
    Write(&'a SpaceCheck<'a>),
    /// `reads-wait-for-expiry`: it waits if it meets a key that is due by the leader's clock, and not yet by the log.
    Read {
        /// The leader's clock; `None` before version 3 of the protocol.
        clock: Option<LogTime>,
    },
}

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
    growth: u64,
    /// `None`: no leader runs the program, so only its terms limit it.
    room: Option<EntryRoom<'a>>,
    limits: UnitLimits,
    /// Whether a unit has reserved its reply.
    has_reply: bool,
    /// These are of the current unit.
    allowance: Allowance,
    removes_data: bool,
    footprint: Footprint,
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
    /// The most that they add to the usage, bytes.
    pub growth: u64,
    /// The steps that it took.
    pub steps: u64,
    /// If it stopped with [`Stop::Later`]: it need not run again before this slot is applied.
    pub waits_for: Slot,
}

/// [`Ran`] without the overlay.
pub(crate) struct Ended {
    pub(crate) encoded: Bytes,
    pub(crate) is_conditional: bool,
    pub(crate) steps: u64,
    pub(crate) waits_for: Slot,
}

/// Counts steps, and remembers why a unit must end.
struct Meter {
    unit_steps: u64,
    /// The part of `unit_steps` that a unit gets in this attempt, and whether one has needed more.
    attempt_steps: u64,
    is_cut_short: bool,
    /// The time limit of a slow unit. `reached` is set once the unit has stopped at a time limit.
    time_limit: Option<TimeLimit>,
    reached: Option<TimeLimit>,
    /// If there is a timer, it limits the unit instead of the sum of its steps. The steps then decide when to read the
    /// clock, which is whenever `spent` reaches `check_at`.
    timer: Option<Timer>,
    check_at: u64,
    /// Steps of the program, and their number when this unit began.
    spent: u64,
    spent_before: u64,
    /// The leader's clock and the next slot, for a read-only program. If the program meets a key that is due by this
    /// clock but not yet by log time, it waits for that slot.
    waits_by: Option<(LogTime, Slot)>,
    stopped: Option<Stop>,
    waits_for: Slot,
}

impl Ran {
    /// What the log holds of the program, which ran after slot `base`.
    pub fn effects(&self, base: Slot, reply: Option<Bytes>) -> Effects {
        Effects { base, is_conditional: self.is_conditional, encoded: self.encoded.clone(), reply }
    }
}

impl Terms<'_> {
    /// The seed for the program of `command`. A checker that runs it again gets the same numbers.
    pub fn seed_of<B>(command: &Command<B>) -> u64 {
        command.writer.id() as u64 ^ command.number.rotate_left(32)
    }

    /// Terms for a program that may write after `state`, with the default budget and unlimited space.
    pub fn after(state: &State, now: LogTime, unix_ms: u64) -> Terms<'static> {
        Terms {
            slot: state.applied().next(),
            now: now.max(state.log_time()),
            unix_ms,
            seed: state.digest(),
            unit_steps: UNIT_STEPS,
            turn_steps: u64::MAX,
            access: Access::Write(&|_| Ok(())),
        }
    }
}

impl<'a> Run<'a> {
    /// Begins a program on `state` and `overlay`.
    pub fn new(state: &'a State, overlay: Overlay, terms: Terms<'a>) -> Run<'a> {
        Run::over(state, Box::new(overlay), terms)
    }

    /// The same for a caller that runs many programs: moving an overlay costs as much as a small command.
    #[inline]
    pub(crate) fn over(state: &'a State, overlay: Box<Overlay>, terms: Terms<'a>) -> Run<'a> {
        let (absent_by, clock) = match terms.access {
            Access::Write(_) => (terms.now, None),
            Access::Read { clock } if state.has(Capability::Timeline) => (state.log_time(), clock),
            Access::Read { .. } => (LogTime(0), None),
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
            growth: 0,
            room: None,
            limits: UnitLimits::DEFAULT,
            footprint: Footprint::default(),
            has_reply: false,
            allowance: Allowance::Quota,
            removes_data: false,
        }
    }

    /// Gives each unit its own time. A unit for which none is left waits for the next entry.
    pub(crate) fn set_times(&mut self, times: Option<&'a UnitTimes>) {
        self.times = times;
    }

    /// Makes a unit that needs more than `steps` stop with [`Stop::Later`], unless that is its whole budget.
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
        (meter.unit_steps, meter.attempt_steps) = (limit.steps(), limit.steps());
        (meter.time_limit, meter.timer) = (Some(limit), clocks.map(|clocks| Timer::start(limit, clocks)));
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

    fn effect_bytes(&self) -> usize {
        self.keys.overlay.effects.as_bytes().len()
    }

    /// Whether the memory suffices for this unit, if the log holds `reply_bytes` beside its effects.
    fn check_memory(&self, reply_bytes: usize) -> Result<(), Stop> {
        let logged_bytes = self.effect_bytes() - self.unit_start + reply_bytes;
        self.limits.check_memory(self.footprint.total(logged_bytes, self.keys.usage_before()))
    }

    /// Ends the program. A unit that has not ended is undone.
    pub fn finish(mut self) -> Ran {
        let Ended { encoded, is_conditional, steps, waits_for } = self.end();
        Ran { overlay: *self.keys.overlay, encoded, is_conditional, growth: self.growth, steps, waits_for }
    }

    /// The same, if [`Run::into_overlay`] follows.
    pub(crate) fn end(&mut self) -> Ended {
        self.undo_unit();
        self.keys.finish();
        Ended {
            encoded: self.keys.overlay.effects.take(),
            is_conditional: self.is_conditional,
            steps: self.meter.timer.map_or(0, |timer| steps_in(timer.elapsed())).max(self.meter.spent),
            waits_for: self.meter.waits_for,
        }
    }

    #[inline]
    pub(crate) fn into_overlay(self) -> Box<Overlay> {
        self.keys.overlay
    }

    /// Charges for an access to a key, and checks that no open native write may change it.
    #[inline]
    fn touch(&mut self, at: Located<'_>, steps: u64) -> Result<(), Stop> {
        self.meter.spend(steps + steps_for(at.key.len()))?;
        let is_leased = |_: &Slot| self.keys.stored(at).is_some_and(|found| found.lease.is_some());
        let overlay = &self.keys.overlay;
        if let Some(slot) = overlay.mark_of(at.key).max(overlay.lease_mark().filter(is_leased)) {
            return Err(self.meter.wait_for(slot));
        }
        self.keys.rest(at);
        Ok(())
    }

    /// Finds a key in order to read it.
    #[inline]
    fn open<'k>(&mut self, key: &'k [u8], steps: u64) -> Result<Located<'k>, Stop> {
        let at = self.keys.locate(key);
        self.touch(at, steps).map(|()| at)
    }

    /// Enforces the limit on a collection's layers, by waiting or by flattening them. Must precede each change of an
    /// element.
    fn bound_layers(&mut self, at: Located<'_>) -> Result<(), Stop> {
        match self.keys.relief(at) {
            None => Ok(()),
            Some(Relief::Wait(slot)) => Err(self.meter.wait_for(slot)),
            Some(Relief::Flatten(changes)) => {
                self.meter.spend(FLATTENED_CHANGE_COST * changes as u64).map(|()| self.keys.flatten(at))
            }
        }
    }

    /// Adds `effect` to those of the program, within the unit's limits. `work`: see [`Run::cost`].
    fn log(&mut self, effect: Effect<'_>, work: u64) -> Result<(), Stop> {
        self.footprint.add(effect, work * BYTES_PER_STEP as u64);
        let before = self.effect_bytes();
        self.keys.overlay.effects.push(effect).map_err(Stop::Invalid)?;
        let after = self.effect_bytes();
        if after > EFFECTS_BYTES_MAX && self.unit_start > 0 {
            return Err(self.meter.stop(Stop::Later)); // a large unit must be the first of its program
        }
        let checked = self.limits.check_effects(after).and_then(|()| self.check_memory(0));
        checked.map_err(|stop| self.meter.stop(stop))?;
        self.meter.spend(4 * steps_for(after - before))
    }

    /// The steps of `effect` that depend on the current value of `key`, which for a copy is its source.
    fn cost(&self, effect: Effect<'_>, key: Located<'_>, is_first: bool) -> u64 {
        let value_of = |key| self.keys.find(key).map(|found| found.value);
        // The state copies and hashes a whole string, whichever part of it changes.
        let string_steps = |key| match value_of(key) {
            Some(Value::String(value)) => 2 * steps_for(value.len()),
            _ => 0,
        };
        match effect {
            Effect::Copy { .. } => string_steps(key),
            Effect::Write { offset, .. } if is_first => string_steps(key).max(2 * steps_for(offset as usize)),
            Effect::Write { offset, .. } => (2 * steps_for(offset as usize)).saturating_sub(string_steps(key)),
            Effect::SetDeadline { .. } if is_first => string_steps(key),
            Effect::Cut { rank, count, .. } => match value_of(key) {
                Some(Value::Collection { elements, .. }) if !elements.is_empty() => {
                    let length = elements.len() as u64;
                    let each = CUT_ELEMENT_COST + steps_for((elements.bytes() / length) as usize);
                    count.min(length.saturating_sub(rank)) * each
                }
                _ => 0,
            },
            Effect::Put { .. }
            | Effect::SetDeadline { .. }
            | Effect::Remove { .. }
            | Effect::Create { .. }
            | Effect::Insert { .. }
            | Effect::Publish { .. }
            | Effect::ShardPublish { .. }
            | Effect::Event { .. } => 0,
        }
    }

    /// Whether one of the absent keys was removed after its revision. They take one pass over the recent changes.
    fn any_removed(&mut self, absent: &BTreeMap<&[u8], u64>) -> Result<bool, Stop> {
        let Some(oldest) = absent.values().min() else {
            return Ok(false);
        };
        let Some(mut changes) = self.keys.state.changes_after(*oldest) else {
            return Ok(true);
        };
        self.meter.spend(2 * changes.len() as u64)?;
        Ok(changes.any(|change| absent.get(change.key()).is_some_and(|after| change.revision() > *after)))
    }
}

impl View for Run<'_> {
    fn now(&self) -> LogTime {
        self.terms.now
    }

    fn unix_ms(&self) -> u64 {
        self.terms.unix_ms
    }

    fn unix_us(&mut self) -> Result<u64, Stop> {
        match (self.unit_us, self.times) {
            (Some(time), _) => Ok(time),
            (None, None) => Ok(self.terms.unix_ms.saturating_mul(1_000)),
            (None, Some(times)) if times.next.get() >= times.end => Err(self.meter.stop(Stop::Later)),
            (None, Some(times)) => Ok(*self.unit_us.insert(times.next.replace(times.next.get() + 1))),
        }
    }

    fn random(&mut self) -> u64 {
        self.random.u64(..)
    }

    fn get(&mut self, key: &[u8]) -> Result<Option<Found<'_>>, Stop> {
        let at = self.open(key, LOOKUP_COST)?;
        let found = self.keys.find(at);
        found.map_or(Ok(()), |found| self.meter.check_deadline(found))?;
        Ok(found)
    }

    fn prefetch<'e>(&'e self, elements: &mut dyn Iterator<Item = (&'e [u8], &'e [u8])>) {
        self.keys.state.store().prefetch_elements(elements);
    }

    fn scan(&mut self, bounds: (Bound<&[u8]>, Bound<&[u8]>), visit: &mut Visitor<'_>) -> Result<(), Stop> {
        self.meter.spend(LOOKUP_COST)?;
        if is_empty(bounds) {
            return Ok(());
        }
        self.meter.expect(SORTED_KEY_COST * self.keys.overlay.keys.unsorted() as u64)?;
        self.keys.overlay.keys.sort();
        let (keys, meter) = (&self.keys, &mut self.meter);
        let mark = keys.overlay.first_mark(bounds);
        let store = keys.state.store();
        let mut stored = store.range(bounds).peekable();
        let mut pending = keys.overlay.keys.range(bounds).peekable();
        loop {
            let is_first = |(key, _): &(&Key, _)| stored.peek().is_none_or(|(other, _)| ***key <= **other);
            let (key, found, open) = if let Some((key, pending)) = pending.next_if(is_first) {
                stored.next_if(|(other, _)| **other == **key);
                (&**key, pending.draft.as_ref().map(|draft| draft.found(store.leases())), Some(pending))
            } else if let Some((key, stored)) = stored.next() {
                (key, Some(store.found(stored)), None)
            } else {
                break;
            };
            if mark.is_some_and(|(marked, _)| marked <= key) {
                break;
            }
            meter.spend(SCANNED_KEY_COST)?;
            if let Some(slot) = keys.overlay.lease_mark()
                && found.is_some_and(|found| found.lease.is_some())
            {
                return Err(meter.wait_for(slot));
            }
            if let Some(found) = found.filter(|found| !found.is_due(keys.absent_by)) {
                meter.check_deadline(found)?;
                let mut resting = open.filter(|_| matches!(found.value, Value::Collection { .. })).cloned();
                resting.iter_mut().for_each(|pending| pending.rest(key, keys.state));
                let value =
                    resting.as_ref().and_then(|pending| pending.draft.as_ref()).map_or(found.value, Draft::value);
                if visit(key, Found { value, ..found }).is_break() {
                    return Ok(());
                }
            }
        }
        mark.map_or(Ok(()), |(_, slot)| Err(meter.wait_for(slot)))
    }

    fn count_keys(&mut self, db: u8) -> Result<Option<u64>, Stop> {
        let (keys, meter) = (&self.keys, &mut self.meter);
        meter.spend(LOOKUP_COST)?;
        let mark = keys.overlay.first_mark((Bound::Unbounded, Bound::Unbounded));
        if let Some(slot) = mark.map(|(_, slot)| slot).max(keys.overlay.lease_mark()) {
            return Err(meter.wait_for(slot));
        }
        let store = keys.state.store();
        let is_in_db = |key: &[u8]| databases::split(key).0 == db;
        let is_present = |found: Option<Found<'_>>| found.is_some_and(|found| !found.is_due(keys.absent_by));
        let mut count = store.key_counts()[usize::from(db)].keys;
        let latest = meter.waits_by.map_or(keys.absent_by, |(clock, _)| clock.max(keys.absent_by));
        for (key, stored) in store.due_keys(latest) {
            meter.spend(SCANNED_KEY_COST)?;
            match is_in_db(key).then(|| store.found(stored)) {
                Some(found) if found.is_due(keys.absent_by) => count -= 1,
                Some(found) => meter.check_deadline(found)?,
                None => {}
            }
        }
        for (key, pending) in keys.overlay.keys.iter() {
            meter.spend(LOOKUP_COST)?;
            if is_in_db(key) {
                count += u64::from(is_present(pending.draft.as_ref().map(|draft| draft.found(store.leases()))));
                count -= u64::from(is_present(store.get(key).map(|stored| store.found(stored))));
            }
        }
        Ok(Some(count))
    }

    fn draw_key(&mut self) -> Result<Option<&[u8]>, Stop> {
        self.meter.spend(LOOKUP_COST)?;
        Ok(self.keys.state.store().draw_key(self.random.u64(..)))
    }

    fn any_changed(&mut self, keys: &[(Bytes, u64)]) -> Result<bool, Stop> {
        let state = self.keys.state;
        let mut absent = BTreeMap::new();
        for (key, revision) in keys {
            let at = self.open(key, LOOKUP_COST)?;
            // A revision that this node has not reached means that the client's node is ahead. If entries are open,
            // wait for them. If none are, this node cannot be the leader any more.
            let is_ahead = *revision > state.revision();
            if is_ahead && state.applied().next() < self.terms.slot {
                return Err(self.meter.wait_for(state.applied().next()));
            }
            if is_ahead || at.place.is_some() {
                return Ok(true);
            }
            match state.store().get(key) {
                Some(stored) if stored.version() > *revision || state.store().is_due(stored, self.keys.absent_by) => {
                    return Ok(true);
                }
                Some(stored) => self.meter.check_deadline(state.store().found(stored))?,
                None => {
                    let oldest = absent.entry(&**key).or_insert(*revision);
                    *oldest = *revision.min(oldest);
                }
            }
        }
        self.any_removed(&absent)
    }

    fn emit(&mut self, effect: Effect<'_>) -> Result<(), Stop> {
        self.meter.spend(EFFECT_COST)?;
        if let Access::Read { .. } = self.terms.access {
            return Err(Stop::ReadOnly);
        }
        effect.check().map_err(Stop::Invalid)?;
        if effect.is_large() && !self.keys.state.has(Capability::LargeValues) {
            return Err(Stop::Invalid(EffectError::NeedsUpgrade));
        }
        match effect {
            Effect::ShardPublish { .. } if !self.keys.state.has(Capability::Redis72) => {
                return Err(Stop::Unsupported("sharded Pub/Sub needs protocol version 4: run synod finish-upgrade"));
            }
            Effect::Put { .. }
            | Effect::Write { .. }
            | Effect::SetDeadline { .. }
            | Effect::Remove { .. }
            | Effect::Copy { .. }
            | Effect::Create { .. }
            | Effect::Insert { .. }
            | Effect::Cut { .. }
            | Effect::Publish { .. }
            | Effect::ShardPublish { .. }
            | Effect::Event { .. } => {}
        }
        let Some(key) = effect.changed_key() else { return self.log(effect, 0) };
        let at = self.keys.locate(key);
        let (source, changes_elements, removes_data) = match effect {
            Effect::Copy { from, .. } => (self.open(from, 0)?, false, false),
            Effect::Insert { .. } => (at, true, false),
            Effect::Cut { .. } => (at, true, true),
            Effect::Remove { .. } => (at, false, true),
            Effect::Put { .. }
            | Effect::Write { .. }
            | Effect::SetDeadline { .. }
            | Effect::Create { .. }
            | Effect::Publish { .. }
            | Effect::ShardPublish { .. }
            | Effect::Event { .. } => (at, false, false),
        };
        let is_first = !self.keys.has_changed(at);
        let work = self.cost(effect, source, is_first);
        self.touch(at, work + if is_first { CHANGED_KEY_COST } else { 0 })?;
        if is_first {
            self.footprint.add_key();
        }
        if changes_elements {
            self.bound_layers(at)?;
        }
        self.log(effect, work)?;
        self.removes_data |= removes_data;
        draft::apply(effect, at, &mut self.keys);
        Ok(())
    }

    fn mark_consuming(&mut self) {
        self.removes_data = true;
    }

    fn mark_conditional(&mut self) {
        self.is_conditional = true;
    }

    fn spend(&mut self, steps: u64) -> Result<(), Stop> {
        self.meter.spend(steps)
    }

    fn charge(&mut self, steps: u64) {
        self.meter.spent += steps;
    }

    fn expect(&mut self, steps: u64) -> Result<(), Stop> {
        self.meter.expect(steps)
    }

    fn is_short_attempt(&self) -> bool {
        self.meter.attempt_steps < self.meter.unit_steps
    }

    fn timer(&self) -> Option<Timer> {
        self.meter.timer
    }

    fn steps_left(&self) -> u64 {
        self.meter.left()
    }

    fn heap_bytes(&self) -> usize {
        self.limits.heap_bytes()
    }

    fn heap_limit(&self) -> Stop {
        self.limits.heap_limit()
    }

    fn check_reply(&self, bytes: usize) -> Result<(), Stop> {
        self.limits.check_reply(bytes)
    }

    fn begin_unit(&mut self) -> Result<(), Stop> {
        self.undo_unit();
        self.unit_us = None;
        let meter = &mut self.meter;
        if meter.spent >= self.terms.turn_steps || meter.stopped == Some(Stop::Later) {
            return Err(meter.stop(Stop::Later));
        }
        meter.stopped = None;
        meter.spent += UNIT_COST;
        meter.spent_before = meter.spent;
        Ok(())
    }

    fn allow(&mut self, allowance: Allowance) {
        self.allowance = allowance;
    }

    fn reserve_reply(&mut self, bytes: usize) -> Result<(), Stop> {
        // A unit that was already stopped must fail with that error, not with a quota error, so its growth is ignored.
        let growth = if self.meter.stopped.is_none() { self.keys.growth() } else { 0 };
        let progress = Progress {
            effect_bytes: self.effect_bytes(),
            reply_bytes: bytes,
            data_bytes: if growth > 0 { self.growth + growth } else { 0 },
            allowance: self.allowance,
            has_earlier_units: self.has_reply,
            removes_data: self.removes_data,
        };
        if let Some(room) = self.room {
            room.check(progress, &self.limits)?;
            if room.logs_reply(progress.effect_bytes, bytes, &self.limits) {
                self.check_memory(bytes)?;
            }
        }
        self.has_reply = true;
        Ok(())
    }

    fn end_unit(&mut self) -> Result<(), Stop> {
        let growth = self.keys.growth();
        let checked = match (&self.meter.stopped, self.terms.access) {
            (Some(stop), _) => Err(stop.clone()),
            (None, Access::Write(has_space)) if growth > 0 => has_space(self.growth + growth),
            (None, _) => Ok(()),
        };
        if checked.is_ok() {
            self.growth += growth;
            self.unit_start = self.effect_bytes();
            self.keys.commit();
        }
        self.undo_unit();
        checked
    }

    fn undo_unit(&mut self) {
        if self.effect_bytes() > self.unit_start {
            self.keys.overlay.effects.truncate(self.unit_start);
        }
        self.keys.undo();
        (self.allowance, self.removes_data, self.footprint) = (Allowance::Quota, false, Footprint::default());
    }
}

impl Meter {
    fn left(&self) -> u64 {
        let spent = if self.timer.is_some() { 0 } else { self.spent - self.spent_before };
        self.attempt_steps.saturating_sub(spent)
    }

    fn expect(&mut self, steps: u64) -> Result<(), Stop> {
        if let Some(stop) = &self.stopped {
            return Err(stop.clone());
        }
        if steps > self.left() && self.attempt_steps < self.unit_steps {
            self.is_cut_short = true;
            return Err(self.stop(Stop::Later));
        }
        Ok(())
    }

    #[inline]
    fn spend(&mut self, steps: u64) -> Result<(), Stop> {
        if self.stopped.is_some() || self.timer.is_some() || steps > self.left() {
            self.check(steps)?;
        }
        self.spent += steps;
        Ok(())
    }

    #[cold]
    fn check(&mut self, steps: u64) -> Result<(), Stop> {
        self.expect(steps)?;
        // Work is charged before it is done. So work that exceeds the budget never runs, and is not added to `spent`.
        if let Some(timer) = self.timer.as_ref().filter(|_| self.spent.saturating_add(steps) >= self.check_at) {
            timer.check(steps).map_err(|limit| self.reach(limit))?;
            self.check_at = self.spent + steps + Timer::CHECK_STEPS;
        }
        if steps > self.left() {
            return Err(match self.time_limit {
                Some(limit) => self.reach(limit),
                None => self.stop(Stop::Steps(self.unit_steps)),
            });
        }
        Ok(())
    }

    fn reach(&mut self, limit: TimeLimit) -> Stop {
        self.reached = Some(limit);
        self.stop(Stop::Time(limit))
    }

    fn stop(&mut self, stop: Stop) -> Stop {
        self.stopped.insert(stop).clone()
    }

    fn wait_for(&mut self, slot: Slot) -> Stop {
        self.waits_for = self.waits_for.max(slot);
        self.stop(Stop::Later)
    }

    fn check_deadline(&mut self, found: Found<'_>) -> Result<(), Stop> {
        match self.waits_by {
            Some((clock, slot)) if found.is_due(clock) => Err(self.wait_for(slot)),
            _ => Ok(()),
        }
    }
}

fn steps_for(bytes: usize) -> u64 {
    (bytes / BYTES_PER_STEP) as u64
}

/// Whether no key is within the bounds. A `BTreeMap` panics at such bounds.
fn is_empty(bounds: (Bound<&[u8]>, Bound<&[u8]>)) -> bool {
    match bounds {
        (Bound::Included(start), Bound::Included(end)) => start > end,
        (Bound::Included(start) | Bound::Excluded(start), Bound::Included(end) | Bound::Excluded(end)) => start >= end,
        _ => false,
    }
}
