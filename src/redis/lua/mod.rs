//! Lua scripts: EVAL and its variants. The dialect is Lua 5.1, and the interpreter is Luau. Invariants:
//! * `scripts-are-bounded`: Steps, memory and recursion have limits. A script that reaches one has no effect, and cannot
//!   catch that.
//! * `scripts-keep-no-state`: A script can change nothing in the interpreter that another one can read.
//!
//! * `lexer`, `syntax`: the dialect, and the checkpoints. `meter`: the budget. `vm`: the interpreter.
//! * `base.lua`, `libraries.lua`, `struct.lua`, `redis.lua`, `functions.lua`: the sandbox.
//!   `library`, `json`, `msgpack`: its Rust parts.
//! * `call`: compiles and runs code within a unit's limits. [`functions`]: FCALL and FUNCTION.
//! * `host`: commands that a script calls. `convert`: their replies, and the script's own.
//! * `cache`: what a node keeps between scripts. `hash`: their names.
//!
//! Not here: SCRIPT LOAD and the texts that a node keeps for its clients (the Redis front).
//!
//! `docs/reference/redis.md` has the rules that users see.

pub(crate) mod cache;
mod call;
mod convert;
pub mod functions;
mod hash;
mod host;
mod json;
mod lexer;
mod library;
pub(crate) mod meter;
mod msgpack;
mod syntax;
#[cfg(test)]
mod tests;
mod vm;

pub use call::{TURNED_OFF, compile_steps};
pub use hash::sha1_hex;
pub use synod_engine::program::Clocks;

use crate::context::{self, CommandContext};
use crate::error::{self, Error};
use crate::number;
use crate::reply::Reply;
use crate::spec::{Keys, NO_SCRIPT, Spec, WRITE, spec};
use bytes::Bytes;
use cache::{AtQuota, Flags, Script};
use syntax::Chunk;
use vm::{Input, Vm};

const HASH_BYTES: usize = 40;

#[rustfmt::skip]
pub(crate) static COMMANDS: &[Spec] = &[
    spec("eval script key-count [key...] [argument...]", -3, WRITE | NO_SCRIPT, Keys::Counted(2), |cx, args| eval(cx, args, false), "Runs a Lua script."),
    spec("eval_ro script key-count [key...] [argument...]", -3, NO_SCRIPT, Keys::Counted(2), |cx, args| eval(cx, args, true), "Runs a Lua script that only reads."),
    spec("evalsha sha1 key-count [key...] [argument...]", -3, WRITE | NO_SCRIPT, Keys::Counted(2), |cx, args| evalsha(cx, args, false), "Runs a Lua script by its hash."),
    spec("evalsha_ro sha1 key-count [key...] [argument...]", -3, NO_SCRIPT, Keys::Counted(2), |cx, args| evalsha(cx, args, true), "Runs a Lua script that only reads, by its hash."),
];

/// Checks that a script compiles.
pub fn check(text: &[u8]) -> Result<(), Error> {
    call::compile(Chunk::Script, shebang(text)?.1).map(drop)
}

/// Parses a first line such as `#!lua flags=no-writes`, and returns its flags and the rest of the script. Only
/// "no-writes" and "allow-oom" have an effect. Redis' other flags are accepted, but Synod has no stale replicas and no
/// cluster mode.
fn shebang(text: &[u8]) -> Result<(Flags, &[u8]), Error> {
    call::check_length(text)?;
    if !text.starts_with(b"#!") {
        return Ok((Flags::default(), text));
    }

    let end = text.iter().position(|byte| *byte == b'\n');
    let (line, body) = text.split_at(end.ok_or(error::fixed("ERR Invalid script shebang"))?);
    let line = String::from_utf8_lossy(line);
    let mut words = line.split_ascii_whitespace();
    if let Some(engine) = words.next().filter(|engine| *engine != "#!lua") {
        return Err(Error::new(format!("ERR Unexpected engine in script shebang: {engine}")));
    }

    // At the quota, a script with such a line may call no command that Redis denies at `maxmemory`, unless the line
    // says "allow-oom".
    let mut flags = Flags { at_quota: AtQuota::Denied, ..Flags::default() };
    for option in words {
        let unknown = || Error::new(format!("ERR Unknown lua shebang option: {option}"));
        for flag in option.strip_prefix("flags=").ok_or_else(unknown)?.split_terminator(',') {
            match flag {
                "no-writes" => flags.is_read_only = true,
                "allow-oom" => flags.at_quota = AtQuota::Allowed,
                _ if library::FLAGS.contains(&flag) => {}
                _ => return Err(Error::new(format!("ERR Unexpected flag in script shebang: {flag}"))),
            }
        }
    }
    Ok((flags, body))
}

fn eval(cx: &mut CommandContext<'_>, args: &[Bytes], is_read_only: bool) -> Result<Reply, Error> {
    let input = keys_and_arguments(args)?;
    cx.spend(args[0].len() as u64 / 2)?;
    run(cx, &sha1_hex(&args[0]), Some(&args[0]), input, is_read_only)
}

fn evalsha(cx: &mut CommandContext<'_>, args: &[Bytes], is_read_only: bool) -> Result<Reply, Error> {
    let mut hash = <[u8; HASH_BYTES]>::try_from(&args[0][..]).map_err(|_| error::NO_SCRIPT)?;
    hash.make_ascii_lowercase();
    run(cx, str::from_utf8(&hash).map_err(|_| error::NO_SCRIPT)?, None, keys_and_arguments(args)?, is_read_only)
}

fn keys_and_arguments(args: &[Bytes]) -> Result<Input<'_>, Error> {
    call::input(number::integer(&args[1])?, &args[2..])
}

/// The script with this hash: from the cache, from `text`, or from the texts that the program carries.
fn load(cx: &mut CommandContext<'_>, vm: &Vm, hash: &str, text: Option<&Bytes>) -> Result<Script, Error> {
    if let Some(script) = cx.caches.scripts.get(Chunk::Script, hash) {
        return Ok(script);
    }
    let carried = || cx.program().scripts.iter().find(|(name, _)| name == hash).map(|(_, text)| text);
    let Some(text) = text.or_else(carried) else {
        return Err(cx.halt(context::Halt::NeedsScript(Bytes::copy_from_slice(hash.as_bytes()))));
    };
    let (flags, body) = shebang(text).inspect_err(|_| cx.charge(compile_steps(text)))?;
    call::load(cx, vm, Chunk::Script, hash, body, flags)
}

fn run(
    cx: &mut CommandContext<'_>,
    hash: &str,
    text: Option<&Bytes>,
    input: Input<'_>,
    is_read_only: bool,
) -> Result<Reply, Error> {
    let vm = call::interpreter(cx)?;
    let mut script = load(cx, &vm, hash, text)?;
    script.flags.is_read_only |= is_read_only;
    call::run(cx, &vm, &script, input)?.into_reply(Chunk::Script, hash)
}
