//! Scenarios of the client machine: endpoints, attempts and outcomes.

use super::script::*;
use crate::machine::Input;
use crate::options::ReadsFrom;
use crate::outcome::{Cause, End};
use bytes::Bytes;
use std::time::Duration;
use synod_paxos::Slot;
use synod_paxos::time::Time;
use synod_proto::kv::{Answer, Op};
use synod_proto::wire::message::ErrorCode;
use synod_proto::wire::{Code, Frame, HelloKind, Outcome, Reply, RequestOp};

#[test]
fn the_outcome_of_a_change_of_the_version_is_unknown_without_an_answer() {
    let mut script = Script::new(&["a"]);
    script.submit(1, RequestOp::FinishUpgrade);
    script.up("a", 1);
    assert_eq!(script.did(), "connect a; a< HELLO; a< finish_upgrade");
    script.wait(DEADLINE_MS);
    assert!(matches!(script.ends[0].1, End::Unknown(_)), "{:?}", script.ends);
}

#[test]
fn a_read_is_sent_after_the_handshake() {
    let mut script = Script::new(&["a", "b", "c"]);
    script.submit(1, get());
    script.up("a", 1);
    assert_eq!(script.did(), "connect a; a< HELLO; a< get");
}

#[test]
fn a_lost_reply_is_asked_for_again_under_the_same_name() {
    let mut script = Script::after_a_write();
    script.put(2);
    let first = script.requests.last().expect("sent").2.clone();
    script.lost("a");
    assert_eq!(script.did(), "a< put!2 low=2; connect b");
    script.up("b", 2);
    assert_eq!(script.did(), "b< HELLO");
    script.wait_until_it_acts();
    assert_eq!(script.did(), "b< put!2 low=2");
    let second = script.requests.last().expect("sent").2.clone();
    assert_eq!((first.writer, first.number), (second.writer, second.number));
    script.answer("b", written(9));
    assert_eq!(script.did(), "2: done");
}

#[test]
fn a_refusal_after_an_attempt_without_a_word_leaves_the_operation_unknown() {
    for (code, ends_at_once) in [(Code::Forbidden, true), (Code::Busy, false), (Code::NoLeader, false)] {
        let mut script = Script::after_a_write();
        script.put(2);
        script.lost("a");
        script.up("b", 2);
        script.did();
        script.wait_until_it_acts();
        assert_eq!(script.did(), "b< put!2 low=2", "{code:?}");
        script.answer("b", not_done(code));
        if ends_at_once {
            assert_eq!(script.did(), format!("2: unknown {code}", code = code.name()));
        } else {
            script.did();
            script.wait(DEADLINE_MS);
            assert!(script.did().contains("2: unknown"), "{code:?}");
        }
    }
}

#[test]
fn an_unknown_reply_is_followed_by_another_attempt() {
    let mut script = Script::after_a_write();
    script.put(2);
    let code = Code::LeaderLost;
    script.answer("a", Outcome::Unknown { code });
    script.did();
    script.wait_until_it_acts();
    assert_eq!(script.did(), "a< put!2 low=2");
    script.answer("a", written(9));
    assert_eq!(script.did(), "2: done");
}

#[test]
fn a_refused_attempt_is_made_again_and_then_done() {
    let mut script = Script::after_a_write();
    script.put(2);
    script.answer("a", Outcome::NotDone { code: Code::Busy, retry_after_ms: 100, detail: String::new(), cause: None });
    script.did();
    script.wait(99);
    assert_eq!(script.did(), "");
    script.wait(1);
    assert_eq!(script.did(), "a< put!2 low=2");
    script.answer("a", written(9));
    assert_eq!(script.did(), "2: done");
}

/// A node that is cut off from its peers keeps its connection to the client. The client must not ask it again and again
/// until the deadline.
#[test]
fn a_node_that_cannot_serve_is_left_for_one_that_is_not_connected_yet() {
    let mut script = Script::after_a_write();
    script.put(2);
    script.answer("a", not_done(Code::NoQuorum));
    assert_eq!(script.did(), "a< put!2 low=2; connect b");
    script.up("b", 2);
    script.did();
    script.wait_until_it_acts();
    assert_eq!(script.did(), "b< put!2 low=2");
    // There is no other endpoint to dial, so this one is asked again.
    script.answer("b", not_done(Code::NoLeader));
    assert_eq!(script.did(), "connect c");
    script.refused("c");
    script.did();
    script.wait_until_it_acts();
    assert_eq!(script.did(), "a< put!2 low=2");
}

