//! Runs the commands of the debug port, one at a time, and collects their output.

use super::command::{self, Command, Line};
use super::feed::{self, Follower};
use super::report::{election_report, report};
use super::{entries, relay, reply, top, views};
use crate::access::{Identity, Right, SecretHash};
use crate::cluster::TOO_MANY_QUESTIONS;
use crate::cluster::collector::Answer;
use crate::cluster::trace::{self, TraceForm};
use crate::context::{Context, Cost};
use crate::host::Node;
use crate::kept_replies::Occasion;
use crate::limits::ANSWER_HEAD_BYTES;
use crate::local_client::{ClusterView, LocalClient, LocalStep, Task};
use crate::monitor::event_log::Position;
use crate::reply_size::expected_bytes;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use synod_client::WriteId;
use synod_command::text::escape::push_line;
use synod_command::{AnswerKind, DataCommand, FaultCommand, Form, ParseError, render};
use synod_engine::input::TurnInput;
use synod_engine::machine::Input;
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_proto::kv::{Query, RangeContent};
use synod_proto::wire::frame::DEBUG_REPLY_BYTES_MAX;
use synod_proto::wire::message::ErrorCode;
use synod_proto::wire::{Code, Outcome, Reply, Request, RequestOp, Secret, Served};

/// Size limit of a report as JSON, so that it fits a reply to another node together with its last line. A longer report
/// loses the older half of everything until it fits.
const REPORT_BYTES_MAX: usize = DEBUG_REPLY_BYTES_MAX - 64;
/// An escaped value has at most this many bytes for each of its own.
const TEXT_FACTOR: usize = 4;
/// This bit is set in the ids of requests that begin a watch. The ids of data commands are lower.
const WATCH_BIT: u64 = 1 << 62;
/// This bit is set in the ids of requests that end a watch.
const UNWATCH_BIT: u64 = 1 << 63;

/// The command that is running, and its output so far.
#[derive(Debug, Default)]
pub(crate) struct Interpreter {
    /// The owner takes this out after each call.
    pub(crate) out: Vec<u8>,
    pub(super) has_quit: bool,
    /// Whether the running command was prefixed with `json`.
    json: bool,
    data: LocalClient,
    /// How the answer of the running data command is read.
    form: Form,
    /// The memory that each attempt of that command reserves for its reply.
    pub(super) reply_bytes: usize,
    follower: Option<Follower>,
    /// The request id of the running `watch`.
    watch: Option<u64>,
    /// Number of watches so far, which names the next one.
    watches: u64,
    /// A `trace` waits for the reports of the nodes.
    is_tracing: bool,
    /// An `on` waits for the other node's reply.
    relay: Option<relay::Relay>,
}

impl Interpreter {
    /// Whether the next line must wait.
    pub(crate) fn is_waiting(&self) -> bool {
        self.data.is_busy() || self.is_tracing || self.relay.is_some()
    }

    /// Whether output continues until the next line.
    pub(super) fn is_endless(&self) -> bool {
        self.follower.is_some() || self.watch.is_some()
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        self.data.deadline()
    }

    /// Ends `tail -f` or `watch`.
    pub(super) fn end_follow(&mut self, context: &mut Context<'_>) {
        if self.is_endless() {
            reply::ok(&mut self.out, "");
        }
        if self.follower.take().is_some() {
            context.shared.followers.remove(&context.client.id);
        }
        if let Some(request_id) = self.watch.take() {
            let request = Request::without_session(RequestOp::Unwatch { request_id });
            context.admit(request_id | UNWATCH_BIT, request, Cost::SMALL);
        }
    }

    /// Frees the replies that the cluster keeps for the commands of this connection.
    pub(crate) fn close(&mut self, context: &mut Context<'_>) {
        context.release(self.data.release(Occasion::ShortConnectionCloses));
    }

    /// Executes one line, which has no line end. The previous command must have ended.
    pub(crate) fn execute(&mut self, context: &mut Context<'_>, node: &Node<'_>, line: &[u8]) {
        let Line { json, command } = match command::parse(line) {
            Ok(Some(line)) => line,
            Ok(None) => return,
            Err(error) => return self.refuse(&error),
        };
        if context.client.remote.is_none() && !command.is_for_nodes() {
            return reply::err(
                &mut self.out,
                Code::Forbidden.name(),
                "this command cannot be relayed: it needs a direct connection to the node",
            );
        }

        if !command.is_public()
            && let Err(why) = context.check_debug_channel()
        {
            reply::err(&mut self.out, ErrorCode::NotAllowed.name(), &why);
            return context.log_denial(&format!("debug port: {why}"));
        }

        self.json = json;
        if self.authorize(context, command.right())
            && let Some(view) = self.run(context, node, command)
        {
            reply::show(&mut self.out, json, &view);
            reply::ok(&mut self.out, "");
        }
    }

