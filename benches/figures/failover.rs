//! Measures how a node failure affects clients: the leader killed, the leader terminated, and a follower killed and
//! restarted, all under a write load.
//!
//! The load runs continuously in its own thread, and reports the start and end of every acknowledged write. *Outage*:
//! the time from just before the kill to the end of the first write that began after the process had ended. So no reply
//! of the killed process counts, and the outage includes the duration of one write. *Silence*: the longest time without
//! any acknowledged write.

use crate::figure::{Spread, head, row, shown};
use crate::machine::JsonFile;
use crate::now;
use crate::subject::{NodeFlags, Subject};
use crate::support::{self, TestCluster};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use synod::client::{ClientMachine, End, Options, Pool, Security};
use synod::kv::Op;
use synod::wire::RequestOp;

/// The numbers of failures.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// How often the leader is killed
    #[arg(long, env = "KILLS", default_value_t = 20)]
    kills: usize,
    /// How often the leader is asked to end, and how often a follower is killed
    #[arg(long, env = "OTHERS", default_value_t = 5)]
    others: usize,
    #[command(flatten)]
    flags: NodeFlags,
    #[command(flatten)]
    json: JsonFile,
}

/// Number of writing clients, each with one write in flight.
const CLIENTS: usize = 64;
const KEYS: u64 = 10_000;
const VALUE_BYTES: usize = 256;
const TIMEOUT: Duration = Duration::from_secs(5);
/// Failures per cluster, after which a new one is started, because the log grows.
const EVENTS_PER_CLUSTER: usize = 20;
/// Time of load before a failure, as a baseline.
const QUIET: Duration = Duration::from_millis(500);
/// Time after a failure in which latencies are measured.
const WINDOW: Duration = Duration::from_secs(1);
/// Time limit for the first write after a kill.
const OUTAGE_MAX: Duration = Duration::from_secs(15);
/// Time limit for a restarted node to catch up.
const RETURN_MAX: Duration = Duration::from_secs(60);
/// A node has caught up if it lags by at most this number of slots, which the load produces within milliseconds.
const LAG_MAX: u64 = 200;

/// A write load. Each client has one write in flight.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Writes {
    pub(crate) clients: usize,
    pub(crate) keys: u64,
    pub(crate) value_bytes: usize,
    /// Whether keys are written in order, and not at random.
    pub(crate) is_in_order: bool,
}

/// The load during failures.
pub(crate) const WRITES: Writes = Writes { clients: CLIENTS, keys: KEYS, value_bytes: VALUE_BYTES, is_in_order: false };

/// An acknowledged write.
#[derive(Clone, Copy)]
pub(crate) struct Done {
    begun: Instant,
    ended: Instant,
}

/// A running load.
pub(crate) struct Load {
    done: Receiver<Done>,
    /// All received writes, in the order of their ends.
    pub(crate) results: Vec<Done>,
    /// Writes that were not done, or whose outcome is unknown.
    failed: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<u64>>,
}

impl Load {
    pub(crate) fn start(cluster: &TestCluster, writes: Writes) -> Load {
        let (endpoints, security) = (cluster.addresses(), cluster.security());
        let security = security.expect("the certificates are there");
        let (sender, done) = channel();
        let stop = Arc::new(AtomicBool::new(false));
        let is_over = Arc::clone(&stop);
        let failed = Arc::<AtomicU64>::default();
        let count = Arc::clone(&failed);
        let thread = thread::spawn(move || put(&endpoints, security, writes, (&sender, &count), &is_over));
        Load { done, results: Vec::new(), failed, stop, thread: Some(thread) }
    }

    pub(crate) fn receive(&mut self) {
        self.results.extend(self.done.try_iter());
    }

    pub(crate) fn failed(&self) -> u64 {
        self.failed.load(Ordering::Relaxed)
    }

    /// The first write that began after `moment`, if there is one yet.
    fn first_begun_after(&mut self, moment: Instant) -> Option<Done> {
        self.receive();
        self.results.iter().copied().find(|done| done.begun >= moment)
    }

