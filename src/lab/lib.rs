//! Simulated Synod clusters to play with and to learn from. Neither a node nor `synod` contains this code.
//!
//! On the [`stage`], a script decides each delivery, timeout and crash of a small cluster. Tests compare its output with a
//! recording (*golden scripts*). The [`playground`] lets a learner write such a script by clicking, and
//! `synod lesson` plays one for each broken rule. [`commands`] is the program `synod-lab`, which also runs [`synod_sim`].
//!
//! Not here: clusters of real processes (`synod-cluster`); load and the history checker ([`synod_workload`]); the model
//! checker, the files of the golden scripts and the fuzzers, which are in `tests/`.

#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))] // they panic when nobody reads: see `console`

pub mod commands;
pub mod playground;
pub mod stage;
