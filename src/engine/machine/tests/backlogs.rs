//! Under sustained writes, a leader removes expired keys, leases and client records, and evicts, as fast as they come.

use super::cluster::Cluster;
use super::eviction::{QUOTA, Store, txn};
use super::programs::{answer, hold_votes};
use crate::kv::testing::put;
use crate::kv::{Action, State};
use std::time::Duration;
use synod_paxos::NodeId;
use synod_proto::wire::Code;

const MS: Duration = Duration::from_millis(1);

fn started(nodes: usize) -> (Cluster, NodeId) {
    let mut cluster = Cluster::start(&vec![8; nodes]);
    let leader = cluster.leader();
    cluster.run(200 * MS);
    (cluster, leader)
}

/// One round trip of a long link. The entries that its votes give rise to need the next one.
pub(super) fn round_trip(cluster: &mut Cluster) {
    hold_votes(cluster);
    cluster.run(20 * MS);
    for _ in 0..cluster.held.len() {
        cluster.release_oldest();
    }
}

/// Each round trip brings 30,000 things that expire at once. A leader that is not behind removes only half as many.
fn assert_expiry_keeps_up(create: fn(String) -> Action, count: fn(&State) -> usize) {
    let (mut cluster, leader) = started(2);
    for round in 0..5 {
        for part in 0..30 {
            cluster.write(leader, txn((0..1_000).map(|number| create(format!("{round}/{part}/{number}")))));
        }
        cluster.turn_with_all(leader, Duration::ZERO);
        round_trip(&mut cluster);
        let stored = count(cluster.machine(leader).state());
        assert!((1..=60_000).contains(&stored), "{stored} are stored after round {round}");
    }
}

#[test]
fn client_records_end_as_fast_as_clients_come() {
    const CLIENTS: usize = 2_500;
    let (mut cluster, leader) = started(1);
    for round in 0..8 {
        // All of them share one entry.
        for _ in 0..CLIENTS {
            cluster.write(leader, put("k", "v"));
        }
        cluster.turn_with_all(leader, Duration::ZERO);
        cluster.run(9_000 * MS);

        // A record is needed for less than 29 seconds.
        let records = cluster.machine(leader).state().clients().len();
        assert!((CLIENTS..=4 * CLIENTS).contains(&records), "{records} records after round {round}");
    }
}

/// Each round trip brings more than the part of the quota that evictions keep free.
#[test]
fn eviction_slows_writers_instead_of_refusing_them() {
    for (keys, value_bytes) in [(1, 40_000), (40, 1_000)] {
        let Store { mut cluster, leader } = Store::start(synod_proto::wire::hello::PROTOCOL_VERSION_MAX);
        let mut requests = Vec::new();
        for round in 0..20 {
            for client in 0..10 {
                let put = |key| Action::put(format!("cache:{round}/{client}/{key}"), vec![0; value_bytes]);
                requests.push(cluster.write(leader, txn((0..keys).map(put))));
            }
            round_trip(&mut cluster);
            assert!(cluster.machine(leader).state().data_usage() <= QUOTA, "round {round}");
        }

        cluster.release();
        cluster.run(200 * MS);
        let refusals = Vec::from_iter(requests.iter().filter_map(|request| answer(&cluster, *request).err()));
        assert!(refusals.iter().all(|code| *code == Code::Busy), "{refusals:?}");
        assert!(refusals.len() < requests.len() / 2, "{} refusals", refusals.len());
    }
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "takes several seconds; make test-slow runs it"]
    fn expiry_keeps_up_with_keys() {
        assert_expiry_keeps_up(|key| Action::put_with_ttl(key, "", MS), State::expiring_keys);
    }

    #[test]
    #[ignore = "takes several seconds; make test-slow runs it"]
    fn expiry_keeps_up_with_leases() {
        assert_expiry_keeps_up(|id| Action::Grant { lease: id.into(), ttl_ms: 1 }, State::leases);
    }
}
