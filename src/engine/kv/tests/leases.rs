//! Leases in the state: their schedules, limits, snapshots and programs.

use crate::kv::data::item::Item;
use crate::kv::programs::interface::{Stop, View};
use crate::kv::state::snapshot::{Checker, LoadError, Loader};
use crate::kv::testing::{Programs, put};
use crate::kv::*;
use crate::storage::state_codec::{put_item, take_item};
use ActionAnswer::{Absent, Done, Failed, Number};
use bytes::Bytes;
use fastrand::Rng;
use std::ops::{Bound, ControlFlow};
use std::time::Duration;
use synod_paxos::{LogTime, Slot};
use synod_proto::kv::lease::{LEASE_KEY_BYTES_MAX, LEASE_KEYS_MAX};
use synod_proto::versions::Capability;
use synod_proto::wire::bytes::Reader;

const WHOLE: u16 = Capability::WholeTransactions.version();
const STRICT: u16 = Capability::StrictTransactions.version();

fn grant(lease: impl Into<Bytes>, ttl_ms: u64) -> Action {
    Action::grant(lease, Duration::from_millis(ttl_ms))
}

fn attached(key: impl Into<Bytes>, lease: impl Into<Bytes>) -> Action {
    Action::put_with_lease(key, "1", lease)
}

fn op(actions: impl IntoIterator<Item = Action>) -> Op {
    Op::Txn(Box::new(Txn::default().then(actions)))
}

fn run(log: &mut Programs, actions: impl IntoIterator<Item = Action>) -> Vec<ActionAnswer> {
    match log.write(op(actions)).answer {
        Answer::Txn(answer) => answer.answers,
        other => panic!("{other:?}"),
    }
}

/// The lease `l` of 100 ms, with the keys `a` and `b`.
fn with_lease() -> Programs {
    let mut log = Programs::new();
    run(&mut log, [grant("l", 100), attached("a", "l"), attached("b", "l")]);
    log
}

/// Adds more keys with this TTL than one entry can expire.
fn add_backlog(log: &mut Programs, ttl_ms: u64) {
    let put = |key| Action::put_with_ttl(format!("backlog{key}"), "", Ttl::After(ttl_ms));
    run(log, (0..1024).map(put));
    run(log, (1024..2048).map(put));
}

fn pass(log: &mut Programs, ms: u64) {
    log.now.0 += ms;
    log.entry(&[]);
}

fn entries(log: &Programs, query: LeaseQuery) -> Vec<Entry> {
    let mut next = Some(Query::from(query));
    let mut all = Vec::new();
    while let Some(query) = next {
        let page = log.state.query_page(&query, log.now, 1).page;
        next = query.after(&page);
        all.extend(page.entries);
    }
    all
}

fn keys_of(log: &Programs, lease: &'static str) -> Vec<Bytes> {
    let entries = entries(log, LeaseQuery::keys(lease));
    entries.into_iter().map(|entry| entry.key).collect()
}

/// The revision of each change of `a` and `b` after `revision`, and whether it is an expiry.
fn changes(log: &Programs, revision: u64) -> Vec<(u64, bool)> {
    let changes = log.state.changes_after(revision).unwrap();
    let changes = changes.filter(|change| change.key().len() == 1);
    changes.map(|change| (change.revision(), change.has_expired())).collect()
}

#[test]
fn a_keep_alive_that_races_with_expiry_keeps_all_keys_or_none() {
    for has_backlog in [false, true] {
        for (after_ms, answer) in [(99, Number(100)), (100, Failed(ActionError::NoLease))] {
            let mut log = with_lease();
            if has_backlog {
                add_backlog(&mut log, 99);
            }
            log.now.0 += after_ms;
            let is_kept = answer == Number(100);
            assert_eq!(run(&mut log, [Action::keep_alive("l")]), [answer]);
            let revision = log.state.revision();
            let expected = if is_kept { vec![] } else { vec![(revision, true); 2] };
            assert_eq!(changes(&log, 1), expected);
            pass(&mut log, 99);
            assert_eq!(["a", "b"].map(|key| log.state.get(key.as_bytes()).is_some()), [is_kept; 2]);
            pass(&mut log, 1);
            assert_eq!(["a", "b"].map(|key| log.state.get(key.as_bytes())), [None, None]);
        }
    }
}

