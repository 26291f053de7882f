//! Reads the log of a directory: bytes in bounded slices, units in the order of the log, records one at a time.
//!
//! Recovery, catch-up and the restart of the acceptor use it. It keeps one slice and one record in memory, however
//! large segments and units are. Not here: how a unit is taken apart (unit_reader.rs), and what damage means
//! (recovery.rs).

use super::error::{Damage, DamageKind, Failure, OpenError, StorageError};
use super::files::{File, Files};
use super::segment::{beginning_of, segment_name};
use super::unit::{self, Fault, Position, UnitHeader};
use super::unit_reader::{self, BadPart, LogBytes, RecordPlace, UnitReader};
use super::unreadable::{self, Retry};
use std::collections::BTreeMap;
use synod_paxos::{Ballot, Slot};
use synod_proto::wire::Record;

/// Most bytes that are read at once, unless one record is longer.
pub(super) const SLICE_BYTES: usize = 1 << 20;

/// Bytes that are read at once of segments of this size: [`SLICE_BYTES`], or less for the small segments of
/// simulations, where one slice would cover the whole log.
pub(super) fn slice_bytes(segment_bytes: u32) -> usize {
    SLICE_BYTES.min(segment_bytes as usize / 4)
}

/// The existing segments by number, with their sizes. The numbers have no gaps.
pub(super) type Segments = BTreeMap<u32, u32>;

/// Why reading ended.
#[derive(Debug)]
pub(super) enum ReadError {
    Failed(Failure),
    Damage(Damage),
    /// A whole record of a kind that this build does not know.
    Newer {
        file: String,
        offset: u64,
        kind: u8,
    },
}

/// Reads bytes of the log. Keeps the last segment open, and one slice of it in memory.
#[derive(Debug)]
pub(super) struct LogReader<Fs: Files> {
    files: Fs,
    slice_bytes: usize,
    /// Applies to the bytes that a caller needs. Reading ahead just ends at an unreadable block.
    pub(super) retry: Retry,
    open: Option<(u32, Fs::File)>,
    /// The position of `slice`.
    slice_at: Position,
    slice: Vec<u8>,
}

/// A record and its position.
#[derive(Debug)]
pub(super) struct Found {
    pub(super) content: Content,
    pub(super) at: Position,
    pub(super) bytes: u32,
}

/// The readable part of a record.
#[derive(Debug)]
pub(super) enum Content {
    /// The whole record.
    Record(Record),
    /// The head. The body is damaged, but a snapshot covers the slot.
    Head {
        slot: Slot,
        /// The ballot that accepting the entry promised.
        promised: Option<Ballot>,
        damage: Damage,
    },
}

impl Found {
    /// The slot, if the record contains an entry.
    pub(super) fn slot(&self) -> Option<Slot> {
        match &self.content {
            Content::Record(record) => unit::slot_of(record),
            Content::Head { slot, .. } => Some(*slot),
        }
    }

    /// The record, or the promise that is left of it.
    pub(super) fn into_record(self) -> Option<Record> {
        match self.content {
            Content::Record(record) => Some(record),
            Content::Head { promised, .. } => promised.map(Record::Promised),
        }
    }
}

impl<Fs: Files> LogReader<Fs> {
    /// Reads about `slice_bytes` at once.
    pub(super) fn new(files: Fs, slice_bytes: usize) -> LogReader<Fs> {
        LogReader { files, slice_bytes, retry: Retry::Wait, open: None, slice_at: beginning_of(0), slice: Vec::new() }
    }

    /// About how many bytes are read at once.
    pub(super) fn slice_bytes(&self) -> usize {
        self.slice_bytes
    }

    /// Drops the slice, because the file may have changed.
    pub(super) fn forget(&mut self) {
        self.slice.clear();
    }

    /// Closes the file and frees the memory.
    pub(super) fn close(&mut self) {
        self.open = None;
        self.slice = Vec::new();
    }

    /// `count` bytes at `at`, or fewer at the end of the segment. Reads up to `ahead` bytes beyond them.
    pub(super) fn read(&mut self, at: Position, count: usize, ahead: usize) -> Result<&[u8], ReadError> {
        let begin = at.offset.wrapping_sub(self.slice_at.offset) as usize;
        let is_there = at.segment == self.slice_at.segment
            && at.offset >= self.slice_at.offset
            && begin + count <= self.slice.len();
        if is_there {
            return Ok(&self.slice[begin..begin + count]);
        }
        self.fill(at, count, count.max(ahead.min(self.slice_bytes)))?;
        Ok(&self.slice[..count.min(self.slice.len())])
    }

