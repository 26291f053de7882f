//! Many leases that are renewed while leaders are killed: how many are lost.
//!
//! Each lease has one key, and each keep-alive is a request of its own, as if every lease had its own process. A lease is
//! lost if a keep-alive does not find it, or if its key is missing at the end. Then the renewals stop, and all keys must
//! expire: leases that never end would survive the kills, too.

use crate::failover::is_back;
use crate::figure::{Latencies, head, row, shown};
use crate::machine::JsonFile;
use crate::now;
use crate::subject::{NodeFlags, Subject};
use crate::support::{self, TestCluster};
use bytes::Bytes;
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use synod::client::blocking::Client;
use synod::client::{ClientMachine, End, Options, Pool, Security};
use synod::kv::{Action, ActionAnswer, Answer, Done, Op, Range, Txn};
use synod::wire::{RequestOp, Served};

/// The leases and the failures.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// How often the leader is killed
    #[arg(long, env = "KILLS", default_value_t = 10)]
    kills: usize,
    #[command(flatten)]
    load: Load,
    #[command(flatten)]
    flags: NodeFlags,
    #[command(flatten)]
    json: JsonFile,
}

/// The leases and their renewals.
#[derive(Clone, Copy, clap::Args)]
struct Load {
    /// Number of leases
    #[arg(long, env = "LEASES", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..))]
    leases: u32,
    /// Time between two keep-alives of a lease
    #[arg(long, env = "EVERY", default_value = "3s", value_parser = synod_proto::units::parse_positive_duration)]
    every: Duration,
    /// TTL of a lease
    #[arg(long, env = "TTL", default_value = "10s", value_parser = synod_proto::units::parse_positive_duration)]
    ttl: Duration,
    /// Connections that share the leases
    #[arg(long, env = "CONNECTIONS", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
    connections: u32,
}

const PREFIX: &str = "services/";
/// Leases that one transaction grants.
const LEASES_OF_TXN: u32 = 500;
const TIMEOUT: Duration = Duration::from_secs(30);

/// What the keep-alives have met.
struct Renewals {
    /// Of those that were answered, from the time at which each was due.
    latencies: Latencies,
    /// Keep-alives that were not done, or whose outcome is unknown.
    failed: u64,
    /// The leases that a keep-alive did not find.
    lost: BTreeSet<u64>,
}

/// Runs the benchmark and prints its results.
pub(crate) fn run(args: &Args) {
    let mut subject = Subject::start(3, &args.flags.list());
    let cluster = &mut subject.cluster;
    let mut client = support::client(&cluster.addresses(), TIMEOUT);
    grant(&mut client, args.load);

    let is_over = Arc::new(AtomicBool::new(false));
    let renewer = {
        let (endpoints, security) = (cluster.addresses(), cluster.security().expect("the certificates exist"));
        let (load, is_over) = (args.load, Arc::clone(&is_over));
        std::thread::spawn(move || renew(load, &endpoints, security, &is_over))
    };
    for _ in 0..args.kills {
        kill_leader(cluster, args.load.every);
    }
    // A lease whose renewals the last kill has swallowed ends within this time.
    cluster.rest(args.load.ttl);
    let missing = u64::from(args.load.leases) - keys(&mut client);
    is_over.store(true, Ordering::Relaxed);
    let renewals = renewer.join().expect("the renewals run");

    let stopped = now();
    while keys(&mut client) > 0 {
        assert!(stopped.elapsed() < args.load.ttl + TIMEOUT, "the leases do not expire");
        cluster.rest(Duration::from_millis(50));
    }
    report(args, &renewals, missing, stopped.elapsed());
}

