//! What each call of a running program does, and how many steps it costs.

use super::splits::Splits;
use super::{Access, Run};
use crate::kv::cost::footprint::Footprint;
use crate::kv::cost::limit_growth::LimitGrowth;
use crate::kv::data::found::{Found, Value};
use crate::kv::data::paged::{LARGE_STRING_BYTES_MIN, PAGE_BYTES, PagedString};
use crate::kv::data::stored::Stored;
use crate::kv::programs::interface::{Allowance, BYTES_PER_STEP, Element, Stop, StringRef, View, Visitor};
use crate::kv::programs::room::ProgramSoFar;
use crate::kv::programs::unit_keys::Relief;
use crate::kv::store::databases;
use crate::kv::store::draft::{self, Draft, Drafts, Located};
use crate::kv::tables::key::Key;
use crate::timer::Timer;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::{Bound, Range};
use synod_paxos::{LogTime, Slot};
use synod_proto::kv::effect::{EFFECTS_BYTES_MAX, Effect};
use synod_proto::kv::{ActionError, Deadline, lock};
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
/// The highest cost of copying and hashing a string. It keeps a change of the longest one from being a slow unit.
const STRING_COST_MAX: u64 = 900_000;

/// A larger element is not part of a run, whose size is checked only after it has been copied.
const RUN_ELEMENT_BYTES_MAX: usize = 512;

/// The part of an effect's cost that depends on the value of its key.
#[derive(Clone, Copy, Default)]
struct Cost {
    steps: u64,
    /// The memory that every node needs for strings until the effect is applied, bytes.
    held_bytes: u64,
    /// The length of the stored string that the effect splits; 0: it splits none.
    split_bytes: usize,
}

impl Cost {
    /// The cost of copying and hashing `processed_bytes` of a string, of which `copied_bytes` remain beside the stored value.
    fn of_string(processed_bytes: usize, copied_bytes: usize) -> Cost {
        Cost { steps: 2 * steps_for(processed_bytes), held_bytes: 2 * copied_bytes as u64, split_bytes: 0 }
    }

    fn of_copy(bytes: usize) -> Cost {
        Cost::of_string(bytes, bytes)
    }
}

