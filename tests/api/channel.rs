//! The channel at real nodes, and the examples of its specification.

use super::FLAGS;
use crate::support::channel::{Answer, Channel, Event, Record, UPGRADE, call};
use crate::support::examples::hex_of;
use crate::support::redis::Redis;
use crate::support::{TestCluster, start_cluster};
use bytes::BytesMut;
use serde_json::{Value, json};
use std::time::Duration;
use synod::paxos::LogTime;
use synod::wire::channel::{AnswerHead, Call, WriteName};

const SPECIFICATION: &str = include_str!("../../docs/reference/channel.md");
const FOREVER_MS: u64 = 1_000_000_000_000;

fn example(name: &str) -> Vec<u8> {
    let (_, rest) = SPECIFICATION.split_once(&format!("```text channel={name}\n")).unwrap();
    let (block, _) = rest.split_once("\n```").unwrap();
    block.lines().skip(1).flat_map(|line| hex_of(name, line)).collect()
}

fn example_answer(name: &str) -> Answer {
    let (head, body) = AnswerHead::next(&mut BytesMut::from(&example(name)[..])).unwrap().unwrap();
    Answer { head, body }
}

fn string(key: &str, value: &str) -> Record {
    (1, key.into(), value.into())
}

fn put(channel: &mut Channel, key: &str, value: &str) -> u64 {
    channel.run(&call("PUT /v1/keys/", key, value)).revision()
}

fn txn(actions: Value) -> Call {
    call("POST /v1/txn", "", json!({ "then": actions }).to_string())
}

fn count(channel: &mut Channel, prefix: &str) -> Value {
    channel.run(&call(&format!("GET /v1/keys?count_only&prefix={prefix}"), "", "")).json()["count"].take()
}

fn main_port(cluster: &TestCluster, id: usize) -> Channel {
    Channel::open(&cluster.addresses()[id - 1])
}

#[test]
fn node_sends_the_examples_of_the_specification() {
    let name = WriteName { client: 0x0123456789abcdeffedcba9876543210, number: 4, valid_until: LogTime(66_250) };
    assert_eq!(Call { name: Some(name), ..call("PUT /v1/keys/", "color", "blue") }.encode(7), example("put"));

    let cluster = start_cluster(1, &[]);
    let channel = &mut main_port(&cluster, 1);
    while put(channel, "other", "") < 12 {}
    put(channel, "color", "green");
    put(channel, "color", "blue");
    put(channel, "cost", "1");
    let watch = channel.send(&call("GET /v1/watch?prefix=co", "", ""));
    channel.answer(watch).events();

    let item = channel.run(&call("GET /v1/keys/", "color", ""));
    let page = channel.run(&call("GET /v1/keys?prefix=co&limit=1", "", ""));
    channel.run(&txn(json!([{ "op": "put", "key": "color", "value": "red" }, { "op": "delete", "key": "cost" }]))).ok();
    for (name, answer) in [("item", item), ("page", page), ("event", channel.answer(watch))] {
        let shown = example_answer(name);
        let head = AnswerHead { id: shown.head.id, log_time: shown.head.log_time, ..answer.head };
        assert_eq!((head, answer.body), (shown.head, shown.body), "{name}");
    }
}

#[test]
fn upgrade_is_checked_like_any_request() {
    let cluster = start_cluster(1, &FLAGS);
    let main = cluster.addresses().remove(0);
    let api = cluster.api_address(1).to_string();
    let debug = cluster.debug_address(1).to_string();
    let with = |header: &str| UPGRADE.replace("\r\n\r\n", &format!("\r\n{header}\r\n\r\n"));
    let own_cluster = format!("Synod-Cluster: {}", Channel::open(&main).header("Synod-Cluster"));
    assert_eq!(Channel::open(&api).header("Synod-Leader"), "true");

    for (address, request, status) in [
        (&api, with(&own_cluster), "101"),
        (&main, with("Synod-Cluster: 00000000000000aa"), "421"),
        (&main, with("Origin: http://other.example"), "403"),
        (&api, UPGRADE.replace("localhost", "other.example"), "403"),
        (&main, UPGRADE.replace("localhost", "other.example"), "101"),
        (&main, UPGRADE.replace("Upgrade: synod", "Upgrade: websocket"), "426"),
        (&main, UPGRADE.replace("/v1/channel", "/v1/keys/k"), "400"),
        (&debug, UPGRADE.into(), "400"),
    ] {
        let head = Channel::request(address, &request).head;
        assert_eq!(&head[9..12], status, "{request}");
        // The main port must serve no further request, because it checks no host.
        assert!(status == "101" || *address == api || head.contains("Connection: close"), "{head}");
    }
}

