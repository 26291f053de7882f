//! Times to live, and the commands that set or show them.

use super::{KeyCommand, OnlyExpiry, Parsed, Words, is, key, whole};
use crate::redis::error::{self, Error};
use bytes::Bytes;
use synod_proto::kv::Ttl;
use synod_proto::kv::txn::TTL_MS_MAX;

/// Redis adds the present Unix time in milliseconds to a duration, and refuses those that overflow.
const DURATION_MS_MAX: i64 = i64::MAX - (1 << 41);
/// Latest date, in Unix milliseconds: about the year 287,000. Entries and the store hold it unchanged, so PTTL has the
/// same reply within a transaction as after it.
const DATE_MS_MAX: u64 = (1 << 53) - 1;

/// How a number states a time, named after the options of SET: in seconds (`Ex`) or milliseconds (`Px`), from now or
/// since 1970 (`at`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unit {
    Ex,
    Px,
    Exat,
    Pxat,
}

/// The option with this name that is followed by a time.
pub(super) fn unit(option: &[u8]) -> Option<Unit> {
    let units = [
        ("EX", Unit::Ex),
        ("PX", Unit::Px),
        ("EXAT", Unit::Exat),
        ("PXAT", Unit::Pxat),
    ];
    units
        .into_iter()
        .find_map(|(name, unit)| is(option, name).then_some(unit))
}

impl Unit {
    /// The time to live that SET and GETEX of `command` ask for. It must be positive.
    pub(super) fn positive(self, number: &[u8], command: &str) -> Parsed<Ttl> {
        let number = whole(number)?;
        let ms = self.milliseconds(number).filter(|ms| *ms > 0);
        ms.map(|ms| self.ttl(ms)).ok_or_else(|| Error::expire_time(command))
    }

    fn is_unix_time(self) -> bool {
        matches!(self, Unit::Exat | Unit::Pxat)
    }

    fn milliseconds(self, number: i64) -> Option<i64> {
        let ms = number.checked_mul(if matches!(self, Unit::Ex | Unit::Exat) { 1000 } else { 1 })?;
        (self.is_unix_time() || ms <= DURATION_MS_MAX).then_some(ms)
    }

    /// Times in the past remove the key. A duration of more than ten years is shortened to that, and a date to
    /// [`DATE_MS_MAX`].
    fn ttl(self, ms: i64) -> Ttl {
        let ms = u64::try_from(ms).unwrap_or(0);
        match self.is_unix_time() {
            true => Ttl::At(ms.min(DATE_MS_MAX)),
            false if ms == 0 => Ttl::At(0),
            false => Ttl::After(ms.min(TTL_MS_MAX)),
        }
    }
}

pub(super) fn expire(words: Words<'_>) -> Parsed {
    parse(words, "expire", Unit::Ex)
}

pub(super) fn pexpire(words: Words<'_>) -> Parsed {
    parse(words, "pexpire", Unit::Px)
}

pub(super) fn expireat(words: Words<'_>) -> Parsed {
    parse(words, "expireat", Unit::Exat)
}

pub(super) fn pexpireat(words: Words<'_>) -> Parsed {
    parse(words, "pexpireat", Unit::Pxat)
}

fn parse(words: Words<'_>, command: &str, unit: Unit) -> Parsed {
    let only = conditions(&words[2..])?;
    let ms = unit.milliseconds(whole(&words[1])?);
    let ms = ms.ok_or_else(|| Error::expire_time(command))?;
    let (key, ttl) = (key(&words[0])?, unit.ttl(ms));
    Ok(KeyCommand::Expire { key, ttl, only }.into())
}

fn conditions(options: Words<'_>) -> Parsed<OnlyExpiry> {
    let mut only = OnlyExpiry::default();
    for option in options {
        let table = [
            ("NX", &mut only.without),
            ("XX", &mut only.with),
            ("GT", &mut only.later),
            ("LT", &mut only.earlier),
        ];
        let Some((_, flag)) = table.into_iter().find(|(name, _)| is(option, name)) else {
            let option = String::from_utf8_lossy(option);
            return Err(Error::new(format!("ERR Unsupported option {option}")));
        };
        *flag = true;
    }
    if only.without && (only.with || only.later || only.earlier) {
        let text = "ERR NX and XX, GT or LT options at the same time are not compatible";
        return Err(Error::new(text));
    }
    if only.later && only.earlier {
        let text = "ERR GT and LT options at the same time are not compatible";
        return Err(Error::new(text));
    }
    Ok(only)
}

pub(super) fn ttl(words: Words<'_>) -> Parsed {
    shown(words, true, false)
}

pub(super) fn pttl(words: Words<'_>) -> Parsed {
    shown(words, false, false)
}

pub(super) fn expiretime(words: Words<'_>) -> Parsed {
    shown(words, true, true)
}

pub(super) fn pexpiretime(words: Words<'_>) -> Parsed {
    shown(words, false, true)
}

fn shown(words: Words<'_>, is_seconds: bool, is_unix_time: bool) -> Parsed {
    let key = key(&words[0])?;
    Ok(KeyCommand::Ttl {
        key,
        is_seconds,
        is_unix_time,
    }
    .into())
}

pub(super) fn persist(words: Words<'_>) -> Parsed {
    let key = key(&words[0])?;
    Ok(KeyCommand::Persist { key }.into())
}

/// An invalid time of GETEX is an error only if the key exists, so it stays in the command.
pub(super) fn getex(words: Words<'_>) -> Parsed {
    let options = &words[1..];
    let ttl = if options.is_empty() {
        Ok(Ttl::Keep)
    } else if options.iter().all(|option| is(option, "PERSIST")) {
        Ok(Ttl::Never)
    } else {
        let (unit, time) = last_time(options).ok_or(error::SYNTAX)?;
        unit.positive(time, "getex")
    };
    let key = key(&words[0])?;
    Ok(KeyCommand::GetEx { key, ttl }.into())
}

/// The same option may come several times, and the last one counts.
fn last_time(options: Words<'_>) -> Option<(Unit, &Bytes)> {
    let (pairs, []) = options.as_chunks::<2>() else {
        return None;
    };
    let times = pairs.iter().map(|[option, time]| Some((unit(option)?, time)));
    let times = times.collect::<Option<Vec<_>>>()?;
    let last = *times.last()?;
    times.iter().all(|(unit, _)| *unit == last.0).then_some(last)
}
