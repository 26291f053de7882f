//! How a node divides the memory that it may use between its buffers and its data.

use synod_engine::machine::Quota;
use synod_engine::memory_shares::Share;

/// Smallest `--queue-bytes`: the largest request must fit.
pub(super) const QUEUE_BYTES_MIN: u64 = 4 << 20;
/// Smallest `--buffer-bytes`: the largest frame must fit in each direction.
pub(super) const BUFFER_BYTES_MIN: u64 = 8 << 20;
/// Memory for everything without a flag: the program, open slots, and the recent changes for watches.
const OTHER_BYTES: u64 = 64 << 20;

/// The sizes that an operator has set, bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Given {
    pub(super) buffer: Option<u64>,
    pub(super) queue: Option<u64>,
    pub(super) cache: Option<u64>,
    pub(super) quota: Option<u64>,
}

/// All sizes, bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Sizes {
    pub(super) buffer: u64,
    pub(super) queue: u64,
    pub(super) cache: u64,
    pub(super) quota: Quota,
    /// The most data that fits twice. Whatever its quota is, a node paces the snapshots of more.
    pub(super) unpaced: u64,
}

impl Given {
    /// Adds the defaults for a process that may use `memory` bytes; `None`: the system does not say.
    pub(super) fn with_defaults(self, memory: Option<u64>) -> Sizes {
        let size = |given: Option<u64>, share: Share| given.unwrap_or(share.bytes(memory) as u64);
        let buffer = size(self.buffer, Share::Buffers);
        let queue = size(self.queue, Share::Queues);
        let cache = size(self.cache, Share::LogCache);
        let part_for_data = |numerator: u64, denominator: u64| {
            memory.map_or(u64::MAX, |memory| {
                let left = [buffer, queue, cache, OTHER_BYTES].into_iter().fold(memory, u64::saturating_sub);
                (left.saturating_mul(numerator) / denominator).max(memory / 16)
            })
        };
        // `snapshot-outruns-copies`: the last third holds the copies for a snapshot, and the gaps in the heap.
        let quota = Quota { bytes: self.quota.unwrap_or(part_for_data(2, 3)), is_explicit: self.quota.is_some() };
        Sizes { buffer, queue, cache, quota, unpaced: part_for_data(1, 2) }
    }
}

/// `--history-bytes`, or its default. It does not reduce the quota, because the history yields its memory to data.
pub(super) fn history_bytes(given: Option<u64>, memory: Option<u64>) -> usize {
    given.map_or(Share::History.bytes(memory), |given| usize::try_from(given).unwrap_or(usize::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn mebibytes(given: Given, memory: u64) -> [u64; 4] {
        let sizes = given.with_defaults(Some(memory * MIB));
        [sizes.buffer, sizes.queue, sizes.cache, sizes.quota.bytes].map(|bytes| bytes / MIB)
    }

    #[test]
    fn defaults_follow_the_memory() {
        assert_eq!(mebibytes(Given::default(), 8192), [256, 64, 64, 5162]);
        assert_eq!(mebibytes(Given::default(), 256), [32, 32, 32, 64]);
        assert_eq!(mebibytes(Given::default(), 16), [8, 4, 2, 1]);
        assert_eq!([256, 8192].map(|memory| history_bytes(None, Some(memory * MIB))), [8 << 20, 32 << 20]);
        assert_eq!(Given::default().with_defaults(None).quota, Quota::NONE);
        assert_eq!(Given::default().with_defaults(Some(1024 * MIB)).unpaced, 352 * MIB);
    }

    #[test]
    fn given_sizes_are_kept_and_reduce_the_default_quota() {
        let buffer = Some(100 * MIB);
        let quota = Some(900 * MIB);
        assert_eq!(mebibytes(Given { buffer, ..Given::default() }, 512), [100, 64, 64, 146]);
        let cache = Some(u64::MAX);
        assert_eq!(mebibytes(Given { cache, ..Given::default() }, 512)[3], 32);
        let given = Given { quota, ..Given::default() };
        assert_eq!(mebibytes(given, 512)[3], 900);
        assert!(given.with_defaults(None).quota.is_explicit);
    }
}
