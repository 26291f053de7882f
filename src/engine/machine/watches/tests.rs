use super::*;
use crate::kv::query::PAGE_BYTES;
use crate::kv::testing::{ClientLog, Programs, put_of};
use crate::kv::{Action, Deadline, Effect, Op, Ttl, Txn, WriteSpan};
use bytes::Bytes;
use fastrand::Rng;
use synod_proto::wire::Served;

const FRESH: Option<Duration> = Some(Duration::from_millis(4));

fn new_watches() -> Watches {
    Watches::new(PAGE_BYTES, Duration::from_millis(300))
}

fn id(connection: u64, request: u64) -> RequestId {
    RequestId { connection, request }
}

/// A watcher that keeps what it was told.
struct Watcher {
    id: RequestId,
    range: Range,
    after: u64,
    told: Vec<KeyChange>,
    told_to: u64,
}

impl Watcher {
    fn receive(&mut self, changes: KeyChanges) {
        assert!(changes.revision >= self.told_to, "progress goes forward");
        for change in &changes.changes {
            assert!(change.revision > self.told_to && change.revision <= changes.revision);
        }
        self.told.extend(changes.changes);
        self.told_to = changes.revision;
    }
}

/// All changes of the log, one after another, as a model without watches.
fn all_changes(state: &State) -> Vec<(u64, Bytes, Option<Bytes>)> {
    let changes = state.changes_after(0).expect("all are remembered");
    let copy = |change: &Recorded| {
        let key = Bytes::copy_from_slice(change.key());
        (change.revision(), key, change.to_bytes())
    };
    changes.map(copy).collect()
}

fn key(rng: &mut Rng) -> String {
    format!("{}{}", rng.choice(["a", "b", "ab", "ba"]).expect("a choice"), rng.u8(0..4))
}

fn transact(log: &mut ClientLog, then: Vec<Action>) {
    let txn = Txn { then, ..Txn::default() };
    log.write(Op::Txn(Box::new(txn)));
}

fn write(log: &mut ClientLog, rng: &mut Rng) {
    match rng.u8(0..4) {
        0 => drop(log.write(Op::Del { key: key(rng).into(), want_previous: false })),
        1 => {
            let put =
                |rng: &mut Rng| Action::Put { key: key(rng).into(), value: "in a transaction".into(), ttl: Ttl::Never };
            transact(log, (0..rng.usize(2..5)).map(|_| put(rng)).collect());
        }
        _ => drop(log.write(put_of(key(rng), vec![b'v'; rng.usize(0..9)]))),
    }
}

fn some_range(rng: &mut Rng) -> Range {
    match rng.u8(0..3) {
        0 => Range::of_key(key(rng)),
        1 => Range::of_prefix(rng.choice(["", "a", "b", "ab"]).expect("a choice")),
        _ => Range { start: key(rng).into(), end: key(rng).into(), ..Range::default() },
    }
}

