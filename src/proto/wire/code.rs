//! The codes of refusals and unknown outcomes, with their bytes, names and classes.

use super::bytes::DecodeError;

/// Why a request was not done, or why its outcome is unknown. Each code belongs to one class, in all versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Code {
    /// The node is not the leader, and the request was already forwarded once.
    NotLeader,
    /// The node currently knows no leader.
    NoLeader,
    /// The leader has no contact with a quorum. Only used before proposing.
    NoQuorum,
    /// The cluster is not founded yet.
    NotFounded,
    /// A queue is full, or a session reached its bound.
    Busy,
    /// A key, value or request exceeds its limit.
    TooLarge,
    /// The request is invalid: an empty key, a number of zero, or a session without a slot.
    BadRequest,
    /// The session is unknown or expired; nothing was executed.
    SessionExpired,
    /// The number is below the session's mark; nothing was executed.
    NumberForgotten,
    /// The deadline passed before anything was proposed.
    Expired,
    /// A quorum is out of disk space, or the write would exceed the memory quota.
    NoSpace,
    /// The node is shutting down and had not proposed it.
    ShuttingDown,
    /// The slot that a stale read waited for was not applied in time.
    NotCaughtUp,
    /// Unknown: the leader stepped down or died, or the connection to it was lost, after the request was sent to it or
    /// proposed.
    LeaderLost,
    /// Unknown: the deadline passed after the request was sent to the leader or proposed.
    DeadlinePassed,
    /// The node's state differs from that of another node. It may be the wrong one, so it serves no requests.
    Diverged,
    /// The cluster does not use the version of the protocol that has this request.
    NotSupported,
    /// The time until which the write could run has passed. It has not run, and never will.
    TooLate,
    /// The client has used the number for another write.
    NumberReused,
    /// The time until which the write could run is too far from the leader's clock. Nothing was proposed.
    TooEarly,
    /// The user of the connection may not do this, or there is none.
    Forbidden,
    /// A change of members or leader is not possible now. The detail says why, and what to do.
    Refused,
    /// The request would read the value of a key that holds a collection.
    WrongType,
    /// A refusal that only a later version knows. Never sent.
    Other,
}

impl Code {
    /// Every code, ordered by byte.
    pub const ALL: [Code; 23] = [
        Code::NotLeader,
        Code::NoLeader,
        Code::NoQuorum,
        Code::NotFounded,
        Code::Busy,
        Code::TooLarge,
        Code::BadRequest,
        Code::SessionExpired,
        Code::NumberForgotten,
        Code::Expired,
        Code::NoSpace,
        Code::ShuttingDown,
        Code::NotCaughtUp,
        Code::LeaderLost,
        Code::DeadlinePassed,
        Code::Diverged,
        Code::NotSupported,
        Code::TooLate,
        Code::NumberReused,
        Code::TooEarly,
        Code::Forbidden,
        Code::Refused,
        Code::WrongType,
    ];

    /// The byte of the code: its position in [`Code::ALL`], from 1.
    pub fn byte(self) -> u8 {
        self as u8 + 1
    }

    /// The code with this byte.
    pub fn from_byte(byte: u8) -> Result<Code, DecodeError> {
        let known = Code::ALL.into_iter().find(|code| code.byte() == byte);
        known.ok_or(DecodeError::Unknown { field: "code", byte })
    }

    /// The code's name in replies, logs and `protocol.md`.
    pub fn name(self) -> &'static str {
        match self {
            Code::NotLeader => "not_leader",
            Code::NoLeader => "no_leader",
            Code::NoQuorum => "no_quorum",
            Code::NotFounded => "not_founded",
            Code::Busy => "busy",
            Code::TooLarge => "too_large",
            Code::BadRequest => "bad_request",
            Code::SessionExpired => "session_expired",
            Code::NumberForgotten => "number_forgotten",
            Code::Expired => "expired",
            Code::NoSpace => "no_space",
            Code::ShuttingDown => "shutting_down",
            Code::NotCaughtUp => "not_caught_up",
            Code::LeaderLost => "leader_lost",
            Code::DeadlinePassed => "deadline_passed",
            Code::Diverged => "diverged",
            Code::NotSupported => "not_supported",
            Code::TooLate => "too_late",
            Code::NumberReused => "number_reused",
            Code::TooEarly => "too_early",
            Code::Forbidden => "forbidden",
            Code::Refused => "refused",
            Code::WrongType => "wrong_type",
            Code::Other => "other",
        }
    }

    /// Whether the code belongs to the class "unknown"; otherwise nothing was done.
    pub fn is_unknown(self) -> bool {
        matches!(self, Code::LeaderLost | Code::DeadlinePassed)
    }

    /// Whether another attempt, possibly at another node, may have another outcome.
    pub fn is_retryable(self) -> bool {
        !matches!(
            self,
            Code::TooLarge
                | Code::BadRequest
                | Code::SessionExpired
                | Code::NumberForgotten
                | Code::NotSupported
                | Code::TooLate
                | Code::NumberReused
                | Code::Forbidden
                | Code::Refused
                | Code::WrongType
        )
    }
}
