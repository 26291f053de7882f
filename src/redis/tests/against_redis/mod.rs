//! Commands on collections have the same replies, keyspace events and results as on a real `redis-server`.
//!
//! This file compares with Redis 7.2, whose replies the older commands keep. [`redis8`] has the newer commands.

mod functions;
mod redis8;
mod requests;
mod sides;

use crate::table;
use crate::testing::Difference::{self, Write};
use crate::testing::{Comparison, End, Pair, Server, Value, unix_ms, words};
use fastrand::Rng;
use sides::{RESP3, Redis, Synod};
use std::collections::BTreeSet;

const REQUESTS: usize = 80;
/// What the recorded sequences of each family begin with, so that few of their answers are empty.
const DATA: [&str; requests::FAMILIES.len()] = [
    "HSET h1 a 1 b x c 2.5 ab 10",
    "SADD s1 a b c 1 2|SADD s2 b c d 2",
    "RPUSH l1 a b c a 2 b a d|RPUSH l2 b a c b",
    "ZADD z1 -1 a 1 b 1 c 2 d 3 1|ZADD z2 3 a 0 b 1.5 e 2 2|ZADD zl 0 a 0 ab 0 b 0 c 0 d",
    "XADD x1 1-1 a 1|XADD x1 2-1 b 2|XADD x1 3 c 3|XGROUP CREATE x1 g 0|XREADGROUP GROUP g ann COUNT 2 STREAMS x1 >",
    "RPUSH l1 b a 1 2|RPUSH l2 2 10 1|MSET w_a 3 w_1 -1|HSET o_2 f 5",
    "PFADD p1 a b 1|PFADD p2 b c",
];

struct Collections;

impl Comparison for Collections {
    type Synod = Synod;
    type Redis = Redis;
    const DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/against_redis");
    const DIFFERENCES: &[Difference] = &[
        // Keys have at least one byte.
        Write("*''*", "*", "-ERR a key must have*"),
        // Redis adds in binary and prints 17 digits. Synod adds exactly.
        Write("HINCRBYFLOAT *", "$\"????????????????*", "$*"),
        // Redis accepts numbers beyond the range of a double.
        Write("HINCRBYFLOAT *", "$\"????????????????*", "-ERR *"),
        Write("B* 1e999*", "-ERR timeout is out of range", "-ERR timeout is not a float or out of range"),
        // Since Redis 7.4, `+` stands for the last entry.
        Write("XREAD* +*", "-ERR Invalid stream ID*", "*"),
        // Synod names an option of later versions.
        Write("Z* AGGREGATE COUNT*", "-ERR syntax error", "-ERR syntax error: *"),
        // Redis reads an empty or negative cursor as a number.
        Write("?SCAN *", "*", "-ERR invalid cursor"),
        // Only in ZSCAN of a skip list, Redis 7.2 still writes scores with 17 digits.
        Write("ZSCAN *", "*9999999999*", "*"),
        Write("ZSCAN *", "*0000000000*", "*"),
    ];
    const SEQUENCES: u64 = 1_200;
    const ENDED_EARLY_MAX: u64 = 400;
    const CANDIDATES: u64 = 600;
    const RECORDED_REQUESTS: usize = 1_200;

    fn synod() -> Synod {
        Synod::new()
    }

    fn redis(server: &Server) -> Redis {
        Redis::new(server)
    }

    fn run(seed: u64, pair: &mut Pair<Self>) -> Result<(), End> {
        let rng = &mut Rng::with_seed(seed);
        let mut history = Vec::new();
        for line in hello(seed).into_iter().chain((0..REQUESTS).map(|_| requests::of_sequence(rng, seed))) {
            pair.synod.store.log.unix_ms = unix_ms();
            if !pair.synod.is_defined(&line, &history) {
                continue;
            }
            let [expected, found] = pair.ask(&[&line])?;
            if line.starts_with("SPOP") && found != expected {
                // Redis' set must lack the members that Synod popped, instead of those that Redis popped.
                for (command, members) in [("SADD", expected), ("SREM", found)] {
                    pair.redis
                        .call_quietly([vec![command.into(), words(&line)[1].clone()], members.strings()].concat());
                }
            }
            history.push(line);
        }
        compare_keys(pair, |synod, key| vec![synod.read_of(key)])
    }

