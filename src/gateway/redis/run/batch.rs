//! Consecutive units of one connection, from their first request to their replies.
//!
//! `redis-commands-keep-order`: The units of a batch run in their order, and no request is sent before the one before it
//! is answered.
//!
//! `redis-linearizable`: A command or transaction with a result ran exactly once, between its request and its reply. One that
//! is `UNCERTAIN` runs at most once, and one with any other failure never runs.
//!
//! `write-that-ran-is-answered`: A program that may write names the longest reply that this node can take, and the
//! connection reserves that memory. The leader undoes a unit with a longer reply and reports its size, and the next request
//! names that. So no reply of a unit that took effect is ever dropped.

use super::native::Native;
use super::runner::Runner;
use super::version2;
use crate::monitor::unit_limits::Refusal;
use crate::redis::resp::reader::SpareLists;
use bytes::Bytes;
use std::collections::VecDeque;
use synod_proto::kv::{Answer, Done, Op};
use synod_proto::wire::{Code, Outcome, RefusalCause, RequestOp, Served};
use synod_redis::error::{self, Error};
use synod_redis::program::{self, Body, Program, RedisUnit};
use synod_redis::reply::{Protocol, Reply};
use synod_redis::rights::User;
use synod_redis::spec::Spec;

/// Maximum bytes and units of a batch, unless it has only one unit.
const BYTES_MAX: usize = 1 << 20;
const UNITS_MAX: usize = 1024;
/// After a request of which only some units ran, the next one has at most this many times as many.
const RESENT_FACTOR: usize = 32;
/// The reply that a first request reserves, if the buffers can spare it. Bytes.
const FIRST_REPLY_BYTES: usize = 64 << 10;

/// A request that is in the table of data commands.
#[derive(Clone, Debug)]
pub struct RedisCommand {
    /// Its row.
    pub spec: &'static Spec,
    /// Its words, with the name.
    pub words: Vec<Bytes>,
    /// The text of the script whose hash is the second word.
    pub script: Option<Bytes>,
}

/// A key whose change prevents a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Watched {
    /// The stored key.
    pub key: Bytes,
    /// The revision of the store when the watch began.
    pub revision: u64,
    /// The key's version then, if it existed. Only a cluster without programs needs this.
    pub version: Option<u64>,
}

/// Units that run one after another.
#[derive(Debug, Default)]
pub struct Batch {
    /// The units that have not ended, and the scripts that they call.
    program: Program,
    /// For each unit, whether it may write.
    writes: Vec<bool>,
    bytes: usize,
    /// The number of units in the current request.
    part: usize,
    /// A limit for `part`, after a request was too large or has met other writes.
    part_max: Option<usize>,
    /// A limit for the next request alone, so that a long batch is not encoded again for each of its units.
    resent_max: Option<usize>,
    is_one_command: bool,
    /// The executor has asked for a script.
    sends_scripts: bool,
    /// The memory that the node can spare for a reply of unknown size. `None`: the leader may not understand a limit.
    spare_bytes: Option<usize>,
    /// The memory that the first unit's reply is known to need; 0: unknown.
    needed_bytes: usize,
    /// The size of the last reply. The next request may reserve twice as much, so that a long batch needs few of them.
    last_reply_bytes: usize,
    /// A native request could not answer these commands.
    avoids_native: bool,
    /// `None`: the cluster runs programs.
    version2: Option<version2::State>,
    request: Request,
    has_changed_keys: bool,
    /// The names of the units that have ended at a limit, until their errors are written.
    refused: VecDeque<String>,
    /// The number of first units that have ended, and wait for [`Batch::release`].
    ended: usize,
}

/// The request that is in flight.
#[derive(Debug, Default)]
enum Request {
    #[default]
    Program,
    Native(Native),
    Version2,
}

/// How a unit ended.
#[derive(Debug, PartialEq)]
pub enum Ended {
    /// With this reply.
    Reply(Reply),
    /// As an executor reports it.
    Program(program::Outcome),
}