#[test]
fn a_due_lease_is_absent_before_it_is_removed_and_a_command_on_one_key_removes_all() {
    let mut log = with_lease();
    assert!(log.state.is_due_by(b"a", LogTime(log.now.0 + 100)));
    add_backlog(&mut log, 99);
    pass(&mut log, 100);
    assert_eq!((log.state.leases(), log.state.get(b"b")), (1, None));
    for query in [LeaseQuery::Range(Range::default()), LeaseQuery::keys("l"), LeaseQuery::OfKeys(vec!["a".into()])] {
        assert_eq!(entries(&log, query), []);
    }
    let revision = log.write(put("a", "new")).revision;
    let ended = (revision - 1, true);
    assert_eq!(changes(&log, 1), [ended, ended, (revision, false)]);
    assert_eq!(log.state.leases(), 0);
}

/// Applies a grace for an outage that ends `outage_ms` after the last entry.
fn give_grace(log: &mut Programs, outage_ms: u64) -> Grace {
    let resumed = LogTime(log.state.log_time().0 + outage_ms);
    let grace = Grace { resumed, due_by: resumed };
    log.state.raise_version(Capability::LeaseGrace.version());
    let slot = log.state.applied().next();
    log.state.apply_entry(slot, LogTime(0), &EntryContent::<Bytes>::Grace(grace), &mut Vec::new());
    grace
}

#[test]
fn grace_returns_with_a_renewal() {
    let mut log = with_lease();
    for _ in 0..2 {
        give_grace(&mut log, 500);
        pass(&mut log, 599);
        assert_eq!(run(&mut log, [Action::keep_alive("l")]), [Number(100)]);
    }

    give_grace(&mut log, 500);
    give_grace(&mut log, 1_000);
    pass(&mut log, 600);
    assert_eq!((log.state.leases(), log.state.keys()), (0, 0));
}

#[test]
fn grace_spares_no_lock_and_no_long_or_due_lease() {
    let mut log = Programs::new();
    let short = ["lock/a/1", "lock-queue/a/1", "short"].map(|id| grant(id, 60_000));
    run(&mut log, short.into_iter().chain([grant("long", 60_001), grant("due", 100)]));
    add_backlog(&mut log, 99);
    pass(&mut log, 100);
    assert_eq!(log.state.leases(), 5, "the backlog delays the removal of the due lease");

    give_grace(&mut log, 70_000);
    pass(&mut log, 70_000);
    let left = entries(&log, LeaseQuery::Range(Range::default()));
    assert_eq!(Vec::from_iter(left.into_iter().map(|entry| entry.key)), ["short"]);
}

#[test]
fn one_entry_gives_a_bounded_number_of_graces() {
    let mut log = Programs::new();
    for part in 0..3 {
        run(&mut log, (0..1_000).map(|number| grant(format!("{part}/{number}"), 100)));
    }
    let grace = give_grace(&mut log, 500);
    assert!(log.state.awaits_grace(grace));
    give_grace(&mut log, 500);
    assert!(!log.state.awaits_grace(grace));

    pass(&mut log, 599);
    assert_eq!(log.state.leases(), 3_000);
}

#[test]
fn only_changes_of_keys_take_a_revision() {
    let mut log = Programs::new();
    let actions = [grant("l", 100), grant("l", 5), grant("m", 5), Action::revoke("m"), Action::attach("a", "l")];
    let exists = Failed(ActionError::LeaseExists);
    assert_eq!(run(&mut log, actions), [Done, exists, Done, Number(0), Absent]);
    assert_eq!(run(&mut log, [attached("a", "m")]), [Failed(ActionError::NoLease)]);
    assert!(log.state.needs_time() && !log.state.is_untouched());
    log.now.0 += 50;
    run(&mut log, [Action::keep_alive("l")]);
    assert_eq!(log.state.timeline().guarded_until, LogTime(log.now.0 + 100));
    pass(&mut log, 100);
    assert_eq!((log.state.revision(), log.state.leases(), log.state.keys()), (0, 0, 0));
}

