//! Counts of durations in fixed buckets.

use std::time::Duration;

/// The upper bound of each bucket but the last, nanoseconds. A request takes 100 µs from memory, a sync of a disk 1 to
/// 100 ms, and the default deadline of a request is 5 s.
const BOUNDS_NS: [u64; 16] = [
    100_000,
    200_000,
    500_000,
    1_000_000,
    2_000_000,
    5_000_000,
    10_000_000,
    20_000_000,
    50_000_000,
    100_000_000,
    200_000_000,
    500_000_000,
    1_000_000_000,
    2_000_000_000,
    5_000_000_000,
    10_000_000_000,
];

/// How many durations were in which range.
#[derive(Clone, Debug, Default)]
pub struct Histogram {
    /// The last one is for durations above all bounds.
    buckets: [u64; BOUNDS_NS.len() + 1],
    sum: Duration,
}

impl Histogram {
    /// Counts a duration.
    pub fn record(&mut self, took: Duration) {
        let nanos = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        self.buckets[BOUNDS_NS.partition_point(|bound| *bound < nanos)] += 1;
        self.sum += took;
    }

    /// The number of durations.
    pub fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }

    /// The sum of all durations.
    pub fn sum(&self) -> Duration {
        self.sum
    }

    /// For each bound, in seconds: the number of durations up to it.
    pub(crate) fn cumulative(&self) -> impl Iterator<Item = (f64, u64)> {
        let mut count = 0;
        BOUNDS_NS.iter().zip(&self.buckets).map(move |(bound, more)| {
            count += more;
            (Duration::from_nanos(*bound).as_secs_f64(), count)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_bucket_includes_its_bound_and_all_below() {
        let mut histogram = Histogram::default();
        for micros in [0, 100, 101, 5_000_000, 10_000_000, 10_000_001] {
            histogram.record(Duration::from_micros(micros));
        }
        let cumulative: Vec<(f64, u64)> = histogram.cumulative().collect();
        assert_eq!(cumulative[..2], [(0.0001, 2), (0.0002, 3)]);
        assert_eq!(cumulative[14..], [(5.0, 4), (10.0, 5)]);
        assert_eq!((histogram.count(), histogram.sum()), (6, Duration::from_micros(25_000_202)));
    }
}
