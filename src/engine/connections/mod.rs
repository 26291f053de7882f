//! The protocol of connections as a state machine: roles, HELLO, dialling peers, and deadlines.
//!
//! This module knows no sockets and reads no clock. The node's server runs it over TCP, the simulator over a simulated
//! network. The owner of the sockets keeps a [`State`] beside each connection, reports events to [`Connections`], and
//! carries out the [`Action`]s that it gets back.
//!
//! ```text
//! accept ──▶ Fresh ──HELLO──▶ Client
//!                        └──▶ From(peer)
//! dial ──▶ Dialling(peer) ──connected──▶ Greeting(peer) ──HELLO──▶ To(peer)
//!                └──▶ Securing(peer) ──TLS──▶┘
//! ```
//!
//! A node with `--join` also dials [`ANYONE`], to find out who is at an address (`survey`).
//!
//! After the handshake, frames do not pass through [`Connections`]: [`Role::next_frame`] checks the type of each, and
//! [`Role::peer_input`] or the caller turns it into an [`Input`]. The transport (TCP or TLS) and the framing (`wire`)
//! are outside this module, so another transport or client protocol only has to produce the same inputs.
//!
//! Invariants:
//! * `node-shows-its-certificate`: With TLS required, a connection counts as a node's only if it presents that node's
//!   certificate (`security`).
//! * `hello-before-messages`: Only HELLO is permitted before the handshake, and none after it ([`Role::next_frame`]).
//! * A [`Peer`] refers to a connection until it closes. [`Connections::closed`] consumes the connection's [`State`], so
//!   it cannot run twice.
//! * The first frame that an accepted connection gets is this node's HELLO, also when the connection is refused.
//!
//! Not here: whether a node belongs to this cluster (`Identity::check_hello`), addresses
//! (`synod_node::address`), limits of memory and time for unfinished frames and unread output (`server`).

mod peer;
mod security;
mod state;
mod survey;

pub use peer::{DialFailure, Peer};
pub use security::{Channel, Security};
pub use state::{Role, State};
pub use survey::ANYONE;

use crate::machine::{Answer, DialList, Identity, Input, Probe};
use bytes::Bytes;
use state::Overdue;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use survey::Surveys;
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_proto::wire::frame::FrameType;
use synod_proto::wire::hello::FEATURE_PROBE;
use synod_proto::wire::message::ErrorCode;
use synod_proto::wire::{Frame, Hello, HelloKind, Reply, frame};

/// Offset of the type in a frame.
const TYPE_AT: usize = 8;

/// Names one connection of a node. The owner of the sockets assigns it, in ascending order, and never twice.
pub type ConnectionId = u64;

/// What the owner of the sockets must do.
#[derive(Debug)]
pub enum Action {
    /// Hand this input to the machine.
    Deliver(Input),
    /// Send this frame.
    Write(ConnectionId, Frame),
    /// Send the refusal, then close the connection.
    Refuse(ConnectionId, Refusal),
    /// Close the connection now, for this reason.
    Close(ConnectionId, &'static str),
    /// Send these bytes, then close the connection. Nothing went wrong.
    Dismiss(ConnectionId, Bytes),
}

/// The last bytes of a connection.
#[derive(Debug)]
pub struct Refusal {
    /// This node's HELLO, unless the other side has it.
    pub hello: Option<Hello>,
    /// The code of the ERROR.
    pub code: ErrorCode,
    /// Its text.
    pub detail: String,
    /// The node at the other end, if its HELLO named one.
    pub peer: Option<NodeId>,
}

/// The connections of one node.
#[derive(Debug)]
pub struct Connections {
    security: Security,
    clients_max: usize,
    clients: usize,
    /// Accepted connections without a HELLO.
    fresh: BTreeSet<ConnectionId>,
    peers: BTreeMap<NodeId, Peer>,
    /// The list that `peers` follows.
    dial_list: Arc<DialList>,
    surveys: Surveys,
    /// The node is shutting down and takes no more clients.
    is_ending: bool,
    rng: fastrand::Rng,
}

/// A HELLO, and the connection on which it has arrived.
struct ReceivedHello<'a> {
    id: ConnectionId,
    state: &'a mut State,
    hello: Hello,
}

