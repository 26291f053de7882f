//! An ordered map with a hash index for fast lookups.
//!
//! A search in a tree has a cache miss at each level, and the next step depends on the result of the last one. So the
//! tree holds only the order of the keys. Entries are stored beside it, and a hash table finds them in three steps,
//! whatever the number of keys. A batch takes each step for all of its keys at once, so their cache misses overlap
//! ([`OrderedMap::prefetch`]). Invariants:
//! * `map-indexes-agree`: The tree, the table and the entries hold the same keys, and the table has the place of each
//!   entry. The tree has only the place at which it was inserted, because an update would cost each removal a second search.
//! * `hash-order-is-invisible`: No result depends on how keys are hashed, and only a random draw on where entries are
//!   stored. The table is searched, and never iterated.
//! * `map-cost-is-tree-walk`: The cost of a call depends on the number of keys only by the depth of the tree, except
//!   when a shard of the table grows.
//!
//! The shards of the table do not shrink: about ten bytes remain for each key of the largest size so far.

#![expect(clippy::disallowed_types, reason = "the hash table is never walked (hash-order-is-invisible)")]

use foldhash::fast::FixedState;
use hashbrown::HashTable;
use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::hash::{BuildHasher, Hash};
use std::hint::black_box;
use std::ops::Bound;

/// Shards of the hash table of a large map, a power of two. A table that grows moves all its entries at once. With ten
/// million keys, moving one shard takes a few milliseconds.
const MANY_SHARDS: usize = 512;
/// Entries that are allocated together. A full chunk never moves.
const CHUNK: usize = 4096;

/// Bytes that a processor loads at once.
pub(in crate::kv) const CACHE_LINE_BYTES: usize = 64;

/// The place of an entry. Only that of the last entry changes, when another one is removed ([`OrderedMap::remove`]).
pub(in crate::kv) type Place = u32;

/// Keys in order, and their values.
#[derive(Clone, Debug)]
pub(in crate::kv) struct OrderedMap<K, V, const SHARDS: usize = MANY_SHARDS> {
    order: BTreeMap<K, Place>,
    /// Empty until the first key, so that an empty map has no allocation.
    index: Vec<HashTable<Place>>,
    entries: Entries<K, V>,
    /// Each node draws its own seed, so that no client can prepare keys that collide. This does not protect against
    /// someone who measures response times.
    hasher: FixedState,
}

/// A sequence without gaps, in chunks.
#[derive(Clone, Debug)]
struct Entries<K, V> {
    /// All chunks are full, except perhaps the last. None is empty.
    chunks: Vec<Vec<(K, V)>>,
    /// An empty chunk for reuse. Without it, a key that comes and goes could allocate a chunk each time.
    spare: Option<Vec<(K, V)>>,
}

impl<K, V, const SHARDS: usize> Default for OrderedMap<K, V, SHARDS> {
    fn default() -> Self {
        OrderedMap::seeded(0)
    }
}

impl<K, V, const SHARDS: usize> OrderedMap<K, V, SHARDS> {
    /// An empty map that hashes with `seed`.
    pub(in crate::kv) fn seeded(seed: u64) -> Self {
        OrderedMap {
            order: BTreeMap::new(),
            index: Vec::new(),
            entries: Entries { chunks: Vec::new(), spare: None },
            hasher: FixedState::with_seed(seed),
        }
    }
}

impl<K: Ord + Hash + Clone, V, const SHARDS: usize> OrderedMap<K, V, SHARDS> {
    /// Number of keys.
    pub(in crate::kv) fn len(&self) -> usize {
        self.order.len()
    }

    /// Whether the map is empty.
    pub(in crate::kv) fn is_empty(&self) -> bool {
        self.order.is_empty()
    }

