//! A gateway whose sockets, clock and machine a test plays.

#![allow(missing_docs, clippy::unwrap_used, reason = "test support")]

use super::access::UserTable;
use super::buffers::{Buffers, Flush};
use super::config::{Config, Member, TlsConfig, TlsMode};
use super::front::{Front, Shared};
use super::monitor::status::SecurityStatus;
use super::{Action, Gateway, Handover, Held, Host, Node, Port, SocketCounts};
use bytes::{Bytes, BytesMut};
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;
use synod_client::tls::Files;
use synod_engine::connections::{Channel, Peer};
use synod_engine::input::TurnInput;
use synod_engine::machine::{Input, Machine, Memory, RequestId};
use synod_paxos::time::Time;
use synod_paxos::{NodeId, Slot};
use synod_proto::cluster_config::{ClusterConfig, StoredConfig};
use synod_proto::kv::{Answer, Done, Range, Versioned};
use synod_proto::name::{Name, Who};
use synod_proto::wire::frame::{self, FRAME_BYTES_MAX};
use synod_proto::wire::{Frame, Hello, Outcome, Reply, Request, RequestOp, Secret, Served};

/// A front that a bench can create.
pub trait TestFront: Front + Sized {
    fn for_test(shared: &mut Shared) -> Self;
}

/// The bench of this package's tests, which have no Redis clients.
#[cfg(test)]
pub(crate) type Bench = BenchWith<crate::tests::Idle>;

pub struct BenchWith<F> {
    pub gateway: Gateway,
    pub now: Time,
    /// How often the gateway has asked for output to be written.
    pub writes: usize,
    machine: Machine,
    host: NoSockets,
    last_id: u64,
    /// Memory of connections that the gateway does not have.
    held_by_others: Held,
    front: PhantomData<F>,
}

#[derive(Default)]
struct NoSockets(BTreeMap<NodeId, Peer>);

impl<F: TestFront> BenchWith<F> {
    /// A node with 8 MiB for its connections, and this users file.
    pub fn new(users: Option<&str>) -> Self {
        Self::with(users, |_| {})
    }

    /// The same with other options.
    pub fn with(users: Option<&str>, change: impl FnOnce(&mut Config)) -> Self {
        let node = NodeId(1);
        let address = String::new();
        let mut config = Config::new(node, vec![Member { node, address }]);
        change(&mut config);
        let mut bench = Self::behind(users, config);
        bench.gateway.set_current_until(Time(u64::MAX), bench.now);
        bench
    }

    /// A node that requires TLS, has this users file, and has not been current since its start.
    pub fn starting(users: Option<&str>) -> Self {
        let node = NodeId(1);
        let mut config = Config::new(node, vec![Member { node, address: String::new() }]);
        config.tls = Some(TlsConfig { files: Files { ca: "ca.crt".into(), own: None }, mode: TlsMode::Require });
        config.api_listen = Some(String::new());
        Self::behind(users, config)
    }

    fn behind(users: Option<&str>, config: Config) -> Self {
        Self {
            machine: Machine::new(config.settings()),
            gateway: Gateway::new(config, users.map(|text| text.parse().unwrap()), [7; 32], 0, F::for_test),
            now: Time::from_millis(1000),
            host: NoSockets::default(),
            writes: 0,
            last_id: 10,
            held_by_others: Held::default(),
            front: PhantomData,
        }
    }

    /// A node that has just polled, and a client of one of its ports.
    pub fn polled(port: Port) -> (Self, u64) {
        let mut bench = Self::with(None, |config| config.api_listen = Some(String::new()));
        let id = bench.connect(port, "alice");
        bench.poll();
        (bench, id)
    }

    pub fn poll(&mut self) {
        self.gateway.on_polled(self.now, self.now, |_| false);
    }

    /// The node stands still for 9 s, and then finds input at the connection.
    pub fn stall(&mut self, id: u64) {
        self.now = self.now + Duration::from_secs(9);
        self.gateway.on_readable(id, self.now);
        self.poll();
    }

