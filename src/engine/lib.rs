//! One node without sockets.

#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))] // these macros panic if the reader is gone

pub mod connections;
pub mod damage;
pub mod env;
pub mod event;
pub mod fatal;
pub mod input;
pub mod kv;
pub mod limits;
pub mod machine;
pub mod recover;
pub mod scrub;
pub mod snapshots;
pub mod storage;
pub mod turn;
pub mod version;
