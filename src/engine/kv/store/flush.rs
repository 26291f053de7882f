//! A flush makes the keys of a database absent at once, and the entries after it remove them, as after a mass expiry.
//!
//! `flushed-keys-go-in-steps`: The flush itself, and each later batch or no-op, removes the lowest flushed keys and those
//! that its commands are about to use. So no command meets a flushed key, and a small database is gone with its flush.
//! These are ordinary deletes in the name of the user who flushed, so watches, the history and snapshots know no flush.
//!
//! Not here: which keys are flushed (`flushes`).

use super::flushes::Bounds;
use super::update::Removal;
use super::{Store, databases};
use crate::kv::data::item::Flush;
use crate::kv::data::stored::Stored;
use crate::kv::tables::key::Key;
use crate::kv::tables::ordered_map::Keyed;
use either::Either;
use std::collections::BTreeSet;
use std::ops::Bound::Unbounded;
use synod_proto::kv::command::{Command, Op};
use synod_proto::kv::lease::{LEASE_KEY_BYTES_MAX, LEASE_KEYS_MAX};
use synod_proto::kv::query::PAGE_KEYS_MAX;
use synod_proto::kv::txn::{ACTIONS_MAX, Action};

/// A step removes this many of the lowest flushed keys. A leader's window of no-ops assumes as many as for an expiry.
const STEP_KEYS: usize = 500;
/// It takes no further one once their strings have this many bytes.
const STEP_BYTES: usize = 16 << 20;

impl Store {
    /// Flushes the databases whose bits are set. One without a key keeps its last flush, which can then still be undone.
    pub(in crate::kv) fn flush(&mut self, bits: u16) {
        for db in (0..databases::COUNT).filter(|db| bits & (1 << db) != 0) {
            let keys = std::mem::take(&mut self.totals.databases[usize::from(db)]).keys;
            if keys == 0 {
                continue;
            }

            let flush = Flush {
                db,
                revision: self.revision,
                previous_revision: self.flushes.record(db).map_or(0, |previous| previous.revision),
                keys,
                mark: self.calendar.mark_write(),
            };
            self.flushes.begin(flush, self.history.oldest(self.revision));
        }
    }

    /// Takes one step of the removal, before `commands` run. It stops early at `revision_max`.
    #[cold]
    pub(in crate::kv) fn remove_flushed<B: AsRef<[u8]>>(&mut self, commands: &[Command<B>], revision_max: u64) {
        let lowest = self.lowest_flushed();
        let mut keys = self.flushed_keys_used_by(commands);
        keys.extend(lowest.iter().cloned());

        // A watch reports a revision as a whole, so none has more keys than a transaction.
        for part in Vec::from_iter(keys).chunks(ACTIONS_MAX) {
            if self.revision >= revision_max {
                return;
            }
            self.revision += 1;
            self.prefetch_keys(part.iter().map(|key| &**key));
            for key in part {
                self.remove(key, Removal::Write);
            }
        }

        for run in lowest.chunk_by(|one, next| databases::owner(one) == databases::owner(next)) {
            self.flushes.advance_to(&run[run.len() - 1]);
        }
    }

    fn lowest_flushed(&self) -> Vec<Key> {
        let candidates = self.candidates((Unbounded, Unbounded));
        let count = self.flushes.keys().min(STEP_KEYS as u64) as usize;

        let mut keys = Vec::with_capacity(count);
        let mut bytes = 0;
        for stored in candidates.filter(|stored| self.flushes.of(stored).is_some()).take(count) {
            keys.push(stored.to_key());
            bytes += stored.string().len();
            if bytes >= STEP_BYTES {
                break;
            }
        }
        keys
    }

