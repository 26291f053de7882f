//! Keeps backups from taking away the files from which `synod undo` takes back the last flush.
//!
//! An undo replays the log from a snapshot before the flush. Only two snapshots are kept, so two backups after the flush would
//! retire that one at once. Instead, such a backup replaces the newest snapshot, and does not put off the next regular one.
//! So the log is never longer than without the backup.

use super::SnapshotInfo;
use crate::kv::State;

/// The snapshot that is being written.
#[derive(Debug, Default)]
pub(super) struct FlushSource {
    pub(super) revision: u64,
    /// The revision before its last flush. `None`: it has none, or it is not only for a backup.
    flush: Option<u64>,
}

impl FlushSource {
    pub(super) fn on_begin(&mut self, state: &State, is_for_backup: bool) {
        self.revision = state.revision();
        self.flush = state.last_flushes().map(|flush| flush.revision).max().filter(|_| is_for_backup);
    }

    /// Whether it should replace the newest of the `kept` snapshots, because only the older one precedes the flush.
    pub(super) fn replaces_newest(&self, kept: &[SnapshotInfo]) -> bool {
        let revision_of = |place: usize| kept.get(place).map_or(0, |snapshot| snapshot.revision);
        self.flush.is_some_and(|flush| (revision_of(1)..revision_of(0)).contains(&flush))
    }
}
