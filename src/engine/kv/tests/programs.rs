//! Effects on the state, and the view that produces them.

use crate::kv::data::item::Item;
use crate::kv::programs::interface::{Stop, Value, View};
use crate::kv::state::snapshot::{Checker, Loader};
use crate::kv::store::draft::Drafts;
use crate::kv::testing::{ClientLog, Programs, cas, del, put, put_if_absent, with_previous};
use crate::kv::*;
use crate::storage::state_codec::{put_item, take_item};
use bytes::Bytes;
use fastrand::Rng;
use std::num::NonZeroU64;
use std::ops::{Bound, ControlFlow};
use synod_paxos::{Ballot, LogTime, NodeId, Slot};
use synod_proto::wire::body::Batch;
use synod_proto::wire::bytes::Reader;
use synod_proto::wire::effect::{EffectReader, EffectWriter};

const ALL: (Bound<&[u8]>, Bound<&[u8]>) = (Bound::Unbounded, Bound::Unbounded);

/// Every key with its value and deadline, as text.
fn dump(view: &mut dyn View) -> Vec<String> {
    let mut keys = Vec::new();
    let mut visit = |key: &[u8], found: Found<'_>| {
        keys.push(format!("{} {found:?}", key.escape_ascii()));
        ControlFlow::Continue(())
    };
    view.scan(ALL, &mut visit).unwrap();
    keys
}

fn set(view: &mut dyn View, key: &[u8], value: &[u8]) -> Result<(), Stop> {
    let deadline = Deadline::Never;
    view.emit(Effect::Put { key, value, deadline })
}

fn fill(view: &mut dyn View, key: &[u8], elements: std::ops::Range<u32>) {
    if view.get(key).unwrap().is_none() {
        view.emit(Effect::Create { key, kind: 7 }).unwrap();
    }
    for element in elements {
        let subkey = &element.to_be_bytes();
        let value = b"value";
        view.emit(Effect::Insert { key, subkey, value }).unwrap();
    }
}

fn random_effect(rng: &mut Rng, now: LogTime) -> Effect<'static> {
    const WORDS: [&[u8]; 6] = [b"a", b"b", b"c", b"d", b"a key that is too long to be inline", &[b'x'; 1024]];
    let mut word = || WORDS[rng.usize(..WORDS.len())];
    let key = word();
    let other = word();
    let value = word();
    let at = Deadline::At(LogTime(now.0 + rng.u64(0..40) - 5));
    let deadline = [Deadline::Never, Deadline::Keep, at][rng.usize(..3)];
    let mut number = || [0, 0, 1, 2, 3, u64::MAX][rng.usize(..6)];
    let rank = number();
    let count = number();
    match rng.u8(..16) {
        0 => Effect::Put { key, value, deadline },
        1 => Effect::Write { key, offset: rng.u32(..9), part: value },
        2 => Effect::SetDeadline { key, deadline },
        3 => Effect::Remove { key },
        4 => Effect::Copy { from: other, to: key },
        5 | 6 => Effect::Create { key, kind: rng.u8(..) },
        7 | 8 => Effect::Cut { key, rank, count },
        9 => Effect::Publish { channel: key, message: value },
        10 => Effect::Event { key, code: rng.u8(..) },
        _ => Effect::Insert { key, subkey: other, value },
    }
}

#[test]
fn estimates_skip_only_effects_that_add_nothing() {
    let rng = &mut Rng::with_seed(1);
    let mut log = Programs::new();
    log.run(|view| ["a", "b", "c"].map(|key| set(view, key.as_bytes(), b"a string").unwrap()));
    let estimates = |op: &Op| {
        let mut values = OpenValues::default();
        values.note(op);
        (log.state.rebuilt_bytes(op, |_| OpenLength::default(), |_| false), format!("{values:?}"))
    };

    let mut writer = EffectWriter::default();
    let mut skipped = 0;
    for _ in 0..300 {
        for _ in 0..rng.usize(..4) {
            writer.push(random_effect(rng, log.now)).unwrap();
        }
        let may_touch_strings = writer.may_touch_strings();
        let effects = Effects {
            base: Slot(1),
            is_conditional: false,
            is_divisible: false,
            may_touch_strings,
            encoded: writer.take(),
            reply: None,
        };
        let unskipped = Op::Effects(Effects { may_touch_strings: true, ..effects.clone() });
        let command = command(1, Op::Effects(effects));
        assert_eq!(estimates(&command.op), estimates(&unskipped));

        let mut batch = Batch::new(LogTime(1), Some(1), 0);
        batch.try_push(&command).unwrap();
        let decoded = batch.commands_since(0).next().unwrap().op;
        assert!(matches!(decoded, Op::Effects(decoded) if decoded.may_touch_strings == may_touch_strings));
        skipped += usize::from(!may_touch_strings);
    }
    assert!((100..250).contains(&skipped), "{skipped}");
}

