//! Disk claims: messages and votes that say that something is on this node's disk. They wait in one queue.
//!
//! A claim waits for all records that were requested before it, even if it adds none: a repeated ACCEPT finds its vote
//! in memory, while the record of that vote may still wait for the disk.
//!
//! Nodes apply and answer ahead of their own syncs, so a leader's disk may lack a write that it has acknowledged. Three
//! rules keep memory from running ahead of the files:
//!
//! * A watermark is logged after its entries, or a restart would learn others (`one-chosen-entry-per-slot`). A
//!   watermark in a message proves that slots are chosen, not that its sender stores them.
//! * A node's own snapshot gets its name only after its watermark is synced (`named-snapshot-is-whole`).
//! * A read of the log for a peer waits like a disk claim (`log-read-after-sync`).
//!
//! Not here: what a released claim causes ([`Replica::release`]).

use super::Replica;
use crate::message::{AcceptedEntry, RecoverAnswer};
use crate::outbox::Outbox;
use crate::{Ballot, Message, NodeId, Slot};
use std::collections::VecDeque;

/// An action that waits until the records before it are durable (`sync-before-promise`).
#[derive(Clone, Debug)]
pub(super) enum DiskClaim {
    Send { to: NodeId, message: Message },
    OwnVote { ballot: Ballot, slot: Slot },
    BallotUsed { ballot: Ballot },
    Recovered,
}

/// Disk claims in order, each with the number of the last record that it waits for.
#[derive(Clone, Debug, Default)]
pub(super) struct DiskClaims {
    queue: VecDeque<(u64, DiskClaim)>,
    bytes: usize,
}

impl DiskClaim {
    /// The memory that this claim uses. Entry bodies are not counted, because they are shared with the acceptor.
    fn bytes(&self) -> usize {
        let listed = match self {
            DiskClaim::Send {
                message: Message::Promise(promise) | Message::RecoverAnswer(RecoverAnswer { promise, .. }),
                ..
            } => promise.accepted.len(),
            _ => 0,
        };
        size_of::<(u64, DiskClaim)>() + listed * size_of::<AcceptedEntry>()
    }

    /// Merges `next` into this claim if both are ACCEPTED messages for consecutive slots, with the same receiver and
    /// ballot. Each message also reports the incarnations that this node knew, so they are not merged if those have
    /// changed.
    fn join(&mut self, next: &DiskClaim) -> bool {
        let (DiskClaim::Send { to, message }, DiskClaim::Send { to: next_to, message: next }) = (self, next) else {
            return false;
        };

        match (message, next) {
            (
                Message::Accepted { ballot, last, voter, .. },
                Message::Accepted { ballot: next_ballot, first, last: next_last, voter: next_voter },
            ) if (&*to, &*ballot, last.next(), &*voter) == (next_to, next_ballot, *first, next_voter) => {
                *last = *next_last;
                true
            }
            _ => false,
        }
    }
}

impl DiskClaims {
    pub(super) fn push(&mut self, record: u64, claim: DiskClaim) {
        self.bytes += claim.bytes();
        self.queue.push_back((record, claim));
    }

    /// Removes the next claim whose records are among the first `synced`. ACCEPTED messages are merged here and not
    /// when they are queued: merging a new vote into a waiting one would delay that one until the next sync, and under
    /// load for ever.
    pub(super) fn pop_durable(&mut self, synced: u64) -> Option<DiskClaim> {
        let mut claim = self.pop_if(synced, |_| true)?;
        while self.pop_if(synced, |next| claim.join(next)).is_some() {}
        Some(claim)
    }

    /// Removes the first claim if its records are among the first `synced` and `is_taken` accepts it.
    fn pop_if(&mut self, synced: u64, is_taken: impl FnOnce(&DiskClaim) -> bool) -> Option<DiskClaim> {
        let (record, first) = self.queue.front()?;
        if *record > synced || !is_taken(first) {
            return None;
        }

        let (_, claim) = self.queue.pop_front()?;
        self.bytes -= claim.bytes();
        assert!(
            !self.queue.is_empty() || self.bytes == 0,
            "totals-match-contents: {} bytes without a claim",
            self.bytes
        );
        Some(claim)
    }

    pub(super) fn retain(&mut self, is_kept: impl Fn(&DiskClaim) -> bool) {
        self.queue.retain(|(_, claim)| is_kept(claim));
        self.bytes = self.queue.iter().map(|(_, claim)| claim.bytes()).sum();
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Replica {
    /// Runs `claim` once all records written so far are durable (`sync-before-promise`).
    pub(super) fn run_after_sync(&mut self, claim: DiskClaim, out: &mut Outbox) {
        self.claims.push(out.written(), claim);
    }

    /// Runs `claim` without waiting for a record. Only a rule that is broken on purpose does this.
    pub(super) fn run_without_sync(&mut self, claim: DiskClaim) {
        self.claims.push(0, claim);
    }
}
