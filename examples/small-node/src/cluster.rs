//! The members, which never change, and HELLO, with which each connection begins (rules 3 and 4).
//!
//! A node cannot tell its first start from a start with a wiped disk. But if it voted again after it had forgotten its
//! votes, a second entry could be chosen for a slot. So each new log gets a random *incarnation*, and a node takes part
//! only after every peer has accepted its own, and it has stored theirs. A peer that has ever counted one of its votes
//! knows its old incarnation, and refuses the new one.

use crate::wal::{Record, Wal};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use synod_paxos::membership::MEMBERS_MAX;
use synod_paxos::{Incarnation, NodeId};
use synod_proto::wire::hello::{NodeHello, PROTOCOL_VERSION_MIN};
use synod_proto::wire::{Frame, Hello, HelloKind};

pub struct Cluster {
    pub own: NodeId,
    pub addresses: BTreeMap<NodeId, SocketAddr>,
    /// Those that are known so far. None is ever replaced.
    pub incarnations: BTreeMap<NodeId, Incarnation>,
    /// A checksum of the addresses. Nodes with different lists would count different majorities.
    id: u64,
}

impl Cluster {
    pub fn new(id: u16, list: Vec<SocketAddr>) -> io::Result<Cluster> {
        let has_duplicate = (0..list.len()).any(|index| list[..index].contains(&list[index]));
        if id == 0 || usize::from(id) > list.len() || list.len() > MEMBERS_MAX || has_duplicate {
            let problem = format!("--cluster needs up to {MEMBERS_MAX} different addresses, and --id a position in it");
            return Err(io::Error::other(problem));
        }

        let text: Vec<String> = list.iter().map(SocketAddr::to_string).collect();
        Ok(Cluster {
            own: NodeId(id),
            addresses: (1..).map(NodeId).zip(list).collect(),
            incarnations: BTreeMap::new(),
            id: u64::from(crc32fast::hash(text.join(",").as_bytes())) + 1, // clients take 0 for no cluster
        })
    }

    pub fn knows_all(&self) -> bool {
        self.incarnations.len() == self.addresses.len()
    }

    /// Reads the incarnations from the log. An empty log gets a new one.
    pub fn load_or_initialize(&mut self, wal: &mut Wal) -> io::Result<()> {
        for record in wal.records()? {
            let Record::Member { cluster_id, node, incarnation } = record else { break };
            let is_owner = self.incarnations.is_empty();
            if cluster_id != self.id || (is_owner && node != self.own) {
                return Err(io::Error::other(format!("--dir has the log of {node}, with another --id or --cluster")));
            }
            self.incarnations.insert(node, incarnation);
        }

        if self.incarnations.is_empty() {
            self.incarnations.insert(self.own, Incarnation::first(crate::random()));
            self.store(wal)?;
        }
        Ok(())
    }

    pub fn store(&self, wal: &mut Wal) -> io::Result<()> {
        for (&node, &incarnation) in &self.incarnations {
            wal.append(&Record::Member { cluster_id: self.id, node, incarnation });
        }
        wal.sync()
    }

    /// This node's HELLO. It offers the oldest version of `protocol.md` that the `synod` command speaks.
    pub fn hello(&self) -> Frame {
        let node = NodeHello {
            founded: true,
            listed: self.addresses.keys().copied().collect(),
            ..NodeHello::new(self.own, self.incarnations[&self.own], self.addresses[&self.own].to_string())
        };
        Frame::Hello(Hello { version_max: PROTOCOL_VERSION_MIN, ..Hello::of_node("small".into(), self.id, node) })
    }

    /// Checks a HELLO, and returns the peer that has sent it. `None`: a client has.
    pub fn check(&self, hello: &Hello) -> io::Result<Option<(NodeId, Incarnation)>> {
        let HelloKind::Node(peer) = &hello.kind else {
            if hello.cluster_id != 0 && hello.cluster_id != self.id {
                return Err(io::Error::other("the client expects another cluster"));
            }
            return Ok(None);
        };

        let node = peer.node;
        if hello.cluster_id != self.id || node == self.own || !self.addresses.contains_key(&node) {
            return Err(io::Error::other(format!("{node} is no peer of {}: compare --cluster and --id", self.own)));
        }
        if self.incarnations.get(&node).is_some_and(|known| *known != peer.incarnation) {
            return Err(io::Error::other(format!(
                "the directory of {node} was wiped or replaced. It has forgotten its votes, so acknowledged writes \
                 could be lost if it voted again. Go on without {node}, or wipe all members to begin a new cluster"
            )));
        }
        Ok(Some((node, peer.incarnation)))
    }
}
