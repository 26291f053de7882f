//! The order of a map's keys, without a copy of them: their places, in sorted runs.
//!
//! Each place has a [head](super::prefix) beside it, so a search reads few keys or none. Each place also knows its run, so a
//! removal searches no tree. A key takes about sixteen bytes.

use super::key::Key;
use super::ordered_map::Place;
use super::prefix::{Prefix, common_len};
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::Bound::{self, Excluded, Included, Unbounded};

/// A run is split at this many keys. Inserting moves half of them on average.
const RUN_KEYS: usize = 128;
/// A run grows by this many keys. Doubling it would waste a third of its memory.
const GROWTH_KEYS: usize = 16;

/// The key at each place.
pub(super) trait Keys {
    fn key_at(&self, place: Place) -> &[u8];
}

/// An index in [`Order::runs`].
type RunId = u32;

/// A key after its first bytes as a number, which decides most comparisons in a few instructions.
#[derive(Clone, Debug, PartialEq, Eq)]
struct LowerBound {
    head: u128,
    key: Key,
}

impl Ord for LowerBound {
    /// A search passes several lower bounds for each higher one, so that case is tested first.
    #[inline]
    fn cmp(&self, other: &LowerBound) -> Ordering {
        if self.head > other.head {
            Ordering::Greater
        } else if self.head < other.head {
            Ordering::Less
        } else {
            compare_whole(&self.key, &other.key)
        }
    }
}

impl PartialOrd for LowerBound {
    fn partial_cmp(&self, other: &LowerBound) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// Inlined, this rare case would take registers from every step of a search.
#[inline(never)]
fn compare_whole(key: &Key, other: &Key) -> Ordering {
    key[..].cmp(&other[..])
}

/// Places in the order of their keys.
#[derive(Clone, Debug, Default)]
pub(super) struct Order {
    /// The runs by a lower bound of their keys. The first bound is the empty key, and only that run may be empty.
    by_lower_bound: BTreeMap<LowerBound, RunId>,
    runs: Vec<Run>,
    /// The runs that are not in `by_lower_bound`.
    unused: Vec<RunId>,
    by_place: Vec<RunId>,
}

#[derive(Clone, Debug, Default)]
struct Run {
    prefix: Prefix,
    /// Heads and places.
    slots: Vec<(u32, Place)>,
}

#[inline]
fn lower_bound(key: &[u8]) -> LowerBound {
    let mut first = [0; size_of::<u128>()];
    let len = key.len().min(first.len());
    first[..len].copy_from_slice(&key[..len]);
    LowerBound { head: u128::from_be_bytes(first), key: key.into() }
}

impl Order {
    /// Adds the newest key of the map, which has the next free place, to the order.
    pub(super) fn push(&mut self, keys: &impl Keys) {
        let key = self.newest_key(keys);
        let (_, &id) = self.run_of(key).expect("no key is below the first bound");
        let at = self.runs[id as usize].find(key, keys).expect_err("map-indexes-agree: a key stands there once");
        self.insert(id, at, key, keys);
    }

    /// Like [`Order::push`], for a key that is above all others, and so needs no search.
    pub(super) fn push_highest(&mut self, keys: &impl Keys) {
        let key = self.newest_key(keys);
        let (_, &id) = self.by_lower_bound.last_key_value().expect("there is a first run");
        let slots = &self.runs[id as usize].slots;
        assert!(slots.last().is_none_or(|last| keys.key_at(last.1) < key), "map-indexes-agree: a key is out of order");
        self.insert(id, slots.len(), key, keys);
    }

