//! FLUSHDB and FLUSHALL during an upgrade to version 8: read the keys page by page, and delete them in transactions.
//!
//! The atomic flush is not available then, and one program that removes every key could stall the leader until it is replaced.
//!
//! A flush works in *rounds*. The requests of a round are independent, so they may run together and in any order. The next
//! round begins when all of them have ended. A driver may also send only the first request of each round.
//!
//! Not here: sending requests together (`client_group`).

use super::{Unexpected, page_of};
use bytes::Bytes;
use std::collections::VecDeque;
use std::time::Duration;
use synod_client::tasks::removal::KEYS_PER_TXN;
use synod_paxos::time::Time;
use synod_proto::kv::query::{PAGE_BYTES, PAGE_KEYS_MAX, end_of_prefix};
use synod_proto::kv::{Action, Answer, Done, Op, Page, Query, Range, RangeContent, Txn};
use synod_proto::wire::RequestOp;
use synod_redis::database;
use synod_redis::program::{Body, Program, RedisUnit};
use synod_redis::tracking::FLUSHED;

/// The most transactions in a round. A round reads one page, so more could not be kept up.
const ROUND_TXNS_MAX: usize = PAGE_KEYS_MAX / KEYS_PER_TXN;

/// A flush in progress.
#[derive(Debug)]
pub(super) struct Flush {
    unread: Unread,
    /// The keys that were read and are not deleted yet, by transaction. Bound: about two pages.
    txns: VecDeque<Vec<Bytes>>,
    /// The memory of those keys.
    held_bytes: usize,
    pace: Pace,
    /// Whether the flush must still be announced to tracking clients. That is done by its last request.
    must_announce: bool,
    has_deleted: bool,
}

/// The keys that have not been read yet.
#[derive(Debug)]
enum Unread {
    /// Database 0 is one range if the others are empty, which the next request finds out.
    FirstDatabase,
    /// The last of these queries reads the next page.
    Ranges(Vec<Query>),
}

/// How many transactions a round has.
///
/// The writes of other clients wait behind a round. So it may take twice as long as the quickest round, which shows what any
/// write costs. Between distant nodes, that allows many transactions. Between near ones, or on a thin link, it allows few.
#[derive(Debug)]
struct Pace {
    txns: usize,
    began: Time,
    quickest: Duration,
}

impl Flush {
    /// Deletes the keys of one database, or of all if `db` is `None`.
    pub(super) fn new(db: Option<u8>) -> Flush {
        let unread = match db {
            None => Unread::of(vec![Range::default()]),
            Some(0) => Unread::FirstDatabase,
            Some(db) => Unread::of(vec![Range::of_prefix(database::prefix(db))]),
        };
        let pace = Pace { txns: 1, began: Time::ZERO, quickest: Duration::MAX };
        Flush { unread, txns: VecDeque::new(), held_bytes: 0, pace, must_announce: true, has_deleted: false }
    }

    /// The request at this index of the next round. If there is no first one, the flush has ended.
    pub(super) fn request(&self, index: usize) -> Option<RequestOp> {
        let txns = self.round_txns();
        if index < txns {
            let deletes = self.txns[index].iter().cloned().map(Action::del);
            return Some(RequestOp::Write(Op::Txn(Box::new(Txn::default().then(deletes)))));
        }
        if index > txns {
            return None;
        }

        match &self.unread {
            Unread::FirstDatabase => {
                let count = Range { content: RangeContent::Count, limit: 1, ..other_databases() };
                Some(RequestOp::Query(Query::Range(count)))
            }
            Unread::Ranges(_) if self.is_announcing() => Some(announcement()),
            Unread::Ranges(queries) if self.needs_page() => queries.last().cloned().map(RequestOp::Query),
            Unread::Ranges(_) => None,
        }
    }

    pub(super) fn begin_round(&mut self, now: Time) {
        self.pace.began = now;
    }

    /// The requests of the round have ended, and their answers follow. Each had this `timeout`.
    pub(super) fn end_round(&mut self, now: Time, timeout: Duration) {
        self.pace.adapt(self.round_txns(), now, timeout);
    }

    /// Handles the answer to any request of the round. If one of them fails, the flush must end.
    pub(super) fn receive(&mut self, done: Done) -> Result<(), Unexpected> {
        if self.is_announcing() {
            self.must_announce = false;
            return Ok(());
        }
        if let Answer::Txn(_) = done.answer {
            let keys = self.txns.pop_front().ok_or(Unexpected)?;
            self.held_bytes -= bytes_of(&keys);
            self.has_deleted = true;
            return Ok(());
        }

        let page = page_of(done)?;
        match &mut self.unread {
            Unread::FirstDatabase if page.count == 0 => self.unread = Unread::of(vec![Range::default()]),
            Unread::FirstDatabase => self.unread = Unread::of(first_database()),
            Unread::Ranges(queries) => {
                let query = queries.pop().ok_or(Unexpected)?;
                queries.extend(query.after(&page));
                self.add_keys(page);
            }
        }
        Ok(())
    }

