//! The operations on several keys, as simulated clients draw them: transactions, keys that expire, and reads
//! of several keys.
//!
//! They write to keys of their own, because a history of plain operations must explain every value of the others. The
//! checker computes each answer a second time (`checks::expected`).

use crate::node::clock::FIRST_UNIX_MS;
use crate::options::OpId;
use bytes::Bytes;
use fastrand::Rng;
use synod_paxos::Slot;
use synod_proto::kv::{Action, Condition, Moment, Op, Page, Query, Range, RangeContent, Test, Ttl, Txn};
use synod_proto::wire::RequestOp;

/// The keys of Redis clients start with this, and sort after all other keys.
pub(crate) const KEY_PREFIX: &str = "z";
/// Number of keys that transactions write to.
const KEYS: u64 = 12;
/// Longest time to live, milliseconds: most keys expire within a run.
const TTL_MS_MAX: u64 = 3_000;
/// Expiry dates are at most this long after the beginning of a run, milliseconds.
const DATE_MS_MAX: u64 = 40_000;
/// One operation in this number finishes the upgrade of the cluster.
const UPGRADES: u32 = 16;

/// What a client remembers of its reads of several keys.
#[derive(Debug, Default)]
pub(crate) struct Pages {
    /// The query for the next page.
    next: Option<Query>,
    /// The highest revision of any page.
    revision: u64,
}

impl Pages {
    /// A page has arrived.
    pub(crate) fn on_page(&mut self, query: &Query, page: &Page, revision: u64) {
        self.next = query.after(page);
        self.revision = self.revision.max(revision);
    }

    /// Draws a query. After a page that has a next one, it mostly asks for that.
    fn query(&mut self, may_fail: bool, rng: &mut Rng) -> Query {
        if let Some(next) = self.next.take()
            && rng.u8(0..4) > 0
        {
            return next;
        }

        let at = (rng.u8(0..3) == 0).then(|| self.revision.saturating_sub(rng.u64(0..8)));
        // These choices use a separate generator, so that they do not change the other operations of a seed.
        let mut other = Rng::with_seed(!rng.clone().u64(..));
        match rng.u8(0..5) {
            // A date in the future is refused.
            1 if may_fail && other.u8(0..3) == 0 => {
                Query::RevisionAt(Moment::Date(FIRST_UNIX_MS + other.u64(0..DATE_MS_MAX)))
            }
            2.. if at.is_some() && other.bool() => Query::Range(range(rng).with_details()).at(at),
            0 => {
                let mut keys: Vec<Bytes> = (0..rng.usize(0..6)).map(|_| any_key(rng)).collect();
                keys.sort();
                keys.dedup();
                rng.shuffle(&mut keys);
                Query::Keys(keys).at(at)
            }
            1 => Query::Changes { range: range(rng), after: self.revision.saturating_sub(rng.u64(0..4)) },
            _ => Query::Range(range(rng)).at(at),
        }
    }
}

/// Draws an operation. `at_least`: the slot that a stale read must include. `may_fail`: the faults have not ended.
pub(crate) fn draw(id: OpId, at_least: Slot, may_fail: bool, pages: &mut Pages, rng: &mut Rng) -> RequestOp {
    if may_fail && rng.u32(0..UPGRADES) == 0 {
        return RequestOp::FinishUpgrade;
    }
    match rng.u8(0..6) {
        0 => RequestOp::Query(pages.query(may_fail, rng)),
        1 => RequestOp::QueryStale { query: pages.query(may_fail, rng), at_least },
        _ => RequestOp::Write(Op::Txn(Box::new(txn(id, rng)))),
    }
}

fn txn(id: OpId, rng: &mut Rng) -> Txn {
    let mut conditions: Vec<Condition> = (0..rng.usize(0..3)).map(|_| condition(rng)).collect();
    let mut actions = |most| (0..rng.usize(0..=most)).map(|_| action(id, rng)).collect::<Vec<_>>();
    let mut then = actions(4);
    let otherwise = actions(2);
    if then.is_empty() {
        // As `incr`, `expire` and the like: one action, no condition.
        conditions.clear();
        then.push(action(id, rng));
    }
    named(Txn { conditions, then, otherwise, is_divisible: false }, id)
}

/// Adds a last action that names the transaction, and runs only if the conditions do not hold.
pub(crate) fn named(txn: Txn, id: OpId) -> Txn {
    txn.otherwise([Action::get(id.to_string())])
}

fn condition(rng: &mut Rng) -> Condition {
    let test = match rng.u8(0..4) {
        0 => Test::Absent,
        1 => Test::Exists,
        2 => Test::Value(number(rng)),
        _ => Test::Version(rng.u64(0..100)),
    };
    Condition { key: any_key(rng), test }
}

fn action(id: OpId, rng: &mut Rng) -> Action {
    let key = key(rng);
    match rng.u8(0..12) {
        0 => Action::Get { key: any_key(rng) },
        1 | 2 => Action::Put { key, value: id.to_string().into(), ttl: ttl(rng) },
        3 | 4 => Action::Put { key, value: number(rng), ttl: ttl(rng) },
        5 => Action::Del { key },
        6 | 7 => Action::Expire { key, ttl: ttl(rng) },
        8 => Action::Add { key, by: rng.i64(-9..10) },
        9 => Action::AddDecimal { key, by: ["0.5", "-1.25", "3", "0.05"][rng.usize(0..4)].into() },
        10 => Action::Append { key, suffix: "x".into() },
        _ => Action::SetRange { key, offset: rng.u32(0..8), part: "yz".into() },
    }
}

pub(crate) fn ttl(rng: &mut Rng) -> Ttl {
    match rng.u8(0..8) {
        0 | 1 => Ttl::Never,
        2 => Ttl::Keep,
        3 => Ttl::At(FIRST_UNIX_MS + rng.u64(0..DATE_MS_MAX)),
        _ => Ttl::After(rng.u64(1..=TTL_MS_MAX)),
    }
}

fn range(rng: &mut Rng) -> Range {
    let mut bound = || if rng.bool() { any_key(rng) } else { Bytes::new() };
    let start = bound();
    let end = bound();
    Range {
        start,
        end,
        limit: rng.u32(0..6),
        content: [RangeContent::Values, RangeContent::Keys, RangeContent::Count][rng.usize(0..3)],
        reverse: rng.bool(),
        reports_emptied: false,
    }
}

fn number(rng: &mut Rng) -> Bytes {
    rng.i64(-20..100).to_string().into()
}

/// A key that only transactions write to.
fn key(rng: &mut Rng) -> Bytes {
    format!("t{}", rng.u64(0..KEYS)).into()
}

/// The same, or a key of plain operations.
fn any_key(rng: &mut Rng) -> Bytes {
    match rng.u8(0..4) {
        0 => format!("k{}", rng.u64(0..4)).into(),
        _ => key(rng),
    }
}
