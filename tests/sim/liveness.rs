//! Progress: whoever can exchange messages with a majority is served soon, and duels end.

use std::time::Duration;
use synod::paxos::NodeId;
use synod_sim::Scenario;
use synod_sim::scenario::Served;

const LEADER_WITHIN: Duration = Duration::from_secs(2);
const HEALED_WITHIN: Duration = Duration::from_secs(10);

/// A healthy cluster that has had a leader for a while.
fn settled(nodes: usize, seed: u64) -> (Scenario, NodeId) {
    let mut cluster = Scenario::new(nodes, seed);
    let led = cluster.run_until(LEADER_WITHIN, |cluster| cluster.leader().is_some());
    assert!(led.is_some(), "seed {seed}: {nodes} nodes have no leader within 2 s");
    cluster.run_for(Duration::from_millis(500));
    let leader = cluster.leader();
    let leader = leader.unwrap_or_else(|| panic!("seed {seed}: the leader was lost without a fault"));
    (cluster, leader)
}

/// A seed with which `leader` leads a cluster of three.
fn seed_led_by(leader: NodeId) -> u64 {
    let mut seeds = (0..100).filter(|seed| settled(3, *seed).1 == leader);
    seeds.next().unwrap_or_else(|| panic!("{leader} never leads"))
}

/// The directed links among three nodes.
const LINKS: [(u16, u16); 6] = [(1, 2), (2, 1), (1, 3), (3, 1), (2, 3), (3, 2)];

/// Every set of links that work. With one old leader, that covers all cases: for another leader, rename the nodes.
#[test]
fn whoever_can_exchange_messages_with_a_majority_has_a_leader_within_two_seconds() {
    let seed = seed_led_by(NodeId(1));
    for set in 0..1_u32 << LINKS.len() {
        let works =
            |link: &(u16, u16)| LINKS.iter().position(|other| other == link).is_some_and(|at| set & 1 << at != 0);
        let name =
            format!("seed {seed}, n1 led, links {:?}", LINKS.iter().filter(|link| works(link)).collect::<Vec<_>>());
        let (mut cluster, _) = settled(3, seed);
        for (from, to) in LINKS.into_iter().filter(|link| !works(link)) {
            cluster.cut(NodeId(from), NodeId(to));
        }
        let served = cluster.served(Served::ByAny, LEADER_WITHIN).is_some();
        if LINKS.iter().any(|(a, b)| works(&(*a, *b)) && works(&(*b, *a))) {
            assert!(served, "{name}: nobody serves within 2 s");
            cluster.run_for(Duration::from_secs(1));
            let still = cluster.served(Served::ByAny, LEADER_WITHIN).is_some();
            assert!(still, "{name}: served at first, and then no more");
        } else {
            assert!(!served, "{name}: no node reaches a majority, and a write is done");
        }
        cluster.heal();
        let healed = cluster.served(Served::ByAll, HEALED_WITHIN).is_some();
        assert!(healed, "{name}: not all serve within 10 s after the links work again");
    }
}

#[test]
fn clusters_of_one_three_five_and_seven_serve_at_every_node_within_two_seconds() {
    for nodes in [1, 3, 5, 7] {
        for seed in 0..5 {
            let served = Scenario::new(nodes, seed).served(Served::ByAll, LEADER_WITHIN);
            assert!(served.is_some(), "seed {seed}: not all of {nodes} nodes serve within 2 s");
        }
    }
}

#[test]
fn after_a_kill_of_the_leader_writes_go_on_within_a_tenth_of_a_second() {
    for nodes in [3, 5, 7] {
        for seed in 0..20 {
            let (mut cluster, leader) = settled(nodes, seed);
            cluster.kill(leader);
            let served = cluster.served(Served::ByAny, Duration::from_millis(100));
            assert!(served.is_some(), "seed {seed}: {nodes} nodes, no write within 100 ms");
        }
    }
}

