//! What a channel holds, and when it stops reading.

use super::{connected, done, reply, written};
use crate::limits::{API_IDLE_TIMEOUT, CHANNEL_SCANS_MAX, CLIENT_IN_FLIGHT_MAX};
use crate::protocols::api::channel::CALL_BYTES;
use crate::protocols::api::testing::{answers, call, open_channel};
use crate::testing::Bench;
use std::collections::BTreeSet;
use synod_paxos::LogTime;
use synod_proto::kv::{Answer, Op};
use synod_proto::wire::channel::{Call, WriteName, encode_cancel};
use synod_proto::wire::{Code, Outcome, RequestOp};

fn channel() -> (Bench, u64) {
    let mut bench = Bench::new(None);
    let id = open_channel(&mut bench, "alice");
    (bench, id)
}

fn many(call: &Call, count: usize) -> Vec<u8> {
    (1..=count as u64).flat_map(|id| call.encode(id)).collect()
}

fn statuses(bench: &mut Bench, id: u64) -> Vec<u16> {
    answers(bench, id).iter().map(|(head, _)| head.status).collect()
}

#[test]
fn upgrade_is_refused_before_founding() {
    let (mut bench, id) = connected(None);
    bench.send(id, b"GET /v1/channel HTTP/1.1\r\nHost: localhost\r\nUpgrade: synod\r\n\r\n");
    let text = bench.text(id);
    assert!(text.starts_with("HTTP/1.1 503") && text.contains("not_founded"), "{text}");
}

#[test]
fn reading_stops_at_the_limit_of_calls_at_work() {
    let (mut bench, id) = channel();
    bench.send(id, &many(&call("PUT", "/v1/keys/", "k", "v"), CLIENT_IN_FLIGHT_MAX + 5));
    let requests = bench.requests();
    assert_eq!(requests.len(), CLIENT_IN_FLIGHT_MAX);

    bench.reply(requests[9].0, written());
    assert_eq!(answers(&mut bench, id)[0].0.id, 10);
    assert_eq!(bench.requests().len(), 1);
}

#[test]
fn later_calls_reuse_the_client_records_of_earlier_ones() {
    let (mut bench, id) = channel();
    let mut writers = BTreeSet::new();
    for _ in 0..10 {
        bench.send(id, &many(&call("PUT", "/v1/keys/", "k", "v"), 30));
        for (request_id, request) in bench.whole_requests() {
            writers.insert(request.writer.id());
            bench.reply(request_id, written());
        }
        assert_eq!(statuses(&mut bench, id), [200; 30]);
    }
    assert_eq!(writers.len(), 30);
}

#[test]
fn cancelled_call_keeps_its_exchange_until_its_operation_ends() {
    let (mut bench, id) = channel();
    let claim = call("POST", "/v1/locks/", "a", r#"{"lease":"lock/a/1"}"#);
    bench.send(id, &[claim.encode(1), encode_cancel(1), call("PUT", "/v1/keys/", "k", "v").encode(2)].concat());
    let [(cancelled, first), (put, second)] = bench.whole_requests().try_into().expect("two requests");
    assert_ne!(first.writer.id(), second.writer.id());

    bench.reply(cancelled, reply(Outcome::Unknown { code: Code::LeaderLost }));
    bench.reply(put, written());
    assert_eq!(Vec::from_iter(answers(&mut bench, id).iter().map(|(head, _)| head.id)), [2]);
    assert_eq!(bench.held().answers, 0);

    bench.pass(API_IDLE_TIMEOUT);
    assert!(!bench.is_open(id));
    let requests = bench.requests();
    assert!(requests.iter().all(|(_, op)| op.write() == Some(&Op::Release)), "{requests:?}");
}

#[test]
fn only_a_few_watches_read_their_initial_keys_at_once() {
    let (mut bench, id) = channel();
    bench.send(id, &many(&call("GET", "/v1/watch?prefix=a&initial", "", ""), CHANNEL_SCANS_MAX + 3));
    let reads = bench.requests();
    assert_eq!(reads.len(), CHANNEL_SCANS_MAX);
    assert_eq!(statuses(&mut bench, id), [200; 3], "those that wait are confirmed");

    bench.reply(reads[0].0, done(Answer::Page(Box::default())));
    assert!(matches!(bench.requests()[..], [(_, RequestOp::Watch { .. }), (_, RequestOp::Query(_))]));
    assert_eq!(statuses(&mut bench, id), [200]);

    // The two that still wait leave with one that this node cannot serve.
    let refusal = Outcome::NotDone { code: Code::ShuttingDown, retry_after_ms: 0, detail: String::new(), cause: None };
    bench.reply(reads[1].0, reply(refusal));
    assert_eq!(statuses(&mut bench, id), [503; 3]);
}

#[test]
fn watches_leave_memory_for_locks() {
    let (mut bench, id) = channel();
    let watch = call("GET", &format!("/v1/watch?initial&prefix={}", "a".repeat(1000)), "", "");
    bench.send(id, &many(&watch, 1000));
    let confirmed = statuses(&mut bench, id).iter().filter(|status| **status == 200).count();
    let expected = (3 << 19) / (CALL_BYTES + 3100);
    assert!(confirmed.abs_diff(expected) < 10, "{confirmed} watches fill 1.5 MiB, instead of {expected}");

    bench.requests();
    bench.send(id, &call("POST", "/v1/locks/", "a", r#"{"lease":"lock/a/1","wait_ms":9}"#).encode(1001));
    assert_eq!(bench.requests().len(), 1);

    bench.gateway.close(id, bench.now);
    assert_eq!((bench.held().answers, bench.gateway.budget().lasting_bytes), (0, 0));
}

#[test]
fn invalid_watch_is_refused_before_it_waits_for_its_scan() {
    let mut bench = Bench::new(Some("ann no-secret read=a"));
    let id = open_channel(&mut bench, "ann");
    let watch = |prefix: &str| call("GET", &format!("/v1/watch?initial&prefix={prefix}"), "", "");
    bench.send(id, &many(&watch("a"), CHANNEL_SCANS_MAX));
    bench.send(id, &[watch(&"a".repeat(9000)).encode(8), watch("b").encode(9)].concat());
    assert_eq!(statuses(&mut bench, id), [413, 403]);
}

#[test]
fn watch_may_wait_long_for_its_first_reply() {
    let (mut bench, id) = channel();
    bench.send(id, &call("GET", "/v1/watch?key=k&after=1", "", "").encode(1));
    let [(read, _)] = bench.requests().try_into().expect("one request");
    bench.reply(read, done(Answer::Page(Box::default())));
    bench.pass(API_IDLE_TIMEOUT);
    assert!(statuses(&mut bench, id).is_empty() && bench.is_open(id));
}

#[test]
fn reply_to_a_named_write_is_not_released() {
    let (mut bench, id) = channel();
    let name = Some(WriteName { client: 7, number: 1, valid_until: LogTime(9_000) });
    bench.send(id, &Call { name, ..call("PUT", "/v1/keys/", "k", "v") }.encode(1));
    assert_eq!(bench.whole_requests()[0].1.writer.id(), 7);
    bench.gateway.close(id, bench.now);
    assert!(bench.requests().is_empty());
}
