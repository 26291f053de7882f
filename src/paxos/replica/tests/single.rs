//! Tests of single replicas with hand-made messages: the age of state, limits, and faults of peers.

use super::*;
use crate::message::{AcceptedEntry, Heartbeat, HeartbeatAck, Promise, RecoverAnswer};

const MS: fn(u64) -> Time = Time::from_millis;

fn replica(node: u16) -> Replica {
    let rules = Rules { pre_vote: false, ..Rules::KEPT };
    let mut replica = Replica::new(Config { node: NodeId(node), rules, backlog_bytes: usize::MAX, ..config(3) });
    for peer in [1, 2, 3] {
        replica.know(NodeId(peer), FIRST_INCARNATION);
    }
    replica.set_may_vote(true);
    replica.start(MS(1));
    replica
}

/// Everything written is synced at once.
fn sync(replica: &mut Replica, now: Time, out: &mut Outbox) {
    out.note_synced(out.written());
    replica.release(now, out);
}

/// Makes n1 the leader at ballot 1.1, at time 1 s. The promise of n2 reports one slot that was accepted at ballot 0.2.
fn leader(out: &mut Outbox) -> Replica {
    let mut n1 = replica(1);
    n1.on_deadline(MS(1000), out);
    sync(&mut n1, MS(1000), out);
    let promise = Promise {
        ballot: ballot(1, 1),
        attempt: 1,
        first: Slot(1),
        last: Slot(1),
        is_last: true,
        chosen_upto: Slot::ZERO,
        log_time: LogTime(0),
        voter: n1.voter(),
        accepted: vec![AcceptedEntry { slot: Slot(1), ballot: ballot(0, 2), chosen: false, entry: entry(b"a") }],
    };
    n1.on_message(MS(1000), NodeId(2), Message::Promise(promise), out);
    assert_eq!(n1.role(), Role::Leader(ballot(1, 1)));
    n1
}

fn ack(n1: &mut Replica, now: Time, clock_ms: u64, out: &mut Outbox) {
    let ack = HeartbeatAck {
        ballot: ballot(1, 1),
        round: 1,
        chosen_upto: Slot::ZERO,
        clock_ms,
        free_bytes: 0,
        applied: Slot::ZERO,
        digest: 0,
        voter: n1.voter(),
        unix_ms: None,
    };
    n1.on_message(now, NodeId(2), Message::HeartbeatAck(ack), out);
}

/// The next heartbeat for n2.
fn heartbeat(n1: &mut Replica, now: Time, out: &mut Outbox) -> Heartbeat {
    out.drain();
    n1.begin_round(now, out);
    let sent = out.drain().find_map(|output| match output {
        Output::Send { to: NodeId(2), message: Message::Heartbeat(heartbeat) } => Some(heartbeat),
        _ => None,
    });
    sent.expect("a leader's round is a heartbeat to all")
}

#[test]
fn watermark_scan_stops_at_a_known_slot() {
    let mut n2 = replica(2);
    let mut out = Outbox::default();
    let mut accept = |n2: &mut Replica, slot, chosen_upto| {
        let message = Message::Accept {
            ballot: ballot(1, 1),
            config: 1,
            slot: Slot(slot),
            chosen_upto: Slot(chosen_upto),
            entry: entry(b"a"),
        };
        n2.on_message(MS(100), NodeId(1), message, &mut out);
    };
    for slot in [2, 4, 5, 6] {
        accept(&mut n2, slot, slot - 1);
    }
    accept(&mut n2, 3, 2);
    accept(&mut n2, 7, 6);
    let known = Vec::from_iter((1..=7).filter(|slot| n2.learner.knows(Slot(*slot))));
    assert_eq!(known, [2, 4, 5, 6], "slot 3 lies below a known slot, so the scan skips it");
    accept(&mut n2, 1, 0);
    accept(&mut n2, 8, 7);
    assert_eq!(n2.learner.chosen_upto(), Slot(7));
}

