//! A directory while a backup is restored into it.
//!
//! `unfinished-restore-is-refused`: The file `RESTORING` is the first thing that a restore creates, before it reads the
//! backup, and is removed only when the snapshot is durable. A node refuses a directory with this file. It would
//! otherwise take the directory for a new one, and could found an empty cluster.
//!
//! A restore can always be repeated: it replaces what an unfinished one left, and accepts a finished one of the same
//! backup, since a restore of several directories may have failed at a later one.
//!
//! A restore that cannot even create the file, or never runs, leaves an empty directory. `synod init --restored`
//! refuses that.
//!
//! Not here: the snapshot that is written ([`backup`]).

use super::backup::{self, Proven};
use super::directory::{names, remove, sync_directory, take_directory};
use super::error::{Failure, OpenError, unless_missing};
use super::file_names::{TEMPORARY_SUFFIX, segment_of};
use super::files::{File, Files, LOCK_NAME};
use super::identity::IDENTITY_NAME;
use super::snapshot::snapshot_of;
use super::synced_mark::SYNCED_NAME;
use std::{fmt, io};

/// The empty file that marks an unfinished restore.
pub const MARKER_NAME: &str = "RESTORING";
/// While its directory has this empty file, a node does not start without `--users`. A restore may create it.
pub const USERS_NAME: &str = "NEEDS_USERS";
/// The only entry of a new ext4 volume.
pub const OF_NEW_VOLUME: &str = "lost+found";
/// Number of names listed in an error message.
const NAMES_MAX: usize = 3;

/// A restore into one directory. If it is dropped before [`Restore::finish`], nodes refuse the directory.
#[derive(Debug)]
pub struct Restore<Fs: Files> {
    files: Fs,
    content: Content,
    _lock: Fs::Lock,
}

/// What a directory holds before a restore.
#[derive(Debug, PartialEq, Eq)]
enum Content {
    /// Nothing, or what an unfinished restore left.
    Nothing,
    /// The snapshot of a finished restore, on which no node has started.
    Snapshot(String),
}

/// Why a directory cannot be restored.
#[derive(Debug)]
pub enum RestoreError {
    /// It holds files that a restore must not replace.
    Occupied {
        /// The path of the directory.
        directory: String,
        /// The names of these files, ascending.
        names: Vec<String>,
    },
    /// It holds one snapshot, which this restore would not have written. The path of that file.
    OtherSnapshot(String),
    /// The directory cannot be written, or the backup cannot be read.
    File(OpenError),
}

/// Checks that a backup may be restored into the directory, which need not exist. Changes nothing.
pub fn check<Fs: Files>(files: &Fs) -> Result<(), RestoreError> {
    content(files).map(|_| ())
}

impl<Fs: Files> Restore<Fs> {
    /// Creates the directory if necessary, marks it durably, and locks it. A finished restore is not marked: a bad
    /// backup must not spoil it.
    pub fn begin(files: Fs) -> Result<Restore<Fs>, RestoreError> {
        if content(&files)? == Content::Nothing {
            let cannot_write = |source| OpenError::CannotWrite { directory: files.directory(), source };
            files.create_directory().map_err(cannot_write)?;
            files.create(MARKER_NAME).map_err(cannot_write)?;
            sync_directory(&files)?;
        }

        let lock = take_directory(&files)?;
        let content = content(&files)?; // a node may have started before the lock was taken
        Ok(Restore { files, content, _lock: lock })
    }

    /// The names of the files that belong to this restore.
    pub fn names(&self) -> Result<Vec<String>, Failure> {
        let mut names = names(&self.files)?;
        names.retain(|name| is_of_restore(name));
        Ok(names)
    }

    /// The names of the files that [`Restore::begin`] has written. A snapshot that it found may not be of this backup.
    pub fn names_of_beginning(&self) -> Result<Vec<String>, Failure> {
        let mut names = self.names()?;
        names.retain(|name| !is_snapshot(name));
        Ok(names)
    }

    /// Whether nodes refuse the directory until [`Restore::finish`].
    pub fn is_marked(&self) -> bool {
        self.content == Content::Nothing
    }

