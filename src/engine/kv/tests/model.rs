//! Random logs of version 2, applied by the state and by a plain model of it.

use crate::kv::clients::GRACE_MS;
use crate::kv::data::item::{Item, Summary};
use crate::kv::state::snapshot::Loader;
use crate::kv::testing::UNIX_MS;
use crate::kv::*;
use bytes::Bytes;
use proptest::prelude::*;
use proptest::test_runner::FileFailurePersistence;
use std::collections::BTreeMap;
use synod_paxos::ids::{LogTime, Slot};

/// A key of the model.
#[derive(Clone, Debug, PartialEq)]
struct Held {
    value: Vec<u8>,
    created: u64,
    version: u64,
    expires: Option<u64>,
}

/// What the state means, in the fewest words: everything is kept for ever, and searched from the beginning.
#[derive(Clone, Debug, Default)]
struct Model {
    keys: BTreeMap<Bytes, Held>,
    revision: u64,
    now: u64,
    /// By client and number: the time until which the write could run, and its answer (`None`: it was settled).
    replies: BTreeMap<(u128, u64), (u64, Option<TxnAnswer>)>,
    lows: BTreeMap<u128, u64>,
}

/// What a command may answer.
#[derive(Clone, Debug, PartialEq)]
enum Expected {
    Answer(TxnAnswer),
    Never,
    Refused(Refusal),
}

impl Model {
    fn begin_entry(&mut self, now: u64) {
        self.now = self.now.max(now);
        let due = self.keys.len();
        let now = self.now;
        self.keys.retain(|_, held| held.expires.is_none_or(|at| at > now));
        self.revision += (due - self.keys.len()) as u64;
    }

    fn run(&mut self, client: u128, until: u64, number: u64, low: u64, op: &Op) -> Expected {
        let is_known = self.lows.contains_key(&client);
        if is_known {
            let known = self.lows.entry(client).or_default();
            *known = low.max(*known);
        }
        let known_low = self.lows.get(&client).copied().unwrap_or(1);
        if number >= known_low
            && let Some((first, answer)) = self.replies.get(&(client, number))
        {
            return match answer {
                _ if *first != until => Expected::Refused(Refusal::NumberReused),
                Some(answer) => Expected::Answer(answer.clone()),
                None => Expected::Never,
            };
        }
        if number < known_low {
            return Expected::Refused(Refusal::NumberForgotten);
        }
        if self.now > until {
            return Expected::Refused(if self.now <= until + GRACE_MS {
                Refusal::TooLate
            } else {
                Refusal::NumberForgotten
            });
        }
        let known = self.lows.entry(client).or_default();
        *known = low.max(*known);
        let answer = match op {
            Op::Txn(txn) => Some(self.txn(txn)),
            _ => None,
        };
        self.replies.insert((client, number), (until, answer.clone()));
        answer.map_or(Expected::Never, Expected::Answer)
    }

    fn txn(&mut self, txn: &Txn) -> TxnAnswer {
        let held = txn.conditions.iter().all(|condition| {
            let found = self.keys.get(&condition.key);
            match &condition.test {
                Test::Absent => found.is_none(),
                Test::Exists => found.is_some(),
                Test::Value(value) => found.is_some_and(|held| held.value == *value),
                Test::Version(version) => found.is_some_and(|held| held.version == *version),
                Test::Number { .. } | Test::Lease => unreachable!("not in version 2"),
            }
        });
        let actions = if held { &txn.then } else { &txn.otherwise };
        let next = self.revision + 1;
        let mut is_changed = false;
        let answers = actions.iter().map(|action| {
            let answer = self.action(next, action);
            is_changed |= !matches!(
                (action, &answer),
                (Action::Get { .. }, _) | (_, ActionAnswer::Absent | ActionAnswer::Failed(_))
            );
            answer
        });
        let answers = answers.collect();
        self.revision += u64::from(is_changed);
        TxnAnswer { held, answers }
    }

