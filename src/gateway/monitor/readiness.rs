//! Whether a node can serve requests, in four parts with reasons: `ready` at the debug port, `/livez` and `/readyz`.

use crate::access::Access;
use std::collections::BTreeMap;
use synod_engine::connections::Peer;
use synod_engine::machine::{Machine, Status};
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_proto::wire::Code;

/// One part of readiness: whether it holds, and the reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    /// Whether it holds.
    pub holds: bool,
    /// Why it holds, or does not. One line.
    pub reason: String,
}

/// The readiness of a node at one time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Readiness {
    /// The node's event loop runs, and it is not shutting down.
    pub alive: Part,
    /// A leader: a quorum has answered within the election timeout. Other nodes: they hear their leader.
    pub has_quorum: Part,
    /// As far as it knows, a write that arrives now would be proposed or forwarded.
    pub can_write: Part,
    /// It is a member, keeps up with the log, votes if it is a voter, its disk does not hang, and its cluster's protocol
    /// version is one that it serves. Otherwise a rolling restart must not stop the next node.
    pub has_joined: Part,
    /// Too few nodes have disk space for a write.
    is_cluster_full: bool,
}

impl Readiness {
    /// The readiness of the node with this machine and `status`. A node that does not know whom to admit has not joined.
    pub fn of(machine: &Machine, status: &Status, access: &Access, now: Time) -> Readiness {
        let is_ending = machine.is_ending();
        let obstacle = machine.write_obstacle(now);
        let join_obstacle = machine.standing().join_obstacle(now, machine.consensus(), machine.state());
        let join_obstacle = join_obstacle.or_else(|| machine.upgrade_view().floor_obstacle());
        let is_unknown = matches!(access, Access::Unknown);
        let join_obstacle = join_obstacle.or_else(|| is_unknown.then(|| "it has not caught up since its start".into()));
        let quorum = machine.replica().membership().quorum();

        Readiness {
            alive: Part {
                holds: !is_ending,
                reason: if is_ending { "it is shutting down" } else { "its event loop runs" }.into(),
            },
            has_quorum: Part { holds: status.has_quorum, reason: quorum_reason(status, quorum) },
            can_write: Part { holds: obstacle.is_none(), reason: write_reason(status, obstacle) },
            has_joined: Part {
                holds: join_obstacle.is_none(),
                reason: join_obstacle.unwrap_or_else(|| "it is a member, and has caught up".into()),
            },
            is_cluster_full: obstacle == Some(Code::NoSpace),
        }
    }

    /// Whether the node is ready: it serves every kind of request that the cluster as a whole can serve now.
    pub fn is_ready(&self) -> bool {
        self.obstacle().is_none()
    }

    /// The part that makes the node not ready, or else `can_write`.
    pub(crate) fn decisive(&self) -> &Part {
        self.obstacle().unwrap_or(&self.can_write)
    }

    /// The first part that does not hold. A lack of disk space at a majority does not count: no other node could write
    /// either, and clients still need a ready node for reads and deletes.
    fn obstacle(&self) -> Option<&Part> {
        let can_write = (!self.is_cluster_full).then_some(&self.can_write);
        let parts = [Some(&self.alive), Some(&self.has_quorum), can_write, Some(&self.has_joined)];
        parts.into_iter().flatten().find(|part| !part.holds)
    }
}

/// Names a voter with which this node lacks a connection in either direction.
///
/// A node is ready as soon as it talks to the leader. If it has restarted at a new address, another voter may still have
/// the old one from DNS. A rolling restart that stopped the leader then would leave two nodes that cannot elect one.
pub(crate) fn missing_link(own: NodeId, voters: &[NodeId], peers: &BTreeMap<NodeId, Peer>) -> Option<String> {
    voters.iter().filter(|voter| **voter != own).find_map(|voter| match peers.get(voter) {
        Some(peer) if peer.is_up() => peer.incoming.is_none().then(|| format!("{voter} has not connected to it yet")),
        _ => Some(format!("it has not connected to {voter} yet")),
    })
}

fn quorum_reason(status: &Status, quorum: usize) -> String {
    let leader = status.leader.map_or_else(String::new, |leader| leader.to_string());
    match (status.role, status.has_quorum) {
        ("leader", true) => format!("it leads, and heard {quorum} or more nodes within the election timeout"),
        ("leader", false) => format!("it leads, but has not heard {quorum} nodes within the election timeout"),
        ("removed", false) => status.voter_reason.clone(),
        (_, true) => format!("it is in contact with the leader, {leader}"),
        (_, false) if !status.founded => status.voter_reason.clone(),
        (role, false) => format!("it is not in contact with a leader (role: {role})"),
    }
}

fn write_reason(status: &Status, obstacle: Option<Code>) -> String {
    let Some(code) = obstacle else {
        return match status.role {
            "leader" => "it leads, and a quorum has enough disk space".into(),
            _ => "it forwards to the leader".into(),
        };
    };

    let words = match code {
        Code::NotFounded => &status.voter_reason,
        Code::ShuttingDown if status.role == "removed" => "it is not a member",
        Code::ShuttingDown => "it is shutting down",
        Code::Busy => "its queues are full",
        Code::NoQuorum => "too few nodes can be reached",
        Code::NoSpace => "too few nodes have enough disk space",
        Code::Diverged => "its state differs from another node's",
        _ => "no leader is known and reachable",
    };
    format!("{code}: {words}", code = code.name())
}
