//! A flush or a mass expiry leaves time for other clients, and still needs few round trips between distant nodes.

use super::pubsub::{ask, talk};
use super::sweeps::near_nodes_with;
use std::time::Duration;
use synod::paxos::NodeId;
use synod_engine::kv::State;
use synod_engine::machine::{Quota, Settings};
use synod_gateway::Port;
use synod_redis::sweep::PART_FIELDS_MAX;
use synod_sim::Scenario;

const MS: Duration = Duration::from_millis(1);
const NEAR: Duration = Duration::from_micros(200);
const FAR: Duration = Duration::from_millis(100);
const PATIENCE: Duration = Duration::from_secs(20);
/// Items expire this long after the cluster has begun to serve, which is enough to write them.
const TTL: Duration = Duration::from_secs(10);

struct Store {
    cluster: Scenario,
    leader: NodeId,
    /// When items with a TTL expire.
    deadline_unix_ms: u64,
}

/// For how long a write has waited, and how many items were removed meanwhile.
#[derive(Default)]
struct Wait {
    time: Duration,
    removals: usize,
}

impl Store {
    fn new(nodes: usize) -> Store {
        Store::with_settings(nodes, |_| {})
    }

    fn with_settings(nodes: usize, change: impl Fn(&mut Settings)) -> Store {
        let (mut cluster, leader) = near_nodes_with(nodes, change);
        cluster.set_latency(NEAR / 2, NEAR / 2);
        let deadline_unix_ms = cluster.unix_ms() + TTL.as_millis() as u64;
        Store { cluster, leader, deadline_unix_ms }
    }

    /// Runs a statement of Lua for each number `n` below `count`. `at` is the deadline.
    fn fill(&mut self, count: usize, statement: &str) {
        let at = self.deadline_unix_ms;
        for first in (0..count).step_by(1_000) {
            let script = format!("local at = '{at}' for n = {first}, {} do {statement} end", first + 999);
            assert_eq!(ask(&mut self.cluster, self.leader, &format!("EVAL \"{script}\" 0")), "$-1");
        }
    }

    fn with_keys(nodes: usize, keys: usize) -> Store {
        let mut store = Store::new(nodes);
        store.fill(keys, "redis.call('set', 'k' .. n, 1, 'pxat', at)");
        store
    }

    fn state(&self) -> &State {
        self.cluster.machine(self.leader).expect("it runs").state()
    }

    fn follower(&self) -> NodeId {
        self.cluster.ids().into_iter().find(|node| *node != self.leader).expect("it has several nodes")
    }

    /// Lets time pass until `count` has begun to fall.
    fn await_removal(&mut self, count: fn(&State) -> usize) {
        assert!(self.cluster.unix_ms() < self.deadline_unix_ms, "the items are written before they expire");
        let full = count(self.state());
        let leader = self.leader;
        let has_begun = |cluster: &Scenario| count(cluster.machine(leader).expect("it runs").state()) < full;
        self.cluster.run_until(PATIENCE, has_begun).expect("the removal begins");
    }

    /// A client writes until `count` is zero. Returns the most that one of its writes has waited.
    fn longest_wait(&mut self, count: fn(&State) -> usize) -> Wait {
        let socket = self.cluster.connect(self.leader, Port::Redis);
        talk(&mut self.cluster, socket, "SELECT 1").expect("the node answers");
        let began = self.cluster.unix_ms();
        let mut longest = Wait::default();
        while let before @ 1.. = count(self.state()) {
            let sent = self.cluster.unix_ms();
            assert!(sent - began < PATIENCE.as_millis() as u64, "the removal does not end");
            let reply = talk(&mut self.cluster, socket, "INCR other").expect("the node answers");
            assert!(reply.starts_with(':'), "{reply}");

            longest.time = longest.time.max(Duration::from_millis(self.cluster.unix_ms() - sent));
            longest.removals = longest.removals.max(before - count(self.state()));
        }
        longest
    }
}

#[test]
fn mass_expiry_leaves_time_for_writes() {
    for nodes in [1, 3] {
        let mut store = Store::with_keys(nodes, 16_000);
        store.await_removal(State::expiring_keys);
        // All these keys fit into the widest window, and take 41 ms to remove.
        let waited = store.longest_wait(State::expiring_keys).time;
        assert!(waited <= 25 * MS, "{nodes} nodes: a write waits for {waited:?}");
    }
}

