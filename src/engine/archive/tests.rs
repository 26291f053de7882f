use super::*;
use crate::salvage::{RestorePoint, Target};
use std::time::Duration;
use synod_paxos::{LogTime, Message, Slot};
use synod_proto::wire::{Frame, body, frame};

const MINUTE_MS: u64 = 60_000;
const DAY_MS: u64 = 24 * 60 * MINUTE_MS;

fn days(count: u64) -> Duration {
    Duration::from_millis(count * DAY_MS)
}

fn position(slot: u64, unix_ms: u64) -> Position {
    Position { slot: Slot(slot), unix_ms, revision: 0, digest: 0, crc: 0 }
}

fn log(first: u64, last: u64, unix_ms: u64) -> LogName {
    LogName { first: Slot(first), end: position(last, unix_ms) }
}

fn folder(cluster_id: u64, day: u64) -> FolderName {
    FolderName { unix_ms: day * DAY_MS, cluster_id, link: Link::Continued }
}

#[test]
fn released_names_are_read_and_written_alike() {
    let name = "20261231T053202.932Z-9d50be8c80dbd976-continued";
    let parsed = FolderName { unix_ms: 1_798_695_122_932, cluster_id: 0x9d50_be8c_80db_d976, link: Link::Continued };
    assert_eq!((FolderName::parse(name), parsed.to_string()), (Some(parsed), name.into()));

    let name = "20261231T053202.932Z-4-17-12-8d6a0b32a69d6662-1eb4f6e6.log";
    let end =
        Position { revision: 12, digest: 0x8d6a_0b32_a69d_6662, crc: 0x1eb4_f6e6, ..position(17, parsed.unix_ms) };
    let parsed = LogName { first: Slot(4), end };
    assert_eq!((LogName::parse(name), parsed.to_string()), (Some(parsed), name.into()));

    let name = "0002-7776000s.keep";
    let parsed = KeepName { serial: 2, keep: days(90) };
    assert_eq!((KeepName::parse(name), parsed.to_string()), (Some(parsed), name.into()));
}

#[test]
fn names_must_match_exactly() {
    for name in [
        "",
        UNFINISHED_NAME,
        "ääääääääääää-1-new",
        "20261231T053202Z-9d50be8c80dbd976-new",
        "20261331T053202.932Z-9d50be8c80dbd976-new",
        "20261231T053202.932Z-9D50BE8C80DBD976-new",
        "20261231T053202.932Z-9d50be8c80dbd976-new (copy)",
        "20261231T053202.932Z-0-17-12-8d6a0b32a69d6662-1eb4f6e6.log",
        "20261231T053202.932Z-19-17-12-8d6a0b32a69d6662-1eb4f6e6.log",
        "20261231T053202.932Z-4-18446744073709551615-12-8d6a0b32a69d6662-1eb4f6e6.log",
        "20261231T053202.932Z-4-17-12-8d6a0b32a69d6662-1eb4f6e6.log.partial",
        "0002-90d.keep",
    ] {
        assert_eq!(
            (FolderName::parse(name), LogName::parse(name), KeepName::parse(name)),
            (None, None, None),
            "{name}"
        );
    }
}

#[test]
fn log_file_must_have_the_slots_of_its_name() {
    let file = |frames: &[(u64, usize)]| {
        let mut bytes = MAGIC.to_vec();
        for &(first, count) in frames {
            let entries = vec![body::noop(LogTime(0)); count];
            let chosen = Message::Chosen { first: Slot(first), entries, chosen_upto: Slot(99) };
            frame::encode(&Frame::Paxos(chosen), 0, &mut bytes);
        }
        bytes
    };
    let read = |bytes: &[u8]| -> std::io::Result<Vec<u64>> {
        let mut reader = LogReader::new(bytes, &log(4, 6, 0))?;
        let mut slots = Vec::new();
        while let Some(entries) = reader.next_frame()? {
            slots.extend(entries.map(|(slot, _)| slot.0));
        }
        Ok(slots)
    };
    let whole = file(&[(4, 2), (6, 1)]);
    assert_eq!(read(&whole).unwrap(), [4, 5, 6]);
    for (bytes, words) in [
        (file(&[(4, 2)]), "cut off"),
        (whole[..whole.len() - 1].to_vec(), "cut off"),
        (file(&[(4, 1), (6, 1)]), "where slot 5 was expected"),
        (file(&[(4, 4)]), "where slot 4 was expected"),
        (file(&[(4, 3), (7, 1)]), "unexpected bytes"),
        (b"SYNODAR2".to_vec(), "does not begin like"),
    ] {
        let error = read(&bytes).unwrap_err().to_string();
        assert!(error.contains(words), "{words}: {error}");
    }
}

#[test]
fn a_log_continues_only_with_proof() {
    let end = Position { slot: Slot(10), unix_ms: 1, revision: 5, digest: 77, crc: 8 };
    for (cluster_id, slot, revision, digest, crc, link) in [
        (1, 10, 5, Some(77), None, Some(Link::Continued)),
        (1, 9000, 6, None, Some(8), Some(Link::Continued)),
        (1, 9000, 6, None, None, None),
        (1, 9000, 6, None, Some(9), Some(Link::Rewound)),
        (1, 9000, 4, None, None, Some(Link::Rewound)),
        (1, 10, 5, Some(78), Some(8), Some(Link::Rewound)),
        (1, 9, 5, None, None, Some(Link::Rewound)),
        (2, 10, 5, Some(77), Some(8), Some(Link::New)),
    ] {
        let applied = Position { slot: Slot(slot), revision, ..end };
        let head = Head { cluster_id, members: Vec::new(), applied, digest, crc };
        assert_eq!(head.link_to(1, &end), link, "{head:?}");
    }
}

