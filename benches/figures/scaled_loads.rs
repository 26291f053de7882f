//! Counted loads at two sizes a factor of ten apart. Their cost per operation should not follow the size.

use crate::lockstep::{Batch, Lockstep};
use crate::redis::ask;
use crate::redis_server::connect;
use bytes::BytesMut;
use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use synod_proto::kv::Range;
use synod_proto::wire::{Frame, Hello, Outcome, Reply, Request, RequestOp, Served, frame};

/// The commands on all keys in one batch.
const COMMANDS: usize = 50;
/// The stream entries of one batch. There must be no fewer readers.
const ENTRIES: usize = 10;
/// With fewer batches, a timer of the node would show in the count.
const ROUNDS: usize = 20;
/// Changes of other keys for each watch that resumes.
const CHANGES_PER_WATCH: usize = 20;

/// A load at a single node, and its size.
#[derive(Clone, Copy)]
pub(crate) enum Scaled {
    /// A command on all keys, in a store with this many.
    Keyspace(&'static str, usize),
    /// This many watches of one key each resume at the same old revision.
    Resume(usize),
    /// An entry is added to a stream, and one of this many blocked readers of a group takes it.
    Readers(usize),
}

impl Scaled {
    /// In this order on one node, because the store only grows.
    pub(crate) const ALL: [Scaled; 8] = [
        Scaled::Keyspace("DBSIZE", 2_000),
        Scaled::Keyspace("RANDOMKEY", 2_000),
        Scaled::Keyspace("DBSIZE", 20_000),
        Scaled::Keyspace("RANDOMKEY", 20_000),
        Scaled::Resume(50),
        Scaled::Resume(500),
        Scaled::Readers(20),
        Scaled::Readers(200),
    ];

    pub(crate) fn name(self) -> String {
        match self {
            Scaled::Keyspace(command, keys) => format!("{command}@{keys}"),
            Scaled::Resume(watches) => format!("resume@{watches}"),
            Scaled::Readers(readers) => format!("XADD@{readers}"),
        }
    }

    /// The number of batches, and of the operations in each.
    pub(crate) fn size(self) -> (usize, usize) {
        match self {
            Scaled::Keyspace(..) => (ROUNDS, COMMANDS),
            Scaled::Resume(watches) => (ROUNDS, watches),
            Scaled::Readers(_) => (ROUNDS, ENTRIES),
        }
    }

