//! Clusters under seeded random faults. The checker watches every step, and the cluster must work again afterwards.

use super::*;
use fastrand::Rng;

const SEEDS: u64 = 12;
const TICKS: u32 = 400;

/// Small limits, so that short runs split promises, read the log from disk and fill the α window.
fn random_config(random: &mut Rng) -> Config {
    Config {
        alpha: random.u64(2..8),
        read_lease_ppm: random.bool().then_some(200),
        cache_bytes: random.usize(..40),
        part_bytes: random.usize(4..40),
        seed: random.u32(..).into(),
        ..config(random.u16(3..=5))
    }
}

fn inject_fault(cluster: &mut Cluster, random: &mut Rng) {
    let id = random.u16(cluster.ids());
    match random.u32(..12) {
        0 | 1 => cluster.restart(id),
        2 => cluster.compact(id),
        3 => cluster.cut_off = cluster.ids().filter(|_| random.bool()).collect(),
        4 => cluster.cut_off = cluster.leaders(),
        5 => cluster.fail_acceptor(id),
        6 => cluster[id].set_free_bytes(random.u64(..200)),
        7 | 8 if cluster[id].votes() => cluster.campaign(id),
        9 => _ = cluster.step(id, Replica::hand_over),
        _ => heal(cluster),
    }
}

fn heal(cluster: &mut Cluster) {
    cluster.cut_off.clear();
    let newest = cluster.ids().max_by_key(|id| cluster[*id].membership().number).unwrap();
    for id in cluster.ids() {
        cluster[id].set_free_bytes(u64::MAX);
        cluster.restart_acceptor(id);
        cluster.announce(newest, id, false);
    }
}

fn send_request(cluster: &mut Cluster, leader: u16, random: &mut Rng) {
    match random.u32(..100) {
        0 => {
            let mut ids: Vec<u16> = cluster.ids().collect();
            random.shuffle(&mut ids);
            let (voters, learners) = ids.split_at(random.usize(3..=ids.len()));
            cluster.propose_members(leader, voters, learners);
        }
        1..20 => {
            _ = cluster.propose(leader, Entry { body: random.u32(..).to_be_bytes().to_vec().into(), ..entry(b"") })
        }
        20..25 => _ = cluster.step(leader, Replica::begin_read_round),
        _ => {}
    }
}

/// Ten milliseconds in which syncs are late, and messages are lost, duplicated, delayed and reordered.
fn tick(cluster: &mut Cluster, random: &mut Rng) {
    cluster.skip(ms(10));
    for id in cluster.ids() {
        cluster.node(id).holds_syncs = true;
        if random.bool() {
            cluster.sync(id);
        }
        cluster.tick(id);
    }
    for packet in std::mem::take(&mut cluster.network) {
        if random.u32(..3) == 0 {
            cluster.network.push(packet.clone());
        }
        if random.u32(..4) != 0 {
            cluster.receive(packet);
        }
    }
}

/// Ends all faults, and waits until every member has applied a new entry.
fn assert_recovers(cluster: &mut Cluster) {
    cluster.nodes.values_mut().for_each(|node| node.holds_syncs = false);
    cluster.ids().for_each(|id| cluster.sync(id));
    for _ in 0..30 {
        heal(cluster);
        let proposed = cluster.leaders().pop().map(|leader| (leader, cluster.propose(leader, entry(b"last"))));
        cluster.run(ms(200));
        let Some((leader, slot)) = proposed else { continue };
        let members = cluster[leader].membership();
        let all_vote = members.voters().iter().all(|node| cluster[node.0].votes());
        if all_vote && members.voters().iter().chain(members.learners()).all(|node| cluster.applied(node.0) >= slot.0) {
            return;
        }
    }
    panic!("liveness: the cluster does not recover");
}

#[test]
fn invariants_hold_under_random_faults() {
    for seed in 0..SEEDS {
        println!("seed {seed}");
        let random = &mut Rng::with_seed(seed);
        let cluster = &mut Cluster::led(random_config(random));
        let disk_loss_at = random.u32(..TICKS);
        for elapsed in 0..TICKS {
            if elapsed == disk_loss_at {
                cluster.lose_state(random.u16(cluster.ids()), 0);
            } else if random.u32(..8) == 0 {
                inject_fault(cluster, random);
            }
            cluster.leaders().into_iter().for_each(|leader| send_request(cluster, leader, random));
            tick(cluster, random);
        }
        assert_recovers(cluster);
        assert!(!cluster.ids().any(|id| cluster.has_alarm(id)), "no-false-alarm: a correct peer was reported");
    }
}
