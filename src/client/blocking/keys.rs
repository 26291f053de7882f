//! Transactions, and the operations on single keys that are transactions: times to live and counters.

use super::{Cas, Client, Error, Settled, protocol_error};
use crate::tasks::page_of;
use crate::{Cause, Failure, WriteId};
use bytes::Bytes;
use synod_proto::kv::query::{Entry, KEYS_MAX};
use synod_proto::kv::{Action, ActionAnswer, Answer, Condition, Expect, Op, Query, Ttl, Txn, TxnAnswer, Versioned};
use synod_proto::wire::{Code, RequestOp, Served};

/// The answer of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnDone {
    /// The store's revision after the transaction: the version of the keys that it changed.
    pub revision: u64,
    /// Whether the conditions held.
    pub held: bool,
    /// The answers of the actions that ran, in order.
    pub answers: Vec<ActionAnswer>,
}

impl Client {
    /// Runs a transaction: conditions, and one of two lists of actions.
    ///
    /// An action that fails answers [`ActionAnswer::Failed`] and undoes nothing.
    ///
    /// # Errors
    /// [`Error`] says whether it may have been done.
    pub fn txn(&mut self, txn: Txn) -> Result<TxnDone, Error> {
        let done = self.write(Op::Txn(Box::new(txn)))?;
        match done.answer {
            Answer::Txn(TxnAnswer { held, answers }) => Ok(TxnDone {
                revision: done.revision,
                held,
                answers,
            }),
            _ => Err(Error::Unknown(protocol_error())),
        }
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
        let (version, _) = self.act(Action::put_with_ttl(key, value, ttl))?;
        Ok(version)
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
        let key = key.into();
        let txn = Txn::when([Condition::absent(key.clone())]).then([Action::put_with_ttl(key, value, ttl)]);
        Ok(self.txn(txn)?.held)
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
        let key = key.into();
        let condition = match expect {
            Expect::Value(value) => Condition::value(key.clone(), value),
            Expect::Version(version) => Condition::version(key.clone(), version),
        };
        let txn = Txn::when([condition])
            .then([Action::put_with_ttl(key.clone(), new, ttl)])
            .otherwise([Action::get(key)]);
        let done = self.txn(txn)?;
        Ok(match done.answers.into_iter().next() {
            _ if done.held => Cas::Swapped { version: done.revision },
            Some(ActionAnswer::Found { value, .. }) => Cas::Mismatch(Some(value)),
            _ => Cas::Mismatch(None),
        })
    }

    /// Sets when `key` expires: after a [`Duration`](std::time::Duration), or [`Ttl::Never`]. Returns whether the key
    /// exists.
    ///
    /// # Errors
    /// [`Error`] says whether it may have been done.
    pub fn expire(&mut self, key: impl Into<Bytes>, ttl: impl Into<Ttl>) -> Result<bool, Error> {
        let (_, answer) = self.act(Action::expire(key, ttl))?;
        Ok(answer != ActionAnswer::Absent)
    }

    /// When `key` expires: [`Ttl::Never`], or [`Ttl::After`] with the remaining milliseconds. `None`: the key is absent.
    ///
    /// # Errors
    /// [`Error::NotDone`]; reads are never unknown.
    pub fn ttl(&mut self, key: impl Into<Bytes>) -> Result<Option<Ttl>, Error> {
        let entries = self.query_keys(vec![key.into()])?;
        let entry = entries.into_iter().next();
        Ok(entry.map(|entry| entry.ttl_ms.map_or(Ttl::Never, Ttl::After)))
    }

    /// Adds `by` to the whole number in `key`, and returns the sum. An absent key counts as 0. The time to live stays.
    ///
    /// # Errors
    /// [`Error`] says whether it may have been done. If the value is not a whole number, or the sum is out of range, the
    /// cause is [`Cause::Rejected`].
    pub fn incr(&mut self, key: impl Into<Bytes>, by: i64) -> Result<i64, Error> {
        match self.act(Action::incr(key, by))? {
            (_, ActionAnswer::Number(sum)) => Ok(sum),
            _ => Err(Error::Unknown(protocol_error())),
        }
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
        let keys: Vec<Bytes> = keys.into_iter().map(Into::into).collect();
        let mut found = Vec::with_capacity(keys.len());
        for keys in keys.chunks(KEYS_MAX) {
            let mut entries = self.query_keys(keys.to_vec())?.into_iter().peekable();
            // The entries have the order of the keys, and absent keys are left out.
            let values = keys.iter().map(|key| entries.next_if(|entry| entry.key == *key));
            found.extend(values.map(|entry| entry.map(|entry| entry.value)));
        }
        Ok(found)
    }

    /// Decides a write whose outcome was unknown. Any client may do this for as long as the cluster remembers the write,
    /// which is about a quarter of a minute after the write's deadline.
    ///
    /// # Errors
    /// The write is still undecided. [`Error::NotDone`]: `settle` may be called again. [`Error::Unknown`]: nobody can say
    /// any more.
    pub fn settle(&mut self, write: WriteId) -> Result<Settled, Error> {
        let end = self.run_to_end(|pool, now, token, timeout| pool.settle(now, 0, token, write, timeout));
        match self.result(end) {
            Ok(Served::Done(done)) if done.answer == Answer::Never => Ok(Settled::Never),
            Ok(Served::Done(done)) => Ok(Settled::Done(done)),
            Ok(_) => Err(Error::Unknown(protocol_error())),
            Err(Error::NotDone(failure)) if failure.cause == Cause::Code(Code::NumberForgotten) => {
                Err(Error::Unknown(failure))
            }
            Err(error) => Err(error),
        }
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

    /// Runs one action, and returns the revision and the answer.
    fn act(&mut self, action: Action) -> Result<(u64, ActionAnswer), Error> {
        let done = self.txn(Txn::of(action))?;
        match done.answers.into_iter().next() {
            Some(ActionAnswer::Failed(error)) => Err(Error::NotDone(Failure {
                tries: 1,
                ..Failure::new(Cause::Rejected(error), "")
            })),
            Some(answer) => Ok((done.revision, answer)),
            None => Err(Error::Unknown(protocol_error())),
        }
    }

    /// The entries of these keys, at most [`KEYS_MAX`]. Absent keys are left out.
    fn query_keys(&mut self, keys: Vec<Bytes>) -> Result<Vec<Entry>, Error> {
        let (mut next, mut entries) = (Some(Query::Keys(keys)), Vec::new());
        while let Some(query) = next {
            let served = self.call(RequestOp::Query(query.clone()))?;
            let (_, page) = page_of(served).map_err(Error::NotDone)?;
            next = query.after(&page);
            entries.extend(page.entries);
        }
        Ok(entries)
    }
}
