//! A local client whose node and clock a test plays.

use super::*;
use bytes::Bytes;
use synod_paxos::{NodeId, Slot};
use synod_proto::kv::{Done, Previous};
use synod_proto::wire::RefusalCause;

const TIMEOUT: Duration = Duration::from_secs(5);
const ID: u128 = 77;

fn at(ms: u64) -> Time {
    Time::from_millis(ms)
}

fn unpaused(real: Time) -> Now {
    Now { real, ..Now::default() }
}

fn del() -> Task {
    Task::Request(RequestOp::Write(Op::Del { key: Bytes::from_static(b"k"), want_previous: false }))
}

fn get() -> Task {
    Task::Request(RequestOp::Get { key: Bytes::from_static(b"k") })
}

fn reply(outcome: Outcome) -> Reply {
    Reply { outcome, leader: None }
}

fn done(answer: Answer) -> Reply {
    reply(Outcome::Done(Served::Done(Done { slot: Slot(9), revision: 1, answer })))
}

fn written() -> Reply {
    done(Answer::Written { previous: Previous::NotAsked })
}

fn refused(code: Code) -> Reply {
    reply(not_done(code, "words of the node".into()))
}

fn lost() -> Reply {
    reply(Outcome::Unknown { code: Code::LeaderLost })
}

fn asked(next: LocalStep) -> (u64, Request) {
    match next {
        LocalStep::Ask(id, request) => (id, request),
        other => panic!("{other:?}"),
    }
}

fn ended(next: LocalStep) -> Outcome {
    match next {
        LocalStep::End(outcome) => outcome,
        other => panic!("{other:?}"),
    }
}

/// A client with a write on its way under the returned id.
fn writing() -> (LocalClient, u64, Request) {
    let mut client = LocalClient::default();
    let (id, request) = asked(client.begin(unpaused(at(0)), del(), TIMEOUT, || ID));
    (client, id, request)
}

/// Answers every attempt with `reply` until the operation ends. Returns the time and the outcome of that end.
fn end_of(client: &mut LocalClient, mut id: u64, reply: &Reply) -> (Time, Outcome) {
    let mut now = at(1);
    let mut next = client.on_reply(unpaused(now), id, reply.clone());
    loop {
        match next {
            LocalStep::End(outcome) => return (now, outcome),
            LocalStep::Ask(asked, _) => {
                id = asked;
                next = client.on_reply(unpaused(now), id, reply.clone());
            }
            LocalStep::Wait => {
                now = client.deadline().expect("an operation is under way");
                next = client.on_deadline(unpaused(now));
            }
        }
    }
}

/// The outcome of an operation that gets a reply when its time is up.
fn end_after(client: &mut LocalClient, now: Time, id: u64, reply: Reply) -> Outcome {
    match client.on_reply(unpaused(now), id, reply) {
        LocalStep::Wait if client.deadline().is_some_and(|due| due <= now) => ended(client.on_deadline(unpaused(now))),
        next => ended(next),
    }
}

#[test]
fn an_attempt_is_repeated_under_the_same_number_while_the_node_finds_a_leader() {
    let (mut client, id, first) = writing();
    assert!(matches!(client.on_reply(unpaused(at(2)), id, refused(Code::NoLeader)), LocalStep::Wait));
    let (id, second) = asked(client.on_deadline(unpaused(client.deadline().unwrap())));
    assert_eq!((second.writer, second.number, second.op), (first.writer, 1, first.op));
    assert!(matches!(ended(client.on_reply(unpaused(at(60)), id, written())), Outcome::Done(_)));
}

#[test]
fn without_a_leader_until_the_deadline_nothing_was_done_and_the_node_says_why() {
    let refusal = refused(Code::NoLeader);
    let (mut client, id, _) = writing();
    assert_eq!(end_of(&mut client, id, &refusal), (at(5000), refusal.outcome));
}

#[test]
fn a_refusal_after_a_lost_attempt_leaves_the_outcome_unknown() {
    let (mut client, id, _) = writing();
    assert!(matches!(client.on_reply(unpaused(at(2)), id, lost()), LocalStep::Wait));
    let (id, _) = asked(client.on_deadline(unpaused(client.deadline().unwrap())));
    let end = ended(client.on_reply(unpaused(at(20)), id, refused(Code::NumberForgotten)));
    assert_eq!(end, Outcome::Unknown { code: Code::LeaderLost });
}

