//! The way of a request: it waits for the batch, is refused, is prepared, or runs.

use super::data::runs_alone;
use super::{Ask, CommandProcessor, OUTPUT_BYTES_MAX, Work};
use crate::channels::Topic;
use crate::command::table::Needs;
use crate::command::{Command, ConnectionCommand, TrackingCommand, TransactionCommand};
use crate::count_exchange::Verdict;
use crate::error::{self, Error};
use crate::questions::Question;
use crate::resp::reply::OK;
use crate::resp::{Protocol, ProtocolError};
use crate::run::Failure;
use crate::session::context::ProcessorContext;
use crate::session::item::{Item, OwnedItem};
use crate::session::pubsub::{Wait, subscriber_refusal};
use crate::session::{peers, rights, upgrade};
use crate::subscribers::Position;
use synod_gateway::front::DropReason;
use synod_proto::kv::{Done, Query};
use synod_proto::wire::{Outcome, RequestOp};
use synod_redis::subscribers::Kind;

/// What must be done before a request can run.
enum Preparation {
    CatchUp,
    Ask(Question),
    Wait(Wait),
}

impl CommandProcessor {
    /// Runs a request, or keeps it for later if the batch or its own preparation must end first.
    #[inline]
    pub(super) fn take(&mut self, item: Item<'_>, context: &mut ProcessorContext<'_>) -> Option<Ask> {
        if self.pipeline.has_lost_select() {
            self.close_behind_select();
            return None;
        }

        let preparation = self.preparation(&item, context);
        if !self.batch.is_empty() && (preparation.is_some() || !self.joins_batch(&item)) {
            self.ahead = Some(item.keep());
            return self.begin_batch(context);
        }

        if !self.pipeline.has_scope() && item.needs_scope() {
            self.pipeline.set_first_scope(self.scope());
        }
        if let Some(error) = self.refusal(&item, preparation.is_none(), context) {
            self.refuse(&item, error, context);
            return None;
        }
        if let Some(preparation) = preparation {
            self.ahead = Some(item.keep());
            return self.prepare(preparation, context);
        }

        let is_queued = self.transaction.is_open() && item.is_queued();
        match item {
            Item::Data(command) => return self.run_data(command, context),
            Item::Command(_, Command::Transaction(command)) => return self.run_transaction(command, context),
            Item::Command(_, Command::Connection(command)) if is_queued => self.queue(command, context),
            Item::Command(_, Command::Connection(command)) => self.run(command, context),
            Item::Refused(_) => {} // `refusal` has already answered it above
            Item::Broken(error) => {
                self.replies
                    .drop_client(DropReason::BadRequest, "its input violates the Redis protocol or a size limit");
                if error != ProtocolError::Http {
                    self.reply(&Error::new(format!("ERR Protocol error: {error}")).into(), context);
                }
            }
        }
        None
    }

