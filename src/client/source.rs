//! A connection to a node, to fetch the pieces of a snapshot in order, or to ask it single questions.
//!
//! It blocks, and is meant for tools. Not here: the choice of pieces, and their use (`cli::backup`).

use super::census::{Census, Verdict};
use super::cluster_id::{ClusterId, WrongCluster};
use super::dial::{Stream, look_up};
use super::security::Security;
use bytes::BytesMut;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};
use synod_paxos::time::Time;
use synod_paxos::{NodeId, Slot};
use synod_proto::wire::frame::{self, FRAME_BYTES_MAX, HELLO_BYTES_MAX};
use synod_proto::wire::hello::NodeHello;
use synod_proto::wire::message::ErrorCode;
use synod_proto::wire::{Frame, Hello, HelloKind, Outcome, Reply, Request, RequestOp, Served, Transfer};

/// Bytes that are read at once.
const READ_BYTES: usize = 64 << 10;
/// Maximum number of bytes that an error quotes from a server that answers in text.
const TEXT_BYTES_MAX: usize = 200;

/// The end of the handshake with each address.
type Greetings = BTreeMap<SocketAddr, io::Result<Source>>;

/// A connection to a node after the handshake.
#[derive(Debug)]
pub struct Source {
    pub(super) stream: Stream,
    inbox: BytesMut,
    scratch: Vec<u8>,
    pub(super) node: NodeHello,
    /// Name and id.
    pub(super) cluster: (String, u64),
    version_max: u16,
    features: u64,
    /// Set if the node is not of the cluster that the connection was meant for.
    wrong: Option<WrongCluster>,
}

impl Source {
    /// Connects to the node at `address` and sends HELLO. `timeout` applies to each step.
    ///
    /// # Errors
    /// Nobody answers there (the error of the socket), or the answer is not that of a node (`InvalidData`).
    pub fn connect(address: &str, timeout: Duration) -> io::Result<Source> {
        Source::connect_with(address, timeout, &Security::default())
    }

    /// As [`Source::connect`], with this protection.
    ///
    /// # Errors
    /// As there, and why one side does not accept the other. [`WrongCluster`] if the node is founded, and not in the pinned
    /// cluster.
    pub fn connect_with(address: &str, timeout: Duration, security: &Security) -> io::Result<Source> {
        let source = Source::find(address, timeout, security)?;
        match security.check_pin(source.cluster_id()) {
            Err(wrong) if wrong.found.is_some() => Err(io::Error::new(ErrorKind::InvalidData, wrong)),
            _ => Ok(source),
        }
    }

    /// Connects to a node at `name`. If the name has several addresses, it prefers a node of the cluster that
    /// `security` names, or without one, a node of the cluster that wins a census.
    pub(super) fn find(name: &str, timeout: Duration, security: &Security) -> io::Result<Source> {
        let addresses = look_up(name, timeout)?;
        let mut results = Vec::new();
        if security.cluster_id().is_none() && addresses.len() > 1 {
            let (verdict, mut greetings) = Source::greet_all(&addresses, timeout, security)?;
            match verdict {
                Verdict::Split(words) => return Err(io::Error::new(ErrorKind::InvalidData, words)),
                Verdict::Cluster(_, nodes) => greetings.retain(|address, _| nodes.contains(&(0, *address))),
                Verdict::OneAddress | Verdict::Nobody | Verdict::Unresolved => {}
            }
            results.extend(addresses.iter().filter_map(|address| greetings.remove(address)));
        } else {
            for address in addresses {
                match Source::greet(address, timeout, security) {
                    Ok(source) if source.wrong.is_none() => return Ok(source),
                    other => results.push(other),
                }
            }
        }

        best_of(results)
    }

    /// Connects to the nodes at all addresses of a name, whatever their clusters are. Fails only if none answers.
    pub(super) fn find_all(
        name: &str,
        timeout: Duration,
        security: &Security,
    ) -> io::Result<Vec<(SocketAddr, Source)>> {
        let (_, greetings) = Source::greet_all(&look_up(name, timeout)?, timeout, security)?;
        if greetings.values().all(Result::is_err) {
            return best_of(greetings.into_values()).map(|_| Vec::new());
        }
        Ok(greetings.into_iter().filter_map(|(address, result)| Some((address, result.ok()?))).collect())
    }

