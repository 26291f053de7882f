//! Reads the log back at the start: passes on every record in order, removes a torn tail, and reports any other defect
//! as an error. A log that was only torn by a crash is undamaged, and its node starts (`sound-disk-starts`).
//!
//! Each unit records up to which position the log was synced before it was written. That is the end of the previous
//! unit. So units form a chain, and the header of the next unit *proves* that a unit was synced. The records of a
//! proven unit are passed on as they are read. Only the last unit is unproven:
//! * If it is whole, it may exist in the page cache alone, because the process that wrote it may have died before its
//!   sync. So it is written again, byte for byte, and synced before any of its records is used.
//! * If it is not whole, it is a torn tail, provided that no unit header follows. An empty unit replaces it, which
//!   proves the previous unit, and a warning is logged.
//!
//! Everything else is damage, with one exception. If only the body of an entry is damaged and a snapshot covers its
//! slot, the head still has the promise, and the body is not needed. A later unit that records a sync beyond the
//! readable log proves a loss, even of a whole segment. A whole record of an unknown kind is neither damaged nor torn:
//! a newer build wrote it, and the directory is not changed.
//!
//! Any bytes may follow the last unit: zeros, or units of an earlier use of the segment (segment.rs). Only a unit
//! header is evidence, because it names its own position. The log alone cannot tell damage within the last unit from a
//! torn write of it, or a lost header from a missing unit; `SYNCED` can (synced_mark.rs). The records of a lost unit
//! also name their positions, so they could pass for records of a new unit there. To prevent that, each start writes
//! zeros after the end of the log.
//!
//! `unreadable-is-never-torn`: A crash leaves no unreadable block, so such a block is no evidence that a write was not
//! synced. It is damage in the last unit, and in both places where the next unit could begin. Further on it is unused
//! space, but only if the log ends cleanly: the last unit is whole, and neither place holds what could be a damaged
//! header.

use super::error::{Damage, DamageKind, Failure, OpenError};
use super::files::{File, Files};
use super::reader::{Found, LogReader, ReadAround, ReadError, Segments};
use super::segment::{beginning_of, segment_name};
use super::synced_mark::SYNCED_NAME;
use super::unit::{Position, UNIT_HEADER_BYTES, UnitHeader};
use super::unit_reader::{UnitReader, find_unit};
use super::unreadable;
use std::io::IoSlice;
use synod_paxos::Slot;

/// What follows the end of the chain of units.
enum Rest {
    /// The good header of a unit of this log at its own position.
    Unit(UnitHeader),
    /// No such header, but this block is unreadable.
    Unreadable(Damage),
    Unused,
}

/// One run of the recovery.
pub(super) struct Recovery<'a, Fs: Files> {
    pub(super) files: &'a Fs,
    pub(super) reader: &'a mut LogReader<Fs>,
    pub(super) segments: &'a Segments,
    pub(super) log_id: u64,
    /// A snapshot covers entries up to this slot, so a damaged body of one is not needed.
    pub(super) covered: Slot,
    /// The position in `SYNCED`, if there is one.
    pub(super) synced: Option<Position>,
    /// Nothing is written, and a torn tail stays where it is.
    pub(super) is_read_only: bool,
    /// The torn tail that a read-only run has ignored.
    pub(super) torn_tail: Option<Damage>,
}

