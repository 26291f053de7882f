//! A second implementation of the store, as plain as possible: what each command and each read must answer.
//!
//! The nodes and the checker's reference state run the same code, so comparing them shows no mistake that all of them
//! make. This one shares nothing with it but the types. It keeps every value that a key ever had, so it can say what a
//! read of any slot must show.
//!
//! Not here: which writes run, and that none runs twice (`replies`).

mod actions;
mod effects;
mod elements;
mod emptied;
mod flushes;
mod leases;
mod loads;
mod provenance;
mod queries;
mod view;

pub(super) use view::PlainView;

use bytes::Bytes;
use flushes::Flushes;
use leases::{Lease, LeaseEvents};
use provenance::Provenances;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use synod_paxos::{Ballot, LogTime, Slot};
use synod_proto::kv::{Answer, ChangeCause, Command, Done, EntryContent, Expect, Op, Previous, Stamp, Versioned};

/// An entry expires at most this many keys. The keys of leases count too, but no run has that many.
const EXPIRED_KEYS_MAX: usize = 500;
/// A program, a flush or a prefix delete changes at most this many keys in one revision.
const REVISION_KEYS_MAX: usize = 1_024;

/// One value of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Item {
    /// Empty in a collection.
    value: Bytes,
    /// Its kind and elements.
    collection: Option<(u8, BTreeMap<Bytes, Bytes>)>,
    created: u64,
    version: u64,
    /// When it expires, and the number of the action that said so.
    expiry: Option<(LogTime, usize)>,
    /// The lease that `expiry` is from.
    lease: Option<Bytes>,
}

/// The kind of a collection, or the value of a string.
type NewValue = (Option<u8>, Bytes);

/// By key: the kind of a collection, and its subkeys with their values. A string has no kind, and one empty subkey.
pub(crate) type Contents = BTreeMap<Bytes, (Option<u8>, Vec<(Bytes, Bytes)>)>;

/// The store after each slot.
#[derive(Debug, Default)]
pub(super) struct Expected {
    present: BTreeMap<Bytes, Item>,
    /// All values of each key, by the slot that set or removed them.
    past: BTreeMap<Bytes, Vec<(Slot, Option<Item>)>>,
    /// The same by revision, without TTLs and elements.
    versions: BTreeMap<Bytes, BTreeMap<u64, Option<Item>>>,
    /// Each collection that a key has held before its present value, by key and version.
    former_collections: BTreeMap<(Bytes, u64), Item>,
    /// The key that changed, or the keys, at each revision, with the new value.
    pub(super) changes: Vec<(u64, Bytes, Option<NewValue>)>,
    /// The first and the last revision of each program that has taken several.
    pub(super) large_writes: Vec<(u64, u64)>,
    /// Revision and log time after each slot; the first is slot 1.
    slots: Vec<(u64, LogTime)>,
    slot: Slot,
    revision: u64,
    log_time: LogTime,
    unix_ms: u64,
    /// The protocol version in force; 0 stands for the first.
    version: u16,
    /// The highest ballot that has created an applied entry.
    ballot: Ballot,
    /// The keys whose expiry the last write has changed.
    new_ttls: BTreeSet<Bytes>,
    /// In the order of their grants.
    leases: Vec<Lease>,
    /// The leases after each slot that changed them.
    past_leases: Vec<(Slot, Vec<Lease>)>,
    pub(super) lease_events: LeaseEvents,
    /// The leases that the running write has revoked.
    revoked: BTreeSet<Bytes>,
    pub(super) provenances: Provenances,
    pub(super) flushes: Flushes,
    /// The number of parts that have continued a load. The next field counts those that found another version of the
    /// key.
    pub(super) continued_loads: u64,
    pub(super) overtaken_loads: u64,
}

impl Item {
    fn versioned(&self) -> Versioned {
        Versioned { value: self.value.clone(), created: self.created, version: self.version }
    }

