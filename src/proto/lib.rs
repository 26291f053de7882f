//! What clients and nodes say to each other.

#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))] // these macros panic if the reader is gone

pub mod kv;
pub mod name;
pub mod units;
pub mod wire;
