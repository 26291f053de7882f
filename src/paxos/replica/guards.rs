//! The checks of promises and proposals that the algorithm on paper does not need.

use super::{Proposer, Replica};
use crate::outbox::{Note, Outbox, Output, PeerFault};
use crate::{Ballot, Entry, Message, NodeId, Slot};

impl Replica {
    /// Drops a complete promise that lacks a vote of its node (`missing-vote-is-state-loss`), and informs the node.
    /// True if it was dropped.
    pub(super) fn reject_forgetful(&mut self, from: NodeId, out: &mut Outbox) -> bool {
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

    /// Whether another entry was accepted for `slot` at this ballot (`one-entry-per-ballot`). If this node accepted the
    /// second one, two entries could reach a quorum at one ballot. If it stopped, a broken leader could stop every
    /// correct node.
    pub(super) fn contradicts(&self, ballot: Ballot, slot: Slot, entry: &Entry) -> bool {
        let vote = self.acceptor().and_then(|acceptor| acceptor.vote(slot));
        vote.is_some_and(|vote| vote.ballot == ballot && vote.entry != *entry)
    }

    /// Whether the acceptor refuses `entry` because it has voted for another one. This happens only in the playground
    /// with ballots turned off, where an acceptor cannot know which of two entries is newer.
    pub(super) fn keeps_first_vote(&self, slot: Slot, entry: &Entry) -> bool {
        !self.switches.ballots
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
    pub(super) fn disconnect(&mut self, peer: NodeId, fault: PeerFault, out: &mut Outbox) {
        out.note(Note::PeerFault { peer, fault });
        out.push(Output::Refuse { peer, fault });
    }
}
