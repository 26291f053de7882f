//! The sums over all keys of the map, which each change keeps up to date.

use super::cache_usage::CacheUsage;
use super::databases::{self, KeyCount, KeyCounts};
use crate::kv::data::stored::Stored;

#[derive(Clone, Debug, Default)]
pub(super) struct Totals {
    /// Size of the keys, values and elements.
    pub(super) bytes: u64,
    pub(super) collections: u64,
    pub(super) elements: u64,
    /// The sum of their digests.
    pub(super) content: u64,
    pub(super) databases: KeyCounts,
    pub(super) cache: CacheUsage,
}

impl Totals {
    pub(super) fn add(&mut self, key: &[u8], stored: &Stored) {
        let (bytes, elements) = stored.size();
        self.bytes += key.len() as u64 + bytes;
        self.collections += u64::from(stored.collection().is_some());
        self.elements += elements;
        self.content = self.content.wrapping_add(stored.digest());
        self.cache.count(key, stored, u64::wrapping_add);
        let count = self.database_of(key);
        count.keys += 1;
        count.expiring += u64::from(stored.expiry().is_some());
    }

    pub(super) fn subtract(&mut self, key: &[u8], stored: &Stored) {
        let (bytes, elements) = stored.size();
        self.bytes -= key.len() as u64 + bytes;
        self.collections -= u64::from(stored.collection().is_some());
        self.elements -= elements;
        self.content = self.content.wrapping_sub(stored.digest());
        self.cache.count(key, stored, u64::wrapping_sub);
        let count = self.database_of(key);
        count.keys -= 1;
        count.expiring -= u64::from(stored.expiry().is_some());
    }

    fn database_of(&mut self, key: &[u8]) -> &mut KeyCount {
        &mut self.databases[usize::from(databases::split(key).0)]
    }
}
