//! The JSON API over HTTP. `docs/http.md` describes it for users, and `openapi.json` for tools.
//!
//! A connection carries one request after another, and each names its own user. A request becomes a [`Call`], whose
//! operations run through the connection's local client. A watch keeps its connection until one of them ends.
//!
//! * `request`, `body`: from bytes to a request. `routes`, `arguments`: from a request to a call.
//! * `keys`, `list`, `elements`, `removal`, `txn`, `leases`, `locks`, `members`, `sizes`, `watch`: the calls.
//! * `idempotency`, `ticket`: writes that run once, however often they are sent.
//! * `search`: which keys a list with `contains` shows.
//! * `response`, `json`: the bytes of responses and errors.
//!
//! The [rules for browsers](super::http::request) apply. In addition, a foreign page can send only GET and a POST of a form
//! without asking first. GET changes nothing, and every POST must be JSON (`api-post-is-json`). No value is served as HTML.

mod arguments;
mod at;
mod body;
mod call;
mod elements;
mod idempotency;
mod json;
mod keys;
mod leases;
mod list;
mod locks;
mod members;
mod removal;
mod request;
mod response;
mod routes;
mod search;
mod sizes;
#[cfg(test)]
mod tests;
mod ticket;
mod txn;
mod watch;

pub(super) use request::is_for_api;
pub(super) use response::refusal_when_off;
pub use routes::check_request;
pub use ticket::FIRST_TICKET_NUMBER;

use super::http::request::Hosts;
use super::http::{HttpSession, known_hosts, user_header};
use super::wrong_port::dismiss_redis_client;
use crate::access::policy::NOT_CAUGHT_UP;
use crate::access::{Access, Identity, Right};
use crate::audit;
use crate::budget::Pressure;
use crate::client::{Client, Limits, State};
use crate::context::{Context, Cost};
use crate::host::Node;
use crate::kept_replies::Occasion;
use crate::limits::{
    API_IDLE_TIMEOUT, CLIENT_ANSWERS_CROWDED_BYTES, CLIENT_OUTPUT_LOW_BYTES, HTTP_TIMEOUT, SMALL_ANSWER_BYTES,
};
use crate::local_client::{ClusterView, LocalClient, LocalStep, Task};
use crate::port::Port;
use crate::reply_size::expected_bytes;
use crate::session::{ProtocolSession, Step};
use crate::shared::Shared;
use bytes::{Buf, Bytes};
use call::{Call, CallStep, Facts};
use idempotency::Idempotency;
use request::Head;
use response::{ApiError, Delivery, Response};
use routes::Received;
use std::time::Duration;
use synod_client::ClusterId;
use synod_paxos::time::Time;
use synod_proto::kv::{KeyChange, Range, RangeContent};
use synod_proto::versions::Capability;
use synod_proto::wire::message::ErrorCode;
use synod_proto::wire::{Code, Outcome, RefusalCause, Reply, Request, RequestOp, Served};
use watch::Stream;

/// The request id of a connection's watch. The local client counts from 1.
const WATCH_ID: u64 = 1 << 52;
/// The request id of the watch for a call that waits. It differs from [`WATCH_ID`], so that its late replies cannot
/// reach the watch of a later request.
const WAIT_ID: u64 = WATCH_ID + 1;
/// The id of the request that ends the watch of a waiting call. Its reply is ignored.
const UNWATCH_ID: u64 = WATCH_ID + 2;

/// One connection.
#[derive(Debug)]
struct ApiSession {
    /// Whether the connection came through the debug port, which takes one HTTP request on each.
    is_on_debug_port: bool,
    /// Whether the connection exceeds `--max-connections`, and so gets only an error.
    is_surplus: bool,
    /// The host names of this node, from the first request on.
    hosts: Option<Hosts>,
    local_client: LocalClient,
    phase: Phase,
    /// How the response to the current request is sent.
    delivery: Delivery,
    /// The end of the wait for the next request, for the first reply to a watch, or of a call.
    until: Time,
    /// How long the current request has waited to be read.
    waited: Duration,
    /// Memory that each attempt of the current operation reserves for its reply.
    reply_bytes: usize,
}

#[derive(Debug)]
enum Phase {
    /// The input holds no complete head.
    Idle,
    /// The input begins with an accepted head, and its body is incomplete.
    Receiving(Received),
    /// An operation of a call is under way.
    Running(Running),
    /// A call waits for the removal of a key.
    Waiting(Running),
    Watching(Stream),
}

