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
    for _ in 0..REQUESTS {
        let line = requests::of_sequence(rng, seed);
        if !line.starts_with("SPOP") && !line.starts_with("HINCRBYFLOAT") && synod.is_defined(&line, &lines) {
            synod.call(&line);
            lines.push(line);
        }
    }
    lines.push("KEYS *".into());
    lines.extend(synod.keys().iter().map(|key| synod.read_of(key)));
    lines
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
        selection(&sequences, (&synod, &redis), RECORDED_REQUESTS)
    });
}
