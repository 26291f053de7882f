//! The writes of an undo, and how far each has come. This is all that `undo --resume` needs.
//!
//! `undo-can-be-finished`: A large undo may displace its own source, so its journal is a file before the first write. A small
//! one keeps it in memory, and saves it only if it stops halfway. A write is marked as sent before it is sent, and the mark of
//! a queue is synced first. So no later run can take a queue that workers have emptied for one that was never restored.
//!
//! The file has [`MAGIC`], the [`Journal::revision`], a record with the [`Head`], one [`WriteState`] for each write, and a record for
//! each write. A record is its length as a `u64`, its body, and the CRC-32 of that. Only the revision and the marks change.

use super::records::Head;
use crate::data::undo::operation::{JOURNAL_FILE_BYTES_MIN, Write};
use crate::data::undo::packing::Pack;
use crate::temp_dir::temp_dir;
use bytes::{Buf, Bytes};
use std::fs::{self, File};
use std::io::{self, BufWriter, Cursor, Read, Seek, SeekFrom, Write as _};
use std::path::{Path, PathBuf};

/// It is written last, so that an incomplete file has none. The digit is the version of the format.
const MAGIC: &[u8; 8] = b"SYNODUN2";
const FILE_PREFIX: &str = "synod-undo-";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriteState {
    Pending = 0,
    /// It may or may not have run.
    Sent = 1,
    /// It was written, or is no longer needed.
    Done = 2,
    /// It had a conflict, and `--partial` has passed over it.
    Skipped = 3,
}

/// A write that is neither done nor skipped.
pub(super) struct Open {
    pub(super) index: usize,
    /// Whether an earlier run may have made it.
    pub(super) was_sent: bool,
    pub(super) write: Write,
}

/// A file, or a buffer in memory.
trait Medium: Read + io::Write + Seek {}
impl<T: Read + io::Write + Seek> Medium for T {}

pub(super) struct Journal {
    pub(super) head: Head,
    /// No open write was sent before this revision.
    pub(super) revision: u64,
    /// Its position is that of the next record to read.
    medium: Box<dyn Medium>,
    /// `None`: the medium is in memory.
    file: Option<(File, PathBuf)>,
    marks_offset: u64,
    marks: Vec<u8>,
    next_index: usize,
}

impl Journal {
    /// Takes the writes of a plan of `revision`, in their order. They have about this many `bytes`.
    pub(super) fn create(
        head: Head,
        revision: u64,
        writes: impl Iterator<Item = Write>,
        bytes: u64,
    ) -> io::Result<Journal> {
        let marks = vec![WriteState::Pending as u8; head.writes as usize];
        let medium = Box::new(Cursor::new(Vec::new()));
        let mut journal = Journal { head, revision, medium, file: None, marks_offset: 0, marks, next_index: 0 };
        if bytes >= JOURNAL_FILE_BYTES_MIN {
            journal.save()?;
        }
        journal.fill(writes).inspect_err(|_| journal.delete())?;
        Ok(journal)
    }

    fn fill(&mut self, writes: impl Iterator<Item = Write>) -> io::Result<()> {
        let mut out = BufWriter::new(&mut self.medium);
        out.write_all(&[[0; MAGIC.len()], self.revision.to_be_bytes()].concat())?;
        write_record(&mut out, &self.head)?;
        self.marks_offset = out.stream_position()?;
        out.write_all(&self.marks)?;
        for write in writes {
            write_record(&mut out, &write)?;
        }
        out.seek(SeekFrom::Start(self.marks_offset + self.head.writes))?;
        drop(out);

        self.sync()?;
        self.write_at(0, MAGIC)?;
        self.sync()
    }

    /// Opens the file of an undo that has stopped, and keeps other processes out of it.
    pub(super) fn open(path: &Path) -> io::Result<Journal> {
        let mut file = File::options().read(true).write(true).open(path)?;
        file.try_lock().map_err(|_| io::Error::other("another undo is using it"))?;
        if !read_bytes(&mut file, MAGIC.len() as u64).is_ok_and(|magic| magic == MAGIC[..]) {
            return Err(io::Error::other("it is not a complete file of this version of `synod undo`"));
        }

        let revision = read_bytes(&mut file, 8)?.get_u64();
        let head = Head::unpack(&mut &read_record(&mut file)?[..]);
        let marks_offset = file.stream_position()?;
        let marks = read_bytes(&mut file, head.writes)?.to_vec();
        if marks.iter().any(|mark| *mark > WriteState::Skipped as u8) {
            return Err(damaged());
        }
        let medium = Box::new(file.try_clone()?);
        Ok(Journal { head, revision, medium, file: Some((file, path.into())), marks_offset, marks, next_index: 0 })
    }

