//! `SYNCED`: a position up to which the log was synced, kept outside of the log.
//!
//! Units prove the units before them, so a log that has lost its end looks like a shorter log. This file tells the two
//! apart. Invariant:
//! * `lost-end-is-damage`: A start refuses a log that ends before the position in `SYNCED`.
//!
//! The file is overwritten after each sync of the log, is written out once a second, and is itself synced only at a clean
//! end. Every version of it is true, so a crash can only make it prove less. A file that is missing, damaged or of another
//! log proves nothing.
//!
//! The [`LogMarks`] follow the position, with a checksum of their own. The same holds for them. After a rollback, a node
//! of 0.13.0 neither reads nor overwrites them.

use super::buffer::with_crc;
use super::error::{Failure, is_unreadable};
use super::files::{File, Files};
use super::unit::Position;
use crate::log_marks::LogMarks;
use std::io::{self, IoSlice};
use synod_proto::wire::bytes::{Field, Reader, Writer};

pub(super) const SYNCED_NAME: &str = "SYNCED";
const MAGIC: &[u8; 8] = b"SYNODEND";
/// The length of the part with the position.
const POSITION_BYTES: usize = 28;
/// The most that is read. The marks of the largest cluster take less.
const FILE_BYTES_MAX: u64 = 4096;

/// The file `SYNCED` of a log in use.
#[derive(Debug)]
pub(super) struct SyncedMark<F> {
    log_id: u64,
    file: Option<F>,
    /// The position that was read at the start, or that the last write tried to store.
    position: Option<Position>,
    marks: LogMarks,
    /// Whether the next write must include `marks`.
    has_new_marks: bool,
    /// Whether the file was written since the last [`SyncedMark::check`].
    is_dirty: bool,
}

impl<F: File> SyncedMark<F> {
    pub(super) fn read<Fs: Files<File = F>>(files: &Fs, log_id: u64) -> Result<SyncedMark<F>, Failure> {
        let mut bytes = Vec::new();
        let read = files.open(SYNCED_NAME).and_then(|file| {
            bytes.resize(file.length()?.clamp(POSITION_BYTES as u64, FILE_BYTES_MAX) as usize, 0);
            file.read_exact_at(&mut bytes, 0)?;
            Ok(file)
        });

        let marks = LogMarks::default();
        let mut mark = SyncedMark { log_id, file: None, position: None, marks, has_new_marks: false, is_dirty: false };
        let is_absent = |kind| matches!(kind, io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof);
        match read {
            Ok(file) => {
                let (position, marks) = bytes.split_at(POSITION_BYTES);
                mark.file = Some(file);
                mark.position = decode(position, log_id);
                mark.marks = decode_marks(marks, log_id).unwrap_or_default();
            }
            Err(error) if is_absent(error.kind()) || is_unreadable(&error) => {}
            Err(source) => return Err(Failure::new("read", files.path(SYNCED_NAME), source)),
        }
        Ok(mark)
    }

    pub(super) fn position(&self) -> Option<Position> {
        self.position
    }

    pub(super) fn marks(&self) -> &LogMarks {
        &self.marks
    }

    /// Makes the next [`SyncedMark::advance`] store these marks.
    pub(super) fn set_marks(&mut self, marks: &LogMarks) {
        self.marks.clone_from(marks);
        self.has_new_marks = true;
    }

    /// Stores a position up to which the log is synced. Without space, the file keeps its earlier one.
    pub(super) fn advance<Fs: Files<File = F>>(&mut self, files: &Fs, synced: Position) -> Result<(), Failure> {
        if self.position == Some(synced) && !self.has_new_marks {
            return Ok(());
        }

        let mut bytes = encode(self.log_id, synced);
        if self.has_new_marks || self.file.is_none() {
            bytes.extend(encode_marks(self.log_id, &self.marks));
        }
        self.position = Some(synced);
        self.has_new_marks = false;
        self.is_dirty = true;

        let file = match &mut self.file {
            Some(file) => Ok(file),
            none => files.create(SYNCED_NAME).map(|file| none.insert(file)),
        };
        let written = file.and_then(|file| file.write_all_at(&mut [IoSlice::new(&bytes)], 0));
        unless_passing(files, "write to", written)
    }

