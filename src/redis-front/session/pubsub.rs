//! Push messages: those of SUBSCRIBE and its family, and the invalidations of CLIENT TRACKING.
//!
//! A subscriber gets every message after its confirmation. If that is impossible, because it reads too slowly or the node
//! has missed messages, is cut off or shuts down, the connection ends: clients then connect and subscribe again.
//!
//! `acknowledged-message-arrives`: UNSUBSCRIBE first finds the end of the log, and waits for the messages up to there.
//!
//! Not here: which connections get a message (`crate::subscribers`).

use super::context::ProcessorContext;
use super::item::{Item, OwnedItem};
use super::processor::CommandProcessor;
use super::tracking::Tracking;
use super::work::{Wait, Work};
use crate::channels::Topic;
use crate::clients::IDS_PER_NODE;
use crate::command::{Command, ConnectionCommand, NO_TARGET, TrackingCommand};
use crate::count_exchange::Verdict;
use crate::error::{self, Error};
use crate::questions::Question;
use crate::resp::reply::OK;
use crate::resp::{Protocol, Reply};
use crate::shared::{Shared, Signal};
use crate::subscribers::Delivery;
use bytes::Bytes;
use synod_gateway::access::Right;
use synod_gateway::limits::SMALL_ANSWER_BYTES;
use synod_redis::subscribers::Kind;

/// A subscriber is disconnected if its unread output exceeds its largest burst by more than this many bytes.
const UNREAD_BYTES_MAX: usize = 32 << 20;

/// Where RESP2 clients get redirected invalidations.
const INVALIDATIONS: &str = "__redis__:invalidate";

const TARGET_ELSEWHERE: Error = error::fixed(
    "ERR The client ID you want redirect to does not exist at this node: open both connections to the same node",
);

impl CommandProcessor {
    pub(super) fn subscribe(&mut self, topics: impl Iterator<Item = Topic>, context: &mut ProcessorContext<'_>) {
        let since = context.node.position().max(self.prepared.cluster_position.unwrap_or_default());
        self.change_subscriptions(context, |session, context| {
            for topic in topics {
                match session.subscriptions.add(session.id, &topic, since, context) {
                    Ok(()) => session.confirm("subscribe", topic.kind, Reply::Bulk(topic.name), context),
                    Err(error) => session.push(&error.into(), context),
                }
            }
        });
    }

