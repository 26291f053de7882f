//! The Redis protocol, without I/O: bytes and outcomes of requests in, bytes and requests out.
//!
//! [`RedisFront`] plugs into the gateway as its [front](synod_gateway::front). The store does not depend on this package, so
//! a reader who does not come for Redis can skip it.
//!
//! * [`resp`]: bytes to requests. [`command`]: the commands that concern a connection or a node.
//! * `connection`: admission and retries for a connection of the Redis or the Sentinel port. `client_group`: requests that run together.
//! * [`session`]: one connection: its order, transactions, blocked command, subscriptions and settings.
//! * [`run`]: data commands as requests to the cluster. [`keyspace`]: commands on all keys, page by page.
//! * [`shared`]: what the connections of a node share: `waiters`, [`subscribers`], `trackers` and [`scripts`].
//! * `deliveries`: which popped jobs have reached their workers. `background_writer` confirms those, and returns the others.
//! * `sweeper`: when the leader frees the expired fields of hashes, also through `background_writer`.
//! * `count_table`, `count_exchange`: the numbers of subscribers, and how nodes keep each other informed of them.
//! * [`channels`], [`notifications`]: channel names and keyspace notifications. [`questions`]: what a node asks its peers.
//! * `clients`: the ids of connections, and which of them a CLIENT command concerns.
//! * [`sentinel`]: a view of the cluster for clients that ask a Sentinel for an address.
//! * `front`: what the gateway calls. `port`: the figures of the node, and when the ports are open. `limits`: timers.
//!
//! Not here: what data commands and scripts do ([`synod_redis`]); rights, memory limits and retries, which are the
//! same for all protocols ([`synod_gateway`]).

#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))] // these macros panic if the reader is gone

mod background_writer;
pub mod channels;
mod claims;
mod client_group;
mod clients;
pub mod command;
mod connection;
mod count_exchange;
mod count_table;
mod deliveries;
mod front;
pub mod keyspace;
mod limits;
pub mod notifications;
mod port;
pub mod questions;
mod request_memory;
pub mod resp;
pub mod run;
pub mod scripts;
pub mod sentinel;
pub mod session;
pub mod shared;
mod slow_log;
pub mod subscribers;
mod sweeper;
#[cfg(test)]
mod tests;
mod trackers;
mod waiters;

pub use port::RedisFront;
pub use synod_redis::lua::Clocks;
pub use synod_redis::{error, glob, number};
