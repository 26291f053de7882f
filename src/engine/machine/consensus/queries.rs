//! What the other components and the event loop ask about the agreement. Reads only.

use super::Consensus;
use crate::machine::agreement::Agreement;
use crate::machine::identity::ReadLeaseView;
use std::sync::Arc;
use synod_paxos::read_lease::BlockingReadLease;
use synod_paxos::time::Time;
use synod_paxos::{Health, NodeId, Role, Slot};
use synod_proto::wire::hello::RedisAddresses;

impl Consensus {
    #[inline]
    pub(in crate::machine) fn agreement(&self) -> Agreement<'_> {
        Agreement::of(&self.replica, &self.identity)
    }

    /// The leader that this node knows, with the address that it advertises: the hint in every reply.
    pub fn leader_hint(&self) -> Option<(NodeId, Arc<str>)> {
        self.agreement().leader_hint()
    }

    /// Whether a leader has heard a quorum, or another node its leader, within the election timeout.
    pub fn has_quorum(&self, now: Time) -> bool {
        match self.replica.role() {
            Role::Leader(_) => self.replica.hears_quorum(now),
            _ => {
                let election = self.replica.election();
                self.replica.leader().is_some() && now.since(election.heard_at()) < election.timeout()
            }
        }
    }

    /// Voters and learners in ascending order.
    pub fn member_ids(&self) -> Vec<NodeId> {
        let members = self.replica.membership();
        let mut ids = [members.voters(), members.learners()].concat();
        ids.sort_unstable();
        ids
    }

    /// The addresses of all voters for Redis clients, and whether this node can reach the voter.
    pub fn redis_addresses(&self) -> impl Iterator<Item = (NodeId, &RedisAddresses, bool)> {
        let members = self.replica.membership().voters().iter();
        members.map(|&node| {
            let is_connected = node == self.node || self.identity.links.connected().contains(&node);
            (node, self.identity.links.redis_addresses_of(node), is_connected)
        })
    }

    /// The nodes that this one dials, each with an address if it knows one: the members of the newest configuration that
    /// it has heard of, and former members that are ahead of it. After a loss of state, they may hold the only copy.
    pub fn known_peers(&self) -> impl Iterator<Item = (NodeId, Option<&str>)> {
        let members = &self.identity.members;
        self.identity.dial_list().iter().map(move |(peer, addresses)| {
            (*peer, members.reached_at(*peer).or(addresses.first().map(|address| &**address)))
        })
    }

    /// The leases that this node grants and holds.
    pub fn read_leases(&self) -> ReadLeaseView {
        let grants = self.replica.grants();
        ReadLeaseView {
            length: grants.length(),
            left: self.replica.lease_left(),
            bound: grants.blocking(self.node).map(|BlockingReadLease { holder, left }| (holder, left)),
        }
    }

    /// The highest slot that this node knows in any state.
    pub fn last_slot(&self) -> Slot {
        let replica = &self.replica;
        let accepted = replica
            .acceptor()
            .and_then(|acceptor| acceptor.votes_from(Slot::ZERO).last())
            .map_or(Slot::ZERO, |(slot, _)| slot);
        accepted.max(replica.first_open().prev()).max(replica.learner().observed_upto())
    }

    /// The slot of the snapshot from which it started; 0 if there was none.
    pub fn restored(&self) -> Slot {
        self.restored
    }

    /// When this process took its current configuration.
    pub(in crate::machine) fn switched_at(&self) -> Time {
        self.switched_at
    }

    /// Why this node can store nothing any more; `None`: it can.
    pub(in crate::machine) fn stranded(&self) -> Option<&str> {
        self.stranded.as_deref()
    }

    /// Number of the last record that the machine has requested.
    pub fn last_record(&self) -> u64 {
        self.out.written()
    }

    /// Whether the records up to this number are durable.
    pub fn is_synced(&self, record: u64) -> bool {
        record <= self.out.synced()
    }

    /// Whether its state agrees with that of the other nodes. Only then may a snapshot replace the log.
    pub(crate) fn is_sound(&self) -> bool {
        self.replica.digests().health() == Health::Sound
    }

    /// Whether a peer that needs entries that no log contains may be offered a snapshot of this node.
    pub(crate) fn may_offer_snapshot(&self, to: NodeId) -> bool {
        self.is_sound() && self.identity.is_connected(to)
    }

    /// Whether this node lost its durable state and has not recovered it from its peers.
    pub(crate) fn has_lost_memory(&self) -> bool {
        self.identity.lost_state().is_some()
    }

    /// Whether memory holds all promises and votes of this node: not while its acceptor is down.
    pub(crate) fn remembers_votes(&self) -> bool {
        self.replica.hard_state().is_some()
    }

    /// Whether memory holds the entry that the log should contain for `slot`.
    pub fn holds(&self, slot: Slot) -> bool {
        self.replica.record_of(slot).is_some()
    }
}
