//! The actions of a plan, and the reasons for which it ends early.

use super::super::script::Position;
use std::fmt;
use synod_gateway::command::{DataCommand, FaultCommand};
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_proto::wire::RequestOp;

/// The command under which an operation is counted. A `put --if-absent` counts as a put, and a `cas` that expects an
/// absent key as a cas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// `get`
    Get,
    /// `put`
    Put,
    /// `del`
    Del,
    /// `cas`
    Cas,
    /// `list`
    List,
    /// `incr`
    Incr,
    /// `expire`
    Expire,
    /// `ttl`
    Ttl,
    /// `txn`
    Txn,
    /// `finish-upgrade`
    FinishUpgrade,
}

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
    /// The command under which the operation counts in the figures; `None`: it does not count.
    pub counted: Option<Kind>,
}

/// A side effect that the caller of the plan carries out. `worker` is the worker that waits for the result.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Action {
    /// Send an operation, and report its end with [`super::Plan::on_operation_done`].
    Submit(Submission),
    /// Send a fault to a node's debug port, and report the result with [`super::Plan::on_action_done`].
    Fault {
        worker: usize,
        node: NodeId,
        command: FaultCommand,
    },
    /// Kill a node's process, and report the result with [`super::Plan::on_action_done`].
    Kill { worker: usize, node: NodeId },
    /// Start a node's process, and report the result with [`super::Plan::on_action_done`].
    Start { worker: usize, node: NodeId },
    /// Print a line for the user.
    Print(String),
}

/// Why a run ended before its script did.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Stop {
    /// An `expect` failed.
    Unexpected {
        at: Position,
        client: String,
        expected: String,
        found: String,
    },
    /// A step cannot be executed with the current values of its variables.
    Script { at: Position, client: String, why: String },
    /// The keys could not be loaded.
    Load {
        /// Name of the error.
        cause: &'static str,
        /// Its message.
        why: String,
    },
    /// A fault, kill or start failed.
    Action { at: Position, why: String },
    /// Deadlock: all remaining clients wait for each other.
    Stuck {
        /// The statements at which they wait.
        waits: Vec<String>,
    },
}

impl Kind {
    /// The kind of a command. `None`: how long it takes says nothing about the cluster.
    pub(super) fn of(command: &DataCommand) -> Option<Kind> {
        Some(match command {
            DataCommand::Get { .. } => Kind::Get,
            DataCommand::Put { .. } => Kind::Put,
            DataCommand::Del { .. } => Kind::Del,
            DataCommand::Cas { .. } => Kind::Cas,
            DataCommand::List { .. } => Kind::List,
            DataCommand::Incr { .. } => Kind::Incr,
            DataCommand::Expire { .. } => Kind::Expire,
            DataCommand::Ttl { .. } => Kind::Ttl,
            DataCommand::Txn { .. } => Kind::Txn,
            DataCommand::FinishUpgrade => Kind::FinishUpgrade,
            DataCommand::Watch { .. } | DataCommand::Settle { .. } => return None,
        })
    }

    /// All kinds, in the order in which figures are shown.
    pub const ALL: [Kind; 10] = [
        Kind::Get,
        Kind::Put,
        Kind::Del,
        Kind::Cas,
        Kind::List,
        Kind::Incr,
        Kind::Expire,
        Kind::Ttl,
        Kind::Txn,
        Kind::FinishUpgrade,
    ];

    /// The command's name.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Get => "get",
            Kind::Put => "put",
            Kind::Del => "del",
            Kind::Cas => "cas",
            Kind::List => "list",
            Kind::Incr => "incr",
            Kind::Expire => "expire",
            Kind::Ttl => "ttl",
            Kind::Txn => "txn",
            Kind::FinishUpgrade => "finish-upgrade",
        }
    }
}

impl fmt::Display for Stop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Stop::Unexpected {
                at,
                client,
                expected,
                found,
            } => write!(f, "{at}: {client}: expected {expected}, and it was {found}"),
            Stop::Script { at, client, why } => write!(f, "{at}: {client}: {why}"),
            Stop::Load { why, .. } => write!(f, "the keys could not be loaded: {why}"),
            Stop::Action { at, why } => write!(f, "{at}: {why}"),
            Stop::Stuck { waits } => write!(
                f,
                "deadlock, the remaining clients wait for each other: {}",
                waits.join(", ")
            ),
        }
    }
}