    /// Returns whether the user has this right, and otherwise says and logs why not.
    fn authorize(&mut self, context: &mut Context<'_>, needed: Right<'_>) -> bool {
        let Err(denied) = context.authorize(needed) else {
            return true;
        };
        reply::err(&mut self.out, denied.code.name(), &denied.reason);
        context.log_denial(&format!("debug port: {denied}"));
        false
    }

    /// Runs an authorized command. Returns its result if the caller is to show that, followed by `OK`. `None`: the
    /// command writes its reply itself, now or later.
    fn run(&mut self, context: &mut Context<'_>, node: &Node<'_>, command: Command) -> Option<Value> {
        let json = self.json;
        let event_log = &context.shared.monitor.event_log;
        match command {
            Command::Status => return Some(context.status(node)),
            Command::Peers => return Some(views::peers(context, node)),
            Command::Ballots => return Some(views::ballots(node)),
            Command::Slots { from, count } => return Some(views::slots(node, from, count)),
            Command::Digests { from, count } => return Some(views::digests(node, from, count)),
            Command::Entries { from, last } => entries::show(&mut self.out, json, context, node, from, last),
            // An archiver reports that it is up to date. The time is kept for the metrics.
            Command::Archived => {
                let unix_s = context.unix_us() / 1_000_000;
                context.shared.monitor.metrics.archive_unix_s = unix_s;
                return Some(json!({ "unix_s": unix_s }));
            }
            Command::Sessions { count } => return Some(views::sessions(node, count)),
            Command::Top => return Some(json!(top::view(context))),
            Command::Timers => return Some(views::timers(context, node)),
            Command::Config => return Some(views::config(context, node)),
            Command::Metrics => return Some(views::metrics(context, node)),
            Command::Ping if json => return Some(json!({ "pong": true })),
            Command::Ping => reply::ok(&mut self.out, "pong"),
            Command::Help if json => return Some(views::help()),
            Command::Help => {
                for (form, about) in command::help() {
                    push_line(&mut self.out, &format!("{form:<48}  {about}"));
                }
                reply::ok(&mut self.out, "");
            }
            Command::Tail { count } if json => return Some(feed::last_json(event_log, count)),
            Command::Tail { count } => {
                let position = event_log.last(count);
                feed::write_since(event_log, Follower { position, json }, &mut self.out);
                reply::ok(&mut self.out, "");
            }
            Command::TailAfter { seen } => {
                let position = Position::default().plus(seen);
                feed::write_since(event_log, Follower { position, json }, &mut self.out);
                return Some(json!({ "next": event_log.count() }));
            }
            Command::On { node: to, line } => match relay::begin(context, node, to, &line) {
                Ok(relay) => self.relay = Some(relay),
                Err((code, message)) => reply::err(&mut self.out, code, &message),
            },
            Command::Report { events, rows } if json => {
                push_line(&mut self.out, &report(context, node, events, rows).into_text(REPORT_BYTES_MAX));
                reply::ok(&mut self.out, "");
            }
            Command::Report { events, rows } => return Some(report(context, node, events, rows).to_json()),
            Command::ElectionReport => return Some(election_report(context, node).to_json()),
            Command::Snapshot => {
                context.shared.inputs.push(TurnInput::TakeSnapshot);
                return Some(views::snapshot(context, node));
            }
            Command::Scrub { now } => {
                context.shared.inputs.extend(now.then_some(TurnInput::Scrub));
                return Some(views::scrub(context));
            }
            Command::Follow => {
                let position = event_log.end();
                self.follower = Some(Follower { position, json });
                context.shared.followers.insert(context.client.id);
            }
            Command::Trace { events } => {
                if context.ask_for_reports(node, events, false) {
                    self.is_tracing = true;
                } else {
                    self.show_trace(Err(TOO_MANY_QUESTIONS));
                }
            }
            Command::Quit => {
                reply::ok(&mut self.out, "bye");
                self.has_quit = true;
            }
            Command::Du(query) => match query.answer(context, node.machine) {
                Ok(page) => return Some(page),
                Err((code, message)) => reply::err(&mut self.out, code.name(), &message),
            },
            Command::Ready => self.ready(context, node),
            Command::Auth { secret } => self.authenticate(context, &secret),
            Command::Fault(fault) => return self.inject(context, node, fault),
            Command::Data(command @ DataCommand::Watch { .. }) => self.watch(context, node, command),
            Command::Data(command) => self.begin(context, node, command),
        }
        None
    }

    fn refuse(&mut self, error: &ParseError) {
        let message = match error {
            ParseError::UnknownCommand { verb } => format!("{error}; try {}", command::instead_of(verb)),
            _ => error.to_string(),
        };
        reply::err(&mut self.out, error.code(), &message);
    }

