//! The HTTP API beside etcd's JSON gateway: `wrk` at the leader of three nodes of each, in alternating order.

use crate::etcd::Etcd;
use crate::figure::{Spread, head, row, shown};
use crate::machine::JsonFile;
use crate::stores::Delays;
use crate::subject::{NodeFlags, Subject};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use std::fmt::Write;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use synod_lab::cluster::local::API_ADDRESS;

/// The programs and the load.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The server to compare with
    #[arg(long, env = "ETCD", default_value = "etcd", value_name = "PROGRAM")]
    etcd: PathBuf,
    /// The load generator
    #[arg(long, env = "WRK", default_value = "wrk", value_name = "PROGRAM")]
    wrk: PathBuf,
    /// Connections
    #[arg(long, env = "CLIENTS", default_value_t = 64)]
    clients: usize,
    /// Bytes of a value
    #[arg(long, env = "SIZE", default_value_t = 256)]
    value_bytes: usize,
    /// Number of keys
    #[arg(long, env = "KEYS", default_value_t = 10_000)]
    keys: usize,
    /// Duration of one measurement, whole seconds
    #[arg(long, env = "SECS", default_value_t = 3)]
    secs: u64,
    /// Rounds, each with both stores
    #[arg(long, env = "PAIRS", default_value_t = 5)]
    pairs: usize,
    #[command(flatten)]
    flags: NodeFlags,
    #[command(flatten)]
    json: JsonFile,
}

/// Synod's rate as a multiple of etcd's.
const TARGET: f64 = 3.0;
const LOADS: [&str; 2] = ["put", "get"];
/// The part of a script for `wrk` that follows its list of requests. It formats them once, and sends them in a cycle.
const DRIVER: &str = r#"
local sent = 0
function init()
  for i, r in ipairs(requests) do requests[i] = wrk.format(r[1], r[2], { ["Content-Type"] = "application/json" }, r[3]) end
