//! Replaces a file that a running node reads, such as the users file or a key.
//!
//! Readers see the old content or the new one, never a part. The new file has the owner, group, mode and extended
//! attributes (ACL, SELinux label) of the old one: root often edits a file that a node reads as another user.
//!
//! Not here: how the node notices the change (`file_watch`).

use rustix::fs::{XattrFlags, fgetxattr, flistxattr, fsetxattr};
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

/// The mode bit that lets every user read a file.
const READABLE_BY_ALL: u32 = 0o004;
/// The extended attribute in which Linux stores an ACL.
const ACL_ATTRIBUTE: &[u8] = b"system.posix_acl_access";
/// Linux's limit for the value of an extended attribute, and for the list of their names.
const ATTRIBUTE_BYTES_MAX: usize = 64 * 1024;

/// New content on disk, beside the file that it will replace. Dropping it without a commit leaves the file unchanged.
#[derive(Debug)]
pub struct Replacement {
    target: PathBuf,
    temporary: PathBuf,
}

impl Replacement {
    /// Writes `content` beside the file at `path`. `new_mode` is the mode if that file does not exist yet.
    ///
    /// # Errors
    /// The directory cannot be written, the path is not a regular file, or its readers would lose their access.
    pub fn prepare(path: &Path, content: &[u8], new_mode: u32) -> io::Result<Replacement> {
        let target = resolve(path);
        let old = match fs::metadata(&target) {
            Ok(status) if status.is_file() => Some(File::open(&target)?),
            Ok(_) => return Err(io::Error::other("it is not a regular file")),
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            Err(error) => return Err(error),
        };

        let temporary = directory_of(&target).join(format!(".synod-{:016x}", fastrand::u64(..)));
        let mut options = OpenOptions::new();
        let mut file = options.write(true).create_new(true).mode(0o600).open(&temporary)?;
        let replacement = Replacement { target, temporary };

        file.write_all(content)?;
        match old {
            Some(old) => copy_access(&old, &file)?,
            None => file.set_permissions(fs::Permissions::from_mode(new_mode))?,
        }
        file.sync_all()?;
        Ok(replacement)
    }

    /// Puts the new content in place.
    ///
    /// # Errors
    /// The file is unchanged.
    pub fn commit(self) -> io::Result<()> {
        fs::rename(&self.temporary, &self.target)?;
        // The change is in force now, and some file systems cannot sync a directory.
        let _ = File::open(directory_of(&self.target)).and_then(|directory| directory.sync_all());
        Ok(())
    }
}

impl Drop for Replacement {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.temporary); // it is gone after a commit
    }
}

/// The directory that contains the file at `path`, after following symbolic links.
pub fn directory_of(path: &Path) -> PathBuf {
    let file = resolve(path);
    let directory = file.parent().filter(|directory| !directory.as_os_str().is_empty());
    directory.unwrap_or(Path::new(".")).to_owned()
}

/// Follows symbolic links, so that a link to the file stays a link.
fn resolve(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}

/// Lets everybody who can read `old` read `new`.
fn copy_access(old: &File, new: &File) -> io::Result<()> {
    let status = old.metadata()?;
    let created = new.metadata()?;
    let owner = status.uid();
    let group = status.gid();
    let is_private = status.mode() & READABLE_BY_ALL == 0;
    // Failing to keep the owner matters only for a private file. Any other stays readable for everybody.
    if (created.uid(), created.gid()) != (owner, group)
        && let Err(error) = fchown(new, Some(owner), Some(group))
        && is_private
    {
        return Err(io::Error::other(format!(
            "its owner and group ({owner}:{group}) cannot be kept, so a node might not be able to read it: {error}; run \
             this command as root"
        )));
    }

    copy_attributes(old, new)?;
    new.set_permissions(status.permissions())
}

/// Only the ACL must be copied: other attributes may be reserved for the system.
fn copy_attributes(old: &File, new: &File) -> io::Result<()> {
    let mut names = vec![0; ATTRIBUTE_BYTES_MAX];
    let mut value = vec![0; ATTRIBUTE_BYTES_MAX];
    let length = flistxattr(old, &mut names[..]).unwrap_or(0); // the file system may have none
    for name in names[..length].split(|byte| *byte == 0).filter(|name| !name.is_empty()) {
        let length = fgetxattr(old, name, &mut value[..]);
        let copied = length.and_then(|length| fsetxattr(new, name, &value[..length], XattrFlags::empty()));
        if let (Err(error), ACL_ATTRIBUTE) = (copied, name) {
            return Err(io::Error::other(format!("its ACL cannot be kept: {error}")));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::fs::{getxattr, setxattr};
    use std::os::unix::fs::{chown, symlink};

    #[test]
    fn the_new_file_has_the_owner_group_mode_and_attributes_of_the_old_one() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("users");
        let link = directory.path().join("link");
        fs::write(&path, "old").unwrap();
        symlink(&path, &link).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
        if rustix::process::geteuid().is_root() {
            chown(&path, Some(1), Some(2)).unwrap();
        } else if let Some(group) = rustix::process::getgroups().unwrap().last() {
            chown(&path, None, Some(group.as_raw())).unwrap();
        }
        let _ = setxattr(&path, "user.label", b"x", XattrFlags::empty()); // not on every file system
        let access = || {
            let status = fs::metadata(&path).unwrap();
            let label = getxattr(&path, "user.label", &mut [0; 8][..]);
            (status.uid(), status.gid(), status.mode(), label)
        };
        let before = access();
        Replacement::prepare(&link, b"new", 0o644).unwrap().commit().unwrap();
        assert_eq!(access(), before);
        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert!(link.is_symlink());
    }

    #[test]
    fn nothing_changes_without_a_commit() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("users");
        drop(Replacement::prepare(&path, b"new", 0o644).unwrap());
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
        fs::create_dir(&path).unwrap();
        let error = Replacement::prepare(&path, b"new", 0o644).unwrap_err();
        assert_eq!(error.to_string(), "it is not a regular file");
    }
}
