//! Quotas that real memory lowers.

use super::cluster::Cluster;
use super::upgrade::others;
use crate::kv::Op;
use crate::machine::{Memory, Quota, is_quota_lowered};
use std::time::Duration;
use synod_paxos::NodeId;
use synod_proto::wire::Outcome;
use synod_proto::wire::request::Detail;

const SOON: Duration = Duration::from_millis(200);
const LIMIT_BYTES: u64 = 1_000_000;
/// What a value of 10,000 bytes takes in a fragmented heap.
const VALUE_HEAP_BYTES: u64 = 20_000;

/// A cluster in which one node has a heap that never shrinks.
struct Scene {
    cluster: Cluster,
    short: NodeId,
    keys: u64,
    heap_bytes: u64,
    log: Vec<String>,
}

impl Scene {
    fn new(version: u16, is_leader_short: bool) -> Scene {
        let mut cluster = Cluster::start(&[version; 3]);
        let leader = cluster.leader();
        cluster.run(SOON);
        Scene {
            cluster,
            short: if is_leader_short { leader } else { others(leader)[0] },
            keys: 0,
            heap_bytes: 0,
            log: Vec::new(),
        }
    }

    fn measure(&mut self, limit: u64) {
        self.heap_bytes = self.heap_bytes.max(self.keys * VALUE_HEAP_BYTES);
        let used = self.heap_bytes;
        self.log.extend(self.cluster.measure_memory(self.short, Memory { limit, used }));
        self.cluster.run(SOON);
    }

    /// The error is the detail of a refusal by the quota.
    fn write(&mut self, op: Op) -> Result<(), String> {
        let leader = self.cluster.leader();
        let request = self.cluster.write(leader, op);
        self.cluster.run(SOON);
        match &self.cluster.reply(request).expect("it is answered").outcome {
            Outcome::Done(_) => Ok(()),
            Outcome::NotDone { code, detail, .. } if Detail::of(*code, detail) == Detail::OverQuota => {
                Err(detail.clone())
            }
            other => panic!("{other:?}"),
        }
    }

    fn put(&mut self) -> Result<(), String> {
        self.write(Op::Put {
            key: self.keys.to_string().into(),
            value: vec![0; 10_000].into(),
            if_absent: false,
            want_previous: false,
        })?;
        self.keys += 1;
        Ok(())
    }

    /// Returns the refusal that ends it.
    fn fill(&mut self) -> String {
        loop {
            self.measure(LIMIT_BYTES);
            assert!(self.heap_bytes <= LIMIT_BYTES / 8 * 7, "the reserve is in use");
            if let Err(detail) = self.put() {
                return detail;
            }
        }
    }
}

#[test]
fn any_voter_stops_writes_before_its_memory_runs_out_and_freed_memory_is_used_again() {
    for is_leader_short in [false, true] {
        let mut scene = Scene::new(3, is_leader_short);
        let (detail, full) = (scene.fill(), scene.keys);
        assert!(detail.contains(&format!("{} is short of memory", scene.short)), "{detail}");
        assert!(scene.heap_bytes >= LIMIT_BYTES / 4 * 3, "refused too early");
        while scene.keys > 10 {
            scene.keys -= 1;
            let (key, want_previous) = (scene.keys.to_string().into(), false);
            scene.write(Op::Del { key, want_previous }).unwrap();
        }
        scene.fill();
        assert!(scene.keys >= full * 3 / 4, "{} of {full} keys fit again", scene.keys);
        scene.measure(100 * LIMIT_BYTES);
        scene.put().unwrap();
        let (first, last) = (&scene.log[0], &scene.log[scene.log.len() - 1]);
        assert!(first.starts_with("short of memory") && last.starts_with("no longer"), "{:?}", scene.log);
    }
}

#[test]
fn the_lowered_quota_of_an_absent_voter_lapses_and_its_configured_one_stays() {
    let mut scene = Scene::new(3, false);
    let (short, bytes) = (scene.short, 0x10_004d);
    assert!(is_quota_lowered(bytes), "a configured quota may look lowered");
    scene.cluster.quotas.insert(short, Quota { bytes, is_explicit: true });
    scene.cluster.stop_node(short);
    scene.cluster.start_node(short, 3);
    scene.cluster.run(SOON);
    scene.fill();
    scene.cluster.stop_node(short);
    scene.cluster.run(Duration::from_secs(5));
    scene.put().unwrap_err();
    scene.cluster.run(Duration::from_secs(5));
    scene.put().unwrap();
    let leader = scene.cluster.leader();
    assert_eq!(scene.cluster.machine(leader).quota().lowest, (bytes - 1, short));
}

#[test]
fn before_version_3_no_write_is_refused_for_real_memory() {
    let mut scene = Scene::new(2, true);
    scene.measure(1);
    scene.put().unwrap();
}
