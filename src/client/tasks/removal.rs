//! Deletes a range: with one request if it is all keys of a prefix, and otherwise in transactions of many keys.

use super::{Task, page_of};
use crate::outcome::{Cause, Failure};
use bytes::Bytes;
use synod_proto::kv::query::end_of_prefix;
use synod_proto::kv::{Action, ActionAnswer, Answer, Done, Op, Query, Range, RangeContent, Txn};
use synod_proto::wire::{Code, RequestOp, Served};

/// Keys that one transaction deletes.
pub const KEYS_PER_TXN: usize = 1_000;

/// Deletes the keys of a range. Those of a prefix go at one point. Any other range goes page by page, and keys that are created
/// meanwhile may remain. So does a prefix in a cluster that still runs protocol version 8.
#[derive(Clone, Debug)]
pub struct Removal {
    stage: Stage,
    removed: u64,
    revisions: Vec<u64>,
}

#[derive(Clone, Debug)]
enum Stage {
    Prefix(Bytes),
    Reading(Query),
    /// `keys` were read and are not deleted yet. `next` reads the following ones, if there are any.
    Deleting {
        keys: Vec<Bytes>,
        next: Option<Query>,
    },
    Complete,
}

impl Removal {
    /// Deletes this range. Its limit is the highest number of keys to delete.
    pub fn new(range: Range) -> Removal {
        let is_prefix = range.limit == 0 && range.end == end_of_prefix(&range.start);
        let stage = if is_prefix { Stage::Prefix(range.start) } else { Stage::reading(range) };
        Removal { stage, removed: 0, revisions: Vec::new() }
    }

    /// The number of keys that were removed so far.
    pub fn removed(&self) -> u64 {
        self.removed
    }

    /// The revisions that have removed them, which `synod undo` takes.
    pub fn revisions(&self) -> &[u64] {
        &self.revisions
    }

    /// A write that has removed nothing is answered with the revision of another one.
    fn add(&mut self, keys: u64, revision: u64) {
        self.removed += keys;
        if keys > 0 {
            self.revisions.push(revision);
        }
    }
}

impl Stage {
    fn reading(range: Range) -> Stage {
        Stage::Reading(Query::Range(Range { content: RangeContent::Keys, ..range }))
    }

    fn deleting(keys: Vec<Bytes>, next: Option<Query>) -> Stage {
        if keys.is_empty() {
            return next.map_or(Stage::Complete, Stage::Reading);
        }
        Stage::Deleting { keys, next }
    }
}

impl Task for Removal {
    fn next_op(&self) -> Option<RequestOp> {
        match &self.stage {
            Stage::Prefix(prefix) => Some(RequestOp::Write(Op::DelPrefix { prefix: prefix.clone() })),
            Stage::Reading(query) => Some(RequestOp::Query(query.clone())),
            Stage::Deleting { keys, .. } => {
                let deletes = keys.iter().take(KEYS_PER_TXN).cloned().map(Action::del);
                Some(RequestOp::Write(Op::Txn(Box::new(Txn::default().then(deletes)))))
            }
            Stage::Complete => None,
        }
    }

    fn receive(&mut self, served: Served) -> Result<(), Failure> {
        match (&mut self.stage, served) {
            (Stage::Prefix(_), Served::Done(Done { revision, answer: Answer::Deleted { keys }, .. })) => {
                self.stage = Stage::Complete;
                self.add(keys, revision);
            }
            (Stage::Reading(query), served) => {
                let (_, page) = page_of(served)?;
                let next = query.after(&page);
                self.stage = Stage::deleting(page.entries.into_iter().map(|entry| entry.key).collect(), next);
            }
            (Stage::Deleting { keys, next }, Served::Done(Done { revision, answer: Answer::Txn(txn), .. })) => {
                let rest = keys.split_off(KEYS_PER_TXN.min(keys.len()));
                self.stage = Stage::deleting(rest, next.take());
                let removed = txn.answers.iter().filter(|answer| **answer == ActionAnswer::Done);
                self.add(removed.count() as u64, revision);
            }
            _ => return Err(Failure::new(Cause::Protocol, "unexpected reply to a delete")),
        }
        Ok(())
    }

    /// A cluster of version 8 has no request for a prefix.
    fn on_refused(&mut self, code: Code) -> bool {
        let (Stage::Prefix(prefix), Code::NotSupported) = (&self.stage, code) else { return false };
        self.stage = Stage::reading(Range::of_prefix(prefix.clone()));
        true
    }
}
