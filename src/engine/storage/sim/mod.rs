//! A simulated disk in memory. It is deterministic, loses and tears unsynced data in crashes, and fails on demand.
//!
//! One [`SimDisk`] is one directory on one disk. Clones share it, so a test keeps one clone while the node uses
//! another. It models:
//! * Writes go to a page cache. When the power fails ([`SimDisk::crash`]), any subset of the unsynced sectors survives,
//!   and each unsynced name survives or not. When the process dies ([`SimDisk::kill`]), the cache survives.
//! * A failed sync marks the sectors that it did not write as clean. They can still be read, but no later sync writes
//!   them.
//! * Sectors of `SECTOR_BYTES` are written whole or not at all. A write never harms its neighbours.
//! * An unreadable block ([`SimDisk::make_unreadable`]) fails every read that touches it, and every write of a part of
//!   it. A write of the whole block replaces it.
//! * With [`SimDisk::set_copy_on_write`], overwriting needs free space until the next sync.
//! * Faults on demand: [`SimDisk::fail`], [`SimDisk::cut_power_after`], [`SimDisk::set_capacity`],
//!   [`SimDisk::flip_bit`], [`SimDisk::wipe`]. Each fault that occurs is counted, since a test whose fault never occurs
//!   tests nothing.
//!
//! Not here: time. The caller owns the clock, and so the delay of a slow sync.

mod inode;
#[cfg(test)]
mod tests;

#[cfg(test)]
pub(crate) use inode::SECTOR_BYTES;

use super::file_names::{DAMAGED_SUFFIX, Place, TEMPORARY_SUFFIX};
use super::files::{File, Files, LockError};
use fastrand::Rng;
use inode::Inode;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::rc::Rc;
use std::time::Duration;

/// A kind of operation, for faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Op {
    /// Reading from a file.
    Read,
    /// Writing to a file.
    Write,
    /// Shortening or extending a file.
    Truncate,
    /// Syncing a file.
    Sync,
    /// Creating a file.
    Create,
    /// Renaming a file.
    Rename,
    /// Removing a file.
    Remove,
    /// Syncing the directory.
    SyncDirectory,
}

/// How an operation fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// An I/O error. A write may be done in part. A sync writes some sectors and marks all as clean.
    Io,
    /// No space on the device.
    NoSpace,
    /// EINTR: the operation did nothing and should be repeated.
    Interrupted,
    /// A short read or write, without an error.
    Short,
}

/// A simulated directory. Clones share it.
#[derive(Clone, Debug)]
pub struct SimDisk {
    inner: Rc<RefCell<Inner>>,
}

/// An open file of a [`SimDisk`]. Operations fail after the death of the process that opened it.
#[derive(Debug)]
pub struct SimFile {
    inner: Rc<RefCell<Inner>>,
    inode: usize,
    life: u64,
}

/// The lock on a [`SimDisk`]. Ends when it is dropped, and when its process dies.
#[derive(Debug)]
pub struct SimLock {
    inner: Rc<RefCell<Inner>>,
    life: u64,
}

#[derive(Clone, Debug)]
struct Inner {
    rng: Rng,
    name: String,
    inodes: Vec<Inode>,
    /// Names as processes see them.
    names: BTreeMap<String, usize>,
    /// Names on disk.
    names_durable: BTreeMap<String, usize>,
    /// Changes of names since the last sync of the directory, in order.
    renames: Vec<NameChange>,
    /// See [`SimDisk::take_early_name`].
    early_name: Option<String>,
    capacity: u64,
    copies_on_write: bool,
    /// Number of further reads that fail, in any file.
    failing_reads: u64,
    /// Reads that succeed before those.
    reads_before_outage: u64,
    /// The sum of all pauses between reads.
    paused: Duration,
    locked: bool,
    /// Counts processes. Handles and locks of a dead process are invalid.
    life: u64,
    faults: Vec<(Op, u64, Fault)>,
    fired: BTreeMap<(Op, Fault), u64>,
    /// Number of changing operations so far.
    changes: u64,
    /// Rises with every call of a process.
    calls: Cell<u64>,
    /// Number of the operation at which the power fails.
    cut_at: Option<u64>,
}

