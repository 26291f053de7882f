//! An ordered map with a hash index for fast lookups.
//!
//! A search in a tree has a cache miss at each level, and the next step depends on the result of the last one. So the
//! tree ([`Order`]) holds only the order of the keys. Entries are stored beside it, and a hash table finds them in three steps,
//! whatever the number of keys. A batch takes each step for all of its keys at once, so their cache misses overlap
//! ([`OrderedMap::prefetch`]). Invariants:
//! * `map-indexes-agree`: The tree and the table have the place of each entry, and no other.
//! * `hash-order-is-invisible`: No result depends on how keys are hashed, and only a random draw on where entries are
//!   stored. The table is searched, and never iterated.
//! * `map-cost-is-tree-walk`: The cost of a call depends on the number of keys only by the depth of the tree, except
//!   when a shard of the table grows.
//!
//! The table and a list in the order do not shrink: about 15 bytes remain for each key of the largest size so far.

#![expect(clippy::disallowed_types, reason = "the hash table is never walked (hash-order-is-invisible)")]

use super::order::{Keys, Order};
use foldhash::fast::FixedState;
use hashbrown::HashTable;
use std::hash::BuildHasher;
use std::hint::black_box;
use std::ops::Bound;

/// Shards of the hash table of a large map, a power of two. A table that grows moves all its entries at once. With ten
/// million keys, moving one shard takes a few milliseconds.
const MANY_SHARDS: usize = 1024;
/// Entries that are allocated together. A full chunk never moves.
const CHUNK: usize = 4096;

/// Bytes that a processor loads at once.
pub(in crate::kv) const CACHE_LINE_BYTES: usize = 64;

/// The place of an entry. Only that of the last entry changes, when another one is removed ([`OrderedMap::remove`]).
pub(in crate::kv) type Place = u32;

/// An entry of a map. It contains its key, which must not change.
pub(in crate::kv) trait Keyed {
    fn key(&self) -> &[u8];
}

impl<V, const BYTES: usize> Keyed for ([u8; BYTES], V) {
    #[inline]
    fn key(&self) -> &[u8] {
        &self.0
    }
}

/// Entries in the order of their keys.
#[derive(Clone, Debug)]
pub(in crate::kv) struct OrderedMap<E, const SHARDS: usize = MANY_SHARDS> {
    order: Order,
    /// Empty until the first key, so that an empty map has no allocation.
    index: Vec<HashTable<Place>>,
    entries: Entries<E>,
    /// Each node draws its own seed, so that no client can prepare keys that collide. This does not protect against
    /// someone who measures response times.
    hasher: FixedState,
}

/// A sequence without gaps, in chunks.
#[derive(Clone, Debug)]
struct Entries<E> {
    /// All chunks are full, except perhaps the last. None is empty.
    chunks: Vec<Vec<E>>,
    /// An empty chunk for reuse. Without it, a key that comes and goes could allocate a chunk each time.
    spare: Option<Vec<E>>,
}

impl<E, const SHARDS: usize> Default for OrderedMap<E, SHARDS> {
    fn default() -> Self {
        OrderedMap::seeded(0)
    }
}

impl<E, const SHARDS: usize> OrderedMap<E, SHARDS> {
    /// An empty map that hashes with `seed`.
    pub(in crate::kv) fn seeded(seed: u64) -> Self {
        OrderedMap {
            order: Order::default(),
            index: Vec::new(),
            entries: Entries { chunks: Vec::new(), spare: None },
            hasher: FixedState::with_seed(seed),
        }
    }
}

impl<E: Keyed, const SHARDS: usize> OrderedMap<E, SHARDS> {
    /// Number of keys.
    pub(in crate::kv) fn len(&self) -> usize {
        self.entries.len() as usize
    }

    /// Whether the map is empty.
    pub(in crate::kv) fn is_empty(&self) -> bool {
        self.entries.chunks.is_empty()
    }

    /// The entry of `key`.
    pub(in crate::kv) fn get(&self, key: &[u8]) -> Option<&E> {
        self.find(key).map(|place| self.entries.at(place))
    }

    /// The entry at a place.
    pub(in crate::kv) fn at(&self, place: Place) -> &E {
        self.entries.at(place)
    }

    /// The entry at a place, mutable.
    pub(in crate::kv) fn at_mut(&mut self, place: Place) -> &mut E {
        self.entries.at_mut(place)
    }

    /// The entry of `key`, mutable.
    pub(in crate::kv) fn get_mut(&mut self, key: &[u8]) -> Option<&mut E> {
        self.find(key).map(|place| self.entries.at_mut(place))
    }

    /// Inserts a new key. Returns its place.
    ///
    /// # Panics
    /// If the key exists.
    pub(in crate::kv) fn insert(&mut self, entry: E) -> Place {
        let (hash, place) = self.put_in_order(entry, Order::push);
        self.put_in_table(hash, place);
        place
    }

