//! Confirmation rounds, read leases, and the age of stale reads.

use super::cluster::LEASE;
use super::*;
use crate::message::{Confirmation, ReadPositionId};

/// Clocks may be off by 5%, so the leader relies on a lease for 180 of its 200 ms.
fn with_leases() -> Cluster {
    Cluster::led(Config { read_lease_ppm: Some(50_000), ..config(3) })
}

fn lease_left(cluster: &mut Cluster) -> Option<Duration> {
    cluster.step(1, |replica, _, _| replica.lease_left())
}

#[test]
fn deposed_leader_confirms_no_read() {
    let mut cluster = Cluster::led(config(3));
    cluster.cut_off = vec![1];
    cluster.elect(2);
    cluster.cut_off.clear();
    assert_eq!(cluster.step(1, Replica::begin_read_round), Some(2));
    cluster.deliver_until_quiet();
    assert_eq!(cluster[1].confirmed_round(), 1);
}

#[test]
fn answers_to_an_older_ballot_count_for_nothing() {
    let mut cluster = Cluster::led(config(3));
    cluster.step(1, Replica::begin_round);
    cluster.propose(1, entry(b"a"));
    cluster.deliver(&[1, 2]);
    cluster.campaign(1);
    cluster.deliver(&[1, 3, 1]);
    cluster.deliver(&[2, 1]);
    assert_eq!(cluster[1].confirmed_round(), 0);
    assert_eq!(cluster[1].open_votes(Slot(1)), Some(vec![NodeId(1)]));
}

#[test]
fn follower_confirms_only_an_unbeaten_ballot() {
    let mut cluster = Cluster::led(config(3));
    assert_eq!(cluster[2].confirmation().unwrap().ballot, ballot(1, 1));
    cluster.inject(3, 2, prepare(ballot(2, 3)));
    assert_eq!(cluster[2].confirmation(), None);
    cluster.fail_acceptor(3);
    assert_eq!(cluster[3].confirmation(), None);
}

#[test]
fn confirmation_must_complete_a_quorum() {
    let mut cluster = Cluster::led(config(3));
    let confirmation = cluster[2].confirmation().unwrap();
    assert!(cluster[1].is_confirmed_by(NodeId(2), &confirmation));
    let other = Confirmation { ballot: ballot(2, 3), ..confirmation.clone() };
    assert!(!cluster[1].is_confirmed_by(NodeId(2), &other), "another ballot");
    assert!(!cluster[1].is_confirmed_by(NodeId(4), &confirmation), "not a voter");
    assert!(!Cluster::led(config(5))[1].is_confirmed_by(NodeId(2), &confirmation), "two of five");
    cluster[1].expect(NodeId(3), 2);
    assert!(!cluster[1].is_confirmed_by(NodeId(3), &confirmation), "a lost incarnation");
    cluster.fail_acceptor(1);
    assert!(!cluster[1].is_confirmed_by(NodeId(2), &confirmation), "the leader does not vote");
}

#[test]
fn read_position_carries_the_leaders_watermark() {
    let mut cluster = Cluster::led(config(3));
    cluster.propose(1, entry(b"a"));
    cluster.deliver_until_quiet();
    let ask = ReadPositionId { start: 1, number: 1 };
    let answer = Message::ReadPositionAnswer { ask, ballot: ballot(1, 1), chosen_upto: Slot(1), log_time: None };
    for (from, applied) in [(3, 0), (1, 1)] {
        cluster.inject(from, 2, answer.clone());
        assert_eq!(cluster.applied(2), applied);
    }
}

#[test]
fn frequent_reads_ask_only_the_fastest_quorum() {
    let mut cluster = Cluster::led(config(3));
    let read_after = |cluster: &mut Cluster, delay_ms| {
        cluster.skip(ms(delay_ms));
        cluster.step(1, Replica::begin_read_round);
        cluster.receivers("HEARTBEAT")
    };
    assert_eq!(read_after(&mut cluster, 10), [2, 3]);
    assert_eq!(cluster.timer(1, "heartbeat"), Some(ms(50)));
    assert_eq!(read_after(&mut cluster, 1), [2]);
    assert_eq!(cluster.timer(1, "heartbeat"), Some(ms(4)), "n2 may stay silent");
    assert_eq!(read_after(&mut cluster, 4), [2, 3]);
    cluster.commit(1, b"a");
    assert_eq!(read_after(&mut cluster, 1), [2, 3], "just after a write");
    cluster.propose(1, entry(b"b"));
    read_after(&mut cluster, 10);
    assert_eq!(read_after(&mut cluster, 1), [2, 3], "while a slot is open");
}