impl Run<'_> {
    fn effect_bytes(&self) -> usize {
        self.keys.overlay.effects.as_bytes().len()
    }

    /// The memory that this unit takes at a node, if the log holds `reply_bytes` beside its effects.
    #[inline]
    fn footprint_bytes(&self, reply_bytes: usize) -> u64 {
        let logged_bytes = self.effect_bytes() - self.unit_start + reply_bytes;
        self.footprint.total(logged_bytes, self.keys.usage_before())
    }

    /// What this unit adds below each limit, and how far it may exceed them. A unit that was stopped adds nothing.
    fn limit_growth(&self) -> (LimitGrowth, Allowance) {
        if self.meter.stopped.is_some() {
            return (LimitGrowth::default(), self.allowance);
        }
        let adds_only_ttls = self.keys.has_added_only_ttls(self.keys.growth());
        (self.keys.limit_growth(), if adds_only_ttls { Allowance::FirstTtl } else { self.allowance })
    }

    fn check_memory(&self, reply_bytes: usize) -> Result<(), Stop> {
        self.limits.check_memory(self.footprint_bytes(reply_bytes))
    }

    /// Stops a leader's unit whose [splits](super::splits) have grown too large, until the state has made them.
    #[cold]
    fn check_splits(&mut self) -> Result<(), Stop> {
        let fits_memory = self.limits.check_memory(self.footprint_bytes(0) + self.splits.bytes).is_ok();
        if self.room.is_none() || (fits_memory && !self.splits.exceed_attempt()) {
            return Ok(());
        }

        let splits = std::mem::take(&mut self.splits);
        self.keys.overlay.keys_to_split.extend(splits.keys);
        Err(self.meter.wait_for(splits.open_slot))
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
        self.touch(at, steps)?;
        Ok(at)
    }

    /// Enforces the limit on a collection's layers, by waiting or by flattening them. Must precede each change of an
    /// element.
    fn bound_layers(&mut self, at: Located<'_>, run_len: usize) -> Result<(), Stop> {
        match self.keys.relief(at, run_len) {
            None => Ok(()),
            Some(Relief::Wait(slot)) => Err(self.meter.wait_for(slot)),
            Some(Relief::Flatten(changes)) => {
                self.meter.spend(FLATTENED_CHANGE_COST * changes as u64)?;
                self.keys.flatten(at);
                Ok(())
            }
        }
    }

    /// Adds `effect` to those of the program, within the unit's limits. `held_bytes`: see [`Cost`].
    fn log(&mut self, effect: Effect<'_>, held_bytes: u64) -> Result<(), Stop> {
        self.footprint.add(effect, held_bytes);
        let before = self.effect_bytes();
        self.keys.overlay.effects.push(effect).map_err(Stop::Invalid)?;
        self.check_logged(before)
    }

    /// Charges for the effects after the first `before` bytes, and checks the unit's limits.
    #[inline(always)]
    fn check_logged(&mut self, before: usize) -> Result<(), Stop> {
        let after = self.effect_bytes();
        if after > EFFECTS_BYTES_MAX && self.unit_start > 0 {
            return Err(self.meter.stop(Stop::Later)); // a large unit must be the first of its program
        }
        self.limits.check_effects(after).map_err(|stop| self.meter.stop(stop))?;
        self.check_memory(0).map_err(|stop| self.meter.stop(stop))?;
        if !self.splits.is_empty() {
            self.check_splits()?;
        }
        self.meter.spend(4 * steps_for(after - before))
    }

    /// What `effect` costs by the current value of `key`, which for a copy is its source. `is_first`: this is the unit's first
    /// change of the key.
    fn cost(&self, effect: Effect<'_>, key: Located<'_>, is_first: bool) -> Cost {
        let value_of = |key| self.keys.find(key).map(|found| found.value);
        let string_of = |key| value_of(key).and_then(Value::string).unwrap_or_default();

        match effect {
            Effect::Copy { .. } => Cost::of_copy(string_of(key).len()),
            Effect::Write { offset, part, .. } => {
                self.write_cost(key, string_of(key), offset as usize..offset as usize + part.len(), is_first)
            }
            Effect::SetDeadline { .. } if is_first => match string_of(key) {
                StringRef::Paged(string) if self.has_sum(key, string) => Cost::default(),
                // The state hashes a large string, but does not copy it.
                string if string.len() >= LARGE_STRING_BYTES_MIN => Cost::of_string(string.len(), 0),
                string => Cost::of_copy(string.len()),
            },
            Effect::Cut { rank, count, .. } => match value_of(key) {
                Some(Value::Collection { elements, .. }) if !elements.is_empty() => {
                    let length = elements.len() as u64;
                    let each = CUT_ELEMENT_COST + steps_for((elements.bytes() / length) as usize);
                    Cost { steps: count.min(length.saturating_sub(rank)) * each, ..Cost::default() }
                }
                _ => Cost::default(),
            },
            Effect::Put { .. }
            | Effect::SetDeadline { .. }
            | Effect::Remove { .. }
            | Effect::Create { .. }
            | Effect::SetKind { .. }
            | Effect::Insert { .. }
            | Effect::Publish { .. }
            | Effect::ShardPublish { .. }
            | Effect::Flush { .. }
            | Effect::FlushRecord { .. }
            | Effect::Event { .. } => Cost::default(),
        }
    }

    /// What a write into `range` of `string` costs beside its own bytes. A unit pays once for each page that it changes, and
    /// for the gap before `range`. If the state will split or hash the whole string, that takes steps, but no more memory.
    fn write_cost(&self, key: Located<'_>, string: StringRef<'_>, range: Range<usize>, is_first: bool) -> Cost {
        let length = string.len();
        let gap = range.start.saturating_sub(length);

        let is_stored = |stored: &Stored| stored.string().is_same_unsplit(string);
        if string.unsplit().is_some() && self.keys.state.store().get(key.key).is_some_and(is_stored) {
            return Cost { split_bytes: length, ..Cost::of_string(length + gap, PAGE_BYTES + gap) };
        }

        // The pages between these two are paid for by the bytes that the write carries.
        let ends = [range.start, range.end.saturating_sub(1)];
        match string {
            StringRef::Paged(string) if string.whole().is_some() => Cost::of_copy(length + gap),
            StringRef::Paged(string) if !is_first && ends.iter().all(|end| string.owns_page_at(*end)) => {
                Cost::of_copy(gap)
            }
            StringRef::Paged(string) if !is_first || self.has_sum(key, string) => Cost::of_copy(PAGE_BYTES + gap),
            StringRef::Paged(_) => Cost::of_string(length + gap, PAGE_BYTES + gap),
            StringRef::Flat(_) if is_first => Cost::of_copy(length + gap),
            StringRef::Flat(_) => Cost::of_copy(gap),
        }
    }

    /// Whether the state will hash only the changed pages of `string`, the value of `key`. A string that was paged under an
    /// earlier version gets its sum at its next change. If the key is in the overlay, that change has been charged.
    fn has_sum(&self, key: Located<'_>, string: &PagedString) -> bool {
        string.sum().is_some() || key.place.is_some()
    }

    /// Whether `effect` would detach the held lock at `key` from its lease.
    fn detaches_lock(&self, effect: Effect<'_>, key: Located<'_>) -> bool {
        matches!(effect, Effect::SetDeadline { deadline: Deadline::Never | Deadline::At(_), .. })
            && lock::keeps_its_lease(key.key)
            && self.keys.find(key).is_some_and(|found| found.lease.is_some())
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

        // The delete of a key that was flushed before it was watched changes nothing that the client could see.
        Ok(changes.any(|change| {
            let Some(&after) = absent.get(change.key()) else { return false };
            change.revision() > after && change.flushed_after().is_none_or(|before_flush| before_flush >= after)
        }))
    }
}

