//! The PROGRESS reports of this node and of its peers.
//!
//! A report is replaced only by the next one, so that of an absent voter stays until this process ends.
//!
//! Not here: what follows from the reports (`quota`, `views`).

use super::io::Effect;
use super::machine::Machine;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use synod_paxos::time::{Boottime, Time};
use synod_paxos::{Health, NodeId};
use synod_proto::wire::Progress;
use synod_proto::wire::hello::FEATURE_PROGRESS;

/// Number of recent syncs whose median is reported.
const SYNCS_KEPT: usize = 31;

/// What this node has heard, and what it needs for its own next report.
#[derive(Debug, Default)]
pub(super) struct Reports {
    /// At most one for each member.
    last: BTreeMap<NodeId, Progress>,
    /// When the next report is due; `None` while no connected peer reads reports.
    due: Option<Time>,
    /// The reading at the start of this turn.
    clock: Boottime,
    syncs_us: VecDeque<u32>,
}

impl Reports {
    /// The last report of a peer.
    pub(super) fn of(&self, peer: NodeId) -> Option<&Progress> {
        self.last.get(&peer)
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.due
    }

    pub(super) fn on_turn(&mut self, clock: Boottime) {
        self.clock = clock;
    }

    fn sync_median_us(&self) -> u32 {
        let mut syncs = Vec::from(self.syncs_us.clone());
        syncs.sort_unstable();
        syncs.get(syncs.len() / 2).copied().unwrap_or(0)
    }
}

impl Machine {
    /// A sync of the log has taken this time.
    pub(crate) fn note_sync_time(&mut self, took: Duration) {
        let syncs = &mut self.reports.syncs_us;
        if syncs.len() == SYNCS_KEPT {
            syncs.pop_front();
        }
        syncs.push_back(u32::try_from(took.as_micros()).unwrap_or(u32::MAX));
    }

    pub(super) fn on_progress(&mut self, from: NodeId, progress: Progress) {
        if self.replica.membership().contains(from) {
            self.reports.last.insert(from, progress);
        }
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
        let progress = self.own_progress();
        effects.extend(readers.into_iter().map(|to| Effect::SendProgress {
            to,
            progress: progress.clone(),
        }));
    }

    fn own_progress(&self) -> Progress {
        Progress {
            applied: self.state.applied(),
            free_bytes: self.replica.free_bytes(),
            is_recovering: self.identity.lost_state().is_some() || self.replica.recovery().is_some(),
            is_diverged: self.replica.digests().health() != Health::Sound,
            is_stopping: self.shutdown.is_some(),
            clock_ms: self.reports.clock.0 / 1_000_000,
            quota_bytes: self.settings.quota.bytes,
            sync_median_us: self.reports.sync_median_us(),
            connected: self.identity.connected().iter().copied().collect(),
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
        membership.suffice(self.replica.first_open(), with_room)
    }
}
