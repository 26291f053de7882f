//! Nodes that fetch missing entries or a snapshot.

use super::*;

/// A cluster in which n3 has missed three chosen entries, and does not know it yet.
fn n3_behind(config: Config) -> Cluster {
    let mut cluster = Cluster::led(config);
    cluster.cut_off = vec![3];
    for body in [b"abc", b"def", b"ghi"] {
        cluster.commit(1, body);
    }
    cluster.cut_off.clear();
    cluster
}

/// A cluster in which n3 has just asked n1 for the three entries that it has missed.
fn n3_fetching(config: Config) -> Cluster {
    let mut cluster = n3_behind(config);
    cluster.step(1, Replica::begin_round);
    cluster.deliver(&[1, 3]);
    cluster
}

#[test]
fn entries_are_fetched_from_memory_or_disk() {
    for (cache_bytes, in_first_answer) in [(100, 2), (0, 3)] {
        let mut cluster = n3_fetching(Config { cache_bytes, part_bytes: 6, ..config(3) });
        assert_eq!(cluster.logged(3, "catches up from n1, slots=1..3"), 1);
        cluster.deliver(&[3, 1, 3]);
        assert_eq!(cluster.applied(3), in_first_answer);
        cluster.deliver_until_quiet();
        cluster.restart(3);
        assert_eq!(cluster.applied(3), 3);
    }
}

#[test]
fn fetch_of_unknown_slots_gets_an_empty_answer() {
    let mut cluster = n3_behind(config(3));
    for from in [Slot(0), Slot(4)] {
        let mut out = Outbox::default();
        cluster[1].on_fetch(NodeId(3), from, Slot(9), &mut out);
        let message = Message::Chosen { first: from, entries: Vec::new(), chosen_upto: Slot(3) };
        assert_eq!(Vec::from_iter(out.drain()), [Output::Send { to: NodeId(3), message }]);
    }
}

#[test]
fn fetch_rotates_through_silent_peers() {
    let mut cluster = n3_fetching(config(4));
    assert_eq!(cluster.timer(3, "catch_up"), Some(ms(300)));
    cluster.run_alone(3, ms(2_399));
    assert_eq!(cluster.receivers("FETCH"), [1], "the leader's heartbeats may wait behind its answer");
    cluster.run_alone(3, ms(1 + 2_400 + 4_800));
    assert_eq!(cluster.receivers("FETCH"), [2, 4, 1]);
    assert_eq!(cluster.timer(3, "catch_up"), Some(ms(9_600)), "a request waits as long as all before it");
    cluster.link_up(3, 1);
    assert_eq!(cluster.receivers("FETCH"), [1], "the answer may have been lost with the old link");
}

#[test]
fn raised_timeout_does_not_multiply_the_wait_for_a_silent_peer() {
    let mut cluster = n3_fetching(config(3));
    cluster.step(3, |replica, now, _| {
        for silence_ms in [400, 800, 1_200] {
            replica.election.timeout.on_ballot(now + ms(silence_ms));
        }
    });
    assert_eq!(cluster[3].election().timeout(), ms(2_700));

    cluster.run_alone(3, ms(2_400));
    assert_eq!(cluster.receivers("FETCH"), [1, 2]);
}

#[test]
fn fetch_leaves_a_leader_that_sends_only_heartbeats() {
    let mut cluster = n3_fetching(config(3));
    cluster.network.clear();
    cluster.run(ms(290));
    assert_eq!(cluster.applied(3), 0);
    cluster.run(ms(10));
    assert_eq!(cluster.applied(3), 3);
}

/// The sync ends before the next heartbeat, so no watermark meets the full backlog.
#[test]
fn answer_dropped_for_the_backlog_is_fetched_again_at_once() {
    let mut cluster = n3_fetching(Config { backlog_bytes: 100, ..config(3) });
    cluster.node(3).holds_syncs = true;
    cluster.inject(1, 3, accept(ballot(1, 1), 4, &[0; 100]));
    cluster.deliver(&[3, 1, 3]);
    assert_eq!(cluster.applied(3), 0);

    cluster.node(3).holds_syncs = false;
    cluster.sync(3);
    cluster.run(ms(50));
    assert!(cluster.applied(3) >= 3);
}

/// A cluster in which n4 has learned from n1 that it is a member, and has asked it for entries.
fn n4_joining() -> Cluster {
    let mut cluster = Cluster::led(Config { alpha: 2, ..config(3) });
    cluster.cut_off = vec![4];
    cluster.propose_members(1, &[1, 2, 3], &[4]);
    cluster.run(ms(100));
    cluster.cut_off.clear();
    cluster.announce(1, 4, true);
    cluster
}

