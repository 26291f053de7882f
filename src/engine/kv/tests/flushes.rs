//! Flushes in the state: what reads and writes see until the flushed keys are removed, and how they are removed.

use super::loader_of;
use crate::kv::data::item::{Flush, Item};
use crate::kv::testing::{Programs, UNIX_MS, del, put, put_of, wrong_index};
use crate::kv::*;
use crate::program::{Stop, View};
use bytes::Bytes;
use std::time::Duration;
use synod_paxos::LogTime;
use synod_proto::kv::lease::LEASE_KEYS_MAX;
use synod_proto::versions::Capability;

const ALL: u16 = u16::MAX;
const SECOND: Duration = Duration::from_secs(1);

/// A store whose database 0 has the keys `k0000`, `k0001` and so on.
pub(super) fn with_keys(count: usize) -> Programs {
    let mut log = Programs::new();
    log.state.raise_version(Capability::Flushes.version());
    log.state.set_history_budget(HISTORY_BYTES);
    log.state.set_ended_budget(HISTORY_BYTES);
    for part in Vec::from_iter(0..count).chunks(1_000) {
        txn(&mut log, part.iter().map(|number| Action::put(format!("k{number:04}"), "old")));
    }
    log
}

pub(super) fn txn(log: &mut Programs, actions: impl IntoIterator<Item = Action>) -> Vec<ActionAnswer> {
    match log.write(Op::Txn(Box::new(Txn::default().then(actions)))).answer {
        Answer::Txn(answer) => answer.answers,
        other => panic!("{other:?}"),
    }
}

pub(super) fn flush(log: &mut Programs, databases: u16) {
    log.run(|view| view.emit(Effect::Flush { databases }).unwrap());
}

/// The write that a leader makes of a flush of all databases.
fn flush_op(log: &Programs) -> Op {
    let mut run = log.view();
    run.emit(Effect::Flush { databases: ALL }).unwrap();
    run.end_unit().unwrap();
    Op::Effects(run.finish().effects(log.state.applied(), None))
}

/// Applies one entry with these writes, each by a user and a client of its own.
pub(super) fn entry_by(log: &mut Programs, writes: Vec<(&str, Op)>) -> Vec<Applied> {
    let slot = log.state.applied().next();
    let authors = writes.iter().map(|(user, _)| log.state.author(user)).collect();
    let commands = Vec::from_iter(writes.into_iter().zip(100..).map(|((_, op), id)| {
        let writer = Writer::Client { id, valid_until: LogTime(60_000) };
        Command { writer, number: slot.0, low: slot.0, op }
    }));

    let mut applied = Vec::new();
    let now = log.now;
    log.state.apply_entry(slot, now, &EntryContent::Authored { unix_ms: UNIX_MS, commands, authors }, &mut applied);
    applied
}

pub(super) fn finish_removal(log: &mut Programs) {
    while log.state.has_flushed_keys() {
        log.entry(&[]);
        assert_eq!(wrong_index(&log.state), None);
    }
}

/// The keys of the first page, which must be the only one.
pub(super) fn listed(state: &State, query: impl Into<Query>) -> Vec<String> {
    let page = state.query(&query.into(), state.log_time());
    assert_eq!(page.next, None);
    page.entries.iter().map(|entry| entry.key.escape_ascii().to_string()).collect()
}

pub(super) fn all_keys(state: &State) -> Vec<String> {
    listed(state, Query::Range(Range::default()))
}

fn last_flush(log: &Programs) -> Flush {
    log.state.last_flushes().next().unwrap()
}

#[test]
fn no_unit_follows_a_flush() {
    with_keys(1).run(|view| {
        view.emit(Effect::Flush { databases: ALL }).unwrap();
        view.end_unit().unwrap();
        assert_eq!(view.begin_unit(), Err(Stop::Later));
    });
}

#[test]
fn small_database_goes_in_one_revision() {
    let mut log = with_keys(500);
    let before = log.state.revision();
    flush(&mut log, 1);
    assert_eq!((log.state.keys(), log.state.revision()), (0, before + 1));
}

