//! `examples/to_redis.py` copies a cluster into a real `redis-server`: `make test-clients`.

use super::Redis;
use super::programs::program;
use super::real_server::Server;
use crate::support::redis::resp;
use crate::support::run::{Ran, Run};
use crate::support::{TestCluster, start_cluster};
use synod_cluster::local::REDIS_ADDRESS;

impl Server {
    fn copy_from(&self, cluster: &TestCluster) -> Ran {
        let urls = [cluster.redis_address(1), self.address].map(|address| format!("redis://{address}/0"));
        program("PYTHON", "python3").arg(concat!(env!("CARGO_MANIFEST_DIR"), "/examples/to_redis.py")).args(urls).run()
    }
}

fn run_all(redis: &mut Redis, lines: impl IntoIterator<Item: AsRef<str>>) {
    for line in lines {
        let reply = redis.talk(line.as_ref());
        assert!(!reply.starts_with('-'), "{}: {reply}", line.as_ref());
    }
}

#[track_caller]
fn assert_same(synod: &mut Redis, redis: &mut Redis, lines: &[&str]) {
    for line in lines {
        let [expected, found] = [&mut *synod, &mut *redis].map(|side| side.exchange(&format!("{line}\r\n")));
        assert!(!expected.starts_with(b"-"), "{line}: {}", expected.escape_ascii());
        assert_eq!(found.escape_ascii().to_string(), expected.escape_ascii().to_string(), "{line}");
    }
}

#[track_caller]
fn assert_expires_within_an_hour(redis: &mut Redis, key: &str) {
    let reply = redis.talk(&format!("TTL {key}"));
    assert!((3_000..=3_600).contains(&reply[1..].trim().parse::<i64>().unwrap()), "{key}: {reply}");
}

#[test]
#[ignore = "needs redis-server and redis-py: make test-clients"]
fn every_type_returns_to_redis_with_its_ttl_and_pending_entries() {
    let cluster = start_cluster(1, &["--redis-listen", REDIS_ADDRESS]);
    let server = Server::start();
    let mut synod = Redis::connect(cluster.redis_address(1));
    let mut redis = Redis::connect(server.address);
    run_all(&mut synod, [format!("MSET{}", String::from_iter((0..250).map(|number| format!(" many/{number} 1"))))]);
    let writes = r##"SET "bytes\xff\x00" "\xfe\r\n"; SET brief 1 EX 3600; SETBIT bits 100 1; PFADD visitors a b c
        HSET hash a 1 b 2; EXPIRE hash 3600; RPUSH list b a b; SADD set x y; ZADD zset 1.5 a -inf b
        XADD jobs 1-1 n 1; XADD jobs 2-1 n 2; XADD jobs 3-1 n 3; XADD jobs 4-1 n 4; XGROUP CREATE jobs workers 0
        XREADGROUP GROUP workers ann COUNT 2 STREAMS jobs >; XREADGROUP GROUP workers bob COUNT 1 STREAMS jobs >
        FUNCTION LOAD "#!lua name=lib\nredis.register_function('one', function() return 1 end)"
        XACK jobs workers 1-1; XGROUP CREATE empty waiting $ MKSTREAM; SELECT 15; SET list other; SELECT 0"##;
    run_all(&mut synod, writes.split([';', '\n']).map(str::trim));
    for line in ["lease grant 1h --id l", "put leased 1 --lease l"] {
        cluster.synod(line.split(' ')).run().ok();
    }

    server.copy_from(&cluster).shows(0, "database 0: Redis has 261 keys\ndatabase 15: Redis has 1 keys\n");
    assert_same(&mut synod, &mut redis, &["FCALL one 0"]);
    let reads = r#"DBSIZE; GET many/249; GET "bytes\xff\x00"; GET bits; PFCOUNT visitors; PFADD visitors a; HLEN hash
        HMGET hash a b; LRANGE list 0 -1; TTL list; SORT set ALPHA; ZRANGE zset 0 -1 WITHSCORES; XRANGE jobs - +
        XPENDING jobs workers; XINFO GROUPS jobs; XREADGROUP GROUP workers ann STREAMS jobs 0
        XREADGROUP GROUP workers bob STREAMS jobs >; XINFO GROUPS empty; SELECT 15; GET list; DBSIZE; SELECT 0"#;
    assert_same(&mut synod, &mut redis, &Vec::from_iter(reads.split([';', '\n']).map(str::trim)));
    for key in ["brief", "hash", "leased"] {
        assert_expires_within_an_hour(&mut redis, key);
    }

    run_all(&mut synod, ["SET later 1"]);
    server.copy_from(&cluster).reports(2, "the Redis server has keys");
    assert_eq!(redis.talk("EXISTS later").trim(), ":0");
}

