//! Locks that are renewed in the background.

use super::guard::{Guard, Keeper};
use super::mailbox::{closed, now};
use super::watch::{Subscription, Watcher};
use super::{Client, Error, LockOptions};
use crate::lock::claim::{Claim, Step};
use crate::lock::hold::{Hold, loss_of, lost_before_its_end};
use crate::lock::options::WaitLimit;
use crate::options::LEAVE_TIMEOUT;
use crate::{Failure, Options, calls};
use bytes::Bytes;
use std::task::{Context, Poll};
use std::time::Duration;
use synod_paxos::time::Time;
use synod_proto::kv::{Condition, Range};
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

/// How a wait for a lock ends.
enum Contest {
    Won(Box<Hold>),
    Done,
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
            Contest::Won(hold) => Once::Held(Lock { guard, hold }),
            Contest::Done => Once::Done,
            Contest::Busy => Once::Busy,
        })
    }
}

/// The job of one lock, from the first claim to the release.
async fn run(keeper: Keeper<Contest>, mut claim: Claim, limit: WaitLimit, is_done: fn(&Claim) -> bool) {
    let hold = wait_for_lock(&keeper, &mut claim, limit, is_done).await;

    // A claim that gives up leaves the queue, so that the waiters behind it need not wait until its place expires.
    if claim.must_leave(&hold)
        && let Some(leave) = claim.leave()
    {
        keeper.run(leave, LEAVE_TIMEOUT).await;
    }

    match hold {
        Ok(Some(hold)) => {
            let renewal = hold.to_renewal();
            let release = hold.release();
            keeper.keep(Contest::Won(hold.clone().into()), renewal, release, loss_of, Some(&hold)).await;
        }
        Ok(None) => {
            let outcome = if is_done(&claim) {
                Ok(Contest::Done)
            } else if keeper.must_stop() {
                Err(Error::NotDone(closed()))
            } else {
                Ok(Contest::Busy)
            };
            keeper.report(outcome);
        }
        Err(error) => keeper.report(Err(error)),
    }
}

/// Drives the claim until it holds the lock. `None`: `is_done` is true, the wait is over, or the keeper must stop.
async fn wait_for_lock(
    keeper: &Keeper<Contest>,
    claim: &mut Claim,
    limit: WaitLimit,
    is_done: fn(&Claim) -> bool,
) -> Result<Option<Hold>, Error> {
    let until = limit.waits_until;
    let mut watch = None;
    let mut tried_at = Time::ZERO;
    while !is_done(claim) {
        match claim.next(now()) {
            Step::Run(_) if tried_at >= limit.asks_until => return Err(Error::NotDone(WaitLimit::failure())),
            Step::Run(op) => {
                let sent = now();
                let end = keeper.run(op, Duration::MAX).await;
                tried_at = now();
                if let Err(end) = claim.receive(sent, tried_at, end) {
                    // The claim cannot go on. `result` converts the failed outcome into the error that is returned.
                    calls::result(end, None)?;
                }
            }
            Step::Done(hold) => return Ok(Some(hold)),
            Step::Wait { .. } if keeper.must_stop() => break,
            Step::Wait { .. } if tried_at >= until => return claim.give_up(),
            // The time is up, but the last attempt was earlier, so try once more. A silent watch does not prove that
            // the lock is still held: its node may be cut off.
            Step::Wait { .. } if now() >= until => claim.retry(),
            Step::Wait { after, until: at } => wait_for_change(keeper, claim, &mut watch, after, until.min(at)).await,
        }
    }
    Ok(None)
}

/// Waits for a change of the key that the claim watches, at most until `until`. `watch` keeps the open watch and its
/// range between calls.
async fn wait_for_change(
    keeper: &Keeper<Contest>,
    claim: &mut Claim,
    watch: &mut Option<(Range, Subscription)>,
    after: Option<u64>,
    until: Time,
) {
    let range = claim.watched_range();
    // Close the watch if the claim now watches another key, or only wants to wait (`after` is `None`).
    watch.take_if(|(watched, _)| *watched != range || after.is_none());
    if let (None, Some(after)) = (&watch, after) {
        let changes = Subscription::new(keeper.mailbox.clone(), Watcher::Program, range.clone(), after);
        *watch = Some((range, changes));
    }

    let next = |context: &Context<'_>| match watch {
        Some((_, changes)) => changes.poll_next(context),
        None => Poll::Pending,
    };
    match keeper.wait(until, next).await {
        None => {} // the wait has ended without a change
        Some(Some(Ok(change))) => claim.on_change(&change),
        Some(Some(Err(_)) | None) => {
            *watch = None;
            claim.on_watch_ended(now());
        }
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
    pub fn condition(&self) -> Condition {
        self.hold.condition()
    }

    /// How long the lock is certain to be held without another renewal. Zero: another may have it.
    pub fn time_left(&self) -> Duration {
        self.guard.time_left()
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
