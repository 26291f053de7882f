//! Gives a directory that root restores to the user who will run the node.
//!
//! That is taken to be the owner of the directory or, for a new one, of the directory in which it is created. Volumes of
//! containers and the state directories of systemd belong to the node's user.

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};

/// The future owner of a data directory.
pub(super) struct Owner {
    pub(super) user: u32,
    group: u32,
    directory: PathBuf,
    /// The directories that the restore creates.
    created: Vec<PathBuf>,
}

impl Owner {
    /// Must be called before the directory is created. `None`: the files stay with the user of this process.
    pub(super) fn of(directory: &Path) -> Option<Owner> {
        if !rustix::process::geteuid().is_root() {
            return None;
        }

        let directory = std::path::absolute(directory).ok()?;
        let missing = directory.ancestors().take_while(|path| !path.exists());
        let created: Vec<PathBuf> = missing.map(Path::to_owned).collect();
        // `new/..` is missing now, but will name a directory that the restore has not created.
        if created.iter().any(|path| path.file_name().is_none()) {
            return None;
        }

        let existing = fs::metadata(directory.ancestors().nth(created.len())?).ok()?;
        (existing.uid() != 0).then_some(Owner { user: existing.uid(), group: existing.gid(), directory, created })
    }

    /// Gives the new directories, and the files with these names, to the owner. No link is followed.
    pub(super) fn give(&self, names: &[String]) -> io::Result<()> {
        let files = names.iter().map(|name| self.directory.join(name));
        let mut paths = files.chain(self.created.iter().cloned());
        paths.try_for_each(|path| lchown(path, Some(self.user), Some(self.group)))
    }
}
