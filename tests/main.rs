//! All integration tests in one program: it is linked once, and tests that wait for real processes run at the same time
//! as those that compute. `cargo test --test all cluster::` runs the tests of one folder.

mod api;
mod cli;
mod cluster;
mod fuzz;
mod limits;
mod manual;
mod monitoring;
mod redis;
mod released;
mod security;
mod sim;

// Shared modules.
mod support;
