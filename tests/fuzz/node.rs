//! A real node in this process, which gets fuzzed input from clients, peers and debug connections. It must reply or
//! close within seconds, and continue to serve others.

use super::driver::{Target, fuzz};
use super::text::COMMAND_WORDS;
use super::wire::{frames, repair_frames};
use crate::support::channel::{UPGRADE, call};
use crate::support::read_some;
use bytes::BytesMut;
use clap::Parser;
use socket2::{Domain, Socket, Type};
use std::collections::BTreeSet;
use std::io::{self, ErrorKind, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;
use synod::paxos::{Incarnation, LogTime, NodeId, Start};
use synod::wire::channel::{AnswerHead, Call, WriteName, encode_cancel};
use synod::wire::frame::{self, FRAME_BYTES_MAX};
use synod::wire::hello::{FEATURES, NodeHello, PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN};
use synod::wire::{Frame, FrameType, Hello, HelloKind};
use synod_node::Node;
use synod_node::flags::{Arguments, DebugListen};

/// A node that neither replies nor closes for this time hangs.
const PATIENCE_MAX: Duration = Duration::from_secs(15);
/// Timeout where no reply is also correct.
const PATIENCE_MIN: Duration = Duration::from_secs(2);
/// Number of checks, one millisecond apart, whether the node dials.
const DIAL_TRIES: usize = 5_000;
/// Longest reply on one connection.
const ANSWER_BYTES_MAX: usize = 64 << 20;

/// Node 1, running in its own thread.
struct Fixture {
    address: SocketAddr,
    debug: SocketAddr,
    is_over: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
    _directory: tempfile::TempDir,
    /// The addresses of nodes that are down.
    _down: Vec<Socket>,
}

/// An address of this test's own that refuses connections: the socket is bound, and does not listen.
fn address_of_node_that_is_down() -> io::Result<(Socket, SocketAddr)> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    socket.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into())?;
    let address = socket.local_addr()?.as_socket();
    let address = address.ok_or_else(|| io::Error::other("a socket of another family"))?;
    Ok((socket, address))
}

impl Fixture {
    /// Starts a cluster of one node, or one node of three. The others are down, except node 2 if its address is given.
    fn start(nodes: u16, two: Option<SocketAddr>) -> Fixture {
        let directory = tempfile::tempdir().expect("the system has room for a directory");
        let mut down = Vec::new();
        let mut member = |node| {
            let address = match two {
                Some(address) if node == 2 => address,
                _ => {
                    let (socket, address) = address_of_node_that_is_down().expect("the system has a port");
                    down.push(socket);
                    address
                }
            };
            format!("{node}={address}")
        };
        let cluster = (1..=nodes).map(&mut member).collect::<Vec<_>>().join(",");
        let data_dir = directory.path().join("data").display().to_string();
        let flags = format!(
            "synodd --id 1 --cluster {cluster} --data-dir {data_dir} --request-timeout 200ms --segment-bytes 8MiB --cache-bytes 8MiB"
        );
        let flags = Arguments::try_parse_from(flags.split_whitespace()).expect("good flags");
        let mut config = flags.into_config().expect("flags that fit each other");
        // Flags do not allow port 0, so the free ports are requested here.
        config.listen = "127.0.0.1:0".into();
        config.debug = DebugListen::At("127.0.0.1:0".into());
        let is_over = Arc::new(AtomicBool::new(false));
        let ends = Arc::clone(&is_over);
        let (started, addresses) = std::sync::mpsc::channel();
        let thread = std::thread::spawn(move || {
            let mut node = Node::open(config).expect("the node starts");
            let address = node.local_address().expect("it listens");
            let debug = node.server().address(synod_gateway::Port::Debug).expect("it listens");
            started.send((address, debug)).expect("the test waits");
            while !ends.load(Ordering::Relaxed) {
                node.turn().expect("nothing that comes in ends a node");
            }
        });
        let (address, debug) = addresses.recv().expect("the node starts");
        let fixture = Fixture { address, debug, is_over, thread: Some(thread), _directory: directory, _down: down };
        while nodes == 1 && fixture.send_bytes(debug, b"ready\nquit\n", false).windows(4).any(|word| word == b"ERR ") {
            std::thread::sleep(Duration::from_millis(20));
        }
        fixture
    }

