//! `--redis-flush off`.

use crate::support::redis::Redis;
use crate::support::start_cluster;
use synod_cluster::local::REDIS_ADDRESS;

#[test]
fn flag_forbids_every_flush() {
    let cluster =
        start_cluster(1, &["--redis-listen", REDIS_ADDRESS, "--redis-timeout", "40s", "--redis-flush", "off"]);
    let mut redis = Redis::connect(cluster.redis_address(1));
    redis.must("RPUSH jobs a");
    for flush in ["FLUSHALL", "flushdb"] {
        let script = format!("return redis.call('{flush}')");
        for words in [&[flush][..], &[flush, "ASYNC"], &["EVAL", &script, "0"]] {
            assert!(redis.call(words).contains("--redis-flush off"), "{words:?}");
        }
        let [_, _, queued, executed] = ["MULTI", "RPUSH jobs b", flush, "EXEC"].map(|line| redis.ask(line));
        assert!(queued.contains("--redis-flush off") && executed.starts_with("-EXECABORT"), "{queued} {executed}");
    }
    assert_eq!(redis.ask("LLEN jobs"), ":1");
}
