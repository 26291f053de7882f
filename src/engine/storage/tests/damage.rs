//! Torn tails and damage, and the distinction between them.

use super::super::segment::{UNITS_BEGIN, beginning_of, segment_name, segment_of};
use super::super::sim::{Fault, Op, SECTOR_BYTES, SimDisk};
use super::super::testing::{SEGMENT_BYTES, accepted, ballot, disk_with, make_newer, open, options};
use super::super::unit::{Position, UNIT_HEADER_BYTES, UnitHeader};
use super::super::{Damage, DamageKind, Files, OpenError, Storage, set_log_aside};
use std::ops::Range;
use synod_paxos::{NodeId, Slot, Start};
use synod_proto::wire::Record;

/// The positions of all units in the order of the log.
pub(super) fn units(disk: &SimDisk) -> Vec<(u32, Range<u32>)> {
    let mut units = Vec::new();
    let first = disk.list().unwrap().iter().find_map(|name| segment_of(name));
    let mut at = beginning_of(first.expect("a log has a segment"));
    while let Some(bytes) = disk.contents(&segment_name(at.segment)) {
        let header = bytes.get(at.offset as usize..at.offset as usize + UNIT_HEADER_BYTES);
        match header.map(UnitHeader::parse) {
            Some(Ok(unit)) if unit.at == at => {
                units.push((at.segment, at.offset..unit.end().offset));
                at = unit.end();
            }
            _ => {
                at.segment += 1;
                at.offset = UNITS_BEGIN;
            }
        }
    }
    units
}

/// Six units over three segments.
pub(super) fn log() -> Vec<Vec<Record>> {
    vec![
        vec![Record::Promised(ballot(3)), accepted(1, 1200)],
        vec![accepted(2, 1500)],
        vec![accepted(3, 1500), accepted(4, 700), Record::ChosenUpto(Slot(2))],
        vec![accepted(5, 900)],
        vec![accepted(6, 1500), accepted(7, 1500)],
        vec![Record::Used(ballot(4)), accepted(8, 600)],
    ]
}

fn refusal(disk: &SimDisk) -> Damage {
    match open(disk) {
        Err(OpenError::Damage(damage)) => damage,
        Err(other) => panic!("refused otherwise: {other}"),
        Ok((.., records)) => panic!("accepted, with {} records", records.len()),
    }
}

#[test]
fn the_test_log_spreads_over_three_segments() {
    let units = units(&disk_with(&log()));
    assert_eq!(units.iter().map(|(segment, _)| *segment).collect::<Vec<_>>(), [1, 1, 2, 2, 3, 3]);
}

#[test]
fn a_tail_torn_at_any_byte_of_the_last_unit_is_cut_off_and_the_log_goes_on() {
    let disk = disk_with(&log());
    let (segment, last) = units(&disk).pop().unwrap();
    let name = segment_name(segment);
    let whole = disk.contents(&name).unwrap();
    let kept: Vec<Record> = log()[..5].concat();
    for cut in last.clone() {
        for torn in [cut..last.end, last.start..cut] {
            let torn = torn.start as usize..torn.end as usize;
            let copy = disk.fork();
            copy.overwrite(&name, torn.start as u64, &vec![0; torn.len()]);
            let is_whole = copy.contents(&name).unwrap() == whole;
            let (mut storage, _, mut records) = open(&copy).unwrap();
            let expected = if is_whole { log().concat() } else { kept.clone() };
            assert_eq!(records, expected, "zeros in {torn:?} of {last:?}");
            let crashed = copy.fork();
            crashed.crash();
            assert_eq!(
                units(&crashed).last() == Some(&(segment, last.clone())),
                is_whole,
                "of a torn unit no header is left to be misread"
            );
            storage.wal_mut().append(&[accepted(9, 20)]).unwrap();
            storage.wal_mut().sync().unwrap();
            drop(storage);
            copy.crash();
            records.push(accepted(9, 20));
            assert_eq!(open(&copy).unwrap().2, records, "what is appended behind the cut is read back");
        }
    }
}

/// A record names its own position, but not its unit.
#[test]
fn what_is_left_of_a_unit_without_its_header_is_in_no_later_unit() {
    let promised = |round| vec![Record::Promised(ballot(round)); 30];
    let name = segment_name(1);
    let second_sector = (UNITS_BEGIN as usize + SECTOR_BYTES)..(UNITS_BEGIN as usize + 2 * SECTOR_BYTES);
    let sector = |disk: &SimDisk| disk.contents(&name).unwrap()[second_sector.clone()].to_vec();
    // The first sector of this unit never reached the disk, but the second did.
    let disk = disk_with(&[]);
    let of_lost = sector(&disk_with(&[promised(5)]));
    disk.overwrite(&name, second_sector.start as u64, &of_lost);
    let (mut storage, ..) = open(&disk).unwrap();
    let stood_there = sector(&disk);
    storage.wal_mut().append(&promised(7)).unwrap();
    storage.wal_mut().sync().unwrap();
    drop(storage);
    // The next unit has the same length, and only its first sector reached the disk.
    disk.overwrite(&name, second_sector.start as u64, &stood_there);
    assert_eq!(open(&disk).unwrap().2, []);
}