    /// Connects a client with the certificate of `user`.
    pub fn connect(&mut self, port: Port, user: &str) -> u64 {
        let name = Some(Name { cluster: "test".into(), who: Who::User(user.into()) });
        if port == Port::Binary {
            return self.connect_over(Channel::Tls(name), None);
        }
        self.last_id += 1;
        self.gateway.open(self.last_id, ([127, 0, 0, 1], 9).into(), None, port, true, self.now).unwrap();
        self.gateway.secured(self.last_id, name);
        self.last_id
    }

    /// Connects a client of the binary port.
    pub fn connect_over(&mut self, channel: Channel, secret: Option<Secret>) -> u64 {
        self.last_id += 1;
        let connection = Handover { id: self.last_id, remote: ([127, 0, 0, 1], 9).into(), buffers: Buffers::default() };
        self.gateway.adopt(connection, channel, &Hello::of_client(String::new(), 0).with_secret(secret), self.now);
        self.last_id
    }

    pub fn send(&mut self, id: u64, bytes: &[u8]) {
        self.gateway.on_readable(id, self.now);
        self.gateway.buffers(id).unwrap().append(bytes);
        self.serve(id);
    }

    /// Like `send`, but the socket still has more input afterwards.
    pub fn send_part(&mut self, id: u64, bytes: &[u8]) {
        self.gateway.buffers(id).unwrap().append(bytes);
        self.gateway.process(id, &Node { machine: &self.machine, host: &self.host }, self.now);
        self.gateway.on_read(id, true, self.now);
    }

    /// Reads the key `k`.
    pub fn get(&mut self, id: u64, port: Port) {
        match port {
            Port::Binary => self.send(id, &request(1, RequestOp::Get { key: "k".into() })),
            _ => self.send(id, b"get k\r\n"),
        }
    }

    /// Watches the key `k`.
    pub fn watch(&mut self, id: u64, port: Port) {
        let range = Range::of_prefix("k");
        let after = 0;
        match port {
            Port::Binary => self.send(id, &request(1, RequestOp::Watch { range, after })),
            Port::Redis => {
                self.send(id, b"SUBSCRIBE __keyspace@0__:k\r\n");
                let [(catch_up, _)] = self.requests().try_into().expect("one request");
                self.reply(catch_up, found(""));
            }
            _ => self.send(id, b"watch k\n"),
        }
    }

    /// Another node sends a command on connection 3.
    pub fn command(&mut self, question: u64, line: &str) {
        self.command_under(Slot::ZERO, question, line);
    }

    /// The same for a command that the users of this slot have admitted.
    pub fn command_under(&mut self, users_slot: Slot, question: u64, line: &str) {
        let node = &Node { machine: &self.machine, host: &self.host };
        self.gateway.on_peer_command(3, question, line.as_bytes(), users_slot, node, self.now);
    }

    pub fn serve(&mut self, id: u64) {
        let node = &Node { machine: &self.machine, host: &self.host };
        self.gateway.process(id, node, self.now);
        self.gateway.on_read(id, false, self.now);
        self.serve_resumed();
    }

    fn serve_resumed(&mut self) {
        for action in std::mem::take(self.gateway.actions()) {
            self.writes += usize::from(matches!(action, Action::Write(_)));
            if let Action::Read(id) = action {
                self.serve(id);
            }
        }
    }

    /// Runs a turn after this time.
    pub fn pass(&mut self, span: Duration) {
        self.now = self.now + span;
        self.gateway.after_poll(self.now, 0);
        self.serve_resumed();
        let node = &Node { machine: &self.machine, host: &self.host };
        self.gateway.on_turn(node, self.now);
        self.serve_resumed();
    }

    /// Takes the requests that have reached the machine.
    pub fn requests(&mut self) -> Vec<(RequestId, RequestOp)> {
        let all = self.whole_requests().into_iter();
        all.map(|(id, request)| (id, request.op)).collect()
    }

