//! Tests with hand-written histories, and comparisons with the search and with the store itself.

use super::super::{Method, Verdict, check_by};
use super::*;
use crate::history;
use crate::plan::Ended;
use crate::record::Recorder;
use serde_json::{Value, json};
use std::time::Duration;
use synod_engine::kv::State;
use synod_paxos::time::Time;
use synod_paxos::{LogTime, Slot};
use synod_proto::kv::{
    Action, Answer, Applied, Command, Done, EntryContent, Expect, KeyChange, KeyChanges, Op, Query, Range,
    RangeContent, Test, Ttl, Txn, Writer,
};
use synod_proto::versions::Capability;
use synod_proto::wire::{RequestOp, Served};

const MILLI: u64 = 1_000_000;

/// What a random history contains.
#[derive(Clone, Copy)]
struct Shape {
    steps: usize,
    processes: usize,
    keys: usize,
    /// Transactions, ranges, and keys that expire; else operations on one key.
    has_all: bool,
}

/// Clients of a store, which calls, runs and answers their operations at random moments.
struct Clients {
    random: fastrand::Rng,
    shape: Shape,
    state: State,
    now_ms: u64,
    /// For each process: its operation, and the answer once it ran.
    open: Vec<Option<(RequestOp, Option<Done>)>>,
    /// Writes that nobody waits for any more. They may still run.
    lost: Vec<Op>,
    number: u64,
    /// The revision up to which a watch has reported all changes.
    watched: u64,
    recorder: Recorder,
}

/// The store of every second seed rolls transactions back, and half of those delete prefixes.
fn empty_store(seed: u64) -> State {
    let mut state = State::new();
    if seed % 2 == 1 {
        let capability = if seed % 4 == 1 {
            Capability::WholeTransactions
        } else {
            Capability::PrefixDeletes
        };
        let upgrade = EntryContent::<Bytes>::Version(capability.version(), None);
        state.apply_entry(Slot(1), LogTime(1), &upgrade, &mut Vec::new());
    }
    state
}

impl Clients {
    fn history(seed: u64, shape: Shape) -> History {
        let mut clients = Clients {
            random: fastrand::Rng::with_seed(seed),
            shape,
            state: empty_store(seed),
            now_ms: 1,
            open: vec![None; shape.processes],
            lost: Vec::new(),
            number: 0,
            watched: 0,
            recorder: Recorder::new(None, true).unwrap(),
        };
        clients.recorder.note_protocol(clients.state.version());
        for _ in 0..shape.steps {
            clients.step();
        }
        clients.recorder.finish().unwrap().unwrap()
    }

    fn step(&mut self) {
        let most = if self.random.u8(0..50) == 0 { 40_000 } else { 3 };
        self.now_ms += self.random.u64(0..=most);
        let process = self.random.usize(0..self.shape.processes);
        let now = Time(self.now_ms * MILLI);
        match self.open[process].take() {
            None => {
                let op = self.draw();
                self.recorder.invoke(process, &op, now).unwrap();
                self.open[process] = Some((op, None));
            }
            Some((op, None)) if self.random.u8(0..12) == 0 => {
                let cause = synod_client::Cause::ConnectionLost;
                let why = String::new();
                self.recorder.end(process, &Ended::Unknown { cause, why }, now).unwrap();
                if let RequestOp::Write(op) = op {
                    self.lost.push(op);
                }
            }
            Some((op, None)) => {
                let done = match &op {
                    RequestOp::Write(op) => self.write(op.clone()),
                    op => read(&self.state, op, self.now_ms),
                };
                self.open[process] = Some((op, Some(done)));
            }
            Some((_, Some(done))) => {
                let ended = Ended::Done(Served::Done(done));
                self.recorder.end(process, &ended, now).unwrap();
            }
        }
        if self.shape.has_all && self.random.u8(0..8) == 0 {
            self.watch(now);
        }
        if !self.lost.is_empty() && self.random.u8(0..6) == 0 {
            let lost = self.lost.swap_remove(self.random.usize(0..self.lost.len()));
            if self.random.bool() {
                self.write(lost);
            }
        }
    }