#[test]
fn each_watch_reports_each_change_of_its_range_once() {
    for seed in 0..60 {
        let mut rng = Rng::with_seed(seed);
        let mut log = ClientLog::new();
        let mut watches = new_watches();
        let mut watchers = Vec::new();
        for turn in 0..80 {
            for _ in 0..rng.usize(0..4) {
                write(&mut log, &mut rng);
            }
            let revision = log.state.revision();
            if turn < 40 {
                let after = rng.u64(0..=revision + 3);
                let id = id(turn % 5, turn);
                let range = some_range(&mut rng);
                let begun = watches.begin(Time::ZERO, id, range.clone(), after, &log.state);
                begun.expect("there is room");
                let told = Vec::new();
                let told_to = after;
                watchers.push(Watcher { id, range, after, told, told_to });
            }
            let is_last = turn == 79;
            let mut has_room = |_| is_last || rng.u8(0..3) > 0;
            let mut directives = Vec::new();
            watches.report(Time::ZERO, &log.state, None, &mut has_room, &mut directives);
            for directive in directives {
                let Directive::WatchReply { id, reply, .. } = directive else { panic!("{directive:?}") };
                let Outcome::Done(Served::Changes(mut changes)) = reply.outcome else { panic!("{reply:?}") };
                let watcher = watchers.iter_mut().find(|watcher| watcher.id == id).expect("it watches");
                if changes.revision < watcher.told_to && changes.changes.is_empty() {
                    changes.revision = watcher.told_to; // the node was behind
                }
                watcher.receive(changes);
            }
        }
        let all = all_changes(&log.state);
        for watcher in watchers {
            let is_its = |(revision, key, _): &&(u64, Bytes, Option<Bytes>)| {
                *revision > watcher.after && watcher.range.contains(key)
            };
            let expected: Vec<_> = all.iter().filter(is_its).cloned().collect();
            let told = watcher.told.into_iter().map(|change| (change.revision, change.key, change.value));
            assert_eq!(told.collect::<Vec<_>>(), expected, "seed {seed}, {:?}", watcher.range);
        }
    }
}

/// Reports to all, and returns what each was told.
fn report(watches: &mut Watches, at: Time, state: &State, age: Option<Duration>) -> Vec<(u64, Served)> {
    let mut directives = Vec::new();
    watches.report(at, state, age, &mut |_| true, &mut directives);
    let told = directives.into_iter().map(|directive| match directive {
        Directive::WatchReply { id, reply: Reply { outcome: Outcome::Done(served), .. }, .. } => (id.request, served),
        other => panic!("{other:?}"),
    });
    told.collect()
}

fn progress(revision: u64, age_ms: u32) -> Served {
    let changes = Vec::new();
    Served::Changes(KeyChanges { revision, age_ms, changes, ..KeyChanges::default() })
}

/// Watch 7 of a key that never changes, at revision 10.
fn quiet_watch() -> (ClientLog, Watches) {
    let mut log = ClientLog::new();
    let mut watches = new_watches();
    for _ in 0..10 {
        log.write(put_of("k", "v"));
    }
    begin(&mut watches, id(1, 7), Range::of_key("other"), 10, &log.state);
    let told = report(&mut watches, Time::ZERO, &log.state, FRESH);
    assert_eq!(told, [(7, progress(10, 5))], "the watch is set");
    (log, watches)
}

/// Each reply as its request, and its revision or code.
fn replies(directives: Vec<Directive>) -> Vec<String> {
    let describe = |directive| match directive {
        Directive::WatchReply { id, reply, .. } => match reply.outcome {
            Outcome::Done(Served::Changes(list)) => format!("{} at {}", id.request, list.revision),
            Outcome::NotDone { code, .. } => format!("{} {}", id.request, code.name()),
            other => panic!("{other:?}"),
        },
        other => panic!("{other:?}"),
    };
    directives.into_iter().map(describe).collect()
}

fn replies_at(watches: &mut Watches, ms: u64, state: &State, age: Option<Duration>) -> Vec<String> {
    let mut directives = Vec::new();
    watches.report(Time::from_millis(ms), state, age, &mut |_| true, &mut directives);
    replies(directives)
}

#[test]
fn progress_is_reported_at_intervals() {
    let (mut log, mut watches) = quiet_watch();
    let later = |times: u32| Time::ZERO + PROGRESS_EVERY * times;
    log.write(put_of("k", "v"));
    assert_eq!(report(&mut watches, Time::from_millis(9_999), &log.state, FRESH), []);
    assert_eq!(report(&mut watches, later(1), &log.state, FRESH), [(7, progress(11, 5))]);
    assert_eq!(report(&mut watches, later(2), &log.state, FRESH), [(7, progress(11, 5))]);
    watches.end_connection(1);
    assert_eq!(report(&mut watches, later(3), &log.state, FRESH), []);
    assert!(watches.len() == 0 && watches.deadline().is_none() && watches.bytes == 0);
}

