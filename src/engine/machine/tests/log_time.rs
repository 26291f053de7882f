//! Schedules for the promises about time: no key ends early, an uncertain write is decided, downtime counts, and a read
//! returns no key after its TTL.

use super::cluster::Cluster;
use super::upgrade::others;
use crate::kv::query::{Query, Range};
use crate::kv::testing::put;
use crate::kv::{Action, Answer, Comparison, Condition, LeaseQuery, Op, Test, Ttl, Txn};
use crate::machine::Input;
use bytes::Bytes;
use std::time::Duration;
use synod_paxos::{EntryKind, LogTime, Message, NodeId};
use synod_proto::wire::request::Detail;
use synod_proto::wire::{Code, HelloKind, Outcome, RequestOp, Served};

const ALL: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const ONLY: NodeId = NodeId(1);
const HOUR_MS: i64 = 3_600_000;
/// Long enough for a heartbeat to carry the watermark to the followers.
const SOON: Duration = Duration::from_millis(60);

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// A cluster of these builds that has served a write, and its leader.
fn serving(versions: &[u16]) -> (Cluster, NodeId) {
    let mut cluster = Cluster::start(versions);
    let leader = cluster.leader();
    cluster.run(SOON);
    write(&mut cluster, leader, put("ready", "1"));
    (cluster, leader)
}

fn put_with(key: impl Into<Bytes>, ttl: Ttl) -> Action {
    let (key, value) = (key.into(), "1".into());
    Action::Put { key, value, ttl }
}

fn expiring(key: &'static str, ttl: Ttl) -> Op {
    Op::Txn(Box::new(Txn::of(put_with(key, ttl))))
}

fn lock(key: &'static str, ttl_ms: u64) -> Op {
    let mut txn = Txn::of(put_with(key, Ttl::After(ttl_ms)));
    let (key, test) = (key.into(), Test::Absent);
    txn.conditions.push(Condition { key, test });
    Op::Txn(Box::new(txn))
}

/// Grants the lease `l`, and attaches `key`.
fn leased(key: &'static str, ttl_ms: u64) -> Op {
    let actions = [Action::grant("l", ms(ttl_ms)), Action::put_with_lease(key, "1", "l")];
    Op::Txn(Box::new(Txn::default().then(actions)))
}

fn answer(cluster: &Cluster, request: u64) -> &Answer {
    match cluster.reply(request).map(|reply| &reply.outcome) {
        Some(Outcome::Done(Served::Done(done))) => &done.answer,
        other => panic!("request {request}: {other:?}"),
    }
}

fn refusal(cluster: &Cluster, request: u64) -> Option<Code> {
    match cluster.reply(request)?.outcome {
        Outcome::NotDone { code, .. } => Some(code),
        _ => None,
    }
}

fn write(cluster: &mut Cluster, at: NodeId, op: Op) -> Answer {
    let request = cluster.write(at, op);
    cluster.deliver();
    answer(cluster, request).clone()
}

fn get(key: &'static str) -> RequestOp {
    RequestOp::Get { key: key.into() }
}

/// Whether a linearizable read that begins now finds the key.
fn exists(cluster: &mut Cluster, at: NodeId, key: &'static str) -> bool {
    let request = cluster.request(at, get(key));
    cluster.deliver();
    if cluster.reply(request).is_none() {
        cluster.run(SOON);
    }
    *answer(cluster, request) != Answer::NotFound
}

/// Stops these nodes for `downtime`, and returns the leader after they have started again.
fn restart(cluster: &mut Cluster, nodes: &[NodeId], downtime: Duration, version: u16) -> NodeId {
    nodes.iter().for_each(|id| cluster.stop_node(*id));
    cluster.run(downtime);
    nodes.iter().for_each(|id| cluster.start_node(*id, version));
    cluster.leader()
}

/// Lets no other node than `wanted` win an election, and waits until it leads.
fn elect(cluster: &mut Cluster, wanted: NodeId) {
    cluster.holds = Some(Box::new(
        move |_, input| matches!(input, Input::Paxos { from, message: Message::PreVote { .. } } if *from != wanted),
    ));
    assert_eq!(cluster.leader(), wanted);
    cluster.holds = None;
}

