//! Fills a node's [`StatusView`] from the machine, the storage and the host.

use crate::faults::{Faults, millis};
use crate::trace::report::micros;
use base64::prelude::{BASE64_STANDARD, Engine};
use std::time::{Duration, SystemTime};
use synod_client::status::PrefixDeleteView;
use synod_client::status::{
    Damage, FlushRevisions, Follower, GuessedLink, JoinAddress, KnownPeer, LastFlush, PeerDelay, StatusView, TlsFailure,
};
use synod_client::tls::date;
use synod_engine::env::StorageStatus;
use synod_engine::kv::State;
use synod_engine::machine::{DamageFinding, Machine, Status};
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
    /// The first bytes of the SHA-256 of the users in force. `None`: there are none. The gateway fills it in.
    pub users_hash: Option<u64>,
    /// Why the users file on disk is not in force.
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

impl SecurityStatus {
    /// The users file in force, as the status names it.
    pub(crate) fn users(&self) -> String {
        self.users_hash.map_or("off".into(), |hash| format!("{hash:012x}"))
    }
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

/// The status of a node, without its [`Usage`] and its last Redis refusal.
pub(crate) fn view(
    machine: &Machine,
    storage: &StorageStatus,
    security: &SecurityStatus,
    now: Time,
    faults: &Faults,
) -> StatusView {
    let mut view = StatusView::default();
    let status = machine.status(now);
    add_standing(&mut view, &status, machine);
    add_agreement(&mut view, &status);
    add_members(&mut view, &status, machine, now);
    add_store(&mut view, &status, machine);
    add_reads(&mut view, &status);
    add_files(&mut view, storage, now);
    add_security(&mut view, security, now);
    view.faults = faults.names(now);
    view
}

fn add_standing(view: &mut StatusView, status: &Status, machine: &Machine) {
    view.id = status.id.0;
    view.role = status.role.into();
    view.founded = status.founded;
    view.cluster_id = format!("{:016x}", status.cluster_id);

    view.voter = status.voter;
    view.voter_reason = status.voter_reason.clone();
    view.voter_code = Some(machine.voter_code());
    view.generation = status.generation;
    view.diverged = status.diverged.map(|slot| slot.0);
    view.diverged_reason = status.diverged_reason.clone();

    view.acceptor_up = status.acceptor_up;
    view.disk_stalled = status.disk_stalled;
    view.lagging = machine.standing().is_lagging();
    view.free_bytes = status.free_bytes;
    view.disk_reserve_bytes = Some(machine.settings().disk_reserve);
    view.disk_capacity_bytes = Some(machine.disk().data_bytes);
    view.disk_relief_bytes = machine.disk().relief_bytes;
    view.disk_withheld_bytes = machine.disk().withheld_bytes;

    view.uptime_ms = millis(status.uptime);
    view.protocol_version = Some(status.version);
    view.protocol_version_max = Some(status.version_max);
    view.upgrade_obstacle = status.upgrade_obstacle.clone();
    view.upgrade_proposed = status.upgrade_proposed;
}

fn add_agreement(view: &mut StatusView, status: &Status) {
    view.leader = status.leader.map(|node| node.0);
    view.has_quorum = status.has_quorum;
    view.ballot = ballot(status.ballot);
    view.promised = ballot(status.promised);
    view.used = ballot(status.used);

    view.first_open = status.first_open.0;
    view.chosen = status.chosen.0;
    view.applied = status.applied.0;

    view.open_slots = status.open_slots as u64;
    view.open_bytes = status.open_bytes as u64;
    view.queued_writes = status.queued_writes as u64;
    view.queued_bytes = status.queued_bytes as u64;
    view.relays = status.relays as u64;

    let followers = status.followers.iter();
    view.followers = followers.map(|(node, chosen, heard)| Follower::new(node.0, chosen.0, millis(*heard))).collect();
}

fn add_members(view: &mut StatusView, status: &Status, machine: &Machine, now: Time) {
    let members = machine.member_planner(now).view().members;
    let join = machine.identity().join_addresses();
    let guessed = members.iter().filter_map(|member| {
        let at = machine.identity().guessed_link(member.node).filter(|at| *at != member.address)?;
        Some(GuessedLink::new(member.node.0, at.to_owned(), member.address.clone()))
    });
    let addresses = join.iter().flatten();
    let peers = machine.consensus().known_peers();

    view.config = Some(status.config);
    view.voters = Some(ids(&status.voters));
    view.learners = ids(&status.learners);
    view.peers_up = ids(&status.peers_up);
    view.waits_for = ids(&status.waits_for);

    view.outdated_list = members.iter().any(|member| member.node == status.id && member.has_outdated_list);
    view.cluster_name = Some(machine.settings().cluster_name.as_str().into());
    view.election_timeout_ms = Some(millis(machine.settings().election_timeout));

    view.joins = join.is_some();
    view.join_addresses = addresses.map(|(node, at)| JoinAddress::new(node.map(|node| node.0), at.into())).collect();
    view.known_peers = peers.map(|(node, at)| KnownPeer::new(node.0, at.map(String::from))).collect();
    view.guessed_links = guessed.collect();

    let delays = machine.peer_delays();
    let rows = delays.means().map(|(node, delay)| PeerDelay::new(node.0, micros(delay), delays.is_slow(node)));
    view.peer_delays = rows.collect();
}

fn add_store(view: &mut StatusView, status: &Status, machine: &Machine) {
    let quota = &status.quota;
    let memory = machine.limits().memory();

    view.revision = status.revision;
    view.digest = Some(format!("{:016x}", status.digest));
    view.content = Some(format!("{:016x}", status.content));

    view.keys = Some(status.keys as u64);
    view.data_bytes = Some(status.bytes);
    view.sessions = Some(status.sessions as u64);
    view.watches = Some(status.watches as u64);
    view.expiring_keys = Some(status.expiring_keys as u64);
    view.leases = Some(status.leases as u64);
    view.client_records = Some(status.client_records as u64);

    view.oldest_revision = Some(machine.state().oldest_revision());
    view.history_used_bytes = Some(machine.state().history_bytes() as u64);
    let ended = machine.state().ended_collections();
    view.ended_collections_used_bytes = Some(ended.bytes());
    view.ended_collections_limit_bytes = Some(ended.budget_bytes());
    view.ended_collections_dropped_revision = Some(ended.dropped_revision());
    view.flushes = Some(last_flushes(machine.state()));
    view.flush_revisions = flush_revisions(machine.state());
    view.prefix_deletes = prefix_deletes(machine.state());
    view.clock_unix_ms = Some(machine.unix_ms());

    view.quota_used_bytes = Some(quota.usage);
    view.quota_upgraded_bytes = Some(machine.state().upgraded_usage());
    view.cached_reply_bytes = Some(machine.state().kept_reply_bytes());
    view.quota_bytes = Some(quota.lowest.0.bytes);
    view.quota_node = Some(quota.lowest.1.0);
    view.quota_lowered = quota.lowest.0.is_lowered;
    view.quota_enforced = true; // `synod` of 0.14.0 reads it
    view.own_quota_bytes = Some(quota.own);
    view.snapshot_delays_writes = machine.state().has_snapshot_been_behind();

    view.evict = machine.evictor().prefixes().iter().map(ToString::to_string).collect();
    view.evicted_keys = Some(machine.evictor().evicted_keys());
    view.memory_used_bytes = memory.map(|memory| memory.used);
    view.memory_limit_bytes = memory.map(|memory| memory.limit);
}

/// The last flush of each database, as a status lists it.
pub fn last_flushes(state: &State) -> Vec<LastFlush> {
    let rows = state.last_flushes().map(|flush| {
        let mut row = LastFlush::default();
        row.db = flush.db;
        row.revision = flush.revision;
        row.previous_revision = flush.previous_revision;
        row.keys = flush.keys;
        row.unix_ms = flush.mark.unix_ms();
        row.user = state.user_of(flush.mark).map(String::from);
        row
    });
    rows.collect()
}

/// The recent deletes of large prefixes, as a status lists them.
pub fn prefix_deletes(state: &State) -> Vec<PrefixDeleteView> {
    /// A large history can reach thousands, and a prefix may be long.
    const FULL_ROWS_MAX: usize = 64;

    let mut rows = Vec::from_iter(state.prefix_deletes().map(|delete| PrefixDeleteView::bare(delete.revision)));
    for (row, delete) in rows.iter_mut().rev().zip(state.prefix_deletes().rev()).take(FULL_ROWS_MAX) {
        row.prefix_base64 = Some(BASE64_STANDARD.encode(&delete.prefix));
        row.keys = Some(delete.keys);
        row.unix_ms = Some(delete.mark.unix_ms());
        row.user = state.user_of(delete.mark).map(String::from);
    }
    rows
}

fn flush_revisions(state: &State) -> Vec<FlushRevisions> {
    /// For each database. A cache may be flushed thousands of times within the history.
    const FLUSHES_MAX: usize = 64;

    let rows = state.flush_revisions().map(|(db, revisions)| {
        let mut row = FlushRevisions::default();
        row.db = db;
        row.revisions = revisions.take(FLUSHES_MAX).collect();
        row
    });
    rows.collect()
}

fn add_reads(view: &mut StatusView, status: &Status) {
    let leases = status.read_leases;
    view.waiting_reads = status.waiting_reads as u64;
    view.lease_ms = millis(leases.length);
    view.lease_left_ms = leases.left.map(millis);
    view.lease_holder = leases.bound.and_then(|(holder, _)| holder).map(|holder| holder.0);
    view.lease_bound_ms = leases.bound.map(|(_, left)| millis(left));
    view.lease_reads = status.lease_reads;
    view.positions_asked = status.positions.requested;
    view.positions_told = status.positions.answered;
    view.position_reads = status.positions.reads;
}

fn add_files(view: &mut StatusView, storage: &StorageStatus, now: Time) {
    let StorageStatus { snapshots, fetch, .. } = storage;
    let newest = snapshots.kept.first();
    let under_way = snapshots.under_way;
    view.damage = Some(damage(storage.damage.findings()));

    view.snapshot_slot = newest.map(|newest| newest.slot.0);
    view.snapshot_bytes = newest.map(|newest| newest.bytes);
    view.snapshot_age_ms = newest.and_then(|newest| newest.at).map(|at| millis(now.since(at)));
    view.snapshot_log_bytes = snapshots.log_bytes;

    view.snapshot_taking = under_way.map(|(slot, ..)| slot.0);
    view.snapshot_written = under_way.map(|(_, written, _)| written);
    view.snapshot_expected = under_way.map(|(.., expected)| expected);

    view.installing_slot = fetch.map(|fetch| fetch.slot.0);
    view.installing_received = fetch.map(|fetch| fetch.received);
    view.installing_bytes = fetch.map(|fetch| fetch.bytes);
}

fn add_security(view: &mut StatusView, security: &SecurityStatus, now: Time) {
    view.tls_mode = Some(security.mode.into());
    view.tls_failures = security.failures.iter().map(|(node, why)| TlsFailure::new(node.0, why.clone())).collect();
    view.certificate_expires = security.expires.map(date);
    view.certificate_problem = security.problem.clone();
    view.plain_links = security.plain_links as u64;
    view.plain_clients = security.plain_clients as u64;
    view.plain_seen_ms = security.plain_seen.map(|at| millis(now.since(at)));
    view.users = Some(security.users());
    view.users_problem = security.users_problem.clone();
}

fn ids(nodes: &[NodeId]) -> Vec<u16> {
    nodes.iter().map(|node| node.0).collect()
}

pub(crate) fn damage(findings: &[DamageFinding]) -> Vec<Damage> {
    let rows = findings.iter();
    rows.map(|found| Damage::new(found.file.clone(), found.offset, found.kind.into(), found.what.clone())).collect()
}

/// A ballot as `round.node`, or `config:round.node` after a change of members.
pub(crate) fn ballot(ballot: Ballot) -> Option<String> {
    (ballot != Ballot::ZERO).then(|| ballot.to_string())
}