    /// A process that watches all keys receives what it does not know.
    fn watch(&mut self, now: Time) {
        let after = self.watched;
        let range = Range::default();
        let changes = self.state.changes_after(after).unwrap().map(|change| KeyChange {
            revision: change.revision(),
            key: Bytes::copy_from_slice(change.key()),
            value: change.to_bytes(),
        });
        let list = KeyChanges {
            revision: self.state.revision(),
            age_ms: 0,
            changes: changes.collect(),
            ..KeyChanges::default()
        };
        let process = self.shape.processes;
        self.watched = list.revision;
        self.recorder.invoke(process, &RequestOp::Watch { range, after }, now).unwrap();
        self.recorder.end(process, &Ended::Done(Served::Changes(list)), now).unwrap();
    }

    /// Runs a write in a slot of its own.
    fn write(&mut self, op: Op) -> Done {
        self.number += 1;
        write(&mut self.state, op, self.number, self.now_ms)
    }

    fn key(&mut self) -> Bytes {
        Bytes::from(format!("k{}", self.random.usize(0..self.shape.keys)))
    }

    fn value(&mut self) -> Bytes {
        Bytes::from(self.random.u8(0..5).to_string())
    }

    fn draw(&mut self) -> RequestOp {
        let key = self.key();
        let value = self.value();
        let want_previous = false;
        let most = if self.shape.has_all { 10 } else { 6 };
        RequestOp::Write(match self.random.u8(0..most) {
            0 | 1 => return RequestOp::Get { key },
            2 => Op::Del { key, want_previous },
            3 => Op::Put { key, value, if_absent: self.random.bool(), want_previous },
            4 => Op::Put { key, value, if_absent: false, want_previous },
            5 => Op::Cas { key, expect: Expect::Value(self.value()), value, want_previous },
            6 => return RequestOp::Query(self.query()),
            7 if Capability::PrefixDeletes.is_in(self.state.version()) => {
                Op::DelPrefix { prefix: key.slice(..self.random.usize(0..=key.len())) }
            }
            _ => Op::Txn(Box::new(self.txn())),
        })
    }

    fn query(&mut self) -> Query {
        let start = self.key();
        let end = self.key();
        let range = Range {
            start,
            end: if self.random.bool() { end } else { Bytes::new() },
            limit: self.random.u32(0..4),
            content: [RangeContent::Values, RangeContent::Keys, RangeContent::Count][self.random.usize(0..3)],
            reverse: self.random.bool(),
            reports_emptied: false,
        };
        match self.random.u8(0..4) {
            0 => Query::Keys(vec![self.key(), self.key()]),
            1 => Query::Changes { range, after: self.state.revision().saturating_sub(self.random.u64(0..4)) },
            _ => Query::Range(range),
        }
    }

    fn txn(&mut self) -> Txn {
        let conditions = (0..self.random.usize(0..3)).map(|_| {
            let test = match self.random.u8(0..4) {
                0 => Test::Absent,
                1 => Test::Exists,
                2 => Test::Value(self.value()),
                _ => Test::Version(self.state.revision()),
            };
            Condition { key: self.key(), test }
        });
        Txn { conditions: conditions.collect(), then: self.actions(), otherwise: self.actions(), is_divisible: false }
    }

    fn actions(&mut self) -> Vec<Action> {
        (0..self.random.usize(0..4)).map(|_| self.action()).collect()
    }

    fn action(&mut self) -> Action {
        let key = self.key();
        let value = self.value();
        let ttl = match self.random.u8(0..6) {
            0 => Ttl::After(30_000),
            1 => Ttl::Keep,
            2 => Ttl::At(self.random.u64(0..100_000)),
            _ => Ttl::Never,
        };
        match self.random.u8(0..9) {
            0 => Action::Get { key },
            1 => Action::Del { key },
            2 => Action::Expire { key, ttl },
            3 => Action::Add { key, by: self.random.i64(-2..3) },
            4 => Action::AddDecimal { key, by: value },
            5 => Action::Append { key, suffix: value },
            6 => Action::SetRange { key, offset: 1, part: value },
            _ => Action::Put { key, value, ttl },
        }
    }
}

