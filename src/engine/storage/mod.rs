//! The disk: a write-ahead log, snapshots and the identity of a data directory, over a small interface to files.
//!
//! A data directory contains `LOCK`, `IDENTITY`, `SYNCED`, the segments `wal-0000000001.log` … of the log, snapshots
//! `snap-….snap`, and unfinished files (`*.tmp`). `docs/internals/file-formats.md` describes every byte. Invariants:
//! * `synced-records-survive`: Every later [`Storage::recover`] reads back what [`Wal::sync`] confirmed, or refuses the
//!   start with the file, the offset and the next step. What was not confirmed is read back whole or not at all.
//! * `sync-before-name`: A segment, a snapshot or `IDENTITY` gets its final name only when all of it is synced.
//! * `one-process-per-directory`: An advisory lock on `LOCK` admits one process at a time.
//! * `failed-sync-is-final`: After a failed write or sync nothing more is written. Only a write that found no space is
//!   repeated.
//! * `format-follows-version`: A directory gets format 4 when version 2 of the protocol is in force, and not before. So
//!   an older build can open the directory until the upgrade is finished, and refuses it by name afterwards.
//!
//! A start calls [`Storage::open`], `Storage::newest_snapshot`, [`Storage::recover`], which passes every record to
//! the machine, and `Storage::check_reach`. Each turn then calls [`Wal::append`] and [`Wal::sync`], and at its end
//! `Wal::prepare_ahead` and `Wal::remove_next`.
//!
//! * [`files`]: the interface, and the real disk. [`sim`]: a simulated disk that loses, tears and fails.
//! * `file_names`, `format`: the names of the files, and the format versions. `directory`, `buffer`: small helpers.
//! * `unreadable`: tells a block that the disk has lost from a read error that passes.
//! * [`identity`]: the owner of a directory. `replacement`: how its file is replaced on a full disk.
//! * [`mod@unit`]: the records of one turn, as bytes. [`segment`]: the files of the log.
//! * `wal`: the log in use, and its truncation. `recovery`: reading the log back. `reader`, `index`: helpers of both.
//! * `synced_mark`: how far the log and those of the peers were synced. `presence`: the search for files that somebody has deleted.
//! * `unit_reader`: takes units apart, for `reader`, [`scrub`] and [`inspect`] alike.
//! * [`snapshot`]: the state in a file, and the snapshots of a directory at a start. [`scrub`]: the search for damage.
//! * [`backup`]: snapshots outside of a directory, and the start of a new cluster from one. [`restore`]: its directory.
//! * [`inspect`]: shows any of these files, damaged or not. `read_only`: the log of a directory that must not change.
//! * [`running`]: the chosen entries of a directory whose node keeps running.

pub mod backup;
mod buffer;
pub(crate) mod directory;
mod error;
mod file_names;
pub mod files;
mod format;
pub mod identity;
mod index;
pub mod inspect;
mod presence;
pub(crate) mod read_only;
mod reader;
mod recovery;
mod replacement;
pub mod restore;
pub mod running;
pub mod scrub;
pub mod segment;
pub mod sim;
pub mod snapshot;
pub mod state_codec;
mod synced_mark;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
pub mod unit;
mod unit_reader;
pub(crate) mod unreadable;
mod wal;

pub(crate) use error::unless_missing;
pub use error::{Damage, DamageKind, Failure, OpenError, StorageError};
pub use file_names::DAMAGED_SUFFIX;
pub use files::{Disk, File, Files};
pub use format::DISK_FORMAT;
pub(crate) use format::DISK_FORMAT_OF_VERSION_1;
use format::DISK_FORMAT_OF_VERSION_2;
pub use identity::Identity;
pub use snapshot::Restart;
pub(crate) use wal::AHEAD_SLICE_BYTES;
pub use wal::Wal;

