//! SUBSCRIBE and its family: the channels of a connection, each with a watch of the store behind it.
//!
//! The answer comes at once, and every change after it has its message. A subscription that cannot go on, because the node
//! has forgotten a change, is cut off or shuts down, ends the connection: clients then connect and subscribe again.
//!
//! Not here: which messages a change has (`redis::channels`).

use super::{Aside, Context, Session};
use crate::redis::channels::Channel;
use crate::redis::error::Error;
use crate::redis::resp::{Protocol, Reply};
use bytes::Bytes;
use synod_proto::kv::KeyChange;
use synod_proto::wire::{Code, Outcome, RequestOp, Served};

/// Most channels and patterns of a connection.
const SUBSCRIPTIONS_MAX: usize = 1024;
/// Most bytes of their names.
const NAMES_BYTES_MAX: usize = 1 << 20;
/// The ids of watches have this bit, and those of other requests do not.
pub const WATCH_BIT: u64 = 1 << 63;

/// The channels and patterns of a connection.
#[derive(Debug, Default)]
pub(super) struct Subscriptions {
    list: Vec<Subscription>,
    /// Number of watches so far.
    watches: u64,
}

#[derive(Debug)]
struct Subscription {
    channel: Channel,
    /// The id of its watch. `None`: the channel never has a message.
    watch: Option<u64>,
}

impl Subscriptions {
    pub(super) fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// Number of channels, or of patterns.
    pub(super) fn count(&self, is_pattern: bool) -> usize {
        let is_it = |subscription: &&Subscription| subscription.channel.is_pattern == is_pattern;
        self.list.iter().filter(is_it).count()
    }

    fn has_room_for(&self, name: &Bytes) -> bool {
        let bytes: usize = self
            .list
            .iter()
            .map(|subscription| subscription.channel.name.len())
            .sum();
        self.list.len() < SUBSCRIPTIONS_MAX && bytes + name.len() <= NAMES_BYTES_MAX
    }

    fn next_watch(&mut self) -> u64 {
        self.watches += 1;
        WATCH_BIT | self.watches
    }
}

impl Session {
    pub(super) fn subscribe(&mut self, channels: Vec<Channel>, context: &mut Context<'_>) {
        for channel in channels {
            let is_new = !self.subscriptions.list.iter().any(|present| present.channel == channel);
            if is_new && !self.subscriptions.has_room_for(&channel.name) {
                let error = Error::new("ERR too many subscriptions: at most 1024, with 1 MiB of names");
                self.push(&error.into(), context);
                continue;
            }
            // The name must not keep the memory of all input that came with it.
            let name = Bytes::copy_from_slice(&channel.name);
            let channel = Channel { name, ..channel };
            if is_new {
                self.begin(channel.clone(), context);
            }
            self.confirm("subscribe", channel.is_pattern, Reply::Bulk(channel.name), context);
        }
    }

    fn begin(&mut self, channel: Channel, context: &mut Context<'_>) {
        let watch = channel.range().map(|range| {
            let (id, after) = (self.subscriptions.next_watch(), context.node.revision());
            context.asides.push(Aside {
                id,
                op: RequestOp::Watch { range, after },
            });
            id
        });
        self.subscriptions.list.push(Subscription { channel, watch });
    }

    /// Ends these subscriptions, or all of this kind. Each has a confirmation, and there is at least one.
    pub(super) fn unsubscribe(&mut self, names: Vec<Bytes>, is_pattern: bool, context: &mut Context<'_>) {
        let present = self.subscriptions.list.iter().map(|subscription| &subscription.channel);
        let of_kind = present.filter(|channel| channel.is_pattern == is_pattern);
        let names: Vec<Bytes> = match names.is_empty() {
            true => of_kind.map(|channel| channel.name.clone()).collect(),
            false => names,
        };
        if names.is_empty() {
            return self.confirm("unsubscribe", is_pattern, Reply::Null, context);
        }
        for name in names {
            self.end_subscriptions(
                |channel| channel.is_pattern == is_pattern && channel.name == name,
                context,
            );
            self.confirm("unsubscribe", is_pattern, Reply::Bulk(name), context);
        }
    }