fn write(state: &mut State, mut op: Op, number: u64, now_ms: u64) -> Done {
    op.translate_version_zero(); // as a node does before it proposes
    let command =
        Command { writer: Writer::Client { id: 7, valid_until: LogTime(now_ms + 5_000) }, number, low: number, op };
    let content = EntryContent::Commands { unix_ms: Some(now_ms), commands: vec![command] };
    let mut applied = Vec::new();
    state.apply_entry(state.applied().next(), LogTime(now_ms), &content, &mut applied);
    match applied.remove(0) {
        Applied::Done(done) => done,
        Applied::Refused(refusal) => panic!("{refusal:?}"),
    }
}

fn read(state: &State, op: &RequestOp, now_ms: u64) -> Done {
    match op {
        RequestOp::Get { key } => state.done(state.get(key).map_or(Answer::NotFound, Answer::Found)),
        RequestOp::Query(query) => state.done(Answer::Page(state.query(query, LogTime(now_ms)).into())),
        other => panic!("{other:?}"),
    }
}

fn outcome(history: &History) -> Outcome {
    replay(history, &|| false).0
}

pub(super) fn text(history: &History) -> String {
    let lines = history.operations.iter().enumerate().map(|(at, operation)| {
        let Operation { function, key, argument, invoked, end, .. } = operation;
        let end = match end {
            End::Ok { value, time, place } => format!("{value} at {time}, {place:?}"),
            other => format!("{other:?}"),
        };
        format!("{at}: {} {key} {argument} at {invoked}: {end}\n", function.name())
    });
    lines.collect()
}

/// Changes an answer, or what is known of an operation.
fn break_one(history: &mut History, random: &mut fastrand::Rng) {
    let count = history.operations.len();
    let one = random.usize(0..count);
    let other = random.usize(0..count);
    let donor = history.operations[other].clone();
    let operation = &mut history.operations[one];
    match random.u8(0..4) {
        0 => operation.end = End::Fail,
        1 => {
            operation.argument = if donor.function == operation.function {
                donor.argument
            } else {
                return;
            }
        }
        _ => {
            let End::Ok { value, place, .. } = &mut operation.end else {
                return;
            };
            let End::Ok { value: another, place: elsewhere, .. } = donor.end else {
                return;
            };
            if random.bool() && donor.function == operation.function {
                *value = another;
            } else {
                *place = elsewhere;
            }
        }
    }
}

#[test]
fn a_correct_store_passes_whatever_its_clients_do() {
    for seed in 0..400 {
        let shape = Shape {
            steps: 60 + seed as usize,
            processes: 1 + seed as usize % 7,
            keys: 1 + seed as usize % 4,
            has_all: seed % 4 != 0,
        };
        let history = Clients::history(seed, shape);
        let found = outcome(&history);
        assert_eq!(found, Outcome::Explained, "seed {seed}\n{}", text(&history));
    }
}

/// One client deletes a large prefix twice, writes some of its keys in between, and watches all of it.
fn history_of_large_deletes() -> History {
    let mut state = empty_store(3);
    let mut recorder = Recorder::new(None, true).unwrap();
    let puts =
        |first: usize| Txn::default().then((first..first + 1_000).map(|key| Action::put(format!("k{key}"), "1")));
    let delete = |prefix: &'static str| RequestOp::Write(Op::DelPrefix { prefix: prefix.into() });

    let mut ops = Vec::from_iter([0, 1_000, 2_000].map(|first| RequestOp::Write(Op::Txn(Box::new(puts(first))))));
    ops.extend([delete("k"), RequestOp::Get { key: "k999".into() }]);
    ops.extend([RequestOp::Write(Op::Txn(Box::new(puts(2_000)))), delete("k2"), delete("k")]);
    for (number, op) in (1..).zip(&ops) {
        let done = match op {
            RequestOp::Write(op) => write(&mut state, op.clone(), number, number),
            op => read(&state, op, number),
        };
        recorder.invoke(0, op, Time(number * MILLI)).unwrap();
        recorder.end(0, &Ended::Done(Served::Done(done)), Time(number * MILLI + 1)).unwrap();
    }

    let changes = state.changes_after(0).unwrap().map(|change| KeyChange {
        revision: change.revision(),
        key: Bytes::copy_from_slice(change.key()),
        value: change.to_bytes(),
    });
    let list = KeyChanges { revision: state.revision(), changes: changes.collect(), ..KeyChanges::default() };
    recorder.invoke(0, &RequestOp::Watch { range: Range::default(), after: 0 }, Time(20 * MILLI)).unwrap();
    recorder.end(0, &Ended::Done(Served::Changes(list)), Time(21 * MILLI)).unwrap();
    recorder.finish().unwrap().unwrap()
}

