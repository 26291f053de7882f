//! The pages that answer a query.

use super::filling::{Filled, Filling, bounds_of, range_order};
use super::old_read::OldRead;
use crate::kv::history::changes::Recorded;
use crate::kv::state::State;
use crate::kv::store::leases::Lease;
use bytes::Bytes;
use synod_paxos::ids::LogTime;
use synod_proto::kv::command::Versioned;
use synod_proto::kv::lease::{LeaseInfo, LeaseQuery};
use synod_proto::kv::query::{Entry, PAGE_BYTES, Page, Query, Range, RangeContent};

/// Maximum number of changes that a node goes through for one page. If there are more, it answers as if it had
/// forgotten some.
const CHANGES_MAX: usize = 30_000;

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
                let mut read = OldRead::new(*revision, (**query).clone(), self.store().calendar.date_of(now), self);
                return read.advance(self, &mut { usize::MAX }, bytes_max).expect("there are fewer records");
            }
            Query::RevisionAt(_) => {} // only the revision of its answer counts
            Query::Leases(LeaseQuery::Range(range)) => self.query_leases(range, now, &mut filling),
            Query::Leases(LeaseQuery::Keys { lease, start }) => self.query_lease_keys(lease, start, now, &mut filling),
            Query::Leases(LeaseQuery::OfKeys(keys)) => self.query_leases_of(keys, now, &mut filling),
        }
        filling.finish()
    }

    /// Whether the recent changes may lack a key of `range` that has become absent after the revision `after`. They get a
    /// due or flushed key only when an entry removes it.
    pub(crate) fn lacks_removals(&self, range: &Range, after: u64) -> bool {
        self.has_expiry_backlog()
            || bounds_of(range).is_some_and(|bounds| self.store().has_keys_flushed_after(after, bounds))
    }

    /// Fills the page with the keys of `range` that have changed after the revision `after`, as they are now.
    ///
    /// The caller must wait until [`State::lacks_removals`] is false.
    fn query_changes(&self, range: &Range, after: u64, now: LogTime, filling: &mut Filling) {
        let changed = self.store().recent.after(after);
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
                Some(stored) => filling.push(self, key, stored, range.content, now),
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
        // A hash lookup is much cheaper than finding both bounds in the ordered map.
        if range.is_one_key() {
            if let Some(stored) = self.visible(&range.start) {
                filling.push(self, &range.start, stored, range.content, now);
            }
            return;
        }

        let Some(bounds) = bounds_of(range) else { return };
        let entries = range_order(range, self.store().unflushed_range(bounds));
        let has_due_keys = self.has_expiry_backlog();
        filling.walk(range, entries, |filling, key, stored| {
            if has_due_keys && self.hides(stored) {
                filling.skipped += 1;
            } else {
                filling.push(self, key, stored, range.content, now);
            }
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
                let id = Bytes::copy_from_slice(id);
                let keys = self.count_keys_of(lease, filling);
                filling.push_entry(LeaseInfo::new(id, lease.head.ttl_ms, remaining_ms, keys).into_entry());
            }
        });
    }

    /// The number of keys of `lease` that are not flushed.
    fn count_keys_of(&self, lease: &Lease, filling: &mut Filling) -> u64 {
        if !self.has_flushed_keys() {
            return lease.size.keys as u64;
        }

        // Each key takes a lookup, so the page ends earlier.
        filling.skipped += lease.size.keys as u64;
        let keys = self.store().leases().keys(lease.head.number, b"");
        keys.filter(|key| !self.store().is_flushed(key)).count() as u64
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
            if !self.hides(stored) {
                filling.push(self, key, stored, RangeContent::Keys, now);
            }
        }
    }

    /// Fills the page with those of `keys` that have a lease. The value of each entry is the id of that lease.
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::testing::{ClientLog, del, put_of};
    use synod_paxos::ids::Slot;
    use synod_proto::kv::query::PAGE_KEYS_MAX;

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
        let mut next = Some(query);
        let mut keys = Vec::new();
        let mut pages = 0;
        let mut count = 0;
        while let Some(query) = next {
            let page = state.query(&query, LogTime(0));
            keys.extend(keys_of(&page));
            pages += 1;
            count += page.count;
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
