//! A search for flushes, prefix deletes and large writes that are not atomic, or whose removal does not end.
//!
//! Each round fills some databases with more keys than one entry removes, and flushes them or deletes a prefix. A fault or
//! further deletes then meet the unfinished removal, while clients use the flushed keys. Nobody reads their replies here, because the checker
//! compares every answer with its plain store.

use super::{Scenario, Socket};
use crate::report::Violation;
use fastrand::Rng;
use std::ops::Range;
use std::time::Duration;
use synod_engine::kv::State;
use synod_gateway::Port;
use synod_paxos::NodeId;

const ROUNDS: [Removal; 2] = [Removal::Flush, Removal::Prefix];
/// The keys of database 0, which a flush takes sixteen entries to remove. Databases 1 and 2 get fewer.
const KEYS: usize = 8_000;
/// More than one revision holds.
const KEYS_PER_COMMAND: usize = 1_600;
/// Three values of this size need two revisions.
const LARGE_VALUE_BYTES: usize = 700_000;
const MS: Duration = Duration::from_millis(1);
/// Within this time, a healthy cluster has elected a leader and has done what it was asked. It is shorter than the interval
/// of an idle leader's no-ops, which would remove flushed keys too.
const PATIENCE: Duration = Duration::from_secs(8);

/// What a run has reached while flushed keys were stored.
#[derive(Clone, Copy, Debug, Default)]
pub struct Reached {
    /// Further flushes of their database.
    pub flushes: u64,
    /// The first entries of new leaders.
    pub leaders: u64,
    /// Flushed keys that a write has used.
    pub writes: u64,
    /// Large deletes of a prefix that had flushed keys.
    pub large_deletes: u64,
    /// Small prefix deletes.
    pub small_deletes: u64,
    /// Flushes within a transaction.
    pub inner_flushes: u64,
    /// Writes of several revisions.
    pub large_writes: u64,
    /// Lists of a watch with a write of several revisions, at any time.
    pub watched_writes: u64,
    /// Emptied ranges that a watch was told of.
    pub watched_ranges: u64,
    /// Nodes that have lost power.
    pub crashes: u64,
    /// Snapshots from which a node has started.
    pub snapshots: u64,
    /// Those of them with an unfinished prefix delete.
    pub snapshots_with_deletes: u64,
}

/// What makes the keys of a round absent.
#[derive(Clone, Copy, Debug)]
enum Removal {
    Flush,
    Prefix,
}

/// What meets a removal.
#[derive(Clone, Copy, Debug)]
enum Disturbance {
    /// Not even a request follows the flush.
    Silence,
    /// Only further flushes and prefix deletes, which also precede half of the faults below.
    Overlaps,
    LeaderDies,
    LeaderIsCutOff,
    PowerFails,
    /// A node is cut off, takes a snapshot, and starts from it.
    StartFromSnapshot,
    /// Every node writes a snapshot while the removal goes on, and later starts from it.
    SnapshotsBeside,
}

const DISTURBANCES: [Disturbance; 7] = [
    Disturbance::Silence,
    Disturbance::Overlaps,
    Disturbance::LeaderDies,
    Disturbance::LeaderIsCutOff,
    Disturbance::PowerFails,
    Disturbance::StartFromSnapshot,
    Disturbance::SnapshotsBeside,
];

struct Run {
    scenario: Scenario,
    rng: Rng,
    reached: Reached,
}

