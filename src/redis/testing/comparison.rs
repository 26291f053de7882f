//! The driver of the comparisons with `redis-server`: against its recorded answers, and against a running server.
//!
//! With a server, `SEED=n` runs only that sequence, and `SEQUENCES=n` sets their number.

use super::recording::{Recording, selection};
use super::replies::{make_canonical, name};
use super::{Server, Value};
use crate::glob;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// Synod or Redis, as one client sees it.
pub trait Side {
    /// Runs the requests as one pipeline. Returns each reply with its keyspace events, if the side reports them.
    fn ask(&mut self, requests: &[&str]) -> Vec<(Value, Vec<String>)>;

    fn unix_ms(&self) -> u64;
}

/// The two sides of a comparison, and the requests on which they are compared.
pub trait Comparison: Sized {
    type Synod: Side;
    type Redis: Side;
    /// Where `cases.txt` and `random.txt` are.
    const DIRECTORY: &str;
    const DIFFERENCES: &[Difference];
    /// Sequences that are compared with a running server, and how many of them may end at an intended difference.
    const SEQUENCES: u64;
    const ENDED_EARLY_MAX: u64;
    /// Sequences from which `random.txt` is selected, and its number of requests.
    const CANDIDATES: u64;
    const RECORDED_REQUESTS: usize;

    /// Both sides begin with an empty store.
    fn synod() -> Self::Synod;
    fn redis(server: &Server) -> Self::Redis;

    /// Compares a random sequence with a running server.
    fn run(seed: u64, pair: &mut Pair<Self>) -> Result<(), End>;

    /// A random sequence whose answers are always the same.
    fn candidate(seed: u64) -> Vec<String>;

    /// Whether later answers may depend on this exchange.
    fn matters(_request: &str, _answer: &str) -> bool {
        true
    }

    /// Checks Synod against the recordings, with pipelines of this length. Returns the requests that succeeded.
    fn check_recordings(pipeline: usize) -> Vec<String> {
        let recordings = recordings::<Self>();
        let name = format!("Synod, {pipeline} at a time");
        for file in &recordings {
            file.check(&name, &|requests| section(Self::synod(), requests, pipeline));
        }
        recordings.iter().flat_map(Recording::successes).map(String::from).collect()
    }

    /// Checks the recordings against `server`, or records them again if `RECORD` is set.
    fn check_or_record(server: &Server) {
        let synod = |requests: &[&str]| section(Self::synod(), requests, 1);
        let redis = |requests: &[&str]| section(Self::redis(server), requests, usize::MAX);
        let [cases, random] = recordings::<Self>();
        cases.check_or_record(&redis, str::to_string);
        random.check_or_record(&redis, |_| {
            let sequences = Vec::from_iter((0..Self::CANDIDATES).map(Self::candidate));
            selection(&sequences, &synod, &redis, Self::matters, Self::RECORDED_REQUESTS)
        });
    }

    /// Compares random sequences. Returns the requests that succeeded, unless fewer sequences than usual were run.
    fn compare_with(server: &Server) -> Option<BTreeSet<String>> {
        let variable = |name| std::env::var(name).ok().and_then(|number| number.parse::<u64>().ok());
        let seeds = variable("SEED").map_or(0..variable("SEQUENCES").unwrap_or(Self::SEQUENCES), |seed| seed..seed + 1);
        let count = seeds.end - seeds.start;
        let mut differences = BTreeMap::new();
        let mut successes = BTreeSet::new();
        let mut ended_early = 0;
        for seed in seeds {
            let synod = Self::synod();
            let redis = Self::redis(server);
            let mut pair = Pair { synod, redis, queued: Default::default(), history: Vec::new() };
            match Self::run(seed, &mut pair) {
                Ok(()) => {}
                Err(End::Intended) => ended_early += 1,
                Err(End::Difference { request, what }) => {
                    let skipped = if count == 1 { 0 } else { pair.history.len().saturating_sub(12) };
                    let lines =
                        pair.history[skipped..].iter().map(|(line, answer)| format!("  {line}  ->  {answer}\n"));
                    let shown = format!("SEED={seed}:\n{}  {request}: {what}\n", String::from_iter(lines));
                    differences.entry(name(&request)).or_insert(shown);
                }
            }
            successes.extend(pair.history.into_iter().filter(|line| !line.1.starts_with('-')).map(|line| line.0));
        }
        assert!(differences.is_empty(), "these commands differ:\n{}", String::from_iter(differences.into_values()));
        assert!(ended_early < Self::ENDED_EARLY_MAX * count.div_ceil(Self::SEQUENCES), "{ended_early} ended early");
        (count >= Self::SEQUENCES).then_some(successes)
    }
}