#[derive(Debug)]
struct Running {
    call: Box<dyn Call>,
    /// From the request's `Idempotency-Key`.
    name: Option<Idempotency>,
    is_write: bool,
}

impl Running {
    fn refusal(&self, code: Code, cause: Option<RefusalCause>, detail: &str) -> Option<ApiError> {
        self.name?.refusal(code, cause, detail)
    }
}

impl ProtocolSession for ApiSession {
    fn on_input(&mut self, context: &mut Context<'_>, node: &Node<'_>) -> Step {
        match std::mem::replace(&mut self.phase, Phase::Idle) {
            Phase::Idle => self.read_head(context, node),
            Phase::Receiving(received) => self.read_body(context, node, received),
            // While a request is open, the socket is read only for a watch or a wait, to notice when the client leaves.
            phase @ (Phase::Running(_) | Phase::Waiting(_) | Phase::Watching(_)) => {
                self.phase = phase;
                context.client.buffers.discard_input();
                Step::NeedsInput
            }
        }
    }

    fn needs_input(&self) -> bool {
        true
    }

    fn must_pause(&self, client: &Client, pressure: Pressure) -> bool {
        match (&self.phase, pressure) {
            (Phase::Watching(_), _) => false,
            (Phase::Waiting(_), _) => !client.buffers.input.is_empty(), // that is the next request
            (Phase::Running(_), _) | (_, Pressure::Full) => true,
            (_, Pressure::High) => client.unsent_bytes() > CLIENT_ANSWERS_CROWDED_BYTES,
            (_, Pressure::Low) => client.is_output_high(),
        }
    }

    fn is_waiting(&self, _: &Client) -> bool {
        matches!(self.phase, Phase::Running(_))
    }

    fn refusal(&self, code: ErrorCode, detail: &str) -> Bytes {
        let error = match code {
            // Send no error, because it would end up after, or inside, a response that the client has not read.
            ErrorCode::SlowReader => return Bytes::new(),
            _ if !matches!(self.phase, Phase::Idle | Phase::Receiving(_)) => return Bytes::new(),
            ErrorCode::TooSlow => ApiError::too_slow(),
            _ => ApiError::bad_request(detail),
        };
        Response::from(error).last_bytes()
    }

    fn on_reply(&mut self, context: &mut Context<'_>, request: u64, reply: Reply) {
        let is_final = match (&self.phase, &reply.outcome) {
            (Phase::Running(running), Outcome::NotDone { code, cause, detail, .. }) => {
                running.refusal(*code, *cause, detail).is_some()
            }
            _ => false,
        };
        let next = match self.local_client.on_reply(context.clocks(), request, reply) {
            LocalStep::Wait if is_final => self.local_client.accept_refusal(),
            next => next,
        };
        self.follow(context, next);
    }

    fn on_reply_dropped(&mut self, bytes: usize) {
        self.reply_bytes = bytes;
    }

    fn on_changes(&mut self, context: &mut Context<'_>, request: u64, reply: Reply) {
        match (&mut self.phase, request, reply.outcome) {
            (Phase::Watching(stream), WATCH_ID, outcome) => stream.on_reply(context, outcome),
            (Phase::Waiting(_), WAIT_ID, Outcome::Done(Served::Changes(report))) => {
                if let Some(removal) = report.changes.iter().find(|change| change.value.is_none()) {
                    self.wake(context, Ok(Some(removal)));
                }
            }
            (Phase::Waiting(_), WAIT_ID, Outcome::NotDone { code, detail, .. }) => {
                self.wake(context, Err(ApiError::of_code(code, detail)));
            }
            (Phase::Waiting(_), WAIT_ID, _) => self.wake(context, Ok(None)), // the history was compacted
            _ => {}
        }
    }

    fn on_written(&mut self, context: &mut Context<'_>) {
        self.read_values(context);
    }

    fn deadline(&self) -> Option<Time> {
        match &self.phase {
            Phase::Idle | Phase::Waiting(_) => Some(self.until),
            Phase::Receiving(_) => None, // the deadline of an unfinished request applies
            Phase::Running(_) => self.local_client.deadline(),
            Phase::Watching(_) if self.local_client.is_busy() => self.local_client.deadline(),
            Phase::Watching(stream) => (!stream.has_begun()).then_some(self.until),
        }
    }

