//! The frames of a channel, which carries many calls of the HTTP API on one connection (`docs/reference/channel.md`).
//!
//! They are framed like all others, but have types of their own, which no other connection accepts.
//!
//! Not here: the routes, and the bodies of their answers. The gateway has those.

use super::bytes::{DecodeError, Reader, Writer};
use super::error::FrameError;
use super::frame::{self, FLAG_MORE, HEADER_BYTES, PREFIX_BYTES, REQUEST_FRAME_BYTES_MAX};
use super::frame_type::FrameType;
use byteorder::{BigEndian, ByteOrder};
use bytes::{Buf, Bytes, BytesMut};
use synod_paxos::LogTime;

const CALL: u8 = 0x32;
const ANSWER: u8 = 0x33;
const CANCEL: u8 = 0x34;

const METHODS: [&str; 4] = ["GET", "PUT", "POST", "DELETE"];
const FLAG_NAMED: u8 = 1;
const FLAG_SETTLES: u8 = 2;
const FLAG_EMPTIED: u8 = 4;

/// What a client sends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientFrame {
    /// A call, whose body [`Call::decode`] reads. An invalid one fails only itself.
    Call(Bytes),
    /// Ends a watch or a wait.
    Cancel,
    /// Asks for a PONG with this nonce.
    Ping(u64),
}

/// One request of the API.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Call {
    /// `GET`, `PUT`, `POST` or `DELETE`.
    pub method: &'static str,
    /// The path and the query, as in a URL.
    pub target: Bytes,
    /// The key or id that would end the path, without escapes.
    pub subject: Bytes,
    /// `None`: a repeat runs again.
    pub name: Option<WriteName>,
    /// Whether the named write is to be settled instead of run.
    pub settles: bool,
    /// Whether a watch reports emptied ranges.
    pub reports_emptied: bool,
    /// A value, or JSON.
    pub body: Bytes,
}

/// What identifies a write within its cluster. No part is 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriteName {
    /// A random id.
    pub client: u128,
    /// The write's number, which is also the client's low mark.
    pub number: u64,
    /// The log time until which the write may run.
    pub valid_until: LogTime,
}

/// The beginning of a node's answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AnswerHead {
    /// The request id of the call.
    pub id: u64,
    /// Whether further answers to the call follow.
    pub more: bool,
    /// The HTTP status.
    pub status: u16,
    /// The node's reading of log time.
    pub log_time: LogTime,
}

/// Splits a client's first complete frame from `buffer`, and returns it with its request id.
///
/// # Errors
/// The buffer is unusable afterwards.
#[inline]
pub fn next_from_client(buffer: &mut BytesMut) -> Result<Option<(u64, ClientFrame)>, FrameError> {
    let Some(bytes) = frame::check_first(buffer, REQUEST_FRAME_BYTES_MAX)? else {
        return Ok(None);
    };

    let header = &buffer[PREFIX_BYTES..HEADER_BYTES];
    let type_byte = header[0];
    let id = BigEndian::read_u64(&header[4..]);
    if header[1] != 0 {
        return Err(FrameError::UnknownFlags { byte: header[1] });
    }
    let group = BigEndian::read_u16(&header[2..]);
    if group != 0 {
        return Err(FrameError::UnknownGroup { group });
    }

    buffer.advance(HEADER_BYTES);
    let body = buffer.split_to(bytes - HEADER_BYTES).freeze();
    let frame = match (type_byte, body.len()) {
        (CALL, _) => ClientFrame::Call(body),
        (CANCEL, 0) => ClientFrame::Cancel,
        (byte, 8) if byte == FrameType::Ping.byte() => ClientFrame::Ping(BigEndian::read_u64(&body)),
        (byte, _) => return Err(FrameError::UnknownType { byte }),
    };
    Ok(Some((id, frame)))
}

/// The request id of the CALL that `buffer` begins with. `None`: it is another frame, or its header is incomplete.
pub fn peek_call(buffer: &[u8]) -> Option<u64> {
    let header = buffer.get(PREFIX_BYTES..HEADER_BYTES)?;
    (header[0] == CALL).then(|| BigEndian::read_u64(&header[4..]))
}

/// The bytes of the CANCEL for a call.
pub fn encode_cancel(id: u64) -> Vec<u8> {
    let mut out = Vec::new();
    put_frame(&mut out, [CANCEL, 0], id, |_| {}, &[]);
    out
}

