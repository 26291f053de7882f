//! The owner of a connection's components, and its interface: what it waits for, and the events that end a wait.
//!
//! `input` reads requests, and `dispatch` decides what becomes of each. `data` runs those that need the cluster, and
//! `answers` the others.

mod answers;
mod data;
mod dispatch;
mod input;

use super::blocking::Blocking;
use super::context::ProcessorContext;
use super::failure::{Pipeline, Scope};
use super::item::OwnedItem;
use super::peers::Prepared;
use super::profile::Profile;
use super::pubsub::Pubsub;
use super::replies::Replies;
use super::tracking::Tracking;
use super::transaction::Transaction;
use super::watches::Watches;
use crate::command::table::LastRow;
use crate::deliveries::Receipt;
use crate::error::Error;
use crate::keyspace::Task;
use crate::questions::Question;
use crate::request_memory::Reservation;
use crate::resp::reader::REQUEST_BYTES_MAX;
use crate::resp::{Protocol, Reader, Reply};
use crate::run::{Batch, Failure};
use crate::shared::{Shared, Signal};
use bytes::Bytes;
use std::time::Duration;
use synod_gateway::front::{DropCause, DropReason};
use synod_paxos::time::Time;
use synod_proto::kv::command::VALID_MS_MAX;
use synod_proto::wire::{Code, Outcome, RequestOp};

/// The maximum timeout of a request. A write stays valid for a second beyond its deadline, and for a minute at most. A
/// retry after that might not find out whether an earlier attempt has run.
pub const TIMEOUT_MAX: Duration = Duration::from_millis(VALID_MS_MAX - 1_000);
/// While a connection has this many bytes of unread replies, its commands are refused.
pub const OUTPUT_BYTES_MAX: usize = 64 << 20;

/// One connection.
#[derive(Debug, Default)]
pub struct CommandProcessor {
    reader: Reader,
    last_row: LastRow,
    /// Memory of the last request that was read.
    request_bytes: usize,
    reservation: Reservation,
    /// A request that has been read but cannot run yet, because earlier requests or its own preparation must end first.
    ahead: Option<OwnedItem>,
    /// Whether the cluster has all commands, as of the last [`CommandProcessor::receive`].
    is_upgraded: bool,
    db: u8,
    /// The units that have not ended.
    batch: Batch,
    /// When the batch is given up.
    deadline: Time,
    work: Work,
    /// The receipt that the last attempt of a blocked command has asked for.
    receipt: Option<Receipt>,
    /// The receipt of the job that the last step has written. The owner takes it out.
    pub(crate) delivered: Option<Receipt>,
    /// The databases of a flush that has just begun, in words. The owner takes them out, and logs who has asked.
    pub(crate) unlogged_flush: Option<String>,

    profile: Profile,
    replies: Replies,
    pipeline: Pipeline,
    prepared: Prepared,
    transaction: Transaction,
    watches: Watches,
    blocking: Blocking,
    pubsub: Pubsub,
    tracking: Tracking,
}

/// What a session needs in order to go on.
#[derive(Debug, PartialEq)]
pub enum Ask {
    /// The outcome of a request, for [`CommandProcessor::on_outcome`].
    Cluster {
        /// What is asked.
        op: RequestOp,
        /// The time for it.
        timeout: Duration,
    },
    /// The answers of the other members, for [`CommandProcessor::on_answers`]. Only [`CommandProcessor::receive`] asks for
    /// this.
    Peers(Question),
}

/// The purpose of the open [`Ask`].
#[derive(Debug, Default)]
enum Work {
    #[default]
    Nothing,
    Batch,
    Watch,
    Keyspace(Box<Task>),
    /// A read that brings this node up to date, before the next request runs or a blocked command times out.
    CatchUp,
    Peers(Question),
}

/// Its state.
impl CommandProcessor {
    /// A new connection, with its number and the address of the client.
    pub fn new(id: u64, address: String, now: Time) -> CommandProcessor {
        CommandProcessor::of(Profile::new(id, address, now))
    }

    pub(crate) fn of(profile: Profile) -> CommandProcessor {
        CommandProcessor { pubsub: Pubsub::new(profile.connection()), profile, ..CommandProcessor::default() }
    }