fn is_vote(input: &Input) -> bool {
    matches!(input, Input::Paxos { message: Message::Accepted { .. }, .. })
}

#[test]
fn a_paused_node_that_remembers_a_later_clock_ends_no_key_early() {
    for version in [2, 3] {
        let (mut cluster, first) = serving(&[version; 3]);
        cluster.run(ms(8_500)); // without a write, so that only heartbeats carry log time
        let [follower, paused] = others(first);
        cluster.paused.insert(paused);
        let second = restart(&mut cluster, &[first, follower], ms(10), version);
        write(&mut cluster, second, lock("lock", 8_000));
        cluster.stop_node(second);
        cluster.paused.clear();
        elect(&mut cluster, paused);
        let leader = paused;
        write(&mut cluster, leader, put("other", "1"));
        cluster.run(ms(6_000));
        assert!(exists(&mut cluster, leader, "lock"), "version {version}");
        cluster.run(ms(4_000));
        assert!(!exists(&mut cluster, leader, "lock"), "version {version}");
    }
}

#[test]
fn writes_of_an_isolated_leader_never_run_after_its_successor_has_served_a_read() {
    let (mut cluster, first) = serving(&[3, 3, 3]);
    cluster.cut_off.insert(first);
    for key in ["a", "b", "c"] {
        cluster.write(first, put(key, "uncertain"));
        cluster.run(ms(50));
    }
    let second = cluster.leader();
    assert!(!exists(&mut cluster, second, "c"));
    cluster.run(SOON);
    cluster.stop_node(second);
    cluster.cut_off.clear();
    elect(&mut cluster, first);
    for key in ["a", "b", "c"] {
        assert!(!exists(&mut cluster, first, key), "{key}");
    }
    let learner = cluster.machine(first).replica().learner();
    let last_recovered = learner.entry(learner.applied().prev()).expect("it is in memory");
    assert_eq!(last_recovered.kind, EntryKind::Batch, "the write is in the log, and void");
}

#[test]
fn before_version_3_the_barrier_still_takes_the_slot_of_an_uncertain_write() {
    let (mut cluster, first) = serving(&[2, 2, 2]);
    cluster.cut_off.insert(first);
    cluster.write(first, put("k", "uncertain"));
    cluster.deliver();
    let second = cluster.leader();
    assert!(!exists(&mut cluster, second, "k"));
    cluster.stop_node(second);
    cluster.cut_off.clear();
    elect(&mut cluster, first);
    assert!(!exists(&mut cluster, first, "k"));
}

#[test]
fn a_leader_neither_reads_nor_stamps_until_it_has_applied_its_barrier() {
    let (mut cluster, first) = serving(&[3, 3, 3]);
    cluster.run(SOON);
    cluster.stop_node(first);
    cluster.holds = Some(Box::new(|_, input| is_vote(input)));
    let second = cluster.leader();
    let barrier = cluster.machine(second).replica().first_open();
    let requests = [cluster.request(second, get("ready")), cluster.write(second, put("k", "1"))];
    cluster.run(ms(200));
    assert_eq!(requests.map(|request| cluster.reply(request).is_some()), [false; 2]);
    assert_eq!(cluster.machine(second).replica().first_open(), barrier, "nothing follows it");
    cluster.release();
    assert!(matches!(answer(&cluster, requests[0]), Answer::Found(_)));
    assert!(matches!(answer(&cluster, requests[1]), Answer::Written { .. }));
}

