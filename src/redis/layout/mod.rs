//! How each Redis type is stored in a collection, which is an ordered map from subkeys to values.
//!
//! This is a data format: snapshots, backups and exports hold these bytes. Integers are big-endian.
//!
//! | type | subkey | value |
//! |---|---|---|
//! | hash | field | value |
//! | hash with TTLs | see [`field_ttls`](synod_engine::kv::field_ttls) | |
//! | set | member | empty |
//! | [`list`] | position | element |
//! | [`sorted_set`] | `m`, member | score |
//! | | `s`, score, member | empty |
//! | [`stream`] | see there | |

pub(crate) mod hyperloglog;
pub mod list;
pub mod sorted_set;
pub mod stream;

use synod_engine::kv::Tree;
use synod_engine::program::Value;
use synod_proto::kv::typed::collection_type;

/// The type tag of a collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the types of Redis have these names")]
#[repr(u8)]
pub enum Kind {
    Hash = 1,
    Set = 2,
    List = 3,
    SortedSet = 4,
    Stream = 5,
}

impl Kind {
    /// All kinds.
    pub const ALL: [Kind; 5] = [Kind::Hash, Kind::Set, Kind::List, Kind::SortedSet, Kind::Stream];

    /// The kind with this tag; `None`: a newer build wrote it.
    pub fn from_tag(tag: u8) -> Option<Kind> {
        Kind::ALL.into_iter().find(|kind| *kind as u8 == tag)
    }

    /// The name that TYPE returns.
    pub fn name(self) -> &'static str {
        collection_type(self as u8)
    }

    /// The number of fields, members, elements or entries, as a Redis client counts them.
    pub fn length(self, elements: &Tree) -> usize {
        match self {
            Kind::Hash | Kind::Set | Kind::List => elements.len(),
            Kind::SortedSet => elements.len() / 2,
            Kind::Stream => elements.prefix_ranks(&[stream::ENTRY]).len(),
        }
    }
}

/// The name that TYPE returns for a value.
pub fn type_name(value: Value<'_>) -> &'static str {
    match value {
        Value::String(_) | Value::Paged(_) => "string",
        Value::Collection { kind, .. } => collection_type(kind),
    }
}

/// The integer at an offset. Missing bytes count as zeros, so that imported data of any shape can be read.
fn u64_at(bytes: &[u8], offset: usize) -> u64 {
    let found = bytes.get(offset..).and_then(<[u8]>::first_chunk);
    found.map_or(0, |found| u64::from_be_bytes(*found))
}
