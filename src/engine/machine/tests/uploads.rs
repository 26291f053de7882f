//! Writes that a follower forwards in parts, and large values.

use super::cluster::{Cluster, NEWEST, others};
use super::programs::{answer, program, reply};
use crate::kv::command::SMALL_VALUE_BYTES_MAX;
use crate::kv::testing::{del, put};
use crate::kv::{Action, ActionAnswer, Answer, Condition, Expect, Op, Test, Txn, Writer};
use crate::machine::Input;
use bytes::Bytes;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;
use synod_paxos::time::Time;
use synod_paxos::{LogTime, Message, NodeId, Slot};
use synod_proto::kv::Ttl;
use synod_proto::wire::hello::PROTOCOL_VERSION_MIN;
use synod_proto::wire::{Code, Request, RequestOp};

const PART_BYTES: usize = 100;
const SOON: Duration = Duration::from_millis(200);

/// A cluster with its leader and a follower.
fn started(versions: &[u16]) -> (Cluster, NodeId, NodeId) {
    let mut cluster = Cluster::start(versions);
    cluster.adjust = |settings| settings.part_bytes = PART_BYTES;
    let leader = cluster.leader();
    let [follower, _] = others(leader);
    cluster.stop_node(follower);
    cluster.start_node(follower, NEWEST);
    cluster.run(SOON);
    (cluster, leader, follower)
}

/// The bytes of the body that `input` brings, if it is a part.
fn part_bytes(input: &Input) -> Option<usize> {
    match input {
        Input::Forward { request: Request { op: RequestOp::WritePart(part), .. }, .. } => Some(part.bytes.len()),
        _ => None,
    }
}

/// Counts the bytes of all parts from now on.
fn count_parts(cluster: &mut Cluster) -> Rc<Cell<usize>> {
    let sum = Rc::new(Cell::new(0));
    let counted = Rc::clone(&sum);
    cluster.holds = Some(Box::new(move |_, input| {
        counted.set(counted.get() + part_bytes(input).unwrap_or(0));
        false
    }));
    sum
}

fn long_put() -> Op {
    put("k", &"v".repeat(10 * PART_BYTES))
}

#[test]
fn a_repeat_runs_once_and_sends_no_part_again() {
    let (mut cluster, leader, follower) = started(&[NEWEST; 3]);
    let sent = count_parts(&mut cluster);
    let text = format!("append k {}", "x".repeat(1_000));
    let valid_until = LogTime(cluster.machine(leader).state().log_time().0 + 5_000);
    let write = Request::write(Writer::Client { id: 7, valid_until }, 1, program(&text));
    for _ in 0..2 {
        let attempt = cluster.submit(follower, None, Request { deadline_ms: 1_000, ..write.clone() });
        cluster.run(SOON);
        assert_eq!((reply(&cluster, attempt), sent.get()), (";".into(), text.len()));
    }
    assert_eq!(cluster.machine(leader).state().value_bytes(b"k"), 1_000);
}

#[test]
fn other_writes_pass_a_slow_upload_whose_age_counts_from_its_last_part() {
    for (pause_ms, code) in [(300, None), (1_100, Some(Code::Busy))] {
        let (mut cluster, _, follower) = started(&[NEWEST; 3]);
        cluster.deadline_ms = 60_000;
        cluster.holds = Some(Box::new(|_, input| part_bytes(input).is_some()));
        let long = cluster.write(follower, put("k", &"v".repeat(250)));
        let short = cluster.write(follower, put("a", "b"));
        cluster.run(SOON);
        assert!(answer(&cluster, short).is_ok());
        // The empty part, and three with bytes.
        for pause_ms in [900, 900, 900, pause_ms] {
            assert!(cluster.reply(long).is_none());
            cluster.run(Duration::from_millis(pause_ms));
            cluster.release_oldest();
        }
        cluster.run(SOON);
        assert_eq!(answer(&cluster, long).err(), code);
    }
}

