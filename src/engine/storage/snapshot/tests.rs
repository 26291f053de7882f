use super::super::error::OpenError;
use super::super::files::File;
use super::super::scrub::{Place, SLICE_BYTES, Scrub};
use super::super::sim::SimDisk;
use super::*;
use crate::kv::item::Summary;
use crate::kv::testing::put;
use crate::kv::{
    Action, Answer, Applied, Command, Condition, Done, Effect, Effects, EntryContent, Op, SessionRef, Stamp, State,
    Test, Ttl, Txn, Writer, field_ttls,
};
use bytes::Bytes;
use synod_paxos::{Ballot, LogTime, NodeId};
use synod_proto::cluster_config::{ClusterConfig, ClusterSettings, Limit, Scope};
use synod_proto::wire::bytes::COUNT_MAX;
use synod_proto::wire::effect::EffectWriter;

/// A state with `keys` keys, values of `bytes`, and one session.
pub(in crate::storage) fn state(keys: u64, value_bytes: usize) -> State {
    let mut state = State::new();
    let session = SessionRef { id: 7, opened: Slot(1) };
    let write = |number: u64, op| Command { writer: session.into(), number, low: number, op };
    let open: Command =
        Command { writer: SessionRef { id: 7, opened: Slot::ZERO }.into(), number: 0, low: 0, op: Op::Open };
    let mut applied = Vec::new();
    state.apply(Slot(1), LogTime(5), &[open], &mut applied);
    for number in 1..=keys {
        let mut op = put("k", "");
        if let Op::Put { key, value, .. } = &mut op {
            *key = Bytes::from(format!("key-{number:06}"));
            *value = Bytes::from(vec![number as u8; value_bytes]);
        }
        state.apply(Slot(number + 1), LogTime(5), &[write(number, op)], &mut applied);
    }
    assert!(applied.iter().all(|applied| matches!(applied, Applied::Done(_))));
    state
}

/// The same state after a change to version 2 of the protocol, with a client, a cached reply of a transaction, and a
/// key that expires.
pub(in crate::storage) fn state_of_version_2(keys: u64, value_bytes: usize) -> State {
    let mut state = state(keys, value_bytes);
    let mut applied = Vec::new();
    let version = EntryContent::<Bytes>::Version(2, None);
    state.apply_entry(state.applied().next(), LogTime(6), &version, &mut applied);
    let key = || Bytes::from_static(b"lease");
    let txn = Txn {
        conditions: vec![Condition { key: key(), test: Test::Absent }],
        then: vec![
            Action::Put { key: key(), value: Bytes::from_static(b"7"), ttl: Ttl::After(30_000) },
            Action::Add { key: key(), by: 5 },
            Action::Get { key: key() },
        ],
        otherwise: Vec::new(),
        is_divisible: false,
    };
    let command = Command {
        writer: Writer::Client { id: 9, valid_until: LogTime(5_000) },
        number: 3,
        low: 2,
        op: Op::Txn(Box::new(txn)),
    };
    let content = EntryContent::Commands { unix_ms: Some(1_700_000_000_000), commands: vec![command] };
    state.apply_entry(state.applied().next(), LogTime(7), &content, &mut applied);
    assert!(matches!(&applied[..], [_, Applied::Done(Done { answer: Answer::Txn(txn), .. })] if txn.held));
    assert_eq!((state.clients().len(), state.expiring_keys()), (1, 1));
    state
}

/// The same state after a change to version 3, and after a stamped no-op of that version.
pub(in crate::storage) fn state_of_version_3(keys: u64, value_bytes: usize) -> State {
    let mut state = state_of_version_2(keys, value_bytes);
    let version = EntryContent::<Bytes>::Version(3, None);
    state.apply_entry(state.applied().next(), LogTime(8), &version, &mut Vec::new());
    let stamp =
        Stamp { time: LogTime(9), ballot: Ballot { round: 4, node: NodeId(2) }, latest_unix_ms: 1_700_000_000_009 };
    let noop = EntryContent::<Bytes>::default();
    state.apply_entry(state.applied().next(), stamp, &noop, &mut Vec::new());
    state
}

/// The same state after a change to version 4.
pub(in crate::storage) fn state_of_version_4(keys: u64, value_bytes: usize) -> State {
    let mut state = state_of_version_3(keys, value_bytes);
    let stamp = Stamp { time: LogTime(10), ballot: state.timeline().ballot, latest_unix_ms: 0 };
    state.apply_entry(state.applied().next(), stamp, &EntryContent::<Bytes>::Version(4, None), &mut Vec::new());
    state
}

