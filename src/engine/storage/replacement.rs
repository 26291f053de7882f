//! Replaces a small file even if the disk is full, by keeping space for its next version in a spare file.
//!
//! A start records itself in `IDENTITY` before it does anything else. If that needed free space, a node that was killed
//! on a full disk could not start again, not even to serve reads.
//!
//! The spare file is overwritten, synced and renamed. After a crash, the next start overwrites it again.

use super::directory;
use super::error::Failure;
use super::files::{BLOCK_BYTES, File, Files, ZEROS};
use std::io::{self, IoSlice};

/// Most bytes by which the next version is longer.
const GROWTH_BYTES: u64 = 64;

/// The name of the spare file for the next version of `name`.
pub(super) fn spare_name(name: &str) -> String {
    format!("{name}.spare")
}

/// Replaces `name` by a file with these bytes, whole or not at all. The new file is durable afterwards.
pub(super) fn replace<Fs: Files>(files: &Fs, name: &str, bytes: &[u8]) -> Result<(), Failure> {
    let spare = spare_name(name);
    let failed = |source| Failure::new("write", files.path(&spare), source);
    let opened = match files.open(&spare) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => files.create(&spare),
        opened => opened,
    };
    let mut file = opened.map_err(failed)?;

    // Whole blocks are written, since the spare file may have become unreadable.
    let padding = &ZEROS[..bytes.len().next_multiple_of(BLOCK_BYTES as usize) - bytes.len()];
    file.write_all_at(&mut [IoSlice::new(bytes), IoSlice::new(padding)], 0).map_err(failed)?;
    file.truncate(bytes.len() as u64).map_err(failed)?;
    file.sync().map_err(failed)?;

    files.rename(&spare, name).map_err(failed)?;
    directory::sync_directory(files)
}

/// Keeps space for the next version of `name`, which may be a little longer than the `bytes` of this one. If the disk
/// has no space for it, nothing is lost, but the next start needs some.
///
/// # Errors
/// [`Failure`], except for a full disk.
pub(super) fn keep_space<Fs: Files>(files: &Fs, name: &str, bytes: usize) -> Result<(), Failure> {
    let spare = spare_name(name);
    let length = (bytes as u64 + GROWTH_BYTES).next_multiple_of(BLOCK_BYTES);
    let kept = files.create(&spare).and_then(|mut file| {
        file.write_zeros(0, length)?;
        file.sync()
    });

    match kept.map_err(|source| Failure::new("reserve space in", files.path(&spare), source)) {
        Err(failure) if failure.is_no_space() => {
            log::warn!("{failure}; the next start needs a few kilobytes of disk space");
            Ok(())
        }
        kept => kept,
    }
}
