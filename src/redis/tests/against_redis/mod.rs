//! Random commands on collections have the same replies, keyspace events and results as on a real `redis-server`.
//!
//! `SEED=n` runs only that sequence, and `SEQUENCES=n` sets their number.

mod replies;
mod requests;

use crate::event::Event;
use crate::executor::{Executor, Options};
use crate::program::{Body, Outcome};
use crate::reply::Protocol;
use crate::testing::{Connection, Server, Store, Value, words};
use crate::{glob, table};
use bytes::Bytes;
use fastrand::Rng;
use std::collections::{BTreeMap, BTreeSet};
use synod_engine::kv::What;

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
    // The timeout overflows in Redis 7.0.
    ("B*", "-ERR timeout is negative", "-ERR timeout is *out of range"),
    // Redis reads an empty or negative cursor as a number.
    ("?SCAN *", "*", "-ERR invalid cursor"),
];

struct Sequence {
    store: Store,
    redis: Connection,
    /// Subscribed to all keyspace events.
    events: Connection,
    history: Vec<String>,
}

enum End {
    Intended,
    Difference(String),
}

#[expect(clippy::disallowed_methods, reason = "a real server has a clock")]
fn unix_ms() -> u64 {
    std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .unwrap()
        .as_millis() as u64
}

impl Sequence {
    fn new(server: &Server, protocol: Protocol) -> Sequence {
        let (mut store, mut redis, mut events) = (Store::default(), server.connect(), server.connect());
        store.program.protocol = protocol;
        let options = Options::default();
        options.subscribers.want_new_keys(true);
        store.executor = Executor::new(options);
        for line in [
            "FLUSHALL",
            "CONFIG SET sanitize-dump-payload yes",
            "CONFIG SET notify-keyspace-events KAn",
            &format!("HELLO {}", protocol.number()),
        ] {
            redis.call(&words(line));
        }
        events.call(&words("PSUBSCRIBE *"));
        Sequence {
            store,
            redis,
            events,
            history: Vec::new(),
        }
    }

    /// Whether Redis defines the reply to this request.
    fn is_defined(&mut self, line: &str) -> bool {
        let request: Vec<&str> = line.split(' ').collect();
        let has = |word: &str| request.contains(&word);
        let key = request
            .get(if request[0] == "ZRANGESTORE" { 2 } else { 1 })
            .unwrap_or(&"none");
        if matches!(request[0], "SSCAN" | "ZSCAN") {
            // Otherwise Redis may return only a page.
            return request.get(2) == Some(&"0") && line.ends_with(" COUNT 100");
        }
        if line.contains("LEX") {
            return self
                .store
                .call(words(&format!("ZRANGE {key} 0 -1")))
                .strings()
                .is_sorted();
        }
        if request[0].starts_with("SORT") && self.history.iter().any(|line| line.contains("1e999")) {
            return false; // after that overflow, Redis may refuse valid weights, too
        }
        if request[0].starts_with("SORT") && has("BY") {
            let (kind, by) = (
                self.store.ask(&format!("TYPE {key}")),
                request.iter().skip_while(|word| **word != "BY").nth(1),
            );
            return match by.is_some_and(|pattern| pattern.contains('*')) {
                true => !has("ALPHA") || kind == "+list" && !has("LIMIT"),
                false => kind != "+set" || has("STORE") && !has("ALPHA"),
            };
        }
        // Whether an entry has been idle for a millisecond or two is a race.
        let idle = match request[0] {
            "XCLAIM" | "XAUTOCLAIM" => request.get(4),
            "XPENDING" if has("IDLE") => request.get(4),
            _ => None,
        };
        !idle.is_some_and(|idle| idle.parse().is_ok_and(|idle: u64| (1..1000).contains(&idle)))
    }

    /// Runs a request on both sides and compares them. Returns whether it succeeded.
    fn step(&mut self, line: &str) -> Result<bool, End> {
        let request = words(line);
        let applied = self.store.log.state.applied();
        self.store.log.unix_ms = unix_ms();
        let may_block = table::find(&request).is_ok_and(table::Spec::is_blocking);
        let (found, expected) = match self.store.run(vec![Body::Command(request.clone())]).remove(0) {
            Outcome::Reply(bytes) if may_block && bytes.starts_with(b"-") => self.without_waiting(request),
            Outcome::Reply(bytes) => (Value::parse(&bytes).unwrap().0, self.redis.call(&request)),
            Outcome::Blocked(_) => self.without_waiting(request),
            other => panic!("{line}: {other:?}"),
        };
        self.history.push(format!("{line}  ->  {expected}"));
        let [expected_text, found_text] = [&expected, &found].map(|reply| replies::canonical(line, reply).to_string());
        if expected_text != found_text {
            let like = |pattern: &str, text: &str| glob::matches(pattern.as_bytes(), text.as_bytes());
            let is_intended = DIFFERENCES
                .iter()
                .any(|row| like(row.0, line) && like(row.1, &expected_text) && like(row.2, &found_text));
            return Err(if is_intended {
                End::Intended
            } else {
                End::Difference(format!("not {found}"))
            });
        }
        let notices = self
            .store
            .log
            .state
            .notices_after(applied)
            .unwrap()
            .map(|notice| match &notice.what {
                What::Event { key, code } => {
                    format!("{} {}", Event::from_code(*code).unwrap().name(), key.escape_ascii())
                }
                other => panic!("{other:?}"),
            });
        let (found_events, expected_events) = (notices.collect::<Vec<_>>(), self.take_events());
        if found_events != expected_events {
            return Err(End::Difference(format!(
                "with events {expected_events:?}, not {found_events:?}"
            )));
        }
        if line.starts_with("SPOP") && found != expected {
            self.pop_the_same(&words(line)[1], expected.strings(), found.strings());
        }
        Ok(!found_text.starts_with('-'))
    }

