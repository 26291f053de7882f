//! Three nodes of etcd, and a client for them that can put and get: the reference of `compare`.
//!
//! The client speaks gRPC over HTTP/2 with one call at a time, as far as etcd needs it. It costs less CPU than a
//! complete one, which favours etcd.

use crate::conditions::{Delays, Link, Wrapper, free_addresses};
use crate::generator::{Connection, Operation, Role, VALUE};
use bytes::{Buf, BytesMut};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// Types of frames.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RESET: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
/// Flags of frames.
const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;
/// The largest window, so that the server never waits for this client.
const WINDOW: u32 = (1 << 31) - 1;
const WINDOW_DEFAULT: u32 = 65_535;
/// Bytes of received data after which the connection's window grows again.
const WINDOW_STEP: u32 = 1 << 20;
const PUT: &str = "/etcdserverpb.KV/Put";
const RANGE: &str = "/etcdserverpb.KV/Range";
/// Time for three nodes to elect a leader.
const START_TRIES: u32 = 200;

/// A running cluster with the default settings. Dropping it kills the processes.
pub(crate) struct Etcd {
    nodes: Vec<Child>,
    pub(crate) addresses: [SocketAddr; 3],
    _links: Vec<Link>,
    _wrapper: Wrapper,
    _directory: tempfile::TempDir,
}

impl Etcd {
    /// Starts three nodes, and waits until they take a write.
    pub(crate) fn start(program: &Path, delays: Delays) -> Etcd {
        let directory = tempfile::tempdir().expect("the system has room for a directory");
        let wrapper = Wrapper::slow_syncs(program, delays.sync);
        let free: [SocketAddr; 9] = free_addresses();
        let [clients, peers, fronts] = [0, 3, 6].map(|first| [free[first], free[first + 1], free[first + 2]]);

        let is_distant = !delays.round_trip.is_zero();
        let advertised = if is_distant { fronts } else { peers };
        let link = |node: usize| Link::open(fronts[node], peers[node], delays.round_trip);

        let url = |address: SocketAddr| format!("http://{address}");
        let peer = |node: usize| url(advertised[node]);
        let cluster: Vec<String> = (0..3).map(|node| format!("n{node}={}", peer(node))).collect();
        let start = |node: usize| {
            let flags = [
                ("name", format!("n{node}")),
                ("data-dir", directory.path().join(node.to_string()).display().to_string()),
                ("log-level", "error".to_owned()),
                ("listen-client-urls", url(clients[node])),
                ("advertise-client-urls", url(clients[node])),
                ("listen-peer-urls", url(peers[node])),
                ("initial-advertise-peer-urls", peer(node)),
                ("initial-cluster", cluster.join(",")),
            ];
            let flags = flags.map(|(name, value)| format!("--{name}={value}"));
            let mut command = Command::new(&wrapper.path);
            let command = command.args(flags).stdout(Stdio::null()).stderr(Stdio::null());
            command.spawn().expect("the script runs")
        };

        let etcd = Etcd {
            _links: if is_distant { (0..3).map(link).collect() } else { Vec::new() },
            nodes: (0..3).map(start).collect(),
            addresses: clients,
            _wrapper: wrapper,
            _directory: directory,
        };

        for _ in 0..START_TRIES {
            std::thread::sleep(Duration::from_millis(100));
            if etcd.client(Role::Leader).is_some_and(|mut leader| leader.put(b"ready", b"").is_some()) {
                return etcd;
            }
        }
        panic!("{} is missing, or elects no leader", program.display());
    }

    pub(crate) fn follower(&self) -> SocketAddr {
        let follows = |&address: &SocketAddr| Client::connect(address).is_some_and(|mut client| !client.leads());
        self.addresses.into_iter().find(follows).expect("etcd has a follower")
    }

    /// The place of the leader in `addresses`.
    pub(crate) fn leader(&self) -> usize {
        let leads = |address: SocketAddr| Client::connect(address).is_some_and(|mut client| client.leads());
        self.addresses.into_iter().position(leads).expect("etcd has a leader")
    }

