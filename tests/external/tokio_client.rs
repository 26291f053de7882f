//! The async client under tokio, against real nodes.

use crate::support::{TestCluster, client, start_default_cluster};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;
use synod::client::asynchronous::{Client, Error, LockOptions, Once};
use synod::client::{Cause, Options};
use synod::kv::Range;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

#[path = "../../examples/tokio/service.rs"]
mod service;

const PATIENCE: Duration = Duration::from_secs(40);
const TTL: Duration = Duration::from_secs(6);

fn runtime() -> Runtime {
    Builder::new_multi_thread().worker_threads(2).enable_time().build().unwrap()
}

fn finish<T>(runtime: &Runtime, future: impl Future<Output = T>) -> T {
    runtime.block_on(async { timeout(PATIENCE, future).await.unwrap() })
}

fn connect(cluster: &TestCluster) -> Client {
    let mut options = Options::random().unwrap();
    options.timeout = Duration::from_secs(20);
    Client::connect(&cluster.addresses(), options).unwrap()
}

fn waiting(wait: Duration) -> LockOptions {
    LockOptions { ttl: TTL, wait, ..LockOptions::default() }
}

async fn await_count(client: &Client, prefix: &'static str, count: u64) {
    while client.count(Range::of_prefix(prefix)).await.unwrap() != count {
        sleep(Duration::from_millis(10)).await;
    }
}

#[test]
fn the_example_runs_leaves_nothing_and_is_shown_as_it_is() {
    let cluster = start_default_cluster(1, &[]);
    let endpoints = cluster.addresses();
    finish(&runtime(), service::run(&[&endpoints[0]])).unwrap();
    assert_eq!(client(&endpoints, PATIENCE).count(Range::default()).unwrap(), 0);

    let source = include_str!("../../examples/tokio/service.rs");
    let blocks: Vec<&str> = include_str!("../../docs/rust.md").split("```rust tokio=").skip(1).collect();
    assert_eq!(blocks.len(), 4);
    for block in blocks {
        let (name, rest) = block.split_once('\n').unwrap();
        let (_, function) = source.split_once(&format!("\nasync fn {name}(")).unwrap();
        let (body, _) = function.split_once("{\n").unwrap().1.split_once("\n    Ok(())\n}").unwrap();
        let body: Vec<&str> = body.lines().map(|line| line.get(4..).unwrap_or(line)).collect();
        assert_eq!(rest.split_once("\n```").unwrap().0, body.join("\n"), "{name}");
    }
}

#[test]
fn calls_watches_locks_and_leases_outlive_their_leaders() {
    let mut cluster = start_default_cluster(3, &[]);
    let runtime = runtime();
    let client = connect(&cluster);
    let (mut watch, lock, lease) = finish(&runtime, async {
        let lease = client.hold_lease("", TTL).await.unwrap();
        client.put_with_lease("alive", "yes", lease.id()).await.unwrap();
        let lock = client.lock("job", &waiting(PATIENCE)).await.unwrap().unwrap();
        (client.watch(Range::of_key("sum"), None).await.unwrap(), lock, lease)
    });
    let stop = Arc::new(AtomicBool::new(false));
    let mut writers = JoinSet::new();
    for _ in 0..20 {
        let client = client.clone();
        let stop = stop.clone();
        let write = async move {
            let mut sums = Vec::new();
            while !stop.load(SeqCst) {
                sums.push(client.incr("sum", 1).await.unwrap());
                sleep(Duration::from_millis(20)).await;
            }
            sums
        };
        writers.spawn_on(write, runtime.handle());
    }
    // Longer than the TTL in all.
    for _ in 0..2 {
        cluster.rest(TTL / 3);
        let leader = cluster.wait_for_leader();
        assert!(cluster.kill_node(leader));
        cluster.rest(TTL / 4);
        cluster.start_node(leader).unwrap();
    }
    stop.store(true, SeqCst);
    finish(&runtime, async {
        let mut sums = writers.join_all().await.concat();
        sums.sort_unstable();
        assert!(sums.len() > 100 && sums.iter().copied().eq(1..=sums.len() as i64));
        for sum in sums {
            assert_eq!(watch.next().await.unwrap().unwrap().value.unwrap(), sum.to_string());
        }
        assert!(timeout(Duration::from_millis(1), lock.lost()).await.is_err());
        assert!(client.get("alive").await.unwrap().is_some());
        assert!(lock.release().await.unwrap() && lease.revoke().await.unwrap());
    });
}

