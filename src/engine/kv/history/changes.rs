//! The last changes of a node's map: which key changed at which revision, and to what.
//!
//! Readers of many pages use them to bring all pages to one revision, and watches to report each change. They are not
//! part of the replicated state: a node that starts, or installs a snapshot, begins with none.
//!
//! Invariants:
//! * `changes-without-gaps`: Every change after `complete_after` is here, in the order of the revisions. All changes of
//!   one revision are here, or none.
//! * A value shares the memory of the entry that brought it. The node keeps the last entries anyway, for peers that
//!   catch up.
//! * `entries-own-their-memory`: An entry from a peer shares no memory with other input, so its length is what it keeps alive.

use super::headroom::Headroom;
use crate::kv::data::mark::Mark;
use crate::kv::data::paged::PagedString;
use crate::kv::data::stored::Stored;
use crate::kv::data::string_ref::StringRef;
use crate::kv::tables::key::Key;
use crate::kv::tables::ordered_map::Keyed;
use crate::memory_shares::Share;
use bytes::Bytes;
use std::collections::VecDeque;
use synod_paxos::time::Time;
use synod_proto::kv::Emptied;

/// Limits how far one entry can raise the [`Headroom`]: values that it rebuilds count up to the entry's own size plus
/// this multiple of the bound. Without a limit it could grow hugely, because each short append copies a whole value.
const COPIED_PER_BOUND: usize = 2;

/// One change of a key.
#[derive(Clone, Debug)]
pub struct Recorded {
    revision: u64,
    mark: Mark,
    key: Key,
    value: NewValue,
    collection: Option<u8>,
    is_removal: bool,
    has_expired: bool,
    is_by_program: bool,
    is_creation: bool,
}

/// The string that a change has set. It is empty after a removal, and for a collection.
#[derive(Clone, Debug)]
enum NewValue {
    /// Its memory counts in a [`Block`].
    Flat(Bytes),
    /// `charged_bytes` is 0 while the map has this version (`pages-are-charged`).
    Paged { string: PagedString, charged_bytes: usize },
    /// The change has removed a key that was absent since a flush after this revision.
    Flushed { after: u64 },
}

/// Recent changes in the order of their revisions.
#[derive(Clone, Debug, Default)]
pub(in crate::kv) struct Changes {
    recent: VecDeque<Recorded>,
    /// The ranges that were emptied in these revisions.
    emptied: VecDeque<Emptied>,
    /// Number of changes that were forgotten.
    forgotten: u64,
    /// The memory of the values, one block for each entry.
    blocks: VecDeque<Block>,
    bytes: usize,
    /// The memory of the node, bytes; `None`: it is not known.
    memory_bytes: Option<u64>,
    headroom: Headroom,
    /// All changes after this revision are here.
    complete_after: u64,
    /// The entry that is being applied.
    entry: Bytes,
    /// Bytes of the values that it has changed and does not contain.
    copied_bytes: usize,
    /// The entry has no block yet.
    is_new_entry: bool,
}

/// The memory of the values that one entry brought.
#[derive(Clone, Copy, Debug, Default)]
struct Block {
    /// The number of the last change that needs it. Changes are numbered from 0.
    last: u64,
    bytes: usize,
    /// The entry itself is among the bytes.
    has_entry: bool,
}

impl Recorded {
    /// The revision of the change.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// The key.
    pub fn key(&self) -> &[u8] {
        &self.key
    }

    /// The new string, which is empty for a collection; `None`: the key was removed.
    pub fn string(&self) -> Option<StringRef<'_>> {
        match &self.value {
            NewValue::Flat(value) => (!self.is_removal).then_some(StringRef::Flat(value)),
            NewValue::Paged { string, .. } => Some(StringRef::Paged(string)),
            NewValue::Flushed { .. } => None,
        }
    }

    /// [`Recorded::string`] for an answer.
    pub fn to_bytes(&self) -> Option<Bytes> {
        match &self.value {
            NewValue::Flat(value) => (!self.is_removal).then(|| value.clone()),
            NewValue::Paged { string, .. } => Some(string.to_bytes()),
            NewValue::Flushed { .. } => None,
        }
    }

    /// The kind of the collection that the key holds after the change; `None`: it holds a string, or was removed.
    pub fn collection(&self) -> Option<u8> {
        self.collection
    }

    /// Whether the key was removed because its time to live was over.
    pub fn has_expired(&self) -> bool {
        self.has_expired
    }

    /// The revision before the flush that had made the removed key absent; `None`: no flush had.
    pub(crate) fn flushed_after(&self) -> Option<u64> {
        let NewValue::Flushed { after } = self.value else { return None };
        Some(after)
    }

    /// Whether it is the effect of a program, which reports its own events.
    pub fn is_by_program(&self) -> bool {
        self.is_by_program
    }

    /// Whether the key did not exist before.
    pub fn is_creation(&self) -> bool {
        self.is_creation
    }

    pub(in crate::kv) fn mark(&self) -> Mark {
        self.mark
    }

    /// Its memory without the value.
    fn head_bytes(&self) -> usize {
        size_of::<Recorded>() + self.key.len()
    }
}

