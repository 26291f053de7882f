//! Framing: `length u32 | crc32 u32 | type u8 | flags u8 | group u16 | request id u64 | body`, big-endian.
//!
//! `length` counts the bytes after the crc. The crc covers the length and those bytes, so a flipped bit in the length
//! is detected. A receiver splits a frame from its buffer with [`next_frame`], checks by [`Header::frame_type`] whether
//! the sender may send it now, and reads the body with [`decode`]. Invariants:
//! * `check-length-first`: A length is checked before anything is allocated and before the rest of the frame arrives.
//! * `next_frame` and `decode` return exactly what [`encode`] was given. Equal frames have equal bytes.
//!
//! Not here: the types of frames (`frame_type`), the size limits (`limits`), and the layouts
//! of bodies (`agreement`, `command`, `answer`, [`super::hello`], [`super::transfer`]).

use super::body::{BODY_BYTES_MAX, BODY_HEAD_BYTES};
use super::bytes::{DecodeError, Field, Reader, Writer};
use super::error::ErrorCode;
use super::hello::{put_hello, put_roster, take_hello, take_roster};
use super::limits::WORDS_BYTES_MAX;
use super::{Frame, agreement, answer, command, progress, transfer};
use byteorder::{BigEndian, ByteOrder};
use bytes::{Buf, Bytes, BytesMut};
use std::sync::LazyLock;
use synod_paxos::message::{AcceptedEntry, HeartbeatId};
use synod_paxos::{Entry, Message, Slot};

pub use super::error::FrameError;
pub use super::frame_type::FrameType;
pub(crate) use super::limits::PRINCIPAL_BYTES_MAX;
pub use super::limits::{
    ACCEPTED_SLOTS_MAX, CHOSEN_CHUNK_BYTES, DEBUG_LINE_BYTES_MAX, DEBUG_REPLY_BYTES_MAX, FRAME_BYTES_MAX,
    HELLO_BYTES_MAX, LONG_FRAME_BYTES_MAX, REQUEST_FRAME_BYTES_MAX,
};
use super::limits::{FRAME_BYTES_MIN, PROMISE_PART_BYTES};

/// Length and crc.
pub(super) const PREFIX_BYTES: usize = 8;
/// Bytes before the body.
pub const HEADER_BYTES: usize = PREFIX_BYTES + FRAME_BYTES_MIN;

/// Upper bound on the other fields of any message that carries an entry body or a command.
const BESIDE_BODY_BYTES: usize = 4 << 10;
const _: () = assert!(
    BODY_BYTES_MAX + BESIDE_BODY_BYTES <= FRAME_BYTES_MAX,
    "the largest entry fits ACCEPT, a PROMISE part and a CHOSEN chunk"
);
const _: () = assert!(
    PROMISE_PART_BYTES + BESIDE_BODY_BYTES <= FRAME_BYTES_MAX
        && CHOSEN_CHUNK_BYTES + BESIDE_BODY_BYTES <= FRAME_BYTES_MAX,
    "a part of many entries fits, too"
);
// A sender may size a PROMISE part by its entries' bodies alone. Their headers still fit the frame, even if every body
// has the minimum length.
const _: () = assert!(
    PROMISE_PART_BYTES / BODY_HEAD_BYTES * (agreement::ACCEPTED_ENTRY_HEAD_BYTES + BODY_HEAD_BYTES) + BESIDE_BODY_BYTES
        <= FRAME_BYTES_MAX,
    "a part of the smallest entries fits"
);

/// Initial capacity for a frame without values or entries.
const SMALL_FRAME_BYTES: usize = 128;
/// Below this size, copying a body is cheaper than combining two checksums.
const SHARED_BODY_BYTES_MIN: usize = 8 << 10;
/// Flag: further replies to the same request follow. Only a [channel](super::channel) sets it.
pub(super) const FLAG_MORE: u8 = 1;