#[derive(Clone, Debug)]
struct NameChange {
    removed: Option<String>,
    added: Option<(String, usize)>,
}

impl SimDisk {
    /// An empty disk of unlimited size. `seed` determines what survives crashes.
    pub fn new(seed: u64) -> SimDisk {
        let inner = Inner {
            rng: Rng::with_seed(seed),
            name: "sim".into(),
            inodes: Vec::new(),
            names: BTreeMap::new(),
            names_durable: BTreeMap::new(),
            renames: Vec::new(),
            early_name: None,
            capacity: u64::MAX,
            copies_on_write: false,
            failing_reads: 0,
            reads_before_outage: 0,
            paused: Duration::ZERO,
            locked: false,
            life: 0,
            faults: Vec::new(),
            fired: BTreeMap::new(),
            changes: 0,
            calls: Cell::new(0),
            cut_at: None,
        };
        SimDisk { inner: Rc::new(RefCell::new(inner)) }
    }

    /// The same disk with a name for logs.
    pub fn named(self, name: &str) -> SimDisk {
        self.inner.borrow_mut().name = name.into();
        self
    }

    /// An independent copy of the disk as it is now, without users and planned faults.
    pub fn fork(&self) -> SimDisk {
        let inner = self.inner.borrow().clone();
        let copy = SimDisk { inner: Rc::new(RefCell::new(inner)) };
        copy.kill();
        copy
    }

    /// The process dies and the page cache survives. Planned faults are dropped.
    pub fn kill(&self) {
        let mut inner = self.inner.borrow_mut();
        inner.life += 1;
        inner.locked = false;
        inner.cut_at = None;
        inner.faults.clear();
    }

    /// The power fails, and comes back. Any part of the unsynced data may survive.
    pub fn crash(&self) {
        self.kill();
        let mut inner = self.inner.borrow_mut();
        let Inner { rng, inodes, renames, .. } = &mut *inner;
        for inode in inodes.iter_mut() {
            inode.crash(rng);
        }

        let kept = rng.usize(0..=renames.len());
        let in_order = rng.bool(); // a journal keeps names in order, other file systems do not
        let changes: Vec<NameChange> = renames
            .drain(..)
            .enumerate()
            .filter_map(|(index, change)| (if in_order { index < kept } else { rng.bool() }).then_some(change))
            .collect();
        for change in changes {
            change.apply(&mut inner.names_durable);
        }

        inner.names = inner.names_durable.clone();
        inner.drop_unnamed();
    }

    /// The whole directory is lost.
    pub fn wipe(&self) {
        self.kill();
        let mut inner = self.inner.borrow_mut();
        inner.names.clear();
        inner.names_durable.clear();
        inner.renames.clear();
        inner.drop_unnamed();
    }

    /// Somebody else deletes a file, for good. A process that has it open loses its content at the next sync of the
    /// directory.
    pub fn delete(&self, name: &str) {
        let mut inner = self.inner.borrow_mut();
        inner.names.remove(name);
        inner.names_durable = inner.names.clone();
        inner.renames.clear();
    }

    /// Drops the planned faults.
    pub fn spare(&self) {
        let mut inner = self.inner.borrow_mut();
        inner.cut_at = None;
        inner.faults.clear();
    }

    /// Makes the `nth` operation of a kind from now on (1: the next) fail.
    pub fn fail(&self, op: Op, nth: u64, fault: Fault) {
        assert!(nth >= 1, "the next operation is number 1");
        self.inner.borrow_mut().faults.push((op, nth, fault));
    }