/// The encoded items of a snapshot. `between` runs after each slice.
fn snapshot(log: &mut Programs, slice_bytes: usize, mut between: impl FnMut(&mut Programs)) -> Vec<u8> {
    let mut bytes = Vec::new();
    log.state.begin_snapshot();
    while (log.state.next_of_snapshot(slice_bytes, &mut |item| put_item(item, &mut bytes))).unwrap() {
        between(log);
    }
    bytes
}

fn items(bytes: &[u8]) -> Vec<Item> {
    let mut from = Reader::copying(bytes);
    std::iter::from_fn(|| (from.left() > 0).then(|| take_item(&mut from).unwrap())).collect()
}

fn load(summary: item::Summary, items: Vec<Item>) -> Result<State, snapshot::LoadError> {
    let mut loader = Loader::new(summary, State::new());
    let mut checker = Checker::new(summary);
    let checked = items.iter().try_for_each(|item| checker.add(item.as_ref())).and_then(|()| checker.finish());
    let loaded = items.into_iter().try_for_each(|item| loader.add(item.as_ref())).and_then(|()| loader.finish());
    assert_eq!(checked.is_ok(), loaded.is_ok(), "{checked:?}");
    loaded
}

fn command(number: u64, op: Op) -> Command {
    let id = 9;
    let valid_until = LogTime(60_000);
    let writer = Writer::Client { id, valid_until };
    Command { writer, number, low: 1, op }
}

/// Effects that publish a message and set the key `k`.
fn effects(base: u64, value: &str) -> Op {
    let mut writer = EffectWriter::default();
    let value = value.as_bytes();
    let deadline = Deadline::Never;
    writer.push(Effect::Put { key: b"k", value, deadline }).unwrap();
    writer.push(Effect::Publish { channel: b"c", message: value }).unwrap();
    Op::Effects(Effects {
        base: Slot(base),
        is_conditional: false,
        is_divisible: false,
        may_touch_strings: true,
        encoded: writer.finish(),
        reply: Some(Bytes::copy_from_slice(value)),
    })
}

/// Applies an entry that was created in `round`. Returns whether each command is done.
fn entry(state: &mut State, round: u64, time: u64, commands: Vec<Command>) -> Vec<bool> {
    let stamp = Stamp { time: LogTime(time), ballot: Ballot { round, node: NodeId(1) }, latest_unix_ms: 1 };
    let content = EntryContent::Commands { unix_ms: Some(1), commands };
    let mut applied = Vec::new();
    state.apply_entry(state.applied().next(), stamp, &content, &mut applied);
    applied.iter().map(|applied| matches!(applied, Applied::Done(_))).collect()
}

/// The digest after a write by one client.
fn digest_after(version: u16, op: Op) -> u64 {
    let mut state = State::new();
    state.apply_entry(Slot(1), LogTime(1), &EntryContent::<Bytes>::Version(version, None), &mut Vec::new());
    let writer = Writer::Client { id: 1, valid_until: LogTime(1_000) };
    assert_eq!(entry(&mut state, 1, 2, vec![]), []);
    assert_eq!(entry(&mut state, 1, 3, vec![Command { writer, number: 1, low: 1, op }]), [true]);
    state.digest()
}

#[test]
fn the_digest_of_each_version_is_fixed_and_covers_values_and_messages() {
    let of = |version, effect| {
        let mut writer = EffectWriter::default();
        writer.push(effect).unwrap();
        let effects = Effects {
            base: Slot(2),
            is_conditional: false,
            is_divisible: false,
            may_touch_strings: true,
            encoded: writer.finish(),
            reply: Some(":1".into()),
        };
        digest_after(version, Op::Effects(effects))
    };
    let put = |value| Effect::Put { key: b"k", value, deadline: Deadline::Never };
    let publish = |message| Effect::Publish { channel: b"c", message };
    for version in [4, 5] {
        assert_ne!(of(version, put(b"a")), of(version, put(b"b")));
        assert_ne!(of(version, publish(b"a")), of(version, publish(b"b")));
    }
    // With other numbers, nodes of two builds disagree.
    assert_eq!([4, 5].map(|version| of(version, put(b"a"))), [191_049_995_920_958_059, 11_326_840_818_327_140_120]);
}

