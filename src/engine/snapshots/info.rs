//! What is known of a snapshot without its file.

use synod_paxos::Slot;
use synod_paxos::time::Time;

/// A complete snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotInfo {
    /// The last slot in it.
    pub slot: Slot,
    /// The store's revision in it. 0 also for an older one from before this start.
    pub revision: u64,
    /// Bytes of its file.
    pub bytes: u64,
    /// Digest of its content.
    pub content: u64,
    /// When it was taken or fetched. `None`: before this start.
    pub at: Option<Time>,
}

/// The snapshots of a node, as `status` shows them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotView {
    /// Complete snapshots, the newest first.
    pub kept: Vec<SnapshotInfo>,
    /// The snapshot that is being written: its slot, the bytes written, and the expected bytes.
    pub under_way: Option<(Slot, u64, u64)>,
    /// Bytes of the log since the newest.
    pub log_bytes: u64,
}

/// A snapshot that a peer offers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Offer {
    /// The last slot in it.
    pub slot: Slot,
    /// Bytes of its file.
    pub bytes: u64,
    /// Digest of its content.
    pub content: u64,
}
