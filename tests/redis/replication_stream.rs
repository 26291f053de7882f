//! The replication stream of a real Redis 8.8, replayed as a sync tool does it: `make test-clients`.
//!
//! Redis rewrites many commands for its replicas, so the stream has forms that no application sends.
//!
//! The comparison tolerates these differences, and no others:
//! * the order of keys, set members, hash fields and libraries;
//! * expiry dates that are up to [`DATE_ERROR_MS`] apart;
//! * the bytes of a HyperLogLog, whose count must be equal;
//! * the idle times of pending entries and consumers.

use super::Redis;
use super::real_server::Server;
use crate::support::{TestCluster, connect, read_some, start_cluster};
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use synod_cluster::local::REDIS_ADDRESS;
use synod_redis::table;
use synod_redis::testing::{Value, unix_ms};

/// Each line changes something, and runs in both databases. `@` stands for a prefix, `^` for the other database, and `~`
/// for a Unix time in seconds.
const WRITES: &str = include_str!("replication_stream.txt");
/// The writes that concern all keys or all libraries. They come first.
const SETUP: [&str; 7] = [
    "SELECT 0 | SET lost 1 | SELECT 1 | SET lost 1 | FLUSHALL",
    "SELECT 0 | SET kept 1 | SELECT 1 | SET flushed 1 | FLUSHDB",
    r##"FUNCTION LOAD "#!lua name=flushed\nredis.register_function('flushed', function() end)" | FUNCTION FLUSH"##,
    r##"FUNCTION LOAD "#!lua name=deleted\nredis.register_function('deleted', function() end)""##,
    r##"FUNCTION LOAD "#!lua name=lib\nredis.register_function('bump', function(keys) redis.call('incr', keys[1]) end)""##,
    "FUNCTION DELETE deleted",
    r##"FUNCTION LOAD "#!lua name=restored\nredis.register_function('restored', function() end)""##,
];
const ROUNDS: usize = 8;
/// A change of leader extends TTLs, and a busy machine delays the answers. The TTLs in [`WRITES`] differ by far more.
const DATE_ERROR_MS: u64 = 120_000;

/// The replies to commands that are separated by ` | `, none of which may fail.
fn ask(redis: &mut Redis, lines: &str) -> Vec<Value> {
    let replies = values(&redis.exchange(&(lines.replace(" | ", "\r\n") + "\r\n")));
    assert!(!replies.iter().any(has_error), "{lines:.300}: {replies:?}");
    replies
}

fn values(mut bytes: &[u8]) -> Vec<Value> {
    let mut values = Vec::new();
    while let Some((value, length)) = Value::parse(bytes) {
        values.push(value);
        bytes = &bytes[length..];
    }
    values
}

fn has_error(reply: &Value) -> bool {
    matches!(reply, Value::Line(line) if line.starts_with('-')) || reply.items().iter().any(has_error)
}

fn texts(reply: &Value) -> Vec<String> {
    reply.strings().iter().map(|bytes| bytes.escape_ascii().to_string()).collect()
}

/// Connects as a replica, and skips the dump of the empty server.
fn follow(server: &Server) -> BufReader<TcpStream> {
    let mut replica = BufReader::new(connect(server.address));
    replica.get_mut().write_all(b"SYNC\r\n").unwrap();

    let mut head = String::new();
    while head.trim().is_empty() {
        assert!(replica.read_line(&mut head).unwrap() > 0, "Redis has closed the connection");
    }
    let length = head.trim().strip_prefix('$').unwrap_or_else(|| panic!("{head}"));
    replica.read_exact(&mut vec![0; length.parse().unwrap()]).unwrap();
    replica
}

/// Runs the commands, and checks that Redis passes something on to its replica.
fn write(redis: &mut Redis, lines: &str) {
    let replies = ask(redis, &format!("ROLE | {lines} | ROLE"));
    let offset = |role: &Value| role.items()[1].integer().unwrap();
    assert!(offset(&replies[0]) < offset(replies.last().unwrap()), "{lines} changes nothing");
}