#[test]
fn a_leader_that_falls_silent_is_replaced_after_the_election_timeout() {
    for nodes in [3, 5, 7] {
        for seed in 0..20 {
            let (mut cluster, leader) = settled(nodes, seed);
            cluster.isolate(leader);
            // The deadline is drawn from 300 to 600 ms, and one attempt may be lost.
            let served = cluster.served(Served::ByAny, Duration::from_secs(1));
            assert!(served.is_some(), "seed {seed}: {nodes} nodes, no write within 1 s");
        }
    }
}

#[test]
fn a_leader_that_is_paused_for_less_than_the_election_timeout_leads_on() {
    for seed in 0..20 {
        let (mut cluster, leader) = settled(3, seed);
        let before = cluster.status(leader);
        cluster.pause(leader, Duration::from_millis(210)); // 0.7 election timeouts
        cluster.run_for(Duration::from_millis(310));
        let after = cluster.status(leader);
        assert_eq!((after.role, after.ballot), ("leader", before.ballot), "seed {seed}");
    }
}

#[test]
fn a_node_that_returns_from_a_partition_deposes_nobody() {
    for nodes in [3, 5] {
        for seed in 0..20 {
            let (mut cluster, leader) = settled(nodes, seed);
            let ballot = cluster.status(leader).ballot;
            let away = cluster.ids().into_iter().find(|id| *id != leader);
            let away = away.expect("more than one node");
            cluster.isolate(away);
            cluster.run_for(Duration::from_secs(2));
            cluster.heal();
            cluster.run_for(Duration::from_secs(2));
            let status = cluster.status(leader);
            assert_eq!((status.role, status.ballot), ("leader", ballot), "seed {seed}: {away} returned");
            assert_eq!(cluster.status(away).leader, Some(leader), "seed {seed}: {away} returned");
        }
    }
}

/// A round trip takes two thirds of the election timeout, so several nodes campaign at once. Without pre-vote and
/// backoff such a duel can last forever (`duel_without_backoff.script`).
#[test]
fn a_duel_of_seven_nodes_over_slow_links_ends() {
    for seed in 0..10 {
        let mut cluster = Scenario::new(7, seed);
        cluster.set_latency(Duration::from_millis(100), Duration::from_millis(100));
        let led = cluster.run_until(Duration::from_secs(10), |cluster| cluster.leader().is_some());
        let campaigns = cluster.campaigns();
        assert!(led.is_some(), "seed {seed}: no leader after {campaigns} campaigns");
        assert!(campaigns <= 10, "seed {seed}: {campaigns} campaigns");
    }
}

/// A promise may arrive after the next PREPARE, which is sent after two heartbeats. It counts all the same.
#[test]
fn a_leader_is_found_over_links_slower_than_the_retry_of_prepare() {
    for seed in 0..20 {
        let mut cluster = Scenario::new(3, seed);
        cluster.set_latency(Duration::from_millis(60), Duration::from_millis(110));
        let led = cluster.run_until(LEADER_WITHIN, |cluster| cluster.leader().is_some());
        assert!(led.is_some(), "seed {seed}: no leader within 2 s");
    }
}

#[test]
fn a_lone_voter_leads_on_after_a_long_pause() {
    let (mut cluster, leader) = settled(1, 1);
    let campaigns = cluster.campaigns();
    cluster.pause(leader, Duration::from_secs(2));
    cluster.run_for(Duration::from_secs(4));
    assert_eq!((cluster.leader(), cluster.campaigns()), (Some(leader), campaigns));
}

/// Time in which a slow leader is noticed, and its successor serves.
const HANDED_OVER_WITHIN: Duration = Duration::from_secs(3);

#[test]
fn a_leader_whose_disk_is_slower_than_the_others_hands_over() {
    for (nodes, seed) in [(3, 1), (5, 3)] {
        let (mut cluster, leader) = settled(nodes, seed);
        for node in cluster.ids() {
            cluster.set_sync_time(node, Duration::from_millis(if node == leader { 100 } else { 10 }));
        }
        let has_moved = |cluster: &Scenario| cluster.leader().is_some_and(|next| next != leader);
        assert!(cluster.write_until(HANDED_OVER_WITHIN, has_moved), "seed {seed}");
    }
}

