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
//! | `world`, `ending` | the event loop, and a run to its end |
//! | `cluster`, `node_events`, `connections` | the nodes and their network, on which everything else acts |
//! | `setup`, `shared` | what a seed draws of them; the checker, counters and transcript that all parts write to |
//! | `thresholds` | the sizes that a seed lowers, so that small data takes the paths of large data, and how often it does |
//! | `node`, `env`, `clock` | one node with its disk, environment and clock |
//! | `heap` | its real memory |
//! | `sockets`, `gateway` | its connections with peers, and with clients |
//! | `clients` | all kinds of clients, each with its own state |
//! | `library`, `client`, `operations` | clients of the binary port; one of them, and what it asks for |
//! | `lanes`, `watchers`, `lockers` | those that run operations, watch a range, or take turns at a lock |
//! | `caller` | one whose operations the service phase chooses |
//! | `leases`, `loads` | operations on leases, and imports of lists |
//! | [`cache`] | runs with `--evict` |
//! | `redis_clients`, `http_clients` | clients on the Redis port, and of the HTTP API |
//! | [`redis`] | what Redis clients send, and the checker of their replies; torture uses them, too |
//! | `gap` | a fault that loses the entry before the effects of a program |
//! | `users` | clients as users whose rights change |
//! | `operator` | changes of members and leaders |
//! | `joining` | nodes with `--join`, and one `synod init` |
//! | `network` | loss, delay and cuts |
//! | `queue` | future events |
//! | `faults`, `plan`, `nemesis`, `disk_loss` | the kinds of faults, their schedule and their effects |
//! | `liveness` | the end of a run: faults end, and every request must be served |
//! | `service` | after that: a healthy cluster meets refusals and scaled-down limits, and must serve ordinary requests |
//! | `dead_minority` | last: the members change while a minority stays dead |
//! | `checks` | what must hold after each step |
//! | [`report`], `transcript`, [`narrate`], `mermaid` | the result of a run, and its story |
//! | [`text`], [`diagram`] | requests and replies as text, and Mermaid's syntax; other tools use them, too |
//! | [`scenario`] | a cluster whose faults a test chooses |
//! | [`salvage`] | runs whose disks are salvaged at random moments |
//! | [`founding`] | runs with several `synod init` commands, in which any disks are lost |
//! | [`shrink`], [`lessons`] | small failing runs, and rules that are broken on purpose |
//!
//! `docs/internals/testing.md` explains how to replay a seed, and `docs/internals/extending.md` how to add a fault or a check.
//!
//! Not here: threads, flags and printing (`cli::sim`); real processes and scripted runs (`synod_lab`).

#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))] // these macros panic if the reader is gone

mod bad_hello;
pub mod cache;
mod caller;
mod checks;
pub mod client;
mod clients;
mod clock;
mod cluster;
mod connections;
mod dead_minority;
pub mod diagram;
mod disk_loss;
mod ending;
mod env;
mod faults;
pub mod founding;
mod gap;
mod gateway;
mod heap;
mod http_clients;
mod joining;
mod lanes;
mod late_writes;
mod leases;
pub mod lessons;
mod library;
mod liveness;
mod loads;
mod lockers;
mod mermaid;
pub mod narrate;
mod nemesis;
mod network;
mod node;
mod node_events;
mod operations;
mod operator;
pub mod options;
pub mod plan;
pub mod prng;
pub mod queue;
pub mod redis;
mod redis_clients;
pub mod report;
pub mod salvage;
pub mod scenario;
mod service;
mod setup;
mod shared;
pub mod shrink;
mod sockets;
mod syncs;
pub mod text;
mod thresholds;
mod transcript;
mod users;
mod watchers;
pub mod world;

pub use disk_loss::foreign_backup::restore_foreign_backup;
pub use faults::{Fault, FaultSet};
pub use network::Host;
pub use options::Options;
pub use redis::CLIENTS_MAX as REDIS_CLIENTS_MAX;
pub use report::{Report, Violation};
pub use scenario::Scenario;
pub use service::service_events;
pub use thresholds::has_lowered_thresholds;
pub use transcript::{Line, LineKind, Transcript, Transit};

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
