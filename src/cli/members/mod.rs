//! `synod members`: lists and changes the members of a cluster, and moves its leadership.
//!
//! Not here: waiting for a change (`client::blocking`), and whether it is allowed (the leader decides).

mod show;

use super::{CliError, CliResult, Exit, Global, Output, diagnosis};
use crate::data::show::show_failure;
use clap::{Args, Subcommand};
use std::time::{Duration, Instant};
use synod_client::blocking::{Client, Error};
use synod_client::{Cause, End, Failure};
use synod_command::console::{print, print_error, print_note, report, signals};
use synod_command::render::members_json;
use synod_command::text::escape;
use synod_node::cluster_list::ClusterList;
use synod_paxos::{MemberRole, NodeId};
use synod_proto::wire::members::{MemberView, NewMember};
use synod_proto::wire::{Code, MembersOp, MembersRequest, MembersView, RequestOp};

/// Time before the first line about what a change waits for, and the shortest time between two such lines.
const NOTE_AFTER: Duration = Duration::from_secs(1);

const HELP: &str = "\
A change needs the admin right, is safe to repeat, and waits until it is complete.
After Ctrl-C, or after --timeout if that flag is given, the cluster continues it.";

/// List or change the members: add, remove or replace nodes, or move the leadership
#[derive(Args, Debug)]
#[command(after_help = HELP)]
pub(super) struct MembersArgs {
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// List the members, with their roles and lag (the default)
    ///
    /// The number after `configuration` identifies this list of members, and grows with each change. The role `learner`
    /// is a read replica, or a new node that is still catching up. `lag` counts the log entries that a member has yet
    /// to apply.
    List,
    /// Add nodes, or change either the address or the role of a member; new nodes do not vote until they have caught up
    ///
    /// Once all new voters have kept up with the log for 3 s, the leader makes the whole change in one step. A new node
    /// that lacks the cluster's TLS flags gets no data, and the change is undone. If you start such a node
    /// as a read replica more than 3 s after adding it, it stays in the list, with a note.
    Add {
        /// Add read replicas, which serve clients but never vote or lead, or make voters into replicas
        #[arg(long)]
        replica: bool,
        /// The nodes, each with the address that it advertises: 4=db4.example:7001
        #[arg(required = true, value_name = "ID=HOST:PORT")]
        nodes: Vec<ClusterList>,
    },
    /// Remove members; keep them running until the command has finished
    ///
    /// A running node with a Redis port stops voting first, and stays a member for three more seconds, in which it
    /// drains its clients. A removed node refuses clients, but does not delete its data. You can add the same id again
    /// later, with or without that data.
    Remove {
        /// Ids of the members to remove
        #[arg(required = true, value_name = "ID", value_delimiter = ',', value_parser = parse_id)]
        nodes: Vec<NodeId>,
    },
    /// Remove and add members in one step, once the new ones have caught up
    ///
    /// A voter is replaced by a voter, and a read replica by a read replica.
    Replace {
        /// The ids to remove, and the nodes to add: 3 6=db6.example:7001
        #[arg(required = true, value_name = "ID | ID=HOST:PORT", value_delimiter = ',', value_parser = parse_named)]
        nodes: Vec<Named>,
    },
    /// Give up a change that still waits for its new voters, and remove the nodes that it has added
    Cancel,
    /// Transfer the leadership to a voter
    Leader {
        /// Id of the new leader
        #[arg(value_name = "ID", value_parser = parse_id)]
        node: NodeId,
    },
    /// Set the voters that should lead whenever they can
    ///
    /// A preference does not slow down a failover, because any voter can still win the election. The winner then hands
    /// over to a preferred node, once that node has kept up for 10 s. The wait doubles with each further attempt, up to
    /// 10 minutes. After a sick leader has handed over, the preference rests for at least two minutes. A preferred node
    /// that answers late is passed over.
    Prefer {
        /// Ids of the preferred voters, or `none`
        #[arg(required = true, value_name = "ID | none", value_delimiter = ',', value_parser = parse_preferred)]
        nodes: Vec<Preferred>,
    },
}

/// An argument of `replace`.
#[derive(Clone, Debug)]
enum Named {
    Old(NodeId),
    New(ClusterList),
}

/// An argument of `prefer`. `None`: the word `none`.
#[derive(Clone, Copy, Debug)]
struct Preferred(Option<NodeId>);

/// Accepts `3`, and `n3` as in the output.
fn parse_id(text: &str) -> Result<NodeId, String> {
    let id = text.strip_prefix('n').unwrap_or(text).parse().ok().filter(|id| *id > 0);
    id.map(NodeId).ok_or_else(|| "a node id is a number from 1 to 65535".into())
}

fn parse_named(text: &str) -> Result<Named, String> {
    if text.contains(['=', ':']) {
        text.parse().map(Named::New)
    } else {
        parse_id(text).map(Named::Old)
    }
}

