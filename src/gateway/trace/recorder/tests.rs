//! Feeds the recorder as the event loop does.

use super::slots::SLOTS_MAX;
use super::*;
use crate::monitor::metrics::RequestKind;
use crate::trace::report::is_read;
use bytes::Bytes;
use synod_paxos::LogTime;
use synod_proto::kv::{Action, Answer, Done, Op, Previous, Txn};
use synod_proto::wire::{Code, Outcome, Served, body};

const OWN: NodeId = NodeId(1);

fn ms(ms: u64) -> Time {
    Time::from_millis(ms)
}

fn id(connection: u64, request: u64) -> RequestId {
    RequestId { connection, request }
}

fn get(key: &str) -> RequestOp {
    RequestOp::Get { key: Bytes::copy_from_slice(key.as_bytes()) }
}

fn written(slot: u64) -> Reply {
    let done = Done { slot: Slot(slot), revision: 1, answer: Answer::Written { previous: Previous::NotAsked } };
    Reply { outcome: Outcome::Done(Served::Done(done)), leader: None }
}

fn ballot(round: u64, node: u16) -> Ballot {
    let node = NodeId(node);
    Ballot { round, node }
}

fn accepted(slot: u64, ballot: Ballot) -> Record {
    Record::Accepted { slot: Slot(slot), ballot, entry: body::noop(LogTime(1)) }
}

#[test]
fn a_slot_has_the_time_of_each_stage() {
    let mut recorder = Recorder::default();
    recorder.progress(ms(0), Slot(6), Slot(6));
    recorder.accept(ms(1), Slot(7), ballot(1, 1));
    recorder.accept(ms(2), Slot(7), ballot(1, 1)); // to the second peer
    recorder.append(&[accepted(7, ballot(1, 1))]);
    recorder.vote(ms(3), NodeId(2), ballot(1, 1), (Slot(7), Slot(7)));
    recorder.vote(ms(4), NodeId(2), ballot(1, 1), (Slot(7), Slot(7)));
    recorder.synced(ms(5), Duration::from_millis(4));
    recorder.progress(ms(6), Slot(7), Slot(6));
    recorder.progress(ms(7), Slot(7), Slot(7));
    recorder.vote(ms(8), NodeId(3), ballot(1, 1), (Slot(7), Slot(7)));
    let slots = recorder.slots(OWN);
    let expected = SlotTimes {
        slot: Slot(7),
        ballot: Some(ballot(1, 1)),
        entry: "noop".into(),
        bytes: slots[0].bytes,
        leader: true,
        accept_us: Some(1000),
        synced_us: Some(5000),
        votes: vec![(NodeId(2), 3000), (NodeId(3), 8000)],
        chosen_us: Some(6000),
        applied_us: Some(7000),
        ..SlotTimes::default()
    };
    assert_eq!(slots, [expected]);
    assert_eq!(recorder.syncs().last, Some(4000));
}

#[test]
fn an_entry_that_a_new_leader_proposes_again_is_taken_over() {
    let mut recorder = Recorder::default();
    for (at, ballot) in [(1, ballot(1, 1)), (5, ballot(2, 3))] {
        recorder.accept(ms(at), Slot(7), ballot);
        recorder.append(&[accepted(7, ballot)]);
        recorder.synced(ms(at + 1), Duration::ZERO);
    }
    recorder.accept(ms(9), Slot(7), ballot(1, 1)); // late, and refused
    // In slot 6, the old entry was not chosen, and another one takes its place.
    for (ballot, stamp) in [(ballot(1, 1), 1), (ballot(2, 3), 2)] {
        recorder.append(&[Record::Accepted { slot: Slot(6), ballot, entry: body::noop(LogTime(stamp)) }]);
    }
    recorder.accept(ms(9), Slot(8), ballot(2, 3));
    let slots = recorder.slots(OWN);
    let seen: Vec<_> = slots.iter().map(|times| (times.taken_over, times.accept_us)).collect();
    assert_eq!(seen, [(false, None), (true, Some(5000)), (false, Some(9000))]);
    assert!(!slots[1].leader);
}

