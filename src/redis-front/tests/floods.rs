//! Many clients upload at once, and the node's memory for connections still holds.

use super::resp;
use super::{Bench, found, request};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::time::Duration;
use synod_engine::kv::testing::put_of;
use synod_gateway::Port;
use synod_gateway::limits::{API_IDLE_TIMEOUT, FRAME_TIMEOUT};
use synod_proto::wire::{Code, Outcome, Reply, RequestOp};

/// The memory for the connections of a [`Bench`].
const BUDGET_BYTES: usize = 8 << 20;
const VALUE_BYTES: usize = 500_000;
const CLIENTS: usize = 30;

/// A client, and the part of its request that the node has not read.
struct Upload {
    id: u64,
    rest: Bytes,
}

/// A write of this many bytes for each port. The last one has many words.
fn writes(bytes: usize) -> [(Port, Vec<u8>); 5] {
    let value = "v".repeat(bytes);
    let put = RequestOp::Write(put_of("k", value.clone()));
    let head = "PUT /v1/keys/k HTTP/1.1\r\nHost: localhost\r\nIdempotency-Key: 1";
    let http = format!("{head}\r\nContent-Length: {bytes}\r\n\r\n{value}");
    [
        (Port::Binary, request(1, put).to_vec()),
        (Port::Api, http.into_bytes()),
        (Port::Debug, format!("put k {value}\n").into_bytes()),
        (Port::Redis, resp(&["SET", "k", &value])),
        (Port::Redis, many_words(bytes)),
    ]
}

fn many_words(bytes: usize) -> Vec<u8> {
    let word = "v".repeat(bytes / 50);
    resp(&[&["RPUSH", "k"], &[word.as_str(); 50][..]].concat())
}

fn begin(port: Port, write: Vec<u8>, clients: usize) -> (Bench, Vec<Upload>) {
    let mut bench = Bench::with(None, |config| config.api_listen = Some(String::new()));
    let write = Bytes::from(write);
    let uploads = (0..clients).map(|_| Upload { id: bench.connect(port, "alice"), rest: write.clone() }).collect();
    (bench, uploads)
}

/// Lets the node read at most `piece_bytes` from each client, as far as it allows, and never the last `kept_bytes`.
fn turn(bench: &mut Bench, uploads: &mut [Upload], piece_bytes: usize, kept_bytes: usize) {
    for Upload { id, rest } in uploads.iter_mut().filter(|upload| upload.rest.len() > kept_bytes) {
        if let Some(allowed) = bench.gateway.read_allowance(*id) {
            let piece = rest.split_to(allowed.min(piece_bytes).min(rest.len() - kept_bytes));
            bench.send(*id, &piece);
        }
    }
    bench.pass(Duration::ZERO);
}

#[test]
fn slow_uploads_stay_within_the_limit_on_every_port() {
    for (port, write) in writes(VALUE_BYTES) {
        let length = write.len();
        let (mut bench, mut uploads) = begin(port, write, CLIENTS);
        // The first pieces announce the size. Later ones bring all but the end.
        for kept_bytes in [length - 80_000, 1] {
            for _ in 0..100 {
                turn(&mut bench, &mut uploads, 20_000, kept_bytes);
            }
            let memory = |upload: &Upload| {
                bench.gateway.buffers(upload.id).unwrap().input.capacity().max(length - upload.rest.len())
            };
            let bytes: usize = uploads.iter().map(memory).sum();
            assert!(bytes <= BUDGET_BYTES, "{port}: {bytes} bytes");
        }

        let reader = bench.connect(Port::Redis, "alice");
        assert!(bench.gateway.read_allowance(reader).is_some(), "{port}: small requests go on");
        bench.get(reader, Port::Redis);
        let [(asked, _)] = bench.requests().try_into().expect("only the read");
        bench.reply(asked, found("blue"));

        let mut completed = BTreeSet::new();
        for _ in 0..4_000 {
            turn(&mut bench, &mut uploads, usize::MAX, 0);
            for (asked, _) in bench.requests() {
                let outcome =
                    Outcome::NotDone { code: Code::BadRequest, retry_after_ms: 0, detail: String::new(), cause: None };
                bench.reply(asked, Reply { outcome, leader: None });
                completed.insert(asked.connection);
            }
        }
        assert!(uploads.iter().all(|upload| completed.contains(&upload.id)), "{port}: {completed:?}");
    }
}

