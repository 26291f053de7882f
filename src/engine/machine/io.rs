//! The inputs, directives and settings of the machine.

use super::admission::memory::Memory;
use super::admission::quota::Quota;
use super::admission::revokes::WritableKeys;
use super::founding_values::FoundingUsers;
use super::survey::Survey;
use crate::kv::query::PAGE_BYTES;
use crate::kv::{HISTORY_BYTES, State};
use crate::limits::OVERLAY_BYTES;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use synod_paxos::configuration::ALPHA;
use synod_paxos::election::Timing;
use synod_paxos::message::HeartbeatId;
use synod_paxos::replica::{BACKLOG_BYTES, Config, PART_BYTES};
use synod_paxos::rules::Rules;
use synod_paxos::time::Boottime;
use synod_paxos::{self as paxos, Entry, Incarnation, LogTime, Membership, NodeId, Slot, Start};
use synod_proto::cluster_config::{ClusterSettings, StoredConfig};
use synod_proto::kv::Author;
use synod_proto::units::round_size;
use synod_proto::wire::hello::{Base, FEATURES, PROTOCOL_VERSION_MAX, RedisAddresses};
use synod_proto::wire::transfer::CHUNK_BYTES;
use synod_proto::wire::{Hello, Progress, Record, Reply, Request, RosterEntry, body};

/// A client's request, as the loop knows it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequestId {
    /// Number of the connection. No process uses a number twice, so a late reply cannot reach a newer connection.
    pub connection: u64,
    /// The client's own number of the request, repeated in the reply's frame.
    pub request: u64,
}

/// The connection of the writes that a node makes by itself. Those of clients never get this high.
pub const OWN_CONNECTION: u64 = (1 << 40) - 1;

/// Deletes and entries without data may use the disk reserve down to this fraction of it, which is left for votes.
pub(super) const RESERVE_FOR_VOTES: u64 = 4;

/// Default bound on the error of a node's clock, millionths. Crystals err by less than 100. But the service that
/// disciplines the system's clock also slews the clock that leases count by: the kernel by up to 500, chronyd by up to
/// 83,333.
pub const CLOCK_RATE_BOUND_PPM: u32 = 100_000;