    /// The flushed keys that `commands` name, and those of the leases that they revoke or might find full.
    fn flushed_keys_used_by<B: AsRef<[u8]>>(&self, commands: &[Command<B>]) -> BTreeSet<Key> {
        let mut named = Vec::new();
        let mut actions = Vec::new();
        for Command { op, .. } in commands {
            named.extend(op.keys().map(AsRef::as_ref));
            if let Op::Effects(effects) = op {
                named.extend(effects.iter().filter_map(|effect| effect.changed_key()));
            } else if let Op::Txn(txn) = op {
                actions.extend(txn.actions());
            }
        }

        named.dedup();
        named.extend(self.keys_of_leases_in(&actions).map(|key| &**key));
        named.into_iter().filter(|key| self.is_flushed(key)).map(Key::from).collect()
    }

    /// The keys of the leases that `actions` revoke, and of those that cannot take all keys that they attach.
    fn keys_of_leases_in<B: AsRef<[u8]>>(&self, actions: &[&Action<B>]) -> impl Iterator<Item = &Key> {
        let is_attachment = |action: &Action<B>| action.has_key() && action.lease().is_some();
        let attachments = actions.iter().filter(|action| is_attachment(action));
        let added_keys = attachments.clone().count();
        let added_bytes: usize = attachments.map(|action| action.key().as_ref().len()).sum();

        let mut numbers = BTreeSet::new();
        for action in actions {
            let Some(lease) = action.lease().and_then(|id| self.leases.find(id.as_ref())) else { continue };
            let may_fill =
                lease.size.keys + added_keys > LEASE_KEYS_MAX || lease.size.bytes + added_bytes > LEASE_KEY_BYTES_MAX;
            if matches!(action, Action::Revoke { .. }) || (is_attachment(action) && may_fill) {
                numbers.insert(lease.head.number);
            }
        }
        numbers.into_iter().flat_map(|number| self.leases.keys(number, b""))
    }

    /// Whether the map still stores `key`, although it is flushed.
    #[inline]
    pub(in crate::kv) fn is_flushed(&self, key: &[u8]) -> bool {
        self.flushes.has_keys() && self.get(key).is_some_and(|stored| self.flushes.of(stored).is_some())
    }

    /// The stored keys within the bounds that may be flushed, in order.
    fn candidates<'s>(&'s self, bounds: Bounds<'s>) -> impl Iterator<Item = &'s Stored> {
        let stretches = self.flushes.stretches(bounds).filter(|stretch| stretch.newer.is_some());
        stretches.flat_map(|stretch| self.map.range(stretch.bounds))
    }

    /// Whether a flush after `revision` has left keys within the bounds. It also says so if that takes too long to find out.
    pub(in crate::kv) fn has_keys_flushed_after(&self, revision: u64, bounds: Bounds<'_>) -> bool {
        let is_later = |flush: Flush| flush.revision >= revision;
        if !self.flushes.has_keys() || !self.flushes.records().any(is_later) {
            return false;
        }

        let mut candidates = self.candidates(bounds).enumerate();
        candidates.any(|(passed, stored)| passed == PAGE_KEYS_MAX || self.flushes.of(stored).is_some_and(is_later))
    }

    /// [`Store::range`] without the flushed keys, which cost it no time.
    pub(in crate::kv) fn unflushed_range<'s: 'b, 'b>(
        &'s self,
        bounds: Bounds<'b>,
    ) -> impl DoubleEndedIterator<Item = (&'s [u8], &'s Stored)> + 'b {
        let keys = if self.flushes.has_keys() {
            Either::Left(self.range_in_stretches(bounds))
        } else {
            Either::Right(self.map.range(bounds))
        };
        keys.map(|stored| (stored.key(), stored))
    }

    /// The iterator is large, so it is boxed: other listings need not move it around.
    #[cold]
    fn range_in_stretches<'s: 'b, 'b>(
        &'s self,
        bounds: Bounds<'b>,
    ) -> Box<dyn DoubleEndedIterator<Item = &'s Stored> + 'b> {
        Box::new(self.flushes.stretches(bounds).flat_map(move |stretch| {
            let all = stretch.newer.is_none().then(|| self.map.range(stretch.bounds));
            let newer = stretch.newer.map(|newer| newer.range::<[u8], _>(stretch.bounds));
            all.into_iter().flatten().chain(newer.into_iter().flatten().filter_map(move |key| self.map.get(key)))
        }))
    }
}