#[test]
fn a_write_that_keeps_the_ttl_keeps_the_lease() {
    let effect = |effect: Effect<'static>| move |log: &mut Programs| log.run(|view| view.emit(effect).unwrap());
    let action = |action: Action| move |log: &mut Programs| drop(run(log, [action.clone()]));
    let key = &b"a"[..];
    let value = &b"2"[..];
    let put_until = |deadline| effect(Effect::Put { key, value, deadline });
    let deadline = Deadline::At(LogTime(1_100));
    type Write<'a> = &'a dyn Fn(&mut Programs);
    let table: [(Write, &[&str]); 11] = [
        (&action(Action::incr("a", 1)), &["a", "b"]),
        (&action(Action::put_with_ttl("a", "2", Ttl::Keep)), &["a", "b"]),
        (&action(Action::expire("a", Ttl::After(100))), &["b"]),
        (&action(Action::del("a")), &["b"]),
        (&|log| drop(log.write(put("a", "2"))), &["b"]),
        (&put_until(Deadline::Keep), &["a", "b"]),
        (&put_until(Deadline::Never), &["b"]),
        (&effect(Effect::Write { key, offset: 1, part: value }), &["a", "b"]),
        (&effect(Effect::SetDeadline { key, deadline }), &["b"]),
        (&effect(Effect::Copy { from: key, to: b"c" }), &["a", "b"]),
        (&effect(Effect::Create { key, kind: 1 }), &["b"]),
    ];
    for (row, (write, kept)) in table.into_iter().enumerate() {
        let mut log = with_lease();
        write(&mut log);
        assert_eq!(keys_of(&log, "l"), kept, "row {row}");
        let keys = log.state.keys();
        assert_eq!(run(&mut log, [Action::revoke("l")]), [Number(kept.len() as i64)]);
        assert_eq!(log.state.keys(), keys - kept.len(), "row {row}");
    }
}

#[test]
fn actions_see_the_revoke_before_them_and_an_id_can_be_granted_again() {
    let mut log = with_lease();
    let usage = log.state.usage();
    let actions = [
        attached("c", "l"),
        Action::put("b", "own"),
        Action::revoke("l"),
        Action::get("a"),
        Action::keep_alive("l"),
        grant("l", 7),
        attached("a", "l"),
    ];
    let gone = Failed(ActionError::NoLease);
    assert_eq!(run(&mut log, actions), [Done, Done, Number(2), Absent, gone, Done, Done]);
    assert_eq!(log.state.get(b"a").unwrap().created, 2);
    let leases = entries(&log, LeaseQuery::Range(Range::default()));
    assert_eq!(leases, [LeaseInfo::new("l".into(), 7, 7, 1).into_entry()]);
    let of_keys = entries(&log, LeaseQuery::OfKeys(["b", "a", "c"].map(Bytes::from).into()));
    assert_eq!((of_keys.len(), &*of_keys[0].value.value), (1, &b"l"[..]));
    pass(&mut log, 7);
    assert_eq!((log.state.keys(), log.state.expiring_keys(), log.state.leases()), (1, 0, 0));
    assert!(log.state.usage() - log.state.kept_reply_bytes() < usage / 2);
}

#[test]
fn a_lease_and_the_revokes_of_one_transaction_are_bounded() {
    for (count, length) in [(LEASE_KEYS_MAX, 5), (LEASE_KEY_BYTES_MAX / 1024, 1024)] {
        let mut log = with_lease();
        run(&mut log, [grant("big", 100)]);
        let keys: Vec<String> = (0..count).map(|key| format!("{key:0length$}")).collect();
        for keys in keys.chunks(1000) {
            run(&mut log, keys.iter().map(|key| attached(key.clone(), "big")));
        }
        let more = [Action::attach("a", "big"), attached(keys[0].clone(), "big")];
        assert_eq!(run(&mut log, more), [Failed(ActionError::LeaseFull), Done]);
        let both = ["big", "l"].map(Action::revoke);
        assert_eq!(run(&mut log, both), [Number(count as i64), Failed(ActionError::TooLarge)]);
        assert_eq!(keys_of(&log, "l"), ["a", "b"]);
    }
}

#[test]
fn the_quota_knows_the_growth_of_each_action() {
    let mut log = Programs::new();
    log.write(put("a", "1"));
    for action in [grant("l", 9), Action::attach("a", "l"), attached("b", "l")] {
        let op = op([action]);
        let before = log.state.data_usage();
        let growth_max = cost::usage::growth_max(&op, log.state.overheads());
        assert!(op.adds_data());
        log.write(op);
        assert!((before + 1..=before + growth_max).contains(&log.state.data_usage()));
    }
    assert!(!op([Action::keep_alive("l"), Action::revoke("l")]).adds_data());
}

