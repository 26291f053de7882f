//! The time at which an entry is applied, and the deadline that a TTL means at that time.

use crate::kv::data::expiry::Lifetime;
use synod_paxos::ids::LogTime;
use synod_proto::kv::txn::Ttl;

/// The time at which an entry is applied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::kv) struct Clock {
    /// Log time.
    pub log_time: LogTime,
    /// The entry's stamp, which may be below log time.
    pub stamp: LogTime,
    /// Unix time in milliseconds, as the entry states it.
    pub unix_ms: u64,
    /// Whether an action may make a value large.
    pub takes_large_values: bool,
    /// Whether `unread-values-stay` applies.
    pub keeps_unread_values: bool,
    /// Whether `transactions-are-whole` applies, and a held lock keeps its lease.
    pub has_whole_txns: bool,
    /// Whether `transactions-are-whole` also applies to a `get` and to the actions on leases.
    pub has_strict_txns: bool,
}

/// The key would expire in the past, so it is removed.
pub(in crate::kv) struct Past;

impl Clock {
    /// The lifetime of a key that is given this TTL. `kept` is its lifetime so far, which [`Ttl::Keep`] retains.
    pub(in crate::kv) fn lifetime(self, ttl: Ttl, kept: Option<Lifetime>) -> Result<Option<Lifetime>, Past> {
        let after = |ms: u64| Some(Lifetime::Until(LogTime(self.log_time.0.saturating_add(ms))));
        match ttl {
            Ttl::Never => Ok(None),
            Ttl::Keep => Ok(kept),
            Ttl::After(ms) => Ok(after(ms)),
            Ttl::At(unix_ms) if unix_ms <= self.unix_ms => Err(Past),
            Ttl::At(unix_ms) => Ok(after(unix_ms - self.unix_ms)),
        }
    }
}
