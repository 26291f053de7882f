//! Workload scripts, load generation, histories and their linearizability checker.
//!
//! A workload runs a script of operations against a real cluster, and measures throughput and latency. It can also record a
//! *history*: the call and the reply of every operation, with their times. The checker then decides whether the history is
//! linearizable, that is, whether each operation could have taken effect at one instant between its call and its reply.
//! `docs/reference/workloads.md` defines the script language.
//!
//! * [`script`]: the language of scripts. [`presets`]: the scripts of `synod bench`. [`generator`]: keys and values.
//! * [`plan`]: the interpreter of a script, without I/O. [`runner`]: the event loop that carries out its actions.
//!   `summary`: the figures of a run; `series`: the figures for each second. `meter`: CPU time and memory.
//! * [`history`]: the format of histories. [`record`]: writes the history of a run. [`check`]: checks it for
//!   linearizability.
//! * [`redis`]: Redis clients and the checker of their replies, for the simulator and for torture.

#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))] // these macros panic if the reader is gone

pub mod check;
mod faults;
pub mod generator;
pub mod history;
mod meter;
pub mod plan;
pub mod presets;
pub mod record;
pub mod redis;
pub mod runner;
pub mod script;
mod series;
mod summary;
