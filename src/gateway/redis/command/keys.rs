//! Commands on the keys that they name.

use super::expiry::{Unit, unit};
use super::{Command, KeyCommand, Only, Parsed, SetAnswer, Words, is, key, keys, whole};
use crate::redis::error::{self, Error};
use bytes::Bytes;
use synod_engine::kv::decimal;
use synod_proto::kv::Ttl;

pub(super) fn get(words: Words<'_>) -> Parsed {
    let key = key(&words[0])?;
    Ok(KeyCommand::Get { key }.into())
}

pub(super) fn set(words: Words<'_>) -> Parsed {
    let (mut only, mut answer, mut ttl) = (Only::Always, SetAnswer::Done, None);
    let mut options = words[2..].iter();
    while let Some(option) = options.next() {
        if is(option, "GET") {
            answer = SetAnswer::Previous;
        } else if is(option, "KEEPTTL") && matches!(ttl, None | Some(SetTtl::Keep)) {
            ttl = Some(SetTtl::Keep);
        } else if let Some(unit) = unit(option).filter(|unit| SetTtl::is_free_for(&ttl, *unit)) {
            ttl = Some(SetTtl::Time(unit, options.next().ok_or(error::SYNTAX)?));
        } else {
            only = condition(only, option, &mut options)?;
        }
    }
    let ttl = match ttl {
        None => Ttl::Never,
        Some(SetTtl::Keep) => Ttl::Keep,
        Some(SetTtl::Time(unit, time)) => unit.positive(time, "set")?,
    };
    plain_set((&words[0], &words[1]), only, ttl, answer)
}

/// The time to live among the options of SET.
enum SetTtl<'a> {
    Keep,
    Time(Unit, &'a Bytes),
}

impl SetTtl<'_> {
    /// The same option may come again, but no other one.
    fn is_free_for(present: &Option<SetTtl<'_>>, unit: Unit) -> bool {
        match present {
            None => true,
            Some(SetTtl::Keep) => false,
            Some(SetTtl::Time(present, _)) => *present == unit,
        }
    }
}

/// The condition of SET after one more option.
fn condition<'a>(present: Only, option: &[u8], rest: &mut impl Iterator<Item = &'a Bytes>) -> Parsed<Only> {
    let wanted = if is(option, "NX") {
        Only::Absent
    } else if is(option, "XX") {
        Only::Existing
    } else if is(option, "IFEQ") {
        Only::Equal(rest.next().ok_or(error::SYNTAX)?.clone())
    } else {
        return Err(error::SYNTAX);
    };
    let is_same = std::mem::discriminant(&present) == std::mem::discriminant(&wanted);
    match present == Only::Always || is_same {
        true => Ok(wanted),
        false => Err(error::SYNTAX),
    }
}

fn plain_set(words: (&Bytes, &Bytes), only: Only, ttl: Ttl, answer: SetAnswer) -> Parsed {
    let (key, value) = (key(words.0)?, words.1.clone());
    Ok(KeyCommand::Set {
        key,
        value,
        only,
        ttl,
        answer,
    }
    .into())
}

pub(super) fn setnx(words: Words<'_>) -> Parsed {
    plain_set((&words[0], &words[1]), Only::Absent, Ttl::Never, SetAnswer::Number)
}

pub(super) fn getset(words: Words<'_>) -> Parsed {
    plain_set((&words[0], &words[1]), Only::Always, Ttl::Never, SetAnswer::Previous)
}

pub(super) fn setex(words: Words<'_>) -> Parsed {
    let ttl = Unit::Ex.positive(&words[1], "setex")?;
    plain_set((&words[0], &words[2]), Only::Always, ttl, SetAnswer::Done)
}

pub(super) fn psetex(words: Words<'_>) -> Parsed {
    let ttl = Unit::Px.positive(&words[1], "psetex")?;
    plain_set((&words[0], &words[2]), Only::Always, ttl, SetAnswer::Done)
}

pub(super) fn getdel(words: Words<'_>) -> Parsed {
    let key = key(&words[0])?;
    Ok(KeyCommand::GetDel { key }.into())
}

pub(super) fn mget(words: Words<'_>) -> Parsed {
    let keys = keys(words)?;
    Ok(KeyCommand::MGet { keys }.into())
}

pub(super) fn mset(words: Words<'_>) -> Parsed {
    pairs(words, "mset", false)
}

pub(super) fn msetnx(words: Words<'_>) -> Parsed {
    pairs(words, "msetnx", true)
}

fn pairs(words: Words<'_>, command: &str, if_absent: bool) -> Parsed {
    let (pairs, []) = words.as_chunks::<2>() else {
        return Err(Error::arity(command));
    };
    let pairs = pairs.iter().map(|[name, value]| Ok((key(name)?, value.clone())));
    let pairs = pairs.collect::<Parsed<_>>()?;
    Ok(KeyCommand::MSet { pairs, if_absent }.into())
}

