//! Writes the log files of the newest folder.
//!
//! `archive-files-never-change`: A file or folder is written elsewhere and synced, and only then gets its name. Each log
//! file begins where the one before it ends. So a crash loses only the unfinished file, and the names say where to resume.

use super::catalog::Backup;
use super::files::{self, cannot, check_space};
use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use synod_command::console::print_note;
use synod_engine::archive::{
    BACKUP_NAME, FolderName, Link, LogName, MAGIC, Position, UNFINISHED_NAME, is_file_due, joins_up,
};
use synod_engine::storage::identity::IDENTITY_NAME;
use synod_engine::storage::{Disk, Files};

/// The newest folder, and its unfinished file. After an error, it must be dropped and resumed from the disk.
pub(super) struct Writer {
    pub(super) name: FolderName,
    pub(super) folder: PathBuf,
    /// The time of the folder's first file.
    pub(super) began_unix_ms: u64,
    /// The end of the last finished file.
    pub(super) stored: Position,
    /// Where the unfinished file ends if it is finished now.
    pub(super) end: Position,
    /// Bytes of the frames up to `end`. Later ones have no known digest yet, so no file can end with them.
    pub(super) frame_bytes: u64,
    /// Whether a backup and the files after it lead to `stored`.
    pub(super) is_restorable: bool,
    temporary: PathBuf,
    file: Option<File>,
}

/// Creates the archive if necessary, and keeps other archivers out while the result is open.
pub(super) fn lock(root: &Path) -> io::Result<Vec<File>> {
    let name = root.display();
    let has_folder_name = root.file_name().and_then(|name| FolderName::parse(name.to_str()?)).is_some();
    if root.join(IDENTITY_NAME).exists() || has_folder_name {
        let words = format!("{name} is a data directory or a part of an archive; name another folder");
        return Err(io::Error::new(ErrorKind::InvalidInput, words));
    }

    Disk::new(root).create_directory().map_err(cannot("create", root))?;
    let directory = File::open(root).map_err(cannot("create", root))?;
    let taken = || io::Error::other(format!("another archiver is writing to {name}"));
    directory.try_lock().map_err(|error| match error {
        TryLockError::WouldBlock => taken(),
        TryLockError::Error(error) => cannot("lock", root)(error),
    })?;
    let mut locks = vec![directory];

    let unfinished = root.join(UNFINISHED_NAME);
    create_directory(&unfinished)?;
    // On NFS, only the lock of a file reaches other machines. If that file cannot be made or locked, the lock of the
    // directory still keeps out the archivers of this machine.
    let locked = private_file().open(unfinished.join("lock")).map_err(TryLockError::Error).and_then(|file| {
        file.try_lock()?;
        Ok(file)
    });
    match locked {
        Ok(file) => locks.push(file),
        Err(TryLockError::WouldBlock) => return Err(taken()),
        Err(TryLockError::Error(error)) => {
            print_note(format_args!("warning: archivers on other machines are not kept out of {name}: {error}"));
        }
    }

    for name in files::names(&unfinished)?.iter().filter(|name| name.ends_with(".tmp")) {
        remove_all(&unfinished.join(name))?;
    }
    Ok(locks)
}

impl Writer {
    fn new(root: &Path, name: FolderName, began_unix_ms: u64, end: Position) -> io::Result<Writer> {
        create_directory(&root.join(UNFINISHED_NAME))?;
        let temporary = root.join(UNFINISHED_NAME).join("log.tmp");
        Ok(Writer {
            name,
            folder: name.path(root),
            began_unix_ms,
            stored: end,
            end,
            frame_bytes: 0,
            is_restorable: false,
            temporary,
            file: None,
        })
    }

    /// Continues the newest folder. `None`: there is none, or it has lost its log.
    pub(super) fn resume(root: &Path) -> io::Result<Option<Writer>> {
        let folders = files::folders(root)?;
        let Some(&name) = folders.last() else { return Ok(None) };
        let ends = Vec::from_iter(files::logs(&name.path(root))?.iter().map(|log| log.end));
        let Some((first, last)) = ends.iter().min().zip(ends.iter().max()) else { return Ok(None) };
        // The last archiver may have ended between a rename and its sync.
        files::sync(root)?;
        files::sync(&name.path(root))?;
        let writer = Writer::new(root, name, first.unix_ms, *last)?;
        Ok(Some(Writer { is_restorable: is_restorable(root, &folders)?, ..writer }))
    }

