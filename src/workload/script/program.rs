//! A parsed script: a list of steps, and the tables to which they refer.
//!
//! One list contains the bodies of all clients. The main body begins at step 0. [`Step::Spawn`] starts a group of
//! clients, whose body follows immediately; the main body continues after it.

use super::error::{Position, ScriptError, ScriptErrorKind};
use super::expect::{Expectation, RunExpectation};
use super::template::Template;
use crate::generator::{KeySpec, ValueSpec};
use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;
use synod_command::{DataCommand, FaultCommand};
use synod_paxos::NodeId;

/// Stands for the word `leader` until the runner has found that node. No node has this id.
pub const LEADER: NodeId = NodeId(0);
/// Most clients in one declaration. Each has its own connections.
pub const CLIENTS_MAX: u64 = 65_536;
/// Most workers in a script: the sum of clients times pipeline.
pub(crate) const WORKERS_MAX: u64 = 1_048_576;
/// Most operations in flight of one client, which is the limit of a session.
pub const PIPELINE_MAX: u64 = synod_proto::kv::command::IN_FLIGHT_MAX;
/// The group of the main body.
pub(crate) const MAIN: usize = 0;
/// Variables that every command sets: the value found in the key, its version, and the revision of the store.
pub(crate) const RESULT_VARIABLES: [&str; 3] = ["value", "version", "revision"];

/// A parsed script.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the names say it")]
pub struct Program {
    pub code: Vec<Step>,
    /// The position of each step in the script.
    pub positions: Vec<Position>,
    /// Groups of clients. The first one executes the main body.
    pub groups: Vec<Group>,
    pub keys: Vec<KeySpec>,
    pub values: Vec<ValueSpec>,
    /// Names of the variables, beginning with `RESULT_VARIABLES`.
    pub variables: Vec<String>,
    pub barriers: Vec<Barrier>,
    /// Conditions on the whole run.
    pub expectations: Vec<(Position, RunExpectation)>,
}

/// Clients that execute the same body.
#[derive(Clone, Debug)]
pub struct Group {
    /// Name of the client. With several copies, each copy's name also has its number.
    pub name: String,
    /// Number of clients.
    pub copies: usize,
    /// Operations in flight of each client.
    pub pipeline: usize,
    /// Operations per second of all copies together. `None`: each operation follows the reply to the one before.
    pub rate: Option<u64>,
    /// First step of the body.
    pub entry: usize,
    /// Whether operations count in the figures.
    pub counted: bool,
}

/// A barrier at which clients wait for each other.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the names say it")]
pub struct Barrier {
    pub name: String,
    /// The groups whose bodies contain the barrier.
    pub groups: BTreeSet<usize>,
}

/// One step of a program. `end` is the first step after a block.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Step {
    /// Executes a data command.
    Command(Box<CommandTemplate>),
    /// Sets a variable.
    Let {
        variable: usize,
        expression: Expression,
    },
    /// Checks the last result.
    Expect(Expectation),
    Sleep(Duration),
    /// Prints a line for the user.
    Print(Vec<Template>),
    /// Begins a loop with a number of rounds, or continues at `end` if it is 0.
    Repeat {
        times: u64,
        end: usize,
    },
    /// Begins a loop that begins no round after this time.
    For {
        duration: Duration,
        end: usize,
    },
    /// Begins a loop that ends when the last answer is not a no, or the outcome is unknown.
    Attempt {
        end: usize,
    },
    /// Ends a round of a loop, and begins another one or leaves the loop.
    EndRound,
    /// Draws one of the arms.
    Mix {
        /// For each arm, the sum of the weights up to it, and its first step.
        arms: Vec<(u64, usize)>,
        end: usize,
    },
    /// Ends an arm, and continues after the mix.
    EndArm,
    /// Starts a group of clients, whose body follows, and continues at `end`.
    Spawn {
        group: usize,
        end: usize,
    },
    /// Waits until the clients of a group have ended.
    Wait {
        /// `None`: all groups.
        group: Option<usize>,
    },
    /// Waits until all clients that share the barrier have reached it.
    Barrier(usize),
    /// Begins the warm-up. Operations that begin within this time do not count in the figures.
    Warmup(Duration),
    /// Writes this worker's share of the keys, one at a time.
    Load {
        keys: usize,
        values: usize,
    },
    /// Sends a fault to a node's debug port.
    Fault {
        node: NodeId,
        command: FaultCommand,
    },
    /// Kills a node.
    Kill(NodeId),
    /// Starts a node.
    Start(NodeId),
    /// Ends a body.
    End,
}

