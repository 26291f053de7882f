//! Which quota counts at this node, given its memory and its peers' reports, and the room for replies that follows from it.
//!
//! Not here: the limits themselves (`quota`, `memory`, `reply_room`).

use super::memory::{Memory, unmarked};
use super::quota::{Quota, QuotaView};
use super::reply_room::ReplyRoom;
use crate::machine::io::{Directive, Note};
use crate::machine::machine::Machine;
use synod_paxos::NodeId;
use synod_proto::versions::Capability;

/// Beside the unused quota, a unit may take this fraction of the quota, so that a full store can be emptied in large steps.
/// The default quota and a lowered one both leave that much memory in reserve.
const QUOTA_PER_UNIT_RESERVE: u64 = 8;
/// A unit may always take this much memory, bytes.
const UNIT_MEMORY_MIN: u64 = 32 << 20;

impl Machine {
    /// The usage, and the quotas that this node knows of.
    pub fn quota(&self) -> QuotaView {
        let own = (self.own_quota_bytes(), self.settings.node);
        let voters = self.replica.membership().voters().iter();
        let reported = voters.filter_map(|node| Some((self.reports.of(*node)?.quota_bytes, *node)));
        QuotaView {
            usage: self.state.usage(),
            own: self.settings.quota.bytes,
            lowest: reported.fold(own, Ord::min),
            // Until then, a node with a new build refuses nothing that worked.
            is_enforced: self.state.has(Capability::SharedQuota),
        }
    }

    /// The quota by which this node refuses writes while it leads, in bytes, and the node whose quota it is.
    pub(in crate::machine) fn quota_limit(&self) -> (u64, NodeId) {
        let view = self.quota();
        match (view.is_enforced, self.settings.quota.is_explicit) {
            (true, _) => view.lowest,
            (false, true) => (unmarked(view.own), self.settings.node),
            (false, false) => (Quota::NONE.bytes, self.settings.node),
        }
    }

    /// `units-fit-memory`. Learners apply every chain too, so their quotas count here.
    pub(in crate::machine) fn update_unit_limits(&mut self) {
        let learners = self.replica.membership().learners().iter();
        let reported = learners.filter_map(|node| Some((self.reports.of(*node)?.quota_bytes, *node)));
        let (quota, node) = reported.fold(self.quota().lowest, Ord::min);
        let free = quota.saturating_sub(self.state.usage()).saturating_add(quota / QUOTA_PER_UNIT_RESERVE);
        let limits = &mut self.clients.runner.limits;
        limits.free = (free.max(UNIT_MEMORY_MIN), node);
        limits.has_chains = self.state.has(Capability::Chains);
    }

    /// The last measurement of this node's memory.
    pub fn memory(&self) -> Option<Memory> {
        self.memory.last()
    }

    /// The quota that this node applies and reports.
    pub(in crate::machine) fn own_quota_bytes(&self) -> u64 {
        self.memory.quota_bytes(self.settings.quota.bytes)
    }

    pub(in crate::machine) fn on_memory(&mut self, memory: Memory, directives: &mut Vec<Directive>) {
        let usage = self.state.usage();
        let change = self.memory.measure(memory, (usage, self.state.history_bytes() as u64), self.settings.quota.bytes);
        self.fit_history();
        self.note_reply_room();
        directives.extend(change.map(|is_short| match is_short {
            true => Directive::Note(Note::MemoryShort { memory, usage, quota: self.own_quota_bytes() }),
            false => Directive::Note(Note::MemoryAvailable),
        }));
    }

    /// `--history-bytes`.
    pub fn history_limit(&self) -> usize {
        self.history_limit
    }

    /// Sets `--history-bytes`.
    pub fn set_history_limit(&mut self, bytes: usize) {
        self.history_limit = bytes;
        self.fit_history();
    }

    /// Old values get only the memory that the data leaves.
    pub(in crate::machine) fn fit_history(&mut self) {
        let spare = usize::try_from(self.memory.spare_bytes(self.state.usage())).unwrap_or(usize::MAX);
        self.state.set_history_budget(self.history_limit.min(spare));
    }

    pub(in crate::machine) fn reply_room(&self) -> ReplyRoom {
        let members = self.replica.membership();
        let room = ReplyRoom::new(self.quota_limit().0, members.voters().len() + members.learners().len());
        room.shrunk_from(self.reply_bytes_max, self.state.kept_reply_bytes())
    }

    /// The quota may have changed. What is carried only shrinks unless the room does, so new replies cannot extend it.
    pub(in crate::machine) fn note_reply_room(&mut self) {
        self.reply_bytes_max = self.reply_room().total_bytes();
    }

    /// Whether so many replies are kept that clients should release even moderate ones at once.
    pub fn are_replies_crowded(&self) -> bool {
        ReplyRoom::is_crowded(self.state.kept_reply_bytes(), || self.reply_room())
    }
}