end
function request()
  sent = sent + 1
  return requests[sent % #requests + 1]
end
function done(summary, latency)
  local e = summary.errors
  print(string.format('{"requests":%d,"us":%d,"failed":%d,"p99_us":%d}',
    summary.requests, summary.duration, e.connect + e.read + e.write + e.status, latency:percentile(99)))
end
"#;

/// The method, path and body of the request that runs a load on a key.
type RequestOf = fn(load: &str, key: &str, value: &str) -> [String; 3];

fn synod_request(load: &str, key: &str, value: &str) -> [String; 3] {
    let (method, body) = if load == "put" { ("PUT", value) } else { ("GET", "") };
    [method.into(), format!("/v1/keys/{key}"), body.into()]
}

/// A range of one key is a linearizable read, like Synod's GET.
fn etcd_request(load: &str, key: &str, value: &str) -> [String; 3] {
    let (key, value) = (STANDARD.encode(key), STANDARD.encode(value));
    let (path, body) = match load {
        "put" => ("/v3/kv/put", json!({ "key": key, "value": value })),
        _ => ("/v3/kv/range", json!({ "key": key })),
    };
    ["POST".into(), path.into(), body.to_string()]
}

/// One run of `wrk`.
struct Run {
    requests: f64,
    per_second: f64,
    p99_ms: f64,
}

/// Runs the benchmark and prints its results.
pub(crate) fn run(args: &Args) {
    let mut flags = args.flags.list();
    flags.extend(["--api-listen", API_ADDRESS].map(String::from));
    let mut subject = Subject::start(3, &flags);
    let leader = subject.cluster.wait_for_leader();
    let etcd = Etcd::start(&args.etcd, Delays::default());
    let stores: [(SocketAddr, RequestOf); 2] =
        [(etcd.leader_address(), etcd_request), (subject.cluster.api_address(leader), synod_request)];
    let directory = tempfile::tempdir().expect("the system has room for a directory");
    let mut measure = |store: usize, load: &str, secs: u64| {
        let ((address, request_of), script) = (stores[store], directory.path().join("load.lua"));
        std::fs::write(&script, args.script(load, request_of)).expect("the directory is writable");
        subject.cluster.rest(Duration::ZERO);
        args.wrk(address, &script, secs)
    };
    // Every get must find its key.
    for store in 0..stores.len() {
        let mut secs = 1;
        while measure(store, "put", secs).requests < (args.keys + 2 * args.clients) as f64 {
            secs *= 2;
        }
    }
    let mut runs = LOADS.map(|_| [Vec::new(), Vec::new()]);
    for round in 0..args.pairs {
        for (load, runs) in LOADS.iter().zip(&mut runs) {
            for store in [round % 2, 1 - round % 2] {
                runs[store].push(measure(store, load, args.secs));
            }
        }
    }
    print(args, &runs);
}

fn print(args: &Args, runs: &[[Vec<Run>; 2]]) {
    let title = format!("requests/s, {} connections, {} bytes", args.clients, args.value_bytes);
    let columns = [&title, "etcd", "synod", "synod / etcd", "etcd p99, ms", "synod p99, ms"];
    println!("{}", head(&columns));
    let (mut verdicts, mut rows) = (Vec::new(), Vec::<Value>::new());
    for (load, both @ [etcd, synod]) in LOADS.iter().zip(runs) {
        let ratios: Spread = synod.iter().zip(etcd).map(|(a, b)| a.per_second / b.per_second).collect();
        let spreads = |figure: fn(&Run) -> f64| both.each_ref().map(|runs| runs.iter().map(figure).collect::<Spread>());
        let ([etcd, synod], [etcd_p99, synod_p99]) = (spreads(|run| run.per_second), spreads(|run| run.p99_ms));
        let cells = [&etcd, &synod, &ratios, &etcd_p99, &synod_p99].map(Spread::cell);
        println!("{}", row([load.to_string()].into_iter().chain(cells)));
        let met = if ratios.median() >= TARGET { "yes" } else { "no" };
        verdicts.push(format!("{load}: {}; target {TARGET} met: {met}", shown(ratios.median())));
        rows.push(json!({ "load": load, "etcd": etcd.json(), "synod": synod.json(), "ratio": ratios.json() }));
    }
    println!("\n{}", verdicts.join("\n"));
    args.json.write(&json!({ "clients": args.clients, "value_bytes": args.value_bytes, "loads": rows }));
}

impl Args {
    fn script(&self, load: &str, request_of: RequestOf) -> String {
        let (mut script, value) = (String::from("local requests = {\n"), "v".repeat(self.value_bytes));
        for number in 0..self.keys {
            let [method, path, body] = request_of(load, &format!("key{number:08}"), &value);
            // Writing to a String cannot fail.
            let _ = writeln!(script, "{{ {method:?}, {path:?}, {body:?} }},");
        }
        script + "}" + DRIVER
    }

    /// Panics if a request fails, because errors are cheaper than answers.
    fn wrk(&self, address: SocketAddr, script: &Path, secs: u64) -> Run {
        let options = format!("-t 1 -c {} -d {secs} --timeout 10 http://{address} -s", self.clients);
        let output = Command::new(&self.wrk).args(options.split(' ')).arg(script).output();
        let output = output.unwrap_or_else(|error| panic!("{}: {error}", self.wrk.display()));
        let text = String::from_utf8_lossy(&output.stdout);
        let report: Value = serde_json::from_str(text.lines().last().unwrap_or_default()).unwrap_or_default();
        assert!(report["failed"] == 0, "wrk: {text}{}", String::from_utf8_lossy(&output.stderr));
        let number = |name: &str| report[name].as_f64().expect("the script prints it");
        Run {
            requests: number("requests"),
            per_second: number("requests") / number("us") * 1e6,
            p99_ms: number("p99_us") / 1e3,
        }
    }
}
