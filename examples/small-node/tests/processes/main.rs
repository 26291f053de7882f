//! Tests of three real processes. Most talk to them as netcat does.

#![expect(clippy::unwrap_used, reason = "a failed step panics with its location")]

mod bad_input;
mod cluster;
mod disk;
mod leaders;
mod real_client;
mod usage;