    /// If the file was deleted, replaced or never created, makes the next [`SyncedMark::advance`] create it. Otherwise
    /// begins to write it out, because the system would wait for half a minute, and a power cut would lose all that.
    pub(super) fn check<Fs: Files<File = F>>(&mut self, files: &Fs) {
        match &self.file {
            Some(file) if files.is_named(SYNCED_NAME, file) => {
                if std::mem::take(&mut self.is_dirty) {
                    file.begin_write_out(0, POSITION_BYTES as u64); // with the whole page, which stays cached
                }
            }
            _ => {
                self.file = None;
                self.position = None;
            }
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
    let mut bytes = Vec::with_capacity(POSITION_BYTES);
    let mut out = Writer::new(&mut bytes);
    out.slice(MAGIC);
    out.u64(log_id);
    out.u32(position.segment);
    out.u32(position.offset);
    let crc = crc32fast::hash(&bytes);
    Writer::new(&mut bytes).u32(crc);
    bytes
}

fn decode(bytes: &[u8], log_id: u64) -> Option<Position> {
    let mut from = Reader::copying(&bytes[MAGIC.len() + size_of::<u64>()..]);
    let position = Position { segment: from.u32("segment").ok()?, offset: from.u32("offset").ok()? };
    (encode(log_id, position) == bytes).then_some(position)
}

fn encode_marks(log_id: u64, marks: &LogMarks) -> Vec<u8> {
    with_crc(|out| {
        out.u64(log_id);
        marks.put(out);
    })
}

/// The rest of a longer, earlier version may follow the marks.
fn decode_marks(bytes: &[u8], log_id: u64) -> Option<LogMarks> {
    let mut from = Reader::copying(bytes.get(size_of::<u64>()..)?);
    let marks = LogMarks::take(&mut from, "log marks").ok()?;
    bytes.starts_with(&encode_marks(log_id, &marks)).then_some(marks)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::sim::SimDisk;
    use synod_paxos::membership::MEMBERS_MAX;
    use synod_paxos::{Incarnation, NodeId, Start};
    use synod_proto::wire::hello::LogMark;

    const LOG_ID: u64 = 7;
    const SYNCED: Position = Position { segment: 1, offset: 5_000 };

    /// A disk whose file has the marks of this many starts and peers.
    fn written(count: u16) -> (SimDisk, LogMarks) {
        let mut marks = LogMarks::default();
        let incarnation = Incarnation { generation: 1, token: 2 };
        for id in 1..=count {
            marks.note_start(id.into(), id.into());
            marks.remember(NodeId(id), LogMark { incarnation, start: Start::default(), position: 3 }, |_| true);
        }

        let disk = SimDisk::new(1);
        let mut file = SyncedMark::read(&disk, LOG_ID).unwrap();
        file.set_marks(&marks);
        file.advance(&disk, SYNCED).unwrap();
        (disk, marks)
    }

    fn read(disk: &SimDisk, log_id: u64) -> (Option<Position>, LogMarks) {
        let file = SyncedMark::read(disk, log_id).unwrap();
        (file.position, file.marks)
    }

    #[test]
    fn marks_of_the_largest_cluster_are_read_back() {
        let (disk, marks) = written(MEMBERS_MAX as u16);
        assert_eq!(read(&disk, LOG_ID), (Some(SYNCED), marks));
    }

    #[test]
    fn damaged_marks_prove_nothing() {
        let (disk, _) = written(2);
        for offset in POSITION_BYTES..disk.contents(SYNCED_NAME).unwrap().len() {
            let damaged = disk.fork();
            assert!(damaged.flip_bit(SYNCED_NAME, offset as u64, 0));
            assert_eq!(read(&damaged, LOG_ID), (Some(SYNCED), LogMarks::default()), "at {offset}");
        }
    }

    /// A node of 0.13.0 overwrites only the position, also after it has begun a new log.
    #[test]
    fn marks_stay_with_their_log_across_a_rollback() {
        let (disk, marks) = written(2);
        let later = SYNCED.plus(100);
        disk.overwrite(SYNCED_NAME, 0, &encode(LOG_ID, later));
        assert_eq!(read(&disk, LOG_ID), (Some(later), marks));

        disk.overwrite(SYNCED_NAME, 0, &encode(LOG_ID + 1, later));
        assert_eq!(read(&disk, LOG_ID + 1), (Some(later), LogMarks::default()));
    }

    #[test]
    fn deleted_file_gets_its_marks_back() {
        let (disk, marks) = written(2);
        let mut file = SyncedMark::read(&disk, LOG_ID).unwrap();
        let changes = disk.changes();
        file.check(&disk);
        file.advance(&disk, SYNCED).unwrap();
        assert_eq!(disk.changes(), changes, "an idle node writes nothing");

        disk.delete(SYNCED_NAME);
        file.check(&disk);
        file.advance(&disk, SYNCED).unwrap();
        assert_eq!(read(&disk, LOG_ID), (Some(SYNCED), marks));
    }
}
