//! A node that is far behind fetches a snapshot while the queues and buffers on its way are full.

use super::open_votes::{MILLISECOND, PATIENCE, roles, set};
use synod_engine::thresholds::Thresholds;
use synod_sim::Scenario;

/// The thresholds that the test crosses.
pub(super) const CROSSED: [&str; 4] =
    ["over chunks_waiting", "over transfers_waiting", "over serve_turn_bytes", "over ahead_bytes"];

/// A node asks for four pieces at once. They pile up during the slow syncs, and each side drops some.
#[test]
fn snapshot_arrives_although_its_requests_and_pieces_are_dropped() {
    let mut thresholds = Thresholds::REAL;
    thresholds.chunks_waiting = 2;
    thresholds.transfers_waiting = 1;
    thresholds.serve_turn_bytes = 1 << 10;
    thresholds.paxos.ahead_bytes = 32 << 10;
    let seed = 1;
    let mut cluster = Scenario::new(3, seed);
    cluster.use_real_limits();
    cluster.set_thresholds(thresholds);
    cluster.change_settings(|settings| {
        settings.piece_bytes = 1 << 10;
        settings.cache_bytes = 1 << 10;
    });
    for node in cluster.ids() {
        cluster.set_log_sizes(node, 1 << 14, 1 << 11);
    }
    let [leader, behind, _] = roles(&mut cluster, seed);
    cluster.kill(behind);
    let padding = "+".repeat(500);
    for number in 0..200 {
        set(&mut cluster, leader, &format!("old{}", number % 20), &format!("{number}{padding}"));
    }

    for node in cluster.ids() {
        cluster.set_sync_time(node, 20 * MILLISECOND);
    }
    cluster.set_sync_time(behind, 100 * MILLISECOND);
    cluster.start(behind);
    let missing = |cluster: &Scenario| Vec::from_iter(CROSSED.into_iter().filter(|event| cluster.count(event) == 0));
    for number in 200.. {
        if missing(&cluster).is_empty() {
            break;
        }
        assert!(number < 2_000, "seed {seed}: these never happened: {:?}", missing(&cluster));
        set(&mut cluster, leader, "new", &format!("{number}{padding}"));
    }
    let written = cluster.status(leader).applied;
    let has_caught_up = |cluster: &Scenario| cluster.status(behind).applied >= written;
    assert!(cluster.run_until(6 * PATIENCE, has_caught_up).is_some(), "seed {seed}");
    assert!(cluster.count("installs a snapshot") > 0, "seed {seed}");
}
