//! PROGRESS reports: sending this node's, and keeping the last one of each peer, with the free memory of each member.
//!
//! A report is replaced only by the next one, so that of an absent voter stays until this process ends. Only a lowered
//! quota lapses.
//!
//! Not here: what follows from the reports (`capacity`, `views`, `members`).

use crate::limits::DIAL_BACKOFF_MAX;
use crate::machine::consensus::Consensus;
use crate::machine::identity::{Identity, Weakness};
use crate::machine::io::{Directive, Settings};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;
use synod_paxos::time::Time;
use synod_paxos::{Membership, NodeId, Replica, Slot};
use synod_proto::wire::hello::FEATURE_PROGRESS;
use synod_proto::wire::{Progress, QuotaLimit, version_8};

/// A lowered quota lapses after this time without a report. Its node has probably ended, and will start with a compact
/// heap. Until then it could not raise the quota again, however much is deleted.
const LOWERED_QUOTA_LASTS: Duration = Duration::from_secs(10);

/// What this node has heard, and what it needs for its own next report.
#[derive(Debug)]
pub(in crate::machine) struct Reports {
    /// See [`Settings`].
    node: NodeId,
    sends_reports: bool,
    progress_every: Duration,
    election_timeout: Duration,
    /// How long a report counts as recent.
    pub(in crate::machine) age_max: Duration,
    /// At most one for each member.
    last: BTreeMap<NodeId, Report>,
    /// The free memory of each member that measures it, and that member's usage at the time; bytes.
    free_memory: BTreeMap<NodeId, (u64, u64)>,
    /// The members whose security a dial has found too weak, and when.
    weaknesses: BTreeMap<NodeId, (Time, Weakness)>,
    /// The end of the chosen prefix at recent times, oldest first. One is kept that is older than an election timeout.
    chosen: VecDeque<(Time, Slot)>,
    /// When the next report is due; `None` while no peer is connected, and there is no learner.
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
    pub(in crate::machine) fn new(settings: &Settings) -> Reports {
        Reports {
            node: settings.node,
            sends_reports: settings.features & FEATURE_PROGRESS != 0,
            progress_every: settings.progress_every,
            election_timeout: settings.election_timeout,
            age_max: settings.election_timeout.max(3 * settings.progress_every),
            last: BTreeMap::new(),
            free_memory: BTreeMap::new(),
            weaknesses: BTreeMap::new(),
            chosen: VecDeque::new(),
            due: None,
        }
    }

    /// Reports to all connected peers, and schedules the next report.
    pub(in crate::machine) fn send(
        &mut self,
        now: Time,
        progress: &Progress,
        identity: &Identity,
        directives: &mut Vec<Directive>,
    ) {
        let readers = if self.sends_reports { identity.links.connected() } else { &BTreeSet::new() };
        // Reports stay scheduled while there are learners, even if no peer is connected. A leader advances a change of
        // members whenever it reports, and a sole voter must still remove a leaving member that has died.
        let has_learners = progress.config.as_ref().is_some_and(|config| !config.learners.is_empty());
        self.due = (has_learners || !readers.is_empty()).then(|| now + self.progress_every);
        // This node has lost its state, and may send nothing until the record of that loss is durable.
        if identity.is_silent() {
            return;
        }

        let measured = self.measured_memory(self.node);
        // Until this node has recovered, its peers keep the mark that has shown the loss. A salvage needs it.
        let log_mark = if progress.is_recovering { None } else { identity.log_mark() };
        for &to in readers {
            let mut progress = Progress { log_mark, ..progress.clone() };
            if identity.speaks_version_8_with(to) {
                progress = version_8::write_progress(&progress, self.node);
            }
            directives.push(Directive::SendProgress { to, progress });
            if let Some((bytes, usage)) = measured {
                directives.push(Directive::SendFreeMemory { to, bytes, usage });
            }
        }
    }

