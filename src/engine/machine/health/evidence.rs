//! One record of the health of each member, as this node sees it.
//!
//! Not here: what follows from it for a change of members (`members`) or for a hand-over (`leadership`).

use super::peer_delays::{MEMORY, PeerDelays};
use super::reports::Reports;
use crate::machine::admission::quota::QuotaView;
use crate::machine::identity::Identity;
use crate::machine::io::Settings;
use std::time::Duration;
use synod_paxos::replica::PeerProgress;
use synod_paxos::time::Time;
use synod_paxos::{NodeId, Replica, Slot};
use synod_proto::wire::Progress;

/// What this node knows about the members now.
#[derive(Debug)]
pub(in crate::machine) struct Evidence<'a> {
    pub(in crate::machine) now: Time,
    pub(in crate::machine) settings: &'a Settings,
    pub(in crate::machine) identity: &'a Identity,
    pub(in crate::machine) replica: &'a Replica,
    pub(in crate::machine) reports: &'a Reports,
    pub(in crate::machine) delays: &'a PeerDelays,
    /// The report of this node, and when it started.
    pub(in crate::machine) own: Progress,
    pub(in crate::machine) started: Time,
    pub(in crate::machine) quota: QuotaView,
    /// The free disk space below which this node takes no new data.
    pub(in crate::machine) reserve_bytes: u64,
}

/// The health of a voter, of a learner or of this node.
#[derive(Debug)]
pub(in crate::machine) struct Health<'a> {
    pub(in crate::machine) is_connected: bool,
    /// The last report of the member, and whether it is recent.
    pub(in crate::machine) report: Option<&'a Progress>,
    pub(in crate::machine) has_reported_recently: bool,
    /// The time since the member has answered a heartbeat of this node; `None`: it has answered none.
    pub(in crate::machine) silence: Option<Duration>,
    /// The end of the prefix that the member knew as chosen in that answer.
    pub(in crate::machine) chosen_upto: Slot,
    /// `None`: the member does not keep up with the log.
    pub(in crate::machine) keeps_up_since: Option<Time>,
    /// The free space on its disk; `None`: unknown.
    pub(in crate::machine) free_bytes: Option<u64>,
    /// The data exceeds the quota of the member.
    pub(in crate::machine) lacks_memory: bool,
    /// The syncs of the member take longer than a heartbeat.
    pub(in crate::machine) has_slow_disk: bool,
    /// Whether the member answers this node later than the others do, and whether it has in the last seconds.
    pub(in crate::machine) is_slow: bool,
    pub(in crate::machine) was_slow: bool,
    /// The shortest round trip to the member; `None`: not measured on the current connection.
    pub(in crate::machine) distance: Option<Duration>,
}

impl Evidence<'_> {
    pub(in crate::machine) fn health(&self, node: NodeId) -> Health<'_> {
        let Evidence { now, settings, reports, delays, .. } = *self;
        let is_own = node == settings.node;
        let report = if is_own { Some(&self.own) } else { reports.of(node) };
        let answers = self.replica.peer_progress();
        let answer = answers.iter().find_map(|(peer, answer)| (*peer == node).then_some(answer));
        let needed_bytes = self.quota.usage.min(self.quota.lowest.0.bytes);

        Health {
            is_connected: is_own || self.identity.links.connected().contains(&node),
            report,
            has_reported_recently: is_own || reports.recent(node, now, reports.age_max).is_some(),
            silence: answer.and_then(|answer| heard_at(answer, &answers)).map(|at| now.since(at)),
            chosen_upto: answer.map_or(Slot(0), |answer| answer.chosen_upto),
            keeps_up_since: if is_own { Some(self.started) } else { reports.keeps_up_since(node) },
            // Learners answer no heartbeats, and the oldest builds send no reports.
            free_bytes: answer.map(|answer| answer.free_bytes).or(report.map(|report| report.free_bytes)),
            lacks_memory: report.is_some_and(|report| report.quota.bytes < needed_bytes),
            has_slow_disk: report
                .is_some_and(|report| u128::from(report.sync_median_us) > settings.heartbeat.as_micros()),
            is_slow: delays.is_doubtful(node),
            was_slow: !delays.is_prompt_for(now, node, MEMORY),
            distance: delays.distance(node),
        }
    }
}

/// When `answer` counts as received: not before another voter's answer to the same or an earlier heartbeat. Otherwise a leader
/// that has stood still would take a near voter for silent, because afterwards it reads only a distant one's answer.
fn heard_at(answer: &PeerProgress, answers: &[(NodeId, PeerProgress)]) -> Option<Time> {
    answers.iter().filter(|(_, other)| other.round <= answer.round).map(|(_, other)| other.heard_at).max()
}

impl<'a> Health<'a> {
    /// The report, if it is recent and the member is still connected.
    pub(super) fn current_report(&self) -> Option<&'a Progress> {
        if self.is_connected && self.has_reported_recently { self.report } else { None }
    }
}
