//! Pre-votes, phase 1, stepping down, and the timers of each.

use super::*;

const CANDIDATE: Role = Role::Candidate { keeps_clients: false };

fn nack(refused: Ballot) -> Message {
    Message::Nack { ballot: refused, promised: ballot(5, 3) }
}

fn grants_pre_vote(cluster: &mut Cluster, from: u16, to: u16) -> bool {
    cluster.inject(from, to, Message::PreVote { attempt: 1, highest: Ballot::ZERO });
    matches!(cluster.take("PREVOTE_ANSWER")[0].message, Message::PreVoteAnswer { granted: true, .. })
}

#[test]
fn isolated_leader_is_replaced() {
    let mut cluster = Cluster::led(config(3));
    cluster.cut_off = vec![1];
    cluster.run(ms(290));
    assert_eq!(cluster.leaders(), [1]);
    cluster.run(ms(10));
    assert_eq!((cluster[1].role(), cluster[1].leader()), (Role::Follower, None));
    cluster.run(ms(400));
    let [leader] = cluster.leaders()[..] else { panic!("not exactly one leader") };
    assert_eq!(cluster.logged(leader, "attempt=1: the leader is silent"), 1);
    assert_eq!(cluster.logged(leader, "follower of n1"), 1);
    assert_eq!(cluster[leader].leader(), Some(ballot(2, leader)));
}

#[test]
fn pre_vote_is_refused_while_a_leader_is_heard() {
    let mut cluster = Cluster::led(config(3));
    assert!(!grants_pre_vote(&mut cluster, 3, 2));
    assert!(grants_pre_vote(&mut cluster, 1, 2), "the leader itself asks");
    cluster.skip(ms(300));
    assert!(grants_pre_vote(&mut cluster, 3, 2));
    assert!(!grants_pre_vote(&mut cluster, 3, 1), "a leader always refuses");
}

/// A blocked follower cannot tell whether its leader was silent, so it asks its peers.
#[test]
fn blocked_follower_deposes_no_leader() {
    let mut cluster = Cluster::led(config(3));
    for _ in 0..14 {
        cluster.run_alone(1, ms(50));
        cluster.deliver(&[1, 2, 1]);
    }
    cluster.network.clear();
    cluster.tick(3);
    cluster.deliver_until_quiet();
    assert_eq!((cluster[3].role(), cluster.timer(3, "campaign_lost")), (CANDIDATE, Some(ms(50))));
    cluster.run(ms(100));
    assert_eq!(cluster[3].leader(), Some(ballot(1, 1)));
}

#[test]
fn own_delay_extends_a_campaign_once() {
    for (late_ms, left_ms, role) in [(25, 175, CANDIDATE), (26, 200, Role::Follower)] {
        let mut cluster = Cluster::new(config(3));
        cluster.campaign(1);
        cluster.skip(ms(100 + late_ms));
        cluster.tick(1);
        assert_eq!(cluster.timer(1, "campaign_lost"), Some(ms(left_ms)));
        cluster.skip(ms(left_ms));
        cluster.tick(1);
        assert_eq!(cluster[1].role(), role);
    }
}

#[test]
fn pre_vote_without_a_quorum_times_out() {
    let mut cluster = Cluster::new(config(5));
    cluster.step(1, Replica::on_deadline);
    assert_eq!(cluster[1].role(), Role::Follower, "no timer is due yet");
    cluster.step(1, Replica::start_pre_vote);
    cluster.deliver(&[1, 2, 1]);
    cluster.run_alone(1, ms(299));
    cluster.step(1, Replica::on_deadline);
    assert_eq!((cluster[1].role(), cluster.logged(1, "no leader is heard")), (CANDIDATE, 1));
    cluster.run_alone(1, ms(1));
    assert_eq!(cluster.logged(1, "pre-vote failed, tries=1"), 1);
}

#[test]
fn prepare_is_repeated_until_the_campaign_times_out() {
    let mut cluster = Cluster::new(config(5));
    cluster.campaign(1);
    cluster.deliver(&[1, 2, 1]);
    cluster.network.clear();
    cluster.step(1, Replica::on_deadline);
    assert_eq!(cluster.timer(1, "resend_prepare"), Some(ms(100)));
    cluster.inject(3, 1, nack(ballot(0, 1)));
    cluster.run_alone(1, ms(300));
    assert_eq!(cluster.receivers("PREPARE"), [3, 4, 5, 3, 4, 5]);
    assert_eq!(cluster.logged(1, "election lost, ballot=1.1"), 1);
}

#[test]
fn prepare_is_repeated_at_once_on_a_new_connection() {
    let mut cluster = Cluster::new(config(3));
    cluster.campaign(1);
    cluster.network.clear();
    cluster.link_up(1, 2);
    assert_eq!(cluster.receivers("PREPARE"), [2]);
}

#[test]
fn prepare_waits_for_the_sync_of_its_ballot() {
    let mut cluster = Cluster::new(config(3));
    cluster.node(1).holds_syncs = true;
    cluster.campaign(1);
    cluster.link_up(1, 2);
    cluster.run_alone(1, ms(400));
    assert_eq!(cluster.receivers("PREPARE"), []);
    cluster.sync(1);
    assert_eq!(cluster.receivers("PREPARE"), [2, 3]);
    assert_eq!(cluster.timer(1, "campaign_lost"), Some(ms(300 + 2 * 400)), "the peers' disks may be as slow");
    cluster.inject(2, 1, nack(ballot(1, 1)));
    assert!((ms(800)..=ms(860)).contains(&cluster.timer(1, "stand_up").unwrap()));
    assert_eq!(cluster[1].highest_seen(), ballot(5, 3));
}

