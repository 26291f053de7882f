//! Incarnations and starts: which durable state a vote comes from, and whether the vote counts.

use super::{Ballot, NodeId, Slot};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

/// Identifies the durable state of a node. A new data directory has generation 1. A node that lost its state takes the
/// next generation and recovers. The higher generation is the newer one; one generation with two tokens is a conflict,
/// and refused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Incarnation {
    /// 1 for a new data directory. It rises each time the node loses its state.
    pub generation: u32,
    /// Random, drawn when the state is created.
    pub token: u64,
}

impl Incarnation {
    /// The incarnation of a new log. `token` must be random, so that a later log of the same node gets another one.
    pub const fn first(token: u64) -> Incarnation {
        Incarnation { generation: 1, token }
    }
}

/// One start of a process on a data directory. It is synced before the first HELLO.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Start {
    /// 1 for the first start of the directory, then one more for each.
    pub counter: u64,
    /// Random. It distinguishes a copy of the directory from the original.
    pub token: u64,
}

/// The newest incarnation of a peer, and its newest start. Peers remember it, so that a node can find out that it lost
/// state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub struct PeerIdentity {
    pub incarnation: Incarnation,
    pub start: Start,
}

/// What every vote carries about the voter.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub struct Voter {
    pub incarnation: Incarnation,
    /// For each voter of the configuration, the newest generation that the sender knows. Sorted by node id.
    pub generations: Arc<[(NodeId, u32)]>,
}

impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{:016x}", self.generation, self.token)
    }
}

impl fmt::Display for Start {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{:016x}", self.counter, self.token)
    }
}

/// The incarnations that this node knows. They decide whose votes count. Invariants:
/// * `drop-forgotten-votes`: A vote counts only if this node has durably stored the sender's incarnation and latest
///   start, and no voter has reported a newer incarnation of the sender.
/// * `missing-vote-is-state-loss`: A voter whose promise lacks one of its votes has lost state. No vote of that
///   incarnation counts again.
#[derive(Clone, Debug)]
pub struct Incarnations {
    own: Voter,
    /// The voters of the current configuration. Other nodes are remembered, but not listed in votes.
    voters: Vec<NodeId>,
    known: BTreeMap<NodeId, Incarnation>,
    newest: BTreeMap<NodeId, u32>,
    /// Nodes with a newer incarnation or start that is not durable here yet.
    unproven: BTreeSet<NodeId>,
    /// The highest vote that this node, as leader, received from the current incarnation of each voter.
    highest_votes: BTreeMap<NodeId, (Ballot, Slot)>,
    forgetful: BTreeMap<NodeId, Incarnation>,
}

impl Incarnations {
    /// Knows only `node` itself.
    pub fn new(node: NodeId, incarnation: Incarnation) -> Incarnations {
        let known = BTreeMap::from([(node, incarnation)]);
        let newest = BTreeMap::from([(node, incarnation.generation)]);
        let generations = newest.iter().map(|(node, generation)| (*node, *generation)).collect();

        Incarnations {
            own: Voter { incarnation, generations },
            voters: vec![node],
            known,
            newest,
            unproven: BTreeSet::new(),
            highest_votes: BTreeMap::new(),
            forgetful: BTreeMap::new(),
        }
    }

    /// A configuration with these voters begins. Votes of earlier ones no longer matter.
    pub(crate) fn set_voters(&mut self, voters: &[NodeId]) {
        self.voters = voters.to_vec();
        self.highest_votes.clear();
        self.list_generations();
    }

    /// What this node's own votes carry.
    pub fn voter(&self) -> Voter {
        self.own.clone()
    }

    /// This node's own incarnation.
    pub fn own(&self) -> Incarnation {
        self.own.incarnation
    }

    /// This node begins a new incarnation, which is durable. Its votes carry it from now on.
    pub fn begin(&mut self, node: NodeId, incarnation: Incarnation) {
        self.own.incarnation = incarnation;
        self.know(node, incarnation);
    }

    /// `incarnation` is durable here. True if votes of an older one must be dropped.
    pub fn know(&mut self, node: NodeId, incarnation: Incarnation) -> bool {
        let is_replaced = self.known.insert(node, incarnation).is_some_and(|old| old != incarnation);
        if is_replaced {
            // The new incarnation's promises are not required to list the votes of the old one.
            self.highest_votes.remove(&node);
        }

        self.unproven.remove(&node);
        self.raise(node, incarnation.generation);
        is_replaced
    }

    /// Notes that this node has seen a newer incarnation or start of `node`, but has not stored it durably yet. Votes
    /// of `node` do not count until [`Incarnations::know`] is called, but this node's own votes report the new
    /// generation at once. Returns true if the votes of an older incarnation must be dropped.
    pub fn expect(&mut self, node: NodeId, generation: u32) -> bool {
        self.unproven.insert(node);
        self.raise(node, generation)
    }

    /// The newest generation of `node` that any node named.
    pub fn newest(&self, node: NodeId) -> u32 {
        self.newest.get(&node).copied().unwrap_or_default()
    }

