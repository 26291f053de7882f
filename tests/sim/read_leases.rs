//! Read leases in the simulator, whose checker tests `lease-binds-quorum` after every turn.

use std::time::Duration;
use synod::rules::Rules;
use synod_sim::scenario::Served;
use synod_sim::{self as sim, Fault, FaultSet, Options, Scenario, Transcript};

const LEASE: Duration = Duration::from_millis(300);
const ELECTED_WITHIN: Duration = Duration::from_secs(3);

fn options(seed: u64, faults: &[Fault]) -> Options {
    Options {
        faults: faults.iter().copied().fold(FaultSet::NONE, FaultSet::with),
        fault_duration: Duration::from_secs(5),
        read_lease: Some(LEASE),
        nodes: Some(3),
        clients: Some(1),
        watchers: Some(0),
        lockers: Some(0),
        redis_clients: Some(0),
        http_clients: Some(0),
        ..Options::new(seed)
    }
}

/// Votes confirm a leader's rounds, so they must grant what answers to heartbeats grant.
#[test]
fn votes_alone_renew_a_read_lease_and_bind_their_acceptors() {
    for (seed, nodes) in [(1, 3), (2, 5)] {
        let mut cluster = Scenario::with_read_leases(nodes, seed, LEASE);
        cluster.run_for(ELECTED_WITHIN);
        let leader = cluster.leader().expect("a leader is elected");
        let has_lease = |cluster: &Scenario| cluster.status(leader).read_leases.left.is_some();
        assert!(has_lease(&cluster), "seed {seed}");

        // After a second without answers to heartbeats, a leader has no date for its entries, and proposes none.
        cluster.lose_heartbeats();
        let has_run_out = cluster.write_until(3 * LEASE, |cluster| !has_lease(cluster));
        assert!(!has_run_out, "seed {seed}: votes do not renew the lease");

        let has_run_out = cluster.run_until(LEASE, |cluster| !has_lease(cluster));
        assert!(has_run_out.is_some(), "seed {seed}: without votes, nothing renews it");
        cluster.heal();
        assert!(cluster.served(Served::ByAll, ELECTED_WITHIN).is_some(), "seed {seed}");
    }
}

#[test]
fn a_read_lease_binds_a_quorum_under_lost_heartbeats_rivals_and_restarts() {
    let faults =
        [Fault::HeartbeatLoss, Fault::Duel, Fault::RestartAround, Fault::CutOneWay, Fault::ClockRate, Fault::Shutdown];
    let mut missing = Vec::from(faults);
    for seed in 1..100 {
        let report = sim::run(&options(seed, &faults), &Transcript::default());
        let report = report.unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
        missing.retain(|fault| report.counts.of(*fault) == 0);
        if seed >= 12 && missing.is_empty() {
            return;
        }
    }
    panic!("these never happened: {missing:?}");
}

#[test]
fn the_checker_notices_a_read_lease_that_outlasts_its_grants() {
    for (rule, fault) in [("lease-from-sending", Fault::LongDelay), ("wait-for-leases", Fault::RestartAround)] {
        let violation = (1..100).find_map(|seed| {
            let rules = Rules::KEPT.without(rule).expect("a rule's name");
            let options = Options { rules, ..options(seed, &[fault]) };
            sim::run(&options, &Transcript::default()).err()
        });
        let found = violation.map(|violation| violation.rule);
        assert_eq!(found, Some("lease-binds-quorum"), "without {rule}");
    }
}
