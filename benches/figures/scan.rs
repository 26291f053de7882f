//! A scan of many keys while others write at a part of the highest rate, in the same pages as from etcd.
//!
//! Writes have intended starts that do not depend on answers, and their latency counts from there. Rounds with and
//! without a scan take turns.

use crate::etcd::{self, Etcd};
use crate::figure::{Latencies, Spread, head, row, shown};
use crate::machine::{JsonFile, Machine};
use crate::memory;
use crate::now;
use crate::overload;
use crate::reference::References;
use crate::stores::{Delays, Role};
use crate::subject::{NodeFlags, Spans, Subject};
use crate::support;
use bytes::Bytes;
use serde_json::{Value, json};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use synod::client::blocking::Client;
use synod::kv::{Answer, Done, Query, Range};
use synod::wire::{RequestOp, Served};

/// The data and the load.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    spans: Spans,
    /// Number of keys
    #[arg(long, env = "KEYS", default_value_t = 1_000_000)]
    keys: u64,
    /// Bytes of a value
    #[arg(long, env = "SIZE", default_value_t = 256)]
    value_bytes: usize,
    /// Keys of a page
    #[arg(long, env = "PAGE", default_value_t = 3_000)]
    page: u32,
    /// Rate of the writes, as a share of the highest
    #[arg(long, env = "SHARE", default_value_t = 0.3)]
    share: f64,
    /// Rounds, each with and without a scan
    #[arg(long, env = "PAIRS", default_value_t = 5)]
    pairs: usize,
    /// The program of etcd, for a comparison
    #[arg(long, env = "ETCD", value_name = "PROGRAM")]
    etcd: Option<String>,
    #[command(flatten)]
    flags: NodeFlags,
    #[command(flatten)]
    json: JsonFile,
}

/// Target: keys per second, as a multiple of etcd's.
const TIMES_MIN: f64 = 5.0;
/// Target: p99 of writes during a scan, as a multiple of that without one.
const P99_TIMES_MAX: f64 = 1.5;
/// All scanned keys begin with this. Writes change other keys.
const PREFIX: &str = "s";
/// The first key after them.
const END: &str = "t";
/// Connections that write to etcd, each with one request at a time.
const ETCD_WRITERS: usize = 64;
/// Distinct keys that writes change.
const WRITTEN_KEYS: u64 = 10_000;
const TIMEOUT: Duration = Duration::from_secs(30);

/// The figures of one store.
#[derive(Default)]
struct Figures {
    /// The highest rate of writes, and the rate during the rounds.
    best: f64,
    rate: f64,
    keys_per_s: Vec<f64>,
    p99_alone_ms: Vec<f64>,
    p99_ms: Vec<f64>,
}

impl Figures {
    fn print(&self, name: &str) -> Value {
        let spread = |numbers: &[f64]| numbers.iter().copied().collect::<Spread>();
        let [keys, alone, beside] = [&self.keys_per_s, &self.p99_alone_ms, &self.p99_ms].map(|all| spread(all));
        let cells = [
            name.to_owned(),
            shown(self.best),
            shown(self.rate),
            keys.cell(),
            alone.cell(),
            beside.cell(),
            shown(self.p99_times()),
        ];
        println!("{}", row(cells));
        json!({
            "store": name,
            "best_puts_per_s": self.best,
            "puts_per_s": self.rate,
            "keys_per_s": keys.json(),
            "p99_ms_without_scan": alone.json(),
            "p99_ms": beside.json(),
        })
    }

    fn keys(&self) -> f64 {
        self.keys_per_s.iter().copied().collect::<Spread>().median()
    }

    fn p99_times(&self) -> f64 {
        let [alone, beside] = [&self.p99_alone_ms, &self.p99_ms].map(|all| all.iter().copied().collect::<Spread>());
        beside.median() / alone.median()
    }
}

