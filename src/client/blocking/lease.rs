//! Leases for programs: single calls, and a guard that a thread renews.

use super::keeper::{Keeper, Renewer, complete};
use super::{Client, Error};
use crate::holding::{Renewed, now};
use crate::lease::calls::{self, Listing};
use crate::lease::{self, Renewal};
use crate::{Failure, Options};
use bytes::Bytes;
use std::io;
use std::ops::Deref;
use std::time::Duration;
use synod_proto::kv::{LeaseInfo, LeaseQuery, Range};

/// A lease that this process keeps alive: [`Client::hold_lease`]. Dropping it revokes the lease.
///
/// It has a connection of its own, so the client can be used meanwhile. [`HeldLease`] has its id and its time.
#[derive(Debug)]
pub struct Lease {
    held: HeldLease,
    /// `None`: the lease is revoked.
    renewer: Option<Renewer>,
}

/// What an owner knows of its lease. Other threads may ask, too.
#[derive(Debug)]
pub struct HeldLease {
    id: Bytes,
    renewed: Renewed,
}

impl Client {
    /// Creates a lease that expires `ttl` after its last keep-alive, and returns its id: `prefix` and 16 random hex digits.
    /// Rights apply to the id as to a key.
    ///
    /// # Errors
    /// After [`Error::Unknown`] a lease without keys may exist until it expires, so the call can safely be repeated.
    pub fn grant_lease(&mut self, prefix: impl AsRef<[u8]>, ttl: Duration) -> Result<Bytes, Error> {
        let id = lease::id(prefix, Options::random().map_err(Error::Io)?.seed);
        self.send(calls::grant(id.clone(), ttl))?;
        Ok(id)
    }

    /// Starts a lease's TTL again, and returns that TTL. `None`: the lease is gone, and so are its keys.
    ///
    /// # Errors
    /// [`Error`] says whether it may have been done. It can safely be repeated.
    pub fn keep_lease_alive(&mut self, id: impl Into<Bytes>) -> Result<Option<Duration>, Error> {
        self.send(calls::keep_alive(id.into()))
    }

    /// Removes a lease and its keys, and returns the number of keys. `None`: the lease was gone.
    ///
    /// # Errors
    /// [`Error`] says whether it may have been done.
    pub fn revoke_lease(&mut self, id: impl Into<Bytes>) -> Result<Option<u64>, Error> {
        self.send(calls::revoke(id.into()))
    }

    /// Sets `key` to `value` until the lease ends, and returns the key's new version.
    ///
    /// # Errors
    /// [`Error`] says whether it may have been done. If the lease is gone or full, the cause is
    /// [`Cause::Rejected`](crate::Cause::Rejected).
    pub fn put_with_lease(
        &mut self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
        lease: impl Into<Bytes>,
    ) -> Result<u64, Error> {
        self.send(calls::put(key.into(), value.into(), lease.into()))
    }

    /// A lease's TTL, remaining time and number of keys. `None`: it is gone.
    ///
    /// # Errors
    /// [`Error::NotDone`]; reads are never unknown.
    pub fn lease(&mut self, id: impl Into<Bytes>) -> Result<Option<LeaseInfo>, Error> {
        Ok(self.leases(Range::of_key(id))?.pop())
    }

    /// The leases whose ids are in a range, in order. Up to 10,000 are read at one moment.
    ///
    /// # Errors
    /// [`Error::NotDone`]; reads are never unknown.
    pub fn leases(&mut self, ids: Range) -> Result<Vec<LeaseInfo>, Error> {
        self.list_leases(LeaseQuery::Range(ids))?.into_leases()
    }

    /// The keys of a lease, in order. There are none if it is gone.
    ///
    /// # Errors
    /// [`Error::NotDone`]; reads are never unknown.
    pub fn lease_keys(&mut self, id: impl Into<Bytes>) -> Result<Vec<Bytes>, Error> {
        Ok(self.list_leases(LeaseQuery::keys(id))?.into_keys())
    }

    /// Grants a lease as [`Client::grant_lease`] does, with a guard that renews and revokes it.
    pub fn hold_lease(&self, prefix: impl AsRef<[u8]>, ttl: Duration) -> Result<Lease, Error> {
        let mut client = self.client_for_lock().map_err(Error::Io)?;
        let sent = now();
        let id = client.grant_lease(prefix, ttl)?;
        client.interrupt = None;
        let renewed = Renewed::new(Renewal::new(id.clone(), ttl, sent), None);
        let renewer = Keeper::new(client).renew(renewed.clone()).map_err(Error::Io)?;
        Ok(Lease { held: HeldLease { id, renewed }, renewer: Some(renewer) })
    }

    fn list_leases(&mut self, query: LeaseQuery) -> Result<Listing, Error> {
        let mut listing = Listing::new(query);
        self.run_task(&mut listing)?;
        Ok(listing)
    }
}

impl HeldLease {
    /// The id, for [`Client::put_with_lease`].
    pub fn id(&self) -> Bytes {
        self.id.clone()
    }

    /// For how long the lease certainly does not expire without another renewal. Zero: its keys may be gone.
    pub fn time_left(&self) -> Duration {
        self.renewed.time_left()
    }

    /// Within which time the work that depends on the lease must end, because the lease is lost or could not be renewed.
    /// `None`: it can go on. After the first answer with a time, the lease is not renewed any more.
    pub fn must_end_within(&self) -> Option<Duration> {
        self.renewed.must_end_within()
    }

    /// Why the lease is not certain to exist any more.
    pub fn loss(&self) -> Failure {
        self.renewed.loss()
    }
}

impl Lease {
    /// Checks that the lease is still being renewed, without waiting. A program calls it between the steps of its work.
    ///
    /// # Errors
    /// The lease is not certain to exist any more: [`Cause::LeaseLost`](crate::Cause::LeaseLost).
    pub fn renew(&mut self) -> Result<(), Error> {
        match self.time_left() {
            Duration::ZERO => Err(Error::NotDone(self.loss())),
            _ => Ok(()),
        }
    }

    /// Runs `work`, and then checks that the lease still exists.
    ///
    /// # Errors
    /// The lease was lost. The error contains that of [`Lease::renew`].
    pub fn run<T>(&mut self, work: impl FnOnce(&HeldLease) -> T) -> io::Result<T> {
        let result = work(&self.held);
        self.renew().map_err(io::Error::other)?;
        Ok(result)
    }

    /// Removes the lease and its keys. Returns whether it existed until then.
    ///
    /// # Errors
    /// [`Error`] says whether it may have been revoked. If not, it expires.
    pub fn revoke(mut self) -> Result<bool, Error> {
        self.end()
    }

    fn end(&mut self) -> Result<bool, Error> {
        let Some(mut keeper) = self.renewer.take().and_then(Renewer::stop) else {
            return Ok(false);
        };
        complete(self.held.renewed.end(&mut keeper, lease::revoke(self.held.id())))
    }
}

impl Deref for Lease {
    type Target = HeldLease;
    fn deref(&self) -> &HeldLease {
        &self.held
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let _ = self.end(); // without an answer, the lease expires
    }
}
