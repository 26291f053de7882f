//! A collection as its users see it, without the [layout](crate::layout): what `export` writes and `import` reads.

use crate::layout::stream::{self, Activity, Counters, Group, Id, Pending};
use crate::layout::{Kind, list, sorted_set};
use bytes::Bytes;
use std::collections::BTreeMap;
use synod_engine::kv::Tree;
use synod_engine::kv::field_ttls::is_reserved;
use synod_proto::kv::Ttl;
use synod_proto::kv::effect::ELEMENT_BYTES_MAX;
use synod_proto::kv::elements::PagedField;
use synod_proto::kv::typed::EXPIRING_HASH;

/// The value of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    /// A string.
    String(Bytes),
    /// The stored elements of a collection.
    Collection(Kind, Tree),
    /// A hash in which a field has a TTL. Only the leader can make its stored form, whose deadlines are log times.
    ExpiringHash(ExpiringHash),
}

/// The fields of a hash, and their TTLs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpiringHash {
    /// The elements that the hash would have without TTLs.
    pub fields: Tree,
    /// The TTL of each field that has one.
    pub ttls: BTreeMap<Vec<u8>, Ttl>,
    /// The rank and the TTL of a field that no other outlives.
    pub longest: (usize, Ttl),
}

impl ExpiringHash {
    /// When `field` expires.
    pub fn ttl(&self, field: &[u8]) -> Ttl {
        self.ttls.get(field).copied().unwrap_or(Ttl::Never)
    }
}

/// The type of a collection with this tag, as its users see it. `None`: a newer build wrote it.
pub fn visible_kind(tag: u8) -> Option<Kind> {
    if tag == EXPIRING_HASH { Some(Kind::Hash) } else { Kind::from_tag(tag) }
}

/// One part of a collection.
#[derive(Clone, Debug, PartialEq)]
pub enum Element<'a> {
    /// A field of a hash, and its value.
    Field(&'a [u8], &'a [u8]),
    /// A field of a hash, its value, and its TTL.
    ExpiringField(&'a [u8], &'a [u8], Ttl),
    /// A member of a set, or the next item of a list.
    Item(&'a [u8]),
    /// A member of a sorted set, and its score.
    Scored(&'a [u8], f64),
    /// The counters of a stream.
    Counters(Counters),
    /// An entry of a stream, with its fields and values in turn.
    Entry(Id, Vec<&'a [u8]>),
    /// A consumer group.
    Group(&'a [u8], Group),
    /// A group, one of its consumers, and what that has last done.
    Consumer(&'a [u8], &'a [u8], Activity),
    /// A group, and one of its pending entries.
    Pending(&'a [u8], Id, Pending<'a>),
}

impl<'a> Element<'a> {
    /// The length of its strings.
    pub fn bytes(&self) -> usize {
        match self {
            Element::Counters(_) => 0,
            Element::Item(word) | Element::Scored(word, _) | Element::Group(word, _) => word.len(),
            Element::Field(one, other)
            | Element::ExpiringField(one, other, _)
            | Element::Consumer(one, other, _)
            | Element::Pending(one, _, Pending { owner: other, .. }) => one.len() + other.len(),
            Element::Entry(_, words) => words.iter().map(|word| word.len()).sum(),
        }
    }

    /// What an element of a [page](synod_proto::kv::ElementPage) means. `None`: it belongs to an index, or has expired.
    pub fn of_page(tag: u8, subkey: &'a [u8], value: &'a [u8]) -> Option<Element<'a>> {
        if tag != EXPIRING_HASH {
            return Element::read(Kind::from_tag(tag)?, subkey, value);
        }
        match PagedField::decode(value) {
            PagedField::Expired => None,
            PagedField::Present(value, None) => Some(Element::Field(subkey, value)),
            PagedField::Present(value, Some(ms)) => Some(Element::ExpiringField(subkey, value, Ttl::After(ms.get()))),
        }
    }

    /// What a stored subkey and value mean. `None`: they belong to an index, which [`Builder`] makes again.
    pub fn read(kind: Kind, subkey: &'a [u8], value: &'a [u8]) -> Option<Element<'a>> {
        let in_group = |rest: &'a [u8]| {
            let (length, rest) = rest.split_first_chunk()?;
            rest.split_at_checked(u32::from_be_bytes(*length) as usize)
        };

        Some(match (kind, subkey) {
            (Kind::Hash, _) => Element::Field(subkey, value),
            (Kind::Set, _) => Element::Item(subkey),
            (Kind::List, _) => Element::Item(value),
            (Kind::SortedSet, _) if value.is_empty() => {
                let (member, score) = sorted_set::decode(subkey, value);
                Element::Scored(member, score)
            }
            (Kind::Stream, stream::COUNTERS) => Element::Counters(Counters::decode(value)),
            (Kind::Stream, [stream::ENTRY, ..]) => {
                Element::Entry(Id::of_subkey(subkey), stream::decode_fields(value).collect())
            }
            (Kind::Stream, [stream::GROUP, name @ ..]) => Element::Group(name, Group::decode(value)),
            (Kind::Stream, [stream::CONSUMER, rest @ ..]) => {
                let (group, name) = in_group(rest)?;
                Element::Consumer(group, name, Activity::decode(value))
            }
            (Kind::Stream, [stream::PENDING, rest @ ..]) => {
                Element::Pending(in_group(rest)?.0, Id::of_subkey(subkey), Pending::decode(value))
            }
            (Kind::SortedSet | Kind::Stream, _) => return None,
        })
    }
}

