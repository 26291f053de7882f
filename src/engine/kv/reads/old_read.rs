//! Reads of the past: pages at an old revision.
//!
//! `old-read-is-exact`: The keys at revision R are the states that began at or before R and had not ended by then. Each is
//! either still in the map, with a version up to R, or in a record that ended after R. A read searches those records over
//! any number of turns, and merges them with the map in the turn in which it reaches the newest. If the node has dropped
//! one of them by then, the read fails. A flush ends its keys at once, although their records end later.
//!
//! A search finds the records of many pages at once. [`Searches`] keeps them, so that the next page examines only the records
//! that were added since.

use super::filling::{Filled, Filling, bounds_of, range_order};
use crate::kv::history::old_values::{Record, Version};
use crate::kv::state::State;
use crate::kv::tables::key::Key;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use synod_proto::kv::query::{PAGE_KEYS_MAX, Query, Range, RangeContent};

/// About the memory of a found record beside its key's bytes, in a tree whose nodes are half full.
const FOUND_BYTES: usize = 2 * size_of::<(Key, u64)>();
/// A search may take the history's budget divided by this, and so may all kept ones together.
const HISTORY_PER_SEARCH: usize = 4;
/// Maximum number of kept searches.
const KEPT_MAX: usize = 64;
/// A search is kept for this long after its last page, in milliseconds.
const KEPT_MS: u64 = 10_000;

/// The search for one page of a [`Query::At`].
#[derive(Debug)]
pub(crate) struct OldRead {
    revision: u64,
    /// A query for keys or for a range.
    query: Query,
    search: Search,
    /// The current Unix time in milliseconds, for what is left of TTLs.
    unix_ms: u64,
}

/// The records that were current at one revision, as far as they were examined.
#[derive(Debug)]
struct Search {
    /// The position of the next record to examine.
    next: (u64, Key),
    /// The first keys in the query's direction that have a record, each with the revision that ended it.
    found: BTreeMap<Key, u64>,
    /// About the memory of `found`.
    bytes: usize,
    /// This key and all beyond it were left out for lack of space.
    cut: Option<Key>,
}

/// The finished reads whose next page is expected, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Searches(VecDeque<OldRead>);

impl Searches {
    /// Takes the search of a read that has found `filled`, unless that is its last page.
    pub(crate) fn keep(&mut self, read: &mut OldRead, filled: &Filled, state: &State) {
        let Query::Range(range) = &read.query else { return };
        // A page that has reached its limit names no next one, but its reader may well go on.
        let is_at_limit = range.limit > 0 && filled.page.count == u64::from(range.limit);
        if filled.page.next.is_none() && !is_at_limit {
            return;
        }

        let search = std::mem::replace(&mut read.search, Search::after(read.revision));
        self.0.push_back(OldRead { query: read.query.clone(), search, ..*read });

        let mut bytes: usize = self.0.iter().map(|read| read.search.bytes).sum();
        while (bytes > search_bytes_max(state) || self.0.len() > KEPT_MAX)
            && let Some(oldest) = self.0.pop_front()
        {
            bytes -= oldest.search.bytes;
        }
    }

    /// Lets a read that has not begun continue the search of its previous page, if that is kept.
    pub(crate) fn resume(&mut self, read: &mut OldRead, state: &State) {
        let Query::Range(range) = &read.query else { return };
        let is_previous = |kept: &OldRead| {
            kept.revision == read.revision
                && kept.search.next.0 <= state.revision() + 1
                && matches!(&kept.query, Query::Range(earlier) if is_rest_of(range, earlier))
        };
        let Some(OldRead { mut search, .. }) = self.0.iter().rposition(is_previous).and_then(|at| self.0.remove(at))
        else {
            return;
        };

        search.drop_before(range);
        if search.cut.is_none() || search.found.len() >= records_needed(range) {
            read.search = search;
        }
    }

    /// Drops the searches whose next page was not asked for in time.
    pub(crate) fn expire(&mut self, unix_ms: u64) {
        while self.0.pop_front_if(|oldest| oldest.unix_ms.abs_diff(unix_ms) > KEPT_MS).is_some() {}
    }
}

impl Search {
    fn after(revision: u64) -> Search {
        Search { next: (revision + 1, Key::from(&[][..])), found: BTreeMap::new(), bytes: 0, cut: None }
    }

    fn insert(&mut self, key: &[u8], ended: u64) {
        self.bytes += FOUND_BYTES + key.len();
        self.found.insert(key.into(), ended);
    }

