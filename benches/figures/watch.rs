//! Watches: what quiet ones cost the writes of others, and how soon many see the same change.

use crate::figure::{Latencies, Spread, head, row, shown};
use crate::machine::JsonFile;
use crate::now;
use crate::subject::{Load, NodeFlags, Spans, Subject};
use crate::support;
use serde_json::json;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use synod::client::{ClientMachine, Completion, End, Options, Pool};
use synod::kv::{KeyChange, Range};
use synod::wire::{RequestOp, Served};

/// The watches and the load.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    spans: Spans,
    /// Watches of single keys that nobody writes
    #[arg(long, env = "WATCHES", default_value_t = 10_000)]
    watches: usize,
    /// Watches of one prefix that changes
    #[arg(long, env = "WATCHERS", default_value_t = 1_000)]
    watchers: usize,
    /// Connections that they share
    #[arg(long, env = "CONNECTIONS", default_value_t = 100)]
    connections: usize,
    /// Changes of the prefix, one every 10 ms
    #[arg(long, env = "CHANGES", default_value_t = 500)]
    changes: usize,
    /// Rounds, each with and without quiet watches
    #[arg(long, env = "PAIRS", default_value_t = 40)]
    pairs: usize,
    #[command(flatten)]
    flags: NodeFlags,
    #[command(flatten)]
    json: JsonFile,
}

/// Target: puts with quiet watches, as a share of those without.
const SHARE_MIN: f64 = 0.95;
/// Target: the slowest watch of a change, in milliseconds.
const DELAY_MAX_MS: f64 = 50.0;
const CHANGE_EVERY: Duration = Duration::from_millis(10);
/// A watch ends with its client.
const FOREVER: Duration = Duration::from_secs(3600);
const PREFIX: &str = "watched/";

/// Runs the benchmark and prints its results.
pub(crate) fn run(args: &Args) {
    let mut subject = Subject::start(3, &args.flags.list());
    let (alone, watched) = puts(&mut subject, args);
    let ratios = alone.iter().zip(&watched).map(|(alone, watched)| watched / alone);
    let share = ratios.collect::<Spread>();
    let [alone, watched] = [alone, watched].map(|rates| rates.into_iter().collect::<Spread>());
    println!("{}", head(&["puts/s, 64 clients", "alone", "beside quiet watches", "share"]));
    println!("{}\n", row([format!("{} watches", args.watches), alone.cell(), watched.cell(), share.cell()]));
    let delays = delays(&mut subject, args);
    println!("{}", head(&["delay of a change, ms", "median", "p99", "most"]));
    let cells = [delays.at(0.5), delays.at(0.99), delays.max()].map(|us| shown(us / 1e3));
    println!("{}\n", row([format!("{} watches of one prefix", args.watchers)].into_iter().chain(cells)));
    let verdicts = [
        ("share of the puts", share.median(), share.median() >= SHARE_MIN),
        ("most delay, ms", delays.max() / 1e3, delays.max() / 1e3 <= DELAY_MAX_MS),
    ];
    for (what, figure, is_met) in verdicts {
        let met = if is_met { "yes" } else { "no" };
        println!("{what}: {}; target met: {met}", shown(figure));
    }
    args.json.write(&json!({
        "puts_per_s": alone.json(),
        "puts_per_s_with_watches": watched.json(),
        "share": share.json(),
        "delay_ms": { "median": delays.at(0.5) / 1e3, "p99": delays.at(0.99) / 1e3, "max": delays.max() / 1e3 },
    }));
}

/// Puts per second without and with quiet watches, by turns.
fn puts(subject: &mut Subject, args: &Args) -> (Vec<f64>, Vec<f64>) {
    let load = Load { preset: "put", clients: 64, pipeline: 1, value_bytes: 256 };
    let (mut alone, mut watched) = (Vec::new(), Vec::new());
    for _ in 0..args.pairs {
        alone.push(subject.measure(load, args.spans).ops_per_s);
        let ranges = (0..args.watches).map(|key| Range::of_key(format!("quiet{key:011}")));
        let endpoints = subject.cluster.addresses();
        let watches = Watches::begin(&endpoints, args.connections, ranges);
        let rate = beside(watches, |_, _| {}, || subject.measure(load, args.spans).ops_per_s);
        watched.push(rate);
    }
    (alone, watched)
}

