//! Reads of the past: pages at an old revision.
//!
//! `old-read-is-exact`: The keys at revision R are the states that began at or before R and had not ended by then. Each is
//! either still in the map, with a version up to R, or in a record that ended after R. A read searches those records over
//! any number of turns, and merges them with the map in the turn in which it reaches the newest. If the node has dropped
//! one of them by then, the read fails. A flush ends its keys at once, although their records end later.

use super::filling::{Filled, Filling, bounds_of, range_order};
use crate::kv::history::old_values::{Record, Version};
use crate::kv::state::State;
use crate::kv::tables::key::Key;
use std::collections::{BTreeMap, BTreeSet};
use synod_proto::kv::query::{PAGE_KEYS_MAX, Query, Range, RangeContent};

/// The search for one page of a [`Query::At`].
#[derive(Debug)]
pub(crate) struct OldRead {
    revision: u64,
    /// A query for keys or for a range.
    query: Query,
    /// The position of the next record to examine.
    next: (u64, Key),
    /// The first keys in the query's direction that have a record, each with the revision that ended it.
    found: BTreeMap<Key, u64>,
    /// The current Unix time in milliseconds, for what is left of TTLs.
    unix_ms: u64,
}

impl OldRead {
    /// The state must have reached `revision`.
    pub(crate) fn new(revision: u64, query: Query, unix_ms: u64) -> OldRead {
        OldRead { revision, query, next: (revision + 1, Key::from(&[][..])), found: BTreeMap::new(), unix_ms }
    }

    pub(crate) fn revision(&self) -> u64 {
        self.revision
    }

    pub(crate) fn query(&self) -> &Query {
        &self.query
    }

    /// Continues the search, and subtracts the records that it examines from `records_left`. Returns `None` if those
    /// run out first. The page is marked as compacted if the node cannot show the revision.
    pub(crate) fn advance(&mut self, state: &State, records_left: &mut usize, page_bytes: usize) -> Option<Filled> {
        let mut filling = Filling::new(page_bytes);
        match self.query.clone() {
            Query::Keys(keys) if self.revision >= state.oldest_revision() => {
                let changed = keys.iter().map(|key| &**key).filter(|key| self.unchanged(state, key).is_none());
                let changed = BTreeSet::from_iter(changed);
                self.search(state, records_left, changed.len(), |found, (ended, key)| {
                    if changed.contains(key) {
                        found.insert(key.into(), ended);
                    }
                })?;

                filling.walk(&Range::default(), keys.iter().map(|key| (&**key, ())), |filling, key, ()| {
                    let recorded = || Some(recorded(state, key, *self.found.get(key)?));
                    if let Some(old) = self.unchanged(state, key).or_else(recorded) {
                        filling.push_old(state, key, old, RangeContent::Values, self.unix_ms);
                    }
                });
            }
            Query::Range(range) if self.revision >= state.oldest_revision() => {
                // Keep one record more than a page can hold. The page then ends before any key whose record was
                // dropped.
                let kept = 1 + PAGE_KEYS_MAX.min(if range.limit == 0 { usize::MAX } else { range.limit as usize });
                self.search(state, records_left, usize::MAX, |found, (ended, key)| {
                    if range.contains(key) {
                        found.insert(key.into(), ended);
                    }
                    if found.len() > kept {
                        drop(if range.reverse { found.pop_first() } else { found.pop_last() });
                    }
                })?;
                self.merge(state, &range, &mut filling);
            }
            _ => filling.mark_compacted(),
        }
        Some(filling.finish())
    }

    /// Offers each record that was current at the revision, until `wanted` are found. `None`: `records_left` ran out.
    fn search(
        &mut self,
        state: &State,
        records_left: &mut usize,
        wanted: usize,
        offer: impl Fn(&mut BTreeMap<Key, u64>, (u64, &[u8])),
    ) -> Option<()> {
        for record in state.store().history.since((self.next.0, &self.next.1)) {
            if self.found.len() == wanted {
                break;
            }
            if *records_left == 0 {
                let (ended, key) = record.position();
                self.next = (ended, key.into());
                return None;
            }

            *records_left -= 1;
            if record.previous_version().is_some_and(|version| self.shows(state, record.position().1, version)) {
                offer(&mut self.found, record.position());
            }
        }
        Some(())
    }

    /// Whether the read shows this version of a key, given that it had not ended at the revision.
    fn shows(&self, state: &State, key: &[u8], version: u64) -> bool {
        version <= self.revision && !state.store().flushes.had_flushed(key, version, self.revision)
    }

    fn unchanged<'s>(&self, state: &'s State, key: &[u8]) -> Option<Version<'s>> {
        state
            .store()
            .get(key)
            .filter(|stored| self.shows(state, key, stored.version()))
            .map(|stored| state.store().version_of(stored))
    }

    /// Fills the page with the keys of `range` as they were: the records that the search has found, merged with the
    /// current keys that have not changed since.
    fn merge(&self, state: &State, range: &Range, filling: &mut Filling) {
        let Some(bounds) = bounds_of(range) else { return };
        let mut current = range_order(range, state.store().range(bounds)).peekable();
        let mut found = range_order(range, self.found.iter().map(|(key, ended)| (&**key, *ended))).peekable();
        let merged = std::iter::from_fn(|| {
            let next = current.peek().map(|(key, _)| *key);
            let is_first = |key| next.is_none_or(|next| if range.reverse { key >= next } else { key <= next });
            if let Some((key, ended)) = found.next_if(|(key, _)| is_first(*key)) {
                current.next_if(|(same, _)| *same == key);
                return Some((key, Some(recorded(state, key, ended))));
            }
            current.next().map(|(key, stored)| {
                (key, self.shows(state, key, stored.version()).then(|| state.store().version_of(stored)))
            })
        });

        // Keys that were created later or flushed earlier are passed over. Too many end the page, which bounds its work.
        let mut passed = 0;
        let bounded = merged.filter(|(_, old)| {
            passed += usize::from(old.is_none());
            old.is_some() || passed > PAGE_KEYS_MAX
        });

        filling.walk(range, bounded, |filling, key, old| match old {
            Some(old) => filling.push_old(state, key, old, range.content, self.unix_ms),
            None => filling.end(),
        });
    }
}

fn recorded<'s>(state: &'s State, key: &[u8], ended: u64) -> Version<'s> {
    let record = state.store().history.record(ended, key);
    record.and_then(Record::previous).expect("old-read-is-exact: a record that was found is gone")
}