/// A subkey and its value, with the subkey that indexes it, if there is one. That subkey's value is empty.
pub type Indexed<'a> = (&'a [u8], &'a [u8], Option<Vec<u8>>);

/// Lists the stored elements, each with the subkey of its index element if it has one. The first `skipped` are left
/// out.
///
/// Any prefix of this list is a valid collection. So a collection that is written in parts, in this order, can be used
/// at any time.
pub fn in_write_order(kind: Kind, elements: &Tree, skipped: usize) -> impl ExactSizeIterator<Item = Indexed<'_>> {
    let index_begins = match kind {
        Kind::Hash | Kind::Set | Kind::List => elements.len(),
        Kind::SortedSet => elements.len() / 2,
        Kind::Stream => elements.rank(&[stream::OWNED]),
    };

    elements.ranks(skipped..index_begins).map(move |(subkey, value)| {
        let index = match (kind, subkey) {
            (Kind::SortedSet, _) => {
                let (member, score) = sorted_set::decode(subkey, value);
                Some(sorted_set::score_subkey(score, member).to_vec())
            }
            (Kind::Stream, [stream::PENDING, ..]) => match Element::read(kind, subkey, value) {
                Some(Element::Pending(group, id, pending)) => {
                    Some(id.subkey(&stream::owned_prefix(group, pending.owner)))
                }
                _ => None,
            },
            _ => None,
        };
        (subkey, value, index)
    })
}

/// Makes the stored form of a collection. The result has the invariants that the commands rely on, whatever was added.
#[derive(Debug)]
pub struct Builder {
    kind: Kind,
    tree: Tree,
    counters: Counters,
    ttls: BTreeMap<Vec<u8>, Ttl>,
}

impl Builder {
    /// An empty collection.
    pub fn new(kind: Kind) -> Builder {
        Builder { kind, tree: Tree::default(), counters: Counters::default(), ttls: BTreeMap::new() }
    }

    /// The type of the collection.
    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// The id of a stream's first entry so far.
    pub(crate) fn first_entry(&self) -> Option<Id> {
        self.tree.prefix(&[stream::ENTRY]).next().map(|(subkey, _)| Id::of_subkey(subkey))
    }

    /// Adds an element. A group must precede its consumers and pending entries. The error says what is wrong.
    pub fn add(&mut self, element: &Element<'_>) -> Result<(), String> {
        match (self.kind, element) {
            (Kind::Hash, Element::Field(field, value)) => {
                self.ttls.remove(*field);
                self.insert(field, value)
            }
            (Kind::Hash, Element::ExpiringField(field, value, ttl)) => {
                self.ttls.insert(field.to_vec(), *ttl);
                self.insert(field, value)
            }
            (Kind::Set, Element::Item(member)) => self.insert(member, b""),
            (Kind::List, Element::Item(item)) => self.insert(&list::nth(self.tree.len() as u64), item),
            (Kind::SortedSet, Element::Scored(member, score)) => self.add_scored(member, *score),
            (Kind::Stream, Element::Counters(counters)) => {
                self.counters = *counters;
                Ok(())
            }
            (Kind::Stream, Element::Entry(id, fields)) => {
                if *id == Id::ZERO || fields.is_empty() || !fields.len().is_multiple_of(2) {
                    return Err(format!("the entry {id} needs an id above 0-0, and fields with a value each"));
                }
                self.insert(&id.subkey(&[stream::ENTRY]), &stream::encode_fields(fields))
            }
            (Kind::Stream, Element::Group(name, group)) => self.insert(&stream::group_subkey(name), &group.encode()),
            (Kind::Stream, Element::Consumer(group, name, activity)) => {
                self.check_group(group)?;
                self.insert(&[&stream::consumers_prefix(group), *name].concat(), &activity.encode())
            }
            (Kind::Stream, Element::Pending(group, id, pending)) => self.add_pending(group, *id, pending),
            (kind, _) => Err(format!("a {} cannot have such an element", kind.name())),
        }
    }

