//! The keys as a running unit sees them: the state through the overlay, with the unit's own changes, which can be undone.
//!
//! Keeping a clone of a collection for the undo would make each change copy a path of its tree, which costs more than the
//! change. So a unit changes the overlay's collections in place, and keeps the old elements instead.
//!
//! Not here: budgets, and keys that a unit must wait for ([`super::run`]).

use super::collection::Collection;
use super::draft::{self, Content, Draft, Drafts};
use super::journal::{Changed, Replaced};
use super::map::Place;
use super::overlay::{Overlay, Pending, Undo};
use super::state::State;
use super::usage::key_usage;
use crate::program::Found;
use synod_paxos::{LogTime, Slot};

/// Maximum elements that one effect removes in place. For more, a clone is cheaper than keeping each.
const CUT_IN_PLACE_MAX: usize = 8;

pub(super) struct UnitKeys<'a> {
    pub(super) state: &'a State,
    pub(super) overlay: Overlay,
    /// Keys that are due at this time are absent.
    pub(super) absent_by: LogTime,
    slot: Slot,
    /// The usage of the changed keys before the unit, bytes.
    usage_before: u64,
}

impl<'a> UnitKeys<'a> {
    /// For units whose effects go into the entry of `slot`.
    pub(super) fn new(state: &'a State, overlay: Overlay, slot: Slot, absent_by: LogTime) -> UnitKeys<'a> {
        UnitKeys { state, overlay, absent_by, slot, usage_before: 0 }
    }

    /// The key, even if it is due.
    pub(super) fn stored(&self, key: &[u8]) -> Option<Found<'_>> {
        let store = self.state.store();
        match self.overlay.keys.get(key) {
            Some(pending) => pending.draft.as_ref().map(|draft| draft.found(store.leases())),
            None => store.get(key).map(|stored| store.found(stored)),
        }
    }

    /// Whether this unit has changed `key`.
    pub(super) fn has_changed(&self, key: &[u8]) -> bool {
        self.overlay.keys.get(key).is_some_and(|pending| pending.undo.is_some())
    }

    /// By how many bytes this unit has raised the usage.
    pub(super) fn growth(&self) -> u64 {
        let after: u64 = self.overlay.journal.keys.iter().map(|changed| self.usage_at(changed.place)).sum();
        after.saturating_sub(self.usage_before)
    }

    /// The usage that the changed keys had before this unit, bytes.
    pub(super) fn usage_before(&self) -> u64 {
        self.usage_before
    }

    /// Ends the unit, and keeps its changes.
    pub(super) fn commit(&mut self) {
        self.overlay.commit();
        self.usage_before = 0;
    }

    /// Ends the unit, and takes its changes back.
    pub(super) fn undo(&mut self) {
        let Overlay { keys, journal, garbage, .. } = &mut self.overlay;
        if journal.keys.is_empty() {
            return;
        }
        journal.replay(|place, replaced| match replaced {
            Replaced::Draft(draft) => draft::retire(std::mem::replace(&mut keys.at_mut(place).draft, draft), garbage),
            Replaced::Element(subkey, value) => {
                let collection = keys.at_mut(place).collection();
                let collection = collection.expect("units-are-bounded: later changes are undone already");
                match (value, collection.elements().find(subkey)) {
                    (Some(value), _) => collection.insert(subkey, value),
                    (None, Ok(rank)) => collection.cut(rank, 1),
                    (None, Err(_)) => unreachable!("units-are-bounded: the unit has inserted this element"),
                }
            }
        });
        // The key that was added last has the last place, so removing it moves no other.
        while let Some(Changed { place, slot_before }) = journal.keys.pop() {
            let pending = keys.at_mut(place);
            match slot_before {
                Some(slot) => (pending.slot, pending.undo) = (slot, None),
                None => {
                    draft::retire(pending.draft.take(), garbage);
                    keys.remove(&keys.at(place).0.clone());
                }
            }
        }
        journal.clear(garbage);
        self.usage_before = 0;
    }

    fn usage(&self, key: &[u8], found: Option<Found<'_>>) -> u64 {
        let found = found.filter(|found| !found.is_due(self.absent_by));
        found.map_or(0, |found| key_usage(key, found.value))
    }

