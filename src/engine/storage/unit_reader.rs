//! Reads the units of a log, wherever their bytes are.
//!
//! The start and catch-up read the segments of a directory (`reader`), the scrub reads slices within its budget
//! (`scrub`), and `inspect` reads one file at a time, which may belong to no log. All of them take units apart here.
//!
//! * `check-length-first`: No length is used before a checksum over it was compared, and a record ends within its unit.
//!   So damage never makes a caller allocate more than the unit has.
//!
//! Not here: the order of units and the consequences of a fault, which differ between the callers.

use super::error::DamageKind;
use super::unit::{self, Fault, Position, RECORD_PREFIX_BYTES, RecordHead, UNIT_HEADER_BYTES, UNIT_MAGIC, UnitHeader};
use bytes::Bytes;
use synod_proto::wire::Record;

/// Bytes of a log.
pub(super) trait LogBytes {
    /// Why bytes cannot be read.
    type Error;

    /// `count` bytes at `at`; fewer if the file or the slice ends earlier.
    fn bytes_at(&mut self, at: Position, count: usize) -> Result<&[u8], Self::Error>;
}

/// Reads the records of one unit in order.
#[derive(Clone, Copy, Debug)]
pub(super) struct UnitReader {
    unit: UnitHeader,
    /// Of the next record.
    at: Position,
    /// Records read so far.
    seen: u32,
}

/// A record whose head is good. Its body has not been read.
#[derive(Clone, Copy, Debug)]
pub(super) struct RecordPlace {
    pub(super) at: Position,
    pub(super) head: RecordHead,
    /// Prefix and head.
    pub(super) head_bytes: usize,
    /// Prefix, head and body.
    pub(super) bytes: usize,
}

/// A fault, and the part of the log that it is in.
#[derive(Debug)]
pub(super) struct BadPart {
    pub(super) at: Position,
    pub(super) kind: DamageKind,
    pub(super) fault: Fault,
}

/// The header of the unit at `at`, which must end at `limit` or earlier. `log_id`: `None` accepts a unit of any log.
pub(super) fn header_at<B: LogBytes>(
    bytes: &mut B,
    at: Position,
    limit: u32,
    log_id: Option<u64>,
) -> Result<Result<UnitHeader, Fault>, B::Error> {
    let header = bytes.bytes_at(at, UNIT_HEADER_BYTES)?;
    if header.len() < UNIT_HEADER_BYTES {
        return Ok(Err(Fault::NoHeader));
    }
    Ok(match UnitHeader::decode(header, at, log_id) {
        Ok(unit) if unit.end_offset() > limit.into() => Err(Fault::TooLong(unit.length)),
        decoded => decoded.map_err(Fault::Bad),
    })
}

/// The first unit from `from` on that [`header_at`] accepts. Reads about `slice_bytes` at once.
pub(super) fn find_unit<B: LogBytes>(
    bytes: &mut B,
    from: Position,
    limit: u32,
    log_id: Option<u64>,
    slice_bytes: usize,
) -> Result<Option<UnitHeader>, B::Error> {
    let magic = UNIT_MAGIC.to_be_bytes();
    let mut at = from;
    while at.offset < limit {
        // Slices overlap by less than a magic, so that none is missed between two.
        let slice = bytes.bytes_at(at, slice_bytes + magic.len() - 1)?;
        if slice.len() < magic.len() {
            break;
        }
        for start in offsets_of(magic, slice) {
            if let Ok(unit) = header_at(bytes, at.plus(start), limit, log_id)? {
                return Ok(Some(unit));
            }
        }
        at = at.plus(slice_bytes.min((limit - at.offset) as usize) as u32);
    }
    Ok(None)
}

/// Where `magic` occurs in `slice`. Most of a segment's unused space is zeros, which `contains` skips quickly.
fn offsets_of(magic: [u8; 4], slice: &[u8]) -> Vec<u32> {
    const PART_BYTES: usize = 512;
    let parts = (0..).step_by(PART_BYTES).zip(slice.chunks(PART_BYTES));
    let candidates = parts.filter(|(_, part)| part.contains(&magic[0]));
    let offsets = candidates.flat_map(|(begin, part)| begin..begin + part.len());
    let found = offsets.filter(|offset| slice[*offset..].starts_with(&magic));
    found.map(|offset| offset as u32).collect()
}

