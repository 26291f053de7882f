//! One load generator for Synod, etcd and Redis. Each client has a connection with one request in flight. Synod's
//! clients use its library; the others are minimal.

use crate::figure::{Figures, Latencies};
use crate::now;
use bytes::Bytes;
use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token};
use std::net::TcpStream;
use std::os::fd::AsRawFd;
use std::time::{Duration, Instant};
use synod::client::{ClientMachine, Completion, End, Options, Pool, ReadsFrom};
use synod::kv::{Answer, Op};
use synod::paxos::time::Time;
use synod::wire::{RequestOp, Served};

pub(crate) const KEYS: usize = 1024;
pub(crate) const VALUE: &[u8] = &[b'v'; 256];
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    /// Sets a key to [`VALUE`].
    Put,
    /// Reads a key that exists, linearizably.
    Get,
}

/// The node to which clients connect.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Leader,
    Follower,
}

/// Clients that share a thread, numbered from 0. An operation that fails ends the benchmark.
pub(crate) trait Clients: Send {
    fn count(&self) -> usize;
    fn begin(&mut self, client: usize, operation: Operation, key: Bytes);
    /// Waits for input, and appends the clients whose operations have ended.
    fn wait(&mut self, ended: &mut Vec<usize>);
}

pub(crate) fn key(number: usize) -> Bytes {
    format!("{number:016}").into()
}

/// Writes every key.
pub(crate) fn fill(clients: &mut dyn Clients) {
    let mut keys = (0..KEYS).map(key);
    let mut idle: Vec<usize> = (0..clients.count()).collect();
    let mut left = KEYS;
    while left > 0 {
        for (client, key) in idle.drain(..).zip(&mut keys) {
            clients.begin(client, Operation::Put, key);
        }
        clients.wait(&mut idle);
        left -= idle.len();
    }
}

/// Clients that repeat one operation on random keys.
pub(crate) type Group = (Box<dyn Clients>, Operation);

/// Runs each group in a thread, and returns the figures of the first group's operation. An operation counts if it begins
/// within `span`, after the warm-up.
pub(crate) fn measure(groups: &mut [Group], warmup: Duration, span: Duration) -> Figures {
    let start = now() + warmup;
    let measured = groups[0].1;
    let mut latencies = Latencies::new();
    let mut busy = Duration::ZERO;
    let mut clients = 0;
    std::thread::scope(|scope| {
        let mut threads = Vec::new();
        for group in groups {
            let is_measured = group.1 == measured;
            clients += if is_measured { group.0.count() as u32 } else { 0 };
            let thread = scope.spawn(move || repeat(group, start, start + span));
            threads.extend(is_measured.then_some(thread));
            // Independent clients do not start in step.
            std::thread::sleep(Duration::from_millis(1));
        }
        for took in threads.into_iter().flat_map(|thread| thread.join().expect("every operation succeeds")) {
            latencies.add(took);
            busy += took;
        }
    });
    // The time per client, unlike `span`, gives the right rate even if only a few operations fit.
    latencies.figures(busy / clients)
}

/// The latencies of the operations that begin from `start` to `end`, or of the first ones after that.
fn repeat((clients, operation): &mut Group, start: Instant, end: Instant) -> Vec<Duration> {
    let keys: Vec<Bytes> = (0..KEYS).map(key).collect();
    let begin = |clients: &mut dyn Clients, client| {
        clients.begin(client, *operation, keys[fastrand::usize(..KEYS)].clone());
    };
    let mut begun = vec![now(); clients.count()];
    for client in 0..begun.len() {
        begin(&mut **clients, client);
    }
    let mut open = begun.len();
    let mut ended = Vec::new();
    let mut took = Vec::new();
    while open > 0 {
        clients.wait(&mut ended);
        let now = now();
        for client in ended.drain(..) {
            took.extend((begun[client] >= start).then(|| now - begun[client]));
            if now < end || took.is_empty() {
                begun[client] = now;
                begin(&mut **clients, client);
            } else {
                open -= 1;
            }
        }
    }
    took
}

