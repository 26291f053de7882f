//! A backup or a node's file as input of `restore` and `inspect`: a regular file, a pipe, or standard input.
//!
//! The readers of these files seek, and `restore` reads a backup once for each directory. So a pipe is copied to a
//! temporary file. Its first bytes are examined before that: a foreign file is never copied.
//!
//! Not here: the formats (`storage`), and the input of `import`.

use super::temp_dir::temp_dir;
use std::fs::File;
use std::io::{self, Cursor, IsTerminal, Read, Seek};
use std::os::fd::AsFd;
use std::path::Path;
use synod_engine::storage::snapshot::SNAPSHOT_MAGIC;

/// Bytes that are examined.
const HEAD_BYTES: u64 = SNAPSHOT_MAGIC.len() as u64;
/// The common beginning of all magic numbers of Synod's files.
const OWN_MAGIC: &[u8] = b"SYNOD";
/// A file whose magic number differs from a backup's in at most this many bytes is a damaged backup, not a foreign file.
const DAMAGED_MAGIC_BYTES_MAX: usize = 2;

/// The advice for a file that Synod has not written as it is.
pub(super) const UNPACK_FIRST: &str = "if it is compressed, archived or encrypted, unpack or decrypt it first";

/// An open input whose first bytes were read.
pub(super) struct DataFile {
    /// The name in messages.
    pub(super) name: String,
    head: Vec<u8>,
    source: File,
    /// `source` is a regular file that was opened at its beginning.
    is_seekable: bool,
}

impl DataFile {
    /// Opens a file; `-` is standard input. The error is a message for the user.
    pub(super) fn open(path: &Path) -> Result<DataFile, String> {
        let name = synod_command::text::name(path);
        let failed = |error: io::Error| format!("cannot read {name}: {error}");

        let source = if is_stdin(path) {
            io::stdin().as_fd().try_clone_to_owned().map(File::from)
        } else {
            File::open(path)
        };
        let mut source = source.map_err(failed)?;
        let is_seekable =
            source.metadata().map_err(failed)?.is_file() && source.stream_position().map_err(failed)? == 0;

        let mut head = Vec::new();
        (&source).take(HEAD_BYTES).read_to_end(&mut head).map_err(failed)?;
        Ok(DataFile { name, head, source, is_seekable })
    }

    /// Whether the file can be read in place.
    pub(super) fn is_seekable(&self) -> bool {
        self.is_seekable
    }

    /// Whether the file begins like a backup, perhaps a damaged or truncated one.
    pub(super) fn is_backup(&self) -> bool {
        match self.head.get(..SNAPSHOT_MAGIC.len()) {
            Some(magic) => {
                let differences = magic.iter().zip(SNAPSHOT_MAGIC).filter(|(found, own)| found != own);
                differences.count() <= DAMAGED_MAGIC_BYTES_MAX
            }
            None => !self.head.is_empty() && SNAPSHOT_MAGIC.starts_with(&self.head),
        }
    }

    /// Whether the file begins like a backup or like any file of a data directory.
    pub(super) fn is_own(&self) -> bool {
        self.is_backup() || self.head.starts_with(OWN_MAGIC)
    }

    /// Whether the file has no bytes.
    pub(super) fn is_empty(&self) -> bool {
        self.head.is_empty()
    }

    /// All of its bytes, in order.
    pub(super) fn into_reader(self) -> impl Read {
        Cursor::new(self.head).chain(self.source)
    }

    /// A file with all of its bytes that can be read at any offset. The error is a message for the user.
    pub(super) fn into_file(self) -> Result<File, String> {
        if self.is_seekable {
            return Ok(self.source);
        }

        let name = self.name.clone();
        let directory = temp_dir();
        let copy = tempfile::tempfile_in(&directory)
            .and_then(|mut file| io::copy(&mut self.into_reader(), &mut file).map(|_| file));
        copy.map_err(|error| {
            format!(
                "cannot copy {name} to a temporary file in {}: {error}; set TMPDIR, or name a regular file",
                directory.display()
            )
        })
    }
}

/// The path means standard input.
pub(super) fn is_stdin(path: &Path) -> bool {
    path.as_os_str() == "-"
}

/// The path means standard input, and that is a terminal.
pub(super) fn is_terminal(path: &Path) -> bool {
    is_stdin(path) && io::stdin().is_terminal()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file_with(bytes: &[u8]) -> DataFile {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, bytes).unwrap();
        DataFile::open(file.path()).unwrap()
    }

    #[test]
    fn a_damaged_or_truncated_backup_is_not_foreign() {
        for bytes in [&b"SYN"[..], b"RYNODSNP\0\0", b"SYNODSNP"] {
            assert!(file_with(bytes).is_backup(), "{bytes:?}");
        }
        for bytes in [&b""[..], b"SYNODWAL\0\0", b"hello, world"] {
            assert!(!file_with(bytes).is_backup(), "{bytes:?}");
        }
    }
}
