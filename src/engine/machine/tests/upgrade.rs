//! The change to version 2 of the protocol: who prevents it, what becomes of it if a node dies, and what older builds
//! meet afterwards.

use super::cluster::Cluster;
use crate::kv::query::{Query, Range};
use crate::kv::{Answer, Op, Txn};
use crate::machine::io::Input;
use std::time::Duration;
use synod_paxos::{EntryKind, LogTime, Message, NodeId};
use synod_proto::wire::message::ErrorCode;
use synod_proto::wire::{Code, HelloKind, MembersOp, MembersRequest, Outcome, RequestOp, Served};

const ALL: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const SOON: Duration = Duration::from_millis(200);

/// A cluster with data whose nodes all run the new build, since a moment ago. It uses version 1.
fn upgraded() -> Cluster {
    let mut cluster = Cluster::start(&[1, 1, 1]);
    let leader = cluster.leader();
    cluster.request(leader, RequestOp::Write(Op::Open));
    cluster.run(SOON);
    for id in ALL {
        restart(&mut cluster, id, 2);
    }
    cluster
}

fn restart(cluster: &mut Cluster, id: NodeId, version: u16) {
    cluster.stop_node(id);
    cluster.start_node(id, version);
    cluster.leader();
    cluster.run(SOON);
}

/// Ends all nodes, and then starts them: none has heard of another before.
fn restart_all(cluster: &mut Cluster, version: u16) {
    ALL.iter().for_each(|id| cluster.stop_node(*id));
    ALL.iter().for_each(|id| cluster.start_node(*id, version));
}

fn versions(cluster: &Cluster) -> [u16; 3] {
    ALL.map(|id| cluster.machine(id).state().version())
}

pub(super) fn others(id: NodeId) -> [NodeId; 2] {
    let others: Vec<NodeId> = ALL.into_iter().filter(|other| *other != id).collect();
    [others[0], others[1]]
}

fn outcome(cluster: &Cluster, request: u64) -> &Outcome {
    &cluster.reply(request).expect("it is answered").outcome
}

/// The detail of a refusal as `not_supported`.
fn refusal(cluster: &Cluster, request: u64) -> &str {
    match outcome(cluster, request) {
        Outcome::NotDone { code: Code::NotSupported, detail, .. } => detail,
        outcome => panic!("{outcome:?}"),
    }
}

fn is_done(cluster: &Cluster, request: u64) -> bool {
    matches!(outcome(cluster, request), Outcome::Done(Served::Done(done)) if done.answer == Answer::Version(2))
}

/// `upgrade-with-all`
#[test]
fn the_version_changes_only_while_all_members_are_connected_and_know_it() {
    let mut cluster = Cluster::start(&[1, 1, 1]);
    let leader = cluster.leader();
    cluster.request(leader, RequestOp::Write(Op::Open));
    cluster.run(SOON);
    let [one, other] = others(leader);
    restart(&mut cluster, one, 2);
    restart(&mut cluster, leader, 2);
    let obstacle = format!("older builds run on: {other}");
    for at in [one, leader] {
        let request = cluster.request(at, RequestOp::FinishUpgrade);
        cluster.run(SOON);
        if cluster.leader() != other {
            assert_eq!(refusal(&cluster, request), obstacle);
        }
        let status = cluster.machine(at).upgrade_obstacle();
        assert_eq!(status.as_ref(), Some(&obstacle));
    }

    cluster.stop_node(other);
    let leader = cluster.leader();
    let request = cluster.request(leader, RequestOp::FinishUpgrade);
    cluster.run(SOON);
    assert_eq!(refusal(&cluster, request), format!("not connected: {other}"));

    cluster.start_node(other, 2);
    cluster.run(SOON);
    assert_eq!(versions(&cluster), [1; 3]);
    for at in ALL {
        let request = cluster.request(at, RequestOp::FinishUpgrade);
        cluster.run(SOON);
        assert!(is_done(&cluster, request), "the answer to a second request is the same");
        assert_eq!(versions(&cluster), [2; 3]);
        assert_eq!(cluster.machine(at).upgrade_obstacle(), None);
    }
}

