//! Reads of several keys: a list of keys, or a range of them in pages. Changes of a range, as a watch reports them.
//!
//! Not here: how a node answers them (`pages`).

use super::details::DETAILS_BYTES_MAX;
use super::lease::LeaseQuery;
use super::moment::Moment;
use super::value::{KEY_BYTES_MAX, SMALL_VALUE_BYTES_MAX, Versioned};
use super::write_span::{Emptied, WriteSpan};
use bytes::Bytes;

/// Maximum number of keys in one [`Query::Keys`].
pub const KEYS_MAX: usize = 1024;
/// A page ends when its keys and values reach this size. Its last entry may take it beyond that size.
pub const PAGE_BYTES: usize = 1 << 20;
/// A page ends after this number of keys, whatever its size.
pub const PAGE_KEYS_MAX: usize = 10_000;
/// Upper bound on the bytes of an encoded entry beside its key and value.
pub const ENTRY_HEAD_BYTES: usize = 32;

/// Upper bound on the bytes of an encoded page, unless its last entry has a large value.
pub const PAGE_BYTES_MAX: usize =
    PAGE_BYTES + ENTRY_HEAD_BYTES + 2 * KEY_BYTES_MAX + DETAILS_BYTES_MAX + SMALL_VALUE_BYTES_MAX + 64;

/// What a read asks for. One query is one read: all of its entries are from the same slot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Query {
    /// These keys, at most [`KEYS_MAX`]. Absent ones are left out.
    Keys(Vec<Bytes>),
    /// A range of keys.
    Range(Range),
    /// The keys of a range that changed after a revision, as they are now. Removed ones are in [`Page::removed`]. The
    /// range's `limit` and `reverse` do not count.
    Changes {
        /// The range.
        range: Range,
        /// The revision.
        after: u64,
    },
    /// Version 3: leases, and the keys that are attached to them.
    Leases(LeaseQuery),
    /// Version 4: keys as they were at a recent revision. A page may be empty and still have a next one. Entries have
    /// TTLs only if the range asks for details. The TTL is then the time that would be left now, or 0 if it has passed.
    At {
        /// The revision. One in the middle of a [write](WriteSpan) stands for the last one of that write.
        revision: u64,
        /// [`Query::Keys`] or [`Query::Range`].
        query: Box<Query>,
    },
    /// Version 5: an empty page with the revision that the store had at a recent time.
    RevisionAt(Moment),
}

/// A range of keys, and what to return of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Range {
    /// The first key; empty: no lower bound.
    pub start: Bytes,
    /// The key after the last one; empty: no upper bound.
    pub end: Bytes,
    /// Maximum number of entries; 0: as many as fit in a page.
    pub limit: u32,
    /// What each entry contains.
    pub content: RangeContent,
    /// From the last key to the first.
    pub reverse: bool,
    /// Version 9, only for watches without previous values: report [`KeyChanges::emptied`] in place of a delete for each key.
    #[doc(hidden)]
    pub reports_emptied: bool,
}

/// What a range returns of each key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RangeContent {
    /// Keys with their values. A query is refused if one is a collection, and a watch shows it as an empty value.
    #[default]
    Values,
    /// Keys; the values are empty.
    Keys,
    /// Only the number of keys.
    Count,
    /// Version 3: keys with their values, each preceded by a tag byte. A string is 0 and its bytes. A collection is 1
    /// and its kind, without its elements. See [`Range::with_types`].
    Tagged,
    /// Version 4, only for watches: the value of each change encodes the key's state before and after it. So even a
    /// removal has a value. See [`Range::with_previous`].
    Transitions,
    /// Version 5: as `Tagged`, with details before each value. In a watch, a removal has them too. See
    /// [`Range::with_details`].
    Details,
    /// Version 5: as `Transitions`, but each value begins with the details of the change and those of the previous
    /// value.
    DetailedTransitions,
}

impl RangeContent {
    /// Whether a watch of it has previous values.
    pub fn has_previous(self) -> bool {
        matches!(self, RangeContent::Transitions | RangeContent::DetailedTransitions)
    }
}

/// A part of the answer to a query.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// The entries, in the order of the query.
    pub entries: Vec<Entry>,
    /// In the answer to [`Query::Changes`]: keys that were removed.
    pub removed: Vec<Bytes>,
    /// The number of keys in this page, also if only the number was asked for.
    pub count: u64,
    /// Where the next page begins; `None`: this is the last one. [`Query::after`] has the query for it.
    pub next: Option<Bytes>,
    /// In the answer to [`Query::Changes`]: the node has forgotten some of these changes, or they are too many. The page
    /// is empty.
    pub is_compacted: bool,
}

/// One key with its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The key.
    pub key: Bytes,
    /// The value with its revisions.
    pub value: Versioned,
    /// Remaining time to live in milliseconds; `None`: the key does not expire.
    pub ttl_ms: Option<u64>,
}

/// One change of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyChange {
    /// The store's revision with this change. The changes of one write have the same, unless it is [large](WriteSpan).
    pub revision: u64,
    /// The key.
    pub key: Bytes,
    /// The new value; `None`: the key was removed, or has expired.
    pub value: Option<Bytes>,
}

/// The next changes of a watched range, in the order of their revisions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyChanges {
    /// This list and the earlier ones together contain all changes up to this revision.
    pub revision: u64,
    /// Upper bound on the age of the reporting node's state, milliseconds; `u32::MAX`: unknown.
    pub age_ms: u32,
    /// The changes. All changes of one revision are in the same list. An empty list reports progress.
    pub changes: Vec<KeyChange>,
    /// Version 9: the writes that have a change here, or of which earlier lists may have had a part. Those that are
    /// [`WriteSpan::single`] are left out.
    pub writes: Box<[WriteSpan]>,
    /// Version 9: the parts of the range that were emptied, if the watch has asked for that.
    pub emptied: Box<[Emptied]>,
}

