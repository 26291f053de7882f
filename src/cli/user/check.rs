//! `synod user check`: compares a users file with the users in force.
//!
//! An admin compares it with the cluster's table. Without a table, or without the right to read it, the file's SHA-256 is
//! compared with the `users` field in each member's status. A member that does not answer then fails the check, even a
//! read replica: without a table, it would return with the users of its old file.

use super::cluster::users_of;
use super::{apply_command, show};
use crate::cluster_config::{self, Editor, VoterFlag};
use crate::{CliError, CliResult, Exit, Global, Output, exit};
use clap::Args;
use serde_json::json;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};
use synod_client::probe::{NodeStatus, PROBE_TIMEOUT};
use synod_command::console::print;
use synod_command::text::{self, escape};
use synod_gateway::access::UserTable;
use synod_node::users_file::{self, FILE_BYTES_MAX};
use synod_paxos::NodeId;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The shortest wait without `--timeout`. A node takes up to 10 s to notice a new file.
const RELOAD_WAIT: Duration = Duration::from_secs(15);

/// Check that the users of a file are in force
///
/// If they are not, it prints what `synod user apply` would change, and exits with 1. Any user may run it, but without the
/// admin right, and before `synod finish-upgrade`, it compares the file byte for byte with what each member has. It then
/// waits up to 15 s, or --timeout, and fails if a member does not answer.
#[derive(Args, Debug)]
pub(super) struct CheckArgs {
    /// A users file; - means standard input
    #[arg(value_name = "FILE", required_unless_present = "users")]
    path: Option<PathBuf>,
    /// The same as FILE
    #[arg(long, value_name = "FILE", conflicts_with = "path")]
    users: Option<PathBuf>,
    #[command(flatten)]
    voter: VoterFlag,
}

/// How the users of a member compare with the file.
#[derive(PartialEq, Eq)]
enum State {
    Same,
    Different,
    /// The cluster's table has other users.
    Unapplied,
    /// The node keeps older users, because the file on its disk has this problem.
    Refused(String),
    /// The node runs without a users file.
    Off,
    /// The node gave no status, for this reason.
    Unknown(String),
}

impl State {
    fn of(node: &NodeStatus, hash: u64) -> State {
        let status = match node.view() {
            Ok(status) => status,
            Err(why) => return State::Unknown(why.to_string()),
        };
        match status.users.and_then(|digits| u64::from_str_radix(&digits, 16).ok()) {
            Some(found) if found == hash => State::Same,
            _ if status.config_slot.is_some() => State::Unapplied,
            Some(_) => status.users_problem.map_or(State::Different, State::Refused),
            None => State::Off,
        }
    }

    fn name(&self) -> &'static str {
        match self {
            State::Same => "same",
            State::Different | State::Unapplied => "different",
            State::Refused(_) => "refused",
            State::Off => "off",
            State::Unknown(_) => "unknown",
        }
    }

    /// The rest of a sentence that begins with the node.
    fn text(&self) -> String {
        let text = match self {
            State::Same => "has this file in force".into(),
            State::Different => "has another file in force: copy this one to it".into(),
            State::Unapplied => "has other users in force: an admin can change that with `synod user apply`".into(),
            State::Refused(why) => format!("keeps its previous users, because it has refused its {why}"),
            State::Off => "runs without --users, so every client has full access there".into(),
            State::Unknown(why) => format!("does not answer ({why}), so its users are unknown"),
        };
        text.replace(char::is_control, " ")
    }
}

/// Runs the command and returns the exit code.
pub(super) fn run(global: &Global, args: &CheckArgs) -> CliResult {
    let path = args.path.as_ref().or(args.users.as_ref()).expect("clap requires one of them");
    let bytes = read(path).map_err(|error| io::Error::other(format!("{}: {error}", text::name(path))))?;
    let (_, hash) = users_file::parse(path, bytes.clone()).map_err(io::Error::other)?;

    // Without a table, the check needs no leader.
    let mut editor = Editor::connect(global, args.voter)?;
    let members = cluster_config::members(editor.global())?;
    if members.iter().flat_map(NodeStatus::view).any(|status| status.config_slot.is_some())
        && let Some(stored) = editor.read_if_permitted()?
    {
        let wanted = UserTable::founded_by(&text::decode(bytes).map_err(CliError::not_done)?);
        return compare_with_table(global, path, &wanted.map_err(CliError::not_done)?, &users_of(&stored.config)?);
    }
    compare_with_members(editor.global(), hash)
}

