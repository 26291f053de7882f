//! The space that a leader has for one program: in the quota, in the entry, and among the cached replies. And the
//! limits of each unit, at any node.
//!
//! `removals-keep-their-reply`: A unit that removes a key or an element takes effect only if the log holds its reply. *Else*
//! only the leader's memory would have the popped elements, and a failover would lose them.
//!
//! `units-fit-memory`: A unit is stopped before its changes take more memory than any member can spare, or its script or its
//! reply more than the node that runs it can.

use crate::kv::clients::replies::REPLY_OVERHEAD_BYTES;
use crate::kv::cost::limit_growth::LimitGrowth;
use crate::kv::cost::{COMMAND_HEAD_BYTES, WriteCost};
use crate::kv::programs::interface::{Allowance, HEAP_BYTES, REMOVING_UNREAD, Stop, UNIT_BYTES};
use synod_paxos::NodeId;
use synod_proto::kv::txn::ANSWER_BYTES_MAX;
use synod_proto::units::round_size;

/// A script's heap may be this many times as large as the limit of its changes.
const HEAP_PER_UNIT: usize = 4;
/// However little memory is free, a script's heap and a reply may each take this much.
const WORKING_BYTES_MIN: usize = 4 << 20;
/// A reply of counts is at most this much longer than the effects of its deletes.
const SHORT_REPLY_BYTES: usize = 64;

/// How large one unit may be.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UnitLimits {
    /// `--redis-bytes`.
    pub(crate) bytes: usize,
    /// The spare memory of the member that has the least.
    pub(crate) memory: UnitMemory,
    /// The spare memory of this node.
    pub(crate) own_memory: UnitMemory,
}

/// The memory that a member can spare for one unit. Less memory compares as lower.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct UnitMemory {
    pub(crate) bytes: u64,
    pub(crate) node: NodeId,
    /// Whether it follows from the member's real memory, instead of its quota.
    pub(crate) is_measured: bool,
}

impl UnitLimits {
    /// The default of `--redis-bytes`, and unlimited memory.
    pub(crate) const DEFAULT: UnitLimits =
        UnitLimits { bytes: UNIT_BYTES, memory: UnitMemory::UNLIMITED, own_memory: UnitMemory::UNLIMITED };

    /// Whether a unit may have effects of this many bytes.
    pub(super) fn check_effects(&self, bytes: usize) -> Result<(), Stop> {
        if bytes <= self.bytes { Ok(()) } else { Err(Stop::UnitBytes(self.bytes)) }
    }

    /// `units-fit-memory`: whether a unit may take this many bytes until it is applied.
    pub(super) fn check_memory(&self, bytes: u64) -> Result<(), Stop> {
        if bytes <= self.memory.bytes { Ok(()) } else { Err(self.memory.refusal()) }
    }

    /// What a script's heap and a reply may each take. Only this node holds them, so the other members do not count.
    fn working_bytes(&self) -> usize {
        let half = usize::try_from(self.own_memory.bytes / 2).unwrap_or(usize::MAX);
        half.max(if self.own_memory.is_measured { WORKING_BYTES_MIN } else { HEAP_BYTES })
    }

    /// `units-fit-memory`: whether a reply may grow to this many bytes. It is copied several times on its way to the client.
    pub(super) fn check_reply(&self, bytes: usize) -> Result<(), Stop> {
        if bytes <= self.working_bytes() {
            Ok(())
        } else {
            Err(self.own_memory.refusal())
        }
    }

    /// The limit of a script's heap.
    pub(super) fn heap_bytes(&self) -> usize {
        self.bytes.saturating_mul(HEAP_PER_UNIT).min(self.working_bytes())
    }

    /// The error for a script that allocates more than [`UnitLimits::heap_bytes`].
    pub(super) fn heap_limit(&self) -> Stop {
        match self.heap_bytes() {
            bytes if bytes / HEAP_PER_UNIT < self.bytes => self.own_memory.refusal(),
            bytes => Stop::HeapBytes(bytes),
        }
    }
}

impl UnitMemory {
    pub(crate) const UNLIMITED: UnitMemory = UnitMemory { bytes: u64::MAX, node: NodeId(0), is_measured: false };

    fn refusal(self) -> Stop {
        let bytes = round_size(self.bytes);
        let node = self.node;
        let more = if self.is_measured { "more memory" } else { "a higher --quota" };
        Stop::OverQuota(format!(
            "it needs more memory than the {bytes} that {node} can spare; work in smaller steps, delete keys, or give {node} \
             {more}. {REMOVING_UNREAD}"
        ))
    }
}

/// Measures what the current unit adds below each limit, and gives the allowance of its commands.
pub(crate) type UnitGrowth<'a> = &'a dyn Fn() -> (LimitGrowth, Allowance);

