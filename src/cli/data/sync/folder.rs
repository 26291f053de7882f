//! Reads the files of a folder.
//!
//! A file that cannot be read is an error and is never skipped, because `--delete` would then delete its key.
//! `docs/reference/cli.md` has the rules that users see.

use super::private::PrivateFiles;
use crate::{CliError, CliResult};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use synod_command::render::quote;
use synod_proto::kv::command::{KEY_BYTES_MAX, VALUE_BYTES_MAX};

/// Most files and subfolders. Links to subfolders can multiply them.
const ENTRIES_MAX: usize = 100_000;
/// Largest total size of the files, which are all in memory.
const FOLDER_BYTES_MAX: usize = 256 << 20;
/// The files of version control, editors and file managers. A pattern has at most one `*`.
const IGNORED: &str = ".git .gitattributes .gitignore .gitkeep .gitmodules .hg .svn .idea .vscode .DS_Store Thumbs.db \
                       ._* .#* #*# *~ *.swp *.swo *.bak *.orig *.rej";
/// A folder that has only these entries counts as empty. A failed checkout or a file manager leaves them.
const INCIDENTAL: [&str; 3] = [".git", ".DS_Store", "Thumbs.db"];
/// A Kubernetes volume keeps its files in a folder `..DATE`, which this link leads to. Each visible name is a link through it.
const VOLUME_LINK: &str = "..data";

/// The contents of a folder, by key.
#[derive(Default)]
pub(super) struct Folder {
    pub(super) files: BTreeMap<Bytes, Bytes>,
    /// The keys that the ignored files and subfolders would have.
    pub(super) ignored: Vec<Bytes>,
    /// The same for the files and subfolders that git ignores, with their paths.
    pub(super) private: BTreeMap<Bytes, PathBuf>,
    pub(super) empty: Vec<EmptyFolder>,
}

impl Folder {
    /// Whether this key has a file, which was left out because git ignores it or a folder above it.
    pub(super) fn has_private_file(&self, key: &[u8]) -> bool {
        let is_in_private_folder = |at: usize| {
            let file = self.private.get(&key[..at]).map(|folder| folder.join(OsStr::from_bytes(&key[at + 1..])));
            file.is_some_and(|file| file.is_file())
        };
        let mut slashes = (0..key.len()).filter(|at| key[*at] == b'/');
        self.private.get(key).is_some_and(|file| file.is_file()) || slashes.any(is_in_private_folder)
    }
}

/// An empty subfolder.
pub(super) struct EmptyFolder {
    /// The real, absolute path.
    pub(super) path: PathBuf,
    /// The prefix of the keys that its files would have.
    pub(super) prefix: Vec<u8>,
}

#[derive(Default)]
struct Walk {
    folder: Folder,
    /// The real paths of the folders that are being read, outermost first.
    open: Vec<PathBuf>,
    /// `None`: what git ignores is read too.
    private: Option<PrivateFiles>,
    entries: usize,
    bytes: usize,
}

/// Reads all files below `path`. The key of a file is `prefix` and its relative path. `includes_ignored`: also the files
/// that git ignores.
pub(super) fn read(path: &Path, prefix: &[u8], includes_ignored: bool) -> CliResult<Folder> {
    let real = path.canonicalize().map_err(|error| failure(path, error))?;
    let private = (!includes_ignored).then(|| PrivateFiles::below(real.clone()));
    let mut walk = Walk { private, ..Walk::default() };
    walk.read_folder(path, real, prefix)?;

    if walk.folder.files.is_empty() && !walk.folder.private.is_empty() {
        return Err(failure(path, "git ignores all files of the folder; to sync them anyway, add --include-ignored"));
    }
    if walk.folder.files.is_empty() {
        return Err(failure(path, "the folder has no files to sync; to delete all keys, use `synod del --prefix`"));
    }
    Ok(walk.folder)
}

/// Whether any part of a relative path has an ignored name.
pub(super) fn is_ignored(path: &[u8]) -> bool {
    let matches = |name: &[u8], pattern: &str| match pattern.split_once('*') {
        Some((start, end)) => name.strip_prefix(start.as_bytes()).is_some_and(|rest| rest.ends_with(end.as_bytes())),
        None => name == pattern.as_bytes(),
    };
    path.split(|byte| *byte == b'/').any(|name| IGNORED.split(' ').any(|pattern| matches(name, pattern)))
}

