//! The last versions of the collections that a write has deleted or replaced. Keeping one copies no element, because
//! collections are persistent trees.
//!
//! `ended-collections-fit-budget`: The kept collections are the newest that fit the budget together. One that exceeds the
//! budget alone is not kept, and displaces nothing.
//!
//! The collections lie one after the other on an endless line of bytes, and those before a certain offset are dropped. So one
//! large collection displaces any number of small ones at once, and their memory is freed in steps.
//!
//! Not here: which changes end a collection (`store::update`), and reading one (`reads::collections`).

use crate::kv::collection::tree::{Garbage, Tree, tidy_allocator};
use crate::kv::data::expiry::Expiry;
use crate::kv::data::stored::Stored;
use crate::kv::digest;
use crate::kv::tables::ordered_map::Keyed;
use std::collections::{BTreeMap, BTreeSet};
use synod_paxos::LogTime;

/// Memory of a collection's key and head.
const HEAD_BYTES: u64 = 128;
/// Memory of a collection's entries in the two tables of [`EndedCollections`].
const TABLE_BYTES: u64 = 160;
/// The memory that one step frees at least.
const STEP_BYTES: u64 = 16 << 10;
/// Each new collection frees this many dropped ones, so that a stream of small deletes never waits for the steps.
const FREED_PER_ARRIVAL: usize = 2;

/// The collections that a node keeps after their end.
#[derive(Clone, Debug, Default)]
pub struct EndedCollections {
    /// By their offset on the line, so the oldest is first.
    by_offset: BTreeMap<u64, EndedCollection>,
    /// The version, the digest of the key, and the offset of each collection.
    by_version: BTreeSet<(u64, u64, u64)>,
    /// The offset of the first collection whose memory is not freed.
    start: u64,
    /// A collection that begins before this offset is dropped.
    kept_from: u64,
    /// The offset of the next collection.
    end: u64,
    budget_bytes: u64,
    /// [`EndedCollections::dropped_revision`], without the dropped collections that are not freed yet.
    dropped_revision: u64,
    /// Whether an edit also ends a version. Only a replay asks for that, because each edit must then copy what it changes.
    pub(in crate::kv) keeps_edited: bool,
}

/// The last version of a collection.
#[derive(Clone, Debug)]
pub(in crate::kv) struct EndedCollection {
    pub(in crate::kv) stored: Stored,
    /// The revision that has ended it.
    pub(in crate::kv) revision: u64,
    /// When it would have expired, by itself or with its lease; `None`: never.
    pub(in crate::kv) deadline: Option<LogTime>,
    pub(in crate::kv) ended_at: DatedTime,
    /// Whether an edit has ended it, which only a replay keeps.
    pub(in crate::kv) was_edited: bool,
}

/// One moment on both clocks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DatedTime {
    pub(in crate::kv) log_time: LogTime,
    pub(in crate::kv) unix_ms: u64,
}

/// The memory that the collection in `stored` takes in the history once it has ended.
pub fn ended_usage(stored: &Stored) -> u64 {
    let (element_bytes, elements) = stored.size();
    let overhead = HEAD_BYTES + Tree::ELEMENT_OVERHEAD_BYTES * elements + TABLE_BYTES;
    stored.key().len() as u64 + element_bytes + overhead
}

impl DatedTime {
    /// What log time would be at `unix_ms` if it had run on since this moment. The real one stands still while no key
    /// in the store can expire, so it cannot tell whether a deadline of an ended collection has passed.
    pub(crate) fn log_time_at(self, unix_ms: u64) -> LogTime {
        LogTime(self.log_time.0.saturating_add(unix_ms.saturating_sub(self.unix_ms)))
    }
}

impl EndedCollection {
    fn bytes(&self) -> u64 {
        ended_usage(&self.stored)
    }

    fn index_entry(&self, offset: u64) -> (u64, u64, u64) {
        (self.stored.version(), key_digest(self.stored.key()), offset)
    }
}

impl EndedCollections {
    /// Their memory, including that of dropped collections which are not freed yet.
    pub fn bytes(&self) -> u64 {
        self.end - self.start
    }

    /// The most that the kept collections may take.
    pub fn budget_bytes(&self) -> u64 {
        self.budget_bytes
    }

    /// The last revision that has ended a collection which `undo` cannot restore, because there is no space for it, or
    /// because it had a lease. At least the revision from which this state began.
    pub fn dropped_revision(&self) -> u64 {
        let last_unfreed = self.by_offset.range(..self.kept_from).next_back();
        self.dropped_revision.max(last_unfreed.map_or(0, |(_, ended)| ended.revision))
    }

    pub(in crate::kv) fn set_budget(&mut self, bytes: u64) {
        self.budget_bytes = bytes;
        self.raise_floor();
    }

    /// Drops all collections, and begins after this revision.
    pub(in crate::kv) fn begin_after(&mut self, revision: u64) {
        self.kept_from = self.end;
        self.dropped_revision = revision;
    }

    /// Keeps a collection that has just ended, if it fits the budget.
    pub(in crate::kv) fn push(&mut self, ended: EndedCollection, garbage: &mut Garbage) {
        let bytes = ended.bytes();
        if bytes > self.budget_bytes {
            self.retire(ended, garbage);
            return;
        }

        if ended.stored.expiry().is_some_and(Expiry::is_leased) {
            self.dropped_revision = ended.revision;
        }

        self.by_version.insert(ended.index_entry(self.end));
        self.by_offset.insert(self.end, ended);
        self.end += bytes;
        self.raise_floor();

        for _ in 0..FREED_PER_ARRIVAL {
            self.free_oldest(garbage);
        }
    }

    /// This version of `key`, if it has ended and is kept.
    pub(in crate::kv) fn get(&self, key: &[u8], version: u64) -> Option<&EndedCollection> {
        let digest = key_digest(key);
        let candidates = self.by_version.range((version, digest, self.kept_from)..=(version, digest, u64::MAX));
        candidates.map(|(_, _, offset)| &self.by_offset[offset]).find(|ended| ended.stored.key() == key)
    }

    /// Whether dropped collections wait for [`EndedCollections::free_step`].
    #[inline]
    pub(in crate::kv) fn has_unfreed(&self) -> bool {
        self.start < self.kept_from
    }

    /// Frees a few dropped collections, and as much more as writes have allocated since the last step of `garbage`.
    #[cold]
    pub(in crate::kv) fn free_step(&mut self, garbage: &mut Garbage) {
        let until = self.start.saturating_add(STEP_BYTES).saturating_add(garbage.grown_bytes() as u64);
        while self.has_unfreed() && self.start < until {
            self.free_oldest(garbage);
        }
        tidy_allocator();
    }

    fn raise_floor(&mut self) {
        self.kept_from = self.kept_from.max(self.end.saturating_sub(self.budget_bytes));
    }

    /// Frees the oldest collection if it is dropped.
    fn free_oldest(&mut self, garbage: &mut Garbage) {
        if !self.has_unfreed() {
            return;
        }
        let (offset, oldest) = self.by_offset.pop_first().expect("totals-match-contents: bytes without a collection");
        self.by_version.remove(&oldest.index_entry(offset));
        self.start += oldest.bytes();
        self.retire(oldest, garbage);
    }

    fn retire(&mut self, ended: EndedCollection, garbage: &mut Garbage) {
        self.dropped_revision = self.dropped_revision.max(ended.revision);
        if let Some(collection) = ended.stored.into_collection() {
            collection.retire(garbage);
        }
    }
}

fn key_digest(key: &[u8]) -> u64 {
    digest::of_element(key, b"")
}
