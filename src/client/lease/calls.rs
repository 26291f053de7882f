//! The calls on leases that the blocking and the async client share.

use crate::calls::{Call, action_done, protocol_error};
use crate::outcome::{Cause, Failure};
use crate::results::Error;
use crate::tasks::{Task, page_of};
use bytes::Bytes;
use std::time::Duration;
use synod_proto::kv::{Action, ActionAnswer, ActionError, Entry, LeaseInfo, LeaseQuery, Query, Txn};
use synod_proto::wire::{RequestOp, Served};

pub(crate) fn grant(id: Bytes, ttl: Duration) -> Call<()> {
    Call { op: super::grant(id, ttl), decode: |served| action_done(served).map(drop) }
}

pub(crate) fn keep_alive(id: Bytes) -> Call<Option<Duration>> {
    Call { op: super::keep_alive(id), decode: |served| Ok(number(served)?.map(Duration::from_millis)) }
}

pub(crate) fn revoke(id: Bytes) -> Call<Option<u64>> {
    Call { op: super::revoke(id), decode: number }
}

pub(crate) fn put(key: Bytes, value: Bytes, lease: Bytes) -> Call<u64> {
    Call {
        op: super::write(Txn::of(Action::put_with_lease(key, value, lease))),
        decode: |served| Ok(action_done(served)?.0),
    }
}

/// The number that an action answers with. `None`: its lease is gone.
fn number(served: Served) -> Result<Option<u64>, Error> {
    match action_done(served) {
        Ok((_, ActionAnswer::Number(number))) if number >= 0 => Ok(Some(number.unsigned_abs())),
        Ok(_) => Err(Error::Unknown(protocol_error())),
        Err(Error::NotDone(failure)) if failure.cause == Cause::Rejected(ActionError::NoLease) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Reads all pages of a query of leases.
pub(crate) struct Listing {
    next: Option<Query>,
    entries: Vec<Entry>,
}

impl Listing {
    pub(crate) fn new(query: LeaseQuery) -> Listing {
        Listing { next: Some(query.into()), entries: Vec::new() }
    }

    pub(crate) fn into_leases(self) -> Result<Vec<LeaseInfo>, Error> {
        let leases: Option<_> = self.entries.iter().map(LeaseInfo::of_entry).collect();
        leases.ok_or_else(|| Error::NotDone(protocol_error()))
    }

    pub(crate) fn into_keys(self) -> Vec<Bytes> {
        self.entries.into_iter().map(|entry| entry.key).collect()
    }
}

impl Task for Listing {
    fn next_op(&self) -> Option<RequestOp> {
        self.next.clone().map(RequestOp::Query)
    }

    fn receive(&mut self, served: Served) -> Result<(), Failure> {
        let (_, page) = page_of(served)?;
        self.next = self.next.take().and_then(|query| query.after(&page));
        self.entries.extend(page.entries);
        Ok(())
    }
}
