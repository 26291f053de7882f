//! Synod, etcd and Redis in one run under one load generator, with slow disks and with long links.
//!
//! Synod and etcd have three nodes, durable writes and linearizable reads. Redis is a single server that syncs every
//! write. The stores take turns, so that a slow minute of the machine affects all of them.

use crate::etcd::Etcd;
use crate::failover;
use crate::figure::{Figure, Spread, head, row, shown};
use crate::generator::{self, Group, KEYS, Operation, VALUE};
use crate::machine::{JsonFile, Machine};
use crate::redis_server::RedisServer;
use crate::reference::References;
use crate::stores::{Delays, Role, Store, Synod};
use crate::subject::{NodeFlags, Programs};
use clap::ValueEnum;
use serde_json::{Value, json};
use std::path::PathBuf;
use std::time::Duration;

/// The programs and the rows. Lists are separated by spaces.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    programs: Programs,
    /// The etcd server
    #[arg(long, env = "ETCD", default_value = "etcd", value_name = "PROGRAM")]
    etcd: PathBuf,
    /// The Redis server
    #[arg(long, env = "REDIS_SERVER", default_value = "redis-server", value_name = "PROGRAM")]
    redis_server: PathBuf,
    /// The stores that Synod is compared with
    #[arg(long, env = "STORES", value_delimiter = ' ', default_value = "etcd redis")]
    stores: Vec<Kind>,
    /// The tables to measure
    #[arg(long, env = "TABLES", value_delimiter = ' ', default_value = "disks links slow-leader failover")]
    tables: Vec<Table>,
    /// Milliseconds added to every sync in the table `disks`
    #[arg(long, env = "SYNCS", value_delimiter = ' ', default_value = "0 2 10")]
    syncs: Vec<u64>,
    /// Round trips between nodes in the table `links`, in milliseconds
    #[arg(long, env = "LINKS", value_delimiter = ' ', default_value = "1 25 75")]
    links: Vec<u64>,
    /// Only these rows of both tables, such as `w64` or `r1+w8` [default: all]
    #[arg(long, env = "LOADS", value_delimiter = ' ')]
    loads: Vec<String>,
    /// Rounds, each with all stores. The tables `links` and `slow-leader` take at most three
    #[arg(long, env = "PAIRS", default_value_t = 5)]
    rounds: usize,
    /// Duration of one measurement, seconds
    #[arg(long, env = "SECS", default_value_t = 0.5)]
    secs: f64,
    /// How often the leader is killed
    #[arg(long, env = "KILLS", default_value_t = 11)]
    kills: usize,
    #[command(flatten)]
    flags: NodeFlags,
    #[command(flatten)]
    json: JsonFile,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Kind {
    /// The only store, if it is listed alone
    Synod,
    /// The build in SYNOD_RELEASE_DIR
    Older,
    Etcd,
    Redis,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Table {
    Disks,
    Links,
    SlowLeader,
    Failover,
}

/// A load. If it has readers, only they are measured.
#[derive(Clone, Copy)]
struct Load {
    name: &'static str,
    readers: usize,
    writers: usize,
    role: Role,
}

const fn load(name: &'static str, readers: usize, writers: usize, role: Role) -> Load {
    Load { name, readers, writers, role }
}

const WRITERS: Load = load("w64", 0, 64, Role::Leader);
const DISK_LOADS: [Load; 6] = [
    load("w1", 0, 1, Role::Leader),
    load("w4", 0, 4, Role::Leader),
    WRITERS,
    load("r64", 64, 0, Role::Leader),
    load("r1+w4", 1, 4, Role::Leader),
    load("r1+w8", 1, 8, Role::Leader),
];
const LINK_LOADS: [Load; 5] = [
    load("w1", 0, 1, Role::Leader),
    load("r1", 1, 0, Role::Leader),
    load("follower-w1", 0, 1, Role::Follower),
    load("follower-r1", 1, 0, Role::Follower),
    WRITERS,
];
/// Rounds of the tables whose measurements are long and vary little.
const FEW_ROUNDS: usize = 3;
const THREADS_MAX: usize = 8;
const WARMUP: Duration = Duration::from_millis(100);
/// Time that a cluster has to work around its leader's slow disk.
const SLOW_LEADER_GRACE: Duration = Duration::from_secs(6);

impl Load {
    /// A few clients have a thread each, as if they were separate programs. Many share one, which leaves the cores to the
    /// servers.
    fn connect(self, store: &mut dyn Store) -> Vec<Group> {
        let mut groups = Vec::new();
        for (operation, count) in [(Operation::Get, self.readers), (Operation::Put, self.writers)] {
            let (threads, each) = if count <= THREADS_MAX { (count, 1) } else { (1, count) };
            groups.extend((0..threads).map(|_| (store.connect(self.role, each), operation)));
        }
        groups
    }
}

/// The rounds of one load at each store. Synod is the first store.
struct Row {
    delays: Delays,
    load: &'static str,
    figures: Vec<(Kind, Vec<Figure>)>,
}

impl Row {
    fn spread(&self, store: usize, of: fn(&Figure) -> f64) -> Spread {
        self.figures[store].1.iter().map(of).collect()
    }

    /// Synod's rate divided by that of another store in the same round.
    fn ratio(&self, kind: Kind) -> Option<Spread> {
        let (_, other) = self.figures.iter().find(|(other, _)| *other == kind)?;
        let rounds = self.figures[0].1.iter().zip(other);
        Some(rounds.map(|(own, other)| own.ops_per_s / other.ops_per_s).collect())
    }

    fn median_ms(&self) -> f64 {
        self.spread(0, |figure| figure.p50_us / 1e3).median()
    }

    fn print(&self) {
        let delay = self.delays.sync + self.delays.round_trip;
        let mut cells = vec![delay.as_millis().to_string(), self.load.to_owned()];
        for (store, (kind, _)) in self.figures.iter().enumerate() {
            let median = |of| shown(self.spread(store, of).median());
            cells.push(median(|figure| figure.ops_per_s));
            let (p50, p99) = (median(|of| of.p50_us / 1e3), median(|of| of.p99_us / 1e3));
            cells.push(format!("{p50}, {p99}"));
            cells.extend(self.ratio(*kind).filter(|_| store > 0).map(|ratio| ratio.cell()));
        }
        println!("{}", row(cells));
    }

    fn json(&self) -> Value {
        let store = |(kind, figures): &(Kind, Vec<Figure>)| json!({ "store": format!("{kind:?}"), "rounds": figures.iter().map(Figure::json).collect::<Value>() });
        json!({
            "sync_ms": self.delays.sync.as_millis() as u64,
            "round_trip_ms": self.delays.round_trip.as_millis() as u64,
            "load": self.load,
            "stores": self.figures.iter().map(store).collect::<Value>(),
        })
    }
}

fn disk(ms: u64) -> Delays {
    Delays { sync: Duration::from_millis(ms), ..Delays::default() }
}

fn link(ms: u64) -> Delays {
    Delays { round_trip: Duration::from_millis(ms), ..Delays::default() }
}

/// Runs the benchmark and prints its results.
pub(crate) fn run(args: &Args) {
    for name in &args.loads {
        let names: Vec<&str> = DISK_LOADS.iter().chain(&LINK_LOADS).map(|load| load.name).collect();
        assert!(names.contains(&name.as_str()), "{name} is none of {names:?}");
    }
    let machine = Machine::inspect(&mut References::new());
    println!("{}; {KEYS} keys with values of {} bytes", machine.line(), VALUE.len());
    println!("w4: four writers; r1+w8: one reader beside eight writers, of which only the reader is measured");
    let has = |table| args.tables.contains(&table);
    let mut kinds = vec![Kind::Synod];
    kinds.extend(args.stores.iter().filter(|kind| **kind != Kind::Synod));
    let mut rows = Vec::new();
    if has(Table::Disks) {
        print_head("added to a sync, ms", &kinds);
        for ms in &args.syncs {
            rows.extend(measure(args, &kinds, disk(*ms), &DISK_LOADS, args.rounds));
        }
    }
    if has(Table::Links) {
        kinds.retain(|kind| *kind != Kind::Redis); // it has no peers
        print_head("round trip, ms", &kinds);
        for ms in &args.links {
            rows.extend(measure(args, &kinds, link(*ms), &LINK_LOADS, args.rounds.min(FEW_ROUNDS)));
        }
    }
    let shares = || (0..args.rounds.min(FEW_ROUNDS)).map(|_| slow_leader(args)).collect();
    let outages = || failover::outages_of(&args.programs.synodd(), args.kills, &args.flags.list());
    let (shares, outages) = (has(Table::SlowLeader).then(shares), has(Table::Failover).then(outages));
    let targets = print_targets(&rows, shares, outages);
    let rows: Value = rows.iter().map(Row::json).collect();
    (args.json).write(&json!({ "machine": machine.json(), "rows": rows, "targets": targets }));
}

fn print_head(condition: &str, kinds: &[Kind]) {
    let mut names = vec![condition.to_owned(), "load".to_owned()];
    for kind in kinds {
        names.extend([format!("{kind:?}, /s"), "p50, p99, ms".to_owned()]);
        names.extend((*kind != Kind::Synod).then(|| format!("Synod / {kind:?}")));
    }
    println!("\n{}", head(&names.iter().map(String::as_str).collect::<Vec<_>>()));
}

fn start(args: &Args, kind: Kind, delays: Delays) -> Box<dyn Store> {
    let synod = |synodd: PathBuf| Box::new(Synod::start(&synodd, delays, &args.flags.list()));
    let mut store: Box<dyn Store> = match kind {
        Kind::Synod => synod(args.programs.synodd()),
        Kind::Older => synod(args.programs.older_synodd().expect("`older` needs SYNOD_RELEASE_DIR")),
        Kind::Etcd => Box::new(Etcd::start(&args.etcd, delays)),
        Kind::Redis => Box::new(RedisServer::start(&args.redis_server, delays.sync)),
    };
    generator::fill(&mut *store.connect(Role::Leader, WRITERS.writers));
    store
}

/// Starts the stores, then measures and prints each selected load.
fn measure(args: &Args, kinds: &[Kind], delays: Delays, loads: &[Load], rounds: usize) -> Vec<Row> {
    let mut stores: Vec<_> = kinds.iter().map(|kind| start(args, *kind, delays)).collect();
    let warmup = WARMUP.max(2 * delays.round_trip);
    let is_selected = |load: &&Load| args.loads.is_empty() || args.loads.iter().any(|name| name == load.name);
    let measure = |load: &Load| {
        let mut clients: Vec<_> = stores.iter_mut().map(|store| load.connect(&mut **store)).collect();
        let mut figures: Vec<_> = kinds.iter().map(|kind| (*kind, Vec::new())).collect();
        for round in 0..rounds {
            // The stores also take turns at being first.
            for store in (round..round + kinds.len()).map(|turn| turn % kinds.len()) {
                let span = Duration::from_secs_f64(args.secs);
                let figure = generator::measure(&mut clients[store], warmup, span);
                figures[store].1.push(figure);
            }
        }
        let load = load.name;
        Row { delays, load, figures }
    };
    loads.iter().filter(is_selected).map(measure).inspect(Row::print).collect()
}

/// The put rate some time after the leader's syncs became slow, as a share of the rate before.
fn slow_leader(args: &Args) -> f64 {
    let flags = [args.flags.list(), vec!["--allow-faults".into()]].concat();
    let mut synod = Synod::start(&args.programs.synodd(), Delays::default(), &flags);
    let mut clients = WRITERS.connect(&mut synod);
    let span = Duration::from_secs_f64(4.0 * args.secs);
    let mut rate = |warmup| generator::measure(&mut clients, warmup, span).ops_per_s;
    let healthy = rate(5 * WARMUP);
    let leader = synod.leader();
    synod.fault(leader, "slow-sync 100ms 10m");
    rate(SLOW_LEADER_GRACE) / healthy
}

/// Prints the targets whose rows were measured.
fn print_targets(rows: &[Row], slow_leader: Option<Spread>, outages: Option<Spread>) -> Value {
    let find = |delays, load| rows.iter().find(|row| row.delays == delays && row.load == load);
    let in_lone_writes = |load| Some(find(disk(10), load)?.median_ms() / find(disk(10), "w1")?.median_ms());
    let ratio = |ms, load, kind| Some(find(disk(ms), load)?.ratio(kind)?.median());
    let round_trips = find(link(25), "follower-r1").map(|row| row.median_ms() / 25.0);
    let median = |spread: Option<Spread>| spread.map(|spread| spread.median());
    #[rustfmt::skip]
    let targets = [
        ("10 ms syncs, 4 writers: median write, in lone writes", in_lone_writes("w4"), "<=", 1.3),
        ("10 ms syncs, 4 writers: median read beside them, in lone writes", in_lone_writes("r1+w4"), "<=", 0.2),
        ("2 ms syncs, a reader beside 8 writers: times etcd", ratio(2, "r1+w8", Kind::Etcd), ">=", 10.0),
        ("2 ms syncs, a reader beside 8 writers: times Redis", ratio(2, "r1+w8", Kind::Redis), ">=", 10.0),
        ("2 ms syncs, 64 writers: times etcd", ratio(2, "w64", Kind::Etcd), ">=", 4.0),
        ("2 ms syncs, 64 writers: times Redis", ratio(2, "w64", Kind::Redis), ">=", 1.1),
        ("fast disk, 64 writers: times etcd", ratio(0, "w64", Kind::Etcd), ">=", 7.0),
        ("fast disk, 64 writers: times Redis", ratio(0, "w64", Kind::Redis), ">=", 0.8),
        ("fast disk, 64 readers: times etcd", ratio(0, "r64", Kind::Etcd), ">=", 10.0),
        ("fast disk, 64 readers: times Redis", ratio(0, "r64", Kind::Redis), ">=", 0.9),
        ("25 ms links: read at a follower, in round trips", round_trips, "<=", 1.1),
        ("the leader's syncs take 100 ms: share of the rate after 6 s", median(slow_leader), ">=", 0.7),
        ("kill -9 of the leader to the next write: median, ms", median(outages), "<=", 100.0),
    ];
    println!("\n{}", head(&["target", "measured", "wanted", "met"]));
    let print = |(name, measured, relation, bound): (&str, Option<f64>, &str, f64)| {
        let measured = measured?;
        let is_met = if relation == "<=" { measured <= bound } else { measured >= bound };
        let met = if is_met { "yes" } else { "no" };
        println!("{}", row([name, &shown(measured), &format!("{relation} {bound}"), met]));
        Some(json!({ "what": name, "measured": measured, "met": is_met }))
    };
    targets.into_iter().filter_map(print).collect()
}
