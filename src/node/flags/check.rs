//! Checks the combinations of flags, and fills in the defaults that depend on other flags or on the machine.
//!
//! Invariant:
//! * `password-guards-every-port`: A node with a Redis password or a plaintext Redis port requires TLS on
//!   its other ports. Otherwise a stranger could reach the data through one of them, as a client or as a node.

use super::{Arguments, Initial, TlsChoice, UsageError, password};
use crate::memory::{self, BUFFER_BYTES_MIN, QUEUE_BYTES_MIN};
use crate::{own_id, restart};
use std::time::Duration;
use synod_client::probe::DEBUG_PORT_OFFSET;
use synod_client::tls::Files;
use synod_gateway::config::{Config, DebugListen, Member, TlsConfig, TlsMode, split_port};
use synod_gateway::founding_flags::FoundingFlags;
use synod_gateway::settings::{self, SettingError};
use synod_paxos::NodeId;
use synod_platform as platform;
use synod_proto::wire::hello::{ADDRESS_BYTES_MAX, LEASE_MS_MAX, RedisAddresses};

/// Smallest ratio of election timeout and heartbeat, so that two lost heartbeats do not cause an election.
pub(crate) const HEARTBEATS_IN_ELECTION_TIMEOUT: u32 = 3;
/// Smallest ratio of lease and heartbeat. Each heartbeat renews the lease, which must survive the loss of one.
pub(crate) const HEARTBEATS_IN_LEASE: u32 = 3;
/// Longest lease.
pub(crate) const LEASE_MAX: Duration = Duration::from_millis(LEASE_MS_MAX as u64);
/// Smallest segment of the write-ahead log. It must have enough space for the largest entry.
pub const SEGMENT_BYTES_MIN: u64 = 4 << 20;
/// Smallest ratio of the log between two snapshots and a segment. The log is truncated by whole segments, so larger
/// ones would keep much more of it than necessary.
pub(crate) const SEGMENTS_IN_SNAPSHOT_BYTES: u64 = 4;
/// Smallest quota. A lower one is a size without its unit, or a 0 that is meant as no limit; it would stop the writes of
/// the whole cluster.
const QUOTA_BYTES_MIN: u64 = 64 << 10;

impl Arguments {
    /// Checks the flags, and sets the defaults that depend on other flags.
    pub fn into_config(self) -> Result<Config, UsageError> {
        let own = self.own_entry()?;
        let node = own.node;
        let own_address = own.address.clone();
        // A control character in a new name is probably the carriage return of a script with Windows line endings.
        if self.data_dir.to_string_lossy().contains(char::is_control) && !self.data_dir.exists() {
            return Err(UsageError::DataDirectory { given: self.data_dir });
        }
        self.check_timers()?;
        self.check_sizes()?;
        let founding = self.founding_flags().map_err(UsageError::Setting)?;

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
        let are_users_turned_off = self.users.as_ref().is_some_and(|given| given.as_os_str() == "off");
        let users = if are_users_turned_off { None } else { self.users };
        let requires_tls = tls.as_ref().is_some_and(|tls| tls.mode == TlsMode::Require);
        if users.is_some() && !requires_tls {
            return Err(UsageError::Users { has_tls: tls.is_some() });
        }
        let redis_password = match restart::kept_password() {
            None => password::read(std::env::var_os(password::VARIABLE), self.redis_password_file.as_deref())?,
            kept => kept,
        };
        if !requires_tls && (self.redis_plaintext || redis_password.is_some()) {
            let given = if self.redis_plaintext { "--redis-plaintext" } else { "a Redis password" };
            return Err(UsageError::OtherPortsOpen { given });
        }

        let given = memory::Given {
            buffer: self.buffer_bytes,
            queue: self.queue_bytes,
            cache: self.cache_bytes,
            quota: self.quota,
        };
        let memory_limit = platform::memory_limit();
        let sizes = given.with_defaults(memory_limit);
        Ok(Config {
            node,
            members: self.cluster.into_members(),
            join: self.join.map(|join| join.addresses).unwrap_or_default(),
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
            redis_timeout: self.redis_timeout,
            redis_plaintext: self.redis_plaintext,
            redis_password,
            http_hosts: self.http_host,
            tls,
            users,
            is_users_file_initial: self.initial.contains(&Initial::Users),
            is_tls_turned_off: self.tls_mode == Some(TlsChoice::Off),
            are_users_turned_off,
            insecure: self.insecure,
            heartbeat: self.heartbeat,
            election_timeout: self.election_timeout,
            read_lease: self.read_lease.unwrap_or_default(),
            clock_rate_bound_ppm: self.clock_rate_bound,
            request_timeout: self.request_timeout,
            max_connections: self.max_connections as usize,
            segment_bytes: self.segment_bytes.min(self.snapshot_bytes / SEGMENTS_IN_SNAPSHOT_BYTES),
            snapshot_bytes: self.snapshot_bytes,
            scrub_bytes_per_second: self.scrub_bytes_per_second,
            disk_reserve: self.disk_reserve,
            quota: sizes.quota,
            unpaced_bytes: sizes.unpaced,
            queue_bytes: usize::try_from(sizes.queue).unwrap_or(usize::MAX),
            buffer_bytes: usize::try_from(sizes.buffer).unwrap_or(usize::MAX),
            cache_bytes: usize::try_from(sizes.cache).unwrap_or(usize::MAX),
            history_bytes: memory::history_bytes(self.history_bytes, memory_limit),
            founding,
            ignore_sighup: self.ignore_sighup,
            started_file: self.started_file,
            allow_faults: self.allow_faults,
            acceptor_failures: self.acceptor_failures,
            exit_with_parent: self.exit_with_parent,
            fast_sync: self.fast_sync,
        })
    }

