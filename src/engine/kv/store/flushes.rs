//! The last flush of each database, and where its keys are until entries have removed them.
//!
//! `flush-is-one-point`: A stored key is *flushed* if its version is not above the revision before the last flush of its
//! database. No write sees a flushed key, and no read of a revision after the flush.
//!
//! Only the [`Flush`] records are replicated. All else follows from them and from the stored keys.
//!
//! Not here: applying a flush, and removing its keys (`flush`).

use super::databases;
use crate::kv::data::content;
use crate::kv::data::item::Flush;
use crate::kv::data::stored::Stored;
use crate::kv::tables::key::Key;
use crate::kv::tables::ordered_map::Keyed;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound::{self, Excluded, Included, Unbounded};

pub(in crate::kv) type Bounds<'a> = (Bound<&'a [u8]>, Bound<&'a [u8]>);

/// The flushes of all databases. Both maps are by the database's number.
#[derive(Clone, Debug, Default)]
pub(in crate::kv) struct Flushes {
    records: BTreeMap<u8, Flush>,
    /// Only for the databases that still store flushed keys.
    leftovers: BTreeMap<u8, Leftover>,
    /// The sum of the digests of `records`.
    content: u64,
    /// The revisions before each database's recent flushes, in order. Reads of the past need those that the history reaches.
    recent: BTreeMap<u8, VecDeque<u64>>,
}

/// The flushed keys that one database still stores.
#[derive(Clone, Debug)]
struct Leftover {
    /// Their number, which is above 0.
    keys: u64,
    /// No flushed key is below this one.
    start: Key,
    /// The database's other keys from `start` on. A listing reads these, so that it need not pass over flushed ones.
    newer: BTreeSet<Key>,
}

/// A part of a range.
pub(super) struct Stretch<'b, 'f> {
    pub(super) bounds: Bounds<'b>,
    /// A set with those of its keys that are not flushed; `None`: it has no flushed keys.
    pub(super) newer: Option<&'f BTreeSet<Key>>,
}

impl Flushes {
    /// Whether any flushed key is still stored.
    #[inline]
    pub(in crate::kv) fn has_keys(&self) -> bool {
        !self.leftovers.is_empty()
    }

    /// The number of flushed keys that are still stored.
    pub(in crate::kv) fn keys(&self) -> u64 {
        self.leftovers.values().map(|leftover| leftover.keys).sum()
    }

    pub(super) fn content(&self) -> u64 {
        self.content
    }

    /// The last flush of each database that has had one.
    #[inline]
    pub(in crate::kv) fn records(&self) -> impl ExactSizeIterator<Item = Flush> {
        self.records.values().copied()
    }

    /// The last flush of each database that still stores flushed keys.
    pub(in crate::kv) fn unfinished(&self) -> impl Iterator<Item = Flush> {
        self.records().filter(|flush| self.leftovers.contains_key(&flush.db))
    }

    pub(super) fn record(&self, db: u8) -> Option<Flush> {
        self.records.get(&db).copied()
    }

    /// The flush that has made a stored key absent; `None`: the key is not flushed.
    #[inline]
    pub(in crate::kv) fn of(&self, stored: &Stored) -> Option<Flush> {
        if !self.has_keys() {
            return None;
        }
        self.covering(stored)
    }

    fn covering(&self, stored: &Stored) -> Option<Flush> {
        let flush = self.record(databases::owner(stored.key())?)?;
        (stored.version() <= flush.revision).then_some(flush)
    }

    /// Whether this version of a key was already flushed at `revision`, which the history must reach.
    pub(in crate::kv) fn had_flushed(&self, key: &[u8], version: u64, revision: u64) -> bool {
        let Some(recent) = databases::owner(key).and_then(|db| self.recent.get(&db)) else { return false };
        let next = recent.partition_point(|before| *before < version);
        recent.get(next).is_some_and(|before| *before < revision)
    }

    /// Each database that has had a flush, with the revisions before its recent ones, in order.
    pub(in crate::kv) fn recent(&self) -> impl Iterator<Item = (u8, &VecDeque<u64>)> {
        self.recent.iter().map(|(db, revisions)| (*db, revisions))
    }

    /// Makes `flush` the last one of its database.
    pub(in crate::kv) fn set_record(&mut self, flush: Flush) {
        self.records.insert(flush.db, flush);
        self.recent.entry(flush.db).or_default().push_back(flush.revision);
        self.content = self.records().map(content::of_flush).fold(0, u64::wrapping_add);
    }

    /// `flush` makes all keys of its database flushed, including those that an earlier one has left. The history
    /// begins at `oldest_revision`.
    pub(super) fn begin(&mut self, flush: Flush, oldest_revision: u64) {
        self.set_record(flush);

        // Of the flushes before the history, the last one covers all keys that the others do.
        let recent = self.recent.entry(flush.db).or_default();
        recent.drain(..recent.partition_point(|before| *before < oldest_revision).saturating_sub(1));

        let earlier_keys = self.leftovers.get(&flush.db).map_or(0, |leftover| leftover.keys);
        let keys = earlier_keys + flush.keys;
        self.leftovers.insert(flush.db, Leftover { keys, start: Key::from(&[][..]), newer: BTreeSet::new() });
    }

