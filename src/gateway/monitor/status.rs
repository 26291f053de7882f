//! A node's status as JSON: what `json status` shows, and what a client receives for STATUS. The names are stable, and
//! listed in `docs/reference/debug-port.md`.

use crate::faults::Faults;
use serde_json::{Value, json};
use std::time::{Duration, SystemTime};
use synod_client::tls::date;
use synod_engine::env::StorageStatus;
use synod_engine::machine::{DamageFinding, Machine, Memory, Status};
use synod_paxos::time::Time;
use synod_paxos::{Ballot, NodeId};

/// How the connections of a node are protected.
#[derive(Clone, Debug, Default)]
pub struct SecurityStatus {
    /// `off`, `allow` or `require`.
    pub mode: &'static str,
    /// When the first certificate of this node's chain expires.
    pub expires: Option<SystemTime>,
    /// What an operator must know about the certificate.
    pub problem: Option<String>,
    /// The TLS files on disk were refused, and older ones are in use.
    pub are_tls_files_refused: bool,
    /// The first bytes of the SHA-256 of the users file in force. `None`: authorization is off.
    pub users_hash: Option<u64>,
    /// Why the users file on disk was refused, so that an older one is in force.
    pub users_problem: Option<String>,
    /// Connections with peers that do without TLS.
    pub plain_links: usize,
    /// Clients without TLS.
    pub plain_clients: usize,
    /// When a peer or a client last connected without TLS.
    pub plain_seen: Option<Time>,
    /// Peers with which TLS has failed, and why.
    pub failures: Vec<(NodeId, String)>,
}

/// The resources of a node's process. `None`: the system does not report it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Usage {
    /// The CPU time of all threads, in user mode and in the kernel.
    pub cpu_time: Duration,
    /// Resident memory.
    pub resident_bytes: Option<u64>,
    /// The lowest of RAM, cgroup limits and resource limits.
    pub memory_limit_bytes: Option<u64>,
}

/// The status of a node. Ballots are written as in logs, and as `null` for none.
pub fn json(
    machine: &Machine,
    storage: &StorageStatus,
    security: &SecurityStatus,
    now: Time,
    faults: &Faults,
) -> Value {
    let status = machine.status(now);
    let mut fields = json!({
        "id": status.id.0,
        "role": status.role,
        "leader": status.leader.map(|node| node.0),
        "ballot": ballot(status.ballot),
        "promised": ballot(status.promised),
        "used": ballot(status.used),
        "first_open": status.first_open.0,
        "chosen": status.chosen.0,
        "applied": status.applied.0,
        "revision": status.revision,
        "digest": format!("{:016x}", status.digest),
        "content": format!("{:016x}", status.content),
        "keys": status.keys,
        "data_bytes": status.bytes,
        "sessions": status.sessions,
        "peers_up": ids(&status.peers_up),
        "founded": status.founded,
        "cluster_id": format!("{:016x}", status.cluster_id),
        "waits_for": ids(&status.waits_for),
        "voter": status.voter,
        "voter_reason": status.voter_reason,
        "generation": status.generation,
        "diverged": status.diverged.map(|slot| slot.0),
        "diverged_reason": status.diverged_reason,
        "damage": damage(storage.damage.findings()),
        "acceptor_up": status.acceptor_up,
        "disk_stalled": status.disk_stalled,
        "has_quorum": status.has_quorum,
        "open_slots": status.open_slots,
        "open_bytes": status.open_bytes,
        "queued_writes": status.queued_writes,
        "queued_bytes": status.queued_bytes,
        "waiting_reads": status.waiting_reads,
        "relays": status.relays,
        "watches": status.watches,
        "free_bytes": status.free_bytes,
        "faults": faults.names(now),
        "uptime_ms": millis(status.uptime),
        "cpu_us": null, // see `add_usage`
        "resident_bytes": null,
        "followers": followers(&status),
    });
    for more in [
        members(machine, &status, now),
        disk(machine),
        history(machine),
        leases(&status),
        snapshots(storage, now),
        versions(&status),
        quota(&status, machine.limits().memory()),
        tls(security, now),
    ] {
        if let (Value::Object(fields), Value::Object(more)) = (&mut fields, more) {
            fields.extend(more);
        }
    }
    fields
}

/// Adds what only the host knows.
pub(crate) fn add_usage(status: &mut Value, usage: Usage) {
    status["cpu_us"] = u64::try_from(usage.cpu_time.as_micros()).unwrap_or(u64::MAX).into();
    status["resident_bytes"] = usage.resident_bytes.into();
}

/// Fields that only admins get: digests, counts of data, and what names files.
const PRIVATE: [&str; 14] = [
    "digest",
    "content",
    "keys",
    "data_bytes",
    "history_used_bytes",
    "quota_used_bytes",
    "sessions",
    "watches",
    "expiring_keys",
    "leases",
    "client_records",
    "damage",
    "users_problem",
    "redis_refusal",
];

/// Adds the users file in force, and leaves out what the reader may not see.
pub fn add_users(status: &mut Value, security: &SecurityStatus, is_admin: bool) {
    let Value::Object(fields) = status else { return };
    let hash = security.users_hash.map_or("off".into(), |hash| format!("{hash:012x}"));
    fields.insert("users".into(), hash.into());
    fields.insert("users_problem".into(), security.users_problem.clone().into());
    if !is_admin {
        PRIVATE.iter().for_each(|name| drop(fields.shift_remove(*name)));
    }
}