/// The fields of a frame's header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// The type of the body.
    pub frame_type: FrameType,
    /// Whether further replies to the same request follow. In this version always false.
    pub more: bool,
    /// In REQUEST and REPLY, the client's id of the request; in FORWARD and FORWARD_REPLY, the forwarder's relay
    /// number; otherwise 0.
    pub request_id: u64,
}

/// Appends `frame`, including its header, to `out`.
///
/// # Panics
/// If it is longer than its type allows. Sizes are checked where a value enters the process
/// ([`Request::check`](super::Request::check)), and the limits leave space for everything legal.
pub fn encode(frame: &Frame, request_id: u64, out: &mut Vec<u8>) {
    let start = out.len();
    let mut header = [0; HEADER_BYTES]; // flags and group are 0; length and crc are filled in below
    header[PREFIX_BYTES] = FrameType::of(frame).byte();
    BigEndian::write_u64(&mut header[PREFIX_BYTES + 4..], request_id);
    out.extend_from_slice(&header);
    put_body(frame, &mut Writer::new(out));

    let length = out.len() - start - PREFIX_BYTES;
    let limit = match frame {
        Frame::Request(_) => REQUEST_FRAME_BYTES_MAX,
        Frame::Reply(_) => LONG_FRAME_BYTES_MAX,
        _ => FRAME_BYTES_MAX,
    };
    assert!(length <= limit, "{} of {length} bytes, at most {limit} can be sent", frame.name());

    let bytes = &mut out[start..];
    BigEndian::write_u32(bytes, length as u32);
    let crc = checksum(bytes);
    BigEndian::write_u32(&mut bytes[4..], crc);
}

/// The bytes of `frame`. A frame that is the same for all peers is encoded once and shared.
pub fn encode_to_bytes(frame: &Frame, request_id: u64) -> Bytes {
    let body_bytes = match frame {
        Frame::Paxos(Message::Accept { entry, .. }) => entry.body.len(),
        _ => 0,
    };

    let mut out = Vec::with_capacity(body_bytes + SMALL_FRAME_BYTES);
    encode(frame, request_id, &mut out);
    Bytes::from(out)
}

/// Encodes `frame` in two pieces. If it is an ACCEPT with a large entry, the second piece is the entry's body. That
/// body is not copied, and not even read, because its checksum is known. For any other frame, the second piece is
/// empty.
pub fn encode_to_pieces(frame: &Frame, request_id: u64) -> [Bytes; 2] {
    let mut head = match frame {
        Frame::Paxos(accept @ Message::Accept { entry, .. }) if entry.body.len() >= SHARED_BODY_BYTES_MIN => {
            accept.clone()
        }
        _ => return [encode_to_bytes(frame, request_id), Bytes::new()],
    };

    // The head is encoded as an ACCEPT with an empty body, and then corrected for the real one.
    let Message::Accept { entry, .. } = &mut head else { unreachable!("it was matched above") };
    let body = std::mem::take(&mut entry.body);
    let body_crc = entry.crc;
    let mut out = Vec::with_capacity(SMALL_FRAME_BYTES);
    encode(&Frame::Paxos(head), request_id, &mut out);

    // The frame's length must include the body. The head ends with the body's length and crc.
    let length = out.len() - PREFIX_BYTES + body.len();
    let body_length_at = out.len() - 8;
    assert!(length <= FRAME_BYTES_MAX, "ACCEPT of {length} bytes");
    BigEndian::write_u32(&mut out, length as u32);
    BigEndian::write_u32(&mut out[body_length_at..], body.len() as u32);

    // The frame's checksum follows from that of the head and the known one of the body.
    let mut hasher = crc32fast::Hasher::new_with_initial(checksum(&mut out));
    hasher.combine(&crc32fast::Hasher::new_with_initial_len(body_crc, body.len() as u64));
    BigEndian::write_u32(&mut out[4..], hasher.finalize());

    [out.into(), body]
}

