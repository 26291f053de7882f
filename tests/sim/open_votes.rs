//! A node removes log segments while some of its votes are open. No snapshot covers those, so the log must keep them.
//!
//! After a repair, and after a truncation behind a gap, the simulator restarts a copy of the node's directory, and checks that
//! it reports every vote.

use std::time::Duration;
use synod_engine::storage::scrub::Pace;
use synod_engine::thresholds::Thresholds;
use synod_gateway::Port;
use synod_paxos::{NodeId, Slot};
use synod_sim::Scenario;
use synod_sim::scenario::Served;

pub(super) const MILLISECOND: Duration = Duration::from_millis(1);
pub(super) const PATIENCE: Duration = Duration::from_secs(10);
/// The threshold that the repair crosses.
pub(super) const CROSSED: &str = "over repair_turn_bytes";
/// No node of these tests writes so much.
const NO_SNAPSHOT: u64 = 1 << 30;

/// Waits until all nodes are served. Returns the leader and its two followers.
pub(super) fn roles(cluster: &mut Scenario, seed: u64) -> [NodeId; 3] {
    cluster.run_for(Duration::from_secs(1));
    assert!(cluster.served(Served::ByAll, PATIENCE).is_some(), "seed {seed}");
    cluster.run_for(200 * MILLISECOND);
    let leader = cluster.leader().expect("there is no fault");
    [leader, NodeId(leader.0 % 3 + 1), NodeId((leader.0 + 1) % 3 + 1)]
}

/// Sends a write to the leader, and lets a little time pass. It does not wait for the reply.
pub(super) fn set(cluster: &mut Scenario, leader: NodeId, key: &str, value: &str) {
    let socket = cluster.connect(leader, Port::Redis);
    cluster.send(socket, format!("SET {key} {value}\r\nQUIT\r\n").as_bytes());
    cluster.run_for(5 * MILLISECOND);
}

fn open_votes(cluster: &Scenario, node: NodeId) -> usize {
    let acceptor = cluster.machine(node).and_then(|machine| machine.replica().acceptor());
    acceptor.map_or(0, |acceptor| acceptor.votes_from(Slot::ZERO).count())
}

/// The follower's log mixes a few votes far ahead with the old entries that it learns, and whole segments of those follow.
#[test]
fn truncation_keeps_the_votes_of_a_node_that_is_far_behind() {
    for seed in 0..2 {
        let mut cluster = Scenario::new(3, seed);
        cluster.use_real_limits();
        cluster.change_settings(|settings| settings.part_bytes = 1 << 10);
        for node in cluster.ids() {
            cluster.set_log_sizes(node, 1 << 14, NO_SNAPSHOT);
        }
        let [leader, behind, _] = roles(&mut cluster, seed);
        let padding = "+".repeat(500);
        for number in 0..250 {
            if number == 50 {
                cluster.kill(behind);
            }
            set(&mut cluster, leader, "old", &format!("{number}{padding}"));
        }

        cluster.set_log_sizes(behind, 1 << 14, 1 << 15);
        cluster.set_latency(MILLISECOND, MILLISECOND);
        cluster.start(behind);
        let missed = cluster.status(leader).applied;
        let has_applied = |upto: u64| move |cluster: &Scenario| cluster.status(behind).applied.0 >= upto;
        assert!(cluster.run_until(PATIENCE, has_applied(missed.0 - 180)).is_some(), "seed {seed}");
        set(&mut cluster, leader, "new", "value");
        assert!(open_votes(&cluster, behind) > 0, "seed {seed}");
        assert!(cluster.run_until(PATIENCE, has_applied(missed.0 - 10)).is_some(), "seed {seed}");
        assert!(cluster.count("truncates while behind") > 0, "seed {seed}");

        cluster.cut_power(behind);
        assert!(open_votes(&cluster, behind) > 0, "seed {seed}");
        assert!(cluster.served(Served::ByAll, PATIENCE).is_some(), "seed {seed}");
    }
}

/// Once the leader is dead, the damaged segment has the only record of writes that are chosen.
#[test]
fn repair_of_the_log_keeps_open_votes() {
    const WRITES: usize = 4;
    for (seed, repair_turn_bytes) in [(1, Thresholds::REAL.repair_turn_bytes), (2, 1)] {
        let mut thresholds = Thresholds::REAL;
        thresholds.repair_turn_bytes = repair_turn_bytes;
        let mut cluster = Scenario::new(3, seed);
        cluster.use_real_limits();
        cluster.set_thresholds(thresholds);
        cluster.set_scrub(Pace { bytes_per_second: 1 << 24, rest: 200 * MILLISECOND });
        for node in cluster.ids() {
            cluster.set_log_sizes(node, 1 << 16, NO_SNAPSHOT);
        }
        let [leader, voter, unaware] = roles(&mut cluster, seed);
        cluster.isolate(unaware);
        cluster.cut(voter, leader);
        for number in 0..WRITES {
            set(&mut cluster, leader, &format!("open{number}"), &format!("value{number}"));
            cluster.run_for(20 * MILLISECOND);
        }
        cluster.kill(leader);
        let votes = open_votes(&cluster, voter);
        assert!(votes > 1, "seed {seed}");

        cluster.damage_log(voter);
        let is_repaired = |cluster: &Scenario| cluster.count("repairs with open votes") > 0;
        assert!(cluster.run_until(PATIENCE, is_repaired).is_some(), "seed {seed}");
        assert_eq!(cluster.count(CROSSED) > 0, repair_turn_bytes == 1, "seed {seed}");

        cluster.cut_power(voter);
        assert_eq!(open_votes(&cluster, voter), votes, "seed {seed}");
        cluster.heal();
        assert!(cluster.served(Served::ByAll, PATIENCE).is_some(), "seed {seed}");
        for number in 0..WRITES {
            let reply = cluster.command(unaware, &format!("get open{number}"), PATIENCE);
            assert!(reply.contains(&format!("\"value{number}\"")), "seed {seed}: {reply}");
        }
    }
}