#[test]
fn the_overlay_predicts_the_state_whatever_the_effects() {
    for seed in 0..30 {
        println!("seed {seed}");
        let mut rng = Rng::with_seed(seed);
        let mut log = Programs::new();
        let mut overlay = Overlay::default();
        let mut open = std::collections::VecDeque::new();
        let mut now = log.now;
        for _ in 0..60 {
            now.0 += rng.u64(0..8);
            let slot = Slot(log.state.applied().0 + 1 + open.len() as u64);
            let mut run = Run::new(&log.state, overlay, Terms { slot, ..Terms::after(&log.state, now, 0) });
            for _ in 0..3 {
                let before = dump(&mut run);
                run.begin_unit().unwrap();
                for _ in 0..rng.u8(..6) {
                    run.emit(random_effect(&mut rng, now)).unwrap();
                }
                if rng.u8(..4) == 0 {
                    run.undo_unit();
                    assert_eq!(dump(&mut run), before);
                } else {
                    run.end_unit().unwrap();
                }
            }
            let predicted = dump(&mut run);
            let ran = run.finish();
            open.push_back((now, ran.effects(log.state.applied(), None), predicted));
            overlay = ran.overlay;
            for (now, effects, predicted) in open.drain(..rng.usize(..=open.len()).min(2)) {
                log.now = now;
                log.write(Op::Effects(effects));
                let terms = Terms::after(&log.state, now, 0);
                assert_eq!(dump(&mut Run::new(&log.state, Overlay::default(), terms)), predicted);
                overlay.on_applied(log.state.applied());
            }
            assert!(!open.is_empty() || overlay.is_empty());
        }
        let summary = log.state.summary();
        let loaded = load(summary, items(&snapshot(&mut log, 100, |_| {}))).unwrap();
        assert_eq!((loaded.summary(), loaded.usage()), (summary, log.state.usage()));
    }
}

/// Effects that mostly change the elements of two collections.
fn random_element_effect<'a>(rng: &mut Rng, subkey: &'a [u8]) -> Effect<'a> {
    let [key, other]: [&[u8]; 2] = if rng.bool() { [b"a", b"b"] } else { [b"b", b"a"] };
    match rng.u8(..100) {
        0 => Effect::Create { key, kind: 7 },
        1 | 2 => Effect::Copy { from: other, to: key },
        3 | 4 => Effect::SetDeadline { key, deadline: Deadline::Never },
        5..8 => Effect::Cut { key, rank: rng.u64(..30), count: rng.u64(..20) },
        8..25 => Effect::Cut { key, rank: rng.u64(..30), count: 1 },
        _ => Effect::Insert { key, subkey, value: &subkey[..rng.usize(..2)] },
    }
}

#[test]
fn layers_predict_busy_collections_while_their_entries_are_applied() {
    let mut waits = 0;
    for seed in 0..12 {
        println!("seed {seed}");
        let mut rng = Rng::with_seed(seed);
        let mut log = Programs::new();
        log.run(|view| [b"a", b"b"].map(|key| fill(view, key, 0..5)));
        // The reference state. It applies every entry immediately, so it never has an overlay.
        let mut ahead = Programs::new();
        ahead.run(|view| [b"a", b"b"].map(|key| fill(view, key, 0..5)));
        let mut overlay = Overlay::new(0, (seed as usize % 4) << 17);
        let mut open = std::collections::VecDeque::new();
        for _ in 0..100 {
            let slot = Slot(log.state.applied().0 + 1 + open.len() as u64);
            let mut run = Run::new(&log.state, overlay, Terms { slot, ..Terms::after(&log.state, log.now, 0) });
            while rng.u8(..4) > 0 && run.begin_unit().is_ok() {
                let emitted = (0..rng.u8(..8)).try_for_each(|_| {
                    let subkey = [rng.u8(..60)];
                    run.emit(random_element_effect(&mut rng, &subkey))
                });
                if emitted.is_err() || rng.u8(..5) == 0 {
                    run.undo_unit();
                } else {
                    run.end_unit().unwrap();
                }
            }
            let ran = run.finish();
            waits += usize::from(ran.waits_for > Slot::ZERO);
            open.push_back(ran.effects(log.state.applied(), None));
            ahead.write(Op::Effects(ran.effects(log.state.applied(), None)));
            overlay = ran.overlay;
            for effects in open.drain(..rng.usize(..=open.len()).min(2)) {
                log.write(Op::Effects(effects));
                overlay.on_applied(log.state.applied());
            }
            let mut run = Run::new(&log.state, overlay, Terms::after(&log.state, log.now, 0));
            let expected =
                dump(&mut Run::new(&ahead.state, Overlay::default(), Terms::after(&ahead.state, log.now, 0)));
            assert_eq!(dump(&mut run), expected);
            overlay = run.finish().overlay;
        }
    }
    assert!(waits > 10, "{waits} units met the limit of layers");
}

#[test]
fn a_unit_with_more_changes_than_its_layers_hold_goes_on_with_a_copy() {
    let mut log = Programs::new();
    log.run(|view| fill(view, b"k", 0..300));
    let mut run = Run::new(&log.state, Overlay::new(0, 0), Terms::after(&log.state, log.now, 0));
    run.begin_unit().unwrap();
    run.emit(Effect::Cut { key: b"k", rank: 50, count: 100 }).unwrap();
    fill(&mut run, b"k", 200..1_000);
    run.end_unit().unwrap();
    let predicted = dump(&mut run);
    let ran = run.finish();
    assert_eq!(ran.overlay.keys.at(0).1.base_slot, log.state.applied().next());
    let effects = ran.effects(log.state.applied(), None);
    log.write(Op::Effects(effects));
    assert_eq!(log.run(dump), predicted);
}

