//! Messages that can have no effect on their receiver any more.
//!
//! Two states that differ only in such messages are equivalent, so the search drops them. That keeps every violation.
//! [`Receiver::ignores`] gives the reason for each kind of message. The reasons depend on rules of the protocol, so
//! worlds with broken rules keep all messages. A test compares the outcomes of one world with and without them.

use super::node::Node;
use synod_paxos::{Ballot, Message, NodeId, Role};

/// The part of a node that decides which messages can have an effect on it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Receiver {
    pub(crate) id: NodeId,
    promised: Ballot,
    used: Ballot,
    role: Role,
}

impl Receiver {
    pub(crate) fn of(node: &Node) -> Receiver {
        Receiver {
            id: node.id,
            promised: node.promised,
            used: node.replica.used(),
            role: node.replica.role(),
        }
    }

    /// Whether `message` can have no effect on this node.
    pub(crate) fn ignores(&self, message: &Message) -> bool {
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
