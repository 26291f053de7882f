//! The history as clients get it: changes with both of their values, the details of a key, and the revision at a time.
//!
//! Not here: the records (`history::old_values`), and pages at an old revision (`old_read`).

use crate::kv::data::stored::Stored;
use crate::kv::data::string_ref::StringRef;
use crate::kv::history::changes::Recorded;
use crate::kv::history::old_values::{EventKind, Record, Term, Version, record_bytes};
use crate::kv::state::State;
use bytes::Bytes;
use synod_proto::kv::command::ValueRef;
use synod_proto::kv::history::{KeyState, TRANSITION_HEAD_BYTES, encode_transition};
use synod_proto::kv::typed::push_tagged;
use synod_proto::kv::{Details, Emptied, Expires, KeyChange, WriteSpan};

/// A change in the history. [`State::step`] looks up its new value.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PastChange<'a>(Record<'a>);

/// A change with the key before and after it.
#[derive(Debug)]
pub(crate) struct Step<'a> {
    record: Record<'a>,
    current: Option<Version<'a>>,
    /// Encoded; empty if they are not wanted.
    details: Vec<u8>,
}

/// Why a node cannot name the revision at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NoRevision {
    Compacted,
    /// The changes up to then have no times.
    Untimed,
}

impl<'a> PastChange<'a> {
    /// The revision of the change, and its key.
    pub(crate) fn position(self) -> (u64, &'a [u8]) {
        self.0.position()
    }
}

impl Step<'_> {
    /// About the memory of [`Step::into_change`].
    pub(crate) fn bytes(&self) -> usize {
        let values = self.record.previous().into_iter().chain(self.current).map(|it| it.string.len());
        let head_bytes = size_of::<KeyChange>() + TRANSITION_HEAD_BYTES + self.details.len();
        head_bytes + self.record.position().1.len() + values.sum::<usize>()
    }

    pub(crate) fn into_change(self) -> KeyChange {
        let versions = [self.record.previous(), self.current];
        let joined = versions.map(|version| version.map(|version| (version, version.string.contiguous())));
        let [previous, current] = joined.each_ref().map(|joined| {
            let (Version { created, version, collection, .. }, value) = joined.as_ref()?;
            Some(KeyState { value: ValueRef { value, created: *created, version: *version }, collection: *collection })
        });

        let value = match encode_transition(previous, current) {
            transition if self.details.is_empty() => transition,
            transition => [&self.details, &transition[..]].concat().into(),
        };
        let (revision, key) = self.record.position();
        KeyChange { revision, key: Bytes::copy_from_slice(key), value: Some(value) }
    }
}

impl State {
    /// The revision after which the history has all changes. It may lie in the middle of a write.
    pub fn oldest_revision(&self) -> u64 {
        self.store().history.oldest(self.revision())
    }

    /// The write that has `revision`, as far as this node remembers it. A replay knows the writes of its last entry.
    pub fn write_of(&self, revision: u64) -> WriteSpan {
        self.store().writes.of(revision)
    }

    /// The remembered writes that end after `revision` and are not [`WriteSpan::single`], in order.
    pub(crate) fn writes_after(&self, revision: u64) -> impl Iterator<Item = WriteSpan> {
        self.store().writes.after(revision)
    }

    /// The ranges that were emptied after `revision`, in order, as far as [`State::changes_after`] reaches.
    pub(crate) fn emptied_after(&self, revision: u64) -> impl Iterator<Item = &Emptied> {
        self.store().recent.emptied_after(revision)
    }

    /// The memory that old values take.
    pub fn history_bytes(&self) -> usize {
        self.store().history.bytes()
    }

    /// The most that the history takes for a change that deletes or replaces this key, without a collection's elements.
    pub fn history_cost_bytes(&self, stored: &Stored) -> usize {
        record_bytes(stored, self.store().version_of(stored).term)
    }

    /// The history keeps all of the next changes while their [costs](State::history_cost_bytes) add up to at most this.
    pub fn history_capacity_bytes(&self) -> usize {
        self.store().history.capacity_bytes()
    }

