//! Edits of large strings: their results, their digests and their cost.

use super::loader_of;
use crate::kv::data::paged::{LARGE_STRING_BYTES_MIN, PAGE_BYTES};
use crate::kv::programs::interface::View;
use crate::kv::testing::{LargeString, Programs, large_string, put, put_of, wrong_index};
use crate::kv::*;
use bytes::Bytes;
use fastrand::Rng;
use std::collections::BTreeMap;
use std::time::Duration;
use synod_paxos::LogTime;
use synod_proto::versions::Capability;

const SUMS: u16 = Capability::PageDigests.version();
const KEYS: [&str; 2] = ["a", "b"];
const MIB: usize = 1 << 20;
const HOUR: Duration = Duration::from_secs(3_600);

type Model = BTreeMap<&'static str, Vec<u8>>;

fn log_of(version: u16) -> Programs {
    let mut log = Programs::new();
    log.upgrade(version);
    log.state.set_history_budget(HISTORY_BYTES);
    log
}

fn transact(log: &mut Programs, actions: impl IntoIterator<Item = Action>) -> Done {
    log.write(Op::Txn(Box::new(Txn::default().then(actions))))
}

fn emit(log: &mut Programs, effect: Effect<'_>) {
    log.run(|view| view.emit(effect)).unwrap();
}

/// Replaces the state by its snapshot, in which no string is paged.
fn restart(log: &mut Programs) {
    let summary = log.state.begin_snapshot();
    log.state = loader_of(&mut log.state, summary)(|_| true).expect("the snapshot has its digest");
}

fn write(model: &mut Model, key: &'static str, offset: usize, part: &[u8]) {
    let value = model.entry(key).or_default();
    value.resize(value.len().max(offset + part.len()), 0);
    value[offset..][..part.len()].copy_from_slice(part);
}

/// Makes one random write, near the edge of a page and near the length from which strings are paged.
fn change(log: &mut Programs, model: &mut Model, rng: &mut Rng) {
    let first = rng.usize(..2);
    let key = KEYS[first];
    let other = KEYS[1 - first];
    let offset = (PAGE_BYTES * rng.usize(..10) + rng.usize(..5)).saturating_sub(2);
    let part = vec![rng.u8(1..); [1, 2, 3, PAGE_BYTES + 1][rng.usize(..4)]];
    let length = model.get(key).map_or(0, Vec::len);

    match rng.u8(..14) {
        0..=2 => {
            emit(log, Effect::Write { key: key.as_bytes(), offset: offset as u32, part: &part });
            write(model, key, offset, &part);
        }
        3..=5 => {
            let actions = [Action::append(key, part.clone()), Action::set_range(key, offset as u32, part.clone())];
            let done = transact(log, actions.into_iter().chain([Action::get(key)]));
            write(model, key, length, &part);
            write(model, key, offset, &part);
            let Answer::Txn(answer) = done.answer else { panic!("{done:?}") };
            assert_eq!(answer.answers[0], ActionAnswer::Length((length + part.len()) as u64));
            assert!(answer.answers[2].carried().unwrap().value == model[key]);
        }
        6 => emit(log, Effect::SetDeadline { key: key.as_bytes(), deadline: Deadline::At(LogTime(9_000_000)) }),
        7 => drop(transact(log, [Action::expire(key, HOUR)])),
        8 | 9 => {
            let value = vec![part[0]; LARGE_STRING_BYTES_MIN + rng.usize(..3) - 1];
            log.write(put_of(key, value.clone()));
            model.insert(key, value);
        }
        10 if length > 0 => {
            let copy = Effect::Copy { from: key.as_bytes(), to: other.as_bytes() };
            let edit = Effect::Write { key: other.as_bytes(), offset: offset as u32, part: &part };
            log.run(|view| view.emit(copy).and_then(|()| view.emit(edit))).unwrap();
            model.insert(other, model[key].clone());
            write(model, other, offset, &part);
        }
        11 if length > 0 => {
            let mut expected = model[key].clone();
            let differs = rng.bool();
            expected[offset.min(length - 1)] ^= u8::from(differs);
            let done = log.write(Op::Txn(Box::new(Txn::when([Condition::value(key, expected)]))));
            assert!(matches!(done.answer, Answer::Txn(answer) if answer.held != differs));
        }
        _ => {
            transact(log, [Action::del(key)]);
            model.remove(key);
        }
    }
}

