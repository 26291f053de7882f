//! Replies: their receivers, and the outcomes of requests that were refused or may not have been carried out.
//!
//! An outcome is about one attempt. Invariant:
//! * `never-deny-proposed-write`: "Not done" means that the write was never proposed, and never will be. After it was
//!   proposed, only the state machine can refuse it. If its leader steps down, its outcome is unknown.

use crate::kv::session::{IDLE_EXPIRY_MS, IN_FLIGHT_MAX, KEPT_BYTES_MAX, SessionView};
use crate::kv::{Command, HoldsCollection, Op, Refusal, State, Writer};
use crate::machine::agreement::Agreement;
use crate::machine::identity::Identity;
use crate::machine::io::{Directive, RequestId};
use std::time::Duration;
use synod_paxos::NodeId;
use synod_proto::wire::{Code, Outcome, RefusalCause, Reply, Request};

/// A write that would wait longer than this to be proposed is refused as `busy`, so that an overloaded node serves what
/// it accepts soon.
///
/// The time is a fifth of the one after which a client tries again elsewhere while its first attempt is still served.
/// Writes wait across turns only while the window is full. If the disks of peers stall or the leader campaigns for
/// longer than this, new writes get `busy` and are retried. A write that this turn can propose, with all that waits
/// before it, is accepted in any case.
pub const QUEUE_WAIT_MAX: Duration = Duration::from_millis(200);

pub(super) const WRONG_TYPE: &str =
    "a key holds a collection, such as a list or a hash: read it through the Redis port";

const LARGE_PREVIOUS: &str =
    "a write cannot return a previous value above 1 MiB: read the key, then write with its version";

const UNREAD_VALUE: &str = "the transaction would delete or replace a value that is too large for its reply: \
                            read the key, then write with a condition on its version";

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

/// Refuses because the queue has waited for `wait`; after as long again it may be empty.
pub fn busy_for(wait: Duration) -> Outcome {
    Outcome::NotDone {
        code: Code::Busy,
        retry_after_ms: u32::try_from(wait.min(QUEUE_WAIT_MAX).as_millis()).unwrap_or(u32::MAX),
        detail: String::new(),
    }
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

/// Refuses a write because the table of clients is full.
pub(super) fn no_place_for_client() -> Outcome {
    refuse_for(RefusalCause::OtherReplies, "their table is full until some expire".into())
}

/// Refuses OPEN: one more session would end another that may still be in use.
pub(super) fn no_place_for_session() -> Outcome {
    let minutes = IDLE_EXPIRY_MS / 60_000;
    let words = format!("too many sessions are open; one ends by CLOSE, or after {minutes} minutes without a write");
    refuse(Code::Busy, words)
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

/// A refusal by the state machine, as an outcome.
pub(super) fn refused<B>(refusal: Refusal, command: &Command<B>, state: &State) -> Outcome {
    match command.writer {
        Writer::Session(session) => refused_in_session(refusal, command.number, state.session(session)),
        Writer::Client { .. } => refused_to_client(refusal, command, state),
    }
}

fn refused_to_client<B>(refusal: Refusal, command: &Command<B>, state: &State) -> Outcome {
    let (number, low) = (command.number, command.low);
    let (code, detail) = match refusal {
        Refusal::NumberReused => (
            Code::NumberReused,
            format!("number {number} was used for another write: does a forked process use its parent's client?"),
        ),
        Refusal::TooLate => (Code::TooLate, String::new()),
        Refusal::WrongType => (Code::WrongType, WRONG_TYPE.into()),
        Refusal::TooLarge if matches!(command.op, Op::Txn(_)) => (Code::TooLarge, UNREAD_VALUE.into()),
        Refusal::TooLarge => (Code::TooLarge, LARGE_PREVIOUS.into()),
        Refusal::NumberForgotten => (
            Code::NumberForgotten,
            format!("number {number} is settled, or its time has passed for too long to know whether it ran"),
        ),
        Refusal::Busy if number.saturating_sub(low) >= IN_FLIGHT_MAX => (
            Code::Busy,
            format!("number {number} is {IN_FLIGHT_MAX} or more above the lowest whose reply is awaited, {low}"),
        ),
        Refusal::Busy if matches!(command.op, Op::Effects(_)) => (Code::Busy, "the program must run again".into()),
        Refusal::Busy if !command.is_keyed() && !state.clients().is_full() => {
            return refuse_for(
                RefusalCause::OwnReplies,
                format!("they are kept from its lowest awaited number, {low}, on"),
            );
        }
        Refusal::Busy | Refusal::SessionExpired => return no_place_for_client(),
    };
    refuse(code, detail)
}

/// `session`: the one of the command, if it is open.
fn refused_in_session(refusal: Refusal, number: u64, session: Option<SessionView>) -> Outcome {
    let low = session.map_or(0, |session| session.low);
    let (code, detail) = match refusal {
        Refusal::WrongType => (Code::WrongType, WRONG_TYPE.into()),
        Refusal::TooLarge => (Code::TooLarge, LARGE_PREVIOUS.into()),
        Refusal::SessionExpired if session.is_some() => (
            Code::SessionExpired,
            format!("number {number} was used for another write: does a forked process use its parent's session?"),
        ),
        Refusal::SessionExpired | Refusal::NumberReused | Refusal::TooLate => (Code::SessionExpired, String::new()),
        Refusal::NumberForgotten => {
            (Code::NumberForgotten, format!("number {number} is below the session's low mark, {low}"))
        }
        Refusal::Busy if number.saturating_sub(low) >= IN_FLIGHT_MAX => (
            Code::Busy,
            format!(
                "number {number} is {IN_FLIGHT_MAX} or more above the session's low mark, {low}: \
                 each write must name the lowest number whose reply is still awaited"
            ),
        ),
        Refusal::Busy => (
            Code::Busy,
            format!(
                "the session's replies fill their {KEPT_BYTES_MAX} bytes: they are kept from its low mark, {low}, on"
            ),
        ),
    };
    refuse(code, detail)
}

/// Refuses a request of a version of the protocol that is not in force, or a change to it, with the reason.
pub(in crate::machine) fn not_supported(detail: String) -> Outcome {
    refuse(Code::NotSupported, detail)
}

/// Refuses a request that the version of the cluster or of its leader lacks.
pub(in crate::machine) fn needs_upgrade(request: &Request, words: String) -> Outcome {
    match request.op.is_large() {
        true => refuse_for(RefusalCause::LargeBeforeUpgrade, words),
        false => refuse_for(RefusalCause::UpgradeUnfinished, words),
    }
}

/// Refuses a forwarded write that may have been on its way for long. The next attempt names a newer heartbeat.
pub(in crate::machine) fn delayed_forward() -> Outcome {
    refuse(Code::Busy, "the write was delayed on its way to the leader".into())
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
