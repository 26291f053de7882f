//! Which changes make a snapshot fall behind, and how much they copy until it ends.

use super::*;
use crate::kv::item::ItemRef;
use crate::kv::testing::{Programs, put_of};
use crate::kv::{Op, Ttl, elements::Load};
use std::num::NonZeroU64;
use synod_paxos::LogTime;
use synod_proto::kv::effect::{Deadline, Effect};

const KEYS: u64 = 2_000;
const VALUE: [u8; 200] = [b'v'; 200];
const AHEAD_BYTES: u64 = 16 << 10;
const INDEX: &[u8] = b"index";

fn key(number: u64) -> Vec<u8> {
    format!("key-{number:05}").into_bytes()
}

fn emit(log: &mut Programs, effects: &[Effect<'_>]) {
    log.run(|view| {
        for effect in effects {
            view.emit(*effect).unwrap();
        }
    });
}

fn overwrite(log: &mut Programs, number: u64) {
    log.write(put_of(key(number), &VALUE[..]));
}

fn renew(log: &mut Programs, number: u64) {
    emit(log, &[Effect::SetDeadline { key: &key(number), deadline: Deadline::At(LogTime(1 << 30)) }]);
}

fn delete(log: &mut Programs, number: u64) {
    emit(log, &[Effect::Remove { key: &key(number) }]);
}

fn add(log: &mut Programs, number: u64) {
    overwrite(log, KEYS + number);
}

fn set_field(log: &mut Programs, number: u64) {
    emit(log, &[Effect::Insert { key: INDEX, subkey: &key(number), value: &VALUE }]);
}

fn load_field(log: &mut Programs, number: u64) {
    let continues = NonZeroU64::new(log.state.revision());
    let elements = vec![(key(number).into(), VALUE[..].into())];
    let load = Load { key: INDEX.into(), kind: 7, continues, if_absent: false, ttl: Ttl::Never, elements };
    log.write(Op::Load(load.into()));
}

fn delete_field(log: &mut Programs, number: u64) {
    emit(log, &[Effect::Cut { key: INDEX, rank: number / 2, count: 1 }]);
}

fn edit_small_hash(log: &mut Programs, number: u64) {
    emit(log, &[Effect::Insert { key: &key(number), subkey: b"state", value: b"1" }]);
}

fn edit_page(log: &mut Programs, number: u64) {
    emit(log, &[Effect::Write { key: INDEX, offset: number as u32 * 200, part: b"x" }]);
}

fn strings() -> Programs {
    filled(Programs::new(), overwrite)
}

fn large_hash() -> Programs {
    let mut log = Programs::new();
    emit(&mut log, &[Effect::Create { key: INDEX, kind: 7 }]);
    filled(log, set_field)
}

fn small_hashes() -> Programs {
    filled(Programs::new(), |log, number| {
        let key = &key(number);
        emit(log, &[Effect::Create { key, kind: 7 }, Effect::Insert { key, subkey: b"data", value: &VALUE }]);
    })
}

/// One large string in pages, after small keys that a snapshot reads first.
fn bitmap() -> Programs {
    let mut log = filled(Programs::new(), |log, number| _ = log.write(put_of(format!("a{number}"), "")));
    emit(&mut log, &[Effect::Write { key: INDEX, offset: KEYS as u32 * 200, part: b"x" }]);
    log
}

fn filled(mut log: Programs, write: impl Fn(&mut Programs, u64)) -> Programs {
    for number in 0..KEYS {
        write(&mut log, number);
    }
    log
}

/// Begins a snapshot in a node whose data is `percent` of its `unpaced_bytes`.
fn begin(log: &mut Programs, percent: u64) {
    let unpaced_bytes = log.state.data_usage() * 100 / percent;
    log.state.begin_snapshot();
    log.state.pace_snapshot(&Thresholds { unpaced_bytes, copied_ahead_bytes: AHEAD_BYTES, ..Thresholds::REAL });
}

/// Makes a change for each key, far from the one before, until the snapshot is behind. Returns the number of changes.
fn changes_until_behind(log: &mut Programs, change: fn(&mut Programs, u64)) -> Option<u64> {
    (0..KEYS).find(|count| {
        change(log, count * 761 % KEYS);
        log.state.is_snapshot_behind()
    })
}

type Case = (&'static str, fn() -> Programs, fn(&mut Programs, u64));

/// The changes that copy. The number is the memory that one of them takes at least, bytes.
const COPYING: [(Case, u64); 7] = [
    (("overwrite", strings, overwrite), 200),
    (("renew", strings, renew), 200),
    (("set a field", large_hash, set_field), 2_000),
    (("load a field", large_hash, load_field), 2_000),
    (("delete a field", large_hash, delete_field), 2_000),
    (("edit a small hash", small_hashes, edit_small_hash), 200),
    (("edit a page", bitmap, edit_page), 2_000),
];

#[test]
fn each_kind_of_copy_holds_back_entries() {
    for ((name, fill, change), bytes) in COPYING {
        let mut log = fill();
        begin(&mut log, 133);
        let count = changes_until_behind(&mut log, change).expect(name);
        assert!((AHEAD_BYTES / bytes / 4..=AHEAD_BYTES / bytes).contains(&count), "{name}: {count} changes");

        let overdue_bytes = log.state.snapshot_overdue_bytes();
        log.state.note_snapshot_written(overdue_bytes);
        assert!(!log.state.is_snapshot_behind() && log.state.has_snapshot_been_behind(), "{name}");
        assert!(log.state.snapshot_overdue_bytes() < 16, "{name}");
        log.state.end_snapshot();
        assert!(!log.state.has_snapshot_been_behind(), "{name}");
    }
}

#[test]
fn store_that_fits_twice_is_not_paced() {
    for ((name, fill, change), _) in COPYING {
        let mut log = fill();
        begin(&mut log, 90);
        assert_eq!(changes_until_behind(&mut log, change), None, "{name}");
        assert_eq!(log.state.snapshot_overdue_bytes(), 0, "{name}");
    }
}

#[test]
fn head_start_fades_above_the_threshold() {
    let counts = [101, 106, 113].map(|percent| {
        let mut log = strings();
        begin(&mut log, percent);
        100 * changes_until_behind(&mut log, overwrite).unwrap() / KEYS
    });
    assert!(matches!(counts, [68..=74, 36..=42, 0..=4]), "{counts:?} percent of the keys");
}

#[test]
fn deletes_and_new_keys_alone_are_no_copies() {
    for change in [delete, add] {
        let mut log = strings();
        begin(&mut log, 133);
        assert_eq!(changes_until_behind(&mut log, change), None);
        assert_eq!(log.state.snapshot_overdue_bytes(), 0);
    }
}

#[test]
fn new_keys_in_place_of_deleted_ones_are_copies() {
    let mut log = strings();
    begin(&mut log, 133);
    assert_eq!(changes_until_behind(&mut log, delete), None);
    assert!(changes_until_behind(&mut log, add).is_some_and(|count| count <= AHEAD_BYTES / 200));
}

#[test]
fn key_is_copied_only_once() {
    let mut log = strings();
    begin(&mut log, 133);
    assert_eq!(changes_until_behind(&mut log, |log, _| overwrite(log, 7)), None);
}

#[test]
fn written_keys_are_not_copied() {
    let mut log = strings();
    begin(&mut log, 133);
    let mut read = 0;
    while read < KEYS / 2 {
        let mut give = |item: ItemRef<'_>| {
            read += u64::from(matches!(item, ItemRef::Key { .. }));
            1
        };
        log.state.next_of_snapshot(1, &mut give).unwrap();
    }
    assert_eq!(changes_until_behind(&mut log, |log, number| overwrite(log, number / 2)), None);
}

#[test]
fn written_fields_of_a_large_hash_are_not_copied() {
    let mut log = large_hash();
    begin(&mut log, 133);
    for _ in 0..KEYS / 2 {
        log.state.next_of_snapshot(1, &mut |_| 1).unwrap();
    }
    // Each field is in another leaf.
    for number in (0..KEYS / 2 - 100).step_by(20) {
        set_field(&mut log, number);
    }
    assert!(!log.state.is_snapshot_behind());
    assert!(changes_until_behind(&mut log, set_field).is_some_and(|count| count < 10));
}

#[test]
fn whole_snapshot_earns_a_quarter_of_the_data() {
    let mut log = strings();
    begin(&mut log, 133);
    let whole_bytes = log.state.snapshot_bytes();
    log.state.note_snapshot_written(whole_bytes);
    let percent = 100 * changes_until_behind(&mut log, overwrite).unwrap() / KEYS;
    assert!((25..=28).contains(&percent), "{percent} percent of the keys");
}

#[test]
fn fetched_state_is_loaded_only_beside_one_that_leaves_it_space() {
    let log = strings();
    let usage = log.state.data_usage();
    // The sizes of the old and of the fetched data are percentages of `unpaced_bytes`.
    for (old, fetched, fits) in [(95, 95, true), (130, 60, true), (130, 80, false), (30, 133, true), (40, 133, false)] {
        let unpaced_bytes = usage * 100 / old;
        let bytes = unpaced_bytes * fetched / 100;
        let summary = Summary { keys: 1, bytes, ..Summary::default() };
        assert_eq!(log.state.fits_beside(&summary, bytes, unpaced_bytes), fits, "{old}% and {fetched}%");
        assert!(log.state.fits_beside(&summary, bytes, u64::MAX));
    }
}
