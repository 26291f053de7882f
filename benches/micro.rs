//! Benchmarks of single components: codec, log, acceptor, state machine, traces and checker, in nanoseconds per command or
//! operation.
//!
//! Run `make bench-micro`, or `cargo bench --bench micro -- apply` for the benchmarks whose names contain a word. Each
//! is repeated until the time is long enough to measure, and this is sampled several times. The output has the median
//! and the minimum; the minimum is less affected by other load on the machine. For exactly reproducible counts of
//! instructions: `valgrind --tool=callgrind target/release/deps/micro-* --bench apply`.

use bytes::{Bytes, BytesMut};
use std::hint::black_box;
use std::time::{Duration, Instant};
use synod::kv::{Action, Answer, Applied, Command, Op, Query, Range, SessionRef, Ttl, Txn, Versioned, Writer};
use synod::paxos::acceptor::Acceptor;
use synod::paxos::{Ballot, Entry, LogTime, Message, NodeId, Slot};
use synod::time::Time;
use synod::wire::frame::{self, FRAME_BYTES_MAX};
use synod::wire::{Code, Frame, Outcome, Record, Reply, Request, RequestOp, body};
use synod_engine::kv::State;
use synod_engine::kv::item::{Item, Summary};
use synod_engine::kv::snapshot::{Checker, Loader};
use synod_engine::machine::RequestId;
use synod_engine::storage::{Disk, Options, Storage};
use synod_gateway::trace::{Recorder, Report, Trace};
use synod_workload::check;
use synod_workload::history::{End, Function, History, Operation};

/// Number of commands in a batch.
const BATCH: u64 = 64;
const KEYS: u64 = 10_000;
/// Names of the benchmarks that take seconds to set up.
const APPLY_FAR: &str = "apply a batch of 64 puts among a million keys, per command";
const LOAD: &str = "load a snapshot of a million keys and free it, per key";
const EXPIRE: &str = "apply an entry that expires 1,000 keys, per key";
const MEMORY: &str = "memory";
/// Number of keys in these benchmarks.
const MANY_KEYS: u64 = 1_000_000;
/// Number of distinct batches before keys repeat, which is more than any cache holds.
const MANY_BATCHES: u64 = 2_000;
const VALUE_BYTES: usize = 256;
/// Number of keys in the measurement of memory.
const MEMORY_KEYS: u64 = 300_000;
/// Most keys that one entry removes.
const EXPIRED: u64 = 1_000;
/// Log time until which writes may run: later than any in these benchmarks.
const LATE: LogTime = LogTime(1 << 40);
/// Shortest duration of a sample.
const SAMPLE: Duration = Duration::from_millis(20);
const SAMPLES: usize = 15;
const BALLOT: Ballot = Ballot { round: 1, node: NodeId(1) };

fn main() {
    let words: Vec<String> = std::env::args().skip(1).filter(|word| !word.starts_with("--")).collect();
    let wanted = |name: &str| words.is_empty() || words.iter().any(|word| name.contains(word.as_str()));
    // First, because later states could use memory that earlier ones have freed.
    if wanted(MEMORY) {
        memory();
    }
    println!("| what | ns, median | ns, least |\n|---|---|---|");
    let measure = |name: &str, items: u64, run: &mut dyn FnMut()| {
        if wanted(name) {
            let (median, least) = time(items, run);
            println!("| {name} | {median:.1} | {least:.1} |");
        }
    };
    codec(&measure);
    acceptor(&measure);
    trace(&measure);
    apply(&measure);
    if wanted(APPLY_FAR) {
        apply_far(&measure);
    }
    if wanted(LOAD) {
        load(&measure);
    }
    if wanted(EXPIRE) {
        expire();
    }
    if wanted("log append") {
        log(&measure);
    }
    if wanted("check") {
        checker(&measure);
    }
}

/// Runs a benchmark with its name. The number of items is that of one call.
type Measure<'m> = dyn Fn(&str, u64, &mut dyn FnMut()) + 'm;

