//! Blocks that the disk cannot read, for good or for a while, and disks on which overwriting needs space.

use super::super::files::BLOCK_BYTES;
use super::super::identity::IDENTITY_NAME;
use super::super::segment::{UNITS_BEGIN, segment_name};
use super::super::sim::{SECTOR_BYTES, SimDisk};
use super::super::testing::{accepted, ballot, open_with, options};
use super::super::unreadable::{RETRIES, RETRY_AFTER};
use super::super::{Damage, DamageKind, Files, OpenError, Options, Storage};
use super::damage::units;
use synod_paxos::Slot;
use synod_proto::wire::Record;

const BLOCK: usize = BLOCK_BYTES as usize;
const SEGMENT_BYTES: u32 = 128 << 10;
const FOR_GOOD: u64 = u64::MAX;

fn large_segments() -> Options {
    Options { segment_bytes: SEGMENT_BYTES, ..options() }
}

fn start(disk: &SimDisk) -> Result<Vec<Record>, OpenError> {
    disk.kill();
    open_with(disk, &large_segments()).map(|(.., records)| records)
}

/// Three units. The bodies of the first and the last cover whole blocks.
fn log() -> Vec<Vec<Record>> {
    vec![vec![accepted(1, 3 * BLOCK)], vec![Record::Promised(ballot(3))], vec![accepted(2, 3 * BLOCK)]]
}

/// That log in one segment, and the segment ahead.
fn disk() -> SimDisk {
    let disk = SimDisk::new(1);
    let (mut storage, ..) = open_with(&disk, &large_segments()).unwrap();
    for unit in log() {
        storage.wal_mut().append(&unit).unwrap();
        storage.wal_mut().sync().unwrap();
    }
    storage.wal_mut().prepare_ahead().unwrap();
    assert!(disk.contents(&segment_name(2)).is_some());
    disk
}

/// The end of the log in its first segment.
fn end(disk: &SimDisk) -> u64 {
    units(disk).pop().unwrap().1.end.into()
}

/// Every block of every file.
fn blocks(disk: &SimDisk) -> Vec<(String, u64)> {
    let of_file = |name: String| {
        let length = disk.contents(&name).unwrap().len() as u64;
        (0..length).step_by(BLOCK).map(move |offset| (name.clone(), offset))
    };
    disk.list().unwrap().into_iter().flat_map(of_file).collect()
}

fn segments(disk: &SimDisk) -> [Option<Vec<u8>>; 2] {
    [1, 2].map(|segment| disk.contents(&segment_name(segment)))
}

fn refusal(disk: &SimDisk) -> Damage {
    let before = segments(disk);
    let Err(OpenError::Damage(damage)) = start(disk) else {
        panic!("it is not refused as damaged");
    };
    assert!(segments(disk) == before, "a refused log is left as it is");
    damage
}

#[test]
fn an_unreadable_block_is_damage_unless_it_is_unused_and_is_then_written_again() {
    let disk = disk();
    for (name, offset) in blocks(&disk) {
        let copy = disk.fork();
        copy.make_unreadable(&name, offset, FOR_GOOD);
        let is_needed = name == IDENTITY_NAME
            || name == segment_name(1) && offset <= end(&disk)
            || name == segment_name(2) && offset <= UNITS_BEGIN.into();
        if is_needed {
            let damage = refusal(&copy);
            assert_eq!(
                (damage.file_name(), damage.offset, damage.kind),
                (name.as_str(), offset, DamageKind::Unreadable)
            );
            assert!(copy.paused() >= RETRIES * RETRY_AFTER, "{name} {offset}");
            assert_eq!(OpenError::Damage(damage).is_loss_of_memory(), name != IDENTITY_NAME);
        } else {
            assert_eq!(start(&copy).unwrap(), log().concat(), "{name} {offset}");
            assert!(!copy.is_unreadable(&name, offset), "{name} {offset}");
        }
    }
}

#[test]
fn a_read_error_that_passes_changes_nothing() {
    let disk = disk();
    for (name, offset) in blocks(&disk) {
        for reads in [1, 10] {
            let copy = disk.fork();
            copy.make_unreadable(&name, offset, reads);
            assert_eq!(start(&copy).unwrap(), log().concat(), "{name} {offset}");
            assert!(segments(&copy) == segments(&disk), "{name} {offset}");
        }
    }
}

