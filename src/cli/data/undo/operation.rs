//! The write of one key, and its place in the order of all writes.
//!
//! `undo-restores-jobs-before-queues`: A waiting worker takes a job as soon as its queue exists, and drops it if the job's own
//! key is absent. So the writes run in [phases](Phase), and each phase begins when the one before it is complete.

use crate::collection_writes::entry::Entry;
use bytes::Bytes;
use synod_proto::kv::command::VALUE_BYTES_MAX;
use synod_proto::kv::txn::ACTIONS_MAX;
use synod_proto::kv::{Action, Ttl, lock};
use synod_redis::dump::Content;
use synod_redis::layout::Kind;

/// Writes of this size in all are saved in a file before the first one runs.
pub(super) const JOURNAL_FILE_BYTES_MIN: u64 = 1 << 20;

/// Absent keys come first, so that the source of a `RENAME` gets its value back before the target loses it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    AbsentStrings,
    AbsentHashes,
    AbsentQueues,
    ReplacingHashes,
    ReplacingQueues,
    /// Strings that replace a value, and deletes. Also all writes of an undo that is one transaction.
    #[default]
    Rest,
}

#[derive(Default)]
pub(super) struct Write {
    pub(super) key: Bytes,
    /// `None`: the key is deleted.
    pub(super) content: Option<Content>,
    /// Never, or a date, so that nothing lives longer for having been saved.
    pub(super) ttl: Ttl,
    pub(super) lease: Option<Bytes>,
    /// The version that the key had in the plan; 0: it was absent.
    pub(super) version: u64,
    /// Whether it held a collection then.
    pub(super) ends_collection: bool,
    pub(super) phase: Phase,
}

/// The size of a transaction that is being filled.
#[derive(Default)]
pub(super) struct TxnSize {
    conditions: usize,
    bytes: usize,
}

impl Phase {
    pub(super) fn of(write: &Write) -> Phase {
        match (&write.content, write.version) {
            (Some(Content::String(_)), 0) => Phase::AbsentStrings,
            (Some(Content::String(_)) | None, _) => Phase::Rest,
            (Some(Content::Collection(Kind::Hash, _) | Content::ExpiringHash(_)), 0) => Phase::AbsentHashes,
            (Some(Content::Collection(Kind::Hash, _) | Content::ExpiringHash(_)), _) => Phase::ReplacingHashes,
            (Some(Content::Collection(..)), 0) => Phase::AbsentQueues,
            (Some(Content::Collection(..)), _) => Phase::ReplacingQueues,
        }
    }

    /// Whether it writes lists, sets, sorted sets and streams, from any of which workers may take jobs.
    pub(super) fn has_queues(self) -> bool {
        matches!(self, Phase::AbsentQueues | Phase::ReplacingQueues)
    }
}

impl Write {
    /// `None`: it writes a collection, which no transaction can do.
    pub(super) fn action(&self) -> Option<Action> {
        let key = self.key.clone();
        match (&self.content, self.lease.clone()) {
            (None, _) => Some(Action::del(key)),
            (Some(Content::String(value)), Some(lease)) => Some(Action::put_with_lease(key, value.clone(), lease)),
            (Some(Content::String(value)), None) => Some(Action::put_with_ttl(key, value.clone(), self.ttl)),
            (Some(_), _) => None,
        }
    }

    /// `None`: it deletes the key.
    pub(super) fn entry(&self) -> Option<Entry> {
        Some(Entry { key: self.key.clone(), content: self.content.clone()?, ttl: self.ttl })
    }

    /// Whether the old value would be gone at this Unix time.
    pub(super) fn has_expired(&self, now_ms: u64) -> bool {
        let is_past = |ttl: Ttl| matches!(ttl, Ttl::At(unix_ms) if unix_ms <= now_ms);
        is_past(self.ttl) || matches!(&self.content, Some(Content::ExpiringHash(hash)) if is_past(hash.longest.1))
    }
}

impl TxnSize {
    /// Adds a write, and returns whether the transaction still holds all. It always holds its first string or delete.
    pub(super) fn add(&mut self, write: &Write) -> bool {
        let Some(action) = write.action() else { return false };
        let is_first = self.conditions == 0;
        self.conditions += 1 + usize::from(write.lease.is_some());
        self.bytes += action.value().map_or(0, Bytes::len);
        is_first || (self.conditions <= ACTIONS_MAX && self.bytes <= VALUE_BYTES_MAX)
    }
}

/// Whether a key is below `lock/`, or in the queue of a lock.
pub(super) fn is_lock_key(key: &[u8]) -> bool {
    [lock::PREFIX, lock::QUEUE_PREFIX].iter().any(|prefix| key.starts_with(prefix.as_bytes()))
}
