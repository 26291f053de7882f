//! Connections of the Redis and Sentinel ports. [`crate::redis`] understands the commands, and a [`LocalClient`] runs
//! the requests that they lead to, one at a time.

use crate::access::Users;
use crate::budget::Pressure;
use crate::client::Client;
use crate::context::{Context, Cost, OtherClients};
use crate::host::Node;
use crate::limits::REDIS_READER_PATIENCE;
use crate::local_client::{LocalClient, Next, Task};
use crate::redis::sentinel::{Sentinel, Switch, View};
use crate::redis::session::pubsub::WATCH_BIT;
use crate::redis::session::{self, Ask, Facts};
use crate::reply_size::answer_size;
use crate::session::{Session, Step};
use crate::shared::Shared;
use bytes::{Bytes, BytesMut};
use std::time::Duration;
use synod_paxos::time::Time;
use synod_proto::wire::message::ErrorCode;
use synod_proto::wire::{Reply, Request};

/// A connection of the Redis port.
#[derive(Debug)]
pub(super) struct RedisSession {
    commands: session::Session,
    cluster: LocalClient,
    client_id: u128,
}

/// A connection of the Sentinel port, which the node answers without the cluster.
#[derive(Debug)]
pub(super) struct SentinelSession(Sentinel);

impl RedisSession {
    pub(super) fn new(shared: &mut Shared, client: &mut Client, now: Time) -> RedisSession {
        client.buffers.keep_input();
        RedisSession {
            commands: session::Session::new(client.id, client.address(), now),
            cluster: LocalClient::default(),
            client_id: shared.random_id(),
        }
    }

    fn begin(&mut self, context: &mut Context<'_>, ask: Ask) -> Next {
        if self.commands.is_flushing() {
            crate::audit::deletion(context, &ask.op);
        }
        self.cluster.set_cluster(context.shared.redis.cluster);
        self.cluster
            .begin(context.now, Task::Request(ask.op), ask.timeout, self.client_id)
    }

    /// Continues until a request is under way, or the commands that were begun have their replies.
    fn go_on(&mut self, context: &mut Context<'_>, mut next: Next) {
        loop {
            let outcome = match next {
                Next::Ask(id, request) => return admit(context, id, request),
                Next::Wait => return,
                Next::End(outcome) => outcome,
            };
            match run(context, |_, _, inner| self.commands.on_outcome(outcome, inner)) {
                Some(ask) => next = self.begin(context, ask),
                None => return,
            }
        }
    }
}

/// Most replies are far smaller than their bound, so the memory must be free but is not reserved.
fn admit(context: &mut Context<'_>, id: u64, request: Request) {
    let reply_bytes = answer_size(&request.op).bytes_max();
    context.admit(
        id,
        request,
        Cost {
            reply_bytes,
            ..Cost::SMALL
        },
    );
}

impl Session for RedisSession {
    fn on_input(&mut self, context: &mut Context<'_>, node: &Node<'_>) -> Step {
        if prepare(&self.commands, context, node)
            && let Some(ask) = run(context, |input, _, inner| self.commands.receive(input, inner))
        {
            let next = self.begin(context, ask);
            self.go_on(context, next);
            return Step::Taken;
        }
        await_input(&self.commands, context)
    }

    fn must_pause(&self, client: &Client, pressure: Pressure) -> bool {
        self.commands.is_waiting() || is_hoarding(client, pressure)
    }

    fn is_waiting(&self, _: &Client) -> bool {
        self.commands.is_waiting()
    }

    fn refusal(&self, _: ErrorCode, detail: &str) -> Bytes {
        refusal(detail)
    }

    fn on_reply(&mut self, context: &mut Context<'_>, request: u64, reply: Reply) {
        // Otherwise a watch has ended, as the session wanted.
        if request & WATCH_BIT == 0 {
            let next = self.cluster.on_reply(context.now, request, reply);
            self.go_on(context, next);
        }
    }

    fn on_changes(&mut self, context: &mut Context<'_>, request: u64, reply: Reply, expired: &[u64]) {
        run(context, |_, _, inner| {
            self.commands.on_watch(request, &reply.outcome, expired, inner)
        });
    }

    fn on_idle(&mut self) -> bool {
        self.commands.on_pause()
    }

    fn deadline(&self) -> Option<Time> {
        self.cluster.deadline()
    }

    fn on_deadline(&mut self, context: &mut Context<'_>, node: &Node<'_>) {
        observe(context, node);
        self.cluster.set_cluster(context.shared.redis.cluster);
        let next = self.cluster.on_deadline(context.now);
        self.go_on(context, next);
    }

    fn on_close(&mut self, context: &mut Context<'_>) {
        if let Some((id, request)) = self.cluster.close(context.shared.config.request_timeout) {
            admit(context, id, request);
        }
    }

    fn has_quit(&self) -> bool {
        self.commands.has_ended() && !self.commands.is_waiting()
    }

    fn reader_patience(&self) -> Option<Duration> {
        Some(REDIS_READER_PATIENCE)
    }

