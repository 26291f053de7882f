//! The transactions of an undo. A key that has changed since the plan, that the user may not write, or whose lease is
//! full, is skipped, and the other keys of its transaction are still written.
//!
//! Not here: the writes that restore collections (`loads`).

use super::plan::{Step, Verdict};
use super::state::Operation;
use super::stranded::Stranded;
use bytes::Bytes;
use std::collections::BTreeSet;
use synod_client::blocking::{Client, Error, Pipeline, TxnDone};
use synod_client::{Cause, Failure, WriteId};
use synod_proto::kv::command::VALUE_BYTES_MAX;
use synod_proto::kv::txn::ACTIONS_MAX;
use synod_proto::kv::{Action, ActionAnswer, Condition, Op, Test, Txn};
use synod_proto::wire::{Code, RequestOp};

/// Attempts of one transaction, each without the keys that have changed. Other clients may change its keys faster than
/// that, so it is then split.
const ATTEMPTS_MAX: usize = 3;
pub(super) const CHANGED: &str = "the key or its lease has changed meanwhile";
const STRANDED: &str = "it may have the elements of a key that was skipped; --force overwrites that";

/// The write of one key.
#[derive(Clone, Copy)]
pub(super) struct Write<'a> {
    action: &'a Action,
    /// The version that the key must still have; 0: it must be absent.
    version: u64,
}

/// How far the writes have come.
#[derive(Default)]
pub(super) struct Tally {
    pub(super) written: u64,
    pub(super) skipped: u64,
    /// The revisions that the undo itself has created.
    pub(super) revisions: Vec<u64>,
    /// The transactions that were in flight together, and may or may not take effect.
    pub(super) unknown: Vec<WriteId>,
}

pub(super) struct Writer<'a> {
    pub(super) client: &'a mut Client,
    pub(super) tally: &'a mut Tally,
    /// Receives each skipped key, and the reason.
    pub(super) on_skip: &'a dyn Fn(&[u8], &str),
    pub(super) stranded: Stranded,
    pub(super) is_forced: bool,
}

impl Write<'_> {
    pub(super) fn of(step: &Step) -> Option<Write<'_>> {
        let Verdict::Write { operation: Operation::Action(action), version } = &step.verdict else { return None };
        Some(Write { action, version: *version })
    }

    /// The write must fail if its key changes, or its lease ends, between the plan and the transaction.
    fn conditions(self) -> impl Iterator<Item = Condition> {
        let of_key = Condition { key: self.action.key().clone(), test: Test::of_version(self.version) };
        let of_lease = self.action.lease().map(|lease| Condition { key: lease.clone(), test: Test::Lease });
        [of_key].into_iter().chain(of_lease)
    }
}

/// The writes of each transaction.
pub(super) fn batches<'a>(mut writes: &[Write<'a>]) -> Vec<Vec<Write<'a>>> {
    let mut batches = Vec::new();
    while !writes.is_empty() {
        let mut conditions = 0;
        let mut bytes = 0;
        let fitting = writes.iter().take_while(|write| {
            conditions += write.conditions().count();
            bytes += write.action.value().map_or(0, Bytes::len);
            conditions <= ACTIONS_MAX && bytes <= VALUE_BYTES_MAX
        });

        let (batch, rest) = writes.split_at(fitting.count().max(1));
        batches.push(batch.to_vec());
        writes = rest;
    }
    batches
}