pub(super) fn append(words: Words<'_>) -> Parsed {
    let (key, suffix) = (key(&words[0])?, words[1].clone());
    Ok(KeyCommand::Append { key, suffix }.into())
}

pub(super) fn strlen(words: Words<'_>) -> Parsed {
    let key = key(&words[0])?;
    Ok(KeyCommand::StrLen { key }.into())
}

pub(super) fn getrange(words: Words<'_>) -> Parsed {
    let (start, end) = (whole(&words[1])?, whole(&words[2])?);
    let key = key(&words[0])?;
    Ok(KeyCommand::GetRange { key, start, end }.into())
}

pub(super) fn setrange(words: Words<'_>) -> Parsed {
    let offset = whole(&words[1])?;
    if offset < 0 {
        return Err(error::OFFSET_RANGE);
    }
    // No value is as long as the largest offset, which is refused when the command runs.
    let offset = u32::try_from(offset).unwrap_or(u32::MAX);
    let (key, part) = (key(&words[0])?, words[2].clone());
    Ok(KeyCommand::SetRange { key, offset, part }.into())
}

fn add(word: &Bytes, by: i64) -> Parsed {
    let key = key(word)?;
    Ok(KeyCommand::Add { key, by }.into())
}

pub(super) fn incr(words: Words<'_>) -> Parsed {
    add(&words[0], 1)
}

pub(super) fn decr(words: Words<'_>) -> Parsed {
    add(&words[0], -1)
}

pub(super) fn incrby(words: Words<'_>) -> Parsed {
    add(&words[0], whole(&words[1])?)
}

pub(super) fn decrby(words: Words<'_>) -> Parsed {
    let by = whole(&words[1])?.checked_neg();
    add(&words[0], by.ok_or(Error::new("ERR decrement would overflow"))?)
}

pub(super) fn incrbyfloat(words: Words<'_>) -> Parsed {
    let (key, by) = (key(&words[0])?, words[1].clone());
    decimal::add(&by, b"0").map_err(|_| error::NOT_A_FLOAT)?;
    Ok(KeyCommand::IncrByFloat { key, by }.into())
}

pub(super) fn del(words: Words<'_>) -> Parsed {
    let keys = keys(words)?;
    Ok(KeyCommand::Del { keys }.into())
}

pub(super) fn delifeq(words: Words<'_>) -> Parsed {
    let (key, value) = (key(&words[0])?, words[1].clone());
    Ok(KeyCommand::DelIfEqual { key, value }.into())
}

pub(super) fn delex(words: Words<'_>) -> Parsed {
    match &words[1..] {
        [] => del(words),
        [option, value] if is(option, "IFEQ") => delifeq(&[words[0].clone(), value.clone()]),
        _ => Err(error::SYNTAX),
    }
}

pub(super) fn exists(words: Words<'_>) -> Parsed {
    let keys = keys(words)?;
    Ok(KeyCommand::Exists { keys }.into())
}

pub(super) fn type_of(words: Words<'_>) -> Parsed {
    let key = key(&words[0])?;
    Ok(KeyCommand::Type { key }.into())
}

pub(super) fn rename(words: Words<'_>) -> Parsed {
    let (from, to) = (key(&words[0])?, key(&words[1])?);
    Ok(KeyCommand::Rename {
        from,
        to,
        if_absent: false,
    }
    .into())
}

pub(super) fn renamenx(words: Words<'_>) -> Parsed {
    let (from, to) = (key(&words[0])?, key(&words[1])?);
    Ok(KeyCommand::Rename {
        from,
        to,
        if_absent: true,
    }
    .into())
}

pub(super) fn copy(words: Words<'_>) -> Parsed {
    let (from, to) = (key(&words[0])?, key(&words[1])?);
    let mut replace = false;
    let mut options = words[2..].iter();
    while let Some(option) = options.next() {
        if is(option, "REPLACE") {
            replace = true;
        } else if is(option, "DB") {
            database(options.next().ok_or(error::SYNTAX)?)?;
        } else {
            return Err(error::SYNTAX);
        }
    }
    if from == to {
        return Err(Error::new("ERR source and destination objects are the same"));
    }
    Ok(KeyCommand::Copy { from, to, replace }.into())
}

/// There is only database 0.
pub(super) fn database(word: &[u8]) -> Parsed<()> {
    match whole(word)? {
        0 => Ok(()),
        _ => Err(error::DATABASE),
    }
}

pub(super) fn object_encoding(words: Words<'_>) -> Parsed<Command> {
    let key = key(&words[0])?;
    Ok(KeyCommand::ObjectEncoding { key }.into())
}
