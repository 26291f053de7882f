//! What has happened to a cluster, and the one next step. `status`, `doctor` and `members` print it.
//!
//! No node can tell this alone: an empty one may be new, or may have lost its disk along with all others. So the
//! diagnosis is a pure function of all nodes' statuses. Invariants:
//! * `advice-keeps-the-only-copy`: A step gives up a directory with data only while enough other voters answer with intact
//!   data, and then moves it aside. No cluster is founded while a node is silent, because that node may hold the only copy.
//! * `advice-names-every-copy`: Before it falls back on a backup, a step names each node that may have data: members, and all
//!   nodes that a node with lost state has heard of, whether or not they are among the endpoints.
//!
//! `node`: what follows from one node's status. `rules`: the function. `words`: its result as text.
//! `checks`: the problems that one node reports of itself. `finding`: the form in which commands present either.
//!
//! Not here: what makes a serving cluster slow or fragile ([`super::doctor`]).

mod checks;
mod finding;
mod node;
mod rules;
#[cfg(test)]
mod tests;
mod words;

pub(super) use checks::check;
pub(super) use finding::{Finding, Level};
pub(super) use node::{disk_reserve, is_full, is_stranded, lacks_link, tls_failure};

use super::Global;
use node::{Node, heard_of};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use synod_client::Options;
use synod_client::options::ENDPOINTS_DEFAULT;
use synod_client::probe::{NoStatus, NodeStatus, Survey, look_up};
use synod_client::status::StatusView;
use synod_command::console::print_note;
use synod_paxos::NodeId;
use synod_paxos::membership::MEMBERS_MAX;

/// A node that does not reply within this time counts as silent.
pub(super) const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// The most urgent problem of a cluster. `docs/reference/diagnosis.md` lists the names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Diagnosis {
    /// No node gives its status. `refusal`: the reason of one that is running.
    NoAnswer { refusal: Option<String> },
    /// Empty nodes, at these addresses, have the ids of running members.
    IdInUse { nodes: Vec<(NodeId, String)> },
    /// No node has a cluster. The `listed` ones use `--cluster`, and the others `--join`.
    MixedFlags { listed: Vec<NodeId> },
    /// The nodes that answer have no cluster, and others are silent. `joins`: they use `--join`. `has_begun`: one of
    /// them already holds a roster from `synod init`, so the cluster must not be initialized with fewer nodes instead.
    NodesMissing { missing: Vec<String>, joins: bool, has_begun: bool },
    /// The same, but some have lost a cluster's data.
    CopiesMissing { missing: Vec<String>, copies: Copies },
    /// All nodes answer, are empty, and use `--join`. `list`: the arguments of `synod init`.
    WaitsForInit { list: String },
    /// All nodes answer, use `--join`, and hold the same restored backup.
    WaitsForInitRestored { list: String, slot: u64 },
    /// Some nodes hold a backup, and the others are empty.
    PartialRestore { restored: Vec<NodeId>, empty: Vec<NodeId> },
    /// The nodes that hold each backup, with its slot.
    DifferentBackups { backups: Vec<(Vec<NodeId>, u64)> },
    /// All nodes answer, and none has the cluster's log.
    AllDataLost { copies: Copies },
    /// Too few voters have their data, even if the silent ones do.
    /// With `has_backups`, all of `lost` are restored, as in the middle of a restore of one node after the other.
    LostMajority { lost: Vec<NodeId>, copies: Copies, has_backups: bool },
    /// There is no majority without the `silent` voters. `salvage` lists the other copies of the data, if those are too
    /// few for the silent nodes to recover from, should they come back empty.
    NoMajority { silent: Vec<NodeId>, salvage: Option<Copies> },
    /// Members without data, which have enough peers to recover from.
    Recovering { nodes: Vec<NodeId> },
    /// The endpoints lead to several founded clusters.
    TwoClusters { clusters: Vec<Cluster> },
    /// Nodes of the cluster `other` answer at the addresses of members of `own`.
    WrongDirectory { own: Cluster, other: Cluster },
    /// Nodes hold a backup, beside a cluster that has its data.
    StrayBackup { nodes: Vec<NodeId> },
    /// A node without a cluster has another `--cluster-name` than the others. `is_restored`: it holds a backup.
    WrongName { node: NodeId, name: String, is_restored: bool },
    /// The others refuse a node without data because of this flag.
    WrongFlag { node: NodeId, flag: Flag },
    /// Two processes use one id.
    DuplicateId { node: NodeId },
    /// Nodes with less than their `--disk-reserve`.
    FullDisk { nodes: Vec<NodeId>, refuses_writes: bool },
    /// A running node has damaged files. `has_peers`: enough others without damage answer from which it could recover.
    Damage { node: NodeId, has_peers: bool },
    /// Like `Damage`, but the node cannot repair its files, and no longer votes.
    Stranded { node: NodeId, has_peers: bool },
    /// A node's data differs from another's. `can_recover`: a majority has outvoted it, and still answers.
    Diverged { node: NodeId, can_recover: bool },
    /// Like `Diverged` without `can_recover`, but this user lacks the right to see whether the node's files are also
    /// damaged, which matters for a restart.
    DivergedMaybeDamaged { node: NodeId },
    /// A node's disk hangs, or it is seconds behind for another reason, such as a thin link.
    Stalled { node: NodeId, waits_for_disk: bool },
    /// A node has no certificate, and others use TLS.
    NoTls { name: String },
    /// A node is running, but this client gets no status.
    Unreachable { name: String, reason: String },
    /// Members that the cluster can do without are silent.
    NodeDown { nodes: Vec<NodeId> },
    /// A node's build lacks the protocol version that the cluster uses, so the others refuse it.
    OldBuild { node: NodeId, version: u16 },
    /// Two running nodes have no connection. `reason`: why TLS fails.
    NotConnected { from: NodeId, to: NodeId, reason: Option<String> },
    /// A majority is connected and has its data, but there is no leader.
    NoLeader,
    /// A running node is no member. `was_member`: it has been removed.
    NotAMember { node: NodeId, address: String, was_member: bool },
    /// No node answers at an endpoint, and no member has its address.
    UnusedEndpoint { address: String },
}