    fn add_scored(&mut self, member: &[u8], score: f64) -> Result<(), String> {
        if score.is_nan() {
            return Err("a score is not a number".into());
        }
        let subkey = sorted_set::member_subkey(member);
        if let Some(old) = self.tree.get(&subkey).map(sorted_set::decode_score) {
            self.tree.remove(&sorted_set::score_subkey(old, member));
        }
        self.insert(&subkey, &sorted_set::encode_score(score))?;
        self.insert(&sorted_set::score_subkey(score, member), b"")
    }

    fn add_pending(&mut self, group: &[u8], id: Id, pending: &Pending<'_>) -> Result<(), String> {
        self.check_group(group)?;
        let subkey = id.subkey(&stream::pending_prefix(group));
        if self.tree.contains(&subkey) {
            return Err(format!("the entry {id} is pending twice in one group"));
        }
        if !self.tree.contains(&[&stream::consumers_prefix(group), pending.owner].concat()) {
            self.add(&Element::Consumer(group, pending.owner, Activity::at(pending.delivered_ms)))?;
        }
        self.insert(&subkey, &pending.encode())?;
        self.insert(&id.subkey(&stream::owned_prefix(group, pending.owner)), b"")
    }

    fn check_group(&self, group: &[u8]) -> Result<(), String> {
        if self.tree.contains(&stream::group_subkey(group)) {
            Ok(())
        } else {
            Err(format!("the group \"{}\" is used before it is defined", group.escape_ascii()))
        }
    }

    /// `accepted-data-comes-out`: the only limit is that of the store.
    fn insert(&mut self, subkey: &[u8], value: &[u8]) -> Result<(), String> {
        let bytes = subkey.len() + value.len();
        if bytes > ELEMENT_BYTES_MAX {
            return Err(format!("an element has {bytes} bytes, at most {ELEMENT_BYTES_MAX}"));
        }
        self.tree.insert(subkey, value);
        Ok(())
    }

    /// The collection, with the TTLs of its fields.
    pub fn into_content(self) -> Result<Content, String> {
        if self.ttls.is_empty() {
            return Ok(Content::Collection(self.kind, self.finish()?));
        }
        if self.tree.last().is_some_and(|(field, _)| is_reserved(field)) {
            return Err(
                "a hash with TTLs cannot have a field of over 16 bytes that begins with sixteen bytes 0xFF".into()
            );
        }

        // The field that lives longest can only be found among dates, or among durations.
        let has_date = self.ttls.values().any(|ttl| matches!(ttl, Ttl::At(_)));
        if has_date && self.ttls.values().any(|ttl| matches!(ttl, Ttl::After(_))) {
            return Err("some fields of the hash have a date after their TTL, and others have none".into());
        }

        let ttls = self.tree.iter().map(|(field, _)| self.ttls.get(field).copied().unwrap_or(Ttl::Never));
        let longest = ttls.enumerate().max_by_key(|(_, ttl)| match ttl {
            Ttl::After(ms) | Ttl::At(ms) => *ms,
            Ttl::Never | Ttl::Keep => u64::MAX,
        });
        let longest = longest.ok_or("the hash has no elements")?;
        Ok(Content::ExpiringHash(ExpiringHash { fields: self.tree, ttls: self.ttls, longest }))
    }

    /// The stored elements, without the TTLs of fields. Only a stream may be empty.
    pub fn finish(mut self) -> Result<Tree, String> {
        if self.kind == Kind::Stream {
            let mut entries = self.tree.prefix(&[stream::ENTRY]);
            self.counters.entries_added = self.counters.entries_added.max(entries.len() as u64);
            let last = entries.next_back().map_or(Id::ZERO, |(subkey, _)| Id::of_subkey(subkey));
            self.counters.last_id = self.counters.last_id.max(last);
            self.tree.insert(stream::COUNTERS, &self.counters.encode());
        }

        if self.tree.is_empty() {
            return Err(format!("the {} has no elements", self.kind.name()));
        }
        Ok(self.tree)
    }
}
