//! Tests that the protocol's pages and `docs/internals/file-formats.md` match the code: every hex block in them is
//! decoded, compared, encoded and compared again.
//!
//! If a block is wrong, the failure prints the correct bytes.

mod anchors;
mod values;
mod version_2;
mod version_3;
mod version_9;

use crate::support::examples::{DOCUMENT, Example, FILE_FORMATS, examples};
use crate::support::run::{self, Run};
use crate::support::start_cluster;
use bytes::{Bytes, BytesMut};
use std::collections::BTreeMap;
use synod::kv::{Command, Op, SessionRef};
use synod::paxos::{LogTime, NodeId, Slot, Start};
use synod::wire::frame::{self, FRAME_BYTES_MAX, FrameType, Header};
use synod::wire::hello;
use synod::wire::message::ErrorCode;
use synod::wire::record::{self, RecordKind};
use synod::wire::{Code, Frame, Record, body};
use synod_engine::kv::State;
use synod_engine::storage::segment::SegmentHeader;
use synod_engine::storage::sim::SimDisk;
use synod_engine::storage::{File, Files, Identity, Options, Storage, snapshot};
use values::{ballot, bodies, frames, hex, incarnation, noop, records, roster, start_of_2};

fn example<'a>(examples: &'a BTreeMap<&'static str, Example>, name: &str) -> &'a Example {
    examples.get(name).unwrap_or_else(|| panic!("the documents have no example {name}"))
}

#[test]
fn documented_frames_match_the_encoder() {
    let examples = examples();
    for (name, request_id, expected) in frames() {
        let shown = example(&examples, name);
        let encoded = frame::encode_to_bytes(&expected, request_id);
        assert_eq!(hex(&shown.bytes), hex(&encoded), "{name}: the bytes should be the right ones");
        let mut buffer = BytesMut::from(&shown.bytes[..]);
        let (header, body) = frame::next_frame(&mut buffer, FRAME_BYTES_MAX)
            .unwrap_or_else(|error| panic!("{name}: {error}"))
            .unwrap_or_else(|| panic!("{name}: bytes are missing"));
        assert!(buffer.is_empty(), "{name}: bytes are left over");
        let frame_type = FrameType::of(&expected);
        assert_eq!(header, Header { frame_type, more: false, request_id }, "{name}");
        assert!(shown.caption.starts_with(expected.name()), "{name}: {}", shown.caption);
        if let Frame::Paxos(message) = &expected {
            assert_eq!(shown.caption, message.to_string(), "{name}: the caption is the message's Display");
        }
        assert_eq!(frame::decode(header, body), Ok(expected), "{name}");
    }
}

#[test]
fn documented_bodies_and_records_match_the_encoder() {
    let examples = examples();
    for (name, entry) in bodies() {
        let shown = example(&examples, name);
        assert_eq!(hex(&shown.bytes), hex(&entry.body), "{name}");
        let crc = crc32fast::hash(&shown.bytes);
        let decoded = body::parse(shown.bytes.clone().into(), crc).expect("the body is whole");
        assert!(body::commands(&decoded).is_ok(), "{name}");
        assert_eq!(decoded, entry, "{name}");
    }
    for (name, record) in records() {
        let shown = example(&examples, name);
        assert!(shown.caption.starts_with(record.name()), "{name}: {}", shown.caption);
        let mut encoded = vec![record.kind().byte()];
        record.encode_head(&mut encoded);
        encoded.extend_from_slice(record.body().map_or(&[], |body| body));
        assert_eq!(hex(&shown.bytes), hex(&encoded), "{name}");
        let kind = RecordKind::from_byte(shown.bytes[0]).expect("the kind is known");
        let body_ref = record::body_of_head(kind, &shown.bytes[1..]).expect("the head is whole");
        let body_length = body_ref.map_or(0, |body| body.length);
        let (head, body) = shown.bytes[1..].split_at(shown.bytes.len() - 1 - body_length);
        let body = body_ref.map(|_| Bytes::copy_from_slice(body));
        assert_eq!(Record::decode(kind, head, body), Ok(record), "{name}");
    }
}

/// Runs `synod inspect` on these bytes. Returns its JSON objects.
fn inspected(bytes: &[u8]) -> Vec<serde_json::Value> {
    let shown = run::synod(["--output", "json", "inspect", "--hex", &hex(bytes)]).run().ok().stdout;
    let lines = shown.lines().map(|line| serde_json::from_str(line).expect("a JSON object a line"));
    lines.collect()
}

