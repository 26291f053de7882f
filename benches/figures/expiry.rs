//! Many keys whose time to live ends within one second: how long it keeps the nodes from other work.
//!
//! Nodes measure the turns of their event loops. The reads show what a client sees of them, beside a busy machine.

use crate::figure::{Latencies, head, row, shown};
use crate::machine::JsonFile;
use crate::now;
use crate::subject::{NodeFlags, Subject};
use crate::support;
use serde_json::{Value, json};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use synod::kv::{Action, Op, Ttl, Txn};
use synod::paxos::Slot;
use synod::wire::RequestOp;

/// The keys.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Number of keys
    #[arg(long, env = "KEYS", default_value_t = 1_000_000)]
    keys: u64,
    /// Bytes of a value
    #[arg(long, env = "SIZE", default_value_t = 256)]
    value_bytes: usize,
    /// Seconds from the first key until all expire. Writing them must take less
    #[arg(long, env = "LEAD", default_value_t = 60)]
    lead: u64,
    #[command(flatten)]
    flags: NodeFlags,
    #[command(flatten)]
    json: JsonFile,
}

/// Target: no turn is longer. The nodes count their turns up to this bound, in seconds.
const TURN_MAX: &str = "0.02";
/// Keys that one transaction writes.
const KEYS_OF_TXN: u64 = 1_000;
/// Pause between two reads of a node.
const READ_EVERY: Duration = Duration::from_millis(2);
const TIMEOUT: Duration = Duration::from_secs(30);

/// Runs the benchmark and prints its results.
pub(crate) fn run(args: &Args) {
    let mut subject = Subject::start(3, &args.flags.list());
    let due_ms = unix_ms() + args.lead * 1_000;
    fill(&subject, args, due_ms);
    let left = due_ms.checked_sub(unix_ms() + 2_000).expect("a longer LEAD is needed");
    subject.cluster.rest(Duration::from_millis(left));
    let ballots = |subject: &Subject| of_all(subject, "ballot");
    let (before, turns_before) = (ballots(&subject), long_turns(&subject));
    let begun = now();
    let (reads, took) = read_until(&mut subject, |subject| of_all(subject, "keys").iter().all(|keys| *keys == 0));
    let is_same_leader = ballots(&subject) == before;
    let took = took.saturating_sub(Duration::from_secs(2)).as_secs_f64();
    assert!(begun.elapsed() > Duration::from_secs(1), "the keys were gone before they were due");
    println!("{}", head(&["node", "reads", "longest read, ms", "p99.9, ms"]));
    for (node, latencies) in &reads {
        let cells = [latencies.max(), latencies.at(0.999)].map(|us| shown(us / 1e3));
        let counts = [node.to_string(), latencies.count().to_string()];
        println!("{}", row(counts.into_iter().chain(cells)));
    }
    let long_turns = long_turns(&subject) - turns_before;
    println!("\n{} keys were gone {} s after the first was due", args.keys, shown(took));
    let met = |is_met: bool| if is_met { "yes" } else { "no" };
    println!("{long_turns} turns took more than {TURN_MAX} s; target met: {}", met(long_turns == 0));
    println!("no election; target met: {}", met(is_same_leader));
    args.json.write(&json!({
        "seconds": took,
        "long_turns": long_turns,
        "same_leader": is_same_leader,
    }));
}

/// Writes the keys, all with a time to live that ends within one second from `due_ms`.
fn fill(subject: &Subject, args: &Args, due_ms: u64) {
    let mut client = support::client(&subject.cluster.addresses(), TIMEOUT);
    for first in (0..args.keys).step_by(KEYS_OF_TXN as usize) {
        let put = |number: u64| Action::Put {
            key: format!("{number:016}").into(),
            value: vec![b'v'; args.value_bytes].into(),
            ttl: Ttl::At(due_ms + number % 1_000),
        };
        let txn = Txn { then: (first..args.keys.min(first + KEYS_OF_TXN)).map(put).collect(), ..Txn::default() };
        let op = RequestOp::Write(Op::Txn(Box::new(txn)));
        client.call(op).expect("the cluster takes the keys");
    }
}

/// Reads from every node at a steady rate until the cluster `is_done`. Returns the latencies for each node.
fn read_until(subject: &mut Subject, is_done: impl Fn(&Subject) -> bool) -> (Vec<(u16, Latencies)>, Duration) {
    let (ids, addresses) = (subject.cluster.ids(), subject.cluster.addresses());
    let (is_over, begun) = (AtomicBool::new(false), now());
    std::thread::scope(|scope| {
        let readers = ids.into_iter().zip(&addresses).map(|(node, address)| {
            let is_over = &is_over;
            let reader = scope.spawn(move || read(address, is_over));
            (node, reader)
        });
        let readers: Vec<_> = readers.collect();
        while !is_done(subject) {
            assert!(begun.elapsed() < TIMEOUT * 2, "the keys do not expire");
            subject.cluster.rest(Duration::from_millis(100));
        }
        let took = begun.elapsed();
        is_over.store(true, Ordering::Relaxed);
        let joined = readers.into_iter().map(|(node, reader)| (node, reader.join().expect("the node answers")));
        (joined.collect(), took)
    })
}

/// Latencies count from the time at which a read was due.
fn read(address: &str, is_over: &AtomicBool) -> Latencies {
    let mut client = support::client(&[address.to_owned()], TIMEOUT);
    let mut latencies = Latencies::new();
    let mut due = now();
    while !is_over.load(Ordering::Relaxed) {
        let op = RequestOp::GetStale { key: "absent".into(), at_least: Slot::ZERO };
        client.call(op).expect("the node answers");
        latencies.add(due.elapsed());
        due = (due + READ_EVERY).max(now());
        std::thread::sleep(due.saturating_duration_since(now()));
    }
    latencies
}

/// The number of turns of all nodes that took longer than [`TURN_MAX`].
fn long_turns(subject: &Subject) -> u64 {
    let of_node = |id| {
        let (_, page) = support::http_get(subject.cluster.debug_address(id), "/metrics", "localhost");
        let sample = |name: &str| -> u64 {
            let value = page.lines().find_map(|line| line.strip_prefix(name));
            value.expect("the node measures its turns").trim().parse().expect("a number")
        };
        let up_to = sample(&format!("synod_turn_duration_seconds_bucket{{le=\"{TURN_MAX}\"}}"));
        sample("synod_turn_duration_seconds_count") - up_to
    };
    subject.cluster.ids().into_iter().map(of_node).sum()
}

/// A number in the status of each node.
fn of_all(subject: &Subject, name: &str) -> Vec<Value> {
    let status = |id| subject.cluster.status(id).expect("the node answers");
    subject.cluster.ids().into_iter().map(|id| status(id)[name].clone()).collect()
}

#[expect(clippy::disallowed_methods, reason = "the keys expire at a time of the real clock")]
fn unix_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).expect("the clock is set");
    since.as_millis() as u64
}
