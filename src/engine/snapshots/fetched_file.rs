//! The file of a snapshot that is being fetched. It is written piece by piece, then synced and loaded. It is *proven*
//! once its contents are verified to be the state that was offered.

use super::info::Offer;
use crate::kv::State;
use crate::kv::snapshot::Checker;
use crate::limits::SNAPSHOT_LOAD_BLOCKS;
use crate::machine::Machine;
use crate::storage::snapshot::{BLOCK_BYTES_MAX, Header, Loading, SnapshotReader, temporary_name};
use crate::storage::unreadable::Retry;
use crate::storage::{Failure, File, Files, OpenError};
use crate::thresholds::Thresholds;
use std::io::IoSlice;

/// A file under its temporary name.
#[derive(Debug)]
pub(super) struct FetchedFile<F> {
    offer: Offer,
    file: F,
    unsynced_bytes: u64,
    stage: Stage<F>,
    /// False once the measured memory has run short while the snapshot's state was loaded beside the old state.
    may_load: bool,
}

#[derive(Debug)]
enum Stage<F> {
    Receiving,
    /// All pieces are here.
    Syncing,
    Loading(Box<Loading<F>>),
    /// Its items are read without being kept.
    Checking(Box<(SnapshotReader<F>, Checker)>),
    Proven(Proven),
}

/// A file that holds the offered state.
#[derive(Debug)]
pub(super) enum Proven {
    Loaded(Box<State>),
    /// There was no memory for the state.
    Checked,
}

/// Why a file cannot be used.
#[derive(Debug)]
pub(super) enum Defect {
    /// This node's own disk failed.
    Failed(Failure),
    /// The bytes from `first` to `last` are damaged.
    Damaged { first: u64, last: u64, reason: String },
    /// It is not what was offered.
    Wrong(String),
}

impl<F: File> FetchedFile<F> {
    pub(super) fn new(offer: Offer, file: F) -> FetchedFile<F> {
        FetchedFile { offer, file, unsynced_bytes: 0, stage: Stage::Receiving, may_load: true }
    }

    /// Whether pieces are missing.
    pub(super) fn is_receiving(&self) -> bool {
        matches!(self.stage, Stage::Receiving)
    }

    /// All pieces are here: [`FetchedFile::step`] loads them.
    pub(super) fn complete(&mut self) {
        self.stage = Stage::Syncing;
    }

    /// Frees what is loaded. The file is then checked from its beginning.
    pub(super) fn stop_loading(&mut self) {
        self.may_load = false;
        if let Stage::Loading(_) = self.stage {
            self.stage = Stage::Syncing;
        }
    }

    /// Writes a piece.
    pub(super) fn write<Fs: Files<File = F>>(&mut self, offset: u64, bytes: &[u8], files: &Fs) -> Result<(), Failure> {
        let written = self.file.write_all_at(&mut [IoSlice::new(bytes)], offset);
        self.file.begin_write_out(offset, bytes.len() as u64);
        self.unsynced_bytes += bytes.len() as u64;
        written.map_err(|source| Failure::new("write to", self.path(files), source))
    }

    /// Does the next bounded part of syncing and loading. Returns the result once the file is proven. After an
    /// error, the file receives pieces again.
    pub(super) fn step<Fs: Files<File = F>>(
        &mut self,
        files: &Fs,
        thresholds: &Thresholds,
        machine: &Machine,
    ) -> Result<Option<Proven>, Defect> {
        self.sync(files, thresholds.snapshot_sync_bytes)?;

        match std::mem::replace(&mut self.stage, Stage::Receiving) {
            Stage::Receiving => {}
            Stage::Syncing => {
                let reader = SnapshotReader::open_with(files, &temporary_name(self.offer.slot), Retry::NoWait)?;
                let summary = reader.header().summary;
                let fits = machine.state().fits_beside(&summary, self.offer.bytes, thresholds.unpaced_bytes);
                self.stage = if self.may_load && fits {
                    Stage::Loading(Box::new(Loading::of(reader, machine.empty_state())))
                } else {
                    // The state would not fit into memory beside the old one, so the file is only verified.
                    Stage::Checking(Box::new((reader, Checker::new(summary))))
                };
            }
            Stage::Loading(loading) => self.stage = self.load(loading, machine)?,
            Stage::Checking(checking) => self.stage = self.check_block(checking, machine)?,
            Stage::Proven(proven) => return Ok(Some(proven)),
        }
        Ok(None)
    }

    /// Syncs the file whenever `sync_bytes` of it are not synced, and when all pieces are here.
    fn sync<Fs: Files<File = F>>(&mut self, files: &Fs, sync_bytes: u64) -> Result<(), Defect> {
        let is_complete = matches!(self.stage, Stage::Syncing) && self.unsynced_bytes > 0;
        if self.unsynced_bytes >= sync_bytes || is_complete {
            let synced = self.file.sync();
            synced.map_err(|source| Defect::Failed(Failure::new("sync", self.path(files), source)))?;
            self.unsynced_bytes = 0;
        }
        Ok(())
    }

    fn load(&self, mut loading: Box<Loading<F>>, machine: &Machine) -> Result<Stage<F>, Defect> {
        for _ in 0..SNAPSHOT_LOAD_BLOCKS {
            if let Some(state) = loading.step()? {
                self.check_header(loading.reader().header(), machine.identity().cluster_id())?;
                return Ok(Stage::Proven(Proven::Loaded(Box::new(state))));
            }
        }
        Ok(Stage::Loading(loading))
    }

    fn check_block(
        &self,
        mut checking: Box<(SnapshotReader<F>, Checker)>,
        machine: &Machine,
    ) -> Result<Stage<F>, Defect> {
        let (reader, checker) = &mut *checking;
        let begin = reader.at();
        let Some(block) = reader.next_block()? else {
            checker.finish().map_err(|error| reader.damage(begin, error.to_string()))?;
            self.check_header(reader.header(), machine.identity().cluster_id())?;
            return Ok(Stage::Proven(Proven::Checked));
        };

        let checked = block.for_each(|item| checker.add(item).map_err(|error| error.to_string()));
        checked.map_err(|what| reader.damage(begin, what))?;
        Ok(Stage::Checking(checking))
    }

    /// Whether the header, which the items have matched, is that of the offered state and of this node's cluster. An id of
    /// 0 is unknown.
    fn check_header(&self, header: &Header, own_id: u64) -> Result<(), Defect> {
        let cluster_id = header.cluster_id;
        if header.summary.content != self.offer.content {
            Err(Defect::Wrong("it is not the state that was offered".into()))
        } else if cluster_id != own_id && cluster_id != 0 && own_id != 0 {
            let reason = format!("it belongs to cluster {cluster_id:016x}, not to {own_id:016x}");
            Err(Defect::Wrong(reason))
        } else {
            Ok(())
        }
    }

    fn path<Fs: Files>(&self, files: &Fs) -> String {
        files.path(&temporary_name(self.offer.slot))
    }
}

impl From<OpenError> for Defect {
    fn from(error: OpenError) -> Defect {
        match error {
            OpenError::Failed(failure) => Defect::Failed(failure),
            OpenError::Damage(damage) => Defect::Damaged {
                first: damage.offset,
                last: damage.offset + BLOCK_BYTES_MAX as u64,
                reason: damage.to_string(),
            },
            other => Defect::Wrong(other.to_string()),
        }
    }
}