    fn held_bytes(&self) -> usize {
        self.commands.held_bytes()
    }

    fn describe(&self, now: Time, user: &str) -> Option<String> {
        Some(self.commands.describe(now, user))
    }
}

impl SentinelSession {
    pub(super) fn new(client: &Client, now: Time) -> SentinelSession {
        SentinelSession(Sentinel::new(client.id, client.address(), now))
    }
}

impl Session for SentinelSession {
    fn on_input(&mut self, context: &mut Context<'_>, node: &Node<'_>) -> Step {
        if prepare(self.0.session(), context, node) {
            run(context, |input, view, inner| self.0.receive(input, view, inner));
        }
        await_input(self.0.session(), context)
    }

    fn must_pause(&self, client: &Client, pressure: Pressure) -> bool {
        is_hoarding(client, pressure)
    }

    fn is_waiting(&self, _: &Client) -> bool {
        false
    }

    fn refusal(&self, _: ErrorCode, detail: &str) -> Bytes {
        refusal(detail)
    }

    fn on_notice(&mut self, context: &mut Context<'_>) {
        let port = &context.shared.redis;
        if let Some(Switch { from, to }) = &port.switch {
            let mut message = self.0.announce(&port.view.service, from, to);
            context.write(&mut message);
        }
    }

    fn has_quit(&self) -> bool {
        self.0.session().has_ended()
    }

    fn reader_patience(&self) -> Option<Duration> {
        Some(REDIS_READER_PATIENCE)
    }

    fn describe(&self, now: Time, user: &str) -> Option<String> {
        Some(self.0.session().describe(now, user))
    }
}

/// Redis clients write a whole pipeline before they read a reply, so unsent output pauses them only at the memory limit.
fn is_hoarding(client: &Client, pressure: Pressure) -> bool {
    pressure == Pressure::Full && client.unsent_bytes() > 0
}

fn refusal(detail: &str) -> Bytes {
    format!("-ERR {detail}\r\n").into()
}

/// Returns whether there are commands to run, and the client may run any.
fn prepare(commands: &session::Session, context: &mut Context<'_>, node: &Node<'_>) -> bool {
    if let Err(why) = context.check_channel() {
        context.finish(format!(
            "-NOAUTH {why}; for redis-cli: --tls, --cacert, --cert and --key\r\n"
        ));
        return false;
    }
    let has_commands = !commands.needs_input() || !context.client.buffers.input.is_empty();
    if has_commands {
        observe(context, node);
    }
    has_commands
}

fn observe(context: &mut Context<'_>, node: &Node<'_>) {
    let shared = &mut *context.shared;
    let clients = shared.redis_connections();
    shared.redis.observe(&shared.config, node.machine, clients, context.now);
}

fn await_input(commands: &session::Session, context: &mut Context<'_>) -> Step {
    let buffers = &mut context.client.buffers;
    let missing = commands.missing(buffers.input.len());
    buffers.settle(context.now, missing);
    Step::NeedsInput
}

/// Runs one step of the Redis protocol, and passes on its replies, denials and watches.
fn run<T>(context: &mut Context<'_>, step: impl FnOnce(&mut BytesMut, &View, &mut session::Context<'_>) -> T) -> T {
    let unix_us = context.unix_us();
    let Context {
        now,
        client,
        shared,
        others,
        ..
    } = context;
    let port = &mut shared.redis;
    let (mut out, mut asides) = (std::mem::take(&mut port.out), Vec::new());
    let mut inner = session::Context {
        now: *now,
        node: &NodeView {
            now: *now,
            unix_us,
            facts: &port.facts,
            revision: port.revision,
            users: shared.users.as_ref(),
            others: *others,
        },
        identity: &mut client.identity,
        shared: &mut port.shared,
        unsent_bytes: client.buffers.output.len(),
        out: &mut out,
        asides: &mut asides,
    };
    let result = step(&mut client.buffers.input, &port.view, &mut inner);
    client.identify_by_certificate(); // after RESET
    if let Some(denial) = port.shared.denial.take() {
        context.log_denial(&denial);
    }
    context.write(&mut out);
    context.shared.redis.out = out;
    for aside in asides {
        context.admit(aside.id, Request::without_session(aside.op), Cost::SMALL);
    }
    result
}

/// The node as a Redis connection sees it.
struct NodeView<'a> {
    now: Time,
    unix_us: u64,
    facts: &'a Facts,
    revision: u64,
    users: Option<&'a Users>,
    others: &'a dyn OtherClients,
}

impl session::Node for NodeView<'_> {
    fn unix_us(&self) -> u64 {
        self.unix_us
    }

    fn users(&self) -> Option<&Users> {
        self.users
    }

    fn revision(&self) -> u64 {
        self.revision
    }

    fn facts(&self) -> Facts {
        self.facts.clone()
    }

    fn other_clients(&self) -> Vec<(u64, String)> {
        self.others.describe(self.now, &|client| {
            let user = self.users.and_then(|users| users.user(&client.identity));
            user.map_or("default", |user| &user.name).into()
        })
    }
}
