//! A key that expires unless its owner renews it: that of a lock, or of a waiter.
//!
//! It has a lease of its own, whose renewals take no revision and wake no watcher. If the key is too long for the id of a
//! lease, it has a TTL.

use bytes::Bytes;
use std::time::Duration;
use synod_proto::kv::Action;

/// The actions on such a key.
#[derive(Clone, Debug)]
pub(super) struct Expiring {
    pub(super) key: Bytes,
    /// `None`: the key has a TTL.
    pub(super) lease: Option<Bytes>,
    /// The caller has granted the lease, and will revoke it.
    pub(super) is_borrowed: bool,
    pub(super) ttl: Duration,
}

impl Expiring {
    /// Sets the key for a whole TTL. The last action writes it.
    pub(super) fn create(&self, value: Bytes) -> Vec<Action> {
        let key = self.key.clone();
        let Some(lease) = self.lease.clone() else {
            return vec![Action::put_with_ttl(key, value, self.ttl)];
        };
        // The grant fails if the lease is left from an earlier attempt. Then it may be about to expire.
        let grant = (!self.is_borrowed).then(|| Action::grant(lease.clone(), self.ttl));
        grant.into_iter().chain([self.renew(), Action::PutWithLease { key, value, lease }]).collect()
    }

    pub(super) fn renew(&self) -> Action {
        match self.lease.clone() {
            Some(lease) => Action::KeepAlive { lease },
            None => Action::expire(self.key.clone(), self.ttl),
        }
    }

    /// Removes the key and its lease.
    pub(super) fn remove(&self) -> impl Iterator<Item = Action> {
        [Action::del(self.key.clone())].into_iter().chain(self.revoke())
    }

    /// Removes the lease, if it has one of its own.
    pub(super) fn revoke(&self) -> Option<Action> {
        if self.is_borrowed {
            return None;
        }
        self.lease.clone().map(|lease| Action::Revoke { lease })
    }

    pub(super) fn get(&self) -> Action {
        Action::get(self.key.clone())
    }
}
