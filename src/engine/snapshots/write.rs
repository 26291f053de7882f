//! A snapshot that is being written, a bounded part in each turn.

use crate::kv::item::Mismatch;
use crate::machine::Machine;
use crate::storage::snapshot::SnapshotWriter;
use crate::storage::unit::Position;
use crate::storage::{Failure, File};
use crate::thresholds::Thresholds;
use synod_paxos::Slot;
use synod_paxos::time::Time;

/// A snapshot that is being written.
#[derive(Debug)]
pub(super) struct SnapshotWrite<F> {
    writer: SnapshotWriter<F>,
    began: Time,
    /// The end of the log when it began.
    since: Position,
    /// Number of the record of its watermark.
    record: u64,
    expected_bytes: u64,
    stage: Stage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Writing,
    /// The rest of the file that it is written over is removed.
    Cutting,
    Syncing,
    Synced,
}

/// Why a snapshot cannot be written.
#[derive(Debug)]
pub(super) enum WriteError {
    /// A file operation failed.
    File(Failure),
    /// The state does not have the digest that was kept for it: memory is broken.
    State(Mismatch),
}

impl<F: File> SnapshotWrite<F> {
    /// A snapshot of the state that the machine has now, into a file that `writer` has begun.
    pub(super) fn new(
        writer: SnapshotWriter<F>,
        now: Time,
        since: Position,
        record: u64,
        expected_bytes: u64,
    ) -> SnapshotWrite<F> {
        SnapshotWrite { writer, began: now, since, record, expected_bytes, stage: Stage::Writing }
    }

    pub(super) fn slot(&self) -> Slot {
        self.writer.slot()
    }

    pub(super) fn began(&self) -> Time {
        self.began
    }

    pub(super) fn since(&self) -> Position {
        self.since
    }

    pub(super) fn record(&self) -> u64 {
        self.record
    }

    pub(super) fn written_bytes(&self) -> u64 {
        self.writer.written()
    }

    pub(super) fn expected_bytes(&self) -> u64 {
        self.expected_bytes.max(self.writer.written())
    }

    /// Digest of the content, once all of it is written.
    pub(super) fn content(&self) -> u64 {
        self.writer.content()
    }

    /// Whether all of it is on disk, under its temporary name.
    pub(super) fn is_synced(&self) -> bool {
        self.stage == Stage::Synced
    }

    /// Does the next part: writes blocks, about `bytes` in all, or cuts, or syncs.
    pub(super) fn step(
        &mut self,
        bytes: u64,
        thresholds: &Thresholds,
        machine: &mut Machine,
    ) -> Result<(), WriteError> {
        match self.stage {
            Stage::Writing => self.write_blocks(bytes, thresholds, machine)?,
            Stage::Cutting => {
                if self.writer.cut(thresholds.file_cut_bytes)? {
                    self.stage = Stage::Syncing;
                }
            }
            Stage::Syncing => {
                self.writer.sync()?;
                self.stage = Stage::Synced;
            }
            Stage::Synced => {}
        }
        Ok(())
    }

    /// Writes about `bytes` of blocks, or fewer if many keys are skipped. After the last item it finishes the file.
    fn write_blocks(&mut self, bytes: u64, thresholds: &Thresholds, machine: &mut Machine) -> Result<(), WriteError> {
        let writer = &mut self.writer;
        let block_bytes = thresholds.snapshot_block_bytes;
        let until = writer.written() + bytes.max(block_bytes as u64);

        while writer.written() < until {
            let room = writer.room_within(block_bytes);
            let has_more = machine.snapshot_access().next_items(room, &mut |item| writer.add(item));
            let has_more = has_more.map_err(WriteError::State)?;
            if !has_more {
                self.stage = Stage::Cutting;
                writer.finish()?;
            } else if writer.room_within(block_bytes) == 0 {
                writer.write_block()?;
            } else {
                break; // many keys were skipped, since they are newer than the snapshot
            }

            if writer.unsynced() >= thresholds.snapshot_sync_bytes {
                writer.sync()?;
            }
            if !has_more {
                break;
            }
        }
        Ok(())
    }
}

impl From<Failure> for WriteError {
    fn from(failure: Failure) -> WriteError {
        WriteError::File(failure)
    }
}
