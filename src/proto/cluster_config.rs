//! The cluster's own users and settings: one table beside the members, which an entry replaces as a whole.
//!
//! Not here: its bytes (`wire`), the syntax of users and settings (`synod_gateway`), and when a leader accepts a
//! replacement (`synod_engine`).

use bytes::Bytes;
use std::fmt;
use std::sync::Arc;
use synod_paxos::{NodeId, Slot};

/// Limit for the encoded table.
pub const CONFIG_BYTES_MAX: usize = 1 << 20;
/// Maximum number of values in a setting that is a list.
pub const LIST_VALUES_MAX: usize = 256;
/// The default of `redis-steps`.
pub const REDIS_STEPS: u64 = 10_000_000;
/// The highest `redis-steps`.
pub const REDIS_STEPS_MAX: u64 = 100_000_000_000;
/// The default of `redis-bytes`.
pub const REDIS_BYTES: usize = 64 << 20;
/// The highest `redis-bytes`.
pub const REDIS_BYTES_MAX: usize = 1 << 30;

/// The users and settings of a cluster.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct ClusterConfig {
    /// The users in the form of a users file. Empty: the cluster has no users.
    pub users: String,
    /// The removed names, dropped secrets and applied files. Only the gateway and the commands read this text.
    pub users_history: String,
    /// The settings in force.
    pub settings: ClusterSettings,
    /// The values that the nodes' flags had when the table was created. No replacement changes them.
    pub founding: ClusterSettings,
    /// What `synod settings apply --if-changed` has applied last. Only that command reads this text.
    pub applied_settings: String,
}

/// The settings that must be alike under every leader. The table holds defaults too, so that two releases cannot differ.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterSettings {
    /// The prefixes and databases whose keys a leader may evict, as `synod settings` shows them; ascending.
    pub evict: Vec<String>,
    /// Ascending by scope.
    pub limits: Vec<Limit>,
    /// Whether time without a leader counts towards TTLs.
    pub count_downtime: bool,
    /// The prefixes and databases whose lists are job queues, as `synod settings` shows them; ascending.
    pub redis_redeliver: Vec<String>,
    /// Whether Redis clients may flush a database.
    pub redis_flush: bool,
    /// Whether Redis clients may run scripts and functions.
    pub redis_scripts: bool,
    /// Maximum number of steps of one Redis command, transaction or script.
    pub redis_steps: u64,
    /// Size limit of one Redis command, transaction or script.
    pub redis_bytes: usize,
    /// The letters of Redis' notify-keyspace-events. `None`: subscribers get every change.
    pub redis_keyspace_events: Option<String>,
}

/// The highest usage of some keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limit {
    /// The keys.
    pub scope: Scope,
    /// Their highest usage, as the quota counts it.
    pub bytes: u64,
}

/// The keys that a limit confines.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    /// The stored keys that begin with these bytes.
    Prefix(Bytes),
    /// The keys of a Redis database.
    Database(u8),
}

/// A table as a state holds it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredConfig {
    /// The slot of the entry that has stored it.
    pub slot: Slot,
    /// The slot of the last entry that has changed the users; 0: the cluster has never had any.
    pub users_slot: Slot,
    /// The table.
    pub config: ClusterConfig,
}

/// A request that reads or replaces the table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigRequest {
    /// Whether the sender claims the right by the certificate of a current voter, and not as an admin.
    pub as_voter: bool,
    /// The node that such a certificate names. The sender's node fills it in, and the newest members decide whether it votes.
    pub voter: Option<NodeId>,
    /// `None`: the request only reads.
    pub replacement: Option<Replacement>,
}

/// The next table, which a leader proposes only if the table is still the one that the sender has read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replacement {
    /// [`StoredConfig::slot`] of the table that the sender has read.
    pub slot: Slot,
    /// The next table.
    pub config: Arc<ClusterConfig>,
}

/// Hashes of the values with which a node would create the table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FoundingHashes {
    /// Of its flags.
    pub settings: u64,
    /// Of its users file.
    pub users: u64,
}

impl StoredConfig {
    /// The table after the entry in `slot` has replaced `before` with `config`.
    pub fn after(before: Option<&StoredConfig>, slot: Slot, config: ClusterConfig) -> StoredConfig {
        let users_slot = match before {
            Some(before) if before.config.users == config.users => before.users_slot,
            None if config.users.is_empty() => Slot::ZERO,
            Some(_) | None => slot,
        };
        StoredConfig { slot, users_slot, config }
    }
}

impl Default for ClusterSettings {
    fn default() -> ClusterSettings {
        ClusterSettings {
            evict: Vec::new(),
            limits: Vec::new(),
            count_downtime: true,
            redis_redeliver: ["celery", "queue:", "rq:queue:"].map(String::from).into(),
            redis_flush: true,
            redis_scripts: true,
            redis_steps: REDIS_STEPS,
            redis_bytes: REDIS_BYTES,
            redis_keyspace_events: None,
        }
    }
}

/// Leaves the users out, so that no log or trace shows the hashes of their secrets.
impl fmt::Debug for ClusterConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterConfig").field("settings", &self.settings).finish_non_exhaustive()
    }
}

/// The form that `synod settings` takes.
impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Scope::Prefix(prefix) => f.write_str(&String::from_utf8_lossy(prefix)),
            Scope::Database(db) => write!(f, "db={db}"),
        }
    }
}