#[test]
fn keys_and_pages_travel_as_bytes() {
    let cluster = start_cluster(1, &FLAGS);
    let channel = &mut Channel::open(cluster.api_address(1));
    let odd_key = b"\xff%2 ?/";
    let large = vec![0xfe; 5 << 20];
    let version = channel.run(&call("PUT /v1/keys/?if_version=0", odd_key, &large)).revision();
    assert_eq!(
        channel.run(&call("GET /v1/keys/?stale", odd_key, "")).item(),
        ([version, version, version, 0], large.into())
    );
    assert_eq!(channel.run(&call("PUT /v1/keys/?if_version=0", odd_key, "")).error(), "412 precondition_failed");
    channel.run(&call(&format!("DELETE /v1/keys/?if_version={version}"), odd_key, "")).revision();
    assert_eq!(channel.run(&call("GET /v1/keys/", odd_key, "")).error(), "404 not_found");

    put(channel, "p/a", "1");
    assert_eq!(Redis::connect(cluster.redis_address(1)).call(&["RPUSH", "p/b", "x"]), ":1");
    let last = channel.run(&call("PUT /v1/keys/?ttl_ms=600000", "p/c", "3")).revision();
    for at in [String::new(), format!("at={last}")] {
        assert_eq!(channel.run(&call(&format!("GET /v1/keys/?{at}"), "p/b", "")).error(), "409 wrong_type");
        assert!(channel.run(&call(&format!("GET /v1/keys/?{at}"), "p/c", "")).item().0[3] > 500_000);

        let (entries, next) = channel.run(&call(&format!("GET /v1/keys?prefix=p/&{at}"), "", "")).page();
        let shown = Vec::from_iter(entries.into_iter().map(|(record, _, ttl_ms)| (record, ttl_ms > 0)));
        let list = (3, "p/b".into(), String::new());
        assert_eq!(shown, [(string("p/a", "1"), false), (list, false), (string("p/c", "3"), true)]);
        assert_eq!(next, "");
    }
    let names = channel.run(&call("GET /v1/keys?prefix=p/&keys_only&limit=2", "", "")).names();
    assert_eq!(names, (vec!["p/a".into(), "p/b".into()], "p/c".into()));

    for (wrong, error) in [
        (call("GET /v1/keys/k", "", ""), "400 bad_request"),
        (call("GET /v1/keys", "k", ""), "400 bad_request"),
        (call("GET /v1/keys/", "k", "body"), "400 bad_request"),
        (call("GET /v1/watch?key=k&prev", "", ""), "400 bad_request"),
        (call("GET /v2", "", ""), "404 no_route"),
        (call("POST /v1/txn?valid_ms=1", "", "{}"), "400 bad_request"),
        (
            Call { name: channel.name(1, 1), settles: true, ..claim(&json!({ "id": "lock/job/1" }), 1, 0) },
            "400 bad_request",
        ),
        (Call { settles: true, ..call("PUT /v1/keys/", "k", "") }, "400 bad_request"),
        (Call { name: channel.name(1, 0), ..call("PUT /v1/keys/", "k", "") }, "400 bad_request"),
    ] {
        assert_eq!(channel.run(&wrong).error(), error, "{wrong:?}");
    }

    // More calls than a channel works on at once.
    let increment = txn(json!([{ "op": "incr", "key": "n" }]));
    for id in Vec::from_iter((0..1500).map(|_| channel.send(&increment))) {
        channel.answer(id).ok();
    }
    assert_eq!(channel.run(&call("GET /v1/keys/", "n", "")).item().1, "1500");
}

