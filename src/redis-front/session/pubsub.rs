//! Push messages: those of SUBSCRIBE and its family, and the invalidations of CLIENT TRACKING.
//!
//! A subscriber gets every message after its confirmation. If that is impossible, because it reads too slowly or the node
//! has missed messages, is cut off or shuts down, the connection ends: clients then connect and subscribe again.
//!
//! `acknowledged-message-arrives`: UNSUBSCRIBE first finds the end of the log, and waits for the messages up to there.
//!
//! Not here: which connections get a message (`crate::subscribers`).

use super::context::ProcessorContext;
use super::replies::Replies;
use super::subscriptions::Subscriptions;
use super::tracking::Tracking;
use crate::channels::Topic;
use crate::count_exchange::Verdict;
use crate::error::Error;
use crate::resp::{Protocol, Reply};
use crate::shared::{Shared, Signal};
use crate::subscribers::{Delivery, Position};
use bytes::Bytes;
use synod_gateway::limits::SMALL_ANSWER_BYTES;
use synod_redis::subscribers::Kind;

/// A subscriber is disconnected if its unread output exceeds its largest burst by more than this many bytes.
const UNREAD_BYTES_MAX: usize = 32 << 20;

/// Where RESP2 clients get redirected invalidations.
const INVALIDATIONS: &str = "__redis__:invalidate";

/// A connection as the receiver of push messages.
#[derive(Debug, Default)]
pub(super) struct Pubsub {
    connection: u64,
    subscriptions: Subscriptions,
    wait: Option<Wait>,
    /// The most bytes of messages that one turn has delivered since the client last had read everything.
    burst_bytes: usize,
}

/// What a connection waits for, until a notice.
#[derive(Debug)]
pub(super) enum Wait {
    /// It waits until the peers count its change of subscriptions. The bytes are the confirmations and the messages
    /// after them, which are held back meanwhile.
    Counted(Vec<u8>),
    /// It has the messages up to here.
    Messages(Position),
    /// The node's totals of subscribers are complete.
    Totals,
}

impl Pubsub {
    pub(super) fn new(connection: u64) -> Pubsub {
        Pubsub { connection, ..Pubsub::default() }
    }

    pub(super) fn is_subscriber(&self) -> bool {
        !self.subscriptions.is_empty()
    }

    pub(super) fn count(&self, kind: Kind) -> usize {
        self.subscriptions.count(kind)
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.wait.is_some()
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.subscriptions.bytes() + self.held_back_bytes()
    }

    /// Subscribes to the messages after `since`.
    pub(super) fn subscribe(
        &mut self,
        topics: Vec<Topic>,
        since: Position,
        protocol: Protocol,
        context: &mut ProcessorContext<'_>,
    ) {
        self.change_subscriptions(context, |pubsub, context| {
            for topic in topics {
                let reply = match pubsub.subscriptions.add(pubsub.connection, &topic, since, context) {
                    Ok(()) => pubsub.confirmation("subscribe", topic.kind, Reply::Bulk(topic.name)),
                    Err(error) => error.into(),
                };
                pubsub.push(&reply, protocol, context);
            }
        });
    }

    /// Ends these subscriptions, or all of this kind if `names` is empty. The client gets a confirmation for each, or a
    /// single one if there are none.
    pub(super) fn unsubscribe(
        &mut self,
        names: Vec<Bytes>,
        kind: Kind,
        protocol: Protocol,
        context: &mut ProcessorContext<'_>,
    ) {
        let topics: Vec<Topic> = match names.is_empty() {
            true => self.subscriptions.iter().filter(|topic| topic.kind == kind).cloned().collect(),
            false => names.into_iter().map(|name| Topic { kind, name }).collect(),
        };
        if topics.is_empty() {
            return self.push(&self.confirmation("unsubscribe", kind, Reply::Null), protocol, context);
        }
        self.change_subscriptions(context, |pubsub, context| {
            for topic in topics {
                pubsub.subscriptions.remove(pubsub.connection, &topic, context.shared);
                pubsub.push(&pubsub.confirmation("unsubscribe", kind, Reply::Bulk(topic.name)), protocol, context);
            }
        });
    }

    /// Ends all subscriptions without a confirmation, and the wait for them.
    pub(super) fn clear(&mut self, shared: &mut Shared) {
        self.subscriptions.clear(self.connection, shared);
        shared.subscribers.forget(self.connection);
        self.wait = None;
    }

    /// Whether the user has lost the right for a subscription.
    pub(super) fn is_denied(&self, context: &ProcessorContext<'_>) -> bool {
        let is_denied =
            |topic: &Topic| topic.channel().judge(context.node.has_programs(), |needed| context.judge(needed)).is_err();
        context.node.users().is_some() && self.subscriptions.iter().any(is_denied)
    }

    pub(super) fn begin_wait(&mut self, wait: Wait, context: &mut ProcessorContext<'_>) {
        let (connection, subscribers) = (self.connection, &mut context.shared.subscribers);
        match wait {
            // A connection with subscriptions is closed when the lease ends. One without any is not, so its wait needs
            // a timeout.
            Wait::Counted(_) => subscribers.exchange.await_counted(connection, !self.is_subscriber(), context.now),
            Wait::Messages(position) => subscribers.await_position(connection, position),
            Wait::Totals => subscribers.exchange.await_current(connection, context.now),
        }
        self.wait = Some(wait);
    }

