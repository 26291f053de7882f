//! Measures how close this process is to its memory limits.
//!
//! A node measures up to 40 times a second. Only gaps of 2 MiB or more in the heap count as free, so deleting keys may
//! not lower `memory_used_bytes`.
//!
//! Nodes use the system's allocator. mimalloc is faster for some Redis commands, but under `ulimit -d` a node with it
//! runs out of memory below its quota.
//!
//! Not here: what follows from a measurement ([`synod_engine::machine`]), and the default sizes (`memory`).

use std::hint::black_box;
use std::time::Duration;
use synod_engine::machine::Memory;
use synod_paxos::time::Time;
use synod_platform::{MemoryGauge, MemoryLimits, MemoryUse};

/// Time between two readings of the limits, which can change while the process runs.
const LIMITS_EVERY: Duration = Duration::from_secs(2);
/// Smallest block that counts as reusable. The largest value fits into it.
const BLOCK_BYTES_MIN: u64 = 2 << 20;
/// Maximum number of blocks that one measurement allocates. Each costs a few microseconds.
const BLOCKS_MAX: u64 = 256;
/// The search for free blocks ends once only this fraction of the limit counts as used. That much overhead still leaves
/// space for the default quota, so an emptied node does not lower it.
const LIMIT_PER_UNSEARCHED: u64 = 4;
/// The kernel needs eight bytes for each page of 4 KiB.
const MAPPED_PER_PAGE_TABLE_BYTE: u64 = 512;

/// The limits of this process, and the means to read its use.
#[derive(Debug)]
pub(super) struct MemoryMeter {
    gauge: MemoryGauge,
    limits: MemoryLimits,
    limits_at: Time,
}

impl MemoryMeter {
    /// `None`: the system does not report the memory of a process.
    pub(super) fn open() -> Option<MemoryMeter> {
        Some(MemoryMeter { gauge: MemoryGauge::open()?, limits: MemoryLimits::read(), limits_at: Time::ZERO })
    }

    pub(super) fn measure(&mut self, now: Time) -> Option<Memory> {
        if now.since(self.limits_at) >= LIMITS_EVERY {
            self.limits = MemoryLimits::read();
            self.limits_at = now;
        }
        self.against_limits(self.gauge.read()?)
    }

    /// Returns the measurement for a start, which may go on until the process would be killed. So swap space counts as
    /// memory, and the pages of files, which the kernel can drop, do not count as used.
    pub(super) fn for_start(mut self) -> impl FnMut() -> Option<Memory> {
        let swap_bytes = synod_platform::swap_limit();
        self.limits.resident = self.limits.resident.map(|bytes| bytes.saturating_add(swap_bytes));
        move || self.against_limits(without_files(self.gauge.read()?))
    }

    fn against_limits(&self, in_use: MemoryUse) -> Option<Memory> {
        let Memory { limit, used } = closest(self.limits, in_use, 0)?;
        let reusable = self.reusable_bytes(in_use, used.saturating_sub(limit / LIMIT_PER_UNSEARCHED));
        closest(self.limits, in_use, reusable)
    }

    /// Finds up to `wanted` bytes that the allocator holds in large free blocks. The system counts them as used, so a
    /// past peak would otherwise stop writes for good. The allocator has no cheap call for this, so blocks are allocated
    /// until the process grows. They are not written to.
    fn reusable_bytes(&self, before: MemoryUse, wanted: u64) -> u64 {
        let block_bytes = (wanted / BLOCKS_MAX).max(BLOCK_BYTES_MIN);
        let mut blocks = Vec::new();
        while (blocks.len() as u64) < wanted / block_bytes {
            let mut block = Vec::<u8>::new();
            let is_allocated = block.try_reserve_exact(block_bytes as usize).is_ok();
            let block = black_box(block);
            if !is_allocated || self.gauge.read().is_none_or(|after| after.data > before.data) {
                break;
            }
            blocks.push(block);
        }
        blocks.len() as u64 * block_bytes
    }
}

/// `in_use` without the pages of files, but with the page tables, which a control group is charged for.
fn without_files(in_use: MemoryUse) -> MemoryUse {
    let own = in_use.resident.saturating_sub(in_use.resident_files);
    let page_tables = own / MAPPED_PER_PAGE_TABLE_BYTE;
    MemoryUse { resident: own + page_tables, resident_files: page_tables, ..in_use }
}

