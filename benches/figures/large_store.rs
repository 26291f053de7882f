//! Three nodes with ten million strings of 16 bytes under keys of 16 bytes. `SYNOD_RELEASE_DIR` adds an older build.

use crate::background::{Writes, beside};
use crate::cluster::{Cluster, SNAPSHOT_MAX};
use crate::conditions::Delays;
use crate::driver::{Bound, Driver, Target};
use crate::failover::{Failure, fail};
use crate::figure::{Figures, RATE, millis};
use crate::now;
use crate::redis::{ask, info};
use crate::redis_server::connect;
use crate::settings::Settings;
use std::time::Duration;
use synod_cluster::local::REDIS_ADDRESS;

const VALUE: &str = "0123456789abcdef";
/// The builds take turns at adding this many parts of their keys.
const PARTS: usize = 10;
/// The keys of one `MSET`.
const BATCH_KEYS: usize = 1_000;
/// The distance between two new keys. It is a prime that must not divide the number of keys.
const STRIDE: usize = 3_141_601;
const NOT_HIGHER: &[Target] = &[("older", Bound::AtMost(1.25))];
const NOT_LOWER: &[Target] = &[("older", Bound::AtLeast(0.8))];

struct Store {
    cluster: Cluster,
    keys: usize,
    /// The longest `MSET` so far.
    longest: Duration,
}

impl Store {
    /// Adds the next part of `all` keys, out of order.
    fn grow(&mut self, all: usize) -> Figures {
        let leader = self.cluster.wait_for_leader();
        let socket = connect(self.cluster.redis_address(leader));
        let mut took = Duration::ZERO;
        for first in (self.keys..self.keys + all / PARTS).step_by(BATCH_KEYS) {
            let pair = |number| format!(" {}{:015} {VALUE}", Writes::PREFIX, number * STRIDE % all);
            let command = format!("MSET{}", String::from_iter((first..first + BATCH_KEYS).map(pair)));
            let sent = now();
            ask(&socket, &command);
            took += sent.elapsed();
            self.longest = self.longest.max(sent.elapsed());
        }
        self.keys += all / PARTS;
        self.cluster.wait_for_snapshots();
        Figures::of(RATE, (all / PARTS) as f64 / took.as_secs_f64())
    }

    fn memory(&mut self) -> Figures {
        let leader = self.cluster.wait_for_leader();
        Figures::of("resident MiB", info(self.cluster.redis_address(leader), "used_memory_rss") / f64::from(1 << 20))
    }

    /// 64 clients overwrite random keys.
    fn overwrite(&mut self, span: Duration) -> Figures {
        let pool = self.cluster.pool(64);
        let began = now();
        let (writes, ()) = beside(|work| Writes::run(pool, self.keys, VALUE.len(), work), || self.cluster.rest(span));
        self.cluster.wait_for_snapshots();
        writes.latencies(began, began + span).figures(span)
    }

    fn snapshot(&mut self) -> Figures {
        let leader = self.cluster.wait_for_leader();
        ask(&connect(self.cluster.redis_address(leader)), "INCR changes");
        let applied = self.cluster.status(leader).and_then(|status| status["applied"].as_u64());
        let began = now();
        self.cluster.ask(leader, "snapshot").expect("the debug port answers");
        let is_written = self.cluster.wait_until(SNAPSHOT_MAX, |nodes| {
            nodes.status(leader).is_some_and(|status| status["snapshot_slot"].as_u64() >= applied)
        });
        assert!(is_written, "the snapshot does not end");
        Figures::of("seconds", began.elapsed().as_secs_f64())
    }

    fn restart(&mut self) -> Figures {
        let follower = self.cluster.follower();
        self.cluster.kill(follower);
        let began = now();
        self.cluster.start_node(follower).expect("the node can be started");
        self.cluster.catch_up(follower, |_| {});
        Figures::of("seconds", began.elapsed().as_secs_f64())
    }
}

pub(crate) fn large_store(settings: &Settings, driver: &mut Driver) {
    let keys = settings.keys_or(10_000_000).next_multiple_of(PARTS * BATCH_KEYS);
    let flags = settings.flags(&["--redis-listen", REDIS_ADDRESS]);
    let builds = [("Synod", Some(settings.synodd())), ("older", settings.older_synodd())];
    let stores = &mut Vec::from_iter(builds.into_iter().filter_map(|(name, synodd)| {
        let cluster = Cluster::start_build(&synodd?, 3, Delays::default(), &flags);
        Some((name, Store { cluster, keys: 0, longest: Duration::ZERO }))
    }));
    let rounds = settings.rounds_or(3);
    driver.row(PARTS, stores, ("new keys", NOT_LOWER), |store| store.grow(keys));
    driver.row(1, stores, ("longest pause", NOT_HIGHER), |store| Figures::of("ms", millis(store.longest)));
    driver.row(1, stores, ("memory", NOT_HIGHER), Store::memory);
    let puts = driver.row(3 * rounds, stores, ("puts", NOT_LOWER), |store| store.overwrite(settings.span_or(1.0)));
    if stores.len() > 1 {
        driver.check("p99 of puts: Synod / older", puts.ratio("older", "p99, ms"), NOT_HIGHER[0].1);
    }
    driver.row(rounds, stores, ("snapshot", NOT_HIGHER), Store::snapshot);
    driver.row(rounds, stores, ("restart", NOT_HIGHER), Store::restart);
    driver.row(rounds, stores, ("failover", NOT_HIGHER), |store| fail(&mut store.cluster, Failure::LeaderKilled));
}
