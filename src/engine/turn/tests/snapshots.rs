//! Snapshots and truncation in a loop whose disk fails between, and within, any two file operations.

use super::*;
use crate::kv::{Action, State, Ttl, Txn};
use crate::machine::Note;
use crate::recover::{self, RecoverError};
use crate::snapshots::Offer;
use crate::storage::OpenError;
use crate::storage::snapshot::{Loading, snapshot_name, snapshot_of};
use std::collections::BTreeMap;
use synod_paxos::rules::Rules;

/// Segments of few entries, and a snapshot every few of them.
const SEGMENT_BYTES: u32 = 16 << 10;
/// Different keys: the state stays small while the log grows.
const KEYS: u64 = 8;

/// The durable state that a node must keep when its log is truncated. CHECKPOINT, and the records before it in its
/// unit, replace the removed records.
pub(super) fn memory(turn: &Turn<SimDisk>) -> String {
    let machine = turn.machine();
    let carried = machine.replica().hard_state().expect("its acceptor is up");
    format!(
        "promised {} used {} founded {} cluster {:016x} members {:?}",
        carried.promised,
        carried.used,
        machine.identity().is_founded(),
        machine.identity().cluster_id(),
        machine.replica().membership().voters()
    )
}

/// The power fails. Afterwards each file with a snapshot's name is a complete snapshot.
fn crash(disk: &SimDisk) {
    disk.crash();
    for slot in snapshots(disk) {
        let name = snapshot_name(slot);
        let loaded = Loading::begin(disk, &name, State::under(Rules::KEPT, 7)).and_then(Loading::finish);
        let (header, _) = loaded.unwrap_or_else(|error| panic!("{name} after a crash: {error}"));
        assert_eq!(header.summary.slot, slot);
    }
}

/// A client that writes one value after the other, and remembers the replies.
#[derive(Clone, Debug, Default)]
struct Writer {
    number: u64,
    done: BTreeMap<String, u64>,
    /// A write without a reply: it may have taken effect.
    open: Option<(String, u64)>,
}

/// A node on the directory that leads.
fn begin(disk: &SimDisk) -> Result<(Turn<SimDisk>, RecordingEnvironment), RecoverError> {
    begin_with(disk, |_| {})
}

fn begin_with(
    disk: &SimDisk,
    change: impl FnOnce(&mut Settings),
) -> Result<(Turn<SimDisk>, RecordingEnvironment), RecoverError> {
    let options = Options {
        segment_bytes: SEGMENT_BYTES,
        snapshot_bytes: 2 * u64::from(SEGMENT_BYTES),
        ..Options::new(NodeId(1), "test", 7)
    };
    let mut settings =
        Settings { cluster_name: "test".into(), cache_bytes: 0, ..Settings::new(NodeId(1), vec![NodeId(1)]) };
    change(&mut settings);
    let (turn, _) = recover::recover(disk.clone(), &options, settings, |_| {})?;
    Ok((turn, RecordingEnvironment::default()))
}

/// One turn. A simulated power failure only fails every file operation, which strands the node.
fn run_while_powered(turn: &mut Turn<SimDisk>, env: &mut RecordingEnvironment) -> Result<(), Fatal> {
    turn.run(env)?;
    turn.stranded_by.take().map_or(Ok(()), Err)
}

impl Writer {
    /// One run of the process with this number of writes. False if the power failed before its end.
    fn live(&mut self, disk: &SimDisk, puts: u64) -> bool {
        let (mut turn, mut env) = match begin(disk) {
            Ok(begun) => begun,
            Err(why) => {
                assert!(disk.is_cut(), "an undamaged directory is refused: {why}");
                return false;
            }
        };
        let lived = self.work(&mut turn, &mut env, puts);
        if let Err(fatal) = &lived {
            assert!(disk.is_cut(), "{fatal}");
        }
        lived.is_ok()
    }

