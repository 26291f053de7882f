//! What reads must show.

use super::{Expected, Item};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use synod_paxos::{LogTime, Slot};
use synod_proto::kv::query::Entry;
use synod_proto::kv::{
    ActionAnswer, Answer, Done, LeaseInfo, LeaseQuery, Moment, Page, Query, Range, RangeContent, Txn, TxnAnswer,
    Versioned,
};
use synod_proto::wire::RequestOp;

/// The keys of one slot.
type Keys<'a> = BTreeMap<&'a Bytes, &'a Item>;

impl Item {
    fn tagged(&self) -> Item {
        let value =
            self.collection.as_ref().map_or_else(|| [&[0], &self.value[..]].concat(), |(kind, _)| vec![1, *kind]);
        Item { value: value.into(), ..self.clone() }
    }
}

impl Expected {
    /// Checks that `done` answers `read` with the state after `done.slot`. Returns the mistake, if there is one.
    pub(in crate::checks) fn mistake_in(&self, read: &RequestOp, done: &Done) -> Option<String> {
        let (revision, log_time) = match done.slot.0.checked_sub(1) {
            Some(place) => *self.slots.get(place as usize)?,
            None => (0, LogTime(0)),
        };
        let (RequestOp::Query(query) | RequestOp::QueryStale { query, .. }) = read else {
            return self.mistake_in_plain(read, done, revision, log_time);
        };

        match (query, tagged_instead(query), &done.answer) {
            (Query::RevisionAt(Moment::Date(unix_ms)), ..) => {
                let expected = self.revision_at(*unix_ms, revision);
                (done.revision != expected).then(|| format!("the revision at that time was {expected}"))
            }
            (_, Some(tagged), Answer::Page(page)) => match self.page_without_details(page, read.is_old_read()) {
                Ok(page) => {
                    let done = Done { answer: Answer::Page(page.into()), ..*done };
                    self.mistake_in_plain(&RequestOp::Query(tagged), &done, revision, log_time)
                }
                Err(mistake) => Some(mistake),
            },
            _ => self.mistake_in_plain(read, done, revision, log_time),
        }
    }

    /// Checks a read without times or details, given the revision and log time after its slot. Returns the mistake, if
    /// there is one.
    fn mistake_in_plain(&self, read: &RequestOp, done: &Done, revision: u64, log_time: LogTime) -> Option<String> {
        let old = match read {
            RequestOp::Query(Query::At { revision, query })
            | RequestOp::QueryStale { query: Query::At { revision, query }, .. } => {
                Some((self.end_of_write(*revision), &**query))
            }
            _ => None,
        };
        if done.revision != old.map_or(revision, |(at, _)| at) || done.revision > revision {
            return Some(format!("the revision was {revision}"));
        }

        match (read, &done.answer) {
            (RequestOp::Get { key } | RequestOp::GetStale { key, .. }, answer) => {
                let item = self.item_at(key, done.slot);
                let expected = item.map_or(Answer::NotFound, |item| Answer::Found(item.versioned()));
                (*answer != expected).then(|| format!("it was {expected:?}"))
            }
            (RequestOp::Query(query) | RequestOp::QueryStale { query, .. }, Answer::Page(page)) => {
                let (keys, query) = match old {
                    Some((at, query)) => {
                        let stored = self.versions.keys().filter_map(|key| Some((key, self.version_at(key, at)?)));
                        (stored.filter(|(key, item)| !self.flushes.hide(key, item.version, at)).collect(), query)
                    }
                    None => (self.keys_at(done.slot), query),
                };

                let checked = match query {
                    Query::At { .. } | Query::RevisionAt(_) => Err("it has two revisions"),
                    Query::Keys(wanted) => check_keys(&keys, wanted, page, log_time),
                    Query::Range(range) if range.content == RangeContent::Tagged => {
                        let tagged = Vec::from_iter(keys.iter().map(|(key, item)| (*key, item.tagged())));
                        check_range(&tagged.iter().map(|(key, item)| (*key, item)).collect(), range, page, log_time)
                    }
                    Query::Range(range) => check_range(&keys, range, page, log_time),
                    Query::Leases(query) => self.check_leases(query, done.slot, page, log_time),
                    Query::Changes { .. } if page.is_compacted => {
                        (**page == compacted()).then_some(()).ok_or("not empty")
                    }
                    Query::Changes { range, after } => {
                        let until = self.changes.partition_point(|(at, ..)| *at <= revision);
                        let changed = self.changes[..until].iter().filter(|(at, ..)| at > after);
                        let flushed = self.flushes.keys_between(*after, revision);
                        let changed: BTreeSet<&Bytes> = changed.map(|(_, key, _)| key).chain(flushed).collect();
                        check_changes(&keys, changed, range, page, log_time)
                    }
                };
                checked.err().map(|why| format!("{why}; these keys were there: {keys:?}"))
            }
            (RequestOp::Elements { key, version, rank }, _) => self.check_elements(key, *version, *rank, done).err(),
            (RequestOp::ReadProgram(_), Answer::Program(_)) => None, // its client checks the reply
            (_, Answer::Txn(answer)) => match read.read_only_txn() {
                Some(txn) => self.mistake_in_txn(txn, answer, done.slot, log_time),
                None => Some("this is no answer to it".into()),
            },
            _ => Some("this is no answer to it".into()),
        }
    }

