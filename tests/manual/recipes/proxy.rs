//! Runs the nginx configuration of `docs/http.md` while nodes are killed.

use super::page;
use crate::support::background::Background;
use crate::support::channel::{Channel, call};
use crate::support::http::Request;
use crate::support::ports::Ports;
use crate::support::process::Process;
use crate::support::run::read_to;
use crate::support::{PATIENCE, TestCluster, client, connect, now, start_cluster, wait_for};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::net::TcpStream;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use synod::kv::{Range, Versioned};
use synod_cluster::local::API_ADDRESS;

const HOST: &str = "synod.example";
const WRITERS_PER_KIND: usize = 4;

struct Nginx {
    address: String,
    _process: Process,
    _directory: tempfile::TempDir,
    _ports: Ports,
}

impl Nginx {
    /// Starts one process with the page's configuration, in which only the addresses are replaced.
    fn start(cluster: &TestCluster) -> Nginx {
        let directory = tempfile::tempdir().unwrap();
        let ports = Ports::reserve();
        let page = page("http.md");
        let (site, _) = page.split_once("```nginx\n").unwrap().1.split_once("```").unwrap();
        let mut site = site.replace("127.0.0.1:8080", &ports.address(1));
        for id in cluster.ids() {
            site = site.replace(&format!("127.0.0.1:750{id} "), &format!("{} ", cluster.api_address(id)));
        }
        let folders = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|it| format!("{it}_temp_path {it};"));
        let main = "daemon off; master_process off; pid pid; error_log log; events {}";
        let file = directory.path().join("nginx.conf");
        std::fs::write(&file, format!("{main} http {{ access_log off; {} {site} }}", folders.concat())).unwrap();
        let mut command = Command::new("nginx");
        let mut process =
            Process::spawn(command.args(["-e", "stderr", "-p"]).arg(directory.path()).arg("-c").arg(file));
        wait_for("nginx listens", || {
            assert_eq!(process.0.try_wait().unwrap(), None, "nginx refuses the configuration");
            TcpStream::connect(ports.address(1)).is_ok()
        });
        Nginx { address: ports.address(1), _process: process, _directory: directory, _ports: ports }
    }
}

/// `line`: the method and the target.
fn request(line: &str, headers: &[&str], body: &str) -> Request {
    Request::new(line).version_1_0().host(HOST).headers(["Content-Type: application/json"]).headers(headers).body(body)
}

/// The status and the body of the response, on a new connection.
fn send(address: &str, line: &str, headers: &[&str], body: &str) -> (u16, String) {
    request(line, headers, body).send(connect(address)).unwrap().parts()
}

/// The kinds of writes. Each write has a key of its own, whose final state shows how often it ran.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Put,
    Create,
    Increment,
    /// An increment that is repeated under an idempotency key until it succeeds.
    Repeated,
}

const KINDS: [Kind; 4] = [Kind::Put, Kind::Create, Kind::Increment, Kind::Repeated];

/// What the page says that a response means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Done,
    NotDone,
    Unknown,
}

fn outcome((status, body): (u16, String)) -> Outcome {
    let is_refusal = serde_json::from_str::<Value>(&body).is_ok_and(|error| error["outcome"] == "not_done");
    match status {
        ..300 => Outcome::Done,
        500.. if !is_refusal => Outcome::Unknown,
        _ => Outcome::NotDone,
    }
}

/// Returns the outcome of the first attempt.
fn write(address: &str, kind: Kind, key: &str) -> Outcome {
    let put = |headers: &[&str]| outcome(send(address, &format!("PUT /v1/keys/{key}"), headers, "1"));
    let increment = json!({"then": [{"op": "incr", "key": key}]}).to_string();
    let post = |headers: &[&str]| outcome(send(address, "POST /v1/txn", headers, &increment));
    match kind {
        Kind::Put => put(&[]),
        Kind::Create => put(&["If-None-Match: *"]),
        Kind::Increment => post(&[]),
        Kind::Repeated => {
            let attempt = || post(&[&format!("Idempotency-Key: {key}")]);
            let first = attempt();
            wait_for("a repeat succeeds", || first == Outcome::Done || attempt() == Outcome::Done);
            first
        }
    }
}

