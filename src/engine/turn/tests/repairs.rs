//! Rot in the files of a running node: it is written again from memory at once, and before the process ends.

use super::*;
use crate::recover::recover as open_directory;
use crate::storage::scrub::Pace;

/// Several parts of a scrub long, and almost empty in these tests.
const SEGMENT_BYTES: u32 = 4 << 20;

/// A leader whose log contains some values, and whose scrub has just found damage.
fn with_rot(disk: &SimDisk, flip: impl Fn(&SimDisk)) -> (Turn<SimDisk>, RecordingEnvironment) {
    let (mut turn, mut env) = with_values(disk);
    flip(disk);
    env.requests.push(TurnInput::Scrub);
    while turn.snapshots.damage().findings().is_empty() {
        turn.run(&mut env).unwrap();
        assert!(env.now < Time::from_millis(60_000), "it is not found");
    }
    (turn, env)
}

/// A leader whose log contains some values.
pub(super) fn with_values(disk: &SimDisk) -> (Turn<SimDisk>, RecordingEnvironment) {
    let (mut turn, mut env) = lead(disk);
    env.arrivals.push_back(vec![small_write(1)]);
    turn.run(&mut env).unwrap();
    let before = turn.machine().state().applied().0;
    for key in 1..=5 {
        let told = ask(&mut turn, &mut env, before + key, put(key.to_string(), "value"));
        assert_eq!(told, "done");
    }
    (turn, env)
}

fn lead(disk: &SimDisk) -> (Turn<SimDisk>, RecordingEnvironment) {
    let mut turn = open_again(disk);
    let mut env = RecordingEnvironment::default();
    turn.start(&mut env).unwrap();
    while turn.machine().status(env.now).role != "leader" || !turn.records.is_empty() {
        turn.run(&mut env).unwrap();
    }
    (turn, env)
}

fn open_again(disk: &SimDisk) -> Turn<SimDisk> {
    let options = Options {
        segment_bytes: SEGMENT_BYTES,
        scrub: Pace { bytes_per_second: 64 << 20, rest: Duration::from_secs(10) },
        ..Options::new(NodeId(1), "test", 7)
    };
    let settings = Settings { cluster_name: "test".into(), ..Settings::new(NodeId(1), vec![NodeId(1)]) };
    open_directory(disk.clone(), &options, settings, |_| {}).unwrap().0
}

pub(super) fn assert_all_there(disk: &SimDisk) {
    let (turn, _) = lead(disk);
    for number in 1..=5 {
        let found = turn.machine().state().get(number.to_string().as_bytes());
        assert_eq!(found.map(|found| found.value), Some("value".into()), "key {number}");
    }
    assert_eq!(turn.snapshots.damage().findings(), []);
}

fn flip_in_log(disk: &SimDisk) {
    assert!(disk.flip_bit("wal-0000000001.log", 4396, 2));
}

#[test]
fn the_log_of_a_node_to_which_nobody_writes_is_written_again_at_once() {
    let disk = SimDisk::new(1);
    let (mut turn, mut env) = with_rot(&disk, flip_in_log);
    let found_at = env.now;
    while !turn.snapshots.damage().findings().is_empty() {
        turn.run(&mut env).unwrap();
        assert!(env.now.since(found_at) < Duration::from_secs(1), "it waits for writes");
    }
    assert!(disk.contents("wal-0000000001.log").is_none(), "what was damaged is gone");
    let before = snapshots::memory(&turn);
    drop(turn);
    disk.crash();
    assert_eq!(snapshots::memory(&open_again(&disk)), before);
    disk.kill();
    assert_all_there(&disk);
}

#[test]
fn a_clean_end_waits_until_damaged_files_are_written_again() {
    let flip_in_snapshot = |disk: &SimDisk| {
        let names = disk.list().unwrap();
        let name = names.iter().find(|name| name.ends_with(".snap"));
        assert!(disk.flip_bit(name.expect("one was taken"), 100, 2));
    };
    let flips: [&dyn Fn(&SimDisk); 2] = [&flip_in_log, &flip_in_snapshot];
    for (place, flip) in flips.into_iter().enumerate() {
        let disk = SimDisk::new(2);
        if place == 1 {
            with_snapshot_alone(&disk);
        }
        let (mut turn, mut env) = with_rot(&disk, flip);
        turn.finish(&mut env).unwrap();
        drop(turn);
        disk.crash();
        assert_all_there(&disk);
    }
}

/// Leaves a directory whose log was truncated, so that a start needs the snapshot.
fn with_snapshot_alone(disk: &SimDisk) {
    let (mut turn, mut env) = with_rot(disk, flip_in_log);
    turn.finish(&mut env).unwrap();
    disk.kill();
}

#[test]
fn an_end_that_cannot_repair_does_not_wait_for_ever() {
    let disk = SimDisk::new(3);
    let (mut turn, mut env) = with_rot(&disk, flip_in_log);
    disk.set_capacity(disk.used_bytes());
    let began = env.now;
    turn.finish(&mut env).unwrap();
    assert!(env.now.since(began) < Duration::from_secs(5));
    assert!(!turn.snapshots.damage().findings().is_empty());
}
