//! A cluster on this machine: nodes as child processes on the loopback interface, for experiments, workloads and tests.
//!
//! * [`local`]: starts, kills and stops the processes, and reads their logs. [`run`]: `synod cluster`. [`torture`]:
//!   runs a workload while it injects faults, and checks the histories. [`temporary`]: free ports and a directory.
//!
//! The nodes end when their launcher does, even if it is killed: each one's standard input is a pipe from the launcher,
//! and it ends when the pipe closes.

pub mod local;
pub mod run;
pub mod temporary;
pub mod torture;

pub use local::{LocalCluster, Options};
