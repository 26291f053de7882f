//! The interface to files.
//!
//! All of `storage` uses the disk through [`Files`] and [`File`], so that a simulated disk ([`super::sim`]) can replace
//! the real one. A [`Files`] is one directory, and the names in it are plain file names. The real implementation is
//! [`Disk`], over std and rustix. Both implementations keep this contract:
//! * Written bytes are durable only after [`File::sync`]. A changed name (create, rename, remove) is durable only after
//!   [`Files::sync_directory`]. A crash before that keeps any part of the change.
//! * After a failed write or sync, the content of the disk is unknown, and a later success does not change that.
//!
//! `writes-stay-in-locked-directory`: From its first lock on, a [`Disk`] reaches its files through the open directory and
//! not through the path. So it never changes another directory that somebody has put at that path.
//!
//! Two temporary shortages are not reported as failures. Without a free descriptor, [`Disk`] opens a file with one of
//! its reserve. If the system does not report the free space, the last known value is used.
//!
//! Not here: the meaning of the bytes (unit.rs, identity.rs), and the reaction to a failure (wal.rs).

use super::error::{is_no_space, is_unreadable};
use rustix::fs::{AtFlags, CWD, Dir, Mode, OFlags};
use std::io::{self, IoSlice, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;
use std::{fmt, fs};

/// The name of the lock file in a data directory.
pub(crate) const LOCK_NAME: &str = "LOCK";
/// The unit in which a file system allocates space and loses data. It reads a block before it writes a part of it, so
/// only a write of the whole block replaces an unreadable one.
pub(super) const BLOCK_BYTES: u64 = 4096;
/// Zeros are written in pieces of at most this size.
pub(super) static ZEROS: [u8; 64 * 1024] = [0; 64 * 1024];
/// Maximum number of buffers that one vectored write accepts (IOV_MAX of Linux).
const SLICES_MAX: usize = 1024;

/// Descriptors that a [`Disk`] keeps open for the moment when the process or the system has no other left.
const RESERVED_DESCRIPTORS: usize = 4;

/// Why a directory could not be locked.
#[derive(Debug)]
pub enum LockError {
    /// Another process holds the lock; its id, if it could be read.
    Held(Option<u32>),
    /// The lock file could not be created or locked.
    Io(io::Error),
}

/// One directory of files. Clones refer to the same directory.
pub trait Files: Clone + fmt::Debug {
    /// An open file.
    type File: File;
    /// The lock on the directory, held until dropped.
    type Lock: fmt::Debug;

    /// Creates the directory with mode 0700 if it does not exist.
    fn create_directory(&self) -> io::Result<()>;
    /// Locks the directory for this process.
    fn lock(&self) -> Result<Self::Lock, LockError>;
    /// Opens an existing file for reading and writing.
    fn open(&self, name: &str) -> io::Result<Self::File>;
    /// Creates a file with mode 0600, or empties an existing one.
    fn create(&self, name: &str) -> io::Result<Self::File>;
    /// Renames a file and replaces the file that has the new name, if any.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Removes a file.
    fn remove(&self, name: &str) -> io::Result<()>;
    /// The names of all files, ascending.
    fn list(&self) -> io::Result<Vec<String>>;
    /// Makes all created, changed and removed names durable.
    fn sync_directory(&self) -> io::Result<()>;
    /// Bytes that can still be written on this disk.
    fn free_bytes(&self) -> io::Result<u64>;
    /// The name of the directory in errors and logs.
    fn directory(&self) -> String;

    /// The space that a file takes, and at least its length.
    fn allocated_bytes(&self, name: &str) -> io::Result<u64> {
        self.open(name)?.length()
    }

    /// Whether `name` still refers to this open file. Somebody else may have deleted or replaced it. True if the disk
    /// cannot tell at present.
    fn is_named(&self, _name: &str, _file: &Self::File) -> bool {
        true
    }

    /// Whether the lock still keeps other processes out of the directory at this path.
    fn holds(&self, _lock: &Self::Lock) -> bool {
        true
    }

    /// Whether the path still leads to the directory that was locked. True if the disk cannot tell at present.
    fn is_in_place(&self) -> bool {
        true
    }

    /// The name of a file in errors and logs.
    fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.directory())
    }
}