    /// Sends `bytes` on a new connection, closes the sending side, and returns the reply.
    fn send_bytes(&self, to: SocketAddr, bytes: &[u8], may_wait: bool) -> Vec<u8> {
        self.exchange(TcpStream::connect(to).expect("the node listens"), bytes, may_wait)
    }

    /// The same on an existing connection.
    fn exchange(&self, mut stream: TcpStream, bytes: &[u8], may_wait: bool) -> Vec<u8> {
        let patience = if may_wait { PATIENCE_MIN } else { PATIENCE_MAX };
        stream.set_read_timeout(Some(patience)).expect("a timeout");
        // The node may close the connection before it has read everything.
        let _ = stream.write_all(bytes);
        let _ = stream.shutdown(Shutdown::Write);
        let mut answer = Vec::new();
        let mut chunk = [0; 64 << 10];
        loop {
            match read_some(&mut stream, &mut chunk) {
                Ok(0) => break,
                Ok(count) => answer.extend_from_slice(&chunk[..count]),
                // A client may have sent a request that is answered late, with a long deadline.
                Err(error) if error.kind() == ErrorKind::WouldBlock && may_wait => break,
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    panic!("the node neither answers nor closes; so far {} bytes", answer.len())
                }
                Err(_) => break, // it closed with bytes of ours unread
            }
            assert!(answer.len() < ANSWER_BYTES_MAX, "the answer has no end");
        }
        assert!(self.thread.as_ref().is_some_and(|thread| !thread.is_finished()), "the node's thread has ended");
        answer
    }

    /// Acts as node 2, which listens at `two`: sends `bytes` on a connection that the node dials.
    fn send_when_dialled(&self, two: &TcpListener, bytes: &[u8]) -> Vec<u8> {
        // A short connection from node 2 ends the node's backoff before it dials again.
        self.send_bytes(self.address, &hello(peer()), false);
        for _ in 0..DIAL_TRIES {
            match two.accept() {
                Ok((stream, _)) => {
                    stream.set_nonblocking(false).expect("a socket can block");
                    return self.exchange(stream, bytes, false);
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => std::thread::sleep(Duration::from_millis(1)),
                Err(error) => panic!("nobody can dial here: {error}"),
            }
        }
        panic!("the node does not dial");
    }

    /// Checks that a well-behaved client is served.
    fn assert_serves(&self) {
        let answer = self.send_bytes(self.debug, b"ping\nquit\n", false);
        assert!(answer.starts_with(b"OK pong"), "{:?}", String::from_utf8_lossy(&answer));
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Relaxed);
        let _wakes_it = TcpStream::connect(self.debug);
        let ended = self.thread.take().is_none_or(|thread| thread.join().is_ok());
        assert!(ended || std::thread::panicking(), "the node's thread panicked");
    }
}

fn hello(kind: HelloKind) -> Vec<u8> {
    let hello = Hello {
        version_min: PROTOCOL_VERSION_MIN,
        version_max: PROTOCOL_VERSION_MAX,
        features: FEATURES,
        kind,
        cluster_name: "synod".into(),
        cluster_id: 0,
    };
    frame::encode_to_bytes(&Frame::Hello(hello), 0).to_vec()
}

fn peer() -> HelloKind {
    HelloKind::Node(Box::new(NodeHello {
        start: Start { counter: 1, token: 3 },
        listed: (1..=3).map(NodeId).collect(),
        version: 1,
        ..NodeHello::new(NodeId(2), Incarnation { generation: 1, token: 2 }, "127.0.0.1:2")
    }))
}

