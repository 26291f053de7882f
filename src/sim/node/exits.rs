//! How a node's process ends, and the check that a fault explains each exit and each refused start.

use super::SimNode;
use crate::report::Violation;
use crate::shared::Shared;
use std::fmt;
use synod_engine::fatal::Fatal;
use synod_engine::recover::RecoverError;
use synod_engine::storage::sim::{Fault as DiskFault, Op as DiskOp};
use synod_engine::storage::{OpenError, StorageError};

/// Part of the error message of a node that cannot apply an entry of a newer protocol version.
const NEEDS_NEWER: &str = "a newer version is needed";

/// How a process stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StopCause {
    /// It was killed or ended by itself: the page cache stays, and its connections close.
    Killed,
    /// The power failed: unsynced writes are lost, and its connections go silent.
    PowerLost,
}

/// Why a process ended. Each of these has a legitimate cause, so none is a violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    /// The power failed during a file operation.
    PowerCut,
    /// It was killed during a file operation.
    KilledInOperation,
    /// A write failed.
    WriteFailed,
    /// A sync failed.
    SyncFailed,
    /// The disk is full, including the reserve.
    NoSpace,
    /// The log is damaged.
    Damaged,
    /// The cluster uses a version of the protocol that the build does not know.
    Outdated,
    /// It has stored a fetched snapshot, but has too little memory to load it next to its old state.
    NeedsRestart,
    /// It was asked to shut down.
    Finished,
}

impl SimNode {
    pub(super) fn failures(&self, op: DiskOp) -> u64 {
        self.disk.fired().get(&(op, DiskFault::Io)).copied().unwrap_or_default()
    }

    /// Number of short and interrupted writes, over all starts.
    pub(crate) fn short_writes(&self) -> u64 {
        let fired = self.disk.fired();
        let of = |fault| fired.get(&(DiskOp::Write, fault)).copied().unwrap_or_default();
        of(DiskFault::Short) + of(DiskFault::Interrupted)
    }

    /// The failed disk operation that explains the end of this process, if there is one.
    fn failed_disk_operation(&self) -> Option<Exit> {
        let (syncs, writes) = self.failed_before;
        if self.failures(DiskOp::Sync) > syncs {
            return Some(Exit::SyncFailed);
        }
        (self.failures(DiskOp::Write) > writes).then_some(Exit::WriteFailed)
    }

    /// How the process is to end during the current file operation, if it is.
    fn exit_in_operation(&self) -> Option<Exit> {
        let ending = if self.is_killed_in_operation {
            Exit::KilledInOperation
        } else {
            Exit::PowerCut
        };
        self.disk.is_cut().then_some(ending)
    }

    /// Whether the node runs an older build, and `reason` says that it needs a newer one.
    pub(super) fn is_told_to_upgrade(&self, reason: &str) -> bool {
        !self.has_newest_build() && reason.contains(NEEDS_NEWER)
    }

    /// Returns the exit that explains why the node did not start. Without a fault that explains it, the refusal is a
    /// violation.
    pub(super) fn check_refused_start(&self, why: &RecoverError, shared: &Shared) -> Result<Exit, Violation> {
        if let Some(ending) = self.exit_in_operation() {
            return Ok(ending);
        }
        if self.is_told_to_upgrade(&why.to_string()) {
            return Ok(Exit::Outdated);
        }

        // A change of members can leave a damaged node as the only voter, which has no peer to recover from.
        let is_alone = shared.checks.borrow().intact_voters().iter().any(|(voters, _)| *voters == [self.id]);
        match (why, self.failed_disk_operation()) {
            (
                RecoverError::Directory(
                    OpenError::Damage(_) | OpenError::NoSnapshot { .. } | OpenError::Missing { .. },
                ),
                _,
            ) if is_alone && !self.has_whole_files() => Ok(Exit::Damaged),
            (RecoverError::Directory(OpenError::Failed(_)), _) if self.is_full => Ok(Exit::NoSpace),
            (RecoverError::Directory(OpenError::Failed(_)), Some(ending)) => Ok(ending),
            _ => Err(Violation {
                rule: "sound-disk-starts",
                text: format!("{} does not start on a disk that is well: {why}", self.id),
            }),
        }
    }

    fn has_limited_memory(&self) -> bool {
        self.thresholds.unpaced_bytes < u64::MAX
            || self.process.as_ref().is_some_and(|process| process.env.heap.is_some())
    }

    fn is_acceptor_down(&self) -> bool {
        self.machine().is_some_and(|machine| machine.replica().acceptor().is_none())
    }

    /// Returns the exit that explains why the process has ended with `fatal`. Without a fault that explains it, that is
    /// a violation.
    pub(super) fn exit_of(&self, fatal: &Fatal) -> Result<Exit, Violation> {
        if let Some(ending) = self.exit_in_operation() {
            return Ok(ending);
        }

        match (fatal, self.failed_disk_operation()) {
            (Fatal::Storage(StorageError::Damage(_)), _) if self.flipped_bit.is_some() => Ok(Exit::Damaged),
            // A failed acceptor restarts from the log alone, so a deleted file can end the process.
            (Fatal::Storage(_), None) if self.deleted_after.is_some() && self.is_acceptor_down() => Ok(Exit::Damaged),
            (Fatal::Storage(_), _) if self.is_full => Ok(Exit::NoSpace),
            (Fatal::Storage(_), Some(ending)) => Ok(ending),
            (Fatal::NeedsRestart, _) if self.has_limited_memory() => Ok(Exit::NeedsRestart),
            (Fatal::Halt(reason), _) if self.is_told_to_upgrade(reason) => Ok(Exit::Outdated),
            _ => Err(Violation { rule: "halt-needs-cause", text: format!("{} ends itself: {fatal}", self.id) }),
        }
    }
}

impl fmt::Display for StopCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            StopCause::Killed => "the process ends",
            StopCause::PowerLost => "the power fails",
        })
    }
}

impl fmt::Display for Exit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Exit::PowerCut => "the power fails within a file operation",
            Exit::KilledInOperation => "it is killed within a file operation",
            Exit::WriteFailed => "a write failed",
            Exit::SyncFailed => "a sync failed",
            Exit::NoSpace => "its disk is full",
            Exit::Damaged => "its log is damaged",
            Exit::Outdated => "the cluster needs a newer build",
            Exit::NeedsRestart => "it has no memory for two states",
            Exit::Finished => "it was told to",
        })
    }
}
