//! The changes that a leader expects from its *open* entries, which are proposed but not yet applied. The overlay holds
//! the keys that their programs have changed, and marks the keys that their native writes may change.
//!
//! A program sees the applied state through the overlay, so it can run while earlier entries are open. A key is removed
//! from the overlay when the entry of its last change is applied.
//!
//! A collection here is the stored one under [layers](crate::kv::collection::tree) of changes. If it is small
//! compared with its changes, it is a copy instead. Invariants:
//! * `layers-rest-on-the-state`: Once the entry that has set a collection is applied, the stored collection is what
//!   lies below the layers of the open entries. The layers are attached to the stored tree (they *rest* on it) only
//!   while a program runs. So the tree's nodes are not shared when an entry is applied, and need not be copied.
//! * `overlay-is-bounded`: A collection has a limited number of layers, since each slows its searches. Copies that are
//!   no longer needed are freed in steps.
//!
//! # Why the layers rest on the right collection
//!
//! Once slot s is applied, its layers are dropped. No program runs while an open one has a base below the minimum base, so all
//! effects of s applied, and the stored collection is what the later layers rest on. This argument needs leadership:
//! the entry in s is the leader's own, because a leader steps down, and drops its overlay, when another one fills one
//! of its open slots.
//!
//! Not here: a running program ([`super::run`]), and why the expectation holds (`machine::clients::programs`).

use super::journal::Journal;
use crate::kv::collection::tree::{Garbage, LAYER_BYTES};
use crate::kv::state::State;
use crate::kv::store::draft::{self, Draft};
use crate::kv::tables::key::Key;
use crate::kv::tables::key_table::KeyTable;
use crate::kv::tables::ordered_map::Place;
use crate::limits::OVERLAY_BYTES;
use std::collections::{BTreeMap, VecDeque};
use std::ops::{Bound, RangeBounds};
use synod_paxos::Slot;
use synod_proto::kv::Subject;
use synod_proto::kv::command::Op;
use synod_proto::kv::txn::{Action, Operation};
use synod_proto::wire::effect::EffectWriter;

/// The capacity, in keys, that stays allocated after keys were removed from the overlay.
const KEPT_KEYS: usize = 2048;

/// The expected changes of the entries after the applied state.
#[derive(Debug, Default)]
pub struct Overlay {
    pub(in crate::kv) keys: KeyTable<Pending>,
    /// Keys that an open native write may change, each with the last slot that has one.
    marks: BTreeMap<Key, Slot>,
    /// The prefixes that open writes delete, in the order of their slots. Each marks all of its keys.
    prefix_marks: VecDeque<(Slot, Key)>,
    /// The last slot with a native write that may renew or revoke a lease. It marks every key that has a lease.
    lease_mark: Option<Slot>,
    /// The keys added to `keys` (here) and to `marks` (below), in the order of their slots, so that they can be removed
    /// once those slots are applied.
    changed: VecDeque<(Slot, Key)>,
    marked: VecDeque<(Slot, Key)>,
    /// `None`: [`OVERLAY_BYTES`].
    layer_bytes_max: Option<usize>,
    /// The effects of the running program. The buffer is reused by all programs.
    pub(in crate::kv) effects: EffectWriter,
    pub(in crate::kv) journal: Journal,
    /// The places of the keys whose layers are attached to the stored collection while this program runs.
    pub(super) resting: Vec<Place>,
    pub(in crate::kv) garbage: Garbage,
    /// The stored strings that a unit needs in pages before it runs again (`run::splits`).
    pub(super) keys_to_split: Vec<Key>,
}

/// A key that a program of an open entry has changed.
#[derive(Clone, Debug)]
pub(in crate::kv) struct Pending {
    /// `None`: it is removed.
    pub(in crate::kv) draft: Option<Draft>,
    /// The slot of its last change before the running unit; `None`: that unit has added it.
    pub(in crate::kv) slot: Option<Slot>,
    /// The slot that created or copied the tree below this collection's layers; zero: that tree is the stored one.
    pub(in crate::kv) base_slot: Slot,
    /// Whether it is in [`Overlay::resting`].
    pub(super) is_resting: bool,
    /// `None`: the running unit has not changed it.
    pub(in crate::kv) undo: Option<Undo>,
}

/// How the running unit would take back its changes of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::kv) enum Undo {
    /// It keeps each element that it replaces.
    ByElement,
    /// It can restore the whole key, so later changes need no record.
    Whole,
}

impl Overlay {
    /// An empty overlay that hashes keys with `seed`. `layer_bytes_max`: see [`OVERLAY_BYTES`].
    pub(crate) fn new(seed: u64, layer_bytes_max: usize) -> Overlay {
        Overlay { keys: KeyTable::seeded(seed), layer_bytes_max: Some(layer_bytes_max), ..Overlay::default() }
    }

    /// The maximum number of layers of a collection.
    pub(super) fn layers_max(&self) -> usize {
        (self.layer_bytes_max.unwrap_or(OVERLAY_BYTES) / LAYER_BYTES).max(1)
    }