/// The same state after a change to version 5, and a write of a user.
pub(in crate::storage) fn state_of_version_5(keys: u64, value_bytes: usize) -> State {
    let mut state = state_of_version_4(keys, value_bytes);
    let stamp = Stamp { time: LogTime(11), ballot: state.timeline().ballot, latest_unix_ms: 0 };
    state.apply_entry(state.applied().next(), stamp, &EntryContent::<Bytes>::Version(5, None), &mut Vec::new());
    let writer = Writer::Client { id: 10, valid_until: LogTime(5_000) };
    let commands = vec![Command::<Bytes> { writer, number: 1, low: 1, op: put("marked", "v") }];
    let content =
        EntryContent::Authored { unix_ms: crate::kv::testing::UNIX_MS, commands, authors: vec![state.author("ann")] };
    state.apply_entry(state.applied().next(), stamp, &content, &mut Vec::new());
    state
}

/// The same state after a change to version 6, with a hash whose field has a TTL.
pub(in crate::storage) fn state_of_version_6(keys: u64, value_bytes: usize) -> State {
    let mut state = state_of_version_5(keys, value_bytes);
    let stamp = Stamp { time: LogTime(12), ballot: state.timeline().ballot, latest_unix_ms: 0 };
    state.apply_entry(state.applied().next(), stamp, &EntryContent::<Bytes>::Version(6, None), &mut Vec::new());
    let key = b"hash";
    let mut encoded = EffectWriter::default();
    for effect in [
        Effect::Create { key, kind: 1 },
        Effect::Insert { key, subkey: b"f", value: b"v" },
        Effect::SetKind { key, kind: 6 },
        Effect::Insert { key, subkey: &field_ttls::by_field(b"f"), value: &900_u64.to_be_bytes() },
        Effect::Insert { key, subkey: &field_ttls::by_time(LogTime(900), b"f"), value: b"" },
    ] {
        encoded.push(effect).unwrap();
    }
    let effects = Effects {
        base: state.applied(),
        is_conditional: true,
        is_divisible: false,
        may_touch_strings: true,
        encoded: encoded.finish(),
        reply: None,
    };
    let writer = Writer::Client { id: 11, valid_until: LogTime(5_000) };
    let commands = vec![Command { writer, number: 1, low: 1, op: Op::Effects(effects) }];
    let content = EntryContent::Commands { unix_ms: Some(crate::kv::testing::UNIX_MS), commands };
    state.apply_entry(state.applied().next(), stamp, &content, &mut Vec::new());
    state
}

/// The same state after a change to version 7, with a string whose digest is a sum over its pages.
pub(in crate::storage) fn state_of_version_7(keys: u64, value_bytes: usize) -> State {
    let mut state = state_of_version_6(keys, value_bytes);
    let stamp = Stamp { time: LogTime(13), ballot: state.timeline().ballot, latest_unix_ms: 0 };
    state.apply_entry(state.applied().next(), stamp, &EntryContent::<Bytes>::Version(7, None), &mut Vec::new());
    let edit = Action::set_range("bitmap", (16 << 10) - 1, "x");
    let writer = Writer::Client { id: 12, valid_until: LogTime(5_000) };
    let commands = vec![Command { writer, number: 1, low: 1, op: Op::Txn(Box::new(Txn::of(edit))) }];
    let content = EntryContent::Commands { unix_ms: Some(crate::kv::testing::UNIX_MS), commands };
    state.apply_entry(state.applied().next(), stamp, &content, &mut Vec::new());
    state
}

/// The same state after a change to version 8, and two flushes of database 3.
pub(in crate::storage) fn state_of_version_8(keys: u64, value_bytes: usize) -> State {
    let mut state = state_of_version_7(keys, value_bytes);
    let stamp = Stamp { time: LogTime(14), ballot: state.timeline().ballot, latest_unix_ms: 0 };
    state.apply_entry(state.applied().next(), stamp, &EntryContent::<Bytes>::Version(8, None), &mut Vec::new());

    for number in 1..=2 {
        let mut encoded = EffectWriter::default();
        encoded.push(Effect::Create { key: b"__db3__:jobs", kind: 1 }).unwrap();
        encoded.push(Effect::Flush { databases: 1 << 3 }).unwrap();
        let effects = Effects {
            base: state.applied(),
            is_conditional: false,
            is_divisible: false,
            may_touch_strings: true,
            encoded: encoded.finish(),
            reply: None,
        };
        let writer = Writer::Client { id: 13, valid_until: LogTime(5_000) };
        let commands = vec![Command { writer, number, low: number, op: Op::Effects(effects) }];
        let content = EntryContent::Commands { unix_ms: Some(crate::kv::testing::UNIX_MS), commands };
        state.apply_entry(state.applied().next(), stamp, &content, &mut Vec::new());
    }
    assert_eq!(state.last_flushes().count(), 1);
    state
}

