//! The settings of all tables. `make` passes its variables as environment: `make bench TABLES=redis PAIRS=3`.

use crate::support;
use std::path::PathBuf;
use std::time::Duration;

/// Benchmarks clusters of real processes. Lists are separated by spaces. Without a default here, each table has its own
#[derive(clap::Parser)]
pub(crate) struct Settings {
    /// The tables to measure
    #[arg(env = "TABLES", value_delimiter = ' ', default_value = "matrix")]
    pub(crate) tables: Vec<String>,
    /// Rounds, in each of which every subject runs every load
    #[arg(long, env = "PAIRS")]
    pairs: Option<usize>,
    /// Duration of one measurement, seconds
    #[arg(long, env = "SECS")]
    secs: Option<f64>,
    /// Further flags of every node; `--tls` encrypts all connections
    #[arg(long, env = "FLAGS", default_value = "", allow_hyphen_values = true)]
    flags: String,
    /// Directory with the `synodd` to measure [default: this build]
    #[arg(long, env = "BUILT", value_name = "DIR")]
    built: Option<PathBuf>,
    /// disks, links, redis, hot-key, bullmq, cache, libraries, instructions: directory with the `synodd` of an older build
    #[arg(long, env = "SYNOD_RELEASE_DIR", value_name = "DIR")]
    release: Option<PathBuf>,
    /// Directory for the results as JSON, and for the profiles of callgrind
    #[arg(long, env = "FIGURES", default_value = "target/figures", value_name = "DIR")]
    pub(crate) figures: PathBuf,

    #[arg(long, env = "ETCD", default_value = "etcd", value_name = "PROGRAM")]
    pub(crate) etcd: PathBuf,
    #[arg(long, env = "REDIS_SERVER", default_value = "redis-server", value_name = "PROGRAM")]
    pub(crate) redis_server: PathBuf,
    #[arg(long, env = "REDIS_BENCHMARK", default_value = "redis-benchmark", value_name = "PROGRAM")]
    pub(crate) redis_benchmark: PathBuf,

    /// Numbers of clients. Tables other than matrix take the first
    #[arg(long, env = "CLIENTS", value_delimiter = ' ')]
    pub(crate) clients: Vec<usize>,
    /// Bytes of a value. Tables other than matrix take the first. every-command: elements of a key
    #[arg(long, env = "SIZES", value_delimiter = ' ')]
    pub(crate) sizes: Vec<usize>,
    /// redis, three-copies, memory, mass-expiry, flush, growth, restart: number of keys or elements
    #[arg(long, env = "KEYS")]
    keys: Option<usize>,
    /// matrix: presets of `synod bench`
    #[arg(long, env = "MIXES", value_delimiter = ' ', default_value = "put get mixed")]
    pub(crate) mixes: Vec<String>,
    /// matrix: operations in flight per client
    #[arg(long, env = "PIPELINES", value_delimiter = ' ', default_value = "1")]
    pub(crate) pipelines: Vec<usize>,
    /// matrix: numbers of nodes. mass-expiry and flush take the first
    #[arg(long, env = "NODES", value_delimiter = ' ', default_value = "3")]
    pub(crate) nodes: Vec<u16>,
    /// matrix: clients read from any node, and not only from the leader
    #[arg(long, env = "READ_ANYWHERE", value_parser = clap::builder::BoolishValueParser::new())]
    pub(crate) read_anywhere: bool,
    /// disks, links: the stores beside Synod. `synod` alone: none
    #[arg(long, env = "STORES", value_delimiter = ' ', default_value = "etcd redis")]
    pub(crate) stores: Vec<Store>,
    /// disks, links, libraries, event-loops, instructions: only these loads, such as `w64`, `HSET-16`, or `r1+w8` for a reader beside eight writers.
    /// every-command: names of commands. queues: `kills`, `partitions` or `rates`. mass-expiry: `keys`, `one-hash` or `many-hashes`.
    /// restart: `sessions`, `counters` or `pages`
    #[arg(long, env = "LOADS", value_delimiter = ' ')]
    pub(crate) loads: Vec<String>,
    /// disks: milliseconds added to every sync
    #[arg(long, env = "SYNCS", value_delimiter = ' ', default_value = "0 2 10")]
    pub(crate) syncs: Vec<u64>,
    /// links: round trips between nodes, milliseconds
    #[arg(long, env = "LINKS", value_delimiter = ' ', default_value = "1 25 75")]
    pub(crate) links: Vec<u64>,
    /// failover, leader-kill, queues: how often the leader is killed. queues also cuts off each node once
    #[arg(long, env = "KILLS")]
    pub(crate) kills: Option<usize>,
    /// members: changes of each kind
    #[arg(long, env = "CHANGES")]
    pub(crate) changes: Option<usize>,
    /// redis, three-copies, growth: commands of one measurement; four times as many in pipelines
    #[arg(long, env = "REQUESTS", default_value_t = 50_000)]
    pub(crate) requests: usize,
    /// archive: duration of the long run, seconds. Its archive takes 0.3 GB of $TMPDIR for each million writes
    #[arg(long, env = "LONG_SECS", default_value_t = 300)]
    pub(crate) long_secs: u64,
    /// bullmq: jobs of one measurement
    #[arg(long, env = "JOBS", default_value_t = 10_000)]
    pub(crate) jobs: usize,
    /// instructions: the counters
    #[arg(long, env = "TOOLS", value_delimiter = ' ', default_value = "callgrind strace")]
    pub(crate) tools: Vec<Tool>,
    /// cost: write the counts to benches/instructions.txt, instead of comparing them with it
    #[arg(long, env = "RECORD", value_parser = clap::builder::BoolishValueParser::new())]
    pub(crate) record: bool,