#[test]
fn mass_expiry_between_distant_nodes_takes_few_round_trips() {
    let mut store = Store::with_keys(3, 48_000);
    store.cluster.set_latency(FAR / 2, FAR / 2);
    store.await_removal(State::expiring_keys);

    // Three full windows remove the keys, and the first of them has just arrived.
    let leader = store.leader;
    let is_empty = |cluster: &Scenario| cluster.machine(leader).expect("it runs").state().expiring_keys() == 0;
    let took = store.cluster.run_until(PATIENCE, is_empty).expect("the keys are removed");
    assert!(took <= 4 * FAR, "{took:?}");
}

#[test]
fn copy_of_a_set_does_not_hurry_the_sweep() {
    let mut store = Store::new(1);
    store.fill(10_000, "redis.call('sadd', 'members', n)");
    for first in (0..30_000).step_by(1_000) {
        let pairs = String::from_iter((first..first + 1_000).map(|number| format!(" {number} 1")));
        let line = format!("HSETEX visits PXAT {} FIELDS 1000{pairs}", store.deadline_unix_ms);
        assert_eq!(ask(&mut store.cluster, store.leader, &line), ":1");
    }
    assert_eq!(ask(&mut store.cluster, store.leader, "HSET visits title today"), ":1");
    store.await_removal(State::expiring_fields);

    let socket = store.cluster.connect(store.leader, Port::Redis);
    let copies = "COPY members first\nCOPY members second\nCOPY members third\n";
    store.cluster.send(socket, copies.as_bytes());

    let freed = store.longest_wait(State::expiring_fields).removals;
    assert_eq!(store.cluster.receive(socket), b":1\r\n:1\r\n:1\r\n");
    // A write may meet the open sweep and the next one.
    assert!(freed <= 2 * PART_FIELDS_MAX, "a write waits for {freed} fields");
}

/// The keys that a flush of database 0 has yet to remove.
fn unflushed(state: &State) -> usize {
    (state.key_counts()[0].keys + state.flushed_keys()) as usize
}

fn with_lasting_keys(nodes: usize, keys: usize, change: impl Fn(&mut Settings)) -> Store {
    let mut store = Store::with_settings(nodes, change);
    for first in (0..keys).step_by(1_000) {
        let pairs = String::from_iter((first..first + 1_000).map(|number| format!(" k{number} 1")));
        assert_eq!(ask(&mut store.cluster, store.leader, &format!("MSET{pairs}")), "+OK");
    }
    store
}

#[test]
fn flush_leaves_time_for_writes() {
    for nodes in [1, 3] {
        let mut store = with_lasting_keys(nodes, 30_000, |_| {});
        let campaigns = store.cluster.campaigns();
        let flusher = store.cluster.connect(store.leader, Port::Redis);
        store.cluster.send(flusher, b"FLUSHDB\r\n");

        // As in a mass expiry. All keys take 77 ms to remove.
        let waited = store.longest_wait(unflushed).time;
        assert!(waited <= 25 * MS, "{nodes} nodes: a write waits for {waited:?}");
        assert_eq!(store.cluster.campaigns(), campaigns);
    }
}

#[test]
fn flush_between_distant_nodes_takes_one_round_trip() {
    let mut store = with_lasting_keys(3, 45_000, |_| {});
    store.cluster.set_latency(FAR / 2, FAR / 2);

    let began = store.cluster.unix_ms();
    assert_eq!(ask(&mut store.cluster, store.leader, "FLUSHALL"), "+OK");
    let took = Duration::from_millis(store.cluster.unix_ms() - began);
    assert!(took < FAR + 10 * MS, "{took:?}");
    assert!(store.state().has_flushed_keys());
    assert_eq!(store.cluster.status(store.leader).keys, 0);

    // Three full windows remove the keys, although no request follows.
    let leader = store.leader;
    let is_empty = |cluster: &Scenario| cluster.machine(leader).expect("it runs").state().keys() == 0;
    let took = store.cluster.run_until(PATIENCE, is_empty).expect("the keys are removed");
    assert!(took <= 5 * FAR, "{took:?}");
}

#[test]
fn write_waits_for_the_space_of_flushed_keys() {
    let quota = Quota { bytes: 3_000_000, is_explicit: true };
    let mut store = with_lasting_keys(3, 30_000, |settings| settings.quota = quota);
    let write = "SETRANGE large 2000000 x";
    assert!(ask(&mut store.cluster, store.leader, write).starts_with("-OOM"));

    let follower = store.follower();
    assert_eq!(ask(&mut store.cluster, follower, &format!("FLUSHDB | {write}")), "+OK :2000001");
}