    fn ready(&mut self, context: &Context<'_>, node: &Node<'_>) {
        let (view, is_ready) = views::ready(context, node);
        reply::show(&mut self.out, self.json, &view);
        if is_ready {
            reply::ok(&mut self.out, "");
        } else {
            reply::err(&mut self.out, AnswerKind::NotReady.name(), "");
        }
    }

    /// The connection belongs to the user with this secret from now on.
    fn authenticate(&mut self, context: &mut Context<'_>, secret: &Secret) {
        context.client.identity = Identity::Secret(SecretHash::of(secret));
        if self.authorize(context, Right::User) {
            let name = context.user().map_or("this node has no users: everybody may do everything", |user| &user.name);
            reply::ok(&mut self.out, name);
        }
    }

    /// Injects a fault, and returns the list of active faults. `None`: it was refused, and the error is written
    /// already.
    fn inject(&mut self, context: &mut Context<'_>, node: &Node<'_>, fault: FaultCommand) -> Option<Value> {
        if !context.shared.config.allow_faults {
            reply::err(&mut self.out, "faults_off", "start the node with --allow-faults");
            return None;
        }

        let (code, message) = match fault {
            FaultCommand::Drop { peer, .. } | FaultCommand::Delay { peer, .. }
                if !node.host.peers().contains_key(&peer) =>
            {
                ("bad_request", format!("{peer} is not a peer of this node"))
            }
            fault => match context.shared.faults.inject(context.now, fault) {
                Ok(()) => return Some(json!({ "faults": context.shared.faults.names(context.now) })),
                Err(error) => ("busy", error.to_string()),
            },
        };
        reply::err(&mut self.out, code, &message);
        None
    }

    /// Begins a data command.
    fn begin(&mut self, context: &mut Context<'_>, node: &Node<'_>, mut command: DataCommand) {
        if let Some(prefix) = context.lease_prefix() {
            command.place_lease(prefix);
        }
        command.name_lease(|| context.shared.random_id() as u64);
        let (task, form) = match task_of(command, node.machine.identity().cluster_id()) {
            Ok(task) => task,
            Err(error) => return self.refuse(&error),
        };

        self.form = form;
        self.reply_bytes = match &task {
            Task::Request(op) => TEXT_FACTOR * expected_bytes(op, Some(node.machine.state())),
            Task::Settle(_) => ANSWER_HEAD_BYTES,
        };

        self.data.set_cluster(ClusterView::of(node.machine, context.now));
        self.data.keep_unknown_writes();
        let timeout = context.shared.config.request_timeout;
        let next = self.data.begin(context.clocks(), task, timeout, || context.shared.random_id());
        self.go_on(context, next);
    }

    pub(crate) fn on_reply(&mut self, context: &mut Context<'_>, request: u64, reply: Reply) {
        let next = self.data.on_reply(context.clocks(), request, reply);
        self.go_on(context, next);
    }

    pub(crate) fn on_deadline(&mut self, context: &mut Context<'_>, node: &Node<'_>) {
        self.data.set_cluster(ClusterView::of(node.machine, context.now));
        let next = self.data.on_deadline(context.clocks());
        self.go_on(context, next);
    }

    fn go_on(&mut self, context: &mut Context<'_>, next: LocalStep) {
        match next {
            LocalStep::Ask(id, request) => context.admit(id, request, Cost::reserving(self.reply_bytes)),
            LocalStep::Wait => {}
            LocalStep::End(outcome) => {
                context.release(self.data.release(Occasion::Answered));
                self.show_outcome(outcome);
            }
        }
    }

    /// Writes the outcome of a data command. A negative answer, such as `not_found`, ends in `ERR`, too.
    fn show_outcome(&mut self, outcome: Outcome) {
        let out = &mut self.out;
        match outcome {
            Outcome::Done(served) => {
                let answer = self.form.read(served);
                if self.json {
                    reply::show(out, true, &render::reply_json(&answer));
                } else {
                    let lines = render::reply_lines(&answer);
                    for line in &lines {
                        push_line(out, line);
                    }
                }

                match answer.no {
                    Some(kind) => reply::err(out, kind.name(), ""),
                    None => reply::ok(out, ""),
                }
            }
            Outcome::NotDone { code, detail, .. } => {
                show_failure(self.json, "not_done", code.name(), None, out);
                reply::err(out, code.name(), &detail);
            }
            Outcome::Unknown { code } => {
                let write = self.data.unknown_write();
                show_failure(self.json, "unknown", code.name(), write, out);
                let words = match write {
                    Some(_) => "it may have taken effect, or may yet; settle TOKEN decides",
                    None => "it may have taken effect, or may yet",
                };
                reply::err(out, code.name(), words);
            }
        }
    }

