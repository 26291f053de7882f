//! The calls that the blocking and the async client share: each is one request, and the meaning of its answer.
//!
//! Not here: calls of several requests ([`tasks`](crate::tasks)).

use crate::outcome::{Cause, End, Failure};
use crate::results::{Cas, Error, Settled, TxnDone, WRITE_LABEL};
use crate::tasks::page_of;
use crate::write_id::WriteId;
use bytes::Bytes;
use synod_proto::kv::{
    Action, ActionAnswer, ActionError, Answer, Condition, Details, Done, Entry, Expect, KeyWrites, Moment, Op, Query,
    Range, RangeContent, Ttl, Txn, TxnAnswer, Versioned,
};
use synod_proto::wire::{Code, RequestOp, Served};

/// A request whose answer is a `T`.
pub(crate) struct Call<T> {
    pub(crate) op: RequestOp,
    pub(crate) decode: fn(Served) -> Result<T, Error>,
}

fn write<T>(op: Op, decode: fn(Served) -> Result<T, Error>) -> Call<T> {
    let op = RequestOp::Write(op);
    Call { op, decode }
}

fn transact<T>(txn: Txn, decode: fn(Served) -> Result<T, Error>) -> Call<T> {
    write(Op::Txn(Box::new(txn)), decode)
}

fn put_op(key: Bytes, value: Bytes, if_absent: bool) -> Op {
    Op::Put { key, value, if_absent, want_previous: false }
}

pub(crate) fn put(key: Bytes, value: Bytes) -> Call<u64> {
    write(put_op(key, value, false), |served| Ok(done(served)?.revision))
}

pub(crate) fn put_if_absent(key: Bytes, value: Bytes) -> Call<bool> {
    write(put_op(key, value, true), is_written)
}

pub(crate) fn get(key: Bytes) -> Call<Option<Versioned>> {
    Call {
        op: RequestOp::Get { key },
        decode: |served| match served {
            Served::Done(Done { answer: Answer::Found(found), .. }) => Ok(Some(found)),
            _ => Ok(None),
        },
    }
}

pub(crate) fn get_at(key: Bytes, revision: u64) -> Call<Option<Versioned>> {
    Call {
        op: RequestOp::Query(Query::Keys(vec![key]).at(revision)),
        decode: |served| Ok(page_of(served).map_err(Error::NotDone)?.1.entries.pop().map(|entry| entry.value)),
    }
}

pub(crate) fn revision_at(moment: Moment) -> Call<u64> {
    Call {
        op: RequestOp::Query(Query::RevisionAt(moment)),
        decode: |served| Ok(page_of(served).map_err(Error::NotDone)?.0),
    }
}

pub(crate) fn details(key: Bytes) -> Call<Option<(Details, Entry)>> {
    Call {
        op: RequestOp::Query(Query::Range(Range::of_key(key).with_details())),
        decode: |served| {
            let entry = page_of(served).map_err(Error::NotDone)?.1.entries.pop();
            entry.map(|entry| entry.split_details().ok_or_else(|| Error::NotDone(protocol_error()))).transpose()
        },
    }
}

pub(crate) fn del(key: Bytes) -> Call<bool> {
    let want_previous = false;
    write(Op::Del { key, want_previous }, is_written)
}

pub(crate) fn cas(key: Bytes, expect: Expect, value: Bytes) -> Call<Cas> {
    let mut op = Op::Cas { key, expect, value, want_previous: false };
    op.translate_version_zero();
    write(op, |served| {
        let done = done(served)?;
        Ok(match done.answer {
            Answer::CasFailed { current } => Cas::Mismatch(current),
            Answer::Exists { current } => Cas::Mismatch(Some(current)),
            _ => Cas::Swapped { version: done.revision },
        })
    })
}

/// The result belongs to [`check_writes`].
pub(crate) fn txn(txn: Txn) -> Call<TxnDone> {
    transact(txn, txn_done)
}

/// Turns the answer of a transaction into an error if one of its actions has failed it.
pub(crate) fn check_writes(writes: &KeyWrites, done: TxnDone) -> Result<TxnDone, Error> {
    let Some(failed) = writes.first_failed(done.held, &done.answers) else { return Ok(done) };
    Err(Error::NotDone(rejection(
        failed.error,
        &format!("{} failed; the transaction changed nothing", failed.action()),
    )))
}

/// The answer of a transaction whose actions are not known any more. A rollback is an error.
pub(crate) fn txn_unless_rolled_back(served: Served) -> Result<TxnDone, Error> {
    if let Served::Done(Done { answer: Answer::Txn(answer), .. }) = &served
        && let Some((index, error)) = answer.rollback()
    {
        let detail = format!("the action at index {index} failed; the transaction changed nothing");
        return Err(Error::NotDone(rejection(error, &detail)));
    }
    txn_done(served)
}

pub(crate) fn put_with_ttl(key: Bytes, value: Bytes, ttl: Ttl) -> Call<u64> {
    let txn = Txn::of(Action::put_with_ttl(key, value, ttl));
    transact(txn, |served| Ok(action_done(served)?.0))
}

pub(crate) fn put_if_absent_with_ttl(key: Bytes, value: Bytes, ttl: Ttl) -> Call<bool> {
    let txn = Txn::when([Condition::absent(key.clone())]).then([Action::put_with_ttl(key, value, ttl)]);
    transact(txn, |served| Ok(txn_done(served)?.held))
}