/// If choosing were enough, the proposer could miss a change of members in that slot, and propose past the last slot of
/// its configuration.
#[test]
fn alpha_window_advances_on_apply() {
    let mut out = Outbox::default();
    let mut n1 = leader(&mut out);
    n1.config.alpha = 1;
    let last_sent = |n1: &mut Replica, out: &mut Outbox| {
        sync(n1, MS(1000), out);
        let accepts = out.drain().filter_map(|output| match output {
            Output::Send { message: Message::Accept { slot, .. }, .. } => Some(slot),
            _ => None,
        });
        accepts.max()
    };
    n1.propose(MS(1000), entry(b"b"), &mut out);
    assert_eq!(last_sent(&mut n1, &mut out), Some(Slot(1)));
    let accepted = Message::Accepted { ballot: ballot(1, 1), first: Slot(1), last: Slot(1), voter: n1.voter() };
    n1.on_message(MS(1000), NodeId(2), accepted, &mut out);
    assert_eq!((n1.learner().chosen_upto(), last_sent(&mut n1, &mut out)), (Slot(1), None));
    n1.next_to_apply().expect("slot 1 is chosen");
    assert_eq!(last_sent(&mut n1, &mut out), Some(Slot(2)));
}

/// A slow sync or a suspended process keeps a leader from sending heartbeats. The lack of answers then does not mean
/// that its peers are down.
#[test]
fn blocked_leader_extends_its_quorum_timeout() {
    for (until, leads) in [(MS(1550), true), (MS(1650), false)] {
        let mut out = Outbox::default();
        let mut n1 = leader(&mut out);
        ack(&mut n1, MS(1010), 1, &mut out);
        n1.on_deadline(until, &mut out);
        assert_eq!(n1.role() == Role::Leader(ballot(1, 1)), leads, "blocked until {until}");
    }
}

#[test]
fn new_link_resets_the_clock_echo() {
    let mut out = Outbox::default();
    let mut n1 = leader(&mut out);
    ack(&mut n1, MS(1010), 3_600_000, &mut out);
    assert_eq!(heartbeat(&mut n1, MS(1020), &mut out).echo_ms, 3_600_000);
    // n2 has restarted, and its clock begins again.
    n1.on_link_up(MS(1100), NodeId(2), &mut out);
    assert_eq!(heartbeat(&mut n1, MS(1110), &mut out).echo_ms, 0);
    ack(&mut n1, MS(1120), 15, &mut out);
    assert_eq!(heartbeat(&mut n1, MS(1130), &mut out).echo_ms, 15);
}

#[test]
fn heartbeat_is_unconfirmed_until_recovered_slots_are_chosen() {
    let mut out = Outbox::default();
    let mut n1 = leader(&mut out);
    ack(&mut n1, MS(1010), 1, &mut out);
    assert_eq!(n1.confirmed_round(), 1, "a quorum has answered");
    // The previous leader may have acknowledged slot 1. A state without it is older than this round.
    assert_eq!(heartbeat(&mut n1, MS(1020), &mut out).confirmed_ms, u32::MAX);
    let accepted = Message::Accepted { ballot: ballot(1, 1), first: Slot(1), last: Slot(1), voter: n1.voter() };
    n1.on_message(MS(1030), NodeId(2), accepted, &mut out);
    sync(&mut n1, MS(1030), &mut out);
    assert_eq!(n1.learner().chosen_upto(), Slot(1));
    assert_eq!(heartbeat(&mut n1, MS(1040), &mut out).confirmed_ms, 41);
}

#[test]
fn clock_echo_from_the_future_is_ignored() {
    let mut out = Outbox::default();
    let mut n2 = replica(2);
    // A reading of an earlier process, and the highest value that a frame can carry.
    for echo_ms in [3_600_000, 1 << 62] {
        let heartbeat = Heartbeat {
            ballot: ballot(1, 1),
            round: 1,
            chosen_upto: Slot::ZERO,
            confirmed_ms: 5,
            echo_ms,
            applied: Slot::ZERO,
            digest: 0,
            agreed: Slot::ZERO,
            agreed_digest: 0,
            log_time: None,
        };
        n2.on_message(MS(100), NodeId(1), Message::Heartbeat(heartbeat), &mut out);
        assert_eq!(n2.age(MS(60_000)), None, "echo {echo_ms}");
    }
}

