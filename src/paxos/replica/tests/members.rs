//! Changes of the members.

use super::*;
use crate::Announcement;

/// With this α, a configuration that is proposed in slot 1 begins with slot 4.
fn small_window() -> Config {
    Config { alpha: 2, ..config(3) }
}

/// n1 changes the members, and tells all nodes that it can reach.
fn change(cluster: &mut Cluster, voters: &[u16], learners: &[u16]) {
    cluster.propose_members(1, voters, learners);
    cluster.deliver_until_quiet();
    for id in cluster.ids() {
        cluster.announce(1, id, true);
    }
    cluster.deliver_until_quiet();
}

#[test]
fn recovered_voter_helps_to_replace_a_dead_one() {
    let mut cluster = Cluster::led(small_window());
    cluster.lose_state(2, 0);
    cluster.deliver_until_quiet();
    cluster.cut_off = vec![3];
    change(&mut cluster, &[1, 2, 4], &[]);
    assert_eq!(cluster.logged(4, "switches to configuration 2 from slot 4: voters n1 n2 n4"), 1);
    assert_eq!(cluster[1].leader().unwrap().to_string(), "2:1.1");
    cluster.commit(1, b"a");
    assert_eq!([1, 2, 4].map(|id| cluster.applied(id)), [4; 3]);
}

#[test]
fn switch_writes_the_watermark() {
    let mut cluster = Cluster::led(small_window());
    change(&mut cluster, &[1, 2], &[3]);
    assert_eq!([1, 2].map(|id| cluster.node(id).durable.learner().chosen_upto()), [Slot(3); 2]);
}

#[test]
fn removed_leader_is_replaced_at_once() {
    let mut cluster = Cluster::led(Config { read_lease_ppm: Some(200), ..small_window() });
    change(&mut cluster, &[2, 3], &[]);
    assert_eq!((cluster[1].role(), cluster[1].is_voting()), (Role::Follower, false));
    cluster.run(ms(30));
    assert_eq!(cluster.leaders().len(), 1);
}

#[test]
fn learner_receives_entries_without_voting() {
    let mut cluster = Cluster::led(small_window());
    change(&mut cluster, &[1, 2], &[3]);
    cluster.propose(1, entry(b"a"));
    cluster.deliver_until_quiet();
    assert_eq!((cluster.applied(3), cluster[3].is_voting()), (4, false));
    for peer in [2, 3, 4] {
        cluster.link_up(1, peer);
    }
    assert_eq!(cluster.receivers("HEARTBEAT"), [2, 3]);
    cluster.inject(1, 3, chosen(6, b"c"));
    assert_eq!(cluster.receivers("FETCH"), [1]);
    cluster.run_alone(3, ms(700));
    assert_eq!((cluster[3].leader(), cluster.receivers("PREVOTE")), (None, vec![]));
}

#[test]
fn learner_keeps_few_entries_after_a_gap() {
    let mut cluster = Cluster::led(small_window());
    change(&mut cluster, &[1, 2], &[3]);
    cluster[3].set_thresholds(Thresholds { ahead_bytes: 2, ..Thresholds::REAL });
    for slot in 6..=8 {
        cluster.inject(1, 3, chosen(slot, b"c"));
    }
    assert_eq!([6, 7, 8].map(|slot| cluster[3].learner().knows(Slot(slot))), [true, true, false]);
}

#[test]
fn leader_confirms_no_read_beyond_the_window() {
    let mut cluster = Cluster::led(small_window());
    for (has_window, confirms) in [(true, true), (false, true), (false, false)] {
        cluster.propose(1, entry(b"a"));
        assert_eq!(cluster[1].has_window(), has_window);
        assert_eq!(cluster.step(1, Replica::begin_read_round).is_some(), confirms);
    }
    assert_eq!(cluster.receivers("ACCEPT"), [2, 3, 2, 3]);
}

#[test]
fn leader_confirms_no_read_after_the_last_slot() {
    let mut cluster = Cluster::led(Config { read_lease_ppm: Some(200), ..small_window() });
    let confirmation = cluster[2].confirmation().unwrap();
    cluster.propose_members(1, &[1, 2], &[]);
    cluster.deliver(&[1, 2, 1]);
    assert_eq!((cluster.step(1, Replica::begin_read_round), cluster[1].lease_left()), (None, None));
    assert!(!cluster[1].is_confirmed_by(NodeId(2), &confirmation));
    cluster.deliver(&[1, 2, 1]);
    cluster.take("PREPARE");
    cluster.deliver_until_quiet();
    assert_eq!((cluster[2].leader(), cluster[2].confirmation()), (Some(ballot(1, 1)), None));
}