/// Runs one seed.
///
/// # Errors
/// A healthy cluster does not remove its flushed keys.
///
/// # Panics
/// If any other invariant is violated.
pub fn run(seed: u64) -> Result<Reached, Violation> {
    let mut scenario = Scenario::with_watchers([3, 3, 3, 3, 3, 3, 5, 1][seed as usize % 8], seed, 2);
    scenario.use_real_limits();
    scenario.set_segment_bytes(1 << 20);
    scenario.set_latency(MS / 10, MS);
    let mut run = Run { scenario, rng: Rng::with_seed(seed), reached: Reached::default() };

    // Consecutive seeds take the disturbances in turn, so that a few of them cover all.
    for (round, removal) in ROUNDS.into_iter().enumerate() {
        run.fill()?;
        run.remove_and_disturb(removal, DISTURBANCES[(seed as usize * ROUNDS.len() + round) % DISTURBANCES.len()]);
        run.await_removal()?;
    }

    let met = run.scenario.world.cluster.shared.checks.borrow().meetings_with_flushed_keys();
    Ok(Reached {
        flushes: met.flushes,
        leaders: met.leaders,
        writes: met.writes,
        large_deletes: met.large_deletes,
        small_deletes: met.small_deletes,
        inner_flushes: met.inner_flushes,
        large_writes: met.large_writes,
        watched_writes: run.scenario.count("large writes watched"),
        watched_ranges: run.scenario.count("emptied ranges watched"),
        ..run.reached
    })
}

impl Run {
    fn any_node(&mut self) -> NodeId {
        self.rng.choice(self.scenario.ids()).expect("a cluster has a node")
    }

    fn send(&mut self, node: NodeId, port: Port, lines: &str) -> Socket {
        let socket = self.scenario.connect(node, port);
        self.scenario.send(socket, format!("{lines}\n").as_bytes());
        socket
    }

    fn fill(&mut self) -> Result<(), Violation> {
        self.scenario.run_until(PATIENCE, |scenario| scenario.leader().is_some());
        let Some(leader) = self.scenario.leader() else {
            return Err(Violation { rule: "liveness", text: "a healthy cluster has no leader".into() });
        };
        self.scenario.run_for(100 * MS);

        let mut sockets = Vec::new();
        for (db, keys) in [(0, KEYS), (1, KEYS_PER_COMMAND), (2, 500)] {
            self.send(leader, Port::Redis, &format!("SELECT {db}\nRPUSH list a b\nSET ttl 1 PX 100000"));
            for first in (0..keys).step_by(KEYS_PER_COMMAND) {
                let write = set_all(first..keys.min(first + KEYS_PER_COMMAND));
                sockets.push(self.send(leader, Port::Redis, &format!("SELECT {db}\n{write}\nQUIT")));
            }
        }
        if self.rng.u8(..4) == 0 {
            let writes = String::from_iter((0..3).map(|key| format!("SETRANGE k{key} {LARGE_VALUE_BYTES} x\n")));
            sockets.push(self.send(leader, Port::Redis, &format!("SELECT 3\nMULTI\n{writes}EXEC\nQUIT")));
        }
        self.scenario.run_until(PATIENCE, |scenario| !sockets.iter().any(|socket| scenario.is_open(*socket)));

        // These keys come last in the removal. Two of them expire during it, or soon after.
        let [brief_ms, ttl_ms] = [(); 2].map(|()| self.rng.u64(30..80));
        for line in [
            "lease grant 60s --id lasting".to_string(),
            format!("put lasting {} --lease lasting", self.rng.u64(..)),
            format!("put __db2__:lock {} --lease lasting", self.rng.u64(..)),
            format!("lease grant {brief_ms}ms --id brief"),
            format!("put leased {} --lease brief", self.rng.u64(..)),
            format!("put short {} --ttl {ttl_ms}ms", self.rng.u64(..)),
        ] {
            self.scenario.command(leader, &line, PATIENCE);
        }
        Ok(())
    }

