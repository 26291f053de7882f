//! All measurements of a node in Prometheus' text format, for `/metrics`.
//!
//! Names follow Prometheus' conventions: `synod_` and the subject, then the unit (`_seconds`, `_bytes`), then `_total` for
//! counters. Labels have few values, and none comes from a client: neither keys nor values appear here.

use super::{Gauges, Histogram, Metrics};
use crate::config::Config;
use crate::monitor::redis_counts::COUNTED_ERRORS;
use crate::monitor::status::{SecurityStatus, Usage};
use std::fmt::{self, Display, Write};
use std::time::UNIX_EPOCH;
use synod_engine::env::StorageStatus;
use synod_engine::kv::State;
use synod_engine::machine::Status;
use synod_paxos::Ballot;
use synod_proto::wire::Code;
use synod_proto::wire::message::ErrorCode;

/// What a node knows about itself at one time.
#[expect(missing_docs, reason = "the names say it")]
pub struct Observation<'a> {
    pub config: &'a Config,
    pub status: &'a Status,
    pub storage: &'a StorageStatus,
    pub metrics: &'a Metrics,
    pub gauges: &'a Gauges,
    pub security: &'a SecurityStatus,
    pub is_ready: bool,
    /// Unix time of the start, milliseconds.
    pub started_unix_ms: u64,
}

/// The text of `/metrics`, without what only the host knows.
pub fn render(now: &Observation<'_>) -> String {
    let mut page = Page::default();
    process(&mut page, now);
    agreement(&mut page, now);
    store(&mut page, now);
    requests(&mut page, now);
    connections(&mut page, now);
    security(&mut page, now);
    disk(&mut page, now);
    for (_, name, value, help) in super::COUNTERS {
        page.counter(name, help, value(now.metrics));
    }
    page.0
}

fn process(page: &mut Page, now: &Observation<'_>) {
    let info = [
        ("node", now.config.node.0.to_string()),
        ("cluster", now.config.cluster_name.clone()),
        ("version", env!("CARGO_PKG_VERSION").to_string()),
    ];
    page.family("synod_node_info", Kind::Gauge, "The node, its cluster and its build; always 1.");
    page.sample("synod_node_info", &info, 1);
    let name = "synod_turn_duration_seconds";
    page.family(name, Kind::Histogram, "Time for which the event loop was busy at once, syncs of the log left out.");
    page.histogram(name, None, &now.metrics.turn_times);
    let started = now.started_unix_ms as f64 / 1000.0;
    page.gauge("process_start_time_seconds", "Unix time of the start.", started);
    page.gauge(
        "synod_users_file_hash",
        "Beginning of the SHA-256 of the users file in force; 0: none. It must be equal on all nodes.",
        now.gauges.users_file,
    );
}

/// The rest of `/metrics`.
pub(crate) fn render_usage(usage: Usage) -> String {
    let (mut page, cpu) = (Page::default(), usage.cpu_time.as_secs_f64());
    page.counter("process_cpu_seconds_total", "CPU time of all threads, user and system.", cpu);
    if let Some(bytes) = usage.resident_bytes {
        page.gauge("process_resident_memory_bytes", "Resident memory.", bytes);
    }
    if let Some(bytes) = usage.memory_limit_bytes {
        let help = "Memory that the process may use: the lowest of RAM, cgroup limits and resource limits.";
        page.gauge("synod_memory_limit_bytes", help, bytes);
    }
    page.0
}

/// The part of `/metrics` about old values.
pub(crate) fn render_history(state: &State) -> String {
    let mut page = Page::default();
    page.gauge("synod_oldest_revision", "Lowest revision that this node can show.", state.oldest_revision());
    page.gauge("synod_history_used_bytes", "Memory of replaced and deleted values.", state.history_bytes());
    page.0
}

