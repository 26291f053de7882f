//! What each command does to a draft of its keys.

use super::draft::{Draft, Value};
use super::{bits, lcs};
use crate::redis::command::bits::{BitOperation, FieldChange, FieldStep};
use crate::redis::command::{KeyCommand, Only, OnlyExpiry, SetAnswer};
use crate::redis::error::{self, Error};
use crate::redis::number;
use crate::redis::resp::reply::{OK, Reply};
use bytes::Bytes;
use synod_engine::kv::decimal;
use synod_proto::kv::command::VALUE_BYTES_MAX;
use synod_proto::kv::{ActionError, Ttl};

/// Longest value that Redis stores together with its head, which OBJECT ENCODING shows.
const EMBEDDED_BYTES_MAX: usize = 44;

type Done = Result<Reply, Error>;

impl KeyCommand {
    /// Runs the command on a draft that has all of its keys.
    pub fn run(&self, draft: &mut Draft) -> Reply {
        self.try_run(draft).unwrap_or_else(Reply::Error)
    }

    fn try_run(&self, draft: &mut Draft) -> Done {
        match self {
            KeyCommand::Get { key } => Ok(value(draft, key)),
            KeyCommand::Set {
                key,
                value,
                only,
                ttl,
                answer,
            } => Ok(set(draft, (key, value), only, *ttl, *answer)),
            KeyCommand::GetDel { key } => Ok(Reply::optional(draft.remove(key).map(|value| value.bytes))),
            KeyCommand::GetEx { key, ttl } => get_and_expire(draft, key, ttl),
            KeyCommand::MGet { keys } => Ok(Reply::Array(keys.iter().map(|key| value(draft, key)).collect())),
            KeyCommand::MSet { pairs, if_absent } => Ok(set_all(draft, pairs, *if_absent)),
            KeyCommand::Append { key, suffix } => {
                let value = [&present(draft, key)[..], suffix].concat();
                rewrite(draft, key, value)
            }
            KeyCommand::StrLen { key } => Ok(Reply::count(present(draft, key).len())),
            KeyCommand::GetRange { key, start, end } => Ok(Reply::Bulk(part(present(draft, key), *start, *end))),
            KeyCommand::SetRange { key, offset, part } => set_range(draft, key, *offset as usize, part),
            KeyCommand::Add { key, by } => add(draft, key, *by),
            KeyCommand::IncrByFloat { key, by } => add_decimal(draft, key, by),
            KeyCommand::Del { keys } => Ok(count(keys, |key| draft.remove(key).is_some())),
            KeyCommand::DelIfEqual { key, value } => {
                let is_equal = draft.get(key).is_some_and(|present| present.bytes == value);
                Ok(Reply::yes(is_equal && draft.remove(key).is_some()))
            }
            KeyCommand::Exists { keys } => Ok(count(keys, |key| draft.get(key).is_some())),
            KeyCommand::Type { key } => Ok(Reply::Status(draft.get(key).map_or("none", |_| "string"))),
            KeyCommand::Expire { key, ttl, only } => Ok(expire(draft, key, *ttl, *only)),
            KeyCommand::Ttl {
                key,
                is_seconds,
                is_unix_time,
            } => Ok(time(draft, key, *is_seconds, *is_unix_time)),
            KeyCommand::Persist { key } => {
                let expires = draft.get(key).is_some_and(|value| value.left_ms.is_some());
                if expires {
                    draft.expire(key, Ttl::Never);
                }
                Ok(Reply::yes(expires))
            }
            KeyCommand::Rename { from, to, if_absent } => rename(draft, from, to, *if_absent),
            KeyCommand::Copy { from, to, replace } => Ok(duplicate(draft, from, to, *replace)),
            KeyCommand::Script(call) => call.run(draft),
            KeyCommand::SetBit { key, offset, is_set } => Ok(set_bit(draft, key, *offset, *is_set)),
            KeyCommand::GetBit { key, offset } => Ok(Reply::yes(bits::get(&present(draft, key), *offset))),
            KeyCommand::BitCount { key, part } => Ok(Reply::count(bits::count(&present(draft, key), *part))),
            KeyCommand::BitPos { key, is_set, part } => Ok(match draft.get(key) {
                // An absent key has any number of bits that are 0.
                None => Reply::Number(if *is_set { -1 } else { 0 }),
                Some(value) => bits::position(&value.bytes, *is_set, *part).map_or(Reply::Number(-1), Reply::count),
            }),
            KeyCommand::BitOp { operation, to, from } => Ok(combine(draft, *operation, to, from)),
            KeyCommand::BitField { key, steps } => run_fields(draft, key, steps),
            KeyCommand::Lcs { one, other, answer } => lcs::run(&present(draft, one), &present(draft, other), *answer),
            KeyCommand::OtherType { key, unknown } => Err(match draft.get(key) {
                Some(_) => error::WRONG_TYPE,
                None => unknown.clone(),
            }),
            KeyCommand::ObjectEncoding { key } => Ok(draft.get(key).map_or(Reply::Null, encoding)),
        }
    }
}

