//! The same comparison without a server: chosen cases and a selection of the random sequences, with recorded answers.

use super::{Client, Store, ask_session, replies, requests, unix_ms};
use fastrand::Rng;
use std::path::Path;
use synod_redis::reply::{Protocol, Reply};
use synod_redis::testing::{Recording, Server, Value, quoted_words, selection};

const CANDIDATES: u64 = 1_500;
const REQUESTS: usize = 40;
const RECORDED_REQUESTS: usize = 800;
/// A TTL above this many seconds comes from a fixed date.
const FAR_SECONDS: i64 = 1_000_000;

fn recordings() -> [Recording; 2] {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("redis/session/tests/against_redis");
    ["cases.txt", "random.txt"].map(|name| Recording::open(directory.join(name)))
}

fn encode(requests: &[&str]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for request in requests {
        Reply::Array(quoted_words(request).into_iter().map(Reply::Bulk).collect()).write(Protocol::Resp2, &mut bytes);
    }
    bytes
}

/// The replies of a section as text, without what depends on the server or on its clock, which shows `unix_ms`.
fn answers(requests: &[&str], replies: Vec<Value>, unix_ms: u64) -> Vec<String> {
    let mut queued = Vec::new();
    let answer = |(request, mut reply): (&&str, Value)| {
        let name = request.split(' ').next().unwrap_or_default().to_uppercase();
        match (&*name, &mut reply) {
            (_, Value::Line(line)) if line == "+QUEUED" => queued.push(name),
            ("MULTI", Value::Line(line)) if line == "+OK" => queued.clear(),
            ("EXEC", Value::Many(_, items)) => {
                (queued.iter().zip(items)).for_each(|(name, item)| make_canonical(name, item, unix_ms));
            }
            (name, reply) => make_canonical(name, reply, unix_ms),
        }
        reply.to_string()
    };
    requests.iter().zip(replies).map(answer).collect()
}

fn make_canonical(name: &str, reply: &mut Value, unix_ms: u64) {
    let unit = if name.starts_with('P') { 1_000 } else { 1 };
    // The requests use TTLs of at most 5 s, and multiples of 10 s.
    let about = |seconds: i64| Value::Line(format!("in about {} s", (seconds + 3) / 10 * 10));
    let now = unix_ms as i64 / 1_000;
    match (name, reply.integer().filter(|time| *time >= 0).map(|time| time / unit)) {
        ("TTL" | "PTTL", Some(FAR_SECONDS..)) => *reply = Value::Line("in years".into()),
        ("TTL" | "PTTL", Some(seconds)) => *reply = about(seconds),
        ("EXPIRETIME" | "PEXPIRETIME", Some(time)) if time < now + FAR_SECONDS => *reply = about(time - now),
        ("KEYS" | "SCAN" | "CONFIG", _) => *reply = replies::sorted(reply),
        ("HELLO", _) => {
            if let Value::Many(_, fields) = reply {
                fields.clear();
            }
        }
        _ => {}
    }
}

/// The answers of a session that gets the requests in pipelines of this length.
fn synod(requests: &[&str], pipeline: usize) -> Vec<String> {
    let (mut store, mut client) = (Store::new(), Client::new());
    let ask = |requests: &[&str]| ask_session(&mut client, &mut store, &encode(requests), requests.len());
    let replies = requests.chunks(pipeline).flat_map(ask).collect();
    answers(requests, replies, store.log.unix_ms)
}

/// The requests of a random sequence, and then reads of its keys.
fn sequence(seed: u64) -> Vec<String> {
    let rng = &mut Rng::with_seed(seed);
    let first = seed.is_multiple_of(3).then(|| "HELLO 3".to_string());
    let random = (0..REQUESTS).map(|_| requests::command(rng).to_string());
    // Whether the same TTL is greater the second time depends on the server's speed.
    let random = random.filter(|line| !(line.contains("EXPIRE ") && line.contains(" gt")));
    let data = "MSET a hello b 10 c ohmytext".to_string();
    first.into_iter().chain([data]).chain(random).chain(["MGET a b c d".into()]).collect()
}

#[test]
fn a_session_has_the_recorded_answers_of_a_real_server() {
    for recording in recordings() {
        recording.check("Synod", &|requests| synod(requests, 1));
        recording.check("Synod, in a pipeline", &|requests| synod(requests, usize::MAX));
    }
}

#[test]
#[ignore = "needs redis-server: make test-clients"]
fn a_real_server_gives_the_recorded_answers() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path());
    let redis = |requests: &[&str]| {
        let mut connection = server.connect();
        connection.ask(b"FLUSHALL\r\nSCRIPT FLUSH\r\n", 2);
        let replies = connection.ask(&encode(requests), requests.len());
        answers(requests, replies, unix_ms())
    };
    let [cases, random] = recordings();
    cases.check_or_record(&redis, str::to_string);
    random.check_or_record(&redis, |_| {
        let sequences = Vec::from_iter((0..CANDIDATES).map(sequence));
        selection(&sequences, (&|requests| synod(requests, 1), &redis), |_, _| true, RECORDED_REQUESTS)
    });
}
