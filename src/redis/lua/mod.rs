//! Lua scripts: EVAL and its variants. The dialect is Lua 5.1, and the interpreter is Luau. Invariants:
//! * `scripts-are-bounded`: Steps, memory and recursion have limits. A script that reaches one has no effect, and cannot
//!   catch that.
//! * `scripts-keep-no-state`: A script can change nothing in the interpreter that another one can read.
//!
//! * `lexer`, `syntax`: the dialect, and the checkpoints. `meter`: the budget. `vm`: the interpreter.
//! * `base.lua`, `libraries.lua`, `struct.lua`, `redis.lua`: the sandbox. `library`, `json`, `msgpack`: its Rust parts.
//! * `host`: commands that a script calls. `convert`: their replies, and the script's own.
//! * `cache`: what a node keeps between scripts. `hash`: their names.
//!
//! Not here: SCRIPT LOAD and the texts that a node keeps for its clients (the Redis front).
//!
//! `docs/reference/redis.md` has the rules that users see.

pub(crate) mod cache;
mod convert;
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

pub use hash::sha1_hex;
pub use synod_engine::program::Clocks;

use crate::context::{self, CommandContext};
use crate::error::{self, Error};
use crate::number;
use crate::reply::Reply;
use crate::spec::{Keys, NO_SCRIPT, Spec, WRITE, spec};
use bytes::Bytes;
use cache::{AtQuota, Flags, Script};
use host::Host;
use library::Failure;
use meter::Halt;
use synod_engine::program::BYTES_PER_STEP;
use synod_proto::versions::Capability;
use vm::{Ended, Vm};

/// Maximum bytes of a script.
const SCRIPT_BYTES_MAX: usize = 1 << 20;
/// Steps for starting a script.
const START_STEPS: u64 = 200;
/// The interpreter allocates in pages, so even the shortest attempt gets this much memory.
const SHORT_MEMORY_BYTES_MIN: usize = 128 << 10;
const HASH_BYTES: usize = 40;

/// The error of a node that runs no scripts.
pub const TURNED_OFF: Error = error::fixed("ERR scripts are turned off (--redis-scripts off)");

#[rustfmt::skip]
pub(crate) static COMMANDS: &[Spec] = &[
    spec("eval", -3, WRITE | NO_SCRIPT, Keys::Counted(2), |cx, args| eval(cx, args, false), "Runs a Lua script."),
    spec("eval_ro", -3, NO_SCRIPT, Keys::Counted(2), |cx, args| eval(cx, args, true), "Runs a Lua script that only reads."),
    spec("evalsha", -3, WRITE | NO_SCRIPT, Keys::Counted(2), |cx, args| evalsha(cx, args, false), "Runs a Lua script by its hash."),
    spec("evalsha_ro", -3, NO_SCRIPT, Keys::Counted(2), |cx, args| evalsha(cx, args, true), "Runs a Lua script that only reads, by its hash."),
];

/// Checks that a script compiles.
pub fn check(text: &[u8]) -> Result<(), Error> {
    compile(text).map(drop)
}

/// About how many steps it takes to compile a script. The true cost is known only afterwards.
pub fn compile_steps(text: &[u8]) -> u64 {
    1_000 + 8 * text.len() as u64
}

struct Compiled {
    bytecode: Vec<u8>,
    steps: u64,
    flags: Flags,
}

fn compile(text: &[u8]) -> Result<Compiled, Error> {
    if text.len() > SCRIPT_BYTES_MAX {
        return Err(Error::new(format!("ERR the script exceeds the limit of {SCRIPT_BYTES_MAX} bytes")));
    }
    let (flags, body) = shebang(text)?;
    let failed = |why: String| {
        Error::new(format!("ERR Error compiling script (new function): {}", convert::line(why.as_bytes())))
    };
    let (bytecode, steps) = vm::compile(body).map_err(failed)?;
    Ok(Compiled { bytecode, steps, flags })
}

