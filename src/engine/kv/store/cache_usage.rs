//! How much of the usage evictions may delete. It follows from the keys and the settings, so no snapshot holds it.

use crate::kv::cost::overheads::Overheads;
use crate::kv::data::stored::Stored;

/// The usage of the keys below some prefixes. Keys with a lease do not count, because they are never evicted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CacheUsage {
    /// No prefix covers another one.
    pub(crate) prefixes: Vec<Vec<u8>>,
    /// The usage of the keys with a TTL in the newest version, bytes.
    pub(crate) expiring: u64,
    /// The usage of the keys without one, bytes.
    pub(crate) persistent: u64,
    /// The usage of both kinds until the upgrade to that version is finished, bytes.
    pub(crate) before_upgrade: u64,
}

impl CacheUsage {
    pub(crate) fn bytes(&self) -> u64 {
        self.expiring + self.persistent
    }

    /// Adds or subtracts a key, as `change` does.
    pub(super) fn count(&mut self, key: &[u8], stored: &Stored, change: impl Fn(u64, u64) -> u64) {
        if !self.prefixes.iter().any(|prefix| key.starts_with(prefix)) {
            return;
        }
        let sum = match stored.lifetime() {
            None => &mut self.persistent,
            Some(lifetime) if lifetime.lease().is_none() => &mut self.expiring,
            Some(_) => return,
        };
        *sum = change(*sum, stored.usage(Overheads::NEWEST));
        self.before_upgrade = change(self.before_upgrade, stored.usage(Overheads::BEFORE_UPGRADE));
    }
}
