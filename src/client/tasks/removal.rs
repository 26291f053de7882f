//! Deletes a range, not at once but in transactions of many keys.

use super::{Task, page_of};
use crate::outcome::{Cause, Failure};
use bytes::Bytes;
use std::collections::VecDeque;
use synod_proto::kv::{Action, ActionAnswer, Answer, Done, Op, Query, Range, RangeContent, Txn};
use synod_proto::wire::{RequestOp, Served};

/// Keys that one transaction deletes.
pub const KEYS_PER_TXN: usize = 1_000;

/// Deletes the keys of a range. Keys that are created meanwhile may remain.
#[derive(Clone, Debug)]
pub struct Removal {
    /// The read of the next keys; `None`: all were read.
    next: Option<Query>,
    /// Keys that were read and are not deleted yet.
    keys: VecDeque<Bytes>,
    removed: u64,
}

impl Removal {
    /// Deletes this range. Its limit is the highest number of keys to delete.
    pub fn new(range: Range) -> Removal {
        Removal {
            next: Some(Query::Range(Range { content: RangeContent::Keys, ..range })),
            keys: VecDeque::new(),
            removed: 0,
        }
    }

    /// The number of keys that were removed so far.
    pub fn removed(&self) -> u64 {
        self.removed
    }
}

impl Task for Removal {
    fn next_op(&self) -> Option<RequestOp> {
        if self.keys.is_empty() {
            return self.next.clone().map(RequestOp::Query);
        }
        let keys = self.keys.iter().take(KEYS_PER_TXN).cloned();
        Some(RequestOp::Write(Op::Txn(Box::new(Txn {
            then: keys.map(|key| Action::Del { key }).collect(),
            ..Txn::default()
        }))))
    }

    fn receive(&mut self, served: Served) -> Result<(), Failure> {
        if self.keys.is_empty() {
            let (_, page) = page_of(served)?;
            self.next = self.next.take().and_then(|query| query.after(&page));
            self.keys = page.entries.into_iter().map(|entry| entry.key).collect();
            return Ok(());
        }

        let Served::Done(Done { answer: Answer::Txn(txn), .. }) = served else {
            return Err(Failure::new(Cause::Protocol, "unexpected reply to a transaction"));
        };
        let removed = txn.answers.iter().filter(|answer| **answer == ActionAnswer::Done);
        self.removed += removed.count() as u64;
        self.keys.drain(..KEYS_PER_TXN.min(self.keys.len()));
        Ok(())
    }
}
