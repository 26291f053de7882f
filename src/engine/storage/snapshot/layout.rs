//! Layout of a snapshot file: header, head of a block, trailer. `docs/internals/file-formats.md` has the bytes.

use super::super::error::{Damage, DamageKind, OpenError};
use crate::kv::Timeline;
use crate::kv::item::Summary;
use crate::storage::buffer::with_crc;
use crate::storage::state_codec::ITEM_BYTES_MAX;
use bytes::Buf;
use synod_paxos::{Ballot, LogTime, NodeId, Slot};
use synod_proto::wire::bytes::{DecodeError, Field, Reader};

/// First bytes of every snapshot.
pub const SNAPSHOT_MAGIC: &[u8; 8] = b"SYNODSNP";
/// The newest format that this build reads. A snapshot has the format of the version of the protocol in force.
pub(crate) const SNAPSHOT_FORMAT: u32 = 9;
/// The format without a [`Timeline`].
const FORMAT_2: u32 = 2;
/// The format without clients of version 2.
const FORMAT_1: u32 = 1;
/// A block is closed when its items reach this size. The last item may exceed it.
pub const BLOCK_BYTES: usize = 256 << 10;
/// Maximum number of bytes of items in one block.
pub(crate) const BLOCK_BYTES_MAX: usize = BLOCK_BYTES + ITEM_BYTES_MAX;
/// Bytes before the items of a block.
pub const BLOCK_HEAD_BYTES: usize = 24;
/// Bytes of the trailer.
pub const TRAILER_BYTES: usize = 28;
/// First bytes of a block: "SNPB".
pub(in crate::storage) const BLOCK_MAGIC: u32 = 0x534e_5042;
/// First bytes of the trailer: "SNPE".
pub(in crate::storage) const TRAILER_MAGIC: u32 = 0x534e_5045;
/// Magic, format and length of the header.
const HEADER_PREFIX_BYTES: usize = 16;
/// Longest header, of this format and of later ones.
pub(in crate::storage) const HEADER_BYTES_MAX: usize = 4096;

/// The header of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    /// The cluster that the state belongs to; 0: none yet.
    pub cluster_id: u64,
    /// Slot, digests and counts of the state.
    pub summary: Summary,
    /// Number of the configuration in force after the slot.
    pub config: u64,
    /// The voters of that configuration, ascending.
    pub members: Vec<NodeId>,
    /// Unix time at which a backup was taken, in milliseconds. 0 in a node's own files, and before format 3.
    pub taken_unix_ms: u64,
}

impl Header {
    /// The header's bytes.
    pub fn encode(&self) -> Vec<u8> {
        with_crc(|out| {
            out.slice(SNAPSHOT_MAGIC);
            out.u32(self.format());
            out.length32(self.encoded_bytes());
            out.u64(self.cluster_id);

            let Summary {
                slot,
                revision,
                log_time,
                digest,
                content,
                keys,
                sessions,
                clients,
                version,
                bytes,
                timeline,
            } = self.summary;
            slot.put(out);
            out.u64(revision);
            log_time.put(out);
            for word in [digest, content, keys, sessions, bytes, self.config] {
                out.u64(word);
            }

            out.length8(self.members.len());
            for member in &self.members {
                member.put(out);
            }

            if self.format() > FORMAT_1 {
                out.u64(clients);
                out.u16(version);
            }
            if self.format() > FORMAT_2 {
                timeline.ballot.put(out);
                out.u64(timeline.unix_ms);
                timeline.guarded_until.put(out);
                out.flag(timeline.is_restored);
                timeline.base_min.put(out);
                out.u64(self.taken_unix_ms);
            }
        })
    }

    /// The format of the snapshot.
    fn format(&self) -> u32 {
        u32::from(self.summary.version).clamp(FORMAT_1, SNAPSHOT_FORMAT)
    }

    /// Length of the header: the prefix, a cluster id, the eight numbers of the summary, the configuration, in format 2
    /// clients and version, from format 3 on also the timeline and the date, the crc.
    fn encoded_bytes(&self) -> usize {
        let more = match self.format() {
            FORMAT_1 => 0,
            FORMAT_2 => 8 + 2,
            _ => 8 + 2 + 10 + 8 + 8 + 1 + 8 + 8,
        };
        HEADER_PREFIX_BYTES + 8 + 8 * 8 + 8 + 1 + 2 * self.members.len() + more + 4
    }

    fn decode(bytes: &[u8]) -> Result<Header, DecodeError> {
        let mut from = Reader::copying(bytes);
        from.slice(SNAPSHOT_MAGIC.len(), "magic")?;
        let format = from.u32("format")?;
        from.u32("length")?;
        let cluster_id = from.u64("cluster id")?;

        let mut summary = Summary {
            slot: Slot::take(&mut from, "slot")?,
            revision: from.count("revision")?,
            log_time: LogTime::take(&mut from, "log time")?,
            digest: from.u64("digest")?,
            content: from.u64("content")?,
            keys: from.count("keys")?,
            sessions: from.count("sessions")?,
            bytes: from.count("bytes")?,
            ..Summary::default()
        };

        let config = from.count("config")?;
        let count = usize::from(from.u8("member count")?);
        let count = from.items(count, 2, "member count")?;
        let members =
            (0..count).map(|_| NodeId::take(&mut from, "member")).collect::<Result<Vec<NodeId>, DecodeError>>()?;

        if format > FORMAT_1 {
            summary.clients = from.count("clients")?;
            summary.version = from.u16("version")?;
        }
        let mut taken_unix_ms = 0;
        if format > FORMAT_2 {
            summary.timeline = Timeline {
                ballot: Ballot::take(&mut from, "ballot")?,
                unix_ms: from.count("unix time")?,
                guarded_until: LogTime::take(&mut from, "guarded until")?,
                is_restored: from.flag("restored")?,
                base_min: Slot::take(&mut from, "base_min")?,
            };
            taken_unix_ms = from.count("taken")?;
        }

        from.finish()?;
        Ok(Header { cluster_id, summary, config, members, taken_unix_ms })
    }
}