    fn action(&mut self, revision: u64, action: &Action) -> ActionAnswer {
        let key = action.key().clone();
        let found = self.keys.get(&key).cloned();
        let expires = found.as_ref().and_then(|held| held.expires);
        let value = found.as_ref().map(|held| held.value.clone());
        let mut set = |value: Vec<u8>, expires| {
            let created = found.as_ref().map_or(revision, |held| held.created);
            let held = Held { value, created, version: revision, expires };
            self.keys.insert(key.clone(), held);
        };
        let ttl = |ttl: &Ttl| match ttl {
            Ttl::Never => None,
            Ttl::Keep => expires,
            Ttl::After(ms) => Some(self.now + ms),
            Ttl::At(at) => Some(self.now + (at - UNIX_MS)),
        };
        match action {
            Action::Get { .. } => found.map_or(ActionAnswer::Absent, |held| ActionAnswer::Found {
                value: Versioned { value: held.value.into(), created: held.created, version: held.version },
                ttl_ms: held.expires.map(|at| at - self.now),
            }),
            Action::Put { value, ttl: of, .. } => {
                set(value.to_vec(), ttl(of));
                ActionAnswer::Done
            }
            Action::Del { .. } => match self.keys.remove(&key) {
                Some(_) => ActionAnswer::Done,
                None => ActionAnswer::Absent,
            },
            Action::Expire { ttl: of, .. } => match value {
                Some(value) => {
                    set(value, ttl(of));
                    ActionAnswer::Done
                }
                None => ActionAnswer::Absent,
            },
            Action::Add { by, .. } => {
                let text = value.map_or("0".into(), |value| String::from_utf8(value).unwrap());
                match text.parse::<i64>() {
                    Ok(number) if number.to_string() == text => {
                        set((number + by).to_string().into_bytes(), expires);
                        ActionAnswer::Number(number + by)
                    }
                    _ => ActionAnswer::Failed(ActionError::NotANumber),
                }
            }
            Action::Append { suffix, .. } => {
                let value = [value.unwrap_or_default(), suffix.to_vec()].concat();
                let length = value.len() as u64;
                set(value, expires);
                ActionAnswer::Length(length)
            }
            _ => unreachable!("not drawn here"),
        }
    }
}

fn any_key() -> impl Strategy<Value = Bytes> {
    // The last key is too long to be stored inline.
    let keys = ["a", "b", "c", "d, which is longer than most keys are"];
    prop::sample::select(keys.to_vec()).prop_map(Bytes::from)
}

fn any_value() -> impl Strategy<Value = Bytes> {
    prop::sample::select(vec!["1", "22", "", "x"]).prop_map(Bytes::from)
}

fn any_ttl() -> impl Strategy<Value = Ttl> {
    prop_oneof![
        3 => Just(Ttl::Never),
        1 => Just(Ttl::Keep),
        3 => (1..60u64).prop_map(Ttl::After),
        1 => (1..60u64).prop_map(|ms| Ttl::At(UNIX_MS + ms)),
    ]
}

fn any_action() -> impl Strategy<Value = Action> {
    (0..6, any_key(), any_value(), any_ttl()).prop_map(|(kind, key, value, ttl)| match kind {
        0 => Action::Get { key },
        1 => Action::Put { key, value, ttl },
        2 => Action::Del { key },
        3 => Action::Expire { key, ttl },
        4 => Action::Add { key, by: value.len() as i64 - 1 },
        _ => Action::Append { key, suffix: value },
    })
}

fn any_txn() -> impl Strategy<Value = Txn> {
    let test = prop_oneof![
        Just(Test::Absent),
        Just(Test::Exists),
        any_value().prop_map(Test::Value),
        (0..20u64).prop_map(Test::Version),
    ];
    let condition = (any_key(), test).prop_map(|(key, test)| Condition { key, test });
    let actions = || prop::collection::vec(any_action(), 0..5);
    (prop::collection::vec(condition, 0..2), actions(), actions()).prop_map(|(conditions, then, otherwise)| Txn {
        conditions,
        then,
        otherwise,
        is_divisible: false,
    })
}

/// One command: its client, its number relative to the last one of the client, the time it has left, and its operation.
type Drawn = (u128, u64, u64, Op);

fn any_command() -> impl Strategy<Value = Drawn> {
    let op = prop_oneof![
        5 => any_txn().prop_map(|txn| Op::Txn(Box::new(txn))),
        1 => Just(Op::Settle),
    ];
    (1..3u128, 0..3u64, prop_oneof![Just(50u64), Just(51)], op)
}

/// Pauses and batches. Some pauses are longer than a record is kept.
fn any_log() -> impl Strategy<Value = Vec<(u64, Vec<Drawn>)>> {
    let pause = prop_oneof![20 => 0..30u64, 1 => Just(GRACE_MS), 1 => Just(2 * GRACE_MS)];
    prop::collection::vec((pause, prop::collection::vec(any_command(), 0..5)), 1..25)
}

/// Replays a log with the state and the model, and compares every answer.
struct Replay {
    state: State,
    model: Model,
    now: u64,
    numbers: BTreeMap<u128, u64>,
}

impl Replay {
    fn new() -> Replay {
        Replay { state: State::new(), model: Model::default(), now: 100_000, numbers: BTreeMap::new() }
    }

