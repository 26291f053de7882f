//! A read-only view of the agreement: all that clients' requests depend on beside their own queues.

use super::identity::Identity;
use std::sync::Arc;
use synod_paxos::message::HeartbeatId;
use synod_paxos::{NodeId, Replica, Role, Slot};
use synod_proto::wire::Code;

/// The agreement as it is now. Plain values, so that a test can set any of them.
#[derive(Clone, Copy, Debug)]
pub(super) struct Agreement<'a> {
    pub(super) role: Role,
    /// The leader that this node follows, or this node itself.
    pub(super) leader: Option<NodeId>,
    /// End of the prefix that is known as chosen.
    pub(super) chosen_upto: Slot,
    /// The last round that a quorum has answered; 0 at a node that does not lead.
    pub(super) confirmed_round: u64,
    /// Slots that are proposed at the leader's ballot and not yet chosen.
    pub(super) open_slots: usize,
    /// Bytes of the entries in them.
    pub(super) open_bytes: usize,
    /// Whether so much waits for this node's disk that it proposes no new writes.
    pub(super) is_backlogged: bool,
    /// Number of nodes in a quorum.
    pub(super) quorum: usize,
    /// The last heartbeat that this node has received. A forwarded write names it, so that the leader can tell whether
    /// the write was delayed.
    pub(super) heartbeat: HeartbeatId,
    pub(super) identity: &'a Identity,
}

impl<'a> Agreement<'a> {
    pub(super) fn of(replica: &Replica, identity: &'a Identity) -> Agreement<'a> {
        let (open_slots, open_bytes) = replica.open_size();
        Agreement {
            role: replica.role(),
            leader: replica.leader().map(|ballot| ballot.node),
            chosen_upto: replica.learner().chosen_upto(),
            confirmed_round: replica.confirmed_round(),
            open_slots,
            open_bytes,
            is_backlogged: replica.is_backlogged(),
            quorum: replica.membership().quorum(),
            heartbeat: HeartbeatId::default(),
            identity,
        }
    }

    /// The leader with the address that it advertises, for a client that should go there.
    pub(super) fn leader_hint(&self) -> Option<(NodeId, Arc<str>)> {
        let leader = self.leader?;
        Some((leader, self.identity.address_of(leader)))
    }

    /// The leader, if it is another node and this node can send to it.
    pub(super) fn reachable_leader(&self) -> Option<NodeId> {
        self.leader.filter(|leader| self.identity.links.connected().contains(leader))
    }

    /// The error code for a client while [`Agreement::reachable_leader`] is `None`. It is `no_quorum` if this node
    /// reaches less than a quorum, because it then cannot expect to learn of a leader.
    pub(super) fn why_no_leader(&self) -> Code {
        if self.identity.reachable_voters().count() < self.quorum {
            Code::NoQuorum
        } else {
            Code::NoLeader
        }
    }
}
