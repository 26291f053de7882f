//! The write-ahead log: one file of frames, each with the records of one sync.
//!
//! A frame is written only after the one before it is synced. So a crash can tear only the last frame, and no message
//! has reported its records yet. That frame is dropped. Damage before a valid frame has hit synced records, and stops
//! the node. Damage to a synced *last* frame looks like a torn one, so this log trusts the disk with that frame.

use crate::frame::{self, PREFIX_BYTES};
use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use synod_paxos::{Incarnation, NodeId, Write};
use synod_proto::wire::bytes::{DecodeError, Field, Reader, Writer};

pub enum Record {
    /// The incarnation of a member. The first record of a log is that of its owner.
    Member { cluster_id: u64, node: NodeId, incarnation: Incarnation },
    /// A promise, a vote, or what is known as chosen.
    Paxos(Write),
}

pub struct Wal {
    path: PathBuf,
    file: File,
    /// The end of the last frame.
    end: usize,
    /// The encoded records that the next sync writes.
    pending: Vec<u8>,
}

impl Wal {
    /// Opens or creates the log in `directory`, and drops a torn last frame.
    pub fn open(directory: &Path) -> io::Result<Wal> {
        let path = directory.join("log");
        fs::create_dir_all(directory).map_err(|error| about(directory, error))?;
        let file = File::options().create(true).append(true).open(&path).map_err(|error| about(&path, error))?;
        file.try_lock().map_err(|_| about(&path, "another process uses it"))?;

        let bytes = fs::read(&path)?;
        let (_, end) = split(&bytes);
        if (end..bytes.len()).any(|at| frame_at(&bytes, at).is_some()) {
            return Err(about(&path, format!("damaged at byte {end}. This node has lost votes, and must stay down")));
        }
        if end < bytes.len() {
            log::warn!("drops {} bytes of a torn write at the end of its log", bytes.len() - end);
            file.set_len(end as u64)?;
        }

        // A killed process may have left a frame that is not synced, and the replica will take it as durable (rule 2).
        // The name of a new file or directory is durable only once the directory above it is synced.
        file.sync_all()?;
        File::open(directory)?.sync_all()?;
        File::open(directory.join(".."))?.sync_all()?;
        Ok(Wal { path, file, end, pending: Vec::new() })
    }

    pub fn append(&mut self, record: &Record) {
        record.put(&mut Writer::new(&mut self.pending));
    }

    /// Makes the appended records durable. After an error the process must end: the kernel may have dropped the data,
    /// and would still report a second sync as successful (rule 1).
    pub fn sync(&mut self) -> io::Result<()> {
        if self.pending.is_empty() {
            return Ok(());
        }

        let frame = frame::encode(&self.pending, self.end as u32);
        self.pending.clear();
        self.end += frame.len();
        self.file.write_all(&frame).map_err(|error| about(&self.path, error))?;
        self.file.sync_data().map_err(|error| about(&self.path, error))
    }

    /// Reads all synced records, oldest first.
    pub fn records(&self) -> io::Result<Vec<Record>> {
        let bytes = fs::read(&self.path).map_err(|error| about(&self.path, error))?;
        let (payloads, end) = split(&bytes);
        if end != self.end {
            return Err(about(&self.path, format!("changed at byte {end} while this node ran")));
        }

        let mut records = Vec::new();
        for payload in payloads {
            let mut from = Reader::copying(payload);
            while from.left() > 0 {
                records.push(Record::take(&mut from, "record").map_err(|error| about(&self.path, error))?);
            }
        }
        Ok(records)
    }

    pub fn paxos_records(&self) -> io::Result<impl Iterator<Item = Write> + use<>> {
        Ok(self.records()?.into_iter().filter_map(|record| match record {
            Record::Paxos(write) => Some(write),
            Record::Member { .. } => None,
        }))
    }
}

/// The payloads of the valid frames at the start of `bytes`, and where they end.
fn split(bytes: &[u8]) -> (Vec<&[u8]>, usize) {
    let mut payloads = Vec::new();
    let mut end = 0;
    while let Some(payload) = frame_at(bytes, end) {
        payloads.push(payload);
        end += PREFIX_BYTES + payload.len();
    }
    (payloads, end)
}

fn frame_at(bytes: &[u8], at: usize) -> Option<&[u8]> {
    frame::first(&bytes[at..], at as u32).ok().flatten().filter(|payload| !payload.is_empty())
}

fn about(path: &Path, problem: impl Display) -> io::Error {
    io::Error::other(format!("{}: {problem}", path.display()))
}

impl Field for Record {
    fn put(&self, out: &mut Writer<'_>) {
        out.flag(matches!(self, Record::Paxos(_)));
        match self {
            Record::Paxos(write) => write.put(out),
            Record::Member { cluster_id, node, incarnation } => {
                out.u64(*cluster_id);
                node.put(out);
                incarnation.put(out);
            }
        }
    }

    fn take(from: &mut Reader<'_>, field: &'static str) -> Result<Record, DecodeError> {
        if from.flag(field)? {
            return Write::take(from, field).map(Record::Paxos);
        }
        let cluster_id = from.u64(field)?;
        Ok(Record::Member {
            cluster_id,
            node: NodeId::take(from, field)?,
            incarnation: Incarnation::take(from, field)?,
        })
    }
}
