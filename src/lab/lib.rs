//! The laboratory of Synod: tools that load, break and check a store. No node runs any of this.
//!
//! * [`sim`]: whole clusters in one thread, with simulated time, network, disks and clients, from one seed.
//! * [`workload`]: scripts, load, histories and their checking.
//! * [`cluster`]: a cluster of processes on this machine, to play with, to test, and to break.

#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))] // they panic when nobody reads: see `console`

pub mod cluster;
pub mod mermaid;
pub mod sim;
pub mod workload;
