//! The PROGRESS reports of this node and of its peers.
//!
//! A report is replaced only by the next one, so that of an absent voter stays until this process ends. Only a lowered
//! quota lapses.
//!
//! Not here: what follows from the reports (`quota`, `views`, `members`).

use super::identity::Weakness;
use super::io::Effect;
use super::machine::Machine;
use super::memory::is_quota_lowered;
use crate::limits::DIAL_BACKOFF_MAX;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use synod_paxos::time::Time;
use synod_paxos::{Health, NodeId, Slot};
use synod_proto::wire::Progress;
use synod_proto::wire::hello::FEATURE_PROGRESS;

/// A lowered quota lapses after this time without a report. Its node has probably ended, and will start with a compact
/// heap. Until then it could not raise the quota again, however much is deleted.
const LOWERED_QUOTA_LASTS: Duration = Duration::from_secs(10);

/// What this node has heard, and what it needs for its own next report.
#[derive(Debug, Default)]
pub(super) struct Reports {
    /// At most one for each member.
    last: BTreeMap<NodeId, Report>,
    /// The members whose security a dial has found too weak, and when.
    weaknesses: BTreeMap<NodeId, (Time, Weakness)>,
    /// The end of the chosen prefix at recent times, oldest first. One is kept that is older than an election timeout.
    chosen: VecDeque<(Time, Slot)>,
    /// When the next report is due; `None` while no connected peer reads reports.
    due: Option<Time>,
}

#[derive(Debug)]
struct Report {
    progress: Progress,
    at: Time,
    /// The last reported quota that was not lowered; `u64::MAX`: none.
    configured_quota_bytes: u64,
    /// Since when the peer is connected, healthy and keeps up with the log; `None`: it does not.
    keeps_up_since: Option<Time>,
}

impl Reports {
    /// The last report of a peer.
    pub(super) fn of(&self, peer: NodeId) -> Option<&Progress> {
        self.last.get(&peer).map(|report| &report.progress)
    }

    /// The same, unless it is older than `age_max`.
    pub(super) fn recent(&self, peer: NodeId, now: Time, age_max: Duration) -> Option<&Progress> {
        let report = self.last.get(&peer)?;
        (now.since(report.at) < age_max).then_some(&report.progress)
    }

    /// Since when all reports of a peer show it healthy, with everything applied that was chosen an election timeout
    /// before.
    pub(super) fn keeps_up_since(&self, peer: NodeId) -> Option<Time> {
        self.last.get(&peer)?.keeps_up_since
    }

    pub(super) fn on_weakness(&mut self, now: Time, peer: NodeId, weakness: Weakness) {
        self.weaknesses.insert(peer, (now, weakness));
    }

    /// What a peer lacks, as long as each dial finds that again.
    pub(super) fn weakness(&self, peer: NodeId, now: Time) -> Option<Weakness> {
        let (at, weakness) = *self.weaknesses.get(&peer)?;
        (now.since(at) < 2 * DIAL_BACKOFF_MAX).then_some(weakness)
    }

    /// The next process there may have restarted, or lost its disk.
    pub(super) fn on_link_down(&mut self, peer: NodeId) {
        if let Some(report) = self.last.get_mut(&peer) {
            report.keeps_up_since = None;
        }
    }

    /// See [`LOWERED_QUOTA_LASTS`].
    pub(super) fn forget_lowered_quotas(&mut self, now: Time) {
        for report in self.last.values_mut() {
            if now.since(report.at) >= LOWERED_QUOTA_LASTS {
                report.progress.quota_bytes = report.configured_quota_bytes;
            }
        }
    }

    /// Drops the reports of nodes that are no longer members.
    pub(super) fn keep_only(&mut self, is_member: impl Fn(NodeId) -> bool) {
        self.last.retain(|node, _| is_member(*node));
        self.weaknesses.retain(|node, _| is_member(*node));
    }

    fn note_chosen(&mut self, now: Time, upto: Slot, kept_for: Duration) {
        while self.chosen.get(1).is_some_and(|(at, _)| now.since(*at) >= kept_for) {
            self.chosen.pop_front();
        }
        if self.chosen.back().is_none_or(|(_, last)| *last < upto) {
            self.chosen.push_back((now, upto));
        }
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.due
    }
}

