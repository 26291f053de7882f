//! Reads, locks and replaces the users file for `synod user`.
//!
//! `docs/reference/security.md` has the rules that users see.

use crate::cli::{CliError, CliResult};
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::Path;
use std::time::Duration;
use synod_command::console::print_error;
use synod_command::text;
use synod_gateway::access::Users;
use synod_node::file_replace::{Replacement, directory_of};
use synod_node::users_file::{FILE_BYTES_MAX, check_mode};

/// The mode of a new file: it has only hashes of secrets, and nodes may run as another user.
const NEW_FILE_MODE: u32 = 0o644;
/// How long a command waits for others that change the file, and the pause between two attempts.
const LOCK_TIMEOUT: Duration = Duration::from_secs(30);
const LOCK_PAUSE: Duration = Duration::from_millis(10);

/// The text of the file, and the users in it.
pub(super) fn read(path: &Path) -> CliResult<(String, Users)> {
    let text = text::read(path, FILE_BYTES_MAX).map_err(CliError::not_done)?;
    let users = text.parse::<Users>();
    let users = users.map_err(|error| CliError::not_done(format!("{}: {error}", text::name(path))))?;
    Ok((text, users))
}

/// Keeps other commands from changing the file until the result is dropped. The lock is on the directory, because each
/// change replaces the file, and the first one creates it.
pub(super) fn lock(path: &Path) -> CliResult<File> {
    if path == Path::new("-") {
        return Err(CliError::usage("standard input cannot be changed: give --users a file"));
    }

    let directory = directory_of(path);
    let cannot_lock =
        |why: String| CliError::not_done(format!("cannot lock the directory {}: {why}", directory.display()));
    let lock = File::open(&directory).map_err(|error| cannot_lock(error.to_string()))?;

    for _ in 0..LOCK_TIMEOUT.as_millis() / LOCK_PAUSE.as_millis() {
        match lock.try_lock() {
            Ok(()) => return Ok(lock),
            Err(TryLockError::WouldBlock) => std::thread::sleep(LOCK_PAUSE),
            Err(TryLockError::Error(error)) => return Err(cannot_lock(error.to_string())),
        }
    }
    Err(cannot_lock(format!("another process has held its lock for {LOCK_TIMEOUT:?}; nothing was changed")))
}

pub(super) fn prepare(path: &Path, text: &str) -> CliResult<Replacement> {
    // A prefix with a line break cannot be written on one line.
    text.parse::<Users>().map_err(|error| CliError::usage(format!("nodes would refuse the changed file: {error}")))?;
    Replacement::prepare(path, text.as_bytes(), NEW_FILE_MODE).map_err(|error| unwritable(path, &error))
}

pub(super) fn commit(path: &Path, replacement: Replacement) -> CliResult<()> {
    replacement.commit().map_err(|error| unwritable(path, &error))?;
    if let Ok(Err(why)) = fs::metadata(path).map(|status| check_mode(path, &status)) {
        print_error(&format!("nodes refuse {}: {why}", path.display()));
    }
    Ok(())
}

fn unwritable(path: &Path, error: &io::Error) -> CliError {
    CliError::not_done(format!("{} cannot be written: {error}", path.display()))
}