/// Something that happened. One input, one call of `step`.
#[expect(missing_docs, reason = "the names say it")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// A HELLO of a peer that `check_hello` accepted. First on each connection.
    Hello {
        from: NodeId,
        /// Always of the node kind.
        hello: Hello,
        /// Which side opened the connection. `true`: the peer did, and its frames arrive as `Paxos`, `Forward`, ….
        /// `false`: this node did, and they arrive as [`Input::Answer`].
        dialled: bool,
    },
    /// The HELLO of a dialled peer that `check_hello` refused, because one of the two nodes is no member, or is new and
    /// less secure, or because the peer has an unexpected incarnation.
    Excluded { hello: Hello },
    /// This node requires TLS, and something without TLS has answered its dial to `peer`.
    NoTls { peer: NodeId },
    /// Who is at the addresses of `--join`.
    Survey(Survey),
    /// The address from the dial list at which `peer` has answered. It comes before [`Input::LinkUp`], and again while
    /// the link is open, because a name may follow the peer later.
    Reached { peer: NodeId, address: String },
    /// A connection that this node dialled has completed its handshake: this node can send to `peer` from now on.
    LinkUp { peer: NodeId },
    /// That connection is closed. Messages that were sent and not acknowledged may be lost.
    LinkDown { peer: NodeId },
    /// A connection of `peer` closed, and a new one was refused: its process has ended.
    Died { peer: NodeId },
    /// A PONG, on a connection that this node dialled.
    Pong { from: NodeId, nonce: u64 },
    /// A message of agreement, on a connection that the peer dialled.
    Paxos { from: NodeId, message: paxos::Message },
    /// A message of agreement, on a connection that this node dialled.
    Answer { from: NodeId, message: paxos::Message },
    /// The roster that a peer confirms.
    Roster {
        from: NodeId,
        /// Whether the peer knows the cluster as founded.
        founded: bool,
        roster: Vec<RosterEntry>,
    },
    /// A peer's report about itself.
    Progress { from: NodeId, progress: Progress },
    /// How far a peer is below its memory limit, and its usage at that time.
    FreeMemory { from: NodeId, bytes: u64, usage: u64 },
    /// A client's request that a peer forwards.
    Forward {
        from: NodeId,
        /// The peer's number for the request.
        relay: u64,
        request: Request,
        /// The last heartbeat that the peer had received. `None`: this is a later part of a long write or reply.
        heartbeat: Option<HeartbeatId>,
        /// The user who made the write, if any.
        author: Author,
        /// The slot of the users that have admitted the request.
        users_slot: Slot,
    },
    /// The reply to a request that this node forwarded.
    ForwardReply { from: NodeId, relay: u64, reply: Reply },
    /// A client's request. Never STATUS, which the loop answers.
    Client {
        id: RequestId,
        request: Request,
        /// The user who made the write, if any.
        author: Author,
    },
    /// The connection of a client that has watched something is closed.
    ClientGone { connection: u64 },
    /// This watch shows what this node applies, and stays even if the node is cut off.
    PinWatch { id: RequestId },
    /// The users have changed. Without users, there is no such input.
    WritableKeys(WritableKeys),
    /// The users of this slot have admitted all requests of clients that follow. It answers [`Directive::ClusterConfig`].
    UsersInForce { users_slot: Slot },
    /// This node has read its users file, from which it would create the cluster's table.
    FoundingUsers(Box<FoundingUsers>),
    /// All inputs of this turn were stepped: close the batch, and begin a round of confirmation for waiting reads.
    Gathered,
    /// All records up to this one are durable. [`Directive::Append`] numbers them from 1 in each process.
    Synced { up_to: u64 },
    /// The machine's deadline has passed.
    Deadline,
    /// Entries that [`Directive::ReadChosen`] requested: those in the log from `first` on, without a gap. They may be
    /// fewer. If there is none, and the peer was offered a snapshot instead, this input is left out.
    ChosenRead { to: NodeId, first: Slot, entries: Vec<Entry> },
    /// A part of the records that [`Directive::Reread`] requested.
    Reread {
        /// In log order.
        records: Vec<Record>,
        /// Whether the log has further records: the machine requests the next part.
        more: bool,
    },
    /// A reading of the clock that keeps running while the computer is suspended, taken after all input of this turn
    /// has arrived. It is the first input of each turn. Log time, leases and the age of stale reads are measured by it.
    Clock {
        clock: Boottime,
        /// This node's wall clock, as Unix time in milliseconds. A leader computes expiry dates and downtime from the
        /// wall clocks of a majority.
        unix_ms: u64,
    },
    /// Free bytes on the disk, at the start and at intervals.
    FreeSpace { bytes: u64 },
    /// The real memory of the process, at intervals.
    Memory(Memory),
    /// The acceptor fails, and loses what it has only in memory. Between turns, when all records are synced.
    AcceptorDown,
    /// The failed acceptor restarts, and reads its state from the disk.
    AcceptorUp,
    /// Fault injection: while `is_on`, the node campaigns whenever it does not lead, and skips the pre-vote.
    Duel { is_on: bool },
    /// Fault injection: the applied state is altered, as by broken memory.
    Corrupt,
    /// A clean end will follow: tell the peers and hand leadership over, but go on serving.
    Resign,
    /// A clean end is requested: finish open requests, hand leadership over, and accept no new request.
    Shutdown,
}