/// Runs the benchmark and prints its results.
pub(crate) fn run(args: &Args) {
    let machine = Machine::inspect(&mut References::new());
    println!(
        "{}; {} keys with values of {} bytes, pages of {} keys\n",
        machine.line(),
        args.keys,
        args.value_bytes,
        args.page
    );
    let columns = [
        "store",
        "most puts/s",
        "puts/s beside the scan",
        "scanned keys/s",
        "p99 of puts without a scan, ms",
        "p99 beside it, ms",
        "times",
    ];
    println!("{}", head(&columns));
    let synod = of_synod(args);
    let mut rows = vec![synod.print("synod")];
    let mut verdicts = vec![("p99 of puts, times", synod.p99_times(), synod.p99_times() <= P99_TIMES_MAX)];
    if let Some(program) = &args.etcd {
        let etcd = of_etcd(program, args);
        rows.push(etcd.print("etcd"));
        let times = synod.keys() / etcd.keys();
        verdicts.push(("scanned keys/s, times etcd's", times, times >= TIMES_MIN));
    }
    println!();
    for (what, times, is_met) in verdicts {
        println!("{what}: {}; target met: {}", shown(times), if is_met { "yes" } else { "no" });
    }
    args.json.write(&json!({ "machine": machine.json(), "stores": rows }));
}

fn of_synod(args: &Args) -> Figures {
    let mut subject = Subject::start(3, &args.flags.list());
    memory::fill(&mut subject, args.keys, args.value_bytes as u64, PREFIX);
    let best = overload::best(&mut subject, args.spans);
    let mut figures = Figures { best, rate: best * args.share, ..Figures::default() };
    for _ in 0..args.pairs {
        figures.p99_alone_ms.push(write(&mut subject, figures.rate, args));
        let mut client = support::client(&subject.cluster.addresses(), TIMEOUT);
        let read = |start: &[u8]| page_of_synod(&mut client, start, args.page);
        let (p99, keys_per_s) = beside(read, || write(&mut subject, figures.rate, args));
        figures.p99_ms.push(p99);
        figures.keys_per_s.push(keys_per_s);
    }
    figures
}

/// Writes at a rate, and returns the p99 in milliseconds.
fn write(subject: &mut Subject, rate: f64, args: &Args) -> f64 {
    let script = "param rate 1\nparam bytes 1\nparam warmup 1s\nparam duration 1s\n\
                  keys k uniform 10000\nvalues v unique $bytes\nwarmup $warmup\n\
                  clients 64 c pipeline 16 rate $rate\n  for $duration\n    put $k $v\n  end\nend\n";
    let parameters = [
        ("rate", (rate as u64).max(1).to_string()),
        ("bytes", args.value_bytes.to_string()),
        ("warmup", format!("{}ms", (args.spans.warmup * 1e3) as u64)),
        ("duration", format!("{}ms", ((args.spans.warmup + args.spans.secs) * 1e3) as u64)),
    ];
    subject.report(script, &parameters, None).summary.all().quantile_us(0.99) / 1e3
}

/// A page from `start`: its number of keys, and where the next one begins.
type Read = (u64, Option<Vec<u8>>);

fn page_of_synod(client: &mut Client, start: &[u8], limit: u32) -> Read {
    let query = Query::Range(Range {
        start: Bytes::copy_from_slice(start),
        end: Bytes::from_static(END.as_bytes()),
        limit,
        ..Range::default()
    });
    let served = client.call(RequestOp::Query(query)).expect("the cluster answers");
    let Served::Done(Done { answer: Answer::Page(page), .. }) = served else {
        panic!("no page: {served:?}");
    };
    let is_full = page.count == u64::from(limit);
    let next = page.next.map(Vec::from).or_else(|| {
        let last = page.entries.last().filter(|_| is_full)?;
        Some(after(&last.key))
    });
    (page.count, next)
}

