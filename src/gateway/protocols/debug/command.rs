//! Parses the commands of the debug port.
//!
//! Data commands and faults are defined in `command`, because the command line and scripts have them, too. This file
//! has the others. `help` is generated from the same table as the error messages.

use crate::access::Right;
use crate::limits::{ROWS_MAX, TRACE_EVENTS_DEFAULT};
use crate::monitor::event_log::EVENTS_MAX;
use crate::sizes::SizesQuery;
use bytes::Bytes;
use std::ffi::OsString;
use synod_command as command;
use synod_command::fault::FAULT_FORMS;
use synod_command::{DataCommand, FaultCommand, ParseError, Verb, split_line};
use synod_paxos::{NodeId, Slot};
use synod_proto::wire::Secret;

/// Default number of rows of `slots`, `digests` and `tail`.
pub(super) const ROWS_DEFAULT: usize = 20;

/// A parsed line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Line {
    /// Whether the reply is JSON.
    pub(super) json: bool,
    pub(super) command: Command,
}

/// A command of the debug port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Command {
    Help,
    Ping,
    Auth {
        secret: Secret,
    },
    Status,
    Du(SizesQuery),
    Ready,
    Peers,
    Ballots,
    Slots {
        /// `None`: the newest rows.
        from: Option<u64>,
        count: usize,
    },
    Digests {
        /// `None`: the newest rows.
        from: Option<u64>,
        count: usize,
    },
    Entries {
        from: Slot,
        last: Slot,
    },
    /// An archiver confirms that it is up to date.
    Archived,
    Sessions {
        count: usize,
    },
    Top,
    Timers,
    Config,
    Metrics,
    Snapshot,
    Scrub {
        /// Whether to begin a pass immediately.
        now: bool,
    },
    Tail {
        count: usize,
    },
    Follow,
    /// One step of `tail -f`, for a client that polls.
    TailAfter {
        /// Number of events since the start that the client has seen.
        seen: u64,
    },
    Report {
        /// Number of events.
        events: usize,
        /// Most requests, and most slots.
        rows: (usize, usize),
    },
    ElectionReport,
    Trace {
        /// Number of events of each node.
        events: usize,
    },
    /// Has another node run a command.
    On {
        node: NodeId,
        line: Vec<u8>,
    },
    Data(DataCommand),
    Fault(FaultCommand),
    Quit,
}

/// A command that a node relays for a user with the monitor right, by the form of its answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Diagnostic {
    /// The answer has nothing to redact.
    Public,
    Status,
    Top,
    Report,
}

impl Diagnostic {
    /// The kind of a relayed line, and whether it asks for JSON. `None`: only an admin may relay it.
    pub(super) fn of(line: &[u8]) -> Option<(Diagnostic, bool)> {
        let Line { json, command } = parse(line).ok()??;
        let kind = match command {
            Command::Ping | Command::Ready | Command::Peers | Command::Metrics => Diagnostic::Public,
            Command::Status => Diagnostic::Status,
            Command::Top => Diagnostic::Top,
            Command::Report { .. } | Command::ElectionReport => Diagnostic::Report,
            _ => return None,
        };
        Some((kind, json))
    }
}

impl Command {
    /// Whether the command shows and changes no data, so that it needs neither a user nor a certificate.
    pub(crate) fn is_public(&self) -> bool {
        matches!(self, Command::Help | Command::Ping | Command::Ready | Command::Quit)
    }

