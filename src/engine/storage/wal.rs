//! The write-ahead log: appends units to segment files, and syncs each unit before it writes the next. A *unit* is a
//! group of records that are written and synced together.
//!
//! The event loop calls `Wal::append_unit` with the records that wait, takes the segment out for its sync
//! (`Wal::begin_sync`, `Wal::end_sync`), and calls `Wal::prepare_ahead` between two syncs. Invariants:
//! * `only-last-unit-unproven`: When a unit is written, everything before it is synced. So only the last unit can be
//!   torn. Overlapping syncs could end out of order, and damage in several units would then look like a tear.
//! * `failed-sync-is-final`: After a failed write or sync, this process writes and syncs nothing more. The exception is
//!   a write that found no space: the same unit is written to the same place again (`refused-write-repeats`).
//! * `log-space-is-allocated`: The rest of the segment, and the segment ahead, are allocated on disk before a unit is
//!   written there. They contain no unit that names its own position: only zeros, or old units of other segments.
//! * `refused-write-repeats`: After a write that found no space, the next unit begins with the same records at the same
//!   place. So a crash leaves either a torn tail or a whole unit of these records, never a mixture.
//!
//! One segment is created ahead. If the disk has no space for it, [`Wal::room_for`] returns false once only
//! [`RESERVE_BYTES`] are left. The caller then drops ACCEPTs *before* it passes them to the machine, and refuses to
//! propose. Promises and used ballots are appended without this check and use the reserve, which is enough for a few
//! hundred units.
//!
//! * `ahead`: creates the next segment. `read`: reads the log back. `truncate`: removes its beginning.
//!
//! A failed sync is final because the kernel may have marked unwritten data as clean. For the same reason, a start
//! writes a whole last unit again and does not merely sync it: the sync may have failed in an earlier process
//! (`what_is_read_back_after_a_failed_sync_is_on_disk_before_it_is_acted_on`).
//!
//! Not here: the layout of a unit (unit.rs), and the start (recovery.rs).

mod ahead;
mod read;
mod truncate;

use super::directory;
use super::error::{Failure, OpenError, StorageError, unless_missing};
use super::files::{File, Files, ZEROS};
use super::identity::Identity;
use super::index::{Place, SlotIndex};
use super::reader::{LogReader, Segments, slice_bytes};
use super::segment::{self, NewSegment, SegmentHeader, beginning_of, segment_name};
use super::unit::{Position, UNIT_HEADER_BYTES, UnitBuffer};
use super::unreadable::Retry;
use ahead::Ahead;
use read::Reread;
pub(super) use read::Scan;
use std::io::IoSlice;
use synod_paxos::Slot;
use synod_proto::wire::Record;
use truncate::{Spares, Truncation};

/// Default size of a segment.
pub(super) const SEGMENT_BYTES: u32 = 16 << 20;
/// Smallest segment size that an operator may set. Any legal entry fits into it.
pub(super) const SEGMENT_BYTES_MIN: u32 = 4 << 20;
/// Largest size of the first segment, so that a new node need not write a large one before it starts.
pub(crate) const FIRST_SEGMENT_BYTES: u32 = 4 << 20;
/// Space that is kept for promises and used ballots when the disk is full.
pub(super) const RESERVE_BYTES: usize = 64 << 10;
/// Maximum number of bytes of the segment ahead that one turn writes.
pub(crate) const AHEAD_SLICE_BYTES: u32 = 512 << 10;
/// The unit of reads and writes of the system.
const PAGE_BYTES: u32 = 4096;

const _: () = assert!(
    SEGMENT_BYTES_MIN as usize - segment::UNITS_BEGIN as usize
        >= synod_proto::wire::body::BODY_BYTES_MAX
            + synod_proto::wire::record::HEAD_BYTES_MAX
            + UNIT_HEADER_BYTES
            + RESERVE_BYTES,
    "the largest entry fits the smallest segment, and leaves the reserve"
);

