//! The benchmarks of docs/reference/performance.md: clusters of real processes, beside other stores.
//!
//! Each entry of [`TABLES`] starts its subjects and describes its rows. `driver` measures the rows, prints them and saves
//! them. Run `make bench TABLES="…"`.
//!
//! `BUILT=DIR` measures another `synodd`, and `FLAGS` is passed to every node. Each table saves the figures of all
//! rounds as `target/figures/TABLE.json`. Some examples:
//!
//! ```sh
//! make bench TABLES=disks ETCD=etcd SYNCS="2 10" LOADS="w4 r1+w8"
//! make bench TABLES=disks STORES=older SYNOD_RELEASE_DIR=DIR    # against another build
//! make bench MIXES="put ycsb-a" NODES="3 5" SIZES="16 4096"     # any preset of `synod bench`
//! ```

mod archive;
mod background;
mod cache;
mod cluster;
mod command_loads;
mod compare;
mod conditions;
mod counted_deletes;
mod counted_loads;
mod distance;
mod driver;
mod etcd;
mod event_loops;
mod every_command;
mod failover;
mod figure;
mod flush;
mod generator;
mod instructions;
mod large_store;
mod leader_kill;
mod libraries;
mod lockstep;
mod mass_expiry;
mod matrix;
mod queues;
mod redis;
mod redis_server;
mod restart;
mod scaled_loads;
mod sentinel;
mod settings;
mod sick_leader;
mod size;
#[expect(clippy::unwrap_used, reason = "a failed step panics with its location")]
#[path = "../../tests/support/mod.rs"]
mod support;

use clap::{CommandFactory, FromArgMatches};
use driver::Driver;
use settings::Settings;
use support::now;

/// A name, what the table measures, and the function that does it.
type Table = (&'static str, &'static str, fn(&Settings, &mut Driver));

const TABLES: &[Table] = &[
    ("matrix", "mixes by clients, pipelines, value sizes and nodes", matrix::matrix),
    ("disks", "Synod, etcd and Redis with fast and slow disks; needs strace", compare::disks),
    (
        "libraries",
        "puts, gets, lists, watches and locks in the Go libraries of Synod and etcd; needs Go",
        libraries::libraries,
    ),
    ("event-loops", "puts and gets in asyncio and Node.js, beside etcd; needs Python, npm", event_loops::event_loops),
    ("links", "Synod and etcd with long links between their nodes", compare::links),
    ("distance", "import, export and other bulk transfers over long and thin links", distance::distance),
    ("slow-leader", "the put rate after the leader's disk has become slow", compare::slow_leader),
    ("sick-leader", "writes that get done under a sick leader, beside etcd; needs root, nft", sick_leader::sick_leader),
    ("failover", "time without writes when a node is killed or stopped", failover::failover),
    ("leader-kill", "time from the leader's kill to one client's next write, beside etcd", leader_kill::leader_kill),
    ("queues", "writes and jobs that a failover loses, beside Redis with Sentinel; needs Sidekiq", queues::queues),
    ("members", "time without writes in a change of members or a leader transfer", failover::members),
    ("redis", "seven commands on one and three nodes, beside Redis; needs redis-benchmark", redis::commands),
    ("three-copies", "writes beside a Redis primary with two replicas; needs redis-benchmark", redis::three_copies),
    ("every-command", "CPU time of each Redis command at three sizes; needs Redis 8.4", every_command::every_command),
    ("follower", "a follower's CPU time for writes of many elements; needs redis-benchmark", redis::follower),
    ("hot-key", "a Redis transaction and INCR on one key", redis::hot_key),
    ("bullmq", "BullMQ jobs beside Redis; needs Node.js", redis::bullmq),
    ("archive", "writes beside an archiver, its gaps, and the replay of ten times the log", archive::archive),
    ("cache", "hit rate with --evict beside Redis, and the write rate; needs redis-benchmark", cache::cache),
    ("memory", "memory of keys and elements, beside Redis", size::memory),
    ("mass-expiry", "how long writes wait while a million keys or hash fields expire", mass_expiry::mass_expiry),
    ("flush", "the reply time of FLUSHDB with millions of keys, and how long other writes wait", flush::flush),
    ("growth", "CPU time of commands on ten times the data; needs redis-benchmark", size::growth),
    ("restart", "the time to start again after steady overwrites, beside Redis", restart::restart),
    ("large-store", "memory, rates, pauses and restarts with ten million keys; needs 12 GiB", large_store::large_store),
    ("instructions", "instructions and system calls per operation; needs valgrind, strace", instructions::instructions),
    ("cost", "instructions per operation, against benches/instructions.txt; needs valgrind", instructions::cost),
];

fn main() {
    let list: String = TABLES.iter().map(|(name, about, _)| format!("\n  {name:14}{about}")).collect();
    let mut command = Settings::command().after_help(format!("Tables:{list}"));
    let settings = Settings::from_arg_matches(&command.get_matches_mut()).unwrap_or_else(|error| error.exit());
    let find = |name: &String| {
        TABLES.iter().find(|table| table.0 == name).unwrap_or_else(|| {
            let _ = command.print_help();
            std::process::exit(if name == "help" { 0 } else { 2 })
        })
    };
    let tables: Vec<&Table> = settings.tables.iter().map(find).collect();
    let mut driver = Driver::new(&settings.figures);
    for (name, about, run) in tables {
        driver.table(name, about, |driver| run(&settings, driver));
    }
}