    /// Writes the snapshot of a verified backup, or verifies the one that a finished restore has written.
    pub fn write<F: File>(&self, backup: F, path: &str, proven: &Proven) -> Result<(), RestoreError> {
        if let Content::Snapshot(name) = &self.content {
            return self.compare(name, proven);
        }
        for name in self.names()?.iter().filter(|name| is_snapshot(name)) {
            self.remove(name)?;
        }
        Ok(backup::begin_cluster(backup, path, proven, &self.files)?)
    }

    /// Lets nodes start on the directory. [`Restore::write`] must have succeeded.
    pub fn finish(self) -> Result<(), RestoreError> {
        self.remove(MARKER_NAME)?;
        self.remove(LOCK_NAME)?;
        Ok(sync_directory(&self.files)?)
    }

    fn compare(&self, name: &str, proven: &Proven) -> Result<(), RestoreError> {
        let path = self.files.path(name);
        let file = self.files.open(name);
        match backup::prove(file.map_err(|source| Failure::new("read", &path, source))?, &path) {
            Ok(found) if found.header == proven.beginning => Ok(()),
            Err(OpenError::Failed(failure)) => Err(failure.into()),
            Ok(_) | Err(_) => Err(RestoreError::OtherSnapshot(path)),
        }
    }

    fn remove(&self, name: &str) -> Result<(), Failure> {
        unless_missing(remove(&self.files, name)).map(drop)
    }
}

/// `unfinished-restore-is-refused`, for a directory without `IDENTITY`. Releases up to 0.3.0 write no marker, and leave
/// only their temporary file.
pub(super) fn refuse_unfinished<Fs: Files>(files: &Fs) -> Result<(), OpenError> {
    let names = names(files)?;
    let has_log = names.iter().any(|name| segment_of(name).is_some());
    let is_unfinished = |name: &String| name == MARKER_NAME || (!has_log && is_temporary_snapshot(name));
    if names.iter().any(is_unfinished) {
        Err(OpenError::UnfinishedRestore { directory: files.directory() })
    } else {
        Ok(())
    }
}

fn content<Fs: Files>(files: &Fs) -> Result<Content, RestoreError> {
    let mut names = match names(files) {
        Err(failure) if failure.source.kind() == io::ErrorKind::NotFound => Vec::new(),
        names => names?,
    };
    names.retain(|name| ![OF_NEW_VOLUME, LOCK_NAME, SYNCED_NAME, USERS_NAME].contains(&name.as_str()));

    let is_marked = names.iter().any(|name| name == MARKER_NAME);
    let is_left_over = |name: &String| is_temporary_snapshot(name) || (is_marked && is_of_restore(name));
    match names.as_slice() {
        [only] if snapshot_of(only).is_some() => Ok(Content::Snapshot(only.clone())),
        all if all.iter().all(is_left_over) => Ok(Content::Nothing),
        _ => Err(RestoreError::Occupied { directory: files.directory(), names }),
    }
}

fn is_of_restore(name: &str) -> bool {
    name == MARKER_NAME || name == LOCK_NAME || is_snapshot(name)
}

fn is_snapshot(name: &str) -> bool {
    snapshot_of(name).is_some() || is_temporary_snapshot(name)
}

fn is_temporary_snapshot(name: &str) -> bool {
    name.strip_suffix(TEMPORARY_SUFFIX).and_then(snapshot_of).is_some()
}

impl fmt::Display for RestoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RestoreError::Occupied { directory, names } => {
                let what = if names.iter().any(|name| name == IDENTITY_NAME) {
                    "it is the data directory of a node"
                } else {
                    "the directory is not empty"
                };
                let (shown, others) = names.split_at(names.len().min(NAMES_MAX));
                write!(f, "{directory}: {what}, it holds {}", shown.join(", "))?;
                if !others.is_empty() {
                    write!(f, " and {} more", others.len())?;
                }
                f.write_str("; restore into a new directory, or move these files away")
            }
            RestoreError::OtherSnapshot(file) => write!(
                f,
                "the directory is not empty: {file} is damaged, or comes from another backup or other flags; restore \
                 into a new directory, or move this file away"
            ),
            RestoreError::File(error) => error.finding().fmt(f),
        }
    }
}

impl std::error::Error for RestoreError {}

impl From<OpenError> for RestoreError {
    fn from(error: OpenError) -> RestoreError {
        RestoreError::File(error)
    }
}

impl From<Failure> for RestoreError {
    fn from(failure: Failure) -> RestoreError {
        RestoreError::File(failure.into())
    }
}