impl Connections {
    /// No connections yet; all `peers` are due to be dialled. At most `clients_max` clients are served.
    pub fn new(peers: impl IntoIterator<Item = NodeId>, clients_max: usize, now: Time, seed: u64) -> Connections {
        Connections {
            security: Security::Off,
            clients_max,
            clients: 0,
            fresh: BTreeSet::new(),
            peers: peers.into_iter().map(|peer| (peer, Peer::new(peer, now))).collect(),
            dial_list: Arc::default(),
            surveys: Surveys::default(),
            is_ending: false,
            rng: fastrand::Rng::with_seed(seed),
        }
    }

    /// Sets what this node requires of connections from now on: whether they must use TLS and present a certificate.
    pub fn demand(&mut self, security: Security) {
        self.security = security;
    }

    /// Dials the peers in the identity's list from now on, and no others. Called before [`Connections::due_dials`].
    /// Returns whether the list has changed.
    pub fn follow(&mut self, identity: &Identity, now: Time) -> bool {
        let list = identity.dial_list();
        self.surveys.follow(identity);

        let has_changed = !self.follows(identity);
        if has_changed {
            for (node, addresses) in list.iter() {
                let peer = self.peers.entry(*node).or_insert_with(|| Peer::new(*node, now));
                // The peer has a new address, so the backoff after failed dials of the old one no longer applies.
                if self.dial_list.get(node) != Some(addresses) {
                    peer.hurry(now);
                }
            }
            for peer in self.peers.values_mut() {
                peer.is_wanted = list.contains_key(&peer.node);
            }
            self.dial_list = Arc::clone(list);
        }

        // A peer that has left the list is forgotten only once both of its connections have closed.
        self.peers.retain(|_, peer| peer.is_wanted || peer.incoming.or(peer.outgoing).is_some());
        has_changed
    }

    /// Whether the identity wants the same dials as at the last [`Connections::follow`].
    pub fn follows(&self, identity: &Identity) -> bool {
        Arc::ptr_eq(identity.dial_list(), &self.dial_list) && self.surveys.follows(identity)
    }

    /// All peers.
    pub fn peers(&self) -> &BTreeMap<NodeId, Peer> {
        &self.peers
    }

    /// Sets the number of connected clients, before a HELLO may add another. The gateway takes each client over after
    /// its handshake, and knows when it leaves.
    pub fn set_clients(&mut self, clients: usize) {
        self.clients = clients;
    }

    /// Accepted connections without a HELLO, oldest first.
    pub fn fresh(&self) -> &BTreeSet<ConnectionId> {
        &self.fresh
    }

    /// From now on, new clients are refused: the node is shutting down.
    pub fn refuse_clients(&mut self) {
        self.is_ending = true;
    }

    /// A connection was accepted.
    pub fn accepted(&mut self, now: Time, id: ConnectionId) -> State {
        self.fresh.insert(id);
        State::new(Role::Fresh, now)
    }

    /// When the next dial or survey is due.
    pub fn dials_at(&self) -> Option<Time> {
        let dials = self.peers.values().filter_map(Peer::dial_at);
        dials.chain(self.surveys.due_at()).min()
    }

    /// Whether to dial all addresses of `--join` now, in the role `Dialling(ANYONE)`.
    pub fn is_survey_due(&self, now: Time) -> bool {
        self.surveys.due_at().is_some_and(|at| at <= now)
    }

    /// The survey that is due must wait a little.
    pub fn postpone_survey(&mut self, now: Time) {
        self.surveys.postpone(now);
    }