#[test]
fn joining_node_waits_for_a_slow_answer() {
    let mut cluster = n4_joining();
    cluster.run_alone(4, ms(2_000));
    assert_eq!(cluster.receivers("FETCH"), [1]);
}

#[test]
fn joining_node_leaves_a_peer_that_sends_only_announcements() {
    for (announcer, asked) in [(1, vec![1, 2]), (2, vec![1])] {
        let mut cluster = n4_joining();
        cluster.run_alone(4, ms(290));
        cluster.announce(announcer, 4, false);
        cluster.run_alone(4, ms(10));
        assert_eq!(cluster.receivers("FETCH"), asked, "n{announcer} is heard");
    }
}

#[test]
fn only_a_learner_drops_pushed_entries_after_a_gap() {
    for (id, keeps_second) in [(3, true), (4, false)] {
        let mut cluster = n4_joining();
        cluster.run(ms(100));
        cluster[id].set_thresholds(Thresholds { ahead_bytes: 1, ..Thresholds::REAL });
        let gap = cluster.applied(id) + 1;
        cluster.cut_off = vec![id];
        for body in [b"a", b"b", b"c"] {
            cluster.commit(1, body);
        }
        cluster.cut_off.clear();

        cluster.inject(1, id, chosen(gap + 1, b"b"));
        cluster.inject(1, id, chosen(gap + 2, b"c"));
        assert_eq!(cluster[id].learner().knows(Slot(gap + 2)), keeps_second, "n{id}");

        cluster[id].catch_up.close_requests();
        cluster.inject(1, id, chosen(gap, b"a"));
        assert!(cluster.applied(id) > gap, "n{id} takes the entry that closes the gap, although it has not asked");
    }
}

#[test]
fn fetch_leaves_a_dead_peer_at_once() {
    for (dead, wait_ms) in [(1, 0), (2, 300)] {
        let mut cluster = n3_fetching(config(3));
        cluster.step(3, |replica, now, out| replica.on_died(now, NodeId(dead), out));
        assert_eq!(cluster.timer(3, "catch_up"), Some(ms(wait_ms)), "n{dead} has died");
    }
}

#[test]
fn lowered_cache_drops_entries() {
    let mut cluster = n3_behind(config(3));
    cluster[1].set_cache_bytes(6);
    cluster.commit(1, b"jkl");
    assert_eq!([1, 2].map(|id| cluster[id].learner().cached_bytes()), [6, 12]);
}

#[test]
fn answer_reveals_further_chosen_slots() {
    let mut cluster = n3_behind(config(3));
    cluster.inject(3, 1, Message::Fetch { from: Slot(1), to: Slot(1) });
    cluster.deliver_until_quiet();
    assert_eq!(cluster.applied(3), 3);
}

#[test]
fn new_leader_fetches_the_chosen_prefix() {
    let mut cluster = n3_behind(config(3));
    cluster.cut_off = vec![1];
    cluster.elect(3);
    assert_eq!((cluster.applied(3), cluster.logged(3, "recovered=0")), (3, 1));
    assert_eq!(cluster.timer(1, "fetch_mark"), None);
    cluster.run(ms(400));
    assert_eq!(cluster[3].role(), Role::Leader(ballot(2, 3)));
}

#[test]
fn leader_steps_aside_if_its_fetch_fails() {
    let mut cluster = n3_behind(config(3));
    cluster.campaign(3);
    cluster.deliver(&[3, 2, 3]);
    cluster.take("FETCH");
    cluster.run(ms(300));
    assert_eq!((cluster.leaders(), cluster[3].used()), (vec![1], ballot(2, 3)));
}

#[test]
fn leader_does_not_step_aside_for_a_follower_that_is_behind() {
    let mut cluster = Cluster::led(config(5));
    cluster.cut_off = vec![3, 4];
    cluster.commit(1, b"abc");
    cluster.cut_off = vec![1, 5];
    cluster[4].set_free_bytes(0);
    cluster.campaign(3);
    cluster.deliver(&[3, 4, 3, 2, 3]);
    cluster.take("FETCH");
    cluster.run(ms(290));
    cluster[3].note_stalled(NodeId(2), true);
    cluster.run(ms(10));
    assert_eq!(cluster[3].used(), ballot(3, 3));
}

