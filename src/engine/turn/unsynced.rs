//! Records that are not on disk yet: those of this turn, and those for which the disk had no room.

use crate::fatal::Fatal;
use crate::storage::{Files, StorageError, Wal};
use std::time::Duration;
use synod_paxos::time::Time;
use synod_proto::wire::Record;

/// Pause before records are written again for which the disk had no room.
const FULL_DISK_RETRY: Duration = Duration::from_millis(20);
/// Most bytes of records that wait for room. One turn brings less, and later turns hardly add to it, since entries are
/// refused.
const WAITING_BYTES_MAX: u64 = 64 << 20;
/// Upper bound for the bytes of a record beside the bodies of its entries.
pub(super) const RECORD_HEAD_BYTES: usize = 64;

/// Records that wait for the next append and sync.
#[derive(Debug, Default)]
pub(super) struct UnsyncedRecords {
    records: Vec<Record>,
    /// The number of these that [`UnsyncedRecords::announce`] has returned.
    announced: usize,
    retry_at: Option<Time>,
    /// Records appended since the start.
    pub(super) appended: u64,
    appended_bytes: u64,
}

impl UnsyncedRecords {
    pub(super) fn push(&mut self, record: Record) {
        self.records.push(record);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// Their bytes in the log, approximately.
    pub(super) fn bytes(&self) -> u64 {
        self.records.iter().map(record_bytes).sum()
    }

    /// When records are written again for which the disk had no room. `None`: it had room.
    pub(super) fn retry_at(&self) -> Option<Time> {
        self.retry_at
    }

    /// The records that no earlier call has returned.
    pub(super) fn announce(&mut self) -> &[Record] {
        let first = std::mem::replace(&mut self.announced, self.records.len());
        &self.records[first..]
    }

    /// Appends the records to the log and syncs it. False if the disk has no room for some of them: these wait.
    pub(super) fn write<F: Files>(&mut self, now: Time, wal: &mut Wal<F>) -> Result<bool, Fatal> {
        let written = wal.append(&self.records).map_err(Fatal::Storage)?;
        wal.sync().map_err(Fatal::Storage)?;
        self.appended += written as u64;
        self.appended_bytes += self.records[..written].iter().map(record_bytes).sum::<u64>();
        self.announced -= written;
        self.records.drain(..written);
        self.retry_at = (!self.records.is_empty()).then_some(now + FULL_DISK_RETRY);
        if self.bytes() > WAITING_BYTES_MAX {
            let (bytes, room) = (self.bytes() as usize, wal.sure_bytes() as usize);
            return Err(Fatal::Storage(StorageError::Full { bytes, room }));
        }
        Ok(self.records.is_empty())
    }

    /// Bytes appended to the log since the last call.
    pub(super) fn take_appended_bytes(&mut self) -> u64 {
        std::mem::take(&mut self.appended_bytes)
    }
}

/// Bytes of a record in the log, approximately.
fn record_bytes(record: &Record) -> u64 {
    (record.body().map_or(0, |body| body.len()) + RECORD_HEAD_BYTES) as u64
}
