//! The bodies of the records in a journal. Integers are big-endian, and each byte string follows its length as a `u32`.

use super::state::Operation;
use super::write::{Phase, Write};
use crate::cli::collection_writes::entry::Entry;
use bytes::{Buf, BufMut, Bytes};
use synod_engine::kv::Tree;
use synod_proto::kv::{Action, Range, Ttl};
use synod_redis::dump::{Builder, Content, Element};
use synod_redis::layout::Kind;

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

pub(super) fn encode_head(head: &Head, out: &mut Vec<u8>) {
    out.put_u64(head.cluster_id);
    out.put_u32(head.request);
    out.put_u8(head.is_forced.into());
    put_bytes(out, &head.range.start);
    put_bytes(out, &head.range.end);
    out.put_u64(head.writes);
    out.put_u64(head.skipped);
    out.put_u64(head.lost_up_to.unwrap_or(0));
}

pub(super) fn decode_head(body: &Bytes) -> Option<Head> {
    let from = &mut body.clone();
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

pub(super) fn encode_write(write: &Write, out: &mut Vec<u8>) {
    out.put_u8(write.phase as u8);
    out.put_u64(write.version);
    out.put_u8(write.ends_collection.into());
    put_bytes(out, write.key());

    match &write.operation {
        Operation::Action(Action::Del { .. }) => out.put_u8(DELETE),
        Operation::Action(Action::Put { value, ttl, .. }) => {
            out.put_u8(STRING);
            put_bytes(out, value);
            put_ttl(out, *ttl);
        }
        Operation::Action(Action::PutWithLease { value, lease, .. }) => {
            out.put_u8(LEASED_STRING);
            put_bytes(out, value);
            put_bytes(out, lease);
        }
        Operation::Load(Entry { content: Content::Collection(kind, elements), ttl, .. }) => {
            out.put_u8(COLLECTION);
            put_ttl(out, *ttl);
            out.put_u8(*kind as u8);
            for (subkey, value) in elements.iter() {
                put_bytes(out, subkey);
                put_bytes(out, value);
            }
        }
        Operation::Load(Entry { content: Content::ExpiringHash(hash), ttl, .. }) => {
            out.put_u8(EXPIRING_HASH);
            put_ttl(out, *ttl);
            for (field, value) in hash.fields.iter() {
                put_bytes(out, field);
                put_bytes(out, value);
                put_ttl(out, hash.ttl(field));
            }
        }
        Operation::Action(_) | Operation::Load(_) => unreachable!("an undo makes no other write"),
    }
}

pub(super) fn decode_write(body: &Bytes) -> Option<Write> {
    let from = &mut body.clone();
    let phase = *Phase::ALL.get(usize::from(from.try_get_u8().ok()?))?;
    let version = from.try_get_u64().ok()?;
    let ends_collection = from.try_get_u8().ok()? != 0;
    let key = take_bytes(from)?;

    let operation = match from.try_get_u8().ok()? {
        DELETE => Operation::Action(Action::del(key)),
        STRING => Operation::Action(Action::Put { key, value: take_bytes(from)?, ttl: take_ttl(from)? }),
        LEASED_STRING => Operation::Action(Action::put_with_lease(key, take_bytes(from)?, take_bytes(from)?)),
        COLLECTION => Operation::Load(Entry { key, ttl: take_ttl(from)?, content: take_collection(from)? }),
        EXPIRING_HASH => Operation::Load(Entry { key, ttl: take_ttl(from)?, content: take_expiring_hash(from)? }),
        _ => return None,
    };
    Some(Write { operation, version, ends_collection, phase })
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

/// An undo writes only dates, so that nothing lives longer for having been saved. 0 means never.
fn put_ttl(out: &mut Vec<u8>, ttl: Ttl) {
    out.put_u64(match ttl {
        Ttl::Never => 0,
        Ttl::At(unix_ms) => unix_ms.max(1),
        Ttl::After(_) | Ttl::Keep => unreachable!("an old value has a date or no TTL"),
    });
}

fn take_ttl(from: &mut Bytes) -> Option<Ttl> {
    Some(match from.try_get_u64().ok()? {
        0 => Ttl::Never,
        unix_ms => Ttl::At(unix_ms),
    })
}
