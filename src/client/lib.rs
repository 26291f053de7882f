//! The client library: one session with a cluster, with retries, backoff, redirects and deadlines.
//!
//! The logic is a pure state machine, [`ClientMachine`], without sockets and clock. A mio loop runs many machines for
//! load generators, and a blocking client on top of it serves programs and one-shot commands.
//!
//! The attempts of an operation determine its outcome: done, certainly not done, or unknown. It is unknown if an
//! attempt that may have reached a log has no answer. Retries are safe because they have the same number.
//!
//! * [`machine`]: the state machine. `io`: its inputs and effects. `operation`: one operation and its attempts;
//!   `operations`: the open ones. [`outcome`]: how they end.
//! * `writes`: the names of writes. `numbers`: the numbers in them. [`WriteId`]: the name of a write whose outcome is
//!   unknown. `links`: endpoints, dialling, leader hints. `cluster_clock`: the cluster's version and log time.
//! * [`pool`]: the mio loop. `connection`: its sockets. `names`: their addresses. `alarm`: its timer. [`blocking`]: the
//!   client for programs. [`tasks`]: reads and deletes of whole ranges. [`lock`]: locks. `txn`: constructors of
//!   transactions.
//! * [`Security`]: TLS, or plain text. `tls_files`: its certificates. `channel`: a socket with or without it.
//! * [`probe`]: the identity and the status of a node at an address. [`source`]: snapshots for a backup, piece by
//!   piece. `dial`: the connection that both use.
//! * [`backoff`]: full jitter and the retry budget. [`options`]: every timeout of the client, in one table.

mod alarm;
pub mod backoff;
pub mod blocking;
mod channel;
mod cluster_clock;
mod connection;
#[cfg(feature = "tools")]
mod dial;
mod io;
mod keepalive;
mod links;
pub mod lock;
pub mod machine;
mod names;
mod numbers;
mod operation;
mod operations;
pub mod options;
pub mod outcome;
pub mod pool;
#[cfg(feature = "tools")]
pub mod probe;
mod security;
#[cfg(feature = "tools")]
pub mod source;
pub mod tasks;
#[cfg(feature = "tls")]
pub mod tls;
#[cfg(feature = "tls")]
mod tls_files;
mod write_id;
mod writes;

pub use io::{Effect, Input};
pub use machine::ClientMachine;
pub use options::{Options, ReadsFrom};
pub use outcome::{Cause, End, Failure, Outage};
pub use pool::{Completion, Pool};
pub use security::Security;
pub use write_id::{NotAWriteId, WriteId};

#[cfg(all(test, feature = "tools"))]
mod tests;
