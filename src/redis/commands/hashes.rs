//! Hashes. Fields are returned in the order of their bytes.

use super::common::{self, element, lookup, open};
use super::scan;
use crate::context::{CommandContext, Key};
use crate::error::{self, Error};
use crate::event::Event;
use crate::items::Items;
use crate::layout::Kind::Hash;
use crate::number;
use crate::reply::{OK, Protocol, Reply};
use crate::spec::{DENY_OOM, ONE_KEY, READ, Spec, WRITE, spec};
use bytes::Bytes;
use synod_engine::program::Element;

#[rustfmt::skip]
pub(super) static COMMANDS: &[Spec] = &[
    spec("hdel", -3, WRITE, ONE_KEY, |cx, args| common::remove_subkeys(cx, args, Hash, Event::Hdel), "Removes fields"),
    spec("hexists", 3, READ, ONE_KEY, hexists, "Returns whether a field exists"),
    spec("hget", 3, READ, ONE_KEY, hget, "Returns the value of a field"),
    spec("hgetall", 2, READ, ONE_KEY, hgetall, "Returns all fields with their values"),
    spec("hincrby", 4, WRITE | DENY_OOM, ONE_KEY, hincrby, "Adds an integer to a field"),
    spec("hincrbyfloat", 4, WRITE | DENY_OOM, ONE_KEY, hincrbyfloat, "Adds a decimal number to a field"),
    spec("hkeys", 2, READ, ONE_KEY, hkeys, "Returns all fields"),
    spec("hlen", 2, READ, ONE_KEY, |cx, args| common::length(cx, &args[0], Hash), "Counts the fields"),
    spec("hmget", -3, READ, ONE_KEY, hmget, "Returns the values of several fields"),
    spec("hmset", -4, WRITE | DENY_OOM, ONE_KEY, |cx, args| set(cx, args, "hmset").map(|_| OK), "Sets fields"),
    spec("hrandfield", -2, READ, ONE_KEY, hrandfield, "Returns random fields"),
    spec("hscan", -3, READ, ONE_KEY, |cx, args| scan::collection(cx, args, Hash), "Returns the fields page by page"),
    spec("hset", -4, WRITE | DENY_OOM, ONE_KEY, |cx, args| set(cx, args, "hset").map(Reply::count), "Sets fields and counts the new ones"),
    spec("hsetnx", 4, WRITE | DENY_OOM, ONE_KEY, hsetnx, "Sets a field if it is absent"),
    spec("hstrlen", 3, READ, ONE_KEY, hstrlen, "Returns the length of a field's value"),
    spec("hvals", 2, READ, ONE_KEY, hvals, "Returns all values"),
];

/// Returns the number of new fields.
pub(super) fn set(cx: &mut CommandContext<'_>, args: &[Bytes], name: &str) -> Result<usize, Error> {
    let (pairs, []) = args[1..].as_chunks() else {
        return Err(Error::arity(name));
    };
    let key = cx.key(&args[0])?;
    let before = cx.collection(&key, Hash)?.map_or(0, |hash| hash.len());
    if before == 0 {
        cx.create(&key, Hash)?;
    }
    cx.insert_all(&key, pairs.iter().map(|[field, value]| (field, value)))?;
    cx.notify(&key, Event::Hset)?;
    Ok(cx.collection(&key, Hash)?.map_or(0, |hash| hash.len() - before))
}

fn hsetnx(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let exists = open(cx, &args[0], Hash)?.1.contains(&args[1]);
    if exists { Ok(Reply::Number(0)) } else { set(cx, args, "hsetnx").map(Reply::count) }
}

fn hget(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let (_, hash) = open(cx, &args[0], Hash)?;
    lookup(cx, &hash, &args[1])?.map_or(Ok(Reply::Null), |value| cx.bulk(value))
}

