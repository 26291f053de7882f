//! What a leader expects of its open entries: the keys as their programs left them, and the keys that their native writes
//! may change.
//!
//! A program sees the applied state through the overlay, so it can run while earlier entries are open. A key leaves when
//! the entry of its last change is applied.
//!
//! `overlay-is-bounded`: A collection that is written without a pause would never leave, and its copy would share less and
//! less with the stored one. So the overlay counts what it may have copied, and the leader lets it run empty at a limit.
//! Copies that leave are freed in steps.
//!
//! Not here: a running program ([`super::run`]), and why the expectation holds (`machine::clients::programs`).

use super::command::Op;
use super::draft::{self, Content, Draft};
use super::journal::Journal;
use super::key::Key;
use super::map::OrderedMap;
use super::spares::{Spare, Spares};
use super::stored::Stored;
use super::tree::{Garbage, PATH_BYTES};
use super::txn::{Action, Operation};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use synod_paxos::Slot;

/// The expected changes of the entries after the applied state.
#[derive(Debug, Default)]
pub struct Overlay {
    pub(super) keys: OrderedMap<Key, Pending, 1>,
    /// Keys that an open native write may change, each with the last slot that has one.
    marks: BTreeMap<Key, Slot>,
    /// The last slot with a native write that may renew or revoke a lease. It marks every key that has a lease.
    lease_mark: Option<Slot>,
    /// The keys of both maps, with each slot that put them there. Each list is ascending.
    changed: VecDeque<(Slot, Key)>,
    marked: VecDeque<(Slot, Key)>,
    spares: Spares,
    pub(super) journal: Journal,
    /// See [`Overlay::copied_bytes`].
    copied_bytes: usize,
    pub(super) garbage: Garbage,
}

/// A key that a program of an open entry has changed.
#[derive(Clone, Debug)]
pub(super) struct Pending {
    /// `None`: it is removed.
    pub(super) draft: Option<Draft>,
    /// The slot of its last change.
    pub(super) slot: Slot,
    /// `None`: the running unit has not changed it.
    pub(super) undo: Option<Undo>,
}

/// How the running unit would take back its changes of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Undo {
    /// It keeps each element that it replaces.
    ByElement,
    /// It can restore the whole key, so later changes need no record.
    Whole,
}

impl Overlay {
    /// An empty overlay that hashes keys with `seed`.
    pub(crate) fn seeded(seed: u64) -> Overlay {
        Overlay { keys: OrderedMap::seeded(seed), ..Overlay::default() }
    }

    /// Whether nothing is expected.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.marks.is_empty() && self.lease_mark.is_none()
    }

    /// An upper estimate of the memory that changes of elements have taken since the overlay last had no key.
    pub(crate) fn copied_bytes(&self) -> usize {
        self.copied_bytes
    }

    /// An element is removed, or set to this many bytes.
    pub(super) fn note_element_change(&mut self, bytes: usize) {
        self.copied_bytes = self.copied_bytes.saturating_add(PATH_BYTES + bytes);
        self.garbage.note_growth(PATH_BYTES + bytes);
    }

    /// Frees a small part of the copies that have left. Returns whether any are still there.
    pub(crate) fn free_garbage(&mut self) -> bool {
        self.garbage.step()
    }

    /// An empty overlay that frees the collections of this one in later turns.
    pub(crate) fn into_empty(mut self, seed: u64) -> Overlay {
        let mut garbage = self.garbage;
        self.spares.retire(&mut garbage);
        let mut retire = |pending: Pending| draft::retire(pending.draft, &mut garbage);
        self.keys.discard(usize::MAX, &mut retire);
        Overlay { garbage, ..Overlay::seeded(seed) }
    }

    /// `programs-wait-for-native-writes`: marks the keys that `op`, which is proposed in `slot`, may change.
    pub fn mark(&mut self, slot: Slot, op: &Op<impl AsRef<[u8]>>) {
        match op {
            Op::Put { key, .. } | Op::Del { key, .. } | Op::Cas { key, .. } => self.mark_key(slot, key.as_ref()),
            Op::Load(load) => self.mark_key(slot, load.key.as_ref()),
            Op::Txn(txn) => txn.actions().for_each(|action| self.mark_action(slot, action)),
            Op::Open | Op::Close | Op::Settle | Op::Program(_) | Op::Effects(_) => {}
        }
    }

    fn mark_action(&mut self, slot: Slot, action: &Action<impl AsRef<[u8]>>) {
        match action.describe().operation {
            Operation::ReadKey | Operation::CreateLease => {}
            Operation::ChangeLease => self.lease_mark = Some(slot),
            Operation::WriteValue(_) | Operation::ChangeKey => self.mark_key(slot, action.key().as_ref()),
        }
    }

    fn mark_key(&mut self, slot: Slot, key: &[u8]) {
        let key = Key::from(key);
        if self.marks.insert(key.clone(), slot) != Some(slot) {
            self.marked.push_back((slot, key));
        }
    }

    /// The last open slot with a native write that may change `key`.
    pub(super) fn mark_of(&self, key: &[u8]) -> Option<Slot> {
        self.marks.get(key).copied()
    }

    /// The last open slot with a native write that may change the keys that have a lease.
    pub(super) fn lease_mark(&self) -> Option<Slot> {
        self.lease_mark
    }

    /// The first marked key within the bounds, and its slot.
    pub(super) fn first_mark(&self, bounds: (Bound<&[u8]>, Bound<&[u8]>)) -> Option<(&[u8], Slot)> {
        let (key, slot) = self.marks.range::<[u8], _>(bounds).next()?;
        Some((key, *slot))
    }

    /// A draft of a stored key that the overlay does not have. `floor`: that of the applied state's timeline.
    pub(super) fn draft_of(&mut self, key: &[u8], stored: &Stored, floor: Slot) -> Draft {
        match stored.collection() {
            Some(collection) => Draft {
                content: Content::Collection(self.spares.copy_of(key, collection, floor, &mut self.garbage)),
                lifetime: stored.lifetime(),
            },
            None => Draft::of(stored),
        }
    }

    /// Keeps the changes of the running unit.
    pub(super) fn commit(&mut self) {
        for changed in &self.journal.keys {
            self.keys.at_mut(changed.place).undo = None;
            let (key, pending) = self.keys.at(changed.place);
            if changed.slot_before != Some(pending.slot) {
                self.changed.push_back((pending.slot, key.clone()));
            }
        }
        self.journal.clear(&mut self.garbage);
    }

    /// Forgets what the state shows by itself, now that it has applied `applied`.
    pub fn on_applied(&mut self, applied: Slot) {
        self.lease_mark.take_if(|slot| *slot <= applied);
        while let Some(key) = pop_applied(&mut self.changed, applied) {
            if self.keys.get(&key).is_some_and(|pending| pending.slot <= applied)
                && let Some((Pending { draft, slot, .. }, _)) = self.keys.remove(&key)
                && let Some(Content::Collection(collection)) = draft.map(|draft| draft.content)
            {
                self.spares.keep(Spare { key, slot, collection }, &mut self.garbage);
            }
        }
        if self.keys.is_empty() {
            self.copied_bytes = 0;
        }
        while let Some(key) = pop_applied(&mut self.marked, applied) {
            if self.marks.get(&key).is_some_and(|slot| *slot <= applied) {
                self.marks.remove(&key);
            }
        }
    }
}

fn pop_applied(keys: &mut VecDeque<(Slot, Key)>, applied: Slot) -> Option<Key> {
    keys.front().filter(|(slot, _)| *slot <= applied)?;
    keys.pop_front().map(|(_, key)| key)
}
