//! Common incidents, on each port. The commands of `docs/troubleshooting.md` must name the culprit.

use crate::support::http::{Request, Response};
use crate::support::process::Process;
use crate::support::redis::Redis;
use crate::support::run::{Ran, Run};
use crate::support::secured::{SLOW_SCRIPT, Secured};
use crate::support::{RawClient, TestCluster, connect, start_cluster, wait_for};
use serde_json::Value;
use std::io::{BufReader, IoSlice, Write};
use std::net::TcpStream;
use synod::kv::{SessionRef, Writer};
use synod::paxos::{LogTime, NodeId, Slot};
use synod::tls::{Credentials, Expected, Files, Session};
use synod::wire::{Outcome, RequestOp, Served};
use synod_cluster::local::{API_ADDRESS, REDIS_ADDRESS};
use synod_engine::kv::testing::put_of;
use synod_node::certs::Holder;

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
                let id = SessionRef { id: fastrand::u128(1..), opened: Slot::ZERO };
                App::Binary(RawClient::connect(&cluster.addresses()[0]), id, 0)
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
                let nodes = client.request(SessionRef::default(), 0, RequestOp::Nodes);
                let Some(Outcome::Done(Served::Nodes(nodes))) = nodes else { panic!("{nodes:?}") };
                let writer = Writer::Client { id: session.id, valid_until: LogTime(nodes.log_time.0 + 60_000) };
                let put = RequestOp::Write(put_of(key.to_owned(), value));
                matches!(client.request(writer, *number, put), Some(Outcome::Done(_)))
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
        for _ in 0..100 {
            app.get("visits");
        }
        let top = top(cluster);
        let client = busiest(&top, "requests_per_s");
        top["keys"][0]["key"] == "visits" && client["port"] == port && client["last_key"] == "visits"
    });
}

