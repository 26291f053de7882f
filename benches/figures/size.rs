//! What grows with the data: memory beside Redis, and the CPU time of a command at ten times the size.

use crate::driver::{Driver, Row};
use crate::figure::Figures;
use crate::redis::{CPU, Servers, ask, info, redis_benchmark};
use crate::redis_server::connect;
use crate::settings::Settings;
use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;

/// What is stored, and the command that adds one. `#` stands for its number, in twelve digits as in `redis-benchmark`.
const ITEMS: [(&str, &str); 7] = [
    ("a string", "SET key:# 0123456789abcdef"),
    ("a hash of five fields", "HSET key:# name anna-maria city berlin age 31 plan pro seen 1700000000"),
    ("an element of a list", "RPUSH list item#"),
    ("a member of a set", "SADD set item#"),
    ("a field of a hash", "HSET hash item# 0123456789abcdef"),
    ("a member of a sorted set", "ZADD zset # item#"),
    ("an entry of a stream", "XADD stream * sensor item#"),
];
/// Commands that leave the number of keys and elements as it is.
const COMMANDS: [&str; 7] = [
    "GET key:__rand_int__",
    "SET key:__rand_int__ fedcba9876543210",
    "DBSIZE",
    "RANDOMKEY",
    "HSET hash item__rand_int__ fedcba9876543210",
    "ZINCRBY zset 1 item__rand_int__",
    "ZRANK zset item__rand_int__",
];

/// Adds the items with these numbers, out of order. `all` is their final count, which 7,919 must not divide.
fn fill(address: SocketAddr, command: &str, numbers: Range<usize>, all: usize) {
    let socket = connect(address);
    let commands = Vec::from_iter(numbers.map(|n| command.replace('#', &format!("{:012}", n * 7_919 % all))));
    for some in commands.chunks(1_000) {
        ask(&socket, &some.join("\n"));
    }
}

/// Measures what the second half of the items adds. The caches are small, so that the first half fills them.
pub(crate) fn memory(settings: &Settings, driver: &mut Driver) {
    let count = settings.keys_or(1_000_000);
    let flags = ["--cache-bytes", "1MiB", "--history-bytes", "0", "--snapshot-bytes", "1GiB"];
    for (name, command) in ITEMS {
        let mut servers = Servers::with_flags(settings, 1, None, &flags);
        let synod = servers.subjects[0].1;
        driver.row(1, &mut servers.subjects, (name, &[]), |&mut address| {
            let [before, after] = [0..count / 2, count / 2..count].map(|half| {
                fill(address, command, half, count);
                servers.cluster.rest(Duration::from_millis(500));
                info(address, "used_memory_rss")
            });
            let counted = if address == synod {
                servers.cluster.highest("quota_used_bytes")
            } else {
                f64::NAN
            };
            Figures::of("resident bytes", (after - before) * 2.0 / count as f64).and("quota", counted / count as f64)
        });
    }
}

/// Two single nodes, each with strings, a hash and a sorted set. One has ten times as many of each.
pub(crate) fn growth(settings: &Settings, driver: &mut Driver) {
    let mut nodes = [("large", 10), ("small", 1)].map(|(name, factor)| {
        let servers = Servers::of_nodes(settings, 1, None);
        let count = factor * settings.keys_or(100_000);
        for (_, command) in [ITEMS[0], ITEMS[4], ITEMS[5]] {
            fill(servers.subjects[0].1, command, 0..count, count);
        }
        (name, (servers, count))
    });
    let rows = COMMANDS.map(|load| Row { name: load.split(' ').take(1).collect(), load, targets: &[] });
    driver.rows(settings.rounds_or(5), &mut nodes, &rows, |(servers, count), command| {
        let shape = (4 * settings.requests, 16, *count);
        let words = Vec::from_iter(command.split(' '));
        Figures::of(CPU, redis_benchmark(settings, servers.subjects[0].1, shape, &words).get(CPU))
    });
}
