//! A batch of writes that this node has proposed, and the clients that wait for it.
//!
//! Not here: how a batch is formed (`forming`), and how its results are answered (`writes`).

use super::reply::{Requester, reply};
use crate::kv::{OpenValues, ReplacedKeys, State, Stored, WriteCost};
use crate::machine::admission::revokes::Attachments;
use crate::machine::agreement::Agreement;
use crate::machine::io::Directive;
use bytes::Bytes;
use std::cell::OnceCell;
use std::collections::BTreeMap;
use synod_paxos::time::Time;
use synod_paxos::{Entry, EntryKind};
use synod_proto::wire::{Code, Outcome, body};

/// A batch that this node proposed, with the requester of each command.
#[derive(Debug)]
pub(in crate::machine) struct ProposedBatch {
    pub(in crate::machine) entry: Entry,
    pub(super) waiters: Vec<Waiter>,
    pub(super) cost: WriteCost,
    /// The size of the values that its programs have copied.
    pub(super) copied_bytes: usize,
    pub(super) values: OpenValues,
    /// Empty at a node without users.
    pub(super) attachments: Attachments,
    /// Filled when a later write edits a paged string.
    pub(super) replaced: OnceCell<ReplacedKeys>,
    /// The replies that are too large for the entry, by the index of their command.
    pub(super) large_replies: BTreeMap<usize, Bytes>,
}

/// The requester of one command of a batch.
#[derive(Debug)]
pub(super) struct Waiter {
    /// `None` once its deadline has passed, and it was told that the outcome is unknown. An eviction has none.
    pub(super) requester: Option<Requester>,
    pub(super) deadline: Time,
}

impl ProposedBatch {
    /// A batch whose writes have copied nothing, changed no value's length, and have no large reply.
    #[inline]
    pub(super) fn new(entry: Entry, waiters: Vec<Waiter>, cost: WriteCost) -> ProposedBatch {
        ProposedBatch {
            entry,
            waiters,
            cost,
            copied_bytes: 0,
            values: OpenValues::default(),
            attachments: Attachments::default(),
            replaced: OnceCell::new(),
            large_replies: BTreeMap::new(),
        }
    }

    /// Whether its writes may remove or replace `stored`.
    pub(super) fn may_replace(&self, stored: &Stored, state: &State) -> bool {
        if self.entry.kind == EntryKind::Part {
            return true; // only the last part of a chain is kept here, so its writes are unknown
        }
        let replaced = self.replaced.get_or_init(|| {
            let content = body::content(&self.entry).expect("entries-decode: this node has checked its entry");
            ReplacedKeys::of(content.commands(), state)
        });
        replaced.includes(stored)
    }

    /// Number of its writes.
    pub(in crate::machine) fn writes(&self) -> usize {
        self.waiters.len()
    }

    /// Gives all its requesters the same answer.
    pub(in crate::machine) fn answer_all(
        self,
        outcome: &Outcome,
        agreement: &Agreement<'_>,
        directives: &mut Vec<Directive>,
    ) {
        for requester in self.waiters.into_iter().filter_map(|waiter| waiter.requester) {
            reply(requester, outcome.clone(), agreement, directives);
        }
    }

    /// The leader lost its ballot before the batch was seen to take effect. Its clients retry.
    pub(in crate::machine) fn give_up(self, agreement: &Agreement<'_>, directives: &mut Vec<Directive>) {
        self.answer_all(&Outcome::Unknown { code: Code::LeaderLost }, agreement, directives);
    }

    /// Takes the requesters whose deadline has passed. Their writes stay proposed.
    pub(super) fn take_expired(&mut self, now: Time) -> impl Iterator<Item = Requester> + '_ {
        let due = self.waiters.iter_mut().filter(move |waiter| now >= waiter.deadline);
        due.filter_map(|waiter| waiter.requester.take())
    }
}
