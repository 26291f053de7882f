//! The limits that follow from this node's memory and its peers' reports: the quota in force, the memory that a unit
//! may use, and the space for cached replies.
//!
//! # Memory for one request
//!
//! Every voter applies a write, and a job must be popped even if the quota is full, so the quota cannot decide how
//! large one write may be. Instead, the leader estimates the memory that the changes will take: three times the logged
//! bytes, and twice the strings that are rebuilt. It refuses or stops the write if that is more than any voter can
//! spare:
//!
//! * If the voter reports its free memory, the leader subtracts the data that was added since that report, and allows
//!   half of the rest. It always allows 8 MiB, so that deletes go on.
//! * A node on macOS does not report it. The leader then allows the voter's unused quota plus an
//!   eighth of its quota, and at least 32 MiB. This limit applies only to Redis commands and scripts.
//! * If the voter is disconnected, the leader computes both amounts, and allows the larger one. Otherwise a voter that
//!   reported little free memory just before it died would block large writes until it returned.
//!
//! Read replicas do not count, so that a small one cannot limit everybody's writes.
//!
//! A node also applies its own limit to a long request before it reads or assembles it. A script's heap and a reply
//! exist only at the node that runs the command. Each may take half of what that node can spare, but at least 4 MiB, or
//! at least 64 MiB if the node does not measure its memory.
//!
//! Not here: the limits themselves (`quota`, `memory`, `reply_room`).

use super::memory::{Memory, RealMemory};
use super::quota::{Quota, QuotaView};
use super::reply_room::ReplyRoom;
use crate::kv::{HISTORY_BYTES, State, UnitMemory};
use crate::machine::consensus::Consensus;
use crate::machine::health::reports::Reports;
use crate::machine::identity::Identity;
use crate::machine::io::{Note, Settings};
use synod_paxos::{Membership, NodeId, Replica};
use synod_proto::wire::QuotaLimit;
use synod_proto::wire::body::BODY_BYTES_MAX;

/// Whatever the quota, one write may use a member's free memory divided by this number. The rest covers what the
/// write's estimate leaves out: the request, the caches that it fills, and gaps in the heap that are too small for it.
const FREE_MEMORY_PER_UNIT: u64 = 2;
/// However little is free, a unit may take this much, so that deletes go on. It is about what one entry takes; bytes.
const MEASURED_UNIT_BYTES_MIN: u64 = 8 << 20;
/// At a member that does not report its memory, a unit may take the unused quota and this fraction of the quota.
/// The default quota and a lowered one both leave that much memory in reserve.
const QUOTA_PER_UNIT_RESERVE: u64 = 8;
/// At a member that does not report its memory, a unit may always use this many bytes.
const UNMEASURED_UNIT_BYTES_MIN: u64 = 32 << 20;
/// Both minimums shrink with the size of entries in simulations, but not below this; bytes.
const SCALED_UNIT_BYTES_MIN: u64 = 16 << 10;

/// What this node can hold, by its flags and its measured memory.
#[derive(Debug)]
pub(in crate::machine) struct Capacity {
    node: NodeId,
    quota: Quota,
    memory: RealMemory,
    /// A cap on the space for cached replies, below what any quota would allow. For tests.
    pub(in crate::machine) reply_room_limit: u64,
    /// `--history-bytes`. It takes effect with the next [`Capacity::fit_state`].
    pub(in crate::machine) history_limit: usize,
    /// A longer batch is split into a chain.
    entry_bytes: usize,
}

/// The limits that follow from this node's capacity and its peers' reports. A read-only view.
#[derive(Clone, Copy, Debug)]
pub struct Limits<'a> {
    capacity: &'a Capacity,
    members: &'a Membership,
    identity: &'a Identity,
    reports: &'a Reports,
    state: &'a State,
}

/// What this node's disk can hold, by the last measurement.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct DiskLimits {
    /// About the usage at which the disk is full; `u64::MAX`: it was not measured.
    pub data_bytes: u64,
    /// The usage below which the next snapshot fits; 0: it fits now, or deleting data cannot make it fit.
    pub relief_bytes: u64,
    /// `--disk-reserve`, or a segment if that is more and the node keeps the space for its next snapshot.
    pub(crate) reserve_bytes: u64,
    /// A leader that offers less hands over.
    pub(crate) leading_bytes: u64,
    /// `data_bytes` as the size of a snapshot.
    pub(crate) snapshot_bytes: u64,
    /// `next-snapshot-fits`: the free space that the replica was not told of.
    pub withheld_bytes: u64,
}

