//! `cmsgpack`: Lua values as MessagePack, with the conventions and error texts of the library in Redis.
//!
//! That library predates the binary and extension types, and refuses them.

use super::library::{Env, Failure, RESULTS_MAX, count, text};
use super::meter::Halt;
use mlua::{Table, Value};

/// Tables that are nested more deeply are packed as nil.
const PACK_DEPTH_MAX: usize = 16;
const UNPACK_DEPTH_MAX: usize = 500;

pub(super) fn pack(env: Env<'_>, arguments: &[Value]) -> Result<Vec<Value>, Failure> {
    let mut out = Vec::new();
    for value in arguments {
        pack_value(env, value, 0, &mut out)?;
    }
    Ok(vec![env.string(&out)?])
}

fn pack_value(env: Env<'_>, value: &Value, depth: usize, out: &mut Vec<u8>) -> Result<(), Failure> {
    env.reserve(out, 9)?;
    match value {
        Value::Boolean(is_true) => out.push(0xc2 + u8::from(*is_true)),
        // The Lua number 2^63 arrives as this integer, because the conversion saturates. It is too large for one.
        Value::Integer(i64::MAX) => pack_float(i64::MAX as f64, out),
        Value::Integer(integer) => pack_integer(*integer, out),
        Value::Number(number) if *number == 0.0 => out.push(0),
        Value::Number(number) => pack_float(*number, out),
        Value::String(text) => {
            let text = text.as_bytes();
            env.reserve(out, text.len())?;
            match text.len() {
                len @ 32..256 => put(0xd9, len as u64, 1, out),
                len => pack_len(len, (0xa0, 32), 0xda, out),
            }
            out.extend_from_slice(&text);
        }
        Value::Table(table) if depth < PACK_DEPTH_MAX => pack_table(env, table, depth + 1, out)?,
        // Any other value, and a table that is nested too deeply, becomes nil.
        _ => out.push(0xc0),
    }
    Ok(())
}

fn pack_table(env: Env<'_>, table: &Table, depth: usize, out: &mut Vec<u8>) -> Result<(), Failure> {
    let mut len = 0;
    let mut last = 0;
    for pair in table.pairs::<Value, Value>() {
        env.meter.spend_value(0)?;
        len += 1;
        last = match pair?.0 {
            Value::Integer(index @ 1..) => last.max(index as usize),
            // Any other key rules out an array, and `last` can then never equal `len`.
            _ => usize::MAX,
        };
    }

    // The table is an array if its keys are exactly 1 to `len`.
    if last == len {
        pack_len(len, (0x90, 16), 0xdc, out);
        for index in 1..=len {
            pack_value(env, &table.raw_get(index)?, depth, out)?;
        }
        return Ok(());
    }

    pack_len(len, (0x80, 16), 0xde, out);
    for pair in table.pairs::<Value, Value>() {
        let (key, value) = pair?;
        pack_value(env, &key, depth, out)?;
        pack_value(env, &value, depth, out)?;
    }
    Ok(())
}

/// A tag, and the lowest `bytes` bytes of a number.
fn put(tag: u8, number: u64, bytes: usize, out: &mut Vec<u8>) {
    out.push(tag);
    out.extend_from_slice(&number.to_be_bytes()[8 - bytes..]);
}

/// `short`: the tag that contains a length below a limit. `long`: the tag for 16 bits; the next one is for 32.
fn pack_len(len: usize, short: (u8, usize), long: u8, out: &mut Vec<u8>) {
    match len {
        _ if len < short.1 => out.push(short.0 + len as u8),
        0..0x1_0000 => put(long, len as u64, 2, out),
        _ => put(long + 1, len as u64, 4, out),
    }
}

fn pack_integer(integer: i64, out: &mut Vec<u8>) {
    let (tag, bits) = match integer {
        -32..128 => return out.push(integer as u8),
        128.. => (0xcc, 64 - integer.leading_zeros()),
        _ => (0xd0, 65 - integer.leading_ones()),
    };
    let bytes = bits.div_ceil(8).next_power_of_two();
    put(tag + bytes.ilog2() as u8, integer as u64, bytes as usize, out);
}

fn pack_float(number: f64, out: &mut Vec<u8>) {
    match number as f32 {
        single if f64::from(single) == number => put(0xca, single.to_bits().into(), 4, out),
        _ => put(0xcb, number.to_bits(), 8, out),
    }
}

