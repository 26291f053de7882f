//! The errors of a data directory: one variant for each cause, with the file, the offset, and the safe next step.

use super::file_names::IDENTITY_NAME;
use std::{fmt, io};
use synod_paxos::{NodeId, Slot};

/// The next step after damage that is not a torn tail. Every such error ends with it.
const NEXT_STEP: &str = "this directory may have held a vote, or the only copy of the data: keep it as it is. If the other \
    nodes are running, `synod status` names the next step. A node without peers needs `synod salvage` or a backup \
    (docs/troubleshooting.md, \"Damage\")";

/// A file operation that failed. After a failed write or sync, the content of the disk is unknown for good. A second
/// sync that succeeds would prove nothing, because the kernel has marked the pages clean.
#[derive(Debug, thiserror::Error)]
#[error("cannot {op} {file}: {source}")]
pub struct Failure {
    /// The operation, as a verb.
    pub op: &'static str,
    /// The path of the file.
    pub file: String,
    /// The error of the operating system.
    pub source: io::Error,
}

/// Bytes that differ from what this node synced, at a place that a torn tail cannot explain.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{file} is damaged at offset {offset} ({kind}): {what}")]
pub struct Damage {
    /// The path of the file.
    pub file: String,
    /// Bytes from the beginning of the file.
    pub offset: u64,
    /// The part of the file that is damaged.
    pub kind: DamageKind,
    /// A description.
    pub what: String,
}

/// The part of a file that is damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DamageKind {
    /// The file `IDENTITY`.
    Identity,
    /// The header of a segment of the log, or its length.
    SegmentHeader,
    /// The header of a unit of the log, or a unit that is not there.
    UnitHeader,
    /// The head of a record. The content of the record is unknown.
    RecordHead,
    /// The body of a record. The head still identifies the record.
    RecordBody,
    /// The header of a snapshot.
    SnapshotHeader,
    /// A block of a snapshot, or an item in it.
    SnapshotBlock,
    /// The trailer of a snapshot, or the checksum over all of it.
    SnapshotTrailer,
    /// The disk returns an error instead of the bytes.
    Unreadable,
    /// The file was deleted, renamed or replaced while the node was running.
    Missing,
}

/// Why a data directory cannot be used. Only [`OpenError::Failed`] can leave a changed directory.
#[derive(Debug)]
pub enum OpenError {
    /// A file operation failed.
    Failed(Failure),
    /// The directory cannot be created, or files cannot be written in it.
    CannotWrite {
        /// The path of the directory.
        directory: String,
        /// The error of the operating system.
        source: io::Error,
    },
    /// Another process uses the directory.
    Locked {
        /// The path of the directory.
        directory: String,
        /// The id of the other process, if it is known.
        pid: Option<u32>,
    },
    /// The directory has a newer disk format.
    NewerFormat {
        /// The file with that format.
        file: String,
        /// The format of the file.
        found: u32,
        /// The newest format that this build reads.
        supported: u32,
    },
    /// The log contains a whole record of a kind that only a newer build knows. It may be a promise, so it cannot be
    /// skipped.
    NewerRecord {
        /// The path of the file.
        file: String,
        /// Bytes from the beginning of the file.
        offset: u64,
        /// The byte of the record's kind.
        kind: u8,
    },
    /// The directory belongs to another node.
    OtherNode {
        /// The path of the directory.
        directory: String,
        /// The owner of the directory.
        found: NodeId,
        /// The node that was started.
        expected: NodeId,
    },
    /// The directory belongs to another cluster.
    OtherCluster {
        /// The path of the directory.
        directory: String,
        /// The cluster that the directory belongs to.
        found: String,
        /// The cluster that was given on the command line.
        expected: String,
    },
    /// The log begins after a slot that no undamaged snapshot covers.
    NoSnapshot {
        /// The path of the directory.
        directory: String,
        /// The log needs a snapshot of this slot or of a later one.
        needs: Slot,
        /// The newest undamaged snapshot, if there is one.
        newest: Option<Slot>,
        /// The damage of newer snapshots.
        damaged: Vec<Damage>,
    },
    /// The directory contains a snapshot of a founded cluster, but no other file of that cluster.
    StrayedSnapshot {
        /// The path of the snapshot.
        file: String,
        /// The cluster of the snapshot.
        cluster_id: u64,
    },
    /// A restore into the directory has begun, and has not finished.
    UnfinishedRestore {
        /// The path of the directory.
        directory: String,
    },
    /// The snapshot that a restore has written is damaged, and no cluster has been founded on it.
    DamagedRestore(Damage),
    /// Bytes are damaged outside the unit that was written last.
    Damage(Damage),
    /// A required file is missing.
    Missing {
        /// The path of the file.
        file: String,
        /// Why the file must exist.
        reason: String,
    },
}

