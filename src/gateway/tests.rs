//! The rules that hold for every protocol. Each test plays the sockets and the machine.

use crate::limits::{
    CLIENT_IN_FLIGHT_MAX, FRAME_TIMEOUT, HTTP_CONNECTIONS_MAX, LINGER, NODE_COMMANDS_PER_TURN, SLOW_READER_TIMEOUT,
};
use crate::redis::limits::REDIS_READER_PATIENCE;
use crate::testing::{Bench, PROTOCOLS, found, frames, request};
use crate::{Action, Held, Port};
use std::time::Duration;
use synod_engine::machine::{Input, QUEUE_WAIT_MAX};
use synod_proto::kv::{self, Op, Range, SessionRef, Txn};
use synod_proto::wire::{Code, Frame, Outcome, Reply, Request, RequestOp};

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
fn a_permitted_watch_does_not_permit_the_next_one() {
    let mut bench = Bench::new(Some("carol no-secret read=k\n"));
    let id = bench.connect(Port::Binary, "carol");
    bench.watch(id, Port::Binary);
    assert_eq!(bench.requests().len(), 1);
    let (range, after) = (Range::of_prefix("other"), 0);
    bench.send(id, &request(2, RequestOp::Watch { range, after }));
    assert_eq!(bench.requests().len(), 0);
    assert!(bench.text(id).contains("carol may not read"));
}

#[test]
fn changes_wait_in_the_machine_while_half_of_the_memory_is_taken() {
    let mut bench = Bench::new(None);
    let id = bench.connect(Port::Binary, "alice");
    bench.watch(id, Port::Binary);
    bench.requests();
    bench.hold(4 << 20);
    assert!(!bench.gateway.has_room(id) && !bench.gateway.is_busy());
    bench.hold((4 << 20) - 1);
    assert!(bench.gateway.is_busy() && bench.gateway.has_room(id));
}

#[test]
fn near_the_memory_limit_the_next_client_completes_its_request_when_the_first_one_closes() {
    let mut bench = Bench::new(None);
    let [first, second] = [(); 2].map(|()| bench.connect(Port::Binary, "alice"));
    bench.hold(7 << 20);
    for id in [first, second] {
        bench.send(id, &[0, 0, 0, 90, 1]);
        assert_eq!(bench.gateway.read_allowance(id), None);
    }
    bench.pass(Duration::ZERO);
    assert!(bench.gateway.read_allowance(first).is_some());
    assert_eq!(bench.gateway.read_allowance(second), None);
    bench.gateway.close(first, bench.now);
    bench.pass(Duration::ZERO);
    assert!(bench.gateway.read_allowance(second).is_some());
}

/// A transaction that reads the value that it has written.
fn echo(value: &str) -> RequestOp {
    let txn = Txn::default().then([kv::Action::put("k", value.to_string()), kv::Action::get("k")]);
    RequestOp::WriteOnce { valid_until: synod_paxos::LogTime(90_000), op: Op::Txn(Box::new(txn)) }
}

#[test]
fn a_write_waits_or_is_refused_only_if_its_real_reply_does_not_fit() {
    for (port, bytes) in [Port::Binary, Port::Debug].into_iter().flat_map(|port| [(port, 100), (port, 5_000)]) {
        let (mut bench, value, fits) = (Bench::new(None), "v".repeat(bytes), bytes == 100);
        let id = bench.connect(port, "alice");
        bench.hold(6 << 20);
        match port {
            Port::Binary => {
                let session = SessionRef { id: 7, ..SessionRef::default() };
                let write = Request { session, number: 1, low: 1, ..Request::without_session(echo(&value)) };
                bench.send(id, &synod_proto::wire::frame::encode_to_bytes(&Frame::Request(write), 1));
            }
            _ => bench.send(id, format!("txn put k {value}; get k\n").as_bytes()),
        }
        assert_eq!(bench.requests().len(), usize::from(fits), "{port}, {bytes} bytes");
        bench.hold(0);
        bench.pass(Duration::from_millis(500));
        // The node retries for clients that would not.
        assert_eq!(bench.requests().len(), usize::from(!fits && port != Port::Binary), "{port}, {bytes} bytes");
        assert_eq!(!fits && port == Port::Binary, is_busy(&frames(bench.output(id))), "{port}, {bytes} bytes");
    }
}

#[test]
fn a_list_is_judged_by_its_real_reply_and_one_client_has_only_a_few_in_flight() {
    let mut bench = Bench::new(None);
    let id = bench.connect(Port::Binary, "alice");
    let list = |number| request(number, RequestOp::Query(kv::Query::Range(Range::of_prefix(""))));
    bench.send(id, &(1..=9).flat_map(list).collect::<Vec<u8>>());
    let asked = bench.requests();
    assert!((2..=4).contains(&asked.len()) && bench.held().answers < 4_096, "{:?}", bench.held());
    bench.hold(6 << 20);
    bench.reply(asked[0].0, found("short"));
    bench.reply(asked[1].0, found(&"long".repeat(2_000)));
    let replies = frames(bench.output(id));
    assert!(!is_busy(&replies[..1]) && is_busy(&replies[1..]));
}