/// The nodes whose directories are worth a salvage.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Copies {
    /// The nodes that answer, with their addresses.
    found: BTreeMap<NodeId, String>,
    silent: BTreeSet<NodeId>,
}

/// A flag in which the nodes of a cluster must agree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flag {
    /// The length that the others have; 0: none.
    ReadLease {
        ms: u64,
    },
    TlsRequired,
    Users,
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

/// Diagnoses the cluster like [`ask`], but starts from `rows`, the result of a survey of the endpoints.
pub(super) fn of(global: &Global, rows: &[NodeStatus]) -> io::Result<Option<Diagnosis>> {
    let timeout = STATUS_TIMEOUT.min(global.timeout);
    // The answers may name further addresses. If so, the survey is repeated with them.
    let mut further = further_endpoints(rows);
    drop_named_addresses(&mut further, rows, |name| look_up(name, timeout).unwrap_or_default());
    let mut rows = if further.is_empty() {
        rows.to_vec()
    } else {
        Survey::begin(&[&global.endpoints[..], &further].concat(), timeout, global.security()?)?.statuses()?
    };

    drop_failed_aliases(&mut rows, &further);
    let mut nodes: Vec<Node> = rows.iter().map(Node::of).collect();

    // A survey does not ask a node of another cluster, or of none, that answers at the address of a member. But what that
    // node holds decides the next step.
    let is_taken = |row: &NodeStatus| row.answer.as_ref().is_err_and(NoStatus::leads_elsewhere);
    let taken = Vec::from_iter(rows.iter().zip(&mut nodes).filter(|(row, _)| is_taken(row)));
    let addresses = Vec::from_iter(taken.iter().map(|(row, _)| row.address.clone()));
    let answers = global.security()?.node_statuses(&addresses, &Options::random()?, timeout)?;
    for ((_, node), answer) in taken.into_iter().zip(answers) {
        if let Ok(status) = answer {
            node.set_occupant(StatusView::from_json(&status));
        }
    }

    // The default endpoints only guess that there are three nodes. If the user has given none, it makes no sense to
    // advise removing an unused one.
    let are_given = global.endpoints.join(",") != ENDPOINTS_DEFAULT;
    let found = rules::diagnose(&nodes);
    if !are_given && matches!(found, Some(Diagnosis::UnusedEndpoint { .. })) {
        return Ok(None);
    }
    Ok(found)
}

