//! Operations on a data directory, with errors that name it or its file.

use super::error::{Failure, OpenError};
use super::files::{Files, LockError};

/// Creates the directory if it is missing, and locks it (`one-process-per-directory`).
pub(super) fn take_directory<Fs: Files>(files: &Fs) -> Result<Fs::Lock, OpenError> {
    files.create_directory().map_err(|source| OpenError::CannotWrite { directory: files.directory(), source })?;
    lock_directory(files)
}

/// Locks a directory that exists.
pub(super) fn lock_directory<Fs: Files>(files: &Fs) -> Result<Fs::Lock, OpenError> {
    let directory = files.directory();
    match files.lock() {
        Ok(lock) => Ok(lock),
        Err(LockError::Held(pid)) => Err(OpenError::Locked { directory, pid }),
        Err(LockError::Io(source)) => Err(OpenError::CannotWrite { directory, source }),
    }
}

/// The names of all files in the directory.
pub(crate) fn names<Fs: Files>(files: &Fs) -> Result<Vec<String>, Failure> {
    files.list().map_err(|source| Failure::new("list", files.directory(), source))
}

/// Opens an existing file.
pub(crate) fn open<Fs: Files>(files: &Fs, name: &str) -> Result<Fs::File, Failure> {
    files.open(name).map_err(|source| Failure::new("open", files.path(name), source))
}

/// Removes a file. A crash before [`sync_directory`] may bring it back.
pub(crate) fn remove<Fs: Files>(files: &Fs, name: &str) -> Result<(), Failure> {
    files.remove(name).map_err(|source| Failure::new("remove", files.path(name), source))
}

/// Renames a file. The new name is durable only after [`sync_directory`].
pub(super) fn rename<Fs: Files>(files: &Fs, from: &str, to: &str) -> Result<(), Failure> {
    files.rename(from, to).map_err(|source| Failure::new("rename", files.path(from), source))
}

/// Makes the names in the directory durable.
pub(super) fn sync_directory<Fs: Files>(files: &Fs) -> Result<(), Failure> {
    files.sync_directory().map_err(|source| Failure::new("sync", files.directory(), source))
}
