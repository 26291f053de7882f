//! The client of a node's debug port: finds its address, sends lines and reads replies.
//!
//! A node announces the address in its HELLO. Debug ports listen on loopback by default, so the address that a remote
//! node announces may lead to another node on this machine. The client then checks which node answers.

use super::dial::Stream;
use super::security::Security;
use serde_json::Value;
use std::fmt;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::IpAddr;
use std::time::Duration;
use synod_paxos::NodeId;

/// By default, a node's debug port is its client port plus this number.
pub const DEBUG_PORT_OFFSET: u16 = 100;
/// Longest line of a reply: the reports of all nodes.
const LINE_BYTES_MAX: usize = 64 << 20;

/// Why a debug port gave no answer.
#[derive(Debug)]
#[expect(missing_docs, reason = "the names say it")]
pub enum DebugError {
    /// The handshake with the node's endpoint failed.
    Hello(io::Error),
    /// No endpoint is this node. `tried` describes each; `is_any_silent`: some did not answer.
    NoSuchNode {
        node: NodeId,
        tried: String,
        is_any_silent: bool,
    },
    /// The node has no debug port.
    Off(NodeId),
    /// The address leads to another node.
    LocalOnly(NodeId),
    /// The connection failed or was refused, so the node has not read the command.
    NotSent { port: DebugAddress, error: io::Error },
    /// The reply is incomplete. The node may have executed the command.
    NoReply { port: DebugAddress, error: io::Error },
    /// The node answered the command with an error, or without JSON.
    Refused { command: String, reason: String },
}

impl fmt::Display for DebugError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DebugError::Hello(error) => error.fmt(f),
            DebugError::NoSuchNode { node, tried, .. } => write!(f, "no endpoint is node {}: {tried}", node.0),
            DebugError::Off(node) => write!(f, "the debug port of node {} is off", node.0),
            DebugError::LocalOnly(node) => {
                write!(
                    f,
                    "the debug port of node {} can only be reached on its own machine",
                    node.0
                )
            }
            DebugError::NotSent { port, error } => write!(f, "{port}: {error}"),
            DebugError::NoReply { port, error } => write!(f, "{port}: {error}, after the command was sent"),
            DebugError::Refused { command, reason } => write!(f, "{command}: {reason}"),
        }
    }
}

impl std::error::Error for DebugError {}

/// Where to connect to a node's debug port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DebugAddress {
    node: NodeId,
    address: String,
    /// Whether another node may answer at this address.
    is_doubtful: bool,
}

impl DebugAddress {
    /// The address that a node announced at `endpoint`. A port that listens on all interfaces is reached at the
    /// endpoint's host.
    pub fn new(node: NodeId, announced: &str, endpoint: &str) -> DebugAddress {
        let address = match announced.rsplit_once(':') {
            Some(("0.0.0.0" | "[::]", port)) => format!("{}:{port}", host(endpoint)),
            _ => announced.to_owned(),
        };
        let is_doubtful = is_loopback(&address) && !is_loopback(endpoint);
        DebugAddress {
            node,
            address,
            is_doubtful,
        }
    }

    /// Asks the node at `endpoint` for the address. The endpoint may be a tunnel, so [`DebugPort::open`] always checks
    /// which node answers.
    ///
    /// # Errors
    /// The node does not answer, or its debug port is off.
    pub fn at(endpoint: &str, timeout: Duration, security: &Security) -> Result<DebugAddress, DebugError> {
        let hello = security.hello(endpoint, timeout).map_err(DebugError::Hello)?;
        if hello.debug.is_empty() {
            return Err(DebugError::Off(hello.node));
        }
        let address = DebugAddress::new(hello.node, &hello.debug, endpoint);
        Ok(DebugAddress {
            is_doubtful: true,
            ..address
        })
    }

    /// Looks for a node among the endpoints, first at the position of its id. If that endpoint does not answer, its
    /// debug port may still do so, at the default address.
    ///
    /// # Errors
    /// No endpoint is this node, or its debug port is off.
    pub fn find(
        endpoints: &[String],
        node: NodeId,
        timeout: Duration,
        security: &Security,
    ) -> Result<DebugAddress, DebugError> {
        let likely = endpoints.get(usize::from(node.0).wrapping_sub(1));
        let others = endpoints.iter().filter(|endpoint| Some(*endpoint) != likely);
        let (mut tried, mut silent) = (Vec::new(), Vec::new());
        for endpoint in likely.into_iter().chain(others) {
            match security.hello(endpoint, timeout) {
                Ok(hello) if hello.node != node => tried.push(format!("{endpoint} is node {}", hello.node.0)),
                Ok(hello) if hello.debug.is_empty() => return Err(DebugError::Off(node)),
                Ok(hello) => return Ok(DebugAddress::new(node, &hello.debug, endpoint)),
                Err(error) => {
                    tried.push(format!("{endpoint}: {error}"));
                    silent.push(endpoint);
                }
            }
        }
        let guess = likely.filter(|endpoint| silent.contains(endpoint));
        guess
            .and_then(|endpoint| DebugAddress::by_default(node, endpoint))
            .ok_or_else(|| DebugError::NoSuchNode {
                node,
                tried: tried.join("; "),
                is_any_silent: !silent.is_empty(),
            })
    }

