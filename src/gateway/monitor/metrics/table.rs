//! The one list of all metrics, from which the debug port and `/metrics` are written.
//!
//! Released names never change, and neither does their order at the debug port.
//!
//! Names in `/metrics` follow Prometheus' conventions: `synod_` and the subject, then the unit (`_seconds`, `_bytes`).
//! A name that ends in `_total` is declared as a counter, and any other as a gauge. Labels have few values, and none
//! comes from a client: neither keys nor values appear here.

use super::{COUNTED_ERRORS, Gauges, Histogram, Metrics};
use crate::config::Config;
use crate::monitor::drops::DROP_REASONS;
use crate::monitor::status::{SecurityStatus, Usage};
use crate::trace::report::micros;
use Metric::{Both, DebugGroup, DebugPort, Group, Info, Labelled, Optional, Scraped, Seconds, Timed};
use std::time::{Duration, UNIX_EPOCH};
use synod_engine::env::StorageStatus;
use synod_engine::kv::Limited;
use synod_engine::machine::{Machine, Status};
use synod_paxos::Ballot;
use synod_proto::wire::Code;
use synod_proto::wire::message::ErrorCode;

/// What a node knows about itself at one time.
pub(crate) struct Observation<'a> {
    pub(crate) config: &'a Config,
    pub(crate) status: &'a Status,
    pub(crate) storage: &'a StorageStatus,
    pub(crate) metrics: &'a Metrics,
    pub(crate) gauges: &'a Gauges,
    pub(crate) security: &'a SecurityStatus,
    pub(crate) is_ready: bool,
    pub(crate) started_unix_ms: u64,
    pub(crate) machine: &'a Machine,
    pub(crate) usage: Usage,
}