/// A write-ahead log in one directory.
#[derive(Debug)]
pub struct Wal<Fs: Files> {
    files: Fs,
    log_id: u64,
    segment_bytes: u32,
    segments: Segments,
    state: State<Fs::File>,
    ahead: Ahead<Fs>,
    buffer: UnitBuffer,
    reader: LogReader<Fs>,
    index: SlotIndex,
    reread: Option<Reread>,
    truncation: Truncation,
    spares: Spares,
    /// The start had a snapshot up to this slot, so the bodies of entries up to there are not needed.
    covered: Slot,
    /// `refused-write-repeats`: the unit of the last write, if the disk had no space for it.
    refused: Option<Refused>,
}

/// A unit that was written in part or not at all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Refused {
    at: Position,
    records: usize,
    bytes: usize,
}

/// The durable part of the log.
pub(super) struct Extent<'a> {
    pub(super) segments: &'a Segments,
    pub(super) log_id: u64,
    /// The end of the last synced unit.
    pub(super) synced: Position,
}

/// Whether the log can be used.
#[derive(Debug)]
enum State<F> {
    /// Opened, but not read back yet.
    Unread,
    /// In use.
    Open(Tip<F>),
    /// Failed for good (`failed-sync-is-final`).
    Broken,
}

/// The end of the log.
#[derive(Debug)]
struct Tip<F> {
    /// The segment that contains `end`. `None` during its sync, so nothing can be written to it.
    file: Option<F>,
    /// The end of the last unit.
    end: Position,
    /// The end of the last synced unit.
    synced: Position,
    /// The next unit is written to the next segment, which exists.
    is_left: bool,
}

impl<Fs: Files> Wal<Fs> {
    /// Creates the first segment of the log of a new directory, with these records. No segment may exist. The file gets its final name
    /// only when everything in it is durable.
    pub(super) fn create(
        files: &Fs,
        identity: &Identity,
        segment_bytes: u32,
        records: &[Record],
    ) -> Result<(), OpenError> {
        let size = segment_bytes.min(FIRST_SEGMENT_BYTES);
        let log_id = identity.log_id;
        let header = SegmentHeader { format: identity.format, segment: 1, size, log_id };
        let mut new_segment = NewSegment::begin(files, header, None)?;

        if !records.is_empty() {
            let mut unit = UnitBuffer::default();
            let taken = unit.fill(records, (size - segment::UNITS_BEGIN) as usize);
            assert!(taken == records.len(), "a new log begins with a few small records");
            unit.place(beginning_of(1), beginning_of(1), log_id);
            new_segment.put_unit(files, &unit)?;
        }

        new_segment.advance(files, size)?;
        Ok(())
    }

    /// Checks the headers of all segments of a directory. [`Wal::recover`] must follow.
    ///
    /// # Errors
    /// The name of a segment that is missing or has a bad header.
    pub(super) fn open(files: Fs, identity: &Identity, segment_bytes: u32) -> Result<Wal<Fs>, OpenError> {
        let log_id = identity.log_id;
        let names = directory::names(&files)?;
        let mut segments = Segments::new();
        for number in names.iter().filter_map(|name| segment::segment_of(name)) {
            // The first segment may have any number, since truncation removes the earlier ones. The log itself must
            // confirm that.
            let expected = segments.last_key_value().map_or(number, |(last, _)| last + 1);
            if number != expected {
                let reason = format!("{} exists, and segments are numbered without gaps", segment_name(number));
                let file = files.path(&segment_name(expected));
                return Err(OpenError::Missing { file, reason });
            }
            segments.insert(number, segment::check_header(&files, number, log_id, Retry::Wait)?);
        }

        if segments.is_empty() {
            let file = files.path(&segment_name(1));
            let reason = "IDENTITY is there, which is written only behind it".into();
            return Err(OpenError::Missing { file, reason });
        }

        Ok(Wal {
            reader: LogReader::new(files.clone(), slice_bytes(segment_bytes)),
            ahead: Ahead::new(files.clone(), identity, segment_bytes, AHEAD_SLICE_BYTES),
            files,
            log_id,
            segment_bytes,
            segments,
            state: State::Unread,
            buffer: UnitBuffer::default(),
            index: SlotIndex::default(),
            reread: None,
            truncation: Truncation::default(),
            spares: Spares::default(),
            covered: Slot::ZERO,
            refused: None,
        })
    }

    /// Sets the format of segments that are begun from now on.
    pub(super) fn set_format(&mut self, format: u32) {
        self.ahead.set_format(format);
    }