#[test]
#[ignore = "needs redis-server and redis-py: make test-clients"]
fn a_collection_that_is_too_large_for_dump_is_copied_in_parts_or_named() {
    let cluster = start_cluster(1, &["--redis-listen", REDIS_ADDRESS, "--redis-timeout", "30s"]);
    let server = Server::start();
    let mut synod = Redis::connect(cluster.redis_address(1));
    let mut redis = Redis::connect(server.address);
    // Only the list exceeds the 64 MiB of a reply. The other collections are small, and refused by Redis instead.
    run_all(&mut redis, [r#"ACL SETUSER default -restore "(+restore ~small)""#]);
    for number in 0..250 {
        let score = number.to_string();
        let text = format!("text {number}");
        let item = text.clone() + &" ".repeat(if number % 3 == 0 { 800 << 10 } else { 0 });
        let writes: [&[&str]; 5] = [
            &["RPUSH", "list", &item],
            &["SADD", "set", &text],
            &["HSET", "hash", &score, &text],
            &["ZADD", "zset", &score, &text],
            &["XADD", "stream", "*", "n", &text],
        ];
        synod.exchange(&writes.map(resp).concat());
    }
    run_all(&mut synod, ["EXPIRE list 3600", "SET small 1"]);
    assert!(synod.exchange("DUMP list\r\n").starts_with(b"-"));
    server.copy_from(&cluster).reports(1, "database 0: b'stream' is not copied");
    let reads = ["LLEN list", "LRANGE list 98 101", "SORT set ALPHA", "HLEN hash", "ZRANGE zset 0 -1 WITHSCORES"];
    assert_same(&mut synod, &mut redis, &reads);
    assert_same(&mut synod, &mut redis, &["HGET hash 249", "GET small", "TTL set"]);
    assert_expires_within_an_hour(&mut redis, "list");
}

#[test]
#[ignore = "needs redis-server and redis-py: make test-clients"]
fn eviction_fails_the_copy() {
    let cluster = start_cluster(1, &["--redis-listen", REDIS_ADDRESS]);
    let server = Server::start();
    let writes = (0..100).map(|number| format!("SETRANGE order:{number} 60000 x"));
    run_all(&mut Redis::connect(cluster.redis_address(1)), writes);
    run_all(&mut Redis::connect(server.address), ["CONFIG SET maxmemory 4mb maxmemory-policy allkeys-lru"]);
    server.copy_from(&cluster).reports(1, "Redis has evicted");
}

#[test]
#[ignore = "needs redis-server 7.2 and 8.8, and redis-py: make test-clients"]
fn field_ttls_are_never_dropped() {
    let cluster = start_cluster(1, &["--redis-listen", REDIS_ADDRESS]);
    let writes = ["HSETEX whole EX 3600 FIELDS 1 a 1", "HSET whole b 2", "COPY whole parts"];
    run_all(&mut Redis::connect(cluster.redis_address(1)), writes);
    Server::start().copy_from(&cluster).reports(1, "b'whole' is not copied");

    let server = Server::named_by("REDIS8_SERVER");
    let mut redis = Redis::connect(server.address);
    run_all(&mut redis, [r#"ACL SETUSER default -restore "(+restore ~whole)""#]);
    server.copy_from(&cluster).ok();
    for key in ["whole", "parts"] {
        let ttls = redis.exchange(&format!("HTTL {key} FIELDS 2 b a\r\n"));
        assert!(ttls.starts_with(b"*2\r\n:-1\r\n:3"), "{key}: {}", ttls.escape_ascii());
    }
}

#[test]
#[ignore = "needs redis-server and redis-py: make test-clients"]
fn libraries_are_copied_one_by_one() {
    let cluster = start_cluster(1, &["--redis-listen", REDIS_ADDRESS]);
    let server = Server::start();
    let mut redis = Redis::connect(server.address);
    let load = |name: &str, api: &str, result: u8| {
        format!(
            r##"FUNCTION LOAD "#!lua name={name}\n{api}.register_function('{name}', function() return {result} end)""##
        )
    };
    run_all(&mut redis, [load("billing", "redis", 1), load("same", "redis", 1), load("shop", "redis", 1)]);
    // Only Valkey and Synod have the name `server`.
    let saved = [load("limiter", "server", 2), load("same", "redis", 1), load("shop", "redis", 2)];
    run_all(&mut Redis::connect(cluster.redis_address(1)), saved);

    let errors = server.copy_from(&cluster).reports(1, "the library limiter is not copied").stderr;
    assert!(errors.contains("shop has replaced another version") && !errors.contains("same"), "{errors}");
    assert_eq!(["billing", "shop"].map(|name| redis.talk(&format!("FCALL {name} 0")).trim().to_owned()), [":1", ":2"]);
}
