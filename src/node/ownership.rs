//! Explains "Permission denied" in a data directory that another user has written, such as root in a restore.

use rustix::process::{getegid, geteuid};
use std::fs::{self, DirEntry};
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use synod_engine::storage::{Failure, OpenError, is_own_name, restore};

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
    let next_step = match chown_operand(directory) {
        Some(operand) => format!("as root, run `chown -R {user}:{group} {operand}`"),
        None => format!(
            "check --data-dir, which must name a directory for this node alone; if it does, give that directory and its \
             files to user {user}"
        ),
    };
    let path = path.display();
    Some(format!("{path} belongs to user {owner}, and this node runs as user {user}: {next_step}"))
}

/// The directory as a word for a shell in any working directory. `None`: it may hold files of other programs.
fn chown_operand(directory: &Path) -> Option<String> {
    let mut entries = fs::read_dir(directory).ok()?;
    if !entries.all(|entry| entry.is_ok_and(|entry| is_expected(&entry))) {
        return None;
    }
    let directory = directory.canonicalize().ok()?;
    Some(shlex::try_quote(directory.to_str()?).ok()?.into_owned())
}

fn is_expected(entry: &DirEntry) -> bool {
    let (name, is_file) = (entry.file_name(), entry.file_type().is_ok_and(|kind| kind.is_file()));
    name == restore::OF_NEW_VOLUME || (is_file && name.to_str().is_some_and(is_own_name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_directory_with_a_nodes_files_may_be_given_away() {
        let directory = tempfile::tempdir().unwrap();
        let own = "LOCK RESTORING IDENTITY IDENTITY.spare IDENTITY.tmp wal-0000000001.log wal-0000000002.log.damaged \
                   snap-00000000000000000042.snap snap-00000000000000000043.snap.tmp";
        for name in own.split(' ') {
            fs::write(directory.path().join(name), "").unwrap();
        }
        fs::create_dir(directory.path().join("lost+found")).unwrap();
        assert!(chown_operand(directory.path()).is_some());
        for name in ["notes.tmp", "wal-old.log", "monday.snap"] {
            fs::write(directory.path().join(name), "").unwrap();
            assert_eq!(chown_operand(directory.path()), None, "{name}");
            fs::remove_file(directory.path().join(name)).unwrap();
        }
        fs::create_dir(directory.path().join("wal-0000000003.log")).unwrap();
        assert_eq!(chown_operand(directory.path()), None);
    }
}
