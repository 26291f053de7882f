//! The loads whose instructions are counted, and the clients that send them to a cluster in lockstep.

use crate::counted_deletes::{self, Deletes};
use crate::generator::{Clients, KEYS, Operation, SynodClients, VALUE, key};
use crate::lockstep::{Batch, Lockstep};
use crate::redis::ask;
use crate::redis_server::connect;
use crate::scaled_loads::Scaled;
use crate::support::http;
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;
use synod_gateway::trace::recorder::SLOWEST_MAX;

const NATIVE_CLIENTS: usize = 64;
const REDIS_CLIENTS: usize = 50;
const SLOW_REQUEST: Duration = Duration::from_millis(500);
/// A rate limiter.
const LIMITER: &str = "redis.call('ZREMRANGEBYSCORE', KEYS[1], 0, ARGV[1] - 60000) local count = redis.call('ZCARD', KEYS[1]) \
    if count < 100 then redis.call('ZADD', KEYS[1], ARGV[1], ARGV[2]) redis.call('PEXPIRE', KEYS[1], 3600000) end return count";

/// Redis commands that are sent together, separated by `;`. In them, `#` is a random number below a million, `@` one below
/// a hundred, `VALUE` has 256 bytes, and `HASH` names [`LIMITER`]. What follows `*` is repeated a hundred times.
#[derive(Clone, Copy)]
pub(crate) struct Request {
    name: &'static str,
    commands: &'static str,
    reply_lines: usize,
    /// A command and the arguments for one element. Each load first adds ten thousand elements.
    fill: (&'static str, &'static str),
}

const REQUESTS: [Request; 9] = [
    Request { name: "SET", commands: "SET key:# VALUE", reply_lines: 1, fill: ("MSET", "key:# x") },
    Request { name: "GET", commands: "GET read:@", reply_lines: 2, fill: ("MSET", "read:@ VALUE") },
    Request { name: "INCR", commands: "INCR counter:#", reply_lines: 1, fill: ("MSET", "counter:# 1") },
    Request { name: "HSET", commands: "HSET hash field:# VALUE", reply_lines: 1, fill: ("HSET hash", "field:# x") },
    Request { name: "SADD", commands: "SADD set member:#", reply_lines: 1, fill: ("SADD set", "member:#") },
    Request { name: "LPUSH", commands: "LPUSH list VALUE", reply_lines: 1, fill: ("LPUSH list", "x") },
    Request { name: "ZADD", commands: "ZADD zset # member:#", reply_lines: 1, fill: ("ZADD zset", "# member:#") },
    Request { name: "EVALSHA", commands: "EVALSHA HASH 1 limit:@ # r:#", reply_lines: 1, fill: ("MSET", "key:# x") },
    Request {
        name: "MULTI",
        commands: "MULTI;HSET job:# data VALUE;LPUSH jobs #;SADD owners o:#;INCR total;EXEC",
        reply_lines: 10,
        fill: ("LPUSH jobs", "#"),
    },
];

/// Commands on many elements or bytes. `GET` and `HSET` of [`REQUESTS`] are counted with the same lone client.
#[rustfmt::skip]
const LARGE_REQUESTS: [Request; 10] = [
    Request { name: "BITCOUNT", commands: "BITCOUNT bits", reply_lines: 1, fill: ("BITFIELD bits", "SET u1 1000000 1") },
    Request { name: "BITPOS", commands: "BITPOS bits 1", reply_lines: 1, fill: ("BITFIELD bits", "SET u1 1000000 1") },
    Request { name: "PFCOUNT", commands: "PFCOUNT seen", reply_lines: 1, fill: ("PFADD seen", "#") },
    Request { name: "HGETALL", commands: "HGETALL fields", reply_lines: 401, fill: ("HSET fields", "@ #") },
    Request { name: "HSET100", commands: "HSET fields* @ #", reply_lines: 1, fill: ("HSET fields", "@ #") },
    Request { name: "SADD100", commands: "SADD set:#* #", reply_lines: 1, fill: ("MSET", "key:@ x") },
    Request { name: "MSET100", commands: "MSET* key:@ x", reply_lines: 1, fill: ("MSET", "key:@ x") },
    Request { name: "SCAN", commands: "SCAN 0 COUNT 100", reply_lines: 204, fill: ("MSET", "key:# x") },
    Request { name: "ZSCAN", commands: "ZSCAN scores 0", reply_lines: 404, fill: ("ZADD scores", "#.5 @") },
    Request { name: "ZRANGESTORE", commands: "ZRANGESTORE top scores 0 99", reply_lines: 1, fill: ("ZADD scores", "#.5 @") },
];

#[derive(Clone, Copy)]
pub(crate) enum Load {
    /// At the leader of three nodes: an operation, and the clients that send one each in a batch.
    Native(Operation, usize),
    /// The same for 64 clients that send what the Python, Go and JavaScript libraries send.
    Library(Operation),
    /// At a single node: a request, and how many each client has in flight.
    Redis(Request, usize),
    /// At a single node: a request of its only client.
    Lone(Request),
    Scaled(Scaled),
    /// At the leader of three nodes: `DEL` in a large store.
    Delete,
}

