//! A flush in a cluster: what waits for it, and the space that its keys take until they are removed.

use super::backlogs::round_trip;
use super::eviction::{SOON, Store, txn};
use super::programs::{answer, hold_votes, program, reply};
use crate::kv::testing::put_of;
use crate::kv::{Action, Answer, Query, Range};
use std::time::Duration;
use synod_paxos::NodeId;
use synod_proto::versions::Capability;
use synod_proto::wire::{Code, RequestOp};

/// A store whose database 1 has 6,000 keys, which take 55% of the quota.
fn with_keys() -> Store {
    let mut store = Store::start(Capability::Flushes.version());
    for first in (0..6_000).step_by(500) {
        store.write(txn((first..first + 500).map(|key| Action::put(format!("__db1__:{key:04}"), "")))).unwrap();
    }
    store
}

/// Flushes database 1. The votes for all later entries are held back.
fn begin_removal(store: &mut Store) {
    let flush = store.cluster.write(store.leader, program("flush - 1"));
    round_trip(&mut store.cluster);
    assert_eq!((reply(&store.cluster, flush).as_str(), store.state().flushed_keys()), (";", 5_500));
}

fn end_removal(store: &mut Store) {
    store.cluster.release();
    store.cluster.run(4 * SOON);
    assert!(!store.state().has_flushed_keys());
}

#[test]
fn programs_wait_for_an_open_flush() {
    let mut store = with_keys();
    hold_votes(&mut store.cluster);
    let texts = ["append __db1__:5999 old", "flush - 1", "get __db1__:5999"];
    let [.., get] = texts.map(|text| store.cluster.write(store.leader, program(text)));
    store.cluster.run(SOON);

    end_removal(&mut store);
    assert_eq!(reply(&store.cluster, get), ";");
}

#[test]
fn write_that_needs_the_space_of_flushed_keys_may_be_repeated() {
    let mut store = with_keys();
    let large = put_of("large", vec![0; 600_000]);
    assert_eq!(store.write(large.clone()), Err(Code::NoSpace));

    begin_removal(&mut store);
    assert_eq!(store.write(large.clone()), Err(Code::Busy));
    assert_eq!(store.write(put_of("above the quota", vec![0; 1_040_000])), Err(Code::NoSpace));

    end_removal(&mut store);
    assert_eq!(store.write(large), Ok(()));
}

#[test]
fn full_disks_refuse_no_write_for_good_during_a_removal() {
    let mut store = with_keys();
    let reserve = store.cluster.machine(store.leader).settings.disk_reserve;
    for id in 1..=3 {
        store.cluster.set_free_bytes(NodeId(id), reserve / 2);
    }
    store.cluster.run(SOON);
    assert_eq!(store.write(put_of("new", "value")), Err(Code::NoSpace));

    begin_removal(&mut store);
    assert_eq!(store.write(put_of("new", "value")), Err(Code::Busy));

    end_removal(&mut store);
    assert_eq!(store.write(put_of("new", "value")), Err(Code::NoSpace), "other files fill these disks");
}

#[test]
fn nothing_is_evicted_for_flushed_keys() {
    let mut store = with_keys();
    store.cluster.run(Duration::from_secs(30)); // until the cached replies are gone
    store.fill("cache:", 15);
    assert_eq!(store.count("cache:"), 15);
    begin_removal(&mut store);

    let write = store.cluster.write(store.leader, put_of("large", vec![0; 200_000]));
    round_trip(&mut store.cluster);
    end_removal(&mut store);
    assert!(answer(&store.cluster, write).is_ok());
    assert_eq!(store.count("cache:"), 15);
}

#[test]
fn changes_wait_only_for_the_flushed_keys_of_their_range() {
    let mut store = with_keys();
    let after = store.state().revision();
    begin_removal(&mut store);

    let [flushed, other] = ["__db1__:59", "other"].map(|prefix| {
        let query = Query::Changes { range: Range::of_prefix(prefix), after };
        store.cluster.request(store.leader, RequestOp::Query(query))
    });
    store.cluster.run(SOON);
    assert!(store.cluster.reply(flushed).is_none() && answer(&store.cluster, other).is_ok());

    end_removal(&mut store);
    let Ok((Answer::Page(page), _)) = answer(&store.cluster, flushed) else { panic!("no page") };
    assert_eq!(page.removed.len(), 100);
}
