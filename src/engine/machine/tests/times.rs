//! Reads at a time.

use super::cluster::{Cluster, NEWEST, others};
use crate::kv::testing::put_of;
use crate::kv::{Moment, Query};
use std::time::Duration;
use synod_paxos::Slot;
use synod_proto::wire::{Code, Outcome, RequestOp, Served};

const HOUR_MS: i64 = 3_600_000;

#[test]
fn one_wrong_clock_does_not_move_a_time_ago() {
    let mut cluster = Cluster::start(&[NEWEST; 3]);
    let leader = cluster.leader();
    for _ in 0..2 {
        cluster.run(Duration::from_secs(2));
        cluster.write(leader, put_of("k", vec![0]));
    }
    let follower = others(leader)[0];
    for (node, error_ms) in [(leader, HOUR_MS), (follower, HOUR_MS), (leader, -HOUR_MS), (follower, -HOUR_MS)] {
        cluster.wall_clock_errors = [(node, error_ms)].into();
        cluster.run(Duration::from_millis(300));
        let read = cluster.request(node, RequestOp::Query(Query::RevisionAt(Moment::Ago(1_900))));
        cluster.run(Duration::from_millis(100));
        let outcome = &cluster.reply(read).expect("answered").outcome;
        assert!(matches!(outcome, Outcome::Done(Served::Done(done)) if done.revision == 1), "{outcome:?}");
    }
}

#[test]
fn times_are_refused_until_corrected_clocks_reach_the_last_change() {
    let mut cluster = Cluster::start(&[NEWEST; 3]);
    let leader = cluster.leader();
    let [follower, other] = others(leader);
    cluster.wall_clock_errors = [leader, follower, other].map(|node| (node, 20_000)).into();
    cluster.run(Duration::from_secs(1));
    cluster.write(leader, put_of("k", vec![0]));
    // The leader's own clock stays ahead.
    cluster.wall_clock_errors = [(leader, 20_000)].into();
    cluster.run(Duration::from_secs(1));
    cluster.write(leader, put_of("k", vec![1]));
    let [ago, date] = [Moment::Ago(500), Moment::Date(1)].map(Query::RevisionAt);
    let stale = RequestOp::QueryStale { query: ago.clone(), at_least: Slot::ZERO };
    let reads = [RequestOp::Query(ago), RequestOp::Query(date), stale];
    for is_refused in [true, false] {
        for (node, op) in [leader, follower].into_iter().flat_map(|node| reads.clone().map(|op| (node, op))) {
            let read = cluster.request(node, op.clone());
            cluster.run(Duration::from_millis(100));
            match &cluster.reply(read).expect("answered").outcome {
                Outcome::NotDone { code: Code::BadRequest, .. } if is_refused => {}
                Outcome::Done(_) if !is_refused => {}
                outcome => panic!("{op:?} at {node}: {outcome:?}"),
            }
        }
        cluster.run(Duration::from_secs(20));
    }
}
