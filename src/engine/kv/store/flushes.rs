//! The flushes of databases and the large deletes of prefixes, which make keys absent before entries have removed them.
//!
//! `flush-is-one-point`: A stored key is *flushed* if its version is not above the revision before the last flush of its
//! database, or before an unfinished delete of one of its prefixes. No write sees a flushed key, and no read of a later revision.
//!
//! Only the [`Flush`] records and those of the unfinished [`PrefixDelete`]s are replicated. All else follows from them and
//! from the stored keys.
//!
//! Not here: applying a flush and removing its keys (`flush`), applying a delete (`prefix_delete`), and where the keys are (`leftover`).

use super::databases;
use super::leftover::{Bounds, Cutoff, Leftover, Scope, Stretch, clip};
use crate::kv::data::content;
use crate::kv::data::item::{Flush, PrefixDelete};
use crate::kv::data::stored::Stored;
use crate::kv::tables::key::Key;
use crate::kv::tables::ordered_map::Keyed;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// So many prefix deletes are remembered, even if the history does not reach them.
const RECENT_DELETES_MIN: usize = 64;

/// All flushes and large prefix deletes.
#[derive(Clone, Debug, Default)]
pub(in crate::kv) struct Flushes {
    /// The last flush of each database, by its number.
    records: BTreeMap<u8, Flush>,
    /// The prefix deletes whose keys are not all removed, oldest first.
    unfinished_deletes: Vec<PrefixDelete>,
    /// The sum of the digests of both.
    content: u64,
    /// One for each record whose keys are not all removed, oldest first. They may overlap.
    leftovers: Vec<Leftover>,
    /// The number of flushed keys that are still stored, by their [`databases::owner`].
    stored_keys: BTreeMap<Option<u8>, u64>,
    /// The revisions before each database's recent flushes, in order. Reads of the past need those that the history reaches.
    recent: BTreeMap<u8, VecDeque<u64>>,
    /// The same for prefix deletes.
    recent_deletes: VecDeque<RecentDelete>,
}

#[derive(Clone, Debug)]
struct RecentDelete {
    delete: PrefixDelete,
    /// The deletes with a lower revision than this one were finished when it began.
    first_unfinished: u64,
}

impl Flushes {
    /// Whether any flushed key is still stored.
    #[inline]
    pub(in crate::kv) fn has_keys(&self) -> bool {
        !self.leftovers.is_empty()
    }

    /// The number of flushed keys that are still stored.
    pub(in crate::kv) fn keys(&self) -> u64 {
        self.stored_keys.values().sum()
    }

    pub(super) fn content(&self) -> u64 {
        self.content
    }

    /// The last flush of each database that has had one.
    #[inline]
    pub(in crate::kv) fn records(&self) -> impl ExactSizeIterator<Item = Flush> {
        self.records.values().copied()
    }

    pub(super) fn record(&self, db: u8) -> Option<Flush> {
        self.records.get(&db).copied()
    }

    pub(in crate::kv) fn unfinished_deletes(&self) -> &[PrefixDelete] {
        &self.unfinished_deletes
    }

    /// Whether another large prefix delete may begin.
    pub(in crate::kv) fn has_space_for_delete(&self) -> bool {
        self.unfinished_deletes.len() < PrefixDelete::UNFINISHED_MAX
    }

    /// The flushes and prefix deletes whose keys are not all removed.
    pub(in crate::kv) fn unfinished(&self) -> impl Iterator<Item = Cutoff> {
        self.leftovers.iter().map(|leftover| leftover.cutoff)
    }

    pub(super) fn leftovers(&self) -> &[Leftover] {
        &self.leftovers
    }

    /// The first flush or prefix delete that has made a stored key absent; `None`: the key is not flushed.
    #[inline]
    pub(in crate::kv) fn of(&self, stored: &Stored) -> Option<Cutoff> {
        if !self.has_keys() {
            return None;
        }
        self.first_covering(stored)
    }

    #[inline(never)]
    fn first_covering(&self, stored: &Stored) -> Option<Cutoff> {
        self.leftovers.iter().find(|leftover| leftover.covers(stored)).map(|leftover| leftover.cutoff)
    }

    /// Whether this version of a key was already flushed at `revision`, which the history must reach.
    pub(in crate::kv) fn had_flushed(&self, key: &[u8], version: u64, revision: u64) -> bool {
        self.first_flush_since(key, version).is_some_and(|before| before < revision)
            || self.deletes_since(version).take_while(|delete| delete.revision < revision).any(|delete| delete.has(key))
    }

    /// The revision before the first flush of the database of `key` that came after `revision`.
    fn first_flush_since(&self, key: &[u8], revision: u64) -> Option<u64> {
        let recent = self.recent.get(&databases::owner(key)?)?;
        recent.get(recent.partition_point(|before| *before < revision)).copied()
    }