/// Splits the first complete frame from `buffer`; `Ok(None)` if it has not arrived completely. `limit` bounds the
/// length field.
///
/// # Errors
/// Any [`FrameError`]; the buffer is unusable afterwards, because the start of the next frame is unknown.
#[inline]
pub fn next_frame(buffer: &mut BytesMut, limit: usize) -> Result<Option<(Header, Bytes)>, FrameError> {
    let Some(bytes) = check_first(buffer, limit)? else {
        return Ok(None);
    };

    let header = read_header(&buffer[PREFIX_BYTES..])?;
    buffer.advance(HEADER_BYTES);
    let body = buffer.split_to(bytes - HEADER_BYTES).freeze();
    Ok(Some((header, body)))
}

/// Checks the length and the checksum of the first frame, and returns its size. `None`: it is incomplete.
#[inline]
pub(super) fn check_first(buffer: &mut [u8], limit: usize) -> Result<Option<usize>, FrameError> {
    let Some(length_field) = buffer.get(..4) else {
        return Ok(None);
    };

    let length = BigEndian::read_u32(length_field);
    let length_bytes = length as usize;
    if length_bytes > limit {
        return Err(FrameError::TooLong { length, limit });
    }
    if length_bytes < FRAME_BYTES_MIN {
        return Err(FrameError::TooShort { length });
    }
    if buffer.len() < PREFIX_BYTES + length_bytes {
        return Ok(None); // only a valid length is waited for (`check-length-first`)
    }

    let bytes = &mut buffer[..PREFIX_BYTES + length_bytes];
    let stated = BigEndian::read_u32(&bytes[4..]);
    let computed = checksum(bytes);
    if stated != computed {
        return Err(FrameError::Checksum { stated, computed });
    }
    Ok(Some(bytes.len()))
}

/// The header of the first frame, once it has arrived. No checksum has confirmed it yet.
pub fn peek_header(buffer: &[u8]) -> Option<Result<Header, FrameError>> {
    buffer.get(PREFIX_BYTES..HEADER_BYTES).map(read_header)
}

/// The number of bytes that the first frame still lacks, after `Ok(None)` of [`next_frame`]; 0 if its length has not
/// arrived.
#[inline]
pub fn bytes_missing(buffer: &[u8]) -> usize {
    match buffer.get(..4) {
        Some(length_field) => (PREFIX_BYTES + BigEndian::read_u32(length_field) as usize).saturating_sub(buffer.len()),
        None => 0,
    }
}

/// Decodes the body of a frame with this header. Byte strings are slices of `body`, except the bodies of entries.
pub fn decode(header: Header, body: Bytes) -> Result<Frame, DecodeError> {
    if header.more {
        // This version never sets the flag.
        return Err(DecodeError::Unknown { field: "flags", byte: FLAG_MORE });
    }

    let mut from = Reader::new(&body);
    let frame = take_body(header.frame_type, &mut from)?;
    from.finish()?;
    Ok(frame)
}

/// Whether the first bytes of a connection are text, sent by a person or a program that expects another protocol. No
/// frame begins like this, since its length would exceed every limit.
pub fn looks_like_text(first: &[u8]) -> bool {
    let first = &first[..first.len().min(4)];
    !first.is_empty()
        && first.iter().all(|&byte| byte.is_ascii_graphic() || matches!(byte, b' ' | b'\t' | b'\r' | b'\n'))
}

/// Bytes of an entry in a PROMISE.
pub fn accepted_entry_bytes(accepted: &AcceptedEntry) -> usize {
    agreement::ACCEPTED_ENTRY_HEAD_BYTES + accepted.entry.body.len()
}

/// Bytes of an entry in a CHOSEN.
pub fn chosen_entry_bytes(entry: &Entry) -> usize {
    agreement::ENTRY_HEAD_BYTES + entry.body.len()
}