#[test]
fn a_reply_above_the_memory_limit_is_delivered_and_leaves_space_for_small_ones() {
    let (mut bench, large) = (Bench::new(None), "x".repeat(9 << 20));
    let [slow, second, small] = [(); 3].map(|()| bench.connect(Port::Redis, "alice"));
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
    let (mut bench, value) = (Bench::new(None), "x".repeat(2 << 20));
    let id = bench.connect(Port::Redis, "alice");
    bench.send(id, format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${}\r\n{value}\r\n", value.len()).as_bytes());
    let [(asked, first)] = bench.requests().try_into().expect("the first attempt");
    assert!(first.is_large());

    bench.hold(3 << 20);
    bench.reply(asked, Reply { outcome: Outcome::Unknown { code: Code::LeaderLost }, leader: None });
    bench.pass(Duration::from_millis(500));
    assert!(matches!(&bench.requests()[..], [(_, repeat)] if *repeat == first));
}

#[test]
fn a_request_that_has_waited_too_long_in_its_socket_is_shed() {
    for (waited, is_shed) in [(QUEUE_WAIT_MAX, false), (QUEUE_WAIT_MAX + Duration::from_millis(1), true)] {
        let mut bench = Bench::new(None);
        let id = bench.connect(Port::Binary, "alice");
        bench.gateway.on_readable(id, bench.now);
        bench.pass(waited);
        bench.get(id, Port::Binary);
        assert_eq!(bench.requests().is_empty(), is_shed);
        assert_eq!(is_busy(&frames(bench.output(id))), is_shed);
        // The time counts from the last read, so the next request is not late.
        bench.send(id, &request(2, RequestOp::Nodes));
        assert_eq!(bench.requests().len(), 1);
    }
}

#[test]
fn only_reads_and_writes_that_are_refused_as_busy_count_as_load() {
    for (op, count) in [(RequestOp::FinishUpgrade, 0), (RequestOp::Get { key: "k".into() }, 1)] {
        let mut bench = Bench::new(None);
        let id = bench.connect(Port::Binary, "alice");
        bench.send(id, &request(1, op));
        let [(asked, _)] = bench.requests().try_into().expect("one request");
        let outcome = Outcome::NotDone { code: Code::Busy, retry_after_ms: 20, detail: String::new() };
        bench.reply(asked, Reply { outcome, leader: None });
        assert_eq!(bench.gateway.monitor().metrics.reads_writes_busy, count);
    }
}

#[test]
fn a_client_with_too_much_in_flight_is_paused_until_a_reply_comes() {
    let mut bench = Bench::new(None);
    let id = bench.connect(Port::Binary, "alice");
    let all = (0..=CLIENT_IN_FLIGHT_MAX as u64).flat_map(|number| request(number, RequestOp::FinishUpgrade));
    bench.send(id, &all.collect::<Vec<u8>>());
    let asked = bench.requests();
    assert_eq!(asked.len(), CLIENT_IN_FLIGHT_MAX);
    bench.reply(asked[0].0, found(""));
    assert_eq!(bench.requests().len(), 1);
}

#[test]
fn at_the_memory_limit_a_client_waits_and_is_read_again() {
    let mut bench = Bench::new(None);
    let id = bench.connect(Port::Binary, "alice");
    bench.hold(8 << 20);
    bench.get(id, Port::Binary);
    assert!(bench.requests().is_empty() && !bench.gateway.is_busy());
    bench.hold(0);
    assert!(bench.gateway.is_busy());
    bench.pass(Duration::ZERO);
    assert_eq!(bench.requests().len(), 1);
}

#[test]
fn a_value_that_has_grown_beyond_the_memory_is_refused_and_replies_keep_their_order() {
    let mut bench = Bench::new(None);
    let id = bench.connect(Port::Binary, "alice");
    let get = |number| request(number, RequestOp::Get { key: "k".into() });
    bench.send(id, &(1..=9).flat_map(get).collect::<Vec<u8>>());
    let large = "v".repeat(1 << 20);
    for (asked, _) in bench.requests() {
        bench.gateway.reply(asked, found(&large), bench.now);
    }
    let held = bench.held();
    assert!(held.output < 3 << 20 && held.output + held.answers <= 6 << 20, "{held:?}");
    let replies = frames(bench.output(id));
    assert!(replies.iter().map(|(number, _)| *number).eq(1..=9));
    assert!(!is_busy(&replies[..1]) && is_busy(&replies[8..]));
    assert_eq!(bench.held(), Held::default());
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
fn the_machine_learns_when_a_watching_client_closes() {
    for port in [Port::Binary, Port::Debug] {
        let mut bench = Bench::new(None);
        let id = bench.connect(port, "alice");
        bench.watch(id, port);
        assert!(matches!(bench.requests()[..], [(_, RequestOp::Watch { .. })]), "{port}");
        bench.gateway.close(id, bench.now);
        let gone = Input::ClientGone { connection: id }.into();
        assert_eq!(bench.gateway.inputs()[..], [gone], "{port}");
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
fn a_new_users_file_closes_the_connections_of_removed_users_and_of_followers_that_are_no_admins() {
    let mut bench = Bench::new(Some(USERS));
    let removed = PROTOCOLS.map(|port| bench.connect(port, "alice"));
    let kept = PROTOCOLS.map(|port| bench.connect(port, "root"));
    let follower = bench.connect(Port::Debug, "root");
    bench.send(follower, b"tail -f\n");
    bench.set_users("root no-secret read\n");
    assert!(!removed.iter().chain([&follower]).any(|id| bench.is_open(*id)));
    assert!(kept.iter().all(|id| bench.is_open(*id)));
}

#[test]
fn a_client_that_reads_nothing_is_closed_and_a_redis_client_later() {
    for port in PROTOCOLS {
        let mut bench = Bench::new(None);
        let id = bench.connect(port, "alice");
        bench.get(id, port);
        let [(asked, _)] = bench.requests().try_into().expect("one request");
        bench.reply(asked, found("blue"));
        bench.block(id);
        let patience = REDIS_READER_PATIENCE * u32::from(port == Port::Redis);
        bench.pass(SLOW_READER_TIMEOUT + patience - Duration::from_millis(1));
        assert!(!bench.gateway.is_lingering(id), "{port}");
        bench.pass(Duration::from_millis(1));
        assert!(bench.gateway.is_lingering(id), "{port}");
        bench.pass(LINGER);
        assert_eq!((bench.is_open(id), bench.held()), (false, Held::default()), "{port}");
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
fn commands_of_other_nodes_run_in_sessions_of_their_own_within_a_limit() {
    let mut bench = Bench::new(Some(USERS));
    let answers = |bench: &mut Bench| -> Vec<(u64, String)> {
        let answer = |action| match action {
            Action::Send(3, question, frame) => match *frame {
                Frame::DebugReply { text } => (question, String::from_utf8_lossy(&text).into_owned()),
                other => panic!("{other:?}"),
            },
            other => panic!("{other:?}"),
        };
        bench.gateway.actions().drain(..).map(answer).collect()
    };
    bench.command(1, "tail -f");
    assert!(answers(&mut bench)[0].1.starts_with("ERR forbidden"));
    for question in 2..=NODE_COMMANDS_PER_TURN as u64 + 1 {
        bench.command(question, "get k");
    }
    let [(_, refusal)] = answers(&mut bench).try_into().expect("the last one is refused");
    assert!(refusal.starts_with("ERR busy"), "{refusal}");
    let requests = bench.requests();
    assert_eq!(requests.len(), NODE_COMMANDS_PER_TURN - 1);
    for (asked, _) in requests {
        bench.gateway.reply(asked, found("blue"), bench.now);
        let [(answered, text)] = answers(&mut bench).try_into().expect("one answer");
        assert!((2..=8).contains(&answered) && text.contains("blue") && text.ends_with("OK\n"), "{text}");
    }
    assert_eq!(bench.held(), Held::default());
}

#[test]
fn an_http_request_on_an_old_debug_connection_displaces_a_silent_one() {
    let mut bench = Bench::new(None);
    let old = bench.connect(Port::Debug, "alice");
    let silent = [(); HTTP_CONNECTIONS_MAX].map(|()| bench.connect(Port::Http, "alice"));
    bench.send(old, b"GET /livez HTTP/1.0\r\n\r\n");
    assert!(bench.text(old).contains("200 OK"));
    assert!(!bench.is_open(silent[0]) && bench.is_open(silent[1]));
}

#[test]
fn without_a_quorum_a_debug_write_ends_at_the_request_timeout() {
    let (timeout, step) = (Duration::from_secs(1), Duration::from_millis(10));
    let mut bench = Bench::with(None, |config| config.request_timeout = timeout);
    let (id, began) = (bench.connect(Port::Debug, "alice"), bench.now);
    bench.send(id, b"put k v\n");
    while bench.now.since(began) < timeout {
        assert_eq!(bench.text(id), "", "the node tries again until then");
        for (asked, _) in bench.requests() {
            let outcome = Outcome::NotDone { code: Code::NoQuorum, retry_after_ms: 50, detail: String::new() };
            bench.reply(asked, Reply { outcome, leader: None });
        }
        bench.pass(step);
    }
    let reply = bench.text(id);
    assert!(reply.contains("ERR no_quorum"), "{reply}");
}

fn is_busy(frames: &[(u64, Frame)]) -> bool {
    let outcome = match frames {
        [(_, Frame::Reply(Reply { outcome, .. }))] => outcome,
        _ => return false,
    };
    matches!(outcome, Outcome::NotDone { code: Code::Busy, .. })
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
fn only_a_user_may_send_a_long_line_to_the_debug_port() {
    for (users, is_refused) in [(None, false), (Some(USERS), true)] {
        let mut bench = Bench::with(users, |config| config.buffer_bytes = 256 << 20);
        let id = bench.connect(Port::Debug, "stranger");
        bench.send(id, &vec![b'x'; 6 << 20]);
        assert_eq!(bench.text(id).contains("ERR too_large"), is_refused);
    }
}
