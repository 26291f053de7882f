//! Bitmaps: strings as arrays of bits.

mod operations;

use super::strings::{copied, length, write_at};
use crate::context::{CommandContext, Key};
use crate::error::{self, Error};
use crate::event::Event;
use crate::number::{self, integer};
use crate::reply::Reply;
use crate::spec::{DENY_OOM, Keys, ONE_KEY, READ, Spec, WRITE, is, spec};
use bytes::Bytes;
use operations::{BitOperation, Field, FieldChange, FieldStep, Overflow, Part};
use std::ops::Range;
use synod_engine::program::StringRef;
use synod_proto::kv::Deadline;
use synod_proto::kv::command::VALUE_BYTES_MAX;

const BIT_OFFSET: &str = "ERR bit offset is not an integer or out of range";
const FIELD_TYPE: &str = "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 \
                          is.";
/// Bytes whose bits can be counted, searched or combined in one step.
const BYTES_PER_STEP: usize = 64;
/// BITPOS is charged for this many bits at first, and then for as many as it has searched.
const FIRST_SEARCHED_BITS: usize = 1 << 15;

#[rustfmt::skip]
pub(crate) static COMMANDS: &[Spec] = &[
    spec("bitcount key [first-index last-index [BYTE|BIT]]", -2, READ, ONE_KEY, bitcount, "Counts the bits that are 1"),
    spec("bitfield key [GET type position|[OVERFLOW (WRAP|SAT|FAIL)] (SET|INCRBY) type position integer]...", -2, WRITE | DENY_OOM, ONE_KEY, |cx, args| bitfield(cx, args, true), "Reads and changes integers within a string"),
    spec("bitfield_ro key [GET type position]...", -2, READ, ONE_KEY, |cx, args| bitfield(cx, args, false), "Reads integers within a string"),
    spec("bitop (AND|OR|XOR|NOT) target-key key...", -4, WRITE | DENY_OOM, Keys::Into { target: 2, first: 3, last: -1 }, bitop, "Combines the bits of strings"),
    spec("bitpos key bit [first-index [last-index [BYTE|BIT]]]", -3, READ, ONE_KEY, bitpos, "Finds the first bit that is 0 or 1"),
    spec("getbit key offset", 3, READ, ONE_KEY, getbit, "Returns a bit"),
    spec("setbit key offset bit", 4, WRITE | DENY_OOM, ONE_KEY, setbit, "Sets a bit"),
];

fn getbit(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let offset = bit_offset(&args[1], None)?;
    let key = cx.key(&args[0])?;
    let byte = byte_at(cx, &key, offset / 8)?;
    Ok(Reply::yes(operations::get(&[byte.unwrap_or(0)], offset % 8)))
}

fn setbit(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let offset = bit_offset(&args[1], None)?;
    let is_set = match &args[2][..] {
        b"0" => false,
        b"1" => true,
        _ => return Err(Error::new("ERR bit is not an integer or out of range")),
    };

    let key = cx.key(&args[0])?;
    let before = byte_at(cx, &key, offset / 8)?;
    let mut byte = [before.unwrap_or(0)];
    let was_set = operations::get(&byte, offset % 8);
    operations::set(&mut byte, offset % 8, is_set);

    if before != Some(byte[0]) {
        write_at(cx, &key, offset / 8, &byte)?;
        cx.notify(&key, Event::Setbit)?;
    }
    Ok(Reply::yes(was_set))
}

/// One byte of a string; `None`: the string is shorter, or absent.
fn byte_at(cx: &mut CommandContext<'_>, key: &Key, offset: usize) -> Result<Option<u8>, Error> {
    Ok(cx.string(key)?.and_then(|string| string.pieces(offset..offset + 1).next()).map(|piece| piece[0]))
}

/// The pieces of `string` that hold `bits`. Each comes with the position of its first bit, and its own part of `bits`.
fn pieces_of(string: StringRef<'_>, bits: Range<usize>) -> impl Iterator<Item = (usize, &[u8], Range<usize>)> {
    let mut next = bits.start / 8 * 8;
    string.pieces(bits.start / 8..bits.end.div_ceil(8)).map(move |piece| {
        let first = next;
        next += 8 * piece.len();
        (first, piece, bits.start.saturating_sub(first)..bits.end.min(next) - first)
    })
}

