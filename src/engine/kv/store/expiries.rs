//! The keys that expire, in the order in which they do. Keys that never expire take no space here.
//!
//! `expire-in-order`: Keys expire in the order of their [`Expiry`] and version. No two keys have both in common, so the
//! order is the same on every node.
//!
//! The order matters because each removal gets its own revision. Deadlines are log times (`expire-by-log-time`): with
//! the nodes' own clocks, a `cas` could succeed on one node and fail on another.

use crate::kv::data::expiry::Expiry;
use crate::kv::tables::ordered_map::Place;
use std::collections::{BTreeMap, BTreeSet};
use synod_paxos::ids::LogTime;

/// A key that expires.
#[derive(Clone, Copy, Debug)]
#[repr(C, packed(4))] // 20 bytes, not 24
struct Due {
    expiry: Expiry,
    version: u64,
    place: Place,
}

const _: () = assert!(size_of::<Due>() == 20, "each key with a time to live takes this much");

/// Maximum number of keys in a chunk. Inserting moves half of them on average.
const CHUNK_KEYS: usize = 128;

/// The places of all keys that have a deadline of their own, the first one to expire first.
///
/// They are stored in sorted chunks. A new key usually expires later than all others, so it is appended and the chunks
/// end up full. The nodes of a `BTreeMap` would stay half empty, which matters with a million keys.
#[derive(Clone, Debug, Default)]
pub(super) struct Expiries {
    /// By a lower bound of their keys. No chunk is empty.
    chunks: BTreeMap<(Expiry, u64), Vec<Due>>,
    len: usize,
}

impl Due {
    fn order(&self) -> (Expiry, u64) {
        (self.expiry, self.version)
    }
}

impl Expiries {
    pub(in crate::kv) fn len(&self) -> usize {
        self.len
    }

    pub(in crate::kv) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Notes the place of a key, or its new place. A key with a lease is left out.
    pub(in crate::kv) fn set(&mut self, expiry: Expiry, version: u64, place: Place) {
        if expiry.is_leased() {
            return;
        }

        let order = (expiry, version);
        let due = Due { expiry, version, place };
        let chunk = match self.chunks.range_mut(..=order).next_back() {
            Some((_, chunk)) => chunk,
            None => {
                // The key comes before all chunks. Lower the bound of the first chunk to it, or create that chunk.
                let first = self.chunks.pop_first().map_or_else(Vec::new, |(_, first)| first);
                self.chunks.entry(order).or_insert(first)
            }
        };
        let at = match chunk.binary_search_by_key(&order, Due::order) {
            Ok(at) => {
                chunk[at] = due;
                return;
            }
            Err(at) => at,
        };

        self.len += 1;
        if chunk.len() < CHUNK_KEYS {
            chunk.insert(at, due);
            return;
        }

        // The chunk is full. A key at its end starts a new chunk, so this one stays full. Otherwise the chunk is split.
        let mut later = chunk.split_off(at.max(CHUNK_KEYS / 2));
        if at < CHUNK_KEYS / 2 {
            chunk.insert(at, due);
        } else {
            later.insert(0, due);
        }
        chunk.shrink_to_fit();
        self.chunks.insert(later[0].order(), later);
    }

    pub(in crate::kv) fn remove(&mut self, expiry: Expiry, version: u64) {
        if expiry.is_leased() {
            return;
        }

        let order = (expiry, version);
        let chunk = self.chunks.range_mut(..=order).next_back();
        let found = chunk.and_then(|(bound, chunk)| {
            let at = chunk.binary_search_by_key(&order, Due::order).ok()?;
            chunk.remove(at);
            if chunk.len() <= chunk.capacity() / 4 {
                chunk.shrink_to(chunk.len() * 2);
            }
            Some((*bound, chunk.is_empty()))
        });
        let Some((bound, is_empty)) = found else {
            panic!("expire-in-order: a key that expires at {} is not listed", expiry.time().0);
        };

        self.len -= 1;
        if is_empty {
            self.chunks.remove(&bound);
        }
    }

    fn first(&self) -> Option<&Due> {
        self.chunks.first_key_value()?.1.first()
    }

    /// When the first key expires.
    pub(super) fn first_time(&self) -> Option<LogTime> {
        self.first().map(|due| due.order().0.time())
    }

    /// When the last key expires.
    pub(in crate::kv) fn last_time(&self) -> Option<LogTime> {
        let last = self.chunks.last_key_value()?.1.last()?;
        Some(last.order().0.time())
    }

