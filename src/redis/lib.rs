//! Redis commands and scripts, as programs that run on a [`View`](synod_engine::program::View) of the store.
//!
//! The Redis front turns a connection's requests into a [`program::Program`]. If it may write, the leader runs it with the
//! [`Executor`], and the log holds only its effects and its reply. A read-only program runs at the client's node. Each
//! command is written once, as a function of a [`context::CommandContext`] and its arguments, and serves plain requests,
//! transactions and scripts alike.
//!
//! # Reading order
//!
//! 1. [`program`]: units, their outcomes, and the encoding of both. [`executor`] runs them, with the node's [`options`].
//!    With [`encoded`], the Redis front writes units and reads outcomes in place. Traces keep an [`excerpt`].
//! 2. [`context`]: what a command can do. It applies the [`database`] prefix, the user's [`rights`] and the budget.
//! 3. [`spec`] describes a command, [`table`] finds it, and `commands` implements it, with one module for each type.
//!    [`lua`] runs scripts.
//! 4. [`layout`]: how each type is stored in an ordered map. This is a data format. [`dump`] hides it from `export` and
//!    `import`, and [`rdb`] reads and writes values in the format of Redis. A [`leader_load`] is a step of `import`.
//! 5. [`reply`], [`error`], [`event`], [`number`] and [`glob`]: replies, error texts, keyspace notifications, numbers and
//!    patterns, all as in the version of Redis that [`info`] names. `items` builds the replies that have many elements.
//!
//! Not here: connections, MULTI queues, waiting and subscriptions (`synod-redis-front`); the overlay and the log
//! (`synod-engine`).

#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))] // these macros panic if the reader is gone

mod commands;
pub mod context;
mod cursors;
pub mod database;
pub mod dump;
pub mod encoded;
pub mod error;
pub mod event;
pub mod excerpt;
pub mod executor;
pub mod glob;
pub mod info;
mod items;
pub mod key_cursors;
pub mod layout;
pub mod leader_load;
pub mod lua;
pub mod number;
pub mod options;
mod prefetch;
pub mod program;
pub mod rdb;
pub mod reply;
pub mod rights;
pub mod scan_credit;
pub mod slow_log;
pub mod spec;
pub mod subscribers;
pub mod table;
#[cfg(any(test, feature = "testing"))]
#[doc(hidden)]
pub mod testing;
#[cfg(test)]
mod tests;
pub mod tracking;
pub mod value;

pub use commands::expiry::DATE_MS_MAX;
pub use commands::hashes::sweep;
pub use commands::keyspace::{ScanOptions, check_flush};
pub use commands::receipts;
pub use executor::Executor;
