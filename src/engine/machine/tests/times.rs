//! Reads at a time.

use super::cluster::{Cluster, others};
use crate::kv::testing::put_of;
use crate::kv::{Moment, Query};
use std::time::Duration;
use synod_proto::wire::{Outcome, RequestOp, Served};

#[test]
fn one_wrong_clock_does_not_move_a_time_ago() {
    let mut cluster = Cluster::start(&[5; 3]);
    let leader = cluster.leader();
    for _ in 0..2 {
        cluster.run(Duration::from_secs(2));
        cluster.write(leader, put_of("k", vec![0]));
    }
    for node in [leader, others(leader)[0]] {
        cluster.wall_clock_errors = [(node, 3_600_000)].into();
        cluster.run(Duration::from_millis(300));
        let read = cluster.request(node, RequestOp::Query(Query::RevisionAt(Moment::Ago(1_500))));
        cluster.run(Duration::from_millis(100));
        let outcome = &cluster.reply(read).expect("answered").outcome;
        assert!(matches!(outcome, Outcome::Done(Served::Done(done)) if done.revision == 1), "{outcome:?}");
    }
}