#[test]
fn a_refusal_that_only_another_node_could_lift_ends_the_operation_at_once() {
    for code in [Code::ShuttingDown, Code::NoSpace] {
        let refusal = refused(code);
        let (mut client, id, _) = writing();
        assert_eq!(ended(client.on_reply(unpaused(at(2)), id, refusal.clone())), refusal.outcome);
        assert_eq!(client.deadline(), None);
    }
}

#[test]
fn only_the_machine_ends_the_last_attempt_and_its_late_reply_counts() {
    let code = Code::DeadlinePassed;
    for late in [written(), reply(Outcome::Unknown { code }), refused(Code::Expired)] {
        let (mut client, id, _) = writing();
        assert_eq!(client.deadline(), None);
        assert!(matches!(client.on_deadline(unpaused(at(5000))), LocalStep::Wait));
        assert_eq!(end_after(&mut client, at(9000), id, late.clone()), late.outcome);
    }
}

/// A cluster of version 2, as seen at `now`.
fn cluster(log_time: u64, now: Time) -> ClusterView {
    ClusterView { id: 5, version: 2, log_time: LogTime(log_time), are_replies_crowded: false, at: now }
}

#[test]
fn after_any_outcome_the_next_write_is_sent_at_once_under_a_new_name() {
    let unknown = |code| reply(Outcome::Unknown { code });
    for code in Code::ALL {
        let failure = if code.is_unknown() { unknown(code) } else { refused(code) };
        let mut client = LocalClient::default();
        client.set_cluster(cluster(70_000, at(0)));
        let (id, first) = asked(client.begin(unpaused(at(0)), del(), TIMEOUT, || ID));
        ended(client.on_reply(unpaused(at(0)), id, written()));
        let (id, second) = asked(client.begin(unpaused(at(0)), del(), TIMEOUT, || ID));
        let (now, _) = end_of(&mut client, id, &failure);
        let (id, third) = asked(client.begin(unpaused(now), del(), TIMEOUT, || ID));
        let name = |request: &Request| (request.writer.id(), request.number);
        assert!(name(&third) > name(&second) && name(&second) > name(&first), "{code:?}");
        assert_eq!(third.low, third.number, "{code:?}: no earlier reply is kept");
        assert_eq!(ended(client.on_reply(unpaused(now), id, written())), written().outcome);
    }
}

#[test]
fn an_unknown_write_can_be_settled_until_the_replies_behind_it_leave_no_space() {
    let mut client = LocalClient::default();
    client.keep_unknown_writes();
    client.set_cluster(cluster(70_000, at(0)));
    let (id, _) = asked(client.begin(unpaused(at(0)), del(), TIMEOUT, || ID));
    let (now, _) = end_of(&mut client, id, &lost());
    let (mut id, _) = asked(client.begin(unpaused(now), del(), TIMEOUT, || ID));
    for (cause, low) in [(RefusalCause::OtherReplies, 1), (RefusalCause::OwnReplies, 2)] {
        client.on_reply(
            unpaused(now),
            id,
            reply(Outcome::NotDone { code: Code::Busy, cause: Some(cause), retry_after_ms: 0, detail: String::new() }),
        );
        let again;
        (id, again) = asked(client.on_deadline(unpaused(client.deadline().unwrap())));
        assert_eq!((again.number, again.low), (2, low));
    }
}

#[test]
fn a_write_in_doubt_that_finds_no_space_is_settled() {
    let refusal = refused(Code::NoSpace);
    for (settled, end) in [(written(), written()), (done(Answer::Never), refusal.clone())] {
        let mut client = LocalClient::default();
        client.set_cluster(cluster(70_000, at(0)));
        let (id, _) = asked(client.begin(unpaused(at(0)), del(), TIMEOUT, || ID));
        client.on_reply(unpaused(at(1)), id, lost());
        let (id, _) = asked(client.on_deadline(unpaused(at(100))));
        assert!(matches!(client.on_reply(unpaused(at(101)), id, refusal.clone()), LocalStep::Wait));
        let (id, settle) = asked(client.on_deadline(unpaused(at(300))));
        assert_eq!(settle.op.write(), Some(&Op::Settle));
        assert_eq!(ended(client.on_reply(unpaused(at(301)), id, settled)), end.outcome);
    }
}