    /// Latencies of the writes that ended within a window, in milliseconds.
    pub(crate) fn latencies(&mut self, from: Instant, to: Instant) -> Spread {
        self.receive();
        let within = self.results.iter().filter(|done| done.ended >= from && done.ended < to);
        within.map(|done| millis(done.ended - done.begun)).collect()
    }

    /// The longest time within the window without an acknowledged write, in milliseconds.
    pub(crate) fn silence(&mut self, from: Instant, to: Instant) -> f64 {
        self.receive();
        let ends = self.results.iter().map(|done| done.ended).filter(|ended| *ended >= from && *ended < to);
        let moments: Vec<Instant> = std::iter::once(from).chain(ends).chain([to]).collect();
        let gaps = moments.windows(2).map(|pair| millis(pair[1] - pair[0]));
        gaps.fold(0.0, f64::max)
    }

    /// Ends the load. Returns the number of writes with an unknown outcome.
    pub(crate) fn finish(&mut self) -> u64 {
        self.stop.store(true, Ordering::Relaxed);
        let thread = self.thread.take().expect("it is finished once");
        thread.join().expect("the load runs")
    }
}

/// The event loop of the load.
fn put(
    endpoints: &[String],
    security: Security,
    writes: Writes,
    (sender, failed): (&Sender<Done>, &AtomicU64),
    is_over: &AtomicBool,
) -> u64 {
    let template = Options::random().expect("the system gives random numbers");
    let mut rng = fastrand::Rng::with_seed(template.seed);
    let mut pool = Pool::with_security(security).expect("the system gives a poll");
    for client in 0..writes.clients {
        let options = Options {
            seed: rng.u64(..),
            session_id: template.session_id.wrapping_add((client as u128) << 64),
            ..template.clone()
        };
        pool.add(ClientMachine::new(endpoints.to_vec(), options));
    }
    let origin = now() - Duration::from_nanos(pool.now().0);
    let mut begun = vec![origin; writes.clients];
    let (mut completions, mut unknown, mut begun_count) = (Vec::new(), 0, 0);
    let mut idle: Vec<usize> = (0..writes.clients).collect();
    while !is_over.load(Ordering::Relaxed) {
        for client in idle.drain(..) {
            let number = if writes.is_in_order { begun_count } else { rng.u64(..) };
            begun_count += 1;
            let key = format!("{:016}", number % writes.keys);
            let op = Op::Put {
                key: key.into(),
                value: vec![b'v'; writes.value_bytes].into(),
                if_absent: false,
                want_previous: false,
            };
            let at = pool.now();
            pool.submit(at, client, 0, RequestOp::Write(op), TIMEOUT);
            begun[client] = origin + Duration::from_nanos(at.0);
        }
        let until = pool.now() + Duration::from_millis(50);
        pool.turn(Some(until), &mut completions).expect("the poll works");
        for completion in completions.drain(..) {
            let done =
                Done { begun: begun[completion.client], ended: origin + Duration::from_nanos(completion.ended.0) };
            failed.fetch_add(completion.end.failure().is_some().into(), Ordering::Relaxed);
            match completion.end {
                // The receiver may be gone already; then the load ends soon.
                End::Done(_) => drop(sender.send(done)),
                End::NotDone(_) => {}
                End::Unknown(_) => unknown += 1,
            }
            idle.push(completion.client);
        }
    }
    pool.close(Duration::from_secs(1), &mut completions).expect("the poll works");
    unknown
}

/// A cluster under load.
struct LoadedCluster {
    subject: Subject,
    load: Load,
}

/// The results for one kind of failure, in milliseconds.
#[derive(Default)]
struct FailureResults {
    outages: Vec<f64>,
    silences: Vec<f64>,
    /// p99 and maximum of the latency in a window before the failure, after it, and after the restart.
    before: Vec<(f64, f64)>,
    after_failure: Vec<(f64, f64)>,
    after_restart: Vec<(f64, f64)>,
    unknown: u64,
}

