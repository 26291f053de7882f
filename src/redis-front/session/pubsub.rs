//! Push messages: those of SUBSCRIBE and its family, and the invalidations of CLIENT TRACKING.
//!
//! A subscriber gets every message after its confirmation. If that is impossible, because it reads too slowly or the node
//! has missed messages, is cut off or shuts down, the connection ends: clients then connect and subscribe again.
//!
//! `acknowledged-message-arrives`: UNSUBSCRIBE first finds the end of the log, and waits for the messages up to there.
//!
//! Not here: which connections get a message (`crate::subscribers`).
//!
//! `docs/reference/redis.md` has the rules that users see.

use super::context::ProcessorContext;
use super::replies::Replies;
use super::tracking::Tracking;
use crate::channels::Topic;
use crate::count_exchange::Verdict;
use crate::error::{self, Error};
use crate::resp::{Protocol, Reply};
use crate::shared::{Shared, Signal};
use crate::subscribers::{Delivery, Position, Subscription};
use bytes::Bytes;
use std::collections::BTreeSet;
use synod_gateway::front::DropReason;
use synod_gateway::limits::SMALL_ANSWER_BYTES;
use synod_redis::subscribers::Kind;

/// Maximum memory of the subscriptions of a connection. Celery subscribes to one channel for each pending task.
const BYTES_MAX: usize = 32 << 20;
/// A connection may subscribe up to this many bytes even if others have filled the buffers.
const SURE_BYTES: usize = 16 << 10;
/// A connection with more subscriptions than this may be the one that fills the buffers, and would only be closed again.
const RETRIED_BYTES_MAX: usize = 1 << 20;
/// While a connection's subscriptions take at most this much memory, they may use the reserve in the node's table of
/// counts.
const SHARE_BYTES: usize = 64 << 10;
/// Memory of a subscription in addition to its name.
const SUBSCRIPTION_BYTES: usize = 512;
/// Maximum bytes of a name or pattern.
const NAME_BYTES_MAX: usize = 4096;
/// Maximum number of patterns of a connection, and of bytes after their first stars. Each message is matched against all of them, in
/// a time that can reach the product of those bytes and the length of its channel.
const PATTERNS_MAX: usize = 1024;
const STARRED_BYTES_MAX: usize = 16 << 10;
/// A subscriber is disconnected if its unread output exceeds its largest burst by more than this many bytes. Redis allows
/// 32 MiB, beside up to 4 MiB in the socket.
const UNREAD_BYTES_MAX: usize = 36 << 20;

/// The only refusal of a subscription that is transient.
const CROWDED: Error = error::fixed("ERR too many subscriptions: this node's --buffer-bytes are nearly used up");

/// Where RESP2 clients get redirected invalidations.
const INVALIDATIONS: &str = "__redis__:invalidate";

