//! Deletes the folders that no moment within `--keep` needs, and records that flag for runs without it.
//!
//! `docs/reference/archive.md` has the rules that users see.

use super::catalog::Backup;
use super::files::{self, cannot};
use super::writer::{publish, remove_all};
use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread;
use std::time::Duration;
use synod_command::console::print_note;
use synod_engine::archive::{Expired, FolderName, KEEP_DEFAULT, KeepName, UNFINISHED_NAME, expired, implied_keep};

/// Pause after a failure. Each attempt reads a whole backup.
const PAUSE: Duration = Duration::from_secs(600);
/// The folders are examined again once the time has moved by this much.
const EXAMINE_EVERY_MS: u64 = 1000;
const DAY_SECONDS: u64 = 24 * 60 * 60;

/// The thread that deletes old folders.
pub(super) struct Retention {
    times: SyncSender<u64>,
    /// The last Unix time that the thread was sent, in milliseconds.
    sent_ms: u64,
}

impl Retention {
    /// Starts the thread that deletes old folders. Returns `None` if this run deletes nothing. `flag`: the value of
    /// `--keep`. `end_ms`: the Unix time at which the archive ends.
    pub(super) fn start(root: &Path, flag: Option<Duration>, end_ms: u64) -> io::Result<Option<Retention>> {
        let Some(keep) = choose_keep(root, flag, end_ms)? else { return Ok(None) };

        let (times, received) = sync_channel(1);
        let root = root.to_owned();
        thread::Builder::new().name("retention".into()).spawn(move || {
            for unix_ms in received {
                if let Err(error) = delete_old(&root, unix_ms, keep) {
                    print_note(format_args!("warning: old folders are not deleted: {error}"));
                    thread::sleep(PAUSE);
                }
            }
        })?;

        let mut retention = Retention { times, sent_ms: 0 };
        if flag.is_some() {
            retention.advance(end_ms); // a lower --keep frees space even if no node answers
        }
        Ok(Some(retention))
    }

    /// Deletes in the background what is old at this Unix time.
    pub(super) fn advance(&mut self, unix_ms: u64) {
        if unix_ms.abs_diff(self.sent_ms) >= EXAMINE_EVERY_MS && self.times.try_send(unix_ms).is_ok() {
            self.sent_ms = unix_ms;
        }
    }
}

/// Records the flag, or chooses a duration in its place. `None`: everything is kept.
fn choose_keep(root: &Path, flag: Option<Duration>, end_ms: u64) -> io::Result<Option<Duration>> {
    let recorded = files::names(root)?.iter().filter_map(|name| KeepName::parse(name)).max();
    if let Some(keep) = flag {
        // A failure is only a warning. The archiver must start even on a full disk, because it may delete something.
        if let Err(error) = record(root, recorded, keep) {
            print_note(format_args!("warning: --keep is not recorded, so pass it to later runs too: {error}"));
        }
        return Ok(flag);
    }

    let folders = files::folders(root)?;
    let end_ms = folders.last().map_or(0, |last| last.unix_ms).max(end_ms);
    let keep = implied_keep(recorded.map(|name| name.keep), &folders, end_ms, |folder| backup_ms(root, folder));

    match keep {
        Some(keep) if keep > KEEP_DEFAULT => {
            print_note(format_args!("keeping {} days, as the last run with --keep did", keep.as_secs() / DAY_SECONDS));
        }
        Some(_) => {}
        None => print_note(format_args!(
            "warning: {} reaches back further than a run without --keep would keep, so nothing is deleted; pass --keep to \
             limit it, or --check to only verify it",
            root.display()
        )),
    }
    Ok(keep)
}

/// A record has no content and is never replaced, so it is copied like any other file of the archive.
fn record(root: &Path, last: Option<KeepName>, keep: Duration) -> io::Result<()> {
    if last.is_some_and(|last| last.keep.as_secs() == keep.as_secs()) {
        return Ok(());
    }
    let serial = last.map_or(1, |last| last.serial.saturating_add(1));
    let path = root.join(KeepName { serial, keep }.to_string());
    OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path).map_err(cannot("create", &path))?;
    files::sync(root)
}

fn backup_ms(root: &Path, folder: &FolderName) -> Option<u64> {
    Some(Backup::open(root, folder).ok()?.point.unix_ms)
}

/// Deletes the folders that no moment within `keep` before `now_ms` needs.
fn delete_old(root: &Path, now_ms: u64, keep: Duration) -> io::Result<()> {
    let doomed = root.join(UNFINISHED_NAME).join("old.tmp");
    for Expired { base, older } in expired(&files::folders(root)?, now_ms, keep, |folder| backup_ms(root, folder)) {
        // The older folders are deleted only if the backup that replaces them is intact and durable.
        let verified = Backup::open(root, &base).and_then(|backup| backup.verify());
        verified.map_err(|finding| io::Error::other(finding.words))?;
        files::sync(&base.path(root))?; // the backup may have got its name just now

        for folder in older {
            let path = folder.path(root);
            remove_all(&doomed)?;
            // Rename the folder first: a crash must not leave half of it under its name, where it would look damaged.
            publish(&path, &doomed)?;
            files::sync(root)?;
            print_note(format_args!("deleting {}: no moment within --keep needs it", path.display()));
            remove_all(&doomed)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use synod_engine::archive::BACKUP_NAME;

    const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/released/fixtures/archive-0.8.0");

    #[test]
    fn a_folder_is_deleted_only_if_the_next_backup_is_old_and_intact() {
        let folders = files::folders(FIXTURE.as_ref()).unwrap();
        let backup = Backup::open(FIXTURE.as_ref(), &folders[1]).unwrap();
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

    #[test]
    fn run_without_the_flag_takes_the_last_record() {
        let root = tempfile::tempdir().unwrap();
        let days = |count: u64| Duration::from_secs(count * DAY_SECONDS);
        for (flag, keep) in [
            (None, 14),
            (Some(90), 90),
            (None, 90),
            (Some(30), 30),
            (Some(30), 30),
            (None, 30),
            (Some(1), 1),
            (None, 14),
        ] {
            assert_eq!(choose_keep(root.path(), flag.map(days), 0).unwrap(), Some(days(keep)));
        }
        assert_eq!(files::names(root.path()).unwrap().len(), 3);
    }
}
