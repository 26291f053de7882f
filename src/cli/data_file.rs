//! A backup or a node's file as input of `restore` and `inspect`: a regular file, a pipe, or standard input.
//!
//! The readers of these files seek, and `restore` reads a backup once for each directory. So a pipe is copied to a
//! temporary file. Its first bytes are examined before that: a foreign file is named, and never copied.
//!
//! Not here: the formats (`storage`), and the input of `import`.

use std::fs::File;
use std::io::{self, Cursor, IsTerminal, Read, Seek};
use std::os::fd::AsFd;
use std::path::Path;
use synod_engine::storage::snapshot::SNAPSHOT_MAGIC;

/// Bytes that are examined. The signature of a tar archive is the last among them.
const HEAD_BYTES: u64 = 512;
/// The common beginning of all magic numbers of Synod's files.
const OWN_MAGIC: &[u8] = b"SYNOD";
/// A file whose magic number differs from a backup's in at most this many bytes is a damaged backup, not a foreign file.
const DAMAGED_MAGIC_BYTES_MAX: usize = 2;

/// Formats that may contain a backup: offset and bytes of the signature, a description, and the command that unpacks.
const CONTAINERS: [(usize, &[u8], &str, &str); 11] = [
    (0, b"\x1f\x8b", "compressed with gzip", "gzip -dc FILE"),
    (0, b"\x28\xb5\x2f\xfd", "compressed with zstd", "zstd -dc FILE"),
    (0, b"\xfd7zXZ\0", "compressed with xz", "xz -dc FILE"),
    (0, b"BZh", "compressed with bzip2", "bzip2 -dc FILE"),
    (0, b"\x04\x22\x4d\x18", "compressed with lz4", "lz4 -dc FILE"),
    (0, b"PK\x03\x04", "a ZIP archive", "unzip -p FILE MEMBER"),
    (257, b"ustar", "a tar archive", "tar -xOf FILE MEMBER"),
    (0, b"U1lOT0RTTl", "encoded in Base64", "base64 -d <FILE"),
    (0, b"age-encryption.org/", "encrypted with age", "age -d -i KEY FILE"),
    (0, b"-----BEGIN AGE ", "encrypted with age", "age -d -i KEY FILE"),
    (0, b"-----BEGIN PGP MESSAGE", "encrypted with OpenPGP", "gpg -d FILE"),
];

/// Offset and bytes of the magic number of a bbolt database, which an etcd snapshot is.
const ETCD_MAGIC: (usize, &[u8]) = (16, b"\xed\xda\x0c\xed");

const REENCODED: &str = "a backup that was converted to text, as by `>` in Windows PowerShell, and cannot be converted \
    back; take a new one with `synod backup FILE`";

/// Other formats that are mistaken for a backup: offset and bytes of the signature, and a description.
const OTHER_FORMATS: [(usize, &[u8], &str); 6] = [
    (0, b"\xff\xfeS\0Y\0N\0O\0D\0", REENCODED),
    (0, b"\xfe\xff\0S\0Y\0N\0O\0D", REENCODED),
    (0, b"\xef\xbb\xbfSYNOD", REENCODED),
    (0, b"Salted__", "encrypted with `openssl enc`; decrypt it first"),
    (0, b"REDIS0", "a Redis dump (RDB), not a Synod backup; `synod import` reads it"),
    (
        ETCD_MAGIC.0,
        ETCD_MAGIC.1,
        "an etcd snapshot, not a Synod backup; `synod import` reads the output of `etcdctl get --prefix '' -w json`",
    ),
];

/// The advice for a file that Synod has not written as it is.
pub(super) const UNPACK_FIRST: &str = "if it is compressed, archived or encrypted, unpack or decrypt it first";

/// If a file with these first bytes is compressed, archived or encrypted: a description, and the command that unpacks.
fn container(head: &[u8]) -> Option<(&'static str, &'static str)> {
    let found = CONTAINERS.iter().find(|(at, signature, ..)| has(head, *at, signature));
    found.map(|(.., what, unpack)| (*what, *unpack))
}

fn has(head: &[u8], offset: usize, signature: &[u8]) -> bool {
    head.get(offset..).is_some_and(|rest| rest.starts_with(signature))
}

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

    /// A message that names the format, if it is a known foreign one. `command`: the command line that reads a backup
    /// from standard input.
    pub(super) fn foreign_format(&self, command: &str) -> Option<String> {
        let name = &self.name;
        let head = &self.head;
        if self.is_own() {
            return None; // a value in it may look like a signature
        }

        if let Some((what, unpack)) = container(head) {
            return Some(format!("{name} is {what}; use `{unpack} | {command}`"));
        }
        if let Some((.., what)) = OTHER_FORMATS.iter().find(|(at, signature, _)| has(head, *at, signature)) {
            return Some(format!("{name} is {what}"));
        }

        // JSON in any encoding: skip a byte order mark, white space, and the zero bytes of UTF-16.
        let mut text = head.iter().filter(|byte| byte.is_ascii_graphic());
        let is_json = matches!((text.next(), text.next()), (Some(b'{'), Some(b'"')) | (Some(b'['), Some(b'{')));
        is_json.then(|| {
            format!("{name} is JSON, not a backup; `synod import` loads the output of `synod export` into a cluster")
        })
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
        let copy = tempfile::tempfile().and_then(|mut file| io::copy(&mut self.into_reader(), &mut file).map(|_| file));
        copy.map_err(|error| {
            let directory = std::env::temp_dir();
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
    fn foreign_formats_are_named() {
        let tar = [&b"monday.snap"[..], &[0; 246], b"ustar  \0"].concat();
        let etcd = [&[0; 16][..], b"\xed\xda\x0c\xed\x02\0\0\0"].concat();
        let cases: [(&[u8], &str); 9] = [
            (b"\x1f\x8b\x08\0", "`gzip -dc FILE | synod inspect -`"),
            (b"\x28\xb5\x2f\xfd\x04", "compressed with zstd"),
            (&tar, "tar archive"),
            (&etcd, "etcd snapshot"),
            (b"REDIS0010\xfa", "Redis dump"),
            (b"\xff\xfeS\0Y\0N\0O\0D\0S\0", "converted to text"),
            (b"{\"key\":\"a\",\"value\":\"b\"}\n", "synod import"),
            (b"\xff\xfe{\0\"\0k\0", "synod import"),
            (b"[\r\n\t{\r\n\t\t\"key\"", "synod import"),
        ];
        for (bytes, expected) in cases {
            let file = file_with(bytes);
            let message = file.foreign_format("synod inspect -").unwrap_or_default();
            assert!(message.contains(expected) && !file.is_own(), "{bytes:?}: {message}");
        }
    }

    #[test]
    fn a_damaged_or_truncated_backup_is_not_foreign() {
        let with_signature = [&b"SYNODSNP"[..], &[0; 249], b"ustar"].concat();
        for bytes in [&b"SYN"[..], b"RYNODSNP\0\0", &with_signature] {
            let file = file_with(bytes);
            assert!(file.is_backup() && file.foreign_format("").is_none(), "{bytes:?}");
        }
        for bytes in [&b""[..], b"SYNODWAL\0\0", b"hello, world"] {
            assert!(!file_with(bytes).is_backup(), "{bytes:?}");
        }
    }
}
