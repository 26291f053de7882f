//! One non-blocking socket with its buffers. Any error ends the connection, and nothing else.

use crate::frame::{self, PREFIX_BYTES};
use mio::net::TcpStream;
use std::io::{self, ErrorKind, Read, Write};
use synod_paxos::NodeId;
use synod_proto::wire::frame::{FRAME_BYTES_MAX, HEADER_BYTES};
use synod_proto::wire::{self, Frame};

/// The most that one connection reads in a turn, so that it cannot starve the others. It also limits a line of text.
const READ_BYTES: usize = 64 << 10;
/// A connection is closed if its other side is this far behind in reading. The longest promise fits.
const OUTPUT_BYTES_MAX: usize = 32 << 20;

/// Who is at the other side.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remote {
    /// It has connected, and said nothing yet.
    Unknown,
    /// This node has connected to a peer, and sends its messages here.
    Outgoing(NodeId),
    /// A peer has connected, and its messages arrive here.
    Incoming(NodeId),
    /// A client with the binary protocol.
    Binary,
    /// A person with netcat. Answers have no request id, so the next line is read only once the last is answered.
    Text { is_waiting: bool },
}

pub struct Connection {
    stream: TcpStream,
    pub remote: Remote,
    /// mio reports a socket only when it *becomes* ready, so this stays set until a read would block.
    pub is_readable: bool,
    input: Vec<u8>,
    output: Vec<u8>,
}

impl Connection {
    pub fn new(stream: TcpStream, remote: Remote) -> Connection {
        Connection { stream, remote, is_readable: false, input: Vec::new(), output: Vec::new() }
    }

    /// Whether there is input to handle without another event from mio.
    pub fn has_work(&self) -> bool {
        match self.remote {
            Remote::Text { is_waiting } => {
                !is_waiting && self.output.is_empty() && (self.is_readable || self.has_line())
            }
            _ => self.is_readable,
        }
    }

    fn has_line(&self) -> bool {
        matches!(self.remote, Remote::Text { .. }) && self.input.contains(&b'\n')
    }

    /// Reads once. The end of the stream is an error, so lines that have arrived are handled first.
    pub fn read(&mut self) -> io::Result<()> {
        if self.has_line() {
            return Ok(());
        }

        // The input is now at most one incomplete line or frame.
        let is_text = matches!(self.remote, Remote::Text { .. });
        let limit = if is_text { READ_BYTES } else { PREFIX_BYTES + FRAME_BYTES_MAX };
        let Some(space @ 1..) = limit.checked_sub(self.input.len()) else {
            return Err(io::Error::other(format!("a line or frame is longer than {limit} bytes")));
        };

        let mut chunk = [0; READ_BYTES];
        match self.stream.read(&mut chunk[..space.min(READ_BYTES)]) {
            Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
            Ok(count) => self.input.extend_from_slice(&chunk[..count]),
            Err(error) if must_wait(&error) => self.is_readable = false,
            Err(error) => return Err(error),
        }

        // A frame begins with the high byte of its length, which is zero.
        if self.remote == Remote::Unknown && self.input.first().is_some_and(|byte| *byte != 0) {
            self.remote = Remote::Text { is_waiting: false };
        }
        Ok(())
    }

    pub fn take_line(&mut self) -> Option<Vec<u8>> {
        let end = self.input.iter().position(|byte| *byte == b'\n')?;
        Some(self.input.drain(..=end).collect())
    }

    /// The next frame and its request id, once all of it has arrived.
    pub fn take_frame(&mut self) -> io::Result<Option<(Frame, u64)>> {
        let Some(payload) = frame::first(&self.input, 0)? else {
            return Ok(None);
        };
        let length = PREFIX_BYTES + payload.len();

        let header = wire::frame::peek_header(&self.input[..length]);
        let header = header.ok_or_else(|| io::Error::other("a frame is too short"))?.map_err(io::Error::other)?;
        let body = self.input[HEADER_BYTES..length].to_vec();
        self.input.drain(..length);

        let frame = wire::frame::decode(header, body.into()).map_err(io::Error::other)?;
        Ok(Some((frame, header.request_id)))
    }

    pub fn send_line(&mut self, line: &str) {
        self.output.extend(line.bytes().chain(*b"\n"));
    }

    /// Buffers a frame. Beyond the limit it is dropped, and the next `flush` fails.
    pub fn send(&mut self, frame: &Frame, request_id: u64) {
        if self.output.len() <= OUTPUT_BYTES_MAX {
            wire::frame::encode(frame, request_id, &mut self.output);
        }
    }

    /// Writes as much of the output as the socket takes.
    pub fn flush(&mut self) -> io::Result<()> {
        if self.output.len() > OUTPUT_BYTES_MAX {
            return Err(io::Error::other("the other side does not read"));
        }

        while !self.output.is_empty() {
            match self.stream.write(&self.output) {
                Ok(count) => drop(self.output.drain(..count)),
                Err(error) if must_wait(&error) => break,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

/// Some systems report `NotConnected` while a connection is being established.
fn must_wait(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::NotConnected)
}
