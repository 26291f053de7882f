//! Transactions and TTLs, applied through the log of one client.

use crate::kv::command::SMALL_VALUE_BYTES_MAX;
use crate::kv::testing::{ClientLog, UNIX_MS, put, versioned};
use crate::kv::txn::{ANSWER_BYTES_MAX, Action, ActionAnswer, ActionError, Condition, Test, Ttl, Txn};
use crate::kv::{Expect, Op};
use bytes::Bytes;
use synod_paxos::LogTime;
use synod_proto::kv::command::Answer;

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn set(key: &str, value: &str, ttl: Ttl) -> Action {
    Action::Put { key: bytes(key), value: bytes(value), ttl }
}

fn get(key: &str) -> Action {
    Action::Get { key: bytes(key) }
}

fn del(key: &str) -> Action {
    Action::Del { key: bytes(key) }
}

fn expire(key: &str, ttl: Ttl) -> Action {
    Action::Expire { key: bytes(key), ttl }
}

fn add(key: &str, by: i64) -> Action {
    Action::Add { key: bytes(key), by }
}

fn append(key: &str, suffix: &str) -> Action {
    Action::Append { key: bytes(key), suffix: bytes(suffix) }
}

fn set_range(key: &str, offset: u32, part: &str) -> Action {
    Action::SetRange { key: bytes(key), offset, part: bytes(part) }
}

fn add_decimal(key: &str, by: &str) -> Action {
    Action::AddDecimal { key: bytes(key), by: bytes(by) }
}

fn found(value: &str, created: u64, version: u64, ttl_ms: Option<u64>) -> ActionAnswer {
    let value = versioned(value, created, version);
    ActionAnswer::Found { value, ttl_ms }
}

impl ClientLog {
    /// Runs these actions without a condition.
    fn run(&mut self, actions: Vec<Action>) -> Vec<ActionAnswer> {
        self.txn(vec![], actions, vec![]).1
    }

    fn txn(
        &mut self,
        conditions: Vec<Condition>,
        then: Vec<Action>,
        otherwise: Vec<Action>,
    ) -> (bool, Vec<ActionAnswer>) {
        let done = self.write(Op::Txn(Box::new(Txn { conditions, then, otherwise, is_divisible: false })));
        match done.answer {
            Answer::Txn(answer) => (answer.held, answer.answers),
            other => panic!("{other:?}"),
        }
    }

    fn value(&self, key: &str) -> Option<String> {
        let found = self.state.get(key.as_bytes())?;
        Some(String::from_utf8_lossy(&found.value).into_owned())
    }
}

#[test]
fn actions_run_in_order_with_one_revision_and_see_each_other() {
    let mut log = ClientLog::new();
    log.write(put("old", "1"));
    let answers = log.run(vec![
        get("new"),
        set("new", "a", Ttl::Never),
        get("new"),
        append("new", "b"),
        add("old", 41),
        get("old"),
        del("new"),
        del("new"),
        get("new"),
        set("new", "c", Ttl::Never),
    ]);
    let done = ActionAnswer::Done;
    let absent = ActionAnswer::Absent;
    let expected = [
        absent.clone(),
        done.clone(),
        found("a", 2, 2, None),
        ActionAnswer::Length(2),
        ActionAnswer::Number(42),
        found("42", 1, 2, None),
        done.clone(),
        absent.clone(),
        absent,
        done,
    ];
    assert_eq!(answers, expected);
    assert_eq!(log.state.revision(), 2);
    assert_eq!(log.state.get(b"new"), Some(versioned("c", 2, 2)));
    assert_eq!(log.state.get(b"old"), Some(versioned("42", 1, 2)));
    log.run(vec![get("old"), del("nothing")]);
    assert_eq!(log.state.revision(), 2, "nothing changed");
}

#[test]
fn the_other_list_runs_if_one_condition_does_not_hold() {
    let mut log = ClientLog::new();
    log.write(put("k", "v"));
    let condition = |key: &str, test| Condition { key: bytes(key), test };
    let table = [
        (vec![], true),
        (vec![condition("k", Test::Exists), condition("x", Test::Absent)], true),
        (vec![condition("k", Test::Exists), condition("x", Test::Exists)], false),
        (vec![condition("k", Test::Absent)], false),
        (vec![condition("k", Test::Value(bytes("v")))], true),
        (vec![condition("k", Test::Value(bytes("w")))], false),
        (vec![condition("x", Test::Value(bytes("")))], false),
        (vec![condition("k", Test::Version(1))], true),
        (vec![condition("k", Test::Version(2))], false),
        (vec![condition("x", Test::Version(0))], false),
    ];
    for (conditions, held) in table {
        let answer = log.txn(conditions.clone(), vec![get("x")], vec![get("k")]);
        let expected = if held { ActionAnswer::Absent } else { found("v", 1, 1, None) };
        assert_eq!(answer, (held, vec![expected]), "{conditions:?}");
    }
}

#[test]
fn an_action_that_fails_undoes_nothing() {
    let mut log = ClientLog::new();
    log.run(vec![
        set("word", "abc", Ttl::Never),
        set("padded", "007", Ttl::Never),
        set("most", &i64::MAX.to_string(), Ttl::Never),
    ]);
    let failed = ActionAnswer::Failed;
    let answers = log.run(vec![
        add("word", 1),
        add("padded", 1),
        add("most", 1),
        add_decimal("word", "1"),
        add_decimal("most", "x"),
        set_range("word", SMALL_VALUE_BYTES_MAX as u32, "d"),
        add("new", -2),
        add_decimal("new", "0.5"),
    ]);
    let expected = [
        failed(ActionError::NotANumber),
        failed(ActionError::NotANumber),
        failed(ActionError::Overflow),
        failed(ActionError::NotADecimal),
        failed(ActionError::NotADecimal),
        failed(ActionError::TooLarge),
        ActionAnswer::Number(-2),
        ActionAnswer::Decimal(bytes("-1.5")),
    ];
    assert_eq!(answers, expected);
    assert_eq!(log.value("word").as_deref(), Some("abc"));
    assert_eq!(log.value("new").as_deref(), Some("-1.5"));
}