fn transaction(batch: &[Write<'_>]) -> Txn {
    let conditions = batch.iter().flat_map(|write| write.conditions());
    Txn::when(conditions).then(batch.iter().map(|write| write.action.clone()))
}

impl Writer<'_> {
    /// Writes all batches, several at a time. Those with a key that must be skipped are repeated afterwards, one at a time.
    pub(super) fn write_all(&mut self, batches: Vec<Vec<Write<'_>>>) -> Result<(), Error> {
        let mut pipeline = Pipeline::new(self.client);
        let mut batches = batches.into_iter();
        let mut refused = Vec::new();
        let mut failure = None;

        loop {
            while failure.is_none()
                && pipeline.has_space()
                && let Some(batch) = batches.next()
            {
                pipeline.submit(self.client, RequestOp::Write(Op::Txn(Box::new(transaction(&batch)))), batch);
            }

            let Some(ended) = pipeline.wait(self.client).map_err(Error::Io)? else { break };
            self.tally.unknown.extend(ended.write);
            let (batch, result) = ended.into_txn();
            match result {
                Ok(done) if done.held => self.on_written(&batch, done),
                Ok(_) => refused.push(batch),
                Err(Error::NotDone(Failure {
                    cause: Cause::Code(Code::Forbidden | Code::NotSupported) | Cause::Rejected(_),
                    ..
                })) => refused.push(batch),
                // An unknown outcome matters more than a refusal.
                Err(error) if failure.is_none() || matches!(error, Error::Unknown(_)) => failure = Some(error),
                Err(_) => {}
            }
        }

        self.tally.revisions.sort_unstable();
        if let Some(error) = failure {
            return Err(error);
        }
        refused.into_iter().try_for_each(|batch| self.write(batch))
    }

    /// Writes a batch, in one transaction if that is possible. Otherwise it is halved until each write that fails is
    /// alone.
    fn write(&mut self, mut batch: Vec<Write<'_>>) -> Result<(), Error> {
        let mut why = CHANGED.to_owned();
        for _ in 0..ATTEMPTS_MAX {
            match self.attempt(&batch) {
                Ok(true) => return Ok(()),
                // A condition has failed. Try again without the keys that have changed, or halve the batch if none is
                // found.
                Ok(false) if self.drop_changed(&mut batch)? => {}
                Ok(false) => break,
                Err(Error::NotDone(failure)) if failure.cause == Cause::Code(Code::Forbidden) => {
                    why = failure.detail;
                    break;
                }
                // One write has failed, and has rolled back the others.
                Err(Error::NotDone(Failure { cause: Cause::Rejected(_), .. })) => break,
                Err(error) => return Err(error),
            }

            if batch.is_empty() {
                return Ok(());
            }
            if let [_] = batch[..] {
                return self.write(batch); // it cannot be split, so it needs an attempt of its own
            }
        }

        if let [write] = batch[..] {
            self.skip(write.action.key(), &why);
            return Ok(());
        }

        // Rights belong to prefixes of keys and of leases. In this order, the forbidden writes end up in few halves.
        batch.sort_by_key(|write| write.action.lease());
        let second = batch.split_off(batch.len() / 2);
        self.write(batch)?;
        self.write(second)
    }

    /// Runs one transaction. Returns whether its conditions held.
    fn attempt(&mut self, batch: &[Write<'_>]) -> Result<bool, Error> {
        // Unlike `Client::txn`, a pipeline returns the answers if a write has failed without a rollback.
        let mut pipeline = Pipeline::new(self.client);
        pipeline.submit(self.client, RequestOp::Write(Op::Txn(Box::new(transaction(batch)))), ());
        let ended = pipeline.wait(self.client).map_err(Error::Io)?.expect("one request is open");
        let done = ended.into_txn().1?;

        let held = done.held;
        if held {
            self.on_written(batch, done);
        }
        Ok(held)
    }

    fn on_written(&mut self, batch: &[Write<'_>], done: TxnDone) {
        // A transaction that changes nothing is answered with the revision of another client's write.
        if done.answers.contains(&ActionAnswer::Done) {
            self.tally.revisions.push(done.revision);
        }
        for (write, answer) in batch.iter().zip(done.answers) {
            match answer {
                ActionAnswer::Failed(error) => self.skip(write.action.key(), &error.to_string()),
                _ => self.tally.written += 1,
            }
        }
    }

    /// Reads the keys and leases again, and skips the writes whose conditions are false. Returns whether there were any.
    fn drop_changed(&mut self, batch: &mut Vec<Write<'_>>) -> Result<bool, Error> {
        let values = match self.client.get_many(batch.iter().map(|write| write.action.key().clone())) {
            Err(Error::NotDone(it)) if it.cause == Cause::Code(Code::WrongType) => return Ok(false), // a collection
            values => values?,
        };

        let mut ended = BTreeSet::new();
        for id in BTreeSet::from_iter(batch.iter().filter_map(|write| write.action.lease())) {
            if self.client.lease(id.clone())?.is_none() {
                ended.insert(id);
            }
        }

        let before = batch.len();
        for (write, value) in std::mem::take(batch).into_iter().zip(values) {
            let has_lease_ended = write.action.lease().is_some_and(|id| ended.contains(id));
            if write.version == value.map_or(0, |value| value.version) && !has_lease_ended {
                batch.push(write);
            } else {
                self.skip(write.action.key(), CHANGED);
            }
        }
        Ok(batch.len() < before)
    }

    /// Skips the step if it would end the only copy of some elements. Returns whether it has.
    pub(super) fn skip_if_stranded(&mut self, step: &Step) -> bool {
        let is_stranded = step.holds_collection && !self.is_forced && self.stranded.contains(step.revisions[0]);
        if is_stranded {
            self.skip(&step.key, STRANDED);
        }
        is_stranded
    }

    /// Skips the restoration of a collection.
    pub(super) fn skip_collection(&mut self, step: &Step, why: &str) {
        self.stranded.add(&step.revisions);
        self.skip(&step.key, why);
    }

    pub(super) fn count_collection(&mut self, revision: u64) {
        self.tally.written += 1;
        self.tally.revisions.push(revision);
    }

    fn skip(&mut self, key: &[u8], why: &str) {
        self.tally.skipped += 1;
        (self.on_skip)(key, why);
    }
}
