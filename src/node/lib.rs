//! A Synod node as a process: one thread around one `mio::Poll`.
//!
//! The packages below this one make all decisions, but touch no socket and read no clock. This package connects them to
//! the operating system. [`Node::open`] opens the listeners and the data directory, and [`Node::run`] repeats one *turn*
//! until the node is asked to stop: read all input, decide, send, sync the log, answer.
//!
//! ```text
//!                    ┌── peers:   frames ◀──▶ inputs ──┐
//! Poll ◀──▶ Server ──┤                                 ├──▶ Turn ◀──▶ data directory
//!                    └── clients: bytes ◀──▶ Gateway ──┘
//! ```
//!
//! # The server
//!
//! [`Server`] is the [`Environment`](synod_engine::env::Environment) of a real node. It owns every socket, and handles
//! TLS below any protocol. It speaks only to peers itself: it dials them, runs the handshake, and turns their frames into
//! inputs. As soon as a connection is known to be a client's, its bytes belong to the
//! [`Gateway`](synod_gateway::Gateway), and the server only reads and writes the socket when it is told to.
//!
//! Readiness is edge-triggered, so the server remembers which sockets may have more to read or write. Each turn has limits
//! for bytes, requests, accepts and TLS handshakes, and reads peers before clients. Thousands of busy clients therefore
//! delay no heartbeat. Whatever is left over goes first in the next turn, which does not wait.
//!
//! # Threads
//!
//! The loop waits only for the poll and for its own disk. Three stateless helper threads do what might block for longer:
//! one waits in the syncs of a slow disk, one writes log lines, and one looks up host names.
//!
//! # Reading order
//!
//! | modules | subject |
//! |---|---|
//! | `run`, `ownership`, `secured_directory` | a node from start to end; a data directory of another user; the security that a directory remembers |
//! | `server` | the loop: listeners, reading, writing, dialling, TLS handshakes |
//! | `link`, `connection`, `transport`, `socket` | one socket: its owner, its readiness, its encryption, its options |
//! | `slab`, `pending_ids`, `limits` | the table of sockets, which of them need attention, and the limits of a turn |
//! | `peer_addresses`, `address`, `resolver` | where peers are |
//! | [`flags`], [`help`], [`cluster_list`], [`own_id`], `memory`, [`environment`] | the command line and its defaults |
//! | `certificates`, [`users_file`], `file_watch` | files that may change while the node runs |
//! | [`logging`], `log_queue`, [`signals`], [`service_manager`], [`rlimit`], [`restart`], `memory_meter` | the process |
//! | [`certs`], [`file_replace`] | for the commands and tools: making certificates, replacing files |
//!
//! Not here: the order of a turn ([`synod_engine::turn`]), and any client protocol ([`synod_gateway`]).

#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))] // these macros panic if the reader is gone

mod address;
mod certificates;
pub mod certs;
pub mod cluster_list;
mod cluster_name;
mod connection;
mod election_log;
pub mod environment;
pub mod file_replace;
mod file_watch;
pub mod flags;
mod full_disk;
pub mod help;
mod limits;
mod link;
mod log_queue;
pub mod logging;
mod memory;
mod memory_meter;
pub mod own_id;
mod ownership;
mod peer_addresses;
mod pending_ids;
mod resolver;
pub mod restart;
pub mod rlimit;
mod run;
mod secured_directory;
mod server;
pub mod service_manager;
pub mod signals;
mod slab;
mod socket;
mod syncer;
mod transport;
pub mod users_file;

pub use run::{Node, StartError};
pub use secured_directory::{LessSecure, has_required_tls};
pub use server::{Server, ServerError};