/// `send-only-known-features`
#[test]
fn a_leader_on_an_older_build_gets_no_request_that_it_does_not_know() {
    let mut cluster = Cluster::start(&[1, 1, 1]);
    let leader = cluster.leader();
    let [follower, _] = others(leader);
    restart(&mut cluster, follower, 2);
    assert_eq!(cluster.leader(), leader);
    let write =
        RequestOp::WriteOnce { valid_until: LogTime(1_000), op: Op::Txn(Txn::of(crate::kv::Action::del("k")).into()) };
    for op in [RequestOp::FinishUpgrade, write] {
        let request = cluster.request(follower, op);
        cluster.run(SOON);
        let words = format!("the leader, {leader}, runs an older build, which does not know this request");
        assert_eq!(refusal(&cluster, request), words);
    }
    // The leader only says up to which slot the follower must have applied its log.
    let read = cluster.request(follower, RequestOp::Query(Query::Range(Range::default())));
    cluster.run(SOON);
    assert!(matches!(outcome(&cluster, read), Outcome::Done(_)));
    assert_eq!(cluster.refusals, []);
}

#[test]
fn an_empty_cluster_of_new_builds_begins_with_the_new_version() {
    let mut cluster = Cluster::start(&[2, 2, 2]);
    cluster.leader();
    cluster.run(SOON);
    assert_eq!(versions(&cluster), [2; 3]);
}

#[test]
fn the_first_write_does_not_keep_a_new_cluster_at_the_old_version() {
    for nodes in [&[2][..], &[2, 2, 2]] {
        let mut cluster = Cluster::start(nodes);
        let mut requests = Vec::new();
        for _ in 0..1_000 {
            requests.extend((1..=nodes.len()).map(|id| cluster.request(NodeId(id as u16), RequestOp::Write(Op::Open))));
            cluster.run(Duration::from_millis(1));
        }
        assert_eq!(cluster.machine(NodeId(1)).state().version(), 2);
        let done = |request: &u64| matches!(outcome(&cluster, *request), Outcome::Done(_));
        assert!(requests[..requests.len() - 100].iter().any(done));
    }
}

/// A client that comes first must not be told to finish an upgrade.
#[test]
fn a_new_cluster_refuses_no_transaction_for_its_version() {
    for nodes in [&[2][..], &[2, 2, 2]] {
        let mut cluster = Cluster::start(nodes);
        let mut requests = Vec::new();
        while cluster.machine(NodeId(1)).state().version() < 2 {
            for id in 1..=nodes.len() {
                let write = RequestOp::WriteOnce {
                    valid_until: LogTime(1_000),
                    op: Op::Txn(Txn::of(crate::kv::Action::del("k")).into()),
                };
                requests.push(cluster.request(NodeId(id as u16), write));
            }
            cluster.run(Duration::from_millis(1));
        }
        for request in requests {
            let reply = cluster.reply(request).map(|reply| &reply.outcome);
            let is_refused = matches!(reply, Some(Outcome::NotDone { code, .. }) if *code == Code::NotSupported);
            assert!(!is_refused, "{reply:?}");
        }
    }
}

/// The Redis port reads to learn the version, and refuses most commands if that is old.
#[test]
fn a_new_cluster_lets_reads_and_changes_of_members_wait_for_its_version() {
    for version in [2, 3] {
        let mut cluster = Cluster::start(&[version; 3]);
        cluster.holds = Some(Box::new(
            |_, input| matches!(input, Input::Paxos { message: Message::Accept { entry, .. }, .. } if entry.kind == EntryKind::Version),
        ));
        let leader = cluster.leader();
        let op = MembersOp::Prefer(vec![leader]);
        let change = cluster.request(leader, RequestOp::Members(MembersRequest { config: 0, op }.into()));
        let reads = ALL.map(|id| cluster.request(id, RequestOp::Query(Query::Keys(Vec::new()))));
        cluster.run(Duration::from_millis(50));
        assert_eq!(versions(&cluster), [1; 3]);
        assert!(reads.iter().all(|read| cluster.reply(*read).is_none()));
        assert!(matches!(outcome(&cluster, change), Outcome::NotDone { code: Code::Busy, .. }));
        cluster.release();
        cluster.run(SOON);
        assert_eq!(versions(&cluster), [version; 3]);
        assert!(reads.iter().all(|read| matches!(outcome(&cluster, *read), Outcome::Done(_))));
    }
}

