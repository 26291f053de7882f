//! The reply of DUMP. It has the plain encoding of each type, which Redis compacts when it reads it.

use super::CHECKSUM;
use crate::dump::Element;
use crate::layout::Kind;
use crate::layout::stream::{self, COUNTERS, Counters, ENTRY, GROUP, Group, Id, Pending};
use synod_engine::kv::Tree;
use synod_engine::program::{self, StringRef, Value};

/// The format of Redis 7.0.
const VERSION: u16 = 10;
/// The tag before the text of a library of functions.
pub const LIBRARY: u8 = 0xf5;
/// The format of Redis 7.4, the first with TTLs of fields.
const FIELD_TTL_VERSION: u16 = 12;
/// Entries in one node of a stream.
const NODE_ENTRIES: usize = 100;

#[derive(Default)]
struct Output(Vec<u8>);

/// The type, the value, the format and the checksum. `None`: a newer build wrote this type.
pub(crate) fn payload(value: Value<'_>) -> Option<Vec<u8>> {
    let mut out = Output::default();
    match value {
        Value::Paged(string) => return payload(Value::String(&StringRef::Paged(string).contiguous())),
        Value::String(text) => {
            out.raw(&[0]);
            out.string(text);
        }
        Value::Collection { kind, elements } => match Kind::from_tag(kind)? {
            Kind::List => out.collection(1, Kind::List, elements),
            Kind::Set => out.collection(2, Kind::Set, elements),
            Kind::Hash => out.collection(4, Kind::Hash, elements),
            Kind::SortedSet => out.collection(5, Kind::SortedSet, elements),
            Kind::Stream => out.stream(elements),
        },
    }
    Some(out.seal(VERSION))
}

/// The payload of a hash whose fields may expire, each at a Unix time in milliseconds.
pub(crate) fn expiring_hash_payload(fields: &[(program::Element<'_>, Option<u64>)]) -> Vec<u8> {
    let mut out = Output::default();
    let earliest_ms = fields.iter().filter_map(|(_, date_ms)| *date_ms).min().unwrap_or(0);
    out.raw(&[24]);
    out.raw(&earliest_ms.to_le_bytes());
    out.count(fields.len());
    for ((field, value), date_ms) in fields {
        out.length(date_ms.map_or(0, |date_ms| date_ms - earliest_ms + 1));
        out.string(field);
        out.string(value);
    }
    out.seal(FIELD_TTL_VERSION)
}

/// The reply of FUNCTION DUMP.
pub(crate) fn payload_of_libraries<'a>(texts: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut out = Output::default();
    for text in texts {
        out.raw(&[LIBRARY]);
        out.string(text);
    }
    out.raw(&VERSION.to_le_bytes());
    out.raw(&CHECKSUM.checksum(&out.0).to_le_bytes());
    out.0
}

impl Output {
    fn seal(mut self, version: u16) -> Vec<u8> {
        self.raw(&version.to_le_bytes());
        self.raw(&CHECKSUM.checksum(&self.0).to_le_bytes());
        self.0
    }

    fn raw(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    fn length(&mut self, length: u64) {
        match length {
            ..0x40 => self.raw(&[length as u8]),
            0x40..0x4000 => self.raw(&(length as u16 | 0x4000).to_be_bytes()),
            0x4000..=0xffff_ffff => self.raw(&[&[0x80][..], &(length as u32).to_be_bytes()].concat()),
            _ => self.raw(&[&[0x81][..], &length.to_be_bytes()].concat()),
        }
    }

    fn count(&mut self, count: usize) {
        self.length(count as u64);
    }

    fn string(&mut self, text: &[u8]) {
        self.count(text.len());
        self.raw(text);
    }

    fn id(&mut self, id: Id) {
        self.length(id.ms());
        self.length(id.sequence());
    }

    fn collection(&mut self, tag: u8, kind: Kind, elements: &Tree) {
        self.raw(&[tag]);
        self.count(kind.length(elements));
        for (subkey, value) in elements.iter() {
            match Element::read(kind, subkey, value) {
                Some(Element::Item(item)) => self.string(item),
                Some(Element::Field(field, value)) => {
                    self.string(field);
                    self.string(value);
                }
                Some(Element::Scored(member, score)) => {
                    self.string(member);
                    self.raw(&score.to_le_bytes());
                }
                // A sorted set stores each member twice, and only one of the two elements reads as `Scored`.
                _ => {}
            }
        }
    }

    fn stream(&mut self, elements: &Tree) {
        let entries = elements.prefix(&[ENTRY]);
        let entries: Vec<(Id, &[u8])> = entries.map(|(subkey, fields)| (Id::of_subkey(subkey), fields)).collect();

        self.raw(&[19]); // the type tag of a stream in version 2 of its encoding
        self.count(entries.len().div_ceil(NODE_ENTRIES));
        for entries in entries.chunks(NODE_ENTRIES) {
            self.string(&entries[0].0.0.to_be_bytes());
            self.string(&node(entries));
        }

        let counters = Counters::decode(elements.get(COUNTERS).unwrap_or_default());
        self.count(entries.len());
        self.id(counters.last_id);
        self.id(entries.first().map_or(Id::ZERO, |(id, _)| *id));
        self.id(counters.max_deleted_id);
        self.length(counters.entries_added);

        self.count(elements.prefix(&[GROUP]).len());
        for (subkey, value) in elements.prefix(&[GROUP]) {
            self.group(elements, &subkey[1..], Group::decode(value));
        }
    }

    fn group(&mut self, elements: &Tree, name: &[u8], group: Group) {
        self.string(name);
        self.id(group.last_id);
        self.length(group.entries_read.unwrap_or(u64::MAX));

        let pending = stream::pending_prefix(name);
        let consumers = stream::consumers_prefix(name);
        self.count(elements.prefix(&pending).len());
        for (subkey, value) in elements.prefix(&pending) {
            let pending = Pending::decode(value);
            self.raw(&Id::of_subkey(subkey).0.to_be_bytes());
            self.raw(&pending.delivered_ms.to_le_bytes());
            self.length(pending.deliveries);
        }

        self.count(elements.prefix(&consumers).len());
        for (subkey, value) in elements.prefix(&consumers) {
            let consumer = &subkey[consumers.len()..];
            self.string(consumer);
            self.raw(&stream::Activity::decode(value).seen_ms.to_le_bytes());
            let owned = stream::owned_prefix(name, consumer);
            self.count(elements.prefix(&owned).len());
            for (subkey, _) in elements.prefix(&owned) {
                self.raw(&Id::of_subkey(subkey).0.to_be_bytes());
            }
        }
    }
}

/// Entries of a stream as a listpack. They share no fields, and their ids are relative to the first one.
fn node(entries: &[(Id, &[u8])]) -> Vec<u8> {
    let base = entries[0].0;
    let mut pack = super::packed::Listpack::default();
    // Live entries, deleted entries, shared fields, and the end of this header.
    for number in [entries.len() as i64, 0, 0, 0] {
        pack.number(number);
    }

    for (id, fields) in entries {
        let words = stream::decode_fields(fields).count() as i64;
        let ms = id.ms().wrapping_sub(base.ms()) as i64;
        let sequence = id.sequence().wrapping_sub(base.sequence()) as i64;
        // An entry has its flags (none), its relative id and its number of fields. It ends with the number of its own
        // words.
        for number in [0, ms, sequence, words / 2] {
            pack.number(number);
        }
        for word in stream::decode_fields(fields) {
            pack.text(word);
        }
        pack.number(4 + words);
    }
    pack.finish()
}
