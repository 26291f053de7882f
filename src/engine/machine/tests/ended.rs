//! Reads of collections that have ended, and their memory.

use super::cluster::{Cluster, others};
use super::programs::{ask, write};
use crate::kv::elements::{ElementPage, PagedField};
use crate::kv::{Answer, HISTORY_BYTES};
use crate::machine::Memory;
use std::time::Duration;
use synod_paxos::NodeId;
use synod_proto::wire::RequestOp;

/// A cluster in which `program` has written the collection `k`, which is then deleted. Returns a follower, and the
/// last version of `k`.
fn after_delete(program: &str) -> (Cluster, NodeId, u64) {
    let mut cluster = Cluster::start(&[8; 3]);
    let leader = cluster.leader();
    cluster.run(Duration::from_secs(2));
    write(&mut cluster, leader, program);
    let version = cluster.machine(leader).state().revision();
    write(&mut cluster, leader, "take k 0");
    (cluster, others(leader)[0], version)
}

fn page(cluster: &mut Cluster, node: NodeId, version: u64, rank: u64) -> Option<Box<ElementPage>> {
    match ask(cluster, node, RequestOp::Elements { key: "k".into(), version, rank }) {
        Ok(Answer::Elements(page)) => Some(page),
        Ok(Answer::NotFound) => None,
        other => panic!("{other:?}"),
    }
}

#[test]
fn ttls_run_on_while_log_time_stands_still() {
    let (mut cluster, node, version) = after_delete("field k 600000; expire k 900000");
    cluster.run(Duration::from_secs(500));
    let state = cluster.machine(node).state();
    assert!(!state.needs_time() && state.log_time().0 < 400_000, "log time is {}", state.log_time().0);

    let early = page(&mut cluster, node, version, 0).unwrap();
    let PagedField::Present(_, Some(field_ms)) = PagedField::decode(&early.elements[0].1) else { panic!("{early:?}") };
    assert!((99_000..100_000).contains(&field_ms.get()), "{field_ms} ms");
    assert_eq!(early.ttl_ms, Some(field_ms.get() + 300_000));

    cluster.run(Duration::from_secs(400));
    let late = page(&mut cluster, node, version, 0).unwrap();
    assert_eq!((late.ttl_ms, PagedField::decode(&late.elements[0].1)), (Some(0), PagedField::Expired));
}

#[test]
fn ended_collections_yield_their_memory_before_old_values() {
    let (mut cluster, node, version) = after_delete("add k a");
    let limit = 1 << 30;
    cluster.measure_memory(node, Memory { limit, used: limit / 2 });
    assert_eq!(cluster.machine(node).state().ended_collections().budget_bytes(), HISTORY_BYTES as u64);
    assert!(page(&mut cluster, node, version, 0).is_some());

    // Beside the reserve, this leaves less than one budget.
    cluster.measure_memory(node, Memory { limit, used: limit / 8 * 7 - HISTORY_BYTES as u64 / 2 });
    assert_eq!(page(&mut cluster, node, version, 0), None);
    let state = cluster.machine(node).state();
    assert_eq!((state.ended_collections().dropped_revision(), state.oldest_revision()), (version + 1, 0));
}

#[test]
fn reader_keeps_its_version_when_it_is_displaced() {
    for (rank, is_pinned) in [(1, true), (u64::MAX, false)] {
        let (mut cluster, node, version) = after_delete("add k a; add k b");
        assert_eq!(page(&mut cluster, node, version, rank).unwrap().total, 2);
        cluster.measure_memory(node, Memory { limit: 1 << 30, used: 1 << 30 });
        assert_eq!(page(&mut cluster, node, version, 1).is_some(), is_pinned, "rank {rank}");
    }
}
