//! The gateway's rules for every protocol, and what they mean for Redis clients.

use super::resp;
use super::{Bench, found};
use std::time::Duration;
use synod_gateway::limits::FRAME_TIMEOUT;
use synod_gateway::{Held, Port};
use synod_proto::wire::{Code, Outcome, Reply};

/// The ports whose clients can read keys.
const PROTOCOLS: [Port; 3] = [Port::Binary, Port::Redis, Port::Debug];
const USERS: &str = "alice no-secret read\nbob no-secret\nroot no-secret admin\n";

#[test]
fn a_request_reaches_the_machine_once_and_its_latency_is_measured() {
    for port in PROTOCOLS {
        let mut bench = Bench::new(Some(USERS));
        let id = bench.connect(port, "alice");
        bench.get(id, port);
        let [(asked, _)] = bench.requests().try_into().expect("one request");
        assert_eq!(bench.held().requests, 1, "{port}");
        bench.pass(Duration::from_millis(7));
        bench.reply(asked, found("blue"));
        assert!(bench.text(id).contains("blue"), "{port}");
        let reads = &bench.gateway.monitor().metrics.reads;
        assert_eq!((reads.count(), reads.sum()), (1, Duration::from_millis(7)), "{port}");
        assert_eq!((bench.held(), bench.requests().len()), (Held::default(), 0), "{port}");
    }
}

#[test]
fn a_request_without_the_right_never_reaches_the_machine() {
    for port in PROTOCOLS {
        let mut bench = Bench::new(Some(USERS));
        let id = bench.connect(port, "bob");
        bench.get(id, port);
        assert_eq!(bench.requests().len(), 0, "{port}");
        let text = bench.text(id);
        assert!(text.contains("bob may not") || text.contains("NOPERM"), "{port}: {text}");
        assert!(bench.is_open(id), "{port}");
    }
}

#[test]
fn a_reply_above_the_memory_limit_is_delivered_and_leaves_space_for_small_ones() {
    let mut bench = Bench::new(None);
    let large = "x".repeat(9 << 20);
    let slow = bench.connect(Port::Redis, "alice");
    let second = bench.connect(Port::Redis, "alice");
    let small = bench.connect(Port::Redis, "alice");
    let get = |bench: &mut Bench, id, value: &str| {
        bench.get(id, Port::Redis);
        let [(asked, _)] = bench.requests().try_into().expect("one request");
        bench.reply(asked, found(value));
    };
    get(&mut bench, slow, &large);
    get(&mut bench, second, &large);
    assert_eq!(bench.text(second), "");
    bench.hold(2 << 20);
    get(&mut bench, small, "blue");
    assert_eq!(bench.text(small), "$4\r\nblue\r\n");

    bench.hold(0);
    assert!(bench.output(slow).len() > large.len());
    bench.pass(Duration::from_millis(500));
    let [(asked, _)] = bench.requests().try_into().expect("the node repeats the read");
    bench.reply(asked, found(&large));
    assert!(bench.output(second).len() > large.len());
    assert_eq!(bench.held(), Held::default());
}

#[test]
fn the_repeat_of_a_large_command_does_not_compete_for_memory_again() {
    let mut bench = Bench::new(None);
    let value = "x".repeat(2 << 20);
    let id = bench.connect(Port::Redis, "alice");
    bench.send(id, &resp(&["SET", "k", &value]));
    let [(asked, first)] = bench.requests().try_into().expect("the first attempt");
    assert!(first.is_large());

    bench.hold(3 << 20);
    bench.reply(asked, Reply { outcome: Outcome::Unknown { code: Code::LeaderLost }, leader: None });
    bench.pass(Duration::from_millis(500));
    assert!(matches!(&bench.requests()[..], [(_, repeat)] if *repeat == first));
}

#[test]
fn a_client_that_has_closed_its_side_still_gets_its_reply() {
    for port in PROTOCOLS {
        let mut bench = Bench::new(None);
        let id = bench.connect(port, "alice");
        bench.get(id, port);
        bench.gateway.on_input_ended(id);
        bench.serve(id);
        let [(asked, _)] = bench.requests().try_into().expect("one request");
        bench.reply(asked, found("blue"));
        assert!(bench.is_open(id) && bench.text(id).contains("blue"), "{port}");
        assert!(!bench.is_open(id), "{port}");
        assert_eq!((bench.held(), bench.gateway.clients(port)), (Held::default(), 0), "{port}");
    }
}

#[test]
fn a_killed_subscriber_leaves_no_subscription_behind() {
    let mut bench = Bench::new(None);
    let [subscriber, admin] = ["alice", "bob"].map(|user| bench.connect(Port::Redis, user));
    bench.watch(subscriber, Port::Redis);
    bench.send(admin, b"CLIENT KILL TYPE pubsub\r\nINFO stats\r\n");
    assert!(bench.text(admin).contains("pubsub_channels:1\r\n") && !bench.is_open(subscriber));
    bench.send(admin, b"INFO stats\r\n");
    assert!(bench.text(admin).contains("pubsub_channels:0\r\n"));
}

