//! A flush makes the keys of a database absent at once, and the entries after it remove them, as after a mass expiry.
//!
//! `flushed-keys-go-in-steps`: The flush itself, and each later batch or no-op, removes the lowest flushed keys and those
//! that its commands are about to use. So no command meets a flushed key, and a small database is gone with its flush.
//! Such a step also removes the lowest keys of one prefix delete. All these are ordinary deletes in the name of the user who
//! flushed, so the history knows no flush.
//!
//! Not here: which keys are flushed (`flushes`), and the beginning of a prefix delete (`prefix_delete`).

use super::databases::KeyCount;
use super::leftover::{Bounds, Cutoff, Leftover, Scope, clip};
use super::update::Removal;
use super::{Store, databases};
use crate::kv::data::item::Flush;
use crate::kv::data::stored::Stored;
use crate::kv::tables::key::Key;
use crate::kv::tables::ordered_map::Keyed;
use bytes::Bytes;
use either::Either;
use std::collections::BTreeSet;
use std::ops::Bound::{Included, Unbounded};
use synod_proto::kv::command::{Command, Op};
use synod_proto::kv::lease::{LEASE_KEY_BYTES_MAX, LEASE_KEYS_MAX};
use synod_proto::kv::query::PAGE_KEYS_MAX;
use synod_proto::kv::txn::{ACTIONS_MAX, Action};

/// A step removes this many of the lowest keys of flushes. A leader's window of no-ops assumes as many as for an expiry.
const STEP_KEYS: u64 = 500;
/// It takes no further one once their strings have this many bytes.
const STEP_BYTES: usize = 16 << 20;

impl Store {
    /// Flushes the databases whose bits are set. One without a key keeps its last flush, which can then still be undone.
    pub(in crate::kv) fn flush(&mut self, bits: u16) {
        for flush in self.flushes_of(bits) {
            self.totals.databases[usize::from(flush.db)] = KeyCount::default();
            self.flushes.count_flushed(Some(flush.db), flush.keys);
            self.flushes.begin_flush(flush, self.history.oldest(self.revision));
            self.note_emptied(&Scope::Database(flush.db));
        }
    }

    /// Tells watches that all keys of `scope` are absent from the next revision on.
    pub(super) fn note_emptied(&mut self, scope: &Scope) {
        for (start, end) in scope.ranges() {
            let [start, end] = [start, end.unwrap_or_default()].map(Bytes::copy_from_slice);
            self.recent.note_emptied(self.revision + 1, start, end);
        }
    }

    /// The records for a flush that would begin now.
    #[cold]
    pub(super) fn flushes_of(&mut self, bits: u16) -> Vec<Flush> {
        let mut flushes = Vec::new();
        for db in (0..databases::COUNT).filter(|db| bits & (1 << db) != 0) {
            let keys = self.totals.databases[usize::from(db)].keys;
            if keys > 0 {
                let previous_revision = self.flushes.record(db).map_or(0, |previous| previous.revision);
                let mark = self.calendar.mark_write();
                flushes.push(Flush { db, revision: self.revision, previous_revision, keys, mark });
            }
        }
        flushes
    }

    /// Records the flushes within a transaction or script, whose own effects have removed the keys.
    #[cold]
    pub(super) fn record_flushes(&mut self, flushes: Vec<Flush>) {
        for flush in flushes {
            self.record_flush(flush);
        }
    }

    fn record_flush(&mut self, flush: Flush) {
        let scope = Scope::Database(flush.db);
        let stored = scope.bounds_from(b"").flat_map(|bounds| self.unflushed_range(bounds)).map(|(_, stored)| stored);
        let (newer, left): (Vec<_>, Vec<_>) = stored.partition(|stored| stored.version() > flush.revision);
        let newer = newer.into_iter().map(Stored::to_key).collect();

        // The program has not seen the keys that were due, so its effects have left them out.
        let left = Vec::from_iter(left.into_iter().map(Stored::to_key));
        self.remove_in_revisions(&left, u64::MAX);
        self.flushes.add_finished_flush(flush, newer, self.history.oldest(self.revision));
    }

