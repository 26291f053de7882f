//! What the quota counts for a key beside the bytes of its name and its value. The figures are measured on x86-64 with glibc.
//!
//! `count-follows-the-version`: A higher count begins with a protocol version, and not with a build. *Else* restarting one
//! node with a new build could fill the store, and the nodes of a cluster would disagree on its usage.
//!
//! Not here: the sums over a state (`usage`).

use crate::kv::collection::field_ttls::FieldTtls;
use crate::kv::collection::tree::Tree;
use crate::kv::data::found::Value;
use synod_proto::versions::Capability;

/// Memory of a key beside its name and value: the map's entry, its indexes, and the allocator's overhead.
pub(crate) const KEY_OVERHEAD_BYTES: u64 = 80;
/// Further memory of a key that holds a collection: its head. The overhead of its elements covers the rest.
pub(in crate::kv) const COLLECTION_OVERHEAD_BYTES: u64 = 48;
/// It takes the overhead of this many elements to cover a collection's first allocations.
const COVERING_ELEMENTS: u64 = 4;

/// The overheads that depend on the protocol version, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Overheads {
    /// For a key with a TTL of its own: the deadline, and its place in the order of expiry.
    pub ttl: u64,
    /// For each element that a collection has less than four.
    pub(in crate::kv) missing_element: u64,
    /// For a hash whose fields have TTLs: its place in the order of expiry.
    pub expiring_hash: u64,
    /// For a field with a TTL, beside the two elements that store it: the gaps that moving them leaves in the tree.
    pub expiring_field: u64,
}

impl Overheads {
    /// Those of the newest version. None is lower than in an earlier version.
    pub const NEWEST: Overheads =
        Overheads { ttl: 40, missing_element: Tree::ELEMENT_OVERHEAD_BYTES, expiring_hash: 48, expiring_field: 16 };
    /// Those of a cluster whose upgrade from version 8 or older is not finished.
    pub(crate) const BEFORE_UPGRADE: Overheads =
        Overheads { ttl: 0, missing_element: 0, expiring_hash: 0, expiring_field: 0 };

    /// Those of a cluster, given a test for the capabilities of its version.
    #[inline]
    pub fn of(has: impl FnOnce(Capability) -> bool) -> Overheads {
        if has(Capability::CountedTtls) {
            Overheads::NEWEST
        } else {
            Overheads::BEFORE_UPGRADE
        }
    }

    /// Those of a cluster with this protocol version.
    pub fn of_version(version: u16) -> Overheads {
        Overheads::of(|capability| capability.is_in(version))
    }

    /// The share of a key in the usage. A copy of a collection counts in full, since it may come to share nothing.
    #[inline(always)]
    pub fn key_usage(self, key: &[u8], value: Value<'_>, has_ttl: bool) -> u64 {
        let of_ttl = if has_ttl { self.ttl } else { 0 };
        let of_key = match value {
            Value::String(value) => string_usage(key, value.len()),
            Value::Paged(string) => string_usage(key, string.len()),
            Value::Collection { kind, elements } => {
                let of_fields = FieldTtls::of(kind, elements).map_or(0, |ttls| self.of_field_ttls(ttls));
                string_usage(key, 0) + elements.bytes() + self.of_collection(elements.len() as u64) + of_fields
            }
        };
        of_key + of_ttl
    }

    /// The overhead of a collection and all of its elements.
    #[inline]
    pub fn of_collection(self, elements: u64) -> u64 {
        let of_elements = Tree::ELEMENT_OVERHEAD_BYTES * elements + self.missing_element * missing_elements(elements);
        COLLECTION_OVERHEAD_BYTES + of_elements
    }

    #[cold]
    fn of_field_ttls(self, ttls: FieldTtls<'_>) -> u64 {
        let Some((_, fields)) = ttls.first_deadline_and_count() else { return 0 };
        self.expiring_hash + self.expiring_field * fields as u64
    }
}

/// The share of a string without a TTL in the usage, which is the same in all versions.
#[inline]
pub fn string_usage(key: &[u8], value_bytes: usize) -> u64 {
    (key.len() + value_bytes) as u64 + KEY_OVERHEAD_BYTES
}

/// How many elements a collection has less than [`COVERING_ELEMENTS`].
#[inline]
pub(in crate::kv) fn missing_elements(elements: u64) -> u64 {
    COVERING_ELEMENTS.saturating_sub(elements)
}
