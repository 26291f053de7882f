//! The Rust client for a Synod cluster. It finds the leader, retries through failures, and runs each write at most
//! once.
//!
//! Most programs need only [`blocking::Client`], or [`asynchronous::Client`], whose calls are futures:
//!
#![doc = include_str!("example.md")]
//!
//! It also offers transactions, TTLs, counters, range scans, watches and locks; `examples/library.rs` shows each.
//! The endpoints can be any nodes of the cluster; the client learns the others, and follows changes of the members.
//! [`Options`] holds the timeouts, and [`Security`] pins the cluster and turns on TLS, which needs the `tls` feature.
//!
//! # Outcomes
//!
//! An operation may take several *attempts*, on different nodes, with backoff in between. It has one of three outcomes:
//!
//! | [`End`] | from the blocking client | meaning |
//! |---|---|---|
//! | `Done` | `Ok` | it ran. The answer may still be negative, such as a missing key |
//! | `NotDone` | [`blocking::Error::NotDone`] | no attempt took effect, and none ever will |
//! | `Unknown` | [`blocking::Error::Unknown`] | an attempt may have reached the log, and no answer arrived in time |
//!
//! Retrying a write is safe because every attempt carries the same client id and sequence number. The cluster remembers
//! the reply and returns it again instead of repeating the write. Calling the method a second time is a *new* write,
//! however. After an unknown outcome, get the [`WriteId`] from [`blocking::Client::unknown_write`] and pass it to
//! [`blocking::Client::settle`], which either finds that the write ran or makes sure that it never will.
//!
//! # Guarantees
//!
//! * Reads and writes are linearizable, unless you ask for a stale read.
//! * A write is reported as not done only if every attempt was refused or never sent.
//! * A client stays with the cluster of its first answer, or with the one that [`Security::with_cluster_id`] names. It
//!   never uses a different one, such as one restored from a backup.
//! * A watch delivers each change once and in order, even across node failures. If it cannot, it ends with an error.
//!
//! # Redis collections
//!
//! A call that reads or compares a value, such as `get`, `scan` or `cas`, fails with `wrong_type` if it meets a hash, list,
//! set, sorted set or stream. `details`, and a scan or watch of a range `with_types`, report the type instead. In any
//! other watch, a collection looks like an empty string. `put` replaces a whole collection, and `del` and `del_range` delete
//! it.
//!
//! # Layers
//!
//! ```text
//! blocking::Client    one call, one answer; or asynchronous::Client: futures, and a thread that runs the pool
//!       │
//!     Pool            sockets and timers for many clients, in one mio loop
//!       │
//! ClientMachine       retries, redirects and deadlines, without I/O
//! ```
//!
//! Use a [`Pool`] to keep many operations in flight from one thread, as the load generator does. Use a
//! [`ClientMachine`] to bring your own I/O: pass it each [`Input`] with the time, and carry out the [`Effect`]s that it
//! produces. The simulator does that, so it tests the same retry logic that programs run.
//!
//! There is no async runtime. The blocking client starts a thread only to resolve a host name, or to renew a lock or lease.
//!
//! # Reading order
//!
//! 1. [`outcome`], [`options`], [`blocking`], [`asynchronous`]: what a program sees. Both clients use `calls` and `results`.
//! 2. [`machine`], with `operation` (one operation and its attempts), `writes` (sequence numbers), `links` (which node
//!    to ask), `discovery` (the member list), `binding` and `census` (which cluster) and [`backoff`].
//! 3. [`pool`], with `connection` and `channel` (a socket, with or without TLS).
//! 4. [`tasks`] and [`lock`]: scans and locks, built from single operations. `holding` waits for locks and renews them
//!    for both clients.
//! 5. `tls`, which nodes use too. `probe` and `source` fetch a node's status and snapshots for administration tools.
//!    `status` is its type, which nodes fill.
//!
//! Not here: commands and their encoding (`synod::kv`, `synod::wire`), and the `synod` command.

mod alarm;
pub mod asynchronous;
pub mod backoff;
mod binding;
pub mod blocking;
mod calls;
mod census;
mod channel;
mod cluster_clock;
mod cluster_id;
mod connection;
#[cfg(feature = "tools")]
mod dial;
mod discovery;
mod holding;
mod io;
mod keepalive;
pub mod lease;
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
mod results;
mod secret_file;
mod security;
#[cfg(feature = "tools")]
pub mod source;
#[cfg(feature = "tools")]
pub mod status;
pub mod tasks;
#[cfg(feature = "tls")]
pub mod tls;
#[cfg(feature = "tls")]
mod tls_files;
mod unread;
mod write_id;
mod writes;

pub use cluster_id::{ClusterId, NotAClusterId, WrongCluster};
pub use io::{Effect, Input};
pub use machine::ClientMachine;
pub use options::{Options, ReadsFrom};
pub use outcome::{Cause, End, Failure, Outage, Reason};
pub use pool::{Completion, Pool};
#[doc(hidden)]
pub use secret_file::SECRET_MODE_FORBIDDEN;
pub use security::Security;
pub use synod_proto::wire::RefusalCause;
pub use unread::WholeWrite;
pub use write_id::{NotAWriteId, WriteId};

#[cfg(test)]
#[cfg(feature = "tools")]
mod tests;
