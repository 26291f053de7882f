//! One connection: from its bytes to requests to the cluster, and from their outcomes to replies.
//!
//! The owner passes the input to [`CommandProcessor::receive`], and the outcome of each request to
//! [`CommandProcessor::on_outcome`]. One request is in flight at a time, so commands run in the order in which they were
//! sent. Consecutive data commands and transactions run together as one batch.
//!
//! * `input`: from bytes to requests.
//! * `data`: batches and their replies. `transaction`: MULTI, EXEC and WATCH. `blocking`: BLPOP and its family.
//! * `scripts`: EVAL and SCRIPT. `pubsub`: SUBSCRIBE and its messages. `subscriptions`: their limits, and PUBSUB.
//! * `tracking`: the keys that the client has cached. `observed`: units that report theirs.
//! * `peers`: commands that concern all nodes.
//! * `answers`, `clients`, `info`: what the node answers without the cluster. `other_ports`: the same for Sentinel.
//! * `context`: the node as a session sees it. `rights`: who may run what. `failure`: failed requests as Redis errors.
//!
//! Not here: repeated attempts of a request, which are the work of a client within the node.

mod answers;
mod blocking;
mod clients;
mod context;
mod data;
mod failure;
mod info;
mod input;
mod observed;
mod other_ports;
mod peers;
mod pubsub;
mod rights;
mod scripts;
mod subscriptions;
#[cfg(test)]
mod tests;
mod tracking;
mod transaction;
mod upgrade;

pub use super::clients::ClientInfo;
pub use super::shared::{COUNTED_ERRORS, Counts, Shared, TIMEOUT};
pub use context::{Facts, Node, ProcessorContext};

use super::channels::Topic;
use super::command::table::LastRow;
use super::command::{Command, ConnectionCommand, ReplyMode, TrackingCommand};
use super::error::Error;
use super::keyspace::Task;
use super::questions::Question;
use super::request_memory::Reservation;
use super::resp::reader::REQUEST_BYTES_MAX;
use super::resp::{Protocol, ProtocolError, Reader, Reply};
use super::run::{Batch, Failure, Watched};
use super::shared::Signal;
use super::subscribers::Position;
use crate::monitor::unit_limits::Refusal;
use blocking::Blocked;
use bytes::Bytes;
use data::Pending;
use failure::Pipeline;
use input::{Item, OwnedItem};
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;
use subscriptions::Subscriptions;
use synod_paxos::time::Time;
use synod_proto::kv::command::VALID_MS_MAX;
use synod_proto::kv::{Done, Query};
use synod_proto::wire::{Code, Outcome, RequestOp};
use synod_redis::subscribers::Kind;
use tracking::Tracking;
use transaction::{Transaction, Watching};

/// Longest time for a request. A write is valid for a second beyond its deadline, and for a minute at most. A repeat after
/// that might no longer find out whether an earlier attempt has run.
pub const TIMEOUT_MAX: Duration = Duration::from_millis(VALID_MS_MAX - 1_000);
/// While a connection has this many bytes of unread replies, its commands are refused.
pub const OUTPUT_BYTES_MAX: usize = 64 << 20;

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
    /// The answers of the other members, for [`CommandProcessor::on_answers`]. Only [`CommandProcessor::receive`] asks for this.
    Peers(Question),
}

