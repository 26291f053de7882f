//! A session gives the same replies as a real Redis server, to single commands and to pipelines.
//!
//! `make test-clients` sends random commands, including malformed ones, to both. `SEED=n` repeats a sequence.
//! `differences` lists the intended differences, and `newer.rs` the replies to newer commands.

mod command_list;
mod differences;
mod requests;

use super::{Client, Store};
use crate::command::table::POINTER;
use fastrand::Rng;
use std::time::Duration;
use synod_redis::testing::{Comparison, Connection, Difference, End, Pair, Server, Side, Value, pipeline, unix_ms};

/// Pipelines of one sequence, and most commands of a pipeline.
const PIPELINES: usize = 8;
const PIPELINE_MAX: usize = 5;
/// Every so many sequences wait once until short TTLs are over.
const SLEEP_EVERY: u64 = 750;
const SLEEP: Duration = Duration::from_millis(2_100);

struct Session {
    store: Store,
    client: Client,
}

impl Session {
    /// The output, without what Synod adds to Redis' error for an unknown command.
    fn send(&mut self, bytes: &[u8]) -> Vec<u8> {
        let mut out = self.client.send(&mut self.store, bytes);
        let starts: Vec<usize> = (0..out.len()).filter(|at| out[*at] == b'(').collect();
        for at in starts.into_iter().rev() {
            if out[at..].starts_with(POINTER.as_bytes()) {
                out.drain(at..at + POINTER.len());
            }
        }
        out
    }
}

impl Side for Session {
    fn ask(&mut self, requests: &[&str]) -> Vec<(Value, Vec<String>)> {
        let out = self.send(&pipeline(requests));
        let mut replies = Vec::new();
        let mut read = 0;
        while let Some((reply, length)) = Value::parse(&out[read..]) {
            replies.push((reply, Vec::new()));
            read += length;
        }
        assert_eq!((replies.len(), read), (requests.len(), out.len()), "one reply for each command");
        replies
    }

    fn unix_ms(&self) -> u64 {
        self.store.log.unix_ms
    }
}

impl Comparison for Session {
    type Synod = Session;
    type Redis = Connection;
    const DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/session/tests/against_redis");
    const DIFFERENCES: &[Difference] = differences::DIFFERENCES;
    const SEQUENCES: u64 = 6_000;
    const ENDED_EARLY_MAX: u64 = 3_000;
    const CANDIDATES: u64 = 1_500;
    const RECORDED_REQUESTS: usize = 800;

    fn synod() -> Session {
        Session { store: Store::new(), client: Client::new() }
    }

    fn redis(server: &Server) -> Connection {
        let mut connection = server.connect();
        connection.ask(&["FLUSHALL", "SCRIPT FLUSH"]);
        connection
    }

    fn run(seed: u64, pair: &mut Pair<Self>) -> Result<(), End> {
        let rng = &mut Rng::with_seed(seed);
        pair.synod.store.log.unix_ms = unix_ms();
        if seed.is_multiple_of(3) {
            pair.ask(&["HELLO 3"])?;
        }
        for number in 0..PIPELINES {
            if seed % SLEEP_EVERY == 1 && number == PIPELINES - 2 {
                std::thread::sleep(SLEEP);
                pair.synod.store.sleep(SLEEP.as_millis() as u64);
            }
            let requests = Vec::from_iter((0..rng.usize(1..=PIPELINE_MAX)).map(|_| requests::command(rng)));
            pair.ask(&Vec::from_iter(requests.iter().map(String::as_str)))?;
        }
        let bytes = requests::garbage(rng);
        let expected = pair.redis.end(&bytes);
        let found = pair.synod.send(&bytes);
        let [bytes, expected, found] = [bytes, expected, found].map(|bytes| bytes.escape_ascii().to_string());
        pair.judge(&bytes, &expected, &found)
    }

    fn candidate(seed: u64) -> Vec<String> {
        let rng = &mut Rng::with_seed(seed);
        let first = seed.is_multiple_of(3).then(|| "HELLO 3".to_string());
        let random = (0..PIPELINES * PIPELINE_MAX).map(|_| requests::command(rng));
        // Whether the same TTL is greater the second time depends on the server's speed.
        let random = random.filter(|line| !(line.contains("EXPIRE ") && line.contains(" gt")));
        let data = "MSET a hello b 10 c ohmytext".to_string();
        first.into_iter().chain([data]).chain(random).chain(["MGET a b c d".into()]).collect()
    }
}

#[test]
fn a_session_has_the_recorded_answers_of_a_real_server() {
    Session::check_recordings(1);
    Session::check_recordings(1_000);
}

#[test]
#[ignore = "needs redis-server: make test-clients"]
fn a_real_server_gives_the_recorded_answers() {
    Session::check_or_record(&Server::start(tempfile::tempdir().unwrap().path()));
}

#[test]
#[ignore = "needs redis-server: make test-clients"]
fn random_commands_have_the_replies_of_a_real_server() {
    Session::compare_with(&Server::start(tempfile::tempdir().unwrap().path()));
}