    fn work(&mut self, turn: &mut Turn<SimDisk>, env: &mut RecordingEnvironment, puts: u64) -> Result<(), Fatal> {
        turn.start(env)?;
        while turn.machine().status(env.now).role != "leader" {
            run_while_powered(turn, env)?;
            assert!(env.now < Time::from_millis(5000), "no leader: {:#?}", env.lines);
        }
        // Until what phase 1 found is applied.
        for _ in 0..3 {
            run_while_powered(turn, env)?;
        }
        self.check(turn);
        self.ask(turn, env, small_write(1))?;
        self.write(turn, env, puts)
    }

    fn write(&mut self, turn: &mut Turn<SimDisk>, env: &mut RecordingEnvironment, puts: u64) -> Result<(), Fatal> {
        for _ in 0..puts {
            let key = format!("key-{}", self.number % KEYS);
            let number = self.number + 1;
            self.open = Some((key.clone(), number));
            self.number = number;
            let op = put(key.clone(), value(number));
            self.ask(turn, env, numbered(number, op))?;
            self.done.insert(key, number);
            self.open = None;
        }
        Ok(())
    }

    fn ask(&self, turn: &mut Turn<SimDisk>, env: &mut RecordingEnvironment, input: Input) -> Result<(), Fatal> {
        let Input::Client { id, .. } = &input else { unreachable!("a client asks") };
        let answer = format!("reply {} done", id.request);
        env.lines.clear();
        env.arrivals.push_back(vec![input]);
        for _ in 0..50 {
            run_while_powered(turn, env)?;
            if env.lines.contains(&answer) {
                return Ok(());
            }
        }
        panic!("no answer: {:#?}", env.lines);
    }

    /// Checks that acknowledged writes are there and that no others are. An open write has taken effect now, or never
    /// will.
    fn check(&mut self, turn: &Turn<SimDisk>) {
        for (key, number) in &self.done {
            let found = turn.machine().state().get(key.as_bytes()).map(|found| found.value);
            let may_be = |number: u64| found == Some(value(number));
            let is_open = self.open.as_ref().is_some_and(|(open, number)| open == key && may_be(*number));
            assert!(may_be(*number) || is_open, "{key} was {number}, and is {found:?}");
        }
        if let Some((key, number)) = self.open.take()
            && turn.machine().state().get(key.as_bytes()).map(|found| found.value) == Some(value(number))
        {
            self.done.insert(key, number);
        }
    }
}

fn value(number: u64) -> Bytes {
    let mut value = format!("{number}:").into_bytes();
    value.resize(1500, b'.');
    value.into()
}

fn snapshots(disk: &SimDisk) -> Vec<Slot> {
    let names = disk.list().unwrap();
    names.iter().filter_map(|name| snapshot_of(name)).collect()
}

fn segments(disk: &SimDisk) -> Vec<String> {
    let mut names = disk.list().unwrap();
    names.retain(|name| name.ends_with(".log"));
    names
}

#[test]
fn the_log_loses_its_beginning_behind_the_older_of_two_snapshots_and_a_start_needs_no_more() {
    let disk = SimDisk::new(1);
    let mut writer = Writer::default();
    assert!(writer.live(&disk, 120));
    disk.crash();
    assert_eq!(snapshots(&disk).len(), 2);
    let segments = segments(&disk);
    assert_ne!(segments[0], "wal-0000000001.log", "{segments:?}");
    assert!(segments.len() <= 10, "{segments:?}");
    assert!(writer.live(&disk, 1), "and it goes on");
}

#[test]
fn a_log_without_its_beginning_restores_all_that_the_checkpoint_stands_for() {
    let disk = SimDisk::new(10);
    let mut writer = Writer::default();
    assert!(writer.live(&disk, 30), "a second life promises a higher ballot");
    let (mut turn, mut env) = begin(&disk).unwrap();
    writer.work(&mut turn, &mut env, 120).unwrap();
    while turn.snapshots.is_busy() || !turn.records.is_empty() {
        turn.run(&mut env).unwrap();
    }
    let before = memory(&turn);
    drop(turn);
    crash(&disk);
    assert_ne!(segments(&disk)[0], "wal-0000000001.log");
    assert_eq!(memory(&begin(&disk).unwrap().0), before);
}