/// The same state after a change to version 9.
pub(in crate::storage) fn state_of_version_9(keys: u64, value_bytes: usize) -> State {
    let mut state = state_of_version_8(keys, value_bytes);
    let stamp = Stamp { time: state.log_time(), ballot: state.timeline().ballot, latest_unix_ms: 0 };
    let content = EntryContent::<Bytes>::Version(9, Some(table().into()));
    state.apply_entry(state.applied().next(), stamp, &content, &mut Vec::new());
    state
}

/// Users and settings in which every field has a value.
pub(in crate::storage) fn table() -> ClusterConfig {
    let limits = [Scope::Prefix("a/".into()), Scope::Database(2)].map(|scope| Limit { scope, bytes: 1 << 20 });
    let settings = ClusterSettings {
        evict: vec!["db=1".into()],
        limits: limits.into(),
        redis_flush: false,
        redis_keyspace_events: Some("Ex".into()),
        ..ClusterSettings::default()
    };
    ClusterConfig {
        users: "a no-secret admin\n".into(),
        users_history: "removed b\n".into(),
        settings,
        founding: ClusterSettings::default(),
        applied_settings: "evict=db=1".into(),
    }
}

pub(in crate::storage) fn header(summary: Summary) -> Header {
    Header { cluster_id: 0xc1, summary, config: 1, members: vec![NodeId(1), NodeId(2), NodeId(3)], taken_unix_ms: 0 }
}

/// Writes a whole snapshot of `state`.
pub(in crate::storage) fn write(disk: &SimDisk, state: &mut State) -> Slot {
    let summary = state.begin_snapshot();
    write_under(disk, state, &header(summary))
}

/// Writes a snapshot of `state`, which has been begun, with any header.
pub(in crate::storage) fn write_under(disk: &SimDisk, state: &mut State, header: &Header) -> Slot {
    let mut writer = SnapshotWriter::begin(disk, header).unwrap();
    loop {
        let room = writer.room();
        let more = state.next_of_snapshot(room, &mut |item| writer.add(item)).unwrap();
        if writer.room() == 0 {
            writer.write_block().unwrap();
        }
        if !more {
            break;
        }
    }
    writer.finish().unwrap();
    writer.sync().unwrap();
    publish(disk, writer.slot()).unwrap();
    writer.slot()
}

fn load(disk: &SimDisk, slot: Slot) -> Result<State, OpenError> {
    let loading = Loading::begin(disk, &snapshot_name(slot), State::new())?;
    loading.finish().map(|(_, state)| state)
}

#[test]
fn a_state_comes_back_from_its_file_as_it_was_in_blocks_of_bounded_size() {
    for state in [state(3000, 300), state_of_version_2(3000, 300)] {
        check_file_of(state);
    }
}

fn check_file_of(mut state: State) {
    let disk = SimDisk::new(1);
    let slot = write(&disk, &mut state);
    disk.crash();
    assert_eq!(list(&disk).unwrap(), [slot]);
    let loaded = load(&disk, slot).unwrap();
    assert_eq!(loaded.summary(), state.summary());
    let mut reader = SnapshotReader::open(&disk, &snapshot_name(slot)).unwrap();
    assert_eq!(reader.header(), &header(state.summary()));
    let mut blocks = 0;
    while let Some(block) = reader.next_block().unwrap() {
        assert!(block.bytes.len() <= BLOCK_BYTES_MAX);
        blocks += 1;
    }
    assert!(blocks >= 3, "{blocks} blocks");
    assert_eq!(reader.at(), reader.length());
    assert!(reader.next_block().unwrap().is_none(), "the end stays the end");
}

#[test]
fn an_empty_state_has_a_snapshot_too() {
    let disk = SimDisk::new(1);
    let mut empty = State::new();
    let slot = write(&disk, &mut empty);
    assert_eq!(load(&disk, slot).unwrap().summary(), empty.summary());
}

