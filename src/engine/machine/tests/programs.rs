//! Programs in a cluster, with an executor of a few words.

use super::cluster::{Cluster, others};
use crate::kv::field_ttls::{by_field, by_time};
use crate::kv::testing::put;
use crate::kv::typed::EXPIRING_HASH;
use crate::kv::{Action, Answer, Author, Deadline, Effect, Op, Query, Range, RangeContent, Txn, Writer};
use crate::machine::{Input, Memory, Quota};
use crate::program::{Executor, Origin, Stop, Value, View};
use bytes::Bytes;
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;
use synod_paxos::{LogTime, Message, NodeId, Slot};
use synod_proto::wire::{Code, Outcome, Request, RequestOp, Served};

const SOON: Duration = Duration::from_millis(200);

/// Runs units that `;` separates. The reply has the result of each, followed by `;`.
#[derive(Debug)]
pub(super) struct Words;

impl Executor for Words {
    fn run(&mut self, program: &Bytes, view: &mut dyn View) -> Option<Vec<u8>> {
        let mut reply = String::new();
        for unit in std::str::from_utf8(program).unwrap().split(';') {
            let words: Vec<&str> = unit.split_whitespace().collect();
            let mut attempt = || -> Result<String, Stop> {
                view.begin_unit()?;
                let result = run_unit(&words, view)?;
                view.reserve_reply(reply.len() + result.len() + 1)?;
                view.end_unit()?;
                Ok(result)
            };
            match attempt() {
                Ok(result) => reply += &(result + ";"),
                Err(Stop::Later) => break,
                Err(stop) => reply += &format!("{stop};"),
            }
        }
        view.undo_unit();
        (!reply.is_empty()).then(|| reply.into_bytes())
    }

    /// The key names the user and the script, as `user.script`.
    fn origin(&self, program: &Bytes) -> Origin {
        let key = program.split(|byte| *byte == b' ').nth(1).unwrap();
        let user = key.split(|byte| *byte == b'.').next().unwrap();
        let [user, script] = [user, key].map(|name| crc32fast::hash(name).into());
        Origin { user, script, call: script }
    }
}

fn run_unit(words: &[&str], view: &mut dyn View) -> Result<String, Stop> {
    let key = words[1].as_bytes();
    let (text, length) = match view.get(key)?.map(|found| found.value) {
        None => (String::new(), None),
        Some(Value::String(value)) => (value.escape_ascii().to_string(), None),
        Some(Value::Paged(string)) => (format!("{string:?}"), None),
        Some(Value::Collection { elements, .. }) => {
            let first = elements.first().map(|(subkey, _)| subkey.escape_ascii().to_string());
            (first.unwrap_or_default(), Some(elements.len()))
        }
    };
    let number = || words[2].parse::<u64>().unwrap();
    match words[0] {
        "get" => {}
        "count" => return Ok(view.count_keys(number() as u8)?.unwrap().to_string()),
        "append" => {
            let offset = text.len() as u32;
            let part = words[2].as_bytes();
            view.emit(Effect::Write { key, offset, part })?;
        }
        "add" => {
            length.map_or_else(|| view.emit(Effect::Create { key, kind: 1 }), |_| Ok(()))?;
            let subkey = words[2].as_bytes();
            let value = &[0; 1_000];
            view.emit(Effect::Insert { key, subkey, value })?;
        }
        "flush" => view.emit(Effect::Flush { databases: 1 << number() })?,
        "pop" => view.emit(Effect::Cut { key, rank: 0, count: 1 })?,
        "take" => {
            view.emit(Effect::Remove { key })?;
            return Ok("0123456789".repeat(number() as usize));
        }
        "fill" => {
            let value = &vec![b'x'; number() as usize];
            let deadline = Deadline::Never;
            view.emit(Effect::Put { key, value, deadline })?;
        }
        "spread" => {
            let value = &[b'x'; 100_000];
            let deadline = Deadline::Never;
            for key in (0..number()).map(|index| format!("{}{index}", words[1])) {
                view.emit(Effect::Put { key: key.as_bytes(), value, deadline })?;
            }
        }
        "stretch" => {
            for key in (0..number()).map(|index| format!("{}{index}", words[1])) {
                view.emit(Effect::Write { key: key.as_bytes(), offset: 999_999, part: b"x" })?;
            }
        }
        "touch" | "renew" => {
            let deadline = Deadline::At(LogTime(view.now().0 + 60_000));
            for key in (0..number()).map(|index| format!("{}{index}", words[1])) {
                view.emit(Effect::SetDeadline { key: key.as_bytes(), deadline })?;
                if words[0] == "touch" {
                    view.emit(Effect::Write { key: key.as_bytes(), offset: 0, part: b"y" })?;
                }
            }
        }
        "expire" => {
            let deadline = Deadline::At(LogTime(view.now().0 + number()));
            view.emit(Effect::SetDeadline { key, deadline })?;
        }
        "field" => {
            let deadline = LogTime(view.now().0 + number());
            view.emit(Effect::Create { key, kind: EXPIRING_HASH })?;
            view.emit(Effect::Insert { key, subkey: b"f", value: b"v" })?;
            view.emit(Effect::Insert { key, subkey: &by_field(b"f"), value: &deadline.0.to_be_bytes() })?;
            view.emit(Effect::Insert { key, subkey: &by_time(deadline, b"f"), value: b"" })?;
        }
        "spend" => view.spend(number())?,
        "loop" => (0..number()).try_for_each(|_| view.spend(1_000))?,
        "grind" => {
            run_unit(&["append", words[1], "x"], view)?;
            run_unit(&["loop", words[1], words[2]], view)?;
        }
        "time" => return Ok(view.unix_us().and(view.unix_us())?.to_string()),
        "repeat" => return Ok("0123456789".repeat(number() as usize)),
        "mark" => {
            let offset = text.len() as u32;
            let part = b"x";
            view.emit(Effect::Write { key, offset, part })?;
            return Ok("0123456789".repeat(number() as usize));
        }
        _ => {
            view.emit(Effect::Remove { key })?;
            panic!("a bug in a command")
        }
    }
    Ok(text)
}

