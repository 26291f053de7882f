//! The HTTP API beside etcd's JSON gateway: `wrk` at the leader of three nodes of each.

use crate::cluster::{Cluster, KEYS};
use crate::conditions::Delays;
use crate::driver::{Bound::AtLeast, Driver, Row};
use crate::etcd::Etcd;
use crate::figure::{Figures, RATE};
use crate::redis::last_line;
use crate::settings::Settings;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::process::Command;
use synod_lab::cluster::local::API_ADDRESS;

/// The part of a script for `wrk` that follows its list of requests. It formats them once, and sends them in a cycle.
const SCRIPT: &str = r#"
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

pub(crate) fn http(settings: &Settings, driver: &mut Driver) {
    let mut cluster = Cluster::start(settings, &["--api-listen", API_ADDRESS]);
    let (leader, etcd) = (cluster.wait_for_leader(), Etcd::start(&settings.etcd, Delays::default()));
    let mut subjects: [(_, (SocketAddr, RequestOf)); 2] =
        [("Synod", (cluster.api_address(leader), synod_request)), ("etcd", (etcd.leader_address(), etcd_request))];
    // Every get must find its key.
    for (_, subject) in subjects {
        let (mut secs, needed) = (1, settings.keys_or(KEYS) + 2 * settings.clients_or(64));
        while wrk(settings, subject, "put", secs).get("requests") < needed as f64 {
            secs *= 2;
        }
    }
    let rows = ["put", "get"].map(|load| Row { name: load.into(), load, targets: &[("etcd", AtLeast(3.0))] });
    let secs = settings.span_or(3.0).as_secs().max(1);
    driver.rows(settings.rounds_or(5), &mut subjects, &rows, |subject, load| wrk(settings, *subject, load, secs));
}

/// Panics if a request fails, because errors are cheaper than answers.
fn wrk(settings: &Settings, (address, request_of): (SocketAddr, RequestOf), load: &str, secs: u64) -> Figures {
    let (script, value) = (tempfile::NamedTempFile::new().expect("a file"), "v".repeat(settings.size_or(256)));
    let request = |number| {
        let [method, path, body] = request_of(load, &format!("key{number:08}"), &value);
        format!("{{ {method:?}, {path:?}, {body:?} }},\n")
    };
    let requests: String = (0..settings.keys_or(KEYS)).map(request).collect();
    std::fs::write(&script, format!("local requests = {{\n{requests}}}{SCRIPT}")).expect("the file can be written");
    let options = format!("-t 1 -c {} -d {secs} --timeout 10 http://{address} -s", settings.clients_or(64));
    let line = last_line(Command::new(&settings.wrk).args(options.split(' ')).arg(script.path()));
    let report: Value = serde_json::from_str(&line).unwrap_or_default();
    assert!(report["failed"] == 0, "wrk: {line}");
    let [requests, us, p99_us] = ["requests", "us", "p99_us"].map(|name| report[name].as_f64().expect("it is printed"));
    Figures::of(RATE, requests / us * 1e6).and("p99, ms", p99_us / 1e3).and("requests", requests)
}
