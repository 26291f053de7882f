//! Every kind of request, on every port, just below and above each size limit.
//!
//! A request gets its result up to its limit, and a refusal beyond. No node stops.

use crate::support::http::Request;
use crate::support::redis::Redis;
use crate::support::run::Run;
use crate::support::{LONG_ELECTION_TIMEOUT, RawClient, TestCluster, connect, start_cluster};
use bytes::Bytes;
use std::io::{Read, Write};
use std::net::SocketAddr;
use synod::kv::elements::Load;
use synod::kv::{
    Action, ActionAnswer, ActionError, Answer, Comparison, Condition, Done, Expect, LeaseQuery, Op, Query, Range,
    SessionRef, Ttl, Txn, Writer,
};
use synod::paxos::{LogTime, Slot};
use synod::wire::{Outcome, RequestOp, Served};
use synod_cluster::local::{API_ADDRESS, REDIS_ADDRESS, SENTINEL_ADDRESS};

const MIB: usize = 1 << 20;
const TOO_LARGE: ActionAnswer = ActionAnswer::Failed(ActionError::TooLarge);

/// Sizes on both sides of each limit, and whether each is allowed.
type Sizes = &'static [(usize, bool)];
const VALUE: Sizes = &[(MIB, true), (MIB + 1, true), (16 * MIB, true), (16 * MIB + 1, false)];
/// Fewer sizes, for a kind of request that stores its value by the same code as another kind. 5 MiB is more than an
/// entry or a frame holds.
const LOWER_VALUE: Sizes = &[(MIB, true), (MIB + 1, true), (5 * MIB, true), (16 * MIB + 1, false)];
const KEY: Sizes = &[(1024, true), (1025, false)];
const COUNT: Sizes = KEY;
const TXN: Sizes = &[(2 * MIB - 100, true), (2 * MIB, true), (32 * MIB, false)];
const LOWER_TXN: Sizes = TXN.split_at(2).0;
const ELEMENTS: Sizes = &[(2 * MIB + 128, true), (2 * MIB + 129, true), (5 * MIB, true), (32 * MIB + 129, false)];
/// Sizes around the limit on what a Redis request changes, and then around the limit on the request itself.
const CHANGES: Sizes = &[(2 * MIB - 1000, true), (5 * MIB / 2, true), (7 * MIB / 2 - 1000, true), (7 * MIB / 2, true)];

