//! Looking up a key and its deadline. A key that is due or flushed counts as absent, even before an entry has removed it.

use super::{PREFETCHED_COMMANDS, State};
use crate::kv::collection::HoldsCollection;
use crate::kv::collection::field_ttls::FieldTtls;
use crate::kv::data::item::{Flush, PrefixDelete};
use crate::kv::data::stored::Stored;
use bytes::Bytes;
use std::ops::Bound;
use synod_paxos::ids::LogTime;
use synod_proto::kv::command::{Op, Versioned};
use synod_proto::kv::txn::Action;
use synod_proto::versions::Capability;

/// The hashes that [`State::has_fields_due_by`] looks at.
const CHECKED_HASHES_MAX: usize = 16;

impl State {
    /// The entry of `key`, unless it counts as absent.
    pub fn visible(&self, key: &[u8]) -> Option<&Stored> {
        self.store.get(key).filter(|stored| !self.hides(stored))
    }

    /// The keys from `start` on, in order. Flushed keys are left out. Due keys are included, because they use memory until
    /// an entry removes them.
    pub fn stored_from<'s>(&'s self, start: &'s [u8]) -> impl Iterator<Item = (&'s [u8], &'s Stored)> {
        self.store.unflushed_range((Bound::Included(start), Bound::Unbounded))
    }

    /// The key that a random number selects, even if it is due or flushed.
    pub(crate) fn draw(&self, random: u64) -> Option<(&[u8], &Stored)> {
        self.store.draw(random)
    }

    /// The value of `key`, which is empty for a collection.
    pub fn get(&self, key: &[u8]) -> Option<Versioned> {
        self.visible(key).map(Stored::to_versioned)
    }

    /// The value of `key`, as a client may see it.
    pub fn read(&self, key: &[u8]) -> Result<Option<Versioned>, HoldsCollection> {
        match self.visible(key) {
            Some(stored) if stored.collection().is_some() => Err(HoldsCollection(Bytes::copy_from_slice(key))),
            stored => Ok(stored.map(Stored::to_versioned)),
        }
    }

    /// Length of the value at `key`; 0 if there is none.
    pub fn value_bytes(&self, key: &[u8]) -> usize {
        self.store.get(key).map_or(0, |stored| stored.string().len())
    }

    /// Whether a native write would remove a key or a lease if it were applied now.
    pub(crate) fn would_remove(&self, op: &Op) -> bool {
        let txn = match op {
            Op::Del { key, .. } => return self.store.get(key).is_some(),
            Op::DelPrefix { prefix } => return self.store.has_more_keys_than(prefix, 0),
            Op::Txn(txn) => txn,
            _ => return false,
        };

        let is_held = txn.conditions.iter().all(|condition| matches!(self.store.holds(condition, None), Ok(true)));
        let actions = if is_held { &txn.then } else { &txn.otherwise };
        actions.iter().any(|action| match action {
            Action::Del { key } => self.store.get(key).is_some(),
            Action::Revoke { lease } => self.store.leases().find(lease).is_some(),
            _ => false,
        })
    }

    /// Prefetches the first of these keys in parallel, before they are read one by one. Changes nothing.
    pub(crate) fn prefetch_keys<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) {
        self.store.prefetch_keys(keys.take(PREFETCHED_COMMANDS));
    }

    /// Whether a key that is still stored counts as absent (`due-keys-are-absent`).
    pub(in crate::kv) fn hides(&self, stored: &Stored) -> bool {
        // A stored log from before version 3 replays with due keys visible.
        self.store.is_due(stored, self.log_time) && self.has(Capability::Timeline)
    }

    /// When a key of this state expires, by itself or with its lease; `None`: never.
    #[inline]
    pub fn deadline(&self, stored: &Stored) -> Option<LogTime> {
        self.store.deadline(stored)
    }

    /// The remaining TTL of a key of this state at `now`, in milliseconds; `None`: it does not expire.
    pub fn ttl_ms(&self, stored: &Stored, now: LogTime) -> Option<u64> {
        self.deadline(stored).map(|deadline| deadline.0.saturating_sub(now.0))
    }

    /// Whether `key` is present, and will be absent once log time reaches `clock`.
    pub(crate) fn is_due_by(&self, key: &[u8], clock: LogTime) -> bool {
        self.next_expiry().is_some_and(|expiry| expiry <= clock)
            && self.visible(key).is_some_and(|stored| self.store.is_due(stored, clock))
    }

    /// Whether `key` has a field that is present, and will be absent once log time reaches `clock`.
    pub(crate) fn has_field_due_by(&self, key: &[u8], clock: LogTime) -> bool {
        let next = self.visible(key).and_then(|stored| stored.field_ttls()?.next_deadline(self.log_time));
        next.is_some_and(|deadline| deadline <= clock)
    }

    /// Whether [`State::has_field_due_by`] holds for one of the hashes that have become due last.
    pub(crate) fn has_fields_due_by(&self, clock: LogTime) -> bool {
        let due = self.store.expiring_hashes().range(..(LogTime(clock.0.saturating_add(1)), b"".as_slice().into()));
        due.rev().take(CHECKED_HASHES_MAX).any(|(_, key)| self.has_field_due_by(key, clock))
    }

    /// The earliest deadline of any stored field.
    #[inline]
    pub fn next_field_expiry(&self) -> Option<LogTime> {
        self.store.expiring_hashes().first().map(|(deadline, _)| *deadline)
    }

    /// The number of stored hash fields with a TTL, including due ones.
    pub fn expiring_fields(&self) -> usize {
        self.store.expiring_fields()
    }

    /// The hashes that have a due field at `now`, in the order of their earliest deadlines.
    pub fn due_hashes(&self, now: LogTime) -> impl Iterator<Item = (&[u8], FieldTtls<'_>)> {
        let due = self.store.expiring_hashes().iter().take_while(move |(deadline, _)| *deadline <= now);
        due.filter_map(|(_, key)| Some((&**key, self.store.get(key)?.field_ttls()?)))
    }

    /// Whether keys count as absent that are not removed yet (`due-keys-are-absent`).
    pub(crate) fn has_expiry_backlog(&self) -> bool {
        // Stored data from before version 3 hides no due keys.
        self.has(Capability::Timeline) && self.next_expiry().is_some_and(|expiry| expiry <= self.log_time)
    }

    /// Whether a flush has made keys absent that are not removed yet (`flush-is-one-point`).
    #[inline]
    pub fn has_flushed_keys(&self) -> bool {
        self.store.flushes.has_keys()
    }

    /// Whether some of them may count in this limit.
    pub(crate) fn has_flushed_keys_in(&self, limited: &crate::kv::Limited) -> bool {
        self.store.has_flushed_keys_in(limited)
    }

    /// The number of those keys.
    pub fn flushed_keys(&self) -> u64 {
        self.store.flushes.keys()
    }

    /// The last revision before the flushes that have left those keys.
    pub fn revision_before_unfinished_flushes(&self) -> Option<u64> {
        self.store.flushes.unfinished().map(|flush| flush.revision).min()
    }

    /// The last flush of each database that has had one.
    #[inline]
    pub fn last_flushes(&self) -> impl Iterator<Item = Flush> {
        self.store.flushes.records()
    }

    /// For each such database, the revisions before its flushes, newest first. They include all that the history reaches.
    pub fn flush_revisions(&self) -> impl Iterator<Item = (u8, impl Iterator<Item = u64>)> {
        self.store.flushes.recent().map(|(db, revisions)| (db, revisions.iter().rev().copied()))
    }

    /// The large prefix deletes, oldest first. They include all that are unfinished, and all that the history reaches.
    pub fn prefix_deletes(&self) -> impl DoubleEndedIterator<Item = &PrefixDelete> {
        self.store.flushes.deletes_since(0)
    }

    /// Whether a large prefix delete must wait for others to finish.
    pub(crate) fn has_too_many_prefix_deletes(&self) -> bool {
        !self.store.flushes.has_space_for_delete()
    }

    /// The number of keys that are flushed or due at `now`, or `limit` if there are more.
    pub(crate) fn count_due(&self, now: LogTime, limit: usize) -> usize {
        self.store.count_due(now, limit)
    }
}
