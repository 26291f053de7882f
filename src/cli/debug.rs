//! `synod debug ID|leader COMMAND`: runs a command of the debug port on that node, from any machine.

use super::{CliError, CliResult, Exit, Global, Output, exit};
use clap::Args;
use serde_json::json;
use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::str::FromStr;
use std::time::{Duration, Instant};
use synod_client::probe::{DebugError, DebugPort, NodeStatus, PROBE_TIMEOUT, ReplyEnd, Survey};
use synod_command::Verb;
use synod_command::console::{is_output_closed, print_all, print_error};
use synod_paxos::NodeId;

/// Pause before the nodes are asked again which one leads.
const LEADER_LOOK: Duration = Duration::from_millis(50);
/// While a live feed is silent, the command looks after this time whether anybody reads its output.
const FEED_LOOK: Duration = Duration::from_millis(500);
/// Pause between two requests for events, when `tail -f` goes through another node.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Run a debug command on one node; `help` lists the commands
///
/// One endpoint is enough, from any machine. If the node itself cannot be reached, another node relays the command.
/// In a cluster with users, relaying and most commands require the admin right.
#[derive(Args, Clone, Debug)]
pub(super) struct DebugArgs {
    /// Node id, or `leader`
    #[arg(value_name = "ID|leader")]
    pub(super) node: NodeChoice,
    /// The command. A single argument that contains spaces is sent unchanged
    #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
    pub(super) command: Vec<OsString>,
}

/// The node to ask.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NodeChoice {
    /// The node with this id.
    Id(u16),
    /// The current leader.
    Leader,
}

impl FromStr for NodeChoice {
    type Err = &'static str;

    fn from_str(word: &str) -> Result<NodeChoice, &'static str> {
        match word.parse() {
            Ok(id @ 1..) => Ok(NodeChoice::Id(id)),
            _ if word == "leader" => Ok(NodeChoice::Leader),
            _ => Err("expected a node id (1 to 65535) or `leader`"),
        }
    }
}

/// Sends the command to the chosen node, prints the reply, and maps the outcome to an exit code.
pub(super) fn execute(global: &Global, args: &DebugArgs) -> CliResult {
    let line = line(&args.command, global.output)?;
    let node = NodeId(match args.node {
        NodeChoice::Id(id) => id,
        NodeChoice::Leader => leader(global)?,
    });

    let security = global.security()?;
    let may_change = may_change(&line);
    let reply = Survey::find(&global.endpoints, node, global.timeout, security)?.and_then(|port| match port.via() {
        Some(_) if is_tail(&line) => poll_events(port, line.starts_with(b"json ")),
        _ => exchange(port, &line),
    });

    match reply {
        Ok((end, printed)) => {
            match printed {
                Ok(()) => {}
                // The exit code reports what the command did, not whether the reply could be printed.
                Err(error) if may_change => print_error(&format!("standard output cannot be written: {error}")),
                Err(error) => return Err(error.into()),
            }
            Ok(Exit::of_debug_reply(&end))
        }
        Err(error) if error.has_node_ended() && is_crash(&line) => {
            print_error(&format!("node {} has crashed, as requested", node.0));
            Ok(Exit::Done)
        }
        Err(error) => {
            print_error(&error.to_string());
            if matches!(error, DebugError::NoEndpoint(_)) {
                print_error(exit::CHECK_ENDPOINTS);
            }
            Ok(match error {
                DebugError::NoSuchNode { .. } => Exit::Usage,
                DebugError::SeveralClusters(_) => Exit::Protocol,
                _ if error.is_refusal() => Exit::NotDone,
                DebugError::NoReply { .. } if may_change => Exit::Unknown,
                _ => Exit::Unreachable,
            })
        }
    }
}

/// The words of a command, without a leading `json`.
fn words(line: &[u8]) -> impl Iterator<Item = &[u8]> {
    let words = line.split(u8::is_ascii_whitespace);
    words.filter(|word| !word.is_empty()).skip_while(|word| *word == b"json")
}

/// Whether a command ends the node, which then sends no reply.
fn is_crash(line: &[u8]) -> bool {
    words(line).eq([&b"fault"[..], b"crash"])
}

/// Whether the reply goes on until the connection closes.
fn is_feed(line: &[u8]) -> bool {
    words(line).next().and_then(Verb::parse) == Some(Verb::Watch) || is_tail(line)
}

fn is_tail(line: &[u8]) -> bool {
    words(line).eq([&b"tail"[..], b"-f"])
}

/// Whether a command changes data or the node.
fn may_change(line: &[u8]) -> bool {
    let first = words(line).next().unwrap_or_default();
    let is_for_node = matches!(first, b"fault" | b"snapshot" | b"scrub" | b"on");
    Verb::parse(first).map_or(is_for_node, Verb::is_write)
}

/// The id of the leader. Waits for an election in progress, up to the timeout of an operation.
fn leader(global: &Global) -> CliResult<u16> {
    #[expect(clippy::disallowed_methods, reason = "a command lives in real time")]
    let now = Instant::now;
    let until = now() + global.timeout;

    loop {
        let answers = global.survey(PROBE_TIMEOUT)?.statuses()?;
        let mut statuses = answers.iter().filter(|node| node.stray.is_none()).flat_map(NodeStatus::view);
        if let Some(leader) = statuses.find(|status| status.is_leader() && status.has_quorum) {
            return Ok(leader.id);
        }

        if now() >= until {
            return Err(if answers.iter().any(|node| node.answer.is_ok()) {
                CliError::not_done("no node that answers is the leader: see `synod status`")
            } else {
                CliError::new(Exit::Unreachable, "no endpoint answers: check --endpoints or SYNOD_ENDPOINTS")
            });
        }
        std::thread::sleep(LEADER_LOOK);
    }
}