    /// Whether all keys are deleted, and only the announcement is left.
    pub(super) fn is_announcing(&self) -> bool {
        let is_read = matches!(&self.unread, Unread::Ranges(queries) if queries.is_empty());
        is_read && self.txns.is_empty() && self.must_announce
    }

    /// Whether one of its transactions has run.
    pub(super) fn has_deleted(&self) -> bool {
        self.has_deleted
    }

    /// Bytes of the keys in memory.
    pub(super) fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    fn round_txns(&self) -> usize {
        self.pace.txns.min(self.txns.len())
    }

    /// Whether the next round could run short of keys. Long keys are not read ahead, to bound the memory.
    fn needs_page(&self) -> bool {
        self.txns.len() - self.round_txns() < ROUND_TXNS_MAX && self.held_bytes < PAGE_BYTES
    }

    fn add_keys(&mut self, page: Page) {
        // The function libraries are stored as a key, but a flush keeps them.
        let mut keys =
            page.entries.into_iter().map(|entry| entry.key).filter(|key| key != database::LIBRARIES).peekable();
        while keys.peek().is_some() {
            let txn = Vec::from_iter(keys.by_ref().take(KEYS_PER_TXN));
            self.held_bytes += bytes_of(&txn);
            self.txns.push_back(txn);
        }
    }
}

impl Unread {
    fn of(ranges: Vec<Range>) -> Unread {
        let keys_of = |range| Query::Range(Range { content: RangeContent::Keys, ..range });
        Unread::Ranges(ranges.into_iter().map(keys_of).collect())
    }
}

impl Pace {
    /// A round with this many transactions has ended. The next one has at most twice as many.
    fn adapt(&mut self, txns: usize, now: Time, timeout: Duration) {
        if txns == 0 {
            return;
        }
        let took = now.since(self.began).max(Duration::from_micros(1));
        self.quickest = self.quickest.min(took);

        let allowed = (2 * self.quickest).min(timeout / 2);
        let fitting = txns as f64 * allowed.div_duration_f64(took);
        self.txns = (fitting.round() as usize).clamp(1, ROUND_TXNS_MAX);
    }
}

fn bytes_of(keys: &[Bytes]) -> usize {
    keys.iter().map(|key| size_of::<Bytes>() + key.len()).sum()
}

/// The write that tells tracking clients of the flush.
fn announcement() -> RequestOp {
    let body = Body::Transaction { watched: Vec::new(), commands: vec![vec![FLUSHED.name.into()]] };
    let program = Program { units: vec![RedisUnit { db: 0, body }], ..Program::default() };
    RequestOp::Write(Op::Program(program.encode()))
}

/// The prefixes of databases 1 to 15, in the order of their keys.
fn other_prefixes() -> Vec<&'static [u8]> {
    let mut prefixes: Vec<&[u8]> = (1..database::COUNT).map(database::prefix).collect();
    prefixes.sort_unstable();
    prefixes
}

/// A range with all keys of databases 1 to 15, and hardly any of database 0.
fn other_databases() -> Range {
    let prefixes = other_prefixes();
    Range { start: prefixes[0].into(), end: end_of_prefix(prefixes[prefixes.len() - 1]), ..Range::default() }
}

/// The ranges between the other databases.
fn first_database() -> Vec<Range> {
    let prefixes = other_prefixes();
    let starts = [Bytes::new()].into_iter().chain(prefixes.iter().map(|prefix| end_of_prefix(prefix)));
    let ends = prefixes.iter().map(|prefix| Bytes::from(*prefix)).chain([Bytes::new()]);
    starts.zip(ends).map(|(start, end)| Range { start, end, ..Range::default() }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// The transactions of the first rounds, each of which takes a round trip and a time for each transaction.
    fn rounds(round_trip: Duration, per_txn: Duration) -> [usize; 6] {
        let mut pace = Flush::new(None).pace;
        std::array::from_fn(|_| {
            let txns = pace.txns;
            pace.adapt(txns, Time::ZERO + round_trip + per_txn * txns as u32, 1_500 * MS);
            txns
        })
    }

    #[test]
    fn rounds_grow_between_distant_nodes() {
        assert_eq!(rounds(200 * MS, 3 * MS), [1, 2, 4, 8, 10, 10]);
    }

    #[test]
    fn rounds_stay_small_on_a_thin_link() {
        assert_eq!(rounds(10 * MS, 200 * MS), [1, 2, 2, 2, 2, 2]);
    }

    #[test]
    fn round_leaves_half_of_the_timeout() {
        assert_eq!(rounds(10 * MS, 800 * MS), [1; 6]);
    }
}