impl DiskLimits {
    pub(in crate::machine) fn unmeasured(reserve_bytes: u64) -> DiskLimits {
        DiskLimits {
            data_bytes: u64::MAX,
            relief_bytes: 0,
            reserve_bytes,
            leading_bytes: reserve_bytes,
            snapshot_bytes: u64::MAX,
            withheld_bytes: 0,
        }
    }

    /// The free space at which clients can change keys only by deleting.
    pub(crate) fn kept_for_deletes(reserve_bytes: u64) -> u64 {
        reserve_bytes / 8 * 3
    }

    /// `cache-fits-the-disk`: the usage to which a cache yields now. That is two thirds of what the disk can hold, which
    /// leaves the space of one more snapshot for the log.
    pub(in crate::machine) fn cache_level(&self, state: &State, replica: &Replica) -> u64 {
        let bytes = state.snapshot_bytes_max();
        let excess = bytes.saturating_sub(self.snapshot_bytes / 3 * 2);
        // Beyond its own limit, a leader is about to hand over, and its successor knows better what must go.
        let for_snapshot = if bytes > self.snapshot_bytes { 0 } else { bytes / 2 };
        if excess == 0 || replica.has_reported_room(self.reserve_bytes.saturating_add(for_snapshot)) {
            return u64::MAX;
        }
        // The other disks may be larger, so the quorum is asked again after each small step.
        state.usage() - excess.min(state.usage() / 32)
    }
}

/// The memory that a unit may take.
#[derive(Clone, Copy, Debug)]
pub(in crate::machine) struct UnitMemories {
    /// At this node.
    pub(in crate::machine) own: UnitMemory,
    /// At the voter that has least.
    pub(in crate::machine) least: UnitMemory,
    /// At the voter that has least, among those that measure their memory.
    pub(in crate::machine) least_measured: UnitMemory,
}

impl Capacity {
    pub(in crate::machine) fn new(settings: &Settings) -> Capacity {
        Capacity {
            node: settings.node,
            quota: settings.quota,
            memory: RealMemory::default(),
            reply_room_limit: u64::MAX,
            history_limit: HISTORY_BYTES,
            entry_bytes: BODY_BYTES_MAX,
        }
    }

    #[inline]
    pub(in crate::machine) fn limits<'a>(
        &'a self,
        state: &'a State,
        consensus: &'a Consensus,
        reports: &'a Reports,
    ) -> Limits<'a> {
        Limits {
            capacity: self,
            members: consensus.replica.membership(),
            identity: &consensus.identity,
            reports,
            state,
        }
    }

    /// The size above which a batch is split into a chain.
    pub(in crate::machine) fn entry_bytes(&self) -> usize {
        self.entry_bytes
    }

    /// Sets that size, but not above the largest entry that the protocol allows.
    pub(in crate::machine) fn set_entry_bytes(&mut self, bytes: usize) {
        self.entry_bytes = bytes.min(BODY_BYTES_MAX);
    }

    /// Takes a measurement. Returns the note for the operator if a shortage begins or ends.
    pub(in crate::machine) fn measure(&mut self, memory: Memory, state: &State) -> Option<Note> {
        let usage = state.usage();
        let is_short = self.memory.measure(memory, usage, past_bytes(state), self.quota.bytes)?;
        Some(if is_short {
            Note::MemoryShort { memory, usage, quota: self.memory.quota(self.quota.bytes).bytes }
        } else {
            Note::MemoryAvailable
        })
    }

    /// Takes a measurement during the start, and fits the state into it (`start-fits-memory`). Returns the part of
    /// `--log-cache-bytes` that is left. No client reads yet, so the caches yield more than at a running node.
    pub(in crate::machine) fn fit_start(&mut self, memory: Memory, cache_bytes: usize, state: &mut State) -> usize {
        self.memory.record(memory, state.usage() + past_bytes(state));
        self.fit_state(state);

        if memory.shortfall_bytes() == 0 {
            return cache_bytes;
        }
        state.fit_memory(Some(memory.free_bytes()));
        0
    }

    /// Fits the state into the measured memory (`shares-fit-memory`): the history of old values gets only what the data
    /// leaves free, and ended collections only what both leave. Returns the memory limit, from which other components
    /// compute their shares; `None`: it is not measured.
    pub(in crate::machine) fn fit_state(&self, state: &mut State) -> Option<u64> {
        let spare = usize::try_from(self.memory.spare_bytes(state.usage())).unwrap_or(usize::MAX);
        let for_old_values = self.history_limit.min(spare);
        state.set_history_budget(for_old_values);
        state.set_ended_budget(self.history_limit.min(spare - for_old_values));

        let limit = self.memory.last().map(|memory| memory.limit);
        state.fit_memory(limit);
        limit
    }

    /// The part of `--log-cache-bytes` that the node can afford. The default quota leaves no margin, so the cache shrinks, down
    /// to a quarter, in two cases:
    ///
    /// * The keys fit that quota only without a margin. Small keys take more than they count, and the entries that bring
    ///   them leave gaps in the heap, so a measurement would come too late.
    /// * The measured memory runs short, as when a flood fills every buffer while a snapshot holds its copies.
    pub(in crate::machine) fn log_cache_bytes(&self, setting: usize, state: &State) -> usize {
        if self.quota.is_explicit {
            return setting;
        }
        let excess = (state.usage() + state.small_key_margin()).saturating_sub(self.quota.bytes);
        let shortfall = self.memory.last().map_or(0, Memory::shortfall_bytes);
        setting - excess.max(shortfall).min(setting as u64 / 4 * 3) as usize
    }
}

