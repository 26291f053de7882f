//! The list of nodes for clients. Any node answers it from what it knows, founded or not.

use super::consensus::Consensus;
use crate::kv::State;
use synod_paxos::time::Time;
use synod_proto::wire::hello::PROTOCOL_VERSION_MIN;
use synod_proto::wire::nodes::{NodeList, NodeRecord, NodeRole};

/// The members of the configuration that this node has applied.
pub(super) fn node_list(now: Time, state: &State, consensus: &Consensus) -> NodeList {
    let leader = consensus.replica.leader().map(|ballot| ballot.node);
    let members = consensus.replica.membership();
    let nodes = consensus.member_ids().into_iter().map(|node| NodeRecord {
        node,
        role: match leader {
            _ if !members.contains(node) => NodeRole::Learner,
            None => NodeRole::Unknown,
            Some(leader) if leader == node => NodeRole::Leader,
            Some(_) => NodeRole::Follower,
        },
        advertise: consensus.identity.address_of(node).to_string(),
        debug: consensus.identity.links.debug_address_of(node).to_owned(),
        redis: consensus.identity.links.redis_addresses_of(node).store.clone(),
    });

    NodeList {
        version: state.version().max(PROTOCOL_VERSION_MIN), // a client's requests wait for the floor
        log_time: consensus.time.estimate(now, state),
        config: members.number,
        nodes: nodes.collect(),
    }
}
