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

use super::command::CommandRef;
use super::ends::Ends;
use super::native::Native;
use super::units::{Queued, Units, Watched};
use bytes::Bytes;
use std::collections::VecDeque;
use synod_gateway::front::Refusal;
use synod_proto::kv::{Answer, Done, Op};
use synod_proto::wire::{Code, Outcome, RefusalCause, RequestOp, Served};
use synod_redis::encoded::{OutcomeRef, Outcomes};
use synod_redis::error::{self, Error};
use synod_redis::program::Program;
use synod_redis::reply::Protocol;
use synod_redis::rights::User;

/// Maximum bytes and units of a batch, unless it has only one unit.
const BYTES_MAX: usize = 1 << 20;
const UNITS_MAX: usize = 1024;
/// If only n units of a request ran, the next request carries at most n times this many.
const RESENT_FACTOR: usize = 32;
/// The reply that a first request reserves, if the buffers can spare it. Bytes.
const FIRST_REPLY_BYTES: usize = 64 << 10;

/// Units that run one after another.
#[derive(Debug, Default)]
pub struct Batch {
    units: Units,
    run: Run,
}

/// The progress of a batch, and the limits that it has learned from earlier requests.
#[derive(Debug, Default)]
struct Run {
    /// The head of the batch's program. Its scripts are filled in only if they must be sent, and its units never.
    program: Program,
    /// The number of units in the current request.
    part: usize,
    /// A limit for `part`, after a request was too large or has met other writes.
    part_max: Option<usize>,
    /// A limit on `part` for the next request only. It keeps a long batch whose units run one at a time from being
    /// encoded in full for each of them.
    resent_max: Option<usize>,
    /// The executor has asked for a script. The texts can be long, so they are sent only on request.
    sends_scripts: bool,
    /// The memory that the node can spare for a reply of unknown size.
    spare_bytes: usize,
    /// The memory that the first unit's reply is known to need; 0: unknown.
    needed_bytes: usize,
    /// The size of the last reply. The next request may reserve twice as much, so that a long batch needs few of them.
    last_reply_bytes: usize,
    /// A native request could not answer these commands.
    avoids_native: bool,
    request: InFlight,
    has_changed_keys: bool,
    /// The names of the units that have ended at a limit, until the session takes them.
    refused: VecDeque<String>,
}

/// The request that is in flight.
#[derive(Debug, Default)]
enum InFlight {
    #[default]
    Program,
    Native(Native),
}

/// What a batch needs next.
#[derive(Debug)]
pub(crate) enum BatchStep {
    /// Send this request, and pass its outcome to [`Batch::on_outcome`].
    Ask(RequestOp),
    /// The first units have ended. If there are more, [`Batch::ask`] continues with them.
    Ended(Ends),
    /// The request for the first [`Batch::part`] units has failed.
    Failed(Failure),
}

/// Why a request has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The error code that the node has returned.
    pub code: Code,
    /// Which of the code's causes it is, if the node has named one.
    pub cause: Option<RefusalCause>,
    /// Its explanation; may be empty.
    pub detail: String,
    /// Whether the request may have changed keys, in spite of the failure.
    pub is_unknown: bool,
}

impl Failure {
    /// The request may have done anything.
    pub(crate) fn unexpected(code: Code) -> Failure {
        Failure { code, cause: None, detail: String::new(), is_unknown: true }
    }

    /// The error to reply with, if a retry of the request would fail in the same way. Like an error in Redis, it fails
    /// only its own command, and not the rest of the pipeline.
    pub(crate) fn final_error(&self) -> Option<Error> {
        if self.is_unknown {
            return None;
        }

        let detail = &self.detail;
        Some(match self.code {
            Code::NoSpace if self.cause == Some(RefusalCause::OverQuota) => {
                Error::new(format!("OOM nothing was done: {detail}"))
            }
            Code::NoSpace => Error::new("MISCONF no space left on the disks, nothing was done"),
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
            Outcome::NotDone { code, cause, detail, .. } => Err(Failure { code, cause, detail, is_unknown: false }),
            Outcome::Unknown { code } => Err(Failure::unexpected(code)),
        }
    }
}

impl Batch {
    /// Whether all units have ended.
    pub fn is_empty(&self) -> bool {
        self.units.list.is_empty()
    }

    /// The number of units in the last request.
    pub fn part(&self) -> usize {
        self.run.part
    }

    /// Whether a unit of this size may join.
    pub fn has_room(&self, bytes: usize) -> bool {
        self.units.list.len() < UNITS_MAX && self.units.bytes + bytes <= BYTES_MAX
    }

    /// Adds a command.
    #[inline]
    pub(crate) fn add(&mut self, db: u8, command: &CommandRef<'_>) {
        self.units.push(db, command);
    }

    /// Adds a transaction that runs only if the watched keys have not changed.
    pub(crate) fn add_transaction(&mut self, db: u8, commands: Queued, watched: &[Watched]) {
        self.units.push_transaction(db, commands, watched);
    }

