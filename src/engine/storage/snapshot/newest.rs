//! The snapshots of a directory at a start: loads the newest undamaged one, and sets damaged ones aside.
//!
//! A node keeps two snapshots, and the log back to the older one. So a start can use the older one if the newer one is
//! damaged. How far back the log reaches is known only after it was read ([`Storage::check_reach`]).

use super::super::directory;
use super::super::error::{Damage, DamageKind, Failure, OpenError, StorageError};
use super::super::files::{File, Files};
use super::super::{DAMAGED_SUFFIX, Storage, unreadable};
use super::{Header, Loading, list, snapshot_name, snapshot_of};
use crate::kv::State;
use crate::start_memory::{MemoryShortage, Meter};
use synod_paxos::Slot;

/// The snapshot that a node starts from.
#[derive(Debug, Default)]
pub struct Restart {
    /// The header of the newest undamaged snapshot.
    pub header: Option<Header>,
    /// The state in it, unless that does not fit into memory.
    pub state: Option<Result<State, MemoryShortage>>,
    /// Newer snapshots, which are damaged, the newest first.
    pub damaged: Vec<(Slot, Damage)>,
}

impl Restart {
    /// The last slot of the snapshot. The log must continue after it.
    pub fn slot(&self) -> Slot {
        self.header.as_ref().map_or(Slot::ZERO, |header| header.summary.slot)
    }
}

impl<Fs: Files> Storage<Fs> {
    /// Loads the newest undamaged snapshot into a copy of `empty` ([`Loading::begin`]).
    pub(crate) fn newest_snapshot(&self, empty: &State, meter: &mut Meter<'_>) -> Result<Restart, OpenError> {
        let mut restart = Restart::default();
        for slot in list(&self.files)? {
            let name = snapshot_name(slot);
            let loaded =
                Loading::begin(&self.files, &name, empty.clone()).and_then(|loading| loading.finish_within(meter));
            match loaded {
                Ok((header, _)) if header.summary.slot != slot => {
                    let what = format!("it is the snapshot of slot {}", header.summary.slot);
                    let file = self.files.path(&name);
                    let kind = DamageKind::SnapshotHeader;
                    restart.damaged.push((slot, Damage { file, offset: 0, kind, what }));
                }
                Ok((header, state)) => {
                    restart.header = Some(header);
                    restart.state = Some(state);
                    return Ok(restart);
                }
                Err(OpenError::Damage(damage)) => {
                    unreadable::confirm(&self.files, &damage)?;
                    log::warn!("{damage}; looking for an older snapshot");
                    restart.damaged.push((slot, damage));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(restart)
    }

    /// Checks, after the log was read back, that it continues where the snapshot ends. Then sets damaged snapshots
    /// aside.
    ///
    /// # Errors
    /// [`OpenError::NoSnapshot`]: entries after the snapshot are missing. The directory is not changed.
    pub(crate) fn check_reach(&self, restart: &Restart) -> Result<(), OpenError> {
        let needs = self.wal.needs();
        let newest = restart.slot();
        if newest < needs {
            return Err(OpenError::NoSnapshot {
                directory: self.files.directory(),
                needs,
                newest: restart.header.as_ref().map(|_| newest),
                damaged: restart.damaged.iter().map(|(_, damage)| damage.clone()).collect(),
            });
        }

        for (slot, _) in &restart.damaged {
            self.set_aside(*slot)?;
        }
        Ok(())
    }

    /// Renames a damaged snapshot. It replaces damaged ones of lower slots, so that they do not pile up. A newer
    /// one stays, since it may be the last copy of its entries.
    fn set_aside(&self, slot: Slot) -> Result<(), Failure> {
        let name = snapshot_name(slot);
        let aside = format!("{name}{DAMAGED_SUFFIX}");
        let failed = |source| Failure::new("rename", self.files.path(&name), source);

        for old in self.files.list().map_err(failed)? {
            let old_slot = old.strip_suffix(DAMAGED_SUFFIX).and_then(snapshot_of);
            if old_slot.is_some_and(|old_slot| old_slot < slot) {
                directory::remove(&self.files, &old)?;
            }
        }

        self.files.rename(&name, &aside).map_err(failed)?;
        directory::sync_directory(&self.files)?;
        log::warn!("{} was damaged, and was renamed to {aside}", self.files.path(&name));
        Ok(())
    }

    /// The slots of all snapshots in the directory, the newest first.
    pub fn snapshots(&self) -> Result<Vec<Slot>, StorageError> {
        Ok(list(&self.files)?)
    }

    /// The size of a snapshot's file in bytes.
    pub fn snapshot_bytes(&self, slot: Slot) -> Result<u64, StorageError> {
        let name = snapshot_name(slot);
        let length = self.files.open(&name).and_then(|file| file.length());
        Ok(length.map_err(|source| Failure::new("ask", self.files.path(&name), source))?)
    }
}