/// The limit with the least room below it, if `reusable` bytes of the heap are free.
fn closest(limits: MemoryLimits, in_use: MemoryUse, reusable: u64) -> Option<Memory> {
    let data = in_use.data.saturating_sub(reusable);
    // Free blocks need not be resident, so they cannot simply be subtracted from the resident memory.
    let resident = in_use.resident.min(data + in_use.resident_files);
    let all =
        [(limits.resident, resident), (limits.data, data), (limits.mapped, in_use.mapped.saturating_sub(reusable))];
    let known = all.into_iter().filter_map(|(limit, used)| Some(Memory { limit: limit?, used }));
    known.min_by_key(|memory| i128::from(memory.limit) - i128::from(memory.used))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_limit_is_compared_with_the_use_that_it_bounds() {
        let in_use = MemoryUse { resident: 500, resident_files: 20, data: 600, mapped: 900 };
        for ([resident, data, mapped], reusable, expected) in [
            ([None, None, None], 0, None),
            ([Some(1000), None, None], 0, Some((1000, 500))),
            ([Some(1000), Some(1050), None], 0, Some((1050, 600))),
            ([Some(1000), Some(1050), Some(1200)], 0, Some((1200, 900))),
            ([None, Some(1000), None], 300, Some((1000, 300))),
            ([None, None, Some(1000)], 300, Some((1000, 600))),
            ([Some(1000), None, None], 100, Some((1000, 500))),
            ([Some(1000), None, None], 300, Some((1000, 320))),
        ] {
            let limits = MemoryLimits { resident, data, mapped };
            let found = closest(limits, in_use, reusable).map(|memory| (memory.limit, memory.used));
            assert_eq!(found, expected, "{limits:?}, {reusable} reusable");
        }
    }

    #[test]
    fn start_counts_page_tables_but_no_files() {
        let in_use = without_files(MemoryUse { resident: 6_000, resident_files: 880, data: 7_000, mapped: 9_000 });
        let limits = MemoryLimits { resident: Some(5_500), data: None, mapped: None };
        assert_eq!(closest(limits, in_use, 0), Some(Memory { limit: 5_500, used: 5_130 }));
    }

    #[test]
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    fn freed_memory_counts_as_unused_only_where_the_largest_value_fits() {
        const IS_ALONE: &str = "SYNOD_TEST_IS_ALONE";
        // Other tests would change the heap, so this one runs in a process of its own.
        if std::env::var_os(IS_ALONE).is_none() {
            let mut alone = std::process::Command::new(std::env::current_exe().unwrap());
            alone.args(["--exact", std::thread::current().name().unwrap()]);
            let output = alone.env(IS_ALONE, "1").output().unwrap();
            let text = String::from_utf8_lossy(&output.stdout);
            return assert!(text.contains("ok. 1 passed"), "{text}");
        }
        let mut meter = MemoryMeter::open().unwrap();
        let mut values = Vec::from_iter((0..400).map(|_| black_box(vec![1_u8; 100_000])));
        let full = meter.gauge.read().unwrap().data;
        meter.limits = MemoryLimits { resident: None, data: Some(full), mapped: None };
        let mut used_after_keeping_every = |nth: usize| {
            let freed = values.iter_mut().rev().enumerate().filter(|(index, _)| index % nth > 0);
            for (_, value) in freed {
                *value = Vec::new();
            }
            meter.measure(Time::ZERO).unwrap().used
        };
        assert!(used_after_keeping_every(5) >= full, "gaps of 400 kB");
        assert!(used_after_keeping_every(100) < full - 16_000_000, "gaps of 10 MB");

        // An emptied store leaves one large gap, below whatever was allocated last.
        values.truncate(1);
        let more = Vec::from_iter((0..2_000).map(|_| black_box(vec![1_u8; 100_000])));
        let _last = black_box(vec![1_u8; 100_000]);
        let limit = meter.gauge.read().unwrap().data;
        meter.limits.data = Some(limit);
        drop(more);
        assert!(meter.measure(Time::ZERO).unwrap().used < limit / 3, "one gap of 200 MB");
    }
}