    /// The right that the command needs.
    pub(crate) fn right(&self) -> Right<'static> {
        match self {
            Command::Help | Command::Ping | Command::Ready | Command::Auth { .. } | Command::Quit => Right::Nothing,
            // Data commands become requests, which are authorized by the keys that they name.
            Command::Data(_) => Right::Nothing,
            Command::Status => Right::User,
            // The query checks the right to read its prefix.
            Command::Du(_) => Right::User,
            Command::Peers
            | Command::Top
            | Command::Metrics
            | Command::Report { .. }
            | Command::ElectionReport
            | Command::Trace { .. } => Right::Monitor,
            Command::On { line, .. } if Diagnostic::of(line).is_some() => Right::Monitor,
            Command::Ballots
            | Command::Slots { .. }
            | Command::Digests { .. }
            | Command::Entries { .. }
            | Command::Archived
            | Command::Sessions { .. }
            | Command::Timers
            | Command::Config
            | Command::Snapshot
            | Command::Scrub { .. }
            | Command::Tail { .. }
            | Command::Follow
            | Command::TailAfter { .. }
            | Command::On { .. }
            | Command::Fault(_) => Right::Admin,
        }
    }

    /// Whether a node runs the command for another node, which has authorized its user. It has one reply, no session,
    /// and is not relayed again. The reply of `entries` can be too long for a relay.
    pub(super) fn is_for_nodes(&self) -> bool {
        !matches!(
            self,
            Command::Auth { .. }
                | Command::Quit
                | Command::Follow
                | Command::Entries { .. }
                | Command::On { .. }
                | Command::Data(DataCommand::Watch { .. })
        )
    }

    /// Whether the page may have a node run the command.
    fn is_for_page(&self) -> bool {
        match self {
            Command::Data(command) => !matches!(command, DataCommand::Watch { .. }),
            Command::Fault(_) => true,
            _ => false,
        }
    }
}

/// The form and description of the node's own commands. `command` has those of data commands and faults.
const HELP: [(&str, &str); 25] = [
    ("help", "this list"),
    ("ping", "replies OK pong"),
    ("auth SECRET", "names your user, in a cluster with users"),
    ("status", "role, ballots, slots, queues, faults of this node"),
    ("ready", "whether the node is alive, has a quorum and can write: OK only if all hold"),
    ("du [PREFIX] [START] [N]", "the memory of the folders and keys among N keys (10000) beginning with START"),
    ("peers", "connections to the other nodes, and the progress of each"),
    ("ballots", "the ballots that this node has promised, used and seen"),
    ("slots [FROM] [N]", "N slots of the log (20; at most 1000) beginning with FROM, or the newest"),
    ("digests [FROM] [N]", "digests of N applied slots (20; at most 1000) beginning with FROM, or the newest"),
    ("entries FROM [SLOT]", "about 1 MiB of applied entries beginning with FROM, up to SLOT, for `synod archive`"),
    ("archived", "sets the metric that says when an archive was last up to date"),
    ("sessions [N]", "N sessions (at most 1000), the one idle for longest first"),
    ("top", "the busiest clients and keys of the last 5 to 10 seconds"),
    ("timers", "timers of this node, and when they are due"),
    ("config", "flags, addresses and versions"),
    ("metrics", "counters since the start, as NAME VALUE"),
    ("snapshot", "take a snapshot soon; status shows its progress"),
    ("scrub [now]", "progress of the check for damaged files, and its results; now: begin a pass"),
    ("tail [N]", "the last N events (20; at most 1000): messages, syncs, elections"),
    ("tail -f", "events as they happen, until another line arrives"),
    ("tail --after N", "the events after the first N since the start, and the N for the next call"),
    ("report [N]", "status, and the last N events, requests and slots with their times (1000; at most 4096)"),
    ("report election", "the same, with the messages of the last election as its events"),
    ("trace [N]", "what all nodes did lately, with the last N events of each (400; at most 4096)"),
];

const ON_FORM: &str = "on ID COMMAND";

/// The commands that `help` lists after the data commands.
const HELP_END: [(&str, &str); 3] = [
    (ON_FORM, "the reply of node ID to COMMAND"),
    ("json COMMAND", "the reply of COMMAND as one line of JSON"),
    ("quit", "close this connection"),
];