/// One connection.
#[derive(Debug)]
pub struct CommandProcessor {
    /// Whether the commands of a Sentinel come here.
    pub(super) is_sentinel: bool,
    /// The node's end of the connection, for CLIENT LIST.
    pub(super) local_address: Option<SocketAddr>,
    /// The number of the node, which is part of the id that clients see.
    pub(super) node: u16,
    id: u64,
    address: String,
    begun: Time,
    /// The name and time of the last command.
    last: (&'static str, Time),
    reader: Reader,
    last_row: LastRow,
    /// The most bytes of messages that one turn has delivered since the client last had read everything.
    burst_bytes: usize,
    protocol: Protocol,
    reply_mode: ReplyMode,
    db: u8,
    name: Bytes,
    /// Name and version of the client's library.
    library: (Bytes, Bytes),
    transaction: Option<Transaction>,
    watched: Vec<Watched>,
    subscriptions: Subscriptions,
    tracking: Option<Box<Tracking>>,
    /// A command has seen that a watched key has changed.
    is_watch_broken: bool,
    /// A WATCH has failed, so some keys that the client relies on are not watched.
    has_failed_watch: bool,
    /// A WATCH has met a collection. So the cluster runs programs, even if this node has not applied the upgrade.
    has_met_collection: bool,
    /// Whether the cluster has all commands, as of the last [`CommandProcessor::receive`].
    is_upgraded: bool,
    /// Memory of the last request that was read.
    request_bytes: usize,
    reservation: Reservation,
    /// A request that was read, and waits for the end of the ones before it or for its preparation.
    ahead: Option<OwnedItem>,
    prepared: Prepared,
    /// The units that have not ended, and the replies that are due for them and between them.
    batch: Batch,
    pending: VecDeque<Pending>,
    blocked: Option<Box<Blocked>>,
    work: Work,
    /// When the current work is given up.
    deadline: Time,
    pipeline: Pipeline,
    has_ended: bool,
}

/// What has been done for the next request before it runs.
#[derive(Debug, Default)]
struct Prepared {
    /// The end of the log at some moment after the request arrived.
    cluster_position: Option<Position>,
    asked: scripts::Asked,
    learned: Option<Box<peers::Learned>>,
}

/// What the session waits for.
#[derive(Debug, Default)]
enum Work {
    #[default]
    Nothing,
    Batch,
    Watch(Box<Watching>),
    Keyspace(Box<Task>),
    /// A read that brings this node up to date, before the next request runs or a blocked command times out.
    CatchUp,
    Peers(Question),
    Pubsub(pubsub::Wait),
}

impl CommandProcessor {
    /// A new connection, with its number and the address of the client.
    pub fn new(id: u64, address: String, now: Time) -> CommandProcessor {
        CommandProcessor {
            is_sentinel: false,
            local_address: None,
            node: 0,
            id,
            address,
            begun: now,
            last: ("NULL", now),
            reader: Reader::default(),
            last_row: LastRow::default(),
            protocol: Protocol::default(),
            reply_mode: ReplyMode::default(),
            db: 0,
            burst_bytes: 0,
            name: Bytes::new(),
            library: (Bytes::new(), Bytes::new()),
            transaction: None,
            watched: Vec::new(),
            subscriptions: Subscriptions::default(),
            tracking: None,
            is_watch_broken: false,
            has_failed_watch: false,
            has_met_collection: false,
            is_upgraded: false,
            request_bytes: 0,
            reservation: Reservation::default(),
            ahead: None,
            prepared: Prepared::default(),
            batch: Batch::default(),
            pending: VecDeque::new(),
            blocked: None,
            work: Work::default(),
            deadline: now,
            pipeline: Pipeline::default(),
            has_ended: false,
        }
    }

    /// Whether FLUSHDB or FLUSHALL is running.
    pub(crate) fn is_flushing(&self) -> bool {
        matches!(&self.work, Work::Keyspace(task) if task.has_changed_keys())
    }

    /// Whether a command is in progress, so that the input must wait.
    pub fn is_waiting(&self) -> bool {
        !matches!(self.work, Work::Nothing) || self.blocked.is_some()
    }

    /// Whether there is nothing to do without further input.
    pub fn needs_input(&self) -> bool {
        !self.is_waiting() && self.ahead.is_none() && !self.has_ended
    }

    /// Whether it waits for the rest of a large request, whose memory other clients may need.
    pub(super) fn awaits_large_request(&self) -> bool {
        !self.reservation.is_empty() && self.needs_input()
    }

    /// Whether the connection must be closed after its output is sent.
    pub fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// The version of the protocol that the client has chosen.
    pub(super) fn protocol(&self) -> Protocol {
        self.protocol
    }

