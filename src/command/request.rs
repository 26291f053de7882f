//! The request that each command becomes.
//!
//! A plain `get`, `put`, `del` or `cas` has an operation of its own. The other commands are transactions or queries;
//! [`Form`] says how their answers are read.

use super::data::DataCommand;
use super::error::ParseError;
use super::lease::LeaseCommand;
use super::numbers::whole_number;
use super::part::Part;
use super::txn::{actions_of, put_action};
use bytes::Bytes;
use std::ffi::OsString;
use synod_paxos::Slot;
use synod_proto::kv::query::end_of_prefix;
use synod_proto::kv::{Action, Condition, Expect, KeyWrites, LeaseQuery, Op, Query, Range, RangeContent, Test, Txn};
use synod_proto::wire::{Code, RequestOp};

/// What the answer to a command's request means.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Form {
    /// What it says.
    #[default]
    Plain,
    /// `put --ttl` or `--lease`: a transaction that puts, after a `get` for `--prev`.
    Put {
        /// Whether the answer shows the previous value.
        prev: bool,
    },
    /// `cas --ttl` or `--lease`: the same with a condition. `cas --version 0`: a put if absent.
    Cas {
        /// Whether the answer shows the previous value.
        prev: bool,
    },
    /// `expire` or `lease attach`: a transaction of one action.
    Expire,
    /// `incr`: a transaction of one action.
    Incr,
    /// `txn`, with its writes.
    Txn(KeyWrites),
    /// `del` of several keys: a transaction.
    Del,
    /// `get` of this number of keys: a query.
    Get(u64),
    /// `list` without values.
    Keys,
    /// `list --values` of a range with types.
    Typed,
    /// `ttl` of this key: a query of the first key from it on.
    Ttl(Bytes),
    /// `lease grant`: a transaction of one action.
    Grant {
        /// The id to show.
        id: Bytes,
    },
    /// `lease keep-alive`: the same.
    KeepAlive,
    /// `lease revoke`: the same.
    Revoke,
    /// `lease show`: a query of one id.
    Lease,
    /// `lease list`: a query.
    Leases,
}

impl DataCommand {
    /// Parses words as a command, and checks its arguments.
    pub fn from_words(words: &[OsString]) -> Result<DataCommand, ParseError> {
        let command = DataCommand::parse(words)?;
        command.check()?;
        Ok(command)
    }

    /// Checks the arguments, except those that a script replaces when the command runs.
    pub fn check_except(&self, is_replaced: impl Fn(&[u8]) -> bool) -> Result<(), ParseError> {
        let mut example = self.clone();
        example.each_word(&mut |part, word| {
            if is_replaced(word) {
                *word = part.example();
            }
            Ok::<(), ParseError>(())
        })?;
        example.check_request()
    }

    fn check_request(mut self) -> Result<(), ParseError> {
        self.name_lease(|| 0);
        self.into_request().map(drop)
    }

