//! Finds out whether keys lack their files only because a checkout or a copy is incomplete.

use super::folder::EmptyFolder;
use super::git::{GitDirectories, git, read_settings, working_copy};
use crate::{CliError, CliResult};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use synod_command::console::counted;
use synod_command::render::quote;

/// The file modes in git's listing, after the tag.
const SUBMODULE_MODE: &[u8] = b" 160000";
const LINK_MODE: &[u8] = b" 120000";
const OVERRIDE: &str = "To delete such keys anyway, add --allow-incomplete";

/// Refuses to delete the keys of an empty folder. Git has no empty folders, so a submodule or a mount is probably missing.
/// `deleted` is sorted.
pub(super) fn check_empty(folder: &EmptyFolder, deleted: &[&[u8]]) -> CliResult<()> {
    let count = with_prefix(deleted, &folder.prefix).len();
    if count == 0 {
        return Ok(());
    }

    let path = quote(folder.path.as_os_str().as_bytes());
    let keys = counted(count as u64, "key");
    Err(CliError::usage(format!(
        "the folder {path} is empty, so its {keys} would be deleted. Check out its submodule or mount its volume, or remove \
         the folder if its files are gone for good. {OVERRIDE}"
    )))
}

/// Refuses to delete a key whose file a sparse checkout has left out, also in submodules and linked folders.
/// `deleted` is sorted.
pub(super) fn check_sparse(folder: &Path, prefix: &[u8], deleted: &[&[u8]]) -> CliResult<()> {
    let real = folder.canonicalize().unwrap_or_default();
    let Some(root) = working_copy(&real) else { return Ok(()) };
    let Ok(files) = git(folder, &["ls-files", "-t", "--stage", "-z"]) else {
        if deleted.is_empty() || !is_sparse(root) {
            return Ok(());
        }
        return Err(CliError::usage(format!(
            "this checkout is sparse, and `git` is missing or fails in it, so the keys of files that were only left out could \
             be deleted. Use a complete checkout. {OVERRIDE}"
        )));
    };

    for line in files.split(|byte| *byte == 0) {
        // A line is `TAG MODE OBJECT STAGE`, a tab, and the path.
        let Some(path) = line.splitn(2, |byte| *byte == b'\t').nth(1) else { continue };
        let key = [prefix, path].concat();
        let inner_prefix = [&key[..], b"/"].concat();
        // Git lists a submodule or a link to a folder as one entry.
        let is_folder = [SUBMODULE_MODE, LINK_MODE].iter().any(|mode| line[1..].starts_with(mode));
        let inner_keys = if is_folder { with_prefix(deleted, &inner_prefix) } else { &[] };
        let path = folder.join(OsStr::from_bytes(path));

        let is_left_out = line.starts_with(b"S"); // git's tag for a file that a sparse checkout leaves out
        let loses_keys = || deleted.binary_search(&&key[..]).is_ok() || (!inner_keys.is_empty() && !path.is_dir());
        if is_left_out && loses_keys() {
            return Err(CliError::usage(format!(
                "{} is in git but not in this sparse checkout, so its {} would be deleted. Run `git sparse-checkout disable` in \
                 its repository. {OVERRIDE}",
                quote(path.as_os_str().as_bytes()),
                counted(inner_keys.len().max(1) as u64, "key")
            )));
        }

        if !inner_keys.is_empty() && path.is_dir() {
            check_sparse(&path, &inner_prefix, inner_keys)?;
        }
    }
    Ok(())
}

/// The sorted `keys` that begin with `prefix`.
fn with_prefix<'a>(keys: &'a [&'a [u8]], prefix: &[u8]) -> &'a [&'a [u8]] {
    let rest = &keys[keys.partition_point(|key| *key < prefix)..];
    &rest[..rest.partition_point(|key| key.starts_with(prefix))]
}

/// Whether git's configuration makes the checkout at `root` sparse. The file with the patterns proves nothing, because
/// `git sparse-checkout disable` leaves it behind.
fn is_sparse(root: &Path) -> bool {
    let GitDirectories { own, common } = GitDirectories::of(root);
    let texts =
        [common.join("config"), own.join("config.worktree")].map(|path| read_settings(&path).unwrap_or_default());
    let last = texts.iter().flat_map(|text| text.lines()).rev().find_map(|line| value_of(line, "sparseCheckout"));
    last.is_some_and(|value| !["false", "no", "off", "0", ""].contains(&value.to_ascii_lowercase().as_str()))
}

/// The value of a line such as `sparseCheckout = true`, without its quotes or comment. A name alone means `true`.
fn value_of<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    let (found, value) = line.split_once('=').unwrap_or((line, "true"));
    if !found.trim().eq_ignore_ascii_case(name) {
        return None;
    }
    match value.trim_start().strip_prefix('"') {
        Some(quoted) => quoted.split('"').next(),
        None => value.split(['#', ';']).next().map(str::trim),
    }
}
