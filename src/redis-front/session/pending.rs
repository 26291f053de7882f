//! Replies that are due, and where each will come from.

use crate::channels::Topic;
use crate::command::ConnectionCommand;
use crate::resp::Reply;
use crate::run::Split;

/// A reply that is not written yet, because its unit or an earlier one has not ended.
#[derive(Debug)]
pub(super) enum Pending {
    Ready(Reply),
    Command,
    /// PUBLISH on this channel. See [`receivers`](super::data::receivers).
    Publish(Topic),
    /// EXEC, with the source of each reply.
    Transaction(Vec<Slot>),
    /// A command or transaction that reports its keys.
    Observed(Box<Observed>),
    /// A command that runs as several units.
    Split(Box<Split>),
    /// An attempt of the blocked command.
    Attempt,
}

impl Pending {
    pub(super) fn held_bytes(&self) -> usize {
        match self {
            Pending::Split(split) => split.held_bytes(),
            _ => 0,
        }
    }
}

/// Where the reply to one command of a transaction comes from.
#[derive(Debug)]
pub(super) enum Slot {
    Data,
    /// As [`Pending::Publish`].
    Publish(Topic),
    /// SELECT or HELLO, which runs both in the unit and in the session.
    Both(Box<ConnectionCommand>),
    /// The node answers it after the unit has run.
    Local(Box<ConnectionCommand>),
}

/// What is needed for the reply of an observed unit.
#[derive(Debug)]
pub(super) struct Observed {
    /// `None`: the client has sent one command.
    pub(super) slots: Option<Vec<Slot>>,
    pub(super) is_cached: bool,
}
