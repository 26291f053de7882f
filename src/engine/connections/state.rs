//! The protocol's state of one connection: its role, which frames that role permits, and its deadlines.

use super::security::Channel;
use crate::input::TurnInput;
use crate::limits::{DIAL_HELLO_TIMEOUT, DIAL_TIMEOUT, HELLO_TIMEOUT, PING_EVERY, PING_TIMEOUT, TLS_TIMEOUT};
use crate::machine::Input;
use crate::snapshots::transfer::Remote;
use bytes::{Bytes, BytesMut};
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_proto::kv::Author;
use synod_proto::name::Name;
use synod_proto::wire::Frame;
use synod_proto::wire::frame::{self, FRAME_BYTES_MAX, FrameType, HELLO_BYTES_MAX, Header};
use synod_proto::wire::message::ErrorCode;

/// No ping is repeated while this many are unanswered. So the peer does close a connection whose queue keeps growing.
const OPEN_PINGS_MAX: u8 = 8;

/// What a connection is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Accepted; its HELLO has not arrived.
    Fresh,
    /// Accepted from a client.
    Client,
    /// Accepted from a peer, which sends its frames here and receives short answers to them.
    From(NodeId),
    /// Dialled to a peer; not connected yet.
    Dialling(NodeId),
    /// Dialled to a peer and connected; the TLS handshake is not complete.
    Securing(NodeId),
    /// Dialled to a peer; this node's HELLO was sent, and the peer's has not arrived.
    Greeting(NodeId),
    /// Dialled to a peer, after the handshake: this node sends its frames here and receives short answers to them.
    To(NodeId),
    /// Dialled as a probe. The HELLO was answered, and a reply with addresses is expected. Before that, a probe has the
    /// roles of a dial to [`ANYONE`](super::ANYONE).
    Probed,
}

/// The protocol's state of one connection. The owner of the socket keeps it beside the socket, and hands it to
/// [`Connections`](super::Connections) with every event.
#[derive(Debug)]
pub struct State {
    pub(super) role: Role,
    pub(super) channel: Channel,
    /// Whether it was dialled at an address that is not listed for the peer.
    pub(super) is_guess: bool,
    /// When the connection took this role.
    since: Time,
    next_ping: Time,
    /// When the first unanswered ping was sent.
    pinged: Option<Time>,
    /// The number of unanswered pings.
    open_pings: u8,
}

/// What a missed deadline requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Overdue {
    /// No HELLO arrived on an accepted connection.
    Hello,
    /// A dial was not connected, or its HELLO was not answered.
    Dial,
    /// The link is due for a ping.
    Ping,
    /// A ping was not answered, and nothing else arrived.
    HalfOpen,
}

impl Role {
    /// The peer at the other end, if it is one.
    pub fn peer(self) -> Option<NodeId> {
        match self {
            Role::From(peer) | Role::Dialling(peer) | Role::Securing(peer) | Role::Greeting(peer) | Role::To(peer) => {
                Some(peer)
            }
            Role::Fresh | Role::Client | Role::Probed => None,
        }
    }

    /// Takes the next whole frame out of what the other side has sent. `None`: it is not complete.
    ///
    /// # Errors
    /// The code and the reason to refuse the connection: the bytes are no frame, or this role does not permit it.
    #[inline]
    pub fn next_frame(self, input: &mut BytesMut) -> Result<Option<(Header, Bytes)>, (ErrorCode, String)> {
        self.next_frame_within(input, if self == Role::Fresh { HELLO_BYTES_MAX } else { FRAME_BYTES_MAX })
    }

    /// As [`Role::next_frame`], with another limit for the length.
    #[inline]
    pub fn next_frame_within(
        self,
        input: &mut BytesMut,
        bytes_max: usize,
    ) -> Result<Option<(Header, Bytes)>, (ErrorCode, String)> {
        match frame::next_frame(input, bytes_max) {
            Ok(Some((header, _))) if !self.may_send(header.frame_type) => {
                let detail = format!("unexpected {:?} frame on this connection", header.frame_type);
                Err((ErrorCode::NotAllowed, detail))
            }
            Ok(next) => Ok(next),
            Err(error) => Err((error.code(), error.to_string())),
        }
    }

    /// Whether the other side of a connection in this role may send such a frame now.
    fn may_send(self, frame: FrameType) -> bool {
        let always = matches!(frame, FrameType::Ping | FrameType::Pong | FrameType::Error);
        match self {
            Role::Fresh => frame == FrameType::Hello,
            Role::Client => always || matches!(frame, FrameType::Request | FrameType::SnapshotAsk | FrameType::Debug),
            // HELLO comes only once. DEBUG_REPLY travels the other way, to the node that dialled.
            Role::From(_) => frame.allowed_from_node() && !matches!(frame, FrameType::Hello | FrameType::DebugReply),
            Role::Greeting(_) => matches!(frame, FrameType::Hello | FrameType::Error),
            Role::To(_) => always || frame.is_short_answer() || frame == FrameType::DebugReply,
            Role::Probed => frame == FrameType::Reply,
            Role::Dialling(_) | Role::Securing(_) => false,
        }
    }

