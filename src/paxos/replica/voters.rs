//! Whether this node votes, and whose votes it counts.
//!
//! Not here: comparing incarnations (`identity`), and how a node regains its vote (`state_recovery`).

use super::{Proposer, Replica};
use crate::{Incarnation, NodeId, Voter};

// This node's own vote.
impl Replica {
    /// Sets whether this node may vote, which requires that its cluster is founded and its durable state is intact.
    pub fn set_may_vote(&mut self, may_vote: bool) {
        self.may_vote = may_vote;
    }

    /// Whether this node votes (`nonvoter-stays-silent`). A node whose state is wrong does not vote, because its votes
    /// may be wrong, too.
    pub fn is_voting(&self) -> bool {
        self.may_lead() && self.acceptor().is_some()
    }

    /// Whether this node may campaign and lead. Unlike [`Replica::is_voting`], this holds while its acceptor is down,
    /// because a proposer can work with a quorum of other nodes.
    pub(super) fn may_lead(&self) -> bool {
        self.may_vote && self.recovery.is_none() && self.is_entitled() && !self.digests.is_diverged()
    }

    pub(super) fn voter(&self) -> Voter {
        self.incarnations.voter()
    }

    /// The newest generation that any node named for this node. If it is above its own, another process uses its id.
    pub fn own_generation_seen(&self) -> u32 {
        self.incarnations.newest(self.config.node)
    }
}

// The votes of peers.
impl Replica {
    /// An incarnation of a peer is durable here. Its votes count from now on.
    pub fn know(&mut self, node: NodeId, incarnation: Incarnation) {
        if self.incarnations.know(node, incarnation) {
            self.drop_votes_of(node);
        }
    }

    /// A new incarnation or start of a peer is being written to disk. Votes of the peer do not count until
    /// [`Replica::know`], and this node's votes name the new generation from now on.
    pub fn expect(&mut self, node: NodeId, generation: u32) {
        if self.incarnations.expect(node, generation) {
            self.drop_votes_of(node);
        }
    }

    /// Whether a vote of `from` counts. If the vote names newer incarnations of other nodes, their old votes are
    /// dropped.
    pub(super) fn counts_as_voter(&mut self, from: NodeId, voter: &Voter) -> bool {
        if !self.config.rules.drop_forgotten_votes {
            return true;
        }

        let mut outdated = Vec::new();
        let counts = self.incarnations.counts(from, voter, &mut outdated);
        for node in outdated {
            self.drop_votes_of(node);
        }
        counts
    }

    /// Drops all that `node` has contributed to a quorum, because it has lost the state behind those answers
    /// (`drop-forgotten-votes`).
    pub(super) fn drop_votes_of(&mut self, node: NodeId) {
        if !self.config.rules.drop_forgotten_votes {
            return;
        }

        let members = &self.config.membership;
        if let Some(recovery) = &mut self.recovery {
            recovery.forget(members, node);
        }
        match &mut self.proposer {
            Proposer::Follower => {}
            Proposer::PreCandidate(ask) => members.remove(&mut ask.granted, node),
            Proposer::Candidate { phase1, .. } => phase1.forget(members, node),
            Proposer::Leader(leader) => {
                leader.phase2.forget(members, node);
                leader.rounds.forget(node);
            }
        }
    }
}
