//! The JSON API over HTTP. `docs/http.md` describes it for users, and `openapi.json` for tools.
//!
//! A connection carries one request after another, and each names its own user. A request becomes a call, which
//! the connection's `exchange` runs. A watch keeps its connection until one of them ends. An upgrade turns the connection into
//! a `channel`, which runs many calls at once.
//!
//! * `request`, `body`: from bytes to a request. `routes`, `arguments`: from a request to a call.
//! * `keys`, `list`, `elements`, `removal`, `txn`, `leases`, `locks`, `holds`, `members`, `sizes`, `watch`: the calls.
//! * `idempotency`, `ticket`: writes that run once, however often they are sent.
//! * `search`: which keys a list with `contains` shows.
//! * `response`, `json`, `lean`, `outlet`: the bytes of responses and errors. `stream`, `server_events`: those of watches.
//!
//! The [rules for browsers](super::http::request) apply. In addition, a foreign page can send only GET and a POST of a form
//! without asking first. GET changes nothing, and every POST must be JSON (`api-post-is-json`). No value is served as HTML.

mod arguments;
mod at;
mod body;
mod call;
mod channel;
mod elements;
mod exchange;
mod holds;
mod idempotency;
mod json;
mod keys;
mod lean;
mod leases;
mod list;
mod locks;
mod members;
mod outlet;
mod removal;
mod request;
mod response;
mod routes;
mod search;
mod server_events;
mod sizes;
mod stream;
#[cfg(test)]
pub(super) mod testing;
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
use super::http::{HttpSession, known_hosts};
use super::wrong_port::dismiss_redis_client;
use crate::access::policy::NOT_CAUGHT_UP;
use crate::access::{Access, Identity, Right};
use crate::budget::Pressure;
use crate::client::{Client, Limits};
use crate::context::Context;
use crate::host::Node;
use crate::limits::{API_IDLE_TIMEOUT, CLIENT_ANSWERS_CROWDED_BYTES, HTTP_TIMEOUT};
use crate::local_client::ClusterView;
use crate::port::Port;
use crate::session::{ProtocolSession, Step};
use crate::shared::Shared;
use bytes::{Buf, Bytes};
use channel::ChannelSession;
use exchange::{Beginning, Exchange};
use outlet::Outlet;
use request::Head;
use response::{ApiError, Delivery, Response};
use routes::Received;
use synod_client::ClusterId;
use synod_paxos::time::Time;
use synod_proto::wire::message::ErrorCode;
use synod_proto::wire::{Code, Outcome, Reply};

/// The port through which a connection has reached the API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::enum_variant_names, reason = "these are the names of the ports")]
pub(crate) enum Entrance {
    ApiPort,
    /// It takes one request on each connection, and no channel.
    DebugPort,
    /// It takes only the request for a channel. No browser can send that, so any host name will do.
    MainPort,
}

/// One connection.
#[derive(Debug)]
struct ApiSession {
    entrance: Entrance,
    /// Whether the connection exceeds `--max-connections`, and so gets only an error.
    is_surplus: bool,
    /// The host names of this node, from the first request on.
    hosts: Option<Hosts>,
    exchange: Exchange,
    /// The accepted head that the input begins with, while its body is incomplete.
    receiving: Option<Received>,
    /// How the response to the current request is sent.
    delivery: Delivery,
    /// The end of the wait for the next request.
    idle_until: Time,
}

/// What an accepted head asks for.
enum Accepted {
    Call(Received),
    Channel { head_bytes: usize, cluster: ClusterId },
}

impl ProtocolSession for ApiSession {
    fn on_input(&mut self, context: &mut Context<'_>, node: &Node<'_>) -> Step {
        // While a request is open, the socket is read only for a watch or a wait, to notice when the client leaves.
        if !self.exchange.is_idle() {
            context.client.buffers.discard_input();
            return Step::NeedsInput;
        }

        match self.receiving.take() {
            Some(received) => self.read_body(context, node, received),
            None => self.read_head(context, node),
        }
    }

    fn needs_input(&self) -> bool {
        true
    }