/// `hello` followed by each frame that is allowed after it, and by all of them.
fn streams(hello: &[u8], may_follow: impl Fn(FrameType) -> bool) -> Vec<Vec<u8>> {
    // A stale read that waits for a future slot only takes time.
    let waits = |frame: &[u8]| frame[8] == FrameType::Request.byte() && matches!(frame.get(64), Some(0x11 | 0x14));
    let may_follow = |frame: &&Vec<u8>| FrameType::from_byte(frame[8]).is_ok_and(&may_follow) && !waits(frame);
    let frames: Vec<Vec<u8>> = frames().iter().filter(may_follow).cloned().collect();
    let mut streams: Vec<Vec<u8>> = frames.iter().map(|frame| [hello, frame].concat()).collect();
    streams.push([hello, &frames.concat()].concat());
    streams
}

/// The names of the frames in a reply, and the text of its errors. A reply consists of whole frames, or is text for a
/// client that used the wrong port. Text also follows the frame that opens a debug session.
fn describe_reply(answer: &[u8]) -> String {
    let mut buffer = BytesMut::from(answer);
    let mut words = String::new();
    if frame::looks_like_text(answer) {
        return String::from_utf8_lossy(answer).into_owned();
    }
    while let Some((header, body)) = frame::next_frame(&mut buffer, FRAME_BYTES_MAX).expect("a node says frames") {
        match frame::decode(header, body).expect("a node says what it can read") {
            Frame::Error { code, detail } => words += &format!("{code:?} {detail} "),
            Frame::DebugReply { text } if text == "OK\n" => return words + "a debug session",
            other => words += &format!("{} ", other.name()),
        }
    }
    words
}

fn fuzz_frames(name: &'static str, nodes: u16, hello: &[u8], may_follow: impl Fn(FrameType) -> bool) {
    let node = Fixture::start(nodes, None);
    fuzz_streams((name, 2_000), streams(hello, may_follow), &node, |stream| {
        node.send_bytes(node.address, stream, name == "node-client")
    });
}