    /// Builds the request that a client sends for this command, and the form of its answer. For `list`, that is the
    /// request for the first page. A `lease grant` needs its id first ([`DataCommand::name_lease`]).
    ///
    /// # Errors
    /// [`ParseError`] if an argument is not valid, or if the command is more than one request.
    pub fn into_request(mut self) -> Result<(RequestOp, Form), ParseError> {
        self.each_word(&mut |part, word| part.check(word))?;

        let (op, form) = match self {
            DataCommand::Put { key, value, if_absent, prev, ttl: None, lease: None, keep_ttl: false } => {
                plain(Op::Put { key, value, if_absent, want_previous: prev })
            }
            DataCommand::Put { key, value, if_absent, prev, ttl, lease, keep_ttl } => {
                let test = if_absent.then_some(Test::Absent);
                (put_for_a_time(put_action(key, value, ttl, lease, keep_ttl)?, test, prev), Form::Put { prev })
            }
            DataCommand::Get { key, more, stale, at_least, .. } => get(key, more, stale, at_least)?,
            DataCommand::Del { key: Some(key), more, prev, .. } if more.is_empty() => {
                plain(Op::Del { key, want_previous: prev })
            }
            DataCommand::Del { key: Some(_), .. } => (transaction(self)?, Form::Del),
            DataCommand::Del { prefix: Some(prefix), yes: true, .. } => plain(Op::DelPrefix { prefix }),
            DataCommand::Del { key: None, .. } => {
                return Err(ParseError::usage("del --prefix needs --yes here, because nothing asks for confirmation"));
            }
            DataCommand::Cas { key, old, version, new, prev, ttl: None, lease: None, keep_ttl: false } => {
                let mut op = Op::Cas { key, expect: expected(old, version)?, value: new, want_previous: prev };
                let form = if op.translate_version_zero() { Form::Cas { prev } } else { Form::Plain };
                (RequestOp::Write(op), form)
            }
            DataCommand::Cas { key, old, version, new, prev, ttl, lease, keep_ttl } => {
                let test = match expected(old, version)? {
                    Expect::Value(old) => Test::Value(old),
                    Expect::Version(version) => Test::of_version(version),
                };
                (put_for_a_time(put_action(key, new, ttl, lease, keep_ttl)?, Some(test), prev), Form::Cas { prev })
            }
            DataCommand::Incr { .. } => (transaction(self)?, Form::Incr),
            DataCommand::Expire { .. } => (transaction(self)?, Form::Expire),
            DataCommand::Ttl { key } => {
                // Query a range of one key, because that can leave out the value, which may be large.
                let range = Range { start: key.clone(), limit: 1, content: RangeContent::Keys, ..Range::default() };
                (RequestOp::Query(Query::Range(range)), Form::Ttl(key))
            }
            DataCommand::List { values, .. } => {
                let form = if values { Form::Plain } else { Form::Keys };
                (RequestOp::Query(Query::Range(range_of(self)?)), form)
            }
            DataCommand::Lease { command } => lease_request(command)?,
            DataCommand::Watch { initial: true, .. } => {
                let words =
                    "only the command line has --initial: list shows the current keys, and its revision is for --from";
                return Err(ParseError::usage(words));
            }
            DataCommand::Watch { ref command, .. } if !command.is_empty() => {
                return Err(ParseError::usage("only the command line runs a command for each change"));
            }
            DataCommand::Watch { .. } => {
                let (range, after) = watched(self)?;
                let after = after.unwrap_or_default();
                (RequestOp::Watch { range, after }, Form::Plain)
            }
            DataCommand::Txn { lines, .. } => {
                let txn = lines.into_txn()?;
                let form = Form::Txn(KeyWrites::of(&txn));
                (RequestOp::Write(Op::Txn(Box::new(txn))), form)
            }
            DataCommand::FinishUpgrade => (RequestOp::FinishUpgrade, Form::Plain),
            DataCommand::Settle { .. } => {
                let words = "settle resolves another process's write, so a script cannot use it; run it separately";
                return Err(ParseError::usage(words));
            }
        };

        op.check().map_err(|(code, message)| match code {
            Code::TooLarge => ParseError::TooLarge { message },
            _ => ParseError::Usage { message },
        })?;
        Ok((op, form))
    }

    /// The request alone.
    pub fn into_request_op(self) -> Result<RequestOp, ParseError> {
        self.into_request().map(|(op, _)| op)
    }

    /// Checks the arguments, also of commands that are more than one request.
    ///
    /// # Errors
    /// [`ParseError`] names the first invalid one.
    pub fn check(&self) -> Result<(), ParseError> {
        match self {
            DataCommand::Del { prefix: Some(prefix), .. } if prefix.is_empty() => {
                let words = "the prefix is empty, so it would match every key; use a longer prefix";
                Err(ParseError::usage(words))
            }
            DataCommand::Del { prefix: Some(prefix), .. } => Part::Bound.check(prefix),
            DataCommand::Watch { .. } => watched(self.clone()).map(drop),
            DataCommand::Settle { .. } => Ok(()),
            // The transaction is in a file, which has not been read yet.
            DataCommand::Txn { file, .. } if !file.is_empty() => Ok(()),
            // `lease run` takes several requests. Its TTL and prefix are checked as those of the grant with which it
            // begins.
            DataCommand::Lease { command: LeaseCommand::Run { ttl, prefix, .. } } => {
                let ttl = ttl.clone();
                let prefix = prefix.clone();
                let command = LeaseCommand::Grant { ttl, prefix, id: None };
                DataCommand::Lease { command }.check_request()
            }
            command => command.clone().check_request(),
        }
    }
}

fn plain(op: Op) -> (RequestOp, Form) {
    (RequestOp::Write(op), Form::Plain)
}

/// A command that consists of actions without conditions.
fn transaction(command: DataCommand) -> Result<RequestOp, ParseError> {
    let txn = Txn { then: actions_of(command)?, ..Txn::default() };
    Ok(RequestOp::Write(Op::Txn(Box::new(txn))))
}

/// A transaction that puts a key if a condition holds, and otherwise gets it.
fn put_for_a_time(put: Action, test: Option<Test>, prev: bool) -> RequestOp {
    let get = Action::get(put.key().clone());
    let shows_previous = prev && test != Some(Test::Absent);
    let otherwise = test.is_some().then(|| get.clone());
    let condition = test.map(|test| Condition { key: put.key().clone(), test });
    RequestOp::Write(Op::Txn(Box::new(Txn {
        conditions: condition.into_iter().collect(),
        then: shows_previous.then_some(get).into_iter().chain([put]).collect(),
        otherwise: otherwise.into_iter().collect(),
        is_divisible: false,
    })))
}