/// The subscriptions of a connection, and the messages that it is sent.
#[derive(Debug, Default)]
pub(super) struct Pubsub {
    connection: u64,
    topics: BTreeSet<Topic>,
    /// Their number for each [`Kind`].
    counts: [usize; 3],
    /// Their memory, and the bytes after the first stars of the patterns.
    bytes: usize,
    starred_bytes: usize,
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
        !self.topics.is_empty()
    }

    pub(super) fn count(&self, kind: Kind) -> usize {
        self.counts[kind as usize]
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.wait.is_some()
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.bytes + self.held_back_bytes()
    }

    /// Subscribes to the messages after `since`.
    pub(super) fn subscribe(
        &mut self,
        topics: Vec<Topic>,
        since: Position,
        replies: &mut Replies,
        context: &mut ProcessorContext<'_>,
    ) {
        self.change_subscriptions(context, |pubsub, context| {
            for topic in topics {
                let reply = match pubsub.add(&topic, since, context) {
                    Ok(()) => pubsub.confirmation("subscribe", topic.kind, Reply::Bulk(topic.name)),
                    Err(error) => {
                        // The lack of memory is transient, but client libraries subscribe again only after their
                        // connection has closed, so close it. A connection with many subscriptions may itself be the
                        // cause, and stays open.
                        if error == CROWDED && pubsub.bytes <= RETRIED_BYTES_MAX {
                            replies.drop_client(
                                DropReason::Unavailable,
                                "its subscriptions do not fit into --buffer-bytes",
                            );
                        }
                        error.into()
                    }
                };
                pubsub.push(&reply, replies.protocol(), context);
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
        let topics: Vec<Topic> = if names.is_empty() {
            // A turn can run thousands of these commands, so none may visit the topics of other kinds.
            let from_first = self.topics.range(Topic { kind, name: Bytes::new() }..);
            from_first.take_while(|topic| topic.kind == kind).cloned().collect()
        } else {
            names.into_iter().map(|name| Topic { kind, name }).collect()
        };
        if topics.is_empty() {
            return self.push(&self.confirmation("unsubscribe", kind, Reply::Null), protocol, context);
        }

        self.change_subscriptions(context, |pubsub, context| {
            for topic in topics {
                pubsub.remove(&topic, context.shared);
                pubsub.push(&pubsub.confirmation("unsubscribe", kind, Reply::Bulk(topic.name)), protocol, context);
            }
        });
    }

    /// Ends all subscriptions without a confirmation, and the wait for them.
    pub(super) fn clear(&mut self, shared: &mut Shared) {
        for topic in &self.topics {
            shared.subscribers.remove(self.connection, topic);
        }
        shared.subscribers.forget(self.connection);
        *self = Pubsub { burst_bytes: self.burst_bytes, ..Pubsub::new(self.connection) };
    }

    /// Whether the user lacks the right for a subscription.
    pub(super) fn is_denied(&self, context: &ProcessorContext<'_>) -> bool {
        let is_denied = |topic: &Topic| topic.channel().judge(|needed| context.judge(needed)).is_err();
        !context.node.access().is_open() && self.topics.iter().any(is_denied)
    }

    pub(super) fn begin_wait(&mut self, wait: Wait, context: &mut ProcessorContext<'_>) {
        let connection = self.connection;
        let subscribers = &mut context.shared.subscribers;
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
        let wait = self.wait.as_mut()?;
        let subscribers = &mut context.shared.subscribers;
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
            // `large-entry-ends-no-watch`: the messages that are written here in one go (a burst) do not count as
            // unread, because the client has no chance to read any of them before all are written.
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

    /// Holds back what `change` writes until the peers know of it (`subscription-is-counted`).
    fn change_subscriptions(
        &mut self,
        context: &mut ProcessorContext<'_>,
        change: impl FnOnce(&mut Self, &mut ProcessorContext<'_>),
    ) {
        let version = context.shared.subscribers.exchange.version();
        let written = context.out.len();
        change(self, context);
        if context.shared.subscribers.exchange.version() != version {
            let wait = self.wait.take().unwrap_or(Wait::Counted(Vec::new()));
            self.begin_wait(wait, context);
            self.hold_back(written, context);
        }
    }

    /// If confirmations are held back, moves the output from this offset on behind them.
    pub(super) fn hold_back(&mut self, offset: usize, context: &mut ProcessorContext<'_>) {
        if let Some(Wait::Counted(held)) = &mut self.wait {
            held.extend(context.out.drain(offset..));
        }
    }

    /// Adds a subscription, unless it would exceed a limit of the connection or the node's free memory.
    fn add(&mut self, topic: &Topic, since: Position, context: &mut ProcessorContext<'_>) -> Result<(), Error> {
        let bytes = SUBSCRIPTION_BYTES + topic.name.len();
        if self.topics.contains(topic) {
            return Ok(());
        }

        if topic.name.len() > NAME_BYTES_MAX {
            return Err(Error::new("ERR a channel name or pattern has at most 4096 bytes"));
        }
        let starred_bytes = self.starred_bytes + starred_bytes(topic);
        if topic.kind == Kind::Pattern
            && (self.count(Kind::Pattern) == PATTERNS_MAX || starred_bytes > STARRED_BYTES_MAX)
        {
            return Err(Error::new(
                "ERR too many subscriptions: at most 1024 patterns, with 16 KiB after their first stars",
            ));
        }
        if self.bytes + bytes > BYTES_MAX {
            return Err(Error::new("ERR too many subscriptions: at most 32 MiB, with 512 bytes of overhead for each"));
        }

        // The budget counts new subscriptions only after the command has ended. So require that all of this
        // connection's subscriptions fit into the free memory.
        if self.bytes + bytes > context.node.free_large_bytes().max(SURE_BYTES) {
            return Err(CROWDED);
        }

        // The name is copied, because a slice would keep all input that came with it in memory.
        let topic = Topic { name: Bytes::copy_from_slice(&topic.name), ..*topic };
        let subscription = Subscription { since, user: context.restricted_user() };
        context.shared.subscribers.add(self.connection, &topic, subscription, context.node.position());

        self.counts[topic.kind as usize] += 1;
        self.starred_bytes = starred_bytes;
        self.bytes += bytes;
        if self.bytes <= SHARE_BYTES {
            // A connection with few subscriptions may use the reserve in the node's table of counts, so that it is
            // still counted when others have filled that table.
            context.shared.subscribers.exchange.prefer(&topic);
        }
        self.topics.insert(topic);
        Ok(())
    }

    fn remove(&mut self, topic: &Topic, shared: &mut Shared) {
        if self.topics.remove(topic) {
            shared.subscribers.remove(self.connection, topic);
            self.counts[topic.kind as usize] -= 1;
            self.starred_bytes -= starred_bytes(topic);
            self.bytes -= SUBSCRIPTION_BYTES + topic.name.len();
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
        let is_too_far_behind = is_over_budget || unread_bytes > UNREAD_BYTES_MAX + self.burst_bytes;
        if !replies.has_ended() && is_too_far_behind {
            // Close the connection without an error message, which the client would not read either.
            context.shared.killed.push(self.connection);
            let detail = if is_over_budget {
                "its messages do not fit into --buffer-bytes, and are lost"
            } else {
                "did not read its messages, which are lost"
            };
            replies.drop_client(DropReason::SlowReader, detail);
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

fn starred_bytes(topic: &Topic) -> usize {
    if topic.kind != Kind::Pattern {
        return 0;
    }

    let star = topic.name.iter().position(|byte| *byte == b'*');
    star.map_or(0, |star| topic.name.len() - star)
}
