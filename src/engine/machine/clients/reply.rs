//! Replies and their receivers.
//!
//! An outcome is about one attempt. Invariant:
//! * `never-deny-proposed-write`: "Not done" means that the write was never proposed, and never will be. After it was
//!   proposed, only the state machine can refuse it. If its leader steps down, its outcome is unknown.
//!
//! Not here: the outcomes of refused requests (`refusals`).

use crate::kv::{Author, HoldsCollection};
use crate::machine::agreement::Agreement;
use crate::machine::io::{Directive, RequestId};
use crate::machine::refusals::refuse;
use synod_paxos::NodeId;
use synod_proto::wire::{Code, Outcome, Reply};

/// The sender of a request, which gets the reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::machine) enum Requester {
    /// A client of this node.
    Client(RequestId),
    /// A peer that forwards a request of its own client, under its relay number.
    Peer { node: NodeId, relay: u64 },
}

/// Who has made a request: the sender that gets the reply, and the user to whom a write is attributed.
#[derive(Debug)]
pub(in crate::machine) struct Caller {
    pub(in crate::machine) requester: Requester,
    pub(in crate::machine) author: Author,
}

impl Caller {
    /// A caller without a user.
    pub(in crate::machine) fn anonymous(requester: Requester) -> Caller {
        Caller { requester, author: Author::NOBODY }
    }
}

/// Sends the reply to a request, with the leader as a hint. A node that refuses for want of a leader names none: the
/// last one that it knew may be gone for long.
pub(in crate::machine) fn reply(
    requester: Requester,
    outcome: Outcome,
    agreement: &Agreement<'_>,
    directives: &mut Vec<Directive>,
) {
    let is_leaderless = matches!(outcome, Outcome::NotDone { code: Code::NoLeader | Code::NoQuorum, .. });
    let leader = if is_leaderless { None } else { agreement.leader_hint() };
    let reply = Reply { outcome, leader };
    directives.push(match requester {
        Requester::Client(id) => Directive::Reply { id, reply },
        Requester::Peer { node, relay } => Directive::ForwardReply { to: node, relay, reply },
    });
}

/// Refuses to read the value of a key that holds a collection.
pub(super) fn wrong_type(HoldsCollection(key): HoldsCollection) -> Outcome {
    let shown = key[..key.len().min(128)].escape_ascii();
    let words = format!("\"{shown}\" holds a collection, such as a list or a hash: read it through the Redis port");
    refuse(Code::WrongType, words)
}
