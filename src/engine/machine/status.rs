//! The status of a node: plain data for the debug port, STATUS and `synod status`.

use super::admission::quota::QuotaView;
use super::clients::ReadIndexCounts;
use super::identity::ReadLeaseView;
use super::machine::Machine;
use super::notices;
use std::time::Duration;
use synod_paxos::read_lease::BlockingReadLease;
use synod_paxos::time::Time;
use synod_paxos::{Ballot, Health, NodeId, Role, Slot};

/// The state of a node at one time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// This node.
    pub id: NodeId,
    /// `leader`, `candidate`, `follower`, `learner` or `removed`.
    pub role: &'static str,
    /// The number of the configuration that this node has applied.
    pub config: u64,
    /// Its voters, ascending.
    pub voters: Vec<NodeId>,
    /// Its learners, ascending.
    pub learners: Vec<NodeId>,
    /// The leader that this node follows, or this node itself.
    pub leader: Option<NodeId>,
    /// The ballot of that leader; zero without one.
    pub ballot: Ballot,
    /// The highest ballot that the acceptor has promised; zero while it has failed.
    pub promised: Ballot,
    /// The highest ballot that this node used itself.
    pub used: Ballot,
    /// First slot for a new entry, as far as this node knows.
    pub first_open: Slot,
    /// End of the prefix that this node knows as chosen.
    pub chosen: Slot,
    /// End of the prefix that is applied.
    pub applied: Slot,
    /// The store's revision.
    pub revision: u64,
    /// Digest of the log and its effects up to `applied`.
    pub digest: u64,
    /// Digest of the content alone: equal contents have equal digests, whatever log led to them.
    pub content: u64,
    /// Bytes of all keys and values.
    pub bytes: u64,
    /// The memory quota, and how much of it is used.
    pub quota: QuotaView,
    /// Number of keys.
    pub keys: usize,
    /// Number of keys that expire.
    pub expiring_keys: usize,
    /// Number of leases.
    pub leases: usize,
    /// Number of open sessions.
    pub sessions: usize,
    /// Number of clients of version 2 whose last writes are remembered.
    pub client_records: usize,
    /// The version of the protocol in force.
    pub version: u16,
    /// The highest version that this build knows.
    pub version_max: u16,
    /// What prevents `version_max`, as far as this node's connections show; `None` if nothing does.
    pub upgrade_obstacle: Option<String>,
    /// Whether this node has accepted a change of the version, and does not know yet whether it is chosen.
    pub upgrade_proposed: bool,
    /// Peers to which this node can send.
    pub peers_up: Vec<NodeId>,
    /// Whether this node knows the cluster as founded.
    pub founded: bool,
    /// 0 while this node has no roster.
    pub cluster_id: u64,
    /// Peers that this node waits for before the cluster is founded.
    pub waits_for: Vec<NodeId>,
    /// Whether this node votes, and a majority has shown that it knows this data directory. Before that, the directory
    /// may be an old copy.
    pub voter: bool,
    /// Why this node votes or not.
    pub voter_reason: String,
    /// Generation of the incarnation: 1, and one more after each loss of durable state.
    pub generation: u32,
    /// The first slot at which the state differs from that of a peer or a quorum. Then this node serves no client.
    pub diverged: Option<Slot>,
    /// Which nodes differ.
    pub diverged_reason: String,
    /// `false` only by fault injection.
    pub acceptor_up: bool,
    /// Whether a sync of its log has run for an election timeout.
    pub disk_stalled: bool,
    /// Leader: whether it heard a quorum within the election timeout. Other nodes: whether they heard the leader.
    pub has_quorum: bool,
    /// Slots that this leader proposed and that are not yet chosen.
    pub open_slots: usize,
    /// Bytes of the entries in them.
    pub open_bytes: usize,
    /// Writes that wait to be proposed.
    pub queued_writes: usize,
    /// Bytes of these writes.
    pub queued_bytes: usize,
    /// Reads that wait.
    pub waiting_reads: usize,
    /// Length of the leases, and those that this node grants and holds.
    pub read_leases: ReadLeaseView,
    /// Reads that a lease confirmed since the start.
    pub lease_reads: u64,
    /// Read index requests since the start.
    pub positions: ReadIndexCounts,
    /// Forwarded requests without a reply.
    pub relays: usize,
    /// Watches of clients of this node.
    pub watches: usize,
    /// Free bytes on the disk.
    pub free_bytes: u64,
    /// Time since it started.
    pub uptime: Duration,
    /// At a leader, for each peer: the end of its chosen prefix, and the time since its last message.
    pub followers: Vec<(NodeId, Slot, Duration)>,
}

