//! More keys are due than one entry removes. The other rules about time have golden scripts.

use super::cluster::Cluster;
use super::programs::started;
use crate::kv::query::{Query, Range};
use crate::kv::testing::put;
use crate::kv::{Action, Answer, Condition, Op, Txn};
use crate::machine::Input;
use std::time::Duration;
use synod_paxos::{Message, NodeId};
use synod_proto::wire::{Outcome, RequestOp, Served};

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn lock(key: &'static str, ttl_ms: u64) -> Op {
    Op::Txn(Box::new(Txn::when([Condition::absent(key)]).then([Action::put_with_ttl(key, "1", ms(ttl_ms))])))
}

fn answer(cluster: &Cluster, request: u64) -> &Answer {
    match cluster.reply(request).map(|reply| &reply.outcome) {
        Some(Outcome::Done(Served::Done(done))) => &done.answer,
        other => panic!("request {request}: {other:?}"),
    }
}

fn write(cluster: &mut Cluster, at: NodeId, op: Op) -> Answer {
    let request = cluster.write(at, op);
    cluster.deliver();
    answer(cluster, request).clone()
}

#[test]
fn a_key_that_is_due_after_many_others_is_absent_at_once() {
    let (mut cluster, leader) = started();
    write(&mut cluster, leader, put("ready", "1"));
    for part in 0..20 {
        let then = (0..1_000).map(|number| Action::put_with_ttl(format!("many/{part}/{number}"), "1", ms(200)));
        let txn = Txn { then: then.collect(), ..Txn::default() };
        write(&mut cluster, leader, Op::Txn(Box::new(txn)));
    }
    write(&mut cluster, leader, lock("lock", 201));
    let (revision, first) = {
        let state = cluster.machine(leader).state();
        (state.revision(), state.applied().next())
    };
    // Only the first no-op is chosen.
    cluster.paused.insert(leader);
    cluster.run(ms(210));
    cluster.paused.clear();
    cluster.holds = Some(Box::new(
        move |_, input| matches!(input, Input::Paxos { message: Message::Accept { slot, .. }, .. } if *slot > first),
    ));
    cluster.run(ms(1));
    let machine = cluster.machine(leader);
    assert_eq!((machine.state().keys(), machine.replica().open_size().0), (19_502, 4));
    // The leader has nothing to apply, so it opens more entries, and then stops waking up for that.
    cluster.run(ms(40));
    let machine = cluster.machine(leader);
    assert_eq!((machine.state().keys(), machine.replica().open_size().0), (19_502, 32));
    assert!(machine.timers().iter().all(|(name, _)| *name != "expiry_entries"));

    let read = cluster.request(leader, RequestOp::Get { key: "lock".into() });
    cluster.deliver();
    assert_eq!(*answer(&cluster, read), Answer::NotFound);
    let range = Range::of_key("lock");
    let after = revision;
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