/// Its name, its sizes, and how it is sent. An error is the text of a refusal.
type Kind = (&'static str, Sizes, fn(&mut Node, usize) -> Result<(), String>);

#[rustfmt::skip]
const KINDS: &[Kind] = &[
    ("put", VALUE, |node, n| node.write(put("k", bytes(n)))),
    ("cas", LOWER_VALUE, |node, n| node.write(cas(bytes(1), bytes(n)))),
    ("del", KEY, |node, n| node.write(Op::Del { key: bytes(n), want_previous: false })),
    ("value in a transaction", LOWER_VALUE, |node, n| node.txn(Txn::of(Action::put("k", bytes(n))))),
    ("value in a condition", LOWER_VALUE, |node, n| {
        node.txn(Txn::when([Condition::value("k", bytes(n))]).then([Action::del("k")]))
    }),
    ("value beside a numeric condition", LOWER_VALUE, |node, n| {
        node.txn(Txn::when([Condition::number("none", Comparison::Less, 0)]).then([Action::put("k", bytes(n))]))
    }),
    ("value with a lease", LOWER_VALUE, |node, n| node.txn(Txn::of(Action::put_with_lease("k", bytes(n), "none")))),
    ("transaction", TXN, |node, n| {
        node.txn(Txn::default().then([Action::put("k", bytes(n / 2)), Action::put("l", bytes(n / 2))]))
    }),
    ("append", VALUE.split_at(2).0, |node, n| {
        node.txn(Txn::default().then([Action::put("k", bytes(n - 1)), Action::append("k", "v")]))
    }),
    ("set range", VALUE.split_at(2).0, |node, n| {
        node.txn(Txn::default().then([Action::del("k"), Action::set_range("k", n as u32 - 1, "v")]))
    }),
    ("lease id", KEY, |node, n| node.txn(Txn::of(Action::revoke(bytes(n))))),
    ("actions", COUNT, |node, n| node.txn(Txn::default().then((0..n).map(|_| Action::del(bytes(1024)))))),
    ("load", ELEMENTS, |node, n| {
        let elements = vec![(bytes(n / 2), bytes(n - n / 2))];
        node.write(Op::Load(Box::new(Load { key: "k".into(), kind: 2, continues: None, if_absent: false, ttl: Ttl::Never, elements })))
    }),
    ("load with an index", &[(19 * MIB, true), (32 * MIB + 1, false)], |node, n| {
        let elements = vec![(bytes(n), bytes(0)), (bytes(18 * MIB), bytes(0))];
        node.write(Op::Load(Box::new(Load { key: "k".into(), kind: 2, continues: None, if_absent: false, ttl: Ttl::Never, elements })))
    }),
    ("get", KEY, |node, n| node.read(RequestOp::Get { key: bytes(n) })),
    ("keys", COUNT, |node, n| node.read(RequestOp::Query(Query::Keys(vec![bytes(1023); n])))),
    ("range", KEY, |node, n| node.read(RequestOp::Query(Query::Range(Range::of_prefix("w".repeat(n)))))),
    ("old read", KEY, |node, n| node.read(RequestOp::Query(Query::Keys(vec![bytes(n)]).at(node.revision)))),
    ("stale read", KEY, |node, n| node.read(RequestOp::GetStale { key: bytes(n), at_least: Slot::ZERO })),
    ("elements", KEY, |node, n| node.read(RequestOp::Elements { key: "e".repeat(n).into(), version: 0, rank: 0 })),
    ("leases", COUNT, |node, n| node.read(RequestOp::Query(Query::Leases(LeaseQuery::OfKeys(vec![bytes(1024); n]))))),
    ("watch", KEY, |node, n| node.read(RequestOp::Watch { range: Range::of_prefix("w".repeat(n)), after: node.revision })),

    ("SET", VALUE, |node, n| node.redis(&["SET", "k", &text(n)])),
    ("SET of a long key", KEY, |node, n| node.redis(&["SET", &text(n), "v"])),
    ("SET with a TTL", LOWER_VALUE, |node, n| node.redis(&["SET", "k", &text(n), "EX", "100"])),
    ("SETRANGE", LOWER_VALUE, |node, n| node.redis(&["SETRANGE", "grown", &(n - 1).to_string(), "v"])),
    ("MSET", CHANGES, |node, n| {
        let value = text(n / 4);
        node.redis(&["MSET", "k", &value, "l", &value, "m", &value, "n", &value])
    }),
    ("MULTI", CHANGES, |node, n| {
        node.redis(&["MULTI"])?;
        ["k", "l", "m", "n"].into_iter().try_for_each(|key| node.redis(&["SET", key, &text(n / 4)]))?;
        node.redis(&["EXEC"])
    }),
    ("HSET", &[(2 * MIB - 5, true), (2 * MIB - 4, true), (16 * MIB + 1, false)], |node, n| node.redis(&["HSET", "hash", "field", &text(n)])),
    ("PUBLISH", LOWER_VALUE, |node, n| node.redis(&["PUBLISH", "channel", &text(n)])),
    ("PFADD", KEY, |node, n| node.redis(&["PFADD", &"p".repeat(n), "v"])),
    ("EVAL", CHANGES, |node, n| {
        node.script(["EVAL", "for i = 1, 4 do redis.call('set', KEYS[i], ARGV[i]) end", "4"], n)
    }),
    ("EVAL_RO", &[(7 * MIB / 2 - 1000, true), (5 * MIB, true)], |node, n| node.script(["EVAL_RO", "return #ARGV", "0"], n)),
    ("Sentinel", &[(MIB, true), (MIB + 1, true)], |node, n| node.sentinel(&["SENTINEL", "get-master-addr-by-name", &text(n)])),

    ("PUT", LOWER_VALUE, |node, n| node.http("PUT /v1/keys/k", false, &text(n))),
    ("PUT of a long key", KEY, |node, n| node.http(&format!("PUT /v1/keys/{}", text(n)), false, "v")),
    ("PUT with a TTL", LOWER_VALUE, |node, n| node.http("PUT /v1/keys/k?ttl_ms=100000", false, &text(n))),
    ("PUT with an idempotency key", VALUE, |node, n| node.http("PUT /v1/keys/k", true, &text(n))),
    ("POST of a transaction", LOWER_TXN, |node, n| node.http("POST /v1/txn", false, &txn_json(n))),
    ("POST with an idempotency key", LOWER_TXN, |node, n| node.http("POST /v1/txn", true, &txn_json(n))),

    ("typed put", VALUE.split_at(2).0, |node, n| node.debug(&format!("put k {}", text(n)))),
    ("typed put of a long key", KEY, |node, n| node.debug(&format!("put {} v", text(n)))),
    ("typed transaction", LOWER_TXN, |node, n| node.debug(&format!("txn put k {0}; put l {0}", text(n / 2)))),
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
    /// The last id of a client or an idempotency key.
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

    fn new_id(&mut self) -> u128 {
        self.last_id += 1;
        self.last_id
    }

    fn ask(&mut self, writer: impl Into<Writer>, number: u64, op: RequestOp) -> Result<Served, String> {
        match self.binary.request(writer, number, op).expect("the connection stays open") {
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

    fn write(&mut self, op: Op) -> Result<(), String> {
        let Ok(Served::Nodes(list)) = self.ask(SessionRef::default(), 0, RequestOp::Nodes) else { panic!("no list") };
        let client = Writer::Client { id: self.new_id(), valid_until: LogTime(list.log_time.0 + 10_000) };
        self.ask(client, 1, RequestOp::Write(op)).map(drop)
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
        let key = is_keyed.then(|| format!("Idempotency-Key: {}", self.new_id()));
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

#[test]
fn every_request_gets_its_result_up_to_its_limit_and_a_refusal_beyond() {
    let ports = ["--redis-listen", REDIS_ADDRESS, "--sentinel-listen", SENTINEL_ADDRESS, "--api-listen", API_ADDRESS];
    let timers = ["--redis-timeout", "40s", "--request-timeout", "40s"];
    let mut cluster = start_cluster(2, &[&ports[..], &timers, &LONG_ELECTION_TIMEOUT].concat());
    let leader = cluster.wait_for_leader();

    let mut wrong = Vec::new();
    for (id, role) in [(3 - leader, "follower"), (leader, "leader")] {
        let mut node = Node::connect(&cluster, id);
        for (name, sizes, send) in KINDS {
            // The follower has passed the longest requests on to the leader.
            for (size, is_allowed) in sizes.iter().filter(|(size, _)| id != leader || *size <= 5 * MIB) {
                let result = send(&mut node, *size);
                if result.is_ok() != *is_allowed {
                    wrong.push(format!("{role}, {name}, size {size}: {result:.400?}"));
                }
            }
        }
    }

    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    cluster.synod(["verify"]).run().ok();
    assert_eq!(cluster.count_lines(&["panicked"]), 0);
}