impl LoadedCluster {
    fn start(synodd: &Path, flags: &[String]) -> LoadedCluster {
        let subject = Subject::start_build(synodd, 3, flags);
        let load = Load::start(&subject.cluster, WRITES);
        LoadedCluster { subject, load }
    }

    fn cluster(&mut self) -> &mut TestCluster {
        &mut self.subject.cluster
    }

    /// Measures the baseline. Returns the leader.
    fn measure_baseline(&mut self, results: &mut FailureResults) -> u16 {
        let leader = self.cluster().wait_for_leader();
        self.load.receive();
        self.load.results.clear();
        let from = now();
        self.cluster().rest(QUIET);
        results.before.push(self.worst(from));
        leader
    }

    /// p99 and maximum of the latency since `from`.
    fn worst(&mut self, from: Instant) -> (f64, f64) {
        let latencies = self.load.latencies(from, now());
        (latencies.at(0.99), latencies.at(1.0))
    }

    /// Kills the leader, waits for the next write, and restarts the node.
    fn kill_leader(&mut self, results: &mut FailureResults) {
        let leader = self.measure_baseline(results);
        let killed = now();
        assert!(self.cluster().kill_node(leader), "the leader runs");
        let gone = now();
        let first = loop {
            self.listen(Duration::from_millis(20));
            if let Some(first) = self.load.first_begun_after(gone) {
                break first;
            }
            assert!(gone.elapsed() < OUTAGE_MAX, "no write was acknowledged after the leader's death");
        };
        self.listen(WINDOW.saturating_sub(gone.elapsed()));
        results.outages.push(millis(first.ended - killed));
        results.silences.push(self.load.silence(killed, now()));
        results.after_failure.push(self.worst(killed));
        self.bring_back(leader, results);
    }

    /// Terminates the leader, which hands over its leadership, and restarts it.
    fn terminate_leader(&mut self, results: &mut FailureResults) {
        let leader = self.measure_baseline(results);
        let asked = now();
        assert!(self.cluster().signal(leader, Signal::TERM), "the leader runs");
        while self.cluster().is_running(leader) {
            self.listen(Duration::from_millis(5));
        }
        self.listen(WINDOW.saturating_sub(asked.elapsed()));
        results.silences.push(self.load.silence(asked, now()));
        results.after_failure.push(self.worst(asked));
        self.bring_back(leader, results);
    }

    /// Kills a follower and restarts it.
    fn kill_follower(&mut self, results: &mut FailureResults) {
        let leader = self.measure_baseline(results);
        let follower = leader % 3 + 1;
        let killed = now();
        assert!(self.cluster().kill_node(follower), "the follower runs");
        self.listen(WINDOW);
        results.silences.push(self.load.silence(killed, now()));
        results.after_failure.push(self.worst(killed));
        self.bring_back(follower, results);
    }

    /// Starts a node and waits until it has caught up.
    fn bring_back(&mut self, node: u16, results: &mut FailureResults) {
        let started = now();
        self.cluster().start_node(node).expect("the node can be started");
        self.listen(WINDOW);
        results.after_restart.push(self.worst(started));
        while !is_back(self.cluster(), node) {
            self.listen(Duration::from_millis(100));
            assert!(started.elapsed() < RETURN_MAX, "node {node} does not come back");
        }
    }

    /// Waits, and reads the nodes' logs meanwhile.
    fn listen(&mut self, span: Duration) {
        let until = now() + span;
        loop {
            let left = until.saturating_duration_since(now());
            self.cluster().pump(left, |_, _| {}).expect("log lines can be read");
            if left.is_zero() {
                return;
            }
        }
    }
}

/// Whether `node` has caught up according to the leader, and votes.
pub(crate) fn is_back(cluster: &TestCluster, node: u16) -> bool {
    let Some(leader) = cluster.leader() else { return false };
    let (Some(leading), Some(following)) = (cluster.status(leader), cluster.status(node)) else {
        return false;
    };
    let rows = leading["followers"].as_array().cloned().unwrap_or_default();
    let row = rows.into_iter().find(|row| row["id"] == node);
    let lag = row.and_then(|row| Some(leading["chosen"].as_u64()?.saturating_sub(row["chosen"].as_u64()?)));
    following["voter"] == true && lag.is_some_and(|lag| lag <= LAG_MAX)
}