#[test]
fn an_old_entry_that_takes_the_slot_of_a_barrier_keeps_its_ttl() {
    let (mut cluster, first) = serving(&[3, 3, 3]);
    cluster.adjust = |settings| settings.count_downtime = false;
    cluster.run(ms(9_000));
    // This node has forgotten nine idle seconds, leads, and proposes a lock that no other node accepts.
    let [second, third] = others(first);
    cluster.stop_node(first);
    cluster.start_node(first, 3);
    elect(&mut cluster, first);
    cluster.cut_off.insert(first);
    cluster.write(first, lock("lock", 3_000));
    cluster.deliver();
    // Its successor remembers them. No other node accepts its barrier, but they would accept what follows.
    cluster.holds = Some(Box::new(move |_, input| match input {
        Input::Paxos { message: Message::Accept { entry, .. }, .. } => entry.is_unstamped(),
        Input::Paxos { from, message: Message::PreVote { .. } } => *from == third,
        _ => false,
    }));
    assert_eq!(cluster.leader(), second);
    cluster.write(second, put("other", "1"));
    cluster.deliver();
    cluster.stop_node(second);
    cluster.cut_off.clear();
    elect(&mut cluster, first);
    assert!(exists(&mut cluster, first, "lock"));
}

#[test]
fn a_forwarded_write_that_arrives_late_is_refused() {
    for (delay, runs) in [(ms(800), true), (ms(1_100), false)] {
        let (mut cluster, leader) = serving(&[3, 3, 3]);
        let [follower, _] = others(leader);
        cluster.holds = Some(Box::new(|_, input| matches!(input, Input::Forward { .. })));
        cluster.write(follower, put("k", "late"));
        cluster.run(delay);
        cluster.release();
        assert_eq!(exists(&mut cluster, leader, "k"), runs, "after {delay:?}");
    }
}

#[test]
fn a_write_that_was_forwarded_to_an_earlier_ballot_is_refused() {
    let (mut cluster, leader) = serving(&[3, 3, 3]);
    let [follower, _] = others(leader);
    cluster.run(ms(1_000));
    cluster.holds = Some(Box::new(move |_, input| match input {
        Input::Paxos { from, message: Message::PreVote { .. } } => *from != leader,
        input => matches!(input, Input::Forward { .. }),
    }));
    cluster.write(follower, put("k", "late"));
    cluster.deliver();
    assert_eq!(restart(&mut cluster, &[leader], ms(0), 3), leader);
    cluster.run(ms(1_500)); // until the round of the old ballot is a recent one of the new ballot
    cluster.release();
    assert!(!exists(&mut cluster, leader, "k"));
}

#[test]
fn a_read_waits_for_a_write_whose_votes_are_lost_while_heartbeats_succeed() {
    let (mut cluster, leader) = serving(&[3, 3, 3]);
    cluster.holds = Some(Box::new(|_, input| is_vote(input)));
    cluster.write(leader, put("k", "uncertain"));
    cluster.deliver();
    assert!(!exists(&mut cluster, leader, "k"), "a read need not wait for a write that is new");
    cluster.run(ms(2_000));
    let reads = [leader, others(leader)[0]].map(|at| cluster.request(at, get("k")));
    cluster.run(ms(200));
    assert_eq!(reads.map(|read| cluster.reply(read).is_some()), [false; 2]);
    cluster.release();
    reads.iter().for_each(|read| assert!(matches!(answer(&cluster, *read), Answer::Found(_))));
}

#[test]
fn a_write_that_has_waited_long_in_the_queue_of_a_leader_is_refused() {
    let (mut cluster, first) = serving(&[3, 3, 3]);
    cluster.stop_node(first);
    cluster.holds = Some(Box::new(|_, input| is_vote(input)));
    let second = cluster.leader();
    cluster.deadline_ms = 5_000;
    let write = cluster.write(second, put("k", "uncertain"));
    cluster.run(ms(3_500));
    cluster.release();
    assert_eq!(refusal(&cluster, write), Some(Code::Busy));
    assert!(!exists(&mut cluster, second, "k"));
}

#[test]
fn an_outage_right_after_the_upgrade_counts() {
    let (mut cluster, leader) = serving(&[2, 2, 2]);
    write(&mut cluster, leader, expiring("k", Ttl::After(60_000)));
    let leader = restart(&mut cluster, &ALL, ms(10), 3);
    cluster.request(leader, RequestOp::FinishUpgrade);
    cluster.run(SOON);
    let leader = restart(&mut cluster, &ALL, Duration::from_secs(3_600), 3);
    assert!(!exists(&mut cluster, leader, "k"));
}

