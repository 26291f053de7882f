//! The snapshots and the chosen entries of a directory whose node may be running. Nothing is changed or locked.
//!
//! The node keeps appending to its log, and gives retired files new names before it writes over them. So all files are opened
//! at the start, and only checksums are trusted: a record names its own position, and a snapshot has the digest of its content.
//! The reading ends at the first record that is incomplete, and nothing after it is searched.
//!
//! Not here: reading a log that must be complete, with its votes (`read_only`).

use super::directory::names;
use super::error::OpenError;
use super::files::{Disk, Files, LockError};
use super::identity::Identity;
use super::read_only;
use super::reader::{LogReader, SLICE_BYTES, Segments};
use super::segment::{check_header, segment_of};
use super::snapshot::{Header, Loading, SnapshotReader, snapshot_of};
use super::unit::Position;
use super::unit_reader::UnitReader;
use super::unreadable::Retry;
use crate::kv::State;
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::{fs, io};
use synod_paxos::{Entry, Slot};
use synod_proto::wire::Record;
use synod_proto::wire::hello::cluster_id;

/// A data directory as it was when it was opened, with what the node has appended to those files since.
#[derive(Debug)]
pub struct RunningDirectory {
    files: OpenFiles,
    identity: Identity,
    segments: Segments,
    /// The names and headers of the snapshots, newest first.
    snapshots: Vec<(String, Header)>,
}

/// The entries that a log shows as chosen, in the order of their slots.
#[derive(Debug)]
pub struct ChosenEntries<'a> {
    records: Records<'a>,
    /// The slot of the last entry that was returned.
    returned: Slot,
    /// The entry in the last record of each later slot, and whether that record says that it is chosen.
    pending: BTreeMap<Slot, (Entry, bool)>,
    /// Up to here, the last record of each slot holds the chosen entry.
    watermark: Slot,
}

/// The records of a log, in order.
#[derive(Debug)]
struct Records<'a> {
    directory: &'a RunningDirectory,
    reader: LogReader<OpenFiles>,
    /// The end of the last unit that was begun.
    end: Position,
    unit: Option<UnitReader>,
}

/// Files that stay readable under the names that they had when they were opened.
#[derive(Clone, Debug)]
struct OpenFiles {
    disk: Disk,
    by_name: Rc<BTreeMap<String, fs::File>>,
}

impl RunningDirectory {
    /// Opens the snapshots and the log. A file that the node retires meanwhile is left out.
    pub fn open(path: &Path) -> Result<RunningDirectory, OpenError> {
        let disk = Disk::read_only(path);
        let identity = read_only::identity(&disk)?;

        let mut by_name = BTreeMap::new();
        for name in names(&disk)?.into_iter().filter(|name| segment_of(name).is_some() || snapshot_of(name).is_some()) {
            match super::directory::open(&disk, &name) {
                Ok(file) => _ = by_name.insert(name, file),
                Err(failure) if failure.is_missing() => {}
                Err(failure) => return Err(failure.into()),
            }
        }
        let files = OpenFiles { disk, by_name: Rc::new(by_name) };

        // The node retires its oldest segments first, so the usable ones are the newest without a gap.
        let mut segments = Segments::new();
        for number in files.by_name.keys().rev().filter_map(|name| segment_of(name)) {
            let is_next = segments.first_key_value().is_none_or(|(first, _)| *first == number + 1);
            match check_header(&files, number, identity.log_id, Retry::Wait) {
                Ok(size) if is_next => _ = segments.insert(number, size),
                Err(error) if segments.is_empty() => return Err(error),
                Ok(_) | Err(_) => break,
            }
        }
        if segments.is_empty() {
            let reason = "a data directory has at least one segment of the log".into();
            return Err(OpenError::Missing { file: files.path("wal-*.log"), reason });
        }

        let mut snapshots = Vec::new();
        for name in files.by_name.keys().filter(|name| snapshot_of(name).is_some()) {
            match SnapshotReader::open(&files, name) {
                Ok(reader) => snapshots.push((name.clone(), reader.header().clone())),
                Err(OpenError::Damage(_)) => {}
                Err(error) => return Err(error),
            }
        }
        snapshots.sort_by_key(|(_, header)| std::cmp::Reverse(header.summary.slot));
        Ok(RunningDirectory { files, identity, segments, snapshots })
    }