/// All nodes ended before their logs recorded what was chosen. So the next leader has applied nothing, and phase 1 shows
/// that there is data.
#[test]
fn a_leader_that_has_not_applied_its_log_takes_no_cluster_for_empty() {
    let mut cluster = Cluster::start(&[1, 1, 1]);
    let leader = cluster.leader();
    cluster.request(leader, RequestOp::Write(Op::Open));
    cluster.deliver();
    restart_all(&mut cluster, 2);
    assert!(ALL.iter().all(|id| cluster.machine(*id).state().is_untouched()));
    cluster.leader();
    cluster.run(SOON);
    assert!(ALL.iter().all(|id| !cluster.machine(*id).state().is_untouched()));
    assert_eq!(versions(&cluster), [1; 3]);
}

#[test]
fn a_second_request_waits_for_the_change_that_is_proposed() {
    let mut cluster = upgraded();
    let leader = cluster.leader();
    cluster.cut_off.extend(others(leader));
    let first = cluster.request(leader, RequestOp::FinishUpgrade);
    cluster.deliver();
    // A member that goes away after the proposal prevents nothing.
    cluster.stop_node(others(leader)[0]);
    let second = cluster.request(leader, RequestOp::FinishUpgrade);
    cluster.deliver();
    assert!(cluster.reply(first).is_none() && cluster.reply(second).is_none());
    assert!(cluster.machine(leader).has_open_upgrade());
    cluster.cut_off.clear();
    cluster.run(SOON);
    assert!(is_done(&cluster, first) && is_done(&cluster, second));
    assert!(!cluster.machine(leader).has_open_upgrade());

    cluster.start_node(others(leader)[0], 2);
    cluster.run(SOON);
    assert_eq!(versions(&cluster), [2; 3], "a node that was away learns it from the log");
}

/// `queues-are-bounded`
#[test]
fn the_change_is_the_only_entry_beyond_a_full_window() {
    let mut cluster = upgraded();
    let leader = cluster.leader();
    cluster.cut_off.extend(others(leader));
    let window = cluster.machine(leader).settings.window_slots as usize;
    let writes = vec![RequestOp::Write(Op::Open); window + 1];
    for op in writes.into_iter().chain(vec![RequestOp::FinishUpgrade; 2]) {
        cluster.request(leader, op);
        cluster.deliver();
    }
    let machine = cluster.machine(leader);
    assert!(machine.has_open_upgrade());
    assert_eq!(machine.clients.waiting().proposed_batches, window + 1);
    for size in machine.bounded() {
        assert!(size.held <= size.most, "{size:?}");
    }
}

#[test]
fn a_node_that_was_away_takes_the_version_from_a_snapshot() {
    let mut cluster = upgraded();
    let leader = cluster.leader();
    let [away, _] = others(leader);
    cluster.cut_off.insert(away);
    let request = cluster.request(leader, RequestOp::FinishUpgrade);
    cluster.run(SOON);
    assert!(is_done(&cluster, request));
    assert_eq!(cluster.machine(away).state().version(), 1);
    cluster.install_snapshot(leader, away);
    cluster.run(SOON);
    let HelloKind::Node(hello) = cluster.machine(away).hello_to(None).kind else {
        panic!("a node says that it is one")
    };
    assert_eq!(hello.version, 2, "clients learn it from the node's HELLO");
    assert_eq!(cluster.machine(away).upgrade_obstacle(), None);
    cluster.cut_off.clear();
    cluster.run(SOON);
    assert_eq!(versions(&cluster), [2; 3]);
}

#[test]
fn a_node_that_was_away_hears_of_the_version_before_it_applies_anything() {
    let mut cluster = upgraded();
    let leader = cluster.leader();
    let [away, _] = others(leader);
    cluster.cut_off.insert(away);
    cluster.request(leader, RequestOp::FinishUpgrade);
    cluster.run(SOON);
    cluster.stop_node(away);
    cluster.start_node(away, 2);
    cluster.deliver();
    let machine = cluster.machine(away);
    assert_eq!((machine.state().version(), machine.cluster_version()), (1, 2));
}

