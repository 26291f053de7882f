//! A cluster on small disks, with one Redis client that repeats what is refused, and a client of the debug port.

use super::disks::DiskRecord;
use super::shape::{SEGMENT_BYTES, Shape};
use crate::node::SimNode;
use crate::report::Violation;
use crate::scenario::{NO_END, Scenario, Socket, place};
use std::time::Duration;
use synod_engine::kv::State;
use synod_engine::limits::FREE_SPACE_EVERY;
use synod_engine::machine::Settings;
use synod_gateway::Port;
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_redis::value::Value;

/// A refusal *lasts* if no command succeeds for this time.
const LASTING: Duration = Duration::from_secs(4);
/// The time between two looks for replies.
const STEP: Duration = Duration::from_millis(1);
/// The longest pause of the client. The space of removed files returns after each pause, and after a wait of this length.
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// The files beside the log and the snapshots take this much. On a real disk, they are negligible.
const SMALL_FILES_BYTES: u64 = 12 << 10;
/// The disk of an absent voter. No drawn one is larger.
const LARGE_DISK_BYTES: u64 = 1_000 * SEGMENT_BYTES;

pub(super) struct Site {
    scenario: Scenario,
    pub(super) records: Vec<DiskRecord>,
    /// The client's connection. It goes to the node with the largest disk, which never has to fall behind.
    socket: Socket,
    /// The node whose disk another program fills.
    crowded: Option<NodeId>,
    /// The voters that are neither dead nor paused.
    present: Vec<NodeId>,
}

/// A refusal that lasts.
pub(super) struct Refusal {
    pub(super) command: String,
    error: String,
}

impl Refusal {
    pub(super) const RULE: &str = "full-store-can-be-emptied";

    pub(super) fn is_for_disk(&self) -> bool {
        self.error.contains("MISCONF")
    }
}

impl From<Refusal> for Violation {
    fn from(Refusal { command, error }: Refusal) -> Violation {
        Violation { rule: Refusal::RULE, text: format!("`{command:.30}` gets {error}") }
    }
}

impl Site {
    /// The first leader gets the first disk of `shape`, whichever node wins the election. The list is rotated to match.
    pub(super) fn new(seed: u64, shape: &mut Shape, cache_prefix: Option<&str>) -> Site {
        let mut scenario = Scenario::new(shape.disk_bytes.len(), seed);
        scenario.world.cluster.shared.checks.borrow_mut().allow_equal_values();
        scenario.set_latency(STEP / 5, STEP);
        for node in &mut scenario.world.cluster.nodes {
            scale_down(node, shape);
            if let Some(prefix) = cache_prefix {
                node.evict.push(prefix.parse().expect("it covers no lock"));
                scenario.world.cluster.shared.checks.borrow_mut().evictions.allow(node.id, prefix.into());
            }
            node.disk.set_capacity(LARGE_DISK_BYTES);
        }

        // A new cluster raises its protocol version only while it has no data.
        let is_ready = |scenario: &Scenario| {
            let leader = scenario.leader().and_then(|leader| scenario.machine(leader));
            leader.is_some_and(|leader| leader.state().version() == leader.settings().version)
        };
        scenario.run_until(LASTING, is_ready).expect("the cluster starts");

        shape.disk_bytes.rotate_right(place(scenario.leader().expect("the cluster is ready")));
        let (absent, present): (Vec<_>, Vec<_>) =
            scenario.ids().into_iter().partition(|id| shape.disk_bytes[place(*id)] == 0);
        for at in present.iter().copied().map(place) {
            scenario.world.cluster.nodes[at].disk.set_capacity(shape.disk_bytes[at] + SMALL_FILES_BYTES);
        }
        scenario.run_for(PAUSE_MAX);

        for id in absent {
            if shape.are_absent_paused {
                scenario.pause(id, NO_END);
            } else {
                scenario.kill(id);
            }
        }
        scenario.run_for(FREE_SPACE_EVERY);

        let crowded = if shape.crowdings > 0 { scenario.leader() } else { None };
        let others = scenario.ids().into_iter().filter(|id| Some(*id) != crowded);
        let largest = others.max_by_key(|id| shape.disk_bytes[place(*id)]).expect("a majority is left");
        let socket = scenario.connect(largest, Port::Redis);
        Site { scenario, records: vec![DiskRecord::NEW; shape.disk_bytes.len()], socket, crowded, present }
    }

    pub(super) fn nodes(&self) -> &[SimNode] {
        &self.scenario.world.cluster.nodes
    }

    pub(super) fn now(&self) -> Time {
        self.scenario.world.cluster.now
    }

    /// Each node with the record of its disk.
    pub(super) fn disks(&mut self) -> impl Iterator<Item = (&mut SimNode, &mut DiskRecord)> {
        self.scenario.world.cluster.nodes.iter_mut().zip(&mut self.records)
    }

