//! Pages and events as a channel has them: records of one size, and then the bytes of the keys and values.
//!
//! With that layout, a library in a slow language unpacks all records with one call. `docs/reference/channel.md` has the fields.

use bytes::{BufMut, Bytes};
use synod_proto::kv::{Emptied, Entry, KeyChange, Page, RangeContent, TypedValue};

const DELETED: u8 = 0;
const STRING: u8 = 1;
const EMPTIED: u8 = 7;
/// The size of a record in a page with values.
const ENTRY_RECORD_BYTES: usize = 23;

#[derive(Clone, Copy, Debug)]
pub(super) enum EventKind {
    Initial = 1,
    Change = 2,
    Progress = 3,
}

/// One key in a page or an event.
#[derive(Clone, Copy, Debug)]
pub(super) struct Record<'a> {
    type_byte: u8,
    key: &'a [u8],
    value: &'a [u8],
}

impl<'a> Record<'a> {
    /// `value` is tagged, unless the content has only keys. `None`: the key is deleted.
    pub(super) fn new(key: &'a [u8], value: Option<&'a Bytes>, content: RangeContent) -> Record<'a> {
        let (type_byte, value) = match value {
            None => (DELETED, &[][..]),
            Some(_) if content == RangeContent::Keys => (STRING, &[][..]),
            Some(tagged) => match TypedValue::string_in(tagged) {
                Some(string) => (STRING, string),
                None => (collection_byte(TypedValue::from_tagged(tagged).type_name()), &[][..]),
            },
        };
        Record { type_byte, key, value }
    }

    pub(super) fn of_change(change: &'a KeyChange, content: RangeContent) -> Record<'a> {
        Record::new(&change.key, change.value.as_ref(), content)
    }

    pub(super) fn of_emptied(emptied: &'a Emptied) -> Record<'a> {
        Record { type_byte: EMPTIED, key: &emptied.start, value: &emptied.end }
    }

    fn put_head(self, out: &mut Vec<u8>) {
        out.put_u8(self.type_byte);
        out.put_u16(self.key.len() as u16);
        out.put_u32(self.value.len() as u32);
    }

    fn put_bytes(self, out: &mut Vec<u8>) {
        out.extend_from_slice(self.key);
        out.extend_from_slice(self.value);
    }
}

fn collection_byte(type_name: &str) -> u8 {
    match type_name {
        "hash" => 2,
        "list" => 3,
        "set" => 4,
        "zset" => 5,
        "stream" => 6,
        _ => u8::MAX,
    }
}

/// The field for a remaining TTL, in which 0 means that there is none.
pub(super) fn ttl_field(entry: &Entry) -> u64 {
    entry.ttl_ms.map_or(0, |ttl_ms| ttl_ms.max(1))
}

/// The bytes of a page whose values are tagged, or which has only keys.
pub(super) fn page(revision: u64, page: &Page, content: RangeContent) -> Vec<u8> {
    let next = page.next.as_deref().unwrap_or_default();
    let payload_bytes: usize = page.entries.iter().map(|entry| entry.key.len() + entry.value.value.len()).sum();
    let record_bytes = if content == RangeContent::Keys { 2 } else { ENTRY_RECORD_BYTES };
    let mut out = Vec::with_capacity(14 + next.len() + page.entries.len() * record_bytes + payload_bytes);

    out.put_u64(revision);
    out.put_u32(page.entries.len() as u32);
    out.put_u16(next.len() as u16);
    out.extend_from_slice(next);

    for entry in &page.entries {
        if content == RangeContent::Keys {
            out.put_u16(entry.key.len() as u16);
        } else {
            Record::new(&entry.key, Some(&entry.value.value), content).put_head(&mut out);
            out.put_u64(entry.value.version);
            out.put_u64(ttl_field(entry));
        }
    }
    for entry in &page.entries {
        Record::new(&entry.key, Some(&entry.value.value), content).put_bytes(&mut out);
    }
    out
}

/// Appends an event. `last_revision`: that of its write, if it has several.
pub(super) fn push_event<'a>(
    out: &mut Vec<u8>,
    kind: EventKind,
    revision: u64,
    last_revision: Option<u64>,
    records: impl Iterator<Item = Record<'a>> + Clone,
) {
    out.put_u8(kind as u8);
    out.put_u64(revision);
    out.put_u64(last_revision.unwrap_or(0));
    out.put_u32(records.clone().count() as u32);

    for record in records.clone() {
        record.put_head(out);
    }
    for record in records {
        record.put_bytes(out);
    }
}