use crate::log_marks::LogMarks;
use directory::{names, remove, rename, sync_directory, take_directory};
use fastrand::Rng;
use synced_mark::{SYNCED_NAME, SyncedMark};
use synod_paxos::{Incarnation, NodeId, Slot, Start};
use synod_proto::wire::Record;
use unreadable::Retry;

/// How to open a data directory.
#[derive(Clone, Debug)]
pub struct Options {
    /// This node.
    pub node: NodeId,
    /// The name of its cluster.
    pub cluster_name: String,
    /// Size of new segments. At most a quarter of `snapshot_bytes`, else a truncated log would keep far more than it
    /// needs.
    pub segment_bytes: u32,
    /// A snapshot is taken when the log has grown by this number of bytes since the last one.
    pub snapshot_bytes: u64,
    /// How fast the files are read again in search of damage.
    pub scrub: scrub::Pace,
    /// Seed of the tokens: random for a node, derived from the seed of the run in a simulation.
    pub seed: u64,
}

/// A data directory that this process has locked.
#[derive(Debug)]
pub struct Storage<Fs: Files> {
    files: Fs,
    wal: Wal<Fs>,
    /// The content of `IDENTITY`.
    identity: Identity,
    mark: SyncedMark<Fs::File>,
    /// Whether `IDENTITY.spare` was there at the last look.
    has_spare: bool,
    lock: Fs::Lock,
}

impl Options {
    /// The defaults; `seed` must be random, except in a simulation.
    pub fn new(node: NodeId, cluster_name: impl Into<String>, seed: u64) -> Options {
        Options {
            node,
            cluster_name: cluster_name.into(),
            segment_bytes: wal::SEGMENT_BYTES,
            snapshot_bytes: snapshot::SNAPSHOT_BYTES,
            scrub: scrub::Pace::default(),
            seed,
        }
    }
}

impl<Fs: Files> Storage<Fs> {
    /// Locks the directory, creates missing files, and records a new start durably. Before any other use,
    /// [`Storage::recover`] must read the log back.
    ///
    /// # Errors
    /// Any [`OpenError`]. A directory of another node, cluster or format is not changed.
    pub fn open(files: Fs, options: &Options) -> Result<(Storage<Fs>, Identity), OpenError> {
        let lock = take_directory(&files)?;
        let mut rng = Rng::with_seed(options.seed);

        let identity = Identity::read(&files)?;
        match &identity {
            Some(identity) => check_owner(&files, identity, options)?,
            None => restore::refuse_unfinished(&files)?,
        }
        remove_temporary_files(&files)?;

        let mut identity = match identity {
            Some(identity) => identity,
            None => found_directory(&files, options, &mut rng)?,
        };
        identity.format = identity.format.max(DISK_FORMAT_OF_VERSION_1);
        let wal = Wal::open(files.clone(), &identity, options.segment_bytes)?;
        let mark = SyncedMark::read(&files, identity.log_id)?;

        identity.begin_start(rng.u64(..));
        // The sync of the directory also covers names that an earlier process may have created without a sync.
        identity.replace(&files)?;
        let storage = Storage { files, wal, identity: identity.clone(), mark, has_spare: true, lock };
        Ok((storage, identity))
    }

    /// Reads the log back and passes every record to `give`, in order and in bounded memory. All of them are durable
    /// afterwards.
    ///
    /// # Errors
    /// [`OpenError::Damage`]. The records that were passed on must not be used then.
    pub fn recover(&mut self, give: impl FnMut(Record)) -> Result<(), OpenError> {
        self.recover_over(Slot::ZERO, give).map(|_| ())
    }

    /// Like [`Storage::recover`], with a snapshot up to slot `covered`. Damaged bodies of entries up to there are not
    /// needed: their damage is returned, and the promise that an accepted entry implies is passed on instead.
    pub(crate) fn recover_over(
        &mut self,
        covered: Slot,
        mut give: impl FnMut(Record),
    ) -> Result<Vec<Damage>, OpenError> {
        self.wal.recover(covered, self.mark.position(), &mut give)
    }

