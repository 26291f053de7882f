//! The space for cached replies, and the share of one user.

use super::cluster::{Cluster, others};
use crate::kv::clients::KEYED_CLIENTS_MAX;
use crate::kv::{Action, Author, Command, Expect, Held, Op, Txn, UserNumber, Writer};
use crate::machine::admission::reply_room::ReplyRoom;
use crate::machine::{Memory, Quota};
use std::time::Duration;
use synod_paxos::{Ballot, LogTime, NodeId};
use synod_proto::kv::Stamp;
use synod_proto::wire::body::Batch;
use synod_proto::wire::hello::PROTOCOL_VERSION_MAX;
use synod_proto::wire::{Code, Outcome, QuotaLimit, RefusalCause, Request, Served};

const ALL: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const SOON: Duration = Duration::from_millis(200);
/// This quota gives cached replies 12 MiB. Large ones may take 9 MiB, and those of one user 6 MiB.
const QUOTA_BYTES: u64 = 2 << 20;
const VALUE_BYTES: usize = 1_000_000;
/// Numbers and low marks.
const FIRST: Numbers = Numbers { number: 1, low: 1 };
const KEYED: Numbers = Numbers { number: 77, low: 0 };

/// The number of a write, and its client's low mark.
#[derive(Clone, Copy)]
struct Numbers {
    number: u64,
    low: u64,
}

/// The node that gets a client's writes, and the client's user.
#[derive(Clone, Copy)]
struct Sender {
    node: NodeId,
    user: Option<u64>,
}

fn via(node: NodeId, user: Option<u64>) -> Sender {
    Sender { node, user }
}

/// A cluster with one large value.
fn started() -> (Cluster, NodeId) {
    started_with(QUOTA_BYTES)
}

fn started_with(quota_bytes: u64) -> (Cluster, NodeId) {
    let mut cluster = Cluster::start(&[PROTOCOL_VERSION_MAX; 3]);
    let bytes = quota_bytes;
    let is_explicit = true;
    cluster.quotas.insert(ALL[0], Quota { bytes, is_explicit });
    cluster.stop_node(ALL[0]);
    cluster.start_node(ALL[0], PROTOCOL_VERSION_MAX);
    let leader = cluster.leader();
    cluster.run(SOON);
    cluster.write(leader, txn([Action::put("big", vec![0; VALUE_BYTES])]));
    cluster.run(SOON);
    (cluster, leader)
}

fn txn<const N: usize>(actions: [Action; N]) -> Op {
    Op::Txn(Box::new(Txn::default().then(actions)))
}

/// A write whose reply has the large value.
fn fetch() -> Op {
    txn([Action::get("big"), Action::del("absent")])
}

fn program(text: &'static str) -> Op {
    Op::Program(text.into())
}

fn small() -> Op {
    txn([Action::put("small", "1")])
}

fn write(cluster: &Cluster, id: u128, numbers: Numbers, op: Op) -> Request {
    let Numbers { number, low } = numbers;
    let valid_until = LogTime(cluster.machine(ALL[0]).state().log_time().0 + 20_000);
    let writer = if low == KEYED.low {
        Writer::Keyed { id, valid_until }
    } else {
        Writer::Client { id, valid_until }
    };
    Request { low, ..Request::write(writer, number, op) }
}

/// Sends these writes at once, and returns how many were done. The others must lack space for their replies.
fn count_done(cluster: &mut Cluster, at: Sender, writes: Vec<Request>) -> usize {
    let requests = Vec::from_iter(writes.into_iter().map(|write| cluster.submit(at.node, at.user, write)));
    cluster.run(SOON);
    let is_done = |request: &&u64| match &cluster.reply(**request).expect("it is answered").outcome {
        Outcome::Done(_) => true,
        Outcome::NotDone { code: Code::Busy, cause: Some(_), .. } => false,
        Outcome::NotDone { code: Code::Busy, detail, .. } if detail.starts_with("open writes have reserved") => false,
        other => panic!("{other:?}"),
    };
    requests.iter().filter(is_done).count()
}

/// Each of these clients writes once.
fn burst(cluster: &mut Cluster, at: Sender, ids: std::ops::Range<u128>, numbers: Numbers, op: Op) -> usize {
    let writes = ids.map(|id| write(cluster, 1_000 + id, numbers, op.clone())).collect();
    count_done(cluster, at, writes)
}

