//! Benchmarks of docs/performance.md: clusters of real processes, compared with the limits of this machine.
//!
//! Measurements at different times are not comparable, so each one is stated as a ratio to a reference that was
//! measured immediately before and after it. References are an echo server, and a bare replication loop with fdatasync
//! but without Paxos.
//!
//! * `matrix`: a table of mixes, clients, pipelines and value sizes. `plot`: throughput against latency, as SVG.
//! * `targets`: the target ratios, measured in pairs. `failover`: a leader killed or terminated, a follower killed.
//! * `memory`: growth by a million keys. `scale`: by keys, connections, nodes and sizes. `limits`: the references
//!   alone.
//! * `overload`: twice the load that a cluster can serve. `hold`: peak memory compared with the sum of its bounds.
//! * `release`: an older build under the same loads. `compare`: Synod, etcd and Redis, by disk and distance.
//! * `instructions`: instructions and system calls per operation.
//! * `members`: the stall of a change of members or of the leader.
//! * `scan`: many keys read beside writes, also from etcd. `one_put`: a process for each put, against an older build.
//! * `watch`: watches beside puts. `expiry`: many keys that expire together. `leases`: renewals across failovers.
//! * `tls`: what encryption costs. `page`: what an open page costs. `redis`: clients of Redis, also at its own server.
//! * `redis-types`: the same for collections, scripts and transactions. `http`: the JSON API beside etcd's.
//! * `disk`: snapshots of large data, and a node that receives one. `chart`: draws charts.
//!
//! Run them with `make bench…`. Not here: benchmarks of single components (micro.rs).

mod chart;
mod compare;
mod conditions;
mod disk;
mod etcd;
mod expiry;
mod failover;
mod figure;
mod generator;
mod hold;
mod http;
mod instructions;
mod leases;
mod lockstep;
mod machine;
mod matrix;
mod members;
mod memory;
mod net;
mod one_put;
mod overload;
mod page;
mod plot;
mod redis;
mod redis_server;
mod redis_types;
mod reference;
mod release;
mod scale;
mod scan;
mod servers;
mod stores;
mod subject;
#[path = "../../tests/support/mod.rs"]
mod support;
mod targets;
mod tls;
mod watch;

use clap::{Parser, Subcommand};
use std::time::Instant;

/// Benchmarks clusters of real processes, and compares them with the limits of this machine
#[derive(Parser)]
struct Cli {
    #[command(subcommand)]
    command: Command,
    /// Cargo passes this flag to every benchmark
    #[arg(long, hide = true, global = true)]
    bench: bool,
}

#[derive(Subcommand)]
enum Command {
    /// Mixes, clients, pipelines and value sizes against the bare replication loop
    Matrix(matrix::Args),
    /// The target ratios, each measured in pairs with its reference
    Targets(targets::Args),
    /// Throughput against latency, as SVG
    Plot(plot::Args),
    /// A leader killed or terminated under load, a follower killed and restarted
    Failover(failover::Args),
    /// Leader transfers and changes of members under load
    Members(members::Args),
    /// Snapshots of large data: turns, directories, memory, a new disk, a restart
    Disk(disk::Args),
    /// Growth of resident memory by keys
    Memory(memory::Args),
    /// Throughput, memory and start time by keys, connections, nodes and value sizes
    Scale(scale::Args),
    /// Twice the load that a cluster can serve, for a minute
    Overload(overload::Args),
    /// A scan of a million keys beside writes, and the same pages from etcd
    Scan(scan::Args),
    /// Quiet watches beside puts, and the delay of a change at many watches
    Watch(watch::Args),
    /// Puts, gets, failovers and connecting clients, in plain text and with TLS by turns
    Tls(tls::Args),
    /// Puts beside a reader of the page's traces, by turns with and without it
    Page(page::Args),
    /// Redis collections, scripts and transactions: speed, memory and stalls
    RedisTypes(redis_types::Args),
    /// Clients of Redis, by turns at three nodes and at a server of Redis that syncs every write
    Redis(redis::Args),
    /// The HTTP API and etcd's JSON gateway in turn, by wrk
    Http(http::Args),
    /// Synod, etcd and Redis in turn, with slow disks and long links; a slow leader; failover
    Compare(compare::Args),
    /// Instructions and system calls per put and get, whatever else the machine does
    Instructions(instructions::Args),
    /// Many keys that expire within one second
    Expiry(expiry::Args),
    /// Many leases that are renewed while leaders are killed
    Leases(leases::Args),
    /// This build and an older one by turns, under the loads of the targets
    Release(release::Args),
    /// A process for each put on slow disks, this build and an older one by turns
    OnePut(one_put::Args),
    /// Peak memory of a node with all bounded resources exhausted, compared with the sum of the bounds
    Hold(hold::Args),
    /// The limits of this machine: disk, echo, bare replication
    Limits(subject::Spans),
    /// A process of the references
    #[command(hide = true)]
    Serve { role: String, log: Option<String>, followers: Vec<u16> },
}

fn main() {
    match Cli::parse().command {
        Command::Matrix(args) => matrix::run(&args),
        Command::Targets(args) => targets::run(&args),
        Command::Plot(args) => plot::run(&args),
        Command::Failover(args) => failover::run(&args),
        Command::Members(args) => members::run(&args),
        Command::Disk(args) => disk::run(&args),
        Command::Memory(args) => memory::run(&args),
        Command::Scale(args) => scale::run(&args),
        Command::Overload(args) => overload::run(&args),
        Command::Scan(args) => scan::run(&args),
        Command::Watch(args) => watch::run(&args),
        Command::RedisTypes(args) => redis_types::run(&args),
        Command::Redis(args) => redis::run(&args),
        Command::Http(args) => http::run(&args),
        Command::Compare(args) => compare::run(&args),
        Command::Instructions(args) => instructions::run(&args),
        Command::Expiry(args) => expiry::run(&args),
        Command::Leases(args) => leases::run(&args),
        Command::Page(args) => page::run(&args),
        Command::Tls(args) => tls::run(&args),
        Command::Release(args) => release::run(&args),
        Command::OnePut(args) => one_put::run(&args),
        Command::Hold(args) => hold::run(&args),
        Command::Limits(spans) => machine::limits(spans),
        Command::Serve { role, log, followers } => {
            let log = log.unwrap_or_default();
            match role.as_str() {
                "echo" => servers::echo(),
                "follower" => servers::follower(&log),
                "leader" => servers::leader(&log, &followers),
                _ => panic!("no server is called {role}"),
            }
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "a benchmark measures real time")]
fn now() -> Instant {
    Instant::now()
}
