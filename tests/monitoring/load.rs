//! Finding the source of load: the clients and keys of `top`, and Redis commands in `explain` and SLOWLOG.

use crate::support::redis::Redis;
use crate::support::run::Run;
use crate::support::{TestCluster, exchange, start_cluster, wait_for};
use serde_json::{Value, json};
use synod_cluster::local::{API_ADDRESS, REDIS_ADDRESS};

fn start(nodes: u16, flags: &[&str]) -> TestCluster {
    let ports = ["--redis-listen", REDIS_ADDRESS, "--api-listen", API_ADDRESS, "--redis-timeout", "40s"];
    start_cluster(nodes, &[&ports[..], flags].concat())
}

/// Whether a list has a row with all these fields.
fn has_row(rows: &Value, fields: &Value) -> bool {
    let fields = fields.as_object().expect("an object");
    rows.as_array().expect("a list").iter().any(|row| fields.iter().all(|(name, value)| row[name] == *value))
}

#[test]
fn top_lists_clients_of_every_port() {
    let cluster = start(3, &[]);
    let mut redis = Redis::connect(cluster.redis_address(2));
    redis.must("CLIENT SETNAME worker");
    let expected = [
        json!({ "port": "redis", "node": 2, "name": "worker", "closed": 0, "last_op": "INCR", "last_key": "hot" }),
        json!({ "port": "http", "node": 3, "last_key": "page" }),
        json!({ "port": "binary", "address": "127.0.0.1", "last_key": "color" }),
    ];
    // On a slow machine, requests can leave the window before `top` asks.
    wait_for("top shows all three clients", || {
        cluster.synod(["put", "color", "blue"]).run().ok();
        exchange(cluster.api_address(3), "GET /v1/keys/page HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
        for _ in 0..10 {
            redis.must("INCR hot");
        }
        let endpoint = &cluster.addresses()[0];
        let top = cluster.synod(["--endpoints", endpoint, "--output", "json", "top", "--interval", "1ms"]).run().json();
        expected.iter().all(|fields| has_row(&top["clients"], fields))
            && top["clients"][0]["name"] == "worker"
            && top["clients"][0]["bytes_out_per_s"].as_f64() > Some(0.0)
            && top["keys"][0]["key"] == "hot"
    });
}

#[test]
fn explain_names_redis_writes() {
    let cluster = start(1, &[]);
    let mut redis = Redis::connect(cluster.redis_address(1));
    redis.must_call(&["EVAL", "return redis.call('incr', KEYS[1])", "1", "visits"]);
    for line in ["HSET user name ann", "HGET user name", "SELECT 2", "MULTI", "LLEN other", "LPUSH jobs a", "EXEC"] {
        redis.must(line);
    }
    for (command, key) in [("EVALSHA", "visits"), ("HSET", "user"), ("LPUSH", "__db2__:jobs")] {
        cluster.synod(["explain", key]).run().shows(0, &format!("{command} \"{key}\" reached node 1"));
    }
    cluster.synod(["explain", "other"]).run().shows(1, "only the first key of a Redis pipeline");
    let trace = cluster.synod(["--output", "json", "trace", "--last", "1h"]).run().json();
    assert!(has_row(&trace["requests"], &json!({ "op": "read_program", "command": "HGET" })), "{trace}");
}

#[test]
fn full_quota_is_named() {
    let cluster = start(1, &["--quota", "256KiB"]);
    let mut redis = Redis::connect(cluster.redis_address(1));
    let job = "x".repeat(20_000);
    assert!((0..100).any(|_| redis.call(&["LPUSH", "jobs", &job]).starts_with("-OOM")));
    let quota = "of the 256 KiB memory quota";
    cluster.synod(["explain", "jobs"]).run().shows(0, "Nothing was done").shows(0, quota);
    cluster.synod(["top", "--interval", "1ms"]).run().shows(0, quota);
}

#[test]
fn slowlog_has_large_replies_with_their_client() {
    let mut cluster = start(3, &[]);
    let follower = cluster.wait_for_leader() % 3 + 1;
    let mut redis = Redis::connect(cluster.redis_address(follower));
    let job = "x".repeat(600_000);
    redis.must_call(&["RPUSH", "jobs", &job, &job]);
    assert_eq!(redis.ask("LRANGE jobs 0 -1"), "*2");
    assert_eq!(redis.call(&["EVAL", "return redis.call('lrange', 'jobs', 0, -1)", "0"]), "*2");
    let log = exchange(cluster.redis_address(follower), "SLOWLOG GET\r\nQUIT\r\n");
    assert!(["LRANGE", "evalsha", "127.0.0.1:"].iter().all(|part| log.contains(part)), "{log}");
    assert!(!log.contains("0.0.0.0"), "{log}");
}

#[test]
fn info_has_the_memory_of_the_process() {
    let cluster = start(1, &[]);
    let info = exchange(cluster.redis_address(1), "INFO memory\r\nQUIT\r\n");
    assert!(info.contains("total_system_memory_human:"), "{info}");
    assert_eq!(info.contains("mem_fragmentation_ratio:"), info.contains("used_memory_rss:"), "{info}");
}
