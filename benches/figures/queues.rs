//! What the failure of a leader costs an application: plain writes, Celery and Sidekiq, beside Redis with Sentinel.
//!
//! The subjects run at the same time, because they mostly wait. Each of their turns has one fault. *Gap*: the longest time in
//! a turn without an acknowledged write, or without a job that has run.
//!
//! Each store has three machines, whose syncs are delayed by 2 ms. A kill is `kill -9`, which closes the connections, so Synod
//! notices it at once. A partition cuts the leader off from the other servers, but not from the clients. Before each fault, the
//! benchmark lets the suspicion of the last one end. It then moves Synod's leadership and its Sentinel clients to the next
//! node, because a fault of Redis' master always hits the clients.
//!
//! Each load has one producer, which sends at most 50 jobs a second. Celery has a worker with two processes, and Sidekiq one with
//! five threads. A worker that exits is started again. Sentinel clients have the settings of docs/reference/redis-libraries.md,
//! and the replica's clients their defaults. Synod runs with `--redis-timeout 10s`. Redis runs with `appendfsync always` and
//! `down-after-milliseconds 2000`, where the default is 30,000.
//!
//! The last rows measure what receipts cost without a fault.

use crate::conditions::Wrapper;
use crate::driver::{Bound, Driver, INTERRUPT, Row};
use crate::figure::{Figures, Spread};
use crate::redis::ask;
use crate::redis_server::connect;
use crate::sentinel::RedisWithSentinel;
use crate::settings::Settings;
use crate::support::failover::{Fault, Replica, SUSPICION, VOTERS, start_voters, wait_for_receipts, wait_until_whole};
use crate::support::jobs::{Access, Application, Library, PROGRESS_MAX};
use crate::support::run::Run;
use crate::support::{TestCluster, now};
use std::io::{BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::Duration;

const LOADS: [Library; 3] = [Library::Writes, Library::Celery, Library::Sidekiq];
/// How long a leader stays cut off. A killed one is started again once all loads have moved on.
const CUT: Duration = Duration::from_secs(8);

/// What is added to every sync during faults. With fast syncs, few faults come between a pop and its reply.
const SLOW_SYNC: Duration = Duration::from_millis(2);
const JOB_BYTES: usize = 1_000;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Setup {
    Sentinel,
    NoReceipts,
    Replica,
    Redis,
}

enum Store {
    /// The clients use the replica if there is one, and otherwise the Sentinel ports.
    Synod(Box<TestCluster>, Option<Replica>),
    Redis(Box<RedisWithSentinel>),
}

impl Store {
    fn start(settings: &Settings, setup: Setup, program: &Path, fault: Fault) -> Store {
        if setup == Setup::Redis {
            return Store::Redis(Box::new(RedisWithSentinel::start(program, fault)));
        }
        let mut cluster = start_synod(settings, program, setup != Setup::NoReceipts);
        let replica = (setup == Setup::Replica).then(|| Replica::add(&mut cluster, program));
        Store::Synod(Box::new(cluster), replica)
    }

    fn access(&self) -> Access {
        match self {
            Store::Synod(_, Some(replica)) => Access::Address(replica.address),
            Store::Synod(cluster, None) => Access::Sentinels(VOTERS.map(|id| cluster.sentinel_address(id))),
            Store::Redis(redis) => Access::Sentinels(redis.sentinels()),
        }
    }

    /// Waits until the store has recovered from all faults, and returns its leader.
    fn wait_until_whole(&mut self) -> u16 {
        match self {
            Store::Synod(cluster, _) => wait_until_whole(cluster),
            Store::Redis(redis) => redis.wait_until_whole(),
        }
    }

    /// Makes a voter the leader, and moves the Sentinel clients to it. They may stay at any Synod node, and a fault elsewhere
    /// would spare them, while in Redis it always hits them.
    fn gather_at(&mut self, node: u16) {
        let Store::Synod(cluster, _) = self else { return };
        cluster.synod(["members", "leader", &node.to_string()]).run().ok();
        cluster.rest(Duration::from_millis(500)); // until all Sentinel ports name it
        for other in VOTERS.into_iter().filter(|id| *id != node) {
            let address = cluster.redis_address(other);
            ask(&connect(address), &format!("CLIENT KILL LADDR {address}"));
        }
    }

    fn set_failed(&mut self, fault: Fault, node: u16, is_failed: bool) {
        match self {
            Store::Synod(cluster, _) if is_failed => fault.begin(cluster, node),
            Store::Synod(cluster, _) => fault.end(cluster, node),
            Store::Redis(redis) => redis.set_failed(node, is_failed),
        }
    }
}

struct Subject {
    /// One for each of [`LOADS`]. They end before the store.
    applications: [Application; 3],
    /// For each load, the gap of each turn in seconds.
    gaps: [Vec<f64>; 3],
    store: Store,
}

impl Subject {
    fn start(store: Store) -> Subject {
        let applications = LOADS.map(|library| Application::start(library, store.access()));
        let mut subject = Subject { applications, gaps: Default::default(), store };
        subject.supervise("all loads start", |all| all.iter().all(Application::has_started));
        subject
    }

    /// Restarts the workers that exit, until `is_over` returns true.
    fn supervise(&mut self, what: &str, mut is_over: impl FnMut(&[Application; 3]) -> bool) {
        let until = now() + PROGRESS_MAX;
        let step = Duration::from_millis(20);
        while !is_over(&self.applications) {
            assert!(!INTERRUPT.load(Ordering::Relaxed), "interrupted");
            assert!(now() < until, "timed out: {what}");

            for application in &mut self.applications {
                application.supervise();
            }
            match &mut self.store {
                Store::Synod(cluster, _) => cluster.rest(step),
                Store::Redis(_) => thread::sleep(step),
            }
        }
    }

    fn rest(&mut self, span: Duration) {
        let until = now() + span;
        self.supervise("a rest", |_| now() >= until);
    }

    /// Lets all loads send and complete new jobs, and pauses them again.
    fn make_progress(&mut self) {
        for application in &self.applications {
            application.set_paused(false);
        }
        let goals = self.applications.each_ref().map(Application::future_job);
        self.supervise("all loads go on", |all| all.iter().zip(goals).all(|(load, goal)| load.has_reached(goal)));
        for application in &self.applications {
            application.set_paused(true);
        }
    }

    /// Fails this Synod node, or the master of Redis, once the last fault has left no suspicion.
    fn take_turn(&mut self, fault: Fault, node: u16) {
        self.store.wait_until_whole();
        self.rest(SUSPICION);
        self.store.gather_at(node);
        self.make_progress();
        let leader = self.store.wait_until_whole();
        for application in &self.applications {
            application.set_paused(false);
        }
        // Sentinel checks once a second, so the fault must not keep step with it.
        self.rest(Duration::from_millis(fastrand::u64(1000..2000)));

        let began = now();
        self.store.set_failed(fault, leader, true);
        if fault == Fault::Cut {
            self.rest(CUT);
            self.store.set_failed(fault, leader, false);
            // A former master of Redis takes writes until a Sentinel has told it of the new one.
            self.store.wait_until_whole();
            for application in &self.applications {
                application.stop_waiting();
            }
        }

        // The turn of a load ends when it has sent and completed new jobs.
        let goals = self.applications.each_ref().map(Application::future_job);
        let mut gaps = [None; 3];
        self.supervise("all loads go on", |all| {
            for ((application, goal), gap) in all.iter().zip(goals).zip(&mut gaps) {
                if gap.is_none() && application.has_reached(goal) {
                    *gap = Some(application.longest_gap(began).as_secs_f64());
                    application.set_paused(true);
                }
            }
            gaps.iter().all(Option::is_some)
        });
        for (all, gap) in self.gaps.iter_mut().zip(gaps) {
            all.extend(gap);
        }
        if fault == Fault::Kill {
            self.store.set_failed(fault, leader, false);
        }
    }

    /// Waits until the jobs in doubt have returned, and the workers have gone on after that.
    fn settle(&mut self) {
        let leader = self.store.wait_until_whole();
        if let Store::Synod(cluster, _) = &mut self.store {
            wait_for_receipts(cluster, leader);
        }
        self.make_progress();
    }

    /// Ends a load, and adds up its turns.
    fn figures(&mut self, load: usize) -> Figures {
        self.supervise("the worker is done", |all| all[load].is_done());
        let outcome = self.applications[load].finish();
        let gaps = Spread::from_iter(self.gaps[load].iter().copied());
        Figures::of("median gap, s", gaps.median())
            .and("longest gap, s", gaps.max())
            .and("acknowledged", outcome.acknowledged as f64)
            .and("lost", outcome.lost.len() as f64)
            .and("delayed", outcome.delayed.len() as f64)
            .and("run twice", outcome.repeated.len() as f64)
            .and("producer errors", outcome.producer_errors.len() as f64)
            .and("worker exits", outcome.worker_exits.into())
    }
}

fn start_synod(settings: &Settings, synodd: &Path, redelivers: bool) -> TestCluster {
    let flags: &[&str] = if redelivers { &[] } else { &["--redis-redeliver", "none"] };
    start_voters(synodd, &settings.flags(flags))
}

/// The figures of each load after all turns of one subject.
fn suffer(settings: &Settings, setup: Setup, program: &Path, fault: Fault, turns: usize) -> [Figures; 3] {
    let mut subject = Subject::start(Store::start(settings, setup, program, fault));
    for node in VOTERS.into_iter().cycle().take(turns) {
        subject.take_turn(fault, node);
    }
    subject.settle();
    [0, 1, 2].map(|load| subject.figures(load))
}

fn faults(settings: &Settings, driver: &mut Driver, (fault, turns, name): (Fault, usize, &str)) {
    let setups = [
        ("Synod, Sentinel", Setup::Sentinel),
        ("Synod, Sentinel, no receipts", Setup::NoReceipts),
        ("Synod, replica", Setup::Replica),
        ("Redis, Sentinel", Setup::Redis),
    ];
    // A script cannot run while another thread's child still has it open for writing, so these are written first.
    let synodd = Wrapper::slow_syncs(&settings.synodd(), SLOW_SYNC);
    let redis = Wrapper::slow_syncs(&settings.redis_server, SLOW_SYNC);
    let mut subjects = thread::scope(|scope| {
        let runs = setups.map(|(name, setup)| {
            let program = if setup == Setup::Redis { &redis.path } else { &synodd.path };
            (name, scope.spawn(move || suffer(settings, setup, program, fault, turns)))
        });
        runs.map(|(name, run)| (name, run.join().expect("the subject has ended").map(Some)))
    });
    let row = |(load, library)| Row { name: format!("{library:?}, {turns} {name}"), load, targets: &[] };
    let rows = Vec::from_iter(LOADS.into_iter().enumerate().map(row));
    let measured = driver.rows(1, &mut subjects, &rows, |all, load| all[*load].take().expect("there is one round"));
    let lost = measured.iter().map(|row| row.spread("lost").max()).sum();
    driver.check(format!("jobs and writes lost in {turns} {name}, through Sentinel"), lost, Bound::AtMost(0.0));
}

/// Jobs per second of clients that each push a job and pop one, again and again.
fn job_rate(address: SocketAddr, clients: usize, span: Duration) -> Figures {
    let began = now();
    let work = || {
        let socket = connect(address);
        let push = format!("LPUSH queue:jobs {}\r\n", "x".repeat(JOB_BYTES));
        let mut replies = BufReader::new(&socket).lines().map(|line| line.expect("the node answers"));
        let mut jobs = 0;
        while now() < began + span {
            for (command, first_line, lines) in [(push.as_str(), ':', 1), ("BRPOP queue:jobs 0\r\n", '*', 5)] {
                (&socket).write_all(command.as_bytes()).expect("the node reads");
                let line = replies.next().unwrap_or_default();
                assert!(line.starts_with(first_line), "{line}");
                for _ in 1..lines {
                    replies.next();
                }
            }
            jobs += 1;
        }
        jobs
    };
    let jobs: u32 = thread::scope(|scope| {
        let workers = Vec::from_iter((0..clients).map(|_| scope.spawn(work)));
        workers.into_iter().map(|worker| worker.join().expect("the client has ended")).sum()
    });
    Figures::of("jobs/s", f64::from(jobs) / (now() - began).as_secs_f64())
}

fn rates(settings: &Settings, driver: &mut Driver) {
    for sync in [Duration::ZERO, SLOW_SYNC] {
        let synodd = Wrapper::slow_syncs(&settings.synodd(), sync);
        let mut subjects = [("with receipts", true), ("without", false)]
            .map(|(name, redelivers)| (name, start_synod(settings, &synodd.path, redelivers)));
        let targets = &[("without", Bound::AtLeast(0.85))];
        let name = |clients| format!("{} ms syncs, {clients} workers", sync.as_millis());
        let rows = [1, settings.clients_or(16)].map(|load| Row { name: name(load), load, targets });
        driver.rows(settings.rounds_or(5), &mut subjects, &rows, |cluster, clients| {
            let leader = cluster.wait_for_leader();
            job_rate(cluster.redis_address(leader), *clients, settings.span_or(1.0))
        });
    }
}

pub(crate) fn queues(settings: &Settings, driver: &mut Driver) {
    let kills = settings.kills.unwrap_or(20);
    for load in [(Fault::Kill, kills, "kills"), (Fault::Cut, VOTERS.len(), "partitions")] {
        if settings.selects(load.2) {
            faults(settings, driver, load);
        }
    }
    if settings.selects("rates") {
        rates(settings, driver);
    }
}
