//! Records that are not on disk yet: one unit whose sync runs, and those that wait for the next unit.

use crate::fatal::Fatal;
use crate::storage::{Files, StorageError, Wal};
use std::time::Duration;
use synod_paxos::RECORD_BYTES;
use synod_paxos::time::Time;
use synod_proto::wire::Record;

/// Pause before records are written again for which the disk had no room.
const FULL_DISK_RETRY: Duration = Duration::from_millis(20);
/// Maximum bytes of records that wait for room. The machine takes on no entries long before that.
const WAITING_BYTES_MAX: u64 = 64 << 20;

/// Records that wait for the next unit.
#[derive(Debug, Default)]
pub(super) struct UnsyncedRecords {
    records: Vec<Record>,
    /// Their bytes in the log, approximately.
    bytes: u64,
    retry_at: Option<Time>,
    /// Records appended since the start.
    pub(super) appended: u64,
    appended_bytes: u64,
}

/// A unit that is written and not synced.
#[derive(Clone, Copy, Debug)]
pub(super) struct Unit {
    pub(super) records: usize,
    /// Number of its last record.
    pub(super) up_to: u64,
    /// How long the write took.
    pub(super) took: Duration,
}

impl UnsyncedRecords {
    pub(super) fn push(&mut self, record: Record) {
        self.bytes += record_bytes(&record);
        self.records.push(record);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Number of the last record, appended or not.
    pub(super) fn last(&self) -> u64 {
        self.appended + self.records.len() as u64
    }

    /// When records are written again for which the disk had no room. `None`: it had room.
    pub(super) fn retry_at(&self) -> Option<Time> {
        self.retry_at
    }

    /// Appends the first records to the log as one unit, and shows them to `observe`. Returns their number: 0 if the disk
    /// has no room for them.
    pub(super) fn write<F: Files>(
        &mut self,
        now: Time,
        wal: &mut Wal<F>,
        observe: impl FnOnce(&[Record]),
    ) -> Result<usize, Fatal> {
        let written = wal.append_unit(&self.records).map_err(Fatal::Storage)?;
        self.retry_at = (written == 0).then_some(now + FULL_DISK_RETRY);
        if written > 0 {
            observe(&self.records[..written]);
        } else if self.bytes > WAITING_BYTES_MAX {
            // The machine stops taking entries long before this many bytes wait, so this is only a last resort.
            let bytes = self.bytes as usize;
            let room = wal.sure_bytes() as usize;
            return Err(Fatal::Storage(StorageError::Full { bytes, room }));
        }

        let bytes: u64 = self.records.drain(..written).map(|record| record_bytes(&record)).sum();
        self.bytes -= bytes;
        assert!(
            !self.is_empty() || self.bytes == 0,
            "totals-match-contents: {} bytes without a waiting record",
            self.bytes
        );
        self.appended_bytes += bytes;
        self.appended += written as u64;
        Ok(written)
    }

    /// Bytes appended to the log since the last call.
    pub(super) fn take_appended_bytes(&mut self) -> u64 {
        std::mem::take(&mut self.appended_bytes)
    }
}

/// Bytes of a record in the log, approximately.
fn record_bytes(record: &Record) -> u64 {
    (record.body().map_or(0, |body| body.len()) + RECORD_BYTES) as u64
}
