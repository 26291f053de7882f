//! Workload scripts, load generation, histories and their linearizability checker.
//!
//! * [`script`]: the language of scripts. [`presets`]: the scripts of `synod bench`. [`generator`]: keys and values.
//! * [`plan`]: the interpreter of a script, without I/O. [`runner`]: the event loop that carries out its actions.
//!   `summary`: the figures of a run; `series`: the figures for each second. `meter`: CPU time and memory.
//! * [`history`]: the format of histories. [`record`]: writes the history of a run. [`check`]: checks it for
//!   linearizability.

pub mod check;
mod faults;
pub mod generator;
pub mod history;
mod meter;
pub mod plan;
pub mod presets;
mod progress;
pub mod record;
pub mod runner;
pub mod script;
mod series;
mod summary;