#[test]
fn a_write_whose_last_part_was_not_sent_is_not_done() {
    for (held_bytes, code) in [(PART_BYTES, Code::Expired), (9, Code::DeadlinePassed)] {
        let (mut cluster, _, follower) = started(&[NEWEST; 3]);
        cluster.holds = Some(Box::new(move |_, input| part_bytes(input) == Some(held_bytes)));
        let write = cluster.write(follower, long_put());
        cluster.run(Duration::from_millis(1_200));
        assert_eq!(answer(&cluster, write).err(), Some(code));
    }
}

fn txn(then: impl IntoIterator<Item = Action>) -> Op {
    Op::Txn(Box::new(Txn { then: then.into_iter().collect(), ..Txn::default() }))
}

/// Writes at a follower, with parts of the usual size.
fn writer(version: u16) -> impl FnMut(Op) -> Result<Answer, Code> {
    let mut cluster = Cluster::start(&[version; 3]);
    let [follower, _] = others(cluster.leader());
    cluster.run(SOON);
    move |op| {
        let write = cluster.write(follower, op);
        cluster.run(SOON);
        answer(&cluster, write).map(|(answer, _)| answer)
    }
}

/// The length of each value that a transaction has read or built; `None`: that action has failed.
fn lengths(answer: Result<Answer, Code>) -> Vec<Option<usize>> {
    let Ok(Answer::Txn(txn)) = answer else { panic!("the transaction has not run") };
    let length = |answer: &ActionAnswer| match answer {
        ActionAnswer::Length(length) => Some(*length as usize),
        ActionAnswer::Failed(_) => None,
        other => Some(other.carried().map_or(0, |found| found.value.len())),
    };
    txn.answers.iter().map(length).collect()
}

fn grow(bytes: usize) -> Action {
    Action::SetRange { key: "k".into(), offset: bytes as u32 - 1, part: "x".into() }
}

#[test]
fn a_write_answers_with_a_large_value_only_if_it_changes_nothing() {
    const BYTES: usize = 9 << 20;
    let mut write = writer(NEWEST);
    let key = || Bytes::from("k");
    let get = || Action::Get { key: key() };
    assert_eq!(lengths(write(txn(vec![grow(BYTES); 4]))), [None; 4]);
    assert_eq!(lengths(write(txn(vec![grow(BYTES); 3]))), [Some(BYTES); 3]);

    let failed = write(Op::Cas { key: key(), expect: Expect::Version(99), value: key(), want_previous: true });
    assert_eq!(failed.ok().and_then(|answer| Some(answer.carried()?.value.len())), Some(BYTES));
    assert_eq!(lengths(write(txn([get(), get()]))), [Some(BYTES), None]);
    let guarded = Txn::when([Condition { key: key(), test: Test::Absent }]).then([grow(1)]).otherwise([get()]);
    assert_eq!(lengths(write(Op::Txn(Box::new(guarded)))), [Some(BYTES)]);

    assert_eq!(write(Op::Del { key: key(), want_previous: true }), Err(Code::TooLarge));
    assert_eq!(write(txn([get(), Action::Del { key: key() }])), Err(Code::TooLarge));
}

#[test]
fn a_write_whose_body_the_leader_has_dropped_ends_at_once() {
    let (mut cluster, _, follower) = started(&[NEWEST; 3]);
    cluster.deadline_ms = 60_000;
    cluster.holds = Some(Box::new(
        |_, input| matches!(input, Input::Forward { request: Request { op: RequestOp::WritePart(part), .. }, .. } if part.offset as usize == PART_BYTES),
    ));
    let write = cluster.write(follower, long_put());
    cluster.run(Duration::from_secs(5));
    cluster.release_oldest();
    cluster.run(SOON);
    assert_eq!(answer(&cluster, write).err(), Some(Code::NoLeader));
}

#[test]
fn a_change_of_expiry_counts_as_rebuilding_a_large_value() {
    const BYTES: usize = 9 << 20;
    let mut write = writer(NEWEST);
    let expire = || Action::Expire { key: "k".into(), ttl: Ttl::After(60_000) };
    let attach = Action::Attach { key: "k".into(), lease: "l".into() };
    let grant = Action::Grant { lease: "l".into(), ttl_ms: 60_000 };
    let within_limit = vec![grant, grow(BYTES), expire(), expire()];
    for one_more in [expire(), attach] {
        assert_eq!(lengths(write(txn([within_limit.clone(), vec![one_more]].concat()))), [None; 5]);
    }
    assert_eq!(lengths(write(txn(within_limit))), [Some(0), Some(BYTES), Some(0), Some(0)]);
}

