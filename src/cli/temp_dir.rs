//! The directory for temporary files that can be as large as the store.

use rustix::fs::{Access, access};
use std::env;
use std::path::PathBuf;

/// Unlike `/tmp`, which is often a tmpfs, this directory is on a disk.
const ON_DISK: &str = "/var/tmp";

/// `TMPDIR`, or else `/var/tmp`. A container with a read-only root often has only a volume at `/tmp`.
pub(super) fn temp_dir() -> PathBuf {
    if let Some(chosen) = env::var_os("TMPDIR")
        && !chosen.is_empty()
    {
        return chosen.into();
    }

    let is_writable = access(ON_DISK, Access::WRITE_OK | Access::EXEC_OK).is_ok();
    if is_writable { ON_DISK.into() } else { "/tmp".into() }
}
