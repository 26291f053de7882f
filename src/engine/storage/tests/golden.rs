//! Files of every disk format that this build reads. They are in `storage/tests/golden/`, in hex, so that a diff shows a
//! changed byte.
//!
//! The tests compare the files of the formats that this build writes byte for byte: 3 to 11, as the version of the
//! protocol demands. `RECORD=1` writes them again: only after a deliberate change of the format, and with a new format
//! number if old bytes get another meaning. Files of older formats never change: a build reads them or refuses them by
//! name. Format 1 had the first eight kinds of records and no snapshots. Format 2 had zeros after the last unit of every
//! segment. Format 3 has no entries of version 2 of the protocol, and so on.

use super::super::identity::IDENTITY_NAME;
use super::super::inspect::{self, Kind, Part, log::LogWalk};
use super::super::segment::{SEGMENT_HEADER_BYTES, segment_name};
use super::super::sim::SimDisk;
use super::super::snapshot::{self, Loading, snapshot_name};
use super::super::testing::{self, SEGMENT_BYTES, ballot, entry, open, options};
use super::super::{DISK_FORMAT, DISK_FORMAT_OF_VERSION_1, Files, Identity, OpenError, Storage, Wal};
use crate::kv::{Action, Author, Command, Op, Stamp, State, Txn, UserNumber, Writer};
use crate::salvage::{self, AfterGap};
use std::path::PathBuf;
use synod_paxos::{Incarnation, LogTime, NodeId, Slot, Start};
use synod_proto::wire::hello::{Base, cluster_id};
use synod_proto::wire::{Record, RosterEntry, body};

/// Bytes in one line of a golden file.
const LINE_BYTES: usize = 32;

fn path(name: &str) -> PathBuf {
    [env!("CARGO_MANIFEST_DIR"), "storage/tests/golden", name].iter().collect()
}

/// Offset and bytes in hex. Lines of zeros are left out, and the last line gives the length.
fn to_hex(bytes: &[u8]) -> String {
    let mut text = String::new();
    for (index, line) in bytes.chunks(LINE_BYTES).enumerate() {
        if line.iter().any(|&byte| byte != 0) {
            let hex: String = line.iter().map(|byte| format!("{byte:02x}")).collect();
            text.push_str(&format!("{:08x} {hex}\n", index * LINE_BYTES));
        }
    }
    text + &format!("{:08x}\n", bytes.len())
}

fn from_hex(text: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    for line in text.lines() {
        let (offset, hex) = line.split_once(' ').unwrap_or((line, ""));
        bytes.resize(usize::from_str_radix(offset, 16).unwrap(), 0);
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
        bytes.extend((0..hex.len()).step_by(2).map(byte));
    }
    bytes
}

fn golden(name: &str) -> Vec<u8> {
    let text =
        std::fs::read_to_string(path(name)).unwrap_or_else(|error| panic!("storage/tests/golden/{name}: {error}"));
    from_hex(&text)
}

/// Checks that `bytes` equal the golden file.
fn check(name: &str, bytes: &[u8]) {
    if std::env::var_os("RECORD").is_some() {
        std::fs::write(path(name), to_hex(bytes)).unwrap();
    }
    assert_eq!(
        to_hex(bytes),
        to_hex(&golden(name)),
        "storage/tests/golden/{name}: this build writes other bytes than the format has"
    );
}

/// One record of each kind, in two units: the kinds of the first format, and those that the second added.
fn units() -> [Vec<Record>; 2] {
    let incarnation = |generation, token| Incarnation { generation, token };
    let slot = Slot(7);
    let first = vec![
        Record::Promised(ballot(3)),
        Record::Used(ballot(4)),
        testing::accepted(5, 40),
        Record::Learned { slot: Slot(6), entry: body::noop(LogTime(9)) },
        Record::ChosenUpto(Slot(6)),
        Record::Roster(vec![RosterEntry {
            node: NodeId(1),
            incarnation: incarnation(1, 0x11),
            base: Base { slot: Slot(4), digest: 0xd1 },
        }]),
        Record::Founded,
        Record::Peer { node: NodeId(2), incarnation: incarnation(1, 0x22), start: Start { counter: 2, token: 0x33 } },
    ];
    let second = vec![
        Record::Life(incarnation(2, 0x44)),
        Record::Copied { slot, ballot: ballot(3), entry: entry(7, 30) },
        Record::Recovered { config: 1 },
        Record::Checkpoint { segment: 1, slot: Slot(5), promised: ballot(3), used: ballot(4), chosen_upto: Slot(6) },
        Record::Installed { slot: Slot(6) },
    ];
    [first, second]
}

