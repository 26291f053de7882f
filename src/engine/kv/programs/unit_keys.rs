//! The keys as a running unit sees them: the state through the overlay, with the unit's own changes, which can be undone.
//!
//! Keeping a clone of a collection for the undo would make each unit copy a layer, which costs more than its changes. So a
//! unit changes the overlay's collections in place, and keeps the old elements instead.
//!
//! Not here: budgets, and keys that a unit must wait for ([`super::run`]).

use super::journal::{Changed, Replaced};
use super::overlay::{Overlay, Pending, Undo};
use crate::kv::collection::tree::{Element, PATH_BYTES, Touched, Tree};
use crate::kv::cost::limit_growth::LimitGrowth;
use crate::kv::data::found::{Found, Value};
use crate::kv::data::stored::Stored;
use crate::kv::state::State;
use crate::kv::store::draft::{self, Draft, Drafts, Located};
use crate::kv::tables::ordered_map::Place;
use synod_paxos::{LogTime, Slot};

/// Maximum elements that one effect removes in place. For more, a clone is cheaper than keeping each.
const CUT_IN_PLACE_MAX: usize = 8;
/// Maximum elements that an undo restores one by one. They all go into one layer, where each costs more than the last.
const JOURNALED_MAX: usize = 512;
/// Maximum layers of a collection that only the running unit has changed. Searching more costs more than copying nodes.
const UNIT_LAYERS_MAX: usize = 8;
/// An insertion into a layer costs as much as copying the nodes of this many elements. So a long run of insertions into
/// a small collection changes a copy instead.
const COPIED_PER_INSERTION: usize = 16;
/// Keys for which [`Overlay::resting`] keeps memory between programs.
const KEPT_KEYS: usize = 64;

/// How a collection gets rid of its layers.
pub(in crate::kv) enum Relief {
    /// The unit waits until this slot, the last to change it, is applied.
    Wait(Slot),
    /// The layers, which hold this many changes, are merged into a copy of the tree. Later changes in this entry go
    /// directly into that copy.
    Flatten(usize),
}

pub(in crate::kv) struct UnitKeys<'a> {
    pub(in crate::kv) state: &'a State,
    pub(in crate::kv) overlay: Box<Overlay>,
    /// Keys that are due at this time are absent.
    pub(in crate::kv) absent_by: LogTime,
    slot: Slot,
    /// The usage of the changed keys before the unit.
    usage_before: u64,
    /// How many of them had a TTL or a lease then.
    expiring_before: u64,
}

