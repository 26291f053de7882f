//! Deletes all keys with a prefix, in one revision.
//!
//! That revision removes as many keys as a transaction can. If the prefix has more, the delete is *large*: it is recorded, so
//! its other keys are flushed (`flush-is-one-point`), and later entries remove them.
//!
//! Not here: those later steps (`flush`).

use super::Store;
use super::databases::{self, KeyCounts};
use super::leftover::Scope;
use crate::kv::data::item::PrefixDelete;
use crate::kv::data::stored::Stored;
use crate::kv::tables::key::Key;
use crate::kv::tables::ordered_map::Keyed;
use bytes::Bytes;
use synod_paxos::LogTime;
use synod_proto::kv::command::Refusal;
use synod_proto::kv::txn::ACTIONS_MAX;

/// A prefix delete that is decided.
#[derive(Debug)]
pub(in crate::kv) struct Deletion {
    prefix: Bytes,
    /// The number of keys that were present. A key whose time has passed is absent, even if it is stored.
    pub(in crate::kv) present_keys: u64,
    /// The keys that its own revision removes.
    first: Vec<Key>,
    /// `None`: it is small, so there are no others.
    census: Option<Census>,
}

/// All stored keys with the prefix of a large delete.
#[derive(Debug, Default)]
struct Census {
    /// Their number, including those that are flushed already.
    stored_keys: u64,
    /// The others, by their database.
    databases: KeyCounts,
    /// The others that are in no database.
    ownerless_keys: u64,
    /// Those of the others whose time has passed.
    due_keys: u64,
}

impl Census {
    fn unflushed_keys(&self) -> u64 {
        self.ownerless_keys + self.databases.iter().map(|count| count.keys).sum::<u64>()
    }
}

impl Store {
    /// Whether more than `keys` keys with `prefix` are stored and not flushed.
    pub(in crate::kv) fn has_more_keys_than(&self, prefix: &[u8], keys: usize) -> bool {
        let scope = Scope::of_prefix(Bytes::copy_from_slice(prefix));
        self.unflushed_keys_of(&scope).nth(keys).is_some()
    }

    /// The number of keys that a delete of `prefix` would walk to count them, or `limit` if there are more. This reads no key.
    pub(in crate::kv) fn walked_keys(&self, prefix: &[u8], limit: usize) -> usize {
        if !self.has_more_keys_than(prefix, ACTIONS_MAX) {
            return 0;
        }
        let scope = Scope::of_prefix(Bytes::copy_from_slice(prefix));
        scope.bounds_from(b"").flat_map(|bounds| self.map.range(bounds)).take(limit).count()
    }

    /// Decides the delete of `prefix` at `now`. A large one is refused while too many others are unfinished.
    pub(in crate::kv) fn decide_prefix_delete(&self, prefix: &[u8], now: LogTime) -> Result<Deletion, Refusal> {
        let prefix = Bytes::copy_from_slice(prefix);
        let scope = Scope::of_prefix(prefix.clone());
        let first = Vec::from_iter(self.unflushed_keys_of(&scope).take(ACTIONS_MAX + 1));

        if first.len() <= ACTIONS_MAX {
            let present = first.into_iter().filter(|stored| !self.is_due(stored, now));
            let first = Vec::from_iter(present.map(Stored::to_key));
            return Ok(Deletion { prefix, present_keys: first.len() as u64, first, census: None });
        }
        if !self.flushes.has_space_for_delete() {
            return Err(Refusal::Busy);
        }

        let census = self.take_census(&scope, now);
        let present_keys = census.unflushed_keys() - census.due_keys;
        let first = first[..ACTIONS_MAX].iter().map(|stored| stored.to_key()).collect();
        Ok(Deletion { prefix, present_keys, first, census: Some(census) })
    }

    /// Makes a delete take effect. It takes one revision, or none if no key was present.
    pub(in crate::kv) fn commit_prefix_delete(&mut self, deletion: Deletion) {
        let Deletion { prefix, present_keys, first, census } = deletion;
        self.work.counted_keys += census.as_ref().map_or(0, |census| census.stored_keys);
        if present_keys == 0 {
            return;
        }

        if let Some(census) = census {
            for (db, count) in (0..).zip(census.databases) {
                self.totals.databases[usize::from(db)].subtract(count);
                self.flushes.count_flushed(Some(db), count.keys);
            }
            self.flushes.count_flushed(None, census.ownerless_keys);

            let mark = self.calendar.mark_write();
            self.note_emptied(&Scope::of_prefix(prefix.clone()));
            let delete = PrefixDelete { prefix, revision: self.revision, keys: census.unflushed_keys(), mark };
            self.flushes.begin_delete(delete, census.stored_keys, self.history.oldest(self.revision));
        }
        self.remove_in_revisions(&first, u64::MAX);
    }

    fn unflushed_keys_of<'s>(&'s self, scope: &'s Scope) -> impl Iterator<Item = &'s Stored> {
        scope.bounds_from(b"").flat_map(|bounds| self.unflushed_range(bounds)).map(|(_, stored)| stored)
    }

    /// This walks all keys of the scope, and other clients wait meanwhile.
    fn take_census(&self, scope: &Scope, now: LogTime) -> Census {
        let has_due_keys = self.first_expiry().is_some_and(|deadline| deadline <= now);

        let mut census = Census::default();
        for bounds in scope.bounds_from(b"") {
            for stored in self.map.range(bounds) {
                census.stored_keys += 1;
                if self.flushes.of(stored).is_some() {
                    continue;
                }

                match databases::owner(stored.key()) {
                    Some(db) => census.databases[usize::from(db)].add(stored),
                    None => census.ownerless_keys += 1,
                }
                census.due_keys += u64::from(has_due_keys && self.is_due(stored, now));
            }
        }
        census
    }
}
