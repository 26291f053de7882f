//! The simulator: whole clusters in one thread, with simulated time, network, disks and clients, all drawn from one
//! seed.
//!
//! ```text
//! seed ─▶ plan of faults ─▶ world ─▶ checker ─▶ Report
//!                                       └─────▶ Violation ─▶ shrink ─▶ transcript, diagram
//! ```
//!
//! A run is a queue of future events. Time jumps from one event to the next, so waiting costs nothing. The seed decides
//! the size of the cluster, what clients ask, how long each message takes, and when nodes crash, disks fail or the
//! network splits. At the end the faults stop, and the cluster must serve requests again.
//!
//! [`run`] takes [`Options`] and returns a [`Report`] or the first [`Violation`], which can be replayed and shrunk. Read
//! `options`, `world`, `faults` and `checks` first, then `shrink` and `lessons`.
//!
//! It runs the real code of a node: the [`Turn`](synod_engine::turn::Turn), the gateway, the machine, the log and its recovery over a
//! [`SimDisk`](synod_engine::storage::sim::SimDisk), and the client's state machine. Only sockets, files and clocks are
//! replaced. TigerBeetle's VOPR and FoundationDB's simulation are the models. Invariants:
//! * *A seed is a run.* No clock, thread or address order influences a run. The digest over all events is the same in
//!   every run and every build.
//! * *Faults are realistic.* Everything that the simulator does to a cluster could happen in production, so every
//!   violation is a defect.
//! * *Checks are independent.* The checker (`checks`) uses only what is written to disks and sent over the network.
//!   It works out for itself which entries are chosen, and compares every reply with its own model of the store.
//!
//! | module | contents |
//! |---|---|
//! | [`world`], [`queue`] | the event loop, and its future events |
//! | [`options`], [`prng`] | what a run is given, and the random streams of its seed |
//! | `cluster` | the nodes and their connections, on which everything else acts |
//! | `node` | one node with its disk, clock, memory and sockets |
//! | `network` | loss, delay and cuts |
//! | `thresholds` | the sizes that a seed lowers, so that small data takes the paths of large data, and how often it does |
//! | `clients` | the clients of all ports, and the operations that they draw |
//! | `operator`, `administrator` | changes of members and leaders, and of users and settings |
//! | `faults` | the kinds of faults, their schedule and their effects |
//! | `ending` | the last phases of a run: faults end, and every request must be served |
//! | `service` | one of them: a healthy cluster meets refusals and scaled-down limits, and must serve ordinary requests |
//! | `checks` | what must hold after each step |
//! | `shared` | the checker, counters and transcript that all parts write to |
//! | [`report`] | the result of a run, and its story as text or as a diagram |
//! | [`cache`], `joining` | runs with a cache, and with `--join` and one `synod init` |
//! | [`salvage`] | runs whose disks are salvaged at random moments |
//! | [`founding`] | runs with several `synod init` commands, in which any disks are lost |
//! | [`scenario`] | a cluster whose faults a test chooses |
//! | [`searches`] | scenarios that a seed draws: who leads, with and without a sick node; full disks |
//! | [`shrink`], [`lessons`] | small failing runs, and rules that are broken on purpose |
//!
//! Every link, client and fault has its own random stream, so removing one does not disturb the others. That makes
//! shrinking possible. Some runs change the members or upgrade the nodes, some have Redis or HTTP clients, one in eight
//! evicts from a cache, and half have entries so small that many writes are chains. `synod sim --help` lists the flags
//! that force each choice.
//!
//! `docs/internals/testing.md` explains how to replay a seed, and `docs/internals/extending.md` how to add a check.
//!
//! The simulator leaves these cases out:
//!
//! * It does not use the Sentinel port. Its subscribers meet faults only in `tests/sim/pubsub.rs`, one at a time, and
//!   none during a change of members.
//! * It never fills the table of client records. Its healthy links have a bandwidth, and its clients block in pops, only
//!   in the service phase.
//! * It sends the requests of `synod export` and `synod import`, but does not run these commands or their JSON.
//! * Wrong `--cluster` lists and two processes with the same id are tested by scenarios instead.
//!
//! Not here: threads, flags and printing (`cli::sim`); real processes and scripted runs (`synod_lab`).

#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))] // these macros panic if the reader is gone

mod administrator;
pub mod cache;
mod checks;
mod clients;
mod cluster;
mod ending;
mod faults;
pub mod founding;
mod joining;
pub mod lessons;
mod network;
mod node;
mod operator;
pub mod options;
pub mod prng;
pub mod queue;
pub mod report;
pub mod salvage;
pub mod scenario;
pub mod searches;
mod service;
mod shared;
pub mod shrink;
mod thresholds;
pub mod world;

pub use clients::client;
pub use faults::disk_loss::foreign_backup::{plant_foreign_data, restore_foreign_backup};
pub use faults::{Fault, FaultSet, plan};
pub use network::Host;
pub use options::Options;
pub use report::transcript::{Line, LineKind, Transcript, Transit};
pub use report::{Report, Violation, narrate, text};
pub use scenario::Scenario;
pub use service::service_events;
pub use thresholds::has_lowered_thresholds;

use std::any::Any;
use std::panic::{self, AssertUnwindSafe};

/// The rule that a panic of the code under test violates.
pub const PANIC: &str = "panic";

/// Runs the world of one seed to its end. `transcript` keeps the last lines, also if the code under test panics.
pub fn run(options: &Options, transcript: &Transcript) -> Result<Report, Violation> {
    world::World::new(options, transcript.clone()).run()
}

/// [`run`], with a panic of the code under test reported as a violation.
pub fn attempt(options: &Options, transcript: &Transcript) -> Result<Report, Violation> {
    let ran = panic::catch_unwind(AssertUnwindSafe(|| run(options, transcript)));
    ran.unwrap_or_else(|panicked| {
        let violation = Violation { rule: PANIC, text: text_of(panicked.as_ref()) };
        let at = transcript.summary().until;
        transcript.push(at, || LineKind::Violation { text: violation.to_string() });
        Err(violation)
    })
}

/// The message of a panic.
pub fn text_of(panicked: &(dyn Any + Send)) -> String {
    let text =
        panicked.downcast_ref::<String>().map(String::as_str).or_else(|| panicked.downcast_ref::<&str>().copied());
    text.unwrap_or("without text").into()
}
