//! Data commands and transactions: how they form batches, and what becomes of their outcomes.

use super::{Ask, CommandProcessor, OUTPUT_BYTES_MAX, TIMEOUT_MAX, Work};
use crate::command::ConnectionCommand;
use crate::error::{self, Error};
use crate::keyspace::{self, Task};
use crate::resp::reply::{OK, Reply};
use crate::run::{BatchStep, CommandRef, EndedRef, Failure, Queued, Route};
use crate::session::context::ProcessorContext;
use crate::session::failure::overload;
use crate::session::replies::Pending;
use crate::session::transaction::Slot;
use crate::session::{blocking, scripts};
use bytes::Bytes;
use synod_gateway::front::DropReason;
use synod_proto::kv::{Op, Query};
use synod_proto::versions::Capability;
use synod_proto::wire::{Code, Outcome, RequestOp, Served};
use synod_redis::encoded::{OutcomeRef, Strings};

/// Whether a command shares its requests with no other.
#[inline]
pub(super) fn runs_alone(command: &CommandRef<'_>) -> bool {
    command.route == Route::Paged || blocking::may_block(command)
}

/// From commands to units.
impl CommandProcessor {
    #[inline]
    pub(super) fn run_data(&mut self, command: &CommandRef<'_>, context: &mut ProcessorContext<'_>) -> Option<Ask> {
        if command.route != Route::Script {
            return self.run_resolved(command, context);
        }
        match scripts::resolve(command, context, |command, context| self.run_resolved(command, context)) {
            Ok(ask) => return ask,
            Err(error) if self.transaction.is_open() => self.queue(ConnectionCommand::Invalid(error), context),
            Err(error) => self.reply(&error.into(), context),
        }
        None
    }

    #[inline]
    fn run_resolved(&mut self, command: &CommandRef<'_>, context: &mut ProcessorContext<'_>) -> Option<Ask> {
        if self.transaction.is_open() {
            let reply = self.transaction.queue_data(command, self.request_bytes);
            self.reply(&reply, context);
            return None;
        }
        if self.tracking.is_on() && self.track_command(command, context) {
            return None;
        }
        if runs_alone(command) {
            return self.run_alone(command, context);
        }

        self.replies.push(Pending::Command);
        self.batch.add(self.db, command);
        None
    }

    /// Tracks the keys of a command outside a transaction. Returns whether it has added it to the batch as an observed unit.
    #[cold]
    fn track_command(&mut self, command: &CommandRef<'_>, context: &mut ProcessorContext<'_>) -> bool {
        let kept = [command.keep()];
        let is_observed = !runs_alone(command) && self.tracking.must_observe(&kept, self.batch.is_empty());
        if is_observed {
            let mut commands = Queued::default();
            commands.push(command);
            let (commands, pending) = self.tracking.observe(commands, None);
            self.batch.add_transaction(self.db, commands, &[]);
            self.replies.push(pending);
        } else if !blocking::may_block(command) {
            self.tracking.on_unit(&kept, self.db, context);
        }
        is_observed
    }

    /// Runs a data command that cannot share a batch with others: one that blocks, or concerns all keys.
    #[cold]
    fn run_alone(&mut self, command: &CommandRef<'_>, context: &mut ProcessorContext<'_>) -> Option<Ask> {
        let kept = command.keep();

        if command.route == Route::Blocking {
            let is_due = self.blocking.begin(self.profile.connection(), self.db, kept, context);
            return if is_due { self.attempt(context) } else { None };
        }

        self.unlogged_flush = keyspace::flushed_databases(&kept, self.db);
        if keyspace::needs_task(&kept) {
            match Task::new(&kept, self.db, context.shared, context.node.unix_us()) {
                Ok(task) => return self.go_on_keyspace(Box::new(task), context),
                Err(error) => self.reply(&error.into(), context),
            }
            return None;
        }

        self.replies.push(Pending::Command);
        self.batch.add(self.db, command);
        self.begin_batch(context)
    }

    /// Runs the blocked command once. A read is tracked before each of its attempts.
    pub(super) fn attempt(&mut self, context: &mut ProcessorContext<'_>) -> Option<Ask> {
        let command = self.blocking.attempt()?;
        if self.tracking.is_on() && !command.spec.is_write() {
            self.tracking.on_command(command, self.db, context);
        }
        let timeout = context.shared.timeout();
        let (receipt, requests) = context.shared.deliveries.issue(self.db, command, timeout).unzip();
        self.receipt = receipt;
        self.add_attempt(requests.unwrap_or_default());
        self.begin_batch(context)
    }

