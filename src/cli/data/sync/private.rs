//! The files that git ignores. A working copy often has secrets in them, which a sync must not publish.
//!
//! Git itself is asked, because only its index says which files are tracked although a pattern matches them.

use super::git::{GitDirectories, GitError, git, read_settings, working_copy};
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use synod_command::render::quote;

/// Answers for the paths below one folder.
pub(super) struct PrivateFiles {
    /// The real path of that folder.
    top: PathBuf,
    /// What git has said in each folder so far: the ignored files and subfolders below it, or why it has failed. Only the
    /// top and the roots of further working copies, such as submodules, have any.
    listings: BTreeMap<PathBuf, Result<BTreeSet<PathBuf>, GitError>>,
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
                Ok(_) => {}
                // The user's own configuration may have rules too, which only git can find.
                Err(GitError::Failed(message)) => {
                    return Err(format!("git may ignore it, so make `git` work here. It says: {message}"));
                }
                Err(GitError::Missing(error)) => {
                    if let Some(file) = file_with_rules(path) {
                        return Err(format!(
                            "{} may exclude it, but `git` cannot be run: {error}. Install git, or add --include-ignored \
                             if no file here is secret",
                            quote(file.as_os_str().as_bytes())
                        ));
                    }
                }
            }
        }
        Ok(false)
    }
}

/// The ignored files and subfolders below `folder`. There are none if git ignores the folder itself: it then has generated
/// files, which the user has named on purpose.
fn list_ignored(folder: &Path) -> Result<BTreeSet<PathBuf>, GitError> {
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

/// A file of its working copy whose rules may exclude this path. One that cannot be read may have any rule.
fn file_with_rules(path: &Path) -> Option<PathBuf> {
    let root = path.parent().and_then(working_copy)?;
    let folders = path.ancestors().skip(1).take_while(|folder| folder.starts_with(root));
    let mut files = Vec::from_iter(folders.map(|folder| folder.join(".gitignore")));
    files.push(GitDirectories::of(root).common.join("info/exclude"));

    // `git init` writes an `info/exclude` that has only comments.
    let is_rule = |line: &str| !line.trim().is_empty() && !line.starts_with('#');
    files.into_iter().find(|file| read_settings(file).ok().is_none_or(|text| text.lines().any(is_rule)))
}