/// Median and minimum of the samples, in nanoseconds per item.
fn time(items: u64, run: &mut dyn FnMut()) -> (f64, f64) {
    let mut rounds = 1u32;
    while sample(rounds, run) < SAMPLE {
        rounds = rounds.saturating_mul(2);
    }
    let per_item = |took: Duration| took.as_nanos() as f64 / f64::from(rounds) / items as f64;
    median_and_least((0..SAMPLES).map(|_| per_item(sample(rounds, run))).collect())
}

fn median_and_least(mut samples: Vec<f64>) -> (f64, f64) {
    samples.sort_by(f64::total_cmp);
    (samples[samples.len() / 2], samples[0])
}

#[expect(clippy::disallowed_methods, reason = "a benchmark measures real time")]
fn sample(rounds: u32, run: &mut dyn FnMut()) -> Duration {
    let begun = Instant::now();
    (0..rounds).for_each(|_| run());
    begun.elapsed()
}

/// A put with a number, in a session that was opened in slot `opened`.
fn put(opened: u64, number: u64) -> Command {
    let key = format!("{:016}", number.wrapping_mul(7919) % KEYS);
    Command {
        writer: SessionRef { id: 7, opened: Slot(opened) }.into(),
        number,
        low: number,
        op: Op::Put {
            key: Bytes::from(key),
            value: Bytes::from(vec![number as u8; VALUE_BYTES]),
            if_absent: false,
            want_previous: false,
        },
    }
}

fn commands(from: u64) -> Vec<Command> {
    (from..from + BATCH).map(|number| put(1, number)).collect()
}

fn entry() -> Entry {
    body::batch(LogTime(1), &commands(1))
}

fn codec(measure: &Measure<'_>) {
    let command = put(1, 1);
    let Writer::Session(session) = command.writer else {
        unreachable!("`put` writes in a session");
    };
    let request =
        Frame::Request(Request { deadline_ms: 5_000, session, number: 1, low: 1, op: RequestOp::Write(command.op) });
    let (commands, entry) = (commands(1), entry());
    let accept = Frame::Paxos(accept(entry.clone()));
    let mut out = Vec::new();
    measure("encode REQUEST", 1, &mut || {
        out.clear();
        frame::encode(black_box(&request), 1, &mut out);
    });
    measure("decode REQUEST", 1, &mut decoding(&request));
    measure("encode a batch of 64, per command", BATCH, &mut || {
        black_box(body::batch(LogTime(1), black_box(&commands)));
    });
    measure("decode a batch of 64, per command", BATCH, &mut || {
        black_box(body::commands(black_box(&entry)).expect("it is whole"));
    });
    let mut out = Vec::new();
    measure("encode ACCEPT of 64, per command", BATCH, &mut || {
        out.clear();
        frame::encode(black_box(&accept), 1, &mut out);
    });
    measure("decode ACCEPT of 64, per command", BATCH, &mut decoding(&accept));
}

fn accept(entry: Entry) -> Message {
    Message::Accept { ballot: BALLOT, config: 1, slot: Slot(2), chosen_upto: Slot(1), entry }
}

/// Decodes the bytes of `frame` as a reader does, including the copy into its buffer.
fn decoding(frame: &Frame) -> impl FnMut() + use<> {
    let bytes = frame::encode_to_bytes(frame, 1);
    let mut inbox = BytesMut::new();
    move || {
        inbox.extend_from_slice(&bytes);
        let whole = frame::next_frame(&mut inbox, FRAME_BYTES_MAX).expect("a good frame");
        let (header, body) = whole.expect("a whole frame");
        black_box(frame::decode(header, body).expect("a good body"));
    }
}

fn acceptor(measure: &Measure<'_>) {
    let entry = entry();
    let (mut acceptor, mut slot) = (Acceptor::default(), Slot(1));
    measure("accept, per slot", 1, &mut || {
        // As in a node, only a few slots are open at a time.
        if acceptor.len() == 64 {
            acceptor = Acceptor::default();
        }
        slot = slot.next();
        black_box(acceptor.accept(BALLOT, slot, &entry)).expect("nobody promised more");
    });
}