#[test]
fn a_snapshot_and_a_false_claim_cost_no_more_than_the_ring() {
    let mut recorder = Recorder::default();
    recorder.progress(ms(0), Slot(1), Slot(1));
    recorder.accept(ms(1), Slot(2), ballot(1, 2));
    recorder.progress(ms(2), Slot(1 << 60), Slot(1 << 60));
    recorder.vote(ms(3), NodeId(3), ballot(1, 2), (Slot(1), Slot(1 << 60)));
    assert_eq!(recorder.slots(OWN).len(), 1);
    for slot in 0..3 * SLOTS_MAX as u64 {
        recorder.accept(ms(4), Slot(100 + slot), ballot(1, 2));
    }
    recorder.accept(ms(5), Slot(2), ballot(1, 2));
    let slots = recorder.slots(OWN);
    assert_eq!((slots.len(), slots[0].slot), (SLOTS_MAX, Slot(100 + 2 * SLOTS_MAX as u64)));
}

#[test]
fn a_slow_request_is_remembered_beyond_the_last_thousand() {
    let mut recorder = Recorder::default();
    let slow = RequestOp::Write(Op::Del { key: Bytes::from_static(b"slow"), want_previous: false });
    recorder.request(ms(0), id(1, 1), &slow);
    recorder.forwarded(id(1, 1), NodeId(3), 77);
    for request in 0..5000 {
        recorder.request(ms(1), id(2, request), &get("fast"));
        recorder.reply(ms(2), id(2, request), &written(5), "done");
    }
    recorder.accept(ms(1), Slot(9), ballot(1, 3));
    recorder.reply(ms(1800), id(1, 1), &written(9), "done");
    for request in 0..5000 {
        recorder.request(ms(1801), id(2, request), &get("fast"));
        recorder.reply(ms(1802), id(2, request), &written(5), "done");
    }
    let last = recorder.requests();
    assert_eq!(last.len(), REQUESTS_MAX);
    assert!(last.iter().all(|request| request.key.as_deref() == Some(b"fast")));
    let slowest = recorder.slowest(ms(1900), OWN);
    assert_eq!(slowest.len(), SLOWEST_MAX);
    let first = &slowest[0];
    assert_eq!((first.key.as_deref(), first.took_us, &*first.op), (Some(&b"slow"[..]), 1_800_000, "del"));
    assert_eq!((first.forwarded_to, first.relay, first.slot), (Some(NodeId(3)), Some(77), Some(Slot(9))));
    assert_eq!(first.slot_times.as_ref().and_then(|times| times.accept_us), Some(1000));
    // After an hour, faster ones take its place.
    let later = ms(1800) + Duration::from_secs(3600);
    assert!(recorder.slowest(later, OWN).iter().all(|request| request.took_us < 1_800_000));
    recorder.request(later, id(3, 1), &get("new"));
    recorder.reply(later, id(3, 1), &written(5), "done");
    let slowest = recorder.slowest(later, OWN);
    assert!(slowest.iter().any(|request| request.key.as_deref() == Some(b"new")), "{slowest:?}");
}

#[test]
fn open_requests_are_bounded_and_each_reply_belongs_to_its_request() {
    let mut recorder = Recorder::default();
    let busy = Reply { outcome: Outcome::Unknown { code: Code::LeaderLost }, leader: None };
    let all = OPEN_MAX as u64 + 100;
    for request in 0..all {
        recorder.request(ms(request), id(7, request), &get(&format!("key {request}")));
    }
    for request in (0..all).rev() {
        recorder.reply(ms(all), id(7, request), &busy, "leader_lost");
        recorder.reply(ms(all), id(7, request), &busy, "leader_lost"); // nobody waits for it
    }
    let last = recorder.requests();
    assert_eq!(last.len(), REQUESTS_MAX);
    for request in last {
        let key = format!("key {}", request.request);
        assert_eq!(request.key.as_deref(), Some(key.as_bytes()));
        assert_eq!(request.took_us, (all - request.request) * 1000);
        assert_eq!((&*request.outcome, request.slot), ("leader_lost", None));
    }
}

#[test]
fn shared_gets_are_sampled_as_reads() {
    let gets = ["user", "flags", "flags", "flags"].map(|key| Action::get(Bytes::from(key)));
    let op = RequestOp::Write(Op::Txn(Txn::default().then(gets).into()));
    assert_eq!(RequestKind::of(&op), Some(RequestKind::Read));
    let mut recorder = Recorder::default();
    for number in 0..400 {
        recorder.request(ms(1), id(1, number), &op);
        recorder.reply(ms(2), id(1, number), &written(1), "done");
    }
    let requests = recorder.requests();
    assert!(requests.iter().all(|request| is_read(&request.op)));
    let flags = requests.iter().filter(|request| request.key.as_deref() == Some(b"flags")).count();
    assert!((250..350).contains(&flags), "{flags} of 400");
}
