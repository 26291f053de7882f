//! Synod, etcd and Redis under one load generator, with slow disks and with long links.
//!
//! Synod and etcd have three nodes, durable writes and linearizable reads. Redis is a single server that syncs every
//! write.

use crate::cluster::Cluster;
use crate::conditions::Delays;
use crate::driver::Bound::{AtLeast, AtMost};
use crate::driver::{Driver, Measured, Target};
use crate::etcd::Etcd;
use crate::figure::{Figures, RATE};
use crate::generator::{self, Clients, Connections, Group, Operation, Role, SynodClients};
use crate::redis_server::RedisServer;
use crate::settings::{Settings, Store};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

/// A name, the numbers of readers and writers, and the node of their clients. If there are readers, only they are measured.
type Load = (&'static str, usize, usize, Role);

const WRITERS: Load = ("w64", 0, 64, Role::Leader);
const DISK_LOADS: [Load; 6] = [
    ("w1", 0, 1, Role::Leader),
    ("w4", 0, 4, Role::Leader),
    WRITERS,
    ("r64", 64, 0, Role::Leader),
    ("r1+w4", 1, 4, Role::Leader),
    ("r1+w8", 1, 8, Role::Leader),
];
const LINK_LOADS: [Load; 5] = [
    ("w1", 0, 1, Role::Leader),
    ("r1", 1, 0, Role::Leader),
    ("follower-w1", 0, 1, Role::Follower),
    ("follower-r1", 1, 0, Role::Follower),
    WRITERS,
];
/// Rounds of the tables whose measurements are long and vary little.
const FEW_ROUNDS: usize = 3;
const THREADS_MAX: usize = 8;
const WARMUP: Duration = Duration::from_millis(100);
/// Time that a cluster has to work around its leader's slow disk.
const SLOW_LEADER_GRACE: Duration = Duration::from_secs(6);

/// The targets of a row, by its name.
fn targets(row: &str) -> Vec<Target> {
    let (etcd, redis) = match row {
        "0 ms syncs, w64" => (8.0, 0.8),
        "0 ms syncs, r64" => (10.0, 0.9),
        "2 ms syncs, w64" => (4.0, 1.1),
        "2 ms syncs, r1+w8" => (10.0, 10.0),
        _ => return vec![("older", AtLeast(0.95))],
    };
    vec![("older", AtLeast(0.95)), ("etcd", AtLeast(etcd)), ("Redis", AtLeast(redis))]
}

/// A running store.
trait Server {
    fn connect(&mut self, role: Role, count: usize) -> Box<dyn Clients>;

    /// A few clients have a thread each, as if they were separate programs. Many share one, which leaves the cores to the
    /// servers.
    fn groups(&mut self, (_, readers, writers, role): Load) -> Vec<Group> {
        let mut groups = Vec::new();
        for (operation, count) in [(Operation::Get, readers), (Operation::Put, writers)] {
            let (threads, each) = if count <= THREADS_MAX { (count, 1) } else { (1, count) };
            groups.extend((0..threads).map(|_| (self.connect(role, each), operation)));
        }
        groups
    }
}

impl Server for Cluster {
    fn connect(&mut self, role: Role, count: usize) -> Box<dyn Clients> {
        let node = if role == Role::Leader { self.wait_for_leader() } else { self.follower() };
        let endpoints = match (self.links.is_empty(), role) {
            (true, Role::Leader) => self.addresses(),
            (true, Role::Follower) => vec![self.address(node).to_string()],
            (false, _) => vec![self.redis_address(node).to_string()],
        };
        Box::new(SynodClients::new(&endpoints, count))
    }
}

impl Server for Etcd {
    fn connect(&mut self, role: Role, count: usize) -> Box<dyn Clients> {
        Box::new(Connections::new(count, || self.client(role).expect("etcd has a leader")))
    }
}

impl Server for RedisServer {
    fn connect(&mut self, _: Role, count: usize) -> Box<dyn Clients> {
        Box::new(Connections::new(count, || self.client()))
    }
}

/// Starts Synod and the other stores, and writes their keys.
fn start(settings: &Settings, delays: Delays) -> Vec<(&'static str, Box<dyn Server>)> {
    let synod = |synodd: PathBuf| Box::new(Cluster::start_build(&synodd, 3, delays, &settings.flags(&[])));
    let mut servers: Vec<(_, Box<dyn Server>)> = vec![("Synod", synod(settings.synodd()))];
    for store in &settings.stores {
        servers.push(match store {
            Store::Older => ("older", synod(settings.older_synodd().expect("`older` needs SYNOD_RELEASE_DIR"))),
            Store::Etcd => ("etcd", Box::new(Etcd::start(&settings.etcd, delays))),
            // It has no peers.
            Store::Redis if delays.round_trip.is_zero() => {
                ("Redis", Box::new(RedisServer::start(&settings.redis_server, delays.sync)))
            }
            Store::Synod | Store::Redis => continue,
        });
    }
    for (_, server) in &mut servers {
        generator::fill(&mut *server.connect(Role::Leader, 64));
    }
    servers
}

/// Measures each selected load. Returns Synod's median latency in milliseconds, by load.
fn measure(
    settings: &Settings,
    driver: &mut Driver,
    (condition, delays): (String, Delays),
    (loads, rounds): (&[Load], usize),
) -> BTreeMap<&'static str, f64> {
    let names: Vec<&str> = DISK_LOADS.iter().chain(&LINK_LOADS).map(|load| load.0).collect();
    assert!(settings.loads.iter().all(|name| names.contains(&name.as_str())), "the loads are {names:?}");
    let mut servers = start(settings, delays);
    let warmup = WARMUP.max(2 * delays.round_trip);
    let span = settings.span_or(0.5);
    let mut row = |load: Load| -> Measured {
        let mut clients: Vec<_> = servers.iter_mut().map(|(name, server)| (*name, server.groups(load))).collect();
        let name = format!("{condition}, {}", load.0);
        driver.row(rounds, &mut clients, (&name, &targets(&name)), |groups| generator::measure(groups, warmup, span))
    };
    let selected = loads.iter().filter(|load| settings.selects(load.0));
    selected.map(|load| (load.0, row(*load).spread("p50, ms").median())).collect()
}

