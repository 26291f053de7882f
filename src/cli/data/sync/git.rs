//! Finds a working copy, and runs git in it.

use std::path::Path;
use std::process::Command;

/// The root of the innermost working copy that has the folder with this real path.
pub(super) fn working_copy(folder: &Path) -> Option<&Path> {
    folder.ancestors().find(|above| above.join(".git").exists())
}

/// Runs git in `folder`, and returns its output. The error says why it has failed, or is not installed.
pub(super) fn git(folder: &Path, arguments: &[&str]) -> Result<Vec<u8>, String> {
    let mut git = Command::new("git");
    // `core.fsmonitor` would let the repository's configuration start a program.
    git.args(["-c", "core.fsmonitor="]).args(arguments).current_dir(folder);
    // In a git hook, these describe the hook's repository.
    git.env_remove("GIT_DIR").env_remove("GIT_WORK_TREE").env_remove("GIT_INDEX_FILE");

    let output = git.output().map_err(|error| error.to_string())?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).lines().next().unwrap_or_default().to_owned());
    }
    Ok(output.stdout)
}