    fn on_deadline(&mut self, context: &mut Context<'_>, node: &Node<'_>) {
        // The request may have waited for this node to get its cluster.
        self.delivery.cluster = cluster_of(node);

        match &mut self.phase {
            Phase::Running(_) => {
                self.local_client.set_cluster(ClusterView::of(node.machine, context.now));
                let next = self.local_client.on_deadline(context.clocks());
                self.follow(context, next);
            }
            Phase::Waiting(_) => self.wake(context, Ok(None)),
            Phase::Watching(stream) if self.local_client.is_busy() => {
                stream.delivery.cluster = self.delivery.cluster;
                let next = self.local_client.on_deadline(context.clocks());
                self.follow(context, next);
            }
            Phase::Watching(stream) => stream.end(context, ApiError::of_code(Code::Busy, String::new())),
            Phase::Idle | Phase::Receiving(_) => {
                let buffers = &context.client.buffers;
                let is_silent = !buffers.is_suspended() && buffers.input.is_empty() && buffers.is_flushed();
                if is_silent {
                    context.close();
                } else {
                    // The client waits for memory, or a request or response is on its way, with a deadline of its own.
                    self.until = context.now + HTTP_TIMEOUT;
                }
            }
        }
    }

    fn on_close(&mut self, context: &mut Context<'_>) {
        context.release(self.local_client.release(Occasion::ShortConnectionCloses));
    }

    fn limits(&self) -> Limits {
        Limits { typed_bytes: 0, linger: HTTP_TIMEOUT, counts_while_lingering: true, ..Limits::TEXT }
    }
}

/// The session for a connection, and the port whose limit it counts towards.
///
/// A connection beyond the limit is read too, because the form of its refusal depends on the request. It counts among
/// the few connections of [`Port::Http`], where a new one closes the oldest.
pub(super) fn open(
    shared: &mut Shared,
    client: &mut Client,
    is_on_debug_port: bool,
    now: Time,
) -> (Port, Box<dyn ProtocolSession>) {
    let is_surplus = shared.connections(Port::Api).len() >= shared.config.max_connections;
    if is_surplus {
        shared.monitor.refuse_connection(&client.address(), &format!("the {} port is at its limit", Port::Api), now);
    }

    client.buffers.keep_input();
    let session = ApiSession {
        is_on_debug_port,
        is_surplus,
        hosts: None,
        local_client: LocalClient::default(),
        phase: Phase::Idle,
        delivery: Delivery::LAST,
        waited: Duration::ZERO,
        reply_bytes: 0,
        until: now + if is_surplus { HTTP_TIMEOUT } else { API_IDLE_TIMEOUT },
    };
    (if is_surplus { Port::Http } else { Port::Api }, Box::new(session))
}

/// The node's cluster. `None`: it is not founded, so its id may still change.
fn cluster_of(node: &Node<'_>) -> Option<ClusterId> {
    let identity = node.machine.identity();
    if identity.is_founded() { ClusterId::new(identity.cluster_id()) } else { None }
}

/// Refuses a request of `bytes` bytes before its body has arrived, if the node cannot take one so long now.
/// `is_named`: the request has an idempotency key.
fn check_long_body(node: &Node<'_>, bytes: usize, is_named: bool) -> Result<(), ApiError> {
    match node.machine.clients().check_long_request(bytes) {
        // Without the body, the node cannot tell whether this is a retry of a write that has run. So the outcome is
        // unknown.
        Err(Outcome::NotDone { code, detail, .. }) if is_named => {
            let advice = "an earlier request with this Idempotency-Key may have run, so repeat it later or elsewhere";
            Err(ApiError::unknown(code, &format!("{detail}; {advice}")))
        }
        Err(Outcome::NotDone { code, detail, .. }) => Err(ApiError::of_code(code, detail)),
        _ => Ok(()),
    }
}

impl ApiSession {
    /// Parses the head of the next request, and goes on to its body or refuses it. A probe hands the connection over
    /// to an [`HttpSession`].
    fn read_head(&mut self, context: &mut Context<'_>, node: &Node<'_>) -> Step {
        if context.client.buffers.input.is_empty() {
            return self.await_rest(context, 0);
        }
        if dismiss_redis_client(context, Port::Api) {
            return Step::NeedsInput;
        }

        // The head borrows the input, and `accept` needs the whole context. So the input is taken out meanwhile.
        let input = std::mem::take(&mut context.client.buffers.input);
        let hosts = self.hosts.get_or_insert_with(|| known_hosts(context, node));
        let accepted = match request::parse(&input, hosts) {
            Ok(None) => Ok(None),
            Ok(Some(head)) if head.is_probe() && !self.is_surplus => {
                context.client.buffers.input = input;
                return Step::Become(Port::Http, Box::new(HttpSession::new(true, context.now)));
            }
            Ok(Some(head)) => self.accept(context, node, &head, input.len()).map(Some),
            Err(error) => {
                // The head is malformed, so the start of the next request cannot be found. The connection closes after
                // the response.
                self.delivery = Delivery::LAST;
                Err((error, 0))
            }
        };
        context.client.buffers.input = input;

        match accepted {
            Ok(None) => self.await_rest(context, 0),
            Ok(Some(received)) => self.read_body(context, node, received),
            Err((error, head_bytes)) => {
                context.client.buffers.input.advance(head_bytes);
                context.client.buffers.frame_taken();
                self.respond(context, error.into());
                Step::Taken
            }
        }
    }

