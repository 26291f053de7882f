//! Failures that the client can see: an answer contradicts an earlier one.

use super::Failure;
use crate::stage::Stage;
use crate::stage::plain::pair;
use std::collections::BTreeSet;
use synod_engine::kv::{Answer, Done, KeyChanges, Op, Range};
use synod_paxos::{NodeId, Slot};
use synod_proto::wire::{Code, Outcome, Reply, RequestOp, Served};

#[derive(Default)]
pub(super) struct History {
    writes: Vec<Acknowledged>,
    /// The nodes that know that the client may no longer watch.
    forbids_watches: BTreeSet<NodeId>,
}

/// A write that the client knows to have run.
struct Acknowledged {
    op: Op,
    number: u64,
    slot: Slot,
    revision: u64,
    /// The index of the first request that was sent after the answer.
    next_request: usize,
}

impl Acknowledged {
    /// The key and the value, if the write is a put.
    fn put(&self) -> Option<(&[u8], &[u8])> {
        match &self.op {
            Op::Put { key, value, if_absent: false, .. } => Some((&key[..], &value[..])),
            _ => None,
        }
    }
}

impl Stage {
    /// Compares the reply of node `id` to the request with this index with all earlier replies.
    pub(in crate::stage) fn check_reply(&mut self, id: NodeId, index: usize, reply: &Reply) {
        if self.checks.forbidden.is_empty() {
            return;
        }

        let request = self.requests[index].clone();
        match (request.op, &reply.outcome) {
            (
                RequestOp::Write(Op::Settle),
                Outcome::NotDone { code: Code::TooLate, .. }
                | Outcome::Done(Served::Done(Done { answer: Answer::Never, .. })),
            ) => self.check_denial(request.number),
            (RequestOp::Write(Op::Settle), _) => {}
            (RequestOp::Write(op), Outcome::Done(Served::Done(done))) if done.answer != Answer::Never => {
                self.check_write(op, request.number, done);
            }
            (RequestOp::Get { key }, Outcome::Done(Served::Done(done))) => self.check_read(id, index, &key, done),
            (RequestOp::Watch { range, .. }, Outcome::Done(Served::Changes(list))) => {
                self.check_changes(id, &range, list);
            }
            _ => {}
        }
    }

    pub(in crate::stage) fn note_lost_right(&mut self, id: NodeId) {
        self.checks.answers.forbids_watches.insert(id);
    }

    pub(in crate::stage) fn check_holders(&mut self, holders: &[String]) {
        if let [one, other, ..] = holders {
            self.checks.note(Failure::TwoHolders, format!("Both {one} and {other} believe that they hold the lock."));
        }
    }

    fn check_denial(&mut self, number: u64) {
        if self.checks.answers.writes.iter().any(|write| write.number == number) {
            let sentence = "The client is told that its write did not run, although it did.";
            self.checks.note(Failure::DeniedWrite, sentence.into());
        }
    }

    fn check_write(&mut self, op: Op, number: u64, done: &Done) {
        let Done { slot, revision, .. } = *done;
        match self.checks.answers.writes.iter().find(|write| write.number == number) {
            Some(first) if first.slot != slot => {
                let sentence = format!("One write has run twice, in slots {} and {slot}.", first.slot);
                self.checks.note(Failure::DoubleWrite, sentence);
            }
            Some(_) => {}
            None => {
                let next_request = self.requests.len();
                self.checks.answers.writes.push(Acknowledged { op, number, slot, revision, next_request });
            }
        }
    }

    fn check_read(&mut self, id: NodeId, index: usize, key: &[u8], done: &Done) {
        let found = match &done.answer {
            Answer::Found(found) => Some(&found.value[..]),
            _ => None,
        };

        let earlier = self.checks.answers.writes.iter().filter(|write| write.next_request <= index);
        let of_key = earlier.filter(|write| write.put().is_some_and(|(written, _)| written == key));
        let newest = of_key.max_by_key(|write| write.slot);
        if newest.is_some_and(|write| done.slot < write.slot && write.put().map(|(_, value)| value) != found) {
            let what = if found.is_some() { "the old value" } else { "no value" };
            let sentence = format!("Node {} returns {what}, although a newer write was acknowledged.", id.0);
            self.checks.note(Failure::StaleRead, sentence);
        }

        // Any other write than a put might have produced the value.
        let is_other_put = |op: &Op| match op {
            Op::Put { key: written, value, .. } => written != key || Some(&value[..]) != found,
            _ => false,
        };
        if found.is_some() && self.requests.iter().filter_map(|request| request.op.write()).all(is_other_put) {
            let sentence = format!("Node {} returns a value that no client of this cluster has written.", id.0);
            self.checks.note(Failure::ForeignValue, sentence);
        }
    }

    fn check_changes(&mut self, id: NodeId, range: &Range, list: &KeyChanges) {
        if let Some(change) = list.changes.first()
            && self.checks.answers.forbids_watches.contains(&id)
        {
            let seen = pair(&change.key, change.value.as_deref().unwrap_or_default());
            self.checks.note(Failure::ForbiddenChange, format!("The user sees {seen} without the right to read it."));
        }

        let is_skipped = |revision: u64| {
            (self.watched_upto + 1..=list.revision).contains(&revision)
                && list.changes.iter().all(|change| change.revision != revision)
        };
        let skipped = self.checks.answers.writes.iter().filter(|write| is_skipped(write.revision));
        let missed = skipped.filter_map(Acknowledged::put).find(|(key, _)| range.contains(key));
        if let Some((key, value)) = missed {
            let sentence = format!("The watch will never report {}, although that was written.", pair(key, value));
            self.checks.note(Failure::WatchGap, sentence);
        }
    }
}
