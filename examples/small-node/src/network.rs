//! All sockets, behind one mio `Poll`. Peers, clients and netcat share a port.
//!
//! Each node connects to each peer, and sends only on that connection. A message for a peer that is not connected is
//! dropped. Paxos tolerates that, and repeats what is still needed when it is told that the link is up again.

use crate::cluster::Cluster;
use crate::connection::{Connection, Remote};
use crate::request::{Outcome, Request};
use crate::{binary, now, random_below, text};
use mio::net::{TcpListener, TcpStream};
use mio::{Events, Interest, Poll, Token};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::time::Duration;
use synod_paxos::time::Time;
use synod_paxos::{Message, NodeId};
use synod_proto::wire::Frame;
use synod_proto::wire::message::ErrorCode;

const LISTENER: Token = Token(0);
/// Beyond this, the oldest connection of a client is closed. So idle clients cannot lock a peer out.
const CONNECTIONS_MAX: usize = 200;
/// A host that loses power during the handshake closes no connection, so only a timeout ends the attempt.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The first and the longest wait before a peer is dialed again.
const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// What the network has for the node.
pub enum Input {
    LinkUp(NodeId),
    Message(NodeId, Message),
    Request(Client, Request),
}

/// Where the answer to a request goes.
#[derive(Clone, Copy)]
pub struct Client {
    token: Token,
    /// `None`: the request was a line of text.
    call: Option<binary::Call>,
}

/// The state of the outgoing connection to a peer. `failures` counts the attempts since it was last up.
#[derive(Clone, Copy)]
enum Link {
    Down { retry_at: Time, failures: u32 },
    Connecting { token: Token, give_up_at: Time, failures: u32 },
    Up(Token),
}

pub struct Network {
    pub cluster: Cluster,
    /// Replies name the leader, so that clients can find it.
    pub leader: Option<NodeId>,
    poll: Poll,
    listener: TcpListener,
    connections: BTreeMap<Token, Connection>,
    /// Tokens are never used again, so a late answer cannot reach the wrong client.
    last_token: Token,
    links: BTreeMap<NodeId, Link>,
}

// What the node calls.
impl Network {
    pub fn listen(cluster: Cluster) -> io::Result<Network> {
        let address = cluster.addresses[&cluster.own];
        let mut listener = TcpListener::bind(address)
            .map_err(|error| io::Error::other(format!("cannot listen on {address}: {error}")))?;
        let poll = Poll::new()?;
        poll.registry().register(&mut listener, LISTENER, Interest::READABLE)?;

        let peers = cluster.addresses.keys().filter(|node| **node != cluster.own);
        let links = peers.map(|node| (*node, Link::Down { retry_at: Time::ZERO, failures: 0 })).collect();
        Ok(Network { cluster, leader: None, poll, listener, connections: BTreeMap::new(), last_token: LISTENER, links })
    }

    /// Waits for input, at most until `deadline`, and returns what has arrived. Only this and the disk ever block.
    pub fn receive(&mut self, deadline: Option<Time>) -> io::Result<Vec<Input>> {
        self.wait(deadline)?;
        self.accept();
        self.tick_links();

        let mut inputs = Vec::new();
        for token in self.tokens() {
            let has_work = self.connections.get(&token).is_some_and(Connection::has_work);
            if has_work && let Err(error) = self.read(token, &mut inputs) {
                self.close(token, &error);
            }
        }
        Ok(inputs)
    }

    pub fn send(&mut self, to: NodeId, message: Message) {
        if let Some(&Link::Up(token)) = self.links.get(&to) {
            log::log!(level_of(&message), "-> {to} {message}");
            self.connection(token).send(&Frame::Paxos(message), 0);
        }
    }

    pub fn reply(&mut self, client: Client, outcome: Outcome) {
        let Some(connection) = self.connections.get_mut(&client.token) else {
            return; // the client has left
        };

        let leader = self.leader.map(|node| (node, self.cluster.addresses[&node]));
        if let Some(call) = client.call {
            connection.send(&binary::reply(call, outcome, leader), call.request_id);
        } else {
            connection.send_line(&text::reply(outcome, leader));
            connection.remote = Remote::Text { is_waiting: false };
        }
    }

