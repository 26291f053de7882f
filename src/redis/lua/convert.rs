//! Conversions between replies and Lua values, by the rules of Redis.

use super::library::{Env, Failure, bytes_of, number};
use super::meter::Halt;
use crate::error::Error;
use crate::number::format_double;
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
    /// Replaces the words. Returns false if a value is neither a string nor a number.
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
pub(super) fn to_lua(env: Env<'_>, reply: &Reply, protocol: Protocol) -> Result<Value, Failure> {
    let field = |name: &str, value: Value| {
        let table = env.table(0)?;
        table.raw_set(name, value)?;
        Ok(Value::Table(table))
    };
    let verbatim = |format: &[u8], text: &[u8]| {
        let table = env.table(0)?;
        table.raw_set("format", env.string(format)?)?;
        table.raw_set("string", env.string(text)?)?;
        field("verbatim_string", Value::Table(table))
    };
    let array = |len: usize, items: &mut dyn Iterator<Item = &Reply>| {
        let table = env.table(len)?;
        for (index, item) in items.enumerate() {
            table.raw_seti(index + 1, to_lua(env, item, protocol)?)?;
        }
        Ok(Value::Table(table))
    };
    match (reply, protocol == Protocol::Resp3) {
        (Reply::Number(integer), _) => Ok(Value::Number(*integer as f64)),
        (Reply::Bulk(bytes), _) | (Reply::BigNumber(bytes) | Reply::Verbatim(_, bytes), false) => env.string(bytes),
        (Reply::Status(text), _) => field("ok", env.string(text.as_bytes())?),
        (Reply::Line(text), _) => field("ok", env.string(text.as_bytes())?),
        (Reply::Error(error), _) => field("err", env.string(error.0.as_bytes())?),
        (Reply::Array(items) | Reply::Push(items), _) | (Reply::Set(items), false) => {
            array(items.len(), &mut items.iter())
        }
        (Reply::Written { .. }, _) => unreachable!("only the Redis front encodes parts of a reply in advance"),
        (Reply::Null | Reply::NullArray, false) => Ok(Value::Boolean(false)),
        (Reply::Double(double), false) => env.string(format_double(*double).as_bytes()),
        (Reply::Bool(is_true), false) => Ok(Value::Integer((*is_true).into())),
        (Reply::Text(text), false) => env.string(text.as_bytes()),
        (Reply::Map(pairs), false) => array(2 * pairs.len(), &mut pairs.iter().flat_map(|(key, value)| [key, value])),
        (Reply::Null | Reply::NullArray, true) => Ok(Value::Nil),
        (Reply::Double(double), true) => field("double", Value::Number(*double)),
        (Reply::Bool(is_true), true) => Ok(Value::Boolean(*is_true)),
        (Reply::BigNumber(digits), true) => field("big_number", env.string(digits)?),
        (Reply::Text(text), true) => verbatim(b"txt", text.as_bytes()),
        (Reply::Verbatim(format, text), true) => verbatim(format, text),
        (Reply::Map(pairs), true) => {
            let table = env.table(0)?;
            for (key, value) in pairs {
                table.raw_set(to_lua(env, key, protocol)?, to_lua(env, value, protocol)?)?;
            }
            field("map", Value::Table(table))
        }
        (Reply::Set(members), true) => {
            let table = env.table(0)?;
            for member in members {
                table.raw_set(to_lua(env, member, protocol)?, true)?;
            }
            field("set", Value::Table(table))
        }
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