    /// The number of keys that are due at `now`, or `limit` if there are more.
    pub(in crate::kv) fn count_due(&self, now: LogTime, limit: usize) -> usize {
        let mut count = 0;
        for chunk in self.chunks.values() {
            let due = chunk.partition_point(|due| due.order().0.time() <= now);
            count += due;
            if due < chunk.len() || count >= limit {
                break;
            }
        }
        count.min(limit)
    }

    /// The places of all keys that have expired at `now`.
    pub(super) fn all_due(&self, now: LogTime) -> impl Iterator<Item = Place> {
        self.chunks.values().flatten().take_while(move |due| due.order().0.time() <= now).map(|due| due.place)
    }

    /// The place of the first key that has expired at `now`.
    pub(in crate::kv) fn due(&self, now: LogTime) -> Option<Place> {
        let due = self.first()?;
        (due.order().0.time() <= now).then_some(due.place)
    }

    /// Whether it lists exactly these keys, in order. Each is given by its expiry, version and place.
    pub(super) fn lists(&self, keys: BTreeSet<(Expiry, u64, Place)>) -> bool {
        self.len == keys.len()
            && self.chunks.values().flatten().map(|due| (due.expiry, due.version, due.place)).eq(keys)
    }

    /// Frees a part of an index that is no longer used. Returns whether anything is left.
    pub(in crate::kv) fn discard(&mut self, keys: usize) -> bool {
        (0..keys.div_ceil(CHUNK_KEYS)).all(|_| self.chunks.pop_first().is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(time: u64, index: usize) -> Expiry {
        Expiry::new(LogTime(time), index)
    }

    #[test]
    fn keys_expire_by_time_then_version_then_action() {
        let mut expiries = Expiries::default();
        for (expiry, version, place) in [(at(20, 0), 1, 0), (at(10, 1), 2, 1), (at(10, 0), 2, 2), (at(10, 0), 1, 3)] {
            expiries.set(expiry, version, place);
        }
        assert_eq!((expiries.len(), expiries.first_time()), (4, Some(LogTime(10))));
        assert_eq!(expiries.due(LogTime(9)), None);
        let mut order = Vec::new();
        for (expiry, version) in [(at(10, 0), 1), (at(10, 0), 2), (at(10, 1), 2)] {
            order.extend(expiries.due(LogTime(10)));
            expiries.remove(expiry, version);
        }
        assert_eq!(order, [3, 2, 1]);
        assert_eq!((expiries.due(LogTime(19)), expiries.due(LogTime(20))), (None, Some(0)));
    }

    #[test]
    fn many_keys_in_any_order_are_as_in_a_sorted_map() {
        for seed in 0..40 {
            let mut random = fastrand::Rng::with_seed(seed);
            let mut expiries = Expiries::default();
            let mut model = BTreeMap::new();
            for step in 0..3_000 {
                // Ascending, descending, or at random.
                let time = [step, 3_000 - step, random.u64(0..200)][seed as usize % 3];
                let order = (at(time, random.usize(0..3)), random.u64(0..20));
                if random.u64(0..10) < 7 - seed % 4 {
                    expiries.set(order.0, order.1, step as Place);
                    model.insert(order, step as Place);
                } else if let Some((first, _)) = model.range(order..).next().map(|(key, place)| (*key, *place)) {
                    model.remove(&first);
                    expiries.remove(first.0, first.1);
                }
                let first = model.first_key_value();
                assert_eq!(expiries.len(), model.len());
                assert_eq!(expiries.first_time(), first.map(|((expiry, _), _)| expiry.time()));
                assert_eq!(expiries.due(LogTime(u64::MAX)), first.map(|(_, place)| *place));
            }
            let listed = expiries.chunks.values().flatten().map(|due| (due.order(), due.place));
            assert!(listed.eq(model), "seed {seed}");
        }
    }

    #[test]
    fn chunks_are_full_when_keys_expire_in_the_order_of_their_writes() {
        let mut expiries = Expiries::default();
        for version in 0..100 * CHUNK_KEYS as u64 {
            expiries.set(at(version / 3, 0), version, 0);
        }
        assert_eq!(expiries.chunks.len(), 100);
        assert!(expiries.chunks.values().all(|chunk| chunk.capacity() == CHUNK_KEYS));
    }
}
