//! Operations on leases, as simulated clients draw them. All clients share a few leases and keys, so that grants,
//! renewals, revokes and expiry meet. Redis commands on the same keys arrive beside them.
//!
//! The keys are among those of the Redis clients, which the history leaves out. The checker computes each answer a second
//! time (`checks::expected`), and runs each program again (`checks::programs`).

use super::operations::{KEY_PREFIX, named, ttl};
use crate::options::OpId;
use bytes::Bytes;
use fastrand::Rng;
use synod_paxos::Slot;
use synod_proto::kv::{Action, Comparison, Condition, LeaseQuery, Op, Query, Range, RangeContent, Ttl, Txn};
use synod_proto::wire::RequestOp;

const LEASES: u8 = 3;
const KEYS: u8 = 6;
/// Range of the TTLs, milliseconds. Some leases outlast an election, and some expire between two renewals.
const TTL_MS: std::ops::Range<u64> = 50..2_500;

/// Draws an operation. `at_least`: the slot that a stale read must include.
pub(crate) fn draw(id: OpId, at_least: Slot, rng: &mut Rng) -> RequestOp {
    let lease = lease(rng);
    let txn = match rng.u8(0..10) {
        0 | 1 => return RequestOp::Query(query(lease, rng)),
        2 => {
            let query = query(lease, rng);
            return RequestOp::QueryStale { query, at_least };
        }
        3 | 4 => {
            let attach = |_| Action::put_with_lease(key(rng), "1", lease.clone());
            let keys = Vec::from_iter((0..3).map(attach));
            Txn::of(grant(lease, rng)).then(keys)
        }
        5 | 6 => Txn::of(Action::keep_alive(lease)),
        _ => Txn {
            conditions: (0..rng.usize(0..2)).map(|_| condition(rng)).collect(),
            then: (0..rng.usize(1..5)).map(|_| action(rng)).collect(),
            otherwise: (0..rng.usize(0..2)).map(|_| action(rng)).collect(),
            is_divisible: false,
        },
    };
    RequestOp::Write(Op::Txn(Box::new(named(txn, id))))
}

/// Whether [`draw`] has made this operation, or `loads` on the same keys.
pub(crate) fn is_drawn(op: &RequestOp) -> bool {
    let is_ours = |key: &Bytes| key.starts_with(prefix().as_bytes());
    match op {
        RequestOp::Query(query) | RequestOp::QueryStale { query, .. } => match query {
            Query::Leases(_) => true,
            Query::Keys(keys) => keys.iter().any(is_ours),
            Query::Range(_) | Query::Changes { .. } | Query::At { .. } | Query::RevisionAt(_) => false,
        },
        RequestOp::Elements { key, .. } => is_ours(key),
        op => op.write().and_then(Op::key).is_some_and(is_ours),
    }
}

/// A Redis command on the same keys, and the end of its connection.
pub(crate) fn redis_command(rng: &mut Rng) -> Bytes {
    let key = key(rng);
    let other = self::key(rng);
    let command = match rng.u8(0..12) {
        0..=3 => format!("INCR {key}"),
        4 => format!("SET {key} 5 KEEPTTL GET"),
        5 => format!("PEXPIRE {key} 700 GT"),
        6 => format!("RENAME {key} {other}"),
        7 => format!("COPY {key} {other} REPLACE"),
        8 => format!("GETDEL {key}"),
        9 => format!("RPUSH {key} x"),
        _ => format!("MULTI\r\nPTTL {other}\r\nKEYS {}*\r\nDECR {key}\r\nEXEC", prefix()),
    };
    format!("{command}\r\nQUIT\r\n").into()
}

fn query(lease: String, rng: &mut Rng) -> Query {
    let mut keys: Vec<Bytes> = (0..KEYS).map(|key| format!("{}{key}", prefix()).into()).collect();
    rng.shuffle(&mut keys);

    match rng.u8(0..4) {
        0 => Query::Keys(keys),
        1 => LeaseQuery::OfKeys(keys).into(),
        2 => LeaseQuery::Keys { lease: lease.into(), start: if rng.bool() { keys.remove(0) } else { Bytes::new() } }
            .into(),
        _ => LeaseQuery::Range(Range {
            start: if rng.bool() { lease.into() } else { Bytes::new() },
            end: Bytes::new(),
            limit: rng.u32(0..3),
            content: [RangeContent::Values, RangeContent::Count][rng.usize(0..2)],
            reverse: rng.bool(),
            reports_emptied: false,
        })
        .into(),
    }
}

fn condition(rng: &mut Rng) -> Condition {
    if rng.bool() {
        Condition::lease(lease(rng))
    } else {
        Condition::number(key(rng), Comparison::ALL[rng.usize(0..6)], rng.i64(0..3))
    }
}

fn action(rng: &mut Rng) -> Action {
    let key = key(rng);
    let lease = lease(rng);
    match rng.u8(0..12) {
        0 => grant(lease, rng),
        1 => Action::keep_alive(lease),
        2 | 3 => Action::revoke(lease),
        4 => Action::put_with_lease(key, "2", lease),
        5 | 6 => Action::attach(key, lease),
        7 => Action::get(key),
        8 => Action::incr(key, 1),
        9 => Action::put_with_ttl(key, "0", ttl(rng)),
        10 => Action::expire(key, if rng.bool() { Ttl::Keep } else { ttl(rng) }),
        _ => Action::del(key),
    }
}

fn grant(lease: String, rng: &mut Rng) -> Action {
    Action::Grant { lease: lease.into(), ttl_ms: rng.u64(TTL_MS) }
}

pub(crate) fn prefix() -> String {
    format!("{KEY_PREFIX}l")
}

pub(crate) fn key(rng: &mut Rng) -> String {
    format!("{}{}", prefix(), rng.u8(0..KEYS))
}

/// Ids are names of keys, too, which must not matter.
fn lease(rng: &mut Rng) -> String {
    format!("{}{}", prefix(), rng.u8(0..LEASES))
}