    /// Cuts the power during the `nth` changing operation from now on (1: the next). This one and all later ones fail
    /// until [`SimDisk::crash`] decides what survives.
    pub fn cut_power_after(&self, nth: u64) {
        let mut inner = self.inner.borrow_mut();
        inner.cut_at = Some(inner.changes + nth);
    }

    /// Whether the power is off.
    pub fn is_cut(&self) -> bool {
        let inner = self.inner.borrow();
        inner.cut_at.is_some_and(|at| inner.changes >= at)
    }

    /// Number of changing operations so far: writes, truncations, syncs, and changes of names.
    pub fn changes(&self) -> u64 {
        self.inner.borrow().changes
    }

    /// A number that rises with every call that would wait for a real disk, reads included.
    pub fn calls(&self) -> u64 {
        self.inner.borrow().calls.get()
    }

    /// How often each fault fired.
    pub fn fired(&self) -> BTreeMap<(Op, Fault), u64> {
        self.inner.borrow().fired.clone()
    }

    /// Whether no crash can take back anything of the files with this suffix.
    pub fn is_synced(&self, suffix: &str) -> bool {
        let inner = self.inner.borrow();
        let mut named = inner.names.iter().filter(|(name, _)| name.ends_with(suffix));
        named.all(|(name, inode)| inner.names_durable.get(name) == Some(inode) && inner.inodes[*inode].is_synced())
    }

    /// Takes the last final name that a file got before all of it was synced, which `sync-before-name` forbids.
    pub fn take_early_name(&self) -> Option<String> {
        self.inner.borrow_mut().early_name.take()
    }

    /// Bytes in all files.
    pub fn used_bytes(&self) -> u64 {
        self.inner.borrow().used_bytes()
    }

    /// The size of the disk in bytes.
    pub fn capacity(&self) -> u64 {
        self.inner.borrow().capacity
    }

    /// Sets the size of the disk in bytes.
    pub fn set_capacity(&self, bytes: u64) {
        self.inner.borrow_mut().capacity = bytes;
    }

    /// Sets whether overwriting needs free space, as on btrfs.
    pub fn set_copy_on_write(&self, copies: bool) {
        self.inner.borrow_mut().copies_on_write = copies;
    }

    /// Makes the next `reads` reads of the block that contains `offset` fail, across crashes. `u64::MAX`: all of them.
    ///
    /// # Panics
    /// If there is no such file.
    pub fn make_unreadable(&self, name: &str, offset: u64, reads: u64) {
        assert!(reads >= 1, "an unreadable block fails at least once");
        let mut inner = self.inner.borrow_mut();
        let inode = *inner.names.get(name).expect("make_unreadable names an existing file");
        inner.inodes[inode].make_unreadable(offset, reads);
    }

    /// Whether the file exists, and the block that contains `offset` is unreadable.
    pub fn is_unreadable(&self, name: &str, offset: u64) -> bool {
        let inner = self.inner.borrow();
        let inode = inner.names.get(name);
        inode.is_some_and(|inode| inner.inodes[*inode].is_unreadable(offset))
    }

    /// Makes the next `reads` reads of all files fail, across crashes: an outage that harms no data.
    pub fn fail_all_reads(&self, reads: u64) {
        self.fail_reads_after(0, reads);
    }

    /// Like [`SimDisk::fail_all_reads`], after `good` more reads.
    pub(crate) fn fail_reads_after(&self, good: u64, reads: u64) {
        let mut inner = self.inner.borrow_mut();
        inner.reads_before_outage = good;
        inner.failing_reads = reads;
    }

    /// How long a real disk would have blocked the thread between repeated reads.
    pub fn paused(&self) -> Duration {
        self.inner.borrow().paused
    }

    /// Flips one bit on disk and in the cache. Returns false if the file is missing or too short.
    pub fn flip_bit(&self, name: &str, offset: u64, bit: u8) -> bool {
        let Some(byte) = self.byte(name, offset) else {
            return false;
        };
        self.overwrite(name, offset, &[byte ^ (1 << bit)]);
        true
    }

