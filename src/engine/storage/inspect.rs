//! Reads the files of a data directory part by part, damaged or not, in bounded memory and without changing them.
//!
//! A start stops at the first damage. This reader reports the damage and continues where the next part is well defined.
//! Both agree on what damage is: a torn tail is none (`super::recovery`), since the next start removes it. An
//! unreadable block is read as zeros, and reported at the end of its file, even if it is unused.
//!
//! [`log`]: segments in order. `snapshot`: snapshots. Not here: text and JSON (`cli::inspect`).

pub mod log;
mod snapshot;
#[cfg(test)]
mod tests;

use super::directory;
use super::error::{DamageKind, Failure};
use super::files::{BLOCK_BYTES, File, Files};
use super::identity::{FILE_BYTES_MAX, IDENTITY_MAGIC, IDENTITY_NAME, Identity, IdentityFault};
use super::segment::{SEGMENT_MAGIC, SegmentHeader, segment_of};
use super::snapshot::{Header, SNAPSHOT_MAGIC, snapshot_of};
use super::unit::{UNIT_MAGIC, UnitHeader};
use super::unreadable::{self, Retry};
use crate::kv::item::Item;
use std::collections::BTreeSet;
use std::io;
use synod_proto::wire::Record;

/// Bytes that are read at once, unless one part is longer.
const SLICE_BYTES: usize = 1 << 20;

/// The kind of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// `IDENTITY`.
    Identity,
    /// A segment of the log.
    Segment,
    /// A snapshot.
    Snapshot,
    /// Units without a segment around them.
    Units,
}

/// One part of a file.
#[derive(Clone, Debug, PartialEq)]
pub enum Part {
    /// A whole identity.
    Identity(Box<Identity>),
    /// The header of a segment.
    Segment(SegmentHeader),
    /// The header of a unit. Its records follow.
    Unit(UnitHeader),
    /// A record.
    Record(Record),
    /// Bytes from here to the end of the segment that belong to no unit: zeros, or units of an earlier use.
    Unused(u64),
    /// The header of a snapshot and its format.
    Snapshot(Box<Header>, u32),
    /// The head of a block. Its items follow.
    Block {
        /// Number of the block, from 1.
        number: u32,
        /// Number of items.
        items: u32,
        /// Bytes of the items.
        bytes: u32,
    },
    /// An item of a block.
    Item(Item),
    /// The trailer of a snapshot.
    Trailer {
        /// Number of blocks.
        blocks: u32,
        /// Number of items.
        items: u64,
        /// Digest of the content.
        content: u64,
    },
    /// Bytes at the end of the log that were never synced, with the reason. The next start removes them.
    TornTail(String),
    /// Damage, with a description.
    Damage(DamageKind, String),
}

/// Why reading ended early.
#[derive(Debug)]
pub enum Ended {
    /// The file cannot be read.
    Failed(Failure),
    /// The receiver of the parts failed.
    Unwanted(io::Error),
}

/// Receives the path, the offset and the content of each part.
pub type Give<'a> = &'a mut dyn FnMut(&str, u64, Part) -> io::Result<()>;

/// One file, read in slices.
pub(super) struct Window<'a, F> {
    file: &'a F,
    path: &'a str,
    length: u64,
    at: u64,
    slice: Vec<u8>,
    /// Offsets of the blocks that the disk did not return.
    unreadable: BTreeSet<u64>,
}

impl Kind {
    /// The name of the kind in reports of damage.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Identity => "identity",
            Kind::Segment | Kind::Units => "log",
            Kind::Snapshot => "snapshot",
        }
    }

    /// The kind of a file by its first bytes or, if these are damaged, by its name. `None`: the file has no format of
    /// Synod.
    pub fn of<F: File>(file: &F, path: &str) -> Result<Option<Kind>, Failure> {
        let failed = |source| Failure::new("read", path, source);
        let mut first = vec![0; file.length().map_err(failed)?.min(IDENTITY_MAGIC.len() as u64) as usize];
        unreadable::read_around(file, &mut first, 0, Retry::Wait).map_err(failed)?;
        let magics: [(&[u8], Kind); 4] = [
            (IDENTITY_MAGIC, Kind::Identity),
            (SEGMENT_MAGIC, Kind::Segment),
            (SNAPSHOT_MAGIC, Kind::Snapshot),
            (&UNIT_MAGIC.to_be_bytes(), Kind::Units),
        ];
        let by_magic = magics.into_iter().find(|(magic, _)| first.starts_with(magic));
        Ok(by_magic.map(|(_, kind)| kind).or_else(|| Kind::of_name(path)))
    }

    fn of_name(path: &str) -> Option<Kind> {
        let name = path.rsplit('/').next().unwrap_or(path);
        if name == IDENTITY_NAME {
            Some(Kind::Identity)
        } else if segment_of(name).is_some() {
            Some(Kind::Segment)
        } else {
            snapshot_of(name).map(|_| Kind::Snapshot)
        }
    }
}

