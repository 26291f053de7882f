//! Which folders no moment within `--keep` needs.
//!
//! `archive-keeps-a-backup`: A folder is deleted only if a later folder of the same cluster has an intact backup that is
//! itself older than `--keep`. So a new, empty cluster never pushes out the last folder of the one that it replaces.

use super::names::FolderName;
use std::time::Duration;

/// Folders of one cluster that may be deleted, if the backup in `base` is intact.
#[derive(Debug, PartialEq, Eq)]
pub struct Expired {
    /// The oldest folder that stays.
    pub base: FolderName,
    /// The folders before it, oldest first. There is at least one.
    pub older: Vec<FolderName>,
}

/// What may be deleted at the Unix time `now_ms`. `backup_ms` gives the Unix time of a folder's backup, if it has one.
pub fn expired(
    folders: &[FolderName],
    now_ms: u64,
    keep: Duration,
    backup_ms: impl Fn(&FolderName) -> Option<u64>,
) -> Vec<Expired> {
    let is_old = |unix_ms| now_ms.checked_sub(unix_ms).is_some_and(|age_ms| Duration::from_millis(age_ms) >= keep);
    let mut folders = Vec::from_iter(folders.iter().copied().filter(|folder| is_old(folder.unix_ms)));
    let mut expired = Vec::new();
    while let Some(base) = folders.pop() {
        if backup_ms(&base).is_some_and(is_old) {
            let older = Vec::from_iter(folders.extract_if(.., |folder| folder.cluster_id == base.cluster_id));
            if !older.is_empty() {
                expired.push(Expired { base, older });
            }
        }
    }
    expired
}