    fn remove_and_disturb(&mut self, removal: Removal, disturbance: Disturbance) {
        let Some(leader) = self.scenario.leader() else { return };
        let flush = if self.rng.bool() { "FLUSHALL" } else { "FLUSHDB" };
        let node = self.any_node();
        match removal {
            Removal::Flush => self.send(node, Port::Redis, flush),
            Removal::Prefix => self.send(node, Port::Debug, "del --prefix k --yes"),
        };

        let is_silent = matches!(disturbance, Disturbance::Silence);
        let has_overlaps = match (disturbance, removal) {
            (Disturbance::Overlaps, _) => true,
            // A node must also start from a snapshot with a flush alone.
            (Disturbance::Silence, _) | (Disturbance::StartFromSnapshot, Removal::Flush) => false,
            _ => self.rng.bool(),
        };
        if has_overlaps {
            self.overlap(leader, flush);
        }
        for _ in 0..100 {
            // A snapshot also needs a newer key, which lies among the flushed ones.
            if matches!(disturbance, Disturbance::StartFromSnapshot) {
                let put = format!("put k{} {}", KEYS - 1, self.rng.u64(..));
                self.send(leader, Port::Debug, &put);
            }
            if is_removing(&self.scenario, leader) {
                break;
            }
            // These requests may share the entry of the flush, or follow it before it is applied.
            self.use_keys(if is_silent { 0 } else { 3 }, MS / 2);
        }

        match disturbance {
            Disturbance::Silence => return,
            Disturbance::Overlaps => {}
            Disturbance::LeaderDies => self.scenario.kill(leader),
            Disturbance::LeaderIsCutOff => self.scenario.isolate(leader),
            Disturbance::PowerFails => self.cut_power_of_all(),
            Disturbance::StartFromSnapshot => self.start_from_snapshot(leader),
            Disturbance::SnapshotsBeside => {
                for node in self.scenario.ids() {
                    self.send(node, Port::Debug, "snapshot");
                }
            }
        }

        // Requests arrive during the rest of the removal, and again wait for any new leader.
        for _ in 0..10 {
            self.use_keys(4, MS);
        }
        self.scenario.run_until(PATIENCE / 4, |scenario| scenario.leader().is_some());
        for _ in 0..10 {
            self.use_keys(4, MS);
        }

        if matches!(disturbance, Disturbance::SnapshotsBeside) {
            self.scenario.run_for(200 * MS);
            self.cut_power_of_all();
        }
    }

    /// Writes keys among the flushed ones, and deletes them again in several ways. A removal takes only a few round trips,
    /// so these requests follow its beginning closely. `k7` has a few more keys than one revision.
    fn overlap(&mut self, leader: NodeId, flush: &str) {
        let large_write = set_all(4_000..5_200);
        let mut requests = [
            (Port::Redis, large_write.as_str()),
            (Port::Debug, "del --prefix k7 --yes"),
            (Port::Debug, "del --prefix k --yes"),
            (Port::Debug, "del --prefix __db --yes"),
            (Port::Redis, "SELECT 2\nMULTI\nFLUSHDB\nSET k1 again\nEXEC"),
            (Port::Redis, flush),
        ];
        self.rng.shuffle(&mut requests);

        for (port, lines) in requests {
            // Only a listing shows a key that has come and gone between two deletes.
            let put = format!("put k99{} {}", self.rng.usize(..10), self.rng.u64(..));
            self.send(leader, Port::Debug, &put);
            self.scenario.run_for(MS / 4);
            self.send(leader, port, lines);
            self.send(leader, Port::Debug, &"list --from k99 --limit 20\n".repeat(4));
        }
    }

    fn cut_power_of_all(&mut self) {
        for node in self.scenario.ids() {
            self.reached.crashes += u64::from(is_removing(&self.scenario, node));
            self.scenario.cut_power(node);
        }
    }

    fn start_from_snapshot(&mut self, node: NodeId) {
        self.scenario.isolate(node);
        self.scenario.run_for(20 * MS);
        self.scenario.command(node, "snapshot", PATIENCE);
        self.scenario.run_for(200 * MS);
        self.scenario.cut_power(node);
        self.scenario.run_for(20 * MS);

        // A node that had replayed the flush instead would know the changes after it.
        let state = state_of(&self.scenario, node).filter(|state| state.has_flushed_keys());
        let is_loaded = state.is_some_and(|state| state.changes_after(state.revision() - 1).is_none());
        let has_delete = state.is_some_and(|state| state.prefix_deletes().next().is_some());
        self.reached.snapshots += u64::from(is_loaded);
        self.reached.snapshots_with_deletes += u64::from(is_loaded && has_delete);
    }

