//! Segments: the files of the log, their names and headers, and their creation in advance.
//!
//! A new segment is written under a temporary name, filled with zeros and synced before it gets its final name. So a
//! file with a final name is always whole: it has a good header and the size that the header states. Appending a unit
//! changes neither length nor allocation, which keeps a sync short.
//!
//! A segment that the log no longer needs becomes a spare: it gets a temporary name again, and a new header turns it
//! into the next segment. So a log in steady use neither allocates nor frees disk space. A journalling file system
//! would have to record that, and every sync would wait for it. The old units stay in the file until new ones overwrite
//! them. Each names the segment that it was written to, so none is mistaken for a unit of this one.
//!
//! A sync that changes no file metadata is about twice as fast. That is also why new segments get real zeros: with
//! `fallocate`, the file system would journal every first write. The log goes through the page cache, because
//! `O_DIRECT` helps a single client a little, but slows large values more.
//!
//! A spare is not zeroed before reuse, which halves the bytes written. Zeroing would help in only two rare cases:
//!
//! * A damaged last unit that is followed by one with a torn header would be recognized as damage, and not taken for a
//!   torn tail.
//! * A client could store a value that looks like a log record at exactly the right offset, and a torn write could lose
//!   exactly the sectors that overwrite it. A client cannot forge a unit, because its header contains the log's secret
//!   id.
//!
//! Not here: the content of a segment (unit.rs).

pub use super::file_names::{segment_name, segment_of};

use super::buffer::with_crc;
use super::directory::{rename, sync_directory};
use super::error::{Damage, DamageKind, Failure, OpenError};
use super::file_names::TEMPORARY_SUFFIX;
use super::files::{File, Files};
use super::format::DISK_FORMAT;
use super::unit::{Position, UnitBuffer};
use super::unreadable::{self, Retry};
use std::io::IoSlice;
use synod_proto::wire::bytes::Reader;

/// First bytes of every segment.
pub(crate) const SEGMENT_MAGIC: &[u8; 8] = b"SYNODWAL";
/// Bytes of a segment's header.
pub const SEGMENT_HEADER_BYTES: usize = 36;
/// Position of the first unit. The header has a page of its own, so that writing a unit never touches it.
pub const UNITS_BEGIN: u32 = 4096;

/// The position of the first unit of a segment.
pub(super) fn beginning_of(segment: u32) -> Position {
    Position { segment, offset: UNITS_BEGIN }
}

/// Reads and checks the header of a segment, and returns the size of the segment.
pub(super) fn check_header<Fs: Files>(files: &Fs, segment: u32, log_id: u64, retry: Retry) -> Result<u32, OpenError> {
    let name = segment_name(segment);
    let path = files.path(&name);
    let failed = |source| Failure::new("read", path.clone(), source);
    let file = files.open(&name).map_err(failed)?;
    let length = file.length().map_err(failed)?;

    let damage = |what: String| Damage { file: path.clone(), offset: 0, kind: DamageKind::SegmentHeader, what };
    if length < u64::from(UNITS_BEGIN) {
        return Err(damage(format!("the file is {length} bytes long, too short for a segment's header")).into());
    }

    let mut header = [0; SEGMENT_HEADER_BYTES];
    unreadable::read(&file, &path, &mut header, 0, retry)??;
    let stated = decode_header(&header, segment, log_id).map_err(|fault| match fault {
        HeaderFault::Newer(found) => OpenError::NewerFormat { file: path.clone(), found, supported: DISK_FORMAT },
        HeaderFault::Bad(what) => damage(what).into(),
    })?;

    if u64::from(stated) != length {
        return Err(damage(format!("the file is {length} bytes long, its header says {stated}")).into());
    }
    Ok(stated)
}

/// The header of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentHeader {
    /// Format of the file.
    pub format: u32,
    /// Number of the segment.
    pub segment: u32,
    /// Bytes of the file.
    pub size: u32,
    /// Which log it belongs to.
    pub log_id: u64,
}

/// Why a segment's header is refused.
pub(super) enum HeaderFault {
    Newer(u32),
    Bad(String),
}