    /// Connects the clients, and writes the data.
    pub(crate) fn prepare(self, cluster: &Lockstep) -> Box<dyn Batch> {
        let writer = connect(cluster.address());
        match self {
            Scaled::Keyspace(command, keys) => {
                let present = ask(&writer, "DBSIZE");
                let present = present.lines().next().and_then(|line| line[1..].parse().ok());
                set(&writer, "key", present.expect("the reply is a number")..keys);
                let request = format!("{command}\n").repeat(COMMANDS);
                // A count has one line, and a key has two.
                let lines = if command == "DBSIZE" { 1 } else { 2 };
                Box::new(Commands::new(vec![writer], request, COMMANDS * lines))
            }
            Scaled::Resume(watches) => {
                let after = cluster.revision();
                set(&writer, "busy", 0..CHANGES_PER_WATCH * watches);
                set(&writer, "quiet", 0..watches);
                Box::new(Watches::new(connect(cluster.native_address()), watches, after))
            }
            Scaled::Readers(readers) => {
                ask(&writer, &format!("XGROUP CREATE s{readers} group $ MKSTREAM"));
                let mut sockets = vec![writer];
                for reader in 0..readers {
                    // With enough commands in its pipeline, a reader blocks again after each entry.
                    let read = format!("XREADGROUP GROUP group c{reader} COUNT 1 BLOCK 0 STREAMS s{readers} >\n");
                    let mut socket = connect(cluster.address());
                    ask(&socket, "PING"); // under callgrind, accepting a connection takes long
                    socket.write_all(read.repeat(ROUNDS + 2).as_bytes()).expect("the socket takes a pipeline");
                    sockets.push(socket);
                }
                while !ask(&sockets[0], "INFO clients").contains(&format!("blocked_clients:{readers}\r")) {}
                // The reply to XADD has 2 lines, and that to XREADGROUP 13.
                Box::new(Commands::new(sockets, format!("XADD s{readers} * f v\n").repeat(ENTRIES), ENTRIES * 15))
            }
        }
    }
}

fn set(socket: &TcpStream, prefix: &str, numbers: std::ops::Range<usize>) {
    for part in Vec::from_iter(numbers).chunks(200) {
        ask(socket, &part.iter().fold("MSET".to_owned(), |line, number| line + &format!(" {prefix}:{number} x")));
    }
}

/// Appends what a non-blocking socket has to `input`.
fn receive(mut socket: &TcpStream, input: &mut BytesMut) {
    let mut buffer = [0; 8192];
    match socket.read(&mut buffer) {
        Err(error) if error.kind() == ErrorKind::WouldBlock => {}
        read => input.extend_from_slice(&buffer[..read.expect("the node keeps the connection")]),
    }
}

/// The first of some Redis clients sends a request, and all together get a known number of lines.
pub(crate) struct Commands {
    sockets: Vec<TcpStream>,
    pub(crate) request: String,
    lines: usize,
    pub(crate) input: BytesMut,
}

impl Commands {
    pub(crate) fn new(sockets: Vec<TcpStream>, request: String, lines: usize) -> Commands {
        for socket in &sockets {
            socket.set_nonblocking(true).expect("the socket is open");
        }
        Commands { sockets, request, lines, input: BytesMut::new() }
    }
}

impl Batch for Commands {
    fn is_single(&self) -> bool {
        false
    }

    fn send(&mut self) {
        self.input.clear();
        self.sockets[0].write_all(self.request.as_bytes()).expect("the socket takes a pipeline");
    }

    fn is_answered(&mut self) -> bool {
        for socket in &self.sockets {
            receive(socket, &mut self.input);
        }
        let text = String::from_utf8_lossy(&self.input);
        assert!(!text.lines().any(|line| line.starts_with('-')), "{}: {text}", self.request);
        text.matches('\n').count() == self.lines
    }
}

/// One native client, which begins all its watches again in each batch.
struct Watches {
    socket: TcpStream,
    requests: Vec<u8>,
    count: usize,
    /// The watches that have not heard of their key yet.
    open: usize,
    input: BytesMut,
}

impl Watches {
    fn new(mut socket: TcpStream, count: usize, after: u64) -> Watches {
        let hello = frame::encode_to_bytes(&Frame::Hello(Hello::of_client(String::new(), 0)), 0);
        socket.write_all(&hello).and(socket.set_nonblocking(true)).expect("the socket is open");
        let mut requests = Vec::new();
        for number in 0..count {
            let watch = RequestOp::Watch { range: Range::of_key(format!("quiet:{number}")), after };
            frame::encode(&Frame::Request(Request::without_session(watch)), number as u64 + 1, &mut requests);
        }
        Watches { socket, requests, count, open: 0, input: BytesMut::new() }
    }
}

impl Batch for Watches {
    fn is_single(&self) -> bool {
        false
    }

    fn send(&mut self) {
        self.open = self.count;
        self.socket.write_all(&self.requests).expect("the socket takes all requests");
    }

    fn is_answered(&mut self) -> bool {
        receive(&self.socket, &mut self.input);
        while let Some((header, body)) = frame::next_frame(&mut self.input, usize::MAX).expect("the node sends frames")
        {
            match frame::decode(header, body).expect("the frame is valid") {
                Frame::Reply(Reply { outcome: Outcome::Done(Served::Changes(list)), .. }) => {
                    self.open -= list.changes.len();
                }
                Frame::Hello(_) => {}
                other => panic!("a watch has ended: {other:?}"),
            }
        }
        self.open == 0
    }
}