fn lease_request(command: LeaseCommand) -> Result<(RequestOp, Form), ParseError> {
    let read = |query: LeaseQuery, form| Ok((RequestOp::Query(query.into()), form));

    let form = match command.clone() {
        LeaseCommand::Grant { id, .. } => Form::Grant { id: id.unwrap_or_default() },
        LeaseCommand::KeepAlive { .. } => Form::KeepAlive,
        LeaseCommand::Revoke { .. } => Form::Revoke,
        // Like `expire`, this is one action on a key, and it is answered in the same way.
        LeaseCommand::Attach { .. } => Form::Expire,
        LeaseCommand::Show { id } => return read(LeaseQuery::Range(Range::of_key(id)), Form::Lease),
        LeaseCommand::Keys { id: lease, from } => {
            let start = from.unwrap_or_default();
            return read(LeaseQuery::Keys { lease, start }, Form::Keys);
        }
        LeaseCommand::List { prefix, from, limit } => {
            return read(LeaseQuery::Range(bounded_range(prefix, from, None, limit)?), Form::Leases);
        }
        LeaseCommand::Run { .. } => {
            let words = "only the command line has lease run; use lease grant, keep-alive and revoke";
            return Err(ParseError::usage(words));
        }
    };
    Ok((transaction(DataCommand::Lease { command })?, form))
}

fn get(key: Bytes, more: Vec<Bytes>, stale: bool, at_least: Option<Bytes>) -> Result<(RequestOp, Form), ParseError> {
    let at_least = match at_least {
        Some(slot) => Slot(whole_number(&slot)?),
        None => Slot(0),
    };

    if more.is_empty() {
        let op = if stale {
            RequestOp::GetStale { key, at_least }
        } else {
            RequestOp::Get { key }
        };
        return Ok((op, Form::Plain));
    }

    let keys: Vec<Bytes> = [key].into_iter().chain(more).collect();
    let form = Form::Get(keys.len() as u64);
    let query = Query::Keys(keys);
    let op = if stale {
        RequestOp::QueryStale { query, at_least }
    } else {
        RequestOp::Query(query)
    };
    Ok((op, form))
}

/// The range of a `list`.
///
/// # Errors
/// [`ParseError`] if a bound or the limit is not valid.
pub fn range_of(list: DataCommand) -> Result<Range, ParseError> {
    let DataCommand::List { prefix, from, to, values, limit, reverse, count, .. } = list else {
        return Err(ParseError::usage("only list has a range"));
    };

    let content = match (count, values) {
        (true, _) => RangeContent::Count,
        (false, true) => RangeContent::Values,
        (false, false) => RangeContent::Keys,
    };
    Ok(Range { content, reverse, ..bounded_range(prefix, from, to, limit)? })
}

/// The range of the keys that begin with `prefix` and lie between `from` and `to`.
fn bounded_range(
    prefix: Option<Bytes>,
    from: Option<Bytes>,
    to: Option<Bytes>,
    limit: Option<Bytes>,
) -> Result<Range, ParseError> {
    if let (Some(from), Some(to)) = (&from, &to)
        && from > to
        && !to.is_empty()
    {
        let words = "--from is above --to, so no key is between them; --from is the lower bound, even with --reverse";
        return Err(ParseError::usage(words));
    }

    let limit = limit.map(|limit| whole_number(&limit)).transpose()?;
    if limit == Some(0) {
        return Err(ParseError::usage("a limit must be above zero; without it, all keys are shown"));
    }

    let prefix = prefix.unwrap_or_default();
    // An empty end means no upper bound, so the range ends at the lowest end that is not empty.
    let ends = [end_of_prefix(&prefix), to.unwrap_or_default()];
    Ok(Range {
        start: from.unwrap_or_default().max(prefix),
        end: ends.into_iter().filter(|end| !end.is_empty()).min().unwrap_or_default(),
        limit: limit.map_or(0, |limit| u32::try_from(limit).unwrap_or(u32::MAX)),
        ..Range::default()
    })
}

/// The range of a `watch`, and the revision after which it begins. `None` means the current revision.
///
/// # Errors
/// [`ParseError`] if the key, the prefix or the revision is not valid.
pub fn watched(mut watch: DataCommand) -> Result<(Range, Option<u64>), ParseError> {
    watch.each_word(&mut |part, word| part.check(word))?;
    let DataCommand::Watch { key, prefix, from, .. } = watch else {
        return Err(ParseError::usage("only watch has a range to watch"));
    };

    let range = match (key, prefix) {
        (Some(key), None) => Range::of_key(key),
        (None, Some(prefix)) => Range::of_prefix(prefix),
        (Some(_), Some(_)) | (None, None) => {
            return Err(ParseError::usage("watch needs one of KEY and --prefix PREFIX"));
        }
    };

    let after = from.map(|from| whole_number(&from)).transpose()?;
    Ok((range, after))
}

/// The condition of a cas. Clap guarantees that exactly one is given, but a command can also be built by other code.
fn expected(old: Option<Bytes>, version: Option<Bytes>) -> Result<Expect, ParseError> {
    match (old, version) {
        (Some(old), None) => Ok(Expect::Value(old)),
        (None, Some(version)) => Ok(Expect::Version(whole_number(&version)?)),
        (Some(_), Some(_)) | (None, None) => Err(ParseError::usage("cas needs one of --old VALUE and --version N")),
    }
}
