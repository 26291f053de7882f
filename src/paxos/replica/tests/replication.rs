//! Promises, proposals and votes, and their retransmission.

use super::*;

static MEGABYTE: [u8; 1 << 20] = [0; 1 << 20];

#[test]
fn new_leader_completes_open_slots() {
    let mut cluster = Cluster::led(config(3));
    cluster.propose(1, entry(b"lost"));
    cluster.network.clear();
    cluster.propose(1, entry(b"kept"));
    assert_eq!(cluster[1].open_size(), (2, 8));
    cluster.deliver(&[1, 2]);
    cluster.cut_off = vec![1];
    cluster.elect(3);
    assert_eq!(cluster.logged(3, "recovered=2 first_open=3"), 1);
    assert_eq!((cluster.checker.entry(1).kind, cluster.checker.entry(2)), (EntryKind::Noop, &entry(b"kept")));
    cluster.cut_off.clear();
    cluster.run(ms(50));
    assert_eq!(cluster.applied(1), 2);
}

#[test]
fn promise_is_split_at_the_size_limit() {
    let mut cluster = Cluster::led(Config { part_bytes: 6, ..config(3) });
    for body in [&b"oversized"[..], b"abc", b"def", b"g"] {
        cluster.propose(1, Entry { stamp: LogTime(7), ..entry(body) });
    }
    let parts = cluster[1].promise_parts(ballot(1, 1), 1, Slot(1));
    let ranges = Vec::from_iter(parts.iter().map(|part| (part.first.0, part.last.0, part.is_last)));
    assert_eq!(ranges, [(1, 1, false), (2, 3, false), (4, 4, true)]);
    assert_eq!(parts[0].log_time, LogTime(7));
}

#[test]
fn ballot_is_valid_only_from_its_owner() {
    let mut cluster = Cluster::led(config(3));
    cluster.step(1, Replica::begin_round);
    let heartbeat = cluster.take("HEARTBEAT").remove(0).message;
    for message in [heartbeat, prepare(ballot(2, 1)), accept(ballot(2, 1), 1, b"a")] {
        cluster.inject(3, 2, message);
        assert!(cluster.network.is_empty());
    }
}

#[test]
fn promise_survives_every_restart() {
    for promise_survives_restart in [true, false] {
        for restart in [Cluster::restart, Cluster::restart_acceptor] {
            let rules = Rules { promise_survives_restart, ..Rules::KEPT };
            let mut cluster = Cluster::new(Config { rules, ..config(3) });
            cluster.campaign(1);
            cluster.fail_acceptor(1);
            restart(&mut cluster, 1);
            assert_eq!(cluster[1].promised() == ballot(1, 1), promise_survives_restart);
        }
    }
}

#[test]
fn replay_drops_votes_for_chosen_slots() {
    let records = [
        Write::Copied { slot: Slot(1), ballot: ballot(1, 1), entry: entry(b"a") },
        Write::Accepted { slot: Slot(1), ballot: ballot(2, 1), entry: entry(b"a") },
    ];
    let mut cluster = Cluster::led(config(3));
    cluster.commit(1, b"a");
    for record in &records {
        cluster[2].recover(record.clone());
    }
    assert_eq!((cluster[2].promised(), cluster[2].acceptor().unwrap().len()), (ballot(2, 1), 0));
    cluster.node(3).disk.records.extend(records);
    cluster.fail_acceptor(3);
    cluster.restart_acceptor(3);
    assert_eq!(cluster.logged(3, "acceptor restarted, promised=2.1 accepted=0"), 1);
}

#[test]
fn watermark_is_stored_with_the_next_vote() {
    let mut cluster = Cluster::led(config(3));
    cluster.commit(1, b"a");
    cluster.commit(1, b"b");
    let watermarks = cluster.node(2).disk.records.iter().filter(|record| matches!(record, Write::ChosenUpto(_)));
    assert_eq!(watermarks.count(), 1);
    cluster.restart(2);
    assert_eq!(cluster.applied(2), 1);
    assert!(!cluster[2].acceptor().unwrap().is_empty());
}