    /// Begins a folder, with a file that has no entries and names the position.
    pub(super) fn begin(root: &Path, cluster_id: u64, link: Link, at: Position) -> io::Result<Writer> {
        let unix_ms = files::folders(root)?.last().map_or(0, |last| last.unix_ms + 1).max(at.unix_ms);
        let mut writer = Writer::new(root, FolderName { unix_ms, cluster_id, link }, at.unix_ms, at)?;
        let unfinished = root.join(UNFINISHED_NAME).join("new.tmp");
        remove_all(&unfinished)?;
        create_directory(&unfinished)?;
        writer.finish_into(&unfinished)?;
        publish(&unfinished, &writer.folder)?;
        Ok(writer)
    }

    /// Begins a folder that continues this one, whose file must be finished.
    pub(super) fn continue_in_new_folder(self, root: &Path) -> io::Result<Writer> {
        let writer = Writer::begin(root, self.name.cluster_id, Link::Continued, self.end)?;
        Ok(Writer { is_restorable: self.is_restorable, ..writer })
    }

    pub(super) fn has_backup(&self) -> bool {
        self.folder.join(BACKUP_NAME).exists()
    }

    /// Writes a frame `ahead` bytes after the end. It counts only after [`Writer::advance`].
    pub(super) fn write(&mut self, ahead: u64, frame: &[u8]) -> io::Result<()> {
        let offset = MAGIC.len() as u64 + self.frame_bytes + ahead;
        let written = self.file().and_then(|file| {
            check_space(file, frame.len() as u64)?;
            file.write_all_at(frame, offset)
        });
        written.map_err(cannot("write to", &self.temporary))
    }

    /// The next `bytes` of frames lead to `end`.
    pub(super) fn advance(&mut self, bytes: u64, end: Position) {
        self.frame_bytes += bytes;
        self.end = end;
    }

    pub(super) fn is_file_due(&self) -> bool {
        is_file_due(&self.stored, &self.end, self.frame_bytes)
    }

    /// Finishes the file, unless it would say nothing new.
    pub(super) fn finish_file(&mut self) -> io::Result<()> {
        if self.end == self.stored {
            Ok(())
        } else {
            self.finish_into(&self.folder.clone())
        }
    }

    /// Completes the current log file, syncs it, and gives it its name in `folder`.
    fn finish_into(&mut self, folder: &Path) -> io::Result<()> {
        let length = MAGIC.len() as u64 + self.frame_bytes;
        let is_empty = self.frame_bytes == 0;
        let synced = self.file().and_then(|file| {
            // Cut off the frames of a round that has failed midway.
            file.set_len(length)?;
            if is_empty {
                check_space(file, length)?;
            }
            file.write_all_at(MAGIC, 0)?;
            file.sync_all()
        });
        synced.map_err(cannot("write to", &self.temporary))?;
        self.file = None;

        let name = LogName { first: self.stored.slot.next(), end: self.end };
        publish(&self.temporary, &folder.join(name.to_string()))?;
        self.stored = self.end;
        self.frame_bytes = 0;
        Ok(())
    }

    fn file(&mut self) -> io::Result<&File> {
        let create = || private_file().truncate(true).open(&self.temporary);
        let file = self.file.take().map_or_else(create, Ok)?;
        Ok(self.file.insert(file))
    }
}

/// Whether the newest backup leads to the end of the log. A copy of an archive may lack files.
fn is_restorable(root: &Path, folders: &[FolderName]) -> io::Result<bool> {
    let mut logs = Vec::new();
    for folder in folders.iter().rev() {
        logs.extend(files::logs(&folder.path(root))?);
        if let Ok(backup) = Backup::open(root, folder) {
            logs.sort();
            return Ok(joins_up(backup.slot(), &logs));
        }
        if folder.link != Link::Continued {
            break;
        }
    }
    Ok(false)
}

fn private_file() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(false).mode(0o600);
    options
}

/// Renames what has been synced, and makes the new name durable.
pub(super) fn publish(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to).map_err(cannot("create", to))?;
    files::sync(to.parent().expect("it is inside the archive"))
}

/// Does not create parents: if the archive itself is gone, its disk may have been unmounted.
fn create_directory(path: &Path) -> io::Result<()> {
    match DirBuilder::new().mode(0o700).create(path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        created => created.map_err(cannot("create", path)),
    }
}

/// Removes a file or a directory, if it exists.
pub(super) fn remove_all(path: &Path) -> io::Result<()> {
    let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    match removed {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(cannot("delete", path)),
    }
}
