//! The log as it is: segments in order, units, records.
//!
//! A good unit header gives the place of the next unit, even if its records are damaged. A good record head gives the
//! place of the next record, even if the body is damaged. After any other damage, the reader searches for the next good
//! unit header; without one, the rest of the segment is unused. A fault may be a torn tail as long as no whole unit
//! follows. So it is classified when one does, or at the end of the log.

use super::{Ended, Give, Part, SLICE_BYTES, Window, newer};
use crate::storage::DISK_FORMAT;
use crate::storage::error::{DamageKind, Failure};
use crate::storage::files::File;
use crate::storage::segment::{HeaderFault, SEGMENT_HEADER_BYTES, SegmentHeader, beginning_of, segment_of};
use crate::storage::unit::{Fault, Position, UNIT_HEADER_BYTES, UnitHeader};
use crate::storage::unit_reader::{BadPart, LogBytes, UnitReader, find_unit, header_at};

/// A walk over the segments of one log.
#[derive(Debug, Default)]
pub struct LogWalk {
    log_id: Option<u64>,
    /// The end of the last unit, if no fault was found since.
    end: Option<Position>,
    /// Faults that no whole unit has followed yet.
    pending: Vec<Bad>,
}

/// The units in a file. `shift`: the position in the segment at which the file begins.
struct FileBytes<'a, F> {
    window: Window<'a, F>,
    shift: u64,
}

/// A fault that is either damage or a torn tail.
#[derive(Debug)]
struct Bad {
    path: String,
    offset: u64,
    kind: DamageKind,
    what: String,
    /// The beginning of its unit. One torn unit may contain several bad records.
    unit: Position,
}

impl<F: File> LogBytes for FileBytes<'_, F> {
    type Error = Failure;

    fn bytes_at(&mut self, at: Position, count: usize) -> Result<&[u8], Failure> {
        // The file may have any length, but no segment has positions beyond these.
        let count = count.min((u32::MAX - at.offset) as usize);
        self.window.read(self.offset(at), count)
    }
}

impl<F> FileBytes<'_, F> {
    /// The offset in this file of a position in the log.
    fn offset(&self, at: Position) -> u64 {
        u64::from(at.offset) - self.shift
    }
}

impl LogWalk {
    /// Reads the next segment.
    pub fn segment<F: File>(&mut self, file: &F, path: &str, give: Give<'_>) -> Result<(), Ended> {
        let window = Window::new(file, path)?;
        let mut bytes = FileBytes { window, shift: 0 };
        self.header_and_units(&mut bytes, path, give)?;
        if bytes.window.has_unreadable() {
            self.flush(give)?; // `unreadable-is-never-torn`
        }
        bytes.window.report_unreadable(give)
    }

    /// Reads the header of a segment, and then its units. If the header is damaged, the file's name gives the segment's
    /// number.
    fn header_and_units<F: File>(
        &mut self,
        bytes: &mut FileBytes<'_, F>,
        path: &str,
        give: Give<'_>,
    ) -> Result<(), Ended> {
        let length = bytes.window.length();
        let parsed = SegmentHeader::parse(bytes.window.read(0, SEGMENT_HEADER_BYTES)?);
        let number = path.rsplit('/').next().and_then(segment_of);
        let segment = match parsed {
            Ok(header) => {
                give(path, 0, Part::Segment(header))?;
                if length == SEGMENT_HEADER_BYTES as u64 {
                    return Ok(()); // a header alone, pasted as hex
                }
                self.check_header(header, number, length, path, give)?;
                header.segment
            }
            Err(HeaderFault::Newer(found)) => {
                return Ok(give(path, 0, Part::Damage(DamageKind::SegmentHeader, newer(found, DISK_FORMAT)))?);
            }
            Err(HeaderFault::Bad(what)) => {
                self.header_damage(path, what, give)?;
                match number {
                    Some(number) => number,
                    None => return Ok(()),
                }
            }
        };

        self.units(bytes, segment, path, give)
    }

    /// Reads units without a segment, at the position that the first of them states.
    pub fn bare_units<F: File>(&mut self, file: &F, path: &str, give: Give<'_>) -> Result<(), Ended> {
        let mut window = Window::new(file, path)?;
        match UnitHeader::parse(window.read(0, UNIT_HEADER_BYTES)?) {
            Ok(unit) if unit.end_offset() > u32::MAX.into() => {
                let what = Fault::TooLong(unit.length).to_string();
                Ok(give(path, 0, Part::Damage(DamageKind::UnitHeader, what))?)
            }
            Ok(unit) => {
                give(path, 0, Part::Unit(unit))?;
                let shift = u64::from(unit.at.offset);
                self.records(&mut FileBytes { window, shift }, unit, path, give)?;
                self.flush(give)
            }
            Err(what) => Ok(give(path, 0, Part::Damage(DamageKind::UnitHeader, what))?),
        }
    }

    /// Ends the walk after the last segment. `can_be_torn`: this was the last segment of its log, so a fault at its end
    /// may be a torn tail.
    pub fn finish(mut self, can_be_torn: bool, give: Give<'_>) -> Result<(), Ended> {
        let is_one_unit = self.pending.windows(2).all(|two| two[0].unit == two[1].unit);
        if can_be_torn && is_one_unit {
            if let Some(Bad { path, offset, what, .. }) = self.pending.drain(..).next() {
                give(&path, offset, Part::TornTail(what))?;
            }
            return Ok(());
        }
        self.flush(give)
    }