#[test]
fn file_ends_by_age_or_size() {
    for (age_ms, frame_bytes, is_due) in
        [(59_999, 0, false), (60_000, 0, true), (9_999, 1, false), (10_000, 1, true), (0, 8 << 20, true)]
    {
        let [early, late] = [position(1, DAY_MS), position(1, DAY_MS + age_ms)];
        assert_eq!(is_file_due(&early, &late, frame_bytes), is_due, "{age_ms} ms, {frame_bytes} bytes");
        assert_eq!(is_file_due(&late, &early, frame_bytes), is_due, "a clock that was set back");
    }
}

#[test]
fn hole_after_the_backup_breaks_the_log() {
    for (backup, files, is_whole) in [
        (5, &[(4, 3), (4, 7), (8, 7), (8, 9)][..], true),
        (5, &[(4, 9), (6, 7), (10, 11)], true),
        (5, &[(1, 2), (6, 9)], true),
        (9, &[(4, 7)], true),
        (5, &[(7, 9)], false),
        (5, &[(4, 7), (9, 9)], false),
        (5, &[(4, 7), (9, 8)], false),
    ] {
        let logs = Vec::from_iter(files.iter().map(|&(first, last)| log(first, last, 0)));
        assert_eq!(joins_up(Slot(backup), &logs), is_whole, "{backup} {files:?}");
    }
}

#[test]
fn gap_is_recent_for_15_minutes() {
    for (link, minutes, is_recent) in
        [(Link::Gap, 14, true), (Link::Gap, 15, false), (Link::Rewound, 0, true), (Link::New, 0, false)]
    {
        let folders = [folder(1, 0), FolderName { link, ..folder(1, 1) }, folder(1, 1)];
        assert_eq!(has_recent_gap(&folders, DAY_MS + minutes * MINUTE_MS), is_recent, "{link:?} {minutes}");
    }
}

#[test]
fn folder_expires_behind_an_old_backup_of_its_cluster() {
    let folders = [folder(1, 0), folder(1, 10), folder(2, 20), folder(2, 30), folder(2, 40)];
    // Each backup is a day younger than its folder. The pairs are the day of a base, and those of the folders before it.
    for (today, without_backup, expected) in [
        (5, None, vec![]),
        (24, None, vec![]),
        (25, None, vec![(10, vec![0])]),
        (44, None, vec![(10, vec![0])]),
        (99, None, vec![(40, vec![20, 30]), (10, vec![0])]),
        (99, Some(40), vec![(30, vec![20]), (10, vec![0])]),
        (44, Some(10), vec![]),
    ] {
        let day = |folder: &FolderName| folder.unix_ms / DAY_MS;
        let backup_ms = |folder: &FolderName| (Some(day(folder)) != without_backup).then_some(folder.unix_ms + DAY_MS);
        let found = expired(&folders, today * DAY_MS, days(14), backup_ms);
        let found = Vec::from_iter(found.iter().map(|it| (day(&it.base), Vec::from_iter(it.older.iter().map(day)))));
        assert_eq!(found, expected, "day {today}");
    }
}

#[test]
fn run_without_keep_spares_a_longer_archive() {
    for (recorded, length, keep) in [
        (None, 0, Some(14)),
        (None, 15, Some(14)),
        (None, 16, None),
        (Some(3), 4, Some(14)),
        (Some(90), 4, Some(90)),
        (Some(90), 91, Some(90)),
        (Some(90), 200, None),
        (Some(14), 60, None),
    ] {
        let folders = Vec::from_iter((0..=length).map(|day| folder(1, day)));
        let found = implied_keep(recorded.map(days), &folders, length * DAY_MS, |folder| Some(folder.unix_ms));
        assert_eq!(found, keep.map(days), "{recorded:?}, {length} days");
    }
    assert_eq!(implied_keep(Some(Duration::MAX), &[], 0, |_| None), Some(Duration::MAX));
}

#[test]
fn reserve_is_a_twentieth_up_to_a_gibibyte() {
    assert_eq!([100 << 20, 20 << 30, 1 << 40].map(reserve_bytes), [5 << 20, 1 << 30, 1 << 30]);
}

#[test]
fn target_selects_one_history() {
    let point = |(revision, unix_ms)| RestorePoint { revision, unix_ms };
    let spans = [[(5, 100), (20, 200)], [(15, 300), (30, 400)], [(50, 500), (60, 600)]].map(|span| span.map(point));
    for (target, expected) in [
        (Target::Revision(1), Ok(0)),
        (Target::Revision(14), Ok(0)),
        (Target::Revision(15), Err(vec![0, 1])),
        (Target::Revision(21), Ok(1)),
        (Target::Revision(49), Ok(1)),
        (Target::Revision(99), Ok(2)),
        (Target::Date(1), Ok(0)),
        (Target::Date(299), Ok(0)),
        (Target::Date(300), Ok(1)),
    ] {
        assert_eq!(choose_history(&spans, target), expected, "{target}");
    }
}

#[test]
fn misdated_entry_cannot_end_a_replay() {
    // The minutes of a file before the entry, of the entry's own file, and of one after it.
    for (files, target, entry, is_refused) in [
        ([10, 20, 30], 15, 21, false),
        ([10, 20, 30], 15, 22, true),
        ([10, 20, 30], 10, 500, false),
        ([10, 500, 30], 25, 500, true),
        ([10, 20, 1], 15, 19, false),
    ] {
        let [before, own, after] = files.map(|minute| minute * MINUTE_MS);
        let logs = [log(1, 5, before), log(6, 7, own), log(8, 9, after)];
        let found = may_stop_too_early(&logs, Slot(5), target * MINUTE_MS, entry * MINUTE_MS);
        assert_eq!(found, is_refused, "{files:?} {target} {entry}");
    }
}