    /// Takes the report of a peer, and passes on what concerns the replica. A report of a non-member is ignored.
    pub(in crate::machine) fn on_progress(
        &mut self,
        now: Time,
        from: NodeId,
        progress: Progress,
        consensus: &mut Consensus,
    ) {
        let replica = &mut consensus.replica;
        let members = replica.membership();
        if !members.is_member(from) {
            return;
        }

        // A learner answers no heartbeats, so its clock comes with its report.
        if !members.contains(from) {
            replica.note_clock_of(from, progress.clock_ms);
        }
        // Like a stalled node, one that announces a trial must not become the next leader (`trials-are-rare`).
        replica.note_stalled(from, progress.is_stalled || progress.announces_trial);
        self.note_chosen(now, replica.learner().chosen_upto());

        self.insert(now, from, progress);
    }

    /// Whether a quorum has `bytes` free on disk, by the last reports. A peer that has not reported is no reason to
    /// refuse writes.
    pub(in crate::machine) fn has_room_at_quorum(&self, bytes: u64, replica: &Replica) -> bool {
        let has_room = |node: &&NodeId| {
            if **node == self.node {
                replica.free_bytes() >= bytes
            } else {
                self.of(**node).is_none_or(|report| report.free_bytes >= bytes)
            }
        };
        let membership = replica.membership();
        let with_room = membership.voters().iter().filter(has_room).count();
        membership.suffice(with_room)
    }

    /// The last report of a peer.
    pub(in crate::machine) fn of(&self, peer: NodeId) -> Option<&Progress> {
        self.last.get(&peer).map(|report| &report.progress)
    }

    /// The same, unless it is older than `age_max`.
    pub(in crate::machine) fn recent(&self, peer: NodeId, now: Time, age_max: Duration) -> Option<&Progress> {
        let report = self.last.get(&peer)?;
        (now.since(report.at) < age_max).then_some(&report.progress)
    }

    /// Since when all reports of a peer show it healthy, with everything applied that was chosen an election timeout
    /// before.
    pub(in crate::machine) fn keeps_up_since(&self, peer: NodeId) -> Option<Time> {
        self.last.get(&peer)?.keeps_up_since
    }

    pub(in crate::machine) fn note_free_memory(&mut self, member: NodeId, bytes: u64, usage: u64) {
        self.free_memory.insert(member, (bytes, usage));
    }

    /// The free memory and the usage of a member at its last measurement.
    pub(super) fn measured_memory(&self, member: NodeId) -> Option<(u64, u64)> {
        self.free_memory.get(&member).copied()
    }

    /// The free memory of a member at this `usage`. Data that it did not have yet will take memory there too.
    pub(in crate::machine) fn free_memory(&self, member: NodeId, usage: u64) -> Option<u64> {
        let (bytes, usage_then) = self.measured_memory(member)?;
        Some(bytes.saturating_sub(usage.saturating_sub(usage_then)))
    }

    /// Keeps the reason why a member is not connected, for `synod members`.
    pub(in crate::machine) fn on_weakness(
        &mut self,
        now: Time,
        peer: NodeId,
        weakness: Weakness,
        members: &Membership,
    ) {
        if members.is_member(peer) {
            self.weaknesses.insert(peer, (now, weakness));
        }
    }

    /// The security that a peer lacks, if a recent dial has found it lacking.
    pub(in crate::machine) fn weakness(&self, peer: NodeId, now: Time) -> Option<Weakness> {
        let (at, weakness) = *self.weaknesses.get(&peer)?;
        (now.since(at) < 2 * DIAL_BACKOFF_MAX).then_some(weakness)
    }

    /// The peer no longer counts as keeping up: by the next connection it may have restarted, or lost its disk.
    pub(in crate::machine) fn on_link_down(&mut self, peer: NodeId) {
        if let Some(report) = self.last.get_mut(&peer) {
            report.keeps_up_since = None;
        }
    }

    /// See [`LOWERED_QUOTA_LASTS`].
    pub(in crate::machine) fn forget_lowered_quotas(&mut self, now: Time) {
        for report in self.last.values_mut() {
            if now.since(report.at) >= LOWERED_QUOTA_LASTS {
                report.progress.quota = QuotaLimit::configured(report.configured_quota_bytes);
            }
        }
    }

    /// Drops the reports of nodes that are no longer members.
    pub(in crate::machine) fn keep_only(&mut self, is_member: impl Fn(NodeId) -> bool) {
        self.last.retain(|node, _| is_member(*node));
        self.free_memory.retain(|node, _| is_member(*node));
        self.weaknesses.retain(|node, _| is_member(*node));
    }