fn fuzz_streams(
    (name, cases): (&'static str, u64),
    streams: Vec<Vec<u8>>,
    node: &Fixture,
    say: impl Fn(&[u8]) -> Vec<u8>,
) {
    let target = Target { mend: repair_frames, ..Target::new(name, streams, cases) };
    let mut cases = 0_u32;
    fuzz(&target, |stream| {
        cases += 1;
        let answer = say(stream);
        if cases.is_multiple_of(64) {
            node.assert_serves();
        }
        describe_reply(&answer)
    });
    node.assert_serves();
}

#[test]
fn a_node_answers_or_closes_on_fuzzed_client_input() {
    fuzz_frames("node-client", 1, &hello(HelloKind::Client { secret: None }), FrameType::allowed_from_client);
}

/// Each kind of call on its own, and all of them at once.
fn channel_streams() -> Vec<Vec<u8>> {
    // The lease lock/a/1, with the second of two seats since revision 3.
    const HOLD: &str = "AAAAAAAAAAMAAgACAAZsb2NrL2EvMQ";

    let name = Some(WriteName { client: 1, number: 1, valid_until: LogTime(30_000) });
    let calls = [
        call("POST /v1/txn", "", r#"{"then":[{"op":"grant","lease":"lock/a/1","ttl_ms":9000}]}"#),
        call("PUT /v1/keys/?ttl_ms=9000&if_version=0", "k", "v"),
        Call { name, ..call("PUT /v1/keys/", "k", "v") },
        Call { name, settles: true, ..call("DELETE /v1/keys/", "k", "") },
        call("GET /v1/keys/?at=1", "k", ""),
        call("GET /v1/keys?prefix=k&limit=1&reverse", "", ""),
        Call { reports_emptied: true, ..call("GET /v1/watch?prefix=&initial", "", "") },
        call("GET /v1/watch?key=k&after=1&keys_only", "", ""),
        call("POST /v1/locks/", "a", r#"{"lease":"lock/a/1","holders":2,"wait_ms":99999}"#),
        call("POST /v1/renewals", "", format!(r#"{{"holds":["{HOLD}","{HOLD}"]}}"#)),
        call("GET /v1/holds/?wait_ms=99999", HOLD, ""),
        call("DELETE /v1/holds/", HOLD, ""),
    ];
    let ping = frame::encode_to_bytes(&Frame::Ping { nonce: 7 }, 0).to_vec();
    let mut streams: Vec<Vec<u8>> = (1..).zip(calls).map(|(id, call)| call.encode(id)).collect();
    streams.push([streams.concat(), encode_cancel(7), encode_cancel(9), ping].concat());
    streams
}

#[test]
fn a_node_answers_or_closes_on_fuzzed_calls_of_a_channel() {
    let node = Fixture::start(1, None);
    let target = Target { mend: repair_frames, ..Target::new("node-channel", channel_streams(), 2_000) };
    fuzz(&target, |stream| {
        let answer = node.send_bytes(node.address, &[UPGRADE.as_bytes(), stream].concat(), false);
        // The node may reset a connection that has sent an invalid frame.
        let head_bytes = answer.windows(4).position(|window| window == b"\r\n\r\n").map_or(answer.len(), |at| at + 4);
        let mut rest = BytesMut::from(&answer[head_bytes..]);

        let mut words = BTreeSet::new();
        while let Some(type_byte) = rest.get(8) {
            if FrameType::from_byte(*type_byte).is_ok() {
                let Some((header, _)) = frame::next_frame(&mut rest, FRAME_BYTES_MAX).expect("a whole frame") else {
                    break;
                };
                words.insert(format!("{:?}", header.frame_type));
            } else {
                let Some((head, body)) = AnswerHead::next(&mut rest).expect("a whole answer") else { break };
                let error = serde_json::from_slice::<serde_json::Value>(&body).unwrap_or_default();
                assert!(head.status < 400 || error["outcome"].is_string(), "{head:?} {body:?}");
                words.insert(error["error"].to_string());
            }
        }
        Vec::from_iter(words).join(" ")
    });
    node.assert_serves();
}

#[test]
fn a_node_answers_or_closes_on_fuzzed_peer_input() {
    // The cluster is not founded, so a peer cannot make the node vote. Malicious peers in a founded cluster are out of
    // scope.
    fuzz_frames("node-peer", 3, &hello(peer()), |frame| frame.allowed_from_node() && frame != FrameType::Chosen);
}

#[test]
fn a_node_closes_on_fuzzed_input_from_a_dialled_peer() {
    let two = TcpListener::bind("127.0.0.1:0").expect("the system has a port");
    two.set_nonblocking(true).expect("a socket need not block");
    let node = Fixture::start(3, Some(two.local_addr().expect("it listens")));
    let answers = |frame: FrameType| {
        let always = matches!(frame, FrameType::Ping | FrameType::Pong | FrameType::Error);
        always || frame.is_short_answer()
    };
    fuzz_streams(("node-dialled", 1_000), streams(&hello(peer()), answers), &node, |stream| {
        node.send_when_dialled(&two, stream)
    });
}

#[test]
fn the_debug_port_answers_fuzzed_lines() {
    let node = Fixture::start(1, None);
    let lines = "help\nping\nstatus\nready\npeers\nballots\nslots 1 5\nslots\ndigests\nsessions 3\ntimers\nconfig\nmetrics\ntail 5\n\
        json status\njson slots\nput k v --prev\nget k\nget k --stale --at-least 3\ncas k --old v w\ndel k\nfault clear\nquit\n";
    let mut seeds: Vec<Vec<u8>> = lines.lines().map(|line| format!("{line}\n").into_bytes()).collect();
    seeds.push(lines.as_bytes().to_vec());
    let target = Target { words: &COMMAND_WORDS, ..Target::new("debug", seeds, 2_000) };
    fuzz(&target, |typed| {
        let answer = String::from_utf8(node.send_bytes(node.debug, typed, false)).expect("answers are text");
        let last = answer.lines().last().unwrap_or("OK");
        // A line without its end is not a command, and `tail -f` continues until the client leaves.
        let is_ended = last.starts_with("OK") || last.starts_with("ERR") || answer.contains("OK follow");
        assert!(is_ended || typed.windows(7).any(|word| word == b"tail -f"), "{answer:?}");
        answer.lines().filter(|line| line.starts_with("OK") || line.starts_with("ERR")).take(4).collect()
    });
    node.assert_serves();
}