#[test]
fn flushed_keys_are_absent_at_once() {
    let mut log = with_keys(3_000);
    txn(&mut log, [Action::grant("lease", SECOND), Action::put_with_lease("z", "old", "lease")]);
    flush(&mut log, 1);
    assert_eq!((log.state.flushed_keys(), log.state.key_counts()[0]), (2_501, Default::default()));

    assert_eq!(log.state.get(b"k2999"), None);
    assert_eq!(all_keys(&log.state), [""; 0]);
    assert_eq!(listed(&log.state, LeaseQuery::Keys { lease: "lease".into(), start: Bytes::new() }), [""; 0]);
    assert_eq!(log.state.stored_from(b"").count(), 0);
    assert_eq!(log.state.read_txn(&Txn::of(Action::get("z")), log.now).unwrap().answers, [ActionAnswer::Absent]);

    let mut view = log.view();
    assert_eq!(view.get(b"z"), Ok(None));
    assert_eq!(view.count_keys(0), Ok(Some(0)));
}

#[test]
fn flush_spares_other_databases() {
    let others = ["__db10__:k", "__db1__:k", "__db__:functions"];
    let mut log = with_keys(2_000);
    for key in others.into_iter().chain(["A", "__db1__", "__db1__;", "__db16__:k", "__db__:functionsX"]) {
        log.write(put_of(key, "old"));
    }
    flush(&mut log, 1);
    assert_eq!(all_keys(&log.state), others);

    flush(&mut log, ALL);
    finish_removal(&mut log);
    assert_eq!(all_keys(&log.state), ["__db__:functions"]);
}

#[test]
fn listings_show_newer_keys_on_both_sides_of_the_removal() {
    let mut log = with_keys(9_000);
    flush(&mut log, 1);
    let keys = ["__db2__:k", "a", "k0001", "k8000", "k8000x", "z"];
    txn(&mut log, keys.map(|key| Action::put(key, "new")));
    log.write(put("k8500", "new"));
    log.write(del("k8500"));

    while log.state.has_flushed_keys() {
        assert_eq!(wrong_index(&log.state), None);
        assert_eq!(all_keys(&log.state), keys);
        let range = Range { start: "k0001".into(), end: "z".into(), reverse: true, ..Range::default() };
        assert_eq!(listed(&log.state, Query::Range(range)), ["k8000x", "k8000", "k0001"]);
        log.entry(&[]);
    }
    assert_eq!(log.state.keys(), keys.len());
}

#[test]
fn write_in_the_entry_of_a_flush_finds_no_old_key() {
    let mut log = with_keys(2_000);
    let flush = flush_op(&log);
    entry_by(&mut log, vec![("ann", flush), ("bob", Op::Txn(Box::new(Txn::of(Action::append("k1999", "new")))))]);

    let found = log.state.get(b"k1999").unwrap();
    assert_eq!((&found.value[..], found.created), (&b"new"[..], log.state.revision()));
}

#[test]
fn deletes_name_the_user_who_flushed() {
    let mut log = with_keys(3_000);
    txn(&mut log, [Action::put_with_ttl("ttl", "old", SECOND)]);
    txn(&mut log, [Action::grant("lease", SECOND), Action::put_with_lease("leased", "old", "lease")]);
    let before = log.state.revision();

    let flush = flush_op(&log);
    entry_by(&mut log, vec![("ann", flush)]);
    entry_by(&mut log, vec![("bob", del("k2999"))]);
    log.now.0 += 2_000;
    finish_removal(&mut log);

    let changes = Vec::from_iter(log.state.changes_after(before).unwrap());
    assert_eq!(changes.len(), 3_002);
    for change in changes {
        assert!(change.string().is_none() && !change.has_expired(), "{:?}", change.key());
        assert_eq!(log.state.users().name(change.mark().user()), Some("ann"));
    }
}

#[test]
fn history_keeps_a_flushed_collection_with_its_deadline() {
    let mut log = with_keys(1_000);
    let deadline = LogTime(90_000);
    log.run(|view| {
        view.emit(Effect::Create { key: b"jobs", kind: 1 }).unwrap();
        view.emit(Effect::Insert { key: b"jobs", subkey: b"1", value: b"" }).unwrap();
        view.emit(Effect::SetDeadline { key: b"jobs", deadline: Deadline::At(deadline) }).unwrap();
    });
    let version = log.state.revision();

    flush(&mut log, 1);
    assert_eq!(log.state.collection_version(b"jobs", version).unwrap().deadline, Some(deadline));
}