    /// Ends the wait, if there is one and it is over. Returns the result of [`Wait::Totals`].
    pub(super) fn end_wait(&mut self, context: &mut ProcessorContext<'_>) -> Option<Verdict> {
        let (wait, subscribers) = (self.wait.as_mut()?, &mut context.shared.subscribers);
        let verdict = subscribers.exchange.take_verdict(self.connection);
        match (wait, verdict) {
            (Wait::Counted(held), Some(_)) => context.out.append(held),
            (Wait::Messages(position), _) if subscribers.has_passed(*position) => subscribers.forget(self.connection),
            (Wait::Totals, Some(_)) => {}
            _ => return None,
        }
        if matches!(self.wait.take(), Some(Wait::Totals)) { verdict } else { None }
    }

    /// Writes the messages that are due to this connection.
    pub(super) fn deliver(&mut self, replies: &mut Replies, context: &mut ProcessorContext<'_>) {
        let unread_before = self.unread_bytes(context);
        if unread_before == 0 {
            self.burst_bytes = 0;
        }
        for Delivery { to, channel, message } in context.shared.subscribers.take(self.connection) {
            // `large-entry-ends-no-watch`: a burst does not count against the client, which cannot read any message of
            // a unit before all of them are written.
            let burst_bytes = (self.unread_bytes(context) - unread_before).min(context.shared.burst_bytes_max);
            self.burst_bytes = self.burst_bytes.max(burst_bytes);
            if !self.keeps_up(message.len(), replies, context) {
                return;
            }
            let pattern = (to.kind == Kind::Pattern).then_some(to.name);
            let parts = pattern.into_iter().chain([channel, message]).map(Reply::Bulk);
            let message = Reply::Push([word(to.kind, "message")].into_iter().chain(parts).collect());
            self.push(&message, replies.protocol(), context);
        }
    }

    /// Tells the client, or the connection that it has named, which cached keys have changed.
    pub(super) fn invalidate(
        &mut self,
        tracking: &mut Tracking,
        replies: &mut Replies,
        context: &mut ProcessorContext<'_>,
    ) {
        for keys in tracking.take_stale(context) {
            match tracking.redirect() {
                Some(target) if target == self.connection => self.push_invalidation(keys, replies, context),
                Some(target) if context.shared.trackers.targets.contains(&target) => {
                    context.shared.signal(target, Signal::Invalidate(keys));
                }
                _ if replies.protocol() == Protocol::Resp2 => {}
                Some(_) if self.keeps_up(0, replies, context) => {
                    let message = vec![Reply::text("tracking-redir-broken"), Reply::Number(tracking.redirect_id())];
                    self.push(&Reply::Push(message), replies.protocol(), context);
                }
                _ => self.push_invalidation(keys, replies, context),
            }
        }
    }

    /// Sends an invalidation of these keys. A RESP2 client gets it only if it has subscriptions, because otherwise it
    /// does not expect messages.
    pub(super) fn push_invalidation(&mut self, keys: Reply, replies: &mut Replies, context: &mut ProcessorContext<'_>) {
        let message = match replies.protocol() {
            Protocol::Resp3 => vec![Reply::text("invalidate"), keys],
            Protocol::Resp2 if !self.is_subscriber() => return,
            Protocol::Resp2 => vec![Reply::text("message"), Reply::text(INVALIDATIONS), keys],
        };
        if self.keeps_up(0, replies, context) {
            self.push(&Reply::Push(message), replies.protocol(), context);
        }
    }

    /// Writes a push message. CLIENT REPLY OFF does not suppress these.
    pub(super) fn push(&mut self, reply: &Reply, protocol: Protocol, context: &mut ProcessorContext<'_>) {
        match &mut self.wait {
            Some(Wait::Counted(held)) => reply.write(protocol, held),
            _ => reply.write(protocol, context.out),
        }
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

    fn confirmation(&self, what: &str, kind: Kind, name: Reply) -> Reply {
        let count = match kind {
            Kind::Channel | Kind::Pattern => self.count(Kind::Channel) + self.count(Kind::Pattern),
            Kind::Shard => self.count(Kind::Shard),
        };
        Reply::Push(vec![word(kind, what), name, Reply::count(count)])
    }

    /// Whether the connection takes another message. One that is too far behind is closed.
    fn keeps_up(&self, message_bytes: usize, replies: &mut Replies, context: &mut ProcessorContext<'_>) -> bool {
        let unread_bytes = self.unread_bytes(context);
        // At the node's memory limit, only clients that keep up get more, and only a little.
        let is_over_budget = context.is_memory_full && unread_bytes + message_bytes > SMALL_ANSWER_BYTES;
        if !replies.has_ended() && (is_over_budget || unread_bytes > UNREAD_BYTES_MAX + self.burst_bytes) {
            // Close the connection without an error message, which the client would not read either.
            context.shared.killed.push(self.connection);
            replies.end();
        }
        !replies.has_ended()
    }

    /// Bytes of output that the client has not read, or that are held back.
    fn unread_bytes(&self, context: &ProcessorContext<'_>) -> usize {
        context.unread_bytes() + self.held_back_bytes()
    }

    fn held_back_bytes(&self) -> usize {
        if let Some(Wait::Counted(held)) = &self.wait { held.len() } else { 0 }
    }
}

/// The error for a command of a RESP2 subscriber, which could not tell the reply from a message.
pub(crate) fn subscriber_refusal(name: &str) -> Error {
    Error::new(format!(
        "ERR Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context"
    ))
}

/// The reply to its PING, which has the form of a message.
pub(crate) fn pong_message(message: Option<Bytes>) -> Reply {
    Reply::Array(vec![Reply::text("pong"), Reply::Bulk(message.unwrap_or_default())])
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