fn report(args: &Args, renewals: &Renewals, missing: u64, until_gone: Duration) {
    let lost = missing.max(renewals.lost.len() as u64);
    let latencies = &renewals.latencies;
    let [p50_ms, p99_ms, max_ms] = [latencies.at(0.5), latencies.at(0.99), latencies.max()].map(|us| us / 1e3);
    let names = "leases|leader kills|lost|keep-alives|unanswered|p50, ms|p99, ms|longest, ms";
    println!("{}", head(&names.split('|').collect::<Vec<_>>()));
    let counts = [args.load.leases.into(), args.kills as u64, lost, latencies.count(), renewals.failed];
    let counts = counts.map(|count| count.to_string()).into_iter();
    println!("{}", row(counts.chain([p50_ms, p99_ms, max_ms].map(shown))));
    println!(
        "\nrenewed every {:?} with a TTL of {:?}; all keys were gone {} s after the last renewal",
        args.load.every,
        args.load.ttl,
        shown(until_gone.as_secs_f64())
    );
    println!("no lease lost; target met: {}", if lost == 0 { "yes" } else { "no" });
    args.json.write(&json!({
        "leases": args.load.leases,
        "kills": args.kills,
        "lost": lost,
        "keep_alives": latencies.count(),
        "unanswered": renewals.failed,
        "p50_ms": p50_ms,
        "p99_ms": p99_ms,
        "max_ms": max_ms,
        "seconds_until_gone": until_gone.as_secs_f64(),
    }));
}

/// The id of a lease, and the name of its key.
fn name(lease: u64) -> Bytes {
    format!("{PREFIX}{lease:016x}").into()
}

fn keys(client: &mut Client) -> u64 {
    client.count(Range::of_prefix(PREFIX)).expect("the cluster answers")
}

fn grant(client: &mut Client, load: Load) {
    let with_key = |lease: u32| {
        let lease = name(lease.into());
        let put = Action::PutWithLease { key: lease.clone(), value: "10.0.0.7:8080".into(), lease: lease.clone() };
        let ttl_ms = load.ttl.as_millis() as u64;
        [Action::Grant { lease, ttl_ms }, put]
    };
    for first in (0..load.leases).step_by(LEASES_OF_TXN as usize) {
        let actions = (first..load.leases.min(first + LEASES_OF_TXN)).flat_map(with_key);
        let op = RequestOp::Write(Op::Txn(Box::new(Txn::default().then(actions))));
        client.call(op).expect("the cluster grants the leases");
    }
    assert_eq!(keys(client), u64::from(load.leases), "each lease has its key");
}

/// Kills the leader and restarts it. Every lease is due once while it is down, and once before.
fn kill_leader(cluster: &mut TestCluster, every: Duration) {
    cluster.rest(every);
    let leader = cluster.wait_for_leader();
    assert!(cluster.kill_node(leader), "the leader runs");
    cluster.rest(every);
    cluster.start_node(leader).expect("the node can be started");
    let started = now();
    while !is_back(cluster, leader) {
        assert!(started.elapsed() < TIMEOUT, "node {leader} does not come back");
        cluster.rest(Duration::from_millis(100));
    }
}

/// Sends keep-alives at a steady rate, whether or not the earlier ones were answered.
fn renew(load: Load, endpoints: &[String], security: Security, is_over: &AtomicBool) -> Renewals {
    let mut pool = Pool::with_security(security).expect("the system gives a poll");
    for _ in 0..load.connections {
        let options = Options::random().expect("the system gives random numbers");
        pool.add(ClientMachine::new(endpoints.to_vec(), options));
    }
    let (begun, leases) = (pool.now(), u64::from(load.leases));
    // Keep-alives are numbered from 0, and go round the leases.
    let due = |number: u64| begun + load.every.mul_f64(number as f64 / leases as f64);
    let mut renewals = Renewals { latencies: Latencies::new(), failed: 0, lost: BTreeSet::new() };
    let (mut next, mut completions) = (0, Vec::new());
    while !is_over.load(Ordering::Relaxed) {
        let at = pool.now();
        while due(next) <= at {
            let lease = next % leases;
            let op = Op::Txn(Box::new(Txn::of(Action::KeepAlive { lease: name(lease) })));
            let client = (lease % u64::from(load.connections)) as usize;
            pool.submit(at, client, next, RequestOp::Write(op), load.every);
            next += 1;
        }
        pool.turn(Some(due(next)), &mut completions).expect("the poll works");
        for completion in completions.drain(..) {
            let End::Done(Served::Done(Done { answer: Answer::Txn(answer), .. })) = completion.end else {
                renewals.failed += 1;
                continue;
            };
            let took = completion.ended.0.saturating_sub(due(completion.token).0);
            renewals.latencies.add(Duration::from_nanos(took));
            if matches!(answer.answers[..], [ActionAnswer::Failed(_) | ActionAnswer::Absent]) {
                renewals.lost.insert(completion.token % leases);
            }
        }
    }
    pool.close(Duration::from_secs(1), &mut completions).expect("the poll works");
    renewals
}