fn parse_preferred(text: &str) -> Result<Preferred, String> {
    (text != "none").then(|| parse_id(text)).transpose().map(Preferred)
}

impl Action {
    /// The request, or why the arguments make none.
    fn op(&self) -> CliResult<MembersOp> {
        let new_members = |list: &ClusterList, role| {
            let members = list.members().iter().cloned();
            Vec::from_iter(members.map(|member| NewMember { node: member.node, address: member.address, role }))
        };

        let mut add = Vec::new();
        let mut remove = Vec::new();
        match self {
            Action::List => return Ok(MembersOp::List),
            Action::Cancel => return Ok(MembersOp::Cancel),
            Action::Leader { node } => return Ok(MembersOp::Leader(*node)),
            Action::Prefer { nodes } => {
                let ids: Vec<NodeId> = nodes.iter().filter_map(|preferred| preferred.0).collect();
                if !ids.is_empty() && ids.len() != nodes.len() {
                    return Err(CliError::usage("`none` cannot be combined with ids"));
                }
                return Ok(MembersOp::Prefer(ids));
            }
            Action::Add { replica, nodes } => {
                let role = if *replica { MemberRole::Learner } else { MemberRole::Voter };
                add.extend(nodes.iter().flat_map(|list| new_members(list, role)));
            }
            Action::Remove { nodes } => remove.clone_from(nodes),
            Action::Replace { nodes } => {
                for named in nodes {
                    match named {
                        Named::Old(node) => remove.push(*node),
                        Named::New(list) => add.extend(new_members(list, MemberRole::Voter)),
                    }
                }
                check_replacement(&add, &remove)?;
            }
        }
        Ok(MembersOp::Change { add, remove })
    }
}

fn check_replacement(add: &[NewMember], remove: &[NodeId]) -> CliResult<()> {
    if add.is_empty() || remove.is_empty() {
        return Err(CliError::usage("name both the old and the new node: synod members replace 3 6=db6:7001"));
    }
    match add.iter().find(|new| remove.contains(&new.node)) {
        Some(NewMember { node, address, .. }) => Err(CliError::usage(format!(
            "{node} cannot replace itself: give the new node another id, or move it with `synod members add {}={address}`",
            node.0
        ))),
        None => Ok(()),
    }
}

/// Adjusts a change to the current members, or says why it is refused.
fn fit_change(action: &Action, add: &mut [NewMember], remove: &[NodeId], view: &MembersView) -> Result<(), String> {
    if let Action::Replace { .. } = action {
        fit_replacement(add, remove, view)?;
    }
    check_moves(add, view)
}

/// Adjusts a `replace` to the current members: the new nodes become read replicas if the old ones are.
///
/// # Errors
/// An old node is not a member, and the replacement was not made before. A mistyped id would otherwise add a voter.
/// Or a voter would replace a read replica, which leaves one voter fewer.
fn fit_replacement(add: &mut [NewMember], remove: &[NodeId], view: &MembersView) -> Result<(), String> {
    // If all new nodes are members already, this command repeats an earlier one, and the old nodes may be gone.
    let is_repeated = add.iter().all(|new| member(view, new.node).is_some());
    if let Some(unknown) = remove.iter().find(|node| !is_repeated && member(view, **node).is_none()) {
        return Err(format!("{unknown} is not a member: check `synod members`"));
    }

    let mut old: Vec<&MemberView> = remove.iter().filter_map(|node| member(view, *node)).collect();
    // A replaced voter looks like a read replica while it drains its clients.
    old.retain(|old| !is_repeated || old.target.is_some());

    for new in add {
        let are_replicas = if old.is_empty() {
            member(view, new.node).is_some_and(show::is_replica)
        } else {
            old.iter().all(|old| show::is_replica(old))
        };
        if are_replicas && member(view, new.node).is_some_and(show::is_voter) {
            return Err(format!("{} is a voter: give the new read replica an unused id", new.node));
        } else if are_replicas {
            new.role = MemberRole::Learner;
        }
    }
    Ok(())
}

/// Refuses to give a member another address and another role at once. Whoever moves a read replica and forgets
/// `--replica` would otherwise make the cluster depend on that machine.
fn check_moves(add: &[NewMember], view: &MembersView) -> Result<(), String> {
    for NewMember { node, address, role } in add {
        let Some(old) = member(view, *node) else { continue };
        let is_replica = show::is_replica(old);
        if old.address == *address || is_replica == (*role == MemberRole::Learner) {
            continue;
        }

        let (kind, flag) = if is_replica { ("a read replica", "--replica ") } else { ("a voter", "") };
        return Err(format!(
            "{node} is {kind} at {}, and this would change both its address and its role: move it with \
             `synod members add {flag}{}={address}`, and repeat this command only if its role should change too",
            old.address, node.0
        ));
    }
    Ok(())
}

fn member(view: &MembersView, node: NodeId) -> Option<&MemberView> {
    view.members.iter().find(|member| member.node == node)
}