    /// Whether a command is in progress, so that the input must wait.
    pub fn is_waiting(&self) -> bool {
        self.is_asking() || self.is_blocked() || self.pubsub.is_waiting()
    }

    /// Whether there is nothing to do without further input.
    pub(crate) fn needs_input(&self) -> bool {
        !self.is_waiting() && self.ahead.is_none() && !self.has_ended()
    }

    /// Whether the connection must be closed after its output is sent.
    pub fn has_ended(&self) -> bool {
        self.replies.has_ended()
    }

    /// Whether the connection has a blocked command.
    pub(crate) fn is_blocked(&self) -> bool {
        self.blocking.is_blocked()
    }

    /// Whether a blocked command has had to wait. If the client is gone, the command must not take an element.
    pub(crate) fn has_waited(&self) -> bool {
        self.blocking.has_waited()
    }

    /// Whether a command only waits for this node to apply something, so that the connection may be closed without losing a reply.
    pub(crate) fn is_parked(&self) -> bool {
        (self.has_waited() || self.is_blocked() && self.has_ended()) && !self.is_asking()
    }

    /// When [`CommandProcessor::on_timeout`] is due.
    pub fn timeout(&self) -> Option<Time> {
        self.blocking.timeout()
    }

    /// How many bytes of a long word are missing, if the input has `held` bytes; 0: unknown.
    pub fn missing(&self, held: usize) -> usize {
        self.reader.missing(held)
    }

    /// Bytes that were taken from the input for the next command. A large one counts in [`CommandProcessor::held_bytes`].
    pub(crate) fn parsed_bytes(&self) -> usize {
        match self.next_command_bytes() {
            bytes @ 1..=REQUEST_BYTES_MAX => bytes.saturating_sub(self.reader.open_word_bytes()),
            _ => 0,
        }
    }

    /// Bytes of subscriptions and tracked keys, and of the commands that wait for EXEC or are in progress.
    pub(crate) fn held_bytes(&self) -> usize {
        (if let Work::Keyspace(task) = &self.work { task.held_bytes() } else { 0 })
            + self.command_bytes()
            + self.prepared.held_bytes()
            + self.pubsub.held_bytes()
            + self.tracking.bytes()
    }

    /// The memory that the current request must reserve for its reply, bytes. Only programs that may write need any.
    pub(crate) fn reply_bytes_max(&self) -> usize {
        self.batch.reply_bytes_max().unwrap_or(0)
    }

    pub(crate) fn client_name(&self) -> Option<&str> {
        self.profile.given_name()
    }

    /// Whether the client gets messages or invalidations.
    pub(crate) fn gets_pushes(&self) -> bool {
        self.pubsub.is_subscriber() || self.tracking.is_on()
    }

    /// Whether the latest command is one of the short reads that join no batch.
    pub(crate) fn reads_keyspace(&self) -> bool {
        self.ahead.is_none() && matches!(self.replies.last_command(), "scan" | "dbsize" | "randomkey")
    }

    /// The question whose answers the session waits for.
    pub(crate) fn open_question(&self) -> Option<&Question> {
        if let Work::Peers(question) = &self.work { Some(question) } else { None }
    }

    /// Whether it waits for the rest of a large request, whose memory other clients may need.
    pub(crate) fn awaits_large_request(&self) -> bool {
        !self.reservation.is_empty() && self.needs_input()
    }

    /// When the blocked command should stop waiting for memory.
    pub(crate) fn end_of_wait(&self) -> Option<Time> {
        self.blocking.end_of_wait(self.has_ended())
    }

    /// When the connection must be dismissed, because a failed pipeline has not ended (`pipeline-stops-at-refusal`).
    pub(crate) fn dismissal_deadline(&self) -> Option<Time> {
        if self.has_ended() {
            return None;
        }
        self.pipeline.closes_at()
    }

    /// The version of the protocol that the client has chosen.
    pub(crate) fn protocol(&self) -> Protocol {
        self.replies.protocol()
    }

    fn scope(&self) -> Scope {
        Scope { db: self.db, is_in_transaction: self.transaction.is_open(), is_watching: self.watches.is_conditional() }
    }

