//! The answer to `du` and `GET /v1/sizes`.

use super::names;
use serde::{Deserialize, Serialize};

/// Keys in no folder form a group if they share this many bytes after the measured prefix.
const GROUP_BYTES: usize = 4;

/// The sizes of a run of adjacent keys.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SizesView {
    /// All keys.
    pub total: Sum,
    /// The keys that are in no folder.
    pub direct: Sum,
    /// The largest folders. If there is a `next` page, the last row's folder may continue there.
    pub folders: Vec<PrefixSize>,
    /// The largest keys.
    pub keys: Vec<KeySize>,
    /// The first key that is not measured yet.
    #[serde(flatten, with = "names::next")]
    pub next: Option<Vec<u8>>,
    /// The usage of the whole store. The quota's fields are only for users who may read all keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quota_used_bytes: Option<u64>,
    /// The lowest quota among the voters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quota_bytes: Option<u64>,
    /// The voter with that quota.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quota_node: Option<u16>,
    /// The largest groups of `direct` keys with a common prefix, in the same order as `folders`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<PrefixSize>,
    /// One of the `direct` keys, if their names have little in common.
    #[serde(flatten, with = "names::example")]
    pub example: Option<Vec<u8>>,
    /// Figures that show whether `synod undo` could restore this page's collections after a delete.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub collections: Option<CollectionSum>,
    /// Figures that show whether the history would keep the deletes of this page's keys, with their old strings.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub changes: Option<ChangeSum>,
    /// The limits that count keys below the prefix. Only the first page has them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub limits: Vec<LimitSize>,
}

/// A limit of the cluster's settings, and its usage.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LimitSize {
    /// The prefix or database, as the setting spells it.
    pub scope: String,
    /// The memory that its keys, leases and locks take.
    pub used_bytes: u64,
    /// The limit.
    pub limit_bytes: u64,
}

/// What the history would keep of the changes that delete or replace several keys.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ChangeSum {
    /// The most memory that these changes would take in the history.
    pub history_bytes: u64,
    /// How much of the newest changes the node is sure to keep.
    pub history_limit_bytes: u64,
}

/// What the history would keep of several collections.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CollectionSum {
    /// The memory that they would take in the history.
    pub history_bytes: u64,
    /// The node's memory limit for deleted collections.
    pub history_limit_bytes: u64,
    /// How many cannot be restored, because they have a lease or hold Redis function libraries.
    pub unrestorable: u64,
}

/// The size of several keys.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Sum {
    /// The number of keys.
    pub keys: u64,
    /// The memory that the quota counts.
    pub bytes: u64,
    /// The part of `bytes` that never expires. For a hash, that is the share of its fields without a TTL.
    pub bytes_without_ttl: u64,
}

/// A folder or a group.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PrefixSize {
    /// The name of the folder, or the longest common prefix of the group.
    #[serde(flatten, with = "names::prefix")]
    pub prefix: Vec<u8>,
    /// The size of its keys.
    #[serde(flatten)]
    pub sum: Sum,
}

/// One of the largest keys.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct KeySize {
    /// The name.
    #[serde(flatten, with = "names::key")]
    pub key: Vec<u8>,
    /// The Redis type.
    #[serde(rename = "type")]
    pub kind: String,
    /// The memory that the quota counts.
    pub bytes: u64,
    /// Whether the key has a TTL or a lease.
    pub has_ttl: bool,
    /// The number of a collection's elements. `None` for a string.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub length: Option<u64>,
    /// The number of a hash's fields that have a TTL of their own. `None` if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expiring_fields: Option<u64>,
}

impl CollectionSum {
    /// The sum with the `next` page.
    pub fn and(self, next: CollectionSum) -> CollectionSum {
        CollectionSum {
            history_bytes: self.history_bytes.saturating_add(next.history_bytes),
            history_limit_bytes: next.history_limit_bytes,
            unrestorable: self.unrestorable.saturating_add(next.unrestorable),
        }
    }
}

impl Sum {
    /// Applies an operation, such as `u64::saturating_add`, to each pair of figures.
    pub fn combine(self, other: Sum, operation: impl Fn(u64, u64) -> u64) -> Sum {
        Sum {
            keys: operation(self.keys, other.keys),
            bytes: operation(self.bytes, other.bytes),
            bytes_without_ttl: operation(self.bytes_without_ttl, other.bytes_without_ttl),
        }
    }
}

/// The length of the common prefix of two names, if they are in one group below a prefix of `prefix_bytes`.
pub fn group_prefix_bytes(one: &[u8], other: &[u8], prefix_bytes: usize) -> Option<usize> {
    let common = one.iter().zip(other).take_while(|(one, other)| one == other).count();
    // A prefix of text must not end inside a character.
    let whole = match str::from_utf8(&one[..common]) {
        Err(error) if error.error_len().is_none() => error.valid_up_to(),
        _ => common,
    };
    (whole >= prefix_bytes + GROUP_BYTES).then_some(whole)
}