#[test]
fn numbers_are_compared_and_an_absent_key_is_zero() {
    use Comparison::*;
    let mut log = Programs::new();
    run(&mut log, [Action::put("n", "-3"), Action::put("text", "07")]);
    for (key, value, expected) in [
        ("n", -3, &[LessOrEqual, Equal, GreaterOrEqual][..]),
        ("n", -4, &[NotEqual, GreaterOrEqual, Greater]),
        ("absent", 1, &[Less, LessOrEqual, NotEqual]),
        ("text", 7, &[]),
    ] {
        let holds = |comparison: &Comparison| {
            let txn = Txn::when([Condition::number(key, *comparison, value)]);
            matches!(log.write(Op::Txn(Box::new(txn))).answer, Answer::Txn(answer) if answer.held)
        };
        assert_eq!(Vec::from_iter(Comparison::ALL.into_iter().filter(holds)), expected);
    }
}

#[test]
fn a_program_waits_for_an_open_renewal_of_a_lease_that_looks_due() {
    let mut log = with_lease();
    log.write(put("own", "1"));
    let attempt = |open: Action, access: &dyn Fn(&mut dyn View) -> Result<bool, Stop>| {
        let mut overlay = Overlay::default();
        overlay.mark(Slot(3), &op([open]));
        let terms = Terms::after(&log.state, LogTime(log.now.0 + 100), 0);
        access(&mut Run::new(&log.state, overlay, terms))
    };
    let scan = |view: &mut dyn View| {
        let all = (Bound::Unbounded, Bound::Unbounded);
        view.scan(all, &mut |_, _| ControlFlow::Continue(()))?;
        Ok(true)
    };
    let get = |key: &'static [u8]| move |view: &mut dyn View| view.get(key).map(|found| found.is_some());
    for open in [Action::keep_alive("l"), Action::revoke("l")] {
        assert_eq!(attempt(open.clone(), &get(b"a")), Err(Stop::Later));
        assert_eq!(attempt(open.clone(), &scan), Err(Stop::Later));
        assert_eq!(attempt(open, &get(b"own")), Ok(true));
    }
    assert_eq!(attempt(grant("m", 1), &get(b"a")), Ok(false));
}

#[test]
fn a_program_that_changes_a_key_of_a_due_lease_ends_the_whole_lease_first() {
    let mut log = with_lease();
    add_backlog(&mut log, 99);
    log.now.0 += 100;
    let key = &b"a"[..];
    let value = &b"2"[..];
    let deadline = Deadline::Keep;
    log.run(|view| view.emit(Effect::Put { key, value, deadline }).unwrap());
    let revision = log.state.revision();
    let ended = (revision - 1, true);
    assert_eq!(changes(&log, 1), [ended, ended, (revision, false)]);
    assert_eq!(log.state.visible(key).unwrap().lifetime(), None);
}

fn random_step(log: &mut Programs, rng: &mut Rng) {
    log.now.0 += rng.u64(..6);
    let action = |_| {
        let key = format!("k{}", rng.u8(..12));
        let lease = format!("l{}", rng.u8(..6));
        match rng.u8(..8) {
            0 | 1 => grant(lease, rng.u64(1..80)),
            2 => Action::keep_alive(lease),
            3 => Action::revoke(lease),
            4 => Action::put_with_ttl(key, "", Ttl::After(rng.u64(1..80))),
            _ => attached(key, lease),
        }
    };
    run(log, (0..4).map(action));
}

/// The items of a snapshot, through their encoding. `between` runs after each.
fn snapshot(log: &mut Programs, mut between: impl FnMut(&mut Programs)) -> Vec<Item> {
    let mut bytes = Vec::new();
    log.state.begin_snapshot();
    while log.state.next_of_snapshot(1, &mut |item| put_item(item, &mut bytes)).unwrap() {
        between(log);
    }
    let mut from = Reader::copying(&bytes);
    std::iter::from_fn(|| (from.left() > 0).then(|| take_item(&mut from).unwrap())).collect()
}

