//! What the failure of a leader costs an application: plain writes, Celery and Sidekiq, beside Redis with Sentinel.
//!
//! The subjects take turns, with one fault in each. Only the subject whose turn it is gets new jobs. *Gap*: the longest time
//! in a turn without an acknowledged write, or without a job that has run.

use crate::driver::{Driver, INTERRUPT, Row};
use crate::figure::{Figures, Spread};
use crate::redis::ask;
use crate::redis_server::connect;
use crate::sentinel::RedisWithSentinel;
use crate::settings::Settings;
use crate::support::failover::{Fault, Replica, VOTERS, start_voters, wait_until_whole};
use crate::support::jobs::{Access, Application, Library, PROGRESS_MAX};
use crate::support::run::Run;
use crate::support::{TestCluster, now};
use std::sync::atomic::Ordering;
use std::time::Duration;

const LOADS: [Library; 3] = [Library::Writes, Library::Celery, Library::Sidekiq];
/// How long a leader stays cut off. A killed one is started again once all loads have moved on.
const CUT: Duration = Duration::from_secs(8);

enum Store {
    /// The clients use the replica if there is one, and otherwise the Sentinel ports.
    Synod(Box<TestCluster>, Option<Replica>),
    Redis(Box<RedisWithSentinel>),
}

impl Store {
    fn synod(settings: &Settings, has_replica: bool) -> Store {
        let mut cluster = start_voters(&settings.synodd(), &settings.flags(&[]));
        let replica = has_replica.then(|| Replica::add(&mut cluster, &settings.synodd()));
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

    /// Makes the voter with the most clients the leader. Clients may stay at any Synod node, and a fault elsewhere would
    /// spare them, while in Redis it always hits them.
    fn lead_at_the_clients(&mut self) {
        let Store::Synod(cluster, None) = self else { return };
        let clients = |id: &u16| {
            let info = ask(&connect(cluster.redis_address(*id)), "INFO clients");
            info.lines().find_map(|line| line.strip_prefix("connected_clients:")?.parse::<u32>().ok())
        };
        let busiest = VOTERS.into_iter().max_by_key(clients).expect("there are voters");
        cluster.synod(["members", "leader", &busiest.to_string()]).run().ok();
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
        let (until, step) = (now() + PROGRESS_MAX, Duration::from_millis(20));
        while !is_over(&self.applications) {
            assert!(!INTERRUPT.load(Ordering::Relaxed), "interrupted");
            assert!(now() < until, "timed out: {what}");
            self.applications.iter_mut().for_each(Application::supervise);
            match &mut self.store {
                Store::Synod(cluster, _) => cluster.rest(step),
                Store::Redis(_) => std::thread::sleep(step),
            }
        }
    }

    fn rest(&mut self, span: Duration) {
        let until = now() + span;
        self.supervise("a rest", |_| now() >= until);
    }

    fn take_turn(&mut self, fault: Fault) {
        self.store.wait_until_whole();
        self.store.lead_at_the_clients();
        let leader = self.store.wait_until_whole();
        self.applications.iter().for_each(|application| application.set_paused(false));
        // Sentinel checks once a second, so the fault must not keep step with it.
        self.rest(Duration::from_millis(fastrand::u64(1000..2000)));

        let began = now();
        self.store.set_failed(fault, leader, true);
        if fault == Fault::Cut {
            self.rest(CUT);
            self.store.set_failed(fault, leader, false);
            // A former master of Redis takes writes until a Sentinel has told it of the new one.
            self.store.wait_until_whole();
            self.applications.iter().for_each(Application::stop_waiting);
        }

        // The turn of a load ends when it has sent and completed new jobs.
        let (goals, mut gaps) = (self.applications.each_ref().map(Application::future_job), [None; 3]);
        self.supervise("all loads go on", |all| {
            for ((application, goal), gap) in all.iter().zip(goals).zip(&mut gaps) {
                if gap.is_none() && application.has_reached(goal) {
                    *gap = Some(application.longest_gap(began).as_secs_f64());
                    application.set_paused(true);
                }
            }
            gaps.iter().all(Option::is_some)
        });
        self.gaps.iter_mut().zip(gaps).for_each(|(all, gap)| all.extend(gap));
        if fault == Fault::Kill {
            self.store.set_failed(fault, leader, false);
        }
    }

    /// Ends a load, and adds up its turns.
    fn figures(&mut self, load: usize) -> Figures {
        self.store.wait_until_whole();
        self.supervise("the worker is done", |all| all[load].is_done());
        let (outcome, gaps) = (self.applications[load].finish(), Spread::from_iter(self.gaps[load].iter().copied()));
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

pub(crate) fn queues(settings: &Settings, driver: &mut Driver) {
    let kills = settings.kills.unwrap_or(12);
    for (fault, turns, name) in [(Fault::Kill, kills, "kills"), (Fault::Cut, kills.div_ceil(4), "partitions")] {
        let redis = Store::Redis(Box::new(RedisWithSentinel::start(&settings.redis_server, fault)));
        let mut subjects = [
            ("Synod, replica", Subject::start(Store::synod(settings, true))),
            ("Synod, Sentinel", Subject::start(Store::synod(settings, false))),
            ("Redis, Sentinel", Subject::start(redis)),
        ];
        for _ in 0..turns {
            subjects.iter_mut().for_each(|(_, subject)| subject.take_turn(fault));
        }
        let row = |(load, library)| Row { name: format!("{library:?}, {turns} {name}"), load, targets: &[] };
        let rows = Vec::from_iter(LOADS.into_iter().enumerate().map(row));
        driver.rows(1, &mut subjects, &rows, |subject, load| subject.figures(*load));
    }
}