/// The record at `at`, which must end at `end` or earlier.
pub(super) fn record_at<B: LogBytes>(
    bytes: &mut B,
    at: Position,
    end: u64,
) -> Result<Result<RecordPlace, Fault>, B::Error> {
    let bad = |what| Ok(Err(Fault::Bad(what)));
    let left = (end - u64::from(at.offset)) as usize;
    if left < RECORD_PREFIX_BYTES {
        return bad(format!("{left} bytes left over after the unit's last record"));
    }

    let prefix = bytes.bytes_at(at, RECORD_PREFIX_BYTES)?;
    if prefix.len() < RECORD_PREFIX_BYTES {
        return Ok(Err(Fault::Cut));
    }
    let head_bytes = match unit::head_bytes(prefix) {
        Ok(count) if count <= left => count,
        Ok(count) => return bad(format!("record head of {count} bytes, {left} are left in the unit")),
        Err(what) => return bad(what),
    };

    let head = bytes.bytes_at(at, head_bytes)?;
    if head.len() < head_bytes {
        return Ok(Err(Fault::Cut));
    }
    let head = match unit::check_head(head, at) {
        Ok(head) => head,
        Err(fault) => return Ok(Err(fault)),
    };

    let bytes = head_bytes + head.body.map_or(0, |body| body.length);
    if bytes > left {
        return bad(format!("record of {bytes} bytes, {left} are left in the unit"));
    }
    Ok(Ok(RecordPlace { at, head, head_bytes, bytes }))
}

impl RecordPlace {
    /// Reads the whole record and checks its body.
    pub(super) fn read<B: LogBytes>(&self, bytes: &mut B) -> Result<Result<Record, Fault>, B::Error> {
        let all = bytes.bytes_at(self.at, self.bytes)?;
        if all.len() < self.bytes {
            return Ok(Err(Fault::Cut));
        }
        let (head, body) = all.split_at(self.head_bytes);
        Ok(unit::decode(self.head, head, Bytes::copy_from_slice(body)).map_err(Fault::Bad))
    }
}

impl UnitReader {
    /// Begins with the first record of `unit`.
    pub(super) fn new(unit: UnitHeader) -> UnitReader {
        UnitReader { unit, at: unit.at.plus(UNIT_HEADER_BYTES as u32), seen: 0 }
    }

    /// The header of the unit.
    pub(super) fn header(&self) -> UnitHeader {
        self.unit
    }

    /// The next record, or `None` after the last. After a fault, the next call meets the same one.
    pub(super) fn next<B: LogBytes>(
        &mut self,
        bytes: &mut B,
    ) -> Result<Result<Option<RecordPlace>, BadPart>, B::Error> {
        let UnitReader { unit, at, seen } = *self;
        if at == unit.end() {
            if seen == unit.records {
                return Ok(Ok(None));
            }
            let what = format!("the unit holds {seen} records, its header says {}", unit.records);
            return Ok(Err(BadPart { at: unit.at, kind: DamageKind::UnitHeader, fault: Fault::Bad(what) }));
        }

        let kind = DamageKind::RecordHead;
        match record_at(bytes, at, unit.end_offset())? {
            Ok(place) => {
                self.at = at.plus(place.bytes as u32);
                self.seen += 1;
                Ok(Ok(Some(place)))
            }
            Err(fault) => Ok(Err(BadPart { at, kind, fault })),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{accepted, ballot};
    use super::super::unit::UnitBuffer;
    use super::*;
    use std::convert::Infallible;
    use synod_paxos::Slot;

    const AT: Position = Position { segment: 2, offset: 4096 };

    /// A unit of which only a part has been read.
    struct Part<'a>(&'a [u8]);

    impl LogBytes for Part<'_> {
        type Error = Infallible;

        fn bytes_at(&mut self, at: Position, count: usize) -> Result<&[u8], Infallible> {
            let rest = self.0.get((at.offset - AT.offset) as usize..).unwrap_or_default();
            Ok(&rest[..count.min(rest.len())])
        }
    }

    #[test]
    fn a_unit_cut_anywhere_gives_its_whole_records_and_goes_on_when_the_rest_is_there() {
        let records = [ballot(3), ballot(4)].map(Record::Promised);
        let records = [&records[..], &[accepted(1, 50), Record::ChosenUpto(Slot(1))]].concat();
        let mut buffer = UnitBuffer::default();
        assert_eq!(buffer.fill(&records, usize::MAX), records.len());
        buffer.place(AT, AT, 7);
        let all: Vec<u8> = buffer.pieces().iter().flat_map(|piece| piece.to_vec()).collect();
        for cut in 0..=all.len() {
            let mut part = Part(&all[..cut]);
            let mut whole = Part(&all);
            let Ok(header) = header_at(&mut part, AT, u32::MAX, Some(7));
            let Ok(header) = header else {
                assert!(cut < UNIT_HEADER_BYTES, "the header is whole in {cut} bytes");
                continue;
            };
            let mut unit = UnitReader::new(header);
            let mut found = Vec::new();
            loop {
                let Ok(next) = unit.next(&mut part);
                let place = match next {
                    Ok(Some(place)) => place,
                    Ok(None) => break,
                    Err(BadPart { fault, .. }) => {
                        assert!(matches!(fault, Fault::Cut), "cut at {cut}: {fault}");
                        let Ok(next) = unit.next(&mut whole);
                        next.unwrap().expect("the unit has another record")
                    }
                };
                let Ok(record) = place.read(&mut part);
                assert_eq!(record.is_ok(), place.at.offset as usize + place.bytes <= 4096 + cut);
                let Ok(record) = place.read(&mut whole);
                found.push(record.unwrap());
            }
            assert_eq!(found, records, "cut at {cut}");
        }
    }
}