/// The flags in a first line such as `#!lua flags=no-writes`, and the rest of the script. The other flags change nothing,
/// because Synod has no stale replicas and no cluster mode.
fn shebang(text: &[u8]) -> Result<(Flags, &[u8]), Error> {
    if !text.starts_with(b"#!") {
        return Ok((Flags::default(), text));
    }
    let end = text.iter().position(|byte| *byte == b'\n');
    let (line, body) = text.split_at(end.ok_or(error::fixed("ERR Invalid script shebang"))?);
    let line = String::from_utf8_lossy(line);
    let (mut words, mut flags) = (line.split_ascii_whitespace(), Flags::default());
    flags.at_quota = AtQuota::Denied;
    if let Some(engine) = words.next().filter(|engine| *engine != "#!lua") {
        return Err(Error::new(format!("ERR Unexpected engine in script shebang: {engine}")));
    }
    for option in words {
        let unknown = || Error::new(format!("ERR Unknown lua shebang option: {option}"));
        for flag in option.strip_prefix("flags=").ok_or_else(unknown)?.split_terminator(',') {
            match flag {
                "no-writes" => flags.is_read_only = true,
                "allow-oom" => flags.at_quota = AtQuota::Allowed,
                "allow-stale" | "no-cluster" | "allow-cross-slot-keys" => {}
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

fn keys_and_arguments(args: &[Bytes]) -> Result<(&[Bytes], &[Bytes]), Error> {
    let keys = usize::try_from(number::integer(&args[1])?);
    let keys = keys.map_err(|_| Error::new("ERR Number of keys can't be negative"))?;
    let split = args[2..].split_at_checked(keys);
    split.ok_or(error::fixed("ERR Number of keys can't be greater than number of args"))
}

/// The script with this hash: from the cache, from `text`, or from the texts that the program carries.
fn load(cx: &mut CommandContext<'_>, vm: &Vm, hash: &str, text: Option<&Bytes>) -> Result<Script, Error> {
    if let Some(script) = cx.caches.scripts.by_hash.get(hash) {
        return Ok(script.clone());
    }
    let carried = || cx.program().scripts.iter().find(|(name, _)| name == hash).map(|(_, text)| text);
    let Some(text) = text.or_else(carried) else {
        return Err(cx.halt(context::Halt::NeedsScript(Bytes::copy_from_slice(hash.as_bytes()))));
    };
    let estimate = compile_steps(text);
    cx.expect(estimate)?;
    vm.meter.start(u64::MAX, None);
    let compiled = compile(text).inspect_err(|_| cx.charge(estimate.max(vm.meter.total())))?;
    let function = vm.load(&compiled.bytecode).map_err(|failure| halt(cx, failure))?;
    let script = Script { function, flags: compiled.flags };
    cx.caches.scripts.keep(hash, &script, compiled.bytecode.len());
    cx.charge(compiled.steps.max(vm.meter.total()));
    Ok(script)
}

fn run(
    cx: &mut CommandContext<'_>,
    hash: &str,
    text: Option<&Bytes>,
    input: (&[Bytes], &[Bytes]),
    is_read_only: bool,
) -> Result<Reply, Error> {
    cx.start_timing();
    if cx.options.refuses_scripts {
        return Err(TURNED_OFF);
    }
    let has_redis_8 = cx.has(Capability::Redis8);
    let vm = cx.caches.scripts.vm(has_redis_8);
    let script = load(cx, &vm, hash, text)?;
    cx.spend(START_STEPS)?;
    cx.mark_conditional();
    let (db, protocol, seed) = (cx.db, cx.protocol, cx.random() as u32);
    vm.meter.start(cx.steps_left(), cx.timer());
    let memory @ (memory_bytes, _) = (memory_for(cx), cx.is_short_attempt());
    let mut host = Host {
        cx,
        is_read_only: is_read_only || script.flags.is_read_only,
        at_quota: script.flags.at_quota,
        charged: 0,
    };
    let mut words = convert::Words::default();
    let ended = vm.run(&script.function, input, seed, memory, &mut |env, request| host.serve(env, request, &mut words));
    let steps = vm.meter.total().saturating_sub(host.charged);
    cx.charge(steps);
    (cx.db, cx.protocol) = (db, protocol);
    let ended = vm.meter.halt().map_or(ended, |why| Err(why.into()));
    if memory_bytes < cx.heap_bytes() && matches!(ended, Err(Failure::Halt(Halt::Memory))) {
        cx.expect(u64::MAX)?;
    }
    let ended = ended.map_err(|failure| halt(cx, failure))?;
    match ended {
        Ended::Returned(reply) => Ok(reply),
        Ended::Raised(text, None) => Err(Error::new(text)),
        Ended::Raised(text, Some(line)) => Err(Error::new(format!("{text} script: {hash}, on @user_script:{line}."))),
    }
}

/// The bytes that a script may allocate. One instruction can fill them all, as `string.rep` does, before the meter can stop
/// it. So a short attempt gets only what it has the time to fill.
fn memory_for(cx: &CommandContext<'_>) -> usize {
    match cx.is_short_attempt() {
        true => (SHORT_MEMORY_BYTES_MIN + cx.steps_left() as usize * BYTES_PER_STEP).min(cx.heap_bytes()),
        false => cx.heap_bytes(),
    }
}

/// Ends the unit without effect, with an error that names the limit.
fn halt(cx: &mut CommandContext<'_>, failure: Failure) -> Error {
    let why = match failure {
        // Overspend the budget to get the unit's own error, which names its budget or whatever else has ended it.
        Failure::Halt(Halt::Steps | Halt::Unit) => match cx.spend(cx.steps_left().saturating_add(1)) {
            Err(error) => return error,
            Ok(()) => "the script exceeds the limit of one operation".into(),
        },
        Failure::Halt(Halt::Memory) => return cx.halt_at_heap_limit(),
        Failure::Halt(Halt::Reply) => return cx.halt(context::Halt::Failed(error::REPLY_TOO_LONG)),
        Failure::Halt(Halt::Recursion) => "the script exceeds the limit of nested calls or tables".into(),
        Failure::Raise(why) => format!("the interpreter failed: {}", convert::line(why.as_bytes())),
    };
    cx.halt(context::Halt::Failed(Error::new(format!("ERR nothing was done: {why}"))))
}
