//! Histories with leases: written by hand, and recorded at the store itself.

use super::*;
use crate::history;
use crate::plan::Ended;
use crate::record::Recorder;
use serde_json::{Value, json};
use std::time::Duration;
use synod_command::parse_line;
use synod_engine::kv::State;
use synod_paxos::LogTime;
use synod_paxos::time::Time;
use synod_proto::kv::{
    Action, Answer, Applied, Command, Comparison, EntryContent, KeyChange, KeyChanges, LeaseQuery, Op, Range, Ttl, Txn,
    Writer,
};
use synod_proto::versions::Capability;
use synod_proto::wire::{RequestOp, Served};

const MILLI: u64 = 1_000_000;
const WHOLE: u16 = Capability::WholeTransactions.version();

/// A lease of ten seconds with the keys `a` and `b`.
const BEGINNING: &str = r#"
    0 1 0 | lease grant 10s --id L | "done"
    0 2 1 | put a 1 --lease L      | "done"
    0 3 2 | put b 1 --lease L      | "done"
"#;

/// Replays [`BEGINNING`] and further lines of the form `SECOND SLOT REVISION | COMMAND | ANSWER`. Slot 0 stands for an
/// unknown outcome. The answer of a `get` or `lease keys` is the keys found, and that of a watch is its deletions.
fn outcome(lines: &str) -> Outcome {
    replay(&history_of(lines), &|| false).0
}

fn history_of(lines: &str) -> History {
    let mut text = String::new();
    let lines = BEGINNING.lines().chain(lines.lines());
    for (process, line) in lines.filter(|line| !line.trim().is_empty()).enumerate() {
        let [place, command, answer] = line.split('|').map(str::trim).collect::<Vec<_>>()[..] else { panic!("{line}") };
        let place: Vec<u64> = place.split(' ').map(|number| number.parse().unwrap()).collect();
        let time = place[0] * 1_000 * MILLI;
        let slot = place[1];
        let revision = place[2];
        let answers: Vec<Value> = serde_json::from_str(&format!("[{answer}]")).unwrap();
        let (function, argument, result) = match parse_line(command).unwrap().into_request_op().unwrap() {
            RequestOp::Write(Op::Txn(txn)) => ("txn", forms::of_txn(&txn), json!({ "held": true, "answers": answers })),
            RequestOp::Query(query @ Query::Leases(LeaseQuery::Range(_))) => {
                let lease = |keys| json!({ "id": "L", "ttl_ms": 10_000, "remaining_ms": 1, "key_count": keys });
                let leases = Value::from_iter(answers.iter().map(lease));
                ("range", forms::of_query(&query), json!({ "leases": leases, "count": answers.len() }))
            }
            RequestOp::Query(query) => {
                let entry = |key| json!({ "key": key, "value": "1", "ttl_ms": 1 });
                let entries = Value::from_iter(answers.iter().map(entry));
                ("range", forms::of_query(&query), json!({ "entries": entries, "count": answers.len() }))
            }
            RequestOp::Watch { range, after } => {
                let changes = answers.iter().map(|change| json!({ "key": change[0], "revision": change[1] }));
                let list = json!({ "revision": revision, "changes": Value::from_iter(changes) });
                ("watch", forms::of_query(&Query::Changes { range, after }), list)
            }
            other => panic!("{other:?}"),
        };
        let mut event = json!({ "process": process, "type": "invoke", "f": function, "value": argument, "time": time });
        text += &format!("{event}\n");
        if slot > 0 {
            event["type"] = json!("ok");
            event["value"] = result;
            event["slot"] = json!(slot);
            event["revision"] = json!(revision);
            text += &format!("{event}\n");
        }
    }
    history::read(text.as_bytes()).unwrap()
}

