//! The output of `backup` and `salvage`. It is written under a temporary name, dated, synced and read back. Only then
//! does it get its name, or go to standard output.

use super::restore::{as_json, as_words, code};
use super::temp_dir::temp_dir;
use super::{CliError, CliResult, Exit};
use serde_json::{Value, json};
use std::fs::{self, OpenOptions, TryLockError};
use std::io::{self, IsTerminal};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use synod_command::console::{print_all, print_error, print_note, report, signals};
use synod_engine::storage::snapshot::Header;
use synod_engine::storage::{Disk, Failure, File, Files, OpenError, backup};
use synod_paxos::Slot;
use synod_proto::wire::transfer::CHUNK_BYTES;

/// The file name that means standard output.
const STDOUT: &str = "-";

/// Destination of a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Target {
    Stdout,
    File(PathBuf),
}

/// A backup that is being written. Dropping it removes an unfinished file.
pub(super) struct BackupFile {
    pub(super) file: fs::File,
    target: Target,
    /// The directory of the file.
    disk: Disk,
    temporary: String,
    force: bool,
    is_published: bool,
}

/// A finished backup.
#[derive(Debug)]
pub(super) struct Written {
    /// The header of the file, with counts that leave out flushed keys.
    header: Header,
    bytes: u64,
}

/// The file cannot be written, or its contents are not the expected ones.
pub(super) fn file_error(error: impl Into<OpenError>) -> CliError {
    let error = error.into();
    CliError::new(code(&error), error.finding())
}

/// Determines the destination. Only a regular file is replaced, and only with `--force`. `command`: the
/// subcommand, for messages.
pub(super) fn target(file: &Path, force: bool, command: &str) -> CliResult<Target> {
    let name = file.display();
    if file == Path::new(STDOUT) {
        if io::stdout().is_terminal() {
            return Err(CliError::not_done("a backup is binary: redirect the output to a file or a pipe"));
        }
        return Ok(Target::Stdout);
    }

    let Ok(found) = fs::symlink_metadata(file) else {
        return Ok(Target::File(file.to_owned())); // it does not exist, or opening it will report the error
    };
    if found.is_symlink() {
        return match fs::canonicalize(file) {
            Ok(path) => target(&path, force, command),
            Err(error) => Err(CliError::not_done(format!("{name} is a dangling symbolic link: {error}"))),
        };
    }
    if !found.is_file() {
        let why =
            format!("{name} is not a regular file and is not replaced; `synod {command} - >{name}` writes into it");
        return Err(CliError::not_done(why));
    }
    if !force {
        return Err(CliError::not_done(format!("{name} exists; --force replaces it")));
    }
    Ok(Target::File(file.to_owned()))
}

/// Prints the report about a backup: to standard error if the backup itself went to standard output.
pub(super) fn report_on(file: &Path, words: &str) {
    if file == Path::new(STDOUT) {
        print_note(words.trim_end());
    } else {
        report(words.as_bytes());
    }
}

impl BackupFile {
    /// Creates the temporary file. `force`: it may replace an existing one.
    pub(super) fn create(target: Target, force: bool) -> CliResult<BackupFile> {
        let (directory, temporary) = match &target {
            Target::File(path) => {
                let name = path.file_name().unwrap_or_default().to_string_lossy();
                (path.parent().map(Path::to_owned), format!("{name}.tmp"))
            }
            Target::Stdout => {
                let random = fastrand::u64(..);
                (Some(temp_dir()), format!("synod-backup-{random:016x}"))
            }
        };
        let directory = directory.filter(|directory| !directory.as_os_str().is_empty());
        let disk = Disk::new(directory.as_deref().unwrap_or(Path::new(".")));
        let path = disk.path(&temporary);

        let file = match target {
            Target::File(_) => take_temporary(&disk, &temporary),
            // Other users share this directory, so an existing file must not be opened. Without a name, the file
            // disappears with this process.
            Target::Stdout => {
                let mut options = OpenOptions::new();
                options.read(true).write(true).create_new(true).mode(0o600);
                options.open(&path).and_then(|file| {
                    fs::remove_file(&path)?;
                    Ok(file)
                })
            }
        };

        Ok(BackupFile {
            file: file.map_err(|source| file_error(Failure::new("create", path, source)))?,
            target,
            disk,
            temporary,
            force,
            is_published: false,
        })
    }

    /// The temporary name, for messages.
    pub(super) fn path(&self) -> String {
        self.disk.path(&self.temporary)
    }

    /// Removes the temporary file if a signal ends the process.
    pub(super) fn remove_on_signal(&self) -> io::Result<()> {
        let temporary = self.path();
        signals::clean_up_with(move || {
            let _ = fs::remove_file(temporary); // it may just have been renamed
        })
    }

    /// Completes the backup, which must be the snapshot of `slot` with the digest `content`. It shows the data at the
    /// time `unix_ms`, where 0 means unknown.
    pub(super) fn finish(&mut self, slot: Slot, content: u64, unix_ms: u64) -> CliResult<Written> {
        let written = self.verify(slot, content, unix_ms).map_err(file_error)?;
        match self.target.clone() {
            Target::Stdout => self.print(written.bytes)?,
            Target::File(path) => self.publish(&path)?,
        }
        Ok(written)
    }