#[test]
fn flushed_keys_do_not_fill_their_lease() {
    let mut log = with_keys(0);
    txn(&mut log, [Action::grant("lease", 9 * SECOND)]);
    for part in Vec::from_iter(0..LEASE_KEYS_MAX).chunks(1_000) {
        txn(&mut log, part.iter().map(|number| Action::put_with_lease(number.to_string(), "", "lease")));
    }
    flush(&mut log, 1);

    let attachments = (0..1_024).map(|number| Action::put_with_lease(format!("new{number}"), "", "lease"));
    assert!(txn(&mut log, attachments).iter().all(|answer| *answer == ActionAnswer::Done));
}

#[test]
fn listed_lease_counts_no_flushed_key() {
    let mut log = with_keys(3_000);
    let [flushed, other] = ["z", "__db1__:lock"].map(|key| Action::put_with_lease(key, "", "lease"));
    txn(&mut log, [Action::grant("lease", SECOND), flushed, other]);
    flush(&mut log, 1);

    assert!(log.state.store().get(b"z").is_some(), "it is not removed yet");
    let page = log.state.query(&Query::Leases(LeaseQuery::Range(Range::default())), log.now);
    assert_eq!(page.entries, [LeaseInfo::new("lease".into(), 1_000, 1_000, 1).into_entry()]);
}

#[test]
fn revoke_counts_no_flushed_key() {
    let mut log = with_keys(3_000);
    let [flushed, other] = ["z", "__db1__:lock"].map(|key| Action::put_with_lease(key, "", "lease"));
    txn(&mut log, [Action::grant("lease", SECOND), flushed, other]);
    flush(&mut log, 1);
    log.write(put("z2", "new"));

    assert!(log.state.get(b"__db1__:lock").is_some());
    assert_eq!(txn(&mut log, [Action::revoke("lease")]), [ActionAnswer::Number(1)]);
}

#[test]
fn watch_sees_only_a_later_flush() {
    let mut log = with_keys(3_000);
    let before = log.state.revision();
    flush(&mut log, 1);
    let after = log.state.revision();

    let has_changed =
        |log: &Programs| [before, after].map(|revision| log.view().any_changed(&[("k2999".into(), revision)]).unwrap());
    assert_eq!(has_changed(&log), [true, false]);
    finish_removal(&mut log);
    assert_eq!(has_changed(&log), [true, false], "the delete of the flushed key is no change");

    log.write(put("k2999", "new"));
    log.write(del("k2999"));
    assert_eq!(has_changed(&log), [true, true]);
}

#[test]
fn changes_lack_removals_only_where_flushed_keys_are_left() {
    let mut log = with_keys(3_000);
    let before = log.state.revision();
    flush(&mut log, 1);

    assert!(log.state.lacks_removals(&Range::of_prefix("k2"), before));
    assert!(!log.state.lacks_removals(&Range::of_prefix("k2"), before + 1), "no page of that revision has them");
    for prefix in ["k01", "lock/", "__db1__:"] {
        assert!(!log.state.lacks_removals(&Range::of_prefix(prefix), before), "{prefix}");
    }
}

#[test]
fn record_describes_the_last_flush_of_any_keys() {
    let mut log = with_keys(3_000);
    let first = log.state.revision();
    flush(&mut log, ALL);
    flush(&mut log, ALL);
    let Flush { revision, previous_revision, keys, .. } = last_flush(&log);
    assert_eq!((revision, previous_revision, keys), (first, 0, 3_000));

    log.write(put("new", "1"));
    let written = log.state.revision();
    flush(&mut log, ALL);
    let Flush { revision, previous_revision, keys, mark, .. } = last_flush(&log);
    assert!(revision >= written && log.state.get(b"new").is_none());
    assert_eq!((previous_revision, keys, mark.unix_ms()), (first, 1, UNIX_MS));
    assert_eq!(log.state.last_flushes().count(), 1, "the other databases had no keys");
}

/// What a transaction does that flushes database 0, and then sets `k0001`.
fn flush_in_transaction(view: &mut dyn View, keys: usize) {
    view.emit(Effect::FlushRecord { databases: 1 }).unwrap();
    for number in 0..keys {
        view.emit(Effect::Remove { key: format!("k{number:04}").as_bytes() }).unwrap();
    }
    view.emit(Effect::Put { key: b"k0001", value: b"new", deadline: Deadline::Never }).unwrap();
}

#[test]
fn flush_in_a_transaction_is_recorded() {
    let mut log = with_keys(1_500);
    let before = log.state.revision();
    log.run(|view| flush_in_transaction(view, 1_500));

    let Flush { db, revision, keys, .. } = last_flush(&log);
    assert_eq!((db, revision, keys), (0, before, 1_500));
    assert_eq!((all_keys(&log.state), wrong_index(&log.state)), (vec!["k0001".into()], None));
    assert!(!log.state.has_flushed_keys());
}