#[test]
fn the_machine_ends_a_repeat_in_doubt_in_time_to_settle_it_unless_its_transfer_advances() {
    let repeating = || {
        let mut client = LocalClient::default();
        client.set_cluster(cluster(70_000, at(0)));
        let (id, _) = asked(client.begin(unpaused(at(0)), del(), TIMEOUT, || ID));
        client.on_reply(unpaused(at(1)), id, lost());
        let (id, repeat) = asked(client.on_deadline(unpaused(at(750))));
        assert_eq!((repeat.deadline_ms, client.deadline()), (3_001, None));
        (client, id)
    };
    let (mut client, id) = repeating();
    assert!(matches!(client.on_deadline(unpaused(at(6_000))), LocalStep::Wait));
    assert_eq!(ended(client.on_reply(unpaused(at(9_000)), id, written())), written().outcome);

    for ending in [reply(Outcome::Unknown { code: Code::DeadlinePassed }), refused(Code::Expired)] {
        let (mut client, id) = repeating();
        assert!(matches!(client.on_reply(unpaused(at(3_751)), id, ending), LocalStep::Wait));
        let (id, settle) = asked(client.on_deadline(unpaused(at(4_800))));
        assert_eq!(settle.op.write(), Some(&Op::Settle));
        assert_eq!(ended(client.on_reply(unpaused(at(4_900)), id, written())), written().outcome);
    }
}

#[test]
fn a_write_whose_repeat_is_withheld_ends_or_is_settled() {
    for is_in_doubt in [false, true] {
        let mut client = LocalClient::default();
        client.set_cluster(cluster(70_000, at(0)));
        let (id, _) = asked(client.begin(unpaused(at(0)), del(), TIMEOUT, || ID));
        client.on_reply(unpaused(at(1)), id, if is_in_doubt { lost() } else { refused(Code::Busy) });
        let (id, _) = asked(client.on_deadline(unpaused(at(500))));
        let mut next = client.withhold(unpaused(at(500)), id);
        if is_in_doubt {
            let (id, settle) = asked(client.on_deadline(unpaused(at(1_500))));
            assert_eq!(settle.op.write(), Some(&Op::Settle));
            next = client.on_reply(unpaused(at(1_501)), id, done(Answer::Never));
        }
        assert!(matches!(ended(next), Outcome::NotDone { code: Code::Busy, .. }));
    }
}

#[test]
fn after_a_stall_a_write_in_doubt_is_settled_once_and_never_repeated() {
    let stall = Duration::from_secs(1);
    let settling = || {
        let mut client = LocalClient::default();
        client.set_cluster(cluster(70_000, at(0)));
        let (id, _) = asked(client.begin(unpaused(at(0)), del(), TIMEOUT, || ID));
        client.on_reply(unpaused(at(1)), id, lost());
        client.settle_late(unpaused(at(7_000)), stall);
        let (id, settle) = asked(client.on_deadline(unpaused(at(7_000))));
        assert_eq!(settle.op.write(), Some(&Op::Settle));
        (client, id)
    };
    let (mut client, id) = settling();
    assert_eq!(ended(client.on_reply(unpaused(at(7_001)), id, written())), written().outcome);

    let (mut client, id) = settling();
    client.on_reply(unpaused(at(7_001)), id, refused(Code::TooLate));
    assert!(matches!(ended(client.on_deadline(unpaused(at(7_900)))), Outcome::NotDone { .. }));

    let (mut client, id) = settling();
    client.on_reply(unpaused(at(7_001)), id, lost());
    client.settle_late(unpaused(at(8_000)), stall);
    assert!(matches!(ended(client.on_deadline(unpaused(at(8_000)))), Outcome::Unknown { .. }));
}

#[test]
fn a_write_is_not_repeated_once_its_deadline_is_past_its_latest_end() {
    for (latest_end, is_repeated) in [(5_000, true), (4_999, false)] {
        let mut client = LocalClient::default();
        client.set_cluster(cluster(70_000, at(0)));
        let (id, _) = asked(client.begin(unpaused(at(0)), del(), TIMEOUT, || ID));
        client.mark_as_named(at(latest_end));
        client.on_reply(unpaused(at(1)), id, refused(Code::Busy));
        match client.on_deadline(unpaused(at(500))) {
            LocalStep::Ask(..) => assert!(is_repeated),
            next => assert!(!is_repeated && matches!(ended(next), Outcome::NotDone { code: Code::Busy, .. })),
        }
    }
}

