//! Random commands on collections have the same replies, keyspace events and results as on a real `redis-server`.
//!
//! `SEED=n` runs only that sequence, and `SEQUENCES=n` sets their number. `recorded` needs no server.

mod recorded;
mod replies;
mod requests;
mod sides;

use crate::reply::Protocol;
use crate::testing::{Server, Value, words};
use crate::{glob, table};
use bytes::Bytes;
use fastrand::Rng;
use sides::{Redis, Synod, unix_ms};
use std::collections::{BTreeMap, BTreeSet};

const SEQUENCES: u64 = 1_200;
const REQUESTS: usize = 80;

/// Intended differences, after which a sequence ends: patterns for the request and for both replies.
const DIFFERENCES: &[(&str, &str, &str)] = &[
    // Keys have at least one byte.
    ("*''*", "*", "-ERR a key must have*"),
    // Redis adds in binary and prints 17 digits. Synod adds exactly.
    ("HINCRBYFLOAT *", "$\"????????????????*", "$*"),
    // Redis accepts numbers beyond the range of a double.
    ("HINCRBYFLOAT *", "$\"????????????????*", "-ERR *"),
    ("B* 1e999*", "-ERR timeout is out of range", "-ERR timeout is not a float or out of range"),
    // Redis reads an empty or negative cursor as a number.
    ("?SCAN *", "*", "-ERR invalid cursor"),
];

struct Sequence {
    synod: Synod,
    redis: Redis,
    history: Vec<String>,
}

enum End {
    Intended,
    Difference(String),
}

fn protocol_of(seed: u64) -> Protocol {
    if seed % 5 < 2 { Protocol::Resp3 } else { Protocol::Resp2 }
}

/// The commands on collections that are not among these.
fn missing_commands(succeeded: &BTreeSet<&str>) -> Vec<&'static str> {
    let groups = ["hash", "hyperloglog", "set", "list", "sorted-set", "stream"];
    let names = table::all().filter(|spec| groups.contains(&spec.group())).map(|spec| spec.name);
    names.filter(|name| !succeeded.contains(name) && !name.ends_with("|help")).collect()
}

impl Sequence {
    fn new(server: &Server, protocol: Protocol) -> Sequence {
        Sequence { synod: Synod::new(protocol), redis: Redis::new(server, protocol), history: Vec::new() }
    }

    /// Runs a request on both sides and compares them. Returns whether it succeeded.
    fn step(&mut self, line: &str) -> Result<bool, End> {
        self.synod.store.log.unix_ms = unix_ms();
        let ((found, found_events), (expected, expected_events)) = (self.synod.call(line), self.redis.call(line));
        self.history.push(format!("{line}  ->  {expected}"));
        let [expected_text, found_text] =
            [&expected, &found].map(|reply| replies::canonical(line, reply, unix_ms()).to_string());
        if expected_text != found_text {
            let like = |pattern: &str, text: &str| glob::matches(pattern.as_bytes(), text.as_bytes());
            let is_intended = DIFFERENCES
                .iter()
                .any(|row| like(row.0, line) && like(row.1, &expected_text) && like(row.2, &found_text));
            return Err(if is_intended { End::Intended } else { End::Difference(format!("not {found}")) });
        }
        if found_events != expected_events {
            return Err(End::Difference(format!("with events {expected_events:?}, not {found_events:?}")));
        }
        if line.starts_with("SPOP") && found != expected {
            self.pop_the_same(&words(line)[1], expected.strings(), found.strings());
        }
        Ok(!found_text.starts_with('-'))
    }

    /// Makes Redis' set lack the members that Synod popped, instead of those that Redis popped.
    fn pop_the_same(&mut self, key: &Bytes, by_redis: Vec<Bytes>, by_synod: Vec<Bytes>) {
        for (command, members) in [("SADD", by_redis), ("SREM", by_synod)] {
            self.redis.connection.call(&[vec![command.into(), key.clone()], members].concat());
        }
        self.redis.take_events();
    }

    fn run(&mut self, seed: u64, succeeded: &mut BTreeSet<&'static str>) -> Result<(), End> {
        let rng = &mut Rng::with_seed(seed);
        for _ in 0..REQUESTS {
            let line = requests::of_sequence(rng, seed);
            if self.synod.is_defined(&line, &self.history) && self.step(&line)? {
                succeeded.insert(table::find(&words(&line)).unwrap().name);
            }
        }
        self.step("KEYS *")?;
        for key in self.synod.keys() {
            self.step(&format!("TTL {key}"))?;
            let read = self.synod.read_of(&key);
            self.step(&read)?;
            self.exchange_dumps(&key)?;
            self.step(&read)?;
        }
        Ok(())
    }

    /// Each side replaces a key by the other's DUMP of it.
    fn exchange_dumps(&mut self, key: &str) -> Result<(), End> {
        let (dump, restore) = (words(&format!("DUMP {key}")), format!("RESTORE {key} 0"));
        let request = |payload: Value| [words(&restore), payload.strings(), words("REPLACE")].concat();
        let (of_redis, of_synod) = (request(self.redis.connection.call(&dump)), request(self.synod.store.call(dump)));
        let replies =
            [self.redis.connection.call(&of_synod), self.synod.store.call(of_redis)].map(|reply| reply.to_string());
        self.history.push(restore);
        self.redis.take_events();
        (replies == ["+OK"; 2]).then_some(()).ok_or(End::Difference(format!("{replies:?}")))
    }
}

#[test]
#[ignore = "needs redis-server: make test-clients"]
fn commands_on_collections_behave_as_on_a_real_server() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path());
    let variable = |name| std::env::var(name).ok().and_then(|number| number.parse::<u64>().ok());
    let seeds = variable("SEED").map_or(0..variable("SEQUENCES").unwrap_or(SEQUENCES), |seed| seed..seed + 1);
    let (mut differences, mut succeeded, mut intended) = (BTreeMap::new(), BTreeSet::new(), 0);
    for seed in seeds.clone() {
        let mut sequence = Sequence::new(&server, protocol_of(seed));
        match sequence.run(seed, &mut succeeded) {
            Ok(()) => {}
            Err(End::Intended) => intended += 1,
            Err(End::Difference(what)) => {
                let history = &sequence.history;
                let shown = if seeds.end - seeds.start == 1 {
                    history.join("\n  ")
                } else {
                    history[history.len() - 1].clone()
                };
                let command = history[history.len() - 1].split(' ').next().unwrap().to_string();
                differences.entry(command).or_insert(format!("SEED={seed}: {shown}\n  {what}"));
            }
        }
    }
    println!("{intended} of the sequences {seeds:?} ended at an intended difference");
    let differences: Vec<String> = differences.into_values().collect();
    assert!(differences.is_empty(), "{} commands differ:\n{}", differences.len(), differences.join("\n"));
    if seeds.end - seeds.start >= SEQUENCES {
        assert!(intended < seeds.end / 3, "{intended} sequences ended early");
        let missed = missing_commands(&succeeded);
        assert!(missed.is_empty(), "these commands never succeeded: {missed:?}");
    }
}
