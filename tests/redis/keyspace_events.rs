//! `--redis-keyspace-events` at a real node.

use crate::support::redis::Redis;
use crate::support::{connect, start_cluster};
use std::io::{BufRead, BufReader, Write};
use synod_cluster::local::REDIS_ADDRESS;

#[test]
fn flag_selects_the_events_from_the_start() {
    let flags = ["--redis-listen", REDIS_ADDRESS, "--redis-timeout", "40s", "--redis-keyspace-events", "Ex"];
    let cluster = start_cluster(1, &flags);
    let mut subscriber = connect(cluster.redis_address(1));
    subscriber.write_all(b"PSUBSCRIBE __key*\r\n").unwrap();
    let mut lines = BufReader::new(subscriber).lines().map(Result::unwrap);
    assert!(lines.any(|line| line == ":1"));

    let mut redis = Redis::connect(cluster.redis_address(1));
    assert_eq!(redis.ask("SET seat taken PX 1"), "+OK");
    assert_eq!(lines.find(|line| line.contains('@')).unwrap(), "__keyevent@0__:expired");
    assert!(redis.whole_reply(&["CONFIG", "GET", "notify-keyspace-events"]).ends_with("\nxE\r\n"));
}