/// Why the log cannot continue.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// A file operation failed. Final: the log refuses everything from now on.
    #[error(transparent)]
    Failed(#[from] Failure),
    /// The log was used after a failure.
    #[error("the log accepts no more writes after an earlier failure")]
    Broken,
    /// The disk returned other bytes than those that were synced.
    #[error("{0}; stop this node; then {NEXT_STEP}")]
    Damage(Damage),
    /// A record is larger than a segment.
    #[error("a record of {bytes} bytes exceeds the log's limit of {bytes_max}")]
    TooLarge {
        /// Bytes of the record with its header.
        bytes: usize,
        /// Maximum number of bytes that a segment can hold.
        bytes_max: usize,
    },
    /// Neither the log nor the disk has space for the append. Nothing of it was written.
    #[error("the disk is full: {bytes} bytes are needed, {room} are left")]
    Full {
        /// Bytes that the append needs.
        bytes: usize,
        /// Bytes that are left.
        room: usize,
    },
}

/// Whether the disk or the user's quota is full.
pub(super) fn is_no_space(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Whether the error is EIO.
pub(super) fn is_unreadable(error: &io::Error) -> bool {
    error.raw_os_error() == Some(rustix::io::Errno::IO.raw_os_error())
}

/// Turns the failure into `None` if the file or its directory does not exist (`missing-file-is-damage`).
pub(crate) fn unless_missing<T>(result: Result<T, Failure>) -> Result<Option<T>, Failure> {
    match result {
        Err(failure) if failure.is_missing() => Ok(None),
        result => result.map(Some),
    }
}

impl Damage {
    /// The report of the file at `path`, which is no longer there.
    pub(crate) fn missing(path: String) -> Damage {
        Damage { file: path, offset: 0, kind: DamageKind::Missing, what: "it was deleted or replaced".into() }
    }

    /// The name of the file in its directory.
    pub(crate) fn file_name(&self) -> &str {
        self.file.rsplit('/').next().unwrap_or(&self.file)
    }
}

impl Failure {
    /// Whether the only cause is a full disk.
    pub(crate) fn is_no_space(&self) -> bool {
        is_no_space(&self.source)
    }

    /// Whether the file or its directory does not exist.
    pub(crate) fn is_missing(&self) -> bool {
        self.source.kind() == io::ErrorKind::NotFound
    }

    /// Whether the disk itself works, so that another attempt may succeed.
    pub(crate) fn may_pass(&self) -> bool {
        self.is_no_space() || self.is_missing()
    }

    /// Whether the disk cannot read these bytes (EIO).
    pub(crate) fn is_unreadable(&self) -> bool {
        is_unreadable(&self.source)
    }

    /// The failure of `op` on `file`.
    pub fn new(op: &'static str, file: impl Into<String>, source: io::Error) -> Failure {
        let file = file.into();
        Failure { op, file, source }
    }
}

impl DamageKind {
    /// The name of the kind in logs and in JSON.
    pub fn name(self) -> &'static str {
        match self {
            DamageKind::Identity => "identity",
            DamageKind::SegmentHeader => "segment_header",
            DamageKind::UnitHeader => "unit_header",
            DamageKind::RecordHead => "record_head",
            DamageKind::RecordBody => "record_body",
            DamageKind::SnapshotHeader => "snapshot_header",
            DamageKind::SnapshotBlock => "snapshot_block",
            DamageKind::SnapshotTrailer => "snapshot_trailer",
            DamageKind::Unreadable => "unreadable",
            DamageKind::Missing => "missing",
        }
    }
}

impl fmt::Display for DamageKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl OpenError {
    /// Whether the log, and with it the promises of this node, is lost, while the owner of the directory is still
    /// known.
    pub(crate) fn is_loss_of_memory(&self) -> bool {
        match self {
            OpenError::Damage(damage) => damage.file_name() != IDENTITY_NAME,
            OpenError::NoSnapshot { .. } | OpenError::Missing { .. } => true,
            OpenError::Failed(_)
            | OpenError::CannotWrite { .. }
            | OpenError::Locked { .. }
            | OpenError::NewerFormat { .. }
            | OpenError::NewerRecord { .. }
            | OpenError::OtherNode { .. }
            | OpenError::StrayedSnapshot { .. }
            | OpenError::UnfinishedRestore { .. }
            | OpenError::DamagedRestore(_)
            | OpenError::OtherCluster { .. } => false,
        }
    }

    /// Whether the only cause is a full disk, so that a start succeeds once there is space.
    pub fn is_no_space(&self) -> bool {
        match self {
            OpenError::Failed(Failure { source, .. }) | OpenError::CannotWrite { source, .. } => is_no_space(source),
            _ => false,
        }
    }

