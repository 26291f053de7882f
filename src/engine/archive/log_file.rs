//! The contents of a log file: [`MAGIC`], and then CHOSEN frames of the wire protocol, with consecutive slots.

use super::names::LogName;
use bytes::BytesMut;
use std::io::{self, BufRead, ErrorKind, Read};
use synod_paxos::{Entry, Message, Slot};
use synod_proto::wire::Frame;
use synod_proto::wire::frame::{self, FRAME_BYTES_MAX, HEADER_BYTES};

/// The last byte is the version of the format.
pub const MAGIC: &[u8; 8] = b"SYNODAR1";

/// Reads a log file one frame at a time.
pub struct LogReader<R> {
    file: R,
    next: Slot,
    last: Slot,
}

impl<R: BufRead> LogReader<R> {
    /// Reads the beginning of the file with this name.
    pub fn new(mut file: R, name: &LogName) -> io::Result<LogReader<R>> {
        let mut magic = [0; MAGIC.len()];
        fill(&mut file, &mut magic)?;
        if magic != *MAGIC {
            return Err(invalid("it does not begin like a log file of this release"));
        }
        Ok(LogReader { file, next: name.first, last: name.end.slot })
    }

    /// The entries of the next frame, with their slots. `None`: the file has ended where its name says.
    pub fn next_frame(&mut self) -> io::Result<Option<impl Iterator<Item = (Slot, Entry)> + use<R>>> {
        if self.next > self.last {
            return if self.file.fill_buf()?.is_empty() {
                Ok(None)
            } else {
                Err(invalid("unexpected bytes follow its last slot"))
            };
        }
        let first = self.next.0;
        let entries = read_frame(&mut self.file, self.next, self.last)?;
        self.next.0 += entries.len() as u64;
        Ok(Some((first..).map(Slot).zip(entries)))
    }
}

/// Reads and verifies one frame, which must begin with slot `next`, and must not go beyond `last`.
pub fn read_frame(from: &mut impl Read, next: Slot, last: Slot) -> io::Result<Vec<Entry>> {
    let broken = |error: &dyn std::error::Error| invalid(&format!("the frame of slot {next}: {error}"));

    let mut buffer = BytesMut::new();
    let mut missing = HEADER_BYTES;
    let (header, body) = loop {
        let length = buffer.len();
        buffer.resize(length + missing, 0);
        fill(from, &mut buffer[length..])?;
        match frame::next_frame(&mut buffer, FRAME_BYTES_MAX).map_err(|error| broken(&error))? {
            Some(frame) => break frame,
            None => missing = frame::bytes_missing(&buffer),
        }
    };

    match frame::decode(header, body).map_err(|error| broken(&error))? {
        Frame::Paxos(Message::Chosen { first, entries, .. })
            if first == next && (next.0..=last.0).contains(&(next.0 + entries.len() as u64 - 1)) =>
        {
            Ok(entries)
        }
        _ => Err(invalid(&format!("found another frame where slot {next} was expected"))),
    }
}

fn fill(from: &mut impl Read, buffer: &mut [u8]) -> io::Result<()> {
    from.read_exact(buffer).map_err(|error| match error.kind() {
        ErrorKind::UnexpectedEof => invalid("its end is cut off"),
        _ => error,
    })
}

fn invalid(words: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, words)
}