#[test]
fn large_prefix_delete_must_be_one_point() {
    let history = history_of_large_deletes();
    assert_eq!(outcome(&history), Outcome::Explained);

    let with_result = |operation: usize, result: Value| {
        let mut history = history.clone();
        let End::Ok { value, .. } = &mut history.operations[operation].end else { panic!("it was done") };
        *value = result;
        outcome(&history)
    };
    // A wrong count, a key that outlives the delete, and a key that is deleted twice.
    for (operation, result) in [(3, json!(2_999)), (4, json!("1")), (7, json!(1))] {
        assert!(matches!(with_result(operation, result), Outcome::Contradiction(_)), "operation {operation}");
    }
}

#[test]
fn what_the_replay_passes_the_search_passes() {
    let mut passed = 0;
    let mut found = 0;
    for seed in 0..3_000 {
        let shape = Shape { steps: 90, processes: 4, keys: 2, has_all: false };
        let mut random = fastrand::Rng::with_seed(seed);
        let mut history = Clients::history(seed, shape);
        for _ in 0..seed % 6 {
            break_one(&mut history, &mut random);
        }
        let is_explained = outcome(&history) == Outcome::Explained;
        let searched = check_by(Method::Search, &history, Duration::from_secs(20));
        match searched {
            Verdict::Linearizable(_) => passed += u64::from(is_explained),
            Verdict::Violation(_, violation) => {
                assert!(!is_explained, "seed {seed}: {violation}\n{}", text(&history));
                found += 1;
            }
            Verdict::Undecided(..) => panic!("seed {seed}: undecided"),
        }
    }
    assert!(passed > 1_000 && found > 300, "{passed} passed, {found} found");
}

/// Whether the store could have given all answers, in any order that real time allows.
fn could_have_happened(history: &History, state: &State, left: &[usize], number: u64) -> bool {
    let ends = |index: &usize| match history.operations[*index].end {
        End::Ok { time, .. } => Some(time),
        End::Fail | End::Unknown => None,
    };
    let Some(earliest) = left.iter().filter_map(ends).min() else {
        return true;
    };
    left.iter().any(|index| {
        let operation = &history.operations[*index];
        if operation.invoked > earliest {
            return false;
        }
        let mut after = state.clone();
        let answer = run(operation, &mut after, number);
        let is_right = match &operation.end {
            End::Ok { value, .. } => without_versions(value.clone()) == without_versions(answer),
            End::Fail | End::Unknown => true,
        };
        let rest: Vec<usize> = left.iter().copied().filter(|other| other != index).collect();
        is_right && could_have_happened(history, &after, &rest, number + 1)
    })
}

/// Runs a recorded operation, and records it again.
fn run(operation: &Operation, state: &mut State, number: u64) -> Value {
    let op = match operation.function {
        Function::Txn => RequestOp::Write(Op::Txn(Box::new(forms::txn(&operation.argument).unwrap()))),
        Function::DeletePrefix => {
            RequestOp::Write(Op::DelPrefix { prefix: forms::bytes_of(&operation.argument).unwrap() })
        }
        Function::Range => RequestOp::Query(forms::query(&operation.argument).unwrap()),
        other => panic!("{other:?}"),
    };
    let done = match &op {
        RequestOp::Write(op) => write(state, op.clone(), number, 1),
        op => read(state, op, 1),
    };
    match &done.answer {
        Answer::Txn(answer) => forms::of_txn_answer(answer),
        Answer::Deleted { keys } => json!(keys),
        Answer::Page(page) => forms::of_page(page),
        other => panic!("{other:?}"),
    }
}

/// In another order, the same operations have other versions.
fn without_versions(mut value: Value) -> Value {
    match &mut value {
        Value::Object(object) => {
            object.remove("version");
            for value in object.values_mut() {
                *value = without_versions(value.take());
            }
        }
        Value::Array(items) => {
            for value in items.iter_mut() {
                *value = without_versions(value.take());
            }
        }
        _ => {}
    }
    value
}

