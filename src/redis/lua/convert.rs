//! Conversions between replies and Lua values, by the rules of Redis.

use super::library::{Env, Failure, bytes_of, number};
use super::meter::Halt;
use crate::error::Error;
use crate::number::{format_double, lenient_double, parse};
use crate::reply::{Protocol, Reply};
use bytes::{Bytes, BytesMut};
use mlua::{Either, LuaString, Table, Value};
use synod_proto::kv::effect::PROGRAM_REPLY_BYTES_MAX;

/// Maximum number of nested tables in the result of a script. A table may contain itself.
const DEPTH_MAX: usize = 200;

/// Longest word for which an allocation costs more than its bytes.
const SHORT_BYTES_MAX: usize = 256;
/// Bytes that are allocated at once for the short words of several commands.
const WORD_BUFFER_BYTES: usize = 1000;

/// The words of the command that a script calls. Short ones share their memory.
#[derive(Debug, Default)]
pub(super) struct Words {
    pub(super) list: Vec<Bytes>,
    buffer: BytesMut,
}

impl Words {
    /// Replaces the words by the arguments of a `redis.call`. Returns false if a value is neither a string nor a
    /// number.
    pub(super) fn set(&mut self, env: Env<'_>, values: &[Value]) -> Result<bool, Halt> {
        self.list.clear();
        self.list.reserve(values.len().max(8));

        let mut bytes = 0;
        for value in values {
            let word = match (value, number(value)) {
                (Value::String(text), _) => self.copy(&text.as_bytes()),
                // Whole numbers are written as integers, which also turns -0 into 0.
                (_, Some(number)) if number.abs() < 1e15 && number as i64 as f64 == number => {
                    self.copy(itoa::Buffer::new().format(number as i64).as_bytes())
                }
                (_, Some(number)) => format_double(number).into(),
                _ => return Ok(false),
            };

            env.meter.count_value(word.len())?;
            bytes += word.len();
            if bytes > env.meter.memory_bytes.get() {
                return Err(Halt::Memory);
            }
            self.list.push(word);
        }
        Ok(true)
    }

    fn copy(&mut self, word: &[u8]) -> Bytes {
        if word.len() > SHORT_BYTES_MAX {
            return Bytes::copy_from_slice(word);
        }
        if word.len() > self.buffer.capacity() {
            self.buffer = BytesMut::with_capacity(WORD_BUFFER_BYTES);
        }
        self.buffer.extend_from_slice(word);
        self.buffer.split().freeze()
    }
}

/// An array of strings.
pub(super) fn strings(env: Env<'_>, words: &[Bytes]) -> Result<Table, Failure> {
    env.meter.count_value(0)?;
    words.iter().try_for_each(|word| env.meter.count_value(word.len()))?;
    // Pass short words as text if possible. `mlua` pushes text directly, but first creates a reference for other bytes.
    let strings = words.iter().map(|word| match (word.len() <= SHORT_BYTES_MAX).then(|| str::from_utf8(word)) {
        Some(Ok(text)) => Either::Left(text),
        _ => Either::Right(LuaString::wrap(word)),
    });
    Ok(env.lua.create_sequence_from(strings)?)
}

/// What `redis.call` returns for a reply. `protocol` is the script's.
pub(super) fn to_lua(env: Env<'_>, reply: Reply, protocol: Protocol) -> Result<Value, Failure> {
    match reply {
        Reply::Number(integer) => Ok(Value::Number(integer as f64)),
        Reply::Bulk(bytes) => env.build(bytes.len(), || env.string(&bytes)),
        Reply::Written { count: count @ 1.., items } => {
            env.build(items.len(), || take_array(env, count, &mut &items[..]))
        }
        _ => {
            let mut encoded = Vec::with_capacity(64 + reply.bytes());
            reply.write(protocol, &mut encoded);
            drop(reply);
            env.build(encoded.len(), || take_value(env, &mut &encoded[..]))
        }
    }
}

fn take_array(env: Env<'_>, count: usize, encoded: &mut &[u8]) -> Result<Value, Failure> {
    let table = env.table(count)?;
    for index in 1..=count {
        table.raw_seti(index, take_value(env, encoded)?)?;
    }
    Ok(Value::Table(table))
}