    fn entry(&mut self, pause: u64, drawn: &[Drawn]) {
        self.now += pause;
        self.model.begin_entry(self.now);
        let mut commands = Vec::new();
        let mut expected = Vec::new();
        for (client, back, left, op) in drawn {
            let last = self.numbers.entry(*client).or_insert(0);
            *last += 1;
            // A repeat of an earlier number, or a new one.
            let number = last.saturating_sub(*back).max(1);
            let low = last.saturating_sub(3).max(1).min(number);
            // All writes of a number have the same deadline, except some.
            let until = 100_000 + number * 40 + left;
            commands.push(Command {
                writer: Writer::Client { id: *client, valid_until: LogTime(until) },
                number,
                low,
                op: op.clone(),
            });
            expected.push(self.model.run(*client, until, number, low, op));
        }
        let content = EntryContent::Commands { unix_ms: Some(UNIX_MS), commands };
        let mut applied = Vec::new();
        let slot = self.state.applied().next();
        self.state.apply_entry(slot, LogTime(self.now), &content, &mut applied);
        for ((applied, command), mut expected) in applied.into_iter().zip(content.commands()).zip(expected) {
            let found = expected_of(applied);
            let Writer::Client { valid_until, .. } = command.writer else { unreachable!("clients write this log") };
            // After the grace the record may be gone, and the outcome is unknown.
            let forgotten = Expected::Refused(Refusal::NumberForgotten);
            if self.state.log_time().0 > valid_until.0 + GRACE_MS && found == forgotten {
                expected = forgotten;
            }
            assert_eq!(found, expected, "slot {slot}, {command:?}");
        }
    }

    fn check_keys(&self) {
        let page = self.state.query(&Query::Range(Range::default()), LogTime(0));
        let found = page.entries.into_iter().map(|entry| {
            let held = Held {
                value: entry.value.value.to_vec(),
                created: entry.value.created,
                version: entry.value.version,
                expires: entry.ttl_ms.map(|ms| ms + self.state.log_time().0),
            };
            (entry.key, held)
        });
        assert_eq!(found.collect::<BTreeMap<_, _>>(), self.model.keys);
        assert_eq!(self.state.revision(), self.model.revision);
        let expiring = self.model.keys.values().filter(|held| held.expires.is_some());
        assert_eq!(self.state.expiring_keys(), expiring.count());
    }
}

fn expected_of(applied: Applied) -> Expected {
    match applied {
        Applied::Refused(refusal) => Expected::Refused(refusal),
        Applied::Done(Done { answer: Answer::Txn(answer), .. }) => Expected::Answer(answer),
        Applied::Done(Done { answer: Answer::Never, .. }) => Expected::Never,
        other => panic!("{other:?}"),
    }
}

/// Takes a snapshot in slices, with an entry of `meanwhile` after each, and loads it.
fn reload(replay: &mut Replay, meanwhile: &[(u64, Vec<Drawn>)]) -> (Summary, State) {
    let summary = replay.state.begin_snapshot();
    let mut items: Vec<Item> = Vec::new();
    let mut meanwhile = meanwhile.iter();
    while replay
        .state
        .next_of_snapshot(2, &mut |item| {
            items.push(item.to_owned());
            1
        })
        .expect("memory is well")
    {
        if let Some((pause, drawn)) = meanwhile.next() {
            replay.entry(*pause, drawn);
        }
    }
    let mut loader = Loader::new(summary, State::new());
    for item in items {
        loader.add(item.as_ref()).expect("in order");
    }
    (summary, loader.finish().expect("a snapshot can be loaded"))
}

proptest! {
    #![proptest_config(ProptestConfig {
        failure_persistence: Some(Box::new(FileFailurePersistence::WithSource("regressions"))),
        ..ProptestConfig::with_cases(300)
    })]

    #[test]
    fn every_answer_and_every_key_is_that_of_the_model(log in any_log()) {
        let mut replay = Replay::new();
        for (pause, drawn) in &log {
            replay.entry(*pause, drawn);
            replay.check_keys();
        }
    }

    #[test]
    fn a_state_that_is_loaded_from_a_snapshot_goes_on_in_the_same_way(log in any_log(), cut in 0..25usize) {
        let (before, after) = log.split_at(cut.min(log.len()));
        let mut replay = Replay::new();
        for (pause, drawn) in before {
replay.entry(*pause, drawn);
}
        let model = replay.model.clone();
        let now = replay.now;
        let numbers = replay.numbers.clone();
        let (summary, state) = reload(&mut replay, after);
        prop_assert_eq!(state.summary(), summary);
        let mut loaded = Replay { state, model, now, numbers };
        loaded.check_keys();
        for (pause, drawn) in after {
loaded.entry(*pause, drawn);
}
        loaded.check_keys();
        let left = Slot(before.len() as u64 + after.len() as u64);
        if replay.state.applied() == left {
            prop_assert_eq!(replay.state.summary(), loaded.state.summary());
        }
    }
}
