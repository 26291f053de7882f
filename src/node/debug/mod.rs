//! The debug port: a text protocol for people, usable with `nc`.
//!
//! Each line is a command. The last line of a reply begins with `OK` or `ERR <code>`, and no other line does. The event
//! loop passes one line at a time to [`execute`]. While a data command waits for its reply ([`Session::is_waiting`]),
//! it passes none; it delivers the reply with [`answer`], and calls [`on_deadline`]. A session with `tail -f` receives
//! new events once a turn from [`follow`], unless too much of its output is unsent. One with `watch` gets changes by
//! [`show_changes`], as long as its connection has room for them. Nothing here blocks, and all output is bounded.
//!
//! * `command`: parses the commands. `views`: collects their results. `feed`: formats the event log. `report`: what this
//!   node knows for a trace. `trace`: the reports of all nodes. `reply`: formats results as text and JSON. The user
//!   documentation is `docs/debug-port.md`.
//!
//! Not here: sockets with their limits and timeouts (`server`), and how data commands go through consensus
//! (`local_client`).

mod command;
mod context;
mod feed;
mod reply;
mod report;
mod trace;
mod views;

pub use command::TRACE_EVENTS_DEFAULT;
pub(super) use command::{Command, parse_for_page};
pub use context::Context;
pub use report::report;
pub use trace::{TraceForm, join, read_report, report_command, split_reply};

use super::collector::Answer;
use super::event_log::EventLog;
use super::local_client::{self, ClusterView, LocalClient, Next, Task};
use super::rights;
use bytes::Bytes;
use command::Line;
use feed::Follower;
use serde_json::json;
use std::collections::BTreeMap;
use std::time::Duration;
use synod_client::WriteId;
use synod_engine::machine::Machine;
use synod_gateway::access::{Identity, Right, SecretHash};
use synod_gateway::command::{DataCommand, FaultCommand, Form, ParseError, render};
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_proto::wire::frame::DEBUG_REPLY_BYTES_MAX;
use synod_proto::wire::{Code, Outcome, Reply, Request, RequestOp, Secret, Served};

/// Longest command line, in bytes: a cas with the largest values and every byte escaped.
pub const LINE_BYTES_MAX: usize = 5 << 20;
/// A follower receives no events while it has this many unsent bytes. Events that it misses are counted.
pub const FOLLOW_OUTPUT_MAX_BYTES: usize = 64 * 1024;

/// Most bytes of a report as JSON, which fits a reply to another node with its last line. If the report is longer, the
/// older half of everything is left out until it fits.
const REPORT_BYTES_MAX: usize = DEBUG_REPLY_BYTES_MAX - 64;

/// The state of one debug connection.
#[derive(Debug, Default)]
pub struct Session {
    data: LocalClient,
    /// How the answer of the running data command is read.
    form: Form,
    /// Whether the running data command was prefixed with `json`.
    json: bool,
    follower: Option<Follower>,
    watch: Option<Watch>,
    /// A `trace` waits for the reports of the nodes. `true`: it was prefixed with `json`.
    trace: Option<bool>,
    /// Number of watches so far, which names the next one.
    watches: u64,
    /// Whether a first line has arrived that may be a command, so that the connection does not use another protocol.
    pub has_spoken: bool,
    /// Whether the connection closes after its output is sent.
    ended: bool,
}

/// A session that shows the changes of a range.
#[derive(Clone, Copy, Debug)]
struct Watch {
    /// The id of its request.
    request: u64,
    json: bool,
}

/// Why a node does not ask others now.
pub const TOO_MANY_QUESTIONS: &str = "too many traces and commands for other nodes are under way";
/// In the ids of requests that begin a watch. Those of data commands are lower.
const WATCH_BIT: u64 = 1 << 62;
/// In the ids of requests that end one.
const UNWATCH_BIT: u64 = 1 << 63;

/// A request of this session to its own node, with its id. Its reply must be passed to [`answer`].
pub type MachineRequest = Option<(u64, Request)>;

/// The output for each kind of follower in this turn, so that sessions at the same position share the bytes.
#[derive(Debug, Default)]
pub struct SharedOutput(BTreeMap<Follower, Bytes>);

impl Session {
    /// Whether the session cannot execute another line now.
    pub fn is_waiting(&self) -> bool {
        self.data.is_busy() || self.trace.is_some() || self.ended
    }

    /// Whether [`follow`] must be called for this session.
    pub fn follows(&self) -> bool {
        self.follower.is_some()
    }