#[test]
fn votes_after_a_gap_are_bounded() {
    const LARGE: &[u8] = &[b'v'; 1 << 20];
    let mut out = Outbox::default();
    let mut n2 = replica(2);
    let mut accept = |n2: &mut Replica, slot: u64, chosen_upto: u64, body: &'static [u8]| {
        let message = Message::Accept {
            ballot: ballot(1, 1),
            config: 1,
            slot: Slot(slot),
            chosen_upto: Slot(chosen_upto),
            entry: entry(body),
        };
        n2.on_message(MS(100), NodeId(1), message, &mut out);
        let writes = |output: &Output| matches!(output, Output::Write(Write::Accepted { .. }));
        out.drain().filter(writes).count()
    };
    // Slot 1 is lost. The other slots are chosen without n2.
    let held: usize = (2..=200).map(|slot| accept(&mut n2, slot, slot - 1, LARGE)).sum();
    assert_eq!(held, 20, "the acceptor holds at most 20 MiB");
    let small: usize = (201..=9000).map(|slot| accept(&mut n2, slot, slot - 1, b"s")).sum();
    assert_eq!(small, 0);
    // The missing slot always fits. With it, all later votes are chosen and dropped.
    assert_eq!(accept(&mut n2, 1, 21, b"a"), 1);
    assert_eq!(n2.learner().chosen_upto(), Slot(21));
    assert_eq!(accept(&mut n2, 22, 21, LARGE), 1, "the acceptor has space again");
}

#[test]
fn messages_of_another_configuration_change_nothing() {
    let mut out = Outbox::default();
    let mut n2 = replica(2);
    let accept = |ballot: Ballot| Message::Accept {
        ballot,
        config: ballot.config(),
        slot: Slot(1),
        chosen_upto: Slot::ZERO,
        entry: entry(b"a"),
    };
    let later = ballot(Ballot::below_config(2).round + 1, 1);
    let prepare = Message::Prepare { ballot: later, attempt: 1, config: 2, from_slot: Slot(1) };
    for message in [prepare, accept(later)] {
        n2.on_message(MS(100), NodeId(1), message, &mut out);
    }
    assert_eq!((out.drain().count(), n2.promised()), (0, Ballot::ZERO));
    n2.on_message(MS(100), NodeId(1), accept(ballot(1, 1)), &mut out);
    assert_eq!(n2.promised(), ballot(1, 1));
}

/// The faults of peers that the replica reported, and the peers that it refused.
fn faults(out: &mut Outbox) -> Vec<(NodeId, PeerFault)> {
    let refused = out.drain().filter_map(|output| match output {
        Output::Refuse { peer, fault } => Some((peer, fault)),
        _ => None,
    });
    refused.collect()
}

#[test]
fn second_entry_at_one_ballot_is_refused() {
    let mut out = Outbox::default();
    let mut n2 = replica(2);
    let accept = |body: &'static [u8]| Message::Accept {
        ballot: ballot(1, 1),
        config: 1,
        slot: Slot(1),
        chosen_upto: Slot::ZERO,
        entry: entry(body),
    };
    n2.on_message(MS(100), NodeId(1), accept(b"a"), &mut out);
    sync(&mut n2, MS(100), &mut out);
    out.drain();
    n2.on_message(MS(110), NodeId(1), accept(b"b"), &mut out);
    sync(&mut n2, MS(110), &mut out);
    let second = PeerFault::TwoEntries { ballot: ballot(1, 1), slot: Slot(1) };
    assert_eq!(faults(&mut out), [(NodeId(1), second)]);
    let vote = n2.acceptor().and_then(|acceptor| acceptor.vote(Slot(1)));
    assert_eq!(vote.map(|vote| vote.entry.clone()), Some(entry(b"a")));
}

