//! Whether the files of a running node are still there: somebody may delete, rename or replace them.
//!
//! An open file keeps working without its name, and a pass of the scrub can take hours. So the names and headers
//! are checked separately. Invariants:
//! * `missing-file-is-damage`: A file that has lost its name is reported like any other damage. An operation that does
//!   not find its file is given up or repeated, and does not count as a disk failure.
//! * `lost-directory-is-final`: If the path no longer leads to the locked directory, the files have failed for good. The
//!   node cannot know from which directory its operator will start it next.
//!
//! Not here: when the check runs (`turn::file_work`), and the repair (`snapshots::repair`).

use super::directory::{lock_directory, names, rename};
use super::error::{Damage, DamageKind, Failure, OpenError, StorageError, unless_missing};
use super::file_names::{DAMAGED_SUFFIX, IDENTITY_NAME, archived_name};
use super::files::{File, Files, out_of_place};
use super::identity::Identity;
use super::scrub::Finding;
use super::segment::{check_header, segment_name, segment_of};
use super::snapshot::{SnapshotReader, snapshot_name};
use super::unreadable::Retry;
use super::{Storage, replacement};
use std::io;
use synod_paxos::Slot;

impl<Fs: Files> Storage<Fs> {
    /// Checks that the directory is still as the node needs it, and repairs what it can at once: it takes a lost lock
    /// again, sets stray segments aside, and recreates the files whose content no start needs.
    ///
    /// Returns the files that a start needs and that are missing or replaced, for the caller to repair. `snapshots` are
    /// those that the node keeps.
    ///
    /// # Errors
    /// The path leads elsewhere or nowhere, or another process has locked the directory.
    pub(crate) fn find_missing(&mut self, snapshots: &[Slot]) -> Result<Vec<Finding>, StorageError> {
        self.keep_lock().map_err(|why| Failure::new("keep using", self.files.directory(), why))?;
        let Ok(names) = names(&self.files) else {
            // The error may be transient, so no file counts as missing (`passing-error-costs-no-file`).
            return Ok(Vec::new());
        };
        let is_there = |name: &String| names.binary_search(name).is_ok();

        self.mark.check(&self.files);
        self.set_strays_aside(&names)?;

        // The spare file reserves disk space for the next `IDENTITY`. Try to recreate it only once after it has
        // vanished: on a full disk, every check would fail again and log a warning.
        let has_spare = is_there(&replacement::spare_name(IDENTITY_NAME));
        let had_spare = std::mem::replace(&mut self.has_spare, has_spare);
        if had_spare && !has_spare {
            unless_missing(replacement::keep_space(&self.files, IDENTITY_NAME, self.identity.encode().len()))?;
        }

        let others = snapshots.iter().map(|slot| snapshot_name(*slot)).chain([IDENTITY_NAME.into()]);
        let missing = others.filter(|name| !is_there(name)).chain(self.wal.find_missing(is_there).map(segment_name));
        let mut found = Vec::from_iter(missing.map(|name| Damage::missing(self.files.path(&name))));
        found.extend(self.find_replaced(snapshots));
        Ok(found.into_iter().filter_map(Finding::of).collect())
    }

    /// The files whose headers show that they were replaced, cut or overwritten. Read errors are left to the scrub.
    fn find_replaced(&self, snapshots: &[Slot]) -> Vec<Damage> {
        let files = &self.files;
        let retry = Retry::NoWait;
        let segments = self.wal.needed_segments().map(|it| check_header(files, it, self.identity.log_id, retry).err());
        let snapshots =
            snapshots.iter().map(|slot| SnapshotReader::open_with(files, &snapshot_name(*slot), retry).err());
        let errors = segments.chain(snapshots).chain([Identity::read_with(files, retry).err()]);
        Vec::from_iter(errors.filter_map(|error| match error? {
            OpenError::Damage(damage) if damage.kind != DamageKind::Unreadable => Some(damage),
            _ => None,
        }))
    }

    /// Whether a start would find this directory with `IDENTITY`, the log and these snapshots, as far as their headers
    /// on the disk show.
    pub(crate) fn could_start(&self, snapshots: &[Slot]) -> bool {
        let is_readable = |name: &str| self.files.open(name).map(|file| file.forget_cached(0, 0)).is_ok();
        let has_segment = |segment| {
            is_readable(&segment_name(segment))
                && check_header(&self.files, segment, self.identity.log_id, Retry::NoWait).is_ok()
        };
        let has_snapshot =
            |name: String| is_readable(&name) && SnapshotReader::open_with(&self.files, &name, Retry::NoWait).is_ok();
        let is_own = |found: Identity| found.starts == self.identity.starts;

        self.files.is_in_place()
            && self.files.holds(&self.lock)
            && Identity::read_with(&self.files, Retry::NoWait).is_ok_and(|found| found.is_some_and(is_own))
            && self.wal.needed_segments().all(has_segment)
            && snapshots.iter().map(|slot| snapshot_name(*slot)).all(has_snapshot)
    }

    /// `one-process-per-directory`: a lock is lost with its file, so it is taken again.
    fn keep_lock(&mut self) -> io::Result<()> {
        if !self.files.is_in_place() {
            return Err(out_of_place()); // `lost-directory-is-final`
        }
        if !self.files.holds(&self.lock) {
            self.lock = lock_directory(&self.files).map_err(io::Error::other)?;
            log::warn!("the lock file of {} was deleted or replaced, and is written again", self.files.directory());
        }
        Ok(())
    }

    /// Somebody has put back segments that the log no longer has. A start would take the gap after them for a loss.
    fn set_strays_aside(&self, names: &[String]) -> Result<(), Failure> {
        let is_stray = |name: &&String| segment_of(name).is_some_and(|segment| segment < self.wal.first_segment());
        for name in names.iter().filter(is_stray) {
            unless_missing(rename(&self.files, name, &archived_name(name, self.identity.start().token)))?;
            let path = self.files.path(name);
            log::warn!("{path} is no longer part of the log, and is kept as *{DAMAGED_SUFFIX}");
        }
        Ok(())
    }
}
