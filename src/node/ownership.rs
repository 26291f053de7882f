//! Explains "Permission denied" in a data directory that another user has written, such as root in a restore.

use crate::secured_directory::is_marker;
use rustix::process::{getegid, geteuid};
use std::fs::{self, DirEntry};
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use synod_engine::storage::{Failure, OpenError, is_own_name, restore};

/// If `error` is "Permission denied", and another user owns the directory or a file in it, returns a message that names
/// the owner and the next step.
pub(crate) fn advice(error: &OpenError, directory: &Path) -> Option<String> {
    let (OpenError::CannotWrite { source, .. } | OpenError::Failed(Failure { source, .. })) = error else {
        return None;
    };
    if source.kind() != ErrorKind::PermissionDenied {
        return None;
    }

    let user = geteuid().as_raw();
    let group = getegid().as_raw();
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let files = entries.map(|entry| entry.path()).filter(|path| path.is_file());
    let (path, owner) = [directory.to_owned()].into_iter().chain(files).find_map(|path| {
        let owner = fs::metadata(&path).ok()?.uid();
        (owner != user).then_some((path, owner))
    })?;

    let next_step = next_step(directory, user, group);
    let path = path.display();
    Some(format!("{path} belongs to user {owner}, and this node runs as user {user}: {next_step}"))
}

/// Offers a `chown` only if the directory holds nothing but a node's files, or its parent belongs to the node's user.
fn next_step(directory: &Path, user: u32, group: u32) -> String {
    const CHECK: &str = "check --data-dir, which must name a directory for this node alone; if it does,";
    let reference = reference(directory, user);
    let owner = reference.clone().unwrap_or_else(|| format!("{user}:{group}"));
    match shell_word(directory) {
        Some(operand) if has_only_node_files(directory) => format!("as root, run `chown -R {owner} {operand}`"),
        Some(operand) if reference.is_some() => format!("{CHECK} run `chown -R {owner} {operand}` as root"),
        _ => format!("{CHECK} give that directory and its files to user {user}"),
    }
}

/// The option of GNU's `chown` that copies the owner of the parent directory, if that is `user`. The number itself is
/// wrong outside an id-mapped mount, as systemd makes for a dynamic user, or outside a container's user namespace.
fn reference(directory: &Path, user: u32) -> Option<String> {
    let parent = directory.canonicalize().ok()?.parent()?.to_owned();
    let is_own = cfg!(target_os = "linux") && parent.metadata().ok()?.uid() == user;
    if !is_own {
        return None;
    }
    shell_word(&parent).map(|word| format!("--reference={word}"))
}

/// The path as a word for a shell in any working directory.
fn shell_word(path: &Path) -> Option<String> {
    Some(shlex::try_quote(path.canonicalize().ok()?.to_str()?).ok()?.into_owned())
}

fn has_only_node_files(directory: &Path) -> bool {
    fs::read_dir(directory).is_ok_and(|mut entries| entries.all(|entry| entry.is_ok_and(|entry| is_expected(&entry))))
}

fn is_expected(entry: &DirEntry) -> bool {
    let name = entry.file_name();
    let is_file = entry.file_type().is_ok_and(|kind| kind.is_file());
    name == restore::OF_NEW_VOLUME
        || (is_file && name.to_str().is_some_and(|name| is_own_name(name) || is_marker(name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_directory_with_a_nodes_files_may_be_given_away() {
        let directory = tempfile::tempdir().unwrap();
        let own = "LOCK RESTORING IDENTITY IDENTITY.spare IDENTITY.tmp wal-0000000001.log wal-0000000002.log.damaged \
                   snap-00000000000000000042.snap snap-00000000000000000043.snap.tmp NEEDS_TLS NEEDS_USERS";
        for name in own.split(' ') {
            fs::write(directory.path().join(name), "").unwrap();
        }
        fs::create_dir(directory.path().join("lost+found")).unwrap();
        assert!(has_only_node_files(directory.path()));
        for name in ["notes.tmp", "wal-old.log", "monday.snap"] {
            fs::write(directory.path().join(name), "").unwrap();
            assert!(!has_only_node_files(directory.path()), "{name}");
            fs::remove_file(directory.path().join(name)).unwrap();
        }
        fs::create_dir(directory.path().join("wal-0000000003.log")).unwrap();
        assert!(!has_only_node_files(directory.path()));
    }
}
