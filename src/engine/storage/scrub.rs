//! The scrub: reads synced data again, slowly, while the node runs. So it finds damage while other nodes can still
//! repair it.
//!
//! One pass reads the log (headers of segments, units and records, bodies, each with its checksum, and the chain of the
//! units), then the snapshots (each block, and the checksum of the file), then `IDENTITY`. A cached page proves nothing
//! about the disk, so the page cache first drops each file. Invariants:
//! * `scrub-finds-damage`: A pass reads and checks every byte that was synced before it began.
//! * `scrub-step-is-bounded`: One step reads about as many bytes as it may, and at most one block of a snapshot beyond
//!   that.
//! * `scrub-reads-only-synced`: A pass reads nothing that is not synced, and nothing that was removed since it began.
//! * `scrub-ignores-old-units`: Bytes after the last unit of a full segment are no damage: they are zeros, or units of
//!   an earlier use. The first unit of the next segment records where the log ended.
//!
//! Not here: when a step runs, and the reaction to damage (`snapshots::repair`).

pub use super::file_names::Place;

use super::directory;
use super::error::{Damage, DamageKind, Failure, StorageError};
use super::files::{File, Files};
use super::identity::{IDENTITY_NAME, Identity};
use super::segment::{beginning_of, check_header, segment_name};
use super::snapshot::{SnapshotReader, snapshot_name};
use super::unit::{Fault, Position, RECORD_PREFIX_BYTES, UNIT_HEADER_BYTES};
use super::unit_reader::{BadPart, LogBytes, UnitReader, header_at};
use super::unreadable::{self, Retry};
use super::wal::Extent;
use super::{OpenError, Storage};
use crc32fast::Hasher;
use std::convert::Infallible;
use std::io;
use std::time::Duration;
use synod_paxos::Slot;
use synod_proto::wire::record::{BodyRef, HEAD_BYTES_MAX};

/// Maximum number of bytes of the log that one step reads.
pub(crate) const SLICE_BYTES: usize = 128 << 10;

const _: () = assert!(
    SLICE_BYTES > UNIT_HEADER_BYTES + RECORD_PREFIX_BYTES + HEAD_BYTES_MAX,
    "every header fits a slice, so each slice gets further"
);

/// The speed of the scrub.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pace {
    /// Maximum number of bytes read per second; 0: the scrub is off.
    pub bytes_per_second: u64,
    /// The pause between two passes, and before the first.
    pub rest: Duration,
}

impl Default for Pace {
    fn default() -> Pace {
        Pace { bytes_per_second: 1 << 20, rest: Duration::from_secs(3_600) }
    }
}

/// Damage and the file that it is in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The file.
    pub place: Place,
    /// The file's path, the offset and a description.
    pub damage: Damage,
}

impl Finding {
    /// Damage that was not found by the scrub; `None` if the scrub does not read that file.
    pub fn of(damage: Damage) -> Option<Finding> {
        let place = Place::of(damage.file_name())?;
        Some(Finding { place, damage })
    }
}

/// The result of one step.
#[derive(Debug, Default)]
pub struct Step {
    /// Bytes read.
    pub bytes: u64,
    /// Damage, if any. The pass continues after it.
    pub found: Option<Finding>,
    /// Whether the pass is complete.
    pub is_done: bool,
}

/// One pass over a directory.
#[derive(Debug)]
pub struct Scrub<Fs: Files> {
    stage: Stage<Fs>,
    slice: Vec<u8>,
}

#[derive(Debug)]
enum Stage<Fs: Files> {
    Log(LogScrub<Fs>),
    /// The snapshot under way, and the last one that was begun. Snapshots are read in descending order.
    Snapshots(Option<(Slot, SnapshotReader<Fs::File>)>, Option<Slot>),
    Identity,
}

/// The progress in the log.
#[derive(Debug)]
struct LogScrub<Fs: Files> {
    at: Position,
    /// The segment of `at`, once its header was found good.
    file: Option<Fs::File>,
    /// The end of the previous unit, if no damage was found up to there. The next unit must state the same position.
    chain: Option<Position>,
    unit: Option<InUnit>,
}

#[derive(Debug)]
struct InUnit {
    records: UnitReader,
    body: Option<InBody>,
}

#[derive(Debug)]
struct InBody {
    record: Position,
    left: usize,
    stated: u32,
    crc: Hasher,
}