    pub(crate) fn kill(&mut self, node: usize) {
        self.nodes[node].kill().expect("the node runs");
        self.nodes[node].wait().expect("it is a child");
    }

    /// Whether the node at `address` acknowledges a write on a new connection, without a silence of `timeout`.
    pub(crate) fn puts_within(address: SocketAddr, timeout: Duration) -> bool {
        let mut client = Client::connect(address).expect("the node runs");
        client.stream.set_read_timeout(Some(timeout)).expect("the timeout is not zero");
        client.put(b"key", b"value").is_some()
    }

    /// A client of a node that has this role.
    pub(crate) fn client(&self, role: Role) -> Option<Client> {
        let mut clients = self.addresses.into_iter().filter_map(Client::connect);
        clients.find_map(|mut client| (client.leads() == (role == Role::Leader)).then_some(client))
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        for node in &mut self.nodes {
            // Both can only fail if the process has already ended.
            let _ = node.kill();
            let _ = node.wait();
        }
    }
}

/// One connection. `None` as an answer: the call failed.
pub(crate) struct Client {
    stream: TcpStream,
    scratch: Vec<u8>,
    /// Bytes of an incomplete frame.
    input: BytesMut,
    /// The part of the current call's answer that has arrived.
    answer: Vec<u8>,
    calls: u32,
    received: u32,
}

impl Client {
    fn connect(address: SocketAddr) -> Option<Client> {
        let mut stream = TcpStream::connect(address).ok()?;
        stream.set_nodelay(true).ok()?;
        stream.set_read_timeout(Some(Duration::from_secs(10))).ok()?;
        let mut hello = PREFACE.to_vec();
        let mut window = vec![0, 4]; // SETTINGS_INITIAL_WINDOW_SIZE
        window.extend_from_slice(&WINDOW.to_be_bytes());
        frame(SETTINGS, 0, 0, &window, &mut hello);
        frame(WINDOW_UPDATE, 0, 0, &(WINDOW - WINDOW_DEFAULT).to_be_bytes(), &mut hello);
        stream.write_all(&hello).ok()?;
        Some(Client {
            stream,
            scratch: vec![0; 1 << 16],
            input: BytesMut::new(),
            answer: Vec::new(),
            calls: 0,
            received: 0,
        })
    }

    /// Sets a key.
    pub(crate) fn put(&mut self, key: &[u8], value: &[u8]) -> Option<()> {
        self.call(PUT, &put_request(key, value)).map(drop)
    }

    fn leads(&mut self) -> bool {
        let Some(status) = self.call("/etcdserverpb.Maintenance/Status", &[]) else {
            return false;
        };
        let own = Fields(&status).bytes(1).and_then(|header| Fields(header).number(2));
        own.is_some() && own == Fields(&status).number(4)
    }

    /// Calls a method, and returns its message.
    fn call(&mut self, path: &str, message: &[u8]) -> Option<Vec<u8>> {
        self.send_call(path, message)?;
        while !self.receive_answer()? {}
        Some(self.answer.split_off(5))
    }

    fn send_call(&mut self, path: &str, message: &[u8]) -> Option<()> {
        self.answer.clear();
        let stream = self.calls * 2 + 1;
        self.calls += 1;
        let mut out = Vec::new();
        frame(HEADERS, END_HEADERS, stream, &headers(path), &mut out);
        let mut body = vec![0]; // not compressed
        body.extend_from_slice(&(message.len() as u32).to_be_bytes());
        body.extend_from_slice(message);
        frame(DATA, END_STREAM, stream, &body, &mut out);
        self.stream.write_all(&out).ok()
    }

