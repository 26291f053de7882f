//! Complaints about a leader that is sick but not dead. Only `liveness` depends on this. Invariants:
//! * `sick-leader-steps-aside`: A voter *complains* about a slow peer by omitting it from its PROGRESS report. One lasting
//!   complaint makes a leader hand over, as a *trial*. The followers decide, because a leader cannot tell busy from sick.
//!   It overrules them only while it gets megabytes chosen.
//! * `trials-are-rare`: The critic may be the sick node, or any leader may be as busy. So a node announces its trial by listing
//!   itself in its reports, and the others wait for minutes before they make one.
//!
//! Not here: which peers are slow (`peer_delays`), and the hand-over with its backoff (`leadership`).

use super::io::Settings;
use super::peer_delays::PeerDelays;
use super::reports::Reports;
use std::time::Duration;
use synod_paxos::time::Time;
use synod_paxos::{NodeId, Replica, Role};

/// A leader that gets this many bytes chosen in a second is busy, not sick: PINGs wait behind its entries, and would do so at
/// any successor.
const BUSY_BYTES_PER_SECOND: f64 = 4e6;

#[derive(Debug)]
pub(super) struct Complaints {
    /// How long a leader bears complaints, 1.8 s by default. An ordinary failover ends sooner.
    patience: Duration,
    series: Option<Series>,
    /// The last other node that has announced a trial. Its illness need not show while it follows a sick leader.
    pub(super) deposed: Option<NodeId>,
}

/// Complaints about this leader, with gaps of less than half the patience. The times are those of the service clock.
#[derive(Clone, Copy, Debug)]
struct Series {
    first: Time,
    last: Time,
    /// The bytes that this node had applied at `first`.
    applied_bytes: u64,
}

/// The other voters as this node sees them now.
pub(super) struct Voters<'a> {
    pub(super) now: Time,
    pub(super) settings: &'a Settings,
    pub(super) replica: &'a Replica,
    pub(super) reports: &'a Reports,
    pub(super) delays: &'a PeerDelays,
}

impl Complaints {
    pub(super) fn new(settings: &Settings) -> Complaints {
        Complaints { patience: 6 * settings.delay_scale(), series: None, deposed: None }
    }

    pub(super) fn disable(&mut self) {
        self.patience = Duration::MAX;
    }

    /// A part of a large write has reached this leader. PINGs have waited behind it, but a trial would waste the upload.
    pub(super) fn excuse(&mut self) {
        self.series = None;
    }

    /// Called at each report of this node. If it leads and should hand over, returns the successor and the reason.
    pub(super) fn review(
        &mut self,
        service_now: Time,
        applied_bytes: u64,
        voters: &Voters<'_>,
    ) -> Option<(NodeId, String)> {
        if !matches!(voters.replica.role(), Role::Leader(_)) {
            self.series = None;
            return None;
        }
        let critics = Vec::from_iter(voters.alive().filter(|node| voters.complains(*node)));
        if critics.is_empty() {
            self.series.take_if(|series| service_now.since(series.last) >= self.patience / 2);
            return None;
        }
        let busy_bytes = (BUSY_BYTES_PER_SECOND * self.patience.as_secs_f64()) as u64;
        self.series.take_if(|series| applied_bytes - series.applied_bytes >= busy_bytes);
        let series = self.series.get_or_insert(Series { first: service_now, last: service_now, applied_bytes });
        series.last = service_now;
        if service_now.since(series.first) < self.patience {
            return None;
        }
        let to = voters.successor(&critics, self.deposed, self.patience)?;
        let critics = Vec::from_iter(critics.iter().map(NodeId::to_string)).join(" and ");
        let delays = voters.delays.describe();
        let why = format!("it answers {critics} late: check its network and CPU; delays measured here: {delays}");
        Some((to, why))
    }
}

impl Voters<'_> {
    fn alive(&self) -> impl Iterator<Item = NodeId> {
        let others = self.replica.membership().voters().iter().copied().filter(|node| *node != self.settings.node);
        others.filter(|node| self.sends_reports(*node) || self.answers_heartbeats(*node))
    }

    fn sends_reports(&self, node: NodeId) -> bool {
        self.reports.recent(node, self.now, self.reports.age_max).is_some()
    }

    fn answers_heartbeats(&self, node: NodeId) -> bool {
        let mut followers = self.replica.peer_progress().into_iter();
        followers.any(|(follower, last)| follower == node && self.now.since(last.heard_at) < self.reports.age_max)
    }

    /// Whether the last report of `node` lists `other` as connected, and not slow.
    fn lists(&self, node: NodeId, other: NodeId) -> bool {
        node != other && self.reports.of(node).is_some_and(|report| report.connected.contains(&other))
    }

    /// If a voter answers heartbeats while its own connection is silent, its complaint cannot arrive.
    fn complains(&self, node: NodeId) -> bool {
        !self.sends_reports(node) || !self.lists(node, self.settings.node)
    }

    /// A voter that would serve a critic better, and has been prompt for `span`. A lone critic is never chosen. A critic
    /// that is slow for the other voters too is itself the sick node, and so finds no successor.
    fn successor(&self, critics: &[NodeId], deposed: Option<NodeId>, span: Duration) -> Option<NodeId> {
        let successors = self.alive().filter(|&to| {
            let supporters = 1 + self.alive().filter(|other| self.lists(*other, to)).count();
            critics.iter().any(|critic| self.lists(to, *critic) && self.lists(*critic, to))
                && supporters >= self.replica.membership().quorum()
                && self.answers_heartbeats(to)
                && self.has_sound_log(to)
                && self.delays.is_prompt_for(self.now, to, span)
        });
        successors.min_by_key(|to| (deposed == Some(*to), !self.sends_reports(*to), critics.contains(to)))
    }

    /// Whether `node` keeps up, and would not hand the leadership back because of its disk.
    fn has_sound_log(&self, node: NodeId) -> bool {
        let Some(report) = self.reports.of(node) else { return false };
        let reserve = self.settings.disk_reserve;
        self.reports.keeps_up_since(node).is_some()
            && (report.free_bytes >= reserve || self.replica.free_bytes() < reserve)
            && Duration::from_micros(report.sync_median_us.into()) <= self.settings.heartbeat
    }
}