#[test]
fn a_log_that_runs_for_long_is_written_over_files_that_are_spare_and_makes_and_removes_none() {
    let disk = SimDisk::new(4);
    let (mut turn, mut env) = begin(&disk).unwrap();
    let mut writer = Writer::default();
    writer.work(&mut turn, &mut env, 160).unwrap();
    disk.fail(DiskOp::Create, 1, Fault::Io);
    disk.fail(DiskOp::Remove, 1, Fault::Io);
    let newest = snapshots(&disk).pop();
    let used = disk.used_bytes();
    writer.write(&mut turn, &mut env, 160).unwrap();
    assert!(snapshots(&disk).pop() > newest, "more were taken");
    assert_eq!(disk.fired().len(), 0, "{:?}", disk.list());
    assert!(disk.used_bytes() <= used + used / 4, "{used}: {:?}", disk.list());
}

#[test]
fn a_crash_at_any_file_operation_of_snapshots_and_truncation_loses_nothing_acknowledged() {
    let whole = SimDisk::new(2);
    assert!(Writer::default().live(&whole, 90));
    let operations = whole.changes();
    for cut in (1..operations).step_by(7) {
        let disk = SimDisk::new(cut);
        let mut writer = Writer::default();
        disk.cut_power_after(cut);
        assert!(!writer.live(&disk, 90), "operation {cut} was cut");
        crash(&disk);
        // The power also fails in the second run, possibly while it reads the log back or removes leftover files.
        disk.cut_power_after(1 + cut % 40);
        writer.live(&disk, 8);
        crash(&disk);
        assert!(writer.live(&disk, 40), "cut at {cut}");
    }
}

#[test]
fn a_damaged_newest_snapshot_is_named_and_set_aside_and_the_older_does() {
    let disk = SimDisk::new(3);
    let mut writer = Writer::default();
    assert!(writer.live(&disk, 120));
    disk.crash();
    let newest = *snapshots(&disk).last().unwrap();
    let name = snapshot_name(newest);
    assert!(disk.flip_bit(&name, 5000, 3));
    assert!(writer.live(&disk, 0));
    assert!(!snapshots(&disk).contains(&newest));
    assert!(disk.contents(&format!("{name}.damaged")).is_some());
}

#[test]
fn without_a_whole_snapshot_a_truncated_log_is_refused_and_left_as_it_is() {
    let disk = SimDisk::new(4);
    assert!(Writer::default().live(&disk, 120));
    disk.crash();
    for slot in snapshots(&disk) {
        assert!(disk.flip_bit(&snapshot_name(slot), 5000, 3));
    }
    let Err(RecoverError::Directory(why)) = begin(&disk) else {
        panic!("it started");
    };
    assert!(matches!(why, OpenError::NoSnapshot { newest: None, .. }), "{why}");
    let words = why.to_string();
    assert!(words.contains("there is no intact snapshot") && words.contains("offset"), "{words}");
    assert_eq!(snapshots(&disk).len(), 2);
}

#[test]
fn segments_that_were_taken_away_by_somebody_else_are_missed() {
    let disk = SimDisk::new(5);
    let (mut turn, mut env) = begin(&disk).unwrap();
    Writer::default().work(&mut turn, &mut env, 120).unwrap();
    while turn.snapshots.is_busy() {
        turn.run(&mut env).unwrap();
    }
    drop(turn);
    disk.kill();
    disk.remove(&segments(&disk)[0]).unwrap();
    let first = segments(&disk)[0].clone();
    let Err(RecoverError::Directory(why)) = begin(&disk) else {
        panic!("it started on {:?}", segments(&disk));
    };
    assert!(matches!(why, OpenError::Missing { .. } | OpenError::NoSnapshot { .. }), "{first}: {why}");
}

