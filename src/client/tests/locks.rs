//! The locks of both clients at a node that is short of something.

use super::asynchronous::block_on;
use super::blocking::{PATIENCE, cluster, options, wait_until};
use super::node::Conduct;
use crate::blocking::{Error, LockOptions};
use crate::lock::QUEUE_PREFIX;
use crate::{Options, asynchronous, blocking};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::thread;
use std::time::Duration;
use synod_proto::kv::Range;

#[test]
fn holder_watches_on_the_connection_of_its_renewals() {
    let (nodes, addresses) = cluster(1);
    let conduct = &nodes[0].conduct;
    let long = LockOptions { ttl: 10 * PATIENCE, ..LockOptions::default() };

    let tasks = asynchronous::Client::connect(&addresses, options()).unwrap();
    let _first = block_on(tasks.lock("first", &long)).unwrap().unwrap();
    wait_until("the async holder watches", || conduct.watches.load(SeqCst) == 1);
    assert_eq!(conduct.connections.load(SeqCst), 1);

    let client = blocking::Client::connect(&addresses, options()).unwrap();
    let _second = client.lock("second", &long).unwrap().unwrap();
    wait_until("the blocking holder watches", || conduct.watches.load(SeqCst) == 2);
    assert_eq!(conduct.connections.load(SeqCst), 2);
}

#[test]
fn loss_names_a_full_disk() {
    let (nodes, addresses) = cluster(1);
    let short = LockOptions { ttl: Duration::from_secs(6), ..LockOptions::default() };
    let tasks = asynchronous::Client::connect(&addresses, options()).unwrap();
    let first = block_on(tasks.lock("first", &short)).unwrap().unwrap();
    let client = blocking::Client::connect(&addresses, options()).unwrap();
    let second = client.lock("second", &short).unwrap().unwrap();
    nodes[0].conduct.is_full.store(true, SeqCst);

    wait_until("the work must end", || second.must_end_within().is_some());
    for loss in [second.loss(), block_on(first.lost())] {
        assert!(loss.detail.contains("no_space"), "{loss}");
    }
    nodes[0].conduct.is_full.store(false, SeqCst);
}

/// The lock is free, but the claim never gets to it, and never has anybody to wait for.
#[test]
fn claim_that_keeps_losing_its_place_gives_up() {
    let (nodes, addresses) = cluster(1);
    let brief = LockOptions { wait: Duration::from_millis(1), ..LockOptions::default() };
    let tasks = asynchronous::Client::connect(&addresses, options()).unwrap();
    assert!(block_on(tasks.lock("free", &brief)).unwrap().is_some());

    nodes[0].conduct.empties_queues.store(true, SeqCst);
    let hasty = || Options { timeout: Duration::from_millis(200), ..options() };
    let message = format!("not done: deadline_passed: {}", crate::lock::options::WaitLimit::failure().detail);
    // On a busy machine, the first request can fail, which ends the claim at once.
    wait_until("the async claim gives up", || {
        let tasks = asynchronous::Client::connect(&addresses, hasty()).unwrap();
        block_on(tasks.lock("first", &brief)).is_err_and(|error| error.to_string() == message)
    });
    wait_until("the blocking claim gives up", || {
        let client = blocking::Client::connect(&addresses, hasty()).unwrap();
        client.lock("second", &brief).is_err_and(|error| error.to_string() == message)
    });
}