#[test]
fn synod_inspect_reads_every_hex_example_of_the_document() {
    for (name, example) in examples() {
        let shown = inspected(&example.bytes);
        let first = &shown[1];
        let last = &shown[shown.len() - 1];
        assert_eq!(last["verdict"], "clean", "{name}: {last}");
        let expected = example.caption.split(' ').next().expect("a caption has words");
        if name.starts_with("body-") {
            assert_eq!(first["part"], "ENTRY", "{name}: {first}");
        } else {
            assert_eq!(first["part"], expected, "{name}: {first}");
        }
    }
    let accepted = &inspected(&example(&examples(), "disk-unit").bytes)[3];
    assert_eq!((&accepted["slot"], &accepted["ballot"]), (&9.into(), &"1.1".into()));
    assert_eq!(accepted["entry"]["stamp_ms"], 61_000);
}

#[test]
fn synod_inspect_shows_what_version_2_adds() {
    let examples = examples();
    let shown = |name| inspected(&example(&examples, name).bytes);
    let hello = &shown("hello-node")[1];
    assert_eq!((&hello["protocol"], &hello["log_time_ms"]), (&8.into(), &61_250.into()));
    let client = &shown("hello-secret")[1];
    assert!(client["has_secret"] == true && !client.to_string().contains("syn_"), "{client}");
    let batch = &shown("body-batch-2")[1];
    assert_eq!(batch["unix_ms"], 1_767_225_600_000u64);
    let txn = &batch["commands"][1];
    assert_eq!((&txn["op"], &txn["valid_until_ms"]), (&"txn".into(), &66_250.into()));
    let counts = ["conditions", "then", "else"].map(|list| txn[list].as_array().map(Vec::len));
    assert_eq!(counts, [Some(4), Some(8), Some(1)], "{txn}");
    assert_eq!(txn["then"][3]["expires_unix_ms"], 1_767_225_600_000u64);
    assert_eq!(shown("body-version")[1]["protocol"], 2);
    assert_eq!(shown("reply-changes")[1]["removed"][0]["key"], "size");
    assert_eq!(shown("reply-nodes")[1]["nodes"][1]["address"], "127.0.0.1:7002");
    let snapshot = shown("disk-snapshot-2");
    let part = |name: &str| snapshot.iter().find(|part| part["part"] == name).expect("it is shown");
    assert_eq!((&part("SNAPSHOT")["clients"], &part("SNAPSHOT")["protocol"]), (&1.into(), &2.into()));
    assert_eq!((&part("CLIENT")["low"], &part("KEY")["expires_ms"]), (&3.into(), &91_001.into()));
    assert_eq!(part("KEPT_REPLY")["answers"][0]["answer"], "done");
}

/// The identity in the document, before the node's next start.
fn identity() -> Identity {
    let earlier = Start { counter: 4, token: 0x4444_4444_4444_4444 };
    Identity {
        format: 3,
        node: NodeId(2),
        cluster_name: "synod".into(),
        incarnation: incarnation(2),
        log_id: 0x0f1e_2d3c_4b5a_6978,
        starts: vec![earlier, start_of_2()],
    }
}

/// A data directory with the document's bytes: `IDENTITY`, and a segment with `units`.
fn directory(examples: &BTreeMap<&'static str, Example>, units: &[u8]) -> SimDisk {
    let disk = SimDisk::new(1);
    let segment = example(examples, "disk-segment");
    disk.create("IDENTITY").expect("the disk is empty");
    disk.overwrite("IDENTITY", 0, &example(examples, "disk-identity").bytes);
    let mut file = disk.create("wal-0000000001.log").expect("the disk is empty");
    file.truncate(0x10000).expect("the disk has room");
    disk.overwrite("wal-0000000001.log", 0, &segment.bytes);
    disk.overwrite("wal-0000000001.log", 4096, units);
    disk
}