#[test]
fn large_replies_are_bounded_and_leave_room_for_data_and_other_writes() {
    for op in [fetch(), program("repeat k 100000")] {
        let (mut cluster, leader) = started();
        let at = via(leader, None);
        let first = write(&cluster, 1_000, FIRST, op.clone());
        assert_eq!(count_done(&mut cluster, at, vec![first.clone()]), 1);
        assert_eq!(burst(&mut cluster, at, 1..20, FIRST, op.clone()), 8);
        assert!(cluster.machine(leader).limits().are_replies_crowded());
        assert_eq!(burst(&mut cluster, at, 20..21, FIRST, small()), 1);
        assert_eq!(burst(&mut cluster, at, 21..22, KEYED, small()), 1);
        assert_eq!(burst(&mut cluster, at, 22..23, FIRST, program("append k b")), 1);
        assert_eq!(count_done(&mut cluster, at, vec![first]), 1, "a repeat");
        assert_eq!(burst(&mut cluster, at, 0..1, Numbers { number: 2, low: 2 }, op.clone()), 1, "it replaces a reply");
        assert_eq!(burst(&mut cluster, at, 0..1, Numbers { number: 3, low: 2 }, op.clone()), 0, "it adds one");
        cluster.run(Duration::from_secs(50));
        assert_eq!(burst(&mut cluster, at, 30..50, FIRST, op), 9, "they have expired");
    }
}

#[test]
fn a_user_has_one_share_at_all_nodes_and_under_every_leader_and_gets_it_back() {
    for op in [fetch(), program("repeat k 100000")] {
        let (mut cluster, leader) = started();
        let [near, far] = others(leader)[..] else { panic!("there are three nodes") };
        assert_eq!(burst(&mut cluster, via(near, Some(1)), 0..4, KEYED, op.clone()), 4);
        assert_eq!(burst(&mut cluster, via(leader, Some(1)), 4..20, KEYED, op.clone()), 2);
        assert_eq!(burst(&mut cluster, via(far, Some(1)), 20..21, KEYED, op.clone()), 0);
        assert_eq!(burst(&mut cluster, via(far, Some(1)), 21..22, FIRST, small()), 1);
        cluster.stop_node(leader);
        cluster.run(Duration::from_secs(5));
        cluster.start_node(leader, PROTOCOL_VERSION_MAX);
        cluster.run(Duration::from_secs(5));
        assert_eq!(burst(&mut cluster, via(far, Some(1)), 0..20, KEYED, op.clone()), 6, "only the repeats");
        assert_eq!(burst(&mut cluster, via(near, Some(2)), 300..310, KEYED, op.clone()), 3);
        cluster.run(Duration::from_secs(90));
        assert_eq!(burst(&mut cluster, via(near, Some(1)), 400..420, KEYED, op), 6);
    }
}

#[test]
fn a_burst_of_one_user_holds_back_only_the_large_replies_of_another_and_only_until_it_is_applied() {
    let (mut cluster, leader) = started();
    let ann = via(leader, Some(1));
    let bob = via(leader, Some(2));
    let first = (0..20).map(|id| write(&cluster, 2_000 + id, KEYED, fetch())).collect::<Vec<_>>();
    let first = first.into_iter().map(|write| cluster.submit(leader, ann.user, write)).collect::<Vec<_>>();
    let beside = vec![write(&cluster, 3_000, FIRST, small()), write(&cluster, 3_001, FIRST, fetch())];
    assert_eq!(count_done(&mut cluster, bob, beside), 1);
    let is_done = |request: &&u64| matches!(cluster.reply(**request).unwrap().outcome, Outcome::Done(_));
    assert_eq!(first.iter().filter(is_done).count(), 6);
    assert_eq!(burst(&mut cluster, bob, 0..10, FIRST, fetch()), 3);
}

/// A client that is told of its own replies gives up its writes with unknown outcomes.
#[test]
fn a_burst_of_another_user_is_not_blamed_on_the_replies_of_a_client() {
    let (mut cluster, leader) = started();
    assert_eq!(burst(&mut cluster, via(leader, Some(2)), 0..1, FIRST, fetch()), 1);
    for id in 2_000..2_005 {
        cluster.submit(leader, Some(1), write(&cluster, id, KEYED, fetch()));
    }
    let request = cluster.submit(leader, Some(2), write(&cluster, 1_000, Numbers { number: 2, low: 1 }, fetch()));
    cluster.run(SOON);
    let Outcome::NotDone { cause, detail, .. } = &cluster.reply(request).expect("it is answered").outcome else {
        panic!("the burst counts towards every share");
    };
    assert_eq!(*cause, Some(RefusalCause::OtherReplies), "{detail}");
}