    /// Whether the session has output without an end, which may be read as slowly as its reader likes.
    pub fn is_endless(&self) -> bool {
        self.follower.is_some() || self.watch.is_some()
    }

    /// Whether the connection must be closed after its output is sent.
    pub fn has_ended(&self) -> bool {
        self.ended
    }

    /// When [`on_deadline`] is due.
    pub fn deadline(&self) -> Option<Time> {
        self.data.deadline()
    }

    /// Ends `tail -f` or `watch`, when another line arrives or the client has closed its side. Returns the request that
    /// ends the watch.
    pub fn end_follow(&mut self, out: &mut Vec<u8>) -> MachineRequest {
        if self.is_endless() {
            reply::ok(out, "");
        }
        self.follower = None;
        let request_id = self.watch.take()?.request;
        let op = RequestOp::Unwatch { request_id };
        Some((request_id | UNWATCH_BIT, Request::without_session(op)))
    }

    /// Called when the connection has closed. Returns the request that closes its client session, if there is one.
    pub fn close(&mut self, timeout: Duration) -> MachineRequest {
        self.data.close(timeout)
    }
}

/// Executes one line, which has no line end. Returns the request to the machine that it requires. The line before must
/// have ended ([`Session::is_waiting`], [`Session::end_follow`]).
pub fn execute(context: &mut Context<'_>, session: &mut Session, line: &[u8]) -> MachineRequest {
    match command::parse(line) {
        Ok(None) => None,
        Ok(Some(Line { json, command })) => run(context, session, json, command),
        Err(error) => {
            refuse(context, &error);
            None
        }
    }
}

fn run(context: &mut Context<'_>, session: &mut Session, json: bool, command: Command) -> MachineRequest {
    if context.is_judged && !command.is_for_nodes() {
        reply::err(
            context.out,
            Code::Forbidden.name(),
            "nodes do not run this for each other",
        );
        return None;
    }
    if let Err(denied) = context.judge(rights::of_command(&command)) {
        reply::err(context.out, Code::Forbidden.name(), &denied.0);
        *context.denial = Some(denied);
        return None;
    }
    let view = match command {
        Command::Data(command @ DataCommand::Watch { .. }) => return run_watch(context, session, json, command),
        Command::Data(command) => return run_data(context, session, json, command),
        Command::Fault(fault) => {
            run_fault(context, json, fault);
            return None;
        }
        Command::Ready => {
            run_ready(context, json);
            return None;
        }
        Command::Auth { secret } => {
            run_auth(context, &secret);
            return None;
        }
        Command::Quit => {
            reply::ok(context.out, "bye");
            session.ended = true;
            return None;
        }
        Command::Follow => {
            // No output yet: the reply continues until the next line.
            let position = context.event_log.end();
            session.follower = Some(Follower { position, json });
            return None;
        }
        Command::Trace { events } => {
            (session.trace, *context.trace) = (Some(json), Some(events));
            return None;
        }
        Command::Tail { count } if !json => {
            let position = context.event_log.last(count);
            feed::write_since(context.event_log, Follower { position, json }, context.out);
            json!({})
        }
        Command::Help if !json => {
            for (form, about) in command::help() {
                reply::push_line(context.out, &format!("{form:<48}  {about}"));
            }
            json!({})
        }
        Command::Ping if !json => {
            reply::ok(context.out, "pong");
            return None;
        }
        Command::Ping => json!({ "pong": true }),
        Command::Snapshot => {
            *context.wants_snapshot = true;
            views::snapshot(context)
        }
        Command::Scrub { now } => {
            *context.wants_scrub |= now;
            views::scrub(context)
        }
        Command::Help => views::help(),
        Command::Tail { count } => feed::last_json(context.event_log, count),
        Command::Report { events, rows } if json => {
            let text = report(context, events, rows).to_text(REPORT_BYTES_MAX);
            reply::push_line(context.out, &text);
            reply::ok(context.out, "");
            return None;
        }
        Command::Report { events, rows } => report(context, events, rows).to_json(),
        Command::Status => views::status(context),
        Command::Peers => views::peers(context),
        Command::Ballots => views::ballots(context),
        Command::Slots { from, count } => views::slots(context, from, count),
        Command::Digests { from, count } => views::digests(context, from, count),
        Command::Sessions { count } => views::sessions(context, count),
        Command::Timers => views::timers(context),
        Command::Config => views::config(context.config),
        Command::Metrics => views::metrics(context),
    };
    reply::show(context.out, json, &view);
    reply::ok(context.out, "");
    None
}

