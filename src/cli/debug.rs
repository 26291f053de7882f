//! `synod debug ID|leader COMMAND`: sends a command to that node's debug port, as `nc` would.

use super::{Global, Output, exit};
use crate::client::Security;
use crate::client::probe::Stream;
use crate::command::Verb;
use crate::console::{is_output_closed, print_all, print_error};
use clap::Args;
use serde_json::{Value, json};
use std::ffi::OsString;
use std::fmt;
use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::ffi::OsStrExt;
use std::str::FromStr;
use std::time::{Duration, Instant};

/// Default distance between the port of a node and its debug port.
const DEBUG_PORT_DISTANCE: u16 = 100;
/// Pause before the nodes are asked again which one leads.
const LEADER_LOOK: Duration = Duration::from_millis(50);
/// While a live feed is silent, the command looks after this time whether anybody reads its output.
const FEED_LOOK: Duration = Duration::from_millis(500);
/// Longest wait for the handshake of one node while looking for the right one.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Send a command to a node's debug port; `help` lists the commands
#[derive(Args, Clone, Debug)]
pub struct DebugArgs {
    /// Node id, or `leader`
    #[arg(value_name = "ID|leader")]
    pub node: NodeChoice,
    /// The command. A single argument that contains spaces is sent unchanged
    #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
    pub command: Vec<OsString>,
}

/// The node to ask.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeChoice {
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

/// The address of a node's debug port, or an error message and the exit code.
type DebugAddress = Result<String, (String, u8)>;

/// Runs the command and returns the exit code.
///
/// # Errors
/// Standard output cannot be written.
pub fn run(global: &Global, args: &DebugArgs) -> io::Result<u8> {
    let line = match line(&args.command, global.output) {
        Ok(line) => line,
        Err(words) => {
            print_error(&words);
            return Ok(exit::USAGE);
        }
    };
    let found = match args.node {
        NodeChoice::Id(id) => Ok(id),
        NodeChoice::Leader => leader(global)?,
    };
    let security = global.security()?;
    let found = found.and_then(|id| {
        let address = find(&global.endpoints, id, PROBE_TIMEOUT.min(global.timeout), security)?;
        Ok((id, address))
    });
    let (id, address) = match found {
        Ok(found) => found,
        Err((words, code)) => {
            print_error(&words);
            return Ok(code);
        }
    };
    let is_json = line.starts_with(b"json ");
    let may_change = may_change(&line);
    match exchange(&address, &line, is_json, global.timeout, security) {
        Ok(Reply { last, printed }) => {
            match printed {
                Ok(()) => {}
                // The exit code reports what the command did, not whether the reply could be printed.
                Err(error) if may_change => print_error(&format!("standard output cannot be written: {error}")),
                Err(error) => return Err(error),
            }
            Ok(exit::of_debug_line(&last))
        }
        Err(ExchangeError::Reply(_)) if is_crash(&line) => {
            print_error(&format!("node {id} has ended, as requested"));
            Ok(exit::DONE)
        }
        Err(error) => {
            print_error(&format!("the debug port of node {id} at {address}: {error}"));
            Ok(match error {
                ExchangeError::Dial(error) if error.kind() == io::ErrorKind::PermissionDenied => exit::NOT_DONE,
                ExchangeError::Reply(_) if may_change => exit::UNKNOWN,
                _ => exit::UNREACHABLE,
            })
        }
    }
}

/// A complete reply.
struct Reply {
    /// Its last line: `OK …` or `ERR code …`.
    last: String,
    /// Whether it could be printed.
    printed: io::Result<()>,
}

/// Why there is no complete reply.
enum ExchangeError {
    /// The connection failed; nothing was sent.
    Dial(io::Error),
    /// The reply failed; the command may have been executed.
    Reply(io::Error),
}

impl ExchangeError {
    /// A node that refuses this client has not read the command.
    fn of_reply(error: io::Error) -> ExchangeError {
        match Stream::is_refusal(&error) {
            true => ExchangeError::Dial(error),
            false => ExchangeError::Reply(error),
        }
    }
}

impl fmt::Display for ExchangeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ExchangeError::Dial(error) => error.fmt(f),
            ExchangeError::Reply(error) => write!(f, "{error}, after the command was sent"),
        }
    }
}

/// The words of a command, without a leading `json`.
fn words(line: &[u8]) -> impl Iterator<Item = &[u8]> {
    let words = line.split(u8::is_ascii_whitespace);
    words
        .filter(|word| !word.is_empty())
        .skip_while(|word| *word == b"json")
}