#[test]
fn a_unit_that_changed_a_collection_in_place_is_undone_whole() {
    let mut rng = Rng::with_seed(1);
    let mut log = Programs::new();
    let key = b"k";
    let mut run = Run::new(&log.state, Overlay::default(), Terms::after(&log.state, log.now, 0));
    for _ in 0..300 {
        run.begin_unit().unwrap();
        fill(&mut run, key, 0..12);
        run.end_unit().unwrap();
        let before = dump(&mut run);
        run.begin_unit().unwrap();
        for _ in 0..6 {
            let subkey = &rng.u32(..20).to_be_bytes();
            let value = &[rng.u8(..)];
            let rank = rng.u64(..12);
            let count = rng.u64(..11);
            let deadline = Deadline::Never;
            let effect = match rng.u8(..12) {
                0 => Effect::Create { key, kind: 7 },
                1 => Effect::SetDeadline { key, deadline },
                2..6 => Effect::Cut { key, rank, count },
                _ => Effect::Insert { key, subkey, value },
            };
            run.emit(effect).unwrap();
        }
        run.undo_unit();
        assert_eq!(dump(&mut run), before);
    }
    let predicted = dump(&mut run);
    let ran = run.finish();
    let effects = ran.effects(log.state.applied(), None);
    log.write(Op::Effects(effects));
    assert_eq!(log.run(dump), predicted);
}

#[test]
fn effects_decode_as_they_were_encoded_and_damaged_ones_never_panic() {
    let mut rng = Rng::with_seed(1);
    for _ in 0..200 {
        let all: Vec<Effect> = (0..8).map(|_| random_effect(&mut rng, LogTime(100))).collect();
        let mut writer = EffectWriter::default();
        for effect in &all {
            writer.push(*effect).unwrap();
        }
        let mut bytes = writer.finish().to_vec();
        assert_eq!(EffectReader::new(&bytes).collect::<Result<Vec<_>, _>>(), Ok(all));
        let at = rng.usize(..bytes.len().min(64));
        bytes[at] = rng.u8(..12);
        let encoded = bytes.into();
        let base = Slot(0);
        let reply = None;
        Programs::new().write(Op::Effects(Effects {
            base,
            is_conditional: true,
            is_divisible: false,
            may_touch_strings: true,
            encoded,
            reply,
        }));
    }
}

#[test]
fn effects_apply_only_after_the_entries_that_their_leader_expected() {
    let mut state = Programs::new().state.clone();
    let mut apply = |round, time, commands| entry(&mut state, round, time, commands);
    assert_eq!(apply(2, 0, vec![]), []);
    assert_eq!(apply(2, 5, vec![command(1, effects(1, "a"))]), [true]);
    assert_eq!(apply(2, 5, vec![command(2, effects(1, "b"))]), [true]);
    assert_eq!(apply(1, 5, vec![]), [], "slot 4 is void");
    assert_eq!(apply(2, 5, vec![command(3, effects(3, "c"))]), [false], "after a void entry");
    assert_eq!(apply(2, 5, vec![command(4, effects(4, "d"))]), [false], "after refused effects");
    let repeat_and_next = vec![command(1, effects(6, "a")), command(5, effects(6, "e"))];
    assert_eq!(apply(2, 5, repeat_and_next), [true, false], "after a repeat");
    assert_eq!(apply(2, 6, vec![]), []);
    assert_eq!(apply(3, 6, vec![command(6, effects(7, "f"))]), [false], "after another origin");
    assert_eq!(apply(3, 5, vec![command(7, effects(9, "g"))]), [false], "stamped before log time");
    assert_eq!(apply(3, 6, vec![command(3, effects(10, "c"))]), [true], "a refusal is not kept");
    let published = state.notices_after(Slot(0)).unwrap().map(|notice| notice.slot.0);
    assert_eq!(Vec::from_iter(published), [2, 3, 11]);
    assert_eq!(state.get(b"k").unwrap().value, "c");
}

#[test]
fn five_thousand_keys_with_one_deadline_take_five_revisions_and_expire_in_one_order() {
    let mut log = Programs::new();
    let keys: Vec<String> = (0..5_000).map(|key| format!("{key:04}")).collect();
    let deadline = Deadline::At(LogTime(log.now.0 + 10));
    log.run(|view| {
        for key in keys.iter().rev().map(String::as_bytes) {
            view.emit(Effect::Put { key, value: b"", deadline }).unwrap();
        }
    });
    assert_eq!((log.state.revision(), log.state.expiring_keys()), (5, 5_000));
    let summary = log.state.summary();
    let state = load(summary, items(&snapshot(&mut log, usize::MAX, |_| {}))).unwrap();
    let mut other = ClientLog::new();
    other.state = state;
    for log in [&mut *log, &mut other] {
        log.now.0 += 10;
        for _ in 0..10 {
            log.entry(&[]);
        }
        assert_eq!(log.state.keys(), 0);
    }
    assert_eq!(log.state.digest(), other.state.digest());
}