#[test]
fn the_address_of_a_leader_does_not_delay_the_next_attempt() {
    let (mut client, id, _) = writing();
    let refusal = Reply { leader: Some((NodeId(2), "db2:7001".into())), ..refused(Code::NoLeader) };
    assert!(matches!(client.on_reply(unpaused(at(2)), id, refusal), LocalStep::Wait));
    let again = client.deadline().unwrap();
    assert!(again < at(100), "{again}");
    asked(client.on_deadline(unpaused(again)));
}

#[test]
fn a_write_that_names_a_wrong_log_time_is_repeated_with_the_present_one() {
    for (code, log_time) in [(Code::TooLate, 210_000), (Code::TooEarly, 1_000)] {
        let mut client = LocalClient::default();
        client.set_cluster(cluster(200_000, at(0)));
        let (id, _) = asked(client.begin(unpaused(at(0)), del(), TIMEOUT, || ID));
        assert!(matches!(client.on_reply(unpaused(at(1)), id, refused(code)), LocalStep::Wait));
        client.set_cluster(cluster(log_time, at(1000)));
        let (id, second) = asked(client.on_deadline(unpaused(at(1000))));
        let valid_until = second.writer.valid_until().expect("it is a write");
        assert_eq!((second.number, valid_until), (2, LogTime(log_time + 5_000)));
        assert_eq!(ended(client.on_reply(unpaused(at(1001)), id, written())), written().outcome);
        asked(client.begin(unpaused(at(1002)), get(), TIMEOUT, || ID));
    }
}

#[test]
fn a_first_attempt_keeps_its_name_and_its_doubt_when_the_client_takes_over() {
    let mut client = LocalClient::default();
    client.set_cluster(cluster(70_000, at(0)));
    let (id, _) = asked(client.begin(unpaused(at(0)), del(), TIMEOUT, || ID));
    assert_eq!(ended(client.on_reply(unpaused(at(1)), id, written())), written().outcome);
    assert_eq!(client.deadline(), None);

    let (lost_id, first) = asked(client.begin(unpaused(at(2)), del(), TIMEOUT, || ID));
    assert_eq!((first.number, first.low), (2, 2));
    assert!(matches!(client.on_reply(unpaused(at(3)), id, written()), LocalStep::Wait), "an old reply");
    assert!(matches!(client.on_reply(unpaused(at(3)), lost_id, lost()), LocalStep::Wait));
    client.set_cluster(cluster(71_000, at(100)));
    let (id, second) = asked(client.on_deadline(unpaused(at(100))));
    assert_eq!((second.writer, second.number, second.op), (first.writer, 2, first.op));
    assert_eq!(ended(client.on_reply(unpaused(at(101)), id, written())), written().outcome);

    let (id, _) = asked(client.begin(unpaused(at(102)), del(), TIMEOUT, || ID));
    let settled = ended(client.on_reply(unpaused(at(103)), id, done(Answer::Never)));
    assert!(matches!(settled, Outcome::NotDone { .. }), "{settled:?}");

    let (id, _) = asked(client.begin(unpaused(at(200)), del(), TIMEOUT, || ID));
    assert_eq!(client.deadline(), None);
    assert!(matches!(end_after(&mut client, at(5200), id, lost()), Outcome::Unknown { .. }));
    assert_eq!(client.unknown_write().map(|write| write.number), Some(4));
}

#[test]
fn an_unknown_write_has_a_name_and_can_be_settled() {
    let mut client = LocalClient::default();
    client.keep_unknown_writes();
    client.set_cluster(cluster(70_000, at(0)));
    let (id, write) = asked(client.begin(unpaused(at(0)), del(), TIMEOUT, || ID));
    let valid_until = LogTime(76_000);
    assert_eq!(write.writer.valid_until(), Some(valid_until));
    assert_eq!(client.unknown_write(), None);
    let (_, end) = end_of(&mut client, id, &lost());
    assert_eq!(end, Outcome::Unknown { code: Code::LeaderLost });
    let unknown = client.unknown_write().expect("it has a name");
    let expected = WriteId { cluster: 5, client: ID, number: 1, valid_until };
    assert_eq!(unknown, expected);

    let mut another = LocalClient::default();
    let (_, settle) = asked(another.begin(unpaused(at(0)), Task::Settle(unknown), TIMEOUT, || 1));
    assert_eq!((settle.writer, settle.number), (write.writer, 1));
    assert_eq!(settle.op, RequestOp::Write(Op::Settle));
}