/// What the machine asks its loop to do, such as sending a message or appending a record. The loop carries directives out
/// in order, and the machine never waits for one.
#[expect(missing_docs, reason = "the names say it")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Directive {
    /// Append a record to the log, and sync it. The sync may end in a later turn.
    Append(Record),
    /// Send a message to a peer. It is dropped if there is no connection.
    Send { to: NodeId, message: paxos::Message },
    /// Confirm a roster to a peer.
    SendRoster { to: NodeId, founded: bool, roster: Vec<RosterEntry> },
    /// Send this node's report to a peer.
    SendProgress { to: NodeId, progress: Progress },
    /// Tell a peer how far this node is below its memory limit, and its usage at that time.
    SendFreeMemory { to: NodeId, bytes: u64, usage: u64 },
    /// Send a peer a PING, on the connection that this node dialled.
    SendPing { to: NodeId, nonce: u64 },
    /// Forward a client's request to the leader.
    Forward {
        /// Of the client.
        id: RequestId,
        to: NodeId,
        /// This node's number for the request.
        relay: u64,
        /// With what is left of its deadline.
        request: Request,
        /// The last heartbeat that this node has received. `None`: this is a later part of a long write or reply.
        heartbeat: Option<HeartbeatId>,
        /// The user who made the write, if any.
        author: Author,
        /// The slot of the users that have admitted the request.
        users_slot: Slot,
    },
    /// Reply to a request that a peer forwarded.
    ForwardReply { to: NodeId, relay: u64, reply: Reply },
    /// Reply to a client. The reply is dropped if the connection is closed.
    Reply { id: RequestId, reply: Reply },
    /// One more reply to a watch. It is dropped if the connection is closed.
    WatchReply {
        /// The request that began the watch.
        id: RequestId,
        /// The changes, or why the watch has ended.
        reply: Reply,
    },
    /// Read chosen entries from the log for a peer that catches up. Answered by at most one [`Input::ChosenRead`].
    ReadChosen {
        to: NodeId,
        first: Slot,
        last: Slot,
        /// Approximate limit for the bytes to read. One entry is always read.
        bytes_max: usize,
    },
    /// Read a part of the acceptor's records from the log. Answered by one [`Input::Reread`].
    Reread {
        /// Whether to read from the beginning of the log, or from the end of the last part.
        restart: bool,
    },
    /// Close the connections with a peer, and send it the reason. The peer may connect again.
    Refuse {
        peer: NodeId,
        code: synod_proto::wire::message::ErrorCode,
        /// For the log and the peer.
        detail: String,
    },
    /// Put these users and settings in force. It comes at the start if the state has them, and after each change, before
    /// anything that shows a later slot.
    ClusterConfig(Arc<StoredConfig>),
    /// An event for the operator: one line in the log, and one entry in the list of recent events.
    Note(Note),
    /// The node met something that it cannot apply. The process reports the reason and ends with an error.
    Halt { reason: String },
    /// [`Input::Shutdown`] is complete: the process may end.
    Finished,
}

/// Damage in a file of this node, which the node survived.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DamageFinding {
    /// Path of the file.
    pub file: String,
    /// Where in the file, bytes.
    pub offset: u64,
    /// The damaged part: one of the names of `storage::DamageKind`, or `missing`.
    pub kind: &'static str,
    /// What is wrong.
    pub what: String,
}