    fn add_attempt(&mut self, receipt_requests: Vec<(Bytes, Bytes)>) {
        if let Some(command) = self.blocking.attempt() {
            command.lend(|command| self.batch.add(self.db, &command));
            self.batch.set_receipt_requests(receipt_requests);
            self.replies.push(Pending::Attempt);
        }
    }

    /// Runs EXEC. The transaction goes to the cluster, unless it is aborted or this node can answer all of it.
    pub(super) fn exec(&mut self, context: &mut ProcessorContext<'_>) -> Option<Ask> {
        let is_watching = !self.watches.keys().is_empty();
        let reply = match self.transaction.close() {
            // A client that watches keys expects a null reply, and retries. Any other client might overlook that, and
            // so gets an error.
            Some(_) if is_watching && self.watches.must_abort() => Reply::NullArray,
            Some((commands, slots)) if !self.watches.must_abort() => {
                if is_watching || !slots.iter().all(Slot::is_local) {
                    return self.add_transaction(commands, slots, context);
                }
                self.committed(slots, Strings::default(), context)
            }
            _ => Error::new("EXECABORT Transaction discarded because of previous errors.").into(),
        };

        self.reply(&reply, context);
        None
    }

    /// A transaction runs at once if it watches keys, or concerns the connection by more than SELECT.
    fn add_transaction(
        &mut self,
        commands: Queued,
        slots: Vec<Slot>,
        context: &mut ProcessorContext<'_>,
    ) -> Option<Ask> {
        let is_watching = !self.watches.keys().is_empty();
        let has_local_commands = slots.iter().any(Slot::is_local);
        if has_local_commands && !is_watching && !self.tracking.is_on() && !slots.iter().any(Slot::ends_batch) {
            self.add_selecting(commands, slots);
            return None;
        }

        let runs_now = is_watching || has_local_commands;
        let tracked = if self.tracking.is_on() { commands.to_commands() } else { Vec::new() };
        let (commands, pending) = if self.tracking.must_observe(&tracked, self.batch.is_empty()) {
            self.tracking.observe(commands, Some(slots))
        } else {
            self.tracking.on_unit(&tracked, self.db, context);
            (commands, Pending::Transaction(slots))
        };
        self.batch.add_transaction(self.db, commands, self.watches.keys());
        self.replies.push(pending);
        if runs_now { self.begin_batch(context) } else { None }
    }

    /// Adds a transaction with a SELECT, which is how a replication stream changes the database before a transaction or
    /// script. The connection follows it at once, so that later commands can join the batch.
    #[cold]
    fn add_selecting(&mut self, commands: Queued, mut slots: Vec<Slot>) {
        let previous_db = self.db;
        self.batch.add_transaction(previous_db, commands, &[]);

        for slot in &mut slots {
            if let Some(db) = slot.selected_db() {
                self.db = db;
                *slot = Slot::Data;
            }
        }
        self.replies.push(if self.db == previous_db {
            Pending::Transaction(slots)
        } else {
            Pending::Selecting { slots, previous_db }
        });
    }

    /// Such a transaction has failed, and `later_replies` are due after its own.
    #[cold]
    fn take_back_select(&mut self, previous_db: u8, later_replies: usize) {
        self.db = previous_db;
        self.pipeline.note_lost_select();
        if later_replies > 0 {
            self.close_behind_select();
        }
    }

    /// The commands that a client has sent behind a failed transaction were meant for the database that it selects, but
    /// those that it sends after the error are meant for the previous one. The node cannot tell where the former end, so
    /// it closes a connection that has sent any.
    #[cold]
    pub(super) fn close_behind_select(&mut self) {
        self.replies.drop_client(DropReason::Unavailable, "a transaction with a SELECT has failed within a pipeline");
    }
}

/// From units to replies.
impl CommandProcessor {
    pub(super) fn begin_batch(&mut self, context: &mut ProcessorContext<'_>) -> Option<Ask> {
        self.batch.prepare(self.protocol(), context.grants(), self.profile.shared_address());
        self.batch.set_spare_bytes(context.node.spare_reply_bytes());
        self.deadline = context.service_time() + context.shared.timeout();
        let next = self.batch.ask();
        self.go_on(next, context)
    }

    pub(super) fn on_batch(&mut self, outcome: Outcome, context: &mut ProcessorContext<'_>) -> Option<Ask> {
        if let Outcome::Done(Served::Done(done)) = &outcome {
            self.blocking.note_revision(done.revision);
            self.tracking.note_revision(done.revision);
        }
        self.batch.set_spare_bytes(context.node.spare_reply_bytes());
        let next = self.batch.on_outcome(outcome);
        self.go_on(next, context)
    }

