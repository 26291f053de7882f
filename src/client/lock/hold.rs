//! A lock that is held: its renewals, and the time for which nobody else can have it.
//!
//! `lock-from-sending`: The holder counts the time to live from before it sent the request that created or renewed the
//! key. The cluster counts from a later moment, so the key outlives the holder's count.

use crate::outcome::{Cause, End, Failure};
use bytes::Bytes;
use std::time::Duration;
use synod_paxos::rules::Rules;
use synod_paxos::time::Time;
use synod_proto::kv::{Action, Answer, Condition, Done, Op, Txn, TxnAnswer};
use synod_proto::wire::{RequestOp, Served};

/// A lock that is held, or was.
#[derive(Clone, Debug)]
pub struct Hold {
    key: Bytes,
    value: Bytes,
    token: u64,
    ttl: Duration,
    until: Time,
    renew_at: Time,
    /// The key has gone: it was removed, or has expired.
    is_gone: bool,
    /// The work under the lock was told to end.
    is_ending: bool,
    /// Why the last renewal did not succeed.
    failure: Option<Failure>,
    rules: Rules,
}

impl Hold {
    /// The lock whose key was created with `value` at the revision `token`. `request`: when the request was sent, and when
    /// it ended.
    pub(super) fn new(
        key: Bytes,
        value: Bytes,
        token: u64,
        ttl: Duration,
        request: (Time, Time),
        rules: Rules,
    ) -> Hold {
        let mut hold = Hold {
            key,
            value,
            token,
            ttl,
            until: Time::ZERO,
            renew_at: Time::ZERO,
            is_gone: false,
            is_ending: false,
            failure: None,
            rules,
        };
        hold.count_from(request);
        hold
    }

    /// `lock-from-sending`
    fn count_from(&mut self, (sent, ended): (Time, Time)) {
        let begun = if self.rules.lock_from_sending { sent } else { ended };
        self.until = begun + self.ttl * 9 / 10;
        self.renew_at = begun + self.ttl / 3;
    }

    /// The key of the lock.
    pub fn key(&self) -> &Bytes {
        &self.key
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
        Condition::value(self.key.clone(), self.value.clone())
    }

    /// Until then nobody else can have the lock. A tenth of the time to live is left for clocks that run at different
    /// rates.
    pub fn until(&self) -> Time {
        self.until
    }

    /// When the key has expired without another renewal, unless the cluster had no leader for a time.
    pub fn expires_at(&self) -> Time {
        self.until + self.ttl / 10
    }

    /// When the next renewal is due: after a third of the time to live.
    pub fn renew_at(&self) -> Time {
        self.renew_at
    }

    /// How long the lock is certain to be held. Zero: it may be lost.
    pub fn time_left(&self, now: Time) -> Duration {
        match self.is_gone {
            true => Duration::ZERO,
            false => self.until.since(now),
        }
    }

    /// Whether no renewal can help any more.
    pub fn is_over(&self) -> bool {
        self.is_gone || self.is_ending
    }

    /// Whether the cluster has said that the key has gone.
    pub fn is_gone(&self) -> bool {
        self.is_gone
    }

    /// Within which time the work under the lock must end. `None`: it can go on.
    ///
    /// The work has a fifth of the time to live for its end. After the first answer with a time, the lock is not renewed
    /// any more.
    pub fn must_end_within(&mut self, now: Time) -> Option<Duration> {
        let left = self.until.since(now);
        self.is_ending |= self.is_gone || left <= notice(self.ttl);
        self.is_ending.then_some(left)
    }

    /// The request that renews the lock. Its outcome belongs to [`Hold::on_renewal`].
    pub fn renewal(&self) -> RequestOp {
        self.change(Action::expire(self.key.clone(), self.ttl))
    }

    /// The request that releases the lock. It does nothing if another has the lock.
    pub fn release(&self) -> RequestOp {
        self.change(Action::del(self.key.clone()))
    }

    /// `change-own-lock-only`: A holder changes the key only on condition that it has the holder's own value.
    fn change(&self, action: Action) -> RequestOp {
        let txn = Txn::when([self.condition()]).then([action]);
        RequestOp::Write(Op::Txn(Box::new(txn)))
    }

    /// Handles the outcome of a renewal that was sent at `sent` and ended at `now`.
    pub fn on_renewal(&mut self, sent: Time, now: Time, end: End) {
        match held(&end) {
            _ if self.is_over() => {}
            // The key is created with this value once. So it was there all the time, even if the count had run out.
            Some(true) => {
                self.count_from((sent, now));
                self.failure = None;
            }
            // The work that runs gets the time to end in order, although another may have the lock already.
            Some(false) => {
                self.is_gone = true;
                self.until = self.until.min(now + notice(self.ttl));
            }
            None => {
                self.renew_at = now + self.ttl / 30;
                self.failure = end.failure().cloned();
            }
        }
    }

    /// Why the lock is not certain to be held any more.
    pub fn loss(&self) -> Failure {
        let detail = match &self.failure {
            _ if self.is_gone => "its key was removed, or has expired".into(),
            Some(failure) => format!("the last renewal failed: {failure}"),
            None => "it was not renewed in time".into(),
        };
        Failure::new(Cause::LockLost, detail)
    }
}

/// How long before the end of a lock its work is told to end.
pub fn notice(ttl: Duration) -> Duration {
    ttl / 5
}

/// Whether the lock was held when the cluster renewed or released it; `None`: there is no answer.
pub fn held(end: &End) -> Option<bool> {
    match end {
        End::Done(Served::Done(Done {
            answer: Answer::Txn(TxnAnswer { held, .. }),
            ..
        })) => Some(*held),
        _ => None,
    }
}
