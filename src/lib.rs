//! Synod: a replicated key-value store on Multi-Paxos.
//!
//! `synod_core` (`src/core`) is the store: a node and its client. `synod_lab` (`src/lab`) has the test tools:
//! simulator, load generator, checker and local clusters. This crate re-exports both and adds the `synod` command
//! (`cli`). A program uses [`client`], and can leave out the rest: without the default feature `server`, only the client
//! and the types in its signatures are compiled.
//!
#![doc = include_str!("core/client/example.md")]
#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))] // these macros panic if the reader is gone: see `console`

#[cfg(feature = "server")]
pub mod cli;

#[cfg(feature = "server")]
use synod_core::platform;
#[cfg(feature = "tls")]
pub use synod_core::tls;
#[cfg(feature = "server")]
pub use synod_core::{
    access, certs, command, console, environment, machine, node, process, redis, storage, text, trace, units, version,
};
pub use synod_core::{client, kv, paxos, rules, time, wire};
#[cfg(feature = "server")]
pub use synod_lab::{cluster, sim, workload};
