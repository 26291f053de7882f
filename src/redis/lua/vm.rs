//! One Luau interpreter with its sandbox, in which all scripts of a node run.

use super::convert;
use super::library::{self, Env, Failure};
use super::meter::{Halt, Meter};
use super::syntax::{self, Chunk};
use crate::error::Error;
use crate::reply::{Protocol, Reply};
use bytes::Bytes;
use mlua::chunk::{ChunkMode, Compiler};
use mlua::{Function, Lua, LuaOptions, MultiValue, StdLib, Table, Value, VmState};
use std::cell::Cell;
use std::rc::Rc;
use std::sync::LazyLock;
use synod_engine::program::Clocks;

/// Steps for a call, a return or a loop iteration, with the instructions around it.
const INTERRUPT_STEPS: u64 = 5;
/// Steps for compiling one token.
const TOKEN_STEPS: u64 = 25;
/// A script that leaves more garbage than this is followed by a full collection.
const GARBAGE_BYTES_MAX: usize = 8 << 20;

/// A script near its memory limit allocates at least this much between two collections.
const COLLECTION_GAP_BYTES: usize = 1 << 20;
/// Bytes of live memory that a collection visits in one step.
const COLLECTED_BYTES_PER_STEP: usize = 64;

/// The globals and functions that Luau's compiler must not treat as built-ins. It would call them directly, even though
/// the sandbox has replaced or removed them.
const HIDDEN_GLOBALS: [&str; 8] = ["bit32", "buffer", "integer", "rawlen", "tostring", "typeof", "unpack", "vector"];
const HIDDEN_FUNCTIONS: [&str; 9] = [
    "math.clamp",
    "math.isfinite",
    "math.isinf",
    "math.isnan",
    "math.lerp",
    "math.log",
    "math.round",
    "math.sign",
    "table.unpack",
];

/// The parts of the sandbox, in the order in which they run. Each gets the Rust functions and a table to share.
static SANDBOX: LazyLock<[Vec<u8>; 5]> = LazyLock::new(|| {
    let sources = [
        include_str!("base.lua"),
        include_str!("libraries.lua"),
        include_str!("struct.lua"),
        include_str!("redis.lua"),
        include_str!("functions.lua"),
    ];
    sources.map(|source| Compiler::new().compile(source).expect("the sandbox compiles"))
});

/// The bytecode of a script, and the steps that it cost. The error is a syntax error.
pub(super) fn compile(chunk: Chunk, script: &[u8]) -> Result<(Vec<u8>, u64), String> {
    let rewritten = syntax::rewrite(chunk, script)?;
    let compiler = Compiler::new().set_mutable_globals(HIDDEN_GLOBALS).set_disabled_builtins(HIDDEN_FUNCTIONS);
    match compiler.compile(&rewritten.source) {
        Ok(bytecode) => Ok((bytecode, rewritten.tokens * TOKEN_STEPS + script.len() as u64)),
        Err(mlua::Error::SyntaxError { message, .. }) => Err(format!("user_script:{message}")),
        Err(error) => Err(error.to_string()),
    }
}

/// Collects all garbage each time that a script has used half of the memory that it had left. Returns the steps for that.
///
/// Luau does not collect when an allocation fails, and its incremental collector does a fixed amount of work for each
/// allocation. Among many loaded scripts, it falls behind one that allocates large strings.
fn collect_if_due(lua: &Lua, pacing: &Cell<Option<(usize, usize)>>) -> u64 {
    let Some((_, limit)) = pacing.get().filter(|(due, _)| lua.used_memory() > *due) else { return 0 };
    // Without memory even for this, the script's next allocation fails too.
    _ = lua.gc_collect();
    let live = lua.used_memory();
    pacing.set(Some((live + (limit.saturating_sub(live) / 2).max(COLLECTION_GAP_BYTES), limit)));
    (live / COLLECTED_BYTES_PER_STEP) as u64
}

/// What a script asks of the node: a number that selects the request, and its arguments. The answer says whether it is
/// an error reply.
pub(super) type Host<'a> = dyn FnMut(Env<'_>, &[Value]) -> Result<(Value, bool), Failure> + 'a;

/// What a script is called with.
#[derive(Clone, Copy, Default)]
pub(super) struct Input<'a> {
    /// The function of a library that is called. `None`: the library describes its functions.
    pub(super) function: Option<&'a str>,
    pub(super) keys: &'a [Bytes],
    pub(super) arguments: &'a [Bytes],
}

/// How a script ended, other than at a bound.
pub(super) enum Ended {
    Returned(Reply),
    /// The error reply, and the line of the script if it is known.
    Raised(String, Option<u32>),
}

impl Ended {
    /// `name`: the hash of a script, or the name of a function.
    pub(super) fn into_reply(self, chunk: Chunk, name: &str) -> Result<Reply, Error> {
        match self {
            Ended::Returned(reply) => Ok(reply),
            Ended::Raised(text, None) => Err(Error::new(text)),
            Ended::Raised(text, Some(line)) => {
                Err(Error::new(format!("{text} script: {name}, on @{}:{line}.", chunk.name())))
            }
        }
    }
}