impl Changes {
    /// Begins after this revision.
    pub(in crate::kv) fn begin_after(&mut self, revision: u64) {
        *self = Changes { complete_after: revision, memory_bytes: self.memory_bytes, ..Changes::default() };
    }

    /// Adjusts the bound to the memory of the node.
    pub(in crate::kv) fn fit_memory(&mut self, memory_bytes: Option<u64>) {
        self.memory_bytes = memory_bytes;
        self.forget();
    }

    /// The revision after which all changes are here.
    pub(in crate::kv) fn complete_after(&self) -> u64 {
        self.complete_after
    }

    /// The next changes come from this entry.
    pub(in crate::kv) fn share(&mut self, entry: &Bytes) {
        self.entry = entry.clone();
        self.is_new_entry = true;
        self.copied_bytes = 0;
        self.headroom.begin_entry();
    }

    /// A turn begins.
    pub(in crate::kv) fn on_turn(&mut self, now: Time) {
        self.entry = Bytes::new();
        if self.headroom.on_turn(now) {
            self.forget();
        }
    }

    /// The most that the changes take beside their [`Headroom`]. An entry counts whole while one of its values is here.
    fn bound_bytes(&self) -> usize {
        Share::Changes.bytes(self.memory_bytes)
    }

    fn is_over_bound(&self) -> bool {
        self.bytes > self.bound_bytes() + self.headroom.bytes()
    }

    /// Notes the change of a key. Without a value, the key was removed. `shared`: the same value in an allocation
    /// of its own, which saves a copy.
    pub(in crate::kv) fn push(
        &mut self,
        revision: u64,
        mark: Mark,
        key: Key,
        value: Option<&[u8]>,
        shared: Option<Bytes>,
    ) {
        let last = self.recent.back().map_or(0, Recorded::revision);
        assert!(revision >= last, "changes-without-gaps: revision {revision} after {last}");

        let bytes_before = self.bytes;
        let is_removal = value.is_none();
        let value = NewValue::Flat(self.keep(value.unwrap_or_default(), shared));
        let change = Recorded {
            revision,
            mark,
            key,
            value,
            collection: None,
            is_removal,
            has_expired: false,
            is_by_program: false,
            is_creation: false,
        };
        self.bytes += change.head_bytes();
        push_tightly(&mut self.recent, change);

        self.raise_headroom(self.bytes - bytes_before);
        // If earlier changes of this revision are forgotten already, this one must go too (`changes-without-gaps`).
        if self.is_over_bound() || revision <= self.complete_after {
            self.forget();
        }
    }

    #[inline]
    fn raise_headroom(&mut self, bytes: usize) {
        if !self.entry.is_empty() && self.copied_bytes <= self.entry.len() + COPIED_PER_BOUND * self.bound_bytes() {
            self.headroom.add(bytes);
        }
    }

    /// Must precede the change that replaces or removes `old`. `next`: the new string, if that is paged.
    #[inline]
    pub(in crate::kv) fn charge_replaced(&mut self, old: &Stored, next: Option<&PagedString>) {
        if old.paged().is_some() {
            self.charge_pages(old, next);
        }
    }

    /// `pages-are-charged`: the change that has set `old` now keeps the pages that `next` lacks, if it is still here.
    #[cold]
    fn charge_pages(&mut self, old: &Stored, next: Option<&PagedString>) {
        let Some(NewValue::Paged { string, charged_bytes }) = self.value_of(old) else { return };

        let bytes = string.bytes_not_in(next);
        *charged_bytes += bytes;
        self.bytes += bytes;
        self.copied_bytes = self.copied_bytes.saturating_add(bytes);
        self.raise_headroom(bytes);
    }

