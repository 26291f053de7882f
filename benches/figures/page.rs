//! The page: what an open one costs the writes of others.
//!
//! A reader requests `/trace.json` of a follower each second, as the page does. The node collects the reports of all
//! nodes for it, and joins them.

use crate::figure::{Latencies, Spread, head, row, shown};
use crate::machine::JsonFile;
use crate::now;
use crate::subject::{Load, NodeFlags, Spans, Subject};
use crate::support::http_get;
use serde_json::json;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The load and the reader.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    spans: Spans,
    /// Rounds, each with and without a reader
    #[arg(long, env = "PAIRS", default_value_t = 40)]
    pairs: usize,
    /// Events of each node in a trace
    #[arg(long, env = "EVENTS", default_value_t = 400)]
    events: usize,
    #[command(flatten)]
    flags: NodeFlags,
    #[command(flatten)]
    json: JsonFile,
}

/// Target: puts beside a reader, as a share of those without.
const SHARE_MIN: f64 = 0.95;
/// Time between two requests of the page.
const EVERY: Duration = Duration::from_secs(1);
/// How soon the reader notices its end.
const STEP: Duration = Duration::from_millis(20);

/// Runs the benchmark and prints its results.
pub(crate) fn run(args: &Args) {
    let mut subject = Subject::start(3, &args.flags.list());
    let leader = subject.cluster.wait_for_leader();
    let debug = subject.cluster.debug_address(leader % 3 + 1);
    let load = Load { preset: "put", clients: 64, pipeline: 1, value_bytes: 256 };
    let (mut alone, mut read, mut times, mut bytes) = (Vec::new(), Vec::new(), Latencies::new(), 0);
    for _ in 0..args.pairs {
        alone.push(subject.measure(load, args.spans).ops_per_s);
        let is_over = AtomicBool::new(false);
        let rate = std::thread::scope(|scope| {
            let reader = scope.spawn(|| read_each_second(debug, args.events, &is_over, &mut times));
            let rate = subject.measure(load, args.spans).ops_per_s;
            is_over.store(true, Ordering::Relaxed);
            bytes = bytes.max(reader.join().expect("the node answers the reader"));
            rate
        });
        read.push(rate);
    }
    let share = alone.iter().zip(&read).map(|(alone, read)| read / alone);
    let share = share.collect::<Spread>();
    let [alone, read] = [alone, read].map(|rates| rates.into_iter().collect::<Spread>());
    println!("{}", head(&["puts/s, 64 clients", "alone", "with the page open", "share"]));
    let cells = [alone.cell(), read.cell(), share.cell()];
    println!("{}\n", row([format!("{} events", args.events)].into_iter().chain(cells)));
    println!(
        "a trace takes {} ms (median), {} ms at most, and has up to {bytes} bytes",
        shown(times.at(0.5) / 1e3),
        shown(times.max() / 1e3)
    );
    let met = if share.median() >= SHARE_MIN { "yes" } else { "no" };
    println!("share of the puts: {}; target met: {met}", shown(share.median()));
    args.json.write(&json!({
        "puts_per_s": alone.json(),
        "puts_per_s_with_page": read.json(),
        "share": share.json(),
        "trace_ms": { "median": times.at(0.5) / 1e3, "max": times.max() / 1e3 },
        "trace_bytes_max": bytes,
    }));
}

/// Requests a trace each second until `is_over`. Returns the size of the largest.
fn read_each_second(debug: SocketAddr, events: usize, is_over: &AtomicBool, times: &mut Latencies) -> usize {
    let path = format!("/trace.json?events={events}");
    let mut bytes_max = 0;
    while !is_over.load(Ordering::Relaxed) {
        let asked = now();
        let (code, trace) = http_get(debug, &path, "localhost");
        assert_eq!(code, 200, "{trace}");
        times.add(now() - asked);
        bytes_max = bytes_max.max(trace.len());
        while now() - asked < EVERY && !is_over.load(Ordering::Relaxed) {
            std::thread::sleep(STEP);
        }
    }
    bytes_max
}
