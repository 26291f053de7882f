//! The status of a node: plain data for the debug port, STATUS and `synod status`.

use super::admission::quota::QuotaView;
use super::clients::{Clients, ReadIndexCounts};
use super::consensus::Consensus;
use super::health::standing::{Standing, is_confirmed_voter, voter_reason};
use super::identity::ReadLeaseView;
use super::io::Settings;
use super::upgrade::Upgrade;
use crate::kv::State;
use std::time::Duration;
use synod_paxos::time::Time;
use synod_paxos::{Ballot, Health, NodeId, Replica, Role, Slot};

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
    /// Bytes of these writes, and of the writes in the slow queue.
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

/// The parts of a machine from which its [`Status`] is collected.
pub(super) struct StatusSources<'a> {
    pub(super) settings: &'a Settings,
    pub(super) standing: &'a Standing,
    pub(super) state: &'a State,
    pub(super) consensus: &'a Consensus,
    pub(super) clients: &'a Clients,
}

impl Status {
    /// Collects the current status of a node. `watches` is the number of its watches.
    pub(super) fn gather(now: Time, sources: StatusSources<'_>, quota: QuotaView, watches: usize) -> Status {
        let StatusSources { settings, standing, state, consensus, clients } = sources;
        let upgrade = Upgrade::of(settings, consensus, state, &clients.writes);
        let replica = &consensus.replica;
        let role = match replica.role() {
            Role::Leader(_) => "leader",
            Role::Candidate { .. } => "candidate",
            Role::Follower if !consensus.identity.is_member() => "removed",
            Role::Follower if !replica.membership().contains(consensus.node) => "learner",
            Role::Follower => "follower",
        };
        let waiting = clients.waiting();
        let (open_slots, open_bytes) = replica.open_size();

        Status {
            id: consensus.node,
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
            applied: state.applied(),
            revision: state.revision(),
            digest: state.digest(),
            content: state.content(),
            bytes: state.bytes(),
            quota,
            keys: state.keys() - state.flushed_keys() as usize,
            expiring_keys: state.expiring_keys(),
            leases: state.leases(),
            sessions: state.sessions(),
            client_records: state.clients().len(),
            version: state.version(),
            version_max: settings.version,
            upgrade_obstacle: upgrade.obstacle(),
            upgrade_proposed: upgrade.is_open(),
            peers_up: consensus.identity.links.connected().iter().copied().collect(),
            founded: consensus.identity.is_founded(),
            cluster_id: consensus.identity.cluster_id(),
            waits_for: consensus.identity.waits_for(),
            voter: is_confirmed_voter(consensus),
            voter_reason: voter_reason(consensus).1,
            generation: consensus.identity.incarnation().generation,
            diverged: match replica.digests().health() {
                Health::Sound => None,
                Health::Suspect { slot, .. } | Health::Diverged { slot } => Some(slot),
            },
            diverged_reason: diverged_reason(replica),
            acceptor_up: replica.acceptor().is_some(),
            disk_stalled: replica.is_stalled(now),
            has_quorum: consensus.has_quorum(now),
            open_slots,
            open_bytes,
            queued_writes: waiting.writes,
            queued_bytes: waiting.write_bytes,
            waiting_reads: waiting.reads,
            read_leases: consensus.read_leases(),
            lease_reads: clients.lease_reads(),
            positions: clients.read_index_counts(),
            relays: waiting.relays,
            watches,
            free_bytes: replica.free_bytes(),
            uptime: now.since(standing.started),
            followers: replica
                .peer_progress()
                .into_iter()
                .map(|(node, peer)| (node, peer.chosen_upto, now.since(peer.heard_at)))
                .collect(),
        }
    }
}

fn diverged_reason(replica: &Replica) -> String {
    match replica.digests().health() {
        Health::Sound => "no digest differs".into(),
        Health::Suspect { peer, .. } => {
            format!("it differs from {peer}; no quorum has shown yet which is wrong, so it refuses clients")
        }
        Health::Diverged { .. } => "it differs from a quorum".into(),
    }
}