    /// The value of `key`.
    pub(in crate::kv) fn get<Q: Hash + Eq + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.find(key).map(|place| &self.entries.at(place).1)
    }

    /// The entry at a place.
    pub(in crate::kv) fn at(&self, place: Place) -> (&K, &V) {
        let (key, value) = self.entries.at(place);
        (key, value)
    }

    /// The value at a place, mutable.
    pub(in crate::kv) fn at_mut(&mut self, place: Place) -> &mut V {
        &mut self.entries.at_mut(place).1
    }

    /// The value of `key`, mutable.
    pub(in crate::kv) fn get_mut<Q: Hash + Eq + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        self.find(key).map(|place| &mut self.entries.at_mut(place).1)
    }

    /// Inserts a new key. Returns its place.
    ///
    /// # Panics
    /// If the key exists.
    pub(in crate::kv) fn insert(&mut self, key: K, value: V) -> Place {
        let (hash, place) = self.put_in_order(key, value);
        self.put_in_table(hash, place);
        place
    }

    /// Inserts many new keys. The table reads memory for several of them at once.
    ///
    /// # Panics
    /// If one of the keys exists.
    pub(in crate::kv) fn extend(&mut self, entries: impl Iterator<Item = (K, V)>) {
        let mut places = Vec::with_capacity(entries.size_hint().0);
        places.extend(entries.map(|(key, value)| self.put_in_order(key, value)));
        for (hash, place) in places {
            self.put_in_table(hash, place);
        }
    }

    /// Reserves space for `keys` keys in the shard number `part`; no effect after the last shard. A shard that grows on
    /// demand hashes all its keys each time.
    pub(in crate::kv) fn reserve(&mut self, part: usize, keys: usize) {
        self.index.resize_with(SHARDS, HashTable::new);
        let entries = &self.entries;
        let hash_at = |place: &Place| self.hasher.hash_one(&entries.at(*place).0);
        if let Some(shard) = self.index.get_mut(part) {
            let share = keys / SHARDS;
            shard.reserve(share.saturating_sub(shard.len()), hash_at);
        }
    }

    /// Removes a key. Returns its value and its place, which another entry may have taken.
    pub(in crate::kv) fn remove<Q: Hash + Eq + ?Sized>(&mut self, key: &Q) -> Option<(V, Place)>
    where
        K: Borrow<Q>,
    {
        let hash = self.hasher.hash_one(key);
        let entries = &self.entries;
        let is_key = |place: &Place| entries.at(*place).0.borrow() == key;
        let found = self.index.get_mut(Self::shard(hash))?.find_entry(hash, is_key).ok()?;
        let (place, _) = found.remove();
        let (key, value) = self.entries.swap_remove(place);
        let in_order = self.order.remove::<K>(&key);
        assert!(in_order.is_some(), "map-indexes-agree: what has an entry stands in the tree");
        self.note_moved(place);
        Some((value, place))
    }

    /// All keys in order.
    pub(in crate::kv) fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.order.iter().map(|(key, hint)| (key, self.value_of(key, *hint)))
    }

    /// The keys within the bounds, in order.
    pub(in crate::kv) fn range<'a, Q: Ord + ?Sized>(
        &'a self,
        bounds: (Bound<&Q>, Bound<&Q>),
    ) -> impl DoubleEndedIterator<Item = (&'a K, &'a V)> + use<'a, K, V, Q, SHARDS>
    where
        K: Borrow<Q>,
    {
        let within = self.order.range::<Q, _>(bounds);
        within.map(|(key, hint)| (key, self.value_of(key, *hint)))
    }

    /// The value of a key of the tree. `hint` is its place, unless the entry has moved.
    fn value_of(&self, key: &K, hint: Place) -> &V {
        match self.entries.get(hint) {
            Some((found, value)) if found == key => value,
            _ => self.get(key).expect("map-indexes-agree: what stands in the tree has an entry"),
        }
    }

    /// The highest key.
    pub(in crate::kv) fn last_key(&self) -> Option<&K> {
        self.order.last_key_value().map(|(key, _)| key)
    }

    /// Loads the memory that a search for `keys` will need into the processor's cache, for all keys at once. Each step
    /// reads, for every key, what the previous step found: the place in the table, the entry, and what `far` reads
    /// beyond it. The reads of one step do not depend on each other, so the processor does them in parallel.
    pub(in crate::kv) fn prefetch<'q, Q: Hash + ?Sized + 'q>(
        &self,
        keys: impl Iterator<Item = &'q Q>,
        near: impl Fn(&K, &V) -> u64,
        far: impl Fn(&V) -> u64,
    ) where
        K: Borrow<Q>,
    {
        let mut places = Vec::with_capacity(keys.size_hint().1.unwrap_or(0));
        places.extend(keys.filter_map(|key| {
            let hash = self.hasher.hash_one(key);
            // Any key with the same seven bits of hash is accepted, since a comparison would wait for the entry.
            self.index.get(Self::shard(hash))?.find(hash, |_| true).copied()
        }));
        let entries = || places.iter().map(|place| self.entries.at(*place));
        // The sum forces the compiler to keep the reads. Its value is not used.
        black_box(entries().fold(0, |sum, (key, value)| sum ^ near(key, value)));
        black_box(entries().fold(0, |sum, (_, value)| sum ^ far(value)));
    }

    /// Frees a part of a map that is no longer used. Returns whether anything is left. Afterwards only further calls of
    /// this function are allowed. `free` takes each value.
    pub(in crate::kv) fn discard(&mut self, keys: usize, free: &mut dyn FnMut(V)) -> bool {
        self.index.pop(); // one shard for each call, since all of them would take long
        for _ in 0..keys {
            if self.order.pop_first().is_none() {
                return false;
            }
            self.entries.pop().into_iter().for_each(|(_, value)| free(value));
        }
        true
    }

    /// The first half of an insertion. The caller must add the returned hash and place to the table.
    fn put_in_order(&mut self, key: K, value: V) -> (u64, Place) {
        let hash = self.hasher.hash_one(&key);
        let place = self.entries.push((key.clone(), value));
        let before = self.order.insert(key, place);
        assert_eq!(before, None, "map-indexes-agree: a key stands there once");
        (hash, place)
    }

    fn put_in_table(&mut self, hash: u64, place: Place) {
        self.index.resize_with(SHARDS, HashTable::new);
        let entries = &self.entries;
        let hash_at = |place: &Place| self.hasher.hash_one(&entries.at(*place).0);
        self.index[Self::shard(hash)].insert_unique(hash, place, hash_at);
    }

    /// The place of `key`.
    pub(in crate::kv) fn find<Q: Hash + Eq + ?Sized>(&self, key: &Q) -> Option<Place>
    where
        K: Borrow<Q>,
    {
        let hash = self.hasher.hash_one(key);
        let is_key = |place: &Place| self.entries.at(*place).0.borrow() == key;
        self.index.get(Self::shard(hash))?.find(hash, is_key).copied()
    }

    /// Updates the table after the last entry moved to `place`, if one did.
    fn note_moved(&mut self, place: Place) {
        let before = self.entries.len();
        if place == before {
            return;
        }
        let (key, _) = self.entries.at(place);
        let hash = self.hasher.hash_one(key);
        let in_index = self.index[Self::shard(hash)].find_mut(hash, |at| *at == before);
        *in_index.expect("map-indexes-agree: what has an entry stands in the table") = place;
    }

    /// The shard of a hash, from its middle bits. The shard's table uses the lowest and the highest.
    fn shard(hash: u64) -> usize {
        (hash >> 40) as usize % SHARDS
    }
}

