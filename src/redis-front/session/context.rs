//! The node as a session sees it during one step.

use crate::clients::ClientInfo;
use crate::notifications::Flags;
use crate::shared::Shared;
use crate::subscribers::Position;
use std::time::Duration;
use synod_gateway::access::{Access, Identity};
use synod_paxos::time::Time;

/// The node of a session.
pub trait Node {
    /// The Unix time in microseconds.
    fn unix_us(&self) -> u64;
    /// The length of all announced pauses so far. They do not count towards `--redis-timeout`.
    fn paused(&self) -> Duration {
        Duration::ZERO
    }
    /// Whom the node admits.
    fn access(&self) -> &Access;
    /// Whether it has applied all but the latest changes of the users.
    fn is_current(&self) -> bool {
        true
    }
    /// What the node has applied.
    fn position(&self) -> Position;
    /// The protocol version in force, as far as the node knows.
    fn version(&self) -> u16;
    /// The memory that a write may reserve for a reply of unknown size, bytes.
    fn spare_reply_bytes(&self) -> usize {
        usize::MAX
    }
    /// The memory that the buffers have left for large replies and many subscriptions, bytes.
    fn free_large_bytes(&self) -> usize {
        usize::MAX
    }
    /// What INFO shows.
    fn facts(&self) -> Facts;
    /// The other connections of this kind.
    fn other_connections(&self) -> Vec<ClientInfo> {
        Vec::new()
    }
}

/// What INFO shows of a node.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    /// The number of the node.
    pub node: u16,
    /// Number of nodes in the cluster.
    pub nodes: usize,
    /// Differs for every start of a node.
    pub run_id: u128,
    /// The port of the connection.
    pub port: u16,
    /// Time since the start.
    pub uptime: Duration,
    /// Number of connections of this kind, and their limit.
    pub clients: (usize, usize),
    /// The memory of the data as the quota counts it, in bytes, and the highest value that was seen.
    pub memory_bytes: (u64, u64),
    /// The quota in bytes; 0: none.
    pub quota_bytes: u64,
    /// Number of keys that have expired since the start.
    pub expired_keys: u64,
    /// Commands in the last second.
    pub commands_per_second: u64,
    /// Whether the node knows a leader.
    pub has_leader: bool,
    /// Whether it has known one since its start.
    pub has_had_leader: bool,
}

/// Everything around one step of a session.
pub struct ProcessorContext<'a> {
    /// The current time.
    pub now: Time,
    /// The node.
    pub node: &'a dyn Node,
    /// Who the client has shown to be.
    pub identity: &'a mut Identity,
    /// What all connections of the node share.
    pub shared: &'a mut Shared,
    /// Unsent bytes of this connection, without `out`.
    pub unsent_bytes: usize,
    /// Whether all connections together are at their memory limit.
    pub is_memory_full: bool,
    /// The replies go here.
    pub out: &'a mut Vec<u8>,
}

impl ProcessorContext<'_> {
    /// The time without announced pauses.
    pub(super) fn service_time(&self) -> Time {
        self.now - self.node.paused()
    }

    /// Bytes of replies that the client has not read.
    pub(super) fn unread_bytes(&self) -> usize {
        self.unsent_bytes + self.out.len()
    }

    /// The value of notify-keyspace-events for the connection's user.
    pub(super) fn notifications(&self) -> Flags {
        self.shared.subscribers.flags.of(&self.restricted_user()).unwrap_or(Flags::DEFAULT)
    }
}
