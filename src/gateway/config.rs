//! The checked configuration of a node.
//!
//! Every flag of `synodd` reaches the node through [`Config`].
//!
//! Not here: the flags that it comes from, with their defaults (`synod_node::flags`).

pub use crate::queue_prefix::QueuePrefix;
pub use synod_proto::wire::members::split_port;

use crate::access::Password;
use crate::founding_flags::FoundingFlags;
use std::path::PathBuf;
use std::time::Duration;
use synod_client::tls::Files;
use synod_command::AcceptorFailures;
use synod_engine::connections::Security;
use synod_engine::machine::{Quota, Settings};
use synod_engine::memory_shares::Share;
use synod_paxos::NodeId;
use synod_proto::cluster_config::ClusterSettings;
use synod_proto::wire::hello::RedisAddresses;

/// The default of `--redis-timeout`. Some clients send a command again after two seconds without an answer.
pub const REDIS_TIMEOUT: Duration = Duration::from_millis(1500);

/// What a node with a certificate asks of its connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsMode {
    /// Accept only TLS connections.
    Require,
    /// Accept TLS and plaintext connections.
    Allow,
}

/// The TLS files of a node, and how it uses them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsConfig {
    /// `--tls-ca`, `--tls-cert` and `--tls-key`.
    pub files: Files,
    /// `--tls-mode`.
    pub mode: TlsMode,
}

/// What the flags say about required TLS, or about users.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protection {
    /// The node has it.
    On,
    /// The node lacks it, because a flag says so.
    TurnedOff,
    /// The node lacks it, and no flag mentions it.
    Missing,
}

/// Where the debug port listens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DebugListen {
    /// There is no debug port.
    Off,
    /// `host:port`.
    At(String),
}

/// The checked configuration of one node. Fields without a comment are the `synodd` flags of the same name.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the flags describe them")]
pub struct Config {
    pub node: NodeId,
    /// All founders, ascending, with the addresses of `--cluster`. Empty: the node has `--join`.
    pub members: Vec<Member>,
    /// The addresses of `--join`. Empty: the node has `--cluster`.
    pub join: Vec<String>,
    pub cluster_name: String,
    pub data_dir: PathBuf,
    /// `host:port`.
    pub listen: String,
    /// `host:port`.
    pub advertise: String,
    pub debug: DebugListen,
    pub debug_allow_remote: bool,
    /// `host:port`. `None`: only the debug port serves HTTP.
    pub http_listen: Option<String>,
    /// `host:port`. `None`: no port serves the HTTP API.
    pub api_listen: Option<String>,
    /// `host:port`. `None`: there is no Redis port.
    pub redis_listen: Option<String>,
    /// `host:port`. `None`: the node does not answer like a Sentinel.
    pub sentinel_listen: Option<String>,
    /// The addresses at which clients reach the Redis port and the Sentinel port.
    pub redis_advertise: RedisAddresses,
    pub redis_timeout: Duration,
    pub redis_plaintext: bool,
    /// `None`: Redis clients sign in only with secrets and certificates.
    pub redis_password: Option<Password>,
    /// The names of `--http-host`.
    pub http_hosts: Vec<String>,
    /// `None`: the node speaks no TLS.
    pub tls: Option<TlsConfig>,
    /// The users file. `None`: the node has none, which says nothing about the users in the cluster's table.
    pub users: Option<PathBuf>,
    /// `--initial users`: that file is not compared with the cluster's table.
    pub is_users_file_initial: bool,
    /// Whether `--tls-mode off` was given.
    pub is_tls_turned_off: bool,
    /// Whether `--users off` was given.
    pub are_users_turned_off: bool,
    pub insecure: bool,
    pub heartbeat: Duration,
    pub election_timeout: Duration,
    /// Zero: no leases.
    pub read_lease: Duration,
    pub clock_rate_bound_ppm: u32,
    pub request_timeout: Duration,
    pub max_connections: usize,
    /// At most a quarter of `snapshot_bytes`.
    pub segment_bytes: u64,
    pub snapshot_bytes: u64,
    pub disk_reserve: u64,
    pub scrub_bytes_per_second: u64,
    pub quota: Quota,
    /// The most data that fits into memory twice, bytes.
    pub unpaced_bytes: u64,
    pub queue_bytes: usize,
    pub buffer_bytes: usize,
    pub cache_bytes: usize,
    pub history_bytes: usize,
    /// The flags that become the cluster's settings.
    pub founding: FoundingFlags,
    pub ignore_sighup: bool,
    pub started_file: Option<PathBuf>,
    pub allow_faults: bool,
    pub acceptor_failures: Option<AcceptorFailures>,
    pub exit_with_parent: bool,
    /// `None`: the default of [`Settings::fast_sync`].
    pub fast_sync: Option<Duration>,
}

