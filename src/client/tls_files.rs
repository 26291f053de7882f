//! The TLS files of a client, which are read again after a change.

use crate::tls::{Credentials, Files, LoadError};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};

/// Differs after a file was written or replaced: length, inode, and time of the last status change, which a copy cannot
/// preserve. `None`: there is no file.
type Stamp = Option<(u64, u64, i64, i64)>;

/// Files, and their newest content that could be used.
#[derive(Debug)]
pub(super) struct TlsFiles {
    files: Files,
    /// With the stamps that the files had just before they were read.
    current: Mutex<(Credentials, Vec<Stamp>)>,
}

impl TlsFiles {
    pub(super) fn load(files: Files) -> Result<TlsFiles, LoadError> {
        let stamps = stamps(&files);
        let current = Mutex::new((Credentials::load(&files)?, stamps));
        Ok(TlsFiles { files, current })
    }

    pub(super) fn credentials(&self) -> Credentials {
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        let stamps = stamps(&self.files);
        // Somebody may just be replacing the files, one after the other. Until they fit, the old content is used.
        if stamps != current.1
            && let Ok(credentials) = Credentials::load(&self.files)
        {
            *current = (credentials, stamps);
        }
        current.0.clone()
    }
}

fn stamps(files: &Files) -> Vec<Stamp> {
    let own = files.own.iter().flat_map(|(certificate, key)| [certificate, key]);
    let stamp = |file: &PathBuf| {
        let file = fs::metadata(file).ok()?;
        Some((file.len(), file.ino(), file.ctime(), file.ctime_nsec()))
    };
    own.chain([&files.ca]).map(stamp).collect()
}