/// The value of a key; empty if it is absent.
fn present(draft: &Draft, key: &[u8]) -> Bytes {
    draft.get(key).map_or_else(Bytes::new, |value| value.bytes.clone())
}

fn value(draft: &Draft, key: &[u8]) -> Reply {
    Reply::optional(draft.get(key).map(|value| value.bytes.clone()))
}

fn count(keys: &[Bytes], is_so: impl FnMut(&Bytes) -> bool) -> Reply {
    Reply::count(keys.iter().map(is_so).filter(|is_so| *is_so).count())
}

fn set(draft: &mut Draft, (key, new): (&Bytes, &Bytes), only: &Only, ttl: Ttl, answer: SetAnswer) -> Reply {
    let before = draft.get(key).map(|value| value.bytes.clone());
    let takes_effect = match only {
        Only::Always => true,
        Only::Absent => before.is_none(),
        Only::Existing => before.is_some(),
        Only::Equal(expected) => before.as_ref() == Some(expected),
    };
    if takes_effect {
        draft.put(key, new.clone(), ttl);
    }
    match answer {
        SetAnswer::Previous => Reply::optional(before),
        SetAnswer::Number => Reply::yes(takes_effect),
        SetAnswer::Done if takes_effect => OK,
        SetAnswer::Done => Reply::Null,
    }
}

fn set_all(draft: &mut Draft, pairs: &[(Bytes, Bytes)], if_absent: bool) -> Reply {
    if if_absent && pairs.iter().any(|(key, _)| draft.get(key).is_some()) {
        return Reply::yes(false);
    }
    for (key, value) in pairs {
        draft.put(key, value.clone(), Ttl::Never);
    }
    match if_absent {
        true => Reply::yes(true),
        false => OK,
    }
}

fn get_and_expire(draft: &mut Draft, key: &Bytes, ttl: &Result<Ttl, Error>) -> Done {
    let Some(value) = draft.get(key) else {
        return Ok(Reply::Null);
    };
    let (value, expires) = (value.bytes.clone(), value.left_ms.is_some());
    match ttl.clone()? {
        Ttl::Keep => {}
        Ttl::Never if !expires => {}
        ttl => draft.expire(key, ttl),
    }
    Ok(Reply::Bulk(value))
}

/// Sets a value that is derived from the present one. Answers with its length.
fn rewrite(draft: &mut Draft, key: &Bytes, value: Vec<u8>) -> Done {
    if value.len() > VALUE_BYTES_MAX {
        return Err(error::TOO_LONG);
    }
    let length = value.len();
    draft.rewrite(key, value.into());
    Ok(Reply::count(length))
}

/// The bytes from `start` to `end`, with both. Negative positions count from the end of the value.
fn part(value: Bytes, start: i64, end: i64) -> Bytes {
    let length = value.len() as i64;
    let position = |at: i64| if at < 0 { (length + at).max(0) } else { at };
    let is_reversed = start < 0 && end < 0 && start > end;
    let (start, end) = (position(start), position(end).min(length - 1));
    match is_reversed || start > end {
        true => Bytes::new(),
        false => value.slice(start as usize..=end as usize),
    }
}

fn set_range(draft: &mut Draft, key: &Bytes, offset: usize, part: &[u8]) -> Done {
    let before = present(draft, key);
    if part.is_empty() {
        return Ok(Reply::count(before.len()));
    }
    let end = offset + part.len();
    if end > VALUE_BYTES_MAX {
        return Err(error::TOO_LONG);
    }
    let mut value = before.to_vec();
    value.resize(value.len().max(end), 0);
    value[offset..end].copy_from_slice(part);
    rewrite(draft, key, value)
}

fn set_bit(draft: &mut Draft, key: &Bytes, offset: usize, is_set: bool) -> Reply {
    let before = present(draft, key);
    let (was_set, length) = (bits::get(&before, offset), offset / 8 + 1);
    if was_set != is_set || before.len() < length {
        let mut value = before.to_vec();
        value.resize(before.len().max(length), 0);
        bits::set(&mut value, offset, is_set);
        draft.rewrite(key, value.into());
    }
    Reply::yes(was_set)
}

fn combine(draft: &mut Draft, operation: BitOperation, to: &Bytes, from: &[Bytes]) -> Reply {
    let values: Vec<Bytes> = from.iter().map(|key| present(draft, key)).collect();
    let values: Vec<&[u8]> = values.iter().map(|value| &value[..]).collect();
    let value = bits::combine(operation, &values);
    let length = value.len();
    match length {
        0 => drop(draft.remove(to)),
        _ => draft.put(to, value.into(), Ttl::Never),
    }
    Reply::count(length)
}

