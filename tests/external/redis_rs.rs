//! The `redis` crate, as a program would use it.

use crate::support::redis::{INCREMENTS_MIN, REDIS_FLAGS, Restarts};
use crate::support::{TestCluster, start_default_cluster};
use redis::sentinel::{SentinelClient, SentinelServerType};
use redis::{Client, Commands, Connection, ErrorKind, RedisError, pipe};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

/// For this time after a connection has ended, a command that was on the way may still run.
const FATE_OPEN: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(50);
const READ_TIMEOUT: Duration = Duration::from_secs(5);

fn connect(cluster: &TestCluster, node: u16) -> Connection {
    let client = Client::open(format!("redis://{}", cluster.redis_address(node))).unwrap();
    client.get_connection().unwrap()
}

#[test]
fn the_client_for_rust_reads_writes_and_runs_transactions() {
    let cluster = start_default_cluster(1, &REDIS_FLAGS);
    let mut client = connect(&cluster, 1);
    let () = client.set_ex("color", "blue", 100).unwrap();
    assert_eq!(client.get::<_, String>("color"), Ok("blue".into()));
    assert!((1..=100).contains(&client.ttl::<_, i64>("color").unwrap()));
    assert_eq!(client.get::<_, Option<String>>("absent"), Ok(None));
    let () = client.mset(&[("a", 1), ("b", 2)]).unwrap();
    assert_eq!(client.mget::<_, (i32, i32)>(&["a", "b"][..]), Ok((1, 2)));
    let sums = pipe().atomic().incr("a", 5).set("b", "x").ignore().get("b").query(&mut client);
    assert_eq!(sums, Ok((6, "x".to_string())));
    let doubled = redis::transaction(&mut client, &["a"], |client, pipe| {
        let a: i64 = client.get("a")?;
        pipe.set("a", a * 2).ignore().get("a").query(client)
    });
    assert_eq!(doubled, Ok((12,)));
    let mut keys: Vec<String> = client.scan().unwrap().map(Result::unwrap).collect();
    keys.sort();
    assert_eq!(keys, ["a", "b", "color"]);
    assert_eq!(client.lpush::<_, _, i64>("list", 1).unwrap(), 1);
}

#[test]
fn a_lock_survives_the_end_of_the_leader() {
    let mut cluster = start_default_cluster(3, &REDIS_FLAGS);
    let leader = cluster.wait_for_leader();
    let mut holder = connect(&cluster, leader % 3 + 1);
    let mut other = connect(&cluster, (leader + 1) % 3 + 1);
    let lock = |client: &mut Connection, token: &str| -> bool {
        let mut command = redis::cmd("SET");
        command.arg("lock").arg(token).arg("NX").arg("PX").arg(60_000);
        command.query::<Option<String>>(client).unwrap().is_some()
    };
    let unlock = |client: &mut Connection, token: &str| -> bool {
        redis::cmd("DELIFEQ").arg("lock").arg(token).query(client).unwrap()
    };
    assert!(lock(&mut holder, "a"));
    cluster.kill_node(leader);
    assert!(!lock(&mut other, "b"));
    assert!(!unlock(&mut other, "b"));
    assert!(unlock(&mut holder, "a"));
    assert!(lock(&mut other, "b"));
}

#[test]
fn every_increment_counts_once_while_all_nodes_are_killed_in_turn() {
    let mut cluster = start_default_cluster(3, &REDIS_FLAGS);
    let sentinels = cluster.ids().into_iter();
    let sentinels = sentinels.map(|id| format!("redis://{}", cluster.sentinel_address(id)));
    let sentinels: Vec<String> = sentinels.collect();
    let is_over = AtomicBool::new(false);
    let (sum, breaks) = thread::scope(|scope| {
        let counting = scope.spawn(|| count_up(sentinels, &is_over));
        Restarts::default().run(&mut cluster);
        is_over.store(true, Ordering::Relaxed);
        counting.join().unwrap()
    });
    assert!(sum > INCREMENTS_MIN.into() && breaks > 0, "{sum} increments, {breaks} broken connections");
    for id in cluster.ids() {
        assert_eq!(connect(&cluster, id).get::<_, i64>("n"), Ok(sum), "node {id}");
    }
}

/// Increments a key until the time is over. Returns the sum, and how many commands had no reply.
fn count_up(sentinels: Vec<String>, is_over: &AtomicBool) -> (i64, u32) {
    let mut client = SentinelClient::build(sentinels, "synod".into(), None, SentinelServerType::Master).unwrap();
    let mut next_connection = || {
        loop {
            match client.get_connection() {
                Ok(connection) => {
                    connection.set_read_timeout(Some(READ_TIMEOUT)).unwrap();
                    return connection;
                }
                Err(_) => thread::sleep(PAUSE),
            }
        }
    };
    let mut sum = 0;
    let mut breaks = 0;
    let mut connection = next_connection();
    while !is_over.load(Ordering::Relaxed) {
        match connection.incr::<_, _, i64>("n", 1) {
            Ok(now) => {
                sum += 1;
                assert_eq!(now, sum);
            }
            Err(error) if was_not_done(&error) => thread::sleep(PAUSE),
            Err(_) => {
                breaks += 1;
                thread::sleep(FATE_OPEN);
                let now = loop {
                    connection = next_connection();
                    if let Ok(now) = connection.get::<_, Option<i64>>("n") {
                        break now.unwrap_or(0);
                    }
                };
                assert!(now == sum || now == sum + 1, "{now} after {sum}");
                sum = now;
            }
        }
    }
    (sum, breaks)
}

/// Whether the error says that the command did not run.
fn was_not_done(error: &RedisError) -> bool {
    error.kind() != ErrorKind::Io && matches!(error.code(), Some("LOADING" | "TRYAGAIN" | "NOTDONE" | "MISCONF"))
}
