//! Nodes that lose their durable state, and nodes whose applied state is wrong.

use super::*;
use crate::recovery::{Stage, View};

const SECOND_INCARNATION: Incarnation = Incarnation { generation: 2, token: 0 };

/// Five voters. In `slot`, n1 has voted for x at 1.1, and n2 for y at 2.2. Then n3, n4 and n5 chose x at 3.3. Only n3 and
/// n4 know that it is chosen. The first record of n5 is a vote for x at 1.1. Earlier slots are still open.
fn chosen_at_third_ballot(slot: u64) -> Cluster {
    let mut cluster = Cluster::new(config(5));
    for (leader, promisers, body) in [(1, [2, 3], b"x"), (2, [3, 4], b"y")] {
        cluster.campaign(leader);
        for peer in promisers {
            cluster.deliver(&[leader, peer, leader]);
        }
        for _ in 0..slot {
            cluster.propose(leader, entry(body));
        }
    }
    cluster.inject(1, 5, accept(ballot(1, 1), slot, b"x"));
    cluster.network.clear();
    cluster.campaign(3);
    cluster.deliver(&[3, 1, 3, 4, 3]);
    cluster.network.retain(|packet| packet.to > 3 && packet.message.slot() == Some(Slot(slot)));
    cluster.deliver_until_quiet();
    assert!(cluster[3].learner().knows(Slot(slot)));
    cluster.inject(3, 4, chosen(slot, b"x"));
    cluster
}

/// The recovering node has the chosen entry on disk, but only at 1.1: as a copy, or as a vote that it has not lost. If
/// it forgot that the entry is chosen, y would have the highest ballot in the next phase 1.
#[test]
fn chosen_entry_survives_restart_after_recovery() {
    for (slot, records_kept) in [(1, 0), (1, 1), (2, 0), (2, 1)] {
        println!("slot {slot}, {records_kept} records kept");
        let mut cluster = chosen_at_third_ballot(slot);
        cluster.cut_off = vec![2];
        cluster.lose_state(5, records_kept);
        cluster.deliver_until_quiet();
        cluster.restart(5);
        cluster.cut_off = vec![3, 4];
        cluster.elect(5);
        assert_eq!(cluster[5].learner().entry(Slot(slot)), Some(&entry(b"x")));
    }
}

#[test]
fn recovery_ends_only_with_space_for_chosen_entries() {
    let mut cluster = chosen_at_third_ballot(2);
    cluster.lose_state(5, 0);
    cluster.inject(3, 5, chosen(2, b"x"));
    cluster[5].set_free_bytes(129); // a record takes 65 bytes, so only the copy of slot 1 fits
    cluster.deliver_until_quiet();
    assert_eq!(cluster[5].recovery().unwrap().stage, Stage::Learning { upto: Slot(0) });
    cluster.step(5, |replica, _, _| replica.set_free_bytes(65));
    assert!(cluster[5].is_voting());
}

#[test]
fn copied_votes_survive_every_restart() {
    let mut cluster = Cluster::led(config(3));
    cluster.commit(1, b"a");
    cluster.propose(1, entry(b"b"));
    cluster.network.clear();
    cluster.lose_state(3, 0);
    cluster.deliver_until_quiet();
    assert_eq!(cluster.logged(3, "promised=1.1 copied=1"), 1);
    let copy = Some(Write::Copied { slot: Slot(2), ballot: ballot(1, 1), entry: entry(b"b") });
    assert_eq!(cluster[3].record_of(Slot(2)), copy);
    cluster.fail_acceptor(3);
    cluster.restart_acceptor(3);
    assert_eq!(cluster[3].record_of(Slot(2)), copy);
    for source in ["log", "checkpoint"] {
        cluster.restart(3);
        assert_eq!(cluster[3].record_of(Slot(2)), copy, "from the {source}");
        assert!(cluster[3].is_voting());
        cluster.compact(3);
    }
    assert_eq!(cluster.applied(3), 1);
}

#[test]
fn recovery_passes_all_stages_before_voting() {
    let mut cluster = Cluster::led(config(3));
    cluster.commit(1, b"a");
    cluster.lose_state(3, 0);
    cluster.node(3).holds_syncs = true;
    cluster.deliver(&[3, 1, 3]);
    assert_eq!(cluster[3].recovery(), Some(View { stage: Stage::Asking, answered: vec![NodeId(1)], needed: 2 }));
    cluster.deliver(&[3, 2, 3]);
    assert_eq!(cluster[3].recovery().unwrap().stage, Stage::Learning { upto: Slot(1) });
    assert_eq!((cluster[3].recovered_in(), cluster[3].promised()), (None, ballot(1, 1)));
    cluster.deliver_until_quiet();
    assert_eq!((cluster[3].recovered_in(), cluster[3].is_voting()), (Some(1), false));
    cluster.sync(3);
    assert!(cluster[3].is_voting());
}

#[test]
fn recovery_asks_silent_peers_again() {
    let mut cluster = Cluster::led(config(3));
    cluster.lose_state(3, 0);
    cluster.deliver(&[3, 1, 3]);
    cluster.network.clear();
    for attempt in [2, 3] {
        cluster.run_alone(3, ms(299));
        cluster.step(3, Replica::on_deadline);
        assert_eq!(cluster.receivers("RECOVER"), []);
        cluster.run_alone(3, ms(1));
        assert_eq!(
            cluster.network[0].message.to_string(),
            format!("RECOVER generation=2 attempt={attempt} from_slot=1")
        );
        assert_eq!(cluster.receivers("RECOVER"), [2]);
    }
}

