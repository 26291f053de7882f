//! The lines of a collection in a backup, which has its elements as they are stored.

use crate::collection_lines::Lines;
use std::num::NonZeroU64;
use synod_engine::kv::Tree;
use synod_engine::kv::field_ttls::FieldTtls;
use synod_paxos::LogTime;
use synod_proto::kv::elements::PagedField;
use synod_proto::kv::typed::EXPIRING_HASH;

pub(super) struct SavedCollection {
    key: Vec<u8>,
    lines: Lines,
    /// The elements so far of a hash with TTLs, whose deadlines come after all of its fields.
    held: Option<Tree>,
}

impl SavedCollection {
    pub(super) fn new(
        key: &[u8],
        tag: u8,
        ttl_ms: Option<u64>,
        unix_ms: Option<u64>,
    ) -> Result<SavedCollection, String> {
        let held = (tag == EXPIRING_HASH).then(Tree::default);
        Ok(SavedCollection { key: key.into(), lines: Lines::new(key, tag, ttl_ms, unix_ms)?, held })
    }

    pub(super) fn push(&mut self, subkey: &[u8], value: &[u8], out: &mut Vec<u8>) {
        match &mut self.held {
            Some(held) => _ = held.insert(subkey, value),
            None => self.lines.push(subkey, value, out),
        }
    }

    /// Appends the remaining lines. Returns the key if it has none, because all its fields were due at `now`.
    pub(super) fn finish(mut self, now: LogTime, out: &mut Vec<u8>) -> Option<Vec<u8>> {
        for ((field, value), deadline) in self.held.iter().flat_map(|held| FieldTtls(held).fields_from(0)) {
            if deadline.is_none_or(|deadline| deadline > now) {
                let ttl_ms = deadline.and_then(|deadline| NonZeroU64::new(deadline.0 - now.0));
                self.lines.push(field, &PagedField::Present(value, ttl_ms).encode(), out);
            }
        }
        (!self.lines.finish(out)).then_some(self.key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use synod_engine::kv::field_ttls::{by_field, by_time};

    #[test]
    fn due_fields_are_left_out() {
        let line = "{\"key\":\"h\",\"type\":\"hash\",\"elements\":[[\"b\",\"v\",20,1020]]}\n";
        for (now, expected) in [(10, line), (30, "")] {
            let mut saved = SavedCollection::new(b"h", EXPIRING_HASH, None, Some(1000)).unwrap();
            let mut out = Vec::new();
            for (field, deadline) in [(b"a", 10_u64), (b"b", 30)] {
                saved.push(field, b"v", &mut out);
                saved.push(&by_field(field), &deadline.to_be_bytes(), &mut out);
                saved.push(&by_time(LogTime(deadline), field), b"", &mut out);
            }
            assert_eq!(saved.finish(LogTime(now), &mut out).is_some(), expected.is_empty());
            assert_eq!(String::from_utf8(out).unwrap(), expected);
        }
    }
}