    /// Drives the batch until it needs the cluster, has ended or has failed. Writes the replies of its units on the
    /// way.
    fn go_on(&mut self, mut next: BatchStep, context: &mut ProcessorContext<'_>) -> Option<Ask> {
        let failure = loop {
            let timeout = self.deadline.since(context.service_time());
            match next {
                // The batch has used up its time on retries, as when a reply keeps outgrowing its reservation.
                BatchStep::Ask(_) if timeout.is_zero() => break overload("others change the same keys"),
                BatchStep::Ask(mut op) => {
                    // Only a pipeline of plain SETs becomes a transaction, and an undo may take back each of them alone.
                    if let RequestOp::Write(Op::Txn(sets)) = &mut op {
                        sets.is_divisible = Capability::ContinuedRevisions.is_in(context.node.version());
                    }
                    let timeout = TIMEOUT_MAX.min(timeout + op.transfer_time());
                    self.deadline = context.service_time() + timeout;
                    self.work = Work::Batch;
                    return Some(Ask::Cluster { op, timeout });
                }
                BatchStep::Failed(failure) => break failure,
                BatchStep::Ended(ends) => {
                    while let Some(unit) = self.batch.take_refused() {
                        self.replies.note_refused(unit);
                    }
                    self.pipeline.note_changes(self.batch.has_changed_keys());
                    ends.for_each(|ended| self.end_unit(ended, context));
                }
            }

            if self.batch.is_empty() {
                self.batch.clear();
                return None;
            }
            // The client is not reading its replies, so refuse the remaining units.
            if context.unread_bytes() > OUTPUT_BYTES_MAX {
                self.abandon_batch(0, error::UNREAD, error::UNREAD, context);
                return None;
            }

            // The next request of the batch gets a full timeout again.
            self.deadline = context.service_time() + context.shared.timeout();
            next = self.batch.ask();
        };

        // A blocked command that has found an element, but no memory for its reply, goes on waiting instead of failing.
        let lacks_space = failure.code == Code::Busy && !failure.is_unknown && self.batch.needs_space();
        if lacks_space && self.blocking.wait_for_space(&mut self.replies, context) {
            self.replies.pop();
            self.batch.clear();
            return None;
        }

        let (error, rest) = self.fail(&failure, context.now);
        self.abandon_batch(self.batch.part(), error, rest, context);
        None
    }

    fn abandon_batch(&mut self, failed: usize, error: Error, rest: Error, context: &mut ProcessorContext<'_>) {
        if let Some((previous_db, later_replies)) = self.replies.first_selecting() {
            self.take_back_select(previous_db, later_replies);
        }
        self.replies.fail(failed, error, rest, context);
        self.batch.clear();
        self.blocking.end(context.shared);
        // An open transaction began after the failed commands, and must not run without them.
        self.transaction.break_off();
    }

    /// Writes the reply of the first unit, and those that have waited only for it.
    #[inline]
    fn end_unit(&mut self, ended: EndedRef<'_>, context: &mut ProcessorContext<'_>) {
        match self.replies.pop() {
            Pending::Command => self.replies.write_ended(ended, context),
            pending => self.end_other_unit(pending, ended, context),
        }
        self.replies.write_ready(context);
    }

