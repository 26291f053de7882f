//! An only voter on a small disk. Each way to free space must leave a directory that starts, with all promises and all
//! acknowledged writes, whenever the process or the power fails.

use super::*;
use crate::recover::recover;
use crate::snapshots::Offer;
use crate::storage::snapshot::snapshot_of;
use std::collections::BTreeMap;

const SEGMENT_BYTES: u64 = 32 << 10;
const VALUE_BYTES: usize = 6_000;

fn open_directory(disk: &SimDisk) -> Result<Turn<SimDisk>, String> {
    let options = Options {
        segment_bytes: SEGMENT_BYTES as u32,
        snapshot_bytes: 4 * SEGMENT_BYTES,
        ..Options::new(NodeId(1), "test", 7)
    };
    // The proportions of the default flags.
    let settings = Settings {
        cluster_name: "test".into(),
        disk_reserve: SEGMENT_BYTES,
        window_bytes: SEGMENT_BYTES as usize / 4,
        ..Settings::new(NodeId(1), vec![NodeId(1)])
    };
    recover(disk.clone(), &options, settings, |_| {}).map(|(turn, _)| turn).map_err(|error| error.to_string())
}

fn lead(mut turn: Turn<SimDisk>) -> (Turn<SimDisk>, RecordingEnvironment) {
    let mut env = RecordingEnvironment::default();
    turn.start(&mut env).unwrap();
    while turn.machine().status(env.now).role != "leader" || !turn.records.is_empty() {
        turn.run(&mut env).unwrap();
        assert!(env.now < Time::from_millis(5000), "no leader: {:#?}", env.lines);
    }
    (turn, env)
}

struct Node {
    disk: SimDisk,
    turn: Turn<SimDisk>,
    env: RecordingEnvironment,
    number: u64,
    /// The acknowledged keys, with the byte that their values repeat.
    keys: BTreeMap<String, u8>,
    /// The files at the last trial start. `None`: there are no trial starts.
    files: Option<Vec<String>>,
}

impl Node {
    fn on_disk_of(segments: u64) -> Node {
        let disk = SimDisk::new(segments);
        disk.set_capacity(segments * SEGMENT_BYTES);
        let (turn, env) = lead(open_directory(&disk).unwrap());
        let mut node = Node { disk, turn, env, number: 0, keys: BTreeMap::new(), files: None };
        assert!(node.ask(small_write(1)));
        node
    }

    /// From now on, a copy of the directory is started after each turn in which a file has lost its name.
    fn with_trial_starts(mut self) -> Node {
        self.files = Some(Vec::new());
        self
    }

    fn run(&mut self) {
        self.turn.run(&mut self.env).unwrap();
        let files = self.disk.list().unwrap();
        let Some(before) = self.files.as_mut().map(|before| std::mem::replace(before, files.clone())) else { return };
        if before.iter().any(|name| !name.ends_with(".tmp") && !files.contains(name)) {
            self.start_a_copy(SimDisk::kill);
            self.start_a_copy(SimDisk::crash);
        }
    }

    fn start_a_copy(&self, end: fn(&SimDisk)) {
        let disk = self.disk.fork();
        end(&disk);
        disk.set_capacity(u64::MAX);
        let turn = open_directory(&disk);
        let turn = turn.unwrap_or_else(|error| panic!("freed space leaves no directory that starts: {error}"));
        let memory = snapshots::memory;
        assert_eq!(memory(&turn), memory(&self.turn), "freed space has held a promise");
        let (turn, _) = lead(turn);
        for (key, byte) in &self.keys {
            let found = turn.machine().state().get(key.as_bytes());
            assert!(found.is_some_and(|found| found.value == vec![*byte; VALUE_BYTES]), "freed space has held {key}");
        }
    }

    /// Whether the request is done. If not, it is refused for lack of space.
    fn ask(&mut self, input: Input) -> bool {
        self.env.lines.clear();
        self.env.arrivals.push_back(vec![input]);
        for _ in 0..100 {
            self.run();
            if let Some(reply) = self.env.lines.iter().find(|line| line.starts_with("reply")) {
                assert!(reply.ends_with(" done") || reply.ends_with("no_space"), "{reply}");
                return reply.ends_with(" done");
            }
        }
        panic!("no reply: {:#?}", self.env.lines);
    }

    fn write(&mut self, op: RequestOp) -> bool {
        self.number += 1;
        self.ask(numbered(self.number, op))
    }

    fn put(&mut self, key: String) -> bool {
        let byte = self.number as u8;
        let before = self.keys.remove(&key);
        let is_done = self.write(put(key.clone(), vec![byte; VALUE_BYTES]));
        self.keys.extend(if is_done { Some(byte) } else { before }.map(|byte| (key, byte)));
        is_done
    }

