//! A distant member returns while a client writes half as much as the member's link carries. Invariant:
//! * `catch-up-fills-link`: The member catches up about as fast as the other half of the link allows. It is sent few
//!   bytes twice, and the writes stay prompt meanwhile.

use super::{Illness, LinkIllness, PROMPT, SCALE, SEGMENT_BYTES, SickCluster, Tally};
use crate::network::Host;
use crate::network::sick_links::Site;
use std::time::Duration;
use synod_engine::machine::Settings;
use synod_engine::thresholds::Thresholds;
use synod_paxos::NodeId;

/// 100 Mbit/s, with a round trip of 200 ms.
const SITE: Site = Site {
    latency: Duration::from_millis(100),
    bytes_per_second: 12_500_000 / SCALE as u64,
    buffer: PROMPT,
    loss_percent: 0,
};
/// What the member has missed: three times as much as it can keep after a gap.
const MISSED_BYTES: usize = (60 << 20) / SCALE;
const VALUE_BYTES: usize = 8_000;

/// Who returns, and what it must fetch.
#[derive(Clone, Copy, Debug)]
pub struct Case {
    /// Whether the member is a read replica, and not a voter.
    pub is_replica: bool,
    /// Whether the logs of its peers no longer have what it has missed.
    pub needs_snapshot: bool,
}

/// Runs one case.
///
/// # Panics
/// If an invariant is broken.
pub fn catch_up(case: Case, seed: u64) {
    let mut cluster = scaled_cluster(case, seed);
    let nodes = cluster.await_service();
    let leader = nodes[0];
    let member = nodes[2];
    if case.is_replica {
        cluster.scenario.demote(member);
        cluster.run_for(Duration::from_secs(1));
    }

    cluster.scenario.kill(member);
    cluster.fill(leader, MISSED_BYTES);
    if case.needs_snapshot {
        // The peers keep their logs for the member until they have taken this third snapshot.
        for peer in &nodes[..2] {
            cluster.scenario.command(*peer, "snapshot", PROMPT);
        }
        cluster.run_for(Duration::from_secs(1));
    }
    cluster.sicken(member, Illness::Link(LinkIllness::Ordinary(SITE)));
    cluster.scenario.start(member);

    let campaigns = cluster.scenario.campaigns();
    let began = cluster.now();
    let ideal = Duration::from_secs_f64(MISSED_BYTES as f64 / (SITE.bytes_per_second / 2) as f64);
    let mut tally = Tally::default();
    loop {
        let written = cluster.scenario.status(leader).applied;
        write_for(&mut cluster, leader, 3 * SITE.latency, &mut tally);
        if cluster.scenario.status(member).applied >= written {
            break;
        }
        let took = cluster.now().since(began);
        assert!(took < ideal * 3 / 2, "catch-up-fills-link: seed {seed}, {case:?}: still behind after {took:?}");
    }

    let took = cluster.now().since(began);
    let received = cluster.scenario.world.cluster.network.sick_links[&Host::of(member)].inbound_bytes;
    let needed = cluster.sent_bytes;
    let story = format!("seed {seed}, {case:?}: {took:?} for {ideal:?}, {received} bytes for {needed}, {tally:?}");
    assert!(received <= needed * 5 / 4, "catch-up-fills-link: too many copies: {story}");
    assert!(tally.prompt == tally.offered, "catch-up-fills-link: writes were late: {story}");
    assert!(cluster.scenario.campaigns() == campaigns, "catch-up-fills-link: a node has campaigned: {story}");
    assert_eq!(cluster.scenario.count("installs a snapshot"), u64::from(case.needs_snapshot), "{story}");
}

/// Three nodes in which all sizes that bound a catch-up are scaled down like the data.
fn scaled_cluster(case: Case, seed: u64) -> SickCluster {
    let mut cluster = SickCluster::new(3, seed, Duration::ZERO);
    let real = Settings::new(NodeId(1), Vec::new());
    cluster.scenario.change_settings(|settings| {
        settings.piece_bytes = real.piece_bytes / SCALE as u32;
        settings.backlog_bytes = real.backlog_bytes / SCALE;
        settings.cache_bytes = real.cache_bytes / SCALE / 2; // the oldest missed entries are only on disk
    });

    let mut thresholds = Thresholds::REAL;
    thresholds.paxos.ahead_bytes /= SCALE;
    cluster.scenario.set_thresholds(thresholds);

    let snapshot_bytes = if case.needs_snapshot { MISSED_BYTES / 3 } else { 100 * MISSED_BYTES };
    for node in cluster.scenario.ids() {
        cluster.scenario.set_log_sizes(node, SEGMENT_BYTES / 2, snapshot_bytes as u64);
        cluster.scenario.set_sync_time(node, Duration::from_millis(2));
    }
    cluster
}

/// Overwrites one key at half the rate of the link.
fn write_for(cluster: &mut SickCluster, node: NodeId, span: Duration, tally: &mut Tally) {
    let interval = Duration::from_secs_f64(VALUE_BYTES as f64 / (SITE.bytes_per_second / 2) as f64);
    let until = cluster.now() + span;
    while cluster.now() < until {
        cluster.request(node, &format!("SET key {:+<VALUE_BYTES$}", tally.offered));
        tally.offered += 1;
        cluster.run_for(interval);
        cluster.take_replies(tally);
    }
}