    /// Writes what `send` and `reply` have buffered.
    pub fn flush(&mut self) {
        for token in self.tokens() {
            if let Err(error) = self.connection(token).flush() {
                self.close(token, &error);
            }
        }
    }

    /// Closes the connection on which `peer` sends.
    pub fn disconnect(&mut self, peer: NodeId) {
        self.connections.retain(|_, connection| connection.remote != Remote::Incoming(peer));
    }
}

// Waiting, and turning bytes into inputs.
impl Network {
    fn wait(&mut self, deadline: Option<Time>) -> io::Result<()> {
        let timers = self.links.values().filter_map(|link| match link {
            Link::Down { retry_at: due, .. } | Link::Connecting { give_up_at: due, .. } => Some(*due),
            Link::Up(_) => None,
        });
        let at_once = self.connections.values().any(Connection::has_work).then_some(Time::ZERO);
        let timeout = timers.chain(deadline).chain(at_once).min().map(|due| due.since(now()));

        let mut events = Events::with_capacity(CONNECTIONS_MAX + 1);
        if let Err(error) = self.poll.poll(&mut events, timeout)
            && error.kind() != ErrorKind::Interrupted
        {
            return Err(error);
        }
        for event in &events {
            if let Some(connection) = self.connections.get_mut(&event.token()) {
                connection.is_readable = true; // a read also reveals errors, and the end of the stream
            }
        }
        Ok(())
    }

    fn read(&mut self, token: Token, inputs: &mut Vec<Input>) -> io::Result<()> {
        let connection = self.connection(token);
        connection.read()?;

        if !matches!(connection.remote, Remote::Text { .. }) {
            while let Some((frame, request_id)) = self.connection(token).take_frame()? {
                self.on_frame(token, frame, request_id, inputs)?;
            }
        } else if let Some(line) = connection.take_line() {
            let line = str::from_utf8(&line).unwrap_or_default().trim();
            if line == "quit" {
                return Err(ErrorKind::UnexpectedEof.into());
            } else if let Some(request) = text::parse(line) {
                connection.remote = Remote::Text { is_waiting: true };
                inputs.push(Input::Request(Client { token, call: None }, request));
            } else {
                connection.send_line(text::USAGE);
            }
        }
        Ok(())
    }

    fn on_frame(&mut self, token: Token, frame: Frame, request_id: u64, inputs: &mut Vec<Input>) -> io::Result<()> {
        match (self.connection(token).remote, frame) {
            (Remote::Incoming(from), Frame::Paxos(message)) => {
                log::log!(level_of(&message), "<- {from} {message}");
                inputs.push(Input::Message(from, message));
            }
            (Remote::Binary, Frame::Request(request)) => match binary::parse(request, request_id) {
                Some((call, request)) => inputs.push(Input::Request(Client { token, call: Some(call) }, request)),
                None => self.connection(token).send(&binary::refusal(), request_id),
            },
            (Remote::Unknown, Frame::Hello(hello)) => {
                let mut remote = Remote::Binary;
                if let Some((peer, _)) = self.cluster.check(&hello)? {
                    self.disconnect(peer); // its last connection is dead, even if no packet has said so
                    remote = Remote::Incoming(peer);
                }
                let answer = self.cluster.hello();
                self.connection(token).remote = remote;
                self.connection(token).send(&answer, 0);
            }
            // A peer answers with HELLO only if it has accepted this node's incarnation.
            (Remote::Outgoing(peer), Frame::Hello(hello)) => {
                let sender = self.cluster.check(&hello)?.filter(|(sender, _)| *sender == peer);
                let (_, incarnation) = sender.ok_or(io::Error::other("another node answers at its address"))?;
                self.cluster.incarnations.insert(peer, incarnation);
                self.links.insert(peer, Link::Up(token));
                log::info!("has a link to {peer}");
                inputs.push(Input::LinkUp(peer));
            }
            (Remote::Outgoing(peer), Frame::Error { detail, .. }) => {
                log::error!("is refused by {peer}: {detail}");
                return Err(ErrorKind::ConnectionRefused.into());
            }
            (Remote::Incoming(_), Frame::Error { .. }) => return Err(ErrorKind::ConnectionAborted.into()),
            (_, frame) => return Err(io::Error::other(format!("{} is not allowed here", frame.name()))),
        }
        Ok(())
    }
}

