//! The command line of `synodd`: all flags with their environment variables and defaults, and checks of their
//! combinations.
//!
//! [`Arguments`] is parsed by clap. [`Flags::check`] converts it to a [`Config`], or returns an error of one line. The rest
//! of the node sees only the checked [`Config`].

use super::cluster_list::{ClusterList, JoinList};
use super::memory::{self, BUFFER_BYTES_MIN, QUEUE_BYTES_MIN};
use super::own_id::{self, IdError, OwnId};
use crate::environment;
use clap::Parser;
use clap::builder::BoolishValueParser;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;
pub use synod_client::probe::DEBUG_PORT_OFFSET;
use synod_client::tls::Files;
use synod_command::AcceptorFailures;
use synod_engine::machine::io::CLOCK_RATE_BOUND_PPM;
use synod_engine::program::UNIT_STEPS;
use synod_engine::version::VERSION;
pub use synod_gateway::config::{Config, DebugListen, TlsConfig, TlsMode};
use synod_gateway::config::{Member, split_port};
use synod_gateway::redis::session::TIMEOUT_MAX;
use synod_paxos::NodeId;
use synod_platform as platform;
use synod_proto::units;
use synod_proto::wire::hello::{ADDRESS_BYTES_MAX, LEASE_MS_MAX, RedisAddresses};

/// Smallest ratio of election timeout and heartbeat, so that two lost heartbeats do not cause an election.
pub const HEARTBEATS_IN_ELECTION_TIMEOUT: u32 = 3;
/// Smallest ratio of lease and heartbeat. Each heartbeat renews the lease, which must survive the loss of one.
pub const HEARTBEATS_IN_LEASE: u32 = 3;
/// Longest lease.
pub const LEASE_MAX: Duration = Duration::from_millis(LEASE_MS_MAX as u64);
/// Smallest segment of the write-ahead log. It must have enough space for the largest entry.
pub const SEGMENT_BYTES_MIN: u64 = 4 << 20;
/// Smallest ratio of the log between two snapshots and a segment. The log is truncated by whole segments, so larger
/// ones would keep much more of it than necessary.
pub const SEGMENTS_IN_SNAPSHOT_BYTES: u64 = 4;
/// Smallest quota. A lower one is a size without its unit, or a 0 that is meant as no limit; it would stop the writes of
/// the whole cluster.
const QUOTA_BYTES_MIN: u64 = 64 << 10;

/// With less, an ordinary sync would make writes uncertain.
const REDIS_TIMEOUT_MIN: Duration = Duration::from_millis(100);

const EXIT_CODES: &str = "\
Exit codes:
  0    clean shutdown after SIGTERM or SIGINT: leadership was handed over and all data synced
  1    runtime failure: a write or sync failed, or it was unsafe to continue; see the log
  2    usage error: an invalid flag, combination of flags or certificate
  3    unusable data directory: locked, damaged, not writable, in a newer format, or of another node or cluster
  4    cannot listen on an address, or cannot set up the event loop
  101  an invariant was violated (a bug)
  130  immediate stop after a second SIGTERM or SIGINT

Durations need a unit (50ms, 5s, 10m). Sizes are in bytes unless they have a unit (64KiB, 8MiB, 1GiB).
Every flag has an environment variable; the flag takes precedence. An empty variable counts as unset.";

/// Run one node of a Synod cluster
// Other crates can construct `Flags` and `Config`, so a new field in them would break released programs.
#[derive(Parser, Debug, Clone)]
#[command(name = "synodd")]
#[non_exhaustive]
pub struct Arguments {
    /// Where to look for the cluster: HOST:PORT of any nodes, or one DNS name for all. The node never founds a cluster by
    /// itself; `synod init` does. A list as for --cluster works too, and then gives --id auto and the node's own address
    #[arg(long, env = "SYNOD_JOIN", value_name = "ADDRESSES")]
    pub join: Option<JoinList>,

    /// How long a Redis command waits for a majority and for its result, from 100ms to 59s. Use 10s for job queues such as
    /// Celery and RQ, and keep it below the time after which clients resend a command
    #[arg(long, env = "SYNOD_REDIS_TIMEOUT", value_name = "DURATION", default_value = "1500ms", value_parser = redis_timeout)]
    pub redis_timeout: Duration,

    /// Size limit of one Redis command, transaction or script, from 4MiB to 1GiB: for its request, and for its changes with
    /// its reply. A script may use four times as much memory. Keep it equal on all nodes
    #[arg(long, env = "SYNOD_REDIS_BYTES", value_name = "SIZE", default_value = "64MiB", value_parser = redis_bytes)]
    pub redis_bytes: usize,

    /// Memory for replaced and deleted values, which `synod history` and `--at` show; 0 keeps none [default: 32MiB, at
    /// most 1/32 of the memory]
    #[arg(long, env = "SYNOD_HISTORY_BYTES", value_name = "SIZE", value_parser = units::parse_size)]
    pub history_bytes: Option<u64>,

    /// A file to create once the node has opened its ports and its data directory, with or without a majority. The
    /// systemd unit waits for it
    #[arg(long, env = "SYNOD_STARTED_FILE", value_name = "FILE")]
    pub started_file: Option<PathBuf>,

    /// All other flags. They come last, because their `mut_args` reaches only the flags before it.
    #[command(flatten)]
    pub flags: Flags,
}