    /// Holds back what `change` writes until the peers know of it (`subscription-is-counted`). Before the cluster runs
    /// programs, it has no PUBLISH, and subscriptions need no leader.
    fn change_subscriptions(
        &mut self,
        context: &mut ProcessorContext<'_>,
        change: impl FnOnce(&mut Self, &mut ProcessorContext<'_>),
    ) {
        let (version, written) = (context.shared.subscribers.exchange.version(), context.out.len());
        change(self, context);
        if context.node.has_programs() && context.shared.subscribers.exchange.version() != version {
            let held = context.out.split_off(written);
            self.begin_wait(Wait::Counted(held), context);
        }
    }

    pub(super) fn begin_wait(&mut self, wait: Wait, context: &mut ProcessorContext<'_>) {
        let subscribers = &mut context.shared.subscribers;
        match wait {
            // A connection with subscriptions is closed when the lease ends. One without any is not, so its wait needs
            // a timeout.
            Wait::Counted(_) => subscribers.exchange.await_counted(self.id, self.subscriptions.is_empty(), context.now),
            Wait::Messages(position) => subscribers.await_position(self.id, position),
            Wait::Totals => subscribers.exchange.await_current(self.id, context.now),
        }
        self.work = Work::Pubsub(wait);
    }

    /// Ends the wait, if the connection has one and it is over.
    pub(super) fn end_wait(&mut self, context: &mut ProcessorContext<'_>) {
        let Work::Pubsub(wait) = &mut self.work else { return };
        let subscribers = &mut context.shared.subscribers;
        match (wait, subscribers.exchange.take_verdict(self.id)) {
            (Wait::Counted(held), Some(_)) => context.out.append(held),
            (Wait::Totals, Some(verdict)) => self.prepared.learned.get_or_insert_default().totals = Some(verdict),
            (Wait::Messages(position), _) if subscribers.has_passed(*position) => subscribers.forget(self.id),
            _ => return,
        }
        self.work = Work::Nothing;
    }

    /// Whether a command may end one of the connection's subscriptions now.
    pub(super) fn ends_subscription(&self, command: &ConnectionCommand) -> bool {
        matches!(command, ConnectionCommand::Unsubscribe { .. } | ConnectionCommand::ShardUnsubscribe { .. })
            && !self.subscriptions.is_empty()
            && self.transaction.is_none()
    }

    /// Whether the request that is being prepared is such a command.
    pub(super) fn is_unsubscribing(&self) -> bool {
        matches!(&self.ahead, Some(OwnedItem::Other(Item::Command(_, Command::Connection(command)))) if self.ends_subscription(command))
    }

    /// The wait for the messages that must precede the reply to a request.
    pub(super) fn due_messages(&self, item: &Item, context: &ProcessorContext<'_>) -> Option<Work> {
        let position = self.prepared.cluster_position?;
        let is_due = matches!(item, Item::Command(_, Command::Connection(command)) if self.ends_subscription(command))
            && !context.shared.subscribers.has_passed(position);
        is_due.then_some(Work::Pubsub(Wait::Messages(position)))
    }

    /// Bytes of output that the client has not read, or that are held back.
    fn unread_bytes(&self, context: &ProcessorContext<'_>) -> usize {
        context.unread_bytes() + if let Work::Pubsub(wait) = &self.work { wait.held_bytes() } else { 0 }
    }

    /// Ends these subscriptions, or all of this kind if `names` is empty. The client gets a confirmation for each, or a
    /// single one if there are none.
    pub(super) fn unsubscribe(&mut self, names: Vec<Bytes>, kind: Kind, context: &mut ProcessorContext<'_>) {
        let topics: Vec<Topic> = match names.is_empty() {
            true => self.subscriptions.iter().filter(|topic| topic.kind == kind).cloned().collect(),
            false => names.into_iter().map(|name| Topic { kind, name }).collect(),
        };
        if topics.is_empty() {
            return self.confirm("unsubscribe", kind, Reply::Null, context);
        }
        self.change_subscriptions(context, |session, context| {
            for topic in topics {
                session.subscriptions.remove(session.id, &topic, context.shared);
                session.confirm("unsubscribe", kind, Reply::Bulk(topic.name), context);
            }
        });
    }

    /// Writes the messages that are due to this connection.
    pub(super) fn deliver(&mut self, context: &mut ProcessorContext<'_>) {
        let unread_before = self.unread_bytes(context);
        if unread_before == 0 {
            self.burst_bytes = 0;
        }
        for Delivery { to, channel, message } in context.shared.subscribers.take(self.id) {
            // `large-entry-ends-no-watch`: a burst does not count against the client, which cannot read any message of
            // a unit before all of them are written.
            let burst_bytes = (self.unread_bytes(context) - unread_before).min(context.shared.burst_bytes_max);
            self.burst_bytes = self.burst_bytes.max(burst_bytes);
            if !self.keeps_up(message.len(), context) {
                return;
            }
            let pattern = (to.kind == Kind::Pattern).then_some(to.name);
            let parts = pattern.into_iter().chain([channel, message]).map(Reply::Bulk);
            self.push(&Reply::Push([word(to.kind, "message")].into_iter().chain(parts).collect()), context);
        }
    }

    /// Whether the connection takes another message. One that is too far behind is closed.
    fn keeps_up(&mut self, message_bytes: usize, context: &mut ProcessorContext<'_>) -> bool {
        let unread_bytes = self.unread_bytes(context);
        // At the node's memory limit, only clients that keep up get more, and only a little.
        let is_over_budget = context.is_memory_full && unread_bytes + message_bytes > SMALL_ANSWER_BYTES;
        if !self.has_ended && (is_over_budget || unread_bytes > UNREAD_BYTES_MAX + self.burst_bytes) {
            // Close the connection without an error message, which the client would not read either.
            context.shared.killed.push(self.id);
            self.has_ended = true;
        }
        !self.has_ended
    }

    pub(super) fn track(
        &mut self,
        command: TrackingCommand,
        context: &mut ProcessorContext<'_>,
    ) -> Result<Reply, Error> {
        match command {
            TrackingCommand::On(options) => {
                let find = |id| match self.connection_of(id, context) {
                    None if id >= IDS_PER_NODE && self.is_of_other_node(id) => Err(TARGET_ELSEWHERE),
                    found => found.ok_or(NO_TARGET),
                };
                let target = options.redirect.map(find).transpose()?;
                Tracking::turn_on(&mut self.tracking, (self.id, target), options, context)?;
            }
            TrackingCommand::Off => self.end_tracking(context.shared),
            TrackingCommand::Caching(is_yes) => {
                Tracking::check_caching(self.tracking.as_deref(), is_yes)?;
                self.tracking.iter_mut().for_each(|tracking| tracking.is_exception = true);
            }
            TrackingCommand::GetRedirect => return Ok(Tracking::redirect_number(self.tracking.as_deref())),
            TrackingCommand::Info => return Ok(Tracking::describe(self.tracking.as_deref(), context.shared)),
        }
        Ok(OK)
    }

    pub(super) fn end_tracking(&mut self, shared: &mut Shared) {
        if let Some(tracking) = self.tracking.take() {
            tracking.turn_off(shared);
        }
    }

    /// Tells the client which cached keys have changed, unless the reply to a read may still be due.
    pub(super) fn invalidate(&mut self, context: &mut ProcessorContext<'_>) {
        let may_tell = || self.batch.is_empty() || self.blocked.as_ref().is_some_and(|blocked| blocked.is_write());
        let Some(tracking) = self.tracking.as_mut().filter(|_| may_tell()) else {
            return;
        };
        tracking.has_observed = false;
        let redirect = tracking.redirect();
        for keys in tracking.take_stale(context) {
            match redirect {
                Some(target) if target == self.id => self.push_invalidation(keys, context),
                Some(target) if context.shared.trackers.targets.contains(&target) => {
                    context.shared.signal(target, Signal::Invalidate(keys));
                }
                _ if self.protocol == Protocol::Resp2 => {}
                Some(target) if self.keeps_up(0, context) => {
                    let message = vec![Reply::text("tracking-redir-broken"), Reply::Number(self.id_of(target) as i64)];
                    self.push(&Reply::Push(message), context);
                }
                _ => self.push_invalidation(keys, context),
            }
        }
    }

    /// Sends an invalidation of these keys. A RESP2 client gets it only if it has subscriptions, because otherwise it
    /// does not expect messages.
    pub(super) fn push_invalidation(&mut self, keys: Reply, context: &mut ProcessorContext<'_>) {
        let message = match self.protocol {
            Protocol::Resp3 => vec![Reply::text("invalidate"), keys],
            Protocol::Resp2 if self.subscriptions.is_empty() => return,
            Protocol::Resp2 => vec![Reply::text("message"), Reply::text(INVALIDATIONS), keys],
        };
        if self.keeps_up(0, context) {
            self.push(&Reply::Push(message), context);
        }
    }

    /// Ends the connection if its user has lost the right for a subscription (`permit-by-present-file`).
    pub(super) fn check_subscriptions(&mut self, context: &mut ProcessorContext<'_>) {
        let is_denied =
            |topic: &Topic| topic.channel().judge(context.node.has_programs(), |needed| context.judge(needed)).is_err();
        if context.node.users().is_some() && self.subscriptions.iter().any(is_denied) {
            let why = "its user may not read these keys any more";
            self.end_subscriptions(why, context);
            // While a command is in progress, the client would take this error for that command's reply.
            if !self.is_waiting() {
                self.push(&Error::new(format!("ERR the subscription has ended: {why}")).into(), context);
            }
        }
    }

    /// Ends the connection, because it would miss messages or invalidations. The client gets no error, because libraries
    /// reconnect after a close, but some exit on an error (`hiccup-ends-no-worker`).
    pub(super) fn end_subscriptions(&mut self, why: &str, context: &mut ProcessorContext<'_>) {
        if matches!(self.work, Work::Pubsub(_)) {
            context.shared.subscribers.forget(self.id);
            (self.work, self.has_ended) = (Work::Nothing, true);
        }
        if let Some(tracking) = &self.tracking {
            if let Some(target) = tracking.redirect() {
                context.shared.signal(target, Signal::Invalidate(Reply::Null));
            }
            self.end_tracking(context.shared);
            self.has_ended = true;
        }
        if self.subscriptions.is_empty() {
            return;
        }
        self.subscriptions.clear(self.id, context.shared);
        self.has_ended = true;
        log::debug!("{}: disconnecting a Redis subscriber: {why}", self.address);
    }

    fn confirm(&mut self, what: &str, kind: Kind, name: Reply, context: &mut ProcessorContext<'_>) {
        let count = match kind {
            Kind::Channel | Kind::Pattern => {
                self.subscriptions.count(Kind::Channel) + self.subscriptions.count(Kind::Pattern)
            }
            Kind::Shard => self.subscriptions.count(Kind::Shard),
        };
        self.push(&Reply::Push(vec![word(kind, what), name, Reply::count(count)]), context);
    }

    /// Writes a push message. CLIENT REPLY OFF does not suppress these.
    fn push(&mut self, reply: &Reply, context: &mut ProcessorContext<'_>) {
        match &mut self.work {
            Work::Pubsub(Wait::Counted(held)) => reply.write(self.protocol, held),
            _ => reply.write(self.protocol, context.out),
        }
    }

    /// The error for a command that may not run while the connection has subscriptions. RESP2 clients could not tell
    /// its reply from a message.
    pub(super) fn subscriber_refusal(&self, name: &str) -> Option<Error> {
        const ALLOWED: [&str; 3] = ["ping", "quit", "reset"];
        let is_allowed = || name.ends_with("subscribe") || ALLOWED.contains(&name);
        let is_refused = self.protocol == Protocol::Resp2 && !self.subscriptions.is_empty() && !is_allowed();
        is_refused.then(|| {
            Error::new(format!(
                "ERR Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are \
                 allowed in this context"
            ))
        })
    }

    /// The reply to PING. For a RESP2 client with subscriptions, it has the form of a message.
    pub(super) fn pong(&self, message: Option<Bytes>) -> Reply {
        let is_subscriber = self.protocol == Protocol::Resp2 && !self.subscriptions.is_empty();
        match (is_subscriber, message) {
            (true, message) => Reply::Array(vec![Reply::text("pong"), Reply::Bulk(message.unwrap_or_default())]),
            (false, Some(message)) => Reply::Bulk(message),
            (false, None) => Reply::Status("PONG"),
        }
    }

    /// The reply to PUBSUB.
    pub(super) fn describe_subscribers(
        &mut self,
        question: &Question,
        context: &ProcessorContext<'_>,
    ) -> Result<Reply, Error> {
        let subscribers = &context.shared.subscribers;
        let counts = match self.prepared.learned.as_ref().and_then(|learned| learned.totals) {
            Some(Verdict::Unreachable(node)) => return Err(self.unreachable(node)),
            Some(Verdict::AskPeers) => question.counts(subscribers, &self.answers_to(question, context)?)?,
            Some(Verdict::Done) | None => question.totals(subscribers)?,
        };
        Ok(match question {
            Question::Channels(_) | Question::ShardChannels(_) => {
                let is_shown = |name: &Bytes| context.judge(Right::Read(name)).is_ok();
                Reply::Array(counts.into_keys().filter(is_shown).map(Reply::Bulk).collect())
            }
            Question::Subscribers(names) | Question::ShardSubscribers(names) => {
                let pair =
                    |name: &Bytes| [Reply::Bulk(name.clone()), Reply::count(counts.get(name).copied().unwrap_or(0))];
                Reply::Array(names.iter().flat_map(pair).collect())
            }
            _ => Reply::count(counts.len()),
        })
    }
}

/// The first word of a push message, such as `psubscribe`.
fn word(kind: Kind, what: &str) -> Reply {
    let prefix = match kind {
        Kind::Channel => "",
        Kind::Pattern => "p",
        Kind::Shard => "s",
    };
    Reply::text([prefix, what].concat())
}
