//! What a node keeps between scripts: the interpreter, the loaded scripts, and the rate limit of their log lines.

use super::syntax::Chunk;
use super::vm::Vm;
use std::collections::BTreeMap;
use std::rc::Rc;
use synod_engine::program::Clocks;

/// Maximum bytes of bytecode that is kept, counting [`SCRIPT_OVERHEAD_BYTES`] for each script.
const CACHE_BYTES_MAX: usize = 8 << 20;
const SCRIPT_OVERHEAD_BYTES: usize = 1024;
/// All scripts of a node together may log this many lines in one period.
pub(super) const LOG_LINES_MAX: u32 = 100;
const LOG_PERIOD_MS: u64 = 60_000;

/// The interpreter, which is created for the first script, and the scripts that it has loaded.
#[derive(Debug, Default)]
pub(crate) struct Scripts {
    /// `None`: only counted steps end a script.
    pub(crate) clocks: Option<Clocks>,
    vm: Option<Rc<Vm>>,
    /// One map for each kind of [`Chunk`], so that EVALSHA cannot run a library.
    by_hash: [BTreeMap<String, Script>; 2],
    bytes: usize,
    pub(super) log: LogLimit,
}

#[derive(Clone, Debug)]
pub(super) struct Script {
    pub(super) function: mlua::Function,
    pub(super) flags: Flags,
}

/// What a script declares in its first line.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Flags {
    pub(super) is_read_only: bool,
    pub(super) at_quota: AtQuota,
}

/// Whether a script may call the commands that Redis denies at `maxmemory`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum AtQuota {
    /// It has no shebang: it may once it has called any command that writes.
    #[default]
    AllowedAfterWrite,
    Allowed,
    Denied,
}

/// Counts the lines that scripts log.
#[derive(Debug, Default)]
pub(super) struct LogLimit {
    /// The Unix time at which this period began.
    began_ms: u64,
    lines: u32,
}

impl Scripts {
    /// The interpreter, which starts with the first script.
    pub(super) fn vm(&mut self) -> Rc<Vm> {
        let new = || Rc::new(Vm::new(self.clocks).expect("the sandbox loads"));
        self.vm.get_or_insert_with(new).clone()
    }

    pub(super) fn get(&self, chunk: Chunk, hash: &str) -> Option<Script> {
        self.by_hash[chunk as usize].get(hash).cloned()
    }

    /// Caches a script. A full cache first drops all other scripts. Their callers send them again.
    pub(super) fn keep(&mut self, chunk: Chunk, hash: &str, script: &Script, bytecode_bytes: usize) {
        if self.bytes > CACHE_BYTES_MAX {
            self.clear();
        }
        self.bytes += bytecode_bytes + SCRIPT_OVERHEAD_BYTES;
        self.by_hash[chunk as usize].insert(hash.to_owned(), script.clone());
    }

    fn clear(&mut self) {
        self.by_hash = Default::default();
        self.bytes = 0;
    }
}

impl LogLimit {
    /// How many more lines may follow this one in its period. `None`: it is dropped.
    pub(super) fn take(&mut self, unix_ms: u64) -> Option<u32> {
        if unix_ms.abs_diff(self.began_ms) >= LOG_PERIOD_MS {
            self.began_ms = unix_ms;
            self.lines = 0;
        }
        self.lines = self.lines.saturating_add(1);
        LOG_LINES_MAX.checked_sub(self.lines)
    }
}
