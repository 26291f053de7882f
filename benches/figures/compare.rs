//! Synod, etcd and Redis in one run, under the same load generator: a thread and a connection for each client, with one
//! request at a time.
//!
//! Synod and etcd have three nodes, durable writes and linearizable reads. Redis is a single server that syncs every
//! write. The stores take turns, so that a slow minute of the machine affects all of them.

use crate::etcd::{self, Etcd};
use crate::figure::{Figure, Latencies, Spread, head, row};
use crate::machine::{JsonFile, Machine};
use crate::now;
use crate::redis_server::{self, RedisServer};
use crate::reference::References;
use crate::subject::{NodeFlags, Spans, Subject};
use crate::support;
use bytes::Bytes;
use serde_json::{Value, json};
use std::time::Duration;
use synod::client::blocking;

/// The programs and the load.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The etcd server
    #[arg(long, env = "ETCD", default_value = "etcd", value_name = "PROGRAM")]
    etcd: String,
    /// The Redis server
    #[arg(long, env = "REDIS_SERVER", default_value = "redis-server", value_name = "PROGRAM")]
    redis_server: String,
    /// Rounds, each with all three stores
    #[arg(long, env = "PAIRS", default_value_t = 6)]
    rounds: usize,
    #[command(flatten)]
    spans: Spans,
    #[command(flatten)]
    flags: NodeFlags,
    #[command(flatten)]
    json: JsonFile,
}

const STORES: [&str; 3] = ["Synod", "etcd", "Redis"];
/// An operation, and the number of clients.
const LOADS: [(Operation, usize); 4] = [
    (Operation::Put, 1),
    (Operation::Put, CLIENTS_MAX),
    (Operation::Get, 1),
    (Operation::Get, CLIENTS_MAX),
];
const CLIENTS_MAX: usize = 64;
const KEYS: usize = 10_000;
const VALUE: &[u8] = &[b'v'; 256];
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug)]
enum Operation {
    Put,
    Get,
}

/// A client of any of the stores.
trait Client: Send {
    /// Sets a key to [`VALUE`], or reads it. Returns whether that succeeded.
    fn perform(&mut self, operation: Operation, key: &Bytes) -> bool;
}

impl Client for blocking::Client {
    fn perform(&mut self, operation: Operation, key: &Bytes) -> bool {
        match operation {
            Operation::Put => self.put(key.clone(), VALUE).is_ok(),
            Operation::Get => self.get(key.clone()).is_ok_and(|found| found.is_some()),
        }
    }
}

impl Client for etcd::Client {
    fn perform(&mut self, operation: Operation, key: &Bytes) -> bool {
        match operation {
            Operation::Put => self.put(key, VALUE).is_some(),
            Operation::Get => self.range(key, b"", 0).is_some_and(|page| page.keys == 1),
        }
    }
}

impl Client for redis_server::Client {
    fn perform(&mut self, operation: Operation, key: &Bytes) -> bool {
        match operation {
            Operation::Put => self.call(&[b"SET", key, VALUE]).is_some(),
            Operation::Get => self.call(&[b"GET", key]).is_some(),
        }
    }
}

/// Runs the benchmark and prints its results.
pub(crate) fn run(args: &Args) {
    let machine = Machine::inspect(&mut References::new());
    println!("{}; {KEYS} keys with values of {} bytes\n", machine.line(), VALUE.len());
    let mut synod = Subject::start(3, &args.flags.list());
    let etcd = Etcd::start(&args.etcd);
    let redis = RedisServer::start(&args.redis_server);
    let endpoints = synod.cluster.addresses();
    let keys: Vec<Bytes> = (0..KEYS).map(|key| format!("{key:016}").into()).collect();
    let mut stores = [
        connect_and_fill(&keys, || support::client(&endpoints, TIMEOUT)),
        connect_and_fill(&keys, || etcd.leader().expect("etcd has a leader")),
        connect_and_fill(&keys, || redis.client()),
    ];
    println!("{}", head(&["load", "store", "operations/s", "p50, ms", "p99, ms"]));
    let mut rows = Vec::new();
    for (operation, clients) in LOADS {
        let mut figures = STORES.map(|_| Vec::new());
        for round in 0..args.rounds {
            // The stores also take turns at being first.
            for store in (round..round + STORES.len()).map(|turn| turn % STORES.len()) {
                figures[store].push(measure(&mut stores[store][..clients], operation, &keys, args.spans));
            }
            synod.cluster.rest(Duration::ZERO);
        }
        let load = format!(
            "{operation:?}s, {clients} client{}",
            if clients == 1 { "" } else { "s" }
        )
        .to_lowercase();
        rows.extend((STORES.iter().zip(&figures)).map(|(store, figures)| print(&load, store, figures)));
    }
    args.json.write(&json!({ "machine": machine.json(), "rows": rows }));
}

/// Connects all clients of a store, and writes every key through them.
fn connect_and_fill<C: Client + 'static>(keys: &[Bytes], connect: impl Fn() -> C) -> Vec<Box<dyn Client>> {
    let mut clients: Vec<Box<dyn Client>> = (0..CLIENTS_MAX).map(|_| Box::new(connect()) as _).collect();
    std::thread::scope(|scope| {
        for (client, keys) in clients.iter_mut().zip(keys.chunks(KEYS.div_ceil(CLIENTS_MAX))) {
            scope.spawn(|| {
                assert!(
                    keys.iter().all(|key| client.perform(Operation::Put, key)),
                    "a put failed"
                )
            });
        }
    });
    clients
}

/// Has each client repeat an operation on random keys. Operations count if they begin after the warm-up.
fn measure(clients: &mut [Box<dyn Client>], operation: Operation, keys: &[Bytes], spans: Spans) -> Figure {
    let start = now() + Duration::from_secs_f64(spans.warmup);
    let end = start + spans.span();
    let repeat = |client: &mut Box<dyn Client>| {
        let (mut took, mut begun) = (Vec::new(), now());
        while begun < end {
            let key = &keys[fastrand::usize(..keys.len())];
            assert!(client.perform(operation, key), "{operation:?} failed");
            let ended = now();
            took.extend((begun >= start).then(|| ended - begun));
            begun = ended;
        }
        took
    };
    let mut latencies = Latencies::new();
    std::thread::scope(|scope| {
        let threads: Vec<_> = clients
            .iter_mut()
            .map(|client| scope.spawn(|| repeat(client)))
            .collect();
        for thread in threads {
            let took = thread.join().expect("every operation succeeds");
            took.into_iter().for_each(|took| latencies.add(took));
        }
    });
    Figure::of(&latencies, spans.span())
}

fn print(load: &str, store: &str, figures: &[Figure]) -> Value {
    let spread = |of: fn(&Figure) -> f64| figures.iter().map(of).collect::<Spread>();
    let rate = spread(|figure| figure.ops_per_s);
    let p50 = spread(|figure| figure.p50_us / 1e3);
    let p99 = spread(|figure| figure.p99_us / 1e3);
    println!("{}", row([load, store, &rate.cell(), &p50.cell(), &p99.cell()]));
    json!({ "load": load, "store": store, "ops_per_s": rate.json(), "p50_ms": p50.json(), "p99_ms": p99.json() })
}