    fn check_header(
        &mut self,
        header: SegmentHeader,
        number: Option<u32>,
        length: u64,
        path: &str,
        give: Give<'_>,
    ) -> Result<(), Ended> {
        if u64::from(header.size) != length {
            let what = format!("the file is {length} bytes long, its header says {}", header.size);
            self.header_damage(path, what, give)?;
        }
        if number.is_some_and(|number| number != header.segment) {
            self.header_damage(path, format!("the header is that of segment {}", header.segment), give)?;
        }
        if *self.log_id.get_or_insert(header.log_id) != header.log_id {
            self.header_damage(path, "the segment belongs to another log".into(), give)?;
        }
        Ok(())
    }

    /// Reads the units of a segment. After a bad header, it searches for the next good one.
    fn units<F: File>(
        &mut self,
        bytes: &mut FileBytes<'_, F>,
        segment: u32,
        path: &str,
        give: Give<'_>,
    ) -> Result<(), Ended> {
        let length = bytes.window.length().min(u64::from(u32::MAX) - 1) as u32;
        let mut at = beginning_of(segment);
        loop {
            let offset = u64::from(at.offset);
            let unit = match header_at(bytes, at, length, self.log_id)? {
                Ok(unit) => unit,
                Err(fault) => {
                    let next = find_unit(bytes, at.plus(1), u32::MAX, self.log_id, SLICE_BYTES)?;
                    let Some(next) = next else {
                        // Zeros, or units of an earlier use of the segment.
                        let unused = bytes.window.length().saturating_sub(offset);
                        return Ok(give(path, offset, Part::Unused(unused))?);
                    };

                    let next = next.at.offset;
                    let what = format!("{fault}; {} bytes to offset {next} are not a valid unit", next - at.offset);
                    self.bad(path, offset, DamageKind::UnitHeader, what, at);
                    at.offset = next;
                    continue;
                }
            };

            self.log_id = Some(unit.log_id);
            self.flush(give)?; // a later unit exists, so the earlier ones were synced
            self.check_chain(unit, offset, path, give)?;
            give(path, offset, Part::Unit(unit))?;
            self.records(bytes, unit, path, give)?;
            at = unit.end();
            self.end = Some(at);
        }
    }

    fn check_chain(&mut self, unit: UnitHeader, at: u64, path: &str, give: Give<'_>) -> Result<(), Ended> {
        match self.end.take().filter(|end| *end != unit.synced) {
            None => Ok(()),
            Some(end) => {
                let what = format!("the unit here continues {}, but the last intact unit ended at {end}", unit.synced);
                self.damage(path, at, DamageKind::UnitHeader, what, give)
            }
        }
    }

    /// Reads the records of a unit.
    fn records<F: File>(
        &mut self,
        bytes: &mut FileBytes<'_, F>,
        unit: UnitHeader,
        path: &str,
        give: Give<'_>,
    ) -> Result<(), Ended> {
        let mut records = UnitReader::new(unit);
        loop {
            let place = match records.next(bytes)? {
                Ok(Some(place)) => place,
                Ok(None) => return Ok(()),
                // A newer build wrote the record, so this is no torn tail, and the next start does not cut it off.
                Err(BadPart { at, kind, fault }) if matches!(fault, Fault::Newer(_)) => {
                    return self.damage(path, bytes.offset(at), kind, fault.to_string(), give);
                }
                Err(BadPart { at, kind, fault }) => {
                    self.bad(path, bytes.offset(at), kind, fault.to_string(), unit.at);
                    return Ok(());
                }
            };

            let offset = bytes.offset(place.at);
            match place.read(bytes)? {
                Ok(record) => give(path, offset, Part::Record(record))?,
                Err(Fault::Cut) => self.bad(path, offset, DamageKind::RecordHead, Fault::Cut.to_string(), unit.at),
                Err(fault) => self.bad(path, offset, DamageKind::RecordBody, fault.to_string(), unit.at),
            }
        }
    }

    fn bad(&mut self, path: &str, offset: u64, kind: DamageKind, what: String, unit: Position) {
        // Only the first fault of a unit is reported. The others have the same cause, and their number is not bounded.
        if self.pending.last().is_none_or(|last| last.unit != unit) {
            let path = path.to_owned();
            self.pending.push(Bad { path, offset, kind, what, unit });
        }
    }

    /// Reports the pending faults as damage.
    fn flush(&mut self, give: Give<'_>) -> Result<(), Ended> {
        for bad in std::mem::take(&mut self.pending) {
            give(&bad.path, bad.offset, Part::Damage(bad.kind, bad.what))?;
            self.end = None;
        }
        Ok(())
    }

    fn header_damage(&mut self, path: &str, what: String, give: Give<'_>) -> Result<(), Ended> {
        self.damage(path, 0, DamageKind::SegmentHeader, what, give)
    }

    fn damage(&mut self, path: &str, offset: u64, kind: DamageKind, what: String, give: Give<'_>) -> Result<(), Ended> {
        self.flush(give)?;
        Ok(give(path, offset, Part::Damage(kind, what))?)
    }
}