#[test]
fn a_header_that_states_another_number_of_keys_is_refused_and_no_more_room_is_made_than_the_file_can_fill() {
    for keys in [0, 19, 21, COUNT_MAX] {
        let disk = SimDisk::new(1);
        let mut state = state(20, 10);
        let summary = Summary { keys, ..state.begin_snapshot() };
        let slot = write_under(&disk, &mut state, &header(summary));
        let error = load(&disk, slot).unwrap_err().to_string();
        assert!(error.contains(&format!("20 keys, expected {keys}")), "{error}");
    }
}

#[test]
fn every_flipped_bit_and_every_lost_end_is_named_and_never_loaded() {
    for state in [state(20, 10), state_of_version_2(10, 10)] {
        check_damage_of(state);
    }
}

fn check_damage_of(mut state: State) {
    let disk = SimDisk::new(1);
    let slot = write(&disk, &mut state);
    let name = snapshot_name(slot);
    let whole = disk.contents(&name).unwrap();
    for at in 0..whole.len() as u64 {
        let damaged = disk.fork();
        damaged.flip_bit(&name, at, (at % 8) as u8);
        match load(&damaged, slot) {
            Err(OpenError::Damage(damage)) => assert!(damage.offset <= at, "{damage} for a bit at {at}"),
            other => panic!("bit at {at}: {other:?}"),
        }
        let cut = disk.fork();
        cut.open(&name).unwrap().truncate(at).unwrap();
        assert!(load(&cut, slot).is_err(), "cut at {at}");
    }
    let longer = disk.fork();
    longer.open(&name).unwrap().truncate(whole.len() as u64 + 1).unwrap();
    assert!(load(&longer, slot).is_err());
}

#[test]
fn a_newer_format_is_refused_by_name_and_not_as_damage() {
    let disk = SimDisk::new(1);
    let slot = write(&disk, &mut state(1, 1));
    let name = snapshot_name(slot);
    let mut bytes = disk.contents(&name).unwrap();
    let length = u32::from_be_bytes(bytes[12..16].try_into().unwrap()) as usize;
    bytes[11] = SNAPSHOT_FORMAT as u8 + 1;
    let crc = crc32fast::hash(&bytes[..length - 4]);
    bytes[length - 4..length].copy_from_slice(&crc.to_be_bytes());
    disk.overwrite(&name, 0, &bytes);
    assert!(matches!(load(&disk, slot), Err(OpenError::NewerFormat { found, .. }) if found == SNAPSHOT_FORMAT + 1));
}

#[test]
fn two_nodes_with_one_state_write_one_file() {
    let one = SimDisk::new(1);
    let other = SimDisk::new(2);
    let mut first = state(2000, 300);
    let mut second = load(&one, write(&one, &mut first)).unwrap();
    let slot = write(&other, &mut second);
    assert!(one.contents(&snapshot_name(slot)) == other.contents(&snapshot_name(slot)));
}

#[test]
fn only_a_snapshots_own_name_means_it() {
    assert_eq!(snapshot_of("snap-00000000000000000012.snap"), Some(Slot(12)));
    for name in ["snap-12.snap", "snap-00000000000000000012.snap.tmp", "wal-0000000001.log"] {
        assert_eq!(snapshot_of(name), None, "{name}");
    }
}

#[test]
fn the_scrub_finds_every_flipped_bit_of_a_snapshot() {
    let disk = SimDisk::new(1);
    let (storage, ..) = crate::storage::testing::open(&disk).unwrap();
    let slot = write(&disk, &mut state(4, 100));
    let name = snapshot_name(slot);
    let pass = || {
        let mut scrub = Scrub::begin();
        let mut findings = Vec::new();
        loop {
            let step = storage.scrub(&mut scrub, &[slot], SLICE_BYTES).unwrap();
            findings.extend(step.found);
            if step.is_done {
                return findings;
            }
        }
    };
    assert_eq!(pass(), []);
    for offset in 0..disk.contents(&name).unwrap().len() as u64 {
        disk.flip_bit(&name, offset, (offset % 8) as u8);
        let findings = pass();
        assert_eq!(findings.len(), 1, "bit in {offset}: {findings:?}");
        assert_eq!(findings[0].place, Place::Snapshot(slot));
        assert!(findings[0].damage.offset <= offset, "bit in {offset}: {findings:?}");
        disk.flip_bit(&name, offset, (offset % 8) as u8);
    }
}
