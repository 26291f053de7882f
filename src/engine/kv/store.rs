//! The ordered map with its revisions. Invariants:
//! * `revision-counts-changes`: The revision rises by one with each command that changed a key and with each key that
//!   expired, and never otherwise. A transaction counts if an action has set or removed a key, also if a later one undid
//!   it.
//! * `version-never-repeats`: `created <= version <= revision` for every key. Every command that changes a key takes a
//!   new revision, so no two of them leave the same version, also after a deletion.
//!
//! A write has two steps. [`Store::decide`] finds the answer and changes nothing. [`Store::commit`] makes the change.
//! In between, the session decides whether it can keep the answer ([`super::session`]).
//!
//! While a snapshot is written, [`Store::commit`] keeps the old version of each key that it changes before the snapshot
//! has reached it (`MapCut`).
//!
//! Not here: sessions and repeated writes; the actions of transactions ([`super::actions`]).

use super::actions::{Changes, NewValue};
use super::changes::{Changes as RecentChanges, Recorded};
use super::command::{Answer, Command, Expect, Op, Previous, ValueRef};
use super::digest;
use super::expiry::{Expiries, Expiry};
use super::item::ItemRef;
use super::key::Key;
use super::map::{OrderedMap, Place};
use super::stored::Stored;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::Bound;
use synod_paxos::ids::LogTime;

/// The number of bytes that a skipped key counts in a slice of a snapshot, so that no slice skips too many keys.
const SKIP_BYTES: usize = 64;

/// Keys and values, with the revisions of each key and of the whole map.
#[derive(Clone, Debug, Default)]
pub(super) struct Store {
    map: OrderedMap<Key, Stored>,
    expiries: Expiries,
    /// Not part of the replicated state.
    recent: RecentChanges,
    revision: u64,
    /// Size of all keys and values.
    bytes: u64,
    /// The sum of [`digest::of_key`] over all keys.
    content: u64,
    cut: Option<MapCut>,
}

/// A snapshot of the map that is being read. Keys up to `passed` were read. `kept` has the old versions of later keys
/// that have changed since: at most the whole old map.
#[derive(Clone, Debug)]
struct MapCut {
    /// The store's revision at the beginning. Keys with a higher version have changed since.
    revision: u64,
    passed: Option<Key>,
    kept: BTreeMap<Key, Stored>,
}

/// The change that a decided command will make. Borrows from the command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change<'a> {
    /// No change, because the answer is negative.
    Nothing,
    /// Sets a key.
    Set {
        /// The key.
        key: &'a [u8],
        /// The value.
        value: &'a [u8],
    },
    /// Removes an existing key.
    Remove {
        /// The key.
        key: &'a [u8],
    },
}

impl<'a> Change<'a> {
    fn set<B: AsRef<[u8]>>(key: &'a B, value: &'a B) -> Change<'a> {
        let (key, value) = (key.as_ref(), value.as_ref());
        Change::Set { key, value }
    }
}

impl Store {
    /// An empty store that hashes its keys with `seed`.
    pub(super) fn seeded(seed: u64) -> Store {
        Store {
            map: OrderedMap::seeded(seed),
            ..Store::default()
        }
    }

    /// The value of `key`.
    pub(super) fn get(&self, key: &[u8]) -> Option<&Stored> {
        self.map.get(key)
    }

    /// The keys within the bounds, in order.
    pub(super) fn range(
        &self,
        bounds: (Bound<&[u8]>, Bound<&[u8]>),
    ) -> impl DoubleEndedIterator<Item = (&[u8], &Stored)> {
        self.map.range(bounds).map(|(key, stored)| (&**key, stored))
    }

    /// The changes after `revision`, in order; `None`: some are forgotten.
    pub(super) fn changed_after(&self, revision: u64) -> Option<impl ExactSizeIterator<Item = &Recorded>> {
        self.recent.after(revision)
    }

    /// The revision after which all changes are remembered.
    pub(super) fn changes_known_after(&self) -> u64 {
        self.recent.complete_after()
    }

    /// The next changes come from this entry, and may share its memory.
    pub(super) fn share(&mut self, entry: &Bytes) {
        self.recent.share(entry);
    }

    /// Number of keys that expire.
    pub(super) fn expiring_keys(&self) -> usize {
        self.expiries.len()
    }

    /// When the first key expires.
    pub(crate) fn first_expiry(&self) -> Option<LogTime> {
        self.expiries.first_time()
    }

    /// When the last key expires.
    pub(super) fn last_expiry(&self) -> Option<LogTime> {
        self.expiries.last_time()
    }

