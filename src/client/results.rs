//! What the calls of the blocking and the async client return.

use crate::outcome::{End, Failure};
use crate::write_id::WriteId;
use std::{fmt, io};
use synod_proto::kv::{ActionAnswer, Done, Versioned};

/// If a write's outcome is unknown, the failure's detail ends with this label and the token for settling the write.
pub(crate) const WRITE_LABEL: &str = "write ";

/// Why an operation has no answer.
#[derive(Debug)]
pub enum Error {
    /// The operation was certainly not done.
    NotDone(Failure),
    /// The operation may have taken effect, may still do so, or never will. [`Error::unknown_write`] names it for
    /// the client's `settle`, and so does the text of the error.
    Unknown(Failure),
    /// An error of the operating system in this process. The outcome of an operation that was open is unknown.
    Io(io::Error),
}

/// The result of a `cas`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cas {
    /// The key was as expected, and has a new version.
    Swapped {
        /// The new version, for the next `cas`.
        version: u64,
    },
    /// The key was not as expected. This is its current value.
    Mismatch(Option<Versioned>),
}

/// What became of a write whose outcome was unknown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Settled {
    /// The write was done, with this answer.
    Done(Done),
    /// The write has not run, and never will.
    Never,
}

/// The answer of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnDone {
    /// The store's revision after the transaction: the version of the keys that it changed.
    pub revision: u64,
    /// Whether the conditions held.
    pub held: bool,
    /// The answers of the actions that ran, in order.
    pub answers: Vec<ActionAnswer>,
}

impl Error {
    /// Whether the same operation can safely be called again, and may have another outcome.
    pub fn is_retryable(&self) -> bool {
        match self {
            Error::NotDone(failure) => End::NotDone(failure.clone()).is_retryable(),
            Error::Unknown(_) | Error::Io(_) => false,
        }
    }

    /// Whether the operation may have taken effect.
    pub fn is_maybe_done(&self) -> bool {
        !matches!(self, Error::NotDone(_))
    }

    /// The token with which a client's `settle` can decide an unknown write.
    pub fn unknown_write(&self) -> Option<WriteId> {
        match self {
            Error::Unknown(failure) => failure.detail.rsplit_once(WRITE_LABEL)?.1.parse().ok(),
            Error::NotDone(_) | Error::Io(_) => None,
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::NotDone(failure) => End::NotDone(failure.clone()).fmt(f),
            Error::Unknown(failure) => End::Unknown(failure.clone()).fmt(f),
            Error::Io(error) => write!(f, "unknown: the operating system failed: {error}"),
        }
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Error::Io(error) => Some(error),
            Error::NotDone(_) | Error::Unknown(_) => None,
        }
    }
}