/// A node that is cut off never catches up.
#[test]
fn a_stale_read_leaves_a_node_that_is_behind() {
    let mut script = Script::after_a_write();
    script.submit(2, RequestOp::GetStale { key: "k".into(), at_least: Slot(9) });
    script.did();
    script.answer("a", not_done(Code::NotCaughtUp));
    assert_eq!(script.did(), "connect b");
    script.up("b", 2);
    script.did();
    script.wait_until_it_acts();
    assert!(script.did().starts_with("b< "));
}

/// An operation waits for a dial that fails, while the only other node is connected already. That node must get the
/// operation.
#[test]
fn what_waits_for_a_dial_goes_to_who_is_connected_when_the_dial_fails() {
    let mut script = Script::after_a_write();
    script.put(2);
    script.answer("a", not_done(Code::NoQuorum));
    script.refused("b");
    assert_eq!(script.did(), "a< put!2 low=2; connect b; connect c");
    script.put(3);
    assert_eq!(script.did(), "");
    script.refused("c");
    assert!(script.did().contains("a< put!3"));
}

/// Two nodes that lost their state are cut off from the others, and one names the other as the last leader. The client
/// must ask further nodes.
#[test]
fn a_hint_to_a_node_that_has_just_said_that_it_cannot_serve_is_not_followed() {
    let mut script = Script::after_a_write();
    script.put(2);
    script.answer("a", not_done(Code::NoQuorum));
    assert_eq!(script.did(), "a< put!2 low=2; connect b");
    script.up("b", 2);
    script.did();
    script.wait_until_it_acts();
    assert_eq!(script.did(), "b< put!2 low=2");
    script.answer_with_hint("b", not_done(Code::NoLeader), Some((1, "a")));
    assert_eq!(script.did(), "connect c");
}

#[test]
fn a_leader_hint_is_followed_once_the_leader_greets() {
    let mut script = Script::after_a_write();
    script.put(2);
    script.answer_with_hint("a", written(9), Some((2, "b")));
    assert_eq!(script.did(), "a< put!2 low=2; connect b; 2: done");
    script.put(3);
    assert_eq!(script.did(), "a< put!3 low=3");
    script.up("b", 2);
    script.put(4);
    assert_eq!(script.did(), "b< HELLO; b< put!4 low=3");
    script.answer("a", written(10));
    script.wait(1_500);
    script.answer("b", written(11));
    assert!(script.did().contains("close a"));
}

#[test]
fn reads_from_any_node_stay_at_their_own_while_writes_go_to_the_leader() {
    let mut script = Script::with(&["a", "b"], |options| options.reads_from = ReadsFrom::Any);
    script.submit(1, get());
    script.up("a", 1);
    assert_eq!(script.did(), "connect a; a< HELLO; a< get");
    script.answer_with_hint("a", done(8, Answer::NotFound), Some((2, "b")));
    script.up("b", 2);
    script.submit(2, get());
    script.put(3);
    assert_eq!(script.did(), "connect b; 1: done; b< HELLO; a< get; b< put!1 low=1", "the hint moves writes alone");
    // If a node can no longer serve reads, the next one gets them.
    script.answer("a", not_done(Code::NoLeader));
    script.wait_until_it_acts();
    assert_eq!(script.did(), "b< get");
}

#[test]
fn a_leader_is_known_by_the_id_in_its_hello_before_its_address() {
    let mut script = Script::after_a_write();
    script.lost("a");
    script.submit(2, get());
    script.up("b", 2);
    script.did();
    script.answer_with_hint("b", done(9, Answer::NotFound), Some((1, "10.0.0.1:7001")));
    // `a` has reported node id 1 in its HELLO. So the client dials `a`, and not the address in the hint, which belongs
    // to the cluster's internal network.
    script.wait(20);
    script.submit(3, get());
    script.answer_with_hint("b", done(9, Answer::NotFound), Some((1, "10.0.0.1:7001")));
    assert!(script.did().contains("connect a"));
}

#[test]
fn a_hint_that_leads_nowhere_costs_nothing() {
    let mut script = Script::after_a_write();
    script.put(2);
    script.answer_with_hint("a", written(9), Some((9, "z")));
    assert_eq!(script.did(), "a< put!2 low=2; connect z; 2: done");
    script.refused("z");
    script.put(3);
    assert_eq!(script.did(), "a< put!3 low=3");
}

#[test]
fn not_leader_with_a_hint_is_sent_to_the_leader_without_a_pause() {
    let mut script = Script::after_a_write();
    script.put(2);
    script.answer_with_hint("a", not_done(Code::NotLeader), Some((3, "c")));
    assert_eq!(script.did(), "a< put!2 low=2; connect c");
    script.up("c", 3);
    assert_eq!(script.did(), "c< HELLO; c< put!2 low=2");
}

