//! Checks of replies: "done" is reported only for chosen commands, always with the same result, and reads include
//! everything acknowledged before.

use super::verdict::{CheckResult, fail};
use super::write_names::name_of;
use super::{Checks, FirstResults};
use crate::report::Violation;
use crate::report::narrate;
use std::collections::btree_map::Entry;
use std::time::Duration;
use synod_paxos::time::Time;
use synod_paxos::{LogTime, NodeId, Slot};
use synod_proto::kv::{Answer, Applied, Command, Done, Writer};
use synod_proto::wire::{Code, Outcome, Request, RequestOp, Served};

/// The request that a reply belongs to, as far as its check needs it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ExpectedReply {
    /// A write: its sender and number.
    Write(Writer, u64),
    /// A read.
    Read {
        /// What it asks for.
        read: RequestOp,
        /// The highest slot that was acknowledged when the read arrived.
        acknowledged: Slot,
        /// When it arrived.
        at: Time,
    },
    /// A stale read.
    Stale {
        /// What it asks for.
        read: RequestOp,
        /// When it arrived.
        at: Time,
        /// The minimum slot that the client asked for.
        at_least: Slot,
    },
}

/// A command that is in the log a second time must have the result of its first time. Returns whether it runs now, for
/// the first time.
pub(super) fn check_runs_once(
    done: &mut FirstResults,
    slot: Slot,
    command: &Command,
    outcome: &Applied,
) -> Result<bool, Violation> {
    let Applied::Done(now) = outcome else { return Ok(false) };
    if command.number == 0 {
        return Ok(false); // OPEN and CLOSE: what they answer may change
    }

    let number = command.number;
    match done.entry(name_of(sender(command.writer), number)) {
        Entry::Vacant(first) => {
            first.insert(now.clone());
            Ok(true)
        }
        Entry::Occupied(first) if first.get() == now => Ok(false),
        Entry::Occupied(first) => Err(Violation {
            rule: "run-writes-once",
            text: format!(
                "write {number} of a client is run again in slot {slot}: {now:?}, before it was {:?}",
                first.get()
            ),
        }),
    }
}

/// What all copies of a write have in common. Those of a keyed write differ in their time.
fn sender(writer: Writer) -> Writer {
    match writer {
        Writer::Keyed { id, .. } => Writer::Keyed { id, valid_until: LogTime(0) },
        _ => writer,
    }
}

/// The answer to a stale read, and its age.
fn stale_answer(served: &Served) -> Option<(Done, u32)> {
    match served {
        Served::Stale { slot, revision, age_ms, found } => {
            let answer = found.clone().map_or(Answer::NotFound, Answer::Found);
            let slot = *slot;
            let revision = *revision;
            Some((Done { slot, revision, answer }, *age_ms))
        }
        Served::StaleDone { done, age_ms } => Some((done.clone(), *age_ms)),
        _ => None,
    }
}

impl Checks {
    /// Notes a client's request, and returns what its reply must satisfy; `None` if the reply is not checked. The
    /// request has arrived at a node at `now`, and the node reads it at `read_at`.
    pub(crate) fn on_request(&mut self, request: &Request, now: Time, read_at: Time) -> Option<ExpectedReply> {
        self.time.on_request(request, read_at);
        self.programs.on_request(request);
        self.evictions.on_request(request);
        if let Err(violation) = self.operations.on_request(request) {
            self.found(violation);
        }

        let read =
            || ExpectedReply::Read { read: request.op.clone(), acknowledged: self.acknowledged.by(now), at: now };
        match &request.op {
            RequestOp::Get { .. } | RequestOp::Query(_) | RequestOp::Elements { .. } | RequestOp::ReadProgram(_) => {
                Some(read())
            }
            op if op.read_only_txn().is_some() => Some(read()),
            RequestOp::GetStale { at_least, .. } | RequestOp::QueryStale { at_least, .. } => {
                Some(ExpectedReply::Stale { read: request.op.clone(), at: now, at_least: *at_least })
            }
            RequestOp::Write(_) if request.number > 0 => {
                let writer = sender(request.writer);
                Some(ExpectedReply::Write(writer, request.number))
            }
            _ => None,
        }
    }

    /// A node has admitted a request of this user.
    pub(crate) fn on_sender(&mut self, request: &Request, user: String) {
        self.expected.provenances.on_sent(request, user);
    }