    /// Like `requests`, but returns whole requests, with the client id and the number of each write.
    pub fn whole_requests(&mut self) -> Vec<(RequestId, Request)> {
        let request = |input| match input {
            TurnInput::Machine(Input::Client { id, request, .. }) => Some((id, request)),
            _ => None,
        };
        self.gateway.inputs().drain(..).filter_map(request).collect()
    }

    pub fn reply(&mut self, id: RequestId, reply: Reply) {
        self.gateway.reply(id, reply, self.now);
        self.serve_resumed();
    }

    /// Writes all output of a connection.
    pub fn output(&mut self, id: u64) -> Vec<u8> {
        let mut written = Vec::new();
        while let Some(buffers) = self.gateway.buffers(id).filter(|buffers| !buffers.output.is_empty()) {
            buffers.output.write_to(&mut written).unwrap();
            self.gateway.on_written(id, self.now);
            self.serve_resumed();
        }
        written
    }

    pub fn text(&mut self, id: u64) -> String {
        String::from_utf8_lossy(&self.output(id)).into_owned()
    }

    /// The socket accepts no output.
    pub fn block(&mut self, id: u64) {
        self.gateway.buffers(id).unwrap().note_flush(Flush::Blocked, false, self.now);
        self.gateway.on_written(id, self.now);
    }

    /// Peers have this many unsent bytes.
    pub fn hold(&mut self, output: usize) {
        let held = Held { output, ..Held::default() };
        self.gateway.budget().update(&mut self.held_by_others, held);
    }

    pub fn held(&mut self) -> Held {
        self.gateway.budget().held()
    }

    /// Lets the machine measure that this many bytes are free.
    pub fn set_free_memory(&mut self, bytes: u64) {
        let memory = Input::Memory(Memory { limit: 1 << 30, used: (1 << 30) - bytes });
        self.machine.step(self.now, memory, &mut Vec::new());
    }

    pub fn set_users(&mut self, text: &str) {
        self.gateway.set_users_file(text.parse().unwrap(), self.now);
    }

    /// The machine applies a table with these users.
    pub fn set_table(&mut self, slot: Slot, users: &UserTable) {
        let config =
            ClusterConfig { users: users.text().into(), users_history: users.history(), ..ClusterConfig::default() };
        self.gateway.on_cluster_config(Arc::new(StoredConfig { slot, users_slot: slot, config }), self.now);
    }

    pub fn is_open(&mut self, id: u64) -> bool {
        self.gateway.buffers(id).is_some()
    }
}

impl Host for NoSockets {
    fn peers(&self) -> &BTreeMap<NodeId, Peer> {
        &self.0
    }

    fn unsent_bytes(&self, _: u64) -> usize {
        0
    }

    fn deadline(&self) -> Option<Time> {
        None
    }

    fn sockets(&self) -> SocketCounts {
        SocketCounts::default()
    }

    fn security(&self) -> SecurityStatus {
        SecurityStatus::default()
    }
}

/// A REQUEST frame.
pub fn request(id: u64, op: RequestOp) -> Vec<u8> {
    frame::encode_to_bytes(&Frame::Request(Request::without_session(op)), id).into()
}

/// The reply to a read that has found this value.
pub fn found(value: &str) -> Reply {
    let answer = Answer::Found(Versioned { value: Bytes::copy_from_slice(value.as_bytes()), created: 1, version: 1 });
    let slot = Slot(1);
    let revision = 1;
    Reply { outcome: Outcome::Done(Served::Done(Done { slot, revision, answer })), leader: None }
}

/// The frames in the output of a binary client, with their request ids. Text has none.
pub fn frames(output: Vec<u8>) -> Vec<(u64, Frame)> {
    let mut input = BytesMut::from(&output[..]);
    let next = || frame::next_frame(&mut input, FRAME_BYTES_MAX).ok()?;
    let decode = |(header, body): (frame::Header, Bytes)| (header.request_id, frame::decode(header, body).unwrap());
    std::iter::from_fn(next).map(decode).collect()
}