/// A founding member and its address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The id of the node.
    pub node: NodeId,
    /// `HOST:PORT` as written. The host is a numeric address or a name.
    pub address: String,
}

impl Member {
    /// The port of the address.
    pub fn port(&self) -> u16 {
        split_port(&self.address).map_or(0, |(_, port)| port)
    }
}

impl Config {
    /// A node without a directory, addresses or TLS, and with small limits: the base for tests and the simulator.
    pub fn new(node: NodeId, members: Vec<Member>) -> Config {
        Config {
            node,
            members,
            join: Vec::new(),
            cluster_name: "test".into(),
            data_dir: PathBuf::new(),
            listen: String::new(),
            advertise: String::new(),
            debug: DebugListen::Off,
            debug_allow_remote: false,
            http_listen: None,
            api_listen: None,
            redis_listen: None,
            sentinel_listen: None,
            redis_advertise: RedisAddresses::default(),
            redis_timeout: REDIS_TIMEOUT,
            redis_plaintext: false,
            redis_password: None,
            http_hosts: Vec::new(),
            tls: None,
            users: None,
            is_users_file_initial: false,
            is_tls_turned_off: false,
            are_users_turned_off: false,
            insecure: false,
            heartbeat: Duration::from_millis(50),
            election_timeout: Duration::from_millis(300),
            read_lease: Duration::ZERO,
            clock_rate_bound_ppm: 0,
            request_timeout: Duration::from_secs(5),
            max_connections: 1000,
            segment_bytes: 64 << 20,
            snapshot_bytes: 64 << 20,
            disk_reserve: 1 << 20,
            scrub_bytes_per_second: 0,
            quota: Quota::NONE,
            unpaced_bytes: u64::MAX,
            queue_bytes: 64 << 20,
            buffer_bytes: 8 << 20,
            cache_bytes: 64 << 20,
            history_bytes: Share::History.bytes(None),
            founding: FoundingFlags {
                values: ClusterSettings { redis_redeliver: Vec::new(), ..ClusterSettings::default() },
                ..FoundingFlags::default()
            },
            ignore_sighup: false,
            started_file: None,
            allow_faults: false,
            acceptor_failures: None,
            exit_with_parent: false,
            fast_sync: None,
        }
    }

    /// What connections must present by the flags alone. `Gateway::security` also follows the cluster's users.
    pub fn security(&self) -> Security {
        match self.tls.as_ref().map(|tls| tls.mode) {
            None => Security::Off,
            Some(TlsMode::Allow) => Security::Allow,
            Some(TlsMode::Require) => Security::Require { takes_secrets: self.users.is_some() },
        }
    }

    /// Whether the node requires TLS. `--tls-mode allow` protects nothing, so it turns that protection off.
    pub fn tls_protection(&self) -> Protection {
        match self.tls.as_ref().map(|tls| tls.mode) {
            Some(TlsMode::Require) => Protection::On,
            Some(TlsMode::Allow) => Protection::TurnedOff,
            None if self.is_tls_turned_off => Protection::TurnedOff,
            None => Protection::Missing,
        }
    }

    /// Whether the node has a users file. Users need TLS, so turning that off turns them off too.
    pub fn users_protection(&self) -> Protection {
        if self.users.is_some() {
            Protection::On
        } else if self.are_users_turned_off || self.tls_protection() == Protection::TurnedOff {
            Protection::TurnedOff
        } else {
            Protection::Missing
        }
    }

    /// Whether SIGHUP makes the node read its files again, if it has any. Otherwise the signal ends the node.
    pub fn survives_sighup(&self) -> bool {
        self.ignore_sighup || self.tls.is_some()
    }

    /// The machine's settings that come from flags. The data directory provides identity, seed and starts.
    pub fn settings(&self) -> Settings {
        let defaults = Settings::new(self.node, self.members.iter().map(|member| member.node).collect());
        Settings {
            cluster_name: self.cluster_name.clone(),
            advertise: self.advertise.clone(),
            debug: match &self.debug {
                DebugListen::Off => String::new(),
                DebugListen::At(address) => address.clone(),
            },
            redis: self.redis_advertise.clone(),
            features: defaults.features | self.security().features(),
            heartbeat: self.heartbeat,
            election_timeout: self.election_timeout,
            read_lease: self.read_lease,
            clock_rate_bound_ppm: self.clock_rate_bound_ppm,
            request_timeout: self.request_timeout,
            queue_bytes: self.queue_bytes,
            cache_bytes: self.cache_bytes,
            disk_reserve: self.disk_reserve,
            quota: self.quota,
            history_bytes: self.history_bytes,
            founding: self.founding.values.clone(),
            has_users_file: self.users.is_some(),
            progress_every: self.heartbeat,
            addresses: (self.members.iter()).map(|member| (member.node, member.address.clone())).collect(),
            fast_sync: self.fast_sync.unwrap_or(defaults.fast_sync),
            ..defaults
        }
    }
}
