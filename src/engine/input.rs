//! What arrives at a turn: inputs of the machine, and matters of the node's own files.

use super::snapshots::transfer::Remote;
use crate::machine::Input;
use synod_proto::wire::Transfer;

/// What an environment brings to a turn.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TurnInput {
    /// An input of the machine.
    Machine(Input),
    /// A message about a snapshot's file.
    Transfer {
        /// The peer, or the client that makes a backup.
        from: Remote,
        /// The message.
        transfer: Transfer,
    },
    /// Take a snapshot now.
    TakeSnapshot,
    /// Begin a pass of the scrub now.
    Scrub,
}

impl TurnInput {
    /// The input of the machine, if it is one.
    pub fn as_machine(&self) -> Option<&Input> {
        match self {
            TurnInput::Machine(input) => Some(input),
            _ => None,
        }
    }
}

impl From<Input> for TurnInput {
    fn from(input: Input) -> TurnInput {
        TurnInput::Machine(input)
    }
}
