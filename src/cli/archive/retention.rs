//! Deletes the folders that no moment within `--keep` needs.

use super::catalog::Backup;
use super::files;
use super::writer::{publish, remove_all};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread;
use std::time::Duration;
use synod_command::console::print_note;
use synod_engine::archive::{BACKUP_NAME, Expired, FolderName, UNFINISHED_NAME, expired};

/// Pause after a failure. Each attempt reads a whole backup.
const PAUSE: Duration = Duration::from_secs(600);

/// Starts a thread that deletes old folders whenever it is sent the archive's newest Unix time in milliseconds.
pub(super) fn start(root: PathBuf, keep: Duration) -> io::Result<SyncSender<u64>> {
    let (sender, times) = sync_channel::<u64>(1);
    thread::Builder::new().name("retention".into()).spawn(move || {
        for unix_ms in times {
            if let Err(error) = delete_old(&root, unix_ms, keep) {
                print_note(format_args!("warning: old folders are not deleted: {error}"));
                thread::sleep(PAUSE);
            }
        }
    })?;
    Ok(sender)
}

fn delete_old(root: &Path, newest_unix_ms: u64, keep: Duration) -> io::Result<()> {
    let doomed = root.join(UNFINISHED_NAME).join("old.tmp");
    let backup = |folder: &FolderName| Backup::open(folder.path(root).join(BACKUP_NAME), folder);
    let backup_ms = |folder: &FolderName| Some(backup(folder).ok()?.point.unix_ms);
    for Expired { base, older } in expired(&files::folders(root)?, newest_unix_ms, keep, backup_ms) {
        backup(&base).and_then(|backup| backup.verify()).map_err(|finding| io::Error::other(finding.words))?;
        for folder in older {
            remove_all(&doomed)?;
            publish(&folder.path(root), &doomed)?; // a crash must not leave half a folder, which would look damaged
            remove_all(&doomed)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released/fixtures/archive-0.8.0");

    #[test]
    fn a_folder_is_deleted_only_if_the_next_backup_is_old_and_intact() {
        let folders = files::folders(FIXTURE.as_ref()).unwrap();
        let backup = Backup::open(folders[1].path(FIXTURE.as_ref()).join(BACKUP_NAME), &folders[1]).unwrap();
        let bytes = fs::read(&backup.path).unwrap();
        for (age_ms, lost_bytes, deleted) in [(999, 0, 0), (1000, 0, 1), (1000, 1, 0)] {
            let place = tempfile::tempdir().unwrap();
            let root = place.path();
            for path in [root.join(UNFINISHED_NAME), folders[0].path(root), folders[1].path(root)] {
                fs::create_dir(path).unwrap();
            }
            fs::write(folders[1].path(root).join(BACKUP_NAME), &bytes[..bytes.len() - lost_bytes]).unwrap();
            let result = delete_old(root, backup.point.unix_ms + age_ms, Duration::from_secs(1));
            assert_eq!(result.is_err(), lost_bytes > 0, "{result:?}");
            assert_eq!(files::folders(root).unwrap(), folders[deleted..]);
        }
    }
}
