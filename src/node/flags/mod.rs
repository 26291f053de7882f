//! The command line of `synodd`: all flags with their environment variables and defaults.
//!
//! clap parses [`Arguments`], and [`Arguments::into_config`] converts them to a [`Config`], or returns a [`UsageError`] of
//! one line. The rest of the node sees only the checked [`Config`].

mod check;
mod error;
mod password;
#[cfg(test)]
mod tests;
mod variables;

pub(crate) use check::HEARTBEATS_IN_ELECTION_TIMEOUT;
pub use check::SEGMENT_BYTES_MIN;
pub use error::{UsageError, one_line};
pub use synod_client::probe::DEBUG_PORT_OFFSET;
pub use synod_gateway::config::{Config, DebugListen, TlsConfig, TlsMode};
pub use variables::unknown_variables;

use crate::cluster_list::{ClusterList, JoinList};
use crate::environment;
use crate::own_id::OwnId;
use clap::builder::BoolishValueParser;
use clap::{Parser, ValueEnum};
use std::path::PathBuf;
use std::time::Duration;
use synod_command::AcceptorFailures;
use synod_engine::machine::CachePrefix;
use synod_engine::machine::io::CLOCK_RATE_BOUND_PPM;
use synod_engine::version::VERSION;
use synod_gateway::config::QueuePrefix;
use synod_gateway::settings::{self, SettingError};
use synod_proto::cluster_config::ClusterSettings;
use synod_proto::units;
use synod_redis_front::session::TIMEOUT_MAX;

/// The lowest `--redis-timeout`. With less, a write could time out during an ordinary sync, with an unknown outcome.
const REDIS_TIMEOUT_MIN: Duration = Duration::from_millis(100);

const EXIT_CODES: &str = "\
Exit codes:
  0    clean shutdown after SIGTERM or SIGINT: leadership was handed over and all data synced
  1    runtime failure: a write or sync failed, or it was unsafe to continue; see the log
  2    usage error: an invalid flag, combination of flags or certificate, or too little security
  3    unusable data directory: locked, damaged, not writable, in a newer format, or of another node or cluster
  4    cannot listen on an address, or cannot set up the event loop
  101  an invariant was violated (a bug)
  130  immediate stop after a second SIGTERM or SIGINT

Durations need a unit (50ms, 5s, 10m). Sizes are in bytes unless they have a unit (64KiB, 8MiB, 1GiB).
Every flag has an environment variable; the flag takes precedence. An empty variable counts as unset.
An unknown SYNOD_ variable is ignored, with a warning in the log.";

/// The value of `--tls-mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum TlsChoice {
    /// Accept only TLS connections.
    Require,
    /// Accept TLS and plaintext connections.
    Allow,
    /// Speak no TLS, even if the node required it at its last start.
    Off,
}

/// Run one node of a Synod cluster
// A new flag goes here, and gets a field in `Config`.
#[derive(Parser, Debug, Clone)]
#[command(name = "synodd", version = VERSION.as_str(), after_help = EXIT_CODES, max_term_width = 120, mut_args(environment::clean))]
pub struct Arguments {
    /// Where to look for the cluster: HOST:PORT of any nodes, or one DNS name for all. The node never initializes a
    /// cluster by itself; `synod init` does. A list as for --cluster works too, and then gives --id auto and the node's
    /// own address. A node needs this flag or --cluster
    #[arg(long, env = "SYNOD_JOIN", value_name = "ADDRESSES")]
    pub join: Option<JoinList>,

    /// How long a Redis command waits for a majority and for its result, from 100ms to 59s. Use 4s to 10s for job queues such
    /// as Celery and RQ, and keep it below the time after which clients resend a command
    #[arg(long, env = "SYNOD_REDIS_TIMEOUT", value_name = "DURATION", default_value = "1500ms", value_parser = redis_timeout)]
    pub redis_timeout: Duration,

    /// Size limit of one Redis command, transaction or script, from 4MiB to 1GiB: for its request, and for its changes with
    /// its reply. A script may use four times as much memory. A first value for `synod settings` [default: 64MiB]
    #[arg(long, env = "SYNOD_REDIS_BYTES", value_name = "SIZE", value_parser = setting("redis-bytes"))]
    pub redis_bytes: Option<String>,

    /// Whether Redis clients may run FLUSHALL and FLUSHDB, also in transactions and scripts. A first value for
    /// `synod settings` [default: on]
    #[arg(long, env = "SYNOD_REDIS_FLUSH", value_name = "on|off", value_parser = setting("redis-flush"))]
    pub redis_flush: Option<String>,

    /// Treat the lists with this prefix, or those of the Redis database db=N, as job queues: a job that a worker is fetching
    /// when its node fails returns to its queue, and may run twice. The default covers Celery, Sidekiq and RQ. `celery`
    /// also covers Celery's named queues, and `none` covers no list. Can be repeated. A first value for `synod settings`
    /// [default: celery,queue:,rq:queue:]
    #[arg(long, env = "SYNOD_REDIS_REDELIVER", value_name = "PREFIX|db=N|none", value_delimiter = ',', value_parser = queue_prefix)]
    pub redis_redeliver: Vec<String>,