fn run_fields(draft: &mut Draft, key: &Bytes, steps: &[FieldStep]) -> Done {
    let before = present(draft, key);
    let written = steps.iter().filter(|step| step.change != FieldChange::Get);
    let ends = written.map(|step| (step.field.offset + step.field.bits as usize).div_ceil(8));
    let length = ends.fold(before.len(), usize::max);
    if length > VALUE_BYTES_MAX {
        return Err(error::TOO_LONG);
    }
    let mut value = before.to_vec();
    value.resize(length, 0);
    let replies = steps.iter().map(|step| bits::run_step(&mut value, step));
    let replies = replies
        .map(|number| number.map_or(Reply::Null, Reply::Number))
        .collect();
    if before != value {
        draft.rewrite(key, value.into());
    }
    Ok(Reply::Array(replies))
}

fn add(draft: &mut Draft, key: &Bytes, by: i64) -> Done {
    let before = match draft.get(key) {
        Some(value) => number::parse(&value.bytes).ok_or(error::NOT_AN_INTEGER)?,
        None => 0,
    };
    let sum = before.checked_add(by).ok_or(error::WOULD_OVERFLOW)?;
    draft.rewrite(key, sum.to_string().into());
    Ok(Reply::Number(sum))
}

fn add_decimal(draft: &mut Draft, key: &Bytes, by: &[u8]) -> Done {
    let before = draft.get(key).map_or(&b"0"[..], |value| &value.bytes);
    let sum: Bytes = decimal::add(before, by).map_err(sum_error)?.into();
    draft.rewrite(key, sum.clone());
    Ok(Reply::Bulk(sum))
}

/// Why the store did not change a value, in the words of Redis.
pub(super) fn sum_error(error: ActionError) -> Error {
    match error {
        ActionError::NotANumber => error::NOT_AN_INTEGER,
        ActionError::NotADecimal => error::NOT_A_FLOAT,
        ActionError::Overflow => error::FLOAT_OVERFLOW,
        ActionError::TooLarge => error::TOO_LONG,
    }
}

fn expire(draft: &mut Draft, key: &Bytes, ttl: Ttl, only: OnlyExpiry) -> Reply {
    let Some(present) = draft.get(key).map(|value| value.left_ms) else {
        return Reply::yes(false);
    };
    let new = match ttl {
        Ttl::After(ms) => ms,
        Ttl::At(at) => at.saturating_sub(draft.unix_ms()),
        Ttl::Never | Ttl::Keep => u64::MAX,
    };
    // A key that does not expire counts as one that expires after any other.
    let is_refused = only.without && present.is_some()
        || only.with && present.is_none()
        || only.later && present.is_none_or(|present| new <= present)
        || only.earlier && present.is_some_and(|present| new >= present);
    if !is_refused {
        draft.expire(key, ttl);
    }
    Reply::yes(!is_refused)
}

/// The answer of TTL and its family.
fn time(draft: &Draft, key: &[u8], is_seconds: bool, is_unix_time: bool) -> Reply {
    let Some(value) = draft.get(key) else {
        return Reply::Number(-2);
    };
    let Some(left) = value.left_ms else {
        return Reply::Number(-1);
    };
    let ms = if is_unix_time { draft.unix_ms() + left } else { left };
    let time = if is_seconds { (ms + 500) / 1000 } else { ms };
    Reply::Number(i64::try_from(time).unwrap_or(i64::MAX))
}

fn rename(draft: &mut Draft, from: &Bytes, to: &Bytes, if_absent: bool) -> Done {
    let Some(value) = draft.get(from).cloned() else {
        return Err(error::NO_SUCH_KEY);
    };
    let is_refused = if_absent && draft.get(to).is_some();
    if from != to && !is_refused {
        let ttl = draft.ttl_of(&value);
        draft.remove(from);
        draft.put(to, value.bytes.clone(), ttl);
    }
    Ok(if if_absent { Reply::yes(!is_refused) } else { OK })
}

fn duplicate(draft: &mut Draft, from: &Bytes, to: &Bytes, replace: bool) -> Reply {
    let Some(value) = draft.get(from).cloned() else {
        return Reply::yes(false);
    };
    if !replace && draft.get(to).is_some() {
        return Reply::yes(false);
    }
    draft.put(to, value.bytes.clone(), draft.ttl_of(&value));
    Reply::yes(true)
}

/// How Redis would store this value.
fn encoding(value: &Value) -> Reply {
    Reply::text(match &value.bytes {
        bytes if number::parse(bytes).is_some() => "int",
        bytes if bytes.len() <= EMBEDDED_BYTES_MAX => "embstr",
        _ => "raw",
    })
}