#[test]
fn a_collection_that_is_due_behind_many_keys_is_created_again_without_its_deadline() {
    let mut log = Programs::new();
    let time = log.now.0 + 10;
    log.run(|view| {
        for key in 0..2_000_u32 {
            let key = &key.to_be_bytes();
            let deadline = Deadline::At(LogTime(time - 1));
            view.emit(Effect::Put { key, value: b"", deadline }).unwrap();
        }
        fill(view, b"hash", 0..3);
        let deadline = Deadline::At(LogTime(time));
        view.emit(Effect::SetDeadline { key: b"hash", deadline }).unwrap();
    });
    log.now = LogTime(time);
    log.run(|view| fill(view, b"hash", 5..6));
    let stored = log.state.visible(b"hash").unwrap();
    assert_eq!((stored.expiry(), stored.created()), (None, log.state.revision()));
    assert_eq!(stored.collection().unwrap().elements().len(), 1);
    assert!(log.state.has_expiry_backlog());
}

/// A loader lists deadlines in groups. These keys fill one group and begin another.
#[test]
fn loaded_keys_keep_their_order_of_expiry() {
    let rng = &mut Rng::with_seed(1);
    let mut log = Programs::new();
    let now = log.now;
    for _ in 0..70 {
        log.run(|view| {
            for _ in 0..1_000 {
                let deadline = [Deadline::Never, Deadline::At(LogTime(now.0 + rng.u64(1_000..9_000)))][rng.usize(..2)];
                view.emit(Effect::Put { key: &rng.u64(..).to_be_bytes(), value: b"", deadline }).unwrap();
            }
        });
    }

    let summary = log.state.summary();
    let loaded = load(summary, items(&snapshot(&mut log, usize::MAX, |_| {}))).unwrap();
    assert_eq!((loaded.keys(), testing::wrong_index(&loaded)), (70_000, None));
}

#[test]
fn a_snapshot_has_the_collections_of_its_slot_whatever_happens_to_them() {
    let mut log = Programs::new();
    log.run(|view| {
        for key in [b"a", b"b", b"c"] {
            fill(view, key, 0..2_000);
        }
    });
    let summary = log.state.summary();
    let quiet = snapshot(&mut log, usize::MAX, |_| {});
    let mut slices = 0;
    let busy = snapshot(&mut log, 4_000, |log| {
        slices += 1;
        log.run(|view| {
            for key in [b"a", b"b", b"c"] {
                fill(view, key, 5_000 + slices..5_001 + slices);
                view.emit(Effect::Cut { key, rank: 1_000, count: 3 }).unwrap();
            }
            let key = [b"a", b"c"][slices as usize % 2];
            view.emit(Effect::Remove { key }).unwrap();
        });
    });
    assert!(slices > 20 && busy == quiet);
    let mut damaged = items(&quiet);
    assert!(load(summary, damaged.clone()).is_ok());
    let last = damaged.len() - 1;
    damaged.swap(last, last - 1);
    assert!(load(summary, damaged.clone()).is_err(), "elements out of order");
    damaged.truncate(last);
    assert!(load(summary, damaged).is_err(), "an element is missing");
}

#[test]
fn a_removed_collection_leaves_the_quota_at_once_and_memory_over_turns() {
    let mut log = Programs::new();
    log.run(|_| {});
    let empty = log.state.usage();
    log.run(|view| fill(view, b"k", 0..2_000));
    let usage = log.state.visible(b"k").unwrap().usage(log.state.overheads());
    assert_eq!(log.state.usage(), empty + usage);
    log.run(|view| view.emit(Effect::Copy { from: b"k", to: b"l" }).unwrap());
    assert_eq!(log.state.usage(), empty + 2 * usage);
    log.write(del("k"));
    log.run(|view| view.emit(Effect::Remove { key: b"l" }).unwrap());
    assert_eq!((log.state.usage(), log.state.store().garbage.is_empty()), (empty, false));
    assert!((0..20).any(|_| !log.state.free_garbage()));
}

#[test]
fn garbage_is_freed_as_fast_as_busy_programs_make_it() {
    let mut log = Programs::new();
    for _ in 0..3 {
        log.run(|view| {
            view.emit(Effect::Create { key: b"k", kind: 7 }).unwrap();
            fill(view, b"k", 0..30_000);
        });
        assert!(!log.state.free_garbage());
    }
}

/// A change of a copy duplicates a whole leaf, however small its element is.
#[test]
fn garbage_of_changed_copies_stays_bounded() {
    for is_cut in [false, true] {
        let mut log = Programs::new();
        log.run(|view| fill(view, b"k", 0..20_000));
        for _ in 0..20 {
            log.run(|view| view.emit(Effect::Copy { from: b"k", to: b"copy" }).unwrap());
            log.run(|view| {
                for number in (0..19_000).step_by(200) {
                    if is_cut {
                        view.emit(Effect::Cut { key: b"copy", rank: number.into(), count: 1 }).unwrap();
                    } else {
                        fill(view, b"copy", number..number + 1);
                    }
                }
            });
            log.write(del("copy"));
            log.state.free_garbage();
        }

        // One copy takes about 30 steps.
        let steps = (0..).take_while(|_| log.state.free_garbage()).count();
        assert!(steps < 100, "{steps} steps are left");
    }
}

