//! SUBSCRIBE and its family, and the replies of PUBSUB.
//!
//! A subscriber gets every message after its confirmation. If that is impossible, because it reads too slowly or the node
//! has missed messages, is cut off or shuts down, the connection ends: clients then connect and subscribe again.
//!
//! Not here: which connections get a message (`redis::subscribers`).

use super::{Context, Session};
use crate::access::Right;
use crate::limits::SMALL_ANSWER_BYTES;
use crate::redis::channels::Channel;
use crate::redis::error::Error;
use crate::redis::questions::Question;
use crate::redis::resp::{Protocol, Reply};
use crate::redis::shared::Shared;
use crate::redis::subscribers::{Delivery, Position};
use bytes::Bytes;
use std::collections::BTreeSet;

/// Maximum memory of the subscriptions of a connection. Celery subscribes to one channel for each pending task.
const BYTES_MAX: usize = 32 << 20;
/// Memory of a subscription in addition to its name.
const SUBSCRIPTION_BYTES: usize = 512;
/// Maximum bytes of a name or pattern.
const NAME_BYTES_MAX: usize = 4096;
/// Maximum number of patterns of a connection, and of bytes after their first stars. Each message is matched against all of them, in
/// a time that can reach the product of those bytes and the length of its channel.
const PATTERNS_MAX: usize = 1024;
const STARRED_BYTES_MAX: usize = 16 << 10;
/// A subscriber with more unread bytes is disconnected, as in Redis.
const UNREAD_BYTES_MAX: usize = 32 << 20;

/// The channels and patterns of a connection.
#[derive(Debug, Default)]
pub(super) struct Subscriptions {
    all: BTreeSet<Channel>,
    patterns: usize,
    starred_bytes: usize,
    bytes: usize,
}

impl Subscriptions {
    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Number of channels, or of patterns.
    pub(super) fn count(&self, is_pattern: bool) -> usize {
        if is_pattern { self.patterns } else { self.all.len() - self.patterns }
    }

    fn add(
        &mut self,
        connection: u64,
        channel: &Channel,
        since: Position,
        context: &mut Context<'_>,
    ) -> Result<(), Error> {
        let bytes = SUBSCRIPTION_BYTES + channel.name.len();
        if self.all.contains(channel) {
            return Ok(());
        }
        if channel.name.len() > NAME_BYTES_MAX {
            return Err(Error::new("ERR a channel name or pattern has at most 4096 bytes"));
        }
        let starred_bytes = self.starred_bytes + starred_bytes(channel);
        if channel.is_pattern && (self.patterns == PATTERNS_MAX || starred_bytes > STARRED_BYTES_MAX) {
            return Err(Error::new(
                "ERR too many subscriptions: at most 1024 patterns, with 16 KiB after their first stars",
            ));
        }
        if self.bytes + bytes > BYTES_MAX {
            return Err(Error::new("ERR too many subscriptions: at most 32 MiB, with 512 bytes of overhead for each"));
        }
        // The name must not keep the memory of all input that came with it.
        let channel = Channel { name: Bytes::copy_from_slice(&channel.name), ..*channel };
        context.shared.subscribers.add(connection, &channel, since, context.node.position());
        self.patterns += usize::from(channel.is_pattern);
        self.starred_bytes = starred_bytes;
        self.bytes += bytes;
        self.all.insert(channel);
        Ok(())
    }

    fn remove(&mut self, connection: u64, channel: &Channel, shared: &mut Shared) {
        if self.all.remove(channel) {
            shared.subscribers.remove(connection, channel);
            self.patterns -= usize::from(channel.is_pattern);
            self.starred_bytes -= starred_bytes(channel);
            self.bytes -= SUBSCRIPTION_BYTES + channel.name.len();
        }
    }

    pub(super) fn clear(&mut self, connection: u64, shared: &mut Shared) {
        for channel in std::mem::take(self).all {
            shared.subscribers.remove(connection, &channel);
        }
    }
}

fn starred_bytes(channel: &Channel) -> usize {
    let star = channel.name.iter().position(|byte| *byte == b'*').filter(|_| channel.is_pattern);
    star.map_or(0, |star| channel.name.len() - star)
}

/// The reply to PUBSUB, from the subscribers of this node and the answers of its peers.
pub(super) fn describe(question: &Question, answers: &[Bytes], context: &Context<'_>) -> Reply {
    let counts = match question.counts(&context.shared.subscribers, answers) {
        Ok(counts) => counts,
        Err(error) => return error.into(),
    };
    match question {
        Question::Channels(_) => {
            let is_shown = |name: &Bytes| context.judge(Right::Read(name)).is_ok();
            Reply::Array(counts.into_keys().filter(is_shown).map(Reply::Bulk).collect())
        }
        Question::Subscribers(names) => {
            let pair = |name: &Bytes| [Reply::Bulk(name.clone()), Reply::count(counts.get(name).copied().unwrap_or(0))];
            Reply::Array(names.iter().flat_map(pair).collect())
        }
        _ => Reply::count(counts.len()),
    }
}