fn assert_holds(state: &State, revision: Option<u64>, model: &Model) {
    let query = Query::Keys(KEYS.map(Bytes::from).into()).at(revision);
    let entries = state.query(&query, LogTime::default()).entries;
    let found = entries.iter().map(|entry| (&entry.key[..], &entry.value.value[..]));
    assert!(found.eq(model.iter().map(|(key, value)| (key.as_bytes(), &value[..]))), "at revision {revision:?}");
}

/// One state keeps its pages, and the other often starts from a snapshot. The version changes half-way.
#[test]
fn edits_match_a_vector_in_every_form() {
    for seed in 1..=4 {
        println!("seed {seed}");
        let rng = &mut Rng::with_seed(seed);
        let mut steady = log_of(SUMS - 1);
        let mut restarting = steady.clone();
        let mut model = Model::new();
        let mut past = BTreeMap::new();
        let mut forms_differ = [false; 2];

        for step in 0..120 {
            if step == 60 {
                steady.upgrade(SUMS);
                restarting.upgrade(SUMS);
            }
            if rng.u8(..3) == 0 {
                restart(&mut restarting);
            }
            let before = steady.state.revision();
            change(&mut restarting, &mut model.clone(), &mut rng.clone());
            change(&mut steady, &mut model, rng);

            assert_eq!(steady.state.summary(), restarting.state.summary(), "step {step}");
            assert_holds(&steady.state, None, &model);
            assert_holds(&restarting.state, None, &model);
            for change in steady.state.changes_after(before).unwrap() {
                let key = std::str::from_utf8(change.key()).unwrap();
                assert!(change.to_bytes().as_deref() == model.get(key).map(Vec::as_slice));
            }

            past.insert(steady.state.revision(), model.clone());
            let forms = [&steady, &restarting].map(|log| large_string(&log.state, b"a"));
            forms_differ[step / 60] |= forms[0] != forms[1];
        }

        for (revision, model) in past {
            assert_holds(&steady.state, Some(revision), &model);
        }
        assert_eq!(forms_differ, [true; 2]);
        assert_eq!(wrong_index(&steady.state), None);
    }
}

#[test]
fn digest_changes_at_the_first_write_of_version_7() {
    let mut log = log_of(SUMS - 1);
    transact(&mut log, [Action::set_range("k", LARGE_STRING_BYTES_MIN as u32, "x")]);
    log.upgrade(SUMS);
    assert_eq!(large_string(&log.state, b"k"), Some(LargeString { is_paged: true, is_summed: false }));

    transact(&mut log, [Action::append("k", "y")]);
    assert_eq!(large_string(&log.state, b"k"), Some(LargeString { is_paged: true, is_summed: true }));
    let mark = log.state.visible(b"k").unwrap().mark();
    assert_eq!((mark.cause(), mark.unix_ms()), (ChangeCause::Write, log.unix_ms));
}

#[test]
fn small_edits_cost_little() {
    let edits: [fn(&mut Programs, u32); 5] = [
        |log, offset| emit(log, Effect::Write { key: b"k", offset, part: b"x" }),
        |log, _| emit(log, Effect::SetDeadline { key: b"k", deadline: Deadline::At(LogTime(9_000_000)) }),
        |log, offset| drop(transact(log, [Action::set_range("k", offset, "x")])),
        |log, _| drop(transact(log, [Action::append("k", "x")])),
        |log, _| drop(transact(log, [Action::expire("k", HOUR)])),
    ];
    for (kind, edit) in edits.into_iter().enumerate() {
        let mut log = log_of(SUMS);
        log.state.fit_memory(Some(0));
        log.write(put_of("k", vec![1; MIB]));
        edit(&mut log, 0);
        let revision = log.write(put("other", "v")).revision;
        let history_bytes = log.state.history_bytes();
        log.state.take_work();

        for offset in 0..100 {
            edit(&mut log, offset * 10_007);
        }
        assert!(log.state.take_work().bytes <= 100 * PAGE_BYTES as u64, "edit {kind}");
        assert!(log.state.history_bytes() - history_bytes <= 200 * PAGE_BYTES, "edit {kind}");
        assert!(log.state.changes_after(revision - 1).is_some(), "edit {kind}");
    }
}

