//! The protocol of Redis, so that its clients work with this store. No I/O: bytes and replies of the node in, bytes and
//! requests out.
//!
//! * [`resp`]: bytes to requests, and replies to bytes.
//! * [`command`]: requests to typed commands, by one table of all commands.
//! * [`run`]: runs commands on the keys that they name: as one transaction, or on a copy of the keys that a conditional
//!   transaction writes back. [`keyspace`]: commands on all keys.
//! * [`session`]: one connection: its order, transactions, watches and settings.
//! * [`channels`]: changes of keys as messages of channels.
//! * [`scripts`]: the scripts of lock libraries, which are recognised and not interpreted.
//! * [`sentinel`]: a view of the cluster for clients that ask a Sentinel for an address.
//! * `port`: what all connections share, and when the ports are open.
//! * [`error`]: the errors that clients recognise. [`number`], [`glob`]: numbers and patterns as Redis reads them.
//!
//! Not here: admission, retries and the connection itself (`protocols::redis`).

pub mod channels;
pub mod command;
pub mod error;
pub mod glob;
pub mod keyspace;
pub mod number;
pub(crate) mod port;
pub mod resp;
pub mod run;
pub mod scripts;
pub mod sentinel;
pub mod session;
