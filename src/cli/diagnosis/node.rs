//! The facts about one node that a diagnosis needs, from its status.

use synod_client::probe::{NoStatus, NodeStatus};
use synod_client::status::{StatusView, VoterCode};
use synod_engine::damage::UNWRITABLE;
use synod_paxos::NodeId;

/// The default of `--disk-reserve`, for nodes that do not report theirs.
const DISK_RESERVE_DEFAULT: u64 = 16 << 20;

/// An endpoint, or a member that is none of the endpoints.
#[derive(Clone, Debug)]
pub(super) struct Node {
    /// Empty: not known.
    pub(super) address: String,
    /// The member that the surveyed cluster expects here. `None`: it expects none, or not the node that answers.
    pub(super) member: Option<NodeId>,
    /// Another process with its id has answered too.
    pub(super) is_second: bool,
    pub(super) answer: Result<State, NoStatus>,
}

/// What a node's data directory holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Holds {
    /// Nothing, and it knows of no loss.
    Nothing,
    /// A backup from which no cluster is founded yet. The digest needs the monitor right and read access to all keys.
    Backup { slot: u64, digest: Option<String> },
    /// Less than it has promised and voted for: it was emptied, is an old copy, or its log was damaged.
    Remains,
    /// All the data that the node should have as a member of an initialized cluster.
    Data,
}

/// What a node reports.
#[derive(Clone, Debug)]
pub(super) struct State {
    pub(super) id: NodeId,
    pub(super) holds: Holds,
    /// The id of its cluster, once that is founded.
    pub(super) cluster: Option<String>,
    /// The id of the cluster whose roster it holds, until it hears that the founding has ended.
    pub(super) founding: Option<String>,
    pub(super) cluster_name: Option<String>,
    /// Whether it uses `--join`.
    pub(super) joins: bool,
    /// Who it has found at those addresses, and where; no id if no node answered. Empty until it has probed them.
    pub(super) join_addresses: Vec<(Option<NodeId>, String)>,
    /// After a loss of state, the nodes that it has heard of, with their addresses if it knows them.
    pub(super) heard_of: Vec<(NodeId, Option<String>)>,
    /// Whether its directory has a damaged log that it no longer uses.
    pub(super) has_log_aside: bool,
    /// The node's `--read-lease`, or the length that its cluster has; 0: none.
    pub(super) lease_ms: u64,
    /// The protocol version that the cluster uses, as far as this node has heard.
    pub(super) version: Option<u16>,
    /// The newest protocol version of its build.
    pub(super) version_max: Option<u16>,
    pub(super) requires_tls: bool,
    /// Whether it takes users from a file, because its state has no table yet.
    pub(super) needs_users_file: bool,
    pub(super) has_users: bool,
    pub(super) config: u64,
    pub(super) voters: Vec<NodeId>,
    pub(super) learners: Vec<NodeId>,
    pub(super) is_removed: bool,
    pub(super) is_superseded: bool,
    /// Whether the node is empty, and sees a running member with its id.
    pub(super) is_id_in_use: bool,
    pub(super) has_quorum: bool,
    pub(super) applied: u64,
    pub(super) keys: Option<u64>,
    pub(super) peers_up: Vec<NodeId>,
    pub(super) waits_for: Vec<NodeId>,
    pub(super) tls_failures: Vec<(NodeId, String)>,
    pub(super) has_certificate: bool,
    pub(super) differs: bool,
    pub(super) votes: bool,
    /// `None`: the user lacks the monitor right.
    pub(super) is_damaged: Option<bool>,
    /// Whether the node's files are incomplete and cannot be repaired, so that its data is whole only in memory.
    pub(super) is_stranded: bool,
    /// Whether the node's disk hangs, or it applies nothing although it installs no snapshot.
    pub(super) is_stalled: bool,
    /// Whether a sync of its log has run for an election timeout.
    pub(super) waits_for_disk: bool,
    pub(super) is_full: bool,
}

impl Node {
    pub(super) fn of(row: &NodeStatus) -> Node {
        Node {
            address: row.address.clone(),
            member: if row.stray.is_none() { row.id } else { None },
            is_second: row.is_second_process(),
            answer: row.view().map(|status| State::of(&status)),
        }
    }