#[test]
fn documented_disk_bytes_match_the_storage() {
    let examples = examples();
    let shown = |name| hex(&example(&examples, name).bytes);
    assert_eq!(shown("disk-identity"), hex(&identity().encode()));
    let header = SegmentHeader { format: 3, segment: 1, size: 0x10000, log_id: identity().log_id }.encode();
    assert_eq!(shown("disk-segment"), hex(&header));

    let options = Options::new(NodeId(2), "synod", 1);
    let slot = Slot(9);
    let ballot_1 = ballot(1, 1);
    let accepted = Record::Accepted { slot, ballot: ballot_1, entry: noop() };
    let records = [Record::Promised(ballot(2, 3)), accepted];
    // Appending these records to an empty log creates the unit of the document …
    let disk = directory(&examples, &[]);
    let (mut storage, _) = Storage::open(disk.clone(), &options).expect("the document's directory is whole");
    let read_nothing = storage.recover(|record| panic!("{record:?} in an empty log"));
    read_nothing.expect("the document's segment is whole");
    storage.wal_mut().append(&records).expect("there is room");
    storage.wal_mut().sync().expect("the disk works");
    let unit = example(&examples, "disk-unit");
    let log = disk.contents("wal-0000000001.log").expect("the log is there");
    assert_eq!(shown("disk-unit"), hex(&log[4096..4096 + unit.bytes.len()]));
    assert!(log[4096 + unit.bytes.len()..].iter().all(|&byte| byte == 0));

    // … and a log with that unit contains these records.
    let disk = directory(&examples, &unit.bytes);
    let (mut storage, found) = Storage::open(disk, &options).expect("the document's directory is whole");
    assert_eq!(found.past_starts(), identity().starts);
    assert_eq!(found.incarnation, identity().incarnation);
    let mut read = Vec::new();
    storage.recover(|record| read.push(record)).expect("the unit is whole");
    assert_eq!(read, records);
}

/// The state in the document: a session that has written one key.
fn state_of_two_slots() -> State {
    let mut state = State::new();
    let command = |opened, number, op| Command { writer: SessionRef { id: 7, opened }.into(), number, low: number, op };
    let put = Op::Put {
        key: Bytes::from_static(b"color"),
        value: Bytes::from_static(b"blue"),
        if_absent: false,
        want_previous: false,
    };
    let mut applied = Vec::new();
    state.apply(Slot(1), LogTime(61_000), &[command(Slot::ZERO, 0, Op::Open)], &mut applied);
    state.apply(Slot(2), LogTime(61_001), &[command(Slot(1), 1, put)], &mut applied);
    state
}

#[test]
fn the_documented_snapshots_match_the_storage() {
    check_snapshot("disk-snapshot", state_of_two_slots());
    check_snapshot("disk-snapshot-2", version_2::state_of_two_slots());
}

fn check_snapshot(example_name: &str, mut state: State) {
    let header = snapshot::Header {
        cluster_id: hello::cluster_id("synod", &roster()),
        summary: state.begin_snapshot(),
        config: 1,
        members: vec![NodeId(1), NodeId(2), NodeId(3)],
        taken_unix_ms: 0,
    };
    let disk = SimDisk::new(1);
    let mut writer = snapshot::SnapshotWriter::begin(&disk, &header).expect("the disk works");
    let more = state.next_of_snapshot(writer.room(), &mut |item| writer.add(item));
    assert_eq!(more, Ok(false), "it is small");
    writer.finish().expect("the disk works");
    snapshot::publish(&disk, Slot(2)).expect("the disk works");
    let name = snapshot::snapshot_name(Slot(2));
    let shown = example(&examples(), example_name).bytes.clone();
    assert_eq!(hex(&shown), hex(&disk.contents(&name).expect("it was written")));

    // … and the document's bytes load as that state.
    disk.overwrite(&name, 0, &shown);
    let loading = snapshot::Loading::begin(&disk, &name, State::new()).expect("the document's header is whole");
    let (found, loaded) = loading.finish().expect("the document's snapshot is whole");
    assert_eq!((found, loaded.summary()), (header, state.summary()));
}

#[test]
fn every_documented_example_is_tested() {
    let mut examples = examples();
    let names = frames().into_iter().map(|(name, ..)| name);
    let names = names.chain(bodies().into_iter().map(|(name, _)| name));
    let names = names.chain(records().into_iter().map(|(name, _)| name));
    let on_disk = ["disk-identity", "disk-segment", "disk-unit", "disk-snapshot", "disk-snapshot-2"];
    for name in names.chain(on_disk) {
        examples.remove(name);
    }
    assert!(examples.is_empty(), "no test reads {:?}", examples.keys());
}