#[test]
fn small_replies_under_idempotency_keys_cannot_lock_out_other_clients() {
    let (mut cluster, leader) = started();
    let at = via(leader, None);
    cluster.machine_mut(leader).change_limits(|settings| settings.reply_room_bytes = 16 << 10);
    assert!((1..100).contains(&burst(&mut cluster, at, 0..100, KEYED, small())));
    assert_eq!(burst(&mut cluster, at, 100..105, FIRST, small()), 5);
}

#[test]
fn a_reply_too_large_to_cache_may_exceed_the_space_for_cached_ones_and_takes_none_of_it() {
    let (mut cluster, leader) = started();
    let at = via(leader, Some(1));
    let request = cluster.submit(leader, at.user, write(&cluster, 2_000, FIRST, program("mark a 1000000")));
    cluster.run(Duration::from_secs(2));
    let Outcome::Done(Served::Done(done)) = &cluster.reply(request).expect("it is answered").outcome else {
        panic!("{:?}", cluster.reply(request));
    };
    assert_eq!(done.answer.payload_bytes(), 10_000_001);
    assert_eq!(burst(&mut cluster, at, 0..20, FIRST, fetch()), 6);
}

#[test]
fn a_write_that_is_forwarded_in_parts_names_its_user() {
    let (mut cluster, leader) = started_with(1 << 30);
    let long = txn([Action::put("long", vec![0; 3 << 20])]);
    assert_eq!(burst(&mut cluster, via(others(leader)[0], Some(1)), 0..1, FIRST, long), 1);
    for state in ALL.map(|node| cluster.machine(node).state()) {
        assert_eq!((state.author("1"), state.held_by(UserNumber(1)).records), (Author::Number(UserNumber(1)), 1));
    }
}

#[test]
fn every_share_is_below_the_lowest_common_limit() {
    let (cluster, leader) = started();
    let state = cluster.machine(leader).state();
    let room = ReplyRoom::new(QuotaLimit::configured(QUOTA_BYTES), QUOTA_BYTES, u64::MAX);
    for (numbers, mebibytes, eighths) in [(FIRST, 8, 7), (KEYED, 7, 6)] {
        let writer = write(&cluster, 1_000, numbers, small()).writer;
        let command = Command { writer, number: numbers.number, low: numbers.low, op: small() };
        let fits = |bytes, records| room.check(state, &command, 100, 0, Some(Held { bytes, records })).is_ok();
        let bytes = (mebibytes << 20) - 100;
        let records = KEYED_CLIENTS_MAX as u64 / 8 * eighths - 1;
        assert_eq!([fits(bytes, records), fits(bytes + 1, records), fits(bytes, records + 1)], [true, false, false]);
    }
}

#[test]
fn a_user_with_replies_of_mixed_sizes_leaves_room_for_the_large_ones_of_others() {
    let (mut cluster, leader) = started_with(8 << 20);
    let ann = via(leader, Some(1));
    let bob = via(leader, Some(2));
    let values = txn([Action::put("short", vec![0; 850]), Action::put("long", vec![0; 700_000])]);
    assert_eq!(burst(&mut cluster, bob, 0..1, FIRST, values), 1);
    assert_eq!(burst(&mut cluster, ann, 10..20, FIRST, fetch()), 6);
    assert!((1_000..3_000).contains(&burst(&mut cluster, ann, 100..3_100, FIRST, failing_cas("short"))));
    assert_eq!(burst(&mut cluster, bob, 1..2, FIRST, failing_cas("long")), 1);
}

#[test]
fn the_cost_of_a_batch_includes_its_authors() {
    let (mut cluster, leader) = started();
    for node in others(leader) {
        cluster.stop_node(node);
    }
    for (id, user) in [(1, None), (2, Some(1)), (3, None)] {
        let write = write(&cluster, id, FIRST, small());
        cluster.submit(leader, user, write);
    }
    cluster.run(Duration::from_millis(50));
    let head_bytes =
        Batch::new(Stamp { ballot: Ballot { round: 1, ..Ballot::ZERO }, ..Stamp::default() }, Some(0), 0).bytes();
    let open = Vec::from_iter(cluster.machine(leader).clients().open_costs());
    assert!(!open.is_empty());
    for (_, entry, cost) in open {
        assert!((entry.body.len() - head_bytes) as u64 <= cost.log_bytes, "{entry}: {cost:?}");
    }
}

