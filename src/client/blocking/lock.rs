//! Locks for programs: a guard that a thread renews.

use super::keeper::{Keeper, Renewer, complete};
use super::{Client, Error};
use crate::Failure;
use crate::holding::{Contest, Renewed, contend, now};
use crate::lock::claim::Claim;
use crate::lock::hold::{Hold, lost_before_its_end};
use crate::lock::options::LockOptions;
use bytes::Bytes;
use std::io;
use std::ops::Deref;
use std::time::Duration;
use synod_proto::kv::Condition;
use synod_proto::wire::RequestOp;

/// A lock that this process holds: [`Client::lock`]. A thread renews it until it is dropped or lost.
/// Dropping it releases the lock, and only [`Lock::release`] reports a loss.
///
/// It has a connection of its own, so the client can be used meanwhile. [`Held`] has its token and its time.
#[derive(Debug)]
pub struct Lock {
    held: Held,
    /// `None`: the lock is released.
    renewer: Option<Renewer>,
}

/// What a holder knows of its lock. Other threads may ask, too.
#[derive(Debug)]
pub struct Held {
    /// As it was at the start.
    hold: Hold,
    renewed: Renewed,
}

/// The result of [`Client::lock_once`].
#[derive(Debug)]
pub enum Once {
    /// This process has the lock. It does the work, and then calls [`Lock::keep_for`].
    Held(Box<Lock>),
    /// Another has done the work.
    Done,
    /// Another was still at work when the wait ended.
    Busy,
}

impl Client {
    /// Gets the lock `name`, which is the key `lock/NAME`, and waits for it if need be. `None`: another has it.
    /// Waiters get the lock in the order of their arrival.
    ///
    /// [`Client::interrupt_by`] ends the waiting, and not the lock.
    ///
    /// # Errors
    /// [`Error::NotDone`] also for wrong options. After [`Error::Unknown`] and [`Error::Io`] the lock may exist without a
    /// holder until it expires.
    pub fn lock(&self, name: impl AsRef<[u8]>, options: &LockOptions) -> Result<Option<Lock>, Error> {
        self.lock_with_holders(name, 1, options)
    }

    /// As [`Client::lock`], for a lock that admits up to `holders` holders at a time, at most
    /// [`HOLDERS_MAX`](crate::lock::HOLDERS_MAX). Each has a [seat](Held::seat) and a token of its own. Contenders that ask
    /// for another number, or for a plain lock, wait until all holders have left.
    ///
    /// To see the holders, read [`seat_range`](crate::lock::seat_range). To break the lock of one, delete its
    /// [`seat_key`](crate::lock::seat_key).
    pub fn lock_with_holders(
        &self,
        name: impl AsRef<[u8]>,
        holders: u32,
        options: &LockOptions,
    ) -> Result<Option<Lock>, Error> {
        Ok(match self.contend(name.as_ref(), holders, options, |_| false)? {
            Once::Held(lock) => Some(*lock),
            Once::Done | Once::Busy => None,
        })
    }

    /// As [`Client::lock`], for work that only one contender is to do. The wait also ends when a holder has done the work and
    /// called [`Lock::keep_for`].
    pub fn lock_once(&self, name: impl AsRef<[u8]>, options: &LockOptions) -> Result<Once, Error> {
        self.contend(name.as_ref(), 1, options, Claim::is_kept)
    }

    /// Competes for a lock, with a separate client that the guard then owns.
    fn contend(
        &self,
        name: &[u8],
        holders: u32,
        options: &LockOptions,
        is_done: fn(&Claim) -> bool,
    ) -> Result<Once, Error> {
        let client = self.client_for_lock().map_err(Error::Io)?;
        // Each client has a random seed of its own, which therefore serves as the claim's id.
        let claim = options.claim(name, holders, client.options.seed).map_err(Error::NotDone)?;
        let limit = options.wait_limit(now(), client.options.timeout);

        let mut keeper = Keeper::new(client);
        Ok(match complete(contend(&mut keeper, claim, limit, is_done))? {
            Contest::Won(hold, renewed) => {
                let renewer = keeper.renew(renewed.clone()).map_err(Error::Io)?;
                Once::Held(Box::new(Lock { held: Held { hold: *hold, renewed }, renewer: Some(renewer) }))
            }
            Contest::Done => Once::Done,
            Contest::Busy => Once::Busy,
        })
    }
}

impl Held {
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

    /// Whether the lock is certain to be held at this moment.
    pub fn is_held(&self) -> bool {
        !self.time_left().is_zero()
    }

    /// Within which time the work under the lock must end, because the lock is lost or could not be renewed. `None`: it
    /// can go on. After the first answer with a time, the lock is not renewed any more.
    pub fn must_end_within(&self) -> Option<Duration> {
        self.renewed.must_end_within()
    }

    /// Why the lock is not certain to be held any more.
    pub fn loss(&self) -> Failure {
        self.renewed.loss()
    }
}

impl Lock {
    /// Checks that the lock is still being renewed, without waiting. A program calls it between the steps of its work.
    ///
    /// # Errors
    /// The lock is not certain to be held any more: [`Cause::LockLost`](crate::Cause::LockLost).
    pub fn renew(&mut self) -> Result<(), Error> {
        if self.is_held() { Ok(()) } else { Err(Error::NotDone(self.loss())) }
    }

    /// Runs `work`, and then checks that the lock is still held.
    ///
    /// # Errors
    /// The lock was lost. The error contains that of [`Lock::renew`].
    pub fn run<T>(&mut self, work: impl FnOnce(&Held) -> T) -> io::Result<T> {
        let result = work(&self.held);
        self.renew().map_err(io::Error::other)?;
        Ok(result)
    }

    /// Releases the lock. Returns `false` only in a fork, which leaves the lock to its parent.
    ///
    /// # Errors
    /// [`Cause::LockLost`](crate::Cause::LockLost) if the lock was lost, so that another holder may have worked at the
    /// same time. Otherwise [`Error`] says whether it may have been released. If not, it expires.
    pub fn release(mut self) -> Result<bool, Error> {
        self.end(self.held.hold.release())
    }

    /// Marks the work as done, and leaves the lock taken for `time` instead of releasing it. Meanwhile
    /// [`Client::lock_once`] answers [`Once::Done`].
    ///
    /// # Errors
    /// As for [`Lock::release`]. A lock with several holders cannot be kept, and is released.
    pub fn keep_for(mut self, time: Duration) -> Result<bool, Error> {
        self.held.hold.check_keep().map_err(Error::NotDone)?;
        self.end(self.held.hold.keep_for(time))
    }

    fn end(&mut self, request: RequestOp) -> Result<bool, Error> {
        let Some(mut keeper) = self.renewer.take().and_then(Renewer::stop) else {
            return Ok(false);
        };

        let was_held = complete(self.held.renewed.end(&mut keeper, request))?;
        if was_held { Ok(true) } else { Err(Error::NotDone(lost_before_its_end())) }
    }
}

impl Deref for Lock {
    type Target = Held;
    fn deref(&self) -> &Held {
        &self.held
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        if self.renewer.is_some() {
            let _ = self.end(self.held.hold.release()); // without an answer, the key expires
        }
    }
}
