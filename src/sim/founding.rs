//! Foundings under faults: several `synod init` commands at once, for any nodes, while processes crash, links fail and any
//! disks are lost. Requests arrive in any order, twice, and long after their command has ended, so only the nodes' own
//! rules protect the cluster. No leader is ever elected, because the main checker knows only one store.
//!
//! A *store* is a founded cluster id. It lives as long as a directory records it.

use super::faults::FaultSet;
use super::faults::disk_loss;
use super::joining::{entry_of, request};
use super::network::Conditions;
use super::node::StopCause;
use super::node::syncs::DiskSpeed;
use super::options::Options;
use super::report::transcript::Transcript;
use super::report::{Counts, Violation};
use super::world::World;
use fastrand::Rng;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;
use synod_paxos::NodeId;
use synod_proto::wire::RosterEntry;
use synod_proto::wire::hello::cluster_id;

/// The number of things that operators and faults do in a run.
const MOVES: usize = 60;
/// Longer than any run.
const NEVER: Duration = Duration::from_secs(86_400);
/// After the faults, a repeated command must succeed within this time.
const PATIENCE: Duration = Duration::from_secs(20);

struct Run {
    world: World,
    rng: Rng,
    /// Whether every node has the addresses of all in `--join`.
    has_full_lists: bool,
    /// A command names one node, and each other node with a chance of N in 4, where N is drawn from this range. With a
    /// low N, small clusters can exist side by side.
    shares: RangeInclusive<u8>,
    /// The roster of each command, by the id of its store.
    commands: BTreeMap<u64, Vec<RosterEntry>>,
    /// The store that each directory records.
    stores: Vec<Option<u64>>,
    counts: Counts,
}

/// Runs one seed, and returns counts of what happened.
pub fn run(seed: u64, transcript: &Transcript) -> Result<Counts, Violation> {
    let mut run = Run::new(seed, transcript.clone());
    for _ in 0..MOVES {
        // Both races of microseconds and timeouts of seconds matter.
        let most_us = 1 << run.rng.u32(4..20);
        let pause = Duration::from_micros(run.rng.u64(..most_us));
        run.pass(pause)?;
        run.make_move()?;
    }
    run.finish()?;
    Ok(run.counts)
}

impl Run {
    fn new(seed: u64, transcript: Transcript) -> Run {
        let mut rng = Rng::with_seed(seed);
        let size = rng.usize(2..=5);
        let options =
            Options { nodes: Some(size), faults: FaultSet::NONE, fault_duration: NEVER, ..Options::new(seed) };
        let mut world = World::with_clients(&options, transcript, Vec::new());
        world.cluster.network.conditions = Conditions::healthy(&mut rng);

        let has_full_lists = rng.bool();
        for node in &mut world.cluster.nodes {
            let ids = (1..=size as u16).map(NodeId);
            let mut join = Vec::from_iter(ids.filter(|_| has_full_lists || rng.bool()));
            if join.is_empty() {
                join.push(node.id);
            }
            node.set_join(join);
            node.may_join = true;
            node.settings.election_timeout = NEVER;
            node.settings.heartbeat = NEVER;
            if rng.bool() {
                node.never_blocks = true;
                node.speed = DiskSpeed::between(100, 50_000);
            }
        }

        Run {
            world,
            shares: [0..=0, 0..=2, 0..=4, 4..=4][rng.usize(..4)].clone(),
            rng,
            has_full_lists,
            commands: BTreeMap::new(),
            stores: vec![None; size],
            counts: Counts::default(),
        }
    }

