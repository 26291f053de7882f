//! The outcomes of refused requests, each with the time after which its client may try again.
//!
//! Not here: the reasons to refuse (`admission`).

use synod_paxos::NodeId;
use synod_proto::wire::{Code, Outcome, RefusalCause};

/// The wait after an ordinary `busy`. The slow queue names other waits.
pub(super) const BUSY_RETRY_AFTER_MS: u32 = 20;

pub(super) const WRONG_TYPE: &str =
    "a key holds a collection, such as a list or a hash: read it through the Redis port";

/// A refusal without a detail message.
pub(super) fn not_done(code: Code) -> Outcome {
    refuse(code, String::new())
}

/// A refusal that programs can tell from others with the same code.
pub(super) fn refuse_for(cause: RefusalCause, detail: String) -> Outcome {
    let code = cause.code();
    Outcome::NotDone { code, cause: Some(cause), retry_after_ms: retry_after_ms(code), detail }
}

/// Refuses at a node that was removed. Clients then try another node.
pub(super) fn not_member() -> Outcome {
    refuse(Code::ShuttingDown, "this node is not a member of the cluster".into())
}

/// Refuses a request that this node or the cluster cannot carry out, such as an upgrade that a member's build does not
/// know. `detail` gives the reason.
pub(super) fn not_supported(detail: String) -> Outcome {
    refuse(Code::NotSupported, detail)
}

pub(super) fn refuse(code: Code, detail: String) -> Outcome {
    Outcome::NotDone { code, retry_after_ms: retry_after_ms(code), detail, cause: None }
}

/// How long a client should wait before it retries, milliseconds; 0: the client decides.
fn retry_after_ms(code: Code) -> u32 {
    match code {
        Code::Busy => BUSY_RETRY_AFTER_MS,
        Code::NoLeader | Code::NoQuorum => 50,
        Code::NotFounded | Code::NoSpace => 500,
        _ => 0,
    }
}

/// Nodes as a message lists them: `n1 n2`.
pub(super) fn names<'a>(nodes: impl IntoIterator<Item = &'a NodeId>) -> String {
    Vec::from_iter(nodes.into_iter().map(NodeId::to_string)).join(" ")
}