    /// How far the log is synced; `None` while it cannot be used.
    pub(crate) fn synced(&self) -> Option<unit::Position> {
        self.wal.extent().map(|extent| extent.synced)
    }

    /// The marks in `SYNCED`.
    pub(crate) fn log_marks(&self) -> &LogMarks {
        self.mark.marks()
    }

    /// Makes the next [`Storage::mark_synced`] store these marks.
    pub(crate) fn set_log_marks(&mut self, marks: &LogMarks) {
        self.mark.set_marks(marks);
    }

    /// `lost-end-is-damage`: notes in `SYNCED` how far the log is synced.
    pub(crate) fn mark_synced(&mut self) -> Result<(), StorageError> {
        let Some(synced) = self.synced() else { return Ok(()) };
        Ok(self.mark.advance(&self.files, synced)?)
    }

    /// Like [`Storage::mark_synced`], and durably.
    pub(crate) fn mark_end(&mut self) -> Result<(), StorageError> {
        self.mark_synced()?;
        Ok(self.mark.sync(&self.files)?)
    }

    /// `format-follows-version`: raises the directory to the format of this version of the protocol, unless it has that
    /// format. `IDENTITY` is replaced at once, and new segments follow. A crash leaves the old file or the new one, and the
    /// next start tries again. So does the next call if the disk has no space.
    ///
    /// # Errors
    /// [`StorageError::Failed`]: final.
    pub(crate) fn raise_format(&mut self, version: u16) -> Result<(), StorageError> {
        let format = match version {
            ..=1 => DISK_FORMAT_OF_VERSION_1,
            2 => DISK_FORMAT_OF_VERSION_2,
            3 => format::DISK_FORMAT_OF_VERSION_3,
            4 => format::DISK_FORMAT_OF_VERSION_4,
            5 => format::DISK_FORMAT_OF_VERSION_5,
            6 => format::DISK_FORMAT_OF_VERSION_6,
            7 => format::DISK_FORMAT_OF_VERSION_7,
            8 => format::DISK_FORMAT_OF_VERSION_8,
            9.. => DISK_FORMAT,
        };

        if self.identity.format >= format {
            return Ok(());
        }

        let raised = Identity { format, ..self.identity.clone() };
        match raised.replace(&self.files) {
            Ok(()) => {}
            Err(failure) if failure.may_pass() => return Ok(()),
            Err(failure) => return Err(failure.into()),
        }

        // At a first start this is only a debug message: every new cluster gets here just after its founding, and no
        // older build has ever used its directories.
        let is_first_start = self.identity.starts.len() == 1;
        log::log!(
            if is_first_start { log::Level::Debug } else { log::Level::Info },
            "{} has format {format}: builds without version {version} of the protocol cannot open it any more",
            self.files.directory()
        );

        self.wal.set_format(format);
        self.identity = raised;
        Ok(())
    }

    /// Gives the directory a new incarnation, whose token is that of the current start, and stores it durably. Returns
    /// the new identity.
    pub(crate) fn renew_incarnation(&mut self) -> Result<Identity, Failure> {
        self.identity.incarnation.token = self.identity.start().token;
        self.identity.replace(&self.files)?;
        Ok(self.identity.clone())
    }

    /// The space that segments and snapshots take, with the unfinished and the spare ones.
    pub(crate) fn allocated_bytes(&self) -> std::io::Result<u64> {
        let is_own = |name: &&String| {
            file_names::Place::of(name.trim_end_matches(file_names::TEMPORARY_SUFFIX))
                .is_some_and(|place| place != file_names::Place::Identity)
        };
        self.files.list()?.iter().filter(is_own).map(|name| self.files.allocated_bytes(name)).sum()
    }

    /// The files of the directory.
    pub fn files(&self) -> &Fs {
        &self.files
    }