    /// The next key of a snapshot is loaded, after the records. Returns whether it is flushed.
    pub(super) fn on_loaded(&mut self, stored: &Stored) -> bool {
        let Some(flush) = self.covering(stored) else {
            self.on_created(stored.key());
            return false;
        };

        // The keys come in order, so the first flushed one is the lowest.
        let first = || Leftover { keys: 0, start: stored.to_key(), newer: BTreeSet::new() };
        self.leftovers.entry(flush.db).or_insert_with(first).keys += 1;
        true
    }

    /// A key enters the map.
    #[inline]
    pub(super) fn on_created(&mut self, key: &[u8]) {
        if self.has_keys()
            && let Some(leftover) = self.leftover_of(key)
            && key >= &*leftover.start
        {
            leftover.newer.insert(key.into());
        }
    }

    /// A key has left the map. Returns the flush that had made it absent, if any.
    #[inline]
    pub(super) fn on_removed(&mut self, old: &Stored) -> Option<Flush> {
        if !self.has_keys() {
            return None;
        }

        let flush = self.covering(old);
        let leftover = self.leftover_of(old.key())?;
        let Some(flush) = flush else {
            leftover.newer.remove(old.key());
            return None;
        };

        leftover.keys -= 1;
        if leftover.keys == 0 {
            self.leftovers.remove(&flush.db);
        }
        Some(flush)
    }

    /// The database of `key` has no flushed keys below it any more.
    pub(super) fn advance_to(&mut self, key: &Key) {
        if let Some(leftover) = self.leftover_of(key) {
            leftover.start = key.clone();
            leftover.newer = leftover.newer.split_off::<Key>(key);
        }
    }

    fn leftover_of(&mut self, key: &[u8]) -> Option<&mut Leftover> {
        self.leftovers.get_mut(&databases::owner(key)?)
    }

    /// Divides a range into the parts that may have flushed keys and those that have none, in the order of the keys.
    pub(super) fn stretches<'f: 'b, 'b>(
        &'f self,
        bounds: Bounds<'b>,
    ) -> impl DoubleEndedIterator<Item = Stretch<'b, 'f>> + 'b {
        let parts = databases::parts().iter().filter_map(move |part| {
            let leftover = part.owner.and_then(|db| self.leftovers.get(&db));
            Some((clip(bounds, &part.start, part.end.as_deref())?, leftover))
        });

        let pairs = parts.map(|(bounds, leftover)| {
            let Some(Leftover { start, newer, .. }) = leftover else {
                return [Some(Stretch { bounds, newer: None }), None];
            };
            let below = clip(bounds, b"", Some(start)).map(|bounds| Stretch { bounds, newer: None });
            let rest = clip(bounds, start, None).map(|bounds| Stretch { bounds, newer: Some(newer) });
            [below, rest]
        });
        pairs.flatten().flatten()
    }

    /// Whether all that is derived from the stored keys agrees with them.
    pub(super) fn matches<'s>(&self, all: impl Iterator<Item = &'s Stored>) -> bool {
        let mut flushed_keys = BTreeMap::new();
        let mut newer = BTreeSet::new();
        for stored in all {
            let Some(db) = databases::owner(stored.key()) else { continue };
            let may_be_flushed = self.leftovers.get(&db).is_some_and(|leftover| stored.key() >= &*leftover.start);
            if self.covering(stored).is_some() {
                if !may_be_flushed {
                    return false;
                }
                *flushed_keys.entry(db).or_insert(0) += 1;
            } else if may_be_flushed {
                newer.insert(stored.key());
            }
        }

        let listed = self.leftovers.values().flat_map(|leftover| &leftover.newer).map(|key| &**key);
        let counted = self.leftovers.iter().map(|(db, leftover)| (*db, leftover.keys));
        counted.eq(flushed_keys) && newer == listed.collect()
    }
}

/// The part of a range that is from `start` on and below `end`, if there is an end. `None`: that part is empty.
fn clip<'b>((from, to): Bounds<'b>, start: &'b [u8], end: Option<&'b [u8]>) -> Option<Bounds<'b>> {
    let from = match from {
        Included(key) | Excluded(key) if key >= start => from,
        _ => Included(start),
    };
    let to = match (to, end) {
        (_, None) => to,
        (Included(key) | Excluded(key), Some(end)) if key < end => to,
        (_, Some(end)) => Excluded(end),
    };

    let has_keys = match (from, to) {
        (Included(from), Included(to)) => from <= to,
        (Included(from) | Excluded(from), Included(to) | Excluded(to)) => from < to,
        (Unbounded, _) | (_, Unbounded) => true,
    };
    has_keys.then_some((from, to))
}
