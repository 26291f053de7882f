//! The configuration of release 0.4.0, the functions of this package that took it, and those that built the status as JSON.
//! A node does not use them.
//!
//! Other programs may construct [`ReleasedConfig`], so it can never get another field. Each function here converts it to a
//! [`Config`], in which later settings have their defaults. `src/old_paths.rs` exports the items under their released names.

#![expect(missing_docs, reason = "the fields are those of `Config` and `Observation`")]

use crate::config::{Config, DebugListen, Member, TlsConfig};
use crate::faults::Faults;
use crate::monitor::metrics::{Gauges, Metrics, Observation, prometheus};
use crate::monitor::status::{self, SecurityStatus};
use crate::monitor::status_rights;
use crate::port::{NotLoopback, Port};
use serde_json::Value;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;
use synod_command::AcceptorFailures;
use synod_engine::connections::Security;
use synod_engine::env::StorageStatus;
use synod_engine::machine::{Machine, Quota, Settings, Status};
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_proto::wire::hello::RedisAddresses;

/// Defines the struct and both conversions from one list, so that neither can miss a field.
macro_rules! released_config {
    ($($field:ident: $type:ty,)*) => {
        /// The fields that [`Config`] had in release 0.4.0.
        #[derive(Clone, Debug)]
        pub struct ReleasedConfig {
            $(pub $field: $type,)*
        }

        impl From<ReleasedConfig> for Config {
            fn from(released: ReleasedConfig) -> Config {
                Config { $($field: released.$field,)* ..Config::new(released.node, Vec::new()) }
            }
        }

        impl From<Config> for ReleasedConfig {
            fn from(config: Config) -> ReleasedConfig {
                ReleasedConfig { $($field: config.$field,)* }
            }
        }
    };
}

released_config! {
    node: NodeId,
    members: Vec<Member>,
    cluster_name: String,
    data_dir: PathBuf,
    listen: String,
    advertise: String,
    debug: DebugListen,
    debug_allow_remote: bool,
    http_listen: Option<String>,
    api_listen: Option<String>,
    redis_listen: Option<String>,
    sentinel_listen: Option<String>,
    redis_advertise: RedisAddresses,
    redis_steps: u64,
    redis_scripts: bool,
    http_hosts: Vec<String>,
    tls: Option<TlsConfig>,
    users: Option<PathBuf>,
    heartbeat: Duration,
    election_timeout: Duration,
    read_lease: Duration,
    clock_rate_bound_ppm: u32,
    count_downtime: bool,
    request_timeout: Duration,
    max_connections: usize,
    segment_bytes: u64,
    snapshot_bytes: u64,
    disk_reserve: u64,
    scrub_bytes_per_second: u64,
    quota: Quota,
    queue_bytes: usize,
    buffer_bytes: usize,
    cache_bytes: usize,
    allow_faults: bool,
    acceptor_failures: Option<AcceptorFailures>,
    exit_with_parent: bool,
    fast_sync: Option<Duration>,
}

impl ReleasedConfig {
    /// See [`Config::new`].
    pub fn new(node: NodeId, members: Vec<Member>) -> ReleasedConfig {
        Config::new(node, members).into()
    }

    /// See [`Config::security`].
    pub fn security(&self) -> Security {
        Config::from(self.clone()).security()
    }

    /// Whether SIGHUP makes the node read files again.
    pub fn has_files_to_reload(&self) -> bool {
        self.tls.is_some()
    }

    /// See [`Config::settings`].
    pub fn settings(&self) -> Settings {
        Config::from(self.clone()).settings()
    }
}

impl Port {
    /// See [`Port::configured`]. The addresses are borrowed from `config`, so this cannot convert it.
    pub fn enabled(config: &ReleasedConfig) -> impl Iterator<Item = (Port, &str)> {
        let debug = match &config.debug {
            DebugListen::At(address) => Some(address),
            DebugListen::Off => None,
        };
        let addresses = [
            (Port::Binary, Some(&config.listen)),
            (Port::Debug, debug),
            (Port::Http, config.http_listen.as_ref()),
            (Port::Api, config.api_listen.as_ref()),
            (Port::Redis, config.redis_listen.as_ref()),
            (Port::Sentinel, config.sentinel_listen.as_ref()),
        ];
        addresses.into_iter().filter_map(|(port, address)| Some((port, address?.as_str())))
    }

    /// See [`Port::check_exposure`].
    pub fn check_address(self, given: &str, address: SocketAddr, config: &ReleasedConfig) -> Result<(), NotLoopback> {
        self.check_exposure(given, address, &config.clone().into())
    }
}

/// What a node knows about itself at one time.
pub struct ReleasedObservation<'a> {
    pub config: &'a ReleasedConfig,
    pub status: &'a Status,
    pub storage: &'a StorageStatus,
    pub metrics: &'a Metrics,
    pub gauges: &'a Gauges,
    pub security: &'a SecurityStatus,
    pub is_ready: bool,
    pub started_unix_ms: u64,
}

/// The text of `/metrics`, without the history and what only the host knows.
pub fn render(now: &ReleasedObservation<'_>) -> String {
    let ReleasedObservation { config, status, storage, metrics, gauges, security, is_ready, started_unix_ms } = *now;
    let config = &config.clone().into();
    let machine = None;
    let usage = None;
    let now =
        Observation { config, status, storage, metrics, gauges, security, is_ready, started_unix_ms, machine, usage };
    prometheus::render(&now)
}

/// The status of a node as JSON, without the fields of [`add_users`].
pub fn status_json(
    machine: &Machine,
    storage: &StorageStatus,
    security: &SecurityStatus,
    now: Time,
    faults: &Faults,
) -> Value {
    let mut status = status::view(machine, storage, security, now, faults).to_json();
    if let Value::Object(fields) = &mut status {
        fields.retain(|name, _| !["redis_refusal", "users", "users_problem"].contains(&name.as_str()));
    }
    status
}

/// Adds the users file in force, and leaves out what the reader may not see.
pub fn add_users(status: &mut Value, security: &SecurityStatus, is_admin: bool) {
    let Value::Object(fields) = status else { return };
    fields.insert("users".into(), security.users().into());
    fields.insert("users_problem".into(), security.users_problem.clone().into());
    if !is_admin {
        status_rights::hide_private(status, false, false);
    }
}
