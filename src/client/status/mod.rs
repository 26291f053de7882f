//! The status of a node: what `json status` shows, and what a client receives for STATUS. Nodes fill a [`StatusView`],
//! and tools read one.
//!
//! The names and their order are stable, and `make debug-fields` copies their comments to the manual. A tool that
//! passes a status on keeps the JSON, because a newer node may send fields that this build does not know.
//!
//! [`older`] finds the code for the words of a node that sends none. No other code matches the words of a reason.

pub mod older;
mod rows;
#[cfg(test)]
mod tests;

pub use rows::{Damage, Follower, GuessedLink, JoinAddress, KnownPeer, PeerDelay, TlsFailure};
pub use synod_proto::voter_code::VoterCode;

use serde::de::value::MapDeserializer;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// What a node reports of itself. A field that the node has not sent is `None`, empty, `false` or 0.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct StatusView {
    /// The node's id.
    pub id: u16,
    /// `leader`, `candidate`, `follower`, `learner` or `removed`.
    pub role: String,
    /// The leader that it knows.
    pub leader: Option<u16>,
    /// The ballot at which it leads or follows: `2.3` is round 2 of node 3, and `4:2.3` is that ballot in configuration
    /// 4.
    pub ballot: Option<String>,
    /// The highest ballot that it has promised. `None` while its acceptor is down.
    pub promised: Option<String>,
    /// The highest ballot that it has used itself.
    pub used: Option<String>,
    /// The first slot for a new entry.
    pub first_open: u64,
    /// The slot up to which it knows that all slots are chosen.
    pub chosen: u64,
    /// The last slot that it has applied.
    pub applied: u64,
    /// The store's revision.
    pub revision: u64,
    /// Digest of the log and its effects up to `applied`.
    /// Needs the monitor right, and the right to read all keys.
    pub digest: Option<String>,
    /// Digest of the stored data alone.
    /// Needs the monitor right, and the right to read all keys.
    pub content: Option<String>,
    /// The number of keys. Only for users who may read all keys.
    pub keys: Option<u64>,
    /// The size of all keys and values. Only for users who may read all keys.
    pub data_bytes: Option<u64>,
    /// Open sessions of protocol version 1. Needs the monitor right.
    pub sessions: Option<u64>,
    /// The peers that it can send to.
    pub peers_up: Vec<u16>,
    /// Whether it knows its cluster as initialized.
    pub founded: bool,
    /// The cluster's id, as 16 hexadecimal digits. All are zero until its initialization begins.
    pub cluster_id: String,
    /// The nodes that are still needed to initialize the cluster.
    pub waits_for: Vec<u16>,
    /// Whether it votes, and a majority has confirmed its data directory.
    pub voter: bool,
    /// Why it votes or does not, in words. After a disk loss, this shows the progress of the recovery.
    pub voter_reason: String,
    /// Why it votes or does not, as a code for scripts. `None`: the code is not known.
    #[serde(with = "code_name")]
    pub voter_code: Option<VoterCode>,
    /// 1, and one more after each loss of durable state.
    pub generation: u32,
    /// The first slot at which its data was found to differ.
    pub diverged: Option<u64>,
    /// From which nodes its data differs.
    pub diverged_reason: String,
    /// Unrepaired damage. Needs the monitor right.
    pub damage: Option<Vec<Damage>>,
    /// Whether its acceptor runs. Only an injected fault stops it.
    pub acceptor_up: bool,
    /// Whether a sync of its log has run for an election timeout. It cannot vote until that ends.
    pub disk_stalled: bool,
    /// On the leader: whether a quorum has answered within the election timeout. On other nodes: whether they hear the
    /// leader.
    pub has_quorum: bool,
    /// Slots that it has proposed, and that are not chosen yet.
    pub open_slots: u64,
    /// The size of the entries in the open slots.
    pub open_bytes: u64,
    /// Writes that wait to be proposed.
    pub queued_writes: u64,
    /// The size of the queued writes.
    pub queued_bytes: u64,
    /// Reads that wait for confirmation.
    pub waiting_reads: u64,
    /// Forwarded requests without a reply.
    pub relays: u64,
    /// Ranges that its clients watch. Needs the monitor right.
    pub watches: Option<u64>,
    /// Free space on its disk.
    pub free_bytes: u64,
    /// Injected faults, each with its remaining time.
    pub faults: Vec<String>,
    /// The age of its process.
    pub uptime_ms: u64,
    /// The CPU time of its process.
    pub cpu_us: Option<u64>,
    /// Its resident memory, if the system reports it.
    pub resident_bytes: Option<u64>,
    /// On the leader: what it knows of each peer.
    pub followers: Vec<Follower>,
    /// The number of the configuration that it has applied.
    pub config: Option<u64>,
    /// The voters of that configuration.
    pub voters: Option<Vec<u16>>,
    /// The non-voting members of that configuration.
    pub learners: Vec<u16>,
    /// Whether its `--cluster` lacks a voter.
    pub outdated_list: bool,
    /// Its `--cluster-name`.
    pub cluster_name: Option<String>,
    /// Its `--election-timeout`.
    pub election_timeout_ms: Option<u64>,
    /// Whether it uses `--join`.
    pub joins: bool,
    /// How often it has promised a higher ballot in the last 30 minutes, up to 1,000. Changes of members do not count.
    pub recent_elections: Option<u64>,
    /// The nodes that answered its last probe of the `--join` addresses or remember its lost state, and the silent
    /// addresses. It probes only while it lacks a cluster or a peer.
    pub join_addresses: Vec<JoinAddress>,
    /// The nodes that it dials. After a loss of state, these include the read replicas and former members that it has
    /// heard of.
    pub known_peers: Vec<KnownPeer>,
    /// The members whose listed address fails, and that it reaches at an address that it has guessed.
    pub guessed_links: Vec<GuessedLink>,
    /// On a voter: how late the other voters answer it.
    pub peer_delays: Vec<PeerDelay>,
    /// Its `--disk-reserve`.
    pub disk_reserve_bytes: Option<u64>,
    /// The highest `quota_used_bytes` whose snapshots and log fit its disk.
    pub disk_capacity_bytes: Option<u64>,
    /// If its disk is nearly full, the `quota_used_bytes` below which a snapshot frees it. 0 otherwise, or if deleting
    /// data cannot help.
    pub disk_relief_bytes: u64,
    /// The part of `free_bytes` that it keeps for its next snapshot.
    pub disk_withheld_bytes: u64,
    /// Whether it has not applied a chosen entry for seconds, and counts as stalled.
    pub lagging: bool,
    /// The lowest revision that it can show.
    pub oldest_revision: Option<u64>,
    /// The memory of old values. Needs the monitor right.
    pub history_used_bytes: Option<u64>,
    /// The memory of the deleted and replaced collections that it keeps. Needs the monitor right.
    pub ended_collections_used_bytes: Option<u64>,
    /// The most that those collections may take now: `--history-bytes`, or less while memory is short.
    pub ended_collections_limit_bytes: Option<u64>,
    /// The last revision that ended a collection which did not fit that limit, has been displaced, or had a lease. It is
    /// at least the revision of the last snapshot that the node has loaded.
    pub ended_collections_dropped_revision: Option<u64>,
    /// The date from which it counts the remaining TTLs of the past, in Unix milliseconds.
    pub clock_unix_ms: Option<u64>,
    /// The length of read leases; 0: they are off.
    pub lease_ms: u64,
    /// What is left of the leader's read lease. `None`: it has to ask a quorum.
    pub lease_left_ms: Option<u64>,
    /// The other node that holds a read lease on its acceptor.
    pub lease_holder: Option<u16>,
    /// How much longer its acceptor ignores PREPARE because of a read lease. After a restart, it waits without a
    /// holder.
    pub lease_bound_ms: Option<u64>,
    /// Reads that a read lease has confirmed. Like the next three fields, this counts from its start.
    pub lease_reads: u64,
    /// Read indexes that it has requested.
    pub positions_asked: u64,
    /// Read indexes that it has sent.
    pub positions_told: u64,
    /// Reads that it has served at a read index.
    pub position_reads: u64,
    /// The slot of its newest snapshot.
    pub snapshot_slot: Option<u64>,
    /// The size of that snapshot.
    pub snapshot_bytes: Option<u64>,
    /// The age of that snapshot; `None` after a restart.
    pub snapshot_age_ms: Option<u64>,
    /// The growth of the log since that snapshot.
    pub snapshot_log_bytes: u64,
    /// The slot of the snapshot that it is writing.
    pub snapshot_taking: Option<u64>,
    /// The bytes of that snapshot that are written.
    pub snapshot_written: Option<u64>,
    /// The expected size of that snapshot, in bytes.
    pub snapshot_expected: Option<u64>,
    /// The slot of the snapshot that it is fetching.
    pub installing_slot: Option<u64>,
    /// The bytes of that snapshot that have arrived.
    pub installing_received: Option<u64>,
    /// The whole size of that snapshot.
    pub installing_bytes: Option<u64>,
    /// Keys with a TTL or a lease. Only for users who may read all keys.
    pub expiring_keys: Option<u64>,
    /// Leases of clients. Needs the monitor right.
    pub leases: Option<u64>,
    /// Clients whose recent writes are remembered. Needs the monitor right.
    pub client_records: Option<u64>,
    /// The version of the protocol in force.
    pub protocol_version: Option<u16>,
    /// The highest version that its build knows.
    pub protocol_version_max: Option<u16>,
    /// What prevents the upgrade to that version.
    pub upgrade_obstacle: Option<String>,
    /// Whether it has accepted a change of the version, and does not know the outcome yet.
    pub upgrade_proposed: bool,
    /// What counts towards the memory quota. Only for users who may read all keys.
    pub quota_used_bytes: Option<u64>,
    /// The lowest quota of a voter.
    pub quota_bytes: Option<u64>,
    /// The voter with the lowest quota.
    pub quota_node: Option<u16>,
    /// Whether that voter has lowered its quota for lack of real memory.
    pub quota_lowered: bool,
    /// Whether the version in force enforces that quota. If not, only an explicit quota on the leader applies.
    pub quota_enforced: bool,
    /// This node's configured quota.
    pub own_quota_bytes: Option<u64>,
    /// The values of its `--evict`. Only for users who may read all keys.
    pub evict: Vec<String>,
    /// Keys that it has evicted as the leader since its start. Only for users who may read all keys.
    pub evicted_keys: Option<u64>,
    /// What counts against the memory limit, if the system reports it. Above half of the limit, large free blocks of
    /// the heap are subtracted.
    pub memory_used_bytes: Option<u64>,
    /// The memory limit that its process is closest to. `None`: the system does not report its use.
    pub memory_limit_bytes: Option<u64>,
    /// `require`, `allow`, or `off` if it has no certificate.
    pub tls_mode: Option<String>,
    /// The peers with which TLS has failed, until it succeeds.
    pub tls_failures: Vec<TlsFailure>,
    /// When the first certificate of its chain expires, in UTC.
    pub certificate_expires: Option<String>,
    /// Why changed TLS files were not loaded, or a warning that a certificate expires soon.
    pub certificate_problem: Option<String>,
    /// Connections with peers that do without TLS.
    pub plain_links: u64,
    /// Clients without TLS.
    pub plain_clients: u64,
    /// The time since a peer or a client last connected without TLS.
    pub plain_seen_ms: Option<u64>,
    /// The ports that `--redis-plaintext` exempts from TLS, such as `0.0.0.0:7201 (Redis)`.
    pub plain_ports: Vec<String>,
    /// A warning if the Redis password is short, or has no user.
    /// Only admins see the text. The monitor right shows that there is a problem.
    pub redis_password_problem: Option<String>,
    /// The values of its `--redis-redeliver`. Only for users who may read all keys.
    pub redis_redeliver: Vec<String>,
    /// The last Redis command or script that it refused at a limit, with its user.
    /// Needs the monitor right, and the right to read all keys.
    pub redis_refusal: Option<String>,
    /// The beginning of the SHA-256 of the users file in force, or `off`.
    pub users: Option<String>,
    /// Why the users file on disk was refused.
    /// Only admins see the text. The monitor right shows that there is a problem.
    pub users_problem: Option<String>,
}