/// Whether a command ends the node, which then sends no reply.
fn is_crash(line: &[u8]) -> bool {
    words(line).eq([&b"fault"[..], b"crash"])
}

/// Whether the reply goes on until the connection closes.
fn is_feed(line: &[u8]) -> bool {
    words(line).next().and_then(Verb::parse) == Some(Verb::Watch) || words(line).eq([&b"tail"[..], b"-f"])
}

/// Whether a command changes data or the node.
fn may_change(line: &[u8]) -> bool {
    let first = words(line).next().unwrap_or_default();
    let is_for_node = matches!(first, b"fault" | b"snapshot" | b"scrub");
    Verb::parse(first).map_or(is_for_node, Verb::is_write)
}

/// The id of the leader. Waits for an election in progress, up to the timeout of an operation.
fn leader(global: &Global) -> io::Result<Result<u16, (String, u8)>> {
    #[expect(clippy::disallowed_methods, reason = "a command lives in real time")]
    let now = Instant::now;
    let until = now() + global.timeout;
    loop {
        let answers = global.statuses(&global.endpoints, PROBE_TIMEOUT.min(global.timeout))?;
        let leads = |status: &&Value| status["role"] == "leader" && status["has_quorum"] == true;
        let leader = answers
            .iter()
            .flatten()
            .find(leads)
            .and_then(|status| status["id"].as_u64());
        if let Some(id) = leader.and_then(|id| u16::try_from(id).ok()) {
            return Ok(Ok(id));
        }
        if now() >= until {
            let (words, code) = match answers.iter().any(Result::is_ok) {
                true => ("no endpoint is the leader: `synod status` shows them", exit::NOT_DONE),
                false => ("no endpoint answers", exit::UNREACHABLE),
            };
            return Ok(Err((words.into(), code)));
        }
        std::thread::sleep(LEADER_LOOK);
    }
}

/// The line to send, with words quoted as in a shell.
fn line(words: &[OsString], output: Output) -> Result<Vec<u8>, String> {
    let mut line = match words {
        [whole] => whole.as_bytes().to_vec(),
        words => shlex::bytes::try_join(words.iter().map(|word| word.as_bytes()))
            .map_err(|_| "a word contains a zero byte".to_string())?,
    };
    if line.contains(&b'\n') {
        return Err("a command of the debug port must be one line".into());
    }
    if output == Output::Json && !line.starts_with(b"json ") {
        line.splice(0..0, *b"json ");
    }
    line.push(b'\n');
    Ok(line)
}

/// Looks for the node among the endpoints, the likeliest first. If a node does not answer, its debug port may still do
/// so, at the default address.
fn find(endpoints: &[String], id: u16, timeout: Duration, security: &Security) -> DebugAddress {
    let likely = endpoints.get(usize::from(id) - 1);
    let others = endpoints.iter().filter(|endpoint| Some(*endpoint) != likely);
    let (mut troubles, mut silent) = (Vec::new(), Vec::new());
    for endpoint in likely.into_iter().chain(others) {
        match security.hello(endpoint, timeout) {
            Ok(node) if node.node.0 != id => troubles.push(format!("{endpoint} is node {}", node.node.0)),
            Ok(node) if node.debug.is_empty() => {
                return Err((format!("the debug port of node {id} is off"), exit::NOT_DONE));
            }
            Ok(node) => return Ok(reachable_address(&node.debug, endpoint)),
            Err(error) => {
                troubles.push(format!("{endpoint}: {error}"));
                silent.push(endpoint);
            }
        }
    }
    let guess = likely
        .filter(|endpoint| silent.contains(endpoint))
        .and_then(|endpoint| default_address(endpoint));
    guess.ok_or_else(|| {
        let words = format!("no endpoint is node {id}: {}", troubles.join("; "));
        let code = if silent.is_empty() {
            exit::USAGE
        } else {
            exit::UNREACHABLE
        };
        (words, code)
    })
}

/// The address at which a debug port can be reached: one that listens on all addresses is reached at the host of its
/// node.
pub(super) fn reachable_address(debug: &str, endpoint: &str) -> String {
    let host = endpoint.rsplit_once(':').map(|(host, _)| host);
    match (debug.rsplit_once(':'), host) {
        (Some(("0.0.0.0" | "[::]", port)), Some(host)) => format!("{host}:{port}"),
        _ => debug.to_string(),
    }
}

/// The default address of the debug port.
pub(super) fn default_address(endpoint: &str) -> Option<String> {
    let (host, port) = endpoint.rsplit_once(':')?;
    let port = port.parse::<u16>().ok()?.checked_add(DEBUG_PORT_DISTANCE)?;
    Some(format!("{host}:{port}"))
}

