//! Commands on the bits of values, and on what two values have in common.

use super::{KeyCommand, Parsed, Words, is, key, keys, whole};
use crate::redis::error::{self, Error};
use crate::redis::number;
use bytes::Bytes;
use synod_proto::kv::command::VALUE_BYTES_MAX;

const BIT_OFFSET: &str = "ERR bit offset is not an integer or out of range";
const FIELD_TYPE: &str = "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 \
                          is.";

/// A part of a value. Negative positions count from its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Part {
    /// The first position.
    pub start: i64,
    /// The last position; `None`: the end of the value.
    pub end: Option<i64>,
    /// Positions are those of bits, or else of bytes.
    pub is_bits: bool,
}

/// How BITOP combines values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum BitOperation {
    And,
    Or,
    Xor,
    Not,
}

/// A number within the bits of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Field {
    /// The position of its first bit.
    pub offset: usize,
    /// Its width: 1 to 64, or to 63 without a sign.
    pub bits: u32,
    /// Whether it can be negative.
    pub is_signed: bool,
}

/// A step of BITFIELD.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FieldStep {
    /// The number that it reads or changes.
    pub field: Field,
    /// What it does.
    pub change: FieldChange,
    /// What happens if the new number does not fit.
    pub overflow: Overflow,
}

/// What a step of BITFIELD does with its number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum FieldChange {
    Get,
    Set(i64),
    Add(i64),
}

/// What becomes of a number that does not fit into its field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Overflow {
    /// Its lowest bits.
    Wrap,
    /// The nearest number that fits.
    Saturate,
    /// Nothing: the field stays as it is.
    Fail,
}

/// What LCS returns of the longest common subsequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LcsAnswer {
    /// Its bytes.
    Text,
    /// Its length.
    Length,
    /// Where its parts are in both values.
    Places {
        /// Shorter parts are left out.
        length_min: u64,
        /// Each place comes with its length.
        with_length: bool,
    },
}

pub(super) fn setbit(words: Words<'_>) -> Parsed {
    let offset = bit_offset(&words[1], None)?;
    let is_set = match &words[2][..] {
        b"0" => false,
        b"1" => true,
        _ => return Err(Error::new("ERR bit is not an integer or out of range")),
    };
    let key = key(&words[0])?;
    Ok(KeyCommand::SetBit { key, offset, is_set }.into())
}

pub(super) fn getbit(words: Words<'_>) -> Parsed {
    let offset = bit_offset(&words[1], None)?;
    let key = key(&words[0])?;
    Ok(KeyCommand::GetBit { key, offset }.into())
}

/// The position of a bit. `field`: the width of a field, whose positions may also be multiples of it.
fn bit_offset(word: &[u8], field: Option<u32>) -> Parsed<usize> {
    let (word, unit) = match (word, field) {
        ([b'#', number @ ..], Some(bits)) => (number, i64::from(bits)),
        _ => (word, 1),
    };
    let offset = number::parse(word).and_then(|number| number.checked_mul(unit));
    let offset = offset.and_then(|offset| usize::try_from(offset).ok());
    let offset = offset.filter(|offset| offset / 8 < VALUE_BYTES_MAX);
    offset.ok_or(Error::new(BIT_OFFSET))
}

pub(super) fn bitcount(words: Words<'_>) -> Parsed {
    let part = match &words[1..] {
        [] => None,
        [_] => return Err(error::SYNTAX),
        range => part(range, false)?,
    };
    let key = key(&words[0])?;
    Ok(KeyCommand::BitCount { key, part }.into())
}

pub(super) fn bitpos(words: Words<'_>) -> Parsed {
    let is_set = match whole(&words[1])? {
        0 => false,
        1 => true,
        _ => return Err(Error::new("ERR The bit argument must be 1 or 0.")),
    };
    let part = part(&words[2..], true)?;
    let key = key(&words[0])?;
    Ok(KeyCommand::BitPos { key, is_set, part }.into())
}

/// `start [end [BYTE|BIT]]`; `None`: all. `checks_unit`: an unknown unit is the error if the end is wrong, too.
fn part(words: Words<'_>, checks_unit: bool) -> Parsed<Option<Part>> {
    let (start, end, unit) = match words {
        [] => return Ok(None),
        [start] => (start, None, None),
        [start, end] => (start, Some(end), None),
        [start, end, unit] => (start, Some(end), Some(unit)),
        _ => return Err(error::SYNTAX),
    };
    let is_known = unit.is_none_or(|unit| is(unit, "BIT") || is(unit, "BYTE"));
    let start = whole(start)?;
    if checks_unit && !is_known {
        return Err(error::SYNTAX);
    }
    let end = end.map(|end| whole(end)).transpose()?;
    if !is_known {
        return Err(error::SYNTAX);
    }
    let is_bits = unit.is_some_and(|unit| is(unit, "BIT"));
    Ok(Some(Part { start, end, is_bits }))
}