    /// Overwrites bytes of an existing file, on disk and in the cache, as damage or a person would.
    ///
    /// # Panics
    /// If there is no such file.
    pub fn overwrite(&self, name: &str, offset: u64, bytes: &[u8]) {
        let mut inner = self.inner.borrow_mut();
        let inode = *inner.names.get(name).expect("overwrite names an existing file");
        let inode = &mut inner.inodes[inode];
        inode.write(bytes, offset as usize);
        inode.flush();
    }

    /// The content of a file as a process reads it.
    pub fn contents(&self, name: &str) -> Option<Vec<u8>> {
        let inner = self.inner.borrow();
        let inode = &inner.inodes[*inner.names.get(name)?];
        let mut bytes = vec![0; inode.length()];
        inode.read(&mut bytes, 0);
        Some(bytes)
    }

    /// One byte of a file; `None`: the file is not there or ends before.
    pub fn byte(&self, name: &str, offset: u64) -> Option<u8> {
        let inner = self.inner.borrow();
        inner.inodes[*inner.names.get(name)?].byte(offset as usize)
    }

    fn file(&self, inode: usize) -> SimFile {
        SimFile { inner: Rc::clone(&self.inner), inode, life: self.inner.borrow().life }
    }
}

impl Files for SimDisk {
    type File = SimFile;
    type Lock = SimLock;

    fn create_directory(&self) -> io::Result<()> {
        Ok(())
    }

    fn lock(&self) -> Result<SimLock, LockError> {
        let mut inner = self.inner.borrow_mut();
        if inner.locked {
            return Err(LockError::Held(None));
        }
        inner.locked = true;
        Ok(SimLock { life: inner.life, inner: Rc::clone(&self.inner) })
    }

    fn open(&self, name: &str) -> io::Result<SimFile> {
        let inode = {
            let inner = self.inner.borrow();
            inner.check_power()?;
            *inner.names.get(name).ok_or(io::ErrorKind::NotFound)?
        };
        Ok(self.file(inode))
    }

    fn create(&self, name: &str) -> io::Result<SimFile> {
        let inode = {
            let mut inner = self.inner.borrow_mut();
            inner.begin(Op::Create)?;
            // A segment, a snapshot or `IDENTITY` must be written under a temporary name, and get its final name only
            // once it is synced (`sync-before-name`). Creating one under its final name breaks that rule, so the name
            // is recorded for `take_early_name`.
            if Place::of(name).is_some() {
                inner.early_name = Some(name.into());
            }
            match inner.names.get(name).copied() {
                Some(inode) => {
                    inner.inodes[inode].truncate(0);
                    inode
                }
                None => {
                    inner.inodes.push(Inode::default());
                    let inode = inner.inodes.len() - 1;
                    inner.change_name(None, Some((name.into(), inode)));
                    inode
                }
            }
        };

        self.inner.borrow().check_power()?;
        Ok(self.file(inode))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut inner = self.inner.borrow_mut();
        inner.begin(Op::Rename)?;
        let inode = *inner.names.get(from).ok_or(io::ErrorKind::NotFound)?;
        let is_final = !to.ends_with(TEMPORARY_SUFFIX) && !to.ends_with(DAMAGED_SUFFIX);
        if is_final && !inner.inodes[inode].is_synced() {
            inner.early_name = Some(to.into());
        }
        inner.change_name(Some(from.into()), Some((to.into(), inode)));
        inner.check_power()
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let mut inner = self.inner.borrow_mut();
        inner.begin(Op::Remove)?;
        inner.names.get(name).ok_or(io::ErrorKind::NotFound)?;
        inner.change_name(Some(name.into()), None);
        inner.check_power()
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let inner = self.inner.borrow();
        inner.check_power()?;
        Ok(inner.names.keys().cloned().collect())
    }