    /// Takes one step of the removal, before `commands` run. It stops early at `revision_max`.
    #[cold]
    pub(in crate::kv) fn remove_flushed<B: AsRef<[u8]>>(&mut self, commands: &[Command<B>], revision_max: u64) {
        let lowest = self.lowest_of_flushes();
        let mut keys = self.flushed_keys_used_by(commands);
        keys.extend(lowest.iter().cloned());
        if !self.remove_in_revisions(&Vec::from_iter(keys), revision_max) {
            return;
        }
        for run in lowest.chunk_by(|one, next| databases::owner(one) == databases::owner(next)) {
            self.flushes.advance_to(&run[run.len() - 1], Leftover::is_of_flush);
        }

        // The smallest prefix delete goes first, so that none waits behind a larger one.
        let deletes = self.flushes.leftovers().iter().filter(|leftover| !leftover.is_of_flush());
        let Some(smallest) = deletes.min_by_key(|leftover| leftover.keys) else { return };
        let cutoff = smallest.cutoff;
        let lowest = take_step(self.keys_of(smallest), smallest.keys.min(ACTIONS_MAX as u64));
        if self.remove_in_revisions(&lowest, revision_max)
            && let Some(last) = lowest.last()
        {
            self.flushes.advance_to(last, |leftover| leftover.cutoff == cutoff);
        }
    }

    /// Removes only those flushed keys that `commands` would meet.
    pub(in crate::kv) fn remove_flushed_used_by<B: AsRef<[u8]>>(&mut self, commands: &[Command<B>], revision_max: u64) {
        if self.flushes.has_keys() {
            self.remove_in_revisions(&Vec::from_iter(self.flushed_keys_used_by(commands)), revision_max);
        }
    }

    /// Removes `keys`. Returns false if `revision_max` has stopped it.
    pub(super) fn remove_in_revisions(&mut self, keys: &[Key], revision_max: u64) -> bool {
        // A watch reports a revision as a whole, so none has more keys than a transaction.
        for part in keys.chunks(ACTIONS_MAX) {
            if self.revision >= revision_max {
                return false;
            }
            self.revision += 1;
            self.prefetch_keys(part.iter().map(|key| &**key));
            for key in part {
                self.remove(key, Removal::Write);
            }
        }
        true
    }

    /// The lowest keys of all unfinished flushes together.
    fn lowest_of_flushes(&self) -> Vec<Key> {
        let leftovers = self.flushes.leftovers().iter().filter(|leftover| leftover.is_of_flush());
        let count: u64 = leftovers.clone().map(|leftover| leftover.keys).sum();

        let parts = databases::parts().iter().filter_map(|part| {
            let scope = Scope::Database(part.owner?);
            let leftover = leftovers.clone().find(|leftover| leftover.scope == scope)?;
            let bounds = clip((Included(&leftover.start), Unbounded), &part.start, part.end.as_deref())?;
            Some(self.map.range(bounds).filter(|stored| leftover.covers(stored)))
        });
        take_step(parts.flatten(), count.min(STEP_KEYS))
    }

    /// The keys of one leftover, in order.
    fn keys_of<'s>(&'s self, leftover: &'s Leftover) -> impl Iterator<Item = &'s Stored> {
        let candidates = leftover.scope.bounds_from(&leftover.start).flat_map(|bounds| self.map.range(bounds));
        candidates.filter(|stored| leftover.covers(stored))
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
        let stretches = self.flushes.stretches(bounds).into_iter().filter(|stretch| stretch.newer.is_some());
        stretches.flat_map(|stretch| self.map.range(stretch.bounds))
    }

    /// Whether a flush or prefix delete after `revision` has left keys within the bounds. It also says so if that takes too long to find out.
    pub(in crate::kv) fn has_keys_flushed_after(&self, revision: u64, bounds: Bounds<'_>) -> bool {
        let is_later = |cutoff: Cutoff| cutoff.revision >= revision;
        if !self.flushes.unfinished().any(is_later) {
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
        Box::new(self.flushes.stretches(bounds).into_iter().flat_map(move |stretch| {
            let all = stretch.newer.is_none().then(|| self.map.range(stretch.bounds));
            let newer = stretch.newer.map(|newer| newer.range::<[u8], _>(stretch.bounds));
            all.into_iter().flatten().chain(newer.into_iter().flatten().filter_map(move |key| self.map.get(key)))
        }))
    }
}

/// The first `count` keys, or fewer if their strings are long.
fn take_step<'s>(flushed: impl Iterator<Item = &'s Stored>, count: u64) -> Vec<Key> {
    let mut keys = Vec::with_capacity(count as usize);
    let mut bytes = 0;
    for stored in flushed.take(count as usize) {
        keys.push(stored.to_key());
        bytes += stored.string().len();
        if bytes >= STEP_BYTES {
            break;
        }
    }
    keys
}