    /// Reads `needed` bytes, and up to `wanted` if the disk returns them.
    fn fill(&mut self, at: Position, needed: usize, wanted: usize) -> Result<(), ReadError> {
        let mut slice = std::mem::take(&mut self.slice); // nothing stays if a read fails
        let name = segment_name(at.segment);
        let path = self.files.path(&name);
        let failed = |source| Failure::new("read", &path, source);
        let file = match self.open.take() {
            Some((segment, file)) if segment == at.segment => file,
            _ => self.files.open(&name).map_err(failed)?,
        };

        let offset = u64::from(at.offset);
        let left = file.length().map_err(failed)?.saturating_sub(offset) as usize;
        super::buffer::resize(&mut slice, wanted.min(left));
        let count = unreadable::read_prefix(&file, &mut slice, offset, Retry::NoWait).map_err(failed)?;
        slice.truncate(count.max(needed));
        if count < slice.len() {
            unreadable::read(&file, &path, &mut slice[count..], offset + count as u64, self.retry)??;
        }

        self.slice = slice;
        self.slice_at = at;
        self.open = Some((at.segment, file));
        Ok(())
    }

    /// The header of the unit at `at`, if there is one.
    pub(super) fn header_at(
        &mut self,
        at: Position,
        size: u32,
        log_id: u64,
    ) -> Result<Result<UnitHeader, Fault>, ReadError> {
        unit_reader::header_at(self, at, size, Some(log_id))
    }

    /// The unit that was appended after the one that ends at `end`. It begins there or, if it did not fit, at the
    /// beginning of the next segment, and its header says that the log was synced up to `end`.
    pub(super) fn unit_after(
        &mut self,
        end: Position,
        segments: &Segments,
        log_id: u64,
    ) -> Result<Option<UnitHeader>, ReadError> {
        for at in [end, beginning_of(end.segment + 1)] {
            let Some(&size) = segments.get(&at.segment) else {
                continue;
            };
            if let Ok(unit) = self.header_at(at, size, log_id)?
                && unit.synced == end
            {
                return Ok(Some(unit));
            }
        }
        Ok(None)
    }

    /// The position that the first unit of the log continues: the beginning of the log, or the end of the last unit in
    /// the segments that truncation removed.
    pub(super) fn end_before_first(&mut self, segments: &Segments, log_id: u64) -> Result<Position, ReadError> {
        let (&first, &size) = segments.first_key_value().expect("a log has a segment");
        let begin = beginning_of(first);
        if first == 1 {
            return Ok(begin);
        }

        match self.header_at(begin, size, log_id)? {
            Ok(unit) if unit.synced.segment + 1 == first => Ok(unit.synced),
            Ok(unit) => {
                let what = format!("the unit here continues {}, which is not the segment before", unit.synced);
                Err(ReadError::Damage(self.damage(begin, DamageKind::UnitHeader, what)))
            }
            Err(fault) => Err(ReadError::Damage(self.damage(begin, DamageKind::UnitHeader, fault.to_string()))),
        }
    }

    /// Reads the next record of a unit, or returns `None` after the last. A damaged body is no error if a snapshot
    /// covers its slot (up to `covered`; 0: none). Only the record's head is returned then.
    pub(super) fn next_record(&mut self, unit: &mut UnitReader, covered: Slot) -> Result<Option<Found>, ReadError> {
        let place = match unit.next(self)? {
            Ok(Some(place)) => place,
            Ok(None) => return Ok(None),
            Err(BadPart { at, kind, fault }) => return Err(self.refusal(at, kind, fault)),
        };

        let content = match place.read(self) {
            Ok(Ok(record)) => Content::Record(record),
            Ok(Err(fault)) => {
                let damage = self.damage(place.at, DamageKind::RecordBody, fault.to_string());
                self.head_alone(&place, damage, covered)?
            }
            Err(ReadError::Damage(unreadable)) => self.head_alone(&place, unreadable, covered)?,
            Err(error) => return Err(error),
        };

        let RecordPlace { at, bytes, .. } = place;
        let bytes = bytes as u32;
        Ok(Some(Found { content, at, bytes }))
    }

