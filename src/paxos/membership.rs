//! Members and quorums.
//!
//! Two quorums of one [`Membership`] share at least one node; all of Paxos rests on that. So a quorum is a set of
//! distinct voters (`count-votes-once`), and at least a `majority` of all voters, connected or not.

use super::{Configuration, MemberRole, NodeId};
use crate::rules::Rules;
use std::fmt;

/// Limit for the number of members: a [`VoterSet`] is one machine word.
pub const MEMBERS_MAX: usize = 64;

/// The ids of the voters and learners of one configuration, and the quorums that follow from them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Membership {
    /// Number of the configuration, carried by PREPARE and ACCEPT; 1 at founding.
    pub number: u64,
    voters: Vec<NodeId>,
    learners: Vec<NodeId>,
    rules: Rules,
}

/// A set of distinct voters of one [`Membership`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VoterSet(u64);

impl Membership {
    /// The configuration of a new cluster: number 1, with all `nodes` as voters.
    ///
    /// # Panics
    /// If there are none or more than [`MEMBERS_MAX`]; flags are checked before.
    pub fn founding(nodes: impl IntoIterator<Item = NodeId>) -> Membership {
        let mut voters: Vec<NodeId> = nodes.into_iter().collect();
        voters.sort_unstable();
        voters.dedup();
        assert!((1..=MEMBERS_MAX).contains(&voters.len()), "1..={MEMBERS_MAX} members, not {}", voters.len());

        Membership { number: 1, voters, learners: Vec::new(), rules: Rules::KEPT }
    }

    /// The members of a later configuration.
    pub fn of(configuration: &Configuration) -> Membership {
        Membership {
            number: configuration.number,
            learners: configuration.ids(MemberRole::Learner),
            ..Membership::founding(configuration.ids(MemberRole::Voter))
        }
    }

    /// Computes quorums according to `rules`.
    #[must_use]
    pub fn under(self, rules: Rules) -> Membership {
        Membership { rules, ..self }
    }

    /// The voters in ascending order.
    pub fn voters(&self) -> &[NodeId] {
        &self.voters
    }

    /// The learners in ascending order.
    pub fn learners(&self) -> &[NodeId] {
        &self.learners
    }

    /// Whether `node` is a voter or a learner.
    pub fn is_member(&self, node: NodeId) -> bool {
        self.contains(node) || self.learners.contains(&node)
    }

    /// Whether `node` is a voter.
    pub fn contains(&self, node: NodeId) -> bool {
        self.index(node).is_some()
    }

    /// How many distinct voters are a quorum.
    #[inline]
    pub fn quorum(&self) -> usize {
        let majority = self.voters.len() / 2 + 1;
        if self.rules.majority { majority } else { (majority - 1).max(1) }
    }

    /// The number of peers that must answer a node that has lost its durable state. Any set of this many peers includes
    /// another member of every quorum that the node was part of. With an odd number of voters, it equals the quorum
    /// size.
    pub fn witnesses(&self) -> usize {
        self.voters.len() + 1 - self.quorum()
    }

    /// Whether `votes` are a quorum.
    pub fn is_quorum(&self, votes: VoterSet) -> bool {
        self.suffice(votes.len())
    }

    /// Whether this number of distinct voters is a quorum. More than a majority is one, too
    /// (`more-than-majority`).
    pub fn suffice(&self, voters: usize) -> bool {
        if self.rules.more_than_majority {
            voters >= self.quorum()
        } else {
            voters == self.quorum()
        }
    }

    /// Whether `votes` are a majority, and so intersect every other quorum. Always true if the `majority` rule is
    /// broken on purpose. Assertions use it as an independent check of [`Membership::quorum`].
    pub(crate) fn is_majority(&self, votes: VoterSet) -> bool {
        2 * votes.len() > self.voters.len() || !self.rules.majority
    }

    /// Adds `node` to `votes`. False if it is no voter, or in the set already.
    pub fn add(&self, votes: &mut VoterSet, node: NodeId) -> bool {
        let Some(index) = self.index(node) else { return false };

        let before = votes.0;
        votes.0 |= 1 << index;
        votes.0 != before
    }

    /// Removes `node` from `votes`: it has lost the state that voted.
    pub fn remove(&self, votes: &mut VoterSet, node: NodeId) {
        if let Some(index) = self.index(node) {
            votes.0 &= !(1 << index);
        }
    }

    /// Whether `node` is in `votes`.
    pub fn has(&self, votes: VoterSet, node: NodeId) -> bool {
        self.index(node).is_some_and(|index| votes.0 & (1 << index) != 0)
    }

    fn index(&self, node: NodeId) -> Option<usize> {
        self.voters.binary_search(&node).ok()
    }
}

impl VoterSet {
    /// The empty set.
    pub const EMPTY: VoterSet = VoterSet(0);

    /// The number of distinct voters.
    pub fn len(self) -> usize {
        self.0.count_ones() as usize
    }

    /// Whether the set is empty.
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }
}

impl fmt::Display for Membership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "config {}:", self.number)?;
        for node in &self.voters {
            write!(f, " {node}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quorum_is_at_least_a_majority_of_distinct_members() {
        // members, smallest quorum
        for (members, quorum) in [(1, 1), (2, 2), (3, 2), (4, 3), (5, 3), (6, 4), (7, 4)] {
            let membership = Membership::founding((1..=members).map(NodeId));
            let mut votes = VoterSet::EMPTY;
            for node in 1..=members {
                assert_eq!(membership.is_quorum(votes), votes.len() >= quorum, "{members} members");
                assert!(membership.add(&mut votes, NodeId(node)));
                assert!(!membership.add(&mut votes, NodeId(node)), "a vote that arrives twice counts once");
            }
            assert!(membership.is_quorum(votes), "more votes than needed still are a quorum");
        }
    }

    #[test]
    fn witnesses_intersect_every_quorum() {
        for members in 1..=9_usize {
            let membership = Membership::founding((1..=members as u16).map(NodeId));
            let quorum = membership.quorum();
            let witnesses = membership.witnesses();
            // Among the `members - 1` peers, the witnesses overlap the other members of any quorum. Any two sets of
            // witnesses overlap, too.
            assert!(quorum - 1 + witnesses > members - 1, "{members} members");
            assert!(2 * witnesses > members - 1, "{members} members");
        }
    }

    #[test]
    fn voter_set_holds_only_voters() {
        let membership = Membership::founding([NodeId(3), NodeId(1), NodeId(2)]);
        let mut votes = VoterSet::EMPTY;
        assert!(!membership.add(&mut votes, NodeId(9)));
        membership.add(&mut votes, NodeId(2));
        assert!(membership.has(votes, NodeId(2)) && !membership.has(votes, NodeId(1)));
        membership.remove(&mut votes, NodeId(2));
        assert!(votes.is_empty());
    }

    #[test]
    fn half_of_the_voters_are_no_majority() {
        assert!(!Membership::founding((1..=4).map(NodeId)).is_majority(VoterSet(0b11)));
    }

    #[test]
    fn broken_rules_change_the_quorum() {
        let without = |rule| Membership::founding((1..=5).map(NodeId)).under(Rules::KEPT.without(rule).unwrap());
        assert_eq!(without("majority").quorum(), 2);
        assert!(!without("more-than-majority").suffice(4));
    }
}