#[test]
fn the_lowest_quota_refuses_no_delete_or_pop_and_admits_only_the_least_room_of_large_replies() {
    let (mut cluster, leader) = started_with(80 << 20);
    let short = others(leader)[0];
    let at = via(leader, None);
    let user = via(leader, Some(1));
    for (id, text) in [(100, "add list a"), (101, "add list b")] {
        assert_eq!(burst(&mut cluster, at, id..id + 1, FIRST, program(text)), 1);
    }
    assert_eq!(burst(&mut cluster, user, 1..4, FIRST, fetch()), 3);
    assert_eq!(burst(&mut cluster, at, 10..30, FIRST, fetch()), 12);
    cluster.measure_memory(short, Memory { limit: 1 << 30, used: 1 << 30 });
    cluster.run(SOON);
    assert_eq!(cluster.machine(leader).limits().quota().lowest, (QuotaLimit::lowered(0), short));
    for (at, id) in [(at, 30), (user, 40)] {
        assert_eq!(burst(&mut cluster, at, id..id + 1, FIRST, txn([Action::del("a")])), 1);
        assert_eq!(burst(&mut cluster, at, id + 1..id + 2, KEYED, txn([Action::del("b")])), 1);
        assert_eq!(burst(&mut cluster, at, id + 2..id + 3, FIRST, program("pop list")), 1);
    }
    assert_eq!(burst(&mut cluster, at, 50..70, FIRST, fetch()), 0);
    cluster.run(Duration::from_secs(50));
    assert_eq!(burst(&mut cluster, at, 200..220, FIRST, fetch()), 9);
}

#[test]
fn replies_take_at_most_a_sixteenth_of_a_lowered_quota() {
    let (mut cluster, leader) = started_with(1 << 30);
    let limit = 256 << 20;
    let used = 0;
    cluster.measure_memory(leader, Memory { limit, used });
    let quota_bytes = cluster.machine(leader).limits().quota().lowest.0.bytes;
    let done = burst(&mut cluster, via(leader, None), 0..20, FIRST, fetch());
    assert!((1..=quota_bytes as usize / 16).contains(&(done * VALUE_BYTES)), "{done}");
}

/// A write that fails, and so returns the value of `key`.
fn failing_cas(key: &'static str) -> Op {
    Op::Cas { key: key.into(), expect: Expect::Version(u64::MAX), value: vec![0; 100].into(), want_previous: false }
}

#[test]
fn a_reply_counts_with_the_value_that_an_unapplied_write_stores() {
    let half = || Action::Append { key: "k".into(), suffix: vec![0; VALUE_BYTES / 2].into() };
    let put = || txn([Action::put("k", vec![0; VALUE_BYTES])]);
    for (user, store, fitting) in
        [(None, put(), 9), (None, txn([half(), half()]), 9), (None, program("fill k 1000000"), 9), (Some(1), put(), 6)]
    {
        let (mut cluster, leader) = started();
        let ops = [store].into_iter().chain(vec![failing_cas("k"); 20]).chain(vec![failing_cas("small"); 200]);
        let writes = ops.zip(1_000..).map(|(op, id)| write(&cluster, id, FIRST, op)).collect();
        assert_eq!(count_done(&mut cluster, via(leader, user), writes), 1 + fitting + 200);
    }
}

#[test]
fn the_replies_of_later_numbers_do_not_block_the_lowest() {
    for (user, others) in [(None, 7), (Some(1), 4)] {
        let (mut cluster, leader) = started();
        let at = via(leader, user);
        assert_eq!(burst(&mut cluster, at, 1..1 + others, FIRST, fetch()) as u128, others);
        let twice = txn([Action::get("big"), Action::get("big"), Action::del("absent")]);
        let mut done = |number, low, op: &Op| burst(&mut cluster, at, 0..1, Numbers { number, low }, op.clone());
        assert_eq!([done(2, 1, &twice), done(3, 1, &fetch()), done(1, 1, &twice)], [1, 0, 1], "{user:?}");
        assert_eq!(done(3, 3, &fetch()), 1, "{user:?}");
    }
}

