//! Locks with several holders, one step at a time.

use super::{TTL, key, serve};
use crate::lease::was_there;
use crate::lock::claim::{Claim, Step};
use crate::lock::hold::Hold;
use crate::lock::options::LockOptions;
use crate::lock::{HOLDERS_MAX, seat_key};
use std::time::Duration;
use synod_engine::kv::testing::{ClientLog, del};
use synod_paxos::time::Time;
use synod_proto::kv::command::KEY_BYTES_MAX;
use synod_proto::kv::{LeaseQuery, Range};
use synod_proto::wire::RequestOp;

struct Store(ClientLog);

impl Store {
    /// Runs a claim until it has the lock or must wait.
    fn advance(&mut self, claim: &mut Claim) -> Option<Hold> {
        claim.retry();
        loop {
            match claim.next(Time::ZERO) {
                Step::Run(op) => claim.receive(Time::ZERO, Time::ZERO, serve(&mut self.0, op)).expect("it goes on"),
                Step::Wait { .. } => return None,
                Step::Done(hold) => return Some(hold),
            }
        }
    }

    /// Runs a renewal or a release, and returns whether it has found the lock.
    fn run(&mut self, op: RequestOp) -> bool {
        was_there(&serve(&mut self.0, op)) == Some(true)
    }

    fn release(&mut self, hold: &Hold) -> bool {
        let was_held = self.run(hold.release());
        if let Some(clean_up) = hold.clean_up() {
            self.run(clean_up);
        }
        was_held
    }

    fn pass(&mut self, time: Duration) {
        self.0.now.0 += time.as_millis() as u64;
        self.0.entry(&[]);
    }

    fn is_empty(&self) -> bool {
        let leases = self.0.state.query(&LeaseQuery::Range(Range::default()).into(), self.0.now).count;
        self.0.state.keys() == 0 && leases == 0
    }
}

fn claim(holders: u32, id: u64) -> Claim {
    Claim::with_holders(key(), holders, "test", id, TTL)
}

#[test]
fn waiters_get_free_seats_in_order() {
    let mut store = Store(ClientLog::new());
    let mut claims = [5, 4, 3, 2, 1].map(|id| claim(3, id).queued());
    let mut holds: Vec<Hold> = claims.iter_mut().filter_map(|claim| store.advance(claim)).collect();
    assert_eq!(Vec::from_iter(holds.iter().map(Hold::seat)), [1, 2, 3]);

    assert!(store.release(&holds.remove(1)));
    assert!(store.advance(&mut claims[4]).is_none(), "another waiter is ahead");
    holds.extend(store.advance(&mut claims[3]));
    assert!(store.advance(&mut claims[4]).is_none(), "all seats are taken");
    store.0.write(del("lock/job,seat=1"));
    holds.extend(store.advance(&mut claims[4]));
    assert_eq!(Vec::from_iter(holds.iter().map(Hold::seat)), [1, 3, 2, 1]);
    assert!(holds.is_sorted_by(|earlier, later| earlier.token() < later.token()));

    assert_eq!(Vec::from_iter(holds.iter().map(|hold| store.release(hold))), [false, true, true, true]);
    assert!(store.is_empty());
}

#[test]
fn contenders_with_another_number_wait_for_all_holders() {
    for (first, second) in [(3, 1), (1, 3), (3, 2), (2, 3)] {
        let mut store = Store(ClientLog::new());
        let holds: Vec<Hold> = (0..2).filter_map(|id| store.advance(&mut claim(first, id))).collect();
        let mut other = claim(second, 9).queued();
        for hold in &holds {
            assert!(store.advance(&mut other).is_none(), "{first} and {second}");
            assert!(store.release(hold));
        }
        assert!(store.advance(&mut other).is_some(), "{first} and {second}");
    }
}

#[test]
fn gate_outlives_a_dead_holder_with_a_long_ttl() {
    let mut store = Store(ClientLog::new());
    // This claim reads the seats before the holder with the long TTL joins, and takes its own afterwards.
    let mut late = claim(3, 1).queued();
    let first = store.advance(&mut claim(3, 2)).unwrap();
    let second = store.advance(&mut claim(3, 3)).unwrap();
    store.release(&first);
    let Step::Run(join) = late.next(Time::ZERO) else { panic!("{late:?}") };
    late.receive(Time::ZERO, Time::ZERO, serve(&mut store.0, join)).unwrap();
    let filler = store.advance(&mut claim(3, 4)).unwrap();
    store.advance(&mut Claim::with_holders(key(), 3, "", 5, 5 * TTL)).unwrap();
    store.release(&filler);
    store.release(&second);
    store.advance(&mut late).unwrap();

    store.pass(4 * TTL);
    assert!(store.advance(&mut claim(1, 6)).is_none());
    store.pass(TTL);
    assert!(store.is_empty());
}

#[test]
fn deleting_the_gate_breaks_all_holders() {
    let mut store = Store(ClientLog::new());
    let holds = [1, 2].map(|id| store.advance(&mut claim(3, id)).unwrap());
    store.0.write(del("lock/job"));
    let mut next = claim(3, 9);
    for hold in &holds {
        assert!(store.advance(&mut next).is_none(), "the former holders still run");
        assert!(!store.run(hold.renewal()) && !store.release(hold));
    }
    assert!(store.advance(&mut next).is_some());
}

#[test]
fn seat_is_found_after_a_lost_answer() {
    let mut store = Store(ClientLog::new());
    let first = store.advance(&mut claim(2, 1)).unwrap();
    let mut second = claim(2, 2);
    for is_answered in [true, false] {
        let Step::Run(op) = second.next(Time::ZERO) else { panic!("{second:?}") };
        let end = serve(&mut store.0, op);
        second.receive(Time::ZERO, Time::ZERO, if is_answered { end } else { super::no_answer() }).unwrap();
    }
    store.release(&first);
    assert_eq!(store.advance(&mut second).unwrap().key(), &seat_key("job", 2));
    assert!(store.0.state.get(&seat_key("job", 1)).is_none());
}

#[test]
fn seats_have_limits() {
    let options = LockOptions { holder: "x".repeat(4096), ..LockOptions::default() };
    for (name_bytes, holders) in [(1, 0), (1, HOLDERS_MAX + 1), (KEY_BYTES_MAX - 20, 2)] {
        assert!(options.claim(&vec![b'x'; name_bytes], holders, 1).is_err(), "{name_bytes} {holders}");
    }

    let mut largest = options.claim(&vec![b'x'; KEY_BYTES_MAX - 28], HOLDERS_MAX, 1).unwrap();
    let mut log = ClientLog::new();
    while let Step::Run(op) = largest.next(Time::ZERO) {
        assert_eq!(op.check(), Ok(()));
        largest.receive(Time::ZERO, Time::ZERO, serve(&mut log, op)).unwrap();
    }
}