    /// Bytes of subscriptions and tracked keys, and of the commands that wait for EXEC or are in progress.
    pub fn held_bytes(&self) -> usize {
        let of_task = match &self.work {
            Work::Keyspace(task) => task.held_bytes(),
            Work::Pubsub(wait) => wait.held_bytes(),
            _ => 0,
        };
        of_task
            + self.command_bytes()
            + self.pending.front().map_or(0, Pending::held_bytes)
            + self.prepared.learned.as_ref().map_or(0, |learned| learned.held_bytes())
            + self.subscriptions.bytes()
            + self.tracking.as_ref().map_or(0, |tracking| tracking.bytes())
    }

    /// Bytes of the commands that wait for EXEC or are in progress, and of a large one that is arriving.
    fn command_bytes(&self) -> usize {
        let arriving = if self.ahead.is_some() { self.request_bytes } else { self.reader.held_bytes() };
        (if arriving > REQUEST_BYTES_MAX { arriving } else { 0 })
            + self.transaction.as_ref().map_or(0, Transaction::bytes)
            + self.batch.held_bytes()
            + self.blocked.as_ref().map_or(0, |blocked| blocked.held_bytes())
    }

    /// Ends every step that may change [`CommandProcessor::command_bytes`], or finish the request for which the peers were asked.
    fn count_commands(&mut self, shared: &mut Shared) {
        self.prepared.learned.take_if(|_| self.ahead.is_none() && self.batch.is_empty());
        let bytes = self.command_bytes();
        shared.requests.update(&mut self.reservation, bytes);
    }

    /// The size to which a command, or all commands since MULTI, may grow now.
    fn available_bytes(&self, shared: &Shared) -> usize {
        shared.requests.available(&self.reservation, shared.unit_bytes())
    }

    /// How many bytes of a long word are missing, if the input has `held` bytes; 0: unknown.
    pub fn missing(&self, held: usize) -> usize {
        self.reader.missing(held)
    }

    /// Nothing more has arrived: the client has sent what follows after it could read the replies so far. Returns `false`
    /// if there is something to do all the same.
    pub fn on_pause(&mut self) -> bool {
        let rests = self.needs_input();
        // TCP may split a pipeline anywhere, but no client waits for replies in the middle of a command.
        if rests && !self.reader.is_within_request() {
            self.pipeline = Pipeline::default();
        }
        rests
    }

