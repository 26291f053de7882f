//! Each file operation in a node's life fails once, with each kind of fault: while it creates its directory, appends to
//! its log, creates segments and writes a snapshot. No acknowledged write may be lost, and a node that stops must name
//! the file.

use super::small_files::{VALUE_BYTES, lead};
use super::*;
use crate::storage::scrub::Pace;

/// The operations that may fail, and how. Only a retired snapshot of more than 16 MiB is cut, so no cut is here.
const FAULTS: [(DiskOp, Fault); 11] = [
    (DiskOp::Write, Fault::Io),
    (DiskOp::Write, Fault::NoSpace),
    (DiskOp::Sync, Fault::Io),
    (DiskOp::Sync, Fault::NoSpace),
    (DiskOp::Create, Fault::Io),
    (DiskOp::Create, Fault::NoSpace),
    (DiskOp::Rename, Fault::Io),
    (DiskOp::Rename, Fault::NoSpace),
    (DiskOp::SyncDirectory, Fault::Io),
    (DiskOp::SyncDirectory, Fault::NoSpace),
    (DiskOp::Remove, Fault::Io),
];
const WRITES: u64 = 100;
/// The disk is full between these writes.
const FULL_FROM: u64 = 40;
const FULL_UPTO: u64 = 60;
/// Turns in which a snapshot can complete after the last write.
const LAST_TURNS: usize = 60;

/// The acknowledged writes of one run of the process, and the error that ended it early, if there was one.
#[derive(Default)]
struct Life {
    acknowledged: Vec<u64>,
    last_words: Option<String>,
    /// Whether it has served clients.
    has_served: bool,
}

fn key(number: u64) -> Bytes {
    number.to_string().into()
}

fn live(disk: &SimDisk) -> Life {
    let mut life = Life::default();
    life.last_words = work(disk, &mut life).err();
    life
}

fn work(disk: &SimDisk, life: &mut Life) -> Result<(), String> {
    let (mut turn, mut env) = lead(disk, Pace::default())?;
    life.has_served = true;
    let words = |fatal: Fatal| fatal.to_string();
    env.arrivals.push_back(vec![small_write(1)]);
    turn.run(&mut env).map_err(words)?;
    for number in 1..=WRITES {
        let op = put(key(number), vec![number as u8; VALUE_BYTES]);
        if try_ask(&mut turn, &mut env, number, op).map_err(words)? == "done" {
            life.acknowledged.push(number);
        }
        match number {
            FULL_FROM => disk.set_capacity(disk.used_bytes()), // what is spare has to go
            FULL_UPTO => disk.set_capacity(u64::MAX),
            _ => {}
        }
    }
    for _ in 0..LAST_TURNS {
        turn.run(&mut env).map_err(words)?;
    }
    Ok(())
}

/// The next start on the same directory, without faults, has every acknowledged write.
fn assert_kept(disk: &SimDisk, life: &Life, case: &str) {
    disk.set_capacity(u64::MAX);
    let (turn, _) =
        lead(disk, Pace::default()).unwrap_or_else(|error| panic!("{case}: it does not start again: {error}"));
    for number in &life.acknowledged {
        let found = turn.machine().state().get(&key(*number));
        assert!(
            found.is_some_and(|found| found.value == vec![*number as u8; VALUE_BYTES]),
            "{case}: write {number} of {} was acknowledged, and is lost",
            life.acknowledged.len()
        );
    }
}

#[test]
#[ignore = "part of `make test-slow`"]
fn whatever_file_operation_fails_in_whatever_way_nothing_acknowledged_is_lost_and_the_file_is_named() {
    for (op, fault) in FAULTS {
        let mut nth = 0;
        let mut ended = 0;
        loop {
            nth += 1;
            let case = format!("{op:?} number {nth} fails by {fault:?}");
            let disk = SimDisk::new(nth);
            disk.fail(op, nth, fault);
            let life = live(&disk);
            if !disk.fired().contains_key(&(op, fault)) {
                break; // there are no more operations of this kind in a life
            }
            match &life.last_words {
                Some(words) => {
                    assert!(words.contains("sim"), "{case}: which file? {words}");
                    let is_want_of_room = fault == Fault::NoSpace && [DiskOp::Write, DiskOp::Create].contains(&op);
                    assert!(
                        !(is_want_of_room && life.has_served),
                        "{case}: a node that serves waits for room: {words}"
                    );
                    ended += 1;
                }
                // A partial segment that did not fit on the disk stays until the next start.
                None => assert!(fault == Fault::NoSpace || op == DiskOp::Remove, "{case}: the node goes on"),
            }
            match nth % 2 {
                0 => disk.kill(),
                _ => disk.crash(),
            }
            assert_kept(&disk, &life, &case);
        }
        assert!(ended > 0 || fault == Fault::NoSpace, "no {op:?} that fails ends the node");
        let least = match op {
            DiskOp::Write | DiskOp::Sync => WRITES,
            DiskOp::Create | DiskOp::Rename | DiskOp::SyncDirectory => 3,
            _ => 1,
        };
        assert!(nth > least, "only {} operations of {op:?} were made to fail", nth - 1);
    }
}