    /// Replaces [`AHEAD_SLICE_BYTES`].
    pub(crate) fn set_ahead_slice_bytes(&mut self, bytes: u32) {
        self.ahead.slice_bytes = bytes;
    }

    /// Appends `records` in as many units as they need, with syncs in between; [`Wal::sync`] makes the last one durable.
    /// Returns the number of records that were written: fewer if the disk is full.
    ///
    /// # Errors
    /// [`StorageError::Failed`] is final.
    pub fn append(&mut self, records: &[Record]) -> Result<usize, StorageError> {
        let mut done = 0;
        while done < records.len() {
            self.sync()?;
            match self.append_unit(&records[done..])? {
                0 => break,
                taken => done += taken,
            }
        }
        Ok(done)
    }

    /// Writes one unit with as many of these records as a segment holds, and returns their number. The last unit must be
    /// synced.
    ///
    /// 0: the disk has no space at present. The log is undamaged, and the next unit must begin with the same records
    /// (`refused-write-repeats`).
    ///
    /// # Errors
    /// [`StorageError::Failed`] is final.
    pub(crate) fn append_unit(&mut self, records: &[Record]) -> Result<usize, StorageError> {
        let bytes_max = self.unit_bytes_max();
        let records = match self.refused {
            Some(refused) => &records[..refused.records], // `refused-write-repeats`
            None => records,
        };

        // The buffer is reused for each unit. It is moved out because `write` borrows the whole log.
        let mut buffer = std::mem::take(&mut self.buffer);
        let taken = buffer.fill(records, bytes_max);
        let had_space = if taken == 0 {
            let bytes = records[0].body().map_or(0, |body| body.len());
            Err(StorageError::TooLarge { bytes, bytes_max })
        } else {
            self.write(&mut buffer)
        };
        buffer.clear();
        self.buffer = buffer;

        let written = if had_space? { &records[..taken] } else { &[] };
        for record in written {
            if let Record::Installed { slot } = record {
                self.index.forget_upto(*slot);
            }
        }
        self.truncation.note_appended(written);
        Ok(written.len())
    }

    /// Writes a unit, and returns whether the disk had space for it.
    fn write(&mut self, buffer: &mut UnitBuffer) -> Result<bool, StorageError> {
        let Some(at) = self.place(buffer.length())? else {
            return Ok(false);
        };
        let attempt = Refused { at, records: buffer.records().len(), bytes: buffer.length() };
        if let Some(refused) = self.refused {
            assert!(refused == attempt, "refused-write-repeats: {attempt:?} after {refused:?}");
        }

        // A unit that does not fit into the current segment goes into the next one, which must be opened first.
        let mut next = None;
        if at.segment != self.tip()?.end.segment {
            next = self.open_ahead(at.segment)?;
            if next.is_none() {
                return Ok(false);
            }
        }

        let size = self.segments[&at.segment];
        let log_id = self.log_id;
        let tip = self.tip()?;
        let synced = tip.synced;
        assert!(tip.end == synced, "only-last-unit-unproven: a unit at {at}, synced only up to {synced}");
        buffer.place(at, synced, log_id);
        let end = at.plus(buffer.length() as u32);
        assert!(end.offset <= size, "log-space-is-allocated: a unit ends at {end} in a segment of {size} bytes");

        let mut pieces = buffer.pieces();
        // Fill the rest of the page with zeros, so that the kernel need not read the page before it writes it.
        pieces.push(IoSlice::new(&ZEROS[..rest_of_page(end.offset, size)]));
        let file = next.as_mut().or(tip.file.as_mut()).expect("a synced log has its segment");
        if let Err(source) = file.write_all_at(&mut pieces, at.offset.into()) {
            let failure = Failure::new("write to", self.files.path(&segment_name(at.segment)), source);
            // A full disk is the only failure after which the log stays usable (`failed-sync-is-final`).
            if failure.is_no_space() {
                self.note_refused(attempt, &failure);
                return Ok(false);
            }
            self.state = State::Broken;
            return Err(failure.into());
        }

        if next.is_some() {
            tip.file = next;
            tip.is_left = false;
        }
        tip.end = end;
        if self.refused.take().is_some() {
            log::info!("the disk has space again: the log continues at {at}");
        }

        // Remember where each entry is, for peers that catch up and for truncation.
        for record in buffer.records() {
            if let Some(slot) = record.slot {
                let place = Place { at: at.plus(record.offset), bytes: record.length };
                self.index.put(slot, place);
                self.truncation.note_slot(at.segment, slot);
            }
        }
        Ok(true)
    }