    fn end_other_unit(&mut self, pending: Pending, ended: EndedRef<'_>, context: &mut ProcessorContext<'_>) {
        match (pending, ended) {
            (Pending::Attempt, EndedRef::Program(OutcomeRef::Blocked(words))) => {
                self.blocking.wait_again(words.map(Bytes::copy_from_slice).collect(), &mut self.replies, context);
            }
            // The error may come from storing the receipt, for example if the store is over its quota. Workers must
            // still be able to empty their queues then, so try again without a receipt.
            (Pending::Attempt, EndedRef::Program(OutcomeRef::Reply([b'-', ..]))) if self.receipt.is_some() => {
                self.receipt = None;
                self.add_attempt(Vec::new());
            }
            (Pending::Attempt, ended) => {
                if let EndedRef::Program(OutcomeRef::Reply(reply)) = ended
                    && let Some(command) = self.blocking.command()
                    && command.spec.is_write()
                    && !reply.starts_with(b"-")
                {
                    // The command has taken an element, which a drain must wait for and the worker has yet to confirm.
                    let deliveries = &mut context.shared.deliveries;
                    deliveries.handed_out_at = Some(context.now);
                    if self.receipt.is_some() && deliveries.is_job(self.db, command, reply) {
                        self.delivered = self.receipt;
                    }
                }
                self.blocking.end(context.shared);
                self.replies.write_ended(ended, context);
            }
            (
                Pending::Transaction(slots) | Pending::Selecting { slots, .. },
                EndedRef::Program(OutcomeRef::Committed(replies)),
            ) => {
                let reply = self.committed(slots, replies, context);
                self.replies.write(&reply, context);
            }
            (Pending::Selecting { previous_db, .. }, ended) => {
                self.take_back_select(previous_db, self.replies.pending());
                self.replies.write_ended(ended, context);
            }
            (Pending::Observed { slots, is_cached }, EndedRef::Program(OutcomeRef::Committed(replies))) => {
                let replies = Vec::from_iter(replies);
                // For CLIENT TRACKING, the transaction was wrapped in two commands, OBSERVE and REPORT, whose replies
                // the client must not see.
                let (replies, report) = match &replies[..] {
                    [_, replies @ .., report] => (replies, *report),
                    _ => (&[][..], &[][..]),
                };
                self.tracking.on_report(report, is_cached, context);

                // Without slots, the client has sent a single command and no MULTI, so it expects that command's own
                // reply.
                if let (None, [reply]) = (&slots, replies) {
                    return self.replies.write_encoded(reply, context);
                }
                let reply = self.committed(slots.unwrap_or_default(), replies.iter().copied(), context);
                self.replies.write(&reply, context);
            }
            // A SELECT that the connection has not followed yet. If a watched key has aborted it, the pipeline goes on, as
            // in Redis.
            (Pending::Transaction(slots) | Pending::Observed { slots: Some(slots), .. }, ended) => {
                let selects_other = slots.iter().rev().find_map(Slot::selected_db).is_some_and(|db| db != self.db);
                if selects_other && !matches!(ended, EndedRef::Program(OutcomeRef::Aborted)) {
                    self.pipeline.note_lost_select();
                }
                self.replies.write_ended(ended, context);
            }
            (_, ended) => self.replies.write_ended(ended, context),
        }
    }

    /// Builds the reply to EXEC. It merges the `replies` of the commands that the cluster has run with those of the
    /// connection commands, which run here and now. `slots` says where each reply comes from.
    fn committed<'a>(
        &mut self,
        slots: Vec<Slot>,
        mut replies: impl Iterator<Item = &'a [u8]> + Clone,
        context: &mut ProcessorContext<'_>,
    ) -> Reply {
        let count = slots.len();
        let mut items = Vec::with_capacity(replies.clone().map(<[u8]>::len).sum());
        for slot in slots {
            let encoded = if let Slot::Local(_) = slot { None } else { replies.next() };
            // The reply that this node makes itself. `None` means that the cluster's reply is passed on unchanged.
            let local = match slot {
                Slot::Data => None,
                Slot::Local(_) if items.len() > OUTPUT_BYTES_MAX => Some(error::REPLY_TOO_LONG.into()),
                Slot::Both(command) | Slot::Local(command) => Some(self.answer(*command, context)),
            };

            match (local, encoded) {
                (None, Some(encoded)) => items.extend_from_slice(encoded),
                (local, _) => local.unwrap_or(Reply::Null).write(self.protocol(), &mut items),
            }
        }
        Reply::Written { count, items }
    }
}

/// Commands that send requests of their own. Each request gets a full timeout.
impl CommandProcessor {
    /// Runs WATCH. A read of no keys finds the revision from which they are watched.
    pub(super) fn watch(&mut self, names: &[Bytes], context: &mut ProcessorContext<'_>) -> Option<Ask> {
        let needs_revision = self.watches.begin(names, self.db);
        if needs_revision == Ok(true) {
            return Some(self.ask(Work::Watch, RequestOp::Query(Query::Keys(Vec::new())), context));
        }
        self.end_watch(needs_revision.map(drop), context);
        None
    }

    /// Writes the reply to WATCH.
    pub(super) fn end_watch(&mut self, result: Result<(), Error>, context: &mut ProcessorContext<'_>) {
        match result {
            Ok(()) => self.reply(&OK, context),
            Err(error) => {
                self.watches.note_failure();
                self.reply(&error.into(), context);
            }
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
        let Err(failure) = received else {
            return self.go_on_keyspace(task, context);
        };

        let reply = self.fail(&failure, context.now).0.into();
        self.reply(&reply, context);
        None
    }

    /// Sends the next request of a command on all keys, or writes its reply.
    fn go_on_keyspace(&mut self, task: Box<Task>, context: &mut ProcessorContext<'_>) -> Option<Ask> {
        let Some(op) = task.next_op() else {
            let reply = task.into_reply(&mut context.shared.cursors);
            self.reply(&reply, context);
            return None;
        };
        Some(self.ask(Work::Keyspace(task), op, context))
    }

    pub(super) fn ask(&mut self, work: Work, op: RequestOp, context: &ProcessorContext<'_>) -> Ask {
        self.work = work;
        Ask::Cluster { op, timeout: context.shared.timeout() }
    }
}
