//! Snapshot files that are no longer needed: one is kept to be written over, the others are removed.
//!
//! A file system with a journal records each block that a file gets or returns, so a file that is written over costs
//! less than a new one. Removal goes in steps, because returning much space at once blocks the process for long.

use crate::storage::snapshot::{temporary_name, withdraw};
use crate::storage::{Failure, File, Files, directory};
use std::collections::VecDeque;
use synod_paxos::Slot;

/// The retired files of one directory.
#[derive(Debug)]
pub(super) struct RetiredFiles<F> {
    queue: VecDeque<RetiredFile<F>>,
    /// The next snapshot is written over this file.
    spare: Option<RetiredFile<F>>,
    /// Whether the disk has space for a spare file.
    has_room: bool,
}

#[derive(Debug)]
struct RetiredFile<F> {
    slot: Slot,
    is_damaged: bool,
    /// The file and its length, once it has its temporary name.
    withdrawn: Option<(F, u64)>,
}

impl<F: File> RetiredFiles<F> {
    /// The snapshots of these slots.
    pub(super) fn new(slots: impl IntoIterator<Item = Slot>) -> RetiredFiles<F> {
        RetiredFiles {
            queue: slots.into_iter().map(|slot| RetiredFile::new(slot, false)).collect(),
            spare: None,
            has_room: true,
        }
    }

    /// Retires a snapshot. A damaged file is never written over.
    pub(super) fn retire(&mut self, slot: Slot, is_damaged: bool) {
        self.queue.push_back(RetiredFile::new(slot, is_damaged));
    }

    /// Removes an unfinished file, which has its temporary name. If that fails, the next start removes it.
    pub(super) fn retire_unfinished<Fs: Files<File = F>>(&mut self, slot: Slot, files: &Fs) {
        let mut file = RetiredFile::new(slot, false);
        match file.open(files) {
            Ok(()) => self.queue.push_back(file),
            Err(failure) => log::debug!("it stays until the next start: {failure}"),
        }
    }

    /// The temporary name of this slot is used again: its file must not be cut any more.
    pub(super) fn release_name(&mut self, slot: Slot) {
        self.queue.retain(|file| file.slot != slot);
    }

    /// Sets whether the disk has space for a spare file. If not, the spare file is removed.
    pub(super) fn set_room(&mut self, has_room: bool) {
        self.has_room = has_room;
        if !has_room {
            self.remove_spare();
        }
    }

    /// Whether the disk has space for a spare file.
    pub(super) fn has_room(&self) -> bool {
        self.has_room
    }

    /// Bytes of the spare file.
    pub(super) fn spare_bytes(&self) -> u64 {
        self.spare.as_ref().map_or(0, RetiredFile::bytes)
    }

    /// Takes the spare file, to write over it: its slot and its length.
    pub(super) fn take_spare(&mut self) -> Option<(Slot, u64)> {
        self.spare.take().map(|spare| (spare.slot, spare.bytes()))
    }

    /// Begins to remove the spare file. False if there is none.
    pub(super) fn remove_spare(&mut self) -> bool {
        let spare = self.spare.take();
        let is_there = spare.is_some();
        self.queue.extend(spare);
        is_there
    }

    /// Whether no file waits to be removed.
    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Does the next step of removing the first file: gives it a temporary name, truncates it, or removes it. After a
    /// failure, the file is forgotten.
    pub(super) fn step<Fs: Files<File = F>>(&mut self, files: &Fs, cut_bytes: u64) -> Result<(), Failure> {
        let Some(mut file) = self.queue.pop_front() else {
            return Ok(());
        };

        if file.withdrawn.is_none() {
            withdraw(files, file.slot)?;
            file.open(files)?;
            // Keep one file as the spare, because writing the next snapshot over it costs less than a new file.
            if self.has_room && self.spare.is_none() && !file.is_damaged {
                self.spare = Some(file);
                return Ok(());
            }
        } else if file.cut(files, cut_bytes)? {
            return Ok(());
        }
        self.queue.push_front(file);
        Ok(())
    }
}

impl<F: File> RetiredFile<F> {
    fn new(slot: Slot, is_damaged: bool) -> RetiredFile<F> {
        RetiredFile { slot, is_damaged, withdrawn: None }
    }

    /// Its length, once it is withdrawn.
    fn bytes(&self) -> u64 {
        self.withdrawn.as_ref().map_or(0, |(_, length)| *length)
    }

    fn open<Fs: Files<File = F>>(&mut self, files: &Fs) -> Result<(), Failure> {
        let name = temporary_name(self.slot);
        let file = directory::open(files, &name)?;
        let length = file.length().map_err(|source| Failure::new("ask", files.path(&name), source))?;
        self.withdrawn = Some((file, length));
        Ok(())
    }

    /// Cuts the file shorter, or removes it when it is short. True once it is removed.
    fn cut<Fs: Files<File = F>>(&mut self, files: &Fs, cut_bytes: u64) -> Result<bool, Failure> {
        let name = temporary_name(self.slot);
        if let Some((file, length)) = &mut self.withdrawn
            && *length > cut_bytes
        {
            *length -= cut_bytes;
            match file.truncate(*length).map_err(|source| Failure::new("cut", files.path(&name), source)) {
                Ok(()) => return Ok(false),
                Err(failure) if failure.is_no_space() => {} // a copy-on-write disk can still remove the whole file
                Err(failure) => return Err(failure),
            }
        }

        directory::remove(files, &name)?;
        Ok(true)
    }
}