    /// Records the dials that were begun for a survey. A probe without a connection has failed already. If all have
    /// failed, the finished survey is returned at once.
    pub fn begin_survey(&mut self, now: Time, probes: Vec<(Probe, Option<ConnectionId>)>) -> Option<Input> {
        self.surveys.begin(now, probes)
    }

    /// Notes why a connection is about to close, if it is a probe without an answer. The first reason counts.
    pub fn explain_probe(&mut self, id: ConnectionId, why: &str) {
        if let Some(Err(reason)) = self.surveys.result(id)
            && reason.is_empty()
        {
            reason.push_str(why);
        }
    }

    /// The last frame of the answer to a probe.
    pub fn on_probe_reply(&mut self, id: ConnectionId, reply: Reply) -> Action {
        if let Some(Ok(answer)) = self.surveys.result(id) {
            survey::complete(answer, reply);
        }
        Action::Close(id, "answered")
    }

    /// The peers to dial now. Each dial is reported by [`Connections::dialled`] or [`Connections::dial_failed`].
    pub fn due_dials(&self, now: Time) -> Vec<NodeId> {
        let is_due = |peer: &&Peer| peer.dial_at().is_some_and(|at| at <= now);
        self.peers.values().filter(is_due).map(|peer| peer.node).collect()
    }

    /// The address of a peer that could not be dialled became known: its dial need not wait.
    pub fn hurry_dial(&mut self, now: Time, peer: NodeId) {
        if let Some(peer) = self.peers.get_mut(&peer) {
            peer.hurry(now);
        }
    }

    /// A dial to a peer began.
    pub fn dialled(&mut self, now: Time, id: ConnectionId, peer: NodeId) -> State {
        if let Some(peer) = self.peers.get_mut(&peer) {
            peer.dialled(id);
        }
        State::new(Role::Dialling(peer), now)
    }

    /// A dial failed. A peer whose process has ended is reported to the machine.
    pub fn dial_failed(&mut self, now: Time, peer: NodeId, failure: DialFailure) -> Option<Input> {
        let has_died = self.peers.get_mut(&peer)?.dial_failed(now, failure, &mut self.rng);
        has_died.then_some(Input::Died { peer })
    }

    /// A dialled connection was established, and its TLS handshake begins.
    pub fn securing(&mut self, now: Time, state: &mut State) {
        if let Role::Dialling(peer) = state.role {
            state.become_role(Role::Securing(peer), now);
        }
    }

    /// A dialled connection was established, with TLS if it uses TLS: this node's HELLO is its first frame.
    pub fn connected(&mut self, now: Time, state: &mut State, identity: &Identity) -> Option<Frame> {
        let (Role::Dialling(peer) | Role::Securing(peer)) = state.role else {
            return None;
        };
        state.become_role(Role::Greeting(peer), now);
        Some(Frame::Hello(match peer {
            ANYONE => survey::question(),
            _ => identity.hello_to(Some(peer)),
        }))
    }

    /// Handles a HELLO according to the role of its connection. Its version was checked when it was decoded.
    /// `is_refused`: an ERROR follows it ([`error_follows`]). A node that refuses a connection sends both at once.
    pub fn on_hello(
        &mut self,
        now: Time,
        (id, state): (ConnectionId, &mut State),
        (hello, is_refused): (Hello, bool),
        identity: &Identity,
        actions: &mut Vec<Action>,
    ) {
        match (state.role, &hello.kind) {
            // Another node probes this one, and greets as a client for that. It gets one answer, and the connection
            // ends.
            (Role::Fresh, HelloKind::Client { .. })
                if hello.features & FEATURE_PROBE != 0 && self.security.may_be_node(&state.channel) =>
            {
                actions.push(Action::Dismiss(id, survey::answer(identity)));
            }
            // This is the answer to a probe that this node has sent.
            (Role::Greeting(ANYONE), _) => actions.extend(self.on_probe_hello(now, id, state, hello)),
            (Role::Fresh, HelloKind::Client { .. }) => {
                actions.push(self.greet_client(now, id, state, &hello, identity));
            }
            (Role::Greeting(_), _) if identity.is_early_for(&hello) => {
                actions.push(Action::Close(id, "it has --join, and waits for `synod init`"));
            }
            (Role::Fresh, HelloKind::Node(node)) => {
                let from = node.node;
                self.greet_peer(now, from, ReceivedHello { id, state, hello }, identity, actions);
            }
            (Role::Greeting(peer), _) => {
                self.on_dialled_hello(now, peer, ReceivedHello { id, state, hello }, is_refused, identity, actions)
            }
            // `Role::next_frame` permits HELLO in no other role.
            _ => {}
        }
    }

