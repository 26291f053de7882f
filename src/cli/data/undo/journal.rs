//! The writes of an undo, and how far each has come. This is all that `undo --resume` needs.
//!
//! `undo-can-be-finished`: A large undo may displace its own source, so its journal is a file before the first write. A small
//! one keeps it in memory, and saves it only if it stops halfway. A write is marked as sent before it is sent, and the mark of
//! a queue is synced first. So no later run can take a queue that workers have emptied for one that was never restored.
//!
//! The file has [`MAGIC`], the [`Journal::revision`], a record with the [`Head`], one [`WriteState`] for each write, and a record for
//! each write. A record is its length as a `u64`, its body, and the CRC-32 of that. Only the revision and the marks change.

use super::records::{self, Head};
use super::room::{Memory, check_disk};
use super::write::Write;
use crate::cli::temp_dir::temp_dir;
use bytes::Bytes;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use synod_client::status::StatusView;

/// It is written last, so that an incomplete file has none. The digit is the version of the format.
const MAGIC: &[u8; 8] = b"SYNODUN1";
const FILE_PREFIX: &str = "synod-undo-";
const REVISION_OFFSET: u64 = 8;
const HEAD_OFFSET: u64 = 16;
const LENGTH_BYTES: u64 = 8;
const CRC_BYTES: u64 = 4;
/// Records are written in pieces of about this size.
const BUFFER_BYTES: usize = 1 << 20;
/// About the bytes of a record and its mark, beside its key and value.
const RECORD_OVERHEAD_BYTES: u64 = 48;
/// An undo is large from this size on.
const LARGE_BYTES_MIN: u64 = 1 << 20;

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
    pub(super) index: u64,
    /// Whether an earlier run may have made it.
    pub(super) was_sent: bool,
    pub(super) write: Write,
}

pub(super) struct Journal {
    pub(super) head: Head,
    /// No queue was sent before this revision.
    pub(super) revision: u64,
    storage: Storage,
    length: u64,
    marks_offset: u64,
    marks: Vec<u8>,
    /// The index and the offset of the next record to read.
    next: (u64, u64),
}

enum Storage {
    Memory(Vec<u8>),
    File(File, PathBuf),
}

impl Journal {
    /// Takes the writes of a plan of `revision`, in their order. It frees each as soon as it has stored it.
    pub(super) fn create(
        head: Head,
        revision: u64,
        writes: Vec<Write>,
        status: &StatusView,
        memory: &Memory,
    ) -> io::Result<Journal> {
        let bytes: u64 = writes.iter().map(|write| write.bytes() + RECORD_OVERHEAD_BYTES).sum();
        let storage = if bytes < LARGE_BYTES_MIN {
            Storage::Memory(Vec::new())
        } else {
            check_disk(&temp_dir(), bytes, status).map_err(cannot_save)?;
            Storage::create_file().map_err(cannot_save)?
        };

        let marks = vec![WriteState::Pending as u8; writes.len()];
        let mut journal = Journal { head, revision, storage, length: 0, marks_offset: 0, marks, next: (0, 0) };
        match journal.fill(writes, memory) {
            Ok(()) => Ok(journal),
            Err(error) => {
                journal.delete();
                Err(if error.kind() == ErrorKind::OutOfMemory { error } else { cannot_save(error) })
            }
        }
    }

    fn fill(&mut self, writes: Vec<Write>, memory: &Memory) -> io::Result<()> {
        let mut buffer = vec![0; MAGIC.len()];
        buffer.extend(self.revision.to_be_bytes());
        push_record(&mut buffer, |body| records::encode_head(&self.head, body));
        self.marks_offset = buffer.len() as u64;
        buffer.extend(&self.marks);
        self.next = (0, buffer.len() as u64);

        for write in writes {
            push_record(&mut buffer, |body| records::encode_write(&write, body));
            if buffer.len() >= BUFFER_BYTES {
                self.append(&mut buffer)?;
                memory.check()?;
            }
        }
        self.append(&mut buffer)?;

        self.storage.sync()?;
        self.storage.write_at(MAGIC, 0)?;
        self.storage.sync()
    }