#[test]
fn a_torn_tail_that_a_start_was_killed_over_does_not_come_back() {
    let mut log = log();
    log.truncate(5);
    let disk = disk_with(&log);
    let (segment, last) = units(&disk).pop().unwrap();
    assert_eq!((segment, last.start), (3, UNITS_BEGIN));
    disk.flip_bit(&segment_name(3), u64::from(last.end) - 1, 0);
    for steps in 1.. {
        let copy = disk.fork();
        copy.fail(Op::Sync, steps, Fault::Io); // the rewrite happens, but its sync fails
        let is_through = open(&copy).is_ok();
        copy.kill();
        let (mut storage, _, records) = open(&copy).unwrap();
        assert_eq!(records, log[..4].concat(), "sync {steps} failed");
        storage.wal_mut().append(&[accepted(6, 10)]).unwrap();
        storage.wal_mut().sync().unwrap();
        drop(storage);
        copy.crash();
        let expected = [log[..4].concat(), vec![accepted(6, 10)]].concat();
        assert_eq!(open(&copy).unwrap().2, expected, "sync {steps} failed");
        if is_through {
            assert!(steps > 2, "both segments are synced");
            return;
        }
    }
}

#[test]
fn a_torn_tail_in_a_new_segment_is_cut_off_too() {
    let mut log = log();
    log.truncate(5);
    let disk = disk_with(&log);
    let (segment, last) = units(&disk).pop().unwrap();
    assert_eq!((segment, last.start), (3, UNITS_BEGIN));
    for sector in (last.start as usize..last.end as usize).step_by(SECTOR_BYTES) {
        let copy = disk.fork();
        copy.overwrite(&segment_name(3), sector as u64, &[0; SECTOR_BYTES]);
        let (mut storage, _, records) = open(&copy).unwrap();
        assert_eq!(records, log[..4].concat(), "sector at {sector} lost");
        storage.wal_mut().append(&[accepted(6, 10)]).unwrap();
        storage.wal_mut().append(&[accepted(7, 2000)]).unwrap();
        storage.wal_mut().sync().unwrap();
        drop(storage);
        let expected = [log[..4].concat(), vec![accepted(6, 10), accepted(7, 2000)]].concat();
        assert_eq!(open(&copy).unwrap().2, expected);
    }
}

#[test]
fn a_flipped_bit_anywhere_before_the_last_unit_is_refused_with_file_and_offset() {
    let disk = disk_with(&log());
    let mut units = units(&disk);
    units.pop();
    for (segment, range) in units {
        let name = segment_name(segment);
        for offset in range.clone() {
            let copy = disk.fork();
            copy.flip_bit(&name, offset.into(), (offset % 8) as u8);
            let damage = refusal(&copy);
            assert_eq!(damage.file, format!("sim/{name}"), "bit in {offset}");
            let named = damage.offset as u32;
            assert!((range.start..=offset).contains(&named), "bit in {offset}, named {named}, unit {range:?}");
        }
    }
}

#[test]
fn a_flipped_bit_in_a_segment_header_is_refused() {
    let disk = disk_with(&log());
    for segment in 1..=3 {
        for offset in 0..36 {
            let copy = disk.fork();
            copy.flip_bit(&segment_name(segment), offset, 0);
            let damage = refusal(&copy);
            assert_eq!((damage.file, damage.offset), (format!("sim/{}", segment_name(segment)), 0));
        }
    }
}

#[test]
fn a_flipped_bit_in_the_last_unit_never_yields_another_record() {
    let disk = disk_with(&log());
    let (segment, last) = units(&disk).pop().unwrap();
    for offset in last {
        let copy = disk.fork();
        copy.flip_bit(&segment_name(segment), offset.into(), (offset % 8) as u8);
        let (.., records) = open(&copy).unwrap();
        assert_eq!(records, log()[..5].concat(), "bit in {offset}");
    }
}