fn agreement(page: &mut Page, now: &Observation<'_>) {
    let status = now.status;
    let roles = ["leader", "candidate", "follower", "learner", "removed"];
    let roles = roles.map(|role| (role, u8::from(role == status.role)));
    page.labelled("synod_role", Kind::Gauge, "1 for the present role of the node.", "role", roles);
    page.gauge("synod_ready", "Whether /readyz answers 200.", u8::from(now.is_ready));
    page.gauge(
        "synod_voter",
        "Whether the node votes, and a majority has confirmed its data directory.",
        u8::from(status.voter),
    );
    page.gauge(
        "synod_configuration",
        "Number of the configuration, which rises when the members change.",
        status.config,
    );
    page.gauge("synod_voters", "Voters in that configuration.", status.voters.len());
    page.gauge(
        "synod_learners",
        "Non-voting members in that configuration, including read replicas.",
        status.learners.len(),
    );
    page.gauge(
        "synod_ballot_round",
        "Round of the ballot at which the node leads or follows. It restarts in each configuration.",
        status.ballot.round - Ballot::floor(status.ballot.config()).round,
    );
    page.gauge("synod_chosen_slot", "Last slot of the prefix that the node knows as chosen.", status.chosen);
    page.gauge("synod_applied_slot", "Last slot that is applied to the store.", status.applied);
    let lags = status.followers.iter();
    let lags = lags.map(|(peer, chosen, _)| (peer.0, status.chosen.0.saturating_sub(chosen.0)));
    page.labelled(
        "synod_peer_lag_slots",
        Kind::Gauge,
        "Chosen slots that a peer lacks, as the leader knows it; only at the leader.",
        "peer",
        lags,
    );
    let members = status.voters.iter().chain(&status.learners);
    let peers = members.copied().filter(|node| *node != status.id);
    let peers = peers.map(|node| (node.0, u8::from(status.peers_up.contains(&node))));
    page.labelled("synod_peer_connected", Kind::Gauge, "Whether the node can send to a peer.", "peer", peers);
    let differs = u8::from(status.diverged.is_some());
    page.gauge("synod_diverged", "Whether the data differs from that of another node.", differs);
    let (compared, differing) = now.gauges.digests;
    page.counter("synod_digests_compared_total", "Digests of peers compared with the node's own.", compared);
    page.counter("synod_digests_differing_total", "Digests of peers that differed.", differing);
    page.gauge("synod_protocol_version", "Version of the protocol that the cluster uses.", status.version);
}

fn store(page: &mut Page, now: &Observation<'_>) {
    let status = now.status;
    page.gauge("synod_revision", "Revision of the store.", status.revision);
    page.gauge("synod_keys", "Keys in the store.", status.keys);
    page.gauge("synod_data_bytes", "Bytes of all keys and values.", status.bytes);
    page.gauge(
        "synod_quota_used_bytes",
        "Memory that counts towards the quota: keys, values and kept replies.",
        now.status.quota.usage,
    );
    page.gauge(
        "synod_quota_bytes",
        "The lowest memory quota of a voter. Writes that would exceed it are refused.",
        now.status.quota.lowest.0,
    );
    page.gauge(
        "synod_quota_lowered",
        "1 if that voter has lowered its quota, because its real memory cannot hold the configured one.",
        u8::from(now.status.quota.lowest_limit().is_lowered()),
    );
    page.gauge("synod_expiring_keys", "Keys that have a time to live.", status.expiring_keys);
    page.gauge("synod_leases", "Leases that clients have granted, and that have not ended.", status.leases);
    page.counter("synod_expired_keys_total", "Keys that expired.", now.gauges.expired_keys);
    page.gauge("synod_watches", "Ranges that clients of the node watch.", status.watches);
    page.gauge("synod_client_records", "Clients whose last writes are remembered.", status.client_records);
    page.gauge("synod_sessions", "Open sessions of clients of protocol 1.", status.sessions);
}

