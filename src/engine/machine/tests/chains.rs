//! Changes that exceed one entry.

use super::cluster::{Cluster, NEWEST, others};
use super::programs::{answer, hold_votes, program, reply, write};
use crate::kv::testing::put_of;
use crate::kv::{Action, Op, Ttl, Txn, Writer};
use crate::machine::{Input, Memory, Quota};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use synod_paxos::{LogTime, Message, NodeId};
use synod_proto::wire::{Code, Outcome, Request};

const SOON: Duration = Duration::from_millis(200);

fn started() -> (Cluster, NodeId) {
    let mut cluster = Cluster::start(&[NEWEST; 3]);
    let leader = cluster.leader();
    cluster.run(SOON);
    (cluster, leader)
}

/// A program that can be repeated.
fn request(text: &str) -> Request {
    Request::write(Writer::Client { id: 900, valid_until: LogTime(30_000) }, 1, program(text))
}

#[test]
fn a_chain_runs_once_wherever_its_leader_dies() {
    for received in 0..=4 {
        let (mut cluster, leader) = started();
        cluster.machine_mut(leader).change_limits(|settings| settings.entry_bytes = 96);
        let first = cluster.machine(leader).replica().first_open().0;
        cluster.holds = Some(Box::new(
            move |_, input| matches!(input, Input::Paxos { message: Message::Accept { slot, .. }, .. } if slot.0 >= first + received),
        ));
        cluster.submit(leader, None, request("append k a"));
        cluster.deliver();
        assert_eq!(cluster.machine(leader).replica().first_open().0, first + 4);
        cluster.stop_node(leader);
        cluster.holds = None;
        let new = cluster.leader();
        cluster.run(SOON);
        assert_eq!(write(&mut cluster, new, "get k"), if received == 4 { "a;" } else { ";" }, "{received} parts");
        let repeat = cluster.submit(new, None, request("append k a"));
        cluster.start_node(leader, NEWEST);
        cluster.run(SOON);
        assert_eq!((reply(&cluster, repeat), write(&mut cluster, new, "get k")), (";".into(), "a;".into()));
        assert_eq!(cluster.machine(leader).state().get(b"k").unwrap().value, "a");
    }
}

#[test]
fn a_leader_sends_a_window_of_parts_and_no_program_runs_until_the_last_is_applied() {
    let (mut cluster, leader) = started();
    let first = cluster.machine(leader).replica().first_open();
    hold_votes(&mut cluster);
    let requests = ["spread k 75", "get k74"].map(|text| cluster.write(leader, program(text)));
    cluster.run(Duration::from_millis(60));
    assert_eq!(cluster.machine(leader).replica().open_size().0, 8);
    let acceptor = cluster.machine(others(leader)[0]).replica().acceptor().unwrap();
    assert_eq!(acceptor.votes_from(first).count(), 4);
    cluster.release();
    cluster.run(SOON);
    assert_eq!(requests.map(|request| reply(&cluster, request).len()), [1, 100_001]);
}

/// The longest pause that each node announces from now on, milliseconds.
pub(super) fn record_pauses(cluster: &mut Cluster) -> Rc<RefCell<BTreeMap<NodeId, u32>>> {
    let pauses = Rc::new(RefCell::new(BTreeMap::new()));
    let seen = pauses.clone();
    cluster.holds = Some(Box::new(move |_, input| {
        if let Input::Paxos { from, message: Message::Pause { ms: ms @ 1.. } } = input {
            seen.borrow_mut().entry(*from).and_modify(|longest: &mut u32| *longest = *ms.max(longest)).or_insert(*ms);
        }
        false
    }));
    pauses
}

#[test]
fn every_node_announces_a_pause_before_it_applies_a_large_chain() {
    let (mut cluster, leader) = started();
    let pauses = record_pauses(&mut cluster);
    assert_eq!(write(&mut cluster, leader, "spread k 75"), ";");
    assert_eq!(pauses.borrow().len(), 3);
    assert_eq!(others(leader).map(|node| cluster.machine(node).state().keys()), [75; 2]);
}

