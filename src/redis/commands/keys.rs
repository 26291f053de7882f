//! Commands on keys of any type.

use crate::context::{CommandContext, Key};
use crate::error::{self, Error};
use crate::event::Event;
use crate::layout::{Kind, type_name};
use crate::reply::{OK, Reply};
use crate::spec::{ALL_KEYS, DENY_OOM, Keys, NO_KEY, ONE_KEY, READ, SUBCOMMAND_KEY, Spec, TWO_KEYS, WRITE, is, spec};
use crate::{database, number};
use bytes::Bytes;
use synod_engine::kv::field_ttls::FieldTtls;
use synod_engine::kv::{Overheads, Tree};
use synod_engine::program::Value;
use synod_proto::kv::Effect;
use synod_proto::kv::typed::EXPIRING_HASH;

/// The longest string that Redis stores together with its header.
const EMBEDDED_BYTES_MAX: usize = 44;
/// Redis keeps a collection in a compact form up to this many elements of this many bytes, and a set of integers up to
/// the third number.
const COMPACT_ELEMENTS_MAX: usize = 128;
const COMPACT_BYTES_MAX: usize = 64;
const INTSET_ELEMENTS_MAX: usize = 512;

const SAME_KEY: Error = error::fixed("ERR source and destination objects are the same");

const NO_ACCESS_RECORDS: Error = error::fixed("ERR Synod does not track the idle time or access frequency of keys");

#[rustfmt::skip]
pub(crate) static COMMANDS: &[Spec] = &[
    spec("copy source-key target-key [DB db] [REPLACE]", -3, WRITE | DENY_OOM, Keys::Into { target: 2, first: 1, last: 1 }, copy, "Copies a value with its TTL"),
    spec("del key...", -2, WRITE, ALL_KEYS, del, "Deletes keys"),
    spec("exists key...", -2, READ, ALL_KEYS, exists, "Counts the keys that exist"),
    spec("memory|usage key [SAMPLES count]", -3, READ, SUBCOMMAND_KEY, memory_usage, "Estimates the memory of a key"),
    spec("move key db", 3, WRITE, ONE_KEY, move_to, "Moves a key to another database"),
    spec("object|encoding key", 3, READ, SUBCOMMAND_KEY, encoding, "Returns how Redis would store a value"),
    spec("object|freq key", 3, READ, SUBCOMMAND_KEY, |cx, args| if_present(cx, args, NO_ACCESS_RECORDS.into()), "Fails: accesses are not recorded"),
    spec("object|help", 2, READ, NO_KEY, |_, _| Ok(super::common::help("object", COMMANDS)), "Lists the subcommands"),
    spec("object|idletime key", 3, READ, SUBCOMMAND_KEY, |cx, args| if_present(cx, args, NO_ACCESS_RECORDS.into()), "Fails: accesses are not recorded"),
    spec("object|refcount key", 3, READ, SUBCOMMAND_KEY, |cx, args| if_present(cx, args, Reply::Number(1)), "Returns 1 if the key exists"),
    spec("rename key new-key", 3, WRITE, TWO_KEYS, |cx, args| rename(cx, args, true).map(|_| OK), "Renames a key"),
    spec("renamenx key new-key", 3, WRITE, TWO_KEYS, |cx, args| rename(cx, args, false).map(Reply::yes), "Renames a key if the new name is free"),
    spec("touch key...", -2, READ, ALL_KEYS, exists, "Counts the keys that exist"),
    spec("type key", 2, READ, ONE_KEY, type_of, "Returns the type of a value"),
    spec("unlink key...", -2, WRITE, ALL_KEYS, del, "Deletes keys"),
];

pub(super) fn del(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let mut deleted = 0;
    for key in cx.keys(args.iter())? {
        if cx.get(&key)?.is_some() {
            cx.delete(&key)?;
            deleted += 1;
        }
    }
    Ok(Reply::count(deleted))
}

fn exists(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let mut found = 0;
    for name in args {
        found += usize::from(cx.get(&cx.key(name)?)?.is_some());
    }
    Ok(Reply::count(found))
}

fn type_of(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    Ok(Reply::Status(cx.get(&cx.key(&args[0])?)?.map_or("none", |found| type_name(found.value))))
}

fn relocate(cx: &mut CommandContext<'_>, from: &Key, to: &Key, events: [Event; 2]) -> Result<(), Error> {
    cx.emit(Effect::Copy { from, to })?;
    cx.emit(Effect::Remove { key: from })?;
    cx.notify(from, events[0])?;
    cx.notify(to, events[1])
}

/// Returns whether the key was renamed.
fn rename(cx: &mut CommandContext<'_>, args: &[Bytes], replaces: bool) -> Result<bool, Error> {
    let from = cx.key(&args[0])?;
    let to = cx.key(&args[1])?;
    cx.get(&from)?.ok_or(error::NO_SUCH_KEY)?;
    if from == to || !replaces && cx.get(&to)?.is_some() {
        return Ok(false);
    }

    relocate(cx, &from, &to, [Event::RenameFrom, Event::RenameTo])?;
    Ok(true)
}