/// The answers and slots of writes that reach the leader in one turn, while `k` has a value of `bytes`.
fn together<const N: usize>(bytes: usize, ops: [Op; N]) -> [Result<(Answer, Slot), Code>; N] {
    let mut cluster = Cluster::start(&[PROTOCOL_VERSION_MIN; 3]);
    let leader = cluster.leader();
    cluster.run(SOON);
    cluster.write(leader, txn([grow(bytes)]));
    cluster.run(SOON);
    let writes = ops.map(|op| cluster.write(leader, op));
    cluster.turn_with_all(leader, Duration::ZERO);
    cluster.run(SOON);
    writes.map(|write| answer(&cluster, write))
}

#[test]
fn a_turn_applies_ten_milliseconds_of_copying_and_announces_a_longer_entry() {
    let mut cluster = Cluster::start(&[NEWEST]);
    let leader = cluster.leader();
    cluster.run(SOON);
    cluster.machine_mut(leader).change_limits(|settings| settings.byte_scale = 1_000);
    cluster.write(leader, txn([grow(10_000)]));
    cluster.run(SOON);
    let expire = || Action::Expire { key: "k".into(), ttl: Ttl::After(60_000) };
    // The second kind builds a value that is never stored.
    let scratch =
        || [Action::SetRange { key: "s".into(), offset: 10_000, part: "x".into() }, Action::Del { key: "s".into() }];
    let renewals = [txn([expire()]), txn(scratch()), program("expire k 60000")];
    for op in renewals {
        let writes: [_; 20] = std::array::from_fn(|_| cluster.write(leader, op.clone()));
        let answered = |cluster: &Cluster| writes.iter().filter(|write| cluster.reply(**write).is_some()).count();
        for turns in 1..=10 {
            cluster.round(Duration::ZERO);
            assert_eq!(answered(&cluster), 2 * turns, "{op:?}");
        }
    }
    let long = cluster.write(leader, txn(vec![expire(); 30]));
    cluster.round(Duration::ZERO);
    assert!(cluster.reply(long).is_none());
    cluster.run(3 * SOON);
    let paused = cluster.machine(leader).clients().service_clock().paused(Time(u64::MAX));
    assert!(answer(&cluster, long).is_ok() && paused >= Duration::from_millis(150), "{paused:?}");
}

/// A leader whose key `k` is in pages. A batch has time to build that string once, and a turn twice.
fn with_paged_string() -> (Cluster, NodeId) {
    let mut cluster = Cluster::start(&[synod_proto::wire::hello::PROTOCOL_VERSION_MAX]);
    let leader = cluster.leader();
    cluster.run(SOON);
    cluster.machine_mut(leader).change_limits(|settings| settings.byte_scale = 100);
    cluster.write(leader, txn([far_edit()]));
    cluster.run(SOON);
    (cluster, leader)
}

fn far_edit() -> Action {
    Action::set_range("k", 100_000, "x")
}

/// Sends ten times `before` and then `edit`, and returns how many of the edits the first turn answers.
fn edits_in_a_turn(before: &Op, edit: &Op) -> usize {
    let (mut cluster, leader) = with_paged_string();
    let edits: [_; 10] = std::array::from_fn(|_| {
        cluster.write(leader, before.clone());
        cluster.write(leader, edit.clone())
    });
    cluster.round(Duration::ZERO);
    edits.iter().filter(|edit| cluster.reply(**edit).is_some()).count()
}

