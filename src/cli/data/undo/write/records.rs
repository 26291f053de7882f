//! The bodies of the records in a journal. Integers are big-endian, and each byte string follows its length as a `u32`.

use crate::cli::data::undo::operation::{Phase, Phase::*, Write};
use bytes::{Buf, BufMut, Bytes};
use synod_engine::kv::Tree;
use synod_proto::kv::{Range, Ttl};
use synod_redis::dump::{Builder, Content, Element};
use synod_redis::layout::Kind;

/// By their number in a record.
const PHASES: [Phase; 6] = [AbsentStrings, AbsentHashes, AbsentQueues, ReplacingHashes, ReplacingQueues, Rest];
const DELETE: u8 = 0;
const STRING: u8 = 1;
const LEASED_STRING: u8 = 2;
const COLLECTION: u8 = 3;
const EXPIRING_HASH: u8 = 4;

/// What holds for all writes.
pub(super) struct Head {
    pub(super) cluster_id: u64,
    /// A checksum of what the user has asked for. A repeat of the undo has the same.
    pub(super) request: u32,
    /// Whether the writes overwrite any version.
    pub(super) is_forced: bool,
    /// It has all their keys.
    pub(super) range: Range,
    pub(super) writes: u64,
    /// The conflicts that `--partial` has left out of the plan.
    pub(super) skipped: u64,
    /// The plan lacks the named revisions up to this one.
    pub(super) lost_up_to: Option<u64>,
}

pub(super) fn encode_head(head: &Head) -> Vec<u8> {
    let mut out = Vec::new();
    out.put_u64(head.cluster_id);
    out.put_u32(head.request);
    out.put_u8(head.is_forced.into());
    put_bytes(&mut out, &head.range.start);
    put_bytes(&mut out, &head.range.end);
    out.put_u64(head.writes);
    out.put_u64(head.skipped);
    out.put_u64(head.lost_up_to.unwrap_or(0));
    out
}

pub(super) fn decode_head(mut body: Bytes) -> Option<Head> {
    let from = &mut body;
    Some(Head {
        cluster_id: from.try_get_u64().ok()?,
        request: from.try_get_u32().ok()?,
        is_forced: from.try_get_u8().ok()? != 0,
        range: Range { start: take_bytes(from)?, end: take_bytes(from)?, ..Range::default() },
        writes: from.try_get_u64().ok()?,
        skipped: from.try_get_u64().ok()?,
        lost_up_to: Some(from.try_get_u64().ok()?).filter(|revision| *revision > 0),
    })
}

pub(super) fn encode_write(write: &Write) -> Vec<u8> {
    let mut body = vec![write.phase as u8];
    let out = &mut body;
    out.put_u64(write.version);
    out.put_u8(write.ends_collection.into());
    put_bytes(out, &write.key);

    match (&write.content, &write.lease) {
        (None, _) => out.put_u8(DELETE),
        (Some(Content::String(value)), None) => {
            out.put_u8(STRING);
            put_bytes(out, value);
            put_ttl(out, write.ttl);
        }
        (Some(Content::String(value)), Some(lease)) => {
            out.put_u8(LEASED_STRING);
            put_bytes(out, value);
            put_bytes(out, lease);
        }
        (Some(Content::Collection(kind, elements)), _) => {
            out.put_u8(COLLECTION);
            put_ttl(out, write.ttl);
            out.put_u8(*kind as u8);
            for (subkey, value) in elements.iter() {
                put_bytes(out, subkey);
                put_bytes(out, value);
            }
        }
        (Some(Content::ExpiringHash(hash)), _) => {
            out.put_u8(EXPIRING_HASH);
            put_ttl(out, write.ttl);
            for (field, value) in hash.fields.iter() {
                put_bytes(out, field);
                put_bytes(out, value);
                put_ttl(out, hash.ttl(field));
            }
        }
    }
    body
}

pub(super) fn decode_write(mut body: Bytes) -> Option<Write> {
    let from = &mut body;
    let phase = *PHASES.get(usize::from(from.try_get_u8().ok()?))?;
    let version = from.try_get_u64().ok()?;
    let ends_collection = from.try_get_u8().ok()? != 0;
    let delete = Write { phase, version, ends_collection, key: take_bytes(from)?, ..Write::default() };

    let take_string = |from: &mut Bytes| take_bytes(from).map(Content::String);
    Some(match from.try_get_u8().ok()? {
        DELETE => delete,
        STRING => Write { content: Some(take_string(from)?), ttl: take_ttl(from)?, ..delete },
        LEASED_STRING => Write { content: Some(take_string(from)?), lease: Some(take_bytes(from)?), ..delete },
        COLLECTION => Write { ttl: take_ttl(from)?, content: Some(take_collection(from)?), ..delete },
        EXPIRING_HASH => Write { ttl: take_ttl(from)?, content: Some(take_expiring_hash(from)?), ..delete },
        _ => return None,
    })
}

fn take_collection(from: &mut Bytes) -> Option<Content> {
    let kind = Kind::from_tag(from.try_get_u8().ok()?)?;
    let mut elements = Tree::default();
    while !from.is_empty() {
        elements.insert(&take_bytes(from)?, &take_bytes(from)?);
    }
    Some(Content::Collection(kind, elements))
}

fn take_expiring_hash(from: &mut Bytes) -> Option<Content> {
    let mut builder = Builder::new(Kind::Hash);
    while !from.is_empty() {
        let field = take_bytes(from)?;
        let value = take_bytes(from)?;
        let element = match take_ttl(from)? {
            Ttl::Never => Element::Field(&field, &value),
            ttl => Element::ExpiringField(&field, &value, ttl),
        };
        builder.add(&element).ok()?;
    }
    builder.into_content().ok()
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    out.put_u32(bytes.len() as u32);
    out.put_slice(bytes);
}

fn take_bytes(from: &mut Bytes) -> Option<Bytes> {
    let length = from.try_get_u32().ok()? as usize;
    (length <= from.len()).then(|| from.split_to(length))
}

/// A date, or 0 for never.
fn put_ttl(out: &mut Vec<u8>, ttl: Ttl) {
    out.put_u64(if let Ttl::At(unix_ms) = ttl { unix_ms.max(1) } else { 0 });
}

fn take_ttl(from: &mut Bytes) -> Option<Ttl> {
    let unix_ms = from.try_get_u64().ok()?;
    Some(if unix_ms == 0 { Ttl::Never } else { Ttl::At(unix_ms) })
}