#[test]
fn what_the_replay_passes_the_store_could_have_answered() {
    let mut passed = 0;
    let mut found = 0;
    for seed in 0..1_500 {
        let shape = Shape { steps: 21, processes: 3, keys: 2, has_all: true };
        let mut random = fastrand::Rng::with_seed(seed);
        let mut history = Clients::history(seed, shape);
        // Versions and times mean something else in each order.
        history.operations.retain(|operation| {
            let argument = operation.argument.to_string();
            let words = ["version", "after", "ttl", "unix"];
            !operation.function.has_key() && !words.iter().any(|word| argument.contains(word))
        });
        if history.operations.is_empty() {
            continue;
        }
        break_one(&mut history, &mut random);
        if outcome(&history) != Outcome::Explained {
            found += 1;
            continue;
        }
        // The parts of an unknown transaction may count as operations of their own. If it has several conditions, the
        // replay does not know which one did not hold.
        let is_loose = |operation: &Operation| {
            let txn = forms::txn(&operation.argument);
            let has_conditions = txn.is_some_and(|txn| txn.conditions.len() > 1);
            operation.end == End::Unknown && (has_conditions || pins::is_on_several_keys(&steps::attempt(operation)))
        };
        if history.operations.iter().any(is_loose) {
            continue;
        }
        passed += 1;
        let all: Vec<usize> =
            (0..history.operations.len()).filter(|at| history.operations[*at].end != End::Fail).collect();
        let is_possible = could_have_happened(&history, &empty_store(seed), &all, 1);
        assert!(is_possible, "seed {seed}\n{}", text(&history));
    }
    assert!(passed > 300 && found > 300, "{passed} passed, {found} found");
}

fn read_lines(lines: &str) -> History {
    history::read(lines.trim().as_bytes()).unwrap()
}

/// A history of operations that end at once, from their arguments and ends.
fn done_in_turn(operations: &[(&str, Value, Value, (u64, u64))]) -> History {
    let mut lines = String::new();
    for (at, (function, argument, answer, (slot, revision))) in operations.iter().enumerate() {
        let invoke =
            json!({"process": at, "type": "invoke", "f": function, "key": "a", "value": argument, "time": at * 10});
        lines += &format!("{invoke}\n");
        if *slot > 0 {
            let mut ok = json!({"process": at, "type": "ok", "f": function, "key": "a", "value": answer});
            ok["time"] = json!(at * 10 + 5);
            ok["slot"] = json!(slot);
            ok["revision"] = json!(revision);
            lines += &format!("{ok}\n");
        }
    }
    read_lines(&lines)
}