    /// The readable part of a record with a damaged body, if its slot is not above `covered`.
    fn head_alone(&mut self, place: &RecordPlace, damage: Damage, covered: Slot) -> Result<Content, ReadError> {
        let head = self.bytes_at(place.at, place.head_bytes)?;
        let known = unit::entry_of(place.head, head);
        match known.filter(|(slot, _)| *slot <= covered) {
            Some((slot, promised)) => Ok(Content::Head { slot, promised, damage }),
            None => Err(damage.into()),
        }
    }

    /// Reads a record at a known position, and no more than `ahead` bytes with it.
    pub(super) fn known_record(&mut self, at: Position, bytes: u32, ahead: usize) -> Result<Record, ReadError> {
        self.read(at, bytes as usize, ahead)?;
        let end = u64::from(at.offset) + u64::from(bytes);
        let place = unit_reader::record_at(self, at, end)?;
        let place = place.map_err(|fault| self.refusal(at, DamageKind::RecordHead, fault))?;
        let record = place.read(self)?;
        record.map_err(|fault| self.refusal(at, DamageKind::RecordBody, fault))
    }

    fn refusal(&self, at: Position, kind: DamageKind, fault: Fault) -> ReadError {
        match fault {
            Fault::Newer(kind) => {
                ReadError::Newer { file: self.files.path(&segment_name(at.segment)), offset: at.offset.into(), kind }
            }
            fault => self.damage(at, kind, fault.to_string()).into(),
        }
    }

    /// A report of damage at a position.
    pub(super) fn damage(&self, at: Position, kind: DamageKind, what: String) -> Damage {
        Damage { file: self.files.path(&segment_name(at.segment)), offset: at.offset.into(), kind, what }
    }
}

impl<Fs: Files> LogBytes for LogReader<Fs> {
    type Error = ReadError;

    fn bytes_at(&mut self, at: Position, count: usize) -> Result<&[u8], ReadError> {
        self.read(at, count, SLICE_BYTES)
    }
}

/// The bytes of one segment, with zeros in place of unreadable blocks: for the search after the end of the log.
pub(super) struct ReadAround<F> {
    file: F,
    path: String,
    size: u32,
    slice: Vec<u8>,
    /// The first block that was skipped.
    pub(super) skipped: Option<Damage>,
}

impl<F: File> ReadAround<F> {
    pub(super) fn open<Fs: Files<File = F>>(files: &Fs, segment: u32, size: u32) -> Result<ReadAround<F>, Failure> {
        let name = segment_name(segment);
        let path = files.path(&name);
        Ok(ReadAround {
            file: files.open(&name).map_err(|source| Failure::new("read", &path, source))?,
            path,
            size,
            slice: Vec::new(),
            skipped: None,
        })
    }
}

impl<F: File> LogBytes for ReadAround<F> {
    type Error = Failure;

    fn bytes_at(&mut self, at: Position, count: usize) -> Result<&[u8], Failure> {
        super::buffer::resize(&mut self.slice, count.min(self.size.saturating_sub(at.offset) as usize));
        let retry = if self.skipped.is_none() { Retry::Wait } else { Retry::NoWait };
        let skipped = unreadable::read_around(&self.file, &mut self.slice, at.offset.into(), retry);
        if let Some(&block) = skipped.map_err(|source| Failure::new("read", &self.path, source))?.first() {
            self.skipped.get_or_insert_with(|| unreadable::damage(&self.path, block));
        }
        Ok(&self.slice)
    }
}

impl From<Failure> for ReadError {
    fn from(failure: Failure) -> ReadError {
        ReadError::Failed(failure)
    }
}

impl From<Damage> for ReadError {
    fn from(damage: Damage) -> ReadError {
        ReadError::Damage(damage)
    }
}

impl From<ReadError> for StorageError {
    fn from(error: ReadError) -> StorageError {
        match error {
            ReadError::Failed(failure) => StorageError::Failed(failure),
            ReadError::Damage(damage) => StorageError::Damage(damage),
            // This process knows every kind that it read at its start or wrote since.
            ReadError::Newer { file, offset, kind } => StorageError::Damage(Damage {
                file,
                offset,
                kind: DamageKind::RecordHead,
                what: Fault::Newer(kind).to_string(),
            }),
        }
    }
}

impl From<ReadError> for OpenError {
    fn from(error: ReadError) -> OpenError {
        match error {
            ReadError::Failed(failure) => OpenError::Failed(failure),
            ReadError::Damage(damage) => OpenError::Damage(damage),
            ReadError::Newer { file, offset, kind } => OpenError::NewerRecord { file, offset, kind },
        }
    }
}