    /// Decides about a request before its body is read, so that a stranger cannot make the node hold one.
    ///
    /// # Errors
    /// The refusal, and the size of the head.
    fn accept(
        &mut self,
        context: &mut Context<'_>,
        node: &Node<'_>,
        head: &Head<'_>,
        input_bytes: usize,
    ) -> Result<Received, (ApiError, usize)> {
        self.delivery = head.delivery;
        self.delivery.is_last |= self.is_on_debug_port;
        self.delivery.cluster = cluster_of(node);
        if self.is_surplus {
            self.delivery.is_last = true;
            return Err((ApiError::too_many_connections(), head.bytes));
        }

        let accepted = head
            .check_cluster(self.delivery.cluster)
            .and_then(|()| self.authenticate(context, head, input_bytes))
            .and_then(|()| routes::resolve(head));
        match &accepted {
            Ok(_) if head.expects_continue => context.client.buffers.output.push_copy(response::CONTINUE),
            Ok(_) => {}
            // The body stays unread, so the next request could not be found. Close the connection after the response.
            Err(_) => self.delivery.is_last |= head.has_body(),
        }
        accepted.map_err(|error| (error, head.bytes))
    }

    /// Finds the user of a request. A proxy may send the requests of several users on one connection.
    fn authenticate(&mut self, context: &mut Context<'_>, head: &Head<'_>, input_bytes: usize) -> Result<(), ApiError> {
        // Check that the channel is secure enough. The debug port is exempt if there are users, because on loopback it
        // takes a secret without TLS. Without users, only a certificate protects the data, so the check applies there
        // too.
        if (!self.is_on_debug_port || context.shared.access.is_open())
            && let Err(why) = context.check_channel()
        {
            self.delivery.is_last = true;
            return Err(ApiError::needs_tls(&why));
        }

        if context.shared.access.is_open() {
            return Ok(());
        }

        let identity = head.identity();
        let previous = std::mem::replace(&mut context.client.identity, identity.clone().unwrap_or_default());
        context.client.identify_by_certificate();
        if previous != context.client.identity {
            let Shared { traffic, access, .. } = &mut *context.shared;
            traffic.on_user_change(context.client, &previous, access, input_bytes, context.now);
        }

        // A node that does not know its users lets a certificate diagnose it, for which this API has no call.
        if matches!(context.shared.access, Access::Unknown) {
            return Err(ApiError::of_code(Code::NoQuorum, NOT_CAUGHT_UP.into()));
        }

        let denied = match (identity, context.authorize(Right::User)) {
            (Some(_), Ok(())) => return Ok(()),
            (Some(_), Err(denied)) if !denied.is_final() => {
                context.log_denial(&format!("HTTP: {denied}"));
                self.delivery.is_last = true;
                return Err(ApiError::of_code(denied.code, denied.reason));
            }
            (None, _) => "the bearer token is not a secret that `synod user add` has made".into(),
            (Some(_), Err(_)) if context.client.identity == Identity::Nobody => {
                "this needs a user: send the header Authorization: Bearer SECRET".into()
            }
            (Some(_), Err(denied)) => denied.reason,
        };

        context.log_denial(&format!("HTTP: {denied}"));
        self.delivery.is_last = true;
        Err(ApiError::unauthorized(denied))
    }

