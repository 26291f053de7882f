//! One connection of the Redis port: its commands, and the client that carries them out in the cluster. Or one of the
//! port like that of a Sentinel, which the node answers itself. No sockets.

use super::local_client::{ClusterView, LocalClient, Next, Task};
use super::metrics::Arrival;
use bytes::BytesMut;
use std::time::Duration;
use synod_gateway::access::Identity;
use synod_gateway::redis::sentinel::{Sentinel, View};
use synod_gateway::redis::session::{Aside, Ask, Context, Node, Session, Shared};
use synod_paxos::time::Time;
use synod_proto::wire::{Reply, Request};

/// One connection.
#[derive(Debug)]
pub struct RedisConnection {
    speaker: Speaker,
    client: LocalClient,
    /// Random.
    client_id: u128,
    /// The request that is under way.
    pub(super) arrival: Option<Arrival>,
}

/// What understands the commands.
#[derive(Debug)]
enum Speaker {
    Store(Session),
    Sentinel(Sentinel),
}

/// What the node provides for one step of a connection.
pub(super) struct Surroundings<'a> {
    pub(super) now: Time,
    pub(super) node: &'a dyn Node,
    pub(super) identity: &'a mut Identity,
    pub(super) cluster: ClusterView,
    pub(super) shared: &'a mut Shared,
    /// For a Sentinel's connection.
    pub(super) view: &'a View,
    /// Unsent bytes of the connection.
    pub(super) unsent_bytes: usize,
    /// The replies go here.
    pub(super) out: Vec<u8>,
    /// Watches to begin and to end.
    pub(super) asides: Vec<Aside>,
}

/// A request to the machine of this node, with its id.
type MachineRequest = Option<(u64, Request)>;

impl RedisConnection {
    /// A new connection, with its number, the address of the client, and a random id.
    pub(super) fn new(number: u64, address: String, client_id: u128, now: Time) -> RedisConnection {
        RedisConnection {
            speaker: Speaker::Store(Session::new(number, address, now)),
            client: LocalClient::default(),
            client_id,
            arrival: None,
        }
    }

    /// A new connection of the port like that of a Sentinel.
    pub(super) fn of_sentinel(number: u64, address: String, now: Time) -> RedisConnection {
        RedisConnection {
            speaker: Speaker::Sentinel(Sentinel::new(number, address, now)),
            client: LocalClient::default(),
            client_id: 0,
            arrival: None,
        }
    }

    /// The connection of a Sentinel, if it is one.
    pub(super) fn sentinel(&self) -> Option<&Sentinel> {
        match &self.speaker {
            Speaker::Store(_) => None,
            Speaker::Sentinel(sentinel) => Some(sentinel),
        }
    }

    fn session(&self) -> &Session {
        match &self.speaker {
            Speaker::Store(session) => session,
            Speaker::Sentinel(sentinel) => sentinel.session(),
        }
    }

    /// Bytes of values in memory, without input and output.
    pub(super) fn held_bytes(&self) -> usize {
        self.session().held_bytes()
    }

    /// Whether a request is under way, so that the input must wait.
    pub(super) fn is_waiting(&self) -> bool {
        self.session().is_waiting()
    }

    /// Whether there is nothing to do without further input.
    pub(super) fn needs_input(&self) -> bool {
        self.session().needs_input()
    }

    /// Whether the connection closes after its output is sent.
    pub(super) fn has_ended(&self) -> bool {
        self.session().has_ended()
    }

    /// The line of this connection in CLIENT LIST. `user`: the name of its user.
    pub(super) fn describe(&self, now: Time, user: &str) -> String {
        self.session().describe(now, user)
    }

    /// How many bytes of a long word are missing, if the input has `held` bytes; 0: unknown.
    pub(super) fn missing(&self, held: usize) -> usize {
        self.session().missing(held)
    }

    /// When [`RedisConnection::on_deadline`] is due.
    pub(super) fn deadline(&self) -> Option<Time> {
        self.client.deadline()
    }

    /// Runs commands from the input until one needs the cluster.
    pub(super) fn receive(&mut self, input: &mut BytesMut, around: &mut Surroundings<'_>) -> MachineRequest {
        // A request that the client refuses at once leaves the rest of the input.
        loop {
            let ask = match &mut self.speaker {
                Speaker::Store(session) => session.receive(input, &mut around.context())?,
                Speaker::Sentinel(sentinel) => {
                    let view = around.view;
                    sentinel.receive(input, view, &mut around.context());
                    return None;
                }
            };
            let asked = self.begin(ask, around);
            if asked.is_some() || self.is_waiting() {
                return asked;
            }
        }
    }

    /// The input is empty, and so is the socket. Returns `false` if there is something to do all the same.
    pub(super) fn on_pause(&mut self) -> bool {
        match &mut self.speaker {
            Speaker::Store(session) => session.on_pause(),
            Speaker::Sentinel(_) => false,
        }
    }

    /// Handles the reply to a request.
    pub(super) fn on_reply(&mut self, request: u64, reply: Reply, around: &mut Surroundings<'_>) -> MachineRequest {
        let next = self.client.on_reply(around.now, request, reply);
        self.go_on(next, around)
    }

    /// Handles a report of a watch. `expired`: the revisions at which a key has expired.
    pub(super) fn on_watch(&mut self, id: u64, reply: &Reply, expired: &[u64], around: &mut Surroundings<'_>) {
        if let Speaker::Store(session) = &mut self.speaker {
            session.on_watch(id, &reply.outcome, expired, &mut around.context());
        }
    }

    /// A request must be repeated, or has failed.
    pub(super) fn on_deadline(&mut self, around: &mut Surroundings<'_>) -> MachineRequest {
        self.client.set_cluster(around.cluster);
        let next = self.client.on_deadline(around.now);
        self.go_on(next, around)
    }

    /// The request that ends the client's session, when the connection has closed.
    pub(super) fn close(&mut self, timeout: Duration) -> MachineRequest {
        self.client.close(timeout)
    }

    fn begin(&mut self, ask: Ask, around: &mut Surroundings<'_>) -> MachineRequest {
        self.client.set_cluster(around.cluster);
        let task = Task::Request(ask.op);
        let next = self.client.begin(around.now, task, ask.timeout, self.client_id);
        self.go_on(next, around)
    }

    fn go_on(&mut self, next: Next, around: &mut Surroundings<'_>) -> MachineRequest {
        match next {
            Next::Ask(id, request) => Some((id, request)),
            Next::Wait => None,
            Next::End(outcome) => {
                let Speaker::Store(session) = &mut self.speaker else {
                    return None;
                };
                let ask = session.on_outcome(outcome, &mut around.context());
                self.begin(ask?, around)
            }
        }
    }
}

impl Surroundings<'_> {
    fn context(&mut self) -> Context<'_> {
        Context {
            now: self.now,
            node: self.node,
            identity: self.identity,
            shared: self.shared,
            unsent_bytes: self.unsent_bytes,
            out: &mut self.out,
            asides: &mut self.asides,
        }
    }
}