fn put_body(frame: &Frame, out: &mut Writer<'_>) {
    match frame {
        Frame::Hello(hello) => put_hello(hello, out),
        Frame::Paxos(message) => agreement::put_message(message, out),
        Frame::Roster { founded, roster } => {
            out.flag(*founded);
            put_roster(roster, out);
        }
        Frame::Progress(report) => progress::put_progress(report, out),
        Frame::Subscribers(report) => super::subscribers::put_report(report, out),
        Frame::FreeMemory { bytes, usage } => {
            out.u64(*bytes);
            out.u64(*usage);
        }
        Frame::Transfer(transfer) => transfer::put_transfer(transfer, out),
        Frame::Forward { principal, request, heartbeat, users_slot } => {
            out.length16(principal.len());
            out.slice(principal);
            command::put_request(request, out);
            if let Some(heartbeat) = heartbeat {
                heartbeat.put(out);
                if *users_slot != Slot::ZERO {
                    users_slot.put(out);
                }
            }
        }
        Frame::ForwardReply(reply) | Frame::Reply(reply) => answer::put_reply(reply, out),
        Frame::Request(request) => command::put_request(request, out),
        Frame::Debug { line, users_slot } => {
            out.length16(line.len());
            out.slice(line);
            if *users_slot != Slot::ZERO {
                users_slot.put(out);
            }
        }
        Frame::DebugReply { text } => {
            out.length32(text.len());
            out.slice(text);
        }
        Frame::Ping { nonce } | Frame::Pong { nonce } => out.u64(*nonce),
        Frame::Error { code, detail } => {
            out.u8(code.byte());
            out.words16(detail, WORDS_BYTES_MAX);
        }
    }
}

fn take_body(frame_type: FrameType, from: &mut Reader<'_>) -> Result<Frame, DecodeError> {
    Ok(match frame_type {
        FrameType::Hello => Frame::Hello(take_hello(from)?),
        FrameType::Ping => Frame::Ping { nonce: from.u64("nonce")? },
        FrameType::Pong => Frame::Pong { nonce: from.u64("nonce")? },
        FrameType::Error => Frame::Error {
            code: ErrorCode::from_byte(from.u8("code")?)?,
            detail: from.text16(WORDS_BYTES_MAX, "detail")?,
        },
        FrameType::Progress => Frame::Progress(progress::take_progress(from)?),
        FrameType::FreeMemory => Frame::FreeMemory { bytes: from.u64("bytes")?, usage: from.u64("usage")? },
        FrameType::Subscribers => Frame::Subscribers(Box::new(super::subscribers::take_report(from)?)),
        FrameType::Roster => Frame::Roster { founded: from.flag("founded")?, roster: take_roster(from)? },
        FrameType::SnapshotOffer => Frame::Transfer(transfer::take_offer(from)?),
        FrameType::SnapshotAsk => Frame::Transfer(transfer::take_ask(from)?),
        FrameType::SnapshotChunk => Frame::Transfer(transfer::take_chunk(from)?),
        FrameType::Forward => {
            let is_forwarded = true;
            Frame::Forward {
                principal: take_principal(from)?,
                request: command::take_request(from, is_forwarded)?,
                heartbeat: agreement::take_optional(from, |from| HeartbeatId::take(from, "heartbeat"))?,
                users_slot: agreement::take_optional(from, take_users_slot)?.unwrap_or_default(),
            }
        }
        FrameType::ForwardReply => Frame::ForwardReply(answer::take_reply(from)?),
        FrameType::Request => {
            let is_forwarded = false;
            Frame::Request(command::take_request(from, is_forwarded)?)
        }
        FrameType::Debug => {
            let length = usize::from(from.u16("line length")?);
            let line = take_text(length, DEBUG_LINE_BYTES_MAX, "line length", from)?;
            Frame::Debug { line, users_slot: agreement::take_optional(from, take_users_slot)?.unwrap_or_default() }
        }
        FrameType::DebugReply => {
            let length = from.u32("text length")? as usize;
            let text = take_text(length, DEBUG_REPLY_BYTES_MAX, "text length", from)?;
            Frame::DebugReply { text }
        }
        FrameType::Reply => Frame::Reply(answer::take_reply(from)?),
        FrameType::Prepare
        | FrameType::Promise
        | FrameType::Accept
        | FrameType::Accepted
        | FrameType::Nack
        | FrameType::PreVote
        | FrameType::PreVoteAnswer
        | FrameType::Heartbeat
        | FrameType::HeartbeatAck
        | FrameType::Fetch
        | FrameType::Chosen
        | FrameType::HandOver
        | FrameType::Recover
        | FrameType::RecoverAnswer
        | FrameType::Forgotten
        | FrameType::Release
        | FrameType::Pause
        | FrameType::ReadPosition
        | FrameType::ReadPositionAnswer => Frame::Paxos(agreement::take_message(frame_type, from)?),
    })
}

