//! The keys that programs have changed, for the short time until the store has them.
//!
//! Few programs scan keys, so the table is put in order only when one does. `hash-order-is-invisible` holds here too: a
//! place depends only on the order of insertions and removals. So does `map-indexes-agree`.
//!
//! Not here: the store's own keys ([`super::ordered_map`]), whose table must grow in small steps.

#![expect(clippy::disallowed_types, reason = "the hash table is never walked (hash-order-is-invisible)")]

use super::key::Key;
use super::ordered_map::Place;
use foldhash::fast::FixedState;
use hashbrown::HashTable;
use std::collections::BTreeSet;
use std::hash::BuildHasher;
use std::ops::Bound;

/// Keys and their values. A new key gets the last place.
#[derive(Clone, Debug)]
pub(in crate::kv) struct KeyTable<V> {
    entries: Vec<(Key, V)>,
    index: HashTable<Place>,
    hasher: FixedState,
    /// A guess for the next search, since a command uses one key several times.
    last: Place,
    /// All keys in order. [`KeyTable::sort`] builds it, and it is maintained until the table becomes empty.
    order: Option<BTreeSet<Key>>,
}

impl<V> Default for KeyTable<V> {
    fn default() -> Self {
        KeyTable::seeded(0)
    }
}

impl<V> KeyTable<V> {
    pub(in crate::kv) fn seeded(seed: u64) -> Self {
        let hasher = FixedState::with_seed(seed);
        KeyTable { entries: Vec::new(), index: HashTable::new(), hasher, last: 0, order: None }
    }

    pub(in crate::kv) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(in crate::kv) fn at(&self, place: Place) -> (&Key, &V) {
        let (key, value) = &self.entries[place as usize];
        (key, value)
    }

    pub(in crate::kv) fn at_mut(&mut self, place: Place) -> &mut V {
        &mut self.entries[place as usize].1
    }

    /// All keys, by their places.
    pub(in crate::kv) fn iter(&self) -> impl Iterator<Item = &(Key, V)> {
        self.entries.iter()
    }

    /// The place of `key`.
    #[inline]
    pub(in crate::kv) fn find(&mut self, key: &[u8]) -> Option<Place> {
        if self.entries.get(self.last as usize).is_none_or(|(last, _)| **last != *key) {
            self.last = self.search(key)?;
        }
        Some(self.last)
    }

    fn search(&self, key: &[u8]) -> Option<Place> {
        if self.is_empty() {
            return None;
        }
        self.index.find(self.hasher.hash_one(key), |place| **self.at(*place).0 == *key).copied()
    }

    /// Adds a key that is not in the table, and returns its place.
    pub(in crate::kv) fn insert(&mut self, key: &[u8], value: V) -> Place {
        self.last = Place::try_from(self.entries.len()).expect("fewer keys than any memory holds");
        self.entries.push((key.into(), value));
        let hash_at = |place: &Place| self.hasher.hash_one(&self.entries[*place as usize].0);
        self.index.insert_unique(self.hasher.hash_one(key), self.last, hash_at);
        if let Some(order) = &mut self.order {
            order.insert(self.entries[self.last as usize].0.clone());
        }
        self.last
    }

    /// Removes a key. The last one takes its place.
    pub(in crate::kv) fn remove(&mut self, place: Place) -> V {
        let (key, value) = self.entries.swap_remove(place as usize);
        let listed = self.index.find_entry(self.hasher.hash_one(&key), |at| *at == place);
        listed.expect("map-indexes-agree: each entry is in the table").remove();

        if let Some((moved, _)) = self.entries.get(place as usize) {
            let listed = self.index.find_mut(self.hasher.hash_one(moved), |at| *at as usize == self.entries.len());
            *listed.expect("map-indexes-agree: each entry is in the table") = place;
        }

        match &mut self.order {
            Some(order) if !self.entries.is_empty() => _ = order.remove(&key),
            order => *order = None,
        }
        value
    }

    /// Removes all keys.
    pub(in crate::kv) fn drain(&mut self) -> impl Iterator<Item = (Key, V)> {
        self.index.clear();
        self.order = None;
        self.entries.drain(..)
    }

    /// The same in the order of the keys.
    pub(in crate::kv) fn drain_sorted(&mut self) -> impl Iterator<Item = (Key, V)> {
        self.entries.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        self.drain()
    }

    /// Frees the memory of an earlier peak, except for `kept` keys.
    pub(in crate::kv) fn shrink(&mut self, kept: usize) {
        let wanted = kept.max(2 * self.entries.len());
        if self.entries.capacity() > 2 * wanted {
            self.entries.shrink_to(wanted);
            self.index.shrink_to(wanted, |place| self.hasher.hash_one(&self.entries[*place as usize].0));
        }
    }

    /// The number of keys that [`KeyTable::sort`] would have to sort.
    pub(in crate::kv) fn unsorted(&self) -> usize {
        if self.order.is_some() { 0 } else { self.entries.len() }
    }

    /// Must precede [`KeyTable::range`]. Later changes keep the order, so many scans cost no more than one.
    pub(in crate::kv) fn sort(&mut self) {
        if self.unsorted() > 0 {
            self.order = Some(self.entries.iter().map(|(key, _)| key.clone()).collect());
        }
    }

    /// The keys within the bounds, in order.
    pub(in crate::kv) fn range<'a>(
        &'a self,
        bounds: (Bound<&[u8]>, Bound<&[u8]>),
    ) -> impl Iterator<Item = (&'a Key, &'a V)> + use<'a, V> {
        assert!(self.unsorted() == 0, "hash-order-is-invisible: the keys are not sorted");
        let within = self.order.as_ref().map(|order| order.range::<[u8], _>(bounds)).unwrap_or_default();
        within.map(|key| self.at(self.search(key).expect("map-indexes-agree: each sorted key is in the table")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn a_table_is_sorted_on_demand_and_then_keeps_its_order() {
        for seed in 0..20 {
            println!("seed {seed}");
            let mut rng = fastrand::Rng::with_seed(seed);
            let mut table = KeyTable::seeded(seed);
            let mut model = BTreeMap::new();
            for step in 0..1_000 {
                let key = Key::from(&vec![rng.u8(..3); rng.usize(1..2 + 2 * seed as usize)][..]);
                let place = table.find(&key);
                assert_eq!(place.map(|place| table.at(place)), model.get_key_value(&key));
                match (rng.u8(..100), place) {
                    (0, _) => assert!(table.drain_sorted().eq(std::mem::take(&mut model))),
                    (1..5, _) => {
                        table.sort();
                        let bounds = (Bound::Excluded(&*key), Bound::Unbounded);
                        assert!(table.range(bounds).eq(model.range::<[u8], _>(bounds)));
                    }
                    (_, Some(place)) => {
                        let unsorted = table.unsorted();
                        assert_eq!(Some(table.remove(place)), model.remove(&key));
                        assert!(table.unsorted() <= unsorted);
                        table.shrink(0);
                        assert!(table.entries.capacity() <= 4 * model.len());
                    }
                    (_, None) => {
                        assert_eq!(table.insert(&key, step) as usize, model.len());
                        model.insert(key, step);
                    }
                }
            }
        }
    }
}