/// What a batch needs next.
#[derive(Debug, PartialEq)]
pub enum Next {
    /// The outcome of this request, for [`Batch::receive`].
    Ask(RequestOp),
    /// The first units have ended, and [`Batch::release`] must follow. If there are more, [`Batch::begin`] continues with them.
    Ended(Vec<Ended>),
    /// The request for the first [`Batch::part`] units has failed.
    Failed(Failure),
}

/// Why a request has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The code of the node.
    pub code: Code,
    /// Its explanation; may be empty.
    pub detail: String,
    /// Whether the request may have changed keys, in spite of the failure.
    pub is_unknown: bool,
}

impl Failure {
    /// The request may have done anything.
    pub fn unexpected(code: Code) -> Failure {
        Failure { code, detail: String::new(), is_unknown: true }
    }

    /// The error, if a repeat of the request would get the same. It concerns only its own command, as an error in Redis.
    pub fn final_error(&self) -> Option<Error> {
        let (detail, cause) = (&self.detail, RefusalCause::of(self.code, &self.detail));
        Some(match self.code {
            _ if self.is_unknown => return None,
            Code::NoSpace if cause == Some(RefusalCause::OverQuota) => {
                Error::new(format!("OOM nothing was done: {detail}"))
            }
            Code::NoSpace => Error::new("MISCONF no space left on the disks, nothing was done"),
            Code::NotSupported if cause == Some(RefusalCause::LargeBeforeUpgrade) => {
                Error::new(format!("ERR {detail}"))
            }
            Code::NotSupported => Error::new("ERR the cluster is being upgraded: see synod finish-upgrade"),
            Code::WrongType => error::WRONG_TYPE,
            Code::Forbidden => Error::new(format!("NOPERM {detail}")),
            Code::BadRequest | Code::TooLarge | Code::Refused => Error::new(format!("ERR {detail}")),
            _ => return None,
        })
    }

    /// The result of a request, or why there is none.
    pub fn check(outcome: Outcome) -> Result<Done, Failure> {
        match outcome {
            Outcome::Done(Served::Done(done)) => Ok(done),
            Outcome::Done(_) => Err(Failure::unexpected(Code::Other)),
            Outcome::NotDone { code, detail, .. } => Err(Failure { code, detail, is_unknown: false }),
            Outcome::Unknown { code } => Err(Failure::unexpected(code)),
        }
    }
}

impl Ended {
    fn is_at_limit(&self) -> bool {
        let error = match self {
            Ended::Reply(Reply::Error(error)) => Some(error.0.as_bytes()),
            Ended::Program(program::Outcome::Reply(reply)) => reply.strip_prefix(b"-"),
            _ => None,
        };
        error.and_then(Refusal::flag_of).is_some()
    }
}

/// How an operator knows a unit. Arguments may be secret, so it has none.
fn name_of(unit: &RedisUnit) -> String {
    let words = match &unit.body {
        Body::Command(words) => words,
        Body::Transaction { commands, .. } => return format!("a transaction of {} commands", commands.len()),
    };
    match (synod_redis::table::find(words).map_or("", |spec| spec.name), words.get(1)) {
        ("eval" | "eval_ro", Some(text)) => format!("script {}", synod_redis::lua::sha1_hex(text)),
        ("evalsha" | "evalsha_ro", Some(hash)) => format!("script {}", hash[..hash.len().min(40)].escape_ascii()),
        (name, _) => name.to_uppercase(),
    }
}

impl RedisCommand {
    /// About its memory, and at least the bytes that it adds to a program.
    pub fn bytes(&self) -> usize {
        self.words.iter().map(|word| size_of::<Bytes>() + word.len()).sum()
    }
}

impl Batch {
    /// Whether all units have ended.
    pub fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    /// The number of units in the last request.
    pub fn part(&self) -> usize {
        self.part
    }

    /// Whether a unit of this size may join.
    pub fn has_room(&self, bytes: usize) -> bool {
        self.writes.len() < UNITS_MAX && self.bytes + bytes <= BYTES_MAX
    }