#[test]
fn chosen_slot_accepts_only_its_entry() {
    let mut cluster = Cluster::new(config(3));
    cluster.inject(3, 2, chosen(2, b"chosen"));
    cluster.inject(1, 2, accept(ballot(1, 1), 2, b"late"));
    assert_eq!(cluster.receivers("ACCEPTED"), []);
    cluster.inject(3, 2, accept(ballot(2, 3), 2, b"chosen"));
    assert_eq!(cluster.receivers("ACCEPTED"), [3]);
}

#[test]
fn acceptor_without_ballots_keeps_its_first_vote() {
    let mut cluster = Cluster::new(Config { rules: Rules { ballots: false, ..Rules::KEPT }, ..config(3) });
    cluster.inject(1, 2, accept(ballot(1, 1), 1, b"a"));
    cluster.inject(3, 2, accept(ballot(2, 3), 1, b"b"));
    assert_eq!(cluster.receivers("NACK"), [3]);
}

#[test]
fn consecutive_votes_share_one_message() {
    let mut cluster = Cluster::led(config(3));
    cluster.node(2).holds_syncs = true;
    for _ in 0..4 {
        cluster.propose(1, entry(b"a"));
    }
    cluster.network.retain(|packet| packet.to == 2 && packet.message.slot() != Some(Slot(3)));
    cluster.deliver_until_quiet();
    cluster.sync(2);
    let sent = Vec::from_iter(cluster.network.iter().map(|packet| packet.message.to_string()));
    assert_eq!(sent, ["ACCEPTED ballot=1.1 slots=1..2", "ACCEPTED ballot=1.1 slot=4"]);
    cluster.deliver_until_quiet();
    assert_eq!(cluster.applied(1), 2);
}

#[test]
fn accept_is_resent_only_after_a_later_answer() {
    let mut cluster = Cluster::led(config(5));
    cluster.skip(ms(10));
    cluster.propose(1, entry(b"a"));
    cluster.deliver(&[1, 2, 1]);
    cluster.network.clear();
    assert_eq!(cluster.timer(1, "resend_accept"), Some(ms(100)));
    cluster.run_alone(1, ms(50));
    cluster.deliver(&[1, 2, 1, 3, 1]);
    cluster.run_alone(1, ms(49));
    assert_eq!(cluster.receivers("ACCEPT"), []);
    assert_eq!(cluster[1].deadline(), Some(cluster.now + ms(1)));
    cluster.run_alone(1, ms(1));
    assert_eq!(cluster.receivers("ACCEPT"), [3], "n2 has voted, and n4 and n5 are silent");
    cluster.run_alone(1, ms(100));
    assert_eq!(cluster.receivers("ACCEPT"), [], "the second copy may still be on its way");
    cluster.link_up(1, 2);
    cluster.link_up(1, 4);
    assert_eq!(cluster.receivers("ACCEPT"), [4]);
}

#[test]
fn peer_vote_postpones_the_resend_of_later_slots() {
    let mut cluster = Cluster::led(config(3));
    cluster.propose(1, entry(b"a"));
    cluster.deliver(&[1, 2]);
    cluster.propose(1, entry(b"b"));
    cluster.skip(ms(30));
    cluster.deliver(&[2, 1]);
    assert_eq!(cluster.timer(1, "resend_accept"), Some(ms(100)));
}

#[test]
fn one_resend_is_limited_to_four_megabytes() {
    let mut cluster = Cluster::led(config(2));
    for _ in 0..6 {
        cluster.propose(1, entry(&MEGABYTE));
    }
    cluster.network.clear();
    cluster.link_up(1, 2);
    assert_eq!(cluster.take("ACCEPT").len(), 4);
    cluster.run(ms(50));
    cluster.run_alone(1, ms(50));
    assert_eq!(cluster.take("ACCEPT").len(), 4);
}

