//! How a node divides its memory among everything that it holds besides the data.
//!
//! `shares-fit-memory`: Each cache and queue is bounded by a fraction of the node's memory. All of them together leave a
//! quarter of it to the data and to the request that is running.
//!
//! Not here: the quota, which follows from the remaining memory (`synod_node::memory`), and what one request may take
//! (`machine::admission`).

const MIB: u64 = 1 << 20;

/// Something whose bound follows the node's memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Share {
    /// The default of `--buffer-bytes`.
    Buffers,
    /// The default of `--queue-bytes`.
    Queues,
    /// The default of `--log-cache-bytes`.
    LogCache,
    /// The default of `--history-bytes`. Old values get this much, and ended collections as much again.
    History,
    /// The recent changes, which watches read.
    Changes,
    /// The messages and events that wait for subscribers.
    Notices,
    /// The replies that are too large for a client's record.
    LargeReplies,
    /// The strings that a leader has copied for the programs of its open entries.
    OpenCopies,
    /// All watches. The searches of reads at old revisions borrow what they leave.
    Watches,
    /// The texts of cached scripts.
    Scripts,
}

impl Share {
    /// The limit in bytes at a node with `memory_bytes` of memory. `None` means that the node's memory size is unknown.
    pub const fn bytes(self, memory_bytes: Option<u64>) -> usize {
        let (fraction, least, most) = match self {
            Share::Buffers => (8, 8 * MIB, 256 * MIB),
            Share::Queues => (8, 4 * MIB, 64 * MIB),
            Share::LogCache => (8, 0, 64 * MIB),
            Share::History => (32, 0, 32 * MIB),
            Share::Changes => (16, 4 * MIB, 32 * MIB),
            Share::Notices => (16, 8 * MIB, 64 * MIB),
            Share::LargeReplies => (16, 8 * MIB, 128 * MIB),
            Share::OpenCopies => (32, 4 * MIB, 128 * MIB),
            Share::Watches => (16, 8 * MIB, 64 * MIB),
            Share::Scripts => (32, 4 * MIB, 32 * MIB),
        };

        let bytes = match memory_bytes {
            Some(memory) if memory / fraction < least => least,
            Some(memory) if memory / fraction < most => memory / fraction,
            _ => most,
        };
        bytes as usize
    }
}

#[cfg(test)]
mod tests {
    use super::Share::*;
    use super::*;

    #[test]
    fn all_shares_together_leave_a_quarter_of_any_memory_from_128_mib_on() {
        let others = [Buffers, Queues, LogCache, Changes, Notices, LargeReplies, OpenCopies, Watches, Scripts];
        for memory in (128..9_000).step_by(7).map(|mebibytes| mebibytes * MIB) {
            let history = 2 * History.bytes(Some(memory));
            let sum = history + others.iter().map(|share| share.bytes(Some(memory))).sum::<usize>();
            assert!(sum as u64 <= memory / 4 * 3, "{sum} of {memory} bytes");
        }
    }
}
