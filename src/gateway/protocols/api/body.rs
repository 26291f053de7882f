//! The body of a request, with a length or in chunks.
//!
//! A request stays in the connection's input until it is complete, where the memory budget and the deadline of an
//! unfinished request apply to it.

use super::response::ApiError;
use bytes::{Buf, Bytes, BytesMut};
use httparse::Status;
use std::ops::Range;

/// Maximum bytes of the line that begins a chunk, or of one trailer.
const LINE_BYTES_MAX: usize = 1024;
/// Maximum bytes of all those lines in one body.
const FRAMING_BYTES_MAX: usize = 256 * 1024;

/// How a request marks the end of its body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Framing {
    Length(u64),
    Chunked,
}

/// A body that is being received.
#[derive(Debug)]
pub(super) enum Body {
    Length(usize),
    Chunked(Chunks),
}

/// The progress through a chunked body, so that each chunk is examined once while the rest arrives.
#[derive(Debug)]
pub(super) struct Chunks {
    bytes_max: usize,
    /// Bytes of the complete chunks and trailers, and of the content among them.
    scanned: usize,
    content: usize,
    /// The last chunk was seen, and trailers follow.
    has_last: bool,
}

/// One chunk: where its content is, and where the next one begins.
struct Chunk {
    content: Range<usize>,
    end: usize,
}

impl Body {
    /// # Errors
    /// It is announced to be longer than `bytes_max`.
    pub(super) fn new(framing: Framing, bytes_max: usize) -> Result<Body, ApiError> {
        match framing {
            Framing::Length(length) if length > bytes_max as u64 => Err(too_large(bytes_max)),
            Framing::Length(length) => Ok(Body::Length(length as usize)),
            Framing::Chunked => Ok(Body::Chunked(Chunks { bytes_max, scanned: 0, content: 0, has_last: false })),
        }
    }

    /// Removes the request from `input` if it is complete, and returns its body.
    pub(super) fn take(&mut self, input: &mut BytesMut, head_bytes: usize) -> Result<Option<Bytes>, ApiError> {
        match self {
            Body::Length(length) if input.len() < head_bytes + *length => Ok(None),
            Body::Length(length) => {
                input.advance(head_bytes);
                Ok(Some(match *length {
                    0 => Bytes::new(),
                    length => input.split_to(length).freeze(),
                }))
            }
            Body::Chunked(chunks) => {
                let encoded = &input[head_bytes..];
                if !chunks.scan(encoded)? {
                    return Ok(None);
                }

                let mut body = Vec::with_capacity(chunks.content);
                let mut at = 0;
                while body.len() < chunks.content
                    && let Some(chunk) = chunk_at(encoded, at, chunks.bytes_max)?
                {
                    body.extend_from_slice(&encoded[chunk.content]);
                    at = chunk.end;
                }

                input.advance(head_bytes + chunks.scanned);
                Ok(Some(body.into()))
            }
        }
    }

    /// Bytes that must still arrive after the `received` ones; 0 if that is not known.
    pub(super) fn missing(&self, received: usize) -> usize {
        match self {
            Body::Length(length) => length.saturating_sub(received),
            Body::Chunked(_) => 0,
        }
    }
}

impl Chunks {
    /// Checks the chunks that have arrived since the last call, without copying them. Returns whether the body is
    /// complete.
    fn scan(&mut self, encoded: &[u8]) -> Result<bool, ApiError> {
        loop {
            if self.scanned - self.content > FRAMING_BYTES_MAX {
                return Err(ApiError::too_large("the body has too many chunks: send larger ones"));
            }

            // After the last chunk come trailer lines, which end with an empty one.
            if self.has_last {
                let Some(trailer) = line_at(encoded, self.scanned)? else {
                    return Ok(false);
                };
                self.scanned += trailer.len();
                if trailer == b"\r\n" {
                    return Ok(true);
                }
                continue;
            }

            let chunk = chunk_at(encoded, self.scanned, self.bytes_max)?;
            if chunk.as_ref().is_some_and(|chunk| self.content + chunk.content.len() > self.bytes_max) {
                return Err(too_large(self.bytes_max));
            }
            let Some(chunk) = chunk.filter(|chunk| chunk.end <= encoded.len()) else {
                return Ok(false);
            };

            self.has_last = chunk.content.is_empty();
            if !self.has_last && &encoded[chunk.content.end..chunk.end] != b"\r\n" {
                return Err(malformed());
            }
            self.scanned = chunk.end;
            self.content += chunk.content.len();
        }
    }
}

/// The chunk that begins at `at`, whose content may not have arrived. `None`: its first line is incomplete.
fn chunk_at(encoded: &[u8], at: usize, bytes_max: usize) -> Result<Option<Chunk>, ApiError> {
    let Some(line) = line_at(encoded, at)? else {
        return Ok(None);
    };
    let size = match httparse::parse_chunk_size(line) {
        Ok(Status::Complete((_, size))) if size > bytes_max as u64 => return Err(too_large(bytes_max)),
        Ok(Status::Complete((_, size))) if line[0].is_ascii_hexdigit() => size as usize,
        _ => return Err(malformed()),
    };
    let content = at + line.len()..at + line.len() + size;
    let end = content.end + if size == 0 { 0 } else { 2 };
    Ok(Some(Chunk { content, end }))
}

/// The line that begins at `at`, with its CRLF. `None`: it is incomplete.
fn line_at(encoded: &[u8], at: usize) -> Result<Option<&[u8]>, ApiError> {
    let rest = &encoded[at..encoded.len().min(at + LINE_BYTES_MAX)];
    match rest.iter().position(|byte| *byte == b'\n') {
        Some(end) if rest[..end].ends_with(b"\r") => Ok(Some(&rest[..=end])),
        None if rest.len() < LINE_BYTES_MAX => Ok(None),
        _ => Err(malformed()),
    }
}

fn malformed() -> ApiError {
    ApiError::bad_request("the chunked body is malformed")
}

fn too_large(bytes_max: usize) -> ApiError {
    match bytes_max {
        0 => ApiError::bad_request("this request takes no body"),
        _ => ApiError::too_large(format!("the body of this request is limited to {bytes_max} bytes")),
    }
}
