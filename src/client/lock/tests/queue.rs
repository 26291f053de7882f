//! The order of waiters, and what it costs.

use super::{TTL, key, removals, serve};
use crate::lock::claim::{Claim, Step};
use crate::lock::hold::Hold;
use crate::lock::{QUEUE_PREFIX, Shortlist, key_of};
use crate::outcome::{Cause, End, Failure};
use std::time::Duration;
use synod_engine::kv::testing::{ClientLog, del, put, put_if_absent};
use synod_paxos::time::Time;
use synod_proto::kv::command::KEY_BYTES_MAX;
use synod_proto::kv::{LeaseQuery, Query, Range};
use synod_proto::wire::{Code, RequestOp};

/// Claims whose requests and watches have no delay.
struct Line {
    log: ClientLog,
    has_leases: bool,
    now: Time,
    /// `None`: the process has ended, or stands still.
    claims: Vec<Option<Claim>>,
    holder: Option<(usize, Hold)>,
    requests: usize,
    /// The requests that have read the whole queue.
    scans: usize,
}

fn refusal(code: Code) -> End {
    End::NotDone(Failure::new(Cause::Code(code), ""))
}

impl Line {
    fn of(count: u64, has_leases: bool) -> Line {
        let mut line = Line {
            log: ClientLog::new(),
            has_leases,
            now: Time::ZERO,
            claims: Vec::new(),
            holder: None,
            requests: 0,
            scans: 0,
        };
        // Later ones have lower ids, so the order of the keys is not that of the queue.
        for index in 0..count {
            line.add(Claim::new(key(), "", count - index, TTL).queued());
        }
        line
    }

    fn add(&mut self, claim: Claim) {
        let claim = if self.has_leases { claim } else { claim.without_lease() };
        self.claims.push(Some(claim));
        self.settle(self.log.state.revision());
    }

    /// Runs all claims until each waits. They have seen the changes up to the revision `seen`.
    fn settle(&mut self, mut seen: u64) {
        loop {
            let removed = removals(&self.log, seen);
            let requests = self.requests;
            seen = self.log.state.revision();
            // The last waiter is the fastest.
            for (index, slot) in self.claims.iter_mut().enumerate().rev() {
                let Some(claim) = slot else { continue };
                for change in &removed {
                    claim.on_change(change);
                }
                while let Step::Run(op) = claim.next(self.now) {
                    self.requests += 1;
                    self.scans += usize::from(matches!(op, RequestOp::Query(Query::Range(_))));
                    let end = serve(&mut self.log, op);
                    claim.receive(self.now, self.now, end).expect("it goes on");
                }
                if let Step::Done(hold) = claim.next(self.now) {
                    assert!(self.holder.replace((index, hold)).is_none(), "one-lock-holder");
                    *slot = None;
                }
            }
            if self.requests == requests {
                return;
            }
        }
    }

    fn run(&mut self, op: RequestOp) {
        let seen = self.log.state.revision();
        serve(&mut self.log, op);
        self.settle(seen);
    }

    /// Lets time pass, in which the holder renews its lock.
    fn pass(&mut self, time: Duration) {
        for _ in 0..time.as_secs() {
            let seen = self.log.state.revision();
            self.now = self.now + Duration::from_secs(1);
            self.log.now.0 += 1_000;
            self.log.entry(&[]);
            if let Some((_, hold)) = &self.holder {
                serve(&mut self.log, hold.renewal());
            }
            self.settle(seen);
        }
    }

    /// Releases the lock until no waiter is left, and returns its holders.
    fn drain(&mut self) -> Vec<usize> {
        let mut order = Vec::new();
        while let Some((index, hold)) = self.holder.take() {
            order.push(index);
            self.run(hold.release());
        }
        order
    }

    /// The claim of an HTTP request that begins now.
    fn request(&self, id: u64) -> Claim {
        let prefix = [QUEUE_PREFIX.as_bytes(), &key()[crate::lock::PREFIX.len()..], b"/"].concat();
        let stored = self.log.state.stored_from(&prefix).map(|(key, stored)| (key, Some(stored.created())));
        Claim::new(key(), "", id, TTL).queued().with_shortlist(Shortlist::of(&prefix, id, stored))
    }

    fn leases(&self) -> u64 {
        let all = LeaseQuery::Range(Range::default());
        self.log.state.query(&all.into(), self.log.now).count
    }
}

#[test]
fn waiters_get_the_lock_in_order_with_three_requests_each() {
    for has_leases in [false, true] {
        let mut line = Line::of(30, has_leases);
        line.pass(3 * TTL);
        line.requests = 0;
        assert_eq!(line.drain(), Vec::from_iter(0..30));
        assert!(line.requests <= 3 * 30, "{}", line.requests);
        assert_eq!((line.log.state.keys(), line.leases()), (0, 0));
    }
}

#[test]
fn with_leases_no_renewal_takes_a_revision() {
    let mut line = Line::of(3, true);
    let revision = line.log.state.revision();
    line.pass(3 * TTL);
    assert_eq!((line.log.state.revision(), line.log.state.keys()), (revision, 3));
}