    /// The replies of both sides to a request that might block Redis, in a transaction.
    fn without_waiting(&mut self, request: Vec<Bytes>) -> (Value, Value) {
        self.redis.call(&words("MULTI"));
        self.redis.call(&request);
        let expected = self.redis.call(&words("EXEC")).items()[0].clone();
        let transaction = Body::Transaction {
            watched: Vec::new(),
            commands: vec![request],
        };
        match self.store.run(vec![transaction]).remove(0) {
            Outcome::Committed(replies) => (Value::parse(&replies[0]).unwrap().0, expected),
            other => panic!("{other:?}"),
        }
    }

    fn take_events(&mut self) -> Vec<String> {
        let (mut events, mut message) = (Vec::new(), self.events.call(&words("PING")));
        while let [_, _, channel, event] = &message.strings()[..] {
            events.push(format!(
                "{} {}",
                event.escape_ascii(),
                channel["__keyspace@0__:".len()..].escape_ascii()
            ));
            message = self.events.reply();
        }
        events
    }

    /// Makes Redis' set lack the members that Synod popped, instead of those that Redis popped.
    fn pop_the_same(&mut self, key: &Bytes, by_redis: Vec<Bytes>, by_synod: Vec<Bytes>) {
        for (command, members) in [("SADD", by_redis), ("SREM", by_synod)] {
            self.redis.call(&[vec![command.into(), key.clone()], members].concat());
        }
        self.take_events();
    }

    fn run(&mut self, seed: u64, succeeded: &mut BTreeSet<&'static str>) -> Result<(), End> {
        let rng = &mut Rng::with_seed(seed);
        let family = requests::FAMILIES[seed as usize % requests::FAMILIES.len()];
        for _ in 0..REQUESTS {
            let other = requests::FAMILIES[rng.usize(..requests::FAMILIES.len())];
            let family = if rng.u8(..10) == 0 { other } else { family };
            let line = requests::request(rng, family);
            if self.is_defined(&line) && self.step(&line)? {
                succeeded.insert(table::find(&words(&line)).unwrap().name);
            }
        }
        self.step("KEYS *")?;
        for key in self.store.call(words("KEYS *")).strings() {
            let key = String::from_utf8_lossy(&key);
            self.step(&format!("TTL {key}"))?;
            let read = match &*self.store.ask(&format!("TYPE {key}")) {
                "+hash" => format!("HGETALL {key}"),
                "+set" => format!("SMEMBERS {key}"),
                "+list" => format!("LRANGE {key} 0 -1"),
                "+zset" => format!("ZRANGE {key} 0 -1 WITHSCORES"),
                "+stream" => format!("XINFO STREAM {key} FULL COUNT 0"),
                _ => format!("GET {key}"),
            };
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
        let (of_redis, of_synod) = (request(self.redis.call(&dump)), request(self.store.call(dump)));
        let replies = [self.redis.call(&of_synod), self.store.call(of_redis)].map(|reply| reply.to_string());
        self.history.push(restore);
        self.take_events();
        (replies == ["+OK"; 2])
            .then_some(())
            .ok_or(End::Difference(format!("{replies:?}")))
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
        let mut sequence = Sequence::new(&server, if seed % 5 < 2 { Protocol::Resp3 } else { Protocol::Resp2 });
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
                differences
                    .entry(command)
                    .or_insert(format!("SEED={seed}: {shown}\n  {what}"));
            }
        }
    }
    println!("{intended} of the sequences {seeds:?} ended at an intended difference");
    let differences: Vec<String> = differences.into_values().collect();
    assert!(
        differences.is_empty(),
        "{} commands differ:\n{}",
        differences.len(),
        differences.join("\n")
    );
    if seeds.end - seeds.start >= SEQUENCES {
        assert!(intended < seeds.end / 3, "{intended} sequences ended early");
        let groups = ["hash", "set", "list", "sorted-set", "stream"];
        let names = table::all()
            .filter(|spec| groups.contains(&spec.group()))
            .map(|spec| spec.name);
        let missed: Vec<_> = names
            .filter(|name| !succeeded.contains(name) && !name.ends_with("|help"))
            .collect();
        assert!(missed.is_empty(), "these commands never succeeded: {missed:?}");
    }
}