#[test]
fn named_write_runs_once_at_any_node() {
    let mut cluster = start_cluster(3, &[]);
    cluster.wait_until_settled();
    let [mut one, mut other] = [1, 2].map(|id| main_port(&cluster, id));
    let increment = |name| Call { name, ..txn(json!([{ "op": "incr", "key": "n" }])) };

    let first = increment(one.name(7, 1));
    let answer = one.run(&first).json();
    assert_eq!(other.run(&first).json(), answer);
    assert_eq!(other.run(&Call { settles: true, ..first.clone() }).json(), answer);

    let write = Call { name: one.name(7, 2), ..call("PUT /v1/keys/", "k", "value") };
    let version = one.run(&write).revision();
    assert_eq!(other.run(&Call { settles: true, body: "".into(), ..write }).revision(), version);
    assert_eq!(other.run(&first).error(), "503 stale_name");

    let late = increment(one.name(7, 3));
    assert_eq!(one.run(&Call { settles: true, ..late.clone() }).error(), "409 never_ran");
    assert!(other.run(&late).head.status >= 400);

    // A wrong estimate of log time fails only its own call, and the answer corrects it.
    for valid_until in [1, 1 << 40] {
        let refused = one.run(&increment(Some(WriteName { client: 8, number: 1, valid_until: LogTime(valid_until) })));
        let valid_until = LogTime(refused.head.log_time.0 + 30_000);
        assert_eq!(refused.error(), "503 stale_name");
        let name = Some(WriteName { client: valid_until.0.into(), number: 1, valid_until });
        one.run(&Call { name, ..call("PUT /v1/keys/", "k", "value") }).revision();
    }
    assert_eq!(one.run(&call("GET /v1/keys/", "n", "")).item().1, "1");
}

/// The keys of the initial events.
fn initial_keys(channel: &mut Channel, watch: u64) -> Vec<Record> {
    let mut records = Vec::new();
    loop {
        for event in channel.answer(watch).events() {
            if event.kind == 3 {
                return records;
            }
            assert_eq!(event.kind, 1);
            records.extend(event.records);
        }
    }
}

#[test]
fn watches_share_a_channel() {
    let mut cluster = start_cluster(1, &[]);
    let channel = &mut main_port(&cluster, 1);
    let first = put(channel, "w/a", "1");
    let mirror = Call { reports_emptied: true, ..call("GET /v1/watch?prefix=w/&initial", "", "") };
    channel.write(&Vec::from_iter((1000..1040).flat_map(|id| mirror.encode(id))));
    for id in 1000..1040 {
        assert_eq!(initial_keys(channel, id), [string("w/a", "1")]);
    }

    for id in 1001..1040 {
        channel.cancel(id);
    }
    cluster.wait_for_status(1, |status| status["watches"] == 1);
    let revision = put(channel, "w/b", "2");
    let change = Event { kind: 2, revision, last_revision: 0, records: vec![string("w/b", "2")] };
    assert_eq!(channel.answer(1000).events(), [change]);
    assert!(!channel.has_answer(1001));

    let resumed = channel.send(&call(&format!("GET /v1/watch?prefix=w/&keys_only&after={first}"), "", ""));
    let events = channel.answer(resumed).events();
    assert_eq!((events[0].kind, events[0].revision, &events[1].records), (3, first, &vec![string("w/b", "")]));
    assert_eq!(channel.run(&call("GET /v1/watch?key=k&after=99999", "", "")).error(), "410 compacted");

    for part in ["c", "d"] {
        let puts = (0..1000).map(|number| json!({ "op": "put", "key": format!("w/{part}{number}"), "value": "" }));
        channel.run(&txn(puts.collect())).ok();
        channel.answer(1000).events();
    }
    channel.run(&call("DELETE /v1/keys?prefix=w/", "", "")).ok();
    assert_eq!(channel.answer(1000).events()[0].records[0], (7, "w/".into(), "w0".into()));
}

fn grant(channel: &mut Channel, ttl_ms: u64) -> Value {
    channel.run(&call("POST /v1/leases", "", json!({ "ttl_ms": ttl_ms, "prefix": "lock/job/" }).to_string())).json()
}

fn claim(lease: &Value, holders: u32, wait_ms: u64) -> Call {
    call("POST /v1/locks/", "job", json!({ "lease": lease["id"], "holders": holders, "wait_ms": wait_ms }).to_string())
}

fn on_hold(line: &str, held: &Value) -> Call {
    call(line, held["hold"].as_str().unwrap(), "")
}

fn renew(channel: &mut Channel, all: &[&Value]) -> Value {
    let body = json!({ "holds": Vec::from_iter(all.iter().map(|held| &held["hold"])) });
    channel.run(&call("POST /v1/renewals", "", body.to_string())).json()["lost"].take()
}

