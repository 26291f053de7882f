//! Nodes restart while their disks are still full.
//!
//! Random runs excuse a start that fails on a full disk, because a copy-on-write disk may refuse it. Here every start must
//! succeed, and the checker compares what the node reads back with what it has promised.

use super::open_votes::{MILLISECOND, PATIENCE, roles};
use std::time::Duration;
use synod::paxos::NodeId;
use synod_sim::Scenario;
use synod_sim::scenario::Served;

const SECOND: Duration = Duration::from_secs(1);
const SEGMENT_BYTES: u32 = 32 << 10;
const VALUE_BYTES: usize = 4_000;
/// Free space of less than a block. A simulated disk counts bytes, and each start adds a few within the block of `IDENTITY`.
const NO_BLOCK: u64 = 500;
const UNLIMITED: u64 = 1 << 40;

/// A cluster with the key `first`, and its nodes, beginning with the leader.
fn started(seed: u64) -> (Scenario, [NodeId; 3]) {
    eprintln!("seed {seed}");
    let mut cluster = Scenario::new(3, seed);
    cluster.use_real_limits();
    cluster.set_segment_bytes(SEGMENT_BYTES);
    cluster.change_settings(|settings| {
        settings.piece_bytes = 1 << 10;
        settings.cache_bytes = 1 << 10;
    });
    let nodes = roles(&mut cluster, seed);
    assert!(is_done(&mut cluster, nodes[0], "put first kept"));
    (cluster, nodes)
}

fn is_done(cluster: &mut Scenario, node: NodeId, line: &str) -> bool {
    cluster.command(node, line, PATIENCE).lines().any(|line| line.starts_with("OK"))
}

/// Writes a large value that no other write has. Returns whether that succeeds.
fn put(cluster: &mut Scenario, node: NodeId, key: usize) -> bool {
    let line = format!("put data{key} {}{}", cluster.unix_ms(), "x".repeat(VALUE_BYTES));
    is_done(cluster, node, &line)
}

/// Restarts a node after a kill, or after a power failure in odd rounds.
fn restart(cluster: &mut Scenario, node: NodeId, round: u64) {
    if round.is_multiple_of(2) {
        cluster.kill(node);
        cluster.start(node);
    } else {
        cluster.cut_power(node);
    }
    assert!(cluster.machine(node).is_some(), "{node} does not start in round {round}");
}

/// Lets time pass until `is_so`. Meanwhile the space of removed files returns, as on a real file system.
fn wait_for(cluster: &mut Scenario, what: &str, is_so: impl Fn(&Scenario) -> bool) {
    let came = (0..30).any(|_| {
        cluster.sync_directories();
        cluster.run_until(SECOND, &is_so).is_some()
    });
    let statuses = cluster.ids().into_iter().map(|node| cluster.status(node));
    let progress = Vec::from_iter(statuses.map(|status| (status.applied, status.free_bytes)));
    assert!(came, "timed out: {what}; applied slots and free bytes: {progress:?}");
}

fn assert_all_serve(cluster: &mut Scenario) {
    let applied = cluster.ids().into_iter().map(|node| cluster.status(node).applied).max();
    for node in cluster.ids() {
        wait_for(cluster, "it catches up", |cluster| Some(cluster.status(node).applied) >= applied);
        assert!(cluster.command(node, "get first", PATIENCE).contains("kept"), "{node}");
    }
    assert!(cluster.served(Served::ByAll, PATIENCE).is_some(), "writes do not return");
    assert_eq!(cluster.count("ends for lack of space"), 0);
}

#[test]
fn cluster_restarts_on_disks_that_its_data_has_filled() {
    for seed in 0..2 {
        let (mut cluster, nodes) = started(seed);
        for node in &nodes {
            cluster.set_free_bytes(*node, 400 << 10);
        }
        let keys = (0..200).take_while(|key| put(&mut cluster, nodes[0], *key)).count();
        assert!((10..200).contains(&keys), "{keys} keys fit");
        for round in seed..seed + 2 {
            for node in &nodes {
                restart(&mut cluster, *node, round);
            }
            cluster.run_for(2 * SECOND);
            assert!(is_done(&mut cluster, nodes[0], &format!("get data{}", keys - 1)), "round {round}");
        }
        for node in &nodes {
            cluster.set_free_bytes(*node, UNLIMITED);
        }
        assert_all_serve(&mut cluster);
    }
}

/// Another program has taken the last block, and the node's log then fills up.
#[test]
fn node_restarts_without_a_free_block() {
    for seed in 0..2 {
        let (mut cluster, [leader, full, _]) = started(seed);
        assert!((0..40 * seed as usize).all(|key| put(&mut cluster, leader, key)));
        cluster.set_free_bytes(full, NO_BLOCK);
        for round in 0..6 {
            restart(&mut cluster, full, round);
            cluster.run_for(SECOND / 2);
            assert!((0..8).all(|key| put(&mut cluster, leader, key)));
        }
        cluster.set_free_bytes(full, UNLIMITED);
        assert_all_serve(&mut cluster);
    }
}

/// A cluster with a node that has just started, has two snapshots of its own, and needs one from a peer.
fn with_node_behind(seed: u64) -> (Scenario, NodeId) {
    let (mut cluster, [leader, behind, _]) = started(seed);
    assert!((0..80).all(|key| put(&mut cluster, leader, key % 10)));
    cluster.kill(behind);
    assert!((0..120).all(|key| put(&mut cluster, leader, key % 10)));
    cluster.set_latency(2 * MILLISECOND, 3 * MILLISECOND);
    cluster.start(behind);
    (cluster, behind)
}

fn wait_for_fetch(cluster: &mut Scenario, node: NodeId, percent: u64) {
    wait_for(cluster, &format!("it fetches {percent}%"), |cluster| cluster.fetched_percent(node) >= Some(percent));
}

/// The node never gets more space, so it must give up older files for the snapshot, and keep those that a start needs.
#[test]
fn full_node_restarts_during_a_fetch() {
    for (seed, percents) in [(0, [0, 40, 75]), (1, [75, 75, 40])] {
        let (mut cluster, full) = with_node_behind(seed);
        cluster.set_free_bytes(full, NO_BLOCK);
        for (round, percent) in (seed..).zip(percents) {
            wait_for_fetch(&mut cluster, full, percent);
            restart(&mut cluster, full, round);
        }
        assert_all_serve(&mut cluster);
        restart(&mut cluster, full, seed);
    }
}

/// Another program takes the space in the middle of the fetch. The node restarts before or after it has noticed that.
#[test]
fn node_restarts_after_its_disk_fills_during_a_fetch() {
    let (mut cluster, behind) = with_node_behind(2);
    for (round, (percent, full_ms)) in (0..).zip([(0, 0), (10, 20), (40, 20), (75, 0)]) {
        wait_for_fetch(&mut cluster, behind, percent);
        cluster.set_free_bytes(behind, NO_BLOCK);
        cluster.run_for(full_ms * MILLISECOND);
        restart(&mut cluster, behind, round);
        cluster.set_free_bytes(behind, UNLIMITED);
    }
    assert_all_serve(&mut cluster);
}
