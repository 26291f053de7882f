//! `SYNCED`: a position up to which the log was synced, kept outside of the log.
//!
//! Units prove the units before them, so a log that has lost its end looks like a shorter log. This file tells the two
//! apart. Invariant:
//! * `lost-end-is-damage`: A start refuses a log that ends before the position in `SYNCED`.
//!
//! The file is overwritten after each sync of the log, and is itself synced only at a clean end. Every version of it is
//! true, so a crash can only make it prove less. A file that is missing, damaged or of another log proves nothing:
//! earlier releases neither write nor read it.

use super::error::{Failure, is_unreadable};
use super::files::{File, Files};
use super::unit::Position;
use std::io::{self, IoSlice};
use synod_proto::wire::bytes::{Reader, Writer};

pub(super) const SYNCED_NAME: &str = "SYNCED";
const MAGIC: &[u8; 8] = b"SYNODEND";
const MARK_BYTES: usize = 28;

/// The file `SYNCED` of a log in use.
#[derive(Debug)]
pub(super) struct SyncedMark<F> {
    log_id: u64,
    file: Option<F>,
    /// The position that was read at the start, or that the last write tried to store.
    position: Option<Position>,
}

impl<F: File> SyncedMark<F> {
    pub(super) fn read<Fs: Files<File = F>>(files: &Fs, log_id: u64) -> Result<SyncedMark<F>, Failure> {
        let mut bytes = [0; MARK_BYTES];
        let read = files.open(SYNCED_NAME).and_then(|file| {
            file.read_exact_at(&mut bytes, 0)?;
            Ok(file)
        });

        let is_absent = |kind| matches!(kind, io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof);
        match read {
            Ok(file) => Ok(SyncedMark { log_id, file: Some(file), position: decode(&bytes, log_id) }),
            Err(error) if is_absent(error.kind()) || is_unreadable(&error) => {
                Ok(SyncedMark { log_id, file: None, position: None })
            }
            Err(source) => Err(Failure::new("read", files.path(SYNCED_NAME), source)),
        }
    }

    pub(super) fn position(&self) -> Option<Position> {
        self.position
    }

    /// Stores a position up to which the log is synced. Without space, the file keeps its earlier one.
    pub(super) fn advance<Fs: Files<File = F>>(&mut self, files: &Fs, synced: Position) -> Result<(), Failure> {
        if self.position.replace(synced) == Some(synced) {
            return Ok(());
        }
        let file = match &mut self.file {
            Some(file) => Ok(file),
            none => files.create(SYNCED_NAME).map(|file| none.insert(file)),
        };
        let written = file.and_then(|file| file.write_all_at(&mut [IoSlice::new(&encode(self.log_id, synced))], 0));
        unless_passing(files, "write to", written)
    }

    /// If the file was deleted, replaced or never created, makes the next [`SyncedMark::advance`] create it.
    pub(super) fn check<Fs: Files<File = F>>(&mut self, files: &Fs) {
        if !self.file.as_ref().is_some_and(|file| files.is_named(SYNCED_NAME, file)) {
            self.file = None;
            self.position = None;
        }
    }

    /// Makes the file durable.
    pub(super) fn sync<Fs: Files<File = F>>(&mut self, files: &Fs) -> Result<(), Failure> {
        let Some(file) = &mut self.file else { return Ok(()) };
        unless_passing(files, "sync", file.sync().and_then(|()| files.sync_directory()))
    }
}

fn unless_passing<Fs: Files>(files: &Fs, op: &'static str, result: io::Result<()>) -> Result<(), Failure> {
    match result.map_err(|source| Failure::new(op, files.path(SYNCED_NAME), source)) {
        Err(failure) if failure.may_pass() => Ok(()),
        result => result,
    }
}

fn encode(log_id: u64, position: Position) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(MARK_BYTES);
    let mut out = Writer::new(&mut bytes);
    out.slice(MAGIC);
    out.u64(log_id);
    out.u32(position.segment);
    out.u32(position.offset);
    let crc = crc32fast::hash(&bytes);
    Writer::new(&mut bytes).u32(crc);
    bytes
}

fn decode(bytes: &[u8; MARK_BYTES], log_id: u64) -> Option<Position> {
    let mut from = Reader::copying(&bytes[MAGIC.len() + size_of::<u64>()..]);
    let position = Position { segment: from.u32("segment").ok()?, offset: from.u32("offset").ok()? };
    (encode(log_id, position) == bytes).then_some(position)
}
