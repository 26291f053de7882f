//! Tools that put a Synod cluster under load, break it, and check what it did. A node runs none of this code.
//!
//! There are two ways to run a cluster here, and they find different bugs:
//!
//! | | [`sim`] | [`cluster`] |
//! |---|---|---|
//! | nodes | the real engine, all in one thread | real `synodd` processes on loopback |
//! | network, disks, clocks | simulated | real |
//! | a seed determines | the whole run | the schedule of faults |
//! | checked | invariants, after every step | client histories and final states |
//! | commands | `synod sim` | `synod cluster`, `synod cluster --torture` |
//!
//! # The simulator
//!
//! A simulated run is a queue of future events. Time jumps from one event to the next, so waiting costs nothing. One
//! seed decides the size of the cluster, what clients ask, how long each message takes, and when nodes crash, disks
//! fail or the network splits. At the end the faults stop, and the cluster must serve requests again.
//!
//! The checker does not trust the nodes. It watches what they write to disk and send, works out for itself which
//! entries are chosen, and compares every reply with its own model of the store.
//!
//! ```text
//! seed ─▶ plan of faults ─▶ world ─▶ checker ─▶ Report
//!                                       └─────▶ Violation ─▶ shrink ─▶ transcript, diagram
//! ```
//!
//! [`sim::run`] takes [`sim::Options`] and returns a [`sim::Report`] or the first [`sim::Violation`]. The same options
//! always give the same run, so a failure can be replayed, and then shrunk to a small run that still fails. A *lesson*
//! breaks one protocol rule on purpose, and the checker must notice. A test that
//! needs particular faults at particular moments uses a [`sim::Scenario`].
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
//! # Reading order
//!
//! 1. [`sim`]: `options`, `world`, `faults`, `checks`, then `shrink` and `lessons`.
//! 2. [`cluster`]: `local`, then `torture`.
//! 3. [`redis`]: the Redis clients of the simulator and of torture, and the checker of their replies.
//! 4. [`mermaid`] writes the sequence diagrams of the simulator and of `synod trace`.
//!
//! `docs/internals/testing.md` explains how to replay a seed and how to add a fault or a check.
//!
//! Not here: load and the history checker ([`synod_workload`]); the model checker, the files of the golden scripts and the fuzzers, which are in `tests/`.

#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))] // they panic when nobody reads: see `console`

pub mod cluster;
pub mod mermaid;
pub mod playground;
pub mod redis;
pub mod sim;
pub mod stage;
mod text;
