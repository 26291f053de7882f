//! A simulated node's connections with peers, and its handshakes with clients: the node's own protocol of connections,
//! over the simulated network.
//!
//! [`Connections`] decides about roles, handshakes, dials and deadlines, as in the node's server. This module replaces
//! the rest of the server: it splits bytes into frames, carries out the actions, and queues output until the turn
//! flushes.
//!
//! Connections need certificates, as with `--tls-mode require`, but there is no cryptography: whoever opens a connection
//! shows a [`Channel`].

use bytes::{Bytes, BytesMut};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use synod_engine::connections::Peer;
use synod_engine::connections::{
    ANYONE, Action, Channel, ConnectionId, Connections, DialFailure, Refusal, Role, Security, State, error_follows,
};
use synod_engine::input::TurnInput;
use synod_engine::machine::{Identity, Input, Probe};
use synod_gateway::monitor::status::SecurityStatus;
use synod_gateway::{Host, SocketCounts};
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_proto::name::{Name, Who};
use synod_proto::wire::message::ErrorCode;
use synod_proto::wire::{Frame, Hello, HelloKind, frame};

/// Where a node with `--join` is.
pub(crate) fn address_of(node: NodeId) -> String {
    format!("{node}:7001")
}

/// The frames in `bytes`, as they left their sender, with their request ids.
pub(crate) fn decode(bytes: Bytes) -> Vec<(u64, Frame)> {
    let mut buffer = BytesMut::from(bytes);
    let mut frames = Vec::new();
    while !buffer.is_empty() {
        let next = frame::next_frame(&mut buffer, frame::FRAME_BYTES_MAX).expect("the network does not change frames");
        let (header, body) = next.expect("frames arrive whole");
        let frame = frame::decode(header, body).expect("what a node encodes can be decoded");
        frames.push((header.request_id, frame));
    }
    frames
}

/// Output of a node.
#[derive(Clone, Debug)]
pub(crate) enum Out {
    /// Dials a peer.
    Dial(u64, NodeId),
    /// Sends a frame.
    Frame(u64, Bytes),
    /// Closes a connection.
    Close(u64),
}

/// The open connections of one node.
pub(crate) struct Sockets {
    connections: Connections,
    open: BTreeMap<ConnectionId, Socket>,
    /// The last connection of the whole world.
    last: Rc<Cell<u64>>,
    queued: Vec<Out>,
    /// The nodes in `--join`.
    pub(crate) join: Vec<NodeId>,
}

/// An open connection.
struct Socket {
    state: State,
    /// Bytes that were not taken as frames yet.
    input: BytesMut,
    /// When bytes last arrived.
    received_at: Time,
    /// The node that it dials.
    dialled: Option<NodeId>,
}

/// What the certificate of `who` says.
pub(crate) fn certificate(who: Who) -> Name {
    let cluster = "simulated".into();
    Name { cluster, who }
}

impl Sockets {
    /// A node that starts at `now`, by its own clock.
    pub(crate) fn new(now: Time, seed: u64, last: Rc<Cell<u64>>) -> Sockets {
        let mut connections = Connections::new([], usize::MAX, now, seed);
        connections.demand(Security::Require { takes_secrets: false });
        Sockets { connections, open: BTreeMap::new(), last, queued: Vec::new(), join: Vec::new() }
    }

    /// The role of an open connection.
    pub(crate) fn role(&self, id: ConnectionId) -> Option<Role> {
        self.open.get(&id).map(|socket| socket.state.role())
    }

    /// Every open connection.
    pub(crate) fn ids(&self) -> Vec<ConnectionId> {
        self.open.keys().copied().collect()
    }

    /// When the next dial or the next deadline of a connection is due.
    pub(crate) fn deadline(&self) -> Option<Time> {
        let deadlines = self.open.values().filter_map(|socket| socket.state.deadline());
        deadlines.chain(self.connections.dials_at()).min()
    }