#[test]
fn a_large_copy_is_freed_in_steps_however_it_leaves_the_overlay() {
    for way in ["removed", "removed later", "undone", "reset", "applied"] {
        let log = Programs::new();
        let key = b"k";
        let terms = Terms::after(&log.state, log.now, 0);
        let slot = terms.slot;
        let mut run = Run::new(&log.state, Overlay::default(), terms);
        run.begin_unit().unwrap();
        fill(&mut run, key, 0..2_000);
        match way {
            "undone" => run.undo_unit(),
            "removed" => run.emit(Effect::Remove { key }).unwrap(),
            "removed later" => {
                run.end_unit().unwrap();
                run.begin_unit().unwrap();
                run.emit(Effect::Remove { key }).unwrap();
            }
            _ => {}
        }
        run.end_unit().unwrap();
        let mut overlay = run.finish().overlay;
        if way == "applied" {
            overlay.on_applied(slot);
        }
        if way == "reset" {
            overlay = overlay.into_empty(0);
        }
        assert!(!overlay.garbage.is_empty() && !overlay.free_garbage(), "{way}");
    }
}

#[test]
fn native_writes_replace_and_expire_a_collection_but_never_read_it() {
    let mut log = Programs::new();
    log.run(|view| fill(view, b"k", 0..3));
    let key = Bytes::from("k");
    let txn = |actions: &[Action]| Op::Txn(Box::new(Txn { then: actions.to_vec(), ..Txn::default() }));
    let get = Action::Get { key: key.clone() };
    let remove = Action::Del { key: key.clone() };
    let add = Action::Add { key: key.clone(), by: 1 };
    let reads = [
        put_if_absent("k", "v"),
        with_previous(put("k", "v")),
        with_previous(del("k")),
        cas("k", "", "v"),
        txn(&[get, remove.clone()]),
        txn(std::slice::from_ref(&add)),
    ];
    for op in reads {
        assert_eq!(log.entry(&[command(1, op)]), [Applied::Refused(Refusal::WrongType)]);
    }
    log.write(txn(&[Action::Expire { key, ttl: Ttl::After(50) }]));
    let stored = log.state.visible(b"k").unwrap();
    assert_eq!((log.state.ttl_ms(stored, log.now), stored.size()), (Some(50), (27, 3)));
    log.write(txn(&[remove, add]));
    assert_eq!((log.state.get(b"k").unwrap().value, log.state.bytes()), ("1".into(), 2));
}

#[test]
fn a_program_sees_the_stored_collection_after_refused_effects_and_after_a_load() {
    let mut log = Programs::new();
    let mut overlay = Overlay::default();
    let load = Op::Load(Box::new(Load {
        key: "k".into(),
        kind: 7,
        continues: None,
        if_absent: false,
        ttl: Ttl::Never,
        elements: vec![("loaded".into(), "v".into())],
    }));
    // Each entry has two programs that add an element. In some, the second one is refused or a load follows.
    for (round, trouble) in (0..).zip(["", "", "refused", "", "", "load", "", ""]) {
        let mut ops = Vec::new();
        let mut predicted = Vec::new();
        for element in 2 * round..2 * round + 2 {
            let mut run = Run::new(&log.state, overlay, Terms::after(&log.state, log.now, 0));
            fill(&mut run, b"k", element..element + 1);
            run.end_unit().unwrap();
            predicted = dump(&mut run);
            let ran = run.finish();
            ops.push(Op::Effects(ran.effects(log.state.applied(), None)));
            overlay = ran.overlay;
        }
        ops.extend((trouble == "load").then(|| load.clone()));
        let command = |(index, op)| Command {
            writer: Writer::Client {
                id: index,
                valid_until: LogTime(if (index, trouble) == (1, "refused") { 1 } else { 5_000 }),
            },
            number: u64::from(round) + 1,
            low: 1,
            op,
        };
        log.entry(&(0..).zip(ops).map(command).collect::<Vec<_>>());
        overlay.on_applied(log.state.applied());
        let terms = Terms::after(&log.state, log.now, 0);
        let stored = dump(&mut Run::new(&log.state, Overlay::default(), terms));
        assert_eq!(stored == predicted, trouble.is_empty(), "round {round}");
    }
}

#[test]
fn a_long_unit_is_undone_without_restoring_each_element() {
    let mut log = Programs::new();
    log.run(|view| fill(view, b"k", 0..5_000));
    let mut keys = programs::unit_keys::UnitKeys::new(&log.state, Box::default(), log.state.applied().next(), log.now);
    let pop = Effect::Cut { key: b"k", rank: 0, count: 1 };
    store::draft::apply(pop, keys.locate(b"k"), &mut keys);
    keys.commit();
    let at = keys.locate(b"k");
    let before = format!("{:?}", keys.stored(at));
    for _ in 0..4_000 {
        store::draft::apply(pop, keys.locate(b"k"), &mut keys);
    }
    assert!(keys.overlay.journal.change_count() < 1_000);
    keys.undo();
    assert_eq!(format!("{:?}", keys.stored(at)), before);
}