#[test]
fn an_hour_without_any_node_counts_towards_ttls_and_dates() {
    let (mut cluster, leader) = serving(&[3, 3, 3]);
    let date = cluster.unix_ms() + 60_000;
    write(&mut cluster, leader, expiring("dated", Ttl::At(date)));
    write(&mut cluster, leader, lock("lock", 60_000));
    write(&mut cluster, leader, expiring("long", Ttl::After(3_605_000)));
    let before = cluster.machine(leader).state().log_time();
    let leader = restart(&mut cluster, &ALL, Duration::from_secs(3_600), 3);
    assert!(!exists(&mut cluster, leader, "dated") && !exists(&mut cluster, leader, "lock"));
    assert!(exists(&mut cluster, leader, "long"));
    cluster.run(ms(6_100));
    assert!(!exists(&mut cluster, leader, "long"));

    // A client with a reading from before the outage is told to read the time again. `settle` reaches the log.
    let valid_until = LogTime(before.0 + 5_000);
    let requests =
        [put("k", "1"), Op::Settle].map(|op| cluster.request(leader, RequestOp::WriteOnce { valid_until, op }));
    cluster.deliver();
    let refusals = requests.map(|request| refusal(&cluster, request));
    assert_eq!(refusals, [Some(Code::TooEarly), Some(Code::NumberForgotten)]);
}

#[test]
fn without_ttls_a_write_can_be_settled_after_any_time_without_a_majority() {
    let (mut cluster, leader) = serving(&[3, 3, 3]);
    let valid_until = LogTime(cluster.machine(leader).state().log_time().0 + 5_000);
    others(leader).into_iter().for_each(|id| cluster.stop_node(id));
    cluster.run(Duration::from_secs(60));
    cluster.start_node(others(leader)[0], 3);
    elect(&mut cluster, leader);
    let op = Op::Settle;
    let settle = cluster.request(leader, RequestOp::WriteOnce { valid_until, op });
    cluster.deliver();
    assert_eq!(refusal(&cluster, settle), Some(Code::TooLate), "it never ran");
}

#[test]
fn downtime_does_not_count_if_that_is_switched_off() {
    let (mut cluster, leader) = serving(&[3, 3, 3]);
    write(&mut cluster, leader, expiring("k", Ttl::After(60_000)));
    cluster.adjust = |settings| settings.count_downtime = false;
    let leader = restart(&mut cluster, &ALL, Duration::from_secs(3_600), 3);
    assert!(exists(&mut cluster, leader, "k"));
}

#[test]
fn one_wall_clock_that_jumps_either_way_ends_no_lock_early() {
    for (before, after) in [(0, HOUR_MS), (-HOUR_MS, 0), (-HOUR_MS, HOUR_MS), (HOUR_MS, -HOUR_MS)] {
        let (mut cluster, wrong) = serving(&[3, 3, 3]);
        // With only two clocks, neither outvotes the other.
        cluster.stop_node(others(wrong)[0]);
        cluster.wall_clock_errors.insert(wrong, before);
        cluster.run(ms(1_100));
        write(&mut cluster, wrong, lock("lock", 60_000));
        cluster.stop_node(wrong);
        cluster.wall_clock_errors.insert(wrong, after);
        cluster.start_node(wrong, 3);
        elect(&mut cluster, wrong);
        assert!(exists(&mut cluster, wrong, "lock"), "from {before} to {after}");
    }
}

#[test]
fn a_single_voter_counts_downtime_only_while_no_lock_may_be_held() {
    for (op, is_kept) in
        [(lock("k", 60_000), true), (leased("k", 60_000), true), (expiring("k", Ttl::After(60_000)), false)]
    {
        let (mut cluster, _) = serving(&[3]);
        write(&mut cluster, ONLY, op);
        cluster.wall_clock_errors.insert(ONLY, HOUR_MS);
        restart(&mut cluster, &[ONLY], ms(10), 3);
        assert_eq!(exists(&mut cluster, ONLY, "k"), is_kept);
    }
}

