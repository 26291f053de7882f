//! A lock that is held: its renewals, its end, and the time for which it is exclusive.
//!
//! `change-own-lock-only`: A holder changes the key only on condition that it has the holder's own value.
//!
//! A holder also watches its key, to learn at once that somebody has broken the lock. Only renewals extend the time for
//! which the lock is certain, so a watch that is late or refused does no harm.
//!
//! Not here: the counting of time ([`Renewal`]).

use super::KEPT_SUFFIX;
use super::expiring::Expiring;
use crate::lease::{Renewal, write};
use crate::outcome::{Cause, End, Failure};
use bytes::Bytes;
use std::time::Duration;
use synod_paxos::rules::Rules;
use synod_paxos::time::Time;
use synod_proto::kv::{Action, Condition, KeyChange, Range, Txn};
use synod_proto::wire::RequestOp;

pub use crate::lease::{notice, was_there as held};

/// A lock that is held, or was.
#[derive(Clone, Debug)]
pub struct Hold {
    lock: Box<Expiring>,
    value: Bytes,
    token: u64,
    renewal: Renewal,
    rules: Rules,
}

impl Hold {
    /// The lock whose key was created with `value` at the revision `token`, by a request that was sent at `sent` and ended
    /// at `now`.
    pub(super) fn new(lock: Expiring, value: Bytes, token: u64, (sent, now): (Time, Time), rules: Rules) -> Hold {
        let renewal = Txn::when([Condition::value(lock.key.clone(), value.clone())]).then([lock.renew()]);
        Hold {
            renewal: Renewal::by(write(renewal), lock.ttl, begun(rules, sent, now)),
            lock: Box::new(lock),
            value,
            token,
            rules,
        }
    }

    /// The key of the lock.
    pub fn key(&self) -> &Bytes {
        &self.lock.key
    }

    /// The value of the key, which no other holder ever has.
    pub fn value(&self) -> &Bytes {
        &self.value
    }

    /// The fencing token: the revision at which the key was created.
    pub fn token(&self) -> u64 {
        self.token
    }

    /// The condition that this holder still has the lock, for a transaction.
    pub fn condition(&self) -> Condition {
        Condition::value(self.key().clone(), self.value.clone())
    }

    /// The renewals alone, for a caller that keeps locks and leases alive with the same code.
    pub fn to_renewal(&self) -> Renewal {
        self.renewal.clone()
    }

    /// Until then no other client can have the lock: [`Renewal::until`].
    pub fn until(&self) -> Time {
        self.renewal.until()
    }

    /// When the key has expired without another renewal, unless the cluster had no leader for a time.
    pub fn expires_at(&self) -> Time {
        self.renewal.expires_at()
    }

    /// When the next renewal is due: after a third of the TTL.
    pub fn renew_at(&self) -> Time {
        self.renewal.renew_at()
    }

    /// How long the lock is certain to be held. Zero: it may be lost.
    pub fn time_left(&self, now: Time) -> Duration {
        self.renewal.time_left(now)
    }

    /// Whether no renewal can help any more.
    pub fn is_over(&self) -> bool {
        self.renewal.is_over()
    }

    /// Whether the cluster has said that the key has gone.
    pub fn is_gone(&self) -> bool {
        self.renewal.is_gone()
    }

    /// Within which time the work under the lock must end: [`Renewal::must_end_within`].
    pub fn must_end_within(&mut self, now: Time) -> Option<Duration> {
        self.renewal.must_end_within(now)
    }

    /// The request that renews the lock. Its outcome belongs to [`Hold::on_renewal`].
    pub fn renewal(&self) -> RequestOp {
        self.renewal.request()
    }

    /// The request that releases the lock. It does nothing if another has the lock.
    pub fn release(&self) -> RequestOp {
        write(Txn::when([self.condition()]).then(self.lock.remove()))
    }

    /// Instead of [`Hold::release`]: the request that marks the work as done and leaves the lock taken for `time`, without
    /// renewals. Contenders see that as [`Claim::is_kept`](super::claim::Claim::is_kept).
    pub fn keep_for(&self, time: Duration) -> RequestOp {
        let value = [&self.value, KEPT_SUFFIX.as_bytes()].concat();
        let put = Action::put_with_ttl(self.key().clone(), value, time); // detaches the key from its lease
        write(Txn::when([self.condition()]).then([put].into_iter().chain(self.lock.revoke())))
    }

    /// Handles the outcome of a renewal that was sent at `sent` and ended at `now`.
    pub fn on_renewal(&mut self, sent: Time, now: Time, end: End) {
        self.renewal.on_answer(begun(self.rules, sent, now), now, end);
    }

    /// The keys that the holder watches, and the revision up to which `renewal` has shown that the lock was held.
    pub(crate) fn watched(&self, renewal: &Renewal) -> (Range, u64) {
        (Range::of_key(self.key().clone()), self.token.max(renewal.revision()))
    }

    /// Whether this change from the watch of [`Hold::watched`] has ended the lock.
    pub(crate) fn is_ended_by(&self, change: &KeyChange) -> bool {
        change.key == self.key() && change.value.as_ref() != Some(&self.value)
    }

    /// Why the lock is not certain to be held any more.
    pub fn loss(&self) -> Failure {
        loss_of(&self.renewal)
    }
}

/// Why the lock with these renewals is not certain to be held any more.
pub(crate) fn loss_of(renewal: &Renewal) -> Failure {
    renewal.loss_as(Cause::LockLost, "its key was removed, or has expired")
}

/// `lock-from-sending`: when the TTL that a request gives begins.
fn begun(rules: Rules, sent: Time, ended: Time) -> Time {
    if rules.lock_from_sending { sent } else { ended }
}
