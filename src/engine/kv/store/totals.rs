//! The sums over all keys of the map and the index of hashes with TTLs, which each change keeps up to date.

use super::databases::{self, KeyCount, KeyCounts};
use super::scopes::ScopeUsage;
use crate::kv::collection::field_ttls::FieldTtls;
use crate::kv::cost::overheads::missing_elements;
use crate::kv::data::stored::Stored;
use crate::kv::tables::key::Key;
use std::collections::BTreeSet;
use synod_paxos::LogTime;

#[derive(Clone, Debug, Default)]
pub(super) struct Totals {
    /// Size of the keys, values and elements.
    pub(super) bytes: u64,
    pub(super) collections: u64,
    pub(super) elements: u64,
    /// The sum of [`missing_elements`] over all collections.
    pub(super) missing_elements: u64,
    /// The sum of their digests.
    pub(super) content: u64,
    /// Only these leave out the flushed keys.
    pub(super) databases: KeyCounts,
    pub(super) scopes: ScopeUsage,
    /// The hashes with TTLs, by the earliest deadline of their fields.
    pub(super) expiring_hashes: BTreeSet<(LogTime, Key)>,
    /// The fields with a TTL in those hashes.
    pub(super) expiring_fields: usize,
}

impl Totals {
    pub(super) fn add(&mut self, key: &[u8], stored: &Stored) {
        self.add_value(key, stored);
        if let Some(count) = self.database_of(key) {
            count.keys += 1;
            count.expiring += u64::from(stored.expiry().is_some());
        }
    }

    pub(super) fn subtract(&mut self, key: &[u8], stored: &Stored) {
        self.subtract_value(key, stored);
        if let Some(count) = self.database_of(key) {
            count.keys -= 1;
            count.expiring -= u64::from(stored.expiry().is_some());
        }
    }

    /// A key that stays has got an expiry, or has lost it.
    pub(super) fn note_expiry(&mut self, key: &[u8], has_expiry: bool) {
        if let Some(count) = self.database_of(key) {
            count.expiring = if has_expiry { count.expiring + 1 } else { count.expiring - 1 };
        }
    }

    /// Adds a key to all sums but the count of its database. That count lacks a flushed key, and keeps one whose value is
    /// replaced.
    #[inline(always)]
    pub(super) fn add_value(&mut self, key: &[u8], stored: &Stored) {
        let (bytes, elements) = stored.size();
        self.bytes += key.len() as u64 + bytes;
        if let Some(collection) = stored.collection() {
            self.collections += 1;
            self.missing_elements += missing_elements(elements);
            if let Some(ttls) = collection.field_ttls() {
                self.list(stored, ttls);
            }
        }
        self.elements += elements;

        self.content = self.content.wrapping_add(stored.digest());
        self.scopes.count(key, stored, u64::wrapping_add);
    }

    #[inline(always)]
    pub(super) fn subtract_value(&mut self, key: &[u8], stored: &Stored) {
        let (bytes, elements) = stored.size();
        self.bytes -= key.len() as u64 + bytes;
        if let Some(collection) = stored.collection() {
            self.collections -= 1;
            self.missing_elements -= missing_elements(elements);
            if let Some(ttls) = collection.field_ttls() {
                self.unlist(stored, ttls);
            }
        }
        self.elements -= elements;

        self.content = self.content.wrapping_sub(stored.digest());
        self.scopes.count(key, stored, u64::wrapping_sub);
    }

    #[cold]
    fn list(&mut self, stored: &Stored, ttls: FieldTtls<'_>) {
        let Some((deadline, fields)) = ttls.first_deadline_and_count() else { return };
        self.expiring_hashes.insert((deadline, stored.to_key()));
        self.expiring_fields += fields;
    }

    #[cold]
    fn unlist(&mut self, stored: &Stored, ttls: FieldTtls<'_>) {
        let Some((deadline, fields)) = ttls.first_deadline_and_count() else { return };
        let was_listed = self.expiring_hashes.remove(&(deadline, stored.to_key()));
        assert!(was_listed, "totals-match-contents: a hash that expires from {} on is not listed", deadline.0);
        self.expiring_fields -= fields;
    }

    fn database_of(&mut self, key: &[u8]) -> Option<&mut KeyCount> {
        databases::owner(key).map(|db| &mut self.databases[usize::from(db)])
    }
}
