//! Random commands get the same replies from a session and from a real redis-server, which also runs here.
//!
//! A sequence runs on one connection: pipelines of some commands, and at last, often, bytes that are no requests. Each
//! reply must be the same, unless [`differences`] has a row for it. Redis and the store then no longer have the same keys,
//! so the sequence ends. [`requests`] makes the commands, and `replies` compares the answers.
//!
//! `SEED=n` runs only the sequence with this seed. `recorded` needs no server.

mod differences;
mod recorded;
mod replies;
mod requests;

use super::{Client, Store};
use crate::redis::command::table::POINTER;
use differences::DIFFERENCES;
use fastrand::Rng;
use requests::Request;
use std::collections::BTreeMap;
use std::time::Duration;
use synod_redis::testing::{Connection, Server, Value};

const SEQUENCES: u64 = 6_000;
/// Pipelines of one sequence, and most commands of a pipeline.
const PIPELINES: usize = 8;
const PIPELINE_MAX: usize = 5;
/// Every so many sequences wait once until short times to live are over.
const SLEEP_EVERY: u64 = 750;
const SLEEP: Duration = Duration::from_millis(2_100);

/// Removes what Synod adds to Redis' error for an unknown command.
fn without_pointers(mut out: Vec<u8>) -> Vec<u8> {
    let starts: Vec<usize> = (0..out.len()).filter(|at| out[*at] == b'(').collect();
    for at in starts.into_iter().rev() {
        if out[at..].starts_with(POINTER.as_bytes()) {
            out.drain(at..at + POINTER.len());
        }
    }
    out
}

/// The replies of the session to the same requests.
fn ask_session(client: &mut Client, store: &mut Store, requests: &[u8], count: usize) -> Vec<Value> {
    let out = without_pointers(client.send(store, requests));
    let (mut replies, mut read) = (Vec::new(), 0);
    while let Some((reply, length)) = Value::parse(&out[read..]) {
        replies.push(reply);
        read += length;
    }
    assert_eq!((replies.len(), read), (count, out.len()), "one reply for each command");
    replies
}

/// One sequence on both sides, with what was said so far.
struct Sequence {
    rng: Rng,
    store: Store,
    client: Client,
    redis: Connection,
    /// The commands since MULTI.
    queued: Vec<String>,
    history: Vec<String>,
}

/// Why a sequence ends.
enum End {
    /// After an intended difference.
    Intended,
    /// With the name of the command.
    Difference(String, String),
}

impl Sequence {
    fn new(seed: u64, server: &Server) -> Sequence {
        let (mut store, mut redis) = (Store::new(), server.connect());
        store.log.unix_ms = unix_ms();
        redis.ask(b"FLUSHALL\r\n", 1);
        let (rng, client) = (Rng::with_seed(seed), Client::new());
        let (queued, history) = (Vec::new(), Vec::new());
        Sequence { rng, store, client, redis, queued, history }
    }

    fn run(mut self, sleeps: bool) -> Result<(), End> {
        if self.rng.u8(0..3) == 0 {
            self.pipeline(&[Request::from("HELLO 3")])?;
        }
        let sleeps_at = if sleeps { self.rng.usize(5..PIPELINES) } else { usize::MAX };
        for number in 0..PIPELINES {
            if number == sleeps_at {
                std::thread::sleep(SLEEP);
                self.store.sleep(SLEEP.as_millis() as u64);
            }
            let count = self.rng.usize(1..=PIPELINE_MAX);
            let requests: Vec<Request> = (0..count).map(|_| requests::command(&mut self.rng)).collect();
            self.pipeline(&requests)?;
        }
        if self.rng.bool() { self.end() } else { Ok(()) }
    }

