//! Tests of a node in this process, with clients over real sockets. Tests move the node's clock instead of waiting for
//! its timers.

mod abandoned;
mod clients;
mod clock;
mod http;
mod peers;
mod rounds;
mod tls;
mod users;

use super::*;
use crate::limits::RESERVED_CONNECTIONS;
use crate::run::Node;
use bytes::BytesMut;
use std::io::{IoSlice, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::mpsc;
use std::thread::JoinHandle;
use synod_client::tls::Session;
use synod_engine::event::Event;
use synod_engine::limits::HELLO_TIMEOUT;
use synod_gateway::config::{DebugListen, Member};
use synod_gateway::limits::{CLIENT_OUTPUT_HIGH_BYTES, FRAME_TIMEOUT, LINGER, SLOW_READER_TIMEOUT};
use synod_gateway::monitor::metrics::Gauges;
use synod_gateway::monitor::status::SecurityStatus;
use synod_paxos::Slot;
use synod_proto::kv::{Answer, Done, Op, Previous, Range, SessionRef, Writer};
use synod_proto::wire::frame::{self, FRAME_BYTES_MAX};
use synod_proto::wire::{Code, Hello, HelloKind, Outcome, Reply, Request, RequestOp, Served};

/// The minimum of `--buffer-bytes`.
const BUFFER_BYTES: usize = 8 << 20;

/// Time limit in real time for whatever must happen in the end. `make test` runs these tests at the lowest priority.
const PATIENCE: Duration = Duration::from_secs(120);

/// Waits until `is_so` returns true.
#[track_caller]
fn wait_for(what: &str, mut is_so: impl FnMut() -> bool) {
    let began = synod_platform::boottime();
    while !is_so() {
        assert!(synod_platform::boottime() - began < PATIENCE, "timed out: {what}");
        std::thread::sleep(Duration::from_millis(1));
    }
}

type Errand = Box<dyn FnOnce(&mut Node) + Send>;

/// A node that runs on its own thread.
struct OneNode {
    address: SocketAddr,
    debug: SocketAddr,
    http: SocketAddr,
    errands: mpsc::Sender<Option<Errand>>,
    thread: Option<JoinHandle<()>>,
    _directory: tempfile::TempDir,
}

impl OneNode {
    fn start(max_connections: usize) -> OneNode {
        OneNode::start_among(max_connections, Vec::new())
    }

    /// Starts node 1 of a cluster with `others`.
    fn start_among(max_connections: usize, others: Vec<Member>) -> OneNode {
        OneNode::start_with(max_connections, others, |_| {})
    }

    fn start_with(max_connections: usize, others: Vec<Member>, change: impl FnOnce(&mut Config)) -> OneNode {
        let directory = tempfile::tempdir().unwrap();
        let own = Member { node: NodeId(1), address: "127.0.0.1:1".into() };
        let mut config = Config {
            data_dir: directory.path().join("data"),
            listen: "127.0.0.1:0".into(),
            advertise: "127.0.0.1:1".into(),
            debug: DebugListen::At("127.0.0.1:0".into()),
            http_listen: Some("127.0.0.1:0".into()),
            redis_listen: Some("127.0.0.1:0".into()),
            max_connections,
            buffer_bytes: BUFFER_BYTES,
            ..Config::new(NodeId(1), [vec![own], others].concat())
        };
        change(&mut config);
        let (errands, inbox) = mpsc::channel::<Option<Errand>>();
        let (started, addresses) = mpsc::channel();
        let thread = std::thread::spawn(move || {
            let is_alone = config.members.len() == 1;
            let election_timeout = config.election_timeout;
            let mut node = Node::open(config).unwrap();
            let server = node.server_mut();
            server.elapsed = clock::elapsed;
            let now = server.read_clock();
            // Played peers confirm no leader, and the clock jumps, so the node would hardly ever count as current.
            server.gateway.set_current_until(Time(u64::MAX), now);
            if is_alone {
                clock::advance(2 * election_timeout);
            }
            let waker = Arc::downgrade(&server.resolver.waker);
            std::thread::spawn(move || {
                while waker.upgrade().is_some_and(|waker| waker.wake().is_ok()) {
                    std::thread::sleep(clock::STEP);
                }
            });
            let [debug, http] = [Port::Debug, Port::Http].map(|port| node.server().address(port).unwrap());
            started.send((node.local_address().unwrap(), debug, http)).unwrap();
            loop {
                match inbox.try_recv() {
                    Ok(Some(errand)) => errand(&mut node),
                    Ok(None) | Err(mpsc::TryRecvError::Disconnected) => return,
                    Err(mpsc::TryRecvError::Empty) => {}
                }
                node.turn().unwrap();
            }
        });
        let (address, debug, http) = addresses.recv().unwrap();
        OneNode { address, debug, http, errands, thread: Some(thread), _directory: directory }
    }

    /// Runs `question` on the node's thread, between two turns, and returns the result.
    fn ask<T: Send + 'static>(&self, question: impl FnOnce(&mut Node) -> T + Send + 'static) -> T {
        let (answers, inbox) = mpsc::channel();
        let errand: Errand = Box::new(move |node| answers.send(question(node)).unwrap());
        self.errands.send(Some(errand)).unwrap();

        inbox.recv_timeout(PATIENCE).expect("the node answers")
    }

    fn errors(&self, code: ErrorCode) -> u64 {
        self.ask(move |node| node.server_mut().gateway.monitor().metrics.errors(code))
    }

    fn gauges(&self) -> Gauges {
        self.ask(|node| {
            node.with_server(|server, machine| server.with_node(machine, |gateway, node| gateway.gauges(node)))
        })
    }

    fn security(&self) -> SecurityStatus {
        self.ask(|node| node.with_server(|server, machine| server.with_node(machine, |_, node| node.host.security())))
    }

    fn move_clock(&self, span: Duration) {
        self.ask(move |_| clock::advance(span));
    }

    fn connect(&self) -> Client {
        Client::new(TcpStream::connect(self.address).unwrap())
    }

    /// The HELLO of another node of the cluster, before it has met any node.
    fn hello_of(&self, id: u16) -> Hello {
        let mut hello = self.ask(|node| node.machine().identity().hello_to(None));
        if let HelloKind::Node(own) = &mut hello.kind {
            own.node = NodeId(id);
            own.incarnation.token ^= 1;
            own.start.token ^= 1;
        }
        hello
    }

    /// Connects, and completes the handshake with this HELLO.
    fn greet(&self, hello: Hello) -> Client {
        let mut client = self.connect();
        client.send(0, &Frame::Hello(hello));
        assert!(matches!(client.receive(), Some((0, Frame::Hello(_)))));
        client
    }

    /// Connects a client and completes its handshake.
    fn client(&self) -> Client {
        self.greet(Hello::of_client("test".into(), 0))
    }

    /// Checks that a client that follows the protocol can write and read.
    fn assert_serves(&self) {
        let mut client = self.client();
        let session = client.new_writer();
        let put = client.ask(1, put(session, 1, b"key", b"value"));
        assert!(
            matches!(
                &put.outcome,
                Outcome::Done(Served::Done(Done { answer: Answer::Written { previous: Previous::NotAsked }, .. }))
            ),
            "{put:?}"
        );
        let get = client.ask(2, get(b"key"));
        let Outcome::Done(Served::Done(Done { answer: Answer::Found(found), .. })) = get.outcome else {
            panic!("{get:?}")
        };
        assert_eq!(&found.value[..], b"value");
    }
}