/// Checks the replies of a side against one recording, with pipelines of this length. `side` makes one with an empty store.
/// `is_alike` compares a recorded line with the line that the side gives.
pub fn check_replies<S: Side>(file: &Path, side: impl Fn() -> S, pipeline: usize, is_alike: fn(&str, &str) -> bool) {
    let answers = |requests: &[&str]| section(side(), requests, pipeline);
    Recording::open(file.into()).check_replies(&format!("Synod, {pipeline} at a time"), &answers, is_alike);
}

/// An intended difference: patterns, as KEYS has them, for the request, Redis' reply and Synod's.
pub enum Difference {
    /// The stores may differ afterwards, so the sequence ends.
    Write(&'static str, &'static str, &'static str),
    Read(&'static str, &'static str, &'static str),
}

/// Why a sequence ends early.
pub enum End {
    Intended,
    Difference { request: String, what: String },
}

/// Both sides during one sequence.
pub struct Pair<C: Comparison> {
    pub synod: C::Synod,
    pub redis: C::Redis,
    /// The requests since MULTI at Redis and at Synod.
    queued: [Vec<String>; 2],
    /// The requests so far, with Redis' answers.
    history: Vec<(String, String)>,
}

impl<C: Comparison> Pair<C> {
    /// Runs a pipeline on both sides and compares the answers. Returns the last replies of Redis and Synod.
    pub fn ask(&mut self, requests: &[&str]) -> Result<[Value; 2], End> {
        let expected = answers(&mut self.redis, &mut self.queued[0], requests);
        let found = answers(&mut self.synod, &mut self.queued[1], requests);
        for ((request, expected), found) in requests.iter().zip(&expected).zip(&found) {
            self.history.push((request.to_string(), expected.text.clone()));
            if expected.parts.len() != found.parts.len() || expected.parts == found.parts {
                self.judge(request, &expected.text, &found.text)?;
            }
            for ((request, expected), (_, found)) in expected.parts.iter().zip(&found.parts) {
                self.judge(request, expected, found)?;
            }
        }
        Ok([expected, found].map(|mut answers| answers.pop().expect("a pipeline is not empty").reply))
    }

    /// Checks that Synod's answer is the expected one, or an intended difference.
    pub fn judge(&self, request: &str, expected: &str, found: &str) -> Result<(), End> {
        let like = |pattern: &str, text: &str| glob::matches(pattern.as_bytes(), text.as_bytes());
        let allows = |row: &&Difference| {
            let (Difference::Write(command, redis, synod) | Difference::Read(command, redis, synod)) = row;
            like(command, request) && like(redis, expected) && like(synod, found)
        };
        match (expected != found).then(|| C::DIFFERENCES.iter().find(allows)) {
            None | Some(Some(Difference::Read(..))) => Ok(()),
            Some(Some(Difference::Write(..))) => Err(End::Intended),
            Some(None) => Err(End::Difference { request: request.into(), what: format!("{expected}, not {found}") }),
        }
    }
}

struct Answer {
    reply: Value,
    /// The canonical reply, followed by the keyspace events.
    text: String,
    /// The request with its canonical reply, or those of each command in a transaction.
    parts: Vec<(String, String)>,
}

fn answers(side: &mut impl Side, queued: &mut Vec<String>, requests: &[&str]) -> Vec<Answer> {
    let replies = side.ask(requests);
    let unix_ms = side.unix_ms();
    let part = |(request, reply): (String, &mut Value)| {
        make_canonical(&request, reply, unix_ms);
        (request, reply.to_string())
    };
    let answer = |(request, (reply, events)): (&&str, (Value, Vec<String>))| {
        let mut canonical = reply.clone();
        match (&*name(request), &*reply.to_string()) {
            (_, "+QUEUED") => queued.push(request.to_string()),
            ("MULTI", "+OK") => queued.clear(),
            _ => {}
        }
        let parts = match (&*name(request), &mut canonical) {
            ("EXEC", Value::Many(_, items)) => queued.drain(..).zip(items).map(part).collect(),
            (_, all) => vec![part((request.to_string(), all))],
        };
        Answer { reply, text: [vec![canonical.to_string()], events].concat().join(" | "), parts }
    };
    requests.iter().zip(replies).map(answer).collect()
}

/// The answers to a section of a recording, which `side` gets in pipelines of this length.
fn section(mut side: impl Side, requests: &[&str], pipeline: usize) -> Vec<String> {
    let mut queued = Vec::new();
    let answers = requests.chunks(pipeline).flat_map(|requests| answers(&mut side, &mut queued, requests));
    answers.map(|answer| answer.text).collect()
}

fn recordings<C: Comparison>() -> [Recording; 2] {
    ["cases.txt", "random.txt"].map(|name| Recording::open(Path::new(C::DIRECTORY).join(name)))
}