fn requests(page: &mut Page, now: &Observation<'_>) {
    let metrics = now.metrics;
    let name = "synod_request_duration_seconds";
    page.family(name, Kind::Histogram, "Time from the arrival of a client's request to its reply, refusals included.");
    page.histogram(name, Some(("kind", "read")), &metrics.reads);
    page.histogram(name, Some(("kind", "write")), &metrics.writes);
    let outcomes = std::iter::once("done").chain(Code::ALL.into_iter().map(Code::name));
    page.labelled(
        "synod_requests_total",
        Kind::Counter,
        "Replies to clients, by outcome: done, or the code of the refusal or of the unknown outcome.",
        "outcome",
        outcomes.map(|name| (name, metrics.outcomes.get(name))),
    );
    page.gauge("synod_requests_in_flight", "Requests of clients without a reply yet.", now.gauges.in_flight);
    page.gauge("synod_queued_writes", "Writes that wait to be proposed.", now.status.queued_writes);
    page.gauge("synod_queued_write_bytes", "Bytes of these writes.", now.status.queued_bytes);
    page.gauge("synod_waiting_reads", "Reads that wait for confirmation.", now.status.waiting_reads);
}

fn connections(page: &mut Page, now: &Observation<'_>) {
    let (metrics, gauges) = (now.metrics, now.gauges);
    let open = [
        ("client", gauges.clients),
        ("peer", gauges.peers),
        ("debug", gauges.debug),
        ("http", gauges.http),
        ("api", gauges.api),
        ("redis", gauges.redis),
        ("new", gauges.fresh),
    ];
    page.labelled("synod_connections", Kind::Gauge, "Open connections, by kind.", "kind", open);
    page.counter("synod_redis_commands_total", "Commands of clients of Redis.", gauges.redis_counts.commands);
    page.labelled(
        "synod_redis_errors_total",
        Kind::Counter,
        "Errors as replies to them, by code.",
        "code",
        COUNTED_ERRORS.iter().zip(gauges.redis_counts.errors),
    );
    page.labelled(
        "synod_redis_limit_refusals_total",
        Kind::Counter,
        "Redis commands, transactions and scripts that were refused at a limit, by its flag.",
        "flag",
        metrics.limit_refusals.counts(),
    );
    page.labelled(
        "synod_connection_errors_total",
        Kind::Counter,
        "Connections that were refused or closed with an error, by its code.",
        "code",
        ErrorCode::ALL.map(|code| (code, metrics.errors(code))),
    );
    page.gauge("synod_clients_stalled", "Clients that are not read because of --buffer-bytes.", gauges.stalled);
    let buffered = gauges.input_bytes + gauges.output_bytes;
    page.gauge("synod_buffered_bytes", "Unfinished input and unsent output of all connections.", buffered);
    page.counter("synod_peer_frames_dropped_total", "Frames to peers that were dropped.", metrics.frames_dropped.sum());
}

fn security(page: &mut Page, now: &Observation<'_>) {
    let security = now.security;
    let expires = security.expires.and_then(|at| at.duration_since(UNIX_EPOCH).ok());
    page.gauge(
        "synod_certificate_expiry_timestamp_seconds",
        "Unix time at which the node's certificate or one of its CAs expires; 0: it has none.",
        expires.map_or(0, |at| at.as_secs()),
    );
    page.gauge(
        "synod_tls_files_refused",
        "1 while the TLS files on disk cannot be used, so that older ones are in use.",
        u8::from(security.are_tls_files_refused),
    );
    page.gauge(
        "synod_users_file_refused",
        "1 while the users file on disk cannot be used, so that an older one is in force.",
        u8::from(security.users_problem.is_some()),
    );
    page.gauge("synod_tls_connections", "Open connections that use TLS.", now.gauges.tls);
    let plain = [("client", security.plain_clients), ("peer", security.plain_links)];
    page.labelled(
        "synod_plain_connections",
        Kind::Gauge,
        "Open connections of clients and peers without TLS, by kind.",
        "kind",
        plain,
    );
}

