//! CPU time and memory of this process.
//!
//! Benchmarks read them on both sides: a node reports them in STATUS, and the load generator reads its own.

pub use crate::resident_bytes;
use rustix::time::{ClockId, clock_gettime};
use std::time::Duration;

/// CPU time of all threads since the start, user and system. It excludes later work of the kernel, such as writing back
/// pages.
pub fn cpu_time() -> Duration {
    let spent = clock_gettime(ClockId::ProcessCPUTime);
    let whole = u64::try_from(spent.tv_sec).unwrap_or(0);
    Duration::from_secs(whole) + Duration::from_nanos(u64::try_from(spent.tv_nsec).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_increases_cpu_time_and_memory_is_not_zero() {
        let before = cpu_time();
        let mut sum = 0u64;
        while cpu_time() == before {
            sum = sum.wrapping_mul(31).wrapping_add(1);
        }
        assert!(cpu_time() > before, "{sum}");
        assert!(resident_bytes().is_none_or(|bytes| bytes > 100_000));
    }
}