/// An event for the log and the list of recent events.
#[expect(missing_docs, reason = "the names say it")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Note {
    /// An event of agreement.
    Paxos(paxos::Note),
    /// The cluster was founded, or this node learned that it was: from a peer, or from its own log at a restart.
    Founded { cluster_id: u64 },
    /// The node waits for these peers to found the cluster.
    WaitsFor { nodes: Vec<NodeId> },
    /// A node with `--join` has no cluster yet, for this reason.
    HasNoCluster { words: String },
    /// The newest configuration that this node has heard of does not list it.
    Removed { config: u64 },
    /// A sync of the log has not ended for a long time.
    DiskHangs,
    /// A leader of an older build keeps the cluster at a protocol version at which this node does not serve.
    BelowFloor { words: String },
    /// A voter answers this node much later than the others. `delays`: the mean delay of each, as text.
    SlowPeer { peer: NodeId, delays: String },
    /// Real memory has lowered this node's quota to little more than the usage, or below it.
    MemoryShort { memory: Memory, usage: u64, quota: u64 },
    /// That shortage has ended.
    MemoryAvailable,
    /// This node lost its durable state, and must not vote.
    LostMemory { reason: String },
    /// A new leader has advanced log time by the time in which no leader did.
    CountedDowntime { span: Duration },
    /// A flush was applied. `user` is `None` if the cluster has no users.
    Flushed { db: u8, revision: u64, keys: u64, user: Option<String> },
    /// The cluster has other users since this slot.
    UsersChanged { slot: Slot },
    /// The cluster has other settings since this slot.
    SettingsChanged { slot: Slot },
    /// A snapshot is durable.
    SnapshotTaken { slot: Slot, bytes: u64, took: Duration },
    /// The log before the snapshot was removed.
    LogTruncated {
        /// Number of the first segment that is left.
        segment: u32,
    },
    /// A peer needs entries that the log no longer has, and is offered a snapshot.
    OffersSnapshot { to: NodeId, slot: Slot },
    /// This node needs entries that no peer has, and fetches a snapshot.
    FetchesSnapshot { from: NodeId, slot: Slot, bytes: u64 },
    /// This node continues from a snapshot that it fetched.
    SnapshotInstalled { slot: Slot },
    /// A fetched snapshot is unusable.
    SnapshotRefused { slot: Slot, reason: String },
    /// A file differs from what this node synced.
    DamageFound(DamageFinding),
    /// All contents of a damaged file that are still needed are stored elsewhere.
    DamageRepaired { file: String, offset: u64 },
    /// The disk has no space for a snapshot. It is tried again later.
    SnapshotPutOff {
        /// Expected size of the snapshot.
        bytes: u64,
    },
    /// This node can vote again only with the help of more peers.
    WaitsForMemory {
        /// Which peers have helped, how many are needed, and what an operator can do.
        words: String,
    },
}

