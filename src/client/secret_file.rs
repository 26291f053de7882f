//! A file with a user's secret, which is read again for each connection, so that the secret can be rotated.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use synod_proto::wire::Secret;

/// The mode bits that a file with a secret must not have. Its group may read it: systemd's `LoadCredential` and
/// Kubernetes' `fsGroup` give the mode 0440, on a mount where it cannot be changed.
#[doc(hidden)]
pub const SECRET_MODE_FORBIDDEN: u32 = 0o027;
/// A file with a secret is shorter.
const FILE_BYTES_MAX: u64 = 4096;

/// A file, and the last secret that it had.
#[derive(Debug)]
pub(super) struct SecretFile {
    path: PathBuf,
    last: Mutex<Secret>,
}

impl SecretFile {
    /// Reads the file for the first time. An error names the file, and does not repeat its content.
    pub(super) fn load(path: &Path) -> io::Result<SecretFile> {
        let named = |error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", path.display()));
        check_mode(path).map_err(named)?;
        let last = Mutex::new(read(path).map_err(named)?);
        // The program may change its working directory later.
        Ok(SecretFile { path: std::path::absolute(path).map_err(named)?, last })
    }

    /// The secret in the file. While someone is replacing the file, it may have none, and the last one is used.
    ///
    /// The mode is not checked again, because a refusal would protect nothing, and end a program that runs.
    pub(super) fn secret(&self) -> Secret {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        // A pipe can be read only once, and opening it again could block.
        if self.path.is_file()
            && let Ok(secret) = read(&self.path)
        {
            *last = secret;
        }
        last.clone()
    }
}

fn check_mode(path: &Path) -> io::Result<()> {
    let status = fs::metadata(path)?;
    if !status.is_file() || status.mode() & SECRET_MODE_FORBIDDEN == 0 {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "its mode is {:04o}, but only its owner may write it, and only its owner and group may read it; \
         `chmod 600 {}` changes that, or `defaultMode: 0440` in Kubernetes",
        status.mode() & 0o7777,
        path.display()
    )))
}

fn read(path: &Path) -> io::Result<Secret> {
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;

    // Windows may add a byte order mark, or save the file as UTF-16, which adds a zero byte to each character of a secret.
    let text = match &bytes[..] {
        [0xff, 0xfe, text @ ..] | [0xfe, 0xff, text @ ..] => text.iter().copied().filter(|byte| *byte != 0).collect(),
        [0xef, 0xbb, 0xbf, text @ ..] | text => text.to_vec(),
    };
    let secret = String::from_utf8_lossy(text.trim_ascii()).parse();
    secret.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, format!("it has no secret: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_secret_outlasts_an_unusable_file() {
        let [old, new] = [[1; 20], [2; 20]].map(Secret::of_bits);
        let path = tempfile::NamedTempFile::new().unwrap().into_temp_path();
        fs::write(&path, old.text()).unwrap();
        let file = SecretFile::load(&path).unwrap();

        fs::write(&path, &new.text()[..9]).unwrap();
        assert_eq!(file.secret(), old);
        let utf16 = format!("\u{feff}{}\r\n", new.text());
        fs::write(&path, Vec::from_iter(utf16.encode_utf16().flat_map(u16::to_le_bytes))).unwrap();
        assert_eq!(file.secret(), new);
        fs::remove_file(&path).unwrap();
        assert_eq!(file.secret(), new);
    }
}