#[test]
fn peer_that_has_just_switched_gets_a_resend() {
    let mut cluster = Cluster::led(small_window());
    change(&mut cluster, &[1, 2], &[]);
    for is_new in [false, true] {
        cluster.announce(2, 1, is_new);
        assert_eq!(cluster.take("HEARTBEAT").len(), usize::from(is_new));
    }
}

#[test]
fn lagging_node_fetches_from_the_new_members() {
    let mut cluster = Cluster::led(small_window());
    cluster.cut_off = vec![3];
    change(&mut cluster, &[1, 2, 4], &[]);
    cluster.cut_off.clear();
    cluster.inject(1, 3, chosen(3, b"noop"));
    cluster.announce(4, 3, true);
    cluster.announce(2, 3, true);
    assert_eq!(cluster.receivers("FETCH"), [1, 4], "n4 replaces a source that may be gone, but n2 does not replace n4");
}

#[test]
fn switch_abandons_an_unsynced_recovery() {
    let mut cluster = Cluster::led(small_window());
    cluster.propose_members(1, &[1, 2, 3], &[]);
    let proposal = cluster.take("ACCEPT");
    cluster.lose_state(3, 0);
    cluster.node(3).holds_syncs = true;
    cluster.deliver_until_quiet();
    assert_eq!(cluster[3].recovered_in(), Some(1));
    cluster.network = proposal;
    cluster.deliver_until_quiet();
    assert_eq!((cluster[3].recovered_in(), cluster[3].is_voting()), (Some(2), false));
    cluster.sync(3);
    assert_eq!((cluster[3].is_voting(), cluster.logged(3, "votes again")), (true, 1));
}

#[test]
fn ballot_of_a_later_configuration_stops_votes() {
    let mut cluster = Cluster::new(config(3));
    cluster[1].recover(Write::Promised(Ballot::below_config(2)));
    assert!(!cluster[1].is_voting());
}

#[test]
fn founders_replace_the_configured_voters() {
    let mut cluster = Cluster::new(config(3));
    for id in [1, 4] {
        cluster[id].set_founders(vec![NodeId(2), NodeId(4)]);
        assert_eq!(cluster[id].is_voting(), id == 4);
        assert_eq!(cluster[id].membership().to_string(), "config 1: n2 n4");
    }
}

#[test]
fn recovery_messages_belong_to_one_configuration() {
    let mut cluster = Cluster::led(small_window());
    cluster.lose_state(3, 0);
    cluster.deliver(&[3, 1]);
    let delayed = std::mem::take(&mut cluster.network);
    assert_eq!(Vec::from_iter(delayed.iter().map(|packet| packet.message.config())), [Some(1); 2]);
    // After the switch, n2 has promised nothing in the new configuration.
    cluster.propose_members(1, &[2, 3], &[]);
    cluster.deliver_until_quiet();
    cluster.lose_state(3, usize::MAX);
    cluster.deliver_until_quiet();
    assert_eq!((cluster[3].recovered_in(), cluster[3].promised()), (Some(2), ballot(1, 1)));
}

#[test]
fn waiting_votes_survive_a_switch() {
    let mut cluster = Cluster::led(small_window());
    cluster.node(3).holds_syncs = true;
    change(&mut cluster, &[1, 2, 3], &[]);
    cluster.sync(3);
    assert_eq!(cluster.receivers("ACCEPTED"), [1]);
}

#[test]
fn leader_with_all_old_slots_ignores_an_announcement() {
    let mut cluster = Cluster::led(small_window());
    cluster.commit(1, b"a");
    for (first, leads) in [(Slot(2), true), (Slot(3), false)] {
        let ahead = Announcement { number: 2, first, ..Announcement::default() };
        cluster.step(1, |replica, now, out| replica.on_announcement(now, NodeId(2), &ahead, true, out));
        assert_eq!(cluster.leaders() == [1], leads);
    }
}