#[test]
fn the_pause_for_a_chain_of_any_size_covers_what_it_copies() {
    for carried_bytes in [4_000, 40_000] {
        let (mut cluster, leader) = started();
        cluster.write(leader, put_of("k", vec![0; 2_000]));
        cluster.run(SOON);
        for id in 1..=3 {
            cluster.machine_mut(NodeId(id)).change_limits(|settings| settings.entry_bytes = 3_000);
            cluster.machine_mut(NodeId(id)).change_limits(|settings| settings.byte_scale = 100_000);
        }
        let pauses = record_pauses(&mut cluster);
        let txn = Txn::when([]).then([Action::put("l", vec![0; carried_bytes]), Action::append("k", "v")]);
        let chain = cluster.write(leader, Op::Txn(Box::new(txn)));
        cluster.run(SOON);
        assert_eq!(answer(&cluster, chain).err(), None);
        for node in others(leader) {
            assert!(pauses.borrow().get(&node).is_some_and(|ms| *ms >= 500), "{carried_bytes} bytes: {pauses:?}");
            assert_eq!(cluster.machine(node).state().value_bytes(b"k"), 2_001);
        }
    }
}

#[test]
fn the_entry_that_replaces_the_last_part_of_a_chain_needs_no_pause_for_it() {
    let (mut cluster, leader) = started();
    let last = cluster.machine(leader).replica().first_open().0 + 7;
    cluster.holds = Some(Box::new(
        move |_, input| matches!(input, Input::Paxos { message: Message::Accept { slot, .. }, .. } if slot.0 == last),
    ));
    cluster.write(leader, program("spread k 75"));
    cluster.run(SOON);
    assert!(cluster.machine(others(leader)[0]).state().completing_bytes() > 6 << 20);
    cluster.stop_node(leader);
    cluster.holds = Some(Box::new(|_, input| {
        assert!(!matches!(input, Input::Paxos { message: Message::Pause { ms: 1.. }, .. }));
        false
    }));
    let new = cluster.leader();
    assert_eq!(write(&mut cluster, new, "get k0"), ";");
}

#[test]
fn the_next_leader_has_a_large_reply_until_its_client_releases_it() {
    let (mut cluster, leader) = started();
    let first = cluster.submit(leader, None, request("take k 450000"));
    cluster.run(SOON);
    cluster.stop_node(leader);
    let new = cluster.leader();
    cluster.run(SOON);
    let follower = others(leader).into_iter().find(|node| *node != new).unwrap();
    let repeat = cluster.submit(follower, None, request("take k 450000"));
    cluster.run(SOON);
    assert!(reply(&cluster, first).len() == 4_500_001 && reply(&cluster, repeat) == reply(&cluster, first));
    cluster.submit(new, None, Request { number: 2, low: 2, ..request("get k") });
    cluster.run(SOON);
    assert_eq!([new, follower].map(|node| cluster.machine(node).clients.writes.large_replies.bytes()), [0, 0]);
}

#[test]
fn a_unit_past_a_limit_has_no_effect_and_its_error_names_the_way_out() {
    let (mut cluster, leader) = started();
    cluster.machine_mut(leader).change_limits(|settings| settings.founding.redis_bytes = 4 << 20);
    for unit in ["spread k 42", "take k 420000"] {
        let refusal = write(&mut cluster, leader, unit);
        assert!(
            ["4194304 bytes (--redis-bytes)", "raise", "LTRIM"].iter().all(|words| refusal.contains(words)),
            "{unit}"
        );
    }
    let reserve = cluster.machine(leader).settings.disk_reserve;
    for id in 1..=3 {
        cluster.set_free_bytes(NodeId(id), reserve + (3 << 20));
    }
    cluster.run(SOON);
    assert_eq!(write(&mut cluster, leader, "spread k 40"), "the disks of a quorum are full;");
    assert_eq!(cluster.machine(leader).state().keys(), 0);
}

#[test]
fn each_large_write_meets_the_disk_check_with_its_true_size() {
    let (mut cluster, leader) = started();
    let reserve = cluster.machine(leader).settings.disk_reserve;
    for id in 1..=3 {
        cluster.set_free_bytes(NodeId(id), reserve + 19_000_000);
    }
    cluster.run(SOON);
    let puts = ["a", "b", "c"].map(|key| cluster.write(leader, put_of(key, vec![0; 8_000_000])));
    cluster.run(SOON);
    assert_eq!(puts.map(|put| answer(&cluster, put).err()), [None, None, Some(Code::NoSpace)]);

    // Deletes may use most of the reserve, and writes that add data none of it.
    for (free_bytes, refusal) in [(reserve, None), (reserve / 4, Some(Code::NoSpace))] {
        for id in 1..=3 {
            cluster.set_free_bytes(NodeId(id), free_bytes);
        }
        cluster.run(SOON);
        let writes = [put_of("d", "x"), Op::Del { key: "a".into(), want_previous: false }];
        let writes = writes.map(|op| cluster.write(leader, op));
        cluster.run(SOON);
        assert_eq!(writes.map(|write| answer(&cluster, write).err()), [Some(Code::NoSpace), refusal]);
    }
}