pub(super) fn started() -> (Cluster, NodeId) {
    let mut cluster = Cluster::start(&[3; 3]);
    let leader = cluster.leader();
    cluster.run(SOON);
    (cluster, leader)
}

pub(super) fn program(text: &str) -> Op {
    Op::Program(Bytes::copy_from_slice(text.as_bytes()))
}

/// The answer to a request and its slot, or the code of its failure.
pub(super) fn answer(cluster: &Cluster, request: u64) -> Result<(Answer, Slot), Code> {
    match &cluster.reply(request).expect("it is answered").outcome {
        Outcome::Done(Served::Done(done)) => Ok((done.answer.clone(), done.slot)),
        Outcome::NotDone { code, .. } | Outcome::Unknown { code } => Err(*code),
        other => panic!("{other:?}"),
    }
}

pub(super) fn reply(cluster: &Cluster, request: u64) -> String {
    match answer(cluster, request) {
        Ok((Answer::Program(reply), _)) => String::from_utf8(reply.to_vec()).unwrap(),
        other => format!("{other:?}"),
    }
}

pub(super) fn write(cluster: &mut Cluster, at: NodeId, text: &str) -> String {
    let request = cluster.write(at, program(text));
    cluster.run(SOON);
    reply(cluster, request)
}

pub(super) fn ask(cluster: &mut Cluster, at: NodeId, op: RequestOp) -> Result<Answer, Code> {
    let request = cluster.request(at, op);
    cluster.run(SOON);
    answer(cluster, request).map(|(answer, _)| answer)
}

pub(super) fn hold_votes(cluster: &mut Cluster) {
    let is_vote = |_, input: &Input| matches!(input, Input::Paxos { message: Message::Accepted { .. }, .. });
    cluster.holds = Some(Box::new(is_vote));
}

#[test]
fn programs_on_one_key_wait_for_no_vote_and_are_answered_only_after_it() {
    let (mut cluster, leader) = started();
    let applied = cluster.machine(leader).state().applied();
    hold_votes(&mut cluster);
    let requests = ["append k a", "append k b", "get k"].map(|text| cluster.write(leader, program(text)));
    cluster.deliver();
    assert_eq!(cluster.machine(leader).replica().first_open().0, applied.0 + 4);
    assert_eq!(requests.map(|request| cluster.reply(request)), [None; 3]);
    cluster.release();
    assert_eq!(requests.map(|request| reply(&cluster, request)), [";", "a;", "ab;"]);
}