fn trace(measure: &Measure<'_>) {
    let (mut recorder, mut request) = (Recorder::default(), 0);
    let op = RequestOp::Write(put(1, 1).op);
    let reply = Reply { outcome: Outcome::Unknown { code: Code::LeaderLost }, leader: None };
    measure("remember a request and its reply", 1, &mut || {
        request += 1;
        let id = RequestId { connection: 7, request };
        recorder.request(Time(request), id, black_box(&op));
        recorder.reply(Time(request + 5), id, black_box(&reply), "leader_lost");
    });
    let text = include_str!("../src/gateway/trace/three_nodes.json");
    let read = |text: &str| {
        let all: serde_json::Value = serde_json::from_str(text).expect("it is JSON");
        let reports = all["reports"].as_array().expect("it has reports").iter();
        let reports = reports.map(|report| Report::from_json(report).expect("it is a report"));
        reports.collect::<Vec<Report>>()
    };
    let reports = read(text);
    let events = reports.iter().map(|report| report.events.len() as u64).sum();
    measure("read reports, per event", events, &mut || {
        black_box(read(black_box(text)));
    });
    let mut out = String::new();
    measure("write reports, per event", events, &mut || {
        out.clear();
        reports.iter().for_each(|report| report.write(&mut out));
    });
    measure("join three reports, per event", events, &mut || {
        black_box(Trace::join(black_box(&reports), NodeId(1)));
    });
    let trace = Trace::join(&reports, NodeId(1));
    measure("write a trace, per event", events, &mut || {
        out.clear();
        trace.write(&mut out);
    });
}

/// A state with session 7, opened in slot 1.
fn opened() -> State {
    let (mut state, mut applied) = (State::new(), Vec::new());
    let open: Command =
        Command { op: Op::Open, writer: SessionRef { id: 7, opened: Slot::ZERO }.into(), number: 0, low: 0 };
    state.apply(Slot(1), LogTime(1), &[open], &mut applied);
    let is_open = matches!(&applied[0], Applied::Done(done) if matches!(done.answer, Answer::Opened { .. }));
    assert!(is_open, "{applied:?}");
    state
}

/// Applies the next batch. Its commands get new numbers, because repeated ones would be answered from the session
/// table.
fn apply_next(state: &mut State, number: &mut u64, batch: &mut [Command], applied: &mut Vec<Applied>) {
    for command in &mut *batch {
        *number += 1;
        (command.number, command.low) = (*number, *number);
    }
    applied.clear();
    let slot = state.applied().next();
    state.apply(slot, LogTime(slot.0), batch, applied);
}

fn apply(measure: &Measure<'_>) {
    let (mut state, mut applied, mut number) = (opened(), Vec::new(), 0);
    let mut batch = commands(1);
    measure("apply a batch of 64 puts, per command", BATCH, &mut || {
        apply_next(&mut state, &mut number, &mut batch, &mut applied);
    });
    // The same put by a client without a session, and as a transaction.
    let (mut state, mut number) = (State::new(), 0);
    let mut batch: Vec<Command> = commands(1).into_iter().map(without_session).collect();
    measure("apply a batch of 64 puts without a session, per command", BATCH, &mut || {
        apply_next(&mut state, &mut number, &mut batch, &mut applied);
    });
    batch.iter_mut().for_each(|command| command.op = as_txn(&command.op, Ttl::Never));
    measure("apply a batch of 64 transactions of one put, per command", BATCH, &mut || {
        apply_next(&mut state, &mut number, &mut batch, &mut applied);
    });
    for first in (0..KEYS).step_by(BATCH as usize) {
        let mut batch: Vec<Command> = commands(first).into_iter().map(without_session).collect();
        apply_next(&mut state, &mut number, &mut batch, &mut applied);
    }
    let query = Query::Range(Range { start: Bytes::from(format!("{:016}", KEYS / 2)), limit: 100, ..Range::default() });
    measure("read a range of 100 keys, per key", 100, &mut || {
        let page = state.query(black_box(&query), LogTime(1));
        assert_eq!(black_box(page).count, 100);
    });
    let mut at = 0;
    let keys: Vec<String> = (0..KEYS).map(|key| format!("{key:016}")).collect();
    measure("get", 1, &mut || {
        at = (at + 7919) % KEYS as usize;
        black_box(state.read(keys[at].as_bytes()).ok());
    });
}