fn refuse(context: &mut Context<'_>, error: &ParseError) {
    let words = match error {
        ParseError::UnknownCommand { .. } => format!("{error}; try help"),
        _ => error.to_string(),
    };
    reply::err(context.out, error.code(), &words);
}

fn run_ready(context: &mut Context<'_>, json: bool) {
    let (view, ready) = views::ready(context);
    reply::show(context.out, json, &view);
    match ready {
        true => reply::ok(context.out, ""),
        false => reply::err(context.out, synod_gateway::command::AnswerKind::NotReady.name(), ""),
    }
}

/// The connection belongs to the user with this secret from now on.
fn run_auth(context: &mut Context<'_>, secret: &Secret) {
    *context.identity = Identity::Secret(SecretHash::of(secret));
    let Some(file) = context.users else {
        return reply::ok(context.out, "this node has no users: everybody may do everything");
    };
    match (file.users().user(context.identity), context.judge(Right::User)) {
        (Some(user), _) => reply::ok(context.out, &user.name),
        (None, denied) => {
            *context.denial = denied.err();
            let words = context.denial.as_ref().map_or("", |denied| &denied.0);
            reply::err(context.out, Code::Forbidden.name(), words);
        }
    }
}

fn run_fault(context: &mut Context<'_>, json: bool, fault: FaultCommand) {
    if !context.config.allow_faults {
        return reply::err(context.out, "faults_off", "start the node with --allow-faults");
    }
    if let FaultCommand::Drop { peer, .. } | FaultCommand::Delay { peer, .. } = &fault
        && !context.peers.contains_key(peer)
    {
        let words = format!("{peer} is no peer of this node");
        return reply::err(context.out, "bad_request", &words);
    }
    if let Err(error) = context.faults.inject(context.now, fault) {
        return reply::err(context.out, "busy", &error.to_string());
    }
    let view = json!({ "faults": context.faults.names(context.now) });
    reply::show(context.out, json, &view);
    reply::ok(context.out, "");
}

fn run_data(context: &mut Context<'_>, session: &mut Session, json: bool, command: DataCommand) -> MachineRequest {
    let (task, form) = match task_of(command, context.machine.cluster_id()) {
        Ok(task) => task,
        Err(error) => {
            refuse(context, &error);
            return None;
        }
    };
    let id = match local_client::random_id() {
        Ok(id) => id,
        Err(error) => {
            reply::err(context.out, "internal", &format!("no random numbers: {error}"));
            return None;
        }
    };
    (session.json, session.form) = (json, form);
    session.data.set_cluster(ClusterView::of(context.machine, context.now));
    let timeout = context.config.request_timeout;
    let next = session.data.begin(context.now, task, timeout, id);
    handle_next(session, next, context.out)
}

/// Begins a watch at this node. The reply continues until the next line.
fn run_watch(context: &mut Context<'_>, session: &mut Session, json: bool, mut command: DataCommand) -> MachineRequest {
    command.watch_after(context.machine.state().revision().to_string());
    let op = match command.into_request_op() {
        Ok(op) => op,
        Err(error) => {
            refuse(context, &error);
            return None;
        }
    };
    session.watches += 1;
    let request = WATCH_BIT | session.watches;
    session.watch = Some(Watch { request, json });
    Some((request, Request::without_session(op)))
}

/// Shows the next changes of a watch, or why it has ended.
pub fn show_changes(session: &mut Session, request: u64, reply: &Reply, out: &mut Vec<u8>) {
    let Some(watch) = session.watch.filter(|watch| watch.request == request) else {
        return;
    };
    if let Outcome::Done(Served::Changes(changes)) = &reply.outcome {
        for change in &changes.changes {
            let line = match watch.json {
                true => render::change_json(change).to_string(),
                false => render::change_line(change),
            };
            reply::push_line(out, &line);
        }
        return;
    }
    session.watch = None;
    match &reply.outcome {
        Outcome::Done(Served::Compacted { after }) => {
            let words = format!("this node remembers the changes after revision {after}");
            reply::err(out, "compacted", &words);
        }
        Outcome::NotDone { code, detail, .. } => reply::err(out, code.name(), detail),
        Outcome::Done(_) | Outcome::Unknown { .. } => reply::err(out, "internal", "no answer to a watch"),
    }
}

