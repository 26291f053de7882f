//! The sockets of the Redis port.

use super::environment::unix_us;
use super::redis_ports::Openness;
use super::{Config, Link, Protocol, Server};
use crate::limits::ANSWER_HEAD_BYTES;
use crate::local_client::ClusterView;
use crate::metrics::{Arrival, RequestKind};
use crate::redis_connection::{RedisConnection, Surroundings};
use crate::slab::Slab;
use crate::users_file::UsersFile;
use bytes::BytesMut;
use std::net::SocketAddr;
use std::time::Duration;
use synod_engine::machine::{Input, Machine, RequestId, busy_for};
use synod_gateway::access::Users;
use synod_gateway::redis::session::pubsub::WATCH_BIT;
use synod_gateway::redis::session::{Aside, Counts, Facts, Node, Shared};
use synod_paxos::time::Time;
use synod_proto::wire::{Code, Outcome, Reply, Request};

/// What the connections of the port share.
#[derive(Debug, Default)]
pub(super) struct RedisPort {
    /// Number of connections.
    pub(super) links: usize,
    shared: Shared,
    facts: Facts,
    cluster: ClusterView,
    pub(super) openness: Openness,
    /// Revision of the state.
    revision: u64,
    /// Empty; the replies of each step go here first.
    out: Vec<u8>,
}

/// Replies of this length are not copied.
const COPIED_BYTES_MAX: usize = 16 * 1024;

impl RedisPort {
    /// What the connections have done.
    pub(super) fn counts(&self) -> Counts {
        self.shared.counts
    }

    /// `address`: where the port listens, if it does.
    pub(super) fn new(config: &Config, address: Option<SocketAddr>) -> RedisPort {
        RedisPort {
            facts: Facts {
                node: config.node.0,
                nodes: config.members.len(),
                run_id: fastrand::u128(..),
                port: address.map_or(0, |address| address.port()),
                ..Facts::default()
            },
            ..RedisPort::default()
        }
    }
}

/// The node as one connection sees it.
struct View<'a> {
    facts: &'a Facts,
    links: &'a Slab<Link>,
    users: Option<&'a Users>,
    revision: u64,
    now: Time,
}

impl Node for View<'_> {
    fn unix_us(&self) -> u64 {
        unix_us()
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
        let lines = self.links.iter().filter_map(|(number, link)| match &link.protocol {
            Protocol::Redis(connection) => {
                let user = self.users.and_then(|users| users.user(&link.identity));
                let line = connection.describe(self.now, user.map_or("default", |user| &user.name));
                Some((number, line))
            }
            _ => None,
        });
        lines.collect()
    }
}

impl Server {
    /// Runs the commands of a connection until one waits for the cluster. Returns `false` if the connection is paused.
    pub(super) fn process_redis(&mut self, number: u64, machine: &Machine, now: Time) -> bool {
        while !self.must_wait(number) {
            if let Some(Err(why)) = self.links.get(number).map(|link| self.check_client(link)) {
                let words = format!("-NOAUTH {why}; for redis-cli: --tls, --cacert, --cert and --key\r\n");
                self.close_after(number, words.into(), now);
                return true;
            }
            let has_asked = self.links.get(number).is_some_and(has_commands) && self.run_commands(number, machine, now);
            let Some(link) = self.links.get_mut(number) else {
                return false;
            };
            let Protocol::Redis(connection) = &mut link.protocol else {
                return true;
            };
            // The reply may have come at once, and then the rest of the input is next.
            if has_asked || connection.is_waiting() {
                continue;
            }
            let held = link.connection.input.len();
            if connection.has_ended() {
                link.connection.discard_input();
            } else if held == 0 && !link.connection.may_read() {
                connection.on_pause();
            }
            let missing = connection.missing(held);
            link.connection.settle(now, missing);
            return true;
        }
        false
    }

    /// Returns whether a command has led to a request.
    fn run_commands(&mut self, number: u64, machine: &Machine, now: Time) -> bool {
        self.observe_for_redis(machine, now);
        self.step_redis(number, now, RedisConnection::receive)
    }

    /// Passes the reply to a request on to its connection.
    pub(super) fn answer_redis(&mut self, id: RequestId, reply: Reply, now: Time) {
        if id.request & WATCH_BIT != 0 {
            return; // a watch has ended, as it should
        }
        if let Some(link) = self.links.get_mut(id.connection) {
            link.text_bytes = 0;
            self.budget.count(link);
            if let Protocol::Redis(connection) = &mut link.protocol
                && let Some(arrival) = connection.arrival.take()
            {
                self.metrics.answered(arrival, now);
            }
        }
        self.step_redis(id.connection, now, |connection, _, around| {
            connection.on_reply(id.request, reply, around)
        });
        self.arm(id.connection);
    }

    /// Passes a report of a watch on to its connection.
    pub(super) fn report_to_redis(&mut self, id: RequestId, reply: &Reply, expired: &[u64]) {
        self.step_redis(id.connection, self.clock, |connection, _, around| {
            connection.on_watch(id.request, reply, expired, around);
            None
        });
    }

