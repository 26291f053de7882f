//! The state of one connection, the memory that it holds, and the writing of its replies.
//!
//! Not here: which module handles a request or an outcome (the parent module).

use super::blocked::Blocked;
use super::context::ProcessorContext;
use super::failure::Pipeline;
use super::item::OwnedItem;
use super::pending::Pending;
use super::queue::Transaction;
use super::subscriptions::Subscriptions;
use super::tracking::Tracking;
use super::work::{Ask, Prepared, Work};
use crate::command::ReplyMode;
use crate::command::table::LastRow;
use crate::error::Error;
use crate::request_memory::Reservation;
use crate::resp::reader::REQUEST_BYTES_MAX;
use crate::resp::reply::OK;
use crate::resp::{Protocol, Reader, Reply};
use crate::run::{Batch, Failure, Watched};
use crate::shared::Shared;
use bytes::Bytes;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;
use synod_gateway::front::Refusal;
use synod_paxos::time::Time;
use synod_proto::kv::Query;
use synod_proto::kv::command::VALID_MS_MAX;
use synod_proto::wire::{Code, RequestOp};

/// The maximum timeout of a request. A write stays valid for a second beyond its deadline, and for a minute at most. A
/// retry after that might not find out whether an earlier attempt has run.
pub const TIMEOUT_MAX: Duration = Duration::from_millis(VALID_MS_MAX - 1_000);
/// While a connection has this many bytes of unread replies, its commands are refused.
pub const OUTPUT_BYTES_MAX: usize = 64 << 20;