impl Arguments {
    /// As [`Flags::check`], with `--join`.
    pub fn check(&self) -> Result<Config, UsageError> {
        let flags = self.flags.clone();
        let Some(join) = &self.join else { return flags.check() };
        if !flags.cluster.members().is_empty() {
            return Err(UsageError::JoinAndCluster);
        }
        let host_name = own_id::host_name();
        let own = match flags.id.number(&host_name).map_err(UsageError::Id)? {
            Some(node) if join.named.member(node).is_none() => Member { node, address: flags.own_address(&host_name)? },
            _ => flags.id.find(&join.named, &host_name).map_err(UsageError::Id)?.clone(),
        };
        flags.check_for(&own)
    }
}

fn redis_bytes(text: &str) -> Result<usize, String> {
    let bytes = units::parse_size_in_memory(text).map_err(|error| error.to_string())?;
    (4 << 20..=1 << 30).contains(&bytes).then_some(bytes).ok_or("it must be 4MiB to 1GiB".into())
}

fn redis_timeout(text: &str) -> Result<Duration, String> {
    let timeout = units::parse_positive_duration(text).map_err(|error| error.to_string())?;
    if timeout < REDIS_TIMEOUT_MIN {
        return Err(format!("it must be at least {REDIS_TIMEOUT_MIN:?}"));
    }
    if timeout > TIMEOUT_MAX {
        return Err(format!(
            "it must be at most {TIMEOUT_MAX:?}, because the cluster cannot repeat a write safely for longer"
        ));
    }
    Ok(timeout)
}

/// Run one node of a Synod cluster
#[derive(Parser, Debug, Clone)]
#[command(name = "synodd", version = VERSION.as_str(), after_help = EXIT_CODES, max_term_width = 120, mut_args(environment::clean))]
pub struct Flags {
    /// This node's id (1 to 65535). `auto` takes the entry ID=HOST:PORT whose host matches this machine's host name, up to
    /// the first dot. `ordinal` is the number at the end of that name plus one, for the pods of a StatefulSet
    #[arg(long, env = "SYNOD_ID", value_name = "ID|auto|ordinal")]
    pub id: OwnId,

    /// Instead of --join, all nodes: ID=HOST:PORT,ID=HOST:PORT,... Whenever all of them have empty directories, they found
    /// a new cluster. Later, the list only supplies addresses, and `synod members` changes the members
    #[arg(long, env = "SYNOD_CLUSTER", value_name = "LIST", default_value = "", hide_default_value = true, value_parser = ClusterList::or_none)]
    pub cluster: ClusterList,

    /// Directory for this node's log, snapshots and identity; created if it does not exist
    #[arg(long, env = "SYNOD_DATA_DIR", value_name = "DIR")]
    pub data_dir: PathBuf,

    /// Cluster name; nodes and clients that expect a different name are refused
    #[arg(long, env = "SYNOD_CLUSTER_NAME", value_name = "NAME", default_value = "synod")]
    pub cluster_name: String,

    /// Address to listen on for peers and clients [default: this node's entry in the list, or --advertise]
    #[arg(long, env = "SYNOD_LISTEN", value_name = "HOST:PORT")]
    pub listen: Option<String>,

    /// Address that peers and clients use to reach this node [default: its entry in the list, or --listen, with 0.0.0.0
    /// replaced by the host name]
    #[arg(long, env = "SYNOD_ADVERTISE", value_name = "HOST:PORT")]
    pub advertise: Option<String>,

    /// Address of the debug port, or `off` [default: 127.0.0.1:(this node's port + 100)]
    #[arg(long, env = "SYNOD_DEBUG_LISTEN", value_name = "HOST:PORT|off")]
    pub debug_listen: Option<String>,

    /// Allow the debug port to listen on a non-loopback address. Without --users, anyone who can reach it can read,
    /// write and (with --allow-faults) inject faults
    #[arg(long, env = "SYNOD_DEBUG_ALLOW_REMOTE", value_parser = BoolishValueParser::new())]
    pub debug_allow_remote: bool,

    /// Extra address that serves only /metrics, /livez and /readyz, which expose no keys or values. The debug port
    /// serves them too
    #[arg(long, env = "SYNOD_HTTP_LISTEN", value_name = "HOST:PORT")]
    pub http_listen: Option<String>,

    /// Address to listen on for the JSON API over HTTP, which reads and writes keys. The debug port then serves the API
    /// too, for the key browser [default: none]
    #[arg(long, env = "SYNOD_API_LISTEN", value_name = "HOST:PORT")]
    pub api_listen: Option<String>,

    /// Address to listen on for Redis clients, such as redis-cli [default: none]
    #[arg(long, env = "SYNOD_REDIS_LISTEN", value_name = "HOST:PORT")]
    pub redis_listen: Option<String>,

    /// Address that Redis clients use to reach this node, as reported by Sentinel ports [default: --redis-listen, with
    /// 0.0.0.0 or :: replaced by the host of --advertise]
    #[arg(long, env = "SYNOD_REDIS_ADVERTISE", value_name = "HOST:PORT")]
    pub redis_advertise: Option<String>,

    /// Address to listen on for Redis Sentinel clients; the service name is the cluster name [default: none]
    #[arg(long, env = "SYNOD_SENTINEL_LISTEN", value_name = "HOST:PORT")]
    pub sentinel_listen: Option<String>,

    /// Time limit of one Redis command, transaction or script: 10,000,000 steps allow one second. The node does nothing else
    /// meanwhile
    #[arg(long, env = "SYNOD_REDIS_STEPS", value_name = "STEPS", default_value_t = UNIT_STEPS, value_parser = clap::value_parser!(u64).range(100_000..=100_000_000_000))]
    pub redis_steps: u64,