    /// An address that a node announced at one of the endpoints. `None`: it matters at which one.
    pub fn known(node: NodeId, announced: &str, endpoints: &[String]) -> Option<DebugAddress> {
        let mut addresses = endpoints
            .iter()
            .map(|endpoint| DebugAddress::new(node, announced, endpoint));
        let first = addresses.next()?;
        addresses.all(|address| address == first).then_some(first)
    }

    fn by_default(node: NodeId, endpoint: &str) -> Option<DebugAddress> {
        let (host, port) = endpoint.rsplit_once(':')?;
        let port = port.parse::<u16>().ok()?.checked_add(DEBUG_PORT_OFFSET)?;
        Some(DebugAddress::new(node, &format!("{host}:{port}"), endpoint))
    }

    /// The node that this address is for.
    pub fn node(&self) -> NodeId {
        self.node
    }
}

impl fmt::Display for DebugAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the debug port of node {} at {}", self.node.0, self.address)
    }
}

fn host(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

fn is_loopback(address: &str) -> bool {
    let host = host(address).trim_matches(['[', ']']);
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// The last line of a reply.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum ReplyEnd {
    /// `OK`
    Ok,
    /// `ERR code message`; the message may be empty.
    Err { code: String, message: String },
}

impl ReplyEnd {
    /// `None`: the reply continues after this line.
    pub fn parse(line: &[u8]) -> Option<ReplyEnd> {
        let mut words = line.trim_ascii().splitn(3, |byte| *byte == b' ');
        let first = words.next()?;
        let mut next = || String::from_utf8_lossy(words.next().unwrap_or_default()).into_owned();
        match first {
            b"OK" => Some(ReplyEnd::Ok),
            b"ERR" => Some(ReplyEnd::Err {
                code: next(),
                message: next(),
            }),
            _ => None,
        }
    }
}

/// An open connection to a debug port.
#[derive(Debug)]
pub struct DebugPort {
    address: DebugAddress,
    reader: BufReader<Stream>,
    /// The part of a line that arrived before a timeout.
    line: Vec<u8>,
}

impl DebugPort {
    /// Connects and authenticates. `timeout` applies to each step, and to later reads and writes.
    ///
    /// # Errors
    /// The port cannot be reached, refuses this client, or belongs to another node.
    pub fn open(address: &DebugAddress, timeout: Duration, security: &Security) -> Result<DebugPort, DebugError> {
        let not_sent = |error| DebugError::NotSent {
            port: address.clone(),
            error,
        };
        let stream = Stream::dial_debug(&address.address, timeout, security).map_err(not_sent)?;
        let mut port = DebugPort {
            address: address.clone(),
            reader: BufReader::new(stream),
            line: Vec::new(),
        };
        if !address.is_doubtful {
            return Ok(port);
        }
        match port.json("status") {
            Ok(status) if status["id"] == address.node.0 => Ok(port),
            Ok(_) => Err(DebugError::LocalOnly(address.node)),
            Err(DebugError::NoReply { error, .. }) => Err(not_sent(error)),
            Err(error) => Err(error),
        }
    }

    /// Sets the longest wait for a part of a reply.
    ///
    /// # Errors
    /// The socket's error.
    pub fn set_timeout(&self, timeout: Duration) -> Result<(), DebugError> {
        let set = self.reader.get_ref().set_read_timeout(timeout);
        set.map_err(|error| DebugError::NotSent {
            port: self.address.clone(),
            error,
        })
    }

    /// Sends a command, which is one line without its line break.
    ///
    /// # Errors
    /// The connection failed.
    pub fn send(&mut self, command: &[u8]) -> Result<(), DebugError> {
        send_line(self.reader.get_mut(), command).map_err(|error| self.failed(error))
    }

    /// The next line of the reply, with its line break. It can be called again after a timeout.
    ///
    /// # Errors
    /// The connection failed, or the timeout passed (`WouldBlock`).
    pub fn next_line(&mut self) -> Result<Vec<u8>, DebugError> {
        match read_line(&mut self.reader, &mut self.line) {
            Ok(true) => Ok(std::mem::take(&mut self.line)),
            Ok(false) => {
                let closed = "the connection closed before the reply was complete";
                Err(self.failed(io::Error::new(io::ErrorKind::UnexpectedEof, closed)))
            }
            Err(error) => Err(self.failed(error)),
        }
    }

    /// Runs a command and returns its JSON.
    ///
    /// # Errors
    /// The connection failed, or the node refused the command.
    pub fn json(&mut self, command: &str) -> Result<Value, DebugError> {
        let refused = |reason| DebugError::Refused {
            command: command.to_owned(),
            reason,
        };
        self.send(format!("json {command}").as_bytes())?;
        let mut answer = Vec::new();
        loop {
            let line = self.next_line()?;
            match ReplyEnd::parse(&line) {
                None => answer = line,
                Some(ReplyEnd::Ok) => break,
                Some(ReplyEnd::Err { code, message }) => {
                    return Err(refused(format!("{code} {message}").trim_end().to_owned()));
                }
            }
        }
        serde_json::from_slice(&answer).map_err(|error| refused(format!("the answer is not JSON: {error}")))
    }

    fn failed(&self, error: io::Error) -> DebugError {
        let port = self.address.clone();
        match Stream::is_refusal(&error) {
            true => DebugError::NotSent { port, error },
            false => DebugError::NoReply { port, error },
        }
    }
}

/// Sends one line to `address`, and returns the reply up to its last line or the end of the connection.
pub(super) fn ask(address: &str, command: &str, timeout: Duration, security: &Security) -> io::Result<String> {
    let mut reader = BufReader::new(Stream::dial_debug(address, timeout, security)?);
    send_line(reader.get_mut(), command.as_bytes())?;
    let mut reply = String::new();
    loop {
        let mut line = Vec::new();
        let is_complete = read_line(&mut reader, &mut line)?;
        reply += &String::from_utf8_lossy(&line);
        if !is_complete || ReplyEnd::parse(&line).is_some() {
            return Ok(reply);
        }
    }
}

fn send_line(stream: &mut Stream, line: &[u8]) -> io::Result<()> {
    stream.write_all(&[line, b"\n"].concat())?;
    stream.flush()
}

/// Appends the rest of a line. `false`: the connection closed before its end, or the line is too long.
fn read_line(reader: &mut BufReader<Stream>, line: &mut Vec<u8>) -> io::Result<bool> {
    reader
        .take((LINE_BYTES_MAX - line.len()) as u64)
        .read_until(b'\n', line)?;
    Ok(line.ends_with(b"\n"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    const NODE: NodeId = NodeId(2);

    #[test]
    fn an_announced_address_is_resolved_against_the_endpoint() {
        for (announced, endpoint, address, is_doubtful) in [
            ("0.0.0.0:7101", "db:7001", "db:7101", false),
            ("db:7101", "db:7001", "db:7101", false),
            ("127.0.0.1:7101", "db:7001", "127.0.0.1:7101", true),
            ("[::1]:7101", "db:7001", "[::1]:7101", true),
            ("127.0.0.1:7101", "localhost:7001", "127.0.0.1:7101", false),
        ] {
            let found = DebugAddress::new(NODE, announced, endpoint);
            assert_eq!(
                (&*found.address, found.is_doubtful),
                (address, is_doubtful),
                "{announced}"
            );
        }
        let by_default = |endpoint| DebugAddress::by_default(NODE, endpoint).map(|found| found.address);
        assert_eq!(by_default("127.0.0.1:7001").as_deref(), Some("127.0.0.1:7101"));
        assert_eq!(by_default("127.0.0.1:65500"), None);
        let endpoints = ["a:7001".into(), "b:7001".into()];
        assert_eq!(DebugAddress::known(NODE, "0.0.0.0:7101", &endpoints), None);
        assert!(DebugAddress::known(NODE, "b:7101", &endpoints).is_some());
    }

    #[test]
    fn the_loopback_address_of_a_remote_node_does_not_lead_to_a_local_one() {
        for (id, is_same) in [(1, false), (2, true)] {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let address = DebugAddress::new(NODE, &listener.local_addr().unwrap().to_string(), "db:7001");
            let local_node = std::thread::spawn(move || {
                let (mut stream, _) = listener.accept().unwrap();
                write!(stream, "{{\"id\":{id}}}\nOK\n").unwrap();
                io::read_to_string(stream).unwrap()
            });
            match DebugPort::open(&address, Duration::from_secs(30), &Security::default()) {
                Ok(_) => assert!(is_same),
                Err(error) => assert!(!is_same && matches!(error, DebugError::LocalOnly(NODE)), "{error}"),
            }
            assert_eq!(local_node.join().unwrap(), "json status\n");
        }
    }
}