#[test]
fn when_every_endpoint_refuses_the_operation_is_certainly_not_done() {
    let mut script = Script::new(&["a", "b", "c"]);
    script.put(1);
    for name in ["a", "b", "c"] {
        assert_eq!(script.did(), format!("connect {name}"));
        script.refused(name);
    }
    while script.ends.is_empty() {
        script.wait_until_it_acts();
        if let Some(name) = script.did().strip_prefix("connect ") {
            script.refused(name);
        }
    }
    assert_eq!(script.now, Time::from_millis(1_000 + DEADLINE_MS));
    let (_, end) = script.ends.remove(0);
    assert!(!end.is_maybe_done());
    assert!(end.is_retryable());
    let failure = end.failure().expect("not done");
    assert_eq!(failure.cause, Cause::NoEndpoint);
    assert!(failure.detail.contains("a, b, c: refused"), "{failure}");
}

#[test]
fn a_hasty_caller_gives_up_when_nobody_is_there() {
    let mut script = Script::with(&["a"], |options| {
        options.give_up_unreachable = Some(Duration::from_millis(300));
    });
    script.put(1);
    script.refused("a");
    while script.ends.is_empty() {
        script.did();
        script.wait_until_it_acts();
        if script.did() == "connect a" {
            script.refused("a");
        }
    }
    assert!(script.now <= Time::from_millis(1_000 + 400), "{}", script.now);
}

#[test]
fn a_deadline_that_passes_in_flight_is_unknown_for_writes_and_not_done_for_reads() {
    for (op, expected) in [(put(), "2: unknown deadline_passed"), (get(), "2: not_done deadline_passed")] {
        let mut script = Script::after_a_write();
        let deadline = script.now + Duration::from_millis(500);
        script.step(Input::Submit { token: 2, op, deadline });
        script.did();
        script.wait(500);
        assert_eq!(script.did(), expected);
    }
}

#[test]
fn a_silent_connection_is_given_up_and_the_next_node_is_asked() {
    let mut script = Script::after_a_write();
    script.wait(10);
    script.put(2);
    script.did();
    script.wait(999);
    assert_eq!(script.did(), "");
    script.wait(1);
    assert_eq!(script.did(), "close a; connect b");
}

#[test]
fn a_slow_answer_still_counts_while_its_connection_lives() {
    let mut script = Script::after_a_write();
    script.put(2);
    let first = script.requests.last().expect("sent").1;
    script.wait(500);
    script.frame("a", 0, Frame::Ping { nonce: 1 });
    assert_eq!(script.did(), "a< put!2 low=2; a< PONG");
    script.wait(600);
    assert_eq!(script.did(), "a< put!2 low=2");
    let reply = Reply { outcome: written(9), leader: None };
    script.frame("a", first, Frame::Reply(reply));
    assert_eq!(script.did(), "2: done");
}

#[test]
fn nodes_that_cannot_be_understood_end_operations_at_once() {
    let mut script = Script::new(&["a", "b"]);
    script.put(1);
    script.connected("a");
    let detail = "version 2 to 3 only".into();
    let code = ErrorCode::BadVersion;
    script.frame("a", 0, Frame::Error { code, detail });
    script.connected("b");
    script.step(Input::Garbled { endpoint: 1, detail: "bad checksum".into() });
    assert!(script.did().ends_with("close b; 1: not_done protocol"));
}

/// Every node closes a connection in this way once it no longer accepts the certificate with which the client
/// connected.
#[test]
fn a_node_that_has_served_and_allows_no_more_is_dialled_again() {
    let mut script = Script::new(&["a"]);
    script.put(1);
    script.up("a", 1);
    script.answer("a", written(7));
    script.put(2);
    script.did();
    let refuse = |script: &mut Script| {
        let code = ErrorCode::NotAllowed;
        let detail = "the TLS files have changed".into();
        script.frame("a", 0, Frame::Error { code, detail });
    };
    refuse(&mut script);
    assert!(!script.did().contains("not_done"), "the write goes on");
    script.wait_until_it_acts();
    script.up("a", 1);
    refuse(&mut script);
    assert!(script.did().ends_with("2: unknown protocol"));
}

#[test]
fn a_node_of_another_cluster_is_refused() {
    let mut script = Script::after_a_write();
    script.lost("a");
    script.submit(2, get());
    script.connected("b");
    script.did();
    script.frame("b", 0, Frame::Hello(hello_of(2, CLUSTER + 1)));
    assert_eq!(script.did(), "close b; connect c");
}