#[test]
fn restarted_acceptor_joins_its_own_campaign() {
    let mut cluster = Cluster::new(config(2));
    cluster.node(1).holds_syncs = true;
    cluster.campaign(1);
    cluster.fail_acceptor(1);
    cluster.sync(1);
    cluster.deliver_until_quiet();
    assert_eq!(cluster.leaders(), []);
    cluster.restart_acceptor(1);
    cluster.run_alone(1, ms(100));
    assert_eq!(cluster.leaders(), [1]);
}

/// The node campaigns while its acceptor is down, so no promise of its own refuses the lower ballot.
#[test]
fn proposer_yields_only_to_a_higher_ballot() {
    for wins in [false, true] {
        for rival in [ballot(1, 1), ballot(1, 3)] {
            for message in [prepare(rival), accept(rival, 1, b"a")] {
                let mut cluster = Cluster::new(config(3));
                cluster.fail_acceptor(2);
                if wins {
                    cluster.elect(2);
                } else {
                    cluster.campaign(2);
                }
                cluster.restart_acceptor(2);
                cluster.inject(rival.node.0, 2, message.clone());
                assert_eq!(cluster[2].role() == Role::Follower, rival > ballot(1, 2), "{message}");
            }
        }
    }
}

#[test]
fn follower_ignores_an_older_leader() {
    let mut cluster = Cluster::led(config(3));
    cluster.elect(2);
    cluster.fail_acceptor(3);
    cluster.inject(1, 3, accept(ballot(1, 1), 1, b"a"));
    assert_eq!(cluster[3].leader(), Some(ballot(2, 2)));
}

#[test]
fn refused_leader_moves_to_a_higher_ballot() {
    let mut cluster = Cluster::led(config(3));
    cluster.inject(3, 1, nack(ballot(0, 1)));
    assert_eq!(cluster.receivers("PREVOTE"), [], "the refusal of an earlier ballot");
    cluster.inject(3, 1, nack(ballot(1, 1)));
    cluster.deliver(&[1, 2, 1]);
    assert!(cluster[1].role().keeps_clients());
    cluster.deliver_until_quiet();
    assert_eq!(cluster[1].role(), Role::Leader(ballot(6, 1)));
}

#[test]
fn refused_leader_steps_down_without_a_pre_vote_quorum() {
    let mut cluster = Cluster::led(config(3));
    cluster.inject(3, 1, nack(ballot(1, 1)));
    cluster.inject(3, 1, nack(ballot(1, 1)));
    assert_eq!(cluster.receivers("PREVOTE"), [2, 3]);
    cluster.run(ms(290));
    assert_eq!(cluster.leaders(), [1]);
    cluster.run(ms(10));
    assert!(!cluster[1].role().keeps_clients());
}

#[test]
fn only_a_leaderless_node_campaigns_early() {
    let mut cluster = Cluster::led(config(3));
    cluster.link_up(2, 3);
    cluster.step(2, |replica, now, out| replica.on_died(now, NodeId(3), out));
    assert!(cluster.timer(2, "leader_lost") >= Some(ms(300)));
    cluster.step(2, |replica, now, out| replica.on_died(now, NodeId(1), out));
    cluster.restart(3);
    cluster.link_up(3, 2);
    for id in [2, 3] {
        let delay = cluster.timer(id, "stand_up").unwrap();
        assert!(!delay.is_zero() && delay <= ms(25), "n{id} waits {delay:?}");
    }
}

#[test]
fn announced_pause_delays_the_timeouts() {
    let mut cluster = Cluster::led(config(3));
    cluster.inject(3, 2, Message::Pause { ms: 5000 });
    assert_eq!(cluster[2].election().heard_at(), cluster.now, "n3 does not lead");
    cluster.step(1, |replica, now, out| replica.announce_pause(now, ms(1000), out));
    cluster.deliver_until_quiet();
    assert_eq!(cluster.timer(1, "step_down"), Some(ms(1300)));
    assert!(cluster.timer(2, "leader_lost") >= Some(ms(1300)));
    cluster.skip(ms(200));
    cluster.tick(1);
    assert_eq!(cluster.timer(1, "step_down"), Some(ms(1100 + 150)), "the heartbeat was 150 ms late");
}

#[test]
fn pause_does_not_revive_a_lost_quorum() {
    let mut cluster = Cluster::led(config(3));
    cluster.skip(ms(300));
    cluster.step(1, |replica, now, out| replica.announce_pause(now, ms(1000), out));
    assert!(!cluster[1].hears_quorum(cluster.now));
}

#[test]
fn duelling_node_outbids_every_rival() {
    let mut cluster = Cluster::led(config(3));
    cluster.step(2, |replica, now, out| replica.lose_election(now, String::new(), out));
    cluster.step(2, |replica, now, out| replica.set_duel(now, true, out));
    assert_eq!(cluster[2].election().tries(), 0);
    cluster.tick(2);
    assert_eq!(cluster[2].role(), CANDIDATE);
    cluster.run(ms(50));
    cluster.inject(3, 2, nack(ballot(2, 2)));
    cluster.step(2, Replica::on_deadline);
    assert_eq!(cluster[2].role(), Role::Leader(ballot(2, 2)));
    cluster.run_alone(2, ms(8));
    assert_eq!(cluster[2].used(), ballot(6, 2));
}