    /// The keyspace events that Redis subscribers get until CONFIG SET chooses others, in the letters of Redis'
    /// notify-keyspace-events, such as Ex for expiries. A first value for `synod settings` [default: every change]
    #[arg(long, env = "SYNOD_REDIS_KEYSPACE_EVENTS", value_name = "LETTERS", value_parser = setting("redis-keyspace-events"))]
    pub redis_keyspace_events: Option<String>,

    /// Let Redis and Sentinel clients sign in without TLS. Anyone who can watch the network then sees their passwords and
    /// data. It admits nobody without users, and all other ports still require TLS
    #[arg(long, env = "SYNOD_REDIS_PLAINTEXT", value_parser = BoolishValueParser::new())]
    pub redis_plaintext: bool,

    /// File with a password of your choice, which signs Redis clients in as the user `default`. The variable
    /// SYNOD_REDIS_PASSWORD can hold the password itself instead
    #[arg(long, env = "SYNOD_REDIS_PASSWORD_FILE", value_name = "FILE")]
    pub redis_password_file: Option<PathBuf>,

    /// Memory for replaced and deleted values, which `synod history` and `--at` show. Collections get as much again; 0
    /// keeps none [default: 32MiB, at most 1/32 of the memory]
    #[arg(long, env = "SYNOD_HISTORY_BYTES", value_name = "SIZE", value_parser = units::parse_size)]
    pub history_bytes: Option<u64>,

    /// Treat the keys with this prefix, or those of the Redis database db=N, as a cache: the leader deletes some of them
    /// whenever three quarters of the quota are used, or its disk can hold no more. Can be repeated. A first value for
    /// `synod settings` [default: nothing is evicted]
    #[arg(long, env = "SYNOD_EVICT", value_name = "PREFIX|db=N", value_delimiter = ',')]
    pub evict: Vec<CachePrefix>,

