//! *Leader loads*: the steps of `synod import` that depend on what a key holds when the leader runs them.
//!
//! A client sends a [`LeaderLoad`], and its node turns it into a program.

pub use crate::commands::hashes::transfer::with_ttl;

use crate::DATE_MS_MAX;
use crate::commands::hashes::transfer::LOAD;
use crate::dump::Element;
use crate::layout::Kind;
use crate::program::{Body, Program, RedisUnit};
use crate::rights::User;
use bytes::Bytes;
use synod_proto::kv::{LeaderLoad, LoadStep, Ttl};

/// The transaction that runs `load` for a user who may write its key and its source.
pub fn program(load: &LeaderLoad, user_name: Option<String>) -> Program {
    let mut watched = Vec::new();
    let commands = match &load.step {
        LoadStep::Add(kind) => add_commands(load, Kind::from_tag(*kind), "RPUSH"),
        LoadStep::PushLeft => add_commands(load, Some(Kind::List), "LPUSH"),
        // A move is aborted if one of its keys has changed. Version 0 accepts any version, and so watches nothing.
        LoadStep::Move { source, version, target_version } => {
            watched.extend((*version != 0).then(|| (source.clone(), *version)));
            watched.extend(target_version.map(|version| (load.key.clone(), version.get())));
            move_commands(load, source)
        }
        LoadStep::Measure => vec![vec!["MEMORY".into(), "USAGE".into(), load.key.clone()]],
        LoadStep::BeginHash => hash_commands(load, if load.if_absent { "create" } else { "replace" }),
        LoadStep::ContinueHash => hash_commands(load, "continue"),
        LoadStep::MergeHash => hash_commands(load, "merge"),
    };

    let writable = load.source().into_iter().chain([&load.key]).cloned().collect();
    Program {
        user: user_name.map(|name| User { name, readable: Vec::new(), writable }),
        units: vec![RedisUnit { db: 0, body: Body::Transaction { watched, commands } }],
        ..Program::default()
    }
}

fn hash_commands(load: &LeaderLoad, mode: &str) -> Vec<Vec<Bytes>> {
    let mut words = vec![LOAD.name.into(), load.key.clone(), with_ttl(load.ttl, mode.as_bytes())];
    words.extend(load.elements.iter().cloned().flat_map(<[Bytes; 2]>::from));
    vec![words]
}

/// The TTL is set before the rename, so that it cannot reach a key that stays.
fn move_commands(load: &LeaderLoad, source: &Bytes) -> Vec<Vec<Bytes>> {
    let expire = match load.ttl {
        Ttl::Never | Ttl::Keep => vec!["PERSIST".into(), source.clone()],
        Ttl::After(ms) => vec!["PEXPIRE".into(), source.clone(), ms.to_string().into()],
        Ttl::At(ms) => vec!["PEXPIREAT".into(), source.clone(), ms.min(DATE_MS_MAX).to_string().into()],
    };
    let rename = if load.if_absent { "RENAMENX" } else { "RENAME" };
    vec![expire, vec![rename.into(), source.clone(), load.key.clone()], vec!["DEL".into(), source.clone()]]
}

/// Returns the commands that add a load's elements to a collection. A field or member that exists keeps its value.
fn add_commands(load: &LeaderLoad, kind: Option<Kind>, push: &'static str) -> Vec<Vec<Bytes>> {
    let mut commands = match kind {
        Some(Kind::Hash) => {
            let set = |(field, value)| vec!["HSETNX".into(), load.key.clone(), field, value];
            load.elements.iter().cloned().map(set).collect()
        }
        Some(Kind::Set) => vec![add_command(load, "SADD", Kind::Set)],
        Some(Kind::SortedSet) => vec![add_command(load, "ZADD", Kind::SortedSet)],
        Some(Kind::List) => vec![add_command(load, push, Kind::List)],
        Some(Kind::Stream) | None => Vec::new(), // no request decodes to these
    };

    // The key may have vanished since the client saw its TTL, and must not come back without one.
    if let Ttl::After(ms) = load.ttl {
        commands.push(vec!["PEXPIRE".into(), load.key.clone(), ms.to_string().into(), "NX".into()]);
    }
    commands
}

fn add_command(load: &LeaderLoad, name: &'static str, kind: Kind) -> Vec<Bytes> {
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
    words
}
