//! The form of a request whose units are all GET, or all SET without options. It needs no executor.

use super::command::{CommandRef, Route};
use super::ends::Ends;
use super::units::Units;
use synod_proto::kv::{Action, Answer, Op, Query, Ttl, Txn};
use synod_proto::wire::RequestOp;
use synod_redis::reply::{OK, Reply};
use synod_redis::{database, encoded};

/// The kind of native request in which a unit can be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Native {
    Get,
    Set,
}

impl Native {
    #[inline]
    pub(super) fn of(db: u8, command: &CommandRef<'_>) -> Option<Native> {
        match (command.route, command.words) {
            (Route::Get, [_, key]) if database::can_hold(db, key) => Some(Native::Get),
            (Route::Set, [_, key, _]) if database::can_hold(db, key) && *key != database::LIBRARIES => {
                Some(Native::Set)
            }
            _ => None,
        }
    }

    /// The kind that the first `count` units have in common, if there is one.
    pub(super) fn of_all(units: &Units, count: usize) -> Option<Native> {
        let (first, others) = units.list[..count].split_first()?;
        let native = first.native?;
        others.iter().all(|unit| unit.native == first.native).then_some(native)
    }

    /// The request for the first `count` units.
    pub(super) fn request(self, units: &Units, count: usize) -> RequestOp {
        let key = |db, name: &[u8]| match db {
            0 => units.sealed.slice_ref(name),
            db => [database::prefix(db), name].concat().into(),
        };
        let mut pairs = units.iter(count).map(|(unit, bytes)| {
            let (name, value) = arguments(bytes);
            (key(unit.db, name), value)
        });
        let value = |value: &[u8]| units.sealed.slice_ref(value);

        // A single command has a plain request of its own. Several become one query or one transaction.
        let only = if count == 1 { pairs.next() } else { None };
        match (self, only) {
            (Native::Get, Some((key, _))) => RequestOp::Get { key },
            (Native::Get, None) => RequestOp::Query(Query::Keys(pairs.map(|(key, _)| key).collect())),
            (Native::Set, Some((key, bytes))) => {
                RequestOp::Write(Op::Put { key, value: value(bytes), if_absent: false, want_previous: false })
            }
            (Native::Set, None) => {
                let then =
                    pairs.map(|(key, bytes)| Action::Put { key, value: value(bytes), ttl: Ttl::Never }).collect();
                RequestOp::Write(Op::Txn(Box::new(Txn { then, ..Txn::default() })))
            }
        }
    }

    /// The replies of the first `count` units. `None`: the answer belongs to another kind of request.
    pub(super) fn replies(self, units: &Units, count: usize, answer: Answer) -> Option<Ends> {
        Some(match (self, answer) {
            (Native::Get, Answer::Found(found)) => Ends::Same(Reply::Bulk(found.value), 1),
            (Native::Get, Answer::NotFound) => Ends::Same(Reply::Null, 1),
            (Native::Get, Answer::Page(page)) => {
                // The entries are in the order of the keys, without those that are absent.
                let mut entries = page.entries.into_iter();
                let values = units.iter(count).map(|(unit, bytes)| {
                    let name = entries.as_slice().first()?.key.strip_prefix(database::prefix(unit.db))?;
                    if name != arguments(bytes).0 {
                        return None;
                    }
                    entries.next().map(|entry| entry.value.value)
                });
                Ends::Values(values.collect())
            }
            (Native::Set, Answer::Written { .. } | Answer::Txn(_)) => Ends::Same(OK, count),
            _ => return None,
        })
    }
}

/// The key of a GET or SET, and the value of a SET.
#[inline]
fn arguments(unit: &[u8]) -> (&[u8], &[u8]) {
    let mut words = encoded::words_of(unit);
    words.next();
    (words.next().unwrap_or_default(), words.next().unwrap_or_default())
}
