//! For tests: short forms of commands, and a state that is written and read without a cluster.

pub use super::inspection::{LargeString, large_string, wrong_index};

use super::command::EntryContent;
use super::query::PAGE_BYTES;
use super::state::State;
use super::{Overlay, Run, TIMELINE_VERSION, Terms};
use crate::kv::programs::interface::{Executor, View};
use bytes::Bytes;
use synod_paxos::LogTime;
use synod_proto::kv::command::{Answer, Applied, Command, Done, Expect, Op, Refusal, Versioned, Writer};
use synod_proto::wire::body::{self, Batch};
use synod_proto::wire::{Code, Outcome, Request, RequestOp, Served};

/// What a node answers to a get or a query, stale or not. `None`: `op` is neither.
fn read(state: &State, op: &RequestOp, now: LogTime) -> Option<Outcome> {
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
    Some(answer.map_or(not_done(Code::WrongType, ""), |answer| Outcome::Done(Served::Done(state.done(answer)))))
}

pub fn not_done(code: Code, detail: &str) -> Outcome {
    Outcome::NotDone { code, retry_after_ms: 0, detail: detail.into(), cause: None }
}

/// A state of version 2, written by one client.
#[derive(Clone)]
pub struct ClientLog {
    pub state: State,
    pub now: LogTime,
    /// Unix time of the next entry, in milliseconds.
    pub unix_ms: u64,
    /// Whether [`ClientLog::answer`] encodes each write into an entry, and decodes it again.
    pub encodes: bool,
    number: u64,
}

impl Default for ClientLog {
    fn default() -> ClientLog {
        ClientLog::new()
    }
}

impl ClientLog {
    pub fn new() -> ClientLog {
        ClientLog { state: State::new(), now: LogTime(1_000), unix_ms: UNIX_MS, encodes: false, number: 0 }
    }

    /// Applies an entry with one write under a new number, and returns what came of it.
    pub fn write(&mut self, op: Op) -> Done {
        self.try_write(op).expect("the write is not refused")
    }

    /// The same for a write that may be refused.
    pub(crate) fn try_write(&mut self, op: Op) -> Result<Done, Refusal> {
        let command = command(&self.numbered(RequestOp::Write(op))).expect("it is a write");
        match self.entry(&[command]).remove(0) {
            Applied::Done(done) => Ok(done),
            Applied::Refused(refusal) => Err(refusal),
        }
    }

    /// Applies an entry at the current time.
    pub fn entry(&mut self, commands: &[Command]) -> Vec<Applied> {
        self.apply(&EntryContent::Commands { unix_ms: Some(self.unix_ms), commands: commands.to_vec() })
    }

    /// Applies the change to this version of the protocol.
    pub fn upgrade(&mut self, version: u16) {
        self.apply::<Bytes>(&EntryContent::Version(version, None));
    }

    /// Keeps no old values, and as few recent changes as the smallest node.
    pub fn keep_little_history(&mut self) {
        self.state.set_history_budget(0);
        self.state.set_ended_budget(0);
        self.state.fit_memory(Some(0));
    }

    /// The state as a program sees it.
    pub fn view(&self) -> Run<'_> {
        Run::new(&self.state, Overlay::default(), Terms::after(&self.state, self.now, self.unix_ms))
    }

    /// The request of this client for an operation.
    pub fn numbered(&mut self, op: RequestOp) -> Request {
        let RequestOp::Write(op) = op else { return Request::without_session(op) };
        self.number += 1;
        Request::write(Writer::Client { id: 7, valid_until: LogTime(self.now.0 + 5_000) }, self.number, op)
    }

    /// What a node answers, without agreement. A write is applied.
    pub fn answer(&mut self, request: &Request) -> Outcome {
        let Some(command) = command(request) else {
            return read(&self.state, &request.op, self.now).unwrap_or(not_done(Code::NotSupported, ""));
        };
        let is_new = self.state.version() > 1;
        if !is_new && matches!(command.writer, Writer::Client { .. }) {
            return not_done(Code::NotSupported, "");
        }
        let unix_ms = is_new.then_some(self.unix_ms);
        let applied = if self.encodes {
            let mut batch = Batch::new(self.now, unix_ms, 0);
            batch.try_push(&command).expect("a checked request fits an entry");
            let entry = batch.seal();
            self.apply::<&[u8]>(&body::content(&entry).expect("every node decodes the entry"))
        } else {
            self.apply(&EntryContent::Commands { unix_ms, commands: vec![command] })
        };
        let code = match applied.into_iter().next().expect("the entry has one command") {
            Applied::Done(done) => return Outcome::Done(Served::Done(done)),
            Applied::Refused(Refusal::Busy) => Code::Busy,
            Applied::Refused(Refusal::SessionExpired) => Code::SessionExpired,
            Applied::Refused(Refusal::NumberForgotten) => Code::NumberForgotten,
            Applied::Refused(Refusal::NumberReused) => Code::NumberReused,
            Applied::Refused(Refusal::TooLate) => Code::TooLate,
            Applied::Refused(Refusal::WrongType) => Code::WrongType,
            Applied::Refused(Refusal::TooLarge) => Code::TooLarge,
        };
        not_done(code, "")
    }

    /// Runs `op` as a leader does, if it is a program. A long reply stays out of the log.
    pub fn run_program(&mut self, op: &RequestOp, executor: &mut dyn Executor) -> Option<Outcome> {
        let (RequestOp::Write(Op::Program(program)) | RequestOp::ReadProgram(program)) = op else { return None };
        let mut view = self.view();
        let reply = Bytes::from(executor.run(program, &mut view).expect("no write is open"));
        let effects = view.finish().effects(self.state.applied(), (reply.len() <= 1 << 16).then(|| reply.clone()));
        if op.write().is_some() {
            let request = self.numbered(RequestOp::Write(Op::Effects(effects)));
            assert!(matches!(self.answer(&request), Outcome::Done(_)), "the effects apply");
        }
        Some(Outcome::Done(Served::Done(self.state.done(Answer::Program(reply)))))
    }

    fn apply<B: AsRef<[u8]>>(&mut self, content: &EntryContent<B>) -> Vec<Applied> {
        let mut applied = Vec::new();
        self.state.apply_entry(self.state.applied().next(), self.now, content, &mut applied);
        applied
    }
}

fn command(request: &Request) -> Option<Command> {
    let op = request.op.write()?.clone();
    Some(Command { writer: request.writer, number: request.number, low: request.low, op })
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

    /// Runs `unit` at the current time, and applies its effects unless it has met a bound. It may also end its unit and
    /// begin others, as an executor does.
    pub fn run<T>(&mut self, unit: impl FnOnce(&mut dyn View) -> T) -> T {
        let mut run = self.view();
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
        Op::Open
        | Op::Close
        | Op::Txn(_)
        | Op::Settle
        | Op::Release
        | Op::DelPrefix { .. }
        | Op::Program(_)
        | Op::Effects(_)
        | Op::Load(_)
        | Op::LeaderLoad(_) => {}
    }
    op
}

pub fn versioned(value: &str, created: u64, version: u64) -> Versioned {
    Versioned { value: Bytes::copy_from_slice(value.as_bytes()), created, version }
}
