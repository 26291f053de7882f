//! The store of Synod: everything that a node and a client run.
//!
//! Modules import only modules below them; `docs/architecture.md` follows a write and a read through them.
//!
//! * [`paxos`]: agreement on opaque entries: ballots, quorums, the three roles. No I/O.
//! * [`kv`]: the meaning of the entries: an ordered map, revisions, sessions. No I/O.
//! * [`wire`]: frames and codecs, with the same bytes on the wire and on disk (`protocol.md`).
//! * [`rules`]: switches that break a rule of the protocol, for lessons and tests.
//! * [`machine`]: one node as a state machine without I/O: inputs in, effects out.
//! * [`storage`]: the write-ahead log and the snapshots, over a small interface to files.
//! * [`node`]: the event loop that connects the machine to sockets, a disk and a clock.
//! * [`client`]: one session with a cluster: retry, backoff, redirect, deadlines.
//! * [`trace`]: what the nodes of a cluster did, joined to one picture. No I/O.
//! * [`redis`]: the protocol of Redis: commands, transactions and replies of one connection. No I/O.
//! * [`tls`]: encrypted connections, and who is at their other end.
//! * [`certs`]: makes the certificates of a cluster.
//! * [`access`]: users, their secrets and rights. No I/O.
//! * [`command`]: the definitions of commands, shared by command line, debug port and scripts.
//! * [`platform`]: everything that differs between operating systems.
//!
//! Small helpers: [`ids`] has the number types that `paxos` and `kv` share, [`console`] writes the output of commands,
//! [`environment`] reads variables as values of flags, [`process`] measures this process, [`text`] decodes text files,
//! [`time`], [`units`] and [`version`].

#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))] // these macros panic if the reader is gone: see `console`

#[cfg(feature = "server")]
pub mod access;
#[cfg(feature = "server")]
pub mod certs;
pub mod client;
#[cfg(feature = "server")]
pub mod command;
#[cfg(feature = "server")]
pub mod console;
#[cfg(feature = "server")]
pub mod environment;
pub mod ids;
pub mod kv;
#[cfg(feature = "server")]
pub mod machine;
#[cfg(feature = "server")]
pub mod node;
pub mod paxos;
pub mod platform;
#[cfg(feature = "server")]
pub mod process;
#[cfg(feature = "server")]
pub mod redis;
pub mod rules;
#[cfg(feature = "server")]
pub mod storage;
#[cfg(feature = "server")]
pub mod text;
pub mod time;
#[cfg(feature = "tls")]
pub mod tls;
#[cfg(feature = "server")]
pub mod trace;
#[cfg(feature = "server")]
pub mod units;
#[cfg(feature = "server")]
pub mod version;
pub mod wire;