    /// Handles the HELLO that answers this node's dial of `peer`. The link is up unless one side refuses the other.
    fn on_dialled_hello(
        &mut self,
        now: Time,
        peer: NodeId,
        received: ReceivedHello<'_>,
        is_refused: bool,
        identity: &Identity,
        actions: &mut Vec<Action>,
    ) {
        let ReceivedHello { id, state, hello } = received;
        if let Err((code, detail)) = self.check_dialled(peer, &hello, state, identity) {
            actions.push(Action::Refuse(id, Refusal::of(Some(peer), code, detail)));

            // The machine must hear of another cluster at a peer's address, because this node's own data
            // directory may be the wrong one. A foreign node that dials in, or that answers at a guessed
            // address, is no such evidence.
            let is_peer = matches!(&hello.kind, HelloKind::Node(node) if node.node == peer);
            let is_trusted = is_peer && self.security.check(&hello.kind, &state.channel).is_ok();
            if code == ErrorCode::WrongCluster && !state.is_guess {
                actions.push(Action::Deliver(Input::Hello { from: peer, hello, dialled: false }));
            } else if is_trusted
                && matches!(code, ErrorCode::UnknownNode | ErrorCode::NotAllowed | ErrorCode::WrongIncarnation)
            {
                actions.push(Action::Deliver(Input::Excluded { hello }));
            }
            return;
        }

        // Even if an ERROR follows and closes the connection, the machine needs what the HELLO reports.
        actions.push(Action::Deliver(Input::Hello { from: peer, hello, dialled: false }));
        if !is_refused {
            self.came_up(now, state, peer);
            actions.push(Action::Deliver(Input::LinkUp { peer }));
        }
    }

    fn check_dialled(
        &self,
        peer: NodeId,
        hello: &Hello,
        state: &State,
        identity: &Identity,
    ) -> Result<(), (ErrorCode, String)> {
        check_reply(peer, hello, identity)?;
        self.security.check(&hello.kind, &state.channel)
    }

    fn on_probe_hello(&mut self, now: Time, id: ConnectionId, state: &mut State, hello: Hello) -> Option<Action> {
        let has_addresses = hello.features & FEATURE_PROBE != 0;
        let result = match (&hello.kind, self.security.check(&hello.kind, &state.channel)) {
            (HelloKind::Client { .. }, _) => Err("a client answers as a node".into()),
            (_, Err((_, detail))) => Err(detail),
            (_, Ok(())) => Ok(Answer::from(hello)),
        };
        let continues = has_addresses && result.is_ok();
        *self.surveys.result(id)? = result;
        state.become_role(Role::Probed, now);
        (!continues).then_some(Action::Close(id, "answered"))
    }

    fn greet_client(
        &mut self,
        now: Time,
        id: ConnectionId,
        state: &mut State,
        hello: &Hello,
        identity: &Identity,
    ) -> Action {
        let own = identity.hello_to_client();
        let checked = self.security.check(&hello.kind, &state.channel);
        if let Err((code, detail)) = checked.and_then(|()| self.check_client(hello, &own)) {
            let hello = Some(own);
            return Action::Refuse(id, Refusal { hello, ..Refusal::of(None, code, detail) });
        }

        self.fresh.remove(&id);
        state.become_role(Role::Client, now);
        Action::Write(id, Frame::Hello(own))
    }

