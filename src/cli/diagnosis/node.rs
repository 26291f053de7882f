//! One node, and what follows from its status alone.

use super::Flag;
use synod_client::probe::{NoStatus, NodeStatus};
use synod_client::status::{KnownPeer, StatusView, VoterCode};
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
    pub(super) answer: Result<StatusView, NoStatus>,
}

impl Node {
    pub(super) fn of(row: &NodeStatus) -> Node {
        Node {
            address: row.address.clone(),
            member: if row.stray.is_none() { row.id } else { None },
            is_second: row.is_second_process(),
            answer: row.view(),
        }
    }

    /// The node with this status answers at the member's address. If it has another id, the address is wrong, and the
    /// member may be running elsewhere.
    pub(super) fn set_occupant(&mut self, status: StatusView) {
        if self.member == Some(NodeId(status.id)) {
            self.answer = Ok(status);
        }
    }

    /// `n3`, or the address.
    pub(super) fn name(&self) -> String {
        self.member.map_or_else(|| self.address.clone(), |id| id.to_string())
    }
}

/// What a node's data directory holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Holds {
    /// Nothing, and it knows of no loss.
    Nothing,
    /// A backup of the slot `applied`, from which no cluster is founded yet.
    Backup,
    /// Less than it has promised and voted for: it was emptied, is an old copy, or its log was damaged.
    Remains,
    /// All the data that the node should have as a member of an initialized cluster.
    Data,
}

pub(super) fn holds(status: &StatusView) -> Holds {
    if status.has_lost_state() {
        Holds::Remains
    } else if status.founded {
        Holds::Data
    } else if status.applied == 0 {
        Holds::Nothing
    } else {
        Holds::Backup
    }
}

pub(super) fn has_data(status: &StatusView) -> bool {
    holds(status) == Holds::Data
}

/// Whether `synod salvage` may find entries in the node's directory.
pub(super) fn has_copy(status: &StatusView) -> bool {
    let has_log_aside = status.voter_code == Some(VoterCode::LogSetAside) || is_damaged(status);
    has_data(status) || (status.has_lost_state() && (status.applied > 0 || has_log_aside))
}

/// Whether the node could help `other` to recover.
pub(super) fn is_witness(status: &StatusView, other: NodeId) -> bool {
    status.id != other.0 && has_data(status) && status.diverged.is_none()
}

/// The id of the cluster whose roster the node holds, until it hears that the founding has ended.
pub(super) fn founding(status: &StatusView) -> Option<&str> {
    let has_roster = status.cluster_id.bytes().any(|digit| digit != b'0');
    (has_roster && !status.founded && !status.has_lost_state()).then_some(&status.cluster_id)
}

/// After a loss of state, the nodes that this one has heard of.
pub(super) fn heard_of(status: &StatusView) -> &[KnownPeer] {
    if status.has_lost_state() { &status.known_peers } else { &[] }
}

/// The flag in which the node is less secure than `other` (`new-node-is-as-secure`).
pub(super) fn weaker_flag(status: &StatusView, other: &StatusView) -> Option<Flag> {
    let requires_tls = |status: &StatusView| status.tls_mode.as_deref() == Some("require");
    let has_users = |status: &StatusView| status.users.as_ref().is_some_and(|users| users != "off");
    // A node takes its users from a file only while its state has no table.
    let needs_users_file = other.config_slot.is_none() && has_users(other);

    if requires_tls(other) && !requires_tls(status) {
        return Some(Flag::TlsRequired);
    }
    (needs_users_file && !has_users(status)).then_some(Flag::Users)
}

/// Whether the node reports damaged files. A user without the monitor right is not told.
pub(super) fn is_damaged(status: &StatusView) -> bool {
    status.damage.as_ref().is_some_and(|files| !files.is_empty())
}

/// Whether the node's files are incomplete and cannot be repaired, so that its data is whole only in memory.
pub(crate) fn is_stranded(status: &StatusView) -> bool {
    status.damage.iter().flatten().any(|found| found.kind == UNWRITABLE)
}

/// Whether the node's disk hangs, or it applies nothing although it installs no snapshot.
pub(super) fn is_stalled(status: &StatusView) -> bool {
    status.disk_stalled || (status.lagging && status.installing_slot.is_none())
}

/// The free space below which the node counts as full.
pub(crate) fn disk_reserve(status: &StatusView) -> u64 {
    status.disk_reserve_bytes.unwrap_or(DISK_RESERVE_DEFAULT)
}

/// Whether the node lacks the disk space to count towards the majority of a write.
pub(crate) fn is_full(status: &StatusView) -> bool {
    status.offered_bytes() < disk_reserve(status)
}

/// Whether the node has no connection to `peer`.
pub(crate) fn lacks_link(status: &StatusView, peer: u16) -> bool {
    peer != status.id && !status.peers_up.contains(&peer)
}

/// Why TLS fails between the node and `peer`.
pub(crate) fn tls_failure(status: &StatusView, peer: u16) -> Option<&str> {
    Some(&status.tls_failures.iter().find(|failure| failure.id == peer)?.reason)
}