fn write_everything(redis: &mut Redis) {
    for lines in SETUP {
        write(redis, lines);
    }
    let libraries = ask(redis, "FUNCTION DUMP")[0].strings().remove(0);
    let payload = String::from_iter(libraries.iter().map(|byte| format!("\\x{byte:02x}")));
    write(redis, &format!("FUNCTION DELETE restored | FUNCTION RESTORE \"{payload}\" REPLACE"));

    let tomorrow = (unix_ms() / 1_000 + 86_400).to_string();
    for round in 0..ROUNDS {
        for line in WRITES.lines() {
            for db in [0, 1] {
                let line = line.replace('@', &format!("{round}:{db}:")).replace('^', &(1 - db).to_string());
                write(redis, &format!("SELECT {db} | {}", line.replace('~', &tomorrow)));
            }
        }
    }
}

/// The write commands of Synod that Redis also has, and has never run.
fn unused_writes(redis: &mut Redis) -> Vec<&'static str> {
    let known = BTreeSet::from_iter(texts(&ask(redis, "COMMAND LIST")[0]));
    let used = texts(&ask(redis, "INFO commandstats")[0]).concat();
    let writes = table::all().filter(|spec| spec.is_write()).map(|spec| spec.name);
    writes.filter(|name| known.contains(*name) && !used.contains(&format!("cmdstat_{name}:"))).collect()
}

/// All that Redis has sent to its replica.
fn read_stream(redis: &mut Redis, mut replica: BufReader<TcpStream>) -> Vec<u8> {
    const LAST_WORD: &[u8] = b"end-of-stream\r\n";
    write(redis, "SET marker end-of-stream");

    let mut stream = Vec::new();
    while !stream.ends_with(LAST_WORD) {
        assert!(replica.read_until(b'\n', &mut stream).unwrap() > 0, "Redis has closed the connection");
    }
    stream
}

/// Sends the stream through one connection to `follower`. The leader dies as soon as the first replies have arrived, and the
/// second half is sent only then. Returns the replies.
fn replay(cluster: &mut TestCluster, follower: u16, leader: u16, stream: &[u8]) -> Vec<Value> {
    let mut target = Redis::connect(cluster.redis_address(follower));
    let (first_half, second_half) = stream.split_at(stream.len() / 2);
    target.0.write_all(first_half).unwrap();

    let mut replies = vec![0; 1];
    assert_eq!(read_some(&mut target.0, &mut replies).unwrap(), 1);
    cluster.kill_node(leader);

    target.0.write_all(second_half).unwrap();
    replies.extend(target.exchange(""));
    values(&replies)
}

/// What the comparison sees of one key.
#[derive(Debug, Default)]
struct Key {
    content: Vec<String>,
    /// When the key expires, and each field of a hash. -1: never.
    dates_ms: Vec<i64>,
}

fn read_key(redis: &mut Redis, name: &str) -> Key {
    let head = ask(redis, &format!("TYPE {name} | PEXPIRETIME {name}"));
    let kind = head[0].to_string();
    let mut key = Key { content: vec![kind.clone()], dates_ms: vec![head[1].integer().unwrap()] };

    let mut one = |line: String| ask(redis, &line).remove(0);
    match &kind[1..] {
        "string" if name.contains("hll-") => key.content.push(one(format!("PFCOUNT {name}")).to_string()),
        "string" => key.content.push(one(format!("GET {name}")).to_string()),
        "list" => key.content.push(one(format!("LRANGE {name} 0 -1")).to_string()),
        "set" => key.content.extend(BTreeSet::from_iter(texts(&one(format!("SMEMBERS {name}"))))),
        "zset" => key.content.push(one(format!("ZRANGE {name} 0 -1 WITHSCORES")).to_string()),
        "hash" => {
            let fields = Vec::from_iter(BTreeSet::from_iter(texts(&one(format!("HKEYS {name}")))));
            let names = fields.join(" ");
            let dates = one(format!("HPEXPIRETIME {name} FIELDS {} {names}", fields.len()));
            key.dates_ms.extend(dates.items().iter().map(|date| date.integer().unwrap()));
            key.content.extend([one(format!("HMGET {name} {names}")).to_string(), names]);
        }
        "stream" => key.content.extend(read_stream_key(redis, name)),
        other => panic!("{name} is a {other}"),
    }
    key
}

