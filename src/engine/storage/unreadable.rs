//! Reads that meet a block which the disk cannot return (EIO).
//!
//! A file system with its own checksums reports a flipped bit in this way, so such a block is damage. But a loose cable
//! or a storage network that fails over gives the same error for intact data. Invariant:
//! * `passing-error-costs-no-file`: A block counts as damaged only after it has failed [`RETRIES`] more reads, and
//!   while the disk returns other blocks.
//!
//! A start and the tools wait for that within the read. A running node must not block, so it reads the block again in
//! later turns (`crate::scrub`). The exception is an acceptor that restarts (`Wal::reread`): without the block the node
//! must end, so it waits like a start.
//!
//! The reads span three seconds. The other blocks come from large files, because btrfs keeps small ones in its cached
//! metadata.
//!
//! An outage of a ZFS pool can still look like damage. ZFS has its own cache, which a node cannot empty, and stores no
//! blocks of zeros if it compresses. So other blocks may be readable while the disk is gone. Operators should keep the
//! default `failmode=wait`, with which reads wait for the pool instead of failing.
//!
//! Not here: the consequences of the damage (recovery.rs, `snapshots::repair`).

use super::error::{Damage, DamageKind, Failure, OpenError, is_unreadable};
use super::file_names::Place;
use super::files::{BLOCK_BYTES, File, Files};
use std::io;
use std::time::Duration;

/// How often a block is read again before it counts as damaged: three seconds with the pauses.
pub(crate) const RETRIES: u32 = 12;
/// The pause before each of these reads.
pub(crate) const RETRY_AFTER: Duration = Duration::from_millis(250);

/// What a read does about a block that fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Retry {
    /// Blocks the thread and tries again, [`RETRIES`] times.
    Wait,
    /// Reports the block at once. The caller must not take that for proof of damage.
    NoWait,
}

/// What another look at a reported block shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Probe {
    /// The error has passed.
    Readable,
    /// The block fails, and the disk returns others.
    Unreadable,
    /// The disk returns no block, which says nothing about this one.
    DiskDown,
    /// The file is missing, too short, or fails in another way.
    Broken,
}

/// Fills `buffer`, or reports the first unreadable block as damage of the file at `path`.
pub(crate) fn read<F: File>(
    file: &F,
    path: &str,
    buffer: &mut [u8],
    offset: u64,
    retry: Retry,
) -> Result<Result<(), Damage>, Failure> {
    let count = read_prefix(file, buffer, offset, retry).map_err(|source| Failure::new("read", path, source))?;
    Ok(if count == buffer.len() {
        Ok(())
    } else {
        Err(damage(path, offset + count as u64))
    })
}

/// Fills `buffer` up to the first unreadable block, and returns the number of bytes before it.
pub(super) fn read_prefix<F: File>(file: &F, buffer: &mut [u8], offset: u64, retry: Retry) -> io::Result<usize> {
    if try_read(file, buffer, offset)? {
        return Ok(buffer.len());
    }

    // Some block is unreadable. Read block by block to find it.
    let mut done = 0;
    let mut retries = 0;
    while done < buffer.len() {
        let at = offset + done as u64;
        let end = buffer.len().min(done + rest_of_block(at));
        if try_read(file, &mut buffer[done..end], at)? {
            done = end;
            retries = 0;
        } else if retry == Retry::Wait && retries < RETRIES {
            file.pause(RETRY_AFTER);
            retries += 1;
        } else {
            break;
        }
    }
    Ok(done)
}

/// Fills `buffer` with zeros in place of unreadable blocks, and returns their offsets. It waits only for the first.
pub(super) fn read_around<F: File>(file: &F, buffer: &mut [u8], offset: u64, retry: Retry) -> io::Result<Vec<u64>> {
    let mut skipped = Vec::new();
    let mut done = read_prefix(file, buffer, offset, retry)?;
    while done < buffer.len() {
        let at = offset + done as u64;
        let end = buffer.len().min(done + rest_of_block(at));
        buffer[done..end].fill(0);
        skipped.push(at - at % BLOCK_BYTES);
        done = end + read_prefix(file, &mut buffer[end..], offset + end as u64, Retry::NoWait)?;
    }
    Ok(skipped)
}

/// The report of the unreadable block that contains `offset`.
pub(crate) fn damage(path: &str, offset: u64) -> Damage {
    Damage {
        file: path.to_owned(),
        offset: offset - offset % BLOCK_BYTES,
        kind: DamageKind::Unreadable,
        what: "the disk cannot read this block (EIO)".into(),
    }
}

/// Reads a reported block again, and a block of each segment and snapshot for comparison.
pub(crate) fn probe<Fs: Files>(files: &Fs, damage: &Damage) -> Probe {
    let read = |name: &str, offset| {
        let file = files.open(name)?;
        file.forget_cached(0, 0);
        file.read_exact_at(&mut [0], offset)
    };
    let own = damage.file_name();
    // A small file proves nothing: btrfs stores it in its metadata, which stays cached.
    let returns_block = |name: &str| {
        let length = files.open(name).and_then(|file| file.length()).unwrap_or(0);
        let is_first_suspect = name == own && damage.offset < BLOCK_BYTES;
        length > BLOCK_BYTES && read(name, if is_first_suspect { length - 1 } else { 0 }).is_ok()
    };
    let is_disk_up = || {
        let names = files.list().unwrap_or_default();
        let has_data = |name: &&String| matches!(Place::of(name), Some(Place::Segment(_) | Place::Snapshot(_)));
        names.iter().filter(has_data).any(|name| returns_block(name))
    };

    // The block is read last: a disk that comes back between the two reads must not make it look damaged.
    let was_disk_up = is_disk_up();
    match read(own, damage.offset) {
        Ok(()) => Probe::Readable,
        Err(error) if !is_unreadable(&error) => Probe::Broken,
        Err(_) if was_disk_up && is_disk_up() => Probe::Unreadable,
        Err(_) => Probe::DiskDown,
    }
}

/// Checks, before a file is given up or reported, that its damage is not an outage of the whole disk.
pub(crate) fn confirm<Fs: Files>(files: &Fs, damage: &Damage) -> Result<(), Failure> {
    if damage.kind != DamageKind::Unreadable || probe(files, damage) == Probe::Unreadable {
        return Ok(());
    }
    Err(Failure::new("read", damage.file.clone(), rustix::io::Errno::IO.into()))
}

/// Turns damage that fails [`confirm`] into a failed read, which may pass.
pub(crate) fn confirm_error<Fs: Files>(files: &Fs, error: OpenError) -> OpenError {
    match &error {
        OpenError::Damage(damage) => confirm(files, damage).map_or_else(OpenError::from, |()| error),
        _ => error,
    }
}

/// The result of a read, after [`confirm_error`].
pub(crate) fn confirmed<T, Fs: Files>(files: &Fs, read: Result<T, OpenError>) -> Result<T, OpenError> {
    read.map_err(|error| confirm_error(files, error))
}

/// Whether the disk returned all of the bytes.
fn try_read<F: File>(file: &F, buffer: &mut [u8], offset: u64) -> io::Result<bool> {
    match file.read_exact_at(buffer, offset) {
        Ok(()) => Ok(true),
        Err(error) if is_unreadable(&error) => Ok(false),
        Err(error) => Err(error),
    }
}

fn rest_of_block(offset: u64) -> usize {
    (BLOCK_BYTES - offset % BLOCK_BYTES) as usize
}