    /// `pages-are-charged`: the string of `stored` is being split into `pages`. The change that has set it takes these pages,
    /// and is charged for the string in one piece, which earlier changes may hold.
    pub(in crate::kv) fn charge_unsplit(&mut self, stored: &Stored, pages: &PagedString) {
        self.charge_pages(stored, Some(pages));
        if let Some(NewValue::Paged { string, .. }) = self.value_of(stored) {
            *string = pages.clone();
        }
        self.forget();
    }

    /// The value of the change that has set `stored`; `None`: that change is forgotten.
    fn value_of(&mut self, stored: &Stored) -> Option<&mut NewValue> {
        let first = self.recent.partition_point(|change| change.revision < stored.version());
        let mut of_revision = self.recent.range_mut(first..).take_while(|change| change.revision == stored.version());
        Some(&mut of_revision.find(|change| *change.key == *stored.key())?.value)
    }

    /// After the last change, its key holds this string.
    pub(in crate::kv) fn note_paged(&mut self, string: PagedString) {
        if let Some(last) = self.recent.back_mut() {
            last.value = NewValue::Paged { string, charged_bytes: 0 };
        }
    }

    /// The last change came from a time to live.
    pub(in crate::kv) fn note_expiry(&mut self) {
        if let Some(last) = self.recent.back_mut() {
            last.has_expired = true;
        }
    }

    /// The last change removed a key that was flushed after this revision. [`Changes::note_emptied`] must have had its range.
    pub(in crate::kv) fn note_flushed(&mut self, after: u64) {
        if let Some(last) = self.recent.back_mut() {
            last.value = NewValue::Flushed { after };
        }
    }

    /// All keys from `start` on and below `end` are absent from `revision` on, which is the next one. An empty `end` is no bound.
    pub(in crate::kv) fn note_emptied(&mut self, revision: u64, start: Bytes, end: Bytes) {
        let emptied = Emptied { revision, start, end };
        self.bytes += emptied.memory_bytes();
        push_tightly(&mut self.emptied, emptied);
    }

    /// The ranges that were emptied after `revision`, in order. They are complete if [`Changes::after`] is.
    pub(in crate::kv) fn emptied_after(&self, revision: u64) -> impl Iterator<Item = &Emptied> {
        self.emptied.range(self.emptied.partition_point(|emptied| emptied.revision <= revision)..)
    }

    /// After the last change, its key holds a collection of this kind, or a string.
    pub(in crate::kv) fn note_collection(&mut self, kind: Option<u8>) {
        if let Some(last) = self.recent.back_mut() {
            last.collection = kind;
        }
    }

    /// The last change has added its key.
    pub(in crate::kv) fn note_creation(&mut self) {
        if let Some(last) = self.recent.back_mut() {
            last.is_creation = true;
        }
    }

    /// The last change came from a program.
    pub(in crate::kv) fn note_program(&mut self) {
        if let Some(last) = self.recent.back_mut() {
            last.is_by_program = true;
        }
    }

    /// Returns `value` as a slice of the current entry. If the entry does not contain it, as with the result of an
    /// addition, returns `shared` or a copy.
    fn keep(&mut self, value: &[u8], shared: Option<Bytes>) -> Bytes {
        if value.is_empty() {
            return Bytes::new();
        }

        let is_part = self.entry.as_ptr_range().contains(&value.as_ptr());
        if self.is_new_entry || self.entry.is_empty() || self.blocks.is_empty() {
            push_tightly(&mut self.blocks, Block::default());
            self.is_new_entry = false;
        }
        let block = self.blocks.back_mut().expect("the entry has a block");

        // A slice keeps the whole entry alive, so the entry counts in full, but only once.
        let bytes = if !is_part {
            value.len()
        } else if block.has_entry {
            0
        } else {
            self.entry.len()
        };
        block.last = self.forgotten + self.recent.len() as u64;
        block.bytes += bytes;
        block.has_entry |= is_part;
        self.bytes += bytes;
        self.copied_bytes = self.copied_bytes.saturating_add(if is_part { 0 } else { bytes });

        if is_part {
            self.entry.slice_ref(value)
        } else {
            shared.unwrap_or_else(|| Bytes::copy_from_slice(value))
        }
    }