/// Bytes of this length, which is at most `max`.
fn take_text(length: usize, max: usize, field: &'static str, from: &mut Reader<'_>) -> Result<Bytes, DecodeError> {
    if length > max {
        return Err(DecodeError::OutOfRange { field, value: length as u64 });
    }
    from.bytes(length, field)
}

/// A sender leaves the slot 0 out, so that equal frames have equal bytes.
fn take_users_slot(from: &mut Reader<'_>) -> Result<Slot, DecodeError> {
    let field = "users slot";
    match Slot::take(from, field)? {
        Slot::ZERO => Err(DecodeError::OutOfRange { field, value: 0 }),
        slot => Ok(slot),
    }
}

fn take_principal(from: &mut Reader<'_>) -> Result<Vec<u8>, DecodeError> {
    let length = usize::from(from.u16("principal length")?);
    if length > PRINCIPAL_BYTES_MAX {
        return Err(DecodeError::OutOfRange { field: "principal length", value: length as u64 });
    }
    Ok(from.slice(length, "principal")?.to_vec())
}

/// Decodes the header at the start of `content`. The caller has checked the length.
#[inline]
fn read_header(content: &[u8]) -> Result<Header, FrameError> {
    let frame_type = FrameType::from_byte(content[0])?;
    let flags = content[1];
    if flags & !FLAG_MORE != 0 {
        return Err(FrameError::UnknownFlags { byte: flags });
    }
    let group = BigEndian::read_u16(&content[2..]);
    if group != 0 {
        return Err(FrameError::UnknownGroup { group });
    }

    Ok(Header { frame_type, more: flags & FLAG_MORE != 0, request_id: BigEndian::read_u64(&content[4..]) })
}

/// The CRC of a frame's length and content. Overwrites the crc field with the length, so that one pass covers both.
fn checksum(frame: &mut [u8]) -> u32 {
    begin_checksum(frame).finalize()
}