#[test]
fn a_program_waits_for_a_native_write_of_its_key_and_later_writes_wait_behind_it() {
    for is_one_turn in [false, true] {
        let (mut cluster, leader) = started();
        hold_votes(&mut cluster);
        let ops = [put("k", "a"), program("append other x"), program("append k b"), put("k", "c")];
        let requests = ops.map(|op| cluster.write(leader, op));
        if is_one_turn {
            cluster.turn_with_all(leader, Duration::ZERO);
        }
        cluster.deliver();
        assert_eq!(cluster.machine(leader).clients.waiting().writes, 2);
        assert!(!cluster.machine(leader).has_writes_to_propose());
        cluster.release();
        cluster.run(SOON);
        assert_eq!(reply(&cluster, requests[2]), "a;");
        assert_eq!(write(&mut cluster, leader, "get k"), "c;");
    }
}

#[test]
fn a_collection_with_too_many_layers_runs_empty_before_its_next_change() {
    let mut cluster = Cluster::start(&[3; 3]);
    cluster.adjust = |settings| settings.overlay_bytes = 2 * (64 << 10);
    for id in [1, 2, 3].map(NodeId) {
        cluster.stop_node(id);
        cluster.start_node(id, 3);
    }
    let leader = cluster.leader();
    cluster.run(SOON);
    for round in ["a", "b"] {
        hold_votes(&mut cluster);
        // Each is an entry. The first creates the collection, and the next two add a layer.
        let requests = [5, 4, 3, 2, 1].map(|n| cluster.write(leader, program(&format!("add {round} {n}"))));
        cluster.deliver();
        assert_eq!(cluster.machine(leader).clients.waiting().writes, 2);
        cluster.release();
        cluster.run(SOON);
        let replies = requests.map(|request| reply(&cluster, request));
        assert_eq!(replies, [";", "5;", "4;", "3;", "2;"]);
    }
}

#[test]
fn a_turn_begins_no_unit_after_its_steps_and_the_next_turn_goes_on() {
    let (mut cluster, leader) = started();
    let requests = ["loop k 600; loop k 600; get k", "append k a"].map(|text| cluster.write(leader, program(text)));
    cluster.turn_with_all(leader, Duration::ZERO);
    assert!(cluster.machine(leader).is_pausing() && cluster.machine(leader).clients.waiting().writes == 1);
    cluster.run(SOON);
    assert_eq!(requests.map(|request| reply(&cluster, request)), [";;", ";"]);
    let limit = "it exceeds the time limit of 1s (--redis-steps);";
    assert_eq!(write(&mut cluster, leader, "spend k 200000000; get k"), limit);
}

/// The times that a program of this many units sees, as far as it runs.
fn times(cluster: &mut Cluster, at: NodeId, units: usize) -> Vec<u64> {
    let request = cluster.write(at, program(&vec!["time k"; units].join(";")));
    cluster.deliver();
    let reply = reply(cluster, request);
    reply.split_terminator(';').map(|time| time.parse().unwrap()).collect()
}

#[test]
fn each_unit_sees_a_later_time_also_at_a_new_leader_whose_clocks_are_behind() {
    let (mut cluster, leader) = started();
    let mut seen = Vec::from_iter((0..8).flat_map(|_| times(&mut cluster, leader, 3_000)));
    assert!(seen[0].abs_diff(cluster.unix_ms() * 1_000) < 50_000 && seen.len() > 8_000);
    cluster.wall_clock_errors.extend((1..=3).map(|id| (NodeId(id), -900)));
    for _ in 0..2 {
        // Its last entry has no program.
        let old = cluster.leader();
        cluster.run(Duration::from_millis(60));
        cluster.write(old, put("k", "v"));
        cluster.deliver();
        cluster.stop_node(old);
        let new = cluster.leader();
        cluster.start_node(old, 3);
        cluster.run(Duration::from_millis(60));
        seen.extend(times(&mut cluster, new, 2));
    }
    assert_eq!(seen.windows(2).find(|pair| pair[0] >= pair[1]), None);
}

#[test]
fn the_time_of_units_follows_clocks_that_were_set_back_by_far() {
    let (mut cluster, leader) = started();
    for error_ms in [3_600_000, 0] {
        cluster.wall_clock_errors.extend((1..=3).map(|id| (NodeId(id), error_ms)));
        cluster.run(SOON);
        let time_ms = times(&mut cluster, leader, 1)[0] / 1_000;
        assert!(time_ms.abs_diff(cluster.unix_ms() + error_ms as u64) < 5);
    }
}