#[test]
fn slot_out_of_reach_is_refused() {
    const FAR: Slot = Slot((1 << 62) - 1);
    let mut out = Outbox::default();
    // An acceptor ignores the slot, so its promises never report it.
    let mut n2 = replica(2);
    let accept =
        Message::Accept { ballot: ballot(1, 3), config: 1, slot: FAR, chosen_upto: Slot::ZERO, entry: entry(b"far") };
    n2.on_message(MS(100), NodeId(3), accept, &mut out);
    let chosen = Message::Chosen { first: FAR, entries: vec![entry(b"far")], chosen_upto: Slot::ZERO };
    n2.on_message(MS(100), NodeId(3), chosen, &mut out);
    assert!(n2.acceptor().is_some_and(Acceptor::is_empty) && !n2.learner().knows(FAR));
    // A candidate refuses a promise that lists it, and is elected by the next promise without it.
    let mut n1 = replica(1);
    n1.on_deadline(MS(1000), &mut out);
    sync(&mut n1, MS(1000), &mut out);
    out.drain();
    let promise = |slot| Promise {
        ballot: ballot(1, 1),
        attempt: 1,
        first: Slot(1),
        last: slot,
        is_last: true,
        chosen_upto: Slot::ZERO,
        log_time: LogTime(0),
        voter: n2.voter(),
        accepted: vec![AcceptedEntry { slot, ballot: ballot(0, 2), chosen: false, entry: entry(b"a") }],
    };
    n1.on_message(MS(1000), NodeId(2), Message::Promise(promise(FAR)), &mut out);
    assert_eq!(faults(&mut out), [(NodeId(2), PeerFault::OutOfReach { slot: FAR })]);
    n1.on_message(MS(1001), NodeId(2), Message::Promise(promise(Slot(3))), &mut out);
    assert_eq!(n1.role(), Role::Leader(ballot(1, 1)));
    assert_eq!(n1.first_open(), Slot(4));
}

/// A leader does not know the age of its state before it has applied what its phase 1 reported: the leader before it
/// may have acknowledged that.
#[test]
fn age_is_unknown_until_recovered_slots_are_applied() {
    let mut out = Outbox::default();
    let mut n1 = leader(&mut out);
    ack(&mut n1, MS(1010), 1, &mut out);
    assert_eq!(n1.confirmed_round(), 1, "a quorum has answered");
    assert_eq!(n1.age(MS(1020)), None, "slot 1 is missing");
}

#[test]
fn a_promise_reports_chosen_entries_beyond_a_gap() {
    let mut out = Outbox::default();
    let mut n2 = replica(2);
    let chosen = Message::Chosen { first: Slot(3), entries: vec![entry(b"c")], chosen_upto: Slot(3) };
    let prepare = Message::Prepare { ballot: ballot(1, 1), attempt: 1, config: 1, from_slot: Slot(1) };
    n2.on_message(MS(100), NodeId(1), chosen, &mut out);
    n2.on_message(MS(100), NodeId(1), prepare, &mut out);
    sync(&mut n2, MS(100), &mut out);
    let promise = out.drain().find_map(|output| match output {
        Output::Send { message: Message::Promise(promise), .. } => Some(promise),
        _ => None,
    });
    let accepted = promise.expect("it promises").accepted;
    let reported: Vec<(Slot, bool)> = accepted.iter().map(|reported| (reported.slot, reported.chosen)).collect();
    assert_eq!(reported, [(Slot(3), true)]);
}

#[test]
fn only_the_current_leader_can_hand_over() {
    let mut out = Outbox::default();
    let mut n2 = replica(2);
    let accept =
        Message::Accept { ballot: ballot(3, 1), config: 1, slot: Slot(1), chosen_upto: Slot::ZERO, entry: entry(b"a") };
    n2.on_message(MS(100), NodeId(1), accept, &mut out);
    for (from, ballot, campaigns) in [
        (1, ballot(2, 1), false), // its earlier ballot
        (3, ballot(2, 3), false),
        (3, ballot(3, 1), false), // the ballot of another node
        (1, ballot(3, 1), true),
    ] {
        n2.on_message(MS(110), NodeId(from), Message::HandOver { ballot }, &mut out);
        let is_candidate = matches!(n2.role(), Role::Candidate { .. });
        assert_eq!(is_candidate, campaigns, "n{from} hands over at {ballot}");
    }
}