impl Load {
    pub(crate) fn all() -> impl Iterator<Item = Load> {
        let native = [Operation::Put, Operation::Get].map(|op| [NATIVE_CLIENTS, 1].map(|size| Load::Native(op, size)));
        let redis = REQUESTS.map(|request| [1, 16].map(|depth| Load::Redis(request, depth)));
        let simple = REQUESTS.into_iter().filter(|request| matches!(request.name, "GET" | "HSET"));
        let library = [Operation::Put, Operation::Get].map(Load::Library);
        native
            .into_iter()
            .chain([library])
            .chain(redis)
            .flatten()
            .chain(Scaled::ALL.map(Load::Scaled))
            .chain([Load::Delete])
            .chain(simple.chain(LARGE_REQUESTS).map(Load::Lone))
    }

    pub(crate) fn name(self) -> String {
        match self {
            Load::Native(operation, clients) => format!("{operation:?}-{clients}").to_lowercase(),
            Load::Library(operation) => format!("http-{operation:?}-{NATIVE_CLIENTS}").to_lowercase(),
            Load::Redis(request, depth) => format!("{}-{depth}", request.name),
            Load::Lone(request) => format!("lone-{}", request.name),
            Load::Scaled(load) => load.name(),
            Load::Delete => format!("DEL@{}", counted_deletes::KEYS),
        }
    }

    pub(crate) fn nodes(self) -> u16 {
        if matches!(self, Load::Native(..) | Load::Library(_) | Load::Delete) {
            3
        } else {
            1
        }
    }

    /// The flag of the port that this load needs at the API's address. The proxies of three nodes take the Redis port.
    pub(crate) fn port_flag(self) -> Option<&'static str> {
        match self {
            Load::Library(_) => Some("--api-listen"),
            Load::Delete => Some("--redis-listen"),
            Load::Native(..) | Load::Redis(..) | Load::Lone(_) | Load::Scaled(_) => None,
        }
    }

    /// The number of batches, and of the operations in each.
    pub(crate) fn size(self) -> (usize, usize) {
        match self {
            Load::Native(_, clients) => (if clients == 1 { 128 } else { 32 }, clients),
            Load::Library(_) => (16, NATIVE_CLIENTS),
            Load::Redis(_, depth) => (if depth == 1 { 20 } else { 3 }, REDIS_CLIENTS * depth),
            Load::Lone(_) => (128, 1),
            Load::Scaled(load) => load.size(),
            Load::Delete => (3, counted_deletes::CLIENTS * counted_deletes::DEPTH),
        }
    }
}

/// Connects the clients of `load`, and writes its data.
pub(crate) fn prepare(cluster: &mut Lockstep, load: Load) -> Box<dyn Batch> {
    match load {
        Load::Scaled(load) => load.prepare(cluster),
        Load::Delete => Box::new(Deletes::prepare(cluster)),
        Load::Native(operation, batch) => {
            let pool = SynodClients::new(&[cluster.address().to_string()], NATIVE_CLIENTS);
            let mut clients = NativeBatch { pool, operation: Operation::Put, size: NATIVE_CLIENTS, sent: 0, open: 0 };
            write_keys(cluster, &mut clients);
            Box::new(NativeBatch { operation, size: batch, ..clients })
        }
        Load::Library(operation) => {
            let clients = (0..NATIVE_CLIENTS).map(|_| LibraryClient::connect(cluster.api_address())).collect();
            let mut clients = LibraryBatch { clients, operation: Operation::Put, sent: 0, open: 0 };
            write_keys(cluster, &mut clients);
            Box::new(LibraryBatch { operation, ..clients })
        }
        Load::Redis(request, _) | Load::Lone(request) => {
            let (clients, depth) = if let Load::Redis(_, depth) = load { (REDIS_CLIENTS, depth) } else { (1, 1) };
            let sockets = Vec::from_iter((0..clients).map(|_| connect(cluster.address())));
            let loaded = ask(&sockets[0], &format!("SCRIPT LOAD \"{LIMITER}\""));
            let hash = loaded.lines().nth(1).expect("the reply is a hash").to_owned();
            let random = fastrand::Rng::with_seed(depth as u64);
            let mut clients = RedisBatch { sockets, request, depth, hash, random, lines_left: 0 };
            let (command, element) = request.fill;
            for _ in 0..50 {
                let line = clients.expand(&format!("{command}{}", format!(" {element}").repeat(200)));
                ask(&clients.sockets[0], &line);
            }
            for socket in &clients.sockets {
                socket.set_nonblocking(true).expect("the socket is open");
            }
            Box::new(clients)
        }
    }
}

