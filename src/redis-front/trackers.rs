//! The keys that the clients of a node have cached (CLIENT TRACKING), and which of them have changed.
//!
//! Every node applies every change, so a client hears of writes through all nodes and ports. If the node has forgotten a
//! change, for instance because it installed a snapshot, all clients must drop their whole caches.
//!
//! Not here: which reads are tracked, and when a connection is told (`session::tracking`).

use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use synod_engine::kv::{NoticeContent, PrefixDelete, State};
use synod_paxos::Slot;
use synod_redis::database;
use synod_redis::event::Event;

/// After this many lookups and matches, the remaining changes are left for the next turn.
const TURN_WORK_MAX: usize = 50_000;
/// With more bytes of changed keys, a connection is told to drop its whole cache.
const STALE_BYTES_MAX: usize = 1 << 20;

/// What a client must drop from its cache.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Stale {
    /// These stored keys, and the memory that they take here. A key that has changed only once has that change's revision.
    Keys(BTreeMap<Bytes, Option<u64>>, usize),
    Everything,
}

/// What a connection wants to hear of.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Interest {
    /// A stored key.
    Key(Bytes),
    /// The names that begin with this, in any database.
    Prefix(Bytes),
}

/// The connections with one interest, each with the last revision that does not concern it.
type Connections = BTreeMap<u64, u64>;

/// The interests of all connections.
#[derive(Debug, Default)]
pub(super) struct Trackers {
    keys: BTreeMap<Bytes, Connections>,
    prefixes: BTreeMap<Bytes, Connections>,
    /// The changes up to this revision were handled, and this many after it.
    position: (u64, usize),
    /// The large prefix deletes up to this revision were handled. Most of their changes come later.
    deletes_after: u64,
    stale: BTreeMap<u64, Stale>,
    /// Keys that were added recently, with a starting revision that may lie before `position`. The changes since then
    /// must be searched again for them.
    late: BTreeMap<Bytes, Connections>,
    /// The changes after `position` that a connection with NOLOOP has made itself, by revision and connection.
    own_changes: BTreeMap<(u64, u64), BTreeSet<Bytes>>,
    /// The flushes up to this slot have been announced. The value is valid only while some connection has tracking on.
    pub(super) flushes_after: Slot,
    /// The open connections that were named by REDIRECT.
    pub(super) targets: BTreeSet<u64>,
}

impl Stale {
    fn add(&mut self, key: &[u8], revision: Option<u64>) {
        let Stale::Keys(keys, bytes) = self else { return };
        if let Some(only) = keys.get_mut(key) {
            if *only != revision {
                *only = None;
            }
            return;
        }

        keys.insert(Bytes::copy_from_slice(key), revision);
        *bytes += size_of::<Bytes>() + key.len();
        if *bytes > STALE_BYTES_MAX {
            *self = Stale::Everything;
        }
    }
}

impl Default for Stale {
    fn default() -> Stale {
        Stale::Keys(BTreeMap::new(), 0)
    }
}

