//! Hashes. Fields are returned in the order of their bytes.
//!
//! A hash in which a field has a TTL is a collection of another kind. Each write first tries a plain hash, which thus
//! pays nothing for TTLs, and otherwise makes an [`Edit`].

mod arguments;
mod edit;
mod hash;
pub mod sweep;
pub(crate) mod transfer;
pub(super) mod ttls;

pub(super) use edit::Edit;
pub(super) use hash::Hash;

use super::common::{self, element};
use super::scan;
use crate::context::{CommandContext, Key};
use crate::error::{self, Error};
use crate::event::Event;
use crate::items::Items;
use crate::layout::Kind;
use crate::number;
use crate::reply::{OK, Protocol, Reply};
use crate::spec::{DENY_OOM, ONE_KEY, READ, Spec, WRITE, spec};
use bytes::Bytes;
use synod_proto::kv::Deadline;

#[rustfmt::skip]
pub(super) static COMMANDS: &[Spec] = &[
    spec("hdel key field...", -3, WRITE, ONE_KEY, hdel, "Removes fields"),
    spec("hexists key field", 3, READ, ONE_KEY, hexists, "Returns whether a field exists"),
    spec("hget key field", 3, READ, ONE_KEY, hget, "Returns the value of a field"),
    spec("hgetall key", 2, READ, ONE_KEY, all::<true, true>, "Returns all fields with their values"),
    spec("hincrby key field integer", 4, WRITE | DENY_OOM, ONE_KEY, hincrby, "Adds an integer to a field"),
    spec("hincrbyfloat key field decimal", 4, WRITE | DENY_OOM, ONE_KEY, hincrbyfloat, "Adds a decimal number to a field"),
    spec("hkeys key", 2, READ, ONE_KEY, all::<true, false>, "Returns all fields"),
    spec("hlen key", 2, READ, ONE_KEY, |cx, args| Hash::open(cx, &args[0])?.len(cx).map(Reply::count), "Counts the fields"),
    spec("hmget key field...", -3, READ, ONE_KEY, hmget, "Returns the values of several fields"),
    spec("hmset key (field value)...", -4, WRITE | DENY_OOM, ONE_KEY, |cx, args| set(cx, args, "hmset").map(|_| OK), "Sets fields"),
    spec("hrandfield key [count [WITHVALUES]]", -2, READ, ONE_KEY, hrandfield, "Returns random fields"),
    spec("hscan key cursor [MATCH pattern] [COUNT count] [NOVALUES]", -3, READ, ONE_KEY, |cx, args| scan::collection(cx, args, Kind::Hash), "Returns the fields page by page"),
    spec("hset key (field value)...", -4, WRITE | DENY_OOM, ONE_KEY, |cx, args| set(cx, args, "hset").map(Reply::count), "Sets fields and counts the new ones"),
    spec("hsetnx key field value", 4, WRITE | DENY_OOM, ONE_KEY, hsetnx, "Sets a field if it is absent"),
    spec("hstrlen key field", 3, READ, ONE_KEY, hstrlen, "Returns the length of a field's value"),
    spec("hvals key", 2, READ, ONE_KEY, all::<false, true>, "Returns all values"),
];

/// Runs HSET or HMSET, whose `name` is for the error message. Returns the number of new fields.
pub(super) fn set(cx: &mut CommandContext<'_>, args: &[Bytes], name: &str) -> Result<usize, Error> {
    let (pairs, []) = args[1..].as_chunks() else {
        return Err(Error::arity(name));
    };

    let key = cx.key(&args[0])?;
    let Ok(plain) = cx.collection(&key, Kind::Hash) else {
        // The key holds no plain hash. Either its fields have TTLs, or it has the wrong type, which `Edit::open`
        // reports.
        let edit = Edit::open(cx, &args[0])?;
        return ttls::set_pairs(cx, edit, pairs, Deadline::Never);
    };

    let before = plain.map_or(0, |hash| hash.len());
    if before == 0 {
        cx.create(&key, Kind::Hash)?;
    }
    cx.insert_all(&key, pairs.iter().map(|[field, value]| (field, value)))?;
    cx.notify(&key, Event::Hset)?;

    Ok(cx.collection(&key, Kind::Hash)?.map_or(0, |hash| hash.len() - before))
}

pub(super) fn hdel(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    match common::remove_subkeys(cx, args, Kind::Hash, Event::Hdel) {
        Err(error) if error == error::WRONG_TYPE => {}
        plain => return plain,
    }

    // The key is not a plain hash, but may be a hash with TTLs.
    let mut edit = Edit::open(cx, &args[0])?;
    let mut removed = 0;
    for name in &args[1..] {
        removed += usize::from(edit.field(cx, name)?.remove());
    }

    edit.commit(cx, &[(removed > 0).then_some(Event::Hdel)])?;
    Ok(Reply::count(removed))
}