pub(super) fn execute(global: &Global, args: &MembersArgs) -> CliResult {
    let action = args.action.as_ref().unwrap_or(&Action::List);
    let mut op = action.op().and_then(checked)?;

    let mut client = global.client()?;
    let before = match client.members() {
        Ok(view) => view,
        Err(Error::Io(error)) => return Err(error.into()),
        Err(Error::NotDone(failure) | Error::Unknown(failure)) => {
            let code = fail(global, End::NotDone(failure));
            diagnosis::note(global);
            return Ok(code);
        }
    };

    if op == MembersOp::List {
        return list(global, &before);
    }
    if before.leader.is_none() {
        diagnosis::note(global);
    }

    if let MembersOp::Change { add, remove } = &mut op
        && let Err(detail) = fit_change(action, add, remove, &before)
    {
        let cause = Cause::Code(Code::Refused);
        return Ok(fail(global, End::NotDone(Failure { cause, tries: 0, detail, reason: None })));
    }

    change(global, &mut client, &before, &op, global.has_timeout_flag.then_some(global.timeout))
}

/// Refuses what the cluster would refuse as invalid, such as an id that is named twice.
fn checked(op: MembersOp) -> CliResult<MembersOp> {
    let request = MembersRequest { config: 0, op: op.clone() };
    RequestOp::Members(Box::new(request)).check().map_err(|(_, reason)| CliError::usage(reason))?;
    Ok(op)
}

fn list(global: &Global, view: &MembersView) -> CliResult {
    let found = diagnosis::ask(global)?;
    let text = match global.output {
        Output::Json => escape::json_line(diagnosis::added_to(members_json(view), found.as_ref())),
        Output::Text => show::list(view) + &diagnosis::text(found.as_ref()),
    };
    print(text.as_bytes())?;
    Ok(if view.leader.is_some() { Exit::Done } else { Exit::No })
}

fn change(
    global: &Global,
    client: &mut Client,
    before: &MembersView,
    op: &MembersOp,
    limit: Option<Duration>,
) -> CliResult {
    client.interrupt_by(signals::interrupt_flag()?);
    let mut notes = Notes::new();

    let end = match client.change_members(before, op.clone(), limit, |view, reason| notes.show(op, view, reason)) {
        Ok(after) => {
            notes.announce(op, &after);
            let output = match global.output {
                Output::Json => escape::json_line(members_json(&after)),
                Output::Text => show::result(op, before, &after),
            };
            report(output.as_bytes());
            for warning in show::warnings(op, before, &after) {
                print_note(warning);
            }
            return Ok(Exit::Done);
        }
        Err(Error::NotDone(failure)) => End::NotDone(failure),
        Err(Error::Unknown(failure)) => End::Unknown(failure),
        Err(Error::Io(error)) => {
            print_error(&format!("unknown, it may or may not take effect: {error}"));
            print_error(show::AFTER_UNKNOWN);
            return Ok(if client.is_interrupted() { Exit::Interrupted } else { Exit::Unknown });
        }
    };
    Ok(fail(global, end))
}

/// Reports a request that was not done, or whose outcome is unknown. Returns the exit code.
fn fail(global: &Global, end: End) -> Exit {
    match &end {
        // These details say everything, including the next step.
        End::NotDone(Failure { cause: Cause::Code(Code::Refused | Code::NotSupported), detail, .. })
            if global.output == Output::Text && !detail.is_empty() =>
        {
            print_error(&format!("not done: {detail}"));
        }
        End::Unknown(Failure { cause: Cause::Deadline, detail, .. })
            if global.output == Output::Text && !detail.is_empty() =>
        {
            print_error(&format!("unknown: not complete within the timeout ({detail})"));
        }
        _ => report(&show_failure(global, &end)),
    }

    if matches!(end, End::Unknown(_)) && global.output == Output::Text {
        print_error(show::AFTER_UNKNOWN);
    }
    Exit::of(&end)
}

/// The lines on standard error while a change is under way.
struct Notes {
    has_announced: bool,
    reason: String,
    shown_at: Instant,
}

impl Notes {
    fn new() -> Notes {
        Notes { has_announced: false, reason: String::new(), shown_at: now() }
    }

    /// Says once how to start the new nodes.
    fn announce(&mut self, op: &MembersOp, view: &MembersView) {
        if self.has_announced {
            return;
        }
        self.has_announced = true;
        if let Some(advice) = show::how_to_start(op, view) {
            print_note(advice);
        }
    }

    fn show(&mut self, op: &MembersOp, view: &MembersView, reason: &str) {
        self.announce(op, view);
        if reason != self.reason && self.shown_at.elapsed() >= NOTE_AFTER {
            print_note(format_args!("waiting: {reason}"));
            self.reason = reason.into();
            self.shown_at = now();
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "a person at a terminal lives in real time")]
fn now() -> Instant {
    Instant::now()
}

#[cfg(test)]
mod tests;