fn compare_with_table(global: &Global, path: &Path, wanted: &UserTable, in_force: &UserTable) -> CliResult {
    let changes = wanted.changes_since(in_force);
    let text = match global.output {
        Output::Json => {
            let is_confirmed = changes.is_empty();
            escape::json_line(
                json!({ "confirmed": is_confirmed, "nodes": [], "changes": show::changes_as_json(&changes) }),
            )
        }
        Output::Text if changes.is_empty() => "the cluster has this file in force\n".into(),
        Output::Text => show::changes_as_text(&changes),
    };
    print(text.as_bytes())?;

    if changes.is_empty() {
        return Ok(Exit::Done);
    }
    Err(CliError::new(Exit::No, format!("not confirmed: these changes still need: {}", apply_command(global, path))))
}

fn compare_with_members(global: &Global, hash: u64) -> CliResult {
    let patience = if global.has_timeout_flag {
        global.timeout
    } else {
        global.timeout.max(RELOAD_WAIT)
    };
    #[expect(clippy::disallowed_methods, reason = "a tool lives in real time")]
    let began = Instant::now();
    loop {
        let mut survey = global.survey(PROBE_TIMEOUT)?;
        survey.complete()?;
        let members = survey.members();
        let reasons = [survey.silent_endpoints(), survey.stray_endpoints()].concat();
        let statuses = survey.statuses()?;
        let states = Vec::from_iter(members.into_iter().map(|node| (node, state_of_member(node, &statuses, hash))));

        let may_change =
            states.is_empty() || states.iter().any(|(_, state)| !matches!(state, State::Same | State::Off));
        if may_change && began.elapsed() < patience {
            thread::sleep(POLL_INTERVAL);
        } else if states.is_empty() {
            return Err(CliError::new(
                Exit::Unreachable,
                format!("no member answers: {}; {}", reasons.join("; "), exit::CHECK_ENDPOINTS),
            ));
        } else {
            return print_states(global.output, &states);
        }
    }
}

/// The bytes as they are, because nodes hash their file before they decode it.
fn read(path: &Path) -> io::Result<Vec<u8>> {
    let input: Box<dyn Read> = if path == Path::new("-") {
        Box::new(io::stdin())
    } else {
        Box::new(File::open(path)?)
    };
    let mut bytes = Vec::new();
    if input.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("it is larger than {} MiB", FILE_BYTES_MAX >> 20)));
    }
    Ok(bytes)
}

/// If several processes answer with the member's id, all of them must have the file.
fn state_of_member(node: NodeId, statuses: &[NodeStatus], hash: u64) -> State {
    let own = statuses.iter().filter(|row| row.id == Some(node) && (row.stray.is_none() || row.is_second_process()));
    let worst = own.map(|row| State::of(row, hash)).min_by_key(|state| *state == State::Same);
    worst.unwrap_or_else(|| State::Unknown("its address is not known".into()))
}

fn print_states(output: Output, states: &[(NodeId, State)]) -> CliResult {
    let is_confirmed = states.iter().all(|(_, state)| *state == State::Same);
    let text = match output {
        Output::Json => {
            let nodes = states.iter();
            let nodes = nodes.map(|(node, state)| json!({ "id": node.0, "state": state.name(), "text": state.text() }));
            escape::json_line(json!({ "confirmed": is_confirmed, "nodes": Vec::from_iter(nodes) }))
        }
        Output::Text => states.iter().map(|(node, state)| format!("node {} {}\n", node.0, state.text())).collect(),
    };
    print(text.as_bytes())?;

    if is_confirmed {
        return Ok(Exit::Done);
    }
    Err(CliError::new(Exit::No, "not confirmed: a user or secret that you have removed may still have access"))
}
