//! The status of a node: what `json status` shows, and what a client receives for STATUS. Nodes fill a [`StatusView`],
//! and tools read one.
//!
//! The names and their order are stable, and `make debug-fields` copies their comments to the manual. A tool that
//! passes a status on keeps the JSON, because a newer node may send fields that this build does not know.
//!
//! Tools decide by [`VoterCode`], and never by the words of a reason.

mod rows;
#[cfg(test)]
mod tests;

pub use rows::PrefixDeleteView;
pub use rows::{
    Damage, FlushRevisions, Follower, GuessedLink, JoinAddress, KnownPeer, LastFlush, PeerDelay, TlsFailure,
};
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
    /// The leader that the node knows of.
    pub leader: Option<u16>,
    /// The ballot at which the node leads or follows. `2.3` is round 2 of node 3, and `4:2.3` is that ballot in
    /// configuration 4.
    pub ballot: Option<String>,
    /// The highest ballot that the node has promised. `None` while its acceptor is down.
    pub promised: Option<String>,
    /// The highest ballot with which the node has campaigned.
    pub used: Option<String>,
    /// The first free slot of the log, as far as the node knows.
    pub first_open: u64,
    /// The node knows that all slots up to this one are chosen.
    pub chosen: u64,
    /// The last slot that the node has applied.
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
    /// Open sessions. Only the data of an earlier release has any. Needs the monitor right.
    pub sessions: Option<u64>,
    /// The peers that the node can send to.
    pub peers_up: Vec<u16>,
    /// Whether the node knows that its cluster is initialized.
    pub founded: bool,
    /// The cluster's id, as 16 hexadecimal digits. It is all zeros until initialization begins.
    pub cluster_id: String,
    /// The nodes that are still needed to initialize the cluster.
    pub waits_for: Vec<u16>,
    /// Whether the node votes, and a majority has confirmed its data directory.
    pub voter: bool,
    /// Why the node votes or does not, in words. After a disk loss, this shows the progress of the recovery.
    pub voter_reason: String,
    /// Why the node votes or does not, as a code for scripts. `None`: unknown.
    #[serde(with = "code_name")]
    pub voter_code: Option<VoterCode>,
    /// Starts at 1, and grows each time the node loses its durable state.
    pub generation: u32,
    /// The first slot at which the node's data was found to differ from a peer's.
    pub diverged: Option<u64>,
    /// From which peers the node's data differs, in words.
    pub diverged_reason: String,
    /// Unrepaired damage. Needs the monitor right.
    pub damage: Option<Vec<Damage>>,
    /// Whether the node's acceptor runs. Only an injected fault stops it.
    pub acceptor_up: bool,
    /// Whether a log sync has been running for an election timeout. The node cannot vote until it finishes.
    pub disk_stalled: bool,
    /// On the leader: whether a quorum has answered within the election timeout. On other nodes: whether they hear the
    /// leader.
    pub has_quorum: bool,
    /// Slots that the node has proposed, and that are not chosen yet.
    pub open_slots: u64,
    /// The size of the entries in the open slots.
    pub open_bytes: u64,
    /// Writes that wait to be proposed.
    pub queued_writes: u64,
    /// The size of the queued writes.
    pub queued_bytes: u64,
    /// Reads that wait for confirmation.
    pub waiting_reads: u64,
    /// Requests that were forwarded to the leader, and await its reply.
    pub relays: u64,
    /// The key ranges that the node's clients watch. Needs the monitor right.
    pub watches: Option<u64>,
    /// Free disk space.
    pub free_bytes: u64,
    /// Injected faults, each with its remaining time.
    pub faults: Vec<String>,
    /// The age of the process.
    pub uptime_ms: u64,
    /// The CPU time of the process.
    pub cpu_us: Option<u64>,
    /// Resident memory, if the system reports it.
    pub resident_bytes: Option<u64>,
    /// On the leader: what it knows of each peer.
    pub followers: Vec<Follower>,
    /// The number of the configuration (the set of members) that the node has applied.
    pub config: Option<u64>,
    /// The voters of that configuration.
    pub voters: Option<Vec<u16>>,
    /// The non-voting members of that configuration.
    pub learners: Vec<u16>,
    /// Whether the node's `--cluster` lacks a voter.
    pub outdated_list: bool,
    /// The value of `--cluster-name`.
    pub cluster_name: Option<String>,
    /// The value of `--election-timeout`.
    pub election_timeout_ms: Option<u64>,
    /// Whether the node uses `--join`.
    pub joins: bool,
    /// How often the node has promised a higher ballot in the last 30 minutes, up to 1,000. Membership changes are not
    /// counted.
    pub recent_elections: Option<u64>,
    /// The result of the last probe of the `--join` addresses, which the node probes only while it lacks a cluster or a
    /// peer. After a loss of state, the list includes the peers that remember the node.
    pub join_addresses: Vec<JoinAddress>,
    /// The peers that the node dials. After a loss of state, these include the read replicas and former members that it
    /// has heard of.
    pub known_peers: Vec<KnownPeer>,
    /// The members that the node cannot reach at their listed address, but reaches at a guessed one.
    pub guessed_links: Vec<GuessedLink>,
    /// On a voter: the delays of the other voters' replies.
    pub peer_delays: Vec<PeerDelay>,
    /// The value of `--disk-reserve`.
    pub disk_reserve_bytes: Option<u64>,
    /// The highest `quota_used_bytes` at which the snapshots and the log fit on the node's disk.
    pub disk_capacity_bytes: Option<u64>,
    /// On a nearly full disk, `quota_used_bytes` must fall below this for the next snapshot to fit. 0: it fits now, or
    /// deleting data cannot help.
    pub disk_relief_bytes: u64,
    /// The part of `free_bytes` that is reserved for the next snapshot.
    pub disk_withheld_bytes: u64,
    /// Whether the node is stalled: a chosen entry has waited at least three seconds to be applied.
    pub lagging: bool,
    /// The oldest revision in the node's history.
    pub oldest_revision: Option<u64>,
    /// The memory that old values take in the history. Needs the monitor right.
    pub history_used_bytes: Option<u64>,
    /// The memory that deleted and replaced collections take in the history. Needs the monitor right.
    pub ended_collections_used_bytes: Option<u64>,
    /// The current limit for that memory: `--history-bytes`, or less while memory is short.
    pub ended_collections_limit_bytes: Option<u64>,
    /// The last revision that deleted or replaced a collection which `undo` cannot restore, for lack of space or
    /// because it had a lease. Never lower than the revision of the last loaded snapshot.
    pub ended_collections_dropped_revision: Option<u64>,
    /// The last flush of each Redis database that had keys then. Only for users who may read all keys.
    pub flushes: Option<Vec<LastFlush>>,
    /// The recent flushes of each Redis database, from which `synod undo` tells their deletes from others.
    pub flush_revisions: Vec<FlushRevisions>,
    /// The deletes of large prefixes that the history reaches, oldest first, from which `synod undo` finds all their keys.
    pub prefix_deletes: Vec<PrefixDeleteView>,
    /// The node's current Unix time, from which reads of past revisions compute remaining TTLs.
    pub clock_unix_ms: Option<u64>,
    /// The duration of read leases. 0: they are off.
    pub lease_ms: u64,
    /// The remaining time of the leader's read lease. `None`: reads must be confirmed by a quorum.
    pub lease_left_ms: Option<u64>,
    /// The peer to which this node has granted a read lease.
    pub lease_holder: Option<u16>,
    /// How much longer the node ignores PREPARE because it has granted a read lease. After a restart, it waits although
    /// `lease_holder` is `null`.
    pub lease_bound_ms: Option<u64>,
    /// Reads that a read lease has confirmed. This and the next three counters begin when the node starts.
    pub lease_reads: u64,
    /// Read indexes that the node has requested from the leader.
    pub positions_asked: u64,
    /// Read indexes that the node has sent to peers.
    pub positions_told: u64,
    /// Reads that the node has served at a read index.
    pub position_reads: u64,
    /// The slot of the node's newest snapshot.
    pub snapshot_slot: Option<u64>,
    /// The size of that snapshot.
    pub snapshot_bytes: Option<u64>,
    /// The age of that snapshot; `None` after a restart.
    pub snapshot_age_ms: Option<u64>,
    /// The growth of the log since that snapshot.
    pub snapshot_log_bytes: u64,
    /// The slot of the snapshot that the node is writing.
    pub snapshot_taking: Option<u64>,
    /// The bytes of that snapshot that are written.
    pub snapshot_written: Option<u64>,
    /// The expected size of that snapshot, in bytes.
    pub snapshot_expected: Option<u64>,
    /// Whether writes have had to wait for that snapshot, because a second copy of the data would not fit into memory.
    pub snapshot_delays_writes: bool,
    /// The slot of the snapshot that the node is fetching.
    pub installing_slot: Option<u64>,
    /// The bytes of that snapshot that have arrived.
    pub installing_received: Option<u64>,
    /// The whole size of that snapshot.
    pub installing_bytes: Option<u64>,
    /// Keys with a TTL or a lease. Only for users who may read all keys.
    pub expiring_keys: Option<u64>,
    /// Leases of clients. Needs the monitor right.
    pub leases: Option<u64>,
    /// Clients whose recent writes are remembered for retries. Needs the monitor right.
    pub client_records: Option<u64>,
    /// The protocol version that the cluster uses.
    pub protocol_version: Option<u16>,
    /// The highest protocol version that the node supports.
    pub protocol_version_max: Option<u16>,
    /// What prevents the upgrade to that version.
    pub upgrade_obstacle: Option<String>,
    /// Whether the node has voted for a new protocol version, and does not know the outcome yet.
    pub upgrade_proposed: bool,
    /// The memory that counts towards the quota. Only for users who may read all keys.
    pub quota_used_bytes: Option<u64>,
    /// What `quota_used_bytes` will be after `synod finish-upgrade`. Only for users who may read all keys.
    pub quota_upgraded_bytes: Option<u64>,
    /// The part of `quota_used_bytes` that is cached replies. Only a lowered quota counts it against new data.
    pub cached_reply_bytes: Option<u64>,
    /// The lowest quota among the voters.
    pub quota_bytes: Option<u64>,
    /// The voter with the lowest quota.
    pub quota_node: Option<u16>,
    /// Whether that voter has lowered its quota for lack of real memory.
    pub quota_lowered: bool,
    /// Always `true`.
    pub quota_enforced: bool,
    /// This node's configured quota.
    pub own_quota_bytes: Option<u64>,
    /// The values of `--evict`. Only for users who may read all keys.
    pub evict: Vec<String>,
    /// Keys that the node has evicted as the leader since it started. Only for users who may read all keys.
    pub evicted_keys: Option<u64>,
    /// The memory use that counts against `memory_limit_bytes`, if the system reports it. Above a quarter of the limit,
    /// large free blocks of the heap are subtracted.
    pub memory_used_bytes: Option<u64>,
    /// The system's memory limit that the process is closest to. `None`: the system reports no memory use.
    pub memory_limit_bytes: Option<u64>,
    /// `require`, `allow`, or `off` if the node has no certificate.
    pub tls_mode: Option<String>,
    /// The peers with which TLS has failed, and has not succeeded since.
    pub tls_failures: Vec<TlsFailure>,
    /// The earliest expiry date in the node's certificate chain, in UTC.
    pub certificate_expires: Option<String>,
    /// Why changed TLS files were not loaded, or a warning that a certificate expires soon.
    pub certificate_problem: Option<String>,
    /// Peer connections without TLS.
    pub plain_links: u64,
    /// Clients without TLS.
    pub plain_clients: u64,
    /// The time since a peer or a client last connected without TLS.
    pub plain_seen_ms: Option<u64>,
    /// The ports that `--redis-plaintext` exempts from TLS, such as `0.0.0.0:7201 (Redis)`.
    pub plain_ports: Vec<String>,
    /// A warning if the Redis password is short, or the users file lacks its user. Only admins see the text. The
    /// monitor right shows that there is a problem.
    pub redis_password_problem: Option<String>,
    /// The values of the setting `redis-redeliver`. Only for users who may read all keys.
    pub redis_redeliver: Vec<String>,
    /// The slot of the last change of the cluster's users or settings that this node has applied. `null`: its state has
    /// none yet, so its flags and its users file apply.
    pub config_slot: Option<u64>,
    /// A sentence for each flag that differs from the cluster's founding value. The node will not start again with it. Only
    /// for admins.
    pub changed_flags: Vec<String>,
    /// A sentence for each setting that still has the value of a flag which this node no longer has. Only for admins.
    pub removed_flags: Vec<String>,
    /// The last Redis command or script that was refused at a limit, with its user. Needs the monitor right, and the
    /// right to read all keys.
    pub redis_refusal: Option<String>,
    /// The first digits of the SHA-256 of the users' text, or `off`.
    pub users: Option<String>,
    /// Why the node's users file was refused or is not in force.
    /// Only admins see the text. The monitor right shows that there is a problem.
    pub users_problem: Option<String>,
    /// Where the ids of this client's leases begin by default: the first prefix that its user owns. `null`: anywhere.
    pub lease_prefix: Option<String>,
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
        decode(&fields).unwrap_or_else(|_| {
            fields.retain(|field| decode(&[*field]).is_ok());
            decode(&fields).expect("each field decodes alone")
        })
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
