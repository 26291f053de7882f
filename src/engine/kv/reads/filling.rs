//! One page of the answer to a query, filled key by key until it reaches its size or its number of keys.

use crate::kv::collection::HoldsCollection;
use crate::kv::data::stored::Stored;
use crate::kv::history::old_values::Version;
use crate::kv::state::State;
use bytes::{Bytes, BytesMut};
use std::ops::Bound;
use synod_paxos::ids::LogTime;
use synod_proto::kv::command::{Answer, Versioned};
use synod_proto::kv::query::{ENTRY_HEAD_BYTES, Entry, PAGE_KEYS_MAX, Page, Range, RangeContent};
use synod_proto::kv::typed::tagged;

/// The first keys of a listing share one allocation of this size. It is small, because one key can keep all of it alive.
const SHARED_KEY_BYTES: usize = 512;
/// Maximum entries for which a listing makes space before it has found them.
const RESERVED_ENTRIES_MAX: usize = 16;

/// A page that is being filled.
pub(in crate::kv) struct Filling {
    pub(in crate::kv) page: Page,
    bytes: usize,
    /// What is left of [`SHARED_KEY_BYTES`].
    key_space: BytesMut,
    /// The page ends when it reaches this size.
    bytes_max: usize,
    /// Keys that were looked up, but are not on the page. They count towards the keys of a page, which bounds the work for it.
    pub(in crate::kv) skipped: u64,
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
        Filling {
            page: Page::default(),
            bytes: 0,
            key_space: BytesMut::new(),
            bytes_max,
            skipped: 0,
            first_expiry: None,
            collection: None,
        }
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

    pub(in crate::kv) fn is_full(&self) -> bool {
        self.bytes >= self.bytes_max || self.page.count + self.skipped >= PAGE_KEYS_MAX as u64
    }

    pub(super) fn push_removed(&mut self, key: &[u8]) {
        self.page.count += 1;
        self.bytes += ENTRY_HEAD_BYTES + key.len();
        self.page.removed.push(Bytes::copy_from_slice(key));
    }

    /// Counts a key or lease with this deadline. Returns its remaining TTL at `now`.
    pub(in crate::kv) fn count(&mut self, deadline: Option<LogTime>, now: LogTime) -> Option<u64> {
        self.page.count += 1;
        let deadline = deadline?;
        self.first_expiry = Some(self.first_expiry.map_or(deadline, |first| first.min(deadline)));
        Some(deadline.0.saturating_sub(now.0))
    }

    /// Counts a key, and adds its entry to the page with as much of its value as `content` asks for.
    pub(in crate::kv) fn push(
        &mut self,
        state: &State,
        key: &[u8],
        stored: &Stored,
        content: RangeContent,
        now: LogTime,
    ) {
        let ttl_ms = self.count(state.deadline(stored), now);
        if content == RangeContent::Count {
            return;
        }

        let value = match content {
            RangeContent::Values => self.value_of(key, stored),
            RangeContent::Tagged | RangeContent::Transitions => Versioned {
                value: tagged(stored.collection().map(|collection| collection.kind()), &stored.string().contiguous()),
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

        // Keys share one allocation for as long as it has space.
        let key = if key.len() <= self.key_space.capacity() {
            self.key_space.extend_from_slice(key);
            self.key_space.split().freeze()
        } else {
            Bytes::copy_from_slice(key)
        };
        self.push_entry(Entry { key, value, ttl_ms });
    }

    /// As [`Filling::push`], for a key as it was. `unix_ms`: the current time.
    pub(super) fn push_old(
        &mut self,
        state: &State,
        key: &[u8],
        version: Version<'_>,
        content: RangeContent,
        unix_ms: u64,
    ) {
        self.page.count += 1;
        let mut ttl_ms = None;
        let value = match content {
            RangeContent::Count => return,
            RangeContent::Keys => Bytes::new(),
            RangeContent::Values => version.string.to_bytes(),
            RangeContent::Tagged | RangeContent::Transitions => {
                tagged(version.collection, &version.string.contiguous())
            }
            RangeContent::Details | RangeContent::DetailedTransitions => {
                ttl_ms = state.ttl_ms_at(version.term, unix_ms);
                state.detailed_value(version)
            }
        };

        let key = Bytes::copy_from_slice(key);
        if content == RangeContent::Values && version.collection.is_some() {
            self.collection.get_or_insert(key.clone());
        }
        let value = Versioned { value, created: version.created, version: version.version };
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
        if range.content == RangeContent::Keys {
            self.key_space.reserve(SHARED_KEY_BYTES);
            self.page.entries.reserve(RESERVED_ENTRIES_MAX.min(range.limit as usize));
        }

        let mut last = None;
        while self.page.count < limit {
            let Some((key, entry)) = entries.next() else { break };
            if self.is_full() {
                // The next page begins here. Going back, it ends before the last key of this one.
                let next = if range.reverse { last } else { Some(key) };
                self.page.next = next.map(Bytes::copy_from_slice);
                break;
            }
            add(self, key, entry);
            last = Some(key);
        }
    }

    pub(in crate::kv) fn value_of(&mut self, key: &[u8], stored: &Stored) -> Versioned {
        if stored.collection().is_some() && self.collection.is_none() {
            self.collection = Some(Bytes::copy_from_slice(key));
        }
        stored.to_versioned()
    }

    #[inline(always)]
    pub(super) fn push_entry(&mut self, entry: Entry) {
        self.bytes += ENTRY_HEAD_BYTES + entry.key.len() + entry.value.value.len();
        self.page.entries.push(entry);
    }
}

/// Iterates over `entries`, which are in ascending order, backwards if `range` is reversed.
pub(super) fn range_order<I: DoubleEndedIterator>(range: &Range, mut entries: I) -> impl Iterator<Item = I::Item> {
    std::iter::from_fn(move || if range.reverse { entries.next_back() } else { entries.next() })
}

type Bounds<'r> = (Bound<&'r [u8]>, Bound<&'r [u8]>);

/// `None`: the range is empty.
pub(super) fn bounds_of(range: &Range) -> Option<Bounds<'_>> {
    match (&*range.start, &*range.end) {
        ([], []) => Some((Bound::Unbounded, Bound::Unbounded)),
        ([], end) => Some((Bound::Unbounded, Bound::Excluded(end))),
        (start, []) => Some((Bound::Included(start), Bound::Unbounded)),
        (start, end) => (start < end).then_some((Bound::Included(start), Bound::Excluded(end))),
    }
}
