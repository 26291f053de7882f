//! A cluster on this machine: nodes as child processes on the loopback interface, for experiments, workloads and tests.
//!
//! * [`local`]: starts, kills and stops the processes, and reads their logs. [`run`]: `synod cluster`. [`torture`]:
//!   runs a workload while it injects faults, and checks the histories. [`temporary`]: free ports and a directory.
//!
//! The nodes end when their launcher does, even if it is killed: each one's standard input is a pipe from the launcher,
//! and it ends when the pipe closes.
//!
//! Torture covers what the simulator replaces, so it finds other bugs:
//!
//! | | `synod sim` | `synod cluster --torture` |
//! |---|---|---|
//! | nodes | the real engine, all in one thread | real `synodd` processes on loopback |
//! | network, disks, clocks | simulated | real |
//! | a seed determines | the whole run | the schedule of faults |
//! | checked | invariants, after every step | client histories and final states |

#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))] // they panic when nobody reads: see `console`

pub mod local;
pub mod run;
pub mod temporary;
pub mod torture;

pub use local::{LocalCluster, Options};
