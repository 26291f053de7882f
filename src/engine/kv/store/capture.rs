//! A snapshot of the map that is being read while the map changes.
//!
//! The store hands over the old version of each key that it changes before the snapshot has reached it. A collection is
//! read from a clone, element by element, so no slice depends on its size.
//!
//! The capture also counts the memory that changes allocate meanwhile, for `snapshot-outruns-copies`.

use crate::kv::collection::Collection;
use crate::kv::collection::tree::Garbage;
use crate::kv::cost::overheads::{COLLECTION_OVERHEAD_BYTES, KEY_OVERHEAD_BYTES};
use crate::kv::data::item::ItemRef;
use crate::kv::data::mark::Mark;
use crate::kv::data::paged::PagedString;
use crate::kv::data::stored::Stored;
use crate::kv::tables::ordered_map::{Keyed, OrderedMap};
use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::ops::Bound;

/// The number of bytes that a skipped key counts in a slice of a snapshot, so that no slice skips too many keys.
const SKIP_BYTES: usize = 64;

/// The progress of a snapshot of the map. Keys up to `passed` were read. If a later key changes, its old version is
/// saved in `kept`, which can grow to the size of the whole map as it was when the snapshot began.
#[derive(Clone, Debug)]
pub(in crate::kv) struct MapCapture {
    /// The store's revision at the beginning. Keys with a higher version have changed since.
    revision: u64,
    passed: Option<Vec<u8>>,
    kept: BTreeSet<ByKey>,
    /// The elements of the last key that were not read yet.
    open: Option<Collection>,
    /// The mark of the last key that was read.
    mark: Mark,
    /// The memory that changes have allocated since the beginning, less that of strings which they have surely freed.
    pub(super) allocated_bytes: u64,
}

/// An entry that is ordered by its key, so that the key needs no second copy.
#[derive(Clone, Debug)]
struct ByKey(Stored);

impl Ord for ByKey {
    fn cmp(&self, other: &ByKey) -> Ordering {
        self.0.key().cmp(other.0.key())
    }
}

impl PartialOrd for ByKey {
    fn partial_cmp(&self, other: &ByKey) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for ByKey {
    fn eq(&self, other: &ByKey) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for ByKey {}

impl Borrow<[u8]> for ByKey {
    fn borrow(&self) -> &[u8] {
        self.0.key()
    }
}

/// One slice of a snapshot.
struct Slice<'g> {
    give: &'g mut dyn FnMut(ItemRef<'_>) -> usize,
    bytes_left: usize,
    mark: &'g mut Mark,
}

impl MapCapture {
    pub(in crate::kv) fn new(revision: u64) -> MapCapture {
        MapCapture { revision, passed: None, kept: BTreeSet::new(), open: None, mark: Mark::NONE, allocated_bytes: 0 }
    }

    /// Whether the snapshot contains this version of a key, and has not read it yet.
    pub(in crate::kv) fn needs(&self, key: &[u8], stored: &Stored) -> bool {
        self.passed.as_deref().is_none_or(|passed| key > passed) && stored.version() <= self.revision
    }

    /// Counts a write that sets `key` to `value`, which is empty for pages and elements, in place of `old`. A string counts
    /// even if it shares its bytes with the old one, so that the next write may assume that it frees them.
    pub(super) fn count_write(&mut self, key: &[u8], value: &[u8], old: Option<&Stored>) {
        let bytes = |value_bytes: usize| (key.len() + value_bytes) as u64 + KEY_OVERHEAD_BYTES;
        let new_bytes = bytes(value.len());
        self.allocated_bytes += match old {
            // Other versions may share the pages of a string.
            Some(old) if !self.needs(key, old) => {
                new_bytes.saturating_sub(bytes(if old.paged().is_some() { 0 } else { old.string().len() }))
            }
            Some(old) if old.collection().is_some() => new_bytes + COLLECTION_OVERHEAD_BYTES,
            _ => new_bytes,
        };
    }

