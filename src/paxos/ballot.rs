//! Identifiers: nodes, slots, ballots.

pub use crate::ids::{NodeId, Slot};

use std::fmt;

/// The number of a proposal. Ballots are ordered by round, then by node, so no two nodes share one.
///
/// A node uses each ballot once (`use-ballots-once`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ballot {
    /// Zero only in [`Ballot::ZERO`].
    pub round: u64,
    /// The proposer that owns the ballot.
    pub node: NodeId,
}

impl Ballot {
    /// Below every ballot that a node can use: nothing promised, nothing accepted.
    pub const ZERO: Ballot = Ballot {
        round: 0,
        node: NodeId(0),
    };
}

impl fmt::Display for Ballot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.round, self.node.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ballots_are_ordered_by_round_and_then_by_node() {
        let b = |round, node| Ballot {
            round,
            node: NodeId(node),
        };
        let ascending = [
            Ballot::ZERO,
            b(1, 1),
            b(1, 2),
            b(2, 1),
            b(2, 3),
            b(10, 1),
            b(u64::MAX, 1),
        ];
        assert!(ascending.windows(2).all(|pair| pair[0] < pair[1]));
    }
}