    /// Remembers a unit for which the disk had no space. A disk without space refuses even to overwrite allocated bytes
    /// if the file system copies on write or a quota is exceeded.
    fn note_refused(&mut self, attempt: Refused, failure: &Failure) {
        if self.refused.replace(attempt).is_none() {
            log::error!("{failure}; this node stops voting until there is space: free some disk space");
        }
    }

    /// Makes everything appended durable, with one fdatasync, or none if nothing was appended.
    ///
    /// # Errors
    /// [`StorageError::Failed`]: final.
    pub fn sync(&mut self) -> Result<(), StorageError> {
        let tip = self.tip()?;
        if tip.synced == tip.end {
            return Ok(());
        }

        let mut file = self.begin_sync()?;
        self.end_sync(file.sync().map(|()| file))
    }

    /// Takes out the segment of the last unit, to be synced. Nothing may be appended before [`Wal::end_sync`].
    pub(crate) fn begin_sync(&mut self) -> Result<Fs::File, StorageError> {
        Ok(self.tip()?.file.take().expect("one sync runs at a time"))
    }

    /// Takes the segment back after its sync.
    ///
    /// # Errors
    /// [`StorageError::Failed`]: final.
    pub(crate) fn end_sync(&mut self, synced: std::io::Result<Fs::File>) -> Result<(), StorageError> {
        let tip = self.tip()?;
        let segment = tip.end.segment;
        match synced {
            Ok(file) => {
                tip.file = Some(file);
                tip.synced = tip.end;
            }
            Err(source) => return Err(self.fail(segment, "sync", source)),
        }

        self.truncation.note_synced();
        Ok(())
    }

    /// The position for a unit of `bytes`: after the last one, or at the beginning of the next segment if the rest of
    /// this one is too small. `None` if the disk has no space for another segment.
    fn place(&mut self, bytes: usize) -> Result<Option<Position>, StorageError> {
        if bytes <= self.rest() {
            return Ok(Some(self.tip()?.end));
        }
        if !self.make_ahead()? {
            return Ok(None);
        }
        Ok(Some(beginning_of(self.tip()?.end.segment + 1)))
    }

    /// Opens the segment ahead. `None`: it is missing, and will be created again.
    fn open_ahead(&mut self, segment: u32) -> Result<Option<Fs::File>, StorageError> {
        match self.files.open(&segment_name(segment)) {
            Ok(file) => Ok(Some(file)),
            Err(source) if source.kind() == std::io::ErrorKind::NotFound => {
                self.segments.remove(&segment);
                Ok(None)
            }
            Err(source) => Err(self.fail(segment, "open", source)),
        }
    }

    /// The highest missing segment that had units. The current segment also counts as missing if it was replaced or
    /// truncated. The segment ahead has no units, so it is simply created again.
    pub(super) fn find_missing(&mut self, is_there: impl Fn(&String) -> bool) -> Option<u32> {
        let State::Open(Tip { file: Some(file), end, .. }) = &self.state else { return None };
        let current = end.segment;
        let ahead = end.segment + 1;
        let has_size = !file.length().is_ok_and(|bytes| bytes != self.segments[&current].into());
        let is_current_there = self.files.is_named(&segment_name(current), file) && has_size;

        if !is_there(&segment_name(ahead)) {
            self.segments.remove(&ahead);
        }

        if is_current_there {
            (self.first_segment()..current).rfind(|segment| !is_there(&segment_name(*segment)))
        } else {
            Some(current)
        }
    }

    /// Whether this is the segment ahead.
    pub(crate) fn is_ahead(&self, segment: u32) -> bool {
        self.end().is_some_and(|end| segment == end.segment + 1)
    }