    /// The node with this status answers at the member's address. If it has another id, the address is wrong, and the
    /// member may be running elsewhere.
    pub(super) fn set_occupant(&mut self, status: &StatusView) {
        let state = State::of(status);
        if self.member == Some(state.id) {
            self.answer = Ok(state);
        }
    }

    /// `n3`, or the address.
    pub(super) fn name(&self) -> String {
        self.member.map_or_else(|| self.address.clone(), |id| id.to_string())
    }
}

impl State {
    pub(super) fn of(status: &StatusView) -> State {
        let ids = |ids: &[u16]| ids.iter().copied().map(NodeId).collect();
        let has_lost_state = status.has_lost_state();
        let code = status.voter_code;
        let has_roster = status.cluster_id.bytes().any(|digit| digit != b'0');
        let is_damaged = status.damage.as_ref().map(|files| !files.is_empty());

        let join_addresses = status.join_addresses.iter().map(|place| (place.id.map(NodeId), place.address.clone()));
        let known_peers = status.known_peers.iter().map(|peer| (NodeId(peer.id), peer.address.clone()));
        let tls_failures = status.tls_failures.iter().map(|failure| (NodeId(failure.id), failure.reason.clone()));

        let holds = if has_lost_state {
            Holds::Remains
        } else if status.founded {
            Holds::Data
        } else if status.applied == 0 {
            Holds::Nothing
        } else {
            Holds::Backup { slot: status.applied, digest: status.digest.clone() }
        };

        State {
            id: NodeId(status.id),
            holds,
            cluster: status.founded.then(|| status.cluster_id.clone()),
            founding: (has_roster && !status.founded && !has_lost_state).then(|| status.cluster_id.clone()),
            cluster_name: status.cluster_name.clone(),
            joins: status.joins,
            join_addresses: join_addresses.collect(),
            heard_of: if has_lost_state { known_peers.collect() } else { Vec::new() },
            has_log_aside: code == Some(VoterCode::LogSetAside) || (has_lost_state && is_damaged == Some(true)),
            lease_ms: status.lease_ms,
            version: status.protocol_version,
            version_max: status.protocol_version_max,
            requires_tls: status.tls_mode.as_deref() == Some("require"),
            needs_users_file: status.config_slot.is_none() && status.users.as_ref().is_some_and(|users| users != "off"),
            has_users: status.users.as_ref().is_some_and(|users| users != "off"),
            config: status.config.unwrap_or(0),
            voters: ids(status.voters.as_deref().unwrap_or_default()),
            learners: ids(&status.learners),
            is_removed: status.is_removed(),
            is_superseded: code == Some(VoterCode::Superseded),
            is_id_in_use: code == Some(VoterCode::IdInUse),
            has_quorum: status.has_quorum,
            applied: status.applied,
            keys: status.keys,
            peers_up: ids(&status.peers_up),
            waits_for: ids(&status.waits_for),
            tls_failures: tls_failures.collect(),
            has_certificate: status.tls_mode.as_ref().is_some_and(|mode| mode != "off"),
            differs: status.diverged.is_some(),
            votes: status.voter,
            is_damaged,
            is_stranded: is_stranded(status),
            is_stalled: status.disk_stalled || (status.lagging && status.installing_slot.is_none()),
            waits_for_disk: status.disk_stalled,
            is_full: status.offered_bytes() < disk_reserve(status),
        }
    }

    /// Whether `synod salvage` may find entries in its directory.
    pub(super) fn has_copy(&self) -> bool {
        self.holds == Holds::Data || (self.holds == Holds::Remains && (self.applied > 0 || self.has_log_aside))
    }
}

/// The free space below which the node with this status counts as full.
pub(in crate::cli) fn disk_reserve(status: &StatusView) -> u64 {
    status.disk_reserve_bytes.unwrap_or(DISK_RESERVE_DEFAULT)
}

/// Whether the files of the node with this status are incomplete and cannot be repaired.
pub(in crate::cli) fn is_stranded(status: &StatusView) -> bool {
    status.damage.iter().flatten().any(|found| found.kind == UNWRITABLE)
}
