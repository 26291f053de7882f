//! Strings and counters.

use super::expiry::{self, TimeUnit};
use crate::context::{CommandContext, Key};
use crate::error::{self, Error};
use crate::event::Event;
use crate::items::Items;
use crate::number::{self, integer};
use crate::reply::{OK, Reply};
use crate::spec::{ALL_KEYS, DENY_OOM, Keys, ONE_KEY, READ, Spec, TWO_KEYS, WRITE, is, spec};
use bytes::Bytes;
use std::ops::Range;
use synod_engine::program::{StringRef, Value};
use synod_proto::kv::command::VALUE_BYTES_MAX;
use synod_proto::kv::{Deadline, Effect, Ttl};

const PAIRS: Keys = Keys::Range(1, -1, 2);
/// MGET copies a string up to this size before it is charged, which saves a second lookup.
const SHORT_BYTES_MAX: usize = 4096;

#[rustfmt::skip]
pub(crate) static COMMANDS: &[Spec] = &[
    spec("append key value", 3, WRITE | DENY_OOM, ONE_KEY, append, "Appends to a string"),
    spec("decr key", 2, WRITE | DENY_OOM, ONE_KEY, |cx, args| add(cx, &args[0], -1), "Subtracts 1"),
    spec("decrby key integer", 3, WRITE | DENY_OOM, ONE_KEY, decrby, "Subtracts an integer"),
    spec("delex key [IFEQ value]", -2, WRITE, ONE_KEY, delex, "Deletes a key, with IFEQ only if it has the given value"),
    spec("delifeq key value", 3, WRITE, ONE_KEY, delifeq, "Deletes a key if it has the given value"),
    spec("get key", 2, READ, ONE_KEY, |cx, args| value(cx, &cx.key(&args[0])?), "Returns a string"),
    spec("getdel key", 2, WRITE, ONE_KEY, getdel, "Returns a string and deletes the key"),
    spec("getex key [EX seconds|PX ms|EXAT unix-seconds|PXAT unix-ms|PERSIST]", -2, WRITE, ONE_KEY, getex, "Returns a string and sets its TTL"),
    spec("getrange key first-index last-index", 4, READ, ONE_KEY, getrange, "Returns a substring"),
    spec("getset key value", 3, WRITE | DENY_OOM, ONE_KEY, getset, "Sets a string and returns the previous one"),
    spec("incr key", 2, WRITE | DENY_OOM, ONE_KEY, |cx, args| add(cx, &args[0], 1), "Adds 1"),
    spec("incrby key integer", 3, WRITE | DENY_OOM, ONE_KEY, |cx, args| add(cx, &args[0], integer(&args[1])?), "Adds an integer"),
    spec("incrbyfloat key decimal", 3, WRITE | DENY_OOM, ONE_KEY, incrbyfloat, "Adds a decimal number"),
    spec("lcs key other-key [LEN] [IDX] [MINMATCHLEN length] [WITHMATCHLEN]", -3, READ, TWO_KEYS, super::lcs::lcs, "Returns the longest common subsequence of two strings"),
    spec("mget key...", -2, READ, ALL_KEYS, mget, "Returns several strings"),
    spec("mset (key value)...", -3, WRITE | DENY_OOM, PAIRS, mset, "Sets several strings"),
    spec("msetnx (key value)...", -3, WRITE | DENY_OOM, PAIRS, msetnx, "Sets several strings if none of the keys exists"),
    spec("psetex key ms value", 4, WRITE | DENY_OOM, ONE_KEY, |cx, args| set_expiring(cx, args, TimeUnit::Px, "psetex"), "Sets a string with a TTL in milliseconds"),
    spec("set key value [NX|XX|IFEQ old-value] [GET] [EX seconds|PX ms|EXAT unix-seconds|PXAT unix-ms|KEEPTTL]", -3, WRITE | DENY_OOM, ONE_KEY, set, "Sets a string"),
    spec("setex key seconds value", 4, WRITE | DENY_OOM, ONE_KEY, |cx, args| set_expiring(cx, args, TimeUnit::Ex, "setex"), "Sets a string with a TTL in seconds"),
    spec("setnx key value", 3, WRITE | DENY_OOM, ONE_KEY, setnx, "Sets a string if the key does not exist"),
    spec("setrange key offset value", 4, WRITE | DENY_OOM, ONE_KEY, setrange, "Overwrites a part of a string"),
    spec("strlen key", 2, READ, ONE_KEY, |cx, args| Ok(Reply::count(length(cx, &cx.key(&args[0])?)?)), "Returns the length of a string"),
    spec("substr key first-index last-index", 4, READ, ONE_KEY, getrange, "Returns a substring"),
];

