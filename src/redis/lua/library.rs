//! The functions that the Lua libraries take from Rust, and how they fail.
//!
//! Each returns `true` and its results, or `false` and a message, which `base.lua` raises. An error raised from Rust
//! would reach the script as userdata, where scripts expect a string.

use super::hash::sha1_hex;
use super::meter::{Halt, Meter};
use super::{json, msgpack};
use mlua::{Function, Lua, LuaString, MultiValue, Table, Value};
use std::rc::Rc;

/// Maximum number of results of one function, as in Lua 5.1.
pub(super) const RESULTS_MAX: usize = 8000;

/// The flags that a script or function can declare, in the order of FUNCTION LIST.
pub(super) const FLAGS: [&str; 5] = ["no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"];

/// The most memory that the Lua values for one byte of input take, as an empty table in MessagePack does.
const MEMORY_PER_INPUT_BYTE: usize = 128;

#[derive(Debug)]
pub(super) enum Failure {
    /// An error that the script may catch.
    Raise(String),
    Halt(Halt),
}

impl From<Halt> for Failure {
    fn from(halt: Halt) -> Failure {
        Failure::Halt(halt)
    }
}

impl From<mlua::Error> for Failure {
    fn from(error: mlua::Error) -> Failure {
        match error {
            mlua::Error::MemoryError(_) => Failure::Halt(Halt::Memory),
            mlua::Error::StackError => Failure::Halt(Halt::Recursion),
            other => Failure::Raise(other.to_string()),
        }
    }
}

impl From<Halt> for mlua::Error {
    fn from(_: Halt) -> mlua::Error {
        mlua::Error::runtime("the script was ended")
    }
}

/// The interpreter and the budget.
#[derive(Clone, Copy)]
pub(super) struct Env<'a> {
    pub(super) lua: &'a Lua,
    pub(super) meter: &'a Meter,
}

impl Env<'_> {
    pub(super) fn string(self, bytes: &[u8]) -> Result<Value, Failure> {
        self.meter.spend_value(bytes.len())?;
        Ok(Value::String(self.lua.create_string(bytes)?))
    }

    pub(super) fn table(self, array_len: usize) -> Result<Table, Failure> {
        self.meter.spend_value(0)?;
        Ok(self.lua.create_table_with_capacity(array_len, 0)?)
    }

    /// Builds values for a running script from `bytes` of input. If they are sure to fit, the memory limit is checked
    /// only afterwards: while the allocator has a limit, `mlua` wraps each allocation in a protected call, which costs several
    /// times as much.
    pub(super) fn build<T>(self, bytes: usize, build: impl FnOnce() -> Result<T, Failure>) -> Result<T, Failure> {
        let limit = self.lua.set_memory_limit(0)?;
        if bytes > limit.saturating_sub(self.lua.used_memory()) / MEMORY_PER_INPUT_BYTE {
            self.lua.set_memory_limit(limit)?;
        }
        let built = build();
        self.lua.set_memory_limit(limit)?;
        if self.lua.used_memory() > limit {
            return Err(Halt::Memory.into());
        }
        built
    }

    /// Charges for a value of this size that is about to be appended to `out`.
    pub(super) fn reserve(self, out: &[u8], bytes: usize) -> Result<(), Failure> {
        if out.len() + bytes > self.meter.memory_bytes.get() {
            return Err(Halt::Memory.into());
        }
        Ok(self.meter.spend_value(bytes)?)
    }
}

pub(super) fn number(value: &Value) -> Option<f64> {
    match value {
        Value::Integer(integer) => Some(*integer as f64),
        Value::Number(number) => Some(*number),
        _ => None,
    }
}

pub(super) fn bytes_of(value: &Value) -> Option<mlua::BorrowedBytes> {
    value.as_string().map(LuaString::as_bytes)
}

/// The argument at `index`, which the Lua side has checked.
pub(super) fn text(arguments: &[Value], index: usize) -> mlua::BorrowedBytes {
    bytes_of(&arguments[index]).expect("the caller passes a string")
}

/// The argument at `index`, which the Lua side has checked.
pub(super) fn count(arguments: &[Value], index: usize) -> usize {
    number(&arguments[index]).expect("the caller passes a number") as usize
}

/// The message of a failure that the script may catch. Any other ends the script.
pub(super) fn message(env: Env<'_>, failure: Failure) -> mlua::Result<Value> {
    match failure {
        Failure::Halt(halt) => Err(env.meter.stop(halt).into()),
        Failure::Raise(text) => match env.lua.create_string(text) {
            Ok(text) => Ok(Value::String(text)),
            Err(_) => Err(env.meter.stop(Halt::Memory).into()),
        },
    }
}

/// The results of a function for the Lua side.
fn results(env: Env<'_>, outcome: Result<Vec<Value>, Failure>) -> mlua::Result<(bool, MultiValue)> {
    match outcome {
        Ok(values) => Ok((true, MultiValue::from_vec(values))),
        Err(failure) => Ok((false, MultiValue::from_vec(vec![message(env, failure)?]))),
    }
}

type Native = fn(Env<'_>, &[Value]) -> Result<Vec<Value>, Failure>;

const NATIVES: [(&str, Native); 8] = [
    ("json_encode", json::encode),
    ("json_decode", json::decode),
    ("msgpack_pack", msgpack::pack),
    ("msgpack_unpack", msgpack::unpack),
    ("sha1hex", |env, arguments| {
        let text = text(arguments, 0);
        env.meter.spend(text.len() as u64 / 2)?;
        Ok(vec![env.string(sha1_hex(&text).as_bytes())?])
    }),
    ("find", find),
    ("clock", |env, _| Ok(vec![Value::Number(env.meter.elapsed().as_secs_f64())])),
    ("halt", |_, arguments| {
        Err(Failure::Halt(match &*text(arguments, 0) {
            b"memory" => Halt::Memory,
            b"recursion" => Halt::Recursion,
            _ => Halt::Steps,
        }))
    }),
];

/// A search for plain text in linear time: the text, what to find, and the offset at which to begin.
fn find(env: Env<'_>, arguments: &[Value]) -> Result<Vec<Value>, Failure> {
    let subject = text(arguments, 0);
    let wanted = text(arguments, 1);
    let from = count(arguments, 2);
    let found = memchr::memmem::find(&subject[from..], &wanted);
    env.meter.spend_value(found.unwrap_or(subject.len() - from) + wanted.len())?;
    let ends = found.map(|at| [from + at + 1, from + at + wanted.len()].map(|end| Value::Number(end as f64)));
    Ok(ends.map_or_else(|| vec![Value::Nil], Vec::from))
}

/// A table of all functions, by name.
pub(super) fn natives(lua: &Lua, meter: &Rc<Meter>) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    for (name, native) in NATIVES {
        let meter = meter.clone();
        let function: Function = lua.create_function(move |lua, arguments: MultiValue| {
            let env = Env { lua, meter: &meter };
            results(env, native(env, &arguments.into_vec()))
        })?;
        table.raw_set(name, function)?;
    }

    table.raw_set("flags", FLAGS)?;
    table.raw_set("null", Value::NULL)?;
    table.raw_set("redis_version", crate::info::REDIS_VERSION)?;
    Ok(table)
}
