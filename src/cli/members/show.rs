//! The members as text and JSON.

use super::member;
use crate::table::table;
use synod_command::console::counted;
use synod_command::render::{may_fail, role_name};
use synod_paxos::{MemberRole, NodeId};
use synod_proto::wire::members::{MemberView, PROBLEM_RECOVERING};
use synod_proto::wire::{MembersOp, MembersView};

/// The next step after an unknown outcome.
pub(super) const AFTER_UNKNOWN: &str =
    "the cluster continues a change that it has accepted: check `synod members`, or repeat the command to wait again";

/// Whether it is a learner that is not on its way to become a voter.
pub(super) fn is_replica(member: &MemberView) -> bool {
    member.role == MemberRole::Learner && member.target != Some(MemberRole::Voter)
}

pub(super) fn is_voter(member: &MemberView) -> bool {
    member.role == MemberRole::Voter
}

fn ids(view: &MembersView, is_wanted: impl Fn(&MemberView) -> bool) -> Vec<NodeId> {
    let wanted = view.members.iter().filter(|member| is_wanted(member));
    wanted.map(|member| member.node).collect()
}

/// The table of members.
pub(super) fn list(view: &MembersView) -> String {
    let voters = counted(ids(view, is_voter).len() as u64, "voter");
    let mut text = format!("configuration {}: {voters}, {}\n", view.config, tolerance(view));
    let mut rows = vec![["id", "address", "role", "lag", "note"].map(String::from).to_vec()];
    rows.extend(view.members.iter().map(|member| row(member, view.leader)));
    text += &table(&rows);

    if view.leader.is_none() {
        text += "no leader has answered: this is one node's view, which may be out of date\n";
    } else if !view.waits_for.is_empty() {
        text += &format!("a change is in progress: {}\n", view.waits_for);
    } else if !view.is_complete {
        text += "a change is in progress\n";
    }
    text
}

/// How many voters may fail in all, and which of them already have.
fn tolerance(view: &MembersView) -> String {
    let failed = ids(view, |member| is_voter(member) && (member.lag.is_none() || member.problem == PROBLEM_RECOVERING));
    let words = format!("{} may fail", may_fail(view));
    match failed.len() {
        0 => words,
        1 => format!("{words}, but {} is already unavailable", failed[0]),
        _ => format!("{words}, but {} are already unavailable", sentence(&failed)),
    }
}

fn row(member: &MemberView, leader: Option<NodeId>) -> Vec<String> {
    let target = match (member.role, member.target) {
        (_, None) => "will be removed",
        (MemberRole::Learner, Some(MemberRole::Voter)) => "will be a voter",
        (MemberRole::Voter, Some(MemberRole::Learner)) => "will be a read replica",
        (MemberRole::Learner, Some(MemberRole::Learner)) => "read replica",
        (MemberRole::Voter, Some(MemberRole::Voter)) => "",
    };
    let notes = [
        target,
        if member.is_preferred { "preferred" } else { "" },
        &member.problem,
        if member.has_outdated_list { "its --cluster lacks a voter" } else { "" },
    ];
    let notes: Vec<&str> = notes.into_iter().filter(|note| !note.is_empty()).collect();

    vec![
        member.node.0.to_string(),
        address_or(member, "unknown").into(),
        if leader == Some(member.node) { "leader" } else { role_name(member.role) }.into(),
        member.lag.map_or("-".into(), |lag| lag.to_string()),
        if notes.is_empty() { "-".into() } else { notes.join("; ") },
    ]
}

/// The address of a member. A node knows none for a founder that it has neither met nor been told about.
fn address_or<'a>(member: &'a MemberView, unknown: &'a str) -> &'a str {
    if member.address.is_empty() { unknown } else { &member.address }
}

/// How to start the added nodes that are not running yet.
pub(super) fn how_to_start(op: &MembersOp, view: &MembersView) -> Option<String> {
    let MembersOp::Change { add, .. } = op else {
        return None;
    };

    let is_added = |member: &MemberView| add.iter().any(|new| new.node == member.node);
    let absent = ids(view, |member| is_added(member) && !is_voter(member) && member.lag.is_none());
    let what = match absent.len() {
        0 => return None,
        1 => "is a non-voting member. Unless it is running, start it",
        _ => "are non-voting members. Unless they are running, start each",
    };

    let voters = view.members.iter().filter(|member| is_voter(member));
    let addresses = voters.map(|voter| &voter.address[..]).filter(|address| !address.is_empty());
    let names = sentence(&absent);
    let list = quoted(Vec::from_iter(addresses).join(","));
    Some(format!(
        "{names} {what} with its --id and --advertise, the TLS and users flags of the other nodes, and\n  --join {list}"
    ))
}