#[test]
fn a_proven_unit_that_is_zeros_is_damage_and_not_the_end_of_the_log() {
    let disk = disk_with(&log());
    let mut units = units(&disk);
    units.pop();
    for (segment, range) in units {
        let copy = disk.fork();
        copy.overwrite(&segment_name(segment), range.start.into(), &vec![0; range.len()]);
        let damage = refusal(&copy);
        assert!(damage.what.contains("says that the log was synced up to"), "{damage}");
        // The report names the position of the unit or, if it began a segment, the end of the previous unit.
        assert!(damage.offset <= range.start.into() || damage.file.contains(&segment_name(segment - 1)), "{damage}");
    }
}

#[test]
fn whole_segments_that_are_zeros_are_damage() {
    let disk = disk_with(&log());
    for zeroed in [vec![1], vec![2], vec![1, 2]] {
        let copy = disk.fork();
        for &segment in &zeroed {
            let zeros = vec![0; (SEGMENT_BYTES - UNITS_BEGIN) as usize];
            copy.overwrite(&segment_name(segment), UNITS_BEGIN.into(), &zeros);
        }
        let damage = refusal(&copy);
        assert!(damage.what.contains("says that the log was synced up to"), "{zeroed:?}: {damage}");
    }
}

#[test]
fn damage_in_a_unit_is_not_taken_for_a_tear_if_the_header_of_another_follows() {
    // The body of the last unit but one is damaged, and only the header of the last unit reached the disk.
    let disk = disk_with(&log());
    let units = units(&disk);
    let (segment, damaged) = &units[4];
    let (_, last) = &units[5];
    let name = segment_name(*segment);
    disk.flip_bit(&name, u64::from(damaged.end - 10), 0);
    let behind = last.start as usize + UNIT_HEADER_BYTES;
    disk.overwrite(&name, behind as u64, &vec![0; last.end as usize - behind]);
    let damage = refusal(&disk);
    assert!((damaged.start.into()..damaged.end.into()).contains(&damage.offset), "{damage}");
}

#[test]
fn an_old_record_in_a_reused_place_never_reads_as_valid() {
    // The units have equal lengths, so only position and order distinguish them.
    let log: Vec<Vec<Record>> = (1..=3).map(|slot| vec![accepted(slot, 100)]).collect();
    let disk = disk_with(&log);
    let units = units(&disk);
    let name = segment_name(1);
    let bytes = disk.contents(&name).unwrap();
    let piece = |range: &Range<u32>| bytes[range.start as usize..range.end as usize].to_vec();
    let body = |range: &Range<u32>| range.end - 100..range.end;
    let copy_over = |from: &Range<u32>, to: &Range<u32>| {
        let copy = disk.fork();
        copy.overwrite(&name, to.start.into(), &piece(from));
        copy
    };
    let first = &units[0].1;
    let second = &units[1].1;
    let last = &units[2].1;
    refusal(&copy_over(first, second));
    refusal(&copy_over(&body(first), &body(second)));
    for copy in [copy_over(first, last), copy_over(&body(first), &body(last))] {
        assert_eq!(open(&copy).unwrap().2, log[..2].concat(), "in the last unit it is a torn tail");
    }
}

#[test]
fn a_segment_of_another_place_size_or_directory_is_refused() {
    let disk = disk_with(&log());
    let copy = disk.fork();
    copy.overwrite(&segment_name(2), 0, &disk.contents(&segment_name(1)).unwrap());
    assert!(refusal(&copy).what.contains("segment 1"));
    let copy = disk.fork();
    use super::super::File;
    copy.open(&segment_name(2)).unwrap().truncate(5000).unwrap();
    assert!(refusal(&copy).what.contains("5000 bytes long"));
    copy.open(&segment_name(2)).unwrap().truncate(3).unwrap();
    assert!(refusal(&copy).what.contains("too short"));
}

#[test]
fn a_missing_segment_is_named() {
    let disk = disk_with(&log());
    for missing in 1..=2 {
        let copy = disk.fork();
        copy.remove(&segment_name(missing)).unwrap();
        let error = open(&copy).unwrap_err();
        assert!(matches!(error, OpenError::Missing { .. }));
        let text = error.to_string();
        assert!(text.contains(&format!("sim/{} is missing", segment_name(missing))), "{text}");
        assert!(text.contains("keep it as it is"), "the safe next step is told: {text}");
    }
}

#[test]
fn a_unit_that_claims_more_than_its_segment_holds_is_refused_before_it_is_read() {
    let disk = disk_with(&log());
    let (_, second) = &units(&disk)[1];
    let at = Position { segment: 1, offset: second.start };
    let log_id = u64::from_be_bytes(disk.contents(&segment_name(1)).unwrap()[24..32].try_into().unwrap());
    let huge = UnitHeader { at, length: u32::MAX, records: 1, synced: at, log_id };
    disk.overwrite(&segment_name(1), second.start.into(), &huge.encode());
    assert!(refusal(&disk).what.contains("longer than its segment"));
}