/// Causes `count` failures of one kind, on as many clusters as necessary.
fn many(
    synodd: &Path,
    count: usize,
    flags: &[String],
    event: fn(&mut LoadedCluster, &mut FailureResults),
) -> FailureResults {
    let mut results = FailureResults::default();
    let mut left = count;
    while left > 0 {
        let mut stage = LoadedCluster::start(synodd, flags);
        for _ in 0..left.min(EVENTS_PER_CLUSTER) {
            event(&mut stage, &mut results);
            left -= 1;
        }
        results.unknown += stage.load.finish();
    }
    results
}

/// Times from killing the leader to the next acknowledged write, in milliseconds.
pub(crate) fn outages(count: usize, flags: &[String]) -> Spread {
    outages_of(Path::new(support::SYNODD), count, flags)
}

/// The same with this `synodd`.
pub(crate) fn outages_of(synodd: &Path, count: usize, flags: &[String]) -> Spread {
    many(synodd, count, flags, LoadedCluster::kill_leader).outages.into_iter().collect()
}

pub(crate) const COLUMNS: [&str; 6] = ["what, ms", "times", "p50", "p90", "p99", "most"];

/// Runs the benchmark and prints its results.
pub(crate) fn run(args: &Args) {
    let (synodd, flags) = (Path::new(support::SYNODD), args.flags.list());
    println!("{CLIENTS} putting clients, three nodes\n\n{}", head(&COLUMNS));
    let killed = many(synodd, args.kills, &flags, LoadedCluster::kill_leader);
    print("leader killed: to the next write", &killed.outages);
    print("leader killed: no write acknowledged", &killed.silences);
    let handed = many(synodd, args.others, &flags, LoadedCluster::terminate_leader);
    print("leader ends cleanly: no write acknowledged", &handed.silences);
    print("leader ends cleanly: slowest write", &second(&handed.after_failure));
    let follower = many(synodd, args.others, &flags, LoadedCluster::kill_follower);
    print("nothing happens: p99 of writes", &first(&follower.before));
    print("nothing happens: slowest write", &second(&follower.before));
    print("follower killed: p99 of writes", &first(&follower.after_failure));
    print("follower killed: slowest write", &second(&follower.after_failure));
    print("follower back: p99 of writes", &first(&follower.after_restart));
    print("follower back: slowest write", &second(&follower.after_restart));
    println!(
        "\nwrites with an unknown end: {} (killed), {} (clean end), {} (follower)",
        killed.unknown, handed.unknown, follower.unknown
    );
    let events = [("leader_killed", &killed), ("hand_over", &handed), ("follower", &follower)];
    let json = events.map(|(name, results)| (name.to_owned(), results.json()));
    args.json.write(&Value::Object(json.into_iter().collect()));
}

impl FailureResults {
    fn json(&self) -> Value {
        json!({
            "outages_ms": self.outages,
            "silences_ms": self.silences,
            "before_p99_and_most_ms": self.before,
            "death_p99_and_most_ms": self.after_failure,
            "back_p99_and_most_ms": self.after_restart,
            "unknown": self.unknown,
        })
    }
}

pub(crate) fn print(name: &str, numbers: &[f64]) {
    let spread: Spread = numbers.iter().copied().collect();
    let quantiles = [0.5, 0.9, 0.99, 1.0].map(|quantile| shown(spread.at(quantile)));
    println!("{}", row([name.to_owned(), spread.len().to_string()].into_iter().chain(quantiles)));
}

fn first(pairs: &[(f64, f64)]) -> Vec<f64> {
    pairs.iter().map(|(first, _)| *first).collect()
}

fn second(pairs: &[(f64, f64)]) -> Vec<f64> {
    pairs.iter().map(|(_, second)| *second).collect()
}

fn millis(span: Duration) -> f64 {
    span.as_secs_f64() * 1e3
}
