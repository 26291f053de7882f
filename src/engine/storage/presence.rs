//! Whether the files of a running node are still there: somebody may delete, rename or replace them, or the directory.
//!
//! An open file keeps working without its name, and a pass of the scrub can take hours. So the names and headers
//! are checked separately. Invariant:
//! * `missing-file-is-damage`: A file that has lost its name is reported like any other damage. An operation that does
//!   not find its file is given up or repeated, and does not count as a disk failure.
//!
//! Not here: when the check runs (`turn::file_work`), and the repair (`snapshots::repair`).

use super::directory::{names, take_directory};
use super::error::{Damage, DamageKind, Failure, OpenError, StorageError, unless_missing};
use super::file_names::{DAMAGED_SUFFIX, IDENTITY_NAME, archived_name};
use super::files::{File, Files};
use super::identity::Identity;
use super::scrub::Finding;
use super::segment::{check_header, segment_name, segment_of};
use super::snapshot::{SnapshotReader, snapshot_name, snapshot_of};
use super::unreadable::Retry;
use super::{Storage, replacement, restore};
use std::io;
use synod_paxos::Slot;

impl<Fs: Files> Storage<Fs> {
    /// Returns the missing files whose content a start needs, and recreates the other missing files. `snapshots` are
    /// those that the node keeps.
    ///
    /// # Errors
    /// The directory is gone and cannot be created again, or another one has taken its place.
    pub(crate) fn find_missing(&mut self, snapshots: &[Slot]) -> Result<Vec<Finding>, StorageError> {
        if !self.files.holds(&self.lock) {
            self.take_directory_again(snapshots)?;
        }
        let Ok(names) = names(&self.files) else {
            return Ok(Vec::new()); // `passing-error-costs-no-file`
        };
        let is_there = |name: &String| names.binary_search(name).is_ok();
        self.mark.check(&self.files);
        self.set_strays_aside(&names)?;
        // One attempt for each loss: on a full disk, each would log a warning.
        let has_spare = is_there(&replacement::spare_name(IDENTITY_NAME));
        if std::mem::replace(&mut self.has_spare, has_spare) && !has_spare {
            unless_missing(replacement::keep_space(&self.files, IDENTITY_NAME, self.identity.encode().len()))?;
        }
        let others = snapshots.iter().map(|slot| snapshot_name(*slot)).chain([IDENTITY_NAME.into()]);
        let missing = others.filter(|name| !is_there(name)).chain(self.wal.find_missing(is_there).map(segment_name));
        let mut found = Vec::from_iter(missing.map(|name| Damage::missing(self.files.path(&name))));
        if found.is_empty() {
            found.extend(self.find_replaced(snapshots));
        }
        Ok(found.into_iter().filter_map(Finding::of).collect())
    }

    /// A file whose header shows that something else has taken its name. Read errors are left to the scrub.
    fn find_replaced(&self, snapshots: &[Slot]) -> Option<Damage> {
        let (files, retry) = (&self.files, Retry::NoWait);
        let segments = self.wal.needed_segments().map(|it| check_header(files, it, self.identity.log_id, retry).err());
        let snapshots =
            snapshots.iter().map(|slot| SnapshotReader::open_with(files, &snapshot_name(*slot), retry).err());
        segments.chain(snapshots).chain([Identity::read_with(files, retry).err()]).find_map(|error| match error? {
            OpenError::Damage(damage) if damage.kind != DamageKind::Unreadable => Some(damage),
            _ => None,
        })
    }

    /// Whether a start would find `IDENTITY`, the log and these snapshots, as far as their headers on the disk show.
    pub(crate) fn could_start(&self, snapshots: &[Slot]) -> bool {
        let is_readable = |name: &str| self.files.open(name).map(|file| file.forget_cached(0, 0)).is_ok();
        let has_segment = |segment| {
            is_readable(&segment_name(segment))
                && check_header(&self.files, segment, self.identity.log_id, Retry::NoWait).is_ok()
        };
        let has_snapshot =
            |name: String| is_readable(&name) && SnapshotReader::open_with(&self.files, &name, Retry::NoWait).is_ok();
        self.has_own_identity() == Some(true)
            && self.wal.needed_segments().all(has_segment)
            && snapshots.iter().map(|slot| snapshot_name(*slot)).all(has_snapshot)
    }

    /// Whether `IDENTITY` is that of this start; `None` if the file is missing or damaged, and so shows nothing.
    fn has_own_identity(&self) -> Option<bool> {
        match Identity::read_with(&self.files, Retry::NoWait) {
            Ok(None) | Err(OpenError::Damage(_)) => None,
            found => Some(found.is_ok_and(|found| found.is_some_and(|found| found.starts == self.identity.starts))),
        }
    }

    /// `one-process-per-directory`: the lock was lost with its file. Data that somebody has put at this path, such as a
    /// restored backup, is never overwritten.
    fn take_directory_again(&mut self, snapshots: &[Slot]) -> Result<(), StorageError> {
        let directory = self.files.directory();
        let refusal = |why: String| Failure::new("keep using", &directory, io::Error::other(why)).into();
        let is_foreign = |name: &String| {
            name == restore::MARKER_NAME
                || segment_of(name).is_some_and(|segment| !self.wal.has_segment(segment))
                || snapshot_of(name).is_some_and(|slot| !snapshots.contains(&slot))
        };
        let names = unless_missing(names(&self.files))?.unwrap_or_default();
        if !self.has_own_identity().unwrap_or_else(|| !names.iter().any(is_foreign)) {
            return Err(refusal("it was replaced by a directory with other data".into()));
        }
        if !self.files.is_on_same_disk() {
            return Err(refusal("its disk is no longer mounted there".into()));
        }
        self.lock = take_directory(&self.files).map_err(|error| refusal(error.to_string()))?;
        self.has_spare = true;
        log::warn!("{directory} or its lock file was deleted or replaced; this node has locked it again");
        Ok(())
    }

    /// Somebody has put back segments that the log no longer has. A start would take the gap after them for a loss.
    fn set_strays_aside(&self, names: &[String]) -> Result<(), Failure> {
        let is_stray = |name: &&String| segment_of(name).is_some_and(|segment| segment < self.wal.first_segment());
        for name in names.iter().filter(is_stray) {
            let renamed = self.files.rename(name, &archived_name(name, self.identity.start().token));
            let path = self.files.path(name);
            unless_missing(renamed.map_err(|source| Failure::new("rename", &path, source)))?;
            log::warn!("{path} is no longer part of the log, and is kept as *{DAMAGED_SUFFIX}");
        }
        Ok(())
    }
}
