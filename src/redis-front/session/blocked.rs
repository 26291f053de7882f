//! The state of a command that waits for an element.
//!
//! Not here: its attempts and its timeout (`blocking`).

use crate::resp::Reply;
use crate::run::RedisCommand;
use synod_paxos::time::Time;
use synod_proto::wire::{Outcome, Served};

/// The blocked command of a connection.
#[derive(Debug)]
pub(super) struct Blocked {
    pub(super) command: RedisCommand,
    pub(super) ticket: u64,
    pub(super) since: Time,
    /// When it times out; `None`: never.
    pub(super) until: Option<Time>,
    pub(super) phase: Phase,
    /// It has found nothing, or no memory for its reply, at least once.
    pub(super) has_waited: bool,
    /// The revision at which its last attempt ended; 0: unknown.
    pub(super) revision: u64,
    /// The reply that CLIENT UNBLOCK has asked for during an attempt.
    pub(super) unblocked: Option<Reply>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// The node has yet to check for the first time whether an attempt is worth making.
    New,
    Waiting,
    Attempting,
    /// Its time is over. The node catches up, and then tries it a last time.
    Ending,
}

impl Blocked {
    pub(super) fn held_bytes(&self) -> usize {
        2 * self.command.bytes()
    }

    pub(super) fn is_write(&self) -> bool {
        self.command.spec.is_write()
    }

    pub(super) fn note_revision(&mut self, outcome: &Outcome) {
        if let Outcome::Done(Served::Done(done)) = outcome {
            self.revision = done.revision;
        }
    }
}