/// Reads an identity.
pub fn identity<F: File>(file: &F, path: &str, give: Give<'_>) -> Result<(), Ended> {
    let mut window = Window::new(file, path)?;
    let length = window.length().min(FILE_BYTES_MAX + 1);
    let part = match Identity::parse(window.read(0, length as usize)?) {
        Ok(identity) => Part::Identity(Box::new(identity)),
        Err(IdentityFault::Newer(found)) => Part::Damage(DamageKind::Identity, newer(found, super::DISK_FORMAT)),
        Err(IdentityFault::Bad(what)) => Part::Damage(DamageKind::Identity, what),
    };
    give(path, 0, part)?;
    window.report_unreadable(give)
}

/// Reads a whole snapshot.
pub fn snapshot<F: File>(file: &F, path: &str, give: Give<'_>) -> Result<(), Ended> {
    snapshot::Walk::new(file, path)?.run(give)
}

/// Passes the parts that `read` finds in a file to `take`. A disk outage is returned as a failure, and not reported as
/// damage.
pub(crate) fn walk<Fs: Files>(
    files: &Fs,
    name: &str,
    take: &mut dyn FnMut(Part),
    read: impl FnOnce(&Fs::File, Give<'_>) -> Result<(), Ended>,
) -> Result<(), Failure> {
    let file = directory::open(files, name)?;

    let mut first_unreadable = None;
    let walked = read(&file, &mut |_, offset, part| {
        if matches!(part, Part::Damage(DamageKind::Unreadable, _)) {
            first_unreadable.get_or_insert(offset);
        }
        take(part);
        Ok(())
    });

    if let Err(Ended::Failed(failure)) = walked {
        return Err(failure);
    }

    match first_unreadable {
        Some(offset) => unreadable::confirm(files, &unreadable::damage(&files.path(name), offset)),
        None => Ok(()),
    }
}

fn newer(found: u32, supported: u32) -> String {
    format!("disk format {found}, newer than {supported}, the newest that this build reads")
}

impl<'a, F: File> Window<'a, F> {
    pub(super) fn new(file: &'a F, path: &'a str) -> Result<Window<'a, F>, Failure> {
        let length = file.length().map_err(|source| Failure::new("read", path, source))?;
        Ok(Window { file, path, length, at: 0, slice: Vec::new(), unreadable: BTreeSet::new() })
    }

    /// Bytes of the file.
    pub(super) fn length(&self) -> u64 {
        self.length
    }

    /// `count` bytes at `at`, or fewer at the end of the file.
    pub(super) fn read(&mut self, at: u64, count: usize) -> Result<&[u8], Failure> {
        let count = count.min(self.length.saturating_sub(at) as usize);
        let begin = at.wrapping_sub(self.at) as usize;
        if at >= self.at && begin + count <= self.slice.len() {
            return Ok(&self.slice[begin..begin + count]);
        }

        let left = self.length.saturating_sub(at) as usize;
        super::buffer::resize(&mut self.slice, count.max(SLICE_BYTES).min(left));
        let range = at - at % BLOCK_BYTES..at + self.slice.len() as u64;
        let is_known = self.unreadable.range(range).next().is_some();
        let retry = if is_known { Retry::NoWait } else { Retry::Wait };
        let skipped = unreadable::read_around(self.file, &mut self.slice, at, retry);
        self.unreadable.extend(skipped.map_err(|source| Failure::new("read", self.path, source))?);
        self.at = at;
        Ok(&self.slice[..count])
    }

    /// Whether a block could not be read.
    pub(super) fn has_unreadable(&self) -> bool {
        !self.unreadable.is_empty()
    }

    /// Reports the blocks that could not be read.
    pub(super) fn report_unreadable(&self, give: Give<'_>) -> Result<(), Ended> {
        for &offset in &self.unreadable {
            let damage = unreadable::damage(self.path, offset);
            give(self.path, offset, Part::Damage(damage.kind, damage.what))?;
        }
        Ok(())
    }

    /// The first place from `from` on where `magic` is found and `holds` accepts the `bytes` that begin there.
    pub(super) fn find(
        &mut self,
        from: u64,
        magic: [u8; 4],
        bytes: usize,
        holds: impl Fn(u64, &[u8]) -> bool,
    ) -> Result<Option<u64>, Failure> {
        let mut at = from;
        while at < self.length {
            // Slices overlap by less than a magic, so that none is missed between two.
            let slice = self.read(at, SLICE_BYTES)?;
            let step = slice.len().saturating_sub(magic.len() - 1).max(1);
            let starts = slice.windows(magic.len()).enumerate();
            let starts = starts.filter(|(_, window)| *window == magic);
            let places: Vec<u64> = starts.map(|(index, _)| at + index as u64).collect();
            for place in places {
                if holds(place, self.read(place, bytes)?) {
                    return Ok(Some(place));
                }
            }
            at += step as u64;
        }
        Ok(None)
    }
}

impl From<Failure> for Ended {
    fn from(failure: Failure) -> Ended {
        Ended::Failed(failure)
    }
}

impl From<io::Error> for Ended {
    fn from(error: io::Error) -> Ended {
        Ended::Unwanted(error)
    }
}