impl Call {
    /// Reads the body of a CALL.
    #[inline]
    pub fn decode(mut body: Bytes) -> Result<Call, DecodeError> {
        let mut from = Reader::new(&body);
        let byte = from.u8("method")?;
        let method = METHODS.get(usize::from(byte).wrapping_sub(1));
        let method = method.ok_or(DecodeError::Unknown { field: "method", byte })?;

        let flags = from.u8("flags")?;
        let is_named = flags & FLAG_NAMED != 0;
        let settles = flags & FLAG_SETTLES != 0;
        if flags & !(FLAG_NAMED | FLAG_SETTLES | FLAG_EMPTIED) != 0 || (settles && !is_named) {
            return Err(DecodeError::Unknown { field: "flags", byte: flags });
        }

        let target_bytes = from.u16("path length")?;
        let subject_bytes = from.u16("subject length")?;
        let name = if is_named { Some(WriteName::take(&mut from)?) } else { None };
        let target = from.bytes(target_bytes.into(), "path")?;
        let subject = from.bytes(subject_bytes.into(), "subject")?;

        let head_bytes = body.len() - from.left();
        body.advance(head_bytes);
        Ok(Call { method, target, subject, name, settles, reports_emptied: flags & FLAG_EMPTIED != 0, body })
    }

    /// The bytes of the CALL with this request id.
    pub fn encode(&self, id: u64) -> Vec<u8> {
        let method = METHODS.iter().position(|method| *method == self.method).map_or(0, |index| index + 1);
        let flags = (u8::from(self.name.is_some()) * FLAG_NAMED)
            | (u8::from(self.settles) * FLAG_SETTLES)
            | (u8::from(self.reports_emptied) * FLAG_EMPTIED);

        let put_fields = |out: &mut Writer<'_>| {
            out.u8(method as u8);
            out.u8(flags);
            out.length16(self.target.len());
            out.length16(self.subject.len());
            if let Some(name) = self.name {
                out.u128(name.client);
                out.u64(name.number);
                out.u64(name.valid_until.0);
            }
            out.slice(&self.target);
            out.slice(&self.subject);
            out.slice(&self.body);
        };
        let mut out = Vec::new();
        put_frame(&mut out, [CALL, 0], id, put_fields, &[]);
        out
    }
}

impl WriteName {
    /// A zero would give the request another meaning, such as that of a write with an idempotency key.
    fn take(from: &mut Reader<'_>) -> Result<WriteName, DecodeError> {
        let client = from.u128("client")?;
        let number = from.count("number")?;
        let valid_until = from.count("valid until")?;
        if client == 0 || number == 0 || valid_until == 0 {
            return Err(DecodeError::OutOfRange { field: "a part of the write's name", value: 0 });
        }
        Ok(WriteName { client, number, valid_until: LogTime(valid_until) })
    }
}

impl AnswerHead {
    /// Appends an ANSWER whose body has `numbers` and then `rest`. The caller appends `rest` itself, which it may share.
    #[inline]
    pub fn encode(self, numbers: &[u64], rest: &[u8], out: &mut Vec<u8>) {
        let put_fields = |out: &mut Writer<'_>| {
            out.u16(self.status);
            out.u64(self.log_time.0);
            for number in numbers {
                out.u64(*number);
            }
        };
        put_frame(out, [ANSWER, u8::from(self.more) * FLAG_MORE], self.id, put_fields, rest);
    }

    /// Splits an ANSWER from `buffer`, and returns it with its body. `None`: it is incomplete.
    ///
    /// # Errors
    /// The first frame is invalid, or has another type. It stays in the buffer, but its checksum is overwritten.
    pub fn next(buffer: &mut BytesMut) -> Result<Option<(AnswerHead, Bytes)>, FrameError> {
        const FIELD_BYTES: usize = 10;

        let Some(bytes) = frame::check_first(buffer, u32::MAX as usize)? else {
            return Ok(None);
        };
        let byte = buffer[PREFIX_BYTES];
        if byte != ANSWER || bytes < HEADER_BYTES + FIELD_BYTES {
            return Err(FrameError::UnknownType { byte });
        }

        let mut frame = buffer.split_to(bytes).freeze();
        let more = frame[PREFIX_BYTES + 1] == FLAG_MORE;
        frame.advance(PREFIX_BYTES + 4);
        let head =
            AnswerHead { id: frame.get_u64(), more, status: frame.get_u16(), log_time: LogTime(frame.get_u64()) };
        Ok(Some((head, frame)))
    }
}

/// Appends a frame without its last bytes `rest`, which count in its length and checksum.
#[inline]
fn put_frame(
    out: &mut Vec<u8>,
    type_and_flags: [u8; 2],
    id: u64,
    put_fields: impl FnOnce(&mut Writer<'_>),
    rest: &[u8],
) {
    let start = out.len();
    let mut header = [0; HEADER_BYTES];
    header[PREFIX_BYTES..PREFIX_BYTES + 2].copy_from_slice(&type_and_flags);
    BigEndian::write_u64(&mut header[PREFIX_BYTES + 4..], id);
    out.extend_from_slice(&header);
    put_fields(&mut Writer::new(out));

    let head = &mut out[start..];
    let length = head.len() - PREFIX_BYTES + rest.len();
    BigEndian::write_u32(head, length as u32);
    let mut hasher = frame::begin_checksum(head);
    if !rest.is_empty() {
        hasher.update(rest);
    }
    BigEndian::write_u32(&mut head[4..], hasher.finalize());
}
