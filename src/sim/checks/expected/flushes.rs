//! What a flush and a prefix delete do in the plain store. Their keys leave `present` at once, and wait in a map of their own for their deletes.

use super::{Expected, Item, REVISION_KEYS_MAX};
use crate::checks::Checks;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use synod_proto::kv::{Action, Answer, Command, Done, Op};

/// An entry deletes this many of the lowest keys of flushes. The simulated values are too small to end a step earlier.
const STEP_KEYS: usize = 500;

#[derive(Debug, Default)]
pub(in crate::checks) struct Flushes {
    /// The flushed keys whose deletes are still to come.
    pub(super) keys: BTreeMap<Bytes, Item>,
    /// The last flush of each database, and all large prefix deletes, oldest first.
    records: Vec<Record>,
    /// For each flush and each large prefix delete, the revision before it and the keys that it has made absent.
    past: Vec<(u64, BTreeSet<Bytes>)>,
    /// The revision and key of each delete of a flushed key.
    pub(super) deletes: BTreeSet<(u64, Bytes)>,
    pub(in crate::checks) meetings: Meetings,
}

#[derive(Debug)]
struct Record {
    scope: Scope,
    /// The last revision before it.
    revision: u64,
    user: Option<String>,
}

#[derive(Debug, PartialEq, Eq)]
enum Scope {
    Database(u8),
    Prefix(Bytes),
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
    /// Large prefix deletes whose prefix had some.
    pub(crate) large_deletes: u64,
    /// Small prefix deletes, whatever their prefix.
    pub(crate) small_deletes: u64,
    /// Flushes within a transaction, whatever their database.
    pub(crate) inner_flushes: u64,
    /// Writes of several revisions, whatever their keys.
    pub(crate) large_writes: u64,
}

impl Checks {
    pub(crate) fn meetings_with_flushed_keys(&self) -> Meetings {
        self.expected.flushes.meetings
    }
}

impl Record {
    fn covers(&self, key: &[u8], item: &Item) -> bool {
        let is_in_scope = match &self.scope {
            Scope::Database(db) => database_of(key) == Some(*db),
            Scope::Prefix(prefix) => key.starts_with(prefix),
        };
        is_in_scope && item.version <= self.revision
    }

    fn is_flush(&self) -> bool {
        matches!(self.scope, Scope::Database(_))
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
        let first = self.records.iter().find(|record| record.covers(key, &self.keys[key]));
        first.expect("something has flushed the key").user.clone()
    }

    /// The lowest keys of all flushes.
    fn next_of_flushes(&self) -> impl Iterator<Item = Bytes> {
        let flushes = self.records.iter().filter(|record| record.is_flush());
        let keys = self.keys.iter().filter(move |(key, item)| flushes.clone().any(|flush| flush.covers(key, item)));
        keys.map(|(key, _)| key.clone()).take(STEP_KEYS)
    }

    /// The lowest keys of the prefix delete that has the fewest left.
    fn next_of_deletes(&self) -> Vec<Bytes> {
        let deletes = self.records.iter().filter(|record| !record.is_flush());
        let left =
            deletes.map(|delete| Vec::from_iter(self.keys.iter().filter(|(key, item)| delete.covers(key, item))));
        let fewest = left.filter(|keys| !keys.is_empty()).min_by_key(Vec::len).unwrap_or_default();
        fewest.into_iter().map(|(key, _)| key.clone()).take(REVISION_KEYS_MAX).collect()
    }
}

impl Expected {
    /// Flushes the databases whose bits are set.
    pub(super) fn flush(&mut self, databases: u16) {
        let keys = self.record_flush(databases);
        let has_met = self.flushes.keys.keys().any(|key| is_in(databases, key));
        self.flushes.meetings.flushes += u64::from(!keys.is_empty() && has_met);
        self.make_absent(&keys);
    }

    /// Notes a flush that begins now, and returns its keys. Within a transaction, the program itself removes them.
    pub(super) fn record_flush(&mut self, databases: u16) -> BTreeSet<Bytes> {
        let keys = BTreeSet::from_iter(self.present.keys().filter(|key| is_in(databases, key)).cloned());
        for db in BTreeSet::from_iter(keys.iter().filter_map(|key| database_of(key))) {
            self.flushes.records.retain(|record| record.scope != Scope::Database(db));
            self.add_record(Scope::Database(db));
        }
        keys
    }

    /// Deletes the keys with a prefix. `later`: the remaining commands of the entry.
    pub(super) fn delete_prefix(&mut self, prefix: &Bytes, later: &[Command]) -> Done {
        let keys = BTreeSet::from_iter(self.present.keys().filter(|key| key.starts_with(prefix)).cloned());
        if keys.len() > REVISION_KEYS_MAX {
            self.flushes.meetings.large_deletes +=
                u64::from(self.flushes.keys.keys().any(|key| key.starts_with(prefix)));
            self.add_record(Scope::Prefix(prefix.clone()));
            self.make_absent(&keys);
        } else {
            self.flushes.meetings.small_deletes += u64::from(!keys.is_empty() && !self.flushes.keys.is_empty());
        }

        self.delete_all(keys.iter().take(REVISION_KEYS_MAX).cloned());
        let done =
            Done { slot: self.slot, revision: self.revision, answer: Answer::Deleted { keys: keys.len() as u64 } };
        self.delete_all(self.flushed_keys_used_by(later));
        done
    }

    fn add_record(&mut self, scope: Scope) {
        self.flushes.records.push(Record { scope, revision: self.revision, user: self.provenances.author.clone() });
    }

    fn make_absent(&mut self, keys: &BTreeSet<Bytes>) {
        for key in keys {
            let item = self.present.remove(key).expect("it was listed");
            self.remember(key, None);
            self.flushes.keys.insert(key.clone(), item);
        }
        self.flushes.past.push((self.revision, keys.clone()));
    }

    /// Deletes the lowest keys of flushes with those that `commands` use, and then the next keys of a prefix delete.
    pub(super) fn delete_flushed(&mut self, commands: &[Command]) {
        if self.flushes.keys.is_empty() {
            return;
        }

        let mut keys = self.flushed_keys_used_by(commands);
        self.flushes.meetings.writes += keys.len() as u64;
        keys.extend(self.flushes.next_of_flushes());
        self.delete_all(keys);
        self.delete_all(self.flushes.next_of_deletes());
    }

    fn delete_all(&mut self, keys: impl IntoIterator<Item = Bytes>) {
        for (index, key) in keys.into_iter().enumerate() {
            self.revision += u64::from(index % REVISION_KEYS_MAX == 0);
            self.set(&key, None);
        }
    }

    fn flushed_keys_used_by(&self, commands: &[Command]) -> BTreeSet<Bytes> {
        let used = commands.iter().flat_map(|command| self.keys_used_by(&command.op));
        used.filter(|key| self.flushes.keys.contains_key(key)).collect()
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

fn is_in(databases: u16, key: &[u8]) -> bool {
    database_of(key).is_some_and(|db| databases & (1 << db) != 0)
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