    fn append(&mut self, buffer: &mut Vec<u8>) -> io::Result<()> {
        self.storage.write_at(buffer, self.length)?;
        self.length += buffer.len() as u64;
        buffer.clear();
        Ok(())
    }

    /// Opens the file of an undo that has stopped, and keeps other processes out of it.
    pub(super) fn open(path: &Path) -> io::Result<Journal> {
        let file = File::options().read(true).write(true).open(path)?;
        file.try_lock().map_err(|_| io::Error::other("another undo is using it"))?;
        let length = file.metadata()?.len();
        let storage = Storage::File(file, path.into());

        let start = storage.read_at(0, HEAD_OFFSET, length).ok();
        let revision = start.and_then(|start| Some(u64::from_be_bytes(start.strip_prefix(MAGIC)?.try_into().ok()?)));
        let revision = revision.ok_or_else(|| io::Error::other("it is not a complete file of `synod undo`"))?;

        let (body, marks_offset) = storage.record_at(HEAD_OFFSET, length)?;
        let head = records::decode_head(&body).ok_or_else(damaged)?;
        let marks = storage.read_at(marks_offset, head.writes, length)?;
        if marks.iter().any(|mark| *mark > WriteState::Skipped as u8) {
            return Err(damaged());
        }
        let next = (0, marks_offset + head.writes);
        Ok(Journal { head, revision, storage, length, marks_offset, marks, next })
    }

    /// `None`: it is in memory.
    pub(super) fn path(&self) -> Option<&Path> {
        match &self.storage {
            Storage::Memory(_) => None,
            Storage::File(_, path) => Some(path),
        }
    }

    /// The number of writes with this mark.
    pub(super) fn count(&self, mark: WriteState) -> u64 {
        self.marks.iter().filter(|other| **other == mark as u8).count() as u64
    }

    /// The number of writes that are done or skipped.
    pub(super) fn closed(&self) -> u64 {
        self.count(WriteState::Done) + self.count(WriteState::Skipped)
    }

    pub(super) fn next_open(&mut self) -> io::Result<Option<Open>> {
        while let (index, offset) = self.next
            && let Some(&mark) = self.marks.get(index as usize)
        {
            let (body, end) = self.storage.record_at(offset, self.length)?;
            self.next = (index + 1, end);
            if mark < WriteState::Done as u8 {
                let write = records::decode_write(&body).ok_or_else(damaged)?;
                return Ok(Some(Open { index, was_sent: mark == WriteState::Sent as u8, write }));
            }
        }
        Ok(None)
    }

    /// Sets the marks of writes that lie close together, with one write of the file.
    pub(super) fn mark(&mut self, marks: impl IntoIterator<Item = (u64, WriteState)>) -> io::Result<()> {
        let mut changed = None;
        for (index, mark) in marks {
            let index = index as usize;
            self.marks[index] = mark as u8;
            changed = Some(
                changed.map_or((index, index), |(first, last): (usize, usize)| (first.min(index), last.max(index))),
            );
        }
        let Some((first, last)) = changed else { return Ok(()) };
        self.storage.write_at(&self.marks[first..=last], self.marks_offset + first as u64)
    }

    pub(super) fn set_revision(&mut self, revision: u64) -> io::Result<()> {
        self.revision = revision;
        self.storage.write_at(&revision.to_be_bytes(), REVISION_OFFSET)
    }

    /// Makes the marks survive a crash of this machine.
    pub(super) fn sync(&self) -> io::Result<()> {
        self.storage.sync()
    }

    /// Makes sure that it is in a file, and returns the path of that.
    pub(super) fn save(&mut self) -> io::Result<&Path> {
        if let Storage::Memory(bytes) = &self.storage {
            let mut file = Storage::create_file().map_err(cannot_save)?;
            if let Err(error) = file.write_at(bytes, 0) {
                file.delete();
                return Err(cannot_save(error));
            }
            self.storage = file;
        }
        self.sync()?;
        Ok(self.path().expect("it is a file now"))
    }

