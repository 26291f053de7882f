//! Files that disappear under a running node: they are written again, or else the node stays up for a backup.

use super::small_files::{SEGMENT_BYTES, VALUE_BYTES, lead};
use super::*;
use crate::damage::UNWRITABLE;
use crate::snapshots::transfer::Remote;
use crate::storage::backup;
use crate::storage::scrub::Pace;

/// The only voter, without a scrub, and the writes that it has acknowledged.
struct Node {
    disk: SimDisk,
    turn: Turn<SimDisk>,
    env: RecordingEnvironment,
    requests: u64,
    acknowledged: Vec<u64>,
}

fn start(disk: &SimDisk) -> Result<(Turn<SimDisk>, RecordingEnvironment), String> {
    lead(disk, Pace { bytes_per_second: 0, ..Pace::default() })
}

impl Node {
    fn with_writes(count: usize) -> Node {
        let disk = SimDisk::new(1);
        let (mut turn, mut env) = start(&disk).unwrap();
        env.arrivals.push_back(vec![small_write(1)]);
        turn.run(&mut env).unwrap();
        let mut node = Node { disk, turn, env, requests: 0, acknowledged: Vec::new() };
        for _ in 0..count {
            assert_eq!(node.write(), "done");
        }
        node
    }

    fn write(&mut self) -> String {
        self.write_bytes(VALUE_BYTES)
    }

    fn write_bytes(&mut self, bytes: usize) -> String {
        self.requests += 1;
        let number = self.requests;
        let told = ask(&mut self.turn, &mut self.env, number, put(number.to_string(), vec![1; bytes]));
        self.acknowledged.extend((told == "done").then_some(number));
        told
    }

    fn run_for(&mut self, seconds: u64) {
        let until = self.env.now + Duration::from_secs(seconds);
        while self.env.now < until {
            self.turn.run(&mut self.env).unwrap();
        }
    }

    fn delete(&self, suffix: &str) {
        let names = self.disk.list().unwrap();
        for name in names.iter().filter(|name| name.ends_with(suffix)) {
            self.disk.delete(name);
        }
    }

    /// Cuts the power, and checks that the next start has every acknowledged write.
    fn assert_kept(self, case: &str) {
        self.disk.crash();
        let (turn, _) = start(&self.disk).unwrap_or_else(|error| panic!("{case}: {error}"));
        for number in self.acknowledged {
            assert!(turn.machine().state().get(number.to_string().as_bytes()).is_some(), "{case}: write {number}");
        }
    }

    fn transfer(&mut self, request: Transfer) -> Transfer {
        let transfer = request.clone();
        self.env.requests.push(TurnInput::Transfer { from: Remote::Client(1), transfer });
        for _ in 0..100 {
            self.turn.run(&mut self.env).unwrap();
            if let Some(answer) = self.env.handed.pop() {
                return answer;
            }
        }
        panic!("no answer for {request}");
    }

    /// Takes a backup with its pieces in descending order, and checks that it has every acknowledged write.
    fn assert_backup(&mut self) {
        const PIECE_BYTES: u64 = 100_000;
        let Transfer::Offer { slot, bytes, content } = self.transfer(Transfer::Inquiry { slot: Slot(1) }) else {
            panic!("no offer");
        };
        let mut file = SimDisk::new(2).create("backup").unwrap();
        for offset in (0..bytes.div_ceil(PIECE_BYTES)).rev().map(|piece| piece * PIECE_BYTES) {
            let Transfer::Chunk { bytes, .. } =
                self.transfer(Transfer::Ask { slot, offset, length: PIECE_BYTES.min(bytes - offset) as u32 })
            else {
                panic!("no piece at offset {offset}");
            };
            file.write_all_at(&mut [io::IoSlice::new(&bytes)], offset).unwrap();
        }
        let summary = backup::prove(file, "backup").unwrap().header.summary;
        assert_eq!((summary.content, summary.keys), (content, self.acknowledged.len() as u64));
    }
}

/// The numbers of writes cover the time before the first snapshot, and each phase of a segment and of a snapshot.
#[test]
fn deleted_files_are_written_again_whatever_the_node_is_doing() {
    for suffix in [".log", ".snap", ".tmp", "IDENTITY", ".spare", "SYNCED", ""] {
        for (before, after) in (1..60).step_by(3).zip([0, 20].into_iter().cycle()) {
            let case = format!("*{suffix} after {before} writes and before {after}");
            let mut node = Node::with_writes(before);
            node.delete(suffix);
            for _ in 0..after {
                node.write();
            }
            node.run_for(2);
            assert_eq!(node.turn.snapshots.damage().findings(), [], "{case}");
            for name in [IDENTITY_NAME, "IDENTITY.spare", "SYNCED"] {
                assert!(node.disk.contents(name).is_some(), "{case}: {name}");
            }
            assert_eq!(node.write(), "done", "{case}");
            node.assert_kept(&case);
        }
    }
}

