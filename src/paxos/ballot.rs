//! Ballots, which order the attempts to lead. The ids of nodes and slots are re-exported here.

pub use crate::ids::{NodeId, Slot};

use std::fmt;

/// The low bits of [`Ballot::round`] that count the rounds of one configuration.
const ROUND_BITS: u32 = 40;
/// The highest number of a configuration. Rounds then stay below 2^62, the limit of all counters.
pub const CONFIG_MAX: u64 = 1 << (62 - ROUND_BITS);

/// The number of a proposal. Ballots are ordered by round, then by node, so no two nodes share one.
///
/// A node uses each ballot once (`use-ballots-once`). A ballot belongs to one configuration, whose number is in the high
/// bits of the round. Every ballot of a configuration is therefore above all promises of earlier ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ballot {
    /// Zero only in [`Ballot::ZERO`].
    pub round: u64,
    /// The proposer that owns the ballot.
    pub node: NodeId,
}

impl Ballot {
    /// Below every ballot that a node can use: nothing promised, nothing accepted.
    pub const ZERO: Ballot = Ballot { round: 0, node: NodeId(0) };

    /// Below every ballot that a node can use in configuration `config`, and above all ballots of earlier ones.
    pub fn below_config(config: u64) -> Ballot {
        Ballot { round: (config - 1) << ROUND_BITS, node: NodeId(0) }
    }

    /// The number of the configuration that the ballot belongs to.
    pub fn config(self) -> u64 {
        (self.round >> ROUND_BITS) + 1
    }
}

impl fmt::Display for Ballot {
    /// `1.3` in configuration 1, and `2:1.3` in configuration 2.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.config() > 1 {
            write!(f, "{}:", self.config())?;
        }
        write!(f, "{}.{}", self.round % (1 << ROUND_BITS), self.node.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ballots_are_ordered_by_round_and_then_by_node() {
        let b = |round, node| Ballot { round, node: NodeId(node) };
        let ascending = [Ballot::ZERO, b(1, 1), b(1, 2), b(2, 1), b(2, 3), b(10, 1), b(u64::MAX, 1)];
        assert!(ascending.windows(2).all(|pair| pair[0] < pair[1]));
    }

    #[test]
    fn last_configuration_ends_at_the_counter_limit() {
        assert_eq!(Ballot::below_config(CONFIG_MAX + 1).round, 1 << 62);
    }
}