    /// The state at the client's node.
    pub(super) fn state(&self) -> &State {
        self.scenario.machine(self.socket.node).expect("the node runs").state()
    }

    /// Once every disk has been short, any follower may have fallen behind, and reads time out there.
    pub(super) fn move_client_to_leader(&mut self) {
        let Some(leader) = self.scenario.leader() else { return };
        self.scenario.close(self.socket);
        self.socket = self.scenario.connect(leader, Port::Redis);
        self.scenario.run_for(STEP);
    }

    /// The other program, if there is one, takes half of the free space, and the node has time to notice.
    pub(super) fn crowd(&mut self) {
        let Some(node) = self.crowded else { return };
        let disk = &self.nodes()[place(node)].disk;
        disk.set_capacity(disk.capacity().midpoint(disk.used_bytes()));
        self.wait(2 * PAUSE_MAX);
    }

    /// Another program writes a file to every disk. It leaves a segment, the reserve and `deletes_bytes` free, and a disk that
    /// can hold some data. Of the other free space, it takes `eighths`.
    pub(super) fn add_late_file(&mut self, shape: &Shape, eighths: u64, deletes_bytes: u64) {
        for SimNode { disk, .. } in self.nodes() {
            let left_bytes =
                disk.used_bytes().max(3 * SEGMENT_BYTES) + SEGMENT_BYTES + shape.kept_bytes() + deletes_bytes;
            let file_bytes = disk.capacity().saturating_sub(left_bytes) * eighths / 8;
            disk.set_capacity(disk.capacity() - file_bytes);
        }
        self.wait(2 * PAUSE_MAX);
    }

    /// The space that other programs leave on each disk.
    pub(super) fn capacities(&self) -> Vec<u64> {
        self.nodes().iter().map(|node| node.disk.capacity()).collect()
    }

    /// Changes that space, and gives the nodes time to notice.
    pub(super) fn set_capacities(&mut self, capacities: impl Iterator<Item = u64>) {
        for (node, capacity) in self.nodes().iter().zip(capacities) {
            node.disk.set_capacity(capacity);
        }
        self.wait(2 * PAUSE_MAX);
    }

    /// The usage down to which `synod doctor` tells the operator to delete, for the disks of a majority.
    pub(super) fn advised_usage(&self) -> u64 {
        let disks = self.present.iter().filter_map(|id| Some(self.scenario.machine(*id)?.disk()));
        let mut goals = Vec::from_iter(disks.map(|disk| match disk.relief_bytes {
            0 => disk.data_bytes / 4 * 3,
            relief_bytes => relief_bytes.min(disk.data_bytes / 4 * 3),
        }));
        goals.sort_unstable();
        goals[goals.len() - 1 - self.nodes().len() / 2]
    }

    /// Whether the leader has the reserve, and an absent voter could pass for a follower that has it too. If so, returns
    /// whether that voter has ever answered this leader.
    pub(super) fn stand_in(&self, shape: &Shape) -> Option<bool> {
        let leader = self.scenario.machine(self.scenario.leader()?)?.replica();
        let absent = self.scenario.ids().into_iter().find(|id| !self.present.contains(id))?;
        let has_space = leader.free_bytes() > shape.kept_bytes() + 2 * SEGMENT_BYTES;
        has_space.then(|| leader.peer_progress().iter().any(|(id, _)| *id == absent))
    }

    /// Cuts the power of the nodes whose disk has at least this size.
    pub(super) fn restart(&mut self, disk_bytes_min: u64) {
        for &id in &self.present {
            if self.nodes()[place(id)].disk.capacity() >= disk_bytes_min + SMALL_FILES_BYTES {
                self.scenario.cut_power(id);
            }
        }
        self.scenario.run_until(LASTING, |scenario| scenario.leader().is_some());
    }

    /// Lets at least this time pass.
    pub(super) fn wait(&mut self, span: Duration) {
        for _ in 0..span.as_millis().div_ceil(PAUSE_MAX.as_millis()) {
            self.pause(PAUSE_MAX);
        }
    }

    fn pause(&mut self, span: Duration) {
        self.scenario.run_for(span);
        self.note_free_space();
        self.scenario.sync_directories();
    }

    fn note_free_space(&mut self) {
        let now = self.now();
        for (node, record) in self.disks() {
            record.note_free_space(node, now);
        }
    }

