//! Common incidents, on each port. The commands of `docs/troubleshooting.md` must name the culprit.

#![expect(clippy::unwrap_used, reason = "where a test cannot go on, it says where it stood")]

use crate::support::http::{Request, Response};
use crate::support::redis::Redis;
use crate::support::run::{Ran, Run};
use crate::support::{RawClient, TestCluster, connect, start_cluster, wait_for};
use serde_json::Value;
use std::io::{BufReader, Write};
use std::net::TcpStream;
use synod::kv::{Op, SessionRef};
use synod::paxos::Slot;
use synod::wire::{Outcome, RequestOp, Served};
use synod_engine::kv::testing::put_of;
use synod_lab::cluster::local::{API_ADDRESS, REDIS_ADDRESS};

const PAGE: &str = include_str!("../../docs/troubleshooting.md");
const VALUE_BYTES: usize = 50_000;

/// One connection of an application.
enum App {
    /// With its session and its last number. The library would repeat a refused write until its timeout.
    Binary(RawClient, SessionRef, u64),
    Http(BufReader<TcpStream>),
    Redis(Redis),
}

impl App {
    fn connect(cluster: &TestCluster, port: &str) -> App {
        match port {
            "binary" => {
                let mut client = RawClient::connect(&cluster.addresses()[0]);
                let session = SessionRef { id: fastrand::u128(1..), opened: Slot::ZERO };
                let outcome = client.request(session, 0, RequestOp::Write(Op::Open));
                let Some(Outcome::Done(Served::Done(done))) = outcome else { panic!("{outcome:?}") };
                App::Binary(client, SessionRef { opened: done.slot, ..session }, 0)
            }
            "http" => App::Http(BufReader::new(connect(cluster.api_address(1)))),
            _ => App::Redis(Redis::connect(cluster.redis_address(1))),
        }
    }

    /// Returns whether the write was accepted.
    fn put(&mut self, key: &str, bytes: usize) -> bool {
        let value = "x".repeat(bytes);
        match self {
            App::Binary(client, session, number) => {
                *number += 1;
                let put = RequestOp::Write(put_of(key.to_owned(), value));
                matches!(client.request(*session, *number, put), Some(Outcome::Done(_)))
            }
            App::Http(stream) => succeeds(stream, &Request::new(&format!("PUT /v1/keys/{key}")).body(value)),
            App::Redis(redis) => redis.call(&["SET", key, &value]) == "+OK",
        }
    }

    /// A queue is a list on the Redis port, and has one key for each job on the others.
    fn enqueue(&mut self, job: usize) -> bool {
        match self {
            App::Redis(redis) => redis.call(&["LPUSH", "queue:mail", &"x".repeat(VALUE_BYTES)]).starts_with(':'),
            _ => self.put(&format!("queue:mail:{job}"), VALUE_BYTES),
        }
    }

    fn get(&mut self, key: &str) {
        assert!(match self {
            App::Binary(client, ..) => {
                let get = RequestOp::Get { key: key.to_owned().into() };
                matches!(client.request(SessionRef::default(), 0, get), Some(Outcome::Done(_)))
            }
            App::Http(stream) => succeeds(stream, &Request::new(&format!("GET /v1/keys/{key}?raw"))),
            App::Redis(redis) => redis.call(&["GET", key]).starts_with('$'),
        });
    }
}

fn succeeds(stream: &mut BufReader<TcpStream>, request: &Request) -> bool {
    stream.get_mut().write_all(&request.encode()).unwrap();
    Response::read(stream).unwrap().status < 300
}

/// Runs a command that the page shows, with these further flags.
fn on_call(cluster: &TestCluster, line: &str, flags: &[&str]) -> Ran {
    assert!(PAGE.contains(&format!("$ synod {line}\n")), "the page lacks {line}");
    cluster.synod(line.split(' ')).args(flags).run().ok()
}

fn du(cluster: &TestCluster, line: &str) -> Value {
    on_call(cluster, line, &["--output", "json"]).json()
}

fn top(cluster: &TestCluster) -> Value {
    on_call(cluster, "top --once", &["--output", "json", "--interval", "100ms"]).json()
}

fn busiest<'a>(top: &'a Value, rate: &str) -> &'a Value {
    let clients = top["clients"].as_array().unwrap().iter();
    clients.max_by_key(|client| client[rate].as_f64().unwrap() as u64).unwrap_or(&Value::Null)
}

