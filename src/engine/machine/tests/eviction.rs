//! What a leader with `--evict` deletes, and which writes wait for that.

use super::cluster::Cluster;
use super::programs::{answer, hold_votes, program, reply};
use crate::kv::testing::put_of;
use crate::kv::{Action, Op, State, Txn};
use crate::machine::{Adjustment, Memory, Quota};
use std::time::Duration;
use synod_paxos::NodeId;
use synod_proto::wire::Code;

const QUOTA: u64 = 1_000_000;
const SOON: Duration = Duration::from_millis(5);

/// A cluster in which only the leader has the flag.
struct Store {
    cluster: Cluster,
    leader: NodeId,
}

impl Store {
    fn start(version: u16) -> Store {
        let mut cluster = Cluster::start(&[version; 3]);
        cluster.leader();
        cluster.adjust = |settings| {
            settings.quota = Quota { bytes: QUOTA, is_explicit: true };
            settings.batch_bytes = 8_000;
        };
        for node in [1, 2, 3].map(NodeId) {
            cluster.stop_node(node);
            cluster.start_node(node, version);
            cluster.run(Duration::from_millis(200));
        }
        let leader = cluster.leader();
        cluster.machine_mut(leader).adjust(Adjustment::Evict(vec!["cache:".parse().unwrap()]));
        cluster.run(Duration::from_millis(200));
        Store { cluster, leader }
    }

    fn write(&mut self, op: Op) -> Result<(), Code> {
        let request = self.cluster.write(self.leader, op);
        self.cluster.run(SOON);
        answer(&self.cluster, request).map(drop)
    }

    /// Writes keys that each take about a hundredth of the quota.
    fn fill(&mut self, prefix: &str, keys: usize) {
        (0..keys).for_each(|key| self.write(put_of(format!("{prefix}{key:03}"), vec![0; 9_800])).unwrap());
    }

    fn state(&self) -> &State {
        self.cluster.machine(self.leader).state()
    }

    fn count(&self, prefix: &str) -> usize {
        self.state().stored_from(b"").filter(|(key, _)| key.starts_with(prefix.as_bytes())).count()
    }
}

fn txn(actions: impl IntoIterator<Item = Action>) -> Op {
    Op::Txn(Box::new(Txn::default().then(actions)))
}

#[test]
fn old_cache_keys_go_at_three_quarters_of_the_quota() {
    let mut store = Store::start(5);
    store.fill("cache", 20);
    store.fill("cache:old", 50);
    assert_eq!(store.count("cache:"), 50);
    store.fill("cache:new", 30);
    assert_eq!(store.count("cache0"), 20);
    assert!(store.count("cache:new") >= 28);
    assert!((730_000..=750_000).contains(&store.state().usage()));
    assert_eq!(store.cluster.machine(store.leader).evictor().evicted_keys(), 80 - store.count("cache:") as u64);
}

#[test]
fn a_burst_waits_for_evictions_without_spinning() {
    let mut store = Store::start(5);
    hold_votes(&mut store.cluster);
    let requests = Vec::from_iter((0..40).map(|key| {
        let ops = [put_of(format!("cache:{key}"), vec![0; 50_000]), program(&format!("fill cache:p{key} 50000"))];
        ops.map(|op| store.cluster.write(store.leader, op))
    }));
    store.cluster.run(SOON);
    let machine = store.cluster.machine(store.leader);
    assert!(machine.evictor().holds_writes() && !machine.has_writes_to_propose());
    store.cluster.release();
    store.cluster.run(20 * SOON);
    for [put, program] in requests {
        answer(&store.cluster, put).unwrap();
        assert_eq!(reply(&store.cluster, program), ";");
    }
}

#[test]
fn the_quota_refuses_writes_only_once_the_cache_is_empty() {
    let mut store = Store::start(5);
    store.fill("cache:", 70);
    assert_eq!(store.write(put_of("large", vec![0; 600_000])), Ok(()), "it exceeds the free quarter");
    assert!(store.count("cache:") > 10);
    assert_eq!(store.write(put_of("second", vec![0; 600_000])), Err(Code::NoSpace));
    assert_eq!(store.count("cache:"), 0);
    store.fill("cache:", 50);
}

#[test]
fn a_write_above_the_whole_quota_evicts_nothing() {
    let mut store = Store::start(5);
    store.fill("cache:", 70);
    assert_eq!(store.write(put_of("huge", vec![0; QUOTA as usize])), Err(Code::NoSpace));
    assert_eq!(store.count("cache:"), 70);
    assert_eq!(store.write(put_of("large", vec![0; 600_000])), Ok(()));
}

#[test]
fn eviction_spares_leased_keys_even_if_the_attachment_is_open() {
    let mut store = Store::start(5);
    store.fill("cache:", 10);
    store.write(txn([Action::grant("lease", Duration::from_secs(60)), Action::attach("cache:000", "lease")])).unwrap();
    hold_votes(&mut store.cluster);
    let attach = txn([Action::attach("cache:001", "lease"), Action::put_with_lease("cache:002", "new", "lease")]);
    for op in [attach, put_of("large", vec![0; 800_000])] {
        store.cluster.write(store.leader, op);
    }
    store.cluster.run(SOON);
    store.cluster.release();
    store.cluster.run(SOON);
    assert_eq!(store.count("cache:"), 3);
    assert!([b"cache:000", b"cache:001", b"cache:002"].iter().all(|key| store.state().get(*key).is_some()));
}

#[test]
fn a_single_cache_key_is_found_among_thousands() {
    let mut store = Store::start(5);
    for part in 0..3 {
        store.write(txn((0..1_000).map(|key| Action::put(format!("{part}/{key}"), "")))).unwrap();
    }
    for key in ["cache:b", "cache:a", "cache:c", "cache:a"] {
        assert_eq!(store.write(put_of(key, vec![0; 400_000])), Ok(()));
    }
    assert_eq!(store.state().keys(), 3_000);
}

#[test]
fn evictions_shrink_when_large_replies_have_no_space() {
    let mut store = Store::start(5);
    store.write(txn((0..100).map(|key| Action::put(format!("cache:{key}"), vec![0; 7_000])))).unwrap();
    store.cluster.machine_mut(store.leader).adjust(Adjustment::ReplyRoomBytes(8_500));
    let request = store.cluster.write(store.leader, put_of("large", vec![0; 600_000]));
    store.cluster.run(10 * SOON);
    answer(&store.cluster, request).unwrap();
}

#[test]
fn nothing_is_evicted_before_protocol_version_3() {
    let mut store = Store::start(2);
    store.fill("cache:", 90);
    assert_eq!(store.write(put_of("large", vec![0; 200_000])), Err(Code::NoSpace));
    assert_eq!(store.count("cache:"), 90);
}

#[test]
fn a_fallen_quota_does_not_hold_the_queue() {
    let mut store = Store::start(5);
    store.write(txn((0..500).map(|key| Action::put(format!("cache:{key:01000}"), "")))).unwrap();
    hold_votes(&mut store.cluster);
    store.cluster.measure_memory(store.leader, Memory { limit: 200_000, used: 0 });
    assert_eq!(store.write(put_of("cache:new", "value")), Err(Code::Busy));
    assert!(!store.cluster.machine(store.leader).evictor().holds_writes());
    store.cluster.release();
    store.cluster.run(40 * SOON);
    assert_eq!(store.write(put_of("cache:new", "value")), Ok(()));
}
