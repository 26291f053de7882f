//! One socket, and who owns its bytes.

use super::connection::Connection;
use std::collections::VecDeque;
use synod_engine::connections::{Role, State};
use synod_gateway::buffers::Buffers;
use synod_gateway::timers::Timer;
use synod_gateway::{Budget, Gateway, Held, Port};
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_proto::wire::Frame;

/// An open socket.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) connection: Connection,
    /// The port that accepted it. A dialled connection counts as [`Port::Binary`].
    pub(crate) port: Port,
    /// `None`: the gateway has the bytes, because the other side is a client, or was refused.
    pub(crate) peer_side: Option<Box<PeerSide>>,
    /// The gateway has adopted it after the HELLO of a client.
    pub(crate) is_adopted: bool,
    pub(crate) class: Class,
    /// Whether it came from the address of a member and may use TLS. If so, its handshake goes first, and it is not
    /// closed in favour of a newer connection.
    pub(crate) is_from_member: bool,
    pub(crate) timer: Timer,
    /// The memory that the budget currently counts for this connection, without what the gateway counts.
    pub(crate) counted: Held,
}

/// The state of a connection with a peer, or of one on the binary port whose HELLO has not arrived.
#[derive(Debug)]
pub(crate) struct PeerSide {
    pub(crate) state: State,
    pub(crate) buffers: Buffers,
    /// Relayed requests, replies and parts of a promise that wait for space in the output, with their request ids.
    pub(crate) relayed: VecDeque<(u64, Frame)>,
    /// Whether a part of a PROMISE or RECOVER_ANSWER was queued, and the last part is still to come.
    pub(crate) is_answering: bool,
    /// Frames taken from the input, and frames queued for sending. The other side counts the same frames.
    pub(crate) frames_in: u64,
    pub(crate) frames_out: u64,
}

/// Which deadline of a link has passed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Overdue {
    /// HELLO, a dial or a ping ([`State::deadline`]).
    Protocol,
    /// A peer accepted no output.
    Output,
    /// A peer did not finish a frame.
    Frame,
    /// A client did not finish its TLS handshake.
    Handshake,
}

/// The class of a client, by how much it last sent at once. In each turn, every class has its own time budget for
/// reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    /// Little, and no Redis command: the renewal of a lease, for example.
    Native,
    /// A few small Redis commands.
    Light,
    /// The client has sent nothing yet.
    New,
    /// More, on a port without scripts.
    Bulk,
    /// More, on the Redis port.
    Heavy,
}

impl Link {
    /// A new connection. Without a `state`, the gateway has its bytes.
    pub(crate) fn new(connection: Connection, port: Port, state: Option<State>) -> Link {
        let peer_side = |state| PeerSide {
            state,
            buffers: Buffers::default(),
            relayed: VecDeque::new(),
            is_answering: false,
            frames_in: 0,
            frames_out: 0,
        };
        Link {
            connection,
            port,
            peer_side: state.map(peer_side).map(Box::new),
            is_adopted: false,
            class: Class::New,
            is_from_member: false,
            timer: Timer::default(),
            counted: Held::default(),
        }
    }

    /// The socket with its buffers, wherever they are. `None`: the gateway has closed the connection.
    pub(crate) fn io<'a>(
        &'a mut self,
        id: u64,
        gateway: &'a mut Gateway,
    ) -> Option<(&'a mut Connection, &'a mut Buffers)> {
        let buffers = match &mut self.peer_side {
            Some(side) => &mut side.buffers,
            None => gateway.buffers(id)?,
        };
        Some((&mut self.connection, buffers))
    }

    /// The state of the connection protocol, unless the gateway has the bytes.
    pub(crate) fn state(&mut self) -> Option<&mut State> {
        self.peer_side.as_mut().map(|side| &mut side.state)
    }

    pub(crate) fn role(&self) -> Option<Role> {
        self.peer_side.as_ref().map(|side| side.state.role())
    }

    /// The peer at the other end, if it is one.
    pub(crate) fn peer(&self) -> Option<NodeId> {
        self.role().and_then(Role::peer)
    }

    /// Whether it came from the address of a member, and its HELLO has not arrived.
    pub(crate) fn is_new_from_member(&self) -> bool {
        self.is_from_member && self.role() == Some(Role::Fresh)
    }

    /// Unsent bytes to a peer.
    pub(crate) fn unsent_bytes(&self) -> usize {
        self.peer_side.as_ref().map_or(0, |side| side.buffers.output.len())
    }

    /// Updates the budget after a change of the buffers, or the start of TLS.
    pub(crate) fn count(&mut self, budget: &mut Budget) {
        let held = Held {
            input: self.peer_side.as_ref().map_or(0, |side| side.buffers.input.len()),
            output: self.unsent_bytes(),
            tls: self.connection.tls_bytes(),
            ..Held::default()
        };
        budget.update(&mut self.counted, held);
    }

    /// The deadlines of the link, the most important first.
    pub(crate) fn deadlines(&self) -> impl Iterator<Item = (Time, Overdue)> + use<> {
        let deadlines = match self.peer_side.as_deref() {
            None => [
                (self.connection.handshake_deadline(), Overdue::Handshake),
                (None, Overdue::Output),
                (None, Overdue::Frame),
            ],
            Some(PeerSide { state, buffers, .. }) if matches!(state.role(), Role::From(_) | Role::To(_)) => [
                (buffers.output_deadline(), Overdue::Output),
                (state.deadline(), Overdue::Protocol),
                (buffers.frame_deadline(), Overdue::Frame),
            ],
            // Until the link is up, only the protocol's deadline applies.
            Some(PeerSide { state, .. }) => {
                [(None, Overdue::Output), (state.deadline(), Overdue::Protocol), (None, Overdue::Frame)]
            }
        };
        deadlines.into_iter().filter_map(|(deadline, overdue)| Some((deadline?, overdue)))
    }
}