/// How long after its put each watch has each change.
fn delays(subject: &mut Subject, args: &Args) -> Latencies {
    let endpoints = subject.cluster.addresses();
    let ranges = (0..args.watchers).map(|_| Range::of_prefix(PREFIX));
    let watches = Watches::begin(&endpoints, args.connections, ranges);
    let begun: Mutex<Vec<Instant>> = Mutex::default();
    let (latencies, seen) = (Mutex::new(Latencies::new()), AtomicU64::new(0));
    let receive = |at: Instant, change: &KeyChange| {
        let text = std::str::from_utf8(&change.key[PREFIX.len()..]).expect("the key is text");
        let number: usize = text.parse().expect("the key ends in a number");
        let sent = begun.lock().expect("no thread has failed")[number];
        latencies.lock().expect("no thread has failed").add(at - sent);
        seen.fetch_add(1, Ordering::Relaxed);
    };
    let wanted = (args.changes * args.watchers) as u64;
    beside(watches, receive, || {
        let mut client = support::client(&endpoints, Duration::from_secs(10));
        let first = now();
        for number in 0..args.changes {
            let due = first + CHANGE_EVERY * number as u32;
            std::thread::sleep(due.saturating_duration_since(now()));
            begun.lock().expect("no thread has failed").push(now());
            client.put(format!("{PREFIX}{number}"), "changed").expect("the cluster takes it");
        }
        let last = now();
        while seen.load(Ordering::Relaxed) < wanted {
            assert!(last.elapsed() < Duration::from_secs(10), "a watch has missed a change");
            std::thread::sleep(CHANGE_EVERY);
        }
    });
    assert_eq!(seen.into_inner(), wanted, "each watch has each change once");
    latencies.into_inner().expect("no thread has failed")
}

/// Many watches in one loop.
struct Watches(Pool);

impl Watches {
    /// Begins the watches, and waits until all are set.
    fn begin(endpoints: &[String], connections: usize, ranges: impl Iterator<Item = Range>) -> Watches {
        let mut pool = Pool::new().expect("the system has a poll");
        for _ in 0..connections {
            let options = Options::random().expect("the system gives random numbers");
            pool.add(ClientMachine::new(endpoints.to_vec(), options));
        }
        let revision = support::client(endpoints, Duration::from_secs(10)).revision();
        let after = revision.expect("the cluster answers");
        let mut wanted = 0;
        for (number, range) in ranges.enumerate() {
            let op = RequestOp::Watch { range, after };
            pool.submit(pool.now(), number % connections, number as u64, op, FOREVER);
            wanted += 1;
        }
        let mut completions = Vec::new();
        while completions.len() < wanted {
            pool.turn(None, &mut completions).expect("the poll works");
        }
        let is_set = |completion: &Completion| matches!(completion.end, End::Done(Served::Changes(_)));
        assert!(completions.iter().all(is_set), "a watch has ended at once");
        Watches(pool)
    }
}

/// Receives changes in a thread of its own during `work`.
fn beside<T>(watches: Watches, receive: impl Fn(Instant, &KeyChange) + Send, work: impl FnOnce() -> T) -> T {
    let is_over = &AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(move || {
            let (mut pool, mut completions) = (watches.0, Vec::new());
            while !is_over.load(Ordering::Relaxed) {
                let until = pool.now() + Duration::from_millis(100);
                pool.turn(Some(until), &mut completions).expect("the poll works");
                let at = now();
                for completion in completions.drain(..) {
                    let End::Done(Served::Changes(changes)) = completion.end else {
                        panic!("a watch has ended: {}", completion.end);
                    };
                    changes.changes.iter().for_each(|change| receive(at, change));
                }
            }
        });
        let _end = EndOfWork(is_over);
        work()
    })
}

/// Sets the flag when the work ends, also if it fails.
struct EndOfWork<'a>(&'a AtomicBool);

impl Drop for EndOfWork<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
