//! Real memory: how a node lowers its quota to what its process can still hold, and whether one write fits what is free.
//!
//! The usage counts data, but the process also holds buffers, copies for a snapshot, and the gaps that deleted values leave
//! in the heap. Each node measures that overhead for itself, because its heap depends on its own history. Invariant:
//! * `quota-fits-memory`: The quota that a node applies and reports leaves space for its measured overhead and a
//!   reserve.
//!
//! Cached replies count towards a lowered quota. While it is lowered, new writes are still accepted as long as they fit
//! into memory that deletes have freed. The node logs `short of memory` when the usage reaches 90% of that quota, and
//! logs again when it falls below 80%. It notices within two seconds that it has been given more memory. The other
//! nodes stop applying a lowered quota when they have not heard from its node for ten seconds.
//!
//! Not here: the measurement (`synod_node::memory_meter`), and which quota counts (`capacity`).

use crate::kv::{UnitMemory, native_footprint};
use crate::machine::refusals::refuse_for;
use synod_proto::units::round_size;
use synod_proto::wire::{Code, Outcome, QuotaLimit, RefusalCause};

/// The reserve is the memory limit divided by this number, at most [`RESERVE_BYTES_MAX`], plus the usage divided by
/// this number. It holds the writes that arrive before the leader hears of a shortage, and serves reads and deletes
/// afterwards.
///
/// Because the reserve shrinks with the usage, every delete frees space, even if the allocator returns nothing to the
/// system. Writes that reuse the freed memory then continue, and the others are soon refused again.
const RESERVE_FRACTION: u64 = 8;
const RESERVE_BYTES_MAX: u64 = 512 << 20;
/// Percentages of a lowered quota. A shortage is logged when the usage reaches the first, and its end when the usage
/// falls below the second.
const SHORT_PERCENT: (u64, u64) = (90, 80);

/// One measurement of a process's memory, bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Memory {
    /// The limit that the process is closest to.
    pub limit: u64,
    /// What counts against that limit, without memory that is known to be reusable.
    pub used: u64,
}

/// What a node knows of its real memory.
#[derive(Debug, Default)]
pub(in crate::machine) struct RealMemory {
    /// The last measurement, and the highest usage that it allows. `None`: the system does not say.
    last: Option<(Memory, u64)>,
    /// Whether a shortage was logged, and its end was not.
    is_short: bool,
}

impl Memory {
    /// Whether half of the reserve is gone.
    pub(crate) fn is_nearly_exhausted(self) -> bool {
        self.used > self.limit - self.reserve() / 2
    }

    pub(in crate::machine) fn free_bytes(self) -> u64 {
        self.limit.saturating_sub(self.used)
    }

    /// How much less than twice the reserve is free. A cache that yields this much does so before the reserve is touched.
    pub(super) fn shortfall_bytes(self) -> u64 {
        (2 * self.reserve()).saturating_sub(self.free_bytes())
    }

    /// The highest usage that leaves the reserve free, if the overhead stays as it is at `usage`.
    fn usage_max(self, usage: u64) -> u64 {
        let overhead = self.used.saturating_sub(usage);
        let left = (self.limit - self.reserve()).saturating_sub(overhead);
        left / (RESERVE_FRACTION + 1) * RESERVE_FRACTION
    }

    fn reserve(self) -> u64 {
        (self.limit / RESERVE_FRACTION).min(RESERVE_BYTES_MAX)
    }
}

/// `units-fit-memory`: checks that a write fits into the memory that a member can `spare`. The write carries `bytes`,
/// and rebuilds values of about `rebuilt_bytes`. This check is for native writes, and for any write that is still
/// arriving. A complete program is limited while it runs instead.
#[inline]
pub(in crate::machine) fn check_write(spare: UnitMemory, bytes: u64, rebuilt_bytes: usize) -> Result<(), Outcome> {
    let needed = native_footprint(bytes, rebuilt_bytes);
    if needed <= spare.bytes || !spare.is_measured {
        return Ok(());
    }
    let [needed, bytes] = [needed, spare.bytes].map(round_size);
    let node = spare.node;
    let words = format!(
        "memory quota of {node}: this write needs {needed} until it is applied, more than the {bytes} that {node} can spare; write smaller \
         values, delete keys, or give {node} more memory"
    );
    Err(refuse_for(RefusalCause::OverQuota, words))
}

/// The outcome of a write that [`check_write`] has refused: `refusal`, or "unknown" for a retry under an idempotency
/// key. The first attempt of such a write may have run without the sender knowing, so it must not be told that nothing
/// was done.
pub(in crate::machine) fn refusal_unless(is_keyed_repeat: bool, refusal: Outcome) -> Outcome {
    if is_keyed_repeat {
        Outcome::Unknown { code: Code::DeadlinePassed }
    } else {
        refusal
    }
}

impl RealMemory {
    /// The last measurement.
    pub(in crate::machine) fn last(&self) -> Option<Memory> {
        self.last.map(|(memory, _)| memory)
    }

    /// `quota-fits-memory`: the configured quota, or what the memory can hold if that is less.
    pub(in crate::machine) fn quota(&self, configured_bytes: u64) -> QuotaLimit {
        let configured = QuotaLimit::configured(configured_bytes);
        self.last.map_or(configured, |(_, usage_max)| QuotaLimit::lowered(usage_max).min(configured))
    }

    /// By how much the memory allows `usage` to grow.
    pub(in crate::machine) fn spare_bytes(&self, usage: u64) -> u64 {
        self.last.map_or(u64::MAX, |(_, usage_max)| usage_max.saturating_sub(usage))
    }

    /// Records a measurement, at which the data and the history took `held_bytes`.
    pub(super) fn record(&mut self, memory: Memory, held_bytes: u64) {
        self.last = Some((memory, memory.usage_max(held_bytes)));
    }

    /// Records a measurement at this `usage`. The `history` does not count as overhead, because it is dropped when data
    /// needs the memory. Returns whether the node is short of memory, or `None` if that has not changed.
    pub(in crate::machine) fn measure(
        &mut self,
        memory: Memory,
        usage: u64,
        history: u64,
        configured_bytes: u64,
    ) -> Option<bool> {
        self.record(memory, usage + history);
        let quota = self.quota(configured_bytes);
        let was_short = self.is_short;
        let percent = if was_short { SHORT_PERCENT.1 } else { SHORT_PERCENT.0 };
        self.is_short = quota.is_lowered && usage >= quota.bytes / 100 * percent;
        (self.is_short != was_short).then_some(self.is_short)
    }
}
