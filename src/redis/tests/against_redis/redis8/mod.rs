//! The comparison with Redis 8.8: field TTLs, geospatial indexes, and the options that came after Redis 7.2.

mod requests;

use super::sides::{Redis, Synod};
use super::{Collections, REQUESTS, compare_keys, hello, missing_commands};
use crate::testing::Difference::{self, Read, Write};
use crate::testing::{Comparison, End, Pair, Server, unix_ms};
use fastrand::Rng;

struct Redis8;

impl Comparison for Redis8 {
    type Synod = Synod;
    type Redis = Redis;
    const DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/against_redis/redis8");
    const DIFFERENCES: &[Difference] = &[
        // Keys have at least one byte.
        Write("*''*", "*", "-ERR a key must have*"),
        // The older commands keep the error texts of Redis 7.2.
        Read("XREAD *", "-ERR Unbalanced*", "-ERR Unbalanced*"),
        // Synod rounds a date to the nearest second, and Redis rounds it up.
        Read("HEXPIRETIME *", "*:4102444801 *", "*:4102444800 *"),
    ];
    const SEQUENCES: u64 = 500;
    const ENDED_EARLY_MAX: u64 = 60;
    const CANDIDATES: u64 = 200;
    const RECORDED_REQUESTS: usize = 600;

    fn synod() -> Synod {
        Synod::new()
    }

    fn redis(server: &Server) -> Redis {
        Redis::new(server)
    }

    fn run(seed: u64, pair: &mut Pair<Self>) -> Result<(), End> {
        pair.synod.store.log.unix_ms = unix_ms();
        for line in sequence(seed) {
            pair.ask(&[&line])?;
        }
        compare_keys(pair, reads_of)
    }

    fn candidate(seed: u64) -> Vec<String> {
        let mut synod = Synod::new();
        let mut lines = sequence(seed);
        for line in &lines {
            synod.call(line);
        }
        lines.push("KEYS *".into());
        lines.extend(synod.keys().iter().flat_map(|key| reads_of(&mut synod, key)));
        lines
    }

    fn matters(request: &str, answer: &str) -> bool {
        Collections::matters(request, answer) || request.ends_with(ALL_FIELDS)
    }
}

const ALL_FIELDS: &str = "FIELDS 7 a b c d 1 '' é";

fn sequence(seed: u64) -> Vec<String> {
    let rng = &mut Rng::with_seed(seed);
    let mut lines = Vec::from_iter(hello(seed));
    for line in (0..REQUESTS).map(|_| requests::of_sequence(rng, seed)) {
        if is_defined(&line, &lines) {
            lines.push(line);
        }
    }
    lines
}

/// Whether Redis defines the reply to this request, after those in `history`, however fast they run.
fn is_defined(line: &str, history: &[String]) -> bool {
    let words = Vec::from_iter(line.split(' '));
    let has = |word: &str| words.contains(&word);
    match words[..] {
        ["HEXPIRE" | "HPEXPIRE" | "EXPIRE", _, "1" | "2", ..] => false,
        ["HEXPIRE" | "HPEXPIRE", _, ttl, ..] if has("GT") || has("LT") => {
            ttl == "0" || !history.iter().any(|earlier| earlier.contains(ttl))
        }
        ["HSETEX" | "HGETEX", ..] => !words.windows(2).any(|pair| matches!(pair, ["EX" | "PX", "1" | "2"])),
        ["SCAN", cursor, ..] | ["HSCAN", _, cursor, ..] => cursor == "0" && line.ends_with(" COUNT 100"),
        // Distances make no sense as positions, and many of them would be in one cell.
        _ if has("STOREDIST") && !has("distances") => false,
        _ => !has("ANY") || !has("COUNT") || line.contains("COUNT 100"),
    }
}

/// The requests that read all of a key.
fn reads_of(synod: &mut Synod, key: &str) -> Vec<String> {
    match synod.read_of(key) {
        read if read.starts_with("HGETALL") => vec![read, format!("HPEXPIRETIME {key} {ALL_FIELDS}")],
        read if read.starts_with("XINFO") => vec![format!("XRANGE {key} - +")], // XINFO has more fields since 8.6
        read => vec![read],
    }
}

#[test]
fn commands_have_the_recorded_answers() {
    assert_eq!(missing_commands(Redis8::check_recordings(1), true), [""; 0], "add them to cases.txt");
}

#[test]
#[ignore = "needs redis-server 8.8: make test-clients"]
fn a_real_server_gives_the_recorded_answers() {
    Redis8::check_or_record(&Server::start_redis8(tempfile::tempdir().unwrap().path()));
}

#[test]
#[ignore = "needs redis-server 8.8: make test-clients"]
fn commands_behave_as_on_a_real_server() {
    if let Some(successes) = Redis8::compare_with(&Server::start_redis8(tempfile::tempdir().unwrap().path())) {
        assert_eq!(missing_commands(successes, true), [""; 0], "these commands never succeeded");
    }
}