/// Compares the outcomes with the store. Returns the kinds of writes that ran although their response was lost.
fn check(cluster: &TestCluster, writes: &Mutex<Vec<(String, Kind, Outcome)>>) -> BTreeSet<Kind> {
    let writes = writes.lock().unwrap().clone();
    let entries = client(&cluster.addresses(), PATIENCE).scan(Range::of_prefix("w/")).unwrap().entries;
    let stored: BTreeMap<_, Versioned> = entries.into_iter().map(|entry| (entry.key, entry.value)).collect();
    let mut hidden = BTreeSet::new();
    for (key, kind, outcome) in writes {
        let found = stored.get(key.as_bytes());
        assert!(found.is_none_or(|it| it.value == "1" && it.version == it.created), "{key} ran twice: {found:?}");
        match (kind, outcome) {
            (Kind::Repeated, _) | (_, Outcome::Done) => assert!(found.is_some(), "{key} is lost"),
            (_, Outcome::NotDone) => assert!(found.is_none(), "{key} ran, and was reported as not done"),
            (_, Outcome::Unknown) => {}
        }
        if found.is_some() && outcome == Outcome::Unknown {
            hidden.insert(kind);
        }
    }
    hidden
}

#[test]
fn nginx_waits_longer_than_a_lock_request_may_take() {
    let api: Value = serde_json::from_str(include_str!("../../../src/gateway/protocols/api/openapi.json")).unwrap();
    let mut schemas = api["components"]["schemas"].as_object().unwrap().values();
    let wait_ms = schemas.find_map(|schema| schema["properties"]["wait_ms"]["maximum"].as_u64()).unwrap();
    let page = page("http.md");
    let (seconds, _) = page.split_once("proxy_read_timeout ").unwrap().1.split_once("s;").unwrap();
    assert!(seconds.parse::<u64>().unwrap() * 1000 > wait_ms);
}

#[test]
#[ignore = "needs nginx: make test-recipes"]
fn behind_nginx_no_write_runs_twice_or_is_wrongly_reported_as_not_done() {
    let mut cluster = start_cluster(3, &["--api-listen", API_ADDRESS, "--http-host", HOST]);
    let nginx = Nginx::start(&cluster);
    let address = &nginx.address;

    // Keys, large values and events pass unchanged.
    let mut watch = connect(address);
    watch.write_all(&request("GET /v1/watch?prefix=http:&keys_only", &[], "").encode()).unwrap();
    read_to("event: progress", &mut watch);
    let large = "x".repeat(2 << 20);
    assert_eq!(outcome(send(address, "PUT /v1/keys/http://x%2F..%2Fy", &[], &large)), Outcome::Done);
    read_to(r#""key":"http://x/../y""#, &mut watch);
    assert!(send(address, "GET /v1/keys/http://x%2F..%2Fy?raw", &[], "") == (200, large.clone()));
    assert!(Channel::open(address).run(&call("GET /v1/keys/", "http://x/../y", "")).item().1 == large);

    let writes = Arc::new(Mutex::new(Vec::new()));
    let start_writer = |(writer, kind): (usize, Kind)| {
        let address = address.clone();
        let writes = writes.clone();
        let mut count = 0;
        Background::start(move || {
            count += 1;
            let key = format!("w/{kind:?}/{writer}/{count}");
            let outcome = write(&address, kind, &key);
            writes.lock().unwrap().push((key, kind, outcome));
            outcome == Outcome::Done
        })
    };
    let writers = Vec::from_iter(KINDS.repeat(WRITERS_PER_KIND).into_iter().enumerate().map(start_writer));

    // Every node is killed at least once. The kills go on until, for each kind, a write has run whose outcome nginx
    // reported as unknown.
    let until = now() + 3 * PATIENCE;
    for (round, id) in cluster.ids().into_iter().cycle().enumerate() {
        for writer in &writers {
            writer.wait_for_more(&mut cluster, 3);
        }
        if round >= 3 && check(&cluster, &writes).len() == KINDS.len() {
            break;
        }
        assert!(now() < until, "no kill has hit a write of each kind");
        assert!(cluster.kill_node(id));
        for _ in 0..3 {
            assert_eq!(send(address, "GET /v1", &[], "").0, 200, "a read goes to the next node");
        }
        for writer in &writers {
            writer.wait_for_more(&mut cluster, 3);
        }
        cluster.start_node(id).unwrap();
        cluster.wait_for_quorum(id);
        cluster.rest(Duration::from_secs(3)); // until `fail_timeout` has passed, which nginx counts in whole seconds
    }
    for writer in writers {
        writer.finish();
    }
    check(&cluster, &writes);
}