/// Parses a line. `None`: it has only blanks or a comment.
pub(super) fn parse(line: &[u8]) -> Result<Option<Line>, ParseError> {
    let words = split_line(line)?;
    let json = match words.first() {
        None => return Ok(None),
        Some(first) => first == "json",
    };

    let (words, line) = if json {
        (&words[1..], line.trim_ascii_start().strip_prefix(b"json").unwrap_or(line))
    } else {
        (&words[..], line)
    };
    let command = match words.first() {
        Some(verb) if verb == "on" => parse_on(line, json)?,
        _ => parse_words(words, line)?,
    };
    Ok(Some(Line { json, command }))
}

/// Parses `on ID COMMAND`. The command keeps its quotes, because the other node splits it into words.
fn parse_on(line: &[u8], json: bool) -> Result<Command, ParseError> {
    let parts = line.trim_ascii_start().strip_prefix(b"on").and_then(|rest| {
        let rest = rest.trim_ascii_start();
        let (id, command) = rest.split_at(rest.iter().position(u8::is_ascii_whitespace)?);
        Some((std::str::from_utf8(id).ok()?.parse().ok()?, command.trim_ascii_start()))
    });
    let Some((id @ 1.., command @ [_, ..])) = parts else {
        return Err(usage(ON_FORM));
    };
    let prefix: &[u8] = if json { b"json " } else { b"" };
    Ok(Command::On { node: NodeId(id), line: [prefix, command].concat() })
}

/// Checks that `line` is one command that the page may have a node run: a data command or a fault.
pub(crate) fn parse_for_page(line: &[u8]) -> Result<(), ParseError> {
    if line.contains(&b'\n') {
        return Err(ParseError::usage("a command must be one line"));
    }
    match parse(line)? {
        Some(Line { json: false, command }) if command.is_for_page() => Ok(()),
        _ => Err(ParseError::usage("the page sends data commands, except watch, and faults")),
    }
}

/// Parses a command. `line` is the unsplit text of `words`, which a transaction needs for its semicolons.
fn parse_words(words: &[OsString], line: &[u8]) -> Result<Command, ParseError> {
    let verb = words.first().ok_or(ParseError::Empty)?;
    if verb == "txn" {
        return command::parse_line(line).map(Command::Data);
    }
    if Verb::parse(verb.as_encoded_bytes()).is_some() {
        return DataCommand::from_words(words).map(Command::Data);
    }
    if verb == "fault" {
        return FaultCommand::from_words(&words[1..]).map(Command::Fault);
    }

    let text: Vec<&str> = words.iter().map(|word| word.to_str().unwrap_or_default()).collect();
    let (verb, rest) = text.split_first().ok_or(ParseError::Empty)?;
    match (*verb, rest) {
        ("help", []) => Ok(Command::Help),
        ("ping", []) => Ok(Command::Ping),
        ("auth", [secret]) => match secret.parse() {
            Ok(secret) => Ok(Command::Auth { secret }),
            Err(error) => Err(ParseError::usage(format!("{error}"))),
        },
        ("status", []) => Ok(Command::Status),
        ("du", [] | [_] | [_, _] | [_, _, _]) => {
            let bytes = |at: usize| words.get(at).map(|word| Bytes::copy_from_slice(word.as_encoded_bytes()));
            Ok(Command::Du(SizesQuery {
                prefix: bytes(1).unwrap_or_default(),
                start: bytes(2).unwrap_or_default(),
                limit: rest.get(2).copied().map(number).transpose()?,
            }))
        }
        ("ready", []) => Ok(Command::Ready),
        ("peers", []) => Ok(Command::Peers),
        ("ballots", []) => Ok(Command::Ballots),
        ("top", []) => Ok(Command::Top),
        ("timers", []) => Ok(Command::Timers),
        ("config", []) => Ok(Command::Config),
        ("metrics", []) => Ok(Command::Metrics),
        ("quit", []) => Ok(Command::Quit),
        ("snapshot", []) => Ok(Command::Snapshot),
        ("scrub", []) => Ok(Command::Scrub { now: false }),
        ("scrub", ["now"]) => Ok(Command::Scrub { now: true }),
        ("slots", _) => {
            let (from, count) = range("slots [FROM] [N]", rest)?;
            Ok(Command::Slots { from, count })
        }
        ("digests", _) => {
            let (from, count) = range("digests [FROM] [N]", rest)?;
            Ok(Command::Digests { from, count })
        }
        ("entries", [from] | [from, _]) => {
            let last = rest.get(1).copied().map_or(Ok(u64::MAX), number)?;
            Ok(Command::Entries { from: Slot(number(from)?.max(1)), last: Slot(last) })
        }
        ("archived", []) => Ok(Command::Archived),
        ("sessions", []) => Ok(Command::Sessions { count: ROWS_MAX }),
        ("sessions", [count]) => Ok(Command::Sessions { count: rows(count)? }),
        ("tail", []) => Ok(Command::Tail { count: ROWS_DEFAULT }),
        ("tail", ["-f"]) => Ok(Command::Follow),
        ("tail", ["--after", seen]) => Ok(Command::TailAfter { seen: number(seen)? }),
        ("report", []) => Ok(Command::Report { events: ROWS_MAX, rows: (ROWS_MAX, ROWS_MAX) }),
        ("report", ["election"]) => Ok(Command::ElectionReport),
        ("report", [count]) => Ok(Command::Report { events: events(count)?, rows: (ROWS_MAX, ROWS_MAX) }),
        ("tail", [count]) => Ok(Command::Tail { count: rows(count)? }),
        ("report", [count, requests, slots]) => {
            Ok(Command::Report { events: events(count)?, rows: (rows(requests)?, rows(slots)?) })
        }
        ("trace", []) => Ok(Command::Trace { events: TRACE_EVENTS_DEFAULT }),
        ("trace", [count]) => Ok(Command::Trace { events: events(count)? }),
        _ => Err(wrong(verb, words)),
    }
}