#[test]
fn lease_counts_from_the_start_of_its_round() {
    let mut cluster = with_leases();
    cluster.skip(ms(50));
    cluster.step(1, Replica::begin_round);
    cluster.skip(ms(30));
    cluster.deliver_until_quiet();
    assert_eq!(lease_left(&mut cluster), Some(ms(150)));
    assert_eq!((cluster.logged(1, "holds a lease"), cluster.logged(1, "ran out")), (1, 0));
    for delay_ms in [150, 1] {
        cluster.skip(ms(delay_ms));
        assert_eq!(lease_left(&mut cluster), None);
    }
    assert_eq!(cluster.logged(1, "ran out"), 1);
}

#[test]
fn lease_blocks_rivals_until_it_expires() {
    let mut cluster = with_leases();
    cluster.cut_off = vec![1];
    cluster.campaign(2);
    cluster.deliver_until_quiet();
    assert_eq!((cluster[2].promised(), cluster[3].promised()), (ballot(1, 1), ballot(1, 1)));
    assert_eq!(cluster.logged(3, "bound by the lease of n1"), 1);
    cluster.skip(LEASE);
    cluster.elect(2);
}

/// The lost incarnation may have gone on running, and granting leases, until the witnesses heard of the new one.
#[test]
fn lease_wait_begins_again_after_a_recovery() {
    let mut cluster = with_leases();
    cluster.lose_state(3, 0);
    cluster.skip(LEASE);
    cluster.deliver_until_quiet();
    assert!(cluster[3].is_voting());
    cluster.inject(2, 3, prepare(ballot(2, 2)));
    assert_eq!(cluster[3].promised(), ballot(1, 1));
    cluster.skip(LEASE);
    cluster.inject(2, 3, prepare(ballot(2, 2)));
    assert_eq!(cluster[3].promised(), ballot(2, 2));
}

#[test]
fn campaign_waits_for_a_dead_leaders_lease() {
    let mut cluster = with_leases();
    cluster.step(2, |replica, now, out| replica.on_died(now, NodeId(1), out));
    cluster.run_alone(2, ms(30));
    assert!((ms(170)..=ms(195)).contains(&cluster.timer(2, "stand_up").unwrap()));
}

#[test]
fn only_the_holder_releases_a_lease() {
    let mut cluster = with_leases();
    cluster.inject(2, 3, Message::Release { ballot: ballot(1, 1) });
    assert!(cluster[3].grants().blocking(NodeId(2)).is_some());
    cluster.step(1, |replica, now, out| replica.hand_over_to(now, NodeId(2), out));
    assert_eq!(cluster.network.iter().filter(|packet| packet.message.name() == "RELEASE").count(), 2);
    cluster.deliver(&[1, 3]);
    assert_eq!(cluster[3].grants().blocking(NodeId(2)), None);
    cluster.deliver_until_quiet();
    assert_eq!(cluster.leaders(), [2]);
}

#[test]
fn round_from_before_a_suspend_renews_no_lease() {
    let mut cluster = with_leases();
    cluster[1].set_read_lease_length(ms(5000));
    cluster.step(1, Replica::begin_round);
    assert!(cluster.step(1, |replica, now, _| replica.tick_clock(now, Boottime(now.0) + ms(300))));
    cluster.deliver_until_quiet();
    assert_eq!((cluster[1].confirmed_round(), cluster[1].lease_left()), (2, None));
}

#[test]
fn age_counts_from_the_last_confirmed_round() {
    let mut cluster = Cluster::led(config(3));
    let age = |cluster: &mut Cluster, id| cluster.step(id, |replica, now, _| replica.age(now));
    assert_eq!(age(&mut cluster, 2), None);
    cluster.link_up(1, 3);
    cluster.take("HEARTBEAT");
    cluster.run(ms(70));
    assert_eq!(age(&mut cluster, 1), Some(ms(20)));
    assert_eq!(age(&mut cluster, 2), Some(ms(70 + 51)), "the age of the echo, plus that of the confirmation");
    assert_eq!(age(&mut cluster, 3), None, "the heartbeat had no echo");
    cluster.step(1, |replica, now, _| replica.note_clock_of(NodeId(3), replica.clock_ms(now)));
    cluster.run(ms(30));
    assert_eq!(age(&mut cluster, 3), Some(ms(30 + 51)));
}