#[test]
fn answers_to_an_earlier_recovery_are_ignored() {
    let mut cluster = Cluster::led(config(3));
    cluster.lose_state(3, 0);
    cluster.deliver(&[3, 1]);
    cluster.skip(ms(1));
    cluster.restart(3);
    cluster.deliver(&[1, 3]);
    assert_eq!(cluster[3].recovery().unwrap().answered, []);
}

#[test]
fn recovering_node_is_no_witness() {
    for recover_from_the_whole in [true, false] {
        let mut cluster = Cluster::led(Config { rules: Rules { recover_from_the_whole, ..Rules::KEPT }, ..config(3) });
        cluster.lose_state(2, 0);
        cluster.lose_state(3, 0);
        let request = cluster.network[0].message.clone();
        cluster.inject(2, 4, request);
        assert_eq!(cluster.receivers("RECOVER_ANSWER"), [], "n4 is not a voter");
        cluster.deliver_until_quiet();
        assert_eq!(cluster[3].is_voting(), !recover_from_the_whole);
    }
}

#[test]
fn witness_that_loses_its_state_is_dropped() {
    let mut cluster = Cluster::led(config(5));
    cluster.lose_state(3, 0);
    cluster.deliver(&[3, 1, 3, 2, 3]);
    cluster[3].expect(NodeId(2), 2);
    assert_eq!(cluster[3].recovery().unwrap().answered, [NodeId(1)]);
}

#[test]
fn recovery_waits_for_disk_space() {
    let mut cluster = Cluster::led(config(3));
    cluster.propose(1, entry(b"a"));
    cluster.network.clear();
    cluster.lose_state(3, 0);
    cluster[3].set_free_bytes(64);
    cluster.deliver_until_quiet();
    assert!(!cluster[3].is_voting());
    cluster[3].set_free_bytes(65);
    assert_eq!(cluster[3].left_bytes(), 65);
    cluster.run_alone(3, ms(300));
    assert_eq!((cluster[3].is_voting(), cluster[3].left_bytes()), (true, 0));
}

#[test]
fn promise_of_a_lost_incarnation_is_dropped() {
    for arrives_late in [false, true] {
        let mut cluster = Cluster::new(config(5));
        cluster[3].know(NodeId(2), SECOND_INCARNATION);
        cluster.campaign(1);
        cluster.deliver(if arrives_late { &[1, 3, 1, 2, 1] } else { &[1, 2, 1, 3, 1] });
        assert_eq!(cluster[1].promise_count(), Some((ballot(1, 1), 2)));
    }
}

#[test]
fn lost_incarnation_neither_votes_nor_confirms() {
    let mut cluster = Cluster::led(config(3));
    cluster[1].expect(NodeId(2), 2);
    cluster.cut_off = vec![3];
    cluster.commit(1, b"a");
    assert_eq!((cluster.applied(1), cluster[1].confirmed_round()), (0, 1));
}

#[test]
fn promise_without_a_known_vote_is_rejected() {
    let mut cluster = Cluster::led(config(3));
    cluster.node(1).holds_syncs = true;
    cluster.propose(1, entry(b"a"));
    cluster.deliver(&[1, 2, 1]);
    cluster.network.clear();
    // n2 loses its vote, and does not notice.
    cluster[2].acceptor = AcceptorState::Up(Acceptor::default());
    cluster.campaign(1);
    cluster.sync(1);
    cluster.deliver(&[1, 2, 1]);
    assert_eq!(cluster[1].promise_count(), Some((ballot(2, 1), 1)));
    assert_eq!(cluster.receivers("FORGOTTEN"), [2]);
    assert!(cluster.has_alarm(1));
}

#[test]
fn state_loss_silences_a_running_node() {
    let mut cluster = Cluster::led(config(3));
    cluster.node(2).holds_syncs = true;
    cluster.propose(1, entry(b"a"));
    cluster.deliver(&[1, 2]);
    cluster.step(1, Replica::on_state_lost);
    cluster.step(2, Replica::on_state_lost);
    cluster.sync(2);
    assert_eq!(cluster.leaders(), []);
    assert_eq!(cluster.receivers("ACCEPTED"), []);
}

#[test]
fn replaced_first_incarnation_needs_no_recovery() {
    let mut replica = Replica::new(config(3));
    replica.replace_first_incarnation(SECOND_INCARNATION);
    assert_eq!((replica.own_generation_seen(), replica.must_recover()), (2, false));
}

#[test]
fn diverged_node_stops_voting() {
    for wrong in [1, 2] {
        let mut cluster = Cluster::led(config(3));
        cluster.commit(1, b"a");
        cluster.node(wrong).digest_error = 7;
        cluster.commit(1, b"b");
        cluster.run(ms(1000));
        for id in 1..=3 {
            let health = if id == wrong { Health::Diverged { slot: Slot(2) } } else { Health::Sound };
            assert_eq!((cluster[id].digests().health(), cluster[id].is_voting()), (health, id != wrong), "n{id}");
        }
        assert_eq!(cluster.logged(wrong, "DIVERGED"), 1);
        assert!(!cluster.leaders().contains(&wrong));
    }
}
