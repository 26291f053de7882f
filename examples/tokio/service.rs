//! A service under tokio: it registers itself, follows its configuration, and works while it is the leader.
//! `docs/rust.md` shows these functions.
//!
//!     cargo run -p synod-external-tests --example tokio -- [ENDPOINTS]
//!
//! It writes a few keys and removes them again. It belongs to the package of the external tests, so that only they
//! compile tokio.

use std::error::Error;
use std::time::Duration;
use synod::client::asynchronous::{Client, LockOptions};
use synod::client::{Options, options::ENDPOINTS_DEFAULT};
use synod::kv::{Action, Range, Txn};
use tokio::task::JoinSet;

#[allow(dead_code, reason = "the tests call `run` themselves")]
#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let endpoints = std::env::args().nth(1).unwrap_or_else(|| ENDPOINTS_DEFAULT.into());
    run(&endpoints.split(',').collect::<Vec<_>>()).await
}

pub(crate) async fn run(endpoints: &[&str]) -> Result<(), Box<dyn Error>> {
    let client = Client::connect(endpoints, Options::random()?)?;
    calls(&client).await?;
    watch(&client).await?;
    lease(&client).await?;
    lock(&client).await?;
    client.close().await; // waits until dropped locks and leases are released
    Ok(())
}

async fn calls(client: &Client) -> Result<(), Box<dyn Error>> {
    // Clones share one connection, and the cluster batches their writes.
    let mut tasks = JoinSet::new();
    for _ in 0..100 {
        let client = client.clone();
        tasks.spawn(async move { client.incr("example/visits", 1).await });
    }
    for sum in tasks.join_all().await {
        sum?;
    }
    assert_eq!(client.incr("example/visits", 0).await?, 100);
    client.del("example/visits").await?;
    Ok(())
}

async fn watch(client: &Client) -> Result<(), Box<dyn Error>> {
    let mut changes = client.watch(Range::of_prefix("example/config/"), None).await?;
    client.put("example/config/color", "red").await?;
    client.del("example/config/color").await?;

    while let Some(change) = changes.next().await {
        let change = change?;
        println!("{:?} is now {:?}", change.key, change.value);
        if change.value.is_none() {
            break;
        }
    }
    Ok(())
}

async fn lease(client: &Client) -> Result<(), Box<dyn Error>> {
    // The key stays while this process lives, and for at most ten seconds longer.
    let lease = client.hold_lease("example/web/", Duration::from_secs(10)).await?;
    client.put_with_lease("example/web/1", "10.0.0.7", lease.id()).await?;
    lease.revoke().await?;
    assert_eq!(client.get("example/web/1").await?, None);
    Ok(())
}

async fn lock(client: &Client) -> Result<(), Box<dyn Error>> {
    let lock = client.lock("example", &LockOptions::default()).await?;
    let lock = lock.ok_or("someone else holds the lock")?;
    let work = async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        // The condition fences a write that is still in flight when the lock is lost.
        let cleanup = Txn::when([lock.condition()]).then([Action::del("example/stale")]);
        client.txn(cleanup).await
    };
    tokio::select! {
        done = work => assert!(done?.held),
        why = lock.lost() => println!("stopped: {why}"),
    }
    Ok(())
}
