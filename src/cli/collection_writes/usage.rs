//! What the quota will count for a key that is yet to be written.

use super::entry::Entry;
use synod_client::status::StatusView;
use synod_engine::kv::field_ttls::by_time;
use synod_engine::kv::{ATTACHMENT_OVERHEAD_BYTES, Overheads, Tree, string_usage};
use synod_paxos::LogTime;
use synod_proto::kv::elements::elements_bytes;
use synod_proto::kv::{Load, Ttl};
use synod_redis::dump::Content;

/// What a staging key takes beyond the key that it replaces, at most: its longer name, and its TTL.
const STAGING_BYTES: u64 = 224;
/// A field's TTL is stored in this many elements, which are of equal size.
const ELEMENTS_PER_TTL: u64 = 2;

/// The overheads of the cluster with this status.
pub(crate) fn overheads_of(status: &StatusView) -> Overheads {
    status.protocol_version.map_or(Overheads::NEWEST, Overheads::of_version)
}

/// What a key counts for its place in a lease.
pub(crate) fn lease_usage(has_lease: bool) -> u64 {
    if has_lease { ATTACHMENT_OVERHEAD_BYTES } else { 0 }
}

/// What a key counts for this TTL.
pub(crate) fn ttl_usage(ttl: Ttl, overheads: Overheads) -> u64 {
    match ttl {
        Ttl::After(_) | Ttl::At(_) => overheads.ttl,
        Ttl::Never | Ttl::Keep => 0,
    }
}

/// What the key counts once it is written.
pub(crate) fn entry_usage(entry: &Entry, overheads: Overheads) -> u64 {
    let of_collection = match &entry.content {
        Content::String(_) => 0,
        Content::Collection(_, elements) => overheads.of_collection(elements.len() as u64),
        Content::ExpiringHash(hash) => {
            let elements = hash.fields.len() as u64 + ELEMENTS_PER_TTL * hash.ttls.len() as u64;
            let of_ttls: u64 = hash.ttls.keys().map(|field| field_ttl_bytes(field, overheads)).sum();
            overheads.of_collection(elements) + overheads.expiring_hash + of_ttls
        }
    };
    string_usage(&entry.key, entry.value_bytes()) + of_collection + ttl_usage(entry.ttl, overheads)
}

/// The space that writing a collection in several loads needs. The quota admits each load as if it created the key.
pub(super) fn usage_max(entry: &Entry, overheads: Overheads) -> u64 {
    let of_last_load = string_usage(&entry.key, 0) + overheads.of_collection(0) + overheads.expiring_hash;
    entry_usage(entry, overheads) + of_last_load + 2 * STAGING_BYTES
}

/// What the elements of a load add to the data.
pub(super) fn load_usage(entry: &Entry, load: &Load, overheads: Overheads) -> u64 {
    let mut bytes = elements_bytes(&load.elements) as u64 + Tree::ELEMENT_OVERHEAD_BYTES * load.elements.len() as u64;
    if let Content::ExpiringHash(hash) = &entry.content {
        let expiring = load.elements.iter().filter(|(field, _)| hash.ttl(field) != Ttl::Never);
        let of_elements = ELEMENTS_PER_TTL * Tree::ELEMENT_OVERHEAD_BYTES;
        bytes += expiring.map(|(field, _)| field_ttl_bytes(field, overheads) + of_elements).sum::<u64>();
    }
    bytes
}

/// What the TTL of `field` counts beside the overhead of its elements.
fn field_ttl_bytes(field: &[u8], overheads: Overheads) -> u64 {
    ELEMENTS_PER_TTL * by_time(LogTime(0), field).len() as u64 + overheads.expiring_field
}

#[cfg(test)]
mod tests {
    use super::*;
    use synod_engine::kv::testing::ClientLog;
    use synod_engine::kv::{Op, Value};
    use synod_redis::layout::Kind;

    #[test]
    fn small_collection_with_a_ttl_counts_as_at_a_node_of_each_version() {
        for version in [8, 9] {
            let mut log = ClientLog::new();
            log.upgrade(version);
            let ttl = Ttl::After(9_000);
            let elements = vec![("member".into(), "".into())];
            let load =
                Load { key: "k".into(), kind: Kind::Set as u8, continues: None, if_absent: false, ttl, elements };
            log.write(Op::Load(Box::new(load)));

            let Value::Collection { elements, .. } = log.state.visible(b"k").unwrap().content() else { panic!() };
            let entry = Entry { key: "k".into(), content: Content::Collection(Kind::Set, elements.clone()), ttl };
            assert_eq!(entry_usage(&entry, Overheads::of_version(version)), log.state.data_usage());
        }
    }
}