    /// The recent prefix deletes that came after `revision`, in order.
    pub(in crate::kv) fn deletes_since(&self, revision: u64) -> impl DoubleEndedIterator<Item = &PrefixDelete> {
        let first = self.recent_deletes.partition_point(|recent| recent.delete.revision < revision);
        self.recent_deletes.range(first..).map(|recent| &recent.delete)
    }

    /// Each database that has had a flush, with the revisions before its recent ones, in order.
    pub(in crate::kv) fn recent(&self) -> impl Iterator<Item = (u8, &VecDeque<u64>)> {
        self.recent.iter().map(|(db, revisions)| (*db, revisions))
    }

    /// Makes `flush` the last one of its database.
    pub(in crate::kv) fn set_record(&mut self, flush: Flush) {
        self.records.insert(flush.db, flush);
        self.recent.entry(flush.db).or_default().push_back(flush.revision);
        self.update_content();
    }

    /// Makes `delete` the last unfinished one.
    pub(in crate::kv) fn add_delete(&mut self, delete: PrefixDelete) {
        let first_unfinished = self.unfinished_deletes.first().unwrap_or(&delete).revision;
        self.recent_deletes.push_back(RecentDelete { delete: delete.clone(), first_unfinished });
        self.unfinished_deletes.push(delete);
        self.update_content();
    }

    fn update_content(&mut self) {
        let flushes = self.records().map(content::of_flush);
        let deletes = self.unfinished_deletes.iter().map(content::of_prefix_delete);
        self.content = flushes.chain(deletes).fold(0, u64::wrapping_add);
    }

    /// Counts stored keys of one [`databases::owner`] that are about to be flushed, and were not before.
    pub(super) fn count_flushed(&mut self, owner: Option<u8>, keys: u64) {
        *self.stored_keys.entry(owner).or_default() += keys;
    }

    /// `flush` makes all keys of its database flushed. It takes over those that an earlier flush has left. The history begins
    /// at `oldest_revision`.
    pub(super) fn begin_flush(&mut self, flush: Flush, oldest_revision: u64) {
        self.replace_flush(flush, Leftover::of_flush(flush), oldest_revision);
    }

    /// As [`Flushes::begin_flush`], for a flush whose own keys are gone, and after which the `newer` ones were written. The keys
    /// that it takes over keep their cutoff: no watch is told that it has emptied their range.
    pub(super) fn add_finished_flush(&mut self, flush: Flush, newer: BTreeSet<Key>, oldest_revision: u64) {
        let mut leftover = Leftover { newer, ..Leftover::of_flush(flush) };
        if let Some(earlier) = self.leftovers.iter().find(|earlier| earlier.scope == leftover.scope) {
            leftover.cutoff.revision = earlier.cutoff.revision;
        }
        self.replace_flush(flush, leftover, oldest_revision);
    }

    fn replace_flush(&mut self, flush: Flush, leftover: Leftover, oldest_revision: u64) {
        self.set_record(flush);

        // Of the flushes before the history, the last one covers all keys that the others do.
        let recent = self.recent.entry(flush.db).or_default();
        recent.drain(..recent.partition_point(|before| *before < oldest_revision).saturating_sub(1));

        self.leftovers.retain(|earlier| earlier.scope != leftover.scope);
        if let Some(&keys @ 1..) = self.stored_keys.get(&Some(flush.db)) {
            self.leftovers.push(Leftover { keys, ..leftover });
        }
    }

    /// `delete` makes all `stored_keys` with its prefix flushed. The history begins at `oldest_revision`.
    pub(super) fn begin_delete(&mut self, delete: PrefixDelete, stored_keys: u64, oldest_revision: u64) {
        self.leftovers.push(Leftover { keys: stored_keys, ..Leftover::of_delete(&delete) });
        self.add_delete(delete);

        // A delete that was finished before the history begins has no key that a read could find.
        let last_before = self.recent_deletes.iter().rfind(|recent| recent.delete.revision < oldest_revision);
        let needed_from = last_before.map_or(0, |recent| recent.first_unfinished);
        let unneeded = self.recent_deletes.partition_point(|recent| recent.delete.revision < needed_from);
        let spare = self.recent_deletes.len().saturating_sub(RECENT_DELETES_MIN);
        self.recent_deletes.drain(..unneeded.min(spare));
    }

    /// The next key of a snapshot is loaded, after the records. Returns whether it is flushed.
    pub(super) fn on_loaded(&mut self, stored: &Stored) -> bool {
        if !self.records.is_empty() || !self.unfinished_deletes.is_empty() {
            self.add_leftovers_of(stored);
        }

        let mut is_flushed = false;
        for leftover in &mut self.leftovers {
            if leftover.covers(stored) {
                leftover.keys += 1;
                is_flushed = true;
            } else {
                leftover.on_created(stored.key());
            }
        }

        if is_flushed {
            self.count_flushed(databases::owner(stored.key()), 1);
        }
        is_flushed
    }

