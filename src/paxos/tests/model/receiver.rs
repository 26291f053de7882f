//! Messages that can have no effect on their receiver any more.
//!
//! Two states that differ only in such messages are equivalent, so the search drops them. That keeps every violation.
//! [`Receiver::ignores`] gives the reason for each kind of message. The reasons depend on rules of the protocol, so
//! worlds with broken rules keep all messages. A test compares the outcomes of one world with and without them.

use super::node::Node;
use super::world::World;
use synod_paxos::{Ballot, Message, NodeId, Role};

/// The part of a node that decides which messages can have an effect on it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Receiver {
    pub(crate) id: NodeId,
    promised: Ballot,
    used: Ballot,
    role: Role,
    /// The lowest configuration that it can be in again.
    config: u64,
    may_erase: bool,
}

impl Receiver {
    pub(crate) fn of(node: &Node, world: &World) -> Receiver {
        let may_crash = node.crashes < world.crashes[node.index()];
        Receiver {
            config: if may_crash { 0 } else { node.replica.membership().number },
            may_erase: node.may_erase(world),
            id: node.id,
            promised: node.promised,
            used: node.replica.used(),
            role: node.replica.role(),
        }
    }

    /// Whether `message` can have no effect on this node.
    pub(crate) fn ignores(&self, message: &Message) -> bool {
        if self.may_erase {
            return false;
        }
        if message.config().is_some_and(|config| config < self.config) {
            return true;
        }

        match message {
            // Refused forever: the promise on disk never falls, and nothing else in the message matters.
            Message::Prepare { ballot, .. } | Message::Accept { ballot, .. } => *ballot < self.promised,
            Message::Heartbeat(heartbeat) => heartbeat.ballot < self.promised,
            // A reply counts only in the phase that asked, and a proposer never returns to a ballot.
            Message::Promise(promise) => promise.ballot != self.used || !matches!(self.role, Role::Candidate { .. }),
            Message::Accepted { ballot, .. } => self.role != Role::Leader(*ballot),
            _ => false,
        }
    }
}
