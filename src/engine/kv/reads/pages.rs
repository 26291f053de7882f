//! The pages that answer a query.

use super::old_read::OldRead;
use crate::kv::collection::HoldsCollection;
use crate::kv::data::stored::Stored;
use crate::kv::history::changes::Recorded;
use crate::kv::history::old_values::Version;
use crate::kv::state::State;
use bytes::Bytes;
use std::ops::Bound;
use synod_paxos::ids::LogTime;
use synod_proto::kv::command::{Answer, Versioned};
use synod_proto::kv::lease::{LeaseInfo, LeaseQuery};
use synod_proto::kv::query::{ENTRY_HEAD_BYTES, Entry, PAGE_BYTES, PAGE_KEYS_MAX, Page, Query, Range, RangeContent};
use synod_proto::kv::typed::tagged;

/// Most changes that a node goes through for one page. If there are more, it answers as if it had forgotten some.
const CHANGES_MAX: usize = 30_000;

/// A page that is being filled.
pub(in crate::kv) struct Filling {
    page: Page,
    bytes: usize,
    /// The page ends when it reaches this size.
    bytes_max: usize,
    /// Due keys that were passed over. They count towards the keys of a page, which bounds the work for it.
    skipped: u64,
    /// The first expiry among its keys.
    first_expiry: Option<LogTime>,
    /// The first key whose value was asked for, and that holds a collection.
    collection: Option<Bytes>,
}

/// A page, and what decides whether it may be sent.
pub(crate) struct Filled {
    pub(crate) page: Page,
    /// When its first key expires.
    pub(crate) first_expiry: Option<LogTime>,
    /// The first key whose value was asked for, and that holds a collection. The page shows an empty value for it.
    collection: Option<Bytes>,
}

impl Filled {
    /// The page, as a client may see it.
    pub(crate) fn into_answer(self) -> Result<Answer, HoldsCollection> {
        match self.collection {
            Some(key) => Err(HoldsCollection(key)),
            None => Ok(Answer::Page(self.page.into())),
        }
    }
}

impl Filling {
    pub(in crate::kv) fn new(bytes_max: usize) -> Filling {
        Filling { page: Page::default(), bytes: 0, bytes_max, skipped: 0, first_expiry: None, collection: None }
    }

    pub(in crate::kv) fn finish(self) -> Filled {
        Filled { page: self.page, first_expiry: self.first_expiry, collection: self.collection }
    }

    pub(super) fn mark_compacted(&mut self) {
        self.page.is_compacted = true;
    }

    /// Makes the page full.
    pub(in crate::kv) fn end(&mut self) {
        self.bytes_max = 0;
    }

    fn is_full(&self) -> bool {
        self.bytes >= self.bytes_max || self.page.count + self.skipped >= PAGE_KEYS_MAX as u64
    }

    fn push_removed(&mut self, key: &[u8]) {
        self.page.count += 1;
        self.bytes += ENTRY_HEAD_BYTES + key.len();
        self.page.removed.push(Bytes::copy_from_slice(key));
    }

    /// Counts a key or lease with this deadline. Returns its remaining TTL at `now`.
    fn count(&mut self, deadline: Option<LogTime>, now: LogTime) -> Option<u64> {
        self.page.count += 1;
        let deadline = deadline?;
        self.first_expiry = Some(self.first_expiry.map_or(deadline, |first| first.min(deadline)));
        Some(deadline.0.saturating_sub(now.0))
    }

    fn push(&mut self, state: &State, (key, stored): (&[u8], &Stored), content: RangeContent, now: LogTime) {
        let ttl_ms = self.count(state.deadline(stored), now);
        if content == RangeContent::Count {
            return;
        }
        let value = match content {
            RangeContent::Values => self.value_of(key, stored),
            RangeContent::Tagged | RangeContent::Transitions => Versioned {
                value: tagged(stored.collection().map(|collection| collection.kind()), stored.value()),
                created: stored.created(),
                version: stored.version(),
            },
            RangeContent::Details | RangeContent::DetailedTransitions => Versioned {
                value: state.detailed_value(state.store().version_of(stored)),
                created: stored.created(),
                version: stored.version(),
            },
            RangeContent::Keys | RangeContent::Count => {
                Versioned { value: Bytes::new(), created: stored.created(), version: stored.version() }
            }
        };
        self.push_entry(Entry { key: Bytes::copy_from_slice(key), value, ttl_ms });
    }