#[test]
fn a_lock_from_before_the_upgrade_is_guarded_and_the_barrier_is_repeated() {
    let (mut cluster, _) = serving(&[2]);
    write(&mut cluster, ONLY, lock("lock", 60_000));
    restart(&mut cluster, &[ONLY], ms(10), 3);
    cluster.request(ONLY, RequestOp::FinishUpgrade);
    cluster.run(SOON);
    let machine = cluster.machine(ONLY);
    assert_eq!(Some(machine.state().timeline().ballot), machine.replica().leader());
    write(&mut cluster, ONLY, put("other", "1"));
    cluster.wall_clock_errors.insert(ONLY, HOUR_MS);
    restart(&mut cluster, &[ONLY], ms(10), 3);
    assert!(exists(&mut cluster, ONLY, "lock"));
}

#[test]
fn a_read_after_a_ttl_of_one_millisecond_waits_for_log_time_and_other_reads_do_not() {
    let ops = [expiring("k", Ttl::After(1)), leased("k", 1)];
    for (op, at_leader) in ops.iter().flat_map(|op| [(op, true), (op, false)]) {
        let (mut cluster, leader) = serving(&[3, 3, 3]);
        let at = if at_leader { leader } else { others(leader)[0] };
        write(&mut cluster, leader, op.clone());
        cluster.holds =
            Some(Box::new(|_, input| matches!(input, Input::Paxos { message: Message::Accepted { .. }, .. })));
        cluster.run(ms(1));
        let everything = RequestOp::Query(Query::Range(Range::default()));
        let reads = [get("k"), everything, get("ready")].map(|op| cluster.request(at, op));
        cluster.deliver();
        assert_eq!(reads.map(|read| cluster.reply(read).is_some()), [false, false, true]);
        cluster.release();
        assert_eq!(*answer(&cluster, reads[0]), Answer::NotFound);
        assert!(matches!(answer(&cluster, reads[1]), Answer::Page(page) if page.count == 1));
    }
}

#[test]
fn a_key_that_is_due_after_many_others_is_absent_at_once() {
    let (mut cluster, leader) = serving(&[3, 3, 3]);
    for part in 0..20 {
        let then = (0..1_000).map(|number| put_with(format!("many/{part}/{number}"), Ttl::After(100)));
        let txn = Txn { then: then.collect(), ..Txn::default() };
        write(&mut cluster, leader, Op::Txn(Box::new(txn)));
    }
    write(&mut cluster, leader, lock("lock", 101));
    let (revision, first) = {
        let state = cluster.machine(leader).state();
        (state.revision(), state.applied().next())
    };
    // Only the first no-op is chosen.
    cluster.paused.insert(leader);
    cluster.run(ms(110));
    cluster.paused.clear();
    cluster.holds = Some(Box::new(
        move |_, input| matches!(input, Input::Paxos { message: Message::Accept { slot, .. }, .. } if *slot > first),
    ));
    cluster.run(ms(1));
    let machine = cluster.machine(leader);
    assert_eq!((machine.state().keys(), machine.replica().open_size().0), (19_502, 32));

    assert!(!exists(&mut cluster, leader, "lock"));
    let (range, after) = (Range::of_key("lock"), revision);
    let changes = cluster.request(leader, RequestOp::Query(Query::Changes { range, after }));
    let everything = cluster.request(leader, RequestOp::Query(Query::Range(Range::default())));
    let again = cluster.write(leader, lock("lock", 60_000));
    cluster.deliver();
    assert_eq!(cluster.reply(everything), None, "no page is empty before the end of its range");
    assert_eq!(cluster.reply(changes), None, "it waits for the backlog");
    cluster.release();
    cluster.run(ms(1_000));
    assert!(matches!(answer(&cluster, again), Answer::Txn(txn) if txn.held));
    assert!(matches!(answer(&cluster, changes), Answer::Page(page) if page.count == 1));
    assert!(matches!(answer(&cluster, everything), Answer::Page(page) if page.count > 0));
    assert_eq!(cluster.machine(leader).state().keys(), 2);
}

