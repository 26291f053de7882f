//! What a flush does in the plain store. Its keys leave `present` at once, and wait in a map of their own for their deletes.

use super::{Expected, Item};
use crate::checks::Checks;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use synod_proto::kv::{Action, Command, Op};

/// An entry deletes this many of the lowest flushed keys. The simulated values are too small to end a step earlier.
const STEP_KEYS: usize = 500;
const REVISION_KEYS_MAX: usize = 1_024;

#[derive(Debug, Default)]
pub(in crate::checks) struct Flushes {
    /// The flushed keys whose deletes are still to come.
    pub(super) keys: BTreeMap<Bytes, Item>,
    /// The user of each database's last flush.
    users: BTreeMap<u8, Option<String>>,
    /// For each flush, the revision before it and the keys that it has made absent.
    past: Vec<(u64, BTreeSet<Bytes>)>,
    /// The revision and key of each delete of a flushed key.
    pub(super) deletes: BTreeSet<(u64, Bytes)>,
    pub(in crate::checks) meetings: Meetings,
}

/// How often something has met flushed keys.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Meetings {
    /// Further flushes of their database.
    pub(crate) flushes: u64,
    /// The first entries of new leaders.
    pub(crate) leaders: u64,
    /// Flushed keys that a write has used.
    pub(crate) writes: u64,
}

impl Checks {
    pub(crate) fn meetings_with_flushed_keys(&self) -> Meetings {
        self.expected.flushes.meetings
    }
}

impl Flushes {
    /// The keys that flushes have made absent after the revision `after`, and up to `upto`.
    pub(super) fn keys_between(&self, after: u64, upto: u64) -> impl Iterator<Item = &Bytes> {
        let within = self.past.iter().filter(move |(before, _)| (after..upto).contains(before));
        within.flat_map(|(_, keys)| keys)
    }

    /// Whether this version of a key was flushed at the revision `at`.
    pub(super) fn hide(&self, key: &Bytes, version: u64, at: u64) -> bool {
        self.past.iter().any(|(before, keys)| (version..at).contains(before) && keys.contains(key))
    }

    /// The user in whose name a flushed key is deleted.
    pub(super) fn user_of(&self, key: &[u8]) -> Option<String> {
        self.users[&database_of(key)?].clone()
    }
}

impl Expected {
    /// Flushes the databases whose bits are set. `later`: the remaining commands of the entry.
    pub(super) fn flush(&mut self, databases: u16, later: &[Command]) {
        let is_named = |key: &&Bytes| database_of(key).is_some_and(|db| databases & (1 << db) != 0);
        let keys: BTreeSet<Bytes> = self.present.keys().filter(is_named).cloned().collect();
        self.flushes.meetings.flushes +=
            u64::from(!keys.is_empty() && self.flushes.keys.keys().any(|key| is_named(&key)));

        for key in &keys {
            let item = self.present.remove(key).expect("it was listed");
            self.remember(key, None);
            self.flushes.keys.insert(key.clone(), item);
            self.flushes.users.extend(database_of(key).map(|db| (db, self.provenances.author.clone())));
        }
        self.flushes.past.push((self.revision, keys));
        self.delete_flushed(later);
    }

    /// Deletes the lowest flushed keys, and those that `commands` use.
    pub(super) fn delete_flushed(&mut self, commands: &[Command]) {
        let flushed = &self.flushes.keys;
        if flushed.is_empty() {
            return;
        }

        let mut keys = BTreeSet::from_iter(commands.iter().flat_map(|command| self.keys_used_by(&command.op)));
        keys.retain(|key| flushed.contains_key(key));
        self.flushes.meetings.writes += keys.len() as u64;
        keys.extend(flushed.keys().take(STEP_KEYS).cloned());

        for (index, key) in keys.iter().enumerate() {
            self.revision += u64::from(index % REVISION_KEYS_MAX == 0);
            self.set(key, None);
        }
    }

    fn keys_used_by(&self, op: &Op) -> Vec<Bytes> {
        let mut keys = Vec::from_iter(op.keys().cloned());
        if let Op::Effects(effects) = op {
            keys.extend(effects.iter().filter_map(|effect| effect.changed_key()).map(Bytes::copy_from_slice));
        }
        if let Op::Txn(txn) = op {
            for action in txn.actions() {
                if let Action::Revoke { lease } = action {
                    keys.extend(self.keys_of(lease));
                }
            }
        }
        keys
    }
}

/// `None`: the key holds the libraries of functions, which no flush deletes.
fn database_of(key: &[u8]) -> Option<u8> {
    if key == b"__db__:functions" {
        return None;
    }
    if !key.starts_with(b"__db") {
        return Some(0);
    }
    Some((1..16).find(|db| key.starts_with(format!("__db{db}__:").as_bytes())).unwrap_or(0))
}