/// The entries that the fourth format added: a change of the version, and a batch of a client without a session.
fn unit_of_version_2() -> Vec<Record> {
    let key = b"count".as_slice().into();
    let by = 3;
    let command = Command {
        writer: Writer::Client { id: 9, valid_until: LogTime(5_000) },
        number: 3,
        low: 2,
        op: Op::Txn(Box::new(Txn::of(Action::Add { key, by }))),
    };
    let mut batch = body::Batch::new(LogTime(11), Some(1_700_000_000_000), body::command_bytes(&command));
    batch.push(&command);
    let accepted = |slot, entry| Record::Accepted { slot: Slot(slot), ballot: ballot(4), entry };
    vec![accepted(8, body::version(LogTime(10), 2)), accepted(9, batch.seal())]
}

/// The entries that the fifth format added: a barrier, a no-op and a batch that name their ballot.
fn unit_of_version_3() -> Vec<Record> {
    let barrier = Stamp { ballot: ballot(4), ..Stamp::default() };
    let stamp = Stamp { time: LogTime(13), latest_unix_ms: 1_700_000_000_009, ..barrier };
    let entries = [
        body::version(LogTime(12), 3),
        body::stamped_noop(barrier, 0),
        body::stamped_noop(stamp, 1_700_000_000_002),
        body::Batch::new(stamp, Some(1_700_000_000_002), 0).seal(),
    ];
    let accepted = |(slot, entry)| Record::Accepted { slot: Slot(slot), ballot: ballot(4), entry };
    (10..).zip(entries).map(accepted).collect()
}

/// The entries that the sixth format added: the parts of a chain.
fn unit_of_version_4() -> Vec<Record> {
    let stamp = Stamp { time: LogTime(15), ballot: ballot(4), latest_unix_ms: 1_700_000_000_009 };
    let batch = body::Batch::new(stamp, Some(1_700_000_000_002), 0).seal();
    let entries = [body::version(LogTime(14), 4)].into_iter().chain(body::split(&batch, ballot(4), Slot(15), 24));
    let accepted = |(slot, entry)| Record::Accepted { slot: Slot(slot), ballot: ballot(4), entry };
    (14..).zip(entries).map(accepted).collect()
}

/// The entries that the seventh format added: a batch whose commands name a new user, a known one, and none.
fn unit_of_version_5(first: Slot) -> Vec<Record> {
    let stamp = Stamp { time: LogTime(17), ballot: ballot(4), latest_unix_ms: 1_700_000_000_009 };
    let mut batch = body::Batch::new(stamp, Some(1_700_000_000_002), 0);
    for (id, author) in (1..).zip([Author::Name("ann".into()), Author::Number(UserNumber(1)), Author::NOBODY]) {
        let writer = Writer::Client { id, valid_until: LogTime(5_000) };
        batch.push(&Command { writer, number: 1, low: 1, op: Op::Settle });
        batch.set_author(&author);
    }
    let entries = [body::version(LogTime(16), 5), batch.seal()];
    let accepted = |(slot, entry)| Record::Accepted { slot: Slot(slot), ballot: ballot(4), entry };
    (first.0..).zip(entries).map(accepted).collect()
}

/// The records of a golden directory, unit by unit.
fn units_of(format: u32) -> Vec<Vec<Record>> {
    let [first, second] = units();
    let chain = unit_of_version_4();
    let after_chain = chain.iter().filter_map(super::super::unit::slot_of).max().unwrap().next();
    let upgrade = |slot, time, version| {
        vec![Record::Accepted { slot: Slot(slot), ballot: ballot(4), entry: body::version(LogTime(time), version) }]
    };
    let entry = body::cluster_config(ballot(4), &snapshot::tests::table());
    let table = Record::Accepted { slot: Slot(after_chain.0 + 6), ballot: ballot(4), entry };
    let all = [
        first,
        second,
        unit_of_version_2(),
        unit_of_version_3(),
        chain,
        unit_of_version_5(after_chain),
        upgrade(after_chain.0 + 2, 18, 6),
        upgrade(after_chain.0 + 3, 19, 7),
        upgrade(after_chain.0 + 4, 20, 8),
        [upgrade(after_chain.0 + 5, 21, 9), vec![table]].concat(),
    ];
    // The third format added no record.
    let count = if format < 3 { format } else { format - 1 };
    all.into_iter().take(count as usize).collect()
}