    fn candidate(seed: u64) -> Vec<String> {
        let rng = &mut Rng::with_seed(seed);
        let mut synod = Synod::new();
        let mut lines = Vec::from_iter(hello(seed));
        let data = DATA[seed as usize % DATA.len()].split('|').map(String::from);
        for line in data.chain((0..REQUESTS).map(|_| requests::of_sequence(rng, seed))) {
            // The effects of these two are random or rounded.
            if !line.starts_with("SPOP") && !line.starts_with("HINCRBYFLOAT") && synod.is_defined(&line, &lines) {
                synod.call(&line);
                lines.push(line);
            }
        }
        lines.push("KEYS *".into());
        lines.extend(synod.keys().iter().map(|key| synod.read_of(key)));
        lines
    }

    /// Whether an exchange may change a key, or shows the result. Some writes to streams have no event.
    fn matters(request: &str, answer: &str) -> bool {
        let writes_stream = |spec: &crate::spec::Spec| spec.group() == "stream" && spec.is_write();
        let is_silent_write = !answer.starts_with('-') && table::find(&words(request)).is_ok_and(writes_stream);
        request == RESP3 || answer.contains(" | ") || is_silent_write || reads_all(request)
    }
}

/// Compares what a sequence has left, also after DUMP and RESTORE in both directions.
fn compare_keys<C: Comparison<Synod = Synod, Redis = Redis>>(
    pair: &mut Pair<C>,
    read_of: fn(&mut Synod, &str) -> Vec<String>,
) -> Result<(), End> {
    pair.ask(&["KEYS *"])?;
    for key in pair.synod.keys() {
        let reads = read_of(&mut pair.synod, &key);
        let reads = Vec::from_iter(reads.iter().map(String::as_str));
        pair.ask(&[&format!("TTL {key}")])?;
        pair.ask(&reads)?;
        // Each side replaces the key by the other's DUMP of it.
        let dump = words(&format!("DUMP {key}"));
        let restore = format!("RESTORE {key} 0");
        let request = |payload: Value| [words(&restore), payload.strings(), words("REPLACE")].concat();
        let [of_redis, of_synod] = [pair.redis.call_quietly(dump.clone()), pair.synod.store.call(dump)].map(request);
        let by_redis = pair.redis.call_quietly(of_synod);
        let by_synod = pair.synod.store.call(of_redis);
        pair.judge(&restore, "+OK +OK", &format!("{by_redis} {by_synod}"))?;
        pair.ask(&reads)?;
    }
    Ok(())
}

fn hello(seed: u64) -> Option<String> {
    (seed % 5 < 2).then(|| RESP3.into())
}

/// Whether `request` may be one of the reads at the end of a sequence, which show what its writes have left.
fn reads_all(request: &str) -> bool {
    let starts = ["KEYS ", "GET ", "HGETALL ", "SMEMBERS "];
    let ends = [" 0 -1", " 0 -1 WITHSCORES", " FULL COUNT 0"];
    starts.iter().any(|start| request.starts_with(start)) || ends.iter().any(|end| request.ends_with(end))
}

/// The commands on collections that none of these requests has: either those that [`redis8`] compares, or the others.
fn missing_commands(requests: impl IntoIterator<Item = String>, of_redis8: bool) -> Vec<&'static str> {
    let succeeded =
        BTreeSet::from_iter(requests.into_iter().flat_map(|line| table::find(&words(&line)).map(|spec| spec.name)));
    let groups = ["geo", "hash", "hyperloglog", "set", "list", "sorted-set", "stream"];
    let names = table::all()
        .filter(|spec| {
            groups.contains(&spec.group()) && (spec.group() == "geo" || spec.syntax.contains("FIELDS")) == of_redis8
        })
        .map(|spec| spec.name);
    names.filter(|name| !succeeded.contains(name) && !name.ends_with("|help")).collect()
}

#[test]
fn commands_on_collections_have_the_recorded_answers_of_a_real_server() {
    assert_eq!(missing_commands(Collections::check_recordings(1), false), [""; 0], "add them to cases.txt");
}

#[test]
#[ignore = "needs redis-server: make test-clients"]
fn a_real_server_gives_the_recorded_answers() {
    Collections::check_or_record(&Server::start(tempfile::tempdir().unwrap().path()));
}

#[test]
#[ignore = "needs redis-server: make test-clients"]
fn commands_on_collections_behave_as_on_a_real_server() {
    if let Some(successes) = Collections::compare_with(&Server::start(tempfile::tempdir().unwrap().path())) {
        assert_eq!(missing_commands(successes, false), [""; 0], "these commands never succeeded");
    }
}