#[test]
fn a_short_attempt_does_not_sort_a_large_overlay_and_later_scans_need_not() {
    let log = Programs::new();
    let mut overlay = Overlay::default();
    for (steps, added, can_scan) in [
        (u64::MAX, 0..2_000, None),
        (5_000, 0..0, Some(false)),
        (u64::MAX, 0..0, Some(true)),
        (5_000, 2_000..2_002, Some(true)),
    ] {
        let mut run = Run::new(&log.state, overlay, Terms::after(&log.state, log.now, 0));
        run.limit_attempt(steps);
        run.begin_unit().unwrap();
        for key in added {
            set(&mut run, &u32::to_be_bytes(key), b"").unwrap();
        }
        if let Some(can_scan) = can_scan {
            assert_eq!(run.scan(ALL, &mut |_, _| ControlFlow::Break(())).is_ok(), can_scan);
        }
        assert_eq!(run.end_unit().is_ok(), can_scan != Some(false));
        overlay = run.finish().overlay;
    }
}

#[test]
fn a_program_may_return_to_any_of_its_many_keys() {
    let mut log = Programs::new();
    let predicted = log.run(|view| {
        for elements in [0..2, 2..3] {
            for key in (0..40).rev() {
                fill(view, &[key], elements.clone());
            }
        }
        dump(view)
    });
    assert_eq!((log.run(dump), log.state.store().elements()), (predicted, 120));
}

#[test]
fn a_load_replaces_its_key_and_continues_only_its_own_collection() {
    let mut log = Programs::new();
    let load = |kind, version, subkey: &'static str| {
        let key = "k".into();
        let elements = vec![(subkey.into(), "v".into())];
        Op::Load(Box::new(Load {
            key,
            kind,
            continues: NonZeroU64::new(version),
            if_absent: false,
            ttl: Ttl::After(70),
            elements,
        }))
    };
    let is_refused = |log: &mut Programs, op| matches!(log.write(op).answer, Answer::Exists { .. });
    assert_eq!(log.write(load(1, 1, "a")).answer, Answer::NotFound);
    let string = log.write(put("k", "string")).revision;
    assert!(is_refused(&mut log, load(1, string, "a")));
    let first = log.write(load(1, 0, "b")).revision;
    assert!(is_refused(&mut log, load(2, first, "c")));
    assert_eq!(log.write(load(1, first, "d")).revision, log.state.revision());
    assert!(is_refused(&mut log, load(1, first, "e")), "the key has changed since");
    let found = log.state.store().found(log.state.visible(b"k").unwrap());
    let elements = &Tree::from_iter([("b", "v"), ("d", "v")]);
    assert_eq!(found.value, Value::Collection { kind: 1, elements });
    assert_eq!(found.deadline, Some(LogTime(log.now.0 + 70)));
}

#[test]
fn a_watched_key_has_changed_if_it_came_and_went_or_expired() {
    let mut log = Programs::new();
    let has_changed = |log: &mut Programs, key: &'static str, revision| {
        log.run(|view| view.any_changed(&[("other".into(), 0), (key.into(), revision)]).unwrap())
    };
    log.run(|view| {
        set(view, b"gone", b"").unwrap();
        view.emit(Effect::Remove { key: b"gone" }).unwrap();
    });
    assert!(has_changed(&mut log, "gone", 0) && !has_changed(&mut log, "gone", 1));
    let deadline = Deadline::At(LogTime(log.now.0 + 5));
    log.run(|view| view.emit(Effect::Put { key: b"k", value: b"", deadline }).unwrap());
    assert!(has_changed(&mut log, "k", 1) && !has_changed(&mut log, "k", 2));
    assert!(has_changed(&mut log, "k", 3), "a revision that this state has not reached");
    log.now.0 += 5;
    assert!(has_changed(&mut log, "k", 2));
    let summary = log.state.summary();
    log.state = load(summary, items(&snapshot(&mut log, usize::MAX, |_| {}))).unwrap();
    assert!(has_changed(&mut log, "never", 2), "the changes are forgotten");
}