#[test]
fn native_writes_leave_the_last_space_to_deletes() {
    let one = |action| Op::Txn(Box::new(Txn::of(action)));
    let del = |key: &'static str| Op::Del { key: key.into(), want_previous: false };
    // Each write, with the least free space at which it is taken, in 32nds of the reserve.
    let table = [
        (one(Action::Expire { key: "key".into(), ttl: Ttl::After(60_000) }), 13),
        (one(Action::KeepAlive { lease: "lease".into() }), 11),
        (del("missing"), 11),
        (one(Action::Revoke { lease: "missing".into() }), 11),
        (del("key"), 9),
        (one(Action::Del { key: "key".into() }), 9),
        (one(Action::Revoke { lease: "lease".into() }), 9),
    ];

    for (op, least) in table {
        for (free, refusal) in [(least, None), (least - 2, Some(Code::NoSpace))] {
            let (mut cluster, leader) = started();
            cluster.write(leader, put_of("key", "value"));
            cluster.write(leader, one(Action::Grant { lease: "lease".into(), ttl_ms: 60_000 }));
            cluster.run(SOON);
            let reserve = cluster.machine(leader).settings.disk_reserve;
            for id in 1..=3 {
                cluster.set_free_bytes(NodeId(id), reserve / 32 * free);
            }
            cluster.run(SOON);

            let write = cluster.write(leader, op.clone());
            cluster.run(SOON);
            assert_eq!(answer(&cluster, write).err(), refusal, "{op:?} with {free}/32");
        }
    }
}

#[test]
fn releases_leave_the_last_space_to_deletes() {
    let (mut cluster, leader) = started();
    let reserve = cluster.machine(leader).settings.disk_reserve;
    for id in 1..=3 {
        cluster.set_free_bytes(NodeId(id), reserve / 32 * 9);
    }
    cluster.run(SOON);

    let release = cluster.submit(leader, None, Request::release(1, 1));
    let settle = cluster.write(leader, Op::Settle);
    cluster.run(SOON);
    assert_eq!([release, settle].map(|request| answer(&cluster, request).err()), [Some(Code::NoSpace), None]);
}

#[test]
fn a_unit_is_stopped_before_it_fills_the_memory_of_the_smallest_member() {
    let (mut cluster, leader) = started();
    let small = others(leader)[0];
    cluster.quotas.insert(small, Quota { bytes: 30 << 20, is_explicit: true });
    cluster.stop_node(small);
    cluster.start_node(small, NEWEST);
    cluster.run(SOON);
    // The results would fit the quota.
    for unit in ["spread k 150", "stretch k 25"] {
        let refusal = write(&mut cluster, leader, unit);
        assert!(refusal.contains(&format!("{small} can spare")) && refusal.contains("--quota"), "{refusal}");
    }
    assert_eq!(write(&mut cluster, leader, "spread k 50"), ";");
    assert_eq!(cluster.machine(small).state().keys(), 50);
}

#[test]
fn a_unit_is_limited_by_the_least_free_memory() {
    let (mut cluster, leader) = started();
    let small = others(leader)[0];
    let memory = |free_mebibytes: u64| Memory { limit: 1 << 30, used: (1024 - free_mebibytes) << 20 };
    cluster.quotas.insert(small, Quota { bytes: 30 << 20, is_explicit: true });
    cluster.stop_node(small);
    cluster.start_node(small, NEWEST);
    for id in 1..=3 {
        cluster.measure_memory(NodeId(id), memory(900));
    }
    cluster.run(SOON);
    assert_eq!(write(&mut cluster, leader, "stretch k 25"), ";");

    for (free, spared) in [(100, 50), (40, 20), (20, 10)] {
        cluster.measure_memory(small, memory(free));
        cluster.run(SOON);
        let refusal = write(&mut cluster, leader, "take l 2000000");
        assert!(
            refusal.contains(&format!("{spared} MiB that {small} can spare")) && refusal.contains("LTRIM"),
            "{refusal}"
        );
    }
    cluster.measure_memory(small, memory(0));
    cluster.run(SOON);
    assert_eq!(write(&mut cluster, leader, "take l 1"), "0123456789;", "small removals go on");

    cluster.stop_node(small);
    cluster.run(SOON);
    let refusal = write(&mut cluster, leader, "take l 1200000");
    assert!(refusal.contains(&format!("32 MiB that {small} can spare")), "its last report has lapsed: {refusal}");
}

