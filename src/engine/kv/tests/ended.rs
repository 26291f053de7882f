//! Which versions of collections a node keeps, and how they leave its memory.

use crate::kv::programs::interface::View;
use crate::kv::testing::{Programs, del, put};
use crate::kv::{Action, Deadline, Effect, Load, Op, Ttl, Txn, ended_usage};
use std::num::NonZeroU64;
use synod_paxos::LogTime;

fn with_budget(bytes: usize) -> Programs {
    let mut log = Programs::new();
    log.state.set_ended_budget(bytes);
    log
}

fn insert(view: &mut dyn View, key: &[u8], element: u32) {
    view.emit(Effect::Insert { key, subkey: &element.to_be_bytes(), value: b"value" }).unwrap();
}

/// Writes a new collection, and returns its version.
fn create(log: &mut Programs, key: &[u8], elements: u32) -> u64 {
    log.run(|view| {
        view.emit(Effect::Create { key, kind: 1 }).unwrap();
        for element in 0..elements {
            insert(view, key, element);
        }
    });
    log.state.revision()
}

fn emit(log: &mut Programs, effect: Effect<'_>) {
    log.run(|view| view.emit(effect).unwrap());
}

/// Creates a collection and deletes it. Returns its version.
fn create_and_delete(log: &mut Programs, key: &[u8], elements: u32) -> u64 {
    let version = create(log, key, elements);
    emit(log, Effect::Remove { key });
    version
}

fn length(log: &Programs, key: &[u8], version: u64) -> Option<usize> {
    Some(log.state.collection_version(key, version)?.collection.elements().len())
}

fn load(log: &mut Programs, continues: Option<NonZeroU64>) {
    let elements = vec![("field".into(), "loaded".into())];
    let load = Load { key: "k".into(), kind: 1, continues, if_absent: false, ttl: Ttl::Never, elements };
    log.write(Op::Load(Box::new(load)));
}

fn txn(log: &mut Programs, actions: impl IntoIterator<Item = Action>) {
    log.write(Op::Txn(Box::new(Txn::default().then(actions))));
}

/// Whether the node has the version of `k` from before `change`. A snapshot in progress must make no difference.
fn is_kept_after(change: impl Fn(&mut Programs)) -> bool {
    let [plain, beside_snapshot] = [false, true].map(|has_snapshot| {
        let mut log = with_budget(1 << 20);
        let version = create(&mut log, b"k", 3);
        create(&mut log, b"other", 5);
        if has_snapshot {
            log.state.begin_snapshot();
        }
        change(&mut log);
        length(&log, b"k", version)
    });
    assert_eq!(plain, beside_snapshot);
    assert!(matches!(plain, None | Some(3)), "{plain:?} elements");
    plain.is_some()
}

#[test]
fn deletes_and_replacements_keep_the_last_version() {
    let key = b"k";
    assert!(is_kept_after(|log| drop(log.write(del("k")))));
    assert!(is_kept_after(|log| drop(log.write(put("k", "text")))));
    assert!(is_kept_after(|log| txn(log, [Action::del("k")])));
    assert!(is_kept_after(|log| txn(log, [Action::put("k", "text")])));
    assert!(is_kept_after(|log| txn(log, [Action::del("k"), Action::put("k", "text")])));
    assert!(is_kept_after(|log| load(log, None)));
    assert!(is_kept_after(|log| emit(log, Effect::Remove { key })));
    assert!(is_kept_after(|log| emit(log, Effect::Put { key, value: b"text", deadline: Deadline::Keep })));
    assert!(is_kept_after(|log| emit(log, Effect::Copy { from: b"other", to: key })));
    assert!(is_kept_after(|log| assert!(create(log, key, 9) > 0)));
}

#[test]
fn edits_keep_nothing() {
    let key = b"k";
    assert!(!is_kept_after(|log| log.run(|view| insert(view, key, 7))));
    assert!(!is_kept_after(|log| emit(log, Effect::Cut { key, rank: 0, count: 1 })));
    assert!(!is_kept_after(|log| emit(log, Effect::SetDeadline { key, deadline: Deadline::At(LogTime(9_000)) })));
    assert!(!is_kept_after(|log| txn(log, [Action::Expire { key: "k".into(), ttl: Ttl::After(9_000) }])));
    assert!(!is_kept_after(|log| load(log, NonZeroU64::new(1))));
}

#[test]
fn edit_before_a_delete_never_passes_for_the_old_version() {
    for has_snapshot in [false, true] {
        let mut log = with_budget(1 << 20);
        let version = create(&mut log, b"k", 3);
        if has_snapshot {
            log.state.begin_snapshot();
        }
        log.run(|view| {
            insert(view, b"k", 7);
            view.emit(Effect::Remove { key: b"k" }).unwrap();
        });
        assert_eq!(length(&log, b"k", version), has_snapshot.then_some(3));
    }
}