    /// Keeps a version that the snapshot [needs](MapCapture::needs).
    pub(in crate::kv) fn keep(&mut self, old: Stored) {
        self.kept.insert(ByKey(old));
    }

    /// The string of `stored` is being split into `pages`. A kept version with the same bytes gets these pages too, so that
    /// it does not keep the string in one piece alive (`strings-split-in-place`).
    pub(in crate::kv) fn share_pages(&mut self, stored: &Stored, pages: &PagedString) {
        let is_shared = |kept: &ByKey| kept.0.string().is_same_unsplit(stored.string());
        if self.kept.get(stored.key()).is_some_and(is_shared)
            && let Some(ByKey(mut kept)) = self.kept.take(stored.key())
        {
            kept.set_pages(pages.clone());
            self.keep(kept);
        }
    }

    /// Passes the next items to `give`, in order, until the sizes that it returns reach `bytes_max`. Returns whether there
    /// are more.
    pub(in crate::kv) fn next(
        &mut self,
        map: &OrderedMap<Stored>,
        garbage: &mut Garbage,
        bytes_max: usize,
        give: &mut dyn FnMut(ItemRef<'_>) -> usize,
    ) -> bool {
        let mut slice = Slice { give, bytes_left: bytes_max, mark: &mut self.mark };
        let from = self.passed.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let mut present = map.range((from, Bound::Unbounded)).peekable();

        loop {
            // The elements of a collection directly follow its key, and may take several slices.
            if let Some(collection) = &mut self.open
                && slice.add_elements(collection)
                && let Some(collection) = self.open.take()
            {
                collection.retire(garbage);
            }
            if slice.bytes_left == 0 {
                return true;
            }

            // The next key is the lower one of the map's and the kept ones. A kept version hides the present one.
            let is_kept = match (present.peek(), self.kept.first()) {
                (None, None) => return false,
                (Some(present), Some(kept)) => kept.0.key() <= present.key(),
                (present, _) => present.is_none(),
            };
            let mut pass = |stored: &Stored| stored.key().clone_into(self.passed.get_or_insert_default());
            if is_kept && let Some(ByKey(stored)) = self.kept.pop_first() {
                present.next_if(|present| present.key() == stored.key());
                self.open = slice.add_key(&stored);
                pass(&stored);
            } else if let Some(stored) = present.next() {
                if stored.version() <= self.revision {
                    self.open = slice.add_key(stored);
                } else {
                    // The key was created after the snapshot began.
                    slice.count(SKIP_BYTES);
                }
                pass(stored);
            }
        }
    }

    /// Ends the snapshot early.
    pub(in crate::kv) fn retire(self, garbage: &mut Garbage) {
        let kept = self.kept.into_iter().filter_map(|kept| kept.0.into_collection());
        for collection in kept.chain(self.open) {
            collection.retire(garbage);
        }
    }
}

impl Slice<'_> {
    fn count(&mut self, bytes: usize) {
        self.bytes_left = self.bytes_left.saturating_sub(bytes);
    }

    /// Returns the collection whose elements must follow.
    fn add_key(&mut self, stored: &Stored) -> Option<Collection> {
        if std::mem::replace(self.mark, stored.mark()) != stored.mark() {
            let bytes = (self.give)(ItemRef::Mark(stored.mark()));
            self.count(bytes);
        }
        let bytes = stored.with_item(&mut *self.give);
        self.count(bytes);
        stored.collection().cloned()
    }

    /// Adds the first elements, and returns whether that was all of them. Otherwise it removes them, so that the store no
    /// longer copies their leaves.
    fn add_elements(&mut self, unread: &mut Collection) -> bool {
        let mut count = 0;
        for (subkey, value) in unread.elements().ranks(0..usize::MAX) {
            if self.bytes_left == 0 {
                break;
            }
            let bytes = (self.give)(ItemRef::Element { subkey, value });
            self.count(bytes);
            count += 1;
        }

        let is_all = count == unread.elements().len();
        if !is_all {
            unread.elements_mut().cut(0, count, |_, _| {});
        }
        is_all
    }
}