#[test]
fn seats_are_waited_for_guarded_and_renewed_together() {
    let mut cluster = start_cluster(1, &[]);
    let channel = &mut main_port(&cluster, 1);
    let leases: [Value; 5] = std::array::from_fn(|_| grant(channel, 600_000));
    let [first, second] = [0, 1].map(|index| channel.run(&claim(&leases[index], 2, 0)).json());
    assert_eq!([&first["key"], &second["seat"]], [&json!("lock/job,seat=1"), &json!(2)]);
    assert_eq!(channel.run(&claim(&leases[0], 2, 0)).json()["hold"], first["hold"]);
    assert_eq!(count(channel, "lock-queue/"), 0, "a repeat leaves no place behind");

    let waits = channel.send(&claim(&leases[2], 2, FOREVER_MS));
    let guard_line = format!("GET /v1/holds/?wait_ms={FOREVER_MS}");
    let [first_guard, second_guard] = [&first, &second].map(|held| channel.send(&on_hold(&guard_line, held)));
    cluster.wait_for("all three wait", |nodes| {
        channel.ping();
        nodes.status(1).is_some_and(|status| status["watches"] == 3)
    });
    assert_eq!(renew(channel, &[&first, &leases[3], &second]), json!([]));

    channel.run(&call("DELETE /v1/keys/", "lock/job,seat=1", "")).ok();
    assert_eq!(channel.answer(first_guard).json()["held"], false);
    let third = channel.answer(waits).json();
    assert!(third["seat"] == 1 && third["token"].as_u64() > second["token"].as_u64(), "{third}");

    assert_eq!(channel.run(&on_hold("DELETE /v1/holds/", &leases[3])).json()["held"], true);
    assert_eq!(renew(channel, &[&second, &leases[3], &first, &leases[4], &third]), json!([1, 2]));
    assert!(!channel.has_answer(second_guard), "another's seat does not concern it");

    let release = Call { name: channel.name(9, 1), ..on_hold("DELETE /v1/holds/", &second) };
    assert_eq!([(); 2].map(|()| channel.run(&release).json()["held"].take()), [true, true]);
    assert_eq!(channel.run(&on_hold("DELETE /v1/holds/", &first)).json()["held"], false);
    assert_eq!(count(channel, "lock/"), 2);
    assert_eq!(channel.run(&on_hold("DELETE /v1/holds/", &third)).json()["held"], true);
    assert_eq!(count(channel, "lock"), 0, "the last holder removes the gate");
}

#[test]
fn full_request_of_seats_is_renewed() {
    let cluster = start_cluster(1, &[]);
    let channel = &mut main_port(&cluster, 1);
    let [kept, broken] = [(); 2].map(|()| {
        let lease = grant(channel, 600_000);
        channel.run(&claim(&lease, 2, 0)).json()
    });
    channel.run(&call("DELETE /v1/keys/", "lock/job,seat=2", "")).ok();

    let mut all = vec![&kept; 500];
    all[3] = &broken;
    all[499] = &broken;
    assert_eq!(renew(channel, &all), json!([3, 499]));
}

#[test]
fn claim_does_not_wait_for_its_own_seat() {
    let cluster = start_cluster(1, &[]);
    let channel = &mut main_port(&cluster, 1);
    let lease = grant(channel, 600_000);
    channel.run(&claim(&lease, 2, 0)).ok();
    channel.run(&call("DELETE /v1/keys/", "lock/job", "")).ok();

    assert_eq!(channel.run(&claim(&lease, 2, FOREVER_MS)).error(), "404 no_lease");
    assert_eq!(count(channel, "lock"), 0);
}

#[test]
fn only_a_silent_client_loses_its_wait() {
    let mut cluster = start_cluster(1, &[]);
    let [mut silent, mut alive] = [(); 2].map(|()| main_port(&cluster, 1));
    let holder = grant(&mut alive, 600_000);
    let held = alive.run(&claim(&holder, 1, 0)).json();

    let lease = grant(&mut alive, 600_000);
    let waits = alive.send(&claim(&lease, 1, FOREVER_MS));
    let lease = grant(&mut silent, 600_000);
    let frozen = silent.send(&claim(&lease, 1, FOREVER_MS));
    let frozen = std::thread::spawn(move || {
        let error = silent.answer(frozen).error();
        silent.run(&on_hold("DELETE /v1/holds/", &lease)).ok();
        error
    });
    while !frozen.is_finished() {
        alive.ping();
        cluster.rest(Duration::from_millis(100));
    }
    assert_eq!(frozen.join().unwrap(), "408 too_slow");

    alive.run(&on_hold("DELETE /v1/holds/", &held)).ok();
    assert_eq!(alive.answer(waits).json()["held"], true);
}