#[test]
fn estimate_notices_effects_that_end_the_pages() {
    let deadline = |time| Effect::SetDeadline { key: b"k", deadline: Deadline::At(LogTime(time)) };
    let cases = [
        (Effect::Remove { key: b"k" }, true),
        (Effect::Put { key: b"k", value: b"short", deadline: Deadline::Never }, true),
        (Effect::Copy { from: b"other", to: b"k" }, true),
        (deadline(1), true),
        (deadline(9_000_000), false),
        (Effect::Remove { key: b"other" }, false),
    ];
    let mut log = log_of(SUMS);
    log.write(put("other", "v"));
    transact(&mut log, [Action::set_range("k", MIB as u32, "x")]);

    for (before, is_rebuilt) in cases {
        let mut run = log.view();
        run.emit(before).unwrap();
        run.emit(Effect::Write { key: b"k", offset: MIB as u32, part: b"y" }).unwrap();
        run.end_unit().unwrap();
        let op: Op = Op::Effects(run.finish().effects(log.state.applied(), Some(Bytes::new())));
        let bytes = log.state.rebuilt_bytes(&op, |_| OpenLength::default(), |_| false);
        assert_eq!(bytes >= MIB, is_rebuilt, "{before:?}: {bytes} bytes");
    }
}

#[test]
fn estimate_notices_a_string_that_is_about_to_expire() {
    for (ttl, is_rebuilt) in [(Duration::from_millis(5), true), (HOUR, false)] {
        let mut log = log_of(SUMS);
        let edit = || Action::set_range("k", MIB as u32, "x");
        transact(&mut log, [edit(), Action::expire("k", ttl)]);
        let op = Op::Txn(Box::new(Txn::default().then([edit()])));
        let bytes = log.state.rebuilt_bytes(&op, |_| OpenLength::default(), |_| false);
        assert_eq!(bytes >= MIB, is_rebuilt, "{ttl:?}: {bytes} bytes");
    }
}

#[test]
fn unit_pays_for_the_first_sum() {
    let edits = [
        Effect::Write { key: b"k", offset: 0, part: b"x" },
        Effect::SetDeadline { key: b"k", deadline: Deadline::At(LogTime(9_000_000)) },
    ];
    for edit in edits {
        let mut log = log_of(SUMS - 1);
        transact(&mut log, [Action::set_range("k", MIB as u32, "x")]);
        log.upgrade(SUMS);

        // Two units in each of two entries. Only the first of the four makes the state hash the string.
        let steps = [(); 2].map(|()| {
            log.run(|view| {
                [(); 2].map(|()| {
                    view.begin_unit().unwrap();
                    let budget = view.steps_left();
                    view.emit(edit).unwrap();
                    let steps = budget - view.steps_left();
                    view.end_unit().unwrap();
                    steps
                })
            })
        });
        assert_eq!(steps.map(|units| units.map(|steps| steps > 10_000)), [[true, false], [false; 2]], "{steps:?}");
    }
}

#[test]
fn new_ttl_copies_no_string() {
    let mut log = log_of(SUMS);
    log.write(put_of("k", vec![1; MIB]));
    let before = log.state.get(b"k").unwrap().value;
    transact(&mut log, [Action::expire("k", HOUR)]);
    emit(&mut log, Effect::SetDeadline { key: b"k", deadline: Deadline::Never });
    assert_eq!(log.state.get(b"k").unwrap().value.as_ptr(), before.as_ptr());
    assert!(log.state.history_bytes() < PAGE_BYTES);
}