#[test]
fn watch_ahead_of_the_cluster_ends() {
    let (log, mut watches) = quiet_watch();
    watches.begin(Time::from_millis(100), id(1, 8), Range::of_key("k"), 11, &log.state).expect("there is room");
    assert_eq!(replies_at(&mut watches, 100, &log.state, FRESH), ["8 at 10"]);

    let mut ended_at = |ms| {
        let mut directives = Vec::new();
        watches.end_those_ahead(Time::from_millis(ms), &log.state, Duration::from_millis(100), &mut directives);
        directives
    };
    assert!(ended_at(200).is_empty(), "this node may just be behind");
    let [Directive::WatchReply { id, reply }] = &ended_at(250)[..] else { panic!("one watch ends") };
    assert_eq!((id.request, &reply.outcome), (8, &Outcome::Done(Served::Compacted { after: 0 })));
    assert_eq!(watches.len(), 1);
}

#[test]
fn progress_that_finds_no_room_follows_soon() {
    let (log, mut watches) = quiet_watch();
    let mut directives = Vec::new();
    watches.report(Time::from_millis(10_000), &log.state, FRESH, &mut |_| false, &mut directives);
    assert!(directives.is_empty());
    assert_eq!(watches.deadline(), Some(Time::from_millis(10_500)));
    assert_eq!(replies_at(&mut watches, 10_500, &log.state, FRESH), ["7 at 10"]);
    assert_eq!(watches.deadline(), Some(Time::from_millis(20_500)));
}

#[test]
fn a_quiet_watch_is_told_a_new_position_before_its_old_one_is_forgotten() {
    let (mut log, mut watches) = quiet_watch();
    let large = vec![b'v'; 1 << 20];
    let mut position = 10;
    let mut reports = 0;
    for step in 1..=60 {
        log.write(put_of("k", large.clone()));
        for (_, served) in report(&mut watches, Time::from_millis(100 * step), &log.state, FRESH) {
            let Served::Changes(list) = served else { panic!("{served:?}") };
            position = list.revision;
            reports += 1;
        }
        assert!(position >= log.state.changes_known_after(), "step {step}");
    }
    assert!(reports <= 6, "{reports} reports in six seconds");
}

#[test]
fn a_node_that_shuts_down_tells_a_quiet_watch_its_position() {
    let (mut log, mut watches) = quiet_watch();
    log.write(put_of("k", "v"));
    assert_eq!(report(&mut watches, Time::from_millis(1), &log.state, FRESH), []);
    begin(&mut watches, id(1, 8), Range::of_key("k"), 3, &log.state); // it has not received its changes
    let mut directives = Vec::new();
    watches.shut_down(&mut directives);
    assert_eq!(replies(directives), ["7 at 11", "7 shutting_down", "8 shutting_down"]);
}

#[test]
fn a_node_that_is_cut_off_ends_its_watches_after_three_seconds() {
    let (mut log, mut watches) = quiet_watch();
    log.write(put_of("k", "v"));
    begin(&mut watches, id(2, 8), Range::of_key("other"), 11, &log.state);
    watches.pin(id(2, 8));
    let at = |watches: &mut Watches, ms| replies_at(watches, ms, &log.state, Some(Duration::from_millis(ms)));
    assert_eq!(at(&mut watches, 1_000), ["8 at 11"]);
    assert_eq!(watches.deadline(), Some(Time::from_millis(3_000)));
    assert!(at(&mut watches, 2_999).is_empty());
    assert_eq!(at(&mut watches, 3_000), ["7 at 11", "7 no_leader"]);
    assert!(watches.deadline() > Some(Time::from_millis(3_000)));

    // New watches get what the node has, and no confirmation.
    begin(&mut watches, id(1, 9), Range::of_key("other"), 11, &log.state);
    assert_eq!(at(&mut watches, 3_001), ["9 no_leader"]);
    begin(&mut watches, id(1, 9), Range::of_key("other"), 11, &log.state);
    assert_eq!(replies_at(&mut watches, 3_002, &log.state, FRESH), ["9 at 11"]);
}