#[test]
fn flush_in_a_transaction_spares_its_later_writes_among_flushed_keys() {
    let mut log = with_keys(3_000);
    flush(&mut log, 1);
    log.write(put("k0000", "between"));
    log.run(|view| flush_in_transaction(view, 1));

    assert!(log.state.has_flushed_keys());
    assert_eq!((last_flush(&log).keys, wrong_index(&log.state)), (1, None));
    finish_removal(&mut log);
    assert_eq!(all_keys(&log.state), ["k0001"]);
}

#[test]
fn flush_in_a_transaction_is_no_change_of_keys_that_were_flushed_before() {
    let mut log = with_keys(3_000);
    let before = log.state.revision();
    flush(&mut log, 1);
    let between = log.write(put("k0000", "between")).revision;
    log.run(|view| flush_in_transaction(view, 1));

    let has_changed = |log: &Programs| log.view().any_changed(&[("k2999".into(), between)]).unwrap();
    assert!(log.state.has_flushed_keys() && !has_changed(&log));
    finish_removal(&mut log);
    assert!(!has_changed(&log));
    assert_eq!(log.state.changes_after(between).unwrap().last().unwrap().flushed_after(), Some(before));
}

#[test]
fn flush_in_a_transaction_follows_no_write_of_its_program() {
    let log = with_keys(1);
    let mut view = log.view();
    view.emit(Effect::Put { key: b"a", value: b"1", deadline: Deadline::Never }).unwrap();
    view.end_unit().unwrap();
    view.begin_unit().unwrap();
    assert_eq!(view.emit(Effect::FlushRecord { databases: 1 }), Err(Stop::Later));
}

#[test]
fn removal_continues_from_a_snapshot() {
    let mut log = with_keys(4_000);
    flush(&mut log, 1);
    txn(&mut log, ["a", "k3000", "z"].map(|key| Action::put(key, "new")));
    let summary = log.state.begin_snapshot();
    let mut restored = log.clone();
    finish_removal(&mut log);

    let load = loader_of(&mut log.state, summary);
    assert!(load(|item| !matches!(item, Item::Flush(_))).is_none(), "the digest covers the record");
    restored.state = load(|_| true).unwrap();
    assert_eq!(all_keys(&restored.state), ["a", "k3000", "z"]);
    assert_eq!(restored.state.key_counts()[0].keys, 3);

    finish_removal(&mut restored);
    assert_eq!(restored.state.summary(), log.state.summary());
}

#[test]
fn replay_stops_within_a_removal() {
    let mut log = with_keys(3_000);
    flush(&mut log, 1);
    let target = log.state.revision() + 1;
    log.state.revision_max = target;

    let deletes = (1_000..2_000).map(|number| Action::del(format!("k{number}")));
    let applied = entry_by(&mut log, vec![("", Op::Txn(Box::new(Txn::default().then(deletes))))]);
    assert_eq!((applied.len(), log.state.revision(), wrong_index(&log.state)), (0, target, None));
}

#[test]
fn past_has_all_keys_of_a_flush_or_none() {
    let mut log = with_keys(0);
    let mut lives = Vec::new();
    // Each flush comes before the keys of the earlier ones are gone.
    for (round, count) in [7_000, 1, 1].into_iter().enumerate() {
        for part in Vec::from_iter(0..count).chunks(1_000) {
            txn(&mut log, part.iter().map(|number| Action::put(format!("z{round}:{number:04}"), "old")));
        }
        let written = log.state.revision();
        flush(&mut log, 1);
        lives.push(written..log.state.revision());
    }
    assert!(log.state.has_flushed_keys());

    let last_keys = ["z0:6999", "z1:0000", "z2:0000"];
    let by_name = Query::Keys(last_keys.map(Bytes::from).into());
    let by_range = Query::Range(Range { start: last_keys[0].into(), ..Range::default() });
    for _ in 0..10 {
        for revision in lives[0].start..=log.state.revision() {
            let living = lives.iter().position(|life| life.contains(&revision)).map(|round| last_keys[round]);
            for query in [&by_name, &by_range] {
                assert_eq!(listed(&log.state, query.clone().at(revision)), living.as_slice(), "{revision}");
            }
        }
        log.write(put_of("other", ""));
    }
    assert!(!log.state.has_flushed_keys());
}
