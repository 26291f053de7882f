//! Locking and listing a data directory, with errors that name it.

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
pub(super) fn names<Fs: Files>(files: &Fs) -> Result<Vec<String>, Failure> {
    files.list().map_err(|source| Failure::new("list", files.directory(), source))
}
