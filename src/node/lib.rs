//! The event loop of a node: one thread around one `mio::Poll`, which gives the machine sockets, a disk and a clock.
//!
//! A turn reads all input, decides, sends, syncs the log, and answers ([`turn`]). The simulator runs the same turns.
//! Two helper threads do what may block for long: one writes the log of the process ([`log_queue`]), one looks up host
//! names ([`resolver`]). Every queue has a bound ([`limits`]).
//!
//! | modules | subject |
//! |---|---|
//! | [`run`], [`recover`] | a node from start to end; from its directory to a running loop |
//! | [`flags`], [`cluster_list`] | the command line |
//! | [`turn`], [`input`], [`mod@env`], [`fatal`] | one turn, its inputs, its interface to sockets and clock, and why the loop ends |
//! | [`snapshots`], [`scrub`], [`damage`] | work in small parts between turns: snapshots, transfers, truncation, checks of files |
//! | [`connections`], [`address`] | the protocol of connections, without sockets; addresses of peers |
//! | `server` | the [environment](mod@env) of a real node: sockets, limits, deadlines |
//! | [`link`], [`connection`], [`transport`], [`output`], [`first_line`] | one connection: its limits, its bytes, TLS, and detection of other protocols |
//! | [`certificates`], [`file_watch`], [`file_replace`] | the TLS files of the node, and files that change while it runs |
//! | [`slab`], [`pending_ids`] | the table of connections, and which of them to read or write next |
//! | [`rights`], [`users_file`] | what each operation needs of its user, and the file with the users |
//! | [`mod@redis`], `local_client` | a connection of the Redis port, and the client within the node that it uses |
//! | [`status`], [`readiness`], [`metrics`], [`event_log`], [`debug`], [`http`], [`page`] | observation, the debug port, HTTP, and the page for browsers |
//! | [`collector`], [`joiner`] | questions to other nodes, for traces and for the page; the traces |
//! | [`faults`] | injected faults |
//! | [`logging`], [`log_queue`], [`signals`], [`rlimit`], [`socket`] | the operating system |
//!
//! Not here: decisions about agreement or data (`machine`), bytes of frames (`wire`), bytes of the log (`storage`).

#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))] // these macros panic if the reader is gone

mod address;
mod certificates;
pub mod certs;
pub mod cluster_list;
mod connection;
pub mod console;
pub mod environment;
pub mod file_replace;
mod file_watch;
pub mod flags;
mod limits;
mod link;
mod log_queue;
pub mod logging;
mod memory;
mod pending_ids;
mod resolver;
pub mod rlimit;
mod run;
mod server;
pub mod signals;
mod slab;
mod socket;
#[cfg(test)]
#[path = "../client/tls/testing.rs"]
mod test_ca;
mod transport;
pub mod users_file;

#[cfg(test)]
use synod_client::tls; // for `test_ca`

pub use run::{Node, StartError};
pub use server::{Server, ServerError};
