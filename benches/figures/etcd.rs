//! Three nodes of etcd, and a client for them that can put and read ranges: the reference of `scan` and `compare`.
//!
//! The client speaks gRPC over HTTP/2 with one call at a time, as far as etcd needs it. It costs less CPU than a
//! complete one, which favours etcd.

use std::io::{BufReader, Read, Write};
use std::net::TcpStream;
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
/// The first of six ports: three for clients, then three for peers.
const PORT: u16 = 23_701;
/// Time for three nodes to elect a leader.
const START_TRIES: u32 = 200;

/// A running cluster with the default settings. Dropping it kills the processes.
pub(crate) struct Etcd {
    nodes: Vec<Child>,
    ports: Vec<u16>,
    _directory: tempfile::TempDir,
}

impl Etcd {
    /// Starts three nodes, and waits until they take a write.
    pub(crate) fn start(program: &str) -> Etcd {
        let directory = tempfile::tempdir().expect("the system has room for a directory");
        let url = |port: u16| format!("http://127.0.0.1:{port}");
        let peer = |node: u16| url(PORT + 3 + node);
        let cluster: Vec<String> = (0..3).map(|node| format!("n{node}={}", peer(node))).collect();
        let start = |node: u16| {
            let flags = [
                ("name", format!("n{node}")),
                (
                    "data-dir",
                    directory.path().join(node.to_string()).display().to_string(),
                ),
                ("log-level", "error".to_owned()),
                ("listen-client-urls", url(PORT + node)),
                ("advertise-client-urls", url(PORT + node)),
                ("listen-peer-urls", peer(node)),
                ("initial-advertise-peer-urls", peer(node)),
                ("initial-cluster", cluster.join(",")),
            ];
            let flags = flags.map(|(name, value)| format!("--{name}={value}"));
            let mut command = Command::new(program);
            let command = command.args(flags).stdout(Stdio::null()).stderr(Stdio::null());
            command.spawn().unwrap_or_else(|error| panic!("{program}: {error}"))
        };
        let etcd = Etcd {
            nodes: (0..3).map(start).collect(),
            ports: (PORT..PORT + 3).collect(),
            _directory: directory,
        };
        for _ in 0..START_TRIES {
            std::thread::sleep(Duration::from_millis(100));
            if etcd
                .leader()
                .is_some_and(|mut leader| leader.put(b"ready", b"").is_some())
            {
                return etcd;
            }
        }
        panic!("etcd elects no leader");
    }

    /// A client of the leader.
    pub(crate) fn leader(&self) -> Option<Client> {
        let mut clients = self.ports.iter().filter_map(|port| Client::connect(*port));
        clients.find_map(|mut client| client.leads().then_some(client))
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

/// A page of a range.
#[derive(Debug, Default)]
pub(crate) struct Page {
    pub(crate) keys: u64,
    pub(crate) last: Vec<u8>,
    pub(crate) has_more: bool,
}

/// One connection. `None` as an answer: the call failed.
pub(crate) struct Client {
    stream: BufReader<TcpStream>,
    calls: u32,
    received: u32,
}

impl Client {
    fn connect(port: u16) -> Option<Client> {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
        stream.set_nodelay(true).ok()?;
        stream.set_read_timeout(Some(Duration::from_secs(10))).ok()?;
        let mut hello = PREFACE.to_vec();
        let mut window = vec![0, 4]; // SETTINGS_INITIAL_WINDOW_SIZE
        window.extend_from_slice(&WINDOW.to_be_bytes());
        frame(SETTINGS, 0, 0, &window, &mut hello);
        frame(
            WINDOW_UPDATE,
            0,
            0,
            &(WINDOW - WINDOW_DEFAULT).to_be_bytes(),
            &mut hello,
        );
        stream.write_all(&hello).ok()?;
        Some(Client {
            stream: BufReader::with_capacity(1 << 16, stream),
            calls: 0,
            received: 0,
        })
    }

    /// Sets a key.
    pub(crate) fn put(&mut self, key: &[u8], value: &[u8]) -> Option<()> {
        let mut request = Vec::new();
        push_bytes(1, key, &mut request);
        push_bytes(2, value, &mut request);
        self.call("/etcdserverpb.KV/Put", &request).map(drop)
    }

    /// Reads up to `limit` keys from `start` until before `end`, linearizably. If `end` is empty, reads only `start`.
    pub(crate) fn range(&mut self, start: &[u8], end: &[u8], limit: u64) -> Option<Page> {
        let mut request = Vec::new();
        push_bytes(1, start, &mut request);
        if !end.is_empty() {
            push_bytes(2, end, &mut request);
        }
        request.push(3 << 3);
        push_number(limit, &mut request);
        let answer = self.call("/etcdserverpb.KV/Range", &request)?;
        let mut page = Page::default();
        for (field, content) in Fields(&answer) {
            match (field, content) {
                (2, Content::Bytes(entry)) => {
                    page.keys += 1;
                    page.last = Fields(entry).bytes(1)?.to_vec();
                }
                (3, Content::Number(more)) => page.has_more = more == 1,
                _ => {}
            }
        }
        Some(page)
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
        let stream = self.calls * 2 + 1;
        self.calls += 1;
        let mut out = Vec::new();
        frame(HEADERS, END_HEADERS, stream, &headers(path), &mut out);
        let mut body = vec![0]; // not compressed
        body.extend_from_slice(&(message.len() as u32).to_be_bytes());
        body.extend_from_slice(message);
        frame(DATA, END_STREAM, stream, &body, &mut out);
        self.stream.get_mut().write_all(&out).ok()?;
        let mut answer = Vec::new();
        loop {
            let (kind, flags, content) = self.receive()?;
            match kind {
                DATA => answer.extend_from_slice(&content),
                SETTINGS if flags & ACK == 0 => self.send(SETTINGS, &[])?,
                PING if flags & ACK == 0 => self.send(PING, &content)?,
                RESET | GOAWAY => return None,
                _ => {}
            }
            if matches!(kind, DATA | HEADERS) && flags & END_STREAM != 0 {
                // An error has no message, only a status.
                return (answer.len() >= 5).then(|| answer.split_off(5));
            }
        }
    }

    fn send(&mut self, kind: u8, content: &[u8]) -> Option<()> {
        let mut out = Vec::new();
        frame(kind, ACK, 0, content, &mut out);
        self.stream.get_mut().write_all(&out).ok()
    }

    fn receive(&mut self) -> Option<(u8, u8, Vec<u8>)> {
        let mut head = [0; 9];
        self.stream.read_exact(&mut head).ok()?;
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
        let mut content = vec![0; length as usize];
        self.stream.read_exact(&mut content).ok()?;
        if head[3] == DATA {
            self.received += length;
            if self.received > WINDOW_STEP {
                let mut out = Vec::new();
                frame(WINDOW_UPDATE, 0, 0, &self.received.to_be_bytes(), &mut out);
                self.stream.get_mut().write_all(&out).ok()?;
                self.received = 0;
            }
        }
        Some((head[3], head[4], content))
    }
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