#[test]
fn while_replies_too_large_to_cache_fill_their_memory_only_further_ones_are_refused() {
    let (mut cluster, leader) = started_with(1 << 30);
    let at = via(leader, None);
    cluster.measure_memory(leader, Memory { limit: 128 << 20, used: 0 });
    let attempt = |cluster: &mut Cluster, id, numbers, text| {
        let request = cluster.submit(leader, None, write(cluster, id, numbers, program(text)));
        cluster.run(Duration::from_secs(2));
        cluster.reply(request).expect("it is answered").outcome.clone()
    };
    assert!(matches!(attempt(&mut cluster, 1_000, FIRST, "mark a 450000"), Outcome::Done(_)));
    let refusal = attempt(&mut cluster, 1_001, FIRST, "mark b 450000");
    assert!(matches!(&refusal, Outcome::NotDone { code: Code::Busy, .. }), "{refusal:?}");
    assert!(cluster.machine(leader).state().get(b"b").is_none());
    assert!(matches!(attempt(&mut cluster, 1_002, FIRST, "fill c 1000000"), Outcome::Done(_)), "a short reply");
    assert_eq!(
        burst(&mut cluster, at, 0..1, Numbers { number: 2, low: 2 }, small()),
        1,
        "this releases the first reply"
    );
    assert!(matches!(attempt(&mut cluster, 1_001, Numbers { number: 2, low: 2 }, "mark b 450000"), Outcome::Done(_)));
}

#[test]
fn a_burst_of_replies_too_large_to_cache_loses_none_whose_write_has_run() {
    let (mut cluster, leader) = started_with(1 << 30);
    cluster.measure_memory(leader, Memory { limit: 128 << 20, used: 0 });
    let writes = [1_000, 1_001, 1_002].map(|id| write(&cluster, id, FIRST, program("take k 450000")));
    let mut reply_bytes = |write: Request| {
        let request = cluster.submit(leader, None, write);
        cluster.run(Duration::from_secs(1));
        match &cluster.reply(request).expect("it is answered").outcome {
            Outcome::Done(Served::Done(done)) => Some(done.answer.payload_bytes()),
            _ => None,
        }
    };
    let first = writes.clone().map(&mut reply_bytes);
    assert_eq!(first[0], Some(4_500_001));
    assert_eq!(writes.map(reply_bytes), first, "the repeats");
}

#[test]
fn a_user_who_holds_some_replies_can_still_pipeline_moderate_ones() {
    let (mut cluster, leader) = started();
    let at = via(leader, Some(1));
    assert_eq!(burst(&mut cluster, at, 0..1, FIRST, fetch()), 1);
    assert_eq!(burst(&mut cluster, at, 1..2, FIRST, txn([Action::put("k", vec![0; 2_000])])), 1);
    let writes = (1..=20).map(|number| write(&cluster, 2_000, Numbers { number, low: 1 }, failing_cas("k"))).collect();
    assert_eq!(count_done(&mut cluster, at, writes), 20);
}

#[test]
fn a_client_is_blamed_only_if_its_own_replies_are_in_the_way() {
    for (user, fitting) in [(None, 9), (Some(1), 6)] {
        let (mut cluster, leader) = started();
        assert_eq!(burst(&mut cluster, via(leader, user), 0..20, FIRST, fetch()), fitting);
        for (id, expected) in [(1_000, RefusalCause::OwnReplies), (2_000, RefusalCause::OtherReplies)] {
            let write = write(&cluster, id, Numbers { number: 2, low: 1 }, fetch());
            let request = cluster.submit(leader, user, write);
            cluster.run(SOON);
            let Outcome::NotDone { cause, detail, .. } = &cluster.reply(request).expect("it is answered").outcome
            else {
                panic!("there is no room");
            };
            assert_eq!(*cause, Some(expected), "{detail}");
        }
    }
}

#[test]
fn reservations_are_no_full_table_for_keyed_writes() {
    let (mut cluster, leader) = started();
    for (ids, expected) in [(2_000..2_020, None), (3_000..3_001, Some(RefusalCause::OtherReplies))] {
        let requests = Vec::from_iter(ids.map(|id| cluster.submit(leader, None, write(&cluster, id, KEYED, fetch()))));
        cluster.run(SOON);
        let last = cluster.reply(*requests.last().unwrap()).unwrap();
        let Outcome::NotDone { code: Code::Busy, cause, detail, .. } = &last.outcome else {
            panic!("there is no space")
        };
        assert_eq!(*cause, expected, "{detail}");
    }
}