    fn usage_at(&self, place: Place) -> u64 {
        let ((key, pending), leases) = (self.overlay.keys.at(place), self.state.store().leases());
        self.usage(key, pending.draft.as_ref().map(|draft| draft.found(leases)))
    }

    /// Must precede every change of `key`. `is_replaced`: the change does not need the stored value.
    fn note_change(&mut self, key: &[u8], is_replaced: bool) -> Place {
        let slot = self.slot;
        if let Some(place) = self.overlay.keys.find(key) {
            let pending = self.overlay.keys.at_mut(place);
            if pending.undo.is_none() {
                pending.undo = Some(Undo::ByElement);
                let slot_before = Some(std::mem::replace(&mut pending.slot, slot));
                self.overlay.journal.keys.push(Changed { place, slot_before });
                self.usage_before += self.usage_at(place);
            }
            return place;
        }
        let store = self.state.store();
        let stored = store.get(key);
        self.usage_before += self.usage(key, stored.map(|stored| store.found(stored)));
        let draft = stored
            .filter(|_| !is_replaced)
            .map(|stored| self.overlay.draft_of(key, stored, self.state.timeline().floor));
        let (undo, slot_before) = (Some(Undo::Whole), None);
        let place = self.overlay.keys.insert(key.into(), Pending { draft, slot, undo });
        self.overlay.journal.keys.push(Changed { place, slot_before });
        place
    }

    /// Changes the collection at `key` in place. `change` shows each subkey that it touches, with its old value.
    fn change_elements(
        &mut self,
        key: &[u8],
        change: impl FnOnce(&mut Collection, &mut dyn FnMut(&[u8], Option<&[u8]>)),
    ) {
        let place = self.note_change(key, false);
        let pending = self.overlay.keys.at_mut(place);
        let needs_journal = pending.undo == Some(Undo::ByElement);
        if let Some(collection) = pending.collection() {
            change(collection, &mut |subkey, old| {
                if needs_journal {
                    self.overlay.journal.push(place, Replaced::Element(subkey, old));
                }
            });
        }
    }
}

impl Drafts for UnitKeys<'_> {
    fn find(&self, key: &[u8]) -> Option<Found<'_>> {
        self.stored(key).filter(|found| !found.is_due(self.absent_by))
    }

    fn copy(&self, key: &[u8]) -> Option<Draft> {
        match self.overlay.keys.get(key) {
            Some(pending) => pending.draft.clone(),
            None => self.state.store().get(key).map(Draft::of),
        }
    }

    fn edit(&mut self, key: &[u8]) -> Option<&mut Draft> {
        let place = self.note_change(key, false);
        let pending = self.overlay.keys.at_mut(place);
        if pending.undo.replace(Undo::Whole) == Some(Undo::ByElement) {
            self.overlay.journal.push(place, Replaced::Draft(pending.draft.clone()));
        }
        pending.draft.as_mut()
    }

    fn set(&mut self, key: &[u8], draft: Option<Draft>) {
        let place = self.note_change(key, true);
        let pending = self.overlay.keys.at_mut(place);
        let old = std::mem::replace(&mut pending.draft, draft);
        match pending.undo.replace(Undo::Whole) {
            Some(Undo::ByElement) => self.overlay.journal.push(place, Replaced::Draft(old)),
            _ => draft::retire(old, &mut self.overlay.garbage),
        }
    }

    fn insert(&mut self, key: &[u8], subkey: &[u8], value: &[u8]) {
        self.overlay.note_element_change(subkey.len() + value.len());
        self.change_elements(key, |collection, touched| {
            if collection.insert_with(subkey, value, |old| touched(subkey, Some(old))) {
                touched(subkey, None);
            }
        });
    }

    fn cut(&mut self, key: &[u8], rank: usize, count: usize) {
        self.overlay.note_element_change(0);
        if count > CUT_IN_PLACE_MAX {
            return draft::edit_collection(self, key, |collection| collection.cut(rank, count));
        }
        self.change_elements(key, |collection, touched| {
            collection.cut_with(rank, count, |subkey, old| touched(subkey, Some(old)));
        });
    }
}

impl Pending {
    fn collection(&mut self) -> Option<&mut Collection> {
        match &mut self.draft.as_mut()?.content {
            Content::Collection(collection) => Some(collection),
            Content::String(_) => None,
        }
    }
}
