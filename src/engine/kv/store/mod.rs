//! The ordered map with its revisions. Invariants:
//! * `revision-counts-changes`: The revision rises by one with each command that changed a key and with each key that
//!   expired, or lease that expired with keys, and never otherwise. A transaction counts if an action has set or
//!   removed a key, also if a later one undid it. A program may take several revisions ([`staged`]).
//! * `version-never-repeats`: `created <= version <= revision` for every key. Every command that changes a key takes a
//!   new revision, so no two of them leave the same version, also after a deletion.
//!
//! A write has two steps. [`Store::decide`] finds the answer and changes nothing. [`Store::commit`] makes the change.
//! In between, the session decides whether it can keep the answer ([`crate::kv::clients::session`]).
//!
//! While a snapshot is written, [`Store::commit`] keeps the old version of each key that it changes before the snapshot
//! has reached it ([`cut`]).
//!
//! Not here: sessions and repeated writes; the actions of transactions ([`txn::actions`]).

pub(super) mod calendar;
mod cut;
pub mod databases;
pub(super) mod draft;
mod expiries;
pub(super) mod leases;
mod staged;
pub(super) mod txn;

use crate::kv::collection::Collection;
use crate::kv::collection::tree::Garbage;
use crate::kv::data::content;
use crate::kv::data::expiry::{Expiry, LeaseNumber};
use crate::kv::data::found::Found;
use crate::kv::data::item::{CollectionHead, ItemRef, LeaseHead};
use crate::kv::data::mark::Mark;
use crate::kv::data::stored::Stored;
use crate::kv::digest::Digest;
use crate::kv::history::changes::{Changes as RecentChanges, Recorded};
use crate::kv::history::old_values::{Event, EventKind, History, Version};
use crate::kv::tables::key::Key;
use crate::kv::tables::key_table::KeyTable;
use crate::kv::tables::ordered_map::{OrderedMap, Place};
use bytes::Bytes;
use calendar::Calendar;
use cut::MapCut;
use databases::{KeyCount, KeyCounts};
use draft::{Content, Draft, Staging};
use expiries::Expiries;
use leases::Leases;
use std::collections::BTreeSet;
use std::ops::Bound;
use synod_paxos::ids::LogTime;
use synod_proto::kv::ChangeCause;
use synod_proto::kv::command::{Answer, Command, Expect, Op, Previous, Refusal, ValueRef};
use txn::actions::Changes;

/// Keys and values, with the revisions of each key and of the whole map.
#[derive(Clone, Debug, Default)]
pub(super) struct Store {
    map: OrderedMap<Key, Stored>,
    expiries: Expiries,
    leases: Leases,
    /// Not part of the replicated state.
    pub(super) recent: RecentChanges,
    /// Nor is this.
    pub(super) history: History,
    revision: u64,
    pub(super) calendar: Calendar,
    totals: Totals,
    cut: Option<MapCut>,
    /// Large collections that are no longer used.
    pub(super) garbage: Garbage,
    /// Since it was last taken.
    pub(super) work: Work,
    /// Always empty. Each program reuses its allocation.
    pub(super) staging: KeyTable<Staging>,
}

/// What the store has done.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Work {
    /// Keys that were set, removed or expired.
    pub(crate) keys: u64,
    /// Bytes of the strings that were stored, or built and replaced within one command.
    pub(crate) bytes: u64,
}

/// Sums over all keys.
#[derive(Clone, Copy, Debug, Default)]
struct Totals {
    /// Size of the keys, values and elements.
    bytes: u64,
    collections: u64,
    elements: u64,
    /// The sum of their digests.
    content: u64,
    databases: KeyCounts,
}