    /// As [`Filling::push`], for a key as it was. `unix_ms`: the current time.
    pub(super) fn push_old(
        &mut self,
        state: &State,
        (key, version): (&[u8], Version<'_>),
        content: RangeContent,
        unix_ms: u64,
    ) {
        self.page.count += 1;
        let (old, mut ttl_ms) = (version.state, None);
        let value = match content {
            RangeContent::Count => return,
            RangeContent::Keys => Bytes::new(),
            RangeContent::Values => Bytes::copy_from_slice(old.value.value),
            RangeContent::Tagged | RangeContent::Transitions => tagged(old.collection, old.value.value),
            RangeContent::Details | RangeContent::DetailedTransitions => {
                ttl_ms = state.ttl_ms_at(version.term, unix_ms);
                state.detailed_value(version)
            }
        };
        let key = Bytes::copy_from_slice(key);
        if content == RangeContent::Values && old.collection.is_some() {
            self.collection.get_or_insert(key.clone());
        }
        let value = Versioned { value, created: old.value.created, version: old.value.version };
        self.push_entry(Entry { key, value, ttl_ms });
    }

    /// Passes the `entries` of `range`, which are in its direction, to `add` until its limit is reached or the page is full.
    pub(super) fn walk<'e, T>(
        &mut self,
        range: &Range,
        mut entries: impl Iterator<Item = (&'e [u8], T)>,
        mut add: impl FnMut(&mut Filling, &[u8], T),
    ) {
        let limit = match range.limit {
            0 => u64::MAX,
            limit => limit.into(),
        };
        let mut last = None;
        while self.page.count < limit {
            let Some((key, entry)) = entries.next() else { break };
            if self.is_full() {
                // The next page begins here. Going back, it ends before the last key of this one.
                self.page.next = if range.reverse { last } else { Some(key) }.map(Bytes::copy_from_slice);
                break;
            }
            add(self, key, entry);
            last = Some(key);
        }
    }

    fn value_of(&mut self, key: &[u8], stored: &Stored) -> Versioned {
        if stored.collection().is_some() && self.collection.is_none() {
            self.collection = Some(Bytes::copy_from_slice(key));
        }
        stored.to_versioned()
    }

    fn push_entry(&mut self, entry: Entry) {
        self.bytes += ENTRY_HEAD_BYTES + entry.key.len() + entry.value.value.len();
        self.page.entries.push(entry);
    }
}

impl State {
    /// The first page of the answer to `query`. `now`: the node's reading of log time, for the remaining times to live.
    pub fn query(&self, query: &Query, now: LogTime) -> Page {
        self.query_page(query, now, PAGE_BYTES).page
    }

    /// As [`State::query`], with pages that end when they reach `bytes_max`.
    pub(crate) fn query_page(&self, query: &Query, now: LogTime, bytes_max: usize) -> Filled {
        let now = now.max(self.log_time());
        let mut filling = Filling::new(bytes_max);
        match query {
            Query::Keys(keys) => self.query_keys(keys, now, &mut filling),
            Query::Range(range) => self.query_range(range, now, &mut filling),
            Query::Changes { range, after } => self.query_changes(range, *after, now, &mut filling),
            Query::At { revision, query } => {
                let mut read = OldRead::new(*revision, (**query).clone(), self.store().calendar.date_of(now));
                return read.advance(self, &mut { usize::MAX }, bytes_max).expect("there are fewer records");
            }
            Query::RevisionAt(_) => {} // only the revision of its answer counts
            Query::Leases(LeaseQuery::Range(range)) => self.query_leases(range, now, &mut filling),
            Query::Leases(LeaseQuery::Keys { lease, start }) => self.query_lease_keys(lease, start, now, &mut filling),
            Query::Leases(LeaseQuery::OfKeys(keys)) => self.query_leases_of(keys, now, &mut filling),
        }
        filling.finish()
    }

    /// A due key that is not removed yet is no change, so this query must wait until there is none
    /// ([`State::has_expiry_backlog`]).
    fn query_changes(&self, range: &Range, after: u64, now: LogTime, filling: &mut Filling) {
        let changed = self.store().changed_after(after);
        let Some(changed) = changed.filter(|changed| changed.len() <= CHANGES_MAX) else {
            return filling.mark_compacted();
        };
        let is_in_range = |key: &&[u8]| range.contains(key);
        let mut keys: Vec<&[u8]> = changed.map(Recorded::key).filter(is_in_range).collect();
        keys.sort_unstable();
        keys.dedup();
        for key in keys {
            if filling.is_full() {
                filling.page.next = Some(Bytes::copy_from_slice(key));
                break;
            }
            match self.store().get(key) {
                Some(stored) => filling.push(self, (key, stored), range.content, now),
                None => filling.push_removed(key),
            }
        }
    }