#[test]
fn failed_write_must_leave_nothing_from_version_8_on() {
    let text = r#"1 4 3 | txn put t x | "done""#;
    let rolled_back = r#"2 5 3 | txn del a; incr t | {"failed": "rolled_back"}, {"failed": "not_a_number"}"#;
    // Each case says whether it is possible before version 8, and from then on.
    for (lines, is_possible) in [
        (format!("{rolled_back}\n3 5 3 | get a b | \"a\", \"b\""), [true, true]),
        (format!("{rolled_back}\n3 5 3 | get a b | \"b\""), [false, false]),
        (rolled_back.replace("incr t", "incr b"), [false, false]),
        (rolled_back.replace("not_a_number", "rolled_back"), [false, false]),
        (r#"2 5 4 | txn del a; incr t | "done", {"failed": "not_a_number"}"#.into(), [true, false]),
        ("2 0 0 | txn del a; put a x; incr a; del a |\n3 5 4 | get a b | \"b\"".into(), [true, false]),
    ] {
        let outcomes = [None, Some(0)].map(|whole_txns_from| {
            let history = History { whole_txns_from, ..history_of(&format!("{text}\n{lines}")) };
            replay(&history, &|| false).0 == Outcome::Explained
        });
        assert_eq!(outcomes, is_possible, "{lines}");
    }
}

#[test]
fn failed_renewal_must_leave_nothing_from_version_9_on() {
    let gone = r#"{"failed": "no_lease"}"#;
    // Each case says whether it is possible before version 9, and from then on.
    for (line, is_possible) in [
        (format!(r#"1 4 2 | txn lease keep-alive M; del a | {gone}, {{"failed": "rolled_back"}}"#), [true, true]),
        (format!(r#"1 4 3 | txn lease keep-alive M; del a | {gone}, "done""#), [true, false]),
        (format!(r#"1 4 2 | txn lease keep-alive M; lease keep-alive L | {gone}, {{"number": 10000}}"#), [true, true]),
    ] {
        let outcomes = [None, Some(0)].map(|strict_txns_from| {
            let history = History { strict_txns_from, ..history_of(&line) };
            replay(&history, &|| false).0 == Outcome::Explained
        });
        assert_eq!(outcomes, is_possible, "{line}");
    }
}

#[test]
fn a_lease_may_end_when_it_is_due_or_revoked() {
    for lines in [
        r#" 8 4 2 | get a b | "a", "b"
            9 5 3 | get a b |
            9 6 3 | lease keep-alive L | {"failed": "no_lease"}
            9 6 3 | watch --prefix '' --from 2 | ["a", 3], ["b", 3]"#,
        r#" 8 4 2 | lease keep-alive L | {"number": 10000}
           30 4 2 | lease show L | 2
           30 4 2 | lease keys L | "a", "b"
           31 5 3 | lease keys L |
           31 5 3 | lease show L |"#,
        r#" 1 4 3 | lease revoke L | {"number": 2}
            1 4 3 | watch b --from 2 | ["b", 3]
            2 5 3 | lease grant 10s --id L | "done"
            2 5 3 | get a b |"#,
        r#" 1 0 0 | lease revoke L |
            2 4 2 | get a b | "a", "b"
            3 5 3 | get a b |"#,
        // A key leaves its lease by another TTL, or by a delete whose outcome is unknown.
        r#" 1 4 3 | expire a 1h | "done"
            2 5 4 | lease revoke L | {"number": 1}
            3 5 4 | get a b | "a""#,
        r#" 1 0 0 | txn del a |
            2 4 3 | get a b | "b""#,
        // These share a slot and a revision, so the order of their lines says nothing.
        r#" 1 4 2 | lease revoke M | {"number": 0}
            1 4 2 | lease keep-alive M | {"failed": "no_lease"}
            1 4 2 | lease keep-alive M | {"number": 1000}
            1 4 2 | lease grant 1s --id M | "done""#,
    ] {
        assert_eq!(outcome(lines), Outcome::Explained, "{lines}");
    }
}

fn assert_rejected(cause: &str, histories: &[&str]) {
    for lines in histories {
        match outcome(lines) {
            Outcome::Contradiction(found) => assert!(found.why.contains(cause), "{}\n{lines}", found.why),
            other => panic!("{other:?}\n{lines}"),
        }
    }
}

#[test]
fn a_lease_that_ends_early_is_rejected() {
    let histories = [
        r#"8 4 3 | get a b |"#,
        r#"8 4 3 | lease keep-alive L | {"failed": "no_lease"}"#,
        r#"8 4 3 | lease show L |"#,
        r#"8 4 3 | lease keys L |"#,
        r#"8 4 3 | lease grant 1s --id L | "done""#,
        r#"8 4 3 | watch a --from 2 | ["a", 3]"#,
        r#" 8 4 2 | lease keep-alive L | {"number": 10000}
           16 5 3 | get a b |"#,
    ];
    assert_rejected("\"L\" has ended early", &histories);
}

#[test]
fn a_lease_that_is_used_after_its_end_is_rejected() {
    let histories = [
        r#"20 4 3 | get a b |
           21 5 3 | lease keep-alive L | {"number": 10000}"#,
        r#" 1 4 3 | lease revoke L | {"number": 2}
            2 5 3 | lease keep-alive L | {"number": 10000}"#,
        r#"20 4 3 | lease keep-alive L | {"failed": "no_lease"}
           21 5 4 | put c 1 --lease L | "done""#,
        r#"20 4 3 | txn lease keep-alive L; get a | {"number": 10000}, "absent""#,
        r#"20 4 3 | get a b |
           21 5 3 | txn if L alive |"#,
        r#" 1 4 2 | lease keep-alive M | {"number": 10000}"#,
    ];
    assert_rejected("exists after its end", &histories);
}

#[test]
fn keys_that_do_not_end_together_are_rejected() {
    let survivors = [
        r#"20 4 3 | get a b | "a""#,
        r#"20 4 3 | get a b | "b""#,
        r#"20 4 3 | get a c |
           21 4 3 | get b c | "b""#,
        r#" 1 4 3 | lease revoke L | {"number": 2}
            2 4 3 | get b c | "b""#,
        r#" 1 0 0 | lease revoke L |
            2 4 3 | get a b | "b""#,
    ];
    assert_rejected("since its lease \"L\" has ended", &survivors);
    let split = [
        r#"20 4 4 | watch --prefix '' --from 2 | ["a", 3], ["b", 4]"#,
        r#"20 4 4 | watch --prefix '' --from 2 | ["a", 3]"#,
        r#"20 4 4 | watch a --from 2 | ["a", 3]
           20 4 4 | watch b --from 2 | ["b", 4]"#,
        r#" 1 4 3 | lease revoke L | {"number": 2}
            2 5 4 | watch b --from 2 | ["b", 4]"#,
    ];
    assert_rejected("in one revision", &split);
    let miscounted = [r#"1 4 3 | lease revoke L | {"number": 1}"#, "1 4 2 | lease show L | 1"];
    assert_rejected("has 1 keys instead of 2", &miscounted);
    assert_rejected("has other keys", &[r#"1 4 2 | lease keys L | "a""#]);
}

#[test]
fn a_numeric_condition_is_compared_with_the_value() {
    let holds = |condition| outcome(&format!("1 4 2 | txn if {condition} |")) == Outcome::Explained;
    assert!(holds("a > 0") && holds("a <= 1") && holds("absent >= 0"));
    assert!(!holds("a > 1") && !holds("a != 1") && !holds("absent > 0"));
}

/// Random clients of the store, several of whose writes share each slot.
struct Clients {
    random: fastrand::Rng,
    state: State,
    now_ms: u64,
    recorder: Recorder,
    /// Writes that no client waits for any more. They may still run.
    lost: Vec<Txn>,
    writes: u64,
    grants: u64,
    /// Whether an id may be granted more than once.
    reuses_ids: bool,
    watched: u64,
}

impl Clients {
    fn history(seed: u64) -> History {
        let mut clients = Clients {
            random: fastrand::Rng::with_seed(seed),
            state: State::new(),
            now_ms: 1,
            recorder: Recorder::new(None, true).unwrap(),
            lost: Vec::new(),
            writes: 0,
            grants: 0,
            reuses_ids: seed.is_multiple_of(3),
            watched: 0,
        };
        // Every second store rolls transactions back.
        let version = if seed % 2 == 1 { WHOLE } else { 3 };
        clients.recorder.note_protocol(version);
        clients.apply(&EntryContent::Version(version, None));
        for _ in 0..25 {
            clients.write();
            clients.read();
            clients.now_ms += if clients.random.u8(0..5) == 0 { 700 } else { 2 };
        }
        clients.recorder.finish().unwrap().unwrap()
    }

    fn apply(&mut self, content: &EntryContent) -> Vec<Applied> {
        let mut applied = Vec::new();
        let slot = self.state.applied().next();
        self.state.apply_entry(slot, LogTime(self.now_ms), content, &mut applied);
        applied
    }

    fn write(&mut self) {
        let mut txns = Vec::new();
        let called = Time(self.now_ms * MILLI);
        for process in 0..self.random.usize(0..4) {
            let txn = self.txn();
            let op = RequestOp::Write(Op::Txn(Box::new(txn.clone())));
            self.recorder.invoke(process, &op, called).unwrap();
            if self.random.u8(0..12) == 0 {
                let cause = synod_client::Cause::ConnectionLost;
                let why = String::new();
                self.recorder.end(process, &Ended::Unknown { cause, why }, called).unwrap();
                self.lost.push(txn);
            } else {
                txns.push((Some(process), txn));
            }
        }
        if self.random.bool() {
            txns.extend(self.lost.pop().map(|txn| (None, txn)));
        }
        self.random.shuffle(&mut txns);
        let commands = txns.iter().map(|(_, txn)| {
            self.writes += 1;
            let id = self.writes.into();
            let valid_until = LogTime(self.now_ms + 5_000);
            Command {
                writer: Writer::Client { id, valid_until },
                number: 1,
                low: 1,
                op: Op::Txn(Box::new(txn.clone())),
            }
        });
        let commands = commands.collect();
        let unix_ms = Some(self.now_ms);
        let applied = self.apply(&EntryContent::Commands { unix_ms, commands });
        self.now_ms += 1;
        for ((process, _), applied) in txns.into_iter().zip(applied) {
            let Applied::Done(done) = applied else { panic!("{applied:?}") };
            if let Some(process) = process {
                let ended = Ended::Done(Served::Done(done));
                self.recorder.end(process, &ended, Time(self.now_ms * MILLI)).unwrap();
            }
        }
    }

    fn read(&mut self) {
        let query = match self.random.u8(0..6) {
            0 => Query::Range(Range::default()),
            1 => Query::Keys(vec![self.key()]),
            2 => LeaseQuery::Range(Range::default()).into(),
            3 => LeaseQuery::keys(self.lease()).into(),
            4 => return self.watch(),
            _ => return,
        };
        let page = self.state.query(&query, self.state.log_time());
        let done = self.state.done(Answer::Page(page.into()));
        self.record(&RequestOp::Query(query), Served::Done(done));
    }

    fn watch(&mut self) {
        let after = self.watched;
        let range = Range::default();
        let changes = self.state.changes_after(after).unwrap().map(|change| KeyChange {
            revision: change.revision(),
            key: Bytes::copy_from_slice(change.key()),
            value: change.to_bytes(),
        });
        self.watched = self.state.revision();
        let list =
            KeyChanges { revision: self.watched, age_ms: 0, changes: changes.collect(), ..KeyChanges::default() };
        self.record(&RequestOp::Watch { range, after }, Served::Changes(list));
    }

    fn record(&mut self, op: &RequestOp, served: Served) {
        let now = Time(self.now_ms * MILLI);
        self.recorder.invoke(0, op, now).unwrap();
        self.recorder.end(0, &Ended::Done(served), now).unwrap();
    }

    fn key(&mut self) -> Bytes {
        format!("k{}", self.random.u8(0..4)).into()
    }

    /// One of the newest leases, or the next one.
    fn lease(&mut self) -> Bytes {
        format!("l{}", (self.grants + 1).saturating_sub(self.random.u64(0..4))).into()
    }

    fn txn(&mut self) -> Txn {
        let conditions = (0..self.random.u8(0..5).saturating_sub(2)).map(|_| match self.random.u8(0..3) {
            0 => Condition::lease(self.lease()),
            1 => Condition::exists(self.key()),
            _ => Condition::number(self.key(), Comparison::ALL[self.random.usize(0..6)], 1),
        });
        let txn = Txn::when(conditions);
        let txn = txn.then((0..self.random.u8(1..4)).map(|_| self.action()));
        txn.otherwise((0..self.random.u8(0..2)).map(|_| self.action()))
    }

    fn action(&mut self) -> Action {
        let key = self.key();
        let lease = self.lease();
        let value = self.random.u8(0..4).to_string();
        match self.random.u8(0..16) {
            0 if self.reuses_ids => Action::grant(lease, Duration::from_secs(2)),
            0 | 1 => {
                self.grants += 1;
                Action::grant(format!("l{}", self.grants), Duration::from_secs(1))
            }
            2..=4 => Action::keep_alive(lease),
            5 => Action::revoke(lease),
            6..=9 => Action::put_with_lease(key, value, lease),
            10 => Action::attach(key, lease),
            11 => Action::incr(key, 1),
            12 => Action::del(key),
            13 => Action::put_with_ttl(key, value, [Ttl::Never, Ttl::Keep, Ttl::After(900)][self.random.usize(0..3)]),
            _ => Action::get(key),
        }
    }
}

#[test]
fn the_store_passes_whatever_its_clients_do_with_leases() {
    let mut revoked_keys = 0;
    for seed in 0..std::env::var("SEEDS").map_or(150, |seeds| seeds.parse().unwrap()) {
        let history = Clients::history(seed);
        let found = replay(&history, &|| false).0;
        assert_eq!(found, Outcome::Explained, "seed {seed}\n{}", tests::text(&history));
        let deeds = history.operations.iter().filter_map(|operation| steps::deed(operation, &history));
        let sightings = deeds.flat_map(|(deed, ..)| deed.sightings);
        revoked_keys +=
            sightings.filter(|sighting| matches!(sighting.event, steps::Event::Revoked { keys: 1.. })).count();
    }
    assert!(revoked_keys > 30, "only {revoked_keys} revokes have removed keys");
}
