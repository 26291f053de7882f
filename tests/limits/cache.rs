//! `--evict` on real nodes, and what the tools say about it.

use crate::support::redis::Redis;
use crate::support::run::Run;
use crate::support::{exchange, http_get, start_cluster};
use synod_cluster::local::REDIS_ADDRESS;

const FLAGS: [&str; 6] = ["--quota", "256KiB", "--redis-listen", REDIS_ADDRESS, "--evict", "db=1,cache:,cache:a"];

#[test]
fn a_full_cache_is_counted_without_an_alarm() {
    let mut cluster = start_cluster(1, &FLAGS);
    let mut redis = Redis::connect(cluster.redis_address(1));
    redis.must("SET session alice");
    redis.must("SELECT 1");
    for key in 0..20 {
        assert_eq!(redis.call(&["SET", &key.to_string(), &"x".repeat(40_000)]), "+OK");
    }
    cluster.wait_for_status(1, |status| status["evicted_keys"] == 16);
    cluster.synod(["get", "session"]).run().shows(0, "alice");
    assert!(exchange(cluster.redis_address(1), "INFO stats\r\nQUIT\r\n").contains("evicted_keys:16\r"));
    assert!(http_get(cluster.debug_address(1), "/metrics", "localhost").1.contains("\nsynod_evicted_keys_total 16\n"));
    let status = cluster.synod(["status"]).run().shows(0, "the cache is \"db=1\", \"cache:\"; 16 keys evicted").stdout;
    assert!(!status.contains("quota"), "{status}");
    cluster.wait_for_line(&["begins to evict keys (--evict db=1,cache:)"]);
    assert_eq!(cluster.count_lines(&["begins to evict"]), 1);
    assert_eq!(cluster.count_lines(&["refuses writes"]), 0);
}

#[test]
fn a_mistaken_value_deletes_nothing() {
    let flags = ["--quota", "256KiB", "--redis-listen", REDIS_ADDRESS, "--evict", "db=1,2,db=0:3"];
    let mut cluster = start_cluster(1, &[&flags[..], &["--log-cache-bytes", "1MiB"]].concat());
    cluster.wait_for_line(&["--evict 2 looks like a mistake", "write db=2", "write db=0:2"]);
    let mut redis = Redis::connect(cluster.redis_address(1));
    redis.must("SET 2-session alice");
    redis.must("SET 3-page home");
    assert_eq!(redis.call(&["SET", "report", &"x".repeat(200_000)]), "+OK");
    cluster.wait_for_status(1, |status| status["evicted_keys"] == 1);
    cluster.synod(["get", "2-session"]).run().shows(0, "alice");
    cluster.synod(["doctor"]).run().shows(1, "evict=2 looks like a mistake, and is ignored");
}
