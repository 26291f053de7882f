//! The benchmarks of docs/reference/performance.md: clusters of real processes, beside other stores or the limits of
//! this machine.
//!
//! Each entry of [`TABLES`] starts its subjects and describes its rows. `driver` measures the rows, prints them and saves
//! them. Run `make bench TABLES="…"`. Not here: benchmarks of single components (micro.rs).

mod background;
mod cluster;
mod compare;
mod conditions;
mod counted_loads;
mod driver;
mod etcd;
mod failover;
mod figure;
mod generator;
mod hold;
mod http;
mod instructions;
mod large_units;
mod leases;
mod lockstep;
mod matrix;
mod net;
mod overhead;
mod overload;
mod queues;
mod redis;
mod redis_server;
mod reference;
mod scale;
mod scaled_loads;
mod scan;
mod sentinel;
mod servers;
mod settings;
#[path = "../../tests/support/mod.rs"]
mod support;

use clap::{CommandFactory, FromArgMatches};
use driver::Driver;
use settings::Settings;
use support::now;

/// A name, what the table measures, and the function that does it.
type Table = (&'static str, &'static str, fn(&Settings, &mut Driver));

const TABLES: &[Table] = &[
    ("matrix", "mixes by clients, pipelines, value sizes and nodes, beside a bare replication loop", matrix::matrix),
    ("references", "the targets against an echo server and a bare replication loop", matrix::references),
    ("limits", "this machine alone: disk, echo, bare replication", matrix::limits),
    ("disks", "Synod, etcd and Redis with fast and slow disks; needs strace", compare::disks),
    ("links", "Synod and etcd with long links between their nodes", compare::links),
    ("slow-leader", "the put rate after the leader's disk has become slow", compare::slow_leader),
    ("failover", "time without writes when a node is killed or stopped", failover::failover),
    ("queues", "writes and jobs that a failover loses, beside Redis with Sentinel; needs Sidekiq", queues::queues),
    ("members", "time without writes in a change of members or a leader transfer", failover::members),
    ("leases", "leases that are lost while leaders are killed", leases::leases),
    ("tls", "the cost of TLS", overhead::tls),
    ("history", "the cost of keeping old values", overhead::history),
    ("page", "the cost of an open web UI", overhead::page),
    ("watch", "the cost of idle watches, and the delay of a change at many watches", overhead::watch),
    ("scan", "a scan during writes, beside etcd", scan::scan),
    ("http", "the HTTP API beside etcd's JSON gateway; needs wrk", http::http),
    ("redis", "seven commands on one and three nodes, beside Redis; needs redis-benchmark", redis::commands),
    ("growth", "writes to a collection of ten million elements, beside one of a million", redis::growth),
    ("redis-types", "commands of collections, and a script, beside Redis", redis::types),
    ("hot-key", "a Redis transaction and INCR on one key", redis::hot_key),
    ("bullmq", "BullMQ jobs beside Redis; needs Node.js", redis::bullmq),
    ("redis-memory", "memory of collections beside Redis", redis::memory),
    ("stalls", "the longest PING beside a very large sorted set", redis::stalls),
    ("large-units", "a bystander's longest wait beside a large Redis script or transaction", large_units::large_units),
    ("keys", "speed, memory and restart time by the number of keys", scale::keys),
    ("memory", "memory per key and per TTL", scale::memory),
    ("snapshots", "snapshots, a restart and a disk replacement with large data", scale::snapshots),
    ("expiry", "keys that all expire within one second", scale::expiry),
    ("overload", "twice the load that a cluster can take", overload::overload),
    ("hold", "peak memory with all queues full, against the sum of their bounds", hold::hold),
    ("instructions", "instructions and system calls per operation; needs valgrind, strace", instructions::instructions),
    ("cost", "instructions per operation, against benches/instructions.txt; needs valgrind", instructions::cost),
];

fn main() {
    let list: String = TABLES.iter().map(|(name, about, _)| format!("\n  {name:14}{about}")).collect();
    let mut command = Settings::command().after_help(format!("Tables:{list}"));
    let settings = Settings::from_arg_matches(&command.get_matches_mut()).unwrap_or_else(|error| error.exit());
    if !settings.serve.is_empty() {
        return servers::serve(&settings.serve);
    }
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