#[test]
fn data_that_a_member_has_yet_to_load_is_not_free_memory() {
    let (mut cluster, leader) = started();
    let behind = others(leader)[0];
    cluster.measure_memory(behind, Memory { limit: 36 << 20, used: 0 });
    cluster.run(SOON);
    assert_eq!(write(&mut cluster, leader, "stretch k 8"), ";");
    // It still reports what it measured without any data.
    cluster.run(SOON);
    let refusal = write(&mut cluster, leader, "take l 550000");
    assert!(refusal.contains(&format!("that {behind} can spare")), "{}", &refusal[..50]);
}

#[test]
fn writes_wait_while_open_programs_have_copied_their_share_of_the_memory() {
    let (mut cluster, leader) = started();
    for key in 0..4 {
        cluster.write(leader, put_of(format!("k{key}0"), vec![0; 2_500_000]));
        cluster.run(SOON);
    }
    cluster.measure_memory(leader, Memory { limit: 128 << 20, used: 0 });
    hold_votes(&mut cluster);
    let changes = [0, 1, 2, 3].map(|key| {
        let change = cluster.write(leader, program(&format!("stretch k{key} 1")));
        cluster.run(Duration::from_millis(20));
        change
    });
    assert_eq!(cluster.machine(leader).clients.waiting().proposed_batches, 2);
    cluster.release();
    cluster.run(SOON);
    assert_eq!(changes.map(|change| reply(&cluster, change)), [";"; 4]);
}

#[test]
fn a_native_write_is_limited_by_the_least_free_memory() {
    let (mut cluster, leader) = started();
    let [small, follower] = others(leader);
    cluster.write(leader, put_of("k", vec![0; 6_000_000]));
    cluster.run(SOON);
    cluster.measure_memory(small, Memory { limit: 1 << 30, used: 1002 << 20 });
    cluster.run(SOON);
    let rebuild = || Op::Txn(Box::new(Txn::of(Action::del("k")).then([Action::set_range("k", 6_000_000, "x")])));
    for (node, op) in
        [(leader, put_of("k", vec![1; 4_000_000])), (follower, put_of("k", vec![1; 4_000_000])), (leader, rebuild())]
    {
        let write = cluster.write(node, op);
        cluster.run(SOON);
        let refusal = format!("{:?}", cluster.reply(write));
        assert!(
            refusal.contains("NoSpace") && refusal.contains(&format!("11 MiB that {small} can spare")),
            "{refusal}"
        );
    }
    let delete = cluster.write(leader, Op::Del { key: "k".into(), want_previous: false });
    cluster.run(SOON);
    assert_eq!(answer(&cluster, delete).err(), None);
}

#[test]
fn a_lack_of_memory_never_denies_that_a_keyed_write_has_run() {
    let (mut cluster, leader) = started();
    let [small, follower] = others(leader);
    let keyed =
        |id, op| Request { low: 0, ..Request::write(Writer::Keyed { id, valid_until: LogTime(30_000) }, 1, op) };
    let put = keyed(901, put_of("k", vec![0; 6_000_000]));
    let append = keyed(902, Op::Txn(Box::new(Txn::of(Action::Append { key: "k".into(), suffix: "x".into() }))));
    let send = |cluster: &mut Cluster, node, request: &Request| {
        let number = cluster.submit(node, None, request.clone());
        cluster.run(SOON);
        cluster.reply(number).expect("answered").outcome.clone()
    };
    let first = [&put, &append].map(|request| send(&mut cluster, leader, request));
    assert!(matches!(first, [Outcome::Done(_), Outcome::Done(_)]), "{first:?}");
    cluster.measure_memory(small, Memory { limit: 1 << 30, used: 1002 << 20 });
    cluster.run(SOON);
    assert_eq!(send(&mut cluster, leader, &append), first[1]);
    for node in [leader, follower] {
        assert_eq!(send(&mut cluster, node, &put), Outcome::Unknown { code: Code::DeadlinePassed });
    }
}