    /// Whether this node runs Lua scripts, for its own Redis clients and, as the leader, for those of other nodes
    #[arg(long, env = "SYNOD_REDIS_SCRIPTS", value_name = "on|off", default_value = "on", value_parser = ["on", "off"], hide_possible_values = true)]
    pub redis_scripts: String,

    /// Extra host name to accept in HTTP requests; can be repeated. IP addresses, localhost and the hosts of --join,
    /// --cluster and --advertise are always accepted
    #[arg(long, env = "SYNOD_HTTP_HOST", value_name = "NAME", value_delimiter = ',')]
    pub http_host: Vec<String>,

    /// This node's certificate (PEM). Enables TLS together with --tls-key and --tls-ca; changed files are reloaded
    /// automatically. In all three paths, {id} stands for this node's id
    #[arg(long, env = "SYNOD_TLS_CERT", value_name = "FILE")]
    pub tls_cert: Option<PathBuf>,

    /// Private key for --tls-cert (PEM)
    #[arg(long, env = "SYNOD_TLS_KEY", value_name = "FILE")]
    pub tls_key: Option<PathBuf>,

    /// CA certificates that this node trusts (PEM)
    #[arg(long, env = "SYNOD_TLS_CA", value_name = "FILE")]
    pub tls_ca: Option<PathBuf>,

    /// `require` TLS, or also `allow` plaintext connections while a cluster migrates; `allow` provides no protection
    /// [default: require]
    #[arg(long, env = "SYNOD_TLS_MODE", value_name = "MODE", hide_possible_values = true)]
    pub tls_mode: Option<TlsMode>,

    /// File of users and their rights, managed with `synod user`; needs --tls-mode require. Changes are reloaded within
    /// 10 s [default: no authorization]
    #[arg(long, env = "SYNOD_USERS", value_name = "FILE")]
    pub users: Option<PathBuf>,

    /// Interval between the leader's heartbeats
    #[arg(long, env = "SYNOD_HEARTBEAT", value_name = "DURATION", default_value = "50ms", value_parser = units::parse_positive_duration)]
    pub heartbeat: Duration,

    /// Start an election after this long without a heartbeat, randomized between one and two times the value; at least
    /// 3 heartbeats
    #[arg(long, env = "SYNOD_ELECTION_TIMEOUT", value_name = "DURATION", default_value = "300ms", value_parser = units::parse_positive_duration)]
    pub election_timeout: Duration,

    /// Let the leader serve reads under a lease of this length instead of asking a quorum; at least 3 heartbeats. Fixed
    /// when the cluster is founded. After a leader fails, the election waits for its lease to expire [default: no
    /// leases]
    #[arg(long, env = "SYNOD_READ_LEASE", value_name = "DURATION", value_parser = units::parse_positive_duration)]
    pub read_lease: Option<Duration>,

    /// Maximum clock drift of any node, in parts per million; leases are safe only within this bound
    #[arg(long, env = "SYNOD_CLOCK_RATE_BOUND", value_name = "PPM", default_value_t = CLOCK_RATE_BOUND_PPM, value_parser = clap::value_parser!(u32).range(0..=300_000))]
    pub clock_rate_bound: u32,

    /// Count time without a leader towards TTLs, as measured by a majority of the wall clocks. With `false`, restarting
    /// all nodes extends every TTL by the downtime
    #[arg(long, env = "SYNOD_COUNT_DOWNTIME", value_name = "BOOL", default_value_t = true, action = clap::ArgAction::Set)]
    pub count_downtime: bool,

    /// Timeout for requests that do not specify one
    #[arg(long, env = "SYNOD_REQUEST_TIMEOUT", value_name = "DURATION", default_value = "5s", value_parser = units::parse_positive_duration)]
    pub request_timeout: Duration,

    /// Maximum number of client connections; reduced if the open file limit is lower
    #[arg(long, env = "SYNOD_MAX_CONNECTIONS", value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub max_connections: u32,

    /// Size of a write-ahead log segment, at most a quarter of --snapshot-bytes; one spare segment is preallocated
    #[arg(long, env = "SYNOD_SEGMENT_BYTES", value_name = "SIZE", default_value = "16MiB", value_parser = units::parse_size)]
    pub segment_bytes: u64,

    /// Take a snapshot when the log has grown by this size, or by a quarter of the last snapshot if that is larger; the
    /// older log is kept for a while
    #[arg(long, env = "SYNOD_SNAPSHOT_BYTES", value_name = "SIZE", default_value = "64MiB", value_parser = units::parse_size)]
    pub snapshot_bytes: u64,

    /// Refuse writes with `no_space` unless a majority of the nodes has this much free disk space. Deletes work down to
    /// a quarter of it, and votes and reads below that
    #[arg(long, env = "SYNOD_DISK_RESERVE", value_name = "SIZE", default_value = "16MiB", value_parser = units::parse_size)]
    pub disk_reserve: u64,

    /// Read rate limit of the scrub, which repeatedly checks all synced files for damage; 0 disables it
    #[arg(long, env = "SYNOD_SCRUB_BYTES_PER_SECOND", value_name = "SIZE", default_value = "1MiB", value_parser = units::parse_size)]
    pub scrub_bytes_per_second: u64,

    /// Memory limit for keys, values and replies kept for retries. Above it, writes fail with `no_space` and deletes
    /// still work. The lowest quota of all nodes applies [default: half of the memory left after the three limits below
    /// and 64MiB]
    #[arg(long, env = "SYNOD_QUOTA", value_name = "SIZE", value_parser = units::parse_size)]
    pub quota: Option<u64>,