/// The part of the log that one step has read.
struct Slice<'a> {
    begin: Position,
    bytes: &'a [u8],
}

/// The result of checking the next bytes of the log.
enum Checked {
    /// This number of bytes is good.
    Bytes(usize),
    /// The slice ends before the next part does.
    More,
    /// The segment has no further unit.
    SegmentEnds,
    /// These bytes were the last of a record body whose checksum is wrong.
    BadBody(usize, Bad),
    /// The next part is damaged.
    Bad(Bad),
}

/// Damage in the log.
struct Bad {
    at: Position,
    kind: DamageKind,
    what: String,
}

impl LogBytes for Slice<'_> {
    type Error = Infallible;

    fn bytes_at(&mut self, at: Position, count: usize) -> Result<&[u8], Infallible> {
        let rest = &self.bytes[(at.offset - self.begin.offset) as usize..];
        Ok(&rest[..count.min(rest.len())])
    }
}

impl Bad {
    fn new(at: Position, kind: DamageKind, what: String) -> Bad {
        Bad { at, kind, what }
    }
}

impl<Fs: Files> Scrub<Fs> {
    /// A new pass.
    pub fn begin() -> Scrub<Fs> {
        Scrub { stage: Stage::Log(LogScrub::at(0)), slice: Vec::new() }
    }

    /// Goes back to the beginning of a file, whose rest was skipped for a read error that has passed.
    pub(crate) fn return_to(&mut self, place: Place) {
        self.stage = match place {
            Place::Segment(segment) => Stage::Log(LogScrub::at(segment)),
            Place::Snapshot(slot) => Stage::Snapshots(None, Some(slot.next())),
            Place::Identity => Stage::Identity,
        };
    }
}

impl<Fs: Files> Storage<Fs> {
    /// Reads the next slice of a pass, of about `bytes_max`. `snapshots` are the ones that the node keeps, the newest
    /// first.
    ///
    /// # Errors
    /// [`StorageError::Failed`]. A block that the disk cannot read is a finding, not an error. It is reported at once,
    /// so the error may still pass.
    pub fn scrub(&self, scrub: &mut Scrub<Fs>, snapshots: &[Slot], bytes_max: usize) -> Result<Step, StorageError> {
        match &mut scrub.stage {
            Stage::Log(walk) => {
                let Some(extent) = self.wal.extent() else { return Ok(Step::default()) };
                let most = SLICE_BYTES.min(self.wal.slice_bytes()).max(HEAD_BYTES_MAX * 2);
                super::buffer::resize(&mut scrub.slice, bytes_max.clamp(HEAD_BYTES_MAX * 2, most));

                let step = walk.step(&self.files, &extent, &mut scrub.slice)?;
                if step.is_done {
                    scrub.slice = Vec::new();
                    scrub.stage = Stage::Snapshots(None, None);
                }
                Ok(Step { is_done: false, ..step })
            }
            Stage::Snapshots(under_way, last) => {
                let step = scrub_snapshot(&self.files, under_way, last, snapshots)?;
                if step.is_done {
                    scrub.stage = Stage::Identity;
                }
                Ok(Step { is_done: false, ..step })
            }
            Stage::Identity => self.scrub_identity(),
        }
    }

    fn scrub_identity(&self) -> Result<Step, StorageError> {
        forget_cached(&self.files, IDENTITY_NAME);
        let damage =
            |what| Damage { file: self.files.path(IDENTITY_NAME), offset: 0, kind: DamageKind::Identity, what };
        let damage = match Identity::read_with(&self.files, Retry::NoWait) {
            Ok(Some(found)) if found == self.identity => None,
            Ok(Some(_)) => Some(damage("it is not what was written".into())),
            Ok(None) => Some(Damage::missing(self.files.path(IDENTITY_NAME))),
            Err(OpenError::Damage(damage)) => Some(damage),
            Err(OpenError::Failed(failure)) if !failure.is_unreadable() => return Err(failure.into()),
            Err(OpenError::Failed(_)) => Some(unreadable::damage(&self.files.path(IDENTITY_NAME), 0)),
            Err(other) => Some(damage(other.to_string())),
        };

        let place = Place::Identity;
        Ok(Step {
            bytes: self.identity.encode().len() as u64,
            found: damage.map(|damage| Finding { place, damage }),
            is_done: true,
        })
    }

