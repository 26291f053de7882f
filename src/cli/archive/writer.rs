//! Writes the log files of the newest folder.
//!
//! `archive-files-never-change`: A file or folder is written elsewhere and synced, and only then gets its name. Each log
//! file begins where the one before it ends. So a crash loses only the unfinished file, and the names say where to resume.

use super::files::{self, cannot};
use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use synod_engine::archive::{BACKUP_NAME, FolderName, Link, LogName, MAGIC, Position, UNFINISHED_NAME, is_file_due};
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
    temporary: PathBuf,
    file: Option<File>,
}

/// Creates the archive if necessary, and keeps other archivers out while the result is open.
pub(super) fn lock(root: &Path) -> io::Result<File> {
    let name = root.display();
    if root.join(IDENTITY_NAME).exists() || root.file_name().and_then(|it| FolderName::parse(it.to_str()?)).is_some() {
        let words = format!("{name} is a data directory or a part of an archive; name another folder");
        return Err(io::Error::new(ErrorKind::InvalidInput, words));
    }
    let directory =
        Disk::new(root).create_directory().and_then(|()| File::open(root)).map_err(cannot("create", root))?;
    directory.try_lock().map_err(|error| match error {
        TryLockError::WouldBlock => io::Error::other(format!("another archiver is writing to {name}")),
        TryLockError::Error(error) => cannot("lock", root)(error),
    })?;
    remove_all(&root.join(UNFINISHED_NAME))?;
    create_directory(&root.join(UNFINISHED_NAME))?;
    Ok(directory)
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
            temporary,
            file: None,
        })
    }

    /// Continues the newest folder. `None`: there is none, or it has lost its log.
    pub(super) fn resume(root: &Path) -> io::Result<Option<Writer>> {
        let Some(name) = files::folders(root)?.pop() else { return Ok(None) };
        let files = files::names(&name.path(root))?;
        let ends = Vec::from_iter(files.iter().filter_map(|file| Some(LogName::parse(file)?.end)));
        let span = ends.iter().min().zip(ends.iter().max());
        span.map(|(first, last)| Writer::new(root, name, first.unix_ms, *last)).transpose()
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

    pub(super) fn has_backup(&self) -> bool {
        self.folder.join(BACKUP_NAME).exists()
    }

    /// Writes a frame `ahead` bytes after the end. It counts only after [`Writer::advance`].
    pub(super) fn write(&mut self, ahead: u64, frame: &[u8]) -> io::Result<()> {
        let offset = MAGIC.len() as u64 + self.frame_bytes + ahead;
        self.file().and_then(|file| file.write_all_at(frame, offset)).map_err(cannot("write to", &self.temporary))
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
        if self.end == self.stored { Ok(()) } else { self.finish_into(&self.folder.clone()) }
    }

    fn finish_into(&mut self, folder: &Path) -> io::Result<()> {
        let length = MAGIC.len() as u64 + self.frame_bytes;
        let synced = self.file().and_then(|file| {
            file.set_len(length)?;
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
        let create = || OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&self.temporary);
        let file = self.file.take().map_or_else(create, Ok)?;
        Ok(self.file.insert(file))
    }
}

/// Renames what has been synced, and makes the new name durable.
pub(super) fn publish(from: &Path, to: &Path) -> io::Result<()> {
    let parent = to.parent().expect("it is inside the archive");
    fs::rename(from, to).and_then(|()| File::open(parent)?.sync_all()).map_err(cannot("create", to))
}

/// Does not create parents: if the archive itself is gone, its disk may have been unmounted.
fn create_directory(path: &Path) -> io::Result<()> {
    match DirBuilder::new().mode(0o700).create(path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        created => created.map_err(cannot("create", path)),
    }
}

pub(super) fn remove_all(directory: &Path) -> io::Result<()> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(cannot("delete", directory)),
    }
}