/// One connection.
#[derive(Debug)]
pub struct CommandProcessor {
    /// Whether the commands of a Sentinel come here.
    pub(crate) is_sentinel: bool,
    /// The node's end of the connection, for CLIENT LIST.
    pub(crate) local_address: Option<SocketAddr>,
    /// The number of the node, which is part of the id that clients see.
    pub(crate) node: u16,
    pub(super) id: u64,
    pub(super) address: String,
    pub(super) begun: Time,
    /// The name and time of the last command.
    pub(super) last: (&'static str, Time),
    pub(super) reader: Reader,
    pub(super) last_row: LastRow,
    /// The most bytes of messages that one turn has delivered since the client last had read everything.
    pub(super) burst_bytes: usize,
    pub(super) protocol: Protocol,
    pub(super) reply_mode: ReplyMode,
    pub(super) db: u8,
    pub(super) name: Bytes,
    /// Name and version of the client's library.
    pub(super) library: (Bytes, Bytes),
    pub(super) transaction: Option<Transaction>,
    pub(super) watched: Vec<Watched>,
    pub(super) subscriptions: Subscriptions,
    pub(super) tracking: Option<Box<Tracking>>,
    /// A command has seen that a watched key has changed.
    pub(super) is_watch_broken: bool,
    /// A WATCH has failed, so some keys that the client relies on are not watched.
    pub(super) has_failed_watch: bool,
    /// Whether a WATCH has found a collection. That proves that the cluster runs programs, even if this node has not
    /// applied the upgrade yet.
    pub(super) has_met_collection: bool,
    /// Whether the cluster has all commands, as of the last [`CommandProcessor::receive`].
    pub(super) is_upgraded: bool,
    /// Memory of the last request that was read.
    pub(super) request_bytes: usize,
    pub(super) reservation: Reservation,
    /// A request that has been read but cannot run yet, because earlier requests or its own preparation must end first.
    pub(super) ahead: Option<OwnedItem>,
    pub(super) prepared: Prepared,
    /// The units that have not ended. `pending` has the replies that are due, in order: theirs, and those of the
    /// commands between them.
    pub(super) batch: Batch,
    pub(super) pending: VecDeque<Pending>,
    pub(super) blocked: Option<Box<Blocked>>,
    pub(super) work: Work,
    /// When the current work is given up.
    pub(super) deadline: Time,
    pub(super) pipeline: Pipeline,
    pub(super) has_ended: bool,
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
    pub(crate) fn awaits_large_request(&self) -> bool {
        !self.reservation.is_empty() && self.needs_input()
    }

    /// Whether the connection must be closed after its output is sent.
    pub fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Takes no further command. Those in progress get their replies, except for a blocked one that has taken nothing.
    pub(crate) fn dismiss(&mut self) {
        self.has_ended = true;
    }

    /// When the connection must be dismissed, because a failed pipeline has not ended (`pipeline-stops-at-refusal`).
    pub(crate) fn dismissal_deadline(&self) -> Option<Time> {
        self.pipeline.closes_at().filter(|_| !self.has_ended)
    }

    /// Sets whether the request whose outcome follows has met a stall or the loss of a leader.
    pub(crate) fn set_outage(&mut self, has_met_outage: bool) {
        self.pipeline.has_met_outage = has_met_outage;
    }

    /// The version of the protocol that the client has chosen.
    pub(crate) fn protocol(&self) -> Protocol {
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

    /// Updates the memory reservation, and drops the peers' answers once their request has ended. It must be called
    /// after every step that may end a request or change [`CommandProcessor::command_bytes`].
    pub(super) fn count_commands(&mut self, shared: &mut Shared) {
        self.prepared.learned.take_if(|_| self.ahead.is_none() && self.batch.is_empty());
        let bytes = self.command_bytes();
        shared.requests.update(&mut self.reservation, bytes);
    }

    /// The size to which a command, or all commands since MULTI, may grow now.
    pub(super) fn available_bytes(&self, shared: &Shared) -> usize {
        shared.requests.available(&self.reservation, shared.unit_bytes())
    }

    /// How many bytes of a long word are missing, if the input has `held` bytes; 0: unknown.
    pub fn missing(&self, held: usize) -> usize {
        self.reader.missing(held)
    }

    /// Notes that no more input has arrived. The client could read all replies so far before it sends more, so its next
    /// command starts a new pipeline. Returns `false` if the connection still has work to do.
    pub fn on_pause(&mut self) -> bool {
        let rests = self.needs_input();
        // TCP may split a pipeline anywhere, but no client waits for replies in the middle of a command.
        if rests && !self.reader.is_within_request() {
            self.pipeline.on_gap();
        }
        rests
    }

    /// Starts a linearizable read of no keys, which finds the end of the log. When it is answered, this node has
    /// applied the log up to there, unless it is so far behind that it has forwarded the read.
    pub(super) fn catch_up(&mut self, context: &ProcessorContext<'_>) -> Ask {
        self.work = Work::CatchUp;
        Ask::Cluster { op: RequestOp::Query(Query::Keys(Vec::new())), timeout: context.shared.timeout() }
    }

    /// Returns two errors: one for the commands whose request has failed, and one for the commands after them.
    pub(super) fn fail(&mut self, failure: &Failure, now: Time) -> (Error, Error) {
        self.has_ended |= failure.code == Code::Diverged;
        self.pipeline.fail(failure, now)
    }

    /// Writes a reply after those that are still due.
    pub(crate) fn reply(&mut self, reply: &Reply, context: &mut ProcessorContext<'_>) {
        match self.pending.is_empty() {
            true => self.write(reply, context),
            false => self.pending.push_back(Pending::Ready(reply.clone())),
        }
    }

    pub(super) fn write(&mut self, reply: &Reply, context: &mut ProcessorContext<'_>) {
        if let Reply::Error(error) = reply {
            self.note_error(error.0.as_bytes(), context);
        }
        if self.wants_reply() {
            reply.write(self.protocol, context.out);
        }
    }

    /// Counts an error reply, and reports it if it is that of a limit.
    pub(super) fn note_error(&mut self, error: &[u8], context: &mut ProcessorContext<'_>) {
        context.shared.counts.note_error(error);
        let unit = || self.batch.take_refused().unwrap_or_else(|| self.last.0.to_uppercase());
        let refusal = Refusal::of(error, unit, context.user());
        context.shared.refusals.extend(refusal);
    }

    /// Whether the client wants the next reply.
    pub(super) fn wants_reply(&mut self) -> bool {
        let mode = self.reply_mode;
        if mode == ReplyMode::Skip {
            self.reply_mode = ReplyMode::On;
        }
        mode == ReplyMode::On
    }

    pub(super) fn set_reply_mode(&mut self, mode: ReplyMode, context: &mut ProcessorContext<'_>) {
        match (self.reply_mode, mode) {
            (ReplyMode::Off, ReplyMode::Skip) => {}
            _ => self.reply_mode = mode,
        }
        if mode == ReplyMode::On {
            self.reply(&OK, context);
        }
    }
}