    /// Inserts many keys that ascend from above the last one. The table reads memory for several of them at once.
    ///
    /// # Panics
    /// If one of the keys is out of order.
    pub(in crate::kv) fn extend(&mut self, entries: impl Iterator<Item = E>) {
        let mut places = Vec::with_capacity(entries.size_hint().0);
        places.extend(entries.map(|entry| self.put_in_order(entry, Order::push_highest)));
        for (hash, place) in places {
            self.put_in_table(hash, place);
        }
    }

    /// Reserves space for `keys` keys in the shard number `part`; no effect after the last shard. A shard that grows on
    /// demand hashes all its keys each time.
    pub(in crate::kv) fn reserve(&mut self, part: usize, keys: usize) {
        self.index.resize_with(SHARDS, HashTable::new);
        let entries = &self.entries;
        let hash_at = |place: &Place| self.hasher.hash_one(entries.key_at(*place));
        if let Some(shard) = self.index.get_mut(part) {
            let share = keys / SHARDS;
            shard.reserve(share.saturating_sub(shard.len()), hash_at);
        }
    }

    /// Removes a key. Returns its entry and its place, which another entry may have taken.
    pub(in crate::kv) fn remove(&mut self, key: &[u8]) -> Option<(E, Place)> {
        let hash = self.hasher.hash_one(key);
        let entries = &self.entries;
        let is_key = |place: &Place| entries.key_at(*place) == key;
        let found = self.index.get_mut(Self::shard(hash))?.find_entry(hash, is_key).ok()?;
        let (place, _) = found.remove();
        self.order.swap_remove(place, entries);
        self.note_move(place);
        Some((self.entries.swap_remove(place), place))
    }

    /// All entries in order.
    pub(in crate::kv) fn iter(&self) -> impl DoubleEndedIterator<Item = &E> {
        self.range((Bound::Unbounded, Bound::Unbounded))
    }

    /// The entries within the bounds, in order.
    pub(in crate::kv) fn range<'a>(
        &'a self,
        bounds: (Bound<&[u8]>, Bound<&[u8]>),
    ) -> impl DoubleEndedIterator<Item = &'a E> + use<'a, E, SHARDS> {
        let (from, to) = bounds;
        self.order.range(from, to, &self.entries).map(|place| self.entries.at(place))
    }

    /// The highest key.
    pub(in crate::kv) fn last_key(&self) -> Option<&[u8]> {
        self.iter().next_back().map(E::key)
    }

    /// Loads the memory that a search for `keys` will need into the processor's cache, for all keys at once. Each step
    /// reads, for every key, what the previous step found: the place in the table, the entry, and what `far` reads
    /// beyond it. The reads of one step do not depend on each other, so the processor does them in parallel.
    pub(in crate::kv) fn prefetch(
        &self,
        keys: impl Iterator<Item = impl AsRef<[u8]>>,
        near: impl Fn(&E) -> u64,
        far: impl Fn(&E) -> u64,
    ) {
        let mut places = Vec::with_capacity(keys.size_hint().1.unwrap_or(0));
        places.extend(keys.filter_map(|key| {
            let hash = self.hasher.hash_one(key.as_ref());
            // Any key with the same seven bits of hash is accepted, since a comparison would wait for the entry.
            self.index.get(Self::shard(hash))?.find(hash, |_| true).copied()
        }));
        let entries = || places.iter().map(|place| self.entries.at(*place));
        // The sum forces the compiler to keep the reads. Its value is not used.
        black_box(entries().fold(0, |sum, entry| sum ^ near(entry)));
        black_box(entries().fold(0, |sum, entry| sum ^ far(entry)));
    }

    /// Frees a part of a map that is no longer used. Returns whether anything is left. Afterwards only further calls of
    /// this function are allowed. `free` takes each entry.
    pub(in crate::kv) fn discard(&mut self, keys: usize, free: &mut dyn FnMut(E)) -> bool {
        self.index.pop(); // one shard for each call, since all of them would take long
        for _ in 0..keys {
            let Some(entry) = self.entries.pop() else { break };
            free(entry);
        }
        self.order.discard(keys) || !self.is_empty()
    }

    /// The first half of an insertion. The caller must add the returned hash and place to the table.
    fn put_in_order(&mut self, entry: E, push: impl FnOnce(&mut Order, &Entries<E>)) -> (u64, Place) {
        let hash = self.hasher.hash_one(entry.key());
        let place = self.entries.push(entry);
        push(&mut self.order, &self.entries);
        (hash, place)
    }

    fn put_in_table(&mut self, hash: u64, place: Place) {
        self.index.resize_with(SHARDS, HashTable::new);
        let entries = &self.entries;
        let hash_at = |place: &Place| self.hasher.hash_one(entries.key_at(*place));
        self.index[Self::shard(hash)].insert_unique(hash, place, hash_at);
    }

    /// The place of `key`.
    pub(in crate::kv) fn find(&self, key: &[u8]) -> Option<Place> {
        let hash = self.hasher.hash_one(key);
        let is_key = |place: &Place| self.entries.key_at(*place) == key;
        self.index.get(Self::shard(hash))?.find(hash, is_key).copied()
    }

    /// Updates the table before the last entry moves to `place`, unless it is there.
    fn note_move(&mut self, place: Place) {
        let last = self.entries.len() - 1;
        if place == last {
            return;
        }
        let hash = self.hasher.hash_one(self.entries.key_at(last));
        let in_index = self.index[Self::shard(hash)].find_mut(hash, |at| *at == last);
        *in_index.expect("map-indexes-agree: what has an entry stands in the table") = place;
    }

    /// The shard of a hash, from its middle bits. The shard's table uses the lowest and the highest.
    fn shard(hash: u64) -> usize {
        (hash >> 40) as usize % SHARDS
    }
}