impl SegmentHeader {
    /// The header's bytes.
    pub fn encode(&self) -> Vec<u8> {
        with_crc(|out| {
            out.slice(SEGMENT_MAGIC);
            out.u32(self.format);
            out.u32(self.segment);
            out.u32(0);
            out.u32(self.size);
            out.u64(self.log_id);
        })
    }

    /// Decodes the header of any segment of any log.
    pub(super) fn parse(bytes: &[u8]) -> Result<SegmentHeader, HeaderFault> {
        let words = |error| HeaderFault::Bad(format!("segment header: {error}"));
        let mut from = Reader::copying(bytes);
        let magic = from.slice(SEGMENT_MAGIC.len(), "magic").map_err(words)?;
        if magic != SEGMENT_MAGIC {
            return Err(HeaderFault::Bad("segment header has a wrong magic number".into()));
        }

        let format = from.u32("format").map_err(words)?;
        let segment = from.u32("segment").map_err(words)?;
        from.u32("reserved").map_err(words)?;
        let size = from.u32("size").map_err(words)?;
        let log_id = from.u64("log id").map_err(words)?;
        let stated = from.u32("crc").map_err(words)?;

        let computed = crc32fast::hash(&bytes[..SEGMENT_HEADER_BYTES - 4]);
        if stated != computed {
            return Err(HeaderFault::Bad(format!("segment header has crc {computed:08x}, expected {stated:08x}")));
        }

        // The format is checked after the checksum, so that a flipped bit is damage and not a newer format. A format
        // with another place for the checksum is recognised by `IDENTITY`, which is read first.
        if format > DISK_FORMAT {
            return Err(HeaderFault::Newer(format));
        }
        Ok(SegmentHeader { format, segment, size, log_id })
    }
}

fn decode_header(bytes: &[u8], segment: u32, log_id: u64) -> Result<u32, HeaderFault> {
    let header = SegmentHeader::parse(bytes)?;
    if header.segment != segment {
        return Err(HeaderFault::Bad(format!("the header is that of segment {}", header.segment)));
    }
    if header.log_id != log_id {
        return Err(HeaderFault::Bad("the segment belongs to another data directory".into()));
    }
    Ok(header.size)
}

/// A segment that is being created in slices, so that no turn waits for all of it.
#[derive(Debug)]
pub(super) struct NewSegment<F> {
    segment: u32,
    size: u32,
    written: u32,
    file: F,
}

impl<F: File> NewSegment<F> {
    /// Begins a segment under its temporary name. A spare segment of the same size is reused and needs only a sync and
    /// a name.
    pub(super) fn begin<Fs: Files<File = F>>(
        files: &Fs,
        header: SegmentHeader,
        spare: Option<u32>,
    ) -> Result<NewSegment<F>, Failure> {
        let SegmentHeader { segment, size, .. } = header;
        assert!(size > UNITS_BEGIN, "a segment of {size} bytes has no room for units");
        let name = temporary_name(segment);
        let failed = |source| Failure::new("create", files.path(&name), source);

        let opened = match spare {
            Some(spare) => {
                files.rename(&temporary_name(spare), &name).map_err(failed)?;
                files.open(&name)
            }
            None => files.create(&name),
        };
        let mut file = opened.map_err(failed)?;

        let header = header.encode();
        if let Err(source) = file.write_all_at(&mut [IoSlice::new(&header)], 0) {
            let failure = failed(source);
            // On a copy-on-write disk, even overwriting a spare needs space. Removing the file frees the most that this
            // node can.
            if failure.is_no_space() {
                Self::abandon(files, segment);
            }
            return Err(failure);
        }

        let written = if spare.is_some() { size } else { header.len() as u32 };
        Ok(NewSegment { segment, size, written, file })
    }

    /// Writes the first unit after the header. Must come before any other write.
    pub(super) fn put_unit<Fs: Files<File = F>>(&mut self, files: &Fs, unit: &UnitBuffer) -> Result<(), Failure> {
        let name = temporary_name(self.segment);
        let failed = |source| Failure::new("write to", files.path(&name), source);
        let gap = u64::from(UNITS_BEGIN - self.written);
        self.file.write_zeros(self.written.into(), gap).map_err(failed)?;
        let written = self.file.write_all_at(&mut unit.pieces(), UNITS_BEGIN.into());
        written.map_err(failed)?;
        self.written = UNITS_BEGIN + unit.length() as u32;
        Ok(())
    }

