//! Keeping a lease or a lock alive: when to renew it, and for how long it is certain to exist.
//!
//! `lock-from-sending`: The owner counts the TTL from before it sent the request that began or renewed it. The cluster
//! counts from a later moment, so the lease or key outlives the owner's count.

use crate::outcome::{Cause, End, Failure};
use bytes::Bytes;
use std::time::Duration;
use synod_paxos::time::Time;
use synod_proto::kv::{ActionAnswer, Answer, Done};
use synod_proto::wire::{RequestOp, Served};

/// The renewals of one lease or lock. At [`Renewal::renew_at`], run [`Renewal::request`] and pass its outcome to
/// [`Renewal::on_answer`].
#[derive(Clone, Debug)]
pub struct Renewal {
    /// A transaction whose first action renews.
    request: RequestOp,
    ttl: Duration,
    until: Time,
    renew_at: Time,
    /// The store's revision at the last renewal that succeeded; 0 before the first.
    revision: u64,
    /// The cluster has answered that there is nothing left to renew.
    is_gone: bool,
    /// The work that depends on it was told to end.
    is_ending: bool,
    /// Why the last renewal did not succeed.
    failure: Option<Failure>,
}

impl Renewal {
    /// The renewals of a lease that was granted or renewed by a request sent at `sent`.
    pub fn new(id: Bytes, ttl: Duration, sent: Time) -> Renewal {
        Renewal::by(super::keep_alive(id), ttl, sent)
    }

    /// Renewals by any transaction whose first action renews.
    pub(crate) fn by(request: RequestOp, ttl: Duration, sent: Time) -> Renewal {
        let mut renewal = Renewal {
            request,
            ttl,
            until: Time::ZERO,
            renew_at: Time::ZERO,
            revision: 0,
            is_gone: false,
            is_ending: false,
            failure: None,
        };
        renewal.count_from(sent);
        renewal
    }

    /// `lock-from-sending`
    fn count_from(&mut self, sent: Time) {
        self.until = sent + self.ttl * 9 / 10;
        self.renew_at = sent + self.ttl / 3;
    }

    /// The request that renews.
    pub fn request(&self) -> RequestOp {
        self.request.clone()
    }

    /// The time that each renewal gives.
    pub fn ttl(&self) -> Duration {
        self.ttl
    }

    /// The lease does not expire before this time. A tenth of the TTL is left for clocks that run at different rates.
    pub fn until(&self) -> Time {
        self.until
    }

    /// When it has expired without another renewal, unless the cluster had no leader for a time.
    pub fn expires_at(&self) -> Time {
        self.until + self.ttl / 10
    }

    /// When the next renewal is due: after a third of the TTL, or soon after a failure.
    pub fn renew_at(&self) -> Time {
        self.renew_at
    }

    /// For how long it certainly does not expire. Zero: it may be lost.
    pub fn time_left(&self, now: Time) -> Duration {
        if self.is_gone { Duration::ZERO } else { self.until.since(now) }
    }

    /// Whether no renewal can help any more.
    pub fn is_over(&self) -> bool {
        self.is_gone || self.is_ending
    }

    /// Whether the cluster has said that it has gone.
    pub fn is_gone(&self) -> bool {
        self.is_gone
    }

    /// The store's revision at the last renewal that succeeded; 0 before the first.
    pub(crate) fn revision(&self) -> u64 {
        self.revision
    }

    /// Why the last renewal has no answer. `None`: it has one.
    pub fn failure(&self) -> Option<&Failure> {
        self.failure.as_ref()
    }

    /// Within which time the work that depends on it must end. `None`: the work can go on.
    ///
    /// The work has a fifth of the TTL for its end. After the first answer with a time, there are no more renewals.
    pub fn must_end_within(&mut self, now: Time) -> Option<Duration> {
        let left = self.until.since(now);
        self.is_ending |= self.is_gone || left <= notice(self.ttl);
        self.is_ending.then_some(left)
    }

    /// Handles the outcome of a renewal that was sent at `sent` and ended at `now`.
    pub fn on_answer(&mut self, sent: Time, now: Time, end: End) {
        if self.is_over() {
            return;
        }

        match was_there(&end) {
            // The renewal has found the lease. An expired lease does not come back, so this one existed all the time,
            // even if its TTL had run out by the owner's clock.
            Some(true) => {
                self.count_from(sent);
                self.failure = None;
                if let End::Done(Served::Done(done)) = &end {
                    self.revision = done.revision;
                }
            }
            Some(false) => self.on_gone(now),
            // There was no answer, so try again soon.
            None => {
                self.renew_at = now + (self.ttl / 30).min(RETRY_MAX);
                self.failure = end.failure().cloned();
            }
        }
    }

    /// A renewal or a watch has shown that the lease or lock is gone. Running work gets time to stop cleanly, although
    /// another owner may have taken over.
    pub(crate) fn on_gone(&mut self, now: Time) {
        self.is_gone = true;
        self.until = self.until.min(now + notice(self.ttl));
    }

    /// Why the lease is not certain to exist any more.
    pub fn loss(&self) -> Failure {
        self.loss_as(Cause::LeaseLost, "it was revoked, or has expired")
    }

    /// Reports the lease's loss with the given cause. `gone`: the explanation if the cluster has answered.
    pub(crate) fn loss_as(&self, cause: Cause, gone: &str) -> Failure {
        let detail = match &self.failure {
            _ if self.is_gone => gone.into(),
            Some(failure) => format!("the last renewal failed: {failure}"),
            None => "it was not renewed in time".into(),
        };
        Failure::new(cause, detail)
    }
}

/// Longest pause after a renewal that failed.
const RETRY_MAX: Duration = Duration::from_secs(10);

/// How long before the end of a lease or lock its work is told to end.
pub fn notice(ttl: Duration) -> Duration {
    ttl / 5
}

/// Whether a renewal or revocation found its lease or lock; `None`: there is no answer.
pub fn was_there(end: &End) -> Option<bool> {
    match end {
        End::Done(Served::Done(Done { answer: Answer::Txn(txn), .. })) => {
            Some(txn.held && !matches!(txn.answers.first(), Some(ActionAnswer::Failed(_) | ActionAnswer::Absent)))
        }
        _ => None,
    }
}