fn bitcount(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let key = cx.key(&args[0])?;
    let bytes = length(cx, &key)?;
    let part = if args.len() == 2 { Err(error::SYNTAX) } else { part(&args[1..], false) };
    let part = part?;
    // Two indexes before the string's start both mean its first byte. As in Redis, only BITCOUNT compares them first.
    if part.is_some_and(|part| part.start < 0 && part.end.is_some_and(|end| end < part.start)) {
        return Ok(Reply::count(0));
    }

    let bits = operations::range(bytes, part);
    cx.spend((bits.len() / 8 / BYTES_PER_STEP) as u64)?;
    let pieces = pieces_of(cx.string(&key)?.unwrap_or_default(), bits);
    Ok(Reply::count(pieces.map(|(_, piece, bits)| operations::count(piece, bits)).sum()))
}

fn bitpos(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let is_set = match integer(&args[1])? {
        0 => false,
        1 => true,
        _ => return Err(Error::new("ERR The bit argument must be 1 or 0.")),
    };
    let key = cx.key(&args[0])?;
    let value = cx.string(&key)?;
    let part = part(&args[2..], true)?;

    // An absent key has any number of bits that are 0.
    let Some(value) = value else {
        return Ok(Reply::Number(if is_set { -1 } else { 0 }));
    };

    // The searched part doubles in each round, so that the cost depends on where the bit is, and not on the string's
    // length.
    let bits = operations::range(value.len(), part);
    let mut start = bits.start;
    while start < bits.end {
        let end = bits.end.min(start + FIRST_SEARCHED_BITS.max(start - bits.start));
        cx.spend(((end - start) / 8 / BYTES_PER_STEP) as u64)?;
        for (first, piece, bits) in pieces_of(cx.string(&key)?.unwrap_or_default(), start..end) {
            if let Some(position) = operations::position(piece, is_set, bits) {
                return Ok(Reply::count(first + position));
            }
        }
        start = end;
    }

    // Without an end, the value continues with bits that are 0.
    let is_open = !bits.is_empty() && part.is_none_or(|part| part.end.is_none());
    Ok(if is_open && !is_set { Reply::count(bits.end) } else { Reply::Number(-1) })
}

fn bitop(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let operations =
        [("AND", BitOperation::And), ("OR", BitOperation::Or), ("XOR", BitOperation::Xor), ("NOT", BitOperation::Not)];
    let unknown = || error::newer_option(&args[0], &["DIFF", "DIFF1", "ANDOR", "ONE"]).unwrap_or(error::SYNTAX);
    let (_, operation) = operations.into_iter().find(|(name, _)| is(&args[0], name)).ok_or_else(unknown)?;
    if operation == BitOperation::Not && args.len() != 3 {
        return Err(Error::new("ERR BITOP NOT must be called with a single source key."));
    }

    let to = cx.key(&args[1])?;
    let mut result = copied(cx, &args[2])?;
    // NOT has only one source, which it combines with its own copy.
    let first_source = if operation == BitOperation::Not { 2 } else { 3 };
    for name in &args[first_source..] {
        let key = cx.key(name)?;
        let bytes = length(cx, &key)?.max(result.len());
        cx.spend((bytes / BYTES_PER_STEP) as u64)?;
        let source = cx.string(&key)?.unwrap_or_default();
        result.resize(bytes, 0);
        operations::combine(operation, &mut result, source.pieces(0..bytes));
    }

    if !result.is_empty() {
        cx.put(&to, &result, Deadline::Never)?;
        cx.notify(&to, Event::Set)?;
    } else if cx.get(&to)?.is_some() {
        // As in Redis, an empty result deletes the destination.
        cx.delete(&to)?;
    }
    Ok(Reply::count(result.len()))
}

/// BITFIELD, or BITFIELD_RO if `may_write` is false.
fn bitfield(cx: &mut CommandContext<'_>, args: &[Bytes], may_write: bool) -> Result<Reply, Error> {
    let steps = field_steps(&args[1..])?;
    let bytes_of = |field: Field| field.offset / 8..(field.offset + field.bits as usize).div_ceil(8);
    let written = steps.iter().filter(|step| step.change != FieldChange::Get);
    let end = written.map(|step| bytes_of(step.field).end).max().unwrap_or(0);
    if end > 0 && !may_write {
        return Err(Error::new("ERR BITFIELD_RO only supports the GET subcommand"));
    }

    let key = cx.key(&args[0])?;
    // As in Redis, the string first grows to hold every written field, even if a write then fails with OVERFLOW FAIL.
    let mut has_changed = end > length(cx, &key)?;
    if has_changed {
        write_at(cx, &key, end - 1, &[0])?;
    }

    let mut replies = Vec::with_capacity(steps.len());
    for mut step in steps {
        // Each step runs on a copy of the bytes that its field covers.
        let bytes = bytes_of(step.field);
        let mut before = cx.string(&key)?.unwrap_or_default().slice(bytes.clone()).into_owned();
        before.resize(bytes.len(), 0);
        let mut after = before.clone();
        step.field.offset %= 8;
        replies.push(operations::run_step(&mut after, &step).map_or(Reply::Null, Reply::Number));
        if after != before {
            write_at(cx, &key, bytes.start, &after)?;
            has_changed = true;
        }
    }

    if has_changed {
        cx.notify(&key, Event::Setbit)?;
    }
    Ok(Reply::Array(replies))
}

