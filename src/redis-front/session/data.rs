//! Data commands: how they form batches, and how their replies are written in order.

use super::context::ProcessorContext;
use super::pending::Pending;
use super::processor::{CommandProcessor, OUTPUT_BYTES_MAX, TIMEOUT_MAX};
use super::work::{Ask, Work, overload};
use super::{blocking, scripts};
use crate::channels::Topic;
use crate::command::ConnectionCommand;
use crate::error::{self, Error};
use crate::keyspace::{self, Task};
use crate::resp::Reply;
use crate::run::{BatchStep, CommandRef, Ended, EndedRef, Failure, Route, Split};
use bytes::Bytes;
use synod_proto::wire::{Code, Outcome, Served};
use synod_redis::encoded::OutcomeRef;
use synod_redis::program;
use synod_redis::subscribers::Kind;

/// Maximum number of replies that wait for one batch, including each QUEUED.
const PENDING_MAX: usize = 8192;

const WRONG_REPLY: Error = error::fixed("ERR the leader sent the reply to another request");

/// The channel, if the command is PUBLISH or SPUBLISH.
#[inline]
pub(super) fn published(command: &CommandRef<'_>) -> Option<Topic> {
    (command.route == Route::Publish).then(|| {
        let kind = if command.spec.name == "publish" { Kind::Channel } else { Kind::Shard };
        Topic { kind, name: Bytes::copy_from_slice(command.words[1]) }
    })
}

/// A corrected reply to PUBLISH, if a peer runs an older build. As the leader, it may have counted only its own
/// subscribers.
pub(super) fn receivers(channel: &Topic, reply: &[u8], context: &ProcessorContext<'_>) -> Option<Reply> {
    let exchange = Some(&context.shared.subscribers.exchange).filter(|exchange| exchange.has_older_peers())?;
    let at_leader: usize = str::from_utf8(reply.strip_prefix(b":")?).ok()?.trim_end().parse().ok()?;
    Some(Reply::count(at_leader.max(exchange.totals.receivers(channel.kind, &channel.name))))
}

/// Whether a command shares its requests with no other.
#[inline]
pub(super) fn runs_alone(command: &CommandRef<'_>) -> bool {
    command.route == Route::Paged || blocking::may_block(command) || Split::may_concern(command)
}

impl CommandProcessor {
    /// The memory that the current request must reserve for its reply, bytes. Only programs that may write need any.
    pub(crate) fn reply_bytes_max(&self) -> usize {
        self.batch.reply_bytes_max().unwrap_or(0)
    }

    pub(super) fn has_room_in_batch(&self) -> bool {
        self.pending.len() < PENDING_MAX
    }

    #[inline]
    pub(super) fn data_joins_batch(&self, command: &CommandRef<'_>) -> bool {
        self.batch.has_room(command.bytes) && !runs_alone(command)
    }

    #[inline]
    pub(super) fn run_data(&mut self, command: &CommandRef<'_>, context: &mut ProcessorContext<'_>) -> Option<Ask> {
        if command.route != Route::Script {
            return self.run_resolved(command, context);
        }
        let resolved = scripts::resolve(command, context, |command, context| self.run_resolved(command, context));
        resolved.unwrap_or_else(|error| self.run(ConnectionCommand::Invalid(error).into(), context))
    }

    #[inline]
    fn run_resolved(&mut self, command: &CommandRef<'_>, context: &mut ProcessorContext<'_>) -> Option<Ask> {
        if self.transaction.is_some() {
            self.queue_data(command, context);
            return None;
        }
        if self.tracking.is_some() && self.track_command(command, context) {
            return None;
        }
        if runs_alone(command) {
            return self.run_alone(command, context);
        }
        self.pending.push_back(published(command).map_or(Pending::Command, Pending::Publish));
        self.batch.add(self.db, command);
        None
    }

    #[cold]
    fn run_alone(&mut self, command: &CommandRef<'_>, context: &mut ProcessorContext<'_>) -> Option<Ask> {
        let (kept, has_programs) = (command.keep(), context.node.has_programs());
        if command.route == Route::Blocking {
            return self.block(kept, context);
        } else if command.route == Route::Paged && !(has_programs && keyspace::is_quick_in_program(&kept)) {
            match Task::new(&kept, self.db, has_programs, &context.shared.cursors, context.node.unix_us()) {
                Ok(task) => return self.go_on_keyspace(Box::new(task), context),
                Err(error) => self.reply(&error.into(), context),
            }
            return None;
        } else if let Some((split, steps)) = Split::of(&kept, has_programs) {
            self.pending.push_back(Pending::Split(Box::new(split)));
            steps.iter().for_each(|step| step.lend(|step| self.batch.add(self.db, &step)));
            self.batch.run_singly();
        } else {
            self.pending.push_back(Pending::Command);
            self.batch.add(self.db, command);
        }
        self.begin_batch(context)
    }