#[test]
fn subscription_without_memory_closes_the_connection() {
    let channels = String::from_iter((0..40).map(|number| format!(" channel{number}")));
    for is_crowded in [false, true] {
        let mut bench = Bench::new(None);
        let id = bench.connect(Port::Redis, "alice");
        bench.hold(if is_crowded { 6 << 20 } else { 0 });
        bench.send(id, format!("SUBSCRIBE{channels}\r\n").as_bytes());
        let [(catch_up, _)] = bench.requests().try_into().expect("one request");
        bench.reply(catch_up, found(""));
        bench.pass(Duration::ZERO);
        assert_eq!(bench.text(id).contains("nearly used up"), is_crowded);
        assert_eq!(bench.is_open(id), !is_crowded);
    }
}

#[test]
fn new_users_close_the_connections_that_have_lost_something() {
    let mut bench = Bench::new(Some("gone no-secret read\nless no-secret own=a/\nmore no-secret read=a/\n"));
    let [gone, less, more] = ["gone", "less", "more"].map(|user| PROTOCOLS.map(|port| bench.connect(port, user)));
    bench.set_users("less no-secret write=a/\nmore no-secret own=a/\n");
    assert!(!gone.iter().chain(&less).any(|id| bench.is_open(*id)));
    assert!(more.iter().all(|id| bench.is_open(*id)));
}

#[test]
fn write_is_not_retried_after_its_client_gave_up() {
    let outcome = Outcome::NotDone { code: Code::NoQuorum, retry_after_ms: 50, detail: String::new(), cause: None };
    // A client that closes its direction at once, as `nc -N` does, still waits for the reply.
    for (closes_after_s, is_retried) in [(None, true), (Some(0), true), (Some(2), false), (Some(5), false)] {
        let mut bench = Bench::with(None, |config| config.redis_timeout = Duration::from_secs(10));
        let id = bench.connect(Port::Redis, "alice");
        bench.send(id, b"SET k v\r\n");
        for second in 0..6 {
            for (asked, _) in bench.requests() {
                bench.reply(asked, Reply { outcome: outcome.clone(), leader: None });
            }
            if closes_after_s == Some(second) {
                bench.gateway.on_hang_up(id);
            }
            bench.pass(Duration::from_secs(1));
        }
        assert_eq!(bench.requests().iter().any(|(_, op)| op.has_effect()), is_retried, "{closes_after_s:?}");
        assert_eq!(bench.text(id).starts_with("-LOADING"), !is_retried, "{closes_after_s:?}");
    }
}

#[test]
fn an_unfinished_request_has_a_deadline_unless_a_person_could_be_typing_it() {
    let long = [&b"*2\r\n$3\r\nGET\r\n$100000\r\n"[..], &[b'k'; 70_000]].concat();
    let cases: [(Port, &[u8], bool); 5] = [
        (Port::Binary, &[0, 0, 0, 90, 1], true),
        (Port::Debug, b"get k", false),
        (Port::Debug, &[b'k'; 70_000], true),
        (Port::Redis, b"GET k", false),
        (Port::Redis, &long, true),
    ];
    for (port, bytes, is_refused) in cases {
        let mut bench = Bench::new(None);
        let id = bench.connect(port, "alice");
        bench.send(id, bytes);
        bench.pass(FRAME_TIMEOUT);
        assert_eq!(bench.text(id).contains("not finished in time"), is_refused, "{port}");
    }
}

#[test]
fn the_time_that_a_redis_command_waits_does_not_count_against_the_next_request() {
    let mut bench = Bench::with(None, |config| config.redis_timeout = 2 * FRAME_TIMEOUT);
    let id = bench.connect(Port::Redis, "alice");
    bench.get(id, Port::Redis);
    let [(asked, _)] = bench.requests().try_into().expect("one request");
    bench.send(id, b"*2\r\n$4\r\nECHO\r\n$200000\r\n");
    bench.send(id, &vec![b'x'; 100_000]);
    bench.pass(FRAME_TIMEOUT);
    bench.reply(asked, found("blue"));
    bench.pass(Duration::from_millis(1));
    assert_eq!(bench.text(id), "$4\r\nblue\r\n");
    bench.pass(FRAME_TIMEOUT);
    assert!(bench.text(id).contains("not finished in time"));
}

#[test]
fn a_redis_client_that_falls_silent_in_a_large_request_is_closed() {
    let mut bench = Bench::with(None, |config| config.buffer_bytes = 256 << 20);
    let id = bench.connect(Port::Redis, "alice");
    bench.send(id, b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$5000000\r\n");
    bench.pass(FRAME_TIMEOUT / 2);
    bench.send(id, b"x");
    bench.pass(FRAME_TIMEOUT / 2);
    assert_eq!(bench.text(id), "");
    bench.pass(FRAME_TIMEOUT / 2);
    assert!(bench.text(id).contains("not continued in time"));
    assert_eq!(bench.held(), Held::default());
}

#[test]
fn large_request_is_not_silent_while_the_node_does_not_read() {
    let mut bench = Bench::with(None, |config| config.buffer_bytes = 256 << 20);
    let id = bench.connect(Port::Redis, "alice");
    bench.send(id, b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$5000000\r\n");
    bench.hold(256 << 20);
    assert_eq!(bench.gateway.read_allowance(id), None);
    bench.pass(2 * FRAME_TIMEOUT);
    assert_eq!(bench.text(id), "");
}
