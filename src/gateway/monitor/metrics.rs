//! Counters and gauges, which `metrics` at the debug port shows as `name value`, and `/metrics` in the format of
//! Prometheus (`prometheus`). `table` lists them for both.
//!
//! The names are formatted only when they are read. Counters are never reset.

mod histogram;
pub(crate) mod prometheus;
mod table;

pub use histogram::Histogram;
pub(crate) use table::Observation;

use crate::monitor::redis_counts::{COUNTED_ERRORS, Counts};
use std::collections::BTreeMap;
use std::time::Duration;
use synod_engine::machine::ReadIndexCounts;
use synod_paxos::time::Time;
use synod_proto::wire::message::ErrorCode;
use synod_proto::wire::{Outcome, Reply, RequestOp};
use table::{METRICS, Metric, Rows};

/// All counters of one node. Their number is bounded, because the keys are names of frames, codes and outcomes.
#[derive(Debug, Default)]
pub struct Metrics {
    frames_in: Counters,
    frames_out: Counters,
    frames_dropped: Counters,
    errors: BTreeMap<ErrorCode, u64>,
    outcomes: Counters,
    /// Reads and writes that were refused as busy. Other requests also get that code while they wait for other nodes.
    pub(crate) reads_writes_busy: u64,
    pub(crate) clients_dropped: [u64; super::drops::DROP_REASONS.len()],
    pub(crate) limit_refusals: super::unit_limits::Refusals,
    pub(crate) elections: super::elections::Elections,
    /// Bytes read from all sockets.
    pub bytes_in: u64,
    /// Bytes written to all sockets.
    pub bytes_out: u64,
    /// Turns of the event loop.
    pub turns: u64,
    /// From one poll of the event loop to the next, without the syncs of the log in between.
    pub turn_times: Histogram,
    /// Inputs of the state machine.
    pub inputs: u64,
    /// From the arrival of a read to its reply.
    pub reads: Histogram,
    /// From the arrival of a write to its reply.
    pub writes: Histogram,
    /// Appends to the log with their syncs.
    pub syncs: Histogram,
    /// Records appended to the log.
    pub records: u64,
    /// Longest time of one append and sync.
    pub sync_longest: Duration,
    /// Slices of snapshots that were written between turns.
    pub slices: u64,
    /// Total time of these slices.
    pub slice_time: Duration,
    /// Longest time of one slice.
    pub slice_longest: Duration,
    /// Accepted connections.
    pub accepted: u64,
    /// Connections refused because of the limit.
    pub refused: u64,
    /// Connections that began with text.
    pub text: u64,
    /// Responses to HTTP requests.
    pub http: u64,
    /// TLS handshakes that failed, on accepted and dialled connections.
    pub tls_failures: u64,
    /// Pauses of accepting because file descriptors ran out.
    pub accept_pauses: u64,
    /// Connections that this node tried to open.
    pub dials: u64,
    /// Replies discarded because their connection had closed.
    pub replies_dropped: u64,
    /// Log lines that were suppressed as repetitions.
    pub log_lines_held: u64,
    /// Unix time at which a client last confirmed a backup from this node, in seconds; 0: none since the start.
    pub backup_unix_s: u64,
    /// Unix time at which an archiver last told this node that it is up to date, in seconds; 0: none since the start.
    pub(crate) archive_unix_s: u64,
    /// Keys that this node has evicted as the leader.
    pub(crate) evicted_keys: u64,
    /// Jobs that this node has returned to their queues.
    pub returned_jobs: u64,
}

/// The arrival of a request, for the measurement of its latency.
#[derive(Clone, Copy, Debug)]
pub struct Arrival {
    /// `None`: not measured.
    pub kind: Option<RequestKind>,
    /// When its bytes arrived, as far as the node knows.
    pub at: Time,
}

/// The kinds of requests whose latency is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum RequestKind {
    Read,
    Write,
}