impl<'a> UnitKeys<'a> {
    /// For units whose effects go into the entry of `slot`.
    pub(in crate::kv) fn new(state: &'a State, overlay: Box<Overlay>, slot: Slot, absent_by: LogTime) -> UnitKeys<'a> {
        UnitKeys { state, overlay, absent_by, slot, usage_before: 0, expiring_before: 0 }
    }

    #[inline]
    fn pending(&self, at: Located<'_>) -> Option<&Pending> {
        at.place.map(|place| self.overlay.keys.at(place).1)
    }

    /// The key, even if it is due.
    #[inline]
    pub(in crate::kv) fn stored(&self, at: Located<'_>) -> Option<Found<'_>> {
        let store = self.state.store();
        match self.pending(at) {
            Some(pending) => pending.draft.as_ref().map(|draft| draft.found(store.leases())),
            None => store.get(at.key).map(|stored| store.found(stored)),
        }
    }

    /// Makes the key's elements readable until [`UnitKeys::finish`]. No open native write may change the key.
    #[inline]
    pub(in crate::kv) fn rest(&mut self, at: Located<'_>) {
        let Some(place) = at.place else { return };
        let pending = self.overlay.keys.at_mut(place);
        if !pending.is_resting
            && let Some(elements) = pending.elements_over(self.state)
        {
            // If the entry that created or copied this tree was applied since the last program, the overlay still holds
            // its own copy. Drop that, and use the stored tree instead.
            elements.lift(&mut self.overlay.garbage);
            pending.rest(at.key, self.state);
            pending.is_resting = true;
            self.overlay.resting.push(place);
        }
    }

    /// Ends the program, whose last unit has ended.
    pub(in crate::kv) fn finish(&mut self) {
        let Overlay { keys, resting, garbage, .. } = &mut *self.overlay;
        while let Some(place) = resting.pop() {
            let pending = keys.at_mut(place);
            pending.is_resting = false;
            if let Some(elements) = pending.elements_over(self.state) {
                elements.lift(garbage);
            }
        }
        resting.shrink_to(KEPT_KEYS);
    }

    /// `overlay-is-bounded`: what must happen before the next change of the key's elements. `run_len`: the length of
    /// a run of insertions that the unit has begun, or 0.
    #[inline]
    pub(super) fn relief(&self, at: Located<'_>, run_len: usize) -> Option<Relief> {
        let pending = self.pending(at)?;
        let Value::Collection { elements, .. } = pending.draft.as_ref()?.value() else { return None };
        if run_len >= COPIED_PER_INSERTION.max(elements.len() / COPIED_PER_INSERTION)
            && let changes @ 1.. = elements.layered_changes()
            && changes / COPIED_PER_INSERTION <= run_len
        {
            return Some(Relief::Flatten(changes));
        }
        let layers_max = self.overlay.layers_max().min(pending.slot.map_or(UNIT_LAYERS_MAX, |_| usize::MAX));
        let is_full = elements.layer_count() >= layers_max && elements.needs_layer(self.slot);
        is_full.then(|| pending.slot.map_or_else(|| Relief::Flatten(elements.layered_changes()), Relief::Wait))
    }

    /// See [`Relief::Flatten`]. The running unit must have changed the key already.
    pub(in crate::kv) fn flatten(&mut self, at: Located<'_>) {
        let place = at.place.expect("it has layers");
        self.keep_whole(place);
        let pending = self.overlay.keys.at_mut(place);
        pending.base_slot = self.slot;
        if let Some(elements) = pending.elements() {
            self.overlay.garbage.note_growth(PATH_BYTES * elements.layered_changes());
            elements.flatten();
        }
    }

    /// The slot of the last open change of the key before this unit; `None`: there is none.
    pub(super) fn open_slot(&self, at: Located<'_>) -> Option<Slot> {
        self.pending(at)?.slot
    }

    /// Whether this unit has changed the key.
    #[inline]
    pub(in crate::kv) fn has_changed(&self, at: Located<'_>) -> bool {
        self.pending(at).is_some_and(|pending| pending.undo.is_some())
    }

    /// By how many bytes this unit has raised the usage. A key that it leaves due counts, because it is stored until it expires.
    pub(super) fn growth(&self) -> u64 {
        let overheads = self.state.overheads();
        let mut after: u64 = 0;
        for changed in &self.overlay.journal.keys {
            let (key, pending) = self.overlay.keys.at(changed.place);
            after += pending
                .draft
                .as_ref()
                .map_or(0, |draft| overheads.key_usage(key, draft.value(), draft.lifetime.is_some()));
        }
        after.saturating_sub(self.usage_before)
    }

    /// [`UnitKeys::growth`] below each limit.
    pub(super) fn limit_growth(&self) -> LimitGrowth {
        let overheads = self.state.overheads();
        let mut growth = LimitGrowth::default();
        for changed in &self.overlay.journal.keys {
            let (key, pending) = self.overlay.keys.at(changed.place);
            let usage = |draft: &Draft| overheads.key_usage(key, draft.value(), draft.lifetime.is_some());
            growth.note_measured(self.state, key, changed.usage_before, pending.draft.as_ref().map_or(0, usage));
        }
        growth
    }

    /// Whether all of this unit's [`UnitKeys::growth`] comes from keys that have got their first TTL.
    #[inline]
    pub(super) fn has_added_only_ttls(&self, growth: u64) -> bool {
        let ttl_bytes = self.state.overheads().ttl;
        let changed = &self.overlay.journal.keys;
        if growth == 0 || growth > ttl_bytes * changed.len() as u64 {
            return false;
        }

        let drafts = changed.iter().filter_map(|changed| self.overlay.keys.at(changed.place).1.draft.as_ref());
        let expiring = drafts.filter(|draft| draft.lifetime.is_some()).count() as u64;
        growth <= ttl_bytes * expiring.saturating_sub(self.expiring_before)
    }

    /// The usage that the changed keys had before this unit, bytes.
    pub(in crate::kv) fn usage_before(&self) -> u64 {
        self.usage_before
    }

    /// Ends the unit, and keeps its changes.
    pub(in crate::kv) fn commit(&mut self) {
        self.overlay.commit(self.slot);
        self.usage_before = 0;
        self.expiring_before = 0;
    }

    /// Ends the unit, and takes its changes back.
    #[inline]
    pub(in crate::kv) fn undo(&mut self) {
        if !self.overlay.journal.keys.is_empty() {
            self.take_back();
        }
    }

    /// Undoes the current unit's changes from its journal, and removes the keys that it has added to the overlay.
    #[cold]
    fn take_back(&mut self) {
        let Overlay { keys, journal, resting, garbage, .. } = &mut *self.overlay;
        journal.replay(|place, replaced| match replaced {
            Replaced::Draft(draft) => draft::retire(std::mem::replace(&mut keys.at_mut(place).draft, draft), garbage),
            Replaced::Element(subkey, value) => {
                let elements = keys.at_mut(place).elements();
                let elements = elements.expect("units-are-bounded: later changes are undone already");
                match value {
                    Some(value) => _ = elements.insert(subkey, value),
                    None => assert!(elements.remove(subkey), "units-are-bounded: the unit has inserted this element"),
                }
            }
        });

        // The key that was added last has the last place, so removing it moves no other.
        let mut removed_from = Place::MAX;
        while let Some(Changed { place, base_slot_before, .. }) = journal.keys.pop() {
            let pending = keys.at_mut(place);
            pending.base_slot = base_slot_before;
            pending.undo = None;
            if pending.slot.is_none() {
                draft::retire(keys.remove(place).draft, garbage);
                removed_from = place;
            }
        }

        resting.retain(|place| *place < removed_from);
        journal.clear(garbage);
        self.usage_before = 0;
        self.expiring_before = 0;
    }

    /// Must precede every change of a key. `is_replaced`: the change does not need the stored value.
    fn note_change(&mut self, Located { key, place }: Located<'_>, is_replaced: bool) -> Place {
        let store = self.state.store();
        let overheads = self.state.overheads();
        let mut count = |found: Option<Found<'_>>| {
            let Some(found) = found.filter(|found| !found.is_due(self.absent_by)) else { return 0 };
            // A lease counts like a TTL here, which takes less. So replacing it by one is no growth.
            let is_expiring = found.deadline.is_some();
            let usage = overheads.key_usage(key, found.value, is_expiring);
            self.usage_before += usage;
            self.expiring_before += u64::from(is_expiring);
            usage
        };
        if let Some(place) = place {
            let pending = self.overlay.keys.at_mut(place);
            if pending.undo.is_none() {
                pending.undo = Some(Undo::ByElement);
                let usage_before = count(pending.draft.as_ref().map(|draft| draft.found(store.leases())));
                self.overlay.journal.keys.push(Changed { place, base_slot_before: pending.base_slot, usage_before });
            }
            return place;
        }
        let stored = store.get(key);
        let usage_before = count(stored.map(|stored| store.found(stored)));
        let mut draft = if is_replaced { None } else { stored.map(Draft::of) };
        let is_resting = draft.as_mut().and_then(Draft::collection).is_some();
        let pending = Pending { draft, slot: None, base_slot: Slot::ZERO, is_resting, undo: Some(Undo::Whole) };
        let place = self.overlay.keys.insert(key, pending);
        self.overlay.resting.extend(is_resting.then_some(place));
        self.overlay.journal.keys.push(Changed { place, base_slot_before: Slot::ZERO, usage_before });
        place
    }

    /// Lets the unit restore the whole key at `place`, so that its later changes need no record.
    fn keep_whole(&mut self, place: Place) -> &mut Pending {
        let pending = self.overlay.keys.at_mut(place);
        if pending.undo.replace(Undo::Whole) == Some(Undo::ByElement) {
            self.overlay.journal.push(place, Replaced::Draft(pending.draft.clone()));
        }
        pending
    }

    /// Changes a collection through `change`, which removes up to `count` of its elements. The old elements go into the
    /// journal for an undo, unless there are so many that keeping the whole collection is cheaper.
    fn change_elements(&mut self, at: Located<'_>, count: usize, change: impl FnOnce(&mut Tree, &mut Touched<'_>)) {
        let place = self.note_change(at, false);
        if count > CUT_IN_PLACE_MAX || self.overlay.journal.change_count() >= JOURNALED_MAX {
            self.keep_whole(place);
        }

        let pending = self.overlay.keys.at_mut(place);
        if pending.slot.is_none() && pending.elements().is_some_and(|elements| elements.is_flat()) {
            pending.base_slot = self.slot;
        }

        let needs_journal = pending.undo == Some(Undo::ByElement);
        let is_own = pending.base_slot == self.slot;
        let Some(elements) = pending.elements() else { return };
        // Only a tree that this slot has created or copied is changed in place. Any other gets the change in a layer.
        if !is_own || elements.layer_count() > 0 {
            elements.open_layer(self.slot);
        } else if !elements.is_flat() {
            self.overlay.garbage.note_growth(PATH_BYTES);
        }

        change(elements, &mut |subkey, old| {
            if needs_journal {
                self.overlay.journal.push(place, Replaced::Element(subkey, old));
            }
        });
    }
}

