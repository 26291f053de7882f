//! The list of nodes for clients. Any node answers it from what it knows, founded or not.

use super::machine::Machine;
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_proto::wire::hello::RedisAddresses;
use synod_proto::wire::nodes::{NodeList, NodeRecord, NodeRole};

impl Machine {
    /// The members of the configuration that this node has applied.
    pub fn node_list(&self, now: Time) -> NodeList {
        let leader = self.replica.leader().map(|ballot| ballot.node);
        let members = self.replica.membership();
        let nodes = self.member_ids().into_iter().map(|node| NodeRecord {
            node,
            role: match leader {
                _ if !members.contains(node) => NodeRole::Learner,
                None => NodeRole::Unknown,
                Some(leader) if leader == node => NodeRole::Leader,
                Some(_) => NodeRole::Follower,
            },
            advertise: self.identity.address_of(node).to_string(),
            debug: self.identity.links.debug_address_of(node).to_owned(),
            redis: self.identity.links.redis_addresses_of(node).store.clone(),
        });
        NodeList {
            version: self.state.version(),
            log_time: self.log_time(now),
            config: members.number,
            nodes: nodes.collect(),
        }
    }

    /// The addresses of all voters for Redis clients, and whether this node can reach the voter.
    pub fn redis_addresses(&self) -> impl Iterator<Item = (NodeId, &RedisAddresses, bool)> {
        let members = self.replica.membership().voters().iter();
        members.map(|&node| {
            let is_connected = node == self.settings.node || self.identity.links.connected().contains(&node);
            (node, self.identity.links.redis_addresses_of(node), is_connected)
        })
    }

    /// Voters and learners in ascending order.
    pub fn member_ids(&self) -> Vec<NodeId> {
        let members = self.replica.membership();
        let mut ids = [members.voters(), members.learners()].concat();
        ids.sort_unstable();
        ids
    }
}