impl Trackers {
    fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.prefixes.is_empty()
    }

    /// The numbers of tracked keys, of pairs of such a key and a connection, and of prefixes.
    pub(super) fn sizes(&self) -> [usize; 3] {
        [self.keys.len(), self.keys.values().map(Connections::len).sum(), self.prefixes.len()]
    }

    fn table<'a>(&mut self, interest: &'a Interest) -> (&mut BTreeMap<Bytes, Connections>, &'a Bytes) {
        match interest {
            Interest::Key(key) => (&mut self.keys, key),
            Interest::Prefix(prefix) => (&mut self.prefixes, prefix),
        }
    }

    /// Registers a connection's interest in the changes after the revision `since`. That revision must be at least
    /// `applied`, the last one that the node has applied.
    pub(super) fn add(&mut self, connection: u64, interest: &Interest, since: u64, applied: u64) {
        if self.is_empty() {
            self.position = (applied, 0);
            self.deletes_after = applied;
        }
        let (table, name) = self.table(interest);
        table.entry(name.clone()).or_default().insert(connection, since);
    }

    pub(super) fn remove(&mut self, connection: u64, interest: &Interest) {
        let (table, name) = self.table(interest);
        if let Some(connections) = table.get_mut(name)
            && connections.remove(&connection).is_some()
            && connections.is_empty()
        {
            table.remove(name);
        }
    }

    /// Notes a key that is stale, or will be by the time that the connection is told.
    pub(super) fn invalidate(&mut self, connection: u64, key: &[u8]) {
        self.stale.entry(connection).or_default().add(key, None);
    }

    /// Also reports the changes after `since` that were handled before the connection's interest in this key was added.
    pub(super) fn look_back(&mut self, connection: u64, key: Bytes, since: u64) {
        self.late.entry(key).or_default().entry(connection).or_insert(since);
    }

    /// Does not report the change of a key in this revision to the connection that has made it.
    pub(super) fn skip_own_change(&mut self, connection: u64, key: &Bytes, revision: u64) {
        if let Some(Stale::Keys(keys, _)) = self.stale.get_mut(&connection)
            && keys.get(key) == Some(&Some(revision))
        {
            keys.remove(key);
        } else if revision > self.position.0 {
            self.own_changes.entry((revision, connection)).or_default().insert(key.clone());
        }
    }

    /// Whether the keys were flushed since the last call, or that cannot be ruled out.
    pub(super) fn take_flush(&mut self, state: &State) -> bool {
        let is_flush =
            |what: &NoticeContent| matches!(what, NoticeContent::Event { code, .. } if *code == Event::Flush as u8);
        let notices = state.notices_after(std::mem::replace(&mut self.flushes_after, state.applied()));
        notices.is_none_or(|mut notices| notices.any(|notice| is_flush(&notice.what)))
    }

    pub(super) fn invalidate_all(&mut self, connection: u64) {
        self.stale.insert(connection, Stale::Everything);
    }

    /// Takes what the connection has yet to be told.
    pub(super) fn take(&mut self, connection: u64) -> Option<Stale> {
        self.stale.remove(&connection)
    }

    /// Whether the state may have changes that were not handled.
    pub(super) fn is_behind(&self, state: &State) -> bool {
        !self.late.is_empty() || !self.is_empty() && self.position.0 != state.revision()
    }

    /// Reports the changes that a connection would otherwise miss: those made after its read of a key, but handled by
    /// this node before the reply to that read arrived and the key became tracked.
    fn check_late_interests(&mut self, state: &State) {
        let mut late = std::mem::take(&mut self.late);
        // Skip the interests that have ended meanwhile.
        for (key, connections) in &mut late {
            connections.retain(|connection, _| self.keys.get(key).is_some_and(|all| all.contains_key(connection)));
        }

        let Some(after) = late.values().flat_map(Connections::values).min() else { return };
        let Some(changes) = state.changes_after(*after) else {
            // The node has forgotten these changes, so any of the keys may be stale.
            for connection in late.values().flat_map(Connections::keys) {
                self.invalidate_all(*connection);
            }
            return;
        };

        for change in changes {
            let connections = late.get(change.key()).into_iter().flatten();
            for (connection, _) in connections.filter(|(_, since)| change.revision() > **since) {
                self.report(*connection, change.key(), change.revision());
            }
        }

        for delete in deletes_after(state, *after) {
            for (key, connections) in late.iter().filter(|(key, _)| delete.has(key)) {
                for connection in concerned_by(delete, connections) {
                    self.invalidate(connection, key);
                }
            }
        }
    }

    /// Reports the keys of a large prefix delete, which are absent before their changes say so. A connection that follows a
    /// prefix cannot be told their names, so it drops its whole cache. So do all if too many keys are tracked there.
    fn report_delete(&mut self, delete: &PrefixDelete) {
        let tracked = self.keys.range(delete.prefix.clone()..).take_while(|(key, _)| delete.has(key));
        let mut work = 0;
        for (key, connections) in tracked {
            for connection in concerned_by(delete, connections) {
                self.stale.entry(connection).or_default().add(key, None);
            }

            work += connections.len();
            if work > TURN_WORK_MAX {
                return self.invalidate_everyone();
            }
        }

        for (name, connections) in &self.prefixes {
            let mut stored = (0..database::COUNT).map(|db| database::stored_key(db, name));
            if stored.any(|stored| delete.has(&stored) || delete.prefix.starts_with(&stored)) {
                self.stale.extend(concerned_by(delete, connections).map(|connection| (connection, Stale::Everything)));
            }
        }
    }

    fn invalidate_everyone(&mut self) {
        let tracking = self.keys.values().chain(self.prefixes.values()).flat_map(Connections::keys);
        self.stale.extend(tracking.map(|connection| (*connection, Stale::Everything)));
    }

    fn report(&mut self, connection: u64, key: &[u8], revision: u64) {
        if !self.own_changes.get(&(revision, connection)).is_some_and(|keys| keys.contains(key)) {
            self.stale.entry(connection).or_default().add(key, Some(revision));
        }
    }

    /// Handles the next changes, and returns the connections that must [`take`](Self::take) something.
    pub(super) fn advance(&mut self, state: &State) -> Vec<u64> {
        if !self.is_behind(state) {
            return Vec::new();
        }

        self.check_late_interests(state);
        for delete in deletes_after(state, self.deletes_after) {
            self.report_delete(delete);
        }
        self.deletes_after = state.revision();

        // One revision can have any number of changes, so a turn may end within it. A position is therefore the last
        // revision that is complete, and the number of changes handled after it. `self.position` moves to the end of all
        // changes now, and is set back below if the turn's work runs out first.
        let (after, handled) = std::mem::replace(&mut self.position, (state.revision(), 0));
        let Some(changes) = state.changes_after(after) else {
            // The node has forgotten these changes, so any cached key may be stale.
            self.invalidate_everyone();
            return self.stale.keys().copied().collect();
        };

        let mut work = 0;
        let mut position = (after, handled);
        let mut revision = None;
        let mut concerned = Vec::new();
        for change in changes.skip(handled) {
            if let Some(last) = revision.replace(change.revision()).filter(|last| *last < change.revision()) {
                position = (last, 0);
            }

            if work > TURN_WORK_MAX {
                self.position = position;
                break;
            }

            let by_prefix = matching(&self.prefixes, database::split(change.key()).1);
            for (connection, since) in self.keys.get(change.key()).into_iter().chain(by_prefix).flatten() {
                if change.revision() > *since {
                    concerned.push(*connection);
                }
                work += 1;
            }
            for connection in concerned.drain(..) {
                self.report(connection, change.key(), change.revision());
            }

            work += 1;
            position.1 += 1;
        }

        self.own_changes.retain(|(revision, _), _| *revision > self.position.0);
        self.stale.keys().copied().collect()
    }
}