// Opening and closing connections.
impl Network {
    fn accept(&mut self) {
        loop {
            match self.listener.accept().and_then(|(stream, _)| self.add(stream, Remote::Unknown)) {
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                Err(error) => return log::warn!("cannot accept a connection: {error}"),
            }
        }
    }

    fn tick_links(&mut self) {
        for (peer, link) in self.links.clone() {
            match link {
                Link::Down { retry_at, failures } if retry_at <= now() => self.connect(peer, failures),
                Link::Connecting { token, give_up_at, .. } if give_up_at <= now() => {
                    self.close(token, &ErrorKind::TimedOut.into());
                }
                _ => {}
            }
        }
    }

    fn connect(&mut self, peer: NodeId, failures: u32) {
        let stream = TcpStream::connect(self.cluster.addresses[&peer]);
        match stream.and_then(|stream| self.add(stream, Remote::Outgoing(peer))) {
            Ok(token) => {
                let hello = self.cluster.hello();
                self.connection(token).send(&hello, 0);
                self.links.insert(peer, Link::Connecting { token, give_up_at: now() + CONNECT_TIMEOUT, failures });
            }
            Err(error) => self.back_off(peer, &error),
        }
    }

    fn add(&mut self, mut stream: TcpStream, remote: Remote) -> io::Result<Token> {
        let is_peer = |connection: &Connection| matches!(connection.remote, Remote::Outgoing(_) | Remote::Incoming(_));
        if self.connections.len() >= CONNECTIONS_MAX
            && let Some((oldest, _)) = self.connections.iter().find(|(_, connection)| !is_peer(connection))
        {
            self.close(*oldest, &io::Error::other("there are too many connections"));
        }

        self.last_token.0 += 1;
        stream.set_nodelay(true)?;
        self.poll.registry().register(&mut stream, self.last_token, Interest::READABLE | Interest::WRITABLE)?;
        self.connections.insert(self.last_token, Connection::new(stream, remote));
        Ok(self.last_token)
    }

    fn close(&mut self, token: Token, error: &io::Error) {
        let mut connection = self.connections.remove(&token).expect("the connection is open");

        // This kind marks the errors that this program has found, and not the system. The other side is told of them.
        if error.kind() == ErrorKind::Other {
            log::warn!("closes a connection: {error}");
            match connection.remote {
                Remote::Text { .. } => connection.send_line(&format!("error: {error}")),
                _ => connection.send(&Frame::Error { code: ErrorCode::NotAllowed, detail: error.to_string() }, 0),
            }
            let _ = connection.flush(); // the connection ends either way
        }
        if let Remote::Outgoing(peer) = connection.remote {
            self.back_off(peer, error);
        }
    }

    /// The wait doubles with each failure until a HELLO arrives. Half of it is random, so nodes do not retry in step.
    fn back_off(&mut self, peer: NodeId, error: &io::Error) {
        let failures = match self.links[&peer] {
            Link::Down { failures, .. } | Link::Connecting { failures, .. } => failures.saturating_add(1),
            Link::Up(_) => 1,
        };
        let limit = BACKOFF_MIN.saturating_mul(2_u32.saturating_pow(failures - 1)).min(BACKOFF_MAX);
        let wait = limit / 2 + random_below(limit / 2);
        self.links.insert(peer, Link::Down { retry_at: now() + wait, failures });

        let level = if failures == 1 { log::Level::Info } else { log::Level::Trace };
        log::log!(level, "has no link to {peer}, and tries again in {} ms: {error}", wait.as_millis());
    }

    fn tokens(&self) -> Vec<Token> {
        self.connections.keys().copied().collect()
    }

    fn connection(&mut self, token: Token) -> &mut Connection {
        self.connections.get_mut(&token).expect("the connection is open")
    }
}

/// Heartbeats would drown the other messages.
fn level_of(message: &Message) -> log::Level {
    match message {
        Message::Heartbeat(_) | Message::HeartbeatAck(_) => log::Level::Trace,
        _ => log::Level::Debug,
    }
}
