//! The result of a survey: who answered at each address of `--join`.
//!
//! Not here: sending probes (`connections::survey`), and what a node concludes from the answers (`identity::join`).

use std::collections::BTreeSet;
use synod_paxos::NodeId;
use synod_proto::wire::hello::{Hello, HelloKind, NodeHello};

/// One probe of each address of `--join`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Survey {
    /// The [`Identity::survey_demand`](super::Identity::survey_demand) when it began.
    pub demand: u64,
    /// At least one for each entry of `--join`.
    pub probes: Vec<Probe>,
}

/// One question to whichever node is at an address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Probe {
    /// The entry of `--join`.
    pub name: String,
    /// One of the socket addresses that it resolves to; the name itself if there is none.
    pub address: String,
    /// The answer, or why there is none.
    pub result: Result<Answer, String>,
}

/// What a probed node has said.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// Always of the node kind.
    pub hello: Hello,
    /// Where it reaches its peers.
    pub addresses: Vec<(NodeId, String)>,
    /// Those of them to which it has a link.
    pub connected: Vec<NodeId>,
}

impl Survey {
    /// The probes that were answered, with the answer and the node's part of it.
    pub(super) fn answers(&self) -> impl Iterator<Item = (&Probe, &Answer, &NodeHello)> {
        self.probes.iter().filter_map(|probe| {
            let answer = probe.result.as_ref().ok()?;
            let HelloKind::Node(node) = &answer.hello.kind else {
                return None;
            };
            Some((probe, answer, &**node))
        })
    }

    /// The nodes that have answered, each with the address that it advertises, and the addresses that are missed.
    pub(super) fn addresses(&self) -> Vec<(Option<NodeId>, String)> {
        let found = self.answers().map(|(_, _, peer)| (Some(peer.node), peer.advertise.clone()));
        let is_complete = self.silent().is_none();
        let missed = self.probes.iter().filter(|probe| !is_complete && probe.result.is_err());
        let missed = missed.map(|probe| (None, probe.address.clone()));
        Vec::from_iter(BTreeSet::from_iter(found.chain(missed)))
    }

    /// The address of a running member with the id `node`, in a cluster of this name.
    pub(super) fn running_member(&self, node: NodeId, name: &str) -> Option<String> {
        let mut members = self.answers().filter(|(_, answer, peer)| peer.founded && answer.hello.cluster_name == name);
        members.find_map(|(_, answer, peer)| {
            if peer.node == node {
                return Some(peer.advertise.clone());
            }
            // Another member vouches for `node` only while it is connected to it.
            if !answer.connected.contains(&node) {
                return None;
            }
            answer.addresses.iter().find_map(|(id, address)| (*id == node).then_some(address)).cloned()
        })
    }

    /// An address that has not answered, with the reason. A node with both IPv4 and IPv6 addresses may listen on only one
    /// of them, so it is enough that all addresses of one family answer for a name.
    pub(super) fn silent(&self) -> Option<String> {
        let is_v6 = |probe: &Probe| probe.address.starts_with('[');
        self.probes.iter().find_map(|probe| {
            let reason = probe.result.as_ref().err()?;
            let others = self.probes.iter();
            let mut others = others.filter(|other| other.name == probe.name && is_v6(other) != is_v6(probe)).peekable();
            if others.peek().is_some() && others.all(|other| other.result.is_ok()) {
                return None;
            }
            Some(format!("{} does not answer: {reason}", probe.place()))
        })
    }
}

impl From<Hello> for Answer {
    fn from(hello: Hello) -> Answer {
        Answer { hello, addresses: Vec::new(), connected: Vec::new() }
    }
}

impl Probe {
    pub(super) fn place(&self) -> String {
        if self.name == self.address {
            self.name.clone()
        } else {
            format!("{} ({})", self.name, self.address)
        }
    }
}
