//! Messages that transfer a snapshot's file to a node that is behind: offer, request for a piece, piece.
//!
//! A node that is behind requests missing entries with FETCH. A peer that no longer has them offers its newest
//! snapshot. The node then requests pieces of the file, a few at a time, at its own pace and from any peer that has the
//! file; the sender keeps no state about the transfer. Snapshots of the same slot are the same file on all nodes, so a
//! transfer can continue at another peer.
//!
//! Not here: when to request what (`synod_engine::snapshots::transfer`), the contents of the file
//! (`synod_engine::storage::snapshot`).

use super::bytes::{COUNT_MAX, DecodeError, Field, Reader, Writer};
use super::frame_type::FrameType;
use bytes::Bytes;
use std::fmt;
use synod_paxos::Slot;

/// Size of the requested pieces; the last one is shorter.
pub const CHUNK_BYTES: usize = 256 << 10;

/// The offset in SNAPSHOT_ASK that stands for [`Transfer::Inquiry`]. It is beyond every file.
const OFFSET_OF_INQUIRY: u64 = COUNT_MAX;
/// The one that stands for [`Transfer::Stored`].
const OFFSET_OF_STORED: u64 = COUNT_MAX - 1;

/// A message about a snapshot's file. All of them may be sent before the sync, since they claim nothing about the
/// sender's log.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Transfer {
    /// The requested entries are gone; this snapshot is available.
    Offer { slot: Slot, bytes: u64, content: u64 },
    /// Asks for the offer of this snapshot or a later one. A peer does so when its log is full.
    Inquiry { slot: Slot },
    /// A client has verified and stored this snapshot as a backup. It is answered like an inquiry.
    Stored { slot: Slot },
    /// Requests a piece of a file.
    Ask {
        slot: Slot,
        offset: u64,
        /// In bytes; at most [`CHUNK_BYTES`].
        length: u32,
    },
    /// A piece of a file.
    Chunk {
        slot: Slot,
        offset: u64,
        /// CRC-32 of the piece, computed when it was read.
        crc: u32,
        bytes: Bytes,
    },
}

/// The part of a file that a request asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Piece {
    /// Its first byte.
    pub offset: u64,
    /// In bytes; at most [`CHUNK_BYTES`].
    pub length: u32,
}

impl Piece {
    /// The offset after its last byte.
    pub fn end(self) -> u64 {
        self.offset.saturating_add(self.length.into())
    }
}

impl Transfer {
    /// A piece of a file, with its checksum.
    pub fn chunk(slot: Slot, offset: u64, bytes: Bytes) -> Transfer {
        Transfer::Chunk { slot, offset, crc: crc32fast::hash(&bytes), bytes }
    }

    /// The message's name in scripts, logs, events and `protocol.md`.
    pub fn name(&self) -> &'static str {
        match self {
            Transfer::Offer { .. } => "SNAPSHOT_OFFER",
            Transfer::Inquiry { .. } | Transfer::Stored { .. } | Transfer::Ask { .. } => "SNAPSHOT_ASK",
            Transfer::Chunk { .. } => "SNAPSHOT_CHUNK",
        }
    }

    /// The snapshot that it is about.
    pub fn slot(&self) -> Slot {
        match self {
            Transfer::Offer { slot, .. }
            | Transfer::Inquiry { slot }
            | Transfer::Stored { slot }
            | Transfer::Ask { slot, .. }
            | Transfer::Chunk { slot, .. } => *slot,
        }
    }

    /// Whether it asks for an offer or a piece.
    pub fn is_request(&self) -> bool {
        self.frame_type() == FrameType::SnapshotAsk
    }

    /// The piece that it asks for, if any.
    pub fn piece(&self) -> Option<Piece> {
        match *self {
            Transfer::Ask { offset, length, .. } => Some(Piece { offset, length }),
            _ => None,
        }
    }

    pub(super) fn frame_type(&self) -> FrameType {
        match self {
            Transfer::Offer { .. } => FrameType::SnapshotOffer,
            Transfer::Inquiry { .. } | Transfer::Stored { .. } | Transfer::Ask { .. } => FrameType::SnapshotAsk,
            Transfer::Chunk { .. } => FrameType::SnapshotChunk,
        }
    }
}

pub(super) fn put_transfer(transfer: &Transfer, out: &mut Writer<'_>) {
    transfer.slot().put(out);
    match transfer {
        Transfer::Offer { bytes, content, .. } => {
            out.u64(*bytes);
            out.u64(*content);
        }
        Transfer::Inquiry { .. } => put_piece(OFFSET_OF_INQUIRY, 1, out),
        Transfer::Stored { .. } => put_piece(OFFSET_OF_STORED, 1, out),
        Transfer::Ask { offset, length, .. } => put_piece(*offset, *length, out),
        Transfer::Chunk { offset, crc, bytes, .. } => {
            out.u64(*offset);
            out.u32(*crc);
            out.length32(bytes.len());
            out.slice(bytes);
        }
    }
}

fn put_piece(offset: u64, length: u32, out: &mut Writer<'_>) {
    out.u64(offset);
    out.u32(length);
}

pub(super) fn take_offer(from: &mut Reader<'_>) -> Result<Transfer, DecodeError> {
    Ok(Transfer::Offer { slot: Slot::take(from, "slot")?, bytes: from.count("bytes")?, content: from.u64("content")? })
}

pub(super) fn take_ask(from: &mut Reader<'_>) -> Result<Transfer, DecodeError> {
    let slot = Slot::take(from, "slot")?;
    let offset = from.count("offset")?;
    let length = take_length(from)? as u32;
    Ok(match offset {
        OFFSET_OF_INQUIRY => Transfer::Inquiry { slot },
        OFFSET_OF_STORED => Transfer::Stored { slot },
        _ => Transfer::Ask { slot, offset, length },
    })
}

pub(super) fn take_chunk(from: &mut Reader<'_>) -> Result<Transfer, DecodeError> {
    let slot = Slot::take(from, "slot")?;
    let offset = from.count("offset")?;
    let crc = from.u32("crc")?;
    let length = take_length(from)?;
    let bytes = from.bytes(length, "piece")?;
    Ok(Transfer::Chunk { slot, offset, crc, bytes })
}

fn take_length(from: &mut Reader<'_>) -> Result<usize, DecodeError> {
    match from.u32("length")? as usize {
        length if (1..=CHUNK_BYTES).contains(&length) => Ok(length),
        length => Err(DecodeError::OutOfRange { field: "length", value: length as u64 }),
    }
}

impl fmt::Display for Transfer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} slot={}", self.name(), self.slot())?;
        match self {
            Transfer::Offer { bytes, .. } => write!(f, " bytes={bytes}"),
            Transfer::Inquiry { .. } => write!(f, " for an offer"),
            Transfer::Stored { .. } => write!(f, " stored as a backup"),
            Transfer::Ask { offset, length, .. } => write!(f, " offset={offset} length={length}"),
            Transfer::Chunk { offset, bytes, .. } => write!(f, " offset={offset} length={}", bytes.len()),
        }
    }
}