    /// Records the end of the chosen prefix, against which [`Reports::insert`] measures whether a peer keeps up.
    fn note_chosen(&mut self, now: Time, upto: Slot) {
        while self.chosen.get(1).is_some_and(|(at, _)| now.since(*at) >= self.election_timeout) {
            self.chosen.pop_front();
        }
        if self.chosen.back().is_none_or(|(_, last)| *last < upto) {
            self.chosen.push_back((now, upto));
        }
    }

    pub(in crate::machine) fn deadline(&self) -> Option<Time> {
        self.due
    }

    /// Replaces the report of a peer. If the previous one is older than `age_max`, the peer has not kept up in between.
    fn insert(&mut self, now: Time, from: NodeId, progress: Progress) {
        let is_healthy =
            !progress.is_recovering && !progress.is_diverged && !progress.is_stopping && !progress.is_stalled;
        let keeps_up = is_healthy && self.chosen.front().is_some_and(|(_, upto)| progress.applied >= *upto);
        let before = self.recent(from, now, self.age_max);
        let since = before.and(self.keeps_up_since(from)).unwrap_or(now);

        // A lowered quota hides the configured one, so that is carried over from the previous report.
        let configured_quota_bytes = if progress.quota.is_lowered {
            (self.last.get(&from)).map_or(u64::MAX, |report| report.configured_quota_bytes)
        } else {
            progress.quota.bytes
        };

        let report = Report { configured_quota_bytes, progress, at: now, keeps_up_since: keeps_up.then_some(since) };
        self.last.insert(from, report);
        self.weaknesses.remove(&from);
    }
}

/// The report of this node. `is_stopping`: whether a clean stop has begun.
pub(in crate::machine) fn own_progress(
    now: Time,
    consensus: &Consensus,
    applied: Slot,
    quota: QuotaLimit,
    sync_median: Duration,
    is_stopping: bool,
) -> Progress {
    let members = consensus.replica.membership();
    let connected = consensus.identity.links.connected().iter().copied();
    Progress {
        applied,
        free_bytes: consensus.replica.free_bytes(),
        is_recovering: consensus.identity.lost_state().is_some()
            || (members.contains(consensus.node) && !consensus.replica.is_voting()),
        is_diverged: !consensus.is_sound(),
        is_stopping,
        is_stalled: consensus.replica.is_stalled(now),
        clock_ms: consensus.replica.clock_ms(now),
        quota,
        sync_median_us: u32::try_from(sync_median.as_micros()).unwrap_or(u32::MAX),
        connected: connected.filter(|node| members.is_member(*node)).collect(),
        config: consensus.identity.announcement(),
        ..Progress::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::testing::Parts;

    #[test]
    fn only_the_reports_of_members_count_and_only_for_a_while() {
        let mut parts = Parts::of(3);
        let mut reports = Reports::new(&parts.settings);
        let now = parts.now;
        let progress =
            own_progress(now, &parts.consensus, Slot(7), QuotaLimit::configured(u64::MAX), Duration::ZERO, false);
        for (node, is_member) in [(NodeId(2), true), (NodeId(9), false)] {
            reports.on_progress(now, node, progress.clone(), &mut parts.consensus);
            assert_eq!(reports.of(node).is_some(), is_member);
            assert_eq!(reports.of(node).map(|report| report.applied), is_member.then_some(Slot(7)));
        }
        assert!(reports.recent(NodeId(2), now + reports.age_max, reports.age_max).is_none());
    }

    #[test]
    fn a_peer_that_has_not_reported_is_taken_to_have_room() {
        let mut parts = Parts::of(3);
        let mut reports = Reports::new(&parts.settings);
        let full = Progress {
            free_bytes: 0,
            ..own_progress(parts.now, &parts.consensus, Slot(0), QuotaLimit::default(), Duration::ZERO, false)
        };
        parts.consensus.replica.set_free_bytes(100);
        for (node, has_room) in [(2, true), (3, false)] {
            reports.on_progress(parts.now, NodeId(node), full.clone(), &mut parts.consensus);
            assert_eq!(reports.has_room_at_quorum(100, &parts.consensus.replica), has_room);
        }
    }
}
