//! The usage below each limited prefix or database. It follows from the keys and the settings, so no snapshot holds it.
//!
//! Not here: what a write adds to it (`cost::limit_growth`), and which writes are refused (`machine::admission::limits`).

use super::databases;
use crate::kv::cost::overheads::Overheads;
use crate::kv::data::stored::Stored;
use bytes::Bytes;
use synod_proto::cluster_config::{Limit, Scope};

/// One limit, and the usage of its keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limited {
    /// The setting.
    pub limit: Limit,
    /// The usage of the keys, as the quota counts it. It includes due and flushed keys until they are removed.
    pub used_bytes: u64,
    /// What all of its stored keys begin with. That is empty for database 0.
    prefix: Bytes,
    /// The place of the last earlier limit whose `prefix` begins this one's.
    parent: Option<usize>,
}

/// All limits, in the order of their prefixes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LimitUsage(Vec<Limited>);

impl Limited {
    /// Whether the limit counts this stored key.
    pub fn covers(&self, key: &[u8]) -> bool {
        match self.limit.scope {
            Scope::Database(0) => databases::owner(key) == Some(0),
            _ => key.starts_with(&self.prefix),
        }
    }

    /// Whether the limit counts some of the keys that begin with `prefix`.
    pub fn overlaps(&self, prefix: &[u8]) -> bool {
        self.covers(prefix) || self.prefix.starts_with(prefix)
    }
}

impl LimitUsage {
    /// These limits, with no key counted.
    pub(super) fn new<'l>(limits: impl IntoIterator<Item = &'l Limit>) -> LimitUsage {
        let uncounted = |limit: &Limit| {
            let prefix = match &limit.scope {
                Scope::Prefix(prefix) => prefix.clone(),
                Scope::Database(db) => Bytes::from_static(databases::prefix(*db)),
            };
            Limited { limit: limit.clone(), used_bytes: 0, prefix, parent: None }
        };
        let mut all = Vec::from_iter(limits.into_iter().map(uncounted));
        all.sort_by(|one, other| one.prefix.cmp(&other.prefix));

        for place in 0..all.len() {
            all[place].parent = all[..place].iter().rposition(|earlier| all[place].prefix.starts_with(&earlier.prefix));
        }
        LimitUsage(all)
    }

    #[inline]
    pub(crate) fn all(&self) -> &[Limited] {
        &self.0
    }

    /// The usage of `scope`; `None`: it has no limit.
    pub(super) fn used_bytes(&self, scope: &Scope) -> Option<u64> {
        self.0.iter().find(|limited| limited.limit.scope == *scope).map(|limited| limited.used_bytes)
    }

    /// Takes over the usage of each scope that `counted` has too.
    pub(super) fn adopt(&mut self, counted: &LimitUsage) {
        for limited in &mut self.0 {
            if let Some(used_bytes) = counted.used_bytes(&limited.limit.scope) {
                limited.used_bytes = used_bytes;
            }
        }
    }

    /// Prefixes of which none begins another, and below which all limited keys lie.
    pub(super) fn outermost_prefixes(&self) -> Vec<Bytes> {
        self.0.iter().filter(|limited| limited.parent.is_none()).map(|limited| limited.prefix.clone()).collect()
    }

    /// The places of the limits that count `key`.
    pub(crate) fn covering<'a>(&'a self, key: &'a [u8]) -> impl Iterator<Item = usize> + 'a {
        let candidates = std::iter::successors(self.last_candidate(key), |place| self.0[*place].parent);
        candidates.filter(|place| self.0[*place].covers(key))
    }

    /// The last limit whose prefix is not above `key`. A prefix of the key also begins all that lies between itself and
    /// the key, so only this limit and its ancestors can count the key.
    fn last_candidate(&self, key: &[u8]) -> Option<usize> {
        self.0.partition_point(|limited| *limited.prefix <= *key).checked_sub(1)
    }

    /// Adds or subtracts a key, as `change` does. Limits exist only in versions with the newest overheads.
    pub(super) fn count(&mut self, key: &[u8], stored: &Stored, change: impl Fn(u64, u64) -> u64) {
        let mut candidate = self.last_candidate(key);
        while let Some(place) = candidate {
            let limited = &mut self.0[place];
            if limited.covers(key) {
                limited.used_bytes = change(limited.used_bytes, stored.usage(Overheads::NEWEST));
            }
            candidate = limited.parent;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_finds_every_covering_limit() {
        let mut random = fastrand::Rng::with_seed(1);
        let name = |random: &mut fastrand::Rng| {
            let parts = ["a", "b", "_", "__db1__:", "__db12__:", "__db__:functions"];
            String::from_iter((0..random.usize(1..4)).map(|_| parts[random.usize(..parts.len())]))
        };

        for _ in 0..200 {
            let mut scopes = Vec::from_iter((0..12).map(|_| Scope::Prefix(name(&mut random).into())));
            scopes.extend([0, 1, 12].map(Scope::Database).into_iter().filter(|_| random.bool()));
            let usage = LimitUsage::new(&Vec::from_iter(scopes.into_iter().map(|scope| Limit { scope, bytes: 1 })));

            for _ in 0..20 {
                let key = name(&mut random);
                let expected = (0..usage.0.len()).rev().filter(|place| usage.0[*place].covers(key.as_bytes()));
                assert!(usage.covering(key.as_bytes()).eq(expected), "{key} in {usage:?}");
            }
        }
    }
}