    /// Forgets the oldest changes until the rest is within the bound, and whole revisions only.
    fn forget(&mut self) {
        while let Some(first) = self.recent.front()
            && (self.is_over_bound() || first.revision <= self.complete_after)
        {
            self.complete_after = first.revision;
            self.bytes -= first.head_bytes();
            if let NewValue::Paged { charged_bytes, .. } = first.value {
                self.bytes -= charged_bytes;
            }
            self.recent.pop_front();
            if let Some(block) = self.blocks.front().filter(|block| block.last <= self.forgotten) {
                self.bytes -= block.bytes;
                self.blocks.pop_front();
            }
            self.forgotten += 1;

            while let Some(emptied) = self.emptied.pop_front_if(|first| first.revision <= self.complete_after) {
                self.bytes -= emptied.memory_bytes();
                free_empty_places(&mut self.emptied);
            }
        }

        free_empty_places(&mut self.recent);
        free_empty_places(&mut self.blocks);
        assert!(
            !self.recent.is_empty() || !self.emptied.is_empty() || self.bytes == 0,
            "totals-match-contents: {} bytes without a change",
            self.bytes
        );
    }

    /// The changes after `revision`, in order. `None`: some of them are forgotten.
    pub(in crate::kv) fn after(&self, revision: u64) -> Option<impl ExactSizeIterator<Item = &Recorded>> {
        if revision < self.complete_after {
            return None;
        }
        let first = self.recent.partition_point(|known| known.revision <= revision);
        Some(self.recent.range(first..))
    }
}

/// How much spare capacity `list` may have. The bound does not count that memory, so a long list gets only a small
/// fraction, while a short one may double.
fn spare_places<T>(list: &VecDeque<T>) -> usize {
    (list.len() / 8).max(list.len().min(4096)) + 64
}

/// Pushes `item`. A full list grows by [`spare_places`], instead of doubling as it would by default.
pub(super) fn push_tightly<T>(list: &mut VecDeque<T>, item: T) {
    if list.len() == list.capacity() {
        list.reserve_exact(spare_places(list));
    }
    list.push_back(item);
}

