//! Every kind of request, on every port, just below and above each size limit, at a cluster of each protocol version.
//!
//! A request gets its result if the version in force has it, and otherwise a refusal that names `finish-upgrade`. Beyond
//! the limits of every version it gets another refusal. No node stops. The versions here are written out, so that they check
//! the table in `synod_proto::versions`.

#![expect(clippy::unwrap_used, reason = "where a test cannot go on, it says where it stood")]

use crate::support::http::Request;
use crate::support::redis::Redis;
use crate::support::run::Run;
use crate::support::{LONG_ELECTION_TIMEOUT, RawClient, TestCluster, connect, prepare, read_hex};
use bytes::Bytes;
use std::io::{Read, Write};
use std::net::SocketAddr;
use synod::kv::elements::Load;
use synod::kv::{
    Action, ActionAnswer, ActionError, Answer, Comparison, Condition, Done, Expect, LeaseQuery, Op, Query, Range,
    SessionRef, Ttl, Txn,
};
use synod::paxos::{LogTime, Slot};
use synod::wire::hello::PROTOCOL_VERSION_MAX;
use synod::wire::{Outcome, RequestOp, Served};
use synod_lab::cluster::local::{API_ADDRESS, REDIS_ADDRESS, SENTINEL_ADDRESS};

const MIB: usize = 1 << 20;
/// Stands for the version that a request needs if it exceeds the limits of all.
const NEVER: u16 = u16::MAX;
const TOO_LARGE: ActionAnswer = ActionAnswer::Failed(ActionError::TooLarge);

/// Sizes on both sides of each limit, and the version that each needs.
type Sizes = &'static [(usize, u16)];
const VALUE: Sizes = &[(MIB, 1), (MIB + 1, 4), (16 * MIB, 4), (16 * MIB + 1, NEVER)];
/// Fewer sizes, for a kind of request that stores its value by the same code as another kind. 5 MiB is more than an
/// entry or a frame holds.
const LOWER_VALUE: Sizes = &[(MIB, 1), (MIB + 1, 4), (5 * MIB, 4), (16 * MIB + 1, NEVER)];
const KEY: Sizes = &[(1024, 1), (1025, NEVER)];
const COUNT: Sizes = KEY;
const TXN: Sizes = &[(2 * MIB - 100, 1), (2 * MIB, 4), (32 * MIB, NEVER)];
const LOWER_TXN: Sizes = TXN.split_at(2).0;
const ELEMENTS: Sizes = &[(2 * MIB + 128, 1), (2 * MIB + 129, 4), (5 * MIB, 4), (32 * MIB + 129, NEVER)];
/// Sizes around the limit on what a Redis request changes, and then around the limit on the request itself.
const CHANGES: Sizes = &[(2 * MIB - 1000, 1), (5 * MIB / 2, 4), (7 * MIB / 2 - 1000, 4), (7 * MIB / 2, 4)];