    /// Sets the protocol and the user with which the units run, and the address of their client.
    pub(crate) fn prepare(&mut self, protocol: Protocol, user: Option<User>, client: Bytes) {
        self.run.program.protocol = protocol;
        self.run.program.user = user;
        self.run.program.client = Some(client);
    }

    /// Sets the entries with which the pop in this batch asks for a receipt.
    pub(crate) fn set_receipt_requests(&mut self, requests: Vec<(Bytes, Bytes)>) {
        self.run.program.scripts = requests;
    }

    /// Sets how much the next request may reserve for a reply of unknown size.
    pub(crate) fn set_spare_bytes(&mut self, bytes: usize) {
        self.run.spare_bytes = bytes;
    }

    /// The longest reply that the current request has named.
    pub(crate) fn reply_bytes_max(&self) -> Option<usize> {
        self.run.program.reply_bytes_max.map(|bytes| bytes as usize)
    }

    /// Whether the first unit was undone, and runs again once there is memory for its reply.
    pub(crate) fn needs_space(&self) -> bool {
        self.run.needed_bytes > 0
    }

    /// Forgets all units, and keeps the memory of a short batch.
    pub fn clear(&mut self) {
        self.units.clear();
        self.run = Run::default();
    }

    /// Bytes of values in memory.
    pub(crate) fn held_bytes(&self) -> usize {
        self.units.bytes
    }

    /// Whether units have ended that may have changed keys.
    pub(crate) fn has_changed_keys(&self) -> bool {
        self.run.has_changed_keys
    }

    /// The name of the next unit that has ended at a limit.
    pub(crate) fn take_refused(&mut self) -> Option<String> {
        self.run.refused.pop_front()
    }

    /// Builds the request for the next units, of which there is at least one. It takes the cheapest form that can run
    /// them: a native GET or SET, or else a program.
    pub(crate) fn ask(&mut self) -> BatchStep {
        self.units.seal();

        // `part` is the number of units in this request: all of them, unless an earlier attempt has set a limit.
        let limits = [self.run.part_max, self.run.resent_max.take()];
        self.run.part = limits.into_iter().flatten().fold(self.units.list.len(), usize::min);
        self.run.program.reply_bytes_max = None;

        // Plain GETs or SETs need no executor.
        if !self.run.avoids_native
            && let Some(native) = Native::of_all(&self.units, self.run.part)
        {
            self.run.request = InFlight::Native(native);
            return BatchStep::Ask(native.request(&self.units, self.run.part));
        }

        // Script texts can be long, so they go along only if the executor has asked for one.
        if self.run.sends_scripts {
            self.run.program.scripts.clone_from(&self.units.scripts.0);
        }

        self.run.request = InFlight::Program;
        if !self.units.may_write(self.run.part) {
            return BatchStep::Ask(RequestOp::ReadProgram(self.encode()));
        }

        // The node reserves memory for the reply of a write, so the program names a limit. A unit that needs more is
        // undone, and runs again.
        let wanted = FIRST_REPLY_BYTES.max(2 * self.run.last_reply_bytes);
        let limit = wanted.min(self.run.spare_bytes).max(self.run.needed_bytes);
        self.run.program.reply_bytes_max = Some(u32::try_from(limit).unwrap_or(u32::MAX));
        BatchStep::Ask(RequestOp::Write(Op::Program(self.encode())))
    }

    /// The program of the current part.
    fn encode(&self) -> Bytes {
        self.run.program.encode_with(self.run.part, self.units.first(self.run.part))
    }

    /// Handles the outcome of the last request.
    pub(crate) fn on_outcome(&mut self, outcome: Outcome) -> BatchStep {
        let request = std::mem::take(&mut self.run.request);
        let answer = match Failure::check(outcome) {
            Ok(done) => done.answer,
            Err(Failure { code: Code::TooLarge, .. }) => return self.on_too_large(),
            Err(Failure { code: Code::WrongType, .. }) if !matches!(request, InFlight::Program) => {
                // Only a program can tell which of the commands has met a collection.
                self.run.avoids_native = true;
                return self.ask();
            }
            Err(failure) => return self.on_failure(failure),
        };

        match (request, answer) {
            (InFlight::Program, Answer::Program(reply)) => self.on_reply(reply),
            // Only the lost reply said how many of the units have run, and whether a watched key has aborted a transaction.
            (InFlight::Program, Answer::ReplyLost) if self.run.part > 1 || self.units.list[0].is_transaction() => {
                BatchStep::Failed(Failure::unexpected(Code::Other))
            }
            (InFlight::Program, Answer::ReplyLost) => {
                let text =
                    "ERR the command ran, but its reply was too large for the log and was lost in a leader change";
                self.refuse(Error::new(text))
            }
            (InFlight::Native(_), Answer::Page(page)) if page.next.is_some() => {
                self.run.avoids_native = true; // reading two pages would not be atomic
                self.ask()
            }
            (InFlight::Native(native), answer) => match native.replies(&self.units, self.run.part, answer) {
                Some(ends) => {
                    self.run.has_changed_keys |= native == Native::Set;
                    self.end(ends)
                }
                None => BatchStep::Failed(Failure::unexpected(Code::Other)),
            },
            (InFlight::Program, _) => BatchStep::Failed(Failure::unexpected(Code::Other)),
        }
    }

