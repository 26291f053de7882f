//! Prefix deletes in the state, alone and beside others.

use super::flushes::{all_keys, entry_by, finish_removal, flush, listed, txn, with_keys};
use super::loader_of;
use crate::kv::data::item::Item;
use crate::kv::testing::{Programs, put, put_of, wrong_index};
use crate::kv::*;
use crate::program::{Stop, View};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::ops::Bound::{Included, Unbounded};
use std::ops::ControlFlow;
use std::time::Duration;
use synod_proto::versions::Capability;

/// A store with `count` keys below each prefix.
fn with_prefixes(prefixes: &[(&str, usize)]) -> Programs {
    let mut log = with_keys(0);
    log.state.raise_version(Capability::PrefixDeletes.version());
    for (prefix, count) in prefixes {
        fill(&mut log, prefix, *count);
    }
    log
}

fn fill(log: &mut Programs, prefix: &str, count: usize) {
    for part in Vec::from_iter(0..count).chunks(1_000) {
        txn(log, part.iter().map(|number| Action::put(format!("{prefix}{number:04}"), "old")));
    }
}

fn delete_op(prefix: &str) -> Op {
    Op::DelPrefix { prefix: Bytes::copy_from_slice(prefix.as_bytes()) }
}

/// The number of keys, and the revision.
fn delete(log: &mut Programs, prefix: &str) -> (u64, u64) {
    match log.write(delete_op(prefix)) {
        Done { answer: Answer::Deleted { keys }, revision, .. } => (keys, revision),
        other => panic!("{other:?}"),
    }
}

fn count(state: &State, prefix: &str) -> u64 {
    state.stored_from(prefix.as_bytes()).take_while(|(key, _)| key.starts_with(prefix.as_bytes())).count() as u64
}

#[test]
fn small_delete_is_an_ordinary_revision() {
    let mut log = with_prefixes(&[("a/", 1_024), ("b/", 1)]);
    let before = log.state.revision();
    assert_eq!(delete(&mut log, "a/"), (1_024, before + 1));
    assert_eq!((log.state.keys(), log.state.prefix_deletes().count()), (1, 0));
    assert_eq!(delete(&mut log, "a/"), (0, before + 1));
}

#[test]
fn large_delete_is_one_point() {
    let mut log = with_prefixes(&[("a", 1), ("a/", 5_000), ("b/", 1)]);
    let before = log.state.revision();
    assert_eq!(delete(&mut log, "a/"), (5_000, before + 1));

    assert_eq!(all_keys(&log.state), ["a0000", "b/0000"]);
    assert_eq!((log.state.flushed_keys(), log.state.key_counts()[0].keys), (5_000 - 1_024, 2));
    let last_key = Query::Keys(vec!["a/4999".into()]);
    for _ in 0..6 {
        assert_eq!(listed(&log.state, last_key.clone().at(before)), ["a/4999"]);
        assert_eq!(listed(&log.state, last_key.clone().at(before + 1)), [""; 0]);
        log.entry(&[]);
    }
    assert!(!log.state.has_flushed_keys());
}

#[test]
fn large_delete_is_recorded_as_no_flush() {
    let mut log = with_prefixes(&[("a/", 2_000)]);
    let before = log.state.revision();
    delete(&mut log, "");
    finish_removal(&mut log);

    let recorded = log.state.prefix_deletes().map(|delete| (delete.prefix.len(), delete.revision, delete.keys));
    assert_eq!(Vec::from_iter(recorded), [(0, before, 2_000)]);
    assert_eq!(log.state.last_flushes().count(), 0);
}

#[test]
fn count_leaves_out_keys_that_are_due() {
    for lasting in [10, 2_000] {
        let mut log = with_prefixes(&[("a/", lasting)]);
        let brief = (0..1_000).map(|number| Action::put_with_ttl(format!("a/x{number}"), "", Duration::from_secs(1)));
        txn(&mut log, brief);
        log.now.0 += 2_000;

        assert_eq!(delete(&mut log, "a/").0, lasting as u64);
        finish_removal(&mut log);
        log.entry(&[]);
        assert_eq!(log.state.keys(), 0);
    }
}

#[test]
fn write_in_the_entry_of_a_delete_finds_no_old_key() {
    let mut log = with_prefixes(&[("a/", 3_000)]);
    let incr = Op::Txn(Box::new(Txn::of(Action::incr("a/2999", 1))));
    entry_by(&mut log, vec![("ann", delete_op("a/")), ("bob", incr)]);

    finish_removal(&mut log);
    assert_eq!(all_keys(&log.state), ["a/2999"]);
    assert_eq!(log.state.get(b"a/2999").unwrap().value, "1");
}

#[test]
fn work_of_a_delete_depends_only_on_its_own_keys() {
    let work = |other_keys| {
        let log = with_prefixes(&[("a/", 2_000), ("b/", other_keys)]);
        ["a/1", "a/"].map(|prefix| log.state.rebuilt_bytes(&delete_op(prefix), |_| OpenLength::default(), |_| false))
    };
    let [small, large] = work(0);
    assert_eq!(large - small, 2_000 * COUNTED_KEY_BYTES);
    assert_eq!(work(3_000), [small, large]);
}