    /// Cargo passes this flag to every benchmark
    #[arg(long, hide = true)]
    bench: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Store {
    Synod,
    /// The build in SYNOD_RELEASE_DIR
    Older,
    Etcd,
    Redis,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Tool {
    Callgrind,
    Strace,
}

/// A list of the settings, or `default` if it is not set.
pub(crate) fn list_or<'a>(list: &'a [usize], default: &'a [usize]) -> &'a [usize] {
    if list.is_empty() { default } else { list }
}

impl Settings {
    /// Whether `LOADS` is empty or names this load.
    pub(crate) fn selects(&self, load: &str) -> bool {
        self.loads.is_empty() || self.loads.iter().any(|name| name == load)
    }

    pub(crate) fn rounds_or(&self, default: usize) -> usize {
        self.pairs.unwrap_or(default)
    }

    pub(crate) fn span_or(&self, default_secs: f64) -> Duration {
        Duration::from_secs_f64(self.secs.unwrap_or(default_secs))
    }

    pub(crate) fn clients_or(&self, default: usize) -> usize {
        list_or(&self.clients, &[default])[0]
    }

    pub(crate) fn size_or(&self, default: usize) -> usize {
        list_or(&self.sizes, &[default])[0]
    }

    pub(crate) fn keys_or(&self, default: usize) -> usize {
        self.keys.unwrap_or(default)
    }

    /// The flags of every node, with those that a table needs. The segment size is the default, which tests reduce.
    pub(crate) fn flags<'a>(&'a self, more: &[&'a str]) -> Vec<&'a str> {
        ["--segment-bytes", "64MiB"].into_iter().chain(self.flags.split_whitespace()).chain(more.to_vec()).collect()
    }

    pub(crate) fn synodd(&self) -> PathBuf {
        self.built.as_ref().map_or(support::SYNODD.into(), |built| built.join("synodd"))
    }

    pub(crate) fn older_synodd(&self) -> Option<PathBuf> {
        self.release.as_ref().map(|release| release.join("synodd"))
    }
}
