//! The same comparison without a server: chosen cases and a selection of the random sequences, with recorded answers.
//!
//! An answer is the reply, followed by the keyspace events.

use super::sides::{Redis, Synod, unix_ms};
use super::{REQUESTS, missing_commands, protocol_of, replies, requests};
use crate::reply::Protocol;
use crate::table;
use crate::testing::{Recording, Server, Value, selection, words};
use fastrand::Rng;
use std::path::Path;

const CANDIDATES: u64 = 600;
const RECORDED_REQUESTS: usize = 1_200;
/// The first request of a section in RESP3.
const RESP3: &str = "HELLO 3";
/// What the sequences of each family begin with, so that few of their answers are empty.
const DATA: [&str; requests::FAMILIES.len()] = [
    "HSET h1 a 1 b x c 2.5 ab 10",
    "SADD s1 a b c 1 2|SADD s2 b c d 2",
    "RPUSH l1 a b c a 2 b a d|RPUSH l2 b a c b",
    "ZADD z1 -1 a 1 b 1 c 2 d 3 1|ZADD z2 3 a 0 b 1.5 e 2 2|ZADD zl 0 a 0 ab 0 b 0 c 0 d",
    "XADD x1 1-1 a 1|XADD x1 2-1 b 2|XADD x1 3 c 3|XGROUP CREATE x1 g 0|XREADGROUP GROUP g ann COUNT 2 STREAMS x1 >",
    "RPUSH l1 b a 1 2|RPUSH l2 2 10 1|MSET w_a 3 w_1 -1|HSET o_2 f 5",
    "PFADD p1 a b 1|PFADD p2 b c",
];

fn recordings() -> [Recording; 2] {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/against_redis");
    ["cases.txt", "random.txt"].map(|name| Recording::open(directory.join(name)))
}

/// Answers a section at the side that `open` makes. `call` returns a reply, its events and the side's Unix time.
fn answers<S>(
    requests: &[&str],
    open: impl FnOnce(Protocol) -> S,
    call: impl Fn(&mut S, &str) -> (Value, Vec<String>, u64),
) -> Vec<String> {
    let mut side = open(match requests.first() {
        Some(&RESP3) => Protocol::Resp3,
        _ => Protocol::Resp2,
    });
    let answer = |line: &&str| {
        if *line == RESP3 {
            return "RESP3".into();
        }
        let (reply, events, unix_ms) = call(&mut side, line);
        let reply = replies::canonical(line, &reply, unix_ms).to_string();
        [vec![reply], events].concat().join(" | ")
    };
    requests.iter().map(answer).collect()
}

fn synod(requests: &[&str]) -> Vec<String> {
    answers(requests, Synod::new, |synod, line| {
        let (reply, events) = synod.call(line);
        (reply, events, synod.store.log.unix_ms)
    })
}

/// The requests of a random sequence, without those whose effects are random or rounded.
fn sequence(seed: u64) -> Vec<String> {
    let (rng, mut synod) = (&mut Rng::with_seed(seed), Synod::new(protocol_of(seed)));
    let mut lines = Vec::from_iter((protocol_of(seed) == Protocol::Resp3).then(|| RESP3.to_string()));
    let data = DATA[seed as usize % DATA.len()].split('|').map(String::from);
    for line in data.chain((0..REQUESTS).map(|_| requests::of_sequence(rng, seed))) {
        if !line.starts_with("SPOP") && !line.starts_with("HINCRBYFLOAT") && synod.is_defined(&line, &lines) {
            synod.call(&line);
            lines.push(line);
        }
    }
    lines.push("KEYS *".into());
    lines.extend(synod.keys().iter().map(|key| synod.read_of(key)));
    lines
}

/// Whether `request` may be one of the reads at the end of a sequence, which show what its writes have left.
fn reads_all(request: &str) -> bool {
    let starts = ["KEYS ", "GET ", "HGETALL ", "SMEMBERS "];
    let ends = [" 0 -1", " 0 -1 WITHSCORES", " FULL COUNT 0"];
    starts.iter().any(|start| request.starts_with(start)) || ends.iter().any(|end| request.ends_with(end))
}

/// Whether an exchange may change a key, or shows the result. Some writes to streams have no event.
fn matters(request: &str, answer: &str) -> bool {
    let writes_stream = |spec: &crate::spec::Spec| spec.group() == "stream" && spec.is_write();
    let is_silent_write = !answer.starts_with('-') && table::find(&words(request)).is_ok_and(writes_stream);
    request == RESP3 || answer.contains(" | ") || is_silent_write || reads_all(request)
}

#[test]
fn commands_on_collections_have_the_recorded_answers_of_a_real_server() {
    let recordings = recordings();
    recordings.iter().for_each(|recording| recording.check("Synod", &synod));
    let successes = recordings.iter().flat_map(Recording::successes);
    let succeeded = successes.map(|line| table::find(&words(line)).unwrap().name);
    assert_eq!(missing_commands(&succeeded.collect()), [""; 0], "add them to cases.txt");
}

#[test]
#[ignore = "needs redis-server: make test-clients"]
fn a_real_server_gives_the_recorded_answers() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path());
    let redis = |requests: &[&str]| {
        let call = |redis: &mut Redis, line: &str| {
            let (reply, events) = redis.call(line);
            (reply, events, unix_ms())
        };
        answers(requests, |protocol| Redis::new(&server, protocol), call)
    };
    let [cases, random] = recordings();
    cases.check_or_record(&redis, str::to_string);
    random.check_or_record(&redis, |_| {
        let sequences = Vec::from_iter((0..CANDIDATES).map(sequence));
        selection(&sequences, (&synod, &redis), matters, RECORDED_REQUESTS)
    });
}