#[test]
fn every_type_kind_and_code_is_documented() {
    let has_row = |start: &str| DOCUMENT.lines().any(|line| line.starts_with(start));
    for frame_type in FrameType::ALL {
        let shown: Vec<Frame> = frames().into_iter().map(|(_, _, frame)| frame).collect();
        let frame = shown
            .iter()
            .find(|frame| FrameType::of(frame) == frame_type)
            .unwrap_or_else(|| panic!("no example of {frame_type:?}"));
        let row = format!("| `{:02x}` | [{}](", frame_type.byte(), frame.name());
        assert!(has_row(&row), "no row {row:?}");
    }
    for kind in RecordKind::ALL {
        let record = records().into_iter().find(|(_, record)| record.kind() == kind);
        let (_, record) = record.unwrap_or_else(|| panic!("no example of {kind:?}"));
        let row = format!("| {} | `{}` |", kind.byte(), record.name());
        assert!(FILE_FORMATS.lines().any(|line| line.starts_with(&row)), "no row {row:?}");
    }
    for code in Code::ALL {
        let class = if code.is_unknown() { "unknown" } else { "not done" };
        let again = if code.is_retryable() { "yes" } else { "no" };
        let row = format!("| {} | `{}` | {class} | {again}", code.byte(), code.name());
        assert!(has_row(&row), "no row {row:?}");
    }
    for code in ErrorCode::ALL {
        let row = format!("| {} | `{}` |", code.byte(), code.name());
        assert!(has_row(&row), "no row {row:?}");
    }
}

#[test]
fn documented_limits_and_cluster_id_match_the_code() {
    let limits: [(&str, usize); 9] = [
        ("| snapshot chunk | 1..=262,144.", synod::wire::transfer::CHUNK_BYTES),
        ("| frame length before HELLO | 4 KiB = 4,096 |", frame::HELLO_BYTES_MAX),
        ("| frame length after HELLO | 4 MiB = 4,194,304 |", FRAME_BYTES_MAX),
        ("| key | 1..=1,024 |", synod::kv::command::KEY_BYTES_MAX),
        ("| frame length of REPLY | 36 MiB = 37,748,736 |", frame::LONG_FRAME_BYTES_MAX),
        ("| frame length of REQUEST | 68 MiB = 71,303,168 |", frame::REQUEST_FRAME_BYTES_MAX),
        ("| value | 0..=16 MiB = 16,777,216 |", synod::kv::command::VALUE_BYTES_MAX),
        ("| entry body | 3 MiB = 3,145,728.", body::BODY_BYTES_MAX),
        ("| slots in one ACCEPTED | 65,536 |", frame::ACCEPTED_SLOTS_MAX as usize),
    ];
    for (row, limit) in limits {
        assert!(DOCUMENT.contains(row), "no row {row:?}");
        let last = row.trim_end_matches([' ', '|', '.']).rsplit(['=', ' ', '|']).next();
        let stated: String = last.unwrap_or_default().chars().filter(char::is_ascii_digit).collect();
        assert_eq!(stated, limit.to_string(), "{row}");
    }
    let id = format!("`{:016x}`", hello::cluster_id("synod", &roster()));
    assert!(DOCUMENT.contains(&id), "the cluster id of the example is {id}");
}

/// Runs a first client as a reader would. Python is optional: without it, this prints a note and passes.
fn assert_client_works(program: &str) {
    if std::process::Command::new("python3").arg("--version").output().is_err() {
        eprintln!("skipped: there is no python3");
        return;
    }

    let cluster = start_cluster(1, &[]);
    // A new cluster activates the current version just after it has a leader, and the program does not retry.
    cluster.synod(["finish-upgrade"]).run().ok();
    let port = cluster.nodes.address(1).port().to_string();
    let output = std::process::Command::new("python3").args(["-c", program, &port]).run().ok().stdout;
    assert_eq!(output.trim_end(), "blue");
}

#[test]
fn the_documented_client_program_works() {
    let (_, rest) = DOCUMENT.split_once("```python example-program\n").expect("the page has a program");
    assert_client_works(rest.split_once("```").expect("its end").0);
}

/// The program is that of `protocol.md` in release 0.14.0, and must never be edited.
#[test]
fn first_client_of_0_14_still_works() {
    assert_client_works(include_str!("first_client_0_14.py"));
}