/// Sends the line and prints the reply as it arrives. For JSON, the final `OK` or `ERR` line is omitted; an `ERR`
/// without other output becomes an object.
fn exchange(
    address: &str,
    line: &[u8],
    is_json: bool,
    timeout: Duration,
    security: &Security,
) -> Result<Reply, ExchangeError> {
    let mut stream = Stream::dial_debug(address, timeout, security).map_err(ExchangeError::Dial)?;
    let is_feed = is_feed(line);
    let patience = if is_feed { FEED_LOOK } else { timeout };
    stream.set_read_timeout(patience).map_err(ExchangeError::Dial)?;
    stream.write_all(line).map_err(ExchangeError::Reply)?;
    let mut reader = BufReader::new(stream);
    let mut is_first = true;
    let mut printed = Ok(());
    loop {
        let Some(mut reply) = next_line(&mut reader, is_feed).map_err(ExchangeError::of_reply)? else {
            let last = "OK".into(); // a feed has no last line
            return Ok(Reply { last, printed });
        };
        let words = String::from_utf8_lossy(&reply).into_owned();
        let is_last = matches!(words.split_whitespace().next(), Some("OK" | "ERR"));
        if is_last && is_json {
            reply = if is_first { end_as_json(&words) } else { Vec::new() };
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
        if is_last {
            return Ok(Reply { last: words, printed });
        }
        if is_feed && is_unread {
            let last = "OK".into(); // a feed has no last line
            return Ok(Reply { last, printed });
        }
    }
}

/// The next line of a reply. A live feed may be silent for any time; `None`: nobody reads its output any more.
fn next_line(reader: &mut impl BufRead, is_feed: bool) -> io::Result<Option<Vec<u8>>> {
    let mut line = Vec::new();
    loop {
        match reader.read_until(b'\n', &mut line) {
            Ok(_) if line.is_empty() => {
                let closed = "the connection closed before the reply was complete";
                return Err(io::Error::new(io::ErrorKind::UnexpectedEof, closed));
            }
            Ok(_) => return Ok(Some(line)),
            // The part of the line that has arrived is kept.
            Err(error) if is_feed && error.kind() == io::ErrorKind::WouldBlock => {
                if is_output_closed() {
                    return Ok(None);
                }
            }
            Err(error) => return Err(error),
        }
    }
}

fn end_as_json(words: &str) -> Vec<u8> {
    let mut words = words.trim_end().splitn(3, ' ');
    let object = match (words.next(), words.next(), words.next()) {
        (Some("ERR"), code, reason) => json!({ "outcome": "not_done", "code": code, "reason": reason }),
        _ => json!({ "outcome": "done" }),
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
        assert_eq!(text(&["status"], Output::Text), Ok("status\n".into()));
        assert_eq!(text(&["get 'my key'"], Output::Text), Ok("get 'my key'\n".into()));
        assert_eq!(text(&["get", "my key"], Output::Text), Ok("get 'my key'\n".into()));
        assert_eq!(text(&["status"], Output::Json), Ok("json status\n".into()));
        assert!(text(&["status\nfault crash"], Output::Text).is_err());
    }

    #[test]
    fn a_lone_last_line_becomes_json_and_commands_that_write_are_recognised() {
        let end = |words| String::from_utf8(end_as_json(words)).expect("text");
        assert_eq!(end("OK bye\n"), "{\"outcome\":\"done\"}\n");
        let refused = end("ERR unknown_command \"x\"; try help\n");
        let refused: Value = serde_json::from_str(&refused).expect("JSON");
        assert_eq!(refused["code"], "unknown_command");
        assert!(may_change(b"json  put k v\n") && may_change(b"fault clear\n"));
        assert!(may_change(b"incr k\n") && may_change(b"txn put k v\n") && may_change(b"settle t\n"));
        assert!(!may_change(b"json status\n") && !may_change(b"get put\n"));
        assert!(is_feed(b"json tail  -f\n") && is_feed(b"watch k\n") && !is_feed(b"put watch -f\n"));
    }

    #[test]
    fn a_debug_port_on_all_addresses_is_reached_at_the_host_of_its_node() {
        assert_eq!(reachable_address("0.0.0.0:7101", "10.0.0.7:7001"), "10.0.0.7:7101");
        assert_eq!(reachable_address("127.0.0.1:7101", "10.0.0.7:7001"), "127.0.0.1:7101");
        assert_eq!(default_address("127.0.0.1:7001").as_deref(), Some("127.0.0.1:7101"));
        assert_eq!(default_address("127.0.0.1:65500"), None);
    }
}