    /// Returns the error with which a request is refused, if any. All reasons are here, in the order in which they are
    /// checked.
    #[inline]
    fn refusal(&mut self, item: &Item<'_>, is_prepared: bool, context: &mut ProcessorContext<'_>) -> Option<Error> {
        let (name, needs) = match item {
            Item::Refused(error) => return Some(error.clone()), // it is unknown or too large, or its arity is wrong
            Item::Broken(_) => return None,                     // `take` closes the connection
            Item::Command(spec, _) => (item.name(), spec.needs),
            Item::Data(_) => (item.name(), Needs::Read),
        };

        if self.expects_only_messages() && !name.ends_with("subscribe") && !["ping", "quit", "reset"].contains(&name) {
            return Some(subscriber_refusal(name));
        }
        if needs != Needs::Nothing
            && !context.node.access().is_open()
            && let Err(why) = rights::judge(item, self.transaction.db().unwrap_or(self.db), context)
        {
            return Some(context.deny(name, &why, &mut self.pipeline));
        }

        if context.shared.refuses_flush && matches!(name, "flushall" | "flushdb") {
            return Some(error::FLUSH_OFF);
        }
        if context.shared.refuses_scripts && matches!(name, "fcall" | "fcall_ro" | "function|load" | "function|restore")
        {
            return Some(synod_redis::lua::TURNED_OFF);
        }

        // A client with too many unread replies is refused. Commands that need no user are exempt: they have
        // short replies, or must always run, such as EXEC and QUIT.
        if needs != Needs::Nothing && context.unread_bytes() > OUTPUT_BYTES_MAX {
            return Some(error::UNREAD);
        }

        // The failure of an earlier command concerns only the commands that need the cluster.
        if matches!(needs, Needs::Read | Needs::Channels)
            && let Some(error) = self.pipeline.refusal()
        {
            return Some(error);
        }

        // The checks below wait until the request is prepared, because the preparation may show that the cluster's
        // upgrade has finished. The request then comes here again.
        if !is_prepared {
            return None;
        }
        if !self.is_upgraded
            && let Some(error) = upgrade::refusal(item, context)
        {
            return Some(error);
        }

        let bytes = self.transaction.bytes() + self.request_bytes;
        let shared = &*context.shared;
        let overflows_transaction =
            self.transaction.is_open() && item.is_queued() && bytes > self.available_bytes(shared);
        overflows_transaction.then(|| shared.requests.refusal(bytes, shared.unit_bytes()))
    }

    fn refuse(&mut self, item: &Item<'_>, error: Error, context: &mut ProcessorContext<'_>) {
        if item.name() == "watch" && !self.transaction.is_open() {
            self.watches.note_failure();
        }
        // Redis has no transient error for a subscription, so the client would stay deaf.
        let is_transient = self.pipeline.refusal().is_some() || error == error::UNREAD;
        if is_transient && item.subscribes() && !self.transaction.is_open() {
            self.hang_up("its subscription cannot be served now");
        }
        self.transaction.break_off();
        self.reply(&error.into(), context);
    }

    /// Whether the client could not tell a reply from a message.
    pub(super) fn expects_only_messages(&self) -> bool {
        self.protocol() == Protocol::Resp2 && self.pubsub.is_subscriber()
    }

    /// Whether a request can be handled before the batch has run.
    #[inline]
    fn joins_batch(&self, item: &Item<'_>) -> bool {
        let is_open = self.transaction.is_open();
        self.replies.has_room()
            && match item {
                Item::Refused(_) | Item::Command(_, Command::Transaction(TransactionCommand::Multi)) => true,
                Item::Data(command) => is_open || self.batch.has_room(command.bytes) && !runs_alone(command),
                Item::Command(_, Command::Transaction(TransactionCommand::Exec)) => {
                    self.watches.keys().is_empty() && self.transaction.joins(&self.batch)
                }
                Item::Command(_, Command::Connection(ConnectionCommand::Tracking(TrackingCommand::Caching(_)))) => true,
                // Each unit names its own database. A replication stream has a SELECT at every change between two.
                Item::Command(_, Command::Connection(ConnectionCommand::Select(_))) => true,
                Item::Command(_, Command::Connection(_)) => is_open && item.is_queued(),
                Item::Command(_, Command::Transaction(_)) | Item::Broken(_) => false,
            }
    }

    /// The next thing that must be done before a request can run.
    #[inline]
    fn preparation(&self, item: &Item<'_>, context: &mut ProcessorContext<'_>) -> Option<Preparation> {
        let position = self.prepared.cluster_position();
        if position.is_none() && self.must_catch_up(item, context) {
            Some(Preparation::CatchUp)
        } else if item.is_plain_data() {
            None
        } else if let Some(question) = self.prepared.script_question(item, context.shared) {
            Some(Preparation::Ask(question))
        } else if self.ends_subscription(item) {
            let due = position.filter(|position| !context.shared.subscribers.has_passed(*position));
            due.map(|position| Preparation::Wait(Wait::Messages(position)))
        } else {
            self.preparation_at_peers(item, context)
        }
    }