/// The same for the first part of a frame.
#[inline]
pub(super) fn begin_checksum(frame: &mut [u8]) -> crc32fast::Hasher {
    /// Creating a hasher detects the CPU's features, so that is done once and the hasher is cloned.
    static FRESH: LazyLock<crc32fast::Hasher> = LazyLock::new(crc32fast::Hasher::new);

    frame.copy_within(..4, 4);
    let mut hasher = FRESH.clone();
    hasher.update(&frame[4..]);
    hasher
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ping() -> Vec<u8> {
        encode_to_bytes(&Frame::Ping { nonce: 7 }, 0).to_vec()
    }

    fn split(bytes: &[u8], limit: usize) -> Result<Option<(Header, Bytes)>, FrameError> {
        next_frame(&mut BytesMut::from(bytes), limit)
    }

    /// A frame with a correct crc and any header.
    fn sealed(mut bytes: Vec<u8>) -> Vec<u8> {
        let crc = crc32fast::hash(&[&bytes[..4], &bytes[PREFIX_BYTES..]].concat());
        BigEndian::write_u32(&mut bytes[4..PREFIX_BYTES], crc);
        bytes
    }

    #[test]
    fn the_pieces_of_a_frame_are_its_bytes() {
        for bytes in [10, SHARED_BODY_BYTES_MIN - 1, SHARED_BODY_BYTES_MIN, 100_003] {
            let body: Bytes = (1..=bytes).map(|byte| byte as u8).collect();
            let accept = Frame::Paxos(Message::Accept {
                ballot: synod_paxos::Ballot::ZERO,
                config: 2,
                slot: Slot(9),
                chosen_upto: Slot(7),
                entry: crate::wire::body::parse(body.clone(), crc32fast::hash(&body)).unwrap(),
            });
            let pieces = encode_to_pieces(&accept, 5);
            assert_eq!(pieces.concat(), encode_to_bytes(&accept, 5));
            assert_eq!(pieces[1].as_ptr() == body.as_ptr(), bytes >= SHARED_BODY_BYTES_MIN);
        }
    }

    #[test]
    fn a_frame_is_returned_once_its_last_byte_arrived() {
        let bytes = ping();
        let mut buffer = BytesMut::new();
        for (at, byte) in bytes.iter().enumerate() {
            assert_eq!(next_frame(&mut buffer, HELLO_BYTES_MAX), Ok(None), "{at} bytes");
            let missing = if at < 4 { 0 } else { bytes.len() - at };
            assert_eq!(bytes_missing(&buffer), missing, "{at} bytes");
            buffer.extend_from_slice(&[*byte]);
        }
        buffer.extend_from_slice(&bytes[..5]);
        let (header, body) =
            next_frame(&mut buffer, HELLO_BYTES_MAX).expect("the frame is good").expect("the frame is whole");
        assert_eq!(decode(header, body), Ok(Frame::Ping { nonce: 7 }));
        assert_eq!(&buffer[..], &bytes[..5], "what follows stays");
    }

    #[test]
    fn a_length_is_checked_before_the_rest_arrives() {
        let limit = HELLO_BYTES_MAX;
        let max = limit as u32;
        // length field, result
        let table = [
            (0, Err(FrameError::TooShort { length: 0 })),
            (11, Err(FrameError::TooShort { length: 11 })),
            (12, Ok(None)),
            (max, Ok(None)),
            (max + 1, Err(FrameError::TooLong { length: max + 1, limit })),
            (u32::MAX, Err(FrameError::TooLong { length: u32::MAX, limit })),
        ];
        for (length, expected) in table {
            assert_eq!(split(&length.to_be_bytes(), limit), expected, "length {length}");
        }
    }

    #[test]
    fn every_flipped_bit_is_detected() {
        let bytes = ping();
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            // A larger length waits for bytes that never arrive; in a node, a deadline ends that.
            assert!(!matches!(split(&flipped, FRAME_BYTES_MAX), Ok(Some(_))), "bit {bit}");
        }
    }

    #[test]
    fn an_unknown_header_is_refused() {
        let with = |at: usize, byte: u8| {
            let mut bytes = ping();
            bytes[at] = byte;
            split(&sealed(bytes), FRAME_BYTES_MAX)
        };
        assert_eq!(with(8, 0xee), Err(FrameError::UnknownType { byte: 0xee }));
        assert_eq!(with(9, 2), Err(FrameError::UnknownFlags { byte: 2 }));
        assert_eq!(with(11, 1), Err(FrameError::UnknownGroup { group: 1 }));
        let (header, body) = with(9, FLAG_MORE).expect("the flag is known").expect("whole");
        assert!(header.more && decode(header, body).is_err(), "but nothing uses it yet");
    }

    #[test]
    fn text_is_distinguished_from_frames() {
        for text in ["GET / HTTP/1.1\r\n", "put a b\n", "help\n", "\r\n", "h"] {
            assert!(looks_like_text(text.as_bytes()), "{text:?}");
        }
        for other in [&b""[..], &[0, 0, 0, 20], &[0x16, 3, 1, 0], &ping()] {
            assert!(!looks_like_text(other), "{other:?}");
        }
    }
}