#[test]
fn a_panic_fails_its_program_and_the_leader_stays() {
    let (mut cluster, leader) = started();
    assert_eq!(write(&mut cluster, leader, "append k a"), ";");
    assert_eq!(write(&mut cluster, leader, "panic k"), "Err(BadRequest)");
    assert!(write(&mut cluster, leader, "append k b; panic k").starts_with("Ok((ReplyLost"));
    assert_eq!((write(&mut cluster, leader, "get k"), cluster.leader()), ("ab;".into(), leader));
}

#[test]
fn a_large_reply_comes_from_memory_at_any_node_and_a_repeat_learns_that_it_ran() {
    let (mut cluster, leader) = started();
    cluster.machine_mut(leader).change_limits(|settings| settings.founding.redis_bytes = 2 << 20);
    for at in [leader, others(leader)[0]] {
        let request = cluster.write(at, program("mark k 450000"));
        cluster.run(SOON);
        assert!(reply(&cluster, request) == format!("{};", "0123456789".repeat(450_000)));
        assert!(cluster.machine(leader).clients.is_idle());
    }
    let [first, repeat] = [(); 2].map(|()| {
        let request = cluster.write_until(leader, LogTime(9_000), program("mark k 450000"));
        cluster.run(SOON);
        request
    });
    assert!(matches!(answer(&cluster, first), Ok((Answer::Program(_), _))));
    assert!(matches!(answer(&cluster, repeat), Ok((Answer::ReplyLost, _))));
    assert_eq!(write(&mut cluster, leader, "get k"), "xxx;");
}

#[test]
fn a_unit_that_removes_data_takes_effect_only_with_its_reply_in_the_log() {
    let (mut cluster, leader) = started();
    cluster.machine_mut(leader).change_limits(|settings| settings.founding.redis_bytes = 2 << 20);
    assert_eq!(write(&mut cluster, leader, "append k a"), ";");
    let refusal = write(&mut cluster, leader, "take k 210000");
    assert!(refusal.contains("limit of 2097152 bytes (--redis-bytes)"), "{refusal}");
    assert_eq!(write(&mut cluster, leader, "get k"), "a;");

    // Effects and reply fit their limits, but not one entry. So the unit that pops goes without the later ones.
    let text = "take k 200000; fill a 1000000; fill b 1000000";
    let request = Request::write(Writer::Client { id: 900, valid_until: LogTime(9_000) }, 1, program(text));
    let first = cluster.submit(leader, None, request.clone());
    cluster.run(SOON);
    let repeat = cluster.submit(leader, None, request);
    cluster.run(SOON);
    assert_eq!(reply(&cluster, first).matches(';').count(), 2);
    assert!(reply(&cluster, repeat) == reply(&cluster, first));
}

#[test]
fn copies_of_one_program_run_once_and_fail_no_other() {
    let (mut cluster, leader) = started();
    hold_votes(&mut cluster);
    let copies = [(); 2].map(|()| cluster.write_until(leader, LogTime(5_000), program("append k a")));
    let other = cluster.write(leader, program("append k b"));
    cluster.deliver();
    cluster.release();
    cluster.run(SOON);
    assert_eq!(answer(&cluster, copies[0]), answer(&cluster, copies[1]));
    assert_eq!(reply(&cluster, other), "a;");
}

#[test]
fn a_full_queue_takes_no_element_and_can_drain() {
    let (mut cluster, _) = started();
    let quota = Quota { bytes: 4_000, is_explicit: true };
    cluster.quotas.insert(NodeId(1), quota);
    cluster.stop_node(NodeId(1));
    cluster.start_node(NodeId(1), 3);
    let leader = cluster.leader();
    cluster.run(SOON);
    hold_votes(&mut cluster);
    let requests = ["add q a; add q b", "add q c; add q d"].map(|text| cluster.write(leader, program(text)));
    cluster.deliver();
    cluster.release();
    assert_eq!(reply(&cluster, requests[0]), ";a;");
    assert!(reply(&cluster, requests[1]).starts_with("a;memory quota of n1"));
    assert_eq!(write(&mut cluster, leader, "pop q; pop q"), "a;b;");

    let reserve = cluster.machine(leader).settings.disk_reserve;
    for id in 1..=3 {
        cluster.set_free_bytes(NodeId(id), reserve / 2);
    }
    cluster.run(SOON);
    let leader = cluster.leader();
    assert_eq!(write(&mut cluster, leader, "add q e; pop q"), "the disks of a quorum are full;c;");
}

