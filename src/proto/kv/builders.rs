//! Transactions as programs write them: short constructors for conditions, actions and times to live.

use crate::kv::{Action, Comparison, Condition, Test, Ttl, Txn};
use bytes::Bytes;
use std::time::Duration;

impl Txn {
    /// A transaction that depends on these conditions. All must hold.
    pub fn when(conditions: impl IntoIterator<Item = Condition>) -> Txn {
        Txn { conditions: conditions.into_iter().collect(), ..Txn::default() }
    }

    /// Adds actions that run if the conditions hold.
    #[must_use]
    pub fn then(mut self, actions: impl IntoIterator<Item = Action>) -> Txn {
        self.then.extend(actions);
        self
    }

    /// Adds actions that run if a condition does not hold.
    #[must_use]
    pub fn otherwise(mut self, actions: impl IntoIterator<Item = Action>) -> Txn {
        self.otherwise.extend(actions);
        self
    }
}

impl Condition {
    fn new(key: impl Into<Bytes>, test: Test) -> Condition {
        Condition { key: key.into(), test }
    }

    /// The key is absent.
    pub fn absent(key: impl Into<Bytes>) -> Condition {
        Condition::new(key, Test::Absent)
    }

    /// The key has any value.
    pub fn exists(key: impl Into<Bytes>) -> Condition {
        Condition::new(key, Test::Exists)
    }

    /// The key has this value.
    pub fn value(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Condition {
        Condition::new(key, Test::Value(value.into()))
    }

    /// The key has this version, so it is unchanged since it was read. Version 0 means that it is absent.
    pub fn version(key: impl Into<Bytes>, version: u64) -> Condition {
        Condition::new(key, Test::of_version(version))
    }

    /// The key's whole number compares so with `value`. An absent key counts as 0.
    pub fn number(key: impl Into<Bytes>, comparison: Comparison, value: i64) -> Condition {
        Condition::new(key, Test::Number { comparison, value })
    }

    /// The lease exists.
    pub fn lease(lease: impl Into<Bytes>) -> Condition {
        Condition::new(lease, Test::Lease)
    }
}

impl Action {
    /// Reads a key.
    pub fn get(key: impl Into<Bytes>) -> Action {
        Action::Get { key: key.into() }
    }

    /// Sets a key, which then never expires.
    pub fn put(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Action {
        Action::put_with_ttl(key, value, Ttl::Never)
    }

    /// Sets a key that expires.
    pub fn put_with_ttl(key: impl Into<Bytes>, value: impl Into<Bytes>, ttl: impl Into<Ttl>) -> Action {
        Action::Put { key: key.into(), value: value.into(), ttl: ttl.into() }
    }

    /// Removes a key.
    pub fn del(key: impl Into<Bytes>) -> Action {
        Action::Del { key: key.into() }
    }

    /// Sets when an existing key expires.
    pub fn expire(key: impl Into<Bytes>, ttl: impl Into<Ttl>) -> Action {
        Action::Expire { key: key.into(), ttl: ttl.into() }
    }

    /// Adds to a whole number. An absent key counts as 0.
    pub fn incr(key: impl Into<Bytes>, by: i64) -> Action {
        Action::Add { key: key.into(), by }
    }

    /// Adds to a decimal number, such as `0.5`. An absent key counts as 0.
    pub fn incr_decimal(key: impl Into<Bytes>, by: impl Into<Bytes>) -> Action {
        Action::AddDecimal { key: key.into(), by: by.into() }
    }

    /// Appends to a value. An absent key counts as empty.
    pub fn append(key: impl Into<Bytes>, suffix: impl Into<Bytes>) -> Action {
        Action::Append { key: key.into(), suffix: suffix.into() }
    }

    /// Overwrites a part of a value, from this byte on. Zeros fill a gap.
    pub fn set_range(key: impl Into<Bytes>, offset: u32, part: impl Into<Bytes>) -> Action {
        Action::SetRange { key: key.into(), offset, part: part.into() }
    }

    /// Creates a lease. Its TTL is rounded up to whole milliseconds.
    pub fn grant(lease: impl Into<Bytes>, ttl: Duration) -> Action {
        Action::Grant { lease: lease.into(), ttl_ms: whole_ms(ttl) }
    }

    /// Starts a lease's TTL again.
    pub fn keep_alive(lease: impl Into<Bytes>) -> Action {
        Action::KeepAlive { lease: lease.into() }
    }

    /// Removes a lease and its keys.
    pub fn revoke(lease: impl Into<Bytes>) -> Action {
        Action::Revoke { lease: lease.into() }
    }

    /// Sets a key that expires with a lease.
    pub fn put_with_lease(key: impl Into<Bytes>, value: impl Into<Bytes>, lease: impl Into<Bytes>) -> Action {
        Action::PutWithLease { key: key.into(), value: value.into(), lease: lease.into() }
    }

    /// Makes an existing key expire with a lease.
    pub fn attach(key: impl Into<Bytes>, lease: impl Into<Bytes>) -> Action {
        Action::Attach { key: key.into(), lease: lease.into() }
    }
}

impl From<Duration> for Ttl {
    /// Expires after this time, in whole milliseconds rounded up.
    fn from(after: Duration) -> Ttl {
        Ttl::After(whole_ms(after))
    }
}

fn whole_ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_never_becomes_shorter() {
        for (after, ms) in [
            (Duration::ZERO, 0),
            (Duration::from_nanos(1), 1),
            (Duration::from_millis(30), 30),
            (Duration::from_micros(30_001), 31),
            (Duration::MAX, u64::MAX),
        ] {
            assert_eq!(Ttl::from(after), Ttl::After(ms));
        }
    }
}
