//! Leases (version 3): one TTL for many keys, renewed by one action.
//!
//! The client chooses a lease's id. It has the limits of a key, and rights apply to it as to a key, but ids and keys are
//! separate: a lease and a key may have the same name.
//!
//! Not here: the actions on leases ([`Action`](super::Action)), and what they do (`synod_engine::kv`).

use super::query::{Entry, Page, Query, Range};
use super::value::Versioned;
use bytes::Bytes;

/// Maximum keys of a lease. Their removal is one revision, which must fit one reply of a watch.
pub const LEASE_KEYS_MAX: usize = 10_000;
/// Maximum bytes of the names of a lease's keys.
pub const LEASE_KEY_BYTES_MAX: usize = 1 << 20;

/// A read of leases. The answer is a [`Page`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeaseQuery {
    /// The leases whose ids are in a range; [`LeaseInfo::of_entry`] reads an entry. The range's `content` counts only if
    /// it is `Count`.
    Range(Range),
    /// The keys of a lease in order, with empty values. There are none if the lease is gone.
    Keys {
        /// The lease's id.
        lease: Bytes,
        /// The first key; empty: no lower bound.
        start: Bytes,
    },
    /// The leases of at most [`KEYS_MAX`](super::query::KEYS_MAX) keys. An entry has the lease's id in place of the key's
    /// value. Keys that are absent or have no lease are left out.
    OfKeys(Vec<Bytes>),
}

/// A lease as a read shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LeaseInfo {
    /// The id.
    pub id: Bytes,
    /// The TTL that each keep-alive starts again, in milliseconds.
    pub ttl_ms: u64,
    /// Milliseconds until it expires.
    pub remaining_ms: u64,
    /// Number of attached keys.
    pub keys: u64,
}

impl LeaseInfo {
    /// A lease with these fields.
    pub fn new(id: Bytes, ttl_ms: u64, remaining_ms: u64, keys: u64) -> LeaseInfo {
        LeaseInfo { id, ttl_ms, remaining_ms, keys }
    }

    /// Reads an entry of the answer to [`LeaseQuery::Range`]; `None` if the entry does not describe a lease.
    pub fn of_entry(entry: &Entry) -> Option<LeaseInfo> {
        let (ttl_ms, rest) = entry.value.value.split_first_chunk()?;
        Some(LeaseInfo {
            id: entry.key.clone(),
            ttl_ms: u64::from_be_bytes(*ttl_ms),
            remaining_ms: entry.ttl_ms?,
            keys: u64::from_be_bytes(*rest.first_chunk()?),
        })
    }

    /// The entry of a page: the value is `ttl_ms u64 | keys u64`, and the revisions are 0.
    pub fn into_entry(self) -> Entry {
        Entry {
            key: self.id,
            value: Versioned {
                value: [self.ttl_ms.to_be_bytes(), self.keys.to_be_bytes()].concat().into(),
                created: 0,
                version: 0,
            },
            ttl_ms: Some(self.remaining_ms),
        }
    }
}

impl LeaseQuery {
    /// All keys of a lease.
    pub fn keys(lease: impl Into<Bytes>) -> LeaseQuery {
        LeaseQuery::Keys { lease: lease.into(), start: Bytes::new() }
    }

    /// The query for the page that begins at `next`, after `page`.
    pub(super) fn resume(&self, next: Bytes, page: &Page) -> Option<LeaseQuery> {
        Some(match self {
            LeaseQuery::Range(range) => LeaseQuery::Range(range.resume(next, page)?),
            LeaseQuery::Keys { lease, .. } => LeaseQuery::Keys { lease: lease.clone(), start: next },
            LeaseQuery::OfKeys(keys) => LeaseQuery::OfKeys(super::query::keys_from(keys, &next, page)?),
        })
    }
}

impl From<LeaseQuery> for Query {
    fn from(query: LeaseQuery) -> Query {
        Query::Leases(query)
    }
}