    /// Begins the request if its body is complete, and otherwise waits for the rest.
    fn read_body(&mut self, context: &mut Context<'_>, node: &Node<'_>, mut received: Received) -> Step {
        let buffers = &mut context.client.buffers;
        let taken = received.body.take(&mut buffers.input, received.head_bytes).and_then(|body| {
            // Refuse a long body early if the node has no memory for it. Check only once per body: when `missing` is
            // set, the memory for a body of known length is already reserved.
            if body.is_none() && buffers.missing() == 0 {
                let bytes = buffers.input.len() + received.body.missing(buffers.input.len() - received.head_bytes);
                check_long_body(node, bytes, received.name.is_some())?;
            }
            Ok(body)
        });

        match taken {
            Ok(Some(body)) => {
                buffers.frame_taken();
                self.begin(context, node, received, body);
            }
            Ok(None) => {
                let missing = received.body.missing(buffers.input.len() - received.head_bytes);
                self.phase = Phase::Receiving(received);
                return self.await_rest(context, missing);
            }
            Err(error) => {
                self.delivery.is_last = true;
                self.respond(context, error.into());
            }
        }
        Step::Taken
    }

    fn await_rest(&mut self, context: &mut Context<'_>, missing: usize) -> Step {
        if context.client.has_input_ended && !context.client.buffers.input.trim_ascii().is_empty() {
            self.delivery = Delivery::LAST;
            self.respond(context, ApiError::bad_request("the request is incomplete").into());
        }
        context.client.buffers.end_read(context.now, missing);
        Step::NeedsInput
    }

    /// Begins the call of a complete request.
    fn begin(&mut self, context: &mut Context<'_>, node: &Node<'_>, received: Received, body: Bytes) {
        let Received { mut call, name, .. } = received;
        self.waited = context.client.waited(context.service_time());

        // Turning users on closes connections, whose clients then repeat their writes. So a certificate has the same
        // idempotency keys with and without users.
        let user_name = match &context.client.identity {
            Identity::Certificate(name) if Capability::ClusterConfig.is_in(node.machine.state().version()) => name,
            _ => context.user().map_or("", |user| &user.name),
        };
        let cluster = ClusterView::of(node.machine, context.now);
        let name = match name.map(|name| name.finish(user_name, &body, &cluster)).transpose() {
            Ok(name) => name,
            Err(error) => return self.respond(context, error.into()),
        };

        let facts = &mut Facts {
            version: node.machine.upgrade_view().cluster_version(),
            name,
            cluster,
            machine: node.machine,
            context,
        };
        let progress = call.begin(body, facts);
        // The call may have dropped the name, as a request for a lock does.
        let name = facts.name;

        self.local_client.set_cluster(cluster);
        self.reply_bytes = match &progress {
            Ok(CallStep::Ask(op)) => expected_bytes(op, Some(node.machine.state())),
            _ => 0,
        };

        let running = Running { call, name, is_write: false };
        self.advance(context, running, progress);
    }

    /// Does what a call asks for.
    fn advance(&mut self, context: &mut Context<'_>, mut running: Running, progress: Result<CallStep, ApiError>) {
        match progress {
            Ok(CallStep::Ask(op)) => {
                audit::deletion(context, &op);
                running.is_write = op.has_effect();
                let limit = running.name.map_or(Duration::MAX, |_| idempotency::TIMEOUT_MAX);
                self.phase = Phase::Running(running);
                self.run(context, op, limit);
            }
            Ok(CallStep::AwaitRemoval { key, after, until }) => {
                self.phase = Phase::Waiting(running);
                self.until = until;
                self.waited = Duration::ZERO;
                let range = Range { content: RangeContent::Keys, ..Range::of_key(key) };
                context.admit(WAIT_ID, Request::without_session(RequestOp::Watch { range, after }), Cost::SMALL);
            }
            Ok(CallStep::Watch { range, after }) => {
                self.phase = Phase::Watching(Stream::new(range, after, self.delivery));
                self.until = context.now + context.shared.config.request_timeout;
                self.continue_stream(context);
            }
            // JSON escaping may have made the response larger than the memory that was reserved. Only a read is refused
            // for that, because a write must get its answer.
            Ok(CallStep::Respond(response))
                if !running.is_write
                    && response.body_bytes() > SMALL_ANSWER_BYTES
                    && context.shared.budget.pressure() == Pressure::Full =>
            {
                self.respond(context, ApiError::of_code(Code::Busy, String::new()).into());
            }
            Ok(CallStep::Respond(response)) => self.respond(context, response),
            Err(error) => self.respond(context, error.into()),
        }
    }

    /// Begins an operation, which ends within `limit` and within `--request-timeout`.
    fn run(&mut self, context: &mut Context<'_>, op: RequestOp, limit: Duration) {
        let timeout = match context.time_left(&op, context.shared.config.request_timeout.min(limit), &mut self.waited) {
            Ok(timeout) => timeout,
            Err(refusal) => return self.on_outcome(context, refusal),
        };
        let next =
            (self.local_client).begin(context.clocks(), Task::Request(op), timeout, || context.shared.random_id());
        if matches!(&self.phase, Phase::Running(running) if running.name.is_some()) {
            self.local_client.mark_as_named(context.now + idempotency::PAUSED_TIMEOUT_MAX);
        }
        self.follow(context, next);
    }