/// The leader cannot record the start of the restarted node, so that node's votes never count.
#[test]
fn a_leader_whose_disk_hangs_hands_over_although_a_peer_has_restarted() {
    for seed in 0..2 {
        let (mut cluster, leader) = settled(3, seed);
        for node in cluster.ids() {
            cluster.set_sync_time(node, Duration::from_millis(10));
        }
        cluster.write_for(Duration::from_millis(300)); // from now on, syncs run in the background
        cluster.set_sync_time(leader, Duration::from_secs(3_600));
        let restarted = NodeId(leader.0 % 3 + 1);
        cluster.kill(restarted);
        cluster.start(restarted);
        let has_moved = |cluster: &Scenario| cluster.leader().is_some_and(|next| next != leader);
        assert!(cluster.write_until(HANDED_OVER_WITHIN, has_moved), "seed {seed}");
        assert!(cluster.served(Served::ByAny, LEADER_WITHIN).is_some(), "seed {seed}");
    }
}

#[test]
fn if_all_syncs_take_longer_than_an_election_timeout_a_leader_stays_and_another_can_be_elected() {
    for seed in 0..3 {
        let (mut cluster, leader) = settled(3, seed);
        // Not at once: the first long sync of a fast disk blocks its node.
        for millis in [60, 400] {
            for node in cluster.ids() {
                cluster.set_sync_time(node, Duration::from_millis(millis));
            }
            cluster.write_for(Duration::from_secs(1));
        }
        // Simulated clients are less patient than this, so the log shows the progress.
        let applies_writes = |cluster: &mut Scenario, leader| {
            let before = cluster.status(leader).applied;
            cluster.write_for(Duration::from_secs(3));
            cluster.status(leader).applied.0 >= before.0 + 3
        };
        let campaigns = cluster.campaigns();
        assert!(applies_writes(&mut cluster, leader), "seed {seed}");
        assert_eq!((cluster.leader(), cluster.campaigns()), (Some(leader), campaigns), "seed {seed}");
        cluster.kill(leader);
        cluster.run_until(Duration::from_secs(5), |cluster| cluster.leader().is_some());
        let next = cluster.leader().unwrap_or_else(|| panic!("seed {seed}: no leader within 5 s"));
        assert!(applies_writes(&mut cluster, next), "seed {seed}: after the kill");
    }
}

/// docs/internals/extending.md shows this test as the example of a scenario.
#[test]
fn a_lease_outlives_its_leader_and_then_expires() {
    let seed = 1;
    let second = Duration::from_secs(1);
    let (mut cluster, leader) = settled(3, seed);
    let survivor = NodeId(leader.0 % 3 + 1);
    for line in ["lease grant 5s --id web", "put owner me --lease web"] {
        let reply = cluster.command(leader, line, second);
        assert!(!reply.contains("ERR"), "seed {seed}: {reply}");
    }

    cluster.kill(leader);
    cluster.run_for(4 * second);
    assert!(cluster.command(survivor, "get owner", second).contains("value \"me\""), "seed {seed}");
    cluster.run_for(3 * second);
    assert!(cluster.command(survivor, "get owner", second).contains("ERR not_found"), "seed {seed}");
}

/// The copy remembers the incarnation that the first node had before its restart. If it told that node so, two of three voters
/// would wait for a recovery.
#[test]
fn copy_from_before_the_founding_disturbs_no_other_node() {
    let [first, copied, last] = [1, 2, 3].map(NodeId);
    let mut cluster = Scenario::unchecked(3, 1);
    cluster.start(first);
    cluster.start(copied);
    cluster.run_for(LEADER_WITHIN);
    let copy = cluster.directory(copied);

    cluster.kill(first);
    cluster.start(first);
    cluster.start(last);
    assert!(cluster.served(Served::ByAll, HEALED_WITHIN).is_some());

    cluster.set_directory(copied, copy);
    cluster.start(copied);
    cluster.run_for(HEALED_WITHIN);
    let generation = |node| cluster.machine(node).expect("the node runs").identity().incarnation().generation;
    assert_eq!([first, copied, last].map(generation), [1, 2, 1]);
    assert!(cluster.served(Served::ByAll, HEALED_WITHIN).is_some());
}
