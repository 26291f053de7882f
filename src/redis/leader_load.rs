//! *Leader loads*: the steps of `synod import` that depend on what a key holds when the leader runs them.
//!
//! A client sends one as a [`Load`] that continues [`VERSION`], and its node turns it into a program. No key ever has that
//! version.
//!
//! The kind of a hash, set or sorted set adds the elements that the key lacks, and that of a list pushes all of them at the
//! right end. With a TTL, one more reply follows. The other kinds are below.

pub use crate::commands::hashes::transfer::with_ttl;

use crate::DATE_MS_MAX;
use crate::commands::hashes::transfer::LOAD;
use crate::dump::Element;
use crate::layout::Kind;
use crate::program::{Body, Program, RedisUnit};
use crate::rights::User;
use bytes::Bytes;
use std::num::NonZeroU64;
use synod_proto::kv::command::KEY_BYTES_MAX;
use synod_proto::kv::{Load, Ttl};

/// The version that marks a leader load.
pub const VERSION: NonZeroU64 = NonZeroU64::MAX;
/// Pushes the elements of a list at its left end, one after the other.
pub const PUSH_LEFT: u8 = 128;
/// Moves another key to this one, with the load's TTL. The first element has that key, and the version that it must have.
/// The version 0 accepts any version. [`watch_target`] adds a second element.
pub const MOVE: u8 = 129;
/// Answers with the memory of the key, as the quota counts it.
pub const MEASURE: u8 = 130;
/// Replaces the key by a hash whose values come [`with_ttl`], and answers with the number of fields that have not expired.
/// With `if_absent`, an existing key stays, and the answer is `EXISTS`.
pub const BEGIN_HASH: u8 = 131;
/// Adds further fields, and sets the key's TTL. The answer is `ABSENT` if the key is gone. The load cannot require a version,
/// because each field that expires changes it. Instead, the answer is `EXISTS` if the key lacks the load's first field.
pub const CONTINUE_HASH: u8 = 132;
/// Adds the fields that the hash lacks. Only a new key gets the load's TTL.
pub const MERGE_HASH: u8 = 133;

/// The key that a valid [`MOVE`] removes, and its version.
pub fn source(load: &Load) -> Option<(&Bytes, u64)> {
    let (key, version) = load.elements.first()?;
    let version = version_in(version)?;
    if load.elements.len() > 1 && target_version(load).is_none() {
        return None;
    }
    let is_move = load.continues == Some(VERSION) && load.kind == MOVE;
    (is_move && (1..=KEY_BYTES_MAX).contains(&key.len())).then_some((key, version))
}

/// Makes a [`MOVE`] change nothing if its target has changed or gone since it had `version`, which must not be 0. Send
/// such a load only from protocol version 7 on: an older node answers as if it knew no leader loads.
pub fn watch_target(load: &mut Load, version: u64) {
    load.elements.push((load.key.clone(), Bytes::copy_from_slice(&version.to_be_bytes())));
}

/// The version that [`watch_target`] has added.
fn target_version(load: &Load) -> Option<u64> {
    let [_, (key, version)] = &load.elements[..] else { return None };
    if *key != load.key {
        return None;
    }
    version_in(version).filter(|version| *version != 0)
}

fn version_in(bytes: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(bytes.try_into().ok()?))
}

/// The transaction that runs `load` for a user who may write its key and its [`source`]. `None`: it is no leader load.
pub fn program(load: &Load, user_name: Option<String>) -> Option<Program> {
    if load.continues != Some(VERSION) {
        return None;
    }

    // A move is aborted if its source has changed. Version 0 accepts any version, and so watches nothing.
    let mut watched = Vec::from_iter(source(load).map(|(key, version)| (key.clone(), version)));
    let writable = watched.iter().map(|(key, _)| key).chain([&load.key]).cloned().collect();
    watched.retain(|(_, version)| *version != 0);
    if load.kind == MOVE {
        watched.extend(target_version(load).map(|version| (load.key.clone(), version)));
    }

    let commands = match load.kind {
        BEGIN_HASH => hash_commands(load, if load.if_absent { "create" } else { "replace" }),
        CONTINUE_HASH => hash_commands(load, "continue"),
        MERGE_HASH => hash_commands(load, "merge"),
        MOVE => move_commands(load, source(load)?.0),
        MEASURE => vec![vec!["MEMORY".into(), "USAGE".into(), load.key.clone()]],
        _ => add_commands(load)?.into_iter().chain(expire_if_new(load)).collect(),
    };

    Some(Program {
        user: user_name.map(|name| User { name, readable: Vec::new(), writable }),
        units: vec![RedisUnit { db: 0, body: Body::Transaction { watched, commands } }],
        ..Program::default()
    })
}

fn hash_commands(load: &Load, mode: &str) -> Vec<Vec<Bytes>> {
    let mut words = vec![LOAD.name.into(), load.key.clone(), with_ttl(load.ttl, mode.as_bytes())];
    words.extend(load.elements.iter().cloned().flat_map(<[Bytes; 2]>::from));
    vec![words]
}

/// The TTL is set before the rename, so that it cannot reach a key that stays.
fn move_commands(load: &Load, source: &Bytes) -> Vec<Vec<Bytes>> {
    let expire = match load.ttl {
        Ttl::Never | Ttl::Keep => vec!["PERSIST".into(), source.clone()],
        Ttl::After(ms) => vec!["PEXPIRE".into(), source.clone(), ms.to_string().into()],
        Ttl::At(ms) => vec!["PEXPIREAT".into(), source.clone(), ms.min(DATE_MS_MAX).to_string().into()],
    };
    let rename = if load.if_absent { "RENAMENX" } else { "RENAME" };
    vec![expire, vec![rename.into(), source.clone(), load.key.clone()], vec!["DEL".into(), source.clone()]]
}

/// The key may have vanished since the client saw its TTL, and must not come back without one.
fn expire_if_new(load: &Load) -> Option<Vec<Bytes>> {
    let Ttl::After(ms) = load.ttl else { return None };
    Some(vec!["PEXPIRE".into(), load.key.clone(), ms.to_string().into(), "NX".into()])
}

/// Returns the commands that add a load's elements to a collection. A field or member that exists keeps its value.
fn add_commands(load: &Load) -> Option<Vec<Vec<Bytes>>> {
    let (name, kind) = match Kind::from_tag(load.kind) {
        Some(Kind::Hash) => {
            let set = |(field, value)| vec!["HSETNX".into(), load.key.clone(), field, value];
            return Some(load.elements.iter().cloned().map(set).collect());
        }
        Some(Kind::Set) => ("SADD", Kind::Set),
        Some(Kind::SortedSet) => ("ZADD", Kind::SortedSet),
        Some(Kind::List) => ("RPUSH", Kind::List),
        None if load.kind == PUSH_LEFT => ("LPUSH", Kind::List),
        Some(Kind::Stream) | None => return None,
    };

    let mut words = vec![name.into(), load.key.clone()];
    if kind == Kind::SortedSet {
        words.push("NX".into());
    }
    for (subkey, value) in &load.elements {
        match Element::read(kind, subkey, value) {
            Some(Element::Item(item)) => words.push(Bytes::copy_from_slice(item)),
            Some(Element::Scored(member, score)) => {
                words.extend([format!("{score:?}").into(), Bytes::copy_from_slice(member)]);
            }
            _ => {} // each member of a sorted set comes twice, once for each index
        }
    }
    Some(vec![words])
}
