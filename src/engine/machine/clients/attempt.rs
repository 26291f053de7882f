//! Which attempt of a program is next, and whose it is. Every queue of requests records this.
//!
//! Not here: how attempts are rationed (`slow_queue`).

use synod_paxos::NodeId;

/// Which attempt of a program's first unit is next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Attempt {
    First,
    Second,
    Full,
    /// A full attempt of a write that needs a chain.
    Chain,
}

impl Attempt {
    pub(super) fn is_full(self) -> bool {
        matches!(self, Attempt::Full | Attempt::Chain)
    }
}

/// The connection of a request, as far as this node can tell.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Connection {
    /// One of this node's own.
    Local(u64),
    /// A peer's connection, by the client id of its writes.
    Writer(u128),
    /// All reads that a peer forwards.
    Peer(NodeId),
}