impl RequestKind {
    /// The kind of an operation. `None`: its latency is not measured.
    pub fn of(op: &RequestOp) -> Option<RequestKind> {
        match op {
            _ if op.read_only_txn().is_some() => Some(RequestKind::Read),
            RequestOp::Write(_) => Some(RequestKind::Write),
            RequestOp::Get { .. }
            | RequestOp::GetStale { .. }
            | RequestOp::Query(_)
            | RequestOp::QueryStale { .. }
            | RequestOp::Elements { .. }
            | RequestOp::ReadProgram(_) => Some(RequestKind::Read),
            RequestOp::Status
            | RequestOp::FinishUpgrade
            | RequestOp::ClusterConfig(_)
            | RequestOp::Members(_)
            | RequestOp::Nodes
            | RequestOp::Init(_)
            | RequestOp::ReplyPart { .. }
            | RequestOp::WritePart(_)
            | RequestOp::Watch { .. }
            | RequestOp::Unwatch { .. } => None,
        }
    }
}

/// Counters by name. Names are string constants, so comparing pointers finds most of them. Equal constants may have
/// several addresses, which are found by comparing text. Frequent names move to the front.
#[derive(Debug, Default)]
struct Counters(Vec<(&'static str, u64)>);

impl Counters {
    #[inline]
    fn count(&mut self, name: &'static str) {
        match self.0.first_mut() {
            Some((known, count)) if std::ptr::eq(*known, name) => *count += 1,
            _ => self.count_other(name),
        }
    }

    #[inline(never)]
    fn count_other(&mut self, name: &'static str) {
        let same_place = self.0.iter().position(|(known, _)| std::ptr::eq(*known, name));
        let place = same_place.or_else(|| self.0.iter().position(|(known, _)| *known == name));
        match place {
            Some(place) => {
                self.0[place].1 += 1;
                if place > 0 && self.0[place].1 > self.0[place - 1].1 {
                    self.0.swap(place, place - 1);
                }
            }
            None => self.0.push((name, 1)),
        }
    }

    fn get(&self, name: &str) -> u64 {
        let found = self.0.iter().find(|(known, _)| *known == name);
        found.map_or(0, |(_, count)| *count)
    }

    fn sum(&self) -> u64 {
        self.0.iter().map(|(_, count)| count).sum()
    }

    /// All counters, sorted by name.
    fn rows(&self) -> Rows {
        let mut sorted = table::rows(self.0.iter().copied());
        sorted.sort_unstable();
        sorted
    }
}

/// Values at the time of reading, as opposed to counters.
#[derive(Clone, Copy, Debug, Default)]
pub struct Gauges {
    /// Client connections after their handshake.
    pub clients: usize,
    /// Connections that have not sent HELLO yet.
    pub fresh: usize,
    /// Connections to and from peers.
    pub peers: usize,
    /// Connections of the debug port.
    pub debug: usize,
    /// Connections that speak HTTP, apart from the API.
    pub http: usize,
    /// Connections of the HTTP API.
    pub api: usize,
    /// Connections of Redis clients.
    pub redis: usize,
    /// What these clients have done.
    pub redis_counts: Counts,
    /// Connections of all kinds that use TLS.
    pub tls: usize,
    /// Bytes of incomplete frames on all connections.
    pub input_bytes: usize,
    /// Unsent bytes on all connections.
    pub output_bytes: usize,
    /// Clients that are not read because of `--buffer-bytes`.
    pub stalled: usize,
    /// Client requests without a reply yet.
    pub in_flight: usize,
    /// Number of digests of peers that were compared with this node's own, and of those that differed.
    pub digests: (u64, u64),
    /// Whether this node's state differs from that of a peer or a quorum, so that it serves no client.
    pub diverged: bool,
    /// Whether this node votes.
    pub votes: bool,
    /// Generation of this node's incarnation.
    pub generation: u32,
    /// Complete passes of the scrub.
    pub scrub_passes: u64,
    /// Damage found since the start.
    pub damage_found: u64,
    /// Damage repaired since the start.
    pub damage_repaired: u64,
    /// Number of unrepaired damages.
    pub damage: usize,
    /// Reads served under a lease.
    pub lease_reads: u64,
    /// Read-index requests, sent and answered.
    pub positions: ReadIndexCounts,
    /// The version of the protocol in force.
    pub protocol_version: u16,
    /// Clients of version 2 whose last writes are remembered.
    pub client_records: usize,
    /// Keys that expire.
    pub expiring_keys: usize,
    /// Number of leases.
    pub leases: usize,
    /// Keys that expired since the start.
    pub expired_keys: u64,
    /// The beginning of the SHA-256 of the users file; 0: there is none. Equal on all nodes with the same file.
    pub users_file: u64,
}

impl Metrics {
    /// Counts a received frame.
    pub fn frame_in(&mut self, name: &'static str) {
        self.frames_in.count(name);
    }

    /// Counts a frame that was queued for sending.
    pub fn frame_out(&mut self, name: &'static str) {
        self.frames_out.count(name);
    }

    /// Counts a discarded frame to a peer: there was no connection, its queue was full, or a fault dropped it.
    pub fn frame_dropped(&mut self, name: &'static str) {
        self.frames_dropped.count(name);
    }

    /// Counts a connection that was refused or closed with `code`.
    pub fn error(&mut self, code: ErrorCode) {
        *self.errors.entry(code).or_default() += 1;
    }

    /// The number of connections that were refused or closed with `code`.
    pub fn errors(&self, code: ErrorCode) -> u64 {
        self.errors.get(&code).copied().unwrap_or(0)
    }

    /// Counts a reply to a client.
    pub fn reply(&mut self, reply: &Reply) {
        self.outcomes.count(outcome_name(reply));
    }

    /// Counts the time until the reply to a client's request.
    pub fn answered(&mut self, arrival: Arrival, now: Time) {
        let took = now.since(arrival.at);
        match arrival.kind {
            Some(RequestKind::Read) => self.reads.record(took),
            Some(RequestKind::Write) => self.writes.record(took),
            None => {}
        }
    }

    /// Counts an append with its sync.
    pub fn synced(&mut self, records: usize, took: Duration) {
        self.syncs.record(took);
        self.records += records as u64;
        self.sync_longest = self.sync_longest.max(took);
    }

    /// Counts a slice of a snapshot.
    pub fn sliced(&mut self, took: Duration) {
        self.slices += 1;
        self.slice_time += took;
        self.slice_longest = self.slice_longest.max(took);
    }

    /// All counters and gauges of the debug port as name and value, in a fixed order.
    pub fn list(&self, now: &Gauges) -> Vec<(String, u64)> {
        let mut list = Vec::new();
        for metric in METRICS {
            match *metric {
                Metric::Both(name, _, read, _) | Metric::DebugPort(name, read) => {
                    list.push((name.into(), read(self, now)));
                }
                Metric::Group(group, _, _, read, _) | Metric::DebugGroup(group, read) => {
                    let counted = read(self, now).into_iter().filter(|(_, count)| *count > 0);
                    list.extend(counted.map(|(of, count)| (format!("{group}_{}", of.to_ascii_lowercase()), count)));
                }
                _ => {}
            }
        }
        list
    }
}

/// `done`, or the code of the outcome.
pub(crate) fn outcome_name(reply: &Reply) -> &'static str {
    match &reply.outcome {
        Outcome::Done(_) => "done",
        Outcome::NotDone { code, .. } | Outcome::Unknown { code } => code.name(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use synod_proto::wire::Code;

    #[test]
    fn counters_are_listed_by_name() {
        let mut metrics = Metrics::default();
        metrics.frame_in("HEARTBEAT");
        metrics.frame_in("HEARTBEAT");
        metrics.error(ErrorCode::BadChecksum);
        metrics.synced(3, Duration::from_micros(40));
        metrics.synced(1, Duration::from_micros(10));
        metrics.reply(&Reply { outcome: Outcome::Unknown { code: Code::LeaderLost }, leader: None });
        let list = metrics.list(&Gauges::default());
        let value = |name: &str| list.iter().find(|(n, _)| n == name).map(|(_, value)| *value);
        assert_eq!(value("frames_in_heartbeat"), Some(2));
        assert_eq!(value("errors_bad_checksum"), Some(1));
        assert_eq!(value("sync_us"), Some(50));
        assert_eq!(value("sync_us_longest"), Some(40));
        assert_eq!(value("requests_leader_lost"), Some(1));
    }
}