/// Clients of Synod.
pub(crate) struct SynodClients {
    pool: Pool,
    completions: Vec<Completion>,
}

impl SynodClients {
    /// Clients that follow the leader, or stay with their node if there is only one endpoint.
    pub(crate) fn new(endpoints: &[String], count: usize) -> SynodClients {
        let mut pool = Pool::new().expect("the system gives a poll");
        for _ in 0..count {
            let mut options = Options::random().expect("the system gives random numbers");
            if endpoints.len() == 1 {
                options.follow_leader = false;
                options.reads_from = ReadsFrom::Any;
                options.connect_timeout = TIMEOUT;
                options.attempt_timeout = TIMEOUT;
            }
            pool.add(ClientMachine::new(endpoints.to_vec(), options));
        }
        SynodClients { pool, completions: Vec::new() }
    }

    /// As [`Clients::wait`], but returns at once.
    pub(crate) fn poll(&mut self, ended: &mut Vec<usize>) {
        self.turn(Some(self.pool.now()), ended);
    }

    fn turn(&mut self, until: Option<Time>, ended: &mut Vec<usize>) {
        self.pool.turn(until, &mut self.completions).expect("the poll works");
        for Completion { client, end, .. } in self.completions.drain(..) {
            let End::Done(Served::Done(done)) = &end else {
                panic!("Synod: {end}");
            };
            assert!(!matches!(done.answer, Answer::NotFound), "a key is missing");
            ended.push(client);
        }
    }
}

impl Clients for SynodClients {
    fn count(&self) -> usize {
        self.pool.clients()
    }

    fn begin(&mut self, client: usize, operation: Operation, key: Bytes) {
        let op = match operation {
            Operation::Get => RequestOp::Get { key },
            Operation::Put => RequestOp::Write(Op::Put {
                key,
                value: Bytes::from_static(VALUE),
                if_absent: false,
                want_previous: false,
            }),
        };
        self.pool.submit(self.pool.now(), client, 0, op, TIMEOUT);
    }

    fn wait(&mut self, ended: &mut Vec<usize>) {
        self.turn(None, ended);
    }
}

/// A connection to another store. `None`: the operation failed.
pub(crate) trait Connection: Send {
    fn socket(&self) -> &TcpStream;
    fn begin(&mut self, operation: Operation, key: &[u8]) -> Option<()>;
    /// Reads the socket once. Returns whether that completed the reply.
    fn receive(&mut self) -> Option<bool>;
}

/// Clients of another store.
pub(crate) struct Connections<C> {
    poll: Poll,
    events: Events,
    connections: Vec<C>,
}

impl<C: Connection> Connections<C> {
    pub(crate) fn new(count: usize, connect: impl Fn() -> C) -> Connections<C> {
        let poll = Poll::new().expect("the system gives a poll");
        let connections: Vec<C> = (0..count).map(|_| connect()).collect();
        for (client, connection) in connections.iter().enumerate() {
            let socket = &mut SourceFd(&connection.socket().as_raw_fd());
            let registered = poll.registry().register(socket, Token(client), Interest::READABLE);
            registered.expect("the socket is open");
        }
        Connections { poll, events: Events::with_capacity(count), connections }
    }
}

impl<C: Connection> Clients for Connections<C> {
    fn count(&self) -> usize {
        self.connections.len()
    }

    fn begin(&mut self, client: usize, operation: Operation, key: Bytes) {
        let sent = self.connections[client].begin(operation, &key);
        sent.expect("the store takes the request");
    }

    fn wait(&mut self, ended: &mut Vec<usize>) {
        self.poll.poll(&mut self.events, Some(TIMEOUT)).expect("the poll works");
        assert!(!self.events.is_empty(), "the store does not answer");
        for Token(client) in self.events.iter().map(|event| event.token()) {
            // Replies are small, so one read empties the socket.
            if self.connections[client].receive().expect("the operation succeeds") {
                ended.push(client);
            }
        }
    }
}
