//! Tools that put a Synod cluster under load, break it, and check what it did. A node runs none of this code.
//!
//! Local clusters find other bugs than the simulator:
//!
//! | | [`synod_sim`] | [`cluster`] |
//! |---|---|---|
//! | nodes | the real engine, all in one thread | real `synodd` processes on loopback |
//! | network, disks, clocks | simulated | real |
//! | a seed determines | the whole run | the schedule of faults |
//! | checked | invariants, after every step | client histories and final states |
//! | commands | `synod sim` | `synod cluster`, `synod cluster --torture` |
//!
//! # Local clusters
//!
//! [`cluster`] starts nodes as child processes, which exit when their launcher does. *Torture* runs a workload on such
//! a cluster while it kills, pauses, partitions and slows the nodes. It covers what the simulator replaces: sockets,
//! signals and the file system.
//!
//! # The stage and the playground
//!
//! On the [`stage`], a script decides each delivery, timeout and crash of a small cluster. Tests compare its output with a
//! recording (*golden scripts*). The [`playground`] lets a learner write such a script by clicking, and
//! `synod lesson` plays one for each broken rule.
//!
//! Not here: load and the history checker ([`synod_workload`]); the model checker, the files of the golden scripts and the fuzzers, which are in `tests/`.

#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))] // they panic when nobody reads: see `console`

pub mod cluster;
pub mod playground;
pub mod stage;