    /// Makes one random move: a new command, the requests of an earlier one, or a fault.
    fn make_move(&mut self) -> Result<(), Violation> {
        let size = self.stores.len();
        let now = self.world.cluster.now;
        let node = self.rng.usize(..size);
        let other = self.rng.usize(..size);

        match self.rng.u8(0..20) {
            0..=2 => {
                // Often two operators begin at once.
                for _ in 0..self.rng.u8(1..=2) {
                    let first = self.rng.usize(..size);
                    let share = self.rng.u8(self.shares.clone());
                    let nodes = Vec::from_iter((0..size).filter(|at| *at == first || self.rng.u8(..4) < share));
                    if let Some(roster) = self.begin_command(&nodes) {
                        self.send_to_some(&roster)?;
                    }
                }
            }
            3..=11 => {
                if let Some(roster) = self.rng.choice(self.commands.values()).cloned() {
                    self.send_to_some(&roster)?;
                }
            }
            12 => self.world.cluster.stop_process_for(node, StopCause::Killed, 100_000),
            13 => self.world.cluster.stop_process_for(node, StopCause::PowerLost, 100_000),
            14 => self.world.cluster.nodes[node].disk.cut_power_after(self.rng.u64(1..=4)),
            15 if node != other => {
                let until = now + Duration::from_millis(self.rng.u64(..1_500));
                self.world.cluster.cut_link(node, other, until);
            }
            16 => self.lose_disk(node),
            17 => {
                // Every node that records a store loses its disk. Only the nodes that missed the end of the founding
                // keep theirs.
                let lost = Vec::from_iter((0..size).filter(|node| self.stores[*node].is_some()));
                for node in lost {
                    self.lose_disk(node);
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Begins a `synod init` for these nodes, and returns its roster. `None`: one of them is not running.
    fn begin_command(&mut self, nodes: &[usize]) -> Option<Vec<RosterEntry>> {
        let entries = nodes.iter().map(|node| entry_of(&self.world.cluster.nodes[*node]));
        let roster: Vec<RosterEntry> = entries.collect::<Option<_>>()?;
        let id = cluster_id(&self.world.cluster.nodes[0].settings.cluster_name, &roster);
        self.commands.insert(id, roster.clone());
        Some(roster)
    }

    fn send_to_some(&mut self, roster: &[RosterEntry]) -> Result<(), Violation> {
        for entry in roster {
            if self.rng.u8(0..4) > 0 {
                let is_trial = self.rng.u8(0..8) == 0;
                self.send(entry.node, roster, is_trial)?;
            }
        }
        Ok(())
    }

    fn send(&mut self, to: NodeId, roster: &[RosterEntry], is_trial: bool) -> Result<(), Violation> {
        let bytes = request(roster, is_trial);
        self.world.cluster.send_as_operator(usize::from(to.0) - 1, "`synod init`", bytes)?;
        self.check()
    }

    fn lose_disk(&mut self, node: usize) {
        self.world.cluster.stop_process_for(node, StopCause::PowerLost, 100_000);
        disk_loss::lose(&mut self.world.cluster, node);
        // A node that was founded sometimes starts without `--read-lease`, but one with an empty disk needs the flag.
        self.world.cluster.nodes[node].was_founded = false;
        let had_store = self.stores[node].take().is_some();
        let is_last = had_store && self.stores.iter().all(Option::is_none);
        self.counts.marks("stores lost", is_last.into());
    }

    fn pass(&mut self, span: Duration) -> Result<(), Violation> {
        let until = self.world.cluster.now + span;
        while self.world.cluster.queue.next_at().is_some_and(|at| at <= until) {
            self.world.step()?;
            self.check()?;
        }
        self.world.cluster.now = until;
        Ok(())
    }

    /// Checks the stores that nodes have joined since the last call.
    fn check(&mut self) -> Result<(), Violation> {
        for node in 0..self.stores.len() {
            let machine = self.world.cluster.nodes[node].machine().filter(|machine| machine.identity().is_founded());
            let Some(id) = machine.map(|machine| machine.identity().cluster_id()) else {
                continue;
            };
            if self.stores[node] != Some(id) {
                self.check_store(node, id)?;
                if !self.stores.contains(&Some(id)) {
                    self.counts.mark("stores founded");
                    self.hide_founding(node);
                }
                self.stores[node] = Some(id);
            }
        }
        Ok(())
    }

    /// Now and then the first founded node is cut off at once, so that others miss the end of the founding.
    fn hide_founding(&mut self, node: usize) {
        if self.rng.u8(..3) == 0 {
            let until = self.world.cluster.now + Duration::from_millis(self.rng.u64(..3_000));
            for other in (0..self.stores.len()).filter(|other| *other != node) {
                self.world.cluster.cut_link(node, other, until);
                self.world.cluster.cut_link(other, node, until);
            }
        }
    }

    /// Checks that `node` may join the store with cluster id `id`, given the commands so far and the other stores that
    /// live.
    fn check_store(&mut self, node: usize, id: u64) -> Result<(), Violation> {
        let fail = |rule, what: String| {
            let text = format!("n{} is founded with cluster {id:016x}, {what}", node + 1);
            Err(Violation { rule, text })
        };

        let Some(roster) = self.commands.get(&id) else {
            return fail("found-only-by-init", "whose roster no command has named".into());
        };
        if let Some(before) = self.stores[node] {
            return fail("founded-is-final", format!("after {before:016x}"));
        }

        for other in self.stores.iter().flatten().filter(|other| **other != id) {
            if let Some(shared) = self.commands[other].iter().find(|entry| roster.contains(entry)) {
                let what = format!("and {other:016x} lives with the same directory of {}", shared.node);
                return fail("later-roster-keeps-founders", what);
            }
            if self.has_full_lists {
                let what = format!("and {other:016x} lives at one of its --join addresses");
                return fail("survey-before-init", what);
            }
            self.counts.mark("stores that cannot see each other");
        }
        Ok(())
    }

    /// Without faults, a repeated command reaches each founder that still has its directory. If no store lives, a new
    /// command for all nodes founds one.
    fn finish(&mut self) -> Result<(), Violation> {
        for node in 0..self.stores.len() {
            self.world.cluster.nodes[node].disk.spare();
            self.world.cluster.stop_process_for(node, StopCause::Killed, 100_000);
        }
        self.pass(Duration::from_secs(5))?;

        let all = Vec::from_iter(0..self.stores.len());
        let living = self.stores.iter().flatten().next().map(|id| self.commands[id].clone());
        let roster = living.or_else(|| self.begin_command(&all)).expect("all nodes run");

        let until = self.world.cluster.now + PATIENCE;
        loop {
            let is_waiting = |entry: &&RosterEntry| {
                let node = usize::from(entry.node.0) - 1;
                self.stores[node].is_none() && entry_of(&self.world.cluster.nodes[node]) == Some(**entry)
            };
            let Some(waiting) = roster.iter().find(is_waiting).map(|entry| entry.node) else {
                return Ok(());
            };
            if self.world.cluster.now >= until {
                let text = format!("{waiting} is not founded {PATIENCE:?} after the faults");
                return Err(Violation { rule: "liveness", text });
            }

            for entry in &roster {
                self.send(entry.node, &roster, false)?;
            }
            self.pass(Duration::from_millis(200))?;
        }
    }
}
