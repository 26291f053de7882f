//! A whole replicated key-value store on `synod-paxos`, with one thread, one port and one file.
//!
//! A write is acknowledged once a majority has synced it, reads are linearizable, and a retried write runs once.
//! `README.md` has the reading order, and says what is left out. This file has the event loop.

mod binary;
mod cluster;
mod connection;
mod frame;
mod network;
mod node;
mod request;
mod retries;
mod store;
mod text;
mod wal;

use clap::Parser;
use cluster::Cluster;
use network::{Input, Network};
use node::Node;
use request::Outcome;
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Write};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::LazyLock;
use std::time::{Duration, Instant, UNIX_EPOCH};
use synod_paxos::time::{Time, earliest};
use wal::Wal;

/// One node of a small replicated key-value store. RUST_LOG=debug shows the messages of Paxos
#[derive(Parser)]
struct Flags {
    /// The addresses of all nodes, in the same order on each
    #[arg(long, required = true, value_delimiter = ',', value_name = "IP:PORT,...")]
    cluster: Vec<SocketAddr>,
    /// The position of this node in --cluster, from 1
    #[arg(long)]
    id: u16,
    /// The directory of this node's log. It is initialized if it has none
    #[arg(long)]
    dir: PathBuf,
    /// Let the acceptor fail at random, after this many milliseconds on average. It restarts after a third of that
    #[arg(long, value_name = "MS", value_parser = clap::value_parser!(u32).range(1..))]
    acceptor_failures: Option<u32>,
}

fn main() -> ExitCode {
    let flags = Flags::parse();
    let id = flags.id;
    env_logger::Builder::from_env(env_logger::Env::default().default_filter_or("info"))
        .format(move |out, line| {
            let ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis();
            let time = format!("{:02}:{:02}.{:03}", ms / 60_000 % 60, ms / 1000 % 60, ms % 1000);
            writeln!(out, "{time} {:5} n{id} {}", line.level(), line.args())
        })
        .init();

    if let Err(error) = run(flags) {
        log::error!("{error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

fn run(flags: Flags) -> io::Result<()> {
    let mut cluster = Cluster::new(flags.id, flags.cluster)?;
    let mut wal = Wal::open(&flags.dir)?;
    cluster.load_or_initialize(&mut wal)?;

    let mut network = Network::listen(cluster)?;
    if !network.cluster.knows_all() {
        meet_peers(&mut network)?;
        network.cluster.store(&mut wal)?;
    }
    let mut node = Node::recover(&network.cluster, wal, now())?;

    let mean_uptime = flags.acceptor_failures.map(|ms| Duration::from_millis(ms.into()));
    let mut fault_at = mean_uptime.map(|mean| now() + random_below(2 * mean));

    // Each iteration is a turn: wait, hand everything that has arrived to Paxos, and then do what Paxos asks for.
    loop {
        let inputs = network.receive(earliest([node.deadline(), fault_at]))?;
        let now = now();

        if fault_at.is_some_and(|due| due <= now) {
            let is_up = node.toggle_acceptor();
            fault_at = mean_uptime.map(|mean| now + random_below(if is_up { 2 * mean } else { 2 * mean / 3 }));
        }
        for input in inputs {
            node.on_input(now, input, &mut network);
        }
        node.finish_turn(now, &mut network)?;
    }
}

/// Waits until every peer has accepted this node's new log. The header of `cluster` says why.
fn meet_peers(network: &mut Network) -> io::Result<()> {
    log::info!("has a new log, and takes part once all other members have accepted it");
    while !network.cluster.knows_all() {
        for input in network.receive(None)? {
            if let Input::Request(client, _) = input {
                network.reply(client, Outcome::NotLeader);
            }
        }
        network.flush();
    }
    Ok(())
}

/// The time since the process has started. Paxos reads no clock, so each call to it gets this as an argument.
#[allow(clippy::disallowed_methods, reason = "this is the one place that reads a clock")]
fn now() -> Time {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    Time::ZERO + ORIGIN.elapsed()
}

/// The standard library gives each `RandomState` other keys, which begin with randomness from the operating system.
fn random() -> u64 {
    RandomState::new().hash_one(())
}

fn random_below(limit: Duration) -> Duration {
    limit.mul_f64(random() as f64 / u64::MAX as f64)
}