    /// The input that a frame of a peer becomes. `None`: a node does not take such a frame from a peer.
    pub fn peer_input(self, request_id: u64, frame: Frame) -> Option<TurnInput> {
        let relay = request_id;
        let input = match (self, frame) {
            (Role::From(from), Frame::Paxos(message)) => Input::Paxos { from, message },
            (Role::To(from), Frame::Paxos(message)) => Input::Answer { from, message },
            (Role::To(from), Frame::Pong { nonce }) => Input::Pong { from, nonce },
            (Role::From(from), Frame::Roster { founded, roster }) => Input::Roster { from, founded, roster },
            (Role::From(from), Frame::Progress(progress)) => Input::Progress { from, progress },
            (Role::From(from), Frame::FreeMemory { bytes, usage }) => Input::FreeMemory { from, bytes, usage },
            (Role::From(from), Frame::Transfer(transfer)) => {
                let from = Remote::Peer(from);
                return Some(TurnInput::Transfer { from, transfer });
            }
            (Role::From(from), Frame::Forward { principal, request, heartbeat, users_slot }) => {
                let author = Author::of_principal(&principal).unwrap_or(Author::NOBODY);
                Input::Forward { from, relay, request, heartbeat, author, users_slot }
            }
            (Role::From(from), Frame::ForwardReply(reply)) => Input::ForwardReply { from, relay, reply },
            _ => return None,
        };
        Some(input.into())
    }
}

impl State {
    /// A connection that takes this role now.
    pub fn new(role: Role, now: Time) -> State {
        State {
            role,
            channel: Channel::Plain,
            is_guess: false,
            since: now,
            next_ping: now + PING_EVERY,
            pinged: None,
            open_pings: 0,
        }
    }

    /// The dial goes to an address that is not listed for the peer. Behind a NAT, any other cluster may answer there.
    pub fn mark_as_guess(&mut self) {
        self.is_guess = true;
    }

    /// What the connection is for.
    pub fn role(&self) -> Role {
        self.role
    }

    /// The node has kept the connection waiting: its deadline starts again.
    pub fn restart(&mut self, now: Time) {
        self.since = now;
    }

    /// How the connection is protected.
    pub fn channel(&self) -> &Channel {
        &self.channel
    }

    /// The TLS handshake is complete. `name`: the other side has this certificate.
    pub fn secured(&mut self, name: Option<Name>) {
        self.channel = Channel::Tls(name);
    }

    /// Takes another role, whose deadlines start now.
    pub(super) fn become_role(&mut self, role: Role, now: Time) {
        *self = State { channel: std::mem::take(&mut self.channel), ..State::new(role, now) };
    }

    /// When [`Connections::on_deadline`](super::Connections::on_deadline) is due.
    pub fn deadline(&self) -> Option<Time> {
        match self.role {
            Role::Fresh => Some(self.since + HELLO_TIMEOUT),
            Role::Dialling(_) => Some(self.since + DIAL_TIMEOUT),
            Role::Securing(_) => Some(self.since + TLS_TIMEOUT),
            Role::Greeting(_) | Role::Probed => Some(self.since + DIAL_HELLO_TIMEOUT),
            Role::From(_) | Role::To(_) => Some(self.next_ping),
            Role::Client => None,
        }
    }

    /// What is overdue. `received_at`: when bytes last arrived on the connection; any byte counts as a sign of life.
    pub(super) fn overdue(&self, now: Time, received_at: Time) -> Option<Overdue> {
        if self.deadline().is_none_or(|deadline| deadline > now) {
            return None;
        }
        let is_silent = |since: Time| now.since(since.max(received_at)) >= PING_TIMEOUT;
        match self.role {
            Role::Fresh => Some(Overdue::Hello),
            Role::Dialling(_) | Role::Securing(_) | Role::Greeting(_) | Role::Probed => Some(Overdue::Dial),
            Role::From(_) | Role::To(_) if self.pinged.is_some_and(is_silent) => Some(Overdue::HalfOpen),
            Role::From(_) | Role::To(_) => Some(Overdue::Ping),
            Role::Client => None,
        }
    }

    /// Sets the time of the next ping, and returns whether to send one now. An unanswered ping is repeated only while
    /// bytes arrive. The peer's own ping may then wait behind a long queue, and without a sign of life it would close the
    /// connection and send everything again.
    pub(super) fn begin_ping(&mut self, now: Time, received_at: Time) -> bool {
        self.next_ping = now + PING_EVERY;
        let is_receiving = now.since(received_at) <= PING_EVERY;
        let is_due = self.pinged.is_none() || (is_receiving && self.open_pings < OPEN_PINGS_MAX);
        self.pinged.get_or_insert(now);
        self.open_pings = self.open_pings.saturating_add(is_due.into());
        is_due
    }