pub(crate) fn disks(settings: &Settings, driver: &mut Driver) {
    for &ms in &settings.syncs {
        let delays = Delays { sync: Duration::from_millis(ms), ..Delays::default() };
        let p50 = measure(settings, driver, (format!("{ms} ms syncs"), delays), (&DISK_LOADS, settings.rounds_or(5)));
        for (load, what, most) in [("w4", "write", 1.3), ("r1+w4", "read beside them", 0.2)] {
            if let (10, Some(own), Some(lone)) = (ms, p50.get(load), p50.get("w1")) {
                driver.check(
                    format!("10 ms syncs, 4 writers: median {what}, in lone writes"),
                    own / lone,
                    AtMost(most),
                );
            }
        }
    }
}

pub(crate) fn links(settings: &Settings, driver: &mut Driver) {
    for &ms in &settings.links {
        let delays = Delays { round_trip: Duration::from_millis(ms), ..Delays::default() };
        let rounds = settings.rounds_or(FEW_ROUNDS).min(FEW_ROUNDS);
        let p50 = measure(settings, driver, (format!("{ms} ms round trip"), delays), (&LINK_LOADS, rounds));
        if let (25, Some(read)) = (ms, p50.get("follower-r1")) {
            driver.check("25 ms links: read at a follower, in round trips", read / 25.0, AtMost(1.1));
        }
    }
}

pub(crate) fn slow_leader(settings: &Settings, driver: &mut Driver) {
    const SHARE: &str = "share of the rate before";
    let measured = driver.alone(settings.rounds_or(FEW_ROUNDS).min(FEW_ROUNDS), "w64, after 6 s", || {
        let mut cluster = Cluster::start(settings, &["--allow-faults"]);
        let mut clients = cluster.groups(WRITERS);
        let mut rate = |warmup| generator::measure(&mut clients, warmup, 4 * settings.span_or(0.5)).get(RATE);
        let healthy = rate(5 * WARMUP);
        let leader = cluster.wait_for_leader();
        let answer = cluster.ask(leader, "fault slow-sync 100ms 10m");
        assert!(answer.as_ref().is_ok_and(|answer| answer.trim_end().ends_with("OK")), "{answer:?}");
        Figures::of(SHARE, rate(SLOW_LEADER_GRACE) / healthy)
    });
    driver.check(format!("the leader's syncs take 100 ms: {SHARE}"), measured.spread(SHARE).median(), AtLeast(0.7));
}