/// Parses the position of a bit. If `field` gives the width of a bit field, `#n` is allowed too, and means n times that
/// width.
fn bit_offset(word: &[u8], field: Option<u32>) -> Result<usize, Error> {
    let (word, unit) = match (word, field) {
        ([b'#', number @ ..], Some(bits)) => (number, i64::from(bits)),
        _ => (word, 1),
    };
    let offset = number::parse(word).and_then(|number| number.checked_mul(unit));
    match offset.and_then(|offset| usize::try_from(offset).ok()) {
        Some(offset) if offset / 8 < VALUE_BYTES_MAX => Ok(offset),
        Some(_) => Err(Error::new(format!("{BIT_OFFSET}: the limit is 16 MiB, or {} bits", 8 * VALUE_BYTES_MAX))),
        None => Err(Error::new(BIT_OFFSET)),
    }
}

/// Parses `start [end [BYTE|BIT]]`. Returns `None` for the whole string.
///
/// If both the end and the unit are invalid, the error is the unit's if `checks_unit` is true, and otherwise the end's.
fn part(words: &[Bytes], checks_unit: bool) -> Result<Option<Part>, Error> {
    let (start, end, unit) = match words {
        [] => return Ok(None),
        [start] => (start, None, None),
        [start, end] => (start, Some(end), None),
        [start, end, unit] => (start, Some(end), Some(unit)),
        _ => return Err(error::SYNTAX),
    };

    let is_known = unit.is_none_or(|unit| is(unit, "BIT") || is(unit, "BYTE"));
    let start = integer(start)?;
    if checks_unit && !is_known {
        return Err(error::SYNTAX);
    }
    let end = end.map(|end| integer(end)).transpose()?;
    if !is_known {
        return Err(error::SYNTAX);
    }

    let is_bits = unit.is_some_and(|unit| is(unit, "BIT"));
    Ok(Some(Part { start, end, is_bits }))
}

fn field_steps(mut words: &[Bytes]) -> Result<Vec<FieldStep>, Error> {
    let mut steps = Vec::new();
    let mut overflow = Overflow::Wrap;
    while !words.is_empty() {
        words = match words {
            [name, how, rest @ ..] if is(name, "OVERFLOW") => {
                overflow = overflow_of(how)?;
                rest
            }
            [name, kind, offset, rest @ ..] if is(name, "GET") => {
                let field = field(kind, offset)?;
                let change = FieldChange::Get;
                steps.push(FieldStep { field, change, overflow });
                rest
            }
            [name, kind, offset, number, rest @ ..] if is(name, "SET") || is(name, "INCRBY") => {
                let field = field(kind, offset)?;
                let number = integer(number)?;
                let change = if is(name, "SET") {
                    FieldChange::Set(number)
                } else {
                    FieldChange::Add(number)
                };
                steps.push(FieldStep { field, change, overflow });
                rest
            }
            _ => return Err(error::SYNTAX),
        };
    }
    Ok(steps)
}

fn overflow_of(word: &Bytes) -> Result<Overflow, Error> {
    let table = [("WRAP", Overflow::Wrap), ("SAT", Overflow::Saturate), ("FAIL", Overflow::Fail)];
    let found = table.into_iter().find(|(name, _)| is(word, name));
    found.map(|(_, overflow)| overflow).ok_or(Error::new("ERR Invalid OVERFLOW type specified"))
}

/// A type such as `u8` or `i16`, and a position.
fn field(kind: &[u8], offset: &[u8]) -> Result<Field, Error> {
    let (is_signed, width) = match kind {
        [b'i', width @ ..] => (true, width),
        [b'u', width @ ..] => (false, width),
        _ => return Err(Error::new(FIELD_TYPE)),
    };
    let width = number::parse(width).and_then(|width| u32::try_from(width).ok());
    let bits = width.filter(|width| (1..=if is_signed { 64 } else { 63 }).contains(width));
    let bits = bits.ok_or(Error::new(FIELD_TYPE))?;
    let offset = bit_offset(offset, Some(bits))?;
    Ok(Field { offset, bits, is_signed })
}
