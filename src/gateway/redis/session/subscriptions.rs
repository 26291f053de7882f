//! The channels and patterns of one connection, with their limits, and the replies of PUBSUB.

use super::context::Context;
use crate::access::Right;
use crate::redis::channels::Channel;
use crate::redis::error::Error;
use crate::redis::questions::Question;
use crate::redis::resp::Reply;
use crate::redis::shared::Shared;
use crate::redis::subscribers::Position;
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

    pub(super) fn iter(&self) -> impl Iterator<Item = &Channel> {
        self.all.iter()
    }

    /// Number of channels and patterns together.
    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    pub(super) fn add(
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

    pub(super) fn remove(&mut self, connection: u64, channel: &Channel, shared: &mut Shared) {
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