fn without_session(command: Command) -> Command {
    Command { writer: Writer::Client { id: 7, valid_until: LATE }, ..command }
}

/// A put as a transaction with one action.
fn as_txn(op: &Op, ttl: Ttl) -> Op {
    let Op::Put { key, value, .. } = op.clone() else {
        unreachable!("it is a put");
    };
    Op::Txn(Box::new(Txn::of(Action::Put { key, value, ttl })))
}

/// A state with a number of keys, which have this time to live.
fn filled(keys: u64, ttl: Ttl) -> State {
    let (mut state, mut applied, mut number) = (State::new(), Vec::new(), 0);
    for first in (0..keys).step_by(BATCH as usize) {
        let command = |key: u64| {
            let op = Op::Put {
                key: format!("{key:016}").into(),
                value: vec![b'v'; VALUE_BYTES].into(),
                if_absent: false,
                want_previous: false,
            };
            without_session(Command { op: as_txn(&op, ttl), ..put(1, 0) })
        };
        let mut batch: Vec<Command> = (first..keys.min(first + BATCH)).map(command).collect();
        apply_next(&mut state, &mut number, &mut batch, &mut applied);
    }
    state
}

/// Measures entries without commands that remove as many due keys as one entry may.
#[expect(clippy::disallowed_methods, reason = "a benchmark measures real time")]
fn expire() {
    let due = LogTime(1_000_000);
    let mut state = filled(KEYS * 10, Ttl::After(due.0 / 2));
    let (mut applied, mut samples) = (Vec::new(), Vec::new());
    while state.expiring_keys() > 0 {
        let before = state.expired_keys();
        let begun = Instant::now();
        state.apply::<Bytes>(state.applied().next(), due, &[], &mut applied);
        samples.push(begun.elapsed().as_nanos() as f64 / EXPIRED as f64);
        assert_eq!(state.expired_keys() - before, EXPIRED);
    }
    let (median, least) = median_and_least(samples);
    println!("| {EXPIRE} | {median:.1} | {least:.1} |");
}

/// Measures the memory of a key with and without a time to live.
fn memory() {
    println!("| what | bytes |\n|---|---|");
    let mut states = Vec::new();
    let mut bytes = [0.0; 2];
    for (bytes, ttl) in bytes.iter_mut().zip([Ttl::Never, Ttl::After(LATE.0)]) {
        let before = resident_bytes();
        // The earlier state stays, or the later one would take its memory.
        states.push(filled(MEMORY_KEYS, ttl));
        *bytes = (resident_bytes() - before) / MEMORY_KEYS as f64;
    }
    let [without, with] = bytes;
    println!("| {MEMORY} of a key of 16 bytes with a value of {VALUE_BYTES} | {without:.1} |");
    println!("| {MEMORY} of its time to live (at most 48) | {:.1} |\n", with - without);
}

/// Resident memory of this process.
fn resident_bytes() -> f64 {
    let status = std::fs::read_to_string("/proc/self/status").expect("the system shows the memory of processes");
    let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib = resident.and_then(|text| text.split_whitespace().next()?.parse::<f64>().ok());
    kib.expect("it is a number of KiB") * 1024.0
}