#[test]
fn edit_of_a_replaced_string_counts_in_full() {
    let lease = || Bytes::from("lease");
    let revoke = [
        Action::Grant { lease: lease(), ttl_ms: 60_000 },
        Action::Attach { key: "k".into(), lease: lease() },
        Action::Revoke { lease: lease() },
    ];
    let replacements = [
        del("k"),
        put("k", "short"),
        txn([Action::del("k")]),
        txn([Action::Expire { key: "k".into(), ttl: Ttl::At(1) }]),
        txn(revoke),
    ];
    let in_one_write = edits_in_a_turn(&txn([Action::get("other")]), &txn([Action::del("k"), far_edit()]));
    let in_two_writes = replacements.map(|replacement| edits_in_a_turn(&replacement, &txn([far_edit()])));
    assert_eq!((in_one_write, in_two_writes), (2, [2; 5]));
}

#[test]
fn edits_of_kept_pages_share_a_turn() {
    let harmless =
        [put("other", "short"), del("other"), txn([Action::Expire { key: "k".into(), ttl: Ttl::After(60_000) }])];
    assert_eq!(harmless.map(|before| edits_in_a_turn(&before, &txn([far_edit()]))), [10; 3]);
}

#[test]
fn rebuilding_a_paged_string_announces_a_pause() {
    for (before, needs_pause) in [(Action::del("k"), true), (Action::del("other"), false)] {
        let (mut cluster, leader) = with_paged_string();
        let write = cluster.write(leader, txn(vec![[before, far_edit()]; 15].concat()));
        cluster.round(Duration::ZERO);
        assert_eq!(cluster.reply(write).is_none(), needs_pause);
        cluster.run(3 * SOON);
        assert!(answer(&cluster, write).is_ok());
    }
}

#[test]
fn no_answer_has_a_note_in_place_of_a_value() {
    let key = || Bytes::from("k");
    let bytes = SMALL_VALUE_BYTES_MAX + 1;
    let get = || Action::Get { key: key() };
    let guarded = Txn::when([Condition { key: key(), test: Test::Absent }]).then([grow(1)]).otherwise([get()]);
    let cas = Op::Cas { key: key(), expect: Expect::Version(99), value: key(), want_previous: false };
    let lookalike = txn([Action::Put { key: key(), value: "(synod: x".into(), ttl: Ttl::Never }, get(), grow(bytes)]);
    let [guarded, cas, lookalike] =
        together(bytes, [Op::Txn(Box::new(guarded)), cas, lookalike]).map(|done| done.map(|(answer, _)| answer));
    assert_eq!(lengths(guarded), [None]);
    assert_eq!(cas.err(), Some(Code::TooLarge));
    assert_eq!(lengths(lookalike), [Some(0), Some(9), Some(bytes)]);
}

#[test]
fn a_write_outlasts_its_deadline_while_its_chain_or_its_reply_advances() {
    // The chain or the reply gets this number of parts further, each 600 ms after the last.
    for (holds_chain, parts, is_done) in [(true, 40, true), (false, 40, true), (true, 1, false), (false, 1, false)] {
        let mut cluster = Cluster::start(&[NEWEST; 3]);
        let leader = cluster.leader();
        let [follower, absent] = others(leader);
        cluster.run(SOON);
        cluster.stop_node(absent);
        let first_held = Rc::new(Cell::new(cluster.machine(leader).replica().first_open()));
        let held = Rc::clone(&first_held);
        cluster.holds = Some(Box::new(move |_, input| match input {
            Input::Paxos { message: Message::Accepted { last, .. }, .. } => holds_chain && *last >= held.get(),
            Input::Forward { request, .. } => !holds_chain && matches!(request.op, RequestOp::ReplyPart { .. }),
            _ => false,
        }));
        let began = cluster.unix_ms();
        let write = cluster.write(follower, program("take k 450000"));
        for round in 0..40 {
            cluster.run(3 * SOON);
            if cluster.reply(write).is_some() {
                break;
            } else if round < parts && holds_chain {
                first_held.set(first_held.get().next()); // the leader sends that part again
            } else if round < parts {
                cluster.release_oldest();
            }
        }
        assert!(cluster.unix_ms() - began > 2 * u64::from(cluster.deadline_ms));
        assert_eq!(answer(&cluster, write).err(), (!is_done).then_some(Code::DeadlinePassed), "{holds_chain}");
    }
}