    /// Does what the local client asks for.
    fn follow(&mut self, context: &mut Context<'_>, next: LocalStep) {
        match (next, &mut self.phase) {
            (LocalStep::Ask(id, mut request), Phase::Running(running)) => {
                if let Some(name) = running.name
                    && running.is_write
                {
                    name.apply(&mut request);
                }
                self.admit(context, id, request);
            }
            (LocalStep::End(outcome), Phase::Running(_)) => {
                context.release(self.local_client.release(Occasion::Answered));
                self.on_outcome(context, outcome);
            }
            (LocalStep::Ask(id, request), Phase::Watching(_)) => self.admit(context, id, request),
            (LocalStep::End(outcome), Phase::Watching(stream)) => {
                stream.on_reply(context, outcome);
                self.continue_stream(context);
            }
            _ => {}
        }
    }

    /// The key browser refreshes its lists every few seconds. In a trace, those reads would displace the requests of users.
    fn admit(&self, context: &mut Context<'_>, id: u64, request: Request) {
        let is_refresh = self.is_on_debug_port && (!request.op.has_effect() || request.op.read_only_txn().is_some());
        context.admit(id, request, Cost::reserving(self.reply_bytes));
        if is_refresh {
            let id = context.request_id(id);
            context.shared.monitor.event_log.recorder.omit(id);
        }
    }

    fn on_outcome(&mut self, context: &mut Context<'_>, outcome: Outcome) {
        let Phase::Running(mut running) = std::mem::replace(&mut self.phase, Phase::Idle) else {
            return;
        };

        let progress = match outcome {
            Outcome::Done(served) => running.call.on_served(served, context.now),
            Outcome::NotDone { code, cause, detail, .. } => match running.refusal(code, cause, &detail) {
                Some(error) => Err(error),
                None => running.call.on_refused(code, detail),
            },
            Outcome::Unknown { code } => Err(running.call.on_unknown(code)),
        };
        self.resume(context, running, progress);
    }

    /// Ends the wait of a call: by a removal, by its time, or because its watch has ended.
    fn wake(&mut self, context: &mut Context<'_>, removal: Result<Option<&KeyChange>, ApiError>) {
        let Phase::Waiting(mut running) = std::mem::replace(&mut self.phase, Phase::Idle) else {
            return;
        };
        context.admit(UNWATCH_ID, Request::without_session(RequestOp::Unwatch { request_id: WAIT_ID }), Cost::SMALL);
        let progress = removal.and_then(|removal| running.call.on_wake(removal, context.now));
        self.resume(context, running, progress);
    }

    fn resume(&mut self, context: &mut Context<'_>, running: Running, progress: Result<CallStep, ApiError>) {
        if let Ok(CallStep::Ask(op)) = &progress {
            self.reply_bytes = expected_bytes(op, None);
        }
        self.advance(context, running, progress);
    }

    /// Reads the stream's next values, or else begins its watch.
    fn continue_stream(&mut self, context: &mut Context<'_>) {
        match &self.phase {
            Phase::Watching(stream) if stream.next_read().is_none() && context.client.state == State::Open => {
                context.admit(WATCH_ID, Request::without_session(stream.watch()), Cost::SMALL);
            }
            _ => self.read_values(context),
        }
    }

    /// A page is read only when the client has taken the last one, so a stream holds about one page.
    fn read_values(&mut self, context: &mut Context<'_>) {
        if let Phase::Watching(stream) = &self.phase
            && context.client.state == State::Open
            && !self.local_client.is_busy()
            && (!stream.has_begun() || context.client.unsent_bytes() <= CLIENT_OUTPUT_LOW_BYTES)
            && let Some(op) = stream.next_read()
        {
            self.reply_bytes = expected_bytes(&op, None);
            self.run(context, op, Duration::MAX);
        }
    }

    fn respond(&mut self, context: &mut Context<'_>, mut response: Response) {
        if self.is_on_debug_port {
            response = response.and_header(&user_header(context));
        }
        self.delivery.is_last |= context.shared.is_ending;
        self.phase = Phase::Idle;
        self.until = context.now + API_IDLE_TIMEOUT;
        response.send(context, self.delivery);
    }
}