    fn must_pause(&self, client: &Client, pressure: Pressure) -> bool {
        if self.exchange.is_watching() {
            return false;
        }
        if self.exchange.is_waiting() {
            return !client.buffers.input.is_empty(); // that is the next request
        }

        self.exchange.is_running()
            || match pressure {
                Pressure::Full => true,
                Pressure::High => client.unsent_bytes() > CLIENT_ANSWERS_CROWDED_BYTES,
                Pressure::Low => client.is_output_high(),
            }
    }

    fn is_waiting(&self, _: &Client) -> bool {
        self.exchange.is_running()
    }

    fn refusal(&self, code: ErrorCode, detail: &str) -> Bytes {
        let error = match code {
            // Send no error, because it would end up after, or inside, a response that the client has not read.
            ErrorCode::SlowReader => return Bytes::new(),
            _ if !self.exchange.is_idle() => return Bytes::new(),
            ErrorCode::TooSlow => ApiError::too_slow(),
            _ => ApiError::bad_request(detail),
        };
        Response::from(error).last_bytes()
    }

    fn on_reply(&mut self, context: &mut Context<'_>, request: u64, reply: Reply) {
        self.idle_until = context.now + API_IDLE_TIMEOUT;
        self.exchange.on_reply(context, request, reply);
    }

    fn on_reply_dropped(&mut self, bytes: usize) {
        self.exchange.on_reply_dropped(bytes);
    }

    fn on_changes(&mut self, context: &mut Context<'_>, request: u64, reply: Reply) {
        self.idle_until = context.now + API_IDLE_TIMEOUT;
        self.exchange.on_changes(context, request, reply);
    }

    fn on_written(&mut self, context: &mut Context<'_>) {
        self.exchange.read_values(context);
    }

    fn deadline(&self) -> Option<Time> {
        if !self.exchange.is_idle() {
            self.exchange.deadline()
        } else if self.receiving.is_some() {
            None // the deadline of an unfinished request applies
        } else {
            Some(self.idle_until)
        }
    }

    fn on_deadline(&mut self, context: &mut Context<'_>, node: &Node<'_>) {
        if !self.exchange.is_idle() {
            self.idle_until = context.now + API_IDLE_TIMEOUT;
            return self.exchange.on_deadline(context, node, cluster_of(node));
        }

        let buffers = &context.client.buffers;
        let is_silent = !buffers.is_suspended() && buffers.input.is_empty() && buffers.is_flushed();
        if is_silent {
            context.close();
        } else {
            // The client waits for memory, or a request or response is on its way, with a deadline of its own.
            self.idle_until = context.now + HTTP_TIMEOUT;
        }
    }

    fn on_close(&mut self, context: &mut Context<'_>) {
        self.exchange.close(context);
    }

    fn limits(&self) -> Limits {
        Limits { typed_bytes: 0, linger: HTTP_TIMEOUT, counts_while_lingering: true, ..Limits::TEXT }
    }
}

