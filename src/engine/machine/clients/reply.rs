//! Replies: their receivers, and the outcomes of requests that were refused or may not have been carried out.
//!
//! An outcome is about one attempt. Invariant:
//! * `never-deny-proposed-write`: "Not done" means that the write was never proposed, and never will be. After it was
//!   proposed, only the state machine can refuse it. If its leader steps down, its outcome is unknown.

use crate::kv::HoldsCollection;
use crate::machine::agreement::Agreement;
use crate::machine::identity::Identity;
use crate::machine::io::{Directive, RequestId};
use synod_paxos::NodeId;
use synod_proto::versions::Capability;
use synod_proto::wire::{Code, Outcome, RefusalCause, Reply, Request};

pub(in crate::machine) const WRONG_TYPE: &str =
    "a key holds a collection, such as a list or a hash: read it through the Redis port";

/// The sender of a request, which gets the reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::machine) enum Requester {
    /// A client of this node.
    Client(RequestId),
    /// A peer that forwards a request of its own client, under its relay number.
    Peer { node: NodeId, relay: u64 },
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

/// Refuses, without further words.
pub(in crate::machine) fn not_done(code: Code) -> Outcome {
    refuse(code, String::new())
}

/// Refuses to read the value of a key that holds a collection.
pub(super) fn wrong_type(HoldsCollection(key): HoldsCollection) -> Outcome {
    let shown = key[..key.len().min(128)].escape_ascii();
    let words = format!("\"{shown}\" holds a collection, such as a list or a hash: read it through the Redis port");
    refuse(Code::WrongType, words)
}

/// Refuses for a cause that clients tell from others with its code.
pub(in crate::machine) fn refuse_for(cause: RefusalCause, words: String) -> Outcome {
    refuse(cause.code(), cause.explain(words))
}

/// Refuses because this node has no cluster, and says what it waits for. If it knows that it had one, it avoids
/// `not_founded`, which older clients explain as a new cluster.
pub(in crate::machine) fn not_founded(identity: &Identity) -> Outcome {
    if identity.lost_state().is_some() {
        let detail = "it has lost its data, and waits for its peers: run `synod status`";
        return refuse(Code::NoQuorum, detail.into());
    }
    let detail = identity.why_waiting().unwrap_or_else(|| {
        let nodes: Vec<String> = identity.waits_for().iter().map(NodeId::to_string).collect();
        format!("waiting for {}", nodes.join(" "))
    });
    refuse(Code::NotFounded, detail)
}

/// Refuses at a node that was removed. Clients of every version then try another node.
pub(in crate::machine) fn not_member() -> Outcome {
    refuse(Code::ShuttingDown, "this node is not a member of the cluster".into())
}

/// Refuses a request of a version of the protocol that is not in force, or a change to it, with the reason.
pub(in crate::machine) fn not_supported(detail: String) -> Outcome {
    refuse(Code::NotSupported, detail)
}

/// Refuses a request that the version of the cluster or of its leader lacks.
pub(in crate::machine) fn needs_upgrade(request: &Request, words: String) -> Outcome {
    match request.op.is_large() && request.needs() <= Capability::LargeValues {
        true => refuse_for(RefusalCause::LargeBeforeUpgrade, words),
        false => refuse_for(RefusalCause::UpgradeUnfinished, words),
    }
}

pub(in crate::machine) fn refuse(code: Code, detail: String) -> Outcome {
    Outcome::NotDone { code, retry_after_ms: retry_after_ms(code), detail }
}

/// How long a client should wait before it tries again; 0: no longer than it likes.
fn retry_after_ms(code: Code) -> u32 {
    match code {
        Code::Busy => 20,
        Code::NoLeader | Code::NoQuorum => 50,
        Code::NotFounded | Code::NoSpace => 500,
        _ => 0,
    }
}