    /// Memory limit for requests waiting to be proposed or forwarded; above it, clients get `busy` [default: 64MiB, at
    /// most 1/8 of the memory]
    #[arg(long, env = "SYNOD_QUEUE_BYTES", value_name = "SIZE", value_parser = units::parse_size)]
    pub queue_bytes: Option<u64>,

    /// Memory limit for the input and output buffers of all connections; above it, the node stops reading from clients
    /// [default: 256MiB, at most 1/8 of the memory]
    #[arg(long, env = "SYNOD_BUFFER_BYTES", value_name = "SIZE", value_parser = units::parse_size)]
    pub buffer_bytes: Option<u64>,

    /// Size of the cache of recent log entries, for peers that are catching up [default: 64MiB, at most 1/8 of the
    /// memory]
    #[arg(long, env = "SYNOD_CACHE_BYTES", value_name = "SIZE", value_parser = units::parse_size)]
    pub cache_bytes: Option<u64>,

    /// Keep running after SIGHUP even without TLS. With TLS, SIGHUP always reloads the certificates and users
    #[arg(long, env = "SYNOD_IGNORE_SIGHUP", value_parser = BoolishValueParser::new())]
    pub ignore_sighup: bool,

    /// Enable the `fault` commands, on the debug port and the client port. Without --users, any client can then crash
    /// this node
    #[arg(long, env = "SYNOD_ALLOW_FAULTS", value_parser = BoolishValueParser::new())]
    pub allow_faults: bool,

    /// Make the acceptor fail and restart at random: mtbf=DURATION,mttr=DURATION[,seed=N]
    #[arg(long, env = "SYNOD_ACCEPTOR_FAILURES", value_name = "SPEC")]
    pub acceptor_failures: Option<AcceptorFailures>,

    /// Ends the node, as SIGTERM would, when its standard input (a pipe from its launcher) is closed
    #[arg(long, env = "SYNOD_EXIT_WITH_PARENT", value_parser = BoolishValueParser::new(), hide = true)]
    pub exit_with_parent: bool,

    /// Syncs run on the event loop while their median is below this time. For profilers, under which any disk looks slow
    #[arg(long, env = "SYNOD_FAST_SYNC", value_parser = units::parse_positive_duration, hide = true)]
    pub fast_sync: Option<Duration>,
}

/// An invalid flag or combination of flags. The message is a single line; the exit code is 2.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum UsageError {
    /// `--id` selects no entry of `--cluster`.
    Id(IdError),
    /// Three heartbeats are longer than the election timeout.
    Heartbeat { heartbeat: Duration, election_timeout: Duration },
    /// An address is not `host:port`.
    Address { flag: &'static str, given: String },
    /// `--http-host` is more than a name.
    HttpHost { given: String },
    /// `--redis-advertise` without a port to advertise.
    NoRedisPort,
    /// TLS needs more than the given flags.
    Tls { given: &'static str, missing: &'static str },
    /// The default debug port would be above 65535.
    NoDebugPort { port: u16 },
    /// The data directory does not exist, and its name has a control character, such as the carriage return of a script
    /// with CR LF line ends.
    DataDirectory { given: PathBuf },
    /// `--users` without `--tls-mode require`: whoever says HELLO as a node could do everything.
    Users { has_tls: bool },
    /// A number or size is out of range.
    Range { flag: &'static str, must: &'static str },
    /// Neither `--join` nor `--cluster`.
    NoList,
    /// Both of them.
    JoinAndCluster,
    /// `--join` does not say where this node is, and no other flag does.
    NoOwnAddress,
}

/// Formats an error of clap as a single line, without usage and hints.
pub fn one_line(error: &clap::Error) -> String {
    let text = error.to_string();
    let what = text.split("\n\n").next().unwrap_or_default();
    let words: Vec<&str> = what.split_whitespace().collect();
    let line = words.join(" ");
    line.strip_prefix("error: ").unwrap_or(&line).to_string()
}

impl Flags {
    /// Checks the flags, and sets defaults that depend on other flags.
    pub fn check(self) -> Result<Config, UsageError> {
        if self.cluster.members().is_empty() {
            return Err(UsageError::NoList);
        }
        let own = self.id.find(&self.cluster, &own_id::host_name());
        let own = own.map_err(UsageError::Id)?.clone();
        self.check_for(&own)
    }

    /// The address of a node that has no entry in a list.
    fn own_address(&self, host_name: &str) -> Result<String, UsageError> {
        match (&self.advertise, &self.listen) {
            (Some(advertise), _) => address("--advertise", Some(advertise.clone()), ""),
            (None, Some(listen)) => {
                let listen = address("--listen", Some(listen.clone()), "")?;
                Ok(reachable(&listen, &format!("{host_name}:1")))
            }
            (None, None) => Err(UsageError::NoOwnAddress),
        }
    }