    fn pipeline(&mut self, requests: &[Request]) -> Result<(), End> {
        let bytes: Vec<u8> = requests.iter().flat_map(Request::encode).collect();
        let expected = self.redis.ask(&bytes, requests.len());
        let found = ask_session(&mut self.client, &mut self.store, &bytes, requests.len());
        for ((request, expected), found) in requests.iter().zip(expected).zip(found) {
            self.compare(&request.to_string(), expected, found)?;
        }
        Ok(())
    }

    fn compare(&mut self, command: &str, expected: Value, found: Value) -> Result<(), End> {
        self.history.push(format!("{command}  ->  {expected}"));
        let name = command.split(' ').next().unwrap_or_default().to_uppercase();
        if name == "EXEC" {
            // Each reply within belongs to a command of the transaction.
            let queued = std::mem::take(&mut self.queued);
            if let (Value::Many('*', expected), Value::Many('*', found)) = (&expected, &found)
                && expected.len() == found.len()
            {
                let pairs = expected.iter().zip(found);
                return queued
                    .iter()
                    .zip(pairs)
                    .try_for_each(|(command, (expected, found))| self.judge(command, expected, found));
            }
        }
        if expected == Value::Line("+OK".into()) && (name == "DISCARD" || name == "MULTI") {
            self.queued.clear();
        }
        if expected == Value::Line("+QUEUED".into()) {
            self.queued.push(command.to_string());
        }
        self.judge(command, &expected, &found)
    }

    fn judge(&self, command: &str, expected: &Value, found: &Value) -> Result<(), End> {
        if replies::is_like(expected, found, command) {
            return Ok(());
        }
        let (redis, synod) = (expected.to_string(), found.to_string());
        match DIFFERENCES.iter().find(|row| row.allows(command, &redis, &synod)) {
            Some(row) if row.leaves_content => return Ok(()),
            Some(_) => return Err(End::Intended),
            None => {}
        }
        let last = &self.history[self.history.len().saturating_sub(12)..];
        let name = command.split(' ').next().unwrap_or_default().to_uppercase();
        let what = format!("{}\n  {command}: not {synod}", last.join("\n  "));
        Err(End::Difference(name, what))
    }

    /// Sends bytes that may be no requests, after which the connection is closed.
    fn end(mut self) -> Result<(), End> {
        let bytes = requests::garbage(&mut self.rng);
        let expected = self.redis.end(&bytes);
        let found = without_pointers(self.client.send(&mut self.store, &bytes));
        if expected == found {
            return Ok(());
        }
        let [bytes, expected, found] = [bytes, expected, found].map(|bytes| bytes.escape_ascii().to_string());
        if DIFFERENCES.iter().any(|row| row.allows(&bytes, &expected, &found)) {
            return Err(End::Intended);
        }
        Err(End::Difference(bytes.clone(), format!("{bytes}\n  ->  {expected}\n  not {found}")))
    }
}

#[expect(clippy::disallowed_methods, reason = "a real server has a clock")]
fn unix_ms() -> u64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    now.unwrap().as_millis() as u64
}

#[test]
#[ignore = "needs redis-server: make test-clients"]
fn random_commands_have_the_replies_of_a_real_server() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path());
    let seed = std::env::var("SEED").ok().and_then(|seed| seed.parse().ok());
    // One for each command.
    let (mut differences, mut intended) = (BTreeMap::new(), 0);
    for seed in seed.map_or(0..SEQUENCES, |seed| seed..seed + 1) {
        match Sequence::new(seed, &server).run(seed % SLEEP_EVERY == 1) {
            Ok(()) => {}
            Err(End::Intended) => intended += 1,
            Err(End::Difference(command, what)) => {
                differences.entry(command).or_insert_with(|| format!("SEED={seed}:\n  {what}"));
            }
        }
    }
    let shown: Vec<String> = differences.into_values().collect();
    assert!(shown.is_empty(), "{} commands differ:\n{}", shown.len(), shown.join("\n"));
    assert!(seed.is_some() || intended < SEQUENCES / 2, "too few sequences come to their end: {intended} do not");
}