#[test]
fn a_file_that_is_renamed_or_replaced_is_written_again_before_a_clean_end() {
    let names = Node::with_writes(50).disk.list().unwrap();
    for (name, is_replaced) in names.iter().flat_map(|name| [(name, false), (name, true)]) {
        let mut node = Node::with_writes(50);
        let copy = node.disk.contents(name).unwrap();
        node.disk.rename(name, "elsewhere").unwrap();
        if is_replaced {
            node.disk.create(name).unwrap();
            node.disk.overwrite(name, 0, &copy);
        }
        node.write();
        node.turn.finish(&mut node.env).unwrap();
        node.assert_kept(&format!("{name}, replaced: {is_replaced}"));
    }
}

#[test]
fn a_file_that_another_one_replaces_is_written_again() {
    let names = Node::with_writes(50).disk.list().unwrap();
    for name in &names {
        let mut node = Node::with_writes(50);
        node.run_for(1);
        if node.disk.contents(name).is_none() {
            continue;
        }
        node.disk.delete(name);
        node.disk.create(name).unwrap();
        node.disk.overwrite(name, 0, b"something else");
        node.run_for(3);
        assert_eq!(node.write(), "done", "{name}");
        node.assert_kept(name);
    }
}

#[test]
fn a_damaged_segment_ahead_is_repaired_without_a_write_to_it() {
    for (is_cut, is_ending) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut node = Node::with_writes(10);
        let ahead = "wal-0000000002.log";
        assert!(node.turn.storage.wal().is_ahead(2));
        if is_cut {
            node.disk.open(ahead).unwrap().truncate(5_000).unwrap();
        } else {
            node.disk.overwrite(ahead, 0, &[0; 512]);
        }
        if is_ending {
            node.turn.finish(&mut node.env).unwrap();
        } else {
            node.run_for(2);
        }
        let damage = node.turn.snapshots.damage();
        assert_eq!((damage.found(), damage.repaired()), (1, 1));
        node.assert_kept(&format!("cut: {is_cut}, ending: {is_ending}"));
    }
}