impl Machine {
    /// The state of this node now.
    pub fn status(&self, now: Time) -> Status {
        let replica = &self.replica;
        let role = match replica.role() {
            Role::Leader(_) => "leader",
            Role::Candidate { .. } => "candidate",
            Role::Follower if !self.is_member() => "removed",
            Role::Follower if !replica.membership().contains(self.settings.node) => "learner",
            Role::Follower => "follower",
        };
        let waiting = self.clients.waiting();
        let (open_slots, open_bytes) = replica.open_size();
        Status {
            id: self.settings.node,
            role,
            config: replica.membership().number,
            voters: replica.membership().voters().to_vec(),
            learners: replica.membership().learners().to_vec(),
            leader: replica.leader().map(|ballot| ballot.node),
            ballot: replica.leader().unwrap_or(Ballot::ZERO),
            promised: replica.promised(),
            used: replica.used(),
            first_open: replica.first_open(),
            chosen: replica.learner().chosen_upto(),
            applied: self.state.applied(),
            revision: self.state.revision(),
            digest: self.state.digest(),
            content: self.state.content(),
            bytes: self.state.bytes(),
            quota: self.quota(),
            keys: self.state.keys(),
            expiring_keys: self.state.expiring_keys(),
            leases: self.state.leases(),
            sessions: self.state.sessions(),
            client_records: self.state.clients().len(),
            version: self.state.version(),
            version_max: self.settings.version,
            upgrade_obstacle: self.upgrade_obstacle(),
            upgrade_proposed: self.has_open_upgrade(),
            peers_up: self.identity.links.connected().iter().copied().collect(),
            founded: self.identity.is_founded(),
            cluster_id: self.identity.cluster_id(),
            waits_for: self.identity.waits_for(),
            voter: self.is_confirmed_voter(),
            voter_reason: self.voter_reason(),
            generation: self.identity.incarnation().generation,
            diverged: match replica.digests().health() {
                Health::Sound => None,
                Health::Suspect { slot, .. } | Health::Diverged { slot } => Some(slot),
            },
            diverged_reason: self.diverged_reason(),
            acceptor_up: replica.acceptor().is_some(),
            disk_stalled: replica.is_stalled(now),
            has_quorum: self.has_quorum(now),
            open_slots,
            open_bytes,
            queued_writes: waiting.writes,
            queued_bytes: waiting.write_bytes,
            waiting_reads: waiting.reads,
            read_leases: self.read_leases(),
            lease_reads: self.lease_reads(),
            positions: self.positions(),
            relays: waiting.relays,
            watches: self.watches.len(),
            free_bytes: replica.free_bytes(),
            uptime: now.since(self.started),
            followers: replica
                .peer_progress()
                .into_iter()
                .map(|(node, peer)| (node, peer.chosen_upto, now.since(peer.heard_at)))
                .collect(),
        }
    }

    /// Its `--cluster-name`.
    pub fn cluster_name(&self) -> &str {
        &self.settings.cluster_name
    }

    /// The nodes that this one dials, each with an address if it knows one: the members of the newest configuration that
    /// it has heard of, and former members that are ahead of it. After a loss of state, they may hold the only copy.
    pub fn known_peers(&self) -> impl Iterator<Item = (NodeId, Option<&str>)> {
        let members = &self.identity.members;
        self.identity.dial_list().iter().map(move |(peer, addresses)| {
            (*peer, members.reached_at(*peer).or(addresses.first().map(|address| &**address)))
        })
    }

    /// Reads that a lease confirmed since the start.
    pub fn lease_reads(&self) -> u64 {
        self.clients.reads.by_lease()
    }

    /// Keys that expired since the start.
    pub fn expired_keys(&self) -> u64 {
        self.expired_before + self.state.expired_keys()
    }

    /// Read index requests since the start.
    pub fn positions(&self) -> ReadIndexCounts {
        self.clients.reads.index_counts()
    }

    /// The leases that this node grants and holds.
    pub fn read_leases(&self) -> ReadLeaseView {
        let grants = self.replica.grants();
        ReadLeaseView {
            length: grants.length(),
            left: self.replica.lease_left(),
            bound: grants.blocking(self.settings.node).map(|BlockingReadLease { holder, left }| (holder, left)),
        }
    }

    /// Whether a leader has heard a quorum, or another node its leader, within the election timeout.
    pub fn has_quorum(&self, now: Time) -> bool {
        match self.replica.role() {
            Role::Leader(_) => self.replica.hears_quorum(now),
            _ => {
                let election = self.replica.election();
                self.replica.leader().is_some() && now.since(election.heard_at()) < self.settings.election_timeout
            }
        }
    }

    fn diverged_reason(&self) -> String {
        match self.replica.digests().health() {
            Health::Sound => "no digest differs".into(),
            Health::Suspect { peer, .. } => {
                format!("it differs from {peer}; no quorum has shown yet who is wrong, so it serves nobody")
            }
            Health::Diverged { .. } => "it differs from a quorum".into(),
        }
    }

    /// See [`Status::voter`].
    pub(super) fn is_confirmed_voter(&self) -> bool {
        self.replica.votes() && self.identity.unconfirmed_by() == 0 && self.identity.check_belongs().is_ok()
    }

    pub(super) fn voter_reason(&self) -> String {
        let (own, newest) = (self.replica.membership(), self.identity.members.newest().number);
        if let Some(reason) = &self.stranded {
            reason.clone()
        } else if !self.is_member() {
            format!("it is not a member in configuration {newest}")
        } else if self.identity.lost_state().is_some() {
            notices::durable_state(&self.replica, &self.identity)
        } else if !self.identity.is_founded() {
            self.identity.why_unfounded()
        } else if let Some(strangers) = self.identity.surrounded_by() {
            let names: Vec<String> = strangers.iter().map(NodeId::to_string).collect();
            format!("its data directory belongs to another cluster than those of {}", names.join(" "))
        } else if own.number < newest && !self.replica.votes() {
            format!("it is catching up from configuration {} to {newest}", own.number)
        } else if !own.contains(self.settings.node) {
            "it is a learner".into()
        } else if self.replica.digests().is_diverged() {
            "its state differs from a quorum's".into()
        } else if self.replica.acceptor().is_none() {
            "its acceptor is failed (fault injection)".into()
        } else {
            notices::durable_state(&self.replica, &self.identity)
        }
    }
}