    /// Once the cluster keeps its own settings or users, do not compare them with this node's flags or users file. For
    /// deployments that apply both with `synod settings apply` and `synod user apply`
    #[arg(
        long,
        env = "SYNOD_INITIAL",
        value_name = "settings|users",
        value_delimiter = ',',
        hide_possible_values = true
    )]
    pub initial: Vec<Initial>,

    /// A file to create once the node has opened its ports and its data directory, with or without a majority. The
    /// systemd unit waits for it, and the node never removes it
    #[arg(long, env = "SYNOD_STARTED_FILE", value_name = "FILE")]
    pub started_file: Option<PathBuf>,

    /// This node's id (1 to 65535). `auto` takes the entry ID=HOST:PORT whose host matches this machine's host name, up to
    /// the first dot. `ordinal` is the number at the end of that name plus one, for the pods of a StatefulSet
    #[arg(long, env = "SYNOD_ID", value_name = "ID|auto|ordinal")]
    pub id: OwnId,

    /// Instead of --join, all nodes: ID=HOST:PORT,ID=HOST:PORT,... Whenever all of them have empty directories, they
    /// initialize a new cluster. Later, the list only supplies addresses, and `synod members` changes the members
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

    /// Allow the debug port to listen on a non-loopback address, where it needs TLS or --insecure like the other ports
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

    /// Time limit of one Redis command, transaction or script: 10,000,000 steps allow one second. The node does nothing
    /// else meanwhile. A first value for `synod settings` [default: 10000000]
    #[arg(long, env = "SYNOD_REDIS_STEPS", value_name = "STEPS", value_parser = setting("redis-steps"))]
    pub redis_steps: Option<String>,

    /// Whether Redis clients may run Lua scripts and functions. A first value for `synod settings` [default: on]
    #[arg(long, env = "SYNOD_REDIS_SCRIPTS", value_name = "on|off", value_parser = setting("redis-scripts"))]
    pub redis_scripts: Option<String>,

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

    /// `require` TLS, or also `allow` plaintext connections while a cluster migrates; `allow` provides no protection.
    /// `off` lets a node that required TLS start without certificates [default: require, if there are certificates]
    #[arg(long, env = "SYNOD_TLS_MODE", value_name = "MODE", hide_possible_values = true)]
    pub tls_mode: Option<TlsChoice>,

    /// File with the cluster's first users; needs --tls-mode require. Once the cluster keeps its users, `synod user` changes
    /// them, and the flag can go. `off` lets a node that had such a file start without it before that
    #[arg(long, env = "SYNOD_USERS", value_name = "FILE|off")]
    pub users: Option<PathBuf>,

    /// Listen beyond loopback without requiring TLS. Anyone who can reach the node can then read and write all keys. It does
    /// not turn off TLS or users
    #[arg(long, env = "SYNOD_INSECURE", value_parser = BoolishValueParser::new())]
    pub insecure: bool,

    /// Interval between the leader's heartbeats
    #[arg(long, env = "SYNOD_HEARTBEAT", value_name = "DURATION", default_value = "50ms", value_parser = units::parse_positive_duration)]
    pub heartbeat: Duration,

    /// Start an election after this long without a heartbeat, randomized between one and two times the value; at least
    /// 3 heartbeats. Between distant nodes, set it to ten round trips
    #[arg(long, env = "SYNOD_ELECTION_TIMEOUT", value_name = "DURATION", default_value = "300ms", value_parser = units::parse_positive_duration)]
    pub election_timeout: Duration,

    /// Let the leader serve reads under a read lease of this length instead of asking a quorum; at least 3 heartbeats.
    /// Fixed when the cluster is initialized. After a leader fails, the election waits for its read lease to expire. Do
    /// not use it on virtual machines that may be paused, migrated or restored [default: no read leases]
    #[arg(long, env = "SYNOD_READ_LEASE", value_name = "DURATION", value_parser = units::parse_positive_duration)]
    pub read_lease: Option<Duration>,

    /// Maximum clock drift of any node, in parts per million; read leases are safe only within this bound
    #[arg(long, env = "SYNOD_CLOCK_RATE_BOUND", value_name = "PPM", default_value_t = CLOCK_RATE_BOUND_PPM, value_parser = clap::value_parser!(u32).range(0..=300_000))]
    pub clock_rate_bound: u32,

    /// Count time without a leader towards TTLs, as measured by a majority of the wall clocks. Keep those within 0.4 s,
    /// as NTP does, or set `false`. With `false`, restarting all nodes extends every TTL by the downtime. A first value for
    /// `synod settings` [default: true]
    #[arg(long, env = "SYNOD_COUNT_DOWNTIME", value_name = "BOOL", value_parser = setting("count-downtime"))]
    pub count_downtime: Option<String>,

    /// Timeout for requests that do not specify one
    #[arg(long, env = "SYNOD_REQUEST_TIMEOUT", value_name = "DURATION", default_value = "5s", value_parser = units::parse_positive_duration)]
    pub request_timeout: Duration,

    /// Maximum number of client connections of each kind: binary, Redis and HTTP API; reduced if the open file limit is
    /// lower
    #[arg(long, env = "SYNOD_MAX_CONNECTIONS", value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub max_connections: u32,

    /// Size of a write-ahead log segment, at most a quarter of --snapshot-bytes; one spare segment is preallocated
    #[arg(long, env = "SYNOD_SEGMENT_BYTES", value_name = "SIZE", default_value = "16MiB", value_parser = units::parse_size)]
    pub segment_bytes: u64,

    /// Take a snapshot when the log has grown by this size, or by the size of the last snapshot if that is larger (down to
    /// a quarter of it on a small disk); the older log is kept for a while. Higher values mean fewer snapshots and slower starts
    #[arg(long, env = "SYNOD_SNAPSHOT_BYTES", value_name = "SIZE", default_value = "64MiB", value_parser = units::parse_size)]
    pub snapshot_bytes: u64,

    /// Refuse new data with `no_space` unless a majority of the nodes has this much disk space, and at least a segment, beside
    /// the next snapshot. Deletes work down to a quarter of it, and votes and reads below that
    #[arg(long, env = "SYNOD_DISK_RESERVE", value_name = "SIZE", default_value = "16MiB", value_parser = units::parse_size)]
    pub disk_reserve: u64,

    /// Read rate limit of the scrub, which repeatedly checks all synced files for damage; 0 disables it
    #[arg(long, env = "SYNOD_SCRUB_BYTES_PER_SECOND", value_name = "SIZE", default_value = "1MiB", value_parser = units::parse_size)]
    pub scrub_bytes_per_second: u64,

    /// Memory limit for keys and values. Above it, writes fail with `no_space` and deletes
    /// still work. The lowest quota of all voters applies [default: two thirds of the memory left after the three limits
    /// below and 64MiB]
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

    /// Size of the cache of recent log entries, for peers that are catching up. It has nothing to do with --evict. Without
    /// --quota, it shrinks to as little as a quarter when memory is short or small keys fill the quota
    /// [default: 64MiB, at most 1/8 of the memory]
    #[arg(long, visible_alias = "log-cache-bytes", env = "SYNOD_CACHE_BYTES", value_name = "SIZE", value_parser = units::parse_size)]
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

/// What `--initial` names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Initial {
    /// The flags that become settings.
    Settings,
    /// The users file.
    Users,
}

/// Checks the value of a flag that becomes the setting `name`.
fn setting(name: &'static str) -> impl Fn(&str) -> Result<String, String> + Clone {
    move |text| match settings::set_flag(&mut ClusterSettings::default(), name, text) {
        Ok(()) => Ok(text.into()),
        Err(SettingError::Value { reason, .. }) => Err(reason),
        Err(other) => Err(other.to_string()),
    }
}

fn queue_prefix(text: &str) -> Result<String, &'static str> {
    text.parse::<QueuePrefix>()?;
    Ok(text.into())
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