/// The settings of one machine. For the default timers see `protocol.md`.
#[derive(Clone, Debug)]
pub struct Settings {
    /// This node.
    pub node: NodeId,
    /// The cluster's name.
    pub cluster_name: String,
    /// The nodes of `--cluster`, this node included, ascending. They found the cluster if none of them has one. Empty:
    /// the node has `--join`.
    pub nodes: Vec<NodeId>,
    /// Their addresses.
    pub addresses: BTreeMap<NodeId, String>,
    /// Address that HELLO and leader hints advertise.
    pub advertise: String,
    /// Address of the debug port, empty if off.
    pub debug: String,
    /// Addresses for Redis clients.
    pub redis: RedisAddresses,
    /// Feature bits of the build, without leases: [`FEATURES`]. The stage leaves out that of progress reports.
    pub features: u64,
    /// Highest version of the protocol of the build: [`PROTOCOL_VERSION_MAX`]. The simulator and the stage may give an
    /// older one.
    pub version: u16,
    /// Incarnation of the data directory.
    pub incarnation: Incarnation,
    /// This start of the process. Durable.
    pub start: Start,
    /// Earlier starts on the same data directory.
    pub past_starts: Vec<Start>,
    /// The backup that the log continues, if there is one.
    pub base: Base,
    /// Seed of the machine's own random numbers. No two nodes have the same.
    pub seed: u64,
    /// Longest pause between two messages of a leader.
    pub heartbeat: Duration,
    /// Time between two PROGRESS reports, normally the heartbeat interval. A simulation may use a longer one.
    pub progress_every: Duration,
    /// Shortest silence after which a leader counts as lost. The deadline is drawn between one and two of these.
    pub election_timeout: Duration,
    /// First pause before a campaign is repeated.
    pub backoff_base: Duration,
    /// Longest pause before a campaign is repeated.
    pub backoff_max: Duration,
    /// Length of the leader's leases. Zero: a quorum confirms the reads of each turn. Fixed when the cluster is
    /// founded.
    pub read_lease: Duration,
    /// Bound on the error of any node's clock, millionths. Read leases allow for it.
    pub clock_rate_bound_ppm: u32,
    /// The cluster's settings while the state has no table, and the values with which this node would create it.
    pub founding: ClusterSettings,
    /// Whether [`Input::FoundingUsers`] will come. Until it has, this node creates no table.
    pub has_users_file: bool,
    /// Deadline of a request that names none.
    pub request_timeout: Duration,
    /// [`ALPHA`]. Tests use less, but always the same on all nodes.
    pub alpha: u64,
    /// How long a learner must have been healthy and caught up before it becomes a voter.
    pub promote_after: Duration,
    /// How long a preferred voter must have been healthy and caught up before it is first handed leadership.
    pub prefer_after: Duration,
    /// A sync below this time costs less than handing it to another thread and back, and barely delays other work.
    pub fast_sync: Duration,
    /// Maximum number of slots that are proposed and not yet chosen.
    pub window_slots: u64,
    /// Maximum size in bytes of the entries in them. One entry is always allowed.
    pub window_bytes: usize,
    /// Maximum size in bytes of commands in a batch. One command always fits.
    pub batch_bytes: usize,
    /// Maximum number of requests that wait: writes, reads and forwarded requests each.
    pub queue_requests: usize,
    /// Maximum size in bytes of the writes that wait, and of the forwarded requests.
    pub queue_bytes: usize,
    /// Free disk space in bytes that writes which add data must leave on a quorum. A leader with less hands over.
    pub disk_reserve: u64,
    /// Memory limit for the replicated state.
    pub quota: Quota,
    /// Memory in bytes for replaced and deleted values, `--history-bytes`.
    pub history_bytes: usize,
    /// [`OVERLAY_BYTES`]. A simulation may give a smaller limit.
    pub overlay_bytes: usize,
    /// Maximum size in bytes of applied entries in memory, for peers that catch up.
    pub cache_bytes: usize,
    /// Maximum size in bytes of entries in one part of a promise, and in one message to a peer that catches up. One
    /// entry always fits.
    pub part_bytes: usize,
    /// With this many bytes of records and claims waiting for the disk, the node takes on no further entries.
    pub backlog_bytes: usize,
    /// Size at which a page of a query ends, bytes: [`PAGE_BYTES`]. A simulation may give a smaller one.
    pub page_bytes: usize,
    /// Bytes of a snapshot in one request to a peer; at most [`CHUNK_BYTES`].
    pub piece_bytes: u32,
    /// A batch above this size, or above the largest entry of the protocol, is split into a chain. Only tests lower it.
    pub entry_bytes: usize,
    /// Caps the space for cached replies, below what any quota would allow. Only tests lower it.
    pub reply_room_bytes: u64,
    /// Copying one byte counts as much work as copying this many: 1, except in tests.
    pub byte_scale: u64,
    /// Whether the node proposes entries of its own for the version and the barrier. Without them, `version` is in force
    /// at once, and a new leader serves without a barrier. Agreement does not depend on either entry, but the
    /// guarantees of log time do. Only the playground turns it off.
    pub has_housekeeping: bool,
    /// Whether a leader sends a heartbeat soon after a chosen entry. Only scripts and lessons turn it off.
    pub has_early_heartbeats: bool,
    /// Whether the node has the adaptive rules: complaints, the growing election timeout and the forward window. Only
    /// the control runs of `safeguards-do-no-harm` turn it off.
    pub has_safeguards: bool,
    /// Invariants that are kept. A real node keeps them all. Lessons and tests break one to show its purpose.
    pub rules: Rules,
}

impl Settings {
    /// The maximum age of a forwarded write, a queued write and a wall clock reading. This much of any downtime is also
    /// not counted towards TTLs.
    pub(super) fn time_slack(&self) -> Duration {
        Duration::from_secs(1).max(3 * self.election_timeout)
    }

    /// An empty state, to apply a log to or to load a snapshot into.
    pub(crate) fn empty_state(&self) -> State {
        State::under(self.rules, self.seed)
    }