/// The entries and counters of a stream, and its groups with their consumers and pending entries.
fn read_stream_key(redis: &mut Redis, name: &str) -> Vec<String> {
    let replies = ask(redis, &format!("XRANGE {name} - + | XINFO STREAM {name} | XINFO GROUPS {name}"));
    let counters = ["length", "last-generated-id", "max-deleted-entry-id", "entries-added"];
    let mut content = vec![replies[0].to_string(), facts(&replies[1], &counters), replies[2].to_string()];

    for group in replies[2].items() {
        let group = &texts(group)[1];
        let replies = ask(redis, &format!("XINFO CONSUMERS {name} {group} | XPENDING {name} {group} - + 100"));
        content.extend(replies[0].items().iter().map(|consumer| facts(consumer, &["name", "pending"])));
        for entry in replies[1].items() {
            let [id, consumer, _idle_ms, deliveries] = entry.items() else { panic!("{entry}") };
            content.push(format!("{id} {consumer} {deliveries}"));
        }
    }
    content
}

/// The values of these names in a list of names and values.
fn facts(reply: &Value, names: &[&str]) -> String {
    let fact = |name: &&str| reply.items().chunks(2).find(|pair| texts(&pair[0]) == [*name]).unwrap()[1].to_string();
    Vec::from_iter(names.iter().map(fact)).join(" ")
}

fn are_dates_close(one: &[i64], other: &[i64]) -> bool {
    one.len() == other.len() && one.iter().zip(other).all(|(one, other)| one.abs_diff(*other) <= DATE_ERROR_MS)
}

fn assert_same_keys(redis: &mut Redis, synod: &mut Redis, db: u8) {
    let list = |side: &mut Redis| BTreeSet::from_iter(texts(&ask(side, &format!("SELECT {db} | KEYS *"))[1]));
    let names = list(redis);
    assert!(names.len() > 50 * ROUNDS, "Redis has only {} keys in database {db}", names.len());
    assert_eq!(Vec::from_iter(names.symmetric_difference(&list(synod))), [""; 0], "keys of one side in database {db}");

    for name in &names {
        let expected = read_key(redis, name);
        let found = read_key(synod, name);
        assert_eq!(found.content, expected.content, "{name}");
        assert!(are_dates_close(&found.dates_ms, &expected.dates_ms), "{name}: {found:?} instead of {expected:?}");
    }
}

#[test]
#[ignore = "needs redis-server 8.8: make test-clients"]
fn replayed_stream_gives_equal_data_across_a_failover() {
    let server = Server::named_by("REDIS8_SERVER");
    let mut redis = Redis::connect(server.address);
    let replica = follow(&server);
    write_everything(&mut redis);
    assert_eq!(unused_writes(&mut redis), [""; 0], "add these to replication_stream.txt");
    let stream = read_stream(&mut redis, replica);

    let mut cluster = start_cluster(3, &["--redis-listen", REDIS_ADDRESS, "--redis-timeout", "35s"]);
    let leader = cluster.wait_for_leader();
    let follower = leader % 3 + 1;
    let replies = replay(&mut cluster, follower, leader, &stream);
    let commands = values(&stream);
    assert_eq!(replies.len(), commands.len());
    for (command, reply) in commands.iter().zip(&replies) {
        assert!(!has_error(reply), "{command}: {reply}");
    }

    // The stream changes the database thousands of times, also within transactions.
    let slots = cluster.status(follower).unwrap()["applied"].as_u64().unwrap();
    assert!(slots < commands.len() as u64 / 50, "{slots} slots for {} commands", commands.len());

    let mut synod = Redis::connect(cluster.redis_address(follower));
    for db in [0, 1] {
        assert_same_keys(&mut redis, &mut synod, db);
    }
    let libraries = |side: &mut Redis| BTreeSet::from_iter(texts(&ask(side, "FUNCTION LIST WITHCODE")[0]));
    assert_eq!(libraries(&mut synod), libraries(&mut redis));
}