    /// Sends a pipeline, and repeats the commands that fail. Returns the replies in the order of their arrival. A
    /// transaction counts as one command, with `; ` between its parts.
    pub(super) fn ask(&mut self, mut commands: Vec<String>) -> Result<Vec<Value>, Refusal> {
        let mut done = Vec::new();
        let mut progress = (self.now(), 0, self.state().keys());
        loop {
            let mut replies = self.exchange(&commands).into_iter();
            let mut error = None;
            commands.retain(|_| match replies.next().unwrap_or_else(|| Value::Line("-no reply".into())) {
                Value::Line(line) if line.starts_with('-') => {
                    error.get_or_insert(line);
                    true
                }
                reply => {
                    done.push(reply);
                    false
                }
            });
            let Some(error) = error else { return Ok(done) };

            let (since, replies, keys) = progress;
            let now = self.now();
            // A refused FLUSHALL may have deleted some keys.
            if done.len() > replies || self.state().keys() < keys {
                progress = (now, done.len(), self.state().keys());
            } else if now.since(since) > LASTING {
                return Err(Refusal { command: commands.swap_remove(0), error });
            }
            self.pause(now.since(progress.0).clamp(STEP, PAUSE_MAX));
        }
    }

    /// Runs one command at the debug port, where it becomes a native write instead of a program. Returns the reply.
    pub(super) fn ask_natively(&mut self, line: &str) -> String {
        let socket = self.scenario.connect(self.socket.node, Port::Debug);
        self.scenario.send(socket, format!("{line}\n").as_bytes());

        let until = self.now() + 20 * LASTING;
        let mut reply = Vec::new();
        while reply.is_empty() {
            assert!(self.now() < until, "`{line:.30}` gets no reply");
            self.pause(STEP);
            reply = self.scenario.receive(socket);
        }

        self.scenario.close(socket);
        String::from_utf8_lossy(&reply).into_owned()
    }

    /// Sends commands, and returns the replies that arrive before the connection closes.
    fn exchange(&mut self, commands: &[String]) -> Vec<Value> {
        if !self.scenario.is_open(self.socket) {
            self.socket = self.scenario.connect(self.socket.node, Port::Redis);
            self.scenario.run_for(STEP);
        }

        self.scenario.lift_reply_limit(self.socket.node);
        let parts = commands.iter().flat_map(|command| command.split("; "));
        self.scenario.send(self.socket, String::from_iter(parts.map(encode)).as_bytes());

        let until = self.now() + 20 * LASTING;
        let mut synced_at = self.now();
        let mut input = Vec::new();
        let mut replies = Vec::new();
        let mut answered_parts = 0;
        while replies.len() < commands.len() && self.scenario.is_open(self.socket) {
            assert!(self.now() < until, "`{:.30}` gets no reply", commands[replies.len()]);
            self.scenario.run_for(STEP);
            if self.now() >= synced_at + PAUSE_MAX {
                synced_at = self.now();
                self.scenario.sync_directories();
            }

            self.note_free_space();
            input.extend(self.scenario.receive(self.socket));
            while let Some((reply, length)) = Value::parse(&input) {
                input.drain(..length);
                answered_parts += 1;
                if answered_parts == commands[replies.len()].split("; ").count() {
                    answered_parts = 0;
                    replies.push(reply);
                }
            }
        }
        replies
    }

    /// The state of each node, for the text of a violation.
    pub(super) fn describe(&self) -> String {
        let describe = |node: &SimNode| {
            let machine = node.machine()?;
            let role = machine.replica().role();
            let applied = machine.state().applied();
            let used = node.disk.used_bytes();
            let offered = machine.replica().free_bytes();
            Some(format!(
                "\n  {}: {role:?} at slot {applied}, uses {used}, offers {offered}, {:?}",
                node.id,
                machine.disk()
            ))
        };
        self.nodes().iter().filter_map(describe).collect()
    }
}

fn encode(line: &str) -> String {
    let words = Vec::from_iter(line.split(' ').map(|word| format!("${}\r\n{word}\r\n", word.len())));
    format!("*{}\r\n{}", words.len(), words.concat())
}

fn scale_down(node: &mut SimNode, shape: &Shape) {
    let segment = SEGMENT_BYTES as usize;
    node.is_full = true;
    node.segment_bytes = segment as u32;
    node.snapshot_bytes = shape.snapshot_bytes;
    node.entry_bytes = segment / 8;

    node.settings = Settings {
        disk_reserve: shape.reserve_bytes,
        batch_bytes: segment / 8,
        window_bytes: segment / 4,
        window_slots: 256,
        backlog_bytes: 4 * segment,
        part_bytes: segment / 8,
        page_bytes: segment / 16,
        piece_bytes: segment as u32 / 4,
        queue_requests: 1_000,
        ..node.settings.clone()
    };

    node.thresholds.ahead_slice_bytes = segment as u32 / 4;
    node.thresholds.snapshot_block_bytes = segment / 2;
    node.thresholds.snapshot_slice_bytes = SEGMENT_BYTES;
    node.thresholds.file_cut_bytes = SEGMENT_BYTES / 2;
}