#[test]
fn a_program_neither_reads_a_marked_key_nor_scans_past_it() {
    let mut log = Programs::new();
    log.run(|view| {
        set(view, b"a", b"").unwrap();
        set(view, b"c", b"").unwrap();
    });
    let attempt = |access: &dyn Fn(&mut dyn View) -> Result<(), Stop>| {
        let mut overlay = Overlay::default();
        overlay.mark(Slot(2), &put("b", "new"));
        let mut run = Run::new(&log.state, overlay, Terms::after(&log.state, log.now, 0));
        let result = access(&mut run);
        assert_eq!(result.is_err(), run.finish().waits_for == Slot(2));
        result
    };
    assert_eq!(attempt(&|view| view.get(b"c").map(drop)), Ok(()));
    assert_eq!(attempt(&|view| view.scan(ALL, &mut |_, _| ControlFlow::Break(()))), Ok(()));
    let later = Err(Stop::Later);
    assert_eq!(attempt(&|view| view.get(b"b").map(drop)), later);
    assert_eq!(attempt(&|view| set(view, b"b", b"")), later);
    assert_eq!(attempt(&|view| view.emit(Effect::Copy { from: b"b", to: b"d" })), later);
    assert_eq!(attempt(&|view| view.any_changed(&[("b".into(), 1)]).map(drop)), later);
    let to_b = (Bound::Unbounded, Bound::Included(&b"b"[..]));
    for bounds in [ALL, to_b] {
        assert_eq!(attempt(&|view| view.scan(bounds, &mut |_, _| ControlFlow::Continue(()))), later);
    }
}

#[test]
fn a_unit_that_meets_a_bound_has_no_effect_even_if_it_ignores_the_error() {
    let mut log = Programs::new();
    let large = vec![0; command::SMALL_VALUE_BYTES_MAX];
    let bytes = effect::EFFECTS_BYTES_MAX;
    let mut run = log.view();
    run.set_limits(UnitLimits { bytes, ..UnitLimits::DEFAULT });
    let view: &mut dyn View = &mut run;
    set(view, b"a", &large).unwrap();
    set(view, b"b", &large).unwrap();
    assert_eq!(set(view, b"c", &large), Err(Stop::UnitBytes(bytes)));
    assert_eq!(view.end_unit(), Err(Stop::UnitBytes(bytes)));

    view.begin_unit().unwrap();
    set(view, b"a", b"").unwrap();
    let steps = view.spend(view.steps_left() + 1);
    assert!(matches!(steps, Err(Stop::Steps(_))));
    assert_eq!((set(view, b"b", b""), view.end_unit()), (steps.clone(), steps));

    view.begin_unit().unwrap();
    set(view, b"kept", &large).unwrap();
    assert_eq!(set(view, b"", b""), Err(Stop::Invalid(EffectError::EmptyKey)));
    view.end_unit().unwrap();
    view.begin_unit().unwrap();
    set(view, b"a", &large).unwrap();
    assert_eq!(set(view, b"b", &large), Err(Stop::Later), "it may fit a program of its own");

    let effects = run.finish().effects(log.state.applied(), Some(Bytes::new()));
    log.write(Op::Effects(effects));
    assert!(log.state.keys() == 1 && log.state.get(b"kept").is_some());
}

#[test]
fn run_of_insertions_logs_the_same_effects() {
    let subkeys = Vec::from_iter((0..700_u32).map(|number| (number * 37 % 600).to_be_bytes()));
    let mut elements = Vec::from_iter(subkeys.iter().map(|subkey| (&subkey[..], &b"new"[..])));
    elements[300].1 = &[7; 5000];
    for stored in [1, 500, 20_000] {
        let mut log = Programs::new();
        log.run(|view| fill(view, b"key", 0..stored));
        let mut single = log.view();
        for (subkey, value) in &elements {
            single.emit(Effect::Insert { key: b"key", subkey, value }).unwrap();
        }
        let mut together = log.view();
        together.insert_all(b"key", &elements).unwrap();
        assert!(together.get(b"key") == single.get(b"key"));
        let [together, single] = [together, single].map(|mut run| {
            run.end_unit().unwrap();
            run.finish()
        });
        assert_eq!(together.encoded, single.encoded);
    }
}

#[test]
fn new_deadline_does_not_copy_a_large_string() {
    let mut log = Programs::new();
    log.run(|view| set(view, b"key", &[7; 5000])).unwrap();
    let before = log.state.visible(b"key").unwrap().clone();
    log.run(|view| view.emit(Effect::SetDeadline { key: b"key", deadline: Deadline::At(LogTime(9_000)) })).unwrap();
    assert_eq!(log.state.visible(b"key").unwrap().to_versioned().value.as_ptr(), before.to_versioned().value.as_ptr());
    log.run(|view| view.emit(Effect::Write { key: b"key", offset: 0, part: b"x" })).unwrap();
    assert!(before.string().equals(&[7; 5000]));
}

#[test]
fn long_runs_into_a_small_collection_leave_no_layers() {
    let subkeys = Vec::from_iter((0..100_u32).map(u32::to_be_bytes));
    let elements = Vec::from_iter(subkeys.iter().map(|subkey| (&subkey[..], &b"new"[..])));
    for (stored, layers) in [(200, 0), (5_000, 1)] {
        let mut log = Programs::new();
        log.run(|view| fill(view, b"key", 0..stored));
        let mut run = log.view();
        run.insert_all(b"key", &elements).unwrap();
        let found = run.get(b"key").unwrap().unwrap().value;
        assert!(matches!(found, Value::Collection { elements, .. } if elements.layer_count() == layers));
    }
}