#[test]
fn a_part_of_a_value_is_overwritten_and_a_gap_filled_with_zeros() {
    let mut log = ClientLog::new();
    let answers =
        log.run(vec![set_range("k", 0, ""), set_range("k", 2, "cd"), set_range("k", 1, "b"), set_range("k", 3, "DE")]);
    assert_eq!(answers, [0, 4, 4, 5].map(ActionAnswer::Length));
    assert_eq!(log.value("k").as_deref(), Some("\0bcDE"));
}

#[test]
fn an_answer_has_a_bound_and_a_value_beyond_it_is_left_out() {
    let mut log = ClientLog::new();
    let large = "v".repeat(SMALL_VALUE_BYTES_MAX - 1_000);
    log.write(put("a", &large));
    let answers = log.run(vec![get("a"), get("a"), get("a"), get("none")]);
    let is_found = |answer: &ActionAnswer| matches!(answer, ActionAnswer::Found { .. });
    assert!(is_found(&answers[0]));
    let sizes: usize = answers.iter().filter_map(ActionAnswer::carried).map(|value| value.value.len()).sum();
    assert!(sizes <= ANSWER_BYTES_MAX);
    assert_eq!(answers[2..], [ActionAnswer::Failed(ActionError::TooLarge), ActionAnswer::Absent]);
}

#[test]
fn each_write_says_what_becomes_of_the_time_to_live() {
    // write, remaining time to live of `k`, which had 1000 ms
    let cas = Op::Cas { key: bytes("k"), expect: Expect::Value(bytes("1")), value: bytes("2"), want_previous: false };
    let one = |action| Op::Txn(Box::new(Txn::of(action)));
    let table = [
        (put("k", "2"), None),
        (cas, None),
        (one(set("k", "2", Ttl::Never)), None),
        (one(set("k", "2", Ttl::Keep)), Some(900)),
        (one(set("k", "2", Ttl::After(50))), Some(50)),
        (one(set("k", "2", Ttl::At(UNIX_MS + 70))), Some(70)),
        (one(add("k", 1)), Some(900)),
        (one(add_decimal("k", "1")), Some(900)),
        (one(append("k", "1")), Some(900)),
        (one(set_range("k", 0, "1")), Some(900)),
        (one(expire("k", Ttl::After(30))), Some(30)),
        (one(expire("k", Ttl::Never)), None),
    ];
    for (op, ttl_ms) in table {
        let mut log = ClientLog::new();
        log.run(vec![set("k", "1", Ttl::After(1_000))]);
        log.now.0 += 100;
        log.write(op.clone());
        let stored = log.state.store().get(b"k").expect("it is there");
        assert_eq!(log.state.ttl_ms(stored, log.now), ttl_ms, "{op:?}");
        assert_eq!((stored.created(), stored.version()), (1, 2), "{op:?}");
        assert_eq!(log.state.expiring_keys(), usize::from(ttl_ms.is_some()), "{op:?}");
    }
}

#[test]
fn a_key_that_would_expire_in_the_past_is_removed() {
    for action in [expire("k", Ttl::At(UNIX_MS)), set("k", "2", Ttl::At(1))] {
        let mut log = ClientLog::new();
        log.write(put("k", "1"));
        assert_eq!(log.run(vec![action, get("k")]), [ActionAnswer::Done, ActionAnswer::Absent]);
        assert_eq!((log.state.keys(), log.state.revision()), (0, 2));
    }
    let mut log = ClientLog::new();
    assert_eq!(log.run(vec![expire("none", Ttl::After(5))]), [ActionAnswer::Absent]);
}

#[test]
fn keys_expire_by_log_time_each_with_a_revision() {
    let mut log = ClientLog::new();
    log.run(vec![
        set("b", "1", Ttl::After(100)),
        set("a", "1", Ttl::After(100)),
        set("c", "1", Ttl::After(101)),
        set("d", "1", Ttl::Never),
    ]);
    log.now.0 += 99;
    log.entry(&[]);
    assert_eq!((log.state.keys(), log.state.next_expiry()), (4, Some(LogTime(1_100))));
    log.now.0 += 1;
    log.entry(&[]);
    assert_eq!((log.state.keys(), log.state.revision()), (2, 3));
    log.now.0 += 1_000;
    log.write(put("c", "2"));
    assert_eq!(log.state.get(b"c"), Some(versioned("2", 5, 5)), "it was removed before the write");
    assert_eq!((log.state.keys(), log.state.expiring_keys(), log.state.next_expiry()), (2, 0, None));
}

#[test]
fn one_entry_removes_a_bounded_number_of_keys() {
    let mut log = ClientLog::new();
    for hundred in 0..12 {
        let actions = (0..100).map(|one| set(&format!("{hundred}-{one}"), "v", Ttl::After(10)));
        log.run(actions.collect());
    }
    log.now.0 += 10;
    let left: [_; 4] = std::array::from_fn(|_| {
        log.entry(&[]);
        log.state.keys()
    });
    assert_eq!(left, [700, 200, 0, 0]);
    assert_eq!(log.state.expired_keys(), 1_200);
}
