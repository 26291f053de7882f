//! An undo often runs in the container of a node. It ends before it takes the memory that the node needs.

use std::cell::Cell;
use std::io;
use std::time::Duration;
use synod_platform::{MemoryGauge, MemoryLimits, boottime, free_memory};
use synod_proto::units::round_size;

/// Time between two looks at the memory. The process takes at most about 10 MB meanwhile.
const CHECK_EVERY: Duration = Duration::from_millis(10);
/// This fraction of the memory limit stays free, within [`RESERVE_BYTES`].
const LIMIT_PER_RESERVE: u64 = 8;
const RESERVE_BYTES: [u64; 2] = [32 << 20, 256 << 20];
/// A process that has grown less than this is never refused. It needs no more than any other command.
const GROWTH_BYTES_MIN: u64 = 16 << 20;

/// Watches the memory that this process leaves to others.
pub(super) struct Memory {
    gauge: Option<MemoryGauge>,
    limits: MemoryLimits,
    resident_at_start: u64,
    checked_at: Cell<Duration>,
}

impl Memory {
    pub(super) fn new() -> Memory {
        let gauge = MemoryGauge::open();
        let resident_at_start = gauge.as_ref().and_then(MemoryGauge::read).map_or(0, |used| used.resident);
        Memory { gauge, limits: MemoryLimits::read(), resident_at_start, checked_at: Cell::new(boottime()) }
    }

    /// Fails if this process must take no more memory. It is cheap enough to call for each key.
    pub(super) fn check(&self) -> io::Result<()> {
        let now = boottime();
        if now < self.checked_at.get() + CHECK_EVERY {
            return Ok(());
        }
        self.checked_at.set(now);

        let Some(used) = self.gauge.as_ref().and_then(MemoryGauge::read) else { return Ok(()) };
        if used.resident < self.resident_at_start + used.resident_files + GROWTH_BYTES_MIN {
            return Ok(());
        }

        let MemoryLimits { resident, data, mapped } = self.limits;
        let own = [(data, used.data), (mapped, used.mapped)];
        let own = own.into_iter().filter_map(|(limit, used)| Some((limit?, limit?.saturating_sub(used))));
        for (limit, free) in own.chain(resident.zip(free_memory())) {
            if free < (limit / LIMIT_PER_RESERVE).clamp(RESERVE_BYTES[0], RESERVE_BYTES[1]) {
                let [taken, free, limit] = [used.resident, free, limit].map(round_size);
                let words = format!(
                    "this undo has taken {taken} of memory, and only {free} of {limit} are left here; run it in a \
                     container of its own, or on a larger machine with a copy of the files"
                );
                return Err(io::Error::new(io::ErrorKind::OutOfMemory, words));
            }
        }
        Ok(())
    }
}