    /// Writes `IDENTITY` again, from memory.
    ///
    /// # Errors
    /// [`StorageError::Failed`]: final.
    pub(crate) fn write_identity_again(&self) -> Result<(), StorageError> {
        Ok(self.identity.replace(&self.files)?)
    }
}

impl<Fs: Files> LogScrub<Fs> {
    /// At the beginning of a segment whose previous unit is unknown.
    fn at(segment: u32) -> LogScrub<Fs> {
        LogScrub { at: beginning_of(segment), file: None, chain: None, unit: None }
    }

    /// Reads and checks the next slice of the synced log.
    fn step(&mut self, files: &Fs, extent: &Extent<'_>, slice: &mut [u8]) -> Result<Step, StorageError> {
        let first = *extent.segments.keys().next().expect("a log has a segment");
        if self.at.segment < first {
            *self = LogScrub::at(first); // truncation removed the segment
        }
        let size = match extent.segments.get(&self.at.segment) {
            Some(&size) if self.at < extent.synced => size,
            _ => return Ok(Step { is_done: true, ..Step::default() }),
        };

        let is_last = self.at.segment == extent.synced.segment;
        let limit = if is_last { extent.synced.offset } else { size };
        let count = slice.len().min((limit - self.at.offset) as usize);
        let bad = match self.open_segment(files, extent.log_id)? {
            None => {
                let (readable, unreadable) = self.read(files, &mut slice[..count])?;
                let segment = self.at.segment;
                let bad = self.check_slice(&slice[..readable], limit, is_last, extent.log_id);
                // An unreadable block counts only if the check is still in this segment. Otherwise the segment's units
                // have ended before that block (`scrub-ignores-old-units`).
                if self.at.segment == segment { bad.or(unreadable) } else { bad }
            }
            bad => bad,
        };

        let mut step = bad.map(|bad| self.continue_after(bad, files)).unwrap_or_default();
        step.bytes = count as u64;
        Ok(step)
    }

    /// Opens the segment and checks its header, if that has not been done yet.
    fn open_segment(&mut self, files: &Fs, log_id: u64) -> Result<Option<Bad>, StorageError> {
        if self.file.is_some() {
            return Ok(None);
        }

        let name = segment_name(self.at.segment);
        forget_cached(files, &name);
        let opened = check_header(files, self.at.segment, log_id, Retry::NoWait)
            .and_then(|_| Ok(directory::open(files, &name)?));
        let (kind, what) = match opened {
            Ok(file) => {
                self.file = Some(file);
                return Ok(None);
            }
            Err(OpenError::Failed(failure)) if failure.is_missing() => {
                (DamageKind::Missing, Damage::missing(failure.file).what)
            }
            Err(OpenError::Failed(failure)) if !failure.is_unreadable() => return Err(failure.into()),
            Err(OpenError::Failed(failure)) => (DamageKind::Unreadable, failure.to_string()),
            Err(OpenError::Damage(damage)) => (damage.kind, damage.what),
            Err(other) => (DamageKind::SegmentHeader, other.to_string()),
        };

        let at = Position { offset: 0, ..self.at };
        Ok(Some(Bad::new(at, kind, what)))
    }

    /// Reads the slice at the current position. Returns the number of readable bytes, and what follows them if that is
    /// less than the slice.
    fn read(&self, files: &Fs, slice: &mut [u8]) -> Result<(usize, Option<Bad>), StorageError> {
        let file = self.file.as_ref().expect("entered");
        let path = files.path(&segment_name(self.at.segment));
        match unreadable::read(file, &path, slice, self.at.offset.into(), Retry::NoWait) {
            Ok(Ok(())) => Ok((slice.len(), None)),
            Ok(Err(Damage { offset, kind, what, .. })) => {
                let at = Position { offset: offset as u32, ..self.at };
                Ok((at.offset.saturating_sub(self.at.offset) as usize, Some(Bad::new(at, kind, what))))
            }
            Err(failure) if failure.source.kind() == io::ErrorKind::UnexpectedEof => {
                Ok((0, Some(Bad::new(self.at, DamageKind::Unreadable, failure.to_string()))))
            }
            Err(failure) => Err(failure.into()),
        }
    }

