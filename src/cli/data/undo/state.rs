//! A key at one point of the history.

use super::packing::{Pack, pack_as, pack_fields};
use crate::data::changes::malformed;
use bytes::Bytes;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::sync::LazyLock;
use synod_proto::kv::typed::collection_type;
use synod_proto::kv::{Details, Expires, Ttl, TypedValue, query};
use synod_redis::database::LIBRARIES;
use synod_redis::dump::Content;

/// Two dates of expiry count as the same within this time, in milliseconds. A leader change moves them a little.
const SAME_EXPIRY_MS: u64 = 5_000;

/// A key that exists.
#[derive(Clone)]
pub(super) struct State {
    pub(super) shape: Shape,
    pub(super) version: u64,
    pub(super) expires: Expires,
}

/// Enough of a string to compare it with another, or the name of a collection's type.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Shape {
    String { length: u64, digest: u64 },
    Collection(&'static str),
}

/// The hash is keyed at random, so nobody can prepare two values that have the same.
pub(super) fn digest(bytes: &[u8]) -> u64 {
    static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    HASHER.hash_one(bytes)
}

impl State {
    pub(super) fn new(value: &TypedValue, version: u64, details: &Details) -> io::Result<State> {
        let shape = match value {
            TypedValue::String(value) => Shape::String { length: value.len() as u64, digest: digest(value) },
            TypedValue::Collection(name) => Shape::Collection(name),
        };
        Ok(State { shape, version, expires: details.expires.clone().ok_or_else(malformed)? })
    }

    pub(super) fn of(details: &Details, entry: &query::Entry) -> io::Result<State> {
        State::new(&entry.typed_value(), entry.value.version, details)
    }

    pub(super) fn is_collection(&self) -> bool {
        matches!(self.shape, Shape::Collection(_))
    }

    pub(super) fn ttl(&self) -> Ttl {
        if let Expires::At(unix_ms) = self.expires {
            Ttl::At(unix_ms)
        } else {
            Ttl::Never
        }
    }

    /// The id of its lease, unless that is known to have ended.
    pub(super) fn lease(&self) -> Option<&Bytes> {
        if let Expires::WithLease(id) = &self.expires { Some(id) } else { None }
    }

    /// Why an undo does not write this collection, even if the node has its elements. Libraries need the checks of an import,
    /// and no write creates a collection together with its lease.
    pub(super) fn obstacle(&self, key: &[u8]) -> Option<&'static str> {
        if key == LIBRARIES {
            return Some("it held the libraries of Redis functions");
        }
        self.lease().is_some().then_some("it had a lease")
    }

    /// Whether both have the same string or the same type of collection, and expire alike.
    pub(super) fn resembles(&self, other: &State) -> bool {
        let expires_alike = match (&self.expires, &other.expires) {
            (Expires::At(one), Expires::At(other)) => one.abs_diff(*other) <= SAME_EXPIRY_MS,
            (one, other) => one == other,
        };
        expires_alike && self.shape == other.shape
    }
}

pub(super) fn is_same_content(one: &Content, other: &Content) -> bool {
    let is_alike = |one, other| match (one, other) {
        (Ttl::At(one), Ttl::At(other)) => one.abs_diff(other) <= SAME_EXPIRY_MS,
        _ => one == other,
    };
    match (one, other) {
        (Content::ExpiringHash(one), Content::ExpiringHash(other)) => {
            one.fields == other.fields && one.fields.iter().all(|(field, _)| is_alike(one.ttl(field), other.ttl(field)))
        }
        _ => one == other,
    }
}

pack_fields!(State: shape version expires);

pack_as!(Shape => Vec<u64>, |shape| match *shape {
    Shape::String { length, digest } => vec![length, digest],
    Shape::Collection(name) => vec![(0..u8::MAX).find(|kind| collection_type(*kind) == name).unwrap_or(0).into()],
}, |numbers| match numbers[..] {
    [length, digest] => Shape::String { length, digest },
    _ => Shape::Collection(collection_type(numbers[0] as u8)),
});

impl Pack for Expires {
    fn pack(&self, out: &mut Vec<u8>) {
        match self {
            Expires::Never => out.push(0),
            Expires::At(unix_ms) => unix_ms.pack(tagged(out, 1)),
            Expires::WithLease(id) => id.pack(tagged(out, 2)),
            Expires::WithEndedLease(id) => id.pack(tagged(out, 3)),
        }
    }

    fn unpack(from: &mut &[u8]) -> Expires {
        match u64::unpack(from) {
            0 => Expires::Never,
            1 => Expires::At(Pack::unpack(from)),
            2 => Expires::WithLease(Pack::unpack(from)),
            _ => Expires::WithEndedLease(Pack::unpack(from)),
        }
    }
}

fn tagged(out: &mut Vec<u8>, tag: u8) -> &mut Vec<u8> {
    out.push(tag);
    out
}
