//! Keeps backups from taking away the files from which `synod undo` takes back the last flush.
//!
//! An undo replays the log from a snapshot before the flush. Only two snapshots are kept, so two backups after the flush would
//! retire that one at once. Instead, such a backup replaces the newest snapshot, and does not put off the next regular one.
//! So the log is never longer than without the backup.

use crate::kv::State;

/// Where the last flush lies among the snapshots that were taken since the start.
#[derive(Debug, Default)]
pub(super) struct FlushSource {
    /// The revision before the last flush in the newest snapshot, and in the one that is being written. `None`: it has none.
    of_newest: Option<u64>,
    of_next: Option<u64>,
    /// Whether that flush is later than the older snapshot.
    is_after_older: bool,
    /// Whether the snapshot that is being written is only for a backup.
    is_for_backup: bool,
}

impl FlushSource {
    pub(super) fn on_begin(&mut self, state: &State, is_for_backup: bool) {
        self.of_next = state.last_flushes().map(|flush| flush.revision).max();
        self.is_for_backup = is_for_backup;
    }

    /// Notes that the snapshot is complete. Returns whether it should replace the newest one, and not the older one.
    pub(super) fn on_publish(&mut self) -> bool {
        let has_new_flush = self.of_next != self.of_newest;
        let keeps_older = self.is_for_backup && self.is_after_older && !has_new_flush;
        self.of_newest = self.of_next;
        self.is_after_older = has_new_flush || keeps_older;
        keeps_older
    }
}