    fn sync_directory(&self) -> io::Result<()> {
        let mut inner = self.inner.borrow_mut();
        inner.begin(Op::SyncDirectory)?;
        inner.check_power()?;
        inner.names_durable = inner.names.clone();
        inner.renames.clear();
        inner.drop_unnamed();
        Ok(())
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let inner = self.inner.borrow();
        inner.check_power()?;
        Ok(inner.free_bytes())
    }

    fn directory(&self) -> String {
        self.inner.borrow().name.clone()
    }

    fn is_named(&self, name: &str, file: &SimFile) -> bool {
        self.inner.borrow().names.get(name) == Some(&file.inode)
    }
}

impl SimFile {
    fn check_life(&self) -> io::Result<()> {
        let inner = self.inner.borrow();
        if inner.life != self.life {
            return Err(io::Error::other("simulated: the process that opened this file is dead"));
        }
        inner.check_power()
    }
}

impl File for SimFile {
    /// Writes as much as the planned fault and the free space allow. A write that fails may still leave a prefix.
    fn write_at(&mut self, buffers: &[IoSlice<'_>], offset: u64) -> io::Result<usize> {
        self.check_life()?;
        let mut inner = self.inner.borrow_mut();
        let bytes = buffers.iter().map(|buffer| &buffer[..]).collect::<Vec<&[u8]>>().concat();

        let fault = inner.begin(Op::Write);
        if fault.is_ok() && inner.inodes[self.inode].fails_write(offset..offset + bytes.len() as u64) {
            return Err(inner.fire(Op::Write));
        }

        let mut count = bytes.len();
        if fault.is_err() || matches!(fault, Ok(Some(Fault::Short))) {
            count = inner.rng.usize(0..=count.saturating_sub(1));
        }
        if matches!(&fault, Err(error) if error.kind() == io::ErrorKind::Interrupted) {
            count = 0;
        }

        let end = (offset as usize) + count;
        let inode = &inner.inodes[self.inode];
        let copied = if inner.copies_on_write {
            inode.bytes_to_copy(offset as usize..end)
        } else {
            0
        };
        let missing = match (end.saturating_sub(inode.length()) + copied) as u64 {
            0 => 0, // most writes: the log is preallocated
            needed => needed.saturating_sub(inner.free_bytes()),
        };
        count = count.saturating_sub(missing as usize);
        inner.inodes[self.inode].write(&bytes[..count], offset as usize);

        fault?;
        inner.check_power()?;
        if count == 0 && missing > 0 {
            return Err(io::ErrorKind::StorageFull.into());
        }
        // A write of zero bytes would be an endless loop for the caller, so a short one writes something.
        if count == 0 && !bytes.is_empty() {
            inner.inodes[self.inode].write(&bytes[..1], offset as usize);
            count = 1;
        }
        Ok(count)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.check_life()?;
        let mut inner = self.inner.borrow_mut();
        let short = inner.begin(Op::Read)? == Some(Fault::Short);
        let left = inner.inodes[self.inode].length().saturating_sub(offset as usize);
        let count = buffer.len().min(if short { left.min(1) } else { left });

        let is_down = inner.reads_before_outage == 0 && inner.failing_reads > 0;
        inner.reads_before_outage = inner.reads_before_outage.saturating_sub(1);
        inner.failing_reads -= u64::from(is_down);
        if is_down || inner.inodes[self.inode].fails_read(offset..offset + count as u64) {
            return Err(inner.fire(Op::Read));
        }

        inner.inodes[self.inode].read(&mut buffer[..count], offset as usize);
        Ok(count)
    }

    fn truncate(&mut self, length: u64) -> io::Result<()> {
        self.check_life()?;
        let mut inner = self.inner.borrow_mut();
        inner.begin(Op::Truncate)?;
        inner.inodes[self.inode].truncate(length as usize);
        inner.check_power()
    }

    fn sync(&mut self) -> io::Result<()> {
        self.check_life()?;
        let mut inner = self.inner.borrow_mut();
        let begun = inner.begin(Op::Sync);
        let Inner { rng, inodes, .. } = &mut *inner;
        if let Err(error) = begun {
            inodes[self.inode].fail_sync(rng);
            return Err(error);
        }
        inner.check_power()?;
        inner.inodes[self.inode].flush();
        Ok(())
    }

    fn length(&self) -> io::Result<u64> {
        self.check_life()?;
        Ok(self.inner.borrow().inodes[self.inode].length() as u64)
    }

    fn begin_write_out(&self, _offset: u64, _length: u64) {}

    fn forget_cached(&self, _: u64, _: u64) {
        // There is nothing to drop: simulated damage changes both the cache and the disk (`SimDisk::overwrite`).
    }

    fn pause(&self, duration: Duration) {
        self.inner.borrow_mut().paused += duration;
    }
}

impl Drop for SimLock {
    fn drop(&mut self) {
        let mut inner = self.inner.borrow_mut();
        if inner.life == self.life {
            inner.locked = false;
        }
    }
}

impl Inner {
    /// Counts an operation and returns its planned fault: an error, or a short read or write. If the power is to fail
    /// during this operation, it still begins, and fails at its own later call of `check_power`.
    fn begin(&mut self, op: Op) -> io::Result<Option<Fault>> {
        self.check_power()?;
        if op != Op::Read {
            self.changes += 1;
        }

        let mut due = None;
        self.faults.retain_mut(|(kind, nth, fault)| {
            if *kind != op {
                return true;
            }
            *nth -= 1;
            if *nth == 0 {
                due = Some(*fault);
            }
            *nth > 0
        });

        let Some(fault) = due else { return Ok(None) };
        *self.fired.entry((op, fault)).or_default() += 1;
        match fault {
            Fault::Io => Err(io::Error::from_raw_os_error(rustix::io::Errno::IO.raw_os_error())),
            Fault::NoSpace => Err(io::ErrorKind::StorageFull.into()),
            Fault::Interrupted => Err(io::ErrorKind::Interrupted.into()),
            Fault::Short => Ok(Some(Fault::Short)),
        }
    }

