//! Frames and codecs: big-endian, checksummed, specified in `protocol.md`.
//!
//! Wire and disk share the encoding of entries: the leader that proposes an entry encodes its body once. Decoders use a
//! bounded reader, check every length before they allocate, and refuse trailing bytes. They never panic on any input.
//!
//! * Types: [`message`] (contents of frames), [`hello`] (handshake), [`request`] (requests and replies of clients),
//!   [`record`] (contents of the write-ahead log), [`nodes`] (the members, for clients), [`members`] (changing
//!   them), [`secret`] (of a user), `needs` (the version that a request needs).
//! * Bytes: [`bytes`](mod@bytes) (fields), [`frame`] (framing), [`body`] (entries), and the layouts of messages:
//!   `agreement`, `author` and `subscribers` (between nodes), `command`, `txn` and `answer` (from and to clients), [`effect`] (of programs),
//!   [`transfer`] (sending snapshots to a node that is behind).
//! * Operations that have the bytes of another one: `leader_load`, `version_zero`, and the release in `command`.
//! * Shared by the layouts: `limits` (sizes), `error` (why a frame is refused), `frame_type` (the type byte),
//!   `code` and `cause` (why a request is refused) and `key_value` (keys and values). They import no layout, and the public modules
//!   above re-export their items.
//! * [`embedding`]: entries and records for other programs on `synod-paxos`.

mod agreement;
pub mod answer;
mod author;
pub mod body;
pub mod bytes;
mod cause;
pub mod channel;
mod cluster_config;
mod code;
mod command;
mod configuration;
pub mod effect;
mod elements;
pub mod embedding;
mod error;
pub mod frame;
mod frame_type;
pub mod hello;
pub mod init;
mod key_value;
mod large;
mod leader_load;
mod limits;
pub mod members;
pub mod message;
mod needs;
pub mod nodes;
mod progress;
pub mod record;
pub mod request;
pub mod secret;
mod subscribers;
mod tagged;
pub mod transfer;
mod txn;
pub mod version_8;
mod version_zero;
mod write_span;

pub use bytes::DecodeError;
pub use cause::RefusalCause;
pub use frame::{FrameError, FrameType};
pub use hello::{Hello, HelloKind, RosterEntry};
pub use init::InitRequest;
pub use members::{MembersOp, MembersRequest, MembersView};
pub use message::Frame;
pub use progress::{Progress, QuotaLimit};
pub use record::Record;
pub use request::{Code, Outcome, Reply, Request, RequestOp, Served};
pub use secret::Secret;
pub use subscribers::{SubscriberCount, SubscriberReport, TableVersion};
pub use transfer::Transfer;
pub use version_zero::VersionZeroCas;

#[cfg(test)]
mod tests;
