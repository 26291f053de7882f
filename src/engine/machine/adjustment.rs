//! The settings of a machine that are not in [`Settings`](super::Settings), and may be changed after it is built.

use super::eviction::CachePrefix;
use crate::program::Executor;
use synod_paxos::replica::Thresholds;

/// A change to one setting.
#[derive(Debug)]
pub enum Adjustment {
    /// What runs programs. Without it, this node refuses them, but still applies their effects.
    Executor(Box<dyn Executor>),
    /// The size limit of a unit, `--redis-bytes`.
    UnitBytes(usize),
    /// `--history-bytes`.
    HistoryBytes(usize),
    /// `--evict`. It must be set before the node proposes writes.
    Evict(Vec<CachePrefix>),
    /// Every batch above this size is split into a chain, once the version in force allows that. For tests.
    EntryBytes(usize),
    /// Caps the space for cached replies, below what any quota would allow. For tests.
    ReplyRoomBytes(u64),
    /// Copying one byte counts as much work as copying this many. For tests.
    ByteScale(u64),
    /// The node proposes no entries of its own for the version or the barrier: the version in the settings is in force
    /// at once, and a new leader serves without a barrier. Agreement does not depend on either entry, but the
    /// guarantees of log time do. For the playground.
    NoHousekeeping,
    /// See [`synod_paxos::Replica::omit_early_heartbeats`].
    NoEarlyHeartbeats,
    /// See [`synod_paxos::Replica::set_thresholds`].
    Thresholds(Thresholds),
    /// Turns off the adaptive rules: complaints, the growing election timeout and the forward window. For the control runs
    /// of `safeguards-do-no-harm`.
    NoSafeguards,
}
