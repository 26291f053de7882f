//! The interface to files.
//!
//! All of `storage` uses the disk through [`Files`] and [`File`], so that a simulated disk ([`super::sim`]) can replace
//! the real one. A [`Files`] is one directory, and the names in it are plain file names. The real implementation is
//! [`Disk`], over std and rustix. Both implementations keep this contract:
//! * Written bytes are durable only after [`File::sync`]. A changed name (create, rename, remove) is durable only after
//!   [`Files::sync_directory`]. A crash before that keeps any part of the change.
//! * After a failed write or sync, the content of the disk is unknown, and a later success does not change that.
//!
//! Two temporary shortages are not reported as failures. Without a free descriptor, [`Disk`] opens a file with one of
//! its reserve. If the system does not report the free space, the last known value is used.
//!
//! Not here: the meaning of the bytes (unit.rs, identity.rs), and the reaction to a failure (wal.rs).

use super::error::{is_no_space, is_unreadable};
use std::io::{self, IoSlice, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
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

    /// Whether `name` still refers to this open file. Somebody else may have deleted or replaced it. True if the disk
    /// cannot tell at present.
    fn is_named(&self, _name: &str, _file: &Self::File) -> bool {
        true
    }

    /// Whether the lock still keeps other processes out of the directory at this path.
    fn holds(&self, _lock: &Self::Lock) -> bool {
        true
    }

    /// Whether the path still leads to the file system on which the directory was locked, even if the directory is gone.
    fn is_on_same_disk(&self) -> bool {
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
    /// The device of the directory when it was first locked.
    device: Arc<OnceLock<Option<u64>>>,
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
        Disk { directory: path.into(), reserve: Arc::default(), is_read_only: false, device: Arc::default() }
    }

    /// Like [`Disk::new`], but existing files are opened for reading only, which also works on a read-only mount.
    pub fn read_only(path: impl Into<PathBuf>) -> Disk {
        Disk { is_read_only: true, ..Disk::new(path) }
    }

    fn join(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// The device on which the directory is, or would be created.
    fn device(&self) -> Option<u64> {
        let mut paths = self.directory.ancestors().chain([Path::new(".")]);
        paths.find_map(|path| fs::metadata(path).ok()).map(|found| found.dev())
    }

    fn open_with(&self, name: &str, options: &fs::OpenOptions) -> io::Result<fs::File> {
        let path = self.join(name);
        let file = self.reserve.open(&path, || options.open(&path))?;
        self.reserve.fill(&self.directory);
        Ok(file)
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
                        "{}: {error}; it is tried again with a descriptor of the reserve: raise the limit of open files",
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
                (*last, *has_failed) = (Some(bytes), false);
                Ok(bytes)
            }
            Err(error) => {
                let bytes = last.ok_or_else(|| io::Error::new(error.kind(), error.to_string()))?;
                if !std::mem::replace(has_failed, true) {
                    let path = path.display();
                    log::error!(
                        "cannot ask for the free space of {path}: {error}; it is taken to be {bytes} bytes still"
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
        let mut options = fs::OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false).mode(0o600);
        let mut file = options.open(self.join(LOCK_NAME)).map_err(LockError::Io)?;
        match file.try_lock() {
            Ok(()) => {}
            Err(fs::TryLockError::WouldBlock) => {
                let pid = fs::read_to_string(self.join(LOCK_NAME)).ok();
                return Err(LockError::Held(pid.and_then(|text| text.trim().parse().ok())));
            }
            Err(fs::TryLockError::Error(error)) => return Err(LockError::Io(error)),
        }
        self.device.get_or_init(|| self.device());
        // The next process that tries to lock the directory reads this id for its message. The lock itself belongs to
        // the kernel and ends with this process. The file is overwritten without being emptied first, since a full disk
        // might not give the block back.
        let pid = format!("{:<10}\n", std::process::id());
        match file.write_all(pid.as_bytes()) {
            Err(error) if !is_no_space(&error) && !is_unreadable(&error) => Err(LockError::Io(error)),
            _ => Ok(file),
        }
    }

    fn open(&self, name: &str) -> io::Result<fs::File> {
        self.open_with(name, fs::OpenOptions::new().read(true).write(!self.is_read_only))
    }

    fn create(&self, name: &str) -> io::Result<fs::File> {
        let mut options = fs::OpenOptions::new();
        options.read(true).write(true).create(true).truncate(true).mode(0o600);
        self.open_with(name, &options)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.join(from), self.join(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.join(name))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in self.reserve.open(&self.directory, || fs::read_dir(&self.directory))? {
            // Names that are not text belong to other programs.
            names.extend(entry?.file_name().into_string());
        }
        self.reserve.fill(&self.directory);
        names.sort_unstable();
        Ok(names)
    }

    fn sync_directory(&self) -> io::Result<()> {
        let opened = self.reserve.open(&self.directory, || fs::File::open(&self.directory));
        opened?.sync_all()
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let found = rustix::fs::statvfs(&self.directory);
        let bytes = found.map(|found| found.f_bavail.saturating_mul(found.f_frsize));
        self.reserve.free_bytes(&self.directory, bytes.map_err(io::Error::from))
    }

    fn directory(&self) -> String {
        self.directory.display().to_string()
    }

    fn is_named(&self, name: &str, file: &fs::File) -> bool {
        match (fs::metadata(self.join(name)), file.metadata()) {
            (Ok(named), Ok(open)) => (named.dev(), named.ino()) == (open.dev(), open.ino()),
            (Err(error), _) => !matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory),
            (Ok(_), Err(error)) => error.kind() != io::ErrorKind::StaleNetworkFileHandle,
        }
    }

    fn holds(&self, lock: &fs::File) -> bool {
        self.is_named(LOCK_NAME, lock)
    }

    fn is_on_same_disk(&self) -> bool {
        self.device.get().is_none_or(|locked| *locked == self.device())
    }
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
            log::debug!("a file stays in the page cache: {error}");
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
        0x0102_1994 => Some(("tmpfs, in memory", "when the machine ends")),
        0x8584_58f6 => Some(("ramfs, in memory", "when the machine ends")),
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
