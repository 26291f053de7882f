//! How long the last syncs of the log took.

use std::time::Duration;

const SYNCS_KEPT: usize = 9;

/// The last syncs, and their median.
#[derive(Debug, Default)]
pub(in crate::machine) struct SyncTimes {
    /// A ring.
    recent: [Duration; SYNCS_KEPT],
    count: usize,
    median: Duration,
    longest: Duration,
}

impl SyncTimes {
    pub(in crate::machine) fn push(&mut self, took: Duration) {
        self.recent[self.count % SYNCS_KEPT] = took;
        self.count += 1;
        let mut sorted = self.recent;
        let sorted = &mut sorted[..self.count.min(SYNCS_KEPT)];
        sorted.sort_unstable();
        self.median = sorted[sorted.len() / 2];
        self.longest = sorted[sorted.len() - 1];
    }

    /// Zero before the first sync.
    pub(in crate::machine) fn median(&self) -> Duration {
        self.median
    }

    /// Whether the event loop may wait for the next sync: the median is short, and no sync has delayed a heartbeat.
    pub(in crate::machine) fn are_fast(&self, fast_sync: Duration, heartbeat: Duration) -> bool {
        self.median < fast_sync && self.longest < heartbeat
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_slow_by_its_median_or_for_nine_syncs_after_a_long_one() {
        let mut times = SyncTimes::default();
        let mut are_fast_after = |micros: &[u64]| {
            for took in micros {
                times.push(Duration::from_micros(*took));
            }
            times.are_fast(Duration::from_micros(500), Duration::from_millis(50))
        };
        assert!(are_fast_after(&[]));
        assert!(are_fast_after(&[100, 100, 100, 100, 100, 2_000, 2_000, 2_000, 49_000]));
        assert!(!are_fast_after(&[500]));
        assert!(are_fast_after(&[499; 9]));
        assert!(!are_fast_after(&[50_000, 100, 100, 100, 100, 100, 100, 100, 100]));
        assert!(are_fast_after(&[100]));
    }
}