    /// Greets all addresses at once, and returns the verdict of a census with each result. It does not end the census
    /// early.
    fn greet_all(addresses: &[SocketAddr], timeout: Duration, security: &Security) -> io::Result<(Verdict, Greetings)> {
        #[expect(clippy::disallowed_methods, reason = "a tool lives in real time")]
        let began = Instant::now();
        let now = || Time::ZERO + began.elapsed();
        // The dial and the HELLO have `timeout` each.
        let mut census = Census::new(Time::ZERO, 1, timeout / 4, 2 * timeout);

        let (sender, receiver) = mpsc::channel();
        for address in census.on_resolved(Time::ZERO, 0, addresses.to_vec()) {
            let sender = sender.clone();
            let security = security.clone();
            let greet = move || drop(sender.send((address, Source::greet(address, timeout, &security))));
            thread::Builder::new().name("probe".into()).spawn(greet)?;
        }
        drop(sender);

        let mut greetings = Greetings::new();
        while let Ok((address, result)) = receiver.recv_timeout(census.deadline().since(now())) {
            match &result {
                Ok(source) => census.on_hello(now(), address, source.cluster_id()),
                Err(_) => census.on_failed(address),
            }
            greetings.insert(address, result);
        }

        let verdict = census.verdict(census.deadline()).expect("a census ends at its deadline");
        if verdict == Verdict::OneAddress {
            // A census greets nobody if there is only one address.
            greetings.insert(addresses[0], Source::greet(addresses[0], timeout, security));
        }
        Ok((verdict, greetings))
    }

    /// Connects to one address and exchanges HELLOs. A node of the wrong cluster is no error: `wrong` records it.
    fn greet(address: SocketAddr, timeout: Duration, security: &Security) -> io::Result<Source> {
        let mut stream = Stream::dial(&address.to_string(), timeout, security)?;
        let hello = security.identify(Frame::Hello(Hello::of_client(String::new(), 0)));
        stream.write_all(&frame::encode_to_bytes(&hello, 0))?;

        let mut inbox = BytesMut::new();
        let mut scratch = vec![0; READ_BYTES];
        let (node, cluster, version_max, features) = loop {
            if frame::looks_like_text(&inbox) {
                let text = String::from_utf8_lossy(&inbox[..inbox.len().min(TEXT_BYTES_MAX)]);
                return Err(garbled(&format!("it said {:?}", text.lines().next().unwrap_or_default())));
            }

            if let Some(frame) = next(&mut inbox, HELLO_BYTES_MAX)? {
                match frame {
                    Frame::Hello(Hello {
                        kind: HelloKind::Node(node),
                        cluster_name,
                        cluster_id,
                        version_max,
                        features,
                        ..
                    }) => break (*node, (cluster_name, cluster_id), version_max, features),
                    frame => return Err(unexpected(&frame)),
                }
            }

            match stream.read(&mut scratch)? {
                0 => return Err(ErrorKind::UnexpectedEof.into()),
                count => inbox.extend_from_slice(&scratch[..count]),
            }
        };

        let mut source = Source { stream, inbox, scratch, node, cluster, version_max, features, wrong: None };
        source.wrong = security.binding().check(source.cluster_id()).err();
        Ok(source)
    }

    /// The node's cluster. `None`: it is not founded.
    fn cluster_id(&self) -> Option<ClusterId> {
        if self.node.founded { ClusterId::new(self.cluster.1) } else { None }
    }

    /// The HELLO of the node.
    pub fn into_node(self) -> NodeHello {
        self.node
    }

    /// The id of the node.
    pub fn node_id(&self) -> NodeId {
        self.node.node
    }

    /// The node's whole HELLO, with the cluster and the features.
    pub fn hello(&self) -> Hello {
        Hello {
            version_max: self.version_max,
            features: self.features,
            kind: HelloKind::Node(Box::new(self.node.clone())),
            ..Hello::of_client(self.cluster.0.clone(), self.cluster.1)
        }
    }

    /// Sends one request that is no write, and returns its outcome.
    ///
    /// # Errors
    /// The error of the socket, invalid bytes (`InvalidData`), or the node does not accept this client
    /// (`PermissionDenied`). The connection must not be used after one.
    pub fn request(&mut self, op: RequestOp) -> io::Result<Outcome> {
        match self.call(&Frame::Request(Request::without_session(op)))? {
            Frame::Reply(reply) => Ok(reply.outcome),
            Frame::Error { code: ErrorCode::NotAllowed, detail } => {
                Err(io::Error::new(ErrorKind::PermissionDenied, detail))
            }
            frame => Err(unexpected(&frame)),
        }
    }

    /// The status of this node, as JSON. Messages about snapshots that arrive before it are dropped.
    ///
    /// # Errors
    /// As [`Source::request`]; also if the node is silent for `wait`.
    pub fn status(&mut self, wait: Duration) -> io::Result<String> {
        Ok(self.status_after_transfer(wait)?.0)
    }