#[test]
fn leader_repeats_phase_1_if_its_fetch_fails() {
    let mut cluster = n3_behind(config(3));
    cluster.campaign(3);
    cluster.deliver(&[3, 2, 3]);
    cluster.take("FETCH");
    cluster.run(ms(290));
    assert_eq!(cluster[3].used(), ballot(2, 3));
    cluster.step(3, |replica, _, _| [1, 2].map(|id| replica.note_stalled(NodeId(id), true))); // no successor
    cluster.run(ms(10));
    assert_eq!(cluster[3].used(), ballot(3, 3));
}

#[test]
fn entry_chosen_by_a_rival_deposes_the_leader() {
    for (slot, body, leads) in [(1, b"a", true), (1, b"b", false), (2, b"b", false)] {
        let mut cluster = Cluster::led(config(3));
        cluster.propose(1, entry(b"a"));
        cluster.inject(2, 1, chosen(slot, body));
        assert_eq!(cluster.leaders() == [1], leads);
        assert!(!cluster[1].learner().knows(Slot(slot)));
    }
}

#[test]
fn node_does_not_campaign_while_installing() {
    let mut cluster = n3_fetching(config(3));
    assert!(!cluster.step(3, |replica, now, out| replica.begin_install(now, NodeId(2), out)), "n2 was not asked");
    assert!(cluster.step(3, |replica, now, out| replica.begin_install(now, NodeId(1), out)));
    cluster.network.clear();
    cluster.inject(1, 3, Message::HandOver { ballot: ballot(1, 1) });
    cluster.step(3, |replica, now, out| replica.set_duel(now, true, out));
    cluster.run_alone(3, ms(700));
    assert!(cluster.network.is_empty());
    cluster.step(3, |replica, now, _| replica.end_install(now, Some(NodeId(1))));
    cluster.tick(3);
    assert_eq!(cluster.receivers("FETCH"), [2]);
}

#[test]
#[should_panic(expected = "no-leader-while-installing")]
fn leading_while_installing_panics() {
    let mut cluster = n3_fetching(config(3));
    cluster.step(3, |replica, now, out| replica.begin_install(now, NodeId(1), out));
    cluster.elect(3);
}

#[test]
fn watermark_proves_all_votes_after_a_gap() {
    let mut cluster = n3_behind(config(3));
    cluster.propose(1, entry(b"a"));
    cluster.propose(1, entry(b"b"));
    cluster.deliver(&[1, 2, 1]);
    cluster.step(1, Replica::begin_round);
    cluster.deliver(&[1, 3]);
    assert_eq!(cluster[3].learner().chosen_after_gap(Slot(1)).count(), 2);
    assert_eq!(cluster.take("FETCH")[0].message.last_slot(), Some(Slot(3)));
}

#[test]
fn leader_does_not_fetch_its_open_slots() {
    let mut cluster = Cluster::led(config(3));
    cluster.propose(1, entry(b"lost"));
    cluster.network.clear();
    cluster.propose(1, entry(b"b"));
    cluster.deliver(&[1, 2, 1]);
    assert_eq!((cluster[1].learner().highest(), cluster.receivers("FETCH")), (Slot(2), vec![]));
}

#[test]
fn snapshot_closes_a_gap() {
    let mut cluster = Cluster::led(config(3));
    cluster.inject(1, 2, chosen(4, b"a"));
    cluster[2].skip_to(Slot(3), LogTime(0));
    assert!(cluster[2].has_to_apply());
    assert_eq!(
        cluster[2].hard_state(),
        Some(HardState { promised: ballot(1, 1), used: Ballot::ZERO, chosen_upto: Slot(4) })
    );
}

/// A cluster in which n3 has missed 40 entries, of which four fit one answer. It has received the first answer, after
/// a round trip of 100 ms.
fn n3_fetching_from_afar(ahead_bytes: usize) -> Cluster {
    n3_fetching_over(ms(100), Duration::ZERO, ahead_bytes)
}

/// As [`n3_fetching_from_afar`], over any link. Heartbeats arrive until the answer's `transmission` begins.
fn n3_fetching_over(round_trip: Duration, transmission: Duration, ahead_bytes: usize) -> Cluster {
    let mut cluster = Cluster::led(Config { part_bytes: 4_000, ..config(3) });
    cluster[3].set_thresholds(Thresholds { ahead_bytes, ..Thresholds::REAL });
    cluster.cut_off = vec![3];
    for _ in 0..40 {
        cluster.commit(1, &[0; 900]);
    }
    cluster.cut_off.clear();
    cluster.step(1, Replica::begin_round);
    cluster.deliver(&[1, 3]);

    cluster.skip(round_trip);
    cluster.step(1, Replica::begin_round);
    cluster.deliver(&[1, 3]);
    cluster.skip(transmission);
    cluster.deliver(&[3, 1, 3]);
    cluster
}