/// Otherwise two copies of one answer would start two series of fetches, and so on.
#[test]
fn duplicate_answer_causes_no_fetch() {
    let mut out = Outbox::default();
    let mut n2 = replica(2);
    let accept =
        Message::Accept { ballot: ballot(1, 1), config: 1, slot: Slot(9), chosen_upto: Slot(8), entry: entry(b"a") };
    n2.on_message(MS(100), NodeId(1), accept, &mut out);
    let fetches = |out: &mut Outbox| {
        let is_fetch = |output: &Output| matches!(output, Output::Send { message: Message::Fetch { .. }, .. });
        out.drain().filter(is_fetch).count()
    };
    assert_eq!(fetches(&mut out), 1);
    let answer = Message::Chosen { first: Slot(1), entries: vec![entry(b"b"), entry(b"c")], chosen_upto: Slot(8) };
    n2.on_message(MS(101), NodeId(1), answer.clone(), &mut out);
    assert_eq!(fetches(&mut out), 1, "for the slots from 3 on");
    n2.on_message(MS(102), NodeId(1), answer, &mut out);
    assert_eq!(fetches(&mut out), 0);
}

#[test]
fn empty_answers_slow_down_fetches() {
    let mut out = Outbox::default();
    let mut n2 = replica(2);
    let accept =
        Message::Accept { ballot: ballot(1, 1), config: 1, slot: Slot(9), chosen_upto: Slot(8), entry: entry(b"a") };
    n2.on_message(MS(100), NodeId(1), accept, &mut out);
    let asked = |out: &mut Outbox| {
        out.drain().find_map(|output| match output {
            Output::Send { to, message: Message::Fetch { .. } } => Some(to),
            _ => None,
        })
    };
    let mut rounds = 0;
    let mut now = MS(100);
    let mut peer = asked(&mut out);
    // Both peers answer at once that they have nothing.
    while now < MS(350) {
        if let Some(peer) = peer {
            rounds += 1;
            let empty = Message::Chosen { first: Slot(1), entries: Vec::new(), chosen_upto: Slot::ZERO };
            n2.on_message(now, peer, empty, &mut out);
        }
        now = now + Duration::from_millis(1);
        n2.tick_catch_up(now, &mut out);
        peer = asked(&mut out);
    }
    assert!((6..=14).contains(&rounds), "{rounds} fetches in a quarter of a second");
}

#[test]
fn full_disk_prevents_storing_entries() {
    let mut out = Outbox::default();
    let mut n2 = replica(2);
    n2.set_free_bytes(100);
    let accept = |slot| Message::Accept {
        ballot: ballot(1, 1),
        config: 1,
        slot: Slot(slot),
        chosen_upto: Slot::ZERO,
        entry: entry(b"a"),
    };
    n2.on_message(MS(100), NodeId(1), accept(1), &mut out);
    n2.on_message(MS(100), NodeId(1), accept(2), &mut out);
    assert_eq!(n2.acceptor().map(Acceptor::len), Some(1), "the second does not fit");
    n2.on_message(MS(101), NodeId(1), accept(1), &mut out);
    n2.set_free_bytes(1000);
    n2.on_message(MS(102), NodeId(1), accept(2), &mut out);
    assert_eq!(n2.acceptor().map(Acceptor::len), Some(2), "the disk has space again");
    // A candidate does not become leader if it cannot store a chosen entry that a promise reports. It would treat that
    // slot as free.
    let mut n1 = replica(1);
    n1.set_free_bytes(50);
    n1.on_deadline(MS(1000), &mut out);
    sync(&mut n1, MS(1000), &mut out);
    let promise = Promise {
        ballot: ballot(1, 1),
        attempt: 1,
        first: Slot(1),
        last: Slot(2),
        is_last: true,
        chosen_upto: Slot::ZERO,
        log_time: LogTime(0),
        voter: n1.voter(),
        accepted: vec![AcceptedEntry { slot: Slot(2), ballot: ballot(0, 2), chosen: true, entry: entry(b"chosen") }],
    };
    n1.on_message(MS(1000), NodeId(2), Message::Promise(promise), &mut out);
    assert_eq!(n1.role(), Role::Follower);
}

/// A cluster of one, which confirms itself.
fn alone() -> (Replica, Outbox) {
    let mut out = Outbox::default();
    let mut n1 = Replica::new(Config { membership: Membership::founding([NodeId(1)]), ..replica(1).config });
    n1.set_may_vote(true);
    n1.start(MS(1));
    while !matches!(n1.role(), Role::Leader(_)) {
        let due = n1.deadline().expect("a follower waits");
        n1.on_deadline(due, &mut out);
        sync(&mut n1, due, &mut out);
    }
    (n1, out)
}

