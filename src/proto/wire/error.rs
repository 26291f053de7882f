//! Why a frame is refused, and the code that tells the other side before the connection closes.

use super::bytes::DecodeError;
use super::limits::FRAME_BYTES_MIN;
use std::fmt;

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

/// Why a frame was refused. All of these close the connection; none stops the node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum FrameError {
    /// The length is above the limit.
    TooLong {
        length: u32,
        /// The current limit: [`HELLO_BYTES_MAX`](super::limits::HELLO_BYTES_MAX) or
        /// [`FRAME_BYTES_MAX`](super::limits::FRAME_BYTES_MAX).
        limit: usize,
    },
    /// The length is below `FRAME_BYTES_MIN`.
    TooShort { length: u32 },
    /// The crc does not match the bytes.
    Checksum { stated: u32, computed: u32 },
    /// This version does not know the type.
    UnknownType { byte: u8 },
    /// This version does not know all flags.
    UnknownFlags { byte: u8 },
    /// The group is not 0.
    UnknownGroup { group: u16 },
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

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl DecodeError {
    /// The code that is sent to the other side and counted in the metrics.
    pub fn code(&self) -> ErrorCode {
        match self {
            DecodeError::BadMagic => ErrorCode::BadMagic,
            DecodeError::Version { .. } => ErrorCode::BadVersion,
            _ => ErrorCode::BadBody,
        }
    }
}

impl FrameError {
    /// The code that is sent to the other side and counted in the metrics.
    pub fn code(&self) -> ErrorCode {
        match self {
            FrameError::TooLong { .. } | FrameError::TooShort { .. } => ErrorCode::BadLength,
            FrameError::Checksum { .. } => ErrorCode::BadChecksum,
            FrameError::UnknownType { .. } => ErrorCode::UnknownType,
            FrameError::UnknownFlags { .. } | FrameError::UnknownGroup { .. } => ErrorCode::BadBody,
        }
    }
}

impl fmt::Display for FrameError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FrameError::TooLong { length, limit } => write!(f, "frame of {length} bytes; the current limit is {limit}"),
            FrameError::TooShort { length } => write!(f, "frame of {length} bytes; the minimum is {FRAME_BYTES_MIN}"),
            FrameError::Checksum { stated, computed } => {
                write!(f, "frame has crc {computed:08x}, expected {stated:08x}")
            }
            FrameError::UnknownType { byte } => write!(f, "unknown frame type 0x{byte:02x}"),
            FrameError::UnknownFlags { byte } => write!(f, "unknown flags 0x{byte:02x}"),
            FrameError::UnknownGroup { group } => write!(f, "group {group}, only 0 is known"),
        }
    }
}

impl std::error::Error for FrameError {}
