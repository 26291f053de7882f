//! When the replies to a pipeline of commands that join no batch are written.

use super::Bench;
use std::time::Duration;
use synod_gateway::Port;
use synod_paxos::Slot;
use synod_proto::kv::{Answer, Done};
use synod_proto::wire::{Outcome, Reply, Served};

/// Sends a pipeline and answers its first SCANs, each after `meanwhile`. Returns which replies have led to a write.
fn writes<const SCANS: usize>(pipeline: &str, meanwhile: fn(&mut Bench)) -> [bool; SCANS] {
    let mut bench = Bench::new(None);
    let id = bench.connect(Port::Redis, "alice");
    bench.send(id, pipeline.as_bytes());

    std::array::from_fn(|_| {
        let [(asked, _)] = bench.requests().try_into().expect("one request");
        let before = bench.writes;
        meanwhile(&mut bench);
        let done = Done { slot: Slot(1), revision: 1, answer: Answer::Page(Box::default()) };
        bench.reply(asked, Reply { outcome: Outcome::Done(Served::Done(done)), leader: None });
        bench.writes > before
    })
}

#[test]
fn pipelined_scans_share_one_write() {
    assert_eq!(writes(&"SCAN 0\n".repeat(3), |_| {}), [false, false, true]);
}

#[test]
fn reply_to_scan_waits_for_no_other_command() {
    for rest in ["", "SCA", "*2\r\n$4\r\nSCAN\r\n", "BLPOP k 0\n", "GET k\nSCAN 0\n", "QUIT\n"] {
        assert_eq!(writes(&format!("SCAN 0\n{rest}"), |_| {}), [true], "{rest:?}");
    }
}

#[test]
fn reply_does_not_wait_for_a_slow_scan() {
    let stall = |bench: &mut Bench| {
        let is_held = bench.held().output > 0;
        let before = bench.writes;
        bench.pass(Duration::from_millis(6));
        assert_eq!(bench.writes > before, is_held);
    };
    assert_eq!(writes(&"SCAN 0\n".repeat(9), stall), [false, true]);
}

#[test]
fn reply_does_not_wait_while_memory_is_short() {
    assert_eq!(writes(&"SCAN 0\n".repeat(9), |bench| bench.hold(9 << 20)), [true]);
}