/// A data command whose names are substituted when it runs.
#[derive(Clone, Debug)]
pub struct CommandTemplate {
    /// The command as written.
    pub pattern: DataCommand,
    /// Its arguments, in the order of [`DataCommand::each_word`].
    pub words: Vec<Template>,
}

/// The right side of a `let`.
#[derive(Clone, Debug)]
pub struct Expression {
    /// The first operand.
    pub first: Template,
    /// The operator and the second operand, if any.
    pub rest: Option<(Operator, Template)>,
}

/// An arithmetic operator on whole numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operator {
    /// `+`
    Add,
    /// `-`
    Subtract,
    /// `*`
    Multiply,
    /// `/`
    Divide,
    /// `%`
    Remainder,
}

impl Operator {
    pub(super) fn parse(word: &str) -> Option<Operator> {
        Some(match word {
            "+" => Operator::Add,
            "-" => Operator::Subtract,
            "*" => Operator::Multiply,
            "/" => Operator::Divide,
            "%" => Operator::Remainder,
            _ => return None,
        })
    }

    /// The result. `None`: it is out of bounds, or a division by zero.
    pub fn apply(self, a: u64, b: u64) -> Option<u64> {
        match self {
            Operator::Add => a.checked_add(b),
            Operator::Subtract => a.checked_sub(b),
            Operator::Multiply => a.checked_mul(b),
            Operator::Divide => a.checked_div(b),
            Operator::Remainder => a.checked_rem(b),
        }
    }
}

impl fmt::Display for Operator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Operator::Add => "+",
            Operator::Subtract => "-",
            Operator::Multiply => "*",
            Operator::Divide => "/",
            Operator::Remainder => "%",
        })
    }
}

impl Group {
    /// Number of workers: one for each operation in flight.
    pub(crate) fn workers(&self) -> usize {
        self.copies * self.pipeline
    }
}

impl Program {
    /// Checks that a history can contain every operation.
    ///
    /// # Errors
    /// The first operation that it cannot contain: a stale read, or a change of the protocol.
    pub fn check_for_history(&self) -> Result<(), ScriptError> {
        for (step, at) in self.code.iter().zip(&self.positions) {
            let Step::Command(template) = step else { continue };
            let why = match &template.pattern {
                DataCommand::Get { stale: true, .. } => "a stale read is allowed to return an old value",
                DataCommand::FinishUpgrade => "it changes no key",
                _ => continue,
            };
            return Err(ScriptError::new(*at, ScriptErrorKind::NotForHistory { why }));
        }
        Ok(())
    }

    /// Checks that the script does not control the nodes' processes.
    ///
    /// # Errors
    /// The first `kill` or `start`.
    pub fn check_without_cluster(&self) -> Result<(), ScriptError> {
        let mut steps = self.code.iter().zip(&self.positions);
        match steps.find(|(step, _)| matches!(step, Step::Kill(_) | Step::Start(_))) {
            Some((_, at)) => Err(ScriptError::new(*at, ScriptErrorKind::NoCluster)),
            None => Ok(()),
        }
    }

    /// Whether the script checks single results.
    pub fn expects_results(&self) -> bool {
        self.code.iter().any(|step| matches!(step, Step::Expect(_)))
    }

    /// Number of clients.
    pub fn clients(&self) -> usize {
        self.groups.iter().map(|group| group.copies).sum()
    }

    pub(super) fn check_workers(&self) -> Result<(), ScriptError> {
        let wanted = self.groups.iter().map(|group| group.workers() as u64).sum();
        if wanted > WORKERS_MAX {
            let kind = ScriptErrorKind::TooManyWorkers { wanted, max: WORKERS_MAX };
            return Err(ScriptError::new(Position::default(), kind));
        }
        Ok(())
    }
}