impl Session {
    pub(super) fn subscribe(&mut self, channels: Vec<Channel>, context: &mut Context<'_>) {
        let since = context.node.position().max(self.prepared.cluster_position.unwrap_or_default());
        for channel in channels {
            match self.subscriptions.add(self.id, &channel, since, context) {
                Ok(()) => self.confirm("subscribe", channel.is_pattern, Reply::Bulk(channel.name), context),
                Err(error) => self.push(&error.into(), context),
            }
        }
    }

    /// Ends these subscriptions, or all of this kind. Each has a confirmation, and there is at least one.
    pub(super) fn unsubscribe(&mut self, names: Vec<Bytes>, is_pattern: bool, context: &mut Context<'_>) {
        let channels: Vec<Channel> = match names.is_empty() {
            true => self.subscriptions.all.iter().filter(|channel| channel.is_pattern == is_pattern).cloned().collect(),
            false => names.into_iter().map(|name| Channel { is_pattern, name }).collect(),
        };
        if channels.is_empty() {
            return self.confirm("unsubscribe", is_pattern, Reply::Null, context);
        }
        for channel in channels {
            self.subscriptions.remove(self.id, &channel, context.shared);
            self.confirm("unsubscribe", is_pattern, Reply::Bulk(channel.name), context);
        }
    }

    /// Writes the messages that are due to this connection.
    pub(super) fn deliver(&mut self, context: &mut Context<'_>) {
        for Delivery { pattern, channel, message } in context.shared.subscribers.take(self.id) {
            if self.has_ended {
                return;
            }
            // At the node's memory limit, only subscribers that keep up get more, and only a little.
            let is_over_budget = context.is_memory_full && context.unread_bytes() + message.len() > SMALL_ANSWER_BYTES;
            if is_over_budget || context.unread_bytes() > UNREAD_BYTES_MAX {
                // It would not read an error either.
                context.shared.killed.push(self.id);
                self.has_ended = true;
                return;
            }
            let kind = Reply::Bulk(if pattern.is_some() { "pmessage" } else { "message" }.into());
            let parts = pattern.into_iter().chain([channel, message]).map(Reply::Bulk);
            self.push(&Reply::Push([kind].into_iter().chain(parts).collect()), context);
        }
    }

    /// Ends the connection if its user has lost the right for a subscription (`permit-by-present-file`).
    pub(super) fn check_subscriptions(&mut self, context: &mut Context<'_>) {
        let is_denied =
            |channel: &Channel| channel.judge(context.node.has_programs(), |needed| context.judge(needed)).is_err();
        if context.node.users().is_some() && self.subscriptions.all.iter().any(is_denied) {
            self.end_subscriptions("its user may not read these keys any more", context);
        }
    }

    /// Ends the connection, because it would miss messages.
    pub(super) fn end_subscriptions(&mut self, why: &str, context: &mut Context<'_>) {
        if self.subscriptions.is_empty() {
            return;
        }
        self.subscriptions.clear(self.id, context.shared);
        self.has_ended = true;
        // Otherwise the next reply belongs to a command.
        if !self.is_waiting() {
            self.push(&Error::new(format!("ERR the subscription has ended: {why}")).into(), context);
        }
    }

    fn confirm(&mut self, what: &str, is_pattern: bool, name: Reply, context: &mut Context<'_>) {
        let kind = if is_pattern { format!("p{what}") } else { what.to_string() };
        let count = Reply::count(self.subscriptions.all.len());
        self.push(&Reply::Push(vec![Reply::text(kind), name, count]), context);
    }

    /// Writes what no CLIENT REPLY turns off.
    fn push(&mut self, reply: &Reply, context: &mut Context<'_>) {
        reply.write(self.protocol, context.out);
    }

    /// Why a command may not run while the connection has subscriptions. Older clients could not tell its reply from a
    /// message.
    pub(super) fn subscriber_refusal(&self, name: &str) -> Option<Error> {
        const ALLOWED: [&str; 7] = ["subscribe", "psubscribe", "unsubscribe", "punsubscribe", "ping", "quit", "reset"];
        let is_refused = self.protocol == Protocol::Resp2 && !self.subscriptions.is_empty() && !ALLOWED.contains(&name);
        is_refused.then(|| {
            Error::new(format!(
                "ERR Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are \
                 allowed in this context"
            ))
        })
    }

    /// The answer to PING, which is a message to older clients with subscriptions.
    pub(super) fn pong(&self, message: Option<Bytes>) -> Reply {
        let is_subscriber = self.protocol == Protocol::Resp2 && !self.subscriptions.is_empty();
        match (is_subscriber, message) {
            (true, message) => Reply::Array(vec![Reply::text("pong"), Reply::Bulk(message.unwrap_or_default())]),
            (false, Some(message)) => Reply::Bulk(message),
            (false, None) => Reply::Status("PONG"),
        }
    }
}