#[test]
fn a_read_only_program_runs_at_a_follower_and_sees_no_key_that_is_due() {
    let (mut cluster, leader) = started();
    let [follower, _] = others(leader);
    let read = |cluster: &mut Cluster, text: &'static str| {
        let request = cluster.request(follower, RequestOp::ReadProgram(text.into()));
        cluster.run(Duration::from_millis(2));
        reply(cluster, request)
    };
    cluster.write(leader, program("append k a; expire k 100"));
    cluster.deliver();
    let applied = cluster.machine(leader).state().applied();
    assert_eq!(read(&mut cluster, "get k; append k b"), "a;a read-only program cannot write;");
    assert_eq!(read(&mut cluster, ""), "");
    assert_eq!(cluster.machine(leader).state().applied(), applied);
    cluster.run(Duration::from_millis(120));
    assert_eq!(read(&mut cluster, "get k"), ";");
}

#[test]
fn a_count_of_keys_includes_open_writes_and_no_key_that_is_due() {
    let (mut cluster, leader) = started();
    write(&mut cluster, leader, "append a 1; append b 1; append __db1__:a 1");
    hold_votes(&mut cluster);
    cluster.write(leader, program("append c 1; append a 2; take b 0; append __db1__:b 1"));
    let after_program = cluster.write(leader, program("count k 0; count k 1; count k 2"));
    cluster.write(leader, put("native", "1"));
    let after_put = cluster.write(leader, program("count k 0"));
    cluster.deliver();
    cluster.release();
    cluster.run(SOON);
    assert_eq!([reply(&cluster, after_program), reply(&cluster, after_put)], ["2;2;0;", "3;"]);

    // Whatever the moment, a count agrees with a read of the key.
    cluster.write(leader, program("expire c 20"));
    let mut replies = Vec::new();
    for _ in 0..30 {
        let read = cluster.request(others(leader)[0], RequestOp::ReadProgram("count k 0; get c".into()));
        let write = cluster.write(leader, program("count k 0; get c"));
        cluster.run(Duration::from_millis(1));
        replies.extend([read, write]);
    }
    cluster.run(SOON);
    let replies = std::collections::BTreeSet::from_iter(replies.into_iter().map(|request| reply(&cluster, request)));
    assert!(replies.iter().eq(["2;;", "3;1;"]), "{replies:?}");
}

#[test]
fn a_forwarded_read_only_program_whose_reply_fits_no_frame_is_refused() {
    let (mut cluster, leader) = started();
    let [from, _] = others(leader);
    let replies = Rc::new(RefCell::new(Vec::new()));
    let seen = Rc::clone(&replies);
    cluster.holds = Some(Box::new(move |_, input| {
        if let Input::ForwardReply { reply, .. } = input {
            seen.borrow_mut().push(matches!(reply.outcome, Outcome::NotDone { code: Code::Busy, .. }));
        }
        false
    }));
    for (relay, text) in [(1, "repeat k 300000"), (2, "repeat k 450000")] {
        let request = Request::without_session(RequestOp::ReadProgram(text.into()));
        let heartbeat = None;
        cluster.send(
            from,
            leader,
            Input::Forward { from, relay, request, heartbeat, author: Author::NOBODY, users_slot: Default::default() },
        );
        cluster.run(SOON);
    }
    assert_eq!(*replies.borrow(), [false, true]);
}