/// Its name, the version that it needs at any size, its sizes, and how it is sent. An error is the text of a refusal.
type Kind = (&'static str, u16, Sizes, fn(&mut Node, usize) -> Result<(), String>);

#[rustfmt::skip]
const KINDS: &[Kind] = &[
    ("put in a session", 1, LOWER_VALUE, |node, n| node.in_session(put("k", bytes(n)))),
    ("key in a session", 1, KEY, |node, n| node.in_session(put(bytes(n), "v"))),
    ("cas in a session", 1, LOWER_VALUE, |node, n| node.in_session(cas(bytes(n), bytes(n.min(MIB))))),
    ("put", 2, VALUE, |node, n| node.write(put("k", bytes(n)))),
    ("cas", 2, LOWER_VALUE, |node, n| node.write(cas(bytes(1), bytes(n)))),
    ("del", 2, KEY, |node, n| node.write(Op::Del { key: bytes(n), want_previous: false })),
    ("value in a transaction", 2, LOWER_VALUE, |node, n| node.txn(Txn::of(Action::put("k", bytes(n))))),
    ("value in a condition", 2, LOWER_VALUE, |node, n| {
        node.txn(Txn::when([Condition::value("k", bytes(n))]).then([Action::del("k")]))
    }),
    ("value beside a numeric condition", 3, LOWER_VALUE, |node, n| {
        node.txn(Txn::when([Condition::number("none", Comparison::Less, 0)]).then([Action::put("k", bytes(n))]))
    }),
    ("value with a lease", 3, LOWER_VALUE, |node, n| node.txn(Txn::of(Action::put_with_lease("k", bytes(n), "none")))),
    ("transaction", 2, TXN, |node, n| {
        node.txn(Txn::default().then([Action::put("k", bytes(n / 2)), Action::put("l", bytes(n / 2))]))
    }),
    ("append", 2, VALUE.split_at(2).0, |node, n| {
        node.txn(Txn::default().then([Action::put("k", bytes(n - 1)), Action::append("k", "v")]))
    }),
    ("set range", 2, VALUE.split_at(2).0, |node, n| {
        node.txn(Txn::default().then([Action::del("k"), Action::set_range("k", n as u32 - 1, "v")]))
    }),
    ("lease id", 3, KEY, |node, n| node.txn(Txn::of(Action::revoke(bytes(n))))),
    ("actions", 2, COUNT, |node, n| node.txn(Txn::default().then((0..n).map(|_| Action::del(bytes(1024)))))),
    ("load", 3, ELEMENTS, |node, n| {
        let elements = vec![(bytes(n / 2), bytes(n - n / 2))];
        node.write(Op::Load(Box::new(Load { key: "k".into(), kind: 2, continues: None, if_absent: false, ttl: Ttl::Never, elements })))
    }),
    ("load with an index", 3, &[(19 * MIB, 5), (32 * MIB + 1, NEVER)], |node, n| {
        let elements = vec![(bytes(n), bytes(0)), (bytes(18 * MIB), bytes(0))];
        node.write(Op::Load(Box::new(Load { key: "k".into(), kind: 2, continues: None, if_absent: false, ttl: Ttl::Never, elements })))
    }),
    ("get", 1, KEY, |node, n| node.read(RequestOp::Get { key: bytes(n) })),
    ("keys", 1, COUNT, |node, n| node.read(RequestOp::Query(Query::Keys(vec![bytes(1023); n])))),
    ("range", 1, KEY, |node, n| node.read(RequestOp::Query(Query::Range(Range::of_prefix("w".repeat(n)))))),
    ("old read", 1, KEY, |node, n| node.read(RequestOp::Query(Query::Keys(vec![bytes(n)]).at(node.revision)))),
    ("stale read", 1, KEY, |node, n| node.read(RequestOp::GetStale { key: bytes(n), at_least: Slot::ZERO })),
    ("elements", 1, KEY, |node, n| node.read(RequestOp::Elements { key: "e".repeat(n).into(), version: 0, rank: 0 })),
    ("leases", 1, COUNT, |node, n| node.read(RequestOp::Query(Query::Leases(LeaseQuery::OfKeys(vec![bytes(1024); n]))))),
    ("watch", 1, KEY, |node, n| node.read(RequestOp::Watch { range: Range::of_prefix("w".repeat(n)), after: node.revision })),

    ("SET", 1, VALUE, |node, n| node.redis(&["SET", "k", &text(n)])),
    ("SET of a long key", 1, KEY, |node, n| node.redis(&["SET", &text(n), "v"])),
    ("SET with a TTL", 2, LOWER_VALUE, |node, n| node.redis(&["SET", "k", &text(n), "EX", "100"])),
    ("SETRANGE", 2, LOWER_VALUE, |node, n| node.redis(&["SETRANGE", "grown", &(n - 1).to_string(), "v"])),
    ("MSET", 2, CHANGES, |node, n| {
        let value = text(n / 4);
        node.redis(&["MSET", "k", &value, "l", &value, "m", &value, "n", &value])
    }),
    ("MULTI", 2, CHANGES, |node, n| {
        node.redis(&["MULTI"])?;
        ["k", "l", "m", "n"].into_iter().try_for_each(|key| node.redis(&["SET", key, &text(n / 4)]))?;
        node.redis(&["EXEC"])
    }),
    ("HSET", 3, &[(2 * MIB - 5, 1), (2 * MIB - 4, 4), (16 * MIB + 1, NEVER)], |node, n| node.redis(&["HSET", "hash", "field", &text(n)])),
    ("PUBLISH", 3, LOWER_VALUE, |node, n| node.redis(&["PUBLISH", "channel", &text(n)])),
    ("PFADD", 4, KEY, |node, n| node.redis(&["PFADD", &"p".repeat(n), "v"])),
    ("EVAL", 2, CHANGES, |node, n| {
        node.script(["EVAL", "for i = 1, 4 do redis.call('set', KEYS[i], ARGV[i]) end", "4"], n)
    }),
    ("EVAL_RO", 1, &[(7 * MIB / 2 - 1000, 1), (5 * MIB, 1)], |node, n| node.script(["EVAL_RO", "return #ARGV", "0"], n)),
    ("Sentinel", 1, &[(MIB, 1), (MIB + 1, 1)], |node, n| node.sentinel(&["SENTINEL", "get-master-addr-by-name", &text(n)])),

    ("PUT", 1, LOWER_VALUE, |node, n| node.http("PUT /v1/keys/k", false, &text(n))),
    ("PUT of a long key", 1, KEY, |node, n| node.http(&format!("PUT /v1/keys/{}", text(n)), false, "v")),
    ("PUT with a TTL", 2, LOWER_VALUE, |node, n| node.http("PUT /v1/keys/k?ttl_ms=100000", false, &text(n))),
    ("PUT with an idempotency key", 3, VALUE, |node, n| node.http("PUT /v1/keys/k", true, &text(n))),
    ("POST of a transaction", 2, LOWER_TXN, |node, n| node.http("POST /v1/txn", false, &txn_json(n))),
    ("POST with an idempotency key", 3, LOWER_TXN, |node, n| node.http("POST /v1/txn", true, &txn_json(n))),

    ("typed put", 1, VALUE.split_at(2).0, |node, n| node.debug(&format!("put k {}", text(n)))),
    ("typed put of a long key", 1, KEY, |node, n| node.debug(&format!("put {} v", text(n)))),
    ("typed transaction", 2, LOWER_TXN, |node, n| node.debug(&format!("txn put k {0}; put l {0}", text(n / 2)))),
];

fn text(bytes: usize) -> String {
    "v".repeat(bytes)
}

fn bytes(count: usize) -> Bytes {
    text(count).into()
}

fn put(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Op {
    Op::Put { key: key.into(), value: value.into(), if_absent: false, want_previous: false }
}

fn cas(old: Bytes, value: Bytes) -> Op {
    Op::Cas { key: "none".into(), expect: Expect::Value(old), value, want_previous: false }
}

fn txn_json(bytes: usize) -> String {
    let value = text(bytes / 2);
    format!(r#"{{"then":[{{"op":"put","key":"k","value":"{value}"}},{{"op":"put","key":"l","value":"{value}"}}]}}"#)
}

/// The ports of one node. The binary and the Redis connection are reused, so each refusal must leave them usable.
struct Node {
    binary: RawClient,
    redis: Redis,
    sentinel: SocketAddr,
    api: SocketAddr,
    debug: SocketAddr,
    /// The last id of a client, a session or an idempotency key.
    last_id: u128,
    /// That of the last answer.
    revision: u64,
}

impl Node {
    fn connect(cluster: &TestCluster, id: u16) -> Node {
        Node {
            binary: RawClient::connect(&cluster.address(id).to_string()),
            redis: Redis::connect(cluster.redis_address(id)),
            sentinel: cluster.sentinel_address(id),
            api: cluster.api_address(id),
            debug: cluster.debug_address(id),
            last_id: u128::from(id) << 32,
            revision: 0,
        }
    }

    fn new_writer(&mut self) -> SessionRef {
        self.last_id += 1;
        SessionRef { id: self.last_id, opened: Slot::ZERO }
    }

    fn ask(&mut self, session: SessionRef, number: u64, op: RequestOp) -> Result<Served, String> {
        match self.binary.request(session, number, op).expect("the connection stays open") {
            Outcome::Done(Served::Done(Done { answer: Answer::Txn(txn), .. })) if txn.answers.contains(&TOO_LARGE) => {
                Err(ActionError::TooLarge.to_string())
            }
            Outcome::Done(served) => {
                if let Served::Done(done) = &served {
                    self.revision = done.revision;
                }
                Ok(served)
            }
            Outcome::NotDone { code, detail, .. } => Err(format!("{code:?}: {detail}")),
            Outcome::Unknown { code } => panic!("the outcome is unknown: {code:?}"),
        }
    }

    fn read(&mut self, op: RequestOp) -> Result<(), String> {
        self.ask(SessionRef::default(), 0, op).map(drop)
    }

    fn in_session(&mut self, op: Op) -> Result<(), String> {
        let session = self.new_writer();
        let served = self.ask(session, 0, RequestOp::Write(Op::Open));
        let Ok(Served::Done(Done { answer: Answer::Opened { opened }, .. })) = served else { panic!("{served:?}") };
        self.ask(SessionRef { opened, ..session }, 1, RequestOp::Write(op)).map(drop)
    }

    fn write(&mut self, op: Op) -> Result<(), String> {
        let Ok(Served::Nodes(list)) = self.ask(SessionRef::default(), 0, RequestOp::Nodes) else { panic!("no list") };
        let client = self.new_writer();
        let valid_until = LogTime(list.log_time.0 + 10_000);
        self.ask(client, 1, RequestOp::WriteOnce { valid_until, op }).map(drop)
    }

    fn txn(&mut self, txn: Txn) -> Result<(), String> {
        self.write(Op::Txn(Box::new(txn)))
    }

    fn redis(&mut self, words: &[&str]) -> Result<(), String> {
        Some(self.redis.call(words)).filter(|reply| reply.starts_with('-')).map_or(Ok(()), Err)
    }

    fn script(&mut self, call: [&str; 3], bytes: usize) -> Result<(), String> {
        let argument = text(bytes / 4);
        self.redis(&[&call[..], &["k", "l", "m", "n"], &[argument.as_str(); 4]].concat())
    }

    fn sentinel(&self, words: &[&str]) -> Result<(), String> {
        Some(Redis::connect(self.sentinel).call(words)).filter(|reply| reply.starts_with('-')).map_or(Ok(()), Err)
    }

    fn http(&mut self, line: &str, is_keyed: bool, body: &str) -> Result<(), String> {
        let key = is_keyed.then(|| format!("Idempotency-Key: {}", self.new_writer().id));
        let request = Request::new(line).headers(["Connection: close", "Content-Type: application/json"]).headers(key);
        let response = exchange(self.api, request.body(body).encode());
        if response.starts_with("HTTP/1.1 2") { Ok(()) } else { Err(response) }
    }

    fn debug(&self, line: &str) -> Result<(), String> {
        let response = exchange(self.debug, format!("{line}\nquit\n"));
        if response.contains("ERR") || !response.contains("OK") {
            Err(response)
        } else {
            Ok(())
        }
    }
}

/// Returns everything until the node closes the connection. It may do so before it has read a request that is too long.
fn exchange(address: SocketAddr, request: impl AsRef<[u8]>) -> String {
    let mut stream = connect(address);
    let mut response = String::new();
    let sent = stream.write_all(request.as_ref());
    let received = stream.read_to_string(&mut response);
    assert!(!response.is_empty(), "no response: {sent:?}, {received:?}");
    response
}

/// A leader and a follower at `version`, which a restored cluster takes from its backup.
fn cluster_at(version: u16) -> TestCluster {
    let ports = ["--redis-listen", REDIS_ADDRESS, "--sentinel-listen", SENTINEL_ADDRESS, "--api-listen", API_ADDRESS];
    let timers = ["--redis-timeout", "40s", "--request-timeout", "40s"];
    let mut cluster = prepare(2, &[&ports[..], &timers, &LONG_ELECTION_TIMEOUT].concat());
    let backup = cluster.data_dir(1).with_file_name("backup");
    std::fs::write(&backup, read_hex(&format!("src/engine/storage/tests/golden/snapshot-{version}.hex"))).unwrap();
    for id in [1, 2] {
        cluster.synod(["restore"]).arg(&backup).arg("--data-dir").arg(cluster.data_dir(id)).run().ok();
        cluster.start_node(id).unwrap();
    }
    cluster.wait_for_leader();
    cluster.synod(["put", "ready", "yes"]).run().ok();
    cluster.wait_for_status(1, |status| status["protocol_version"] == version);
    cluster
}

/// Whether a request of this size, which `needs` a version, can show anything at `version` that other versions do not.
/// Megabytes cost time, so they go to the newest version, and to those at which the result changes.
fn is_sent_at(version: u16, kind_needs: u16, size: usize, needs: u16) -> bool {
    // Versions 1 to 3 each run a write by code of their own, and later ones by the same.
    let has_own_code = (kind_needs..=3).contains(&version);
    size < MIB
        || version == PROTOCOL_VERSION_MAX
        || version + 1 == needs
        || size <= 5 * MIB && (version == needs || has_own_code)
}

fn check_version(version: u16) -> Vec<String> {
    let mut cluster = cluster_at(version);
    let mut wrong = Vec::new();
    let leader = cluster.wait_for_leader();
    for (id, role) in [(3 - leader, "follower"), (leader, "leader")] {
        let mut node = Node::connect(&cluster, id);
        for (name, kind_needs, sizes, send) in KINDS {
            // The follower has passed the longest requests on to the leader.
            for (size, size_needs) in sizes.iter().filter(|(size, _)| id != leader || *size <= 5 * MIB) {
                let needs = *kind_needs.max(size_needs);
                if !is_sent_at(version, *kind_needs, *size, needs) {
                    continue;
                }
                let result = send(&mut node, *size);
                let is_right = match &result {
                    Ok(()) => needs <= version,
                    Err(refusal) => needs == NEVER || needs > version && refusal.contains("finish-upgrade"),
                };
                if !is_right {
                    wrong
                        .push(format!("version {version}, {role}, {name}, size {size}, needs {needs}: {result:.400?}"));
                }
            }
        }
    }
    cluster.synod(["verify"]).run().ok();
    assert_eq!(cluster.count_lines(&["panicked"]), 0);
    wrong
}

#[test]
fn every_request_gets_its_result_up_to_its_limit_and_a_refusal_beyond() {
    let wrong = check_version(PROTOCOL_VERSION_MAX);
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
#[ignore = "sends megabytes at each old version; make test-slow runs it"]
fn every_request_gets_its_result_or_a_refusal_that_names_the_upgrade() {
    let wrong: Vec<String> = (1..PROTOCOL_VERSION_MAX).flat_map(check_version).collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