impl Drop for OneNode {
    fn drop(&mut self) {
        let _ = self.errands.send(None);

        let ended = self.thread.take().is_none_or(|thread| thread.join().is_ok());
        assert!(ended || std::thread::panicking(), "the node's thread panicked");
    }
}

/// The client's end of a connection. Reads and writes block.
struct Client {
    stream: TcpStream,
    tls: Option<Session>,
    input: BytesMut,
}

impl Client {
    fn new(stream: TcpStream) -> Client {
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        Client { stream, tls: None, input: BytesMut::new() }
    }

    fn send(&mut self, id: u64, frame: &Frame) {
        let bytes = frame::encode_to_bytes(frame, id);
        match &mut self.tls {
            None => self.stream.write_all(&bytes).unwrap(),
            Some(session) => {
                let written = session.write_vectored(&mut self.stream, &[IoSlice::new(&bytes)]);
                assert_eq!(written.unwrap(), bytes.len());
            }
        }
    }

    /// The next frame, except for the regular reports to a peer; `None` at the end of the stream.
    fn receive(&mut self) -> Option<(u64, Frame)> {
        loop {
            if let Some((header, body)) = frame::next_frame(&mut self.input, FRAME_BYTES_MAX).unwrap() {
                match frame::decode(header, body).unwrap() {
                    Frame::Progress(_) | Frame::FreeMemory { .. } | Frame::Subscribers(_) => continue,
                    frame => return Some((header.request_id, frame)),
                }
            }
            let mut chunk = [0; 4096];
            let read = match &mut self.tls {
                None => self.stream.read(&mut chunk),
                Some(session) => session.read(&mut self.stream, &mut chunk),
            };
            match read.unwrap() {
                0 => return None,
                count => self.input.extend_from_slice(&chunk[..count]),
            }
        }
    }