    /// Checks a slice up to its end, the end of the segment, or damage.
    fn check_slice(&mut self, bytes: &[u8], limit: u32, is_last: bool, log_id: u64) -> Option<Bad> {
        let begin = self.at;
        let slice = &mut Slice { begin, bytes };
        loop {
            let checked = self.check_next(slice, limit, is_last, log_id);
            if let Checked::Bytes(bytes) | Checked::BadBody(bytes, _) = &checked {
                self.at = self.at.plus(*bytes as u32);
            }
            match checked {
                Checked::Bytes(_) => {}
                Checked::More => return None,
                Checked::SegmentEnds => {
                    self.at = beginning_of(self.at.segment + 1);
                    self.file = None;
                    return None;
                }
                Checked::BadBody(_, bad) | Checked::Bad(bad) => return Some(bad),
            }
        }
    }

    /// Checks the next part of the log.
    fn check_next(&mut self, slice: &mut Slice<'_>, limit: u32, is_last: bool, log_id: u64) -> Checked {
        let Some(in_unit) = &mut self.unit else {
            return self.check_unit_header(slice, limit, is_last, log_id);
        };
        if in_unit.body.is_some() {
            let Ok(bytes) = slice.bytes_at(self.at, usize::MAX);
            return in_unit.check_body(bytes);
        }

        let Ok(next) = in_unit.records.next(slice);
        match next {
            Ok(Some(place)) => {
                in_unit.body = place.head.body.map(|body| InBody::new(place.at, body));
                Checked::Bytes(place.head_bytes)
            }
            Ok(None) => {
                self.leave_unit();
                Checked::Bytes(0)
            }
            Err(BadPart { fault: Fault::Cut, .. }) => Checked::More,
            Err(BadPart { at, kind, fault }) => {
                if kind == DamageKind::UnitHeader {
                    self.leave_unit(); // all its records are good, but their number is wrong
                }
                Checked::Bad(Bad::new(at, kind, fault.to_string()))
            }
        }
    }

    /// Leaves the unit. The next one must continue it.
    fn leave_unit(&mut self) {
        self.chain = self.unit.take().map(|in_unit| in_unit.records.header().end());
    }

    /// Checks the header of the unit at the current position, and that this unit continues the one before it.
    fn check_unit_header(&mut self, slice: &mut Slice<'_>, limit: u32, is_last: bool, log_id: u64) -> Checked {
        let bad = |at, what| Checked::Bad(Bad::new(at, DamageKind::UnitHeader, what));
        let left = limit - self.at.offset;
        if left < UNIT_HEADER_BYTES as u32 {
            return match (is_last, left) {
                (false, _) => Checked::SegmentEnds,
                (true, 0) => Checked::More, // the end of the synced log
                (true, _) => bad(self.at, "no unit begins here, and the log was synced further".into()),
            };
        }

        let Ok(header) = header_at(slice, self.at, limit, Some(log_id));
        let unit = match header {
            Ok(unit) => unit,
            Err(Fault::NoHeader) => return Checked::More,
            Err(Fault::TooLong(bytes)) => {
                return bad(self.at, format!("unit of {bytes} bytes, longer than what was synced"));
            }
            // `scrub-ignores-old-units`: the first unit of the next segment tells whether one is missing here.
            Err(_) if !is_last && self.at != beginning_of(self.at.segment) => return Checked::SegmentEnds,
            Err(fault) => return bad(self.at, fault.to_string()),
        };

        if let Some(chain) = self.chain.take().filter(|chain| *chain != unit.synced) {
            let name = segment_name(unit.at.segment);
            let Position { offset, .. } = unit.at;
            let synced = unit.synced;
            let what = format!(
                "the next unit, in {name} offset {offset}, says that the log was synced up to {synced} before it"
            );
            return bad(chain, what); // the next slice reads the unit itself
        }

        let records = UnitReader::new(unit);
        self.unit = Some(InUnit { records, body: None });
        Checked::Bytes(UNIT_HEADER_BYTES)
    }

