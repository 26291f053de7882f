//! About how much memory stored data will take once it is loaded. A node that cannot load all of it tells its operator.

use super::overheads::{Overheads, string_usage};
use super::usage::{ATTACHMENT_OVERHEAD_BYTES, LEASE_OVERHEAD_BYTES, growth_max};
use crate::kv::clients::replies::REPLY_OVERHEAD_BYTES;
use crate::kv::collection::tree::Tree;
use crate::kv::data::expiry::{Expiry, Lifetime};
use crate::kv::data::item::ItemRef;
use bytes::Bytes;
use synod_paxos::Entry;
use synod_proto::kv::command::{EntryContent, Op};
use synod_proto::kv::effect::{Deadline, Effect};
use synod_proto::kv::typed::EXPIRING_HASH;
use synod_proto::wire::body;

const OVERHEADS: Overheads = Overheads::NEWEST;
/// A batch that is split into parts is held as those parts, as a whole, and as data.
const COPIES_OF_A_PART: u64 = 3;

/// The usage that an item of a snapshot adds.
pub(crate) fn item_usage(item: ItemRef<'_>) -> u64 {
    let of_expiry = |expiry: Option<Expiry>| match expiry.map(Expiry::lifetime) {
        None => 0,
        Some(Lifetime::Until(_)) => OVERHEADS.ttl,
        Some(Lifetime::Leased(_)) => ATTACHMENT_OVERHEAD_BYTES,
    };

    match item {
        ItemRef::Key { key, value, expiry } => string_usage(key, value.value.len()) + of_expiry(expiry),
        ItemRef::Collection { key, head } => collection_usage(key, head.kind) + of_expiry(head.expiry),
        ItemRef::Element { subkey, value } => element_usage(subkey, value),
        ItemRef::Lease { id, .. } => id.len() as u64 + LEASE_OVERHEAD_BYTES,
        ItemRef::Reply { done, .. } => (REPLY_OVERHEAD_BYTES + done.answer.payload_bytes()) as u64,
        _ => 0,
    }
}

/// The usage that an entry of the log adds if it overwrites and removes nothing.
pub(crate) fn entry_usage(entry: &Entry) -> u64 {
    let content = match body::content::<Bytes>(entry) {
        Ok(EntryContent::Part(_)) | Err(_) => return COPIES_OF_A_PART * entry.body.len() as u64,
        Ok(content) => content,
    };

    let usage = |op: &Op| match op {
        Op::Effects(effects) => effects.iter().map(effect_usage).sum(),
        native => growth_max(native, OVERHEADS),
    };
    content.commands().iter().map(|command| usage(&command.op)).sum()
}

fn effect_usage(effect: Effect<'_>) -> u64 {
    let of_deadline = |deadline| if matches!(deadline, Deadline::At(_)) { OVERHEADS.ttl } else { 0 };
    match effect {
        Effect::Put { key, value, deadline } => string_usage(key, value.len()) + of_deadline(deadline),
        Effect::Write { key, part, .. } => string_usage(key, part.len()),
        Effect::SetDeadline { deadline, .. } => of_deadline(deadline),
        Effect::Copy { to, .. } => string_usage(to, 0),
        Effect::Create { key, kind } => collection_usage(key, kind),
        Effect::SetKind { .. } => OVERHEADS.expiring_hash,
        Effect::Insert { subkey, value, .. } => element_usage(subkey, value),
        Effect::Remove { .. }
        | Effect::Cut { .. }
        | Effect::Publish { .. }
        | Effect::ShardPublish { .. }
        | Effect::Event { .. }
        | Effect::FlushRecord { .. }
        | Effect::Flush { .. } => 0,
    }
}

fn collection_usage(key: &[u8], kind: u8) -> u64 {
    let of_fields = if kind == EXPIRING_HASH { OVERHEADS.expiring_hash } else { 0 };
    string_usage(key, 0) + OVERHEADS.of_collection(0) + of_fields
}

fn element_usage(subkey: &[u8], value: &[u8]) -> u64 {
    (subkey.len() + value.len()) as u64 + Tree::ELEMENT_OVERHEAD_BYTES
}
