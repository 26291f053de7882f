//! Creates the next segment before the current one is full, in slices, and remembers when the disk has no space for it.
//!
//! Not here: what is written to a segment (segment.rs), and which segments exist ([`super::Wal`]).

use super::super::error::Failure;
use super::super::files::Files;
use super::super::identity::Identity;
use super::super::segment::{NewSegment, SegmentHeader, segment_name};
use super::truncate::Spares;

/// The segment ahead grows this many times as fast as the current one fills.
const AHEAD_PACE: u64 = 2;
/// Minimum number of bytes of the segment ahead that one turn writes, since each write costs two system calls.
const AHEAD_SLICE_BYTES_MIN: u32 = 128 << 10;
/// Turns between two attempts on a full disk.
const FULL_DISK_TURNS: u32 = 64;

/// The segment after the last existing one.
#[derive(Debug)]
pub(super) struct Ahead<Fs: Files> {
    files: Fs,
    log_id: u64,
    /// Format of new segments.
    format: u32,
    /// Size of new segments.
    segment_bytes: u32,
    /// Maximum number of bytes that one turn writes.
    pub(super) slice_bytes: u32,
    progress: Preparation<Fs::File>,
    /// Whether the warning about the full disk was logged. It is logged once.
    is_full_logged: bool,
}

#[derive(Debug)]
enum Preparation<F> {
    Idle,
    Creating(NewSegment<F>),
    /// The disk was full. The next attempt follows after this number of turns.
    NoSpace {
        turns: u32,
    },
}

impl<Fs: Files> Ahead<Fs> {
    pub(super) fn new(files: Fs, identity: &Identity, segment_bytes: u32, slice_bytes: u32) -> Ahead<Fs> {
        Ahead {
            files,
            log_id: identity.log_id,
            format: identity.format,
            segment_bytes,
            slice_bytes,
            progress: Preparation::Idle,
            is_full_logged: false,
        }
    }

    pub(super) fn set_format(&mut self, format: u32) {
        self.format = format;
    }

    /// Bytes that are overdue when `filled` bytes of the current segment of `size` are in use. In whole slices, except
    /// for the last.
    pub(super) fn due(&self, filled: u32, size: u32) -> u32 {
        let due = u64::from(self.segment_bytes) * u64::from(filled) / u64::from(size) * AHEAD_PACE;
        self.missing(due)
    }

    /// Bytes of the segment that remain to be written.
    pub(super) fn rest(&self) -> u32 {
        self.missing(self.segment_bytes.into())
    }

    fn missing(&self, due: u64) -> u32 {
        let size = self.segment_bytes.into();
        let slice_min = AHEAD_SLICE_BYTES_MIN.min(self.slice_bytes);
        let due = due.next_multiple_of(slice_min.into()).min(size) as u32; // the size is a `u32`
        due.saturating_sub(self.written() as u32)
    }

    /// Bytes of the segment that is being created; at most its size.
    pub(super) fn written(&self) -> u64 {
        match &self.progress {
            Preparation::Creating(segment) => segment.written().into(),
            Preparation::Idle | Preparation::NoSpace { .. } => 0,
        }
    }

    /// A turn has passed.
    pub(super) fn note_turn(&mut self) {
        if let Preparation::NoSpace { turns } = &mut self.progress {
            *turns = turns.saturating_sub(1);
        }
    }

    /// Whether the last attempt found a full disk, and the next one must wait.
    pub(super) fn is_paused(&self) -> bool {
        matches!(self.progress, Preparation::NoSpace { turns: 1.. })
    }

    /// Whether the last attempt found a full disk.
    pub(super) fn is_refused(&self) -> bool {
        matches!(self.progress, Preparation::NoSpace { .. })
    }

    /// Writes at most `bytes_max` of segment `number`. Returns its size once it is ready, and `None` also if the disk
    /// has no space for it. `left`: bytes in the current segment, for the warning.
    pub(super) fn advance(
        &mut self,
        number: u32,
        bytes_max: u32,
        spares: &mut Spares,
        left: usize,
    ) -> Result<Option<u32>, Failure> {
        match self.try_advance(number, bytes_max, spares) {
            Err(failure) if failure.is_no_space() => {
                // If the disk reports free space although the write has found none, pause for some turns before the
                // next attempt. Otherwise the reported space shows when another attempt is worthwhile.
                let turns = if self.disk_has_space()? { FULL_DISK_TURNS } else { 0 };
                if !std::mem::replace(&mut self.is_full_logged, true) {
                    log::warn!("no space for another log segment, {left} bytes are left in this one: {failure}");
                }
                if matches!(self.progress, Preparation::Creating(_)) {
                    NewSegment::<Fs::File>::abandon(&self.files, number);
                }
                self.progress = Preparation::NoSpace { turns };
                Ok(None)
            }
            Err(failure) if failure.is_missing() => {
                self.progress = Preparation::Idle; // the next attempt begins again
                Ok(None)
            }
            advanced => advanced,
        }
    }

    fn try_advance(&mut self, number: u32, bytes_max: u32, spares: &mut Spares) -> Result<Option<u32>, Failure> {
        if !matches!(self.progress, Preparation::Creating(_)) {
            if !spares.is_any() && !self.disk_has_space()? {
                let source = std::io::ErrorKind::StorageFull.into();
                return Err(Failure::new("preallocate", self.files.path(&segment_name(number)), source));
            }

            let spare = spares.take();
            let header =
                SegmentHeader { format: self.format, segment: number, size: self.segment_bytes, log_id: self.log_id };
            let segment = NewSegment::begin(&self.files, header, spare)?;
            self.progress = Preparation::Creating(segment);
        }

        let Preparation::Creating(segment) = &mut self.progress else {
            return Ok(None);
        };
        if !segment.advance(&self.files, bytes_max)? {
            return Ok(None);
        }

        let size = segment.size();
        self.progress = Preparation::Idle;
        self.is_full_logged = false;
        Ok(Some(size))
    }

    /// Whether the disk reports enough free space for another segment.
    fn disk_has_space(&self) -> Result<bool, Failure> {
        let failed = |source| Failure::new("ask", self.files.directory(), source);
        Ok(self.files.free_bytes().map_err(failed)? >= self.segment_bytes.into())
    }
}