    /// The number of keys that are due at `now`, or `limit` if there are more.
    pub(super) fn count_due(&self, now: LogTime, limit: usize) -> usize {
        self.expiries.count_due(now, limit)
    }

    /// The revision of the last change.
    pub(super) fn revision(&self) -> u64 {
        self.revision
    }

    /// Number of keys.
    pub(super) fn keys(&self) -> usize {
        self.map.len()
    }

    /// Bytes of all keys and values.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The digest of the map, whatever its history.
    pub(super) fn content(&self) -> u64 {
        self.content
    }

    /// Loses one revision, like a memory error (fault injection).
    pub(super) fn corrupt(&mut self) {
        self.revision += 1;
    }

    /// The store's revision after `change`.
    pub(crate) fn revision_after(&self, change: Change<'_>) -> u64 {
        match change {
            Change::Nothing => self.revision,
            Change::Set { .. } | Change::Remove { .. } => self.revision + 1,
        }
    }

    /// Decides a put, del or cas: its answer and its change. Must be called when the command is applied, not when it is
    /// proposed.
    pub(super) fn decide<'a, B: AsRef<[u8]>>(&self, op: &'a Op<B>) -> (Answer, Change<'a>) {
        match op {
            // A plain put ignores the present value, so only the commit searches for the key.
            Op::Put {
                key,
                value,
                if_absent: false,
                want_previous: false,
            } => (written(None, false), Change::set(key, value)),
            Op::Put {
                key,
                value,
                if_absent,
                want_previous,
            } => match self.get(key.as_ref()) {
                Some(current) if *if_absent => (
                    Answer::Exists {
                        current: current.to_versioned(),
                    },
                    Change::Nothing,
                ),
                current => (written(current, *want_previous), Change::set(key, value)),
            },
            Op::Del { key, want_previous } => match self.get(key.as_ref()) {
                None => (Answer::NotFound, Change::Nothing),
                current => (written(current, *want_previous), Change::Remove { key: key.as_ref() }),
            },
            Op::Cas {
                key,
                expect,
                value,
                want_previous,
            } => match self.get(key.as_ref()) {
                Some(current) if is_met(expect, current) => {
                    (written(Some(current), *want_previous), Change::set(key, value))
                }
                current => (
                    Answer::CasFailed {
                        current: current.map(Stored::to_versioned),
                    },
                    Change::Nothing,
                ),
            },
            Op::Open | Op::Close | Op::Settle | Op::Txn(_) => {
                unreachable!("{} is not a single change of the store", op.name())
            }
        }
    }

    /// Prefetches the keys of `commands` in parallel. Changes nothing.
    pub(super) fn prefetch<B: AsRef<[u8]>>(&self, commands: &[Command<B>]) {
        let keys = commands.iter().filter_map(|command| command.op.key());
        self.prefetch_keys(keys.map(AsRef::as_ref));
    }

    /// Prefetches keys in parallel ([`OrderedMap::prefetch`]).
    pub(super) fn prefetch_keys<'q>(&self, keys: impl Iterator<Item = &'q [u8]>) {
        self.map.prefetch(
            keys,
            |key, value| key.first().map_or(0, |byte| u64::from(*byte)) ^ value.digest(),
            Stored::touch,
        );
    }

    /// Makes a decided change.
    pub(super) fn commit(&mut self, change: Change<'_>) {
        self.revision = self.revision_after(change);
        match change {
            Change::Nothing => {}
            Change::Set { key, value } => self.set(key, value, None, false),
            Change::Remove { key } => {
                let is_removed = self.remove(key);
                assert!(is_removed, "a removal was decided for a key that is there");
            }
        }
    }

    /// Makes the changes of a transaction, with one revision for all of them.
    pub(super) fn commit_all(&mut self, changes: &Changes<'_>) {
        self.revision += u64::from(!changes.is_empty());
        for (key, change) in changes {
            match change {
                Some(NewValue { value, expiry, is_new }) => self.set(key, value, *expiry, *is_new),
                // A transaction may create a key and remove it.
                None => drop(self.remove(key)),
            }
        }
    }

    /// Removes the first key that has expired at `now`. It is passed to `note` before. Returns the size of its value.
    pub(super) fn expire_next(&mut self, now: LogTime, note: impl FnOnce(&[u8])) -> Option<usize> {
        let place = self.expiries.due(now)?;
        let (key, stored) = self.map.at(place);
        let (key, bytes) = (key.clone(), stored.value().len());
        note(&key);
        self.expire(&key);
        Some(bytes)
    }

    /// Removes a key whose TTL has passed, with a revision of its own.
    pub(super) fn expire(&mut self, key: &[u8]) {
        self.revision += 1;
        self.remove(key);
        self.recent.note_expiry();
    }

    /// Returns false if the key is absent.
    fn remove(&mut self, key: &[u8]) -> bool {
        let Some((old, place)) = self.map.remove(key) else {
            return false;
        };
        self.recent.push(self.revision, key.into(), None);
        self.bytes -= (key.len() + old.value().len()) as u64;
        self.content = self.content.wrapping_sub(old.digest());
        if !self.expiries.is_empty() {
            self.unlist(&old);
            self.note_moved(place);
        }
        if let Some(cut) = &mut self.cut {
            cut.keep(key, old);
        }
        true
    }

    /// Removes a key that has changed, or is gone, from the list of keys that expire.
    fn unlist(&mut self, old: &Stored) {
        if let Some(expiry) = old.expiry() {
            self.expiries.remove(expiry, old.version());
        }
    }

    /// The last entry may have taken the place of a removed one.
    fn note_moved(&mut self, place: Place) {
        if (place as usize) < self.map.len() {
            let (_, moved) = self.map.at(place);
            if let Some(expiry) = moved.expiry() {
                self.expiries.set(expiry, moved.version(), place);
            }
        }
    }

    /// Sets a key. `is_new`: the key counts as created now, also if it existed before.
    fn set(&mut self, key: &[u8], value: &[u8], expiry: Option<Expiry>, is_new: bool) {
        let version = self.revision;
        let mut new = ValueRef {
            value,
            created: version,
            version,
        };
        self.bytes += value.len() as u64;
        let Some(place) = self.map.find(key) else {
            let digest = digest::of_key(key, new, expiry);
            self.bytes += key.len() as u64;
            self.content = self.content.wrapping_add(digest);
            let key = Key::from(key);
            self.recent.push(version, key.clone(), Some(value));
            let place = self.map.insert(key, Stored::new(new, expiry, digest));
            if let Some(expiry) = expiry {
                self.expiries.set(expiry, version, place);
            }
            return;
        };
        self.recent.push(version, self.map.at(place).0.clone(), Some(value));
        let present = self.map.at_mut(place);
        if !is_new {
            new.created = present.created();
        }
        let digest = digest::of_key(key, new, expiry);
        self.content = self.content.wrapping_sub(present.digest()).wrapping_add(digest);
        self.bytes -= present.value().len() as u64;
        if let Some(before) = present.expiry() {
            self.expiries.remove(before, present.version());
        }
        if let Some(expiry) = expiry {
            self.expiries.set(expiry, version, place);
        }
        if let Some(cut) = &mut self.cut {
            cut.keep(key, std::mem::replace(present, Stored::new(new, expiry, digest)));
        } else {
            present.replace(new, expiry, digest);
        }
    }

    /// Begins a snapshot of the present map. Ends an earlier one.
    pub(super) fn begin_cut(&mut self) {
        self.cut = Some(MapCut {
            revision: self.revision,
            passed: None,
            kept: BTreeMap::new(),
        });
    }

    /// Passes the next keys of the snapshot to `give`, in order, until the sizes that it returns reach `bytes_max`.
    /// Returns whether there are more.
    pub(super) fn next_of_cut(&mut self, bytes_max: usize, give: &mut dyn FnMut(ItemRef<'_>) -> usize) -> bool {
        let Some(cut) = &mut self.cut else { return false };
        let from = cut.passed.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let mut present = self.map.range::<[u8]>((from, Bound::Unbounded)).peekable();
        let mut last: Option<Key> = None;
        let mut bytes = 0;
        let is_done = loop {
            if bytes >= bytes_max {
                break false;
            }
            let kept = cut.kept.first_key_value();
            let is_kept = match (present.peek(), kept) {
                (None, None) => break true,
                (Some((key, _)), Some((kept, _))) => kept <= *key,
                (present, _) => present.is_none(),
            };
            if is_kept && let Some((key, value)) = cut.kept.pop_first() {
                present.next_if(|(present, _)| **present == key);
                bytes += give(ItemRef::Key {
                    key: &key,
                    value: value.view(),
                    expiry: value.expiry(),
                });
                last = Some(key);
            } else if let Some((key, stored)) = present.next() {
                let (value, expiry) = (stored.view(), stored.expiry());
                let is_of_cut = value.version <= cut.revision;
                bytes += if is_of_cut {
                    give(ItemRef::Key { key, value, expiry })
                } else {
                    SKIP_BYTES
                };
                if bytes >= bytes_max {
                    last = Some(key.clone());
                }
            }
        };
        if is_done {
            self.cut = None;
        } else if last.is_some() {
            cut.passed = last;
        }
        !is_done
    }

    /// Ends a snapshot early.
    pub(super) fn end_cut(&mut self) {
        self.cut = None;
    }

    /// Loads keys from a snapshot.
    pub(super) fn load(&mut self, keys: impl Iterator<Item = (Key, Stored)>) {
        let (bytes, content, expiries) = (&mut self.bytes, &mut self.content, &mut self.expiries);
        let first = self.map.len();
        self.map.extend(keys.enumerate().map(|(at, (key, value))| {
            *bytes += (key.len() + value.value().len()) as u64;
            *content = content.wrapping_add(value.digest());
            if let Some(expiry) = value.expiry() {
                expiries.set(expiry, value.version(), (first + at) as Place);
            }
            (key, value)
        }));
    }

    /// Reserves space for `keys` keys in one part of the table ([`OrderedMap::reserve`]).
    pub(super) fn reserve(&mut self, part: usize, keys: usize) {
        self.map.reserve(part, keys);
    }

    /// Continues from `revision`, without a history of changes: after a snapshot was loaded, and after a restore.
    pub(super) fn set_revision(&mut self, revision: u64) {
        self.revision = revision;
        self.recent.begin_after(revision);
    }

    /// The highest key.
    pub(super) fn last_key(&self) -> Option<&[u8]> {
        self.map.last_key().map(|key| &**key)
    }

    /// Frees a part of a store that is no longer used. Returns whether anything is left.
    pub(super) fn discard(&mut self, keys: usize) -> bool {
        self.expiries.discard(keys) || self.map.discard(keys)
    }
}

