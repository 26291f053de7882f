//! Which quota counts at this node, given its memory and its peers' reports; the memory for a unit; and the room for replies.
//!
//! Not here: the limits themselves (`quota`, `memory`, `reply_room`).

use super::memory::{Memory, check_write};
use super::quota::{Quota, QuotaView};
use super::reply_room::ReplyRoom;
use crate::kv::UnitMemory;
use crate::machine::io::{Directive, Note};
use crate::machine::machine::Machine;
use synod_paxos::NodeId;
use synod_proto::versions::Capability;
use synod_proto::wire::body::BODY_BYTES_MAX;
use synod_proto::wire::frame::{FRAME_BYTES_MAX, HEADER_BYTES};
use synod_proto::wire::hello::FEATURE_FREE_MEMORY;
use synod_proto::wire::{Outcome, QuotaLimit};

/// Whatever the quota, a write may take this fraction of a member's free memory. The rest is for what its estimate leaves out:
/// the request, the caches that it fills, and gaps in the heap that are too small for it.
const FREE_MEMORY_PER_UNIT: u64 = 2;
/// However little is free, a unit may take this much, so that deletes go on. It is about what one entry takes; bytes.
const MEASURED_UNIT_BYTES_MIN: u64 = 8 << 20;
/// At a member that does not report its memory, a unit may take the unused quota and this fraction of the quota.
/// The default quota and a lowered one both leave that much memory in reserve.
const QUOTA_PER_UNIT_RESERVE: u64 = 8;
/// There it may always take this much, bytes.
const UNMEASURED_UNIT_BYTES_MIN: u64 = 32 << 20;
/// Both minimums shrink with the size of entries in simulations, but not below this; bytes.
const SCALED_UNIT_BYTES_MIN: u64 = 16 << 10;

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

    /// The quota by which this node refuses writes while it leads, and the node whose quota it is.
    pub(in crate::machine) fn quota_limit(&self) -> (QuotaLimit, NodeId) {
        let view = self.quota();
        match (view.is_enforced, self.settings.quota.is_explicit) {
            (true, _) => (view.lowest_limit(), view.lowest.1),
            (false, true) => (QuotaLimit::configured(view.own), self.settings.node),
            (false, false) => (QuotaLimit::configured(Quota::NONE.bytes), self.settings.node),
        }
    }

    /// `units-fit-memory`. Learners apply every chain too, so their memory counts here.
    pub(in crate::machine) fn update_unit_limits(&mut self) {
        let (own, members) = (self.settings.node, self.replica.membership());
        let peers = members.voters().iter().chain(members.learners()).filter(|node| **node != own);
        let reported = peers.filter_map(|node| Some(self.unit_memory_at(*node, self.reports.of(*node)?.quota_bytes)));
        let own_memory = self.unit_memory_at(own, self.own_quota_bytes());
        let (mut least, mut least_measured) = (UnitMemory::UNLIMITED, UnitMemory::UNLIMITED);
        for memory in reported.chain([own_memory]) {
            least = least.min(memory);
            least_measured = if memory.is_measured { least_measured.min(memory) } else { least_measured };
        }
        self.clients.spare_memory = least_measured;
        let limits = &mut self.clients.runner.limits;
        (limits.memory, limits.own_memory) = (least, own_memory);
        limits.has_chains = self.state.has(Capability::Chains);
    }

    /// Whether this node has the memory to receive a request of this size. Its gateway asks before it reads on. The buffers
    /// have space for one that fits an ordinary frame.
    pub fn check_long_request(&self, bytes: usize) -> Result<(), Outcome> {
        match bytes > HEADER_BYTES + FRAME_BYTES_MAX {
            true => check_write(self.clients.runner.limits.own_memory, bytes as u64, 0),
            false => Ok(()),
        }
    }

    /// The memory that a unit may take at a member. `accepted-data-comes-out`: the quota alone counts only where the memory
    /// is not known, because a full quota may leave too little to pop one element.
    fn unit_memory_at(&self, node: NodeId, quota_bytes: u64) -> UnitMemory {
        let usage = self.state.usage();
        let scaled = |bytes: u64| (bytes * self.entry_bytes as u64 / BODY_BYTES_MAX as u64).max(SCALED_UNIT_BYTES_MIN);
        let unused = quota_bytes.saturating_sub(usage).saturating_add(quota_bytes / QUOTA_PER_UNIT_RESERVE);
        let by_quota = UnitMemory { bytes: unused.max(scaled(UNMEASURED_UNIT_BYTES_MIN)), node, is_measured: false };
        let is_connected = self.identity.links.connected().contains(&node);
        // A member that was rolled back to an older build would never replace its last report.
        let is_outdated = is_connected && !self.identity.both_know(node, FEATURE_FREE_MEMORY);
        let Some(free) = self.reports.free_memory(node, usage).filter(|_| !is_outdated) else { return by_quota };
        let bytes = (free / FREE_MEMORY_PER_UNIT).max(scaled(MEASURED_UNIT_BYTES_MIN));
        let measured = UnitMemory { bytes, node, is_measured: true };
        // An absent member cannot take back a low report, and will probably start with a compact heap.
        if is_connected || node == self.settings.node { measured } else { measured.max(by_quota) }
    }

    /// A peer has measured its memory, at its own `usage`.
    pub(in crate::machine) fn on_free_memory(&mut self, node: NodeId, bytes: u64, usage: u64) {
        if self.replica.membership().is_member(node) {
            self.reports.note_free_memory(node, bytes, usage);
        }
    }

    /// The last measurement of this node's memory.
    pub fn memory(&self) -> Option<Memory> {
        self.memory.last()
    }

    /// The quota that this node applies and reports.
    pub(in crate::machine) fn own_quota_bytes(&self) -> u64 {
        self.memory.quota(self.settings.quota.bytes).bytes()
    }

    pub(in crate::machine) fn on_memory(&mut self, memory: Memory, directives: &mut Vec<Directive>) {
        let usage = self.state.usage();
        let change = self.memory.measure(memory, (usage, self.state.history_bytes() as u64), self.settings.quota.bytes);
        self.reports.note_free_memory(self.settings.node, memory.free_bytes(), usage);
        self.fit_history();
        self.update_unit_limits();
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

    /// Old values get only the memory that the data leaves, and everything else its share (`shares-fit-memory`).
    pub(in crate::machine) fn fit_history(&mut self) {
        let spare = usize::try_from(self.memory.spare_bytes(self.state.usage())).unwrap_or(usize::MAX);
        self.state.set_history_budget(self.history_limit.min(spare));
        let limit = self.memory.last().map(|memory| memory.limit);
        self.state.fit_memory(limit);
        self.clients.writes.fit_memory(limit);
        self.watches.memory_bytes = limit;
    }

    pub(in crate::machine) fn reply_room(&self) -> ReplyRoom {
        let room = ReplyRoom::new(self.quota_limit().0).at_most(self.reply_room_limit);
        room.shrunk_from(self.reply_bytes_max, self.state.kept_reply_bytes())
    }

    /// Makes the room for kept replies smaller than any quota would. Nothing is carried over. For tests.
    pub fn limit_reply_room(&mut self, bytes: u64) {
        (self.reply_room_limit, self.reply_bytes_max) = (bytes, 0);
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