    pub(super) fn delete(self) {
        self.storage.delete();
    }

    /// Deletes the files that earlier runs of a finished undo have left. Resuming one could restore its queues a second time.
    pub(super) fn delete_earlier(cluster_id: u64, request: u32) {
        for entry in fs::read_dir(temp_dir()).into_iter().flatten().flatten() {
            if entry.file_name().as_encoded_bytes().starts_with(FILE_PREFIX.as_bytes())
                && entry.file_type().is_ok_and(|kind| kind.is_file())
                && let Ok(journal) = Journal::open(&entry.path())
                && (journal.head.cluster_id, journal.head.request) == (cluster_id, request)
            {
                journal.delete();
            }
        }
    }
}

impl Storage {
    /// A new file with mode 0600.
    fn create_file() -> io::Result<Storage> {
        let (file, path) = tempfile::Builder::new().prefix(FILE_PREFIX).tempfile_in(temp_dir())?.keep()?;
        file.lock()?;
        Ok(Storage::File(file, path))
    }

    fn write_at(&mut self, bytes: &[u8], offset: u64) -> io::Result<()> {
        match self {
            Storage::Memory(all) => {
                let end = offset as usize + bytes.len();
                all.resize(all.len().max(end), 0);
                all[offset as usize..end].copy_from_slice(bytes);
                Ok(())
            }
            Storage::File(file, _) => file.write_all_at(bytes, offset),
        }
    }

    /// `length` is that of the whole journal. It bounds what a damaged record can allocate.
    fn read_at(&self, offset: u64, count: u64, length: u64) -> io::Result<Vec<u8>> {
        if offset.saturating_add(count) > length {
            return Err(damaged());
        }

        let mut bytes = vec![0; count as usize];
        match self {
            Storage::Memory(all) => bytes.copy_from_slice(&all[offset as usize..][..count as usize]),
            Storage::File(file, _) => file.read_exact_at(&mut bytes, offset)?,
        }
        Ok(bytes)
    }

    /// The body of a record, and the offset of the next one.
    fn record_at(&self, offset: u64, length: u64) -> io::Result<(Bytes, u64)> {
        let prefix = self.read_at(offset, LENGTH_BYTES, length)?;
        let body_bytes = u64::from_be_bytes(prefix.try_into().expect("it has this length"));
        let mut body = self.read_at(offset + LENGTH_BYTES, body_bytes.saturating_add(CRC_BYTES), length)?;

        let crc = body.split_off(body_bytes as usize);
        if crc != crc32fast::hash(&body).to_be_bytes() {
            return Err(damaged());
        }
        Ok((body.into(), offset + LENGTH_BYTES + body_bytes + CRC_BYTES))
    }

    fn sync(&self) -> io::Result<()> {
        match self {
            Storage::Memory(_) => Ok(()),
            Storage::File(file, _) => file.sync_data(),
        }
    }

    /// If the file cannot be removed, its marks still keep a later run from repeating anything.
    fn delete(self) {
        if let Storage::File(_, path) = self {
            let _ = fs::remove_file(path);
        }
    }
}

fn push_record(out: &mut Vec<u8>, fill: impl FnOnce(&mut Vec<u8>)) {
    out.extend([0; LENGTH_BYTES as usize]);
    let start = out.len();
    fill(out);

    let length = (out.len() - start) as u64;
    out[start - LENGTH_BYTES as usize..start].copy_from_slice(&length.to_be_bytes());
    let crc = crc32fast::hash(&out[start..]);
    out.extend(crc.to_be_bytes());
}

fn damaged() -> io::Error {
    io::Error::new(ErrorKind::InvalidData, "the saved file is damaged")
}

fn cannot_save(error: io::Error) -> io::Error {
    let folder = temp_dir();
    io::Error::other(format!(
        "the old values cannot be saved in {}: {error}; set TMPDIR to another directory",
        folder.display()
    ))
}