/// A directory at its first start, with a log that has this format from its beginning and the records of [`units_of`].
fn write_directory(format: u32) -> SimDisk {
    let disk = SimDisk::new(1);
    let (mut storage, _) = Storage::open(disk.clone(), &options()).unwrap();
    let version = 1 + format - DISK_FORMAT_OF_VERSION_1;
    storage.raise_format(version as u16).unwrap();
    drop(storage);
    let identity = Identity::read(&disk).unwrap().unwrap();
    disk.remove(&segment_name(1)).unwrap();
    Wal::create(&disk, &identity, SEGMENT_BYTES, &[]).unwrap();
    let mut wal = Wal::open(disk.clone(), &identity, SEGMENT_BYTES).unwrap();
    wal.recover(Slot::ZERO, None, &mut |_| {}).unwrap();
    for unit in units_of(format) {
        wal.append(&unit).unwrap();
        wal.sync().unwrap();
    }
    disk
}

fn directory(format: u32) -> SimDisk {
    let disk = SimDisk::new(1);
    for name in [IDENTITY_NAME, &segment_name(1)] {
        disk.create(name).unwrap();
        let bytes = golden(&format!("format-{format}-{name}.hex"));
        disk.overwrite(name, 0, &bytes);
    }
    disk
}

/// The header of a file with another format number and a valid checksum.
fn with_format(bytes: &[u8], header_bytes: usize, format: u32) -> Vec<u8> {
    let mut header = bytes[..header_bytes].to_vec();
    header[8..12].copy_from_slice(&format.to_be_bytes());
    let (content, crc) = header.split_at_mut(header_bytes - 4);
    crc.copy_from_slice(&crc32fast::hash(content).to_be_bytes());
    [header, bytes[header_bytes..].to_vec()].concat()
}

#[test]
fn this_build_writes_the_present_formats_byte_for_byte() {
    for format in DISK_FORMAT_OF_VERSION_1..=DISK_FORMAT {
        let disk = write_directory(format);
        for name in [IDENTITY_NAME, &segment_name(1)] {
            let bytes = disk.contents(name).unwrap();
            check(&format!("format-{format}-{name}.hex"), &bytes);
        }
    }
    for (format, mut state) in snapshots() {
        let disk = SimDisk::new(1);
        let slot = snapshot::tests::write(&disk, &mut state);
        let bytes = disk.contents(&snapshot_name(slot)).unwrap();
        check(&format!("snapshot-{format}.hex"), &bytes);
    }
}

/// The states in the golden snapshots.
fn snapshots() -> [(u32, State); 9] {
    [
        (1, snapshot::tests::state(3, 20)),
        (2, snapshot::tests::state_of_version_2(3, 20)),
        (3, snapshot::tests::state_of_version_3(3, 20)),
        (4, snapshot::tests::state_of_version_4(3, 20)),
        (5, snapshot::tests::state_of_version_5(3, 20)),
        (6, snapshot::tests::state_of_version_6(3, 20)),
        (7, snapshot::tests::state_of_version_7(3, 20)),
        (8, snapshot::tests::state_of_version_8(3, 20)),
        (snapshot::SNAPSHOT_FORMAT, snapshot::tests::state_of_version_9(3, 20)),
    ]
}

#[test]
fn directories_of_every_format_hold_what_was_written_and_can_be_continued() {
    for format in 1..=DISK_FORMAT {
        let disk = directory(format);
        let expected = units_of(format).concat();
        let (mut storage, identity, records) = open(&disk).unwrap_or_else(|error| panic!("format {format}: {error}"));
        assert_eq!(records, expected, "format {format}");
        assert_eq!((identity.node, identity.cluster_name.as_str()), (NodeId(1), "test"));
        assert_eq!(identity.format, format.max(DISK_FORMAT_OF_VERSION_1));
        assert_eq!(identity.past_starts().len(), 1, "and the present one");
        storage.wal_mut().append(&[testing::accepted(20, 50)]).unwrap();
        storage.wal_mut().sync().unwrap();
        drop(storage);
        let (.., records) = open(&disk).unwrap();
        assert_eq!(records.last(), Some(&testing::accepted(20, 50)), "format {format}");
    }
}

