//! Frames and codecs: big-endian, checksummed, specified in `protocol.md`.
//!
//! Wire and disk share the encoding of entries: the leader that proposes an entry encodes its body once. Decoders use a
//! bounded reader, check every length before they allocate, and refuse trailing bytes. They never panic on any input.
//!
//! * Types: [`message`] (contents of frames), [`hello`] (handshake), [`request`] (requests and replies of clients),
//!   [`record`] (contents of the write-ahead log), [`nodes`] (the members, for clients), [`members`] (changing
//!   them), [`secret`] (of a user).
//! * Bytes: [`bytes`](mod@bytes) (fields), [`frame`] (framing), [`body`] (entries), and the layouts of messages:
//!   `agreement` (between nodes), `command`, `txn` and `answer` (from and to clients), [`effect`] (of programs),
//!   [`transfer`]
//!   (sending snapshots to a node that is behind).

mod agreement;
pub mod answer;
pub mod body;
pub mod bytes;
mod command;
mod configuration;
pub mod effect;
mod elements;
pub mod frame;
pub mod hello;
pub mod init;
pub mod members;
pub mod message;
pub mod nodes;
mod progress;
pub mod record;
pub mod request;
pub mod secret;
pub mod transfer;
mod txn;

pub use bytes::DecodeError;
pub use frame::{FrameError, FrameType};
pub use hello::{Hello, HelloKind, RosterEntry};
pub use init::InitRequest;
pub use members::{MembersOp, MembersRequest, MembersView};
pub use message::Frame;
pub use progress::Progress;
pub use record::Record;
pub use request::{Code, Outcome, Reply, Request, RequestOp, Served};
pub use secret::Secret;
pub use transfer::Transfer;

#[cfg(test)]
mod tests;
