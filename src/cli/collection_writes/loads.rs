//! Cuts a collection into the loads that write it. The collection is valid after each of them.

use super::entry::Entry;
use bytes::Bytes;
use synod_engine::kv::Tree;
use synod_proto::kv::Ttl;
use synod_proto::kv::elements::{ELEMENTS_MAX, Load};
use synod_proto::kv::typed::EXPIRING_HASH;
use synod_redis::dump::{Content, ExpiringHash, Indexed, in_write_order};
use synod_redis::layout::Kind;
use synod_redis::leader_load::with_ttl;

/// Bytes of keys and values in one write. A single string or element may be larger.
pub(crate) const BATCH_BYTES: usize = 256 << 10;
/// Fields in one load of a hash with TTLs. The leader runs it within the limits of a Redis command.
pub(crate) const EXPIRING_FIELDS_MAX: usize = 500;

/// The loads of an entry; none for a string. The first one has the TTL. The caller sets their conditions.
pub(crate) struct Loads<'a> {
    entry: &'a Entry,
    /// The number of elements in earlier loads, counted [`in_write_order`].
    done: usize,
    /// Bytes of the next load. A hash with TTLs ignores this, because the limits of a Redis command apply to it.
    pub(crate) bytes_max: usize,
}

impl Loads<'_> {
    pub(crate) fn of(entry: &Entry) -> Loads<'_> {
        Loads { entry, done: 0, bytes_max: BATCH_BYTES }
    }

    fn next_elements(&mut self, kind: Kind, tree: &Tree) -> Vec<(Bytes, Bytes)> {
        let mut elements = Vec::new();
        let mut bytes = 0;
        for element in in_write_order(kind, tree, self.done) {
            bytes += element_bytes(&element);
            let is_too_large = bytes > self.bytes_max && !elements.is_empty();
            if is_too_large || elements.len() + 2 > ELEMENTS_MAX {
                break;
            }

            let (subkey, value, index) = element;
            elements.push((Bytes::copy_from_slice(subkey), Bytes::copy_from_slice(value)));
            elements.extend(index.map(|index| (index.into(), Bytes::new())));
            self.done += 1;
        }
        elements
    }

    /// The fields for the next load of a hash with TTLs. The field that lives longest goes first, so that the key
    /// exists between the loads unless all fields have expired. Each later load begins with the name of that field,
    /// which shows the leader whether the key is still the same hash.
    fn next_fields(&mut self, hash: &ExpiringHash) -> Vec<(Bytes, Bytes)> {
        let count = hash.fields.len();
        let start = (hash.longest.0 + self.done) % count;
        let fields = hash.fields.ranks(start..count).chain(hash.fields.iter());

        let mut elements = Vec::new();
        let mut bytes = 0;
        for (field, value) in fields.take(EXPIRING_FIELDS_MAX.min(count - self.done)) {
            bytes += field.len() + value.len();
            if bytes > BATCH_BYTES && !elements.is_empty() {
                break;
            }
            elements.push((Bytes::copy_from_slice(field), with_ttl(hash.ttl(field), value)));
        }

        let is_continued = self.done > 0 && !elements.is_empty();
        self.done += elements.len();
        if is_continued && let Some((first, _)) = hash.fields.at(hash.longest.0) {
            elements.insert(0, (Bytes::copy_from_slice(first), with_ttl(Ttl::Never, b"")));
        }
        elements
    }
}

impl Iterator for Loads<'_> {
    type Item = Load;

    fn next(&mut self) -> Option<Load> {
        let ttl = if self.done == 0 { self.entry.ttl } else { Ttl::Keep };
        let (kind, elements) = match &self.entry.content {
            Content::String(_) => return None,
            Content::Collection(kind, tree) => (*kind as u8, self.next_elements(*kind, tree)),
            Content::ExpiringHash(hash) => (EXPIRING_HASH, self.next_fields(hash)),
        };
        if elements.is_empty() {
            return None;
        }
        Some(Load { key: self.entry.key.clone(), kind, continues: None, if_absent: false, ttl, elements })
    }
}

/// Whether a single element exceeds the usual size of a load.
pub(crate) fn has_large_element(entry: &Entry) -> bool {
    let elements = match &entry.content {
        Content::String(_) => return false,
        Content::Collection(_, elements) => elements,
        Content::ExpiringHash(hash) => &hash.fields,
    };
    elements.iter().any(|(subkey, value)| subkey.len() + value.len() > BATCH_BYTES)
}

fn element_bytes((subkey, value, index): &Indexed<'_>) -> usize {
    subkey.len() + value.len() + index.as_ref().map_or(0, Vec::len)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::collection_writes::requests::write;
    use synod_proto::kv::command::VALUE_BYTES_MAX;
    use synod_proto::kv::effect::ELEMENT_BYTES_MAX;
    use synod_redis::dump::{Builder, Element};
    use synod_redis::layout::stream::{Group, Id, Pending};

    fn built<'a>(kind: Kind, elements: impl Iterator<Item = Element<'a>>) -> Tree {
        let mut builder = Builder::new(kind);
        for element in elements {
            builder.add(&element).unwrap();
        }
        builder.finish().unwrap()
    }

    #[test]
    fn a_collection_is_valid_after_each_of_its_parts() {
        let names = [vec![b'a'; 100_000], vec![b'b'; 100_000], vec![b'c'; 1 << 20]];
        let members = names.iter().map(|name| Element::Scored(name, -f64::from(name[0])));
        let pending = (1..6).map(|id| {
            let delivered_ms = 1;
            let deliveries = 1;
            let owner = &names[id % 2][..];
            Element::Pending(b"g", Id(id as u128), Pending { delivered_ms, deliveries, owner })
        });
        let stream = std::iter::once(Element::Group(b"g", Group::default())).chain(pending);
        for (kind, whole) in
            [(Kind::SortedSet, built(Kind::SortedSet, members)), (Kind::Stream, built(Kind::Stream, stream))]
        {
            let key = "k".into();
            let content = Content::Collection(kind, whole.clone());
            let ttl = Ttl::Never;
            let entry = Entry { key, content, ttl };
            let mut written = Tree::default();
            for (number, load) in Loads::of(&entry).enumerate() {
                assert_eq!(write(load.clone()).check(), Ok(()));
                for (subkey, value) in &load.elements {
                    written.insert(subkey, value);
                }
                let read = written.iter().filter_map(|(subkey, value)| Element::read(kind, subkey, value));
                assert!(built(kind, read) == written, "{kind:?} {number}");
            }
            assert!(written == whole && Loads::of(&entry).count() > 1);
        }
    }

    #[test]
    fn the_largest_element_is_written_together_with_its_index() {
        let large = vec![b'l'; ELEMENT_BYTES_MAX - 128];
        let pending = Pending { delivered_ms: 1, deliveries: 1, owner: &large };
        for (kind, elements) in [
            (Kind::List, vec![Element::Item(&large), Element::Item(&large[..VALUE_BYTES_MAX])]),
            (
                Kind::SortedSet,
                vec![Element::Scored(b"a", 1.0), Element::Scored(&large, 1.0), Element::Scored(b"z", 1.0)],
            ),
            (Kind::Stream, vec![Element::Group(b"g", Group::default()), Element::Pending(b"g", Id(1), pending)]),
        ] {
            let content = Content::Collection(kind, built(kind, elements.into_iter()));
            let entry = Entry { key: "k".into(), content, ttl: Ttl::Never };
            assert_eq!(entry.check(), Ok(()), "{kind:?}");
            for load in Loads::of(&entry) {
                assert_eq!(write(load).check(), Ok(()), "{kind:?}");
            }
        }
    }
}
