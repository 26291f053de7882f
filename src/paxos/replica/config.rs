//! The settings of a replica.

use crate::election::Timing;
use crate::rules::Rules;
use crate::{Entry, Incarnation, Membership, NodeId, Slot};

/// The value of [`Config::part_bytes`] in a node.
pub const PART_BYTES: usize = 1 << 20;
/// The value of [`Config::backlog_bytes`] in a node: twice the entries that a leader keeps open.
pub const BACKLOG_BYTES: usize = 8 << 20;

/// The settings of a replica.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node.
    pub node: NodeId,
    /// The members of configuration 1.
    pub membership: Membership,
    /// [`ALPHA`](crate::configuration::ALPHA). Tests use less, but always the same on all nodes.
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