/// Overwrites a store of 1 MB on a disk that holds it `copies` times. Returns the longest log after the newest snapshot, as a
/// percentage of the data. That is the interval, and a few writes while the next snapshot is written.
fn longest_log_percent(copies: u64) -> u64 {
    const VALUES: u64 = 250;
    const VALUE_BYTES: u64 = 4_000;
    let disk = SimDisk::new(5);
    disk.set_capacity(copies * VALUES * VALUE_BYTES);
    let (mut turn, mut env) = begin_with(&disk, |settings| settings.disk_reserve = 1 << 16).unwrap();
    let mut writer = Writer::default();
    writer.work(&mut turn, &mut env, 0).unwrap();

    let mut log_bytes_max = 0;
    for number in 1..=3 * VALUES {
        let op = put(format!("large-{}", number % VALUES), vec![b'v'; VALUE_BYTES as usize]);
        writer.ask(&mut turn, &mut env, numbered(number, op)).unwrap();
        log_bytes_max = log_bytes_max.max(turn.storage_status().snapshots.log_bytes);
    }
    100 * log_bytes_max / (VALUES * VALUE_BYTES)
}

#[test]
fn interval_is_a_sixteenth_of_the_disk_up_to_a_snapshot() {
    let percents = [5, 8, 16, 1_000].map(longest_log_percent);
    assert!(matches!(percents, [30..=45, 49..=64, 99..=114, 99..=114]), "{percents:?}");
}

#[test]
fn large_disk_does_not_lengthen_the_copying_of_a_start() {
    const VALUES: u64 = 50;
    const VALUE_BYTES: u64 = 12_000;
    let disk = SimDisk::new(5);
    disk.set_capacity(1_000 * VALUES * VALUE_BYTES);
    let (mut turn, mut env) = begin_with(&disk, |settings| settings.disk_reserve = 1 << 16).unwrap();
    let mut writer = Writer::default();
    writer.work(&mut turn, &mut env, 0).unwrap();
    for number in 1..=2 * VALUES {
        let op = put(format!("large-{}", number % VALUES), vec![b'v'; VALUE_BYTES as usize]);
        writer.ask(&mut turn, &mut env, numbered(number, op)).unwrap();
    }

    // Each renewal copies one value, so the copying reaches the size of the data after `VALUES` of them.
    let first = turn.machine().state().applied().0;
    let mut replayed_max = 0;
    for number in 2 * VALUES + 1..=8 * VALUES {
        let renewal = Txn::when([]).then([Action::Expire { key: "large-0".into(), ttl: Ttl::After(60_000) }]);
        writer.ask(&mut turn, &mut env, numbered(number, RequestOp::Write(Op::Txn(renewal.into())))).unwrap();
        let newest = turn.storage_status().snapshots.kept[0].slot.0;
        replayed_max = replayed_max.max(turn.machine().state().applied().0 - newest.max(first));
    }
    assert!((VALUES..2 * VALUES).contains(&replayed_max), "{replayed_max}");
}

/// A node that has begun to write a requested snapshot.
fn with_a_snapshot_under_way(disk: &SimDisk) -> (Turn<SimDisk>, RecordingEnvironment) {
    let (mut turn, mut env) = begin(disk).unwrap();
    Writer::default().work(&mut turn, &mut env, 3).unwrap();
    env.lines.clear();
    env.requests.push(TurnInput::TakeSnapshot);
    while !disk.list().unwrap().iter().any(|name| name.ends_with(".snap.tmp")) {
        turn.run(&mut env).unwrap();
    }
    (turn, env)
}

#[test]
fn without_room_for_it_a_snapshot_is_put_off_and_nothing_else_happens() {
    let disk = SimDisk::new(6);
    let (mut turn, mut env) = with_a_snapshot_under_way(&disk);
    disk.fail(DiskOp::Write, 3, Fault::NoSpace); // after those of the log and of `SYNCED`
    turn.run(&mut env).unwrap();
    turn.run(&mut env).unwrap();
    assert!(env.lines.iter().any(|line| line.contains("postponed")), "{:#?}", env.lines);
    turn.run(&mut env).unwrap();
    assert!(snapshots(&disk).is_empty() && disk.list().unwrap().iter().all(|name| !name.ends_with(".tmp")));
    env.requests.push(TurnInput::TakeSnapshot);
    let until = env.now + Duration::from_secs(2);
    while env.now < until {
        turn.run(&mut env).unwrap();
    }
    assert_eq!(snapshots(&disk).len(), 1, "with room again it is taken: {:#?}", env.lines);
}

