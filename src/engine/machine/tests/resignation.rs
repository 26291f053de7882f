//! A node that resigns before it stops.

use super::cluster::{Cluster, NEWEST, others};
use crate::kv::testing::put_of;
use crate::limits::RESIGNATION_TIMEOUT;
use crate::machine::Input;
use std::time::Duration;
use synod_paxos::NodeId;
use synod_proto::wire::Outcome;

/// Enough for a hand-over and the next reports.
const MOMENT: Duration = Duration::from_millis(120);

/// Three nodes with Sentinel ports, and their leader.
fn start() -> (Cluster, NodeId) {
    let mut cluster = Cluster::start(&[NEWEST; 3]);
    cluster.adjust = |settings| settings.redis.sentinel = "db:7301".into();
    for id in (1..=3).map(NodeId) {
        cluster.stop_node(id);
        cluster.start_node(id, NEWEST);
    }
    cluster.run(Duration::from_secs(2));
    let leader = cluster.leader();
    (cluster, leader)
}

fn resign(cluster: &mut Cluster, id: NodeId) {
    cluster.send(others(id)[0], id, Input::Resign);
    cluster.run(MOMENT);
}

/// Keeps the followers from hearing each other, so that one of them does not learn that the other leads.
fn separate_followers(cluster: &mut Cluster, leader: NodeId) {
    cluster.holds =
        Some(Box::new(move |to, input| matches!(*input, Input::Paxos { from, .. } if from != leader && to != leader)));
}

#[test]
fn a_leader_that_has_resigned_still_serves() {
    let (mut cluster, leader) = start();
    resign(&mut cluster, leader);
    assert!(cluster.machine(leader).has_resigned());
    assert_ne!(cluster.leader(), leader);

    let write = cluster.write(leader, put_of("k", vec![0]));
    cluster.run(MOMENT);
    assert!(matches!(cluster.reply(write).unwrap().outcome, Outcome::Done(_)));
}

#[test]
fn resignation_waits_for_a_peer_that_has_not_heard_the_successor() {
    let (mut cluster, leader) = start();
    separate_followers(&mut cluster, leader);
    resign(&mut cluster, leader);
    assert!(others(leader).iter().any(|id| cluster.machine(*id).replica().leads_since().is_some()));
    assert!(!cluster.machine(leader).has_resigned());

    cluster.release();
    cluster.run(MOMENT);
    assert!(cluster.machine(leader).has_resigned());
}

#[test]
fn resignation_has_a_time_limit() {
    let (mut cluster, leader) = start();
    cluster.paused.extend(others(leader));
    resign(&mut cluster, leader);
    assert!(!cluster.machine(leader).has_resigned());

    cluster.run(RESIGNATION_TIMEOUT);
    assert!(cluster.machine(leader).has_resigned());
}

#[test]
fn a_follower_that_has_resigned_is_no_successor() {
    for place in [0, 1] {
        let (mut cluster, leader) = start();
        let stopping = others(leader)[place];
        resign(&mut cluster, stopping);
        assert!(cluster.machine(stopping).has_resigned());
        assert_eq!(cluster.leader(), leader);

        resign(&mut cluster, leader);
        assert_eq!(cluster.leader(), others(leader)[1 - place]);
    }
}