/// A name at the debug port.
type Short = &'static str;
/// A name in `/metrics`.
type Name = &'static str;
type Label = &'static str;
type Help = &'static str;
/// A number for each value of a label.
pub(super) type Rows<T = u64> = Vec<(String, T)>;
/// A histogram, with its label `kind` if it has one.
type Timing = (Option<&'static str>, fn(&Metrics) -> &Histogram);

/// Where a metric is shown, under which names, and how its value is read.
pub(super) enum Metric {
    /// A number in both outputs.
    Both(Short, Name, fn(&Metrics, &Gauges) -> u64, Help),
    /// Counters in both outputs. The debug port appends the label's value to the name, and leaves out zeros.
    Group(Short, Name, Label, fn(&Metrics, &Gauges) -> Rows, Help),
    /// A number at the debug port alone.
    DebugPort(Short, fn(&Metrics, &Gauges) -> u64),
    /// A group at the debug port alone.
    DebugGroup(Short, fn(&Metrics, &Gauges) -> Rows),
    /// A number in `/metrics` alone, as are all that follow.
    Scraped(Name, fn(&Observation<'_>) -> u64, Help),
    /// A number that may have a fraction, or be unknown.
    Optional(Name, fn(&Observation<'_>) -> Option<String>, Help),
    Labelled(Name, Label, fn(&Observation<'_>) -> Rows, Help),
    /// A duration for each value of a label.
    Seconds(Name, Label, fn(&Observation<'_>) -> Rows<Duration>, Help),
    /// Labels that describe the node, with the value 1.
    Info(Name, fn(&Observation<'_>) -> Vec<(Label, String)>, Help),
    Timed(Name, &'static [Timing], Help),
}

#[rustfmt::skip]
pub(super) const METRICS: &[Metric] = &[
    // The event loop, the disk and the sockets.
    DebugPort("turns", |all, _| all.turns),
    DebugPort("inputs", |all, _| all.inputs),
    Both("bytes_in", "synod_received_bytes_total", |all, _| all.bytes_in, "Bytes read from all connections."),
    Both("bytes_out", "synod_sent_bytes_total", |all, _| all.bytes_out, "Bytes written to all connections."),
    DebugPort("syncs", |all, _| all.syncs.count()),
    Both("sync_records", "synod_log_records_total", |all, _| all.records, "Records appended to the log."),
    DebugPort("sync_us", |all, _| micros(all.syncs.sum())),
    DebugPort("sync_us_longest", |all, _| micros(all.sync_longest)),
    DebugPort("reads", |all, _| all.reads.count()),
    DebugPort("read_us", |all, _| micros(all.reads.sum())),
    DebugPort("writes", |all, _| all.writes.count()),
    DebugPort("write_us", |all, _| micros(all.writes.sum())),
    DebugPort("snapshot_slices", |all, _| all.slices),
    DebugPort("snapshot_us", |all, _| micros(all.slice_time)),
    DebugPort("snapshot_us_longest", |all, _| micros(all.slice_longest)),
    Both("connections_accepted", "synod_connections_accepted_total", |all, _| all.accepted, "Accepted connections."),
    DebugPort("connections_refused", |all, _| all.refused),
    DebugPort("connections_text", |all, _| all.text),
    DebugPort("http_responses", |all, _| all.http),
    Both("tls_failures", "synod_tls_failures_total", |all, _| all.tls_failures,
        "TLS handshakes that failed, on accepted and dialled connections."),
    DebugPort("accept_pauses", |all, _| all.accept_pauses),
    DebugPort("dials", |all, _| all.dials),
    DebugPort("replies_dropped", |all, _| all.replies_dropped),
    Both("reads_writes_busy", "synod_reads_writes_busy_total", |all, _| all.reads_writes_busy,
        "Read and write attempts that were refused because of overload."),
    DebugPort("log_lines_held", |all, _| all.log_lines_held),
    Timed("synod_turn_duration_seconds", &[(None, |all| &all.turn_times)],
        "Busy time of one iteration of the event loop, excluding log syncs."),
    Timed("synod_log_sync_duration_seconds", &[(None, |all| &all.syncs)],
        "Time to append records to the log and to sync it."),
    Timed("synod_request_duration_seconds", &[(Some("read"), |all| &all.reads), (Some("write"), |all| &all.writes)],
        "Time from the arrival of a client's request to its reply, refusals included."),
    // Connections and their requests.
    DebugPort("clients", |_, now| now.clients as u64),
    DebugPort("connections_fresh", |_, now| now.fresh as u64),
    DebugPort("peer_connections", |_, now| now.peers as u64),
    DebugPort("debug_connections", |_, now| now.debug as u64),
    DebugPort("http_connections", |_, now| now.http as u64),
    DebugPort("api_connections", |_, now| now.api as u64),
    DebugPort("redis_connections", |_, now| now.redis as u64),
    Labelled("synod_connections", "kind", connections, "Open connections, by kind."),
    Both("redis_commands", "synod_redis_commands_total", |_, now| now.redis_counts.commands,
        "Commands from Redis clients."),
    Both("redis_returned_jobs", "synod_redis_returned_jobs_total", |all, _| all.returned_jobs,
        "Jobs that may not have reached a worker, and that this node has returned to their queues."),
    DebugPort("redis_limit_refusals", |all, _| all.limit_refusals.counts().map(|(_, count)| count).sum()),
    Labelled("synod_redis_limit_refusals_total", "flag", |now| rows(now.metrics.limit_refusals.counts()),
        "Redis commands, transactions and scripts that were refused at a limit, by its flag."),
    Both("tls_connections", "synod_tls_connections", |_, now| now.tls as u64, "Open connections that use TLS."),
    DebugPort("input_bytes", |_, now| now.input_bytes as u64),
    DebugPort("output_bytes", |_, now| now.output_bytes as u64),
    Scraped("synod_buffered_bytes", |now| (now.gauges.input_bytes + now.gauges.output_bytes) as u64,
        "Unfinished input and unsent output of all connections."),
    Both("clients_stalled", "synod_clients_stalled", |_, now| now.stalled as u64,
        "Clients that are not read because of --buffer-bytes."),
    Both("requests_in_flight", "synod_requests_in_flight", |_, now| now.in_flight as u64,
        "Client requests without a reply yet."),
    Scraped("synod_queued_writes", |now| now.status.queued_writes as u64, "Writes that wait to be proposed."),
    Scraped("synod_queued_write_bytes", |now| now.status.queued_bytes as u64, "Bytes of queued writes."),
    Scraped("synod_waiting_reads", |now| now.status.waiting_reads as u64, "Reads that wait for confirmation."),
    // Agreement.
    Both("digests_compared", "synod_digests_compared_total", |_, now| now.digests.0,
        "Digests of peers compared with the node's own."),
    Both("digests_differing", "synod_digests_differing_total", |_, now| now.digests.1,
        "Digests of peers that differed."),
    Both("diverged", "synod_diverged", |_, now| now.diverged.into(),
        "Whether the data differs from that of another node."),
    DebugPort("voter", |_, now| now.votes.into()),
    Scraped("synod_voter", |now| now.status.voter.into(),
        "Whether the node votes, and a majority has confirmed its data directory."),
    DebugPort("generation", |_, now| now.generation.into()),
    Labelled("synod_role", "role", roles, "1 for the current role of the node."),
    Scraped("synod_ready", |now| now.is_ready.into(), "Whether /readyz answers 200."),
    Scraped("synod_configuration", |now| now.status.config,
        "Number of the configuration, which rises when the members change."),
    Scraped("synod_voters", |now| now.status.voters.len() as u64, "Voters in the current configuration."),
    Scraped("synod_learners", |now| now.status.learners.len() as u64,
        "Non-voting members in the current configuration, including read replicas."),
    Scraped("synod_ballot_round", |now| now.status.ballot.round - Ballot::below_config(now.status.ballot.config()).round,
        "Round of the ballot at which the node leads or follows. It restarts in each configuration."),
    Scraped("synod_chosen_slot", |now| now.status.chosen.0, "Last slot of the prefix that the node knows as chosen."),
    Scraped("synod_applied_slot", |now| now.status.applied.0, "Last slot that is applied to the store."),
    Labelled("synod_peer_lag_slots", "peer", peer_lags,
        "Chosen slots that a peer lacks, as the leader knows it; only at the leader."),
    Labelled("synod_peer_connected", "peer", peer_links, "Whether the node can send to a peer."),
    Seconds("synod_peer_delay_seconds", "peer", peer_delays,
        "Mean time by which recent round trips to another voter exceed the shortest one."),
    Labelled("synod_peer_slow", "peer", slow_peers, "Whether a voter answers much later than the rest of a majority."),
    // Files.
    Both("scrub_passes", "synod_scrub_passes_total", |_, now| now.scrub_passes, "Complete checks of all files."),
    Both("damage_found", "synod_damage_found_total", |_, now| now.damage_found, "Damaged places found in files."),
    Both("damage_repaired", "synod_damage_repaired_total", |_, now| now.damage_repaired, "Damaged places repaired."),
    Both("damage", "synod_damage", |_, now| now.damage as u64, "Damaged places in files that are not repaired yet."),
    Scraped("synod_disk_free_bytes", |now| now.status.free_bytes, "Free space on the disk of the data directory."),
    Scraped("synod_disk_capacity_bytes", |now| now.machine.disk().data_bytes,
        "About the value of synod_quota_used_bytes at which that disk is full."),
    Scraped("synod_snapshot_slot", |now| now.storage.snapshots.kept.first().map_or(0, |kept| kept.slot.0),
        "Last slot of the newest snapshot; 0: none."),
    Scraped("synod_snapshot_size_bytes", |now| now.storage.snapshots.kept.first().map_or(0, |kept| kept.bytes),
        "Size of the newest snapshot."),
    Scraped("synod_log_since_snapshot_bytes", |now| now.storage.snapshots.log_bytes,
        "Growth of the log since the newest snapshot."),
    Scraped("synod_backup_timestamp_seconds", |now| now.metrics.backup_unix_s,
        "Unix time of the last backup that was copied from this node, verified and stored; 0: none since its start."),
    Scraped("synod_archive_timestamp_seconds", |now| now.metrics.archive_unix_s,
        "Unix time at which an archiver that reads from this node was last up to date; 0: none since its start."),
    // The store.
    DebugPort("lease_reads", |_, now| now.lease_reads),
    DebugPort("positions_asked", |_, now| now.positions.requested),
    DebugPort("positions_told", |_, now| now.positions.answered),
    DebugPort("position_reads", |_, now| now.positions.reads),
    Both("protocol_version", "synod_protocol_version", |_, now| now.protocol_version.into(),
        "Version of the protocol that the cluster uses."),
    Both("client_records", "synod_client_records", |_, now| now.client_records as u64,
        "Clients whose last writes are remembered."),
    Both("expiring_keys", "synod_expiring_keys", |_, now| now.expiring_keys as u64, "Keys that have a TTL."),
    Both("leases", "synod_leases", |_, now| now.leases as u64,
        "Leases that clients have granted, and that have not ended."),
    Both("expired_keys", "synod_expired_keys_total", |_, now| now.expired_keys, "Keys that expired."),
    Both("evicted_keys", "synod_evicted_keys_total", |all, _| all.evicted_keys,
        "Keys of the cache that this node has evicted as the leader."),
    Scraped("synod_revision", |now| now.status.revision, "Revision of the store."),
    Scraped("synod_keys", |now| now.status.keys as u64, "Keys in the store."),
    Scraped("synod_data_bytes", |now| now.status.bytes, "Bytes of all keys and values."),
    Scraped("synod_watches", |now| now.status.watches as u64, "Ranges that clients of the node watch."),
    Scraped("synod_sessions", |now| now.status.sessions as u64, "Open sessions of protocol 1 clients."),
    Scraped("synod_quota_used_bytes", |now| now.status.quota.usage,
        "Memory that counts towards the quota: keys, values and kept replies."),
    Scraped("synod_quota_bytes", |now| now.status.quota.lowest.0.bytes,
        "The lowest memory quota of a voter. Writes that would exceed it are refused."),
    Scraped("synod_quota_lowered", |now| now.status.quota.lowest.0.is_lowered.into(),
        "1 if that voter has lowered its quota, because its real memory cannot hold the configured one."),
    Labelled("synod_limit_used_bytes", "scope", |now| by_limit(now, |limited| limited.used_bytes),
        "Memory of the keys in each limited prefix or database."),
    Labelled("synod_limit_bytes", "scope", |now| by_limit(now, |limited| limited.limit.bytes),
        "The limit of each prefix or database. Writes that would exceed it are refused."),
    Scraped("synod_oldest_revision", |now| now.machine.state().oldest_revision(),
        "Lowest revision that this node can show."),
    Scraped("synod_history_used_bytes", |now| now.machine.state().history_bytes() as u64,
        "Memory of replaced and deleted values."),
    Scraped("synod_ended_collections_used_bytes", |now| now.machine.state().ended_collections().bytes(),
        "Memory of the replaced and deleted collections that the history keeps."),
    // Security.
    Both("users_file", "synod_users_file_hash", |_, now| now.users_file,
        "Beginning of the SHA-256 of the users in force; 0: none."),
    Scraped("synod_users_file_refused", |now| now.security.users_problem.is_some().into(),
        "1 while the node's users file is invalid, or was not applied to the cluster."),
    Scraped("synod_tls_files_refused", |now| now.security.are_tls_files_refused.into(),
        "1 while the TLS files on disk cannot be used, so that older ones are in use."),
    Scraped("synod_certificate_expiry_timestamp_seconds", certificate_expiry,
        "Unix time at which the node's certificate or one of its CAs expires; 0: it has none."),
    Labelled("synod_plain_connections", "kind", plain_connections,
        "Open connections of clients and peers without TLS, by kind."),
    // The process.
    Info("synod_node_info", node_info, "The node, its cluster and its build; always 1."),
    Optional("process_start_time_seconds", |now| Some((now.started_unix_ms as f64 / 1000.0).to_string()),
        "Unix time of the start."),
    Optional("process_cpu_seconds_total", |now| Some(now.usage.cpu_time.as_secs_f64().to_string()),
        "CPU time of all threads, user and system."),
    Optional("process_resident_memory_bytes", |now| Some(now.usage.resident_bytes?.to_string()), "Resident memory."),
    Optional("synod_memory_limit_bytes", |now| Some(now.usage.memory_limit_bytes?.to_string()),
        "Memory that the process may use: the lowest of RAM, cgroup limits and resource limits."),
    // Groups of counters.
    Group("redis_errors", "synod_redis_errors_total", "code",
        |_, now| rows(COUNTED_ERRORS.iter().zip(now.redis_counts.errors)),
        "Error replies to Redis clients, by code."),
    DebugGroup("frames_in", |all, _| all.frames_in.rows()),
    DebugGroup("frames_out", |all, _| all.frames_out.rows()),
    DebugGroup("frames_dropped", |all, _| all.frames_dropped.rows()),
    Scraped("synod_peer_frames_dropped_total", |now| now.metrics.frames_dropped.sum(),
        "Frames to peers that were dropped."),
    Group("requests", "synod_requests_total", "outcome", |all, _| outcomes(all),
        "Replies to clients, by outcome: done, or the code of the refusal or of the unknown outcome."),
    Group("errors", "synod_connection_errors_total", "code",
        |all, _| rows(ErrorCode::ALL.map(|code| (code, all.errors(code)))),
        "Connections that were refused or closed with an error, by its code."),
    Group("clients_dropped", "synod_clients_dropped_total", "reason",
        |all, _| rows(DROP_REASONS.iter().zip(all.clients_dropped)),
        "Clients that the node has disconnected, by reason."),
];

pub(super) fn rows(counts: impl IntoIterator<Item = (impl ToString, u64)>) -> Rows {
    counts.into_iter().map(|(label, count)| (label.to_string(), count)).collect()
}

fn node_info(now: &Observation<'_>) -> Vec<(Label, String)> {
    vec![
        ("node", now.config.node.0.to_string()),
        ("cluster", now.config.cluster_name.clone()),
        ("version", env!("CARGO_PKG_VERSION").to_string()),
    ]
}

fn roles(now: &Observation<'_>) -> Rows {
    rows(["leader", "candidate", "follower", "learner", "removed"].map(|role| (role, (role == now.status.role).into())))
}

fn peer_lags(&Observation { status, .. }: &Observation<'_>) -> Rows {
    rows(status.followers.iter().map(|(peer, chosen, _)| (peer.0, status.chosen.0.saturating_sub(chosen.0))))
}

fn peer_delays(now: &Observation<'_>) -> Rows<Duration> {
    let means = now.machine.peer_delays().means();
    means.map(|(peer, delay)| (peer.0.to_string(), delay)).collect()
}

fn slow_peers(now: &Observation<'_>) -> Rows {
    let delays = now.machine.peer_delays();
    rows(delays.means().map(|(peer, _)| (peer.0, delays.is_slow(peer).into())))
}

fn peer_links(&Observation { status, .. }: &Observation<'_>) -> Rows {
    let peers = status.voters.iter().chain(&status.learners).filter(|node| **node != status.id);
    rows(peers.map(|node| (node.0, status.peers_up.contains(node).into())))
}

fn connections(now: &Observation<'_>) -> Rows {
    let open = [
        ("client", now.gauges.clients),
        ("peer", now.gauges.peers),
        ("debug", now.gauges.debug),
        ("http", now.gauges.http),
        ("api", now.gauges.api),
        ("redis", now.gauges.redis),
        ("new", now.gauges.fresh),
    ];
    rows(open.map(|(kind, count)| (kind, count as u64)))
}

fn plain_connections(now: &Observation<'_>) -> Rows {
    rows([("client", now.security.plain_clients as u64), ("peer", now.security.plain_links as u64)])
}

fn by_limit(now: &Observation<'_>, read: fn(&Limited) -> u64) -> Rows {
    now.machine.state().limits().iter().map(|limited| (limited.limit.scope.to_string(), read(limited))).collect()
}

fn certificate_expiry(now: &Observation<'_>) -> u64 {
    now.security.expires.and_then(|at| at.duration_since(UNIX_EPOCH).ok()).map_or(0, |at| at.as_secs())
}

/// Sorted by name.
fn outcomes(all: &Metrics) -> Rows {
    let names = Code::ALL.into_iter().map(Code::name).chain(["done"]);
    let mut outcomes = rows(names.map(|name| (name, all.outcomes.get(name))));
    outcomes.sort_unstable();
    outcomes
}