    /// Adds a command.
    pub fn push(&mut self, db: u8, command: RedisCommand) {
        self.writes.push(command.spec.is_write());
        let body = Body::Command(self.take_words(command));
        self.program.units.push(RedisUnit { db, body });
    }

    /// Adds a transaction that runs only if the watched keys have not changed.
    pub fn push_transaction(&mut self, db: u8, commands: Vec<RedisCommand>, watched: &[Watched]) {
        self.writes.push(commands.iter().any(|command| command.spec.is_write()));
        let body = Body::Transaction {
            watched: watched.iter().map(|watched| (watched.key.clone(), watched.revision)).collect(),
            commands: commands.into_iter().map(|command| self.take_words(command)).collect(),
        };
        self.program.units.push(RedisUnit { db, body });
    }

    fn take_words(&mut self, command: RedisCommand) -> Vec<Bytes> {
        self.bytes += command.bytes();
        let scripts = &mut self.program.scripts;
        if let Some(text) = command.script.filter(|_| scripts.iter().all(|(hash, _)| *hash != command.words[1])) {
            self.bytes += text.len();
            scripts.push((command.words[1].clone(), text));
        }
        command.words
    }

    /// The units are the steps of one command. Each gets its own request, and a refusal ends them all.
    pub fn run_singly(&mut self) {
        (self.part_max, self.is_one_command) = (Some(1), true);
    }

    /// Sets for whom the units run. `watched`: the keys of the connection's WATCH, if the cluster runs no programs.
    pub fn prepare(&mut self, protocol: Protocol, user: Option<User>, watched: Option<Vec<Watched>>) {
        (self.program.protocol, self.program.user) = (protocol, user);
        self.version2 = watched.map(version2::State::new);
    }

    /// Sets how much the next request may reserve for a reply of unknown size. `None`: it names no limit.
    pub(crate) fn set_spare_bytes(&mut self, bytes: Option<usize>) {
        self.spare_bytes = bytes;
    }

    /// The longest reply that the current request has named.
    pub(crate) fn reply_bytes_max(&self) -> Option<usize> {
        self.program.reply_bytes_max.map(|bytes| bytes as usize)
    }

    /// Whether the first unit was undone, and runs again once there is memory for its reply.
    pub(crate) fn needs_space(&self) -> bool {
        self.needed_bytes > 0
    }

    /// Drops the units that have ended.
    pub fn release(&mut self, spares: &mut SpareLists) {
        for unit in self.program.units.drain(..std::mem::take(&mut self.ended)) {
            if let Body::Command(words) = unit.body {
                spares.put(words);
            }
        }
    }

    /// Forgets all units, and keeps the memory of a short batch.
    pub fn clear(&mut self) {
        let (mut units, mut writes) = (std::mem::take(&mut self.program.units), std::mem::take(&mut self.writes));
        *self = Batch::default();
        if units.capacity() <= 16 {
            units.clear();
            writes.clear();
            (self.program.units, self.writes) = (units, writes);
        }
    }

    /// Whether a command has changed a watched key, or has seen another version of it.
    pub fn saw_watched_change(&self) -> bool {
        self.version2.as_ref().is_some_and(|state| state.saw_watched_change)
    }

    /// Bytes of values in memory.
    pub fn held_bytes(&self) -> usize {
        self.bytes + self.version2.as_ref().map_or(0, |state| state.read_bytes)
    }

    /// Whether units have ended that may have changed keys.
    pub fn has_changed_keys(&self) -> bool {
        self.has_changed_keys
    }

    /// The name of the next unit that has ended at a limit.
    pub(crate) fn take_refused(&mut self) -> Option<String> {
        self.refused.pop_front()
    }

