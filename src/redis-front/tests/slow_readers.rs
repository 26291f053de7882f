//! Clients whose sockets take no output for a long time, in a node that has 32 MiB for its connections.

use super::{Bench, found, frames};
use crate::limits::REDIS_READER_PATIENCE;
use std::time::Duration;
use synod_gateway::limits::{LINGER, SLOW_READER_TIMEOUT, SMALL_ANSWER_BYTES};
use synod_gateway::{Held, Port};
use synod_paxos::LogTime;
use synod_proto::kv::{Op, Writer};
use synod_proto::wire::{Code, Frame, Outcome, Reply, Request, frame};

const HOUR: Duration = Duration::from_secs(3600);
const SECOND: Duration = Duration::from_secs(1);
/// Each port, with the `Connection` header if it speaks HTTP.
const READERS: [(Port, &str); 5] =
    [(Port::Binary, ""), (Port::Redis, ""), (Port::Debug, ""), (Port::Api, "keep-alive"), (Port::Api, "close")];

fn node() -> Bench {
    Bench::with(None, |config| config.buffer_bytes = 32 << 20)
}

/// A client that has asked for this value, or by HTTP for a document, and whose socket is full.
fn stalled(bench: &mut Bench, port: Port, connection: &str, value: &str) -> u64 {
    let id = bench.connect(port, "alice");
    if port == Port::Api {
        let head = format!("GET /v1/openapi.json HTTP/1.1\r\nHost: localhost\r\nConnection: {connection}\r\n\r\n");
        bench.send(id, head.as_bytes());
    } else {
        bench.get(id, port);
        let [(asked, _)] = bench.requests().try_into().expect("one request");
        bench.reply(asked, found(value));
    }
    bench.block(id);
    id
}

#[test]
fn slow_reader_stays_while_memory_is_spare() {
    let dropped = READERS.into_iter().filter(|reader| {
        let mut bench = node();
        let id = stalled(&mut bench, reader.0, reader.1, "blue");
        bench.hold(15 << 20);
        for _ in 0..10 {
            bench.pass(HOUR);
        }
        !bench.text(id).contains(if reader.0 == Port::Api { "\"paths\"" } else { "blue" })
    });
    assert_eq!(Vec::from_iter(dropped), []);
}

#[test]
fn slow_reader_has_a_deadline_while_memory_is_short() {
    for reader in READERS {
        let mut bench = node();
        let id = stalled(&mut bench, reader.0, reader.1, "blue");
        bench.hold(16 << 20);
        let patience = REDIS_READER_PATIENCE * u32::from(reader.0 == Port::Redis);
        bench.pass(SLOW_READER_TIMEOUT + patience - Duration::from_millis(1));
        assert!(bench.is_open(id), "{reader:?}");
        assert_eq!(bench.gateway.is_lingering(id), reader.1 == "close", "{reader:?}");
        bench.pass(Duration::from_millis(1));
        bench.pass(LINGER);
        bench.hold(0);
        assert_eq!((bench.is_open(id), bench.held()), (false, Held::default()), "{reader:?}");
    }
}

#[test]
fn later_shortage_ends_a_slow_reader() {
    for reader in READERS {
        let mut bench = node();
        let id = stalled(&mut bench, reader.0, reader.1, "blue");
        bench.pass(HOUR);
        bench.hold(16 << 20);
        bench.pass(SECOND);
        bench.pass(LINGER);
        assert!(!bench.is_open(id), "{reader:?}");
    }
}

#[test]
fn slow_reader_that_stays_leaves_memory_for_the_replies_of_writes() {
    for unread_mib in [0, 8, 12, 15] {
        let mut bench = node();
        let slow = stalled(&mut bench, Port::Redis, "", &"x".repeat(unread_mib << 20));
        bench.pass(HOUR);

        assert!(!bench.gateway.is_lingering(slow), "{unread_mib} MiB");
        assert!(bench.gateway.budget().spare_reply_bytes() >= 4 << 20, "{unread_mib} MiB");
    }
}

#[test]
fn reservations_for_the_replies_of_writes_are_bounded() {
    for (answers_mib, output_mib) in [(8, 0), (4, 16), (0, 20)] {
        let mut bench = node();
        let held = Held { answers: answers_mib << 20, output: output_mib << 20, ..Held::default() };
        bench.gateway.budget().update(&mut Held::default(), held);
        assert_eq!(bench.gateway.budget().spare_reply_bytes(), SMALL_ANSWER_BYTES, "{held:?}");
    }
}

#[test]
fn refused_reply_ends_a_slow_reader() {
    let mut bench = node();
    let value = "x".repeat(13 << 20);
    let slow = stalled(&mut bench, Port::Redis, "", &value);
    bench.pass(HOUR);
    assert!(!bench.gateway.is_lingering(slow));
    let other = stalled(&mut bench, Port::Redis, "", &value);
    assert_eq!(bench.text(other), "");
    bench.pass(SECOND);
    assert!(bench.gateway.is_lingering(slow));
}

#[test]
fn refused_request_ends_a_slow_reader() {
    // With 13 MiB unread, the node has memory for a request of up to 11 MiB.
    for (request_mib, is_refused) in [(10, false), (12, true)] {
        let mut bench = node();
        let slow = stalled(&mut bench, Port::Redis, "", &"x".repeat(13 << 20));
        bench.pass(HOUR);

        let value = vec![0; request_mib << 20].into();
        let op = Op::Put { key: "k".into(), value, if_absent: false, want_previous: false };
        let put = Request::write(Writer::Client { id: 7, valid_until: LogTime(90_000) }, 1, op);
        let other = bench.connect(Port::Binary, "alice");
        bench.send(other, &frame::encode_to_bytes(&Frame::Request(put), 1));

        // An admitted request would itself make memory short while it is open.
        for (asked, _) in bench.requests() {
            bench.reply(asked, found(""));
        }
        let [(_, Frame::Reply(Reply { outcome, .. }))] = &frames(bench.output(other))[..] else { panic!("no reply") };
        assert_eq!(matches!(outcome, Outcome::NotDone { code: Code::Busy, .. }), is_refused, "{outcome:?}");

        bench.pass(SECOND);
        assert_eq!(bench.gateway.is_lingering(slow), is_refused, "{request_mib} MiB");
    }
}
