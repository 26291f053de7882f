//! The calls that take several operations, at a node whose store the test plays.

use super::{JSON, reply, request};
use crate::Port;
use crate::testing::Bench;
use std::time::Duration;
use synod_engine::kv::testing::{ClientLog, del, not_done, put, put_of};
use synod_engine::machine::RequestId;
use synod_proto::kv::{Action, KeyChange, KeyChanges, Op, Txn};
use synod_proto::wire::{Code, Outcome, RequestOp, Served};

struct Node {
    bench: Bench,
    log: ClientLog,
    /// The watch that has begun and not ended, with the revision after which it reports.
    watch: Option<(RequestId, u64)>,
}

impl Node {
    /// The store has the leases `lock/a/1` and `lock/a/2`, of 9 s.
    fn new(users: Option<&str>) -> Node {
        let mut log = ClientLog::new();
        log.upgrade(3);
        let grants = ["lock/a/1", "lock/a/2"].map(|lease| Action::grant(lease, Duration::from_secs(9)));
        log.write(Op::Txn(Box::new(Txn::default().then(grants))));
        Node { bench: Bench::new(users), log, watch: None }
    }

    fn send(&mut self, user: &str, request: &str) -> u64 {
        let id = self.bench.connect(Port::Api, user);
        self.bench.send(id, request.as_bytes());
        id
    }

    /// Answers the requests that have arrived, and returns their number.
    fn step(&mut self) -> usize {
        let requests = self.bench.requests();
        for (id, op) in requests.iter().cloned() {
            match op {
                RequestOp::Watch { after, .. } => self.watch = Some((id, after)),
                RequestOp::Unwatch { request_id } => assert_eq!(self.watch.take().unwrap().0.request, request_id),
                op => {
                    let request = self.log.numbered(op.write().cloned().map_or(op, RequestOp::Write));
                    self.bench.reply(id, reply(self.log.answer(&request)));
                }
            }
        }
        requests.len()
    }

    /// Refuses the one request that has arrived, as a cluster of version 8 does a prefix delete.
    fn refuse_as_unsupported(&mut self) {
        let [(id, _)] = self.bench.requests()[..] else { panic!("one request is open") };
        self.bench.reply(id, reply(not_done(Code::NotSupported, "")));
    }

    /// Answers all requests, and returns the output of a connection.
    fn serve(&mut self, id: u64) -> String {
        while self.step() > 0 {}
        self.bench.text(id)
    }

    fn call(&mut self, user: &str, request: &str) -> String {
        let id = self.send(user, request);
        self.serve(id)
    }

    fn tell_watch(&mut self, outcome: Outcome) {
        self.bench.gateway.reply_to_watch(self.watch.unwrap().0, reply(outcome), self.bench.now);
    }

    /// Lease 1 has the lock, and the returned connection waits for it with lease 2.
    fn with_waiter() -> (Node, u64) {
        let mut node = Node::new(None);
        assert!(node.call("ann", &lock(1, 0)).contains(HELD));
        let id = node.send("ann", &lock(2, 5_000));
        assert!(node.serve(id).is_empty() && node.watch.is_some());
        (node, id)
    }
}

const HELD: &str = "{\"held\":true";

