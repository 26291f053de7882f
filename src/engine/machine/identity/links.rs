//! Which peers are connected, and what their last HELLO said about their builds and ports. None of it is durable.
//!
//! Not here: which peers to dial (`members`), and their incarnations (`peer_identities`).

use super::node_info::NodeInfo;
use crate::machine::io::Settings;
use std::collections::{BTreeMap, BTreeSet};
use synod_paxos::NodeId;
use synod_proto::wire::hello::{Hello, NodeHello, RedisAddresses};

/// The links of this node to its peers.
#[derive(Debug)]
pub(in crate::machine) struct Links {
    /// Peers whose last HELLO was refused because they belong to another cluster.
    strangers: BTreeSet<NodeId>,
    /// Feature bits of each peer, from its last HELLO. Removed when the connection to the peer closes.
    features: BTreeMap<NodeId, u64>,
    /// The highest version of the protocol that each connected peer knows.
    versions: BTreeMap<NodeId, u16>,
    /// The highest version that a peer's HELLO has reported to be in force.
    reported_version: u16,
    /// The addresses of the debug ports of this node and of all peers that it met; empty if off.
    debug_addresses: BTreeMap<NodeId, String>,
    /// The addresses of their Redis ports.
    redis_addresses: BTreeMap<NodeId, RedisAddresses>,
    /// Peers to which this node can send.
    connected: BTreeSet<NodeId>,
}

impl Links {
    pub(super) fn new(settings: &Settings) -> Links {
        Links {
            strangers: BTreeSet::new(),
            features: BTreeMap::new(),
            versions: BTreeMap::new(),
            reported_version: 1,
            debug_addresses: [(settings.node, settings.debug.clone())].into(),
            redis_addresses: [(settings.node, settings.redis.clone())].into(),
            connected: BTreeSet::new(),
        }
    }

    /// Takes the facts from an accepted HELLO of this cluster. `peer` is its node part.
    pub(super) fn on_hello(&mut self, from: NodeId, hello: &Hello, peer: &NodeHello) {
        self.debug_addresses.insert(from, peer.debug.clone());
        self.redis_addresses.insert(from, peer.redis.clone());
        self.strangers.remove(&from);
        self.features.insert(from, hello.features);
        self.versions.insert(from, hello.version_max);
        if peer.founded {
            self.reported_version = self.reported_version.max(peer.version);
        }
    }

    /// The HELLOs so far were of another cluster than the one that this node joins.
    pub(super) fn forget_reported_version(&mut self) {
        self.reported_version = 1;
    }

    /// A HELLO has shown that `peer` belongs to another cluster.
    pub(super) fn on_stranger(&mut self, peer: NodeId) {
        self.strangers.insert(peer);
    }

    /// The peers of another cluster, if `voters` have no majority without them.
    pub(super) fn surrounded_by(&self, voters: &[NodeId]) -> Option<Vec<NodeId>> {
        let own = voters.iter().filter(|node| !self.strangers.contains(node));
        let is_quorum = self.strangers.is_empty() || own.count() > voters.len() / 2;
        (!is_quorum).then(|| self.strangers.iter().copied().collect())
    }

    /// The feature bits of all peers that have sent a HELLO on their current connection.
    pub(in crate::machine) fn features(&self) -> &BTreeMap<NodeId, u64> {
        &self.features
    }

    /// The connection to `peer` is up: this node can send to it from now on.
    pub(in crate::machine) fn on_link_up(&mut self, peer: NodeId) {
        self.connected.insert(peer);
    }

    /// The connection to `peer` closed. The next process there may be an older build, so its features are unknown until
    /// its own HELLO.
    pub(in crate::machine) fn on_link_down(&mut self, peer: NodeId) {
        self.connected.remove(&peer);
        self.features.remove(&peer);
        self.versions.remove(&peer);
    }

    /// The peers to which this node can send.
    pub(in crate::machine) fn connected(&self) -> &BTreeSet<NodeId> {
        &self.connected
    }

    /// The highest version of the protocol that a connected peer knows.
    pub(in crate::machine) fn version_of(&self, peer: NodeId) -> Option<u16> {
        if !self.connected.contains(&peer) {
            return None;
        }
        self.versions.get(&peer).copied()
    }

    /// The same, also while only the peer can send.
    pub(super) fn version_in_hello(&self, peer: NodeId) -> Option<u16> {
        self.versions.get(&peer).copied()
    }

    /// The highest version that is known to be in force. A node that is catching up has it from its peers, before it is
    /// the `applied` one.
    pub(in crate::machine) fn known_version(&self, applied: u16) -> u16 {
        applied.max(self.reported_version)
    }

    /// The address of a node's debug port; empty if it is off, or if this node never met it.
    pub(in crate::machine) fn debug_address_of(&self, node: NodeId) -> &str {
        self.debug_addresses.get(&node).map_or("", String::as_str)
    }

    /// The Redis addresses of a node; empty if it has none, or if this node never met it.
    pub(in crate::machine) fn redis_addresses_of(&self, node: NodeId) -> &RedisAddresses {
        const NONE: &RedisAddresses = &RedisAddresses { store: String::new(), sentinel: String::new() };
        self.redis_addresses.get(&node).unwrap_or(NONE)
    }

    /// Those of `peers` that are absent and not optional, and those that do not know `version`.
    pub(super) fn version_obstacles(
        &self,
        version: u16,
        peers: impl Iterator<Item = NodeId>,
        is_optional: impl Fn(NodeId) -> bool,
    ) -> (Vec<NodeId>, Vec<NodeId>) {
        let mut absent = Vec::new();
        let mut older = Vec::new();
        for member in peers {
            match self.version_of(member) {
                None if is_optional(member) => {}
                None => absent.push(member),
                Some(known) if known < version => older.push(member),
                Some(_) => {}
            }
        }
        (absent, older)
    }

    /// Takes the peers whose builds do not know the version in force, with the reason to refuse them.
    pub(super) fn take_outdated(&mut self, info: &NodeInfo) -> Vec<(NodeId, String)> {
        let refusal = |peer: NodeId, known| info.check_version(peer, known).err();
        let peers = self.versions.iter();
        let outdated: Vec<(NodeId, String)> =
            peers.filter_map(|(peer, known)| Some((*peer, refusal(*peer, *known)?.1))).collect();
        for (peer, _) in &outdated {
            self.versions.remove(peer);
        }
        outdated
    }
}