    /// Whether a read failed without proof that the file is damaged, so that a later start may succeed.
    pub(crate) fn is_read_outage(&self) -> bool {
        matches!(self, OpenError::Failed(failure) if failure.op == "read" && failure.is_unreadable())
    }

    /// Whether the disk has answered any call with an I/O error, which may pass.
    pub fn is_io_error(&self) -> bool {
        matches!(self, OpenError::Failed(Failure { source, .. }) | OpenError::CannotWrite { source, .. } if is_unreadable(source))
    }

    /// The description without the next step.
    pub fn finding(&self) -> impl fmt::Display {
        Finding(self)
    }
}

/// An [`OpenError`] without the next step.
struct Finding<'a>(&'a OpenError);

impl fmt::Display for OpenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.finding().fmt(f)?;
        match self {
            OpenError::Damage(_) | OpenError::NoSnapshot { .. } | OpenError::Missing { .. } => {
                write!(f, "; {NEXT_STEP}")
            }
            _ if self.is_read_outage() => f.write_str(
                "; the error may be transient, so the file is kept: check the disk and the system log, then try again",
            ),
            _ => Ok(()),
        }
    }
}

impl fmt::Display for Finding<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            OpenError::Failed(failure) => failure.fmt(f),
            OpenError::CannotWrite { directory, source } => {
                write!(f, "the data directory {directory} cannot be written: {source}")
            }
            OpenError::Locked { directory, pid } => {
                write!(f, "the data directory {directory} is in use by another process")?;
                pid.map_or(Ok(()), |pid| write!(f, " (pid {pid})"))
            }
            OpenError::NewerFormat { file, found, supported } => write!(
                f,
                "{file} has disk format {found}, newer than {supported}, the newest that this build reads: start the \
                 newer build"
            ),
            OpenError::NewerRecord { file, offset, kind } => write!(
                f,
                "{file} holds a record of kind {kind:02x} at offset {offset}, which this build does not know: start the newer \
                 build"
            ),
            OpenError::OtherNode { directory, found, expected } => {
                write!(f, "the data directory {directory} belongs to node {}, not to node {}", found.0, expected.0)
            }
            OpenError::OtherCluster { directory, found, expected } => {
                write!(f, "the data directory {directory} belongs to cluster {found:?}, not to {expected:?}")
            }
            OpenError::NoSnapshot { directory, needs, newest, damaged } => {
                write!(f, "the log of {directory} begins after a snapshot of slot {needs}, and ")?;
                match newest {
                    Some(newest) => write!(f, "the newest intact snapshot is of slot {newest}")?,
                    None => write!(f, "there is no intact snapshot")?,
                }
                damaged.iter().try_for_each(|damage| write!(f, "; {damage}"))
            }
            OpenError::StrayedSnapshot { file, cluster_id } => write!(
                f,
                "{file} is a snapshot of cluster {cluster_id:016x}, and nothing else in its directory is of that cluster: to \
                 begin a new cluster with it, make directories by `synod restore`; if this node lost the rest of its \
                 directory, keep the snapshot: `synod status` names the next step \
                 (docs/troubleshooting.md, \"Losing a disk\")"
            ),
            OpenError::UnfinishedRestore { directory } => write!(
                f,
                "the restore into {directory} did not finish: repeat `synod restore` with the same --data-dir, or delete \
                 the directory if this node is to start without the backup (docs/backup.md)"
            ),
            OpenError::DamagedRestore(damage) => write!(
                f,
                "{damage}; this node would start without the restored data: move its directory away, and repeat `synod \
                 restore` (docs/backup.md)"
            ),
            OpenError::Damage(damage) => damage.fmt(f),
            OpenError::Missing { file, reason } => write!(f, "{file} is missing: {reason}"),
        }
    }
}

impl std::error::Error for OpenError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            OpenError::Failed(failure) => Some(&failure.source),
            OpenError::CannotWrite { source, .. } => Some(source),
            _ => None,
        }
    }
}

impl From<Failure> for OpenError {
    fn from(failure: Failure) -> OpenError {
        OpenError::Failed(failure)
    }
}

impl From<Damage> for OpenError {
    fn from(damage: Damage) -> OpenError {
        OpenError::Damage(damage)
    }
}

impl From<Damage> for StorageError {
    fn from(damage: Damage) -> StorageError {
        StorageError::Damage(damage)
    }
}

impl From<StorageError> for OpenError {
    /// Converts the errors of creating the first segments and of reading the log back.
    fn from(error: StorageError) -> OpenError {
        match error {
            StorageError::Failed(failure) => OpenError::Failed(failure),
            StorageError::Damage(damage) => OpenError::Damage(damage),
            other => OpenError::Failed(Failure::new("use", "the log", io::Error::other(other))),
        }
    }
}