fn hmget(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let (_, hash) = open(cx, &args[0], Hash)?;
    let mut items = Items::new(cx);
    for field in &args[1..] {
        match lookup(cx, &hash, field)? {
            Some(value) => items.bulk(cx, value)?,
            None => items.push(&Reply::Null),
        }
    }
    Ok(items.into_array())
}

fn hexists(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let (_, hash) = open(cx, &args[0], Hash)?;
    Ok(Reply::yes(lookup(cx, &hash, &args[1])?.is_some()))
}

fn hstrlen(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let (_, hash) = open(cx, &args[0], Hash)?;
    Ok(Reply::count(lookup(cx, &hash, &args[1])?.map_or(0, <[u8]>::len)))
}

fn hgetall(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let (_, hash) = open(cx, &args[0], Hash)?;
    pairs(cx, hash.iter(), false).map(Items::into_map)
}

/// Fields with their values. `is_nested`: each pair is an array of its own.
fn pairs<'t>(
    cx: &mut CommandContext<'_>,
    elements: impl Iterator<Item = Element<'t>>,
    is_nested: bool,
) -> Result<Items, Error> {
    let mut items = Items::new(cx);
    for (field, value) in elements {
        if is_nested {
            items.nest(2);
        }
        items.bulk(cx, field)?;
        items.bulk(cx, value)?;
    }
    Ok(items)
}

fn hkeys(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let (_, hash) = open(cx, &args[0], Hash)?;
    Items::of(cx, hash.iter().map(|(field, _)| field)).map(Items::into_array)
}

fn hvals(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let (_, hash) = open(cx, &args[0], Hash)?;
    Items::of(cx, hash.iter().map(|(_, value)| value)).map(Items::into_array)
}

fn hincrby(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let by = number::integer(&args[2])?;
    let key = cx.key(&args[0])?;
    let old = cx.collection(&key, Hash)?.and_then(|hash| hash.get(&args[1])).map_or(Some(0), number::parse);
    let old = old.ok_or(error::fixed("ERR hash value is not an integer"))?;
    let sum = old.checked_add(by).ok_or(error::WOULD_OVERFLOW)?;
    store_sum(cx, &key, &args[1], itoa::Buffer::new().format(sum), Event::Hincrby)?;
    Ok(Reply::Number(sum))
}

fn hincrbyfloat(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    if number::double(&args[2])?.is_infinite() {
        return Err(error::fixed("ERR value is NaN or Infinity"));
    }
    let key = cx.key(&args[0])?;
    let sum = number::add_floats(cx.elements(&key, Hash)?.get(&args[1]).unwrap_or(b"0"), &args[2]);
    let sum = sum.map_err(|error| match error == error::NOT_A_FLOAT {
        true => error::fixed("ERR hash value is not a float"),
        false => error,
    })?;
    store_sum(cx, &key, &args[1], &sum, Event::Hincrbyfloat)?;
    Ok(Reply::text(sum))
}

fn store_sum(cx: &mut CommandContext<'_>, key: &Key, field: &[u8], sum: &str, event: Event) -> Result<(), Error> {
    if cx.get(key)?.is_none() {
        cx.create(key, Hash)?;
    }
    cx.insert(key, field, sum.as_bytes())?;
    cx.notify(key, event)
}

fn hrandfield(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let arguments = common::sample_arguments(&args[1..], "withvalues")?;
    let (_, hash) = open(cx, &args[0], Hash)?;
    let ranks = common::sample(cx, hash.len(), arguments.map_or(1, |(count, _)| count))?;
    let mut chosen = ranks.into_iter().map(|rank| element(&hash, rank));
    match arguments {
        None => chosen.next().map_or(Ok(Reply::Null), |(field, _)| cx.bulk(field)),
        Some((_, false)) => Items::of(cx, chosen.map(|(field, _)| field)).map(Items::into_array),
        Some((_, true)) => pairs(cx, chosen, cx.protocol == Protocol::Resp3).map(Items::into_array),
    }
}
