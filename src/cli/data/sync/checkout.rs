//! Finds out whether keys lack their files only because a git checkout is incomplete.
//!
//! An empty subfolder alone proves nothing, because deleting the last file of a folder also leaves one.

use super::folder::EmptyFolder;
use crate::cli::{CliError, CliResult};
use std::fs::File;
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::process::Command;
use synod_command::console::{counted, print_error};
use synod_command::render::quote;

/// The rest of a longer `.gitmodules` is not read.
const GITMODULES_BYTES_MAX: u64 = 1 << 20;
const OVERRIDE: &str = "To delete such keys anyway, add --allow-incomplete";

/// Refuses to delete the keys of a missing submodule, and warns about other empty folders. `deleted` is sorted.
pub(super) fn check_empty(folder: &EmptyFolder, deleted: &[&[u8]]) -> CliResult<()> {
    let first = deleted.partition_point(|key| *key < &folder.prefix[..]);
    let count = deleted[first..].partition_point(|key| key.starts_with(&folder.prefix));
    if count == 0 {
        return Ok(());
    }
    let path = quote(folder.path.as_os_str().as_bytes());
    let keys = counted(count as u64, "key");
    if is_submodule(&folder.path) {
        return Err(CliError::usage(format!(
            "{path} is a git submodule that is not checked out, so its {keys} would be deleted. Run `git submodule update \
             --init --recursive`. {OVERRIDE}"
        )));
    }
    print_error(&format!("warning: the folder {path} is empty, so this sync deletes its {keys}"));
    Ok(())
}

/// Refuses to delete a key whose file a sparse checkout has left out. `deleted` is sorted.
pub(super) fn check_sparse(folder: &Path, prefix: &[u8], deleted: &[&[u8]]) -> CliResult<()> {
    let real = folder.canonicalize().unwrap_or_default();
    let is_in_repository = real.ancestors().any(|above| above.join(".git").exists());
    let Some(files) = is_in_repository.then(|| tracked_files(folder)).flatten() else {
        return Ok(());
    };
    let mut skipped = files.split(|byte| *byte == 0).filter_map(|line| line.strip_prefix(b"S "));
    match skipped.find(|path| deleted.binary_search(&&[prefix, path].concat()[..]).is_ok()) {
        Some(path) => Err(CliError::usage(format!(
            "{} is in git but not in this sparse checkout, so its key would be deleted. Run `git sparse-checkout disable`. \
             {OVERRIDE}",
            quote(path)
        ))),
        None => Ok(()),
    }
}

/// The output of `git ls-files -t -z`. `None`: git is not installed, or refuses the repository.
fn tracked_files(folder: &Path) -> Option<Vec<u8>> {
    let mut git = Command::new("git");
    // `core.fsmonitor` would let the repository's configuration start a program.
    git.args(["-c", "core.fsmonitor=", "ls-files", "-t", "-z"]).current_dir(folder);
    // In a git hook, these describe the hook's repository.
    git.env_remove("GIT_DIR").env_remove("GIT_WORK_TREE").env_remove("GIT_INDEX_FILE");
    git.output().ok().filter(|output| output.status.success()).map(|output| output.stdout)
}

/// Whether a `.gitmodules` above `folder` lists it. Asking git would not work in an archive or a minimal image.
fn is_submodule(folder: &Path) -> bool {
    folder.ancestors().skip(1).any(|root| {
        let text = read_gitmodules(&root.join(".gitmodules")).unwrap_or_default();
        text.lines().filter_map(submodule_path).any(|path| root.join(path) == folder)
    })
}

fn read_gitmodules(path: &Path) -> Option<String> {
    // Opening a named pipe would block.
    let file = path.is_file().then(|| File::open(path))?.ok()?;
    let mut bytes = Vec::new();
    file.take(GITMODULES_BYTES_MAX).read_to_end(&mut bytes).ok()?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}

/// The value of a line such as `path = config/common`, without its quotes or comment.
fn submodule_path(line: &str) -> Option<&str> {
    let (_, value) = line.split_once('=').filter(|(name, _)| name.trim().eq_ignore_ascii_case("path"))?;
    match value.trim_start().strip_prefix('"') {
        Some(quoted) => quoted.split('"').next(),
        None => value.split(['#', ';']).next().map(str::trim),
    }
}