    /// Lists, in order, the reasons other than TLS to refuse a client's HELLO. `own` is this node's HELLO.
    fn check_client(&self, hello: &Hello, own: &Hello) -> Result<(), (ErrorCode, String)> {
        let name = &hello.cluster_name;
        let own_name = &own.cluster_name;
        if !name.is_empty() && name != own_name {
            let detail = format!("this is cluster {own_name:?}, not {name:?}");
            return Err((ErrorCode::WrongCluster, detail));
        }

        let id = hello.cluster_id;
        let own_id = own.cluster_id;
        // A cluster id of 0 means that this side does not know the id, so there is nothing to compare.
        if id != 0 && own_id != 0 && id != own_id {
            let detail = format!("this is cluster {own_id:016x}, not {id:016x}");
            return Err((ErrorCode::WrongCluster, detail));
        }

        if self.clients >= self.clients_max {
            let detail = format!("the limit of {} connections is reached", self.clients_max);
            return Err((ErrorCode::TooManyConnections, detail));
        }
        if self.is_ending {
            return Err((ErrorCode::ShuttingDown, "this node is shutting down".to_string()));
        }
        Ok(())
    }

    /// Answers the HELLO of a peer that has dialled this node. If it is accepted, the connection replaces the peer's
    /// previous one.
    fn greet_peer(
        &mut self,
        now: Time,
        from: NodeId,
        received: ReceivedHello<'_>,
        identity: &Identity,
        actions: &mut Vec<Action>,
    ) {
        let ReceivedHello { id, state, hello } = received;
        if let Err((code, detail)) = self.security.check(&hello.kind, &state.channel) {
            let refusal = Refusal { hello: Some(identity.hello_to(None)), ..Refusal::of(Some(from), code, detail) };
            return actions.push(Action::Refuse(id, refusal));
        }

        // Neither node belongs to a cluster yet, and one of them waits for `synod init`. That is no error, so the
        // connection ends after this node's HELLO, without a refusal.
        if identity.is_early_for(&hello) {
            let own = Frame::Hello(identity.hello_to(None));
            return actions.push(Action::Dismiss(id, frame::encode_to_bytes(&own, 0)));
        }

        // This node's HELLO is built before the machine handles the peer's, so that it reports what this node
        // remembered of the peer until now. A peer that has lost its durable state learns of the loss from this, even
        // if it is refused.
        let own = identity.hello_to(Some(from));
        if let Err((code, detail)) = identity.check_hello(&hello) {
            let refusal = Refusal { hello: Some(own), ..Refusal::of(Some(from), code, detail) };
            return actions.push(Action::Refuse(id, refusal));
        }

        self.fresh.remove(&id);
        state.become_role(Role::From(from), now);
        actions.push(Action::Write(id, Frame::Hello(own)));
        actions.push(Action::Deliver(Input::Hello { from, hello, dialled: true }));

        // The peer may be a member of a newer configuration than this node knows. It is then dialled only after the
        // machine has handled its HELLO.
        let peer = self.peers.entry(from).or_insert_with(|| Peer::unwanted(from, now));
        if let Some(older) = peer.accepted(id) {
            let detail = "replaced by a newer connection from the same node".to_string();
            actions.push(Action::Refuse(older, Refusal::of(Some(from), ErrorCode::Replaced, detail)));
        }
    }

    fn came_up(&mut self, now: Time, state: &mut State, peer: NodeId) {
        state.become_role(Role::To(peer), now);
        if let Some(peer) = self.peers.get_mut(&peer) {
            peer.came_up(now);
        }
    }

