//! What has happened to a cluster, and the one next step. `status`, `doctor` and `members` print it.
//!
//! No node can tell this alone: an empty one may be new, or may have lost its disk along with all others. So the
//! diagnosis is a pure function of all nodes' states. Invariant:
//! * `advice-keeps-the-only-copy`: A step gives up a directory with data only while enough other voters answer with intact
//!   data, and then moves it aside. No cluster is founded while a node is silent, because that node may hold the only copy.
//!
//! `node`: the facts about one node. `rules`: the function. `words`: its result as text.
//!
//! Not here: what makes a serving cluster slow or fragile ([`super::doctor`]).

mod node;
mod rules;
#[cfg(test)]
mod tests;
mod words;

pub(super) use node::disk_reserve;

use super::Global;
use crate::client::Options;
use crate::client::probe::{NoStatus, NodeStatus, Survey};
use crate::console::print_note;
use crate::paxos::NodeId;
use crate::paxos::membership::MEMBERS_MAX;
use node::{Node, State};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

/// A node that does not reply within this time counts as silent.
pub(super) const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// The most urgent problem of a cluster. `docs/operations.md` lists the names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Diagnosis {
    /// No node gives its status. `refusal`: the reason of one that is running.
    NoAnswer { refusal: Option<String> },
    /// The nodes that answer have no cluster, and others are silent.
    NodesMissing { missing: Vec<String> },
    /// All nodes answer, are empty, and use `--join`. `list`: the arguments of `synod init`.
    WaitsForInit { list: String },
    /// The same, but all hold one backup.
    WaitsForInitRestored { list: String, slot: u64 },
    /// Some nodes hold a backup, and the others are empty.
    PartialRestore { restored: Vec<NodeId>, empty: Vec<NodeId> },
    /// The nodes that hold each backup, with its slot.
    DifferentBackups { backups: Vec<(Vec<NodeId>, u64)> },
    /// All nodes answer, and none has the cluster's log. `remains`: those that still have a snapshot.
    AllDataLost { remains: Vec<NodeId> },
    /// Too few voters have their data, even if the `silent` ones do.
    LostMajority {
        lost: Vec<NodeId>,
        survivors: Vec<NodeId>,
        silent: Vec<NodeId>,
    },
    /// The cluster needs `silent` voters. `salvage`: the survivors, if they are too few for empty nodes to recover.
    NoMajority {
        silent: Vec<NodeId>,
        salvage: Option<Vec<NodeId>>,
    },
    /// Members without data, which have enough peers to recover from.
    Recovering { nodes: Vec<NodeId> },
    /// The endpoints lead to several founded clusters.
    TwoClusters { clusters: Vec<Cluster> },
    /// Nodes of the cluster `other` answer at the addresses of members of `own`.
    WrongDirectory { own: Cluster, other: Cluster },
    /// Nodes hold a backup, beside a cluster that has its data.
    StrayBackup { nodes: Vec<NodeId> },
    /// A node without a cluster has another `--cluster-name` than the founded ones.
    WrongName { node: NodeId, name: String },
    /// Two processes use one id.
    DuplicateId { node: NodeId },
    /// Nodes with less than their `--disk-reserve`.
    FullDisk { nodes: Vec<NodeId>, refuses_writes: bool },
    /// A running node has damaged files. `has_peers`: enough others answer from which it could recover.
    Damage { node: NodeId, has_peers: bool },
    /// A node's data differs from another's. `can_recover`: a majority has outvoted it, and still answers.
    Diverged { node: NodeId, can_recover: bool },
    /// A node's disk hangs, or it applies nothing.
    Stalled { node: NodeId },
    /// A node has no certificate, and others use TLS.
    NoTls { name: String },
    /// A node is running, but this client gets no status.
    Unreachable { name: String, reason: String },
    /// Members that the cluster can do without are silent.
    NodeDown { nodes: Vec<NodeId> },
    /// Two running nodes have no connection. `reason`: why TLS fails.
    NotConnected {
        from: NodeId,
        to: NodeId,
        reason: Option<String>,
    },
    /// A majority is connected and has its data, but there is no leader.
    NoLeader,
    /// A running node is no member. `was_member`: it has been removed.
    NotAMember {
        node: NodeId,
        address: String,
        was_member: bool,
    },
    /// Nobody answers at an endpoint, and no member has its address.
    UnusedEndpoint { address: String },
}

