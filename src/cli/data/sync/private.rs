//! The files that git ignores. A working copy often has secrets in them, which a sync must not publish.
//!
//! Git itself is asked, because only its index says which files are tracked although a pattern matches them.

use super::git::{git, working_copy};
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// Answers for the paths below one folder.
pub(super) struct PrivateFiles {
    /// The real path of that folder.
    top: PathBuf,
    /// What git has said in each folder so far: the ignored files and subfolders below it, or why it has failed. Only the
    /// top and the roots of further working copies, such as submodules, have any.
    listings: BTreeMap<PathBuf, Result<BTreeSet<PathBuf>, String>>,
}

impl PrivateFiles {
    pub(super) fn below(top: PathBuf) -> PrivateFiles {
        PrivateFiles { top, listings: BTreeMap::new() }
    }

    /// Whether git ignores this path, whose folders must not be links. The error says why that is unknown.
    pub(super) fn contains(&mut self, path: &Path) -> Result<bool, String> {
        let folders = Vec::from_iter(path.ancestors().skip(1).take_while(|folder| folder.starts_with(&self.top)));
        for folder in folders.into_iter().rev() {
            let may_have_listing = || folder == self.top || folder.join(".git").exists();
            let ask = || if may_have_listing() { list_ignored(folder) } else { Ok(BTreeSet::new()) };

            match self.listings.entry(folder.into()).or_insert_with(ask) {
                Ok(ignored) if path.ancestors().any(|above| ignored.contains(above)) => return Ok(true),
                Err(why) if has_ignore_file(path) => {
                    return Err(format!(
                        "a .gitignore may exclude it, but `git` fails here ({why}). Make git work, or add --include-ignored \
                         to sync all files"
                    ));
                }
                Ok(_) | Err(_) => {}
            }
        }
        Ok(false)
    }
}

/// The ignored files and subfolders below `folder`. There are none if git ignores the folder itself: it then has generated
/// files, which the user has named on purpose.
fn list_ignored(folder: &Path) -> Result<BTreeSet<PathBuf>, String> {
    let Some(root) = working_copy(folder) else { return Ok(BTreeSet::new()) };
    if root != folder && is_ignored_whole(folder) {
        return Ok(BTreeSet::new());
    }

    let listing = git(folder, &["ls-files", "-z", "--others", "--ignored", "--exclude-standard", "--directory"])?;
    let paths = listing.split(|byte| *byte == 0).filter(|path| !path.is_empty());
    Ok(paths.map(|path| folder.join(OsStr::from_bytes(path))).collect())
}

/// Git is asked in the parent folder, because `.` in the folder itself also matches a pattern for its contents, such as `config/*`.
fn is_ignored_whole(folder: &Path) -> bool {
    let (Some(parent), Some(name)) = (folder.parent(), folder.file_name().and_then(OsStr::to_str)) else {
        return false;
    };
    git(parent, &["check-ignore", "--quiet", &format!("./{name}")]).is_ok()
}

/// Whether a `.gitignore` of its working copy applies to this path.
fn has_ignore_file(path: &Path) -> bool {
    let Some(root) = path.parent().and_then(working_copy) else { return false };
    let mut folders = path.ancestors().skip(1).take_while(|folder| folder.starts_with(root));
    folders.any(|folder| folder.join(".gitignore").exists())
}