/// Takes the requests that are under way, and returns the first and last slot of each.
fn take_fetches(cluster: &mut Cluster) -> Vec<(u64, u64)> {
    let slots = |message| match message {
        Message::Fetch { from, to } => (from.0, to.0),
        other => panic!("{other}"),
    };
    cluster.take("FETCH").into_iter().map(|packet| slots(packet.message)).collect()
}

#[test]
fn long_link_gets_several_requests() {
    let mut cluster = n3_fetching_from_afar(1 << 20);
    assert_eq!(take_fetches(&mut cluster), [(5, 7)]);
    cluster.run_alone(3, ms(50));
    assert_eq!(take_fetches(&mut cluster), [(8, 10)], "the second one follows after half a round trip");
}

#[test]
fn thin_link_gets_one_request() {
    for (transmission_ms, requests) in [(99, 2), (100, 1)] {
        let mut cluster = n3_fetching_over(Duration::ZERO, ms(transmission_ms), 1 << 20);
        cluster.run_alone(3, ms(150));
        assert_eq!(take_fetches(&mut cluster).len(), requests, "heartbeats were held up for {transmission_ms} ms");
    }
}

#[test]
fn known_slot_is_not_requested() {
    let mut cluster = n3_fetching_from_afar(1 << 20);
    cluster.inject(1, 3, chosen(8, &[0; 900]));
    cluster.run_alone(3, ms(50));
    assert_eq!(take_fetches(&mut cluster), [(5, 7), (9, 11)]);
}

#[test]
fn dropped_or_cut_answer_is_requested_again() {
    let mut cluster = n3_fetching_from_afar(1 << 20);
    cluster.run_alone(3, ms(50));
    cluster.network.clear();
    cluster.inject(1, 3, chosen(8, &[0; 900]));
    assert_eq!(take_fetches(&mut cluster), [(5, 7)]);
    cluster.inject(3, 1, Message::Fetch { from: Slot(5), to: Slot(7) });
    cluster.deliver(&[3, 1, 3]);
    assert_eq!(take_fetches(&mut cluster), [(9, 40)]);
}

#[test]
fn entries_after_a_gap_limit_the_requests() {
    for (ahead_bytes, requests) in [(450, vec![(5, 7)]), (451, vec![(5, 7), (8, 10)])] {
        let mut cluster = n3_fetching_from_afar(ahead_bytes);
        cluster.inject(1, 3, chosen(30, &[0; 900]));
        cluster.run_alone(3, ms(50));
        assert_eq!(take_fetches(&mut cluster), requests);

        cluster.link_up(3, 1);
        assert_eq!(take_fetches(&mut cluster), [(5, 29)], "the first missing slot is always requested");
    }
}

#[test]
fn request_ends_before_the_next_open_one() {
    let mut cluster = n3_fetching_from_afar(1 << 20);
    cluster.run_alone(3, ms(50));
    cluster.network.clear();
    cluster.inject(1, 3, chosen(5, &[0; 900]));
    cluster.run_alone(3, ms(50));
    assert_eq!(take_fetches(&mut cluster), [(6, 7)]);
}

/// A cluster in which n3 has asked n1 for nine bytes of entries, and n1 takes `ahead_bytes` for what a member can keep.
fn n1_asked(ahead_bytes: usize) -> Cluster {
    let mut cluster = n3_fetching(config(3));
    cluster[1].set_thresholds(Thresholds { ahead_bytes, ..Thresholds::REAL });
    cluster.deliver(&[3, 1]);
    cluster.network.clear();
    cluster
}

/// A short answer shows that the end is near. It has less than a quarter of `part_bytes`, so here less than 1,000 bytes.
/// An entry counts as its body plus the 64 bytes of its record.
#[test]
fn last_entries_are_requested_from_the_leader() {
    for (body, next_peer) in [(&[0; 935][..], 1), (&[0; 936][..], 2)] {
        let mut cluster = Cluster::led(Config { part_bytes: 4_000, ..config(3) });
        cluster.cut_off = vec![3];
        for _ in 0..3 {
            cluster.commit(1, body);
        }
        cluster.cut_off.clear();
        cluster.step(1, Replica::begin_round);
        cluster.deliver(&[1, 3]);
        cluster.run_alone(3, ms(2_400));
        assert_eq!(cluster.receivers("FETCH"), [1, 2]);

        cluster.network.clear();
        cluster.step(1, Replica::begin_round);
        cluster.deliver(&[1, 3]);
        cluster.inject(2, 3, chosen(1, body));
        assert_eq!(cluster.receivers("FETCH"), [next_peer], "after {} bytes", body.len());
    }
}