impl Default for Range {
    fn default() -> Range {
        Range {
            start: Bytes::new(),
            end: Bytes::new(),
            limit: 0,
            content: RangeContent::Values,
            reverse: false,
            reports_emptied: false,
        }
    }
}

impl Range {
    /// All keys that begin with `prefix`.
    pub fn of_prefix(prefix: impl Into<Bytes>) -> Range {
        let start = prefix.into();
        Range { end: end_of_prefix(&start), start, ..Range::default() }
    }

    /// The range of one key.
    pub fn of_key(key: impl Into<Bytes>) -> Range {
        let start = key.into();
        Range { end: next_key(&start), start, ..Range::default() }
    }

    /// What is left of the range for the page that begins at `next`, after `page`.
    pub(super) fn resume(&self, next: Bytes, page: &Page) -> Option<Range> {
        let mut range = self.clone();
        if range.reverse {
            range.end = next;
        } else {
            range.start = next;
        }
        if range.limit > 0 {
            let left = u64::from(range.limit).saturating_sub(page.count);
            range.limit = u32::try_from(left).ok().filter(|left| *left > 0)?;
        }
        Some(range)
    }

    /// Whether the bounds are those of [`Range::of_key`].
    pub fn is_one_key(&self) -> bool {
        if self.start.len() < KEY_BYTES_MAX {
            self.end.strip_suffix(b"\0") == Some(&self.start[..])
        } else {
            !self.end.is_empty() && self.end == next_key(&self.start)
        }
    }

    /// Whether a key is within the bounds.
    pub fn contains(&self, key: &[u8]) -> bool {
        // With AVX-512, `memcmp` takes over 100 ns for an empty string, because its pointer leads to no page.
        (self.start.is_empty() || key >= &*self.start) && (self.end.is_empty() || key < &*self.end)
    }
}

impl KeyChange {
    /// About how much memory the change takes.
    pub fn memory_bytes(&self) -> usize {
        size_of::<KeyChange>() + self.key.len() + self.value.as_ref().map_or(0, Bytes::len)
    }
}

impl KeyChanges {
    /// Whether one of the changes or emptied ranges belongs to `write`.
    pub fn has_news_of(&self, write: WriteSpan) -> bool {
        let next = self.changes.get(self.changes.partition_point(|change| change.revision < write.first));
        next.is_some_and(|change| change.revision <= write.last)
            || self.emptied.iter().any(|emptied| write.contains(emptied.revision))
    }

    /// About how much memory the changes and emptied ranges take.
    pub fn memory_bytes(&self) -> usize {
        let changes = self.changes.iter().map(KeyChange::memory_bytes);
        changes.chain(self.emptied.iter().map(Emptied::memory_bytes)).sum()
    }
}

impl Page {
    /// About how much memory the page takes.
    pub fn memory_bytes(&self) -> usize {
        let entries = self.entries.iter();
        entries.map(|entry| size_of::<Entry>() + entry.key.len() + entry.value.value.len()).sum()
    }
}

/// The first key after all keys that begin with `prefix`; empty if there is none.
pub fn end_of_prefix(prefix: &[u8]) -> Bytes {
    let kept = prefix.iter().rposition(|byte| *byte < u8::MAX);
    kept.map_or_else(Bytes::new, |last| {
        let mut end = prefix[..=last].to_vec();
        end[last] += 1;
        end.into()
    })
}

/// The next possible key; empty if there is none.
pub fn next_key(key: &[u8]) -> Bytes {
    if key.len() < KEY_BYTES_MAX {
        [key, b"\0"].concat().into()
    } else {
        end_of_prefix(key)
    }
}

/// The keys that are left to read, from `next` on. The first key is always dropped, so that paging makes progress. A
/// key may be listed twice, so the search for `next` begins after the last entry of `page`.
pub(super) fn keys_from(keys: &[Bytes], next: &Bytes, page: &Page) -> Option<Vec<Bytes>> {
    let mut rest = keys.iter();
    for entry in &page.entries {
        rest.find(|key| **key == entry.key)?;
    }
    let rest = keys.get((keys.len() - rest.len()).max(1)..)?;
    Some(rest[rest.iter().position(|key| key == next)?..].to_vec())
}

impl Query {
    /// The query for the page after `page`; `None` if that was the last one.
    #[must_use]
    pub fn after(&self, page: &Page) -> Option<Query> {
        let next = page.next.clone()?;
        match self {
            Query::Keys(keys) => keys_from(keys, &next, page).map(Query::Keys),
            Query::Range(range) => range.resume(next, page).map(Query::Range),
            Query::At { revision, query } => query.after(page).map(|query| query.at(*revision)),
            Query::RevisionAt(_) => None,
            Query::Leases(query) => query.resume(next, page).map(Query::Leases),
            Query::Changes { range, after } => {
                Some(Query::Changes { range: Range { start: next, ..range.clone() }, after: *after })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_ends_before_the_next_one() {
        for (prefix, end) in
            [(&b"a"[..], &b"b"[..]), (b"a\xff", b"b"), (b"ab\xff\xff", b"ac"), (b"\xff\xff", b""), (b"", b"")]
        {
            assert_eq!(end_of_prefix(prefix), end, "{prefix:?}");
        }
    }
}
