//! The checks that Paxos does not need on paper, where no node is faulty and memory and disks are infinite.
//!
//! An acceptor accepts nothing more than 65,536 slots beyond its chosen prefix (`slot_out_of_reach_is_refused`).
//! Otherwise one message with a slot near 2^62 would make the next leader fill every slot up to it.
//!
//! Not here: the rules of the algorithm (`phase1`, `phase2`), and whose votes count (`identity`).

use super::{Proposer, Replica, Thresholds};
use crate::acceptor::{AHEAD_SLOTS_MAX, Acceptor};
use crate::message::Promise;
use crate::outbox::{Note, Outbox, Output, PeerFault};
use crate::proposer::Phase1;
use crate::{Ballot, Entry, Message, NodeId, Slot};

/// How far above its chosen prefix a node accepts or learns entries, in slots. For anything further ahead, it must
/// catch up first. This does not affect correct peers, because an acceptor stops at [`AHEAD_SLOTS_MAX`] votes anyway.
/// Without the limit, one message with a slot near 2^62 would make a new leader fill all slots up to it.
pub(super) const REACH_SLOTS: u64 = 16 * AHEAD_SLOTS_MAX as u64;

impl Replica {
    /// Disconnects `from` and returns false if its promise reports a vote that is out of reach. No correct acceptor
    /// votes that far ahead. As leader, this node would have to fill every slot up to that vote.
    pub(super) fn check_promise(&mut self, from: NodeId, promise: &Promise, out: &mut Outbox) -> bool {
        let chosen_upto = promise.chosen_upto.max(self.learner.chosen_upto());
        let last_in_reach = chosen_upto.0.saturating_add(REACH_SLOTS);
        if let Some(accepted) = promise.accepted.iter().find(|accepted| accepted.slot.0 > last_in_reach) {
            self.disconnect(from, PeerFault::OutOfReach { slot: accepted.slot }, out);
            return false;
        }
        true
    }

    /// Drops a complete promise that lacks a vote of its node (`missing-vote-is-state-loss`), and informs the node.
    /// True if it was dropped.
    pub(super) fn drop_promise_if_forgetful(&mut self, from: NodeId, out: &mut Outbox) -> bool {
        let Proposer::Candidate { phase1, .. } = &mut self.proposer else {
            return false;
        };
        let Some((ballot, slot)) = self.incarnations.highest_vote(from) else {
            return false;
        };

        // Only a complete promise can show that a vote is missing.
        let is_whole = self.config.membership.has(phase1.promised_by(), from);
        if !is_whole || phase1.remembers(from, ballot, slot) {
            return false;
        }

        phase1.forget(&self.config.membership, from);
        if let Some(incarnation) = self.incarnations.note_forgetful(from) {
            let message = Message::Forgotten { incarnation, ballot, slot };
            out.send(from, message);
        }
        out.note(Note::VoteMissing { node: from, ballot, slot });
        true
    }

    pub(super) fn assert_may_lead(&self, phase1: &Phase1) {
        let ballot = phase1.ballot;
        let members = &self.config.membership;
        let promised = phase1.promised_by();
        assert!(
            members.is_majority(promised) || !self.config.rules.promises,
            "majority: {ballot} leads with {} promises in {members}",
            promised.len()
        );

        // The assertion reads the field directly, so that it does not depend on the function that refuses campaigns.
        assert!(!self.catch_up.is_installing, "no-leader-while-installing: {ballot} leads during a fetch");
    }

    /// Returns false for an ACCEPT that no correct peer sends, and tells its sender where that helps.
    pub(super) fn check_accept(
        &mut self,
        from: NodeId,
        ballot: Ballot,
        slot: Slot,
        entry: &Entry,
        out: &mut Outbox,
    ) -> bool {
        if ballot.node != from {
            return false; // only the owner of a ballot may propose at it
        }
        if self.contradicts(ballot, slot, entry) {
            self.disconnect(from, PeerFault::TwoEntries { ballot, slot }, out);
            return false;
        }
        if self.keeps_first_vote(slot, entry) {
            out.send(from, Message::Nack { ballot, promised: self.promised() });
            return false;
        }
        true
    }

    /// Whether this node can hold a vote for `entry`. If so, the disk space for it is reserved.
    pub(super) fn admit_vote(&mut self, ballot: Ballot, slot: Slot, entry: &Entry) -> bool {
        if self.keeps_first_vote(slot, entry) {
            return false;
        }

        // A node that is far behind, or holds too many votes, must catch up first.
        let Thresholds { ahead_slots, ahead_bytes, .. } = self.thresholds;
        let is_full = |acceptor: &Acceptor| !acceptor.has_room_within(slot, ahead_slots, ahead_bytes);
        if !self.is_in_reach(slot) || self.acceptor().is_some_and(is_full) {
            return false;
        }

        // A repeated ACCEPT needs no more disk space. A new one that does not fit is dropped like a lost message.
        let vote = self.acceptor().and_then(|acceptor| acceptor.vote(slot));
        let is_held = vote.is_some_and(|vote| vote.ballot == ballot);
        is_held || self.space.take(entry)
    }

    /// Whether another entry was accepted for `slot` at this ballot (`one-entry-per-ballot`). If this node accepted the
    /// second one, two entries could reach a quorum at one ballot. If it stopped, a broken leader could stop every
    /// correct node.
    fn contradicts(&self, ballot: Ballot, slot: Slot, entry: &Entry) -> bool {
        let vote = self.acceptor().and_then(|acceptor| acceptor.vote(slot));
        vote.is_some_and(|vote| vote.ballot == ballot && vote.entry != *entry)
    }

    /// Whether the acceptor refuses `entry` because it has voted for another one. This happens only in the playground
    /// with ballots turned off, where an acceptor cannot know which of two entries is newer.
    fn keeps_first_vote(&self, slot: Slot, entry: &Entry) -> bool {
        !self.config.rules.ballots
            && self.acceptor().and_then(|acceptor| acceptor.vote(slot)).is_some_and(|vote| vote.entry != *entry)
    }

    pub(super) fn assert_may_vote(&self, slot: Slot) {
        assert!(self.may_vote, "nonvoter-stays-silent: a vote in slot {slot} without founded, intact state");
        assert!(self.recovery.is_none(), "recover-before-votes: a vote in slot {slot} during a recovery");
        assert!(self.named.is_some(), "learner-never-counts: a learner votes in slot {slot}");
        assert!(!self.lacks_recovery(), "vote-if-named-or-recovered: {} votes in slot {slot}", self.incarnations.own());
        assert!(!self.digests.is_diverged(), "diverged-node-stops: a vote in slot {slot} with a wrong state");
    }

    /// A peer did something that no crash or network failure can explain. The fault is logged and reported to the peer,
    /// and its links are closed.
    fn disconnect(&mut self, peer: NodeId, fault: PeerFault, out: &mut Outbox) {
        out.note(Note::PeerFault { peer, fault });
        out.push(Output::Refuse { peer, fault });
    }

    /// Whether this node may accept or learn in `slot` already ([`REACH_SLOTS`]).
    pub(super) fn is_in_reach(&self, slot: Slot) -> bool {
        slot <= self.reach_end()
    }

    pub(super) fn reach_end(&self) -> Slot {
        Slot(self.learner.chosen_upto().0.saturating_add(self.thresholds.reach_slots))
    }
}