    /// The part of the settings that concerns agreement.
    pub(super) fn replica_config(&self, membership: Membership) -> Config {
        Config {
            node: self.node,
            membership,
            alpha: self.alpha,
            incarnation: self.incarnation,
            base: self.base.slot,
            timing: Timing {
                heartbeat: self.heartbeat,
                election_timeout: self.election_timeout,
                backoff_base: self.backoff_base,
                backoff_max: self.backoff_max,
            },
            rules: self.rules,
            read_lease_ppm: (!self.read_lease.is_zero()).then_some(self.clock_rate_bound_ppm),
            cache_bytes: self.cache_bytes,
            part_bytes: self.part_bytes,
            backlog_bytes: self.backlog_bytes,
            seed: self.seed,
            noop: || body::noop(LogTime(0)),
        }
    }

    /// The time from which the limits for slow peers derive: the election timeout, unless that holds too few samples.
    pub(super) fn delay_scale(&self) -> Duration {
        self.election_timeout.max(6 * self.progress_every)
    }

    /// The defaults, for `node` among `nodes`.
    pub fn new(node: NodeId, nodes: Vec<NodeId>) -> Settings {
        Settings {
            node,
            cluster_name: "synod".into(),
            nodes,
            addresses: BTreeMap::new(),
            advertise: String::new(),
            debug: String::new(),
            redis: RedisAddresses::default(),
            features: FEATURES,
            version: PROTOCOL_VERSION_MAX,
            incarnation: Incarnation { generation: 1, token: 0x5eed_0000 + u64::from(node.0) },
            start: Start { counter: 1, token: 0x57a7_0000 + u64::from(node.0) },
            past_starts: Vec::new(),
            base: Base::default(),
            seed: u64::from(node.0),
            heartbeat: Duration::from_millis(50),
            election_timeout: Duration::from_millis(300),
            backoff_base: Duration::from_millis(30),
            backoff_max: Duration::from_millis(1000),
            read_lease: Duration::ZERO,
            clock_rate_bound_ppm: CLOCK_RATE_BOUND_PPM,
            founding: ClusterSettings::default(),
            has_users_file: false,
            request_timeout: Duration::from_secs(5),
            progress_every: Duration::from_millis(50),
            quota: Quota::NONE,
            history_bytes: HISTORY_BYTES,
            overlay_bytes: OVERLAY_BYTES,
            alpha: ALPHA,
            promote_after: Duration::from_secs(3),
            prefer_after: Duration::from_secs(10),
            fast_sync: Duration::from_micros(500),
            window_slots: 256,
            window_bytes: 4 << 20,
            batch_bytes: 1 << 20,
            queue_requests: 16_384,
            queue_bytes: 64 << 20,
            disk_reserve: 16 << 20,
            cache_bytes: 64 << 20,
            part_bytes: PART_BYTES,
            backlog_bytes: BACKLOG_BYTES,
            page_bytes: PAGE_BYTES,
            piece_bytes: CHUNK_BYTES as u32,
            entry_bytes: usize::MAX,
            reply_room_bytes: u64::MAX,
            byte_scale: 1,
            has_housekeeping: true,
            has_early_heartbeats: true,
            has_safeguards: true,
            rules: Rules::KEPT,
        }
    }
}