impl MapCut {
    /// Keeps the old version of a key if the snapshot contains it and has not read it yet.
    fn keep(&mut self, key: &[u8], old: Stored) {
        let is_written = self.passed.as_deref().is_some_and(|passed| key <= passed);
        if !is_written && old.version() <= self.revision {
            self.kept.insert(key.into(), old);
        }
    }
}

fn is_met(expect: &Expect<impl AsRef<[u8]>>, current: &Stored) -> bool {
    match expect {
        Expect::Value(value) => *value.as_ref() == *current.value(),
        Expect::Version(version) => *version == current.version(),
    }
}

fn written(current: Option<&Stored>, want_previous: bool) -> Answer {
    let previous = match current {
        _ if !want_previous => Previous::NotAsked,
        None => Previous::Absent,
        Some(current) => Previous::Was(current.to_versioned()),
    };
    Answer::Written { previous }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::Versioned;
    use crate::kv::testing::{cas, cas_version, del, put, put_if_absent, versioned, with_previous};

    /// The key before a command, the answer, the key afterwards, and the rise of the revision.
    struct Case {
        found: Option<&'static str>,
        op: Op,
        answer: Answer,
        left: Option<(&'static str, u64, u64)>,
    }

    /// A store at revision 7 in which `k`, if present, was created at 5 and last changed at 7.
    fn store_with(found: Option<&str>) -> Store {
        let mut store = Store::default();
        for op in [put("x", "1"), put("x", "2"), put("x", "3"), put("x", "4")] {
            run(&mut store, &op);
        }
        for op in [put("k", "old"), put("x", "5"), put("k", found.unwrap_or("-"))] {
            run(&mut store, &op);
        }
        if found.is_none() {
            store.map.remove(b"k".as_slice());
        }
        assert_eq!(store.revision(), 7);
        store
    }

    fn at_k(store: &Store) -> Option<Versioned> {
        store.get(b"k").map(Stored::to_versioned)
    }

    fn run(store: &mut Store, op: &Op) -> Answer {
        let (answer, change) = store.decide(op);
        store.commit(change);
        answer
    }

    #[test]
    fn every_write_has_one_answer_and_one_effect() {
        let plain = || Answer::Written {
            previous: Previous::NotAsked,
        };
        let was = |value| Answer::Written {
            previous: Previous::Was(versioned(value, 5, 7)),
        };
        let absent = || Answer::Written {
            previous: Previous::Absent,
        };
        let failed = |current: Option<&str>| Answer::CasFailed {
            current: current.map(|value| versioned(value, 5, 7)),
        };
        let exists = |value| Answer::Exists {
            current: versioned(value, 5, 7),
        };
        #[rustfmt::skip]
        let table = [
            Case { found: None,      op: put("k", "b"),                              answer: plain(),          left: Some(("b", 8, 8)) },
            Case { found: Some("a"), op: put("k", "b"),                              answer: plain(),          left: Some(("b", 5, 8)) },
            // Writing the same value again is a change, so the version rises.
            Case { found: Some("a"), op: put("k", "a"),                              answer: plain(),          left: Some(("a", 5, 8)) },
            Case { found: None,      op: with_previous(put("k", "b")),               answer: absent(),         left: Some(("b", 8, 8)) },
            Case { found: Some("a"), op: with_previous(put("k", "b")),               answer: was("a"),         left: Some(("b", 5, 8)) },
            Case { found: None,      op: put_if_absent("k", "b"),                    answer: plain(),          left: Some(("b", 8, 8)) },
            Case { found: None,      op: with_previous(put_if_absent("k", "b")),     answer: absent(),         left: Some(("b", 8, 8)) },
            Case { found: Some("a"), op: put_if_absent("k", "b"),                    answer: exists("a"),      left: Some(("a", 5, 7)) },
            // The empty value is a value.
            Case { found: Some(""),  op: put_if_absent("k", "b"),                    answer: exists(""),       left: Some(("", 5, 7)) },
            Case { found: None,      op: del("k"),                                   answer: Answer::NotFound, left: None },
            Case { found: None,      op: with_previous(del("k")),                    answer: Answer::NotFound, left: None },
            Case { found: Some("a"), op: del("k"),                                   answer: plain(),          left: None },
            Case { found: Some("a"), op: with_previous(del("k")),                    answer: was("a"),         left: None },
            Case { found: Some("a"), op: cas("k", "a", "b"),                         answer: plain(),          left: Some(("b", 5, 8)) },
            Case { found: Some("a"), op: with_previous(cas("k", "a", "b")),          answer: was("a"),         left: Some(("b", 5, 8)) },
            Case { found: Some("a"), op: cas("k", "c", "b"),                         answer: failed(Some("a")), left: Some(("a", 5, 7)) },
            Case { found: None,      op: cas("k", "a", "b"),                         answer: failed(None),     left: None },
            // An absent key is not an empty value.
            Case { found: None,      op: cas("k", "", "b"),                          answer: failed(None),     left: None },
            Case { found: Some("a"), op: cas_version("k", 7, "b"),                   answer: plain(),          left: Some(("b", 5, 8)) },
            Case { found: Some("a"), op: cas_version("k", 5, "b"),                   answer: failed(Some("a")), left: Some(("a", 5, 7)) },
            Case { found: Some("a"), op: cas_version("k", 8, "b"),                   answer: failed(Some("a")), left: Some(("a", 5, 7)) },
            Case { found: None,      op: cas_version("k", 0, "b"),                   answer: failed(None),     left: None },
        ];
        for Case {
            found,
            op,
            answer,
            left,
        } in table
        {
            let mut store = store_with(found);
            let before = at_k(&store);
            assert_eq!(run(&mut store, &op), answer, "{op:?} on {found:?}");
            let left = left.map(|(value, created, version)| versioned(value, created, version));
            assert_eq!(at_k(&store), left, "{op:?} on {found:?}");
            let changed = before != left;
            assert_eq!(store.revision(), 7 + u64::from(changed), "{op:?} on {found:?}");
        }
    }

    #[test]
    fn a_version_never_repeats_also_after_deletion() {
        let mut store = Store::default();
        run(&mut store, &put("k", "a"));
        run(&mut store, &del("k"));
        run(&mut store, &put("k", "a"));
        assert_eq!(at_k(&store), Some(versioned("a", 3, 3)));
        assert_eq!(
            run(&mut store, &cas_version("k", 1, "stolen")),
            Answer::CasFailed {
                current: Some(versioned("a", 3, 3))
            }
        );
    }

    #[test]
    fn a_decision_that_is_not_committed_changes_nothing() {
        let mut store = store_with(Some("a"));
        let op = put("k", "b");
        let (_, change) = store.decide(&op);
        assert_eq!(store.revision_after(change), 8);
        assert_eq!(at_k(&store), Some(versioned("a", 5, 7)));
        store.commit(Change::Nothing);
        assert_eq!(store.revision(), 7);
    }

    #[test]
    fn a_stored_value_does_not_pin_the_batch_that_brought_it() {
        let batch = Bytes::from(vec![b'v'; 1 << 20]);
        let op = Op::Put {
            key: Bytes::from_static(b"k"),
            value: batch.slice(10..12),
            if_absent: false,
            want_previous: false,
        };
        let mut store = Store::default();
        run(&mut store, &op);
        drop(op);
        assert!(batch.is_unique(), "the store holds a slice of the batch");
    }
}
