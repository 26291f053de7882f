//! The queue of a lock: one key for each waiter, in the order of their creation.
//!
//! The queue decides only whose turn it is to create the lock's key. It grants nothing, so a waiter that misses a change
//! of it can be late, but never a second holder.

use super::expiring::Expiring;
use super::{PREFIX, QUEUE_PREFIX};
use crate::lease::{self, ID_DIGITS};
use bytes::Bytes;
use std::time::Duration;
use synod_proto::kv::command::KEY_BYTES_MAX;
use synod_proto::kv::{Entry, Page, Query, Range, RangeContent};

/// The key of a waiter, for the lock with the key `lock`. `None`: the lock has no queue, as its name is too long.
pub(super) fn place(lock: &[u8], id: u64, ttl: Duration) -> Option<Expiring> {
    let name = lock.strip_prefix(PREFIX.as_bytes())?;
    let key = lease::id([QUEUE_PREFIX.as_bytes(), name, b"/"].concat(), id);
    let lease = Some(key.clone());
    (key.len() <= KEY_BYTES_MAX).then_some(Expiring { key, lease, is_borrowed: false, ttl })
}

/// The search for the waiter directly ahead of one's own place.
#[derive(Clone, Debug)]
pub(super) struct Search {
    pub(super) query: Query,
    /// The length of the keys in this queue. Longer ones belong to locks with deeper names, such as `a/b` for `a`.
    key_bytes: usize,
    /// The revision at which the own key was created.
    ticket: u64,
    /// The nearest waiter so far, and the revision at which it was read.
    pub(super) ahead: Option<(Entry, u64)>,
}

impl Search {
    pub(super) fn new(place: &Bytes, ticket: u64) -> Search {
        let range = Range { content: RangeContent::Keys, ..Range::of_prefix(place.slice(..place.len() - ID_DIGITS)) };
        Search { query: Query::Range(range), key_bytes: place.len(), ticket, ahead: None }
    }

    /// Reads a page, and returns whether it was the last one. Pages may be from different revisions, because no waiter can
    /// join ahead of an existing key.
    pub(super) fn receive(&mut self, revision: u64, page: Page) -> bool {
        let next = self.query.after(&page);
        let ahead = page.entries.into_iter().filter(|entry| self.is_ahead(entry));
        let nearest = ahead.max_by_key(|entry| entry.value.created);
        let both = self.ahead.take().into_iter().chain(nearest.map(|entry| (entry, revision)));
        self.ahead = both.max_by_key(|(entry, _)| entry.value.created);
        next.map(|query| self.query = query).is_none()
    }

    /// A key that never expires is no waiter's, and would block the queue forever.
    fn is_ahead(&self, entry: &Entry) -> bool {
        entry.key.len() == self.key_bytes
            && !entry.key[self.key_bytes - ID_DIGITS..].contains(&b'/')
            && entry.ttl_ms.is_some()
            && entry.value.created < self.ticket
    }
}