#[test]
fn an_unreadable_block_after_a_bad_unit_may_hide_its_proof_and_is_never_a_torn_tail() {
    let whole = disk();
    let name = segment_name(1);
    let last = u64::from(units(&whole)[2].1.start);
    let after = end(&whole).next_multiple_of(BLOCK_BYTES);
    // In the header and in the body of the last unit.
    for flipped in [last + 5, end(&whole) - 1] {
        let disk = whole.fork();
        disk.flip_bit(&name, flipped, 0);
        assert_eq!(start(&disk.fork()).unwrap(), log()[..2].concat(), "alone it is a tear");
        disk.make_unreadable(&name, after, FOR_GOOD);
        assert_eq!(refusal(&disk).offset, after);
    }
    // In the header of a unit in the next segment.
    let disk = whole.fork();
    disk.flip_bit(&segment_name(2), UNITS_BEGIN.into(), 0);
    disk.make_unreadable(&segment_name(2), 5 * BLOCK_BYTES, FOR_GOOD);
    assert_eq!(refusal(&disk).offset, 5 * BLOCK_BYTES);
}

#[test]
fn the_search_for_later_units_continues_after_an_unreadable_block() {
    let disk = disk();
    disk.overwrite(&segment_name(1), UNITS_BEGIN.into(), &[0; SECTOR_BYTES]);
    disk.make_unreadable(&segment_name(1), 2 * BLOCK_BYTES, FOR_GOOD);
    assert!(refusal(&disk).what.contains("says that the log was synced up to"));
}

#[test]
fn an_unreadable_body_is_not_needed_if_a_snapshot_covers_it_and_a_later_unit_proves_it() {
    let over = |offset| {
        let disk = disk();
        disk.make_unreadable(&segment_name(1), offset, FOR_GOOD);
        let (mut storage, _) = Storage::open(disk, &large_segments()).unwrap();
        let mut records = Vec::new();
        let outlived = storage.recover_over(Slot(2), |record| records.push(record));
        outlived.map(|outlived| (outlived, records))
    };
    let (outlived, records) = over(2 * BLOCK_BYTES).unwrap();
    assert_eq!((outlived.len(), outlived[0].kind), (1, DamageKind::Unreadable));
    assert_eq!(records[0], Record::Promised(ballot(1)));
    assert_eq!(records[1..], log()[1..].concat());
    assert!(matches!(over(5 * BLOCK_BYTES), Err(OpenError::Damage(_))));
}

#[test]
fn a_crash_while_an_unused_block_is_written_again_loses_nothing() {
    let disk = disk();
    disk.make_unreadable(&segment_name(1), 20 * BLOCK_BYTES, FOR_GOOD);
    for nth in 1.. {
        let copy = disk.fork();
        copy.cut_power_after(nth);
        let is_through = open_with(&copy, &large_segments()).is_ok();
        copy.crash();
        assert_eq!(start(&copy).unwrap(), log().concat(), "operation {nth}");
        if is_through {
            return assert!(nth > 10);
        }
    }
}

#[test]
fn a_start_on_a_full_copy_on_write_disk_fails_for_space_alone_and_never_skips_the_clearing() {
    let disk = disk();
    // A remnant of a unit whose first sector never reached the disk.
    let remnant = u64::from(SEGMENT_BYTES) - 100;
    disk.overwrite(&segment_name(1), remnant, b"remnant");
    disk.set_copy_on_write(true);
    let mut failed_ops = std::collections::BTreeSet::new();
    for (attempt, free) in (0..).step_by(3 * SECTOR_BYTES).enumerate() {
        let copy = disk.fork();
        copy.set_capacity(copy.used_bytes() + free);
        let error = start(&copy).err();
        if let Some(error) = &error {
            assert!(error.is_no_space(), "{free} bytes free: {error}");
            if let OpenError::Failed(failure) = error {
                failed_ops.insert(failure.op);
            }
            if attempt % 2 == 0 {
                copy.crash();
            }
            copy.set_capacity(u64::MAX);
            assert_eq!(start(&copy).unwrap(), log().concat(), "{free} bytes free");
        }
        copy.crash();
        assert_eq!(copy.byte(&segment_name(1), remnant), Some(0), "{free} bytes free");
        if error.is_none() {
            assert!(free <= 2 * u64::from(SEGMENT_BYTES));
            break;
        }
    }
    assert_eq!(Vec::from_iter(failed_ops), ["clear the end of", "write", "write again"]);
}