fn hsetnx(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let exists = Hash::open(cx, &args[0])?.get(cx, &args[1])?.is_some();
    if exists {
        Ok(Reply::Number(0))
    } else {
        set(cx, args, "hsetnx").map(Reply::count)
    }
}

fn hget(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let hash = Hash::open(cx, &args[0])?;
    hash.get(cx, &args[1])?.map_or(Ok(Reply::Null), |value| cx.bulk(value))
}

fn hmget(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let hash = Hash::open(cx, &args[0])?;
    let mut items = Items::new(cx);
    for field in &args[1..] {
        match hash.get(cx, field)? {
            Some(value) => items.bulk(cx, value)?,
            None => items.push(&Reply::Null),
        }
    }
    Ok(items.into_array())
}

fn hexists(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let hash = Hash::open(cx, &args[0])?;
    Ok(Reply::yes(hash.get(cx, &args[1])?.is_some()))
}

fn hstrlen(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let hash = Hash::open(cx, &args[0])?;
    Ok(Reply::count(hash.get(cx, &args[1])?.map_or(0, <[u8]>::len)))
}

/// The fields of a hash, their values, or both.
fn all<const FIELDS: bool, const VALUES: bool>(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let hash = Hash::open(cx, &args[0])?;
    let mut items = Items::new(cx);
    for run in hash.live_runs(cx)? {
        for (field, value) in hash.elements.ranks(run) {
            if FIELDS {
                items.bulk(cx, field)?;
            }
            if VALUES {
                items.bulk(cx, value)?;
            }
        }
    }
    Ok(if FIELDS && VALUES { items.into_map() } else { items.into_array() })
}

fn hincrby(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let by = number::integer(&args[2])?;
    let key = cx.key(&args[0])?;
    let old = match cx.collection(&key, Kind::Hash) {
        Ok(plain) => plain.and_then(|hash| hash.get(&args[1])).map_or(Some(0), number::parse),
        Err(_) => Hash::at(cx, &key)?.get(cx, &args[1])?.map_or(Some(0), number::parse),
    };
    let old = old.ok_or(error::fixed("ERR hash value is not an integer"))?;
    let sum = old.checked_add(by).ok_or(error::WOULD_OVERFLOW)?;
    store_sum(cx, &key, args, itoa::Buffer::new().format(sum), Event::Hincrby)?;
    Ok(Reply::Number(sum))
}

fn hincrbyfloat(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    if number::double(&args[2])?.is_infinite() {
        return Err(error::fixed("ERR value is NaN or Infinity"));
    }

    let key = cx.key(&args[0])?;
    let sum = number::add_floats(Hash::at(cx, &key)?.get(cx, &args[1])?.unwrap_or(b"0"), &args[2]);
    let sum = sum.map_err(|error| {
        if error == error::NOT_A_FLOAT {
            error::fixed("ERR hash value is not a float")
        } else {
            error
        }
    })?;

    store_sum(cx, &key, args, &sum, Event::Hincrbyfloat)?;
    Ok(Reply::text(sum))
}

fn store_sum(cx: &mut CommandContext<'_>, key: &Key, args: &[Bytes], sum: &str, event: Event) -> Result<(), Error> {
    let Ok(plain) = cx.collection(key, Kind::Hash) else {
        let mut edit = Edit::open(cx, &args[0])?;
        edit.field(cx, &args[1])?.set(sum.as_bytes());
        return edit.commit(cx, &[Some(event)]);
    };
    if plain.is_none() {
        cx.create(key, Kind::Hash)?;
    }
    cx.insert(key, &args[1], sum.as_bytes())?;
    cx.notify(key, event)
}

fn hrandfield(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let arguments = common::sample_arguments(&args[1..], "withvalues")?;
    let hash = Hash::open(cx, &args[0])?;
    let ranks = hash.sample(cx, arguments.map_or(1, |(count, _)| count))?;
    let mut chosen = ranks.into_iter().map(|rank| element(&hash.elements, rank));

    // Without a count, the reply is a single field and not an array.
    let Some((_, has_values)) = arguments else {
        return chosen.next().map_or(Ok(Reply::Null), |(field, _)| cx.bulk(field));
    };

    let mut items = Items::new(cx);
    for (field, value) in chosen {
        if has_values && cx.protocol == Protocol::Resp3 {
            items.nest(2);
        }
        items.bulk(cx, field)?;
        if has_values {
            items.bulk(cx, value)?;
        }
    }
    Ok(items.into_array())
}
