//! Which folders no moment within `--keep` needs, and how much of the disk stays free.
//!
//! `archive-keeps-a-backup`: A folder is deleted only if a later folder of the same cluster has an intact backup that is
//! itself older than `--keep`. So a new, empty cluster never pushes out the last folder of the one that it replaces.

use super::names::FolderName;
use std::time::Duration;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// The least that a run without `--keep` keeps.
pub const KEEP_DEFAULT: Duration = DAY.saturating_mul(14);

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

/// What a run without `--keep` keeps of an archive that ends at the Unix time `end_ms`. `recorded`: the last `--keep`.
///
/// `None`: it keeps everything. An archiver with that duration would have deleted a folder at least a day before the end,
/// so the archive is a long-term copy, or was kept longer by a release that recorded nothing.
pub fn implied_keep(
    recorded: Option<Duration>,
    folders: &[FolderName],
    end_ms: u64,
    backup_ms: impl Fn(&FolderName) -> Option<u64>,
) -> Option<Duration> {
    let keep = recorded.unwrap_or_default().max(KEEP_DEFAULT);
    expired(folders, end_ms, keep.saturating_add(DAY), backup_ms).is_empty().then_some(keep)
}

/// What the archiver leaves free on a disk of this size, which it may share with nodes.
pub fn reserve_bytes(disk_bytes: u64) -> u64 {
    (disk_bytes / 20).min(1 << 30)
}
