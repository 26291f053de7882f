//! Recovery of a node that lost its durable state: it asks its peers what it may have promised and accepted.
//!
//! The node has a new incarnation, which each peer stores before it answers. An answer has the form of a promise. The
//! node waits for [`Membership::witnesses`] peers, enough to overlap every quorum that it may have been part of. So
//! each lost vote either is among the answers, or no longer counts. `docs/internals/safety.md` has the proof.
//! Invariants:
//! * `recovery-counts-fresh-answers`: Only complete answers to this recovery's nonce count, and only from incarnations
//!   that no other answer calls outdated.
//! * `recover-before-votes`: The node votes again after it has stored the highest promise and the highest votes of the
//!   answers, and has stored as chosen every entry that they know to be chosen.
//! * `recovered-disk-has-chosen`: A restart after the recovery reports every entry that was chosen before the loss.
//! * `every-quorum-knows-loss`: After the recovery, every quorum has another node whose disk names the new incarnation.
//!
//! The proof also covers these cases, where q is the quorum size of n nodes, and w the number of witnesses:
//!
//! * *Several nodes at once.* If k nodes are recovering, a quorum contains at least q − k others, and the witnesses are
//!   drawn from n − k nodes. These still intersect, because (q − k) + w > n − k. A recovering node answers no other
//!   recovery (`recover-from-the-whole`).
//! * *Copied entries are not votes.* A copy is reported in promises, where reporting more is always safe. It counts as
//!   a vote only after an ACCEPT to the new incarnation (`copy_becomes_a_vote_only_by_accept`).
//! * *Ballots.* If a ballot of the old incarnation became leader, a witness had promised it, so new ballots are higher.
//!   If it never did, nothing was proposed at it, and reusing it is harmless (`one-entry-per-ballot`).
//! * *Crashes.* A node that crashes during recovery asks again with a new nonce
//!   (`answers_to_an_earlier_recovery_are_ignored`). What it had already stored is still true and can stay.
//! * *Two processes with one id.* Peers refuse the older incarnation. If peers had confirmed that incarnation, it does
//!   not take a new one. Otherwise the two would replace each other forever (`confirmed-node-keeps-incarnation`).
//!
//! Not here: how the loss is noticed and the incarnation chosen (`machine`), what peers answer (`replica`).

use super::promises::{Promises, QuorumReport};
use super::{Membership, NodeId, Slot, message};
use crate::rules::Rules;
use crate::time::Time;

/// The progress of a recovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// Peers are asked.
    Asking,
    /// The answers are being stored, and chosen entries up to this slot fetched.
    Learning {
        /// The highest `chosen_upto` of the answers.
        upto: Slot,
    },
    /// The answers are stored. The record that ends the recovery is being synced.
    Closing,
}

/// A recovery in progress.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the names say it")]
pub struct Recovery {
    /// Random. Answers to an earlier recovery have another one.
    pub nonce: u64,
    /// Counts how often peers were asked. Parts of answers to different attempts are not combined.
    pub attempt: u32,
    /// The first slot that this node did not know as chosen when it began.
    pub from_slot: Slot,
    /// When to ask again.
    pub resend_at: Time,
    pub stage: Stage,
    answers: Promises,
}

/// A recovery as it is shown to users.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub struct View {
    pub stage: Stage,
    /// Peers that have answered completely.
    pub answered: Vec<NodeId>,
    /// How many peers must answer.
    pub needed: usize,
}

impl Recovery {
    /// Begins to ask for all slots from `from_slot` on.
    pub fn new(nonce: u64, from_slot: Slot, resend_at: Time) -> Recovery {
        Recovery { nonce, attempt: 1, from_slot, resend_at, stage: Stage::Asking, answers: Promises::new(from_slot) }
    }

    /// Takes one part of an answer. The caller has checked that the incarnation of `from` counts.
    pub fn add(&mut self, members: &Membership, from: NodeId, answer: message::RecoverAnswer) {
        let is_ours = answer.nonce == self.nonce && (1..=self.attempt).contains(&answer.promise.attempt);
        if is_ours && self.stage == Stage::Asking {
            self.answers.add(members, from, answer.promise);
        }
    }

    /// Drops the answer of `node`: another answer names a newer incarnation of it.
    pub fn forget(&mut self, members: &Membership, node: NodeId) {
        self.answers.forget(members, node);
    }

    /// What the answers report together, once there are enough.
    pub fn report(&self, members: &Membership, rules: Rules) -> Option<QuorumReport> {
        let has_enough = self.answers.promised_by().len() >= members.witnesses();
        if !has_enough || self.stage != Stage::Asking {
            return None;
        }
        Some(self.answers.report(members, rules))
    }

    /// Nodes whose answer is incomplete, this node included.
    pub fn missing<'a>(&'a self, members: &'a Membership) -> impl Iterator<Item = NodeId> + 'a {
        self.answers.missing(members)
    }

    /// The recovery as it is shown to users.
    pub fn view(&self, members: &Membership) -> View {
        let whole = self.answers.promised_by();
        let answered = members.voters().iter().copied().filter(|node| members.has(whole, *node)).collect();
        View { stage: self.stage, answered, needed: members.witnesses() }
    }
}