    /// Counts and returns an I/O error that no planned fault has caused.
    fn fire(&mut self, op: Op) -> io::Error {
        *self.fired.entry((op, Fault::Io)).or_default() += 1;
        rustix::io::Errno::IO.into()
    }

    fn check_power(&self) -> io::Result<()> {
        self.calls.set(self.calls.get() + 1);
        match self.cut_at {
            Some(at) if self.changes >= at => Err(io::Error::other("simulated: the power is off")),
            _ => Ok(()),
        }
    }

    fn change_name(&mut self, removed: Option<String>, added: Option<(String, usize)>) {
        let change = NameChange { removed, added };
        change.apply(&mut self.names);
        self.renames.push(change);
    }

    /// Frees the sectors of files without a name. Unlike a real disk, it does so even while they are open.
    fn drop_unnamed(&mut self) {
        let mut is_named = vec![false; self.inodes.len()];
        for inode in self.names.values().chain(self.names_durable.values()) {
            is_named[*inode] = true;
        }
        for (inode, is_named) in self.inodes.iter_mut().zip(is_named) {
            if !is_named {
                *inode = Inode::default();
            }
        }
    }

    fn used_bytes(&self) -> u64 {
        self.inodes.iter().map(|inode| inode.length() as u64).sum()
    }

    fn free_bytes(&self) -> u64 {
        let copies: usize = if self.copies_on_write {
            self.inodes.iter().map(Inode::unsynced_bytes).sum()
        } else {
            0
        };
        self.capacity.saturating_sub(self.used_bytes() + copies as u64)
    }
}

impl NameChange {
    fn apply(&self, names: &mut BTreeMap<String, usize>) {
        if let Some(name) = &self.removed {
            names.remove(name);
        }
        if let Some((name, inode)) = &self.added {
            names.insert(name.clone(), *inode);
        }
    }
}
