//! The setting `limit` on real nodes: every port refuses growth, and the tools show the usage.

use crate::support::http::Request;
use crate::support::redis::Redis;
use crate::support::run::Run;
use crate::support::{TestCluster, connect, http_get, start_cluster};
use synod_cluster::local::{API_ADDRESS, REDIS_ADDRESS};

const REFUSAL: &str = "limit of shop/: ";

/// A cluster in which `shop/` has reached its limit, and a Redis client of a follower.
fn full_shop(nodes: u16) -> (TestCluster, Redis) {
    let mut cluster = start_cluster(nodes, &["--redis-listen", REDIS_ADDRESS, "--api-listen", API_ADDRESS]);
    let follower = cluster.wait_for_leader() % nodes + 1;
    let mut redis = Redis::connect(cluster.redis_address(follower));
    for key in 0..10 {
        redis.must_call(&["SET", &format!("shop/{key}"), &"x".repeat(10_000)]);
    }
    cluster.synod(["settings", "set", "limit=shop/:100KiB"]).run().ok();
    (cluster, redis)
}

#[test]
fn every_port_refuses_growth() {
    let (cluster, mut redis) = full_shop(3);
    let value = "x".repeat(5_000);

    cluster.synod(["--timeout", "1s", "put", "shop/new", &value]).run().reports(3, REFUSAL);
    let put = Request::new("PUT /v1/keys/shop/new").headers(["Connection: close"]).body(&value);
    let put = put.send(connect(cluster.api_address(1))).unwrap();
    assert!(put.parts().0 == 507 && put.text().contains(REFUSAL), "{}", put.text());

    redis.must_call(&["SET", "outside", &value]);
    for words in [
        &["SET", "shop/new", &value][..],
        &["RPUSH", "shop/list", &value],
        &["COPY", "outside", "shop/new"],
        &["EVAL", "return redis.call('set', 'shop/new', ARGV[1])", "0", &value],
    ] {
        let reply = redis.call(words);
        assert!(reply.starts_with("-OOM") && reply.contains(REFUSAL), "{}: {reply}", words[0]);
    }
    let [.., exec] = redis.pipeline([&["MULTI"], &["DEL", "outside"], &["SET", "shop/new", &value], &["EXEC"]]);
    assert!(exec.contains(REFUSAL), "{exec}");

    // Only the one command of a pipeline fails.
    let [before, refused, after] =
        redis.pipeline([&["SET", "a", &value], &["SET", "shop/new", &value], &["SET", "b", &value]]);
    assert!(before.trim() == "+OK" && refused.contains(REFUSAL) && after.trim() == "+OK", "{before} {refused} {after}");

    redis.must("DEL shop/0");
    redis.must_call(&["SET", "shop/new", &value]);
}

#[test]
fn pipeline_may_use_what_it_has_freed() {
    let (_cluster, mut redis) = full_shop(1);
    let value = "x".repeat(10_000);
    let [_, set, _, push] = redis.pipeline([
        &["DEL", "shop/0"],
        &["SET", "shop/a", &value],
        &["DEL", "shop/a"],
        &["RPUSH", "shop/list", &value],
    ]);
    assert_eq!([set.trim(), push.trim()], ["+OK", ":1"]);
}

#[test]
fn moving_a_key_in_counts_as_growth() {
    let (cluster, mut redis) = full_shop(1);
    cluster.synod(["settings", "set", "limit=db=1:1KiB"]).run().ok();
    redis.must_call(&["SET", "large", &"x".repeat(100_000)]);
    assert!(redis.ask("MOVE large 1").contains("limit of db=1: "));
}

#[test]
fn import_stops_at_the_limit() {
    let (cluster, mut redis) = full_shop(1);
    let directory = crate::support::directory();
    let file = directory.path().join("shop.jsonl");
    let file = file.to_str().unwrap();
    redis.must("DEL shop/0");
    redis.must_call(&["RPUSH", "shop/list", &"x".repeat(10_000)]);
    std::fs::write(file, cluster.synod(["export", "shop/l"]).run().ok().stdout).unwrap();
    redis.must("RENAME shop/list shop/other");

    let refused = cluster.synod(["--timeout", "1s", "import", file]).run();
    assert!(refused.merged().1.contains(REFUSAL));
    assert_eq!(redis.ask("EXISTS shop/list"), ":0");
}

#[test]
fn usage_is_shown_after_a_restart() {
    let (mut cluster, _) = full_shop(1);
    cluster.kill_node(1);
    cluster.start_node(1).expect("it starts again");
    // After a read, the node has applied its whole log.
    cluster.synod(["get", "shop/0"]).run().ok();

    cluster.synod(["du"]).run().shows(0, "98% of its limit of 100 KiB");
    cluster.synod(["du", "shop/1"]).run().shows(0, "shop/ uses");
    assert!(!cluster.synod(["du", "team/"]).run().ok().stdout.contains("limit"));
    let metrics = http_get(cluster.debug_address(1), "/metrics", "localhost").1;
    assert!(metrics.contains("\nsynod_limit_used_bytes{scope=\"shop/\"} 100860\n"), "{metrics}");
    assert!(metrics.contains("\nsynod_limit_bytes{scope=\"shop/\"} 102400\n"), "{metrics}");
}