/// The memory of the history, which is dropped when data needs it.
fn past_bytes(state: &State) -> u64 {
    state.history_bytes() as u64 + state.ended_collections().bytes()
}

impl Limits<'_> {
    /// The quota that this node applies and reports.
    pub(in crate::machine) fn own_quota(&self) -> QuotaLimit {
        self.capacity.memory.quota(self.capacity.quota.bytes)
    }

    /// The usage, and the quotas that this node knows of.
    pub fn quota(&self) -> QuotaView {
        let own = (self.own_quota(), self.capacity.node);
        let voters = self.members.voters().iter();
        let reported = voters.filter_map(|node| Some((self.reports.of(*node)?.quota, *node)));

        QuotaView { usage: self.state.usage(), own: self.capacity.quota.bytes, lowest: reported.fold(own, Ord::min) }
    }

    /// The quota by which this node refuses writes while it leads, and the node whose quota it is.
    pub(in crate::machine) fn quota_limit(&self) -> (QuotaLimit, NodeId) {
        self.quota().lowest
    }

    /// `units-fit-memory`. As with the quota, only voters count: a small read replica must not limit everybody's writes.
    pub(in crate::machine) fn unit_memories(&self) -> UnitMemories {
        let own = self.capacity.node;
        let peers = self.members.voters().iter().filter(|node| **node != own);
        let reported = peers.filter_map(|node| Some(self.unit_memory_at(*node, self.reports.of(*node)?.quota.bytes)));
        let own_memory = self.unit_memory_at(own, self.own_quota().bytes);
        let mut least = UnitMemory::UNLIMITED;
        let mut least_measured = UnitMemory::UNLIMITED;
        for memory in reported.chain([own_memory]) {
            least = least.min(memory);
            least_measured = if memory.is_measured { least_measured.min(memory) } else { least_measured };
        }
        UnitMemories { own: own_memory, least, least_measured }
    }

    /// The memory that a unit may use at a member. It follows from the quota only if the member's free memory is
    /// unknown, because a full quota may leave too little to pop even one element (`accepted-data-comes-out`).
    fn unit_memory_at(&self, node: NodeId, quota_bytes: u64) -> UnitMemory {
        let usage = self.state.usage();
        let scaled =
            |bytes: u64| (bytes * self.capacity.entry_bytes as u64 / BODY_BYTES_MAX as u64).max(SCALED_UNIT_BYTES_MIN);
        let by_quota = || {
            let unused = quota_bytes.saturating_sub(usage).saturating_add(quota_bytes / QUOTA_PER_UNIT_RESERVE);
            UnitMemory { bytes: unused.max(scaled(UNMEASURED_UNIT_BYTES_MIN)), node, is_measured: false }
        };

        let Some(free) = self.reports.free_memory(node, usage) else { return by_quota() };
        let bytes = (free / FREE_MEMORY_PER_UNIT).max(scaled(MEASURED_UNIT_BYTES_MIN));
        let measured = UnitMemory { bytes, node, is_measured: true };

        // A disconnected member gets the larger of the two amounts. Otherwise a low report from just before it died
        // would block large writes until it returned, although it will probably restart with a compact heap.
        if node == self.capacity.node || self.identity.links.connected().contains(&node) {
            measured
        } else {
            measured.max(by_quota())
        }
    }

    /// The last measurement of this node's memory.
    pub fn memory(&self) -> Option<Memory> {
        self.capacity.memory.last()
    }

    /// `--history-bytes`.
    pub fn history_limit(&self) -> usize {
        self.capacity.history_limit
    }

    pub(in crate::machine) fn reply_room(&self) -> ReplyRoom {
        ReplyRoom::new(self.quota_limit().0, self.capacity.quota.bytes, self.capacity.reply_room_limit)
    }

    /// Whether cached replies take so much of their space that clients should release even medium-sized ones at once.
    pub fn are_replies_crowded(&self) -> bool {
        ReplyRoom::is_crowded(self.state.kept_reply_bytes(), || self.reply_room())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::health::reports::own_progress;
    use crate::machine::testing::{OWN, Parts};
    use synod_paxos::{Configuration, Member, MemberRole};

    #[test]
    fn lowest_quota_of_a_voter_counts() {
        let mut parts = Parts::of(3);
        parts.settings.quota = Quota { bytes: 900 << 20, is_explicit: true };
        let capacity = Capacity::new(&parts.settings);
        let mut reports = Reports::new(&parts.settings);
        let report = own_progress(
            parts.now,
            &parts.consensus,
            Default::default(),
            QuotaLimit::configured(500 << 20),
            Default::default(),
            false,
        );
        reports.on_progress(parts.now, NodeId(3), report, &mut parts.consensus);
        let limit = |parts: &Parts| capacity.limits(&parts.state, &parts.consensus, &reports).quota_limit();
        assert_eq!(limit(&parts), (QuotaLimit::configured(500 << 20), NodeId(3)));
    }

    #[test]
    fn log_cache_yields_to_small_keys() {
        let mut log = crate::kv::testing::ClientLog::new();
        for key in 0..100 {
            log.write(crate::kv::testing::put_of(key.to_string(), "1"));
        }
        let usage = log.state.usage();
        let mut capacity = Capacity::new(&Parts::of(3).settings);
        for (spare_bytes, is_explicit, expected) in
            [(8_000, false, 4_000), (7_000, false, 3_000), (0, false, 1_000), (0, true, 4_000)]
        {
            capacity.quota = Quota { bytes: usage + spare_bytes, is_explicit };
            assert_eq!(capacity.log_cache_bytes(4_000, &log.state), expected);
        }
    }

    #[test]
    fn log_cache_follows_the_free_memory() {
        let state = crate::kv::testing::ClientLog::new().state;
        let mut capacity = Capacity::new(&Parts::of(3).settings);
        capacity.quota = Quota { bytes: 128 << 20, is_explicit: false };
        for (limit, used, expected) in
            [(512, 384, 64), (512, 400, 48), (512, 600, 16), (512, 300, 64), (9000, 7900, 64)]
        {
            capacity.measure(Memory { limit: limit << 20, used: used << 20 }, &state);
            assert_eq!(capacity.log_cache_bytes(64 << 20, &state) >> 20, expected, "{used} of {limit} MiB");
        }
    }

    #[test]
    fn a_unit_may_take_half_of_the_measured_free_memory() {
        let parts = Parts::of(1);
        let capacity = Capacity::new(&parts.settings);
        let mut reports = Reports::new(&parts.settings);
        assert!(!capacity.limits(&parts.state, &parts.consensus, &reports).unit_memories().own.is_measured);
        reports.note_free_memory(OWN, 100 << 20, parts.state.usage());
        let memories = capacity.limits(&parts.state, &parts.consensus, &reports).unit_memories();
        assert_eq!([memories.own, memories.least, memories.least_measured].map(|memory| memory.bytes), [50 << 20; 3]);
    }

    #[test]
    fn a_small_voter_limits_a_unit_and_a_small_read_replica_does_not() {
        let mut parts = Parts::of(2);
        let small = NodeId(2);
        let capacity = Capacity::new(&parts.settings);
        let mut reports = Reports::new(&parts.settings);
        let report = own_progress(
            parts.now,
            &parts.consensus,
            Default::default(),
            QuotaLimit::default(),
            Default::default(),
            false,
        );
        reports.on_progress(parts.now, small, report, &mut parts.consensus);
        reports.note_free_memory(small, 78 << 20, 0);
        for (role, does_limit) in [(MemberRole::Voter, true), (MemberRole::Learner, false)] {
            let members =
                vec![Member::new(OWN, "a:1".into(), MemberRole::Voter), Member::new(small, "b:1".into(), role)];
            let members = &Membership::of(&Configuration { number: 2, first: Default::default(), members });
            let limits = Limits { members, ..capacity.limits(&parts.state, &parts.consensus, &reports) };
            let memories = limits.unit_memories();
            let is_limited = |memory: UnitMemory| memory.bytes <= 39 << 20;
            assert_eq!([memories.least, memories.least_measured].map(is_limited), [does_limit; 2], "{role:?}");
        }
    }

    #[test]
    fn a_shortage_and_its_end_are_each_noted_once() {
        let parts = Parts::of(1);
        let mut capacity = Capacity::new(&parts.settings);
        let notes = [1000, 1000, 0, 0]
            .map(|mib: u64| capacity.measure(Memory { limit: 1000 << 20, used: mib << 20 }, &parts.state));
        assert!(
            matches!(notes, [Some(Note::MemoryShort { .. }), None, Some(Note::MemoryAvailable), None]),
            "{notes:?}"
        );
    }
}