/// What the expiry of a key or lease has removed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Expired {
    pub(super) keys: u64,
    /// Bytes of their strings.
    pub(super) bytes: usize,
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
        Store { map: OrderedMap::seeded(seed), staging: KeyTable::seeded(seed), ..Store::default() }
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

    /// A turn begins.
    pub(super) fn on_turn(&mut self, now: synod_paxos::time::Time) {
        self.recent.on_turn(now);
    }

    pub(super) fn leases(&self) -> &Leases {
        &self.leases
    }

    /// When a key of this store expires; `None`: never.
    pub(super) fn deadline(&self, stored: &Stored) -> Option<LogTime> {
        stored.lifetime().map(|lifetime| self.leases.deadline(lifetime))
    }

    /// Whether the TTL of a key of this store has passed at `now`.
    pub(super) fn is_due(&self, stored: &Stored, now: LogTime) -> bool {
        self.deadline(stored).is_some_and(|deadline| deadline <= now)
    }

    /// A key of this store as a program sees it.
    pub(super) fn found<'s>(&self, stored: &'s Stored) -> Found<'s> {
        self.leases.found(stored.content(), stored.lifetime())
    }

    /// A key of this store as the history would keep it.
    pub(super) fn version_of<'s>(&'s self, stored: &'s Stored) -> Version<'s> {
        Version { state: stored.state(), mark: stored.mark(), term: self.calendar.term_of(stored, &self.leases) }
    }

    /// When the lease with this serial and id expires, as a Unix time; `None`: it has ended.
    pub(super) fn lease_date(&self, serial: u64, id: &[u8]) -> Option<u64> {
        let lease = self.leases.find(id).filter(|lease| lease.serial == serial)?;
        Some(self.calendar.date_of(lease.head.deadline))
    }

    /// Number of keys that expire, by themselves or with a lease.
    pub(super) fn expiring_keys(&self) -> usize {
        self.expiries.len() + self.leases.attached_keys()
    }

    /// When the first key or lease expires.
    pub(crate) fn first_expiry(&self) -> Option<LogTime> {
        match (self.expiries.first_time(), self.leases.first()) {
            (Some(key), Some((lease, _))) => Some(key.min(lease)),
            (key, lease) => key.or(lease.map(|(deadline, _)| deadline)),
        }
    }

    /// When the last key without a lease expires.
    pub(super) fn last_expiry(&self) -> Option<LogTime> {
        self.expiries.last_time()
    }

    /// The number of keys that are due at `now`, or `limit` if there are more.
    pub(super) fn count_due(&self, now: LogTime, limit: usize) -> usize {
        (self.expiries.count_due(now, limit) + self.leases.count_due(now, limit)).min(limit)
    }

    /// The revision of the last change.
    pub(super) fn revision(&self) -> u64 {
        self.revision
    }

    /// Number of keys.
    pub(super) fn keys(&self) -> usize {
        self.map.len()
    }

    pub(super) fn key_counts(&self) -> &KeyCounts {
        &self.totals.databases
    }

    /// Bytes of all keys and values.
    pub(super) fn bytes(&self) -> u64 {
        self.totals.bytes
    }

    /// Number of keys that hold a collection.
    pub(super) fn collections(&self) -> u64 {
        self.totals.collections
    }

    /// Number of the elements of all collections.
    pub(super) fn elements(&self) -> u64 {
        self.totals.elements
    }

    /// The digest of the map and the leases, whatever its history.
    pub(super) fn content(&self) -> u64 {
        let last_change = content::of_last_change(self.calendar.last_change_ms());
        self.totals.content.wrapping_add(self.leases.content()).wrapping_add(last_change)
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
    pub(super) fn decide<'a, B: AsRef<[u8]>>(&self, op: &'a Op<B>) -> Result<(Answer, Change<'a>), Refusal> {
        Ok(match op {
            // A plain put ignores the present value, so only the commit searches for the key.
            Op::Put { key, value, if_absent: false, want_previous: false } => {
                (written(None, false)?, Change::set(key, value))
            }
            Op::Put { key, value, if_absent, want_previous } => match self.get_string(key.as_ref())? {
                Some(current) if *if_absent => (Answer::Exists { current: current.to_kept() }, Change::Nothing),
                current => (written(current, *want_previous)?, Change::set(key, value)),
            },
            Op::Del { key, want_previous } => match self.get(key.as_ref()) {
                Some(current) if *want_previous && current.collection().is_some() => return Err(Refusal::WrongType),
                None => (Answer::NotFound, Change::Nothing),
                current => (written(current, *want_previous)?, Change::Remove { key: key.as_ref() }),
            },
            Op::Cas { key, expect, value, want_previous } => match self.get_string(key.as_ref())? {
                Some(current) if is_met(expect, current) => {
                    (written(Some(current), *want_previous)?, Change::set(key, value))
                }
                current => (Answer::CasFailed { current: current.map(Stored::to_kept) }, Change::Nothing),
            },
            Op::Open | Op::Close | Op::Settle | Op::Txn(_) | Op::Program(_) | Op::Effects(_) | Op::Load(_) => {
                unreachable!("{} is not a single change of the store", op.name())
            }
        })
    }

    /// The value of `key`, for a request that reads it.
    pub(super) fn get_string(&self, key: &[u8]) -> Result<Option<&Stored>, Refusal> {
        match self.get(key) {
            Some(stored) if stored.collection().is_some() => Err(Refusal::WrongType),
            stored => Ok(stored),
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
            Change::Set { key, value } => self.set(key, value, None, None, false),
            Change::Remove { key } => {
                let is_removed = self.remove(key, Calendar::mark_write);
                assert!(is_removed, "a removal was decided for a key that is there");
            }
        }
    }

    /// Makes the changes of a transaction, with one revision for all of them.
    pub(super) fn commit_all(&mut self, changes: &Changes<'_>) {
        self.revision += u64::from(!changes.keys.is_empty());
        self.work.bytes += changes.replaced_bytes as u64;
        for (id, head) in changes.leases.remaining() {
            self.leases.set(id, head);
        }
        let revoked = BTreeSet::from_iter(changes.leases.revoked());
        for (key, change) in &changes.keys {
            match change {
                Some(new) => self.set(key, &new.value, new.collection.clone(), new.expiry, new.is_new),
                None if !revoked.is_empty() && self.lease_of(key).is_some_and(|lease| revoked.contains(&lease)) => {
                    self.remove(key, Calendar::mark_revocation);
                }
                // A transaction may create a key and remove it.
                None => drop(self.remove(key, Calendar::mark_write)),
            }
        }
        revoked.into_iter().for_each(|number| self.leases.remove(number));
    }

    fn lease_of(&self, key: &[u8]) -> Option<LeaseNumber> {
        self.get(key)?.lifetime()?.lease()
    }

    /// A draft of `key`, which must be followed by [`Store::commit_draft`]. A collection is moved out of the map, so that
    /// changing it copies nothing, unless a snapshot needs it.
    pub(super) fn lend(&mut self, key: &[u8]) -> Option<Draft> {
        let stored = self.map.get_mut(key)?;
        if stored.collection().is_none() || self.cut.as_ref().is_some_and(|cut| cut.needs(key, stored)) {
            return Some(Draft::of(stored));
        }
        self.totals.subtract(key, stored);
        let content = Content::Collection(stored.take_collection()?);
        self.totals.add(key, stored);
        let lifetime = stored.lifetime();
        Some(Draft { content, lifetime })
    }

    /// Makes one change of a program or a load. `None` removes the key. `is_new`: as in [`Store::set`].
    pub(super) fn commit_draft(
        &mut self,
        key: &[u8],
        changed: Option<(Content, Option<Expiry>)>,
        is_new: bool,
        takes_revision: bool,
    ) {
        self.revision += u64::from(takes_revision);
        match changed {
            Some((Content::String(value), expiry)) => self.set(key, &value, None, expiry, is_new),
            Some((Content::Collection(collection), expiry)) => self.set(key, b"", Some(collection), expiry, is_new),
            None if self.remove(key, Calendar::mark_write) => {}
            // The program created the key and removed it. A transaction that watches it must notice that.
            None => {
                let mark = self.calendar.mark_write();
                self.note_removal(key, mark, None);
            }
        }
    }

    /// The last change came from a program.
    pub(super) fn note_program(&mut self) {
        self.recent.note_program();
    }

    /// Removes the first key or lease that is due at `now`, and adds that to `digest`. A key goes before a lease with the
    /// same deadline.
    pub(super) fn expire_next(&mut self, now: LogTime, digest: &mut Digest) -> Option<Expired> {
        let lease = self.leases.first().filter(|(deadline, _)| *deadline <= now);
        match self.expiries.due(lease.map_or(now, |(deadline, _)| deadline)) {
            Some(place) => {
                let key = self.map.at(place).0.clone();
                let expired = self.expire_key(&key, now, digest);
                assert!(expired.is_some(), "expire-in-order: a key is listed as due at {}, and is not", now.0);
                expired
            }
            None => lease.map(|(_, number)| self.end_lease(number, digest)),
        }
    }

    /// As [`Store::expire_next`], for this key, or for its lease with all keys.
    pub(super) fn expire_key(&mut self, key: &[u8], now: LogTime, digest: &mut Digest) -> Option<Expired> {
        let stored = self.get(key).filter(|stored| self.is_due(stored, now))?;
        if let Some(number) = stored.lifetime().and_then(|lifetime| lifetime.lease()) {
            return Some(self.end_lease(number, digest));
        }
        let bytes = stored.value().len();
        digest.key_expired(key);
        self.revision += 1;
        self.remove(key, |calendar| calendar.mark_expiry(ChangeCause::Expiry));
        self.recent.note_expiry();
        Some(Expired { keys: 1, bytes })
    }

    /// As [`Store::expire_next`], for the lease with this id.
    pub(super) fn expire_lease(&mut self, id: &[u8], now: LogTime, digest: &mut Digest) -> Option<Expired> {
        let head = self.leases.find(id).map(|lease| lease.head)?;
        (head.deadline <= now).then(|| self.end_lease(head.number, digest))
    }

    /// `lease-ends-whole`.
    fn end_lease(&mut self, number: LeaseNumber, digest: &mut Digest) -> Expired {
        digest.lease_expired(number.0);
        let keys: Vec<Key> = self.leases.keys(number, b"").cloned().collect();
        self.revision += u64::from(!keys.is_empty());
        let mut bytes = 0;
        for key in &keys {
            bytes += self.get(key).map_or(0, |stored| stored.value().len());
            self.remove(key, |calendar| calendar.mark_expiry(ChangeCause::LeaseEnd));
            self.recent.note_expiry();
        }
        self.leases.remove(number);
        let keys = keys.len() as u64;
        Expired { keys, bytes }
    }

    fn note_removal(&mut self, key: &[u8], mark: Mark, old: Option<&Stored>) {
        self.recent.push((self.revision, mark), key.into(), None);
        let old = old.map(|old| (old, self.calendar.term_of(old, &self.leases)));
        self.history.push(Event { revision: self.revision, mark, kind: EventKind::Removal }, key, old);
    }

    /// Returns false if the key is absent.
    fn remove(&mut self, key: &[u8], mark: fn(&mut Calendar) -> Mark) -> bool {
        let Some((old, place)) = self.map.remove(key) else {
            return false;
        };
        self.work.keys += 1;
        let mark = mark(&mut self.calendar);
        self.note_removal(key, mark, Some(&old));
        self.totals.subtract(key, &old);
        assert!(
            !self.map.is_empty() || self.totals.bytes == 0,
            "totals-match-contents: {} bytes without a key",
            self.totals.bytes
        );
        if !self.expiries.is_empty() {
            self.unlist(&old);
            self.note_moved(place);
        }
        if let Some(expiry) = old.expiry().filter(|expiry| expiry.is_leased()) {
            self.leases.reattach(&key.into(), Some(expiry), None);
        }
        self.release(key, old);
        true
    }

    /// Keeps the old version of a key for a snapshot, or frees it.
    fn release(&mut self, key: &[u8], old: Stored) {
        if let Some(cut) = self.cut.as_mut().filter(|cut| cut.needs(key, &old)) {
            cut.keep(key, old);
        } else if let Some(collection) = old.into_collection() {
            collection.retire(&mut self.garbage);
        }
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

    /// Sets a key to `collection`, or else to `value`. `is_new`: the key counts as created now, also if it existed before.
    fn set(&mut self, key: &[u8], value: &[u8], collection: Option<Collection>, expiry: Option<Expiry>, is_new: bool) {
        let (version, kind) = (self.revision, collection.as_ref().map(Collection::kind));
        self.work = Work { keys: self.work.keys + 1, bytes: self.work.bytes + value.len() as u64 };
        let mut new = ValueRef { value, created: version, version };
        let mark = self.calendar.mark_write();
        let event = Event { revision: version, mark, kind: EventKind::Set };
        let Some(place) = self.map.find(key) else {
            let stored = stored(key, new, collection, expiry, mark);
            self.history.push(event, key, None);
            self.totals.add(key, &stored);
            let key = Key::from(key);
            self.recent.push((version, mark), key.clone(), Some(value));
            self.recent.note_collection(kind);
            self.recent.note_creation();
            let place = self.map.insert(key, stored);
            if let Some(expiry) = expiry {
                self.expiries.set(expiry, version, place);
                self.leases.reattach(self.map.at(place).0, None, Some(expiry));
            }
            return;
        };
        self.recent.push((version, mark), self.map.at(place).0.clone(), Some(value));
        self.recent.note_collection(kind);
        if self.leases.len() > 0 {
            let (key, present) = self.map.at(place);
            self.leases.reattach(key, present.expiry(), expiry);
        }
        let present = self.map.at_mut(place);
        assert!(present.version() < version, "version-never-repeats: version {version} after {}", present.version());
        self.history.push(event, key, Some((present, self.calendar.term_of(present, &self.leases))));
        if !is_new {
            new.created = present.created();
        }
        self.totals.subtract(key, present);
        if let Some(before) = present.expiry() {
            self.expiries.remove(before, present.version());
        }
        if let Some(expiry) = expiry {
            self.expiries.set(expiry, version, place);
        }
        if self.cut.is_none() && present.collection().is_none() {
            match collection {
                Some(collection) => {
                    let (head, digest) = head_and_digest(key, &collection, new, expiry, mark);
                    present.replace_by_collection(collection, &head, digest);
                }
                None => present.replace(new, expiry, content::of_key(key, new, expiry, mark)),
            }
            present.set_mark(mark);
            return self.totals.add(key, present);
        }
        let old = std::mem::replace(present, stored(key, new, collection, expiry, mark));
        self.totals.add(key, present);
        self.release(key, old);
    }

    /// Begins a snapshot of the present leases and keys. Ends an earlier one.
    pub(super) fn begin_cut(&mut self) {
        self.end_cut();
        self.cut = Some(MapCut::new(self.revision));
        self.leases.begin_cut();
    }

    /// The leases, and then the keys as by [`MapCut::next`]. The snapshot ends after its last item.
    pub(super) fn next_of_cut(&mut self, bytes_max: usize, give: &mut dyn FnMut(ItemRef<'_>) -> usize) -> bool {
        if self.leases.next_of_cut(bytes_max, give) {
            return true;
        }
        let Some(cut) = &mut self.cut else { return false };
        let has_more = cut.next(&self.map, &mut self.garbage, bytes_max, give);
        if !has_more {
            self.cut = None;
        }
        has_more
    }

    /// Ends a snapshot early.
    pub(super) fn end_cut(&mut self) {
        self.leases.end_cut();
        if let Some(cut) = self.cut.take() {
            cut.retire(&mut self.garbage);
        }
    }

    /// Loads a lease from a snapshot. Returns false if it cannot follow the earlier ones.
    pub(super) fn load_lease(&mut self, id: &[u8], head: LeaseHead) -> bool {
        let is_new = head.number >= self.leases.next_number() && self.leases.find(id).is_none();
        if is_new {
            self.leases.set(id, head);
        }
        is_new
    }

    /// Loads keys from a snapshot, after their leases.
    pub(super) fn load(&mut self, keys: impl Iterator<Item = (Key, Stored)>) {
        let (totals, expiries, leases) = (&mut self.totals, &mut self.expiries, &mut self.leases);
        let first = self.map.len();
        self.map.extend(keys.enumerate().map(|(at, (key, value))| {
            totals.add(&key, &value);
            if let Some(expiry) = value.expiry() {
                expiries.set(expiry, value.version(), (first + at) as Place);
                leases.reattach(&key, None, Some(expiry));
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
        self.history.begin_after(revision, self.calendar.last_change_ms());
    }

    /// The highest key.
    pub(super) fn last_key(&self) -> Option<&[u8]> {
        self.map.last_key().map(|key| &**key)
    }

    /// Frees a part of a store that is no longer used. Returns whether anything is left.
    pub(super) fn discard(&mut self, keys: usize) -> bool {
        let garbage = &mut self.garbage;
        if garbage.step() {
            return true;
        }
        let mut free = |stored: Stored| stored.into_collection().into_iter().for_each(|old| old.retire(garbage));
        self.expiries.discard(keys)
            || self.leases.discard(keys)
            || self.map.discard(keys, &mut free)
            || !self.garbage.is_empty()
    }
}

impl Totals {
    fn add(&mut self, key: &[u8], stored: &Stored) {
        let (bytes, elements) = stored.size();
        self.bytes += key.len() as u64 + bytes;
        self.collections += u64::from(stored.collection().is_some());
        self.elements += elements;
        self.content = self.content.wrapping_add(stored.digest());
        let count = self.database_of(key);
        count.keys += 1;
        count.expiring += u64::from(stored.expiry().is_some());
    }

    fn subtract(&mut self, key: &[u8], stored: &Stored) {
        let (bytes, elements) = stored.size();
        self.bytes -= key.len() as u64 + bytes;
        self.collections -= u64::from(stored.collection().is_some());
        self.elements -= elements;
        self.content = self.content.wrapping_sub(stored.digest());
        let count = self.database_of(key);
        count.keys -= 1;
        count.expiring -= u64::from(stored.expiry().is_some());
    }

    fn database_of(&mut self, key: &[u8]) -> &mut KeyCount {
        &mut self.databases[usize::from(databases::split(key).0)]
    }
}

/// The map's entry for `collection`, or else for the string in `value`, with its digest.
pub(super) fn stored(
    key: &[u8],
    value: ValueRef<'_>,
    collection: Option<Collection>,
    expiry: Option<Expiry>,
    mark: Mark,
) -> Stored {
    let mut stored = match collection {
        None => Stored::new(value, expiry, content::of_key(key, value, expiry, mark)),
        Some(collection) => {
            let (head, digest) = head_and_digest(key, &collection, value, expiry, mark);
            Stored::of_collection(collection, &head, digest)
        }
    };
    stored.set_mark(mark);
    stored
}

fn head_and_digest(
    key: &[u8],
    of: &Collection,
    value: ValueRef<'_>,
    expiry: Option<Expiry>,
    mark: Mark,
) -> (CollectionHead, u64) {
    let head = CollectionHead::of(of, value, expiry);
    let digest = content::of_collection(key, &head, mark, of.sum());
    (head, digest)
}

fn is_met(expect: &Expect<impl AsRef<[u8]>>, current: &Stored) -> bool {
    match expect {
        Expect::Value(value) => *value.as_ref() == *current.value(),
        Expect::Version(version) => *version == current.version(),
    }
}

fn written(current: Option<&Stored>, want_previous: bool) -> Result<Answer, Refusal> {
    if want_previous && current.is_some_and(Stored::is_large) {
        return Err(Refusal::TooLarge);
    }
    let previous = match current {
        _ if !want_previous => Previous::NotAsked,
        None => Previous::Absent,
        Some(current) => Previous::Was(current.to_versioned()),
    };
    Ok(Answer::Written { previous })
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
        let (answer, change) = store.decide(op).expect("the key holds a string");
        store.commit(change);
        answer
    }

    #[test]
    fn every_write_has_one_answer_and_one_effect() {
        let plain = || Answer::Written { previous: Previous::NotAsked };
        let was = |value| Answer::Written { previous: Previous::Was(versioned(value, 5, 7)) };
        let absent = || Answer::Written { previous: Previous::Absent };
        let failed = |current: Option<&str>| Answer::CasFailed { current: current.map(|value| versioned(value, 5, 7)) };
        let exists = |value| Answer::Exists { current: versioned(value, 5, 7) };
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
        for Case { found, op, answer, left } in table {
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
            Answer::CasFailed { current: Some(versioned("a", 3, 3)) }
        );
    }

    #[test]
    fn a_decision_that_is_not_committed_changes_nothing() {
        let mut store = store_with(Some("a"));
        let op = put("k", "b");
        let (_, change) = store.decide(&op).expect("the key holds a string");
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
