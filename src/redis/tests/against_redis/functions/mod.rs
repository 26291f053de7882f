//! FUNCTION and FCALL have the replies of a real `redis-server`, and each side restores the other's libraries.

use super::sides::RESP3;
use crate::reply::Protocol;
use crate::testing::{Comparison, Connection, Difference, End, Pair, Server, Side, Store, Value, words};
use bytes::Bytes;
use fastrand::Rng;

struct Functions;

enum Subject {
    Synod(Box<Store>),
    Redis(Connection),
}

impl Subject {
    fn call(&mut self, request: Vec<Bytes>) -> Value {
        match self {
            Subject::Synod(store) => store.call(request),
            Subject::Redis(connection) => connection.call(&request),
        }
    }

    /// The header of `cases.txt` describes the notation.
    fn reply(&mut self, line: &str) -> Value {
        let mut reply = self.call(match line.split_once(" «") {
            Some((head, text)) => [words(head), vec![text.replace('¶', "\n").into()]].concat(),
            None => words(line),
        });
        if line == RESP3 {
            if let Subject::Synod(store) = self {
                store.program.protocol = Protocol::Resp3;
            }
            return Value::Many('%', Vec::new());
        }
        sort_records(&mut reply);
        reply
    }
}

/// Redis lists libraries and functions in no particular order.
fn sort_records(value: &mut Value) {
    if let Value::Many(_, items) = value {
        for item in items.iter_mut() {
            sort_records(item);
        }
        if items.iter().all(|item| matches!(item, Value::Many(..))) {
            items.sort_by_key(Value::to_string);
        }
    }
}

impl Side for Subject {
    fn ask(&mut self, requests: &[&str]) -> Vec<(Value, Vec<String>)> {
        requests.iter().map(|line| (self.reply(line), Vec::new())).collect()
    }

    fn unix_ms(&self) -> u64 {
        0
    }
}

fn request(rng: &mut Rng) -> String {
    let library = rng.choice(["a", "A", "ab"]).unwrap();
    let function = rng.choice(["f", "F", "g", "fg"]).unwrap();
    let flags = rng.choice(["", "'no-writes'", "'allow-stale','allow-oom'"]).unwrap();
    let result = rng.choice(["redis.call('incr','n')", "redis.call('get','n')", "..."]).unwrap();
    let text = format!(
        "«#!lua name={library}¶redis.register_function{{function_name='{function}',flags={{{flags}}},\
         callback=function(...) return {{{result}}} end}}"
    );
    match rng.u8(..12) {
        0 | 1 => format!("FUNCTION LOAD {text}"),
        2 | 3 => format!("FUNCTION LOAD REPLACE {text}"),
        4 => format!("FUNCTION DELETE {library}"),
        5 => format!("FUNCTION LIST LIBRARYNAME {library}"),
        6 => rng.choice(["FUNCTION STATS", "FUNCTION FLUSH", "FLUSHALL", "DBSIZE", RESP3]).unwrap().into(),
        7 => format!("FCALL_RO {function} 0"),
        _ => format!("FCALL {function} {} n x", rng.u8(..3)),
    }
}

impl Comparison for Functions {
    type Synod = Subject;
    type Redis = Subject;
    const DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/against_redis/functions");
    // Of several names that are taken, Redis reports any.
    const DIFFERENCES: &[Difference] =
        &[Difference::Read("FUNCTION RESTORE *", "-* already exists", "-* already exists")];
    const SEQUENCES: u64 = 60;
    const ENDED_EARLY_MAX: u64 = 1;
    const CANDIDATES: u64 = 20;
    const RECORDED_REQUESTS: usize = 40;

    fn synod() -> Subject {
        Subject::Synod(Store::default().into())
    }

    fn redis(server: &Server) -> Subject {
        let mut connection = server.connect();
        connection.ask(&["FLUSHALL", "FUNCTION FLUSH"]);
        Subject::Redis(connection)
    }

    fn run(seed: u64, pair: &mut Pair<Self>) -> Result<(), End> {
        let rng = &mut Rng::with_seed(seed);
        for _ in 0..8 {
            let policy = rng.choice(["APPEND", "REPLACE", "FLUSH"]).unwrap();
            let [of_redis, of_synod] = [&mut pair.redis, &mut pair.synod]
                .map(|side| [words("FUNCTION RESTORE"), side.reply("FUNCTION DUMP").strings(), words(policy)].concat());
            for _ in 0..10 {
                pair.ask(&[&request(rng)])?;
            }
            let expected = pair.redis.call(of_synod).to_string();
            let found = pair.synod.call(of_redis).to_string();
            pair.judge(&format!("FUNCTION RESTORE {policy}"), &expected, &found)?;
            pair.ask(&["FUNCTION LIST WITHCODE"])?;
        }
        Ok(())
    }

    fn candidate(seed: u64) -> Vec<String> {
        let rng = &mut Rng::with_seed(seed);
        (0..Self::RECORDED_REQUESTS).map(|_| request(rng)).collect()
    }
}

#[test]
fn functions_have_the_recorded_answers() {
    Functions::check_recordings(1);
}

#[test]
#[ignore = "needs redis-server: make test-clients"]
fn a_real_server_gives_the_recorded_answers() {
    Functions::check_or_record(&Server::start_redis8(tempfile::tempdir().unwrap().path()));
}

#[test]
#[ignore = "needs redis-server: make test-clients"]
fn functions_behave_as_on_a_real_server() {
    Functions::compare_with(&Server::start_redis8(tempfile::tempdir().unwrap().path()));
}
