//! Constructors for tests, also those of other packages.

use super::{Ballot, Entry, EntryKind, LogTime, NodeId};
use bytes::Bytes;

pub fn ballot(round: u64, node: u16) -> Ballot {
    Ballot { round, node: NodeId(node) }
}

pub fn entry(body: &'static [u8]) -> Entry {
    Entry {
        kind: EntryKind::Batch,
        stamp: LogTime(0),
        body: Bytes::from_static(body),
        crc: u32::from_be_bytes([body.len() as u8, *body.first().unwrap_or(&0), 0, 0]),
    }
}
