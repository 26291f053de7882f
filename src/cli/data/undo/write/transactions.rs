//! Writes the strings and deletes of an undo, in transactions that require the planned version of each key.

use super::journal::{Open, WriteState};
use super::writer::{Batch, CHANGED, MAY_BE_RESTORED, Stop, Writer};
use crate::data::undo::context::each_present;
use std::collections::{BTreeMap, BTreeSet};
use std::slice;
use synod_client::Cause;
use synod_client::blocking::{Error, Pipeline, TxnDone};
use synod_command::console::print_error;
use synod_proto::kv::query::Entry;
use synod_proto::kv::{ActionAnswer, Condition, Op, RangeContent, Test, Txn, TypedValue};
use synod_proto::wire::{Code, RequestOp};
use synod_redis::dump::Content;

/// Attempts of one transaction, each without the keys that have changed. Other clients may change its keys faster than
/// that, so it is then split.
const ATTEMPTS_MAX: usize = 3;

/// Why a transaction has changed nothing.
pub(super) enum Rejection {
    /// A key has another version, or a lease has ended.
    Changed,
    /// One of its writes is not allowed, or has failed.
    Write(String),
}

impl Writer<'_, '_> {
    pub(super) fn txn_request(&self, batch: &[Open]) -> RequestOp {
        let mut txn = Txn::default();
        for Open { write, .. } in batch {
            if !self.overwrites(write) {
                txn.conditions.push(Condition { key: write.key.clone(), test: Test::of_version(write.version) });
            }
            txn.conditions.extend(write.lease.clone().map(Condition::lease));
            txn.then.extend(write.action());
        }
        RequestOp::Write(Op::Txn(Box::new(txn)))
    }

    /// Notes the result of a transaction. `None`: it has run.
    pub(super) fn on_txn(&mut self, batch: &[Open], result: Result<TxnDone, Error>) -> Result<Option<Rejection>, Stop> {
        let rejection = match result {
            Ok(done) if done.held => {
                self.on_written(batch, done)?;
                return Ok(None);
            }
            Ok(_) => Ok(Rejection::Changed),
            Err(Error::NotDone(failure)) if is_about_one_write(&failure.cause) => Ok(Rejection::Write(failure.detail)),
            Err(error) if error.is_maybe_done() => return Err(error.into()),
            Err(error) => Err(error),
        };
        self.unmark(batch)?;
        Ok(Some(rejection?))
    }

    fn on_written(&mut self, batch: &[Open], done: TxnDone) -> Result<(), Stop> {
        // A transaction that changes nothing is answered with the revision of another client's write.
        if done.answers.contains(&ActionAnswer::Done) {
            self.tally.revisions.push(done.revision);
        }

        self.journal.mark(batch, |_| WriteState::Done)?;
        for (open, answer) in batch.iter().zip(done.answers) {
            // A write fails alone if it is the only one.
            if let ActionAnswer::Failed(error) = answer {
                self.unmark(slice::from_ref(open))?;
                self.conflict(open, &error.to_string())?;
            } else {
                self.tally.written += 1;
            }
        }
        Ok(())
    }

    /// Repeats a transaction that was refused. With `--partial`, it is halved until each write that fails is alone.
    pub(super) fn write_txn_alone(&mut self, mut batch: Batch) -> Result<(), Stop> {
        let mut why = CHANGED.to_owned();
        for _ in 0..ATTEMPTS_MAX {
            batch = self.without_changed(batch)?;
            if batch.is_empty() || self.has_stopped() {
                return Ok(());
            }
            match self.attempt(&batch)? {
                None => return Ok(()),
                Some(Rejection::Changed) => {}
                Some(Rejection::Write(reason)) => {
                    why = reason;
                    break;
                }
            }
        }

        if let [open] = &batch[..] {
            return Ok(self.conflict(open, &why)?);
        }
        if !self.run.is_partial {
            print_error(&format!("a key cannot be written: {why}"));
            self.tally.conflicts += 1;
            return Ok(());
        }

        // Rights belong to prefixes of keys and of leases. In this order, the forbidden writes end up in few halves.
        batch.sort_by_key(|open| open.write.lease.clone());
        let second = batch.split_off(batch.len() / 2);
        self.write_txn_alone(batch)?;
        self.write_txn_alone(second)
    }

    fn attempt(&mut self, batch: &[Open]) -> Result<Option<Rejection>, Stop> {
        self.journal.mark(batch, |_| WriteState::Sent)?;
        // Unlike `Client::txn`, a pipeline returns the answers if a write has failed without a rollback.
        let mut pipeline = Pipeline::new(&self.context.client);
        let request = self.txn_request(batch);
        pipeline.submit(&mut self.context.client, request, ());
        let ended = pipeline.wait(&mut self.context.client).map_err(Error::Io)?.expect("one request is open");
        self.on_txn(batch, ended.into_txn().1)
    }

    /// Reads the keys and leases again, and returns the writes whose conditions hold.
    fn without_changed(&mut self, batch: Batch) -> Result<Batch, Stop> {
        let content = |open: &Open| if open.was_sent { RangeContent::Tagged } else { RangeContent::Keys };
        let keys = batch.iter().map(|open| (open.write.key.clone(), content(open)));
        let mut present = BTreeMap::new();
        each_present(&mut self.context.client, keys, &mut |key, entry| {
            present.extend(entry.map(|entry| (key.clone(), entry)));
            Ok(())
        })?;

        let mut ended = BTreeSet::new();
        for id in BTreeSet::from_iter(batch.iter().filter_map(|open| open.write.lease.clone())) {
            // A lease that the user may not read fails its write, too.
            if matches!(self.context.client.lease(id.clone()), Ok(None)) {
                ended.insert(id);
            }
        }

        let mut rest = Batch::new();
        for mut open in batch {
            let entry = present.get(&open.write.key);
            if open.write.lease.as_ref().is_some_and(|id| ended.contains(id)) {
                if entry.is_none() || open.write.version == 0 {
                    self.leave(&open, "its lease has ended meanwhile")?;
                    continue;
                }
                open.write.content = None;
                open.write.lease = None;
            }

            if entry.is_none() && self.may_be_restored(&open) {
                self.conflict(&open, MAY_BE_RESTORED)?;
            } else if self.overwrites(&open.write) || entry.map_or(0, |entry| entry.value.version) == open.write.version
            {
                rest.push(open);
            } else if has_old_state(&open, entry) {
                self.journal.mark(slice::from_ref(&open), |_| WriteState::Done)?;
            } else {
                self.conflict(&open, CHANGED)?;
            }
        }
        Ok(rest)
    }
}

fn is_about_one_write(cause: &Cause) -> bool {
    matches!(cause, Cause::Code(Code::Forbidden | Code::NotSupported) | Cause::Rejected(_))
}

/// Whether a key needs its write no more: someone has deleted it too, or an earlier run has restored it.
fn has_old_state(open: &Open, present: Option<&Entry>) -> bool {
    match (&open.write.content, present.map(Entry::typed_value)) {
        (Some(Content::String(old)), Some(TypedValue::String(present))) => open.was_sent && *old == present,
        (old, present) => old.is_none() && present.is_none(),
    }
}
