//! The write of one key, and the order of all writes.
//!
//! `undo-restores-jobs-before-queues`: A waiting worker takes a job as soon as its queue exists, and drops it if the job's own
//! key is absent. So the writes run in [phases](Phase), and each phase begins when the one before it is complete.

use super::state::Operation;
use crate::cli::collection_writes::usage::{entry_usage, ttl_usage};
use bytes::Bytes;
use synod_engine::kv::{Overheads, Tree, string_usage};
use synod_proto::kv::command::VALUE_BYTES_MAX;
use synod_proto::kv::txn::{ACTIONS_MAX, Description};
use synod_proto::kv::{Action, Ttl};
use synod_redis::dump::Content;
use synod_redis::layout::Kind;

/// Absent keys come first, so that the source of a `RENAME` gets its value back before the target loses it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    AbsentStrings,
    AbsentHashes,
    AbsentQueues,
    ReplacingHashes,
    ReplacingQueues,
    /// Strings that replace a value, and deletes.
    Rest,
}

pub(super) struct Write {
    pub(super) operation: Operation,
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
    pub(super) const ALL: [Phase; 6] = [
        Phase::AbsentStrings,
        Phase::AbsentHashes,
        Phase::AbsentQueues,
        Phase::ReplacingHashes,
        Phase::ReplacingQueues,
        Phase::Rest,
    ];

    /// Whether it writes lists, sets, sorted sets and streams, from any of which workers may take jobs.
    pub(super) fn has_queues(self) -> bool {
        matches!(self, Phase::AbsentQueues | Phase::ReplacingQueues)
    }
}

impl Write {
    pub(super) fn new(operation: Operation, version: u64, ends_collection: bool) -> Write {
        let is_hash =
            |content: &Content| matches!(content, Content::Collection(Kind::Hash, _) | Content::ExpiringHash(_));
        let phase = match (&operation, version) {
            (Operation::Action(_), 0) => Phase::AbsentStrings,
            (Operation::Action(_), _) => Phase::Rest,
            (Operation::Load(entry), 0) if is_hash(&entry.content) => Phase::AbsentHashes,
            (Operation::Load(_), 0) => Phase::AbsentQueues,
            (Operation::Load(entry), _) if is_hash(&entry.content) => Phase::ReplacingHashes,
            (Operation::Load(_), _) => Phase::ReplacingQueues,
        };
        Write { operation, version, ends_collection, phase }
    }

    pub(super) fn key(&self) -> &Bytes {
        match &self.operation {
            Operation::Action(action) => action.key(),
            Operation::Load(entry) => &entry.key,
        }
    }

    /// `None`: it writes a collection.
    pub(super) fn action(&self) -> Option<&Action> {
        match &self.operation {
            Operation::Action(action) => Some(action),
            Operation::Load(_) => None,
        }
    }

    /// What its key counts towards the quota afterwards.
    pub(super) fn usage(&self, overheads: Overheads) -> u64 {
        match &self.operation {
            Operation::Action(action) => {
                let Description { target, value, ttl, .. } = action.describe();
                let of_ttl = ttl.map_or(0, |ttl| ttl_usage(ttl, overheads));
                value.map_or(0, |value| string_usage(target, value.len()) + of_ttl)
            }
            Operation::Load(entry) => entry_usage(entry, overheads),
        }
    }

    /// About the bytes of its key and value.
    pub(super) fn bytes(&self) -> u64 {
        let value_bytes = match &self.operation {
            Operation::Action(action) => action.value().map_or(0, Bytes::len) as u64,
            Operation::Load(entry) => {
                let elements = match &entry.content {
                    Content::Collection(_, elements) => elements.len(),
                    Content::ExpiringHash(hash) => hash.fields.len(),
                    Content::String(_) => 0,
                };
                entry.value_bytes() as u64 + Tree::ELEMENT_OVERHEAD_BYTES * elements as u64
            }
        };
        self.key().len() as u64 + value_bytes
    }

    /// Whether the old value would be gone at this Unix time.
    pub(super) fn has_expired(&self, now_ms: u64) -> bool {
        let is_past = |ttl: Ttl| matches!(ttl, Ttl::At(unix_ms) if unix_ms <= now_ms);
        match &self.operation {
            Operation::Action(action) => matches!(action, Action::Put { ttl, .. } if is_past(*ttl)),
            Operation::Load(entry) => {
                is_past(entry.ttl) || matches!(&entry.content, Content::ExpiringHash(hash) if is_past(hash.longest.1))
            }
        }
    }
}

impl TxnSize {
    /// Adds a write, and returns whether the transaction still holds all. It always holds its first string or delete.
    pub(super) fn add(&mut self, write: &Write) -> bool {
        let Some(action) = write.action() else { return false };
        let is_first = self.conditions == 0;
        self.conditions += 1 + usize::from(action.lease().is_some());
        self.bytes += action.value().map_or(0, Bytes::len);
        is_first || (self.conditions <= ACTIONS_MAX && self.bytes <= VALUE_BYTES_MAX)
    }
}

/// Sorts the writes by their phases, and returns the number of their transactions.
pub(super) fn put_in_order(writes: &mut [Write]) -> usize {
    // One transaction is atomic, so it needs no order.
    let mut size = TxnSize::default();
    if writes.iter().all(|write| size.add(write)) {
        for write in &mut *writes {
            write.phase = Phase::Rest;
        }
    }
    writes.sort_unstable_by(|one, other| (one.phase, one.key()).cmp(&(other.phase, other.key())));

    let mut transactions = 0;
    for phase in writes.chunk_by(|one, next| one.phase == next.phase) {
        let mut open: Option<TxnSize> = None;
        for write in phase {
            if !open.as_mut().is_some_and(|size| size.add(write)) {
                transactions += 1;
                open.insert(TxnSize::default()).add(write);
            }
        }
    }
    transactions
}
