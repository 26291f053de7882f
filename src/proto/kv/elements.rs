//! Reading and writing a whole collection in parts, for export and import (version 3).
//!
//! Elements are raw subkeys and values. Their meaning depends on the collection's kind
//! (`docs/internals/file-formats.md`).

use super::txn::Ttl;
use bytes::Bytes;
use std::num::NonZeroU64;

/// Maximum number of elements in one [`Load`] or [`ElementPage`].
pub const ELEMENTS_MAX: usize = 10_000;
/// Maximum bytes of the subkeys and values in one [`Load`] or [`ElementPage`]. Any single element fits. A member of a
/// sorted set fits together with its index, if it is no longer than the longest value. From version 5 on, a [`Load`] of
/// exactly two elements may exceed the limit, so that any element can be sent with its index.
pub const ELEMENTS_BYTES_MAX: usize = super::effect::ELEMENT_BYTES_MAX + 128;
/// The same before version 4.
pub const SMALL_ELEMENTS_BYTES_MAX: usize = (2 << 20) + 128;

/// Follows the name of a key in that of its [staging key](is_staging_key).
pub const STAGING_MARK: &str = ".synod-import-";

/// Whether tools build a collection under this name, to rename it when it is complete. Such a name ends with
/// [`STAGING_MARK`] and eight hexadecimal digits, or two such groups with a hyphen between them.
pub fn is_staging_key(key: &[u8]) -> bool {
    let Some(head) = without_hex_group(key) else { return false };
    let head = head.strip_suffix(b"-").and_then(without_hex_group).unwrap_or(head);
    head.ends_with(STAGING_MARK.as_bytes())
}

/// What comes before the eight hexadecimal digits at the end of `key`, if it has them.
fn without_hex_group(key: &[u8]) -> Option<&[u8]> {
    let (head, digits) = key.split_last_chunk::<8>()?;
    digits.iter().all(u8::is_ascii_hexdigit).then_some(head)
}

/// A write that adds elements to a collection. `B`: as in [`Command`](super::Command).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Load<B = Bytes> {
    /// The key.
    pub key: B,
    /// The collection's type tag.
    pub kind: u8,
    /// `None`: a new collection replaces the key. Otherwise the version that the key must have, which is the revision of the
    /// previous part. If the key is absent, the answer is [`Answer::NotFound`](super::Answer::NotFound).
    pub continues: Option<NonZeroU64>,
    /// Whether the first part keeps an existing key. The answer is then [`Answer::Exists`](super::Answer::Exists) with an
    /// empty value, as it is for a later part whose key has another version or type.
    pub if_absent: bool,
    /// When the key expires.
    pub ttl: Ttl,
    /// Subkeys and their values, in any order.
    pub elements: Vec<(B, B)>,
}

/// A step of an import that depends on what a key holds when the leader runs it. Its answer is that of a program.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub struct LeaderLoad<B = Bytes> {
    /// The key.
    pub key: B,
    /// What to do with it.
    pub step: LoadStep<B>,
    /// Whether [`LoadStep::Move`] and [`LoadStep::BeginHash`] keep an existing key.
    pub if_absent: bool,
    /// When the key expires.
    pub ttl: Ttl,
    /// Subkeys and their values. For a hash with TTLs, each value begins with the TTL of its field.
    pub elements: Vec<(B, B)>,
}

/// What a [`LeaderLoad`] does.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub enum LoadStep<B = Bytes> {
    /// Adds the elements that a hash, set or sorted set of this type tag lacks, or pushes all of them at the right end of
    /// a list. With a TTL, one more reply follows.
    Add(u8),
    /// Pushes the elements at the left end of a list, one after the other.
    PushLeft,
    /// Renames another key to this one, with the load's TTL. It has no elements.
    Move {
        /// The other key.
        source: B,
        /// The version that `source` must have; 0 accepts any.
        version: u64,
        /// The version that this key must still have.
        target_version: Option<NonZeroU64>,
    },
    /// Answers with the memory of the key, as the quota counts it.
    Measure,
    /// Replaces the key by a hash with TTLs, and answers with the number of fields that have not expired. With `if_absent`,
    /// an existing key stays, and the answer is `EXISTS`.
    BeginHash,
    /// Adds further fields, and sets the key's TTL. The answer is `ABSENT` if the key is gone. The step cannot require a
    /// version, because each field that expires changes it. Instead, the answer is `EXISTS` if the key lacks the first field.
    ContinueHash,
    /// Adds the fields that a hash with TTLs lacks. Only a new key gets the load's TTL.
    MergeHash,
}

impl<B> LeaderLoad<B> {
    /// The key that a move removes.
    pub fn source(&self) -> Option<&B> {
        let LoadStep::Move { source, .. } = &self.step else { return None };
        Some(source)
    }
}

/// Consecutive elements of one version of a collection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ElementPage {
    /// The collection's type tag.
    pub kind: u8,
    /// The version of its key. The request for the next page names it.
    pub version: u64,
    /// Remaining time to live in milliseconds; `None`: the key does not expire.
    pub ttl_ms: Option<u64>,
    /// Number of all its elements.
    pub total: u64,
    /// Subkeys and their values, in order. A hash with TTLs has one element for each field: see [`PagedField`].
    pub elements: Vec<(Bytes, Bytes)>,
}

/// The value of an element in the [`ElementPage`] of a hash [with TTLs](super::typed::EXPIRING_HASH).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PagedField<'a> {
    /// The field has expired, and the reader must skip it. The element only keeps the ranks of the later ones.
    Expired,
    /// The field's value, and its remaining TTL in milliseconds if it has one.
    Present(&'a [u8], Option<NonZeroU64>),
}

impl PagedField<'_> {
    /// No bytes, or the TTL as a big-endian `u64` (0: none) and then the value.
    pub fn encode(self) -> Bytes {
        let PagedField::Present(value, ttl_ms) = self else { return Bytes::new() };
        [&ttl_ms.map_or(0, NonZeroU64::get).to_be_bytes(), value].concat().into()
    }

    /// Reads what [`PagedField::encode`] wrote.
    pub fn decode(bytes: &[u8]) -> PagedField<'_> {
        let Some((ttl_ms, value)) = bytes.split_first_chunk() else { return PagedField::Expired };
        PagedField::Present(value, NonZeroU64::new(u64::from_be_bytes(*ttl_ms)))
    }
}

/// Bytes of the subkeys and values.
pub fn elements_bytes<B: AsRef<[u8]>>(elements: &[(B, B)]) -> usize {
    let lengths = elements.iter().map(|(subkey, value)| subkey.as_ref().len() + value.as_ref().len());
    lengths.sum()
}
