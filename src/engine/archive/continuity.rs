//! Whether a node's log continues an archive, and where a log file ends.

use super::names::{FolderName, Link, LogName, Position};
use synod_paxos::Slot;

/// A file with entries is finished after this time. With the wait for a silent node, a write is stored within 15 s.
const FILE_MS: u64 = 10_000;
/// A file without entries is finished after this time. It proves that nothing was written.
const EMPTY_FILE_MS: u64 = 60_000;
/// A file is also finished at this size, because after a crash its entries must still be in the nodes' caches.
const FILE_BYTES: u64 = 8 << 20;
/// After a gap, the archive does not count as up to date for this time. The alert needs 5 minutes to fire.
const GAP_ALERT_MS: u64 = 15 * 60_000;

/// What a node that is up to date says about its log.
#[derive(Clone, Debug)]
pub struct Head {
    /// The node's cluster.
    pub cluster_id: u64,
    /// The addresses of the members.
    pub members: Vec<String>,
    /// The end of the node's log.
    pub applied: Position,
    /// The digest of the slot that it was asked about. `None`: it is no longer in memory.
    pub digest: Option<u64>,
    /// The checksum of the entry in that slot. `None`: it is no longer in memory.
    pub crc: Option<u32>,
}

impl Head {
    /// How the node's log relates to an archive that ends at `end`. `None`: the node cannot show it.
    ///
    /// Nodes that restart from old copies repeat slots and revisions under the same cluster id. The digest shows that. A
    /// node keeps entries for longer than digests, and an entry has its ballot and time, so its checksum serves as well.
    pub fn link_to(&self, cluster_id: u64, end: &Position) -> Option<Link> {
        if self.cluster_id != cluster_id {
            return Some(Link::New);
        }
        if self.applied.slot < end.slot || self.applied.revision < end.revision {
            return Some(Link::Rewound);
        }

        let is_same_entry = if end.crc == 0 { None } else { self.crc.map(|crc| crc == end.crc) };
        let is_same = self.digest.map(|digest| digest == end.digest).or(is_same_entry)?;
        Some(if is_same { Link::Continued } else { Link::Rewound })
    }
}

/// Whether to finish a file that follows `stored`, and has `frame_bytes` of entries up to `end`.
pub fn is_file_due(stored: &Position, end: &Position, frame_bytes: u64) -> bool {
    let age_ms = end.unix_ms.abs_diff(stored.unix_ms);
    match frame_bytes {
        0 => age_ms >= EMPTY_FILE_MS,
        bytes => age_ms >= FILE_MS || bytes >= FILE_BYTES,
    }
}

/// Whether these files, in the order of their slots, have every slot from a backup to their end.
pub fn joins_up(backup: Slot, logs: &[LogName]) -> bool {
    let extend = |reached: Slot, log: &LogName| (log.first <= reached.next()).then(|| reached.max(log.end.slot));
    logs.iter().try_fold(backup, extend).is_some()
}

/// Whether the log has broken off shortly before the Unix time `now_ms`, so that the alert must fire.
pub fn has_recent_gap(folders: &[FolderName], now_ms: u64) -> bool {
    let mut gaps = folders.iter().filter(|folder| matches!(folder.link, Link::Gap | Link::Rewound));
    gaps.any(|gap| gap.unix_ms.abs_diff(now_ms) < GAP_ALERT_MS)
}
