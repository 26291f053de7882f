//! A value in the map. Its bytes have an allocation of their own. The map's entry has a pointer to them, and everything
//! that a write must know about the old value.
//!
//! With a million small values, the overhead counts: [`Bytes`] takes four words for each value, and three more in an
//! allocation of its own once it was shared. Most writes change a key that has not been used for a long time, so each
//! pointer that they must follow costs a cache miss. Invariants:
//! * The bytes have an allocation of their own. A slice of a batch or file would keep all of it in memory as long as
//!   the key exists.
//! * Replacing a small value by one of the same length reads nothing of the old bytes, if neither expires.
//! * Reading a large value does not copy it.

use super::content;
use super::expiry::{Expiry, Lifetime};
use super::found::Value;
use super::item::{CollectionHead, ItemRef};
use super::mark::Mark;
use crate::kv::collection::Collection;
use crate::kv::tables::ordered_map::CACHE_LINE_BYTES;
use bytes::Bytes;
use std::fmt;
use synod_proto::kv::command::{SMALL_VALUE_BYTES_MAX, ValueRef, Versioned};
use synod_proto::kv::history::KeyState;

/// Longest value that a read copies. The frame of the answer copies it again, and sharing it would cost as much.
const SMALL_BYTES_MAX: usize = 1024;
/// The size of each number that precedes a small value: its version, and its expiry if it has one. Because the
/// allocator rounds sizes up, the version adds no memory to a value of 256 bytes.
const WORD_BYTES: usize = size_of::<u64>();
/// The bit of `created` that says that the key expires. Revisions are far below it.
const EXPIRES: u64 = 1 << 63;

/// A value in the map, with the revisions of its key, and when the key expires.
#[derive(Clone)]
pub struct Stored {
    block: Block,
    /// With [`EXPIRES`] if the key expires.
    created: u64,
    digest: u64,
    mark: Mark,
}

const _: () = assert!(size_of::<Stored>() == 40, "a word more is a word for each key");

/// The length of a string alone determines the variant. A collection is always large.
#[derive(Clone)]
enum Block {
    /// The version, the expiry if the key has one, and the value.
    Small(Box<[u8]>),
    /// This variant takes one word and `Small` takes two, so the enum needs no extra space for its tag.
    Large(Box<Large>),
}

#[derive(Clone)]
struct Large {
    version: u64,
    /// 0 if the key does not expire.
    expiry: u64,
    content: Content,
}

const _: () = assert!(size_of::<Large>() <= 72, "the allocator's next size takes 16 bytes more for each collection");

#[derive(Clone)]
enum Content {
    String(Bytes),
    Collection(Collection),
    /// A collection of this kind that is taken out.
    Taken(u8),
}

impl Stored {
    /// A copy of `of`. `digest` is its part in the digest of the content.
    pub fn new(of: ValueRef<'_>, expiry: Option<Expiry>, digest: u64) -> Stored {
        Stored {
            block: Block::new(of, expiry),
            created: with_expires_bit(of.created, expiry),
            digest,
            mark: Mark::NONE,
        }
    }

    /// The entry for `collection`, or else for the string in `value`. Computes its part in the digest of the content.
    pub(in crate::kv) fn with_digest(
        key: &[u8],
        value: ValueRef<'_>,
        collection: Option<Collection>,
        expiry: Option<Expiry>,
        mark: Mark,
    ) -> Stored {
        let mut stored = match collection {
            None => Stored::new(value, expiry, content::of_key(key, value, expiry, mark)),
            Some(collection) => {
                let (head, digest) = head_and_digest(key, &collection, value, expiry, mark);
                Stored::of_collection(collection, &head, digest)
            }
        };
        stored.set_mark(mark);
        stored
    }

    /// A key that holds `collection`. `digest`: as in [`Stored::new`].
    pub(super) fn of_collection(collection: Collection, head: &CollectionHead, digest: u64) -> Stored {
        Stored {
            block: Block::Large(Box::new(Large::of_collection(collection, head))),
            created: with_expires_bit(head.created, head.expiry),
            digest,
            mark: Mark::NONE,
        }
    }

    /// The collection, if the key holds one.
    pub fn collection(&self) -> Option<&Collection> {
        match &self.block {
            Block::Small(_) => None,
            Block::Large(large) => match &large.content {
                Content::Collection(collection) => Some(collection),
                Content::String(_) | Content::Taken(_) => None,
            },
        }
    }

    /// The kind of the collection, even if it is taken out.
    pub(in crate::kv) fn kind(&self) -> Option<u8> {
        match &self.block {
            Block::Small(_) => None,
            Block::Large(large) => match &large.content {
                Content::String(_) => None,
                Content::Collection(collection) => Some(collection.kind()),
                Content::Taken(kind) => Some(*kind),
            },
        }
    }

    /// The bytes of a string, unless copying them is cheaper than sharing.
    pub(in crate::kv) fn shared_value(&self) -> Option<&Bytes> {
        match &self.block {
            Block::Small(_) => None,
            Block::Large(large) => large.string(),
        }
    }

