//! What `synod init` does next, as a function of what the nodes say.
//!
//! The nodes decide by themselves whether a founding is safe. These checks find a mistake before any node has a roster.

use crate::{CliError, CliResult};
use std::collections::BTreeSet;
use synod_paxos::NodeId;
use synod_proto::wire::hello::{
    FEATURE_JOIN, FEATURE_LOST_STATE, FEATURE_TLS_REQUIRED, FEATURE_USERS, Hello, HelloKind, NodeHello, cluster_id,
};
use synod_proto::wire::{InitRequest, RosterEntry};

/// A node on the command line.
#[derive(Clone, Debug)]
pub(super) struct Named {
    pub(super) node: NodeId,
    pub(super) address: String,
    /// The node's HELLO, or why there is none.
    pub(super) hello: Result<Hello, String>,
}

/// What the operator has asked for.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Terms {
    /// An empty store is refused.
    pub(super) needs_backup: bool,
    /// A cluster that exists may have other nodes than those named.
    pub(super) allows_other_members: bool,
}

/// The next step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Ask again, because of this.
    Wait(String),
    /// All nodes wait. This request founds the cluster with this id.
    Found(InitRequest, u64),
    /// The cluster exists.
    Exists(Cluster),
}

/// A founded cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Cluster {
    pub(super) id: u64,
    pub(super) roster: Vec<RosterEntry>,
    pub(super) members: BTreeSet<NodeId>,
    /// The addresses of the named nodes that know it.
    pub(super) addresses: Vec<String>,
    /// Founders that are up, and have not learned of the founding yet.
    pub(super) unaware: Vec<NodeId>,
}

impl Cluster {
    /// The slot of the backup that it began with; 0: it began empty.
    pub(super) fn restored_slot(&self) -> u64 {
        self.roster.first().map_or(0, |entry| entry.base.slot.0)
    }
}

type Seen<'a> = (&'a Named, &'a Hello, &'a NodeHello);

/// Decides whether to wait, to found a cluster, or to use the one that exists. An error says why the command cannot
/// succeed, and what to do.
pub(super) fn next_step(nodes: &[Named], terms: Terms) -> CliResult<Step> {
    let seen: Vec<Seen<'_>> = nodes.iter().filter_map(answered).collect();
    if let Some((named, _, own)) = seen.iter().find(|(named, _, own)| own.node != named.node) {
        let address = &named.address;
        let meant = named.node;
        let found = own.node;
        return Err(CliError::not_done(format!("{found} answers at {address}, not {meant}: correct the list")));
    }
    if let Some((named, ..)) = differing(&seen, |(_, hello, _)| hello.cluster_name.clone()) {
        let first = seen[0].0.node;
        return Err(CliError::not_done(format!(
            "{first} and {} differ in --cluster-name: use the same on all nodes",
            named.node
        )));
    }

    if seen.iter().any(|(.., own)| own.founded) {
        return existing(nodes, &seen, terms).map(Step::Exists);
    }

    // A new cluster needs an answer from every named node.
    if let Some((named, reason)) = nodes.iter().find_map(|named| Some((named, named.hello.as_ref().err()?))) {
        return Ok(Step::Wait(format!("{} at {} does not answer: {reason}", named.node, named.address)));
    }
    if let Some((named, ..)) = seen.iter().find(|(_, hello, _)| hello.features & FEATURE_JOIN == 0) {
        return Err(CliError::not_done(format!(
            "{} runs with --cluster, and initializes a cluster by itself: start all nodes with --join, or leave out `synod init`",
            named.node
        )));
    }
    check_new(&seen, terms)?;

    let founder = |(named, _, own): &Seen<'_>| {
        let entry = RosterEntry { node: own.node, incarnation: own.incarnation, base: own.base };
        (entry, named.address.clone())
    };
    let request = InitRequest { is_trial: false, founders: seen.iter().map(founder).collect() };
    let id = cluster_id(&seen[0].1.cluster_name, &request.roster());
    Ok(Step::Found(request, id))
}

fn answered(named: &Named) -> Option<Seen<'_>> {
    let hello = named.hello.as_ref().ok()?;
    match &hello.kind {
        HelloKind::Node(own) => Some((named, hello, own)),
        HelloKind::Client { .. } => None,
    }
}

