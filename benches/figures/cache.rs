//! `--evict`: the hit rate beside Redis' `allkeys-lru`, and the write rate beside a cluster that has space for everything.

use crate::driver::Bound::{AtLeast, AtMost};
use crate::driver::{Driver, Row};
use crate::figure::Figures;
use crate::redis::{Servers, ask, info, redis_benchmark};
use crate::redis_server::connect;
use crate::settings::Settings;
use crate::support::now;
use std::net::SocketAddr;
use std::time::Duration;

const HITS: &str = "hits, %";
const VALUE_BYTES: usize = 1_000;
/// What the quota counts for a key with such a value.
const KEY_USAGE: usize = VALUE_BYTES + 170;
/// The keys that the application reads before it writes those that were missing.
const READS_AT_ONCE: usize = 50;
/// So many keys that `redis-benchmark` hardly ever writes one twice.
const DISTINCT_KEYS: usize = 1_000_000_000;

pub(crate) fn cache(settings: &Settings, driver: &mut Driver) {
    hit_rates(settings, driver);
    write_rates(settings, driver);
}

/// Both stores have space for a tenth of the keys, and get the same reads at the same time.
fn hit_rates(settings: &Settings, driver: &mut Driver) {
    let keys = settings.keys_or(50_000);
    let quota = (keys / 10 * KEY_USAGE * 4 / 3).to_string();
    for exponent in [0.8, 1.0] {
        let servers = Servers::with_flags(settings, 3, None, &["--evict", "key:", "--quota", &quota]);
        let [synod, redis] = [0, 1].map(|index| servers.subjects[index].1);
        limit_redis(redis, keys / 10);
        let reads = zipf(keys, exponent, 3 * keys);
        let span = settings.span_or(25.0);
        let [own, other] = std::thread::scope(|scope| {
            let reads = &reads;
            let threads = [synod, redis].map(|address| scope.spawn(move || hit_percent(address, reads, span)));
            threads.map(|thread| thread.join().expect("no command fails"))
        });
        let name = format!("Zipf {exponent:.1}");
        driver.row(1, &mut [("Synod", (own, synod)), ("Redis", (other, redis))], (&name, &[]), |(hits, address)| {
            Figures::of(HITS, *hits).and("keys held", key_count(*address))
        });
        driver.check(format!("{name}: points below Redis' hit rate"), other - own, AtMost(5.0));
    }
}

/// Gives Redis the memory that it needs for this many keys.
fn limit_redis(address: SocketAddr, keys: usize) {
    let socket = connect(address);
    ask(&socket, "CONFIG SET appendonly no");
    for key in 0..keys {
        ask(&socket, &set(key));
    }
    let bytes = info(address, "used_memory");
    ask(&socket, &format!("FLUSHALL\nCONFIG SET maxmemory {bytes} maxmemory-policy allkeys-lru"));
}

/// Draws `count` ranks below `keys`.
fn zipf(keys: usize, exponent: f64, count: usize) -> Vec<usize> {
    let mut total = 0.0;
    let sums = Vec::from_iter((1..=keys).map(|rank| {
        total += (rank as f64).powf(-exponent);
        total
    }));
    let mut random = fastrand::Rng::with_seed(1);
    (0..count).map(|_| random.f64() * total).map(|drawn| sums.partition_point(|sum| *sum < drawn)).collect()
}

/// Reads the keys, and writes each one that is missing. The first third warms the cache. The reads are spread over `span`,
/// because the clock of Redis' LRU counts whole seconds: at full speed, it would evict at random.
fn hit_percent(address: SocketAddr, reads: &[usize], span: Duration) -> f64 {
    let socket = connect(address);
    let began = now();
    let mut hits = Vec::new();
    for keys in reads.chunks(READS_AT_ONCE) {
        let due = began + span.mul_f64(hits.len() as f64 / reads.len() as f64);
        std::thread::sleep(due.saturating_duration_since(now()));
        let replies = ask(&socket, &String::from_iter(keys.iter().map(|key| format!("GET key:{key}\n"))));
        let mut writes = String::new();
        for (key, length) in keys.iter().zip(replies.lines().filter(|line| line.starts_with('$'))) {
            hits.push(length != "$-1");
            writes.extend((length == "$-1").then(|| set(*key)));
        }
        ask(&socket, &writes);
    }
    let warm = &hits[hits.len() / 3..];
    100.0 * warm.iter().filter(|is_hit| **is_hit).count() as f64 / warm.len() as f64
}

fn set(key: usize) -> String {
    format!("SET key:{key} {}\n", "x".repeat(VALUE_BYTES))
}

fn key_count(address: SocketAddr) -> f64 {
    let reply = ask(&connect(address), "DBSIZE");
    reply.lines().find_map(|line| line.strip_prefix(':')?.parse().ok()).expect("the reply is a number")
}

/// Every write adds a key, so a full cache evicts one for each.
fn write_rates(settings: &Settings, driver: &mut Driver) {
    let requests = settings.requests;
    let quota = (2 * requests * (settings.size_or(256) + 80)).to_string();
    let write = |address, requests, pipeline| {
        redis_benchmark(settings, address, (requests, pipeline, DISTINCT_KEYS), &["-t", "SET"])
    };
    let start = |flags: &[&str]| Servers::with_flags(settings, 3, settings.older_synodd(), flags);
    let evicting = start(&["--evict", "key:", "--quota", &quota]);
    let usual = start(&[]);
    let mut subjects = vec![("evicting", evicting.subjects[0].1), ("usual", usual.subjects[0].1)];
    if settings.older_synodd().is_some() {
        subjects.extend([("older, evicting", evicting.subjects[2].1), ("older, usual", usual.subjects[2].1)]);
    }
    for (_, address) in &subjects {
        write(*address, 2 * requests, 16);
    }
    let rows = [(requests, 1), (2 * requests, 16)].map(|load| Row {
        name: format!("SET, in flight: {}", load.1),
        load,
        targets: &[("usual", AtLeast(0.7))],
    });
    driver.rows(settings.rounds_or(5), &mut subjects, &rows, |&mut address, &(requests, pipeline)| {
        let evicted = || info(address, "evicted_keys");
        let before = evicted();
        write(address, requests, pipeline).and("evictions per write", (evicted() - before) / requests as f64)
    });
}
