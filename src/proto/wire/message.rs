//! The contents of all frames, as types.

use super::frame_type::FrameType;
use super::{Hello, Progress, Reply, Request, RosterEntry, Transfer};
use bytes::Bytes;
use synod_paxos as paxos;

pub use super::error::ErrorCode;
pub use super::limits::WORDS_BYTES_MAX;

/// The content of one frame. The header of the frame has type, flags, group (0) and request id.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Frame {
    /// The first frame in both directions.
    Hello(Hello),
    /// Between nodes: a message of the Paxos replicas.
    Paxos(paxos::Message),
    /// Between nodes: the roster that the sender has stored, and whether it knows that the cluster is founded.
    Roster { founded: bool, roster: Vec<RosterEntry> },
    /// Between nodes: the sender's regular report about itself.
    Progress(Progress),
    /// Between nodes: transfer of a snapshot's file.
    Transfer(Transfer),
    /// Between nodes: a client's request, forwarded once. The request id in the header is the relay number of the
    /// forwarder.
    Forward {
        /// The user who sent a write ([`Author::to_principal`](crate::kv::Author::to_principal)), or empty. It grants
        /// no rights: the forwarding node has already authorized the request.
        principal: Vec<u8>,
        /// The request with the client's session and number, and with the remaining time as its deadline.
        request: Request,
        /// The last heartbeat that the forwarder has received, which bounds the age of this frame. `None` if one of the
        /// two nodes does not support the field.
        heartbeat: Option<paxos::message::HeartbeatId>,
        /// The slot of the users that have admitted the request. It is 0 without a heartbeat, and while the cluster has
        /// never kept users.
        users_slot: paxos::Slot,
    },
    /// Between nodes: the reply to a FORWARD, with its relay number.
    ForwardReply(Reply),
    /// Between nodes: a command for the debug port of the receiver. The request id in the header is chosen by the sender.
    Debug {
        /// At most 4 KiB.
        line: Bytes,
        /// The slot of the users that have admitted the command at the sending node; 0 from a client.
        users_slot: paxos::Slot,
    },
    /// Between nodes: what the debug port replies to a DEBUG, on the same connection.
    DebugReply {
        /// All lines, at most 1 MiB.
        text: Bytes,
    },
    /// From a client.
    Request(Request),
    /// To a client.
    Reply(Reply),
    /// Checks, in either direction, that the other side is alive. Answered on the same connection.
    Ping { nonce: u64 },
    /// Answers PING.
    Pong { nonce: u64 },
    /// The last frame before the sender closes the connection.
    Error {
        code: ErrorCode,
        /// Explanation for a person, at most 1 KiB.
        detail: String,
    },
    /// Between nodes, after a PROGRESS: how far the sender's process is below its memory limit, and its usage at that time.
    FreeMemory { bytes: u64, usage: u64 },
    /// The numbers of Redis subscribers at the sender.
    Subscribers(Box<super::subscribers::SubscriberReport>),
}

impl Frame {
    /// The frame's name in logs, events and `protocol.md`.
    pub fn name(&self) -> &'static str {
        match self {
            Frame::Hello(_) => "HELLO",
            Frame::Paxos(message) => message.name(),
            Frame::Roster { .. } => "ROSTER",
            Frame::Progress(_) => "PROGRESS",
            Frame::FreeMemory { .. } => "FREE_MEMORY",
            Frame::Subscribers(_) => "SUBSCRIBERS",
            Frame::Transfer(transfer) => transfer.name(),
            Frame::Forward { .. } => "FORWARD",
            Frame::ForwardReply(_) => "FORWARD_REPLY",
            Frame::Debug { .. } => "DEBUG",
            Frame::DebugReply { .. } => "DEBUG_REPLY",
            Frame::Request(_) => "REQUEST",
            Frame::Reply(_) => "REPLY",
            Frame::Ping { .. } => "PING",
            Frame::Pong { .. } => "PONG",
            Frame::Error { .. } => "ERROR",
        }
    }
}

impl FrameType {
    /// The type of a frame.
    pub fn of(frame: &Frame) -> FrameType {
        match frame {
            Frame::Hello(_) => FrameType::Hello,
            Frame::Paxos(message) => FrameType::of_message(message),
            Frame::Roster { .. } => FrameType::Roster,
            Frame::Progress(_) => FrameType::Progress,
            Frame::FreeMemory { .. } => FrameType::FreeMemory,
            Frame::Subscribers(_) => FrameType::Subscribers,
            Frame::Transfer(transfer) => transfer.frame_type(),
            Frame::Forward { .. } => FrameType::Forward,
            Frame::ForwardReply(_) => FrameType::ForwardReply,
            Frame::Debug { .. } => FrameType::Debug,
            Frame::DebugReply { .. } => FrameType::DebugReply,
            Frame::Request(_) => FrameType::Request,
            Frame::Reply(_) => FrameType::Reply,
            Frame::Ping { .. } => FrameType::Ping,
            Frame::Pong { .. } => FrameType::Pong,
            Frame::Error { .. } => FrameType::Error,
        }
    }
}