    /// Adds a record of `range`, and drops the last ones that exceed both `bytes_max` and the needs of one page.
    fn insert_within(&mut self, key: &[u8], ended: u64, range: &Range, bytes_max: usize) {
        let is_cut = self.cut.as_deref().is_some_and(|cut| if range.reverse { key <= cut } else { key >= cut });
        if is_cut || !range.contains(key) {
            return;
        }

        self.insert(key, ended);
        while self.bytes > bytes_max
            && self.found.len() > records_needed(range)
            && let Some((last, _)) = if range.reverse { self.found.pop_first() } else { self.found.pop_last() }
        {
            self.bytes -= FOUND_BYTES + last.len();
            self.cut = Some(last);
        }
    }

    /// Drops the records that come before `range` in its direction.
    fn drop_before(&mut self, range: &Range) {
        while let Some(first) = if range.reverse { self.found.last_entry() } else { self.found.first_entry() }
            && !range.contains(first.key())
        {
            self.bytes -= FOUND_BYTES + first.key().len();
            first.remove();
        }
    }
}

/// One record more than a page can hold. The page then ends before any key whose record was left out.
fn records_needed(range: &Range) -> usize {
    1 + PAGE_KEYS_MAX.min(if range.limit == 0 { usize::MAX } else { range.limit as usize })
}

fn search_bytes_max(state: &State) -> usize {
    let history = &state.store().history;
    // The running search and the kept ones get half of the room each.
    (history.budget_bytes() / HISTORY_PER_SEARCH).min(history.search_room_bytes.unwrap_or(usize::MAX) / 2)
}

/// Whether `range` is what remains of `earlier` after some pages.
fn is_rest_of(range: &Range, earlier: &Range) -> bool {
    if range.reverse != earlier.reverse {
        false
    } else if range.reverse {
        let ends_within = earlier.end.is_empty() || (!range.end.is_empty() && range.end <= earlier.end);
        range.start == earlier.start && ends_within
    } else {
        range.end == earlier.end && range.start >= earlier.start
    }
}

impl OldRead {
    /// The state must have reached `revision`. The read shows all of that revision's write (`writes-show-whole`).
    pub(crate) fn new(revision: u64, query: Query, unix_ms: u64, state: &State) -> OldRead {
        let revision = state.write_of(revision).last;
        OldRead { revision, query, search: Search::after(revision), unix_ms }
    }

    pub(crate) fn revision(&self) -> u64 {
        self.revision
    }

    pub(crate) fn query(&self) -> &Query {
        &self.query
    }

    /// Whether it has not examined any record yet.
    pub(crate) fn is_new(&self) -> bool {
        self.search.next.0 == self.revision + 1 && self.search.next.1.is_empty()
    }

    /// Continues the search, and subtracts the records that it examines from `records_left`. Returns `None` if those
    /// run out first. The page is marked as compacted if the node cannot show the revision.
    pub(crate) fn advance(&mut self, state: &State, records_left: &mut usize, page_bytes: usize) -> Option<Filled> {
        let mut filling = Filling::new(page_bytes);
        match self.query.clone() {
            Query::Keys(keys) if self.revision >= state.oldest_revision() => {
                let changed = keys.iter().map(|key| &**key).filter(|key| self.unchanged(state, key).is_none());
                let changed = BTreeSet::from_iter(changed);
                self.examine(state, records_left, changed.len(), |search, (ended, key)| {
                    if changed.contains(key) {
                        search.insert(key, ended);
                    }
                })?;

                filling.walk(&Range::default(), keys.iter().map(|key| (&**key, ())), |filling, key, ()| {
                    let recorded = || Some(recorded(state, key, *self.search.found.get(key)?));
                    if let Some(old) = self.unchanged(state, key).or_else(recorded) {
                        filling.push_old(state, key, old, RangeContent::Values, self.unix_ms);
                    }
                });
            }
            Query::Range(range) if self.revision >= state.oldest_revision() => {
                let bytes_max = search_bytes_max(state);
                self.examine(state, records_left, usize::MAX, |search, (ended, key)| {
                    search.insert_within(key, ended, &range, bytes_max);
                })?;
                self.merge(state, &range, &mut filling);
            }
            _ => filling.mark_compacted(),
        }
        Some(filling.finish())
    }

    /// Offers each record that was current at the revision, until `wanted` are found. `None`: `records_left` ran out.
    fn examine(
        &mut self,
        state: &State,
        records_left: &mut usize,
        wanted: usize,
        offer: impl Fn(&mut Search, (u64, &[u8])),
    ) -> Option<()> {
        for record in state.store().history.since((self.search.next.0, &self.search.next.1)) {
            if self.search.found.len() == wanted {
                break;
            }
            if *records_left == 0 {
                let (ended, key) = record.position();
                self.search.next = (ended, key.into());
                return None;
            }

            *records_left -= 1;
            if record.previous_version().is_some_and(|version| self.shows(state, record.position().1, version)) {
                offer(&mut self.search, record.position());
            }
        }

        self.search.next = (state.revision() + 1, Key::from(&[][..]));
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
        let mut found = range_order(range, self.search.found.iter().map(|(key, ended)| (&**key, *ended))).peekable();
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
