//! The rules that hold for every protocol. Each test plays the sockets and the machine.
//!
//! Not here: the tests in which Redis clients take part (`synod-redis-front`).

use crate::front::{Client, Counts, Event, Front, ProtocolSession, Shared, Table};
use crate::limits::{CLIENT_IN_FLIGHT_MAX, HTTP_CONNECTIONS_MAX, NODE_COMMANDS_PER_TURN};
use crate::testing::{Bench, TestFront, found, frames, request};
use crate::{Action, Held, Node, Port};
use bytes::Bytes;
use std::time::Duration;
use synod_engine::machine::{Input, Machine, QUEUE_WAIT_MAX};
use synod_paxos::time::Time;
use synod_proto::kv::{self, Op, Range, Txn, Writer};
use synod_proto::wire::{Code, Frame, Outcome, Reply, Request, RequestOp};

const USERS: &str = "alice no-secret read\nbob no-secret\nroot no-secret admin\n";

/// A front that has no connections and no work.
#[derive(Debug)]
pub(crate) struct Idle(Counts);

impl TestFront for Idle {
    fn for_test(_: &mut Shared) -> Idle {
        Idle(Counts::default())
    }
}

impl Front for Idle {
    fn open(&mut self, _: &Shared, port: Port, _: &mut Client, _: Time) -> Box<dyn ProtocolSession> {
        panic!("tests of the {port} port belong to synod-redis-front")
    }

    fn on_event(&mut self, _: Event<'_>) {}

    fn open_ports(&mut self, _: &Shared, _: &Machine, _: Time) -> Vec<(Port, bool)> {
        Vec::new()
    }

    fn on_turn(&mut self, _: &mut Shared, _: &Node<'_>, _: Time) -> Vec<u64> {
        Vec::new()
    }

    fn has_news(&self, _: &Machine) -> bool {
        false
    }

    fn deadline(&self) -> Option<Time> {
        None
    }

    fn take_killed(&mut self) -> Option<u64> {
        None
    }

    fn answer_peer(&mut self, _: &Shared, _: &Table, _: &[u8], _: bool, _: Time) -> Option<Bytes> {
        None
    }

    fn counts(&self) -> &Counts {
        &self.0
    }
}

#[test]
fn a_permitted_watch_does_not_permit_the_next_one() {
    let mut bench = Bench::new(Some("carol no-secret read=k\n"));
    let id = bench.connect(Port::Binary, "carol");
    bench.watch(id, Port::Binary);
    assert_eq!(bench.requests().len(), 1);
    let range = Range::of_prefix("other");
    let after = 0;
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
        bench.send(id, &request(1, RequestOp::Write(echo(&"v".repeat(100_000))))[..100]);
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
fn echo(value: &str) -> Op {
    let txn = Txn::default().then([kv::Action::put("k", value.to_string()), kv::Action::get("k")]);
    Op::Txn(Box::new(txn))
}

#[test]
fn a_write_waits_or_is_refused_only_if_its_real_reply_does_not_fit() {
    for (port, bytes) in [Port::Binary, Port::Debug].into_iter().flat_map(|port| [(port, 100), (port, 5_000)]) {
        let mut bench = Bench::new(None);
        let value = "v".repeat(bytes);
        let fits = bytes == 100;
        let id = bench.connect(port, "alice");
        bench.hold(6 << 20);
        match port {
            Port::Binary => {
                let write = Request::write(
                    Writer::Client { id: 7, valid_until: synod_paxos::LogTime(90_000) },
                    1,
                    echo(&value),
                );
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
fn a_lone_get_of_a_short_value_reserves_little() {
    for port in [Port::Binary, Port::Debug] {
        let mut bench = Bench::new(None);
        let id = bench.connect(port, "alice");
        bench.get(id, port);
        assert!(bench.requests().len() == 1 && bench.held().answers <= 8_192, "{port}: {:?}", bench.held());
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
        let outcome = Outcome::NotDone { code: Code::Busy, retry_after_ms: 20, detail: String::new(), cause: None };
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
    let timeout = Duration::from_secs(1);
    let step = Duration::from_millis(10);
    let mut bench = Bench::with(None, |config| config.request_timeout = timeout);
    let id = bench.connect(Port::Debug, "alice");
    let began = bench.now;
    bench.send(id, b"put k v\n");
    while bench.now.since(began) < timeout {
        assert_eq!(bench.text(id), "", "the node tries again until then");
        for (asked, _) in bench.requests() {
            let outcome =
                Outcome::NotDone { code: Code::NoQuorum, retry_after_ms: 50, detail: String::new(), cause: None };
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
fn only_a_user_may_send_a_long_line_to_the_debug_port() {
    for (users, is_refused) in [(None, false), (Some(USERS), true)] {
        let mut bench = Bench::with(users, |config| config.buffer_bytes = 256 << 20);
        let id = bench.connect(Port::Debug, "stranger");
        bench.send(id, &vec![b'x'; 6 << 20]);
        assert_eq!(bench.text(id).contains("ERR too_large"), is_refused);
    }
}
