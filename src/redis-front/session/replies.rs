//! The replies of one connection: their order, their encoding, and whether the client wants them.

use super::context::ProcessorContext;
use super::failure::{UNCERTAIN, UncertainExec};
use super::transaction::Slot;
use crate::command::ReplyMode;
use crate::error::{self, Error};
use crate::resp::reply::OK;
use crate::resp::{Protocol, Reply};
use crate::run::EndedRef;
use std::collections::VecDeque;
use synod_gateway::front::Refusal;
use synod_gateway::front::{DropCause, DropReason};
use synod_redis::encoded::OutcomeRef;

/// Maximum number of replies that wait for one batch, including each QUEUED.
const PENDING_MAX: usize = 8192;

const WRONG_REPLY: Error = error::fixed("ERR the leader sent the reply to another request");

/// A reply that is not written yet, because its unit or an earlier one has not ended.
#[derive(Debug)]
pub(super) enum Pending {
    Ready(Reply),
    Command,
    /// EXEC, with the source of each reply.
    Transaction(Vec<Slot>),
    /// EXEC with a SELECT, which the connection has followed ahead of the outcome. It was in `previous_db` before.
    Selecting {
        slots: Vec<Slot>,
        previous_db: u8,
    },
    /// A unit that reports its keys. It has no slots if the client has sent one command.
    Observed {
        slots: Option<Vec<Slot>>,
        is_cached: bool,
    },
    /// An attempt of the blocked command.
    Attempt,
}

impl Pending {
    /// The number of commands, if this is the reply to an EXEC.
    fn transaction_len(&self) -> Option<usize> {
        match self {
            Pending::Transaction(slots)
            | Pending::Selecting { slots, .. }
            | Pending::Observed { slots: Some(slots), .. } => Some(slots.len()),
            Pending::Ready(_) | Pending::Command | Pending::Observed { slots: None, .. } | Pending::Attempt => None,
        }
    }
}

/// Writes the replies of a connection in the order of its commands.
#[derive(Debug, Default)]
pub(super) struct Replies {
    protocol: Protocol,
    mode: ReplyMode,
    pub(super) uncertain_exec: UncertainExec,
    /// The replies to the units of the batch, and to the commands between them.
    pending: VecDeque<Pending>,
    /// The name of the last command that was read.
    command: Option<&'static str>,
    /// The names of the units that have ended at a limit, until their errors are written.
    refused: VecDeque<String>,
    has_ended: bool,
    /// Why the node has ended the connection. `None`: it has not, or the client has asked for it.
    pub(super) drop_cause: Option<DropCause>,
}

impl Replies {
    /// The version of the protocol that the client has chosen.
    pub(super) fn protocol(&self) -> Protocol {
        self.protocol
    }

    pub(super) fn set_protocol(&mut self, protocol: Protocol) {
        self.protocol = protocol;
    }

    /// CLIENT REPLY.
    pub(super) fn set_mode(&mut self, mode: ReplyMode, context: &mut ProcessorContext<'_>) {
        if (self.mode, mode) != (ReplyMode::Off, ReplyMode::Skip) {
            self.mode = mode;
        }
        if mode == ReplyMode::On {
            self.reply(&OK, context);
        }
    }

    pub(super) fn reset(&mut self) {
        (self.protocol, self.mode) = Default::default();
    }

    /// Closes the connection after the replies that are due. It takes no further command.
    pub(super) fn end(&mut self) {
        self.has_ended = true;
    }

    pub(super) fn has_ended(&self) -> bool {
        self.has_ended
    }

