//! Sending this node's PROGRESS report, and passing those of its peers to the parts that they concern.
//!
//! Not here: the reports that are kept (`reports`).

use super::io::Directive;
use super::machine::Machine;
use std::time::Duration;
use synod_paxos::time::Time;
use synod_paxos::{Health, NodeId};
use synod_proto::wire::Progress;
use synod_proto::wire::hello::{FEATURE_FREE_MEMORY, FEATURE_PROGRESS};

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
        self.reports.note_chosen(now, self.replica.learner().chosen_upto(), self.settings.election_timeout);
        self.reports.insert(now, from, progress, self.report_age_max());
        self.note_reply_room();
    }

    /// Reports to all peers that read reports, and schedules the next report.
    pub(super) fn send_progress(&mut self, now: Time, directives: &mut Vec<Directive>) {
        let identity = &self.identity;
        let connected = identity.links.connected().iter().copied();
        let readers = connected.filter(|peer| identity.both_know(*peer, FEATURE_PROGRESS));
        let readers: Vec<NodeId> = readers.collect();
        self.reports.set_deadline((!readers.is_empty()).then(|| now + self.settings.progress_every));
        if identity.is_silent() {
            return;
        }
        let progress = self.own_progress(now);
        let measured = self.reports.measured_memory(self.settings.node);
        for to in readers {
            directives.push(Directive::SendProgress { to, progress: progress.clone() });
            let memory = measured.filter(|_| identity.both_know(to, FEATURE_FREE_MEMORY));
            directives.extend(memory.map(|(bytes, usage)| Directive::SendFreeMemory { to, bytes, usage }));
        }
    }

    pub(super) fn own_progress(&self, now: Time) -> Progress {
        let members = self.replica.membership();
        let connected = self.identity.links.connected().iter().copied();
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