    /// The changes after `revision`, in order; `None`: it is before [`State::oldest_revision`].
    pub(crate) fn past_changes(&self, revision: u64) -> Option<impl Iterator<Item = PastChange<'_>>> {
        (revision >= self.oldest_revision()).then(|| self.store().history.since((revision + 1, &[])).map(PastChange))
    }

    /// The history's record of this recent change; `None`: it was dropped.
    pub(crate) fn past_change(&self, change: &Recorded) -> Option<PastChange<'_>> {
        let record = self.store().history.record(change.revision(), change.key())?;
        if change.revision() <= self.oldest_revision() {
            return None;
        }
        Some(PastChange(record))
    }

    /// Finds the values of a change. `None`: that needs further calls of [`State::link_history`].
    pub(crate) fn step<'a>(&'a self, PastChange(record): PastChange<'a>, has_details: bool) -> Option<Step<'a>> {
        let store = self.store();
        let event = record.event();
        let (_, key) = record.position();
        // The value that the change has set is in the store if the key has not changed since. Otherwise it is what the
        // key's next change has replaced.
        let current = match store.get(key) {
            _ if event.kind == EventKind::Removal => None,
            Some(stored) if stored.version() == event.revision => Some(store.version_of(stored)),
            _ => {
                let next = store.history.record(record.link()?, key).and_then(Record::previous);
                Some(next.expect("history-lists-what-it-shows: a link leads to no record"))
            }
        };

        let mut details = Vec::new();
        if has_details {
            let expires = current.map(|version| self.expires(version.term));
            Details::new(self.users().provenance(event.mark), expires).encode(&mut details);
            record.previous().map(|version| self.details(version)).unwrap_or_default().encode(&mut details);
        }
        Some(Step { record, current, details })
    }

    /// The Unix time of the last change, in milliseconds; 0: it has none.
    pub(crate) fn last_change_ms(&self) -> u64 {
        self.store().calendar.last_change_ms()
    }

    /// The revision of the store at this Unix time.
    pub(crate) fn revision_at(&self, unix_ms: u64) -> Result<u64, NoRevision> {
        let (last_ms, next) = self.store().history.around(unix_ms).ok_or(NoRevision::Compacted)?;
        match next.map_or(self.revision(), |next| next - 1) {
            1.. if last_ms == 0 => Err(NoRevision::Untimed),
            revision => Ok(revision),
        }
    }

    /// The value of an entry in a page with details.
    pub(super) fn detailed_value(&self, version: Version<'_>) -> Bytes {
        with_details(&self.details(version), Some((version.collection, version.string)))
    }

    /// The value of a change in a watch with details, but without previous values.
    pub(crate) fn detailed_change(&self, change: &Recorded) -> Bytes {
        let details = Details::new(self.users().provenance(change.mark()), None);
        with_details(&details, change.string().map(|string| (change.collection(), string)))
    }

    /// What would be left of a key's TTL at `unix_ms`, if the key had stayed.
    pub(super) fn ttl_ms_at(&self, term: Term<'_>, unix_ms: u64) -> Option<u64> {
        let date = match term {
            Term::Never => return None,
            Term::Date(date) => date,
            Term::Lease(serial, id) => self.store().lease_date(serial, id).unwrap_or(0),
        };
        Some(date.saturating_sub(unix_ms))
    }

    fn details(&self, version: Version<'_>) -> Details {
        Details::new(self.users().provenance(version.mark), Some(self.expires(version.term)))
    }

    fn expires(&self, term: Term<'_>) -> Expires {
        match term {
            Term::Never => Expires::Never,
            Term::Date(unix_ms) => Expires::At(unix_ms),
            Term::Lease(serial, id) => match self.store().lease_date(serial, id) {
                Some(_) => Expires::WithLease(Bytes::copy_from_slice(id)),
                None => Expires::WithEndedLease(Bytes::copy_from_slice(id)),
            },
        }
    }
}

fn with_details(details: &Details, value: Option<(Option<u8>, StringRef<'_>)>) -> Bytes {
    // Most details fit into this, so that one allocation is enough.
    const USUAL_HEAD_BYTES: usize = 32;
    let mut out = Vec::with_capacity(USUAL_HEAD_BYTES + value.map_or(0, |(_, string)| string.len()));
    details.encode(&mut out);
    if let Some((collection, string)) = value {
        out.reserve_exact(2 + string.len());
        push_tagged(collection, &string.contiguous(), &mut out);
    }
    out.into()
}
