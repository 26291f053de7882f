//! The queue of a lock: one key for each waiter, in the order of their creation.
//!
//! The queue decides only whose turn it is to create the lock's key. It grants nothing, so a waiter that misses a change
//! of it can be late, but never a second holder.

use super::expiring::Expiring;
use super::{PREFIX, QUEUE_PREFIX};
use crate::lease::{self, ID_DIGITS};
use bytes::Bytes;
use std::cmp::Reverse;
use std::time::Duration;
use synod_proto::kv::command::KEY_BYTES_MAX;
use synod_proto::kv::{Entry, Page, Query, Range, RangeContent};

/// The length of a [`Shortlist`]. It exceeds the number of requests with which one HTTP library waits for a lock.
const SHORTLIST_KEYS: usize = 16;
/// A longer queue gets no shortlist, which bounds the work for one.
const SCANNED_KEYS_MAX: usize = 30_000;

/// The key of a waiter, for the lock with the key `lock`. `None`: the lock has no queue, as its name is too long.
pub(super) fn place(lock: &[u8], id: u64, ttl: Duration) -> Option<Expiring> {
    let name = lock.strip_prefix(PREFIX.as_bytes())?;
    let key = lease::id([QUEUE_PREFIX.as_bytes(), name, b"/"].concat(), id);
    let lease = Some(key.clone());
    (key.len() <= KEY_BYTES_MAX).then_some(Expiring { key, lease, is_borrowed: false, ttl })
}

/// The nearest waiters ahead of a claim in a long queue, which a search reads instead of the whole queue.
///
/// A node takes them from its own state. That may be stale, because no waiter can join ahead of an existing place.
#[derive(Clone, Debug)]
pub struct Shortlist {
    keys: Vec<Bytes>,
    /// No other waiter is ahead of the place that was created at this revision. `None`: others may be.
    complete_for: Option<u64>,
}

impl Shortlist {
    /// Selects the nearest waiters ahead of the claim with this id. Returns `None` if the queue is too short to need a
    /// shortlist, or too long to scan.
    ///
    /// `stored` has all keys from the queue's `prefix` on, in order, each with the revision of its creation unless it
    /// is a collection.
    pub fn of<'a>(prefix: &[u8], id: u64, stored: impl Iterator<Item = (&'a [u8], Option<u64>)>) -> Option<Shortlist> {
        let own = lease::id(prefix, id);
        let mut places = Vec::from_iter(stored.take_while(|(key, _)| key.starts_with(prefix)).take(SCANNED_KEYS_MAX));
        if !(SHORTLIST_KEYS + 1..SCANNED_KEYS_MAX).contains(&places.len()) {
            return None;
        }

        // Keep only the waiters ahead of this claim. Without a place of its own, every waiter is ahead.
        let ticket = places.binary_search_by_key(&&own[..], |(key, _)| key).ok().and_then(|index| places[index].1);
        places.retain(|(key, created)| {
            key.len() == own.len() && created.is_some() && (ticket.is_none() || *created < ticket)
        });

        // If too many are ahead, keep those that joined last, which are the nearest. The list is then incomplete.
        let mut complete_for = ticket;
        if places.len() > SHORTLIST_KEYS {
            places.select_nth_unstable_by_key(SHORTLIST_KEYS, |(_, created)| Reverse(*created));
            places.truncate(SHORTLIST_KEYS);
            complete_for = None;
        }
        Some(Shortlist { keys: places.iter().map(|(key, _)| Bytes::copy_from_slice(key)).collect(), complete_for })
    }
}

/// The search for the waiter directly ahead of one's own place.
#[derive(Clone, Debug)]
pub(super) struct Search {
    pub(super) query: Query,
    /// The query for the whole queue, which follows if no waiter on an incomplete shortlist is ahead.
    fallback: Option<Query>,
    /// The length of the keys in this queue. Longer ones belong to locks with deeper names, such as `a/b` for `a`.
    key_bytes: usize,
    /// The revision at which the own key was created.
    ticket: u64,
    /// The nearest waiter so far, and the revision at which it was read.
    pub(super) ahead: Option<(Entry, u64)>,
}

impl Search {
    pub(super) fn new(place: &Bytes, ticket: u64, shortlist: Option<&Shortlist>) -> Search {
        let range = Range { content: RangeContent::Keys, ..Range::of_prefix(place.slice(..place.len() - ID_DIGITS)) };
        let whole = Query::Range(range);
        let (query, fallback) = match shortlist {
            Some(list) => (Query::Keys(list.keys.clone()), (list.complete_for != Some(ticket)).then_some(whole)),
            None => (whole, None),
        };
        Search { query, fallback, key_bytes: place.len(), ticket, ahead: None }
    }

    /// Reads a page, and returns whether it was the last one. Pages may be from different revisions, because no waiter can
    /// join ahead of an existing key.
    pub(super) fn receive(&mut self, revision: u64, page: Page) -> bool {
        let next = self.query.after(&page);
        let ahead = page.entries.into_iter().filter(|entry| self.is_ahead(entry));
        let nearest = ahead.max_by_key(|entry| entry.value.created);
        let both = self.ahead.take().into_iter().chain(nearest.map(|entry| (entry, revision)));
        self.ahead = both.max_by_key(|(entry, _)| entry.value.created);
        let next = next.or_else(|| if self.ahead.is_none() { self.fallback.take() } else { None });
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
