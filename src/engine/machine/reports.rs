//! The last PROGRESS report of each peer, the free memory of each member, and when this node's next report is due.
//!
//! A report is replaced only by the next one, so that of an absent voter stays until this process ends. Only a lowered
//! quota lapses.
//!
//! Not here: what follows from the reports (`capacity`, `views`, `members`).

use super::identity::Weakness;
use crate::limits::DIAL_BACKOFF_MAX;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use synod_paxos::time::Time;
use synod_paxos::{NodeId, Slot};
use synod_proto::wire::Progress;

/// A lowered quota lapses after this time without a report. Its node has probably ended, and will start with a compact
/// heap. Until then it could not raise the quota again, however much is deleted.
const LOWERED_QUOTA_LASTS: Duration = Duration::from_secs(10);

/// What this node has heard, and what it needs for its own next report.
#[derive(Debug, Default)]
pub(super) struct Reports {
    /// At most one for each member.
    last: BTreeMap<NodeId, Report>,
    /// The free memory of each member that measures it, and that member's usage at the time; bytes.
    free_memory: BTreeMap<NodeId, (u64, u64)>,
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

    pub(super) fn note_free_memory(&mut self, member: NodeId, bytes: u64, usage: u64) {
        self.free_memory.insert(member, (bytes, usage));
    }

    /// The free memory and the usage of a member at its last measurement.
    pub(super) fn measured_memory(&self, member: NodeId) -> Option<(u64, u64)> {
        self.free_memory.get(&member).copied()
    }

    /// The free memory of a member at this `usage`. Data that it did not have yet will take memory there too.
    pub(super) fn free_memory(&self, member: NodeId, usage: u64) -> Option<u64> {
        let (bytes, usage_then) = self.measured_memory(member)?;
        Some(bytes.saturating_sub(usage.saturating_sub(usage_then)))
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
        self.free_memory.retain(|node, _| is_member(*node));
        self.weaknesses.retain(|node, _| is_member(*node));
    }

    /// Records the end of the chosen prefix, against which [`Reports::insert`] measures whether a peer keeps up.
    pub(super) fn note_chosen(&mut self, now: Time, upto: Slot, kept_for: Duration) {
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

    /// Replaces the report of a peer. If the previous one is older than `age_max`, the peer has not kept up in between.
    pub(super) fn insert(&mut self, now: Time, from: NodeId, progress: Progress, age_max: Duration) {
        let is_healthy =
            !progress.is_recovering && !progress.is_diverged && !progress.is_stopping && !progress.is_stalled;
        let keeps_up = is_healthy && self.chosen.front().is_some_and(|(_, upto)| progress.applied >= *upto);
        let before = self.recent(from, now, age_max);
        let since = before.and(self.keeps_up_since(from)).unwrap_or(now);
        let configured_quota_bytes = match progress.quota().is_lowered() {
            true => (self.last.get(&from)).map_or(u64::MAX, |report| report.configured_quota_bytes),
            false => progress.quota_bytes,
        };
        let report = Report { configured_quota_bytes, progress, at: now, keeps_up_since: keeps_up.then_some(since) };
        self.last.insert(from, report);
        self.weaknesses.remove(&from);
    }

    pub(super) fn set_deadline(&mut self, due: Option<Time>) {
        self.due = due;
    }
}