impl Walk {
    /// Reads the files below the folder at `path` as keys that begin with `prefix`. `real` is its path without links.
    fn read_folder(&mut self, path: &Path, real: PathBuf, prefix: &[u8]) -> CliResult<()> {
        self.open.push(real.clone());
        let volume_link = path.join(VOLUME_LINK);
        let volume = volume_link.read_link().ok();

        let mut is_empty = true;
        for entry in fs::read_dir(path).map_err(|error| failure(path, error))? {
            let name = entry.map_err(|error| failure(path, error))?.file_name();
            let key = Bytes::from([prefix, name.as_bytes()].concat());
            // A Kubernetes volume has internal entries that begin with `..`. They are skipped without being listed as
            // ignored, so that `--delete` removes any stored copies of them.
            let is_volume_internal = volume.is_some() && name.as_bytes().starts_with(b"..");
            is_empty &= INCIDENTAL.iter().any(|incidental| name == *incidental);
            if is_ignored(name.as_bytes()) {
                self.folder.ignored.push(key);
            } else if self.is_private(&real.join(&name)).map_err(|why| failure(&path.join(&name), why))? {
                self.folder.private.insert(key, real.join(name));
            } else if !is_volume_internal {
                self.read_entry(&path.join(name), key)?;
            }

            self.entries += 1;
            if self.entries > ENTRIES_MAX || self.bytes > FOLDER_BYTES_MAX {
                let why = format!("the folder has more than {ENTRIES_MAX} entries or {} MiB", FOLDER_BYTES_MAX >> 20);
                return Err(failure(&self.open[0], why));
            }
        }

        if volume_link.read_link().ok() != volume {
            return Err(failure(path, "Kubernetes updated this volume while it was being read; repeat the command"));
        }
        if is_empty {
            self.folder.empty.push(EmptyFolder { path: real, prefix: prefix.to_vec() });
        }
        self.open.pop();
        Ok(())
    }

    fn read_entry(&mut self, path: &Path, key: Bytes) -> CliResult<()> {
        if key.len() > KEY_BYTES_MAX {
            return Err(failure(path, format!("its key would have more than {KEY_BYTES_MAX} bytes")));
        }
        let real = self.resolve(path).map_err(|why| failure(path, why))?;
        if real.is_dir() {
            return self.read_folder(path, real, &[&key[..], b"/"].concat());
        }
        let value = read_file(&real).map_err(|error| failure(path, error))?;
        self.bytes += value.len();
        self.folder.files.insert(key, value.into());
        Ok(())
    }

    fn is_private(&mut self, real: &Path) -> Result<bool, String> {
        self.private.as_mut().map_or(Ok(false), |private| private.contains(real))
    }

    /// The real path of an entry, which may be a symbolic link.
    fn resolve(&mut self, path: &Path) -> Result<PathBuf, String> {
        let real = path.canonicalize().map_err(|error| {
            if path.is_symlink() {
                format!("the link is broken: {error}")
            } else {
                error.to_string()
            }
        })?;

        let target = match real.strip_prefix(&self.open[0]) {
            Err(_) => "out of the folder",
            // In a build job, `.git/config` often holds a token.
            Ok(inner) if is_ignored(inner.as_os_str().as_bytes()) => "to an ignored file",
            Ok(_) if self.open.contains(&real) => "to a folder that contains it",
            Ok(_) if path.is_symlink() && self.is_private(&real)? => "to a file that git ignores",
            Ok(_) => return Ok(real),
        };
        Err(format!("the link leads {target}; remove it, or replace it with a copy"))
    }
}

fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    // Opening a named pipe would block.
    if !fs::metadata(path)?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    let mut value = Vec::new();
    File::open(path)?.take(VALUE_BYTES_MAX as u64 + 1).read_to_end(&mut value)?;
    if value.len() > VALUE_BYTES_MAX {
        return Err(io::Error::other(format!("a value can have at most {} MiB", VALUE_BYTES_MAX >> 20)));
    }
    Ok(value)
}

fn failure(path: &Path, why: impl std::fmt::Display) -> CliError {
    CliError::usage(format!("{}: {why}", quote(path.as_os_str().as_bytes())))
}