    fn is_asking(&self) -> bool {
        !matches!(self.work, Work::Nothing)
    }

    /// Bytes of the command that is arriving, or that waits behind those in progress.
    fn next_command_bytes(&self) -> usize {
        if self.ahead.is_some() { self.request_bytes } else { self.reader.held_bytes() }
    }

    /// Bytes of the commands that wait for EXEC or are in progress, and of a large one that is arriving.
    fn command_bytes(&self) -> usize {
        let arriving = self.next_command_bytes();
        (if arriving > REQUEST_BYTES_MAX { arriving } else { 0 })
            + self.transaction.bytes()
            + self.batch.held_bytes()
            + self.blocking.held_bytes()
    }

    /// The size to which a command, or all commands since MULTI, may grow now.
    fn available_bytes(&self, shared: &Shared) -> usize {
        shared.requests.available(&self.reservation, shared.unit_bytes())
    }
}

/// The events other than input.
impl CommandProcessor {
    /// Handles the outcome of the last request. Returns the next one, if it follows from that. If not, the session goes on
    /// with [`CommandProcessor::receive`].
    pub fn on_outcome(&mut self, outcome: Outcome, context: &mut ProcessorContext<'_>) -> Option<Ask> {
        let ask = match std::mem::take(&mut self.work) {
            Work::Batch => self.on_batch(outcome, context),
            Work::Watch => {
                let watched = self.watches.on_outcome(outcome).map_err(|failure| self.fail(&failure, context.now).0);
                self.end_watch(watched, context);
                None
            }
            Work::Keyspace(task) => self.on_keyspace(task, outcome, context),
            Work::CatchUp => {
                self.on_caught_up(outcome, context);
                None
            }
            // No request to the cluster is open, so the outcome is ignored.
            other @ (Work::Nothing | Work::Peers(_)) => {
                self.work = other;
                None
            }
        };

        self.invalidate(context);
        self.count_commands(context.shared);
        ask
    }

    /// Handles the answers of the peers that could be reached. `None`: the node has too many open questions.
    pub fn on_answers(&mut self, answers: Option<&[Bytes]>, context: &mut ProcessorContext<'_>) {
        if let Work::Peers(question) = std::mem::take(&mut self.work) {
            self.prepared.on_answers(question, answers, context.shared);
        }
    }

    /// Handles what [`Shared::advance`] has found for this connection: the verdict on its blocked command, signals,
    /// messages for its subscriptions, and the end of a wait for subscriber counts.
    pub fn on_notice(&mut self, context: &mut ProcessorContext<'_>) -> Option<Ask> {
        let connection = self.profile.connection();
        let verdict = context.shared.waiters.take_verdict(connection);
        let is_due = verdict.is_some_and(|verdict| self.blocking.on_verdict(verdict, &mut self.replies, context));
        let ask = if is_due { self.attempt(context) } else { None };

        for signal in context.shared.signals.remove(&connection).unwrap_or_default() {
            match signal {
                Signal::Unblock(error) => self.blocking.unblock(error, self.is_asking(), &mut self.replies, context),
                Signal::EndSubscriptions(why) => self.end_subscriptions(DropReason::Unavailable, why, context.shared),
                Signal::Invalidate(keys) => self.pubsub.push_invalidation(keys, &mut self.replies, context),
            }
        }

        self.pubsub.deliver(&mut self.replies, context);
        if let Some(verdict) = self.pubsub.end_wait(context) {
            self.prepared.note_totals(verdict);
        }

        self.invalidate(context);
        self.count_commands(context.shared);
        ask
    }

    /// The time of the blocked command is over.
    pub fn on_timeout(&mut self, context: &mut ProcessorContext<'_>) -> Option<Ask> {
        self.blocking.on_timeout(context.shared).then(|| self.catch_up(context))
    }

    /// Notes that no more input has arrived. The client could read all replies so far before it sends more, so its next
    /// command starts a new pipeline. Returns `false` if the connection still has work to do.
    pub(crate) fn on_pause(&mut self) -> bool {
        let rests = self.needs_input();
        // TCP may split a pipeline anywhere, but no client waits for replies in the middle of a command.
        if rests && !self.reader.is_within_request() {
            if self.pipeline.would_repeat_wrongly(self.scope()) {
                let why = "its failed pipeline has changed the database, user, transaction or watched keys";
                self.replies.drop_client(DropReason::Unavailable, why);
            }
            self.pipeline.on_gap();
        }
        rests
    }