    /// The request for the next units, of which there is at least one.
    pub fn begin(&mut self, unix_ms: u64) -> Next {
        let limits = [self.part_max, self.resent_max.take()];
        self.part = limits.into_iter().flatten().fold(self.writes.len(), usize::min);
        self.program.reply_bytes_max = None;
        let is_observed = self.version2.as_ref().is_some_and(version2::State::has_watched_keys);
        if !self.avoids_native
            && !is_observed
            && let Some((native, op)) = Native::of(&self.program.units[..self.part])
        {
            self.request = Request::Native(native);
            return Next::Ask(op);
        }
        if let Some(state) = &mut self.version2 {
            let Some((part, op)) = state.begin(&self.program.units[..self.part], unix_ms) else {
                return self.end(vec![Ended::Reply(version2::TOO_MUCH.into())]);
            };
            return self.ask_version2(part, op, unix_ms);
        }
        self.request = Request::Program;
        if !self.writes[..self.part].contains(&true) {
            return Next::Ask(RequestOp::ReadProgram(self.encode()));
        }
        let wanted = FIRST_REPLY_BYTES.max(2 * self.last_reply_bytes);
        let limit = self.spare_bytes.map(|spare| wanted.min(spare).max(self.needed_bytes));
        self.program.reply_bytes_max = limit.map(|bytes| u32::try_from(bytes).unwrap_or(u32::MAX));
        Next::Ask(RequestOp::Write(Op::Program(self.encode())))
    }

    /// The program of the current part. It has the texts of scripts only on request, because they can be long.
    fn encode(&mut self) -> Bytes {
        let later = self.program.units.split_off(self.part);
        let held_back = (!self.sends_scripts).then(|| std::mem::take(&mut self.program.scripts));
        let encoded = self.program.encode();
        self.program.units.extend(later);
        self.program.scripts.extend(held_back.into_iter().flatten());
        encoded
    }

    /// Handles the outcome of the last request.
    pub fn receive(&mut self, outcome: Outcome, runner: &mut Runner, unix_ms: u64) -> Next {
        let request = std::mem::take(&mut self.request);
        let answer = match Failure::check(outcome) {
            Ok(done) => done.answer,
            Err(Failure { code: Code::TooLarge, .. }) => return self.on_too_large(unix_ms),
            Err(Failure { code: Code::WrongType, .. }) if !matches!(request, Request::Program) => {
                // The cluster has collections, so it runs programs, even if this node has not applied the upgrade.
                (self.avoids_native, self.version2) = (true, None);
                return self.begin(unix_ms);
            }
            Err(failure) => return self.on_failure(failure, unix_ms),
        };
        match (request, answer) {
            (Request::Program, Answer::Program(reply)) => self.on_reply(&reply, unix_ms),
            // Only the reply says how many of the units have run.
            (Request::Program, Answer::ReplyLost) if self.part > 1 => Next::Failed(Failure::unexpected(Code::Other)),
            (Request::Program, Answer::ReplyLost) => {
                let text =
                    "ERR the command ran, but its reply was too large for the log and was lost in a leader change";
                self.end(vec![Ended::Reply(Error::new(text).into())])
            }
            (Request::Native(_), Answer::Page(page)) if page.next.is_some() => {
                self.avoids_native = true; // two pages would be two reads
                self.begin(unix_ms)
            }
            (Request::Native(native), answer) => match native.replies(&self.program.units[..self.part], answer) {
                Some(replies) => self.end(replies),
                None => Next::Failed(Failure::unexpected(Code::Other)),
            },
            (Request::Version2, answer) => self.on_version2(answer, runner, unix_ms),
            (Request::Program, _) => Next::Failed(Failure::unexpected(Code::Other)),
        }
    }

    /// A final refusal may be due to one unit, so the units of the request are tried in smaller groups.
    fn on_failure(&mut self, failure: Failure, unix_ms: u64) -> Next {
        match failure.final_error().filter(|_| !self.is_one_command) {
            None => Next::Failed(failure),
            Some(_) if self.shrink() => self.begin(unix_ms),
            Some(error) => {
                self.writes[0] = false; // it has changed no key
                let next = self.end(vec![Ended::Reply(error.into())]);
                self.part_max = Some(1); // the next unit is likely to be refused too
                next
            }
        }
    }

