//! Everything between a client's bytes and the state machine, without sockets.
//!
//! A node serves clients in five protocols: its own binary one, Redis, a JSON API, HTTP for probes and the web UI, and the
//! lines of the debug port. They differ in syntax, but must not differ in who may do what, how much memory they may hold, or
//! what is logged and measured. The [`Gateway`] enforces those rules once. It does no I/O and reads no clock, so the simulator
//! runs it as a real node does.
//!
//! ```text
//!               bytes                          TurnInput
//! sockets ───▶ Buffers ──▶ session ──▶ admit ───────────▶ Machine
//!    ▲                    binary, Redis,  │ rights, memory,   │
//!    │                    debug, HTTP     │ age of request    │ Reply
//!    └─────── Buffers ◀── session ◀───────┴── refusal ────────┘
//!   Action
//! ```
//!
//! # The path of a request
//!
//! 1. The owner of the sockets, called the [`Host`], appends what it reads to the connection's [`buffers::Buffers`] and
//!    calls [`Gateway::process`].
//! 2. The connection's *session* parses one request at a time. Before each, the gateway asks whether the client must
//!    *pause*, because too much of its work is in flight or unsent. A paused client is not read, so TCP slows it down.
//! 3. The session passes the request to `Context::admit`, the only way to the machine. That checks the user's rights,
//!    reserves memory for the reply in the [`Budget`], and sheds requests that have waited too long. A refusal reaches the
//!    session as an ordinary reply.
//! 4. The host takes the admitted requests from [`Gateway::inputs`], runs a turn of the machine, and returns each reply
//!    with [`Gateway::reply`]. The session encodes it.
//! 5. The host carries out the gateway's [`Action`]s: write this connection, read that one again, close a third.
//!
//! A binary client retries by itself, and numbers its writes so that each runs once. A Redis client, `curl` or a person with
//! `nc` does neither. Their sessions therefore contain a *local client*: the client library's state machine, with this node as
//! its only endpoint.
//!
//! # What the gateway guarantees
//!
//! * `one-admission`: every request of every protocol is authorized against the current users, and counted.
//! * All connections together hold at most `--buffer-bytes`, and every wait for a client has a deadline, except that an
//!   authenticated client may stay idle, and a person may type and read slowly.
//! * A paused client is served again as soon as the reason is gone.
//! * A client that closes its direction still gets its replies. A refused one is told why, in its own protocol.
//!
//! # Adding a protocol
//!
//! Write one module in `protocols` that implements `ProtocolSession`. It needs four methods: parse the next request, say when to
//! pause, say whether a reply is due, and word a refusal. Then add a variant to [`Port`] with its listen address; the
//! compiler points to the matches in `protocols/mod.rs`. Neither the event loop nor the simulator's host changes.
//!
//! # Reading order
//!
//! | modules | subject |
//! |---|---|
//! | `session`, `context` | what a protocol implements, and what it may call |
//! | `protocols` | the sessions. Begin with `binary` |
//! | `driver`, `table`, `gateway` | one step of a session; all connections; the interface for the host |
//! | `client`, `in_flight`, `shared`, `host`, `port` | the state of one client and of all; what the host provides |
//! | `budget`, `reply_size`, [`buffers`], [`timers`], `stalls`, [`limits`] | memory and deadlines |
//! | [`access`], `rights`, `config_requests`, `redactor` | users; the rights that each request needs; who may change users and settings; what diagnostic output hides from a user |
//! | [`front`], `local_client` | how `synod-redis-front` adds the Redis ports; retries |
//! | [`monitor`], `cluster`, [`trace`], [`faults`] | metrics and status; questions to other nodes, and their joined answers; injected faults |
//! | [`page`], `sizes`, `common_headers` | the web UI; the memory of folders and keys; the date of HTTP responses |
//! | `traffic`, [`views`] | the recent requests and bytes of each client; the answers of `du` and `top` |
//! | [`config`], [`first_line`] | the node's settings; clients on the wrong port |
//!
//! Not here: Redis sessions (`synod-redis-front`), sockets, TLS and files (`synod-node`), the handshake of the binary port
//! and everything about peers ([`synod_engine::connections`]), and what requests do ([`synod_engine::machine`]).

#![recursion_limit = "256"] // `json!` with all the flags of a node
#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))] // these macros panic if the reader is gone

pub mod access;
pub mod buffers;
pub mod config;
pub mod faults;
pub mod first_line;
pub mod founding_flags;
pub mod front;
pub mod limits;
pub mod monitor;
pub mod page;
pub mod settings;
pub mod timers;
pub mod trace;
pub mod views;

mod audit;
mod budget;
mod client;
mod cluster;
mod common_headers;
mod config_requests;
mod context;
mod driver;
mod gateway;
mod host;
mod in_flight;
mod kept_replies;
mod local_client;
mod port;
mod protocols;
mod queue_prefix;
mod redactor;
mod reply_size;
mod rights;
mod session;
mod shared;
mod sizes;
mod stalls;
mod table;
#[cfg(any(test, feature = "testing"))]
#[doc(hidden)]
pub mod testing;
#[cfg(test)]
mod tests;
mod traffic;

pub use budget::{Budget, Held};
pub use gateway::{Gateway, Handover};
pub use host::{Action, Host, Node, SocketCounts, Transit};
pub use port::{NotLoopback, Port};
pub use protocols::api::{FIRST_TICKET_NUMBER, check_request as check_api_request};
pub use protocols::http::request as http;