#[test]
fn a_slow_reader_gets_every_change_and_delays_neither_calls_nor_other_watches() {
    let cluster = start_default_cluster(1, &[]);
    let client = connect(&cluster);
    finish(&runtime(), async {
        let mut slow = client.watch(Range::of_key("k"), None).await.unwrap();
        let mut fast = client.watch(Range::of_key("k"), None).await.unwrap();
        let mut revisions = Vec::new();
        for _ in 0..60 {
            revisions.push(client.put("k", vec![0; 100_000]).await.unwrap());
            assert_eq!(Some(&fast.next().await.unwrap().unwrap().revision), revisions.last());
        }
        for revision in revisions {
            assert_eq!(slow.next().await.unwrap().unwrap().revision, revision);
        }
    });
}

#[test]
fn more_calls_and_watches_than_a_node_reads_at_once_are_served() {
    const COUNT: usize = 1_200;
    let cluster = start_default_cluster(1, &[]);
    let client = connect(&cluster);
    finish(&runtime(), async {
        let mut tasks = JoinSet::new();
        for number in 0..COUNT {
            let client = client.clone();
            let mut watch = client.watch(Range::of_key(number.to_string()), Some(0)).await.unwrap();
            tasks.spawn(async move {
                let revision = client.put(number.to_string(), "v").await.unwrap();
                assert_eq!(watch.next().await.unwrap().unwrap().revision, revision);
                watch
            });
        }
        assert_eq!(tasks.join_all().await.len(), COUNT);
    });
}

#[test]
fn waiters_get_a_dropped_lock_in_order_and_a_dropped_waiter_leaves_the_queue() {
    let cluster = start_default_cluster(1, &[]);
    let client = connect(&cluster);
    // Nothing in this test may wait for a TTL.
    let options = LockOptions { ttl: 10 * PATIENCE, ..waiting(Duration::MAX) };
    finish(&runtime(), async {
        let first = client.lock("job", &options).await.unwrap().unwrap();
        assert!(client.lock("job", &waiting(Duration::ZERO)).await.unwrap().is_none());
        let mut waiters = Vec::new();
        for count in 1..=4 {
            let own = client.clone();
            let options = options.clone();
            let token = async move { own.lock("job", &options).await.unwrap().unwrap().token() };
            waiters.push(tokio::spawn(token));
            await_count(&client, "lock-queue/", count).await;
        }
        waiters.remove(1).abort();
        await_count(&client, "lock-queue/", 3).await;

        let mut tokens = vec![first.token()];
        let lost = first.lost();
        drop(first);
        assert_eq!(lost.await.cause, Cause::LockLost);
        for waiter in waiters {
            tokens.push(waiter.await.unwrap());
        }
        assert!(tokens.is_sorted_by(|one, next| one < next), "{tokens:?}");

        let Once::Held(lock) = client.lock_once("job", &options).await.unwrap() else {
            panic!("the lock is free");
        };
        assert!(lock.keep_for(PATIENCE).await.unwrap());
        assert!(matches!(client.lock_once("job", &options).await, Ok(Once::Done)));
    });
}

#[test]
fn a_holder_learns_of_each_kind_of_loss() {
    let mut cluster = start_default_cluster(1, &[]);
    let runtime = runtime();
    let client = connect(&cluster);
    let closing = connect(&cluster);
    let lock = finish(&runtime, async {
        let options = waiting(PATIENCE);
        assert!(matches!(client.lock("", &options).await, Err(Error::NotDone(_))));
        let broken = client.lock("broken", &options).await.unwrap().unwrap();
        let revoked = client.hold_lease("", TTL).await.unwrap();
        client.del("lock/broken").await.unwrap();
        client.revoke_lease(revoked.id()).await.unwrap();
        assert_eq!(broken.lost().await.cause, Cause::LockLost);
        assert_eq!(revoked.lost().await.cause, Cause::LeaseLost);
        assert!(broken.time_left().is_zero());
        assert!(matches!(broken.release().await, Err(Error::NotDone(why)) if why.cause == Cause::LockLost));

        // Its work may still run, so closing does not release it.
        let held = closing.lock("held", &options).await.unwrap().unwrap();
        let (waited, ()) = tokio::join!(closing.lock("held", &options), async {
            await_count(&client, "lock-queue/", 1).await;
            closing.close().await;
        });
        assert!(matches!(waited, Err(Error::NotDone(failure)) if failure.cause == Cause::Closed));
        assert_eq!(held.lost().await.cause, Cause::Closed);
        assert!(client.get("lock/held").await.unwrap().is_some());
        assert_eq!(client.count(Range::of_prefix("lock-queue/")).await.unwrap(), 0);
        client.lock("job", &options).await.unwrap().unwrap()
    });

    assert!(cluster.kill_node(1));
    assert_eq!(finish(&runtime, lock.lost()).cause, Cause::LockLost);
    let left = lock.time_left();
    assert!(!left.is_zero() && left <= TTL / 5, "the notice comes in time: {left:?}");
}