impl Machine {
    /// A sync of the log has taken this time.
    pub(crate) fn note_sync_time(&mut self, took: Duration) {
        self.sync_times.push(took);
    }

    /// How long a report counts as recent.
    pub(super) fn report_age_max(&self) -> Duration {
        self.settings.election_timeout.max(3 * self.settings.progress_every)
    }

    pub(super) fn on_progress(&mut self, now: Time, from: NodeId, progress: Progress) {
        if let Some(config) = &progress.config {
            self.on_announcement(now, from, config);
        }
        let members = self.replica.membership();
        if !members.is_member(from) {
            return;
        }
        if !members.contains(from) {
            self.replica.note_clock_of(from, progress.clock_ms);
        }
        self.replica.note_stalled(from, progress.is_stalled);
        let (chosen, timeout) = (self.replica.learner().chosen_upto(), self.settings.election_timeout);
        self.reports.note_chosen(now, chosen, timeout);
        let is_healthy =
            !progress.is_recovering && !progress.is_diverged && !progress.is_stopping && !progress.is_stalled;
        let keeps_up = is_healthy && self.reports.chosen.front().is_some_and(|(_, upto)| progress.applied >= *upto);
        let before = self.reports.recent(from, now, self.report_age_max());
        let since = before.and(self.reports.keeps_up_since(from)).unwrap_or(now);
        let configured_quota_bytes = match is_quota_lowered(progress.quota_bytes) {
            true => (self.reports.last.get(&from)).map_or(u64::MAX, |report| report.configured_quota_bytes),
            false => progress.quota_bytes,
        };
        let report = Report { configured_quota_bytes, progress, at: now, keeps_up_since: keeps_up.then_some(since) };
        self.reports.last.insert(from, report);
        self.reports.weaknesses.remove(&from);
        self.note_reply_room();
    }

    /// Reports to all peers that read reports, and schedules the next report.
    pub(super) fn send_progress(&mut self, now: Time, effects: &mut Vec<Effect>) {
        let identity = &self.identity;
        let connected = identity.connected().iter().copied();
        let readers = connected.filter(|peer| identity.both_know(*peer, FEATURE_PROGRESS));
        let readers: Vec<NodeId> = readers.collect();
        self.reports.due = (!readers.is_empty()).then(|| now + self.settings.progress_every);
        if identity.is_silent() {
            return;
        }
        let progress = self.own_progress(now);
        effects.extend(readers.into_iter().map(|to| Effect::SendProgress { to, progress: progress.clone() }));
    }

    pub(super) fn own_progress(&self, now: Time) -> Progress {
        let members = self.replica.membership();
        let connected = self.identity.connected().iter().copied();
        Progress {
            applied: self.state.applied(),
            free_bytes: self.replica.free_bytes(),
            is_recovering: self.identity.lost_state().is_some()
                || members.contains(self.settings.node) && !self.replica.votes(),
            is_diverged: self.replica.digests().health() != Health::Sound,
            is_stopping: self.shutdown.is_some(),
            is_stalled: self.replica.is_stalled(now),
            clock_ms: self.replica.clock_ms(now),
            quota_bytes: self.own_quota_bytes(),
            sync_median_us: u32::try_from(self.sync_times.median().as_micros()).unwrap_or(u32::MAX),
            connected: connected.filter(|node| members.is_member(*node)).collect(),
            config: self.identity.announcement(),
        }
    }

    /// Whether a quorum has `bytes` free on disk, by the last reports. A peer that has not reported is no reason to
    /// refuse writes.
    pub(super) fn is_room_reported(&self, bytes: u64) -> bool {
        let has_room = |node: &&NodeId| match **node == self.settings.node {
            true => self.replica.free_bytes() >= bytes,
            false => self.reports.of(**node).is_none_or(|report| report.free_bytes >= bytes),
        };
        let membership = self.replica.membership();
        let with_room = membership.voters().iter().filter(has_room).count();
        membership.suffice(with_room)
    }
}