    /// The flags that become the cluster's settings.
    fn founding_flags(&self) -> Result<FoundingFlags, SettingError> {
        let list = |values: &[String]| (!values.is_empty()).then(|| values.join(","));
        let given = [
            ("evict", list(&Vec::from_iter(self.evict.iter().map(ToString::to_string)))),
            ("count-downtime", self.count_downtime.clone()),
            ("redis-redeliver", list(&self.redis_redeliver)),
            ("redis-flush", self.redis_flush.clone()),
            ("redis-scripts", self.redis_scripts.clone()),
            ("redis-steps", self.redis_steps.clone()),
            ("redis-bytes", self.redis_bytes.clone()),
            ("redis-keyspace-events", self.redis_keyspace_events.clone()),
        ];

        let are_initial = self.initial.contains(&Initial::Settings);
        let mut flags = FoundingFlags { are_initial, ..FoundingFlags::default() };
        for (name, value) in given {
            if let Some(value) = value {
                settings::set_flag(&mut flags.values, name, &value)?;
                flags.given.push(name);
            }
        }
        Ok(flags)
    }

    /// This node's id, and the default of its addresses.
    fn own_entry(&self) -> Result<Member, UsageError> {
        let host_name = own_id::host_name();
        let list = match (&self.join, self.cluster.members()) {
            (None, []) => return Err(UsageError::NoList),
            (None, _) => &self.cluster,
            (Some(join), []) => match self.id.number(&host_name).map_err(UsageError::Id)? {
                Some(node) if join.named.member(node).is_none() => {
                    return Ok(Member { node, address: self.own_address(&host_name)? });
                }
                _ => &join.named,
            },
            (Some(_), _) => return Err(UsageError::JoinAndCluster),
        };

        self.id.find(list, &host_name).cloned().map_err(UsageError::Id)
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
            return range("--quota", "at least 64KiB; without the flag, it is derived from the available memory");
        }
        if self.queue_bytes.is_some_and(|bytes| bytes < QUEUE_BYTES_MIN) {
            return range("--queue-bytes", "at least 4MiB");
        }
        if self.buffer_bytes.is_some_and(|bytes| bytes < BUFFER_BYTES_MIN) {
            return range("--buffer-bytes", "at least 8MiB");
        }
        Ok(())
    }

    /// The TLS configuration, or `None` without any TLS file. The certificate, the key and the CA must be given
    /// together.
    fn tls(&self, node: NodeId) -> Result<Option<TlsConfig>, UsageError> {
        let files = [("--tls-cert", &self.tls_cert), ("--tls-key", &self.tls_key), ("--tls-ca", &self.tls_ca)];
        let first = |is_given| files.iter().find(|(_, file)| file.is_some() == is_given).map(|(flag, _)| *flag);
        let mode = match (self.tls_mode, first(true)) {
            (None | Some(TlsChoice::Off), None) => return Ok(None),
            (Some(TlsChoice::Off), Some(given)) => return Err(UsageError::TlsOff { given }),
            (None | Some(TlsChoice::Require), _) => TlsMode::Require,
            (Some(TlsChoice::Allow), _) => TlsMode::Allow,
        };

        let given = first(true).unwrap_or("--tls-mode");
        let [certificate, key, ca] = files.map(|(missing, file)| match file {
            Some(path) => Ok(own_id::fill_in(path, node)),
            None => Err(UsageError::Tls { given, missing }),
        });
        let own = Some((certificate?, key?));
        Ok(Some(TlsConfig { files: Files { ca: ca?, own }, mode }))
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
    if split_port(&given).is_none() || given.len() > ADDRESS_BYTES_MAX {
        return Err(UsageError::Address { flag, given });
    }
    Ok(given)
}