/// The session for a connection, and the port whose limit it counts towards.
///
/// A connection beyond the limit is read too, because the form of its refusal depends on the request. It counts among
/// the few connections of [`Port::Http`], where a new one closes the oldest.
pub(crate) fn open(
    shared: &mut Shared,
    client: &mut Client,
    entrance: Entrance,
    now: Time,
) -> (Port, Box<dyn ProtocolSession>) {
    let is_surplus = shared.connections(Port::Api).len() >= shared.config.max_connections;
    if is_surplus {
        shared.monitor.refuse_connection(&client.address(), &format!("the {} port is at its limit", Port::Api), now);
    }

    client.buffers.keep_input();
    let session = ApiSession {
        entrance,
        is_surplus,
        hosts: (entrance == Entrance::MainPort).then(Hosts::all),
        exchange: Exchange::new(Outlet::Http { delivery: Delivery::LAST, is_on_debug_port: false }),
        receiving: None,
        delivery: Delivery::LAST,
        idle_until: now + if is_surplus { HTTP_TIMEOUT } else { API_IDLE_TIMEOUT },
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
            Ok(Some(Accepted::Call(received))) => self.read_body(context, node, received),
            Ok(Some(Accepted::Channel { head_bytes, cluster })) => self.upgrade(context, node, head_bytes, cluster),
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
    ) -> Result<Accepted, (ApiError, usize)> {
        self.delivery = head.delivery;
        self.delivery.is_last |= self.entrance != Entrance::ApiPort;
        self.delivery.cluster = cluster_of(node);
        if self.is_surplus {
            self.delivery.is_last = true;
            return Err((ApiError::too_many_connections(), head.bytes));
        }

        let accepted = head
            .check_cluster(self.delivery.cluster)
            .and_then(|()| self.authenticate(context, head, input_bytes))
            .and_then(|()| match head.path {
                "/v1/channel" => self.check_upgrade(context, head),
                _ => routes::resolve(head).map(Accepted::Call),
            });
        match &accepted {
            Ok(_) if head.expects_continue => context.client.buffers.output.push_copy(response::CONTINUE),
            Ok(_) => {}
            // The body stays unread, so the next request could not be found. Close the connection after the response.
            Err(_) => self.delivery.is_last |= head.has_body(),
        }
        accepted.map_err(|error| (error, head.bytes))
    }

    fn check_upgrade(&self, context: &Context<'_>, head: &Head<'_>) -> Result<Accepted, ApiError> {
        if self.entrance == Entrance::DebugPort {
            return Err(ApiError::bad_request("the debug port has no channels: use the main port or the API port"));
        }
        if !head.is_upgrade() {
            return Err(ApiError::upgrade_required());
        }
        if context.shared.is_ending {
            return Err(ApiError::of_code(Code::ShuttingDown, String::new()));
        }

        let cluster = self.delivery.cluster.ok_or_else(|| ApiError::of_code(Code::NotFounded, String::new()))?;
        Ok(Accepted::Channel { head_bytes: head.bytes, cluster })
    }

    /// Turns the connection into a channel, which keeps the user of this request.
    fn upgrade(&mut self, context: &mut Context<'_>, node: &Node<'_>, head_bytes: usize, cluster: ClusterId) -> Step {
        context.client.buffers.input.advance(head_bytes);
        context.client.buffers.frame_taken();
        self.exchange.close(context);

        let log_time = node.machine.log_time(context.now).0;
        let is_leader = node.machine.consensus().leader_hint().is_some_and(|(id, _)| id == context.shared.config.node);
        let response = format!(
            "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: synod\r\nSynod-Cluster: {cluster}\r\n\
             Synod-Log-Time: {log_time}\r\nSynod-Leader: {is_leader}\r\n\r\n"
        );
        context.client.buffers.output.push_copy(response.as_bytes());
        Step::Become(Port::Api, Box::new(ChannelSession::new(context.now)))
    }

    /// Finds the user of a request. A proxy may send the requests of several users on one connection.
    fn authenticate(&mut self, context: &mut Context<'_>, head: &Head<'_>, input_bytes: usize) -> Result<(), ApiError> {
        // Check that the channel is secure enough. The debug port is exempt if there are users, because on loopback it
        // takes a secret without TLS. Without users, only a certificate protects the data, so the check applies there
        // too.
        if (self.entrance != Entrance::DebugPort || context.shared.access.is_open())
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
                self.receiving = Some(received);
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
        let Received { call, name, .. } = received;
        let id_of = |key: &str| idempotency::client_id(key, context, node.machine.state().clients());
        let cluster = ClusterView::of(node.machine, context.now);
        let name = match name.map(|name| name.finish(id_of, &body, &cluster)).transpose() {
            Ok(name) => name,
            Err(error) => return self.respond(context, error.into()),
        };

        self.idle_until = context.now + API_IDLE_TIMEOUT;
        self.exchange.begin(context, node, Beginning { call, body, name, cluster, outlet: self.outlet(), id_base: 0 });
    }

    fn outlet(&self) -> Outlet {
        Outlet::Http { delivery: self.delivery, is_on_debug_port: self.entrance == Entrance::DebugPort }
    }

    fn respond(&mut self, context: &mut Context<'_>, response: Response) {
        self.idle_until = context.now + API_IDLE_TIMEOUT;
        self.outlet().respond(context, response);
    }
}