/// Requires that a claim which meets `fault` ends with the expected error, and leaves no place behind. The node's log time
/// stands still, so no place expires. A busy machine can spoil an attempt, so each is repeated.
fn require_empty_queue(fault: fn(&Conduct) -> &AtomicBool, is_expected: fn(&Error) -> bool) {
    let brief = LockOptions { wait: Duration::from_millis(1), ..LockOptions::default() };
    for is_async in [true, false] {
        wait_until("the claim leaves the queue", || {
            let (nodes, addresses) = cluster(1);
            let hasty = Options { timeout: Duration::from_millis(200), ..options() };
            fault(&nodes[0].conduct).store(true, SeqCst);
            let error = if is_async {
                let tasks = asynchronous::Client::connect(&addresses, hasty).unwrap();
                block_on(tasks.lock("job", &brief)).err()
            } else {
                blocking::Client::connect(&addresses, hasty).unwrap().lock("job", &brief).err()
            };
            fault(&nodes[0].conduct).store(false, SeqCst);

            let mut reader = blocking::Client::connect(&addresses, options()).unwrap();
            let queue = reader.scan(Range::of_prefix(QUEUE_PREFIX)).unwrap();
            let has_joined = queue.revision > 0;
            error.is_some_and(|error| is_expected(&error)) && has_joined && queue.entries.is_empty()
        });
    }
}

#[test]
fn unfinished_claim_leaves_the_queue() {
    require_empty_queue(|conduct| &conduct.replaces_places, |error| error.to_string().contains("queue kept expiring"));
}

#[test]
fn unanswered_claim_leaves_the_queue() {
    require_empty_queue(|conduct| &conduct.hides_results, |error| matches!(error, Error::Unknown(_)));
}

/// Asks for a free lock with this wait, at a node that falls silent when it has created the lock. Requires that the
/// claim ends as unknown, and leaves no lock behind. The node's log time stands still, so no lock expires.
fn require_freed_lock(is_async: bool, wait: Duration) {
    let (nodes, addresses) = cluster(1);
    let conduct = &nodes[0].conduct;
    conduct.falls_silent_at_lock.store(true, SeqCst);
    let wanted = LockOptions { wait, ..LockOptions::default() };
    let hasty = Options { timeout: Duration::from_secs(2), ..options() };

    let is_held = if is_async {
        let tasks = asynchronous::Client::connect(&addresses, hasty).unwrap();
        block_on(tasks.lock("job", &wanted)).map(|lock| lock.is_some())
    } else {
        blocking::Client::connect(&addresses, hasty).unwrap().lock("job", &wanted).map(|lock| lock.is_some())
    };
    assert!(matches!(is_held, Err(Error::Unknown(_))), "{is_held:?}");
    await_no_lock(conduct, &addresses);
}

/// Ends the silence that the creation of a lock has begun, and waits until no lock exists.
fn await_no_lock(conduct: &Conduct, addresses: &[String]) {
    assert!(conduct.is_silent.swap(false, SeqCst), "the lock was never created");
    let mut reader = blocking::Client::connect(addresses, options()).unwrap();
    wait_until("the lock is free", || reader.scan(Range::of_prefix("lock/")).unwrap().entries.is_empty());
}

#[test]
fn unanswered_creation_leaves_no_lock() {
    thread::scope(|scope| {
        for is_async in [true, false] {
            for wait in [Duration::ZERO, Duration::from_millis(1)] {
                scope.spawn(move || require_freed_lock(is_async, wait));
            }
        }
    });
}

#[test]
fn interrupted_creation_leaves_no_lock() {
    let (nodes, addresses) = cluster(1);
    let conduct = &nodes[0].conduct;
    conduct.falls_silent_at_lock.store(true, SeqCst);
    let interrupt = Arc::new(AtomicBool::new(false));
    let mut client = blocking::Client::connect(&addresses, options()).unwrap();
    client.interrupt_by(interrupt.clone());

    let at_once = LockOptions { wait: Duration::ZERO, ..LockOptions::default() };
    let is_held = thread::scope(|scope| {
        scope.spawn(|| {
            wait_until("the lock is created", || conduct.is_silent.load(SeqCst));
            interrupt.store(true, SeqCst);
        });
        client.lock("job", &at_once).map(|lock| lock.is_some())
    });
    assert!(matches!(is_held, Err(Error::Io(_))), "{is_held:?}");
    await_no_lock(conduct, &addresses);
}
