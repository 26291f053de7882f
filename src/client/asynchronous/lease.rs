//! Leases: single calls, and a guard that is renewed in the background.

use super::guard::{Guard, Keeper};
use super::{Client, Error};
use crate::holding::{Renewed, now};
use crate::lease::calls::{self, Listing};
use crate::lease::{self, Renewal};
use crate::{Failure, Options};
use bytes::Bytes;
use std::time::Duration;
use synod_proto::kv::{LeaseInfo, LeaseQuery, Range};

/// A lease that this process keeps alive: [`Client::hold_lease`]. Dropping it revokes the lease in the background.
#[derive(Debug)]
pub struct Lease {
    guard: Guard,
    id: Bytes,
    renewed: Renewed,
}

impl Client {
    /// Creates a lease that the client's thread renews until the guard is dropped. Its id is `prefix` and 16 random hex
    /// digits; rights apply to it as to a key.
    pub async fn hold_lease(&self, prefix: impl AsRef<[u8]>, ttl: Duration) -> Result<Lease, Error> {
        let id = new_id(prefix)?;
        let (guard, renewed) = Guard::acquire(self, |keeper| run(keeper, id.clone(), ttl)).await?;
        Ok(Lease { guard, id, renewed })
    }

    /// Creates a lease that expires `ttl` after its last keep-alive, and returns its id. Nothing renews it.
    pub async fn grant_lease(&self, prefix: impl AsRef<[u8]>, ttl: Duration) -> Result<Bytes, Error> {
        let id = new_id(prefix)?;
        self.send(calls::grant(id.clone(), ttl)).await?;
        Ok(id)
    }

    /// Starts a lease's TTL again, and returns that TTL. `None`: the lease is gone, and so are its keys.
    pub async fn keep_lease_alive(&self, id: impl Into<Bytes>) -> Result<Option<Duration>, Error> {
        self.send(calls::keep_alive(id.into())).await
    }

    /// Removes a lease and its keys, and returns the number of keys. `None`: the lease was gone.
    pub async fn revoke_lease(&self, id: impl Into<Bytes>) -> Result<Option<u64>, Error> {
        self.send(calls::revoke(id.into())).await
    }

    /// Sets `key` to `value` until the lease ends, and returns the key's new version.
    ///
    /// # Errors
    /// If the lease is gone or full, the cause is [`Cause::Rejected`](crate::Cause::Rejected).
    pub async fn put_with_lease(
        &self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
        lease: impl Into<Bytes>,
    ) -> Result<u64, Error> {
        self.send(calls::put(key.into(), value.into(), lease.into())).await
    }

    /// A lease's TTL, remaining time and number of keys. `None`: it is gone.
    pub async fn lease(&self, id: impl Into<Bytes>) -> Result<Option<LeaseInfo>, Error> {
        Ok(self.leases(Range::of_key(id)).await?.pop())
    }

    /// The leases whose ids are in a range, in order.
    pub async fn leases(&self, ids: Range) -> Result<Vec<LeaseInfo>, Error> {
        self.list_leases(LeaseQuery::Range(ids)).await?.into_leases()
    }

    /// The keys of a lease, in order. There are none if it is gone.
    pub async fn lease_keys(&self, id: impl Into<Bytes>) -> Result<Vec<Bytes>, Error> {
        Ok(self.list_leases(LeaseQuery::keys(id)).await?.into_keys())
    }

    async fn list_leases(&self, query: LeaseQuery) -> Result<Listing, Error> {
        let mut listing = Listing::new(query);
        self.run_task(&mut listing).await?;
        Ok(listing)
    }
}

fn new_id(prefix: impl AsRef<[u8]>) -> Result<Bytes, Error> {
    Ok(lease::id(prefix, Options::random().map_err(Error::Io)?.seed))
}

/// The job of one lease, from the grant to the revocation.
async fn run(keeper: Keeper<Renewed>, id: Bytes, ttl: Duration) {
    let grant = calls::grant(id.clone(), ttl);
    let sent = now();
    let end = keeper.call(grant.op, Duration::MAX).await;
    match crate::calls::result(end, None).and_then(grant.decode) {
        Ok(()) => {
            let renewed = Renewed::new(Renewal::new(id.clone(), ttl, sent), None);
            keeper.keep(renewed.clone(), &renewed, lease::revoke(id)).await;
        }
        Err(error) => keeper.report(Err(error)),
    }
}

impl Lease {
    /// The id, for [`Client::put_with_lease`].
    pub fn id(&self) -> Bytes {
        self.id.clone()
    }

    /// For how long the lease certainly does not expire without another renewal. Zero: its keys may be gone.
    pub fn time_left(&self) -> Duration {
        self.renewed.time_left()
    }

    /// Completes when the lease is no longer renewed, and says why. If renewals fail, the timing is that of
    /// [`Lock::lost`](super::Lock::lost). A revocation is noticed at the next renewal.
    pub fn lost(&self) -> impl Future<Output = Failure> + Send + use<> {
        self.guard.lost()
    }

    /// Removes the lease and its keys, and returns whether it existed until then. After an error, the lease expires.
    pub async fn revoke(self) -> Result<bool, Error> {
        self.guard.end(None).await
    }
}