    /// Writes at most `bytes_max` of the missing zeros. After the last, syncs the file and gives it its final name.
    /// Returns whether the segment is ready.
    pub(super) fn advance<Fs: Files<File = F>>(&mut self, files: &Fs, bytes_max: u32) -> Result<bool, Failure> {
        let count = (self.size - self.written).min(bytes_max);
        let failed = |source| Failure::new("preallocate", files.path(&temporary_name(self.segment)), source);
        if count > 0 {
            let written = self.file.write_zeros(self.written.into(), count.into());
            written.map_err(failed)?;
            self.file.begin_write_out(self.written.into(), count.into());
            self.written += count;
        }

        if self.written < self.size {
            return Ok(false);
        }

        self.file.sync().map_err(failed)?;
        rename(files, &temporary_name(self.segment), &segment_name(self.segment))?;
        sync_directory(files)?;
        Ok(true)
    }

    /// Frees the space that the unfinished segment took on a full disk. If that fails, the next start removes the file.
    pub(super) fn abandon<Fs: Files<File = F>>(files: &Fs, segment: u32) {
        let name = temporary_name(segment);
        if let Err(error) = files.remove(&name) {
            log::debug!("cannot remove {}: {error}", files.path(&name));
        }
    }

    /// Bytes that need no further write.
    pub(super) fn written(&self) -> u32 {
        self.written
    }

    /// Bytes of the whole segment.
    pub(super) fn size(&self) -> u32 {
        self.size
    }
}

/// The name of a segment that is unfinished or spare.
pub(super) fn temporary_name(segment: u32) -> String {
    format!("{}{TEMPORARY_SUFFIX}", segment_name(segment))
}

#[cfg(test)]
mod tests {
    use super::super::sim::SimDisk;
    use super::*;

    fn header(segment: u32, size: u32) -> SegmentHeader {
        SegmentHeader { format: DISK_FORMAT, segment, size, log_id: 7 }
    }

    #[test]
    fn only_a_segments_own_name_means_it() {
        assert_eq!(segment_of("wal-0000000012.log"), Some(12));
        for name in ["wal-12.log", "wal-0000000012.log.tmp", "wal-00000000+1.log", "IDENTITY", "wal-9999999999.log"] {
            assert_eq!(segment_of(name), None, "{name}");
        }
    }

    #[test]
    fn a_segment_is_made_in_slices_and_named_when_whole() {
        let disk = SimDisk::new(1);
        let mut segment = NewSegment::begin(&disk, header(1, 10_000), None).unwrap();
        assert!(!segment.advance(&disk, 5_000).unwrap());
        assert_eq!(disk.list().unwrap(), ["wal-0000000001.log.tmp"]);
        assert!(segment.advance(&disk, 5_000).unwrap());
        disk.crash();
        assert_eq!(check_header(&disk, 1, 7, Retry::Wait).unwrap(), 10_000);
        assert_eq!(disk.contents("wal-0000000001.log").unwrap().len(), 10_000);
    }

    #[test]
    fn each_fault_of_a_header_is_named() {
        let disk = SimDisk::new(1);
        let mut segment = NewSegment::begin(&disk, header(1, 10_000), None).unwrap();
        segment.advance(&disk, u32::MAX).unwrap();
        let name = segment_name(1);
        assert!(check_header(&disk, 1, 8, Retry::Wait).unwrap_err().to_string().contains("another data directory"));
        disk.flip_bit(&name, 9, 3);
        let error = check_header(&disk, 1, 7, Retry::Wait).unwrap_err().to_string();
        assert!(error.contains("wal-0000000001.log is damaged at offset 0"), "{error}");
        disk.overwrite(&name, 0, &header(2, 10_000).encode());
        assert!(check_header(&disk, 1, 7, Retry::Wait).unwrap_err().to_string().contains("segment 2"));
        disk.overwrite(&name, 0, &header(1, 9_999).encode());
        assert!(check_header(&disk, 1, 7, Retry::Wait).unwrap_err().to_string().contains("10000 bytes long"));
    }
}
