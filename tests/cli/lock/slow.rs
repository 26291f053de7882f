//! Waits for a lock that last more than a minute.

use super::{end, long_lock, start};
use crate::support::{PATIENCE, client, start_cluster};
use std::thread;
use std::time::Duration;

#[test]
#[ignore = "waits for over a minute: make test-slow"]
fn long_wait_is_reported_once() {
    let cluster = start_cluster(1, &[]);
    let client = client(&cluster.addresses(), PATIENCE);
    let take = |name| client.lock(name, &long_lock()).expect("an answer").expect("it is free");
    let [short_lock, long_lock] = ["short", "long"].map(take);
    // The first command is still running when a minute has passed since its start.
    let short_waiter = start(&cluster, "lock short --wait forever --", "sleep 40");
    let long_waiter = start(&cluster, "lock long --wait forever --", "echo ran");

    thread::sleep(Duration::from_secs(30));
    drop(short_lock);
    thread::sleep(Duration::from_secs(45));
    drop(long_lock);

    assert_eq!(end(short_waiter), (Some(0), String::new(), String::new()));
    let (code, stdout, stderr) = end(long_waiter);
    assert_eq!((code, stdout.as_str(), stderr.lines().count()), (Some(0), "ran\n", 1), "{stderr}");
    assert!(stderr.starts_with("synod: still waiting after 1m: lock/long is held by host="), "{stderr}");
}