#[test]
fn the_change_of_a_leader_that_died_loses_its_slot_to_the_next_barrier() {
    let mut cluster = upgraded();
    let first = cluster.leader();
    cluster.cut_off.extend(others(first));
    let request = cluster.request(first, RequestOp::FinishUpgrade);
    cluster.deliver();
    cluster.stop_node(first);
    assert!(cluster.reply(request).is_none(), "the answer is lost");
    cluster.cut_off.clear();
    let second = cluster.leader();
    let request = cluster.request(second, RequestOp::FinishUpgrade);
    cluster.run(SOON);
    assert_eq!(refusal(&cluster, request), format!("not connected: {first}"));

    cluster.start_node(first, 2);
    assert!(cluster.machine(first).has_open_upgrade(), "for all it knows, it may be chosen yet");
    cluster.run(SOON);
    assert!(ALL.iter().all(|id| !cluster.machine(*id).has_open_upgrade()));
    assert_eq!(versions(&cluster), [1; 3]);
}

#[test]
fn a_leader_finds_the_change_that_the_last_one_proposed_and_says_nothing_before_it_is_applied() {
    let mut cluster = upgraded();
    let first = cluster.leader();
    let [voter, away] = others(first);
    cluster.cut_off.insert(away);
    cluster.request(first, RequestOp::FinishUpgrade);
    cluster.deliver();
    cluster.stop_node(first);
    cluster.cut_off.clear();
    let second = cluster.leader();
    let request = cluster.request(second, RequestOp::FinishUpgrade);
    cluster.run(SOON);
    assert!(is_done(&cluster, request), "although {first} is not connected");
    cluster.start_node(first, 2);
    cluster.run(SOON);
    assert_eq!(versions(&cluster), [2; 3], "{voter} voted for it");
}

#[test]
fn a_member_that_returns_to_the_old_build_during_the_change_is_refused_by_the_others() {
    let mut cluster = upgraded();
    let leader = cluster.leader();
    let [one, other] = others(leader);
    cluster.cut_off.extend([one, other]);
    let request = cluster.request(leader, RequestOp::FinishUpgrade);
    cluster.deliver();
    cluster.stop_node(other);
    cluster.start_node(other, 1);
    cluster.deliver();
    assert_eq!(cluster.refusals, [], "the version is not in force yet");
    cluster.cut_off.remove(&one);
    cluster.run(SOON);
    assert!(is_done(&cluster, request));
    let code = ErrorCode::BadVersion;
    assert!(cluster.refusals.contains(&(leader, other, code)), "{:?}", cluster.refusals);
    assert!(cluster.refusals.contains(&(one, other, code)), "{:?}", cluster.refusals);

    cluster.refusals.clear();
    cluster.cut_off.clear();
    cluster.stop_node(other);
    cluster.start_node(other, 1);
    cluster.run(SOON);
    assert_eq!(cluster.refusals.len(), 2, "at the handshake: {:?}", cluster.refusals);
    cluster.stop_node(other);
    cluster.start_node(other, 2);
    cluster.run(SOON);
    assert_eq!(versions(&cluster), [2; 3]);
}

#[test]
fn a_build_that_cannot_apply_the_change_stops_there_and_a_newer_one_goes_on() {
    let mut cluster = upgraded();
    let leader = cluster.leader();
    let request = cluster.request(leader, RequestOp::FinishUpgrade);
    cluster.run(SOON);
    assert!(is_done(&cluster, request));
    restart_all(&mut cluster, 1);
    cluster.run(Duration::from_secs(3));
    assert!(cluster.halted.len() >= 2, "a majority stops: {:?}", cluster.halted);
    let is_clear = |reason: &String| reason.contains("a newer version is needed");
    assert!(cluster.halted.values().all(is_clear), "{:?}", cluster.halted);
    restart_all(&mut cluster, 2);
    cluster.leader();
    cluster.run(SOON);
    assert_eq!(versions(&cluster), [2; 3]);
}