#[test]
fn leader_knows_which_follower_has_answered_a_later_round() {
    let mut cluster = Cluster::led(config(3));
    cluster.commit(1, b"a");
    cluster.cut_off = vec![3];
    cluster.commit(1, b"b");
    let [(_, near), (_, cut_off)] = cluster[1].peer_progress()[..] else { panic!("both have answered") };
    assert!(near.round > cut_off.round);
}

#[test]
fn far_behind_voter_gets_no_new_entries() {
    for (ahead_bytes, receivers) in [(8, vec![2]), (9, vec![2, 3])] {
        let mut cluster = n1_asked(ahead_bytes);
        cluster.propose(1, entry(b"a"));
        assert_eq!(cluster.receivers("ACCEPT"), receivers);
    }
}

/// n3 answers nothing meanwhile, because the leader's heartbeats wait behind the entries that it has requested.
#[test]
fn far_behind_voter_gets_new_entries_once_no_other_quorum_is_heard() {
    for (cut_off, copies) in [(vec![3], 0), (vec![2, 3], 1)] {
        let mut cluster = n1_asked(8);
        let accepts_for_n3 = |cluster: &mut Cluster| cluster.receivers("ACCEPT").iter().filter(|id| **id == 3).count();
        cluster.cut_off = cut_off;
        cluster.run(ms(90));

        cluster.cut_off.clear();
        cluster.propose(1, entry(b"a"));
        assert_eq!(accepts_for_n3(&mut cluster), 0, "n2 has not been silent for two heartbeats");
        cluster.run_alone(1, ms(10));
        assert_eq!(accepts_for_n3(&mut cluster), copies, "the open slot");
        cluster.propose(1, entry(b"b"));
        assert_eq!(accepts_for_n3(&mut cluster), copies, "a new slot");
    }
}

/// n2 answers heartbeats, but its disk hangs.
#[test]
fn far_behind_voter_gets_new_entries_once_a_slot_waits_for_it() {
    let mut cluster = n1_asked(8);
    cluster.node(2).holds_syncs = true;
    cluster.propose(1, entry(b"jkl")); // as large as the others, so that the FETCH below shows n3 as far behind again
    cluster.run(ms(110));
    assert_eq!(cluster.applied(1), 4);

    cluster.step(1, |replica, _, out| replica.on_fetch(NodeId(3), Slot(1), Slot(3), out));
    cluster.commit(1, b"b");
    assert_eq!(cluster.applied(1), 5, "only the first entry waits for a retry");
}

/// n2 stands still while no slot is open, and then votes again.
#[test]
fn far_behind_voter_is_spared_again_once_a_slot_is_chosen_without_it() {
    let mut cluster = n1_asked(8);
    cluster.cut_off = vec![2, 3];
    cluster.run(ms(110));
    assert!(!cluster[1].is_spared(NodeId(3)));

    cluster.cut_off = vec![3];
    cluster.commit(1, b"a");
    cluster.cut_off.clear();
    cluster.propose(1, entry(b"b"));
    assert_eq!(cluster.receivers("ACCEPT"), [2]);
}

#[test]
fn entries_count_as_unapplied_until_they_are_applied_or_in_a_snapshot() {
    let mut learner = Learner::new(Slot::ZERO, 100, Rules::KEPT);
    for (slot, body) in [(1, &b"a"[..]), (2, b"bc"), (3, b"defg"), (5, b"after the gap")] {
        learner.learn(Slot(slot), &entry(body));
    }
    assert_eq!(learner.unapplied_bytes(), 7);
    learner.next_to_apply();
    assert_eq!((learner.unapplied_bytes(), learner.cached_bytes()), (6, 1));
    learner.skip_to(Slot(2), LogTime::default());
    assert_eq!((learner.unapplied_bytes(), learner.cached_bytes()), (4, 0));

    let mut careless = Learner::new(Slot::ZERO, 100, Rules { apply_without_holes: false, ..Rules::KEPT });
    careless.learn(Slot(2), &entry(b"bc"));
    careless.next_to_apply();
    careless.learn(Slot(1), &entry(b"a"));
    assert_eq!(careless.unapplied_bytes(), 0);
}