#[test]
fn suspend_invalidates_all_leases() {
    let (mut n1, mut out) = alone();
    n1.config.read_lease_ppm = Some(200);
    n1.set_read_lease_length(Duration::from_millis(500));
    let clock = |ms: u64| Boottime(ms * 1_000_000);
    n1.tick_clock(MS(5_000), clock(5_000));
    n1.tick_clock(MS(5_600), clock(5_600));
    n1.begin_round(MS(5_600), &mut out);
    assert!(n1.lease_left().is_some());
    assert_eq!(n1.grants().blocking(NodeId(1)), None, "its own lease does not bind it");
    // The clock says that 300 ms have passed; it may be wrong by a second.
    n1.tick_clock(MS(5_610), clock(5_900));
    assert_eq!(n1.lease_left(), None);
    let bound = n1.grants().blocking(NodeId(1)).map(|bound| bound.left);
    assert_eq!(bound, Some(Duration::from_millis(500)), "bound for a full length again");
    n1.begin_round(MS(5_620), &mut out);
    assert!(n1.lease_left().is_some(), "a round that began after the suspend counts");
}

#[test]
fn promise_may_report_the_last_slot_in_reach() {
    let mut out = Outbox::default();
    let mut n2 = replica(2);
    for slot in [65_536, 65_537] {
        n2.on_message(MS(100), NodeId(1), accept(ballot(1, 1), slot, b"a"), &mut out);
    }
    let promise = n2.promise_parts(ballot(1, 1), 1, Slot(1)).remove(0);
    assert_eq!(promise.last, Slot(65_536));
    replica(1).on_message(MS(100), NodeId(2), Message::Promise(promise), &mut out);
    assert_eq!(faults(&mut out), []);
}

#[test]
fn messages_report_their_slot_range() {
    let mut n2 = replica(2);
    n2.on_message(MS(100), NodeId(1), accept(ballot(1, 1), 3, b"a"), &mut Outbox::default());
    let promise = n2.promise_parts(ballot(1, 1), 1, Slot(3)).remove(0);
    assert_eq!(
        promise.to_string(),
        "ballot=1.1 attempt=1 slots=3..3 chosen_upto=0 [slot=3 at 1.1 batch(1 B crc=01610000)]"
    );
    let answer = RecoverAnswer { nonce: 1, highest: ballot(1, 1), lives: Vec::new(), promise: promise.clone() };
    for message in [Message::Promise(promise), Message::RecoverAnswer(answer), chosen(3, b"a")] {
        assert_eq!((message.slot(), message.last_slot()), (Some(Slot(3)), Some(Slot(3))), "{message}");
    }
}

#[test]
#[should_panic(expected = "learner-never-counts")]
fn vote_of_a_nonvoter_panics() {
    replica(4).accept(ballot(1, 1), Slot(1), &entry(b"a"), &mut Outbox::default());
}

#[test]
#[should_panic(expected = "watermarks-never-fall")]
fn watermark_below_the_recorded_one_panics() {
    Replica { recorded_upto: Slot(1), ..replica(1) }.check();
}

#[test]
fn lowered_threshold_keeps_fewer_digests() {
    let mut n1 = replica(1);
    n1.set_thresholds(Thresholds { digests: 2, ..Thresholds::REAL });
    for slot in 1..=3 {
        n1.note_digest(Slot(slot), 0);
    }
    assert_eq!(n1.digests().first(), Slot(2));
}

#[test]
fn only_new_ballots_lengthen_the_election_timeout() {
    for (rounds, grows) in [([1, 2, 3], true), ([3, 3, 3], false), ([3, 2, 1], false)] {
        let mut out = Outbox::default();
        let mut n2 = replica(2);
        for (at, round) in [1_000, 2_000, 3_000].into_iter().zip(rounds) {
            n2.on_message(MS(at), NodeId(1), prepare(ballot(round, 1)), &mut out);
        }
        assert_eq!(!n2.election.timeout.extension().is_zero(), grows, "rounds {rounds:?}");
    }
}