/// One open file. Offsets are from its beginning.
pub trait File: fmt::Debug {
    /// Writes some of the buffers in order and returns the number of bytes.
    fn write_at(&mut self, buffers: &[IoSlice<'_>], offset: u64) -> io::Result<usize>;
    /// Reads some bytes and returns their number; 0 at the end of the file.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Shortens the file to `length`, or extends it with a hole.
    fn truncate(&mut self, length: u64) -> io::Result<()>;
    /// Makes the content durable (fdatasync).
    fn sync(&mut self) -> io::Result<()>;
    /// Length in bytes.
    fn length(&self) -> io::Result<u64>;
    /// Asks the system to begin writing these bytes to the disk in the background, so that the next sync takes less
    /// time. Does not make them durable.
    fn begin_write_out(&self, offset: u64, length: u64);
    /// Asks the system to read these bytes from the disk next time, and not from the page cache. `length` 0: up to the
    /// end of the file. Bytes that are not synced stay cached, and so may the ends of the range, since the system
    /// caches pieces larger than pages.
    fn forget_cached(&self, offset: u64, length: u64);

    /// Blocks the thread before a failed read is repeated. A simulated disk returns at once.
    fn pause(&self, duration: Duration) {
        std::thread::sleep(duration);
    }

    /// Writes all of the buffers. After a short write or an interruption it continues where that write ended, so that
    /// nothing else can follow half a record.
    fn write_all_at(&mut self, mut buffers: &mut [IoSlice<'_>], mut offset: u64) -> io::Result<()> {
        IoSlice::advance_slices(&mut buffers, 0); // drops leading empty ones
        while !buffers.is_empty() {
            let some = &buffers[..buffers.len().min(SLICES_MAX)];
            match self.write_at(some, offset) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(count) => {
                    IoSlice::advance_slices(&mut buffers, count);
                    offset += count as u64;
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Fills `buffer`, or fails with `UnexpectedEof`.
    fn read_exact_at(&self, mut buffer: &mut [u8], mut offset: u64) -> io::Result<()> {
        while !buffer.is_empty() {
            match self.read_at(buffer, offset) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(count) => {
                    buffer = &mut buffer[count..];
                    offset += count as u64;
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Preallocates `length` bytes by writing zeros. A hole would not do, as a later sync would have to record its
    /// allocation. No block is split between two writes.
    fn write_zeros(&mut self, offset: u64, length: u64) -> io::Result<()> {
        let mut done = 0;
        while done < length {
            let count = (length - done).min(ZEROS.len() as u64 - (offset + done) % BLOCK_BYTES);
            self.write_all_at(&mut [IoSlice::new(&ZEROS[..count as usize])], offset + done)?;
            done += count;
        }
        Ok(())
    }
}

/// A real directory.
#[derive(Clone, Debug)]
pub struct Disk {
    directory: PathBuf,
    reserve: Arc<Reserve>,
    is_read_only: bool,
    /// The directory, once it was locked.
    locked: Arc<OnceLock<fs::File>>,
}

/// Reserves for moments in which the system is short of something.
#[derive(Debug, Default)]
struct Reserve {
    descriptors: Mutex<Vec<fs::File>>,
    /// The last free space that the system reported, and whether a later request failed.
    free_bytes: Mutex<(Option<u64>, bool)>,
}

impl Disk {
    /// The directory at `path`, which need not exist yet.
    pub fn new(path: impl Into<PathBuf>) -> Disk {
        Disk { directory: path.into(), reserve: Arc::default(), is_read_only: false, locked: Arc::default() }
    }

    /// Like [`Disk::new`], but existing files are opened for reading only, which also works on a read-only mount.
    pub fn read_only(path: impl Into<PathBuf>) -> Disk {
        Disk { is_read_only: true, ..Disk::new(path) }
    }

    fn join(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// The directory and the path with which a system call reaches `name` (`writes-stay-in-locked-directory`).
    fn locate(&self, name: &str) -> (BorrowedFd<'_>, PathBuf) {
        match self.locked.get() {
            Some(directory) => (directory.as_fd(), name.into()),
            None => (CWD, self.join(name)),
        }
    }

    fn open_with(&self, name: &str, flags: OFlags) -> io::Result<fs::File> {
        let (directory, path) = self.locate(name);
        let open = || Ok(rustix::fs::openat(directory, &path, flags | OFlags::CLOEXEC, Mode::RUSR | Mode::WUSR)?);
        let file = self.reserve.open(&self.join(name), open)?;
        self.reserve.fill(&self.directory);
        Ok(file.into())
    }
}

impl Reserve {
    /// Closes descriptors of the reserve, one for each attempt, as long as the system has no other left.
    fn open<T>(&self, path: &Path, mut open: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        loop {
            match open() {
                Err(error) if is_out_of_descriptors(&error) => {
                    let given_back = lock(&self.descriptors).pop();
                    if given_back.is_none() {
                        return Err(error);
                    }
                    log::error!(
                        "{}: {error}; retrying with a reserved file descriptor: raise the open file limit",
                        path.display()
                    );
                }
                opened => return opened,
            }
        }
    }

    fn fill(&self, directory: &Path) {
        let mut descriptors = lock(&self.descriptors);
        while descriptors.len() < RESERVED_DESCRIPTORS {
            let Ok(descriptor) = fs::File::open(directory) else {
                return;
            };
            descriptors.push(descriptor);
        }
    }

    /// The free space that the system reports, or the last known one if it cannot.
    fn free_bytes(&self, path: &Path, told: io::Result<u64>) -> io::Result<u64> {
        let (last, has_failed) = &mut *lock(&self.free_bytes);
        match told {
            Ok(bytes) => {
                *last = Some(bytes);
                *has_failed = false;
                Ok(bytes)
            }
            Err(error) => {
                let bytes = last.ok_or_else(|| io::Error::new(error.kind(), error.to_string()))?;
                if !std::mem::replace(has_failed, true) {
                    let path = path.display();
                    log::error!(
                        "cannot get the free space of {path}: {error}; assuming that it is still {bytes} bytes"
                    );
                }
                Ok(bytes)
            }
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Whether the process (EMFILE) or the system (ENFILE) has no descriptor left.
fn is_out_of_descriptors(error: &io::Error) -> bool {
    let codes = [rustix::io::Errno::MFILE, rustix::io::Errno::NFILE];
    codes.iter().any(|code| error.raw_os_error() == Some(code.raw_os_error()))
}

impl Files for Disk {
    type File = fs::File;
    type Lock = fs::File;

    fn create_directory(&self) -> io::Result<()> {
        if let Ok(found) = fs::metadata(&self.directory) {
            if !found.is_dir() {
                return Err(io::ErrorKind::NotADirectory.into());
            }
            if found.mode() & 0o077 != 0 {
                let directory = self.directory.display();
                log::warn!("the data directory {directory} is open to other users (mode {:o})", found.mode() & 0o777);
            }

            // The process that created the directory may not have synced its name. The parent may be unreadable for
            // this user.
            if let Err(error) = sync_path(parent_of(&self.directory)) {
                log::debug!("cannot sync the parent of {}: {error}", self.directory.display());
            }
        } else {
            let changed = directories_to_change(&self.directory);
            fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.directory)?;
            changed.iter().try_for_each(|directory| sync_path(directory))?;
        }

        warn_if_volatile(&self.directory);
        Ok(())
    }

    fn lock(&self) -> Result<fs::File, LockError> {
        if self.locked.get().is_none() {
            let directory = self.open_with(".", OFlags::RDONLY).map_err(LockError::Io)?;
            self.locked.get_or_init(|| directory);
        }

        let mut file = self.open_with(LOCK_NAME, OFlags::RDWR | OFlags::CREATE).map_err(LockError::Io)?;
        match file.try_lock() {
            Ok(()) => {}
            Err(fs::TryLockError::WouldBlock) => {
                let pid = fs::read_to_string(self.join(LOCK_NAME)).ok();
                return Err(LockError::Held(pid.and_then(|text| text.trim().parse().ok())));
            }
            Err(fs::TryLockError::Error(error)) => return Err(LockError::Io(error)),
        }

        // The next process that tries to lock the directory reads this id for its message. The lock itself belongs to
        // the kernel and ends with this process. The file is overwritten without being emptied first, since a full disk
        // might not give the block back.
        let pid = format!("{:<10}\n", std::process::id());
        match file.write_all(pid.as_bytes()) {
            // The lock holds without the id, so a full disk or an unreadable block does not prevent the start.
            Err(error) if !is_no_space(&error) && !is_unreadable(&error) => Err(LockError::Io(error)),
            _ => Ok(file),
        }
    }

    fn open(&self, name: &str) -> io::Result<fs::File> {
        self.open_with(name, if self.is_read_only { OFlags::RDONLY } else { OFlags::RDWR })
    }

    fn create(&self, name: &str) -> io::Result<fs::File> {
        // A missing file is created again at once, but that would never succeed in a deleted directory.
        let created = self.open_with(name, OFlags::RDWR | OFlags::CREATE | OFlags::TRUNC);
        created.map_err(|error| if self.is_in_place() { error } else { out_of_place() })
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let (directory, from) = self.locate(from);
        let (_, to) = self.locate(to);
        Ok(rustix::fs::renameat(directory, from, directory, to)?)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let (directory, path) = self.locate(name);
        Ok(rustix::fs::unlinkat(directory, path, AtFlags::empty())?)
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in Dir::new(self.open_with(".", OFlags::RDONLY)?)? {
            // Names that are not text belong to other programs.
            names
                .extend(entry?.file_name().to_str().ok().filter(|name| !matches!(*name, "." | "..")).map(String::from));
        }
        self.reserve.fill(&self.directory);
        names.sort_unstable();
        Ok(names)
    }

    fn sync_directory(&self) -> io::Result<()> {
        self.open_with(".", OFlags::RDONLY)?.sync_all()
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let found = self.locked.get().map_or_else(|| rustix::fs::statvfs(&self.directory), rustix::fs::fstatvfs);
        let bytes = found.map(|found| found.f_bavail.saturating_mul(found.f_frsize));
        self.reserve.free_bytes(&self.directory, bytes.map_err(io::Error::from))
    }

    /// XFS allocates space beyond the end of a growing file.
    fn allocated_bytes(&self, name: &str) -> io::Result<u64> {
        fs::metadata(self.join(name)).map(|file| file.len().max(file.blocks() * 512))
    }

    fn directory(&self) -> String {
        self.directory.display().to_string()
    }

    fn is_named(&self, name: &str, file: &fs::File) -> bool {
        leads_to(&self.join(name), file)
    }

    fn holds(&self, lock: &fs::File) -> bool {
        self.is_named(LOCK_NAME, lock)
    }

    fn is_in_place(&self) -> bool {
        self.locked.get().is_none_or(|directory| leads_to(&self.directory, directory))
    }
}

/// Whether `path` names this open file or directory. True if the disk cannot tell at present.
fn leads_to(path: &Path, file: &fs::File) -> bool {
    match (fs::metadata(path), file.metadata()) {
        (Ok(named), Ok(open)) => (named.dev(), named.ino()) == (open.dev(), open.ino()),
        (Err(error), _) => !matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory),
        (Ok(_), Err(error)) => error.kind() != io::ErrorKind::StaleNetworkFileHandle,
    }
}

/// The error of a directory for which [`Files::is_in_place`] is false.
pub(super) fn out_of_place() -> io::Error {
    io::Error::other(
        "the data directory was renamed, deleted, replaced or unmounted; if it was only renamed, rename it back, or \
         restart the node with the new --data-dir",
    )
}

impl File for fs::File {
    fn write_at(&mut self, buffers: &[IoSlice<'_>], offset: u64) -> io::Result<usize> {
        Ok(rustix::io::pwritev(&*self, buffers, offset)?)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        std::os::unix::fs::FileExt::read_at(self, buffer, offset)
    }

    fn truncate(&mut self, length: u64) -> io::Result<()> {
        self.set_len(length)
    }

    fn sync(&mut self) -> io::Result<()> {
        self.sync_data()
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn begin_write_out(&self, offset: u64, length: u64) {
        // When asked to drop unsynced pages from the cache, Linux starts to write them out and does not wait. Losing
        // the cached copy is harmless, because these bytes are not read soon.
        self.forget_cached(offset, length);
    }

    fn forget_cached(&self, offset: u64, length: u64) {
        // On a system that cannot do so, the scrub reads from memory and finds less damage, and a cached block can
        // make an outage of the disk look like damage (`unreadable::probe`).
        if let Err(error) = synod_platform::drop_cached_pages(self, offset, length) {
            log::debug!("cannot drop a file from the page cache: {error}");
        }
    }
}

fn sync_path(path: &Path) -> io::Result<()> {
    fs::File::open(path)?.sync_all()
}

fn parent_of(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}

/// The directories that get a new entry when `path` is created with all its missing parents.
fn directories_to_change(path: &Path) -> Vec<PathBuf> {
    let missing = path.ancestors().take_while(|path| !path.as_os_str().is_empty() && !path.exists());
    missing.map(|path| parent_of(path).to_path_buf()).collect()
}

/// Warns if the directory is on a file system that loses synced data.
fn warn_if_volatile(directory: &Path) {
    if let Some((kind, end)) = volatile_file_system(directory) {
        let directory = directory.display();
        log::warn!(
            "the data directory {directory} is on {kind}: all of it is lost {end}, votes included; give --data-dir a directory on a \
             disk, in a container a volume"
        );
    }
}

/// Whether the file system of this directory loses synced data: its name, and the moment at which it does.
pub fn volatile_file_system(directory: &Path) -> Option<(&'static str, &'static str)> {
    volatile(synod_platform::file_system_magic(directory)?)
}

/// Name of a volatile file system, by its magic number, and the moment at which it loses its files.
fn volatile(magic: u32) -> Option<(&'static str, &'static str)> {
    match magic {
        0x0102_1994 => Some(("tmpfs, in memory", "when the machine shuts down")),
        0x8584_58f6 => Some(("ramfs, in memory", "when the machine shuts down")),
        0x794c_7630 => Some(("overlay, a container's own layer", "with the container")),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn files_and_directory_are_for_their_owner_alone() {
        let temp = tempfile::tempdir().unwrap();
        let disk = Disk::new(temp.path().join("a/b"));
        disk.create_directory().unwrap();
        disk.create("x").unwrap();
        let _lock = disk.lock().unwrap();
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!(mode(&temp.path().join("a/b")), 0o700);
        assert_eq!(mode(&disk.join("x")), 0o600);
        assert_eq!(mode(&disk.join(LOCK_NAME)), 0o600);
    }

    #[test]
    fn a_second_lock_is_refused_and_names_the_process() {
        let temp = tempfile::tempdir().unwrap();
        let disk = Disk::new(temp.path());
        let lock = disk.lock().unwrap();
        match disk.lock() {
            Err(LockError::Held(pid)) => assert_eq!(pid, Some(std::process::id())),
            other => panic!("{other:?}"),
        }
        drop(lock);
        assert!(disk.lock().is_ok(), "a dropped lock is free");
    }

    #[test]
    fn a_locked_directory_is_followed_and_another_one_at_its_path_is_left_alone() {
        let temp = tempfile::tempdir().unwrap();
        let path = temp.path().join("data");
        let moved = temp.path().join("moved");
        let disk = Disk::new(&path);
        disk.create_directory().unwrap();
        let _lock = disk.lock().unwrap();
        fs::rename(&path, &moved).unwrap();
        assert!(!disk.is_in_place());
        fs::create_dir(&path).unwrap();
        fs::write(path.join("a"), "foreign").unwrap();
        assert!(!disk.is_in_place());

        disk.create("a").unwrap();
        disk.rename("a", "b").unwrap();
        disk.create("a").unwrap();
        disk.remove("a").unwrap();
        disk.sync_directory().unwrap();
        assert_eq!(disk.list().unwrap(), [LOCK_NAME, "b"]);
        assert_eq!(Disk::new(&path).list().unwrap(), ["a"]);
        assert_eq!(fs::read(path.join("a")).unwrap(), b"foreign");

        fs::remove_dir_all(&path).unwrap();
        fs::rename(&moved, &path).unwrap();
        assert!(disk.is_in_place());
        fs::remove_dir_all(&path).unwrap();
        assert_ne!(disk.create("a").unwrap_err().kind(), io::ErrorKind::NotFound, "that would be tried again");
    }

    #[test]
    fn vectored_writes_of_any_count_land_whole_and_read_back() {
        let temp = tempfile::tempdir().unwrap();
        let disk = Disk::new(temp.path());
        let mut file = disk.create("x").unwrap();
        let pieces: Vec<Vec<u8>> = (0..3000_u32).map(|n| vec![n as u8; (n % 5) as usize]).collect();
        let mut buffers: Vec<IoSlice<'_>> = pieces.iter().map(|piece| IoSlice::new(piece)).collect();
        file.write_all_at(&mut buffers, 7).unwrap();
        file.sync().unwrap();
        let expected = pieces.concat();
        let mut found = vec![0; expected.len()];
        file.read_exact_at(&mut found, 7).unwrap();
        assert_eq!(found, expected);
        let past = file.read_exact_at(&mut [0; 2], 6 + expected.len() as u64);
        assert_eq!(past.unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
    }

    #[test]
    fn every_directory_that_gets_a_new_entry_is_synced() {
        let temp = tempfile::tempdir().unwrap();
        let path = |below: &str| temp.path().join(below);
        let changed = directories_to_change(&path("a/b/c"));
        assert_eq!(changed, [path("a/b"), path("a"), temp.path().to_path_buf()]);
        assert!(directories_to_change(temp.path()).is_empty());
        assert_eq!(directories_to_change(Path::new("not-there")), [Path::new(".")]);
    }

    #[test]
    fn file_systems_that_keep_nothing_are_known() {
        let of = |magic| volatile(magic).map_or("", |(kind, _)| kind);
        assert!(of(0x0102_1994).contains("tmpfs") && of(0x794c_7630).contains("overlay"));
        assert_eq!(of(0xef53), "", "ext4 is a disk");
    }

    #[test]
    fn a_file_is_opened_with_a_descriptor_of_the_reserve_when_no_other_is_left() {
        let temp = tempfile::tempdir().unwrap();
        let disk = Disk::new(temp.path());
        disk.create("x").unwrap();
        let left = || lock(&disk.reserve.descriptors).len();
        assert_eq!(left(), RESERVED_DESCRIPTORS);
        let codes = [rustix::io::Errno::MFILE, rustix::io::Errno::NFILE];
        for (code, given_back) in codes.into_iter().zip(1..) {
            // Simulates another thread that takes the first descriptor which the reserve releases.
            let is_taken = |left: usize| left > RESERVED_DESCRIPTORS - 2 * given_back;
            let opened = disk.reserve.open(&disk.join("x"), || match left() {
                left if is_taken(left) => Err(code.into()),
                _ => fs::File::open(disk.join("x")),
            });
            assert!(opened.is_ok(), "{code}: {opened:?}");
        }
        let failed = disk.reserve.open::<()>(&disk.join("x"), || Err(codes[0].into()));
        assert!(failed.is_err(), "with nothing in reserve it fails");
        disk.open("x").unwrap();
        assert_eq!(left(), RESERVED_DESCRIPTORS, "it is filled again");
    }

    #[test]
    fn a_free_space_that_the_system_does_not_tell_is_what_it_was() {
        let temp = tempfile::tempdir().unwrap();
        let disk = Disk::new(temp.path().join("n1"));
        assert!(disk.free_bytes().is_err(), "it was never told");
        disk.create_directory().unwrap();
        assert!(disk.free_bytes().unwrap() > 0);
        fs::remove_dir(temp.path().join("n1")).unwrap();
        assert!(disk.free_bytes().unwrap() > 0);
    }

    #[test]
    fn free_space_and_names_are_told() {
        let temp = tempfile::tempdir().unwrap();
        let disk = Disk::new(temp.path());
        disk.create("b").unwrap();
        disk.create("a").unwrap();
        disk.rename("b", "c").unwrap();
        disk.sync_directory().unwrap();
        assert_eq!(disk.list().unwrap(), ["a", "c"]);
        disk.remove("a").unwrap();
        assert_eq!(disk.list().unwrap(), ["c"]);
        assert!(disk.free_bytes().unwrap() > 0);
    }
}
