//! Locks that are renewed in the background.

use super::guard::{Guard, Keeper};
use super::mailbox::closed;
use super::{Client, Error, LockOptions};
use crate::holding::{Contest, Renewed, contend, now};
use crate::lock::claim::Claim;
use crate::lock::hold::{Hold, lost_before_its_end};
use crate::lock::options::WaitLimit;
use crate::{Failure, Options};
use bytes::Bytes;
use std::time::Duration;
use synod_proto::kv::Condition;
use synod_proto::wire::RequestOp;

/// A lock that this process holds: [`Client::lock`]. The client's thread renews it until it is dropped or lost.
///
/// Dropping it releases the lock in the background. A program that is about to exit awaits [`Lock::release`] or
/// [`Client::close`], or the lock stays taken until its TTL has passed.
#[derive(Debug)]
pub struct Lock {
    guard: Guard,
    /// As it was at the start.
    hold: Box<Hold>,
    renewed: Renewed,
}

/// The result of [`Client::lock_once`].
#[derive(Debug)]
pub enum Once {
    /// This process has the lock. It does the work, and then calls [`Lock::keep_for`].
    Held(Lock),
    /// Another has done the work.
    Done,
    /// Another was still at work when the wait ended.
    Busy,
}

impl Client {
    /// Gets the lock `name`, which is the key `lock/NAME`. Waiters get it in the order of their arrival. `None`: another
    /// still has it after [`LockOptions::wait`].
    ///
    /// Dropping this future leaves the queue, or releases the lock if it was just granted.
    ///
    /// # Errors
    /// [`Error::NotDone`] also for wrong options. After [`Error::Unknown`], the lock may exist without a holder until it
    /// expires.
    pub async fn lock(&self, name: impl AsRef<[u8]>, options: &LockOptions) -> Result<Option<Lock>, Error> {
        self.lock_with_holders(name, 1, options).await
    }

    /// As [`Client::lock`], for a lock that admits up to `holders` holders at a time, at most
    /// [`HOLDERS_MAX`](crate::lock::HOLDERS_MAX). Each has a [seat](Lock::seat) and a token of its own. Contenders that ask
    /// for another number, or for a plain lock, wait until all holders have left.
    ///
    /// To see the holders, read [`seat_range`](crate::lock::seat_range). To break the lock of one, delete its
    /// [`seat_key`](crate::lock::seat_key).
    pub async fn lock_with_holders(
        &self,
        name: impl AsRef<[u8]>,
        holders: u32,
        options: &LockOptions,
    ) -> Result<Option<Lock>, Error> {
        Ok(match self.contend(name, holders, options, |_| false).await? {
            Once::Held(lock) => Some(lock),
            Once::Done | Once::Busy => None,
        })
    }

    /// As [`Client::lock`], for work that only one contender is to do. The wait also ends when a holder has done the work
    /// and called [`Lock::keep_for`].
    pub async fn lock_once(&self, name: impl AsRef<[u8]>, options: &LockOptions) -> Result<Once, Error> {
        self.contend(name, 1, options, Claim::is_kept).await
    }

    async fn contend(
        &self,
        name: impl AsRef<[u8]>,
        holders: u32,
        options: &LockOptions,
        is_done: fn(&Claim) -> bool,
    ) -> Result<Once, Error> {
        let id = Options::random().map_err(Error::Io)?.seed;
        let claim = options.claim(name.as_ref(), holders, id).map_err(Error::NotDone)?;
        let limit = options.wait_limit(now(), self.mailbox().timeout);
        let (guard, contest) = Guard::acquire(self, |keeper| run(keeper, claim, limit, is_done)).await?;
        Ok(match contest {
            Contest::Won(hold, renewed) => Once::Held(Lock { guard, hold, renewed }),
            Contest::Done => Once::Done,
            Contest::Busy => Once::Busy,
        })
    }
}

/// The job of one lock, from the first claim to the release.
async fn run(mut keeper: Keeper<Contest>, claim: Claim, limit: WaitLimit, is_done: fn(&Claim) -> bool) {
    match contend(&mut keeper, claim, limit, is_done).await {
        Ok(Contest::Won(hold, renewed)) => {
            let release = hold.release();
            keeper.keep(Contest::Won(hold, renewed.clone()), &renewed, release).await;
        }
        Ok(Contest::Busy) if keeper.must_stop() => keeper.report(Err(Error::NotDone(closed()))),
        not_won => keeper.report(not_won),
    }
}

impl Lock {
    /// The fencing token: each holder of a lock has a higher one than all holders before it.
    pub fn token(&self) -> u64 {
        self.hold.token()
    }

    /// The holder's seat, from 1 to the number of holders that the lock admits. No other holder has it at the same time.
    pub fn seat(&self) -> u32 {
        self.hold.seat()
    }

    /// The value of the lock's key, which no other holder ever has.
    pub fn value(&self) -> Bytes {
        self.hold.value().clone()
    }

    /// The condition that this holder has the lock. A transaction with it takes effect only then, however late it runs.
    /// For a lock with several holders, use [`Self::conditions`].
    pub fn condition(&self) -> Condition {
        self.hold.condition()
    }

    /// As [`Self::condition`], for any lock. With several holders, they also fail once someone has broken the whole lock.
    pub fn conditions(&self) -> Vec<Condition> {
        self.hold.conditions()
    }

    /// How long the lock is certain to be held without another renewal. Zero: another may have it.
    pub fn time_left(&self) -> Duration {
        self.renewed.time_left()
    }

    /// Completes when the work under the lock must end, and says why.
    ///
    /// If renewals fail, that is a fifth of the TTL before [`Lock::time_left`] reaches zero. If somebody deletes the
    /// lock's key, it is at once. The future also completes when the lock is dropped or the client is closed.
    pub fn lost(&self) -> impl Future<Output = Failure> + Send + use<> {
        self.guard.lost()
    }

    /// Releases the lock. Returns `false` only in a fork, which leaves the lock to its parent.
    ///
    /// # Errors
    /// [`Cause::LockLost`](crate::Cause::LockLost) if the lock was lost, so that another holder may have worked at the
    /// same time. After any other error, the lock expires.
    pub async fn release(self) -> Result<bool, Error> {
        end(self.guard, None).await
    }

    /// Marks the work as done, and leaves the lock taken for `time` instead of releasing it. Meanwhile
    /// [`Client::lock_once`] answers [`Once::Done`]. It fails as [`Lock::release`] does. A lock with several
    /// holders cannot be kept, and is released.
    pub async fn keep_for(self, time: Duration) -> Result<bool, Error> {
        self.hold.check_keep().map_err(Error::NotDone)?;
        end(self.guard, Some(self.hold.keep_for(time))).await
    }
}

async fn end(guard: Guard, last_request: Option<RequestOp>) -> Result<bool, Error> {
    if !guard.is_own() {
        return Ok(false);
    }
    if guard.end(last_request).await? {
        Ok(true)
    } else {
        Err(Error::NotDone(lost_before_its_end()))
    }
}
