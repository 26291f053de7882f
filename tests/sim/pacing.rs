//! Nodes whose data does not fit into memory twice, under writes that change all of it during each snapshot.

use super::open_votes::{MILLISECOND, PATIENCE, roles};
use std::cell::Cell;
use std::time::Duration;
use synod_engine::thresholds::Thresholds;
use synod_gateway::Port;
use synod_paxos::NodeId;
use synod_proto::wire::hello::PROTOCOL_VERSION_MAX;
use synod_sim::Scenario;
use synod_sim::scenario::{Served, Socket};

/// The thresholds that the tests cross.
pub(super) const CROSSED: [&str; 2] = ["over unpaced_bytes", "over copied_ahead_bytes"];

const KEYS: usize = 100;
const KEYS_PER_WRITE: usize = 2;
const VALUE_BYTES: usize = 500;
const WINDOW_BYTES: usize = 4 << 10;
const BACKLOG_BYTES: usize = 2 * WINDOW_BYTES;
/// The `unpaced_bytes` of a node with too little memory for two copies of the data, and of one with enough.
const SHORT: u64 = 1 << 15;
const PLENTY: u64 = 1 << 20;

struct Load {
    cluster: Scenario,
    leader: NodeId,
    followers: [NodeId; 2],
    is_leader_paced: bool,
    rounds: usize,
    /// The most bytes of chosen entries that have waited at any node.
    waiting_bytes_max: Cell<usize>,
}

fn thresholds(unpaced_bytes: u64) -> Thresholds {
    let mut thresholds = Thresholds::REAL;
    thresholds.unpaced_bytes = unpaced_bytes;
    thresholds.copied_ahead_bytes = 1 << 10;
    thresholds.snapshot_block_bytes = 1 << 7;
    thresholds.snapshot_slice_bytes = 1 << 7;
    thresholds
}

impl Load {
    /// Three nodes of this protocol version that hold all keys.
    fn new(unpaced_bytes: u64, version: u16) -> Load {
        let seed = 1;
        let mut cluster = Scenario::new(3, seed);
        cluster.use_real_limits();
        cluster.set_latency(MILLISECOND / 10, MILLISECOND / 5);
        cluster.set_thresholds(thresholds(unpaced_bytes));
        cluster.change_settings(|settings| {
            settings.version = version;
            settings.cache_bytes = 1 << 10;
            settings.batch_bytes = WINDOW_BYTES / 2;
            settings.window_bytes = WINDOW_BYTES;
            settings.backlog_bytes = BACKLOG_BYTES;
        });
        for node in cluster.ids() {
            cluster.set_log_sizes(node, 1 << 14, 1 << 14);
            cluster.set_sync_time(node, 2 * MILLISECOND);
        }

        let [leader, followers @ ..] = roles(&mut cluster, seed);
        let is_leader_paced = unpaced_bytes < u64::MAX;
        let mut load = Load { cluster, leader, followers, is_leader_paced, rounds: 0, waiting_bytes_max: Cell::new(0) };
        load.overwrite();
        load
    }

    /// Sends a write for every key at once, the last key first, because a snapshot reaches that one last.
    fn send(&mut self) -> Vec<Socket> {
        self.rounds += 1;
        let pair = |key| format!(" k{key:03} {}-{key}{}", self.rounds, "+".repeat(VALUE_BYTES));
        let pairs = Vec::from_iter((0..KEYS).rev().map(pair));

        let mut sockets = Vec::new();
        for pairs in pairs.chunks(KEYS_PER_WRITE) {
            let socket = self.cluster.connect(self.leader, Port::Redis);
            self.cluster.send(socket, format!("MSET{}\r\nQUIT\r\n", pairs.concat()).as_bytes());
            sockets.push(socket);
        }
        sockets
    }

    /// Writes every key, and checks that each write succeeds.
    fn overwrite(&mut self) {
        let sockets = self.send();
        let waiting_bytes_max = &self.waiting_bytes_max;
        self.cluster.run_until(PATIENCE, |cluster| {
            for machine in cluster.ids().into_iter().filter_map(|node| cluster.machine(node)) {
                waiting_bytes_max.set(waiting_bytes_max.get().max(machine.replica().learner().unapplied_bytes()));
            }
            !sockets.iter().any(|socket| cluster.is_open(*socket))
        });
        for socket in sockets {
            assert_eq!(String::from_utf8_lossy(&self.cluster.receive(socket)), "+OK\r\n+OK\r\n");
        }
    }

    /// Runs some rounds of writes, during which there must be no election. All nodes then catch up.
    fn run(&mut self, before_round: impl Fn(&mut Load)) {
        let campaigns = self.cluster.campaigns();
        for _ in 0..6 {
            before_round(self);
            self.overwrite();
        }

        let written = self.cluster.status(self.leader).applied;
        let has_applied = |cluster: &Scenario| {
            cluster.ids().iter().all(|id| cluster.machine(*id).is_some_and(|node| node.state().applied() >= written))
        };
        assert!(self.cluster.run_until(PATIENCE, has_applied).is_some());
        // Only a leader that never waits may leave a follower so far behind.
        assert!(!self.is_leader_paced || self.cluster.count("restarts for a snapshot") == 0);
        assert_eq!(self.cluster.campaigns(), campaigns);
    }