    fn ttl_ms(&self, now: LogTime) -> Option<u64> {
        self.expiry.map(|(time, _)| time.0.saturating_sub(now.0))
    }
}

impl Expected {
    /// The next entry begins: log time advances, and keys and leases expire in order, each with a revision of its own.
    /// Then flushed keys are deleted. Returns false if the entry is void.
    pub(super) fn begin(&mut self, slot: Slot, stamp: Stamp, content: &EntryContent) -> bool {
        self.slot = slot;
        if stamp.ballot < self.ballot {
            return false;
        }

        self.flushes.meetings.leaders += u64::from(stamp.ballot > self.ballot && !self.flushes.keys.is_empty());
        self.ballot = stamp.ballot;
        self.log_time = self.log_time.max(stamp.time);
        self.unix_ms = content.unix_ms().unwrap_or(0);
        self.provenances.begin(content);
        if let EntryContent::Version(version, _) = content {
            self.version = self.version.max(*version);
        }

        // The tuples sort in the order of expiry: by time, keys (`false`) before leases (`true`), and then by index.
        let expiries = self.present.iter().chain(&self.flushes.keys).filter_map(|(key, item)| {
            let (time, index) = item.expiry.filter(|(time, _)| *time <= self.log_time && item.lease.is_none())?;
            Some((time, false, index, item.version, key.clone()))
        });
        let leases = self.leases.iter().enumerate().filter(|(_, lease)| lease.deadline <= self.log_time);
        let leases = leases.map(|(index, lease)| (lease.deadline, true, index, 0, lease.id.clone()));
        let mut due: Vec<_> = expiries.chain(leases).collect();
        due.sort_unstable();

        for (_, is_lease, _, _, name) in due.into_iter().take(EXPIRED_KEYS_MAX) {
            self.provenances.timeout = Some(if is_lease { ChangeCause::LeaseEnd } else { ChangeCause::Expiry });
            if is_lease {
                self.expire_lease(&name);
            } else {
                self.revision += 1;
                self.set(&name, None);
            }
        }
        self.provenances.timeout = None;

        if matches!(content, EntryContent::Commands { .. } | EntryContent::Authored { .. }) {
            self.delete_flushed(content.commands());
        }
        if let EntryContent::Grace(grace) = content {
            self.give_grace(*grace);
        }
        true
    }

    /// The entry ends.
    pub(super) fn end(&mut self) {
        self.slots.push((self.revision, self.log_time));
        if self.leases != self.leases_at(self.slot) {
            self.past_leases.push((self.slot, self.leases.clone()));
        }
    }

    /// The answer of a write that runs in the current entry, before its `later` commands.
    pub(super) fn run(&mut self, op: &Op, later: &[Command]) -> Done {
        self.new_ttls.clear();
        self.revoked.clear();

        let answer = match op {
            Op::Open | Op::Close => unreachable!("{} changes no key", op.name()),
            Op::Settle | Op::Release => Answer::Never,
            Op::Program(_) | Op::LeaderLoad(_) => unreachable!("no entry has a program"),
            Op::DelPrefix { prefix } => return self.delete_prefix(prefix, later),
            Op::Load(load) => self.load(load),
            Op::Effects(effects) => self.effects(effects, later),
            Op::Txn(txn) => Answer::Txn(self.txn(txn)),
            Op::Put { key, value, if_absent, want_previous } => match self.present.get(key) {
                Some(current) if *if_absent => Answer::Exists { current: current.versioned() },
                _ => self.replace(key, Some(value), *want_previous),
            },
            Op::Del { key, want_previous } => match self.present.get(key) {
                Some(_) => self.replace(key, None, *want_previous),
                None => Answer::NotFound,
            },
            Op::Cas { key, expect, value, want_previous } => {
                let current = self.present.get(key);
                let is_expected = current.is_some_and(|current| match expect {
                    Expect::Value(value) => current.value == *value,
                    Expect::Version(version) => current.version == *version,
                });
                if is_expected {
                    self.replace(key, Some(value), *want_previous)
                } else {
                    Answer::CasFailed { current: current.map(Item::versioned) }
                }
            }
        };

        Done { slot: self.slot, revision: self.revision, answer }
    }

