//! The directories of an archive, and the space on its disk.

use std::path::Path;
use std::{fs, io};
use synod_engine::archive::{FolderName, LogName, reserve_bytes};
use synod_proto::units::round_size;

/// The names in a directory, in no order.
pub(super) fn names(directory: &Path) -> io::Result<Vec<String>> {
    let name = |entry: io::Result<fs::DirEntry>| Ok(entry?.file_name().to_string_lossy().into_owned());
    fs::read_dir(directory).and_then(|entries| entries.map(name).collect()).map_err(cannot("read", directory))
}

/// The folders of an archive, oldest first.
pub(super) fn folders(root: &Path) -> io::Result<Vec<FolderName>> {
    let mut folders = Vec::from_iter(names(root)?.iter().filter_map(|name| FolderName::parse(name)));
    folders.sort_by_key(|folder| folder.unix_ms);
    Ok(folders)
}

/// The log files of a folder, in no order.
pub(super) fn logs(folder: &Path) -> io::Result<Vec<LogName>> {
    Ok(Vec::from_iter(names(folder)?.iter().filter_map(|name| LogName::parse(name))))
}

/// Makes the names in a directory durable.
pub(super) fn sync(directory: &Path) -> io::Result<()> {
    fs::File::open(directory).and_then(|directory| directory.sync_all()).map_err(cannot("sync", directory))
}

/// Fails if writing `bytes` more to the disk of this file would use its reserve.
pub(super) fn check_space(file: &fs::File, bytes: u64) -> io::Result<()> {
    // Some network file systems report no size.
    let Some(disk) = rustix::fs::fstatvfs(file).ok().filter(|disk| disk.f_blocks > 0) else { return Ok(()) };
    let reserve = reserve_bytes(disk.f_blocks.saturating_mul(disk.f_frsize));
    let free = disk.f_bavail.saturating_mul(disk.f_frsize);
    if free >= reserve.saturating_add(bytes) {
        return Ok(());
    }

    let [free, reserve, bytes] = [free, reserve, bytes].map(round_size);
    let words = format!(
        "the disk is too full for {bytes} more: it has {free} free, of which the archiver leaves {reserve} to others; \
         enlarge the disk, or lower --keep"
    );
    Err(io::Error::new(io::ErrorKind::StorageFull, words))
}

/// Adds the operation and the path to an error.
pub(super) fn cannot(op: &str, path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("cannot {op} {}: {error}", path.display()))
}
