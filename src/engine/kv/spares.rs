//! Second copies of the collections that a leader's programs have changed last.
//!
//! The overlay starts with a clone of a stored collection, so each change copies a path of its tree. Once the entry is
//! applied, both trees have the same elements again. The overlay keeps its own for the next program: the nodes that it has
//! copied are no longer shared, so both trees now change in place.
//!
//! `spares-equal-the-state`: A spare from slot s is used only if programs of slot s were the last to change the stored
//! collection, and the timeline's floor is below s. Then all effects of that entry have applied, on the state that the
//! leader expected (`effects-need-their-base`). The entry is the leader's own: it steps down, and drops its overlay, when
//! another one fills one of its slots. Comparing digests would not do, since two collections can have the same one.

use super::collection::Collection;
use super::key::Key;
use super::tree::Garbage;
use super::usage::key_usage;
use std::collections::VecDeque;
use synod_paxos::Slot;

/// Maximum number of spares.
const SPARES_MAX: usize = 16;
/// Maximum usage of all spares, bytes.
const USAGE_BYTES_MAX: u64 = 16 << 20;
/// A collection with fewer elements is cheap to copy, and is kept only while there are fewer than [`SPARES_MAX`] spares.
const ELEMENTS_MIN: usize = 32;

/// Oldest first.
#[derive(Debug, Default)]
pub(super) struct Spares(VecDeque<Spare>);

#[derive(Debug)]
pub(super) struct Spare {
    pub(super) key: Key,
    /// The slot of its last change.
    pub(super) slot: Slot,
    pub(super) collection: Collection,
}

impl Spare {
    fn usage(&self) -> u64 {
        key_usage(&self.key, (&self.collection).into())
    }
}

impl Spares {
    /// Keeps a collection that leaves the overlay, if that is worth it, and drops the oldest ones to make space.
    pub(super) fn keep(&mut self, spare: Spare, garbage: &mut Garbage) {
        if let Some(older) = self.take(&spare.key) {
            older.collection.retire(garbage);
        }
        let is_small = spare.collection.elements().len() < ELEMENTS_MIN;
        if is_small && self.0.len() == SPARES_MAX || spare.usage() > USAGE_BYTES_MAX {
            return spare.collection.retire(garbage);
        }
        self.0.push_back(spare);
        while (self.0.len() > SPARES_MAX || self.0.iter().map(Spare::usage).sum::<u64>() > USAGE_BYTES_MAX)
            && let Some(oldest) = self.0.pop_front()
        {
            oldest.collection.retire(garbage);
        }
    }

    /// A copy of `stored`, the collection at `key` in a state with this `floor`: its spare, or else a clone.
    pub(super) fn copy_of(
        &mut self,
        key: &[u8],
        stored: &Collection,
        floor: Slot,
        garbage: &mut Garbage,
    ) -> Collection {
        if let Some(spare) = self.take(key) {
            if spare.slot == stored.program_slot && floor < spare.slot {
                assert_eq!(spare.collection.sum(), stored.sum(), "spares-equal-the-state: the sums differ");
                return spare.collection;
            }
            spare.collection.retire(garbage);
        }
        stored.clone()
    }

    pub(super) fn retire(self, garbage: &mut Garbage) {
        self.0.into_iter().for_each(|spare| spare.collection.retire(garbage));
    }

    fn take(&mut self, key: &[u8]) -> Option<Spare> {
        let index = self.0.iter().position(|spare| *spare.key == *key)?;
        self.0.remove(index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spare(key: u8, elements: u32, value: &[u8]) -> Spare {
        let (key, slot, mut collection) = ([key][..].into(), Slot(5), Collection::new(1));
        (0..elements).for_each(|n| collection.insert(&n.to_be_bytes(), value));
        Spare { key, slot, collection }
    }

    #[test]
    fn a_spare_is_used_once_and_only_if_its_entry_made_the_stored_collection() {
        for (program_slot, floor, is_used) in [(5, 4, true), (5, 5, false), (6, 4, false), (0, 4, false)] {
            let (mut spares, mut stored, mut kept) = (Spares::default(), spare(1, 1, b"").collection, spare(1, 1, b""));
            // Equal collections differ only in this field.
            (stored.program_slot, kept.collection.program_slot) = (Slot(program_slot), Slot(99));
            spares.keep(kept, &mut Garbage::default());
            for is_used in [is_used, false] {
                let copy = spares.copy_of(&[1], &stored, Slot(floor), &mut Garbage::default());
                assert_eq!(copy.program_slot == Slot(99), is_used);
            }
        }
    }

    #[test]
    fn spares_are_bounded_in_number_and_memory() {
        let (mut spares, garbage) = (Spares::default(), &mut Garbage::default());
        (0..100).for_each(|key| spares.keep(spare(key, 100, b""), garbage));
        assert_eq!(spares.0.len(), SPARES_MAX);
        (0..3).for_each(|key| spares.keep(spare(key, 100, &[0; 100_000]), garbage));
        spares.keep(spare(3, 200, &[0; 100_000]), garbage);
        assert_eq!(spares.0.iter().map(|spare| spare.key[0]).collect::<Vec<_>>(), [2]);
        while garbage.step() {}
        spares.keep(spare(4, 200, &[0; 100_000]), garbage);
        assert!(!garbage.is_empty(), "a copy that is too large for a spare is freed in steps");
    }
}