    /// Decides what to do when the deadline of a connection has passed ([`State::deadline`]): refuse it, close it, or
    /// send a ping. `received_at`: when bytes last arrived on it.
    pub fn on_deadline(
        &mut self,
        now: Time,
        (id, state): (ConnectionId, &mut State),
        received_at: Time,
        identity: &Identity,
    ) -> Option<Action> {
        match state.overdue(now, received_at)? {
            Overdue::Hello => {
                let refusal = Refusal {
                    hello: Some(identity.hello_to(None)),
                    ..Refusal::of(None, ErrorCode::TooSlow, "no HELLO in time".to_string())
                };
                Some(Action::Refuse(id, refusal))
            }
            Overdue::Dial if matches!(state.role, Role::Securing(_)) => {
                Some(Action::Close(id, "the TLS handshake took too long"))
            }
            Overdue::Dial => Some(Action::Close(id, "the connection attempt timed out")),
            Overdue::HalfOpen => Some(Action::Close(id, "pings unanswered: half open")),
            Overdue::Ping => {
                state.begin_ping(now, received_at).then(|| Action::Write(id, Frame::Ping { nonce: now.0 }))
            }
        }
    }

    /// A connection closed, or was refused and only its last bytes are left to send. `failure` matters for a dial whose
    /// handshake was not completed. Returns the input for the machine, if there is one.
    pub fn closed(&mut self, now: Time, id: ConnectionId, state: State, failure: DialFailure) -> Option<Input> {
        match state.role {
            Role::Fresh => {
                self.fresh.remove(&id);
                None
            }
            Role::Client => None,
            Role::Dialling(ANYONE) | Role::Securing(ANYONE) | Role::Greeting(ANYONE) | Role::Probed => {
                self.surveys.closed(id)
            }
            Role::From(peer) => {
                let peer = self.peers.get_mut(&peer)?;
                // A newer connection from the peer may have replaced this one already.
                if peer.incoming == Some(id) {
                    peer.incoming_closed(now);
                }
                None
            }
            Role::To(peer) => {
                self.peers.get_mut(&peer)?.outgoing_closed(now, &mut self.rng);
                Some(Input::LinkDown { peer })
            }
            Role::Dialling(peer) | Role::Securing(peer) | Role::Greeting(peer) => self.dial_failed(now, peer, failure),
        }
    }
}

impl Refusal {
    /// A refusal without a HELLO, for a connection on which this node has already sent its HELLO.
    pub fn of(peer: Option<NodeId>, code: ErrorCode, detail: String) -> Refusal {
        Refusal { hello: None, code, detail, peer }
    }

    /// A refusal of what the other side has sent first. If the two have no version in common, that side could not decode
    /// this node's HELLO, and would never read the reason. So it gets only the ERROR.
    pub fn before_hello(identity: &Identity, code: ErrorCode, detail: String) -> Refusal {
        let hello = (code != ErrorCode::BadVersion).then(|| identity.hello_to(None));
        Refusal { hello, ..Refusal::of(None, code, detail) }
    }

    /// The frames in one piece: a node that receives the HELLO must see that an ERROR follows.
    pub fn encode(self) -> Bytes {
        let Refusal { hello, code, detail, .. } = self;
        let mut bytes = Vec::new();
        if let Some(hello) = hello {
            frame::encode(&Frame::Hello(hello), 0, &mut bytes);
        }
        frame::encode(&Frame::Error { code, detail }, 0, &mut bytes);
        bytes.into()
    }
}

/// Whether the bytes after a HELLO begin with an ERROR: the other side refuses the connection.
pub fn error_follows(input: &[u8]) -> bool {
    input.get(TYPE_AT) == Some(&FrameType::Error.byte())
}

/// Whether the HELLO that answers this node's own is that of `peer`, and passes.
fn check_reply(peer: NodeId, hello: &Hello, identity: &Identity) -> Result<(), (ErrorCode, String)> {
    match &hello.kind {
        HelloKind::Client { .. } => Err((ErrorCode::NotAllowed, "a client answers as a node".to_string())),
        HelloKind::Node(node) if node.node != peer => {
            let detail = format!("{} answers at the address of {peer}", node.node);
            Err((ErrorCode::UnknownNode, detail))
        }
        HelloKind::Node(_) => identity.check_hello(hello),
    }
}

#[cfg(test)]
mod tests;