#[test]
fn a_snapshot_has_the_leases_of_its_slot_and_continues_like_the_original() {
    for seed in 0..20 {
        println!("seed {seed}");
        let mut log = Programs::new();
        let mut rng = Rng::with_seed(seed);
        for _ in 0..20 {
            random_step(&mut log, &mut rng);
        }
        let summary = log.state.summary();
        let still = snapshot(&mut log, |_| {});
        let mut loader = Loader::new(summary, State::new());
        let mut checker = Checker::new(summary);
        for item in &still {
            checker.add(item.as_ref()).and(loader.add(item.as_ref())).unwrap();
        }
        checker.finish().unwrap();
        let mut copy = log.clone();
        copy.state = loader.finish().unwrap();
        let mut same = rng.clone();
        let mut steps = 0;
        let changing = snapshot(&mut log, |log| {
            random_step(log, &mut rng);
            steps += 1;
        });
        assert_eq!(changing, still);
        for _ in 0..steps {
            random_step(&mut copy, &mut same);
        }
        assert_eq!(copy.state.summary(), log.state.summary());
        assert_eq!(copy.state.usage(), log.state.usage());
    }
}

#[test]
fn a_key_without_its_lease_is_refused_in_a_snapshot() {
    let mut log = with_lease();
    let summary = log.state.summary();
    let items = snapshot(&mut log, |_| {});
    let key = items.last().unwrap();
    assert_eq!(Checker::new(summary).add(key.as_ref()), Err(LoadError::Order));
    assert_eq!(Loader::new(summary, State::new()).add(key.as_ref()), Err(LoadError::Order));
}

#[test]
fn two_leases_with_one_id_are_refused_in_a_snapshot() {
    let summary = with_lease().state.summary();
    let mut loader = Loader::new(summary, State::new());
    let mut checker = Checker::new(summary);
    for (number, expected) in [(1, Ok(())), (2, Err(LoadError::Order))] {
        let id = b"id".as_slice().into();
        let number = LeaseNumber(number);
        let deadline = LogTime(9_000);
        let head = item::LeaseHead { number, ttl_ms: 5, deadline, has_grace: false };
        let lease = Item::Lease { id, head };
        assert_eq!(checker.add(lease.as_ref()), expected);
        assert_eq!(loader.add(lease.as_ref()), expected);
    }
}

/// A log of this version with the lease `l`, which has the keys `a` and `lock/job`, and with a key `text` that is no number.
fn with_lock(version: u16) -> Programs {
    let mut log = Programs::new();
    log.upgrade(version);
    let text = Action::put("text", "x");
    run(&mut log, [grant("l", 100), attached("a", "l"), attached("lock/job", "l"), text]);
    log
}

#[test]
fn failed_write_rolls_back_keys_and_leases() {
    let failures = [
        (Action::incr("text", 1), ActionError::NotANumber),
        (Action::incr_decimal("text", "1"), ActionError::NotADecimal),
        (Action::incr("new", i64::MAX), ActionError::Overflow),
        (Action::set_range("text", 16 << 20, "x"), ActionError::TooLarge),
        (attached("b", "l"), ActionError::NoLease),
        (Action::attach("text", "l"), ActionError::NoLease),
    ];
    for (failing, error) in failures {
        let mut log = with_lock(WHOLE);
        let before = (log.state.revision(), log.state.store().content());
        log.now.0 += 50;

        let earlier = [grant("m", 100), Action::keep_alive("l"), attached("new", "m"), Action::revoke("l")];
        let answers = run(&mut log, earlier.into_iter().chain([failing, Action::del("text")]));
        let mut expected = vec![Failed(ActionError::RolledBack); 6];
        expected[4] = Failed(error);
        assert_eq!(answers, expected);
        assert_eq!((log.state.revision(), log.state.store().content()), before, "{error}");
    }
}

#[test]
fn failed_write_keeps_the_others_before_version_8() {
    let mut log = with_lock(WHOLE - 1);
    let answers = run(&mut log, [Action::del("a"), Action::incr("text", 1), Action::incr("new", 1)]);
    assert_eq!(answers, [Done, Failed(ActionError::NotANumber), Number(1)]);
    assert!(log.state.get(b"a").is_none() && log.state.get(b"new").is_some());
}

