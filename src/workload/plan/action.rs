//! The actions of a plan, and the reasons for which it ends early.

use super::super::script::Position;
use std::fmt;
use synod_client::Cause;
use synod_command::{FaultCommand, Verb};
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_proto::wire::RequestOp;

/// An operation to send.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub struct Submission {
    /// The worker that waits for the result. It has no other open operation.
    pub worker: usize,
    /// The client whose connection is used.
    pub client: usize,
    pub op: RequestOp,
    /// The intended start, from which latency is measured.
    pub intended: Time,
    /// The command under which the operation counts in the figures; `None`: it does not count. A `cas` that
    /// expects an absent key counts as a cas, although it is sent as a put.
    pub counted: Option<Verb>,
}

/// A side effect that the caller of the plan carries out. `worker` is the worker that waits for the result.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Action {
    /// Send an operation, and report its end with `super::Plan::on_operation_done`.
    Submit(Submission),
    /// Send a fault to a node's debug port, and report the result with `super::Plan::on_action_done`.
    Fault { worker: usize, node: NodeId, command: FaultCommand },
    /// Kill a node's process, and report the result with `super::Plan::on_action_done`.
    Kill { worker: usize, node: NodeId },
    /// Start a node's process, and report the result with `super::Plan::on_action_done`.
    Start { worker: usize, node: NodeId },
    /// Print a line for the user.
    Print(String),
}

impl Action {
    /// The nodes that the action names: its target, and then the peer of a fault on a link.
    pub(crate) fn nodes_mut(&mut self) -> Vec<&mut NodeId> {
        match self {
            Action::Fault {
                node, command: FaultCommand::Drop { peer, .. } | FaultCommand::Delay { peer, .. }, ..
            } => {
                vec![node, peer]
            }
            Action::Fault { node, .. } | Action::Kill { node, .. } | Action::Start { node, .. } => vec![node],
            Action::Submit(_) | Action::Print(_) => Vec::new(),
        }
    }
}

/// Why a run ended before its script did.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Stop {
    /// An `expect` failed.
    Unexpected { at: Position, client: String, expected: String, found: String },
    /// A step cannot be executed with the current values of its variables.
    Script { at: Position, client: String, why: String },
    /// The keys could not be loaded.
    Load { cause: Cause, why: String },
    /// A fault, kill or start failed.
    Action { at: Position, why: String },
    /// Deadlock: all remaining clients wait for each other.
    Stuck {
        /// The statements at which they wait.
        waits: Vec<String>,
    },
}

impl fmt::Display for Stop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Stop::Unexpected { at, client, expected, found } => {
                write!(f, "{at}: {client}: expected {expected}, but it was {found}")
            }
            Stop::Script { at, client, why } => write!(f, "{at}: {client}: {why}"),
            Stop::Load { why, .. } => write!(f, "the keys could not be loaded: {why}"),
            Stop::Action { at, why } => write!(f, "{at}: {why}"),
            Stop::Stuck { waits } => {
                write!(f, "deadlock, the remaining clients wait for each other: {}", waits.join(", "))
            }
        }
    }
}