/// Ends a `json trace` with the reports of the nodes. False: it is for people, and needs the joined trace.
pub fn show_reports(session: &mut Session, answers: &BTreeMap<NodeId, Answer>, out: &mut Vec<u8>) -> bool {
    if session.trace.take_if(|is_json| *is_json).is_none() {
        return false;
    }
    reply::push_line(out, &trace::reports_json(answers));
    reply::ok(out, "");
    true
}

/// Ends a `trace` with the joined trace, or with the reason why there is none.
pub fn show_trace(session: &mut Session, trace: Result<&str, &str>, out: &mut Vec<u8>) {
    session.trace = None;
    match trace {
        Ok(text) => {
            out.extend_from_slice(text.as_bytes());
            reply::ok(out, "");
        }
        Err(reason) => reply::err(out, Code::Busy.name(), reason),
    }
}

/// What a command asks of the cluster with this id.
fn task_of(command: DataCommand, cluster_id: u64) -> Result<(Task, Form), ParseError> {
    let DataCommand::Settle { token } = &command else {
        let (op, form) = command.into_request()?;
        return Ok((Task::Request(op), form));
    };
    let write: WriteId = String::from_utf8_lossy(token)
        .parse()
        .map_err(|error| ParseError::usage(format!("{}: {error}", render::quote(token))))?;
    if write.cluster != cluster_id {
        return Err(ParseError::usage(
            "the write went to another cluster, and only that one can decide it",
        ));
    }
    Ok((Task::Settle(write), Form::Plain))
}

/// Handles the reply to a request of this session. Returns the next request, if any.
pub fn answer(session: &mut Session, now: Time, request: u64, reply: &Reply, out: &mut Vec<u8>) -> MachineRequest {
    let next = session.data.on_reply(now, request, reply.clone());
    handle_next(session, next, out)
}

/// Handles the session's deadline. Returns the next request, if any.
pub fn on_deadline(session: &mut Session, machine: &Machine, now: Time, out: &mut Vec<u8>) -> MachineRequest {
    session.data.set_cluster(ClusterView::of(machine, now));
    let next = session.data.on_deadline(now);
    handle_next(session, next, out)
}

fn handle_next(session: &Session, next: Next, out: &mut Vec<u8>) -> MachineRequest {
    match next {
        Next::Ask(id, request) => Some((id, request)),
        Next::Wait => None,
        Next::End(outcome) => {
            show_outcome(session, outcome, out);
            None
        }
    }
}

/// Writes the outcome of a data command. An answer that is a no, such as `not_found`, ends in `ERR`, too.
fn show_outcome(session: &Session, outcome: Outcome, out: &mut Vec<u8>) {
    match outcome {
        Outcome::Done(served) => {
            let answer = session.form.read(served);
            if session.json {
                reply::show(out, true, &render::reply_json(&answer));
            } else {
                let lines = render::reply_lines(&answer);
                lines.iter().for_each(|line| reply::push_line(out, line));
            }
            match answer.no {
                Some(kind) => reply::err(out, kind.name(), ""),
                None => reply::ok(out, ""),
            }
        }
        Outcome::NotDone { code, detail, .. } => {
            show_failure(session.json, "not_done", code.name(), None, out);
            reply::err(out, code.name(), &detail);
        }
        Outcome::Unknown { code } => {
            let write = session.data.unknown_write();
            show_failure(session.json, "unknown", code.name(), write, out);
            let words = match write {
                Some(_) => "it may have taken effect, or may yet; settle TOKEN decides",
                None => "it may have taken effect, or may yet",
            };
            reply::err(out, code.name(), words);
        }
    }
}

fn show_failure(json: bool, class: &str, code: &str, write: Option<WriteId>, out: &mut Vec<u8>) {
    let mut view = json!({ "outcome": class });
    if json {
        view["code"] = code.into();
    }
    if let Some(write) = write {
        view["token"] = write.to_string().into();
    }
    reply::show(out, json, &view);
}

/// The new events for a session with `tail -f`. Called once a turn.
pub fn follow(session: &mut Session, event_log: &EventLog, fed: &mut SharedOutput) -> Option<Bytes> {
    let follower = session.follower.as_mut()?;
    let before = *follower;
    follower.position = event_log.end();
    if before == *follower {
        return None;
    }
    let write = || {
        let mut out = Vec::new();
        feed::write_since(event_log, before, &mut out);
        Bytes::from(out)
    };
    Some(fed.0.entry(before).or_insert_with(write).clone())
}