impl<E: Keyed> Keys for Entries<E> {
    #[inline(always)]
    fn key_at(&self, place: Place) -> &[u8] {
        self.at(place).key()
    }
}

impl<E> Entries<E> {
    fn len(&self) -> Place {
        let full = self.chunks.len().saturating_sub(1) * CHUNK;
        let len = full + self.chunks.last().map_or(0, Vec::len);
        Place::try_from(len).expect("fewer keys than any memory holds")
    }

    fn at(&self, place: Place) -> &E {
        let place = place as usize;
        &self.chunks[place / CHUNK][place % CHUNK]
    }

    fn at_mut(&mut self, place: Place) -> &mut E {
        let place = place as usize;
        &mut self.chunks[place / CHUNK][place % CHUNK]
    }

    fn push(&mut self, entry: E) -> Place {
        let place = self.len();
        if (place as usize).is_multiple_of(CHUNK) {
            let spare = self.spare.take();
            self.chunks.push(spare.unwrap_or_else(|| Vec::with_capacity(CHUNK)));
        }
        self.chunks[place as usize / CHUNK].push(entry);
        place
    }

    fn pop(&mut self) -> Option<E> {
        let last = self.chunks.last_mut()?;
        let entry = last.pop();
        if last.is_empty() {
            self.spare = self.chunks.pop();
        }
        entry
    }