    /// The write-ahead log.
    pub fn wal(&self) -> &Wal<Fs> {
        &self.wal
    }

    /// The write-ahead log, for appending, syncing and truncating.
    pub fn wal_mut(&mut self) -> &mut Wal<Fs> {
        &mut self.wal
    }
}

/// The marks that a start would find in a directory; `None` if its files cannot be read. For simulations.
pub fn stored_log_marks<Fs: Files>(files: &Fs) -> Option<LogMarks> {
    let identity = Identity::read_with(files, Retry::NoWait).ok()??;
    Some(SyncedMark::read(files, identity.log_id).ok()?.marks().clone())
}

/// Whether a node or a restore writes files with this name.
pub fn is_own_name(name: &str) -> bool {
    let suffixes = [file_names::TEMPORARY_SUFFIX, DAMAGED_SUFFIX];
    let base = suffixes.iter().find_map(|suffix| name.strip_suffix(suffix));
    let base = file_names::before_archiving(name).or(base).unwrap_or(name);
    [files::LOCK_NAME, SYNCED_NAME, restore::MARKER_NAME].contains(&name)
        || name == replacement::spare_name(identity::IDENTITY_NAME)
        || base == identity::IDENTITY_NAME
        || segment::segment_of(base).is_some()
        || snapshot::snapshot_of(base).is_some()
}

/// Sets an unreadable log aside and begins a new one that only records the loss of this node's durable state. Snapshots
/// stay, because chosen entries stay chosen even if a node forgets its votes. A copy of `IDENTITY` is set aside too, since
/// the old log can be read only with it.
///
/// A crash at any moment leaves a directory whose log is missing or belongs to another `IDENTITY`. The next start sets
/// it aside again. So the log that `IDENTITY` names always has the record of the loss.
///
/// # Errors
/// Any [`OpenError`]; [`OpenError::Missing`] if the owner of the directory is unknown.
pub(crate) fn set_log_aside<Fs: Files>(files: &Fs, options: &Options) -> Result<(), OpenError> {
    let _lock = take_directory(files)?;
    let Some(mut identity) = Identity::read(files)? else {
        let reason = "nobody can tell whose directory it is".into();
        let file = files.path(identity::IDENTITY_NAME);
        return Err(OpenError::Missing { file, reason });
    };
    check_owner(files, &identity, options)?;
    remove_temporary_files(files)?;

    let mut log = names(files)?;
    log.retain(|name| segment::segment_of(name).is_some());
    // Without a log, an earlier start may have crashed after it replaced the identity. Its copy is the right one.
    if !log.is_empty() {
        archive_earlier_log(files, identity.log_id)?;
        identity.write_as(files, &format!("{}{DAMAGED_SUFFIX}", identity::IDENTITY_NAME))?;
    }
    for name in log {
        rename(files, &name, &format!("{name}{DAMAGED_SUFFIX}"))?;
    }
    sync_directory(files)?;

    let mut rng = Rng::with_seed(options.seed);
    identity.log_id = rng.u64(..);
    identity.write_as(files, identity::IDENTITY_NAME)?;

    // A PEER record about this node itself marks the loss. No real start has the default counter, so it shows that the
    // node noticed the loss without a peer's report.
    let mark = Record::Peer { node: identity.node, incarnation: identity.incarnation, start: Start::default() };
    Wal::create(files, &identity, options.segment_bytes, &[mark])
}