#[test]
fn short_requests_pass_slow_uploads_on_every_port() {
    let tiny_words = resp(&[&["RPUSH", "k"], &["v"; 6_000][..]].concat());
    for (port, write) in writes(60_000).into_iter().chain([(Port::Redis, tiny_words)]) {
        let (mut bench, mut uploads) = begin(Port::Redis, resp(&["SET", "k", &"v".repeat(VALUE_BYTES)]), CLIENTS);
        for _ in 0..40 {
            turn(&mut bench, &mut uploads, 20_000, VALUE_BYTES - 90_000);
        }
        let mut short = [Upload { id: bench.connect(port, "alice"), rest: write.into() }];
        for _ in 0..20 {
            turn(&mut bench, &mut short, usize::MAX, 0);
        }
        assert_eq!(bench.requests().len(), 1, "{port}");
    }
}

#[test]
fn short_requests_reserve_no_memory_near_the_limit() {
    for (port, write) in writes(60_000) {
        let (mut bench, mut uploads) = begin(port, write, 1);
        bench.hold(BUDGET_BYTES / 8 * 7);
        for _ in 0..3 {
            turn(&mut bench, &mut uploads, 200, 0);
        }
        assert!(bench.held().unused < 2_000, "{port}: {:?}", bench.held());
    }
}

#[test]
fn deadlines_stand_still_while_the_node_does_not_read() {
    for (port, write) in writes(VALUE_BYTES) {
        let (mut bench, mut uploads) = begin(port, write, 2);
        let [begun, unread] = [uploads[0].id, uploads[1].id];
        turn(&mut bench, &mut uploads[..1], 100_000, 0);
        bench.pass(FRAME_TIMEOUT / 2);
        bench.hold(BUDGET_BYTES);
        assert_eq!([begun, unread].map(|id| bench.gateway.read_allowance(id)), [None; 2], "{port}");
        for _ in 0..2 {
            bench.pass(API_IDLE_TIMEOUT);
        }
        bench.hold(5 << 20);
        for _ in 0..2 {
            bench.pass(FRAME_TIMEOUT / 4);
        }
        assert!([begun, unread].iter().all(|id| bench.is_open(*id) && !bench.gateway.is_lingering(*id)), "{port}");
        bench.pass(FRAME_TIMEOUT / 4);
        assert!(bench.gateway.is_lingering(begun), "{port}: the rest of its time has passed");
    }
}

#[test]
fn commands_that_wait_for_a_slow_cluster_stop_further_uploads() {
    let (mut bench, mut uploads) = begin(Port::Redis, resp(&["SET", "k", &"v".repeat(VALUE_BYTES)]), CLIENTS);
    for _ in 0..1_000 {
        turn(&mut bench, &mut uploads, 70_000, 0);
    }
    let received = uploads.iter().filter(|upload| upload.rest.is_empty()).count();
    assert!((1..=BUDGET_BYTES / VALUE_BYTES + 1).contains(&received), "{received} commands");
}

#[test]
fn a_pause_between_two_words_ends_a_connection_only_near_the_limit() {
    for is_crowded in [false, true] {
        let (mut bench, mut uploads) = begin(Port::Redis, many_words(VALUE_BYTES), 1);
        turn(&mut bench, &mut uploads, 200_000, 0);
        bench.hold(if is_crowded { 5 << 20 } else { 0 });
        for _ in 0..2 {
            turn(&mut bench, &mut uploads, 1_000, 0);
        }
        bench.pass(FRAME_TIMEOUT);
        assert_eq!(bench.text(uploads[0].id).contains("not finished in time"), is_crowded);
    }
}

/// Clients whose short beginnings of a command fill the whole limit.
fn filled_by_short_beginnings() -> (Bench, Vec<Upload>) {
    let (mut bench, mut uploads) = begin(Port::Redis, resp(&["ECHO", &"v".repeat(60_000)]), 200);
    for _ in 0..15 {
        turn(&mut bench, &mut uploads, usize::MAX, 10_000);
    }
    assert!(bench.gateway.budget().is_full());
    (bench, uploads)
}

#[test]
fn short_beginnings_that_fill_the_limit_are_completed() {
    let (mut bench, mut uploads) = filled_by_short_beginnings();
    let mut answered = 0;
    for _ in 0..200 {
        turn(&mut bench, &mut uploads, usize::MAX, 0);
        answered += uploads.iter().filter(|upload| bench.output(upload.id).starts_with(b"$60000")).count();
    }
    assert_eq!(answered, uploads.len());
}

#[test]
fn short_beginnings_that_fall_silent_do_not_hold_the_memory() {
    let (mut bench, _) = filled_by_short_beginnings();
    bench.pass(FRAME_TIMEOUT);
    let next = bench.connect(Port::Redis, "alice");
    assert!(bench.gateway.read_allowance(next).is_some());
}