fn hot_key(cluster: &TestCluster, port: &str) {
    let mut app = App::connect(cluster, port);
    assert!(app.put("visits", 1));
    wait_for("top names the hot key and its client", || {
        (0..100).for_each(|_| app.get("visits"));
        let top = top(cluster);
        let client = busiest(&top, "requests_per_s");
        top["keys"][0]["key"] == "visits" && client["port"] == port && client["last_key"] == "visits"
    });
}

/// The reader sends fewer requests than another client.
fn huge_reads(cluster: &TestCluster, port: &str, other: &mut App) {
    let mut reader = App::connect(cluster, port);
    wait_for("top names the reader", || {
        (0..10).for_each(|_| reader.get("report"));
        (0..20).for_each(|_| other.get("shop/config/currency"));
        let top = top(cluster);
        let client = busiest(&top, "bytes_out_per_s");
        let has_address = client["address"].as_str().is_some_and(|address| address.starts_with("127."));
        has_address && client["port"] == port && client["last_key"] == "report"
    });
}

fn unread_queue(cluster: &mut TestCluster, app: &mut App) {
    let jobs = (0..100).find(|job| !app.enqueue(*job)).unwrap();
    cluster.wait_for_line(&["WARN", "refuses writes at the quota"]);
    on_call(cluster, "status", &[]).shows(0, "memory quota of n1").shows(0, "`synod du`");
    let sizes = du(cluster, "du");
    assert_eq!(sizes["folders"][0]["prefix"], "queue:");
    match app {
        App::Redis(_) => {
            assert!(sizes["keys"][0]["key"] == "queue:mail" && sizes["keys"][0]["length"] == jobs, "{sizes}")
        }
        _ => assert_eq!(sizes["folders"][0]["keys"], jobs),
    }
    cluster.synod(["del", "--prefix", "queue:", "--yes"]).run().ok();
    assert!(!on_call(cluster, "status", &[]).stdout.contains("quota"));
}

/// Another key is larger than each of the culprits.
fn growing_prefix(cluster: &TestCluster, app: &mut App) {
    let carts = (0..100).find(|cart| !app.put(&format!("shop/carts/{cart}"), VALUE_BYTES)).unwrap();
    let figure = "% of the 1 MiB memory quota of n1";
    on_call(cluster, "status", &[]).shows(0, figure);
    assert_eq!(du(cluster, "du")["folders"][0]["prefix"], "shop/");
    let folder = &du(cluster, "du shop/")["folders"][0];
    assert!(folder["prefix"] == "shop/carts/" && folder["keys"] == carts, "{folder}");
    assert_eq!(folder["bytes_without_ttl"], folder["bytes"]);

    cluster.synod(["doctor"]).run().shows(1, figure).shows(1, "`synod du`");
    on_call(cluster, "top --once", &["--interval", "100ms"]).shows(0, figure);
    cluster.synod(["explain", &format!("shop/carts/{carts}")]).run().shows(0, figure);
}

#[test]
fn doctor_reports_the_elections_of_a_duel() {
    let mut cluster = start_cluster(3, &["--allow-faults"]);
    let tell_two = |cluster: &TestCluster, line| [1, 2].map(|id| cluster.nodes.ask(id, line).unwrap());
    tell_two(&cluster, "fault duel 60s");
    cluster.wait_for_status(3, |status| status["recent_elections"].as_u64() > Some(6));
    tell_two(&cluster, "fault clear");
    wait_for("doctor reports them", || {
        cluster.synod(["doctor"]).run().stdout.contains("elections in the last 30 minutes")
    });
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "make test-slow"]
    fn three_commands_name_the_culprit() {
        for port in ["binary", "http", "redis"] {
            println!("on the {port} port");
            let mut cluster =
                start_cluster(1, &["--quota", "1MiB", "--api-listen", API_ADDRESS, "--redis-listen", REDIS_ADDRESS]);
            let mut app = App::connect(&cluster, port);
            assert!(app.put("shop/config/currency", 3) && app.put("report", 4 * VALUE_BYTES));
            hot_key(&cluster, port);
            huge_reads(&cluster, port, &mut app);
            unread_queue(&mut cluster, &mut app);
            growing_prefix(&cluster, &mut app);
        }
    }
}