/// Gives a permanent name to an older log that was set aside, before the log `log_id` is set aside too. The older log
/// may be the only copy of its data, if the node has not recovered since.
fn archive_earlier_log<Fs: Files>(files: &Fs, log_id: u64) -> Result<(), OpenError> {
    let aside = format!("{}{DAMAGED_SUFFIX}", identity::IDENTITY_NAME);
    match Identity::read_from(files, &aside, Retry::Wait) {
        // This is the copy for the same log: an earlier start crashed while it set that log aside.
        Ok(Some(found)) if found.log_id == log_id => return Ok(()),
        Err(OpenError::Failed(failure)) => return Err(failure.into()),
        _ => {}
    }

    let mut earlier = names(files)?;
    let is_of_log = |name: &str| name == identity::IDENTITY_NAME || segment::segment_of(name).is_some();
    earlier.retain(|name| name.strip_suffix(DAMAGED_SUFFIX).is_some_and(is_of_log));
    for name in &earlier {
        rename(files, name, &file_names::archived_name(name.trim_end_matches(DAMAGED_SUFFIX), log_id))?;
    }
    if !earlier.is_empty() {
        sync_directory(files)?;
    }
    Ok(())
}

fn check_owner<Fs: Files>(files: &Fs, identity: &Identity, options: &Options) -> Result<(), OpenError> {
    let directory = files.directory();
    if identity.cluster_name != options.cluster_name {
        let found = identity.cluster_name.clone();
        let expected = options.cluster_name.clone();
        return Err(OpenError::OtherCluster { directory, found, expected });
    }
    if identity.node != options.node {
        let found = identity.node;
        let expected = options.node;
        return Err(OpenError::OtherNode { directory, found, expected });
    }
    Ok(())
}

/// Removes unfinished files of an earlier process. None of them was in use.
fn remove_temporary_files<Fs: Files>(files: &Fs) -> Result<(), Failure> {
    let mut has_removed = false;
    for name in names(files)? {
        let Some(base) = name.strip_suffix(file_names::TEMPORARY_SUFFIX) else {
            continue;
        };
        let is_ours = base == identity::IDENTITY_NAME
            || segment::segment_of(base).is_some()
            || snapshot::snapshot_of(base).is_some();
        if is_ours {
            remove(files, &name)?;
            has_removed = true;
        }
    }

    if has_removed {
        sync_directory(files)?;
    }
    Ok(())
}

/// Creates the log of a new directory, and its identity in memory, which [`Storage::open`] writes with the first start.
/// The log comes first: then an identity without a log means that the log was lost, and [`Wal::open`] refuses it.
fn found_directory<Fs: Files>(files: &Fs, options: &Options, rng: &mut Rng) -> Result<Identity, OpenError> {
    let log: Vec<String> = names(files)?.into_iter().filter(|name| segment::segment_of(name).is_some()).collect();
    for name in log {
        if !is_unused(files, &name)? {
            let reason = format!("{name} exists and is in use");
            let file = files.path(identity::IDENTITY_NAME);
            return Err(OpenError::Missing { file, reason });
        }
        // An earlier process was interrupted before the identity was durable.
        remove(files, &name)?;
    }

    let identity = Identity {
        format: DISK_FORMAT_OF_VERSION_1,
        node: options.node,
        cluster_name: options.cluster_name.clone(),
        incarnation: Incarnation { generation: 1, token: rng.u64(..) },
        log_id: rng.u64(..),
        starts: Vec::new(),
    };
    Wal::create(files, &identity, options.segment_bytes, &[])?;
    Ok(identity)
}

/// Whether a segment contains only zeros after its header.
fn is_unused<Fs: Files>(files: &Fs, name: &str) -> Result<bool, OpenError> {
    let failed = |source| Failure::new("read", files.path(name), source);
    let file = files.open(name).map_err(failed)?;
    let length = file.length().map_err(failed)?;

    let mut slice = vec![0; reader::SLICE_BYTES];
    let mut at = u64::from(segment::UNITS_BEGIN);
    while at < length {
        let count = (length - at).min(slice.len() as u64) as usize;
        unreadable::read(&file, &files.path(name), &mut slice[..count], at, Retry::Wait)??;
        if slice[..count].iter().any(|&byte| byte != 0) {
            return Ok(false);
        }
        at += count as u64;
    }
    Ok(true)
}
