//! The client protocols.

#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))] // these macros panic if the reader is gone

pub mod access;
pub mod command;
pub mod redis;
pub mod text;
pub mod trace;