    /// Whether a vote of `from` counts. Adds to `outdated` the nodes of which the voter knows a newer incarnation;
    /// their earlier votes must be dropped.
    pub fn counts(&mut self, from: NodeId, voter: &Voter, outdated: &mut Vec<NodeId>) -> bool {
        // The sender may know that another voter has lost its state before this node does (`drop-forgotten-votes`).
        if voter.generations != self.own.generations {
            for (node, generation) in voter.generations.iter() {
                if self.voters.contains(node) && self.raise(*node, *generation) {
                    outdated.push(*node);
                }
            }
        }

        // A vote counts only once this node has durably stored the sender's incarnation and its latest start.
        let is_stored = self.known.get(&from) == Some(&voter.incarnation) && !self.unproven.contains(&from);
        if !is_stored {
            return false;
        }
        let has_lost_a_vote = self.forgetful.get(&from) == Some(&voter.incarnation);
        if has_lost_a_vote {
            return false; // a promise of this incarnation lacked one of its votes (`missing-vote-is-state-loss`)
        }

        // The vote is void if any node has reported a newer incarnation of its sender.
        self.newest.get(&from).is_none_or(|newest| voter.incarnation.generation >= *newest)
    }

    /// `from` reported that it accepted slots up to `slot` at `ballot`.
    pub(crate) fn note_vote(&mut self, from: NodeId, ballot: Ballot, slot: Slot) {
        let highest = self.highest_votes.entry(from).or_default();
        *highest = (*highest).max((ballot, slot));
    }

    /// The highest vote that was received from `node`.
    pub(crate) fn highest_vote(&self, node: NodeId) -> Option<(Ballot, Slot)> {
        self.highest_votes.get(&node).copied()
    }

    /// The promise of `node` lacks one of its votes (`missing-vote-is-state-loss`). Returns the incarnation that lost
    /// it.
    pub(crate) fn note_forgetful(&mut self, node: NodeId) -> Option<Incarnation> {
        let incarnation = *self.known.get(&node)?;
        self.forgetful.insert(node, incarnation);
        Some(incarnation)
    }

    /// Notes that `node` has reached `generation`. Returns true if that is newer than any generation known so far.
    fn raise(&mut self, node: NodeId, generation: u32) -> bool {
        let newest = self.newest.entry(node).or_insert(0);
        if generation <= *newest {
            return false;
        }

        *newest = generation;
        self.list_generations();
        true
    }

    /// Rebuilds the list of generations that this node's votes carry.
    fn list_generations(&mut self) {
        let newest = self.newest.iter().map(|(node, generation)| (*node, *generation));
        self.own.generations = newest.filter(|(node, _)| self.voters.contains(node)).collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_newest_stored_incarnation_counts() {
        let a = NodeId(1);
        let b = NodeId(2);
        let c = NodeId(3);
        let incarnation = |generation, token| Incarnation { generation, token };
        let vote = |incarnation, list: &[(NodeId, u32)]| Voter { incarnation, generations: list.into() };
        let mut known = Incarnations::new(a, incarnation(1, 10));
        known.set_voters(&[a, b, c]);
        let mut outdated = Vec::new();
        assert!(!known.counts(b, &vote(incarnation(1, 20), &[]), &mut outdated), "not known here");
        known.know(b, incarnation(1, 20));
        assert!(known.counts(b, &vote(incarnation(1, 20), &[]), &mut outdated));
        assert!(!known.counts(b, &vote(incarnation(1, 21), &[]), &mut outdated), "another directory under its id");
        // c reports that b has a second incarnation. Votes of the first no longer count.
        known.know(c, incarnation(1, 30));
        assert!(known.counts(c, &vote(incarnation(1, 30), &[(b, 2)]), &mut outdated));
        assert_eq!(outdated, [b]);
        assert!(!known.counts(b, &vote(incarnation(1, 20), &[]), &mut outdated));
        assert!(known.know(b, incarnation(2, 22)), "the old votes must be dropped");
        assert!(known.counts(b, &vote(incarnation(2, 22), &[]), &mut outdated));
        // b starts again. Until that is durable here, its votes do not count.
        assert!(!known.expect(b, 2), "the incarnation is unchanged");
        assert!(!known.counts(b, &vote(incarnation(2, 22), &[]), &mut outdated));
        assert!(!known.know(b, incarnation(2, 22)));
        assert!(known.counts(b, &vote(incarnation(2, 22), &[]), &mut outdated));
        // b has a third incarnation. This node's own votes name it before it is durable.
        assert!(known.expect(b, 3));
        assert!(known.voter().generations.contains(&(b, 3)));
        assert!(!known.counts(b, &vote(incarnation(2, 22), &[]), &mut outdated));
    }

    #[test]
    fn new_incarnation_clears_the_highest_vote() {
        let a = NodeId(1);
        let b = NodeId(2);
        let incarnation = |generation| Incarnation { generation, token: 7 };
        let mut known = Incarnations::new(a, incarnation(1));
        known.know(b, incarnation(1));
        known.note_vote(b, Ballot { round: 3, node: a }, Slot(9));
        assert_eq!(known.note_forgetful(b), Some(incarnation(1)));
        known.know(b, incarnation(2));
        assert_eq!(known.highest_vote(b), None);
    }
}