impl View for Run<'_> {
    fn now(&self) -> LogTime {
        self.terms.now
    }

    fn absent_by(&self) -> LogTime {
        self.keys.absent_by
    }

    fn is_due(&mut self, deadline: LogTime) -> Result<bool, Stop> {
        if deadline <= self.keys.absent_by {
            return Ok(true);
        }
        self.meter.check_deadline(Some(deadline))?;
        Ok(false)
    }

    fn has(&self, capability: Capability) -> bool {
        self.keys.state.has(capability)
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
        found.map_or(Ok(()), |found| self.meter.check_deadline(found.deadline))?;
        Ok(found)
    }

    fn prefetch<'e>(&'e self, elements: &mut dyn Iterator<Item = (&'e [u8], &'e [u8])>) {
        self.keys.state.store().prefetch_elements(elements);
    }

    fn prefetch_keys(&self, keys: &mut dyn Iterator<Item = &[u8]>) {
        self.keys.state.prefetch_keys(keys);
    }

    fn scan(&mut self, bounds: (Bound<&[u8]>, Bound<&[u8]>), visit: &mut Visitor<'_>) -> Result<(), Stop> {
        self.meter.spend(LOOKUP_COST)?;
        if is_empty(bounds) {
            return Ok(());
        }

        self.meter.expect(SORTED_KEY_COST * self.keys.overlay.keys.unsorted() as u64)?;
        self.keys.overlay.keys.sort();

        let keys = &self.keys;
        let meter = &mut self.meter;
        let mark = keys.overlay.first_mark(bounds);
        let store = keys.state.store();
        let mut stored = store.unflushed_range(bounds).peekable();
        let mut pending = keys.overlay.keys.range(bounds).peekable();
        loop {
            // Merge the two sorted sequences. If both have a key, the overlay hides the stored one.
            let is_first = |(key, _): &(&Key, _)| stored.peek().is_none_or(|(other, _)| ***key <= **other);
            let (key, found, open) = if let Some((key, pending)) = pending.next_if(is_first) {
                stored.next_if(|(other, _)| **other == **key);
                (&**key, pending.draft.as_ref().map(|draft| draft.found(store.leases())), Some(pending))
            } else if let Some((key, stored)) = stored.next() {
                (key, Some(store.found(stored)), None)
            } else {
                break;
            };

            // An open native write may change the marked key, so the scan stops there, and waits below.
            if mark.is_some_and(|(marked, _)| marked <= key) {
                break;
            }
            meter.spend(SCANNED_KEY_COST)?;
            // An open write may change a lease, and with it any key that has one.
            if let Some(slot) = keys.overlay.lease_mark()
                && found.is_some_and(|found| found.lease.is_some())
            {
                return Err(meter.wait_for(slot));
            }

            if let Some(found) = found.filter(|found| !found.is_due(keys.absent_by)) {
                meter.check_deadline(found.deadline)?;
                // A collection in the overlay may be only layers of changes. To be readable, a clone of them is
                // attached to the stored collection (`layers-rest-on-the-state`).
                let mut resting = if matches!(found.value, Value::Collection { .. }) {
                    open.cloned()
                } else {
                    None
                };
                if let Some(pending) = &mut resting {
                    pending.rest(key, keys.state);
                }
                let value =
                    resting.as_ref().and_then(|pending| pending.draft.as_ref()).map_or(found.value, Draft::value);
                if visit(key, Found { value, ..found }).is_break() {
                    return Ok(());
                }
            }
        }

        // The scan has reached a key that an open native write may change (`programs-wait-for-native-writes`).
        if let Some((_, slot)) = mark {
            return Err(meter.wait_for(slot));
        }
        Ok(())
    }

    fn count_keys(&mut self, db: u8) -> Result<Option<u64>, Stop> {
        let keys = &self.keys;
        let meter = &mut self.meter;
        meter.spend(LOOKUP_COST)?;
        // Any open native write may change the count, so wait for it (`programs-wait-for-native-writes`).
        let mark = keys.overlay.first_mark((Bound::Unbounded, Bound::Unbounded));
        if let Some(slot) = mark.map(|(_, slot)| slot).max(keys.overlay.lease_mark()) {
            return Err(meter.wait_for(slot));
        }

        let store = keys.state.store();
        let is_in_db = |key: &[u8]| databases::owner(key) == Some(db);
        let is_present = |found: Option<Found<'_>>| found.is_some_and(|found| !found.is_due(keys.absent_by));
        let mut count = store.key_counts()[usize::from(db)].keys;

        // The store's count includes keys that are due but not yet removed, unless they are flushed.
        let latest = meter.waits_by.map_or(keys.absent_by, |(clock, _)| clock.max(keys.absent_by));
        for (key, stored) in store.due_keys(latest) {
            meter.spend(SCANNED_KEY_COST)?;
            match (is_in_db(key) && store.flushes.of(stored).is_none()).then(|| store.found(stored)) {
                Some(found) if found.is_due(keys.absent_by) => count -= 1,
                Some(found) => meter.check_deadline(found.deadline)?,
                None => {}
            }
        }

        // A key in the overlay counts in place of the stored one.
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
        Ok(self.keys.state.draw(self.random.u64(..)).map(|(key, _)| key))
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
            // A key that has a place in the overlay was changed by a program whose entry is not applied yet.
            if is_ahead || at.place.is_some() {
                return Ok(true);
            }

            match state.store().get(key) {
                Some(stored) if stored.version() > *revision => return Ok(true),
                // A key that was flushed before it was watched has been absent all along.
                Some(stored) if state.store().flushes.of(stored).is_some_and(|flush| flush.revision < *revision) => {}
                Some(stored) => {
                    let of_fields = stored.field_ttls().and_then(|ttls| ttls.first_deadline());
                    if let Some(deadline) = state.deadline(stored).into_iter().chain(of_fields).min()
                        && self.is_due(deadline)?
                    {
                        return Ok(true);
                    }
                }
                // An absent key may have been removed since. All such keys are checked together below.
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
        match effect {
            // An undo returns to the revision before the program, so no earlier unit may have changed a key.
            Effect::FlushRecord { .. } if self.unit_start > 0 => return Err(self.meter.stop(Stop::Later)),
            Effect::Flush { .. } | Effect::FlushRecord { .. } => {
                self.removes_data = true;
                self.has_flushed = true;
            }
            Effect::Put { .. }
            | Effect::Write { .. }
            | Effect::SetDeadline { .. }
            | Effect::Remove { .. }
            | Effect::Copy { .. }
            | Effect::Create { .. }
            | Effect::SetKind { .. }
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
            | Effect::SetKind { .. }
            | Effect::Publish { .. }
            | Effect::ShardPublish { .. }
            | Effect::Flush { .. }
            | Effect::FlushRecord { .. }
            | Effect::Event { .. } => (at, false, false),
        };

        let is_first = !self.keys.has_changed(at);
        let cost = self.cost(effect, source, is_first);
        let steps = if changes_elements { cost.steps } else { cost.steps.min(STRING_COST_MAX) };
        self.touch(at, steps + if is_first { CHANGED_KEY_COST } else { 0 })?;
        if self.detaches_lock(effect, at) {
            return Err(Stop::Unsupported(ActionError::HeldLock.words()));
        }
        if is_first {
            self.footprint.add_key();
        }
        if changes_elements {
            self.bound_layers(at, 0)?;
        }
        if cost.split_bytes > 0 {
            self.splits.add(key, cost.split_bytes, self.keys.open_slot(at));
        }

        self.log(effect, cost.held_bytes)?;
        self.removes_data |= removes_data;
        draft::apply(effect, at, &mut self.keys);
        Ok(())
    }

    fn insert_all(&mut self, key: &[u8], mut elements: &[Element<'_>]) -> Result<(), Stop> {
        while let [(subkey, value), rest @ ..] = elements {
            // The first element of each run makes the checks that concern the key.
            self.emit(Effect::Insert { key, subkey, value })?;

            let small = rest.iter().take_while(|(subkey, value)| subkey.len() + value.len() <= RUN_ELEMENT_BYTES_MAX);
            let (run, later) = rest.split_at(small.take(draft::RUN_LEN_MAX).count());
            elements = later;

            let at = self.open(key, EFFECT_COST * run.len() as u64)?;
            if !run.is_empty() && self.keys.has_changed(at) {
                self.bound_layers(at, rest.len())?;
            }
            // With layers, each element needs a search of its own.
            if let Some(Found { value: Value::Collection { elements, .. }, .. }) = self.keys.find(at)
                && elements.layer_count() > 0
            {
                self.meter.spend(EFFECT_COST * run.len() as u64)?;
            }

            let before = self.effect_bytes();
            for (subkey, value) in run {
                let effect = Effect::Insert { key, subkey, value };
                self.footprint.add(effect, 0);
                self.keys.overlay.effects.push(effect).expect("the key is valid, and the element is small");
            }
            self.check_logged(before)?;

            self.prefetch(&mut run.iter().map(|(subkey, _)| (key, *subkey)));
            draft::insert_all(key, run, &mut self.keys);
        }
        Ok(())
    }

    fn mark_consuming(&mut self) {
        self.removes_data = true;
    }

    fn mark_pop(&mut self) {
        self.yields_to_deletes = true;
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
        self.yields_to_deletes = false;
        let meter = &mut self.meter;
        if self.has_flushed || meter.spent >= self.terms.turn_steps || meter.stopped == Some(Stop::Later) {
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
        let progress = ProgramSoFar {
            effect_bytes: self.effect_bytes(),
            reply_bytes: bytes,
            data_bytes: if growth > 0 { self.growth + growth } else { 0 },
            allowance: if self.keys.has_added_only_ttls(growth) {
                Allowance::FirstTtl
            } else {
                self.allowance
            },
            has_earlier_units: self.has_reply,
            changes_keys: self.has_flushed || !self.keys.overlay.journal.keys.is_empty(),
            removes_data: self.removes_data,
            yields_to_deletes: self.yields_to_deletes,
        };

        if let Some(room) = self.room {
            let checked = room.check(progress, &|| self.limit_growth(), &self.limits);
            checked.inspect_err(|_| self.yields_to_deletes = true)?;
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
            self.memory_bytes += self.footprint_bytes(0);
            self.unit_start = self.effect_bytes();

            let keys = self.keys.overlay.journal.keys.len();
            self.changed_keys += keys;
            self.unit_keys_max = self.unit_keys_max.max(keys);
            self.keys.commit();
        }
        self.undo_unit();
        checked
    }

    #[inline]
    fn undo_unit(&mut self) {
        if self.effect_bytes() > self.unit_start {
            self.keys.overlay.effects.truncate(self.unit_start);
        }
        self.keys.undo();
        self.allowance = Allowance::Quota;
        self.removes_data = false;
        self.footprint = Footprint::default();
        if !self.splits.is_empty() {
            self.splits = Splits::default();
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