/// The first key after `key`.
fn after(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

/// Scans again and again during `load`. Returns its result, and the keys per second.
fn beside<T>(mut read: impl FnMut(&[u8]) -> Read + Send, load: impl FnOnce() -> T) -> (T, f64) {
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let scan = scope.spawn(|| {
            let (begun, mut keys, mut start) = (now(), 0, PREFIX.as_bytes().to_vec());
            while !is_over.load(Ordering::Relaxed) {
                let (count, next) = read(&start);
                keys += count;
                start = next.unwrap_or_else(|| PREFIX.as_bytes().to_vec());
            }
            keys as f64 / begun.elapsed().as_secs_f64()
        });
        let result = load();
        is_over.store(true, Ordering::Relaxed);
        (result, scan.join().expect("the scan has its answers"))
    })
}

fn of_etcd(program: &str, args: &Args) -> Figures {
    let etcd = Etcd::start(program.as_ref(), Delays::default());
    let clients = || (0..ETCD_WRITERS).map(|_| etcd.client(Role::Leader).expect("etcd has a leader"));
    let value = vec![b'v'; args.value_bytes];
    std::thread::scope(|scope| {
        for (number, mut client) in clients().enumerate() {
            let value = &value;
            scope.spawn(move || {
                for key in (number as u64..args.keys).step_by(ETCD_WRITERS) {
                    let key = format!("{PREFIX}{key:015}");
                    client.put(key.as_bytes(), value).expect("etcd takes it");
                }
            });
        }
    });
    let mut writers: Vec<etcd::Client> = clients().collect();
    let (best, _) = write_to_etcd(&mut writers, &value, None, args.spans.span());
    let mut figures = Figures { best, rate: best * args.share, ..Figures::default() };
    let rate = Some(figures.rate);
    for _ in 0..args.pairs {
        let (_, alone) = write_to_etcd(&mut writers, &value, rate, args.spans.span());
        let mut client = etcd.client(Role::Leader).expect("etcd has a leader");
        let read = |start: &[u8]| {
            let page = client.range(start, END.as_bytes(), args.page.into()).expect("etcd answers");
            (page.keys, page.has_more.then(|| after(&page.last)))
        };
        let write = || write_to_etcd(&mut writers, &value, rate, args.spans.span());
        let ((_, p99), keys_per_s) = beside(read, write);
        figures.p99_alone_ms.push(alone);
        figures.p99_ms.push(p99);
        figures.keys_per_s.push(keys_per_s);
    }
    figures
}

/// Writes at a rate, or as fast as answers arrive. Returns writes per second, and their p99 in milliseconds.
fn write_to_etcd(clients: &mut [etcd::Client], value: &[u8], rate: Option<f64>, span: Duration) -> (f64, f64) {
    let begun = now();
    let count = clients.len() as f64;
    let took: Vec<Duration> = std::thread::scope(|scope| {
        let threads = clients.iter_mut().enumerate().map(|(number, client)| {
            scope.spawn(move || {
                let mut took = Vec::new();
                for turn in 0_u32.. {
                    let mut intended = begun.elapsed();
                    if let Some(rate) = rate {
                        let due = Duration::from_secs_f64((f64::from(turn) * count + number as f64) / rate);
                        std::thread::sleep(due.saturating_sub(intended));
                        intended = due;
                    }
                    if intended >= span {
                        break;
                    }
                    let key = (u64::from(turn) * 7_919 + number as u64 * 104_729) % WRITTEN_KEYS;
                    client.put(format!("{key:016}").as_bytes(), value).expect("etcd takes it");
                    took.push(begun.elapsed().saturating_sub(intended));
                }
                took
            })
        });
        let threads: Vec<_> = threads.collect();
        let all = threads.into_iter().map(|thread| thread.join().expect("etcd answers"));
        all.flatten().collect()
    });
    let mut latencies = Latencies::new();
    took.iter().for_each(|took| latencies.add(*took));
    (took.len() as f64 / begun.elapsed().as_secs_f64(), latencies.at(0.99) / 1e3)
}
