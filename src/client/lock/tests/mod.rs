//! Claims and holds against the real state machine. This file: one claim at a time. `queue`: many waiters. `random`: with
//! faults. `seats`: several holders.

mod queue;
mod random;
mod seats;

use super::claim::{Claim, Step};
use super::hold::Hold;
use super::key_of;
use crate::outcome::{Cause, End, Failure};
use bytes::Bytes;
use std::time::Duration;
use synod_engine::kv::testing::{ClientLog, del, put};
use synod_paxos::time::Time;
use synod_proto::kv::{Answer, KeyChange, Query, Range};
use synod_proto::wire::{RequestOp, Served};

const TTL: Duration = Duration::from_secs(10);

fn key() -> Bytes {
    key_of("job")
}

fn no_answer() -> End {
    End::Unknown(Failure::new(Cause::Deadline, ""))
}

/// Runs a request as a cluster does.
pub(super) fn serve(log: &mut ClientLog, op: RequestOp) -> End {
    End::Done(Served::Done(match op {
        RequestOp::Write(op) => log.write(op),
        RequestOp::Query(query) => log.state.done(Answer::Page(log.state.query(&query, log.now).into())),
        op => panic!("a lock sends no {}", op.name()),
    }))
}

/// The keys that were removed after a revision.
fn removals(log: &ClientLog, after: u64) -> Vec<KeyChange> {
    let range = Range::default();
    let revision = log.state.revision();
    if revision == after {
        return Vec::new();
    }
    let removed = log.state.query(&Query::Changes { range, after }, log.now).removed;
    let change = |key| KeyChange { revision, key, value: None };
    removed.into_iter().map(change).collect()
}

/// A claim to the lock, and the answers of a cluster without delay.
struct Script {
    log: ClientLog,
    claim: Claim,
    now: Time,
}

impl Script {
    fn new() -> Script {
        Script {
            log: ClientLog::new(),
            claim: Claim::new(key(), "host=a,pid=7", 1, TTL),
            now: Time::from_millis(1_000),
        }
    }

    fn run(&mut self, op: RequestOp) -> End {
        serve(&mut self.log, op)
    }

    /// Runs the next operation of the claim. Its answer arrives, or not.
    fn step(&mut self, is_answered: bool) {
        let Step::Run(op) = self.claim.next(self.now) else {
            panic!("an operation is expected: {:?}", self.claim);
        };
        let end = self.run(op);
        let end = if is_answered { end } else { no_answer() };
        self.claim.receive(self.now, self.now, end).expect("it goes on");
    }

    fn hold(&mut self) -> Hold {
        match self.claim.next(self.now) {
            Step::Done(hold) => hold,
            step => panic!("not held: {step:?}"),
        }
    }
}

#[test]
fn a_creation_without_an_answer_is_found_by_its_value() {
    let mut script = Script::new();
    script.log.write(put("lock/job", "other"));
    script.step(true);
    assert!(matches!(script.claim.next(script.now), Step::Wait { after: Some(1), .. }));
    script.log.write(del("lock/job"));
    script.claim.on_change(&KeyChange { revision: 2, key: key(), value: None });
    script.step(false);
    script.now = script.now + TTL;
    script.step(true); // finds its own value
    script.step(true); // renews it
    let hold = script.hold();
    assert_eq!((hold.token(), &hold.value()[..]), (3, &b"host=a,pid=7,id=0000000000000001-1"[..]));
    assert_eq!(hold.until(), script.now + TTL * 9 / 10);
}

#[test]
fn a_claim_ends_if_the_cluster_never_answered() {
    let mut claim = Script::new().claim;
    let now = Time::ZERO;
    assert_eq!(claim.receive(now, now, no_answer()), Err(no_answer()));
}

#[test]
fn work_is_told_to_end_in_time_and_the_lock_of_another_stays() {
    let mut script = Script::new();
    let at = |ms: u64| Time::from_millis(1_000 + ms);
    script.step(true);
    let mut hold = script.hold();
    assert_eq!(hold.renew_at().since(at(0)).as_millis(), 3_333);
    hold.on_renewal(at(3_400), at(6_400), no_answer());
    assert_eq!(hold.must_end_within(at(6_900)), None);
    assert_eq!(hold.must_end_within(at(7_100)), Some(Duration::from_millis(1_900)));
    let renewed = script.run(hold.renewal());
    hold.on_renewal(at(7_200), at(7_300), renewed);
    assert_eq!(hold.must_end_within(at(9_500)), Some(Duration::ZERO), "the end is final");
    assert!(hold.loss().to_string().contains("no answer came"), "{}", hold.loss());

    let mut hold = script.hold();
    script.log.write(del("lock/job"));
    script.log.write(put("lock/job", "other"));
    let renewed = script.run(hold.renewal());
    hold.on_renewal(at(3_400), at(3_500), renewed);
    assert!(hold.is_gone() && hold.time_left(at(3_500)).is_zero());
    assert_eq!(hold.must_end_within(at(3_500)), Some(Duration::from_secs(2)));
    script.run(hold.release());
    assert_eq!(script.log.state.get(b"lock/job").expect("it stays").value, "other");
}