/// The reader sends fewer requests than another client.
fn huge_reads(cluster: &TestCluster, port: &str, other: &mut App) {
    let mut reader = App::connect(cluster, port);
    wait_for("top names the reader", || {
        for _ in 0..10 {
            reader.get("report");
        }
        for _ in 0..20 {
            other.get("shop/config/currency");
        }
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
            assert!(sizes["keys"][0]["key"] == "queue:mail" && sizes["keys"][0]["length"] == jobs, "{sizes}");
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

/// Runs a command that the page shows, as a user with only `read` and `monitor`.
fn as_monitor(secured: &Secured, line: &str, flags: &[&str]) -> Ran {
    assert!(PAGE.contains(&format!("$ synod {line}\n")), "the page lacks {line}");
    secured.synod("oncall", line).args(flags).run().ok()
}

fn monitor_top(secured: &Secured, output: &str) -> Ran {
    as_monitor(secured, "top --once", &["--interval", "10ms", "--output", output])
}

fn has_line(ran: &Ran, parts: &[&str]) -> bool {
    ran.stdout.lines().any(|line| parts.iter().all(|part| line.contains(part)))
}

#[track_caller]
fn expect_line(ran: &Ran, parts: &[&str]) {
    assert!(has_line(ran, parts), "no line has {parts:?}: {}", ran.text());
}

/// On a busy machine, a node may miss one run of `top`.
fn await_top_line(secured: &Secured, parts: &[&str]) {
    wait_for(&format!("top has a line with {parts:?}"), || has_line(&monitor_top(secured, "text"), parts));
}

/// Other keys are larger than each of the culprits.
fn many_small_keys(secured: &Secured) {
    let mut app = secured.redis("shop", 1);
    for (prefix, keys, bytes) in [("page:", 12, 500), ("celery-task-meta-", 100u64, 100)] {
        for id in 0..keys {
            let key = format!("{prefix}{:016x}", id.wrapping_mul(0x9e37_79b9_7f4a_7c15));
            assert_eq!(app.call(&["SET", &key, &"x".repeat(bytes)]), "+OK");
        }
    }
    expect_line(&as_monitor(secured, "du", &[]), &[" 100 ", "celery-task-meta- (common prefix)"]);
}

fn slow_script(secured: &Secured) {
    let mut app = secured.redis("shop", 1);
    assert_eq!(app.call(&["EVAL", SLOW_SCRIPT, "1", "report"]), ":1");
    let top = &monitor_top(secured, "json").json();
    let slowest = &top["slow_commands"][0];
    assert!(slowest["address"] == app.address() && slowest["key"] == "report", "{top}");
    expect_line(&monitor_top(secured, "text"), &[&app.address(), "shop", slowest["script"].as_str().unwrap()]);
    expect_line(&secured.synod("oncall", "doctor").run(), &["slow commands", &app.address()]);
}

fn sleeping_subscriber(secured: &mut Secured) {
    let [mut sleeper, mut publisher] = ["mail", "shop"].map(|user| secured.redis(user, 1));
    sleeper.must("CLIENT SETNAME sleeper");
    sleeper.must("SUBSCRIBE feed");
    let message = "x".repeat(1_000_000);
    let mut is_delivered = || publisher.call(&["PUBLISH", "feed", &message]) == ":1";
    assert!((0..20).all(|_| is_delivered()));
    let top = monitor_top(secured, "json").json();
    assert_eq!(top["slow_readers"][0]["address"], sleeper.address(), "{top}");
    let list = secured.redis("oncall", 1).whole_reply(&["CLIENT", "LIST", "TYPE", "pubsub"]);
    assert!(list.contains(" omem=") && !list.contains(" omem=0 "), "{list}");

    assert!((0..100).any(|_| !is_delivered()));
    expect_line(&monitor_top(secured, "text"), &[" ago ", &sleeper.address(), "mail", "sleeper"]);
    expect_line(&secured.synod("oncall", "doctor").run(), &["dropped 1 client"]);
    secured.cluster.wait_for_line(&["WARN", &sleeper.address(), "slow_reader", "\"sleeper\" of user mail"]);
}

fn stuck_lock(secured: &Secured) {
    let holder = Process(secured.synod("shop", "lock deploy -- sleep 60").start());
    wait_for("the lock is held", || !as_monitor(secured, "list lock/ --values", &[]).stdout.is_empty());
    expect_line(&as_monitor(secured, "list lock/ --values", &[]), &["lock/deploy", &holder.0.id().to_string()]);
    expect_line(&as_monitor(secured, "stat lock/deploy", &[]), &["user shop"]);
}

fn lapsed_lease(secured: &Secured) {
    let mut lease = String::new();
    wait_for("a key is attached before its lease ends", || {
        lease = secured.synod("mail", "lease grant 1s").run().ok().stdout.trim().into();
        secured.synod("mail", &format!("put service/mail 10.0.0.8:25 --lease {lease}")).run().merged().0 == Some(0)
    });
    let keys = monitor_top(secured, "json").json()["keys"].to_string();
    assert!(keys.contains("service/mail") && !keys.contains(&lease), "{keys}");
    let history = || as_monitor(secured, "history service/mail --long", &[]);
    wait_for("the lease ends", || history().stdout.contains("(lease_end)"));
    expect_line(&history(), &["\tmail\t", "10.0.0.8:25"]);
    secured.synod("oncall", &format!("explain {lease}")).run().shows(0, "reached node 1");
}

/// Sends requests to the HTTP API of node 1, without a certificate.
fn send_with_tls(secured: &Secured, requests: &[u8]) -> TcpStream {
    let ca = secured.cluster.certificates().unwrap().files(&Holder::Node(NodeId(1))).ca;
    let credentials = Credentials::load(&Files { ca, own: None }).unwrap();
    let mut socket = connect(secured.cluster.api_address(1));
    let mut session = Session::dial(&credentials, Expected::AnyNode { cluster: String::new() });
    session.complete_handshake(&mut socket).unwrap();
    session.write_vectored(&mut socket, &[IoSlice::new(requests)]).unwrap();
    socket
}

/// The quiet user sends the last request on the shared connection.
fn busy_user_behind_proxy(secured: &Secured) {
    let mut app = secured.redis("shop", 1);
    assert_eq!(app.ask("MSET visits 1 motd hello"), "+OK");
    let requests = [("shop", "visits", 50), ("mail", "motd", 1)]
        .map(|(user, key, count)| secured.request(user, &format!("GET /v1/keys/{key}")).encode().repeat(count));
    let _socket = send_with_tls(secured, &requests.concat());
    let mut top = Value::Null;
    wait_for("the last request is answered", || {
        top = monitor_top(secured, "json").json();
        top["clients"].to_string().contains("motd")
    });
    let clients = top["clients"].as_array().unwrap().iter().filter(|client| client["port"] == "http");
    let rows = Value::from_iter(clients.map(|client| [client["user"].clone(), client["last_key"].clone()]));
    assert_eq!(rows, serde_json::json!([["shop", "visits"], ["mail", "motd"]]), "{top}");
}

/// Each connection of the pool sends fewer requests than each of the workers, and a node lists only 40 connections.
fn busy_pool(secured: &Secured) {
    let connect = |user: &str, name: &str, count: u16| {
        Vec::from_iter((0..count).map(|index| {
            let mut redis = secured.redis(user, 1 + index % 2);
            assert_eq!(redis.call(&["CLIENT", "SETNAME", name]), "+OK");
            redis
        }))
    };
    let mut pool = connect("shop", "crawler", 100);
    let mut workers = connect("mail", "worker", 8);
    wait_for("top ranks the pool first", || {
        for (connections, requests) in [(&mut pool, 1), (&mut workers, 4)] {
            for redis in connections.iter_mut() {
                for _ in 0..requests {
                    redis.must("GET item");
                }
            }
        }
        let first = &monitor_top(secured, "json").json()["client_sums"][0];
        first["name"] == "crawler" && first["connections"] == 100 && first["last_key"] == "item"
    });
    await_top_line(secured, &[" 100  127.0.0.1 ", "shop", "\"crawler\"", " 1,2 "]);
}

/// An application still has a secret that the nodes no longer accept.
fn outdated_secret(secured: &Secured) {
    assert!(secured.redis("oncall", 1).ask("SET forbidden 1").starts_with("-NOPERM"));
    let [denied, _] = secured.redis("oncall", 1).pipeline([&["SET", "forbidden", "1"], &["RESET"]]);
    assert!(denied.starts_with("-NOPERM"), "{denied}");
    let top = monitor_top(secured, "text").stdout;
    assert!(!top.contains("fail to sign in"), "a user who lacks a right has signed in: {top}");

    let directory = crate::support::directory();
    let mut add = crate::support::run::synod(["user", "add", "old", "write", "--users"]);
    let secret = add.arg(directory.path().join("users")).run().ok().stdout.trim().to_owned();
    for node in [1, 2] {
        let mut redis = Redis::connect(secured.cluster.redis_address(node));
        assert!(redis.call(&["AUTH", &secret]).starts_with("-WRONGPASS"));
    }
    assert_ne!(secured.synod("shop", "get motd").env("SYNOD_SECRET", &secret).run().merged().0, Some(0));
    let request = Request::new("GET /v1/keys/motd").headers([format!("Authorization: Bearer {secret}")]);
    let _socket = send_with_tls(secured, &request.encode());
    await_top_line(secured, &[" 2 ", " ago ", "127.0.0.1", "redis", " 1,2 ", "has this name and secret"]);
    for port in ["binary", "http"] {
        await_top_line(secured, &[" ago ", "127.0.0.1", port, "no user of this node has the client's secret"]);
    }
    assert!(!monitor_top(secured, "json").stdout.contains(&secret));
}

#[test]
fn top_names_a_busy_pool_and_an_outdated_secret() {
    let secured = Secured::start(2, &["shop write", "mail write", "oncall read monitor"], &[]);
    busy_pool(&secured);
    outdated_secret(&secured);
}

/// The leaked connections send nothing, and leave no place for CLIENT LIST.
#[test]
fn top_names_a_connection_leak() {
    let cluster = start_cluster(1, &["--redis-listen", REDIS_ADDRESS, "--max-connections", "30"]);
    let _leaked: [_; 30] = std::array::from_fn(|_| connect(cluster.redis_address(1)));
    wait_for("top counts the idle connections", || {
        has_line(&on_call(&cluster, "top --once", &["--interval", "10ms"]), &[" 0.0 ", " 30  127.0.0.1 ", "redis"])
    });
}

#[test]
fn dropped_clients_are_reported() {
    let mut cluster = start_cluster(1, &["--redis-listen", REDIS_ADDRESS]);
    let [mut leaving, mut killed, mut killer] = std::array::from_fn(|_| Redis::connect(cluster.redis_address(1)));
    leaving.must("QUIT");
    killed.must("PING");
    let address = killed.address();
    assert_eq!(killer.call(&["CLIENT", "KILL", "ADDR", &address]), ":1");
    crate::support::exchange(cluster.redis_address(1), "*1\r\nx\r\n");
    cluster.wait_for_line(&[&address, "killed", "dropped the client"]);
    cluster.wait_for_line(&["bad_request", "dropped the client"]);
    let metrics = cluster.nodes.ask(1, "metrics").unwrap();
    let dropped = Vec::from_iter(metrics.lines().filter_map(|line| line.strip_prefix("clients_dropped_")));
    assert_eq!(dropped, ["killed 1", "bad_request 1"]);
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
    fn monitor_names_the_culprit() {
        let mut secured = Secured::start(1, &["shop write", "mail write", "oncall read monitor"], &[]);
        lapsed_lease(&secured);
        stuck_lock(&secured);
        many_small_keys(&secured);
        slow_script(&secured);
        busy_user_behind_proxy(&secured);
        sleeping_subscriber(&mut secured);
    }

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
