//! Reads the log: all records at startup, entries for peers that catch up, and all records again for an acceptor that
//! restarts.
//!
//! Not here: torn tails and damage (recovery.rs).

use super::super::directory;
use super::super::error::{Damage, DamageKind, OpenError, StorageError};
use super::super::files::Files;
use super::super::index::Place;
use super::super::reader::{Content, Found, ReadError};
use super::super::recovery::Recovery;
use super::super::segment::segment_name;
use super::super::unit::Position;
use super::super::unit_reader::UnitReader;
use super::super::unreadable::{self, Retry};
use super::{State, Tip, Wal};
use synod_paxos::{Entry, Slot};
use synod_proto::wire::Record;

/// The progress of a read from the beginning.
#[derive(Debug)]
pub(super) struct Reread {
    /// The end of the last unit that was begun.
    end: Position,
    unit: Option<UnitReader>,
}

/// The result of reading a whole log.
#[derive(Debug)]
pub(crate) struct Scan {
    pub(in crate::storage) end: Position,
    /// Damaged bodies of entries that a snapshot covers.
    pub(crate) outlived: Vec<Damage>,
    /// An incomplete last unit that is still there.
    pub(crate) torn_tail: Option<Damage>,
}

impl<Fs: Files> Wal<Fs> {
    /// Reads the whole log back in bounded memory and passes on every record in order. These records are durable.
    /// Returns the damage of bodies that are not needed, because a snapshot up to slot `covered` replaces them. The log
    /// must reach `synced`.
    ///
    /// # Errors
    /// Any damage other than a torn tail. The records that were passed on must not be used then.
    pub(in crate::storage) fn recover(
        &mut self,
        covered: Slot,
        synced: Option<Position>,
        give: &mut dyn FnMut(Record),
    ) -> Result<Vec<Damage>, OpenError> {
        let Scan { end, outlived, .. } = self.scan(covered, synced, false, give)?;
        let name = segment_name(end.segment);
        let file = directory::open(&self.files, &name)?;
        let synced = end;
        let is_left = false;
        self.state = State::Open(Tip { file: Some(file), end, synced, is_left });
        self.covered = covered;
        Ok(outlived)
    }

    /// Like [`Wal::recover`], but changes no file, and takes the log as far as it goes. The log can then be read, and
    /// not appended to.
    pub(in crate::storage) fn read_back(
        &mut self,
        covered: Slot,
        give: &mut dyn FnMut(Record),
    ) -> Result<Scan, OpenError> {
        self.scan(covered, None, true, give)
    }

    /// Reads the whole log: passes each record to `give`, and rebuilds the index of slots and what truncation
    /// knows about each segment.
    fn scan(
        &mut self,
        covered: Slot,
        synced: Option<Position>,
        is_read_only: bool,
        give: &mut dyn FnMut(Record),
    ) -> Result<Scan, OpenError> {
        assert!(matches!(self.state, State::Unread), "the log is read back once");

        let index = &mut self.index;
        let truncation = &mut self.truncation;
        let first = *self.segments.keys().next().expect("a log has a segment");
        let mut recovery = Recovery {
            files: &self.files,
            reader: &mut self.reader,
            segments: &self.segments,
            log_id: self.log_id,
            covered,
            synced,
            is_read_only,
            torn_tail: None,
        };

        let mut outlived = Vec::new();
        let end = recovery.run(&mut |found: Found| {
            if let Some(slot) = found.slot() {
                let Found { at, bytes, .. } = found;
                index.put(slot, Place { at, bytes });
                truncation.note_slot(at.segment, slot);
            }
            if let Content::Head { damage, .. } = &found.content {
                outlived.push(damage.clone());
            }
            if let Some(record) = found.into_record() {
                if let Record::Installed { slot } = record {
                    index.forget_upto(slot);
                }
                truncation.note_recovered(&record, first);
                give(record);
            }
        })?;

        let torn_tail = recovery.torn_tail;
        self.check_beginning(first)?;
        self.reader.close();
        Ok(Scan { end, outlived, torn_tail })
    }

