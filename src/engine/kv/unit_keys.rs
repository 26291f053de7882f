//! The keys as a running unit sees them: the state through the overlay, with the unit's own changes, which can be undone.
//!
//! A unit normally changes a clone of a key, and keeps the original. But that copies a path of a collection's tree, which
//! costs more than the change. So if the entry that is being formed has changed the collection already, the unit changes
//! it in place, and keeps the old elements instead.
//!
//! Not here: budgets, and keys that a unit must wait for ([`super::run`]).

use super::collection::Collection;
use super::draft::{self, Content, Draft, Drafts};
use super::key::Key;
use super::overlay::{Overlay, Pending};
use super::state::State;
use super::usage::key_usage;
use crate::program::Found;
use std::collections::BTreeMap;
use synod_paxos::{LogTime, Slot};

/// Maximum elements that one effect removes in place. For more, a clone is cheaper than keeping each.
const CUT_IN_PLACE_MAX: usize = 8;

pub(super) struct UnitKeys<'a> {
    pub(super) state: &'a State,
    pub(super) overlay: Overlay,
    /// Keys that are due at this time are absent.
    pub(super) absent_by: LogTime,
    slot: Slot,
    changed: BTreeMap<Key, Changed>,
    journal: Journal,
}

/// Undone from last to first.
type Journal = Vec<(Key, Before)>;

/// A key that the unit has changed.
struct Changed {
    usage_before: u64,
    /// The journal has the whole key, so later changes need no record.
    is_saved: bool,
}

/// What a change has replaced.
enum Before {
    /// What the overlay had for the key.
    Key(Option<Pending>),
    /// A subkey, and its value if it had one.
    Element(Box<[u8]>, Option<Box<[u8]>>),
}

impl<'a> UnitKeys<'a> {
    /// For units whose effects go into the entry of `slot`.
    pub(super) fn new(state: &'a State, overlay: Overlay, slot: Slot, absent_by: LogTime) -> UnitKeys<'a> {
        UnitKeys {
            state,
            overlay,
            absent_by,
            slot,
            changed: BTreeMap::new(),
            journal: Vec::new(),
        }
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
        self.changed.contains_key(key)
    }

    /// By how many bytes this unit has raised the usage.
    pub(super) fn growth(&self) -> u64 {
        let before: u64 = self.changed.values().map(|changed| changed.usage_before).sum();
        let after: u64 = self.changed.keys().map(|key| self.usage(key)).sum();
        after.saturating_sub(before)
    }

    /// Ends the unit, and keeps its changes.
    pub(super) fn commit(&mut self) {
        self.changed.clear();
        self.journal.clear();
    }

    /// Ends the unit, and takes its changes back.
    pub(super) fn undo(&mut self) {
        self.changed.clear();
        while let Some((key, before)) = self.journal.pop() {
            match before {
                Before::Key(Some(pending)) => _ = self.overlay.keys.insert(key, pending),
                Before::Key(None) => _ = self.overlay.keys.remove(&key),
                Before::Element(subkey, value) => {
                    let collection = collection_of(&mut self.overlay, &key, self.slot);
                    let collection = collection.expect("units-are-bounded: later changes are undone already");
                    match (value, collection.elements().find(&subkey)) {
                        (Some(value), _) => collection.insert(&subkey, &value),
                        (None, Ok(rank)) => collection.cut(rank, 1),
                        (None, Err(_)) => unreachable!("units-are-bounded: the unit has inserted this element"),
                    }
                }
            }
        }
    }

    fn usage(&self, key: &[u8]) -> u64 {
        self.find(key).map_or(0, |found| key_usage(key, found.value))
    }

    /// Must precede every change of `key`.
    fn note_change(&mut self, key: &[u8]) -> &mut Changed {
        if !self.has_changed(key) {
            let (usage_before, is_saved) = (self.usage(key), false);
            self.changed.insert(key.into(), Changed { usage_before, is_saved });
        }
        self.changed.get_mut(key).expect("it is there now")
    }

    /// The collection at `key` if its elements may change in place, and the journal for what they were.
    fn in_place(&mut self, key: &[u8]) -> Option<(&mut Collection, &mut Journal)> {
        if self.note_change(key).is_saved {
            return None;
        }
        Some((collection_of(&mut self.overlay, key, self.slot)?, &mut self.journal))
    }
}

fn element(key: &[u8], subkey: &[u8], value: Option<&[u8]>) -> (Key, Before) {
    (key.into(), Before::Element(subkey.into(), value.map(Box::from)))
}

/// The collection at `key`, if the entry of `slot` has changed it.
fn collection_of<'o>(overlay: &'o mut Overlay, key: &[u8], slot: Slot) -> Option<&'o mut Collection> {
    let pending = overlay.keys.get_mut(key).filter(|pending| pending.slot == slot)?;
    match &mut pending.draft.as_mut()?.content {
        Content::Collection(collection) => Some(collection),
        Content::String(_) => None,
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
        if !self.note_change(key).is_saved {
            self.set(key, self.copy(key));
        }
        self.overlay.keys.get_mut(key)?.draft.as_mut()
    }

    fn set(&mut self, key: &[u8], draft: Option<Draft>) {
        let was_saved = std::mem::replace(&mut self.note_change(key).is_saved, true);
        let before = self.overlay.insert(key.into(), Pending { draft, slot: self.slot });
        if !was_saved {
            self.journal.push((key.into(), Before::Key(before)));
        }
    }

    fn insert(&mut self, key: &[u8], subkey: &[u8], value: &[u8]) {
        if let Some((collection, journal)) = self.in_place(key) {
            if collection.insert_with(subkey, value, |old| journal.push(element(key, subkey, Some(old)))) {
                journal.push(element(key, subkey, None));
            }
            return;
        }
        draft::edit_collection(self, key, |collection| collection.insert(subkey, value));
    }

    fn cut(&mut self, key: &[u8], rank: usize, count: usize) {
        if count <= CUT_IN_PLACE_MAX
            && let Some((collection, journal)) = self.in_place(key)
        {
            return collection.cut_with(rank, count, |subkey, old| journal.push(element(key, subkey, Some(old))));
        }
        draft::edit_collection(self, key, |collection| collection.cut(rank, count));
    }
}
