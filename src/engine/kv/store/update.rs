//! Setting and removing one key. Every write and every expiry ends here.
//!
//! Each change also updates the totals, the deadlines, the leases and the history. While a snapshot is written, it keeps the
//! old version of a key that the snapshot has not reached yet ([`super::cut`]).

use super::calendar::Calendar;
use super::{Store, Work};
use crate::kv::collection::Collection;
use crate::kv::data::content;
use crate::kv::data::expiry::Expiry;
use crate::kv::data::mark::Mark;
use crate::kv::data::stored::{Stored, head_and_digest};
use crate::kv::history::old_values::{Event, EventKind};
use crate::kv::tables::key::Key;
use crate::kv::tables::ordered_map::Place;
use synod_proto::kv::command::ValueRef;

impl Store {
    /// Sets a key to `collection`, or else to `value`. `is_new`: the key counts as created now, also if it existed before.
    pub(super) fn set(
        &mut self,
        key: &[u8],
        value: &[u8],
        collection: Option<Collection>,
        expiry: Option<Expiry>,
        is_new: bool,
    ) {
        let (version, kind) = (self.revision, collection.as_ref().map(Collection::kind));
        self.work = Work { keys: self.work.keys + 1, bytes: self.work.bytes + value.len() as u64 };
        let mut new = ValueRef { value, created: version, version };
        let mark = self.calendar.mark_write();
        let event = Event { revision: version, mark, kind: EventKind::Set };
        let Some(place) = self.map.find(key) else {
            let stored = Stored::with_digest(key, new, collection, expiry, mark);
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
        let old = std::mem::replace(present, Stored::with_digest(key, new, collection, expiry, mark));
        self.totals.add(key, present);
        self.release(key, old);
    }

    /// Returns false if the key is absent.
    pub(super) fn remove(&mut self, key: &[u8], mark: fn(&mut Calendar) -> Mark) -> bool {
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

    pub(super) fn note_removal(&mut self, key: &[u8], mark: Mark, old: Option<&Stored>) {
        self.recent.push((self.revision, mark), key.into(), None);
        let old = old.map(|old| (old, self.calendar.term_of(old, &self.leases)));
        self.history.push(Event { revision: self.revision, mark, kind: EventKind::Removal }, key, old);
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

    /// A removal moves the map's last entry into `place`. This updates that entry's place in the expiry index.
    fn note_moved(&mut self, place: Place) {
        if (place as usize) < self.map.len() {
            let (_, moved) = self.map.at(place);
            if let Some(expiry) = moved.expiry() {
                self.expiries.set(expiry, moved.version(), place);
            }
        }
    }
}