/// Unpacks values from MessagePack. The arguments are the bytes, the most values to unpack, and the offset of the
/// first. The results are the offset of the rest, or -1 if there is none, and then the values.
pub(super) fn unpack(env: Env<'_>, arguments: &[Value]) -> Result<Vec<Value>, Failure> {
    let bytes = text(arguments, 0);
    let limit = count(arguments, 1);
    let mut reader = Reader { env, rest: &bytes[count(arguments, 2)..] };

    let mut values = vec![Value::Nil]; // the place of the offset, which is known only at the end
    while !reader.rest.is_empty() && values.len() <= limit {
        if values.len() >= RESULTS_MAX {
            let hint = "too many return values at once; use unpack_one or unpack_limit instead.";
            return Err(Failure::Raise(format!("stack overflow ({hint})")));
        }
        values.push(env.build(reader.rest.len(), || reader.value(0))?);
    }

    values[0] = Value::Number(if reader.rest.is_empty() {
        -1.0
    } else {
        (bytes.len() - reader.rest.len()) as f64
    });
    Ok(values)
}

struct Reader<'a> {
    env: Env<'a>,
    rest: &'a [u8],
}

enum Head {
    Scalar(Value),
    Table { len: u64, is_map: bool },
}

impl<'a> Reader<'a> {
    fn value(&mut self, depth: usize) -> Result<Value, Failure> {
        let (len, is_map) = match self.head()? {
            Head::Scalar(value) => return Ok(value),
            Head::Table { .. } if depth == UNPACK_DEPTH_MAX => return Err(Halt::Recursion.into()),
            Head::Table { len, is_map } => (len, is_map),
        };
        let table = self.env.table(if is_map { 0 } else { len.min(1024) as usize })?;
        for index in 1..=len {
            let key = if is_map { self.value(depth + 1)? } else { Value::Number(index as f64) };
            set(&table, key, self.value(depth + 1)?)?;
        }
        Ok(Value::Table(table))
    }

    fn take(&mut self, len: u64) -> Result<&'a [u8], Failure> {
        let taken = self.rest.split_off(..len as usize);
        taken.ok_or_else(|| Failure::Raise("Missing bytes in input.".into()))
    }

    fn unsigned(&mut self, bytes: u64) -> Result<u64, Failure> {
        Ok(self.take(bytes)?.iter().fold(0, |sum, byte| sum << 8 | u64::from(*byte)))
    }

    fn string(&mut self, len: u64) -> Result<Head, Failure> {
        let bytes = self.take(len)?;
        self.env.string(bytes).map(Head::Scalar)
    }

    /// Reads a whole scalar, or the head of an array or map. The tags are those of the MessagePack specification.
    fn head(&mut self) -> Result<Head, Failure> {
        self.env.meter.spend_value(0)?;
        let tag = self.take(1)?[0];
        let number = match tag {
            0..0x80 | 0xe0.. => f64::from(tag as i8),
            0x80..0xa0 => {
                return Ok(Head::Table { len: (tag & 15).into(), is_map: tag < 0x90 });
            }
            0xa0..0xc0 => return self.string((tag & 31).into()),
            0xc0 => return Ok(Head::Scalar(Value::Nil)),
            0xc2 | 0xc3 => return Ok(Head::Scalar(Value::Boolean(tag == 0xc3))),
            0xca => f32::from_bits(self.unsigned(4)? as u32).into(),
            0xcb => f64::from_bits(self.unsigned(8)?),
            0xcc..=0xcf => self.unsigned(1 << (tag - 0xcc))? as f64,
            0xd0..=0xd3 => {
                let bytes = 1 << (tag - 0xd0);
                let unused_bits = 64 - 8 * bytes;
                ((self.unsigned(bytes)? << unused_bits) as i64 >> unused_bits) as f64
            }
            0xd9..=0xdb => return self.unsigned(1 << (tag - 0xd9)).and_then(|len| self.string(len)),
            0xdc..=0xdf => {
                return Ok(Head::Table { len: self.unsigned(2 << (tag & 1))?, is_map: tag >= 0xde });
            }
            _ => return Err(Failure::Raise("Bad data format in input.".into())),
        };
        Ok(Head::Scalar(Value::Number(number)))
    }
}

fn set(table: &Table, key: Value, value: Value) -> Result<(), Failure> {
    match key {
        Value::Nil => Err(Failure::Raise("table index is nil".into())),
        Value::Number(number) if number.is_nan() => Err(Failure::Raise("table index is NaN".into())),
        key => Ok(table.raw_set(key, value)?),
    }
}