/// Checks magic and format of a header, and returns its length.
pub(in crate::storage) fn check_prefix(bytes: &[u8], path: &str) -> Result<usize, OpenError> {
    let words =
        |error: DecodeError| damage_of(path, 0, DamageKind::SnapshotHeader, format!("snapshot header: {error}"));
    let mut from = Reader::copying(bytes);
    let magic = from.slice(SNAPSHOT_MAGIC.len(), "magic").map_err(words)?;
    if magic != SNAPSHOT_MAGIC {
        return Err(damage_of(path, 0, DamageKind::SnapshotHeader, "snapshot header has a wrong magic number".into()));
    }

    let found = from.u32("format").map_err(words)?;
    let length = from.u32("length").map_err(words)? as usize;
    // Every format has the length at this place, and the checksum at the end of the header.
    let Some(header) = bytes.get(..length).filter(|header| header.len() > HEADER_PREFIX_BYTES + 4) else {
        return Err(damage_of(path, 0, DamageKind::SnapshotHeader, format!("snapshot header of {length} bytes")));
    };
    if found > SNAPSHOT_FORMAT && crc_holds(header) {
        return Err(OpenError::NewerFormat { file: path.into(), found, supported: SNAPSHOT_FORMAT });
    }
    Ok(length)
}

fn crc_holds(header: &[u8]) -> bool {
    header
        .split_last_chunk::<4>()
        .is_some_and(|(content, stated)| u32::from_be_bytes(*stated) == crc32fast::hash(content))
}

pub(in crate::storage) fn check_header(bytes: &[u8]) -> Result<Header, String> {
    if !crc_holds(bytes) {
        return Err("snapshot header has a wrong crc".into());
    }
    Header::decode(&bytes[..bytes.len() - 4]).map_err(|error| format!("snapshot header: {error}"))
}

/// The head of a block. It has a checksum of its own, so that a damaged length is never used.
#[derive(Clone, Copy, Debug)]
pub(in crate::storage) struct BlockHead {
    pub(in crate::storage) number: u32,
    pub(in crate::storage) length: u32,
    pub(in crate::storage) items: u32,
    pub(in crate::storage) crc: u32,
}

impl BlockHead {
    pub(super) fn encode(&self) -> Vec<u8> {
        with_crc(|out| {
            out.u32(BLOCK_MAGIC);
            out.u32(self.number);
            out.u32(self.length);
            out.u32(self.items);
            out.u32(self.crc);
        })
    }

    /// Decodes the head of block `number`.
    pub(super) fn decode(bytes: &[u8], number: u32) -> Result<BlockHead, String> {
        let head = BlockHead::parse(bytes)?;
        if head.number != number {
            return Err(format!("block {} where block {number} was expected", head.number));
        }
        Ok(head)
    }

    /// Decodes the head of any block.
    /// `bytes` must hold [`BLOCK_HEAD_BYTES`] bytes.
    pub(in crate::storage) fn parse(bytes: &[u8]) -> Result<BlockHead, String> {
        let (mut content, mut crc) = bytes.split_at(BLOCK_HEAD_BYTES - 4);
        let stated = crc.get_u32();
        let computed = crc32fast::hash(content);
        if stated != computed {
            return Err(format!("block head has crc {computed:08x}, expected {stated:08x}"));
        }

        let _magic = content.get_u32();
        let head = BlockHead {
            number: content.get_u32(),
            length: content.get_u32(),
            items: content.get_u32(),
            crc: content.get_u32(),
        };

        if head.length == 0 || head.length as usize > BLOCK_BYTES_MAX {
            return Err(format!("block of {} bytes, at most {BLOCK_BYTES_MAX}", head.length));
        }
        Ok(head)
    }
}

/// The trailer, after the last block.
#[derive(Clone, Copy, Debug)]
pub(in crate::storage) struct Trailer {
    pub(in crate::storage) blocks: u32,
    pub(in crate::storage) items: u64,
    pub(in crate::storage) content: u64,
    /// The checksum of the whole file before it.
    pub(in crate::storage) crc: u32,
}

impl Trailer {
    /// `bytes` must hold [`TRAILER_BYTES`] bytes.
    pub(in crate::storage) fn parse(mut bytes: &[u8]) -> Trailer {
        let _magic = bytes.get_u32();
        Trailer { blocks: bytes.get_u32(), items: bytes.get_u64(), content: bytes.get_u64(), crc: bytes.get_u32() }
    }
}

pub(super) fn damage_of(path: &str, offset: u64, kind: DamageKind, what: String) -> OpenError {
    let file = path.into();
    Damage { file, offset, kind, what }.into()
}
