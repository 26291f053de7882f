//! When a key expires: at a deadline of its own, or with its lease.

use std::num::NonZeroU64;
use synod_paxos::ids::LogTime;

/// Bits for the number of an action within its transaction.
const INDEX_BITS: u32 = 11;

/// The action number that marks the expiry of a key with a lease. No real action has it.
const LEASED: u64 = (1 << INDEX_BITS) - 1;

const _: () = assert!((synod_proto::kv::txn::ACTIONS_MAX as u64) < LEASED);

/// Identifies a lease within the state. A later grant has a higher number than all current leases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LeaseNumber(pub u64);

/// How long an expiring key lives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lifetime {
    /// Until this log time.
    Until(LogTime),
    /// As long as this lease.
    Leased(LeaseNumber),
}

impl LeaseNumber {
    /// Highest number accepted from a file. No cluster reaches it, and later grants still fit an [`Expiry`].
    pub(crate) const LOADED_MAX: u64 = u64::MAX >> (INDEX_BITS + 1);

    pub(in crate::kv) fn next(self) -> LeaseNumber {
        LeaseNumber(self.0 + 1)
    }
}

impl Lifetime {
    /// The key's own deadline, unless it has a lease.
    pub(crate) fn own_deadline(self) -> Option<LogTime> {
        match self {
            Lifetime::Until(time) => Some(time),
            Lifetime::Leased(_) => None,
        }
    }

    /// The key's lease, if it has one.
    pub fn lease(self) -> Option<LeaseNumber> {
        match self {
            Lifetime::Until(_) => None,
            Lifetime::Leased(number) => Some(number),
        }
    }
}

/// When a key expires: a log time, and the number of the action that changed the key. A transaction gives many keys the
/// same time and version; the number distinguishes them. A key with a lease has that lease's number instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Expiry(NonZeroU64); // one above its word, so that an `Option` of it takes no second word

impl Expiry {
    /// An expiry at `time`, set by the action with this index. Times too large to encode, over 140,000 years, are
    /// clamped.
    pub fn new(time: LogTime, index: usize) -> Expiry {
        let latest = u64::MAX >> INDEX_BITS;
        Expiry::from_word(time.0.min(latest) << INDEX_BITS | index as u64)
    }

    /// As [`Expiry::new`], for any lifetime.
    pub fn of(lifetime: Lifetime, index: usize) -> Expiry {
        match lifetime {
            Lifetime::Until(time) => Expiry::new(time, index),
            Lifetime::Leased(number) => Expiry::from_word(number.0 << INDEX_BITS | LEASED),
        }
    }

    /// The expiry with this encoded value.
    pub(crate) fn from_word(word: u64) -> Expiry {
        Expiry(NonZeroU64::MIN.saturating_add(word))
    }

    /// The encoded value.
    pub fn word(self) -> u64 {
        self.0.get() - 1
    }

    /// The deadline or the lease.
    pub fn lifetime(self) -> Lifetime {
        if self.is_leased() {
            Lifetime::Leased(LeaseNumber(self.word() >> INDEX_BITS))
        } else {
            Lifetime::Until(self.time())
        }
    }

    pub(in crate::kv) fn is_leased(self) -> bool {
        self.word() & LEASED == LEASED
    }

    pub(in crate::kv) fn time(self) -> LogTime {
        LogTime(self.word() >> INDEX_BITS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expiry_keeps_its_time() {
        for time in [0, 1, 1 << 52, u64::MAX] {
            let expiry = Expiry::new(LogTime(time), 1023);
            assert_eq!(expiry.time().0, time.min(u64::MAX >> INDEX_BITS));
            assert_eq!(Expiry::from_word(expiry.word()), expiry);
        }
    }
}