    /// The id of its cluster. `None`: its node has not joined one.
    pub fn cluster_id(&self) -> Result<Option<u64>, OpenError> {
        // The snapshot from which a cluster was restored has no id.
        if let Some((_, header)) = self.snapshots.iter().find(|(_, header)| header.cluster_id != 0) {
            return Ok(Some(header.cluster_id));
        }

        let mut records = self.records()?;
        let mut roster = Vec::new();
        while let Some(record) = records.next()? {
            match record {
                Record::Roster(newer) => roster = newer,
                Record::Founded => return Ok(Some(cluster_id(&self.identity.cluster_name, &roster))),
                _ => {}
            }
        }
        Ok(None)
    }

    /// The names and headers of its snapshots, newest first.
    pub fn snapshots(&self) -> &[(String, Header)] {
        &self.snapshots
    }

    /// Begins to load one of them.
    pub fn load(&self, name: &str) -> Result<Loading<fs::File>, OpenError> {
        Loading::begin(&self.files, name, State::new())
    }

    /// The chosen entries after `slot`.
    pub fn entries_after(&self, slot: Slot) -> Result<ChosenEntries<'_>, OpenError> {
        Ok(ChosenEntries { records: self.records()?, returned: slot, pending: BTreeMap::new(), watermark: Slot::ZERO })
    }

    fn records(&self) -> Result<Records<'_>, OpenError> {
        let mut reader = LogReader::new(self.files.clone(), SLICE_BYTES);
        let end = reader.end_before_first(&self.segments, self.identity.log_id)?;
        Ok(Records { directory: self, reader, end, unit: None })
    }
}

impl ChosenEntries<'_> {
    /// The entry of the next slot. `None`: the log lacks it, or does not show yet that it is chosen.
    ///
    /// # Errors
    /// A record is damaged, or the node is writing it just now. The entries before it are valid.
    pub fn next_entry(&mut self) -> Result<Option<(Slot, Entry)>, OpenError> {
        let wanted = self.returned.next();
        while self.watermark < wanted && !self.pending.get(&wanted).is_some_and(|(_, is_chosen)| *is_chosen) {
            match self.records.next()? {
                Some(Record::Accepted { slot, entry, .. } | Record::Copied { slot, entry, .. }) if slot >= wanted => {
                    self.pending.insert(slot, (entry, false));
                }
                Some(Record::Learned { slot, entry }) if slot >= wanted => _ = self.pending.insert(slot, (entry, true)),
                Some(Record::ChosenUpto(upto) | Record::Checkpoint { chosen_upto: upto, .. }) => {
                    self.watermark = self.watermark.max(upto);
                }
                // The node has skipped these slots, so its votes for them may have lost.
                Some(Record::Installed { slot }) if slot >= wanted => return Ok(None),
                Some(_) => {}
                None => return Ok(None),
            }
        }

        let Some((entry, _)) = self.pending.remove(&wanted) else { return Ok(None) };
        self.returned = wanted;
        Ok(Some((wanted, entry)))
    }
}

impl Records<'_> {
    fn next(&mut self) -> Result<Option<Record>, OpenError> {
        loop {
            if let Some(unit) = &mut self.unit
                && let Some(found) = self.reader.next_record(unit, Slot::ZERO)?
            {
                return Ok(found.into_record());
            }

            let RunningDirectory { segments, identity, .. } = self.directory;
            let Some(unit) = self.reader.unit_after(self.end, segments, identity.log_id)? else { return Ok(None) };
            self.end = unit.end();
            self.unit = Some(UnitReader::new(unit));
        }
    }
}

impl Files for OpenFiles {
    type File = fs::File;
    type Lock = ();

    fn open(&self, name: &str) -> io::Result<fs::File> {
        self.by_name.get(name).ok_or(io::ErrorKind::NotFound)?.try_clone()
    }

    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.by_name.keys().cloned().collect())
    }

    fn directory(&self) -> String {
        self.disk.directory()
    }

    fn free_bytes(&self) -> io::Result<u64> {
        self.disk.free_bytes()
    }

    fn lock(&self) -> Result<(), LockError> {
        refuse_change().map_err(LockError::Io)
    }

    fn create_directory(&self) -> io::Result<()> {
        refuse_change()
    }

    fn create(&self, _: &str) -> io::Result<fs::File> {
        refuse_change()
    }

    fn rename(&self, _: &str, _: &str) -> io::Result<()> {
        refuse_change()
    }

    fn remove(&self, _: &str) -> io::Result<()> {
        refuse_change()
    }

    fn sync_directory(&self) -> io::Result<()> {
        refuse_change()
    }
}

fn refuse_change<T>() -> io::Result<T> {
    Err(io::ErrorKind::ReadOnlyFilesystem.into())
}
