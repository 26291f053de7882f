//! `synod user check`: compares a users file with the one that each member has in force.
//!
//! A member that does not answer fails the check, even a read replica: it would return with the users of its old file.
//!
//! It compares the file's SHA-256 with the `users` field in each member's status.

use crate::cli::{CliError, CliResult, Exit, Global, Output, exit};
use serde_json::json;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};
use synod_client::probe::{NodeStatus, PROBE_TIMEOUT};
use synod_command::console::print;
use synod_command::text::{self, escape};
use synod_node::users_file::{self, FILE_BYTES_MAX};
use synod_paxos::NodeId;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The shortest wait without `--timeout`. A node takes up to 10 s to notice a new file.
const RELOAD_WAIT: Duration = Duration::from_secs(15);

/// How the users of a member compare with the file.
#[derive(PartialEq, Eq)]
enum State {
    Same,
    Different,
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
            Some(_) => status.users_problem.map_or(State::Different, State::Refused),
            None => State::Off,
        }
    }

    fn name(&self) -> &'static str {
        match self {
            State::Same => "same",
            State::Different => "different",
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
            State::Refused(why) => format!("keeps its previous users, because it has refused its {why}"),
            State::Off => "runs without --users, so every client has full access there".into(),
            State::Unknown(why) => {
                format!("does not answer ({why}); if it is down, it needs this file before it starts")
            }
        };
        text.replace(char::is_control, " ")
    }
}

/// Runs the command and returns the exit code.
pub(super) fn run(global: &Global, path: &Path) -> CliResult {
    let bytes = read(path).map_err(|error| io::Error::other(format!("{}: {error}", text::name(path))))?;
    let (_, hash) = users_file::parse(path, bytes).map_err(io::Error::other)?;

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
            return show(global.output, &states);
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

fn show(output: Output, states: &[(NodeId, State)]) -> CliResult {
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