/// Further nodes to ask, which the survey cannot find because nodes without a cluster report no members. They are the
/// nodes that those have found at their `--join` addresses, or have heard of since they lost their state.
fn leads(rows: &[NodeStatus]) -> BTreeSet<(Option<NodeId>, String)> {
    let statuses = Vec::from_iter(rows.iter().flat_map(NodeStatus::view));
    let has_cluster = statuses.iter().any(|status| status.founded);
    // The members of a cluster that serves are known, and it needs no other copy.
    let is_served = |status: &StatusView| status.founded && statuses.iter().any(|other| other.has_quorum);
    let peers = statuses.iter().filter(|status| !is_served(status)).flat_map(heard_of);
    let peers = peers.filter_map(|peer| Some((Some(NodeId(peer.id)), peer.address.clone()?)));
    let joined = statuses.iter().filter(|status| !status.founded).flat_map(|status| &status.join_addresses);
    let places = joined.map(|place| (place.id.map(NodeId), place.address.clone())).chain(peers);
    // If there is a cluster, its member list shows which nodes are missing, so addresses without a known node are
    // skipped.
    places.filter(|(id, _)| id.is_some() || !has_cluster).collect()
}

/// The [`leads`] that the survey has not asked. A known id is no reason to skip one: two processes may have it, and
/// an endpoint that is one name for all nodes may lead to another node the next time.
fn further_endpoints(rows: &[NodeStatus]) -> Vec<String> {
    let addresses = BTreeSet::from_iter(leads(rows).into_iter().map(|(_, address)| address));
    let is_new = |address: &String| rows.iter().all(|row| row.address != *address);
    addresses.into_iter().filter(is_new).take(MEMBERS_MAX).collect()
}

/// Drops the `further` addresses for which a row stands under its host name, because nodes report their `--join` names as
/// IP addresses. `resolve` looks up a name.
fn drop_named_addresses(further: &mut Vec<String>, rows: &[NodeStatus], resolve: impl Fn(&str) -> Vec<SocketAddr>) {
    for row in rows {
        if further.is_empty() {
            return;
        }

        let addresses = resolve(&row.address);
        for address in &addresses {
            // A name that answers may lead to several nodes, and only its address then names a missing one. But one address
            // each for IPv4 and IPv6 is one machine.
            let of_its_family = addresses.iter().filter(|other| other.is_ipv4() == address.is_ipv4());
            if row.answer.is_err() || of_its_family.count() == 1 {
                further.retain(|other| other.parse() != Ok(*address));
            }
        }
    }
}

/// Drops the `further` addresses that fail here although their nodes answer elsewhere, for example through a tunnel.
fn drop_failed_aliases(rows: &mut Vec<NodeStatus>, further: &[String]) {
    let has_answered = |id: &Option<NodeId>| rows.iter().any(|row| row.id == *id && row.answer.is_ok());
    let mut aliases = leads(rows);
    aliases.retain(|(id, address)| further.contains(address) && has_answered(id));
    rows.retain(|row| row.answer.is_ok() || aliases.iter().all(|(_, alias)| *alias != row.address));
}

/// The lines for a terminal; none if nothing is wrong.
pub(super) fn text(diagnosis: Option<&Diagnosis>) -> String {
    diagnosis.map(|found| Finding::diagnosis(found).lines()).unwrap_or_default()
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
