//! The contents of all frames, as types.

use super::bytes::DecodeError;
use super::{Hello, Progress, Reply, Request, RosterEntry, Transfer};
use bytes::Bytes;
use std::fmt;
use synod_paxos as paxos;

/// Longest text for a person in an ERROR or a refusal, bytes. Longer texts are shortened when encoded.
pub const WORDS_BYTES_MAX: usize = 1024;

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
        /// Identity of the client; always empty, because the forwarding node has judged the request.
        principal: Vec<u8>,
        /// The request with the client's session and number, and with the remaining time as its deadline.
        request: Request,
        /// The last heartbeat that the forwarder has received, which bounds the age of this frame. `None` if one of the
        /// two nodes does not support the field.
        heartbeat: Option<paxos::message::HeartbeatId>,
    },
    /// Between nodes: the reply to a FORWARD, with its relay number.
    ForwardReply(Reply),
    /// Between nodes: a command for the debug port of the receiver. The request id in the header is chosen by the sender.
    Debug {
        /// At most 4 KiB.
        line: Bytes,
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
}

/// Why a connection is refused or closed. Table in `protocol.md`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ErrorCode {
    /// The first bytes were not a HELLO of this protocol.
    BadMagic,
    /// There is no common protocol version.
    BadVersion,
    /// The name or id of the cluster differs.
    WrongCluster,
    /// The peer's id is not in the roster (or list).
    UnknownNode,
    /// The peer's list of nodes differs.
    WrongRoster,
    /// The peer's incarnation is not the known one: it lost its durable state, or two directories have the same id.
    WrongIncarnation,
    /// The peer uses the receiver's own id.
    OwnId,
    /// The length is over the limit, or too small for a frame.
    BadLength,
    /// The checksum does not match.
    BadChecksum,
    /// The type is unknown.
    UnknownType,
    /// The body does not decode: truncated, trailing bytes, or a value out of range.
    BadBody,
    /// This kind of sender may not send this frame, or not now.
    NotAllowed,
    /// No HELLO arrived within 5 s, or the rest of a frame within 10 s.
    TooSlow,
    /// The maximum number of connections is reached.
    TooManyConnections,
    /// The other side did not read its replies, and its queue is full.
    SlowReader,
    /// The node is shutting down.
    ShuttingDown,
    /// The same peer opened a newer connection.
    Replaced,
    /// The peer sent a message that contradicts the rules of agreement.
    Contradiction,
}

impl ErrorCode {
    /// Every code, ordered by byte.
    pub const ALL: [ErrorCode; 18] = [
        ErrorCode::BadMagic,
        ErrorCode::BadVersion,
        ErrorCode::WrongCluster,
        ErrorCode::UnknownNode,
        ErrorCode::WrongRoster,
        ErrorCode::WrongIncarnation,
        ErrorCode::OwnId,
        ErrorCode::BadLength,
        ErrorCode::BadChecksum,
        ErrorCode::UnknownType,
        ErrorCode::BadBody,
        ErrorCode::NotAllowed,
        ErrorCode::TooSlow,
        ErrorCode::TooManyConnections,
        ErrorCode::SlowReader,
        ErrorCode::ShuttingDown,
        ErrorCode::Replaced,
        ErrorCode::Contradiction,
    ];

    /// The byte of the code: its position in [`ErrorCode::ALL`], from 1.
    pub fn byte(self) -> u8 {
        self as u8 + 1
    }

    /// The code with this byte.
    ///
    /// # Errors
    /// [`DecodeError::Unknown`].
    pub fn from_byte(byte: u8) -> Result<ErrorCode, DecodeError> {
        let known = ErrorCode::ALL.into_iter().find(|code| code.byte() == byte);
        known.ok_or(DecodeError::Unknown { field: "error code", byte })
    }

    /// The code's name in logs, counters and `protocol.md`.
    pub fn name(self) -> &'static str {
        match self {
            ErrorCode::BadMagic => "bad_magic",
            ErrorCode::BadVersion => "bad_version",
            ErrorCode::WrongCluster => "wrong_cluster",
            ErrorCode::UnknownNode => "unknown_node",
            ErrorCode::WrongRoster => "wrong_roster",
            ErrorCode::WrongIncarnation => "wrong_incarnation",
            ErrorCode::OwnId => "own_id",
            ErrorCode::BadLength => "bad_length",
            ErrorCode::BadChecksum => "bad_checksum",
            ErrorCode::UnknownType => "unknown_type",
            ErrorCode::BadBody => "bad_body",
            ErrorCode::NotAllowed => "not_allowed",
            ErrorCode::TooSlow => "too_slow",
            ErrorCode::TooManyConnections => "too_many_connections",
            ErrorCode::SlowReader => "slow_reader",
            ErrorCode::ShuttingDown => "shutting_down",
            ErrorCode::Replaced => "replaced",
            ErrorCode::Contradiction => "contradiction",
        }
    }
}

impl Frame {
    /// The frame's name in logs, events and `protocol.md`.
    pub fn name(&self) -> &'static str {
        match self {
            Frame::Hello(_) => "HELLO",
            Frame::Paxos(message) => message.name(),
            Frame::Roster { .. } => "ROSTER",
            Frame::Progress(_) => "PROGRESS",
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

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