    fn put_new(&mut self) -> bool {
        self.put(format!("key{}", self.number))
    }

    /// Adds keys until writes are refused for good.
    fn fill(&mut self) {
        while self.put_new() {
            while self.put_new() {}
            self.rest();
        }
    }

    fn delete(&mut self, count: usize) {
        for _ in 0..count {
            let (key, _) = self.keys.pop_first().unwrap();
            assert!(self.write(RequestOp::Write(Op::Del { key: key.into(), want_previous: false })));
        }
    }

    /// Lets enough time pass for a postponed snapshot and a measurement.
    fn rest(&mut self) {
        let until = self.env.now + Duration::from_secs(3);
        while self.env.now < until {
            self.run();
            self.disk.sync_directory().unwrap(); // only this returns the space of removed files
        }
    }

    fn snapshots(&self) -> Vec<Slot> {
        self.disk.list().unwrap().iter().filter_map(|name| snapshot_of(name)).collect()
    }

    /// Overwrites a few keys until there are two snapshots and spare files.
    fn churn(&mut self, keys: u64) {
        for number in 0..90 {
            assert!(self.put(format!("hot{}", number % keys)));
        }
        self.rest();
        assert_eq!(self.snapshots().len(), 2);
    }
}

#[test]
fn deleting_the_reported_excess_frees_a_full_disk() {
    for segments in [8, 21, 25] {
        let mut node = Node::on_disk_of(segments).with_trial_starts();
        node.fill();
        let machine = node.turn.machine();
        let excess = machine.state().usage() - machine.disk().data_bytes / 4 * 3;
        node.delete(node.keys.len().min(excess.div_ceil(VALUE_BYTES as u64) as usize));
        node.rest();
        assert!(node.put_new(), "{segments} segments: {:?}", node.disk.list());
    }
}

#[test]
fn a_disk_that_data_has_filled_takes_deletes_for_ever() {
    for segments in [8, 21] {
        let mut node = Node::on_disk_of(segments);
        node.fill();
        for _ in 0..2 * segments * SEGMENT_BYTES / 1_000 {
            let delete = || RequestOp::Write(Op::Del { key: vec![b'k'; 1_000].into(), want_previous: false });
            if !node.write(delete()) {
                node.rest();
                assert!(node.write(delete()), "{segments} segments: {:?}", node.disk.list());
            }
        }
    }
}

#[test]
fn a_disk_that_data_has_filled_takes_overwrites() {
    let mut node = Node::on_disk_of(21);
    node.fill();
    assert!(node.keys.len() * VALUE_BYTES > 7 * SEGMENT_BYTES as usize, "only {} keys fit", node.keys.len());
    assert!(!node.put_new(), "the disk is full");
    for key in Vec::from_iter(node.keys.keys().cloned()) {
        if !node.put(key.clone()) {
            node.rest();
            assert!(node.put(key), "{:?}", node.disk.list());
        }
    }
}

#[test]
fn deletes_free_a_disk_that_another_program_has_filled() {
    let mut node = Node::on_disk_of(100);
    assert!((0..30).all(|_| node.put_new())); // more than the only snapshot and its log, which the node can give up
    node.rest();
    node = node.with_trial_starts();
    node.disk.set_capacity(node.disk.used_bytes());
    node.rest();
    node.fill(); // the segments that the log already has
    let machine = node.turn.machine();
    let limits = machine.disk();
    assert!(limits.relief_bytes > 3 * SEGMENT_BYTES, "the old log is kept for the snapshot: {limits:?}");
    let excess = machine.state().usage() - limits.relief_bytes.min(limits.data_bytes / 4 * 3);
    node.delete(excess.div_ceil(VALUE_BYTES as u64) as usize);
    node.rest();
    assert!(node.put_new(), "{:?}", node.disk.list());
}

#[test]
fn only_a_store_that_starts_beyond_its_limit_takes_more() {
    for is_beyond in [false, true] {
        let mut node = Node::on_disk_of(40);
        node.fill();
        node.disk.kill();
        if is_beyond {
            node.disk.set_capacity(node.disk.used_bytes().max(30 * SEGMENT_BYTES) + 2 * SEGMENT_BYTES);
        }
        (node.turn, node.env) = lead(open_directory(&node.disk).unwrap());
        node.rest();
        assert_eq!(node.put_new(), is_beyond);
    }
}

#[test]
fn overwritten_data_is_freed_on_large_and_on_short_disks() {
    for segments in [100, 8] {
        let mut node = Node::on_disk_of(segments).with_trial_starts();
        for number in 0..55 {
            let key = format!("hot{}", number % 3);
            if !node.put(key.clone()) {
                node.rest();
                assert!(node.put(key), "{segments} segments, write {number}: {:?}", node.disk.list());
            }
        }
        assert!(!node.disk.list().unwrap().contains(&"wal-0000000001.log".into()));
    }
}