/// The first node that differs from the first of all.
fn differing<'a, T: PartialEq>(seen: &[Seen<'a>], of: impl Fn(&Seen<'a>) -> T) -> Option<Seen<'a>> {
    seen.iter().find(|other| of(other) != of(&seen[0])).copied()
}

/// Checks that the nodes can found a cluster together: they agree on read leases, security and initial data.
fn check_new(seen: &[Seen<'_>], terms: Terms) -> CliResult<()> {
    if let Some((named, ..)) = differing(seen, |(.., own)| own.lease_ms) {
        let first = seen[0].0.node;
        return Err(CliError::not_done(format!(
            "{first} and {} differ in --read-lease: use the same on all nodes",
            named.node
        )));
    }

    if let Some((named, ..)) = differing(seen, |(_, hello, _)| hello.features & (FEATURE_TLS_REQUIRED | FEATURE_USERS))
    {
        let first = seen[0].0.node;
        return Err(CliError::not_done(format!(
            "{first} and {} differ in --tls-mode or --users: use the same on all nodes",
            named.node
        )));
    }

    if differing(seen, |(.., own)| own.base).is_some() {
        let holds = |(named, _, own): &Seen<'_>| match own.base.slot.0 {
            0 => format!("{} is empty", named.node),
            slot => format!("{} holds a backup of slot {slot} (digest {:016x})", named.node, own.base.digest),
        };
        let states = Vec::from_iter(seen.iter().map(holds)).join(", ");
        return Err(CliError::not_done(format!("{states}: restore the same backup on all nodes, with the same flags")));
    }

    if terms.needs_backup && seen[0].2.base.slot.0 == 0 {
        return Err(CliError::not_done(
            "the nodes are empty, so the restore has not reached their data directories: stop them, and repeat it",
        ));
    }
    Ok(())
}

/// Describes the cluster that some of the nodes already belong to, unless it contradicts the other nodes or the
/// arguments.
fn existing(nodes: &[Named], seen: &[Seen<'_>], terms: Terms) -> CliResult<Cluster> {
    let (founded, others): (Vec<Seen<'_>>, Vec<Seen<'_>>) = seen.iter().partition(|(.., own)| own.founded);
    let (first, Hello { cluster_id: id, .. }, own) = founded[0];
    if let Some((named, hello, _)) = differing(&founded, |(_, hello, _)| hello.cluster_id) {
        return Err(CliError::not_done(format!(
            "{} belongs to cluster {id:016x}, and {} to cluster {:016x}: run `synod doctor`",
            first.node, named.node, hello.cluster_id
        )));
    }

    let exists = format!("{} belongs to cluster {id:016x} already", first.node);
    let base = own.roster.first().map(|entry| entry.base).unwrap_or_default();
    let is_founder = |(.., other): &&Seen<'_>| {
        own.roster.iter().any(|entry| (entry.node, entry.incarnation) == (other.node, other.incarnation))
    };
    // `restore-never-rejoins`. A member that has lost its log may still hold the backup that the cluster began with.
    let is_restored = |seen: &&Seen<'_>| {
        let (_, hello, other) = seen;
        let is_member = is_founder(seen) || hello.features & FEATURE_LOST_STATE != 0;
        other.base.slot.0 > 0 && !(other.base == base && is_member)
    };
    if let Some((named, ..)) = others.iter().find(is_restored) {
        let restored = named.node;
        return Err(CliError::not_done(format!("{restored} holds a backup, but {exists}: run `synod doctor`")));
    }
    if terms.needs_backup && base.slot.0 == 0 {
        return Err(CliError::not_done(format!("{exists}, which began empty: stop all nodes, and restore them")));
    }

    let founders: BTreeSet<NodeId> = own.roster.iter().map(|entry| entry.node).collect();
    let configs = founded.iter().filter_map(|(.., own)| own.config.as_ref());
    let newest = configs.max_by_key(|config| config.number);
    let members = newest.map_or_else(|| founders.clone(), |config| config.members().collect());
    let named: BTreeSet<NodeId> = nodes.iter().map(|named| named.node).collect();
    if !terms.allows_other_members && named != founders && named != members {
        return Err(CliError::not_done(format!("{exists}, which has other nodes: `synod members` changes them")));
    }

    Ok(Cluster {
        id: *id,
        roster: own.roster.clone(),
        members,
        addresses: founded.iter().map(|(named, ..)| named.address.clone()).collect(),
        unaware: others.iter().filter(is_founder).map(|(named, ..)| named.node).collect(),
    })
}