    pub(super) fn last_command(&self) -> &'static str {
        self.command.unwrap_or("NULL")
    }

    pub(super) fn note_command(&mut self, name: &'static str) {
        self.command = Some(name);
    }

    /// Notes the name of a unit whose reply will be the error of a limit.
    pub(super) fn note_refused(&mut self, unit: String) {
        self.refused.push_back(unit);
    }

    /// Whether another command may wait for the batch.
    pub(super) fn has_room(&self) -> bool {
        self.pending.len() < PENDING_MAX
    }

    /// The number of replies that are not written yet.
    pub(super) fn pending(&self) -> usize {
        self.pending.len()
    }

    /// The `previous_db` of the first [`Pending::Selecting`], and the number of replies after that one.
    pub(super) fn first_selecting(&self) -> Option<(u8, usize)> {
        self.pending.iter().enumerate().find_map(|(index, pending)| match pending {
            Pending::Selecting { previous_db, .. } => Some((*previous_db, self.pending.len() - index - 1)),
            _ => None,
        })
    }

    /// Keeps a place for the reply of a unit that has joined the batch.
    #[inline]
    pub(super) fn push(&mut self, pending: Pending) {
        self.pending.push_back(pending);
    }

    /// Takes the place of the first unit, which has ended. Its reply must be written next.
    #[inline]
    pub(super) fn pop(&mut self) -> Pending {
        self.pending.pop_front().expect("every unit has a reply that is due")
    }

    /// Writes a reply after those that are still due.
    pub(super) fn reply(&mut self, reply: &Reply, context: &mut ProcessorContext<'_>) {
        if self.pending.is_empty() {
            self.write(reply, context);
        } else {
            self.push(Pending::Ready(reply.clone()));
        }
    }

    /// Writes the replies that have waited only for a unit which has ended.
    #[inline]
    pub(super) fn write_ready(&mut self, context: &mut ProcessorContext<'_>) {
        while let Some(Pending::Ready(_)) = self.pending.front()
            && let Pending::Ready(reply) = self.pop()
        {
            self.write(&reply, context);
        }
    }

    /// Ends all units with an error. The first `failed` of them get `error`, and the others get `rest`.
    pub(super) fn fail(&mut self, mut failed: usize, error: Error, rest: Error, context: &mut ProcessorContext<'_>) {
        self.refused.clear();
        while let Some(pending) = self.pending.pop_front() {
            let reply = match pending {
                Pending::Ready(reply) => reply,
                _ if failed == 0 => rest.clone().into(),
                unit => {
                    failed -= 1;
                    self.failure_reply(&unit, &error, context)
                }
            };
            self.write(&reply, context);
        }
    }

    /// The reply of a unit that has failed with `error` (`uncertain-exec-is-no-abort`).
    fn failure_reply(&mut self, unit: &Pending, error: &Error, context: &mut ProcessorContext<'_>) -> Reply {
        let is_for_each = *error == UNCERTAIN && self.uncertain_exec == UncertainExec::ErrorForEachCommand;
        match unit.transaction_len() {
            Some(count @ 1..) if is_for_each => {
                self.note_error(error.0.as_bytes(), context);
                let mut item = Vec::new();
                Reply::from(UNCERTAIN).write(self.protocol, &mut item);
                Reply::Written { count, items: item.repeat(count) }
            }
            _ => error.clone().into(),
        }
    }

    /// Writes the reply of a unit.
    #[inline]
    pub(super) fn write_ended(&mut self, ended: EndedRef<'_>, context: &mut ProcessorContext<'_>) {
        match ended {
            EndedRef::Reply(reply) => self.write(reply, context),
            EndedRef::Program(OutcomeRef::Reply(reply)) => self.write_encoded(reply, context),
            EndedRef::Program(OutcomeRef::Aborted | OutcomeRef::Blocked(_)) => self.write(&Reply::NullArray, context),
            EndedRef::Program(OutcomeRef::NeedsScript(_)) => self.write(&error::NO_SCRIPT.into(), context),
            EndedRef::Program(OutcomeRef::Committed(_) | OutcomeRef::NeedsSpace(_)) => {
                self.write(&WRONG_REPLY.into(), context);
            }
        }
    }

    /// Writes a reply now, ahead of those that are pending.
    pub(super) fn write(&mut self, reply: &Reply, context: &mut ProcessorContext<'_>) {
        if let Reply::Error(error) = reply {
            self.note_error(error.0.as_bytes(), context);
        }
        if self.is_wanted() {
            reply.write(self.protocol, context.out);
        }
    }

    /// The same for a reply that a program has encoded.
    pub(super) fn write_encoded(&mut self, reply: &[u8], context: &mut ProcessorContext<'_>) {
        if let Some(error) = reply.strip_prefix(b"-") {
            self.note_error(error, context);
            if let Some(why) = error.strip_prefix(b"NOPERM ") {
                let why = String::from_utf8_lossy(&why[..why.len().min(256)]);
                context.note_denial("command or script", &why.trim_end().replace(char::is_control, " "));
            }
        }
        if self.is_wanted() {
            context.out.extend_from_slice(reply);
        }
    }

    /// Ends the connection against the client's will.
    #[cold]
    pub(super) fn drop_client(&mut self, reason: DropReason, detail: &'static str) {
        if !self.has_ended() {
            self.drop_cause = Some((reason, detail));
        }
        self.end();
    }

    /// Sends no further reply.
    pub(super) fn mute(&mut self) {
        self.mode = ReplyMode::Off;
    }

    /// Counts an error reply, and reports it if it is that of a limit.
    fn note_error(&mut self, error: &[u8], context: &mut ProcessorContext<'_>) {
        context.shared.counts.note_error(error);
        let unit = || self.refused.pop_front().unwrap_or_else(|| self.last_command().to_uppercase());
        let refusal = Refusal::of(error, unit, context.user());
        context.shared.refusals.extend(refusal);
    }

    /// Whether the client wants the next reply.
    fn is_wanted(&mut self) -> bool {
        let mode = self.mode;
        if mode == ReplyMode::Skip {
            self.mode = ReplyMode::On;
        }
        mode == ReplyMode::On
    }
}