    /// As [`Source::status`], but also returns the last message about snapshots that has arrived before the status.
    ///
    /// # Errors
    /// As there.
    pub fn status_after_transfer(&mut self, wait: Duration) -> io::Result<(String, Option<Transfer>)> {
        self.stream.set_read_timeout(wait)?;
        let mut frame = self.call(&Frame::Request(Request::without_session(RequestOp::Status)))?;
        let mut last = None;
        loop {
            match frame {
                Frame::Transfer(transfer) => last = Some(transfer),
                Frame::Reply(Reply { outcome: Outcome::Done(Served::Status(text)), .. }) => return Ok((text, last)),
                frame => return Err(unexpected(&frame)),
            }
            frame = self.next_frame()?;
        }
    }

    /// Requests a piece of a snapshot.
    ///
    /// # Errors
    /// The error of the socket, or [`WrongCluster`] if the node is not in the cluster of [`Security::cluster_id`].
    pub fn ask(&mut self, slot: Slot, offset: u64, length: u32) -> io::Result<()> {
        self.send(Transfer::Ask { slot, offset, length })
    }

    /// Sends any request about a snapshot.
    ///
    /// # Errors
    /// As for [`Source::ask`].
    pub fn send(&mut self, request: Transfer) -> io::Result<()> {
        if let Some(wrong) = self.wrong {
            return Err(io::Error::new(ErrorKind::InvalidData, wrong));
        }
        self.stream.write_all(&frame::encode_to_bytes(&Frame::Transfer(request), 0))
    }

    /// The next message about snapshots; `None` if none comes within `wait`.
    ///
    /// # Errors
    /// The error of the socket, or invalid bytes (`InvalidData`). The connection must not be used after one.
    pub fn receive(&mut self, wait: Duration) -> io::Result<Option<Transfer>> {
        self.stream.set_read_timeout(wait)?;
        match self.next_frame() {
            Ok(Frame::Transfer(transfer)) => Ok(Some(transfer)),
            Ok(frame) => Err(unexpected(&frame)),
            Err(error) if is_timeout(&error) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Sends a frame, and returns the node's next one.
    pub(super) fn call(&mut self, frame: &Frame) -> io::Result<Frame> {
        self.stream.write_all(&frame::encode_to_bytes(frame, 1))?;
        self.stream.flush()?;
        self.next_frame()
    }

    /// The next frame other than PING and PONG.
    fn next_frame(&mut self) -> io::Result<Frame> {
        loop {
            match next(&mut self.inbox, FRAME_BYTES_MAX)? {
                Some(Frame::Ping { nonce }) => {
                    let pong = frame::encode_to_bytes(&Frame::Pong { nonce }, 0);
                    self.stream.write_all(&pong)?;
                }
                Some(Frame::Pong { .. }) => {}
                Some(frame) => return Ok(frame),
                None => match self.stream.read(&mut self.scratch)? {
                    0 => return Err(ErrorKind::UnexpectedEof.into()),
                    count => self.inbox.extend_from_slice(&self.scratch[..count]),
                },
            }
        }
    }
}

/// A node, or else the most telling error: `localhost` has an address at which nobody listens.
fn best_of(results: impl IntoIterator<Item = io::Result<Source>>) -> io::Result<Source> {
    let rank = |result: &io::Result<Source>| match result.as_ref().map_err(io::Error::kind) {
        Ok(_) => 0,
        Err(ErrorKind::ConnectionRefused) => 2,
        Err(ErrorKind::AddrNotAvailable | ErrorKind::NetworkUnreachable) => 3,
        Err(_) => 1,
    };
    let best = results.into_iter().min_by_key(rank);
    best.unwrap_or_else(|| Err(ErrorKind::WouldBlock.into()))
}

fn is_timeout(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut)
}

/// The next whole frame.
fn next(inbox: &mut BytesMut, limit: usize) -> io::Result<Option<Frame>> {
    match frame::next_frame(inbox, limit).map_err(|error| garbled(&error.to_string()))? {
        None => Ok(None),
        Some((header, body)) => frame::decode(header, body).map(Some).map_err(|error| garbled(&error.to_string())),
    }
}

fn unexpected(frame: &Frame) -> io::Error {
    match frame {
        Frame::Error { code: ErrorCode::NotAllowed, detail } => {
            io::Error::new(ErrorKind::PermissionDenied, detail.as_str())
        }
        Frame::Error { code, detail } => garbled(&format!("it said {code}: {detail}")),
        frame => garbled(&format!("it said {}", frame.name())),
    }
}

fn garbled(why: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, format!("not a node of this protocol: {why}"))
}