#[test]
fn an_idle_leader_keeps_log_time_on_disk_while_anything_expires_and_then_comes_to_rest() {
    let (mut cluster, _) = serving(&[3]);
    write(&mut cluster, ONLY, expiring("k", Ttl::After(100_000)));
    let position = |cluster: &Cluster| {
        let state = cluster.machine(ONLY).state();
        (state.applied().0, state.log_time().0)
    };
    let (slot, time) = position(&cluster);
    cluster.run(Duration::from_secs(95));
    let (slots, passed) = (position(&cluster).0 - slot, position(&cluster).1 - time);
    assert!(slots == 9 && (90_000..91_000).contains(&passed), "{slots} no-ops, {passed} ms");
    cluster.run(Duration::from_secs(10));
    let resting = position(&cluster);
    cluster.run(Duration::from_secs(100));
    assert_eq!(position(&cluster), resting);
    write(&mut cluster, ONLY, put("other", "1"));
    assert_eq!(position(&cluster).1 - resting.1, 10_300, "the clock has stopped");
}

#[test]
fn a_new_cluster_of_mixed_builds_begins_with_the_highest_common_version() {
    let mut cluster = Cluster::start(&[3, 3, 2]);
    elect(&mut cluster, NodeId(1));
    cluster.run(SOON);
    assert_eq!(ALL.map(|id| cluster.machine(id).state().version()), [2; 3]);
}

#[test]
fn a_renewal_outlasts_its_leader_and_the_lease_then_ends_without_any_request() {
    let (mut cluster, first) = serving(&[3, 3, 3]);
    write(&mut cluster, first, leased("k", 3_000));
    cluster.run(ms(2_500));
    write(&mut cluster, first, Op::Txn(Box::new(Txn::of(Action::keep_alive("l")))));
    let renewed = cluster.unix_ms();
    cluster.stop_node(first);
    let second = cluster.leader();
    cluster.run(ms(renewed + 2_900 - cluster.unix_ms()));
    assert!(exists(&mut cluster, second, "k"));
    cluster.run(ms(1_500));
    for node in others(first) {
        let state = cluster.machine(node).state();
        assert_eq!((state.leases(), state.keys()), (0, 1));
    }
}

#[test]
fn downtime_counts_towards_a_lease_without_keys() {
    let (mut cluster, leader) = serving(&[3, 3, 3]);
    write(&mut cluster, leader, Op::Txn(Box::new(Txn::of(Action::grant("l", ms(20_000))))));
    let leader = restart(&mut cluster, &ALL, ms(30_000), 3);
    let read = cluster.request(leader, RequestOp::Query(LeaseQuery::Range(Range::default()).into()));
    cluster.run(SOON);
    assert!(matches!(answer(&cluster, read), Answer::Page(page) if page.count == 0));
}

#[test]
fn before_version_3_leases_and_comparisons_are_refused_with_the_remedy() {
    let (mut cluster, _) = serving(&[2]);
    restart(&mut cluster, &[ONLY], ms(10), 3);
    let compares = Txn::when([Condition::number("k", Comparison::Less, 1)]);
    for op in [leased("k", 1_000), Op::Txn(Box::new(compares))] {
        cluster.run(SOON);
        let request = cluster.write(ONLY, op);
        cluster.deliver();
        let Outcome::NotDone { code, detail, .. } = &cluster.reply(request).unwrap().outcome else {
            panic!("it is not refused");
        };
        assert_eq!(Detail::of(*code, detail), Detail::UpgradeUnfinished);
    }
}

/// A client of 0.2.0 keeps the time limit that follows from its first HELLO, and a leader of 0.2.0 answers a limit that is
/// long past with `number_forgotten`.
#[test]
fn the_hello_of_a_restarted_node_has_its_log_time_before_the_first_turn() {
    let (mut cluster, leader) = serving(&[2; 3]);
    write(&mut cluster, leader, lock("held", 60_000));
    cluster.run(ms(25_000));
    (0..2).for_each(|_| drop(write(&mut cluster, leader, put("k", "1"))));
    let [restarted, _] = others(leader);
    cluster.stop_node(restarted);
    cluster.start_node(restarted, 3);
    let HelloKind::Node(hello) = cluster.machine(restarted).hello_to(None).kind else {
        panic!("a node sends it");
    };
    assert_eq!(hello.version, 2);
    assert!(hello.log_time >= LogTime(20_000), "{:?}", hello.log_time);
}
