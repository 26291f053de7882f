//! The settings of a replica.

use crate::configuration::ALPHA;
use crate::election::Timing;
use crate::rules::Rules;
use crate::{Entry, Incarnation, Membership, NodeId, Slot};
use std::collections::BTreeMap;

/// The value of [`Config::part_bytes`] in a node.
pub const PART_BYTES: usize = 1 << 20;
/// The value of [`Config::backlog_bytes`] in a node: twice the entries that a leader keeps open.
pub const BACKLOG_BYTES: usize = 8 << 20;

/// The settings of a replica whose members never change, for [`Replica::with_fixed_members`](super::Replica::with_fixed_members).
#[derive(Clone, Debug)]
pub struct FixedConfig {
    /// This node.
    pub node: NodeId,
    /// All members, this node included, each with the incarnation of its log. They must be the same on every node, and
    /// at every start.
    pub members: BTreeMap<NodeId, Incarnation>,
    /// Election timing.
    pub timing: Timing,
    /// The seed for random timeouts. It must differ between the nodes.
    pub seed: u64,
    /// Makes the entry with which a new leader fills a gap in the log. Applying it must change nothing.
    pub noop: fn() -> Entry,
}

/// All settings of a replica.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node.
    pub node: NodeId,
    /// The members of configuration 1.
    pub membership: Membership,
    /// [`ALPHA`]. Tests use less, but always the same on all nodes.
    pub alpha: u64,
    /// The incarnation with which its data directory was created.
    pub incarnation: Incarnation,
    /// The log begins after this slot.
    pub base: Slot,
    /// Election timing.
    pub timing: Timing,
    /// Which rules are kept.
    pub rules: Rules,
    /// `Some`: this node reads by its lease while it leads. The value limits the error of clock rates, in millionths.
    pub read_lease_ppm: Option<u32>,
    /// Bytes of applied entries kept in memory.
    pub cache_bytes: usize,
    /// Limit for the bytes of entries in one part of a promise and in one CHOSEN message. One entry always fits. At
    /// most [`PART_BYTES`], for which frames have space.
    pub part_bytes: usize,
    /// With this many bytes of records and claims waiting for the disk, the node takes on no further entries.
    pub backlog_bytes: usize,
    /// Seed of the replica's own generator.
    pub seed: u64,
    /// Makes the no-op that fills a gap. Paxos agrees on opaque entries and cannot encode one.
    pub noop: fn() -> Entry,
}

impl From<&FixedConfig> for Config {
    fn from(fixed: &FixedConfig) -> Config {
        Config {
            node: fixed.node,
            membership: Membership::founding(fixed.members.keys().copied()),
            alpha: ALPHA,
            incarnation: *fixed.members.get(&fixed.node).expect("the members include this node"),
            base: Slot::ZERO,
            timing: fixed.timing.clone(),
            rules: Rules::KEPT,
            read_lease_ppm: None,
            cache_bytes: usize::MAX, // the caller is never asked to read entries from its log
            part_bytes: PART_BYTES,
            backlog_bytes: BACKLOG_BYTES,
            seed: fixed.seed,
            noop: fixed.noop,
        }
    }
}