    fn query_keys(&self, keys: &[Bytes], now: LogTime, filling: &mut Filling) {
        self.store().prefetch_keys(keys.iter().map(|key| &**key));
        filling.page.entries.reserve(keys.len());
        for key in keys {
            if filling.is_full() {
                filling.page.next = Some(key.clone());
                break;
            }
            if let Some(stored) = self.visible(key) {
                let ttl_ms = filling.count(self.deadline(stored), now);
                let value = filling.value_of(key, stored);
                filling.push_entry(Entry { key: key.clone(), value, ttl_ms });
            }
        }
    }

    fn query_range(&self, range: &Range, now: LogTime, filling: &mut Filling) {
        let Some(bounds) = bounds_of(range) else { return };
        let entries = range_order(range, self.store().range(bounds));
        filling.walk(range, entries, |filling, key, stored| match self.hides(stored) {
            true => filling.skipped += 1,
            false => filling.push(self, (key, stored), range.content, now),
        });
    }

    fn query_leases(&self, range: &Range, now: LogTime, filling: &mut Filling) {
        let Some(bounds) = bounds_of(range) else { return };
        let leases = self.store().leases().range(bounds).map(|lease| (&*lease.id, lease));
        filling.walk(range, range_order(range, leases), |filling, id, lease| {
            if lease.head.deadline <= self.log_time() {
                filling.skipped += 1;
            } else if let Some(remaining_ms) = filling.count(Some(lease.head.deadline), now)
                && range.content != RangeContent::Count
            {
                let (id, keys) = (Bytes::copy_from_slice(id), lease.size.keys as u64);
                filling.push_entry(LeaseInfo::new(id, lease.head.ttl_ms, remaining_ms, keys).into_entry());
            }
        });
    }

    fn query_lease_keys(&self, id: &[u8], start: &[u8], now: LogTime, filling: &mut Filling) {
        let leases = self.store().leases();
        let Some(lease) = leases.find(id).filter(|lease| lease.head.deadline > self.log_time()) else {
            return;
        };
        for key in leases.keys(lease.head.number, start) {
            if filling.is_full() {
                filling.page.next = Some(Bytes::copy_from_slice(key));
                break;
            }
            let stored = self.store().get(key).expect("a removed key leaves its lease");
            filling.push(self, (key, stored), RangeContent::Keys, now);
        }
    }

    fn query_leases_of(&self, keys: &[Bytes], now: LogTime, filling: &mut Filling) {
        for key in keys {
            if filling.is_full() {
                filling.page.next = Some(key.clone());
                break;
            }
            if let Some(stored) = self.visible(key)
                && let Some(lease) = stored.lifetime().and_then(|lifetime| self.store().leases().get(lifetime.lease()?))
            {
                let ttl_ms = filling.count(Some(lease.head.deadline), now);
                let value = Versioned {
                    value: Bytes::copy_from_slice(&lease.id),
                    created: stored.created(),
                    version: stored.version(),
                };
                let key = key.clone();
                filling.push_entry(Entry { key, value, ttl_ms });
            }
        }
    }
}

/// Ascending entries in the direction of `range`.
pub(super) fn range_order<I: DoubleEndedIterator>(range: &Range, mut entries: I) -> impl Iterator<Item = I::Item> {
    std::iter::from_fn(move || if range.reverse { entries.next_back() } else { entries.next() })
}

type Bounds<'r> = (Bound<&'r [u8]>, Bound<&'r [u8]>);

/// `None`: the range is empty.
pub(super) fn bounds_of(range: &Range) -> Option<Bounds<'_>> {
    let end = match &*range.end {
        [] => Bound::Unbounded,
        end if end <= &*range.start => return None,
        end => Bound::Excluded(end),
    };
    Some((Bound::Included(&range.start), end))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::testing::{ClientLog, del, put_of};
    use synod_paxos::ids::Slot;

    /// A state with keys `00000`, `00001`, …, whose values have this length.
    fn state_with(keys: u64, value_bytes: usize) -> State {
        let mut log = ClientLog::new();
        let value = vec![b'v'; value_bytes];
        for number in 0..keys {
            log.write(put_of(format!("{number:05}"), value.clone()));
        }
        log.state
    }

    fn keys_of(page: &Page) -> Vec<String> {
        let keys = page.entries.iter().map(|entry| entry.key.to_vec());
        keys.map(|key| String::from_utf8(key).unwrap()).collect()
    }