    pub(super) fn is_prepared(&self, item: &Item<'_>, context: &mut ProcessorContext<'_>) -> bool {
        self.preparation(item, context).is_none()
    }

    /// Whether this node must first apply all that is chosen, for a subscription or to learn the cluster's version.
    #[inline]
    fn must_catch_up(&self, item: &Item<'_>, context: &ProcessorContext<'_>) -> bool {
        // Otherwise a subscriber could get messages from before its subscription, or miss some from before its end.
        if (item.subscribes() && !self.transaction.is_open()) || self.ends_subscription(item) {
            return true;
        }
        // The upgrade may have just finished without this node knowing.
        !self.is_upgraded && upgrade::refusal(item, context).is_some()
    }

    /// Whether a request may end one of the connection's subscriptions now.
    fn ends_subscription(&self, item: &Item<'_>) -> bool {
        item.unsubscribes() && self.pubsub.is_subscriber() && !self.transaction.is_open()
    }

    /// Returns the next thing that a command must get from the peers before it can run. The commands of a transaction
    /// are prepared only at its EXEC.
    fn preparation_at_peers(&self, item: &Item<'_>, context: &ProcessorContext<'_>) -> Option<Preparation> {
        match item {
            Item::Command(_, Command::Connection(command)) if !self.transaction.is_open() => {
                if self.profile.is_sentinel() {
                    return None;
                }
                self.preparation_for(command, context)
            }
            Item::Command(_, Command::Transaction(TransactionCommand::Exec)) => {
                // A transaction with watched keys may be aborted, so it must not change anything at the peers
                // beforehand. A broken transaction needs no check, because it has dropped its commands.
                let has_effect =
                    |next: &Preparation| matches!(next, Preparation::Ask(question) if question.has_effect());
                let mut needed =
                    self.transaction.local_commands().filter_map(|command| self.preparation_for(command, context));
                needed.find(|next| !(self.watches.is_conditional() && has_effect(next)))
            }
            _ => None,
        }
    }

    fn preparation_for(&self, command: &ConnectionCommand, context: &ProcessorContext<'_>) -> Option<Preparation> {
        let clients = || self.clients(&self.prepared, context);
        let question = match command {
            ConnectionCommand::Pubsub(question) => match self.prepared.totals() {
                None => return Some(Preparation::Wait(Wait::Totals)),
                Some(verdict) => (verdict == Verdict::AskPeers).then(|| question.clone()),
            },
            ConnectionCommand::ClientList { ids, .. } => clients().list_questions(ids.as_deref(), context).pop(),
            ConnectionCommand::ClientKill(filter) => clients().kill_question(filter, context),
            ConnectionCommand::ClientUnblock { id, is_error } => clients().unblock_question(*id, *is_error, context),
            command => peers::question_of(command, context),
        };

        question.filter(|question| self.prepared.must_ask(question)).map(Preparation::Ask)
    }

    fn prepare(&mut self, preparation: Preparation, context: &mut ProcessorContext<'_>) -> Option<Ask> {
        match preparation {
            Preparation::CatchUp => Some(self.catch_up(context)),
            Preparation::Ask(question) => {
                self.work = Work::Peers(question.clone());
                Some(Ask::Peers(question))
            }
            Preparation::Wait(wait) => {
                self.pubsub.begin_wait(wait, context);
                None
            }
        }
    }

    /// Starts a linearizable read of no keys, which finds the end of the log. When it is answered, this node has
    /// applied the log up to there, unless it is so far behind that it has forwarded the read.
    pub(super) fn catch_up(&mut self, context: &ProcessorContext<'_>) -> Ask {
        self.ask(Work::CatchUp, RequestOp::Query(Query::Keys(Vec::new())), context)
    }