/// The options of SET.
#[derive(Clone, Debug, PartialEq, Eq)]
struct SetOptions {
    /// When it takes effect; `None`: always.
    condition: Option<SetCondition>,
    /// The new TTL.
    ttl: Ttl,
    /// The reply is the previous value (GET).
    returns_previous: bool,
}

/// When SET takes effect.
#[derive(Clone, Debug, PartialEq, Eq)]
enum SetCondition {
    /// If the key does not exist (NX).
    Absent,
    /// If it exists (XX).
    Exists,
    /// If it has this value (IFEQ).
    Equals(Bytes),
}

impl SetOptions {
    /// A SET without options.
    const PLAIN: SetOptions = SetOptions { condition: None, ttl: Ttl::Never, returns_previous: false };

    /// Parses the words after the value. An option may be repeated, but must not contradict another.
    fn parse(words: &[Bytes]) -> Result<SetOptions, Error> {
        let mut parsed = SetOptions::PLAIN;
        let mut time = None;
        let mut words = words.iter();
        while let Some(word) = words.next() {
            let mut argument = || words.next().ok_or(error::SYNTAX);
            let unit = TimeUnit::of_option(word).filter(|unit| time.is_none_or(|(earlier, _)| earlier == *unit));

            if let Some(unit) = unit
                && parsed.ttl != Ttl::Keep
            {
                time = Some((unit, argument()?));
            } else if is(word, "GET") {
                parsed.returns_previous = true;
            } else if is(word, "KEEPTTL") && time.is_none() {
                parsed.ttl = Ttl::Keep;
            } else {
                parsed.condition = Some(match &parsed.condition {
                    None | Some(SetCondition::Absent) if is(word, "NX") => SetCondition::Absent,
                    None | Some(SetCondition::Exists) if is(word, "XX") => SetCondition::Exists,
                    None | Some(SetCondition::Equals(_)) if is(word, "IFEQ") => {
                        SetCondition::Equals(argument()?.clone())
                    }
                    _ => return Err(unknown_condition(word)),
                });
            }
        }

        if let Some((unit, number)) = time {
            parsed.ttl = unit.positive(number, "set")?;
        }
        Ok(parsed)
    }
}

fn value(cx: &mut CommandContext<'_>, key: &Key) -> Result<Reply, Error> {
    let Some(bytes) = cx.string(key)?.map(StringRef::len) else { return Ok(Reply::Null) };
    substring(cx, key, 0..bytes)
}

fn substring(cx: &mut CommandContext<'_>, key: &Key, bytes: Range<usize>) -> Result<Reply, Error> {
    cx.spend_reply(bytes.len())?;
    Ok(Reply::Bulk(cx.string(key)?.unwrap_or_default().slice(bytes).into_owned().into()))
}

pub(super) fn length(cx: &mut CommandContext<'_>, key: &Key) -> Result<usize, Error> {
    Ok(cx.string(key)?.map_or(0, StringRef::len))
}

fn mget(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let mut items = Items::new(cx);
    for key in cx.keys(args.iter())? {
        let Some(value) = cx.get(&key)?.and_then(|found| Value::string(found.value)) else {
            items.push(&Reply::Null);
            continue;
        };

        // A long value is charged before it is copied, which takes a second lookup. A short one is copied at once.
        let bytes = value.len();
        if let StringRef::Flat(value) = value
            && bytes <= SHORT_BYTES_MAX
        {
            items.push_bulk(value);
            cx.spend_reply(bytes)?;
        } else {
            cx.spend_reply(bytes)?;
            items.push_string(cx.string(&key)?.unwrap_or_default());
        }
    }
    Ok(items.into_array())
}