/// A compare-and-swap that also sets a TTL. It runs as a transaction, which reads the current value on a mismatch.
pub(crate) fn cas_with_ttl(key: Bytes, expect: Expect, new: Bytes, ttl: Ttl) -> Call<Cas> {
    let condition = match expect {
        Expect::Value(value) => Condition::value(key.clone(), value),
        Expect::Version(version) => Condition::version(key.clone(), version),
    };
    let txn = Txn::when([condition]).then([Action::put_with_ttl(key.clone(), new, ttl)]).otherwise([Action::get(key)]);

    transact(txn, |served| {
        let done = txn_done(served)?;
        if done.held {
            return Ok(Cas::Swapped { version: done.revision });
        }
        match done.answers.into_iter().next() {
            Some(ActionAnswer::Found { value, .. }) => Ok(Cas::Mismatch(Some(value))),
            Some(ActionAnswer::Failed(error)) => Err(rejected(error)),
            _ => Ok(Cas::Mismatch(None)),
        }
    })
}

pub(crate) fn expire(key: Bytes, ttl: Ttl) -> Call<bool> {
    let txn = Txn::of(Action::expire(key, ttl));
    transact(txn, |served| Ok(action_done(served)?.1 != ActionAnswer::Absent))
}

/// Reads the key without its value, so that a collection has a TTL too.
pub(crate) fn ttl(key: Bytes) -> Call<Option<Ttl>> {
    Call {
        op: RequestOp::Query(Query::Range(Range { content: RangeContent::Keys, ..Range::of_key(key) })),
        decode: |served| {
            let entry = page_of(served).map_err(Error::NotDone)?.1.entries.pop();
            Ok(entry.map(|entry| entry.ttl_ms.map_or(Ttl::Never, Ttl::After)))
        },
    }
}

pub(crate) fn incr(key: Bytes, by: i64) -> Call<i64> {
    transact(Txn::of(Action::incr(key, by)), |served| match action_done(served)? {
        (_, ActionAnswer::Number(sum)) => Ok(sum),
        _ => Err(Error::Unknown(protocol_error())),
    })
}

pub(crate) fn revision() -> Call<u64> {
    Call {
        op: RequestOp::Query(Query::Keys(Vec::new())),
        decode: |served| match served {
            Served::Done(done) => Ok(done.revision),
            _ => Err(Error::NotDone(protocol_error())),
        },
    }
}

/// The answer to a write.
fn done(served: Served) -> Result<Done, Error> {
    match served {
        Served::Done(done) => Ok(done),
        _ => Err(Error::Unknown(protocol_error())),
    }
}

fn is_written(served: Served) -> Result<bool, Error> {
    Ok(matches!(done(served)?.answer, Answer::Written { .. }))
}

fn txn_done(served: Served) -> Result<TxnDone, Error> {
    let done = done(served)?;
    match done.answer {
        Answer::Txn(TxnAnswer { held, answers }) => Ok(TxnDone { revision: done.revision, held, answers }),
        _ => Err(Error::Unknown(protocol_error())),
    }
}

/// The revision and the answer of a transaction with one action.
pub(crate) fn action_done(served: Served) -> Result<(u64, ActionAnswer), Error> {
    let done = txn_done(served)?;
    match done.answers.into_iter().next() {
        Some(ActionAnswer::Failed(error)) => Err(rejected(error)),
        Some(answer) => Ok((done.revision, answer)),
        None => Err(Error::Unknown(protocol_error())),
    }
}

fn rejected(error: ActionError) -> Error {
    Error::NotDone(rejection(error, ""))
}

fn rejection(error: ActionError, detail: &str) -> Failure {
    Failure { tries: 1, ..Failure::new(Cause::Rejected(error), detail) }
}

/// An outcome as a result. `write`: the token for settling it, if it is unknown.
pub(crate) fn result(end: End, write: Option<WriteId>) -> Result<Served, Error> {
    match end {
        End::Done(served) => Ok(served),
        End::NotDone(failure) => Err(Error::NotDone(failure)),
        End::Unknown(mut failure) => {
            if let Some(write) = write {
                let separator = if failure.detail.is_empty() { "" } else { "; " };
                failure.detail += &format!("{separator}{WRITE_LABEL}{write}");
            }
            Err(Error::Unknown(failure))
        }
    }
}

/// What the result of a `settle` says about its write.
pub(crate) fn settled(result: Result<Served, Error>) -> Result<Settled, Error> {
    match result.and_then(done) {
        Ok(done) if done.answer == Answer::Never => Ok(Settled::Never),
        Ok(done) => Ok(Settled::Done(done)),
        Err(Error::NotDone(failure)) if failure.cause == Cause::Code(Code::NumberForgotten) => {
            Err(Error::Unknown(failure))
        }
        Err(error) => Err(error),
    }
}

/// The error of a task that cannot use the answer to its last operation.
pub(crate) fn task_error(failure: Failure, was_write: bool) -> Error {
    if was_write { Error::Unknown(failure) } else { Error::NotDone(failure) }
}

/// Why a watch has ended.
pub(crate) fn watch_failure(end: End) -> Failure {
    match end {
        End::Done(Served::Compacted { after }) => Failure::compacted(after),
        End::Done(_) => protocol_error(),
        End::NotDone(failure) | End::Unknown(failure) => failure,
    }
}

/// A node that answers a write with the answer to another request does not speak the protocol. The effect of the write is
/// unknown.
pub(crate) fn protocol_error() -> Failure {
    Failure::new(Cause::Protocol, "the reply does not match the request")
}
