//! The log of a directory that must not change, and that a node may be using.
//!
//! It is read by the code that a start uses, so both agree on what is damage and what is a torn tail. No lock is taken.
//! [`fingerprint`] shows afterwards whether a node has written meanwhile. An outage of the disk is a failed read, and
//! never damage (`passing-error-costs-no-file`).

use super::buffer::resize;
use super::directory::names;
use super::error::{Failure, OpenError};
use super::files::{File, Files};
use super::identity::{IDENTITY_NAME, Identity};
use super::reader::SLICE_BYTES;
use super::segment::segment_of;
use super::synced_mark::SyncedMark;
use super::unit::Position;
use super::unreadable::{self, Retry, confirm, confirmed, read_around};
use super::wal::{SEGMENT_BYTES, Scan, Wal};
use crate::log_marks::LogMarks;
use synod_paxos::{Entry, Slot};
use synod_proto::wire::Record;
use synod_proto::wire::hello::LogMark;

/// A log that was read back.
#[derive(Debug)]
pub(crate) struct ReadOnlyLog<Fs: Files> {
    files: Fs,
    wal: Wal<Fs>,
    /// Whether the log ends before the position in `SYNCED`. It then lacks records that its node has acknowledged.
    pub(crate) has_lost_end: bool,
    pub(crate) marks: LogMarks,
    end: Position,
}

impl<Fs: Files> ReadOnlyLog<Fs> {
    /// Passes every record to `give`, in order. Entries up to slot `covered` may have damaged bodies.
    pub(crate) fn read(
        files: &Fs,
        identity: &Identity,
        covered: Slot,
        give: &mut dyn FnMut(Record),
    ) -> Result<(ReadOnlyLog<Fs>, Scan), OpenError> {
        // Read `SYNCED` before the log, because a running node may advance both meanwhile.
        let synced = SyncedMark::read(files, identity.log_id)?;
        let mut wal = confirmed(files, Wal::open(files.clone(), identity, SEGMENT_BYTES))?;
        let scan = confirmed(files, wal.read_back(covered, give))?;
        scan.outlived.iter().try_for_each(|damage| confirm(files, damage))?;
        let has_lost_end = synced.position().is_some_and(|synced| scan.end < synced);
        let marks = synced.marks().clone();
        Ok((ReadOnlyLog { files: files.clone(), wal, has_lost_end, marks, end: scan.end }, scan))
    }

    /// Whether it lacks records that a peer's mark of it proves.
    pub(crate) fn is_behind(&self, mark: LogMark) -> bool {
        self.marks.is_behind(mark, self.end.into())
    }

    /// The log may lack entries up to this slot, so it needs a snapshot of it or of a later one.
    pub(crate) fn needs(&self) -> Slot {
        self.wal.needs()
    }

    /// The entry in the last record of a slot.
    pub(crate) fn entry(&mut self, slot: Slot) -> Result<Option<Entry>, OpenError> {
        let read = self.wal.read_chosen_with(slot, slot, 0, Retry::Wait);
        Ok(confirmed(&self.files, read.map_err(OpenError::from))?.pop())
    }
}

/// The owner of a directory.
pub(crate) fn identity<Fs: Files>(files: &Fs) -> Result<Identity, OpenError> {
    confirmed(files, Identity::read(files))?.ok_or_else(|| OpenError::Missing {
        file: files.path(IDENTITY_NAME),
        reason: "every data directory that a node has used contains this file".into(),
    })
}

/// A checksum over the names and readable bytes of all segments.
pub(crate) fn fingerprint<Fs: Files>(files: &Fs) -> Result<u32, Failure> {
    let mut crc = crc32fast::Hasher::new();
    let mut slice = Vec::new();
    for name in names(files)?.iter().filter(|name| segment_of(name).is_some()) {
        let failed = |source| Failure::new("read", files.path(name), source);
        let file = files.open(name).map_err(failed)?;
        let length = file.length().map_err(failed)?;

        crc.update(name.as_bytes());
        for at in (0..length).step_by(SLICE_BYTES) {
            resize(&mut slice, (length - at).min(SLICE_BYTES as u64) as usize);
            let skipped = read_around(&file, &mut slice, at, Retry::Wait).map_err(failed)?;
            if let Some(&block) = skipped.first() {
                confirm(files, &unreadable::damage(&files.path(name), block))?;
            }
            crc.update(&slice);
        }
    }
    Ok(crc.finalize())
}