fn move_to(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let from = cx.key(&args[0])?;
    let to = cx.key_in(database::parse(&args[1])?, &args[0])?;
    if from == to {
        return Err(SAME_KEY);
    }
    let moves = cx.get(&from)?.is_some() && cx.get(&to)?.is_none();
    if moves {
        relocate(cx, &from, &to, [Event::MoveFrom, Event::MoveTo])?;
    }
    Ok(Reply::yes(moves))
}

fn copy(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let mut db = cx.db;
    let mut replaces = false;
    let mut options = args[2..].iter();
    while let Some(option) = options.next() {
        if is(option, "REPLACE") {
            replaces = true;
        } else if is(option, "DB") {
            db = database::parse(options.next().ok_or(error::SYNTAX)?)?;
        } else {
            return Err(error::SYNTAX);
        }
    }

    let from = cx.key(&args[0])?;
    let to = cx.key_in(db, &args[1])?;
    if from == to {
        return Err(SAME_KEY);
    }

    let copies = cx.get(&from)?.is_some() && (replaces || cx.get(&to)?.is_none());
    if copies {
        cx.emit(Effect::Copy { from: &from, to: &to })?;
        cx.notify(&to, Event::CopyTo)?;
    }
    Ok(Reply::yes(copies))
}

fn if_present(cx: &mut CommandContext<'_>, args: &[Bytes], reply: Reply) -> Result<Reply, Error> {
    Ok(cx.get(&cx.key(&args[0])?)?.map_or(Reply::Null, |_| reply))
}

/// Runs OBJECT ENCODING. Synod has no such encodings, so it names the one that Redis would choose for the value.
fn encoding(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let Some(found) = cx.get(&cx.key(&args[0])?)? else {
        return Ok(Reply::Null);
    };

    let name = match found.value {
        Value::String(value) if number::parse(value).is_some() => "int",
        Value::String(value) if value.len() <= EMBEDDED_BYTES_MAX => "embstr",
        Value::String(_) | Value::Paged(_) => "raw",
        Value::Collection { kind: EXPIRING_HASH, elements } => {
            let mut fields = elements.ranks(0..FieldTtls(elements).field_count()).enumerate();
            let is_compact = fields.all(|(rank, (field, value))| {
                rank < COMPACT_ELEMENTS_MAX && field.len().max(value.len()) <= COMPACT_BYTES_MAX
            });
            if is_compact { "listpackex" } else { "hashtable" }
        }
        Value::Collection { kind, elements } => {
            Kind::from_tag(kind).map_or("unknown", |kind| collection_encoding(kind, elements))
        }
    };

    cx.spend(INTSET_ELEMENTS_MAX as u64)?;
    Ok(Reply::text(name))
}

/// Whether a list has at most 8 KiB, with two bytes of framing for each element.
fn fits_one_listpack(elements: &Tree) -> bool {
    elements.iter().try_fold(8_usize << 10, |left, (_, value)| left.checked_sub(2 + value.len())).is_some()
}

fn collection_encoding(kind: Kind, elements: &Tree) -> &'static str {
    let is_compact = |prefix_bytes: usize| {
        let is_short =
            |(subkey, value): (&[u8], &[u8])| subkey.len().max(value.len()) <= prefix_bytes + COMPACT_BYTES_MAX;
        kind.length(elements) <= COMPACT_ELEMENTS_MAX && elements.iter().all(is_short)
    };
    let is_integer = |(member, _): (&[u8], &[u8])| number::parse(member).is_some();

    match kind {
        Kind::Hash if is_compact(0) => "listpack",
        // A subkey of a sorted set may have a tag and a score before the member, which do not count towards its length.
        Kind::SortedSet if is_compact(1 + size_of::<f64>()) => "listpack",
        Kind::Set if elements.len() <= INTSET_ELEMENTS_MAX && elements.iter().all(is_integer) => "intset",
        Kind::Set if is_compact(0) => "listpack",
        Kind::List if fits_one_listpack(elements) => "listpack",
        Kind::Hash | Kind::Set => "hashtable",
        Kind::SortedSet => "skiplist",
        Kind::List => "quicklist",
        Kind::Stream => "stream",
    }
}

/// The memory as the quota counts it. A collection knows its size, so SAMPLES is only checked.
fn memory_usage(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    for option in args[1..].chunks(2) {
        match option {
            [name, count] if is(name, "SAMPLES") && number::integer(count)? >= 0 => {}
            _ => return Err(error::SYNTAX),
        }
    }
    let key = cx.key(&args[0])?;
    let overheads = Overheads::of(|capability| cx.has(capability));
    let bytes = cx.get(&key)?.map(|found| {
        let has_ttl = found.deadline.is_some() && found.lease.is_none();
        overheads.key_usage(&key, found.value, has_ttl)
    });
    Ok(bytes.map_or(Reply::Null, |bytes| Reply::count(bytes as usize)))
}