    /// Sets or removes a key, with the next revision.
    fn replace(&mut self, key: &Bytes, value: Option<&Bytes>, want_previous: bool) -> Answer {
        self.revision += 1;
        let before = self.present.get(key).cloned();
        let item = value.map(|value| Item {
            value: value.clone(),
            collection: None,
            created: before.as_ref().map_or(self.revision, |before| before.created),
            version: self.revision,
            expiry: None,
            lease: None,
        });
        self.set(key, item);

        let previous = match before {
            _ if !want_previous => Previous::NotAsked,
            None => Previous::Absent,
            Some(before) => Previous::Was(before.versioned()),
        };
        Answer::Written { previous }
    }

    /// Sets or removes a key at the current revision, and records the change for the checks of reads and watches.
    fn set(&mut self, key: &Bytes, item: Option<Item>) {
        self.note_provenance(key, item.as_ref());
        if self.flushes.keys.contains_key(key) {
            self.flushes.deletes.insert((self.revision, key.clone()));
        }

        let expiry_of = |item: Option<&Item>| Some(item?.expiry?.0);
        if expiry_of(item.as_ref()) != expiry_of(self.present.get(key)) {
            self.new_ttls.insert(key.clone());
        }

        let before = match &item {
            Some(item) => self.present.insert(key.clone(), item.clone()),
            None => self.present.remove(key).or_else(|| self.flushes.keys.remove(key)),
        };
        if let Some(before) = before.filter(|before| before.collection.is_some()) {
            self.former_collections.insert((key.clone(), before.version), before);
        }

        let kind = |item: &Item| item.collection.as_ref().map(|(kind, _)| *kind);
        let value = item.as_ref().map(|item| (kind(item), item.value.clone()));
        let old = item.as_ref().map(|item| Item {
            value: item.value.clone(),
            collection: kind(item).map(|kind| (kind, BTreeMap::new())),
            expiry: None,
            lease: None,
            ..*item
        });
        self.versions.entry(key.clone()).or_default().insert(self.revision, old);
        self.changes.push((self.revision, key.clone(), value));
        self.remember(key, item);
    }

    /// Notes what reads of the current slot show of `key`.
    fn remember(&mut self, key: &Bytes, item: Option<Item>) {
        let past = self.past.entry(key.clone()).or_default();
        match past.last_mut().filter(|(slot, _)| *slot == self.slot) {
            Some((_, last)) => *last = item,
            None => past.push((self.slot, item)),
        }
    }

    /// The version of a key that expires by itself, its expiry, and the log time until then.
    pub(super) fn ttl_of(&self, key: &Bytes) -> Option<(u64, LogTime, Duration)> {
        let item = self.present.get(key).filter(|item| item.lease.is_none())?;
        let left = Duration::from_millis(item.ttl_ms(self.log_time)?);
        Some((item.version, item.expiry?.0, left))
    }

    /// Whether the last write has changed the expiry of `key`.
    pub(super) fn has_new_ttl(&self, key: &Bytes) -> bool {
        self.new_ttls.contains(key)
    }

    /// All keys with their values.
    pub(super) fn contents(&self) -> Contents {
        let content = |item: &Item| match &item.collection {
            Some((kind, elements)) => (Some(*kind), Vec::from_iter(elements.clone())),
            None => (None, vec![(Bytes::new(), item.value.clone())]),
        };
        self.present.iter().map(|(key, item)| (key.clone(), content(item))).collect()
    }

    /// Number of stored keys, and the revision.
    pub(super) fn summary(&self) -> (usize, u64) {
        (self.present.len() + self.flushes.keys.len(), self.revision)
    }
}