#[test]
fn an_election_or_a_stall_of_the_node_ends_no_watch() {
    let (log, mut watches) = quiet_watch();
    let stalled = Some(Duration::from_secs(5));
    for (ms, age) in [(100, None), (2_000, None), (2_050, FRESH), (7_050, stalled), (7_100, FRESH)] {
        assert!(replies_at(&mut watches, ms, &log.state, age).is_empty(), "at {ms} ms");
    }
}

#[test]
fn a_watch_ends_when_its_changes_are_forgotten() {
    let mut log = ClientLog::new();
    let mut watches = new_watches();
    let begin = |watches: &mut Watches, request, after, state: &State| {
        let range = Range::of_prefix("k");
        watches.begin(Time::ZERO, id(1, request), range, after, state).expect("there is room");
    };
    begin(&mut watches, 1, 0, &log.state);
    report(&mut watches, Time::ZERO, &log.state, None);
    let large = vec![b'v'; 1 << 20];
    for _ in 0..40 {
        log.write(put_of("k", large.clone()));
    }
    begin(&mut watches, 2, 39, &log.state);
    let known_after = log.state.changes_known_after();
    assert!(known_after > 0);
    let told = report(&mut watches, Time::ZERO, &log.state, None);
    assert_eq!(told[0], (1, Served::Compacted { after: known_after }));
    assert!(matches!(&told[1], (2, Served::Changes(changes)) if changes.changes.len() == 1), "{:?}", told[1]);
    assert_eq!(watches.len(), 1);
}

#[test]
fn a_revision_that_fits_no_frame_ends_the_watch_after_those_before_it() {
    let mut log = ClientLog::new();
    let mut watches = new_watches();
    let range = Range::of_prefix("");
    let keys = Vec::from_iter((0..33).map(|number| Bytes::from(format!("k{number}"))));
    let value = Bytes::from(vec![b'v'; 1 << 20]);
    for key in &keys {
        log.write(put_of(key.clone(), value.clone()));
    }
    transact(&mut log, Vec::from_iter(keys.into_iter().map(|key| Action::Append { key, suffix: Bytes::new() })));

    watches.begin(Time::ZERO, id(1, 1), range, 32, &log.state).expect("there is room");
    let first = report(&mut watches, Time::ZERO, &log.state, None);
    assert!(matches!(&first[..], [(1, Served::Changes(changes))] if changes.revision == 33), "no list of revision 33");
    assert!(watches.has_more());
    let second = report(&mut watches, Time::ZERO, &log.state, None);
    assert!(second == [(1, Served::Compacted { after: 34 })], "the watch goes on");
}

/// A watch of a range that begins after `after`.
fn begin(watches: &mut Watches, id: RequestId, range: Range, after: u64, state: &State) {
    let begun = watches.begin(Time::ZERO, id, range, after, state);
    begun.expect("there is room");
}

#[test]
fn watches_of_a_closed_connection_leave_no_work() {
    let mut log = ClientLog::new();
    let mut watches = new_watches();
    for _ in 0..3 {
        log.write(put_of("k", vec![b'v'; PAGE_BYTES]));
    }
    begin(&mut watches, id(1, 1), Range::of_key("k"), 0, &log.state);
    report(&mut watches, Time::ZERO, &log.state, None);
    assert!(watches.has_more());
    watches.end_connection(1);
    assert!(!watches.has_more(), "the loop would never sleep again");
}

