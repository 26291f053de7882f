//! Writes that may have waited through a stall of their node.

use super::{Bench, found};
use std::time::Duration;
use synod_engine::kv::testing::not_done;
use synod_gateway::Port;
use synod_proto::wire::{Code, Reply};

const PUT: &[u8] = b"PUT /v1/keys/k HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n\r\nv\r\n";

fn run_for_2_s(bench: &mut Bench) {
    for _ in 0..10 {
        bench.now = bench.now + Duration::from_millis(200);
        bench.poll();
    }
}

/// The deadlines of the requests that were sent. Each leaves a tenth of its time for the reply, or 100 ms if that
/// is less.
fn deadlines_ms(bench: &mut Bench) -> Vec<u32> {
    bench.whole_requests().iter().map(|(_, request)| request.deadline_ms).collect()
}

#[test]
fn a_write_loses_the_time_of_a_stall_and_a_read_does_not() {
    let deadline_ms = |stall_ms, line: &[u8]| {
        let (mut bench, id) = Bench::polled(Port::Redis);
        bench.now = bench.now + Duration::from_millis(stall_ms);
        bench.send(id, line);
        deadlines_ms(&mut bench)[0]
    };
    assert_eq!([0, 250, 1_250].map(|stall_ms| deadline_ms(stall_ms, b"SET k v\r\n")), [1_400, 1_400, 450]);
    assert_eq!(deadline_ms(9_000, b"GET k\r\n"), 1_400);
}

#[test]
fn after_a_long_stall_a_write_is_refused_and_the_next_one_runs() {
    for (port, write, refusal) in [(Port::Redis, &b"SET k v\r\n"[..], "-LOADING "), (Port::Api, PUT, "HTTP/1.1 503 ")] {
        let (mut bench, id) = Bench::polled(port);
        bench.stall(id);
        bench.send(id, write);
        let text = bench.text(id);
        assert!(text.starts_with(refusal) && text.contains("stood still"), "{text}");
        assert!(bench.requests().is_empty());
        bench.send(id, write);
        assert_eq!(deadlines_ms(&mut bench).len(), 1, "{port:?}");
    }
}

#[test]
fn a_write_is_as_old_as_its_last_byte_unless_a_full_window_may_have_held_that_back() {
    for port in [Port::Redis, Port::Api] {
        for (bytes, is_later, runs) in [(1_000, false, true), (50_000, false, false), (50_000, true, true)] {
            let (mut bench, id) = Bench::polled(port);
            let head = match port {
                Port::Redis => format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${}\r\n", bytes + 1),
                _ => format!("PUT /v1/keys/k HTTP/1.1\r\nHost: localhost\r\nContent-Length: {}\r\n\r\n", bytes + 1),
            };
            bench.stall(id);
            bench.send(id, (head + &"v".repeat(bytes)).as_bytes());
            if is_later {
                run_for_2_s(&mut bench);
            }
            bench.send(id, b"v\r\n");
            assert_eq!(bench.requests().len(), usize::from(runs), "{port:?} {bytes} {is_later}");
        }
    }
}

#[test]
fn a_client_that_never_pauses_gets_past_a_stall() {
    let (mut bench, id) = Bench::polled(Port::Redis);
    bench.stall(id);
    bench.send(id, b"PING\r\nSET k ");
    run_for_2_s(&mut bench);
    bench.send(id, b"new\r\nSET k ");
    assert_eq!(bench.requests().len(), 1);
}

#[test]
fn a_refused_pipeline_that_arrives_in_pieces_never_goes_on_and_is_closed() {
    let (mut bench, id) = Bench::polled(Port::Redis);
    bench.stall(id);
    for piece in ["SET k 1\r\nSET k ", "2\r\n", "SET k 3\r\nSET k "] {
        bench.send(id, piece.as_bytes());
        bench.pass(Duration::from_millis(200));
        bench.poll();
        assert!(bench.text(id).starts_with("-LOADING ") && bench.requests().is_empty(), "{piece}");
    }
    bench.pass(Duration::from_millis(400));
    assert!(!bench.is_open(id));
}

#[test]
fn a_refused_pipeline_that_has_ended_leaves_its_connection_open() {
    let (mut bench, id) = Bench::polled(Port::Redis);
    bench.stall(id);
    bench.send(id, b"SET k 1\r\nSET k 2\r\n");
    assert_eq!(bench.text(id).matches("-LOADING ").count(), 2);
    bench.pass(Duration::from_secs(2));
    assert!(bench.is_open(id));
}

#[test]
fn a_busy_cluster_is_called_overloaded_only_if_the_command_has_met_no_outage() {
    for (first, stall_ms, error) in
        [(Code::Busy, 0, "-TRYAGAIN "), (Code::NoLeader, 0, "-LOADING "), (Code::Busy, 2_000, "-LOADING ")]
    {
        let (mut bench, id) = Bench::polled(Port::Redis);
        bench.send(id, b"GET k\r\n");
        for step in 0..40 {
            for (request, _) in bench.requests() {
                let outcome = not_done(if step == 0 { first } else { Code::Busy }, "");
                bench.reply(request, Reply { outcome, leader: None });
            }
            bench.pass(Duration::from_millis(if step == 0 { stall_ms } else { 50 }));
            bench.poll();
        }
        let text = bench.text(id);
        assert!(text.starts_with(error), "{first:?} {stall_ms}: {text}");
    }
}

#[test]
fn a_connection_that_waited_to_be_accepted_is_as_old_as_its_backlog() {
    for (backlog, is_refused) in [(Port::Redis, true), (Port::Binary, false)] {
        let (mut bench, _) = Bench::polled(Port::Redis);
        bench.now = bench.now + Duration::from_secs(9);
        bench.gateway.on_polled(bench.now, bench.now, |port| port == backlog);
        let id = bench.connect(Port::Redis, "alice");
        bench.gateway.on_accepted(id, bench.now);
        bench.send(id, b"SET k v\r\n");
        assert_eq!(deadlines_ms(&mut bench).is_empty(), is_refused);
    }
}

#[test]
fn a_write_behind_another_request_is_refused_only_if_the_node_stood_still_meanwhile() {
    for (step_ms, is_refused) in [(100, false), (9_000, true)] {
        let (mut bench, id) = Bench::polled(Port::Redis);
        bench.send(id, b"GET k\r\n");
        let [(read, _)] = bench.requests().try_into().unwrap();
        bench.gateway.on_readable(id, bench.now);
        for _ in 0..9_000 / step_ms {
            bench.now = bench.now + Duration::from_millis(step_ms);
            bench.poll();
        }
        bench.gateway.buffers(id).unwrap().append(b"SET k v\r\n");
        bench.reply(read, found("v"));
        assert_eq!(deadlines_ms(&mut bench), if is_refused { vec![] } else { vec![1_400] });
    }
}