/// A fault of the files, which a node notices at its next check.
#[derive(Clone, Copy, Debug)]
enum Loss {
    Deleted(&'static str),
    Overwritten(&'static str),
}

impl Node {
    fn suffer(&mut self, loss: Loss) {
        match loss {
            Loss::Deleted(suffix) => self.delete(suffix),
            Loss::Overwritten(suffix) => {
                let names = self.disk.list().unwrap().into_iter().filter(|name| name.ends_with(suffix));
                for name in names {
                    self.disk.overwrite(&name, 0, &[0; 32]);
                }
            }
        }
        self.env.requests.push(TurnInput::Scrub); // the check is not delayed, so that it meets this step
    }

    /// A node that has repaired a loss for this number of turns, with a write in each. `None`: that was enough.
    fn repairing(loss: Loss, turns: usize) -> Option<Node> {
        let mut node = Node::with_writes(24);
        node.suffer(loss);
        for _ in 0..turns {
            assert_eq!(node.write_bytes(1), "done");
        }
        node.turn.snapshots.is_repairing().then_some(node)
    }

    /// Runs until the node first reports that nothing is damaged. No later snapshot can hide a wrong repair.
    fn finish_repair(&mut self, case: &str) {
        let until = self.env.now + Duration::from_secs(30);
        loop {
            self.turn.run(&mut self.env).unwrap_or_else(|fatal| panic!("{case}: {fatal}"));
            if !self.turn.snapshots.is_repairing() && self.turn.snapshots.damage().findings().is_empty() {
                return;
            }
            assert!(self.env.now < until, "{case}: {:?}", self.turn.snapshots.damage());
        }
    }
}

const LOSSES: [Loss; 5] = [
    Loss::Deleted(".log"),
    Loss::Deleted(".snap"),
    Loss::Deleted(""),
    Loss::Overwritten(".log"),
    Loss::Overwritten(".snap"),
];

/// Calls `check` with a node at each step of the repair of each loss.
fn at_each_step_of_a_repair(check: impl Fn(Node, String)) {
    for first in LOSSES {
        let nodes = (1..100).map_while(|turns| Some((turns, Node::repairing(first, turns)?)));
        let steps = nodes.map(|(turns, node)| check(node, format!("turn {turns} after {first:?}"))).count();
        assert!((3..99).contains(&steps), "the repair after {first:?} takes {steps} turns");
    }
}

#[test]
fn a_second_loss_at_any_step_of_a_repair_is_repaired_too() {
    for second in LOSSES.into_iter().chain([Loss::Deleted(".tmp")]) {
        at_each_step_of_a_repair(|mut node, step| {
            let case = format!("{second:?} at {step}");
            node.suffer(second);
            node.finish_repair(&case);
            node.assert_kept(&case);
        });
    }
}

#[test]
fn a_full_disk_at_any_step_of_a_repair_only_delays_it() {
    at_each_step_of_a_repair(|mut node, step| {
        node.disk.set_capacity(node.disk.used_bytes());
        node.run_for(1);
        node.write();
        node.disk.set_capacity(u64::MAX);
        node.finish_repair(&step);
        node.assert_kept(&step);
    });
}

#[test]
fn after_a_crash_at_any_step_of_a_repair_a_start_has_every_write_or_is_refused() {
    at_each_step_of_a_repair(|node, step| {
        node.disk.crash();
        // A directory without any file is that of a new node.
        if !node.disk.list().unwrap().is_empty() && start(&node.disk.fork()).is_ok() {
            node.assert_kept(&step);
        }
    });
}

#[test]
fn a_segment_that_is_put_back_after_the_repair_does_not_spoil_the_log() {
    let mut node = Node::with_writes(20);
    let first = "wal-0000000001.log";
    let copy = node.disk.contents(first).unwrap();
    node.delete(".log");
    node.run_for(2);
    node.disk.create(first).unwrap();
    node.disk.overwrite(first, 0, &copy);
    node.turn.finish(&mut node.env).unwrap();
    node.assert_kept("put back");
}

#[test]
fn without_room_for_the_repair_a_node_accepts_nothing_but_serves_a_backup_and_then_goes_on() {
    for free_bytes in [0, 4 * u64::from(SEGMENT_BYTES)] {
        let mut node = Node::with_writes(150);
        node.run_for(1);
        node.delete("");
        node.disk.sync_directory().unwrap();
        node.disk.set_capacity(free_bytes);
        node.run_for(2);
        assert_eq!(node.write(), "no_space", "{free_bytes} bytes are free");
        node.assert_backup();
        node.disk.set_capacity(u64::MAX);
        node.run_for(8);
        assert_eq!(node.write(), "done");
        node.assert_kept("with room again");
    }
}

#[test]
fn a_node_whose_disk_fails_during_a_repair_stays_up_without_a_vote_and_serves_a_backup() {
    let mut node = Node::with_writes(150);
    node.delete(".log");
    node.disk.fail(DiskOp::Sync, 1, Fault::Io);
    node.run_for(2);
    let changes = node.disk.changes();
    let status = node.turn.machine().status(node.env.now);
    assert!(!status.voter && status.role != "leader" && status.voter_reason.contains("synod backup"), "{status:?}");
    assert!(node.turn.snapshots.damage().findings().iter().any(|found| found.kind == UNWRITABLE));
    assert_ne!(node.write(), "done");
    node.assert_backup();
    assert!(matches!(node.turn.finish(&mut node.env), Err(Fatal::Storage(_))));
    assert_eq!(node.disk.changes(), changes, "failed-sync-is-final");
}

#[test]
fn a_failed_write_ends_a_node_only_if_its_files_can_be_read() {
    for is_readable in [true, false] {
        let mut node = Node::with_writes(5);
        node.disk.fail(DiskOp::Write, 1, Fault::Io);
        node.disk.fail_all_reads(if is_readable { 0 } else { u64::MAX });
        let told = try_ask(&mut node.turn, &mut node.env, 6, put("6", "value"));
        assert_eq!(told.is_err(), is_readable, "{told:?}");
        assert_eq!(node.turn.stranded_by().is_none(), is_readable);
    }
}

#[test]
fn a_stranded_node_ends_when_its_disk_is_back_but_not_during_a_backup() {
    for has_suspect in [false, true] {
        let mut node = Node::with_writes(5);
        node.disk.fail_all_reads(u64::MAX);
        if has_suspect {
            let path = node.disk.path("wal-0000000001.log");
            node.turn.scrub.examine(node.env.now, crate::storage::unreadable::damage(&path, 4096));
        }
        node.disk.fail(DiskOp::Sync, 1, Fault::Io);
        assert_ne!(node.write(), "done");
        node.run_for(5);
        node.assert_backup();
        node.disk.fail_all_reads(0);
        node.run_for(3);
        node.assert_backup();

        let changes = node.disk.changes();
        let until = node.env.now + Duration::from_secs(7);
        let fatal = loop {
            match node.turn.run(&mut node.env) {
                Ok(_) => assert!(node.env.now < until, "it stays stranded; suspect: {has_suspect}"),
                Err(fatal) => break fatal,
            }
        };
        assert!(matches!(fatal, Fatal::Storage(_)), "{fatal}");
        assert_eq!(node.disk.changes(), changes, "failed-sync-is-final");
        node.assert_kept("after the outage");
    }
}

#[test]
fn a_node_stays_stranded_while_a_block_of_its_log_is_unreadable() {
    let mut node = Node::with_writes(5);
    let name = "wal-0000000001.log";
    node.disk.make_unreadable(name, 4096, u64::MAX);
    node.turn.scrub.examine(node.env.now, crate::storage::unreadable::damage(&node.disk.path(name), 4096));
    node.disk.fail(DiskOp::Sync, 1, Fault::Io);
    assert_ne!(node.write(), "done");
    node.run_for(5);
    assert!(node.turn.stranded_by().is_some());
}
