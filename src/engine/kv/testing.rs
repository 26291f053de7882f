//! For tests: short forms of commands, and a state that is written and read without a cluster.

use super::command::{Answer, Applied, Command, Done, EntryContent, Expect, Op, Refusal, Versioned, Writer};
use super::query::PAGE_BYTES;
use super::state::State;
use super::{Overlay, Run, TIMELINE_VERSION, Terms};
use crate::program::View;
use bytes::Bytes;
use synod_paxos::ids::LogTime;
use synod_proto::wire::{Code, Outcome, RequestOp, Served};

/// What a node answers to a get or a query, stale or not. `None`: `op` is neither.
pub fn read(state: &State, op: &RequestOp, now: LogTime) -> Option<Outcome> {
    let answer = match op {
        RequestOp::Get { key } | RequestOp::GetStale { key, .. } => {
            let found = state.read(key);
            found.map(|found| found.map_or(Answer::NotFound, Answer::Found))
        }
        RequestOp::Query(query) | RequestOp::QueryStale { query, .. } => {
            state.query_page(query, now, PAGE_BYTES).into_answer()
        }
        _ => return None,
    };
    Some(match answer {
        Ok(answer) => Outcome::Done(Served::Done(state.done(answer))),
        Err(_) => Outcome::NotDone { code: Code::WrongType, retry_after_ms: 0, detail: String::new() },
    })
}

/// A state of version 2, written by one client.
#[derive(Clone)]
pub struct ClientLog {
    pub state: State,
    pub now: LogTime,
    /// Unix time of the next entry, in milliseconds.
    pub unix_ms: u64,
    number: u64,
}

impl Default for ClientLog {
    fn default() -> ClientLog {
        ClientLog::new()
    }
}

impl ClientLog {
    pub fn new() -> ClientLog {
        ClientLog { state: State::new(), now: LogTime(1_000), unix_ms: UNIX_MS, number: 0 }
    }

    /// Applies an entry with one write under a new number, and returns what came of it.
    pub fn write(&mut self, op: Op) -> Done {
        self.try_write(op).expect("the write is not refused")
    }

    /// The same for a write that may be refused.
    pub fn try_write(&mut self, op: Op) -> Result<Done, Refusal> {
        self.number += 1;
        let command = Command {
            writer: Writer::Client { id: 7, valid_until: LogTime(self.now.0 + 5_000) },
            number: self.number,
            low: self.number,
            op,
        };
        match self.entry(&[command]).remove(0) {
            Applied::Done(done) => Ok(done),
            Applied::Refused(refusal) => Err(refusal),
        }
    }

    /// Applies an entry at the present time.
    pub fn entry(&mut self, commands: &[Command]) -> Vec<Applied> {
        let mut applied = Vec::new();
        let slot = self.state.applied().next();
        let content = EntryContent::Commands { unix_ms: Some(self.unix_ms), commands: commands.to_vec() };
        self.state.apply_entry(slot, self.now, &content, &mut applied);
        applied
    }
}

/// A state of version 3 that programs change, one entry each. It dereferences to its [`ClientLog`].
#[derive(Clone)]
pub struct Programs(ClientLog);

impl Default for Programs {
    fn default() -> Programs {
        Programs::new()
    }
}

impl Programs {
    pub fn new() -> Programs {
        let mut log = ClientLog::new();
        log.state.raise_version(TIMELINE_VERSION);
        Programs(log)
    }

    /// Runs `unit` at the present time, and applies its effects unless it has met a bound. It may also end its unit and
    /// begin others, as an executor does.
    pub fn run<T>(&mut self, unit: impl FnOnce(&mut dyn View) -> T) -> T {
        let terms = Terms::after(&self.state, self.now, self.unix_ms);
        let mut run = Run::new(&self.state, Overlay::default(), terms);
        let result = unit(&mut run);
        run.end_unit().ok();
        let effects = run.finish().effects(self.state.applied(), Some(Bytes::new()));
        self.write(Op::Effects(effects));
        result
    }
}

impl std::ops::Deref for Programs {
    type Target = ClientLog;

    fn deref(&self) -> &ClientLog {
        &self.0
    }
}

impl std::ops::DerefMut for Programs {
    fn deref_mut(&mut self) -> &mut ClientLog {
        &mut self.0
    }
}

/// Unix time of the first entry of a [`ClientLog`], in milliseconds.
pub const UNIX_MS: u64 = 1_700_000_000_000;

pub fn put_of(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Op {
    Op::Put { key: key.into(), value: value.into(), if_absent: false, want_previous: false }
}

pub fn put(key: &'static str, value: &str) -> Op {
    Op::Put {
        key: Bytes::from_static(key.as_bytes()),
        value: Bytes::copy_from_slice(value.as_bytes()),
        if_absent: false,
        want_previous: false,
    }
}

pub fn put_if_absent(key: &'static str, value: &str) -> Op {
    let mut op = put(key, value);
    if let Op::Put { if_absent, .. } = &mut op {
        *if_absent = true;
    }
    op
}

pub fn del(key: &'static str) -> Op {
    Op::Del { key: Bytes::from_static(key.as_bytes()), want_previous: false }
}

pub fn cas(key: &'static str, old: &str, new: &str) -> Op {
    Op::Cas {
        key: Bytes::from_static(key.as_bytes()),
        expect: Expect::Value(Bytes::copy_from_slice(old.as_bytes())),
        value: Bytes::copy_from_slice(new.as_bytes()),
        want_previous: false,
    }
}

pub fn cas_version(key: &'static str, version: u64, new: &str) -> Op {
    Op::Cas {
        key: Bytes::from_static(key.as_bytes()),
        expect: Expect::Version(version),
        value: Bytes::copy_from_slice(new.as_bytes()),
        want_previous: false,
    }
}

pub fn with_previous(mut op: Op) -> Op {
    match &mut op {
        Op::Put { want_previous, .. } | Op::Del { want_previous, .. } | Op::Cas { want_previous, .. } => {
            *want_previous = true;
        }
        Op::Open | Op::Close | Op::Txn(_) | Op::Settle | Op::Program(_) | Op::Effects(_) | Op::Load(_) => {}
    }
    op
}

pub fn versioned(value: &str, created: u64, version: u64) -> Versioned {
    Versioned { value: Bytes::copy_from_slice(value.as_bytes()), created, version }
}
