//! The memory quota, and the reports that carry it.

use super::cluster::Cluster;
use super::upgrade::others;
use crate::kv::{Action, Condition, Op, Ttl, Txn};
use crate::machine::Quota;
use std::time::Duration;
use synod_paxos::NodeId;
use synod_proto::wire::{Code, Outcome};

const ALL: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const SOON: Duration = Duration::from_millis(200);
/// Holds nine values of [`put`].
const QUOTA_BYTES: u64 = 100_000;

fn put(key: usize) -> Op {
    Op::Put { key: key.to_string().into(), value: vec![0; 10_000].into(), if_absent: false, want_previous: false }
}

fn txn(action: Action) -> Op {
    Op::Txn(Box::new(Txn::of(action)))
}

fn restart_with(cluster: &mut Cluster, id: NodeId, (bytes, is_explicit): (u64, bool), version: u16) {
    cluster.quotas.insert(id, Quota { bytes, is_explicit });
    cluster.stop_node(id);
    cluster.start_node(id, version);
    cluster.leader();
    cluster.run(SOON);
}

fn started(version: u16) -> Cluster {
    let mut cluster = Cluster::start(&[version; 3]);
    cluster.leader();
    cluster.run(SOON);
    assert_eq!(cluster.machine(NodeId(1)).state().version(), version);
    cluster
}

/// Whether a request was done. If not, the quota has refused it.
fn is_done(cluster: &Cluster, request: u64) -> bool {
    match &cluster.reply(request).expect("it is answered").outcome {
        Outcome::Done(_) => true,
        Outcome::NotDone { code, detail, .. } if *code == Code::NoSpace && detail.contains("quota") => false,
        other => panic!("{other:?}"),
    }
}

fn run(cluster: &mut Cluster, op: Op) -> bool {
    let leader = cluster.leader();
    let request = cluster.write(leader, op);
    cluster.run(SOON);
    is_done(cluster, request)
}

/// Sends 20 writes at once, each of which gets a slot of its own or shares one. Returns how many were done.
fn fill(cluster: &mut Cluster) -> usize {
    let leader = cluster.leader();
    let requests: Vec<u64> = (0..20).map(|key| cluster.write(leader, put(key))).collect();
    cluster.run(SOON);
    requests.into_iter().filter(|request| is_done(cluster, *request)).count()
}

#[test]
fn the_lowest_quota_counts_also_for_open_slots_and_after_the_leader_and_its_voter_fail() {
    let mut cluster = started(3);
    let [small, other] = others(cluster.leader());
    restart_with(&mut cluster, small, (QUOTA_BYTES, false), 3);
    assert_eq!(fill(&mut cluster), 9);
    let leader = cluster.leader();
    cluster.stop_node(leader);
    assert!(!run(&mut cluster, put(20)), "at the next leader");
    cluster.start_node(leader, 3);
    cluster.run(SOON);
    cluster.stop_node(small);
    assert!(!run(&mut cluster, put(20)), "while the voter is absent");
    assert_eq!(cluster.machine(other).quota().lowest, (QUOTA_BYTES, small));
    restart_with(&mut cluster, small, (2 * QUOTA_BYTES, false), 3);
    assert!(run(&mut cluster, put(20)), "after its quota was raised");
}

#[test]
fn a_node_above_its_quota_starts_and_deletes_renewals_and_settle_pass() {
    let mut cluster = started(3);
    assert_eq!(fill(&mut cluster), 20);
    restart_with(&mut cluster, NodeId(1), (QUOTA_BYTES, true), 3);
    let (key, ttl) = ("0".into(), Ttl::After(60_000));
    assert!(!run(&mut cluster, txn(Action::Add { key: "n".into(), by: 1 })));
    assert!(run(&mut cluster, txn(Action::Expire { key, ttl })));
    assert!(run(&mut cluster, Op::Settle));
    for key in 0..15 {
        let key = key.to_string().into();
        assert!(run(&mut cluster, txn(Action::Del { key })));
    }
    let (key, offset, part) = ("far".into(), 100_000, "x".into());
    assert!(!run(&mut cluster, txn(Action::SetRange { key, offset, part })), "its offset counts");
    assert!(run(&mut cluster, put(0)));
}

#[test]
fn locks_have_a_bounded_reserve_and_a_held_one_can_always_be_marked_as_kept() {
    const TTL: Duration = Duration::from_secs(600);
    let mut cluster = started(3);
    restart_with(&mut cluster, NodeId(1), (QUOTA_BYTES, true), 3);
    assert_eq!(fill(&mut cluster), 9);
    let lock = |key: String, value_bytes| {
        let lease = format!("{key}/1");
        let put = Action::put_with_lease(key, vec![b'x'; value_bytes], lease.clone());
        Op::Txn(Box::new(Txn::default().then([Action::grant(lease, TTL), put])))
    };
    let mut count_taken = |prefix: &str, value_bytes| {
        let taken = (0..100).take_while(|name| run(&mut cluster, lock(format!("{prefix}{name}"), value_bytes)));
        taken.count()
    };
    assert_eq!(count_taken("data/", 8_000), 1, "the rest of the quota");
    assert_eq!(count_taken("lock/large", 9_000), 0);
    assert_eq!(count_taken("lock/", 8_000), 7);
    let mut value = "x".repeat(8_000);
    for is_first_mark in [true, false] {
        let held = Condition::value("lock/0", value.clone());
        value += ",done";
        let mark = Txn::when([held]).then([Action::put_with_ttl("lock/0", value.clone(), TTL)]);
        assert_eq!(run(&mut cluster, Op::Txn(Box::new(mark))), is_first_mark);
    }
}

#[test]
fn before_version_3_only_the_explicit_quota_of_the_leader_counts() {
    for (is_explicit, done) in [(false, 20), (true, 9)] {
        let mut cluster = started(2);
        for id in ALL {
            restart_with(&mut cluster, id, (QUOTA_BYTES, is_explicit), 2);
        }
        let [follower, _] = others(cluster.leader());
        restart_with(&mut cluster, follower, (1, true), 2);
        assert_ne!(cluster.leader(), follower);
        assert_eq!(fill(&mut cluster), done);
    }
}

#[test]
fn all_nodes_agree_on_whether_a_quorum_has_disk_space() {
    let mut cluster = started(3);
    for (id, bytes, obstacle) in [(1, 0, None), (2, 0, Some(Code::NoSpace)), (1, u64::MAX, None)] {
        cluster.set_free_bytes(NodeId(id), bytes);
        cluster.run(10 * SOON);
        assert_eq!(ALL.map(|id| cluster.write_obstacle(id)), [obstacle; 3]);
    }
}
