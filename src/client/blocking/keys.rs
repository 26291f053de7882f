//! Transactions, and the operations on single keys that are transactions: times to live and counters.

use super::{Cas, Client, Error, Settled, TxnDone, protocol_error};
use crate::tasks::lookup::Lookup;
use crate::{WriteId, calls};
use bytes::Bytes;
use synod_proto::kv::{Answer, Expect, KeyWrites, Ttl, Txn, Versioned};
use synod_proto::wire::{RequestOp, Served};

impl Client {
    /// Runs a transaction: conditions, and one of two lists of actions.
    ///
    /// A branch of only renewals, or only revocations, runs each on its own. One that fails then answers
    /// [`Failed`](synod_proto::kv::ActionAnswer::Failed).
    ///
    /// # Errors
    /// [`Error`] says whether it may have been done. If any other action fails, the transaction changes nothing, and the cause
    /// is [`Rejected`](crate::Cause::Rejected).
    pub fn txn(&mut self, txn: Txn) -> Result<TxnDone, Error> {
        let writes = KeyWrites::of(&txn);
        calls::check_writes(&writes, self.send(calls::txn(txn))?)
    }

    /// Sets `key` to `value` until it expires, and returns the key's new version.
    ///
    /// # Errors
    /// [`Error`] says whether it may have been done.
    pub fn put_with_ttl(
        &mut self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
        ttl: impl Into<Ttl>,
    ) -> Result<u64, Error> {
        self.send(calls::put_with_ttl(key.into(), value.into(), ttl.into()))
    }

    /// Sets `key` to `value` until it expires, if it is absent. Returns whether it was absent.
    ///
    /// # Errors
    /// [`Error`] says whether it may have been done.
    pub fn put_if_absent_with_ttl(
        &mut self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
        ttl: impl Into<Ttl>,
    ) -> Result<bool, Error> {
        self.send(calls::put_if_absent_with_ttl(key.into(), value.into(), ttl.into()))
    }

    /// Sets `key` to `new` until it expires, if the present value is as expected.
    ///
    /// # Errors
    /// [`Error`] says whether it may have been done.
    pub fn cas_with_ttl(
        &mut self,
        key: impl Into<Bytes>,
        expect: Expect,
        new: impl Into<Bytes>,
        ttl: impl Into<Ttl>,
    ) -> Result<Cas, Error> {
        self.send(calls::cas_with_ttl(key.into(), expect, new.into(), ttl.into()))
    }

    /// Sets when `key` expires: after a [`Duration`](std::time::Duration), or [`Ttl::Never`]. Returns whether the key
    /// exists.
    ///
    /// # Errors
    /// [`Error`] says whether it may have been done.
    pub fn expire(&mut self, key: impl Into<Bytes>, ttl: impl Into<Ttl>) -> Result<bool, Error> {
        self.send(calls::expire(key.into(), ttl.into()))
    }

    /// When `key` expires: [`Ttl::Never`], or [`Ttl::After`] with the remaining milliseconds. `None`: the key is absent.
    ///
    /// # Errors
    /// [`Error::NotDone`]; reads are never unknown.
    pub fn ttl(&mut self, key: impl Into<Bytes>) -> Result<Option<Ttl>, Error> {
        self.send(calls::ttl(key.into()))
    }

    /// Adds `by` to the whole number in `key`, and returns the sum. An absent key counts as 0. The time to live stays.
    ///
    /// # Errors
    /// [`Error`] says whether it may have been done. If the value is not a whole number, or the sum is out of range, the
    /// cause is [`Cause::Rejected`](crate::Cause::Rejected).
    pub fn incr(&mut self, key: impl Into<Bytes>, by: i64) -> Result<i64, Error> {
        self.send(calls::incr(key.into(), by))
    }

    /// The values of several keys, in the order of the keys. Up to 1,024 keys whose values have less than 1 MiB together
    /// are read at one moment. Of more, the later ones may be newer.
    ///
    /// # Errors
    /// [`Error::NotDone`]; reads are never unknown.
    pub fn get_many<K: Into<Bytes>>(
        &mut self,
        keys: impl IntoIterator<Item = K>,
    ) -> Result<Vec<Option<Versioned>>, Error> {
        let mut lookup = Lookup::new(keys.into_iter().map(Into::into).collect());
        self.run_task(&mut lookup)?;
        Ok(lookup.into_values())
    }

    /// Decides a write whose outcome was unknown. Any client may do this for as long as the cluster remembers the write,
    /// which is about a quarter of a minute after the write's deadline.
    ///
    /// # Errors
    /// The write is still undecided. [`Error::NotDone`]: `settle` may be called again. [`Error::Unknown`]: nobody can say
    /// any more.
    pub fn settle(&mut self, write: WriteId) -> Result<Settled, Error> {
        let end = self.run_to_end(|pool, now, token, timeout| pool.settle(now, 0, token, write, timeout));
        calls::settled(self.result(end))
    }

    /// Makes the cluster use the newest version of the protocol that all nodes know, and returns it. There is no way back.
    ///
    /// # Errors
    /// [`Error::NotDone`] names what prevents it. After [`Error::Unknown`], the change may still take place.
    pub fn finish_upgrade(&mut self) -> Result<u16, Error> {
        match self.call(RequestOp::FinishUpgrade)? {
            Served::Done(done) => match done.answer {
                Answer::Version(version) => Ok(version),
                _ => Err(Error::Unknown(protocol_error())),
            },
            _ => Err(Error::Unknown(protocol_error())),
        }
    }
}