#[test]
fn smaller_delete_finishes_first() {
    let mut log = with_prefixes(&[("a/", 9_000), ("b/", 1_500)]);
    delete(&mut log, "a/");
    let (_, revision) = delete(&mut log, "b/");
    log.entry(&[]);

    assert!(!log.state.lacks_removals(&Range::of_prefix("b/"), revision - 1));
    assert!(log.state.has_flushed_keys());
}

#[test]
fn only_large_deletes_wait_while_too_many_are_unfinished() {
    let prefixes = Vec::from_iter((0..=PrefixDelete::UNFINISHED_MAX).map(|number| format!("p{number}/")));
    let mut log = with_prefixes(&[("small/", 3)]);
    for prefix in &prefixes {
        fill(&mut log, prefix, 1_025);
    }

    let deletes = prefixes.iter().map(String::as_str).chain(["small/"]).map(|prefix| ("", delete_op(prefix)));
    let applied = entry_by(&mut log, deletes.collect());
    let is_refused = Vec::from_iter(applied.iter().map(|applied| *applied == Applied::Refused(Refusal::Busy)));
    assert_eq!(is_refused, [&[false; PrefixDelete::UNFINISHED_MAX][..], &[true, false]].concat());

    assert_eq!(delete(&mut log, &prefixes[PrefixDelete::UNFINISHED_MAX]).0, 1_025);
}

#[test]
fn program_waits_only_for_the_keys_of_an_open_delete() {
    let log = with_prefixes(&[("a/", 1), ("b/", 1)]);
    let waits = |access: &dyn Fn(&mut dyn View) -> Result<(), Stop>| {
        let mut overlay = Overlay::default();
        overlay.mark(log.state.applied().next(), &delete_op("a/"));
        access(&mut Run::new(&log.state, overlay, Terms::after(&log.state, log.now, 0))) == Err(Stop::Later)
    };

    for (key, is_marked) in [("a", false), ("a/0000", true), ("a/new", true), ("b/0000", false)] {
        assert_eq!(waits(&|view| view.get(key.as_bytes()).map(drop)), is_marked, "{key}");
    }
    for (start, is_marked) in [("a", true), ("a/1", true), ("b", false)] {
        let bounds = (Included(start.as_bytes()), Unbounded);
        assert_eq!(waits(&|view| view.scan(bounds, &mut |_, _| ControlFlow::Continue(()))), is_marked, "{start}");
    }
}

/// Deletes overlap each other and flushes, while keys return. A copy that starts from a snapshot must end in the same state.
#[test]
fn overlapping_deletes_agree_with_a_set_and_survive_a_snapshot() {
    const PREFIXES: [&str; 6] = ["a/x/", "a/y/", "a/", "__db1__:a/", "__db", ""];

    for seed in 0..6 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut log = with_prefixes(&[("a/x/", 6_000), ("a/y/", 3_000), ("__db1__:a/", 3_000), ("__db2__:", 1_100)]);
        let mut expected = BTreeSet::from_iter(log.state.stored_from(b"").map(|(key, _)| key.to_vec()));

        for _ in 0..5 {
            let prefix = PREFIXES[rng.usize(..PREFIXES.len())];
            let before = expected.len();
            if rng.u8(..4) == 0 {
                flush(&mut log, 1);
                expected.retain(|key| key.starts_with(b"__db"));
            } else {
                expected.retain(|key| !key.starts_with(prefix.as_bytes()));
                assert_eq!(delete(&mut log, prefix).0, (before - expected.len()) as u64, "seed {seed}");
            }

            let returning = PREFIXES[rng.usize(..2)];
            let keys = Vec::from_iter((0..2).map(|_| rng.usize(..5_000)).flat_map(|first| first..first + 1_000));
            for part in keys.chunks(1_000).take(rng.usize(..3)) {
                txn(&mut log, part.iter().map(|number| Action::put(format!("{returning}{number:04}"), "new")));
                expected.extend(part.iter().map(|number| format!("{returning}{number:04}").into_bytes()));
            }
            assert!(log.state.stored_from(b"").map(|(key, _)| key).eq(&expected), "seed {seed}");
            assert_eq!(wrong_index(&log.state), None, "seed {seed}");
        }

        fill(&mut log, "last/", 4_000);
        delete(&mut log, "last/");
        let summary = log.state.begin_snapshot();
        let mut restored = log.clone();
        let load = loader_of(&mut log.state, summary);
        assert!(load(|item| !matches!(item, Item::PrefixDelete(_))).is_none(), "the digest covers the record");
        restored.state = load(|_| true).unwrap();
        assert_eq!((count(&restored.state, ""), wrong_index(&restored.state)), (expected.len() as u64, None));

        for log in [&mut log, &mut restored] {
            log.write(put("a/x/5999", "new"));
            log.write(put_of("other", ""));
            while log.state.has_flushed_keys() {
                log.entry(&[]);
            }
        }
        assert_eq!(restored.state.summary(), log.state.summary(), "seed {seed}");
    }
}