    /// Begins or ends a watch, for which no command waits.
    fn submit_watch(&mut self, number: u64, Aside { id: request_id, op }: Aside, now: Time) {
        let request = Request::without_session(op);
        self.note_request(number, request_id, &request, now);
        let id = RequestId {
            connection: number,
            request: request_id,
        };
        if let Some(link) = self.links.get_mut(number) {
            link.has_watched = true;
        }
        self.inputs.push(Input::Client { id, request }.into());
    }

    /// A request of a connection must be repeated, or has failed.
    pub(super) fn on_redis_due(&mut self, number: u64, machine: &Machine, now: Time) {
        self.observe_for_redis(machine, now);
        self.step_redis(number, now, |connection, _, around| connection.on_deadline(around));
        self.resume(number);
    }

    /// A connection has closed.
    pub(super) fn redis_gone(&mut self, number: u64, mut connection: RedisConnection, now: Time) {
        self.redis.links -= 1;
        let asked = connection.close(self.config.request_timeout);
        self.submit_redis(number, asked, now);
    }

    fn observe_for_redis(&mut self, machine: &Machine, now: Time) {
        let state = machine.state();
        self.redis.cluster = ClusterView::of(machine, now);
        self.redis.revision = state.revision();
        let facts = &mut self.redis.facts;
        facts.uptime = now.since(Time::ZERO);
        facts.clients = self.redis.links;
        facts.keys = state.keys();
        facts.expiring_keys = state.expiring_keys();
        facts.has_leader = machine.leader_hint().is_some();
    }

    /// Carries out one step of a connection, with its input, its replies and its next request. Returns whether there is a
    /// request.
    fn step_redis(
        &mut self,
        number: u64,
        now: Time,
        step: impl FnOnce(&mut RedisConnection, &mut BytesMut, &mut Surroundings<'_>) -> Option<(u64, Request)>,
    ) -> bool {
        let Some(link) = self.links.get_mut(number) else {
            return false;
        };
        // The connection is taken out while it sees all others.
        let mut connection = match std::mem::replace(&mut link.protocol, Protocol::Closing { since: now }) {
            Protocol::Redis(connection) => connection,
            other => {
                link.protocol = other;
                return false;
            }
        };
        let mut identity = link.shown_identity();
        let mut input = std::mem::take(&mut link.connection.input);
        let unsent_bytes = link.connection.output_len();
        let mut around = Surroundings {
            now,
            node: &View {
                facts: &self.redis.facts,
                links: &self.links,
                users: self.users.as_ref().map(UsersFile::users),
                revision: self.redis.revision,
                now,
            },
            identity: &mut identity,
            cluster: self.redis.cluster,
            view: self.redis.openness.view(),
            shared: &mut self.redis.shared,
            unsent_bytes,
            out: std::mem::take(&mut self.redis.out),
            asides: Vec::new(),
        };
        let asked = step(&mut connection, &mut input, &mut around);
        let (out, asides) = (around.out, around.asides);
        if let Some(link) = self.links.get_mut(number) {
            link.protocol = Protocol::Redis(connection);
            link.connection.input = input;
            link.identity = identity;
            self.budget.count(link);
        }
        if let Some(denial) = self.redis.shared.denial.take() {
            self.log_denial(number, &denial, now);
        }
        self.push_replies(number, out);
        asides
            .into_iter()
            .for_each(|aside| self.submit_watch(number, aside, now));
        let has_asked = asked.is_some();
        self.submit_redis(number, asked, now);
        has_asked
    }

    fn push_replies(&mut self, number: u64, mut out: Vec<u8>) {
        if out.len() > COPIED_BYTES_MAX {
            return self.push_bytes(number, out.into());
        }
        if let Some(link) = self.links.get_mut(number)
            && !out.is_empty()
        {
            self.queued += link.connection.push_copy(&out);
            self.dirty.note(number);
            out.clear();
        }
        self.redis.out = out;
    }

    /// Passes a request to the machine, like that of a client.
    fn submit_redis(&mut self, number: u64, asked: Option<(u64, Request)>, now: Time) {
        let Some((request_id, request)) = asked else { return };
        self.note_request(number, request_id, &request, now);
        let id = RequestId {
            connection: number,
            request: request_id,
        };
        // The session has judged the command, and this judges what became of it.
        if let Err(denied) = self.judge_request(number, &request.op) {
            self.log_denial(number, &format!("Redis: {denied}"), now);
            let outcome = Outcome::NotDone {
                code: Code::Forbidden,
                retry_after_ms: 0,
                detail: denied.0,
            };
            return self.answer(id, Reply { outcome, leader: None }, now);
        }
        if !self.has_room_for_reply(&request) {
            let (outcome, leader) = (busy_for(Duration::ZERO), None);
            return self.answer(id, Reply { outcome, leader }, now);
        }
        if let Some(link) = self.links.get_mut(number) {
            link.text_bytes = ANSWER_HEAD_BYTES;
            self.budget.count(link);
            if let Protocol::Redis(connection) = &mut link.protocol {
                let kind = RequestKind::of(&request.op);
                connection.arrival = Some(Arrival { kind, at: now });
            }
        }
        self.inputs.push(Input::Client { id, request }.into());
    }
}

/// Whether a connection may have a command to run before its socket is read.
fn has_commands(link: &Link) -> bool {
    let needs_input = matches!(&link.protocol, Protocol::Redis(connection) if connection.needs_input());
    !needs_input || !link.connection.input.is_empty()
}