#[test]
fn a_watch_that_begins_again_has_one_report_of_progress() {
    let log = ClientLog::new();
    let mut watches = new_watches();
    for _ in 0..9 {
        begin(&mut watches, id(1, 1), Range::of_key("k"), 0, &log.state);
    }
    let fresh = Some(Duration::ZERO);
    report(&mut watches, Time::ZERO, &log.state, fresh);
    let told = report(&mut watches, Time::ZERO + PROGRESS_EVERY, &log.state, fresh);
    assert_eq!(told, [(1, progress(0, 1))]);
    assert_eq!(watches.bytes, watch_bytes(&Range::of_key("k")));
}

/// Each turn has a change for all, and reports to a few.
#[test]
fn watches_that_had_to_wait_come_first() {
    const WATCHES: u64 = 60;
    let mut log = ClientLog::new();
    let mut watches = new_watches();
    for number in 0..WATCHES {
        begin(&mut watches, id(number, number), Range::of_key("k"), 0, &log.state);
    }
    let mut served = BTreeSet::new();
    for _ in 0..30 {
        log.write(put_of("k", vec![b'v'; 1_000_000]));
        let told = report(&mut watches, Time::ZERO, &log.state, None);
        assert!(told.len() <= 9, "{} lists of a megabyte in one turn", told.len());
        served.extend(told.into_iter().map(|(request, _)| request));
    }
    assert_eq!(served.len() as u64, WATCHES);
}

#[test]
fn watches_with_much_news_fall_behind_and_others_do_not() {
    let mut log = ClientLog::new();
    let mut watches = new_watches();
    for number in 0..200 {
        begin(&mut watches, id(1, number), Range::of_prefix("many/"), 0, &log.state);
    }
    begin(&mut watches, id(2, 999), Range::of_key("other"), 0, &log.state);
    report(&mut watches, Time::ZERO, &log.state, None);
    for number in 0..400 {
        log.write(put_of(format!("many/{number}"), "v"));
    }
    log.write(put_of("other", "v"));
    let mut received = BTreeMap::<u64, usize>::new();
    let mut turns = 0;
    while turns == 0 || watches.has_more() {
        let told = report(&mut watches, Time::ZERO, &log.state, None);
        turns += 1;
        if turns == 1 {
            assert!(told.iter().any(|(request, _)| *request == 999), "it waits for the busy ones");
        }
        for (request, served) in told {
            let Served::Changes(changes) = served else { panic!("{served:?}") };
            *received.entry(request).or_default() += changes.changes.len();
        }
    }
    assert!((2..9).contains(&turns), "{turns} turns");
    assert_eq!(received.remove(&999), Some(1));
    assert_eq!(received.into_values().collect::<Vec<_>>(), [400; 200]);
}

#[test]
fn deleting_more_than_the_history_holds_ends_only_watches_with_previous_values() {
    let mut log = ClientLog::new();
    let mut watches = new_watches();
    log.state.set_history_budget(crate::kv::HISTORY_BYTES);
    for key in 0..100 {
        log.write(put_of(key.to_string(), vec![0; 1 << 20]));
    }
    begin(&mut watches, id(1, 1), Range::default().with_previous(), 100, &log.state);
    report(&mut watches, Time::ZERO, &log.state, None);
    transact(&mut log, (0..100).map(|key| Action::del(key.to_string())).collect());
    begin(&mut watches, id(1, 2), Range::default(), 100, &log.state);
    let told = report(&mut watches, Time::ZERO, &log.state, None);
    assert_eq!(told[0], (1, Served::Compacted { after: 101 }));
    assert!(matches!(&told[1], (2, Served::Changes(list)) if list.changes.len() == 100));
}

