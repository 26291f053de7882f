//! Scenarios of the client machine about the names of writes, and about watches.

use super::script::*;
use super::store;
use crate::machine::Input;
use crate::{End, WriteId};
use std::time::Duration;
use synod_paxos::LogTime;
use synod_paxos::time::Time;
use synod_proto::kv::command::IN_FLIGHT_MAX;
use synod_proto::kv::{Answer, KeyChange, KeyChanges, Op, Range};
use synod_proto::wire::{Code, Frame, Outcome, Reply, Request, RequestOp, Served};

impl Script {
    fn up_in(&mut self, name: &str, node: u16, cluster_id: u64) {
        self.connected(name);
        self.frame(name, 0, Frame::Hello(hello_of(node, cluster_id)));
    }

    /// The name of the last request.
    fn last_name(&self) -> (u128, u64, LogTime) {
        let (.., request) = self.requests.last().expect("sent");
        (request.writer.id(), request.number, request.writer.valid_until().expect("it is a write"))
    }

    fn settle(&mut self, token: u64, write: WriteId) {
        let deadline = self.now + Duration::from_millis(DEADLINE_MS);
        self.step(Input::Settle { token, write, deadline });
    }
}

#[test]
fn a_write_is_named_by_its_client_number_and_time_limit() {
    let mut script = Script::after_a_write();
    let (client, number, valid_until) = script.last_name();
    assert_eq!((client, number), (0x5e55, 1));
    assert_eq!(valid_until, LogTime(LOG_TIME + DEADLINE_MS + 1_000));
    let deadline = script.now + Duration::from_secs(1);
    script.step(Input::Close { deadline });
    assert_eq!(script.did(), "close a; closed");
}

#[test]
fn a_failed_write_without_a_rollback_has_an_unknown_outcome() {
    use synod_proto::kv::{Action, ActionAnswer, ActionError, Txn, TxnAnswer};

    let end_after = |second: Action, first_answer: ActionAnswer| {
        let mut script = Script::after_a_write();
        let txn = Txn::default().then([Action::del("a"), second]);
        script.submit(2, RequestOp::Write(Op::Txn(Box::new(txn))));
        let answers = vec![first_answer, ActionAnswer::Failed(ActionError::NotANumber)];
        script.answer("a", done(9, Answer::Txn(TxnAnswer { held: true, answers })));
        script.ends.pop().unwrap().1
    };

    assert!(matches!(end_after(Action::incr("b", 1), ActionAnswer::Done), End::Unknown(_)));
    assert!(matches!(end_after(Action::incr("b", 1), ActionAnswer::Failed(ActionError::RolledBack)), End::Done(_)));
    assert!(matches!(end_after(Action::get("b"), ActionAnswer::Done), End::Done(_)));
}

#[test]
fn every_attempt_of_a_write_has_the_same_name() {
    let mut script = Script::after_a_write();
    script.put(2);
    let name = script.last_name();
    script.lost("a");
    script.up("b", 2);
    script.did();
    script.wait_until_it_acts();
    assert_eq!(script.did(), "b< put!2 low=2");
    assert_eq!(script.last_name(), name);
}

#[test]
fn a_write_that_came_too_late_is_made_again_under_another_number() {
    let mut script = Script::after_a_write();
    script.put(2);
    script.lost("a"); // the outcome is in doubt
    script.up("b", 2);
    script.did();
    script.wait_until_it_acts();
    script.answer("b", not_done(Code::TooLate));
    // This client's reading of log time is wrong, and a HELLO has a new one.
    assert_eq!(script.did(), "b< put!2 low=2; close b; connect c");
    script.up("c", 3);
    script.did();
    script.wait_until_it_acts();
    assert_eq!(script.did(), "c< put!3 low=3");
    script.answer("c", written(9));
    assert_eq!(script.did(), "2: done");
}

#[test]
fn a_write_drops_the_time_limit_from_a_node_without_data_unless_it_may_have_run() {
    for (is_lost, expected) in [(false, (2, LOG_TIME)), (true, (1, 0))] {
        let mut script = Script::new(&["a", "b"]);
        script.put(1);
        script.connected("a");
        let mut hello = store::hello(1, LogTime(0));
        hello.cluster_id = CLUSTER;
        script.frame("a", 0, Frame::Hello(hello));
        if is_lost {
            script.lost("a");
        } else {
            script.answer("a", not_done(Code::NotFounded));
        }
        script.up("b", 2);
        script.wait(200);
        let did = script.did();
        assert!(did.contains("b< put!"), "{did}");
        let (_, number, valid_until) = script.last_name();
        assert_eq!((number, valid_until.0 - DEADLINE_MS - 1_000), expected);
    }
}

