//! What an outage does to leases, and that a healthy cluster extends none.

use std::time::Duration;
use synod::paxos::NodeId;
use synod_sim::Scenario;
use synod_sim::scenario::Served;

const SEED: u64 = 1;
const SECOND: Duration = Duration::from_secs(1);
const ANY: NodeId = NodeId(1);

/// A cluster with the key `web` in a lease of 5 s, and a lock of 5 s.
fn with_leases(nodes: usize) -> Scenario {
    let mut cluster = Scenario::new(nodes, SEED);
    assert!(cluster.served(Served::ByAll, 10 * SECOND).is_some(), "seed {SEED}");
    for line in [
        "lease grant 5s --id web",
        "put web 1 --lease web",
        "lease grant 5s --id lock/a/1",
        "put lock/a 1 --lease lock/a/1",
    ] {
        let reply = cluster.command(ANY, line, SECOND);
        assert!(!reply.contains("ERR"), "seed {SEED}: {reply}");
    }
    cluster
}

fn has(cluster: &mut Scenario, node: NodeId, key: &str) -> bool {
    let reply = cluster.command(node, &format!("get {key}"), 5 * SECOND);
    assert!(reply.contains("value") || reply.contains("not_found"), "seed {SEED}: {reply}");
    reply.contains("value")
}

/// Kills these nodes, and starts them again after 20 s.
fn outage(cluster: &mut Scenario, nodes: &[NodeId]) {
    for &node in nodes {
        cluster.kill(node);
    }
    cluster.run_for(20 * SECOND);
    for &node in nodes {
        cluster.start(node);
    }
    assert!(cluster.served(Served::ByAll, 10 * SECOND).is_some(), "seed {SEED}");
}

#[test]
fn short_lease_outlasts_an_outage() {
    // The leader is the last of the nodes, so that it survives in one case.
    for (nodes, killed) in [(1, 1), (3, 2), (3, 3)] {
        let mut cluster = with_leases(nodes);
        let mut ids = cluster.ids();
        ids.sort_by_key(|&node| Some(node) == cluster.leader());
        outage(&mut cluster, &ids[..killed]);
        assert!(!has(&mut cluster, ANY, "lock/a"), "{killed} of {nodes}");

        cluster.run_for(3 * SECOND);
        assert!(has(&mut cluster, ANY, "web"), "{killed} of {nodes}");
        cluster.run_for(2 * SECOND);
        assert!(!has(&mut cluster, ANY, "web"), "{killed} of {nodes}");
    }
}

#[test]
fn lease_outlasts_a_pause_of_the_only_node() {
    let mut cluster = with_leases(1);
    cluster.pause(ANY, 20 * SECOND);
    cluster.run_for(23 * SECOND);
    assert!(has(&mut cluster, ANY, "web") && !has(&mut cluster, ANY, "lock/a"));
    cluster.run_for(3 * SECOND);
    assert!(!has(&mut cluster, ANY, "web"));
}

/// The followers wake up to the heartbeats that the leader sent before it stepped down.
#[test]
fn lease_outlasts_a_pause_of_the_followers() {
    let mut cluster = with_leases(3);
    let leader = cluster.leader().expect("the cluster serves");
    let followers = Vec::from_iter(cluster.ids().into_iter().filter(|node| *node != leader));
    for &node in &followers {
        cluster.pause(node, 20 * SECOND);
    }
    cluster.run_for(10 * SECOND);
    cluster.kill(leader);

    cluster.run_for(13 * SECOND);
    assert!(has(&mut cluster, followers[0], "web"));
}

#[test]
fn second_outage_needs_a_renewal() {
    let mut cluster = with_leases(3);
    let ids = cluster.ids();
    outage(&mut cluster, &ids);
    assert!(!cluster.command(ANY, "lease keep-alive web", SECOND).contains("ERR"));
    outage(&mut cluster, &ids);
    assert!(has(&mut cluster, ANY, "web"));
    outage(&mut cluster, &ids);
    assert!(!has(&mut cluster, ANY, "web"));
}

#[test]
fn change_of_leader_extends_no_lease() {
    for end in [Scenario::stop, Scenario::kill] {
        let mut cluster = with_leases(3);
        let leader = cluster.leader().expect("the cluster serves");
        cluster.run_for(4 * SECOND);
        end(&mut cluster, leader);
        cluster.run_for(2 * SECOND);
        assert!(!has(&mut cluster, NodeId(leader.0 % 3 + 1), "web"));
    }
}