    /// Runs a transaction that only reads on a copy of the store after `slot`.
    fn mistake_in_txn(&self, txn: &Txn, answer: &TxnAnswer, slot: Slot, log_time: LogTime) -> Option<String> {
        let keys = self.keys_at(slot).into_iter();
        let mut then = Expected {
            present: keys.map(|(key, item)| (key.clone(), item.clone())).collect(),
            leases: self.leases_at(slot).to_vec(),
            log_time,
            ..Expected::default()
        };
        let mut expected = then.txn(txn);

        // The node's log time may be ahead of that of its last entry, so a remaining TTL may be shorter than expected.
        for pair in expected.answers.iter_mut().zip(&answer.answers) {
            if let (ActionAnswer::Found { ttl_ms: Some(most), .. }, ActionAnswer::Found { ttl_ms: Some(left), .. }) =
                pair
            {
                *most = *left.min(most);
            }
        }

        (*answer != expected).then(|| format!("it was {expected:?}"))
    }

    /// Checks the answer to a query of leases. It builds the entries that the query must show, and compares them as for
    /// a page of keys.
    fn check_leases(&self, query: &LeaseQuery, slot: Slot, page: &Page, log_time: LogTime) -> Result<(), &'static str> {
        let mut keys = self.keys_at(slot);
        match query {
            LeaseQuery::Keys { lease, start } => {
                keys.retain(|_, item| item.has_lease(lease));
                let range = Range { start: start.clone(), content: RangeContent::Keys, ..Range::default() };
                check_range(&keys, &range, page, log_time)
            }
            LeaseQuery::OfKeys(wanted) => {
                let shown = keys.into_iter().filter_map(|(key, item)| {
                    let value = item.lease.clone()?;
                    let collection = None;
                    Some((key, Item { value, collection, ..item.clone() }))
                });
                let shown = Vec::from_iter(shown);
                check_keys(&shown.iter().map(|(key, item)| (*key, item)).collect(), wanted, page, log_time)
            }
            LeaseQuery::Range(range) => {
                let shown = self.leases_at(slot).iter().map(|lease| {
                    let count = keys.values().filter(|item| item.has_lease(&lease.id)).count();
                    let info = LeaseInfo::new(lease.id.clone(), lease.ttl_ms, 0, count as u64);
                    let item = Item {
                        value: info.into_entry().value.value,
                        collection: None,
                        created: 0,
                        version: 0,
                        expiry: Some((lease.deadline, 0)),
                        lease: None,
                    };
                    (&lease.id, item)
                });
                let shown = Vec::from_iter(shown);
                check_range(&shown.iter().map(|(id, item)| (*id, item)).collect(), range, page, log_time)
            }
        }
    }

    fn version_at(&self, key: &Bytes, revision: u64) -> Option<&Item> {
        self.versions.get(key)?.range(..=revision).next_back()?.1.as_ref()
    }

    /// The value of a change in a watch with previous values.
    pub(in crate::checks) fn transition(&self, key: &Bytes, revision: u64) -> Bytes {
        let absent = Versioned { value: Bytes::new(), created: 0, version: 0 };
        let at = |revision| self.version_at(key, revision).map_or(absent.clone(), |item| item.tagged().versioned());
        let old = at(revision - 1);
        let new = at(revision);
        let numbers = [new.created, old.created, old.version].map(u64::to_be_bytes);
        [numbers.as_flattened(), &(old.value.len() as u32).to_be_bytes(), &old.value, &new.value].concat().into()
    }

    pub(super) fn item_at(&self, key: &Bytes, slot: Slot) -> Option<&Item> {
        let past = self.past.get(key)?;
        let count = past.partition_point(|(at, _)| *at <= slot);
        past[..count].last()?.1.as_ref()
    }

    fn keys_at(&self, slot: Slot) -> Keys<'_> {
        let keys = self.past.keys();
        keys.filter_map(|key| Some((key, self.item_at(key, slot)?))).collect()
    }
}