#[test]
fn a_watch_with_previous_values_reaches_as_far_back_as_an_old_read() {
    let mut log = ClientLog::new();
    let mut watches = new_watches();
    log.state.set_history_budget(crate::kv::HISTORY_BYTES);
    for value in ["one", "two"] {
        log.write(put_of("k", value));
    }
    transact(&mut log, vec![Action::del("k")]);
    for key in 0..40 {
        log.write(put_of(key.to_string(), vec![0; 1 << 20]));
    }
    assert!(log.state.changes_known_after() > 3 && log.state.oldest_revision() == 0);
    begin(&mut watches, id(1, 1), Range::of_key("k").with_previous(), 0, &log.state);
    let mut values = Vec::new();
    for _ in 0..2 {
        watches.prepare(&mut log.state);
        for (_, served) in report(&mut watches, Time::ZERO, &log.state, None) {
            let Served::Changes(list) = served else { panic!("{served:?}") };
            values.extend(list.changes.iter().map(|change| change.transition().unwrap().change.value));
        }
    }
    assert_eq!(values, [Some("\0one".into()), Some("\0two".into()), None]);
}

/// Writes `count` changes of keys that no watch has.
fn write_others(log: &mut ClientLog, count: usize) {
    for _ in 0..count / 1_000 {
        transact(log, (0..1_000).map(|key| Action::put(format!("busy/{key}"), "v")).collect());
    }
}

#[test]
fn watches_that_resume_share_one_pass_over_the_changes() {
    for has_previous in [false, true] {
        let mut log = ClientLog::new();
        let mut watches = new_watches();
        log.state.set_history_budget(crate::kv::HISTORY_BYTES);
        for _ in 0..2 {
            transact(&mut log, (0..200).map(|key| Action::put(format!("quiet/{key}"), "v")).collect());
            write_others(&mut log, 20_000);
        }
        for number in 0..200 {
            let range = Range::of_key(format!("quiet/{number}"));
            let range = if has_previous { range.with_previous() } else { range };
            begin(&mut watches, id(number, number), range, number % 2, &log.state);
        }
        let mut revisions = BTreeMap::<u64, Vec<u64>>::new();
        let mut turns = 0;
        while turns == 0 || watches.has_more() {
            watches.prepare(&mut log.state);
            for (request, served) in report(&mut watches, Time::ZERO, &log.state, None) {
                let Served::Changes(list) = served else { panic!("{served:?}") };
                revisions.entry(request).or_default().extend(list.changes.iter().map(|change| change.revision));
            }
            turns += 1;
            // The history is linked in parts, which takes turns of its own.
            assert!(turns <= if has_previous { 12 } else { 2 }, "each turn examines {TURN_CHANGES_MAX} changes");
        }
        assert!(revisions.into_iter().eq((0..200).map(|number| (number, [1, 22][number as usize % 2..].to_vec()))));
    }
}

#[test]
fn watches_that_keep_arriving_at_old_revisions_do_not_hold_back_earlier_ones() {
    let mut log = ClientLog::new();
    let mut watches = new_watches();
    write_others(&mut log, 70_000);
    log.write(put_of("k", "v"));
    let mut served = Vec::new();
    for turn in 0..3 {
        for number in 5 * turn..5 * turn + 5 {
            begin(&mut watches, id(1, number), Range::of_key("k"), 0, &log.state);
        }
        let told = report(&mut watches, Time::ZERO, &log.state, None).into_iter();
        served.extend(told.filter(|(_, told)| matches!(told, Served::Changes(list) if !list.changes.is_empty())));
    }
    assert!(served.into_iter().map(|(request, _)| request).eq(0..5));
}

/// All lists that each watch gets until none can go on, by its request.
fn all_lists(watches: &mut Watches, state: &State) -> BTreeMap<u64, Vec<KeyChanges>> {
    let mut lists = BTreeMap::<u64, Vec<KeyChanges>>::new();
    loop {
        for (request, served) in report(watches, Time::ZERO, state, FRESH) {
            let Served::Changes(list) = served else { panic!("{served:?}") };
            lists.entry(request).or_default().push(list);
        }
        if !watches.has_more() {
            return lists;
        }
    }
}