    /// The entries from `first` to at most `last` without a gap: about `bytes_max` bytes, but at least one entry if the
    /// log has it. The caller must know that they are chosen.
    ///
    /// # Errors
    /// [`StorageError::Damage`] if the disk does not return the synced bytes. An unreadable block is reported at once.
    pub(crate) fn read_chosen(
        &mut self,
        first: Slot,
        last: Slot,
        bytes_max: usize,
    ) -> Result<Vec<Entry>, StorageError> {
        match self.read_chosen_with(first, last, bytes_max, Retry::NoWait) {
            Err(StorageError::Failed(failure)) if failure.is_missing() => Err(Damage::missing(failure.file).into()),
            read => read,
        }
    }

    /// Like [`Wal::read_chosen`], with a choice about unreadable blocks.
    pub(in crate::storage) fn read_chosen_with(
        &mut self,
        first: Slot,
        last: Slot,
        bytes_max: usize,
        retry: Retry,
    ) -> Result<Vec<Entry>, StorageError> {
        self.reader.forget();
        self.reader.retry = retry;

        let mut entries = Vec::new();
        let mut bytes = 0;
        let mut slot = first;
        while slot <= last {
            let Some(place) = self.index.get(slot) else { break };
            bytes += place.bytes as usize;
            if bytes > bytes_max && !entries.is_empty() {
                break;
            }

            match self.reader.known_record(place.at, place.bytes, bytes_max)? {
                Record::Accepted { slot: found, entry, .. }
                | Record::Learned { slot: found, entry }
                | Record::Copied { slot: found, entry, .. }
                    if found == slot =>
                {
                    entries.push(entry);
                }
                other => {
                    let what = format!("{} where the entry of slot {slot} was written", other.name());
                    return Err(self.reader.damage(place.at, DamageKind::RecordHead, what).into());
                }
            }
            slot = slot.next();
        }
        Ok(entries)
    }

    /// The next records of the log, about a mebibyte, and whether there are more. `restart`: from the beginning. Used
    /// for the restart of the acceptor, between two syncs.
    ///
    /// This is the only read of a running node that waits for an unreadable block, and so stops the loop for seconds.
    /// The acceptor needs every record, so the alternative is to give up its files at once.
    ///
    /// # Errors
    /// [`StorageError::Damage`] if the disk does not return the synced bytes; [`StorageError::Failed`] if it returns
    /// nothing at all.
    pub(crate) fn reread(&mut self, restart: bool) -> Result<(Vec<Record>, bool), StorageError> {
        let read = self.reread_slice(restart);
        if let Err(StorageError::Damage(damage)) = &read {
            unreadable::confirm(&self.files, damage)?;
        }
        read
    }

    fn reread_slice(&mut self, restart: bool) -> Result<(Vec<Record>, bool), StorageError> {
        self.reader.forget();
        self.reader.retry = Retry::Wait;
        if restart {
            self.reread = None;
        }
        let mut at = match self.reread.take() {
            Some(at) => at,
            None => Reread { end: self.reader.end_before_first(&self.segments, self.log_id)?, unit: None },
        };

        let mut records = Vec::new();
        let mut bytes = 0;
        while bytes < self.reader.slice_bytes() {
            match self.reread_one(&mut at)? {
                Some(found) => {
                    bytes += found.bytes as usize;
                    records.extend(found.into_record());
                }
                None => return Ok((records, false)),
            }
        }

        self.reread = Some(at);
        Ok((records, true))
    }

    /// Reads the next record from the position `at`, and advances that. `None`: the end of the synced log.
    fn reread_one(&mut self, at: &mut Reread) -> Result<Option<Found>, StorageError> {
        let synced = self.tip()?.synced;
        loop {
            if let Some(unit) = &mut at.unit {
                if let Some(found) = self.reader.next_record(unit, self.covered)? {
                    return Ok(Some(found));
                }
                at.end = unit.header().end();
                at.unit = None;
            }

            if at.end == synced {
                return Ok(None);
            }
            let Some(unit) = self.reader.unit_after(at.end, &self.segments, self.log_id)? else {
                let what = format!("no unit here, and the log was synced up to {synced}");
                return Err(ReadError::Damage(self.reader.damage(at.end, DamageKind::UnitHeader, what)).into());
            };
            at.unit = Some(UnitReader::new(unit));
        }
    }
}
