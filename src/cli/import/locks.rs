//! The look that an import takes at a key below `lock/` or `lock-queue/` before it writes that key.
//!
//! An export has the keys of held locks, but not their leases. To write such a key back would detach it from its lease, and
//! the lock would expire under its holder.

use crate::collection_writes::requests::refusal;
use bytes::Bytes;
use synod_client::End;
use synod_proto::kv::{Answer, Query, Range, lock};
use synod_proto::wire::{Code, RequestOp};

/// What a look has found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LockKey {
    /// The key has a lease.
    Held,
    /// The key may be written while it has this version; 0: it is absent.
    Free { version: u64 },
}

pub(super) fn is_lock_key(key: &[u8]) -> bool {
    [lock::PREFIX, lock::QUEUE_PREFIX].iter().any(|prefix| key.starts_with(prefix.as_bytes()))
}

/// The request for a look. It reads no other key, so whoever may write the key may send it.
pub(super) fn look_at(key: &Bytes) -> RequestOp {
    RequestOp::Query(Query::Range(Range::of_key(key.clone()).with_details()))
}

impl LockKey {
    /// Reads the answer to [`look_at`].
    pub(super) fn of(answer: &Answer) -> Result<LockKey, End> {
        let malformed = || refusal(Code::Other, "the node's description of a lock's key is malformed");
        let Answer::Page(page) = answer else { return Err(malformed()) };
        let Some(entry) = page.entries.first() else { return Ok(LockKey::Free { version: 0 }) };
        let (details, _) = entry.split_details().ok_or_else(malformed)?;

        if details.lease().is_some() {
            return Ok(LockKey::Held);
        }
        Ok(LockKey::Free { version: entry.value.version })
    }
}