impl<Fs: Files> Recovery<'_, Fs> {
    /// Passes every record to `give`, in order, and returns the end of the log.
    pub(super) fn run(&mut self, give: &mut dyn FnMut(Found)) -> Result<Position, OpenError> {
        let mut end = self.reader.end_before_first(self.segments, self.log_id)?;
        let mut next = self.unit_after(end)?;
        while let Some(unit) = next {
            // The header of the next unit proves that this one was synced, so look ahead before passing on its records.
            next = self.unit_after(unit.end())?;
            if next.is_none() {
                return self.finish(unit, end, give);
            }
            self.walk(unit, self.covered, give)?;
            end = unit.end();
        }

        self.refuse_if_lost(end)?;
        self.clear(end)?;
        Ok(end)
    }

    /// Handles the last unit, for which no later header proves that it was synced. If it is whole, it is made durable
    /// and passed on. If it is torn, it is cut off. Returns the end of the log.
    fn finish(
        &mut self,
        last: UnitHeader,
        before: Position,
        give: &mut dyn FnMut(Found),
    ) -> Result<Position, OpenError> {
        // In a torn unit, the head may be newer than the body. So the whole unit is checked before any record is passed
        // on.
        match self.walk(last, Slot::ZERO, &mut |_| {}) {
            Ok(()) => {
                self.refuse_if_lost(last.end())?;
                self.rewrite(last)?;
                self.clear(last.end())?;
                self.walk(last, Slot::ZERO, give)?;
                Ok(last.end())
            }
            // A block that the disk cannot read is no sign of a torn write (`unreadable-is-never-torn`).
            Err(ReadError::Damage(damage)) if damage.kind == DamageKind::Unreadable => Err(damage.into()),
            // The first unit of a truncated log contains the proof that the log may begin there, and it was synced.
            Err(ReadError::Damage(damage)) if !self.segments.contains_key(&before.segment) => Err(damage.into()),
            Err(ReadError::Damage(damage)) => self.cut_off(last, damage),
            Err(error @ (ReadError::Failed(_) | ReadError::Newer { .. })) => Err(error.into()),
        }
    }

    fn unit_after(&mut self, end: Position) -> Result<Option<UnitHeader>, ReadError> {
        self.reader.unit_after(end, self.segments, self.log_id)
    }

    fn walk(&mut self, unit: UnitHeader, covered: Slot, give: &mut dyn FnMut(Found)) -> Result<(), ReadError> {
        let mut records = UnitReader::new(unit);
        while let Some(found) = self.reader.next_record(&mut records, covered)? {
            give(found);
        }
        Ok(())
    }

    /// Writes a unit over itself. Once [`Recovery::clear`] has synced it, it is durable, whatever the earlier process
    /// did.
    fn rewrite(&mut self, unit: UnitHeader) -> Result<(), OpenError> {
        if self.is_read_only {
            return Ok(());
        }

        let name = segment_name(unit.at.segment);
        let failed = |source| Failure::new("write again", self.files.path(&name), source);
        let mut file = self.files.open(&name).map_err(failed)?;

        let mut at = unit.at;
        while at < unit.end() {
            let count = self.reader.slice_bytes().min((unit.end().offset - at.offset) as usize);
            let slice = self.reader.read(at, count, 0)?;
            file.write_all_at(&mut [IoSlice::new(slice)], at.offset.into()).map_err(failed)?;
            at = at.plus(count as u32);
        }
        Ok(())
    }

    /// Writes zeros from the end of the log to the end of its segment, and in the segment ahead, and syncs both. Zeros
    /// that are already there are written again, since an earlier start may have died before its sync.
    fn clear(&mut self, end: Position) -> Result<(), OpenError> {
        if self.is_read_only {
            return Ok(());
        }

        for (&segment, &size) in self.segments.range(end.segment..) {
            let from = end.max(beginning_of(segment)).offset;
            let name = segment_name(segment);
            let failed = |source| Failure::new("clear the end of", self.files.path(&name), source);
            let mut file = self.files.open(&name).map_err(failed)?;
            file.write_zeros(from.into(), (size - from).into()).map_err(failed)?;
            file.sync().map_err(failed)?;
        }
        self.reader.forget(); // the slice may hold bytes from before the rewrite
        Ok(())
    }

    /// Refuses the log if any unit follows `end`, where the chain of units stops.
    fn refuse_if_lost(&mut self, end: Position) -> Result<(), OpenError> {
        let stray = match self.search(end)? {
            Rest::Unit(stray) => stray,
            Rest::Unreadable(damage) => {
                self.refuse_unless_clean(end, damage)?;
                return self.refuse_if_short(end);
            }
            Rest::Unused => return self.refuse_if_short(end),
        };

        // The missing unit began at `end` or at the beginning of the next segment. The header of the unit after it
        // shows which.
        let next = beginning_of(end.segment + 1);
        let is_in_next = stray.synced.segment > end.segment && self.segments.contains_key(&next.segment);
        let at = if is_in_next { next } else { end };

        let header = self.reader.header_at(at, self.segments[&at.segment], self.log_id)?;
        let what = header.map_or_else(|fault| fault.to_string(), |_| "a unit that does not continue the log".into());
        Err(self.reader.damage(at, DamageKind::UnitHeader, proven_by(stray, &what)).into())
    }

    /// `lost-end-is-damage`: refuses a log whose whole units end at `end`, if it was synced further.
    fn refuse_if_short(&self, end: Position) -> Result<(), OpenError> {
        let Some(synced) = self.synced.filter(|synced| end < *synced) else {
            return Ok(());
        };
        let what = format!("the log ends here; yet {SYNCED_NAME} says that it was synced up to {synced}");
        Err(self.reader.damage(end, DamageKind::UnitHeader, what).into())
    }

    /// `unreadable-is-never-torn`: refuses the log unless it is clear that no unit follows `end`. Both places where one
    /// could begin must hold zeros, or an undamaged header from an earlier use of the segment.
    fn refuse_unless_clean(&mut self, end: Position, block: Damage) -> Result<(), OpenError> {
        for at in [end, beginning_of(end.segment + 1)] {
            if !self.segments.contains_key(&at.segment) {
                continue;
            }
            let bytes = self.reader.read(at, UNIT_HEADER_BYTES, 0)?;
            let is_old = UnitHeader::parse(bytes).is_ok_and(|unit| unit.at.segment < at.segment);
            if !is_old && bytes.iter().any(|&byte| byte != 0) {
                return Err(block.into());
            }
        }

        if !self.is_read_only {
            unreadable::confirm(self.files, &block)?;
            log::warn!("{block}; it is unused space after the end of the log, and is written again: check the disk");
        }
        Ok(())
    }

    /// Removes the last unit, which has a good header but is not whole, unless something proves that it was synced.
    /// Returns the end of the log.
    fn cut_off(&mut self, torn: UnitHeader, mut damage: Damage) -> Result<Position, OpenError> {
        match self.search(torn.end())? {
            Rest::Unit(stray) => {
                damage.what = proven_by(stray, &damage.what);
                return Err(damage.into());
            }
            Rest::Unreadable(block) => return Err(block.into()), // it may hide that later unit
            Rest::Unused => self.refuse_if_short(torn.at)?,
        }

        if self.is_read_only {
            self.torn_tail = Some(damage);
            return Ok(torn.at);
        }

        let name = segment_name(torn.at.segment);
        let path = self.files.path(&name);
        let offset = torn.at.offset;
        let bytes = torn.length;
        log::warn!(
            "{path}: torn tail at offset {offset}: {}; {bytes} bytes that were never synced are cut off",
            damage.what
        );

        // The torn unit is replaced by an empty one.
        let empty = UnitHeader { length: 0, records: 0, ..torn };
        let failed = |source| Failure::new("cut the torn tail of", path.clone(), source);
        let mut file = self.files.open(&name).map_err(failed)?;
        file.write_all_at(&mut [IoSlice::new(&empty.encode())], offset.into()).map_err(failed)?;
        self.clear(empty.end())?;
        Ok(empty.end())
    }

    /// Searches the segments from `from` on for a unit.
    fn search(&self, from: Position) -> Result<Rest, Failure> {
        let mut skipped = None;
        for (&segment, &size) in self.segments.range(from.segment..) {
            let at = from.max(beginning_of(segment));
            let mut bytes = ReadAround::open(self.files, segment, size)?;
            if let Some(unit) = find_unit(&mut bytes, at, size, Some(self.log_id), self.reader.slice_bytes())? {
                return Ok(Rest::Unit(unit));
            }
            skipped = skipped.or(bytes.skipped);
        }
        Ok(skipped.map_or(Rest::Unused, Rest::Unreadable))
    }
}

/// Adds to a fault the later unit that proves that the log continued there.
fn proven_by(unit: UnitHeader, what: &str) -> String {
    format!(
        "{what}; yet the unit in {} offset {} says that the log was synced up to {} before it",
        segment_name(unit.at.segment),
        unit.at.offset,
        unit.synced
    )
}
