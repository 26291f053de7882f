//! Notices that files have changed, in their content or in who may read and write them.
//!
//! A change counts once the files have stood still for a while, so that nobody takes a file that is half written, or a
//! new certificate with the old key.

use super::limits::{FILES_LOOKED_AT_EVERY, FILES_UNCHANGED_TIME};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use synod_paxos::time::Time;

/// What is compared of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Stamp {
    inode: u64,
    size: u64,
    /// Mode, owner and group.
    access: [u32; 3],
    /// The times of modification and of status change, in seconds and nanoseconds. The second also shows a new ACL, and
    /// a copy that preserved the first.
    times: [i64; 4],
}

/// A group of files that are taken together.
#[derive(Debug)]
pub(crate) struct FileWatch {
    files: Vec<PathBuf>,
    /// The files when they were last read. `None`: the file was missing.
    taken: Vec<Option<Stamp>>,
    seen: Vec<Option<Stamp>>,
    /// Since when the files look like `seen`.
    seen_since: Time,
    next_look: Time,
}

impl FileWatch {
    /// Watches `files`, which are read now.
    pub(crate) fn new(files: Vec<PathBuf>, now: Time) -> FileWatch {
        let taken = look(&files);
        FileWatch { seen: taken.clone(), taken, files, seen_since: now, next_look: now + FILES_LOOKED_AT_EVERY }
    }

    /// When [`FileWatch::have_changed`] is due.
    pub(crate) fn due_at(&self) -> Time {
        self.next_look
    }

    /// Whether the files must be read again: they differ from those that were taken, and stood still. Looks at them only
    /// when it is due.
    pub(crate) fn have_changed(&mut self, now: Time) -> bool {
        if now < self.next_look {
            return false;
        }
        self.next_look = now + FILES_LOOKED_AT_EVERY;
        let seen = look(&self.files);
        if seen != self.seen {
            self.seen = seen;
            self.seen_since = now;
        }
        self.seen != self.taken && now.since(self.seen_since) >= FILES_UNCHANGED_TIME
    }

    /// The files are read now, whether they can be used or not.
    pub(crate) fn take(&mut self, now: Time) {
        self.taken = look(&self.files);
        self.seen = self.taken.clone();
        self.seen_since = now;
    }

    /// The files could not be read. The cause may end while they stay the same, such as a lack of file descriptors, so
    /// they count as changed.
    pub(crate) fn retry(&mut self) {
        self.taken.clear();
    }
}

fn look(files: &[PathBuf]) -> Vec<Option<Stamp>> {
    let stamp = |file: &PathBuf| {
        let found = fs::metadata(file).ok()?;
        Some(Stamp {
            inode: found.ino(),
            size: found.size(),
            access: [found.mode(), found.uid(), found.gid()],
            times: [found.mtime(), found.mtime_nsec(), found.ctime(), found.ctime_nsec()],
        })
    };
    files.iter().map(stamp).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn files_have_changed_once_they_stand_still() {
        let directory = tempfile::tempdir().unwrap();
        let files = ["a", "b"].map(|name| directory.path().join(name));
        fs::write(&files[0], "1").unwrap();
        let mut watch = FileWatch::new(files.to_vec(), Time::ZERO);
        let at = |looks: u32| Time::ZERO + FILES_LOOKED_AT_EVERY * looks;
        assert!(!watch.have_changed(at(1)));
        fs::write(&files[1], "2").unwrap();
        assert!(!watch.have_changed(at(1)), "it is not due");
        assert!(!watch.have_changed(at(2)), "it was noticed now");
        fs::write(&files[1], "22").unwrap();
        assert!(!watch.have_changed(at(3)), "it has changed again");
        assert!(watch.have_changed(at(4)) && watch.have_changed(at(5)));
        watch.take(at(5));
        assert!(!watch.have_changed(at(6)));
        fs::remove_file(&files[0]).unwrap();
        assert!(!watch.have_changed(at(7)) && watch.have_changed(at(8)));
        watch.take(at(8));
        watch.retry();
        assert!(watch.have_changed(at(9)));
        watch.take(at(9));
        fs::set_permissions(&files[1], fs::Permissions::from_mode(0o400)).unwrap();
        assert!(!watch.have_changed(at(10)) && watch.have_changed(at(11)));
    }
}