    /// Adds an empty leftover for each record that covers a loaded key and has none yet. The keys come in order, so this one
    /// is its lowest.
    fn add_leftovers_of(&mut self, stored: &Stored) {
        let flush = databases::owner(stored.key()).and_then(|db| self.record(db));
        let of_flush = flush.filter(|flush| stored.version() <= flush.revision).map(Leftover::of_flush);
        let covers = |delete: &&PrefixDelete| stored.version() <= delete.revision && delete.has(stored.key());
        let of_deletes = self.unfinished_deletes.iter().filter(covers).map(Leftover::of_delete);

        for new in of_flush.into_iter().chain(of_deletes) {
            if !self.leftovers.iter().any(|known| known.cutoff == new.cutoff && known.scope == new.scope) {
                let place = self.leftovers.partition_point(|known| known.cutoff.revision <= new.cutoff.revision);
                self.leftovers.insert(place, Leftover { start: stored.to_key(), ..new });
            }
        }
    }

    /// A key enters the map.
    #[inline]
    pub(super) fn on_created(&mut self, key: &[u8]) {
        for leftover in &mut self.leftovers {
            leftover.on_created(key);
        }
    }

    /// A key has left the map. Returns the first flush or prefix delete that had made it absent, if any.
    #[inline]
    pub(super) fn on_removed(&mut self, old: &Stored) -> Option<Cutoff> {
        if !self.has_keys() {
            return None;
        }
        self.remove_from_leftovers(old)
    }

    fn remove_from_leftovers(&mut self, old: &Stored) -> Option<Cutoff> {
        let mut first = None;
        for leftover in &mut self.leftovers {
            if leftover.covers(old) {
                leftover.keys -= 1;
                first = first.or(Some(leftover.cutoff));
            } else {
                leftover.newer.remove(old.key());
            }
        }
        let first = first?;

        *self.stored_keys.entry(databases::owner(old.key())).or_default() -= 1;
        while let Some(finished) = self.leftovers.iter().position(|leftover| leftover.keys == 0) {
            let Leftover { scope, cutoff, .. } = self.leftovers.remove(finished);
            if let Scope::Prefix { .. } = scope {
                self.unfinished_deletes.retain(|delete| delete.revision != cutoff.revision);
                self.update_content();
            }
        }
        Some(first)
    }

    /// The leftovers that `is_meant` selects have no keys below `key` any more, if that is in their scope.
    pub(super) fn advance_to(&mut self, key: &Key, is_meant: impl Fn(&Leftover) -> bool) {
        for leftover in self.leftovers.iter_mut().filter(|leftover| is_meant(leftover) && leftover.reaches(key)) {
            leftover.start = key.clone();
            leftover.newer = leftover.newer.split_off::<Key>(key);
        }
    }

    /// Divides a range into the parts that may have flushed keys and those that have none, in the order of the keys.
    pub(super) fn stretches<'f: 'b, 'b>(&'f self, bounds: Bounds<'b>) -> Vec<Stretch<'b, 'f>> {
        let mut starts = vec![&[][..]];
        for leftover in &self.leftovers {
            starts.push(&leftover.start);
            starts.extend(leftover.scope.ranges().flat_map(|(start, end)| [Some(start), end]).flatten());
        }
        starts.sort_unstable();
        starts.dedup();

        let stretches = starts.iter().enumerate().filter_map(|(at, start)| {
            let bounds = clip(bounds, start, starts.get(at + 1).copied())?;
            // The keys that are newer than the last leftover are also newer than the others.
            let last = self.leftovers.iter().rfind(|leftover| leftover.reaches(start));
            Some(Stretch { bounds, newer: last.map(|leftover| &leftover.newer) })
        });
        stretches.collect()
    }

    /// Whether all that is derived from the stored keys agrees with them.
    pub(super) fn matches<'s>(&self, all: impl Iterator<Item = &'s Stored>) -> bool {
        let all = Vec::from_iter(all);
        let mut stored_keys = BTreeMap::new();
        for stored in &all {
            let owner = databases::owner(stored.key());
            let flush = owner.and_then(|db| self.record(db)).map(|flush| flush.revision);
            let deletes = self.unfinished_deletes.iter().filter(|delete| delete.has(stored.key()));
            let is_flushed = deletes.map(|delete| delete.revision).chain(flush).any(|last| stored.version() <= last);

            if is_flushed != self.of(stored).is_some() {
                return false;
            }
            if is_flushed {
                *stored_keys.entry(owner).or_insert(0) += 1;
            }
        }

        let of_deletes = self.leftovers.iter().filter(|leftover| !leftover.is_of_flush());
        let revisions = self.unfinished_deletes.iter().map(|delete| delete.revision);
        self.stored_keys.iter().filter(|(_, keys)| **keys > 0).eq(&stored_keys)
            && of_deletes.map(|leftover| leftover.cutoff.revision).eq(revisions)
            && self.leftovers.iter().all(|leftover| leftover.matches(&all))
    }
}