#[test]
fn pages_are_charged_when_their_string_ends() {
    for end in [Action::del("k"), Action::put("k", "small")] {
        let mut log = log_of(SUMS);
        log.state.fit_memory(Some(0)); // the recent changes get 4 MiB
        for round in 1..=5 {
            transact(&mut log, [Action::set_range("k", MIB as u32, "x")]);
            transact(&mut log, [Action::append("k", "y")]);
            assert!(log.state.history_bytes() < round * MIB);

            transact(&mut log, [end.clone()]);
            assert!(log.state.history_bytes() > round * MIB);
            assert_eq!(log.state.changes_after(0).is_some(), round < 4, "round {round}");
        }
    }
}

/// The edits that split a string, also behind a change of its TTL in the same write.
const SPLITTING_EDITS: [fn(&mut Programs); 4] = [
    |log| emit(log, Effect::Write { key: b"k", offset: 0, part: b"x" }),
    |log| {
        let renewal = Effect::SetDeadline { key: b"k", deadline: Deadline::Never };
        let edit = Effect::Write { key: b"k", offset: 0, part: b"x" };
        log.run(|view| view.emit(renewal).and_then(|()| view.emit(edit))).unwrap();
    },
    |log| drop(transact(log, [Action::set_range("k", 0, "x")])),
    |log| drop(transact(log, [Action::expire("k", HOUR), Action::set_range("k", 0, "x")])),
];

#[test]
fn first_edit_after_a_restart_drafts_one_page() {
    for version in [SUMS - 1, SUMS] {
        for (kind, edit) in SPLITTING_EDITS.into_iter().enumerate() {
            let mut log = log_of(version);
            log.write(put_of("k", vec![1; MIB]));
            restart(&mut log);
            let original = log.state.get(b"k").unwrap().value;

            edit(&mut log);
            assert_eq!(log.state.take_work().drafted_bytes, PAGE_BYTES as u64, "edit {kind}, version {version}");
            assert!(original.is_unique(), "edit {kind}, version {version}: the state still holds the original");
        }
    }
}

#[test]
fn running_snapshot_does_not_keep_a_split_string() {
    let mut log = log_of(SUMS);
    log.write(put_of("k", vec![1; 5 * MIB]));
    restart(&mut log);
    log.state.fit_memory(Some(0)); // the recent changes get 4 MiB
    let original = log.state.get(b"k").unwrap().value;
    let summary = log.state.begin_snapshot();

    transact(&mut log, [Action::expire("k", HOUR)]);
    transact(&mut log, [Action::set_range("k", 0, "x")]);
    assert!(original.is_unique());

    let loaded = loader_of(&mut log.state, summary)(|_| true).expect("the snapshot has its digest");
    assert!(loaded.get(b"k").unwrap().value == original);
}

#[test]
fn history_is_charged_for_a_split_string_only_if_it_keeps_it() {
    for renewals in 0..3 {
        let mut log = log_of(SUMS);
        log.write(put_of("k", vec![1; MIB]));
        for _ in 0..renewals {
            transact(&mut log, [Action::expire("k", HOUR)]);
        }
        transact(&mut log, [Action::set_range("k", 0, "x")]);
        assert_eq!(log.state.history_bytes() / MIB, renewals.min(1), "{renewals} renewals");
    }
}

#[test]
fn transaction_splits_only_the_strings_that_it_edits() {
    let mut log = log_of(SUMS);
    for key in KEYS {
        log.write(put_of(key, vec![1; MIB]));
    }
    let txn =
        Txn::when([Condition::absent("a")]).then([Action::append("a", "x")]).otherwise([Action::append("b", "x")]);
    log.write(Op::Txn(Box::new(txn)));
    assert_eq!(KEYS.map(|key| large_string(&log.state, key.as_bytes()).unwrap().is_paged), [false, true]);
}