    pub(super) fn end_subscriptions(&mut self, is_it: impl Fn(&Channel) -> bool, context: &mut Context<'_>) {
        let (ended, kept) = std::mem::take(&mut self.subscriptions.list)
            .into_iter()
            .partition(|subscription| is_it(&subscription.channel));
        self.subscriptions.list = kept;
        let ended: Vec<Subscription> = ended;
        for request_id in ended.into_iter().filter_map(|subscription| subscription.watch) {
            let (id, op) = (self.subscriptions.next_watch(), RequestOp::Unwatch { request_id });
            context.asides.push(Aside { id, op });
        }
    }

    /// Handles a report of the watch with this id. `expired`: the revisions at which a key has expired.
    pub fn on_watch(&mut self, id: u64, outcome: &Outcome, expired: &[u64], context: &mut Context<'_>) {
        let mut subscriptions = self.subscriptions.list.iter();
        let Some(subscription) = subscriptions.find(|subscription| subscription.watch == Some(id)) else {
            return; // it has ended since
        };
        match outcome {
            Outcome::Done(Served::Changes(changes)) => {
                let channel = subscription.channel.clone();
                for change in &changes.changes {
                    self.publish(&channel, change, expired.contains(&change.revision), context);
                }
            }
            _ => self.end_watch(outcome, context),
        }
    }

    fn publish(&mut self, to: &Channel, change: &KeyChange, has_expired: bool, context: &mut Context<'_>) {
        for message in to.messages(change, has_expired) {
            let (channel, content) = (Reply::Bulk(message.channel), Reply::Bulk(message.content));
            let message = match to.is_pattern {
                true => vec![Reply::text("pmessage"), Reply::Bulk(to.name.clone()), channel, content],
                false => vec![Reply::text("message"), channel, content],
            };
            self.push(&Reply::Push(message), context);
        }
    }

    fn end_watch(&mut self, outcome: &Outcome, context: &mut Context<'_>) {
        self.has_ended = true;
        if self.is_waiting() {
            return; // the next reply belongs to a command
        }
        let why = match outcome {
            Outcome::Done(Served::Compacted { .. }) => "the client has read too slowly",
            Outcome::NotDone { code: Code::Busy, .. } => "this node has too many",
            Outcome::NotDone {
                code: Code::Forbidden, ..
            } => "its user may not read these keys any more",
            Outcome::NotDone {
                code: Code::ShuttingDown,
                ..
            } => "this node is shutting down",
            Outcome::NotDone {
                code: Code::NoLeader, ..
            } => "this node is cut off from the majority",
            _ => "this node does not serve at present",
        };
        let error = Error::new(format!("ERR the subscription has ended: {why}"));
        self.push(&error.into(), context);
    }

    fn confirm(&mut self, what: &str, is_pattern: bool, name: Reply, context: &mut Context<'_>) {
        let kind = if is_pattern {
            format!("p{what}")
        } else {
            what.to_string()
        };
        let count = Reply::count(self.subscriptions.list.len());
        self.push(&Reply::Push(vec![Reply::text(kind), name, count]), context);
    }

    /// Writes what no CLIENT REPLY turns off.
    fn push(&mut self, reply: &Reply, context: &mut Context<'_>) {
        reply.write(self.protocol, context.out);
    }

    /// Why a command may not run while the connection has subscriptions. Older clients could not tell its reply from a
    /// message.
    pub(super) fn subscriber_refusal(&self, name: &str) -> Option<Error> {
        const ALLOWED: [&str; 7] = [
            "subscribe",
            "psubscribe",
            "unsubscribe",
            "punsubscribe",
            "ping",
            "quit",
            "reset",
        ];
        let is_refused = self.protocol == Protocol::Resp2 && !self.subscriptions.is_empty() && !ALLOWED.contains(&name);
        is_refused.then(|| {
            Error::new(format!(
                "ERR Can't execute '{}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this \
                 context",
                name.replace(' ', "|")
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