    /// Removes the segment ahead, which is damaged. It has no units, and is created again when it is due.
    pub(crate) fn drop_ahead(&mut self) -> Result<(), StorageError> {
        let ahead = self.tip()?.end.segment + 1;
        let name = segment_name(ahead);
        let failed = |source| Failure::new("remove", self.files.path(&name), source);
        let removed = self.files.remove(&name).and_then(|()| self.files.sync_directory());
        unless_missing(removed.map_err(failed))?;

        self.segments.remove(&ahead);
        Ok(())
    }

    /// Records that segments up to `upto` are damaged. Returns whether no further record is written to them. The
    /// current segment is left once the next one exists.
    pub(crate) fn leave_segments(&mut self, upto: u32) -> bool {
        self.spares.note_damaged(upto);
        let has_next = self.ahead_room() > 0 && self.refused.is_none(); // `refused-write-repeats`

        let Ok(tip) = self.tip() else { return false };
        if tip.end.segment == upto && has_next {
            tip.is_left = true;
        }
        tip.end.segment > upto || (tip.is_left && tip.end.segment == upto)
    }

    /// Whether the current segment is damaged and the next one is being created. Each turn continues that.
    pub(crate) fn is_making_way(&self) -> bool {
        let is_needed = self.end().is_some_and(|end| self.spares.is_damaged(end.segment));
        is_needed && self.ahead_room() == 0 && !self.ahead.is_refused()
    }

    /// Creates the next segment, if it does not exist: from a spare one at once, otherwise in slices. Called
    /// between two syncs. The next segment grows twice as fast as the current one fills. So a turn writes about as
    /// much ahead as it appends, and no sync waits long for it. A full disk is not an error here, and is tried again
    /// later.
    ///
    /// # Errors
    /// [`StorageError::Failed`]: final.
    pub(crate) fn prepare_ahead(&mut self) -> Result<(), StorageError> {
        self.ahead.note_turn();
        if self.ahead.is_paused() {
            return Ok(());
        }

        let bytes = self.ahead_due()?.min(self.ahead.slice_bytes);
        if bytes > 0 {
            self.advance_ahead(bytes)?;
        }
        Ok(())
    }

    /// Bytes of the segment ahead that are overdue, in whole slices except for the last.
    fn ahead_due(&mut self) -> Result<u32, StorageError> {
        let end = self.tip()?.end;
        if self.segments.contains_key(&(end.segment + 1)) {
            return Ok(0);
        }
        if self.spares.is_damaged(end.segment) {
            // The next write must not wait until the damaged segment is full.
            return Ok(self.ahead.rest());
        }
        Ok(self.ahead.due(end.offset, self.segments[&end.segment]))
    }

    /// Creates the whole segment ahead at once. Returns false if the disk has no space for it.
    fn make_ahead(&mut self) -> Result<bool, StorageError> {
        self.advance_ahead(u32::MAX)
    }

    /// Writes at most `bytes_max` of the segment ahead, and returns whether it is ready.
    fn advance_ahead(&mut self, bytes_max: u32) -> Result<bool, StorageError> {
        let next = self.tip()?.end.segment + 1;
        if self.segments.contains_key(&next) {
            return Ok(true);
        }

        let left = self.rest();
        match self.ahead.advance(next, bytes_max, &mut self.spares, left) {
            Ok(Some(size)) => {
                self.segments.insert(next, size);
                Ok(true)
            }
            Ok(None) => Ok(false),
            Err(failure) => {
                self.state = State::Broken;
                Err(failure.into())
            }
        }
    }

    /// Whether records of this size can be appended without using the reserve. Creates the segment ahead at once if
    /// that is the only way. Must be asked before the machine gets the input that leads to the append.
    ///
    /// # Errors
    /// [`StorageError::Failed`]: final.
    pub(crate) fn room_for(&mut self, bytes: usize) -> Result<bool, StorageError> {
        let needed = bytes + UNIT_HEADER_BYTES + self.reserve();
        if needed <= self.rest() {
            return Ok(true);
        }

        let is_ready = !self.ahead.is_paused() && self.make_ahead()?;
        Ok(is_ready && needed <= self.ahead_room())
    }

