//! Why the event loop must end.

use crate::storage::StorageError;
use std::{fmt, io};

/// An error after which no further turn may follow. The process logs it and exits with a non-zero code.
#[derive(Debug)]
pub enum Fatal {
    /// The disk failed. A turn ends with this only if a start can read the files back (`exit-keeps-data`).
    Storage(StorageError),
    /// The poll failed.
    Poll(io::Error),
    /// The machine cannot go on.
    Halt(String),
    /// A fetched snapshot does not fit into memory beside the old state. It is stored, and the next start loads it alone.
    NeedsRestart,
}

impl fmt::Display for Fatal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fatal::Storage(error) => write!(f, "the log cannot go on: {error}"),
            Fatal::Poll(error) => write!(f, "the system's poll failed: {error}"),
            Fatal::Halt(reason) => write!(f, "stopped rather than be wrong: {reason}"),
            Fatal::NeedsRestart => f.write_str(
                "the fetched snapshot does not fit into memory beside the old data; it is stored: start this node again \
                 to continue from it",
            ),
        }
    }
}

impl std::error::Error for Fatal {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Fatal::Storage(error) => Some(error),
            Fatal::Poll(error) => Some(error),
            Fatal::Halt(_) | Fatal::NeedsRestart => None,
        }
    }
}