#[test]
fn a_waiter_that_leaves_delays_nobody_and_a_silent_one_loses_its_place() {
    for has_leases in [false, true] {
        let mut line = Line::of(5, has_leases);
        let leaving = line.claims[1].take().unwrap();
        line.run(leaving.leave().unwrap());
        let silent = line.claims[3].take();
        assert_eq!(line.drain(), [0, 2]);
        line.pass(TTL);
        line.add(Claim::new(key(), "", 99, TTL).queued());
        line.claims[3] = silent;
        line.pass(TTL / 10);
        assert_eq!(line.drain(), [4, 5, 3]);
    }
}

#[test]
fn a_dead_waiter_with_a_long_ttl_blocks_the_lock_for_half_a_minute() {
    for has_leases in [false, true] {
        let mut line = Line::of(0, has_leases);
        for id in 0..3 {
            line.add(Claim::new(key(), "", id, Duration::from_secs(3_600)).queued());
        }
        line.pass(Duration::from_secs(60));
        line.claims[1] = None;
        assert_eq!(line.drain(), [0]);
        line.pass(Duration::from_secs(32));
        assert_eq!(line.drain(), [2]);
    }
}

#[test]
fn a_first_waiter_whose_place_has_expired_does_not_overtake() {
    let mut line = Line::of(3, true);
    let silent = line.claims[1].take();
    line.pass(TTL);
    let next = line.claims[2].take();
    line.claims[1] = silent;
    assert_eq!(line.drain(), [0]);
    line.claims[2] = next;
    line.pass(TTL / 2);
    assert_eq!(line.drain(), [2, 1]);
}

#[test]
fn the_queue_waits_for_a_holder_that_ignores_it_and_moves_when_the_lock_is_broken() {
    let mut line = Line::of(0, true);
    line.log.write(put_if_absent("lock/job", "other"));
    for id in 0..3 {
        line.add(Claim::new(key(), "", id, TTL).queued());
    }
    assert!(line.holder.is_none());
    for next in 0..3 {
        line.run(RequestOp::Write(del("lock/job")));
        assert_eq!(line.holder.take().map(|(index, _)| index), Some(next));
    }
}

#[test]
fn waiters_of_deeper_names_and_foreign_keys_are_not_in_the_queue() {
    let mut line = Line::of(0, true);
    line.log.write(put("lock-queue/job/0123456789abcdef", "never expires"));
    line.log.write(put("lock/job/a", "other"));
    line.add(Claim::new(key_of("job/a"), "", 1, TTL).queued());
    line.add(Claim::new(key(), "", 2, TTL).queued());
    assert_eq!(line.drain(), [1]);
}

#[test]
fn a_claim_competes_without_the_queue_if_its_user_or_its_name_rules_that_out() {
    let mut claim = Claim::new(key(), "", 1, TTL).queued();
    let now = Time::ZERO;
    claim.receive(now, now, refusal(Code::Forbidden)).expect("it goes on");
    let Step::Run(op) = claim.next(now) else { panic!() };
    assert!(!format!("{op:?}").contains(QUEUE_PREFIX) && claim.leave().is_none());
    assert!(claim.clone().receive(now, now, refusal(Code::Forbidden)).is_err());

    let mut line = Line::of(0, true);
    line.add(claim);
    assert_eq!(line.drain(), [0]);
    let mut longest = Claim::new(key_of(vec![b'x'; KEY_BYTES_MAX - 5]), "", 2, TTL).queued();
    assert!(matches!(longest.next(now), Step::Run(op) if op.check().is_ok()));
}

#[test]
fn a_kept_lock_outlives_its_lease_and_every_waiter_learns_of_it() {
    for has_leases in [false, true] {
        let mut line = Line::of(3, has_leases);
        let (_, hold) = line.holder.take().unwrap();
        line.run(hold.keep_for(3 * TTL));
        line.pass(TTL / 2);
        assert!(line.claims[1..].iter().flatten().all(Claim::is_kept));
        line.pass(2 * TTL);
        assert!(line.holder.is_none());
        line.pass(TTL / 2);
        assert_eq!(line.drain(), [1, 2]);
    }
}

#[test]
fn long_queue_is_not_scanned() {
    let mut line = Line::of(60, true);
    line.scans = 0;
    line.add(line.request(99));
    line.claims.fill(None);
    for index in 1..=12 {
        line.claims[index] = Some(line.request(60 - index as u64));
    }
    line.settle(line.log.state.revision());
    assert_eq!((line.drain(), line.scans), (Vec::from_iter(0..=12), 0));
}

#[test]
fn outdated_shortlist_passes_nobody() {
    // The waiters on the shortlist leave, or the claim loses the place for which the list was complete.
    for (index, leaving) in [(39, 10..39), (1, 1..2)] {
        let mut line = Line::of(40, true);
        let request = line.request(40 - index as u64);
        line.claims[index] = None;
        for gone in leaving.clone() {
            line.claims[gone] = None;
            line.run(line.request(40 - gone as u64).leave().unwrap());
        }
        line.add(request);
        assert_eq!(line.drain(), Vec::from_iter((0..=40).filter(|it| *it != index && !leaving.contains(it))));
    }
}
