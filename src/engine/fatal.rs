//! Why the event loop must end.

use crate::storage::StorageError;
use std::io;

/// An error after which no further turn may follow. Unless it can restart, the process logs it and exits with a non-zero code.
#[derive(Debug, thiserror::Error)]
pub enum Fatal {
    /// The disk failed. A turn ends with this only if a start can read the files back (`exit-keeps-data`).
    #[error("the log cannot go on: {0}")]
    Storage(#[source] StorageError),
    /// The poll failed.
    #[error("poll failed: {0}")]
    Poll(#[source] io::Error),
    /// The machine cannot go on.
    #[error("stopped because it is unsafe to continue: {0}")]
    Halt(String),
    /// A fetched snapshot does not fit into memory beside the old state. It is stored, and a new start loads it alone.
    /// A node makes that start itself, so an operator sees this message only if that has failed.
    #[error(
        "the fetched snapshot does not fit into memory beside the old data; it is stored: start this node again to \
         continue from it"
    )]
    NeedsRestart,
}
