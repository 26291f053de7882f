//! Crashes between any two file operations, failed operations, and the state that each leaves.

use super::super::sim::{Fault, Op, SimDisk};
use super::super::testing::{accepted, ballot, open};
use super::super::{Storage, StorageError};
use fastrand::Rng;
use synod_paxos::Start;
use synod_proto::wire::Record;

/// The records and starts that the disk must contain.
#[derive(Default)]
struct Model {
    /// Confirmed by a sync or by an earlier recovery.
    synced: Vec<Record>,
    /// Appended as one unit and not confirmed: the disk has all of them or none.
    pending: Vec<Record>,
    /// Starts that [`Storage::open`] returned.
    starts: Vec<Start>,
}

impl Model {
    /// One process: opens the directory, checks it, and works until an operation fails. Returns true if none does.
    fn live(&mut self, disk: &SimDisk, rng: &mut Rng) -> bool {
        let Ok((mut storage, identity, records)) = open(disk) else {
            // Only a power cut may fail the start: it must understand everything that a crash leaves.
            assert!(disk.is_cut(), "an undamaged directory is refused: {:?}", open(disk).err());
            return false;
        };
        assert!(self.starts.iter().all(|start| identity.past_starts().contains(start)), "a start was forgotten");
        assert!(!self.starts.contains(&identity.start()), "a start was handed out twice");
        self.starts.push(identity.start());
        let with_pending = [self.synced.as_slice(), &self.pending].concat();
        assert!(
            records == self.synced || records == with_pending,
            "{} records came back, {} were synced and {} pending",
            records.len(),
            self.synced.len(),
            self.pending.len()
        );
        self.synced = records;
        self.pending.clear();
        self.work(&mut storage, rng).is_ok()
    }

    fn work(&mut self, storage: &mut Storage<SimDisk>, rng: &mut Rng) -> Result<(), StorageError> {
        for _ in 0..8 {
            let next = self.synced.len() as u64;
            self.pending = (0..rng.u64(1..4)).map(|n| random_record(next + n + 1, rng)).collect();
            storage.wal_mut().append(&self.pending)?;
            storage.wal_mut().sync()?;
            self.synced.append(&mut self.pending);
            storage.wal_mut().prepare_ahead()?;
        }
        Ok(())
    }
}

fn random_record(number: u64, rng: &mut Rng) -> Record {
    match rng.u8(0..4) {
        0 => Record::Promised(ballot(number)),
        1 => accepted(number, rng.usize(0..40)),
        _ => accepted(number, rng.usize(0..900)),
    }
}

/// Three processes: the power fails at operation `first` of the first one and `second` of the second one, including its
/// recovery. The third one runs undisturbed.
fn three_lives(seed: u64, first: u64, second: u64) -> bool {
    let disk = SimDisk::new(seed);
    let mut rng = Rng::with_seed(seed);
    let mut model = Model::default();
    disk.cut_power_after(first);
    let was_whole = model.live(&disk, &mut rng);
    disk.crash();
    disk.cut_power_after(second);
    model.live(&disk, &mut rng);
    if rng.bool() {
        disk.crash();
    } else {
        disk.kill();
    }
    assert!(model.live(&disk, &mut rng), "nothing stops the third life");
    was_whole
}

#[test]
fn a_crash_at_any_file_operation_loses_nothing_synced_and_invents_nothing() {
    let mut step = 1;
    loop {
        let mut all_whole = true;
        for round in 0..6 {
            let seed = step * 1000 + round;
            println!("seed {seed}: first cut {step}, second cut {}", 1 + seed % 23);
            all_whole &= three_lives(seed, step, 1 + seed % 23);
        }
        if all_whole {
            break;
        }
        step += 1;
    }
    assert!(step > 40, "the crash points of a life were all tried, but there were only {step}");
}

#[test]
fn a_failed_write_or_sync_is_final_and_nothing_is_written_after_it() {
    for fault in [(Op::Write, Fault::Io), (Op::Sync, Fault::Io), (Op::Sync, Fault::NoSpace)] {
        let disk = SimDisk::new(3);
        let (mut storage, ..) = open(&disk).unwrap();
        storage.wal_mut().append(&[accepted(1, 10)]).unwrap();
        storage.wal_mut().sync().unwrap();
        disk.fail(fault.0, 1, fault.1);
        let failed = storage.wal_mut().append(&[accepted(2, 10)]).and_then(|_| storage.wal_mut().sync());
        let error = failed.unwrap_err();
        assert!(matches!(error, StorageError::Failed(_)), "{fault:?}: {error}");
        assert!(error.to_string().contains("sim/wal-0000000001.log"), "{fault:?}: {error}");
        let changes = disk.changes();
        assert!(matches!(storage.wal_mut().append(&[accepted(3, 10)]), Err(StorageError::Broken)));
        assert!(matches!(storage.wal_mut().sync(), Err(StorageError::Broken)));
        assert!(matches!(storage.wal_mut().prepare_ahead(), Err(StorageError::Broken)));
        assert_eq!(disk.changes(), changes, "{fault:?}: something was written after the failure");
        assert_eq!(disk.fired()[&fault], 1);
    }
}