    fn assert_paced(&self) {
        assert!(CROSSED.iter().all(|event| self.cluster.count(event) > 0));
        let waiting_bytes = self.waiting_bytes_max.get();
        assert!(
            waiting_bytes <= BACKLOG_BYTES + 2 * WINDOW_BYTES,
            "waiting-entries-are-bounded: {waiting_bytes} bytes"
        );
    }

    fn shows_wait(&mut self, node: NodeId) -> bool {
        self.cluster.command(node, "json status", PATIENCE).contains(r#""snapshot_delays_writes":true"#)
    }

    fn restart(&mut self, node: NodeId) {
        self.cluster.kill(node);
        self.cluster.start(node);
        assert!(self.cluster.served(Served::ByAll, PATIENCE).is_some());
    }
}

#[test]
fn writes_wait_for_snapshots_on_slow_disks() {
    let mut load = Load::new(SHORT, PROTOCOL_VERSION_MAX);
    for node in load.cluster.ids() {
        load.cluster.set_sync_time(node, 20 * MILLISECOND);
    }
    load.run(|_| {});
    load.assert_paced();
}

#[test]
fn store_that_fits_twice_never_waits() {
    let mut load = Load::new(PLENTY, PROTOCOL_VERSION_MAX);
    load.run(|_| {});
    assert!(load.cluster.count("truncates its log") > 0);
    assert!(CROSSED.iter().all(|event| load.cluster.count(event) == 0));
    assert!(!load.shows_wait(load.leader));
}

/// The snapshot keeps the flushed keys while new ones take their place.
#[test]
fn refill_after_a_flush_waits_for_the_snapshot() {
    let mut load = Load::new(SHORT, PROTOCOL_VERSION_MAX);
    load.run(|load| {
        for node in load.cluster.ids() {
            let socket = load.cluster.connect(node, Port::Debug);
            load.cluster.send(socket, b"snapshot\n");
        }
        let socket = load.cluster.connect(load.leader, Port::Redis);
        load.cluster.send(socket, b"FLUSHALL\r\n");
    });
    load.assert_paced();
}

/// The other two nodes are of the last release, so they form a quorum that never waits.
#[test]
fn follower_of_an_unpaced_leader_bounds_its_waiting_entries() {
    let mut load = Load::new(u64::MAX, PROTOCOL_VERSION_MAX - 1);
    let [upgraded, _] = load.followers;
    load.cluster.set_thresholds(thresholds(SHORT));
    load.cluster.change_settings(|settings| {
        if settings.node == upgraded {
            settings.version = PROTOCOL_VERSION_MAX;
        }
    });
    load.restart(upgraded);
    load.run(|_| {});
    load.assert_paced();
}

#[test]
fn waiting_leader_hands_over_when_its_disk_hangs() {
    let mut load = Load::new(SHORT, PROTOCOL_VERSION_MAX);
    let leader = load.leader;
    let is_behind = |cluster: &Scenario| cluster.machine(leader).is_some_and(|node| node.state().is_snapshot_behind());
    while load.cluster.run_until(100 * MILLISECOND, is_behind).is_none() {
        assert!(load.rounds < 20, "the snapshot is never behind");
        load.send();
    }

    load.cluster.hang_disk(leader, Duration::from_secs(60));
    assert!(load.shows_wait(leader));
    let has_successor = |cluster: &Scenario| cluster.leader().is_some_and(|node| node != leader);
    assert!(load.cluster.run_until(Duration::from_secs(2), has_successor).is_some());
    assert!(load.cluster.served(Served::ByAny, PATIENCE).is_some());
}

#[test]
fn far_behind_node_restarts_only_if_two_states_do_not_fit() {
    for (unpaced_bytes, restarts, installs) in [(SHORT, 1, 0), (PLENTY, 0, 1)] {
        let mut load = Load::new(unpaced_bytes, PROTOCOL_VERSION_MAX);
        let [behind, _] = load.followers;
        load.cluster.run_for(Duration::from_secs(1));
        load.cluster.kill(behind);
        load.cluster.run_for(Duration::from_secs(6)); // until the leader keeps no log for it
        for _ in 0..6 {
            load.overwrite();
        }
        load.cluster.run_for(Duration::from_secs(1));

        let events = ["restarts for a snapshot", "installs a snapshot"];
        let before = events.map(|event| load.cluster.count(event));
        load.cluster.start(behind);
        let written = load.cluster.status(load.leader).applied;
        let has_caught_up =
            |cluster: &Scenario| cluster.machine(behind).is_some_and(|node| node.state().applied() >= written);
        assert!(load.cluster.run_until(PATIENCE, has_caught_up).is_some());
        assert_eq!(events.map(|event| load.cluster.count(event)), [before[0] + restarts, before[1] + installs]);
    }
}
