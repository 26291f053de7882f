//! The repair of a key in "A live move". A node stands in for the old Redis.

use crate::support::redis::{REDIS_FLAGS, Redis};
use crate::support::start_cluster;

const PAGE: &str = include_str!("../../docs/redis.md");

#[test]
fn repair_refuses_a_key_that_would_end_the_move() {
    let (_, rest) = PAGE.split_once("redis-cli -h old-redis EVAL \"").expect("the page has the repair");
    let (script, _) = rest.split_once('"').expect("the script ends");
    let mut cluster = start_cluster(1, &REDIS_FLAGS);
    cluster.wait_for_leader();
    let mut redis = Redis::connect(cluster.redis_address(1));
    let mut random = fastrand::Rng::with_seed(1);
    let incompressible = String::from_iter((0..200_000).map(|_| random.alphanumeric()));
    redis.must("SET small ann EX 600");
    redis.must_call(&["SET", "large", &incompressible]);

    assert_eq!(redis.call_patiently(&["EVAL", script, "1", "small"]), "+OK");
    assert_ne!(redis.ask("TTL small"), ":-1");
    assert_eq!(redis.call_patiently(&["EVAL", script, "1", "absent"]), "$-1");
    let refusal = redis.call_patiently(&["EVAL", script, "1", "large"]);
    assert!(refusal.starts_with("-ERR too large"), "{refusal}");
}