    /// All keys of a query, over all of its pages, and the number of pages.
    fn all(state: &State, query: Query) -> (Vec<String>, usize, u64) {
        let (mut next, mut keys, mut pages, mut count) = (Some(query), Vec::new(), 0, 0);
        while let Some(query) = next {
            let page = state.query(&query, LogTime(0));
            keys.extend(keys_of(&page));
            (pages, count) = (pages + 1, count + page.count);
            next = query.after(&page);
        }
        (keys, pages, count)
    }

    fn numbered(numbers: impl Iterator<Item = u64>) -> Vec<String> {
        numbers.map(|number| format!("{number:05}")).collect()
    }

    #[test]
    fn a_range_has_its_bounds_its_order_and_its_limit() {
        let state = state_with(30, 1);
        let range = |start: &'static str, end: &'static str, limit, reverse| {
            Query::Range(Range {
                start: Bytes::from_static(start.as_bytes()),
                end: Bytes::from_static(end.as_bytes()),
                limit,
                reverse,
                ..Range::default()
            })
        };
        // range, keys
        let table = [
            (range("", "", 0, false), numbered(0..30)),
            (range("00010", "", 0, false), numbered(10..30)),
            (range("00010", "00013", 0, false), numbered(10..13)),
            (range("", "00002", 0, true), numbered((0..2).rev())),
            (range("0001", "0002", 3, false), numbered(10..13)),
            (range("0001", "0002", 3, true), numbered((17..20).rev())),
            (range("00010", "00010", 0, false), vec![]),
            (range("00013", "00010", 0, false), vec![]),
            (range("x", "", 0, true), vec![]),
        ];
        for (query, keys) in table {
            assert_eq!(all(&state, query.clone()).0, keys, "{query:?}");
        }
    }

    #[test]
    fn pages_together_have_every_key_once() {
        let large = state_with(12, 200 << 10);
        for reverse in [false, true] {
            let range = Range { reverse, ..Range::default() };
            let mut expected = numbered(0..12);
            if reverse {
                expected.reverse();
            }
            let (keys, pages, _) = all(&large, Query::Range(range.clone()));
            assert_eq!((keys, pages), (expected, 2), "six values of 200 KiB fill a page");
            let limited = Query::Range(Range { limit: 8, ..range });
            assert_eq!(all(&large, limited).0.len(), 8, "the limit holds across pages");
        }
        let keys = Query::Keys(numbered(0..12).into_iter().map(Bytes::from).collect());
        assert_eq!(all(&large, keys).0, numbered(0..12));
        // The second page begins at a key that the first one has too.
        for again in [0, 1, 5] {
            let names = [numbered(0..6), numbered(again..again + 1), numbered(6..8)].concat();
            let keys = Query::Keys(names.iter().cloned().map(Bytes::from).collect());
            assert_eq!(all(&large, keys).0, names);
        }
    }

    #[test]
    fn a_count_looks_at_a_bounded_number_of_keys_at_a_time() {
        let many = PAGE_KEYS_MAX as u64 + 5;
        let state = state_with(many, 0);
        let range = Range { content: RangeContent::Count, ..Range::default() };
        assert_eq!(all(&state, Query::Range(range)), (vec![], 2, many));
    }

    #[test]
    fn changes_after_a_revision_bring_old_pages_up_to_date() {
        let mut log = ClientLog::new();
        for key in ["a", "b", "c", "d"] {
            log.write(put_of(key, "1"));
        }
        let old = log.state.query(&Query::Range(Range::default()), LogTime(0));
        let revision = log.state.revision();
        log.write(put_of("b", "2"));
        log.write(put_of("b", "3"));
        log.write(del("c"));
        log.write(put_of("e", "4"));
        let changes = |after, range| log.state.query(&Query::Changes { range, after }, LogTime(0));
        let page = changes(revision, Range::default());
        assert_eq!((keys_of(&page), page.removed), (vec!["b".into(), "e".into()], vec![Bytes::from("c")]));
        let page = changes(revision, Range::of_prefix("b"));
        assert_eq!((keys_of(&page), page.removed.len()), (vec!["b".into()], 0));
        assert_eq!(changes(log.state.revision(), Range::default()), Page::default());
        assert_eq!(keys_of(&old).len(), 4);
    }

    #[test]
    fn absent_keys_are_left_out() {
        let state = state_with(3, 1);
        let keys = ["00002", "none", "00000"].map(Bytes::from).to_vec();
        let page = state.query(&Query::Keys(keys), LogTime(0));
        assert_eq!((keys_of(&page), page.next), (vec!["00002".into(), "00000".into()], None));
        assert_eq!(state.applied(), Slot(3));
    }
}