    /// The next frame other than the PING that a node sends to its peers at fixed intervals.
    fn receive_past_pings(&mut self) -> Option<(u64, Frame)> {
        std::iter::from_fn(|| self.receive()).find(|(_, frame)| !matches!(frame, Frame::Ping { .. }))
    }

    fn ask(&mut self, id: u64, request: Request) -> Reply {
        self.send(id, &Frame::Request(request));
        loop {
            match self.receive() {
                Some((answered, Frame::Reply(reply))) if answered == id => return reply,
                // An open watch may report its progress at any time.
                Some((_, Frame::Reply(Reply { outcome: Outcome::Done(Served::Changes(list)), .. })))
                    if list.changes.is_empty() => {}
                other => panic!("{other:?} instead of a reply"),
            }
        }
    }

    /// Waits until the node takes writes, and returns a new client id.
    fn new_writer(&mut self) -> SessionRef {
        let client = || SessionRef { id: fastrand::u128(1..), opened: Slot::ZERO };
        wait_for("the node leads", || matches!(self.ask(7, write(client(), 1, Op::Settle)).outcome, Outcome::Done(_)));
        client()
    }

    /// Reads to the end of the stream. Returns the last error that the node sent.
    fn error(mut self) -> Option<ErrorCode> {
        let mut said = None;
        while let Some((_, frame)) = self.receive() {
            if let Frame::Error { code, .. } = frame {
                said = Some(code);
            }
        }
        said
    }

    fn text(mut self) -> String {
        let mut text = String::new();
        self.stream.read_to_string(&mut text).unwrap();
        text
    }
}

fn client_hello(cluster_name: &str) -> Frame {
    Frame::Hello(Hello::of_client(cluster_name.into(), 0))
}

fn get(key: &'static [u8]) -> Request {
    Request {
        deadline_ms: 600_000,
        writer: SessionRef::default().into(),
        number: 0,
        low: 0,
        op: RequestOp::Get { key: Bytes::from_static(key) },
    }
}

fn put(session: SessionRef, number: u64, key: &'static [u8], value: &[u8]) -> Request {
    let op = Op::Put {
        key: Bytes::from_static(key),
        value: Bytes::copy_from_slice(value),
        if_absent: false,
        want_previous: false,
    };
    write(session, number, op)
}

/// A write that may run for longer than any test lasts.
fn write(session: SessionRef, number: u64, op: Op) -> Request {
    let writer = Writer::Client { id: session.id, valid_until: synod_paxos::LogTime(85_000) };
    Request { deadline_ms: 600_000, ..Request::write(writer, number, op) }
}
