//! The HELLO that this node sends, and what it takes from those of its peers.
//!
//! Not here: which HELLOs are refused (`hello_check`).

use super::candidates::Choice;
use super::{Identity, Records, members};
use synod_paxos::{NodeId, PeerIdentity};
use synod_proto::versions::Capability;
use synod_proto::wire::hello::{HelloKind, NodeHello};
use synod_proto::wire::{Hello, hello};

impl Identity {
    /// The HELLO of this node to a client. It names no version below the floor, because the client's requests wait for it.
    pub(crate) fn hello_to_client(&self) -> Hello {
        let mut hello = self.hello_to(None);
        if let HelloKind::Node(node) = &mut hello.kind {
            node.version = node.version.max(hello::PROTOCOL_VERSION_MIN);
        }
        hello
    }

    /// The HELLO of this node, to a peer or (`None`) to a side that has not shown itself as one.
    pub fn hello_to(&self, peer: Option<NodeId>) -> Hello {
        let remembered = peer.and_then(|node| self.peers.of(node)).map(|life| (life.incarnation, life.start));
        let (founded, roster) = self.durable_roster().unwrap_or_default();
        let lease_ms = self.info.lease.ms();

        Hello {
            version_min: hello::PROTOCOL_VERSION_MIN,
            version_max: self.info.version_max,
            features: self.info.own_features() | self.join_features(),
            cluster_name: self.info.cluster_name.clone(),
            cluster_id: if roster.is_empty() { 0 } else { self.cluster_id() },
            kind: HelloKind::Node(Box::new(NodeHello {
                node: self.info.node,
                incarnation: self.info.incarnation,
                start: self.info.start,
                remembered,
                founded,
                advertise: self.info.advertise.to_string(),
                debug: self.info.debug.clone(),
                listed: self.announced_list(),
                base: self.info.base,
                roster,
                lease_ms,
                version: self.info.version,
                log_time: self.info.log_time,
                redis: self.info.redis.clone(),
                config: self.announcement(),
                receiver: peer,
                log_mark: peer.and_then(|node| self.log_mark_of(node)),
            })),
        }
    }

    /// Whether frames between this node and `peer` have the spellings of version 8, as they may during an upgrade.
    pub fn speaks_version_8_with(&self, peer: NodeId) -> bool {
        let version = self.links.version_in_hello(peer).map(|version| version.min(self.info.version_max));
        !version.is_some_and(|version| Capability::TaggedFields.is_in(version))
    }

    /// Whether a peer belongs to another cluster: it has another name, or both are founded and the ids differ.
    pub(super) fn is_stranger(&self, hello: &Hello, peer: &NodeHello) -> bool {
        let are_founded = self.founding.has_founded() && peer.founded;
        hello.cluster_name != self.info.cluster_name || are_founded && hello.cluster_id != self.cluster_id()
    }

    /// The peers that belong to another cluster, if this node can have no quorum without them. In that case, the data
    /// directory of this node is probably the wrong one.
    pub(in crate::machine) fn surrounded_by(&self) -> Option<Vec<NodeId>> {
        self.links.surrounded_by(&self.members.own().voters)
    }

    /// Processes a HELLO that [`Identity::check_hello`] accepted. `dialled`: whether the peer opened the connection.
    /// `written`: the number of the last record. A HELLO of another cluster also comes here, if this node dialled it.
    /// Only that fact is kept.
    pub(in crate::machine) fn on_hello(&mut self, from: NodeId, hello: &Hello, dialled: bool, written: u64) -> Records {
        let HelloKind::Node(peer) = &hello.kind else {
            return Records::new();
        };
        if self.is_stranger(hello, peer) {
            self.links.on_stranger(from);
            return Records::new();
        }

        let mut records = Records::new();
        // Several clusters may claim a node that is not founded. It acts on the reports of only one of them
        // (`witnesses-of-one-cluster`).
        if peer.founded && !self.founding.has_founded() {
            match self.candidates.hear(hello.cluster_id, peer, (self.info.node, self.info.incarnation)) {
                Choice::Followed => {}
                Choice::Changed => records = self.change_cluster(written),
                Choice::Other => return records,
            }
        }

        self.members.on_hello(peer, hello.features & hello::FEATURE_JOIN != 0);
        self.links.on_hello(from, hello, peer);
        records.extend(self.check_own_memory(from, peer, written + records.len() as u64));
        self.peers.greet(from, dialled, PeerIdentity { incarnation: peer.incarnation, start: peer.start });

        if !peer.founded {
            self.founding.meet(from, (peer.incarnation, peer.base));
        }
        if !peer.founded && !self.founding.has_founded() && self.join.is_none() {
            records.extend(self.propose_roster(written + records.len() as u64));
        }
        if !peer.roster.is_empty() {
            records.extend(self.on_roster(from, peer.founded, &peer.roster, written + records.len() as u64));
        }
        records.extend(self.take_incarnation(written + records.len() as u64));
        records
    }

    /// `witnesses-of-one-cluster`: replaces all that this node has heard by the reports of the cluster that it follows now.
    pub(super) fn change_cluster(&mut self, written: u64) -> Records {
        self.members.forget_reports();
        self.links.forget_reported_version();
        self.peers.forget_greetings();
        self.state_loss.forget_reports();
        let mut records = Records::new();
        for peer in Vec::from_iter(self.candidates.reports().cloned()) {
            self.members.hear_of(&members::config_of(&peer));
            records.extend(self.check_own_memory(peer.node, &peer, written + records.len() as u64));
        }
        records
    }

    /// A peer that this node has dialled answers with a configuration in which the two do not connect. This is how a node
    /// that was down learns that it was removed.
    pub(in crate::machine) fn on_excluded(&mut self, hello: &Hello) {
        let HelloKind::Node(peer) = &hello.kind else { return };
        if !peer.founded || self.is_stranger(hello, peer) {
            return;
        }
        self.weakness = self.weakness.or(self.own_weakness(hello, peer));
        if self.founding.has_founded() {
            self.members.hear_of(&members::config_of(peer));
        } else {
            self.excluded_by = Some(peer.node);
        }
    }
}