    /// A PONG arrived.
    pub fn on_pong(&mut self) {
        self.pinged = None;
        self.open_pings = self.open_pings.saturating_sub(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_role_permits_its_own_frames() {
        let peer = NodeId(2);
        // role, permitted, refused
        let table: [(Role, &[FrameType], &[FrameType]); 6] = [
            (Role::Fresh, &[FrameType::Hello], &[FrameType::Request, FrameType::Ping, FrameType::Accept]),
            (
                Role::Client,
                &[FrameType::Request, FrameType::SnapshotAsk, FrameType::Debug, FrameType::Ping, FrameType::Error],
                &[
                    FrameType::Hello,
                    FrameType::Accept,
                    FrameType::Forward,
                    FrameType::Reply,
                    FrameType::DebugReply,
                    FrameType::Roster,
                    FrameType::SnapshotChunk,
                ],
            ),
            (
                Role::From(peer),
                &[FrameType::Accept, FrameType::Forward, FrameType::Roster, FrameType::Ping, FrameType::Debug],
                &[FrameType::Hello, FrameType::Request, FrameType::Reply, FrameType::DebugReply],
            ),
            (Role::Dialling(peer), &[], &[FrameType::Hello, FrameType::Error, FrameType::Ping]),
            (Role::Greeting(peer), &[FrameType::Hello, FrameType::Error], &[FrameType::Accept, FrameType::Pong]),
            (
                Role::To(peer),
                &[
                    FrameType::Pong,
                    FrameType::Ping,
                    FrameType::Accepted,
                    FrameType::HeartbeatAck,
                    FrameType::DebugReply,
                ],
                &[FrameType::Accept, FrameType::Hello, FrameType::Promise, FrameType::Heartbeat, FrameType::Debug],
            ),
        ];
        for (role, permitted, refused) in table {
            assert!(permitted.iter().all(|frame| role.may_send(*frame)), "{role:?}");
            assert!(!refused.iter().any(|frame| role.may_send(*frame)), "{role:?}");
        }
    }

    #[test]
    fn each_role_has_its_deadline() {
        let peer = NodeId(2);
        // role, deadline in ms, what is overdue then
        for (role, ms, overdue) in [
            (Role::Fresh, 5000, Overdue::Hello),
            (Role::Dialling(peer), 1000, Overdue::Dial),
            (Role::Securing(peer), 5000, Overdue::Dial),
            (Role::Greeting(peer), 2000, Overdue::Dial),
            (Role::From(peer), 1000, Overdue::Ping),
            (Role::To(peer), 1000, Overdue::Ping),
        ] {
            let state = State::new(role, Time::ZERO);
            assert_eq!(state.deadline(), Some(Time::from_millis(ms)), "{role:?}");
            assert_eq!(state.overdue(Time::from_millis(ms - 1), Time::ZERO), None);
            assert_eq!(state.overdue(Time::from_millis(ms), Time::ZERO), Some(overdue));
        }
        assert_eq!(State::new(Role::Client, Time::ZERO).deadline(), None);
    }

    #[test]
    fn an_unanswered_ping_shows_a_half_open_link_unless_something_else_arrives() {
        let ms = Time::from_millis;
        let mut state = State::new(Role::To(NodeId(2)), Time::ZERO);
        for at in [1000, 2000, 3000] {
            assert_eq!(state.overdue(ms(at), Time::ZERO), Some(Overdue::Ping));
            assert_eq!(state.begin_ping(ms(at), Time::ZERO), at == 1000, "one at a time");
        }
        assert_eq!(state.overdue(ms(4000), Time::ZERO), Some(Overdue::HalfOpen));
        assert_eq!(state.overdue(ms(4000), ms(1001)), Some(Overdue::Ping));
        state.on_pong();
        assert_eq!(state.overdue(ms(4000), Time::ZERO), Some(Overdue::Ping));
    }

    #[test]
    fn unanswered_ping_is_repeated_while_bytes_arrive() {
        let ms = Time::from_millis;
        let mut state = State::new(Role::From(NodeId(2)), Time::ZERO);
        assert!(state.begin_ping(ms(1000), ms(900)));
        assert!(state.begin_ping(ms(2000), ms(1900)));
        assert!(!state.begin_ping(ms(3000), ms(1900)));
    }

    #[test]
    fn pings_behind_an_endless_queue_are_bounded() {
        let mut state = State::new(Role::From(NodeId(2)), Time::ZERO);
        let seconds = (1..60).map(|second| Time::from_millis(1000 * second));
        assert_eq!(seconds.filter(|now| state.begin_ping(*now, *now)).count(), usize::from(OPEN_PINGS_MAX));
    }
}