/// A write that found no space may be done in part. The next append begins with the same records.
#[test]
fn after_a_write_without_room_the_log_is_whole_whenever_the_power_fails() {
    let mut crashed_with_leftovers = 0;
    for seed in 0..300 {
        let disk = SimDisk::new(seed);
        let mut rng = Rng::with_seed(seed);
        let (mut storage, ..) = open(&disk).unwrap();
        let mut synced: Vec<Record> = Vec::new();
        let mut waiting: Vec<Record> = Vec::new();
        let mut number = 0;
        for _ in 0..rng.usize(1..12) {
            for _ in 0..rng.usize(1..4) {
                number += 1;
                waiting.push(random_record(number, &mut rng));
            }
            if rng.bool() {
                disk.fail(Op::Write, 1, Fault::NoSpace);
            }
            let written = storage.wal_mut().append(&waiting).unwrap();
            storage.wal_mut().sync().unwrap();
            synced.extend(waiting.drain(..written));
            storage.wal_mut().prepare_ahead().unwrap();
        }
        drop(storage);
        disk.crash();
        let found = open(&disk).unwrap().2;
        let all = [synced.as_slice(), &waiting].concat();
        assert!(
            found.len() >= synced.len() && all.starts_with(&found),
            "seed {seed}: {} came back, {} were synced, {} waited",
            found.len(),
            synced.len(),
            waiting.len()
        );
        crashed_with_leftovers += usize::from(!waiting.is_empty());
    }
    assert!(crashed_with_leftovers > 50, "{crashed_with_leftovers}");
}

/// Units of one shape, so that sectors of two processes fit together. Most units begin a segment, and the filler before
/// them is synced.
#[test]
fn whatever_lives_end_by_power_cuts_no_record_comes_back_that_was_not_synced_but_the_last_unit_whole() {
    let unit = |life: u64| vec![Record::Promised(ballot(life)); 30];
    let mut lost = 0;
    for seed in 0..150 {
        let disk = SimDisk::new(seed);
        let mut synced = Vec::new();
        let mut pending = Vec::new();
        for life in 1..12 {
            let (mut storage, _, found) = open(&disk).unwrap();
            let is_whole = found == [synced.as_slice(), &pending].concat();
            assert!(found == synced || is_whole, "seed {seed}, life {life}");
            lost += usize::from(!is_whole);
            synced = found;
            pending = unit(life);
            if is_whole {
                synced.push(accepted(life, 3500));
                storage.wal_mut().append(&synced[synced.len() - 1..]).unwrap();
                storage.wal_mut().sync().unwrap();
            }
            storage.wal_mut().prepare_ahead().unwrap();
            storage.wal_mut().append(&pending).unwrap();
            drop(storage);
            disk.crash();
        }
    }
    assert!(lost > 500, "only {lost} units were lost");
}

#[test]
fn what_is_read_back_after_a_failed_sync_is_on_disk_before_it_is_acted_on() {
    let mut came_back = 0;
    for seed in 0..40 {
        let disk = SimDisk::new(seed);
        let (mut storage, ..) = open(&disk).unwrap();
        storage.wal_mut().append(&[accepted(1, 3000)]).unwrap();
        disk.fail(Op::Sync, 1, Fault::Io);
        assert!(storage.wal_mut().sync().is_err());
        drop(storage);
        disk.kill(); // the cache has the whole unit, and the kernel takes it for clean
        let (_, _, seen) = open(&disk).unwrap();
        came_back += seen.len();
        disk.crash();
        let (_, _, after) = open(&disk).unwrap();
        assert_eq!(after, seen, "seed {seed}: the node acted on what was not on disk");
    }
    assert!(came_back > 0, "the case that this test is about happened");
}

#[test]
fn short_and_interrupted_writes_leave_whole_units() {
    let disk = SimDisk::new(9);
    let (mut storage, ..) = open(&disk).unwrap();
    let mut written = Vec::new();
    for slot in 1..10 {
        disk.fail(Op::Write, 1, Fault::Short);
        disk.fail(Op::Write, 2, Fault::Interrupted);
        written.push(accepted(slot, 300));
        storage.wal_mut().append(&written[written.len() - 1..]).unwrap();
        storage.wal_mut().sync().unwrap();
    }
    drop(storage);
    disk.crash();
    assert_eq!(open(&disk).unwrap().2, written);
}

#[test]
fn a_read_that_fails_once_at_a_start_is_repeated() {
    let disk = SimDisk::new(9);
    let (mut storage, ..) = open(&disk).unwrap();
    storage.wal_mut().append(&[accepted(1, 300)]).unwrap();
    storage.wal_mut().sync().unwrap();
    drop(storage);
    for nth in 1..6 {
        let copy = disk.fork();
        copy.fail(Op::Read, nth, Fault::Io);
        assert_eq!(open(&copy).unwrap().2, [accepted(1, 300)], "read {nth}");
        assert_eq!(copy.fired()[&(Op::Read, Fault::Io)], 1);
    }
}