/// A query with details, as one with only the types. `None`: it has no details.
fn tagged_instead(query: &Query) -> Option<Query> {
    let tagged = |range: &Range| {
        (range.content == RangeContent::Details).then(|| Range { content: RangeContent::Tagged, ..range.clone() })
    };
    match query {
        Query::Range(range) => tagged(range).map(Query::Range),
        Query::Changes { range, after } => tagged(range).map(|range| Query::Changes { range, after: *after }),
        Query::At { revision, query } => Some(tagged_instead(query)?.at(*revision)),
        Query::Keys(_) | Query::Leases(_) | Query::RevisionAt(_) => None,
    }
}

fn compacted() -> Page {
    Page { is_compacted: true, ..Page::default() }
}

fn is_in(range: &Range, key: &Bytes) -> bool {
    *key >= range.start && (range.end.is_empty() || *key < range.end)
}

/// Checks the entries of a page. A node's log time may be ahead of that of its last entry, so a remaining TTL may be
/// shorter than `log_time` implies.
fn check_entries(
    page: &Page,
    expected: &[(&Bytes, &Item)],
    content: RangeContent,
    log_time: LogTime,
) -> Result<(), &'static str> {
    if content == RangeContent::Values && expected.iter().any(|(_, item)| item.collection.is_some()) {
        return Err("it shows a collection as a string");
    }
    if content == RangeContent::Count {
        return page.entries.is_empty().then_some(()).ok_or("only the number was asked for");
    }

    let is_right = |(entry, (key, item)): (&Entry, &(&Bytes, &Item))| {
        let mut value = item.versioned();
        if content == RangeContent::Keys {
            value = Versioned { value: Bytes::new(), ..value };
        }
        let is_alive = match (entry.ttl_ms, item.ttl_ms(log_time)) {
            (Some(left), Some(most)) => left <= most,
            (left, most) => left == most,
        };
        entry.key == *key && entry.value == value && is_alive
    };
    let are_right = page.entries.len() == expected.len() && page.entries.iter().zip(expected).all(is_right);
    are_right.then_some(()).ok_or("these are not the entries")
}

fn check_keys(keys: &Keys<'_>, wanted: &[Bytes], page: &Page, log_time: LogTime) -> Result<(), &'static str> {
    let check_first = |read: usize| {
        let found = wanted[..read].iter().filter_map(|key| keys.get_key_value(key));
        let found: Vec<_> = found.map(|(key, item)| (*key, *item)).collect();
        check_entries(page, &found, RangeContent::Values, log_time)
    };
    let Some(next) = &page.next else {
        return check_first(wanted.len());
    };
    // A key may be named more than once.
    let ends = (1..wanted.len()).filter(|end| wanted[*end] == *next);
    ends.map(check_first).reduce(Result::or).unwrap_or(Err("the next page does not follow"))
}

/// Checks that `page` shows the first keys of `range`, and that the next page would continue after them.
fn check_range(keys: &Keys<'_>, range: &Range, page: &Page, log_time: LogTime) -> Result<(), &'static str> {
    let within = keys.iter().filter(|(key, _)| is_in(range, key));
    let mut within: Vec<_> = within.map(|(key, item)| (*key, *item)).collect();
    if range.reverse {
        within.reverse();
    }
    if range.limit > 0 {
        within.truncate(range.limit as usize);
    }

    let count = page.count as usize;
    let is_next = match &page.next {
        None => count == within.len(),
        Some(_) if count == 0 || count >= within.len() => false,
        // Backwards, the next page ends before the last key of this one.
        Some(next) => *next == within[if range.reverse { count - 1 } else { count }].0,
    };
    if !is_next {
        return Err("the next page does not follow");
    }

    check_entries(page, &within[..count], range.content, log_time)
}

fn check_changes(
    keys: &Keys<'_>,
    changed: BTreeSet<&Bytes>,
    range: &Range,
    page: &Page,
    log_time: LogTime,
) -> Result<(), &'static str> {
    let is_of_page = |key: &&Bytes| is_in(range, key) && page.next.as_ref().is_none_or(|next| *key < next);
    let changed: Vec<&Bytes> = changed.into_iter().filter(is_of_page).collect();
    let removed = changed.iter().filter(|key| !keys.contains_key(*key));
    if page.count != changed.len() as u64 || !page.removed.iter().eq(removed.copied()) {
        return Err("these are not the keys that changed");
    }
    let present = changed.iter().filter_map(|key| keys.get_key_value(*key));
    let present: Vec<_> = present.map(|(key, item)| (*key, *item)).collect();
    check_entries(page, &present, range.content, log_time)
}
