//! Values with their types, for ranges that may contain collections.
//!
//! A list or watch of [`Range::with_types`] has a tag before each value. [`Entry::typed_value`] and
//! [`KeyChange::typed_value`] read it.

use super::query::{Entry, KeyChange, Range, RangeContent};
use bytes::Bytes;

const STRING_TAG: u8 = 0;
const COLLECTION_TAG: u8 = 1;

const HASH: u8 = 1;
/// The kind of a hash in which a field has a TTL (version 6). Tagged values have the kind of a plain hash instead, which
/// older clients know.
pub const EXPIRING_HASH: u8 = 6;

/// What a key holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TypedValue {
    /// A string, with its bytes.
    String(Bytes),
    /// A collection, with its type: `hash`, `set`, `list`, `zset` or `stream`. The Redis port reads its elements.
    Collection(&'static str),
}

impl TypedValue {
    /// Reads a value of [`RangeContent::Tagged`].
    pub fn from_tagged(tagged: &Bytes) -> TypedValue {
        match tagged[..] {
            [STRING_TAG, ..] => TypedValue::String(tagged.slice(1..)),
            [COLLECTION_TAG, kind] => TypedValue::Collection(collection_type(kind)),
            _ => TypedValue::Collection(UNKNOWN_TYPE),
        }
    }

    /// The string in a value of [`RangeContent::Tagged`]. `None`: it is a collection.
    #[inline]
    pub fn string_in(tagged: &[u8]) -> Option<&[u8]> {
        tagged.strip_prefix(&[STRING_TAG])
    }

    /// The type as Redis's `TYPE` names it.
    pub fn type_name(&self) -> &'static str {
        match self {
            TypedValue::String(_) => "string",
            TypedValue::Collection(name) => name,
        }
    }
}

/// A type that only a newer build knows.
const UNKNOWN_TYPE: &str = "unknown";

/// The name of a collection's kind.
pub fn collection_type(kind: u8) -> &'static str {
    match kind {
        HASH | EXPIRING_HASH => "hash",
        2 => "set",
        3 => "list",
        4 => "zset",
        5 => "stream",
        _ => UNKNOWN_TYPE,
    }
}

/// The tagged form of a collection of this kind, or else of the string `value`.
pub fn tagged(collection: Option<u8>, value: &[u8]) -> Bytes {
    let mut out = Vec::with_capacity(1 + collection.map_or(value.len(), |_| 1));
    push_tagged(collection, value, &mut out);
    out.into()
}

/// Appends the same.
pub fn push_tagged(collection: Option<u8>, value: &[u8], out: &mut Vec<u8>) {
    match collection {
        Some(EXPIRING_HASH) => out.extend([COLLECTION_TAG, HASH]),
        Some(kind) => out.extend([COLLECTION_TAG, kind]),
        None => {
            out.push(STRING_TAG);
            out.extend_from_slice(value);
        }
    }
}

impl Range {
    /// Asks for the type of each value too, so that a collection neither fails a list nor looks like an empty string in a
    /// watch. Read the values with `typed_value`. A range without values stays as it is.
    #[must_use]
    pub fn with_types(mut self) -> Range {
        if self.content == RangeContent::Values {
            self.content = RangeContent::Tagged;
        }
        self
    }
}

impl Entry {
    /// The value of an entry of [`Range::with_types`].
    pub fn typed_value(&self) -> TypedValue {
        TypedValue::from_tagged(&self.value.value)
    }
}

impl KeyChange {
    /// The new value in a watch of [`Range::with_types`]; `None`: the key was removed, or has expired.
    pub fn typed_value(&self) -> Option<TypedValue> {
        self.value.as_ref().map(TypedValue::from_tagged)
    }
}
