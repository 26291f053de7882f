//! Plain GET and SET as native requests, which need no executor.

use super::Ended;
use bytes::Bytes;
use synod_proto::kv::command::KEY_BYTES_MAX;
use synod_proto::kv::{Action, Answer, Op, Query, Ttl, Txn};
use synod_proto::wire::RequestOp;
use synod_redis::database;
use synod_redis::program::{Body, RedisUnit};
use synod_redis::reply::{OK, Reply};
use synod_redis::spec::is;

/// What all units of a native request are.
#[derive(Clone, Copy, Debug)]
pub(super) enum Native {
    Gets,
    Sets,
}

impl Native {
    /// The request for units that are all GET, or all SET without options.
    pub(super) fn of(units: &[RedisUnit]) -> Option<(Native, RequestOp)> {
        let put = |(key, value)| Action::Put { key, value, ttl: Ttl::Never };
        if let [unit] = units {
            let put = |(key, value)| Op::Put { key, value, if_absent: false, want_previous: false };
            let read = get(unit).map(|key| (Native::Gets, RequestOp::Get { key }));
            return read.or_else(|| Some((Native::Sets, RequestOp::Write(put(set(unit)?)))));
        }
        if let Some(keys) = all(units, get) {
            return Some((Native::Gets, RequestOp::Query(Query::Keys(keys))));
        }
        let then = all(units, |unit| set(unit).map(put))?;
        Some((Native::Sets, RequestOp::Write(Op::Txn(Box::new(Txn { then, ..Txn::default() })))))
    }

    /// One reply for each unit. `None`: the answer belongs to another kind of request.
    pub(super) fn replies(self, units: &[RedisUnit], answer: Answer) -> Option<Vec<Ended>> {
        Some(match (self, answer) {
            (Native::Gets, Answer::Found(found)) => vec![Ended::Reply(Reply::Bulk(found.value))],
            (Native::Gets, Answer::NotFound) => vec![Ended::Reply(Reply::Null)],
            (Native::Gets, Answer::Page(page)) => {
                // The entries are in the order of the keys, without those that are absent.
                let mut entries = page.entries.into_iter().peekable();
                let value = |unit| {
                    let key = get(unit)?;
                    Some(entries.next_if(|entry| entry.key == key)?.value.value)
                };
                units.iter().map(value).map(Reply::optional).map(Ended::Reply).collect()
            }
            (Native::Sets, Answer::Written { .. } | Answer::Txn(_)) => units.iter().map(|_| Ended::Reply(OK)).collect(),
            _ => return None,
        })
    }
}

/// What `convert` makes of each unit, in one allocation.
fn all<T>(units: &[RedisUnit], convert: impl Fn(&RedisUnit) -> Option<T>) -> Option<Vec<T>> {
    let mut converted = Vec::new();
    for unit in units {
        let item = convert(unit)?;
        converted.reserve_exact(units.len() - converted.len());
        converted.push(item);
    }
    Some(converted)
}

/// The stored key, if the store can have it.
pub(super) fn valid_key(db: u8, name: &Bytes) -> Option<Bytes> {
    Some(database::stored_key(db, name)).filter(|key| !name.is_empty() && key.len() <= KEY_BYTES_MAX)
}

fn words(unit: &RedisUnit) -> &[Bytes] {
    match &unit.body {
        Body::Command(words) => words,
        Body::Transaction { .. } => &[],
    }
}

fn get(unit: &RedisUnit) -> Option<Bytes> {
    match words(unit) {
        [name, key] if is(name, "get") => valid_key(unit.db, key),
        _ => None,
    }
}

fn set(unit: &RedisUnit) -> Option<(Bytes, Bytes)> {
    match words(unit) {
        [name, key, value] if is(name, "set") => Some((valid_key(unit.db, key)?, value.clone())),
        _ => None,
    }
}
