//! Listing the directories of an archive.

use std::path::Path;
use std::{fs, io};
use synod_engine::archive::FolderName;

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

/// Adds the operation and the path to an error.
pub(super) fn cannot(op: &str, path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("cannot {op} {}: {error}", path.display()))
}