/// The first row, if given, and the number of rows.
fn range(form: &str, rest: &[&str]) -> Result<(Option<u64>, usize), ParseError> {
    match rest {
        [] => Ok((None, ROWS_DEFAULT)),
        [from] => Ok((Some(number(from)?), ROWS_DEFAULT)),
        [from, count] => Ok((Some(number(from)?), rows(count)?)),
        _ => Err(usage(form)),
    }
}

fn rows(text: &str) -> Result<usize, ParseError> {
    let count = usize::try_from(number(text)?).unwrap_or(usize::MAX);
    Ok(count.min(ROWS_MAX))
}

/// Number of events in a trace.
fn events(text: &str) -> Result<usize, ParseError> {
    let count = usize::try_from(number(text)?).unwrap_or(usize::MAX);
    Ok(count.min(EVENTS_MAX))
}

fn number(text: &str) -> Result<u64, ParseError> {
    let bad =
        |_| ParseError::Usage { message: format!("{} is not a whole number", command::render::quote(text.as_bytes())) };
    text.parse().map_err(bad)
}

/// The error for a known command with invalid arguments, or for an unknown one.
fn wrong(verb: &str, words: &[OsString]) -> ParseError {
    let form = help().find(|(form, _)| form.split(' ').next() == Some(verb));
    match form {
        Some((form, _)) => usage(form),
        None => ParseError::UnknownCommand { verb: words[0].to_string_lossy().into_owned() },
    }
}

/// The command to suggest for an unknown one.
pub(super) fn instead_of(verb: &str) -> &'static str {
    match verb {
        "set" => "put KEY VALUE",
        "delete" | "remove" | "rm" => "del KEY",
        "exit" | "bye" => "quit",
        _ => "help",
    }
}

fn usage(form: &str) -> ParseError {
    ParseError::Usage { message: format!("write {form}") }
}

