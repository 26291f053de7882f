//! One connection: from its bytes to requests to the cluster, and from their outcomes to replies.
//!
//! The owner passes the input to [`CommandProcessor::receive`], and the outcome of each request to
//! [`CommandProcessor::on_outcome`]. One request is in flight at a time, so commands run in the order in which they were
//! sent. Consecutive data commands and transactions run together as one batch.
//!
//! This file passes each request and outcome to the module that handles it.
//!
//! * `processor`: the state of the connection, with its parts `work`, `pending`, `queue` and `blocked`.
//! * `input`: from bytes to requests. `item`: one request.
//! * `data`: batches and their replies. `transaction`: MULTI, EXEC and WATCH. `blocking`: BLPOP and its family.
//! * `scripts`: EVAL and SCRIPT. `pubsub`: SUBSCRIBE, its messages and PUBSUB. `subscriptions`: their limits.
//! * `tracking`: the keys that the client has cached. `observed`: units that report theirs.
//! * `peers`: commands that concern all nodes.
//! * `answers`, `clients`, `info`: what the node answers without the cluster. `other_ports`: the same for Sentinel.
//! * `context`: the node as a session sees it. `rights`: who may run what. `failure`: failed requests as Redis errors.
//!
//! Not here: repeated attempts of a request, which are the work of a client within the node.

mod answers;
mod blocked;
mod blocking;
mod clients;
mod context;
mod data;
mod failure;
mod info;
mod input;
mod item;
mod observed;
mod other_ports;
mod peers;
mod pending;
mod processor;
mod pubsub;
mod queue;
mod rights;
mod scripts;
mod subscriptions;
#[cfg(test)]
mod tests;
mod tracking;
mod transaction;
mod upgrade;
mod work;

pub use super::clients::ClientInfo;
pub use super::shared::{COUNTED_ERRORS, Counts, Shared, TIMEOUT};
pub use context::{Facts, Node, ProcessorContext};
pub use processor::{CommandProcessor, OUTPUT_BYTES_MAX, TIMEOUT_MAX};
pub use work::Ask;

use super::channels::Topic;
use super::command::{Command, ConnectionCommand, TrackingCommand};
use super::error::Error;
use super::questions::Question;
use super::resp::ProtocolError;
use super::run::Failure;
use super::shared::Signal;
use super::subscribers::Position;
use bytes::Bytes;
use item::Item;
use synod_proto::kv::Done;
use synod_proto::wire::Outcome;
use synod_redis::subscribers::Kind;
use work::Work;

impl CommandProcessor {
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
            Item::Refused(_) => None, // `refusal` has already answered it above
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
}