    /// Bytes of records that the log can still take, without the reserve: the space in its segments, and the whole
    /// segments that fit the free space of the disk. Quotas and a lack of inodes are not part of the reported
    /// free space. So it does not count while a segment cannot be created.
    pub fn free_bytes(&self) -> Result<u64, StorageError> {
        let failed = |source| Failure::new("ask", self.files.directory(), source);
        if self.refused.is_some() {
            return Ok(0);
        }

        let segment = u64::from(self.segment_bytes);
        let free = self.files.free_bytes().map_err(failed)?.saturating_add(self.spare_bytes());
        let segments = if self.ahead.is_paused() {
            0
        } else {
            free.saturating_add(self.ahead.written()) / segment
        };
        Ok(self.sure_bytes().saturating_add(segments * segment))
    }

    /// Whether the disk had no space for the last segment or write.
    pub fn is_refused(&self) -> bool {
        self.refused.is_some() || self.ahead.is_refused()
    }

    /// Bytes of records that the log can take in one turn without new disk space and without the reserve. A unit cannot
    /// span segments, so this is the larger of the free space in the current and the next segment, and not their sum.
    pub(crate) fn sure_bytes(&self) -> u64 {
        let most = self.rest().max(self.ahead_room());
        most.saturating_sub(self.reserve() + UNIT_HEADER_BYTES) as u64
    }

    fn reserve(&self) -> usize {
        RESERVE_BYTES.min(self.segment_bytes as usize / 4)
    }

    /// The end of the last unit.
    pub fn end(&self) -> Option<Position> {
        match &self.state {
            State::Open(tip) => Some(tip.end),
            State::Unread | State::Broken => None,
        }
    }

    /// About how many bytes are read at once.
    pub(super) fn slice_bytes(&self) -> usize {
        self.reader.slice_bytes()
    }

    /// The durable part of the log; `None` while the log cannot be used.
    pub(super) fn extent(&self) -> Option<Extent<'_>> {
        let State::Open(tip) = &self.state else { return None };
        Some(Extent { segments: &self.segments, log_id: self.log_id, synced: tip.synced })
    }

    fn tip(&mut self) -> Result<&mut Tip<Fs::File>, StorageError> {
        match &mut self.state {
            State::Open(tip) => Ok(tip),
            State::Broken => Err(StorageError::Broken),
            State::Unread => panic!("the log is used before it is read back"),
        }
    }

    fn fail(&mut self, segment: u32, op: &'static str, source: std::io::Error) -> StorageError {
        self.state = State::Broken;
        Failure::new(op, self.files.path(&segment_name(segment)), source).into()
    }

    /// The size of a new segment.
    pub(crate) fn segment_bytes(&self) -> u64 {
        self.segment_bytes.into()
    }

    /// [`Wal::bytes`] with the segment that is being created.
    pub(crate) fn file_bytes(&self) -> u64 {
        self.bytes() + self.ahead.written()
    }

    /// The part of [`Wal::file_bytes`] that lies after the end of the log.
    pub(crate) fn unwritten_bytes(&self) -> u64 {
        self.file_bytes() - self.bytes_from(Position { segment: 0, offset: 0 })
    }

    /// Bytes left in this segment.
    fn rest(&self) -> usize {
        match &self.state {
            State::Open(tip) if !tip.is_left => (self.segments[&tip.end.segment] - tip.end.offset) as usize,
            _ => 0,
        }
    }

    /// Bytes in the segment ahead, if it is ready.
    fn ahead_room(&self) -> usize {
        let next = self.end().and_then(|end| self.segments.get(&(end.segment + 1)));
        next.map_or(0, |size| (size - segment::UNITS_BEGIN) as usize)
    }

    /// The largest unit for which there is or will be a place.
    fn unit_bytes_max(&self) -> usize {
        let in_next_segment = match self.ahead_room() {
            0 => (self.segment_bytes - segment::UNITS_BEGIN) as usize,
            room => room,
        };
        in_next_segment.max(self.rest())
    }
}

/// Bytes from `offset` to the end of its page, or to the end of a segment of `size`. They are written with a unit.
/// Otherwise the kernel would first have to read a partly written page that is not cached, which blocks the turn.
fn rest_of_page(offset: u32, size: u32) -> usize {
    (offset.next_multiple_of(PAGE_BYTES).min(size) - offset) as usize
}