    /// `own`: this node, and the default of its addresses.
    fn check_for(self, own: &Member) -> Result<Config, UsageError> {
        let (node, own_address) = (own.node, own.address.clone());
        if self.data_dir.to_string_lossy().contains(char::is_control) && !self.data_dir.exists() {
            return Err(UsageError::DataDirectory { given: self.data_dir });
        }
        self.check_timers()?;
        self.check_sizes()?;
        let listen = address("--listen", self.listen.clone(), &own_address)?;
        let advertise = address("--advertise", self.advertise.clone(), &own_address)?;
        let debug = self.debug_listen(own.port())?;
        let optional =
            |flag, given: &Option<String>| given.clone().map(|given| address(flag, Some(given), "")).transpose();
        let http_listen = optional("--http-listen", &self.http_listen)?;
        let api_listen = optional("--api-listen", &self.api_listen)?;
        let redis_listen = optional("--redis-listen", &self.redis_listen)?;
        let sentinel_listen = optional("--sentinel-listen", &self.sentinel_listen)?;
        if self.redis_advertise.is_some() && redis_listen.is_none() {
            return Err(UsageError::NoRedisPort);
        }
        let redis = redis_listen.as_deref().map(|listen| reachable(listen, &advertise));
        let redis = address("--redis-advertise", self.redis_advertise.clone(), &redis.unwrap_or_default())?;
        let near = if redis.is_empty() { &advertise } else { &redis };
        let sentinel = sentinel_listen.as_deref().map(|listen| reachable(listen, near));
        let redis_advertise = RedisAddresses { sentinel: sentinel.unwrap_or_default(), store: redis };
        if let Some(given) = self.http_host.iter().find(|name| !is_host_name(name)) {
            return Err(UsageError::HttpHost { given: given.clone() });
        }
        let tls = self.tls(node)?;
        if self.users.is_some() && tls.as_ref().is_none_or(|tls| tls.mode != TlsMode::Require) {
            return Err(UsageError::Users { has_tls: tls.is_some() });
        }
        let given = memory::Given {
            buffer: self.buffer_bytes,
            queue: self.queue_bytes,
            cache: self.cache_bytes,
            quota: self.quota,
        };
        let sizes = given.with_defaults(platform::memory_limit());
        Ok(Config {
            node,
            members: self.cluster.into_members(),
            cluster_name: self.cluster_name,
            data_dir: self.data_dir,
            listen,
            advertise,
            debug,
            debug_allow_remote: self.debug_allow_remote,
            http_listen,
            api_listen,
            redis_listen,
            sentinel_listen,
            redis_advertise,
            redis_steps: self.redis_steps,
            redis_scripts: self.redis_scripts == "on",
            http_hosts: self.http_host,
            tls,
            users: self.users,
            heartbeat: self.heartbeat,
            election_timeout: self.election_timeout,
            read_lease: self.read_lease.unwrap_or_default(),
            clock_rate_bound_ppm: self.clock_rate_bound,
            count_downtime: self.count_downtime,
            request_timeout: self.request_timeout,
            max_connections: self.max_connections as usize,
            segment_bytes: self.segment_bytes.min(self.snapshot_bytes / SEGMENTS_IN_SNAPSHOT_BYTES),
            snapshot_bytes: self.snapshot_bytes,
            scrub_bytes_per_second: self.scrub_bytes_per_second,
            disk_reserve: self.disk_reserve,
            quota: sizes.quota,
            queue_bytes: usize::try_from(sizes.queue).unwrap_or(usize::MAX),
            buffer_bytes: usize::try_from(sizes.buffer).unwrap_or(usize::MAX),
            cache_bytes: usize::try_from(sizes.cache).unwrap_or(usize::MAX),
            allow_faults: self.allow_faults,
            acceptor_failures: self.acceptor_failures,
            exit_with_parent: self.exit_with_parent,
            fast_sync: self.fast_sync,
        })
    }

    fn check_timers(&self) -> Result<(), UsageError> {
        if self.heartbeat * HEARTBEATS_IN_ELECTION_TIMEOUT > self.election_timeout {
            return Err(UsageError::Heartbeat { heartbeat: self.heartbeat, election_timeout: self.election_timeout });
        }
        if let Some(lease) = self.read_lease
            && !(self.heartbeat * HEARTBEATS_IN_LEASE..=LEASE_MAX).contains(&lease)
        {
            return Err(UsageError::Range {
                flag: "--read-lease",
                must: "at least 3 heartbeats (else it runs out before it is renewed) and at most 60s",
            });
        }
        // The protocol sends deadlines in milliseconds, in 32 bits.
        if self.request_timeout > Duration::from_secs(3600) {
            return Err(UsageError::Range { flag: "--request-timeout", must: "at most 1h" });
        }
        Ok(())
    }

    fn check_sizes(&self) -> Result<(), UsageError> {
        let range = |flag, must| Err(UsageError::Range { flag, must });
        if self.cluster_name.is_empty() || self.cluster_name.len() > 255 {
            return range("--cluster-name", "1 to 255 bytes");
        }
        if !(SEGMENT_BYTES_MIN..=1 << 30).contains(&self.segment_bytes) {
            return range("--segment-bytes", "4MiB to 1GiB");
        }
        if !(SEGMENTS_IN_SNAPSHOT_BYTES * SEGMENT_BYTES_MIN..=1 << 40).contains(&self.snapshot_bytes) {
            return range("--snapshot-bytes", "16MiB to 1TiB");
        }
        if self.quota.is_some_and(|bytes| bytes < QUOTA_BYTES_MIN) {
            return range("--quota", "at least 64KiB; without the flag, it follows from the memory");
        }
        if self.queue_bytes.is_some_and(|bytes| bytes < QUEUE_BYTES_MIN) {
            return range("--queue-bytes", "at least 4MiB");
        }
        if self.buffer_bytes.is_some_and(|bytes| bytes < BUFFER_BYTES_MIN) {
            return range("--buffer-bytes", "at least 8MiB");
        }
        Ok(())
    }