/// One node has the directory of another cluster, which has no majority. Its HELLO arrives first.
#[test]
fn a_client_belongs_to_the_cluster_that_serves_it_not_to_the_first_that_greets() {
    let mut script = Script::new(&["a", "b", "c"]);
    script.put(1);
    script.connected("a");
    script.frame("a", 0, Frame::Hello(hello_of(1, CLUSTER + 1)));
    assert_eq!(script.did(), "connect a; a< HELLO; a< put!1 low=1");
    script.answer("a", not_done(Code::NoLeader));
    assert_eq!(script.did(), "connect b");
    script.up("b", 2);
    script.did();
    script.wait_until_it_acts();
    assert_eq!(script.did(), "b< put!1 low=1");
    script.answer("b", written(7));
    assert_eq!(script.did(), "close a; 1: done", "no later write can reach it");
    script.put(2);
    script.did();
    script.lost("b");
    assert_eq!(script.did(), "connect c");
    script.up("c", 3);
    script.did();
    script.wait_until_it_acts();
    assert_eq!(script.did(), "c< put!2 low=2");
}

#[test]
fn an_answer_of_a_cluster_that_was_founded_after_the_handshake_counts_once_its_id_is_known() {
    let mut script = Script::new(&["a"]);
    script.put(1);
    script.connected("a");
    let mut hello = node_hello(1);
    if let HelloKind::Node(node) = &mut hello.kind {
        node.founded = false;
    }
    script.frame("a", 0, Frame::Hello(hello));
    script.did();
    script.answer("a", written(7));
    assert_eq!(script.did(), "close a");
    script.wait_until_it_acts();
    assert_eq!(script.did(), "connect a");
    script.up("a", 1);
    script.wait(100);
    assert_eq!(script.did(), "a< HELLO; a< put!1 low=1");
}

#[test]
fn the_time_for_a_hello_doubles_while_none_arrives_in_time() {
    let mut script = Script::new(&["a"]);
    let deadline = script.now + Duration::from_secs(60);
    script.step(Input::Submit { token: 1, op: get(), deadline });
    for (accepts, limit_ms) in
        [(false, 1_000), (true, 1_000), (true, 2_000), (true, 4_000), (true, 4_000), (false, 1_000)]
    {
        assert_eq!(script.did(), "connect a");
        if accepts {
            script.connected("a");
            script.did();
        }
        script.wait(limit_ms - 2);
        assert_eq!(script.did(), "", "{limit_ms}");
        let before = script.now;
        script.wait_until_it_acts();
        assert_eq!(script.trace.remove(0), "close a");
        assert!(script.now.since(before) <= Duration::from_millis(2), "{limit_ms}");
        script.wait_until_it_acts();
    }
    script.connected("a");
    script.wait(1_200);
    script.hello("a", 1);
    assert_eq!(script.did(), "connect a; a< HELLO; a< get");
}

#[test]
fn no_more_than_256_writes_are_in_flight_behind_the_lowest() {
    let mut script = Script::after_a_write();
    for token in 2..=300 {
        script.put(token);
    }
    let sent = script.requests.iter().filter(|(.., request)| request.number > 1).count();
    assert_eq!(sent, 256);
    assert!(script.did().ends_with("a< put!257 low=2"));
    let (.., lowest, _) = script.requests[1].clone();
    let reply = Reply { outcome: written(9), leader: None };
    script.frame("a", lowest, Frame::Reply(reply));
    assert_eq!(script.did(), "2: done; a< put!258 low=3");
}

#[test]
fn an_end_with_nobody_there_does_not_wait() {
    let mut script = Script::after_a_write();
    script.lost("a");
    let deadline = script.now + Duration::from_secs(1);
    script.step(Input::Close { deadline });
    assert_eq!(script.did(), "closed");
}

#[test]
fn more_operations_than_a_client_holds_are_refused() {
    let mut script = Script::new(&["a"]);
    script.submit(0, get());
    script.up("a", 1);
    for token in 1..crate::options::OPERATIONS_MAX as u64 {
        script.submit(token, get());
    }
    script.did();
    script.submit(9_999, get());
    assert_eq!(script.did(), "9999: not_done too_many_operations");
}

#[test]
fn what_no_cluster_would_take_is_refused_before_anybody_is_dialled() {
    let mut script = Script::new(&["a"]);
    script.submit(1, RequestOp::Get { key: Bytes::new() });
    script.submit(2, RequestOp::Get { key: Bytes::from(vec![b'k'; 1025]) });
    script.submit(3, RequestOp::Write(Op::Open));
    assert_eq!(script.did(), "1: not_done bad_request; 2: not_done too_large; 3: not_done bad_request");
}