    fn on_reply(&mut self, reply: &Bytes, unix_ms: u64) -> Next {
        let outcomes = program::Outcome::decode_all(reply).ok();
        let Some(mut outcomes) = outcomes.filter(|outcomes| (1..=self.part).contains(&outcomes.len())) else {
            return Next::Failed(Failure::unexpected(Code::Other));
        };
        self.last_reply_bytes = reply.len();
        if let [program::Outcome::NeedsSpace(bytes)] = outcomes[..] {
            self.needed_bytes = bytes as usize + bytes as usize / 8; // the next element may be a little longer
            outcomes.clear();
        } else if matches!(outcomes.last(), Some(program::Outcome::NeedsScript(_))) && !self.sends_scripts {
            self.sends_scripts = true;
            outcomes.pop();
        } else if outcomes.len() < self.part {
            self.resent_max = Some(RESENT_FACTOR * outcomes.len());
        }
        match outcomes.is_empty() {
            true => self.begin(unix_ms),
            false => self.end(outcomes.into_iter().map(Ended::Program).collect()),
        }
    }

    fn ask_version2(&mut self, part: usize, op: RequestOp, unix_ms: u64) -> Next {
        (self.part, self.request) = (part, Request::Version2);
        if op.is_large() { self.on_too_large(unix_ms) } else { Next::Ask(op) }
    }

    fn on_version2(&mut self, answer: Answer, runner: &mut Runner, unix_ms: u64) -> Next {
        let state = self.version2.as_mut().expect("it has made the request");
        match state.receive(answer, (&self.program, self.part), runner) {
            version2::Step::Ask(part, op) => self.ask_version2(part, op, unix_ms),
            version2::Step::Ended(ended) => self.end(ended),
            version2::Step::Conflict => {
                self.shrink(); // fewer commands at once meet fewer other writes
                self.begin(unix_ms)
            }
            version2::Step::TooLong if self.shrink() => self.begin(unix_ms),
            version2::Step::TooLong => self.end(vec![Ended::Reply(error::REPLY_TOO_LONG.into())]),
            version2::Step::Unexpected => Next::Failed(Failure::unexpected(Code::Other)),
        }
    }

    fn on_too_large(&mut self, unix_ms: u64) -> Next {
        if self.shrink() {
            return self.begin(unix_ms);
        }
        let error = match self.version2 {
            Some(_) => version2::TOO_MUCH,
            None => Error::new("ERR nothing was done: the request or its reply is too large"),
        };
        self.end(vec![Ended::Reply(error.into())])
    }

    /// Lets fewer units run at once. Returns `false` if that is impossible.
    fn shrink(&mut self) -> bool {
        if self.part > 1 {
            self.part_max = Some(self.part / 2);
        }
        self.part > 1
    }

    fn end(&mut self, ended: Vec<Ended>) -> Next {
        let has_run = |ended: &Ended| !matches!(ended, Ended::Program(program::Outcome::Blocked(_)));
        let mut writes = self.writes.drain(..ended.len()).zip(&ended);
        self.has_changed_keys |= writes.any(|(may_write, ended)| may_write && has_run(ended));
        let refused = self.program.units.iter().zip(&ended).filter(|(_, ended)| ended.is_at_limit());
        self.refused.extend(refused.map(|(unit, _)| name_of(unit)));
        (self.ended, self.needed_bytes) = (ended.len(), 0);
        drop(writes);
        if !self.is_one_command {
            self.part_max = self.part_max.map(|units| (2 * units).min(UNITS_MAX));
        }
        Next::Ended(ended)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_batch_is_not_sent_again_for_each_unit_that_runs_alone() {
        let (mut batch, words) = (Batch::default(), vec![Bytes::from("LPOP"), Bytes::from("list")]);
        let (spec, script) = (synod_redis::table::find(&words).unwrap(), None);
        let command = RedisCommand { spec, words, script };
        (0..1_000).for_each(|_| batch.push(0, command.clone()));
        let sent = [1, 1, 32, 966].map(|ran| {
            batch.begin(0);
            let mut reply = Vec::new();
            (0..ran).for_each(|_| program::Outcome::Aborted.append_to(&mut reply));
            batch.on_reply(&reply.into(), 0);
            batch.release(&mut SpareLists::default());
            batch.part()
        });
        assert_eq!(sent, [1_000, 32, 32, 966]);
    }
}