/// The large prefix deletes whose own revision is after `revision`, newest first.
fn deletes_after(state: &State, revision: u64) -> impl Iterator<Item = &PrefixDelete> {
    state.prefix_deletes().rev().take_while(move |delete| delete.revision >= revision)
}

/// The connections whose interest began before `delete`.
fn concerned_by(delete: &PrefixDelete, connections: &Connections) -> impl Iterator<Item = u64> {
    connections.iter().filter(|(_, since)| **since <= delete.revision).map(|(connection, _)| *connection)
}

/// The entries whose names are prefixes of `name`, in at most one search for each of its bytes.
fn matching<'a, T>(prefixes: &'a BTreeMap<Bytes, T>, name: &'a [u8]) -> impl Iterator<Item = &'a T> {
    let mut end = Bound::Included(name);
    std::iter::from_fn(move || {
        loop {
            let (prefix, found) = prefixes.range::<[u8], _>((Bound::Unbounded, end)).next_back()?;
            let common = prefix.iter().zip(name).take_while(|(one, other)| one == other).count();
            if common == prefix.len() {
                end = Bound::Excluded(&name[..common]);
                return Some(found);
            }

            // Any earlier entry that is a prefix of `name` lies within the part that this entry shares with `name`.
            end = Bound::Included(&name[..common]);
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_prefix_delete_invalidates_before_its_keys_are_removed() {
        use synod_engine::kv::testing::ClientLog;
        use synod_engine::kv::{Action, Op, Txn};
        use synod_proto::versions::Capability;

        let mut log = ClientLog::new();
        log.upgrade(Capability::PrefixDeletes.version());
        for first in [1_000, 2_000] {
            let puts = (first..first + 1_000).map(|key| Action::put(format!("a/{key}"), ""));
            log.write(Op::Txn(Box::new(Txn::default().then(puts))));
        }

        let before = log.state.revision();
        let last = Bytes::from("a/2999");
        let mut trackers = Trackers::default();
        let keys = [last.clone(), "b".into()].map(Interest::Key);
        let prefixes = ["a/29", "b"].map(|prefix| Interest::Prefix(prefix.into()));
        for (connection, interest) in (1..).zip(keys.iter().chain(&prefixes)) {
            trackers.add(connection, interest, before, before);
        }

        let after = log.write(Op::DelPrefix { prefix: "a/".into() }).revision;
        assert_eq!(trackers.advance(&log.state), [1, 3]);
        assert!(matches!(trackers.take(1), Some(Stale::Keys(keys, _)) if keys.keys().eq([&last])));
        assert_eq!(trackers.take(3), Some(Stale::Everything));

        // The reply to a read from before the delete arrives only now.
        trackers.add(5, &keys[0], after, after);
        trackers.look_back(5, last, before);
        assert_eq!(trackers.advance(&log.state), [5]);
    }

    #[test]
    fn all_prefixes_of_a_name_are_found_among_their_neighbours() {
        let all = ["", "a", "aa", "ab", "aba", "abc", "abcd", "abd", "b"];
        let prefixes = BTreeMap::from(all.map(|prefix| (Bytes::from(prefix), prefix)));
        for name in ["", "a", "abc", "abb", "abce", "ac", "c"] {
            let expected: Vec<&str> = all.into_iter().rev().filter(|prefix| name.starts_with(prefix)).collect();
            assert_eq!(matching(&prefixes, name.as_bytes()).copied().collect::<Vec<_>>(), expected);
        }
    }
}