    /// Reads the socket once. Returns whether that completed the answer.
    fn receive_answer(&mut self) -> Option<bool> {
        let count = self.stream.read(&mut self.scratch).ok().filter(|count| *count > 0)?;
        self.input.extend_from_slice(&self.scratch[..count]);
        let mut is_complete = false;
        let mut out = Vec::new();
        while let Some(&[high, middle, low, kind, flags, ..]) = self.input.first_chunk::<9>()
            && let length = u32::from_be_bytes([0, high, middle, low])
            && let Some(content) = self.input.get(9..9 + length as usize)
        {
            match kind {
                DATA => {
                    self.answer.extend_from_slice(content);
                    self.received += length;
                }
                SETTINGS if flags & ACK == 0 => frame(SETTINGS, ACK, 0, &[], &mut out),
                PING if flags & ACK == 0 => frame(PING, ACK, 0, content, &mut out),
                RESET | GOAWAY => return None,
                _ => {}
            }
            is_complete |= matches!(kind, DATA | HEADERS) && flags & END_STREAM != 0;
            self.input.advance(9 + length as usize);
        }
        if self.received > WINDOW_STEP {
            frame(WINDOW_UPDATE, 0, 0, &self.received.to_be_bytes(), &mut out);
            self.received = 0;
        }
        self.stream.write_all(&out).ok()?;
        // An error has no message, only a status.
        (!is_complete || self.answer.len() >= 5).then_some(is_complete)
    }
}

impl Connection for Client {
    fn socket(&self) -> &TcpStream {
        &self.stream
    }

    fn begin(&mut self, operation: Operation, key: &[u8]) -> Option<()> {
        match operation {
            Operation::Put => self.send_call(PUT, &put_request(key, VALUE)),
            Operation::Get => self.send_call(RANGE, &get_request(key)),
        }
    }

    fn receive(&mut self) -> Option<bool> {
        self.receive_answer()
    }
}

fn put_request(key: &[u8], value: &[u8]) -> Vec<u8> {
    let mut request = Vec::new();
    push_bytes(1, key, &mut request);
    push_bytes(2, value, &mut request);
    request
}

fn get_request(key: &[u8]) -> Vec<u8> {
    let mut request = Vec::new();
    push_bytes(1, key, &mut request);
    request
}

fn frame(kind: u8, flags: u8, stream: u32, content: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(&(content.len() as u32).to_be_bytes()[1..]);
    out.extend_from_slice(&[kind, flags]);
    out.extend_from_slice(&stream.to_be_bytes());
    out.extend_from_slice(content);
}

/// The headers of a call, uncompressed (HPACK, RFC 7541).
fn headers(path: &str) -> Vec<u8> {
    let mut out = vec![0x83, 0x86]; // POST, http
    let mut push = |name: &[u8], value: &str| {
        out.extend_from_slice(name);
        out.push(value.len() as u8); // below 127
        out.extend_from_slice(value.as_bytes());
    };
    push(&[4], path);
    push(&[1], "etcd"); // authority
    push(&[0x0f, 31 - 15], "application/grpc"); // content-type
    push(&[0, 2, b't', b'e'], "trailers");
    out
}

/// The fields of a protobuf message.
struct Fields<'a>(&'a [u8]);

enum Content<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

impl<'a> Fields<'a> {
    fn bytes(&mut self, wanted: u64) -> Option<&'a [u8]> {
        self.find_map(|(field, content)| match content {
            Content::Bytes(bytes) if field == wanted => Some(bytes),
            _ => None,
        })
    }

    fn number(&mut self, wanted: u64) -> Option<u64> {
        self.find_map(|(field, content)| match content {
            Content::Number(number) if field == wanted => Some(number),
            _ => None,
        })
    }

    fn next_number(&mut self) -> Option<u64> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let (byte, rest) = self.0.split_first()?;
            self.0 = rest;
            number |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Some(number);
            }
        }
        None
    }
}

impl<'a> Iterator for Fields<'a> {
    type Item = (u64, Content<'a>);

    fn next(&mut self) -> Option<(u64, Content<'a>)> {
        let tag = self.next_number()?;
        let content = match tag & 7 {
            0 => Content::Number(self.next_number()?),
            2 => {
                let length = self.next_number()? as usize;
                let (bytes, rest) = self.0.split_at_checked(length)?;
                self.0 = rest;
                Content::Bytes(bytes)
            }
            _ => return None, // no message here has other types
        };
        Some((tag >> 3, content))
    }
}

fn push_number(mut number: u64, out: &mut Vec<u8>) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

fn push_bytes(field: u8, bytes: &[u8], out: &mut Vec<u8>) {
    out.push(field << 3 | 2);
    push_number(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}