    /// Whether nothing is expected.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.marks.is_empty() && self.prefix_marks.is_empty() && self.lease_mark.is_none()
    }

    /// Frees a small part of the collections that the overlay no longer needs. Returns whether any are left.
    pub(crate) fn free_garbage(&mut self) -> bool {
        self.garbage.step()
    }

    /// Splits the stored strings for which a unit waits.
    pub(crate) fn split_wanted_strings(&mut self, state: &mut State) {
        while let Some(key) = self.keys_to_split.pop() {
            state.split_string(&key);
        }
    }

    /// An empty overlay that frees the collections of this one in later turns.
    pub(crate) fn into_empty(mut self, seed: u64) -> Overlay {
        let mut garbage = self.garbage;
        for (_, pending) in self.keys.drain() {
            draft::retire(pending.draft, &mut garbage);
        }
        Overlay { garbage, layer_bytes_max: self.layer_bytes_max, ..Overlay::new(seed, 0) }
    }

    /// `programs-wait-for-native-writes`: marks the keys that `op`, which is proposed in `slot`, may change.
    pub fn mark(&mut self, slot: Slot, op: &Op<impl AsRef<[u8]>>) {
        match op.describe() {
            Subject::Key { key, .. } | Subject::Collection { key, .. } => self.mark_key(slot, key.as_ref()),
            Subject::Prefix(prefix) => self.prefix_marks.push_back((slot, prefix.as_ref().into())),
            Subject::Txn(txn) => {
                for action in txn.actions() {
                    self.mark_action(slot, action);
                }
            }
            Subject::Session { .. } | Subject::Replies | Subject::Program(_) | Subject::Effects(_) => {}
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
    #[inline]
    pub(super) fn mark_of(&self, key: &[u8]) -> Option<Slot> {
        let own = self.marks.get(key).copied();
        if self.prefix_marks.is_empty() {
            return own;
        }

        let of_prefix = self.prefix_marks.iter().rfind(|(_, prefix)| key.starts_with(prefix));
        own.max(of_prefix.map(|(slot, _)| *slot))
    }

    /// The last open slot with a native write that may change the keys that have a lease.
    pub(super) fn lease_mark(&self) -> Option<Slot> {
        self.lease_mark
    }

    /// The first marked key within the bounds, or the first marked prefix that has keys there, and its slot.
    pub(super) fn first_mark(&self, bounds: (Bound<&[u8]>, Bound<&[u8]>)) -> Option<(&[u8], Slot)> {
        let key = self.marks.range::<[u8], _>(bounds).next().map(|(key, slot)| (&**key, *slot));
        let prefixes = self.prefix_marks.iter().map(|(slot, prefix)| (&**prefix, *slot));
        prefixes.filter(|(prefix, _)| has_keys_with(bounds, prefix)).chain(key).min()
    }

    /// Keeps the changes of the running unit, for the entry of `slot`.
    pub(in crate::kv) fn commit(&mut self, slot: Slot) {
        for changed in &self.journal.keys {
            let pending = self.keys.at_mut(changed.place);
            pending.undo = None;
            if pending.slot.replace(slot) != Some(slot) {
                self.changed.push_back((slot, self.keys.at(changed.place).0.clone()));
            }
        }
        self.journal.clear(&mut self.garbage);
    }

    /// Drops the changes and marks of slots up to `applied`, because the state now contains their results.
    pub fn on_applied(&mut self, applied: Slot) {
        self.lease_mark.take_if(|slot| *slot <= applied);
        while pop_applied(&mut self.prefix_marks, applied).is_some() {}

        // If even the last change is applied, all keys can be dropped without looking them up.
        if self.changed.back().is_some_and(|(slot, _)| *slot <= applied) {
            self.changed.clear();
            for (_, pending) in self.keys.drain() {
                draft::retire(pending.draft, &mut self.garbage);
            }
        }

        while let Some(key) = pop_applied(&mut self.changed, applied) {
            if let Some(place) = self.keys.find(&key).filter(|place| self.keys.at(*place).1.slot <= Some(applied)) {
                draft::retire(self.keys.remove(place).draft, &mut self.garbage);
            }
        }
        self.keys.shrink(KEPT_KEYS);

        while let Some(key) = pop_applied(&mut self.marked, applied) {
            if self.marks.get(&key).is_some_and(|slot| *slot <= applied) {
                self.marks.remove(&key);
            }
        }
    }
}

/// Whether a key within the bounds may begin with `prefix`.
fn has_keys_with(bounds: (Bound<&[u8]>, Bound<&[u8]>), prefix: &[u8]) -> bool {
    match bounds.0 {
        Bound::Included(start) | Bound::Excluded(start) if start.starts_with(prefix) => true,
        _ => RangeBounds::<[u8]>::contains(&bounds, prefix),
    }
}

fn pop_applied(keys: &mut VecDeque<(Slot, Key)>, applied: Slot) -> Option<Key> {
    keys.front().filter(|(slot, _)| *slot <= applied)?;
    keys.pop_front().map(|(_, key)| key)
}