    /// Begins a watch of this node's own state, wherever the leader is.
    fn watch(&mut self, context: &mut Context<'_>, node: &Node<'_>, mut command: DataCommand) {
        command.watch_after(node.machine.state().revision().to_string());
        let (op, _) = match command.into_request() {
            Ok(request) => with_types(request),
            Err(error) => return self.refuse(&error),
        };
        self.watches += 1;
        let request = *self.watch.insert(WATCH_BIT | self.watches);
        context.admit(request, Request::without_session(op), Cost::SMALL);
        let id = context.request_id(request);
        context.shared.inputs.push(Input::PinWatch { id }.into());
    }

    /// Shows the next changes of a watch, or why it has ended.
    pub(super) fn show_changes(&mut self, request: u64, reply: &Reply) {
        let out = &mut self.out;
        if self.watch != Some(request) {
            return;
        }

        if let Outcome::Done(Served::Changes(changes)) = &reply.outcome {
            for change in &changes.changes {
                let line = if self.json {
                    render::typed_change_json(change).to_string()
                } else {
                    render::typed_change_line(change)
                };
                push_line(out, &line);
            }
            return;
        }

        self.watch = None;
        match &reply.outcome {
            Outcome::Done(Served::Compacted { after }) => {
                let words = format!("this node remembers the changes after revision {after}");
                reply::err(out, "compacted", &words);
            }
            Outcome::NotDone { code, detail, .. } => reply::err(out, code.name(), detail),
            Outcome::Done(_) | Outcome::Unknown { .. } => reply::err(out, "internal", "unexpected reply to a watch"),
        }
    }

    /// Handles the answers of other nodes. `on` ends with the node's reply, and `json trace` with the reports. For a
    /// plain or redacted `trace`, the reports are first passed to the joiner.
    pub(crate) fn on_answers(&mut self, context: &mut Context<'_>, answers: BTreeMap<NodeId, Answer>) {
        let redactor = context.redactor();
        let form = if self.json { TraceForm::Reports } else { TraceForm::Text };
        if let Some(relay) = self.relay.take() {
            for answer in answers.values() {
                relay::show(&mut self.out, &relay, answer);
            }
        } else if self.json && redactor.is_none() {
            push_line(&mut self.out, &trace::reports_json(&answers));
            self.show_trace(Ok(""));
        } else if !context.shared.queries.joiner.begin(context.client.id, answers, form, redactor) {
            self.show_trace(Err(TOO_MANY_QUESTIONS));
        }
    }

    /// Ends `trace` with the joined trace, or with the reason why there is none.
    pub(crate) fn show_trace(&mut self, trace: Result<&str, &str>) {
        self.is_tracing = false;
        match trace {
            Ok(text) => {
                self.out.extend_from_slice(text.as_bytes());
                reply::ok(&mut self.out, "");
            }
            Err(reason) => reply::err(&mut self.out, Code::Busy.name(), reason),
        }
    }

    /// Sends the new events for `tail -f`.
    pub(super) fn follow(&mut self, context: &mut Context<'_>) {
        let event_log = &context.shared.monitor.event_log;
        let Some(follower) = self.follower.as_mut().filter(|follower| follower.position != event_log.end()) else {
            return;
        };
        let events = context.shared.feeds.entry((follower.position, follower.json)).or_insert_with(|| {
            let mut out = Vec::new();
            feed::write_since(event_log, *follower, &mut out);
            out.into()
        });
        follower.position = event_log.end();
        context.client.buffers.output.push(events.clone());
    }
}

/// What a command asks of the cluster with this id.
fn task_of(command: DataCommand, cluster_id: u64) -> Result<(Task, Form), ParseError> {
    let DataCommand::Settle { token } = &command else {
        let (op, form) = with_types(command.into_request()?);
        return Ok((Task::Request(op), form));
    };
    let write: WriteId = String::from_utf8_lossy(token)
        .parse()
        .map_err(|error| ParseError::usage(format!("{}: {error}", render::quote(token))))?;
    if write.cluster != cluster_id {
        return Err(ParseError::usage("the write went to another cluster, and only that one can decide it"));
    }
    Ok((Task::Settle(write), Form::Plain))
}

/// Makes `list --values` and `watch` name the types of collections.
fn with_types(request: (RequestOp, Form)) -> (RequestOp, Form) {
    match request {
        (RequestOp::Query(Query::Range(range)), _) if range.content == RangeContent::Values => {
            (RequestOp::Query(Query::Range(range.with_types())), Form::Typed)
        }
        (RequestOp::Watch { range, after }, form) => {
            let range = range.with_types();
            (RequestOp::Watch { range, after }, form)
        }
        other => other,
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