#[test]
fn a_whole_record_of_an_unknown_kind_is_a_newer_builds_and_is_neither_damage_nor_a_torn_tail() {
    let of_last = units(&disk_with(&log())).len() - 1;
    for place in 0..=of_last {
        let disk = disk_with(&log());
        let (segment, unit) = units(&disk)[place].clone();
        let name = segment_name(segment);
        let at = unit.start as usize + UNIT_HEADER_BYTES;
        make_newer(&disk, &name, at);
        let before = disk.contents(&name);

        let refused = open(&disk).map(|_| ()).unwrap_err();
        assert!(
            matches!(refused, OpenError::NewerRecord { offset, kind: 0x7f, .. } if offset == at as u64),
            "unit {place}: {refused}"
        );
        assert!(!refused.is_loss_of_memory(), "unit {place}: what it promised is on disk");
        assert_eq!(disk.contents(&name), before, "unit {place}: nothing is cut off");
    }
}

#[test]
fn a_damaged_body_for_which_a_snapshot_stands_is_outlived_and_what_it_promised_is_kept() {
    let disk = disk_with(&log());
    let (segment, second) = units(&disk)[1].clone();
    disk.flip_bit(&segment_name(segment), u64::from(second.end) - 1, 0);
    let read_over = |covered| {
        let copy = disk.fork();
        let (mut storage, _) = Storage::open(copy, &options()).unwrap();
        let mut records = Vec::new();
        let outlived = storage.recover_over(Slot(covered), |record| records.push(record));
        outlived.map(|outlived| (outlived, records))
    };
    assert!(matches!(read_over(1), Err(OpenError::Damage(damage)) if damage.kind == DamageKind::RecordBody));
    let (outlived, records) = read_over(2).unwrap();
    assert_eq!(outlived.len(), 1);
    assert_eq!((outlived[0].kind, outlived[0].offset), (DamageKind::RecordBody, u64::from(second.start) + 40));
    let mut expected = log().concat();
    expected[2] = Record::Promised(ballot(1));
    assert_eq!(records, expected, "slot 2 was accepted at 1.1");
    // The header that proves this unit still does so if its own unit is torn.
    let torn = disk.fork();
    let units = units(&disk);
    for (segment, unit) in &units[2..] {
        torn.overwrite(&segment_name(*segment), unit.start.into(), &vec![0; unit.len()]);
    }
    let head = &disk.contents(&segment_name(2)).unwrap()[UNITS_BEGIN as usize..][..UNIT_HEADER_BYTES];
    torn.overwrite(&segment_name(2), UNITS_BEGIN.into(), head);
    for _ in 0..2 {
        let (mut storage, _) = Storage::open(torn.clone(), &options()).unwrap();
        let mut records = Vec::new();
        let outlived = storage.recover_over(Slot(2), |record| records.push(record)).unwrap();
        assert_eq!((outlived.len(), records.as_slice()), (1, &expected[..3]));
    }
    // A record with an unreadable head may have been of any kind.
    disk.flip_bit(&segment_name(segment), u64::from(second.start) + 60, 0);
    assert!(matches!(read_over(2), Err(OpenError::Damage(damage)) if damage.kind == DamageKind::RecordHead));
}

#[test]
fn a_log_is_set_aside_and_no_crash_leaves_one_that_does_not_say_so() {
    let disk = disk_with(&log());
    disk.flip_bit(&segment_name(1), u64::from(UNITS_BEGIN) + 3, 0);
    let log_id = |bytes: Vec<u8>| super::super::Identity::parse(&bytes).ok().unwrap().log_id;
    let is_mark =
        |record: &Record| matches!(record, Record::Peer { node: NodeId(1), start, .. } if *start == Start::default());
    for crash_at in 1.. {
        let copy = disk.fork();
        copy.cut_power_after(crash_at);
        let done = set_log_aside(&copy, &options()).is_ok();
        copy.crash();
        let records = match open(&copy) {
            Ok((.., records)) => records,
            Err(error) => {
                assert!(!done && error.is_loss_of_memory(), "crash at {crash_at}: {error}");
                set_log_aside(&copy, &options()).unwrap();
                open(&copy).unwrap().2
            }
        };
        assert!(records.len() == 1 && is_mark(&records[0]), "crash at {crash_at}: {records:?}");
        for segment in 1..=3 {
            let kept = copy.contents(&format!("{}.damaged", segment_name(segment)));
            assert!(kept.is_some() && kept == disk.contents(&segment_name(segment)), "crash at {crash_at}");
        }
        assert_eq!(
            copy.contents("IDENTITY.damaged").map(log_id),
            disk.contents("IDENTITY").map(log_id),
            "crash at {crash_at}"
        );
        if done {
            return;
        }
    }
}