    /// Dates the file, syncs it and reads all of it back.
    fn verify(&mut self, slot: Slot, content: u64, unix_ms: u64) -> Result<Written, OpenError> {
        let path = self.path();
        let failed = |op, source| Failure::new(op, path.clone(), source);
        let reopen = |file: &fs::File| file.try_clone().map_err(|source| failed("read", source));

        backup::set_date(reopen(&self.file)?, &path, unix_ms)?;
        self.file.sync().map_err(|source| failed("sync", source))?;

        let proven = backup::prove(reopen(&self.file)?, &path)?;
        let header = Header { summary: proven.unflushed, ..proven.header };
        if (header.summary.slot, header.summary.content) != (slot, content) {
            let what = format!("it is not the expected snapshot of slot {slot} with digest {content:016x}");
            return Err(backup::not_what_it_says(&path, what));
        }
        let bytes = self.file.length().map_err(|source| failed("read", source))?;
        Ok(Written { header, bytes })
    }

    /// Writes the file to standard output.
    fn print(&self, bytes: u64) -> io::Result<()> {
        let mut piece = vec![0; CHUNK_BYTES];
        for offset in (0..bytes).step_by(CHUNK_BYTES) {
            let piece = &mut piece[..(bytes - offset).min(CHUNK_BYTES as u64) as usize];
            self.file.read_exact_at(piece, offset)?;
            print_all(piece)?;
        }
        Ok(())
    }

    /// Renames the file to its final name, unless that name was taken in the meantime.
    fn publish(&mut self, path: &Path) -> CliResult<()> {
        target(path, self.force, "backup")?;
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let failed = |source| file_error(Failure::new("rename", path.display().to_string(), source));
        self.disk.rename(&self.temporary, &name).map_err(failed)?;
        self.is_published = true;
        check_folder_sync(self.disk.sync_directory(), path)
    }
}

/// Judges the sync of the folder in which the backup at `path` already has its name.
fn check_folder_sync(synced: io::Result<()>, path: &Path) -> CliResult<()> {
    match synced {
        Ok(()) => Ok(()),
        // Some network file systems cannot sync a folder at all. The file itself is synced, and no call can do more.
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(()),
        Err(error) => Err(CliError::new(
            Exit::Unknown,
            format!("{} is written, but a power cut may lose it: cannot sync its folder: {error}", path.display()),
        )),
    }
}

/// Opens and empties a temporary file, unless another command is writing it. If two shared it, one could give the final name to
/// the other's unfinished file.
fn take_temporary(disk: &Disk, name: &str) -> io::Result<fs::File> {
    let mut options = OpenOptions::new();
    let file = options.read(true).write(true).create(true).truncate(false).mode(0o600).open(disk.path(name))?;
    // Not every file system has locks. The file has lost this name if the other command has just finished.
    if matches!(file.try_lock(), Err(TryLockError::WouldBlock)) || !disk.is_named(name, &file) {
        return Err(io::Error::other("another command is writing a backup with this name"));
    }

    file.set_len(0)?;
    Ok(file)
}

impl Drop for BackupFile {
    fn drop(&mut self) {
        if self.target != Target::Stdout
            && !self.is_published
            && let Err(error) = self.disk.remove(&self.temporary)
        {
            print_error(&format!("{} could not be removed: {error}", self.path()));
        }
    }
}

impl Written {
    /// The members of a JSON report. `file`: the name that the user gave.
    pub(super) fn as_json(&self, file: &Path) -> Value {
        let mut object = as_json(&self.header);
        object["file"] = json!(file.display().to_string());
        object["file_bytes"] = json!(self.bytes);
        object
    }

    /// The report about the written backup, as a line of text.
    pub(super) fn as_line(&self, file: &Path) -> String {
        let words = as_words(&self.header.summary);
        format!("{}: {words} ({} in the file)\n", file.display(), self.bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::io::Errno;

    #[test]
    fn only_a_regular_file_is_replaced_and_a_link_is_kept() {
        let place = tempfile::tempdir().expect("a temporary directory can be created");
        let path = |name: &str| place.path().join(name);
        let file = path("file").canonicalize().unwrap_or_else(|_| path("file"));
        assert!(matches!(target(&file, false, "backup"), Ok(Target::File(found)) if found == file), "a new one");
        fs::write(&file, "").expect("written");
        assert_eq!(target(&file, false, "backup").unwrap_err().exit(), Exit::NotDone);
        std::os::unix::fs::symlink(&file, path("link")).expect("a link");
        std::os::unix::fs::symlink(path("nothing"), path("lost")).expect("a link");
        let real = file.canonicalize().expect("it is there");
        assert!(matches!(target(&path("link"), true, "backup"), Ok(Target::File(found)) if found == real));
        let _socket = std::os::unix::net::UnixListener::bind(path("socket")).expect("a socket");
        for other in [path("lost"), path("socket"), place.path().to_owned()] {
            assert_eq!(target(&other, true, "backup").unwrap_err().exit(), Exit::NotDone, "{other:?}");
        }
    }

    #[test]
    fn only_a_supported_folder_sync_can_fail() {
        let exit = |errno: Errno| check_folder_sync(Err(errno.into()), Path::new("b.snap")).map_err(CliError::report);
        assert_eq!(exit(Errno::INVAL), Ok(()));
        assert_eq!(exit(Errno::IO), Err(Exit::Unknown));
    }
}