    pub(super) fn begin_batch(&mut self, context: &mut ProcessorContext<'_>) -> Option<Ask> {
        let watched = (!self.watches_by_revision(context)).then(|| self.watched.clone());
        self.batch.prepare(self.protocol, context.grants(), watched);
        self.batch.set_spare_bytes(context.spare_reply_bytes());
        self.deadline = context.service_time() + context.shared.timeout();
        let next = self.batch.ask(context.unix_ms());
        self.go_on(next, context)
    }

    pub(super) fn on_batch(&mut self, outcome: Outcome, context: &mut ProcessorContext<'_>) -> Option<Ask> {
        if let Some(blocked) = &mut self.blocked {
            blocked.note_revision(&outcome);
        }
        if let (Some(tracking), Outcome::Done(Served::Done(done))) = (&mut self.tracking, &outcome) {
            tracking.revision_seen = tracking.revision_seen.max(done.revision);
        }
        self.batch.set_spare_bytes(context.spare_reply_bytes());
        let unix_ms = context.unix_ms();
        let next = self.batch.on_outcome(outcome, &mut context.shared.runner, unix_ms);
        self.go_on(next, context)
    }

    fn go_on(&mut self, mut next: BatchStep, context: &mut ProcessorContext<'_>) -> Option<Ask> {
        let failure = loop {
            let timeout = self.deadline.since(context.service_time());
            match next {
                BatchStep::Ask(_) if timeout.is_zero() => break overload("others change the same keys"),
                BatchStep::Ask(op) => {
                    let timeout = TIMEOUT_MAX.min(timeout + op.transfer_time());
                    self.deadline = context.service_time() + timeout;
                    self.work = Work::Batch;
                    return Some(Ask::Cluster { op, timeout });
                }
                BatchStep::Failed(failure) => break failure,
                BatchStep::Ended(ends) => {
                    self.is_watch_broken |= self.batch.saw_watched_change() && !self.watched.is_empty();
                    self.pipeline.has_changed_keys |= self.batch.has_changed_keys();
                    ends.for_each(|ended| self.end_unit(ended, context));
                }
            }
            if self.batch.is_empty() {
                self.batch.clear();
                return None;
            }
            if context.unread_bytes() > OUTPUT_BYTES_MAX && !matches!(self.pending.front(), Some(Pending::Split(_))) {
                self.abandon_batch(0, (error::UNREAD, error::UNREAD), context);
                return None;
            }
            // The next request of the batch gets a full timeout again.
            self.deadline = context.service_time() + context.shared.timeout();
            next = self.batch.ask(context.unix_ms());
        };
        let lacks_space = failure.code == Code::Busy && !failure.is_unknown && self.batch.needs_space();
        if lacks_space && self.wait_for_space(context) {
            self.pending.pop_front();
            self.batch.clear();
            return None;
        }
        // Earlier steps of the same command may have changed keys.
        let is_half_done = matches!(self.pending.front(), Some(Pending::Split(_))) && self.batch.has_changed_keys();
        let errors = self.fail(&Failure { is_unknown: failure.is_unknown || is_half_done, ..failure }, context.now);
        self.abandon_batch(self.batch.part(), errors, context);
        None
    }

    /// Ends all units with an error. The first `failed` of them get `error`, and the others get `rest`.
    fn abandon_batch(&mut self, mut failed: usize, (error, rest): (Error, Error), context: &mut ProcessorContext<'_>) {
        while let Some(pending) = self.pending.pop_front() {
            let reply = match pending {
                Pending::Ready(reply) => reply,
                _ if failed == 0 => rest.clone().into(),
                _ => {
                    failed -= 1;
                    error.clone().into()
                }
            };
            self.write(&reply, context);
        }
        self.batch.clear();
        self.end_block(context.shared);
        // An open transaction began after the failed commands, and must not run without them.
        self.break_transaction();
    }

    /// Writes the reply of the first unit, and those that have waited only for it.
    #[inline]
    fn end_unit(&mut self, ended: EndedRef<'_>, context: &mut ProcessorContext<'_>) {
        match self.pending.pop_front().expect("every unit has a reply that is due") {
            Pending::Command => self.write_ended(ended, context),
            pending => self.end_other_unit(pending, ended, context),
        }
        while let Some(Pending::Ready(_)) = self.pending.front()
            && let Some(Pending::Ready(reply)) = self.pending.pop_front()
        {
            self.write(&reply, context);
        }
    }

