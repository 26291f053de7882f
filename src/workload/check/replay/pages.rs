//! What a page of a range shows of each key, also of those that it leaves out.

use super::steps::{Shown, Step};
use crate::history::forms::NO_VERSION;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use synod_proto::kv::query::Entry;
use synod_proto::kv::{Page, Query, Range, RangeContent};

/// The keys that a page covers.
#[derive(Debug, Default)]
pub(super) struct Coverage {
    /// One for each key that the page covers.
    pub(super) steps: Vec<Step>,
    /// For a query that only counts: how many of the covered keys are present. With `is_cut`, that is a lower bound.
    pub(super) counted: Option<Counted>,
    /// The page contradicts its query, whatever the keys held.
    pub(super) is_absurd: bool,
}

/// A number of present keys.
#[derive(Debug)]
pub(super) struct Counted {
    pub(super) keys: Vec<Bytes>,
    pub(super) count: u64,
    /// The count stopped at the limit.
    pub(super) is_cut: bool,
}

/// What `page` covers as the answer to `query`. `known`: all keys of the history.
pub(super) fn coverage<K>(query: &Query, page: &Page, known: &BTreeMap<Bytes, K>) -> Coverage {
    match query {
        Query::Keys(keys) => of_keys(keys, page),
        Query::Range(range) => of_range(range, page, known, None),
        Query::Leases(_) => Coverage::default(), // see `super::attached`
        Query::At { .. } | Query::RevisionAt(_) => Coverage::default(),
        Query::Changes { .. } if page.is_compacted => Coverage::default(),
        Query::Changes { range, after } => {
            let range = Range { limit: 0, reverse: false, ..range.clone() };
            of_range(&range, page, known, Some(*after))
        }
    }
}

fn of_keys(keys: &[Bytes], page: &Page) -> Coverage {
    let mut coverage = Coverage::default();
    let mut entries = page.entries.iter().peekable();
    for (at, key) in keys.iter().enumerate() {
        if at > 0 && page.next.as_ref() == Some(key) && entries.peek().is_none() {
            return coverage;
        }
        let entry = entries.next_if(|entry| entry.key == *key);
        coverage.steps.push(saw(key, entry, RangeContent::Values));
    }
    coverage.is_absurd = entries.next().is_some();
    coverage
}

/// What a page shows of the `known` keys in its range. With `after`, it lists only changes after that revision.
fn of_range<K>(range: &Range, page: &Page, known: &BTreeMap<Bytes, K>, after: Option<u64>) -> Coverage {
    let mut start = Bound::Included(range.start.clone());
    let mut end = Bound::Unbounded;
    if !range.end.is_empty() {
        end = Bound::Excluded(range.end.clone());
    }

    let is_cut = range.limit > 0 && page.count >= u64::from(range.limit);
    let last = page.entries.last().map(|entry| entry.key.clone());
    // A page that is not the last one covers the keys up to the next page; one that reached the limit, up to its last
    // entry.
    let covered_to = match (&page.next, last) {
        (Some(next), _) if range.reverse => Some(Bound::Included(next.clone())),
        (Some(next), _) => Some(Bound::Excluded(next.clone())),
        (None, Some(last)) if is_cut => Some(Bound::Included(last)),
        (None, _) => None,
    };
    if let Some(covered_to) = covered_to {
        if range.reverse {
            start = covered_to;
        } else {
            end = covered_to;
        }
    }

    // `BTreeMap::range` panics if the start is above the end.
    let is_empty = match (&start, &end) {
        (Bound::Included(from), Bound::Included(to)) => from > to,
        (Bound::Included(from), Bound::Excluded(to)) => from >= to,
        _ => false,
    };
    let covered: Vec<Bytes> = if is_empty {
        Vec::new()
    } else {
        known.range((start, end)).map(|(key, _)| key.clone()).collect()
    };

    if range.content == RangeContent::Count {
        let counted = Counted { keys: covered, count: page.count, is_cut };
        return Coverage {
            // A number of changes says nothing about the keys that are present.
            counted: after.is_none().then_some(counted),
            ..Coverage::default()
        };
    }

    let in_order = |pair: &[Entry]| (pair[0].key < pair[1].key) != range.reverse && pair[0].key != pair[1].key;
    let mut entries: BTreeMap<&Bytes, &Entry> = page.entries.iter().map(|entry| (&entry.key, entry)).collect();
    let mut removed: BTreeSet<&Bytes> = page.removed.iter().collect();
    let steps = covered.iter().map(|key| {
        let entry = entries.remove(key);
        let is_removed = removed.remove(key);
        match after {
            Some(after) if entry.is_none() && !is_removed => Step::Unchanged { key: key.clone(), after },
            _ => saw(key, entry, range.content),
        }
    });
    let steps = steps.collect();

    Coverage {
        steps,
        counted: None,
        // Any remaining entry has a key that was never written, or that the query did not ask for.
        is_absurd: !entries.is_empty() || !removed.is_empty() || !page.entries.windows(2).all(in_order),
    }
}

/// What an entry shows of its key. `None`: the key was left out.
pub(super) fn saw(key: &Bytes, entry: Option<&Entry>, content: RangeContent) -> Step {
    Step::Saw {
        key: key.clone(),
        shown: entry.map(|entry| Shown {
            value: (content == RangeContent::Values).then(|| entry.value.value.clone()),
            version: Some(entry.value.version).filter(|version| *version != NO_VERSION),
            ttl_ms: Some(entry.ttl_ms),
        }),
    }
}