#[test]
fn expiry_keeps_nothing() {
    let mut log = with_budget(1 << 20);
    create(&mut log, b"k", 3);
    emit(&mut log, Effect::SetDeadline { key: b"k", deadline: Deadline::At(LogTime(2_000)) });
    log.now = LogTime(2_000);
    log.entry(&[]);
    assert_eq!((log.state.keys(), log.state.ended_collections().bytes()), (0, 0));
}

#[test]
fn only_staging_keys_are_passed_over() {
    for (key, is_kept) in [
        ("k.synod-import-0123abcd", false),
        ("k.synod-import-0123abcd-ffffffff", false),
        ("k.synod-import-0123abc", true),
        ("k.synod-import-0123abcd-more", true),
        ("job-0123abcd-ffffffff", true),
    ] {
        let mut log = with_budget(1 << 20);
        let version = create_and_delete(&mut log, key.as_bytes(), 3);
        assert_eq!(length(&log, key.as_bytes(), version).is_some(), is_kept, "{key}");
        assert_eq!(log.state.ended_collections().dropped_revision(), 0);
    }
}

#[test]
fn versions_of_one_revision_are_told_apart_by_key() {
    let mut log = with_budget(1 << 20);
    let keys: [&[u8]; 3] = [b"a", b"b", b"c"];
    log.run(|view| {
        for (count, key) in (1..).zip(keys) {
            view.emit(Effect::Create { key, kind: 1 }).unwrap();
            for element in 0..count {
                insert(view, key, element);
            }
        }
    });
    let version = log.state.revision();
    txn(&mut log, [Action::del("a"), Action::del("b"), Action::del("c")]);
    assert_eq!(keys.map(|key| length(&log, key, version)), [Some(1), Some(2), Some(3)]);
    assert_eq!([length(&log, b"d", version), length(&log, b"a", 0)], [None, None]);
}

#[test]
fn charge_follows_from_the_usage() {
    let mut log = with_budget(1 << 20);
    create(&mut log, b"key", 100);
    let usage = ended_usage(log.state.visible(b"key").unwrap());
    log.write(del("key"));
    assert_eq!(log.state.ended_collections().bytes(), usage);
}

#[test]
fn oldest_collection_goes_first() {
    let mut log = with_budget(1 << 20);
    let mut versions = vec![create_and_delete(&mut log, b"k", 10)];
    let bytes = log.state.ended_collections().bytes();
    log.state.set_ended_budget(3 * bytes as usize);
    versions.extend([(); 2].map(|()| create_and_delete(&mut log, b"k", 10)));
    assert_eq!(log.state.ended_collections().dropped_revision(), 0, "three fit exactly");

    versions.push(create_and_delete(&mut log, b"k", 10));
    let lengths = Vec::from_iter(versions.iter().map(|version| length(&log, b"k", *version)));
    assert_eq!(lengths, [None, Some(10), Some(10), Some(10)]);
    let ended = log.state.ended_collections();
    assert_eq!((ended.dropped_revision(), ended.bytes()), (versions[0] + 1, 3 * bytes));
}

#[test]
fn oversized_collection_displaces_nothing() {
    let mut log = with_budget(10_000);
    let small = create_and_delete(&mut log, b"small", 10);
    let huge = create_and_delete(&mut log, b"huge", 2_000);
    assert_eq!([length(&log, b"small", small), length(&log, b"huge", huge)], [Some(10), None]);
    assert_eq!(log.state.ended_collections().dropped_revision(), huge + 1);
    assert!(!log.state.store().garbage.is_empty(), "it is freed in steps");
}

#[test]
fn displaced_collections_vanish_at_once_and_are_freed_in_steps() {
    let mut log = with_budget(1 << 30);
    let large = create(&mut log, b"large", 20_000);
    let budget = ended_usage(log.state.visible(b"large").unwrap());
    log.state.set_ended_budget(budget as usize);
    let small = Vec::from_iter((0..1_000).map(|_| create_and_delete(&mut log, b"small", 1)));
    log.state.free_garbage();
    let small_bytes = log.state.ended_collections().bytes();

    log.write(del("large"));
    assert_eq!([length(&log, b"small", small[999]), length(&log, b"large", large)], [None, Some(20_000)]);
    assert_eq!(log.state.ended_collections().dropped_revision(), small[999] + 1);
    assert!(log.state.ended_collections().bytes() > budget + small_bytes * 9 / 10);

    let steps = (0..1_000).take_while(|_| log.state.free_garbage()).count();
    assert!((10..100).contains(&steps), "{steps} steps");
    assert_eq!(log.state.ended_collections().bytes(), budget);
}

#[test]
fn replaced_state_frees_its_ended_collections() {
    let mut log = with_budget(1 << 20);
    for _ in 0..1_000 {
        create_and_delete(&mut log, b"k", 1);
    }
    let mut store = log.state.store().clone();
    let steps = (0..1_000).take_while(|_| store.discard(100)).count();
    assert!(steps > 1 && store.ended.bytes() == 0, "{steps} steps leave {} bytes", store.ended.bytes());
}