/// Sets a key to a string with the options of SET, if their condition holds. Returns whether it did.
fn store(cx: &mut CommandContext<'_>, key: &Key, value: &[u8], options: &SetOptions) -> Result<bool, Error> {
    if let Some(condition) = &options.condition {
        let holds = match condition {
            SetCondition::Absent => cx.get(key)?.is_none(),
            SetCondition::Exists => cx.get(key)?.is_some(),
            SetCondition::Equals(expected) => cx.string(key)?.is_some_and(|string| string.equals(expected)),
        };
        if !holds {
            return Ok(false);
        }
        // A key that is set under a condition may be a lock, which the store must know for its TTL.
        cx.mark_conditional();
    }

    let deadline = expiry::deadline(cx, options.ttl);
    cx.put(key, value, deadline)?;
    cx.notify(key, Event::Set)?;
    if let Deadline::At(_) = deadline {
        cx.notify(key, Event::Expire)?;
    }
    Ok(true)
}

fn set_with(cx: &mut CommandContext<'_>, name: &Bytes, new: &[u8], options: &SetOptions) -> Result<Reply, Error> {
    let key = cx.key(name)?;
    let previous = options.returns_previous.then(|| value(cx, &key)).transpose()?;
    let is_done = store(cx, &key, new, options)?;
    if is_done && matches!(previous, Some(Reply::Bulk(_))) {
        cx.mark_consuming();
    }
    Ok(previous.unwrap_or(if is_done { OK } else { Reply::Null }))
}

fn set(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    set_with(cx, &args[0], &args[1], &SetOptions::parse(&args[2..])?)
}

fn getset(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    set_with(cx, &args[0], &args[1], &SetOptions { returns_previous: true, ..SetOptions::PLAIN })
}

fn setnx(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let options = SetOptions { condition: Some(SetCondition::Absent), ..SetOptions::PLAIN };
    store(cx, &cx.key(&args[0])?, &args[1], &options).map(Reply::yes)
}

/// SETEX and PSETEX.
fn set_expiring(cx: &mut CommandContext<'_>, args: &[Bytes], unit: TimeUnit, command: &str) -> Result<Reply, Error> {
    let options = SetOptions { ttl: unit.positive(&args[1], command)?, ..SetOptions::PLAIN };
    set_with(cx, &args[0], &args[2], &options)
}

/// The keys of arguments that alternate between keys and values.
fn keys_of_pairs(cx: &CommandContext<'_>, args: &[Bytes], command: &str) -> Result<Vec<Key>, Error> {
    if args.len() % 2 == 1 {
        return Err(Error::arity(command));
    }
    cx.keys(args.iter().step_by(2))
}

fn mset(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    for (key, value) in keys_of_pairs(cx, args, "mset")?.into_iter().zip(args[1..].iter().step_by(2)) {
        store(cx, &key, value, &SetOptions::PLAIN)?;
    }
    Ok(OK)
}

fn msetnx(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    for key in keys_of_pairs(cx, args, "msetnx")? {
        if cx.get(&key)?.is_some() {
            return Ok(Reply::yes(false));
        }
    }
    mset(cx, args).map(|_| Reply::yes(true))
}

fn getdel(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let key = cx.key(&args[0])?;
    let previous = value(cx, &key)?;
    if previous != Reply::Null {
        cx.delete(&key)?;
    }
    Ok(previous)
}

fn getex(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let options = &args[1..];
    let persists = options.iter().all(|option| is(option, "PERSIST"));
    let time = (!persists).then(|| TimeUnit::of_options(options).ok_or(error::SYNTAX)).transpose()?;
    let key = cx.key(&args[0])?;
    let current = value(cx, &key)?;
    match time {
        _ if current == Reply::Null || options.is_empty() => {}
        Some((unit, number)) => expiry::set_ttl(cx, &key, unit.positive(number, "getex")?)?,
        None => _ = expiry::remove_ttl(cx, &key)?,
    }
    Ok(current)
}