#[test]
fn a_snapshot_that_meets_a_full_disk_costs_only_the_fallback() {
    let mut node = Node::on_disk_of(100);
    node.churn(20);
    node = node.with_trial_starts();
    let newest = *node.snapshots().last().unwrap();
    // The disk reports free space, but has none for the snapshot, as with a quota.
    while node.snapshots().len() > 1 {
        assert!(node.put("hot0".into()));
        node.env.requests.push(TurnInput::TakeSnapshot);
        while node.turn.storage_status().snapshots.under_way.is_none() {
            node.run();
        }
        node.disk.fail(DiskOp::Write, 3, Fault::NoSpace); // after those of the log and of `SYNCED`
        node.rest();
    }
    assert_eq!(node.snapshots(), [newest]);
}

#[test]
fn a_fetch_keeps_the_files_that_a_start_needs() {
    for is_full in [false, true] {
        let mut node = Node::on_disk_of(100);
        node.churn(20);
        node = node.with_trial_starts();
        let before = node.snapshots();
        if is_full {
            node.disk.set_capacity(node.disk.used_bytes());
        }
        let offer = Offer { slot: Slot(1_000), bytes: 6 * SEGMENT_BYTES, content: 0 };
        let (snapshots, mut context) = node.turn.snapshots_at(node.env.now);
        snapshots.begin_fetch(NodeId(2), offer, &mut context).unwrap();
        node.rest();
        assert!(node.turn.storage_status().fetch.is_some(), "the fetch is under way");
        assert_eq!(node.snapshots(), before[usize::from(is_full)..], "only a full disk costs the older snapshot");
    }
}

#[test]
fn a_log_without_space_ends_the_snapshot_that_holds_it() {
    let mut node = Node::on_disk_of(100).with_trial_starts();
    assert!((0..15).all(|_| node.put_new()));
    node.rest();
    let used = node.disk.used_bytes();
    node.env.requests.push(TurnInput::TakeSnapshot);
    while node.disk.used_bytes() < used + SEGMENT_BYTES {
        node.run();
    }
    node.disk.set_copy_on_write(true);
    node.disk.set_capacity(2 * node.disk.used_bytes() - used); // what is not synced counts twice
    node.env.arrivals.push_back(vec![small_write(2)]);
    node.rest();
    assert!(node.turn.records.is_empty(), "the log still waits: {:?}", node.disk.list());
    assert_eq!(node.snapshots(), []);
}

#[test]
fn writes_leave_a_snapshot_the_space_that_it_still_needs() {
    let mut node = Node::on_disk_of(100);
    assert!((0..15).all(|_| node.put_new()));
    node.env.requests.push(TurnInput::TakeSnapshot);
    while node.turn.storage_status().snapshots.under_way.is_none() {
        node.run();
    }
    let free_bytes = node.turn.storage.wal().free_bytes().unwrap();
    node.turn.free_space_at = Time::ZERO;
    node.run();
    assert!(node.turn.machine().replica().free_bytes() <= free_bytes - 14 * VALUE_BYTES as u64);
}

#[test]
fn a_fast_writer_is_not_refused_while_files_are_reused() {
    let mut node = Node::on_disk_of(24);
    let began = node.env.now;
    assert!((0..300).all(|number| node.put(format!("hot{}", number % 4))));
    assert!(node.env.now.since(began) < crate::limits::FREE_SPACE_EVERY, "all within one interval");
}

#[test]
fn a_cache_stays_within_its_disk() {
    let mut node = Node::on_disk_of(49);
    node.turn.machine.change_limits(|settings| settings.founding.evict = vec!["key".parse().unwrap()]);
    assert!((0..400).all(|_| node.put_new()));
    assert!(node.put("job".into()));
    // A third of what two segments and the reserve leave.
    let usage = node.turn.machine().state().usage();
    assert!((14 * SEGMENT_BYTES..16 * SEGMENT_BYTES).contains(&usage), "{usage}");
}

#[test]
fn spare_segments_make_way_for_a_fetch() {
    let mut node = Node::on_disk_of(100);
    node.churn(20);
    let spare_bytes = node.turn.storage.wal().spare_bytes();
    assert!(spare_bytes > 0, "{:?}", node.disk.list());
    let offer = Offer { slot: Slot(1_000), bytes: node.disk.capacity(), content: 0 };
    let (snapshots, mut context) = node.turn.snapshots_at(node.env.now);
    snapshots.begin_fetch(NodeId(2), offer, &mut context).unwrap();
    node.rest();
    assert_eq!(node.turn.storage.wal().spare_bytes(), 0);
}