#[test]
fn a_write_in_doubt_is_settled_in_the_last_quarter_of_its_time() {
    // answer to the settle, outcome
    let table = [(done(9, Answer::Never), "2: not_done leader_lost"), (written(9), "2: done")];
    for (answer, expected) in table {
        let mut script = Script::after_a_write();
        script.put(2);
        script.answer("a", Outcome::Unknown { code: Code::LeaderLost });
        script.did();
        let begun = script.now;
        let mut sent = String::new();
        while !sent.contains("settle") {
            script.wait_until_it_acts();
            sent = script.did();
            let is_last_quarter = script.now.since(begun) >= Duration::from_millis(DEADLINE_MS * 3 / 4);
            let expected = if is_last_quarter { "a< settle!2 low=2" } else { "a< put!2 low=2" };
            assert_eq!(sent, expected);
            if !is_last_quarter {
                script.answer("a", Outcome::Unknown { code: Code::LeaderLost });
            }
        }
        script.answer("a", answer);
        assert_eq!(script.did(), expected);
    }
}

/// No node answers a request. The third attempt would wait beyond the deadline.
#[test]
fn a_silent_node_does_not_take_the_time_to_settle_a_write() {
    let mut script = Script::after_a_write();
    script.wait(10);
    script.put(2);
    let begun = script.now;
    let mut requests = Vec::new();
    while !requests.iter().any(|line: &String| line.contains("settle")) {
        script.wait_until_it_acts();
        let did = script.did();
        for (name, node) in [("a", 1), ("b", 2), ("c", 3)] {
            if did.contains(&format!("connect {name}")) {
                script.up(name, node);
            }
        }
        if did.contains("!2") {
            let tenths = script.now.since(begun).as_millis() / 100;
            requests.push(format!("{tenths}: {did}"));
        }
    }
    let expected = ["0: a< put!2 low=2", "10: b< put!2 low=2", "30: c< put!2 low=2", "37: a< settle!2 low=2"];
    assert_eq!(requests, expected);
}

#[test]
fn a_refusal_that_only_a_later_version_knows_leads_to_another_node() {
    let mut script = Script::after_a_write();
    script.put(2);
    script.answer("a", not_done(Code::Other));
    assert_eq!(script.did(), "a< put!2 low=2; connect b");
}

#[test]
fn a_write_without_any_answer_is_unknown_and_has_a_name() {
    let mut script = Script::after_a_write();
    script.put(2);
    let (client, number, valid_until) = script.last_name();
    script.lost("a");
    script.wait(DEADLINE_MS);
    assert!(script.did().contains("2: unknown"));
    let write = script.client.unknown_write(2).expect("it has a name");
    let expected = WriteId { cluster: CLUSTER, client, number, valid_until };
    assert_eq!(write, expected);
    assert_eq!(script.client.unknown_write(1), None, "its outcome is known");
}

#[test]
fn settling_ends_with_the_answer_or_with_never() {
    let write = WriteId { cluster: CLUSTER, client: 0xabc, number: 7, valid_until: LogTime(5) };
    for (answer, expected) in [
        (written(9), "done"),
        (done(9, Answer::Never), "never"),
        (not_done(Code::TooLate), "never"),
        (not_done(Code::NumberForgotten), "not_done number_forgotten"),
    ] {
        let mut script = Script::after_a_write();
        script.settle(2, write);
        // The low mark is that of another client, so it must not rise.
        assert_eq!(script.did(), "a< settle!7 low=1");
        assert_eq!(script.last_name(), (0xabc, 7, LogTime(5)));
        script.answer("a", answer);
        let (_, end) = script.ends.last().expect("it ended");
        let is_never = matches!(end, End::Done(Served::Done(done)) if done.answer == Answer::Never);
        let ended = if is_never { "2: never".into() } else { script.did() };
        assert_eq!(ended, format!("2: {expected}"));
    }
}

#[test]
fn a_write_is_settled_in_its_own_cluster_only() {
    let write = WriteId { cluster: CLUSTER + 1, client: 0xabc, number: 7, valid_until: LogTime(5) };
    let mut script = Script::new(&["a"]);
    script.settle(1, write);
    script.up("a", 1);
    assert_eq!(script.did(), "connect a; a< HELLO; 1: not_done protocol");
}

/// Two endpoints belong to two clusters, and the client has had no answer yet.
#[test]
fn a_write_in_doubt_is_not_sent_to_another_cluster() {
    let mut script = Script::new(&["a", "b"]);
    script.put(1);
    script.up("a", 1);
    assert_eq!(script.did(), "connect a; a< HELLO; a< put!1 low=1");
    script.lost("a");
    script.up_in("b", 2, CLUSTER + 1);
    while !script.did().contains("connect a") {
        script.wait_until_it_acts();
    }
    script.up("a", 1);
    script.did();
    script.wait_until_it_acts();
    assert_eq!(script.did(), "a< put!1 low=1");
    assert!(script.requests.iter().all(|(endpoint, ..)| *endpoint == 0));
}