/// The line for a complete change.
pub(super) fn result(op: &MembersOp, before: &MembersView, after: &MembersView) -> String {
    let config = after.config;
    match op {
        MembersOp::Leader(node) => return format!("OK {node} leads\n"),
        MembersOp::Prefer(nodes) if nodes.is_empty() => {
            return format!("OK configuration {config}: any voter may lead\n");
        }
        MembersOp::Prefer(nodes) => return format!("OK configuration {config}: preferred {}\n", names(nodes)),
        MembersOp::List | MembersOp::Change { .. } | MembersOp::Cancel => {}
    }

    let voters = names(&ids(after, is_voter));
    let mut line = format!("OK configuration {config}: voters {voters}; {}", tolerance(after));
    let replicas = ids(after, is_replica);
    if !replicas.is_empty() {
        line += &format!("; read replicas {}", names(&replicas));
    }
    let gone = ids(before, |old| member(after, old.node).is_none());
    if !gone.is_empty() {
        line += &format!(". You can stop {}", sentence(&gone));
    }
    line + "\n"
}

/// What the operator should know after a complete change.
pub(super) fn warnings(op: &MembersOp, before: &MembersView, after: &MembersView) -> Vec<String> {
    let mut lines = Vec::new();
    match op {
        MembersOp::Change { add, remove } => {
            for new in add {
                let found = member(after, new.node).filter(|found| !found.address.eq_ignore_ascii_case(&new.address));
                lines.extend(found.map(|MemberView { node, address, .. }| {
                    format!(
                        "note: {node} advertises {address}, so the cluster uses that instead of {}. If it is wrong, restart \
                         {node} with --advertise",
                        new.address
                    )
                }));
            }

            let added = add.iter().filter_map(|new| member(after, new.node));
            let elsewhere = added.filter_map(|found| Some((found, found.advertised_instead()?)));
            lines.extend(elsewhere.map(|(MemberView { node, address, .. }, advertised)| {
                format!(
                    "note: {node} advertises {advertised} to clients, but its peers keep {address}. If clients cannot reach it \
                     there, restart {node} with --advertise"
                )
            }));

            let unknown = remove.iter().filter(|node| member(before, **node).is_none());
            lines.extend(unknown.map(|node| format!("note: {node} was not a member")));

            let outdated = ids(after, |member| member.has_outdated_list);
            if !outdated.is_empty() {
                let names = sentence(&outdated);
                let list = cluster_list(after);
                lines.push(format!(
                    "next: restart {names}, one node at a time, with\n  --cluster {list}\nor with --join in its place, which never needs an update"
                ));
            }
        }
        MembersOp::Cancel if before.config == after.config => lines.push("note: no change was in progress".into()),
        MembersOp::List | MembersOp::Cancel | MembersOp::Prefer(_) | MembersOp::Leader(_) => {}
    }
    lines
}

/// The value of `--cluster` with all members.
fn cluster_list(view: &MembersView) -> String {
    let entry = |member: &MemberView| format!("{}={}", member.node.0, address_or(member, "HOST:PORT"));
    quoted(Vec::from_iter(view.members.iter().map(entry)).join(","))
}

/// A list of addresses as one word for a shell.
fn quoted(list: String) -> String {
    if list.chars().all(|letter| letter.is_ascii_alphanumeric() || "=,:.-_".contains(letter)) {
        list
    } else {
        shlex::try_quote(&list).unwrap_or_default().into_owned()
    }
}

/// `n1 n2 n3`.
fn names(nodes: &[NodeId]) -> String {
    Vec::from_iter(nodes.iter().map(NodeId::to_string)).join(" ")
}

/// `n1, n2 and n3`.
fn sentence(nodes: &[NodeId]) -> String {
    match nodes {
        [others @ .., last] if !others.is_empty() => format!("{} and {last}", names(others).replace(' ', ", ")),
        _ => names(nodes),
    }
}
