//! The node and its other connections, as a Redis connection sees them.

use super::{RedisSession, SentinelSession};
use crate::session::{self, ClientInfo, Facts};
use crate::subscribers::Position;
use std::any::Any;
use std::time::Duration;
use synod_gateway::access::Access;
use synod_gateway::front::{Connection, Shared, Table};
use synod_paxos::time::Time;

/// The node as a Redis connection sees it.
pub(super) struct NodeView<'a> {
    pub(super) now: Time,
    pub(super) unix_us: u64,
    pub(super) gateway: &'a Shared,
    pub(super) facts: &'a Facts,
    pub(super) position: Position,
    pub(super) version: u16,
    pub(super) own_answer_bytes: usize,
    pub(super) others: &'a Table,
}

impl session::Node for NodeView<'_> {
    fn unix_us(&self) -> u64 {
        self.unix_us
    }

    fn paused(&self) -> Duration {
        self.gateway.service_clock.paused(self.now)
    }

    fn access(&self) -> &Access {
        &self.gateway.access
    }

    fn is_current(&self) -> bool {
        self.gateway.is_current(self.now)
    }

    fn position(&self) -> Position {
        self.position
    }

    fn version(&self) -> u16 {
        self.version
    }

    fn spare_reply_bytes(&self) -> usize {
        self.gateway.budget.spare_reply_bytes()
    }

    /// The memory that this client's own answers hold is available to it, too.
    fn free_large_bytes(&self) -> usize {
        self.gateway.budget.free_large_bytes() + self.own_answer_bytes
    }

    fn facts(&self) -> Facts {
        self.facts.clone()
    }

    fn other_connections(&self) -> Vec<ClientInfo> {
        describe_clients(self.others, self.access(), self.now)
    }
}

/// The connections of the Redis and Sentinel ports, oldest first.
pub(crate) fn describe_clients(clients: &Table, access: &Access, now: Time) -> Vec<ClientInfo> {
    let describe = |Connection { client, session }: &Connection| {
        let session: &dyn Any = &**session;
        let of_redis = session.downcast_ref::<RedisSession>().map(|session| &session.commands);
        let commands = of_redis.or_else(|| Some(session.downcast_ref::<SentinelSession>()?.0.session()))?;
        let user = access.user(&client.identity);
        Some(commands.client_info(now, user.map_or("default", |user| &user.name), client.unsent_bytes()))
    };
    clients.sorted().into_iter().filter_map(describe).collect()
}