/// Converts the first reply in `encoded` to a Lua value, and removes it. The bytes come from [`Reply::write`], so they
/// are known to be well formed.
fn take_value(env: Env<'_>, encoded: &mut &[u8]) -> Result<Value, Failure> {
    let field = |name: &str, value: Value| {
        let table = env.table(0)?;
        table.raw_set(name, value)?;
        Ok(Value::Table(table))
    };

    let head_bytes = encoded.iter().take_while(|byte| **byte != b'\r').count();
    let mut take_line = |bytes: usize| &encoded.split_off(..bytes + 2).expect("the reply is complete")[..bytes];
    let (kind, text) = take_line(head_bytes).split_first().expect("a reply begins with its type");
    let integer = parse(text).unwrap_or(0);

    match kind {
        // A negative length is the null of RESP2, which scripts see as `false`.
        b'$' | b'*' if integer < 0 => Ok(Value::Boolean(false)),
        b'$' => env.string(take_line(integer as usize)),
        b':' => Ok(Value::Number(integer as f64)),
        b'+' => field("ok", env.string(text)?),
        b'-' => field("err", env.string(text)?),
        b'_' => Ok(Value::Nil),
        b'#' => Ok(Value::Boolean(text == b"t")),
        b',' => field("double", Value::Number(lenient_double(text).unwrap_or(f64::NAN))),
        b'(' => field("big_number", env.string(text)?),
        b'=' => {
            // A verbatim string is a format of three letters, a colon, and the text.
            let text = take_line(integer as usize);
            let table = env.table(0)?;
            table.raw_set("format", env.string(&text[..3])?)?;
            table.raw_set("string", env.string(&text[4..])?)?;
            field("verbatim_string", Value::Table(table))
        }
        b'%' | b'~' => {
            let is_map = *kind == b'%';
            let table = env.table(0)?;
            for _ in 0..integer {
                let key = take_value(env, encoded)?;
                table.raw_set(key, if is_map { take_value(env, encoded)? } else { Value::Boolean(true) })?;
            }
            field(if is_map { "map" } else { "set" }, Value::Table(table))
        }
        _ => take_array(env, integer as usize, encoded),
    }
}

/// The reply for the result of a script. `protocol` is the script's.
pub(super) fn to_reply(env: Env<'_>, value: &Value, protocol: Protocol) -> Result<Reply, Failure> {
    Replier { env, protocol, bytes: 0 }.value(value, 0)
}

/// Text for a reply that ends at the first line end.
pub(super) fn line(text: &[u8]) -> String {
    String::from_utf8_lossy(text).replace(['\r', '\n'], " ")
}

struct Replier<'a> {
    env: Env<'a>,
    protocol: Protocol,
    /// The length of all strings so far. One Lua string may be in the result many times.
    bytes: usize,
}

impl Replier<'_> {
    fn value(&mut self, value: &Value, depth: usize) -> Result<Reply, Failure> {
        self.env.meter.spend_value(0)?;
        Ok(match value {
            Value::Table(_) if depth == DEPTH_MAX => return Err(Halt::Recursion.into()),
            Value::Table(table) => return self.table(table, depth + 1),
            Value::String(_) => Reply::Bulk(self.bytes(value)?.unwrap_or_default()),
            Value::Boolean(is_true) if self.protocol == Protocol::Resp3 => Reply::Bool(*is_true),
            Value::Boolean(true) => Reply::Number(1),
            _ => match number(value) {
                Some(number) if number.abs() < i64::MAX as f64 => Reply::Number(number as i64),
                Some(_) => Reply::Number(i64::MIN),
                None => Reply::Null,
            },
        })
    }

    fn bytes(&mut self, value: &Value) -> Result<Option<Bytes>, Failure> {
        let Some(text) = bytes_of(value) else { return Ok(None) };
        self.bytes += text.len();
        if self.bytes > PROGRAM_REPLY_BYTES_MAX {
            return Err(Halt::Reply.into());
        }
        if self.bytes > self.env.meter.memory_bytes.get() {
            return Err(Halt::Memory.into());
        }
        self.env.meter.spend_value(text.len())?;
        Ok(Some(Bytes::copy_from_slice(&text)))
    }

    fn table(&mut self, table: &Table, depth: usize) -> Result<Reply, Failure> {
        self.env.meter.spend(40)?;
        if let Some(reply) = self.tagged(table)? {
            return Ok(reply);
        }

        let mut items = Vec::new();
        if let Value::Table(map) = table.raw_get("map")? {
            let mut pairs = Vec::new();
            for pair in map.pairs::<Value, Value>() {
                let (key, value) = pair?;
                pairs.push((self.value(&key, depth)?, self.value(&value, depth)?));
            }
            return Ok(Reply::Map(pairs));
        }

        if let Value::Table(set) = table.raw_get("set")? {
            for pair in set.pairs::<Value, Value>() {
                items.push(self.value(&pair?.0, depth)?);
            }
            return Ok(Reply::Set(items));
        }

        for item in table.sequence_values::<Value>() {
            items.push(self.value(&item?, depth)?);
        }
        Ok(Reply::Array(items))
    }

    /// The reply for a table that stands for a single value.
    fn tagged(&mut self, table: &Table) -> Result<Option<Reply>, Failure> {
        if let Some(text) = self.bytes(&table.raw_get("err")?)? {
            return Ok(Some(Reply::Error(Error::new(line(&text)))));
        }
        if let Some(text) = self.bytes(&table.raw_get("ok")?)? {
            return Ok(Some(Reply::Line(line(&text))));
        }
        if let Some(double) = number(&table.raw_get("double")?) {
            return Ok(Some(Reply::Double(double)));
        }
        if let Some(digits) = self.bytes(&table.raw_get("big_number")?)? {
            return Ok(Some(Reply::BigNumber(line(&digits).into())));
        }

        let Value::Table(verbatim) = table.raw_get("verbatim_string")? else {
            return Ok(None);
        };
        let parts = self.bytes(&verbatim.raw_get("format")?)?.zip(self.bytes(&verbatim.raw_get("string")?)?);
        let padded = |format: &[u8]| [0, 1, 2].map(|index| format.get(index).copied().unwrap_or(b' '));
        Ok(parts.map(|(format, text)| Reply::Verbatim(padded(&format), text)))
    }
}
