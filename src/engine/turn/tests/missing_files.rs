//! Files that disappear under a running node: they are written again, or else the node stays up for a backup.

use super::small_files::{SEGMENT_BYTES, VALUE_BYTES, lead};
use super::*;
use crate::damage::UNWRITABLE;
use crate::snapshots::transfer::Remote;
use crate::storage::backup;
use crate::storage::scrub::Pace;
use synod_proto::wire::transfer::OFFSET_OF_NO_BYTE;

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
        env.arrivals.push_back(vec![open(1)]);
        turn.run(&mut env).unwrap();
        let mut node = Node { disk, turn, env, requests: 0, acknowledged: Vec::new() };
        (0..count).for_each(|_| assert_eq!(node.write(), "done"));
        node
    }

    fn write(&mut self) -> String {
        self.requests += 1;
        let number = self.requests;
        let told = ask(&mut self.turn, &mut self.env, number, put(number.to_string(), vec![1; VALUE_BYTES]));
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
        names.iter().filter(|name| name.ends_with(suffix)).for_each(|name| self.disk.delete(name));
    }

    /// Cuts the power, and checks that the next start has every acknowledged write.
    fn assert_kept(self, case: &str) {
        self.disk.crash();
        let (turn, _) = start(&self.disk).unwrap_or_else(|error| panic!("{case}: {error}"));
        for number in self.acknowledged {
            assert!(turn.machine().state().get(number.to_string().as_bytes()).is_some(), "{case}: write {number}");
        }
    }

    fn transfer(&mut self, slot: Slot, offset: u64, length: u32) -> Transfer {
        let transfer = Transfer::Ask { slot, offset, length };
        self.env.requests.push(TurnInput::Transfer { from: Remote::Client(1), transfer });
        for _ in 0..100 {
            self.turn.run(&mut self.env).unwrap();
            if let Some(answer) = self.env.handed.pop() {
                return answer;
            }
        }
        panic!("no answer for slot {slot} at offset {offset}");
    }

    /// Takes a backup with its pieces in descending order, and checks that it has every acknowledged write.
    fn assert_backup(&mut self) {
        const PIECE_BYTES: u64 = 100_000;
        let Transfer::Offer { slot, bytes, content } = self.transfer(Slot(1), OFFSET_OF_NO_BYTE, 1) else {
            panic!("no offer");
        };
        let mut file = SimDisk::new(2).create("backup").unwrap();
        for offset in (0..bytes.div_ceil(PIECE_BYTES)).rev().map(|piece| piece * PIECE_BYTES) {
            let Transfer::Chunk { bytes, .. } = self.transfer(slot, offset, PIECE_BYTES.min(bytes - offset) as u32)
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
            (0..after).for_each(|_| _ = node.write());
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
fn a_file_that_another_one_replaces_is_written_again_also_if_the_lock_is_gone() {
    let names = Node::with_writes(50).disk.list().unwrap();
    for (name, is_lock_gone) in names.iter().flat_map(|name| [(name, false), (name, true)]) {
        let mut node = Node::with_writes(50);
        node.run_for(1);
        if node.disk.contents(name).is_none() {
            continue;
        }
        node.disk.delete(name);
        node.disk.create(name).unwrap();
        node.disk.overwrite(name, 0, b"something else");
        if is_lock_gone {
            node.delete("LOCK");
        }
        node.run_for(3);
        let case = format!("{name}, lock gone: {is_lock_gone}");
        assert_eq!(node.write(), "done", "{case}");
        node.assert_kept(&case);
    }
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