    /// `None`: it is in memory.
    pub(super) fn path(&self) -> Option<&Path> {
        self.file.as_ref().map(|(_, path)| path.as_path())
    }

    /// The number of writes with this mark.
    pub(super) fn count(&self, mark: WriteState) -> u64 {
        self.marks.iter().filter(|other| **other == mark as u8).count() as u64
    }

    pub(super) fn closed(&self) -> u64 {
        self.count(WriteState::Done) + self.count(WriteState::Skipped)
    }

    pub(super) fn next_open(&mut self) -> io::Result<Option<Open>> {
        while let Some(&mark) = self.marks.get(self.next_index) {
            let index = self.next_index;
            let body = read_record(&mut self.medium)?;
            self.next_index += 1;
            if mark < WriteState::Done as u8 {
                let write = Write::unpack(&mut &body[..]);
                return Ok(Some(Open { index, was_sent: mark == WriteState::Sent as u8, write }));
            }
        }
        Ok(None)
    }

    /// Sets the marks of writes that lie close together, with one write of the file.
    pub(super) fn mark(&mut self, batch: &[Open], mark: impl Fn(&Open) -> WriteState) -> io::Result<()> {
        for open in batch {
            self.marks[open.index] = mark(open) as u8;
        }
        let indexes = || batch.iter().map(|open| open.index);
        let Some((first, last)) = indexes().min().zip(indexes().max()) else { return Ok(()) };
        let changed = self.marks[first..=last].to_vec();
        self.write_at(self.marks_offset + first as u64, &changed)
    }

    pub(super) fn set_revision(&mut self, revision: u64) -> io::Result<()> {
        self.revision = revision;
        self.write_at(MAGIC.len() as u64, &revision.to_be_bytes())
    }

    fn write_at(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let position = self.medium.stream_position()?;
        self.medium.seek(SeekFrom::Start(offset))?;
        self.medium.write_all(bytes)?;
        self.medium.seek(SeekFrom::Start(position)).map(drop)
    }

    /// Makes the marks survive a crash of this machine.
    pub(super) fn sync(&self) -> io::Result<()> {
        self.file.as_ref().map_or(Ok(()), |(file, _)| file.sync_data())
    }

    /// Makes sure that it is in a file, of mode 0600, and returns the path of that. No record can be read afterwards.
    pub(super) fn save(&mut self) -> io::Result<&Path> {
        if self.file.is_none() {
            let mut new = tempfile::Builder::new().prefix(FILE_PREFIX).tempfile_in(temp_dir())?;
            new.as_file().lock()?;
            self.medium.rewind()?;
            io::copy(&mut self.medium, &mut new)?;
            self.medium = Box::new(new.as_file().try_clone()?);
            self.file = Some(new.keep()?);
        }
        self.sync()?;
        Ok(self.path().expect("it is a file now"))
    }

    /// If the file cannot be removed, its marks still keep a later run from repeating anything.
    pub(super) fn delete(&self) {
        let _ = self.path().map(fs::remove_file);
    }

    /// Deletes the files that earlier runs of this undo have left. Resuming one could restore its queues a second time.
    pub(super) fn delete_earlier(&self) {
        for entry in fs::read_dir(temp_dir()).into_iter().flatten().flatten() {
            if entry.file_name().as_encoded_bytes().starts_with(FILE_PREFIX.as_bytes())
                && entry.file_type().is_ok_and(|kind| kind.is_file())
                && let Ok(other) = Journal::open(&entry.path())
                && (other.head.cluster_id, other.head.request) == (self.head.cluster_id, self.head.request)
            {
                other.delete();
            }
        }
    }
}

fn write_record(out: &mut impl io::Write, record: &impl Pack) -> io::Result<()> {
    let mut body = Vec::new();
    record.pack(&mut body);
    out.write_all(&(body.len() as u64).to_be_bytes())?;
    out.write_all(&body)?;
    out.write_all(&crc32fast::hash(&body).to_be_bytes())
}

fn read_record(from: &mut impl Read) -> io::Result<Bytes> {
    let length = read_bytes(from, 8)?.get_u64();
    let mut rest = read_bytes(from, length.saturating_add(4))?;
    let body = rest.split_to(length as usize);
    if rest.get_u32() == crc32fast::hash(&body) { Ok(body) } else { Err(damaged()) }
}

/// A damaged `count` allocates little more than the file has.
fn read_bytes(from: &mut impl Read, count: u64) -> io::Result<Bytes> {
    let mut bytes = Vec::with_capacity(count.min(JOURNAL_FILE_BYTES_MIN) as usize);
    if from.take(count).read_to_end(&mut bytes)? as u64 == count {
        Ok(bytes.into())
    } else {
        Err(damaged())
    }
}

fn damaged() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the saved file is damaged")
}