/// One program that sets the keys from `k0000` on.
fn set_keys(log: &mut Programs, count: usize) {
    log.run(|view| {
        for key in (0..count).map(|number| format!("k{number:04}")) {
            view.emit(Effect::Put { key: key.as_bytes(), value: b"v", deadline: Deadline::Never }).unwrap();
        }
    });
}

#[test]
fn large_write_is_named_in_each_of_its_lists() {
    let mut log = Programs::new();
    let mut watches = Watches::new(100, Duration::from_millis(300));
    for (request, prefix) in [(1, "k"), (2, "k00"), (3, "other")] {
        watches.begin(Time::ZERO, id(1 + request, request), Range::of_prefix(prefix), 0, &log.state).unwrap();
    }
    all_lists(&mut watches, &log.state);
    set_keys(&mut log, 3_000);

    let lists = all_lists(&mut watches, &log.state);
    let outline = |request| Vec::from_iter(lists[&request].iter().map(|list| (list.revision, list.changes.len())));
    assert_eq!(outline(1), [(1, 1_024), (2, 1_024), (3, 952)]);
    assert_eq!(outline(2), [(1, 100), (3, 0)], "the end is reported although it has no key in the range");
    assert!(!lists.contains_key(&3));
    let write = WriteSpan { first: 1, last: 3, is_divisible: false };
    assert!(lists.values().flatten().all(|list| *list.writes == [write]));
}

#[test]
fn flush_is_reported_once() {
    let mut log = Programs::new();
    set_keys(&mut log, 3_000);
    let before = log.state.revision();
    let asking = Range { reports_emptied: true, ..Range::of_prefix("k") };
    let mut watches = new_watches();
    watches.begin(Time::ZERO, id(1, 1), asking.clone(), before, &log.state).unwrap();
    watches.begin(Time::ZERO, id(2, 2), Range::of_prefix("k"), before, &log.state).unwrap();
    all_lists(&mut watches, &log.state);

    log.run(|view| view.emit(Effect::Flush { databases: 1 }).unwrap());
    let mut lists = all_lists(&mut watches, &log.state);
    let removed_at_once = 3_000 - log.state.keys();
    watches.begin(Time::ZERO, id(3, 3), asking, log.state.revision(), &log.state).unwrap();
    log.write(put_of("k2999", "new"));
    while log.state.has_flushed_keys() {
        log.write(put_of("other", "v"));
    }
    for (request, later) in all_lists(&mut watches, &log.state) {
        lists.entry(request).or_default().extend(later);
    }

    let emptied = |request| Vec::from_iter(lists[&request].iter().flat_map(|list| list.emptied.clone()));
    let changes = |request| lists[&request].iter().map(|list| list.changes.len()).sum::<usize>();
    assert_eq!(
        (emptied(1), changes(1)),
        (vec![Emptied { revision: before + 1, start: "k".into(), end: "l".into() }], 1)
    );
    assert_eq!((emptied(2), changes(2)), (vec![], 3_001));
    assert_eq!(
        (emptied(3), changes(3)),
        (vec![], 3_001 - removed_at_once),
        "it may come from a node that has not told it"
    );
}

#[test]
fn many_flushes_take_several_lists() {
    let mut log = Programs::new();
    for _ in 0..LIST_EMPTIED_MAX + 10 {
        set_keys(&mut log, 1);
        log.run(|view| view.emit(Effect::Flush { databases: 1 }).unwrap());
    }
    let mut watches = new_watches();
    watches
        .begin(Time::ZERO, id(1, 1), Range { reports_emptied: true, ..Range::of_prefix("k") }, 0, &log.state)
        .unwrap();

    let lists = &all_lists(&mut watches, &log.state)[&1];
    let sizes = Vec::from_iter(lists.iter().map(|list| (list.emptied.len(), list.changes.len())));
    assert_eq!(sizes, [(LIST_EMPTIED_MAX, LIST_EMPTIED_MAX), (10, 10)]);
}
