//! Finds a working copy, runs git in it, and reads its settings where git is missing.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The rest of a longer file with settings is not read.
const SETTINGS_BYTES_MAX: u64 = 1 << 20;
/// The lines of git's message that are kept. Its advice, such as `safe.directory`, follows the first one.
const MESSAGE_LINES_MAX: usize = 5;

/// Why git has given no answer.
pub(super) enum GitError {
    /// It could not be started.
    Missing(io::Error),
    /// It has run, and has said this.
    Failed(String),
}

/// Where git keeps the state of a working copy.
pub(super) struct GitDirectories {
    pub(super) own: PathBuf,
    /// It differs from `own` in a linked worktree.
    pub(super) common: PathBuf,
}

impl GitDirectories {
    pub(super) fn of(root: &Path) -> GitDirectories {
        // In a submodule or a linked worktree, `.git` is a file that names the directory.
        let link = read_settings(&root.join(".git")).unwrap_or_default();
        let own = root.join(link.strip_prefix("gitdir:").map_or(".git", str::trim));
        let common = own.join(read_settings(&own.join("commondir")).unwrap_or_default().trim());
        GitDirectories { own, common }
    }
}

/// The root of the innermost working copy that has the folder with this real path.
pub(super) fn working_copy(folder: &Path) -> Option<&Path> {
    folder.ancestors().find(|above| above.join(".git").exists())
}

/// Runs git in `folder`, and returns its output.
pub(super) fn git(folder: &Path, arguments: &[&str]) -> Result<Vec<u8>, GitError> {
    let mut git = Command::new("git");
    // `core.fsmonitor` would let the repository's configuration start a program.
    git.args(["-c", "core.fsmonitor="]).args(arguments).current_dir(folder);
    // In a git hook, these describe the hook's repository.
    git.env_remove("GIT_DIR").env_remove("GIT_WORK_TREE").env_remove("GIT_INDEX_FILE");

    let output = git.output().map_err(GitError::Missing)?;
    if !output.status.success() {
        let message = String::from_utf8_lossy(&output.stderr);
        let lines = message.lines().map(str::trim).filter(|line| !line.is_empty());
        return Err(GitError::Failed(Vec::from_iter(lines.take(MESSAGE_LINES_MAX)).join(" ")));
    }
    Ok(output.stdout)
}

/// The text of one of git's files. It is empty if there is no such file.
pub(super) fn read_settings(path: &Path) -> io::Result<String> {
    // Opening a named pipe would block.
    if !path.try_exists()? || !path.is_file() {
        return Ok(String::new());
    }

    let mut bytes = Vec::new();
    File::open(path)?.take(SETTINGS_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
