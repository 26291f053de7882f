//! The channels and patterns of one connection, with their limits.

use super::context::ProcessorContext;
use crate::channels::Topic;
use crate::error::Error;
use crate::shared::Shared;
use crate::subscribers::Position;
use bytes::Bytes;
use std::collections::BTreeSet;
use synod_redis::subscribers::Kind;

/// Maximum memory of the subscriptions of a connection. Celery subscribes to one channel for each pending task.
const BYTES_MAX: usize = 32 << 20;
/// A connection may subscribe up to this many bytes even if others have filled the buffers.
const SURE_BYTES: usize = 16 << 10;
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

/// The channels and patterns of a connection.
#[derive(Debug, Default)]
pub(super) struct Subscriptions {
    all: BTreeSet<Topic>,
    counts: [usize; 3],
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

    pub(super) fn count(&self, kind: Kind) -> usize {
        self.counts[kind as usize]
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Topic> {
        self.all.iter()
    }

    pub(super) fn add(
        &mut self,
        connection: u64,
        topic: &Topic,
        since: Position,
        context: &mut ProcessorContext<'_>,
    ) -> Result<(), Error> {
        let bytes = SUBSCRIPTION_BYTES + topic.name.len();
        if self.all.contains(topic) {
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
            return Err(Error::new("ERR too many subscriptions: this node's --buffer-bytes are nearly used up"));
        }
        // The name must not keep the memory of all input that came with it.
        let topic = Topic { name: Bytes::copy_from_slice(&topic.name), ..*topic };
        context.shared.subscribers.add(connection, &topic, since, context.node.position());
        self.counts[topic.kind as usize] += 1;
        self.starred_bytes = starred_bytes;
        self.bytes += bytes;
        if self.bytes <= SHARE_BYTES {
            context.shared.subscribers.exchange.prefer(&topic);
        }
        self.all.insert(topic);
        Ok(())
    }

    pub(super) fn remove(&mut self, connection: u64, topic: &Topic, shared: &mut Shared) {
        if self.all.remove(topic) {
            shared.subscribers.remove(connection, topic);
            self.counts[topic.kind as usize] -= 1;
            self.starred_bytes -= starred_bytes(topic);
            self.bytes -= SUBSCRIPTION_BYTES + topic.name.len();
        }
    }

    pub(super) fn clear(&mut self, connection: u64, shared: &mut Shared) {
        for topic in std::mem::take(self).all {
            shared.subscribers.remove(connection, &topic);
        }
    }
}

fn starred_bytes(topic: &Topic) -> usize {
    let star = topic.name.iter().position(|byte| *byte == b'*').filter(|_| topic.kind == Kind::Pattern);
    star.map_or(0, |star| topic.name.len() - star)
}