    /// Sends this many requests about the flushed keys, each to any node, and lets `pause` pass.
    fn use_keys(&mut self, requests: usize, pause: Duration) {
        for _ in 0..requests {
            let node = self.any_node();
            let (port, lines) = if self.rng.bool() {
                (Port::Redis, self.redis_request())
            } else {
                (Port::Debug, self.native_request())
            };
            self.send(node, port, &lines);
        }
        self.scenario.run_for(pause);
    }

    /// The checker runs only those programs again that write. So the reads of programs stand in transactions with a write.
    fn redis_request(&mut self) -> String {
        let db = [0, 0, 0, 1, 2][self.rng.usize(..5)];
        let [key, other] = [(); 2].map(|()| format!("k{}", self.rng.usize(..KEYS)));
        let lines = match self.rng.u8(..11) {
            0 => format!("GET {key}"),
            1 => format!("INCR {key}"),
            2 => format!("SET {key} new NX GET"),
            3 => format!("COPY {key} {other}"),
            4 => "RPUSH list c\nLPOP list".into(),
            5 => format!("WATCH {key}\nMULTI\nINCR watched\nEXEC"),
            6 => format!("MULTI\nINCR {key}\nDBSIZE\nPERSIST ttl\nEXEC"),
            7 => format!("MULTI\nINCR {key}\nKEYS k99*\nEXISTS {other} leased short\nEXEC"),
            8 if self.rng.u8(..4) == 0 => {
                let first = self.rng.usize(..KEYS);
                set_all(first..first + 1_100)
            }
            9 if db != 0 => format!("MULTI\nINCR {key}\nFLUSHDB\nINCR {other}\nEXEC"),
            _ => "KEYS k98*".into(),
        };
        format!("SELECT {db}\n{lines}")
    }

    fn native_request(&mut self) -> String {
        let key = format!("k{}", self.rng.usize(..KEYS));
        let value = self.rng.u64(..);
        match self.rng.u8(..12) {
            0 => format!("put {key} {value} --if-absent"),
            1 => format!("incr {key}"),
            2 => format!("del {key}"),
            3 => format!("txn if {key} exists; get {key}; else; get lasting"),
            4 => format!("list --from {key} --limit 5"),
            5 => format!("list --to {key} --limit 5 --reverse"),
            6 => "list --count".into(),
            7 => "lease keys lasting".into(),
            8 => "lease list".into(),
            9 => format!("del --prefix k{} --yes", self.rng.usize(..100)),
            10 => format!("del --prefix __db{}__:k --yes", self.rng.usize(1..3)),
            _ => "lease revoke lasting".into(),
        }
    }

    /// Ends the faults, and waits until all nodes have applied the whole removal.
    fn await_removal(&mut self) -> Result<(), Violation> {
        self.scenario.heal();
        for node in self.scenario.ids() {
            self.scenario.start(node);
        }

        let is_over = |scenario: &Scenario| {
            let chosen = scenario.world.cluster.shared.checks.borrow().chosen_upto();
            let is_done = |state: &State| state.applied() == chosen && !state.has_flushed_keys();
            scenario.ids().into_iter().all(|node| state_of(scenario, node).is_some_and(is_done))
        };
        if self.scenario.run_until(PATIENCE, is_over).is_none() {
            let text = format!("a node still stores flushed keys after {PATIENCE:?}, or is behind");
            return Err(Violation { rule: "expire-without-writes", text });
        }
        Ok(())
    }
}

/// The command that sets the keys with these numbers.
fn set_all(numbers: Range<usize>) -> String {
    format!("MSET{}", String::from_iter(numbers.map(|number| format!(" k{number} 1"))))
}

fn state_of(scenario: &Scenario, node: NodeId) -> Option<&State> {
    Some(scenario.machine(node)?.state())
}

fn is_removing(scenario: &Scenario, node: NodeId) -> bool {
    state_of(scenario, node).is_some_and(State::has_flushed_keys)
}