    /// The key that is to be added. Before the first one, this creates the first run.
    #[inline(always)]
    fn newest_key<'k>(&mut self, keys: &'k impl Keys) -> &'k [u8] {
        if self.runs.is_empty() {
            self.add(b"", Run::default());
        }
        keys.key_at(self.by_place.len() as Place)
    }

    /// Inserts the newest key into a run, at the index `at`.
    #[inline(always)]
    fn insert(&mut self, id: RunId, at: usize, key: &[u8], keys: &impl Keys) {
        let place = self.by_place.len() as Place;
        self.by_place.push(id);

        let run = &mut self.runs[id as usize];
        if run.slots.len() == run.slots.capacity() {
            run.slots.reserve_exact(GROWTH_KEYS);
        }
        run.slots.insert(at, (run.prefix.head(key), place));

        if run.slots.len() == RUN_KEYS {
            self.split(id, at, keys);
        }
    }

    /// Splits a full run, whose newest key is at index `newest`.
    #[cold]
    fn split(&mut self, id: RunId, newest: usize, keys: &impl Keys) {
        // A snapshot adds at the end. Splitting there leaves full runs behind.
        let is_appended = newest == RUN_KEYS - 1 && self.by_lower_bound.values().next_back() == Some(&id);
        let at = if is_appended { newest } else { RUN_KEYS / 2 };
        let run = &mut self.runs[id as usize];
        let [below, above] = [at - 1, at].map(|at| keys.key_at(run.slots[at].1));
        let mut later = Run { prefix: run.prefix, slots: run.slots.split_off(at) };
        run.slots.shrink_to_fit();
        run.fit_prefix(keys);
        later.fit_prefix(keys);
        self.add(&above[..=common_len(below, above)], later);
    }

    fn add(&mut self, bound: &[u8], run: Run) {
        let id = self.unused.pop().unwrap_or_else(|| {
            self.runs.push(Run::default());
            self.runs.len() as RunId - 1
        });
        for (_, place) in &run.slots {
            self.by_place[*place as usize] = id;
        }
        self.runs[id as usize] = run;
        self.by_lower_bound.insert(lower_bound(bound), id);
    }

    /// Removes a place, and gives its number to the last one. `keys` must still have both keys.
    pub(super) fn swap_remove(&mut self, place: Place, keys: &impl Keys) {
        let (slots, at) = self.locate(place, keys);
        slots.remove(at);
        let len = slots.len();
        if len + 2 * GROWTH_KEYS <= slots.capacity() {
            slots.shrink_to(len + GROWTH_KEYS / 2);
        }

        // Finding the neighbours takes several searches. So a short run tries to merge only when its length is a power
        // of two, or zero.
        if len <= RUN_KEYS / 4 && len.count_ones() <= 1 {
            self.merge_around(keys.key_at(place), keys);
        }

        let last = self.by_place.len() as Place - 1;
        if place != last {
            let (slots, at) = self.locate(last, keys);
            slots[at].1 = place;
        }
        self.by_place.swap_remove(place as usize);
    }

    /// The places of the keys within the bounds, in order.
    pub(super) fn range<'a, K: Keys>(
        &'a self,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        keys: &K,
    ) -> impl DoubleEndedIterator<Item = Place> + use<'a, K> {
        // The run in which a bound lies, and the index at which it divides the run.
        let cut = |bound: Bound<&[u8]>, is_end: bool| {
            let (Included(key) | Excluded(key)) = bound else { return None };
            let (lower_bound, &id) = self.run_of(key)?;
            let is_after = matches!(bound, Included(_)) == is_end;
            let found = self.runs[id as usize].find(key, keys);
            Some((lower_bound, id, found.map_or_else(|at| at, |at| at + usize::from(is_after))))
        };

        let cuts = [cut(from, false), cut(to, true)];
        let [first, last] = cuts.map(|cut| cut.map_or(Unbounded, |(lower_bound, ..)| Included(lower_bound)));
        let slots = self.by_lower_bound.range((first, last)).flat_map(move |(_, &id)| {
            let slots = &self.runs[id as usize].slots;
            let [start, end] = cuts.map(|cut| cut.and_then(|(_, run, at)| (run == id).then_some(at)));
            slots.get(start.unwrap_or(0)..end.unwrap_or(slots.len())).unwrap_or_default()
        });
        slots.map(|(_, place)| *place)
    }

    /// Frees a part of an order that is no longer used. Returns whether anything is left.
    pub(super) fn discard(&mut self, keys: usize) -> bool {
        (0..keys.div_ceil(GROWTH_KEYS)).all(|_| {
            self.by_lower_bound.pop_first();
            self.runs.pop().is_some()
        })
    }

    #[cfg(test)]
    pub(super) fn run_count(&self) -> usize {
        self.by_lower_bound.len()
    }

    /// The run in which `key` belongs; `None`: no key was ever added.
    #[inline]
    fn run_of(&self, key: &[u8]) -> Option<(&LowerBound, &RunId)> {
        self.by_lower_bound.range(..=lower_bound(key)).next_back()
    }

    /// The slots of a place's run, and its index in them. This reads no other key.
    #[inline]
    fn locate(&mut self, place: Place, keys: &impl Keys) -> (&mut Vec<(u32, Place)>, usize) {
        let Run { prefix, slots } = &mut self.runs[self.by_place[place as usize] as usize];
        let head = prefix.head(keys.key_at(place));
        let first = slots.partition_point(|slot| slot.0 < head);
        let later = slots[first..].iter().position(|slot| slot.1 == place);
        (slots, first + later.expect("map-indexes-agree: what has an entry stands in the order"))
    }

    /// Merges the small run in which `key` belongs with its neighbours, if they fit.
    #[cold]
    fn merge_around(&mut self, key: &[u8], keys: &impl Keys) {
        if let Some((next, _)) = self.by_lower_bound.range((Excluded(lower_bound(key)), Unbounded)).next() {
            self.merge_with_previous(&next.key.clone(), keys);
        }
        self.merge_with_previous(key, keys);
    }

    /// Appends the run in which `key` belongs to the one before it, if it is empty or both fit into one with space to spare.
    fn merge_with_previous(&mut self, key: &[u8], keys: &impl Keys) {
        let mut runs = self.by_lower_bound.range(..=lower_bound(key)).rev();
        let (Some((lower_bound, &id)), Some((_, &previous))) = (runs.next(), runs.next()) else { return };
        let [run, left] = self.runs.get_disjoint_mut([id as usize, previous as usize]).expect("they are two runs");
        if !run.slots.is_empty() && left.slots.len() + run.slots.len() > RUN_KEYS * 3 / 4 {
            return;
        }

        left.slots.reserve_exact(run.slots.len());
        for (_, place) in std::mem::take(&mut run.slots) {
            left.slots.push((left.prefix.head(keys.key_at(place)), place));
            self.by_place[place as usize] = previous;
        }
        left.fit_prefix(keys);

        self.unused.push(id);
        self.by_lower_bound.remove(&lower_bound.clone());
    }
}

impl Run {
    #[inline]
    fn find(&self, key: &[u8], keys: &impl Keys) -> Result<usize, usize> {
        self.prefix.search(key, &self.slots, |slot| slot.0, |at| keys.key_at(self.slots[at].1))
    }

    fn fit_prefix(&mut self, keys: &impl Keys) {
        let [first, .., last] = self.slots[..] else { return };
        let prefix = Prefix::between(keys.key_at(first.1), keys.key_at(last.1));
        if std::mem::replace(&mut self.prefix, prefix) != prefix {
            for (head, place) in &mut self.slots {
                *head = prefix.head(keys.key_at(*place));
            }
        }
    }
}
