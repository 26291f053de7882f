//! The real memory of a simulated process: a heap that wastes a third of its size, and never shrinks.

use synod_engine::machine::Memory;
use synod_paxos::time::Time;

/// The limit once the shortage has ended, bytes.
const PLENTY_BYTES: u64 = 1 << 31;

/// The memory of a process that measures it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Heap {
    limit_bytes: u64,
    /// When the limit is lifted.
    until: Time,
    /// The usage of the process's state, and the highest one so far.
    usage: u64,
    usage_peak: u64,
    /// The bytes of old values. They take memory, but give way to data that needs it, so they do not lower the quota.
    history_bytes: u64,
}

impl Heap {
    /// A heap whose limit is never lifted.
    pub(crate) fn of(limit_bytes: u64) -> Heap {
        Heap::limited(limit_bytes, Time(u64::MAX))
    }

    pub(crate) fn limited(limit_bytes: u64, until: Time) -> Heap {
        Heap { limit_bytes, until, usage: 0, usage_peak: 0, history_bytes: 0 }
    }

    pub(crate) fn hold(&mut self, usage: u64, history_bytes: u64) {
        self.history_bytes = history_bytes;
        self.usage = usage;
        self.usage_peak = usage.max(self.usage_peak);
    }

    /// A measurement, and the usage at which only an eighth of the memory would be left.
    pub(crate) fn measure(&self, now: Time) -> (Memory, u64) {
        let limit = if now < self.until { self.limit_bytes } else { PLENTY_BYTES };
        let used = self.usage_peak * 3 / 2;
        (Memory { limit, used: used + self.history_bytes }, (self.usage + limit - limit / 8).saturating_sub(used))
    }
}
