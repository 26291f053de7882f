//! The facts about one node that a diagnosis needs, from its status. Older versions report fewer of them.

use serde_json::Value;
use synod_client::probe::{NoStatus, NodeStatus};
use synod_engine::damage::UNWRITABLE;
use synod_engine::machine::{has_lost_state, is_id_in_use, is_superseded};
use synod_paxos::NodeId;

/// The default of `--disk-reserve`, for nodes that do not report theirs.
const DISK_RESERVE_DEFAULT: u64 = 16 << 20;

/// How the `voter_reason` of a node describes a log that it has renamed.
const SET_ASIDE: &str = "set aside";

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
    /// A backup from which no cluster is founded yet. Only admins are told the digest.
    Backup { slot: u64, digest: Option<String> },
    /// Less than it has promised and voted for: it was emptied, is an old copy, or its log was damaged.
    Remains,
    /// Its whole part of a founded cluster.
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
    /// `None` before 0.4.0.
    pub(super) cluster_name: Option<String>,
    /// Whether it uses `--join`.
    pub(super) joins: bool,
    /// Who it has found at those addresses, and where; no id if no node answered. Empty until it has probed them.
    pub(super) join_addresses: Vec<(Option<NodeId>, String)>,
    /// After a loss of state, the nodes that it has heard of, with their addresses if it knows them.
    pub(super) heard_of: Vec<(NodeId, Option<String>)>,
    /// Whether its directory has a damaged log that it no longer uses.
    pub(super) has_log_aside: bool,
    /// Its `--read-lease`, or the length that its cluster has; 0: none.
    pub(super) lease_ms: u64,
    pub(super) requires_tls: bool,
    pub(super) has_users: bool,
    pub(super) config: u64,
    /// Empty before 0.3.0.
    pub(super) voters: Vec<NodeId>,
    pub(super) learners: Vec<NodeId>,
    pub(super) is_removed: bool,
    pub(super) is_superseded: bool,
    /// It is empty, and sees a running member with its id.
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
    /// Only admins are told.
    pub(super) is_damaged: Option<bool>,
    /// Its files are incomplete and cannot be repaired, so its data is whole only in memory.
    pub(super) is_stranded: bool,
    /// Its disk hangs, or it applies nothing although it installs no snapshot.
    pub(super) is_stalled: bool,
    pub(super) is_full: bool,
}

impl Node {
    pub(super) fn of(row: &NodeStatus) -> Node {
        Node {
            address: row.address.clone(),
            member: row.id.filter(|_| row.stray.is_none()),
            is_second: row.stray.as_ref().is_some_and(|why| why.starts_with("a second process")),
            answer: row.answer.as_ref().map(State::of).map_err(NoStatus::clone),
        }
    }

    /// The node with this status answers at the member's address. If it has another id, the address is wrong, and the
    /// member may be running elsewhere.
    pub(super) fn set_occupant(&mut self, status: &Value) {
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
    pub(super) fn of(status: &Value) -> State {
        let text = |name: &str| status[name].as_str().map(String::from);
        let number = |name: &str| status[name].as_u64();
        let list = |name: &str| status[name].as_array().into_iter().flatten();
        let ids = |name: &str| list(name).filter_map(id_of).collect();
        let reason = status["voter_reason"].as_str().unwrap_or_default();
        let (is_founded, applied) = (status["founded"] == true, number("applied").unwrap_or(0));
        let failure = |failure: &Value| Some((id_of(&failure["id"])?, failure["reason"].as_str()?.to_owned()));
        let place = |place: &Value| Some((id_of(&place["id"]), place["address"].as_str()?.to_owned()));
        let peer = |peer: &Value| Some((id_of(&peer["id"])?, peer["address"].as_str().map(String::from)));
        let is_damaged = status["damage"].as_array().map(|files| !files.is_empty());
        State {
            id: id_of(&status["id"]).unwrap_or(NodeId(0)),
            holds: match (is_founded, applied) {
                _ if has_lost_state(reason) => Holds::Remains,
                (true, _) => Holds::Data,
                (false, 0) => Holds::Nothing,
                (false, slot) => Holds::Backup { slot, digest: text("digest") },
            },
            cluster: text("cluster_id").filter(|_| is_founded),
            founding: text("cluster_id")
                .filter(|id| !is_founded && !has_lost_state(reason) && id.bytes().any(|digit| digit != b'0')),
            cluster_name: text("cluster_name"),
            joins: status["joins"] == true,
            join_addresses: list("join_addresses").filter_map(place).collect(),
            heard_of: list("known_peers").filter(|_| has_lost_state(reason)).filter_map(peer).collect(),
            has_log_aside: has_lost_state(reason) && (reason.contains(SET_ASIDE) || is_damaged == Some(true)),
            lease_ms: number("lease_ms").unwrap_or(0),
            requires_tls: status["tls_mode"] == "require",
            has_users: text("users").is_some_and(|users| users != "off"),
            config: number("config").unwrap_or(0),
            voters: ids("voters"),
            learners: ids("learners"),
            is_removed: status["role"] == "removed",
            is_superseded: is_superseded(reason),
            is_id_in_use: is_id_in_use(reason),
            has_quorum: status["has_quorum"] == true,
            applied,
            keys: number("keys"),
            peers_up: ids("peers_up"),
            waits_for: ids("waits_for"),
            tls_failures: list("tls_failures").filter_map(failure).collect(),
            has_certificate: text("tls_mode").is_some_and(|mode| mode != "off"),
            differs: !status["diverged"].is_null(),
            votes: status["voter"] == true,
            is_damaged,
            is_stranded: list("damage").any(|found| found["kind"] == UNWRITABLE),
            is_stalled: status["disk_stalled"] == true
                || (status["lagging"] == true && number("installing_slot").is_none()),
            is_full: number("free_bytes").is_some_and(|free| free < disk_reserve(status)),
        }
    }

    /// Whether `synod salvage` may find entries in its directory.
    pub(super) fn has_copy(&self) -> bool {
        self.holds == Holds::Data || (self.holds == Holds::Remains && (self.applied > 0 || self.has_log_aside))
    }
}

/// The free space below which the node with this status counts as full.
pub(in crate::cli) fn disk_reserve(status: &Value) -> u64 {
    status["disk_reserve_bytes"].as_u64().unwrap_or(DISK_RESERVE_DEFAULT)
}

fn id_of(value: &Value) -> Option<NodeId> {
    value.as_u64()?.try_into().ok().map(NodeId)
}
