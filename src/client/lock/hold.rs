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
use super::seats::Seats;
use crate::lease::{Renewal, write};
use crate::outcome::{Cause, End, Failure};
use bytes::Bytes;
use std::time::Duration;
use synod_paxos::rules::Rules;
use synod_paxos::time::Time;
use synod_proto::kv::{Action, Condition, KeyChange, Range, Txn};
use synod_proto::wire::{Code, RequestOp};

pub use crate::lease::{notice, was_there as held};

/// A lock that is held, or was.
#[derive(Clone, Debug)]
pub struct Hold {
    /// The key of the lock, or of the holder's seat.
    lock: Box<Expiring>,
    /// `None`: the lock admits one holder.
    seats: Option<Box<Seats>>,
    value: Bytes,
    token: u64,
    renewal: Renewal,
    rules: Rules,
}

impl Hold {
    /// The lock whose key was created with `value` at the revision `token`, by a request that was sent at `sent` and ended
    /// at `now`.
    pub(super) fn new(
        lock: Expiring,
        seats: Option<Box<Seats>>,
        value: Bytes,
        token: u64,
        sent: Time,
        now: Time,
        rules: Rules,
    ) -> Hold {
        let renewals = [lock.renew()].into_iter().chain(seats.as_deref().map(Seats::renew_gate));
        let renewal = Txn::when(conditions_of(&lock, seats.as_deref(), &value)).then(renewals);

        Hold {
            renewal: Renewal::by(write(renewal), lock.ttl, begun(rules, sent, now)),
            lock: Box::new(lock),
            seats,
            value,
            token,
            rules,
        }
    }

    /// The holder's seat, from 1 to the number of holders that the lock admits.
    #[doc(hidden)]
    pub fn seat(&self) -> u32 {
        self.seats.as_ref().map_or(1, |seats| seats.seat)
    }

    /// The key of the lock, or of the holder's seat if the lock admits several holders.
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

    /// The condition that this holder still has its key, which is the whole lock if that admits one holder.
    pub fn condition(&self) -> Condition {
        Condition::value(self.key().clone(), self.value.clone())
    }

    /// The conditions that this holder still has the lock. A seat keeps its key when someone deletes the gate.
    pub fn conditions(&self) -> Vec<Condition> {
        conditions_of(&self.lock, self.seats.as_deref(), &self.value)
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
        write(Txn::when(self.conditions()).then(self.lock.remove()))
    }

    /// The request that follows the release or the loss of a seat, so that other contenders need not wait for an expiry.
    /// `None`: the lock admits one holder.
    #[doc(hidden)]
    pub fn clean_up(&self) -> Option<RequestOp> {
        Some(self.seats.as_ref()?.clean_up(&self.lock))
    }

    /// Refuses [`Hold::keep_for`] for a seat, which would then outlive the gate.
    pub(crate) fn check_keep(&self) -> Result<(), Failure> {
        if self.seats.is_some() {
            return Err(Failure::new(Cause::Code(Code::BadRequest), "a lock with several holders cannot be kept"));
        }
        Ok(())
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
        let range = self.seats.as_ref().map_or_else(|| Range::of_key(self.key().clone()), |seats| seats.range());
        (range, self.token.max(renewal.revision()))
    }

    /// Whether this change from the watch of [`Hold::watched`] has ended the lock.
    pub(crate) fn is_ended_by(&self, change: &KeyChange) -> bool {
        let KeyChange { key, value, .. } = change;
        let is_gate_lost = self.seats.as_ref().is_some_and(|seats| seats.is_gate_lost(key, value.as_ref()));
        is_gate_lost || (key == self.key() && value.as_ref() != Some(&self.value))
    }

    /// Why the lock is not certain to be held any more.
    pub fn loss(&self) -> Failure {
        loss_of(&self.renewal)
    }
}

fn conditions_of(lock: &Expiring, seats: Option<&Seats>, value: &Bytes) -> Vec<Condition> {
    let is_own = Condition::value(lock.key.clone(), value.clone());
    [is_own].into_iter().chain(seats.map(Seats::is_admitted)).collect()
}

/// Why the lock with these renewals is not certain to be held any more.
pub(crate) fn loss_of(renewal: &Renewal) -> Failure {
    renewal.loss_as(Cause::LockLost, "its key was removed, or has expired")
}

/// The failure of releasing or keeping a lock that is gone.
pub(crate) fn lost_before_its_end() -> Failure {
    Failure::new(Cause::LockLost, "it had expired or was removed, so another holder may have worked at the same time")
}

/// `lock-from-sending`: when the TTL that a request gives begins.
fn begun(rules: Rules, sent: Time, ended: Time) -> Time {
    if rules.lock_from_sending { sent } else { ended }
}
