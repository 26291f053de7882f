//! The bodies of the records in a journal. A change of their form needs a new `journal::MAGIC`.

use crate::data::undo::operation::{Phase, Phase::*, Write};
use crate::data::undo::packing::{Pack, pack_as, pack_bytes, pack_fields};
use bytes::Bytes;
use synod_engine::kv::Tree;
use synod_proto::kv::{Range, Ttl};
use synod_redis::dump::{Builder, Content, Element};
use synod_redis::layout::Kind;

/// By their number in a record.
const PHASES: [Phase; 6] = [AbsentStrings, AbsentHashes, AbsentQueues, ReplacingHashes, ReplacingQueues, Rest];
/// The tags of contents. Any other one is the kind of a collection.
const STRING: u64 = 256;
const EXPIRING_HASH: u64 = 257;

/// What holds for all writes.
pub(super) struct Head {
    pub(super) cluster_id: u64,
    /// A checksum of what the user has asked for. A repeat of the undo has the same.
    pub(super) request: u64,
    /// Whether the writes overwrite any version.
    pub(super) is_forced: bool,
    /// It has all their keys.
    pub(super) range: Range,
    pub(super) writes: u64,
    /// The conflicts that `--partial` has left out of the plan.
    pub(super) skipped: u64,
    pub(super) is_part: bool,
    /// The plan lacks the named revisions up to this one.
    pub(super) lost_up_to: Option<u64>,
}

pack_fields!(Head: cluster_id request is_forced range writes skipped is_part lost_up_to);
pack_fields!(Write: key ttl lease version ends_collection phase content);
pack_as!(Phase => u64, |phase| *phase as u64, |number| PHASES[number as usize]);
pack_as!(Ttl => Option<u64>, |ttl| if let Ttl::At(ms) = *ttl { Some(ms) } else { None }, |ms| ms.map_or(Ttl::Never, Ttl::At));
pack_as!(Range => Vec<Bytes>, |range| vec![range.start.clone(), range.end.clone()], |ends| {
    Range { start: ends[0].clone(), end: ends[1].clone(), ..Range::default() }
});

/// The elements of a collection reach to the end of the record.
impl Pack for Content {
    fn pack(&self, out: &mut Vec<u8>) {
        let (tag, elements) = match self {
            Content::String(value) => {
                STRING.pack(out);
                return value.pack(out);
            }
            Content::Collection(kind, elements) => (*kind as u64, elements),
            Content::ExpiringHash(hash) => (EXPIRING_HASH, &hash.fields),
        };
        tag.pack(out);
        for (subkey, value) in elements.iter() {
            pack_bytes(subkey, out);
            pack_bytes(value, out);
            if let Content::ExpiringHash(hash) = self {
                hash.ttl(subkey).pack(out);
            }
        }
    }

    fn unpack(from: &mut &[u8]) -> Content {
        match u64::unpack(from) {
            STRING => Content::String(Pack::unpack(from)),
            EXPIRING_HASH => {
                let mut builder = Builder::new(Kind::Hash);
                while !from.is_empty() {
                    let (field, value) = (Bytes::unpack(from), Bytes::unpack(from));
                    let element = match Ttl::unpack(from) {
                        Ttl::Never => Element::Field(&field, &value),
                        ttl => Element::ExpiringField(&field, &value, ttl),
                    };
                    builder.add(&element).expect("the packed hash had this field");
                }
                builder.into_content().expect("it was packed")
            }
            kind => {
                let mut elements = Tree::default();
                while !from.is_empty() {
                    elements.insert(&Bytes::unpack(from), &Bytes::unpack(from));
                }
                Content::Collection(Kind::from_tag(kind as u8).expect("it was packed"), elements)
            }
        }
    }
}