    fn tls(&self, node: NodeId) -> Result<Option<TlsConfig>, UsageError> {
        let given = [
            ("--tls-cert", self.tls_cert.is_some()),
            ("--tls-key", self.tls_key.is_some()),
            ("--tls-ca", self.tls_ca.is_some()),
            ("--tls-mode", self.tls_mode.is_some()),
        ];
        if let (Some(certificate), Some(key), Some(ca)) = (&self.tls_cert, &self.tls_key, &self.tls_ca) {
            let path = |given: &PathBuf| own_id::fill_in(given, node);
            return Ok(Some(TlsConfig {
                files: Files { ca: path(ca), own: Some((path(certificate), path(key))) },
                mode: self.tls_mode.unwrap_or(TlsMode::Require),
            }));
        }
        let first = |is_given| given.iter().find(|(_, found)| *found == is_given).map(|(flag, _)| *flag);
        match (first(true), first(false)) {
            (Some(given), Some(missing)) => Err(UsageError::Tls { given, missing }),
            _ => Ok(None),
        }
    }

    fn debug_listen(&self, own_port: u16) -> Result<DebugListen, UsageError> {
        match self.debug_listen.as_deref() {
            Some("off") => Ok(DebugListen::Off),
            Some(given) => address("--debug-listen", Some(given.to_string()), "").map(DebugListen::At),
            None => match own_port.checked_add(DEBUG_PORT_OFFSET) {
                Some(port) => Ok(DebugListen::At(format!("127.0.0.1:{port}"))),
                None => Err(UsageError::NoDebugPort { port: own_port }),
            },
        }
    }
}

/// Where others reach a port that listens at `listen`. If it listens at all addresses of the machine, the host is that of
/// `known`, an address of this node.
fn reachable(listen: &str, known: &str) -> String {
    match (split_port(listen), split_port(known)) {
        (Some(("0.0.0.0" | "[::]", port)), Some((host, _))) => format!("{host}:{port}"),
        _ => listen.to_string(),
    }
}

/// Whether `name` is a host without scheme, port and path.
fn is_host_name(name: &str) -> bool {
    let is_part = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    !name.is_empty() && name.bytes().all(is_part)
}

fn address(flag: &'static str, given: Option<String>, default: &str) -> Result<String, UsageError> {
    let Some(given) = given else {
        return Ok(default.to_string());
    };
    match split_port(&given).filter(|_| given.len() <= ADDRESS_BYTES_MAX) {
        Some(_) => Ok(given),
        None => Err(UsageError::Address { flag, given }),
    }
}

impl fmt::Display for UsageError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            UsageError::Id(error) => error.fmt(f),
            UsageError::Heartbeat { heartbeat, election_timeout } => write!(
                f,
                "--heartbeat {heartbeat:?} × {HEARTBEATS_IN_ELECTION_TIMEOUT} must not be above \
                 --election-timeout {election_timeout:?}"
            ),
            UsageError::Address { flag, given } => write!(f, "{flag} '{given}' is not HOST:PORT"),
            UsageError::HttpHost { given } => {
                write!(f, "--http-host '{given}' is not a host name alone, such as db1.example")
            }
            UsageError::NoRedisPort => f.write_str("--redis-advertise needs --redis-listen, the port that it is about"),
            UsageError::Tls { given, missing } => {
                write!(f, "{given} needs {missing}, too: TLS takes --tls-cert, --tls-key and --tls-ca together")
            }
            UsageError::NoDebugPort { port } => write!(
                f,
                "port {port} is too high for the default debug port ({port} + {DEBUG_PORT_OFFSET}); use --debug-listen"
            ),
            UsageError::DataDirectory { given } => write!(
                f,
                "--data-dir {given:?} does not exist, and its name has a control character: was a script saved with the line \
                 ends of Windows?"
            ),
            UsageError::Users { has_tls: true } => write!(
                f,
                "--users needs --tls-mode require: with allow, anybody can connect as a node and do everything"
            ),
            UsageError::Users { has_tls: false } => write!(
                f,
                "--users needs --tls-cert, --tls-key and --tls-ca, or anybody can connect as a node and do everything; `synod \
                 certs init` makes the certificates"
            ),
            UsageError::NoList => f.write_str(
                "--join is missing: give the address of any node, such as --join 10.0.0.1:7001, or the list --cluster",
            ),
            UsageError::JoinAndCluster => f.write_str(
                "--join and --cluster exclude each other: to switch to --join, remove --cluster and SYNOD_CLUSTER",
            ),
            UsageError::NoOwnAddress => {
                f.write_str("--join needs this node's own address: give --advertise HOST:PORT, or --listen")
            }
            UsageError::Range { flag, must } => write!(f, "{flag} must be {must}"),
        }
    }
}

