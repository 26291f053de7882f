//! Explains "Permission denied" in a data directory that another user has written, such as root in a restore.

use rustix::process::{getegid, geteuid};
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use synod_engine::storage::{Failure, OpenError};

/// If `error` is a refused access, and the directory or a file in it has another owner: that, and the next step.
pub(crate) fn advice(error: &OpenError, directory: &Path) -> Option<String> {
    let (OpenError::CannotWrite { source, .. } | OpenError::Failed(Failure { source, .. })) = error else {
        return None;
    };
    if source.kind() != ErrorKind::PermissionDenied {
        return None;
    }
    let (user, group) = (geteuid().as_raw(), getegid().as_raw());
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let files = entries.map(|entry| entry.path()).filter(|path| path.is_file());
    let (path, owner) = [directory.to_owned()].into_iter().chain(files).find_map(|path| {
        let owner = fs::metadata(&path).ok()?.uid();
        (owner != user).then_some((path, owner))
    })?;
    Some(format!(
        "{} belongs to user {owner}, and this node runs as user {user}: as root, run `chown -R {user}:{group} {}`",
        path.display(),
        directory.display()
    ))
}
