//! Disks that are full, slow or hanging.

use super::cluster::LEASE;
use super::*;

/// n1 proposes an entry, and the other voters choose it. n3 votes first.
fn choose_without_leader(cluster: &mut Cluster) {
    cluster.node(1).holds_syncs = true;
    cluster.propose(1, entry(b"a"));
    cluster.deliver(&[1, 3, 1]);
    cluster.skip(ms(1));
    cluster.deliver_until_quiet();
}

/// Whether n1 counts as slow just before a sync that ends `lag_ms` after the votes of the others.
fn is_slow_after(cluster: &mut Cluster, lag_ms: u64) -> bool {
    choose_without_leader(cluster);
    choose_without_leader(cluster);
    cluster.skip(ms(lag_ms - 1));
    let is_slow = cluster[1].slow_leader(cluster.now).is_some();
    cluster.sync(1);
    is_slow
}

#[test]
fn full_disk_accepts_only_housekeeping() {
    use EntryKind::{Batch, Config, Noop, Version};
    for (kind, stamp, fits) in
        [(Batch, 0, false), (Noop, 1, false), (Noop, 0, true), (Config, 0, true), (Version, 1, true)]
    {
        assert_eq!(
            DiskSpace::measured(0).take(&Entry { kind, stamp: LogTime(stamp), ..entry(b"a") }),
            fits,
            "{kind:?}"
        );
    }
}

#[test]
fn stored_vote_needs_no_further_space() {
    let mut cluster = Cluster::led(config(3));
    cluster[2].set_free_bytes(65);
    for message in [accept(ballot(1, 1), 2, b"a"), accept(ballot(1, 1), 2, b"a"), chosen(2, b"a"), chosen(3, b"b")] {
        cluster.inject(1, 2, message);
    }
    assert_eq!(cluster.receivers("ACCEPTED"), [1, 1]);
    assert_eq!((cluster[2].learner().highest(), cluster[2].free_bytes()), (Slot(2), 65));
}

#[test]
fn leader_subtracts_proposals_from_reported_space() {
    for short in [1, 2] {
        let mut cluster = Cluster::led(config(2));
        let has_exactly = |n1: &Replica, bytes| n1.has_room_at_quorum(bytes) && !n1.has_room_at_quorum(bytes + 1);
        cluster[short].set_free_bytes(1000);
        cluster.commit(1, b"a");
        assert!(has_exactly(&cluster[1], 1000 - 65));
        cluster.propose(1, entry(b"b"));
        assert!(has_exactly(&cluster[1], 1000 - 130));
        cluster.link_up(1, 2);
        cluster.deliver_until_quiet();
        assert!(has_exactly(&cluster[1], 1000 - 130), "a repeated round does not subtract the entry twice");
        assert_eq!(cluster[1].peer_progress()[0].1.chosen_upto, Slot(1));
    }
}

#[test]
fn applied_entry_uses_space_on_each_disk() {
    for small_disks in [[1, 2], [2, 3]] {
        let mut cluster = Cluster::led(config(3));
        for id in small_disks {
            cluster[id].set_free_bytes(1000);
        }
        cluster.run(ms(150));
        assert_eq!(cluster[1].peer_progress()[0].1.free_bytes, 1000);
        cluster[1].use_disk_space(400);
        assert_eq!([600, 601].map(|bytes| cluster[1].has_reported_room(bytes)), [true, false], "{small_disks:?}");
    }
}

#[test]
fn own_disk_decides_until_a_quorum_reports() {
    let mut cluster = Cluster::new(config(3));
    cluster.campaign(1);
    cluster.deliver(&[1, 2, 1]);
    cluster[1].set_free_bytes(1000);
    assert_eq!([1000, 1001].map(|bytes| cluster[1].has_reported_room(bytes)), [true, false]);
}

#[test]
fn silent_voter_reports_no_space() {
    let mut cluster = Cluster::new(config(3));
    cluster.cut_off = vec![3];
    cluster[2].set_free_bytes(1000);
    cluster.skip(LEASE);
    cluster.elect(1);
    cluster.run(ms(150));
    assert!(cluster[1].has_reported_room(500));
    assert!(!cluster[1].has_reported_room(2000));
    assert!(cluster[1].has_room_at_quorum(2000));
}

#[test]
fn reported_space_expires_with_the_election_timeout() {
    let mut cluster = Cluster::led(config(3));
    cluster[2].set_free_bytes(1000);
    cluster.run(ms(150));
    for (cut_off, span, has_room) in [(vec![3], 150, true), (vec![3], 300, false), (vec![], 150, true)] {
        cluster.cut_off = cut_off;
        cluster.run(ms(span));
        assert_eq!(cluster[1].has_reported_room(2000), has_room);
        assert!(cluster[1].has_reported_room(500));
    }
}

