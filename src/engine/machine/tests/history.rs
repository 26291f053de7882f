//! The bounds of reads at an old revision, and the author of a write during an upgrade.

use super::cluster::{Cluster, NEWEST, others};
use crate::kv::testing::put_of;
use crate::kv::{Action, Op, Query, Range, Txn};
use crate::machine::Memory;
use std::time::Duration;
use synod_paxos::{NodeId, Slot};
use synod_proto::wire::{Outcome, RequestOp, Served};

const SOON: Duration = Duration::from_millis(100);

fn after_writes(count: usize, op: &Op) -> (Cluster, NodeId) {
    let mut cluster = Cluster::start(&[NEWEST; 3]);
    let leader = cluster.leader();
    for _ in 0..count {
        cluster.run(SOON);
        cluster.write(leader, op.clone());
    }
    cluster.run(SOON);
    (cluster, others(leader)[0])
}

fn ask(cluster: &mut Cluster, node: NodeId, revisions: &[u64], is_stale: bool) -> Vec<String> {
    let query = Query::Range(Range::of_key("k"));
    let op = if is_stale {
        RequestOp::QueryStale { query, at_least: Slot::ZERO }
    } else {
        RequestOp::Query(query)
    };
    let requests = Vec::from_iter(revisions.iter().map(|revision| cluster.request(node, op.clone().at(*revision))));
    cluster.run(10 * SOON);
    let outcomes = requests.iter().map(|request| match &cluster.reply(*request).unwrap().outcome {
        Outcome::Done(Served::Done(done) | Served::StaleDone { done, .. }) => format!("at {}", done.revision),
        Outcome::Done(Served::Compacted { after }) => format!("from {after}"),
        Outcome::NotDone { code, .. } => code.name().into(),
        other => panic!("{other:?}"),
    });
    outcomes.collect()
}

#[test]
fn only_revisions_from_the_oldest_to_the_current_one_are_shown() {
    let (mut cluster, node) = after_writes(5, &put_of("k", vec![0; 100_000]));
    assert_eq!(ask(&mut cluster, node, &[0], false), ["at 0"]);
    cluster.machine_mut(node).change_limits(|settings| settings.history_bytes = 250_000);
    for (is_stale, future) in [(false, "bad_request"), (true, "not_caught_up")] {
        let answers = ask(&mut cluster, node, &[0, 2, 3, 5, 6, 1 << 62, u64::MAX], is_stale);
        assert_eq!(answers, ["from 3", "from 3", "at 3", "at 5", future, future, "bad_request"]);
    }
    cluster.measure_memory(node, Memory { limit: 1 << 30, used: 1 << 30 });
    assert_eq!(ask(&mut cluster, node, &[4, 5], false), ["from 5", "at 5"], "the history yields its memory");
    assert_eq!(cluster.machine(node).state().history_bytes(), 0);
}

#[test]
fn long_searches_span_turns_and_only_a_bounded_number_wait() {
    let puts = Txn::default().then((0..1_000).map(|key| Action::put(key.to_string(), "")));
    let (mut cluster, node) = after_writes(32, &Op::Txn(Box::new(puts)));
    let answers = ask(&mut cluster, node, &[0; 200], true);
    assert_eq!(answers[..32], ["at 0"; 32]);
    assert!(answers.contains(&"busy".into()));

    let read = RequestOp::QueryStale { query: Query::Range(Range::of_key("k")).at(0), at_least: Slot::ZERO };
    for _ in 0..200 {
        cluster.request(node, read.clone());
    }
    cluster.connection += 1;
    assert_eq!(ask(&mut cluster, node, &[0; 8], true), ["at 0"; 8], "one connection leaves places for others");
}