impl Note {
    /// Whether an operator has to act.
    pub fn is_alarm(&self) -> bool {
        match self {
            Note::Paxos(note) => note.is_alarm(),
            Note::LostMemory { .. }
            | Note::DiskHangs
            | Note::BelowFloor { .. }
            | Note::MemoryShort { .. }
            | Note::WaitsForMemory { .. }
            | Note::SnapshotPutOff { .. }
            | Note::SnapshotRefused { .. }
            | Note::DamageFound(_) => true,
            Note::Founded { .. }
            | Note::Removed { .. }
            | Note::MemoryAvailable
            | Note::SlowPeer { .. }
            | Note::WaitsFor { .. }
            | Note::HasNoCluster { .. }
            | Note::CountedDowntime { .. }
            | Note::Flushed { .. }
            | Note::UsersChanged { .. }
            | Note::SettingsChanged { .. }
            | Note::SnapshotTaken { .. }
            | Note::LogTruncated { .. }
            | Note::OffersSnapshot { .. }
            | Note::FetchesSnapshot { .. }
            | Note::SnapshotInstalled { .. }
            | Note::DamageRepaired { .. } => false,
        }
    }
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Note::Paxos(note) => note.fmt(f),
            Note::Founded { cluster_id } => write!(f, "cluster id is {cluster_id:016x}"),
            Note::HasNoCluster { words } => write!(f, "does not serve: {words}"),
            Note::WaitsFor { nodes } => {
                write!(f, "not founded yet, waiting for")?;
                for node in nodes {
                    write!(f, " {node}")?;
                }
                Ok(())
            }
            Note::Removed { config } => {
                write!(f, "not a member in configuration {config}: refuses clients, and keeps its data")
            }
            Note::BelowFloor { words } => write!(f, "this node serves no client: {words}"),
            Note::DiskHangs => {
                write!(f, "records have waited over a second for the disk: this node cannot vote until they are synced")
            }
            Note::MemoryShort { memory, usage, quota } => {
                let [used, limit, usage, quota] = [memory.used, memory.limit, *usage, *quota].map(round_size);
                write!(
                    f,
                    "short of memory: the process uses {used} of {limit} for {usage} of data, so its quota is lowered to \
                     {quota}; delete keys, restart this node to defragment its memory, or give it more"
                )
            }
            Note::SlowPeer { peer, delays } => {
                write!(f, "{peer} answers later than the other voters, delays: {delays}")
            }
            Note::MemoryAvailable => write!(f, "no longer short of memory"),
            Note::LostMemory { reason } => write!(f, "must not vote: {reason}"),
            Note::CountedDowntime { span } => write!(f, "downtime counts towards TTLs, ms={}", span.as_millis()),
            Note::Flushed { db, revision, keys, user } => {
                write!(f, "database {db} was flushed after revision {revision}, keys={keys}")?;
                if let Some(user) = user {
                    write!(f, " user={user}")?;
                }
                write!(f, "; to take it back: synod undo --flush={revision}")
            }
            Note::UsersChanged { slot } => write!(f, "the cluster's users have changed, slot={slot}"),
            Note::SettingsChanged { slot } => write!(f, "the cluster's settings have changed, slot={slot}"),
            Note::SnapshotTaken { slot, bytes, took } => {
                write!(f, "snapshot taken, slot={slot} bytes={bytes} took={}ms", took.as_millis())
            }
            Note::LogTruncated { segment } => write!(f, "log truncated, it begins with segment {segment}"),
            Note::OffersSnapshot { to, slot } => {
                write!(f, "{to} needs entries that are no longer in the log: offers a snapshot, slot={slot}")
            }
            Note::FetchesSnapshot { from, slot, bytes } => {
                write!(f, "is far behind, and fetches a snapshot from {from}, slot={slot} bytes={bytes}")
            }
            Note::SnapshotInstalled { slot } => write!(f, "continues from the snapshot that it fetched, slot={slot}"),
            Note::SnapshotRefused { slot, reason } => {
                write!(f, "cannot use the snapshot that it fetches, slot={slot}: {reason}")
            }
            Note::DamageFound(found) => {
                let DamageFinding { file, offset, kind, what } = found;
                write!(f, "{file} is damaged at offset {offset} ({kind}): {what}; rewriting it from memory")
            }
            Note::DamageRepaired { file, offset } => write!(f, "repaired: the damage in {file} at offset {offset}"),
            Note::SnapshotPutOff { bytes } => write!(f, "snapshot postponed: no space for its {bytes} bytes"),
            Note::WaitsForMemory { words } => write!(f, "must not vote yet: {words}"),
        }
    }
}