fn disk(page: &mut Page, now: &Observation<'_>) {
    let (metrics, storage) = (now.metrics, now.storage);
    let name = "synod_log_sync_duration_seconds";
    page.family(name, Kind::Histogram, "Time to append records to the log and to sync it.");
    page.histogram(name, None, &metrics.syncs);
    page.gauge("synod_disk_free_bytes", "Free space on the disk of the data directory.", now.status.free_bytes);
    let snapshots = &storage.snapshots;
    let newest = snapshots.kept.first();
    page.gauge(
        "synod_snapshot_slot",
        "Last slot of the newest snapshot; 0: none.",
        newest.map_or(0, |kept| kept.slot.0),
    );
    page.gauge("synod_snapshot_size_bytes", "Size of the newest snapshot.", newest.map_or(0, |kept| kept.bytes));
    page.gauge(
        "synod_backup_timestamp_seconds",
        "Unix time of the last backup that was copied from this node, verified and stored; 0: none since its start.",
        metrics.backup_unix_s,
    );
    page.gauge("synod_log_since_snapshot_bytes", "Growth of the log since the newest snapshot.", snapshots.log_bytes);
    page.gauge("synod_damage", "Damaged places in files that are not repaired yet.", storage.damage.findings().len());
    page.counter("synod_damage_found_total", "Damaged places found in files.", storage.damage.found());
    page.counter("synod_damage_repaired_total", "Damaged places repaired.", storage.damage.repaired());
    page.counter("synod_scrub_passes_total", "Complete checks of all files.", storage.scrub.passes);
}

#[derive(Clone, Copy)]
enum Kind {
    Counter,
    Gauge,
    Histogram,
}

/// The text so far. Writing to a String cannot fail.
#[derive(Default)]
struct Page(String);

impl Page {
    /// The head of all samples with this name.
    fn family(&mut self, name: &str, kind: Kind, help: &str) {
        let kind = match kind {
            Kind::Counter => "counter",
            Kind::Gauge => "gauge",
            Kind::Histogram => "histogram",
        };
        let _ = writeln!(self.0, "# HELP {name} {help}\n# TYPE {name} {kind}");
    }

    fn sample(&mut self, name: &str, labels: &[(&str, impl Display)], value: impl Display) {
        self.0.push_str(name);
        for (place, (label, of)) in labels.iter().enumerate() {
            let _ = write!(self.0, "{}{label}=\"{}\"", if place == 0 { '{' } else { ',' }, Escaped(of));
        }
        let end = if labels.is_empty() { "" } else { "}" };
        let _ = writeln!(self.0, "{end} {value}");
    }

    fn gauge(&mut self, name: &str, help: &str, value: impl Display) {
        self.family(name, Kind::Gauge, help);
        self.sample(name, NO_LABELS, value);
    }

    fn counter(&mut self, name: &str, help: &str, value: impl Display) {
        self.family(name, Kind::Counter, help);
        self.sample(name, NO_LABELS, value);
    }

    /// One sample for each value of `label`.
    fn labelled(
        &mut self,
        name: &str,
        kind: Kind,
        help: &str,
        label: &str,
        rows: impl IntoIterator<Item = (impl Display, impl Display)>,
    ) {
        self.family(name, kind, help);
        for (of, value) in rows {
            self.sample(name, &[(label, of)], value);
        }
    }

    fn histogram(&mut self, name: &str, label: Option<(&str, &str)>, histogram: &Histogram) {
        let labels: Vec<(&str, String)> = label.iter().map(|(name, of)| (*name, (*of).to_string())).collect();
        let count = histogram.count();
        let bounds = histogram.cumulative().map(|(bound, count)| (bound.to_string(), count));
        for (bound, count) in bounds.chain([("+Inf".to_string(), count)]) {
            let labels = [&labels[..], &[("le", bound)]].concat();
            self.sample(&format!("{name}_bucket"), &labels, count);
        }
        self.sample(&format!("{name}_sum"), &labels, histogram.sum().as_secs_f64());
        self.sample(&format!("{name}_count"), &labels, count);
    }
}

const NO_LABELS: &[(&str, &str)] = &[];

/// The value of a label, in which quotes, backslashes and line ends are escaped.
struct Escaped<T>(T);

impl<T: Display> Display for Escaped<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for char in self.0.to_string().chars() {
            match char {
                '"' | '\\' => write!(f, "\\{char}")?,
                '\n' => f.write_str("\\n")?,
                _ => f.write_char(char)?,
            }
        }
        Ok(())
    }
}