fn delifeq(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let key = cx.key(&args[0])?;
    let is_equal = cx.string(&key)?.is_some_and(|string| string.equals(&args[1]));
    if is_equal {
        cx.delete(&key)?;
    }
    Ok(Reply::yes(is_equal))
}

fn delex(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    match args {
        [_] => super::keys::del(cx, args),
        [key, option, value] if is(option, "IFEQ") => delifeq(cx, &[key.clone(), value.clone()]),
        _ => Err(unknown_condition(&args[1])),
    }
}

fn unknown_condition(word: &[u8]) -> Error {
    error::newer_option(word, &["IFNE", "IFDEQ", "IFDNE"]).unwrap_or(error::SYNTAX)
}

/// Overwrites a part of a string, which grows as needed.
pub(super) fn write_at(cx: &mut CommandContext<'_>, key: &Key, offset: usize, part: &[u8]) -> Result<(), Error> {
    if offset.saturating_add(part.len()) > VALUE_BYTES_MAX {
        return Err(error::TOO_LONG);
    }
    cx.emit(Effect::Write { key, offset: offset as u32, part })
}

fn append(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let key = cx.key(&args[0])?;
    let before = length(cx, &key)?;
    write_at(cx, &key, before, &args[1])?;
    cx.notify(&key, Event::Append)?;
    Ok(Reply::count(before + args[1].len()))
}

fn setrange(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let offset = usize::try_from(integer(&args[1])?).map_err(|_| error::OFFSET_RANGE)?;
    let key = cx.key(&args[0])?;
    let part = &args[2];
    let before = length(cx, &key)?;
    if part.is_empty() {
        return Ok(Reply::count(before));
    }
    write_at(cx, &key, offset, part)?;
    cx.notify(&key, Event::Setrange)?;
    Ok(Reply::count(before.max(offset + part.len())))
}

/// Both positions are included, and negative ones count from the end.
fn getrange(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let start = integer(&args[1])?;
    let end = integer(&args[2])?;
    let key = cx.key(&args[0])?;
    let length = length(cx, &key)? as i64;
    let position = |at: i64| if at < 0 { (length + at).max(0) } else { at };
    let is_reversed = start < 0 && end < 0 && start > end;
    let start = position(start);
    let end = position(end).min(length - 1);
    substring(cx, &key, if is_reversed || start > end { 0..0 } else { start as usize..end as usize + 1 })
}

fn decrby(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let by = integer(&args[1])?.checked_neg();
    add(cx, &args[0], by.ok_or(Error::new("ERR decrement would overflow"))?)
}

fn add(cx: &mut CommandContext<'_>, name: &Bytes, by: i64) -> Result<Reply, Error> {
    let key = cx.key(name)?;
    let before = cx.string(&key)?.map_or(Ok(0), |string| integer(string.number_text()))?;
    let sum = before.checked_add(by).ok_or(error::WOULD_OVERFLOW)?;
    cx.put(&key, itoa::Buffer::new().format(sum).as_bytes(), Deadline::Keep)?;
    cx.notify(&key, Event::Incrby)?;
    Ok(Reply::Number(sum))
}

fn incrbyfloat(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let key = cx.key(&args[0])?;
    let bytes = length(cx, &key)? + args[1].len();
    cx.spend(bytes as u64)?;
    let sum = number::add_floats(&cx.string(&key)?.unwrap_or(StringRef::Flat(b"0")).contiguous(), &args[1])?;
    cx.put(&key, sum.as_bytes(), Deadline::Keep)?;
    cx.notify(&key, Event::Incrbyfloat)?;
    Ok(Reply::text(sum))
}

/// A copy of a string, for commands that compute with several. An absent key is empty.
pub(super) fn copied(cx: &mut CommandContext<'_>, name: &Bytes) -> Result<Vec<u8>, Error> {
    let key = cx.key(name)?;
    let bytes = length(cx, &key)?;
    cx.spend_bytes(bytes)?;
    Ok(cx.string(&key)?.unwrap_or_default().contiguous().into_owned())
}
