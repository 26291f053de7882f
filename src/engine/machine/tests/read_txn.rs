//! Transactions that only read.

use super::cluster::Cluster;
use super::upgrade::others;
use crate::kv::state::EXPIRED_KEYS_MAX;
use crate::kv::testing::{ClientLog, put};
use crate::kv::{Action, ActionAnswer, Answer, Condition, Done, Op, Test, Txn, TxnAnswer};
use std::time::Duration;
use synod_paxos::NodeId;
use synod_proto::wire::{Outcome, Served};

const SOON: Duration = Duration::from_millis(60);
const TTL: Duration = Duration::from_millis(200);

fn op(txn: Txn) -> Op {
    Op::Txn(Box::new(txn))
}

fn lease_exists() -> Condition {
    let (key, test) = ("l".into(), Test::Lease);
    Condition { key, test }
}

fn answer(cluster: &Cluster, request: u64) -> TxnAnswer {
    match &cluster.reply(request).expect("it is answered").outcome {
        Outcome::Done(Served::Done(Done { answer: Answer::Txn(answer), .. })) => answer.clone(),
        other => panic!("{other:?}"),
    }
}

fn after(write: Op) -> (Cluster, NodeId) {
    let mut cluster = Cluster::start(&[3; 3]);
    let leader = cluster.leader();
    cluster.run(SOON);
    cluster.write(leader, write);
    cluster.deliver();
    (cluster, leader)
}

#[test]
fn any_node_answers_without_an_entry_or_a_record() {
    let (mut cluster, leader) = after(put("k", "a"));
    let before = cluster.machine(leader).state().summary();
    for (at, expected) in [(others(leader)[0], "a"), (leader, "b")] {
        let txn = Txn::when([Condition::value("k", expected)]).then([Action::get("absent")]);
        let request = cluster.write(at, op(txn.otherwise([Action::get("k")])));
        cluster.deliver();
        let TxnAnswer { held, answers } = answer(&cluster, request);
        let value = answers[0].carried().map(|found| &found.value[..]);
        assert_eq!((held, value), (expected == "a", (expected == "b").then_some(&b"a"[..])));
    }
    assert_eq!(cluster.machine(leader).state().summary(), before);
}

#[test]
fn no_key_or_lease_is_seen_after_its_ttl() {
    let reads = [Txn::when([Condition::exists("k")]), Txn::when([lease_exists()]), Txn::of(Action::get("k"))];
    for txn in reads {
        let actions = [Action::grant("l", TTL), Action::put_with_ttl("k", "a", TTL)];
        let (mut cluster, leader) = after(op(Txn::default().then(actions)));
        for is_there in [true, false] {
            let request = cluster.write(leader, op(txn.clone()));
            cluster.deliver();
            match is_there {
                // Time passes without a turn, so no entry removes the key before the next read arrives.
                true => cluster.turn_with_all(leader, TTL + Duration::from_millis(1)),
                false => cluster.run(SOON),
            }
            let TxnAnswer { held, answers } = answer(&cluster, request);
            assert_eq!(held && answers != [ActionAnswer::Absent], is_there, "{txn:?}");
        }
    }
}

#[test]
fn keys_and_leases_that_wait_for_their_removal_are_absent() {
    let mut log = ClientLog::new();
    log.state.raise_version(3);
    let early = (0..EXPIRED_KEYS_MAX).map(|key| Action::put_with_ttl(key.to_string(), "", TTL / 2));
    let late = [Action::grant("l", TTL), Action::put_with_ttl("k", "a", TTL)];
    log.write(op(Txn::default().then(early.chain(late))));
    log.now.0 += 1_000;
    log.entry(&[]);
    assert_eq!((log.state.keys(), log.state.leases()), (1, 1));
    for condition in [Condition::exists("k"), Condition::value("k", "a"), lease_exists()] {
        let txn = Txn::when([condition]).otherwise([Action::get("k")]);
        let (held, answers) = (false, vec![ActionAnswer::Absent]);
        assert_eq!(log.state.read_txn(&txn, log.now), Ok(TxnAnswer { held, answers }));
    }
}
