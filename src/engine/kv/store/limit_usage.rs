//! The usage below each limited prefix or database. It follows from the keys and the settings, so no snapshot holds it.
//!
//! A limit on a prefix counts all that `own=PREFIX` can create: the keys and leases below it, and the locks with such names.
//!
//! Not here: what a write adds to it (`cost::limit_growth`), and which writes are refused (`machine::admission::limits`).

use super::databases;
use crate::kv::cost::overheads::Overheads;
use crate::kv::cost::usage::{ATTACHMENT_OVERHEAD_BYTES, LEASE_OVERHEAD_BYTES};
use crate::kv::data::stored::Stored;
use bytes::Bytes;
use smallvec::SmallVec;
use synod_proto::cluster_config::{Limit, Scope};
use synod_proto::kv::lock;

/// What precedes the name of a lock in its keys and leases.
const LOCK_PREFIXES: [&str; 2] = [lock::PREFIX, lock::QUEUE_PREFIX];

/// One limit, and the usage of its keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limited {
    /// The setting.
    pub limit: Limit,
    /// The usage of the keys and leases, as the quota counts it. It includes due and flushed keys until they are removed.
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
    /// Whether the limit counts this stored key, or the lease with this id.
    pub fn covers(&self, key: &[u8]) -> bool {
        match &self.limit.scope {
            Scope::Database(db) => databases::owner(key) == Some(*db),
            Scope::Prefix(prefix) => {
                key.starts_with(prefix) || lock_name(key).is_some_and(|name| name.starts_with(prefix))
            }
        }
    }

    /// Whether the limit counts some of the keys that begin with `prefix`.
    pub fn overlaps(&self, prefix: &[u8]) -> bool {
        self.covers(prefix) || self.stored_prefixes().any(|own| own.starts_with(prefix))
    }

    /// Each of its keys begins with one of these.
    fn stored_prefixes(&self) -> impl Iterator<Item = Bytes> {
        let of_locks = if matches!(self.limit.scope, Scope::Prefix(_)) {
            &LOCK_PREFIXES[..]
        } else {
            &[]
        };
        let of_locks = of_locks.iter().map(|lock| [lock.as_bytes(), &self.prefix].concat().into());
        of_locks.chain([self.prefix.clone()])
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
        let mut prefixes = Vec::from_iter(self.0.iter().flat_map(Limited::stored_prefixes));
        prefixes.sort();
        prefixes.dedup_by(|longer, shorter| longer.starts_with(shorter));
        prefixes
    }

    /// The places of the limits that count `key`, in any order.
    pub(crate) fn covering(&self, key: &[u8]) -> SmallVec<usize, 4> {
        let mut places = SmallVec::new();
        for name in [Some(key), lock_name(key)].into_iter().flatten() {
            // A prefix of the name also begins all that lies between itself and the name. So it belongs to the last limit
            // whose prefix is not above the name, or to an ancestor of that one.
            let last = self.0.partition_point(|limited| *limited.prefix <= *name).checked_sub(1);
            for place in std::iter::successors(last, |place| self.0[*place].parent) {
                if self.0[place].covers(key) && !places.contains(&place) {
                    places.push(place);
                }
            }
        }
        places
    }

    /// Adds or subtracts a key, as `change` does.
    pub(super) fn count(&mut self, key: &[u8], stored: &Stored, change: impl Fn(u64, u64) -> u64) {
        for place in self.covering(key) {
            let limited = &mut self.0[place];
            limited.used_bytes = change(limited.used_bytes, key_bytes(stored));
        }
    }

    /// The same for the lease with this id.
    pub(super) fn count_lease(&mut self, id: &[u8], change: impl Fn(u64, u64) -> u64) {
        for place in self.covering(id) {
            let limited = &mut self.0[place];
            limited.used_bytes = change(limited.used_bytes, lease_bytes(id));
        }
    }
}

/// What a limit counts for a key, including its place in a lease. Limits exist only in versions with the newest overheads.
pub(in crate::kv) fn key_bytes(stored: &Stored) -> u64 {
    let is_leased = stored.expiry().is_some_and(|expiry| expiry.is_leased());
    stored.usage(Overheads::NEWEST) + if is_leased { ATTACHMENT_OVERHEAD_BYTES } else { 0 }
}

/// What a limit counts for a lease without its keys.
pub(in crate::kv) fn lease_bytes(id: &[u8]) -> u64 {
    id.len() as u64 + LEASE_OVERHEAD_BYTES
}

/// The name of the lock, and what follows it, if `key` belongs to a lock.
fn lock_name(key: &[u8]) -> Option<&[u8]> {
    LOCK_PREFIXES.iter().find_map(|prefix| key.strip_prefix(prefix.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_finds_every_covering_limit() {
        let mut random = fastrand::Rng::with_seed(1);
        let name = |random: &mut fastrand::Rng| {
            let parts = ["a", "l", "lock/", "lock-queue/", "_", "__db1__:", "__db12__:", "__db__:functions"];
            String::from_iter((0..random.usize(1..4)).map(|_| parts[random.usize(..parts.len())]))
        };

        for _ in 0..200 {
            let mut scopes = Vec::from_iter((0..12).map(|_| Scope::Prefix(name(&mut random).into())));
            scopes.extend([0, 1, 12].map(Scope::Database).into_iter().filter(|_| random.bool()));
            let usage = LimitUsage::new(&Vec::from_iter(scopes.into_iter().map(|scope| Limit { scope, bytes: 1 })));

            for _ in 0..20 {
                let key = name(&mut random);
                let expected =
                    Vec::from_iter((0..usage.0.len()).filter(|place| usage.0[*place].covers(key.as_bytes())));
                let mut found = usage.covering(key.as_bytes()).to_vec();
                found.sort_unstable();
                assert_eq!(found, expected, "{key} in {usage:?}");
            }
        }
    }
}