impl Drafts for UnitKeys<'_> {
    #[inline]
    fn locate<'k>(&mut self, key: &'k [u8]) -> Located<'k> {
        Located { key, place: self.overlay.keys.find(key) }
    }

    #[inline]
    fn find(&self, at: Located<'_>) -> Option<Found<'_>> {
        self.stored(at).filter(|found| !found.is_due(self.absent_by))
    }

    fn copy(&self, at: Located<'_>) -> Option<Draft> {
        let mut copy = match self.pending(at) {
            Some(pending) => pending.draft.clone()?,
            None => Draft::of(self.state.store().get(at.key)?),
        };
        // The copy shares its tree nodes with the original, so its changes must go into a layer.
        if let Some(collection) = copy.collection().filter(|collection| collection.elements().layer_count() == 0) {
            collection.elements_mut().open_layer(self.slot);
        }
        Some(copy)
    }

    fn edit(&mut self, at: Located<'_>) -> Option<&mut Draft> {
        let place = self.note_change(at, false);
        self.keep_whole(place).draft.as_mut()
    }

    /// A program cannot change the state, so its draft is split instead. `run::splits` limits these copies.
    fn split(&mut self, _: Located<'_>) {}

    fn set(&mut self, at: Located<'_>, draft: Option<Draft>) {
        let place = self.note_change(at, true);
        let pending = self.overlay.keys.at_mut(place);
        let old = std::mem::replace(&mut pending.draft, draft);
        pending.base_slot = self.slot;
        match pending.undo.replace(Undo::Whole) {
            Some(Undo::ByElement) => self.overlay.journal.push(place, Replaced::Draft(old)),
            _ => draft::retire(old, &mut self.overlay.garbage),
        }
    }

    fn insert(&mut self, at: Located<'_>, run: &[Element<'_>]) {
        for (subkey, value) in run {
            self.overlay.garbage.note_element(subkey, value);
        }
        self.change_elements(at, 0, |elements, touched| {
            elements.insert_all(run, touched);
        });
    }

    fn cut(&mut self, at: Located<'_>, rank: usize, count: usize) {
        self.change_elements(at, count, |elements, touched| {
            elements.cut(rank, count, |subkey, old| touched(subkey, Some(old)));
        });
    }
}

impl Pending {
    fn elements(&mut self) -> Option<&mut Tree> {
        Some(self.draft.as_mut()?.collection()?.elements_mut())
    }

    /// The collection's elements, if the tree below their layers is the one stored in `state`.
    fn elements_over(&mut self, state: &State) -> Option<&mut Tree> {
        (self.base_slot <= state.applied()).then(|| self.elements())?
    }

    /// Attaches the collection's layers to the stored tree, if that is their base (`layers-rest-on-the-state`).
    pub(in crate::kv) fn rest(&mut self, key: &[u8], state: &State) {
        if let Some(elements) = self.elements_over(state) {
            let stored = state.store().get(key).and_then(Stored::collection);
            elements.rest_on(stored.expect("layers-rest-on-the-state: no collection").elements(), state.applied());
        }
    }
}