    /// Handles the outcome of a read that looked for the end of the log, either for a blocked command at its timeout,
    /// or to prepare the next request.
    pub(super) fn on_caught_up(&mut self, outcome: Outcome, context: &mut ProcessorContext<'_>) {
        let is_unsubscribing = matches!(&self.ahead, Some(OwnedItem::Other(item)) if self.ends_subscription(item));
        match Failure::check(outcome) {
            Ok(done) if self.is_blocked() => self.blocking.try_last_time(done.revision, &mut self.replies, context),
            Ok(Done { slot, revision, .. }) => self.prepared.note_position(Position { slot, revision }),
            // An UNSUBSCRIBE does not fail on a transient error. It stays in `ahead` and is prepared again, for as long
            // as the node keeps its subscribers.
            Err(failure) if !self.is_blocked() && is_unsubscribing && failure.final_error().is_none() => {}
            Err(failure) => {
                let (error, _) = self.fail(&failure, context.now);
                let was_blocked = self.blocking.end(context.shared);
                let item = if was_blocked { None } else { self.ahead.take() };
                match item {
                    Some(item) => item.lend(|item| self.refuse(&item, error, context)),
                    None => self.reply(&error.into(), context),
                }
            }
        }
    }

    /// Runs a command that concerns the connection or the node.
    fn run(&mut self, command: ConnectionCommand, context: &mut ProcessorContext<'_>) {
        let protocol = self.protocol();
        // A new subscription gets only the messages after this position: the later of what this node has applied, and
        // the end of the log that the preparation found.
        let since = context.node.position().max(self.prepared.cluster_position().unwrap_or_default());

        match command {
            ConnectionCommand::ClientReply(mode) => self.replies.set_mode(mode, context),
            ConnectionCommand::Subscribe { channels } => self.pubsub.subscribe(
                channels.into_iter().map(Topic::from).collect(),
                since,
                &mut self.replies,
                context,
            ),
            ConnectionCommand::ShardSubscribe { names } => {
                let topics = names.into_iter().map(|name| Topic { kind: Kind::Shard, name });
                self.pubsub.subscribe(topics.collect(), since, &mut self.replies, context);
            }
            ConnectionCommand::Unsubscribe { names, is_pattern } => self.pubsub.unsubscribe(
                names,
                if is_pattern { Kind::Pattern } else { Kind::Channel },
                protocol,
                context,
            ),
            ConnectionCommand::ShardUnsubscribe { names } => {
                self.pubsub.unsubscribe(names, Kind::Shard, protocol, context);
            }
            command => {
                let reply = self.answer(command, context);
                self.reply(&reply, context);
            }
        }
    }

    /// Keeps such a command for EXEC.
    pub(super) fn queue(&mut self, command: ConnectionCommand, context: &mut ProcessorContext<'_>) {
        let reply = self.transaction.queue_local(command, self.request_bytes, &mut self.tracking, context);
        self.reply(&reply, context);
    }

    fn run_transaction(&mut self, command: TransactionCommand, context: &mut ProcessorContext<'_>) -> Option<Ask> {
        let reply = match (command, self.transaction.is_open()) {
            (TransactionCommand::Multi, true) => Error::new("ERR MULTI calls can not be nested").into(),
            (TransactionCommand::Exec, false) => Error::new("ERR EXEC without MULTI").into(),
            (TransactionCommand::Discard, false) => Error::new("ERR DISCARD without MULTI").into(),
            (TransactionCommand::Watch { .. }, true) => Error::new("ERR WATCH inside MULTI is not allowed").into(),
            (TransactionCommand::Multi, false) => {
                self.transaction.open();
                OK
            }
            (TransactionCommand::Exec, true) => {
                let ask = self.exec(context);
                self.unwatch();
                return ask;
            }
            (TransactionCommand::Discard, true) | (TransactionCommand::Unwatch, false) => {
                self.transaction.close();
                self.unwatch();
                OK
            }
            (TransactionCommand::Watch { keys }, false) => return self.watch(&keys, context),
            // Within MULTI, UNWATCH only needs its OK, because EXEC forgets the watched keys anyway.
            (TransactionCommand::Unwatch, true) => {
                self.queue(ConnectionCommand::Accepted, context);
                return None;
            }
        };

        self.reply(&reply, context);
        None
    }
}