    pub(in crate::kv) fn state(&self) -> KeyState<'_> {
        KeyState { value: self.view(), collection: self.kind() }
    }

    /// Takes the collection out, and leaves an empty string.
    pub(in crate::kv) fn take_collection(&mut self) -> Option<Collection> {
        let Block::Large(large) = &mut self.block else { return None };
        let Content::Collection(collection) = &mut large.content else { return None };
        let collection = std::mem::take(collection);
        large.content = Content::Taken(collection.kind());
        Some(collection)
    }

    pub(in crate::kv) fn into_collection(mut self) -> Option<Collection> {
        self.take_collection()
    }

    /// Bytes of the string or of all elements, and the number of elements.
    pub(in crate::kv) fn size(&self) -> (u64, u64) {
        match self.collection().map(Collection::elements) {
            Some(elements) => (elements.bytes(), elements.len() as u64),
            None => (self.value().len() as u64, 0),
        }
    }

    /// The value as a program sees it.
    pub fn content(&self) -> Value<'_> {
        self.collection().map_or_else(|| Value::String(self.value()), Value::from)
    }

    /// The key's item in a snapshot. The elements of a collection must follow it.
    pub(in crate::kv) fn item<'a>(&'a self, key: &'a [u8]) -> ItemRef<'a> {
        let (value, expiry) = (self.view(), self.expiry());
        match self.collection() {
            Some(collection) => ItemRef::Collection { key, head: CollectionHead::of(collection, value, expiry) },
            None => ItemRef::Key { key, value, expiry },
        }
    }

    /// Replaces the value like [`Stored::new`]. A small value of the same length is overwritten in place.
    pub fn replace(&mut self, of: ValueRef<'_>, expiry: Option<Expiry>, digest: u64) {
        let had_expiry = self.created & EXPIRES != 0;
        (self.created, self.digest) = (with_expires_bit(of.created, expiry), digest);
        match &mut self.block {
            Block::Small(block) if !had_expiry && expiry.is_none() && block.len() == WORD_BYTES + of.value.len() => {
                let (version, value) = block.split_at_mut(WORD_BYTES);
                version.copy_from_slice(&of.version.to_be_bytes());
                value.copy_from_slice(of.value);
            }
            block => *block = Block::new(of, expiry),
        }
    }

    /// Replaces the value like [`Stored::of_collection`], in place if it is large.
    pub(in crate::kv) fn replace_by_collection(&mut self, collection: Collection, head: &CollectionHead, digest: u64) {
        (self.created, self.digest) = (with_expires_bit(head.created, head.expiry), digest);
        let new = Large::of_collection(collection, head);
        match &mut self.block {
            Block::Large(large) => **large = new,
            block => *block = Block::Large(Box::new(new)),
        }
    }

    /// The bytes of the value; none for a collection.
    pub fn value(&self) -> &[u8] {
        match &self.block {
            Block::Small(block) if self.created & EXPIRES == 0 => &block[WORD_BYTES..],
            Block::Small(block) => &block[2 * WORD_BYTES..],
            Block::Large(large) => large.string().map_or(&[], |value| value),
        }
    }

    /// See [`ValueRef::created`].
    pub fn created(&self) -> u64 {
        self.created & !EXPIRES
    }

    /// When the key expires; `None`: never.
    pub fn expiry(&self) -> Option<Expiry> {
        if self.created & EXPIRES == 0 {
            return None;
        }
        Some(Expiry::from_word(match &self.block {
            Block::Small(block) => word(&block[WORD_BYTES..]),
            Block::Large(large) => large.expiry,
        }))
    }

    /// The key's deadline or lease; `None`: it does not expire.
    pub fn lifetime(&self) -> Option<Lifetime> {
        self.expiry().map(Expiry::lifetime)
    }

    /// See [`ValueRef::version`].
    pub fn version(&self) -> u64 {
        match &self.block {
            Block::Small(block) => word(block),
            Block::Large(large) => large.version,
        }
    }

    /// Reads something from each cache line of a small value. The result has no meaning.
    pub(in crate::kv) fn touch(&self) -> u64 {
        match &self.block {
            Block::Small(block) => {
                let (lines, _) = block.as_chunks::<CACHE_LINE_BYTES>();
                let last = block.last().copied().unwrap_or(0);
                lines.iter().fold(last, |sum, line| sum ^ line[0]).into()
            }
            Block::Large(_) => 0,
        }
    }

    /// Its part in the digest of the content.
    pub fn digest(&self) -> u64 {
        self.digest
    }

    /// The mark of the key's last change.
    pub(in crate::kv) fn mark(&self) -> Mark {
        self.mark
    }

    /// The caller must have included `mark` in this value's digest.
    pub(in crate::kv) fn set_mark(&mut self, mark: Mark) {
        self.mark = mark;
    }

    /// Borrows the value with its revisions.
    pub fn view(&self) -> ValueRef<'_> {
        ValueRef { value: self.value(), created: self.created(), version: self.version() }
    }

    /// The value for an answer.
    pub fn to_versioned(&self) -> Versioned {
        match &self.block {
            Block::Small(_) => self.view().to_versioned(),
            Block::Large(large) => Versioned {
                value: large.string().cloned().unwrap_or_default(),
                created: self.created(),
                version: large.version,
            },
        }
    }

    pub(in crate::kv) fn is_large(&self) -> bool {
        self.value().len() > SMALL_VALUE_BYTES_MAX
    }

    /// The value for a cached reply. A large value is replaced by a short note, whose text is part of the replicated
    /// state.
    pub(in crate::kv) fn to_kept(&self) -> Versioned {
        let mut kept = self.to_versioned();
        if self.is_large() {
            kept.value = format!("(synod: a value of {} bytes: read the key)", kept.value.len()).into();
            kept.created = 0;
        }
        kept
    }
}