    /// A final refusal may be due to one unit, so the units of the request are tried in smaller groups.
    fn on_failure(&mut self, failure: Failure) -> BatchStep {
        let Some(error) = failure.final_error() else { return BatchStep::Failed(failure) };
        if self.shrink() {
            return self.ask();
        }

        self.units.list[0].may_write = false; // it has changed no key
        let next = self.refuse(error);
        self.run.part_max = Some(1); // the next unit is likely to be refused too
        next
    }

    /// Ends the units that a program has run. A unit that lacked reply space or a script's text is sent again.
    fn on_reply(&mut self, reply: Bytes) -> BatchStep {
        let Some((mut count, last)) = self.check_reply(&reply) else {
            return BatchStep::Failed(Failure::unexpected(Code::Other));
        };
        self.run.last_reply_bytes = reply.len();

        match last {
            // The first unit was undone, because its reply needs more memory. It runs again with a higher limit.
            OutcomeRef::NeedsSpace(bytes) if count == 1 => {
                self.run.needed_bytes = bytes as usize + bytes as usize / 8; // the next element may be a little longer
                count = 0;
            }
            OutcomeRef::NeedsScript(_) if !self.run.sends_scripts => {
                self.run.sends_scripts = true;
                count -= 1;
            }
            // Only some units have run. Keep the next request short, so that a long batch is not encoded in full again
            // and again.
            _ if count < self.run.part => self.run.resent_max = Some(RESENT_FACTOR * count),
            _ => {}
        }

        if count == 0 {
            return self.ask();
        }

        // A blocked unit has changed nothing that a repeat would change again.
        let completed = count - usize::from(matches!(last, OutcomeRef::Blocked(_)));
        self.run.has_changed_keys |= self.units.may_write(completed);
        self.end(Ends::Program(reply, count))
    }

    /// The number of outcomes in the reply of a program, and the last of them. `None`: it is no reply to the current part.
    fn check_reply<'a>(&mut self, reply: &'a [u8]) -> Option<(usize, OutcomeRef<'a>)> {
        let mut last = None;
        for (place, outcome) in Outcomes::of(reply).ok()?.enumerate() {
            let outcome = outcome.ok()?;
            if place >= self.run.part {
                return None;
            }

            if let OutcomeRef::Reply([b'-', error @ ..]) = outcome {
                self.note_limit(place, error);
            }
            last = Some((place + 1, outcome));
        }
        last
    }

    /// Keeps the name of the unit at this place, if its error is that of a limit.
    fn note_limit(&mut self, place: usize, error: &[u8]) {
        if Refusal::flag_of(error).is_some() {
            self.run.refused.push_back(self.units.name(place));
        }
    }

    fn on_too_large(&mut self) -> BatchStep {
        if self.shrink() {
            return self.ask();
        }
        self.refuse(Error::new("ERR nothing was done: the request or its reply is too large"))
    }

    /// Lets fewer units run at once. Returns `false` if that is impossible.
    fn shrink(&mut self) -> bool {
        if self.run.part > 1 {
            self.run.part_max = Some(self.run.part / 2);
        }
        self.run.part > 1
    }

    /// Ends the first unit with an error.
    fn refuse(&mut self, error: Error) -> BatchStep {
        self.run.has_changed_keys |= self.units.may_write(1);
        self.note_limit(0, error.0.as_bytes());
        self.end(Ends::Same(error.into(), 1))
    }

    fn end(&mut self, ends: Ends) -> BatchStep {
        self.units.remove(ends.count());
        self.run.needed_bytes = 0;
        self.run.part_max = self.run.part_max.map(|units| (2 * units).min(UNITS_MAX));
        BatchStep::Ended(ends)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::RedisCommand;
    use synod_redis::program;

    #[test]
    fn a_long_batch_is_not_sent_again_for_each_unit_that_runs_alone() {
        let mut batch = Batch::default();
        let words = vec![Bytes::from("LPOP"), Bytes::from("list")];
        let spec = synod_redis::table::find(&words).unwrap();
        let script = None;
        let command = RedisCommand { spec, words, script };
        for _ in 0..1_000 {
            command.lend(|command| batch.add(0, &command));
        }
        let sent = [1, 1, 32, 966].map(|ran| {
            batch.ask();
            let mut reply = Vec::new();
            for _ in 0..ran {
                program::Outcome::Aborted.append_to(&mut reply);
            }
            batch.on_reply(reply.into());
            batch.part()
        });
        assert_eq!(sent, [1_000, 32, 32, 966]);
    }
}