    /// Removes an entry. The last one takes its place.
    fn swap_remove(&mut self, place: Place) -> E {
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
    use proptest::prelude::*;
    use std::cell::Cell;
    use std::collections::{BTreeMap, BTreeSet};

    type Entry = ([u8; 8], u64);

    fn entry(key: u64, value: u64) -> Entry {
        (key.to_be_bytes(), value)
    }

    fn numbers(entry: &Entry) -> (u64, u64) {
        (u64::from_be_bytes(entry.0), entry.1)
    }

    impl Keyed for Vec<u8> {
        fn key(&self) -> &[u8] {
            self
        }
    }

    fn map_of(keys: impl Iterator<Item = u64>) -> OrderedMap<Entry> {
        let mut map = OrderedMap::default();
        for key in keys {
            map.insert(entry(key, key + 1));
        }
        map
    }

    fn removed(map: &mut OrderedMap<Entry>, key: u64) -> Option<u64> {
        map.remove(&key.to_be_bytes()).map(|(entry, _)| entry.1)
    }

    /// Checks `map-indexes-agree`, and that the map equals `model`.
    fn assert_same(map: &OrderedMap<Entry>, model: &BTreeMap<u64, u64>) {
        assert!(map.iter().map(numbers).eq(model.clone()), "{map:?} is not {model:?}");
        assert_eq!((map.len(), map.is_empty()), (model.len(), model.is_empty()));
        assert_eq!(map.last_key().map(<[u8]>::to_vec), model.keys().last().map(|key| key.to_be_bytes().into()));
        let in_table: usize = map.index.iter().map(HashTable::len).sum();
        assert_eq!((in_table, map.entries.len() as usize), (model.len(), model.len()));
        for (key, value) in model {
            assert_eq!(map.get(&key.to_be_bytes()), Some(&entry(*key, *value)), "at {key}");
        }
    }

    proptest! {
        #[test]
        fn it_does_what_a_tree_does(steps in prop::collection::vec((0..60_u64, 0..4), 0..400)) {
            let mut map = OrderedMap::default();
            let mut model = BTreeMap::new();
            for (at, (key, step)) in steps.into_iter().enumerate() {
                let at = at as u64;
                match (step, map.get_mut(&key.to_be_bytes())) {
                    (0, _) => assert_eq!(removed(&mut map, key), model.remove(&key)),
                    (1, _) => {
                        let found = map.range((Bound::Excluded(&key.to_be_bytes()), Bound::Unbounded)).map(numbers);
                        assert!(found.eq(model.range(key + 1..).map(|(key, value)| (*key, *value))), "from {key}");
                    }
                    (_, Some(present)) => {
                        present.1 = at;
                        model.insert(key, at);
                    }
                    (_, None) => {
                        map.insert(entry(key, at));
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

    /// Random keys with prefixes of several lengths, rising keys or falling ones.
    fn drawn_key(rng: &mut fastrand::Rng, seed: u64, step: usize) -> Vec<u8> {
        match seed % 3 {
            0 => {
                let mut key = vec![1; [0, 0, 9, 40][rng.usize(..4)]];
                key.extend((0..rng.usize(..8)).map(|_| rng.u8(..4).wrapping_sub(1)));
                key
            }
            1 => step.to_be_bytes().into(),
            _ => (!step).to_be_bytes().into(),
        }
    }

    #[test]
    fn ranges_are_those_of_a_tree_while_runs_split_and_merge() {
        for seed in 0..9 {
            println!("seed {seed}");
            let rng = &mut fastrand::Rng::with_seed(seed);
            let mut map = OrderedMap::<Vec<u8>>::default();
            let mut model = BTreeSet::new();
            for step in 0..12_000 {
                let mut ends = [step, step * 7_919 % 12_000].map(|step| drawn_key(rng, seed, step));
                let gone = [model.range(ends[1].clone()..).next().or(model.first()), model.first(), model.last()];
                if step % 6_000 < 3_000 {
                    if model.insert(ends[0].clone()) {
                        map.insert(ends[0].clone());
                    }
                } else if let Some(gone) = gone[seed as usize / 3].cloned() {
                    assert_eq!(map.remove(&gone).map(|(entry, _)| entry), model.take(&gone));
                }
                ends.sort();
                let bound = |end: usize, kind: usize| {
                    [Bound::Included(&ends[end][..]), Bound::Excluded(&ends[end][..]), Bound::Unbounded][kind % 3]
                };
                if step % 20 == 0 && ends[0] != ends[1] {
                    let bounds = (bound(0, step), bound(1, step / 60));
                    assert!(map.range(bounds).eq(model.range::<[u8], _>(bounds)), "{bounds:?}");
                    assert!(map.range(bounds).rev().eq(model.range::<[u8], _>(bounds).rev()));
                    assert_eq!(map.last_key(), model.last().map(Vec::as_slice));
                    assert!(map.order.run_count() <= 2 + model.len() / 12, "small runs are merged");
                }
            }
        }
    }

    #[test]
    fn many_keys_at_once_are_found_and_no_shard_with_room_for_them_grows() {
        let keys = 40 * MANY_SHARDS as u64;
        let mut map = map_of([0, 1].into_iter());
        let room = 2 * keys as usize; // no shard has more than twice its share
        for part in 0..=MANY_SHARDS {
            map.reserve(part, room);
        }
        let capacities = |map: &OrderedMap<Entry>| map.index.iter().map(HashTable::capacity).collect::<Vec<_>>();
        let before = capacities(&map);
        assert!(before.iter().all(|capacity| *capacity >= 80), "{before:?}");
        map.extend((2..keys).map(|key| entry(key, key + 1)));
        assert_eq!(capacities(&map), before);
        map.extend(std::iter::empty());
        let model = (0..keys).map(|key| (key, key + 1)).collect();
        assert_same(&map, &model);
    }

    #[test]
    #[should_panic(expected = "a key is out of order")]
    fn extending_by_a_lower_key_panics() {
        map_of([1, 3].into_iter()).extend([entry(2, 0)].into_iter());
    }

    #[test]
    fn keys_are_spread_over_the_table() {
        let mut map: OrderedMap<_> = OrderedMap::default();
        for number in 0..100 * MANY_SHARDS {
            map.insert(format!("{number:016}").into_bytes());
        }
        let most = map.index.iter().map(HashTable::len).max();
        assert!(most < Some(1000), "{most:?} of 100 on the mean in one shard");
    }

    #[test]
    fn a_prefetch_looks_at_an_entry_for_every_key_that_is_there() {
        let map = map_of(0..1000);
        let near = Cell::new(0);
        let far = Cell::new(0);
        let look = |keys: &[u64]| {
            let count = |seen: &Cell<u64>| {
                seen.set(seen.get() + 1);
                0
            };
            map.prefetch(keys.iter().map(|key| key.to_be_bytes()), |_| count(&near), |_| count(&far));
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