#[test]
fn directories_of_every_format_are_salvaged() {
    for format in 1..=DISK_FORMAT {
        let disk = directory(format);
        let records = units_of(format).concat();
        let roster = records.iter().find_map(|record| match record {
            Record::Roster(roster) => Some(roster),
            _ => None,
        });
        // The logs continue a snapshot of slot 5 or, where one was installed, of slot 6.
        let mut state = snapshot::tests::state(if format == 1 { 4 } else { 5 }, 20);
        let header = snapshot::Header {
            cluster_id: cluster_id("test", roster.unwrap()),
            ..snapshot::tests::header(state.begin_snapshot())
        };
        snapshot::tests::write_under(&disk, &mut state, &header);
        let options = salvage::Options { after_gap: Some(AfterGap::Keep), ..salvage::Options::default() };
        let salvaged = salvage::salvage(&[disk], &options, &mut |_, _| {});
        let salvaged = salvaged.unwrap_or_else(|error| panic!("format {format}: {error}"));
        let last = records.iter().filter_map(super::super::unit::slot_of).max();
        assert_eq!(Some(salvaged.state.applied()), last, "format {format}");
    }
}

#[test]
fn a_snapshot_of_every_format_is_loaded() {
    for (format, expected) in snapshots() {
        let disk = SimDisk::new(1);
        let name = snapshot_name(expected.applied());
        disk.create(&name).unwrap();
        disk.overwrite(&name, 0, &golden(&format!("snapshot-{format}.hex")));
        let (header, state) = Loading::begin(&disk, &name, State::new()).unwrap().finish().unwrap();
        assert_eq!(header.cluster_id, 0xc1);
        assert_eq!(state.summary(), expected.summary(), "format {format}");
        assert_eq!(u32::from(state.version()), format);
        assert_eq!(state.next_field_expiry(), (format >= 6).then_some(LogTime(900)));
    }
}

#[test]
fn a_newer_format_of_each_file_is_refused_by_name() {
    let refused = |file: &str, error: OpenError| match error {
        OpenError::NewerFormat { file: named, found, .. } => {
            assert!(named.ends_with(file) && found >= 3, "{named} {found}");
        }
        other => panic!("{file}: {other}"),
    };
    for (name, header_bytes) in
        [(IDENTITY_NAME.to_string(), golden("format-4-IDENTITY.hex").len()), (segment_name(1), SEGMENT_HEADER_BYTES)]
    {
        let disk = directory(DISK_FORMAT);
        let bytes = with_format(&disk.contents(&name).unwrap(), header_bytes, DISK_FORMAT + 1);
        disk.overwrite(&name, 0, &bytes);
        let before = disk.contents(&name);
        refused(&name, open(&disk).unwrap_err());
        assert_eq!(disk.contents(&name), before, "it is left as it was");
    }
    let disk = SimDisk::new(1);
    let name = snapshot_name(Slot(4));
    let bytes = golden("snapshot-2.hex");
    let header_bytes = u32::from_be_bytes(bytes[12..16].try_into().unwrap()) as usize;
    disk.create(&name).unwrap();
    disk.overwrite(&name, 0, &with_format(&bytes, header_bytes, snapshot::SNAPSHOT_FORMAT + 1));
    refused(&name, Loading::begin(&disk, &name, State::new()).unwrap_err());
}

#[test]
fn every_golden_file_is_shown_without_damage() {
    let mut shown = 0;
    for found in std::fs::read_dir(path("")).unwrap() {
        let name = found.unwrap().file_name().into_string().unwrap();
        let disk = SimDisk::new(1);
        let mut formats = Vec::new();
        disk.create("file").unwrap();
        disk.overwrite("file", 0, &golden(&name));
        let file = disk.open("file").unwrap();
        let give = &mut |_: &str, at: u64, part: Part| {
            match part {
                Part::Identity(identity) => formats.push(identity.format),
                Part::Snapshot(_, format) => formats.push(format),
                Part::Segment(header) => formats.push(header.format),
                Part::Damage(kind, what) => panic!("{name}, offset {at}: {kind}: {what}"),
                _ => {}
            }
            Ok(())
        };
        match Kind::of(&file, "file").unwrap() {
            Some(Kind::Identity) => inspect::identity(&file, "file", give).unwrap(),
            Some(Kind::Snapshot) => inspect::snapshot(&file, "file", give).unwrap(),
            Some(Kind::Segment) => {
                let mut walk = LogWalk::default();
                walk.segment(&file, "file", give).unwrap();
                walk.finish(false, give).unwrap();
            }
            other => panic!("{name} is {other:?}"),
        }
        let stated = name.split(['-', '.']).nth(1).unwrap();
        assert_eq!(formats.iter().map(u32::to_string).collect::<Vec<_>>(), [stated], "{name}");
        shown += 1;
    }
    assert_eq!(shown, 31, "files in storage/tests/golden");
}