#[test]
fn native_reads_list_a_collection_and_page_through_one_version_of_it() {
    let mut cluster = Cluster::start(&[3; 3]);
    cluster.adjust = |settings| settings.page_bytes = 1_500;
    cluster.stop_node(NodeId(1));
    cluster.start_node(NodeId(1), 3);
    let leader = cluster.leader();
    let at = NodeId(1);
    cluster.run(SOON);
    write(&mut cluster, leader, "add q a; add q b; add q c; append s text");
    assert_eq!(ask(&mut cluster, at, RequestOp::Get { key: "q".into() }), Err(Code::WrongType));
    let mut list = |content| {
        let range = Range { content, ..Range::default() };
        ask(&mut cluster, at, RequestOp::Query(Query::Range(range))).map(|answer| match answer {
            Answer::Page(page) => Vec::from_iter(page.entries.into_iter().map(|entry| entry.value.value)),
            other => panic!("{other:?}"),
        })
    };
    assert_eq!(list(RangeContent::Values), Err(Code::WrongType));
    assert_eq!(list(RangeContent::Keys).unwrap(), ["", ""]);
    assert_eq!(list(RangeContent::Tagged).unwrap(), ["\x01\x01", "\0text"]);

    let elements = |key: &'static str, version, rank| RequestOp::Elements { key: key.into(), version, rank };
    let Ok(Answer::Elements(first)) = ask(&mut cluster, at, elements("q", 0, 0)) else { panic!("no page") };
    write(&mut cluster, leader, "pop q; pop q; pop q");
    let Ok(Answer::Elements(second)) = ask(&mut cluster, at, elements("q", first.version, 2)) else {
        panic!("no page")
    };
    let subkeys = first.elements.iter().chain(&second.elements).map(|(subkey, _)| subkey);
    assert_eq!(Vec::from_iter(subkeys), ["a", "b", "c"]);
    cluster.run(Duration::from_secs(31));
    assert_eq!(ask(&mut cluster, at, elements("q", first.version, 2)), Ok(Answer::NotFound));
    assert_eq!(ask(&mut cluster, at, elements("s", 0, 0)), Err(Code::WrongType));
}

/// The playground runs version 2, whose log cannot hold effects.
#[test]
fn playground_version_refuses_programs() {
    let mut cluster = Cluster::start(&[2; 3]);
    let leader = cluster.leader();
    cluster.run(SOON);
    for at in [leader, others(leader)[0]] {
        assert_eq!(write(&mut cluster, at, "append k a"), "Err(NotSupported)");
    }
}

/// This cluster has no sweeper, as if every sweep were refused.
#[test]
fn due_field_without_a_sweep_gets_one_stamp() {
    let mut cluster = Cluster::start(&[8; 3]);
    let leader = cluster.leader();
    cluster.run(Duration::from_secs(2));
    assert_eq!(write(&mut cluster, leader, "field h 1000"), ";");
    let written = cluster.machine(leader).state().applied();
    cluster.run(2 * SOON);
    assert_eq!(cluster.machine(leader).state().applied(), written, "the field is not due yet");
    cluster.run(Duration::from_secs(2));
    let state = cluster.machine(leader).state();
    assert_eq!(state.applied(), written.next());
    assert!(state.log_time() >= state.next_field_expiry().unwrap());
}

/// A leader with 12 MB of strings in one piece, as after a restart. A write may take 8 MiB.
fn short_of_memory() -> (Cluster, NodeId) {
    let mut cluster = Cluster::start(&[synod_proto::wire::hello::PROTOCOL_VERSION_MAX; 3]);
    let leader = cluster.leader();
    cluster.run(SOON);
    assert_eq!(write(&mut cluster, leader, "spread k 120"), ";");
    cluster.measure_memory(leader, Memory { limit: 64 << 20, used: 48 << 20 });
    cluster.run(SOON);
    (cluster, leader)
}

#[test]
fn unit_edits_more_unsplit_strings_than_fit_into_free_memory() {
    for programs in [&["touch k 120"][..], &["renew k 120", "touch k 120"]] {
        let (mut cluster, leader) = short_of_memory();
        let requests = Vec::from_iter(programs.iter().map(|text| cluster.write(leader, program(text))));
        cluster.run(SOON);

        for request in requests {
            assert_eq!(reply(&cluster, request), ";", "{programs:?}");
        }
        for node in others(leader).into_iter().chain([leader]) {
            assert_eq!(cluster.machine(node).applier().largest_drafts().1, 120 * 2_048, "one page of each string");
        }
    }
}

#[test]
fn transaction_edits_more_unsplit_strings_than_fit_into_free_memory() {
    let (mut cluster, leader) = short_of_memory();
    let edits = (0..120).map(|index| Action::set_range(format!("k{index}"), 0, "y"));
    let request = cluster.write(leader, Op::Txn(Box::new(Txn::default().then(edits))));
    cluster.run(SOON);

    assert_eq!(answer(&cluster, request).err(), None);
    assert_eq!(cluster.machine(leader).applier().largest_drafts().1, 120 * 2_048, "one page of each string");
}