    /// The output since the last call.
    pub(crate) fn drain(&mut self) -> std::vec::Drain<'_, Out> {
        self.queued.drain(..)
    }

    /// A connection was accepted, whose other side shows `channel`.
    pub(crate) fn accept(&mut self, now: Time, id: ConnectionId, channel: Channel) {
        let mut state = self.connections.accepted(now, id);
        if let Channel::Tls(name) = channel {
            state.secured(name);
        }
        self.add(now, id, state, None);
    }

    fn add(&mut self, now: Time, id: ConnectionId, state: State, dialled: Option<NodeId>) {
        let socket = Socket { state, input: BytesMut::new(), received_at: now, dialled };
        self.open.insert(id, socket);
    }

    /// A dial succeeded.
    pub(crate) fn connected(&mut self, now: Time, id: ConnectionId, identity: &Identity) {
        let Some(socket) = self.open.get_mut(&id) else { return };
        socket.state.secured(socket.dialled.map(|peer| certificate(Who::Node(peer))));
        if let Some(hello) = self.connections.connected(now, &mut socket.state, identity) {
            self.write(id, 0, &hello);
        }
    }

    /// The other side has closed, or a dial failed. Returns the inputs for the machine.
    pub(crate) fn closed(&mut self, now: Time, id: ConnectionId, failure: DialFailure) -> Option<Input> {
        let socket = self.open.remove(&id)?;
        self.connections.closed(now, id, socket.state, failure)
    }

    /// Whether the next [`Sockets::dial`] finds other peers.
    pub(crate) fn must_follow(&self, identity: &Identity) -> bool {
        !self.connections.follows(identity)
    }

    /// Dials every peer that is due, and begins a survey.
    pub(crate) fn dial(&mut self, now: Time, identity: &Identity, inputs: &mut Vec<TurnInput>) {
        self.connections.follow(identity, now);
        for peer in self.connections.due_dials(now) {
            if identity.dial_list().get(&peer).is_none_or(Vec::is_empty) {
                self.connections.dial_failed(now, peer, DialFailure::Other);
                continue;
            }
            let state = self.connections.dialled(now, self.last.get() + 1, peer);
            self.begin_dial(now, peer, state);
        }

        if self.connections.is_survey_due(now) {
            let join = self.join.clone();
            let own = identity.hello_to(None);
            let probes = join.into_iter().map(|node| self.probe(now, node, &own)).collect();
            inputs.extend(self.connections.begin_survey(now, probes).map(Into::into));
        }
    }

    /// The simulated network has no connection from a node to itself, so that answer is there at once.
    fn probe(&mut self, now: Time, node: NodeId, own: &Hello) -> (Probe, Option<ConnectionId>) {
        let name = address_of(node);
        let address = address_of(node);
        let (result, id) = if matches!(&own.kind, HelloKind::Node(own) if own.node == node) {
            (Ok(own.clone().into()), None)
        } else {
            let state = State::new(Role::Dialling(ANYONE), now);
            (Err("no answer".into()), Some(self.begin_dial(now, node, state)))
        };
        (Probe { name, address, result }, id)
    }

    fn begin_dial(&mut self, now: Time, node: NodeId, state: State) -> ConnectionId {
        let id = self.last.get() + 1;
        self.last.set(id);
        self.add(now, id, state, Some(node));
        self.queued.push(Out::Dial(id, node));
        id
    }

    /// Handles all deadlines of connections that have passed.
    pub(crate) fn on_deadlines(&mut self, now: Time, identity: &Identity, inputs: &mut Vec<TurnInput>) {
        let is_due = |socket: &Socket| socket.state.deadline().is_some_and(|deadline| deadline <= now);
        let due = self.open.iter().filter(|(_, socket)| is_due(socket));
        for id in due.map(|(id, _)| *id).collect::<Vec<_>>() {
            let Some(Socket { state, received_at, .. }) = self.open.get_mut(&id) else {
                continue;
            };
            let action = self.connections.on_deadline(now, (id, state), *received_at, identity);
            self.carry_out(now, action, inputs);
        }
    }

    /// Bytes arrived.
    pub(crate) fn receive(&mut self, now: Time, id: ConnectionId, bytes: Bytes) {
        let Some(socket) = self.open.get_mut(&id) else { return };
        socket.received_at = now;
        if socket.input.is_empty() {
            socket.input = bytes.into();
        } else {
            socket.input.extend_from_slice(&bytes);
        }
    }

    /// The next frame of a peer for the machine, or the accepted HELLO of a client, which [`Sockets::release`] must follow.
    /// Other frames of the connection protocol are handled here; `inputs` receives their inputs.
    pub(crate) fn next_frame(
        &mut self,
        now: Time,
        id: ConnectionId,
        identity: &Identity,
        inputs: &mut Vec<TurnInput>,
    ) -> Option<(Role, u64, Frame)> {
        while let Some(socket) = self.open.get_mut(&id) {
            let role = socket.state.role();
            let taken = match role.next_frame(&mut socket.input) {
                Ok(Some((header, body))) => match frame::decode(header, body) {
                    Ok(frame) => Ok((header.request_id, frame)),
                    Err(error) => Err((error.code(), error.to_string())),
                },
                Ok(None) => return None,
                Err(refusal) => Err(refusal),
            };
            let (request_id, frame) = match taken {
                Ok(taken) => taken,
                Err((code, detail)) => {
                    let refusal = match role {
                        Role::Fresh => Refusal::before_hello(identity, code, detail),
                        _ => Refusal::of(role.peer(), code, detail),
                    };
                    inputs.extend(self.refuse(now, id, refusal).map(Into::into));
                    return None;
                }
            };

            match frame {
                Frame::Hello(hello) => {
                    self.on_hello(now, id, hello.clone(), identity, inputs);
                    if self.role(id) == Some(Role::Client) {
                        return Some((Role::Client, request_id, Frame::Hello(hello)));
                    }
                }
                Frame::Reply(reply) => {
                    let action = self.connections.on_probe_reply(id, reply);
                    self.carry_out(now, [action], inputs);
                }
                Frame::Ping { nonce } => self.write(id, 0, &Frame::Pong { nonce }),
                Frame::Pong { .. } => {
                    socket.state.on_pong();
                    inputs.extend(role.peer_input(0, frame));
                }
                Frame::Error { .. } => inputs.extend(self.close(now, id).map(Into::into)),
                frame => return Some((role, request_id, frame)),
            }
        }
        None
    }

    /// Gives up the connection of a client. Returns how it is protected, and the input after its HELLO.
    pub(crate) fn release(&mut self, id: ConnectionId) -> Option<(Channel, BytesMut)> {
        let socket = self.open.remove(&id)?;
        Some((socket.state.channel().clone(), socket.input))
    }

    fn on_hello(
        &mut self,
        now: Time,
        id: ConnectionId,
        hello: Hello,
        identity: &Identity,
        inputs: &mut Vec<TurnInput>,
    ) {
        let Some(Socket { state, input, .. }) = self.open.get_mut(&id) else {
            return;
        };
        let mut actions = Vec::new();
        let hello = (hello, error_follows(input));
        self.connections.on_hello(now, (id, state), hello, identity, &mut actions);
        self.carry_out(now, actions, inputs);
    }

    fn carry_out(&mut self, now: Time, actions: impl IntoIterator<Item = Action>, inputs: &mut Vec<TurnInput>) {
        for action in actions {
            match action {
                Action::Deliver(Input::LinkUp { peer }) => {
                    let address = address_of(peer);
                    inputs.extend([Input::Reached { peer, address }, Input::LinkUp { peer }].map(Into::into));
                }
                Action::Deliver(input) => inputs.push(input.into()),
                Action::Write(id, frame) => self.write(id, 0, &frame),
                Action::Refuse(id, refusal) => inputs.extend(self.refuse(now, id, refusal).map(Into::into)),
                Action::Dismiss(id, bytes) => {
                    self.queued.push(Out::Frame(id, bytes));
                    inputs.extend(self.close(now, id).map(Into::into));
                }
                Action::Close(id, _) => inputs.extend(self.close(now, id).map(Into::into)),
            }
        }
    }

    /// Sends a frame to a peer, if there is a link.
    pub(crate) fn send(&mut self, to: NodeId, request_id: u64, frame: &Frame) {
        let peer = self.connections.peers().get(&to);
        if let Some(id) = peer.and_then(|peer| peer.link_for(frame)) {
            self.write(id, request_id, frame);
        }
    }

    /// Sends a frame on a connection.
    fn write(&mut self, id: ConnectionId, request_id: u64, frame: &Frame) {
        let bytes = frame::encode_to_bytes(frame, request_id);
        self.queued.push(Out::Frame(id, bytes));
    }

    /// Closes both links with a peer. Returns the inputs for the machine.
    pub(crate) fn refuse_peer(&mut self, now: Time, peer: NodeId, code: ErrorCode, detail: &str) -> Vec<Input> {
        let Some(state) = self.connections.peers().get(&peer) else {
            return Vec::new();
        };
        let links = [state.incoming, state.outgoing].into_iter().flatten();
        let refuse = |id| self.refuse(now, id, Refusal::of(Some(peer), code, detail.to_string()));
        links.filter_map(refuse).collect()
    }

    fn refuse(&mut self, now: Time, id: ConnectionId, refusal: Refusal) -> Option<Input> {
        self.queued.push(Out::Frame(id, refusal.encode()));
        self.close(now, id)
    }

    /// Closes a connection. Returns the input for the machine.
    pub(crate) fn close(&mut self, now: Time, id: ConnectionId) -> Option<Input> {
        self.queued.push(Out::Close(id));
        self.closed(now, id, DialFailure::Other)
    }
}

/// No simulated client asks for more than the peers.
impl Host for Sockets {
    fn peers(&self) -> &BTreeMap<NodeId, Peer> {
        self.connections.peers()
    }

    fn unsent_bytes(&self, _: u64) -> usize {
        0
    }

    fn deadline(&self) -> Option<Time> {
        Sockets::deadline(self)
    }

    fn sockets(&self) -> SocketCounts {
        SocketCounts::default()
    }

    fn security(&self) -> SecurityStatus {
        SecurityStatus::default()
    }
}