pub(super) fn free_empty_places<T>(list: &mut VecDeque<T>) {
    if list.capacity() > list.len() + 2 * spare_places(list) {
        list.shrink_to(list.len() + spare_places(list));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHANGES_BYTES_MAX: usize = Share::Changes.bytes(None);

    fn revisions(changes: &Changes, revision: u64) -> Option<Vec<u64>> {
        changes.after(revision).map(|after| after.map(Recorded::revision).collect())
    }

    fn key(byte: u8, length: usize) -> Key {
        Key::from(vec![byte; length].as_slice())
    }

    #[test]
    fn changes_are_complete_or_refused() {
        let mut changes = Changes::default();
        changes.begin_after(5);
        for revision in [6, 7, 7, 9] {
            changes.push(revision, Mark::NONE, key(b'k', 1), Some(b"v"), None);
        }
        assert_eq!(revisions(&changes, 5), Some(vec![6, 7, 7, 9]));
        assert_eq!(revisions(&changes, 7), Some(vec![9]));
        assert_eq!(revisions(&changes, 9), Some(vec![]));
        assert_eq!(revisions(&changes, 4), None);
    }

    #[test]
    fn the_oldest_changes_are_forgotten_at_the_bound() {
        let mut changes = Changes::default();
        let key = key(b'k', 1_000);
        let most = (CHANGES_BYTES_MAX / (size_of::<Recorded>() + 1_000)) as u64;
        for revision in 1..=most + 10 {
            changes.push(revision, Mark::NONE, key.clone(), None, None);
        }
        assert!(changes.bytes <= CHANGES_BYTES_MAX);
        assert_eq!(revisions(&changes, 9), None);
        assert_eq!(revisions(&changes, 10).map(|after| after.len() as u64), Some(most));
    }

    #[test]
    fn changes_and_their_empty_places_take_a_share_of_a_small_memory() {
        let mut changes = Changes::default();
        let value = vec![b'v'; 100_000];
        changes.fit_memory(Some(80 << 20));
        changes.begin_after(0);
        for (revisions, value) in [(1..100_000, None), (100_000..100_100, Some(&value[..]))] {
            for revision in revisions {
                changes.push(revision, Mark::NONE, key(b'k', 1), value, None);
            }
            let empty_bytes = (changes.recent.capacity() - changes.recent.len()) * size_of::<Recorded>();
            assert!((4 << 20..=5 << 20).contains(&changes.bytes), "{} bytes", changes.bytes);
            assert!(empty_bytes < changes.bytes / 4, "{empty_bytes} bytes are empty");
        }
        changes.fit_memory(Some(1 << 20));
        assert!((3 << 20..=4 << 20).contains(&changes.bytes), "{} bytes", changes.bytes);
    }

    /// Each entry is large, but its changes use only a few bytes of it. The whole entry must still count towards the
    /// bound.
    #[test]
    fn values_share_their_entry_and_keep_all_of_it() {
        let mut changes = Changes::default();
        let entry = |fill| Bytes::from(vec![fill; 1 << 20]);
        for revision in 1..=100 {
            let entry = entry(revision as u8);
            changes.share(&entry);
            changes.push(2 * revision, Mark::NONE, key(b'a', 1), Some(&entry[10..20]), None);
            changes.push(2 * revision, Mark::NONE, key(b'b', 1), Some(&entry[20..20]), None);
            changes.push(2 * revision, Mark::NONE, key(b'c', 1), Some(b"a sum"), None);
            changes.push(2 * revision + 1, Mark::NONE, key(b'd', 1), Some(&entry[30..40]), None);
        }
        let kept: Vec<&Recorded> = changes.after(changes.complete_after()).expect("they are there").collect();
        assert_eq!(kept.len(), 4 * 32, "whole revisions, and one entry beyond the bound");
        assert_eq!(kept[0].to_bytes(), Some(vec![69; 10].into()));
        assert_eq!(kept[2].to_bytes(), Some("a sum".into()));
        let last = kept[kept.len() - 1].to_bytes().expect("a value");
        assert_eq!(last.as_ptr(), changes.entry[30..].as_ptr());
        let counted: usize = changes.blocks.iter().map(|block| block.bytes).sum();
        let heads: usize = kept.iter().map(|change| change.head_bytes()).sum();
        assert_eq!(changes.bytes, counted + heads);
    }

    #[test]
    fn an_entry_beyond_the_bound_stays_for_a_while_and_displaces_nothing() {
        let mut changes = Changes::default();
        let value = vec![b'v'; 1 << 20];
        for (revisions, value) in [(1..=1, &value[..1]), (2..=41, &value[..]), (42..=42, &value[..1])] {
            changes.share(&Bytes::from_static(b"entry"));
            for revision in revisions {
                changes.push(revision, Mark::NONE, key(b'k', 1), Some(value), None);
            }
        }
        changes.on_turn(Time(29_000_000_000));
        assert_eq!(revisions(&changes, 0), Some(Vec::from_iter(1..=42)));
        changes.on_turn(Time(31_000_000_000));
        assert!(changes.bytes <= CHANGES_BYTES_MAX);
    }

    #[test]
    fn copies_raise_the_bound_only_so_far() {
        let mut changes = Changes::default();
        let value = vec![b'v'; 1 << 20];
        changes.share(&Bytes::from_static(b"entry"));
        for revision in 1..=120 {
            changes.push(revision, Mark::NONE, key(b'k', 1), Some(&value), None);
        }
        assert!(changes.bytes <= (1 + COPIED_PER_BOUND) * CHANGES_BYTES_MAX + value.len());
        assert_eq!(revisions(&changes, 119), Some(vec![120]));
    }

    #[test]
    fn a_revision_beyond_the_bound_is_forgotten_whole() {
        let mut changes = Changes::default();
        let value = vec![b'v'; 1 << 20];
        changes.push(1, Mark::NONE, key(b'a', 1), Some(&value), None);
        for _ in 0..100 {
            changes.push(2, Mark::NONE, key(b'k', 1), Some(&value), None);
        }
        changes.push(3, Mark::NONE, key(b'z', 1), None, None);
        assert_eq!(changes.complete_after(), 2);
        assert_eq!(revisions(&changes, 2), Some(vec![3]));
        assert_eq!(changes.bytes, changes.recent[0].head_bytes());
    }
}