#[test]
fn a_snapshot_for_which_there_is_no_room_is_not_begun_to_be_fetched() {
    let disk = SimDisk::new(7);
    let (mut turn, mut env) = begin(&disk).unwrap();
    Writer::default().work(&mut turn, &mut env, 3).unwrap();
    let slot = Slot(1_000);
    let bytes = 20_000;
    let is_begun = || disk.list().unwrap().contains(&format!("{}.tmp", snapshot_name(slot)));
    disk.set_capacity(disk.used_bytes() + bytes - 1);
    let content = 0;
    let offer = Offer { slot, bytes, content };
    let mut begin = || {
        let (snapshots, mut context) = turn.snapshots_at(env.now);
        snapshots.begin_fetch(NodeId(2), offer, &mut context).unwrap();
        std::mem::take(context.directives)
    };
    let is_refused = |directive: &Directive| matches!(directive, Directive::Note(Note::SnapshotRefused { .. }));
    assert!(begin().iter().any(is_refused));
    assert!(!is_begun());
    disk.set_capacity(u64::MAX);
    assert!(!begin().iter().any(is_refused));
    assert!(is_begun());
}

#[test]
fn any_other_failure_to_write_or_sync_or_name_a_snapshot_ends_the_process_and_names_the_file() {
    // The first write and the first sync are the log's, and the second write is that of `SYNCED`.
    let first_of_snapshot = [(DiskOp::Write, 3), (DiskOp::Sync, 2), (DiskOp::Rename, 1), (DiskOp::SyncDirectory, 1)];
    for (op, nth) in first_of_snapshot {
        let disk = SimDisk::new(7);
        let (mut turn, mut env) = with_a_snapshot_under_way(&disk);
        disk.fail(op, nth, Fault::Io);
        let ended = (0..50).find_map(|_| turn.run(&mut env).err());
        let Some(Fatal::Storage(error)) = ended else {
            panic!("{op:?}: {ended:?}");
        };
        let words = error.to_string();
        let names = if op == DiskOp::SyncDirectory { "sim" } else { ".snap.tmp" };
        assert!(words.contains(names), "{op:?}: {words}");
        drop(turn);
        disk.crash();
        assert!(Writer::default().live(&disk, 0), "{op:?}");
    }
}

#[test]
fn a_client_that_makes_a_backup_is_offered_a_snapshot_behind_its_slot_and_handed_its_pieces() {
    let disk = SimDisk::new(8);
    let (mut turn, mut env) = begin(&disk).unwrap();
    Writer::default().work(&mut turn, &mut env, 3).unwrap();
    let slot_min = turn.machine().state().applied();
    env.lines.clear();
    let mut ask = |transfer| {
        env.requests.push(TurnInput::Transfer { from: Remote::Client(5), transfer });
        for _ in 0..50 {
            turn.run(&mut env).unwrap();
        }
        let lines = env.lines.iter().filter(|line| line.starts_with("hand"));
        let told = lines.cloned().collect::<Vec<String>>();
        env.lines.clear();
        told
    };
    let nothing: [String; 0] = [];
    assert_eq!(ask(Transfer::Inquiry { slot: Slot(slot_min.0 + 1) }), nothing, "it has not applied that");
    assert!(snapshots(&disk).is_empty(), "and takes none for it");
    assert_eq!(ask(Transfer::Inquiry { slot: slot_min }), nothing, "there is none yet, so one is taken");
    let bytes = disk.contents(&snapshot_name(slot_min)).expect("it was taken").len();
    let offer = format!("hand 5 SNAPSHOT_OFFER slot={slot_min} bytes={bytes}");
    assert_eq!(ask(Transfer::Inquiry { slot: slot_min }), [offer.as_str()]);
    assert_eq!(
        ask(Transfer::Ask { slot: Slot(1), offset: 0, length: 100 }),
        [offer.as_str()],
        "of a snapshot that is not kept, a later one"
    );
    let piece = format!("hand 5 SNAPSHOT_CHUNK slot={slot_min} offset=7 length=100");
    assert_eq!(ask(Transfer::Ask { slot: slot_min, offset: 7, length: 100 }), [piece]);
}