/// The space that the leader still has for a program, in the entry and under its other limits.
#[derive(Clone, Copy)]
pub(crate) struct EntryRoom<'a> {
    /// Decides whether the program may have this cost.
    pub(crate) admit: &'a dyn Fn(WriteCost, Allowance, UnitGrowth<'_>) -> Result<(), Stop>,
    /// Decides whether it may have a reply that is held outside the replicated state.
    pub(crate) admit_large_reply: &'a dyn Fn() -> Result<(), Stop>,
    /// Bytes that the entry has left for effects and reply, at most [`UNIT_BYTES_MAX`](crate::kv::UNIT_BYTES_MAX).
    pub(crate) entry_bytes: usize,
    /// Whether the program has its turn in the slow queue, which a chain needs.
    pub(crate) may_chain: &'a dyn Fn() -> bool,
}

/// A program up to the end of its current unit.
#[derive(Clone, Copy, Debug)]
pub(in crate::kv) struct ProgramSoFar {
    pub(super) effect_bytes: usize,
    pub(in crate::kv) reply_bytes: usize,
    /// What the program adds to the usage; 0 if the current unit adds nothing.
    pub(in crate::kv) data_bytes: u64,
    pub(super) allowance: Allowance,
    /// Whether an earlier unit has a part in the reply.
    pub(super) has_earlier_units: bool,
    /// Whether the current unit changes a key. A published message changes none.
    pub(super) changes_keys: bool,
    /// Whether the current unit removes a key or an element, or is [marked](crate::program::View::mark_consuming).
    pub(super) removes_data: bool,
    /// Whether the current unit [pops](crate::program::View::mark_pop), or was refused. A refusal is logged as a reply, so
    /// clients that retry would use up the last disk space.
    pub(super) yields_to_deletes: bool,
}

impl ProgramSoFar {
    /// The allowance that the current unit has by what it does, whatever its commands are.
    fn least_allowance(&self) -> Allowance {
        if !self.yields_to_deletes && self.data_bytes == 0 && (self.removes_data || !self.changes_keys) {
            let frees_space = self.removes_data && self.reply_bytes <= self.effect_bytes + SHORT_REPLY_BYTES;
            if frees_space { Allowance::Removal } else { Allowance::LogOnly }
        } else if self.removes_data {
            Allowance::DiskReserve
        } else {
            Allowance::Quota
        }
    }
}

impl EntryRoom<'_> {
    /// Whether the log takes a reply beside these effects. If not, only the leader holds it.
    pub(crate) fn logs_reply(&self, effect_bytes: usize, reply_bytes: usize, limits: &UnitLimits) -> bool {
        fits(effect_bytes, reply_bytes, self.entry_bytes)
            || (effect_bytes > 0 && effect_bytes + reply_bytes <= limits.bytes)
    }

    /// Decides whether the current unit may end, that is, whether the leader has space for its effects and its reply.
    /// `Stop::Later` means that it must wait for an entry of its own, or for its turn to use a chain of entries.
    pub(super) fn check(
        &self,
        progress: ProgramSoFar,
        growth: UnitGrowth<'_>,
        limits: &UnitLimits,
    ) -> Result<(), Stop> {
        let ProgramSoFar { effect_bytes, reply_bytes, data_bytes, .. } = progress;
        let is_logged = self.logs_reply(effect_bytes, reply_bytes, limits);
        let logged_bytes = if is_logged { reply_bytes } else { 0 };
        let needs_own_entry = progress.has_earlier_units && !fits(effect_bytes, reply_bytes, self.entry_bytes);
        let needs_chain = effect_bytes + logged_bytes > self.entry_bytes;

        if !needs_own_entry && (!is_logged || reply_bytes > ANSWER_BYTES_MAX) {
            (self.admit_large_reply)()?;
        }
        if needs_own_entry || (needs_chain && !(self.may_chain)()) {
            return Err(Stop::Later);
        }

        if is_logged || !progress.removes_data || effect_bytes == 0 {
            // A longer reply is held outside the replicated state, so it does not count towards the reply cache.
            let kept_bytes = if logged_bytes <= ANSWER_BYTES_MAX { logged_bytes } else { 0 };
            let cost = WriteCost {
                log_bytes: (COMMAND_HEAD_BYTES + effect_bytes + logged_bytes) as u64,
                data_bytes,
                reply_bytes: (REPLY_OVERHEAD_BYTES + kept_bytes) as u64,
                ..WriteCost::default()
            };
            return (self.admit)(cost, progress.allowance.max(progress.least_allowance()), growth);
        }

        // The unit removes data, and its reply would not be logged. So it may not end here
        // (`removals-keep-their-reply`).
        Err(Stop::UnitBytes(limits.bytes))
    }
}

fn fits(effect_bytes: usize, reply_bytes: usize, entry_bytes: usize) -> bool {
    reply_bytes <= ANSWER_BYTES_MAX && effect_bytes + reply_bytes <= entry_bytes
}