/// A founded cluster, as far as its nodes answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Cluster {
    id: String,
    nodes: Vec<(NodeId, String)>,
    /// Only admins are told.
    keys: Option<u64>,
    serves: bool,
}

/// Asks all nodes. `None`: nothing is wrong.
///
/// # Errors
/// The operating system failed this process, or the flags for TLS are wrong.
pub(super) fn ask(global: &Global) -> io::Result<Option<Diagnosis>> {
    of(global, &global.survey(STATUS_TIMEOUT)?.statuses()?)
}

/// Like [`ask`], with the result of a survey of the endpoints.
pub(super) fn of(global: &Global, rows: &[NodeStatus]) -> io::Result<Option<Diagnosis>> {
    let timeout = STATUS_TIMEOUT.min(global.timeout);
    let further = further_endpoints(rows);
    let rows = match further.is_empty() {
        true => rows.to_vec(),
        false => Survey::begin(&[&global.endpoints[..], &further].concat(), timeout, global.security()?)?.statuses()?,
    };
    let mut nodes: Vec<Node> = rows.iter().map(Node::of).collect();
    // A survey does not ask a node of another cluster, or of none, that answers at the address of a member. But what that
    // node holds decides the next step.
    let is_taken = |row: &NodeStatus| matches!(&row.answer, Err(NoStatus::NoAnswer(why)) if why.contains(" leads to "));
    let taken = Vec::from_iter(rows.iter().zip(&mut nodes).filter(|(row, _)| is_taken(row)));
    let addresses = Vec::from_iter(taken.iter().map(|(row, _)| row.address.clone()));
    let answers = global
        .security()?
        .node_statuses(&addresses, &Options::random()?, timeout)?;
    for ((_, node), answer) in taken.into_iter().zip(answers) {
        if let Ok(status) = answer {
            node.set_occupant(&status);
        }
    }
    Ok(rules::diagnose(&nodes))
}

/// A node with `--join` and without a cluster names no members. If the survey has found no other kind, these are the
/// addresses of their `--join` that it has not seen.
fn further_endpoints(rows: &[NodeStatus]) -> Vec<String> {
    let states = Vec::from_iter(rows.iter().flat_map(|row| &row.answer).map(State::of));
    if states.iter().any(|state| state.cluster.is_some()) {
        return Vec::new();
    }
    let is_seen = |(id, address): &&(Option<NodeId>, String)| {
        states.iter().any(|state| Some(state.id) == *id) || rows.iter().any(|row| row.address == *address)
    };
    let unseen = states
        .iter()
        .flat_map(|state| &state.join_addresses)
        .filter(|place| !is_seen(place));
    let addresses = BTreeSet::from_iter(unseen.map(|(_, address)| address.clone()));
    addresses.into_iter().take(MEMBERS_MAX).collect()
}

/// The lines for a terminal; none if nothing is wrong.
pub(super) fn text(diagnosis: Option<&Diagnosis>) -> String {
    let lines = |diagnosis: &Diagnosis| format!("{}\n-> {}\n", diagnosis.finding(), diagnosis.next_step());
    diagnosis.map(lines).unwrap_or_default()
}

/// Asks all nodes, and prints the diagnosis to standard error: for a command that the cluster cannot serve.
pub(super) fn note(global: &Global) {
    // The command has its own error to report.
    if let Ok(Some(found)) = ask(global) {
        print_note(text(Some(&found)).trim_end());
    }
}

/// A command's JSON object with the field `diagnosis`, which is null if nothing is wrong.
pub(super) fn added_to(mut object: Value, diagnosis: Option<&Diagnosis>) -> Value {
    let fields =
        |found: &Diagnosis| json!({ "name": found.name(), "text": found.finding(), "advice": found.next_step() });
    object["diagnosis"] = diagnosis.map(fields).into();
    object
}