#[test]
fn leader_retries_its_own_vote() {
    let mut cluster = Cluster::led(config(2));
    cluster.fail_acceptor(1);
    cluster.commit(1, b"a");
    assert_eq!(cluster[1].open_votes(Slot(1)), Some(vec![NodeId(2)]));
    cluster.restart_acceptor(1);
    cluster.run(ms(100));
    assert_eq!(cluster.applied(1), 1);
}

#[test]
fn heartbeats_are_interleaved_with_large_transfers() {
    let mut cluster = Cluster::led(Config { part_bytes: 12, ..config(2) });
    let heartbeats = [&b"abc"[..], b"abc", b"abc", b"abcdef", b"abc"].map(|body| {
        cluster.propose(1, entry(body));
        cluster.take("HEARTBEAT").len()
    });
    assert_eq!(heartbeats, [0, 1, 0, 1, 0]);
    cluster.link_up(1, 2);
    assert_eq!(cluster.take("HEARTBEAT").len(), 2, "one for the long entry, and one for the new link");
}

#[test]
fn parts_in_flight_fill_half_the_backlog() {
    let mut cluster = Cluster::led(config(2));
    for _ in 0..6 {
        cluster.propose(1, Entry { kind: EntryKind::Part, ..entry(&MEGABYTE) });
    }
    assert_eq!(cluster.take("ACCEPT").len(), 4);
}

#[test]
fn chosen_entry_brings_the_heartbeat_forward() {
    for (voters, omits, due_ms) in [(3, false, 1), (3, true, 50), (1, false, 50)] {
        let mut cluster = Cluster::led(config(voters));
        if omits {
            cluster[1].omit_early_heartbeats();
        }
        cluster.propose(1, entry(b"a"));
        cluster.deliver_until_quiet();
        assert_eq!(cluster.timer(1, "heartbeat"), Some(ms(due_ms)));
        cluster.propose(1, entry(b"b"));
        assert_eq!(cluster.timer(1, "heartbeat"), Some(ms(50)), "the proposal carries the watermark");
    }
}

/// For entries that are each proposed so many milliseconds after the last was chosen: whether the followers are told at once.
fn told_at_once(pauses_ms: &[u64], are_batches_large: bool) -> Vec<bool> {
    let mut cluster = Cluster::led(config(3));
    cluster.commit(1, b"first");
    let propose = |pause: &u64| {
        cluster.skip(ms(*pause));
        cluster.tick(1);
        cluster.propose(1, entry(b"a"));
        if are_batches_large {
            cluster[1].note_large_batch();
        }
        cluster.deliver_until_quiet();
        cluster.timer(1, "heartbeat") != Some(ms(1))
    };
    pauses_ms.iter().map(propose).collect()
}

#[test]
fn quiet_leader_tells_followers_at_once() {
    assert_eq!(told_at_once(&[2; 5], false), [false, false, false, true, true]);
}

#[test]
fn writer_that_awaits_its_event_waits_once_in_nine() {
    let told = told_at_once(&[1, 1, 1, 1, 0, 0, 0, 0, 0, 0, 0, 0, 1], false);
    assert_eq!(told[3..], [true, true, true, true, true, true, true, true, false, true]);
}

#[test]
fn busy_leader_waits_for_the_next_proposal() {
    let rare_pauses = Vec::from_iter((0..40).map(|entry| u64::from(entry % 10 < 1)));
    assert!(!told_at_once(&rare_pauses, false).contains(&true));
    assert!(!told_at_once(&[2; 10], true).contains(&true));
}

#[test]
fn vote_survives_an_acceptor_restart() {
    let mut cluster = Cluster::led(config(3));
    cluster.propose(1, entry(b"a"));
    cluster.fail_acceptor(1);
    cluster.restart_acceptor(1);
    assert_eq!(cluster.logged(1, "acceptor restarted, promised=1.1 accepted=1"), 1);
}

#[test]
fn accepted_entry_is_written_once() {
    let mut cluster = Cluster::led(config(3));
    cluster.commit(1, b"a");
    assert!(!cluster.node(1).disk.records.iter().any(|record| matches!(record, Write::Learned { .. })));
}