    /// Handles the outcome of the last request. Returns the next one, if it follows from that. If not, the session goes on
    /// with [`CommandProcessor::receive`].
    pub fn on_outcome(&mut self, outcome: Outcome, context: &mut ProcessorContext<'_>) -> Option<Ask> {
        let ask = match std::mem::take(&mut self.work) {
            Work::Batch => self.on_batch(outcome, context),
            Work::Watch(watching) => self.on_watched(watching, outcome, context),
            Work::Keyspace(task) => self.on_keyspace(task, outcome, context),
            Work::CatchUp => {
                self.on_caught_up(outcome, context);
                None
            }
            other @ (Work::Nothing | Work::Peers(_) | Work::Pubsub(_)) => {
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
        let Work::Peers(question) = std::mem::take(&mut self.work) else {
            return;
        };
        match question {
            Question::Script(hash) => {
                self.prepared.asked.on_answers(&hash, answers.unwrap_or_default(), context.shared)
            }
            question => self.learn(question, answers),
        }
    }

    /// Handles what [`Shared::advance`] has found for this connection.
    pub fn on_notice(&mut self, context: &mut ProcessorContext<'_>) -> Option<Ask> {
        let ask = self.on_verdict(context);
        for signal in context.shared.signals.remove(&self.id).unwrap_or_default() {
            match signal {
                Signal::Unblock(error) => self.unblock(error, context),
                Signal::Dismiss => self.has_ended = true,
                Signal::EndSubscriptions(why) => self.end_subscriptions(why, context),
                Signal::CheckRights => self.check_subscriptions(context),
                Signal::Invalidate(keys) => self.push_invalidation(keys, context),
            }
        }
        self.deliver(context);
        self.end_wait(context);
        self.invalidate(context);
        self.count_commands(context.shared);
        ask
    }

    /// The connection has closed.
    pub fn close(&mut self, shared: &mut Shared) {
        self.subscriptions.clear(self.id, shared);
        shared.subscribers.forget(self.id);
        self.end_tracking(shared);
        shared.trackers.targets.remove(&self.id);
        self.end_block(shared);
        shared.requests.update(&mut self.reservation, 0);
    }

    /// Runs a request, or keeps it for later if the batch or its own preparation must end first.
    #[inline]
    fn take(&mut self, item: Item<'_>, context: &mut ProcessorContext<'_>) -> Option<Ask> {
        let preparation = self.preparation(&item, context);
        if !self.batch.is_empty() && (preparation.is_some() || !self.joins_batch(&item)) {
            self.ahead = Some(item.keep());
            return self.begin_batch(context);
        }
        if let Some(error) = self.refusal(&item, context) {
            self.refuse(item.name(), error, context);
            return None;
        }
        if let Some(work) = preparation {
            self.ahead = Some(item.keep());
            return match work {
                Work::Peers(question) => Some(self.ask_peers(question)),
                Work::Pubsub(wait) => {
                    self.begin_wait(wait, context);
                    None
                }
                _ => Some(self.catch_up(context)),
            };
        }
        if let Some(error) = self.upgrade_refusal(&item, context) {
            self.refuse(item.name(), error, context);
            return None;
        }
        match item {
            Item::Data(command) => self.run_data(command, context),
            Item::Command(_, command) => self.run(command, context),
            Item::Refused(_) => None, // it has a refusal
            Item::Broken(error) => {
                self.has_ended = true;
                if error != ProtocolError::Http {
                    self.reply(&Error::new(format!("ERR Protocol error: {error}")).into(), context);
                }
                None
            }
        }
    }

    /// Whether a request can be handled before the batch has run.
    #[inline]
    fn joins_batch(&self, item: &Item<'_>) -> bool {
        self.has_room_in_batch()
            && match item {
                Item::Refused(_) => true,
                Item::Broken(_) => false,
                Item::Data(command) => self.transaction.is_some() || self.data_joins_batch(command),
                Item::Command(_, Command::Transaction(command)) => self.transaction_joins_batch(command),
                Item::Command(_, Command::Connection(ConnectionCommand::Tracking(TrackingCommand::Caching(_)))) => true,
                Item::Command(_, command) => self.transaction.is_some() && !answers::is_immediate(command),
            }
    }

    /// What must be done before a request can run.
    #[inline]
    fn preparation(&self, item: &Item<'_>, context: &mut ProcessorContext<'_>) -> Option<Work> {
        if self.must_catch_up(item, context) && self.prepared.cluster_position.is_none() {
            Some(Work::CatchUp)
        } else if item.is_plain_data() {
            None
        } else if let Some(hash) = self.prepared.asked.next_missing(item.script_hashes(), context.shared) {
            Some(Work::Peers(Question::Script(hash)))
        } else {
            self.due_messages(item, context).or_else(|| self.peer_work(item, context))
        }
    }

    fn refuse(&mut self, name: &str, error: Error, context: &mut ProcessorContext<'_>) {
        self.has_failed_watch |= name == "watch" && self.transaction.is_none();
        self.break_transaction();
        self.reply(&error.into(), context);
    }

    fn run(&mut self, command: Command, context: &mut ProcessorContext<'_>) -> Option<Ask> {
        let is_immediate = answers::is_immediate(&command);
        let command = match command {
            Command::Transaction(command) => return self.run_transaction(command, context),
            Command::Connection(command) => command,
        };
        match command {
            _ if self.transaction.is_some() && !is_immediate => self.queue_local(command, context),
            ConnectionCommand::ClientReply(mode) => self.set_reply_mode(mode, context),
            ConnectionCommand::Subscribe { channels } => self.subscribe(channels.into_iter().map(Topic::from), context),
            ConnectionCommand::ShardSubscribe { names } => {
                self.subscribe(names.into_iter().map(|name| Topic { kind: Kind::Shard, name }), context)
            }
            ConnectionCommand::ShardUnsubscribe { names } => self.unsubscribe(names, Kind::Shard, context),
            ConnectionCommand::Unsubscribe { names, is_pattern } => {
                self.unsubscribe(names, if is_pattern { Kind::Pattern } else { Kind::Channel }, context)
            }
            command => {
                let reply = self.answer(command, context);
                self.reply(&reply, context);
            }
        }
        None
    }

    fn ask_peers(&mut self, question: Question) -> Ask {
        self.work = Work::Peers(question.clone());
        Ask::Peers(question)
    }

    /// A read of no key finds the end of the log. This node has then applied it, unless it is so far behind that it has
    /// forwarded the read.
    fn catch_up(&mut self, context: &ProcessorContext<'_>) -> Ask {
        self.work = Work::CatchUp;
        Ask::Cluster { op: RequestOp::Query(Query::Keys(Vec::new())), timeout: context.shared.timeout() }
    }

    fn on_caught_up(&mut self, outcome: Outcome, context: &mut ProcessorContext<'_>) {
        match Failure::check(outcome) {
            Ok(done) if self.blocked.is_some() => self.try_last_time(done.revision, context),
            Ok(Done { slot, revision, .. }) => self.prepared.cluster_position = Some(Position { slot, revision }),
            // UNSUBSCRIBE tries again, for as long as the node keeps its subscribers.
            Err(failure) if self.blocked.is_none() && self.is_unsubscribing() && failure.final_error().is_none() => {}
            Err(failure) => {
                let (error, _) = self.fail(&failure, context.now);
                let was_blocked = self.end_block(context.shared);
                match self.ahead.take_if(|_| !was_blocked) {
                    Some(item) => self.refuse(item.name(), error, context),
                    None => self.reply(&error.into(), context),
                }
            }
        }
    }

    /// The errors for commands whose request has failed, and for those behind them.
    fn fail(&mut self, failure: &Failure, now: Time) -> (Error, Error) {
        self.has_ended |= failure.code == Code::Diverged;
        self.pipeline.fail(failure, now)
    }

    /// Writes a reply after those that are still due.
    pub(super) fn reply(&mut self, reply: &Reply, context: &mut ProcessorContext<'_>) {
        match self.pending.is_empty() {
            true => self.write(reply, context),
            false => self.pending.push_back(Pending::Ready(reply.clone())),
        }
    }

    fn write(&mut self, reply: &Reply, context: &mut ProcessorContext<'_>) {
        if let Reply::Error(error) = reply {
            self.note_error(error.0.as_bytes(), context);
        }
        if self.wants_reply() {
            reply.write(self.protocol, context.out);
        }
    }

    /// Counts an error reply, and reports it if it is that of a limit.
    fn note_error(&mut self, error: &[u8], context: &mut ProcessorContext<'_>) {
        context.shared.counts.note_error(error);
        let unit = || self.batch.take_refused().unwrap_or_else(|| self.last.0.to_uppercase());
        let refusal = Refusal::of(error, unit, context.user());
        context.shared.refusals.extend(refusal);
    }

    /// Whether the client wants the next reply.
    fn wants_reply(&mut self) -> bool {
        let mode = self.reply_mode;
        if mode == ReplyMode::Skip {
            self.reply_mode = ReplyMode::On;
        }
        mode == ReplyMode::On
    }

    fn set_reply_mode(&mut self, mode: ReplyMode, context: &mut ProcessorContext<'_>) {
        match (self.reply_mode, mode) {
            (ReplyMode::Off, ReplyMode::Skip) => {}
            _ => self.reply_mode = mode,
        }
        if mode == ReplyMode::On {
            self.reply(&super::resp::reply::OK, context);
        }
    }
}

/// Nothing was done, and the client should try again.
fn overload(why: &str) -> Failure {
    Failure { code: Code::Busy, detail: why.into(), is_unknown: false }
}