#[test]
fn failed_read_or_lease_action_rolls_back() {
    let failures = [
        (Action::get("large"), ActionError::TooLarge),
        (grant("l", 100), ActionError::LeaseExists),
        (Action::keep_alive("m"), ActionError::NoLease),
        (Action::revoke("m"), ActionError::NoLease),
        // The lease of a lock guards other keys like any lease.
        (Action::keep_alive("lock/job/1"), ActionError::NoLease),
    ];
    for (failing, error) in failures {
        let mut log = with_lock(STRICT);
        log.write(testing::put_of("large", vec![0; 2 << 20]));
        let before = (log.state.revision(), log.state.store().content());

        let answers = run(&mut log, [Action::del("a"), failing, grant("n", 100)]);
        assert_eq!(answers, [ActionError::RolledBack, error, ActionError::RolledBack].map(Failed));
        assert_eq!((log.state.revision(), log.state.store().content()), before, "{error}");
    }
}

#[test]
fn renewals_revocations_and_actions_of_a_lock_fail_alone() {
    let mut log = with_lock(STRICT);
    let gone = Failed(ActionError::NoLease);
    assert_eq!(run(&mut log, ["m", "l"].map(Action::keep_alive)), [gone.clone(), Number(100)]);
    assert_eq!(run(&mut log, ["m", "l"].map(Action::revoke)), [gone.clone(), Number(2)]);

    let lease = "lock/job/1";
    run(&mut log, [grant(lease, 100)]);
    let take =
        [Action::revoke("lock-queue/job/1"), grant(lease, 100), Action::keep_alive(lease), attached("lock/job", lease)];
    assert_eq!(run(&mut log, take), [gone, Failed(ActionError::LeaseExists), Number(100), Done]);
}

#[test]
fn names_of_locks_alone_tolerate_no_failure() {
    let mut log = with_lock(STRICT);
    run(&mut log, [grant("lock/job/1", 100)]);
    for branch in [
        [Action::keep_alive("lock/job/gone"), Action::put("lock/result", "done")],
        [Action::keep_alive("lock/job/gone"), attached("lock/result", "lock/job/1")],
        [Action::revoke("lock/job/gone"), Action::put("lock/result", "done")],
        [grant("lock/job/1", 100), attached("lock/result", "lock/job/1")],
    ] {
        assert_eq!(run(&mut log, branch.clone())[1], Failed(ActionError::RolledBack), "{branch:?}");
    }
}

#[test]
fn failed_read_or_lease_action_rolls_nothing_back_in_version_8() {
    let mut log = with_lock(WHOLE);
    log.write(testing::put_of("large", vec![0; 2 << 20]));
    let failing = [Action::get("large"), grant("l", 100), Action::keep_alive("m"), Action::revoke("m")];
    let answers = run(&mut log, failing.into_iter().chain([Action::del("a")]));

    let errors = [ActionError::TooLarge, ActionError::LeaseExists, ActionError::NoLease, ActionError::NoLease];
    assert_eq!(answers, [&errors.map(Failed)[..], &[Done]].concat());
    assert!(log.state.get(b"a").is_none());
}

#[test]
fn held_lock_keeps_its_lease() {
    let hour = Ttl::After(3_600_000);
    for (version, key, ttl, answer) in [
        (WHOLE, "lock/job", hour, Failed(ActionError::HeldLock)),
        (WHOLE, "lock/job", Ttl::Never, Failed(ActionError::HeldLock)),
        (WHOLE, "lock/job", Ttl::Keep, Done),
        (WHOLE, "lock/job", Ttl::At(1), Done),
        (WHOLE, "lock/unleased", hour, Done),
        (WHOLE, "a", hour, Done),
        (WHOLE - 1, "lock/job", hour, Done),
    ] {
        let mut log = with_lock(version);
        run(&mut log, [Action::put_with_ttl("lock/unleased", "1", Ttl::After(100))]);
        assert_eq!(run(&mut log, [Action::expire(key, ttl)]), std::slice::from_ref(&answer), "{version} {key} {ttl:?}");

        let deadline = match ttl {
            Ttl::Never => Deadline::Never,
            Ttl::Keep => Deadline::Keep,
            Ttl::After(ms) => Deadline::At(LogTime(log.now.0 + ms)),
            Ttl::At(_) => continue, // a program removes the key instead
        };
        if version < WHOLE {
            continue; // only a stored log has that version, and programs do not run again
        }
        let emitted = with_lock(version).run(|view| view.emit(Effect::SetDeadline { key: key.as_bytes(), deadline }));
        assert_eq!(emitted.is_ok(), answer == Done, "a program: {version} {key} {ttl:?}");
    }
}
