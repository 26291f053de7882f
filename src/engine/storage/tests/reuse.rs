//! Segments that were made of spare ones and still contain the old units.

use super::super::scrub::{SLICE_BYTES, Scrub};
use super::super::segment::{UNITS_BEGIN, segment_name};
use super::super::sim::{SECTOR_BYTES, SimDisk};
use super::super::testing::{self, accepted, ballot};
use super::super::{Files, Options, Storage, StorageError};
use super::damage::units;
use synod_paxos::Slot;
use synod_proto::wire::Record;

/// Opens a directory whose segments have a few pages for units.
fn open(disk: &SimDisk) -> (Storage<SimDisk>, Vec<Record>) {
    let options = Options { segment_bytes: 6 * UNITS_BEGIN, ..testing::options() };
    let (storage, _, records) = testing::open_with(disk, &options).unwrap();
    (storage, records)
}

/// Appends a unit with one record.
fn write(storage: &mut Storage<SimDisk>, slot: u64) {
    storage.wal_mut().append(&[accepted(slot, 900)]).unwrap();
    storage.wal_mut().sync().unwrap();
    storage.wal_mut().prepare_ahead().unwrap();
}

/// Appends units from `slot` on until the log reaches `segment`, and returns the slot after the last.
fn write_into(storage: &mut Storage<SimDisk>, segment: u32, mut slot: u64) -> u64 {
    while tip(storage) < segment {
        write(storage, slot);
        slot += 1;
    }
    slot
}

fn tip(storage: &Storage<SimDisk>) -> u32 {
    storage.wal().end().unwrap().segment
}

/// Truncates the log to begin with `segment`, and keeps the earlier segments as spares.
fn begin_with(storage: &mut Storage<SimDisk>, segment: u32, slot: u64) -> Result<(), StorageError> {
    let checkpoint =
        Record::Checkpoint { segment, slot: Slot(slot), promised: ballot(1), used: ballot(1), chosen_upto: Slot(slot) };
    storage.wal_mut().append(&[checkpoint])?;
    storage.wal_mut().sync()?;
    storage.wal_mut().keep_spares(u64::MAX);
    while storage.wal_mut().remove_next()? == Some(false) {}
    Ok(())
}

/// A log whose last segment reuses a full one and has one new unit; and the next slot.
fn reused() -> (SimDisk, u64) {
    let disk = SimDisk::new(1);
    let (mut storage, _) = open(&disk);
    let next = write_into(&mut storage, 4, 1);
    begin_with(&mut storage, 4, next - 1).unwrap();
    let next = write_into(&mut storage, 6, next);
    drop(storage);
    (disk, next)
}

fn slots(records: &[Record]) -> Vec<u64> {
    let slots = records.iter().filter_map(|record| match record {
        Record::Accepted { slot, .. } => Some(slot.0),
        _ => None,
    });
    slots.collect()
}

#[test]
fn a_segment_is_made_of_a_spare_one_by_its_header_alone() {
    let disk = SimDisk::new(1);
    let (mut storage, _) = open(&disk);
    let next = write_into(&mut storage, 4, 1);
    let old = disk.contents(&segment_name(3)).unwrap();
    begin_with(&mut storage, 4, next - 1).unwrap();
    // The segment ahead existed before there was a spare one. The next is created as soon as that one is in use.
    write_into(&mut storage, 5, next);
    let made = disk.contents(&segment_name(6)).unwrap();
    assert_eq!(made[UNITS_BEGIN as usize..], old[UNITS_BEGIN as usize..]);
    assert_ne!(made[..UNITS_BEGIN as usize], old[..UNITS_BEGIN as usize]);
}

#[test]
fn old_units_are_neither_read_nor_taken_for_damage() {
    let (disk, next) = reused();
    let (segment, last) = units(&disk).pop().unwrap();
    let behind = &disk.contents(&segment_name(segment)).unwrap()[last.end as usize..];
    assert!(behind.iter().any(|&byte| byte != 0), "the test has old units in it");
    let (mut storage, records) = open(&disk);
    assert_eq!(slots(&records).last(), Some(&(next - 1)));
    let mut scrub = Scrub::begin();
    loop {
        let step = storage.scrub(&mut scrub, &[], SLICE_BYTES).unwrap();
        assert_eq!(step.found, None);
        if step.is_done {
            break;
        }
    }
    let next = write_into(&mut storage, 9, next);
    drop(storage);
    disk.crash();
    assert_eq!(slots(&open(&disk).1).last(), Some(&(next - 1)));
}

#[test]
fn a_tail_that_is_torn_over_old_units_is_cut_off() {
    let (disk, next) = reused();
    let (mut storage, before) = open(&disk);
    let (segment, end) = units(&disk).pop().unwrap();
    let old = disk.contents(&segment_name(segment)).unwrap();
    write(&mut storage, next);
    drop(storage);
    let (at, torn) = units(&disk).pop().unwrap();
    assert_eq!((at, torn.start), (segment, end.end), "it stands in the same segment");
    for sector in torn.start as usize / SECTOR_BYTES..torn.end as usize / SECTOR_BYTES {
        let copy = disk.fork();
        let lost = (sector * SECTOR_BYTES).max(torn.start as usize)..(sector + 1) * SECTOR_BYTES;
        copy.overwrite(&segment_name(segment), lost.start as u64, &old[lost]);
        let (mut storage, records) = open(&copy);
        assert_eq!(records, before, "sector {sector} lost");
        write(&mut storage, next + 1);
        drop(storage);
        let expected = [before.clone(), vec![accepted(next + 1, 900)]].concat();
        assert_eq!(open(&copy).1, expected, "sector {sector} lost");
    }
}

/// Processes that end by random power cuts, over segments that are reused again and again.
#[test]
fn crashes_lose_nothing_synced_where_old_units_stand() {
    let mut spares = 0;
    for seed in 0..60 {
        println!("seed {seed}");
        let disk = SimDisk::new(seed);
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut synced = 0;
        for _ in 0..12 {
            let (mut storage, records) = open(&disk);
            let found = slots(&records).last().copied().unwrap_or(synced);
            assert!([synced, synced + 1].contains(&found), "{found} came back of {synced}");
            synced = found;
            disk.cut_power_after(rng.u64(5..200));
            while live(&mut storage, &mut synced, rng.usize(0..4000)).is_ok() {
                let names = disk.list().unwrap_or_default();
                spares += names.iter().filter(|name| name.ends_with(".tmp")).count();
            }
            drop(storage);
            disk.crash();
        }
    }
    assert!(spares > 1000, "segments were spare at {spares} moments");
}

/// Appends one unit, and truncates a long log.
fn live(storage: &mut Storage<SimDisk>, synced: &mut u64, bytes: usize) -> Result<(), StorageError> {
    storage.wal_mut().append(&[accepted(*synced + 1, bytes)])?;
    storage.wal_mut().sync()?;
    *synced += 1;
    storage.wal_mut().prepare_ahead()?;
    match tip(storage) {
        tip if tip > storage.wal().first_segment() + 2 => begin_with(storage, tip, *synced),
        _ => Ok(()),
    }
}