#[test]
fn a_snapshot_of_a_founded_cluster_alone_is_no_beginning_of_another() {
    let disk = SimDisk::new(9);
    assert!(Writer::default().live(&disk, 40));
    assert!(!snapshots(&disk).is_empty());
    disk.crash();
    for name in ["IDENTITY", "SYNCED"] {
        disk.delete(name);
    }
    for name in &segments(&disk) {
        disk.remove(name).unwrap();
    }
    let Err(RecoverError::Directory(why)) = begin(&disk) else {
        panic!("it started on {:?}", disk.list());
    };
    assert!(matches!(why, OpenError::StrayedSnapshot { .. }), "{why}");
    assert!(why.to_string().contains("synod restore"), "{why}");
}

/// A node that has begun to load a fetched snapshot, with its disk and the snapshot's slot.
fn loading(is_damaged: bool) -> (Turn<SimDisk>, RecordingEnvironment, SimDisk, Slot) {
    let disk = SimDisk::new(7);
    let (mut turn, mut env) = begin(&disk).unwrap();
    let mut writer = Writer::default();
    writer.work(&mut turn, &mut env, 1).unwrap();
    let behind = disk.fork();
    writer.write(&mut turn, &mut env, 200).unwrap();
    let newest = turn.storage_status().snapshots.kept[0];
    let slot = newest.slot;
    let bytes = newest.bytes;
    let content = newest.content;
    let mut file = disk.contents(&snapshot_name(slot)).unwrap();
    file[bytes as usize / 2] ^= u8::from(is_damaged);

    let (mut turn, mut env) = begin(&behind).unwrap();
    turn.start(&mut env).unwrap();
    let (fetching, mut context) = turn.snapshots_at(env.now);
    let offer = Offer { slot, bytes, content };
    fetching.begin_fetch(NodeId(2), offer, &mut context).unwrap();
    let from = Remote::Peer(NodeId(2));
    let transfer = Transfer::chunk(slot, 0, file.into());
    fetching.on_transfer(from, transfer, &mut context).unwrap();
    assert!(turn.snapshots.is_loading());
    (turn, env, behind, slot)
}

#[test]
fn a_fetched_snapshot_without_memory_for_two_states_is_checked_and_left_to_the_next_start() {
    for is_damaged in [false, true] {
        let (mut turn, mut env, behind, slot) = loading(is_damaged);
        let limit = 1 << 30;
        let used = 1 << 30;
        env.memory = Some(crate::machine::Memory { limit, used });
        env.now = env.now + MEMORY_EVERY;
        let ended = (0..20).find_map(|_| turn.run(&mut env).err());
        assert!(turn.machine().state().applied() < slot, "it is not loaded");
        assert_eq!(matches!(ended, Some(Fatal::NeedsRestart)), !is_damaged, "{ended:?}");
        drop(turn);
        crash(&behind);
        let (turn, _) = begin(&behind).unwrap();
        assert_eq!(turn.machine().consensus().restored() == slot, !is_damaged);
    }
}

#[test]
fn a_replaced_state_does_not_lower_the_quota_while_it_is_freed() {
    let (mut turn, mut env, _, slot) = loading(false);
    // Without whole turns, nothing is freed, and the node does not begin to lead.
    for _ in 0..20 {
        let (snapshots, mut context) = turn.snapshots_at(env.now);
        snapshots.step(0, true, &mut context).unwrap();
    }
    assert!(turn.machine().state().applied() == slot && !turn.snapshots.is_loading());
    let limit = 1 << 30;
    let used = 1 << 30;
    env.memory = Some(crate::machine::Memory { limit, used });
    env.now = env.now + MEMORY_EVERY;
    turn.measure_memory(env.now, &mut env);
    assert_eq!(turn.machine().limits().memory(), None);
    while turn.snapshots.free_replaced() {}
    turn.measure_memory(env.now + MEMORY_EVERY, &mut env);
    assert_eq!(turn.machine().limits().memory(), env.memory);
}