/// The form and description of every command.
pub(super) fn help() -> impl Iterator<Item = (&'static str, &'static str)> {
    let data = Verb::all().flat_map(Verb::forms);
    HELP.into_iter().chain(data).chain(HELP_END).chain(FAULT_FORMS)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn command(line: &str) -> Command {
        parse(line.as_bytes()).unwrap().expect(line).command
    }

    #[test]
    fn every_form_of_help_is_understood() {
        for (form, _) in help().filter(|row| !FAULT_FORMS.contains(row)) {
            // Replace the placeholders by values.
            let line = form
                .replace("COMMAND; …", "get k")
                .replace("COMMAND", "status")
                .replace("(--old VALUE|--version N)", "--version 1")
                .replace("(KEY|--prefix PREFIX)", "--prefix p")
                .replace("|--lease ID", "")
                .replace("|--keep-ttl", "")
                .replace("TTL", "5s")
                .replace("on ID", "on 2")
                .replace("REV", "1")
                .replace(['[', ']'], "")
                .replace("FROM", "1")
                .replace("SLOT", "1")
                .replace("TIME", "5s")
                .replace("SECRET", "syn_or3wk3tupeqheylomrxw2idcpf2gk4zb")
                .replace(" --count", "")
                .replace('…', "")
                .replace(" N", " 2");
            assert!(parse(line.as_bytes()).is_ok(), "{form}: {line}");
        }
    }

    #[test]
    fn numbers_are_optional_and_rows_are_cut() {
        let slots = |from, count| Command::Slots { from, count };
        assert_eq!(command("slots"), slots(None, 20));
        assert_eq!(command("slots 7"), slots(Some(7), 20));
        assert_eq!(command("slots 7 5"), slots(Some(7), 5));
        let digests = Command::Digests { from: Some(7), count: 1 };
        assert_eq!(command("digests 7 1"), digests);
        assert_eq!(command("slots 7 99999999999"), slots(Some(7), 1000));
        assert_eq!(command("tail -f"), Command::Follow);
        assert_eq!(command("tail 3"), Command::Tail { count: 3 });
        assert_eq!(command("report 5000"), Command::Report { events: EVENTS_MAX, rows: (ROWS_MAX, ROWS_MAX) });
    }

    #[test]
    fn json_and_the_shared_definitions_go_together() {
        let line = parse(b"json get 'my key'").unwrap().unwrap();
        assert!(line.json);
        let Command::Data(DataCommand::Get { key, .. }) = line.command else { panic!("{line:?}") };
        assert_eq!(key, Bytes::from_static(b"my key"));
        assert!(matches!(command("fault clear"), Command::Fault(FaultCommand::Clear)));
        let relayed = Command::On { node: NodeId(2), line: b"json get 'my  key'".into() };
        assert_eq!(command(" json on  2 get 'my  key'"), relayed);
        assert_eq!(parse(b"  # a comment").unwrap(), None);
        let line = b" json  txn if a absent; put a 'b;c'; get a";
        let txn = parse(line).unwrap().unwrap();
        assert_eq!((txn.json, txn.command), (true, command("txn if a absent; put a b\\;c; get a")));
    }

    #[test]
    fn what_is_wrong_is_told_apart() {
        for (line, code) in [
            ("frobnicate", "unknown_command"),
            ("json frobnicate", "unknown_command"),
            ("json", "bad_request"),
            ("json json status", "bad_request"),
            ("status now", "bad_request"),
            ("tail -x", "bad_request"),
            ("slots 1 2 3", "bad_request"),
            ("sessions -1", "bad_request"),
            ("get", "bad_request"),
            ("fault", "bad_request"),
            ("status 'x", "bad_request"),
            ("auth password", "bad_request"),
            ("on 2", "bad_request"),
            ("on 2 ", "bad_request"),
            ("on 0 status", "bad_request"),
            ("on 65536 status", "bad_request"),
        ] {
            let error = parse(line.as_bytes()).expect_err(line);
            assert_eq!(error.code(), code, "{line}: {error}");
            assert!(!error.to_string().contains('\n'), "{line}: {error}");
        }
    }
}