#[test]
fn a_forked_client_gets_another_id_and_its_write_did_not_run() {
    let mut script = Script::after_a_write();
    script.put(2);
    script.answer("a", not_done(Code::NumberReused));
    assert_eq!(script.did(), "a< put!2 low=2; 2: not_done number_reused");
    script.put(3);
    assert_eq!(script.did(), "a< put!1 low=1");
    assert_eq!(script.last_name().0, 0x5e56);
}

#[test]
fn the_caller_names_no_writes() {
    let mut script = Script::after_a_write();
    script.submit(2, RequestOp::Write(Op::Settle));
    assert_eq!(script.did(), "2: not_done bad_request");
}

fn changes(revision: u64, of: &[u64]) -> Outcome {
    let change = |revision: &u64| KeyChange { revision: *revision, key: "k".into(), value: None };
    Outcome::Done(Served::Changes(KeyChanges {
        revision,
        age_ms: 0,
        changes: of.iter().map(change).collect(),
        ..KeyChanges::default()
    }))
}

impl Script {
    /// A watch after revision 5 at `a`, by a client that has another operation now and then.
    fn with_watch() -> Script {
        let mut script = Script::after_a_write();
        let range = Range::of_key("k");
        let op = RequestOp::Watch { range, after: 5 };
        let deadline = Time::from_millis(1 << 40);
        script.step(Input::Submit { token: 2, op, deadline });
        assert_eq!(script.did(), "a< watch");
        script.answer("a", changes(7, &[6, 7]));
        script
    }

    /// The revisions of the last list.
    fn received(&self) -> (u64, Vec<u64>) {
        match self.ends.last() {
            Some((2, End::Done(Served::Changes(changes)))) => {
                let revisions = changes.changes.iter().map(|change| change.revision);
                (changes.revision, revisions.collect())
            }
            other => panic!("{other:?}"),
        }
    }

    fn watched_after(&self) -> u64 {
        match self.requests.last() {
            Some((.., Request { op: RequestOp::Watch { after, .. }, .. })) => *after,
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_silent_watch_goes_on_at_another_node() {
    let mut script = Script::with_watch();
    assert_eq!((script.did(), script.received()), ("2: done".into(), (7, vec![6, 7])));
    script.wait(3_000);
    assert_eq!(script.did(), "a< PING");
    script.wait(1_000);
    assert_eq!(script.did(), "close a; connect b");
    script.up("b", 2);
    script.did();
    assert_eq!(script.watched_after(), 7);
    script.answer("b", changes(9, &[8]));
    assert_eq!(script.received(), (9, vec![8]));
}

/// The node of the first attempt is cut off from its leader, but not from the client.
#[test]
fn lists_for_an_earlier_attempt_of_a_watch_do_not_count() {
    let mut script = Script::with_watch();
    let first = script.requests.last().expect("the watch").1;
    script.wait_with_pongs("a", 24_900);
    script.submit(3, get());
    script.answer("a", done(9, Answer::NotFound));
    script.did();
    script.wait(100);
    assert_eq!(script.did(), "a< unwatch; connect b");
    script.refused("b");
    assert_eq!(script.did(), "connect c");
    script.refused("c");
    script.wait(500);
    assert_eq!(script.did(), "a< watch", "no other node is there");
    let second = script.requests.last().expect("the watch again").1;
    assert_ne!(first, second);
    // The client has missed an earlier list of the first attempt, so this one would leave a gap.
    let reply = |outcome| Frame::Reply(Reply { outcome, leader: None });
    script.frame("a", first, reply(changes(12, &[12])));
    assert_eq!(script.did(), "");
    script.frame("a", second, reply(changes(12, &[7, 11, 12])));
    assert_eq!(script.received(), (12, vec![11, 12]));
}

#[test]
fn low_mark_stays_below_a_write_that_is_being_settled() {
    let mut script = Script::after_a_write();
    script.put(2);
    script.transfer(DEADLINE_MS);
    let write = script.client.unknown_write(2).expect("its outcome is unknown");
    script.settle(3, write);
    let settle_id = script.requests.last().expect("it was sent").1;

    // These writes use up the numbers that may be outstanding, so the next one must wait.
    for token in 4..3 + IN_FLIGHT_MAX {
        script.put(token);
        script.answer("a", written(9));
    }
    script.did();
    script.put(999);
    assert_eq!(script.did(), "");

    script.frame("a", settle_id, Frame::Reply(Reply { outcome: written(9), leader: None }));
    assert_eq!(script.did(), "3: done; a< put!258 low=258");
}