#[derive(Debug)]
pub(super) struct Vm {
    lua: Lua,
    pub(super) meter: Rc<Meter>,
    /// The read-only globals of each kind of [`Chunk`].
    globals: [Table; 2],
    /// Makes a script of a library's top level.
    library: Function,
    /// The functions that a rewritten script calls.
    helpers: (Function, Function, Function),
    /// The used memory above which the running script is interrupted for a collection, and its limit.
    pacing: Rc<Cell<Option<(usize, usize)>>>,
    run: Function,
}

impl Vm {
    pub(super) fn new(clocks: Option<Clocks>) -> mlua::Result<Vm> {
        let libraries = StdLib::STRING | StdLib::TABLE | StdLib::MATH | StdLib::BIT | StdLib::DEBUG;
        let lua = Lua::new_with(libraries, LuaOptions::new().catch_rust_panics(true))?;
        let meter = Rc::new(Meter::new(clocks));
        let natives = library::natives(&lua, &meter)?;
        let shared = lua.create_table()?;

        // Luau runs functions such as `type` and `select` without a call only if their environment is marked as safe. Marking
        // the real globals would also resolve the names in scripts there, outside the sandbox.
        let builtins = lua.create_table_from(lua.globals().pairs::<Value, Value>().flatten())?;
        builtins.set_safeenv(true);
        for bytecode in &*SANDBOX {
            let chunk = lua.load(&bytecode[..]).set_name("=library").set_mode(ChunkMode::Binary);
            chunk.set_environment(builtins.clone()).call::<()>((&natives, &shared))?;
        }

        let globals: [Table; 2] = [shared.get("globals")?, shared.get("library_globals")?];
        for globals in &globals {
            globals.set_safeenv(true);
        }

        // Luau calls this hook at calls and loop iterations. It charges the script, and is where a script at its limit
        // is stopped.
        let pacing = Rc::new(Cell::new(None));
        let interrupted = meter.clone();
        let paced = Rc::clone(&pacing);
        lua.set_interrupt(move |lua| {
            let steps = INTERRUPT_STEPS + collect_if_due(lua, &paced);
            interrupted.spend(steps)?;
            Ok(VmState::Continue)
        });

        let helpers = (shared.get("checkpoint")?, shared.get("digits")?, shared.get("arg")?);
        let library = shared.get("library")?;
        Ok(Vm { helpers, library, pacing, run: shared.get("run")?, lua, meter, globals })
    }

    /// The function of a compiled script.
    pub(super) fn load(&self, chunk: Chunk, bytecode: &[u8]) -> Result<Function, Failure> {
        let loaded = self.lua.load(bytecode).set_name(format!("={}", chunk.name())).set_mode(ChunkMode::Binary);
        let function: Function =
            loaded.set_environment(self.globals[chunk as usize].clone()).call(self.helpers.clone())?;
        Ok(if chunk == Chunk::Library { self.library.call(function)? } else { function })
    }

    /// Runs a script that may allocate `memory_bytes`. The meter must have been started.
    pub(super) fn run(
        &self,
        script: &Function,
        Input { function, keys, arguments }: Input<'_>,
        seed: u32,
        memory_bytes: usize,
        is_short_attempt: bool,
        host: &mut Host<'_>,
    ) -> Result<Ended, Failure> {
        let env = Env { lua: &self.lua, meter: &self.meter };
        let used = self.lua.used_memory();
        self.meter.memory_bytes.set(memory_bytes);
        // A short attempt has no time for a collection. If it runs out of memory, a longer one follows.
        let limit = used.saturating_add(memory_bytes);
        self.pacing.set((!is_short_attempt).then_some((used + memory_bytes / 2, limit)));
        let mut call = || {
            let keys = convert::strings(env, keys)?;
            let arguments = convert::strings(env, arguments)?;
            let function = function.map(|name| self.lua.create_string(name)).transpose()?;
            let (is_ok, value, detail): (bool, Value, Option<u32>) = self.lua.scope(|scope| {
                let host =
                    scope.create_function_mut(|_, request: MultiValue| match host(env, &request.into_vec()) {
                        Ok((answer, is_error)) => Ok((true, answer, is_error)),
                        Err(failure) => Ok((false, library::message(env, failure)?, false)),
                    })?;
                // The keys and arguments count towards the limit, but were created without one. That is safe, because
                // the length of a request bounds them.
                self.lua.set_memory_limit(limit)?;
                self.run.call((script, keys, arguments, seed, host, function))
            })?;
            if !is_ok {
                let text = library::bytes_of(&value).ok_or(Halt::Memory)?;
                env.meter.spend_value(text.len())?;
                return Ok(Ended::Raised(convert::line(&text), detail));
            }
            let protocol = if detail == Some(3) { Protocol::Resp3 } else { Protocol::Resp2 };
            convert::to_reply(env, &value, protocol).map(Ended::Returned)
        };
        let ended = call();
        self.pacing.set(None);
        self.lua.set_memory_limit(0)?;
        if self.lua.used_memory() > used + GARBAGE_BYTES_MAX {
            self.collect_garbage();
        }
        ended
    }

    pub(super) fn collect_garbage(&self) {
        // This fails only without memory, and there is no limit between scripts.
        _ = self.lua.gc_collect();
    }
}