#[test]
fn backlogged_node_drops_entries_but_answers_heartbeats() {
    let mut cluster = Cluster::led(Config { backlog_bytes: 1000, ..config(3) });
    cluster.node(2).holds_syncs = true;
    for _ in 0..20 {
        cluster.commit(1, b"abc");
    }
    let vote_bytes = crate::RECORD_BYTES + 3 + size_of::<(u64, DiskClaim)>();
    assert!((1000..1000 + vote_bytes + crate::RECORD_BYTES).contains(&cluster[2].backlog_bytes()));
    cluster.cut_off = vec![3];
    cluster.run(ms(400));
    assert_eq!(cluster.leaders(), [1]);
    cluster.sync(2);
    cluster.run(ms(50));
    assert_eq!(cluster.applied(2), 20);
}

#[test]
fn backlog_counts_records_and_waiting_answers() {
    let mut cluster = Cluster::led(config(3));
    cluster.node(2).holds_syncs = true;
    cluster.inject(1, 2, accept(ballot(1, 1), 1, b"abc"));
    cluster.inject(1, 2, prepare(ballot(1, 1)));
    let claims = 2 * size_of::<(u64, DiskClaim)>() + size_of::<crate::message::AcceptedEntry>();
    assert_eq!(cluster[2].backlog_bytes(), crate::RECORD_BYTES + 3 + claims);
}

#[test]
fn stalled_node_does_not_campaign() {
    let mut cluster = Cluster::led(config(3));
    cluster.node(2).holds_syncs = true;
    cluster.commit(1, b"a");
    cluster.run(ms(290));
    assert!(!cluster[2].is_stalled(cluster.now));
    cluster.skip(ms(10));
    cluster.inject(1, 2, Message::HandOver { ballot: ballot(1, 1) });
    cluster.step(2, Replica::start_pre_vote);
    assert_eq!(cluster[2].role(), Role::Follower);
}

#[test]
fn hanging_leader_names_the_fastest_voter() {
    let mut cluster = Cluster::led(config(3));
    choose_without_leader(&mut cluster);
    choose_without_leader(&mut cluster);
    cluster.skip(ms(1));
    cluster.inject(1, 3, accept(ballot(1, 1), 2, b"a"));
    cluster.deliver_until_quiet();
    assert_eq!(cluster[1].slow_leader(cluster.now + ms(997)), None);
    let slow = SlowLeader { fastest: NodeId(3), lag: ms(1000), hangs: true };
    assert_eq!(cluster[1].slow_leader(cluster.now + ms(998)), Some(slow));
}

#[test]
fn leader_lag_adds_up_until_a_prompt_vote() {
    let mut cluster = Cluster::led(config(3));
    let verdicts = [400, 400, 400, 50, 400].map(|lag_ms| is_slow_after(&mut cluster, lag_ms));
    assert_eq!(verdicts, [false, false, true, false, false]);
    assert_eq!(cluster[1].slow_leader(cluster.now + ms(5000)), None, "no vote is missing");
}

#[test]
fn announced_pause_is_no_disk_lag() {
    let mut cluster = Cluster::led(config(3));
    cluster.step(1, |replica, now, out| replica.announce_pause(now, ms(2000), out));
    assert!(!is_slow_after(&mut cluster, 2000));
    assert!(!is_slow_after(&mut cluster, 400));
}

#[test]
fn resend_does_not_grow_a_full_backlog() {
    let mut cluster = Cluster::led(Config { backlog_bytes: 100, ..config(3) });
    cluster.node(1).holds_syncs = true;
    cluster.propose(1, entry(b"a"));
    let before = cluster[1].backlog_bytes();
    cluster.run_alone(1, ms(200));
    assert_eq!(cluster[1].backlog_bytes(), before);
}

#[test]
fn repeated_own_vote_does_not_reset_the_lag() {
    let mut cluster = Cluster::led(config(3));
    cluster.commit(1, b"a");
    choose_without_leader(&mut cluster);
    cluster.skip(ms(1000));
    cluster.step(1, |replica, now, out| replica.on_own_vote(now, ballot(1, 1), Slot(1), out));
    assert!(cluster[1].slow_leader(cluster.now).is_some());
    cluster.sync(1);
    assert_eq!(cluster[1].slow_leader(cluster.now), None);
}