fn write_keys(cluster: &mut Lockstep, puts: &mut dyn Batch) {
    cluster.repeat(puts, KEYS.div_ceil(NATIVE_CLIENTS) + 1, Duration::ZERO);
    // A node remembers its slowest requests, at a cost. Slow ones now keep later ones out of that list.
    cluster.repeat(puts, SLOWEST_MAX.div_ceil(NATIVE_CLIENTS), SLOW_REQUEST);
}

struct NativeBatch {
    pool: SynodClients,
    operation: Operation,
    size: usize,
    sent: usize,
    open: usize,
}

impl Batch for NativeBatch {
    fn is_single(&self) -> bool {
        self.size == 1
    }

    fn send(&mut self) {
        for client in 0..self.size {
            self.pool.begin(client, self.operation, key((self.sent + client) % KEYS));
        }
        self.sent += self.size;
        self.open = self.size;
        self.is_answered();
    }

    fn is_answered(&mut self) -> bool {
        let mut ended = Vec::new();
        self.pool.poll(&mut ended);
        self.open -= ended.len();
        self.open == 0
    }
}

struct LibraryBatch {
    clients: Vec<LibraryClient>,
    operation: Operation,
    sent: usize,
    open: usize,
}

struct LibraryClient {
    socket: TcpStream,
    ticket: Option<String>,
}

impl LibraryClient {
    fn connect(address: SocketAddr) -> LibraryClient {
        let socket = crate::support::connect(address);
        socket.set_nonblocking(true).expect("the socket is open");
        LibraryClient { socket, ticket: None }
    }

    fn put(&mut self, key: &str) -> http::Request {
        let query = if self.ticket.is_some() { "?valid_ms=60000" } else { "" };
        http::Request::new(&format!("POST /v1/txn{query}"))
            .headers(["Content-Type: application/json", &format!("Idempotency-Key: {:032x}", fastrand::u128(..))])
            .headers(self.ticket.take().map(|ticket| format!("Synod-Ticket: {ticket}")))
            .body(format!(r#"{{"then":[{{"op":"put","key":"{key}","value":"{}"}}]}}"#, VALUE.escape_ascii()))
    }
}

impl Batch for LibraryBatch {
    fn is_single(&self) -> bool {
        false
    }

    fn send(&mut self) {
        for client in &mut self.clients {
            let key = key(self.sent % KEYS).escape_ascii().to_string();
            let request = match self.operation {
                Operation::Put => client.put(&key),
                Operation::Get => http::Request::new(&format!("GET /v1/keys/{key}")),
            };
            let request = request.host(client.socket.peer_addr().expect("the socket is open"));
            client.socket.write_all(&request.encode()).expect("the socket takes a request");
            self.sent += 1;
        }
        self.open = self.clients.len();
    }

    fn is_answered(&mut self) -> bool {
        let mut buffer = [0; 8192];
        for client in &mut self.clients {
            let mut bytes = match client.socket.read(&mut buffer) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => continue,
                read => &buffer[..read.expect("the node keeps the connection")],
            };
            let mut response = http::Response::read(&mut bytes).expect("a short response arrives in one piece");
            response.ok();
            client.ticket = response.headers.remove("synod-ticket");
            self.open -= 1;
        }
        self.open == 0
    }
}

struct RedisBatch {
    sockets: Vec<TcpStream>,
    request: Request,
    depth: usize,
    hash: String,
    random: fastrand::Rng,
    lines_left: usize,
}

impl RedisBatch {
    fn expand(&mut self, pattern: &str) -> String {
        let mut text = String::new();
        for sign in pattern.replace("VALUE", &"x".repeat(256)).replace("HASH", &self.hash).chars() {
            match sign {
                '#' => text += &format!("{:012}", self.random.u32(..1_000_000)),
                '@' => text += &format!("{:012}", self.random.u32(..100)),
                _ => text.push(sign),
            }
        }
        text
    }
}

impl Batch for RedisBatch {
    fn is_single(&self) -> bool {
        self.sockets.len() == 1
    }

    fn send(&mut self) {
        let (head, repeated) = self.request.commands.split_once('*').unwrap_or((self.request.commands, ""));
        let pipeline = vec![head.to_owned() + &repeated.repeat(100); self.depth].join(";");
        for client in 0..self.sockets.len() {
            let encode = |command: &str| crate::support::redis::resp(&Vec::from_iter(command.split(' ')));
            let bytes: String = self.expand(&pipeline).split(';').map(encode).collect();
            self.sockets[client].write_all(bytes.as_bytes()).expect("the socket takes a pipeline");
        }
        self.lines_left = self.sockets.len() * self.depth * self.request.reply_lines;
    }

    fn is_answered(&mut self) -> bool {
        let mut buffer = [0; 8192];
        for mut socket in &self.sockets {
            let replies = match socket.read(&mut buffer) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => continue,
                read => &buffer[..read.expect("the node keeps the connection")],
            };
            // No error, and no absent key.
            assert!(!replies.contains(&b'-'), "{}: {}", self.request.name, String::from_utf8_lossy(replies));
            self.lines_left -= replies.iter().filter(|byte| **byte == b'\n').count();
        }
        self.lines_left == 0
    }
}
