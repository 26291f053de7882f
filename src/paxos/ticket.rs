//! Tickets: what must have happened before a leader may answer a read or a write.
//!
//! Not here: issuing and judging them (`replica::interface`).

use crate::{Ballot, Slot};
use std::fmt;

/// Stands for a request that a leader has begun. [`Replica::judge`](crate::Replica::judge) says when it may be answered.
/// A ticket is valid only for the replica that has issued it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "a request may be answered only once its ticket is ready"]
pub struct Ticket {
    /// The issuer must still lead at this ballot. Under another one, `slot` may hold another entry, and round numbers
    /// begin again.
    pub(crate) ballot: Ballot,
    /// A quorum must have answered this round of heartbeats. It is 0 for a write, whose votes prove more.
    pub(crate) round: u64,
    /// This slot must be applied.
    pub(crate) slot: Slot,
}

impl Ticket {
    /// The slot of a write's entry. For a read, it is the *read index*: the last slot that the read must see.
    pub fn slot(&self) -> Slot {
        self.slot
    }
}

/// What to do with the request behind a [`Ticket`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Keep the client waiting, and ask again later.
    Wait,
    /// Answer a read from the applied state, and a write with the result of applying [`Ticket::slot`].
    Ready,
    /// This node has lost the ballot of the ticket. A read must be repeated. The outcome of a write is unknown: its
    /// entry may have been chosen, may be chosen later, or may have been replaced.
    Lost,
}

/// Why a replica has issued no ticket. The request has had no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Declined {
    /// This node does not lead. [`Replica::leader`](crate::Replica::leader) may know which one does.
    NotLeader,
    /// Too many entries wait for votes or for the disk. A later attempt may succeed.
    Busy,
}

impl fmt::Display for Declined {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Declined::NotLeader => write!(f, "this node does not lead"),
            Declined::Busy => write!(f, "this node is busy"),
        }
    }
}

impl std::error::Error for Declined {}
