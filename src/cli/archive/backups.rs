//! Takes the backup of each folder, on a thread, so that the copying of the log never pauses for it.

use super::feed::now;
use super::files::check_space;
use super::writer::{Writer, publish, remove_all};
use crate::backup_file::Written;
use crate::{Global, backup};
use std::io;
use std::path::{Path, PathBuf};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use synod_engine::archive::{BACKUP_NAME, UNFINISHED_NAME};

/// Pauses after failed backups. They double, because each attempt can cost a node a snapshot.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(300);

pub(super) struct Backups {
    temporary: PathBuf,
    /// The backup that is being taken, and the name that it will get.
    running: Option<(JoinHandle<io::Result<Written>>, PathBuf)>,
    pause: Duration,
    not_before: Instant,
}

impl Backups {
    pub(super) fn new(root: &Path) -> Backups {
        let temporary = root.join(UNFINISHED_NAME).join("backup.tmp");
        Backups { temporary, running: None, pause: PAUSE_MIN, not_before: now() }
    }

    /// Begins the backup of the writer's folder, unless one is running or has just failed.
    pub(super) fn begin(&mut self, global: Global, writer: &Writer) -> io::Result<()> {
        if self.running.is_none() && now() >= self.not_before {
            let slot_min = writer.end.slot;
            let temporary = self.temporary.clone();
            let thread = thread::Builder::new()
                .name("backup".into())
                .spawn(move || backup::store(&global, slot_min, temporary, check_space))?;
            self.running = Some((thread, writer.folder.join(BACKUP_NAME)));
        }
        Ok(())
    }

    pub(super) fn has_ended(&self) -> bool {
        self.running.as_ref().is_some_and(|(thread, _)| thread.is_finished())
    }

    /// Publishes the backup that has ended, if the log still continues in its folder. Otherwise the backup may be of
    /// another history, and is deleted. After a failure, the next backup waits for a pause that doubles.
    pub(super) fn finish(&mut self, writer: Option<&Writer>) -> io::Result<(Written, PathBuf)> {
        let (thread, path) = self.running.take().expect("a backup has ended");
        let written = thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        if writer.is_none_or(|writer| !path.starts_with(&writer.folder)) {
            remove_all(&self.temporary)?;
            return Err(io::Error::other("the log was interrupted during the backup"));
        }

        let published = written.and_then(|written| {
            publish(&self.temporary, &path)?;
            Ok((written, path))
        });
        if published.is_ok() {
            self.pause = PAUSE_MIN;
        } else {
            self.not_before = now() + self.pause;
            self.pause = (2 * self.pause).min(PAUSE_MAX);
        }
        published
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use synod_engine::archive::{Link, Position};

    #[test]
    fn a_backup_is_discarded_after_a_break() {
        let root = tempfile::tempdir().unwrap();
        let at = Position { slot: synod_paxos::Slot(1), unix_ms: 1, revision: 0, digest: 0, crc: 0 };
        let [old, new] = [Link::New, Link::Rewound].map(|link| Writer::begin(root.path(), 1, link, at).unwrap());
        for (writer, words) in [(&old, "its own result"), (&new, "the log was interrupted during the backup")] {
            let thread = thread::spawn(|| Err(io::Error::other("its own result")));
            let running = Some((thread, old.folder.join(BACKUP_NAME)));
            let finished = Backups { running, ..Backups::new(root.path()) }.finish(Some(writer));
            assert_eq!(finished.err().unwrap().to_string(), words);
        }
    }
}