    /// Checks a node's reply to a client against the chosen log, and notes its slot as acknowledged.
    ///
    /// # Errors
    /// The reply is wrong, differs from an earlier one, or is outdated.
    pub(crate) fn on_reply(
        &mut self,
        node: NodeId,
        asked: Option<ExpectedReply>,
        outcome: &Outcome,
        now: Time,
    ) -> CheckResult {
        let done = match (outcome, &asked) {
            (Outcome::Done(Served::Done(done)), _) => done,
            (Outcome::Done(served), Some(ExpectedReply::Stale { read, at, at_least })) => {
                let Some((done, age_ms)) = stale_answer(served) else {
                    return Ok(());
                };
                self.check_stale_read(node, done.slot, age_ms, *at, *at_least)?;
                return self.check_answer(node, read, &done);
            }
            (Outcome::NotDone { code: Code::TooLate, .. }, Some(ExpectedReply::Write(writer, number)))
                if self.is_done(*writer, *number) =>
            {
                let slot = self.done[&name_of(*writer, *number)].slot;
                let text =
                    format!("{node} says that write {number} has not run and never will, but it ran in slot {slot}");
                return fail("never-deny-proposed-write", text);
            }
            _ => return Ok(()),
        };

        match &asked {
            Some(ExpectedReply::Write(writer, number)) => self.check_write(node, *writer, *number, done)?,
            Some(ExpectedReply::Read { acknowledged, .. }) if done.slot < *acknowledged => {
                let text = format!(
                    "{node} answers a read up to slot {}, but slot {acknowledged} was acknowledged before it arrived",
                    done.slot
                );
                return fail("reads-see-done-writes", text);
            }
            Some(ExpectedReply::Read { read, at, .. }) => {
                self.check_answer(node, read, done)?;
                self.time.on_read(read, done, *at)?;
            }
            Some(ExpectedReply::Stale { .. }) | None => {}
        }

        self.acknowledged.note(done.slot, now);
        Ok(())
    }

    /// A read must show the state after the slot that it names.
    fn check_answer(&mut self, node: NodeId, read: &RequestOp, done: &Done) -> CheckResult {
        self.apply_upto(node, done.slot)?;
        if let (RequestOp::Elements { key, .. }, Answer::Elements(_)) = (read, &done.answer) {
            self.ended_collections_read += u64::from(self.expected.holds_no_collection(key, done.slot));
        }

        let Some(mistake) = self.expected.mistake_in(read, done) else {
            return Ok(());
        };
        let text = format!("{node} answers {} with {done:?}: {mistake}", narrate::operation(read));
        let rule = if matches!(read, RequestOp::Elements { version: 1.., .. }) {
            "old-elements-are-exact"
        } else if read.is_old_read() {
            "old-read-is-exact"
        } else {
            "answers-fit-slot"
        };
        fail(rule, text)
    }

    /// Checks that a stale read is no older than it says, and includes the slot that its client asked for.
    ///
    /// Clocks may be slow by up to an eighth, and the age is rounded to milliseconds.
    fn check_stale_read(&self, node: NodeId, slot: Slot, age_ms: u32, at: Time, at_least: Slot) -> CheckResult {
        let age = Duration::from_millis(age_ms.into());
        let acknowledged = self.acknowledged.by(at - age - age / 4 - Duration::from_millis(2));
        if age_ms != u32::MAX && slot < acknowledged {
            let text = format!(
                "{node} answers a stale read up to slot {slot}, at most {age_ms} ms old: {acknowledged} was acknowledged longer ago"
            );
            return fail("stale-reads-state-their-age", text);
        }

        if slot < at_least {
            let text = format!("{node} answers a stale read up to slot {slot}, and was asked for {at_least} at least");
            return fail("stale-reads-state-their-age", text);
        }
        Ok(())
    }

    /// Checks that a write which `node` reports as done is chosen in that slot, and has the result of its first run.
    fn check_write(&mut self, node: NodeId, writer: Writer, number: u64, done: &Done) -> CheckResult {
        let is_there = self.slot(done.slot).is_some_and(|disk| {
            let is_this_write = |command: &Command| sender(command.writer) == writer && command.number == number;
            disk.chosen.is_some() && disk.content.commands().iter().any(is_this_write)
        });
        if !is_there {
            let text =
                format!("{node} says that write {number} is done in slot {}, but it is not chosen there", done.slot);
            return fail("done-after-apply", text);
        }

        self.apply_upto(node, done.slot)?;
        match self.done.get(&name_of(writer, number)) {
            Some(first) if first == done => Ok(()),
            Some(first) if first.slot != done.slot => {
                let slot = done.slot;
                let first = first.slot;
                let text = format!("{node} runs write {number} in slot {slot}, but it already ran in slot {first}");
                fail("run-writes-once", text)
            }
            first => {
                let text = format!("{node} answers write {number} with {done:?}, by the log it is {first:?}");
                fail("run-writes-once", text)
            }
        }
    }

    /// Whether a write is done.
    pub(crate) fn is_done(&self, writer: Writer, number: u64) -> bool {
        self.done.contains_key(&name_of(writer, number))
    }

    /// The last slot with a write that is done. In the end all nodes must have applied it.
    pub(crate) fn done_upto(&self) -> Slot {
        self.done.values().map(|done| done.slot).max().unwrap_or_default()
    }
}