/// Applies puts to keys that are in no cache.
fn apply_far(measure: &Measure<'_>) {
    let (mut state, mut applied, mut number) = (opened(), Vec::new(), 0);
    let value = Bytes::from(vec![b'v'; VALUE_BYTES]);
    let batch_of = |keys: std::ops::Range<u64>| -> Vec<Command> {
        // The factor is coprime with the number of keys, so each key occurs once before any is repeated.
        let far = |key: u64| format!("{:016}", key.wrapping_mul(387_420_489) % MANY_KEYS);
        let command = |key| Command {
            op: Op::Put { key: far(key).into(), value: value.clone(), if_absent: false, want_previous: false },
            ..put(1, 0)
        };
        keys.map(command).collect()
    };
    for first in (0..MANY_KEYS).step_by(BATCH as usize) {
        let mut batch = batch_of(first..first + BATCH);
        apply_next(&mut state, &mut number, &mut batch, &mut applied);
    }
    assert_eq!(state.keys() as u64, MANY_KEYS);
    let mut batches: Vec<_> = (0..MANY_BATCHES).map(|batch| batch_of(batch * BATCH..(batch + 1) * BATCH)).collect();
    let mut next = 0;
    measure(APPLY_FAR, BATCH, &mut || {
        next = (next + 1) % batches.len();
        apply_next(&mut state, &mut number, &mut batches[next], &mut applied);
    });
}

/// Measures the loading of a state, without reading a file.
fn load(measure: &Measure<'_>) {
    let value = Bytes::from(vec![b'v'; VALUE_BYTES]);
    let items = || {
        (1..=MANY_KEYS).map(|number| Item::Key {
            key: format!("{number:016}").into_bytes().into(),
            value: Versioned { value: value.clone(), created: number, version: number },
            expiry: None,
        })
    };
    let mut checker = Checker::new(Summary { revision: MANY_KEYS, ..Summary::default() });
    items().try_for_each(|item| checker.add(&item)).expect("in order");
    let summary = checker.found();
    measure(LOAD, MANY_KEYS, &mut || {
        let mut loader = Loader::new(summary, State::new()).expecting(MANY_KEYS as usize);
        items().try_for_each(|item| loader.add(item)).expect("in order");
        black_box(loader.finish().expect("what the summary says"));
    });
}

fn log(measure: &Measure<'_>) {
    let directory = tempfile::tempdir().expect("the system has room for a directory");
    let mut append = appending(&directory);
    measure("log append of 64 puts, fdatasync, per command", BATCH, &mut append);
    // Without a disk, only the cost of our code and of the kernel remains.
    if let Ok(directory) = tempfile::tempdir_in("/dev/shm") {
        let mut append = appending(&directory);
        measure("log append of 64 puts, in memory, per command", BATCH, &mut append);
    }
}

fn appending(directory: &tempfile::TempDir) -> impl FnMut() + use<> {
    let options = Options { segment_bytes: 8 << 20, ..Options::new(NodeId(1), "bench", 1) };
    let (mut storage, _) = Storage::open(Disk::new(directory.path()), &options).expect("a new directory");
    storage.recover(|_| {}).expect("a new log");
    let entry = entry();
    let mut slot = 0;
    move || {
        slot += 1;
        let record = Record::Accepted { slot: Slot(slot), ballot: BALLOT, entry: entry.clone() };
        storage.wal_mut().append(&[record]).expect("the disk has room");
        storage.wal_mut().sync().expect("the disk syncs");
        storage.wal_mut().prepare_ahead().expect("the disk has room");
    }
}

/// Checks a linearizable history of ten clients, in which ten operations at a time are on one key.
fn checker(measure: &Measure<'_>) {
    const OPERATIONS: u64 = 20_000;
    let operation = |number: u64| {
        let (key, is_write) = (number / 20 % 100, number.is_multiple_of(2));
        let value = serde_json::json!((number / 2).to_string());
        Operation {
            process: number % 10,
            function: if is_write { Function::Put } else { Function::Get },
            key: serde_json::json!(format!("k{key}")),
            argument: if is_write { value.clone() } else { serde_json::Value::Null },
            invoked: number * 10,
            end: End::Ok {
                time: number * 10 + 95,
                place: None,
                value: if is_write { serde_json::Value::Null } else { value },
            },
        }
    };
    let history = History { operations: (0..OPERATIONS).map(operation).collect(), ..History::default() };
    measure("check a history, per operation", OPERATIONS, &mut || {
        let verdict = check::check(black_box(&history), Duration::from_secs(60));
        assert!(matches!(verdict, check::Verdict::Linearizable(_)), "{verdict:?}");
    });
}
