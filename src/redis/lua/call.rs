//! Compiles and runs a script or a library within the limits of a unit.

use super::cache::{Flags, Script};
use super::convert;
use super::host::Host;
use super::library::Failure;
use super::meter::Halt;
use super::syntax::Chunk;
use super::vm::{self, Ended, Input, Vm};
use crate::context::{self, CommandContext};
use crate::error::{self, Error};
use bytes::Bytes;
use std::rc::Rc;
use synod_engine::program::BYTES_PER_STEP;

/// Maximum bytes of a script.
const SCRIPT_BYTES_MAX: usize = 1 << 20;
/// Steps for starting a script.
const START_STEPS: u64 = 200;
/// The interpreter allocates in pages, so even the shortest attempt gets this much memory.
const SHORT_MEMORY_BYTES_MIN: usize = 128 << 10;

/// The error of a node that runs no scripts.
pub const TURNED_OFF: Error = error::fixed("ERR scripts are turned off (--redis-scripts off)");

/// About how many steps it takes to compile a script. The true cost is known only afterwards.
pub fn compile_steps(text: &[u8]) -> u64 {
    1_000 + 8 * text.len() as u64
}

pub(super) fn check_length(text: &[u8]) -> Result<(), Error> {
    if text.len() > SCRIPT_BYTES_MAX {
        return Err(Error::new(format!("ERR the script exceeds the limit of {SCRIPT_BYTES_MAX} bytes")));
    }
    Ok(())
}

/// The bytecode, and the steps that it cost.
pub(super) fn compile(chunk: Chunk, body: &[u8]) -> Result<(Vec<u8>, u64), Error> {
    vm::compile(chunk, body).map_err(|why| {
        let what = if chunk == Chunk::Script { "script (new function)" } else { "function" };
        let why = why.replacen(Chunk::Script.name(), chunk.name(), 1);
        Error::new(format!("ERR Error compiling {what}: {}", convert::line(why.as_bytes())))
    })
}

/// Splits the words after the number of keys.
pub(super) fn input(key_count: i64, words: &[Bytes]) -> Result<Input<'_>, Error> {
    let key_count = usize::try_from(key_count).map_err(|_| Error::new("ERR Number of keys can't be negative"))?;
    let split = words.split_at_checked(key_count);
    let (keys, arguments) = split.ok_or(error::fixed("ERR Number of keys can't be greater than number of args"))?;
    Ok(Input { function: None, keys, arguments })
}

/// The interpreter, unless this node runs no scripts.
pub(super) fn interpreter(cx: &mut CommandContext<'_>) -> Result<Rc<Vm>, Error> {
    cx.start_timing();
    if cx.options.refuses_scripts {
        return Err(TURNED_OFF);
    }
    Ok(cx.caches.scripts.vm())
}

/// Compiles the code after a shebang, and caches it under its hash.
pub(super) fn load(
    cx: &mut CommandContext<'_>,
    vm: &Vm,
    chunk: Chunk,
    hash: &str,
    body: &[u8],
    flags: Flags,
) -> Result<Script, Error> {
    let estimate = compile_steps(body);
    cx.expect(estimate)?;
    vm.meter.start(u64::MAX, None);
    let (bytecode, steps) = compile(chunk, body).inspect_err(|_| cx.charge(estimate.max(vm.meter.total())))?;
    let function = vm.load(chunk, &bytecode).map_err(|failure| halt(cx, failure))?;
    let script = Script { function, flags };
    cx.caches.scripts.keep(chunk, hash, &script, bytecode.len());
    cx.charge(steps.max(vm.meter.total()));
    Ok(script)
}

/// Runs a script. The script's own errors are part of `Ended`. An `Err` means that it has reached a limit, which has
/// ended the unit.
pub(super) fn run(cx: &mut CommandContext<'_>, vm: &Vm, script: &Script, input: Input<'_>) -> Result<Ended, Error> {
    cx.spend(START_STEPS)?;
    // A script may set a TTL under a condition of its own, so its keys may be locks, which the store must know.
    cx.mark_conditional();

    // The script's commands may change the database and the protocol, but only until the script ends.
    let db = cx.db;
    let protocol = cx.protocol;
    let seed = cx.random() as u32;

    vm.meter.start(cx.steps_left(), cx.timer());
    let memory_bytes = memory_for(cx);
    let is_short_attempt = cx.is_short_attempt();
    let mut host = Host { cx, is_read_only: script.flags.is_read_only, at_quota: script.flags.at_quota, charged: 0 };
    let mut words = convert::Words::default();
    let ended = vm.run(&script.function, input, seed, memory_bytes, is_short_attempt, &mut |env, request| {
        host.serve(env, request, &mut words)
    });

    let steps = vm.meter.total().saturating_sub(host.charged);
    cx.charge(steps);
    cx.db = db;
    cx.protocol = protocol;

    let ended = vm.meter.halt().map_or(ended, |why| Err(why.into()));
    if memory_bytes < cx.heap_bytes() && matches!(ended, Err(Failure::Halt(Halt::Memory))) {
        // A short attempt gets less memory than the real limit, and that has run out. Announcing unlimited work ends
        // this attempt, so that a longer one follows with all the memory.
        cx.expect(u64::MAX)?;
    }
    ended.map_err(|failure| halt(cx, failure))
}

/// The bytes that a script may allocate. One instruction can fill them all, as `string.rep` does, before the meter can stop
/// it. So a short attempt gets only what it has the time to fill.
fn memory_for(cx: &CommandContext<'_>) -> usize {
    if cx.is_short_attempt() {
        (SHORT_MEMORY_BYTES_MIN + cx.steps_left() as usize * BYTES_PER_STEP).min(cx.heap_bytes())
    } else {
        cx.heap_bytes()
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
