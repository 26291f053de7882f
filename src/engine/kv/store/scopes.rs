//! The usage of the parts of the store that the settings name: the cache, and each limit.
//!
//! Each change of a key keeps these sums up to date. A change of the settings reads only the keys of the new parts.

use super::cache_usage::CacheUsage;
use super::leftover::Scope;
use super::limit_usage::{LimitUsage, Limited};
use super::{Store, databases};
use crate::kv::data::expiry::LeaseNumber;
use crate::kv::data::item::LeaseHead;
use crate::kv::data::stored::Stored;
use std::ops::Bound;
use synod_proto::cluster_config::{self, Limit};

#[derive(Clone, Debug, Default)]
pub(super) struct ScopeUsage {
    /// Whether there is a cache or a limit. Otherwise a write pays only for testing this.
    is_counting: bool,
    cache: CacheUsage,
    limits: LimitUsage,
}

impl ScopeUsage {
    fn new(cache: CacheUsage, limits: LimitUsage) -> ScopeUsage {
        ScopeUsage { is_counting: !cache.prefixes.is_empty() || !limits.all().is_empty(), cache, limits }
    }

    /// Adds or subtracts a key, as `change` does.
    #[inline(always)]
    pub(super) fn count(&mut self, key: &[u8], stored: &Stored, change: impl Fn(u64, u64) -> u64) {
        if self.is_counting {
            self.count_in_each(key, stored, change);
        }
    }

    #[inline(never)]
    fn count_in_each(&mut self, key: &[u8], stored: &Stored, change: impl Fn(u64, u64) -> u64) {
        self.cache.count(key, stored, &change);
        self.limits.count(key, stored, &change);
    }
}

impl Store {
    pub(in crate::kv) fn cache(&self) -> &CacheUsage {
        &self.totals.scopes.cache
    }

    #[inline]
    pub(in crate::kv) fn limits(&self) -> &LimitUsage {
        &self.totals.scopes.limits
    }

    /// Counts the keys with these prefixes as the cache, from now on. No prefix may begin another one.
    pub(in crate::kv) fn set_cache(&mut self, prefixes: Vec<Vec<u8>>) {
        if prefixes == self.cache().prefixes {
            return;
        }

        let mut cache = CacheUsage { prefixes: prefixes.clone(), ..CacheUsage::default() };
        for (key, stored) in prefixes.iter().flat_map(|prefix| self.keys_below(prefix)) {
            cache.count(key, stored, u64::wrapping_add);
        }
        self.totals.scopes = ScopeUsage::new(cache, self.limits().clone());
    }

    /// Counts the keys of these limits, from now on.
    pub(in crate::kv) fn set_limits(&mut self, limits: &[Limit]) {
        let mut added = LimitUsage::new(limits.iter().filter(|limit| self.limits().used_bytes(&limit.scope).is_none()));
        for prefix in added.outermost_prefixes() {
            for (key, stored) in self.keys_below(&prefix) {
                added.count(key, stored, u64::wrapping_add);
            }
            let leases = self.leases.range((Bound::Included(&prefix[..]), Bound::Unbounded));
            for lease in leases.take_while(|lease| lease.id.starts_with(&prefix)) {
                added.count_lease(&lease.id, u64::wrapping_add);
            }
        }

        let mut usage = LimitUsage::new(limits);
        usage.adopt(self.limits());
        usage.adopt(&added);
        self.totals.scopes = ScopeUsage::new(self.cache().clone(), usage);
    }

    /// Adds a lease, or renews it.
    pub(super) fn set_lease(&mut self, id: &[u8], head: LeaseHead) {
        if self.totals.scopes.is_counting && self.leases.get(head.number).is_none() {
            self.totals.scopes.limits.count_lease(id, u64::wrapping_add);
        }
        self.leases.set(id, head);
    }

    /// Removes a lease whose keys are gone, if it is there.
    pub(super) fn remove_lease(&mut self, number: LeaseNumber) {
        if self.totals.scopes.is_counting
            && let Some(lease) = self.leases.get(number)
        {
            self.totals.scopes.limits.count_lease(&lease.id, u64::wrapping_sub);
        }
        self.leases.remove(number);
    }

    /// Whether a flush or a prefix delete may have left keys that still count in this limit.
    pub(in crate::kv) fn has_flushed_keys_in(&self, limited: &Limited) -> bool {
        self.flushes.leftovers().iter().any(|leftover| match (&leftover.scope, &limited.limit.scope) {
            (Scope::Prefix { prefix, .. }, _) => limited.overlaps(prefix),
            (Scope::Database(flushed), cluster_config::Scope::Database(db)) => flushed == db,
            (Scope::Database(flushed), cluster_config::Scope::Prefix(prefix)) => {
                databases::owner(prefix) == Some(*flushed) || databases::prefix(*flushed).starts_with(prefix)
            }
        })
    }

    /// The stored keys with this prefix, including flushed ones.
    fn keys_below<'s>(&'s self, prefix: &'s [u8]) -> impl Iterator<Item = (&'s [u8], &'s Stored)> {
        self.range((Bound::Included(prefix), Bound::Unbounded)).take_while(move |(key, _)| key.starts_with(prefix))
    }
}