impl<K, V> Entries<K, V> {
    fn len(&self) -> Place {
        let full = self.chunks.len().saturating_sub(1) * CHUNK;
        let len = full + self.chunks.last().map_or(0, Vec::len);
        Place::try_from(len).expect("fewer keys than any memory holds")
    }

    fn at(&self, place: Place) -> &(K, V) {
        let place = place as usize;
        &self.chunks[place / CHUNK][place % CHUNK]
    }

    fn get(&self, place: Place) -> Option<&(K, V)> {
        let place = place as usize;
        self.chunks.get(place / CHUNK)?.get(place % CHUNK)
    }

    fn at_mut(&mut self, place: Place) -> &mut (K, V) {
        let place = place as usize;
        &mut self.chunks[place / CHUNK][place % CHUNK]
    }

    fn push(&mut self, entry: (K, V)) -> Place {
        let place = self.len();
        if (place as usize).is_multiple_of(CHUNK) {
            let spare = self.spare.take();
            self.chunks.push(spare.unwrap_or_else(|| Vec::with_capacity(CHUNK)));
        }
        self.chunks[place as usize / CHUNK].push(entry);
        place
    }

    fn pop(&mut self) -> Option<(K, V)> {
        let last = self.chunks.last_mut()?;
        let entry = last.pop();
        if last.is_empty() {
            self.spare = self.chunks.pop();
        }
        entry
    }

