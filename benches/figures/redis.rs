//! Clients of Redis: `redis-benchmark` against three nodes, and against one `redis-server` that syncs every write, by
//! turns.

use crate::figure::{Spread, head, row, shown};
use crate::machine::JsonFile;
use crate::redis_server::RedisServer;
use crate::subject::{NodeFlags, Subject};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;
use synod_lab::cluster::local::REDIS_ADDRESS;

/// The programs and the load.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The server to compare with
    #[arg(long, env = "REDIS_SERVER", default_value = "redis-server", value_name = "PROGRAM")]
    redis_server: String,
    /// The load generator
    #[arg(long, env = "REDIS_BENCHMARK", default_value = "redis-benchmark", value_name = "PROGRAM")]
    redis_benchmark: String,
    /// Connections
    #[arg(long, env = "CLIENTS", default_value_t = 50)]
    pub(crate) clients: usize,
    /// Bytes of a value
    #[arg(long, env = "SIZE", default_value_t = 256)]
    pub(crate) value_bytes: usize,
    /// Commands of one measurement with one command at a time; with more, four times as many
    #[arg(long, env = "REQUESTS", default_value_t = 50_000)]
    pub(crate) requests: usize,
    /// Rounds, each with both servers
    #[arg(long, env = "PAIRS", default_value_t = 10)]
    pub(crate) pairs: usize,
    #[command(flatten)]
    flags: NodeFlags,
    #[command(flatten)]
    pub(crate) json: JsonFile,
}

/// The loads: a command, how many a client sends at once, and the target as a share of Redis.
const LOADS: [(&str, usize, f64); 4] = [("SET", 1, 0.7), ("GET", 1, 0.9), ("SET", 16, 0.7), ("GET", 16, 0.7)];
/// Keys that the commands name.
const KEYS: usize = 10_000;

/// A cluster of three nodes, and a `redis-server`.
pub(crate) struct Servers {
    pub(crate) subject: Subject,
    pub(crate) redis: RedisServer,
    /// The Redis port of the leader.
    pub(crate) leader: SocketAddr,
}

pub(crate) fn start(args: &Args) -> Servers {
    let mut flags = args.flags.list();
    flags.extend(["--redis-listen".to_owned(), REDIS_ADDRESS.to_owned()]);
    let mut subject = Subject::start(3, &flags);
    let leader = subject.cluster.wait_for_leader();
    let redis = RedisServer::start(args.redis_server.as_ref(), Duration::ZERO);
    let synod = subject.cluster.nodes.redis_address(leader);
    Servers { subject, redis, leader: synod }
}

/// Runs the benchmark and prints its results.
pub(crate) fn run(args: &Args) {
    let Servers { mut subject, redis, leader: synod } = start(args);
    let rate = |address, (name, pipeline, _): (&str, usize, f64)| args.measure(address, name, pipeline, &["-t", name]);
    let mut figures = LOADS.map(|_| (Vec::new(), Vec::new()));
    for round in 0..args.pairs {
        for (load, (of_redis, of_synod)) in LOADS.iter().zip(&mut figures) {
            // The first one of a pair finds a cooler machine.
            match round % 2 {
                0 => {
                    of_redis.push(rate(redis.address, *load));
                    of_synod.push(rate(synod, *load));
                }
                _ => {
                    of_synod.push(rate(synod, *load));
                    of_redis.push(rate(redis.address, *load));
                }
            }
        }
        subject.cluster.rest(Duration::ZERO);
    }
    print(args, &figures);
}

fn print(args: &Args, figures: &[(Vec<f64>, Vec<f64>)]) {
    let title = format!("commands/s, {} clients, {} bytes", args.clients, args.value_bytes);
    println!("{}", head(&[&title, "redis-server", "synod, 3 nodes", "synod / redis-server"]));
    let (mut verdicts, mut rows) = (Vec::new(), Vec::<Value>::new());
    for ((name, pipeline, least), (redis, synod)) in LOADS.iter().zip(figures) {
        let ratios: Spread = synod.iter().zip(redis).map(|(synod, redis)| synod / redis).collect();
        let [redis, synod] = [redis, synod].map(|rates| rates.iter().copied().collect::<Spread>());
        let name = format!("{name}, {pipeline} at once");
        println!("{}", row([name.clone(), redis.cell(), synod.cell(), ratios.cell()]));
        let met = if ratios.median() >= *least { "yes" } else { "no" };
        verdicts.push(format!("{name}: {}; target {least} met: {met}", shown(ratios.median())));
        rows.push(json!({ "load": name, "redis": redis.json(), "synod": synod.json(), "ratio": ratios.json() }));
    }
    println!("\n{}", verdicts.join("\n"));
    args.json.write(&json!({ "clients": args.clients, "value_bytes": args.value_bytes, "loads": rows }));
}

impl Args {
    /// Commands per second, as `redis-benchmark` reports them. `words` select a test or are a command.
    pub(crate) fn measure(&self, address: SocketAddr, name: &str, pipeline: usize, words: &[&str]) -> f64 {
        let requests = self.requests * if pipeline > 1 { 4 } else { 1 };
        // Adding a member again is no write for Redis, which then does not sync.
        let keys = if name == "SADD" { 1_000_000_000 } else { KEYS };
        let options = [
            ("-h", address.ip().to_string()),
            ("-p", address.port().to_string()),
            ("-c", self.clients.to_string()),
            ("-d", self.value_bytes.to_string()),
            ("-n", requests.to_string()),
            ("-P", pipeline.to_string()),
            ("-r", keys.to_string()),
        ];
        let options = options.iter().flat_map(|(name, value)| [*name, value]);
        let program = &self.redis_benchmark;
        let output = Command::new(program).args(options).arg("--csv").args(words).output();
        let output = output.unwrap_or_else(|error| panic!("{program}: {error}"));
        let text = String::from_utf8_lossy(&output.stdout);
        let line = text.lines().find(|line| line.starts_with(&format!("\"{name}")));
        let rate = line.and_then(|line| line.split("\",\"").nth(1)?.parse().ok());
        rate.unwrap_or_else(|| {
            panic!("{program} has no figure for {name}: {text}{}", String::from_utf8_lossy(&output.stderr))
        })
    }
}