    /// The connection has closed.
    pub fn close(&mut self, shared: &mut Shared) {
        self.pubsub.clear(shared);
        self.tracking.turn_off(shared);
        shared.trackers.targets.remove(&self.profile.connection());
        self.blocking.end(shared);
        shared.requests.update(&mut self.reservation, 0);
    }

    /// Takes no further command. Those in progress get their replies, except for a blocked one that has taken nothing.
    pub(crate) fn dismiss(&mut self) {
        self.replies.drop_client(DropReason::Unavailable, "this node cannot serve Redis clients now");
    }

    /// Why the node has ended the connection, if it has.
    pub(crate) fn drop_cause(&self) -> Option<DropCause> {
        self.replies.drop_cause
    }

    /// Sets whether the request whose outcome follows has met a stall or the loss of a leader.
    pub(crate) fn set_outage(&mut self, has_met_outage: bool) {
        self.pipeline.set_outage(has_met_outage);
    }

    /// The current request must wait for memory.
    pub(crate) fn note_lack_of_space(&mut self) {
        self.blocking.note_lack_of_space();
    }

    /// Writes a reply after those that are still due.
    pub(crate) fn reply(&mut self, reply: &Reply, context: &mut ProcessorContext<'_>) {
        self.replies.reply(reply, context);
    }

    /// The error for a command that needs a user, from a client without one.
    pub(crate) fn deny_stranger(&mut self, command: &str, context: &mut ProcessorContext<'_>) -> Error {
        context.deny(command, "this needs a user", &mut self.pipeline)
    }

    /// Returns two errors: one for the commands whose request has failed, and one for the commands after them.
    fn fail(&mut self, failure: &Failure, now: Time) -> (Error, Error) {
        if failure.code == Code::Diverged {
            self.replies.drop_client(DropReason::Unavailable, "this node's data has diverged");
        }
        let errors = self.pipeline.fail(failure, now);
        if failure.code == Code::ShuttingDown {
            self.hang_up("this node is shutting down, or was removed");
        }
        errors
    }

    /// Closes the connection instead of sending a transient error, because libraries repeat after a close what they give
    /// up after an error. A pipeline that may have changed keys still gets its errors first (`no-blind-repeat`).
    fn hang_up(&mut self, why: &'static str) {
        self.replies.drop_client(DropReason::Unavailable, why);
        if !self.pipeline.has_changed_keys() {
            self.replies.mute();
        }
    }

    fn unwatch(&mut self) {
        self.watches.clear();
        self.pipeline.note_unwatch();
    }

    /// Tells the client which cached keys have changed, unless the reply to a read may still be due.
    fn invalidate(&mut self, context: &mut ProcessorContext<'_>) {
        if self.tracking.is_on() && (self.batch.is_empty() || self.blocking.is_write()) {
            self.pubsub.invalidate(&mut self.tracking, &mut self.replies, context);
        }
    }

    /// Ends the connection if it would miss messages or invalidations. The client gets no error, because libraries
    /// reconnect after a close, but some exit on an error (`hiccup-ends-no-worker`).
    fn end_subscriptions(&mut self, reason: DropReason, why: &'static str, shared: &mut Shared) {
        if self.gets_pushes() || self.pubsub.is_waiting() {
            self.replies.drop_client(reason, why);
        }
        if let Some(target) = self.tracking.redirect() {
            shared.signal(target, Signal::Invalidate(Reply::Null));
        }
        self.tracking.turn_off(shared);
        self.pubsub.clear(shared);
    }

    /// Updates the memory reservation, and drops the peers' answers once their request has ended. It must be called
    /// after every step that may end a request or change [`CommandProcessor::command_bytes`].
    fn count_commands(&mut self, shared: &mut Shared) {
        if self.ahead.is_none() && self.batch.is_empty() {
            self.prepared.drop_answers();
        }
        let bytes = self.command_bytes();
        shared.requests.update(&mut self.reservation, bytes);
    }
}
