//! What TLS costs: puts, gets, a failover, and many clients that connect at once. Two clusters, one in plain text and one
//! with TLS, are measured by turns.

use crate::failover;
use crate::figure::{Spread, head, row, shown};
use crate::machine::JsonFile;
use crate::now;
use crate::subject::{Load, NodeFlags, Spans, Subject};
use crate::support::{TLS, TestCluster};
use serde_json::{Value, json};
use std::time::Duration;
use synod::client::{ClientMachine, End, Options, Pool};
use synod::wire::RequestOp;

/// The numbers of measurements.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    spans: Spans,
    /// Clients that put and get
    #[arg(long, env = "CLIENTS", default_value_t = 64)]
    clients: usize,
    /// Rounds, each with both clusters
    #[arg(long, env = "PAIRS", default_value_t = 10)]
    pairs: usize,
    /// Clients that connect at once
    #[arg(long, env = "CONNECTIONS", default_value_t = 1_000)]
    connections: usize,
    /// How often the leader of each cluster is killed
    #[arg(long, env = "KILLS", default_value_t = 10)]
    kills: usize,
    #[command(flatten)]
    flags: NodeFlags,
    #[command(flatten)]
    json: JsonFile,
}

const VALUE_BYTES: usize = 256;
/// Targets: operations per second, as a share of plain text.
const PUTS_MIN: f64 = 0.85;
const GETS_MIN: f64 = 0.7;
/// Time limit for all clients to connect.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(60);

/// The results of one kind of measurement.
#[derive(Default)]
struct Pairs {
    plain: Vec<f64>,
    tls: Vec<f64>,
}

/// Runs the benchmark and prints its results.
pub(crate) fn run(args: &Args) {
    let flags = args.flags.list();
    let tls_flags: Vec<String> = flags.iter().cloned().chain([TLS.to_owned()]).collect();
    let mut both = [&flags, &tls_flags].map(|flags| Subject::start(3, flags));
    let (mut puts, mut gets, mut connects) = (Pairs::default(), Pairs::default(), Pairs::default());
    for round in 0..args.pairs {
        for (preset, pairs) in [("put", &mut puts), ("get", &mut gets)] {
            let load = Load { preset, clients: args.clients, pipeline: 1, value_bytes: VALUE_BYTES };
            pairs.measure(&mut both, round, |subject| subject.measure(load, args.spans).ops_per_s);
        }
        connects.measure(&mut both, round, |subject| connect(&subject.cluster, args.connections));
    }
    drop(both);
    let outages = Pairs {
        plain: failover::outages(args.kills, &flags).all(),
        tls: failover::outages(args.kills, &tls_flags).all(),
    };
    println!("{}", head(&["", "plain", "TLS", "TLS / plain"]));
    let connecting = format!("{} clients connect, ms", args.connections);
    puts.print(&format!("puts/s, {} clients", args.clients));
    gets.print(&format!("gets/s, {} clients", args.clients));
    connects.print(&connecting);
    outages.print("leader killed: to the next write, ms");
    println!();
    for (what, pairs, least) in [("puts", &puts, PUTS_MIN), ("gets", &gets, GETS_MIN)] {
        let share = pairs.ratio().median();
        let met = if share >= least { "yes" } else { "no" };
        println!("{what}: {} of plain; target {least} met: {met}", shown(share));
    }
    args.json.write(&json!({
        "puts_per_s": puts.json(),
        "gets_per_s": gets.json(),
        "connect_ms": connects.json(),
        "outage_ms": outages.json(),
    }));
}

impl Pairs {
    /// Measures both clusters, each first in every second round.
    fn measure(&mut self, both: &mut [Subject; 2], round: usize, measure: impl Fn(&mut Subject) -> f64) {
        for place in [round % 2, (round + 1) % 2] {
            let figure = measure(&mut both[place]);
            let figures = if place == 0 { &mut self.plain } else { &mut self.tls };
            figures.push(figure);
        }
    }

    fn ratio(&self) -> Spread {
        let pairs = self.plain.iter().zip(&self.tls);
        pairs.map(|(plain, tls)| tls / plain).collect()
    }

    fn spreads(&self) -> [Spread; 3] {
        let spread = |figures: &[f64]| figures.iter().copied().collect();
        [spread(&self.plain), spread(&self.tls), self.ratio()]
    }

    fn print(&self, name: &str) {
        let cells = self.spreads().map(|spread| spread.cell());
        println!("{}", row([name.to_owned()].into_iter().chain(cells)));
    }

    fn json(&self) -> Value {
        let [plain, tls, ratio] = self.spreads().map(|spread| spread.json());
        json!({ "plain": plain, "tls": tls, "ratio": ratio })
    }
}

/// The time in milliseconds until all of these clients have connected at once and got an answer.
fn connect(cluster: &TestCluster, clients: usize) -> f64 {
    let security = cluster.security().expect("the certificates are there");
    let mut pool = Pool::with_security(security).expect("the system gives a poll");
    let begun = now();
    for _ in 0..clients {
        let options = Options::random().expect("the system gives random numbers");
        let client = pool.add(ClientMachine::new(cluster.addresses(), options));
        let get = RequestOp::Get { key: "key".into() };
        pool.submit(pool.now(), client, 0, get, CONNECT_TIMEOUT);
    }
    let mut completions = Vec::new();
    while completions.len() < clients {
        pool.turn(None, &mut completions).expect("the poll works");
    }
    let took = begun.elapsed();
    let refused = completions.iter().find(|done| !matches!(done.end, End::Done(_)));
    assert!(refused.is_none(), "{}", refused.map_or(String::new(), |done| done.end.to_string()));
    took.as_secs_f64() * 1e3
}