impl StatusView {
    /// The free space that the leader compares with `--disk-reserve`.
    pub fn offered_bytes(&self) -> u64 {
        self.free_bytes.saturating_sub(self.disk_withheld_bytes)
    }

    /// Reads the status of a node of any version. A field with an unknown name, type or code counts as not sent, so it
    /// does not hide the others.
    pub fn from_json(json: &Value) -> StatusView {
        let decode = |fields: &[(&str, &Value)]| {
            StatusView::deserialize(MapDeserializer::<_, serde_json::Error>::new(fields.iter().copied()))
        };
        let fields = json.as_object().into_iter().flatten();
        let mut fields = Vec::from_iter(fields.map(|(name, value)| (name.as_str(), value)));
        let mut status = decode(&fields).unwrap_or_else(|_| {
            fields.retain(|field| decode(&[*field]).is_ok());
            decode(&fields).expect("each field decodes alone")
        });
        status.voter_code = status.voter_code.or_else(|| older::voter_code(&status.voter_reason));
        status
    }

    /// The JSON object, with all fields in their order. `None` is `null`.
    pub fn to_json(&self) -> Value {
        serde_json::to_value(self).expect("all names are text")
    }

    /// Whether it considers itself the leader. It may have lost its quorum.
    pub fn is_leader(&self) -> bool {
        self.role == "leader"
    }

    /// Whether it is a non-voting member.
    pub fn is_learner(&self) -> bool {
        self.role == "learner"
    }

    /// Whether it is not a member.
    pub fn is_removed(&self) -> bool {
        self.role == "removed"
    }

    /// Whether it has lost its durable state, and has not recovered yet.
    pub fn has_lost_state(&self) -> bool {
        use VoterCode::{LogSetAside, LostState, Recovering, Superseded};
        matches!(self.voter_code, Some(LostState | LogSetAside | Superseded | Recovering))
    }
}

/// A [`VoterCode`] by its name.
mod code_name {
    use super::VoterCode;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(super) fn serialize<S: Serializer>(code: &Option<VoterCode>, to: S) -> Result<S::Ok, S::Error> {
        VoterCode::NAMES.iter().find(|(known, _)| Some(*known) == *code).map(|(_, name)| name).serialize(to)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<VoterCode>, D::Error> {
        let name = Option::<String>::deserialize(from)?;
        Ok(VoterCode::NAMES.iter().find(|(_, known)| Some(*known) == name.as_deref()).map(|(code, _)| *code))
    }
}