    /// Continues after damage, as near to it as possible.
    fn continue_after(&mut self, bad: Bad, files: &Fs) -> Step {
        match (bad.kind, &self.unit) {
            // A bad body does not hide where the next record begins, so the check just goes on.
            (DamageKind::RecordBody, _) => {}
            (DamageKind::RecordHead, Some(in_unit)) => {
                self.at = in_unit.records.header().end();
                self.leave_unit();
            }
            // A unit is missing, or the unit that just ended had fewer records than stated.
            (DamageKind::UnitHeader, None) if bad.at != self.at => {}
            _ => *self = LogScrub::at(self.at.segment + 1),
        }

        let damage = Damage {
            file: files.path(&segment_name(bad.at.segment)),
            offset: bad.at.offset.into(),
            kind: bad.kind,
            what: bad.what,
        };
        let place = Place::Segment(bad.at.segment);
        Step { found: Some(Finding { place, damage }), ..Step::default() }
    }
}

impl InBody {
    fn new(record: Position, body: BodyRef) -> InBody {
        InBody { record, left: body.length, stated: body.crc, crc: Hasher::new() }
    }
}

impl InUnit {
    /// Adds `bytes` to the checksum of the current record's body, and compares it once the body is complete.
    fn check_body(&mut self, bytes: &[u8]) -> Checked {
        let Some(mut body) = self.body.take() else {
            return Checked::Bytes(0);
        };

        let count = body.left.min(bytes.len());
        body.crc.update(&bytes[..count]);
        body.left -= count;
        if body.left > 0 {
            self.body = Some(body);
            return if count == 0 { Checked::More } else { Checked::Bytes(count) };
        }

        let computed = body.crc.finalize();
        let stated = body.stated;
        if computed == stated {
            return Checked::Bytes(count);
        }
        let what = format!("body with crc {computed:08x}, expected {stated:08x}");
        Checked::BadBody(count, Bad::new(body.record, DamageKind::RecordBody, what))
    }
}

/// Makes later reads of a file come from the disk. A file that cannot be opened is reported when it is read.
fn forget_cached<Fs: Files>(files: &Fs, name: &str) {
    if let Ok(file) = files.open(name) {
        file.forget_cached(0, 0);
    }
}

/// Reads the next block of the next snapshot.
fn scrub_snapshot<Fs: Files>(
    files: &Fs,
    under_way: &mut Option<(Slot, SnapshotReader<Fs::File>)>,
    last: &mut Option<Slot>,
    snapshots: &[Slot],
) -> Result<Step, StorageError> {
    if let Some((slot, mut reader)) = under_way.take()
        && snapshots.contains(&slot)
    {
        let begin = reader.at();
        let has_more = reader.next_block().map(|block| block.is_some());
        let bytes = reader.at() - begin;
        return match has_more {
            Ok(has_more) => {
                *under_way = has_more.then_some((slot, reader));
                Ok(Step { bytes, ..Step::default() })
            }
            Err(error) => found_in_snapshot(files, slot, begin, error),
        };
    }

    let next = snapshots.iter().find(|slot| last.is_none_or(|last| **slot < last));
    let Some(&slot) = next else {
        return Ok(Step { is_done: true, ..Step::default() });
    };
    *last = Some(slot);

    let name = snapshot_name(slot);
    forget_cached(files, &name);
    match SnapshotReader::open_with(files, &name, Retry::NoWait) {
        Ok(reader) if reader.header().summary.slot == slot => {
            let bytes = reader.at();
            *under_way = Some((slot, reader));
            Ok(Step { bytes, ..Step::default() })
        }
        Ok(reader) => {
            let what = format!("it is the snapshot of slot {}", reader.header().summary.slot);
            found_in_snapshot(files, slot, 0, reader.damage(0, what))
        }
        Err(error) => found_in_snapshot(files, slot, 0, error),
    }
}

/// Turns an error from reading a snapshot into a finding. An I/O failure that is no damage of the file stays an error.
fn found_in_snapshot<Fs: Files>(files: &Fs, slot: Slot, offset: u64, error: OpenError) -> Result<Step, StorageError> {
    let is_cut = |failure: &Failure| failure.source.kind() == io::ErrorKind::UnexpectedEof;
    let damage = match error {
        OpenError::Damage(damage) => damage,
        OpenError::Failed(failure) if failure.is_missing() => Damage::missing(failure.file),
        OpenError::Failed(failure) if !failure.is_unreadable() && !is_cut(&failure) => {
            return Err(failure.into());
        }
        other => Damage {
            file: files.path(&snapshot_name(slot)),
            offset,
            kind: DamageKind::Unreadable,
            what: other.to_string(),
        },
    };

    let place = Place::Snapshot(slot);
    Ok(Step { found: Some(Finding { place, damage }), ..Step::default() })
}