    /// Removes an entry. The last one takes its place.
    fn swap_remove(&mut self, place: Place) -> (K, V) {
        let last = self.pop().expect("there is one at `place`");
        if place == self.len() {
            return last;
        }
        std::mem::replace(self.at_mut(place), last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::tables::key::Key;
    use proptest::prelude::*;
    use std::cell::Cell;

    fn map_of(keys: impl Iterator<Item = u64>) -> OrderedMap<u64, u64> {
        let mut map = OrderedMap::default();
        for key in keys {
            map.insert(key, key + 1);
        }
        map
    }

    fn removed(map: &mut OrderedMap<u64, u64>, key: u64) -> Option<u64> {
        map.remove(&key).map(|(value, _)| value)
    }

    /// Checks `map-indexes-agree`, and that the map equals `model`.
    fn assert_same(map: &OrderedMap<u64, u64>, model: &BTreeMap<u64, u64>) {
        assert!(map.iter().eq(model), "{map:?} is not {model:?}");
        assert_eq!((map.len(), map.is_empty()), (model.len(), model.is_empty()));
        assert_eq!(map.last_key(), model.last_key_value().map(|(key, _)| key));
        let in_table: usize = map.index.iter().map(HashTable::len).sum();
        assert_eq!((in_table, map.entries.len() as usize), (model.len(), model.len()));
        for (key, value) in model {
            assert_eq!(map.get(key), Some(value), "at {key}");
        }
    }

    proptest! {
        #[test]
        fn it_does_what_a_tree_does(steps in prop::collection::vec((0..60_u64, 0..4), 0..400)) {
            let (mut map, mut model) = (OrderedMap::default(), BTreeMap::new());
            for (at, (key, step)) in steps.into_iter().enumerate() {
                let at = at as u64;
                match (step, map.get_mut(&key)) {
                    (0, _) => assert_eq!(removed(&mut map, key), model.remove(&key)),
                    (1, _) => {
                        let bounds = (Bound::Excluded(&key), Bound::Unbounded);
                        assert!(map.range(bounds).eq(model.range::<u64, _>(bounds)), "from {key}");
                    }
                    (_, Some(present)) => {
                        *present = at;
                        model.insert(key, at);
                    }
                    (_, None) => {
                        map.insert(key, at);
                        model.insert(key, at);
                    }
                }
            }
            assert_same(&map, &model);
        }
    }

    #[test]
    fn many_keys_are_found_wherever_they_have_moved() {
        // More than one chunk of entries, and shards that grew more than once.
        let keys = 3 * CHUNK as u64 + 1;
        let mut map = map_of(0..keys);
        let mut model: BTreeMap<u64, u64> = (0..keys).map(|key| (key, key + 1)).collect();
        assert_same(&map, &model);
        for key in (0..keys).filter(|key| key % 5 != 0) {
            assert_eq!(removed(&mut map, key), model.remove(&key));
        }
        assert_same(&map, &model);
        assert_eq!(map.entries.chunks.len(), 1, "what is left stands without holes");
        for key in (0..keys).step_by(5) {
            assert_eq!(removed(&mut map, key), model.remove(&key));
        }
        assert_same(&map, &model);
        assert!(map.entries.chunks.is_empty(), "nothing is left");
    }

    #[test]
    fn many_keys_at_once_are_found_and_no_shard_with_room_for_them_grows() {
        let keys = 40 * MANY_SHARDS as u64;
        let mut map = map_of([1, keys + 7].into_iter());
        let room = 2 * keys as usize; // no shard has more than twice its share
        (0..=MANY_SHARDS).for_each(|part| map.reserve(part, room));
        let capacities = |map: &OrderedMap<u64, u64>| map.index.iter().map(HashTable::capacity).collect::<Vec<_>>();
        let before = capacities(&map);
        assert!(before.iter().all(|capacity| *capacity >= 80), "{before:?}");
        map.extend((2..keys).map(|key| (key, key + 1)));
        assert_eq!(capacities(&map), before);
        map.extend(std::iter::empty());
        let model = (1..keys).chain([keys + 7]).map(|key| (key, key + 1)).collect();
        assert_same(&map, &model);
    }

    #[test]
    fn keys_are_spread_over_the_table() {
        let mut map: OrderedMap<_, _> = OrderedMap::default();
        for number in 0..100 * MANY_SHARDS {
            map.insert(Key::from(format!("{number:016}").as_bytes()), ());
        }
        let most = map.index.iter().map(HashTable::len).max();
        assert!(most < Some(1000), "{most:?} of 100 on the mean in one shard");
    }

    #[test]
    fn a_prefetch_looks_at_an_entry_for_every_key_that_is_there() {
        let map = map_of(0..1000);
        let (near, far) = (Cell::new(0), Cell::new(0));
        let look = |keys: &[u64]| {
            let count = |seen: &Cell<u64>| {
                seen.set(seen.get() + 1);
                0
            };
            map.prefetch(keys.iter(), |_, _| count(&near), |_| count(&far));
            (near.take(), far.take())
        };
        assert_eq!(look(&[7, 500, 999]), (3, 3));
        assert_eq!(look(&[]), (0, 0));
        // A missing key may match another key's hash, but at most one.
        assert!(look(&[5000]) <= (1, 1));
    }

    #[test]
    fn a_map_of_no_use_is_freed_in_parts() {
        let mut map = map_of(0..10);
        assert!(map.discard(4, &mut drop) && map.discard(4, &mut drop), "there are two left");
        assert_eq!((map.len(), map.entries.len()), (2, 2));
        assert!(!map.discard(4, &mut drop));
        assert!(map.is_empty() && map.entries.chunks.is_empty());
    }
}