fn why(history: &History) -> String {
    match outcome(history) {
        Outcome::Contradiction(found) => found.why,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_wrong_order_is_named() {
    let put = |value: &str, place| ("put", json!(value), Value::Null, place);
    for (operations, expected) in [
        (vec![put("1", (2, 2)), put("2", (1, 1))], "began when it had ended"),
        (vec![put("1", (1, 1)), put("2", (2, 1))], "the same revision"),
        (vec![put("1", (1, 5)), put("2", (2, 4))], "the revision decreases"),
        (
            vec![put("1", (1, 1)), ("get", Value::Null, json!("2"), (1, 1))],
            "the key holds \"1\" of version 1 before the operation of slot 1 and revision 1",
        ),
    ] {
        let why = why(&done_in_turn(&operations));
        assert!(why.contains(expected), "{why}");
    }
}

#[test]
fn a_watch_reports_exactly_the_changes_of_the_order() {
    let put = |value: &str, revision| ("put", json!(value), Value::Null, (revision, revision));
    let watch = |after: u64, upto: u64, changes: &[(u64, &str)]| {
        let change = |(revision, value): &(u64, &str)| json!({"revision": revision, "key": "a", "value": value});
        let changes = Value::from_iter(changes.iter().map(change));
        let list = json!({"revision": upto, "changes": changes});
        ("watch", json!({"start": "", "after": after}), list, (9, 9))
    };
    let told = |lists: &[(&str, Value, Value, (u64, u64))]| {
        let puts = vec![put("1", 1), put("2", 2), put("3", 3)];
        outcome(&done_in_turn(&[puts, lists.to_vec()].concat()))
    };
    let right = [watch(0, 2, &[(1, "1"), (2, "2")]), watch(2, 3, &[(3, "3")]), watch(3, 7, &[])];
    assert_eq!(told(&right), Outcome::Explained);
    for (wrong, expected) in [
        (watch(0, 3, &[(1, "1"), (3, "3")]), "leaves out the change of \"a\" at revision 2"),
        (watch(1, 3, &[(1, "1"), (2, "2"), (3, "3")]), "at revision 1 out of order"),
        (watch(0, 2, &[(2, "2"), (1, "1")]), "at revision 1 out of order"),
        (watch(1, 2, &[(2, "9")]), "the key holds \"2\" of version 2"),
        (watch(3, 5, &[(4, "4")]), "the key holds \"3\" of version 3"),
    ] {
        let Outcome::Contradiction(found) = told(&[wrong]) else { panic!("{expected}") };
        assert!(found.why.contains(expected), "{} instead of {expected}", found.why);
    }
    let early = [watch(0, 1, &[(1, "1")]), put("1", 1)];
    assert!(why(&done_in_turn(&early)).contains("began when it had ended"));
}

#[test]
fn a_transaction_that_ran_in_part_is_found_though_its_outcome_is_unknown() {
    let both = json!({ "then": [{ "f": "put", "key": "a", "value": "1" }, { "f": "put", "key": "b", "value": "1" }] });
    let read = json!({ "keys": ["a", "b"] });
    let entry = |key| json!({ "key": key, "value": "1", "version": 1 });
    let seen = |entries: Value| {
        let count = entries.as_array().map_or(0, Vec::len);
        ("range", read.clone(), json!({ "entries": entries, "count": count }), (1, 1))
    };
    let unknown = ("txn", both, Value::Null, (0, 0));
    let whole = done_in_turn(&[unknown.clone(), seen(json!([entry("a"), entry("b")]))]);
    assert_eq!(outcome(&whole), Outcome::Explained);
    let torn = done_in_turn(&[unknown, seen(json!([entry("a")]))]);
    assert!(why(&torn).contains("the key holds \"1\" of version 1"), "{}", why(&torn));
}

#[test]
fn hundreds_of_unknown_writes_cost_little_and_thousands_leave_the_key_undecided() {
    let history = |unknown: u64| {
        let mut operations: Vec<_> =
            (0..unknown).map(|number| ("put", json!(number.to_string()), Value::Null, (0, 0))).collect();
        for turn in 1..50 {
            let value = json!((turn * 7 % unknown).to_string());
            operations.push(("get", Value::Null, value, (turn, turn)));
        }
        done_in_turn(&operations)
    };
    assert_eq!(outcome(&history(400)), Outcome::Explained);
    assert_eq!(outcome(&history(3_000)), Outcome::Undecided(vec![Bytes::from_static(b"a")]));
}

#[test]
fn a_key_expires_no_earlier_than_its_time_to_live_says() {
    let put = json!({ "then": [{ "f": "put", "key": "a", "value": "1", "ttl_ms": 60_000 }] });
    let history = |protocol: u16, seconds: u64| {
        let begun = seconds * 1_000 * MILLI;
        read_lines(&format!(
            r#"{{"process":0,"type":"invoke","f":"txn","value":{put},"time":0,"protocol":{protocol}}}
{{"process":0,"type":"ok","f":"txn","value":{{"held":true,"answers":["done"]}},"time":1,"slot":1,"revision":1}}
{{"process":0,"type":"invoke","f":"get","key":"a","value":null,"time":{begun}}}
{{"process":0,"type":"ok","f":"get","key":"a","value":null,"time":{begun},"slot":2,"revision":2}}"#
        ))
    };
    // A tenth is left for the rates of clocks, and before version 3 another ten seconds.
    for (protocol, seconds) in [(2, 44), (3, 54)] {
        assert!(why(&history(protocol, seconds - 1)).contains("the key holds \"1\""));
        assert_eq!(outcome(&history(protocol, seconds)), Outcome::Explained);
    }
}
