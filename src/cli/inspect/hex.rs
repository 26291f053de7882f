//! Decodes bytes in hex whose kind is unknown. Files and units begin with a magic number; frames have a length and a
//! checksum; a record or the body of an entry must be consumed to its last byte.
//!
//! The format is that of `protocol.md`: in each line the hex ends at two spaces, and the rest is a comment.

use super::printer::Printer;
use super::show;
use crate::{CliError, CliResult};
use bytes::{Bytes, BytesMut};
use serde_json::json;
use std::io::{self, IoSlice};
use synod_engine::storage;
use synod_engine::storage::inspect::log::LogWalk;
use synod_engine::storage::inspect::{self, Kind};
use synod_engine::storage::segment::UNITS_BEGIN;
use synod_proto::wire::frame::{self, REQUEST_FRAME_BYTES_MAX};
use synod_proto::wire::record::{self, RecordKind};
use synod_proto::wire::{Record, body};

/// The name of these bytes in the output.
const PATH: &str = "hex";

/// Bytes that are read like a file.
#[derive(Debug)]
struct HexBytes(Vec<u8>);

/// Prints everything that the hex contains.
pub(super) fn show_hex(hex: &str, printer: &mut Printer) -> CliResult<()> {
    let bytes = parse(hex)?;
    let file = HexBytes(bytes);
    let kind = Kind::of(&file, PATH).map_err(CliError::usage)?;
    let Some(kind) = kind else {
        return show_message(file.0, printer);
    };

    printer.begin_file(PATH, kind.name())?;
    let give = &mut |path: &str, offset, part| printer.part(path, offset, part);
    let mut walk = LogWalk::default();
    match kind {
        Kind::Identity => inspect::identity(&file, PATH, give)?,
        Kind::Snapshot => inspect::snapshot(&file, PATH, give)?,
        Kind::Segment if file.0.len() as u64 > u64::from(UNITS_BEGIN) => {
            walk.segment(&file, PATH, give)?;
            walk.finish(true, give)?;
        }
        // Only the segment's header was given, so there is no end of the log to check.
        Kind::Segment => walk.segment(&file, PATH, give)?,
        Kind::Units => walk.bare_units(&file, PATH, give)?,
    }
    Ok(())
}

/// Prints frames, a record or a body.
fn show_message(bytes: Vec<u8>, printer: &mut Printer) -> CliResult<()> {
    let unknown = match show_frames(&bytes, printer)? {
        Ok(()) => return Ok(()),
        Err(unknown) => unknown,
    };

    let bytes = Bytes::from(bytes);
    if let Some(record) = as_record(&bytes) {
        printer.begin_file(PATH, "record")?;
        let (name, fields) = show::record(&record);
        return Ok(printer.fields(PATH, 0, name, fields)?);
    }

    let crc = crc32fast::hash(&bytes);
    if let Ok(entry) = body::parse(bytes, crc)
        && body::commands(&entry).is_ok()
    {
        printer.begin_file(PATH, "body")?;
        return Ok(printer.fields(PATH, 0, "ENTRY", show::entry(&entry))?);
    }

    Err(CliError::usage(format!("neither a frame ({unknown}) nor a record nor a body nor the beginning of a file")))
}

/// Prints consecutive frames. The inner error is the reason if the first one is not a frame.
fn show_frames(bytes: &[u8], printer: &mut Printer) -> CliResult<Result<(), String>> {
    let mut buffer = BytesMut::from(bytes);
    let mut offset = 0;
    while !buffer.is_empty() {
        let shown = match frame::next_frame(&mut buffer, REQUEST_FRAME_BYTES_MAX) {
            Ok(Some((header, body))) => {
                frame::decode(header, body).map(|frame| (header, frame)).map_err(|error| error.to_string())
            }
            Ok(None) => Err(format!("{} bytes are missing", frame::bytes_missing(&buffer))),
            Err(error) => Err(error.to_string()),
        };

        match shown {
            Ok((header, frame)) => {
                if offset == 0 {
                    printer.begin_file(PATH, "frames")?;
                }
                printer.fields(PATH, offset as u64, frame.name(), show::frame(header, &frame))?;
            }
            Err(what) if offset == 0 => return Ok(Err(what)),
            Err(what) => {
                printer.damage += 1; // the start of the next frame is unknown
                printer.fields(PATH, offset as u64, "NO_FRAME", json!({ "what": what }))?;
                return Ok(Ok(()));
            }
        }
        offset = bytes.len() - buffer.len();
    }

    if offset == 0 {
        return Ok(Err("no bytes".into()));
    }
    Ok(Ok(()))
}

/// Kind, head and body in sequence, as in the examples of `protocol.md`.
fn as_record(bytes: &Bytes) -> Option<Record> {
    let kind = RecordKind::from_byte(*bytes.first()?).ok()?;
    let rest = bytes.slice(1..);
    let body = record::body_of_head(kind, &rest).ok()?;
    let head_bytes = rest.len().checked_sub(body.map_or(0, |body| body.length))?;
    let body = body.map(|_| rest.slice(head_bytes..));
    Record::decode(kind, &rest[..head_bytes], body).ok()
}

fn parse(hex: &str) -> CliResult<Vec<u8>> {
    let mut bytes = Vec::new();
    for (number, line) in (1..).zip(hex.lines()) {
        // After two spaces, the rest of the line is a comment.
        let before_comment = line.trim_start().split("  ").next().unwrap_or_default();
        let digits: Vec<u8> = before_comment.bytes().filter(|byte| !byte.is_ascii_whitespace()).collect();
        let decoded =
            ::hex::decode(digits).map_err(|error| CliError::usage(format!("line {number} is not hex: {error}")))?;
        bytes.extend(decoded);
    }
    Ok(bytes)
}

impl storage::File for HexBytes {
    fn write_at(&mut self, _: &[IoSlice<'_>], _: u64) -> io::Result<usize> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let from = self.0.get(offset as usize..).unwrap_or_default();
        let count = from.len().min(buffer.len());
        buffer[..count].copy_from_slice(&from[..count]);
        Ok(count)
    }

    fn truncate(&mut self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn sync(&mut self) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn begin_write_out(&self, _offset: u64, _length: u64) {}

    fn forget_cached(&self, _: u64, _: u64) {}

    fn length(&self) -> io::Result<u64> {
        Ok(self.0.len() as u64)
    }
}