/// The line to send, with words quoted as in a shell.
fn line(words: &[OsString], output: Output) -> CliResult<Vec<u8>> {
    let mut line = match words {
        [whole] => whole.as_bytes().to_vec(),
        words => shlex::bytes::try_join(words.iter().map(|word| word.as_bytes()))
            .map_err(|_| CliError::usage("a word contains a zero byte"))?,
    };

    if line.contains(&b'\n') {
        return Err(CliError::usage("a debug port command must be one line"));
    }
    if output == Output::Json && !line.starts_with(b"json ") {
        line.splice(0..0, *b"json ");
    }
    Ok(line)
}

/// Sends the line and prints the reply as it arrives. Returns the reply's end, and whether it could be printed. For JSON,
/// the final `OK` or `ERR` line is omitted; if there is no other output, it becomes an object.
fn exchange(mut port: DebugPort, line: &[u8]) -> Result<(ReplyEnd, io::Result<()>), DebugError> {
    let is_json = line.starts_with(b"json ");
    let is_feed = is_feed(line);
    if is_feed {
        port.set_timeout(FEED_LOOK)?;
    }
    port.send(line)?;

    let mut is_first = true;
    let mut printed = Ok(());
    loop {
        let mut reply = match port.next_line() {
            // A feed may be silent for any time, and has no last line: it ends when its output is closed.
            Err(DebugError::NoReply { error, .. }) if is_feed && error.kind == io::ErrorKind::WouldBlock => {
                if is_output_closed() {
                    return Ok((ReplyEnd::Ok, printed));
                }
                continue;
            }
            reply => reply?,
        };

        let end = ReplyEnd::parse(&reply);
        if is_json && let Some(end) = &end {
            reply = if is_first { end_as_json(end) } else { Vec::new() };
        }
        is_first = false;

        let is_unread = match print_all(&reply) {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => true,
            Err(error) => {
                printed = Err(error);
                true
            }
            Ok(()) => false,
        };
        if let Some(end) = end {
            return Ok((end, printed));
        }
        if is_feed && is_unread {
            return Ok((ReplyEnd::Ok, printed));
        }
    }
}

/// `tail -f` through a relay, which passes on only complete replies. The next events are requested once the last ones
/// are printed, so a slow reader makes no node hold anything: it is told how many events it has missed.
fn poll_events(mut port: DebugPort, is_json: bool) -> Result<(ReplyEnd, io::Result<()>), DebugError> {
    // No event comes after this number, so the first request only learns where the events end now.
    let mut seen = u64::MAX;
    while !is_output_closed() {
        port.send(format!("{}tail --after {seen}", if is_json { "json " } else { "" }).as_bytes())?;
        let mut lines = Vec::new();
        loop {
            let line = port.next_line()?;
            match ReplyEnd::parse(&line) {
                None => lines.push(line),
                Some(ReplyEnd::Ok) => break,
                Some(end) => {
                    let line = if is_json { end_as_json(&end) } else { line };
                    return Ok((end, print_all(&line)));
                }
            }
        }

        // The last line is `next N`, or an object with that field.
        let next = lines.pop().unwrap_or_default();
        let next = String::from_utf8_lossy(&next);
        seen = next.trim_matches(|char: char| !char.is_ascii_digit()).parse().unwrap_or(seen);

        match print_all(&lines.concat()) {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => break,
            Err(error) => return Ok((ReplyEnd::Ok, Err(error))),
            Ok(()) => std::thread::sleep(POLL_INTERVAL),
        }
    }
    Ok((ReplyEnd::Ok, Ok(())))
}

fn end_as_json(end: &ReplyEnd) -> Vec<u8> {
    let object = match end {
        ReplyEnd::Ok => json!({ "outcome": "done" }),
        ReplyEnd::Err { code, message } => {
            let reason = Some(message).filter(|message| !message.is_empty());
            json!({ "outcome": "not_done", "code": code, "reason": reason })
        }
    };
    format!("{object}\n").into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_joined_and_quoted_and_a_single_word_is_sent_unchanged() {
        let words = |words: &[&str]| words.iter().map(OsString::from).collect::<Vec<_>>();
        let text =
            |given: &[&str], output| line(&words(given), output).map(|line| String::from_utf8(line).expect("text"));
        assert_eq!(text(&["status"], Output::Text).unwrap(), "status");
        assert_eq!(text(&["get 'my key'"], Output::Text).unwrap(), "get 'my key'");
        assert_eq!(text(&["get", "my key"], Output::Text).unwrap(), "get 'my key'");
        assert_eq!(text(&["status"], Output::Json).unwrap(), "json status");
        assert!(text(&["status\nfault crash"], Output::Text).is_err());
    }

    #[test]
    fn a_lone_last_line_becomes_json_and_commands_that_write_are_recognised() {
        let end =
            |line: &str| String::from_utf8(end_as_json(&ReplyEnd::parse(line.as_bytes()).expect(line))).expect("text");
        assert_eq!(end("OK bye\n"), "{\"outcome\":\"done\"}\n");
        let refused = end("ERR unknown_command \"x\"; try help\n");
        let refused: serde_json::Value = serde_json::from_str(&refused).expect("JSON");
        assert_eq!(refused["code"], "unknown_command");
        assert!(may_change(b"json  put k v\n") && may_change(b"fault clear\n"));
        assert!(may_change(b"incr k\n") && may_change(b"txn put k v\n") && may_change(b"settle t\n"));
        assert!(!may_change(b"json status\n") && !may_change(b"get put\n"));
        assert!(is_feed(b"json tail  -f\n") && is_feed(b"watch k\n") && !is_feed(b"put watch -f\n"));
    }
}