fn ids(nodes: &[NodeId]) -> Vec<u16> {
    nodes.iter().map(|node| node.0).collect()
}

fn members(machine: &Machine, status: &Status, now: Time) -> Value {
    let members = machine.member_planner(now).view().members;
    let guessed = members.iter().filter_map(|member| {
        let at = machine.identity().guessed_link(member.node).filter(|at| *at != member.address)?;
        Some(json!({ "id": member.node.0, "address": at, "listed": member.address }))
    });
    let join = machine.identity().join_addresses();
    let addresses = join.iter().flatten();
    let addresses = addresses.map(|(node, address)| json!({ "id": node.map(|node| node.0), "address": address }));
    let peers = machine.consensus().known_peers().map(|(node, address)| json!({ "id": node.0, "address": address }));
    json!({
        "config": status.config,
        "voters": ids(&status.voters),
        "learners": ids(&status.learners),
        "outdated_list": members.iter().any(|member| member.node == status.id && member.has_outdated_list),
        "cluster_name": machine.settings().cluster_name.as_str(),
        "election_timeout_ms": millis(machine.settings().election_timeout),
        "joins": join.is_some(),
        "join_addresses": addresses.collect::<Vec<Value>>(),
        "known_peers": peers.collect::<Vec<Value>>(),
        "guessed_links": guessed.collect::<Vec<Value>>(),
    })
}

fn history(machine: &Machine) -> Value {
    let state = machine.state();
    json!({ "oldest_revision": state.oldest_revision(), "history_used_bytes": state.history_bytes() })
}

fn disk(machine: &Machine) -> Value {
    json!({ "disk_reserve_bytes": machine.settings().disk_reserve, "lagging": machine.standing().is_lagging() })
}

fn quota(status: &Status, memory: Option<Memory>) -> Value {
    let (bytes, node) = status.quota.lowest;
    json!({
        "quota_used_bytes": status.quota.usage,
        "quota_bytes": bytes,
        "quota_node": node.0,
        "quota_lowered": status.quota.lowest_limit().is_lowered(),
        "quota_enforced": status.quota.is_enforced,
        "own_quota_bytes": status.quota.own,
        "memory_used_bytes": memory.map(|memory| memory.used),
        "memory_limit_bytes": memory.map(|memory| memory.limit),
    })
}

fn versions(status: &Status) -> Value {
    json!({
        "expiring_keys": status.expiring_keys,
        "leases": status.leases,
        "client_records": status.client_records,
        "protocol_version": status.version,
        "protocol_version_max": status.version_max,
        "upgrade_obstacle": status.upgrade_obstacle,
        "upgrade_proposed": status.upgrade_proposed,
    })
}

fn tls(security: &SecurityStatus, now: Time) -> Value {
    let failures = security.failures.iter();
    let failures = failures.map(|(node, reason)| json!({ "id": node.0, "reason": reason }));
    json!({
        "tls_mode": security.mode,
        "tls_failures": failures.collect::<Vec<Value>>(),
        "certificate_expires": security.expires.map(date),
        "certificate_problem": security.problem,
        "plain_links": security.plain_links,
        "plain_clients": security.plain_clients,
        "plain_seen_ms": security.plain_seen.map(|at| millis(now.since(at))),
    })
}

fn leases(status: &Status) -> Value {
    let leases = status.read_leases;
    json!({
        "lease_ms": millis(leases.length),
        "lease_left_ms": leases.left.map(millis),
        "lease_holder": leases.bound.and_then(|(holder, _)| holder).map(|holder| holder.0),
        "lease_bound_ms": leases.bound.map(|(_, left)| millis(left)),
        "lease_reads": status.lease_reads,
        "positions_asked": status.positions.requested,
        "positions_told": status.positions.answered,
        "position_reads": status.positions.reads,
    })
}

fn snapshots(storage: &StorageStatus, now: Time) -> Value {
    let StorageStatus { snapshots, fetch, .. } = storage;
    let (newest, under_way) = (snapshots.kept.first(), snapshots.under_way);
    json!({
        "snapshot_slot": newest.map(|newest| newest.slot.0),
        "snapshot_bytes": newest.map(|newest| newest.bytes),
        "snapshot_age_ms": newest.and_then(|newest| newest.at).map(|at| millis(now.since(at))),
        "snapshot_log_bytes": snapshots.log_bytes,
        "snapshot_taking": under_way.map(|(slot, ..)| slot.0),
        "snapshot_written": under_way.map(|(_, written, _)| written),
        "snapshot_expected": under_way.map(|(.., expected)| expected),
        "installing_slot": fetch.map(|fetch| fetch.slot.0),
        "installing_received": fetch.map(|fetch| fetch.received),
        "installing_bytes": fetch.map(|fetch| fetch.bytes),
    })
}

pub(crate) fn damage(findings: &[DamageFinding]) -> Vec<Value> {
    let rows = findings.iter();
    rows.map(|found| json!({ "file": found.file, "offset": found.offset, "kind": found.kind, "what": found.what }))
        .collect()
}

fn followers(status: &Status) -> Vec<Value> {
    let rows = status.followers.iter();
    rows.map(|(node, chosen, heard)| json!({ "id": node.0, "chosen": chosen.0, "heard_ms": millis(*heard) })).collect()
}

/// A ballot as `round.node`, or `config:round.node` after a change of members; null for none.
pub(crate) fn ballot(ballot: Ballot) -> Value {
    if ballot == Ballot::ZERO { Value::Null } else { Value::String(ballot.to_string()) }
}

/// Whole milliseconds.
pub(crate) fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}