impl std::error::Error for UsageError {}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(extra: &[&str]) -> Result<Config, String> {
        let mut words = vec!["synodd", "--data-dir", "d"];
        words.extend(extra);
        let flags = Flags::try_parse_from(words).map_err(|error| one_line(&error))?;
        flags.check().map_err(|error| error.to_string())
    }

    #[test]
    fn a_data_directory_with_a_carriage_return_is_used_but_not_made() {
        let directory = tempfile::tempdir().unwrap();
        let name = directory.path().join("data\r");
        let check = || {
            let words = ["synodd", "--id", "1", "--cluster", THREE, "--data-dir", name.to_str().unwrap()];
            Flags::try_parse_from(words).unwrap().check()
        };
        let error = check().unwrap_err().to_string();
        assert!(error.contains("data\\r") && !error.contains('\r'), "{error}");
        std::fs::create_dir(&name).unwrap();
        assert_eq!(check().unwrap().data_dir, name);
    }

    #[test]
    fn with_join_the_own_address_comes_from_an_entry_or_from_either_flag() {
        let addresses = |line: &str| {
            let words = ["synodd", "--data-dir", "d"].into_iter().chain(line.split(' '));
            let arguments = Arguments::try_parse_from(words).map_err(|error| one_line(&error))?;
            let config = arguments.check().map_err(|error| error.to_string())?;
            assert!(config.members.is_empty(), "it founds nothing");
            Ok::<_, String>(format!("{} {}", config.listen, config.advertise))
        };
        let by_host = format!("0.0.0.0:4 {}:4", own_id::host_name());
        for (line, expected) in [
            ("--id 2 --join 1=a:1,2=b:2,c:3", "b:2 b:2"),
            ("--id 4 --join 1=a:1 --advertise d:4", "d:4 d:4"),
            ("--id 4 --join a:1 --listen d:4", "d:4 d:4"),
            ("--id 4 --join a:1 --listen 0.0.0.0:4", &by_host),
            ("--id 4 --join a:1 --listen [::]:1 --advertise d:4", "[::]:1 d:4"),
        ] {
            assert_eq!(addresses(line).as_deref(), Ok(expected), "{line}");
        }
        for (line, cause) in [
            ("--id 4", "--join is missing"),
            ("--id 4 --join a:1", "give --advertise"),
            ("--id 1 --join a:1 --cluster 1=a:1", "exclude each other"),
            ("--id 1 --join a:1,b", "'b' is not HOST:PORT"),
            ("--id 1 --join 1=a:1,1=b:2", "id 1 stands twice"),
            ("--id auto --join a:1 --listen d:4", "matches no entry"),
        ] {
            let error = addresses(line).unwrap_err();
            assert!(error.contains(cause), "{line}: {error}");
        }
    }

    const TLS: [&str; 8] = ["--tls-cert", "c", "--tls-key", "k", "--tls-ca", "ca", "--tls-mode", "allow"];
    const THREE: &str = "1=127.0.0.1:7001,2=127.0.0.1:7002,3=127.0.0.1:7003";

    #[test]
    fn the_defaults_come_from_the_nodes_own_address() {
        let config = config(&["--id", "2", "--cluster", THREE]).unwrap();
        assert_eq!(config.listen, "127.0.0.1:7002");
        assert_eq!(config.advertise, "127.0.0.1:7002");
        assert_eq!(config.debug, DebugListen::At("127.0.0.1:7102".into()));
        assert_eq!(config.heartbeat, Duration::from_millis(50));
        assert_eq!(config.election_timeout, Duration::from_millis(300));
        assert_eq!(config.request_timeout, Duration::from_secs(5));
        assert_eq!((config.segment_bytes, config.snapshot_bytes), (16 << 20, 64 << 20));
        assert_eq!(config.max_connections, 10_000);
        assert_eq!(config.http_listen, None);
    }

    #[test]
    fn tls_paths_may_contain_the_id() {
        let tls = "--tls-ca {id}/ca --tls-cert {id}/c --tls-key {id}/k".split(' ');
        let words: Vec<&str> = ["--id", "2", "--cluster", THREE].into_iter().chain(tls).collect();
        let files = config(&words).unwrap().tls.unwrap().files;
        assert_eq!(files.ca, PathBuf::from("2/ca"));
        assert_eq!(files.own, Some(("2/c".into(), "2/k".into())));
    }

    #[test]
    fn segments_are_at_most_a_quarter_of_what_lies_between_two_snapshots() {
        let sizes = |extra: &[&str]| {
            let words = [&["--id", "1", "--cluster", THREE], extra].concat();
            config(&words).map(|config| config.segment_bytes >> 20)
        };
        assert_eq!(sizes(&["--snapshot-bytes", "16MiB"]), Ok(4));
        assert_eq!(sizes(&["--segment-bytes", "64MiB"]), Ok(16));
        assert_eq!(sizes(&["--segment-bytes", "64MiB", "--snapshot-bytes", "1GiB"]), Ok(64));
        assert!(sizes(&["--snapshot-bytes", "15MiB"]).unwrap_err().contains("16MiB"));
    }

    #[test]
    fn bad_combinations_are_named_in_one_line() {
        // additional flags, part of the message
        let wrong: &[(&[&str], &str)] = &[
            (&["--id", "4", "--cluster", THREE], "--id 4 is not in --cluster"),
            (&["--id", "0", "--cluster", THREE], "1 to 65535, `auto` or `ordinal`"),
            (&["--id", "auto", "--cluster", THREE], "matches no entry"),
            (&["--id", "1", "--cluster", "1=a:1,1=b:1"], "id 1 stands twice"),
            (&["--id", "1", "--cluster", "1=a:1,2=a:1"], "a:1 stands twice"),
            (&["--id", "1", "--cluster", "1=a"], "not HOST:PORT"),
            (&["--id", "1", "--cluster", "0=a:1"], "'0' is no node id"),
            (&["--id", "1", "--cluster", ""], "--join is missing"),
            (&["--id", "1", "--cluster", "a:1"], "not ID=HOST:PORT"),
            (&["--id", "1", "--cluster", THREE, "--heartbeat", "101ms"], "--heartbeat 101ms × 3"),
            (&["--id", "1", "--cluster", THREE, "--heartbeat", "50"], "50"),
            (&["--id", "1", "--cluster", THREE, "--read-lease", "149ms"], "--read-lease must be at least 3 heartbeats"),
            (&["--id", "1", "--cluster", THREE, "--read-lease", "61s"], "--read-lease must be"),
            (&["--id", "1", "--cluster", THREE, "--listen", "7001"], "--listen '7001' is not HOST:PORT"),
            (&["--id", "1", "--cluster", "1=a:65500"], "use --debug-listen"),
            (&["--id", "1", "--cluster", THREE, "--http-listen", "9100"], "--http-listen '9100' is not HOST:PORT"),
            (
                &["--id", "1", "--cluster", THREE, "--http-host", "http://db1:80"],
                "--http-host 'http://db1:80' is not a host name alone",
            ),
            (&["--id", "1", "--cluster", THREE, "--segment-bytes", "1MiB"], "--segment-bytes must be"),
            (
                &["--id", "1", "--cluster", THREE, "--redis-advertise", "db1:7201"],
                "--redis-advertise needs --redis-listen",
            ),
            (&["--id", "1"], "--join is missing"),
            (&["--id", "1", "--cluster", THREE, "--users", "u"], "--users needs --tls-cert"),
            (
                &[&["--id", "1", "--cluster", THREE, "--users", "u"], &TLS[..]].concat(),
                "--users needs --tls-mode require",
            ),
            (&["--id", "1", "--cluster", THREE, "--acceptor-failures", "mtbf=1s"], "mttr is missing"),
        ];
        for (extra, part) in wrong {
            let error = config(extra).unwrap_err();
            assert!(error.contains(part), "{extra:?}: {error}");
            assert_eq!(error.lines().count(), 1, "{error}");
        }
    }

    #[test]
    fn the_redis_timeout_has_a_default_and_bounds() {
        let timeout = |extra: &[&str]| {
            let words = ["synodd", "--data-dir", "d", "--id", "1", "--cluster", THREE];
            let parsed = Arguments::try_parse_from(words.iter().chain(extra));
            parsed.map(|parsed| parsed.redis_timeout).map_err(|error| one_line(&error))
        };
        assert_eq!(timeout(&[]), Ok(synod_gateway::redis::session::TIMEOUT));
        assert_eq!(timeout(&["--redis-timeout", "59s"]), Ok(Duration::from_secs(59)));
        for (given, words) in [("60s", "at most 59s"), ("99ms", "at least 100ms"), ("10", "unit")] {
            let error = timeout(&["--redis-timeout", given]).unwrap_err();
            assert!(error.contains("--redis-timeout") && error.contains(words), "{error}");
        }
    }

    #[test]
    fn the_size_limit_of_a_redis_unit_has_a_default_and_bounds() {
        let parse = |extra: &[&str]| {
            let words = ["synodd", "--data-dir", "d", "--id", "1", "--cluster", THREE];
            Arguments::try_parse_from(words.iter().chain(extra)).map(|parsed| parsed.redis_bytes).ok()
        };
        assert_eq!(parse(&[]), Some(synod_engine::program::UNIT_BYTES));
        for (given, bytes) in [("4095KiB", None), ("4MiB", Some(4 << 20)), ("1GiB", Some(1 << 30)), ("1025MiB", None)] {
            assert_eq!(parse(&["--redis-bytes", given]), bytes, "{given}");
        }
    }

    #[test]
    fn http_has_an_address_and_further_names() {
        let flags = ["--http-listen", "0.0.0.0:7201", "--http-host", "a.example", "--http-host", "b,c"];
        let config = config(&[&["--id", "1", "--cluster", THREE], &flags[..]].concat()).unwrap();
        assert_eq!(config.http_listen.as_deref(), Some("0.0.0.0:7201"));
        assert_eq!(config.http_hosts, ["a.example", "b", "c"]);
    }

    #[test]
    fn clients_of_redis_reach_a_node_where_it_listens_or_where_it_says() {
        // further flags, the addresses for commands and for questions to a Sentinel
        let table: [(&[&str], &str, &str); 6] = [
            (&[], "", ""),
            (&["--redis-listen", "10.0.0.1:7201"], "10.0.0.1:7201", ""),
            (&["--redis-listen", "0.0.0.0:7201"], "127.0.0.1:7201", ""),
            (
                &["--advertise", "[2001:db8::1]:7001", "--redis-listen", "[::]:7201", "--sentinel-listen", "[::]:7301"],
                "[2001:db8::1]:7201",
                "[2001:db8::1]:7301",
            ),
            (
                &[
                    "--redis-listen",
                    "0.0.0.0:7201",
                    "--redis-advertise",
                    "db1:6379",
                    "--sentinel-listen",
                    "0.0.0.0:7301",
                ],
                "db1:6379",
                "db1:7301",
            ),
            (&["--sentinel-listen", "0.0.0.0:7301"], "", "127.0.0.1:7301"),
        ];
        for (flags, store, sentinel) in table {
            let config = config(&[&["--id", "1", "--cluster", THREE], flags].concat()).unwrap();
            let addresses = config.settings().redis;
            assert_eq!((&addresses.store[..], &addresses.sentinel[..]), (store, sentinel), "{flags:?}");
        }
    }

    #[test]
    fn the_debug_port_can_be_off_and_the_failures_have_a_spec() {
        let config = config(&[
            "--id",
            "1",
            "--cluster",
            THREE,
            "--debug-listen",
            "off",
            "--acceptor-failures",
            "mtbf=10s,mttr=2s,seed=7",
        ])
        .unwrap();
        assert_eq!(config.debug, DebugListen::Off);
        let failures = config.acceptor_failures.unwrap();
        assert_eq!((failures.mtbf, failures.mttr, failures.seed), (Duration::from_secs(10), Duration::from_secs(2), 7));
    }
}