    fn end_other_unit(&mut self, pending: Pending, ended: EndedRef<'_>, context: &mut ProcessorContext<'_>) {
        match (pending, ended) {
            (Pending::Split(mut split), ended) => match split.add(ended.keep()) {
                Some(Ended::Reply(reply)) => self.write(&reply, context),
                Some(Ended::Program(program::Outcome::Reply(error))) => self.write_encoded(&error, context),
                Some(Ended::Program(_)) => self.write(&WRONG_REPLY.into(), context),
                None => self.pending.push_front(Pending::Split(split)),
            },
            (Pending::Attempt, EndedRef::Program(OutcomeRef::Blocked(words))) => {
                self.wait_again(words.map(Bytes::copy_from_slice).collect(), context)
            }
            (Pending::Attempt, ended) => {
                self.end_block(context.shared);
                self.write_ended(ended, context);
            }
            (Pending::Transaction(slots), EndedRef::Program(OutcomeRef::Committed(replies))) => {
                let reply = self.committed(slots, replies, context);
                self.write(&reply, context);
            }
            (Pending::Observed(observed), EndedRef::Program(OutcomeRef::Committed(replies))) => {
                self.end_observed(*observed, replies, context)
            }
            (Pending::Publish(channel), EndedRef::Program(OutcomeRef::Reply(reply))) => {
                match receivers(&channel, reply, context) {
                    Some(count) => self.write(&count, context),
                    None => self.write_encoded(reply, context),
                }
            }
            (_, ended) => self.write_ended(ended, context),
        }
    }

    #[inline]
    fn write_ended(&mut self, ended: EndedRef<'_>, context: &mut ProcessorContext<'_>) {
        match ended {
            EndedRef::Reply(reply) => self.write(reply, context),
            EndedRef::Program(OutcomeRef::Reply(reply)) => self.write_encoded(reply, context),
            EndedRef::Program(OutcomeRef::Aborted | OutcomeRef::Blocked(_)) => self.write(&Reply::NullArray, context),
            EndedRef::Program(OutcomeRef::NeedsScript(_)) => self.write(&error::NO_SCRIPT.into(), context),
            EndedRef::Program(OutcomeRef::Committed(_) | OutcomeRef::NeedsSpace(_)) => {
                self.write(&WRONG_REPLY.into(), context)
            }
        }
    }

    pub(super) fn write_encoded(&mut self, reply: &[u8], context: &mut ProcessorContext<'_>) {
        if let Some(error) = reply.strip_prefix(b"-") {
            self.note_error(error, context);
            if let Some(why) = error.strip_prefix(b"NOPERM ") {
                let why = String::from_utf8_lossy(&why[..why.len().min(256)]);
                context.note_denial("command or script", &why.trim_end().replace(char::is_control, " "));
            }
        }
        if self.wants_reply() {
            context.out.extend_from_slice(reply);
        }
    }

    pub(super) fn on_keyspace(
        &mut self,
        mut task: Box<Task>,
        outcome: Outcome,
        context: &mut ProcessorContext<'_>,
    ) -> Option<Ask> {
        let received =
            Failure::check(outcome).and_then(|done| task.receive(done).map_err(|_| Failure::unexpected(Code::Other)));
        self.pipeline.has_changed_keys |= task.has_changed_keys();
        match received {
            Ok(()) => self.go_on_keyspace(task, context),
            // Only the announcement of the flush has failed. Tracking clients still get an invalidation for each
            // deleted key.
            Err(_) if task.is_announcing() => {
                self.reply(&crate::resp::reply::OK, context);
                None
            }
            Err(failure) => {
                let (error, _) = self.fail(&failure, context.now);
                self.reply(&error.into(), context);
                None
            }
        }
    }

    /// Sends the next request of a command on all keys, or writes its reply. Each request gets a full timeout.
    fn go_on_keyspace(&mut self, task: Box<Task>, context: &mut ProcessorContext<'_>) -> Option<Ask> {
        let Some(op) = task.next_op() else {
            let reply = task.into_reply(&mut context.shared.cursors);
            self.reply(&reply, context);
            return None;
        };
        self.work = Work::Keyspace(task);
        let timeout = context.shared.timeout();
        Some(Ask::Cluster { op, timeout })
    }
}