fn lock(lease: u8, wait_ms: u64) -> String {
    let headers = format!("{JSON}Idempotency-Key: ignored\r\n");
    request("POST /v1/locks/a", &headers, &format!(r#"{{"lease":"lock/a/{lease}","wait_ms":{wait_ms}}}"#))
}

#[test]
fn a_waiter_wakes_only_for_a_removal_and_its_next_request_waits_behind_it() {
    let (mut node, id) = Node::with_waiter();
    node.bench.send(id, request("GET /v1", "", "").as_bytes());
    for (op, value) in [(put("lock/a", "x"), Some("".into())), (del("lock/a"), None)] {
        assert!(node.step() == 0 && node.serve(id).is_empty());
        let revision = node.log.write(op).revision;
        let changes = vec![KeyChange { revision, key: "lock/a".into(), value }];
        node.tell_watch(Outcome::Done(Served::Changes(KeyChanges {
            revision,
            age_ms: 0,
            changes,
            ..KeyChanges::default()
        })));
    }
    let text = node.serve(id);
    assert!(text.contains(HELD) && text.contains("\"readable\"") && node.watch.is_none(), "{text}");
}

#[test]
fn a_waiter_whose_watch_has_missed_the_removal_looks_again() {
    let (mut node, id) = Node::with_waiter();
    let after = node.log.write(del("lock/a")).revision;
    node.tell_watch(Outcome::Done(Served::Compacted { after }));
    assert!(node.serve(id).contains(HELD));
}

#[test]
fn a_wait_renews_its_lease_and_ends_with_its_time_its_node_its_lease_or_its_client() {
    let (mut node, id) = Node::with_waiter();
    node.bench.pass(Duration::from_secs(3));
    assert!(node.step() > 0 && node.serve(id).is_empty());
    node.bench.pass(Duration::from_secs(2));
    assert!(node.serve(id).contains("{\"held\":false") && node.watch.is_none());

    let (mut node, id) = Node::with_waiter();
    node.tell_watch(not_done(Code::ShuttingDown, ""));
    assert!(node.serve(id).starts_with("HTTP/1.1 503 "));

    let (mut node, id) = Node::with_waiter();
    node.log.write(Op::Txn(Box::new(Txn::of(Action::revoke("lock/a/2")))));
    node.bench.pass(Duration::from_secs(3));
    assert!(node.serve(id).contains("no_lease"));

    let (mut node, id) = Node::with_waiter();
    node.bench.gateway.on_input_ended(id);
    node.bench.serve(id);
    assert!(!node.bench.is_open(id));
}

#[test]
fn waiters_renew_at_shared_ticks() {
    let mut node = Node::new(None);
    assert!(node.call("ann", &lock(1, 0)).contains(HELD));
    node.bench.pass(Duration::from_millis(100));
    let id = node.send("ann", &lock(2, 5_000));
    assert!(node.serve(id).is_empty());

    node.bench.pass(Duration::from_millis(2_800));
    assert_eq!(node.step(), 0);
    node.bench.pass(Duration::from_millis(100));
    assert!(node.step() > 0);
}

#[test]
fn waiter_outside_the_queue_renews_its_lease() {
    let mut node = Node::new(Some("own no-secret write=lock/\n"));
    assert!(node.call("own", &lock(1, 0)).contains(HELD));
    let id = node.send("own", &lock(2, 60_000));
    assert!(node.serve(id).is_empty());

    node.bench.pass(Duration::from_secs(3));
    let renewal = RequestOp::Write(Op::Txn(Box::new(Txn::of(Action::keep_alive("lock/a/2")))));
    assert!(node.bench.requests().iter().any(|(_, op)| *op == renewal));
}

#[test]
fn locks_and_ranges_need_the_rights_of_their_commands() {
    let users = "all no-secret write\nown no-secret write=lock/\nsome no-secret read write=app/a\nnone no-secret\n";
    let mut node = Node::new(Some(users));
    node.log.write(put("app/a", ""));
    let delete = request("DELETE /v1/keys?prefix=app/", "", "");
    let watch = "GET /v1/watch?prefix=app/&initial";
    for (user, request) in [("some", &delete), ("some", &lock(1, 0)), ("none", &request(watch, "", ""))] {
        let id = node.send(user, request);
        assert!(node.bench.text(id).starts_with("HTTP/1.1 403 ") && node.step() == 0, "{request}");
    }
    assert!(node.call("own", &lock(1, 0)).contains(HELD), "it competes without the queue");
    assert!(node.call("own", &lock(2, 0)).contains("{\"held\":false"));
    assert!(node.call("all", &delete).contains("{\"count\":1,"));
}

#[test]
fn deletion_under_an_idempotency_key_is_not_split_for_version_8() {
    let mut node = Node::new(None);
    let id = node.send("ann", &request("DELETE /v1/keys?prefix=k", "Idempotency-Key: 1\r\n", ""));
    node.refuse_as_unsupported();
    assert!(node.bench.text(id).starts_with("HTTP/1.1 501 ") && node.step() == 0);
}

#[test]
fn a_deletion_that_stops_half_way_is_never_reported_as_not_done() {
    for is_slow in [false, true] {
        let mut node = Node::new(None);
        for number in 0..9_500 {
            node.log.write(put_of(format!("k{number}"), ""));
        }
        let id = node.send("ann", &request("DELETE /v1/keys?prefix=k", "", ""));
        node.refuse_as_unsupported();
        for _ in 0..if is_slow { 8 } else { 3 } {
            node.bench.pass(Duration::from_secs(4));
            node.step();
        }
        for (write, _) in node.bench.requests() {
            node.bench.reply(write, reply(not_done(Code::ShuttingDown, "")));
        }
        let text = node.bench.text(id);
        let words = if is_slow { "at least 7000 keys" } else { "at least 2000 keys" };
        assert!(text.starts_with("HTTP/1.1 504 ") && text.contains(words), "{text}");
    }
}

#[test]
fn initial_values_wait_for_their_reader_and_are_corrected_before_the_first_id() {
    let mut node = Node::new(None);
    for key in ["k1", "k2", "k3"] {
        node.log.write(put(key, &"v".repeat(600_000)));
    }
    let id = node.send("ann", &request("GET /v1/watch?prefix=k&initial", "", ""));
    assert_eq!([node.step(), node.step()], [1, 0]);
    let revision = node.log.write(del("k1")).revision;
    let text = [(); 3].map(|()| node.serve(id)).concat().replace(&"v".repeat(600_000), "");
    let (values, _) = text.split_once(&format!("event: progress\nid: {revision}\n")).expect(&text);
    assert!(values.contains("\"k3\"") && values.contains(r#"{"change":"delete","key":"k1"}"#), "{text}");
    assert!(!values.contains("\nid: ") && node.watch.unwrap().1 == revision, "{text}");
}