pub(super) fn bitop(words: Words<'_>) -> Parsed {
    let table = [
        ("AND", BitOperation::And),
        ("OR", BitOperation::Or),
        ("XOR", BitOperation::Xor),
        ("NOT", BitOperation::Not),
    ];
    let found = table.into_iter().find(|(name, _)| is(&words[0], name));
    let (_, operation) = found.ok_or(error::SYNTAX)?;
    if operation == BitOperation::Not && words.len() != 3 {
        return Err(Error::new("ERR BITOP NOT must be called with a single source key."));
    }
    let (to, from) = (key(&words[1])?, keys(&words[2..])?);
    Ok(KeyCommand::BitOp { operation, to, from }.into())
}

pub(super) fn bitfield(words: Words<'_>) -> Parsed {
    let steps = field_steps(&words[1..])?;
    let key = key(&words[0])?;
    Ok(KeyCommand::BitField { key, steps }.into())
}

pub(super) fn bitfield_ro(words: Words<'_>) -> Parsed {
    let steps = field_steps(&words[1..])?;
    if steps.iter().any(|step| step.change != FieldChange::Get) {
        return Err(Error::new("ERR BITFIELD_RO only supports the GET subcommand"));
    }
    let key = key(&words[0])?;
    Ok(KeyCommand::BitField { key, steps }.into())
}

fn field_steps(mut words: Words<'_>) -> Parsed<Vec<FieldStep>> {
    let (mut steps, mut overflow) = (Vec::new(), Overflow::Wrap);
    while !words.is_empty() {
        words = match words {
            [name, how, rest @ ..] if is(name, "OVERFLOW") => {
                overflow = overflow_of(how)?;
                rest
            }
            [name, kind, offset, rest @ ..] if is(name, "GET") => {
                let (field, change) = (field(kind, offset)?, FieldChange::Get);
                steps.push(FieldStep {
                    field,
                    change,
                    overflow,
                });
                rest
            }
            [name, kind, offset, number, rest @ ..] if is(name, "SET") || is(name, "INCRBY") => {
                let (field, number) = (field(kind, offset)?, whole(number)?);
                let change = match is(name, "SET") {
                    true => FieldChange::Set(number),
                    false => FieldChange::Add(number),
                };
                steps.push(FieldStep {
                    field,
                    change,
                    overflow,
                });
                rest
            }
            _ => return Err(error::SYNTAX),
        };
    }
    Ok(steps)
}

fn overflow_of(word: &Bytes) -> Parsed<Overflow> {
    let table = [
        ("WRAP", Overflow::Wrap),
        ("SAT", Overflow::Saturate),
        ("FAIL", Overflow::Fail),
    ];
    let found = table.into_iter().find(|(name, _)| is(word, name));
    found
        .map(|(_, overflow)| overflow)
        .ok_or(Error::new("ERR Invalid OVERFLOW type specified"))
}

/// A type such as `u8` or `i16`, and a position.
fn field(kind: &[u8], offset: &[u8]) -> Parsed<Field> {
    let (is_signed, width) = match kind {
        [b'i', width @ ..] => (true, width),
        [b'u', width @ ..] => (false, width),
        _ => return Err(Error::new(FIELD_TYPE)),
    };
    let width = number::parse(width).and_then(|width| u32::try_from(width).ok());
    let bits = width.filter(|width| (1..=if is_signed { 64 } else { 63 }).contains(width));
    let bits = bits.ok_or(Error::new(FIELD_TYPE))?;
    let offset = bit_offset(offset, Some(bits))?;
    Ok(Field {
        offset,
        bits,
        is_signed,
    })
}

pub(super) fn lcs(words: Words<'_>) -> Parsed {
    let (mut has_length, mut has_places, mut with_length, mut length_min) = (false, false, false, 0);
    let mut options = words[2..].iter();
    while let Some(option) = options.next() {
        if is(option, "LEN") {
            has_length = true;
        } else if is(option, "IDX") {
            has_places = true;
        } else if is(option, "WITHMATCHLEN") {
            with_length = true;
        } else if is(option, "MINMATCHLEN") {
            length_min = u64::try_from(whole(options.next().ok_or(error::SYNTAX)?)?).unwrap_or(0);
        } else {
            return Err(error::SYNTAX);
        }
    }
    let answer = match (has_length, has_places) {
        (true, true) => {
            let text = "ERR If you want both the length and indexes, please just use IDX.";
            return Err(Error::new(text));
        }
        (true, false) => LcsAnswer::Length,
        (false, true) => LcsAnswer::Places {
            length_min,
            with_length,
        },
        (false, false) => LcsAnswer::Text,
    };
    let (one, other) = (key(&words[0])?, key(&words[1])?);
    Ok(KeyCommand::Lcs { one, other, answer }.into())
}