impl Large {
    fn of_collection(collection: Collection, head: &CollectionHead) -> Large {
        Large {
            version: head.version,
            expiry: head.expiry.map_or(0, Expiry::word),
            content: Content::Collection(collection),
        }
    }

    fn string(&self) -> Option<&Bytes> {
        match &self.content {
            Content::String(value) => Some(value),
            Content::Collection(_) | Content::Taken(_) => None,
        }
    }
}

impl Block {
    fn new(of: ValueRef<'_>, expiry: Option<Expiry>) -> Block {
        let version = of.version.to_be_bytes();
        match expiry {
            _ if of.value.len() > SMALL_BYTES_MAX => Block::Large(Box::new(Large {
                version: of.version,
                expiry: expiry.map_or(0, Expiry::word),
                content: Content::String(Bytes::copy_from_slice(of.value)),
            })),
            None => Block::Small([&version, of.value].concat().into()),
            Some(expiry) => Block::Small([&version, &expiry.word().to_be_bytes(), of.value].concat().into()),
        }
    }
}

fn with_expires_bit(created: u64, expiry: Option<Expiry>) -> u64 {
    created | if expiry.is_some() { EXPIRES } else { 0 }
}

/// The number at the beginning of a small value's block.
fn word(block: &[u8]) -> u64 {
    u64::from_be_bytes(*block.first_chunk().expect("numbers stand before the value"))
}

impl fmt::Debug for Stored {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.view().fmt(f)
    }
}

pub(in crate::kv) fn head_and_digest(
    key: &[u8],
    of: &Collection,
    value: ValueRef<'_>,
    expiry: Option<Expiry>,
    mark: Mark,
) -> (CollectionHead, u64) {
    let head = CollectionHead::of(of, value, expiry);
    let digest = content::of_collection(key, &head, mark, of.sum());
    (head, digest)
}

#[cfg(test)]
mod tests {
    use super::*;
    use synod_paxos::LogTime;

    fn of(value: &[u8], revision: u64) -> ValueRef<'_> {
        ValueRef { value, created: revision, version: revision + 1 }
    }

    #[test]
    fn values_of_any_length_come_back_and_only_large_ones_are_shared() {
        let lengths = [0, 1, 256, SMALL_BYTES_MAX, SMALL_BYTES_MAX + 1, 1 << 20];
        let expiry = Some(Expiry::new(LogTime(5_000), 3));
        for (length, expiry) in lengths.iter().flat_map(|length| [(*length, None), (*length, expiry)]) {
            let bytes = vec![7; length];
            let stored = Stored::new(of(&bytes, 1), expiry, 99);
            assert_eq!((stored.view(), stored.digest()), (of(&bytes, 1), 99));
            assert_eq!(stored.expiry(), expiry);
            assert_eq!(stored.lifetime(), expiry.map(|_| Lifetime::Until(LogTime(5_000))));
            let read = stored.to_versioned();
            assert_eq!(read.view(), of(&bytes, 1));
            let is_shared = length > 0 && read.value.as_ptr() == stored.value().as_ptr();
            assert_eq!(is_shared, length > SMALL_BYTES_MAX, "{length} bytes");
        }
    }

    #[test]
    fn what_is_written_over_another_is_as_new_whatever_stood_there() {
        let lengths = [0, 1, 2, 8, 9, SMALL_BYTES_MAX, SMALL_BYTES_MAX + 1, 5000];
        let expiries = [None, Some(Expiry::new(LogTime(7), 0)), Some(Expiry::new(LogTime(9), 1))];
        let cases = lengths.iter().flat_map(|length| expiries.map(|expiry| (*length, expiry)));
        let cases: Vec<(usize, Option<Expiry>)> = cases.collect();
        for (before, after) in cases.iter().flat_map(|one| cases.iter().map(move |other| (one, other))) {
            let mut stored = Stored::new(of(&vec![1; before.0], 10), before.1, 1);
            let read = stored.to_versioned();
            let bytes = vec![2; after.0];
            stored.replace(of(&bytes, 20), after.1, 2);
            assert_eq!(
                (stored.view(), stored.expiry(), stored.digest()),
                (of(&bytes, 20), after.1, 2),
                "{before:?}, {after:?}"
            );
            assert_eq!(read.view(), of(&vec![1; before.0], 10), "what was read stays");
        }
    }
}
