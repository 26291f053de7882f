//! The locks of both clients at a node that is short of something.

use super::asynchronous::block_on;
use super::blocking::{PATIENCE, cluster_of_version, options, wait_until};
use crate::blocking::LockOptions;
use crate::outcome::CLAIM_UNFINISHED;
use crate::{Options, asynchronous, blocking};
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

#[test]
fn holder_watches_on_the_connection_of_its_renewals() {
    let (nodes, addresses) = cluster_of_version(2, 1);
    let conduct = &nodes[0].conduct;
    let long = LockOptions { ttl: 10 * PATIENCE, ..LockOptions::default() };

    let tasks = asynchronous::Client::connect(&addresses, options()).unwrap();
    let _first = block_on(tasks.lock("first", &long)).unwrap().unwrap();
    wait_until("the async holder watches", || conduct.watches.load(SeqCst) == 1);
    assert_eq!(conduct.connections.load(SeqCst), 1);

    let client = blocking::Client::connect(&addresses, options()).unwrap();
    let mut second = client.lock("second", &long).unwrap().unwrap();
    wait_until("the blocking holder watches", || {
        second.renew().unwrap();
        conduct.watches.load(SeqCst) == 2
    });
    assert_eq!(conduct.connections.load(SeqCst), 2);
}

#[test]
fn loss_names_a_full_disk() {
    let (nodes, addresses) = cluster_of_version(2, 1);
    let short = LockOptions { ttl: Duration::from_secs(6), ..LockOptions::default() };
    let tasks = asynchronous::Client::connect(&addresses, options()).unwrap();
    let first = block_on(tasks.lock("first", &short)).unwrap().unwrap();
    let client = blocking::Client::connect(&addresses, options()).unwrap();
    let mut second = client.lock("second", &short).unwrap().unwrap();
    nodes[0].conduct.is_full.store(true, SeqCst);

    let loss = second.run(|held| {
        wait_until("the work must end", || held.must_end_within().is_some());
        held.loss()
    });
    for loss in [loss.unwrap(), block_on(first.lost())] {
        assert!(loss.detail.contains("no_space"), "{loss}");
    }
    nodes[0].conduct.is_full.store(false, SeqCst);
}

/// The lock is free, but the claim never gets to it, and never has anybody to wait for.
#[test]
fn claim_that_keeps_losing_its_place_gives_up() {
    let (nodes, addresses) = cluster_of_version(2, 1);
    let brief = LockOptions { wait: Duration::from_millis(1), ..LockOptions::default() };
    let tasks = asynchronous::Client::connect(&addresses, options()).unwrap();
    assert!(block_on(tasks.lock("free", &brief)).unwrap().is_some());

    nodes[0].conduct.empties_queues.store(true, SeqCst);
    let hasty = || Options { timeout: Duration::from_millis(200), ..options() };
    let message = format!("not done: deadline_passed: {CLAIM_UNFINISHED}");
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
